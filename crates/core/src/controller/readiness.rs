//! Could a standby take over now? The leader asks this every few minutes, so that people learn it before an outage.
//!
//! Agents of each possible target region run the preflight checks of a failover. A service is ready if one region could
//! take over. A check that could not run is unknown: it neither shows readiness nor raises an alert (invariant
//! UnknownIsNotEmpty). A single failure raises no alert either: [`ReadinessTracker`] counts them. Only the start and
//! the end of "not ready" are committed, as alerts of [`crate::alerts::notification`], so a new leader keeps the time
//! and notifies nobody again.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::controller::drift::open_alert;
use crate::controller::engine::first_change::is_change;
use crate::health::Evidence;
use crate::health::loss::{self, LagSample, Onset};
use crate::manifest::WriterMode;
use crate::model::ids::RegionId;
use crate::model::text::format_duration;
use crate::model::time::Timestamp;
use crate::plan::{Plan, Step};
use crate::planner::{LossEvidence, PlanError};
use crate::state::Service;
use crate::state::alert::{AlertKind, DriftPhase};

mod reprotect;
#[cfg(test)]
mod tests;
mod tracker;

pub use crate::policy::progress::standby::targets;
pub use crate::state::readiness::{NotReadyCause, ReadinessBlocker, ReadinessChecks, StandbyReadiness};
pub use reprotect::{ReprotectDecision, overdue, reprotect_decision};
pub use tracker::{FAILURE_THRESHOLD, ReadinessTracker, due};

/// CloudWatch publishes the lag of a replica once a minute. A lag that is older than this proves nothing about now.
const LAG_AGE_MAX: Duration = Duration::from_secs(900);

/// The result of one check of a failover's plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PreflightResult {
    Passed,
    Failed(String),
    /// The check was denied or throttled, or no agent could run it.
    Unknown(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "state")]
pub enum ServiceReadiness {
    /// This region could take over.
    Ready { standby: RegionId },
    /// No region could take over. `to` is the first region that `cause` and `text` describe.
    NotReady { to: RegionId, cause: NotReadyCause, text: String },
    /// No region is known to be ready, and the readiness of at least one is unknown.
    Unknown { text: String },
}

/// The read-only checks with which the plan begins, in the region that would take over.
pub fn preflight_steps(plan: &Plan) -> impl Iterator<Item = &Step> {
    plan.steps.iter().filter(|step| step.after.is_empty() && step.region == plan.to && !is_change(&step.action))
}

/// Whether `to` could take over, given these checks and the lag measured there. A known obstacle outweighs an unknown
/// result.
pub fn standby_readiness(
    service: &Service,
    to: &RegionId,
    results: Result<&[(&Step, PreflightResult)], &PlanError>,
    lags: &[LagSample],
    now: Timestamp,
) -> StandbyReadiness {
    let results = match results {
        Ok(results) => results,
        Err(error) => {
            return StandbyReadiness::NotReady(ReadinessBlocker {
                cause: NotReadyCause::Manifest,
                text: error.to_string(),
            });
        }
    };
    let (mut blockers, mut unknown) = (Vec::new(), Vec::new());
    if let Some(fence_run) = service.fence_runs.get(to).filter(|fence_run| !fence_run.is_refence) {
        let text = match service.unfenced_regions().any(|(region, _)| region == to) {
            true => format!("{to} is not proven fenced since {}, and may still accept writes", fence_run.since),
            false => format!("run {} has not finished in {to}", fence_run.run),
        };
        blockers.push(ReadinessBlocker { cause: NotReadyCause::Unfenced, text });
    }
    for (step, result) in results {
        match result {
            PreflightResult::Passed => {}
            PreflightResult::Failed(reason) => {
                let text = format!("{}: {reason}", step.action.resource(&step.region));
                blockers.push(ReadinessBlocker { cause: NotReadyCause::from_preflight(&step.action), text });
            }
            PreflightResult::Unknown(reason) => {
                unknown.push(format!("{}: {reason}", step.action.resource(&step.region)))
            }
        }
    }
    let (lagging, unmeasured) = check_lag(service, to, lags, now);
    blockers.extend(lagging);
    unknown.extend(unmeasured);
    // It has an alert of its own, and the checks may have passed just before it began.
    unknown.extend(second_writer(service).map(|region| format!("a database in {region} accepts writes")));
    match blockers.into_iter().min_by_key(|blocker| blocker.cause) {
        Some(blocker) => StandbyReadiness::NotReady(blocker),
        None if unknown.is_empty() => StandbyReadiness::Ready,
        None => StandbyReadiness::Unknown(unknown.join("; ")),
    }
}

/// The standby in which agents observe a database that accepts writes. It is no replica, and the guard opens no other
/// region beside it.
pub fn second_writer(service: &Service) -> Option<&RegionId> {
    let alert = open_alert(service, AlertKind::SecondWriter)?;
    (!alert.is_in_phase(DriftPhase::Corrected) && alert.to != service.active).then_some(&alert.to)
}

/// The lag that readiness is evaluated by. The time after a primary has failed is no lag, so the samples from before
/// the outage count for as long as they are fresh.
pub fn lag_samples(service: &Service, evidence: &Evidence) -> Vec<LagSample> {
    let before_outage = LossEvidence::from_health(service, evidence).lag;
    match before_outage.iter().any(|sample| evidence.now.since(sample.at) <= LAG_AGE_MAX) {
        true => before_outage,
        false => loss::samples(service, evidence, Onset::now(evidence.now)),
    }
}

/// The copies that are too far behind, and those whose lag is unknown.
fn check_lag(
    service: &Service,
    to: &RegionId,
    lags: &[LagSample],
    now: Timestamp,
) -> (Vec<ReadinessBlocker>, Vec<String>) {
    let (mut lagging, mut unmeasured) = (Vec::new(), Vec::new());
    if service.manifest.is_synchronous() {
        let text = format!("{to} is not the synchronous standby, so it may lack confirmed commits");
        lagging.extend((!service.is_protected_by(to)).then_some(ReadinessBlocker { cause: NotReadyCause::Lag, text }));
        return (lagging, unmeasured);
    }
    let objective = service.manifest.objectives.rpo;
    for resource in service.manifest.resources.iter().filter(|resource| resource.kind.lag_source().is_some()) {
        // Where every copy accepts writes, no datapoint means that nothing was written.
        let must_be_known = resource.kind.is_promoted() && service.manifest.writer == WriterMode::Single;
        let name = &resource.name;
        let samples = lags.iter().filter(|sample| *sample.resource == **name && sample.region == *to);
        match samples.max_by_key(|sample| (sample.at, sample.lag)) {
            Some(sample) if must_be_known && now.since(sample.at) > LAG_AGE_MAX => {
                let ago = format_duration(now.since(sample.at));
                unmeasured.push(format!("the lag of {name} in {to} was last measured {ago} ago"));
            }
            Some(sample) if now.since(sample.at) <= LAG_AGE_MAX && sample.lag > objective => {
                let text = format!(
                    "{name} in {to} is {} behind, and the objective is {} (`objectives.rpo`)",
                    format_duration(sample.lag),
                    format_duration(objective)
                );
                lagging.push(ReadinessBlocker { cause: NotReadyCause::Lag, text });
            }
            Some(_) => {}
            None if must_be_known => unmeasured.push(format!("the lag of {name} in {to} was not measured yet")),
            None => {}
        }
    }
    (lagging, unmeasured)
}

/// Has the service been not ready for longer than its manifest allows?
pub fn is_overdue(service: &Service, since: Timestamp, now: Timestamp) -> bool {
    service.manifest.objectives.max_time_without_standby.is_some_and(|limit| now.since(since) >= limit)
}

/// Combines the readiness of all regions that the service could move to. `None` if it has no other region.
pub fn service_readiness(service: &Service, regions: BTreeMap<RegionId, StandbyReadiness>) -> Option<ServiceReadiness> {
    let manifest = &service.manifest;
    let mut regions: Vec<(RegionId, StandbyReadiness)> = regions.into_iter().collect();
    regions.sort_by_key(|(region, _)| (manifest.share_fate(region, &service.active), manifest.rank(region)));
    let (mut blockers, mut unknown) = (Vec::new(), Vec::new());
    for (region, readiness) in regions {
        match readiness {
            StandbyReadiness::Ready => return Some(ServiceReadiness::Ready { standby: region }),
            StandbyReadiness::NotReady(blocker) => blockers.push((region, blocker)),
            StandbyReadiness::Unknown(text) => unknown.push(text),
        }
    }
    if !unknown.is_empty() {
        return Some(ServiceReadiness::Unknown { text: unknown.join("; ") });
    }
    let text = blockers.iter().map(|(_, blocker)| blocker.text.as_str()).collect::<Vec<_>>().join("; ");
    let (to, first) = blockers.into_iter().next()?;
    Some(ServiceReadiness::NotReady { to, cause: first.cause, text })
}

impl ReadinessChecks {
    /// Why `to` could not take over from the present active region. None: it could, or nobody knows.
    pub fn blocker(&self, service: &Service, to: &RegionId) -> Option<&ReadinessBlocker> {
        match self.regions.get(to).filter(|_| self.version == service.version && self.active == service.active)? {
            StandbyReadiness::NotReady(blocker) => Some(blocker),
            StandbyReadiness::Ready | StandbyReadiness::Unknown(_) => None,
        }
    }
}
