//! Stages of HTTP APIs. A stage is fenced by setting its limits to 0, and unfenced by restoring them. A single
//! UpdateStage changes the limits and saves or removes a copy of the previous ones. So a lost reply leaves nothing half
//! done, and another run can restore the limits weeks later.
//!
//! AWS enforces limits "on a best-effort basis" ("Throttle requests to your HTTP APIs"), so the read-back shows the
//! requested limits, and does not prove that no request gets through.

use std::collections::BTreeMap;

use async_trait::async_trait;
use futures::future::join_all;
use mesh_core::diagnostics::{DiagnoseParams, Diagnostic};
use mesh_core::health::signal::FenceState;
use mesh_core::kinds::api_gateway::{ApiStage, StageStep, Throttle};
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::plan::{Action, ResourceStep};
use mesh_providers::aws::error::ReadError;
use mesh_providers::diagnostics::{DiagnosticContext, preflight};
use mesh_providers::kind::{ProviderContext, ResourceProvider};
use serde_json::json;

use client::{ApiGatewayClient, Stage, StageUpdate, ThrottleLimits};

pub(crate) mod client;
mod saved_limits;
#[cfg(test)]
mod tests;

use saved_limits::{SAVED_LIMITS_VARIABLE, SavedLimits};

pub(crate) struct ApiGatewayProvider(ApiGatewayClient);

#[async_trait]
impl ResourceProvider for ApiGatewayProvider {
    type Resource = ApiStage;
    type Step = StageStep;

    async fn new(context: &ProviderContext) -> Self {
        Self(ApiGatewayClient::new(&context.aws.config))
    }

    async fn observe(&self, job: &Job, step: &Self::Step, _: Option<&str>) -> Result<ResourceObservation, ReadError> {
        let (api, stage) = step.target();
        Ok(match self.0.stage(api, stage).await {
            Ok(current) => decide(job, &current),
            Err(ReadError::NotFound(reason)) => ResourceObservation::blocked(Problem::new(
                reason,
                "correct the manifest if it is an HTTP API, and fence any other kind (REST, WebSocket) with a \
                 `hook`",
            )),
            Err(error) => error.into(),
        })
    }

    async fn call(&self, _: &Job, step: &Self::Step, before: &str) -> CallResult {
        let (api, stage) = step.target();
        match serde_json::from_str::<CallParams>(before) {
            Ok(CallParams { to, .. }) => self.0.update(api, stage, &to).await,
            Err(error) => {
                CallResult::Rejected { reason: format!("cannot parse the previously observed state: {error}") }
            }
        }
    }

    async fn diagnose(&self, context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic> {
        let mut checks = Vec::new();
        for (_, stages) in request.manifest.fence.throttled() {
            checks.extend(stages.get(context.region).map(|stage| diagnose(context, request, stage)));
        }
        join_all(checks).await
    }

    async fn fence_state(&self, step: &Self::Step, _: Option<&Self::Step>) -> Result<Option<FenceState>, ReadError> {
        let (api, stage) = step.target();
        let current = self.0.stage(api, stage).await?;
        let is_fenced = current.default.is_zero() && current.routes.values().all(ThrottleLimits::is_zero);
        Ok(Some(match (is_fenced, current.default.blocks_requests()) {
            (true, _) => FenceState::Fenced,
            (false, true) => FenceState::Partial,
            (false, false) => FenceState::Unfenced,
        }))
    }
}

/// Checks that a stage could be fenced, in the active region, or unfenced, in any other region.
async fn diagnose(context: &DiagnosticContext<'_>, request: &DiagnoseParams, stage: &ApiStage) -> Diagnostic {
    let subject = format!("{} api-gateway {}/{}", context.region, stage.api, stage.stage);
    let is_active = request.active == *context.region;
    let action = Action::from(if is_active { stage.fence_step() } else { stage.unfence_step() });
    let observation = match preflight::observe(context, request, &subject, action).await {
        Ok(observation) => observation,
        Err(diagnostic) => return diagnostic,
    };
    match (observation, is_active) {
        (ResourceObservation::Ready { .. }, true) => Diagnostic::ok(subject, "accepts requests, and can be fenced"),
        (ResourceObservation::Satisfied { .. }, true) => Diagnostic::warning(
            subject,
            "blocks all requests in the active region",
            "if that is not intended, set its limits: aws apigatewayv2 update-stage --default-route-settings",
        ),
        (ResourceObservation::Ready { .. }, false) => Diagnostic::ok(subject, "is fenced, and can be unfenced"),
        (ResourceObservation::Satisfied { .. }, false) => Diagnostic::ok(subject, "already accepts requests"),
        (other, _) => preflight::evaluate(subject, other).0,
    }
}

/// Written by an observation, carried by the journal, read by the call.
#[derive(serde::Serialize, serde::Deserialize)]
struct CallParams {
    default: ThrottleLimits,
    routes: BTreeMap<String, ThrottleLimits>,
    to: StageUpdate,
}

fn decide(job: &Job, current: &Stage) -> ResourceObservation {
    if current.protocol != "HTTP" {
        return ResourceObservation::blocked(Problem::new(
            format!("it is a {} API, whose connections outlast a throttle", current.protocol),
            "fence it with a `hook`",
        ));
    }
    let saved_limits =
        match current.variables.get(SAVED_LIMITS_VARIABLE).map(|text| SavedLimits::decode(text)).transpose() {
            Ok(saved_limits) => saved_limits,
            Err(reason) => return ResourceObservation::blocked(reason),
        };
    if !job.action.mutates() {
        return ResourceObservation::Satisfied { read_back: read_back(current, saved_limits.as_ref()) };
    }
    let generation = job.token.generation.0;
    if let Some(newer) = saved_limits.as_ref().filter(|saved_limits| saved_limits.generation > generation) {
        return ResourceObservation::Superseded { current: format!("fenced at generation {}", newer.generation) };
    }
    if let Action::Resource(ResourceStep::ApiGateway(StageStep::Unfence { limits: fallback, .. })) = &job.action {
        return decide_unfence(current, saved_limits.as_ref(), *fallback);
    }
    decide_fence(current, saved_limits, generation)
}

/// The stage is fenced when every limit is 0 and the saved limits, if any, belong to this generation.
fn decide_fence(current: &Stage, saved_limits: Option<SavedLimits>, generation: u64) -> ResourceObservation {
    let all_zero = current.default.is_zero() && current.routes.values().all(ThrottleLimits::is_zero);
    if all_zero && saved_limits.as_ref().is_none_or(|saved_limits| saved_limits.generation == generation) {
        return ResourceObservation::Satisfied { read_back: read_back(current, saved_limits.as_ref()) };
    }
    // Limits that someone set after an earlier fence are newer than those that the fence saved.
    let mut saved = saved_limits.unwrap_or_default();
    saved.generation = generation;
    if !current.default.is_zero() {
        saved.default = Some(current.default);
    }
    let unfenced_routes = current.routes.iter().filter(|(_, limits)| !limits.is_zero());
    saved.routes.extend(unfenced_routes.map(|(key, limits)| (key.clone(), *limits)));
    saved.routes.retain(|key, _| current.routes.contains_key(key));
    let zeroed = |limits: &ThrottleLimits| ThrottleLimits { rate: Some(0.0), burst: Some(0), ..*limits };
    let routes = current.routes.iter().map(|(key, limits)| (key.clone(), zeroed(limits))).collect();
    match saved.encode() {
        Ok(text) => ready(current, zeroed(&current.default), routes, Some(text)),
        Err(reason) => ResourceObservation::blocked(reason),
    }
}

/// The stage is unfenced when the saved limits have replaced those that were still 0, and their variable is removed.
fn decide_unfence(current: &Stage, saved_limits: Option<&SavedLimits>, fallback: Throttle) -> ResourceObservation {
    if saved_limits.is_none() && !current.default.blocks_requests() {
        return ResourceObservation::Satisfied { read_back: read_back(current, None) };
    }
    let declared = ThrottleLimits {
        rate: Some(f64::from(fallback.rate)),
        burst: Some(i32::try_from(fallback.burst).unwrap_or(i32::MAX)),
        metrics: None,
    };
    let saved = saved_limits.and_then(|saved_limits| saved_limits.default);
    let default = match current.default.blocks_requests() {
        true => current.default.with_saved(saved).or(declared),
        // Someone has unfenced the stage since, so their limits are kept.
        false => current.default,
    };
    let restored = |key: &String, limits: &ThrottleLimits| match saved_limits
        .and_then(|saved_limits| saved_limits.routes.get(key))
    {
        Some(former) if limits.is_zero() => limits.with_saved(Some(*former)).or(default).or(declared),
        // The route already blocked requests before the fence, or has been changed since.
        Some(_) | None => *limits,
    };
    let routes = current.routes.iter().map(|(key, limits)| (key.clone(), restored(key, limits))).collect();
    ready(current, default, routes, saved_limits.map(|_| String::new()))
}

fn ready(
    current: &Stage,
    default: ThrottleLimits,
    routes: BTreeMap<String, ThrottleLimits>,
    saved_limits: Option<String>,
) -> ResourceObservation {
    let to =
        StageUpdate { default, routes, variable: saved_limits.map(|text| (SAVED_LIMITS_VARIABLE.to_owned(), text)) };
    match serde_json::to_string(&CallParams { default: current.default, routes: current.routes.clone(), to }) {
        Ok(before) => ResourceObservation::Ready { before },
        Err(error) => ResourceObservation::blocked(format!("cannot serialize the limits: {error}")),
    }
}

fn read_back(current: &Stage, saved_limits: Option<&SavedLimits>) -> String {
    let mut output =
        json!({ "rate": current.default.rate, "burst": current.default.burst, "routes": current.routes.len() });
    if let (Some(object), Some(saved_limits)) = (output.as_object_mut(), saved_limits) {
        object.insert("former".to_owned(), json!({ "default": saved_limits.default, "routes": saved_limits.routes }));
    }
    output.to_string()
}

impl ThrottleLimits {
    fn is_zero(&self) -> bool {
        self.rate == Some(0.0) && self.burst == Some(0)
    }

    /// Whether the limits admit no requests, or no more after a first burst.
    fn blocks_requests(&self) -> bool {
        self.rate == Some(0.0) || self.burst == Some(0)
    }

    /// Replaces the limits with the former ones. A limit that was not recorded is unset.
    fn with_saved(self, former: Option<Self>) -> Self {
        Self {
            rate: former.and_then(|former| former.rate),
            burst: former.and_then(|former| former.burst),
            metrics: self.metrics,
        }
    }

    /// Fills unset limits from `other`, because a limit can only be changed, not removed.
    fn or(self, other: Self) -> Self {
        Self { rate: self.rate.or(other.rate), burst: self.burst.or(other.burst), metrics: self.metrics }
    }
}
