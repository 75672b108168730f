//! Stages of HTTP APIs of this region, as plain values.

use std::collections::BTreeMap;

use aws_config::SdkConfig;
use mesh_core::execute::CallResult;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::error::{Codes, ReadError};
use super::plain::Plain;

/// Another change of the same API is under way.
pub(super) const CODES: Codes = Codes { not_now: &["ConflictException"], ..Codes::NONE };

#[derive(Clone, Debug)]
pub(crate) struct ApiGateway(Plain);

/// A stage as GetApi and GetStage describe it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Stage {
    /// `HTTP` or `WEBSOCKET`.
    pub protocol: String,
    pub default: Limits,
    /// The limits of the routes that have their own settings, by route key.
    pub routes: BTreeMap<String, Limits>,
    pub variables: BTreeMap<String, String>,
}

/// Throttling limits. If a limit is not set, the account's limit applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Limits {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub burst: Option<i32>,
    /// Sent back unchanged, because AWS does not document whether omitted settings are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metrics: Option<bool>,
}

/// One UpdateStage. Routes and variables that it does not name stay as they are; a variable with an empty value is taken
/// away.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Change {
    pub default: Limits,
    pub routes: BTreeMap<String, Limits>,
    pub variable: Option<(String, String)>,
}

/// Settings of a route or of all others, as API Gateway has them.
#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
struct RouteSettings {
    #[serde(skip_serializing_if = "Option::is_none")]
    throttling_rate_limit: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    throttling_burst_limit: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    detailed_metrics_enabled: Option<bool>,
}

/// GetApi and GetStage, as API Gateway answers them.
#[derive(Deserialize)]
struct Api {
    #[serde(rename = "ProtocolType", default)]
    protocol: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Shown {
    default_route_settings: RouteSettings,
    route_settings: BTreeMap<String, RouteSettings>,
    stage_variables: BTreeMap<String, String>,
}

impl ApiGateway {
    pub(crate) fn new(config: &SdkConfig) -> Self {
        Self(Plain::new(config, "apigatewayv2"))
    }

    pub(crate) async fn stage(&self, api: &str, stage: &str) -> Result<Stage, ReadError> {
        let about = self.0.read_as("GetApi", json!({ "ApiId": api }));
        let shown = self.0.read_as("GetStage", json!({ "ApiId": api, "StageName": stage }));
        let (about, shown): (Api, Shown) = tokio::try_join!(about, shown)?;
        Ok(Stage {
            protocol: about.protocol,
            default: shown.default_route_settings.into(),
            routes: shown.route_settings.into_iter().map(|(key, settings)| (key, settings.into())).collect(),
            variables: shown.stage_variables,
        })
    }

    pub(crate) async fn update(&self, api: &str, stage: &str, change: &Change) -> CallResult {
        let routes: BTreeMap<&String, RouteSettings> =
            change.routes.iter().map(|(key, limits)| (key, (*limits).into())).collect();
        let variables: Option<BTreeMap<&String, &String>> =
            change.variable.as_ref().map(|(name, value)| BTreeMap::from([(name, value)]));
        let input = json!({
            "ApiId": api,
            "StageName": stage,
            "DefaultRouteSettings": RouteSettings::from(change.default),
            "RouteSettings": Some(routes).filter(|routes| !routes.is_empty()),
            "StageVariables": variables,
        });
        match self.0.change("UpdateStage", input).await {
            Ok(answer) => answer.accepted(),
            Err(result) => result,
        }
    }
}

impl From<RouteSettings> for Limits {
    fn from(settings: RouteSettings) -> Self {
        Self {
            rate: settings.throttling_rate_limit,
            burst: settings.throttling_burst_limit,
            metrics: settings.detailed_metrics_enabled,
        }
    }
}

impl From<Limits> for RouteSettings {
    fn from(limits: Limits) -> Self {
        Self {
            throttling_rate_limit: limits.rate,
            throttling_burst_limit: limits.burst,
            detailed_metrics_enabled: limits.metrics,
        }
    }
}
