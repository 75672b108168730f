//! Drills: each ends with one result, and never keeps people or a real outage from deciding.

use std::time::Duration;

use super::probes::{Probes, check};
use super::workflows::{self, Order, late, next, order};
use super::{accepted, all_done, outcome, play, refused};
use crate::alerts::drills::unnoted;
use crate::alerts::{self, Kind as Attention};
use crate::controller::drill::{Drill, DrillPolicy, Kind, Outcome, Stage, has_room, scheduled, stay_time};
use crate::controller::engine::procedures;
use crate::controller::engine::starts::{BLOCKED_MAX, Start, to_rehearse, to_start as due};
use crate::controller::evaluation::rules::replicated;
use crate::fixtures::{EAST, HASH, WEST, at, region, service, start};
use crate::kinds::rds::RdsStep;
use crate::manifest::AutomaticMode;
use crate::plan::workflow::Workflow;
use crate::plan::{Action, Direction, PlanKind, ResourceStep};
use crate::state::run::OutcomeResult;
use crate::state::soak::GateResult;
use crate::state::{Command, Fleet, RefusalCode, Service, WAVE_SIZE};

const ANN: &str = "spiffe://demo/region/us-east-1/operator/ann";
const DAY: u64 = 24 * 3600;

fn fleet() -> Fleet {
    let mut fleet = crate::fixtures::fleet();
    fleet.services.get_mut(&service("maip")).expect("the service").manifest.checks = vec![check("api")];
    fleet
}

/// The leader evaluates the checks for at most this long, while the drill stays away. Returns the last second.
fn evaluate(fleet: &mut Fleet, probes: &Probes, from: u64, seconds: u64) -> u64 {
    for second in from..from + seconds {
        if maip(fleet).drill().is_none_or(|drill| drill.stage != Stage::Stay) {
            return second;
        }
        for command in procedures::due(fleet, &probes.evidence(fleet, second), &|_| HASH) {
            accepted(fleet, at(second), &command);
        }
    }
    from + seconds
}

fn drill(fleet: &mut Fleet, second: u64, kind: Kind, to: &str, until: u64) -> Result<(), RefusalCode> {
    workflows::start(fleet, second, Workflow::Drill { kind, until: at(until) }, to)
}

/// The command that ends the drill with this result at its first step.
fn ending(fleet: &Fleet, result: Outcome) -> Command {
    let (run, reason) = (last(fleet).run.clone(), "a release".to_owned());
    let step = fleet.runs[&run].plan.steps[0].id.clone();
    match result {
        Outcome::Passed => Command::RecordGates { run, step, result: GateResult::Passing, detail: String::new() },
        Outcome::Failed => Command::FailStep { run, step, direction: Direction::Forward, reason },
        Outcome::EndedEarly => Command::Abort { run, by: ANN.to_owned(), reason },
    }
}

fn end(fleet: &mut Fleet, second: u64, result: Outcome) {
    let command = ending(fleet, result);
    accepted(fleet, at(second), &command);
}

fn maip(fleet: &Fleet) -> &Service {
    &fleet.services[&service("maip")]
}

fn last(fleet: &Fleet) -> &Drill {
    maip(fleet).drills.last().expect("a drill")
}

fn result(fleet: &Fleet) -> Option<Outcome> {
    last(fleet).ended.as_ref().map(|ended| ended.result)
}

fn begun() -> Fleet {
    let mut fleet = fleet();
    drill(&mut fleet, 1, Kind::Switchover, WEST, 1000).expect("it starts");
    fleet
}

/// Runs that are due, until `stages` are done or none is left.
fn go_on(fleet: &mut Fleet, mut second: u64, stages: usize) -> u64 {
    for _ in 0..stages {
        let Some(start) = next(fleet, second) else { break };
        accepted(fleet, at(second), &start);
        assert_eq!(due(fleet, at(second)), [], "one run at a time, under any leader");
        second = play(fleet, second + 1, &[], &mut all_done) + 1;
        second = evaluate(fleet, &Probes::default(), second, 1_000);
    }
    second
}

/// A drill that has just begun to stay in the other region.
fn away() -> (Fleet, u64) {
    let mut fleet = begun();
    let second = go_on(&mut fleet, 2, 1);
    let protect = next(&fleet, second).expect("the old region becomes a standby");
    accepted(&mut fleet, at(second), &protect);
    let second = play(&mut fleet, second + 1, &[], &mut all_done);
    (fleet, second)
}

#[test]
fn a_drill_stays_away_until_its_checks_have_passed_for_the_ttl_and_the_stay() {
    let (mut fleet, second) = away();
    assert_eq!(stay_time(&maip(&fleet).manifest).as_secs(), 120, "the TTL of an alias, and the default");
    let (passing, unknown) = (Probes::default(), Probes { unknown: true, ..Probes::default() });
    let second = evaluate(&mut fleet, &passing, second, 100);
    let second = evaluate(&mut fleet, &Probes { failing: [(WEST, second)].into(), ..Probes::default() }, second, 5);
    let second = evaluate(&mut fleet, &passing, second, 100);
    let second = evaluate(&mut fleet, &unknown, second, 500);
    let second = evaluate(&mut fleet, &passing, second, 15);
    assert_eq!((last(&fleet).stage, due(&fleet, at(second))), (Stage::Stay, vec![]));
    evaluate(&mut fleet, &passing, second, 10);
    assert_eq!(last(&fleet).stage, Stage::Home);
}

#[test]
fn a_drill_whose_checks_never_pass_in_the_other_region_fails() {
    let (mut fleet, second) = away();
    evaluate(&mut fleet, &Probes { unknown: true, ..Probes::default() }, second, 3_000);
    let ended = last(&fleet).ended.clone().expect("it ended");
    assert!(ended.result == Outcome::Failed && ended.reason.contains("access denied"), "{ended:?}");
    let mut unchecked = crate::fixtures::fleet();
    assert_eq!(drill(&mut unchecked, 1, Kind::Switchover, WEST, 1000), Err(RefusalCode::Precondition));
}

#[test]
fn a_new_standby_makes_the_old_obstacle_obsolete_but_does_not_prove_protection() {
    let mut fleet = begun();
    let second = go_on(&mut fleet, 2, 1);
    let (cause, text) = (crate::state::readiness::Cause::Replica, "it is a former writer".to_owned());
    let note = Command::NoteUnprotected { service: service("maip"), to: region(EAST), since: at(second), cause, text };
    accepted(&mut fleet, at(second), &note);
    assert_eq!(alerts::items(&fleet, at(second)).len(), 1);
    let second = go_on(&mut fleet, second, 1);
    assert_eq!(alerts::items(&fleet, at(second)), [], "nobody is advised to run `protect` again");
    assert!(maip(&fleet).open_alert(Attention::Unprotected).is_some(), "only a check resolves it");
}

#[test]
fn a_drill_goes_out_and_home_and_leaves_both_regions_as_they_were() {
    let mut fleet = begun();
    let mut kinds = Vec::new();
    let mut second = 2;
    while let Some(Start { kind, to, .. }) = due(&fleet, at(second)).pop() {
        kinds.push((kind, to.to_string()));
        second = go_on(&mut fleet, second, 1);
    }
    let (east, west) = (EAST.to_owned(), WEST.to_owned());
    let there = [(PlanKind::Switchover, west.clone()), (PlanKind::Protect, east.clone())];
    let back = [(PlanKind::Switchover, east), (PlanKind::Protect, west)];
    assert_eq!(kinds, [there, back].concat());
    assert_eq!((maip(&fleet).active.as_str(), result(&fleet)), (EAST, Some(Outcome::Passed)));
    assert_eq!(last(&fleet).runs.len(), 4);
    assert_eq!(alerts::items(&fleet, at(second)), []);
}

#[test]
fn a_switchover_that_fails_on_the_way_out_ends_the_drill_at_home_with_the_step_and_the_reason() {
    let mut fleet = begun();
    let start = next(&fleet, 2).expect("the way out");
    accepted(&mut fleet, at(2), &start);
    play(&mut fleet, 3, &[], &mut |_, _, job| {
        let fails = matches!(job.action, Action::Resource(ResourceStep::Rds(RdsStep::Promote { .. })));
        Some(outcome(if fails { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done }))
    });
    let ended = last(&fleet).ended.clone().expect("it ended");
    assert_eq!((ended.result, ended.left_away, maip(&fleet).active.as_str()), (Outcome::Failed, false, EAST));
    assert!(ended.reason.contains("rds-promote-database"), "{}", ended.reason);
    assert_eq!(next(&fleet, 5000), None, "nothing more is begun");
}

#[test]
fn a_failover_does_not_wait_for_the_run_of_a_drill() {
    let mut fleet = begun();
    let out = next(&fleet, 2).expect("the way out");
    accepted(&mut fleet, at(2), &out);
    let failover = start(&fleet, WEST);
    accepted(&mut fleet, at(3), &failover);
    let ended = last(&fleet).ended.clone().expect("it ended");
    assert_eq!((ended.result, ended.left_away), (Outcome::EndedEarly, false));
    assert!(ended.reason.contains("took its place"), "{}", ended.reason);
}

#[test]
fn a_failover_in_the_middle_of_a_drill_ends_it_and_is_a_failover_like_any_other() {
    let mut fleet = begun();
    let second = go_on(&mut fleet, 2, 2);
    assert_eq!((maip(&fleet).active.as_str(), result(&fleet)), (WEST, None));
    let failover = start(&fleet, EAST);
    accepted(&mut fleet, at(second), &failover);
    assert_eq!(result(&fleet), Some(Outcome::EndedEarly));
    let second = play(&mut fleet, second + 1, &[], &mut all_done);
    assert_eq!((maip(&fleet).active.as_str(), next(&fleet, second)), (EAST, None));
    assert_eq!(alerts::items(&fleet, at(second)), [], "the failover says where the service is");
}

#[test]
fn a_drill_that_cannot_leave_in_time_is_given_up_and_one_that_is_away_brings_the_service_home_later() {
    let mut fleet = begun();
    assert_eq!((due(&fleet, at(1001)).len(), late(&fleet, at(1001)).len()), (0, 1));
    let second = go_on(&mut fleet, 2, 1).max(1001) + 60;
    assert_eq!((due(&fleet, at(second))[0].kind, late(&fleet, at(second))), (PlanKind::Protect, vec![]));
    let over = second + BLOCKED_MAX.as_secs();
    let failure = late(&fleet, at(over)).pop().expect("people bring it home, and are notified");
    accepted(&mut fleet, at(over), &failure);
    assert_eq!(result(&fleet), Some(Outcome::Failed));
    let items = alerts::items(&fleet, at(over));
    assert_eq!(items.iter().map(|item| item.kind).collect::<Vec<_>>(), [Attention::Drill]);
    assert_eq!(items[0].remedies[0].command, "meshctl failback maip");
    assert!(maip(&fleet).episodes.contains_key(&Attention::Drill), "a notice is due");
}

#[test]
fn a_person_can_end_a_drill_at_any_time_and_nothing_more_is_begun() {
    let mut fleet = begun();
    let second = go_on(&mut fleet, 2, 1);
    end(&mut fleet, second, Outcome::EndedEarly);
    assert_eq!((next(&fleet, second), result(&fleet)), (None, Some(Outcome::EndedEarly)));
    let command = ending(&fleet, Outcome::EndedEarly);
    assert_eq!(refused(&mut fleet, at(second), &command), RefusalCode::Precondition);
}

#[test]
fn a_rehearsal_starts_no_run_and_does_not_pass_while_it_is_paused() {
    let mut fleet = fleet();
    drill(&mut fleet, 1, Kind::Rehearse, WEST, 1000).expect("it starts");
    assert_eq!(due(&fleet, at(2)), [], "no move waits for a rehearsal");
    order(&mut fleet, 2, Order::Pause);
    let passed = ending(&fleet, Outcome::Passed);
    assert!(to_rehearse(&fleet, at(2)).is_none());
    assert_eq!(refused(&mut fleet, at(2), &passed), RefusalCode::Precondition);
}

#[test]
fn a_run_that_goes_on_after_its_drill_decides_whether_people_bring_the_service_home() {
    let ended_during = |stages: usize| {
        let mut fleet = begun();
        let second = go_on(&mut fleet, 2, stages);
        let start = next(&fleet, second).expect("a run is due");
        accepted(&mut fleet, at(second), &start);
        end(&mut fleet, second + 1, Outcome::EndedEarly);
        let second = play(&mut fleet, second + 2, &[], &mut all_done) + 1;
        let kinds: Vec<Attention> = alerts::items(&fleet, at(second)).iter().map(|item| item.kind).collect();
        (maip(&fleet).active.to_string(), kinds)
    };
    assert_eq!(ended_during(0), (WEST.to_owned(), vec![Attention::Drill]), "on the way out");
    assert_eq!(ended_during(1), (WEST.to_owned(), vec![Attention::Drill]), "while the databases follow");
    assert_eq!(ended_during(2), (EAST.to_owned(), vec![]), "on the way home");
}

#[test]
fn people_bring_the_service_home_if_the_way_out_is_aborted_after_its_promotion() {
    let mut fleet = begun();
    let start = next(&fleet, 2).expect("the way out");
    accepted(&mut fleet, at(2), &start);
    let second = play(&mut fleet, 3, &[], &mut |_, _, job| {
        let fails = matches!(job.action, Action::HttpVerify { .. });
        Some(outcome(if fails { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done }))
    });
    let abort =
        Command::Abort { run: last(&fleet).runs[0].clone(), by: ANN.to_owned(), reason: "a rehearsal".to_owned() };
    accepted(&mut fleet, at(second + 1), &abort);
    assert_eq!((maip(&fleet).active.as_str(), result(&fleet)), (WEST, Some(Outcome::Failed)));
    let items = alerts::items(&fleet, at(second + 2));
    let remedies = items.iter().filter(|item| item.kind == Attention::Drill).flat_map(|item| &item.remedies);
    assert_eq!(remedies.map(|remedy| remedy.command.as_str()).collect::<Vec<_>>(), ["meshctl failback maip"]);
}

#[test]
fn a_drill_begins_only_while_nothing_else_is_done_for_the_service() {
    let mut fleet = begun();
    drill(&mut fleet, 2, Kind::Switchover, WEST, 2000).expect("it starts");
    assert_eq!((maip(&fleet).drills.len(), last(&fleet).until), (1, at(1000)), "the same order may arrive twice");
    assert_eq!(drill(&mut fleet, 2, Kind::Rehearse, WEST, 2000), Err(RefusalCode::Conflict), "one at a time");
    let command = ending(&fleet, Outcome::Passed);
    assert_eq!(refused(&mut fleet, at(2), &command), RefusalCode::Invalid, "only its runs say so");

    let mut fleet = self::fleet();
    assert_eq!(drill(&mut fleet, 2, Kind::Switchover, EAST, 2000), Err(RefusalCode::Precondition));
    assert_eq!(drill(&mut fleet, 2, Kind::Switchover, "eu-west-1", 2000), Err(RefusalCode::Invalid));
    assert_eq!(drill(&mut fleet, 2, Kind::Switchover, WEST, 2), Err(RefusalCode::Invalid));
    let (by, reason) = (ANN.to_owned(), "a release".to_owned());
    accepted(&mut fleet, at(3), &Command::Freeze { service: None, until: at(100), by, reason });
    assert_eq!(drill(&mut fleet, 4, Kind::Switchover, WEST, 2000), Err(RefusalCode::Precondition), "it is frozen");
    let failover = start(&fleet, WEST);
    accepted(&mut fleet, at(101), &failover);
    assert_eq!(drill(&mut fleet, 102, Kind::Switchover, WEST, 2000), Err(RefusalCode::Conflict), "a run is going");
}

fn with_policy(window: Option<&str>) -> Fleet {
    let mut fleet = fleet();
    let maip = fleet.services.get_mut(&service("maip")).expect("the service");
    maip.manifest.policy.automatic = AutomaticMode::Full;
    maip.manifest.drills = Some(DrillPolicy {
        every: Duration::from_secs(30 * DAY),
        window: window.map(|window| window.parse().expect("a window")),
        kind: Kind::Rehearse,
        required_within: Some(Duration::from_secs(90 * DAY)),
        stay: None,
    });
    fleet
}

fn passes(fleet: &mut Fleet, second: u64) {
    drill(fleet, second, Kind::Rehearse, WEST, second + 60).expect("it starts");
    assert_eq!(to_rehearse(fleet, at(second)).expect("due").2.region, region(WEST));
    end(fleet, second + 1, Outcome::Passed);
}

#[test]
fn full_asks_a_person_before_the_promotion_unless_a_drill_has_passed_lately() {
    let mut fleet = with_policy(None);
    let mode = |fleet: &Fleet, day: u64| maip(fleet).automatic_mode(at(day * DAY));
    assert_eq!(mode(&fleet, 1), AutomaticMode::Fence);
    let rules = replicated(&fleet, maip(&fleet), at(DAY));
    let said = rules.iter().find(|rule| rule.rule == "automatic").expect("the rule");
    assert!(said.text.contains("no drill has passed within 90 days"), "`why` says so: {}", said.text);
    passes(&mut fleet, DAY);
    assert_eq!((mode(&fleet, 2), mode(&fleet, 91), mode(&fleet, 92)), {
        use AutomaticMode::{Fence, Full};
        (Full, Full, Fence)
    });
    for failed in 2..20 {
        drill(&mut fleet, failed * DAY, Kind::Rehearse, WEST, failed * DAY + 60).expect("it starts");
        end(&mut fleet, failed * DAY, Outcome::Failed);
    }
    assert_eq!(mode(&fleet, 21), AutomaticMode::Full, "later failures do not push out the one that passed");
    let policy = fleet.services.get_mut(&service("maip")).and_then(|maip| maip.manifest.drills.as_mut());
    policy.expect("a policy").kind = Kind::Switchover;
    assert_eq!(mode(&fleet, 21), AutomaticMode::Fence, "a rehearsal proves less than the manifest wants");
}

/// 1970-01-01 was a Thursday.
#[test]
fn the_mesh_starts_a_drill_in_its_window_once_in_the_manifest_s_time() {
    let mut fleet = with_policy(Some("sun 03:00-05:00"));
    let sunday = 3 * DAY + 3 * 3600;
    assert_eq!(scheduled(&fleet, at(sunday - 1)), []);
    assert_eq!(scheduled(&fleet, at(sunday)), [(service("maip"), Kind::Rehearse, at(sunday + 2 * 3600))]);
    passes(&mut fleet, sunday);
    assert_eq!(scheduled(&fleet, at(sunday + 60)), []);
    assert_eq!(scheduled(&fleet, at(sunday + 28 * DAY)), [], "30 days are not over");
    assert_eq!(scheduled(&fleet, at(sunday + 35 * DAY)).len(), 1);
}

#[test]
fn the_mesh_moves_a_wave_of_services_for_drills_at_a_time_and_first_the_one_that_waits_longest() {
    let mut fleet = with_policy(Some("sun 03:00-05:00"));
    let never_drilled = maip(&fleet).clone();
    fleet.services.insert(service("web"), never_drilled);
    let sunday = 3 * DAY + 3 * 3600;
    passes(&mut fleet, sunday);
    let due = scheduled(&fleet, at(sunday + 35 * DAY));
    assert_eq!(due.iter().map(|(id, ..)| id.as_str()).collect::<Vec<_>>(), ["web", "maip"]);

    let away = maip(&begun()).clone();
    for nth in 1..=WAVE_SIZE {
        assert!(has_room(&fleet), "{nth}");
        fleet.services.insert(service(&format!("shop-{nth}")), away.clone());
    }
    assert!(!has_room(&fleet));
}

#[test]
fn a_drill_that_began_late_in_its_window_does_not_skip_the_next_one() {
    let mut fleet = with_policy(Some("sun 03:00-05:00"));
    let policy = fleet.services.get_mut(&service("maip")).and_then(|maip| maip.manifest.drills.as_mut());
    policy.expect("a policy").every = Duration::from_secs(7 * DAY);
    let sunday = 3 * DAY + 3 * 3600;
    passes(&mut fleet, sunday + 6000);
    assert_eq!(scheduled(&fleet, at(sunday + 6060)), [], "once in a window");
    assert_eq!(scheduled(&fleet, at(sunday + 7 * DAY)).len(), 1);
}

#[test]
fn rehearsals_do_not_put_off_the_switchover_that_the_manifest_wants() {
    let mut fleet = with_policy(Some("sun 03:00-05:00"));
    let policy = fleet.services.get_mut(&service("maip")).and_then(|maip| maip.manifest.drills.as_mut());
    policy.expect("a policy").kind = Kind::Switchover;
    let sunday = 3 * DAY + 3 * 3600;
    passes(&mut fleet, sunday - DAY);
    assert_eq!(scheduled(&fleet, at(sunday)), [(service("maip"), Kind::Switchover, at(sunday + 2 * 3600))]);
    drill(&mut fleet, sunday, Kind::Switchover, WEST, sunday + 60).expect("it starts");
    end(&mut fleet, sunday + 1, Outcome::Failed);
    for day in 1..14 {
        passes(&mut fleet, sunday + day * DAY);
    }
    assert_eq!(scheduled(&fleet, at(sunday + 14 * DAY)), [], "30 days are not over");
    assert_eq!(scheduled(&fleet, at(sunday + 35 * DAY)).len(), 1);
}

#[test]
fn people_are_notified_once_that_a_drill_is_overdue_and_it_is_over_when_one_has_passed() {
    let mut fleet = with_policy(None);
    assert_eq!(unnoted(&fleet, at(30 * DAY)), []);
    let note = Command::NoteOverdueDrill { service: service("maip") };
    assert_eq!(refused(&mut fleet, at(30 * DAY), &note), RefusalCode::Conflict);
    let late = 30 * DAY + 1;
    assert_eq!(unnoted(&fleet, at(late)), [service("maip")]);
    accepted(&mut fleet, at(late), &note);
    assert_eq!(unnoted(&fleet, at(late + DAY)), [], "once is enough");
    let items = alerts::items(&fleet, at(late + DAY));
    assert!(items[0].text.contains("requires one every 30 days"), "{}", items[0].text);
    assert_eq!(items[0].remedies[0].command, "meshctl drill maip --rehearse");
    passes(&mut fleet, late + 2 * DAY);
    assert_eq!(alerts::items(&fleet, at(late + 3 * DAY)), []);
    assert!(maip(&fleet).episodes[&Attention::Drill].ended.is_some());
}

#[test]
fn a_drill_fails_if_its_target_does_not_receive_all_traffic() {
    let (mut fleet, second) = away();
    fleet.services.get_mut(&service("maip")).expect("the service").shares =
        crate::plan::shift::Shares::split(WEST, 1, EAST);
    evaluate(&mut fleet, &Probes::default(), second, 3_000);
    let ended = last(&fleet).ended.clone().expect("it ended");
    assert!(ended.result == Outcome::Failed && ended.reason.contains("does not receive all traffic"), "{ended:?}");
}
