//! The rules, in the order in which an operator meets them.

use mesh_core::plan::job::{CallResult, ResourceObservation};
use mesh_provider_api::Provider;

use super::harness::{Harness, a, cname};

pub async fn a_name_is_moved_only_with_its_token(harness: &Harness) {
    let desired = [a(5, "192.0.2.2")];
    assert_blocked(&harness.preflight(&desired).await, "has no fencing token");
    assert_blocked(&harness.observe(&harness.replace("7.1", &desired)).await, "has no fencing token");
    harness.set_up().await;
    let before = harness.answers().await;
    let observation = harness.preflight(&desired).await;
    assert!(matches!(observation, ResourceObservation::Satisfied { .. }), "{observation:?}");
    assert_eq!(harness.answers().await, before, "a check changes nothing");
    let read_back = harness.execute(&harness.replace("7.1", &desired)).await;
    assert_eq!(read_back["token"], "7.1");
    assert_eq!(harness.answers().await, ["192.0.2.2"]);
}

pub async fn a_late_change_of_an_older_generation_is_refused_by_the_server(harness: &Harness) {
    harness.set_up().await;
    let (old, new) = (harness.replace("7.1", &[a(5, "192.0.2.2")]), harness.replace("8.1", &[a(5, "192.0.2.3")]));
    let before = harness.call_params(&old).await;
    harness.execute(&new).await;
    let late = harness.providers.call(&old, &before).await;
    assert!(matches!(late, CallResult::NotApplied { .. }), "{late:?}");
    assert_eq!(harness.answers().await, ["192.0.2.3"]);
    let observation = harness.observe(&old).await;
    assert!(matches!(observation, ResourceObservation::Superseded { .. }), "{observation:?}");
}

pub async fn a_change_whose_reply_was_lost_is_seen_and_not_made_twice(harness: &Harness) {
    harness.set_up().await;
    let job = harness.replace("7.1", &[a(5, "192.0.2.2")]);
    let before = harness.call_params(&job).await;
    let first = harness.providers.call(&job, &before).await;
    assert!(matches!(first, CallResult::Accepted { .. }), "{first:?}");
    let second = harness.providers.call(&job, &before).await;
    assert!(matches!(second, CallResult::NotApplied { .. }), "{second:?}");
    // The agent that resumes the step has no record of the call.
    assert_eq!(harness.execute(&job).await["token"], "7.1");
    assert_eq!(harness.answers().await, ["192.0.2.2"]);
}

pub async fn type_and_ttl_change_with_the_answer(harness: &Harness) {
    harness.set_up().await;
    let answers = [
        vec![a(5, "192.0.2.2")],
        vec![a(9, "192.0.2.2")],
        vec![cname(5, "elsewhere.example.net")],
        vec![a(5, "192.0.2.3")],
    ];
    for (intent, desired) in answers.iter().enumerate() {
        let job = harness.replace(&format!("{}.1", 7 + intent), desired);
        let read_back = harness.execute(&job).await;
        assert_eq!(read_back["sets"], serde_json::to_value(desired).expect("JSON"));
    }
    assert_eq!(harness.answers().await, ["192.0.2.3"]);
}

pub async fn resolvers_have_followed_only_when_they_answer_the_new_records(harness: &Harness) {
    harness.set_up().await;
    for (token, desired) in [("7.1", [a(5, "192.0.2.2")]), ("8.1", [cname(5, "Elsewhere.example.net.")])] {
        let observation = harness.observe_resolvers(&desired).await;
        assert!(
            matches!(&observation, ResourceObservation::Pending { note } if note.contains("still answers")),
            "{observation:?}"
        );
        harness.execute(&harness.replace(token, &desired)).await;
        let observation = harness.observe_resolvers(&desired).await;
        assert!(matches!(observation, ResourceObservation::Satisfied { .. }), "{observation:?}");
    }
}

#[track_caller]
pub fn assert_blocked(observation: &ResourceObservation, fragment: &str) {
    let is_blocked =
        matches!(observation, ResourceObservation::Blocked { reason } if reason.to_string().contains(fragment));
    assert!(is_blocked, "blocked with {fragment:?}, not {observation:?}");
}
