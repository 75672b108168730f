//! What the leader should propose next, and what an agent is offered. Pure: the driver in the coordinator is its shell.
//!
//! `next` starts from the full replicated state each time, so a new leader continues where the old one stopped and a
//! lost trigger costs nothing. Every command that it returns is checked again when it is applied: proposing one twice,
//! or one that has become wrong, changes nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::manifest::Manifest;
use crate::model::ids::{AgentId, Generation, IntentSeq, RegionId, RunId, ServiceId, StepId, Token};
use crate::model::time::Timestamp;
use crate::plan::job::{Job, NOTICE_LOSS};
use crate::plan::{Action, Direction, PlanKind, Role, Step, System};
use crate::policy::guard::{self, Decision, Health};
use crate::policy::progress::consent::consents_missing;
use crate::policy::progress::fence::was_given_up;
use crate::policy::progress::standby::has_next_standby;
use crate::policy::progress::{is_held_back, predecessors_settled, timing, write_pause};
use crate::state::health::Verdict;
use crate::state::run::{
    INTENTS_MAX, Intent, MeasuredLoss, Need, Outcome, OutcomeResult, Run, RunState, Work, WorkState,
};
use crate::state::{Authority, AuthorityState, Command, Fleet, OpenCall, Service};

pub mod first_change;
pub mod gives_back;
pub mod procedures;
pub mod starts;

/// A target without a connected agent is not given write authority for this long, if there is another standby: the leader needs a
/// few seconds to see that the target is lost, and after the grant the run can only go forward.
const GRANT_HELD_BACK: Duration = Duration::from_secs(30);

/// How soon to recheck the health of a region that a step depends on.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// The leader's soft state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    pub now: Timestamp,
    /// Agents with a session on this leader.
    pub agents: BTreeMap<AgentId, AgentPresence>,
    /// After this much silence, an agent's permission to call has expired and its open intents count as unknown.
    pub agent_silence: Duration,
    /// When this leader took over. It knows nothing about the agents before that time.
    pub led_since: Timestamp,
    /// This leader's verdict on the active region of each service whose automatic run has changed nothing yet.
    pub active: BTreeMap<ServiceId, Verdict>,
    /// The health of the regions of each service that has a run, for the guard.
    pub health: BTreeMap<ServiceId, Health>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentPresence {
    pub region: RegionId,
    pub last_heard: Timestamp,
    /// The number of open intents that the agent has.
    pub load: u32,
}

impl View {
    /// When the agent of an open intent may last have had permission to call. Contact in an earlier term of this leader
    /// does not count, because another leader may have given permissions since.
    fn heard(&self, intent: &Intent) -> Timestamp {
        let heard = self.agents.get(&intent.agent).map(|agent| agent.last_heard);
        let heard = heard.filter(|heard| *heard >= self.led_since);
        heard.unwrap_or(self.led_since.max(intent.opened_at))
    }
}

/// All commands that are due now, at most one for each step.
pub fn next(fleet: &Fleet, view: &View) -> Vec<Command> {
    let mut commands = Vec::new();
    for (service, run) in fleet.live_runs() {
        commands.extend(lost_intents(run, view));
        if let Some(given_back) = gives_back::due(run, view.now).filter(|_| fleet.halted(run, view.now).is_none()) {
            commands.push(given_back);
            continue;
        }
        commands.extend(goes_on_closing(run, view));
        let moving = matches!(run.state, RunState::Running | RunState::Unwinding) || run.only_asks();
        if !moving || fleet.halted(run, view.now).is_some() {
            continue;
        }
        if let Some(withdrawn) = first_change::withdrawn(service, run, view) {
            commands.push(withdrawn);
            continue;
        }
        commands.extend(vain_looks(run, view));
        commands.extend(due_steps(fleet, service, run, view));
    }
    commands
}

/// When `next` should be called again if no event occurs before.
pub fn next_wakeup(fleet: &Fleet, view: &View) -> Option<Timestamp> {
    let mut times = Vec::new();
    for (service, run) in fleet.live_runs() {
        times.extend(run.open_intents().map(|(_, _, intent)| view.heard(intent).plus(view.agent_silence)));
        // The steps of a workflow have no timeouts.
        if run.paused.is_some() || run.plan.workflow.is_some() {
            continue;
        }
        times.extend(gives_back::at(run));
        if looks_in_vain(run).next().is_some() {
            times.push(silent_at(&run.plan.from, view));
        }
        if first_change::is_ahead(service, run) && fleet.halted(run, view.now).is_none() {
            times.push(view.now.plus(LOOK_AGAIN));
        }
        let thawed = fleet.thawed_at(run);
        times.extend(thawed);
        for (step, direction, work) in candidates(fleet, run) {
            let ready = ready_at(run, step, direction, work).max(thawed.unwrap_or_default());
            times.push(deadline(fleet, service, run, step, direction));
            if matches!(decide(fleet, run, step, direction, view), Decision::Unhealthy { .. } | Decision::Unread { .. })
            {
                times.push(view.now.plus(LOOK_AGAIN));
            }
            if step.action == Action::Grant && has_next_standby(service, run) {
                times.push(ready.plus(GRANT_HELD_BACK));
            }
            times.push(ready.max(view.led_since).plus(view.agent_silence));
            if let WorkState::Backoff { until, .. } = &work.state {
                times.push(*until);
            }
        }
        times.extend(service.open_calls.iter().map(|call| call.until));
    }
    // `next` has already handled times in the past, so only future ones count.
    times.into_iter().filter(|time| *time > view.now).min()
}

/// The job to offer to the agent of an open intent, or `None` if the intent is no longer open.
pub fn job(fleet: &Fleet, run: &RunId, step: &StepId, direction: Direction, now: Timestamp) -> Option<Job> {
    let run = fleet.runs.get(run)?;
    let work = run.work(step, direction)?;
    let intent = work.open_intent()?;
    let step = run.plan.step(step)?;
    let action = step.action_in(direction)?.clone();
    let thawed = fleet.thawed_at(run).unwrap_or_default();
    let service = fleet.services.get(&run.plan.service)?;
    let waited = waited_out(service, &action, &step.region, intent.generation);
    let waited = waited.max(postponed_until(service, run, step, now)).unwrap_or_default();
    // A step that is retried without limit gets its full timeout for each attempt.
    let started = work.started_at.filter(|_| !run.is_endless(direction)).unwrap_or(intent.opened_at);
    let spent = now.since(started.max(thawed).max(waited));
    Some(Job {
        service: run.plan.service.clone(),
        run: run.id.clone(),
        step: step.id.clone(),
        direction,
        token: Token { generation: intent.generation, intent: intent.seq },
        key: intent.key.clone(),
        region: step.region.clone(),
        action,
        time_left: step.timeout_in(direction).saturating_sub(spent),
        retry: step.retry,
        maybe_sent_since: if step.action.system() == System::Program {
            work.in_doubt_since()
        } else {
            work.maybe_sent_since()
        },
        mesh_time: Some(now),
        retried_by_person: work.retried_by_person(),
        evidence: evidence(run, step),
    })
}

/// Open intents that their agents are asked to give up. These are intents that only delay the end of their run: people
/// consented to continue without them and all else is done, but a run ends only when none of its calls can start any
/// more. Also included are intents that run a command or watch clients in an aborted run: they can take long, and no
/// earlier step is undone until they end. So are commands that the guard no longer allows.
pub fn needless(fleet: &Fleet) -> Vec<(ServiceId, AgentId, IntentSeq)> {
    let is_over = |work: &Work| matches!(work.state, WorkState::Done | WorkState::Skipped { .. });
    // Watching clients takes minutes. An abandoned step must not keep the service from counting as moved meanwhile.
    let settled = |run: &&Run| {
        let mut steps = run.plan.steps.iter().filter(|step| !run.plan.follows_move(step));
        run.state == RunState::Running && steps.all(|step| run.work(&step.id, Direction::Forward).is_some_and(is_over))
    };
    // Another run has ended these runs, and their agents may not know that yet.
    let may_be_left = |run: &&Run| {
        run.plan.kind != PlanKind::Procedure
            && (run.plan.kind != PlanKind::Fence || matches!(run.state, RunState::Refused { .. }))
    };
    let overridden = fleet.runs.values().filter(|run| run.state.is_terminal()).filter(may_be_left);
    let runs = fleet.live_runs().map(|(_, run)| run).filter(settled).chain(overridden);
    let open = runs.flat_map(|run| {
        let given_up = run.open_intents().filter(move |(step, direction, _)| {
            run.state.is_terminal() || run.work(&step.id, *direction).is_some_and(is_over)
        });
        given_up.map(|(_, _, intent)| (run.plan.service.clone(), intent))
    });
    let aborted = fleet.live_runs().map(|(_, run)| run).filter(|run| run.unwind.is_some());
    let commands = aborted.flat_map(|run| {
        let lasts = |step: &Step| step.action.system() == System::Program || step.action.role() == Role::Clients;
        let forward =
            run.open_intents().filter(move |(step, direction, _)| *direction == Direction::Forward && lasts(step));
        forward.map(|(_, _, intent)| (run.plan.service.clone(), intent))
    });
    let denied = fleet.live_runs().flat_map(|(_, run)| {
        let is_denied = move |step: &Step, direction| {
            step.action.system() == System::Program
                && guard::check(fleet, run, step, direction, fleet.now, None).is_final()
        };
        let open = run.open_intents().filter(move |(step, direction, _)| is_denied(step, *direction));
        open.map(|(_, _, intent)| (run.plan.service.clone(), intent))
    });
    open.chain(commands).chain(denied).map(|(service, intent)| (service, intent.agent.clone(), intent.seq)).collect()
}

/// Intents whose agent has been silent long enough that it can no longer start a call.
fn lost_intents(run: &Run, view: &View) -> Vec<Command> {
    let mut lost = Vec::new();
    for (step, direction, intent) in run.open_intents() {
        let silent = view.now.since(view.heard(intent));
        if silent < view.agent_silence {
            continue;
        }
        let outcome = Outcome {
            result: OutcomeResult::Unknown,
            detail: format!("{} has not answered for {} s", intent.agent, silent.as_secs()),
            read_back: String::new(),
            before: String::new(),
            calls: 0,
            provider_wait: Duration::ZERO,
        };
        lost.push(Command::CloseIntent {
            run: run.id.clone(),
            step: step.id.clone(),
            direction,
            seq: intent.seq,
            outcome,
        });
    }
    lost
}

/// The steps that check a DNS name and get no answer from its provider, in a run that leaves a region.
fn looks_in_vain(run: &Run) -> impl Iterator<Item = &Step> {
    let leaves = run.plan.from != run.plan.to;
    let steps = run.plan.steps.iter().filter(move |step| leaves && step.action.looks_at_name());
    steps.filter(|step| run.work(&step.id, Direction::Forward).is_some_and(Work::is_unanswered))
}

/// When the region will have been silent for long enough to count as lost.
fn silent_at(region: &RegionId, view: &View) -> Timestamp {
    let heard = view.agents.values().filter(|agent| agent.region == *region).map(|agent| agent.last_heard);
    heard.max().unwrap_or_default().max(view.led_since).plus(view.agent_silence)
}

/// Fails unanswered DNS checks if the old region is lost, since Route 53's control plane or a zone's server may be lost
/// with it. The writer moves now, and the records can be changed later. If no region is lost, the run is held instead,
/// so that nothing is fenced for a move that no client would see.
fn vain_looks(run: &Run, view: &View) -> Vec<Command> {
    if silent_at(&run.plan.from, view) > view.now {
        return Vec::new();
    }
    let fail = |step: &Step| {
        let provider = step.action.record().map_or("the DNS provider", |name| name.steer.provider().noun());
        let reason = format!(
            "{} does not answer, and {provider} does not either: the records are changed when it does",
            run.plan.from
        );
        Command::FailStep { run: run.id.clone(), step: step.id.clone(), direction: Direction::Forward, reason }
    };
    looks_in_vain(run).map(fail).collect()
}

fn without_agents(region: &RegionId) -> String {
    format!("no agent of {region} is connected")
}

/// Retries a run that is held because no agent of a region was connected, once one connects. The run then closes its old
/// region, and no write is lost; or it reads its target, and reopens the old region. If another step failed as well, a person
/// has to review that first.
fn goes_on_closing(run: &Run, view: &View) -> Option<Command> {
    let RunState::Held { need, .. } = &run.state else { return None };
    let direction = run.direction();
    let region = match need {
        Need::Consent { region } if direction == Direction::Forward => region,
        Need::Decision { step } => &run.plan.step(step).filter(|step| step.is_recheck(direction))?.region,
        Need::Consent { .. } | Need::Approval { .. } | Need::Discard { .. } => return None,
    };
    let silence = without_agents(region);
    let mut failed = run.steps.keys().filter_map(|step| match &run.work(step, direction)?.state {
        WorkState::Failed { reason } => Some(reason),
        WorkState::Waiting
        | WorkState::Open
        | WorkState::Backoff { .. }
        | WorkState::Done
        | WorkState::Skipped { .. } => None,
    });
    let was_silent = run.paused.is_none() && failed.all(|reason| *reason == silence);
    let is_back = silent_at(region, view) > view.now && view.agents.values().any(|agent| agent.region == *region);
    (was_silent && is_back).then(|| Command::Retry { run: run.id.clone(), by: "mesh".to_owned() })
}

/// The waiting steps that are ready to start in the run's current direction.
fn candidates<'f>(fleet: &Fleet, run: &'f Run) -> Vec<(&'f Step, Direction, &'f Work)> {
    let only_asks = run.only_asks();
    let direction = match run.state {
        RunState::Running => Direction::Forward,
        RunState::Unwinding => Direction::Undo,
        RunState::Held { .. } if only_asks => Direction::Forward,
        RunState::Held { .. } | RunState::Done | RunState::Compensated | RunState::Refused { .. } => return Vec::new(),
    };
    run.plan
        .steps
        .iter()
        .filter(|step| !only_asks || step.again().is_some())
        .filter_map(|step| Some((step, direction, run.work(&step.id, direction)?)))
        .filter(|(step, direction, work)| {
            matches!(work.state, WorkState::Waiting | WorkState::Backoff { .. })
                && predecessors_settled(run, step, *direction)
                && !is_held_back(fleet, run, step, *direction)
        })
        .collect()
}

fn due_steps(fleet: &Fleet, service: &Service, run: &Run, view: &View) -> Vec<Command> {
    candidates(fleet, run)
        .into_iter()
        .filter_map(|(step, direction, work)| due_step(fleet, service, run, step, direction, work, view))
        .collect()
}

fn decide(fleet: &Fleet, run: &Run, step: &Step, direction: Direction, view: &View) -> Decision {
    let unknown = Health::default();
    guard::check(fleet, run, step, direction, view.now, Some(view.health.get(&run.plan.service).unwrap_or(&unknown)))
}

fn due_step(
    fleet: &Fleet,
    service: &Service,
    run: &Run,
    step: &Step,
    direction: Direction,
    work: &Work,
    view: &View,
) -> Option<Command> {
    if run.is_endless(direction) {
        return closes_again(run, step, work, view);
    }
    let generation = service.intent_generation(run, direction);
    let action = step.action_in(direction)?;
    if first_change::changes(action) && !first_change::is_due(service, run, view) {
        return None;
    }
    // A step that enables writes waits until its region may write.
    if action.lets_write() && !service.lets_write(&step.region, generation) {
        return None;
    }
    if let Action::Wait { lasting, .. } = &step.action {
        // If the wait has gates, the leader evaluates them and ends the wait elsewhere.
        let over = !timing::has_timer(run, step) && ready_at(run, step, direction, work).plus(*lasting) <= view.now;
        return over.then(|| Command::FinishWait { run: run.id.clone(), step: step.id.clone() });
    }
    // Nothing to propose: the commit that makes a question due holds the run, and the leader starts other runs
    // separately.
    if step.action.role() == Role::Pause {
        return None;
    }
    let fail =
        |reason: String| Some(Command::FailStep { run: run.id.clone(), step: step.id.clone(), direction, reason });
    let may_act = |agent: &AgentId| !action.lets_write() || service.may_lease(agent);
    let is_deserted = |since: Timestamp| {
        fails_without_agents(service, run, step, direction)
            && view.now.since(since.max(view.led_since)) >= view.agent_silence
    };
    // The step's timeout excludes the wait for calls of an older generation to expire, and the time of a freeze.
    let waited_out =
        waited_out(service, action, &step.region, generation).max(postponed_until(service, run, step, view.now));
    let ready = ready_at(run, step, direction, work).max(fleet.thawed_at(run).unwrap_or_default());
    if waited_out.is_some_and(|until| until > view.now) {
        // If no agent could carry out the step after the wait, fail it now so that people can decide.
        let is_vain = is_deserted(ready) && choose_agent(step, work, view, may_act).is_none();
        return if is_vain { fail(without_agents(&step.region)) } else { None };
    }
    let ready = ready.max(waited_out.unwrap_or_default());
    let timeout = step.timeout_in(direction);
    let is_resting = matches!(&work.state, WorkState::Backoff { until, .. } if *until > view.now);
    let decision = decide(fleet, run, step, direction, view);
    let patience = match &decision {
        Decision::OnlyCopy { .. } | Decision::Deny { .. } => Some(Duration::ZERO),
        Decision::Unhealthy { .. } => Some(guard::health::WAIT_MAX.min(timeout)),
        Decision::Unread { .. } => Some(guard::health::READING_WAIT_MAX.min(timeout)),
        Decision::Wait { .. } => Some(timeout),
        Decision::Allow | Decision::Recheck(_) => None,
    };
    if let Some((patience, reason)) = patience.zip(decision.reason()) {
        let is_over = !is_resting && view.now.since(ready.max(view.led_since)) >= patience;
        return if is_over { fail(reason.to_owned()) } else { None };
    }
    if view.now.since(ready) >= timeout {
        let last = match &work.state {
            WorkState::Backoff { reason, .. } => format!(": {reason}"),
            WorkState::Waiting
            | WorkState::Open
            | WorkState::Done
            | WorkState::Skipped { .. }
            | WorkState::Failed { .. } => String::new(),
        };
        return fail(format!("not done within {} s{last}", timeout.as_secs()));
    }
    if is_resting {
        return None;
    }
    if work.intents.len() >= INTENTS_MAX {
        return fail(format!("{INTENTS_MAX} intents without success"));
    }
    let unproven = |old: &Authority| old.state.may_write();
    if step.action == Action::Grant
        && service.manifest.fence.is_leased()
        && service.authority.get(&run.plan.from).is_some_and(unproven)
        && !crate::policy::progress::consent::consented(run, view.now)
    {
        return None;
    }
    let leased = service.manifest.fence.is_leased();
    if step.action == Action::Grant && !leased && was_given_up(run) && consents_missing(run, view.now) > 0 {
        return fail(format!("the consent to give up {} is no longer valid", run.plan.from));
    }
    if step.action == Action::Grant {
        let is_there = |agent: &AgentPresence| {
            agent.region == run.plan.to && view.now.since(agent.last_heard) < view.agent_silence
        };
        let is_held_back = !view.agents.values().any(is_there)
            && view.now.since(ready) < GRANT_HELD_BACK
            && has_next_standby(service, run);
        return (!is_held_back).then(|| Command::Grant { run: run.id.clone(), step: step.id.clone() });
    }
    match choose_agent(step, work, view, may_act) {
        Some(_) if decision != Decision::Allow => {
            Some(Command::Recheck { run: run.id.clone(), step: step.id.clone(), direction })
        }
        Some(agent) => Some(Command::OpenIntent { run: run.id.clone(), step: step.id.clone(), direction, agent }),
        None if is_deserted(ready) => fail(without_agents(&step.region)),
        None => None,
    }
}

/// Retries the fence of a region that may still accept writes, without limit, whenever one of its agents is connected.
fn closes_again(run: &Run, step: &Step, work: &Work, view: &View) -> Option<Command> {
    if matches!(&work.state, WorkState::Backoff { until, .. } if *until > view.now) {
        return None;
    }
    let agent = choose_agent(step, work, view, |_| true)?;
    Some(Command::OpenIntent { run: run.id.clone(), step: step.id.clone(), direction: Direction::Forward, agent })
}

/// Until when calls of an older generation can still arrive at the action's resource.
fn waited_out(service: &Service, action: &Action, region: &RegionId, generation: Generation) -> Option<Timestamp> {
    let resource = action.resource(region);
    let bars = |call: &&OpenCall| action.mutates() && call.bars(&resource, generation);
    service.open_calls.iter().filter(bars).map(|call| call.until).max()
}

/// Whether the step fails as soon as its region is known to have no agent.
pub(crate) fn fails_without_agents(service: &Service, run: &Run, step: &Step, direction: Direction) -> bool {
    is_moot_without_agents(run, step, direction) && !closes_automatically(service, run)
}

/// Whether the old region's write authority is ending and its fences need no agent, so that waiting proves it closed.
fn closes_automatically(service: &Service, run: &Run) -> bool {
    let authority = service.authority.get(&run.plan.from);
    let ending = authority.is_some_and(|old| matches!(old.state, AuthorityState::Ending { .. }));
    ending && service.manifest.fence.closes_without_agents()
}

/// The region that is being left may be dead: waiting out its fence's whole timeout would only prolong the outage,
/// since without its agents nothing but consent can close it. The same holds for the target that an aborted run reads again.
fn is_moot_without_agents(run: &Run, step: &Step, direction: Direction) -> bool {
    let leaves = run.plan.from != run.plan.to && run.plan.kind != PlanKind::Procedure;
    (direction == Direction::Forward && step.region == run.plan.from && leaves) || step.is_recheck(direction)
}

/// The least loaded agent of the region that was heard recently. After an unknown outcome, prefers a different agent.
fn choose_agent(step: &Step, work: &Work, view: &View, may_act: impl Fn(&AgentId) -> bool) -> Option<AgentId> {
    let avoid = work
        .intents
        .last()
        .filter(|intent| intent.outcome.as_ref().is_some_and(|outcome| outcome.result == OutcomeResult::Unknown))
        .map(|intent| &intent.agent);
    view.agents
        .iter()
        .filter(|(id, agent)| agent.region == step.region && may_act(id))
        .filter(|(_, agent)| view.now.since(agent.last_heard) < view.agent_silence)
        .min_by_key(|(id, agent)| (Some(*id) == avoid, agent.load, *id))
        .map(|(id, _)| id.clone())
}

/// Until when calls of an older generation bar the step in this direction.
pub(crate) fn barred_until(service: &Service, run: &Run, step: &Step, direction: Direction) -> Option<Timestamp> {
    let action = step.action_in(direction)?;
    waited_out(service, action, &step.region, service.intent_generation(run, direction))
}

/// Until when the step waits because older calls bar another step of the write pause.
fn postponed_until(service: &Service, run: &Run, step: &Step, now: Timestamp) -> Option<Timestamp> {
    write_pause::awaited_by(service, run, step, now).map(|call| call.until)
}

/// When a ready step times out, which holds its run.
pub(crate) fn deadline(fleet: &Fleet, service: &Service, run: &Run, step: &Step, direction: Direction) -> Timestamp {
    let ready = run.work(&step.id, direction).map(|work| ready_at(run, step, direction, work)).unwrap_or_default();
    let barred = barred_until(service, run, step, direction);
    let barred = barred.max(postponed_until(service, run, step, fleet.now)).unwrap_or_default();
    ready.max(barred).max(fleet.thawed_at(run).unwrap_or_default()).plus(step.timeout_in(direction))
}

/// When a wait step can end at the earliest. With gates, only time in which they pass counts.
pub(crate) fn wait_ends_at(manifest: &Manifest, run: &Run, step: &Step, now: Timestamp) -> Option<Timestamp> {
    let (lasting, work) = (timing::soak(manifest, run, step)?.lasting, run.work(&step.id, Direction::Forward)?);
    Some(match timing::has_timer(run, step) {
        true => now.plus(work.soak.left(lasting, now)),
        false => ready_at(run, step, Direction::Forward, work).plus(lasting),
    })
}

/// The time from which the step's timeout counts.
pub(crate) fn ready_at(run: &Run, step: &Step, direction: Direction, work: &Work) -> Timestamp {
    if let Some(started) = work.started_at {
        return started;
    }
    let begun = match (direction, &run.unwind) {
        (Direction::Undo, Some(unwind)) => unwind.at,
        (Direction::Undo | Direction::Forward, _) => run.started_at,
    };
    let ends = run.plan.steps.iter().filter_map(|other| {
        let ended = run.work(&other.id, direction).and_then(|work| work.ended_at);
        match direction {
            Direction::Forward => ended.filter(|_| step.after.contains(&other.id)),
            // An undo also waits for steps that were still in progress when the run was aborted.
            Direction::Undo => {
                let forward = run.work(&other.id, Direction::Forward);
                ended.max(forward.and_then(|work| work.intents.last()?.closed_at))
            }
        }
    });
    ends.fold(begun, Timestamp::max)
}

fn evidence(run: &Run, of: &Step) -> BTreeMap<StepId, String> {
    let mut evidence = BTreeMap::new();
    // If a fence was read again and then given up, its first result proves nothing any more.
    let is_given_up = |id: &StepId, work: &Work| {
        matches!(work.state, WorkState::Skipped { .. })
            && run.plan.step(id).is_some_and(|step| step.action.role().closes())
    };
    for (id, step) in run.steps.iter().filter(|(id, step)| run.unwind.is_some() || !is_given_up(id, &step.forward)) {
        let done = step.forward.intents.iter().rev().find_map(|intent| {
            let outcome = intent.outcome.as_ref()?;
            (outcome.result == OutcomeResult::Done).then(|| outcome.read_back.clone())
        });
        if let Some(read_back) = done {
            evidence.insert(id.clone(), read_back);
        }
    }
    // Notifications also state the loss.
    if let (Action::SnsNotify { .. }, Ok(key)) = (&of.action, StepId::new(NOTICE_LOSS)) {
        evidence.insert(key, loss_in_words(run));
    }
    evidence
}

fn loss_in_words(run: &Run) -> String {
    let measured = run.measured.as_ref().map_or_else(|| "not yet".to_owned(), MeasuredLoss::in_words);
    format!("Expected loss: {}.\nMeasured loss: {measured}.", run.loss.in_words())
}
