//! User-defined steps: inserted into a move where the manifest specifies, or run in sequence as a procedure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::clients::ttl_wait;
use super::migration::migration_steps;
use super::{PlanError, RETRY, finish, invalid};
use crate::manifest::steps::{CustomStep, Procedure, ProcedureAction, ProcedureStep, StepPosition, Task, TaskRegion};
use crate::manifest::{Manifest, RegionRole};
use crate::model::command_line;
use crate::model::ids::{RegionId, StepId};
use crate::plan::{
    Action, BEFORE_DRAIN, Plan, PlanKind, PredictedLoss, Program, RetryPolicy, Reversibility, STEP_KINDS, STEPS_MAX,
    Step, StepRole, TargetSystem,
};
use crate::state::Service;

/// A failed command is repeated only if it is declared repeatable.
const RETRY_PROGRAM: RetryPolicy = RetryPolicy { attempts_max: 4, ..RETRY };
/// How much of a command line a step's title shows. `--verbose` shows all of it.
const TITLE_MAX: usize = 200;

/// The regions of one plan.
#[derive(Clone, Copy)]
pub(super) struct PlanRegions<'a> {
    pub source: &'a RegionId,
    pub target: Option<&'a RegionId>,
}

pub fn plan_procedure(service: &Service, name: &str) -> Result<Plan, PlanError> {
    let manifest = &service.manifest;
    let procedure = manifest.procedures.iter().find(|procedure| procedure.name == name).ok_or_else(|| {
        let available = manifest.procedures.iter().map(|procedure| procedure.name.as_str()).collect::<Vec<_>>();
        PlanError::NoProcedure {
            service: manifest.service.clone(),
            name: name.chars().take(64).collect(),
            known: if available.is_empty() { "none".to_owned() } else { available.join(", ") },
        }
    })?;
    let active = &service.active;
    let steps = procedure_steps(manifest, active, procedure)?;
    let mut plan = finish(service, PlanKind::Procedure, active, steps, Vec::new(), PredictedLoss::Nothing)?;
    plan.procedure = Some(procedure.name.clone());
    Ok(plan)
}

fn procedure_steps(manifest: &Manifest, active: &RegionId, procedure: &Procedure) -> Result<Vec<Step>, PlanError> {
    let mut others = manifest.regions.keys().filter(|region| *region != active);
    let target = others.next().filter(|_| others.next().is_none());
    let regions = PlanRegions { source: active, target };
    let mut steps: Vec<Step> = Vec::new();
    let mut saved = BTreeMap::new();
    for spec in &procedure.steps {
        let after = steps.last().map(|last| last.id.clone()).into_iter().collect();
        let step = procedure_step(&spec.name, spec, regions, &saved, after)?;
        if let Some(name) = spec.task().and_then(|task| task.save.clone()) {
            saved.insert(name, step.id.clone());
        }
        steps.push(step);
    }
    Ok(steps)
}

/// One step of a procedure under this name.
pub(super) fn procedure_step(
    name: &str,
    spec: &ProcedureStep,
    regions: PlanRegions<'_>,
    saved: &BTreeMap<String, StepId>,
    after: BTreeSet<StepId>,
) -> Result<Step, PlanError> {
    match &spec.action {
        ProcedureAction::Task(task) => step(name, task, regions, saved, after),
        ProcedureAction::Wait(soak) => {
            let passes =
                if soak.gates.is_empty() { String::new() } else { format!(" while {} pass", soak.gates.join(", ")) };
            let title = format!("{name}: wait {}{passes}", format_duration(soak.duration));
            let action = Action::Wait { duration: soak.duration, gates: soak.gates.clone() };
            coordinator_step(name, title, regions.source, action, soak.duration, after)
        }
        ProcedureAction::Approve(prompt) => {
            let title = format!("{name}: wait for the approval of {}: {}", prompt.describe_approvers(), prompt.text);
            let action = Action::Approve { question: prompt.clone() };
            coordinator_step(name, title, regions.source, action, Duration::ZERO, after)
        }
    }
}

/// A step that the coordinators carry out themselves.
pub(super) fn coordinator_step(
    id: &str,
    title: String,
    region: &RegionId,
    action: Action,
    timeout: Duration,
    after: BTreeSet<StepId>,
) -> Result<Step, PlanError> {
    Ok(Step {
        id: StepId::new(id).map_err(invalid)?,
        title,
        region: region.clone(),
        action,
        after,
        timeout,
        retry: RETRY,
        reversibility: Reversibility::NothingToUndo,
        undo: None,
    })
}

/// All user-defined commands, as agents would get them while `active` serves. Used to check whether they could run.
pub fn custom_steps(manifest: &Manifest, active: &RegionId) -> Vec<Step> {
    let mut result: Vec<Step> = Vec::new();
    for to in manifest.regions.keys().filter(|region| *region != active) {
        let regions = PlanRegions { source: active, target: Some(to) };
        let steps = manifest.steps.iter();
        result
            .extend(steps.filter_map(|custom| {
                step(&custom.name, &custom.task, regions, &BTreeMap::new(), BTreeSet::new()).ok()
            }));
    }
    let procedures = manifest.procedures.iter();
    result.extend(procedures.filter_map(|procedure| procedure_steps(manifest, active, procedure).ok()).flatten());
    let others = manifest.regions.keys().filter(|region| *region != active);
    result.extend(others.filter_map(|to| migration_steps(manifest, active, to).ok()).flatten());
    result.retain(|step| step.action.system() == TargetSystem::Program);
    let mut seen = BTreeSet::new();
    result.retain(|step| seen.insert((step.id.clone(), step.region.clone(), step.title.clone())));
    result
}

/// Inserts the user-defined steps into a plan that moves the service.
pub(super) fn insert(
    manifest: &Manifest,
    from: &RegionId,
    to: &RegionId,
    steps: &mut Vec<Step>,
) -> Result<(), PlanError> {
    (0..manifest.steps.len()).try_for_each(|number| insert_one(manifest, number, from, to, steps))
}

fn insert_one(
    manifest: &Manifest,
    number: usize,
    from: &RegionId,
    to: &RegionId,
    steps: &mut Vec<Step>,
) -> Result<(), PlanError> {
    let Some((custom, earlier)) = manifest.steps.get(..=number).and_then(<[CustomStep]>::split_last) else {
        return Ok(());
    };
    if custom.name == BEFORE_DRAIN {
        return Err(name_taken(custom));
    }
    if custom.is_drain() {
        return Ok(());
    }
    // Steps with the same position run in sequence.
    let same =
        earlier.iter().filter(|other| other.position == custom.position).map(|other| other.name.as_str()).collect();
    let (after, before) = neighbours(custom, &same, steps)?;
    let new =
        step(&custom.name, &custom.task, PlanRegions { source: from, target: Some(to) }, &BTreeMap::new(), after)?;
    if steps.iter().any(|step| step.id == new.id) {
        return Err(name_taken(custom));
    }
    for later in steps.iter_mut().filter(|step| before.contains(&step.id)) {
        later.after.insert(new.id.clone());
    }
    steps.push(new);
    sort_topologically(steps)
}

/// The commands that drain the old region, one after another at the end of a switchover. They wait until resolvers no
/// longer cache that region: a client that loses its connection earlier connects there again.
pub(super) fn append_drains(
    manifest: &Manifest,
    from: &RegionId,
    to: &RegionId,
    steps: &mut Vec<Step>,
) -> Result<(), PlanError> {
    if !manifest.steps.iter().any(CustomStep::is_drain) {
        return Ok(());
    }
    let moving = || steps.iter().filter(|step| step.action.role() != StepRole::Drain);
    let last = moving().filter(|step| !moving().any(|later| later.after.contains(&step.id)));
    let last = last.map(|step| step.id.clone()).collect();
    let duration = ttl_wait(manifest).max(Duration::from_secs(1));
    let title = format!("wait {} s, until DNS caches of {from} expire", duration.as_secs());
    let wait = coordinator_step(BEFORE_DRAIN, title, to, Action::Wait { duration, gates: Vec::new() }, duration, last)?;
    let mut after = BTreeSet::from([wait.id.clone()]);
    steps.push(wait);
    for custom in manifest.steps.iter().filter(|custom| custom.is_drain()) {
        let regions = PlanRegions { source: from, target: Some(to) };
        let new = step(&custom.name, &custom.task, regions, &BTreeMap::new(), after.clone())?;
        if steps.iter().any(|step| step.id == new.id) {
            return Err(name_taken(custom));
        }
        after.insert(new.id.clone());
        steps.push(new);
    }
    Ok(())
}

fn name_taken(custom: &CustomStep) -> PlanError {
    PlanError::Invalid { reason: format!("step {} has the name of another step of this plan: rename it", custom.name) }
}

/// Warnings about user-defined steps.
pub(super) fn warnings(manifest: &Manifest, from: &RegionId) -> Vec<String> {
    use crate::manifest::steps::OnFailure;
    let is_in_source = |side: &TaskRegion| match side {
        TaskRegion::Source => true,
        TaskRegion::Target => false,
        TaskRegion::Region(region) => region == from,
    };
    let blocks = |step: &&CustomStep| {
        !step.is_drain() && is_in_source(&step.task.region) && step.task.on_failure == OnFailure::Block
    };
    let warning = |step: &CustomStep| {
        format!(
            "step {} runs in {from}: if no agent there answers, the run is blocked until two people skip the \
             step (`on-failure: continue` skips it automatically)",
            step.name
        )
    };
    manifest.steps.iter().filter(blocks).map(warning).collect()
}

/// The index of each custom step that would make the plan of some move invalid, with the reason. This is checked when
/// the manifest is applied, so that no failover fails on it.
pub fn find_misplaced_step(manifest: &Manifest) -> Option<(usize, String)> {
    let from = manifest.primary().filter(|_| !manifest.steps.is_empty())?;
    let standbys = manifest.regions.iter().filter(|(_, role)| **role == RegionRole::Standby).map(|(region, _)| region);
    let mut fault = None;
    for to in standbys {
        let Ok(mut steps) = super::built_in_steps(manifest, from, to) else { continue };
        for number in 0..manifest.steps.len() {
            if let Err(error) = insert_one(manifest, number, from, to, &mut steps) {
                let reason = if let PlanError::Invalid { reason } = error { reason } else { error.to_string() };
                fault.get_or_insert((number, reason));
                break;
            }
        }
        if let Err(PlanError::Invalid { reason }) = append_drains(manifest, from, to, &mut steps) {
            fault.get_or_insert((manifest.steps.iter().position(CustomStep::is_drain).unwrap_or_default(), reason));
        }
        if steps.len() > STEPS_MAX {
            let reason =
                format!("a failover to {to} would have {} steps, at most {STEPS_MAX} are allowed", steps.len());
            fault.get_or_insert((manifest.steps.len().saturating_sub(1), reason));
        }
    }
    fault
}

/// The steps that it waits for, and those that wait for it.
fn neighbours(
    custom: &CustomStep,
    same: &BTreeSet<&str>,
    steps: &[Step],
) -> Result<(BTreeSet<StepId>, BTreeSet<StepId>), PlanError> {
    let anchor = custom.position.anchor();
    let rank = STEP_KINDS.iter().find(|(kind, _)| *kind == anchor).map(|(_, rank)| *rank);
    let ids = |predicate: &dyn Fn(&Step) -> bool| -> BTreeSet<StepId> {
        steps.iter().filter(|step| predicate(step)).map(|step| step.id.clone()).collect()
    };
    let rank_of = |step: &Step| {
        let kind = step.action.role().kind()?;
        STEP_KINDS.iter().find(|(name, _)| *name == kind).map(|(_, rank)| *rank)
    };
    let anchors = match rank {
        Some(_) => ids(&|step| step.action.role().kind() == Some(anchor)),
        None => ids(&|step| step.id.as_str() == anchor),
    };
    // If only its lease fences a region, the grant is the proof that it is fenced. No lease is ended until all
    // predecessors of the grant are done.
    let anchors = match anchor {
        "fence" if anchors.is_empty() => ids(&|step| step.action.role() == StepRole::Grant),
        _ => anchors,
    };
    // If the plan has no step of this kind, the kind's rank determines the position.
    if let Some(rank) = rank.filter(|_| anchors.is_empty()) {
        let earlier = |step: &Step| rank_of(step).is_some_and(|other| other < rank);
        return Ok((ids(&earlier), ids(&|step| rank_of(step).is_some_and(|other| other > rank))));
    }
    if anchors.is_empty() {
        let available = steps.iter().map(|step| step.id.as_str()).collect::<Vec<_>>().join(", ");
        return Err(PlanError::Invalid {
            reason: format!(
                "step {} refers to {anchor}, but no failover of this service has such a step: {available}",
                custom.name
            ),
        });
    }
    let ancestors = ancestors(steps, &anchors);
    let waits = |step: &Step| {
        let is_later = !ancestors.contains(&step.id) && !same.contains(step.id.as_str());
        is_later && !anchors.contains(&step.id) && !step.after.is_disjoint(&anchors)
    };
    Ok(match custom.position {
        StepPosition::After(_) => (&anchors | &ids(&|step| same.contains(step.id.as_str())), ids(&waits)),
        StepPosition::Before(_) => {
            // A step that comes after one anchor cannot also precede the first anchor.
            let mut later = anchors.clone();
            for step in steps {
                if !step.after.is_disjoint(&later) {
                    later.insert(step.id.clone());
                }
            }
            let first = steps.iter().filter(|step| anchors.contains(&step.id)).flat_map(|step| &step.after);
            // A planned move changes the writer's name beside the fence. Until then clients write in the old region.
            let is_fence = |step: &Step| anchors.contains(&step.id) && step.action.role() == StepRole::Fence;
            let is_fence_anchor = anchor == "fence" || steps.iter().any(is_fence);
            let names =
                ids(&|step| is_fence_anchor && step.action.role() == StepRole::Traffic && !later.contains(&step.id));
            (first.filter(|id| !later.contains(*id)).cloned().collect(), &anchors | &names)
        }
    })
}

/// All direct and indirect predecessors of these steps.
fn ancestors(steps: &[Step], of: &BTreeSet<StepId>) -> BTreeSet<StepId> {
    let mut result = BTreeSet::new();
    for step in steps.iter().rev() {
        if of.contains(&step.id) || result.contains(&step.id) {
            result.extend(step.after.iter().cloned());
        }
    }
    result
}

/// Sorts the steps so that each follows all that it waits for, and otherwise keeps their order.
fn sort_topologically(steps: &mut Vec<Step>) -> Result<(), PlanError> {
    let mut remaining = std::mem::take(steps);
    let mut placed = BTreeSet::new();
    while !remaining.is_empty() {
        let Some(next) = remaining.iter().position(|step| step.after.iter().all(|id| placed.contains(id))) else {
            let names = remaining.iter().map(|step| step.id.as_str()).collect::<Vec<_>>().join(", ");
            return Err(PlanError::Invalid { reason: format!("these steps wait for each other: {names}") });
        };
        let step = remaining.remove(next);
        placed.insert(step.id.clone());
        steps.push(step);
    }
    Ok(())
}

pub(super) fn step(
    name: &str,
    task: &Task,
    regions: PlanRegions<'_>,
    saved: &BTreeMap<String, StepId>,
    after: BTreeSet<StepId>,
) -> Result<Step, PlanError> {
    let target = || {
        regions.target.cloned().ok_or_else(|| PlanError::Invalid {
            reason: format!("step {name} uses {{target}}, but the service has several other regions: name the region"),
        })
    };
    let region = match &task.region {
        TaskRegion::Source => regions.source.clone(),
        TaskRegion::Target => target()?,
        TaskRegion::Region(region) => region.clone(),
    };
    let step_error = |key: &str, reason: String| PlanError::Invalid { reason: format!("step {name}, {key}: {reason}") };
    let substitute = |text: String| -> Result<String, PlanError> {
        let text = text.replace("{region}", region.as_str()).replace("{source}", regions.source.as_str());
        if text.contains("{target}") { Ok(text.replace("{target}", target()?.as_str())) } else { Ok(text) }
    };
    let split = |key: &str, line: &Option<String>| -> Result<Vec<String>, PlanError> {
        let Some(line) = line else { return Ok(Vec::new()) };
        let args = command_line::split(line).map_err(|reason| step_error(key, reason))?;
        args.into_iter().map(&substitute).collect()
    };
    let (run, check, undo) = (split("run", &task.run)?, split("check", &task.check)?, split("undo", &task.undo)?);
    let expect = task.expect.clone().map(&substitute).transpose()?;
    let program = |run: Vec<String>, is_undo: bool| -> Result<Program, PlanError> {
        let variable = command_line::variable_names(&run).into_iter().chain(command_line::variable_names(&check));
        let inputs = variable.map(|variable| {
            let from = saved.get(&variable).cloned();
            from.map(|from| (variable.clone(), from))
                .ok_or_else(|| step_error("run", format!("no earlier step saves {variable}")))
        });
        Ok(Program {
            name: name.to_owned(),
            inputs: inputs.collect::<Result<_, _>>()?,
            run,
            check: check.clone(),
            expect: expect.clone(),
            repeatable: task.repeatable,
            saves_output: task.save.is_some() && !is_undo,
            is_undo,
            on_failure: task.on_failure,
            repeat: None,
        })
    };
    let undo = if undo.is_empty() { None } else { Some(Action::RunProgram { program: program(undo, true)? }) };
    let command =
        if run.is_empty() { format!("wait until {}", command_line::join(&check)) } else { command_line::join(&run) };
    let action = Action::RunProgram { program: program(run, false)? };
    let reversibility = match &undo {
        Some(_) => Reversibility::Reversible,
        // A repeatable or read-only command needs no undo.
        None if task.repeatable || !action.mutates() => Reversibility::NothingToUndo,
        None => Reversibility::OneWay,
    };
    let mut title = format!("{name}: {command}");
    if title.len() > TITLE_MAX {
        title.truncate(title.floor_char_boundary(TITLE_MAX));
        title.push('…');
    }
    Ok(Step {
        id: StepId::new(name).map_err(invalid)?,
        title,
        region,
        action,
        after,
        timeout: task.timeout,
        retry: RETRY_PROGRAM,
        reversibility,
        undo,
    })
}

/// `24h`, `90m`, `45s`.
pub fn format_duration(duration: Duration) -> String {
    match duration.as_secs() {
        seconds if seconds > 0 && seconds.is_multiple_of(3600) => format!("{}h", seconds / 3600),
        seconds if seconds > 0 && seconds.is_multiple_of(60) => format!("{}m", seconds / 60),
        seconds if seconds > 0 => format!("{seconds}s"),
        _ => format!("{}ms", duration.as_millis()),
    }
}

#[cfg(test)]
mod tests;
