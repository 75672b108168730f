use aws_config::SdkConfig;
use aws_sdk_sns::Client;
use mesh_core::diagnostics::TOPICS_MAX;

use super::Listing;
use crate::aws::error::ReadError;
use crate::aws::sns::ERROR_CODES;

/// ARNs.
pub(crate) async fn topics(config: &SdkConfig) -> Result<Listing<String>, ReadError> {
    let client = &Client::new(config);
    Listing::read(TOPICS_MAX, |token| async move {
        let result = client.list_topics().set_next_token(token).send().await;
        let output = result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, "sns:ListTopics", &error))?;
        let arns = output.topics.map(|topics| topics.into_iter().filter_map(|topic| topic.topic_arn).collect());
        Ok((arns, output.next_token))
    })
    .await
}

/// The number of confirmed subscriptions; `None` if SNS does not report it. Unlike the check before a notification, this
/// fails if access is denied.
pub(crate) async fn subscribers(config: &SdkConfig, arn: &str) -> Result<Option<u32>, ReadError> {
    let result = Client::new(config).get_topic_attributes().topic_arn(arn).send().await;
    let output = result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, "sns:GetTopicAttributes", &error))?;
    Ok(output.attributes().and_then(|all| all.get("SubscriptionsConfirmed")?.parse().ok()))
}
