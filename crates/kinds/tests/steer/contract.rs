//! The rules, in the order in which an operator meets them.

use mesh_core::plan::job::{CallResult, Observation};
use mesh_provider_api::Provider;

use super::stand::{Stand, a, cname};

pub async fn a_name_is_moved_only_with_its_token(stand: &Stand) {
    let wanted = [a(5, "192.0.2.2")];
    assert_blocked(&stand.look(&wanted).await, "has no fencing token");
    assert_blocked(&stand.observe(&stand.replace("7.1", &wanted)).await, "has no fencing token");
    stand.set_up().await;
    let before = stand.answers().await;
    let seen = stand.look(&wanted).await;
    assert!(matches!(seen, Observation::Satisfied { .. }), "{seen:?}");
    assert_eq!(stand.answers().await, before, "a look changes nothing");
    let read_back = stand.carry_out(&stand.replace("7.1", &wanted)).await;
    assert_eq!(read_back["token"], "7.1");
    assert_eq!(stand.answers().await, ["192.0.2.2"]);
}

pub async fn a_late_change_of_an_older_generation_is_refused_by_the_server(stand: &Stand) {
    stand.set_up().await;
    let (old, new) = (stand.replace("7.1", &[a(5, "192.0.2.2")]), stand.replace("8.1", &[a(5, "192.0.2.3")]));
    let before = stand.ready(&old).await;
    stand.carry_out(&new).await;
    let late = stand.providers.call(&old, &before).await;
    assert!(matches!(late, CallResult::NotApplied { .. }), "{late:?}");
    assert_eq!(stand.answers().await, ["192.0.2.3"]);
    let seen = stand.observe(&old).await;
    assert!(matches!(seen, Observation::Superseded { .. }), "{seen:?}");
}

pub async fn a_change_whose_reply_was_lost_is_seen_and_not_made_twice(stand: &Stand) {
    stand.set_up().await;
    let job = stand.replace("7.1", &[a(5, "192.0.2.2")]);
    let before = stand.ready(&job).await;
    let first = stand.providers.call(&job, &before).await;
    assert!(matches!(first, CallResult::Accepted { .. }), "{first:?}");
    let second = stand.providers.call(&job, &before).await;
    assert!(matches!(second, CallResult::NotApplied { .. }), "{second:?}");
    // Whoever goes on knows of no call.
    assert_eq!(stand.carry_out(&job).await["token"], "7.1");
    assert_eq!(stand.answers().await, ["192.0.2.2"]);
}

pub async fn type_and_ttl_change_with_the_answer(stand: &Stand) {
    stand.set_up().await;
    let answers = [
        vec![a(5, "192.0.2.2")],
        vec![a(9, "192.0.2.2")],
        vec![cname(5, "elsewhere.example.net")],
        vec![a(5, "192.0.2.3")],
    ];
    for (intent, wanted) in answers.iter().enumerate() {
        let job = stand.replace(&format!("{}.1", 7 + intent), wanted);
        let read_back = stand.carry_out(&job).await;
        assert_eq!(read_back["sets"], serde_json::to_value(wanted).expect("JSON"));
    }
    assert_eq!(stand.answers().await, ["192.0.2.3"]);
}

pub async fn resolvers_have_followed_only_when_they_answer_the_new_records(stand: &Stand) {
    stand.set_up().await;
    for (token, wanted) in [("7.1", [a(5, "192.0.2.2")]), ("8.1", [cname(5, "Elsewhere.example.net.")])] {
        let seen = stand.resolved(&wanted).await;
        assert!(matches!(&seen, Observation::Pending { note } if note.contains("still answers")), "{seen:?}");
        stand.carry_out(&stand.replace(token, &wanted)).await;
        let seen = stand.resolved(&wanted).await;
        assert!(matches!(seen, Observation::Satisfied { .. }), "{seen:?}");
    }
}

#[track_caller]
pub fn assert_blocked(seen: &Observation, words: &str) {
    let is_so = matches!(seen, Observation::Blocked { reason } if reason.to_string().contains(words));
    assert!(is_so, "blocked with {words:?}, not {seen:?}");
}
