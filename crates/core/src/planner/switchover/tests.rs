use std::collections::BTreeSet;
use std::time::Duration;

use super::advice;
use crate::fixtures::{EAST, WEST, cluster, region, service};
use crate::health::HealthStatus;
use crate::manifest::{Fence, StandbyServes};
use crate::model::ids::StepId;
use crate::plan::shift::Shares;
use crate::plan::{Plan, PlanKind, PredictedLoss};
use crate::planner::{LossEvidence, plan_failover, plan_shift, plan_switchover, rollback_timeout};
use crate::state::Service;

fn plan() -> Plan {
    plan_switchover(&cluster().services[&service("shop")], &region(WEST)).expect("a plan")
}

fn after(plan: &Plan, id: &str) -> BTreeSet<String> {
    let step = plan.step(&StepId::new(id).expect("a name")).unwrap_or_else(|| panic!("no step {id}"));
    step.after.iter().map(ToString::to_string).collect()
}

#[test]
fn writers_are_fenced_only_when_the_lag_is_low() {
    let plan = plan();
    assert_eq!(plan.loss, PredictedLoss::Nothing);
    assert!(after(&plan, "rds-await-lag-database").contains("rds-check-replica-database"));
    assert!(after(&plan, "rds-fence-database").contains("rds-await-lag-database"));
    assert!(after(&plan, "grant").contains("rds-await-caught-up-database"));
}

#[test]
fn the_plan_states_its_rollback_timeout() {
    let plan = plan();
    assert_eq!(rollback_timeout(&plan), Some(Duration::from_secs(900)));
    assert!(plan.warnings.iter().any(|text| text.contains("more than 900 s")), "{:?}", plan.warnings);
}

/// `shop` with a name for its database.
fn with_writer_name() -> Service {
    let mut service = cluster().services[&service("shop")].clone();
    let mut record = service.manifest.traffic[0].clone();
    (record.name, record.record, record.tracks_writer) = ("db".to_owned(), "db.shop.example.com".to_owned(), true);
    service.manifest.traffic.push(record);
    service
}

#[test]
fn the_writers_name_moves_before_a_fence_that_drops_packets_and_after_the_promotion_in_a_failover() {
    let planned = plan_switchover(&with_writer_name(), &region(WEST)).expect("a plan");
    assert!(after(&planned, "route53-replace-db").contains("rds-await-lag-database"));
    assert_eq!(after(&planned, "writer-name-settles"), BTreeSet::from(["route53-replace-db".to_owned()]));
    assert!(after(&planned, "rds-fence-database").contains("writer-name-settles"));
    assert!(after(&planned, "http-verify-api").contains("route53-replace-db"), "clients are looked for after both");
    assert!(after(&planned, "route53-replace-api").contains("rds-promote-database"), "other names wait");
    let forced = plan_failover(&with_writer_name(), &region(WEST), &LossEvidence::default()).expect("a plan");
    assert_eq!(after(&forced, "route53-replace-db"), BTreeSet::from(["rds-promote-database".to_owned()]));
}

#[test]
fn the_writers_name_moves_beside_a_fence_that_refuses() {
    let mut service = with_writer_name();
    service.manifest.resources.clear();
    service.manifest.fence.fences = vec![Fence::LeaseEndpoint { reaction: Duration::from_secs(5) }];
    let plan = plan_switchover(&service, &region(WEST)).expect("a plan");
    assert_eq!(after(&plan, "route53-replace-db"), after(&plan, "grant"));
}

#[test]
fn the_writer_name_moves_after_preflight_even_without_a_promotion() {
    let mut service = with_writer_name();
    service.manifest.resources.clear();
    let plan = plan_failover(&service, &region(WEST), &LossEvidence::default()).expect("a plan");
    assert!(
        after(&plan, "route53-replace-db").contains("route53-check-db"),
        "a run that cannot go on has changed nothing"
    );
}

#[test]
fn verification_follows_the_promotion_when_no_shared_name_moves() {
    let mut service = with_writer_name();
    service.manifest.traffic.remove(0);
    let only_writer = service.clone();
    service.manifest.traffic.clear();
    for service in [only_writer, service] {
        let forced = plan_failover(&service, &region(WEST), &LossEvidence::default()).expect("a plan");
        for plan in [plan_switchover(&service, &region(WEST)).expect("a plan"), forced] {
            let names = service.manifest.traffic.len();
            assert!(after(&plan, "http-verify-api").contains("rds-promote-database"), "{}, {names} names", plan.kind);
        }
    }
}

#[test]
fn no_share_of_the_writers_name_goes_to_a_standby() {
    let mut service = with_writer_name();
    service.manifest.standby_serves = StandbyServes::Everything;
    let shares = Shares::new([(EAST.to_owned(), 90), (WEST.to_owned(), 10)]).expect("shares");
    let plan = plan_shift(&service, &shares).expect("a plan");
    let changed: Vec<&str> = plan.steps.iter().map(|step| step.id.as_str()).filter(|id| id.ends_with("-db")).collect();
    assert!(changed.is_empty(), "{changed:?}");
    service.shares = shares;
    let record = &service.manifest.traffic[1];
    assert_eq!(service.current_answers(record).as_ref(), Ok(&record.active[&region(EAST)]));
}

#[test]
fn each_move_names_the_other_where_that_fits_better() {
    let advise = |kind, health| advice(kind, &service("shop"), &region(EAST), &region(WEST), Some(health));
    let better = advise(PlanKind::Failover, HealthStatus::Healthy).expect("possible").expect("advice");
    assert!(better.contains("meshctl switchover shop --to us-west-2"), "{better}");
    let only = advise(PlanKind::Switchover, HealthStatus::Down).expect_err("impossible");
    assert!(only.contains("meshctl failover shop --to us-west-2"), "{only}");
    assert_eq!(advise(PlanKind::Failover, HealthStatus::Down), Ok(None));
    assert_eq!(advise(PlanKind::Switchover, HealthStatus::Healthy), Ok(None));
}
