//! SNS topics of this region.

use aws_config::SdkConfig;
use aws_sdk_sns::Client;
use aws_sdk_sns::types::MessageAttributeValue;
use mesh_core::plan::job::CallResult;

use super::error::{ErrorCodes, ReadError, call_failure};

pub(super) const ERROR_CODES: ErrorCodes = ErrorCodes { denied: &["AuthorizationError"], ..ErrorCodes::NONE };

#[derive(Clone, Debug)]
pub(crate) struct Sns(Client);

pub(crate) struct Publication<'a> {
    pub topic_arn: &'a str,
    pub subject: String,
    pub message: String,
    /// Goes with the message as an attribute.
    pub key: &'a str,
    /// On a FIFO topic: group and deduplication id.
    pub fifo: Option<(String, String)>,
}

impl Sns {
    pub(crate) fn new(config: &SdkConfig) -> Self {
        Self(Client::new(config))
    }

    /// Checks that the topic exists. If the role may publish but not read, the check learns nothing, which is not an
    /// error.
    pub(crate) async fn check_topic(&self, topic_arn: &str) -> Result<(), ReadError> {
        let result = self.0.get_topic_attributes().topic_arn(topic_arn).send().await;
        match result.map_err(|error| (error.as_service_error().is_some(), error)) {
            Ok(_) => Ok(()),
            Err((answered, error)) => match ReadError::from_sdk(&ERROR_CODES, "sns:GetTopicAttributes", &error) {
                ReadError::NotFound(reason) => Err(ReadError::NotFound(reason)),
                ReadError::Denied { .. } => Ok(()),
                ReadError::Unreadable(_) if answered => Ok(()),
                ReadError::Unreadable(reason) => Err(ReadError::Unreadable(reason)),
            },
        }
    }

    pub(crate) async fn publish(&self, publication: Publication<'_>) -> CallResult {
        let attribute = match MessageAttributeValue::builder().data_type("String").string_value(publication.key).build()
        {
            Ok(attribute) => attribute,
            Err(error) => return CallResult::Rejected { reason: format!("sns:Publish: {error}") },
        };
        let (group, deduplication) = publication.fifo.unzip();
        let result = self
            .0
            .publish()
            .topic_arn(publication.topic_arn)
            .subject(publication.subject)
            .message(publication.message)
            .message_attributes("IdempotencyKey", attribute)
            .set_message_group_id(group)
            .set_message_deduplication_id(deduplication)
            .send()
            .await;
        match result {
            Ok(output) => match output.message_id() {
                Some(id) => CallResult::Accepted { reference: id.to_owned() },
                None => CallResult::Unknown { reason: "sns:Publish: the response contains no message id".to_owned() },
            },
            Err(error) => call_failure(&ERROR_CODES, "sns:Publish", &error),
        }
    }
}
