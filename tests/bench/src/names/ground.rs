//! A mesh whose agents can change names.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::plan::PlanKind;
use mesh_core::plan::shift::Shares;
use mesh_core::state::run::{Run, RunState};
use mesh_demo::child::Processes;
use mesh_demo::maip::WORLD;
use mesh_demo::stand::{Stand, Story};
use mesh_runtime::client::CallLimits;
use meshctl::mesh::{Despite, Mesh, Plans};
use meshctl::output::Output;
use tempfile::TempDir;

use crate::site::Site;

pub const AGENTS: [&str; 6] =
    ["agent-use1-a", "agent-use1-b", "agent-usw2-a", "agent-usw2-b", "agent-euc1-a", "agent-euc1-b"];
const WITHIN: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(20);

pub struct Ground {
    stand: Stand,
    mesh: Mesh,
    /// Removed last.
    dir: TempDir,
}

impl Ground {
    /// `added`: keys and tables for the configuration of an agent, by the mesh's directory and the agent's number.
    pub async fn raise(site: &Site, added: impl Fn(&Path, usize) -> (String, String)) -> anyhow::Result<Self> {
        let dir = site.dir()?;
        std::fs::create_dir(dir.path().join("credentials"))?;
        let output = Output::new(true);
        let story = Story { output: &output, began: Instant::now() };
        let programs = site.programs.clone();
        let tied = || Processes::tied_to_us(&site.programs);
        let mut stand = Stand::raise_empty(WORLD, dir.path(), programs, tied, &story).await?;
        for (nth, agent) in AGENTS.iter().enumerate() {
            let path = dir.path().join(agent).join("agent.toml");
            let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
            let (keys, tables) = added(dir.path(), nth);
            std::fs::write(&path, format!("{keys}\n{text}\n{tables}"))?;
            stand.mesh.kill(agent)?;
            stand.mesh.restart(agent)?;
        }
        let profile = meshctl::profile::load(Some(&stand.layout.profile()))?;
        let mesh = Mesh::open(&profile)?.with_limits(CallLimits { total: WITHIN, ..CallLimits::default() });
        let ground = Self { stand, mesh, dir };
        ground.until_whole().await?;
        Ok(ground)
    }

    async fn until_whole(&self) -> anyhow::Result<()> {
        let began = Instant::now();
        while began.elapsed() < WITHIN {
            let status = self.mesh.status(false).await?;
            if status.agents.iter().filter(|agent| agent.connected).count() == AGENTS.len() {
                return Ok(());
            }
            tokio::time::sleep(POLL).await;
        }
        bail!("not all agents are connected")
    }

    /// A file that all agents read.
    pub fn credential(&self, name: &str, text: &str) -> anyhow::Result<()> {
        Ok(std::fs::write(self.dir.path().join("credentials").join(name), text)?)
    }

    pub fn pid(&self, name: &str) -> anyhow::Result<u32> {
        let process = self.stand.mesh.all.iter().find(|process| process.name == name);
        process.map(|process| process.pid()).with_context(|| format!("{name} does not run"))
    }

    /// Where an agent of the region answers health checks.
    pub fn health_endpoint(&self, region: &str) -> anyhow::Result<SocketAddr> {
        Ok(self.stand.health_endpoints.get(region).with_context(|| format!("{region} has no agent"))?.parse()?)
    }

    /// Stores a service, and sets its names up.
    pub async fn adopt(&self, yaml: &str) -> anyhow::Result<ServiceId> {
        let manifest = mesh_manifest::parse(yaml, "web.yaml").map_err(|found| anyhow!("{found:?}"))?;
        let id = manifest.service.clone();
        self.mesh.apply(&manifest, yaml, 0).await?;
        self.mesh.set_armed(&id, true).await?;
        self.run(PlanKind::TrafficSetup, &id, None).await?;
        Ok(id)
    }

    pub async fn run(&self, kind: PlanKind, id: &ServiceId, to: Option<&RegionId>) -> anyhow::Result<Run> {
        self.carry_out(self.mesh.plan(kind, to, None, std::slice::from_ref(id)).await?).await
    }

    pub async fn shift(&self, id: &ServiceId, shares: &Shares) -> anyhow::Result<Run> {
        self.carry_out(self.mesh.plan_shift(id, shares).await?).await
    }

    /// To its end.
    async fn carry_out(&self, plans: Plans) -> anyhow::Result<Run> {
        let planned = plans.planned.first().context("there is nothing to do")?;
        let (id, _) = self.mesh.start_run(&planned.plan, &planned.hash, &Despite::default()).await?;
        let began = Instant::now();
        while began.elapsed() < WITHIN {
            let run = self.mesh.run(&id).await?;
            if run.state.is_terminal() || matches!(run.state, RunState::Held { .. }) {
                ensure!(run.state == RunState::Done, "{id} is {:?}: {:?}", run.state, run.timeline);
                return Ok(run);
            }
            tokio::time::sleep(POLL).await;
        }
        bail!("{id} did not end")
    }
}
