//! One queue of this region.

use std::time::Duration;

use aws_config::SdkConfig;
use serde::Deserialize;
use serde_json::{Value, json};

use super::config::patient;
use super::error::ReadError;
use super::plain::Plain;

/// SQS, "ReceiveMessage": at most 10 messages, and 20 s until a first one.
const MESSAGES_MAX: u32 = 10;
const WAIT: Duration = Duration::from_secs(20);

pub(crate) struct Sqs {
    client: Plain,
    /// Waits for messages.
    receiver: Plain,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Message {
    #[serde(rename = "ReceiptHandle")]
    pub receipt: String,
    #[serde(rename = "Body")]
    pub body: String,
}

impl Sqs {
    pub(crate) fn new(config: &SdkConfig) -> Self {
        Self { client: Plain::new(config, "sqs"), receiver: Plain::new(&patient(config, WAIT), "sqs") }
    }

    pub(crate) async fn url(&self, name: &str) -> Result<String, String> {
        let found = self.client.read("GetQueueUrl", json!({ "QueueName": name })).await.map_err(ReadError::reason)?;
        let url = found.get("QueueUrl").and_then(Value::as_str);
        url.map(str::to_owned).ok_or_else(|| format!("sqs:GetQueueUrl names no queue {name}"))
    }

    /// Waits for at least one message. A message that is not deleted is delivered again after `hidden`.
    pub(crate) async fn receive(&self, queue: &str, hidden: Duration) -> Result<Vec<Message>, String> {
        #[derive(Deserialize)]
        struct Answer {
            #[serde(rename = "Messages", default)]
            messages: Vec<Message>,
        }
        let input = json!({
            "QueueUrl": queue,
            "MaxNumberOfMessages": MESSAGES_MAX,
            "WaitTimeSeconds": WAIT.as_secs(),
            "VisibilityTimeout": hidden.as_secs(),
        });
        let answer: Answer = self.receiver.read_as("ReceiveMessage", input).await.map_err(ReadError::reason)?;
        Ok(answer.messages)
    }

    pub(crate) async fn delete(&self, queue: &str, receipt: &str) -> Result<(), String> {
        let input = json!({ "QueueUrl": queue, "ReceiptHandle": receipt });
        // A message that was not deleted is delivered again, so the errors of a read are sufficient here.
        self.client.read("DeleteMessage", input).await.map(drop).map_err(ReadError::reason)
    }
}
