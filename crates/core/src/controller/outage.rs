//! Alerts people if clients fail where the mesh sends them, whether or not the mesh can decide anything (invariant
//! NoSilentOutage).
//!
//! A health status needs a quorum, and concerns the active region. This module needs neither: it times the failure of
//! every region that serves, and raises an alert after `policy.sustained`, unless another page already reports the
//! outage.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::controller::evaluation::{Conclusion, FailoverEvaluation, suggest_target};
use crate::controller::rollout;
use crate::health::{self, Evidence, HealthStatus, Impact, LEADER_WARMUP};
use crate::model::ids::{Hash32, RegionId, ServiceId};
use crate::model::text::excerpt;
use crate::model::time::Timestamp;
use crate::plan::Plan;
use crate::state::alert::AlertKind;
use crate::state::{ClusterState, Command, Service};

mod serving;
mod shares;

pub use serving::serving_regions;

/// Added to `policy.sustained`, so that a health status's more specific page usually comes first and is the only one.
const GRACE: Duration = Duration::from_secs(2);
/// A rollback that is due normally starts within one commit.
const ROLLBACK_GRACE: Duration = Duration::from_secs(3);

/// One leader's timers. A new leader starts without any: observers report for how long a check has failed.
#[derive(Clone, Debug, Default)]
pub struct OutageMonitor {
    services: BTreeMap<ServiceId, Timers>,
}

#[derive(Clone, Debug, Default)]
struct Timers {
    /// The regions that serve. Empty before the first evaluation.
    regions: BTreeMap<RegionId, RegionTimer>,
    rollback_blocked_since: Option<Timestamp>,
}

#[derive(Clone, Debug)]
struct RegionTimer {
    /// Earlier failures hit no client: a standby may fail its checks while it is idle.
    serves_since: Timestamp,
    evaluated_at: Timestamp,
    impact: Impact,
    /// Grows while the region fails and shrinks while it passes, so a region that fails most of the time is reported.
    impaired_for: Duration,
}

impl OutageMonitor {
    /// The commands that are due for the service that was just evaluated by `evidence`. Call it at least once a second.
    pub fn due(
        &mut self,
        cluster: &ClusterState,
        evaluation: &FailoverEvaluation,
        evidence: &Evidence,
        hash: &dyn Fn(&Plan) -> Hash32,
    ) -> Vec<Command> {
        let Some(service) = cluster.services.get(&evaluation.service) else { return Vec::new() };
        let timers = self.services.entry(evaluation.service.clone()).or_default();
        timers.update(cluster, service, evaluation, evidence);
        // The first agents that reach a new leader may be the ones that are wrong.
        if evidence.now.since(evidence.leader_since) < LEADER_WARMUP {
            return Vec::new();
        }
        let sustained = service.manifest.policy.sustained;
        let failed = timers.regions.iter().filter(|(_, timer)| timer.impaired_for >= sustained);
        let failed: Vec<&RegionId> = failed.map(|(region, _)| region).collect();
        let mut commands: Vec<Command> =
            shares::shift_from_failed_region(cluster, service, evaluation, &failed, hash).into_iter().collect();
        commands.extend(timers.outage(cluster, service, evaluation, evidence));
        commands.extend(timers.blocked_rollback(cluster, service, evaluation, evidence));
        commands
    }

    pub fn forget(&mut self, service: &ServiceId) {
        self.services.remove(service);
    }
}

impl Timers {
    fn update(
        &mut self,
        cluster: &ClusterState,
        service: &Service,
        evaluation: &FailoverEvaluation,
        evidence: &Evidence,
    ) {
        let now = evidence.now;
        let serves_since = if self.regions.is_empty() { Timestamp::default() } else { now };
        let serving = serving_regions(cluster, service);
        self.regions.retain(|region, _| serving.contains(region));
        for region in serving {
            let by_checks = || match is_healthy(evaluation, region) || !service.is_managed() {
                true => Impact::None,
                false => health::impact(service, region, evidence),
            };
            let fenced = || serving::observed_fence_impact(service, region, evaluation);
            let impact =
                serving::halted_fence_impact(cluster, service, region, now).or_else(fenced).unwrap_or_else(by_checks);
            let impact = match impact {
                Impact::Failing { .. } => impact,
                Impact::None | Impact::Pending | Impact::Unobserved { .. } => {
                    serving::fail_open_impact(cluster, service, region, evidence).unwrap_or(impact)
                }
            };
            let new =
                RegionTimer { serves_since, evaluated_at: now, impact: Impact::None, impaired_for: Duration::ZERO };
            self.regions.entry(region.clone()).or_insert(new).record(impact, alert_after(service), now);
        }
    }

    fn outage(
        &self,
        cluster: &ClusterState,
        service: &Service,
        evaluation: &FailoverEvaluation,
        evidence: &Evidence,
    ) -> Vec<Command> {
        let (mut failing, mut unobserved) = (BTreeMap::new(), BTreeMap::new());
        for (region, timer) in self.regions.iter().filter(|(_, timer)| timer.impaired_for >= alert_after(service)) {
            let (list, since, reason) = match &timer.impact {
                Impact::Failing { since, reason } => (&mut failing, *since, reason),
                Impact::Unobserved { since, reason } => (&mut unobserved, *since, reason),
                Impact::None | Impact::Pending => continue,
            };
            list.insert(region, (since.max(timer.serves_since), reason.as_str()));
        }
        let is_unreported = |regions: &Affected<'_>| {
            regions.iter().any(|(region, (since, _))| !serving::is_handled(cluster, service, region, *since, evidence))
        };
        let mut commands = Vec::new();
        if is_unreported(&failing) {
            commands.extend(raise_alert(service, evaluation, AlertKind::Outage, &failing));
        } else if is_unreported(&unobserved) && service.open_alert(AlertKind::Outage).is_none() {
            commands.extend(raise_alert(service, evaluation, AlertKind::NoHealthData, &unobserved));
        }
        let impacts = || self.regions.values().map(|timer| &timer.impact);
        // Without data, an outage is not known to be over.
        if impacts().all(|impact| *impact == Impact::None) {
            commands.extend(resolve(service, AlertKind::Outage));
        }
        if !impacts().any(|impact| matches!(impact, Impact::Unobserved { .. })) {
            commands.extend(resolve(service, AlertKind::NoHealthData));
        }
        commands
    }

    fn blocked_rollback(
        &mut self,
        cluster: &ClusterState,
        service: &Service,
        evaluation: &FailoverEvaluation,
        evidence: &Evidence,
    ) -> Option<Command> {
        let kind = AlertKind::RollbackBlocked;
        let Some(text) = rollout::blocked::reason(cluster, service, &evaluation.regions, evidence) else {
            self.rollback_blocked_since = None;
            return resolve(service, kind);
        };
        let since = *self.rollback_blocked_since.get_or_insert(evidence.now);
        let subject = service.rollout.as_ref()?.started_at.as_millis().to_string();
        let is_raised = service.open_alert(kind).is_some_and(|alert| alert.has_subject(&subject));
        (!is_raised && evidence.now.since(since) >= ROLLBACK_GRACE).then(|| Command::RaiseAlert {
            service: evaluation.service.clone(),
            kind,
            subjects: BTreeSet::from([subject]),
            to: service.active.clone(),
            text,
        })
    }
}

impl RegionTimer {
    fn record(&mut self, impact: Impact, limit: Duration, now: Timestamp) {
        let elapsed = now.since(self.evaluated_at);
        let counted = match onset(&self.impact) {
            Some(_) => self.impaired_for.saturating_add(elapsed),
            None => self.impaired_for.saturating_sub(elapsed),
        };
        let reported = onset(&impact).map(|since| now.since(since.max(self.serves_since)));
        self.impaired_for = counted.max(reported.unwrap_or_default()).min(limit);
        (self.impact, self.evaluated_at) = (impact, now);
    }
}

/// Regions, each with the start and the cause of its problem.
type Affected<'a> = BTreeMap<&'a RegionId, (Timestamp, &'a str)>;

/// The command that opens the alert, or updates it if other regions are affected now.
fn raise_alert(
    service: &Service,
    evaluation: &FailoverEvaluation,
    kind: AlertKind,
    regions: &Affected<'_>,
) -> Option<Command> {
    let subjects: BTreeSet<String> = regions.keys().map(ToString::to_string).collect();
    if service.open_alert(kind).is_some_and(|alert| alert.subjects().eq(subjects.iter().map(String::as_str))) {
        return None;
    }
    let (id, shares) = (&evaluation.service, service.current_shares());
    let describe = |(region, (_, reason)): (&&RegionId, &(Timestamp, &str))| {
        let share = match service.shares.is_empty() {
            true => String::new(),
            false => format!(", which gets {} of the traffic", shares.percent_in(&service.manifest, region)),
        };
        match kind == AlertKind::Outage {
            true => format!("Clients of {id} fail in {region}{share}: {reason}."),
            false => format!("It is unknown whether {id} works in {region}{share}: {reason}."),
        }
    };
    let mut sentences: Vec<String> = regions.iter().map(describe).collect();
    let standby = suggest_target(service, &evaluation.regions).filter(|region| is_healthy(evaluation, region));
    if regions.contains_key(&service.active) {
        match &evaluation.conclusion {
            Conclusion::Blocked { text } => {
                sentences.push(format!("No failover starts automatically: {}.", excerpt(text)))
            }
            Conclusion::NoAction { .. } | Conclusion::Notify { .. } | Conclusion::Failover { .. } => {}
        }
        sentences.extend(standby.is_none().then(|| "No other region is known to be healthy.".to_owned()));
    }
    let to = standby.filter(|_| regions.contains_key(&service.active)).unwrap_or(&service.active).clone();
    Some(Command::RaiseAlert { service: id.clone(), kind, subjects, to, text: sentences.join(" ") })
}

fn resolve(service: &Service, kind: AlertKind) -> Option<Command> {
    service.open_alert(kind).map(|_| Command::ResolveAlert { service: service.manifest.service.clone(), kind })
}

fn alert_after(service: &Service) -> Duration {
    service.manifest.policy.sustained.saturating_add(GRACE)
}

fn is_healthy(evaluation: &FailoverEvaluation, region: &RegionId) -> bool {
    evaluation.regions.get(region).is_some_and(|health| health.health == HealthStatus::Healthy)
}

const fn onset(impact: &Impact) -> Option<Timestamp> {
    match impact {
        Impact::Failing { since, .. } | Impact::Unobserved { since, .. } => Some(*since),
        Impact::None | Impact::Pending => None,
    }
}
