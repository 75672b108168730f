//! Writes the disk of a coordinator that has seen every kind of command.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use mesh_coordinator::store::fatal::FatalHandler;
use mesh_coordinator::store::position::{Ballot, LogPosition};
use mesh_coordinator::store::wal::{SyncCallback, Wal};
use mesh_coordinator::store::{Store, StoreError, machine};
use mesh_core::controller::engine::{self, AgentPresence, LeaderView};
use mesh_core::lease::FenceProof;
use mesh_core::manifest::{Fence, Fencing};
use mesh_core::model::ids::{AgentId, RunId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::planner::{LossEvidence, plan_failover};
use mesh_core::state::cluster_version::CLUSTER_VERSION;
use mesh_core::state::run::{Outcome, OutcomeResult, RunCause};
use mesh_core::state::{ClusterState, Command, Reply};
use mesh_proto::v1;
use mesh_proto::v1::raft_entry::Payload;

use super::{CHECKSUMS_FILE, OPTIONS, checksum_line, values};
use crate::fixture::{EAST, WEST, region, shop_named};

const BY: &str = "spiffe://demo/region/us-east-1/operator/ada";
const ROUNDS_MAX: usize = 200;

struct Recorder {
    wal: Arc<Wal>,
    store: Arc<Store>,
    /// Applied to know what is due next.
    cluster: ClusterState,
    next: u64,
}

pub fn record(dir: &Path) {
    let mut recorder = Recorder::new(dir);
    recorder.begin();
    recorder.failovers();
    recorder.snapshot();
    recorder.one_of_each_kind();
    let checksums: String = recorder
        .store
        .audit(0, usize::MAX)
        .expect("the audit")
        .iter()
        .map(|record| checksum_line(record) + "\n")
        .collect();
    fs::write(dir.join(CHECKSUMS_FILE), checksums).expect("written");
    drop(recorder);
    // Made anew from the rest, and never trusted.
    fs::remove_dir_all(dir.join("state")).expect("removed");
}

impl Recorder {
    fn new(dir: &Path) -> Self {
        let fatal = FatalHandler::new(|reason| panic!("{reason}"));
        let wal = Arc::new(Wal::open(&dir.join("log"), false, fatal.clone()).expect("an empty log opens"));
        durable(|synced| wal.save_vote(Ballot { term: 1, node: 1, committed: true }, synced));
        let store = Store::open(dir, &wal, OPTIONS, fatal).expect("an empty store opens");
        Self { wal, store, cluster: ClusterState::default(), next: 0 }
    }

    fn push(&mut self, payload: Payload) {
        let position = LogPosition { term: 1, node: 1, index: self.next };
        let entry = v1::RaftEntry { log_id: Some(position.into()), payload: Some(payload) };
        durable(|synced| self.wal.append(vec![entry.clone()], synced));
        self.store.apply(vec![entry]).expect("applied");
        self.next += 1;
    }

    /// Refused commands are in a log, too.
    fn commit(&mut self, command: &Command) -> Reply {
        let at = Timestamp::from_millis(1_700_000_000_000 + self.next * 50);
        self.push(Payload::Command(machine::encode_command(at, command)));
        self.cluster.apply(at, command).reply
    }

    fn commit_accepted(&mut self, command: &Command) {
        let reply = self.commit(command);
        assert!(!matches!(reply, Reply::Refused(_)), "{command:?}: {reply:?}");
    }

    fn begin(&mut self) {
        self.push(Payload::Membership(v1::RaftMembership {
            configs: vec![v1::RaftVoters { ids: vec![1] }],
            nodes: [(1, v1::RaftNode { address: "127.0.0.1:7001".to_owned(), region: EAST.to_owned() })].into(),
        }));
        self.push(Payload::Blank(true));
        self.commit_accepted(&Command::NameMesh { mesh: "demo".to_owned() });
        for (name, region_name) in [("east-a", EAST), ("east-b", EAST), ("west-a", WEST), ("west-b", WEST)] {
            let agent = AgentId::new(name).expect("a name");
            self.commit_accepted(&Command::RegisterAgent { agent, region: region(region_name) });
        }
    }

    /// One that is done, one that is aborted in its middle, and one of a service with leases.
    fn failovers(&mut self) {
        let (plain, leased) = (
            self.service("shop", Vec::new()),
            self.service("wiki", vec![Fence::LeaseEndpoint { reaction: Duration::from_secs(5) }]),
        );
        self.run(&plain, WEST, None);
        self.run(&plain, EAST, Some(3));
        self.run(&leased, WEST, None);
    }

    fn service(&mut self, name: &str, fences: Vec<Fence>) -> ServiceId {
        let service = ServiceId::new(name).expect("a name");
        let mut manifest = shop_named(name);
        manifest.fence = Fencing { fences, ..Fencing::default() };
        let (manifest, source, by) = (Box::new(manifest), format!("# {name}\n"), BY.to_owned());
        self.commit_accepted(&Command::ApplyManifest { manifest, source, by: by.clone(), expected_version: 0 });
        self.commit_accepted(&Command::SetEnabled { service: service.clone(), enabled: true, writer: None, by });
        service
    }

    /// A failover as the engine carries it out; it is aborted after so many outcomes.
    fn run(&mut self, service: &ServiceId, to: &str, abort_after: Option<usize>) {
        let plan =
            plan_failover(&self.cluster.services[service], &region(to), &LossEvidence::default()).expect("a plan");
        let (plan_hash, from) = (mesh_proto::plan_hash(&plan), plan.from.clone());
        let (cause, safety, approvals) = (RunCause::Manual, Vec::new(), Vec::new());
        let (plan, by) = (Box::new(plan), BY.to_owned());
        self.commit_accepted(&Command::StartRun {
            plan,
            plan_hash,
            by,
            cause,
            loss: None,
            safety,
            approvals,
            parent: None,
        });
        let run = self.cluster.services[service].current_run.clone().expect("it runs");
        let mut outcomes = 0;
        for _ in 0..ROUNDS_MAX {
            if self.cluster.runs[&run].state.is_terminal() {
                return;
            }
            let proof = FenceProof::LeaseExpired { waited: Duration::from_secs(16), promises: [].into() };
            let by_lease = [
                Command::Revoke { run: run.clone() },
                Command::ProveFenced { run: run.clone(), region: from.clone(), proof },
            ];
            let by_lease = by_lease.into_iter().filter(|command| self.would_accept(command)).collect::<Vec<_>>();
            for command in by_lease.into_iter().chain(engine::next(&self.cluster, &view(&self.cluster))) {
                self.commit(&command);
            }
            outcomes += self.finish_open_intents(&run);
            if abort_after.is_some_and(|after| outcomes >= after) {
                let abort = Command::Abort { run: run.clone(), by: BY.to_owned(), reason: "a drill".to_owned() };
                if self.would_accept(&abort) {
                    self.commit_accepted(&abort);
                }
            }
        }
        panic!("{run} never ended: {:?}", self.cluster.runs[&run]);
    }

    fn would_accept(&self, command: &Command) -> bool {
        !matches!(self.cluster.clone().apply(self.cluster.now, command).reply, Reply::Refused(_))
    }

    fn finish_open_intents(&mut self, run: &RunId) -> usize {
        let open = self.cluster.runs[run].open_intents();
        let open: Vec<_> = open.map(|(step, direction, intent)| (step.id.clone(), direction, intent.seq)).collect();
        let count = open.len();
        for (step, direction, seq) in open {
            self.commit_accepted(&Command::FinishIntent { run: run.clone(), step, direction, seq, outcome: done() });
        }
        count
    }

    fn snapshot(&self) {
        self.store.build_snapshot(&self.store.capture()).expect("a snapshot");
    }

    /// With all their fields. Most are refused here: what they ask for is not there.
    fn one_of_each_kind(&mut self) {
        for (_, command) in values::commands() {
            let command = match command {
                Command::RaiseClusterVersion { .. } => {
                    Command::RaiseClusterVersion { cluster_version: CLUSTER_VERSION }
                }
                Command::ApplyManifest { manifest, source, by, .. } => {
                    Command::ApplyManifest { manifest, source, by, expected_version: 1 }
                }
                other => other,
            };
            self.commit(&command);
        }
    }
}

fn view(cluster: &ClusterState) -> LeaderView {
    let presence = |(id, record): (&AgentId, &mesh_core::state::AgentRecord)| {
        (id.clone(), AgentPresence { region: record.region.clone(), last_seen: cluster.now, load: 0 })
    };
    LeaderView {
        now: cluster.now,
        agents: cluster.agents.iter().map(presence).collect(),
        agent_timeout: Duration::from_secs(6),
        leader_since: Timestamp::default(),
        active_health: BTreeMap::new(),
        health: BTreeMap::new(),
    }
}

fn done() -> Outcome {
    Outcome {
        result: OutcomeResult::Done,
        detail: "as planned".to_owned(),
        read_back: r#"{"status":"available"}"#.to_owned(),
        before: r#"{"status":"available"}"#.to_owned(),
        calls: 1,
        provider_wait: Duration::from_millis(900),
    }
}

fn durable(write: impl FnOnce(SyncCallback) -> Result<(), StoreError>) {
    let (sender, receiver) = mpsc::channel::<()>();
    write(Box::new(move || sender.send(()).unwrap_or_default())).expect("the write is accepted");
    receiver.recv().expect("the write is acknowledged");
}
