use std::collections::BTreeSet;

use crate::fixtures::{EAST, WEST, fleet, region, service};
use crate::kinds::ResourceSpec;
use crate::kinds::rds::{Placement, Rds, RdsInstance, RdsStep};
use crate::manifest::{Manifest, RegionRole, WriterMode};
use crate::model::ids::{Generation, RunId, StepId};
use crate::plan::{Action, Plan, ResourceStep};
use crate::planner::{is_genuine, plan_protect};
use crate::state::{Authority, AuthorityState, Service};

/// As a failover to the west leaves it.
fn moved() -> Service {
    let mut moved = fleet().services[&service("maip")].clone();
    let run = RunId::new("maip-g2").expect("a name");
    let closed = Authority { generation: Generation(1), state: AuthorityState::Closed { run } };
    moved.authority.insert(region(EAST), closed);
    moved.authority.insert(region(WEST), Authority { generation: Generation(2), state: AuthorityState::Granted });
    moved.generation = Generation(2);
    moved.active = region(WEST);
    moved
}

fn after(plan: &Plan, id: &str) -> BTreeSet<String> {
    let step = plan.step(&StepId::new(id).expect("a name")).unwrap_or_else(|| panic!("no step {id}"));
    step.after.iter().map(ToString::to_string).collect()
}

fn one(id: &str) -> BTreeSet<String> {
    BTreeSet::from([id.to_owned()])
}

#[test]
fn the_old_instance_is_looked_at_set_aside_and_followed_by_a_replica_of_its_name() {
    let plan = plan_protect(&moved(), None).expect("a plan");
    assert_eq!((plan.from.as_str(), plan.to.as_str()), (WEST, EAST));
    assert_eq!(after(&plan, "rds-check-former-database"), BTreeSet::new());
    assert_eq!(after(&plan, "rds-backup-retention-database"), one("rds-check-former-database"));
    assert_eq!(after(&plan, "rds-set-aside-database"), one("rds-backup-retention-database"));
    assert_eq!(after(&plan, "rds-snapshot-database"), one("rds-set-aside-database"));
    assert_eq!(after(&plan, "rds-create-replica-database"), one("rds-set-aside-database"));
    assert_eq!(after(&plan, "rds-await-lag-database"), one("rds-create-replica-database"));
    assert_eq!(after(&plan, "rds-parameter-group-database"), one("rds-await-lag-database"));
    let made = plan.steps.iter().find_map(|step| match &step.action {
        Action::Resource(ResourceStep::Rds(RdsStep::CreateReplica { former })) => {
            Some((former.instance.as_str(), former.source_instance.as_str()))
        }
        _ => None,
    });
    assert_eq!(made, Some(("maip-prod-postgres", "maip-prod-postgres-replica")));
    assert!(plan.warnings.iter().any(|text| text.contains("maip-prod-postgres-left-at-g1")), "{:?}", plan.warnings);
    assert!(plan.steps.iter().all(|step| !step.action.lets_write()), "it changes no authority");
    assert_eq!(is_genuine(&moved(), &plan), Ok(true));
}

#[test]
fn a_region_that_writes_or_is_not_proven_closed_is_left_alone() {
    assert!(plan_protect(&moved(), Some(&region(WEST))).is_err(), "the active region");
    let run = || RunId::new("maip-g2").expect("a name");
    for state in [AuthorityState::Granted, AuthorityState::ClosedByConsent { run: run(), keys: Vec::new() }] {
        let mut open = moved();
        open.authority.insert(region(EAST), Authority { generation: Generation(1), state });
        assert!(plan_protect(&open, None).is_err());
    }
}

#[test]
fn of_several_regions_the_one_that_was_left_last_is_protected_and_any_other_can_be_named() {
    let mut service = moved();
    let eu = region("eu-west-1");
    service.manifest.regions.insert(eu.clone(), RegionRole::Standby);
    let Some(ResourceSpec::Rds(Rds { instances, .. })) =
        service.manifest.resources.first_mut().map(|one| &mut one.kind)
    else {
        panic!("the fixture has a database")
    };
    let placement = Placement { subnet_group: Some("private".to_owned()), ..Placement::default() };
    let here = RdsInstance { placement: placement.clone(), ..instances[&region(EAST)].clone() };
    instances.insert(eu.clone(), here);
    assert_eq!(plan_protect(&service, None).expect("a plan").to, region(EAST));
    let plan = plan_protect(&service, Some(&eu)).expect("a plan");
    let made = plan.steps.iter().find_map(|step| match &step.action {
        Action::Resource(ResourceStep::Rds(RdsStep::CreateReplica { former })) => Some(former.placement.clone()),
        _ => None,
    });
    assert_eq!(made, Some(placement));
    assert!(plan.warnings.iter().any(|text| text.contains("it is created")), "{:?}", plan.warnings);
}

#[test]
fn a_further_attempt_finds_the_instance_under_the_same_name_and_a_later_failover_takes_another() {
    let aside = |service: &Service| {
        let plan = plan_protect(service, None).expect("a plan");
        plan.steps.iter().find_map(|step| match &step.action {
            Action::Resource(ResourceStep::Rds(RdsStep::SetAside { former })) => Some(former.aside.clone()),
            _ => None,
        })
    };
    let first = moved();
    let mut again = moved();
    again.generation = Generation(5);
    assert_eq!(aside(&first), aside(&again));
    let mut later = moved();
    if let Some(authority) = later.authority.get_mut(&region(EAST)) {
        authority.generation = Generation(7);
    }
    assert_ne!(aside(&first), aside(&later));
}

#[test]
fn a_service_that_writes_everywhere_or_stores_nothing_needs_no_protection() {
    let multi = Service { manifest: Manifest { writer: WriterMode::Multi, ..moved().manifest }, ..moved() };
    let mut stateless = moved();
    stateless.manifest.resources.retain(|resource| !matches!(resource.kind, ResourceSpec::Rds(_)));
    for service in [multi, stateless] {
        let refused = plan_protect(&service, None).expect_err("nothing to do").to_string();
        assert!(refused.contains("nothing to protect"), "{refused}");
    }
}
