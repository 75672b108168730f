//! Switchovers that people schedule.

use std::time::Duration;

use super::workflows::{self, Order, late, order};
use super::{accepted, refused};
use crate::alerts::{self, Kind};
use crate::controller::engine::starts::{Starter, to_start as due};
use crate::controller::schedule::{TTLS_AHEAD, ttls_due, unwritten};
use crate::fixtures::{EAST, HASH, WEST, at, fleet, region, service, start};
use crate::kinds::dns::DnsStep;
use crate::manifest::{RecordData, RecordSet};
use crate::model::time::Timestamp;
use crate::plan::workflow::{LATE_MAX, Workflow};
use crate::plan::{Action, ResourceStep};
use crate::planner::{plan_protect, plan_traffic_repair};
use crate::state::run::Cause;
use crate::state::{Command, Fleet, RefusalCode};

const ANN: &str = "ann";

fn schedule(fleet: &mut Fleet, to: &str, at: Timestamp) -> Result<(), RefusalCode> {
    workflows::start(fleet, 10, Workflow::ScheduledSwitchover { at }, to)
}

fn scheduled() -> Fleet {
    let mut fleet = fleet();
    schedule(&mut fleet, WEST, at(100)).expect("it is scheduled");
    fleet
}

#[test]
fn a_scheduled_switchover_is_due_at_its_time_and_not_before() {
    let fleet = scheduled();
    assert_eq!(due(&fleet, at(99)), []);
    let due = due(&fleet, at(100));
    assert_eq!(due.len(), 1);
    assert_eq!((&due[0].service, &due[0].to, due[0].by.as_str()), (&service("maip"), &region(WEST), ANN));
}

#[test]
fn a_switchover_never_starts_later_than_the_bound_though_nobody_refused_it_before() {
    let fleet = scheduled();
    let last = at(100).plus(LATE_MAX);
    assert_eq!((due(&fleet, last).len(), late(&fleet, last).len()), (1, 0));
    let over = at(101).plus(LATE_MAX);
    assert_eq!((due(&fleet, over).len(), late(&fleet, over).len()), (0, 1), "the mesh had no leader until now");
}

#[test]
fn what_moves_the_service_ends_what_was_scheduled() {
    let mut fleet = scheduled();
    let start = start(&fleet, WEST);
    accepted(&mut fleet, at(50), &start);
    assert_eq!(fleet.services[&service("maip")].scheduled, None);
    assert_eq!(due(&fleet, at(100)), []);
}

#[test]
fn what_makes_a_region_a_standby_again_leaves_what_was_scheduled() {
    let mut fleet = scheduled();
    let plan = plan_protect(&fleet.services[&service("maip")], Some(&region(WEST))).expect("a plan");
    let protect = Command::StartRun {
        plan: Box::new(plan),
        plan_hash: HASH,
        by: ANN.to_owned(),
        cause: Cause::Asked,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    };
    accepted(&mut fleet, at(50), &protect);
    super::play(&mut fleet, 51, &[], &mut super::all_done);
    assert_eq!(due(&fleet, at(100)).len(), 1);
}

#[test]
fn a_restore_cancels_what_was_scheduled_when_the_backup_was_made() {
    let mut fleet = scheduled();
    let restored = Command::Restored { backup: HASH, made_at: at(20), lost_at: at(40), by: "root".to_owned() };
    accepted(&mut fleet, at(50), &restored);
    assert_eq!(due(&fleet, at(100)), []);
}

#[test]
fn a_switchover_that_could_never_start_is_refused_when_it_is_scheduled() {
    let mut fleet = fleet();
    assert_eq!(schedule(&mut fleet, EAST, at(100)), Err(RefusalCode::Precondition), "it runs there");
    assert_eq!(schedule(&mut fleet, "eu-west-1", at(100)), Err(RefusalCode::Invalid));
    assert_eq!(schedule(&mut fleet, WEST, at(10)), Err(RefusalCode::Invalid), "its time is over");
    assert_eq!(schedule(&mut fleet, WEST, at(31 * 24 * 3600)), Err(RefusalCode::Invalid));
}

#[test]
fn people_are_notified_of_a_switchover_that_could_not_start_in_time_and_it_never_starts_later() {
    let mut fleet = scheduled();
    let (mut starter, over) = (Starter::default(), at(101).plus(LATE_MAX));
    starter.record_refusal(&due(&fleet, at(100))[0], "us-east-1 is down", at(100));
    let missed = starter.failures(&fleet, over).remove(0);
    assert_eq!(refused(&mut fleet, at(100), &missed), RefusalCode::Conflict, "it can still start");
    accepted(&mut fleet, over, &missed);
    assert_eq!((due(&fleet, over), late(&fleet, over)), (vec![], vec![]));
    let items = alerts::items(&fleet, over);
    assert_eq!(items.iter().map(|item| item.kind).collect::<Vec<_>>(), [Kind::Missed]);
    assert!(items[0].text.contains("did not start: us-east-1 is down"), "{}", items[0].text);
    assert!(fleet.services[&service("maip")].episodes.contains_key(&Kind::Missed), "a notice is due");

    let mut retried = fleet.clone();
    order(&mut retried, 5_000, Order::Retry);
    assert_eq!((due(&retried, at(5_001)).len(), late(&retried, at(5_001))), (1, vec![]), "unless a person retries it");
    order(&mut fleet, 5_000, Order::Abort("cancelled"));
    assert_eq!(alerts::items(&fleet, over), []);
}

/// Of what its name answers, as a plan writes it.
fn ttls(command: &Command) -> Vec<u32> {
    let Command::StartRun { plan, .. } = command else { return Vec::new() };
    let sets = plan.steps.iter().filter_map(|step| {
        let Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { sets, .. })) = &step.action else {
            return None;
        };
        Some(sets)
    });
    let ttl = |set: &RecordSet| match set.data {
        RecordData::Values { ttl_seconds, .. } => ttl_seconds,
        RecordData::Alias { .. } => 0,
    };
    sets.flatten().map(ttl).collect()
}

fn repair(fleet: &Fleet) -> Command {
    let plan = plan_traffic_repair(&fleet.services[&service("maip")]).expect("a plan");
    let Command::StartRun { plan_hash, by, cause, loss, safety, approvals, .. } = start(fleet, WEST) else {
        panic!("it starts a run")
    };
    Command::StartRun { plan: Box::new(plan), plan_hash, by, cause, loss, safety, approvals, parent: None }
}

/// As if every step were done.
fn end(fleet: &mut Fleet, now: Timestamp) {
    let run = fleet.services.get_mut(&service("maip")).and_then(|service| service.current_run.take()).expect("a run");
    fleet.runs.get_mut(&run).expect("it is kept").ended_at = Some(now);
}

#[test]
fn ttls_go_down_a_day_before_a_scheduled_switchover_and_up_an_hour_after_it() {
    let (id, hour) = (service("maip"), Duration::from_secs(3600));
    let mut fleet = fleet();
    let manifest = &mut fleet.services.get_mut(&id).expect("it is there").manifest;
    manifest.policy.ttl_before_move = Some(Duration::from_secs(20));
    for (place, sets) in manifest.traffic.iter_mut().flat_map(|record| &mut record.active) {
        let data = RecordData::Values { ttl_seconds: 300, values: vec![format!("web.{place}.example.com")] };
        sets.iter_mut().for_each(|set| set.data = data.clone());
    }
    let planned = at(10).plus(TTLS_AHEAD * 2);
    schedule(&mut fleet, WEST, planned).expect("it is scheduled");
    let soon = planned.minus(TTLS_AHEAD);
    assert_eq!(ttls_due(&fleet, soon.minus(hour)), []);
    assert_eq!(ttls_due(&fleet, soon), [(id.clone(), true)]);
    assert_eq!(ttls(&repair(&fleet)), [300]);

    accepted(&mut fleet, soon, &Command::SetTtls { service: id.clone(), short: true });
    assert_eq!((ttls_due(&fleet, soon), unwritten(&fleet, soon)), (vec![], vec![(id.clone(), region(EAST))]));
    let mut frozen = fleet.clone();
    let freeze =
        Command::Freeze { service: None, until: planned, by: ANN.to_owned(), reason: "a migration".to_owned() };
    accepted(&mut frozen, soon, &freeze);
    assert_eq!((unwritten(&frozen, soon), unwritten(&frozen, planned).len()), (vec![], 1));
    let written = repair(&fleet);
    assert_eq!(ttls(&written), [20]);
    accepted(&mut fleet, soon, &written);
    end(&mut fleet, soon);
    assert_eq!(unwritten(&fleet, soon), []);

    // Whoever has to go back is not kept waiting by the new answers either.
    let moves = start(&fleet, WEST);
    assert_eq!(ttls(&moves), [20]);
    accepted(&mut fleet, planned, &moves);
    assert_eq!(ttls_due(&fleet, planned.plus(hour * 9)), [], "it moves still");
    end(&mut fleet, planned);
    assert_eq!(ttls_due(&fleet, planned.plus(hour / 2)), []);
    assert_eq!(ttls_due(&fleet, planned.plus(hour)), [(id.clone(), false)]);
    accepted(&mut fleet, planned.plus(hour), &Command::SetTtls { service: id, short: false });
    assert_eq!(ttls(&repair(&fleet)), [300]);
}

#[test]
fn a_cancelled_switchover_gives_the_names_their_own_ttls_again() {
    let id = service("maip");
    let mut fleet = scheduled();
    fleet.services.get_mut(&id).expect("it is there").manifest.policy.ttl_before_move = Some(Duration::from_secs(20));
    assert_eq!(ttls_due(&fleet, at(20)), [], "load balancers have no TTL to shorten");
    accepted(&mut fleet, at(20), &Command::SetTtls { service: id.clone(), short: true });
    order(&mut fleet, 30, Order::Abort("cancelled"));
    assert_eq!(ttls_due(&fleet, at(30)), [(id, false)]);
}
