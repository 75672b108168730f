//! Stages of HTTP APIs. A stage is closed by setting its limits to 0, and opened by restoring them. A single
//! UpdateStage changes the limits and writes or removes a note of the former ones. So a lost reply leaves nothing half
//! done, and another run can restore the limits weeks later.
//!
//! AWS enforces limits "on a best-effort basis" ("Throttle requests to your HTTP APIs"), so the read-back shows the
//! requested limits, and does not prove that no request gets through.

use std::collections::BTreeMap;

use async_trait::async_trait;
use futures::future::join_all;
use mesh_core::diagnostics::{Examination, Finding};
use mesh_core::health::signal::FenceState;
use mesh_core::kinds::api_gateway::{ApiStage, StageStep, Throttle};
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{CallResult, Job, Observation};
use mesh_core::plan::{Action, ResourceStep};
use mesh_providers::aws::error::ReadError;
use mesh_providers::kind::{Context, Kind};
use mesh_providers::survey::{Scene, preflight};
use serde_json::json;

use client::{ApiGateway, Change, Limits, Stage};

pub(crate) mod client;
mod note;
#[cfg(test)]
mod tests;

use note::{NOTE, Note};

pub(crate) struct Stages(ApiGateway);

#[async_trait]
impl Kind for Stages {
    type Resource = ApiStage;
    type Step = StageStep;

    async fn new(context: &Context) -> Self {
        Self(ApiGateway::new(&context.aws.config))
    }

    async fn observe(&self, job: &Job, step: &Self::Step, _: Option<&str>) -> Result<Observation, ReadError> {
        let (api, stage) = step.target();
        Ok(match self.0.stage(api, stage).await {
            Ok(found) => decide(job, &found),
            Err(ReadError::NotFound(reason)) => Observation::blocked(Problem::new(
                reason,
                "correct the manifest if it is an HTTP API, and close any other kind (REST, WebSocket) by a \
                 `hook`",
            )),
            Err(error) => error.into(),
        })
    }

    async fn call(&self, _: &Job, step: &Self::Step, before: &str) -> CallResult {
        let (api, stage) = step.target();
        match serde_json::from_str::<Before>(before) {
            Ok(Before { to, .. }) => self.0.update(api, stage, &to).await,
            Err(error) => CallResult::Rejected { reason: format!("what was there before: {error}") },
        }
    }

    async fn diagnose(&self, scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
        let mut checks = Vec::new();
        for (_, stages) in examination.manifest.fence.throttled() {
            checks.extend(stages.get(scene.region).map(|stage| diagnose(scene, examination, stage)));
        }
        join_all(checks).await
    }

    async fn fence_state(&self, step: &Self::Step, _: Option<&Self::Step>) -> Result<Option<FenceState>, ReadError> {
        let (api, stage) = step.target();
        let found = self.0.stage(api, stage).await?;
        let is_closed = found.default.is_closed() && found.routes.values().all(Limits::is_closed);
        Ok(Some(match (is_closed, found.default.is_stopped()) {
            (true, _) => FenceState::Closed,
            (false, true) => FenceState::Partial,
            (false, false) => FenceState::Open,
        }))
    }
}

/// Checks that a stage could be closed, in the active region, or opened, in any other region.
async fn diagnose(scene: &Scene<'_>, examination: &Examination, of: &ApiStage) -> Finding {
    let subject = format!("{} api-gateway {}/{}", scene.region, of.api, of.stage);
    let serves = examination.active == *scene.region;
    let action = Action::from(if serves { of.closing() } else { of.opening() });
    let observation = match preflight::observe(scene, examination, &subject, action).await {
        Ok(observation) => observation,
        Err(finding) => return finding,
    };
    match (observation, serves) {
        (Observation::Ready { .. }, true) => Finding::ok(subject, "lets requests through, and can be closed"),
        (Observation::Satisfied { .. }, true) => Finding::warning(
            subject,
            "lets nothing through, in the region that serves",
            "if that is not intended, set its limits: aws apigatewayv2 update-stage --default-route-settings",
        ),
        (Observation::Ready { .. }, false) => Finding::ok(subject, "is closed, and can be opened"),
        (Observation::Satisfied { .. }, false) => Finding::ok(subject, "lets requests through already"),
        (other, _) => preflight::judge(subject, other).0,
    }
}

/// Written by an observation, carried by the journal, read by the call.
#[derive(serde::Serialize, serde::Deserialize)]
struct Before {
    default: Limits,
    routes: BTreeMap<String, Limits>,
    to: Change,
}

fn decide(job: &Job, found: &Stage) -> Observation {
    if found.protocol != "HTTP" {
        return Observation::blocked(Problem::new(
            format!("it is a {} API, whose connections outlast a throttle", found.protocol),
            "close it by a `hook`",
        ));
    }
    let note = match found.variables.get(NOTE).map(|text| Note::read(text)).transpose() {
        Ok(note) => note,
        Err(reason) => return Observation::blocked(reason),
    };
    if !job.action.mutates() {
        return Observation::Satisfied { read_back: read_back(found, note.as_ref()) };
    }
    let generation = job.token.generation.0;
    if let Some(newer) = note.as_ref().filter(|note| note.generation > generation) {
        return Observation::Superseded { found: format!("closed at generation {}", newer.generation) };
    }
    if let Action::Resource(ResourceStep::ApiGateway(StageStep::Open { open, .. })) = &job.action {
        return opened(found, note.as_ref(), *open);
    }
    closed(found, note, generation)
}

/// The stage is closed when every limit is 0 and the note of the former limits, if any, belongs to this generation.
fn closed(found: &Stage, note: Option<Note>, generation: u64) -> Observation {
    let all_closed = found.default.is_closed() && found.routes.values().all(Limits::is_closed);
    if all_closed && note.as_ref().is_none_or(|note| note.generation == generation) {
        return Observation::Satisfied { read_back: read_back(found, note.as_ref()) };
    }
    // Limits that someone set after an earlier close are newer than those that the close recorded.
    let mut noted = note.unwrap_or_default();
    noted.generation = generation;
    if !found.default.is_closed() {
        noted.default = Some(found.default);
    }
    let own = found.routes.iter().filter(|(_, limits)| !limits.is_closed());
    noted.routes.extend(own.map(|(key, limits)| (key.clone(), *limits)));
    noted.routes.retain(|key, _| found.routes.contains_key(key));
    let shut = |limits: &Limits| Limits { rate: Some(0.0), burst: Some(0), ..*limits };
    let routes = found.routes.iter().map(|(key, limits)| (key.clone(), shut(limits))).collect();
    match noted.write() {
        Ok(text) => ready(found, shut(&found.default), routes, Some(text)),
        Err(reason) => Observation::blocked(reason),
    }
}

/// The stage is open when the recorded limits have replaced those that were still 0, and the note is removed.
fn opened(found: &Stage, note: Option<&Note>, open: Throttle) -> Observation {
    if note.is_none() && !found.default.is_stopped() {
        return Observation::Satisfied { read_back: read_back(found, None) };
    }
    let declared = Limits {
        rate: Some(f64::from(open.rate)),
        burst: Some(i32::try_from(open.burst).unwrap_or(i32::MAX)),
        metrics: None,
    };
    let noted = note.and_then(|note| note.default);
    let default = match found.default.is_stopped() {
        true => found.default.with(noted).or(declared),
        // Someone has opened the stage since, so their limits are kept.
        false => found.default,
    };
    let former = |key: &String, limits: &Limits| match note.and_then(|note| note.routes.get(key)) {
        Some(former) if limits.is_closed() => limits.with(Some(*former)).or(default).or(declared),
        // The route was already closed before the fence, or has been changed since.
        Some(_) | None => *limits,
    };
    let routes = found.routes.iter().map(|(key, limits)| (key.clone(), former(key, limits))).collect();
    ready(found, default, routes, note.map(|_| String::new()))
}

fn ready(found: &Stage, default: Limits, routes: BTreeMap<String, Limits>, note: Option<String>) -> Observation {
    let to = Change { default, routes, variable: note.map(|text| (NOTE.to_owned(), text)) };
    match serde_json::to_string(&Before { default: found.default, routes: found.routes.clone(), to }) {
        Ok(before) => Observation::Ready { before },
        Err(error) => Observation::blocked(format!("the limits cannot be written down: {error}")),
    }
}

fn read_back(found: &Stage, note: Option<&Note>) -> String {
    let mut shown = json!({ "rate": found.default.rate, "burst": found.default.burst, "routes": found.routes.len() });
    if let (Some(object), Some(note)) = (shown.as_object_mut(), note) {
        object.insert("former".to_owned(), json!({ "default": note.default, "routes": note.routes }));
    }
    shown.to_string()
}

impl Limits {
    fn is_closed(&self) -> bool {
        self.rate == Some(0.0) && self.burst == Some(0)
    }

    /// Whether the limits admit no requests, or no more after a first burst.
    fn is_stopped(&self) -> bool {
        self.rate == Some(0.0) || self.burst == Some(0)
    }

    /// Replaces the limits with the former ones. A limit that was not recorded is unset.
    fn with(self, former: Option<Self>) -> Self {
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
