//! Evaluates a rollout's gate from the agents' check results: passing, failing or unknown.

use super::RolloutSpec;
use crate::health::{Eligibility, Evidence, LEADER_WARMUP, Vote};
use crate::manifest::Check;
use crate::model::ids::RegionId;
use crate::model::time::Timestamp;
use crate::state::Service;
use crate::state::health::ObservedResult;
use crate::state::soak::GateResult;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GateStatus {
    Passing,
    Failing(String),
    Unknown(String),
}

impl GateStatus {
    pub const fn result(&self) -> GateResult {
        match self {
            Self::Passing => GateResult::Passing,
            Self::Failing(_) => GateResult::Failing,
            Self::Unknown(_) => GateResult::Unknown,
        }
    }
}

/// From when this leader evaluates gates.
pub fn observed_since(evidence: &Evidence) -> Timestamp {
    evidence.leader_since.plus(LEADER_WARMUP)
}

/// All of them have to pass.
pub fn evaluate_all(service: &Service, spec: &RolloutSpec, checks: &[String], evidence: &Evidence) -> GateStatus {
    evaluate_in_region(service, service.manifest.region_of(&spec.to), checks, evidence)
}

/// All of them have to pass in this region.
pub fn evaluate_in_region(
    service: &Service,
    region: Option<&RegionId>,
    checks: &[String],
    evidence: &Evidence,
) -> GateStatus {
    let statuses: Vec<GateStatus> = checks.iter().map(|name| evaluate(service, region, name, evidence)).collect();
    let failure = statuses.iter().find(|status| matches!(status, GateStatus::Failing(_)));
    let unknown = || statuses.iter().find(|status| matches!(status, GateStatus::Unknown(_)));
    failure.or_else(unknown).cloned().unwrap_or(GateStatus::Passing)
}

/// Whether any of the checks fails. An unknown result causes no rollback.
pub fn first_failure(service: &Service, spec: &RolloutSpec, checks: &[String], evidence: &Evidence) -> GateStatus {
    let region = service.manifest.region_of(&spec.to);
    let mut statuses = checks.iter().map(|name| evaluate(service, region, name, evidence));
    statuses.find(|status| matches!(status, GateStatus::Failing(_))).unwrap_or(GateStatus::Passing)
}

/// The result of one check on the region that gets the traffic, by the majority of the observers that have a result.
fn evaluate(service: &Service, region: Option<&RegionId>, name: &str, evidence: &Evidence) -> GateStatus {
    let check = service.manifest.checks.iter().find(|check| check.name == name);
    let Some((check, region)) = check.zip(region) else {
        return GateStatus::Unknown(format!("{name}: the manifest has no such check"));
    };
    let results = observed_results(service, check, region, evidence);
    let failing = results.iter().filter(|result| matches!(result, ObservedResult::Failing { .. })).count();
    let passing = results.iter().filter(|result| matches!(result, ObservedResult::Passing)).count();
    let reason_for = |predicate: fn(&ObservedResult) -> bool| {
        let reason = results.iter().find(|result| predicate(result)).map(super::reason_of).unwrap_or_default();
        format!("{name}: {reason}")
    };
    match (failing, passing) {
        (0, 0) if results.is_empty() => GateStatus::Unknown(format!("{name}: no agent has reported a result recently")),
        (0, 0) => GateStatus::Unknown(reason_for(|result| matches!(result, ObservedResult::Unknown { .. }))),
        (failing, passing) if failing > passing => {
            GateStatus::Failing(reason_for(|result| matches!(result, ObservedResult::Failing { .. })))
        }
        (0, _) => GateStatus::Passing,
        (failing, passing) => {
            GateStatus::Unknown(format!("{name}: it fails for {failing} of {} agents", failing + passing))
        }
    }
}

/// The agents' current results, without those of agents that are degraded. An observe-only check still works as a gate.
fn observed_results(service: &Service, check: &Check, region: &RegionId, evidence: &Evidence) -> Vec<ObservedResult> {
    let observations = evidence.for_service(&service.manifest.service).iter();
    let relevant = observations
        .filter(|observation| observation.signal.subject == check.name && observation.signal.region == *region);
    let votes = relevant.filter_map(|observation| {
        let observer =
            evidence.observers.get(&observation.signal.observer).filter(|observer| observer.degradation.is_none())?;
        Vote::from_observation(observation, Some(observer), check, region, service, evidence)
    });
    let eligible = votes.filter(|vote| {
        matches!(vote.eligibility, Eligibility::Eligible | Eligibility::ObserveOnly | Eligibility::NoResult)
    });
    eligible.map(|vote| vote.report().result).collect()
}
