//! A coordinator whose consensus task has ended does not run on: it would answer, and decide nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mesh_coordinator::consensus::Environment;
use mesh_coordinator::store::fatal::{EXIT_CONSENSUS, FatalHandler};
use mesh_coordinator::store::wal::SyncScheduler;
use mesh_core::state::Command;
use mesh_runtime::telemetry::{self, LogConfig};

use super::cluster::{Cluster, wait_for};

/// Set for the copy of this program that plays the coordinator.
const IS_THE_COORDINATOR: &str = "MESH_TEST_IS_THE_COORDINATOR";
const TEST: &str = "raft_cluster::ending::a_consensus_panic_exits_the_process_with_instructions";
const PLANTED: &str = "a planted bug in the consensus task";

/// The consensus task itself writes the log, so a panic here is one of that task.
#[derive(Default)]
struct PanickingDisk {
    is_set: AtomicBool,
}

impl SyncScheduler for PanickingDisk {
    fn on_open(&self) {}

    fn on_write(&self, sync: Box<dyn FnOnce() + Send>) {
        assert!(!self.is_set.load(Ordering::SeqCst), "{PLANTED}");
        std::thread::spawn(sync);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consensus_panic_exits_the_process_with_instructions() {
    if std::env::var_os(IS_THE_COORDINATOR).is_some() {
        return run_until_panic().await;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = std::process::Command::new(std::env::current_exe().expect("this program"));
    command.args(["--exact", TEST, "--nocapture"]).env(IS_THE_COORDINATOR, "1").env("TMPDIR", dir.path());
    let ended = command.output().expect("it runs");
    let stderr = String::from_utf8_lossy(&ended.stderr);
    assert!(stderr.contains(PLANTED), "{stderr}");
    assert_eq!(ended.status.code(), Some(EXIT_CONSENSUS), "{stderr}");
    let is_exit_message = |line: &str| {
        line.contains("consensus failed; the process ends") && line.contains("start this coordinator again")
    };
    assert!(stderr.lines().any(is_exit_message), "{stderr}");
}

async fn run_until_panic() {
    let _log = telemetry::init(&LogConfig::default(), "mesh-coordinator").expect("a log");
    let (mut cluster, faulty_disk) = (Cluster::new(1, 5_000).await, Arc::new(PanickingDisk::default()));
    let disk = Some(Arc::clone(&faulty_disk) as Arc<dyn SyncScheduler>);
    let started =
        cluster.try_start_in(1, |defaults| Environment { disk, fatal: FatalHandler::exit_process(), ..defaults });
    started.await.expect("it starts");
    let node = cluster.node(1);
    node.bootstrap().await.expect("a mesh of one");
    wait_for("the mesh to have its name", || async { node.with_cluster(|state| !state.mesh.is_empty()) }).await;
    cluster.register("before").await;
    faulty_disk.is_set.store(true, Ordering::SeqCst);
    drop(node.propose(Command::NameMesh { mesh: "demo".to_owned() }).await);
    wait_for("the process to end", || async { false }).await;
}
