//! A rollback that is due and does not happen, whatever prevents it.

use std::collections::BTreeMap;
use std::time::Duration;

use super::gate::{self, Verdict};
use super::{Phase, Rollout};
use crate::health::Evidence;
use crate::model::ids::RegionId;
use crate::model::text::{quoted, words};
use crate::plan::Role;
use crate::state::health::{RegionVerdict, Verdict as Health};
use crate::state::run::RunState;
use crate::state::{Fleet, Service};

/// Route 53 usually publishes a change within a minute.
const ROLLED_BACK_WITHIN: Duration = Duration::from_secs(90);

/// Why the rollback is due, and what blocks it. `None` if none is due, or if it makes progress.
pub(crate) fn reason(
    fleet: &Fleet,
    service: &Service,
    health: &BTreeMap<RegionId, RegionVerdict>,
    evidence: &Evidence,
) -> Option<String> {
    let (rollout, spec) = service.rolling()?;
    let cause = match gate::ask_any(service, spec, &spec.rollback, evidence) {
        _ if rollout.phase == Phase::RollingBack => rollout.note.clone(),
        Verdict::Fails(cause) => cause,
        Verdict::Passes | Verdict::Unknown(_) => return None,
    };
    Some(format!(
        "The rollback of rollout {} of {} is BLOCKED: {}. Traffic still goes to {}. Reason for the rollback: {}.",
        rollout.name,
        service.manifest.service,
        obstacle(fleet, service, rollout, health, evidence)?,
        service.shares_now(),
        quoted(&cause)
    ))
}

fn obstacle(
    fleet: &Fleet,
    service: &Service,
    rollout: &Rollout,
    health: &BTreeMap<RegionId, RegionVerdict>,
    evidence: &Evidence,
) -> Option<String> {
    let (id, now) = (&service.manifest.service, evidence.now);
    if let Some(pause) = &rollout.paused {
        return Some(format!("the rollout is paused by {}", pause.by));
    }
    if let Some(freeze) = fleet.frozen(id, now) {
        return Some(fleet.in_words(id, freeze));
    }
    if !service.armed {
        return Some(format!("{id} is not armed"));
    }
    if rollout.held {
        return Some(format!("run {} is held", rollout.run));
    }
    let mut destinations = rollout.before.weights().keys().filter_map(|name| service.manifest.region_of(name));
    let failing = destinations.find_map(|region| {
        let verdict = health.get(region)?.verdict;
        matches!(verdict, Health::Down | Health::Suspect)
            .then(|| format!("its destination {region} is {}", verdict.name()))
    });
    let Some(run) = fleet.changing(service) else {
        return Some(failing.unwrap_or_else(|| "its run could not be started".to_owned()));
    };
    if run.plan.shares != rollout.before {
        return Some(failing.unwrap_or_else(|| format!("run {} ({}) has not ended", run.id, run.plan.kind)));
    }
    if let RunState::Held { reason, .. } = &run.state {
        return Some(format!("run {} is held: {}", run.id, quoted(reason)));
    }
    let mut names = run.plan.steps.iter().filter(|step| step.action.role() == Role::Traffic);
    let has_begun = names.any(|step| run.steps.get(&step.id).is_some_and(|work| !work.forward.intents.is_empty()));
    let took = now.since(run.started_at);
    let late = (took >= ROLLED_BACK_WITHIN).then(|| format!("run {} has not ended after {}", run.id, words(took)));
    fleet.halted(run, now).or(failing.filter(|_| !has_begun)).or(late)
}
