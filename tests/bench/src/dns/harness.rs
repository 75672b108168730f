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
use mesh_demo::deployment::{Deployment, ProgressLog};
use mesh_demo::shop::WORLD;
use mesh_runtime::client::CallLimits;
use meshctl::mesh::{Mesh, Plans, RunOverrides};
use meshctl::output::Output;
use tempfile::TempDir;

use crate::bench_env::BenchEnv;

pub const AGENTS: [&str; 6] =
    ["agent-use1-a", "agent-use1-b", "agent-usw2-a", "agent-usw2-b", "agent-euc1-a", "agent-euc1-b"];
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub struct DnsHarness {
    deployment: Deployment,
    mesh: Mesh,
    /// Removed last.
    dir: TempDir,
}

impl DnsHarness {
    /// `extra_config`: keys and tables for the configuration of an agent, by the mesh's directory and the agent's number.
    pub async fn start(
        env: &BenchEnv,
        extra_config: impl Fn(&Path, usize) -> (String, String),
    ) -> anyhow::Result<Self> {
        let dir = env.dir()?;
        std::fs::create_dir(dir.path().join("credentials"))?;
        let output = Output::new(true);
        let progress = ProgressLog { output: &output, started_at: Instant::now() };
        let programs = env.programs.clone();
        let tied = || Processes::attached(&env.programs);
        let mut deployment = Deployment::start_empty(WORLD, dir.path(), programs, tied, &progress).await?;
        for (nth, agent) in AGENTS.iter().enumerate() {
            let path = dir.path().join(agent).join("agent.toml");
            let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
            let (keys, tables) = extra_config(dir.path(), nth);
            std::fs::write(&path, format!("{keys}\n{text}\n{tables}"))?;
            deployment.mesh.kill(agent)?;
            deployment.mesh.restart(agent)?;
        }
        let profile = meshctl::profile::load(Some(&deployment.layout.profile()))?;
        let mesh = Mesh::open(&profile)?.with_limits(CallLimits { total: TIMEOUT, ..CallLimits::default() });
        let harness = Self { deployment, mesh, dir };
        harness.wait_until_ready().await?;
        Ok(harness)
    }

    async fn wait_until_ready(&self) -> anyhow::Result<()> {
        let started_at = Instant::now();
        while started_at.elapsed() < TIMEOUT {
            let status = self.mesh.status(false).await?;
            if status.agents.iter().filter(|agent| agent.connected).count() == AGENTS.len() {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        bail!("not all agents are connected")
    }

    /// A file that all agents read.
    pub fn credential(&self, name: &str, text: &str) -> anyhow::Result<()> {
        Ok(std::fs::write(self.dir.path().join("credentials").join(name), text)?)
    }

    pub fn pid(&self, name: &str) -> anyhow::Result<u32> {
        let process = self.deployment.mesh.all.iter().find(|process| process.name == name);
        process.map(|process| process.pid()).with_context(|| format!("{name} does not run"))
    }

    /// Where an agent of the region answers health checks.
    pub fn health_endpoint(&self, region: &str) -> anyhow::Result<SocketAddr> {
        Ok(self.deployment.health_endpoints.get(region).with_context(|| format!("{region} has no agent"))?.parse()?)
    }

    /// Stores a service, and sets its names up.
    pub async fn add_service(&self, yaml: &str) -> anyhow::Result<ServiceId> {
        let manifest = mesh_manifest::parse(yaml, "web.yaml").map_err(|problems| anyhow!("{problems:?}"))?;
        let id = manifest.service.clone();
        self.mesh.apply(&manifest, yaml, 0).await?;
        self.mesh.set_enabled(&id, true).await?;
        self.run(PlanKind::TrafficSetup, &id, None).await?;
        Ok(id)
    }

    pub async fn run(&self, kind: PlanKind, id: &ServiceId, to: Option<&RegionId>) -> anyhow::Result<Run> {
        self.execute(self.mesh.plan(kind, to, None, std::slice::from_ref(id)).await?).await
    }

    pub async fn shift(&self, id: &ServiceId, shares: &Shares) -> anyhow::Result<Run> {
        self.execute(self.mesh.plan_shift(id, shares).await?).await
    }

    /// To its end.
    async fn execute(&self, plans: Plans) -> anyhow::Result<Run> {
        let planned = plans.planned.first().context("there is nothing to do")?;
        let (id, _) = self.mesh.start_run(&planned.plan, &planned.hash, &RunOverrides::default()).await?;
        let started_at = Instant::now();
        while started_at.elapsed() < TIMEOUT {
            let run = self.mesh.run(&id).await?;
            if run.state.is_terminal() || matches!(run.state, RunState::Blocked { .. }) {
                ensure!(run.state == RunState::Done, "{id} is {:?}: {:?}", run.state, run.timeline);
                return Ok(run);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        bail!("{id} did not end")
    }
}
