use std::collections::BTreeSet;

use crate::fixtures::{EAST, WEST, cluster, region, service};
use crate::kinds::ResourceSpec;
use crate::kinds::rds::{Rds, RdsInstance, RdsStep, ReplicaPlacement};
use crate::manifest::{Manifest, RegionRole, WriterMode};
use crate::model::ids::{Generation, RunId, StepId};
use crate::plan::{Action, Plan, ResourceStep};
use crate::planner::{is_reproducible, plan_reprotect};
use crate::state::{Authority, AuthorityState, Service};

/// As a failover to the west leaves it.
fn failed_over() -> Service {
    let mut failed_over = cluster().services[&service("shop")].clone();
    let run = RunId::new("shop-g2").expect("a name");
    let fenced = Authority { generation: Generation(1), state: AuthorityState::Fenced { run } };
    failed_over.authority.insert(region(EAST), fenced);
    failed_over.authority.insert(region(WEST), Authority { generation: Generation(2), state: AuthorityState::Granted });
    failed_over.generation = Generation(2);
    failed_over.active = region(WEST);
    failed_over
}

fn after(plan: &Plan, id: &str) -> BTreeSet<String> {
    let step = plan.step(&StepId::new(id).expect("a name")).unwrap_or_else(|| panic!("no step {id}"));
    step.after.iter().map(ToString::to_string).collect()
}

fn only(id: &str) -> BTreeSet<String> {
    BTreeSet::from([id.to_owned()])
}

#[test]
fn the_old_instance_is_checked_renamed_and_replaced_by_a_replica() {
    let plan = plan_reprotect(&failed_over(), None).expect("a plan");
    assert_eq!((plan.from.as_str(), plan.to.as_str()), (WEST, EAST));
    assert_eq!(after(&plan, "rds-check-former-database"), BTreeSet::new());
    assert_eq!(after(&plan, "rds-backup-retention-database"), only("rds-check-former-database"));
    assert_eq!(after(&plan, "rds-rename-database"), only("rds-backup-retention-database"));
    assert_eq!(after(&plan, "rds-snapshot-database"), only("rds-rename-database"));
    assert_eq!(after(&plan, "rds-create-replica-database"), only("rds-rename-database"));
    assert_eq!(after(&plan, "rds-await-lag-database"), only("rds-create-replica-database"));
    assert_eq!(after(&plan, "rds-parameter-group-database"), only("rds-await-lag-database"));
    let replica = plan.steps.iter().find_map(|step| match &step.action {
        Action::Resource(ResourceStep::Rds(RdsStep::CreateReplica { former })) => {
            Some((former.instance.as_str(), former.source_instance.as_str()))
        }
        _ => None,
    });
    assert_eq!(replica, Some(("shop-prod-postgres", "shop-prod-postgres-replica")));
    assert!(plan.warnings.iter().any(|text| text.contains("shop-prod-postgres-retained-g1")), "{:?}", plan.warnings);
    assert!(plan.steps.iter().all(|step| !step.action.enables_writes()), "it changes no authority");
    assert_eq!(is_reproducible(&failed_over(), &plan), Ok(true));
}

#[test]
fn a_region_that_writes_or_is_not_proven_fenced_is_not_rebuilt() {
    assert!(plan_reprotect(&failed_over(), Some(&region(WEST))).is_err(), "the active region");
    let run = || RunId::new("shop-g2").expect("a name");
    for state in [AuthorityState::Granted, AuthorityState::AssumedFenced { run: run(), keys: Vec::new() }] {
        let mut unfenced = failed_over();
        unfenced.authority.insert(region(EAST), Authority { generation: Generation(1), state });
        assert!(plan_reprotect(&unfenced, None).is_err());
    }
}

#[test]
fn the_previous_primary_is_reprotected_unless_another_region_is_named() {
    let mut service = failed_over();
    let eu = region("eu-west-1");
    service.manifest.regions.insert(eu.clone(), RegionRole::Standby);
    let Some(ResourceSpec::Rds(Rds { instances, .. })) =
        service.manifest.resources.first_mut().map(|resource| &mut resource.kind)
    else {
        panic!("the fixture has a database")
    };
    let placement = ReplicaPlacement { subnet_group: Some("private".to_owned()), ..ReplicaPlacement::default() };
    let instance = RdsInstance { placement: placement.clone(), ..instances[&region(EAST)].clone() };
    instances.insert(eu.clone(), instance);
    assert_eq!(plan_reprotect(&service, None).expect("a plan").to, region(EAST));
    let plan = plan_reprotect(&service, Some(&eu)).expect("a plan");
    let replica = plan.steps.iter().find_map(|step| match &step.action {
        Action::Resource(ResourceStep::Rds(RdsStep::CreateReplica { former })) => Some(former.placement.clone()),
        _ => None,
    });
    assert_eq!(replica, Some(placement));
    assert!(plan.warnings.iter().any(|text| text.contains("it is created")), "{:?}", plan.warnings);
}

#[test]
fn a_further_attempt_finds_the_instance_under_the_same_name_and_a_later_failover_takes_another() {
    let renamed_to = |service: &Service| {
        let plan = plan_reprotect(service, None).expect("a plan");
        plan.steps.iter().find_map(|step| match &step.action {
            Action::Resource(ResourceStep::Rds(RdsStep::Rename { former })) => Some(former.retained_name.clone()),
            _ => None,
        })
    };
    let first = failed_over();
    let mut again = failed_over();
    again.generation = Generation(5);
    assert_eq!(renamed_to(&first), renamed_to(&again));
    let mut later = failed_over();
    if let Some(authority) = later.authority.get_mut(&region(EAST)) {
        authority.generation = Generation(7);
    }
    assert_ne!(renamed_to(&first), renamed_to(&later));
}

#[test]
fn a_multi_writer_or_stateless_service_has_nothing_to_reprotect() {
    let multi = Service { manifest: Manifest { writer: WriterMode::Multi, ..failed_over().manifest }, ..failed_over() };
    let mut stateless = failed_over();
    stateless.manifest.resources.retain(|resource| !matches!(resource.kind, ResourceSpec::Rds(_)));
    for service in [multi, stateless] {
        let refused = plan_reprotect(&service, None).expect_err("nothing to do").to_string();
        assert!(refused.contains("nothing to reprotect"), "{refused}");
    }
}
