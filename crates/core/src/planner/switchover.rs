//! The planned move. Capacity is added first, and writes stop only as long as the replica needs. Until the promotion,
//! the old region can be reopened.

use std::collections::BTreeSet;
use std::time::Duration;

use super::writers::Moved;
use super::{Builder, PlanError, RETRY, finish, moving, step_id, warnings};
use crate::model::ids::{RegionId, ServiceId, StepId};
use crate::plan::clients::{stay_connected, ttl};
use crate::plan::{Action, Plan, PlanKind, PredictedLoss, Role, Step};
use crate::policy::progress::fence::closes_old_region;
use crate::state::Service;
use crate::state::health::Verdict;

/// The old writer is closed only when its replica is at most this far behind.
pub const LAG_MAX: Duration = Duration::from_millis(999);

/// Clients go to the old region for as long as resolvers keep its answer.
const TTL_MAX: Duration = Duration::from_secs(60);

pub fn plan_switchover(service: &Service, to: &RegionId) -> Result<Plan, PlanError> {
    let service = &*service.published();
    let mut builder = moving(service, to)?;
    let looks = builder.look()?;
    let mut ready = builder.make_room(&looks)?;
    let near = builder.await_near(&ready, "")?;
    let named = builder.names_first(&near)?;
    // The lag is checked again: minutes have passed, and the new region is under load.
    let near = match &named {
        Some(named) => builder.await_near(named, "second-")?,
        None => near,
    };
    let near = builder.copy_data(&near)?;
    let (writer_names, near) = builder.writer_names_first(&near)?;
    ready.extend(writer_names);
    let Moved { writable, rest } = builder.move_writer(&near)?;
    builder.copy_the_rest()?;
    ready.extend(writable);
    ready.extend(builder.open_everywhere(&ready)?);
    match named {
        Some(named) => {
            ready.extend(named);
            builder.see_served(&ready, rest)?;
        }
        None => builder.serve(&ready, rest)?,
    }
    builder.ask_old_resolvers()?;
    let from = &service.active;
    let mut warnings = warnings(&service.manifest, from, to, !service.manifest.traffic.is_empty());
    warnings.extend(super::shift::overridden(service));
    warnings.extend(stay_connected(&service.manifest, from));
    warnings.extend(super::protect::lost_writes(service, to));
    let kept = ttl(&service.manifest);
    if kept > TTL_MAX {
        warnings.push(format!(
            "resolvers may keep the old answers for {} s. To lower the TTLs before the move, set \
             `policy.ttl-before-move` and schedule the switchover a day ahead (`--at`)",
            kept.as_secs()
        ));
    }
    let mut plan = finish(service, PlanKind::Switchover, to, builder.steps, Vec::new(), PredictedLoss::Nothing)?;
    if let Some(within) = reopens_within(&plan) {
        warnings.push(format!(
            "nobody can write from the fence of {from} until the promotion in {to}. If that takes more than {} s, or a \
             step before the promotion fails, the mesh opens {from} again",
            within.as_secs()
        ));
    }
    plan.warnings = warnings;
    Ok(plan)
}

/// How long after the first step that closes the old region it is opened again, if nothing was promoted. None: the plan
/// closes nothing.
pub fn reopens_within(plan: &Plan) -> Option<Duration> {
    let closing = || plan.steps.iter().filter(|step| closes_old_region(plan, step));
    let longest = |is_fence: bool| {
        let of = closing().filter(|step| (step.region == plan.from) == is_fence);
        of.map(|step| step.timeout).max().unwrap_or_default()
    };
    closing().next().map(|_| longest(true) + longest(false) + copying(plan))
}

/// The longest command that the grant waits for, such as the last copy of unreplicated data.
fn copying(plan: &Plan) -> Duration {
    let grant = plan.steps.iter().find(|step| step.action == Action::Grant);
    let waits = |step: &&Step| grant.is_some_and(|grant| grant.after.contains(&step.id));
    let commands = plan.steps.iter().filter(waits).filter(|step| step.action.role() == Role::Custom);
    commands.map(|step| step.timeout).max().unwrap_or_default()
}

/// Advises failover or switchover, if the other one suits the state of the active region better. `Err` if only the
/// other one can work.
pub fn advice(
    kind: PlanKind,
    service: &ServiceId,
    from: &RegionId,
    to: &RegionId,
    seen: Option<Verdict>,
) -> Result<Option<String>, String> {
    match (kind, seen) {
        (PlanKind::Failover, Some(Verdict::Healthy)) => Ok(Some(format!(
            "{from} is healthy: `meshctl switchover {service} --to {to}` moves the service without loss, and leaves it \
             in {from} if something fails"
        ))),
        (PlanKind::Switchover, Some(Verdict::Down)) => Err(format!(
            "{from} is down, and a switchover needs its last writes: `meshctl failover {service} --to {to}` moves the service \
             without it"
        )),
        (PlanKind::Failover | PlanKind::Switchover, _)
        | (
            PlanKind::TrafficSetup
            | PlanKind::TrafficRepair
            | PlanKind::Shift
            | PlanKind::Rejoin
            | PlanKind::Protect
            | PlanKind::Fence
            | PlanKind::Procedure,
            _,
        ) => Ok(None),
    }
}

impl Builder<'_> {
    /// Writers are not stopped for a replica that is hours behind. `nth` distinguishes a second check from the first.
    fn await_near(&mut self, after: &BTreeSet<StepId>, nth: &str) -> Result<BTreeSet<StepId>, PlanError> {
        let timeout = self.manifest.policy.catch_up_timeout;
        let mut near = after.clone();
        for writer in self.writers()? {
            let (replica, action) = writer.await_lag(LAG_MAX);
            let id = step_id(&format!("{nth}{}", action.name()), writer.name())?;
            let title = format!("wait until {replica} is less than a second behind");
            near.insert(self.push(id, title, self.to.clone(), action.into(), after.clone(), timeout, RETRY, None));
        }
        near.extend(self.await_declared(after, nth)?);
        Ok(near)
    }
}

#[cfg(test)]
mod tests;
