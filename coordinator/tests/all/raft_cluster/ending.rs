//! A coordinator whose consensus task has ended does not run on: it would answer, and decide nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mesh_coordinator::consensus::Surroundings;
use mesh_coordinator::store::fatal::{EXIT_CONSENSUS, Fatal};
use mesh_coordinator::store::wal::Disk;
use mesh_core::state::Command;
use mesh_runtime::telemetry::{self, LogConfig};

use super::cluster::{Cluster, wait_for};

/// Set for the copy of this program that plays the coordinator.
const IS_THE_COORDINATOR: &str = "MESH_TEST_IS_THE_COORDINATOR";
const TEST: &str = "raft_cluster::ending::when_the_consensus_task_panics_the_process_ends_and_says_what_to_do";
const PLANTED: &str = "a planted bug in the consensus task";

/// The consensus task itself writes the log, so a panic here is one of that task.
#[derive(Default)]
struct Trap {
    is_set: AtomicBool,
}

impl Disk for Trap {
    fn opened(&self) {}

    fn written(&self, sync: Box<dyn FnOnce() + Send>) {
        assert!(!self.is_set.load(Ordering::SeqCst), "{PLANTED}");
        std::thread::spawn(sync);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn when_the_consensus_task_panics_the_process_ends_and_says_what_to_do() {
    if std::env::var_os(IS_THE_COORDINATOR).is_some() {
        return run_into_the_trap().await;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = std::process::Command::new(std::env::current_exe().expect("this program"));
    command.args(["--exact", TEST, "--nocapture"]).env(IS_THE_COORDINATOR, "1").env("TMPDIR", dir.path());
    let ended = command.output().expect("it runs");
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(said.contains(PLANTED), "{said}");
    assert_eq!(ended.status.code(), Some(EXIT_CONSENSUS), "{said}");
    let says_it = |line: &str| {
        line.contains("consensus failed; the process ends") && line.contains("start this coordinator again")
    };
    assert!(said.lines().any(says_it), "{said}");
}

async fn run_into_the_trap() {
    let _log = telemetry::init(&LogConfig::default(), "mesh-coordinator").expect("a log");
    let (mut cluster, trap) = (Cluster::new(1, 5_000).await, Arc::new(Trap::default()));
    let disk = Some(Arc::clone(&trap) as Arc<dyn Disk>);
    let started = cluster.try_start_in(1, |usual| Surroundings { disk, fatal: Fatal::exit_process(), ..usual });
    started.await.expect("it starts");
    let node = cluster.node(1);
    node.found().await.expect("a mesh of one");
    wait_for("the mesh to have its name", || async { node.with_fleet(|fleet| !fleet.mesh.is_empty()) }).await;
    cluster.register("before").await;
    trap.is_set.store(true, Ordering::SeqCst);
    drop(node.propose(Command::NameMesh { mesh: "demo".to_owned() }).await);
    wait_for("the process to end", || async { false }).await;
}
