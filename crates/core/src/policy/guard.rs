//! The one check before every effect (invariant GuardAtEffect).
//!
//! A plan is made from the state of one moment, and its steps may run minutes or weeks later. So each step has declared
//! [effects](Effect), and [`check`] decides about them when the step is about to be given to an agent: from the current
//! state, from steps that have just read the databases, and from the leader's current health checks. Every intent is
//! opened this way: forward, undo and retry, automatic runs and `meshctl emergency` alike.

use crate::model::ids::{RegionId, StepId};
use crate::model::time::Timestamp;
use crate::plan::{Direction, Step};
use crate::state::run::{ExecutionState, Run};
use crate::state::{ClusterState, Service};

mod data;
mod effect;
pub mod health;
pub(crate) mod writer;

pub use effect::{StepEffect, effects};
pub use health::GuardHealth;
pub use writer::READ_VALID_FOR;

/// Ordered by severity: a step gets the most severe decision about any of its effects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GuardDecision {
    Allow,
    /// These steps must read their databases again first.
    Recheck(Vec<StepId>),
    /// Another step, or an alert, must end first.
    Wait {
        reason: String,
    },
    /// Agents must report the DNS names first.
    AwaitDnsCheck {
        reason: String,
    },
    /// A region that the effect relies on fails its health checks, or has no results. That may change within seconds.
    Unhealthy {
        reason: String,
    },
    /// The effect would destroy writes that only `region` has had since `since`. Two people can discard them.
    OnlyCopy {
        reason: String,
        region: RegionId,
        since: Timestamp,
    },
    Deny {
        reason: String,
    },
}

impl GuardDecision {
    /// Whether only a person can let the step continue.
    pub const fn is_final(&self) -> bool {
        match self {
            Self::OnlyCopy { .. } | Self::Deny { .. } => true,
            Self::Allow
            | Self::Recheck(_)
            | Self::Wait { .. }
            | Self::AwaitDnsCheck { .. }
            | Self::Unhealthy { .. } => false,
        }
    }

    /// Why the step may not start now. `None` if it may.
    pub fn reason(&self) -> Option<&str> {
        match self {
            Self::Allow => None,
            Self::Recheck(_) => Some("the other region's databases must be read again first"),
            Self::Wait { reason }
            | Self::AwaitDnsCheck { reason }
            | Self::Unhealthy { reason }
            | Self::OnlyCopy { reason, .. }
            | Self::Deny { reason } => Some(reason),
        }
    }
}

/// Decides whether `step` may be executed in `direction` at `now`.
///
/// `health` is what only the leader knows. It is `None` when a replica checks the leader's proposal again.
pub fn check(
    cluster: &ClusterState,
    run: &Run,
    step: &Step,
    direction: Direction,
    now: Timestamp,
    health: Option<&GuardHealth>,
) -> GuardDecision {
    let Some(service) = cluster.services.get(&run.plan.service) else {
        return GuardDecision::Deny { reason: format!("the mesh has no service {}", run.plan.service) };
    };
    let observed = |require: &dyn Fn(&GuardHealth) -> GuardDecision| health.map_or(GuardDecision::Allow, require);
    let healthy = |region: &RegionId| observed(&|health| health.require_healthy(service, region));
    let no_writer_in = |region: &RegionId| observed(&|health| health.require_no_writer(service, |it| it == region));
    let check_unfence = |region: &RegionId| {
        let read = writer::require_single_writer(service, run, direction, region, now);
        // An agent may see the target open although the run has no step that reads it, or two people have skipped that.
        let is_other = |other: &RegionId| match *other == run.plan.to {
            // The reverse call of a managed switchover fences the target itself.
            true => direction == Direction::Undo && read == GuardDecision::Allow && !step.action.transfers_writer(),
            false => *other != run.plan.from,
        };
        observed(&|health| health.require_no_writer(service, is_other)).max(read)
    };
    let decide = |effect: &StepEffect| match effect {
        StepEffect::Modifies(region) => data::require_inactive(cluster, service, run, region),
        StepEffect::Overwrites(region) => data::require_inactive(cluster, service, run, region)
            .max(data::require_no_lost_writes(cluster, service, region))
            .max(no_writer_in(region)),
        StepEffect::Removes(region) => data::require_removable(cluster, service, run, region)
            .max(healthy(&service.active))
            .max(no_writer_in(region))
            .max(observed(&|health| health.require_dns_in_sync(service, run))),
        StepEffect::EnablesWrites(region) => {
            check_unfence(region).max(check_no_conflicting_step(cluster, service, run, region))
        }
        StepEffect::TransfersWriter(region) => {
            let is_third = |other: &RegionId| other != region && *other != run.plan.from;
            // The alert also covers the time in which the leader has no current reading.
            let alerted = writer::third_writer(service, &run.plan.from, region);
            observed(&|health| health.require_no_writer(service, is_third))
                .max(alerted.map_or(GuardDecision::Allow, |reason| GuardDecision::Wait { reason }))
                .max(check_no_conflicting_step(cluster, service, run, region))
        }
        StepEffect::MovesClients(region) => check_no_conflicting_step(cluster, service, run, region),
        StepEffect::SendsClients(region) => {
            healthy(region).max(check_no_conflicting_step(cluster, service, run, region))
        }
        StepEffect::KeepsClients(region) => observed(&|health| health.require_no_gain(service, region)),
        StepEffect::DivertsClients { to, .. } if has_deferred_fence(cluster, service, to) => GuardDecision::Allow,
        StepEffect::DivertsClients { from, to } => observed(&|health| health.require_no_worse(service, from, to)),
    };
    effects(service, run, step, direction).iter().map(decide).max().unwrap_or(GuardDecision::Allow)
}

/// The decision about the approval step that starts a migration's cleanup.
pub(crate) fn check_finish(service: &Service, run: &Run) -> GuardDecision {
    data::require_active_in_target(service, run)
}

/// Such a region may fail its checks until the abort that is in progress has unfenced it.
fn has_deferred_fence(cluster: &ClusterState, service: &Service, region: &RegionId) -> bool {
    let fence_run = service.fence_runs.get(region).and_then(|fence_run| cluster.runs.get(&fence_run.run));
    fence_run.is_some_and(|run| {
        let mut fences = run.steps.values().filter(|step| step.undo.is_some());
        fences.any(|step| step.forward.state == ExecutionState::Done)
    })
}

/// No region starts to serve while a command of the service's procedure still changes it. The leader withdraws that
/// command, since [`check`] no longer allows it.
fn check_no_conflicting_step(cluster: &ClusterState, service: &Service, run: &Run, region: &RegionId) -> GuardDecision {
    let other = service.procedure.as_ref().filter(|id| **id != run.id).and_then(|id| cluster.runs.get(id));
    let Some(other) = other else { return GuardDecision::Allow };
    let conflicts = |(step, direction): &(&Step, Direction)| {
        effects(service, other, step, *direction).iter().any(|effect| effect.endangered_region() == Some(region))
            && check(cluster, other, step, *direction, cluster.now, None).is_final()
    };
    match other.open_intents().map(|(step, direction, _)| (step, direction)).find(conflicts) {
        Some((step, _)) => {
            GuardDecision::Wait { reason: format!("step {} of {} still changes {region}", step.id, other.id) }
        }
        None => GuardDecision::Allow,
    }
}
