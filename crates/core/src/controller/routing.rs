//! The agents' answers to Route 53's health checks, for names that those checks move.
//!
//! Each region has a record set and a health check that probes its agents. The first region's set is the PRIMARY, the
//! other's the SECONDARY. Route 53 answers the PRIMARY while that is healthy, and also while neither is:
//!
//! | PRIMARY | SECONDARY | answered |
//! |---|---|---|
//! | healthy | any | PRIMARY |
//! | unhealthy | healthy | SECONDARY |
//! | unhealthy | unhealthy | PRIMARY |
//!
//! So "healthy" from the PRIMARY's region overrides the other's response, and must expire: otherwise a partitioned
//! agent would keep the record in a former active region. "Unhealthy" from that region is harmless while the other
//! reports the same. The SECONDARY's "healthy" is the reverse: it is overridden as soon as the PRIMARY is healthy, and
//! its expiry would send clients back to a former active region. So it lasts until a leader reports another target,
//! through any loss of quorum.

use std::time::Duration;

use crate::kinds::dns::RoutingMechanism;
use crate::manifest::{Manifest, RecordSet, TrafficRecord, WriterMode};
use crate::model::ids::{RegionId, ServiceId};
use crate::plan::Action;
use crate::state::Service;
use crate::state::run::{ExecutionState, Run, StepExecution};

/// How long the PRIMARY's region keeps reporting healthy after a leader's last report, for a service without leases. It
/// equals the usual length of a lease.
pub const UPDATE_VALID_FOR: Duration = Duration::from_secs(15);

/// Where the clients of a service go, as a leader reported it after ReadIndex.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutingUpdate {
    pub to: RegionId,
    /// The region with the PRIMARY record set.
    pub primary: RegionId,
    /// Writing the service requires a lease.
    pub leased: bool,
}

/// May the agent's region write the service?
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseValidity {
    /// The service has no leases.
    NotNeeded,
    /// By a lease or its extension: no other region can have been given the service.
    Valid,
    Expired,
}

/// The answer to a health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HealthCheckResponse {
    /// 200: clients go to this region.
    Healthy,
    /// 503.
    Unhealthy(UnhealthyReason),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnhealthyReason {
    /// No leader has reported anything of the service since the agent started.
    NoUpdate,
    NotTarget,
    /// The region has neither a lease nor an extension.
    NoLease,
    /// No leader has been seen for [`UPDATE_VALID_FOR`].
    LeaderTimeout,
}

impl UnhealthyReason {
    pub const fn describe(self) -> &'static str {
        match self {
            Self::NoUpdate => "no leader has reported yet where traffic goes",
            Self::NotTarget => "traffic goes to another region",
            Self::NoLease => "this region has no write lease",
            Self::LeaderTimeout => "no contact with a leader for 15 s",
        }
    }
}

/// An agent's response to a health check, given the last routing update and its age.
pub fn health_check_response(
    own_region: &RegionId,
    last_update: Option<(&RoutingUpdate, Duration)>,
    lease: LeaseValidity,
) -> HealthCheckResponse {
    let Some((update, age)) = last_update else { return HealthCheckResponse::Unhealthy(UnhealthyReason::NoUpdate) };
    if update.to != *own_region {
        return HealthCheckResponse::Unhealthy(UnhealthyReason::NotTarget);
    }
    if update.primary != *own_region {
        return HealthCheckResponse::Healthy;
    }
    match lease {
        LeaseValidity::Valid => HealthCheckResponse::Healthy,
        LeaseValidity::Expired => HealthCheckResponse::Unhealthy(UnhealthyReason::NoLease),
        LeaseValidity::NotNeeded if age <= UPDATE_VALID_FOR => HealthCheckResponse::Healthy,
        LeaseValidity::NotNeeded => HealthCheckResponse::Unhealthy(UnhealthyReason::LeaderTimeout),
    }
}

/// What to report to agents about a service. `None` if none of its names follows health checks, or if its writing
/// region is unknown; the previous report then stays in effect.
pub fn routing_update(service: &Service, run: Option<&Run>) -> Option<RoutingUpdate> {
    if !is_health_routed(&service.manifest) || service.unconfirmed {
        return None;
    }
    let manifest = &service.manifest;
    Some(RoutingUpdate {
        to: target(service, run).clone(),
        primary: manifest.primary()?.clone(),
        leased: manifest.fence.is_leased() && manifest.writer == WriterMode::Single,
    })
}

/// Whether the agents' answers decide where the name leads. Only a leader changes those answers.
pub fn is_agent_routed(name: &TrafficRecord) -> bool {
    match name.routing.mechanism() {
        RoutingMechanism::HealthChecks | RoutingMechanism::AgentAnswers => true,
        RoutingMechanism::ZoneUpdate => false,
    }
}

/// Does a name of the service follow health checks?
pub fn is_health_routed(manifest: &Manifest) -> bool {
    manifest.traffic.iter().any(|record| record.routing.mechanism() == RoutingMechanism::HealthChecks)
}

/// Why the agents must keep answering for the service. None: without their answers Route 53 leads clients to the same
/// region.
pub fn needs_agents(service: &Service, run: Option<&Run>) -> Option<String> {
    let (id, manifest) = (&service.manifest.service, &service.manifest);
    let (to, primary) = (target(service, run), manifest.primary()?);
    let name = manifest.traffic.iter().find(|name| name.routing.mechanism() == RoutingMechanism::HealthChecks)?;
    let provider = name.routing.provider().display_name();
    (to != primary).then(|| {
        format!(
            "clients of {id} reach {to} only while its agents answer the health checks of {provider}: without them, \
             {provider} sends the clients to {primary}. Move {id} there first: \
             `meshctl switchover {id} --to {primary}`. If {primary} is lost permanently, make {to} the `primary` in the \
             manifest, and run `meshctl traffic init {id}`"
        )
    })
}

/// Where the committed state routes clients. `run`: the service's current one. A move changes it with the first intent
/// of a routing step, which comes after grant and promotion; a rollback with the first intent that undoes one.
pub(crate) fn target<'a>(service: &'a Service, run: Option<&'a Run>) -> &'a RegionId {
    let Some(run) = run.filter(|run| run.plan.kind.moves()) else { return &service.active };
    let routing_steps =
        run.plan.steps.iter().filter(|step| step.action.record_routed_by(RoutingMechanism::HealthChecks).is_some());
    let (mut forward, mut undone) = (false, false);
    for step in routing_steps.filter_map(|step| run.steps.get(&step.id)) {
        forward |= has_started(&step.forward);
        undone |= step.undo.as_ref().is_some_and(has_started);
    }
    if forward && !undone { &run.plan.to } else { &run.plan.from }
}

/// A `mesh-dns` name, as agents serve it. Without record sets, the writing region is unknown and the previous answer
/// stays in effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServedName {
    pub zone: String,
    pub record: String,
    pub sets: Vec<RecordSet>,
    /// None if writing needs no lease, or if the name leads to several regions.
    pub writer: Option<WriterRegion>,
}

/// The region that a name points to. Its own agents direct no clients there while it has no write lease: the service
/// may have left it while they were cut off from the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriterRegion {
    pub service: ServiceId,
    pub region: RegionId,
}

/// What agents answer for the service. `run`: its current one. As with health checks, the first intent of the routing
/// step changes it, and the first that undoes the step changes it back.
pub fn served_names(service: &Service, run: Option<&Run>) -> Vec<ServedName> {
    let service = &*service.with_effective_ttls();
    let names =
        service.manifest.traffic.iter().filter(|record| record.routing.mechanism() == RoutingMechanism::AgentAnswers);
    let served = |record: &TrafficRecord| {
        let sets = match service.unconfirmed {
            true => Vec::new(),
            false => run
                .and_then(|run| record_sets_from_run(run, record))
                .or_else(|| service.current_answers(record).ok())
                .unwrap_or_default(),
        };
        let writer = writer(&service.manifest, record, &sets);
        ServedName { zone: record.zone_id.clone(), record: record.record.clone(), sets, writer }
    };
    names.map(served).collect()
}

fn writer(manifest: &Manifest, record: &TrafficRecord, sets: &[RecordSet]) -> Option<WriterRegion> {
    if !manifest.fence.is_leased() || manifest.writer != WriterMode::Single {
        return None;
    }
    let mut regions = record.active.iter().filter(|(_, own)| own.as_slice() == sets).map(|(region, _)| region);
    match (regions.next(), regions.next()) {
        (Some(region), None) => Some(WriterRegion { service: manifest.service.clone(), region: region.clone() }),
        _ => None,
    }
}

/// The record sets that the run has set for the name, or `None` if the run has not touched it.
fn record_sets_from_run(run: &Run, record: &TrafficRecord) -> Option<Vec<RecordSet>> {
    let answers = |action: &Action| {
        let name = action.record_routed_by(RoutingMechanism::AgentAnswers)?;
        (name.record == record.record).then(|| name.sets.to_vec())
    };
    let (step, after) = run.plan.steps.iter().find_map(|step| Some((step, answers(&step.action)?)))?;
    let work = run.steps.get(&step.id)?;
    match has_started(&work.forward) && !work.undo.as_ref().is_some_and(has_started) {
        true => Some(after),
        false => step.undo.as_ref().and_then(answers),
    }
}

fn has_started(work: &StepExecution) -> bool {
    !work.intents.is_empty() || work.state == ExecutionState::Done
}

#[cfg(test)]
mod tests;
