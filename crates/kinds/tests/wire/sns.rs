//! Parsing of SNS responses.

use mesh_core::alerts::notification;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_provider_api::Provider;

use super::jobs;
use super::stub::{Reply, Request, Stub};

fn is_publish(request: &Request) -> bool {
    request.body.contains("Action=Publish")
}

fn topic() -> Reply {
    let body = "<GetTopicAttributesResponse><GetTopicAttributesResult><Attributes/></GetTopicAttributesResult>\
                </GetTopicAttributesResponse>";
    Reply::Text(200, body.to_owned())
}

fn published() -> Reply {
    let body = "<PublishResponse><PublishResult><MessageId>message-1</MessageId></PublishResult></PublishResponse>";
    Reply::Text(200, body.to_owned())
}

#[tokio::test]
async fn a_notification_carries_its_key_as_deduplication_id_attribute_and_last_line() {
    let stub = Stub::start(|request| if is_publish(request) { published() } else { topic() }).await;
    let providers = stub.providers().await;
    let job = jobs::notify("ops.fifo");
    assert!(matches!(providers.observe(&job, None).await, ResourceObservation::Ready { .. }));
    let result = providers.call(&job, "{}").await;
    assert_eq!(result, CallResult::Accepted { reference: "message-1".to_owned() });
    let requests = stub.requests_with("Action=Publish");
    assert_eq!(requests.len(), 1);
    for part in [
        "MessageGroupId=shop",
        "MessageDeduplicationId=shop-g7%2Fsns-notify-ops",
        "MessageAttributes.entry.1.Name=IdempotencyKey",
        "Idempotency-Key%3A%20shop-g7%2Fsns-notify-ops&",
    ] {
        assert!(requests[0].body.contains(part), "{part} in {}", requests[0].body);
    }
    let ResourceObservation::Satisfied { read_back } = providers.observe(&job, Some("message-1")).await else {
        panic!("it went out");
    };
    assert_eq!(read_back, r#"{"message_id":"message-1"}"#);
}

#[tokio::test]
async fn a_notification_without_an_answer_is_repeated_on_a_fifo_topic_alone() {
    for (name, repeated) in [("ops.fifo", true), ("ops", false)] {
        let stub = Stub::start(|request| if is_publish(request) { Reply::Close } else { topic() }).await;
        let providers = stub.providers().await;
        let job = jobs::notify(name);
        let result = providers.call(&job, "{}").await;
        assert!(matches!(result, CallResult::Unknown { .. }), "{result:?}");
        let observed = providers.observe(&job, None).await;
        assert_eq!(matches!(observed, ResourceObservation::Ready { .. }), repeated, "{name}: {observed:?}");
        assert_eq!(matches!(observed, ResourceObservation::Ambiguous { .. }), !repeated, "{name}: {observed:?}");
    }
}

#[tokio::test]
async fn a_notification_that_was_certainly_not_sent_may_be_sent_again() {
    let throttled = "<ErrorResponse><Error><Type>Sender</Type><Code>Throttled</Code><Message>slow</Message></Error>\
                     </ErrorResponse>";
    let stub = Stub::start(move |request| match is_publish(request) {
        true => Reply::Text(429, throttled.to_owned()),
        false => topic(),
    })
    .await;
    let providers = stub.providers().await;
    let job = jobs::notify("ops");
    let result = providers.call(&job, "{}").await;
    assert!(matches!(result, CallResult::NotApplied { .. }), "{result:?}");
    assert!(matches!(providers.observe(&job, None).await, ResourceObservation::Ready { .. }));
}

#[tokio::test]
async fn only_an_event_skips_the_topic_check_and_only_while_the_topic_works() {
    let hangs_up = |request: &Request| request.body.contains("lost");
    let stub = Stub::start(move |request| match is_publish(request) {
        true if hangs_up(request) => Reply::Close,
        true => published(),
        false => topic(),
    })
    .await;
    let providers = stub.providers().await;
    for (key, reads) in
        [("aws-health/a", 1), ("aws-health/b", 1), ("started/c", 2), ("aws-health/lost", 2), ("aws-health/d", 3)]
    {
        let step = jobs::notify("ops.fifo");
        let job = Job {
            run: notification::notification_run_id(&step.service).expect("a name"),
            key: format!("shop/{key}"),
            ..step
        };
        assert!(matches!(providers.observe(&job, None).await, ResourceObservation::Ready { .. }));
        providers.call(&job, "{}").await;
        assert_eq!(stub.requests_with("Action=GetTopicAttributes").len(), reads, "{key}");
    }
}
