//! The migration of examples/region-migration.yaml, killed at every boundary of every step that an agent carries out: the agent
//! alone, the agent with the leader, and the step's command.

#![allow(clippy::expect_used, clippy::panic, reason = "a helper that finds something else fails its test")]

use std::collections::BTreeSet;

use mesh_core::plan::Direction;
use mesh_core::policy::migration::{CUTOVER, FINISH};
use mesh_core::state::run::RunState;
use mesh_models::runs::fault::POINTS;
use mesh_models::runs::{Abort, CallOutcome, Fault, FaultPoint, FaultSite, Mesh, Recovery, migration};

const EXAMPLE: &str = include_str!("../../../examples/region-migration.yaml");
const OLD: &str = "us-west-1";
const NEW: &str = "us-west-2";
const DATA: [&str; 3] = ["table", "files", "secrets"];

/// The example with seconds for its days. Nobody answers checks here.
fn manifest() -> String {
    let replaced = [
        ("wait: 10m, gates: [errors, latency]", "wait: 2s"),
        ("gates: [errors, latency]", "ttl-lead-time: 2s"),
        ("watch: 24h", "watch: 2s"),
        ("retain-source: 7d", "retain-source: 3s"),
    ];
    replaced.iter().fold(EXAMPLE.to_owned(), |text, (old, new)| {
        assert!(text.contains(old), "the example has no {old}");
        text.replace(old, new)
    })
}

/// People answer every question until this one is asked, or the migration has ended.
fn run_until(mut mesh: Mesh, until: Option<&str>) -> Mesh {
    loop {
        let ended = mesh.simulate();
        assert_eq!(ended, Ok(()), "under {:?}", mesh.faults);
        let pending = mesh_core::policy::migration::pending_approvals(mesh.main_run());
        let Some(step) =
            pending.first().map(|pending| pending.step.clone()).filter(|step| Some(step.as_str()) != until)
        else {
            return mesh;
        };
        mesh.approve(&step);
    }
}

/// Every kill in the steps that agents carry out between two states.
fn kills(before: &Mesh, after: &Mesh) -> Vec<Fault> {
    let mut kills = Vec::new();
    for run in after.cluster.runs.values() {
        for step in &run.plan.steps {
            let intents = |mesh: &Mesh| {
                let work = mesh.cluster.runs.get(&run.id).and_then(|run| run.work(&step.id, Direction::Forward));
                work.map(|work| work.intents.clone()).unwrap_or_default()
            };
            let (earlier, all) = (intents(before), intents(after));
            let Some(outcome) = all.last().and_then(|intent| intent.outcome.as_ref()).filter(|_| earlier.is_empty())
            else {
                continue;
            };
            let site = FaultSite { step: step.id.clone(), direction: Direction::Forward, calls: outcome.calls > 0 };
            // A fault at a place with `calls` has fired only once the call has gone its way.
            let kill = |point, recovery, call| Fault {
                site: FaultSite { calls: call != CallOutcome::Accepted, ..site.clone() },
                point,
                recovery,
                call,
            };
            let applies =
                |point: &FaultPoint| site.calls || !matches!(point, FaultPoint::AfterJournal | FaultPoint::AfterCall);
            for point in POINTS.into_iter().filter(applies) {
                kills.extend(
                    [Recovery::SameLeader, Recovery::NewLeader]
                        .map(|recovery| kill(point, recovery, CallOutcome::Accepted)),
                );
            }
            // The command dies, before or after it has had its effect.
            let dies = [CallOutcome::Error, CallOutcome::TimeoutApplied].into_iter().filter(|_| site.calls);
            kills.extend(dies.map(|call| kill(FaultPoint::AfterOutcome, Recovery::SameLeader, call)));
        }
    }
    kills
}

/// The service is in this region, which alone is open. No region was opened before it had all that the other one had written.
fn assert_serves(mesh: &Mesh, region: &str) {
    let faults = &mesh.faults;
    let (mut open, mut last_open) = (Some(OLD), OLD);
    let mut copied = BTreeSet::new();
    for effect in &mesh.cloud.effects {
        match (effect.resource.split('/').collect::<Vec<_>>().as_slice(), effect.value.as_str()) {
            (["hook", at, _], "closed") if open == Some(*at) => (open, copied) = (None, BTreeSet::new()),
            (["hook", at, _], "open") => {
                assert!(open.is_none_or(|open| open == *at), "two regions are open under {faults:?}");
                let has = |data: &&str| copied.contains(&format!("program/{at}/last-{data}"));
                assert!(*at == last_open || DATA.iter().all(has), "{at} lacks writes under {faults:?}: {copied:?}");
                (open, last_open) = (Some(*at), *at);
            }
            _ => drop(copied.insert(effect.resource.clone())),
        }
    }
    let active = mesh.cluster.services.values().next().expect("the service").active.as_str();
    assert_eq!((active, open), (region, Some(region)), "under {faults:?}: {:?}", mesh.main_run().state);
    let backups = mesh.cloud.effects.iter().filter(|effect| effect.resource.ends_with("prepare.backup"));
    assert!(backups.count() <= 1, "a command that may not be repeated ran twice under {faults:?}");
}

/// Plays the way from `begun` to the question `until` once for each kill. Returns the steps that were killed.
fn kill_at_every_point(
    initial: &Mesh,
    until: Option<&str>,
    abort: Option<&Abort>,
    check: impl Fn(&Mesh),
) -> BTreeSet<String> {
    let kills = kills(initial, &run_until(initial.clone(), until));
    for kill in &kills {
        let mesh = run_until(initial.with([kill.clone()], abort.cloned()), until);
        assert!(mesh.faults.iter().all(|injected| injected.fired && injected.called), "it never fired: {kill:?}");
        check(&mesh);
    }
    let steps: BTreeSet<String> = kills.iter().map(|kill| kill.site.step.to_string()).collect();
    println!("{} kills in {steps:?}", kills.len());
    steps
}

fn awaits_approval(mesh: &Mesh, step: &str) -> bool {
    mesh_core::policy::migration::pending_approvals(mesh.main_run()).iter().any(|pending| pending.step.as_str() == step)
}

fn assert_among(steps: &BTreeSet<String>, prefixes: &[&str]) {
    for prefix in prefixes {
        assert!(steps.iter().any(|step| step.starts_with(prefix)), "no kill in {prefix}: {steps:?}");
    }
}

fn assert_rolled_back(mesh: &Mesh) {
    assert_eq!(mesh.main_run().state, RunState::Compensated, "under {:?}", mesh.faults);
    assert_serves(mesh, OLD);
}

#[test]
fn every_kill_before_the_cutover_leads_to_its_approval_step() {
    let steps = kill_at_every_point(&migration(&manifest()), Some(CUTOVER), None, |mesh| {
        assert!(awaits_approval(mesh, CUTOVER), "under {:?}: {:?}", mesh.faults, mesh.main_run().state);
        assert_serves(mesh, OLD);
    });
    assert_among(&steps, &["prepare.", "route53-", "build.", "copy.", "test."]);
}

#[test]
fn every_kill_in_the_cutover_leaves_the_new_region_with_all_writes() {
    let ready = run_until(migration(&manifest()), Some(CUTOVER));
    let steps = kill_at_every_point(&ready, Some(FINISH), None, |mesh| {
        assert!(awaits_approval(mesh, FINISH), "under {:?}: {:?}", mesh.faults, mesh.main_run().state);
        assert_serves(mesh, NEW);
    });
    assert_among(&steps, &["copy-", "hook-fence", "last-", "verify-", "back-", "hook-unfence", "route53-"]);
}

#[test]
fn every_kill_in_the_cleanup_lets_the_migration_end() {
    let moved = run_until(migration(&manifest()), Some(FINISH));
    let steps = kill_at_every_point(&moved, None, None, |mesh| {
        assert_eq!(mesh.main_run().state, RunState::Done, "under {:?}", mesh.faults);
        assert_serves(mesh, NEW);
    });
    assert_among(&steps, &["cleanup.last-backup", "cleanup.destroy"]);
}

#[test]
fn every_kill_in_a_rollback_leaves_the_old_region_with_all_writes() {
    let mut moved = run_until(migration(&manifest()), Some(FINISH));
    moved.roll_back();
    let steps = kill_at_every_point(&moved, None, None, assert_rolled_back);
    assert_among(&steps, &["copy-", "hook-fence", "last-", "verify-", "hook-unfence", "route53-"]);
}

#[test]
fn a_rollback_right_after_any_kill_brings_the_service_back() {
    let initial = migration(&manifest());
    kill_at_every_point(&initial, Some(CUTOVER), Some(&Abort::AfterFault), assert_rolled_back);
    let ready = run_until(initial, Some(CUTOVER));
    kill_at_every_point(&ready, Some(FINISH), Some(&Abort::AfterFault), assert_rolled_back);
}
