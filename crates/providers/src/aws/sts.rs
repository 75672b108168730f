//! STS: whose credentials are these?

use aws_config::SdkConfig;
use mesh_core::time::Timestamp;
use serde::Deserialize;
use serde_json::json;

use super::error::{Codes, ReadError};
use super::plain::{Answer, Plain};

#[derive(Clone, Debug)]
pub(crate) struct Sts(Plain);

/// The account and the principal that the AWS credentials belong to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Caller {
    pub account: String,
    pub arn: String,
}

impl Sts {
    pub(crate) fn new(config: &SdkConfig) -> Self {
        Self(Plain::new(config, "sts"))
    }

    pub(crate) async fn caller(&self) -> Result<Caller, ReadError> {
        self.caller_and_time().await.map(|(caller, _)| caller)
    }

    /// The caller's identity, and AWS's current time in whole seconds.
    pub(crate) async fn caller_and_time(&self) -> Result<(Caller, Option<Timestamp>), ReadError> {
        let operation = "sts:GetCallerIdentity";
        let answer = self.0.send("GetCallerIdentity", &json!({})).await;
        let Answer { body, date, .. } = answer.map_err(|error| ReadError::of(&Codes::NONE, operation, &error))?;
        let caller = serde_json::from_value(body);
        let caller = caller.map_err(|error| ReadError::Unreadable(format!("{operation}: the answer has {error}")))?;
        Ok((caller, date))
    }
}
