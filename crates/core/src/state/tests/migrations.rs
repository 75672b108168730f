//! A migration lasts weeks: it waits, requests approvals, moves the service by a child run, and can be rolled back
//! until two people approve the removal of the old region.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::*;
use crate::controller::engine::child_runs::{self, ChildRunRequest};
use crate::controller::engine::procedures;
use crate::health::signal::{Reading, Signal};
use crate::health::{Evidence, Observation, Observer};
use crate::manifest::migration::{DataCopy, Migration};
use crate::manifest::steps::{ApprovalPrompt, OnFailure, ProcedureAction, ProcedureStep, Task, TaskRegion};
use crate::manifest::{Check, Manifest, Probe, Vantage};
use crate::plan::{PlanKind, Program};
use crate::planner;
use crate::policy::migration::{CUTOVER, FINISH, MOVE};
use crate::state::run::RunCause;

mod moved;

const TTL_LEAD_TIME: u64 = 600;
const WATCH: u64 = 1_200;
const RETAIN_SOURCE: u64 = 2_400;
const GATE: &str = "errors";

fn task(run: &str) -> ProcedureAction {
    ProcedureAction::Task(Task {
        region: TaskRegion::Source,
        run: Some(run.to_owned()),
        check: None,
        expect: None,
        undo: None,
        repeatable: true,
        save: None,
        timeout: Duration::from_secs(60),
        on_failure: OnFailure::Block,
    })
}

fn build_step() -> ProcedureAction {
    let ProcedureAction::Task(task) = task("terraform apply") else { panic!("a task") };
    ProcedureAction::Task(Task { undo: Some("terraform destroy {target}".to_owned()), ..task })
}

fn approval_step(text: &str, by: &str) -> ProcedureAction {
    ProcedureAction::Approve(ApprovalPrompt { by: [by.to_owned()].into(), ..ApprovalPrompt::new(text) })
}

pub(super) fn migration() -> Migration {
    let step = |name: &str, action| ProcedureStep { name: name.to_owned(), action };
    let copied = DataCopy {
        name: "files".to_owned(),
        copy: "copy {source} {target}".to_owned(),
        verify: Some("verify {source} {target}".to_owned()),
        reverse_copy: Some("copy --only-changes {source} {target}".to_owned()),
        timeout: Duration::from_secs(3_600),
    };
    Migration {
        approvers: Default::default(),
        prepare: vec![
            step("inventory", approval_step("the inventory is complete", "ann")),
            step("window", approval_step("customers know the time", "bob")),
            step("quota", task("aws service-quotas")),
        ],
        build: vec![step("network", build_step())],
        data: vec![copied],
        test: vec![step("load", task("ab"))],
        ttl_lead_time: Duration::from_secs(TTL_LEAD_TIME),
        watch: Duration::from_secs(WATCH),
        gates: vec![GATE.to_owned()],
        retain_source: Duration::from_secs(RETAIN_SOURCE),
        cleanup: vec![step("backup", task("aws backup")), step("destroy", task("terraform destroy"))],
    }
}

/// A mesh with a started migration, and the external effects of its agents.
struct Harness {
    cluster: ClusterState,
    second: u64,
    /// Commands that agents have run, oldest first.
    executed: Vec<String>,
    /// What the agents do not finish.
    hanging_action: Option<&'static str>,
    gate: bool,
}

impl Harness {
    fn new() -> Self {
        let mut cluster = cluster();
        let check = Check {
            name: GATE.to_owned(),
            probe: Probe::Tcp {
                addresses: [EAST, WEST].map(|region_name| (region(region_name), "192.0.2.1:80".to_owned())).into(),
            },
            interval: Duration::from_secs(60),
            timeout: Duration::from_secs(1),
            failure_threshold: 1,
            success_threshold: 1,
            critical: false,
            observe_only: true,
            from: Vantage::Both,
        };
        let before = cluster.services[&service("shop")].manifest.clone();
        let manifest = Manifest { migration: Some(migration()), checks: vec![check], ..before };
        let (source, by) = ("b".to_owned(), "ann".to_owned());
        let apply = Command::ApplyManifest { manifest: Box::new(manifest), source, by, expected_version: 1 };
        assert_accepted(&mut cluster, at(0), &apply);
        enroll(&mut cluster);
        let plan = planner::plan_migration(&cluster.services[&service("shop")], &region(WEST)).expect("a plan");
        let mut harness = Self { cluster, second: 1, executed: Vec::new(), hanging_action: None, gate: true };
        harness.start(plan, "ann");
        harness
    }

    fn start(&mut self, plan: crate::plan::Plan, by: &str) {
        let command = Command::StartRun {
            plan: Box::new(plan),
            plan_hash: HASH,
            by: by.to_owned(),
            cause: RunCause::Manual,
            loss: None,
            safety: Vec::new(),
            approvals: Vec::new(),
            parent: None,
        };
        assert_accepted(&mut self.cluster, at(self.second), &command);
    }

    /// What the leader does beyond the engine.
    fn run_leader(&mut self) {
        for ChildRunRequest { kind, to, by, .. } in child_runs::startable(&self.cluster, at(self.second)) {
            let moved = &self.cluster.services[&service("shop")];
            let plan = match kind {
                PlanKind::Switchover => planner::plan_switchover(moved, &to),
                PlanKind::Reprotect => planner::plan_reprotect(moved, Some(&to)),
                _ => planner::plan_traffic_repair(moved),
            };
            self.start(plan.expect("a plan"), &by);
        }
        for command in procedures::due(&self.cluster, &self.evidence(), &|_| HASH) {
            assert_accepted(&mut self.cluster, at(self.second), &command);
        }
    }

    fn evidence(&self) -> Evidence {
        let now = at(self.second);
        let reading = match self.gate {
            true => Reading::Passing { latency: Duration::ZERO },
            false => Reading::Failing { reason: "7 % of requests fail".to_owned(), since: now },
        };
        let observer = Observer { region: region(WEST), last_seen_at: Some(now), degradation: None };
        let signal = Signal {
            observer: agent("west-a"),
            observer_region: region(WEST),
            service: service("shop"),
            region: region(WEST),
            subject: GATE.to_owned(),
            reading,
            answered: true,
            at: now,
        };
        let observation =
            Observation { signal: Arc::new(signal), observed_at: now, failing_since: None, received_at: now, flaps: 0 };
        Evidence::new(now, at(0), BTreeMap::from([(agent("west-a"), observer)]), vec![observation])
    }

    fn step(&mut self) {
        self.second += 1;
        let view = view(&self.cluster, at(self.second), &[]);
        for command in engine::next(&self.cluster, &view) {
            self.cluster.apply(at(self.second), &command);
        }
        self.run_leader();
        let open = |run: &Run| -> Vec<_> {
            let open = run.open_intents();
            open.map(|(step, dir, intent)| (run.id.clone(), step.id.clone(), dir, intent.seq)).collect()
        };
        let open: Vec<_> = self.cluster.runs.values().flat_map(open).collect();
        for (run, step, direction, seq) in open {
            let job = engine::job(&self.cluster, &run, &step, direction, at(self.second)).expect("a job");
            if self.hanging_action == Some(job.action.name()) {
                continue;
            }
            if let Action::RunProgram { program: Program { run, .. } } = &job.action {
                self.executed.push(run.join(" "));
            }
            let outcome = done(&job);
            assert_accepted(
                &mut self.cluster,
                at(self.second),
                &Command::FinishIntent { run, step, direction, seq, outcome },
            );
        }
    }

    fn advance(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.step();
        }
    }

    fn run_until(&mut self, description: &str, done: impl Fn(&Self) -> bool) {
        for _ in 0..10_000 {
            if done(self) {
                return;
            }
            self.step();
        }
        panic!("never: {description}; {:?}", run(&self.cluster).state);
    }

    fn approve(&mut self, key: &str, step: &str) -> Reply {
        let step = step.parse().expect("a name");
        let subject = auth::step_subject(&run_id(), &step, &HASH);
        let approval = approval(key, &subject, self.second + 60);
        let command = Command::Approve { run: run_id(), approval, by: key.to_owned() };
        self.cluster.apply(at(self.second), &command).reply
    }

    fn awaits_approval(&self, step: &str) -> bool {
        crate::policy::progress::pending_prompts(run(&self.cluster)).any(|(id, _)| id.as_str() == step)
    }

    fn active(&self) -> &str {
        self.cluster.services[&service("shop")].active.as_str()
    }

    fn state(&self, step: &str) -> ExecutionState {
        run(&self.cluster).steps[&step.parse().expect("a name")].forward.state.clone()
    }

    /// Runs until the cutover needs its approval.
    fn ready() -> Self {
        let mut harness = Self::new();
        harness.advance(5);
        assert_eq!(harness.approve("k1", "prepare.inventory"), Reply::Ok);
        assert_eq!(harness.approve("k2", "prepare.window"), Reply::Ok);
        harness.run_until("the cutover is asked for", |harness| harness.awaits_approval(CUTOVER));
        harness
    }

    fn cut_over() -> Self {
        let mut harness = Self::ready();
        assert_eq!(harness.approve("k1", CUTOVER), Reply::Ok);
        harness.run_until("the service has moved", |harness| harness.state(MOVE) == ExecutionState::Done);
        harness
    }

    fn assert_rolls_back(&mut self, case: &str) {
        let abort = Command::Abort { run: run_id(), by: "ann".to_owned(), reason: "errors".to_owned() };
        assert_accepted(&mut self.cluster, at(self.second), &abort);
        self.hanging_action = None;
        self.run_until("it is back", |harness| run(&harness.cluster).state.is_terminal());
        assert_eq!((&run(&self.cluster).state, self.active()), (&RunState::Compensated, EAST), "{case}");
        assert_eq!(writers(&self.cluster.services[&service("shop")].authority), [&region(EAST)], "{case}");
    }
}

#[test]
fn a_checklist_is_approved_in_any_order_and_each_item_by_its_approver() {
    let mut harness = Harness::new();
    harness.advance(5);
    assert_eq!(harness.state("prepare.quota"), ExecutionState::Done, "what needs no answer does not wait for one");
    assert!(matches!(run(&harness.cluster).state, RunState::Blocked { need: RequiredAction::Approval { .. }, .. }));
    assert!(matches!(harness.approve("k1", "prepare.window"), Reply::Refused(_)), "bob is asked, not ann");
    assert_eq!(harness.approve("k2", "prepare.window"), Reply::Ok, "the other one is still open");
    assert_eq!(harness.state("build.network"), ExecutionState::Waiting);
    assert_eq!(harness.approve("k1", "prepare.inventory"), Reply::Ok);
    harness.advance(5);
    assert_eq!(harness.state("build.network"), ExecutionState::Done);
}

#[test]
fn the_cutover_waits_for_the_ttls_and_for_a_person_and_copies_the_rest_while_nobody_writes() {
    let mut harness = Harness::ready();
    let ttl = run(&harness.cluster).steps[&"ttl.records".parse().expect("a name")].forward.clone();
    let set = ttl.ended_at.expect("the TTLs are set").as_millis() / 1000;
    assert!(harness.second >= set + TTL_LEAD_TIME, "resolvers may still have the old TTL");
    harness.advance(100);
    assert_eq!(harness.active(), EAST);
    harness.executed.clear();
    assert_eq!(harness.approve("k1", CUTOVER), Reply::Ok);
    harness.run_until("the service has moved", |harness| harness.state(MOVE) == ExecutionState::Done);
    assert_eq!(harness.active(), WEST);
    let copies = [
        "copy us-east-1 us-west-2",
        "copy us-east-1 us-west-2",
        "verify us-east-1 us-west-2",
        "copy --only-changes us-west-2 us-east-1",
    ];
    assert_eq!(
        harness.executed, copies,
        "while clients write, after the fence, and the way back before the new region writes"
    );
    let moved = &run(&harness.cluster).steps[&MOVE.parse().expect("a name")].forward.runs;
    assert_eq!(harness.cluster.runs[&moved[0]].state, RunState::Done, "it was a run of its own");
    assert!(!matches!(run(&harness.cluster).state, RunState::Blocked { .. }), "its own run does not hold it");
}

#[test]
fn until_two_people_approve_the_cleanup_one_command_brings_the_service_back_with_its_new_writes() {
    let mut harness = Harness::cut_over();
    harness.run_until("the old region is asked for", |harness| harness.awaits_approval(FINISH));
    harness.executed.clear();
    harness.assert_rolls_back("after a week");
    let reverse_copy = "copy --only-changes us-west-2 us-east-1";
    assert_eq!(
        harness.executed,
        [reverse_copy, reverse_copy, "verify us-west-2 us-east-1", "terraform destroy us-west-2"]
    );
}

#[test]
fn the_reverse_copy_repeats_also_while_approval_is_pending() {
    const HOUR: u64 = 3_600;
    let mut harness = Harness::cut_over();
    harness.run_until("the old region is asked for", |harness| harness.awaits_approval(FINISH));
    assert!(matches!(run(&harness.cluster).state, RunState::Blocked { need: RequiredAction::Approval { .. }, .. }));
    let copied = |executed: &&String| *executed == "copy --only-changes us-west-2 us-east-1";
    let reverse_copy = |harness: &Harness| harness.executed.iter().filter(copied).count();
    let before = reverse_copy(&harness);
    for _ in 0..40 {
        harness.second += HOUR;
        harness.advance(2);
    }
    assert_eq!((before, reverse_copy(&harness)), (1, 1 + 6), "at the cutover, and every 6 hours");
    assert_eq!((harness.approve("k1", FINISH), harness.approve("k2", FINISH)), (Reply::Ok, Reply::Ok));
    harness.run_until("it is done", |harness| run(&harness.cluster).state == RunState::Done);
}

#[test]
fn a_rollback_in_the_middle_of_the_cutover_stops_it() {
    for hanging_action in ["rds-await-lag", "rds-fence", "rds-await-caught-up"] {
        let mut harness = Harness::ready();
        harness.hanging_action = Some(hanging_action);
        assert_eq!(harness.approve("k1", CUTOVER), Reply::Ok);
        let started = |harness: &Harness| {
            harness
                .cluster
                .runs
                .values()
                .any(|run| run.open_intents().any(|(step, _, _)| step.action.name() == hanging_action))
        };
        harness.run_until("the cutover has come so far", started);
        harness.assert_rolls_back(hanging_action);
    }
}

#[test]
fn a_rollback_after_the_promotion_began_waits_for_its_end_and_reverses_it() {
    let mut harness = Harness::ready();
    harness.hanging_action = Some("rds-promote");
    assert_eq!(harness.approve("k1", CUTOVER), Reply::Ok);
    let started = |harness: &Harness| {
        harness
            .cluster
            .runs
            .values()
            .any(|run| run.open_intents().any(|(step, _, _)| step.action.name() == "rds-promote"))
    };
    harness.run_until("the promotion has begun", started);
    harness.assert_rolls_back("the new region was promoted");
}

#[test]
fn the_source_is_removed_irreversibly_after_its_retention_and_two_approvals() {
    let mut harness = Harness::cut_over();
    let moved = harness.second;
    harness.run_until("the old region is asked for", |harness| harness.awaits_approval(FINISH));
    assert!(harness.second >= moved + RETAIN_SOURCE);
    assert_eq!((harness.approve("k1", FINISH), harness.approve("k3", FINISH)), (Reply::Ok, Reply::Ok));
    harness.advance(5);
    assert_eq!(harness.state("cleanup.backup"), ExecutionState::Waiting, "both keys are ann's");
    assert_eq!(harness.approve("k2", FINISH), Reply::Ok);
    harness.hanging_action = Some("run-program");
    harness.advance(5);
    let abort = Command::Abort { run: run_id(), by: "ann".to_owned(), reason: "errors".to_owned() };
    assert_eq!(assert_refused(&mut harness.cluster, at(harness.second), &abort), RefusalCode::Precondition);
    harness.hanging_action = None;
    harness.run_until("it is done", |harness| run(&harness.cluster).state == RunState::Done);
    assert_eq!((harness.active(), harness.executed.last().map(String::as_str)), (WEST, Some("terraform destroy")));
}

#[test]
fn a_check_that_fails_after_the_cutover_blocks_the_migration_until_a_person_decides() {
    let mut harness = Harness::cut_over();
    harness.gate = false;
    harness.advance(5);
    let RunState::Blocked { reason, need: RequiredAction::Decision { step } } = &run(&harness.cluster).state else {
        panic!("{:?}", run(&harness.cluster).state)
    };
    assert!(step.as_str() == "watch.checks" && reason.contains("7 % of requests fail"), "{step}: {reason}");
    harness.assert_rolls_back("the new region fails");
}

#[test]
fn the_watch_starts_again_after_its_gate_has_failed() {
    let mut harness = Harness::cut_over();
    harness.advance(WATCH / 2);
    harness.gate = false;
    harness.advance(WATCH);
    harness.gate = true;
    assert_accepted(&mut harness.cluster, at(harness.second), &Command::Retry { run: run_id(), by: "ann".to_owned() });
    harness.advance(WATCH - 5);
    assert_eq!(harness.state("watch.checks"), ExecutionState::Waiting);
    harness.advance(10);
    assert_eq!(harness.state("watch.checks"), ExecutionState::Done);
}

#[test]
fn the_watch_starts_again_if_its_gate_fails_while_the_migration_is_paused() {
    let mut harness = Harness::cut_over();
    harness.advance(10);
    assert_accepted(&mut harness.cluster, at(harness.second), &Command::Pause { run: run_id(), by: "ann".to_owned() });
    harness.gate = false;
    harness.advance(WATCH);
    harness.gate = true;
    assert_accepted(&mut harness.cluster, at(harness.second), &Command::Resume { run: run_id(), by: "ann".to_owned() });
    harness.advance(WATCH - 5);
    assert_eq!(harness.state("watch.checks"), ExecutionState::Waiting);
}

#[test]
fn a_full_timeline_keeps_its_first_and_last_events_and_counts_the_others() {
    let mut harness = Harness::ready();
    let before = run(&harness.cluster).timeline.clone();
    for nth in 0..600 {
        let (run, by) = (run_id(), format!("person-{nth}"));
        assert_accepted(&mut harness.cluster, at(harness.second), &Command::Pause { run: run.clone(), by: by.clone() });
        assert_accepted(&mut harness.cluster, at(harness.second), &Command::Resume { run, by });
    }
    let timeline = &run(&harness.cluster).timeline;
    assert!(timeline.starts_with(&before) && timeline.len() == crate::state::run::TIMELINE_MAX);
    assert!(timeline.last().is_some_and(|event| event.text.contains("person-599")), "{:?}", timeline.last());
    let omitted = format!("{} events up to", before.len() + 1200 - (timeline.len() - 1));
    assert_eq!(timeline.iter().filter(|event| event.text.starts_with(&omitted)).count(), 1);
}

#[test]
fn a_failover_meanwhile_blocks_the_migration() {
    let mut harness = Harness::ready();
    let failover = start(&harness.cluster, WEST);
    assert_accepted(&mut harness.cluster, at(harness.second), &failover);
    assert!(matches!(run(&harness.cluster).state, RunState::Blocked { need: RequiredAction::Decision { .. }, .. }));
}

#[test]
fn a_switchover_that_a_person_starts_is_the_migration_s_own() {
    let mut harness = Harness::ready();
    assert_eq!(harness.approve("k1", CUTOVER), Reply::Ok);
    let plan = planner::plan_switchover(&harness.cluster.services[&service("shop")], &region(WEST)).expect("a plan");
    harness.start(plan, "bob");
    harness.run_until("the service has moved", |harness| harness.state(MOVE) == ExecutionState::Done);
    let moves = harness.cluster.runs.values().filter(|run| run.plan.kind == PlanKind::Switchover).count();
    assert_eq!((moves, harness.active()), (1, WEST));
}
