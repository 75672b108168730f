//! STS: whose credentials are these?

use aws_config::SdkConfig;
use aws_sdk_sts::Client;
use mesh_core::model::time::Timestamp;

use super::date::ResponseDate;
use super::error::{ErrorCodes, ReadError};
use super::reply::required;

#[derive(Clone, Debug)]
pub struct Sts(Client);

/// The account and the principal that the AWS credentials belong to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    pub account: String,
    pub arn: String,
}

impl Sts {
    pub fn new(config: &SdkConfig) -> Self {
        Self(Client::new(config))
    }

    pub async fn caller(&self) -> Result<Caller, ReadError> {
        self.caller_and_time().await.map(|(caller, _)| caller)
    }

    /// The caller's identity, and AWS's current time in whole seconds.
    pub async fn caller_and_time(&self) -> Result<(Caller, Option<Timestamp>), ReadError> {
        let operation = "sts:GetCallerIdentity";
        let date = ResponseDate::default();
        let result = self.0.get_caller_identity().customize().interceptor(date.clone()).send().await;
        let output = result.map_err(|error| ReadError::from_sdk(&ErrorCodes::NONE, operation, &error))?;
        let account = required(output.account, operation, "Account")?;
        Ok((Caller { account, arn: required(output.arn, operation, "Arn")? }, date.get()))
    }
}
