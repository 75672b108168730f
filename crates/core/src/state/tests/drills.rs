//! Drills: each ends with one result, and never keeps people or a real outage from deciding.

use std::time::Duration;

use super::probes::{Probes, check};
use super::workflows::{self, RunControl, control, late, next};
use super::{all_done, assert_accepted, assert_refused, outcome, run_until_idle};
use crate::alerts::drills::unrecorded;
use crate::alerts::{self, AlertKind};
use crate::controller::drill::{
    Drill, DrillKind, DrillOutcome, DrillPolicy, DrillStage, drill_soak_time, has_capacity, scheduled,
};
use crate::controller::engine::child_runs::{BLOCKED_MAX, ChildRunRequest, next_preflight_drill, startable as due};
use crate::controller::engine::procedures;
use crate::controller::evaluation::rules::replicated;
use crate::fixtures::{EAST, HASH, WEST, at, region, service, start};
use crate::kinds::rds::RdsStep;
use crate::manifest::AutomaticMode;
use crate::plan::workflow::Workflow;
use crate::plan::{Action, Direction, PlanKind, ResourceStep};
use crate::state::run::OutcomeResult;
use crate::state::soak::GateResult;
use crate::state::{ClusterState, Command, RefusalCode, Service, WAVE_SIZE};

const ANN: &str = "spiffe://demo/region/us-east-1/operator/ann";
const DAY: u64 = 24 * 3600;

fn cluster() -> ClusterState {
    let mut cluster = crate::fixtures::cluster();
    cluster.services.get_mut(&service("shop")).expect("the service").manifest.checks = vec![check("api")];
    cluster
}

/// The leader evaluates the checks for at most this long, while the drill stays away. Returns the last second.
fn evaluate(cluster: &mut ClusterState, probes: &Probes, from: u64, seconds: u64) -> u64 {
    for second in from..from + seconds {
        if shop(cluster).drill().is_none_or(|drill| drill.stage != DrillStage::Soak) {
            return second;
        }
        for command in procedures::due(cluster, &probes.evidence(cluster, second), &|_| HASH) {
            assert_accepted(cluster, at(second), &command);
        }
    }
    from + seconds
}

fn drill(cluster: &mut ClusterState, second: u64, kind: DrillKind, to: &str, until: u64) -> Result<(), RefusalCode> {
    workflows::start(cluster, second, Workflow::Drill { kind, until: at(until) }, to)
}

/// The command that ends the drill with this result at its first step.
fn end_command(cluster: &ClusterState, result: DrillOutcome) -> Command {
    let (run, reason) = (last(cluster).run.clone(), "a release".to_owned());
    let step = cluster.runs[&run].plan.steps[0].id.clone();
    match result {
        DrillOutcome::Passed => Command::RecordGates { run, step, result: GateResult::Passing, detail: String::new() },
        DrillOutcome::Failed => Command::FailStep { run, step, direction: Direction::Forward, reason },
        DrillOutcome::EndedEarly => Command::Abort { run, by: ANN.to_owned(), reason },
    }
}

fn end(cluster: &mut ClusterState, second: u64, result: DrillOutcome) {
    let command = end_command(cluster, result);
    assert_accepted(cluster, at(second), &command);
}

fn shop(cluster: &ClusterState) -> &Service {
    &cluster.services[&service("shop")]
}

fn last(cluster: &ClusterState) -> &Drill {
    shop(cluster).drills.last().expect("a drill")
}

fn result(cluster: &ClusterState) -> Option<DrillOutcome> {
    last(cluster).ended.as_ref().map(|ended| ended.result)
}

fn started() -> ClusterState {
    let mut cluster = cluster();
    drill(&mut cluster, 1, DrillKind::Switchover, WEST, 1000).expect("it starts");
    cluster
}

/// Runs that are due, until `stages` are done or none is left.
fn advance(cluster: &mut ClusterState, mut second: u64, stages: usize) -> u64 {
    for _ in 0..stages {
        let Some(start) = next(cluster, second) else { break };
        assert_accepted(cluster, at(second), &start);
        assert_eq!(due(cluster, at(second)), [], "one run at a time, under any leader");
        second = run_until_idle(cluster, second + 1, &[], &mut all_done) + 1;
        second = evaluate(cluster, &Probes::default(), second, 1_000);
    }
    second
}

/// A drill that has just begun to stay in the other region.
fn soaking() -> (ClusterState, u64) {
    let mut cluster = started();
    let second = advance(&mut cluster, 2, 1);
    let reprotect = next(&cluster, second).expect("the old region becomes a standby");
    assert_accepted(&mut cluster, at(second), &reprotect);
    let second = run_until_idle(&mut cluster, second + 1, &[], &mut all_done);
    (cluster, second)
}

#[test]
fn a_drill_soaks_until_its_checks_have_passed_for_the_ttl_and_its_duration() {
    let (mut cluster, second) = soaking();
    assert_eq!(drill_soak_time(&shop(&cluster).manifest).as_secs(), 120, "the TTL of an alias, and the default");
    let (passing, unknown) = (Probes::default(), Probes { unknown: true, ..Probes::default() });
    let second = evaluate(&mut cluster, &passing, second, 100);
    let second = evaluate(&mut cluster, &Probes { failing: [(WEST, second)].into(), ..Probes::default() }, second, 5);
    let second = evaluate(&mut cluster, &passing, second, 100);
    let second = evaluate(&mut cluster, &unknown, second, 500);
    let second = evaluate(&mut cluster, &passing, second, 15);
    assert_eq!((last(&cluster).stage, due(&cluster, at(second))), (DrillStage::Soak, vec![]));
    evaluate(&mut cluster, &passing, second, 10);
    assert_eq!(last(&cluster).stage, DrillStage::Failback);
}

#[test]
fn a_drill_whose_checks_never_pass_in_the_other_region_fails() {
    let (mut cluster, second) = soaking();
    evaluate(&mut cluster, &Probes { unknown: true, ..Probes::default() }, second, 3_000);
    let ended = last(&cluster).ended.clone().expect("it ended");
    assert!(ended.result == DrillOutcome::Failed && ended.reason.contains("access denied"), "{ended:?}");
    let mut unchecked = crate::fixtures::cluster();
    assert_eq!(drill(&mut unchecked, 1, DrillKind::Switchover, WEST, 1000), Err(RefusalCode::Precondition));
}

#[test]
fn a_new_standby_makes_the_old_blocker_obsolete_but_does_not_prove_readiness() {
    let mut cluster = started();
    let second = advance(&mut cluster, 2, 1);
    let (cause, text) = (crate::state::readiness::NotReadyCause::Replica, "it is a former writer".to_owned());
    let record_command =
        Command::RecordNotReady { service: service("shop"), to: region(EAST), since: at(second), cause, text };
    assert_accepted(&mut cluster, at(second), &record_command);
    assert_eq!(alerts::conditions(&cluster, at(second)).len(), 1);
    let second = advance(&mut cluster, second, 1);
    assert_eq!(alerts::conditions(&cluster, at(second)), [], "nobody is advised to run `protect` again");
    assert!(shop(&cluster).open_alert(AlertKind::NotReady).is_some(), "only a check resolves it");
}

#[test]
fn a_drill_switches_over_and_back_and_leaves_both_regions_as_they_were() {
    let mut cluster = started();
    let mut kinds = Vec::new();
    let mut second = 2;
    while let Some(ChildRunRequest { kind, to, .. }) = due(&cluster, at(second)).pop() {
        kinds.push((kind, to.to_string()));
        second = advance(&mut cluster, second, 1);
    }
    let (east, west) = (EAST.to_owned(), WEST.to_owned());
    let outbound = [(PlanKind::Switchover, west.clone()), (PlanKind::Reprotect, east.clone())];
    let failback = [(PlanKind::Switchover, east), (PlanKind::Reprotect, west)];
    assert_eq!(kinds, [outbound, failback].concat());
    assert_eq!((shop(&cluster).active.as_str(), result(&cluster)), (EAST, Some(DrillOutcome::Passed)));
    assert_eq!(last(&cluster).runs.len(), 4);
    assert_eq!(alerts::conditions(&cluster, at(second)), []);
}

#[test]
fn a_failed_first_switchover_ends_the_drill_in_the_source_with_the_step_and_the_reason() {
    let mut cluster = started();
    let start = next(&cluster, 2).expect("the way out");
    assert_accepted(&mut cluster, at(2), &start);
    run_until_idle(&mut cluster, 3, &[], &mut |_, _, job| {
        let fails = matches!(job.action, Action::Resource(ResourceStep::Rds(RdsStep::Promote { .. })));
        Some(outcome(if fails { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done }))
    });
    let ended = last(&cluster).ended.clone().expect("it ended");
    assert_eq!(
        (ended.result, ended.failback_pending, shop(&cluster).active.as_str()),
        (DrillOutcome::Failed, false, EAST)
    );
    assert!(ended.reason.contains("rds-promote-database"), "{}", ended.reason);
    assert_eq!(next(&cluster, 5000), None, "nothing more is begun");
}

#[test]
fn a_failover_does_not_wait_for_the_run_of_a_drill() {
    let mut cluster = started();
    let switchover = next(&cluster, 2).expect("the way out");
    assert_accepted(&mut cluster, at(2), &switchover);
    let failover = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(3), &failover);
    let ended = last(&cluster).ended.clone().expect("it ended");
    assert_eq!((ended.result, ended.failback_pending), (DrillOutcome::EndedEarly, false));
    assert!(ended.reason.contains("preempted it"), "{}", ended.reason);
}

#[test]
fn a_failover_in_the_middle_of_a_drill_ends_it_and_is_a_failover_like_any_other() {
    let mut cluster = started();
    let second = advance(&mut cluster, 2, 2);
    assert_eq!((shop(&cluster).active.as_str(), result(&cluster)), (WEST, None));
    let failover = start(&cluster, EAST);
    assert_accepted(&mut cluster, at(second), &failover);
    assert_eq!(result(&cluster), Some(DrillOutcome::EndedEarly));
    let second = run_until_idle(&mut cluster, second + 1, &[], &mut all_done);
    assert_eq!((shop(&cluster).active.as_str(), next(&cluster, second)), (EAST, None));
    assert_eq!(alerts::conditions(&cluster, at(second)), [], "the failover says where the service is");
}

#[test]
fn a_drill_that_starts_late_is_cancelled_and_one_that_has_switched_over_fails_back_later() {
    let mut cluster = started();
    assert_eq!((due(&cluster, at(1001)).len(), late(&cluster, at(1001)).len()), (0, 1));
    let second = advance(&mut cluster, 2, 1).max(1001) + 60;
    assert_eq!((due(&cluster, at(second))[0].kind, late(&cluster, at(second))), (PlanKind::Reprotect, vec![]));
    let deadline = second + BLOCKED_MAX.as_secs();
    let failure = late(&cluster, at(deadline)).pop().expect("people bring it home, and are notified");
    assert_accepted(&mut cluster, at(deadline), &failure);
    assert_eq!(result(&cluster), Some(DrillOutcome::Failed));
    let conditions = alerts::conditions(&cluster, at(deadline));
    assert_eq!(conditions.iter().map(|condition| condition.kind).collect::<Vec<_>>(), [AlertKind::Drill]);
    assert_eq!(conditions[0].remediations[0].command, "meshctl failback shop");
    assert!(shop(&cluster).alerts.contains_key(&AlertKind::Drill), "a notification is due");
}

#[test]
fn a_person_can_end_a_drill_at_any_time_and_nothing_more_is_begun() {
    let mut cluster = started();
    let second = advance(&mut cluster, 2, 1);
    end(&mut cluster, second, DrillOutcome::EndedEarly);
    assert_eq!((next(&cluster, second), result(&cluster)), (None, Some(DrillOutcome::EndedEarly)));
    let command = end_command(&cluster, DrillOutcome::EndedEarly);
    assert_eq!(assert_refused(&mut cluster, at(second), &command), RefusalCode::Precondition);
}

#[test]
fn a_preflight_drill_starts_no_run_and_does_not_pass_while_it_is_paused() {
    let mut cluster = cluster();
    drill(&mut cluster, 1, DrillKind::Preflight, WEST, 1000).expect("it starts");
    assert_eq!(due(&cluster, at(2)), [], "no move waits for a preflight drill");
    control(&mut cluster, 2, RunControl::Pause);
    let passed = end_command(&cluster, DrillOutcome::Passed);
    assert!(next_preflight_drill(&cluster, at(2)).is_none());
    assert_eq!(assert_refused(&mut cluster, at(2), &passed), RefusalCode::Precondition);
}

#[test]
fn a_run_that_continues_after_its_drill_decides_whether_people_must_fail_back() {
    let ended_during = |stages: usize| {
        let mut cluster = started();
        let second = advance(&mut cluster, 2, stages);
        let start = next(&cluster, second).expect("a run is due");
        assert_accepted(&mut cluster, at(second), &start);
        end(&mut cluster, second + 1, DrillOutcome::EndedEarly);
        let second = run_until_idle(&mut cluster, second + 2, &[], &mut all_done) + 1;
        let kinds: Vec<AlertKind> =
            alerts::conditions(&cluster, at(second)).iter().map(|condition| condition.kind).collect();
        (shop(&cluster).active.to_string(), kinds)
    };
    assert_eq!(ended_during(0), (WEST.to_owned(), vec![AlertKind::Drill]), "on the way out");
    assert_eq!(ended_during(1), (WEST.to_owned(), vec![AlertKind::Drill]), "while the databases follow");
    assert_eq!(ended_during(2), (EAST.to_owned(), vec![]), "during the failback");
}

#[test]
fn people_must_fail_back_if_the_switchover_is_aborted_after_its_promotion() {
    let mut cluster = started();
    let start = next(&cluster, 2).expect("the way out");
    assert_accepted(&mut cluster, at(2), &start);
    let second = run_until_idle(&mut cluster, 3, &[], &mut |_, _, job| {
        let fails = matches!(job.action, Action::HttpVerify { .. });
        Some(outcome(if fails { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done }))
    });
    let abort = Command::Abort {
        run: last(&cluster).runs[0].clone(),
        by: ANN.to_owned(),
        reason: "a preflight drill".to_owned(),
    };
    assert_accepted(&mut cluster, at(second + 1), &abort);
    assert_eq!((shop(&cluster).active.as_str(), result(&cluster)), (WEST, Some(DrillOutcome::Failed)));
    let conditions = alerts::conditions(&cluster, at(second + 2));
    let remediations = conditions
        .iter()
        .filter(|condition| condition.kind == AlertKind::Drill)
        .flat_map(|condition| &condition.remediations);
    assert_eq!(
        remediations.map(|remediation| remediation.command.as_str()).collect::<Vec<_>>(),
        ["meshctl failback shop"]
    );
}

#[test]
fn a_drill_begins_only_while_nothing_else_is_done_for_the_service() {
    let mut cluster = started();
    drill(&mut cluster, 2, DrillKind::Switchover, WEST, 2000).expect("it starts");
    assert_eq!((shop(&cluster).drills.len(), last(&cluster).until), (1, at(1000)), "the same order may arrive twice");
    assert_eq!(drill(&mut cluster, 2, DrillKind::Preflight, WEST, 2000), Err(RefusalCode::Conflict), "one at a time");
    let command = end_command(&cluster, DrillOutcome::Passed);
    assert_eq!(assert_refused(&mut cluster, at(2), &command), RefusalCode::Invalid, "only its runs say so");

    let mut cluster = self::cluster();
    assert_eq!(drill(&mut cluster, 2, DrillKind::Switchover, EAST, 2000), Err(RefusalCode::Precondition));
    assert_eq!(drill(&mut cluster, 2, DrillKind::Switchover, "eu-west-1", 2000), Err(RefusalCode::Invalid));
    assert_eq!(drill(&mut cluster, 2, DrillKind::Switchover, WEST, 2), Err(RefusalCode::Invalid));
    let (by, reason) = (ANN.to_owned(), "a release".to_owned());
    assert_accepted(&mut cluster, at(3), &Command::Freeze { service: None, until: at(100), by, reason });
    assert_eq!(
        drill(&mut cluster, 4, DrillKind::Switchover, WEST, 2000),
        Err(RefusalCode::Precondition),
        "it is frozen"
    );
    let failover = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(101), &failover);
    assert_eq!(
        drill(&mut cluster, 102, DrillKind::Switchover, WEST, 2000),
        Err(RefusalCode::Conflict),
        "a run is going"
    );
}

fn with_policy(window: Option<&str>) -> ClusterState {
    let mut cluster = cluster();
    let shop = cluster.services.get_mut(&service("shop")).expect("the service");
    shop.manifest.policy.automatic = AutomaticMode::Full;
    shop.manifest.drills = Some(DrillPolicy {
        every: Duration::from_secs(30 * DAY),
        window: window.map(|window| window.parse().expect("a window")),
        kind: DrillKind::Preflight,
        required_within: Some(Duration::from_secs(90 * DAY)),
        duration: None,
    });
    cluster
}

fn pass_drill(cluster: &mut ClusterState, second: u64) {
    drill(cluster, second, DrillKind::Preflight, WEST, second + 60).expect("it starts");
    assert_eq!(next_preflight_drill(cluster, at(second)).expect("due").2.region, region(WEST));
    end(cluster, second + 1, DrillOutcome::Passed);
}

#[test]
fn full_mode_needs_approval_before_the_promotion_unless_a_drill_has_passed_lately() {
    let mut cluster = with_policy(None);
    let mode = |cluster: &ClusterState, day: u64| shop(cluster).automatic_mode(at(day * DAY));
    assert_eq!(mode(&cluster, 1), AutomaticMode::Fence);
    let rules = replicated(&cluster, shop(&cluster), at(DAY));
    let mode_rule = rules.iter().find(|rule| rule.rule == "automatic").expect("the rule");
    assert!(mode_rule.text.contains("no drill has passed within 90 days"), "`why` says so: {}", mode_rule.text);
    pass_drill(&mut cluster, DAY);
    assert_eq!((mode(&cluster, 2), mode(&cluster, 91), mode(&cluster, 92)), {
        use AutomaticMode::{Fence, Full};
        (Full, Full, Fence)
    });
    for failed in 2..20 {
        drill(&mut cluster, failed * DAY, DrillKind::Preflight, WEST, failed * DAY + 60).expect("it starts");
        end(&mut cluster, failed * DAY, DrillOutcome::Failed);
    }
    assert_eq!(mode(&cluster, 21), AutomaticMode::Full, "later failures do not push out the one that passed");
    let policy = cluster.services.get_mut(&service("shop")).and_then(|shop| shop.manifest.drills.as_mut());
    policy.expect("a policy").kind = DrillKind::Switchover;
    assert_eq!(mode(&cluster, 21), AutomaticMode::Fence, "a preflight drill proves less than the manifest wants");
}

/// 1970-01-01 was a Thursday.
#[test]
fn the_mesh_starts_a_drill_in_its_window_once_in_the_manifest_s_time() {
    let mut cluster = with_policy(Some("sun 03:00-05:00"));
    let sunday = 3 * DAY + 3 * 3600;
    assert_eq!(scheduled(&cluster, at(sunday - 1)), []);
    assert_eq!(scheduled(&cluster, at(sunday)), [(service("shop"), DrillKind::Preflight, at(sunday + 2 * 3600))]);
    pass_drill(&mut cluster, sunday);
    assert_eq!(scheduled(&cluster, at(sunday + 60)), []);
    assert_eq!(scheduled(&cluster, at(sunday + 28 * DAY)), [], "30 days are not over");
    assert_eq!(scheduled(&cluster, at(sunday + 35 * DAY)).len(), 1);
}

#[test]
fn the_mesh_moves_a_wave_of_services_for_drills_at_a_time_and_first_the_one_that_waits_longest() {
    let mut cluster = with_policy(Some("sun 03:00-05:00"));
    let never_drilled = shop(&cluster).clone();
    cluster.services.insert(service("web"), never_drilled);
    let sunday = 3 * DAY + 3 * 3600;
    pass_drill(&mut cluster, sunday);
    let due = scheduled(&cluster, at(sunday + 35 * DAY));
    assert_eq!(due.iter().map(|(id, ..)| id.as_str()).collect::<Vec<_>>(), ["web", "shop"]);

    let soaking = shop(&started()).clone();
    for nth in 1..=WAVE_SIZE {
        assert!(has_capacity(&cluster), "{nth}");
        cluster.services.insert(service(&format!("shop-{nth}")), soaking.clone());
    }
    assert!(!has_capacity(&cluster));
}

#[test]
fn a_drill_that_began_late_in_its_window_does_not_skip_the_next_one() {
    let mut cluster = with_policy(Some("sun 03:00-05:00"));
    let policy = cluster.services.get_mut(&service("shop")).and_then(|shop| shop.manifest.drills.as_mut());
    policy.expect("a policy").every = Duration::from_secs(7 * DAY);
    let sunday = 3 * DAY + 3 * 3600;
    pass_drill(&mut cluster, sunday + 6000);
    assert_eq!(scheduled(&cluster, at(sunday + 6060)), [], "once in a window");
    assert_eq!(scheduled(&cluster, at(sunday + 7 * DAY)).len(), 1);
}

#[test]
fn preflight_drills_do_not_postpone_a_required_switchover_drill() {
    let mut cluster = with_policy(Some("sun 03:00-05:00"));
    let policy = cluster.services.get_mut(&service("shop")).and_then(|shop| shop.manifest.drills.as_mut());
    policy.expect("a policy").kind = DrillKind::Switchover;
    let sunday = 3 * DAY + 3 * 3600;
    pass_drill(&mut cluster, sunday - DAY);
    assert_eq!(scheduled(&cluster, at(sunday)), [(service("shop"), DrillKind::Switchover, at(sunday + 2 * 3600))]);
    drill(&mut cluster, sunday, DrillKind::Switchover, WEST, sunday + 60).expect("it starts");
    end(&mut cluster, sunday + 1, DrillOutcome::Failed);
    for day in 1..14 {
        pass_drill(&mut cluster, sunday + day * DAY);
    }
    assert_eq!(scheduled(&cluster, at(sunday + 14 * DAY)), [], "30 days are not over");
    assert_eq!(scheduled(&cluster, at(sunday + 35 * DAY)).len(), 1);
}

#[test]
fn people_are_notified_once_that_a_drill_is_overdue_and_it_is_over_when_one_has_passed() {
    let mut cluster = with_policy(None);
    assert_eq!(unrecorded(&cluster, at(30 * DAY)), []);
    let record_command = Command::RecordOverdueDrill { service: service("shop") };
    assert_eq!(assert_refused(&mut cluster, at(30 * DAY), &record_command), RefusalCode::Conflict);
    let late = 30 * DAY + 1;
    assert_eq!(unrecorded(&cluster, at(late)), [service("shop")]);
    assert_accepted(&mut cluster, at(late), &record_command);
    assert_eq!(unrecorded(&cluster, at(late + DAY)), [], "once is enough");
    let conditions = alerts::conditions(&cluster, at(late + DAY));
    assert!(conditions[0].text.contains("requires one every 30 days"), "{}", conditions[0].text);
    assert_eq!(conditions[0].remediations[0].command, "meshctl drill shop --preflight");
    pass_drill(&mut cluster, late + 2 * DAY);
    assert_eq!(alerts::conditions(&cluster, at(late + 3 * DAY)), []);
    assert!(shop(&cluster).alerts[&AlertKind::Drill].resolved_at.is_some());
}

#[test]
fn a_drill_fails_if_its_target_does_not_receive_all_traffic() {
    let (mut cluster, second) = soaking();
    cluster.services.get_mut(&service("shop")).expect("the service").shares =
        crate::plan::shift::Shares::split(WEST, 1, EAST);
    evaluate(&mut cluster, &Probes::default(), second, 3_000);
    let ended = last(&cluster).ended.clone().expect("it ended");
    assert!(ended.result == DrillOutcome::Failed && ended.reason.contains("does not receive all traffic"), "{ended:?}");
}
