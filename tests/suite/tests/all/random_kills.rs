//! Leaders and executors are killed at random while many runs continue: every run ends, every effect happens once, and
//! no client ever sees two writers.
//!
//! Few runs by default; `make soak` makes 200 of it. A wave that fails prints the command that repeats it: the seed
//! decides who is killed, when, and when it comes back. What the machine's scheduler adds, no seed repeats.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stdout,
    reason = "helpers panic to fail the test, and a soak prints a summary"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use mesh_core::model::ids::RunId;
use mesh_core::state::run::{Run, RunState};
use mesh_suite::harness::{LONG_TIMEOUT, describe};
use mesh_suite::write_checker::WriteChecker;
use mesh_suite::{Harness, many_services};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

const SEED: &str = "MESH_SOAK_SEED";
const WAVES: &str = "MESH_SOAK_WAVES";
const SERVICES: &str = "MESH_SOAK_SERVICES";
const SERVICES_DEFAULT: u64 = 4;
const SEED_DEFAULT: u64 = 20_261_121;
/// After so many a wave is left in peace, so that it ends.
const KILLS_MAX: usize = 8;
const PAUSE_MS: std::ops::Range<u64> = 100..1200;
/// How long a killed process stays away: some come back before anyone has noticed, some after others took over.
const DOWNTIME_MS: std::ops::Range<u64> = 0..9000;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Default)]
struct Tally {
    runs: usize,
    leaders: usize,
    executors: usize,
    /// Runs that went on while a leader died, and runs whose own executor died with their intent open.
    runs_without_leader: usize,
    runs_without_executor: usize,
}

impl Tally {
    fn add(&mut self, other: &Self) {
        self.runs += other.runs;
        self.leaders += other.leaders;
        self.executors += other.executors;
        self.runs_without_leader += other.runs_without_leader;
        self.runs_without_executor += other.runs_without_executor;
    }

    fn print(&self, description: &str) {
        println!(
            "{description}: {} runs, {} leaders and {} executors killed; {} runs were without their leader, {} lost the \
             executor of an open intent",
            self.runs, self.leaders, self.executors, self.runs_without_leader, self.runs_without_executor
        );
    }
}

fn number(variable: &str, default: u64) -> u64 {
    let set = std::env::var(variable).ok();
    set.map_or(default, |text| text.parse().unwrap_or_else(|error| panic!("{variable}={text}: {error}")))
}

#[tokio::test]
async fn every_run_ends_correctly_whoever_is_killed_and_whenever() {
    let (first, services) = (number(SEED, SEED_DEFAULT), number(SERVICES, SERVICES_DEFAULT));
    let mut all = Tally::default();
    for seed in first..first + number(WAVES, 1) {
        let repeat = ReplayHint(format!(
            "{SEED}={seed} {SERVICES}={services} cargo test -p mesh-suite --test all random_kills::"
        ));
        let tally = wave(seed, usize::try_from(services).expect("a small number")).await;
        drop(repeat);
        tally.print(&format!("seed {seed}"));
        all.add(&tally);
    }
    all.print("all");
    assert!(all.runs_without_leader > 0 && all.runs_without_executor > 0, "nobody was hit: this showed nothing");
}

/// Reports how to repeat the wave, if that panics.
struct ReplayHint(String);

impl Drop for ReplayHint {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("repeat it: {}", self.0);
        }
    }
}

async fn wave(seed: u64, services: usize) -> Tally {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut harness = Harness::start_many(services).await;
    let services: Vec<String> = (1..=services).map(many_services::name).collect();
    let checker = WriteChecker::start(harness.databases_of(&services));
    let runs = harness.begin_failovers(&services).await;
    let mut tally = Tally { runs: runs.len(), ..Tally::default() };
    let mut killed: BTreeMap<String, Instant> = BTreeMap::new();
    let mut hit_by_leader = BTreeSet::new();
    let mut hit_by_executor = BTreeSet::new();
    let deadline = Instant::now() + LONG_TIMEOUT;
    let mut next_kill = Instant::now() + pause(&mut rng);
    loop {
        restart_due(&mut harness, &mut killed, Instant::now());
        let now = read_runs(&harness, &runs).await;
        let running: Vec<&Run> = now.values().filter(|run| !is_settled(run)).collect();
        if running.is_empty() && now.len() == runs.len() {
            break;
        }
        assert!(Instant::now() < deadline, "{}", now.values().map(describe).collect::<Vec<_>>().join("\n"));
        if tally.leaders + tally.executors < KILLS_MAX && Instant::now() >= next_kill {
            let away_for = Duration::from_millis(rng.random_range(DOWNTIME_MS));
            // One coordinator at a time: two away are no quorum, and then nothing continues.
            if rng.random_bool(0.5) && !killed.keys().any(|name| name.starts_with("coordinator")) {
                let leader = harness.leader().await;
                harness.kill(&leader);
                killed.insert(leader, Instant::now() + away_for);
                tally.leaders += 1;
                hit_by_leader.extend(running.iter().map(|run| run.id.clone()));
            } else if let Some(agent) = executor(&mut rng, &running, &killed) {
                harness.kill(&format!("agent-{agent}"));
                killed.insert(format!("agent-{agent}"), Instant::now() + away_for);
                tally.executors += 1;
                let lost = running.iter().filter(|run| executors(run).contains(&agent));
                hit_by_executor.extend(lost.map(|run| run.id.clone()));
            }
            next_kill = Instant::now() + pause(&mut rng);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    for name in killed.keys() {
        harness.restart(name);
    }
    let mut result = BTreeMap::new();
    for (service, run) in &runs {
        result.insert(service.clone(), harness.until_settled(run).await);
    }
    harness.assert_failovers(&result).await;
    let (old, new) = checker.assert_one_writer(many_services::OLD, many_services::NEW).await;
    assert!(old > 0 && new > 0, "the clients wrote {old} times to the old databases and {new} times to the new");
    harness.ctl(&["admin", "audit", "verify"]).await.expect(0);
    tally.runs_without_leader = hit_by_leader.len();
    tally.runs_without_executor = hit_by_executor.len();
    tally
}

fn pause(rng: &mut StdRng) -> Duration {
    Duration::from_millis(rng.random_range(PAUSE_MS))
}

fn is_settled(run: &Run) -> bool {
    run.state.is_terminal() || matches!(run.state, RunState::Blocked { .. })
}

fn restart_due(harness: &mut Harness, killed: &mut BTreeMap<String, Instant>, now: Instant) {
    let due: Vec<String> = killed.iter().filter(|(_, until)| **until <= now).map(|(name, _)| name.clone()).collect();
    for name in due {
        harness.restart(&name);
        killed.remove(&name);
    }
}

/// What can be read of the runs just now.
async fn read_runs(harness: &Harness, runs: &BTreeMap<String, RunId>) -> BTreeMap<String, Run> {
    let mesh = harness.mesh();
    let mut observed = BTreeMap::new();
    for (service, run) in runs {
        if let Ok(run) = mesh.run(run).await {
            observed.insert(service.clone(), run);
        }
    }
    observed
}

fn executors(run: &Run) -> BTreeSet<String> {
    run.open_intents().map(|(_, _, intent)| intent.agent.to_string()).collect()
}

/// One of those that have an open intent, and whose colleague is there to take over.
fn executor(rng: &mut StdRng, running: &[&Run], killed: &BTreeMap<String, Instant>) -> Option<String> {
    let open: BTreeSet<String> = running.iter().flat_map(|run| executors(run)).collect();
    let peer = |agent: &str| {
        let region = agent.trim_end_matches(['a', 'b']);
        killed.keys().any(|name| name.starts_with(&format!("agent-{region}")))
    };
    let open: Vec<&String> = open.iter().filter(|agent| !peer(agent)).collect();
    let at = (!open.is_empty()).then(|| rng.random_range(0..open.len()))?;
    open.get(at).map(|agent| (*agent).clone())
}
