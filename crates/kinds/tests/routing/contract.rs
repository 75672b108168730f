//! The rules, in the order in which an operator meets them.

use mesh_core::plan::job::{CallResult, ResourceObservation};
use mesh_provider_api::Provider;

use super::harness::{Harness, a, cname};

pub async fn a_name_is_moved_only_with_its_token(harness: &Harness) {
    let desired = [a(5, "192.0.2.2")];
    assert_blocked(&stand.preflight(&desired).await, "has no fencing token");
    assert_blocked(&stand.observe(&stand.replace("7.1", &desired)).await, "has no fencing token");
    stand.set_up().await;
    let before = stand.answers().await;
    let observation = stand.preflight(&desired).await;
    assert!(matches!(observation, ResourceObservation::Satisfied { .. }), "{observation:?}");
    assert_eq!(stand.answers().await, before, "a look changes nothing");
    let read_back = stand.execute(&stand.replace("7.1", &desired)).await;
    assert_eq!(read_back["token"], "7.1");
    assert_eq!(stand.answers().await, ["192.0.2.2"]);
}

pub async fn a_late_change_of_an_older_generation_is_refused_by_the_server(harness: &Harness) {
    stand.set_up().await;
    let (old, new) = (stand.replace("7.1", &[a(5, "192.0.2.2")]), stand.replace("8.1", &[a(5, "192.0.2.3")]));
    let before = stand.call_params(&old).await;
    stand.execute(&new).await;
    let late = stand.providers.call(&old, &before).await;
    assert!(matches!(late, CallResult::NotApplied { .. }), "{late:?}");
    assert_eq!(stand.answers().await, ["192.0.2.3"]);
    let observation = stand.observe(&old).await;
    assert!(matches!(observation, ResourceObservation::Superseded { .. }), "{observation:?}");
}

pub async fn a_change_whose_reply_was_lost_is_seen_and_not_made_twice(harness: &Harness) {
    stand.set_up().await;
    let job = stand.replace("7.1", &[a(5, "192.0.2.2")]);
    let before = stand.call_params(&job).await;
    let first = stand.providers.call(&job, &before).await;
    assert!(matches!(first, CallResult::Accepted { .. }), "{first:?}");
    let second = stand.providers.call(&job, &before).await;
    assert!(matches!(second, CallResult::NotApplied { .. }), "{second:?}");
    // Whoever goes on knows of no call.
    assert_eq!(stand.execute(&job).await["token"], "7.1");
    assert_eq!(stand.answers().await, ["192.0.2.2"]);
}

pub async fn type_and_ttl_change_with_the_answer(harness: &Harness) {
    stand.set_up().await;
    let answers = [
        vec![a(5, "192.0.2.2")],
        vec![a(9, "192.0.2.2")],
        vec![cname(5, "elsewhere.example.net")],
        vec![a(5, "192.0.2.3")],
    ];
    for (intent, desired) in answers.iter().enumerate() {
        let job = stand.replace(&format!("{}.1", 7 + intent), desired);
        let read_back = stand.execute(&job).await;
        assert_eq!(read_back["sets"], serde_json::to_value(desired).expect("JSON"));
    }
    assert_eq!(stand.answers().await, ["192.0.2.3"]);
}

pub async fn resolvers_have_followed_only_when_they_answer_the_new_records(harness: &Harness) {
    stand.set_up().await;
    for (token, desired) in [("7.1", [a(5, "192.0.2.2")]), ("8.1", [cname(5, "Elsewhere.example.net.")])] {
        let observation = stand.observe_resolvers(&desired).await;
        assert!(
            matches!(&observation, ResourceObservation::Pending { note } if note.contains("still answers")),
            "{observation:?}"
        );
        stand.execute(&stand.replace(token, &desired)).await;
        let observation = stand.observe_resolvers(&desired).await;
        assert!(matches!(observation, ResourceObservation::Satisfied { .. }), "{observation:?}");
    }
}

#[track_caller]
pub fn assert_blocked(observation: &ResourceObservation, fragment: &str) {
    let is_blocked =
        matches!(observation, ResourceObservation::Blocked { reason } if reason.to_string().contains(fragment));
    assert!(is_blocked, "blocked with {fragment:?}, not {observation:?}");
}
