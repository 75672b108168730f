//! The runbook's plan under every fault at every place, one at a time, in both directions; and under pairs of faults.
//! Its switchover and its `reprotect` under every single fault.
//!
//! `MESH_EXHAUSTIVE=pairs` plays all pairs, `MESH_EXHAUSTIVE=n` one in n; without it one in very many.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::atomic::{AtomicUsize, Ordering};

use mesh_core::kinds::rds::RdsStep;
use mesh_core::model::ids::StepId;
use mesh_core::plan::{Action, Direction, Plan, ResourceStep, Reversibility};
use mesh_core::state::run::RunState;
use mesh_models::runs::{
    Abort, CallOutcome, Fault, InjectedFault, Mesh, Violation, check_invariants, reprotect, runbook, sites, switchover,
};

const MANIFEST: &str = include_str!("../../../examples/shop.yaml");
/// Of the pairs, when not all are asked for. A prime: it is in step with nothing.
const EVERY: usize = 997;
/// Of so few it is no use to keep how it stood.
const FEW: usize = 8;

#[derive(Default)]
struct Tally {
    runs: usize,
    /// Faults that struck, and those that had no occasion to.
    fired: usize,
    unfired: usize,
    ends: BTreeMap<&'static str, usize>,
    blocked: BTreeMap<String, usize>,
    violations: Vec<String>,
}

impl Tally {
    fn simulate(&mut self, initial: &Mesh, faults: Vec<Fault>, abort: Option<Abort>) {
        self.resume(initial, initial.with(faults, abort));
    }

    /// From where it stands.
    fn resume(&mut self, initial: &Mesh, mut mesh: Mesh) {
        let abort = mesh.abort.clone();
        let ended = mesh.simulate();
        self.runs += 1;
        for injected in &mesh.faults {
            *(if injected.fired { &mut self.fired } else { &mut self.unfired }) += 1;
        }
        let run = mesh.main_run();
        *self.ends.entry(run.state.name()).or_default() += 1;
        if let RunState::Blocked { reason, .. } | RunState::Refused { reason } = &run.state {
            *self.blocked.entry(reason.clone()).or_default() += 1;
        }
        let mut violations = check_invariants(initial, &mesh);
        violations.extend(ended.err().map(|description| Violation { rule: "Converges", description }));
        if !violations.is_empty() {
            let faults: Vec<&Fault> = mesh.faults.iter().map(|injected| &injected.fault).collect();
            self.violations.push(format!("{violations:?}\n  under {faults:?}, {abort:?}"));
        }
    }

    fn merge(mut self, other: Self) -> Self {
        self.runs += other.runs;
        self.fired += other.fired;
        self.unfired += other.unfired;
        other.ends.into_iter().for_each(|(end, count)| *self.ends.entry(end).or_default() += count);
        other.blocked.into_iter().for_each(|(reason, count)| *self.blocked.entry(reason).or_default() += count);
        self.violations.extend(other.violations);
        self
    }

    fn check(&self, description: &str) {
        let mut summary =
            format!("{description}: {} runs, {} faults struck, {} idle", self.runs, self.fired, self.unfired);
        let _ = write!(summary, ", ends {:?}, held or refused {:#?}", self.ends, self.blocked);
        println!("{summary}");
        for violation in self.violations.iter().take(5) {
            println!("{violation}");
        }
        assert!(self.violations.is_empty(), "{} of {} runs broke a rule", self.violations.len(), self.runs);
        assert!(self.fired > 0, "no fault struck");
    }
}

/// One fault, and each of the others with it: what happens before the other could have struck is played once.
fn run_until(initial: &Mesh, first: &Fault, others: &[&Fault]) -> Tally {
    let mut tally = Tally::default();
    let mut alone = initial.with([first.clone()], None);
    let mut checkpoints = BTreeMap::from([(0, alone.clone())]);
    if others.len() > FEW {
        // Its end, if it has none, is told of the pairs.
        let _ = alone.simulate();
        let turns: BTreeSet<usize> = alone.reached.values().copied().collect();
        let mut checkpoint = |mesh: &Mesh| {
            if turns.contains(&mesh.turns) {
                checkpoints.insert(mesh.turns, mesh.clone());
            }
        };
        let _ = initial.with([first.clone()], None).simulate_with(&mut checkpoint);
    }
    for other in others {
        let turn = alone.reached.get(&other.site.step).copied().unwrap_or_default();
        let mut mesh =
            checkpoints.get(&turn).or_else(|| checkpoints.get(&0)).expect("it stood at the first turn").clone();
        mesh.faults.push(InjectedFault::new((*other).clone()));
        tally.resume(initial, mesh);
    }
    tally
}

/// With a topic that drops repeats, as docs/reference/manifest.md advises.
fn manifest() -> String {
    MANIFEST.replace("shop-oncall", "shop-oncall.fifo")
}

fn initial() -> Mesh {
    runbook(&manifest())
}

fn single_faults(mesh: &Mesh, direction: Direction) -> Vec<Fault> {
    sites(&mesh.main_run().plan, direction).iter().flat_map(|site| site.faults()).collect()
}

/// Steps that come after something that cannot be undone: a run is not rolled back from there.
fn irreversible_steps(plan: &Plan) -> BTreeSet<StepId> {
    let mut irreversible = BTreeSet::new();
    for step in &plan.steps {
        let one_way = step.reversibility == Reversibility::OneWay;
        if one_way || step.after.iter().any(|before| irreversible.contains(before)) {
            irreversible.insert(step.id.clone());
        }
    }
    irreversible
}

#[test]
fn the_runbook_is_carried_out_without_a_fault() {
    let initial = initial();
    let mut mesh = initial.with([], None);
    mesh.simulate().expect("it ends");
    assert_eq!(mesh.main_run().state, RunState::Done, "{:#?}", mesh.main_run().timeline);
    assert_eq!(check_invariants(&initial, &mesh), []);
    assert!(mesh.cloud.effects.len() >= 8, "{:?}", mesh.cloud.effects);
}

#[test]
fn every_single_fault_leaves_the_runbook_done_with_each_effect_once() {
    let initial = initial();
    let mut tally = Tally::default();
    for fault in single_faults(&initial, Direction::Forward) {
        tally.simulate(&initial, vec![fault], None);
    }
    tally.check("single faults");
    assert_eq!(tally.unfired, 0, "a fault that never struck proves nothing");
    assert_eq!(tally.ends.keys().copied().collect::<Vec<_>>(), ["done"]);
}

#[test]
fn a_rollback_restores_everything_under_every_single_fault() {
    let initial = initial();
    let mut tally = Tally::default();
    let plan = &initial.main_run().plan;
    let irreversible = irreversible_steps(plan);
    let grant = plan.steps.iter().find(|step| step.action == Action::Grant).expect("the runbook grants").id.clone();
    for fault in
        single_faults(&initial, Direction::Undo).into_iter().filter(|fault| !irreversible.contains(&fault.site.step))
    {
        tally.simulate(&initial, vec![fault], Some(Abort::After(grant.clone())));
    }
    tally.check("single faults of an unwinding");
    assert_eq!(tally.unfired, 0, "a fault that never struck proves nothing");
    assert_eq!(tally.ends.keys().copied().collect::<Vec<_>>(), ["compensated"]);
}

#[test]
fn an_abort_in_the_middle_of_any_fault_is_safe() {
    let initial = initial();
    let mut tally = Tally::default();
    for fault in single_faults(&initial, Direction::Forward) {
        tally.simulate(&initial, vec![fault], Some(Abort::AfterFault));
    }
    tally.check("aborts in the middle of a fault");
    assert!(tally.ends.contains_key("compensated"), "{:?}", tally.ends);
}

#[test]
fn a_returning_region_is_fenced_under_every_single_fault() {
    let initial = initial().after_region_returns();
    let region = initial.main_run().plan.from.clone();
    let unfenced =
        |mesh: &Mesh| mesh.cluster.services.values().any(|service| service.unfenced_regions().next().is_some());
    assert!(unfenced(&initial), "two people gave {region} up: nothing has closed it");
    let mut tally = Tally::default();
    for fault in single_faults(&initial, Direction::Forward) {
        let mut mesh = initial.with([fault.clone()], None);
        assert_eq!(mesh.simulate(), Ok(()), "under {fault:?}");
        assert!(!unfenced(&mesh), "{region} may still accept writes under {fault:?}");
        tally.simulate(&initial, vec![fault], None);
    }
    tally.check("single faults of the fence of a region that is back");
    assert_eq!(tally.unfired, 0, "a fault that never struck proves nothing");
    assert_eq!(tally.ends.keys().copied().collect::<Vec<_>>(), ["done"]);
}

/// Each thing that the plan changes, refused from before the run on.
fn refusals(initial: &Mesh) -> Vec<Mesh> {
    let steps = initial.main_run().plan.steps.iter().filter(|step| step.action.mutates());
    let resources: BTreeSet<String> = steps.map(|step| step.action.resource(&step.region)).collect();
    let refuse = |resource| {
        let mut mesh = initial.with([], None);
        mesh.cloud.refused.insert(resource);
        mesh
    };
    resources.into_iter().map(refuse).collect()
}

#[test]
fn a_provider_refusal_is_found_before_the_one_way_step() {
    let initial = initial();
    let mut ends: BTreeMap<&str, usize> = BTreeMap::new();
    for mut mesh in refusals(&initial) {
        mesh.simulate().expect("it ends or is held");
        assert_eq!(check_invariants(&initial, &mesh), [], "{:?}", mesh.cloud.refused);
        *ends.entry(mesh.main_run().state.name()).or_default() += 1;
    }
    // Nobody decides anything about a notification.
    assert_eq!(ends.get("done"), Some(&1), "{ends:?}");
    assert!(ends.get("blocked").is_some_and(|blocked| *blocked >= 4), "{ends:?}");
}

#[test]
fn a_plan_without_preflight_checks_is_caught() {
    let mut initial = initial();
    let run = initial.cluster.runs.get_mut(&initial.run).expect("it has begun");
    let is_check = |step: &StepId| step.as_str().contains("-check-");
    run.plan.steps.retain(|step| !is_check(&step.id));
    run.plan.steps.iter_mut().for_each(|step| step.after.retain(|before| !is_check(before)));
    run.steps.retain(|step, _| !is_check(step));
    let caught = refusals(&initial).into_iter().filter_map(|mut mesh| {
        mesh.simulate().ok()?;
        check_invariants(&initial, &mesh).into_iter().find(|violation| violation.rule == "PreflightComplete")
    });
    let caught: Vec<Violation> = caught.collect();
    assert!(caught.iter().any(|violation| violation.description.contains("route53-replace")), "{caught:?}");
}

/// Every fault strikes, no rule is broken, and each run has this end.
fn assert_all_end(description: &str, initial: &Mesh, faults: Vec<Fault>, end: &str) {
    let mut tally = Tally::default();
    for fault in faults {
        tally.simulate(initial, vec![fault], None);
    }
    tally.check(description);
    assert_eq!(tally.unfired, 0, "a fault that never struck proves nothing");
    assert_eq!(tally.ends.keys().copied().collect::<Vec<_>>(), [end]);
}

fn violations_under(initial: &Mesh, faults: impl IntoIterator<Item = Fault>) -> BTreeSet<&'static str> {
    let mut mesh = initial.with(faults, None);
    mesh.simulate().expect("it ends");
    check_invariants(initial, &mesh).into_iter().map(|violation| violation.rule).collect()
}

#[test]
fn every_single_fault_leaves_a_switchover_done_without_loss() {
    let initial = switchover(&manifest());
    assert_all_end("single faults of a switchover", &initial, single_faults(&initial, Direction::Forward), "done");
}

#[test]
fn a_switchover_whose_replica_never_catches_up_rolls_back_under_every_single_fault() {
    let mut initial = switchover(&manifest().replace("catch-up-timeout: 10m", "catch-up-timeout: 30s"));
    initial.cloud.catch_up = u64::MAX;
    let irreversible = irreversible_steps(&initial.main_run().plan);
    let faults =
        single_faults(&initial, Direction::Undo).into_iter().filter(|fault| !irreversible.contains(&fault.site.step));
    assert_all_end("single faults of a switchover that goes back", &initial, faults.collect(), "compensated");
}

#[test]
fn a_switchover_that_does_not_wait_for_the_last_write_is_caught() {
    let mut initial = switchover(&manifest());
    let run = initial.cluster.runs.get_mut(&initial.run).expect("it has begun");
    let at = run
        .plan
        .steps
        .iter()
        .position(|step| matches!(step.action, Action::Resource(ResourceStep::Rds(RdsStep::AwaitCaughtUp { .. }))));
    let wait = run.plan.steps.remove(at.expect("the plan waits"));
    run.steps.remove(&wait.id);
    for step in &mut run.plan.steps {
        if step.after.remove(&wait.id) {
            step.after.extend(wait.after.iter().cloned());
        }
    }
    assert_eq!(violations_under(&initial, []), ["RpoGate"].into());
}

#[test]
fn every_single_fault_leaves_reprotect_done_with_one_replica() {
    let initial = reprotect(&manifest());
    assert_all_end("single faults of protect", &initial, single_faults(&initial, Direction::Forward), "done");
}

/// The first call arrives late, when the new replica has the identifier.
#[test]
fn a_reprotect_whose_repeated_rename_is_not_refused_is_caught() {
    let mut initial = reprotect(&manifest());
    initial.cloud.renames_uniquely = true;
    assert_eq!(violations_under(&initial, []), [].into(), "only a fault shows it");
    let late = single_faults(&initial, Direction::Forward)
        .into_iter()
        .filter(|fault| fault.call == CallOutcome::TimeoutAppliedLate);
    let violations: BTreeSet<&str> = late.flat_map(|fault| violations_under(&initial, [fault])).collect();
    assert_eq!(violations, ["DoneMeansReadBack", "OneEffectPerKey"].into());
}

/// Does the step wait for the other one, directly or not?
fn waits_for(plan: &Plan, step: &str, other: &str) -> bool {
    let step = plan.steps.iter().find(|candidate| candidate.id.as_str() == step).expect("a step of the plan");
    step.after.iter().any(|before| before.as_str() == other || waits_for(plan, before.as_str(), other))
}

#[test]
fn the_documented_warm_up_precedes_a_switchover_s_fence_and_delays_no_failover_s_promotion() {
    let page = include_str!("../../../docs/guides/steps.md");
    let example = page.split("```yaml\n").find(|block| block.contains("name: warm-up"));
    let example = example.and_then(|block| block.split("```").next()).expect("the page has the example");
    let yaml = format!("{}{example}", manifest());
    let (planned, forced) = (switchover(&yaml), runbook(&yaml));
    let (planned, forced) = (&planned.main_run().plan, &forced.main_run().plan);
    let warm_up = planned.steps.iter().find(|step| step.id.as_str() == "warm-up").expect("the plan has it");
    assert_eq!(warm_up.region, planned.to);
    assert!(waits_for(planned, "warm-up", "kubernetes-scale-cluster"));
    assert!(waits_for(planned, "rds-await-lag-database", "warm-up"));
    assert!(waits_for(planned, "rds-fence-database", "warm-up"));
    assert!(!waits_for(forced, "rds-promote-database", "warm-up"));
    assert!(waits_for(forced, "route53-replace-api", "warm-up"));
}

#[test]
fn pairs_of_faults_break_no_rule() {
    let initial = initial();
    let every = match std::env::var("MESH_EXHAUSTIVE").as_deref() {
        Ok("pairs") => 1,
        Ok(every) => every.parse().expect("`pairs`, or one of how many"),
        Err(_) => EVERY,
    };
    let faults = single_faults(&initial, Direction::Forward);
    let pairs =
        faults.iter().enumerate().flat_map(|(at, first)| faults[at..].iter().map(move |other| (at, first, other)));
    let mut by_first: BTreeMap<usize, (&Fault, Vec<&Fault>)> = BTreeMap::new();
    for (at, first, other) in pairs.step_by(every) {
        by_first.entry(at).or_insert_with(|| (first, Vec::new())).1.push(other);
    }
    let (all, next) = (by_first.into_values().collect::<Vec<_>>(), AtomicUsize::new(0));
    let simulate = || {
        let mut tally = Tally::default();
        while let Some((first, others)) = all.get(next.fetch_add(1, Ordering::Relaxed)) {
            tally = tally.merge(run_until(&initial, first, others));
        }
        tally
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let tallies: Vec<Tally> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(simulate)).collect();
        workers.into_iter().map(|worker| worker.join().expect("a tally does not panic")).collect()
    });
    let tally = tallies.into_iter().fold(Tally::default(), Tally::merge);
    tally.check("pairs of faults");
}
