//! A migration lasts weeks: it waits, asks, moves the service by a run of its own, and can take everything back until two people
//! let the old region go.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::*;
use crate::controller::engine::procedures;
use crate::controller::engine::starts::{self, Start};
use crate::health::signal::{Reading, Signal};
use crate::health::{Evidence, Observer, Sight};
use crate::manifest::migration::{Copied, Migration};
use crate::manifest::steps::{Does, OnFailure, ProcedureStep, Question, Side, Task};
use crate::manifest::{Check, Manifest, Probe, Vantage};
use crate::plan::{PlanKind, Program};
use crate::planner;
use crate::policy::migration::{CUTOVER, FINISH, MOVE};
use crate::state::run::Cause;

mod moved;

const TTL_AHEAD: u64 = 600;
const WATCH: u64 = 1_200;
const KEEP: u64 = 2_400;
const GATE: &str = "errors";

fn task(run: &str) -> Does {
    Does::Task(Task {
        region: Side::Source,
        run: Some(run.to_owned()),
        check: None,
        expect: None,
        undo: None,
        repeatable: true,
        save: None,
        timeout: Duration::from_secs(60),
        on_failure: OnFailure::Hold,
    })
}

fn builds() -> Does {
    let Does::Task(task) = task("terraform apply") else { panic!("a task") };
    Does::Task(Task { undo: Some("terraform destroy {target}".to_owned()), ..task })
}

fn asks(text: &str, by: &str) -> Does {
    Does::Approve(Question { by: [by.to_owned()].into(), ..Question::new(text) })
}

pub(super) fn migration() -> Migration {
    let step = |name: &str, does| ProcedureStep { name: name.to_owned(), does };
    let copied = Copied {
        name: "files".to_owned(),
        copy: "copy {source} {target}".to_owned(),
        verify: Some("verify {source} {target}".to_owned()),
        back: Some("copy --only-changes {source} {target}".to_owned()),
        timeout: Duration::from_secs(3_600),
    };
    Migration {
        decided_by: Default::default(),
        prepare: vec![
            step("inventory", asks("the inventory is complete", "ann")),
            step("window", asks("customers know the time", "bob")),
            step("quota", task("aws service-quotas")),
        ],
        build: vec![step("network", builds())],
        data: vec![copied],
        test: vec![step("load", task("ab"))],
        ttl_ahead: Duration::from_secs(TTL_AHEAD),
        watch: Duration::from_secs(WATCH),
        gates: vec![GATE.to_owned()],
        keep_old: Duration::from_secs(KEEP),
        clean_up: vec![step("backup", task("aws backup")), step("destroy", task("terraform destroy"))],
    }
}

/// A mesh with a migration that has begun, and the outside as its agents leave it.
struct World {
    fleet: Fleet,
    second: u64,
    /// Commands that agents have run, oldest first.
    ran: Vec<String>,
    /// What the agents do not finish.
    hangs: Option<&'static str>,
    gate: bool,
}

impl World {
    fn new() -> Self {
        let mut fleet = fleet();
        let check = Check {
            name: GATE.to_owned(),
            probe: Probe::Tcp {
                addresses: [EAST, WEST].map(|place| (region(place), "192.0.2.1:80".to_owned())).into(),
            },
            interval: Duration::from_secs(60),
            timeout: Duration::from_secs(1),
            fail_after: 1,
            pass_after: 1,
            critical: false,
            observe_only: true,
            from: Vantage::Both,
        };
        let before = fleet.services[&service("maip")].manifest.clone();
        let manifest = Manifest { migration: Some(migration()), checks: vec![check], ..before };
        let (source, by) = ("b".to_owned(), "ann".to_owned());
        let apply = Command::ApplyManifest { manifest: Box::new(manifest), source, by, expected_version: 1 };
        accepted(&mut fleet, at(0), &apply);
        enroll(&mut fleet);
        let plan = planner::plan_migration(&fleet.services[&service("maip")], &region(WEST)).expect("a plan");
        let mut world = Self { fleet, second: 1, ran: Vec::new(), hangs: None, gate: true };
        world.start(plan, "ann");
        world
    }

    fn start(&mut self, plan: crate::plan::Plan, by: &str) {
        let command = Command::StartRun {
            plan: Box::new(plan),
            plan_hash: HASH,
            by: by.to_owned(),
            cause: Cause::Asked,
            loss: None,
            safety: Vec::new(),
            approvals: Vec::new(),
            parent: None,
        };
        accepted(&mut self.fleet, at(self.second), &command);
    }

    /// What the leader does beyond the engine.
    fn lead(&mut self) {
        for Start { kind, to, by, .. } in starts::to_start(&self.fleet, at(self.second)) {
            let moved = &self.fleet.services[&service("maip")];
            let plan = match kind {
                PlanKind::Switchover => planner::plan_switchover(moved, &to),
                PlanKind::Protect => planner::plan_protect(moved, Some(&to)),
                _ => planner::plan_traffic_repair(moved),
            };
            self.start(plan.expect("a plan"), &by);
        }
        for command in procedures::due(&self.fleet, &self.evidence(), &|_| HASH) {
            accepted(&mut self.fleet, at(self.second), &command);
        }
    }

    fn evidence(&self) -> Evidence {
        let now = at(self.second);
        let reading = match self.gate {
            true => Reading::Passing { latency: Duration::ZERO },
            false => Reading::Failing { reason: "7 % of requests fail".to_owned(), since: now },
        };
        let observer = Observer { region: region(WEST), heard_at: Some(now), doubt: None };
        let signal = Signal {
            observer: agent("west-a"),
            observer_region: region(WEST),
            service: service("maip"),
            region: region(WEST),
            subject: GATE.to_owned(),
            reading,
            answered: true,
            at: now,
        };
        let sight =
            Sight { signal: Arc::new(signal), observed_at: now, failing_since: None, heard_at: now, alternations: 0 };
        Evidence::new(now, at(0), BTreeMap::from([(agent("west-a"), observer)]), vec![sight])
    }

    fn step(&mut self) {
        self.second += 1;
        let view = view(&self.fleet, at(self.second), &[]);
        for command in engine::next(&self.fleet, &view) {
            self.fleet.apply(at(self.second), &command);
        }
        self.lead();
        let open = |run: &Run| -> Vec<_> {
            let open = run.open_intents();
            open.map(|(step, way, intent)| (run.id.clone(), step.id.clone(), way, intent.seq)).collect()
        };
        let open: Vec<_> = self.fleet.runs.values().flat_map(open).collect();
        for (run, step, direction, seq) in open {
            let job = engine::job(&self.fleet, &run, &step, direction, at(self.second)).expect("a job");
            if self.hangs == Some(job.action.name()) {
                continue;
            }
            if let Action::RunProgram { program: Program { run, .. } } = &job.action {
                self.ran.push(run.join(" "));
            }
            let outcome = done(&job);
            accepted(&mut self.fleet, at(self.second), &Command::CloseIntent { run, step, direction, seq, outcome });
        }
    }

    fn play(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.step();
        }
    }

    fn until(&mut self, what: &str, done: impl Fn(&Self) -> bool) {
        for _ in 0..10_000 {
            if done(self) {
                return;
            }
            self.step();
        }
        panic!("never: {what}; {:?}", run(&self.fleet).state);
    }

    fn answer(&mut self, key: &str, step: &str) -> Reply {
        let step = step.parse().expect("a name");
        let subject = auth::step_subject(&run_id(), &step, &HASH);
        let approval = approval(key, &subject, self.second + 60);
        let command = Command::Approve { run: run_id(), approval, by: key.to_owned() };
        self.fleet.apply(at(self.second), &command).reply
    }

    fn asks(&self, step: &str) -> bool {
        crate::policy::progress::questions(run(&self.fleet)).any(|(id, _)| id.as_str() == step)
    }

    fn active(&self) -> &str {
        self.fleet.services[&service("maip")].active.as_str()
    }

    fn state(&self, step: &str) -> WorkState {
        run(&self.fleet).steps[&step.parse().expect("a name")].forward.state.clone()
    }

    /// Up to the question about the cutover.
    fn ready() -> Self {
        let mut world = Self::new();
        world.play(5);
        assert_eq!(world.answer("k1", "prepare.inventory"), Reply::Ok);
        assert_eq!(world.answer("k2", "prepare.window"), Reply::Ok);
        world.until("the cutover is asked for", |world| world.asks(CUTOVER));
        world
    }

    fn cut_over() -> Self {
        let mut world = Self::ready();
        assert_eq!(world.answer("k1", CUTOVER), Reply::Ok);
        world.until("the service has moved", |world| world.state(MOVE) == WorkState::Done);
        world
    }

    fn rolls_back(&mut self, why: &str) {
        let abort = Command::Abort { run: run_id(), by: "ann".to_owned(), reason: "errors".to_owned() };
        accepted(&mut self.fleet, at(self.second), &abort);
        self.hangs = None;
        self.until("it is back", |world| run(&world.fleet).state.is_terminal());
        assert_eq!((&run(&self.fleet).state, self.active()), (&RunState::Compensated, EAST), "{why}");
        assert_eq!(writers(&self.fleet.services[&service("maip")].authority), [&region(EAST)], "{why}");
    }
}

#[test]
fn a_checklist_is_answered_in_any_order_and_each_item_by_whom_it_names() {
    let mut world = World::new();
    world.play(5);
    assert_eq!(world.state("prepare.quota"), WorkState::Done, "what needs no answer does not wait for one");
    assert!(matches!(run(&world.fleet).state, RunState::Held { need: Need::Approval { .. }, .. }));
    assert!(matches!(world.answer("k1", "prepare.window"), Reply::Refused(_)), "bob is asked, not ann");
    assert_eq!(world.answer("k2", "prepare.window"), Reply::Ok, "the other one is still open");
    assert_eq!(world.state("build.network"), WorkState::Waiting);
    assert_eq!(world.answer("k1", "prepare.inventory"), Reply::Ok);
    world.play(5);
    assert_eq!(world.state("build.network"), WorkState::Done);
}

#[test]
fn the_cutover_waits_for_the_ttls_and_for_a_person_and_copies_the_rest_while_nobody_writes() {
    let mut world = World::ready();
    let ttl = run(&world.fleet).steps[&"ttl.records".parse().expect("a name")].forward.clone();
    let set = ttl.ended_at.expect("the TTLs are set").as_millis() / 1000;
    assert!(world.second >= set + TTL_AHEAD, "resolvers may still have the old TTL");
    world.play(100);
    assert_eq!(world.active(), EAST);
    world.ran.clear();
    assert_eq!(world.answer("k1", CUTOVER), Reply::Ok);
    world.until("the service has moved", |world| world.state(MOVE) == WorkState::Done);
    assert_eq!(world.active(), WEST);
    let copies = [
        "copy us-east-1 us-west-2",
        "copy us-east-1 us-west-2",
        "verify us-east-1 us-west-2",
        "copy --only-changes us-west-2 us-east-1",
    ];
    assert_eq!(
        world.ran, copies,
        "while clients write, after the fence, and the way back before the new region writes"
    );
    let moved = &run(&world.fleet).steps[&MOVE.parse().expect("a name")].forward.runs;
    assert_eq!(world.fleet.runs[&moved[0]].state, RunState::Done, "it was a run of its own");
    assert!(!matches!(run(&world.fleet).state, RunState::Held { .. }), "its own run does not hold it");
}

#[test]
fn until_two_people_let_the_old_region_go_one_command_brings_the_service_back_with_its_new_writes() {
    let mut world = World::cut_over();
    world.until("the old region is asked for", |world| world.asks(FINISH));
    world.ran.clear();
    world.rolls_back("after a week");
    let back = "copy --only-changes us-west-2 us-east-1";
    assert_eq!(world.ran, [back, back, "verify us-west-2 us-east-1", "terraform destroy us-west-2"]);
}

#[test]
fn what_the_new_region_writes_is_brought_back_again_and_again_also_while_people_think() {
    const HOUR: u64 = 3_600;
    let mut world = World::cut_over();
    world.until("the old region is asked for", |world| world.asks(FINISH));
    assert!(matches!(run(&world.fleet).state, RunState::Held { need: Need::Approval { .. }, .. }));
    let copied = |ran: &&String| *ran == "copy --only-changes us-west-2 us-east-1";
    let back = |world: &World| world.ran.iter().filter(copied).count();
    let before = back(&world);
    for _ in 0..40 {
        world.second += HOUR;
        world.play(2);
    }
    assert_eq!((before, back(&world)), (1, 1 + 6), "at the cutover, and every 6 hours");
    assert_eq!((world.answer("k1", FINISH), world.answer("k2", FINISH)), (Reply::Ok, Reply::Ok));
    world.until("it is done", |world| run(&world.fleet).state == RunState::Done);
}

#[test]
fn a_rollback_in_the_middle_of_the_cutover_stops_it() {
    for hangs in ["rds-await-lag", "rds-fence", "rds-await-caught-up"] {
        let mut world = World::ready();
        world.hangs = Some(hangs);
        assert_eq!(world.answer("k1", CUTOVER), Reply::Ok);
        let begun = |world: &World| {
            world.fleet.runs.values().any(|run| run.open_intents().any(|(step, _, _)| step.action.name() == hangs))
        };
        world.until("the cutover has come so far", begun);
        world.rolls_back(hangs);
    }
}

#[test]
fn a_rollback_after_the_promotion_began_waits_for_its_end_and_reverses_it() {
    let mut world = World::ready();
    world.hangs = Some("rds-promote");
    assert_eq!(world.answer("k1", CUTOVER), Reply::Ok);
    let begun = |world: &World| {
        world.fleet.runs.values().any(|run| run.open_intents().any(|(step, _, _)| step.action.name() == "rds-promote"))
    };
    world.until("the promotion has begun", begun);
    world.rolls_back("the new region was promoted");
}

#[test]
fn the_old_region_goes_when_two_people_say_so_after_its_time_and_nothing_is_taken_back_then() {
    let mut world = World::cut_over();
    let moved = world.second;
    world.until("the old region is asked for", |world| world.asks(FINISH));
    assert!(world.second >= moved + KEEP);
    assert_eq!((world.answer("k1", FINISH), world.answer("k3", FINISH)), (Reply::Ok, Reply::Ok));
    world.play(5);
    assert_eq!(world.state("clean-up.backup"), WorkState::Waiting, "both keys are ann's");
    assert_eq!(world.answer("k2", FINISH), Reply::Ok);
    world.hangs = Some("run-program");
    world.play(5);
    let abort = Command::Abort { run: run_id(), by: "ann".to_owned(), reason: "errors".to_owned() };
    assert_eq!(refused(&mut world.fleet, at(world.second), &abort), RefusalCode::Precondition);
    world.hangs = None;
    world.until("it is done", |world| run(&world.fleet).state == RunState::Done);
    assert_eq!((world.active(), world.ran.last().map(String::as_str)), (WEST, Some("terraform destroy")));
}

#[test]
fn a_check_that_fails_after_the_cutover_holds_the_migration_until_a_person_decides() {
    let mut world = World::cut_over();
    world.gate = false;
    world.play(5);
    let RunState::Held { reason, need: Need::Decision { step } } = &run(&world.fleet).state else {
        panic!("{:?}", run(&world.fleet).state)
    };
    assert!(step.as_str() == "watch.checks" && reason.contains("7 % of requests fail"), "{step}: {reason}");
    world.rolls_back("the new region fails");
}

#[test]
fn the_watch_starts_again_after_its_gate_has_failed() {
    let mut world = World::cut_over();
    world.play(WATCH / 2);
    world.gate = false;
    world.play(WATCH);
    world.gate = true;
    accepted(&mut world.fleet, at(world.second), &Command::Retry { run: run_id(), by: "ann".to_owned() });
    world.play(WATCH - 5);
    assert_eq!(world.state("watch.checks"), WorkState::Waiting);
    world.play(10);
    assert_eq!(world.state("watch.checks"), WorkState::Done);
}

#[test]
fn the_watch_starts_again_if_its_gate_fails_while_the_migration_is_paused() {
    let mut world = World::cut_over();
    world.play(10);
    accepted(&mut world.fleet, at(world.second), &Command::Pause { run: run_id(), by: "ann".to_owned() });
    world.gate = false;
    world.play(WATCH);
    world.gate = true;
    accepted(&mut world.fleet, at(world.second), &Command::Resume { run: run_id(), by: "ann".to_owned() });
    world.play(WATCH - 5);
    assert_eq!(world.state("watch.checks"), WorkState::Waiting);
}

#[test]
fn a_full_timeline_keeps_its_first_and_last_events_and_counts_the_others() {
    let mut world = World::ready();
    let before = run(&world.fleet).timeline.clone();
    for nth in 0..600 {
        let (run, by) = (run_id(), format!("person-{nth}"));
        accepted(&mut world.fleet, at(world.second), &Command::Pause { run: run.clone(), by: by.clone() });
        accepted(&mut world.fleet, at(world.second), &Command::Resume { run, by });
    }
    let timeline = &run(&world.fleet).timeline;
    assert!(timeline.starts_with(&before) && timeline.len() == crate::state::run::TIMELINE_MAX);
    assert!(timeline.last().is_some_and(|event| event.text.contains("person-599")), "{:?}", timeline.last());
    let omitted = format!("{} events up to", before.len() + 1200 - (timeline.len() - 1));
    assert_eq!(timeline.iter().filter(|event| event.text.starts_with(&omitted)).count(), 1);
}

#[test]
fn a_failover_meanwhile_holds_the_migration() {
    let mut world = World::ready();
    let failover = start(&world.fleet, WEST);
    accepted(&mut world.fleet, at(world.second), &failover);
    assert!(matches!(run(&world.fleet).state, RunState::Held { need: Need::Decision { .. }, .. }));
}

#[test]
fn a_switchover_that_a_person_starts_is_the_migration_s_own() {
    let mut world = World::ready();
    assert_eq!(world.answer("k1", CUTOVER), Reply::Ok);
    let plan = planner::plan_switchover(&world.fleet.services[&service("maip")], &region(WEST)).expect("a plan");
    world.start(plan, "bob");
    world.until("the service has moved", |world| world.state(MOVE) == WorkState::Done);
    let moves = world.fleet.runs.values().filter(|run| run.plan.kind == PlanKind::Switchover).count();
    assert_eq!((moves, world.active()), (1, WEST));
}
