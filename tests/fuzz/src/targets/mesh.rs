//! A mesh that has done something: the commands of a failover from its manifest on, for seeds that go deep.

use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::time::Duration;

use mesh_core::controller::engine::{self, AgentPresence, LeaderView};
use mesh_core::health::HealthStatus;
use mesh_core::model::ids::{AgentId, RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::planner::{self, LossEvidence};
use mesh_core::state::run::{Outcome, OutcomeResult, RunCause};
use mesh_core::state::{ClusterState, Command};
use mesh_manifest::parse;

use super::values::id;

/// More than any failover of the examples needs.
const ROUNDS_MAX: u64 = 120;

pub const EXAMPLES: [(&str, &str); 4] = [
    ("checks.yaml", include_str!("../../../../examples/checks.yaml")),
    ("shop.yaml", include_str!("../../../../examples/shop.yaml")),
    ("minimal.yaml", include_str!("../../../../examples/minimal.yaml")),
    ("postgres.yaml", include_str!("../../../../examples/postgres.yaml")),
];

/// The commands of each example's failover, with their times.
pub static HISTORIES: LazyLock<Vec<Vec<(Timestamp, Command)>>> =
    LazyLock::new(|| EXAMPLES.iter().map(|(name, yaml)| history(name, yaml)).collect());

fn history(name: &str, yaml: &str) -> Vec<(Timestamp, Command)> {
    let manifest = parse(yaml, name).expect("an example is a manifest");
    let service = manifest.service.clone();
    let mut recorder = Recorder::default();
    recorder.apply(Command::NameMesh { mesh: "demo".to_owned() });
    let regions: Vec<RegionId> = manifest.regions.keys().cloned().collect();
    for (nth, region) in regions.iter().enumerate() {
        for name in ["a", "b"] {
            recorder.apply(Command::RegisterAgent { agent: id(&format!("r{nth}-{name}")), region: region.clone() });
        }
    }
    let manifest = Box::new(manifest);
    let by = || "spiffe://demo/region/r0/operator/ada".to_owned();
    recorder.apply(Command::ApplyManifest { manifest, source: yaml.to_owned(), by: by(), expected_version: 0 });
    recorder.apply(Command::SetEnabled { service: service.clone(), enabled: true, writer: None, by: by() });
    let members: BTreeSet<AgentId> = recorder.cluster.agents.keys().cloned().collect();
    recorder.apply(Command::SetLeasePeers { service: service.clone(), members });
    let active = recorder.cluster.services[&service].active.clone();
    if let Some(to) = regions.iter().find(|region| **region != active) {
        recorder.fail_over(&service, to, by());
    }
    recorder.commands
}

#[derive(Default)]
struct Recorder {
    cluster: ClusterState,
    commands: Vec<(Timestamp, Command)>,
    second: u64,
}

impl Recorder {
    fn apply(&mut self, command: Command) {
        let at = Timestamp::from_millis(1_700_000_000_000 + self.second * 1_000);
        self.cluster.apply(at, &command);
        self.commands.push((at, command));
    }

    fn fail_over(&mut self, service: &ServiceId, to: &RegionId, by: String) {
        let plan = planner::plan_failover(&self.cluster.services[service], to, &LossEvidence::default());
        let Ok(plan) = plan else { return };
        let (plan_hash, plan) = (mesh_proto::plan_hash(&plan), Box::new(plan));
        let (safety, approvals) = (Vec::new(), Vec::new());
        self.apply(Command::StartRun {
            plan,
            plan_hash,
            by,
            cause: RunCause::Manual,
            loss: None,
            safety,
            approvals,
            parent: None,
        });
        for _ in 0..ROUNDS_MAX {
            self.second += 2;
            let due = engine::next(&self.cluster, &view(&self.cluster));
            due.into_iter().for_each(|command| self.apply(command));
            self.finish_intents();
        }
    }

    fn finish_intents(&mut self) {
        let open: Vec<Command> = self
            .cluster
            .runs
            .values()
            .flat_map(|run| {
                run.open_intents().map(|(step, direction, intent)| (run.id.clone(), step, direction, intent))
            })
            .map(|(run, step, direction, intent)| Command::FinishIntent {
                run,
                step: step.id.clone(),
                direction,
                seq: intent.seq,
                outcome: done(),
            })
            .collect();
        open.into_iter().for_each(|command| self.apply(command));
    }
}

fn done() -> Outcome {
    Outcome {
        result: OutcomeResult::Done,
        read_back: "{}".to_owned(),
        before: "{}".to_owned(),
        ..super::values::outcomes().remove(0)
    }
}

/// A view in which all agents are connected and were just seen.
pub fn view(cluster: &ClusterState) -> LeaderView {
    let presence = |region: &RegionId| AgentPresence { region: region.clone(), last_seen: cluster.now, load: 0 };
    let agents = cluster.agents.iter().map(|(id, record)| (id.clone(), presence(&record.region))).collect();
    let active_health = cluster.services.keys().map(|id| (id.clone(), HealthStatus::Down)).collect();
    LeaderView {
        now: cluster.now,
        agents,
        agent_timeout: Duration::from_secs(6),
        leader_since: Timestamp::default(),
        active_health,
        health: Default::default(),
    }
}
