use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::fixtures::{EAST, WEST, cluster, region, service, shop};
use crate::kinds::api_gateway::{ApiStage, StageStep, Throttle};
use crate::manifest::{Fence, Fencing, Manifest, StandbyServes, Variant, WriterMode};
use crate::model::ids::StepId;
use crate::plan::shift::{self, Shares};
use crate::plan::{Action, Plan, ResourceStep, Reversibility, Step};
use crate::planner::validation::check;
use crate::planner::{LossEvidence, plan_failover, plan_shift};
use crate::state::Service;

fn stage(api: &str) -> ApiStage {
    ApiStage { api: api.to_owned(), stage: "prod".to_owned(), limits: Throttle { rate: 1000, burst: 500 } }
}

fn throttle(name: &str) -> Fence {
    let stages = BTreeMap::from([(region(EAST), stage("aeast")), (region(WEST), stage("awest"))]);
    Fence::ApiGatewayThrottle { name: name.to_owned(), stages }
}

fn manifest(fences: Vec<Fence>) -> Manifest {
    Manifest { fence: Fencing { fences, ..Fencing::default() }, ..shop() }
}

fn plan(manifest: Manifest) -> Plan {
    let before = cluster().services[&service("shop")].clone();
    plan_failover(&Service { manifest, ..before }, &region(WEST), &LossEvidence::default()).expect("a plan")
}

fn step<'p>(plan: &'p Plan, id: &str) -> &'p Step {
    plan.step(&StepId::new(id).expect("a name")).unwrap_or_else(|| panic!("no step {id}"))
}

fn names(steps: &BTreeSet<StepId>) -> Vec<&str> {
    steps.iter().map(StepId::as_str).collect()
}

#[test]
fn requests_stop_beside_the_fence_and_are_admitted_after_the_promotion() {
    let plan = plan(manifest(vec![throttle("web")]));
    let (block, admit) = (step(&plan, "api-gateway-fence-web"), step(&plan, "api-gateway-unfence-web"));
    assert_eq!((&block.region, &admit.region), (&region(EAST), &region(WEST)));
    assert_eq!(block.after, step(&plan, "rds-fence-database").after, "beside the fence, not before or behind it");
    assert_eq!(
        names(&step(&plan, "grant").after),
        ["api-gateway-fence-web", "rds-await-caught-up-database"],
        "the grant waits for both"
    );
    assert_eq!(names(&admit.after), ["grant", "rds-promote-database"]);
    assert!(step(&plan, "route53-replace-api").after.contains(&admit.id), "traffic waits for it");
    assert!(admit.action.enables_writes() && !block.action.enables_writes());
    let [Some(undo), Some(block_again)] = [&block.undo, &admit.undo] else { panic!("both can be undone") };
    assert!(
        matches!(undo, Action::Resource(ResourceStep::ApiGateway(StageStep::Unfence { api, .. })) if api == "aeast")
    );
    assert!(
        matches!(block_again, Action::Resource(ResourceStep::ApiGateway(StageStep::Fence { api, .. })) if api == "awest")
    );
    assert_eq!(block.reversibility, Reversibility::Reversible);
    assert!(
        plan.warnings.iter().any(|text| text.contains("does not prove that the region is fenced")),
        "{:?}",
        plan.warnings
    );
}

#[test]
fn a_throttle_brings_no_leases() {
    assert!(!manifest(vec![throttle("web")]).fence.is_leased());
    let reaction = Duration::from_secs(5);
    assert!(manifest(vec![throttle("web"), Fence::LeaseEndpoint { reaction }]).fence.is_leased());
}

#[test]
fn a_throttle_is_no_fence_of_its_own() {
    assert_eq!(check(&manifest(vec![throttle("web")])), Vec::new(), "the database's own fence is beside it");
    let bare = |fences| Manifest { resources: Vec::new(), ..manifest(fences) };
    let messages = |manifest: &Manifest| -> Vec<(String, String)> {
        check(manifest).into_iter().map(|problem| (problem.path, problem.message)).collect()
    };
    let problems = messages(&bare(vec![throttle("web")]));
    assert!(
        problems.iter().any(|(path, text)| path == "fence[0].api-gateway-throttle" && text.contains("not enough")),
        "{problems:?}"
    );
    let reaction = Duration::from_secs(5);
    assert_eq!(messages(&bare(vec![throttle("web"), Fence::LeaseEndpoint { reaction }])), []);
    assert_eq!(messages(&bare(vec![throttle("web"), Fence::Hook { name: "stop".to_owned() }])), []);
}

#[test]
fn a_throttle_names_stages_as_api_gateway_does() {
    let with = |change: &dyn Fn(&mut ApiStage)| {
        let mut api_stage = stage("a1b2c3d4e5");
        change(&mut api_stage);
        let stages = BTreeMap::from([(region(EAST), api_stage)]);
        let problems = check(&manifest(vec![Fence::ApiGatewayThrottle { name: "web".to_owned(), stages }]));
        problems.into_iter().map(|problem| problem.path).collect::<Vec<_>>()
    };
    let at = |key: &str| vec![format!("fence[0].api-gateway-throttle.stages.us-east-1.{key}")];
    assert_eq!(with(&|_| {}), Vec::<String>::new());
    assert_eq!(with(&|stage| stage.stage = "$default".to_owned()), Vec::<String>::new());
    assert_eq!(with(&|stage| stage.api = "https://a1b2.execute-api".to_owned()), at("api"));
    assert_eq!(with(&|stage| stage.stage = "prod/v1".to_owned()), at("stage"));
    assert_eq!(with(&|stage| stage.limits.rate = 0), at("rate"));
    let elsewhere = BTreeMap::from([(region("eu-west-1"), stage("a1"))]);
    let twice = [throttle("web"), Fence::ApiGatewayThrottle { name: "web".to_owned(), stages: elsewhere }];
    let paths: BTreeSet<String> = check(&manifest(twice.to_vec())).into_iter().map(|problem| problem.path).collect();
    assert!(paths.contains("fence[1].api-gateway-throttle.name"), "{paths:?}");
    assert!(paths.contains("fence[1].api-gateway-throttle.stages.eu-west-1"), "{paths:?}");
}

#[test]
fn a_service_that_every_region_writes_is_not_throttled() {
    let multi = Manifest { writer: WriterMode::Multi, resources: Vec::new(), ..manifest(vec![throttle("web")]) };
    assert!(check(&multi).iter().any(|problem| problem.path == "fence"));
    let plan = plan(multi);
    assert!(plan.steps.iter().all(|step| !step.id.as_str().starts_with("api-gateway")), "{:?}", plan.steps);
}

#[test]
fn the_stage_of_the_target_is_checked_before_the_fence() {
    let plan = plan(manifest(vec![throttle("web")]));
    let preflight = step(&plan, "api-gateway-check-web");
    assert_eq!(preflight.region, region(WEST));
    assert!(step(&plan, "api-gateway-fence-web").after.contains(&preflight.id));
}

#[test]
fn no_traffic_is_shifted_to_a_throttled_standby() {
    for (fences, is_allowed) in [(Vec::new(), true), (vec![throttle("web")], false)] {
        let manifest = Manifest { standby_serves: StandbyServes::Reads, ..manifest(fences) };
        let current = Service { manifest, ..cluster().services[&service("shop")].clone() };
        assert_eq!(plan_shift(&current, &Shares::split(WEST, 10, EAST)).is_ok(), is_allowed);
    }
}

#[test]
fn traffic_is_not_shifted_to_a_standby_with_a_throttle() {
    let mut manifest = Manifest { standby_serves: StandbyServes::Everything, ..manifest(vec![throttle("web")]) };
    let answers = manifest.traffic[0].active[&region(EAST)].clone();
    manifest.traffic[0].variants.insert("green".to_owned(), Variant { region: region(EAST), answers });
    let shift_to = |to: &str, active: &str| shift::check(&manifest, &region(active), &Shares::all_to(to));
    for (to, active, standby) in [(EAST, EAST, WEST), ("green", EAST, WEST), (WEST, WEST, EAST)] {
        assert_eq!(shift_to(to, active), Ok(()));
        let reason = shift_to(to, standby).expect_err("its stage may be closed");
        assert!(reason.contains("the fence web can block all requests"), "{reason}");
    }
}
