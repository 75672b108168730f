//! A process is killed while it writes; every write that was acknowledged as durable survives.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use mesh_coordinator::store::fatal::FatalHandler;
use rand::{Rng, SeedableRng};

use super::fixture::{TestDisk, durable, open};

const DIR: &str = "MESH_TEST_CRASH_DIR";
const ROUNDS: u64 = 10;
const LINES_MAX: u64 = 400;
const SNAPSHOT_EVERY: u64 = 100;

/// Not a test of its own: the process that is killed. Appends, applies, takes snapshots and purges for ever, and prints
/// each index after it was acknowledged.
#[test]
fn child() {
    let Some(dir) = std::env::var_os(DIR) else { return };
    let opened = open(Path::new(&dir), FatalHandler::exit_process()).expect("it opens");
    opened.replay();
    let mut next = opened.wal.state().last.map_or(0, |last| last.index + 1);
    let mut out = std::io::stdout();
    loop {
        let upto = next + next % 5;
        opened.append(next, upto);
        writeln!(out, "acknowledged {upto}").and_then(|()| out.flush()).expect("the parent reads");
        opened.replay();
        if upto / SNAPSHOT_EVERY > next / SNAPSHOT_EVERY {
            opened.snapshot();
            opened.purge(upto.saturating_sub(2 * SNAPSHOT_EVERY));
        }
        next = upto + 1;
    }
}

fn start(dir: &Path) -> Child {
    let mut child = Command::new(std::env::current_exe().expect("this test"));
    child.args(["--exact", "raft_store::crash::child", "--nocapture", "--test-threads", "1"]).env(DIR, dir);
    child.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("the child starts")
}

/// Reads up to `lines` acknowledgements, then kills the child. Returns the last acknowledged index; lines still in the
/// pipe count too.
fn kill_after(mut child: Child, lines: u64) -> u64 {
    let mut out = BufReader::new(child.stdout.take().expect("a pipe")).lines();
    let mut acknowledged = 0;
    let mut received = 0;
    for line in &mut out {
        if let Some(index) = line.expect("text").strip_prefix("acknowledged ") {
            acknowledged = index.parse().expect("an index");
            received += 1;
        }
        if received == lines {
            child.kill().expect("it can be killed");
        }
    }
    child.wait().expect("it has ended");
    assert!(received >= lines, "the child ended automatically");
    acknowledged
}

#[test]
fn acknowledged_entries_survive_a_kill() {
    let seed = std::env::var("MESH_TEST_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(7);
    println!("repeat with MESH_TEST_SEED={seed}");
    let mut random = rand::rngs::StdRng::seed_from_u64(seed);
    let disk = TestDisk::new();
    for round in 0..ROUNDS {
        let acknowledged = kill_after(start(disk.dir.path()), random.random_range(1..LINES_MAX));
        let opened = disk.open().unwrap_or_else(|error| panic!("round {round}: {error}"));
        let last = opened.wal.state().last.expect("entries").index;
        assert!(last >= acknowledged, "round {round}: {acknowledged} was acknowledged, the log ends at {last}");
        opened.assert_intact(last);
        if random.random_bool(0.3) {
            drop(opened);
            std::fs::remove_dir_all(disk.path("state")).expect("removed");
            disk.open().expect("it opens").assert_intact(last);
        }
    }
    disk.assert_no_fatal_error();
}

#[test]
fn an_acknowledged_vote_survives_a_restart() {
    use mesh_coordinator::store::position::Ballot;
    let disk = TestDisk::new();
    for term in 1..20 {
        let opened = disk.open().expect("it opens");
        let ballot = Ballot { term, node: term % 3 + 1, committed: term % 2 == 0 };
        durable(|synced| opened.wal.save_vote(ballot, synced));
        drop(opened);
        assert_eq!(disk.wal().expect("it opens").state().vote, Some(ballot));
    }
}
