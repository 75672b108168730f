use std::collections::{BTreeMap, BTreeSet};

use crate::fixtures::{EAST, WEST, cluster, region, service, shop};
use crate::kinds::ResourceSpec;
use crate::kinds::postgres::{FenceMethod, PgBouncer, PostgresInstance, Postgresql};
use crate::manifest::{Manifest, Resource};
use crate::model::ids::{Generation, StepId};
use crate::plan::{Plan, PredictedLoss, Reversibility};
use crate::planner::validation::check;
use crate::planner::{LossEvidence, plan_failover, plan_host_checks, plan_rejoin};
use crate::state::Service;

fn server(host: &str) -> PostgresInstance {
    PostgresInstance {
        host: host.to_owned(),
        port: 5432,
        database: "orders".to_owned(),
        user: "mesh".to_owned(),
        password_file: Some("password".to_owned()),
        ca_file: Some("ca.pem".to_owned()),
        data_directory: None,
        fence: None,
        patroni: None,
    }
}

fn ledger() -> Resource {
    let instances = BTreeMap::from([(region(EAST), server("pg.east")), (region(WEST), server("pg.west"))]);
    Resource {
        name: "ledger".to_owned(),
        kind: ResourceSpec::Postgresql(Postgresql { instances, ..Default::default() }),
    }
}

fn plan(resources: Vec<Resource>) -> Plan {
    let manifest = Manifest { resources, ..shop() };
    assert_eq!(check(&manifest), Vec::new());
    let before = cluster().services[&service("shop")].clone();
    let service = Service { manifest, ..before };
    plan_failover(&service, &region(WEST), &LossEvidence::default()).expect("a plan")
}

fn after(plan: &Plan, id: &str) -> BTreeSet<String> {
    let step = plan.step(&StepId::new(id).expect("a name")).unwrap_or_else(|| panic!("no step {id}"));
    step.after.iter().map(ToString::to_string).collect()
}

fn set(ids: &[&str]) -> BTreeSet<String> {
    ids.iter().map(|id| (*id).to_owned()).collect()
}

#[test]
fn a_server_is_checked_fenced_caught_up_granted_and_promoted_in_order() {
    let plan = plan(vec![ledger()]);
    assert_eq!(after(&plan, "postgres-check-replica-ledger"), set(&[]));
    assert_eq!(after(&plan, "postgres-fence-ledger"), set(&["postgres-check-replica-ledger", "route53-check-api"]));
    assert_eq!(after(&plan, "postgres-await-caught-up-ledger"), set(&["postgres-fence-ledger"]));
    assert_eq!(after(&plan, "grant"), set(&["postgres-await-caught-up-ledger"]));
    assert_eq!(after(&plan, "postgres-promote-ledger"), set(&["grant"]));
    assert!(after(&plan, "route53-replace-api").contains("postgres-promote-ledger"), "traffic waits for it");
    let step = |id: &str| plan.step(&StepId::new(id).expect("a name")).expect("it is there");
    assert_eq!(step("postgres-fence-ledger").reversibility, Reversibility::Reversible);
    assert_eq!(step("postgres-fence-ledger").region, region(EAST));
    assert_eq!(step("postgres-promote-ledger").reversibility, Reversibility::OneWay);
    assert_eq!(plan.loss, PredictedLoss::Unknown, "a database whose lag was never measured");
}

#[test]
fn the_grant_waits_until_both_kinds_of_database_are_fenced() {
    let mut resources = shop().resources;
    resources.push(ledger());
    let plan = plan(resources);
    assert_eq!(after(&plan, "grant"), set(&["postgres-await-caught-up-ledger", "rds-await-caught-up-database"]));
    assert_eq!(after(&plan, "rds-promote-database"), set(&["grant"]));
}

#[test]
fn a_region_that_may_write_is_not_rebuilt() {
    let before = cluster().services[&service("shop")].clone();
    let service = Service { manifest: Manifest { resources: vec![ledger()], ..shop() }, ..before };
    let plan = plan_rejoin(&service, &region(WEST)).expect("a plan");
    assert_eq!(after(&plan, "postgres-rejoin-ledger"), set(&[]));
    assert_eq!((plan.from, plan.to), (region(EAST), region(WEST)));
    assert!(plan_rejoin(&service, &region(EAST)).is_err(), "the active region");
    assert!(plan_rejoin(&service, &region("eu-west-1")).is_err());
    let mut two = service.clone();
    let granted = crate::state::Authority { generation: two.generation, state: crate::state::AuthorityState::Granted };
    two.authority.insert(region(WEST), granted);
    assert!(plan_rejoin(&two, &region(WEST)).is_err());
}

#[test]
fn a_manifest_may_not_send_a_password_where_nobody_was_verified_or_name_paths() {
    let problems = |change: &dyn Fn(&mut PostgresInstance)| {
        let mut resource = ledger();
        if let ResourceSpec::Postgresql(Postgresql { instances, .. }) = &mut resource.kind {
            instances.values_mut().for_each(change);
        }
        let manifest = Manifest { resources: vec![resource], ..shop() };
        check(&manifest).into_iter().map(|problem| problem.path).collect::<Vec<String>>()
    };
    let at = |key: &str| format!("resources[0].postgresql.instances.{EAST}.{key}");
    assert!(problems(&|_| {}).is_empty());
    assert!(problems(&|server| server.ca_file = None).contains(&at("tls")));
    assert!(problems(&|server| server.password_file = Some("../secret".to_owned())).contains(&at("password-file")));
    assert!(problems(&|server| server.ca_file = Some("/etc/ca.pem".to_owned())).contains(&at("tls.ca-file")));
    assert!(problems(&|server| server.data_directory = Some("/var/../etc".to_owned())).contains(&at("data-directory")));
    assert!(!problems(&|server| server.host = "pg".to_owned()).is_empty(), "two regions, one server");
    assert!(problems(&|server| server.port = 0).contains(&at("port")));
}

#[test]
fn every_host_and_pool_is_checked_once_whatever_the_fence() {
    let manifest = Manifest { resources: vec![pooled("ledger", 1)], ..shop() };
    let plans = plan_host_checks(&manifest, &region(WEST), Generation(1));
    let steps = plans.iter().flat_map(|plan| &plan.steps);
    let checks: Vec<_> = steps.map(|step| (step.action.name(), step.region.as_str())).collect();
    assert_eq!(checks, [("postgres-check-host", EAST), ("postgres-check-host", WEST), ("pgbouncer-check", EAST)]);
}

#[test]
fn pools_that_fit_in_no_plan_are_refused_with_the_manifest() {
    let problems = |resources| check(&Manifest { resources, ..shop() });
    let largest = || pooled(&"a".repeat(32), 8);
    assert_eq!(problems(vec![largest()]), []);
    assert!(plan(vec![largest()]).steps.len() > 16, "the longest name gives valid step ids");
    let refused = problems(vec![largest(), pooled("b", 8)]);
    assert!(refused.iter().any(|problem| problem.message.starts_with("a switchover would have")), "{refused:?}");
}

fn pooled(name: &str, pools: u16) -> Resource {
    let instance = |at: &str| PostgresInstance {
        data_directory: Some("/pg".to_owned()),
        fence: Some(FenceMethod::ConnectionLimit),
        ..server(&format!("{name}.{at}"))
    };
    let pool = |port| PgBouncer {
        region: region(EAST),
        host: name.to_owned(),
        port,
        user: "mesh".to_owned(),
        password_file: None,
        ca_file: None,
        databases: vec!["app".to_owned()],
        config_file: "/etc/pgbouncer/databases.ini".to_owned(),
        drain_timeout: std::time::Duration::from_secs(5),
    };
    let instances = [EAST, WEST].map(|at| (region(at), instance(at))).into();
    let kind = ResourceSpec::Postgresql(Postgresql {
        synchronous: None,
        instances,
        pgbouncers: (1..=pools).map(pool).collect(),
    });
    Resource { name: name.to_owned(), kind }
}
