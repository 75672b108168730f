//! The queue and the table of AWS Health events, with requests that are signed here and not by an SDK.

use mesh_core::state::aws_event::DirectDelivery;
use mesh_core::state::aws_event::intake::ClaimState;
use mesh_double::sqs::{Message, QueueKey};
use mesh_provider_api::config::AwsEventsConfig;
use mesh_provider_api::inbox::Inbox;
use mesh_providers::AwsInbox;
use serde_json::json;

use super::harness::{Harness, config};

const NAME: &str = "mesh-aws-health";

async fn start() -> (Harness, AwsInbox) {
    let harness = Harness::start(|file| {
        file.queues.push(serde_json::from_value(json!({ "region": "us-west-2", "name": NAME })).expect("a queue"));
        let table = json!({ "table": NAME, "regions": ["us-east-1", "us-west-2"], "hash_key": "communicationId" });
        file.dynamodb.push(serde_json::from_value(table).expect("a table"));
    })
    .await;
    let events = AwsEventsConfig { queue: NAME.to_owned(), table: Some(NAME.to_owned()) };
    let config = config(&harness.double, ("AKIAMESHUSW2A", "secret-of-usw2-a"));
    let inbox = AwsInbox::new(&events, "demo", &config).await.expect("the configuration is right");
    (harness, inbox)
}

fn deliver(harness: &Harness, body: &str) {
    harness.double.double.world(|world| {
        let key = QueueKey { region: "us-west-2".to_owned(), name: NAME.to_owned() };
        let (message, now) = (Message::new(world.uuid(), body.to_owned(), None, None), world.now_ms);
        world.sqs.accept(&key, message, now, 0).expect("the queue is there");
    });
}

#[tokio::test]
async fn a_message_stays_in_the_queue_until_it_is_deleted() {
    let (harness, inbox) = start().await;
    let event = json!({
        "source": "aws.health",
        "detail": { "communicationId": "c-1", "eventRegion": "us-east-1", "service": "RDS" },
    });
    deliver(&harness, &event.to_string());
    deliver(&harness, "no event");
    let received = inbox.receive().await.expect("the queue answers");
    let ids: Vec<_> = received.iter().map(|message| message.event.as_ref().map(|(id, _)| id.as_str()).ok()).collect();
    assert_eq!(ids, [Some("c-1"), None]);
    for message in received {
        inbox.delete(&message.receipt).await.expect("it is deleted");
    }
    assert_eq!(harness.applied("DeleteMessage").len(), 2);
}

#[tokio::test]
async fn a_missing_queue_is_refused_with_the_code_that_the_aws_command_line_prints() {
    let harness = Harness::start(|_| {}).await;
    let events = AwsEventsConfig { queue: "gone".to_owned(), table: None };
    let config = config(&harness.double, ("AKIAMESHUSW2A", "secret-of-usw2-a"));
    let inbox = AwsInbox::new(&events, "demo", &config).await.expect("the configuration is right");
    let refused = inbox.receive().await.expect_err("there is no such queue");
    assert!(refused.starts_with("sqs:GetQueueUrl: AWS.SimpleQueueService.NonExistentQueue"), "{refused}");
}

#[tokio::test]
async fn the_table_has_one_entry_per_event_and_records_who_notified() {
    let (harness, inbox) = start().await;
    assert_eq!(inbox.lookup("c-1").await, Ok(ClaimState::Unclaimed));
    assert_eq!(inbox.claim("c-1", "usw2-a").await, Ok(true));
    assert_eq!(inbox.claim("c-1", "usw2-b").await, Ok(false), "the first to claim the event notifies people");
    inbox.release("c-1", "usw2-b").await.expect("another agent's claim stays");
    assert_eq!(inbox.lookup("c-1").await, Ok(ClaimState::Claimed));
    inbox.release("c-1", "usw2-a").await.expect("it could notify nobody");
    assert_eq!(inbox.claim("c-1", "usw2-b").await, Ok(true), "another agent notifies people");
    inbox.confirm("c-1", &DirectDelivery::complete("usw2-b")).await.expect("it has notified them");
    inbox.record("c-1").await.expect("the mesh has it, too");
    assert_eq!(inbox.lookup("c-1").await, Ok(ClaimState::Sent(DirectDelivery::complete("usw2-b"))));
    let fault = json!({ "service": "dynamodb", "operation": "PutItem", "kind": "throttle", "count": 1 });
    harness.fault(fault);
    let throttled = inbox.record("c-2").await.expect_err("it is throttled");
    assert!(throttled.starts_with("dynamodb:PutItem"), "{throttled}");
    inbox.record("c-2").await.expect("later it is written");
    assert_eq!(inbox.claim("c-2", "usw2-a").await, Ok(false), "people are notified by the mesh");
}
