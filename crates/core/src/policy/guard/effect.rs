//! What a step can destroy, open for writes, or send clients to. It follows from the step's role, so a new kind of
//! resource is guarded without further code.

use std::collections::BTreeSet;

use crate::manifest::{Manifest, WriterMode};
use crate::model::ids::RegionId;
use crate::plan::shift::Shares;
use crate::plan::{Action, Direction, PlanKind, Program, Step, StepRole};
use crate::policy::migration::{self, BUILD, CLEANUP};
use crate::policy::progress::fence::{before_grant, isolates_source, was_fence_skipped};
use crate::state::run::{ExecutionState, Run};
use crate::state::{AuthorityState, Service};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepEffect {
    /// Changes a region that the plan assumes to be a standby. A rebuilt database keeps a copy of its data.
    Modifies(RegionId),
    /// Copies another region's data over this region's.
    Overwrites(RegionId),
    /// Deletes the region's resources, with their data.
    Removes(RegionId),
    EnablesWrites(RegionId),
    /// Fences the writer and unfences this region in one call, before the grant.
    TransfersWriter(RegionId),
    /// Sends clients to the region that has the writer, or is about to get it. They have no other region to use, and its
    /// checks may fail until it is open.
    MovesClients(RegionId),
    /// Sends more clients to the region, although another one serves them now.
    SendsClients(RegionId),
    /// Leaves the region a share of the clients. That is a gain if the name no longer has its committed answers.
    KeepsClients(RegionId),
    /// Publishes `to`, although `from` may serve those clients now. Unlike with `SendsClients`, `to` need not have results
    /// of its checks: it may be idle.
    DivertsClients {
        from: RegionId,
        to: RegionId,
    },
}

impl StepEffect {
    /// The region in which data can be destroyed.
    pub const fn endangered_region(&self) -> Option<&RegionId> {
        match self {
            Self::Modifies(region) | Self::Overwrites(region) | Self::Removes(region) => Some(region),
            Self::EnablesWrites(_)
            | Self::TransfersWriter(_)
            | Self::MovesClients(_)
            | Self::SendsClients(_)
            | Self::KeepsClients(_)
            | Self::DivertsClients { .. } => None,
        }
    }
}

pub fn effects(service: &Service, run: &Run, step: &Step, direction: Direction) -> Vec<StepEffect> {
    let Some(action) = step.action_in(direction) else { return Vec::new() };
    let plan = &run.plan;
    match action.role() {
        StepRole::Promote | StepRole::Unfence => vec![StepEffect::EnablesWrites(destination(run, direction).clone())],
        StepRole::Fence if plan.kind.moves() && action.transfers_writer() => {
            vec![StepEffect::TransfersWriter(plan.to.clone())]
        }
        // A deferred fence of this kind also promotes the target of its failover, if that is still a replica.
        StepRole::Fence if plan.kind == PlanKind::Fence && action.transfers_writer() => service
            .authority
            .iter()
            .filter(|(region, authority)| authority.state == AuthorityState::Granted && **region != service.active)
            .map(|(region, _)| StepEffect::TransfersWriter(region.clone()))
            .collect(),
        StepRole::Rebuild if matches!(plan.kind, PlanKind::Reprotect | PlanKind::Rejoin) && step.region == plan.to => {
            vec![StepEffect::Modifies(plan.to.clone())]
        }
        StepRole::Traffic => traffic(service, run, direction),
        StepRole::Custom => command(&service.manifest, run, step, action, direction),
        StepRole::Rebuild
        | StepRole::TargetPreflight
        | StepRole::Preflight
        | StepRole::Fence
        | StepRole::StopRequests
        | StepRole::CatchUp
        | StepRole::AwaitLag
        | StepRole::Grant
        | StepRole::Capacity
        | StepRole::Verify
        | StepRole::Quiesce
        | StepRole::Reconfigure
        | StepRole::Drain
        | StepRole::Notify
        | StepRole::CustomCheck
        | StepRole::Pause => Vec::new(),
    }
}

const fn destination(run: &Run, direction: Direction) -> &RegionId {
    match direction {
        Direction::Forward => &run.plan.to,
        Direction::Undo => &run.plan.from,
    }
}

fn traffic(service: &Service, run: &Run, direction: Direction) -> Vec<StepEffect> {
    let (plan, before) = (&run.plan, service.current_shares());
    let sends = |regions: Vec<&RegionId>| regions.into_iter().cloned().map(StepEffect::SendsClients).collect();
    match (plan.kind, direction) {
        (PlanKind::Shift, Direction::Forward) => shift(&service.manifest, &before, &plan.shares),
        (PlanKind::Shift, Direction::Undo) => shift(&service.manifest, &plan.shares, &before),
        (PlanKind::TrafficRepair, _) => sends(gaining_regions(&service.manifest, &Shares::default(), &before)),
        (PlanKind::Failover | PlanKind::Switchover, Direction::Undo) if !has_fenced_source(run) => {
            sends(gaining_regions(&service.manifest, &Shares::all_to(plan.to.as_str()), &before))
        }
        (PlanKind::Failover | PlanKind::Switchover, _) => {
            let (to, from) = match direction {
                Direction::Forward => (plan.to.clone(), plan.from.clone()),
                Direction::Undo => (plan.from.clone(), plan.to.clone()),
            };
            let has_choice = match direction {
                Direction::Forward => !has_fenced_source(run),
                Direction::Undo => was_fence_skipped(run),
            };
            // Without a single writer, any region may have the clients.
            let may_serve = |region: &&RegionId| **region == from || service.manifest.writer == WriterMode::Multi;
            let others = service.manifest.regions.keys().filter(may_serve).filter(|_| has_choice);
            let diverts = others.map(|from| StepEffect::DivertsClients { from: from.clone(), to: to.clone() });
            diverts.chain([StepEffect::MovesClients(to.clone())]).collect()
        }
        // A setup keeps the answers of its DNS names, and the other plans have no step on names.
        (
            PlanKind::TrafficSetup
            | PlanKind::Rejoin
            | PlanKind::Replication
            | PlanKind::Reprotect
            | PlanKind::Fence
            | PlanKind::Procedure,
            _,
        ) => Vec::new(),
    }
}

/// Regions with variants are exempt: a failing variant fails the checks of its region, and the way back to the other must
/// stay open.
fn shift(manifest: &Manifest, before: &Shares, after: &Shares) -> Vec<StepEffect> {
    let has_variants = |region: &RegionId| {
        manifest.traffic.iter().flat_map(|name| name.variants.values()).any(|variant| variant.region == *region)
    };
    let published = manifest.regions.keys().filter(|to| after.weight_in(manifest, to) > 0 && !has_variants(to));
    let keeps = published.cloned().map(StepEffect::KeepsClients);
    gaining_regions(manifest, before, after).into_iter().cloned().map(StepEffect::SendsClients).chain(keeps).collect()
}

/// The regions whose share grows. A shift between two variants in one region leaves that region's share as it is.
fn gaining_regions<'m>(manifest: &'m Manifest, before: &Shares, after: &Shares) -> Vec<&'m RegionId> {
    let gains = |region: &&RegionId| {
        let (old_weight, new_weight) = (before.weight_in(manifest, region), after.weight_in(manifest, region));
        u64::from(new_weight) * u64::from(before.total().max(1)) > u64::from(old_weight) * u64::from(after.total())
    };
    manifest.regions.keys().filter(gains).collect()
}

/// Whether the old region may fail its checks because this run has fenced it.
fn has_fenced_source(run: &Run) -> bool {
    // A region still serves its clients after its event sources or its cache have moved.
    let stops_clients =
        |step: &Step| step.action.role() != StepRole::StopRequests || step.action.properties().stops_all_requests;
    let is_fencing =
        |step: &&Step| (isolates_source(&run.plan, step) && stops_clients(step)) || step.action == Action::Grant;
    let mut works = run.plan.steps.iter().filter(is_fencing).filter_map(|step| run.steps.get(&step.id));
    works.any(|work| work.undo.is_some() || work.forward.state == ExecutionState::Done)
}

/// The mesh cannot see what a command does. So it assumes the worst for each standby that the command runs in or names.
fn command(manifest: &Manifest, run: &Run, step: &Step, action: &Action, direction: Direction) -> Vec<StepEffect> {
    let (plan, Action::RunProgram { program }) = (&run.plan, action) else { return Vec::new() };
    if plan.kind == PlanKind::Switchover {
        let copies = direction == Direction::Forward && step.region == plan.to && before_grant(plan).contains(&step.id);
        return copies.then(|| StepEffect::Overwrites(plan.to.clone())).into_iter().collect();
    }
    if plan.kind != PlanKind::Procedure {
        return Vec::new();
    }
    let mut standbys = referenced_regions(manifest, step, program);
    standbys.remove(&plan.from);
    if plan.is_migration() {
        let (phase, _) = migration::split_step_id(&step.id);
        let touches_target = phase == BUILD || standbys.contains(&plan.to);
        match direction {
            _ if migration::is_copy(&step.id) => return vec![StepEffect::Overwrites(step.region.clone())],
            _ if phase == CLEANUP => return vec![StepEffect::Removes(plan.from.clone())],
            Direction::Undo if touches_target => return vec![StepEffect::Removes(plan.to.clone())],
            Direction::Forward if touches_target => standbys.extend([&plan.to]),
            Direction::Forward | Direction::Undo => {}
        }
    }
    standbys.into_iter().cloned().map(StepEffect::Modifies).collect()
}

fn referenced_regions<'m>(manifest: &'m Manifest, step: &Step, program: &Program) -> BTreeSet<&'m RegionId> {
    let is_referenced =
        |region: &&RegionId| **region == step.region || program.run.iter().any(|word| word.contains(region.as_str()));
    manifest.regions.keys().filter(is_referenced).collect()
}
