//! Any call of any AWS service, without an SDK for that service.
//!
//! What AWS publishes about its services (protocols, paths, members and their types) is in a table that
//! `tests/aws_operations.py` makes. A call takes JSON with the names of AWS's API reference, and gives JSON as the AWS command
//! line prints it with `--output json`, whatever the service speaks. Credentials, signatures, the clock's correction,
//! timeouts and connections are the SDK's own, and so are its errors.
//!
//! ```ignore
//! let autoscaling = Plain::new(&config, "autoscaling");
//! let found = autoscaling.read("DescribeAutoScalingGroups", json!({ "AutoScalingGroupNames": [name] })).await?;
//! let desired = found.pointer("/AutoScalingGroups/0/DesiredCapacity").and_then(Value::as_u64);
//! match autoscaling.change("SetDesiredCapacity", json!({ "AutoScalingGroupName": name, "DesiredCapacity": 4 })).await {
//!     Ok(answer) => answer.accepted(),
//!     Err(result) => result,
//! }
//! ```

use std::sync::Arc;

use aws_config::SdkConfig;
use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use aws_smithy_runtime_api::client::result::SdkError;
use aws_smithy_types::body::SdkBody;
use aws_smithy_types::error::ErrorMetadata;
use mesh_core::execute::CallResult;
use mesh_core::time::Timestamp;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::error::{Codes, ReadError, call_failure};
use super::{codes, date};
use table::Service;

mod decode;
mod encode;
mod send;
pub(crate) mod table;
mod time;
mod xml;

/// One AWS service of one region. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Plain {
    name: &'static str,
    pub codes: &'static Codes,
    /// None: the table has no such service.
    known: Option<Arc<Known>>,
}

#[derive(Debug)]
struct Known {
    service: Service,
    sender: send::Sender,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Answer {
    pub body: Value,
    pub request_id: Option<String>,
    /// AWS's own time, in whole seconds.
    pub date: Option<Timestamp>,
}

/// The same error type as an SDK's; `error.rs` classifies it.
pub(crate) type Failure = SdkError<ErrorMetadata, HttpResponse>;

impl Plain {
    /// `service`: its name in the AWS command line, such as `ecs` or `elbv2`. `config`: as for an SDK. One of
    /// `config::elsewhere` is for another region, which may be dead.
    pub(crate) fn new(config: &SdkConfig, service: &'static str) -> Self {
        match Service::find(service) {
            Some(service) => Self::for_service(config, service),
            None => Self { name: service, codes: &Codes::NONE, known: None },
        }
    }

    pub(crate) fn for_service(config: &SdkConfig, service: Service) -> Self {
        let sender = send::sender(config, &service);
        Self { name: service.name, codes: codes(service.name), known: Some(Arc::new(Known { service, sender })) }
    }

    /// Sets the error codes of a service that has no file in `aws/`.
    pub(crate) fn with(self, codes: &'static Codes) -> Self {
        Self { codes, ..self }
    }

    /// A call that changes nothing.
    pub(crate) async fn read(&self, operation: &str, input: Value) -> Result<Value, ReadError> {
        let answer = self.send(operation, &input).await;
        answer.map(|answer| answer.body).map_err(|error| ReadError::of(self.codes, &self.title(operation), &error))
    }

    /// Like `read`, but deserializes the answer. An answer of another form is an error.
    pub(crate) async fn read_as<T: DeserializeOwned>(&self, operation: &str, input: Value) -> Result<T, ReadError> {
        let body = self.read(operation, input).await?;
        serde_json::from_value(body)
            .map_err(|error| ReadError::Unreadable(format!("{}: the answer has {error}", self.title(operation))))
    }

    /// A call that changes something. It is sent once. In doubt the error is [`CallResult::Unknown`].
    pub(crate) async fn change(&self, operation: &str, input: Value) -> Result<Answer, CallResult> {
        self.send(operation, &input).await.map_err(|error| call_failure(self.codes, &self.title(operation), &error))
    }

    /// For callers that classify the failure themselves.
    pub(crate) async fn send(&self, operation: &str, input: &Value) -> Result<Answer, Failure> {
        let unknown =
            || Failure::construction_failure(format!("{} is not in the table of operations", self.title(operation)));
        let Known { service, sender } = self.known.as_deref().ok_or_else(unknown)?;
        let operation = service.operation(operation).ok_or_else(unknown)?;
        let token = send::token().map_err(Failure::construction_failure)?;
        let request = encode::request(service, &operation, input, &token).map_err(Failure::construction_failure)?;
        let reply = sender.invoke(request).await?;
        let request_id = reply.header("x-amzn-requestid").or_else(|| reply.header("x-amz-request-id"));
        let (request_id, date) = (request_id.map(str::to_owned), reply.header("date").and_then(date::parse));
        match decode::answer(service, &operation, &reply) {
            Ok(body) => Ok(Answer { body, request_id, date }),
            Err(why) => Err(Failure::response_error(why, HttpResponse::new(reply.status, SdkBody::empty()))),
        }
    }

    fn title(&self, operation: &str) -> String {
        format!("{}:{operation}", self.name)
    }
}

/// Checks that a call could be made, without sending anything.
pub(crate) fn check(service: &Service, operation: &table::Operation, input: &Value) -> Result<(), String> {
    encode::request(service, operation, input, "").map(drop)
}

impl Answer {
    /// The call was accepted, and this is its id.
    pub(crate) fn accepted(self) -> CallResult {
        CallResult::Accepted { reference: self.request_id.unwrap_or_else(|| "accepted".to_owned()) }
    }
}

#[cfg(test)]
mod tests;
