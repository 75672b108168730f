//! One queue of this region.

use std::time::Duration;

use aws_config::SdkConfig;
use aws_sdk_sqs::{Client, types};

use super::config::long_poll;
use super::error::{ErrorCodes, ReadError};
use super::reply::{required, signed};

/// SQS, "ReceiveMessage": at most 10 messages, and 20 s until a first one.
const MESSAGES_MAX: i32 = 10;
const WAIT: Duration = Duration::from_secs(20);

pub(crate) struct Sqs {
    client: Client,
    /// Waits for messages.
    receiver: Client,
}

#[derive(Debug)]
pub(crate) struct Message {
    pub receipt: String,
    pub body: String,
}

impl Sqs {
    pub(crate) fn new(config: &SdkConfig) -> Self {
        Self { client: Client::new(config), receiver: Client::new(&long_poll(config, WAIT)) }
    }

    pub(crate) async fn url(&self, name: &str) -> Result<String, String> {
        let operation = "sqs:GetQueueUrl";
        let result = self.client.get_queue_url().queue_name(name).send().await;
        let output = result.map_err(|error| ReadError::from_sdk(&ErrorCodes::NONE, operation, &error).reason())?;
        required(output.queue_url, operation, "QueueUrl").map_err(ReadError::reason)
    }

    /// Waits for at least one message. A message that is not deleted is delivered again after `visibility_timeout`.
    pub(crate) async fn receive(&self, queue: &str, visibility_timeout: Duration) -> Result<Vec<Message>, String> {
        let operation = "sqs:ReceiveMessage";
        let result = self
            .receiver
            .receive_message()
            .queue_url(queue)
            .max_number_of_messages(MESSAGES_MAX)
            .wait_time_seconds(signed(WAIT.as_secs()))
            .visibility_timeout(signed(visibility_timeout.as_secs()))
            .send()
            .await;
        let output = result.map_err(|error| ReadError::from_sdk(&ErrorCodes::NONE, operation, &error).reason())?;
        let message = |received: types::Message| {
            Ok(Message {
                receipt: required(received.receipt_handle, operation, "ReceiptHandle")?,
                body: required(received.body, operation, "Body")?,
            })
        };
        output.messages.into_iter().flatten().map(message).collect::<Result<_, _>>().map_err(ReadError::reason)
    }

    pub(crate) async fn delete(&self, queue: &str, receipt: &str) -> Result<(), String> {
        let result = self.client.delete_message().queue_url(queue).receipt_handle(receipt).send().await;
        // A message that was not deleted is delivered again, so the errors of a read are sufficient here.
        result.map(drop).map_err(|error| ReadError::from_sdk(&ErrorCodes::NONE, "sqs:DeleteMessage", &error).reason())
    }
}
