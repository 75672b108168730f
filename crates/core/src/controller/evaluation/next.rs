//! The commands that follow from judgements: starts of runs (as many as fit in the wave, out of one region at a time),
//! notes of what a person should do, and updates to held runs that people need before they approve.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::next_standby;
use super::{Conclusion, Judgement, JudgementRecord, RuleResult, RuleState, judge, left_standing, order};
use crate::health::loss::{Onset, expected, onset, samples};
use crate::health::{self, Evidence};
use crate::manifest::AutomaticMode;
use crate::model::ids::{Hash32, RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::plan::{Plan, PlanKind, PredictedLoss};
use crate::planner;
use crate::policy::progress::consent::consents_missing;
use crate::policy::progress::fence::{fence_seen, unanswered_fence, was_given_up};
use crate::policy::progress::standby::{has_next_standby, targets};
use crate::policy::safety;
use crate::state::alert::Kind;
use crate::state::evaluation::record::clip;
use crate::state::health::Verdict;
use crate::state::run::{BY_MESH, Cause, Need, Run, RunState};
use crate::state::{Command, Fleet, Service, WAVE_SIZE};

/// People are notified of a blocked failover only after this multiple of `sustained`. Short blocks are normal: a full
/// wave, a dependency, a new leader.
const BLOCKED_FOR: u32 = 2;
/// A growth of the expected loss below this is not worth an entry of the log.
const GROWTH_MIN: Duration = Duration::from_secs(1);

/// The commands that are due now. `hash` identifies a plan, as in approvals and in the log.
pub fn next(fleet: &Fleet, evidence: &Evidence, hash: &dyn Fn(&Plan) -> Hash32) -> Vec<Command> {
    let judged: Vec<Judgement> = fleet
        .services
        .values()
        .filter(|service| needs_a_look(fleet, service))
        .map(|service| {
            let verdicts = health::assess(service, evidence);
            judge(fleet, &service.manifest.service, &verdicts, evidence)
        })
        .collect();
    commands(fleet, &judged.iter().collect::<Vec<_>>(), evidence, hash)
}

/// Whether judging the service can result in a command.
pub fn needs_a_look(fleet: &Fleet, service: &Service) -> bool {
    match service.current_run.as_ref().and_then(|run| fleet.runs.get(run)) {
        // No run starts while another is in progress, but that run's loss may still matter, and its target may fail.
        Some(run) if !service.gives_up_unasked(run) => loss_decides(run, fleet.now) || has_next_standby(service, run),
        Some(_) | None => service.manifest.policy.automatic != AutomaticMode::Off,
    }
}

/// Whether this judgement can result in a command.
pub fn may_command(fleet: &Fleet, judgement: &Judgement) -> bool {
    let moving = || {
        let service = fleet.services.get(&judgement.service)?;
        let run = fleet.runs.get(service.current_run.as_ref()?)?;
        Some(loss_decides(run, fleet.now) || has_next_standby(service, run))
    };
    match judgement.conclusion {
        Conclusion::Act { .. } | Conclusion::Notify { .. } => true,
        Conclusion::Nothing { .. } | Conclusion::Blocked { .. } => {
            moving() == Some(true) || blocked(fleet, judgement).is_some() || !over(fleet, judgement).is_empty()
        }
    }
}

/// Like [`next`], for judgements that were already made.
pub fn commands(
    fleet: &Fleet,
    judgements: &[&Judgement],
    evidence: &Evidence,
    hash: &dyn Fn(&Plan) -> Hash32,
) -> Vec<Command> {
    let mut commands: Vec<Command> = judgements.iter().filter_map(|one| grown_loss(fleet, one, evidence)).collect();
    commands.extend(judgements.iter().filter_map(|one| next_standby::due(fleet, one, evidence, hash)));
    commands.extend(judgements.iter().filter_map(|one| match &one.conclusion {
        Conclusion::Notify { to, text } => {
            Some(Command::NoteAutomatic { service: one.service.clone(), to: to.clone(), text: clip(text) })
        }
        Conclusion::Blocked { .. } => blocked(fleet, one),
        Conclusion::Nothing { .. } | Conclusion::Act { .. } => None,
    }));
    commands.extend(judgements.iter().flat_map(|one| over(fleet, one)));
    commands.extend(starts(fleet, judgements, evidence, hash));
    commands
}

/// Ends the outage episodes of a service whose active region is healthy again.
fn over(fleet: &Fleet, judgement: &Judgement) -> Vec<Command> {
    let Some(service) = fleet.services.get(&judgement.service) else { return Vec::new() };
    let well = judgement.regions.get(&service.active).is_some_and(|active| active.verdict == Verdict::Healthy);
    let open = |kind: &Kind| service.episodes.get(kind).is_some_and(|episode| episode.ended.is_none());
    let ended = Kind::OF_VERDICT.into_iter().filter(|kind| well && open(kind));
    ended.map(|kind| Command::EndEpisode { service: judgement.service.clone(), kind }).collect()
}

/// Reports a service that is down and is not moved, because a rule blocks that or the mode is `off`, unless people were
/// already notified.
fn blocked(fleet: &Fleet, judgement: &Judgement) -> Option<Command> {
    let Conclusion::Blocked { text } = &judgement.conclusion else { return None };
    let service = fleet.services.get(&judgement.service)?;
    let policy = &service.manifest.policy;
    if !service.armed || fleet.moving(service).is_some() {
        return None;
    }
    let (kind, after, text) = match policy.automatic {
        AutomaticMode::Fence | AutomaticMode::Full => {
            (Kind::Blocked, policy.sustained.saturating_mul(BLOCKED_FOR), text.clone())
        }
        AutomaticMode::Off => (Kind::Down, policy.sustained, left_to_people(service, judgement)),
        AutomaticMode::Notify => return None,
    };
    let active = judgement.regions.get(&service.active).filter(|active| active.verdict == Verdict::Down)?;
    if judgement.at.since(active.since?) < after {
        return None;
    }
    if service.episodes.get(&kind).is_some_and(|episode| episode.lasts(judgement.at)) {
        return None;
    }
    let to = left_standing(service, &judgement.regions).or_else(|| targets(service).next())?.clone();
    Some(Command::NoteAutomatic { service: judgement.service.clone(), to, text: clip(&text) })
}

fn left_to_people(service: &Service, judgement: &Judgement) -> String {
    let stops = |rule: &&RuleResult| matches!(rule.state, RuleState::Blocks | RuleState::Missing);
    let others = judgement.rules.iter().filter(stops).filter(|rule| rule.rule != "automatic");
    let others: Vec<&str> = others.map(|rule| rule.text.as_str()).collect();
    let id = &service.manifest.service;
    let text =
        format!("{} is down. With `automatic: off`, {id} moves only if a person starts a failover", service.active);
    if others.is_empty() { text } else { format!("{text}. Blocked by: {}", others.join(". ")) }
}

fn starts(
    fleet: &Fleet,
    judgements: &[&Judgement],
    evidence: &Evidence,
    hash: &dyn Fn(&Plan) -> Hash32,
) -> Vec<Command> {
    let moving = order::moving(fleet);
    let places = WAVE_SIZE.saturating_sub(moving.len());
    let mut due: BTreeMap<&RegionId, Vec<Command>> = BTreeMap::new();
    let acting: BTreeSet<&ServiceId> = judgements.iter().filter(|one| acts(one)).map(|one| &one.service).collect();
    for judgement in judgements {
        let Some(service) = fleet.services.get(&judgement.service) else { continue };
        // The service's dependencies start first, and their runs block it until they are done.
        if order::dependencies_in(fleet, service, &service.active).iter().any(|other| acting.contains(other)) {
            continue;
        }
        if let Some(command) = start(fleet, service, judgement, evidence, hash) {
            due.entry(&service.active).or_default().push(command);
        }
    }
    let event = match moving.first() {
        Some(run) => due.remove(&run.plan.from),
        // One region at a time, starting with the one that affects the most services.
        None => due.into_values().rev().max_by_key(Vec::len),
    };
    event.into_iter().flatten().take(places).collect()
}

fn acts(judgement: &Judgement) -> bool {
    match judgement.conclusion {
        Conclusion::Act { .. } => true,
        Conclusion::Nothing { .. } | Conclusion::Blocked { .. } | Conclusion::Notify { .. } => false,
    }
}

fn start(
    fleet: &Fleet,
    service: &Service,
    judgement: &Judgement,
    evidence: &Evidence,
    hash: &dyn Fn(&Plan) -> Hash32,
) -> Option<Command> {
    let Conclusion::Act { to, .. } = &judgement.conclusion else { return None };
    let active = judgement.regions.get(&service.active)?;
    let onset = onset(service, active, evidence.now);
    let seen = planner::Evidence { onset, lag: samples(service, evidence, onset) };
    let plan = planner::plan_failover(service, to, &seen).ok()?;
    Some(Command::StartRun {
        plan_hash: hash(&plan),
        plan: Box::new(plan),
        by: BY_MESH.to_owned(),
        cause: Cause::Automatic { judgement: Box::new(JudgementRecord::from(judgement)) },
        loss: None,
        safety: safety::evaluate(fleet, service, to, onset, &judgement.regions, evidence),
        approvals: Vec::new(),
        parent: None,
    })
}

/// Updates the run's expected loss if it has grown beyond what an approver would be shown, or beyond what may be lost
/// without approval.
fn grown_loss(fleet: &Fleet, judgement: &Judgement, evidence: &Evidence) -> Option<Command> {
    let service = fleet.services.get(&judgement.service)?;
    let run = fleet.runs.get(service.current_run.as_ref()?)?;
    if !loss_decides(run, fleet.now) {
        return None;
    }
    let from = judgement.regions.get(&run.plan.from)?;
    let onset = match from.verdict {
        Verdict::Down => onset(service, from, evidence.now),
        // The region may keep accepting writes while people decide.
        Verdict::Healthy | Verdict::Suspect => Onset::now(evidence.now),
        Verdict::Unknown => return None,
    };
    let loss = expected(&service.manifest, &run.plan.to, onset, &samples(service, evidence, onset));
    let (known, now) = (run.loss.total()?, loss.total()?);
    let objective = service.manifest.objectives.rpo;
    let grown = match awaits_approval(run) {
        true => now > known.saturating_add(GROWTH_MIN.max(known / 10)),
        false => known <= objective && now > objective,
    };
    grown.then(|| Command::NoteLoss { run: run.id.clone(), loss })
}

/// Whether the expected loss still affects how the run continues. A loss that people have accepted is not changed.
pub(crate) fn loss_decides(run: &Run, now: Timestamp) -> bool {
    awaits_approval(run) || may_lose_unasked(run, now)
}

/// Whether the run may still give up writes without approval: the old region is not closed yet, and if its lease ends
/// before the fence is done, the expected loss decides whether people are asked. Leases also end while a run is held.
pub(super) fn may_lose_unasked(run: &Run, now: Timestamp) -> bool {
    let accepted = run.released.is_some() || was_given_up(run) || consents_missing(run, now) == 0;
    let moves = run.plan.kind == PlanKind::Failover && run.loss != PredictedLoss::Nothing;
    let goes_forward = run.unwind.is_none() && !run.state.is_terminal();
    moves && goes_forward && !accepted && !fence_seen(run)
}

/// Whether the run waits for an approval. Only then does the loss that is shown to people matter.
fn awaits_approval(run: &Run) -> bool {
    let asked = |need: &Need| match need {
        Need::Consent { .. } | Need::Approval { .. } => true,
        Need::Decision { .. } | Need::Discard { .. } => false,
    };
    let waits = match &run.state {
        RunState::Held { need, .. } => asked(need),
        RunState::Running => unanswered_fence(run).is_some(),
        RunState::Unwinding | RunState::Done | RunState::Compensated | RunState::Refused { .. } => false,
    };
    run.plan.kind == PlanKind::Failover && run.loss != PredictedLoss::Nothing && waits
}
