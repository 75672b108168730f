//! Carries out the steps that the kind gives to the planner, in the planner's order.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mesh_core::kinds::postgres::{PostgresInstance, PostgresStep, Postgresql};
use mesh_core::kinds::writer::Writer;
use mesh_core::kinds::{FencePurpose, ResourceKind, ResourceStep};
use mesh_core::model::ids::RegionId;
use mesh_core::plan::Action;
use mesh_core::state::run::{Outcome, OutcomeResult};
use mesh_provider_api::config::PostgresConfig;
use mesh_support::postgres::{PASSWORD, Pair, RowIds, Server, Settings, bin_dir, wrappers};
use serde_json::Value;

use super::harness::{Run, execute, instance, providers_in};

pub const EAST: usize = 0;
pub const WEST: usize = 1;

pub struct Deployment {
    pub resource: Postgresql,
    pub regions: Vec<RegionId>,
    /// Change it, then call [`Self::restart_agents`].
    pub config: PostgresConfig,
    directory: PathBuf,
    agents: Vec<std::sync::Arc<crate::Providers>>,
    run: Run,
}

/// PostgreSQL's own default for WAL retention.
pub fn default_settings(lines: &str) -> Settings {
    Settings { lines: format!("wal_keep_size = 0\n{lines}"), trust: true, ..Settings::default() }
}

pub async fn assert_stored(acknowledged: &RowIds, server: &Server) {
    let stored = Pair::stored_ids(server).await;
    let lost: Vec<&u64> = acknowledged.0.difference(&stored.0).collect();
    assert!(!acknowledged.0.is_empty() && lost.is_empty(), "acknowledged, and not stored: {lost:?}");
}

/// Waits until the replica has replayed what the primary has written so far.
pub async fn until_replayed(primary: &Server, replica: &Server) {
    let end = primary.value("SELECT pg_current_wal_flush_lsn()").await.expect("it answers");
    replica.until(&format!("SELECT pg_last_wal_replay_lsn() >= '{end}'"), "t").await;
}

impl Deployment {
    pub async fn of(pair: &Pair) -> Self {
        Self::new(pair.directory.path(), &[&pair.primary, &pair.replica]).await
    }

    /// Each server is a region, and has the default fence.
    pub async fn new(directory: &Path, servers: &[&Server]) -> Self {
        std::fs::write(directory.join("password"), PASSWORD).expect("a file");
        let regions: Vec<RegionId> = ["east", "west", "north"]
            .iter()
            .take(servers.len())
            .map(|name| RegionId::new(*name).expect("a name"))
            .collect();
        let instances = servers.iter().map(|server| PostgresInstance { fence: None, ..instance(server) });
        let config = PostgresConfig {
            bin_dir: Some(wrappers(&bin_dir().expect("it is installed"), directory).expect("scripts")),
            data_directories: servers.iter().map(|server| server.data.clone()).collect(),
            ..PostgresConfig::default()
        };
        let run = Run {
            providers: providers_in(&regions[0], directory, config.clone()).await,
            generation: 0,
            intent: 0,
            from: instance(servers[0]),
            to: instance(servers[1]),
            evidence: BTreeMap::new(),
        };
        let resource =
            Postgresql { instances: regions.iter().cloned().zip(instances).collect(), ..Postgresql::default() };
        let mut deployment =
            Self { resource, regions, config, directory: directory.to_owned(), agents: Vec::new(), run };
        deployment.restart_agents().await;
        deployment
    }

    pub async fn restart_agents(&mut self) {
        self.agents.clear();
        for region in &self.regions {
            self.agents.push(providers_in(region, &self.directory, self.config.clone()).await);
        }
    }

    /// Begins a run at the next generation.
    pub fn begin(&mut self) {
        self.run.generation += 1;
        self.run.evidence.clear();
    }

    pub fn steps(&self, from: usize, to: usize) -> Box<dyn Writer + '_> {
        self.resource.writer("db", &self.regions[from], &self.regions[to]).expect("a writer").expect("both regions")
    }

    pub async fn attempt(&mut self, region: usize, step: impl Into<Action>) -> Outcome {
        let mut job = self.run.job(step.into());
        (job.region, job.time_left) = (self.regions[region].clone(), Duration::from_secs(90));
        let outcome = execute(&self.agents[region], &job).await;
        self.run.evidence.insert(job.step, outcome.read_back.clone());
        outcome
    }

    pub async fn complete(&mut self, region: usize, step: impl Into<Action>) -> Value {
        let action: Action = step.into();
        let (name, outcome) = (action.name(), self.attempt(region, action).await);
        assert_eq!(
            outcome.result,
            OutcomeResult::Done,
            "{name} at generation {}: {}",
            self.run.generation,
            outcome.detail
        );
        serde_json::from_str(&outcome.read_back).expect("a read-back is JSON")
    }

    /// Carries out one step of a move, in the region `at`.
    pub async fn step(
        &mut self,
        (from, to): (usize, usize),
        at: usize,
        select: impl Fn(&dyn Writer) -> ResourceStep,
    ) -> Value {
        let step = select(&*self.steps(from, to));
        self.complete(at, step).await
    }

    /// Begins a move, and returns the warnings of its preflight check.
    pub async fn preflight(&mut self, from: usize, to: usize) -> String {
        self.begin();
        self.step((from, to), to, |steps| steps.preflight(false).action).await["warnings"].to_string()
    }

    pub async fn fence(&mut self, from: usize, to: usize) -> Value {
        self.step((from, to), from, |steps| steps.fence().remove(0).action).await
    }

    pub async fn unfence(&mut self, from: usize, to: usize) {
        self.begin();
        self.step((from, to), from, |steps| steps.fence().remove(0).undo.expect("an undo")).await;
    }

    pub async fn promote(&mut self, from: usize, to: usize) -> Value {
        self.step((from, to), to, |steps| steps.promote().action).await
    }

    /// The steps from the fence to the promotion.
    pub async fn move_writer(&mut self, from: usize, to: usize) {
        self.fence(from, to).await;
        self.step((from, to), to, |steps| steps.catch_up().action).await;
        assert_eq!(self.promote(from, to).await["measured_loss_bytes"], 0);
    }

    pub async fn switch_over(&mut self, from: usize, to: usize) -> String {
        let warnings = self.preflight(from, to).await;
        self.step((from, to), from, |steps| steps.check_source().expect("it demotes").action).await;
        self.step((from, to), from, |steps| steps.prepare_source().expect("it demotes").action).await;
        self.step((from, to), to, |steps| steps.await_lag(Duration::from_secs(5)).1).await;
        self.move_writer(from, to).await;
        warnings
    }

    /// The fence of a region that has returned after a failover.
    pub async fn fence_returned(&mut self, from: usize, to: usize) {
        let action = self.steps(from, to).fence()[0].action.fence_for(FencePurpose::ReturnedRegion).expect("a fence");
        self.complete(from, action).await;
    }

    pub async fn reprotect(&mut self, region: usize, active: usize) -> Value {
        self.begin();
        let [instance, source] = [region, active].map(|nth| self.resource.instances[&self.regions[nth]].clone());
        self.complete(region, ResourceStep::from(PostgresStep::Rejoin { instance, source })).await
    }
}
