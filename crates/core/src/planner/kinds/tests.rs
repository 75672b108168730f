//! What holds for every kind, and for the plans that they are part of.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::fixtures::{EAST, WEST, cluster, region, service, shop};
use crate::kinds::*;
use crate::manifest::{Manifest, RegionRole, Resource, WriterMode};
use crate::model::ids::{RegionId, StepId};
use crate::plan::{Action, Plan, PredictedLoss, Reversibility};
use crate::planner::validation::check;
use crate::planner::{LossEvidence, plan_failover, plan_fence, plan_reprotect, plan_switchover};
use crate::state::Service;

mod api_gateway;

fn both(east: &str, west: &str) -> BTreeMap<RegionId, String> {
    BTreeMap::from([(region(EAST), east.to_owned()), (region(WEST), west.to_owned())])
}

fn aurora() -> ResourceSpec {
    ResourceSpec::Aurora(aurora::Aurora { global_cluster: "shop".to_owned(), clusters: both("shop-east", "shop-west") })
}

fn elasticache() -> ResourceSpec {
    let (global_datastore, groups) = ("ldgnf-shop".to_owned(), both("cache-east", "cache-west"));
    ResourceSpec::Elasticache(elasticache::Elasticache { global_datastore, groups })
}

fn auto_scaling() -> ResourceSpec {
    let (groups, percent) = (both("web-east", "web-west"), crate::manifest::Percent(100));
    ResourceSpec::AutoScaling(auto_scaling::AutoScaling { groups, min_capacity: 2, percent })
}

fn lambda() -> ResourceSpec {
    let mappings = both("uuid-east", "uuid-west").into_iter().map(|(region, uuid)| (region, BTreeSet::from([uuid])));
    ResourceSpec::LambdaEventSource(lambda::LambdaEventSource { mappings: mappings.collect() })
}

fn table(regions: &[&str]) -> ResourceSpec {
    let regions = regions.iter().map(|name| region(name)).collect();
    ResourceSpec::DynamodbGlobalTable(dynamodb::DynamodbGlobalTable { table: "orders".to_owned(), regions })
}

fn eks_cluster() -> eks::EksCluster {
    eks::EksCluster {
        cluster: "shop".to_owned(),
        node_group: Some("nodes".to_owned()),
        nodes: Some(eks::NodeScaling { min: 4, max: 20, desired: 8 }),
        namespace: "web".to_owned(),
        replicas: 4,
        deployments: [("api".to_owned(), 6), ("worker.v2".to_owned(), 2)].into(),
    }
}

fn eks(cluster: eks::EksCluster) -> ResourceSpec {
    ResourceSpec::Eks(eks::Eks { clusters: [(region(WEST), cluster)].into() })
}

fn ecs() -> ResourceSpec {
    let service = ecs::EcsService { cluster: "shop".to_owned(), service: "web".to_owned(), tasks: 4 };
    ResourceSpec::Ecs(ecs::Ecs { services: [(region(WEST), service)].into() })
}

fn all() -> Vec<ResourceSpec> {
    let msk = ResourceSpec::Msk(msk::Msk { clusters: both("kafka-east", "kafka-west") });
    vec![table(&[EAST, WEST]), eks(eks_cluster()), ecs(), msk, aurora(), elasticache(), auto_scaling(), lambda()]
}

fn single_writer(resources: Vec<ResourceSpec>) -> Service {
    service_with(WriterMode::Single, resources)
}

fn service_with(writer: WriterMode, resources: Vec<ResourceSpec>) -> Service {
    let resources = resources.into_iter().map(|spec| Resource { name: spec.key().to_owned(), kind: spec });
    let manifest = Manifest { writer, resources: resources.collect(), ..shop() };
    assert_eq!(check(&manifest), Vec::new());
    let before = cluster().services[&service("shop")].clone();
    Service { manifest, ..before }
}

fn after(plan: &Plan, id: &str) -> BTreeSet<String> {
    let step = plan.step(&StepId::new(id).expect("a name")).unwrap_or_else(|| panic!("no step {id}"));
    step.after.iter().map(ToString::to_string).collect()
}

fn set(ids: &[&str]) -> BTreeSet<String> {
    ids.iter().map(|id| (*id).to_owned()).collect()
}

#[test]
fn every_kind_is_read_back_from_what_it_writes_and_its_steps_from_their_names() {
    let (from, to) = (region(EAST), region(WEST));
    let mut names = BTreeSet::new();
    let postgresql =
        ResourceSpec::Postgresql(postgres::Postgresql { instances: BTreeMap::new(), ..Default::default() });
    let all = [all(), vec![shop().resources.remove(0).kind, postgresql]].concat();
    assert_eq!(all.len(), KEYS.len(), "each kind is in this test");
    for spec in all {
        assert_eq!(ResourceSpec::from_fields(spec.key(), &spec.to_fields()).as_ref(), Some(&spec));
        assert_eq!(spec.database().is_some(), spec.writer("db", &from, &to).is_some());
        let templates = spec.templates(&from, &to);
        assert_eq!(templates.is_empty(), spec.database().is_some(), "{} has steps in one way", spec.key());
        for template in &templates {
            let (info, StepDraft { title, action, undo }) = (template.info(), template.draft(None, Duration::ZERO));
            assert!(names.insert(info.name), "{} names two steps", info.name);
            assert_eq!(ResourceStep::from_fields(spec.key(), action.to_fields()).as_ref(), Some(&action));
            let json = serde_json::to_value(Action::from(action.clone())).expect("JSON");
            assert_eq!(json["type"], info.name);
            assert_eq!(serde_json::from_value::<Action>(json).ok(), Some(action.clone().into()));
            let is_undo =
                |name| templates.iter().any(|it| it.info().name == name && it.info().scope == PlanScope::Undo);
            assert!(undo.is_none_or(|undo| is_undo(undo.name())), "{}", info.name);
            let text = format!("{title} {}", action.details(|lag| format!("{lag:?}")));
            assert!(!text.contains(['{', '}']), "{}: {text}", info.name);
            // With the longest name of a resource behind it.
            assert!(info.name.len() + 1 + 32 <= 63 - "second-".len(), "{} is too long", info.name);
        }
    }
}

#[test]
fn aurora_is_switched_over_before_the_grant_and_promoted_after_it() {
    let service = single_writer(vec![aurora()]);
    let plan = plan_failover(&service, &region(WEST), &LossEvidence::default()).expect("a plan");
    assert!(after(&plan, "aurora-switchover-aurora").contains("aurora-check-aurora"));
    assert_eq!(after(&plan, "aurora-await-writer-aurora"), set(&["aurora-switchover-aurora"]));
    assert_eq!(after(&plan, "grant"), set(&["aurora-await-writer-aurora"]));
    assert_eq!(after(&plan, "aurora-promote-aurora"), set(&["grant"]));
    assert!(after(&plan, "route53-replace-api").contains("aurora-promote-aurora"), "traffic waits for it");
    let step = |id: &str| plan.step(&StepId::new(id).expect("a name")).expect("it is there");
    let (switchover, promote) = (step("aurora-switchover-aurora"), step("aurora-promote-aurora"));
    assert_eq!((&switchover.region, switchover.reversibility), (&region(EAST), Reversibility::Reversible));
    assert_eq!((&promote.region, promote.reversibility), (&region(WEST), Reversibility::OneWay));
    assert_eq!(plan.loss, PredictedLoss::Unknown, "a database whose lag was never measured");
}

#[test]
fn an_aurora_switchover_begins_when_the_lag_is_low() {
    let plan = plan_switchover(&single_writer(vec![aurora()]), &region(WEST)).expect("a plan");
    assert!(after(&plan, "aurora-switchover-aurora").contains("aurora-await-lag-aurora"));
}

#[test]
fn a_region_that_was_not_named_as_the_writer_hands_its_cluster_over_to_the_one_that_was() {
    let mut service = single_writer(vec![aurora()]);
    service.active = region(WEST);
    service.manifest.regions.insert(region("eu-central-1"), RegionRole::Standby);
    let plan = plan_fence(&service, &region(EAST)).expect("a plan");
    let Some(Action::Resource(ResourceStep::Aurora(step))) = plan.steps.first().map(|step| &step.action) else {
        panic!("no switchover")
    };
    assert_eq!((&step.from, &step.to), (&region(EAST), &region(WEST)));
}

#[test]
fn aws_makes_the_old_cluster_a_replica_and_reprotect_waits_for_it() {
    let plan = plan_reprotect(&single_writer(vec![aurora()]), Some(&region(WEST))).expect("a plan");
    let steps: Vec<&str> = plan.steps.iter().map(|step| step.id.as_str()).collect();
    assert_eq!(steps, ["aurora-await-replica-aurora"]);
    assert_eq!(plan.steps[0].title, "wait until shop-west replicates from shop-east again");
}

#[test]
fn traffic_waits_for_the_capacity_of_the_target() {
    let service = single_writer(vec![aurora(), auto_scaling()]);
    let plan = plan_failover(&service, &region(WEST), &LossEvidence::default()).expect("a plan");
    let scaled = after(&plan, "auto-scaling-scale-auto-scaling");
    assert!(
        scaled.contains("auto-scaling-check-auto-scaling") && !scaled.contains("grant"),
        "beside the fence: {scaled:?}"
    );
    assert!(after(&plan, "route53-replace-api").contains("auto-scaling-scale-auto-scaling"));
}

#[test]
fn events_are_worked_on_in_one_region_at_a_time() {
    let plan = plan_failover(&single_writer(vec![aurora(), lambda()]), &region(WEST), &LossEvidence::default())
        .expect("a plan");
    assert!(after(&plan, "grant").contains("lambda-disable-lambda-event-source"));
    assert!(after(&plan, "lambda-enable-lambda-event-source").contains("grant"));
    let multi = service_with(WriterMode::Multi, vec![lambda()]);
    let plan = plan_failover(&multi, &region(WEST), &LossEvidence::default()).expect("a plan");
    assert!(after(&plan, "lambda-enable-lambda-event-source").contains("lambda-disable-lambda-event-source"));
}

#[test]
fn a_cache_accepts_writes_after_the_grant_and_before_traffic_comes() {
    let service = single_writer(vec![aurora(), elasticache()]);
    let plan = plan_failover(&service, &region(WEST), &LossEvidence::default()).expect("a plan");
    let cache = after(&plan, "elasticache-failover-elasticache");
    assert!(cache.contains("grant"), "{cache:?}");
    assert!(after(&plan, "route53-replace-api").contains("elasticache-failover-elasticache"));
}

#[test]
fn nodes_and_pods_are_each_restored_from_their_own_preflight_check() {
    let plan =
        plan_failover(&single_writer(vec![aurora(), eks(eks_cluster())]), &region(WEST), &LossEvidence::default())
            .expect("a plan");
    assert_eq!(after(&plan, "kubernetes-scale-eks"), set(&["eks-scale-nodegroup-eks"]));
    for (id, resource, preflight) in [
        ("eks-scale-nodegroup-eks", "eks/us-west-2/shop/nodes", "eks-check-nodegroup-eks"),
        ("kubernetes-scale-eks", "kubernetes/us-west-2/shop/web", "kubernetes-check-eks"),
    ] {
        let step = plan.step(&StepId::new(id).expect("a name")).expect("it is there");
        let Some(Action::Resource(resource_step)) = &step.undo else { panic!("{id} has no undo") };
        assert_eq!(
            (resource_step.resource(&step.region).as_str(), resource_step.to_fields()["baseline_step"].as_str()),
            (resource, Some(preflight))
        );
    }
}

#[test]
fn a_cluster_without_a_node_group_has_no_step_for_nodes() {
    let spec = eks(eks::EksCluster { node_group: None, nodes: None, deployments: BTreeMap::new(), ..eks_cluster() });
    assert_eq!(ResourceSpec::from_fields("eks", &spec.to_fields()).as_ref(), Some(&spec));
    let plan =
        plan_failover(&single_writer(vec![aurora(), spec]), &region(WEST), &LossEvidence::default()).expect("a plan");
    assert!(after(&plan, "kubernetes-scale-eks").contains("kubernetes-check-eks"));
    assert!(plan.steps.iter().all(|step| !step.id.as_str().contains("nodegroup")));
}

#[test]
fn a_table_is_awaited_within_the_objective_if_both_regions_have_it() {
    let wait = StepId::new("dynamodb-await-lag-dynamodb-global-table").expect("a name");
    let planned = |regions: &[&str]| {
        let service = service_with(WriterMode::Multi, vec![table(regions)]);
        plan_failover(&service, &region(WEST), &LossEvidence::default()).expect("a plan").step(&wait).cloned()
    };
    let step = planned(&[EAST, WEST]).expect("a step");
    let Action::Resource(ResourceStep::DynamodbGlobalTable(resource_step)) = &step.action else { panic!("{step:?}") };
    assert_eq!((resource_step.lag_max, step.timeout), (shop().objectives.rpo, shop().policy.gate_timeout));
    assert_eq!(planned(&[WEST]), None);
}

#[test]
fn a_table_is_compared_with_the_region_that_serves() {
    let other_end = |here: &str, active: &str| {
        let check = table(&["a", "b", "c"]).checks(&region(active), &region(here)).first()?.draft(None, Duration::ZERO);
        check.action.to_fields()["from"].as_str().map(region)
    };
    assert_eq!(other_end("c", "b"), Some(region("b")));
    assert_eq!(other_end("b", "b"), Some(region("a")));
    assert_eq!(other_end("elsewhere", "b"), None);
}
