//! The planned move. Capacity is added first, and writes stop only as long as the replica needs. Until the promotion,
//! the old region can be unfenced.

use std::collections::BTreeSet;
use std::time::Duration;

use super::writers::PromotionSteps;
use super::{Builder, PlanError, RETRY, finish, move_builder, step_id, warnings};
use crate::model::ids::{RegionId, ServiceId, StepId};
use crate::plan::clients::{persistent_connection_warnings, ttl};
use crate::plan::{Action, Plan, PlanKind, PredictedLoss, Step, StepRole};
use crate::policy::progress::fence::fences_source;
use crate::state::Service;
use crate::state::health::HealthStatus;

/// The old writer is fenced only when its replica is at most this far behind.
pub const LAG_MAX: Duration = Duration::from_millis(999);

/// Clients go to the old region for as long as resolvers keep its answer.
const TTL_MAX: Duration = Duration::from_secs(60);

pub fn plan_switchover(service: &Service, to: &RegionId) -> Result<Plan, PlanError> {
    let service = &*service.with_effective_ttls();
    let steps = switchover_steps(move_builder(service, to)?)?;
    let from = &service.active;
    let mut warnings = warnings(&service.manifest, from, to, !service.manifest.traffic.is_empty());
    warnings.extend(super::shift::override_warning(service));
    warnings.extend(persistent_connection_warnings(&service.manifest, from));
    warnings.extend(super::reprotect::lost_writes_warnings(service, to));
    let longest_ttl = ttl(&service.manifest);
    if longest_ttl > TTL_MAX {
        warnings.push(format!(
            "resolvers may keep the old answers for {} s. To lower the TTLs before the move, set \
             `policy.ttl-before-move` and schedule the switchover a day ahead (`--at`)",
            longest_ttl.as_secs()
        ));
    }
    let mut plan = finish(service, PlanKind::Switchover, to, steps, Vec::new(), PredictedLoss::Nothing)?;
    if let Some(within) = rollback_timeout(&plan) {
        warnings.push(format!(
            "nobody can write from the fence of {from} until the promotion in {to}. If that takes more than {} \
             s, or a step before the promotion fails, the mesh unfences {from}",
            within.as_secs()
        ));
    }
    plan.warnings.extend(warnings);
    Ok(plan)
}

/// The steps that follow from the manifest, without user-defined steps.
pub(super) fn switchover_steps(mut builder: Builder<'_>) -> Result<Vec<Step>, PlanError> {
    let mut preflight = builder.preflight()?;
    preflight.extend(builder.check_sources()?);
    preflight.extend(builder.check_pools()?);
    let mut ready = builder.prepare_target(&preflight)?;
    let prepared = builder.prepare_sources(&ready)?;
    let caught_up = builder.await_low_lag(&prepared, "")?;
    let dns_steps = builder.move_traffic_early(&caught_up)?;
    // The lag is checked again: minutes have passed, and the new region is under load.
    let caught_up = match &dns_steps {
        Some(dns_steps) => builder.await_low_lag(dns_steps, "second-")?,
        None => caught_up,
    };
    let caught_up = builder.copy_data(&caught_up)?;
    let paused = builder.pause_pools(&caught_up)?;
    let repointed = builder.repoint_pools(&paused)?;
    let (writer_names, caught_up) = builder.move_writer_names_early(&paused)?;
    ready.extend(writer_names);
    let PromotionSteps { writable, followups } = builder.move_writer(&caught_up, repointed)?;
    builder.add_final_copy()?;
    ready.extend(builder.resume_pools(&writable)?);
    ready.extend(writable);
    ready.extend(builder.move_single_region_resources(&ready)?);
    match dns_steps {
        Some(dns_steps) => {
            ready.extend(dns_steps);
            builder.verify_and_notify(&ready, followups)?;
        }
        None => builder.route_and_verify(&ready, followups)?,
    }
    builder.check_source_resolvers()?;
    Ok(builder.steps)
}

/// How long after the first step that fences the old region it is unfenced, if nothing was promoted. None: the plan
/// fences nothing.
pub fn rollback_timeout(plan: &Plan) -> Option<Duration> {
    let fence_steps = || plan.steps.iter().filter(|step| fences_source(plan, step));
    let longest = |is_fence: bool| {
        let steps = fence_steps().filter(|step| (step.region == plan.from) == is_fence);
        steps.map(|step| step.timeout).max().unwrap_or_default()
    };
    fence_steps().next().map(|_| longest(true) + longest(false) + final_copy_timeout(plan))
}

/// The longest command that the grant waits for, such as the last copy of unreplicated data.
fn final_copy_timeout(plan: &Plan) -> Duration {
    let grant = plan.steps.iter().find(|step| step.action == Action::Grant);
    let waits = |step: &&Step| grant.is_some_and(|grant| grant.after.contains(&step.id));
    let commands = plan.steps.iter().filter(waits).filter(|step| step.action.role() == StepRole::Custom);
    commands.map(|step| step.timeout).max().unwrap_or_default()
}

/// Advises failover or switchover, if the other one suits the state of the active region better. `Err` if only the
/// other one can work.
pub fn advice(
    kind: PlanKind,
    service: &ServiceId,
    from: &RegionId,
    to: &RegionId,
    health: Option<HealthStatus>,
) -> Result<Option<String>, String> {
    match (kind, health) {
        (PlanKind::Failover, Some(HealthStatus::Healthy)) => Ok(Some(format!(
            "{from} is healthy: `meshctl switchover {service} --to {to}` moves the service without loss, and leaves it \
             in {from} if something fails"
        ))),
        (PlanKind::Switchover, Some(HealthStatus::Down)) => Err(format!(
            "{from} is down, and a switchover needs its last writes: `meshctl failover {service} --to {to}` moves the service \
             without it"
        )),
        (PlanKind::Failover | PlanKind::Switchover, _)
        | (
            PlanKind::TrafficSetup
            | PlanKind::TrafficRepair
            | PlanKind::Replication
            | PlanKind::Shift
            | PlanKind::Rejoin
            | PlanKind::Reprotect
            | PlanKind::Fence
            | PlanKind::Procedure,
            _,
        ) => Ok(None),
    }
}

impl Builder<'_> {
    /// Writers are not stopped for a replica that is hours behind. `prefix` distinguishes a second check from the first.
    fn await_low_lag(&mut self, after: &BTreeSet<StepId>, prefix: &str) -> Result<BTreeSet<StepId>, PlanError> {
        let timeout = self.manifest.policy.catch_up_timeout;
        let mut caught_up = after.clone();
        for writer in self.writers()? {
            let (replica, action) = writer.await_lag(LAG_MAX);
            let id = step_id(&format!("{prefix}{}", action.name()), writer.name())?;
            let title = format!("wait until {replica} is less than a second behind");
            caught_up.insert(self.push(id, title, self.to.clone(), action.into(), after.clone(), timeout, RETRY, None));
        }
        caught_up.extend(self.await_resource_lag(after, prefix)?);
        Ok(caught_up)
    }
}

#[cfg(test)]
mod tests;
