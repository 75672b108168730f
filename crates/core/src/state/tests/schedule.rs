//! Switchovers that people schedule.

use std::time::Duration;

use super::workflows::{self, RunControl, control, late};
use super::{assert_accepted, assert_refused};
use crate::alerts::{self, AlertKind};
use crate::controller::engine::child_runs::{ChildRunStarter, startable as due};
use crate::controller::schedule::{TTL_LEAD_TIME, pending_ttl_updates, ttls_due};
use crate::fixtures::{EAST, HASH, WEST, at, cluster, region, service, start};
use crate::kinds::dns::DnsStep;
use crate::manifest::{RecordData, RecordSet};
use crate::model::time::Timestamp;
use crate::plan::workflow::{START_DELAY_MAX, Workflow};
use crate::plan::{Action, ResourceStep};
use crate::planner::{plan_reprotect, plan_traffic_repair};
use crate::state::run::RunCause;
use crate::state::{ClusterState, Command, RefusalCode};

const ANN: &str = "ann";

fn schedule(cluster: &mut ClusterState, to: &str, at: Timestamp) -> Result<(), RefusalCode> {
    workflows::start(cluster, 10, Workflow::ScheduledSwitchover { at }, to)
}

fn scheduled() -> ClusterState {
    let mut cluster = cluster();
    schedule(&mut cluster, WEST, at(100)).expect("it is scheduled");
    cluster
}

#[test]
fn a_scheduled_switchover_is_due_at_its_time_and_not_before() {
    let cluster = scheduled();
    assert_eq!(due(&cluster, at(99)), []);
    let due = due(&cluster, at(100));
    assert_eq!(due.len(), 1);
    assert_eq!((&due[0].service, &due[0].to, due[0].by.as_str()), (&service("shop"), &region(WEST), ANN));
}

#[test]
fn a_switchover_never_starts_later_than_the_bound_though_nobody_refused_it_before() {
    let cluster = scheduled();
    let last = at(100).plus(START_DELAY_MAX);
    assert_eq!((due(&cluster, last).len(), late(&cluster, last).len()), (1, 0));
    let too_late = at(101).plus(START_DELAY_MAX);
    assert_eq!(
        (due(&cluster, too_late).len(), late(&cluster, too_late).len()),
        (0, 1),
        "the mesh had no leader until now"
    );
}

#[test]
fn a_move_cancels_the_scheduled_switchover() {
    let mut cluster = scheduled();
    let start = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(50), &start);
    assert_eq!(cluster.services[&service("shop")].scheduled, None);
    assert_eq!(due(&cluster, at(100)), []);
}

#[test]
fn a_reprotect_keeps_the_scheduled_switchover() {
    let mut cluster = scheduled();
    let plan = plan_reprotect(&cluster.services[&service("shop")], Some(&region(WEST))).expect("a plan");
    let reprotect = Command::StartRun {
        plan: Box::new(plan),
        plan_hash: HASH,
        by: ANN.to_owned(),
        cause: RunCause::Manual,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    };
    assert_accepted(&mut cluster, at(50), &reprotect);
    super::run_until_idle(&mut cluster, 51, &[], &mut super::all_done);
    assert_eq!(due(&cluster, at(100)).len(), 1);
}

#[test]
fn a_restore_cancels_what_was_scheduled_when_the_backup_was_made() {
    let mut cluster = scheduled();
    let restored = Command::Restored { backup: HASH, made_at: at(20), lost_at: at(40), by: "root".to_owned() };
    assert_accepted(&mut cluster, at(50), &restored);
    assert_eq!(due(&cluster, at(100)), []);
}

#[test]
fn a_switchover_that_could_never_start_is_refused_when_it_is_scheduled() {
    let mut cluster = cluster();
    assert_eq!(schedule(&mut cluster, EAST, at(100)), Err(RefusalCode::Precondition), "it runs there");
    assert_eq!(schedule(&mut cluster, "eu-west-1", at(100)), Err(RefusalCode::Invalid));
    assert_eq!(schedule(&mut cluster, WEST, at(10)), Err(RefusalCode::Invalid), "its time is over");
    assert_eq!(schedule(&mut cluster, WEST, at(31 * 24 * 3600)), Err(RefusalCode::Invalid));
}

#[test]
fn people_are_notified_of_a_switchover_that_could_not_start_in_time_and_it_never_starts_later() {
    let mut cluster = scheduled();
    let (mut starter, too_late) = (ChildRunStarter::default(), at(101).plus(START_DELAY_MAX));
    starter.record_refusal(&due(&cluster, at(100))[0], "us-east-1 is down", at(100));
    let missed = starter.failures(&cluster, too_late).remove(0);
    assert_eq!(assert_refused(&mut cluster, at(100), &missed), RefusalCode::Conflict, "it can still start");
    assert_accepted(&mut cluster, too_late, &missed);
    assert_eq!((due(&cluster, too_late), late(&cluster, too_late)), (vec![], vec![]));
    let conditions = alerts::conditions(&cluster, too_late);
    assert_eq!(conditions.iter().map(|condition| condition.kind).collect::<Vec<_>>(), [AlertKind::SwitchoverMissed]);
    assert!(conditions[0].text.contains("did not start: us-east-1 is down"), "{}", conditions[0].text);
    assert!(
        cluster.services[&service("shop")].alerts.contains_key(&AlertKind::SwitchoverMissed),
        "a notification is due"
    );

    let mut retried = cluster.clone();
    control(&mut retried, 5_000, RunControl::Retry);
    assert_eq!((due(&retried, at(5_001)).len(), late(&retried, at(5_001))), (1, vec![]), "unless a person retries it");
    control(&mut cluster, 5_000, RunControl::Abort("cancelled"));
    assert_eq!(alerts::conditions(&cluster, too_late), []);
}

/// The TTLs of the DNS records that the command's plan writes.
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

fn repair(cluster: &ClusterState) -> Command {
    let plan = plan_traffic_repair(&cluster.services[&service("shop")]).expect("a plan");
    let Command::StartRun { plan_hash, by, cause, loss, safety, approvals, .. } = start(cluster, WEST) else {
        panic!("it starts a run")
    };
    Command::StartRun { plan: Box::new(plan), plan_hash, by, cause, loss, safety, approvals, parent: None }
}

/// As if every step were done.
fn end(cluster: &mut ClusterState, now: Timestamp) {
    let run = cluster.services.get_mut(&service("shop")).and_then(|service| service.current_run.take()).expect("a run");
    cluster.runs.get_mut(&run).expect("it is kept").ended_at = Some(now);
}

#[test]
fn ttls_go_down_a_day_before_a_scheduled_switchover_and_up_an_hour_after_it() {
    let (id, hour) = (service("shop"), Duration::from_secs(3600));
    let mut cluster = cluster();
    let manifest = &mut cluster.services.get_mut(&id).expect("it is there").manifest;
    manifest.policy.ttl_before_move = Some(Duration::from_secs(20));
    for (region_name, sets) in manifest.traffic.iter_mut().flat_map(|record| &mut record.active) {
        let data = RecordData::Values { ttl_seconds: 300, values: vec![format!("web.{region_name}.example.com")] };
        sets.iter_mut().for_each(|set| set.data = data.clone());
    }
    let planned = at(10).plus(TTL_LEAD_TIME * 2);
    schedule(&mut cluster, WEST, planned).expect("it is scheduled");
    let soon = planned.minus(TTL_LEAD_TIME);
    assert_eq!(ttls_due(&cluster, soon.minus(hour)), []);
    assert_eq!(ttls_due(&cluster, soon), [(id.clone(), true)]);
    assert_eq!(ttls(&repair(&cluster)), [300]);

    assert_accepted(&mut cluster, soon, &Command::SetTtls { service: id.clone(), short: true });
    assert_eq!(
        (ttls_due(&cluster, soon), pending_ttl_updates(&cluster, soon)),
        (vec![], vec![(id.clone(), region(EAST))])
    );
    let mut frozen = cluster.clone();
    let freeze =
        Command::Freeze { service: None, until: planned, by: ANN.to_owned(), reason: "a migration".to_owned() };
    assert_accepted(&mut frozen, soon, &freeze);
    assert_eq!((pending_ttl_updates(&frozen, soon), pending_ttl_updates(&frozen, planned).len()), (vec![], 1));
    let written = repair(&cluster);
    assert_eq!(ttls(&written), [20]);
    assert_accepted(&mut cluster, soon, &written);
    end(&mut cluster, soon);
    assert_eq!(pending_ttl_updates(&cluster, soon), []);

    // The new records have short TTLs too, so that a failback is not delayed.
    let moves = start(&cluster, WEST);
    assert_eq!(ttls(&moves), [20]);
    assert_accepted(&mut cluster, planned, &moves);
    assert_eq!(ttls_due(&cluster, planned.plus(hour * 9)), [], "it moves still");
    end(&mut cluster, planned);
    assert_eq!(ttls_due(&cluster, planned.plus(hour / 2)), []);
    assert_eq!(ttls_due(&cluster, planned.plus(hour)), [(id.clone(), false)]);
    assert_accepted(&mut cluster, planned.plus(hour), &Command::SetTtls { service: id, short: false });
    assert_eq!(ttls(&repair(&cluster)), [300]);
}

#[test]
fn a_cancelled_switchover_gives_the_names_their_own_ttls_again() {
    let id = service("shop");
    let mut cluster = scheduled();
    cluster.services.get_mut(&id).expect("it is there").manifest.policy.ttl_before_move = Some(Duration::from_secs(20));
    assert_eq!(ttls_due(&cluster, at(20)), [], "load balancers have no TTL to shorten");
    assert_accepted(&mut cluster, at(20), &Command::SetTtls { service: id.clone(), short: true });
    control(&mut cluster, 30, RunControl::Abort("cancelled"));
    assert_eq!(ttls_due(&cluster, at(30)), [(id, false)]);
}
