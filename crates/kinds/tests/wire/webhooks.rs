//! The webhook payload of each receiver, and the handling of each kind of response.
//!
//! Published formats: Slack "Sending messages using incoming webhooks", Microsoft "Create incoming webhooks with Workflows",
//! PagerDuty "Events API v2", Opsgenie "Alert API". Their limits are below, each with its page.

use std::sync::Arc;

use mesh_core::manifest::{Payload, Receiver};
use mesh_core::model::ids::ServiceId;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::plan::{Action, AlertPayload};
use mesh_provider_api::Provider;
use serde_json::{Value, json};

use super::jobs;
use super::stub::{Reply, Request, Stub, providers_with};
use crate::Providers;

const SECRET: &str = "hunter2";

struct Harness {
    stub: Stub,
    providers: Arc<Providers>,
    _files: tempfile::TempDir,
}

/// `{url}` in the file's text stands for the receiver's.
async fn start(file: &str, handler: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> Harness {
    let stub = Stub::start(handler).await;
    let files = tempfile::tempdir().expect("a directory");
    std::fs::write(files.path().join("chat"), file.replace("{url}", &stub.endpoint())).expect("written");
    let providers = providers_with(&stub.endpoint(), Vec::new(), Some(files.path().to_owned())).await;
    Harness { stub, providers, _files: files }
}

fn notification(payload: Payload, resolves: bool) -> Job {
    let alert = AlertPayload {
        service: ServiceId::new("shop").expect("a name"),
        subject: "shop is down & not moved".to_owned(),
        message: "a <freeze>\nEvery rule:\n  meshctl why shop".to_owned(),
        key: "shop/blocked/1700000000000".to_owned(),
        resolves,
        pages: true,
    };
    let receiver = Receiver::Webhook { payload, secret: "chat".to_owned() };
    jobs::job("notify-chat", Action::Notify { receiver, alert })
}

async fn send_notification(payload: Payload, resolves: bool, file: &str, status: u16) -> (String, Value) {
    send(notification(payload, resolves), file, status).await
}

async fn send(job: Job, file: &str, status: u16) -> (String, Value) {
    let harness = start(file, move |_| Reply::Text(status, "ok".to_owned())).await;
    assert!(matches!(harness.providers.observe(&job, None).await, ResourceObservation::Ready { .. }));
    let result = harness.providers.call(&job, "{}").await;
    assert!(matches!(result, CallResult::Accepted { .. }), "{result:?}");
    let [request] = <[Request; 1]>::try_from(harness.stub.requests()).expect("one request");
    (request.head, serde_json::from_str(&request.body).expect("JSON"))
}

#[tokio::test]
async fn slack_gets_a_fallback_text_and_escaped_blocks() {
    let (head, body) = send_notification(Payload::Slack, false, "{url}/services/T0/B0/hunter2", 200).await;
    assert!(head.starts_with("POST /services/T0/B0/hunter2 HTTP/1.1"), "{head}");
    assert_eq!(body["text"], "shop is down &amp; not moved");
    assert_eq!(body["blocks"][0]["type"], "header");
    assert_eq!(body["blocks"][0]["text"]["type"], "plain_text");
    assert_eq!(body["blocks"][1]["text"]["type"], "mrkdwn");
    let text = body["blocks"][1]["text"]["text"].as_str().expect("a text");
    assert!(text.starts_with("a &lt;freeze&gt;\n") && text.contains("meshctl why shop"), "{text}");
}

#[tokio::test]
async fn teams_gets_an_adaptive_card() {
    let (_, body) = send_notification(Payload::Teams, false, "{url}/workflows/1?sig=hunter2", 202).await;
    assert_eq!(body["type"], "message");
    let attachment = &body["attachments"][0];
    assert_eq!(attachment["contentType"], "application/vnd.microsoft.card.adaptive");
    assert_eq!(attachment["content"]["type"], "AdaptiveCard");
    assert_eq!(attachment["content"]["body"][0]["text"], "shop is down & not moved");
}

#[tokio::test]
async fn pagerduty_gets_a_trigger_and_a_resolve_with_one_key() {
    let (head, triggered) = send_notification(Payload::Pagerduty, false, "hunter2\n{url}", 202).await;
    assert!(head.starts_with("POST /v2/enqueue "), "{head}");
    assert_eq!((&triggered["event_action"], &triggered["routing_key"]), (&json!("trigger"), &json!(SECRET)));
    let payload = &triggered["payload"];
    assert_eq!((&payload["source"], &payload["severity"]), (&json!("shop"), &json!("critical")));
    assert_eq!(payload["summary"], "shop is down & not moved");
    let (_, resolved) = send_notification(Payload::Pagerduty, true, "hunter2\n{url}", 202).await;
    assert_eq!(
        resolved,
        json!({ "event_action": "resolve", "routing_key": SECRET, "dedup_key": triggered["dedup_key"] })
    );
}

#[tokio::test]
async fn an_opsgenie_alert_is_resolved_by_its_alias() {
    let (head, triggered) = send_notification(Payload::Opsgenie, false, "hunter2\n{url}", 202).await;
    assert!(head.starts_with("POST /v2/alerts HTTP") && head.contains("authorization: GenieKey hunter2"), "{head}");
    assert_eq!((&triggered["alias"], &triggered["priority"]), (&json!("shop/blocked/1700000000000"), &json!("P1")));
    let (head, _) = send_notification(Payload::Opsgenie, true, "hunter2\n{url}", 202).await;
    let path = "POST /v2/alerts/shop%2Fblocked%2F1700000000000/close?identifierType=alias HTTP";
    assert!(head.starts_with(path), "{head}");
}

/// A receiver's payload limits: the required non-empty fields with their maximum lengths, and the maximum body size.
struct PayloadLimits {
    payload: Payload,
    resolves: bool,
    texts: &'static [(&'static str, usize)],
    bytes_max: usize,
}

const PAYLOAD_LIMITS: [PayloadLimits; 6] = [
    // https://docs.slack.dev/reference/block-kit/blocks/header-block and .../section-block; `text` as of `chat.postMessage`.
    PayloadLimits {
        payload: Payload::Slack,
        resolves: false,
        texts: &[("/text", 40_000), ("/blocks/0/text/text", 150), ("/blocks/1/text/text", 3_000)],
        bytes_max: usize::MAX,
    },
    // https://learn.microsoft.com/microsoftteams/platform/webhooks-and-connectors/how-to/add-incoming-webhook: 28 KB. What a card
    // needs is in http://adaptivecards.io/schemas/adaptive-card.json.
    PayloadLimits {
        payload: Payload::Teams,
        resolves: false,
        texts: &[
            ("/attachments/0/contentType", usize::MAX),
            ("/attachments/0/content/type", usize::MAX),
            ("/attachments/0/content/version", usize::MAX),
            ("/attachments/0/content/body/0/text", usize::MAX),
            ("/attachments/0/content/body/1/text", usize::MAX),
        ],
        bytes_max: 28 * 1024,
    },
    // https://developer.pagerduty.com/api-reference/reference/events-v2/openapiv3.json/paths/~1enqueue/post, and "Events API v2
    // Overview" for the size of an event.
    PayloadLimits {
        payload: Payload::Pagerduty,
        resolves: false,
        texts: &[
            ("/routing_key", 32),
            ("/event_action", usize::MAX),
            ("/dedup_key", 255),
            ("/payload/summary", 1_024),
            ("/payload/source", usize::MAX),
            ("/payload/severity", usize::MAX),
        ],
        bytes_max: 512 * 1024,
    },
    PayloadLimits {
        payload: Payload::Pagerduty,
        resolves: true,
        texts: &[("/routing_key", 32), ("/event_action", usize::MAX), ("/dedup_key", 255)],
        bytes_max: 512 * 1024,
    },
    // https://docs.opsgenie.com/docs/alert-api, "Create Alert" and "Close Alert".
    PayloadLimits {
        payload: Payload::Opsgenie,
        resolves: false,
        texts: &[
            ("/message", 130),
            ("/alias", 512),
            ("/description", 15_000),
            ("/entity", 512),
            ("/source", 100),
            ("/priority", 2),
        ],
        bytes_max: usize::MAX,
    },
    PayloadLimits {
        payload: Payload::Opsgenie,
        resolves: true,
        texts: &[("/source", 100), ("/note", 25_000)],
        bytes_max: usize::MAX,
    },
];

#[tokio::test]
async fn the_longest_notification_keeps_to_the_published_limits_of_each_service() {
    for PayloadLimits { payload, resolves, texts, bytes_max } in PAYLOAD_LIMITS {
        let mut job = notification(payload, resolves);
        let Action::Notify { alert, .. } = &mut job.action else { panic!("a notification") };
        // A four-byte character, characters that JSON escapes, and one that Slack requires to be escaped.
        (alert.subject, alert.message) = ("🔥\"&\n".repeat(2_000), "🔥\"&\n".repeat(20_000));
        alert.key = "ü".repeat(1_000);
        let file = if matches!(payload, Payload::Slack | Payload::Teams) { "{url}/x" } else { "hunter2\n{url}" };
        let (_, body) = send(job, file, 202).await;
        for (path, chars_max) in texts {
            let text = body.pointer(path).and_then(Value::as_str).unwrap_or_else(|| panic!("{payload:?}: no {path}"));
            let length = text.chars().count();
            assert!((1..=*chars_max).contains(&length), "{payload:?} {path} has {length} characters");
        }
        let bytes = body.to_string().len();
        assert!(bytes <= bytes_max, "{payload:?} has {bytes} bytes");
    }
}

#[tokio::test]
async fn a_custom_receiver_gets_plain_fields_and_an_idempotency_key() {
    let (head, body) = send_notification(Payload::Json, false, "{url}/mesh", 204).await;
    assert!(head.contains("idempotency-key: shop-g7/notify-chat"), "{head}");
    assert_eq!((&body["service"], &body["severity"]), (&json!("shop"), &json!("page")));
}

#[tokio::test]
async fn the_status_decides_whether_a_notification_may_be_resent() {
    for (status, expected) in [
        (500, "not applied"),
        (503, "not applied"),
        (429, "not applied"),
        (502, "unknown"),
        (504, "unknown"),
        (404, "rejected"),
        (400, "rejected"),
        (302, "rejected"),
    ] {
        let harness = start("{url}/x/hunter2", move |_| Reply::Text(status, "no".to_owned())).await;
        let result = harness.providers.call(&notification(Payload::Slack, false), "{}").await;
        let (outcome, reason) = match &result {
            CallResult::NotApplied { reason } => ("not applied", reason),
            CallResult::Unknown { reason } => ("unknown", reason),
            CallResult::Rejected { reason } => ("rejected", reason),
            CallResult::Accepted { .. } => panic!("{status} is no success"),
        };
        assert_eq!(outcome, expected, "{status}: {reason}");
        assert!(reason.contains(&status.to_string()) && !reason.contains(SECRET), "{reason}");
    }
}

#[tokio::test]
async fn a_timeout_or_disconnect_is_an_unknown_outcome() {
    for silent in [true, false] {
        let harness = start("{url}/x", move |_| if silent { Reply::Hang } else { Reply::Close }).await;
        let result = harness.providers.call(&notification(Payload::Slack, false), "{}").await;
        assert!(matches!(result, CallResult::Unknown { .. }), "{result:?}");
        let maybe_sent =
            |payload| Job { maybe_sent_since: Some(Timestamp::from_millis(1)), ..notification(payload, false) };
        let again = harness.providers.observe(&maybe_sent(Payload::Slack), None).await;
        assert!(matches!(again, ResourceObservation::Ambiguous { .. }), "{again:?}");
    }
    let keyed = start("key\n{url}", |_| Reply::Hang).await;
    let job = Job { maybe_sent_since: Some(Timestamp::from_millis(1)), ..notification(Payload::Pagerduty, false) };
    assert!(matches!(keyed.providers.observe(&job, None).await, ResourceObservation::Ready { .. }));
}

#[tokio::test]
async fn retry_after_is_respected() {
    let harness = start("{url}/x", |_| Reply::WithHeader(429, "retry-after: 20", String::new())).await;
    let job = notification(Payload::Slack, false);
    let result = harness.providers.call(&job, "{}").await;
    assert!(matches!(result, CallResult::NotApplied { .. }), "{result:?}");
    let observed = harness.providers.observe(&job, None).await;
    assert!(matches!(&observed, ResourceObservation::Pending { note } if note.contains("20 s")), "{observed:?}");
}

#[tokio::test]
async fn without_its_secret_nothing_is_sent_and_another_agent_may_try() {
    let harness = start("{url}", |_| Reply::Text(200, String::new())).await;
    let receiver = Receiver::Webhook { payload: Payload::Slack, secret: "missing".to_owned() };
    let Action::Notify { alert, .. } = notification(Payload::Slack, false).action else { panic!("a notification") };
    let job = jobs::job("notify-chat", Action::Notify { receiver, alert });
    let observed = harness.providers.observe(&job, None).await;
    assert!(
        matches!(&observed, ResourceObservation::Blocked { reason } if reason.to_string().contains("missing")),
        "{observed:?}"
    );
    assert!(harness.stub.requests().is_empty());
}
