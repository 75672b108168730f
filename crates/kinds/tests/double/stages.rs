use mesh_core::kinds::api_gateway::{StageStep, Throttle};
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::plan::{Action, ResourceStep};
use mesh_double::WorldFile;
use serde_json::{Value, json};

use super::harness::{Harness, job};

const API: &str = "awest12345";
const LIMITS: Throttle = Throttle { rate: 1000, burst: 500 };

fn fence() -> Job {
    let action =
        Action::Resource(ResourceStep::ApiGateway(StageStep::Fence { api: API.to_owned(), stage: "prod".to_owned() }));
    job("api-gateway-fence-web", "7.8", action)
}

fn unfence() -> Job {
    let action = Action::Resource(ResourceStep::ApiGateway(StageStep::Unfence {
        api: API.to_owned(),
        stage: "prod".to_owned(),
        limits: LIMITS,
    }));
    job("api-gateway-unfence-web", "9.2", action)
}

/// A stage with limits, one route of its own, and a variable.
fn serving(file: &mut WorldFile) {
    let api = file.apis.iter_mut().find(|api| api.id == API).expect("it is shipped");
    let stage = json!({
        "default": { "rate": 800.5, "burst": 400, "metrics": true },
        "routes": { "POST /orders": { "rate": 20, "burst": 10, "metrics": false } },
        "variables": { "color": "blue" },
    });
    api.stages.insert("prod".to_owned(), serde_json::from_value(stage).expect("a stage"));
}

impl Harness {
    fn stage(&self) -> Value {
        self.double.double.world(|world| {
            let key = ("us-west-2".to_owned(), API.to_owned());
            let stage = world.apigateway.apis[&key].stages["prod"].clone();
            json!({ "default": stage.default, "routes": stage.routes, "variables": stage.variables })
        })
    }

    /// Edits the stage as an external client.
    fn edit(&self, change: impl FnOnce(&mut mesh_double::apigateway::Stage)) {
        self.double.double.world(|world| {
            let key = ("us-west-2".to_owned(), API.to_owned());
            let api = world.apigateway.apis.get_mut(&key).expect("it is there");
            change(api.stages.get_mut("prod").expect("it is there"));
        });
    }
}

#[tokio::test]
async fn a_stage_is_fenced_in_one_call_and_unfenced_with_its_former_limits() {
    let harness = Harness::start(serving).await;
    let before = harness.stage();
    let (fenced, calls) = harness.execute(&fence()).await;
    assert!(matches!(calls.as_slice(), [CallResult::Accepted { .. }]), "{calls:?}");
    assert_eq!((fenced["rate"].as_f64(), fenced["burst"].as_i64()), (Some(0.0), Some(0)), "{fenced}");
    assert_eq!(fenced["former"]["default"]["rate"], 800.5, "{fenced}");
    let during = harness.stage();
    assert_eq!(during["routes"]["POST /orders"]["rate"], 0.0, "{during}");
    assert_eq!((&during["default"]["metrics"], &during["variables"]["color"]), (&json!(true), &json!("blue")));
    let (_, calls) = harness.execute(&fence()).await;
    assert!(calls.is_empty(), "it is closed");
    let (_, calls) = harness.execute(&unfence()).await;
    assert!(matches!(calls.as_slice(), [CallResult::Accepted { .. }]), "{calls:?}");
    assert_eq!(harness.stage(), before);
    let (_, calls) = harness.execute(&unfence()).await;
    assert!(calls.is_empty(), "it is open");
}

#[tokio::test]
async fn a_call_with_a_lost_reply_is_verified_before_it_is_repeated() {
    let harness = Harness::start(serving).await;
    let before = harness.stage();
    let lost =
        || harness.fault(json!({ "service": "apigateway", "operation": "UpdateStage", "kind": "timeout-applied" }));
    for job in [fence(), unfence()] {
        let fault = lost();
        let (_, calls) = harness.execute(&job).await;
        assert!(matches!(calls.as_slice(), [CallResult::Unknown { .. }]), "{calls:?}");
        assert_eq!(harness.fired(fault), 1);
    }
    assert_eq!((harness.applied("UpdateStage").len(), harness.stage()), (2, before));
}

#[tokio::test]
async fn a_call_that_never_arrived_is_sent_again() {
    let harness = Harness::start(serving).await;
    let before = harness.stage();
    let body = json!({ "service": "apigateway", "operation": "UpdateStage", "kind": "timeout-not-applied" });
    let fault = harness.fault(body);
    let (_, calls) = harness.execute(&fence()).await;
    assert!(matches!(calls.as_slice(), [CallResult::Unknown { .. }, CallResult::Accepted { .. }]), "{calls:?}");
    assert_eq!(harness.fired(fault), 1);
    harness.execute(&unfence()).await;
    assert_eq!(harness.stage(), before);
}

#[tokio::test]
async fn a_throttled_or_conflicting_call_is_not_applied() {
    let harness = Harness::start(serving).await;
    let throttle = harness.fault(json!({ "service": "apigateway", "operation": "UpdateStage", "kind": "throttle" }));
    let (_, calls) = harness.execute(&fence()).await;
    assert!(matches!(calls.as_slice(), [CallResult::NotApplied { .. }, CallResult::Accepted { .. }]), "{calls:?}");
    let conflict = json!({ "service": "apigateway", "operation": "UpdateStage", "kind": "error",
        "code": "ConflictException", "status": 409 });
    let conflict = harness.fault(conflict);
    let (_, calls) = harness.execute(&unfence()).await;
    assert!(matches!(calls.as_slice(), [CallResult::NotApplied { .. }, CallResult::Accepted { .. }]), "{calls:?}");
    assert_eq!((harness.fired(throttle), harness.fired(conflict)), (1, 1));
}

#[tokio::test]
async fn limits_set_externally_during_the_fence_are_kept() {
    let harness = Harness::start(serving).await;
    harness.execute(&fence()).await;
    harness.edit(|stage| stage.default.rate = Some(5.0));
    harness.edit(|stage| stage.default.burst = Some(5));
    let (_, calls) = harness.execute(&unfence()).await;
    assert_eq!(calls.len(), 1);
    let after = harness.stage();
    assert_eq!((&after["default"]["rate"], &after["default"]["burst"]), (&json!(5.0), &json!(5)), "{after}");
    assert_eq!(after["routes"]["POST /orders"]["rate"], 20.0, "{after}");
    assert_eq!(after["variables"], json!({ "color": "blue" }));
}

#[tokio::test]
async fn an_initially_fenced_stage_gets_the_declared_limits() {
    let harness = Harness::start(|_| {}).await;
    harness.execute(&unfence()).await;
    let after = harness.stage();
    assert_eq!((&after["default"]["rate"], &after["default"]["burst"]), (&json!(1000.0), &json!(500)), "{after}");
}

#[tokio::test]
async fn an_api_other_than_http_needs_a_hook() {
    let harness = Harness::start(serving).await;
    for (api, stage, fragment) in [
        ("rest123456", "prod", "Invalid API identifier"),
        (API, "test", "Invalid stage identifier"),
        ("asocket123", "$default", "it is a WEBSOCKET API"),
    ] {
        let mut other = fence();
        other.action = Action::Resource(ResourceStep::ApiGateway(StageStep::Fence {
            api: api.to_owned(),
            stage: stage.to_owned(),
        }));
        let observation = harness.observe(&other).await;
        let ResourceObservation::Blocked { reason } = &observation else { panic!("{observation:?}") };
        assert!(reason.to_string().contains(fragment) && reason.to_string().contains("`hook`"), "{reason}");
        let check = StageStep::Check { api: api.to_owned(), stage: stage.to_owned() };
        other.action = Action::Resource(ResourceStep::ApiGateway(check));
        assert!(matches!(harness.observe(&other).await, ResourceObservation::Blocked { .. }), "{api}/{stage}");
    }
}
