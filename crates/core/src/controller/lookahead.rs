//! What will be due once a command is applied: the leader commits it in the same round.

use std::collections::BTreeMap;

use crate::controller::engine::{LeaderView, next};
use crate::model::ids::{AgentId, IntentSeq, ServiceId};
use crate::plan::STEPS_MAX;
use crate::state::health::HealthStatus;
use crate::state::run::RunCause;
use crate::state::spent::SpentApprovals;
use crate::state::{ClusterState, Command, ErasedHistory, Reply};

/// The intents and grants that become due through `command`, directly or indirectly, in the order in which they must be
/// applied. This is only a prediction: each is checked again when it is applied. `in_flight`: earlier proposals about the
/// same service that may not be applied yet. `is_blocked`: whether the leader holds a command back in a given state.
pub fn due_after(
    cluster: &ClusterState,
    view: &LeaderView,
    in_flight: &[Command],
    command: &Command,
    is_blocked: impl Fn(&ClusterState, &Command) -> bool,
) -> Vec<Command> {
    let Some(service) = service_of(cluster, command) else { return Vec::new() };
    let (mut predicted, mut view) = (service_subset(cluster, &service, view), view.clone());
    for command in in_flight {
        // Refused if it is applied already.
        apply(&mut predicted, &mut view, command);
    }
    // The leader's ordinary round has already proposed those.
    let due_before = next(&predicted, &view);
    if let Command::StartRun { cause: RunCause::Automatic { .. }, .. } = command {
        // The leader decided it a moment ago.
        view.active_health.insert(service, HealthStatus::Down);
    }
    let is_new = |command: &Command| !due_before.iter().any(|due| opens_same(due, command));
    if !apply(&mut predicted, &mut view, command) {
        return Vec::new();
    }
    let mut commands = Vec::new();
    while commands.len() < STEPS_MAX {
        let opens =
            |command: &Command| opens_same(command, command) && is_new(command) && !is_blocked(&predicted, command);
        let Some(command) = next(&predicted, &view).into_iter().find(opens) else { return commands };
        if !apply(&mut predicted, &mut view, &command) {
            return commands;
        }
        commands.push(command);
    }
    commands
}

/// Returns false if the command is refused.
fn apply(predicted: &mut ClusterState, view: &mut LeaderView, command: &Command) -> bool {
    if matches!(predicted.apply(view.now, command).reply, Reply::Refused(_)) {
        return false;
    }
    // Spreads steps that become due at once over the agents of a region.
    if let Command::OpenIntent { agent, .. } = command
        && let Some(presence) = view.agents.get_mut(agent)
    {
        presence.load = presence.load.saturating_add(1);
    }
    true
}

/// Do both open the same step?
fn opens_same(first: &Command, other: &Command) -> bool {
    match (first, other) {
        (
            Command::OpenIntent { run, step, direction, .. },
            Command::OpenIntent { run: other_run, step: other_step, direction: other_direction, .. },
        ) => (run, step, direction) == (other_run, other_step, other_direction),
        (Command::Grant { run, step }, Command::Grant { run: other_run, step: other_step }) => {
            (run, step) == (other_run, other_step)
        }
        _ => false,
    }
}

/// The service that a command is about, if it can make a step due. The leader's ordinary round follows up on people's
/// orders.
pub fn service_of(cluster: &ClusterState, command: &Command) -> Option<ServiceId> {
    if let Command::StartRun { plan, .. } = command {
        return Some(plan.service.clone());
    }
    let (Command::FinishIntent { run, .. } | Command::ProveFenced { run, .. }) = command else { return None };
    cluster.runs.get(run).map(|run| run.plan.service.clone())
}

/// The part of the state that decisions about one service depend on.
fn service_subset(cluster: &ClusterState, id: &ServiceId, view: &LeaderView) -> ClusterState {
    let service = cluster.services.get(id);
    let run = service.and_then(|service| cluster.runs.get(service.current_run.as_ref()?));
    ClusterState {
        mesh: cluster.mesh.clone(),
        now: cluster.now,
        services: service.map(|service| (id.clone(), service.clone())).into_iter().collect(),
        runs: run.map(|run| (run.id.clone(), run.clone())).into_iter().collect(),
        agents: cluster
            .agents
            .iter()
            .filter(|(agent, _)| view.agents.contains_key(*agent))
            .map(|(agent, record)| (agent.clone(), record.clone()))
            .collect(),
        retired: BTreeMap::new(),
        keys: cluster.keys.clone(),
        denied: BTreeMap::new(),
        coordinators: BTreeMap::new(),
        events: crate::state::aws_event::AwsEvents::default(),
        freeze: cluster.freeze.clone(),
        removed: cluster.removed,
        cluster_version: cluster.cluster_version,
        erased: ErasedHistory::default(),
        spent: SpentApprovals::default(),
    }
}

/// The calls in the current target that block a change of target. Their agents are asked to give them up first.
pub fn blockers(cluster: &ClusterState, command: &Command) -> Vec<(ServiceId, AgentId, IntentSeq)> {
    if let Command::ChangeTarget { run, plan, plan_hash, safety, .. } = command {
        cluster.intents_blocking_target_change(run, plan, *plan_hash, safety)
    } else {
        Vec::new()
    }
}

#[cfg(test)]
mod tests;
