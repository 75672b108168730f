//! A run that only watches clients has moved the service: nothing waits for it, and it is never held for them.

use std::ops::Range;
use std::time::Duration;

use super::{accepted, approve, at, enroll, outcome, play, run, run_id};
use crate::alerts::{self, Kind};
use crate::controller::engine;
use crate::controller::evaluation::tests::stand::{NOW, Stand, down, healthy};
use crate::controller::evaluation::{Conclusion, JudgementRecord, order};
use crate::fixtures::{EAST, HASH, WEST, fleet, region, service, start, view};
use crate::manifest::steps::{CustomStep, OnFailure, Place, Side, Task};
use crate::manifest::{AutomaticMode, RecordData};
use crate::plan::clients::{Clients, Moved};
use crate::plan::{Direction, PlanKind, Role, Step};
use crate::planner::plan_switchover;
use crate::state::run::{Cause, Outcome, OutcomeResult, RunState, Stall, StallKind, Unwind, WorkState};
use crate::state::{Command, Fleet};

/// A failover to the west has begun, and its clients are watched.
fn begun() -> Fleet {
    let mut fleet = fleet();
    let maip = fleet.services.get_mut(&service("maip")).expect("the service");
    let moved = Some(Moved { percent: 99, within: Duration::from_secs(600) });
    maip.manifest.clients = Clients { kinds: Vec::new(), moved };
    for (place, sets) in maip.manifest.traffic.iter_mut().flat_map(|record| &mut record.active) {
        for set in sets {
            let RecordData::Alias { dns_name, .. } = &mut set.data else { continue };
            *dns_name = format!("maip-1.{place}.elb.amazonaws.com");
        }
    }
    let begin = start(&fleet, WEST);
    accepted(&mut fleet, at(1), &begin);
    fleet
}

/// Each second all that is due begins, and every step ends that `answers`.
fn advance(fleet: &mut Fleet, seconds: Range<u64>, answers: fn(&Step) -> bool) {
    for second in seconds {
        for command in engine::next(fleet, &view(fleet, at(second), &[])) {
            fleet.apply(at(second), &command);
        }
        let open: Vec<_> = run(fleet)
            .open_intents()
            .filter(|(step, ..)| answers(step))
            .map(|(step, direction, intent)| (step.id.clone(), direction, intent.seq))
            .collect();
        for (step, direction, seq) in open {
            let outcome = outcome(OutcomeResult::Done);
            accepted(fleet, at(second), &Command::CloseIntent { run: run_id(), step, direction, seq, outcome });
        }
    }
}

/// All is done but the watching of clients.
fn watching() -> Fleet {
    let mut fleet = begun();
    advance(&mut fleet, 2..60, |step| step.action.role() != Role::Clients);
    fleet
}

#[test]
fn the_service_is_active_in_its_new_region_while_clients_are_on_their_way() {
    let fleet = watching();
    assert_eq!(run(&fleet).state, RunState::Running);
    let maip = &fleet.services[&service("maip")];
    assert_eq!((maip.active.as_str(), &maip.current_run), (WEST, &Some(run_id())));
}

/// Two people have gone on without the old region, and the agent there is still trying to reach it.
#[test]
fn a_fence_that_was_given_up_does_not_wait_for_clients() {
    let mut fleet = begun();
    enroll(&mut fleet);
    advance(&mut fleet, 2..10, |step| step.region.as_str() != EAST);
    let (step, seq) = {
        let (step, _, intent) = run(&fleet).open_intents().next().expect("the fence gets no answer");
        (step.id.clone(), intent.seq)
    };
    let stall = Some(Stall { kind: StallKind::Unanswered, reason: "connection refused".to_owned(), since: at(5) });
    let (run_id, direction) = (run_id(), Direction::Forward);
    let note = Command::NoteStall { run: run_id.clone(), step: step.clone(), direction, seq, stall };
    accepted(&mut fleet, at(10), &note);
    for key in ["k1", "k2"] {
        accepted(&mut fleet, at(11), &approve(key));
    }
    advance(&mut fleet, 12..60, |step| step.region.as_str() != EAST && step.action.role() != Role::Clients);
    let withdrawn: Vec<_> = engine::needless(&fleet).into_iter().map(|(_, _, seq)| seq).collect();
    assert_eq!(withdrawn, [seq], "the fence is given up, and clients are watched");
    let outcome = outcome(OutcomeResult::Refused { retry: false });
    accepted(&mut fleet, at(61), &Command::CloseIntent { run: run_id, step, direction, seq, outcome });
    assert_eq!(run(&fleet).state, RunState::Running);
    assert_eq!(fleet.services[&service("maip")].active, region(WEST));
}

#[test]
fn a_run_that_only_watches_clients_keeps_no_other_service_from_moving() {
    let mut fleet = watching();
    let conclusion = Conclusion::Act { to: region(WEST), mode: AutomaticMode::Full };
    let judgement = JudgementRecord {
        service: service("maip"),
        at: at(1),
        regions: Default::default(),
        rules: Vec::new(),
        conclusion,
        next_look: None,
    };
    fleet.runs.get_mut(&run_id()).expect("the run").cause = Cause::Automatic { judgement: Box::new(judgement) };
    assert_eq!(order::full(&fleet, &region(WEST)), None, "the loss of the next region is handled, too");
}

#[test]
fn a_failover_without_a_target_is_the_next_one_once_the_service_has_moved() {
    let west = region(WEST);
    for (fleet, is_same) in [(begun(), true), (watching(), false)] {
        assert_eq!(run(&fleet).does_already(PlanKind::Failover, None), is_same);
        assert!(run(&fleet).does_already(PlanKind::Failover, Some(&west)), "its reply may have been lost");
        assert!(!run(&fleet).does_already(PlanKind::Failover, Some(&region(EAST))));
    }
}

#[test]
fn people_are_notified_of_the_next_outage_while_clients_are_on_their_way() {
    for (mode, kind) in [(AutomaticMode::Notify, Kind::ShouldMove), (AutomaticMode::Off, Kind::Down)] {
        let mut stand = Stand { fleet: watching(), ..Stand::outage() };
        stand.verdicts = [(region(WEST), down()), (region(EAST), healthy())].into();
        stand.observers.values_mut().for_each(|observer| observer.heard_at = Some(at(NOW)));
        stand.maip().manifest.policy.automatic = mode;
        let note = stand.due().into_iter().find(|command| matches!(command, Command::NoteAutomatic { .. }));
        accepted(&mut stand.fleet, at(NOW), &note.expect("the new region is down"));
        assert_eq!(stand.maip().episodes[&kind].ended, None, "{mode:?}");
    }
}

#[test]
fn clients_that_stay_are_named_and_hold_no_run() {
    let mut fleet = begun();
    let left = "300 requests a minute still at us-east-1";
    play(&mut fleet, 2, &[], &mut |_, _, job| {
        let stays =
            Outcome { detail: format!("out of time: {left}"), ..outcome(OutcomeResult::Refused { retry: false }) };
        Some(if job.action.role() == Role::Clients { stays } else { outcome(OutcomeResult::Done) })
    });
    assert_eq!(run(&fleet).state, RunState::Done);
    let watched = run(&fleet).plan.steps.iter().find(|step| step.action.role() == Role::Clients).expect("a step");
    let WorkState::Skipped { reason } = &run(&fleet).steps[&watched.id].forward.state else { panic!("not left out") };
    assert_eq!(reason, &format!("no longer waited for (out of time: {left})"));
}

#[test]
fn nobody_is_woken_for_clients_that_stay() {
    let mut fleet = watching();
    let (step, seq) = {
        let (step, _, intent) = run(&fleet).open_intents().next().expect("clients are watched");
        (step.id.clone(), intent.seq)
    };
    let stall = Some(Stall { kind: StallKind::Pending, reason: "300 still there".to_owned(), since: at(59) });
    let note = Command::NoteStall { run: run_id(), step, direction: Direction::Forward, seq, stall };
    accepted(&mut fleet, at(60), &note);
    assert_eq!(alerts::of_run(&fleet, &run_id(), at(300)), []);
}

#[test]
fn the_way_back_does_not_wait_for_clients() {
    let mut fleet = watching();
    let back = start(&fleet, EAST);
    accepted(&mut fleet, at(61), &back);
    assert_eq!(run(&fleet).state, RunState::Done);
    assert_ne!(fleet.services[&service("maip")].current_run, Some(run_id()));
    assert_eq!(engine::needless(&fleet).len(), 2, "agents are asked to stop watching requests and resolvers");
}

#[test]
fn a_new_manifest_is_stored_while_clients_are_on_their_way() {
    let mut fleet = watching();
    let mut manifest = fleet.services[&service("maip")].manifest.clone();
    manifest.policy.automatic = AutomaticMode::Off;
    let apply = Command::ApplyManifest {
        manifest: Box::new(manifest.clone()),
        source: "automatic: off".to_owned(),
        by: "ann".to_owned(),
        expected_version: fleet.services[&service("maip")].version,
    };
    accepted(&mut fleet, at(61), &apply);
    let maip = &fleet.services[&service("maip")];
    assert_eq!((&maip.manifest, &maip.active, &maip.current_run), (&manifest, &region(WEST), &None));
    assert_eq!(run(&fleet).state, RunState::Done);
}

#[test]
fn an_abort_after_the_move_undoes_nothing() {
    let mut fleet = watching();
    let abort = Command::Abort { run: run_id(), by: "ann".to_owned(), reason: "seen enough".to_owned() };
    accepted(&mut fleet, at(61), &abort);
    assert_eq!(run(&fleet).state, RunState::Done);
    let maip = &fleet.services[&service("maip")];
    assert_eq!((&maip.active, &maip.current_run), (&region(WEST), &None));
}

#[test]
fn it_is_committed_now_and_then_how_many_are_left() {
    let mut fleet = watching();
    let (step, seq, agent) = {
        let (step, _, intent) = run(&fleet).open_intents().next().expect("clients are watched");
        (step.id.clone(), intent.seq, intent.agent.clone())
    };
    let due = |fleet: &Fleet, second: u64, left: u32| {
        let stall = Stall { kind: StallKind::Pending, reason: format!("{left} still there"), since: at(50) };
        let reported = [(agent.clone(), [((service("maip"), seq), stall)].into())].into();
        alerts::stall::due(fleet, &reported, at(second))
    };
    let first = due(&fleet, 70, 300);
    assert!(
        matches!(&first[..], [Command::NoteStall { step: about, direction: Direction::Forward, .. }] if *about == step)
    );
    accepted(&mut fleet, at(70), &first[0]);
    assert_eq!(due(&fleet, 75, 280), [], "a moment later");
    assert_eq!(due(&fleet, 90, 300), [], "nobody has left");
    assert_eq!(due(&fleet, 90, 12).len(), 1);
}

#[test]
fn an_abort_before_the_move_is_over_does_not_wait_for_clients() {
    let mut fleet = begun();
    advance(&mut fleet, 2..60, |step| !matches!(step.action.role(), Role::Clients | Role::Verify));
    // As for a service without a promotion, whose run can be aborted until its last step.
    let unwind = Unwind {
        by: "ann".to_owned(),
        reason: "it does not answer".to_owned(),
        at: at(61),
        generation: run(&fleet).plan.generation.next(),
    };
    let aborted = fleet.runs.get_mut(&run_id()).expect("the run");
    (aborted.unwind, aborted.state) = (Some(unwind), RunState::Unwinding);
    assert_eq!(engine::needless(&fleet).len(), 2, "the names go back only when nobody watches them any more");
}

/// A switchover to the west has moved the service, and the command that drains the east runs.
fn draining() -> Fleet {
    let mut fleet = fleet();
    let task = Task {
        region: Side::Source,
        run: Some("drain-targets drain web".to_owned()),
        check: None,
        expect: None,
        undo: None,
        repeatable: false,
        save: None,
        timeout: Duration::from_secs(600),
        on_failure: OnFailure::Hold,
    };
    let maip = fleet.services.get_mut(&service("maip")).expect("the service");
    maip.manifest.steps =
        vec![CustomStep { name: "drain".to_owned(), place: Place::After("switchover".to_owned()), task }];
    let plan = Box::new(plan_switchover(maip, &region(WEST)).expect("a plan"));
    let (by, safety, approvals) = ("ann".to_owned(), Vec::new(), Vec::new());
    let begin = Command::StartRun {
        plan,
        plan_hash: HASH,
        by,
        cause: Cause::Asked,
        loss: None,
        safety,
        approvals,
        parent: None,
    };
    accepted(&mut fleet, at(1), &begin);
    advance(&mut fleet, 2..50, |step| step.id.as_str() != "drain");
    assert_eq!(fleet.services[&service("maip")].active, region(WEST), "the service has moved before the drain");
    assert_eq!(run(&fleet).open_intents().count(), 0, "resolvers still lead to the east");
    advance(&mut fleet, 50..120, |step| step.id.as_str() != "drain");
    let open: Vec<_> = run(&fleet).open_intents().map(|(step, ..)| (step.id.as_str(), step.region.as_str())).collect();
    assert_eq!(open, [("drain", EAST)]);
    fleet
}

#[test]
fn a_drain_that_fails_holds_no_run_and_undoes_no_move() {
    let mut fleet = draining();
    play(&mut fleet, 120, &[], &mut |_, _, _| Some(outcome(OutcomeResult::Refused { retry: false })));
    assert_eq!((&run(&fleet).state, &fleet.services[&service("maip")].active), (&RunState::Done, &region(WEST)));
    let drain = run(&fleet).plan.steps.last().expect("a step");
    let WorkState::Skipped { reason } = &run(&fleet).steps[&drain.id].forward.state else { panic!("not left out") };
    assert!(reason.starts_with("clients may still be connected to us-east-1"), "{reason}");
}

#[test]
fn a_failover_ends_a_drain_of_the_region_that_it_goes_to() {
    let mut fleet = draining();
    assert_eq!(run(&fleet).yields_what(), "drains us-east-1");
    assert!(fleet.services[&service("maip")].gives_up_unasked(run(&fleet)), "also an automatic one");
    let back = start(&fleet, EAST);
    accepted(&mut fleet, at(121), &back);
    assert_eq!(run(&fleet).state, RunState::Done);
    assert_eq!(engine::needless(&fleet).len(), 1, "its agent is asked to end the command");
    assert!(fleet.stopped(at(121)).any(|id| *id == run_id()), "and starts it no more");
}
