//! What will be due once a command is applied: the leader commits it in the same round.

use std::collections::BTreeMap;

use crate::controller::engine::{View, next};
use crate::model::ids::{AgentId, IntentSeq, ServiceId};
use crate::plan::STEPS_MAX;
use crate::state::health::Verdict;
use crate::state::run::Cause;
use crate::state::spent::SpentApprovals;
use crate::state::{Command, Erased, Fleet, Reply};

/// The intents and grants that become due through `command`, directly or indirectly, in the order in which they must be
/// applied. This is only a prediction: each is checked again when it is applied. `flying`: earlier proposals about the
/// same service that may not be applied yet. `bars`: whether the leader holds a command back in a given state.
pub fn after(
    fleet: &Fleet,
    view: &View,
    flying: &[Command],
    command: &Command,
    bars: impl Fn(&Fleet, &Command) -> bool,
) -> Vec<Command> {
    let Some(service) = service_of(fleet, command) else { return Vec::new() };
    let (mut ahead, mut view) = (only(fleet, &service, view), view.clone());
    for command in flying {
        // Refused if it is applied already.
        apply(&mut ahead, &mut view, command);
    }
    // The leader's ordinary round has already proposed those.
    let due_before = next(&ahead, &view);
    if let Command::StartRun { cause: Cause::Automatic { .. }, .. } = command {
        // The leader decided it a moment ago.
        view.active.insert(service, Verdict::Down);
    }
    let is_new = |command: &Command| !due_before.iter().any(|due| opens_same(due, command));
    if !apply(&mut ahead, &mut view, command) {
        return Vec::new();
    }
    let mut commands = Vec::new();
    while commands.len() < STEPS_MAX {
        let opens = |command: &Command| opens_same(command, command) && is_new(command) && !bars(&ahead, command);
        let Some(command) = next(&ahead, &view).into_iter().find(opens) else { return commands };
        if !apply(&mut ahead, &mut view, &command) {
            return commands;
        }
        commands.push(command);
    }
    commands
}

/// Returns false if the command is refused.
fn apply(ahead: &mut Fleet, view: &mut View, command: &Command) -> bool {
    if matches!(ahead.apply(view.now, command).reply, Reply::Refused(_)) {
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
fn opens_same(one: &Command, other: &Command) -> bool {
    match (one, other) {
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
pub fn service_of(fleet: &Fleet, command: &Command) -> Option<ServiceId> {
    if let Command::StartRun { plan, .. } = command {
        return Some(plan.service.clone());
    }
    let (Command::CloseIntent { run, .. } | Command::ProveClosed { run, .. }) = command else { return None };
    fleet.runs.get(run).map(|run| run.plan.service.clone())
}

/// The part of the state that decisions about one service depend on.
fn only(fleet: &Fleet, id: &ServiceId, view: &View) -> Fleet {
    let service = fleet.services.get(id);
    let run = service.and_then(|service| fleet.runs.get(service.current_run.as_ref()?));
    Fleet {
        mesh: fleet.mesh.clone(),
        now: fleet.now,
        services: service.map(|service| (id.clone(), service.clone())).into_iter().collect(),
        runs: run.map(|run| (run.id.clone(), run.clone())).into_iter().collect(),
        agents: fleet
            .agents
            .iter()
            .filter(|(agent, _)| view.agents.contains_key(*agent))
            .map(|(agent, record)| (agent.clone(), record.clone()))
            .collect(),
        retired: BTreeMap::new(),
        keys: fleet.keys.clone(),
        denied: BTreeMap::new(),
        coordinators: BTreeMap::new(),
        events: crate::state::aws_event::Events::default(),
        freeze: fleet.freeze.clone(),
        removed: fleet.removed,
        level: fleet.level,
        erased: Erased::default(),
        spent: SpentApprovals::default(),
    }
}

/// The calls in the current target that block a change of target. Their agents are asked to give them up first.
pub fn in_the_way(fleet: &Fleet, command: &Command) -> Vec<(ServiceId, AgentId, IntentSeq)> {
    if let Command::ChangeTarget { run, plan, plan_hash, safety, .. } = command {
        fleet.holds_target(run, plan, *plan_hash, safety)
    } else {
        Vec::new()
    }
}

#[cfg(test)]
mod tests;
