use crate::fixtures::{self, EAST, WEST, cluster, region, service};
use crate::kinds::dns::DnsStep;
use crate::manifest::{Routing, RoutingPolicy, TrafficRecord};
use crate::plan::{Action, Plan, ResourceStep};
use crate::planner::validation::check;
use crate::planner::{LossEvidence, is_reproducible, plan_failover, plan_traffic_repair, plan_traffic_setup};
use crate::state::Service;

fn health_routed() -> Service {
    let service = cluster().services.remove(&service("shop")).expect("the service");
    Service { manifest: fixtures::health_routed(), ..service }
}

fn calls_route53(plan: &Plan) -> bool {
    plan.steps.iter().any(|step| step.action.name().starts_with("route53"))
}

#[test]
fn a_health_routed_failover_neither_calls_route_53_nor_warns_of_it() {
    let service = health_routed();
    assert_eq!(check(&service.manifest), Vec::new());
    let plan = plan_failover(&service, &region(WEST), &LossEvidence::default()).expect("a plan");
    assert!(!calls_route53(&plan));
    assert!(!plan.warnings.iter().any(|warning| warning.contains("control plane")), "{:?}", plan.warnings);
    let step = |name: &str| plan.steps.iter().find(|step| step.id.as_str() == name).expect("the step");
    assert!(step("health-routing-check-api").after.is_empty());
    let after = &step("health-routing-switch-api").after;
    assert!(after.iter().any(|id| id.as_str().starts_with("rds-promote")), "{after:?}");
    assert_eq!(is_reproducible(&service, &plan), Ok(true));
}

#[test]
fn setup_creates_and_verifies_one_health_check_per_region_before_using_it() {
    let mut service = health_routed();
    let mut second = service.manifest.traffic[0].clone();
    (second.name, second.record) = ("www".to_owned(), "www.shop.example.com".to_owned());
    service.manifest.traffic.push(second);
    let plan = plan_traffic_setup(&service).expect("a plan");
    let ids: Vec<&str> = plan.steps.iter().map(|step| step.id.as_str()).collect();
    assert_eq!(ids, ["health-check-us-east-1", "health-check-us-west-2", "route53-set-up-api", "route53-set-up-www"]);
    let Action::Resource(ResourceStep::Dns(DnsStep::Route53HealthCheck { url, passes, .. })) = &plan.steps[0].action
    else {
        panic!("a health check")
    };
    assert_eq!((url.as_str(), *passes), ("http://east.example.com:9184/v1/traffic/shop/us-east-1", true));
    assert!(matches!(
        &plan.steps[1].action,
        Action::Resource(ResourceStep::Dns(DnsStep::Route53HealthCheck { passes: false, .. }))
    ));
    let Action::Resource(ResourceStep::Dns(DnsStep::Route53SetUp { sets, health_check_steps, .. })) =
        &plan.steps[2].action
    else {
        panic!("a setup")
    };
    let roles: Vec<_> = sets.iter().map(|set| (set.set_identifier.as_deref(), set.routing)).collect();
    assert_eq!(roles, [(Some(EAST), RoutingPolicy::FailoverPrimary), (Some(WEST), RoutingPolicy::FailoverSecondary)]);
    assert_eq!(health_check_steps.len(), 2);
    assert_eq!(plan.steps[2].after.len(), 2);
    let price = plan.warnings.first().expect("the price");
    assert!(price.contains("2 health checks cost $3.00") && price.contains("$5.50"), "{price}");
    assert!(price.contains("ARC costs $1,825"), "{price}");
    assert_eq!(plan_traffic_repair(&service).expect("a plan").steps, plan.steps);
}

#[test]
fn a_health_routed_name_cannot_be_shifted() {
    let service = health_routed();
    let shares = crate::plan::shift::Shares::split(WEST, 10, EAST);
    let refused = crate::planner::plan_shift(&service, &shares).expect_err("health checks know no shares");
    assert!(refused.to_string().contains("follows health checks"), "{refused}");
}

#[test]
fn an_rfc2136_name_is_checked_first_and_changed_after_the_promotion() {
    let service = Service { manifest: fixtures::with_external_dns(Routing::Rfc2136), ..health_routed() };
    assert_eq!(check(&service.manifest), Vec::new());
    let plan = plan_failover(&service, &region(WEST), &LossEvidence::default()).expect("a plan");
    assert!(!calls_route53(&plan));
    assert!(!plan.warnings.iter().any(|warning| warning.contains("Route 53")), "{:?}", plan.warnings);
    let step = |name: &str| plan.steps.iter().find(|step| step.id.as_str() == name).expect("the step");
    assert!(step("dns-check-api").after.is_empty());
    let replace = step("dns-replace-api");
    assert!(replace.after.iter().any(|id| id.as_str().starts_with("rds-promote")), "{:?}", replace.after);
    assert!(
        matches!(&replace.undo, Some(Action::Resource(ResourceStep::Dns(DnsStep::DnsReplace { sets, .. }))) if *sets == service.manifest.traffic[0].active[&region(EAST)])
    );
    assert_eq!(is_reproducible(&service, &plan), Ok(true));
    let names = |plan: Plan| plan.steps.iter().map(|step| step.id.to_string()).collect::<Vec<_>>();
    assert_eq!(names(plan_traffic_setup(&service).expect("a plan")), ["dns-create-token-api"]);
    assert_eq!(names(plan_traffic_repair(&service).expect("a plan")), ["dns-replace-api"]);
    let shares = crate::plan::shift::Shares::split(WEST, 10, EAST);
    let refused = crate::planner::plan_shift(&service, &shares).expect_err("it knows no weights");
    assert!(refused.to_string().contains("does not support weights"), "{refused}");
    assert!(refused.to_string().contains("routing: mesh-dns"), "it names a way that can shift: {refused}");
}

#[test]
fn route_53_features_are_refused_for_another_server() {
    let validate = |change: &dyn Fn(&mut TrafficRecord)| {
        let mut manifest = fixtures::with_external_dns(Routing::Rfc2136);
        manifest.traffic.iter_mut().for_each(change);
        check(&manifest)
    };
    let alias = |record: &mut TrafficRecord| record.active = fixtures::shop().traffic[0].active.clone();
    let zone = |record: &mut TrafficRecord| record.zone_id = "Z0123456789".to_owned();
    let other = |record: &mut TrafficRecord| record.zone_id = "other.example.com".to_owned();
    let apex = |record: &mut TrafficRecord| record.record.clone_from(&record.zone_id);
    for (change, problems) in [(&alias as &dyn Fn(&mut TrafficRecord), 2), (&zone, 1), (&other, 1), (&apex, 0)] {
        let actual = validate(change);
        assert_eq!(actual.len(), problems, "{actual:?}");
    }
}

#[test]
fn health_checks_of_private_addresses_are_discovered_and_verified() {
    let mut service = health_routed();
    let private = [(region(EAST), "10.1.0.10:9184".to_owned()), (region(WEST), "[fd00::7]:9184".to_owned())];
    service.manifest.traffic[0].health_endpoints = private.into();
    assert_eq!(check(&service.manifest), Vec::new());
    let plan = plan_traffic_setup(&service).expect("a plan");
    assert!(plan.steps[..2].iter().all(|step| step.title.starts_with("find the health check")), "{:?}", plan.steps);
    assert_eq!(plan.steps[2].after.len(), 2);
    assert!(matches!(&plan.warnings[..], [only] if only.contains("meshctl generate health-checks")));
}
