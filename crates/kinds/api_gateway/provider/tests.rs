//! Rules of the actions on stages, as tables over plain values.

use std::collections::BTreeMap;

use mesh_core::kinds::api_gateway::{StageStep, Throttle};
use mesh_core::plan::job::{Job, ResourceObservation};
use mesh_core::plan::{Action, ResourceStep};

use super::client::{Stage, StageUpdate, ThrottleLimits};
use super::saved_limits::{SAVED_LIMITS_VARIABLE, SavedLimits};
use super::{CallParams, decide};
use crate::tests::test_jobs;

const UNSET: ThrottleLimits = ThrottleLimits { rate: None, burst: None, metrics: None };
const ZERO: ThrottleLimits = ThrottleLimits { rate: Some(0.0), burst: Some(0), metrics: None };

fn limits(rate: f64, burst: i32) -> ThrottleLimits {
    ThrottleLimits { rate: Some(rate), burst: Some(burst), metrics: None }
}

fn stage(default: ThrottleLimits, routes: &[(&str, ThrottleLimits)]) -> Stage {
    let routes = routes.iter().map(|(key, limits)| ((*key).to_owned(), *limits)).collect();
    Stage { protocol: "HTTP".to_owned(), default, routes, variables: BTreeMap::new() }
}

fn fence() -> Job {
    let action =
        Action::Resource(ResourceStep::ApiGateway(StageStep::Fence { api: "a1".to_owned(), stage: "prod".to_owned() }));
    test_jobs::job("api-gateway-fence-web", action)
}

/// Generation of the jobs of these tests.
const GENERATION: u64 = 7;

fn unfence() -> Job {
    let limits = Throttle { rate: 100, burst: 50 };
    let action = Action::Resource(ResourceStep::ApiGateway(StageStep::Unfence {
        api: "a1".to_owned(),
        stage: "prod".to_owned(),
        limits,
    }));
    test_jobs::job("api-gateway-unfence-web", action)
}

fn kind(job: &Job, current: &Stage) -> &'static str {
    test_jobs::kind(&decide(job, current))
}

fn change(job: &Job, current: &Stage) -> StageUpdate {
    match decide(job, current) {
        ResourceObservation::Ready { before } => {
            serde_json::from_str::<CallParams>(&before).expect("as it was written").to
        }
        other => panic!("it cannot be called: {other:?}"),
    }
}

/// The stage after the update.
fn apply(current: &Stage, change: &StageUpdate) -> Stage {
    let mut stage = current.clone();
    stage.default = change.default;
    stage.routes.extend(change.routes.clone());
    if let Some((name, value)) = &change.variable {
        stage.variables.remove(name);
        if !value.is_empty() {
            stage.variables.insert(name.clone(), value.clone());
        }
    }
    stage
}

fn saved_limits(current: &Stage) -> Option<SavedLimits> {
    current.variables.get(SAVED_LIMITS_VARIABLE).map(|text| SavedLimits::decode(text).expect("ours"))
}

#[test]
fn a_stage_is_fenced_when_every_limit_is_0() {
    for (current, expected) in [
        (stage(UNSET, &[]), "ready"),
        (stage(limits(100.0, 50), &[]), "ready"),
        (stage(limits(0.0, 50), &[]), "ready"),
        (stage(limits(0.5, 0), &[]), "ready"),
        (stage(ZERO, &[("GET /a", limits(1.0, 1))]), "ready"),
        (stage(ZERO, &[("GET /a", UNSET)]), "ready"),
        (stage(ZERO, &[("GET /a", ZERO)]), "satisfied"),
        (stage(ZERO, &[]), "satisfied"),
        (Stage { protocol: "WEBSOCKET".to_owned(), ..stage(UNSET, &[]) }, "blocked"),
    ] {
        assert_eq!(kind(&fence(), &current), expected, "{current:?}");
    }
}

#[test]
fn an_unfence_restores_exactly_the_former_limits() {
    let metrics = ThrottleLimits { metrics: Some(true), ..limits(1000.0, 500) };
    let before = stage(metrics, &[("GET /a", limits(2.5, 5)), ("POST /b", ZERO)]);
    let fenced = apply(&before, &change(&fence(), &before));
    assert!(fenced.default.is_zero() && fenced.routes.values().all(ThrottleLimits::is_zero), "{fenced:?}");
    assert_eq!(fenced.default.metrics, Some(true), "what is no limit stays");
    assert_eq!(kind(&fence(), &fenced), "satisfied");
    let unfenced = apply(&fenced, &change(&unfence(), &fenced));
    assert_eq!(unfenced, before);
    assert_eq!(kind(&unfence(), &unfenced), "satisfied");
}

#[test]
fn where_there_was_no_limit_the_declared_one_is_set() {
    let before = stage(UNSET, &[("GET /a", UNSET)]);
    let fenced = apply(&before, &change(&fence(), &before));
    let unfenced = apply(&fenced, &change(&unfence(), &fenced));
    assert_eq!(unfenced, stage(limits(100.0, 50), &[("GET /a", limits(100.0, 50))]));
    let initially_fenced = stage(ZERO, &[("GET /a", ZERO)]);
    let unfenced = apply(&initially_fenced, &change(&unfence(), &initially_fenced));
    assert_eq!(unfenced, stage(limits(100.0, 50), &[("GET /a", ZERO)]), "a route that somebody closed stays so");
}

#[test]
fn limits_changed_after_the_fence_are_neither_overwritten_nor_lost() {
    let before = stage(limits(1000.0, 500), &[("GET /a", limits(10.0, 5))]);
    let mut fenced = apply(&before, &change(&fence(), &before));
    fenced.routes.insert("GET /a".to_owned(), limits(3.0, 3));
    fenced.routes.insert("GET /new".to_owned(), limits(4.0, 4));
    let unfenced = apply(&fenced, &change(&unfence(), &fenced));
    let routes = [("GET /a", limits(3.0, 3)), ("GET /new", limits(4.0, 4))];
    assert_eq!(unfenced, stage(limits(1000.0, 500), &routes), "theirs stay");

    assert_eq!(kind(&fence(), &fenced), "ready", "it lets requests through again");
    let refenced = apply(&fenced, &change(&fence(), &fenced));
    let unfenced = apply(&refenced, &change(&unfence(), &refenced));
    assert_eq!(unfenced, stage(limits(1000.0, 500), &routes), "and are put back, too");
}

#[test]
fn an_older_run_does_not_lift_a_newer_fence() {
    let before = stage(limits(1000.0, 500), &[]);
    let newer = Job { token: "8.1".parse().expect("a token"), ..fence() };
    let fenced = apply(&before, &change(&newer, &before));
    assert_eq!(saved_limits(&fenced).map(|saved| saved.generation), Some(GENERATION + 1));
    assert_eq!((kind(&unfence(), &fenced), kind(&fence(), &fenced)), ("superseded", "superseded"));
}

#[test]
fn a_newer_run_takes_over_an_existing_fence() {
    let before = stage(limits(1000.0, 500), &[]);
    let fenced = apply(&before, &change(&fence(), &before));
    let newer = Job { token: "8.1".parse().expect("a token"), ..fence() };
    let refenced = apply(&fenced, &change(&newer, &fenced));
    assert_eq!(kind(&newer, &refenced), "satisfied");
    let saved = saved_limits(&refenced).expect("it is there");
    assert_eq!(
        (saved.generation, saved.default),
        (GENERATION + 1, Some(limits(1000.0, 500))),
        "what the first close noted"
    );
}

#[test]
fn the_output_of_a_fence_has_the_former_limits() {
    let before = stage(limits(1000.0, 500), &[("GET /a", limits(10.0, 5))]);
    let fenced = apply(&before, &change(&fence(), &before));
    let ResourceObservation::Satisfied { read_back } = decide(&fence(), &fenced) else { panic!("it is closed") };
    let output: serde_json::Value = serde_json::from_str(&read_back).expect("JSON");
    assert_eq!((output["rate"].as_f64(), output["burst"].as_i64()), (Some(0.0), Some(0)), "{output}");
    assert_eq!(output["former"]["default"]["rate"].as_f64(), Some(1000.0), "{output}");
    assert_eq!(output["former"]["routes"]["GET /a"]["burst"].as_i64(), Some(5), "{output}");
}

#[test]
fn saved_limits_are_a_valid_stage_variable_of_bounded_size() {
    let key = "ANY /caf\u{e9}/{proxy+}";
    let before = stage(limits(0.333, 1), &[(key, limits(1.0, 2)), ("$default", UNSET)]);
    let text = change(&fence(), &before).variable.expect("a note").1;
    assert!(text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)), "{text}");
    assert!(SavedLimits::decode(&text).expect("ours").routes.contains_key(key));
    let names: Vec<String> = (0..200).map(|number| format!("GET /{number}")).collect();
    let many: Vec<(&str, ThrottleLimits)> = names.iter().map(|name| (name.as_str(), limits(1.0, 1))).collect();
    let ResourceObservation::Blocked { reason } = decide(&fence(), &stage(UNSET, &many)) else { panic!("too many") };
    assert!(reason.to_string().contains("200 routes") && reason.to_string().contains("hook"), "{reason}");
}

#[test]
fn a_foreign_stage_variable_is_not_overwritten() {
    let mut current = stage(limits(1000.0, 500), &[]);
    current.variables.insert(SAVED_LIMITS_VARIABLE.to_owned(), "blue".to_owned());
    assert_eq!((kind(&fence(), &current), kind(&unfence(), &current)), ("blocked", "blocked"));
}

#[test]
fn the_preflight_check_accepts_a_fenced_stage_but_no_websocket_api() {
    let step = StageStep::Check { api: "a1".to_owned(), stage: "prod".to_owned() };
    let job = test_jobs::job("api-gateway-check-web", Action::Resource(ResourceStep::ApiGateway(step)));
    assert!(matches!(decide(&job, &stage(ZERO, &[])), ResourceObservation::Satisfied { .. }));
    let websocket = Stage { protocol: "WEBSOCKET".to_owned(), ..stage(UNSET, &[]) };
    assert!(matches!(decide(&job, &websocket), ResourceObservation::Blocked { .. }));
}
