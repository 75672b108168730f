//! The leader's current health checks and readings of DNS names, as far as the guard uses them.

use std::collections::BTreeMap;
use std::time::Duration;

use super::GuardDecision;
use crate::health::signal::{Reading, Signal};
use crate::manifest::Manifest;
use crate::model::ids::RegionId;
use crate::plan::Direction;
use crate::policy::migration;
use crate::state::Service;
use crate::state::evaluation::{DnsSyncState, DriftReadings, FailoverEvaluation};
use crate::state::health::{FailurePattern, HealthStatus, RegionHealth};
use crate::state::run::Run;

/// How long a step waits for a region to pass its checks before its run is blocked. New capacity, and a new leader's
/// first signals, need a few check intervals.
pub const WAIT_MAX: Duration = Duration::from_secs(20);

/// How long a removal waits for readings of the DNS names. Agents read a name every 30 s, and less often if they have
/// many.
pub const READING_WAIT_MAX: Duration = Duration::from_secs(300);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GuardHealth {
    /// Whether each region of one service serves clients. A region without an entry has no current results.
    pub serving: BTreeMap<RegionId, bool>,
    pub readings: DriftReadings,
}

impl GuardHealth {
    pub fn from_evaluation(evaluation: &FailoverEvaluation) -> Self {
        Self { readings: evaluation.readings.clone(), ..Self::from_region_health(&evaluation.regions) }
    }

    /// What one agent's own probes show. Without a leader, there is nothing else.
    pub fn from_signals(manifest: &Manifest, signals: &[Signal]) -> Self {
        let serves = |region: &RegionId| {
            let is_for_region = |signal: &&Signal| signal.service == manifest.service && signal.region == *region;
            let checks = manifest.checks.iter().filter(|check| !check.observe_only);
            let results = checks.filter_map(|check| {
                let signal = signals.iter().filter(is_for_region).find(|signal| signal.subject == check.name)?;
                let passes = matches!(signal.reading, Reading::Passing { .. });
                (passes || matches!(signal.reading, Reading::Failing { .. })).then_some(passes)
            });
            Some((region.clone(), results.min()?))
        };
        manifest.regions.keys().filter_map(serves).collect()
    }

    pub fn from_region_health(region_health: &BTreeMap<RegionId, RegionHealth>) -> Self {
        region_health.iter().filter_map(|(region, health)| Some((region.clone(), is_serving(health)?))).collect()
    }

    /// Requires that the region serves. A service without a check of the region has declared no way to know that.
    pub(super) fn require_healthy(&self, service: &Service, region: &RegionId) -> GuardDecision {
        if let Some(resource) = self.readings.fenced.as_ref().filter(|_| *region == service.active) {
            let reason = format!("{resource} accepts no writes, and after this step clients would depend on {region}");
            return GuardDecision::Unhealthy { reason };
        }
        let manifest = &service.manifest;
        let mut checks = manifest.checks.iter().filter(|check| !check.observe_only);
        if !checks.any(|check| check.regions(manifest).contains(&region)) {
            return GuardDecision::Allow;
        }
        let state = match self.serving.get(region) {
            Some(true) => return GuardDecision::Allow,
            Some(false) => "fails its health checks",
            None => "has no current results of its health checks",
        };
        let id = &manifest.service;
        GuardDecision::Unhealthy {
            reason: format!("{region} {state}, and after this step clients would depend on it (`meshctl why {id}`)"),
        }
    }

    /// Requires that none of these regions, which are not active, accepts writes. The alert about that comes later,
    /// and not while a move is in progress there.
    pub(super) fn require_no_writer(&self, service: &Service, predicate: impl Fn(&RegionId) -> bool) -> GuardDecision {
        let id = &service.manifest.service;
        self.readings.writers.iter().find(|region| predicate(region)).map_or(GuardDecision::Allow, |region| {
            GuardDecision::Unhealthy {
                reason: format!("{region} accepts writes, although {id} is not active there (`meshctl status {id}`)"),
            }
        })
    }

    /// Requires that `to` does not fail while `from` serves.
    pub(super) fn require_no_worse(&self, service: &Service, from: &RegionId, to: &RegionId) -> GuardDecision {
        if (self.serving.get(from), self.serving.get(to)) != (Some(&true), Some(&false)) {
            return GuardDecision::Allow;
        }
        let id = &service.manifest.service;
        GuardDecision::Unhealthy {
            reason: format!(
                "{to} fails its health checks while {from} passes them, and this step would send clients to {to} \
                 (`meshctl why {id}`)"
            ),
        }
    }

    /// A shift may leave a share to a region that fails only if the names are known to send it those clients already.
    pub(super) fn require_no_gain(&self, service: &Service, region: &RegionId) -> GuardDecision {
        let is_editable = service.manifest.traffic.iter().any(|name| name.routing.is_editable());
        if !is_editable || matches!(self.readings.dns, DnsSyncState::InSync(_)) {
            return GuardDecision::Allow;
        }
        self.serving
            .keys()
            .map(|from| self.require_no_worse(service, from, region))
            .max()
            .unwrap_or(GuardDecision::Allow)
    }

    /// Requires that agents have read the DNS names since people ordered the removal of a region, and found the
    /// committed answers.
    pub(super) fn require_dns_in_sync(&self, service: &Service, run: &Run) -> GuardDecision {
        let approved = || run.steps.iter().find(|(id, _)| id.as_str() == migration::FINISH)?.1.forward.ended_at;
        let requested_at = match run.direction() {
            Direction::Forward => approved(),
            Direction::Undo => run.rollback.as_ref().map(|rollback| rollback.at),
        };
        let id = &service.manifest.service;
        match &self.readings.dns {
            _ if !service.manifest.traffic.iter().any(|name| name.routing.is_editable()) => GuardDecision::Allow,
            DnsSyncState::InSync(at) if Some(*at) >= requested_at => GuardDecision::Allow,
            DnsSyncState::InSync(_) | DnsSyncState::Unknown => GuardDecision::AwaitDnsCheck {
                reason: format!(
                    "no agent of {} has read the DNS names of {id} lately, so clients may use the region that this step \
                     would remove (`meshctl doctor {id}`)",
                    service.active
                ),
            },
            DnsSyncState::Drifted(drift) => GuardDecision::Deny {
                reason: format!(
                    "{drift}, so clients may use the region that this step would remove (`meshctl traffic repair {id}`)"
                ),
            },
        }
    }
}

impl FromIterator<(RegionId, bool)> for GuardHealth {
    fn from_iter<I: IntoIterator<Item = (RegionId, bool)>>(regions: I) -> Self {
        Self { serving: regions.into_iter().collect(), readings: DriftReadings::default() }
    }
}

/// A region that fails only some requests, or only for some observers, still serves: a rollback to it must stay possible.
const fn is_serving(health: &RegionHealth) -> Option<bool> {
    match (health.health, health.pattern) {
        (HealthStatus::Healthy, _) => Some(true),
        (HealthStatus::Unknown, _) => None,
        (HealthStatus::Down, _)
        | (
            HealthStatus::Suspect,
            FailurePattern::Outage
            | FailurePattern::OutsideOnly
            | FailurePattern::MostRegionsDown
            | FailurePattern::NoData,
        ) => Some(false),
        (HealthStatus::Suspect, FailurePattern::Flapping) => Some(health.quorum.failing == 0),
        (
            HealthStatus::Suspect,
            FailurePattern::Healthy
            | FailurePattern::LocalOnly
            | FailurePattern::Asymmetric
            | FailurePattern::GrayFailure,
        ) => Some(true),
    }
}
