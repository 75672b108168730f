//! What must hold of a run, whatever struck it. The checker checks the provider's own record and at the committed
//! state.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::kinds::rds::RdsStep;
use mesh_core::model::ids::Token;
use mesh_core::plan::{Action, Direction, PlanKind, ResourceStep, Reversibility, Step};
use mesh_core::state::run::{ExecutionState, OutcomeResult, RunState};

use super::cloud::Effect;
use super::mesh::Mesh;

/// A rule of docs/internals/invariants.md, and what broke it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub rule: &'static str,
    pub description: String,
}

/// `before`: the mesh as the run began.
pub fn check_invariants(before: &Mesh, after: &Mesh) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut report = |rule, description: String| violations.push(Violation { rule, description });
    let effects: Vec<Effect> = after.cloud.effects.iter().filter(|effect| !effect.harmless).cloned().collect();
    for (key, count) in effects_by_key(&effects) {
        if count > 1 {
            report("OneEffectPerKey", format!("{key} took effect {count} times"));
        }
    }
    let mut newest: BTreeMap<(&str, &str), Token> = BTreeMap::new();
    for effect in &after.cloud.effects {
        let last = newest.entry((effect.resource.as_str(), effect.attribute)).or_insert(effect.token);
        if effect.token.generation < last.generation {
            report("FencedGeneration", format!("{} of {} after {last}", effect.resource, effect.token));
        }
        *last = (*last).max(effect.token);
    }
    for effect in &after.cloud.effects {
        if !committed(after, effect) {
            report("IntentBeforeEffect", format!("{} changed {} without an intent", effect.token, effect.resource));
        }
    }
    let run = after.main_run();
    match &run.state {
        RunState::Done => {
            unfinished(after).into_iter().for_each(|description| report("DoneMeansReadBack", description))
        }
        RunState::Compensated => {
            not_restored(before, after).into_iter().for_each(|description| report("RepairsAny", description))
        }
        RunState::Running | RunState::RollingBack => report("Converges", format!("it is {}", run.state.name())),
        RunState::Blocked { .. } | RunState::Refused { .. } => {
            refused_too_late(after).into_iter().for_each(|description| report("PreflightComplete", description));
        }
    }
    if let Some(description) = promoted_too_early(after) {
        report("RpoGate", description);
    }
    for description in replicas_missing(after) {
        report("DoneMeansReadBack", description);
    }
    for description in failed_although_applied(after) {
        report("UnknownIsNotFailed", description);
    }
    violations
}

/// A switchover promotes only a replica that has every write.
fn promoted_too_early(mesh: &Mesh) -> Option<String> {
    let promotion = mesh.cloud.effects.iter().find(|effect| effect.attribute == "source")?;
    let loses = mesh.main_run().plan.kind == PlanKind::Switchover && !mesh.cloud.has_caught_up(promotion.at);
    loses.then(|| format!("{} was promoted before it had every write", promotion.resource))
}

/// Replicas that a run has made, and that are not there once every late call has arrived.
fn replicas_missing(mesh: &Mesh) -> Vec<String> {
    let run = mesh.main_run();
    let missing = |step: &Step| {
        let Action::Resource(ResourceStep::Rds(RdsStep::CreateReplica { former })) = &step.action else { return None };
        let resource = step.action.resource(&step.region);
        let source = mesh.cloud.resources.get(&resource).and_then(|resource_state| resource_state.values.get("source"));
        (source != Some(&former.source_instance)).then(|| format!("{resource} is no replica"))
    };
    run.plan.steps.iter().filter(|_| run.state == RunState::Done).filter_map(missing).collect()
}

/// What the provider refuses since before the run, and was found when there was no way back.
fn refused_too_late(mesh: &Mesh) -> Option<String> {
    let run = mesh.main_run();
    let is_done = |step: &Step| run.steps.get(&step.id).is_some_and(|work| work.forward.state == ExecutionState::Done);
    let steps = || run.plan.steps.iter();
    let beyond = steps().find(|step| step.reversibility == Reversibility::OneWay && is_done(step))?;
    let refused = |step: &&Step| mesh.cloud.refused.contains(&step.action.resource(&step.region)) && !is_done(step);
    steps().find(refused).map(|step| format!("{} was refused after {}", step.id, beyond.id))
}

fn effects_by_key(effects: &[Effect]) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    for effect in effects {
        *counts.entry(effect.key.as_str()).or_default() += 1;
    }
    counts
}

fn committed(mesh: &Mesh, effect: &Effect) -> bool {
    let run = mesh.main_run();
    let works = run.steps.values().flat_map(|step| [Some(&step.forward), step.undo.as_ref()]).flatten();
    works.flat_map(|work| &work.intents).any(|intent| {
        (intent.seq, intent.generation, intent.key.as_str())
            == (effect.token.intent, effect.token.generation, effect.key.as_str())
    })
}

/// Mutating steps of a run that is done without the effect that they stand for: exactly one each.
fn unfinished(mesh: &Mesh) -> Vec<String> {
    let run = mesh.main_run();
    let effects: Vec<Effect> = mesh.cloud.effects.iter().filter(|effect| !effect.harmless).cloned().collect();
    let counts = effects_by_key(&effects);
    let is_done = |step: &&Step| run.steps.get(&step.id).is_some_and(|work| work.forward.state == ExecutionState::Done);
    let forward = run.plan.steps.iter().filter(|step| step.action.mutates()).filter(is_done);
    let missing = forward.filter(|step| {
        let key = mesh_core::state::run::effect_key(&run.id, &step.id, Direction::Forward);
        counts.get(key.as_str()) != Some(&1)
    });
    missing.map(|step| format!("{} is done and had no effect", step.id)).collect()
}

/// What of the provider's differs from before, but for what only moves forward: tokens and restarts.
fn not_restored(before: &Mesh, after: &Mesh) -> Vec<String> {
    let names: BTreeSet<&String> = after.cloud.resources.keys().chain(before.cloud.resources.keys()).collect();
    let mut differences = Vec::new();
    for name in names {
        let (old, new) = (before.cloud.resources.get(name), after.cloud.resources.get(name));
        let attributes = new
            .iter()
            .flat_map(|resource_state| resource_state.values.iter())
            .filter(|(attribute, _)| **attribute != "restart");
        for (attribute, value) in attributes {
            let former = old.and_then(|resource_state| resource_state.values.get(attribute)).cloned();
            let former = former.unwrap_or_else(|| format!("initial {attribute}"));
            if *value != former {
                differences.push(format!("{attribute} of {name} is {value}, was {former}"));
            }
        }
    }
    differences
}

/// An outcome that reports that nothing was changed by an intent whose call took effect.
fn failed_although_applied(mesh: &Mesh) -> Vec<String> {
    let run = mesh.main_run();
    let mut misreports = Vec::new();
    for (id, step) in &run.steps {
        let works = [Some(&step.forward), step.undo.as_ref()];
        for intent in works.into_iter().flatten().flat_map(|work| &work.intents) {
            let refused =
                intent.outcome.as_ref().is_some_and(|outcome| matches!(outcome.result, OutcomeResult::Refused { .. }));
            let applied = mesh.cloud.effects.iter().any(|effect| effect.token.intent == intent.seq);
            if refused && applied {
                misreports.push(format!("{id}: intent {} is told as refused and took effect", intent.seq));
            }
        }
    }
    misreports
}
