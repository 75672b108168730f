//! Stages of HTTP APIs of this region, as plain values.

use std::collections::BTreeMap;

use aws_config::SdkConfig;
use aws_sdk_apigatewayv2::Client;
use aws_sdk_apigatewayv2::types::RouteSettings;
use futures::TryFutureExt;
use mesh_core::plan::job::CallResult;
use mesh_providers::aws::error::{ErrorCodes, ReadError};
use mesh_providers::aws::reply::{call_result, required};
use serde::{Deserialize, Serialize};

/// Another change of the same API is under way.
pub(crate) const ERROR_CODES: ErrorCodes = ErrorCodes { transient: &["ConflictException"], ..ErrorCodes::NONE };

#[derive(Clone, Debug)]
pub(crate) struct ApiGatewayClient(Client);

/// A stage as GetApi and GetStage describe it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Stage {
    /// `HTTP` or `WEBSOCKET`.
    pub protocol: String,
    pub default: ThrottleLimits,
    /// The limits of the routes that have their own settings, by route key.
    pub routes: BTreeMap<String, ThrottleLimits>,
    pub variables: BTreeMap<String, String>,
}

/// Throttling limits. If a limit is not set, the account's limit applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ThrottleLimits {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub burst: Option<i32>,
    /// Sent back unchanged, because AWS does not document whether omitted settings are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metrics: Option<bool>,
}

/// One UpdateStage. Routes and variables that it omits are unchanged; a variable with an empty value is removed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct StageUpdate {
    pub default: ThrottleLimits,
    pub routes: BTreeMap<String, ThrottleLimits>,
    pub variable: Option<(String, String)>,
}

impl ApiGatewayClient {
    pub(crate) fn new(config: &SdkConfig) -> Self {
        Self(Client::new(config))
    }

    pub(crate) async fn stage(&self, api: &str, stage: &str) -> Result<Stage, ReadError> {
        let get_api = self.0.get_api().api_id(api).send();
        let get_stage = self.0.get_stage().api_id(api).stage_name(stage).send();
        let (api, stage) = tokio::try_join!(
            get_api.map_err(|error| ReadError::from_sdk(&ERROR_CODES, "apigatewayv2:GetApi", &error)),
            get_stage.map_err(|error| ReadError::from_sdk(&ERROR_CODES, "apigatewayv2:GetStage", &error)),
        )?;
        let routes = stage.route_settings.into_iter().flatten();
        Ok(Stage {
            protocol: required(api.protocol_type, "apigatewayv2:GetApi", "ProtocolType")?.to_string(),
            default: stage.default_route_settings.map(ThrottleLimits::from).unwrap_or_default(),
            routes: routes.map(|(key, settings)| (key, settings.into())).collect(),
            variables: stage.stage_variables.into_iter().flatten().collect(),
        })
    }

    pub(crate) async fn update(&self, api: &str, stage: &str, change: &StageUpdate) -> CallResult {
        let mut call = self.0.update_stage().api_id(api).stage_name(stage);
        call = call.default_route_settings(change.default.into());
        for (key, limits) in &change.routes {
            call = call.route_settings(key, (*limits).into());
        }
        if let Some((name, value)) = &change.variable {
            call = call.stage_variables(name, value);
        }
        call_result(&ERROR_CODES, "apigatewayv2:UpdateStage", call.send().await)
    }
}

impl From<RouteSettings> for ThrottleLimits {
    fn from(settings: RouteSettings) -> Self {
        Self {
            rate: settings.throttling_rate_limit,
            burst: settings.throttling_burst_limit,
            metrics: settings.detailed_metrics_enabled,
        }
    }
}

impl From<ThrottleLimits> for RouteSettings {
    fn from(limits: ThrottleLimits) -> Self {
        Self::builder()
            .set_throttling_rate_limit(limits.rate)
            .set_throttling_burst_limit(limits.burst)
            .set_detailed_metrics_enabled(limits.metrics)
            .build()
    }
}
