//! Traffic moves in steps, and nothing that moves the whole service waits for it.

use super::{accepted, all_done, at, outcome, play};
use crate::controller::engine;
use crate::fixtures::{EAST, HASH, WEST, fleet, region, service, start, view};
use crate::kinds::dns::DnsStep;
use crate::manifest::{Check, Probe, RecordSet, Resource, Routing, StandbyServes, Vantage, WriterMode};
use crate::model::ids::RunId;
use crate::plan::shift::Shares;
use crate::plan::{Action, Plan, ResourceStep};
use crate::planner::{self, plan_shift};
use crate::policy::guard::Health;
use crate::state::evaluation::Names;
use crate::state::run::{Cause, OutcomeResult, RunState};
use crate::state::{Command, Fleet, Reply, Service};

/// The service writes in one region; the other may serve reads.
fn reads() -> Fleet {
    let mut fleet = fleet();
    maip(&mut fleet).manifest.standby_serves = StandbyServes::Reads;
    fleet
}

/// The service writes everywhere.
fn everywhere() -> Fleet {
    let mut fleet = fleet();
    let maip = maip(&mut fleet);
    (maip.manifest.writer, maip.authority) = (WriterMode::Multi, Default::default());
    let kind = crate::fixtures::task_service("api", &[(EAST, "east"), (WEST, "west")]);
    maip.manifest.resources = vec![Resource { name: "tasks".to_owned(), kind }];
    fleet
}

fn maip(fleet: &mut Fleet) -> &mut Service {
    fleet.services.get_mut(&service("maip")).expect("the service")
}

fn plan(fleet: &Fleet, shares: &Shares) -> Plan {
    plan_shift(&fleet.services[&service("maip")], shares).expect("a plan")
}

fn begin(plan: Plan) -> Command {
    Command::StartRun {
        plan: Box::new(plan),
        plan_hash: HASH,
        by: "operator".to_owned(),
        cause: Cause::Asked,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    }
}

fn shifted(mut fleet: Fleet, second: u64, shares: &Shares) -> Fleet {
    let begin = begin(plan(&fleet, shares));
    accepted(&mut fleet, at(second), &begin);
    play(&mut fleet, second + 1, &[], &mut all_done);
    fleet
}

fn ten_percent() -> Shares {
    Shares::split(WEST, 10, EAST)
}

/// What the last step that replaces records sets them to.
fn records(plan: &Plan) -> (&[RecordSet], Option<&[RecordSet]>) {
    let replaced = plan.steps.iter().find_map(|step| match (&step.action, &step.undo) {
        (
            Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { sets, .. })),
            Some(Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { sets: before, .. }))),
        ) => Some((sets.as_slice(), Some(before.as_slice()))),
        (Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { sets, .. })), _) => Some((sets.as_slice(), None)),
        _ => None,
    });
    replaced.expect("a plan that replaces records")
}

#[test]
fn capacity_is_there_before_traffic_arrives_and_is_not_asked_for_on_the_way_back() {
    let fleet = everywhere();
    let there = plan(&fleet, &ten_percent());
    let names: Vec<&str> = there.steps.iter().map(|step| step.action.name()).collect();
    assert_eq!(names, ["route53-check", "ecs-check", "ecs-scale", "route53-replace", "sns-notify"]);
    let replace = there.steps.iter().find(|step| step.action.name() == "route53-replace").expect("it moves traffic");
    assert!(replace.after.iter().any(|id| id.as_str() == "ecs-scale-tasks"), "{:?}", replace.after);

    let fleet = shifted(fleet, 1, &ten_percent());
    let back = plan(&fleet, &Shares::whole(EAST));
    let names: Vec<&str> = back.steps.iter().map(|step| step.action.name()).collect();
    assert_eq!(names, ["route53-replace", "sns-notify"], "nothing keeps clients from the region that is active");
}

#[test]
fn a_shift_is_in_force_until_the_active_region_has_all_clients_again() {
    let fleet = shifted(reads(), 1, &ten_percent());
    assert_eq!(fleet.services[&service("maip")].shares, ten_percent());
    assert_eq!(fleet.services[&service("maip")].active, region(EAST));
    let fleet = shifted(fleet, 500, &Shares::whole(EAST));
    assert!(fleet.services[&service("maip")].shares.is_empty());
}

#[test]
fn all_clients_in_another_region_make_it_the_active_one_where_every_region_writes() {
    let moved = shifted(everywhere(), 1, &Shares::whole(WEST));
    assert_eq!(moved.services[&service("maip")].active, region(WEST));
    assert!(moved.services[&service("maip")].shares.is_empty());
    let reads = shifted(reads(), 1, &Shares::whole(WEST));
    assert_eq!(reads.services[&service("maip")].active, region(EAST), "the writer stays where it is");
    assert_eq!(reads.services[&service("maip")].shares, Shares::whole(WEST));
}

#[test]
fn a_failover_ends_a_shift_and_leaves_no_weight() {
    let mut fleet = shifted(reads(), 1, &ten_percent());
    let Command::StartRun { plan, .. } = start(&fleet, WEST) else { panic!("a start") };
    let (after, before) = records(&plan);
    assert!(after.iter().all(|set| set.routing == Routing::Simple), "{after:?}");
    let weighted = |set: &RecordSet| matches!(set.routing, Routing::Weighted(_));
    assert!(before.is_some_and(|before| before.iter().all(weighted)), "an abort brings the shares back: {before:?}");
    assert!(plan.warnings.iter().any(|text| text.contains("this ends the shift")), "{:?}", plan.warnings);
    accepted(&mut fleet, at(500), &begin(*plan));
    play(&mut fleet, 501, &[], &mut all_done);
    let maip = maip(&mut fleet);
    assert_eq!((&maip.active, maip.shares.is_empty()), (&region(WEST), true));
}

#[test]
fn a_failover_does_not_wait_for_a_shift_that_is_going() {
    let mut fleet = everywhere();
    let shift = begin(plan(&fleet, &ten_percent()));
    accepted(&mut fleet, at(1), &shift);
    play_until_scaling(&mut fleet);
    let shift = RunId::new("maip-g1").expect("a run");
    let (step, direction, intent) = fleet.runs[&shift].open_intents().next().expect("it is at work");
    let (step, intent) = (step.id.clone(), intent.clone());

    let failover = start(&fleet, WEST);
    let now = fleet.now;
    let Reply::RunStarted { run, existing: false } = accepted(&mut fleet, now, &failover) else { panic!("it begins") };
    assert!(matches!(&fleet.runs[&shift].state, RunState::Refused { reason } if reason.contains(run.as_str())));
    assert_eq!(maip(&mut fleet).current_run.as_ref(), Some(&run));
    assert_eq!(engine::needless(&fleet).len(), 1, "its agent is asked to stop");

    // The agent had sent a call, and cannot say what came of it.
    let outcome = outcome(OutcomeResult::Unknown);
    let close = Command::CloseIntent { run: shift, step, direction, seq: intent.seq, outcome };
    accepted(&mut fleet, now, &close);
    assert!(engine::needless(&fleet).is_empty());
    play(&mut fleet, now.as_millis() / 1000 + 1, &[], &mut all_done);
    let ended = fleet.runs[&run].ended_at.expect("it has ended");
    assert!(ended.since(now).as_secs() < 60, "the call may arrive for ten minutes, and does what the failover does");
    assert_eq!(maip(&mut fleet).active, region(WEST));
}

/// An agent scales the tasks, and is not ready.
fn play_until_scaling(fleet: &mut Fleet) {
    for second in 2..6 {
        for command in engine::next(fleet, &view(fleet, at(second), &[])) {
            accepted(fleet, at(second), &command);
        }
        let run = &fleet.runs[fleet.services[&service("maip")].current_run.as_ref().expect("a run")];
        let looks = run.open_intents().filter(|(step, _, _)| step.action.name() != "ecs-scale");
        let looks: Vec<_> = looks.map(|(step, direction, intent)| (step.id.clone(), direction, intent.seq)).collect();
        let run = run.id.clone();
        for (step, direction, seq) in looks {
            let outcome = outcome(OutcomeResult::Done);
            accepted(fleet, at(second), &Command::CloseIntent { run: run.clone(), step, direction, seq, outcome });
        }
    }
}

#[test]
fn a_repair_restores_the_shares_that_are_in_force() {
    let fleet = shifted(reads(), 1, &ten_percent());
    let repair = planner::plan_traffic_repair(&fleet.services[&service("maip")]).expect("a plan");
    let (sets, _) = records(&repair);
    assert_eq!(sets, records(&plan(&reads(), &ten_percent())).0);
}

#[test]
fn a_manifest_does_not_drop_a_destination_that_has_clients() {
    let mut fleet = shifted(reads(), 1, &ten_percent());
    let current = fleet.services[&service("maip")].clone();
    let mut manifest = current.manifest.clone();
    manifest.standby_serves = StandbyServes::Nothing;
    let apply = Command::ApplyManifest {
        manifest: Box::new(manifest),
        source: "b".to_owned(),
        by: "admin".to_owned(),
        expected_version: current.version,
    };
    let Reply::Refused(refusal) = fleet.apply(at(900), &apply).reply else { panic!("it must be refused") };
    assert!(refusal.message.contains("meshctl traffic shift maip us-east-1=100"), "{}", refusal.message);
}

#[test]
fn agents_look_for_the_records_of_the_shift() {
    let fleet = shifted(reads(), 1, &ten_percent());
    let service = &fleet.services[&service("maip")];
    let watched = service.watched_manifest();
    assert_eq!(watched.traffic[0].active[&region(EAST)], records(&plan(&reads(), &ten_percent())).0);
}

/// A `multi` service with a health check and these shares.
fn checked(shares: &Shares) -> Fleet {
    let mut fleet = everywhere();
    let addresses = [EAST, WEST].map(|place| (region(place), "192.0.2.1:80".to_owned())).into();
    let second = std::time::Duration::from_secs(1);
    maip(&mut fleet).manifest.checks = vec![Check {
        name: "api".to_owned(),
        probe: Probe::Tcp { addresses },
        interval: second,
        timeout: second,
        fail_after: 1,
        pass_after: 1,
        critical: true,
        observe_only: false,
        from: Vantage::Both,
    }];
    shifted(fleet, 1, shares)
}

/// Plays a minute in which both regions have agents, and the first has this health. Returns whether a name was changed.
fn changes_a_name(fleet: &mut Fleet, east: Option<bool>) -> bool {
    changes_a_name_read_as(fleet, east, Names::Unknown)
}

fn changes_a_name_read_as(fleet: &mut Fleet, east: Option<bool>, names: Names) -> bool {
    let mut health: Health =
        east.map(|serves| (region(EAST), serves)).into_iter().chain([(region(WEST), true)]).collect();
    health.readings.names = names;
    let (from, mut changed) = (fleet.now.as_millis() / 1000, false);
    for second in from..from + 60 {
        let seen = engine::View { health: [(service("maip"), health.clone())].into(), ..view(fleet, at(second), &[]) };
        for command in engine::next(fleet, &seen) {
            let Reply::IntentOpened { seq } = accepted(fleet, at(second), &command) else { continue };
            let Command::OpenIntent { run, step, direction, .. } = command else { continue };
            changed |= step.as_str().starts_with("route53-replace");
            let outcome = outcome(OutcomeResult::Done);
            accepted(fleet, at(second), &Command::CloseIntent { run, step, direction, seq, outcome });
        }
    }
    changed
}

#[test]
fn no_shift_sends_more_clients_to_a_region_that_fails_its_checks_or_has_no_results() {
    for (east, sends) in [(Some(true), true), (Some(false), false), (None, false)] {
        let mut fleet = checked(&Shares::split(WEST, 90, EAST));
        let back = begin(plan(&fleet, &Shares::whole(EAST)));
        accepted(&mut fleet, at(1_000), &back);
        assert_eq!(changes_a_name(&mut fleet, east), sends, "{east:?}");
        let asks = crate::alerts::items(&fleet, fleet.now).iter().any(|item| item.text.contains("health checks"));
        assert_eq!(asks, !sends, "a person is paged");
    }
}

#[test]
fn a_region_that_fails_its_checks_keeps_a_share_only_if_the_name_is_known_to_send_it_more() {
    let (half, all) = (Shares::split(WEST, 50, EAST), Shares::whole(WEST));
    let cases =
        [(&half, Names::AsCommitted(at(990)), true), (&half, Names::Unknown, false), (&all, Names::Unknown, true)];
    for (shares, names, changes) in cases {
        let mut fleet = checked(&ten_percent());
        let away = begin(plan(&fleet, shares));
        accepted(&mut fleet, at(1_000), &away);
        assert_eq!(changes_a_name_read_as(&mut fleet, Some(false), names), changes, "{shares}");
    }
}

#[test]
fn an_aborted_failover_does_not_send_clients_back_to_the_lost_region() {
    let mut fleet = checked(&ten_percent());
    let failover = start(&fleet, WEST);
    let Reply::RunStarted { run, .. } = accepted(&mut fleet, at(1_000), &failover) else { panic!("a run") };
    let now = play(&mut fleet, 1_001, &[], &mut |_, _, job| {
        let fails = matches!(job.action, Action::HttpVerify { .. });
        Some(outcome(if fails { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done }))
    });
    accepted(&mut fleet, at(now), &Command::Abort { run: run.clone(), by: "ann".to_owned(), reason: "x".to_owned() });
    assert!(!changes_a_name(&mut fleet, Some(false)));
    assert!(matches!(fleet.runs[&run].state, RunState::Held { .. }));
}
