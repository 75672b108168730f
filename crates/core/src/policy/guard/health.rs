//! The leader's current health checks and readings of DNS names, as far as the guard uses them.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Decision;
use crate::health::signal::{Reading, Signal};
use crate::manifest::Manifest;
use crate::model::ids::RegionId;
use crate::plan::Direction;
use crate::policy::migration;
use crate::state::Service;
use crate::state::evaluation::{Judgement, Names, Readings};
use crate::state::health::{Pattern, RegionVerdict, Verdict};
use crate::state::run::Run;

/// How long a step waits for a region to pass its checks before its run is held. New capacity, and a new leader's first
/// signals, need a few check intervals.
pub const WAIT_MAX: Duration = Duration::from_secs(20);

/// How long a removal waits for readings of the names. Agents read a name every 30 s, and less often if they have many.
pub const READING_WAIT_MAX: Duration = Duration::from_secs(300);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// Whether each region of one service serves clients. A region without an entry has no current results.
    pub serves: BTreeMap<RegionId, bool>,
    pub readings: Readings,
}

impl Health {
    pub fn from_judgement(judgement: &Judgement) -> Self {
        Self { readings: judgement.readings.clone(), ..Self::from_verdicts(&judgement.regions) }
    }

    /// What one agent's own probes show. Without a leader, there is nothing else.
    pub fn from_signals(manifest: &Manifest, signals: &[Signal]) -> Self {
        let serves = |region: &RegionId| {
            let is_of_region = |signal: &&Signal| signal.service == manifest.service && signal.region == *region;
            let checks = manifest.checks.iter().filter(|check| !check.observe_only);
            let results = checks.filter_map(|check| {
                let signal = signals.iter().filter(is_of_region).find(|signal| signal.subject == check.name)?;
                let passes = matches!(signal.reading, Reading::Passing { .. });
                (passes || matches!(signal.reading, Reading::Failing { .. })).then_some(passes)
            });
            Some((region.clone(), results.min()?))
        };
        manifest.regions.keys().filter_map(serves).collect()
    }

    pub fn from_verdicts(verdicts: &BTreeMap<RegionId, RegionVerdict>) -> Self {
        verdicts.iter().filter_map(|(region, verdict)| Some((region.clone(), serves(verdict)?))).collect()
    }

    /// Requires that the region serves. A service without a check of the region has declared no way to know that.
    pub(super) fn require(&self, service: &Service, region: &RegionId) -> Decision {
        if let Some(resource) = self.readings.fenced.as_ref().filter(|_| *region == service.active) {
            let reason = format!("{resource} accepts no writes, and after this step clients would depend on {region}");
            return Decision::Unhealthy { reason };
        }
        let manifest = &service.manifest;
        let mut checks = manifest.checks.iter().filter(|check| !check.observe_only);
        if !checks.any(|check| check.regions(manifest).contains(&region)) {
            return Decision::Allow;
        }
        let state = match self.serves.get(region) {
            Some(true) => return Decision::Allow,
            Some(false) => "fails its health checks",
            None => "has no current results of its health checks",
        };
        let id = &manifest.service;
        Decision::Unhealthy {
            reason: format!("{region} {state}, and after this step clients would depend on it (`meshctl why {id}`)"),
        }
    }

    /// Requires that none of these regions, which are not active, accepts writes. The alert about that comes later,
    /// and not while a move is in progress there.
    pub(super) fn require_no_writer(&self, service: &Service, is_meant: impl Fn(&RegionId) -> bool) -> Decision {
        let id = &service.manifest.service;
        self.readings.writers.iter().find(|region| is_meant(region)).map_or(Decision::Allow, |region| {
            Decision::Unhealthy {
                reason: format!("{region} accepts writes, although {id} is not active there (`meshctl status {id}`)"),
            }
        })
    }

    /// Requires that `to` does not fail while `from` serves.
    pub(super) fn require_no_worse(&self, service: &Service, from: &RegionId, to: &RegionId) -> Decision {
        if (self.serves.get(from), self.serves.get(to)) != (Some(&true), Some(&false)) {
            return Decision::Allow;
        }
        let id = &service.manifest.service;
        Decision::Unhealthy {
            reason: format!(
                "{to} fails its health checks while {from} passes them, and this step would send clients to {to} \
                 (`meshctl why {id}`)"
            ),
        }
    }

    /// A shift may leave a share to a region that fails only if the names are known to send it those clients already.
    pub(super) fn require_no_gain(&self, service: &Service, region: &RegionId) -> Decision {
        let is_editable = service.manifest.traffic.iter().any(|name| name.steer.is_editable());
        if !is_editable || matches!(self.readings.names, Names::AsCommitted(_)) {
            return Decision::Allow;
        }
        self.serves.keys().map(|from| self.require_no_worse(service, from, region)).max().unwrap_or(Decision::Allow)
    }

    /// Requires that agents have read the names since people ordered the removal of a region, and found the committed
    /// answers.
    pub(super) fn require_names(&self, service: &Service, run: &Run) -> Decision {
        let approved = || run.steps.iter().find(|(id, _)| id.as_str() == migration::FINISH)?.1.forward.ended_at;
        let ordered_at = match run.direction() {
            Direction::Forward => approved(),
            Direction::Undo => run.unwind.as_ref().map(|unwind| unwind.at),
        };
        let id = &service.manifest.service;
        match &self.readings.names {
            _ if !service.manifest.traffic.iter().any(|name| name.steer.is_editable()) => Decision::Allow,
            Names::AsCommitted(at) if Some(*at) >= ordered_at => Decision::Allow,
            Names::AsCommitted(_) | Names::Unknown => Decision::Unread {
                reason: format!(
                    "no agent of {} has read the DNS names of {id} lately, so clients may use the region that this step \
                     would remove (`meshctl doctor {id}`)",
                    service.active
                ),
            },
            Names::Drifted(how) => Decision::Deny {
                reason: format!(
                    "{how}, so clients may use the region that this step would remove (`meshctl traffic repair {id}`)"
                ),
            },
        }
    }
}

impl FromIterator<(RegionId, bool)> for Health {
    fn from_iter<I: IntoIterator<Item = (RegionId, bool)>>(regions: I) -> Self {
        Self { serves: regions.into_iter().collect(), readings: Readings::default() }
    }
}

/// A region that fails only some requests, or only for some observers, still serves: a rollback to it must stay possible.
const fn serves(verdict: &RegionVerdict) -> Option<bool> {
    match (verdict.verdict, verdict.pattern) {
        (Verdict::Healthy, _) => Some(true),
        (Verdict::Unknown, _) => None,
        (Verdict::Down, _)
        | (Verdict::Suspect, Pattern::Outage | Pattern::OutsideOnly | Pattern::MostRegionsDown | Pattern::Blind) => {
            Some(false)
        }
        (Verdict::Suspect, Pattern::Flapping) => Some(verdict.quorum.failing == 0),
        (Verdict::Suspect, Pattern::Well | Pattern::LocalOnly | Pattern::Asymmetric | Pattern::Grey) => Some(true),
    }
}
