//! What the leader should propose next, and what an agent is offered. Pure: the driver in the coordinator is its shell.
//!
//! `next` starts from the full replicated state each time, so a new leader continues where the old one stopped and a
//! lost trigger costs nothing. Every command that it returns is checked again when it is applied: proposing one twice,
//! or one that has become wrong, changes nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::lease::FenceProof;
use crate::manifest::Manifest;
use crate::model::ids::{AgentId, Generation, IntentSeq, RegionId, RunId, ServiceId, StepId, Token};
use crate::model::time::Timestamp;
use crate::plan::job::{Job, NOTIFICATION_LOSS};
use crate::plan::{Action, Direction, PlanKind, Step, StepRole, TargetSystem};
use crate::policy::guard::{self, GuardDecision, GuardHealth};
use crate::policy::progress::approvals::loss_approvals_missing;
use crate::policy::progress::fence::{is_fenced_by_promotion, may_defer_fence, unanswered_fence, was_fence_skipped};
use crate::policy::progress::standby::has_next_standby;
use crate::policy::progress::{is_gated, predecessors_settled, timing, write_pause};
use crate::state::health::HealthStatus;
use crate::state::run::{
    ExecutionState, INTENTS_MAX, Intent, MeasuredLoss, Outcome, OutcomeResult, RequiredAction, Run, RunCause, RunState,
    StepExecution,
};
use crate::state::{Authority, AuthorityState, ClusterState, Command, OpenCall, Service};

pub mod child_runs;
pub mod first_change;
pub mod procedures;
pub mod switchover_rollback;

/// A target without a connected agent is not given write authority for this long, if there is another standby: the leader needs a
/// few seconds to see that the target is lost, and after the grant the run can only go forward.
const GRANT_DELAY_MAX: Duration = Duration::from_secs(30);

/// How soon to recheck the health of a region that a step depends on.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// An automatic failover to a synchronous standby defers its fence if the old region's agents have missed two pings.
/// Safety does not depend on this time.
const SYNCHRONOUS_SILENCE: Duration = Duration::from_secs(2);

/// The leader's soft state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderView {
    pub now: Timestamp,
    /// Agents with a session on this leader.
    pub agents: BTreeMap<AgentId, AgentPresence>,
    /// After this much silence, an agent's permission to call has expired and its open intents count as unknown.
    pub agent_timeout: Duration,
    /// When this leader took over. It knows nothing about the agents before that time.
    pub leader_since: Timestamp,
    /// This leader's health status of the active region of each service whose automatic run has changed nothing yet.
    pub active_health: BTreeMap<ServiceId, HealthStatus>,
    /// The health of the regions of each service that has a run, for the guard.
    pub health: BTreeMap<ServiceId, GuardHealth>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentPresence {
    pub region: RegionId,
    pub last_seen: Timestamp,
    /// The number of open intents that the agent has.
    pub load: u32,
}

impl LeaderView {
    /// When the agent of an open intent may last have had permission to call. Contact in an earlier term of this leader
    /// does not count, because another leader may have given permissions since.
    fn last_seen(&self, intent: &Intent) -> Timestamp {
        let last_seen = self.agents.get(&intent.agent).map(|agent| agent.last_seen);
        let last_seen = last_seen.filter(|last_seen| *last_seen >= self.leader_since);
        last_seen.unwrap_or(self.leader_since.max(intent.opened_at))
    }
}

/// All commands that are due now, at most one for each step.
pub fn next(cluster: &ClusterState, view: &LeaderView) -> Vec<Command> {
    let mut commands = Vec::new();
    for (service, run) in cluster.live_runs() {
        commands.extend(expire_intents(run, view));
        if let Some(rollback) =
            switchover_rollback::due(run, view.now).filter(|_| cluster.halt_reason(run, view.now).is_none())
        {
            commands.push(rollback);
            continue;
        }
        if fence_deferred_at(service, run, view).is_some_and(|at| at <= view.now)
            && cluster.halt_reason(run, view.now).is_none()
        {
            let (run, region) = (run.id.clone(), run.plan.from.clone());
            commands.push(Command::ProveFenced { run, region, proof: FenceProof::Synchronous });
            continue;
        }
        commands.extend(retry_fence_on_reconnect(run, view));
        let moving = matches!(run.state, RunState::Running | RunState::RollingBack) || run.only_awaits_approval();
        if !moving || cluster.halt_reason(run, view.now).is_some() {
            continue;
        }
        if let Some(abort) = first_change::abort_if_recovered(service, run, view) {
            commands.push(abort);
            continue;
        }
        commands.extend(fail_unanswered_dns_checks(run, view));
        commands.extend(due_steps(cluster, service, run, view));
    }
    commands
}

/// When `next` should be called again if no event occurs before.
pub fn next_wakeup(cluster: &ClusterState, view: &LeaderView) -> Option<Timestamp> {
    let mut times = Vec::new();
    for (service, run) in cluster.live_runs() {
        times.extend(run.open_intents().map(|(_, _, intent)| view.last_seen(intent).plus(view.agent_timeout)));
        // The steps of a workflow have no timeouts.
        if run.paused.is_some() || run.plan.workflow.is_some() {
            continue;
        }
        times.extend(switchover_rollback::deadline(run));
        times.extend(fence_deferred_at(service, run, view));
        if unanswered_dns_checks(run).next().is_some() {
            times.push(unreachable_at(&run.plan.from, view));
        }
        if first_change::is_pending(service, run) && cluster.halt_reason(run, view.now).is_none() {
            times.push(view.now.plus(RECHECK_INTERVAL));
        }
        let freeze_end = cluster.freeze_end(run);
        times.extend(freeze_end);
        for (step, direction, work) in candidates(cluster, run) {
            let ready = ready_at(run, step, direction, work).max(freeze_end.unwrap_or_default());
            times.push(deadline(cluster, service, run, step, direction));
            if matches!(
                decide(cluster, run, step, direction, view),
                GuardDecision::Unhealthy { .. } | GuardDecision::AwaitDnsCheck { .. }
            ) {
                times.push(view.now.plus(RECHECK_INTERVAL));
            }
            if step.action == Action::Grant && has_next_standby(service, run) {
                times.push(ready.plus(GRANT_DELAY_MAX));
            }
            times.push(ready.max(view.leader_since).plus(view.agent_timeout));
            if let ExecutionState::Backoff { until, .. } = &work.state {
                times.push(*until);
            }
        }
        times.extend(service.open_calls.iter().map(|call| call.until));
    }
    // `next` has already handled times in the past, so only future ones count.
    times.into_iter().filter(|time| *time > view.now).min()
}

/// The job to offer to the agent of an open intent, or `None` if the intent is no longer open.
pub fn job(cluster: &ClusterState, run: &RunId, step: &StepId, direction: Direction, now: Timestamp) -> Option<Job> {
    let run = cluster.runs.get(run)?;
    let work = run.work(step, direction)?;
    let intent = work.open_intent()?;
    let step = run.plan.step(step)?;
    let action = step.action_in(direction)?.clone();
    let freeze_end = cluster.freeze_end(run).unwrap_or_default();
    let service = cluster.services.get(&run.plan.service)?;
    let late_calls_end = late_calls_expire_at(service, &action, &step.region, intent.generation);
    let late_calls_end = late_calls_end.max(postponed_until(service, run, step, now)).unwrap_or_default();
    // A step that is retried without limit gets its full timeout for each attempt.
    let started = work.started_at.filter(|_| !run.retries_forever(direction)).unwrap_or(intent.opened_at);
    let elapsed = now.since(started.max(freeze_end).max(late_calls_end));
    let mut evidence = evidence(run, step);
    // An agent gets a step that it has declined only when no other agent is left.
    if work.is_declined_by(&intent.agent) {
        evidence.insert(step.id.clone(), crate::model::step_output::OTHER_HOST.to_owned());
    }
    Some(Job {
        service: run.plan.service.clone(),
        run: run.id.clone(),
        step: step.id.clone(),
        direction,
        token: Token { generation: intent.generation, intent: intent.seq },
        key: intent.key.clone(),
        region: step.region.clone(),
        action,
        time_left: step.timeout_in(direction).saturating_sub(elapsed),
        retry: step.retry,
        maybe_sent_since: if step.action.system() == TargetSystem::Program {
            work.outcome_unknown_since()
        } else {
            work.maybe_sent_since()
        },
        mesh_time: Some(now),
        retried_by_person: work.retried_by_person(),
        evidence,
    })
}

/// Open intents that their agents are asked to give up. These are intents that only delay the end of their run: people
/// approved continuing without them and all else is done, but a run ends only when none of its calls can start any
/// more. Also included are intents that run a command or watch clients in an aborted run: they can take long, and no
/// earlier step is undone until they end. So are commands that the guard no longer allows.
pub fn cancellable_intents(cluster: &ClusterState) -> Vec<(ServiceId, AgentId, IntentSeq)> {
    let is_finished =
        |work: &StepExecution| matches!(work.state, ExecutionState::Done | ExecutionState::Skipped { .. });
    // Watching clients takes minutes. An abandoned step must not keep the service from counting as moved meanwhile.
    let settled = |run: &&Run| {
        let mut steps = run.plan.steps.iter().filter(|step| !run.plan.is_post_move(step));
        run.state == RunState::Running
            && steps.all(|step| run.work(&step.id, Direction::Forward).is_some_and(is_finished))
    };
    // Another run has ended these runs, and their agents may not know that yet.
    let may_have_open_intents = |run: &&Run| {
        run.plan.kind != PlanKind::Procedure
            && (run.plan.kind != PlanKind::Fence || matches!(run.state, RunState::Refused { .. }))
    };
    let overridden = cluster.runs.values().filter(|run| run.state.is_terminal()).filter(may_have_open_intents);
    let runs = cluster.live_runs().map(|(_, run)| run).filter(settled).chain(overridden);
    let open = runs.flat_map(|run| {
        let abandoned = run.open_intents().filter(move |(step, direction, _)| {
            run.state.is_terminal() || run.work(&step.id, *direction).is_some_and(is_finished)
        });
        abandoned.map(|(_, _, intent)| (run.plan.service.clone(), intent))
    });
    let aborted = cluster.live_runs().map(|(_, run)| run).filter(|run| run.rollback.is_some());
    let commands = aborted.flat_map(|run| {
        let is_long_running =
            |step: &Step| step.action.system() == TargetSystem::Program || step.action.role() == StepRole::Drain;
        let forward = run
            .open_intents()
            .filter(move |(step, direction, _)| *direction == Direction::Forward && is_long_running(step));
        forward.map(|(_, _, intent)| (run.plan.service.clone(), intent))
    });
    let denied = cluster.live_runs().flat_map(|(_, run)| {
        let is_denied = move |step: &Step, direction| {
            step.action.system() == TargetSystem::Program
                && guard::check(cluster, run, step, direction, cluster.now, None).is_final()
        };
        let open = run.open_intents().filter(move |(step, direction, _)| is_denied(step, *direction));
        open.map(|(_, _, intent)| (run.plan.service.clone(), intent))
    });
    open.chain(commands).chain(denied).map(|(service, intent)| (service, intent.agent.clone(), intent.seq)).collect()
}

/// Intents whose agent has been silent long enough that it can no longer start a call.
fn expire_intents(run: &Run, view: &LeaderView) -> Vec<Command> {
    let mut commands = Vec::new();
    for (step, direction, intent) in run.open_intents() {
        let silence = view.now.since(view.last_seen(intent));
        if silence < view.agent_timeout {
            continue;
        }
        let outcome = Outcome {
            result: OutcomeResult::Unknown,
            detail: format!("{} has not answered for {} s", intent.agent, silence.as_secs()),
            read_back: String::new(),
            before: String::new(),
            calls: 0,
            provider_wait: Duration::ZERO,
        };
        commands.push(Command::FinishIntent {
            run: run.id.clone(),
            step: step.id.clone(),
            direction,
            seq: intent.seq,
            outcome,
        });
    }
    commands
}

/// The steps that check a DNS name and get no answer from its provider, in a run that leaves a region.
fn unanswered_dns_checks(run: &Run) -> impl Iterator<Item = &Step> {
    let leaves = run.plan.from != run.plan.to;
    let steps = run.plan.steps.iter().filter(move |step| leaves && step.action.is_dns_preflight());
    steps.filter(|step| run.work(&step.id, Direction::Forward).is_some_and(StepExecution::is_unanswered))
}

/// When the region will have been silent for long enough to count as lost.
fn unreachable_at(region: &RegionId, view: &LeaderView) -> Timestamp {
    let last_seen = view.agents.values().filter(|agent| agent.region == *region).map(|agent| agent.last_seen);
    last_seen.max().unwrap_or_default().max(view.leader_since).plus(view.agent_timeout)
}

/// When a failover to the synchronous standby continues without its fence. A fence that works is awaited, since it also
/// saves the unconfirmed commits.
fn fence_deferred_at(service: &Service, run: &Run, view: &LeaderView) -> Option<Timestamp> {
    if !may_defer_fence(service, run) || !first_change::is_due(service, run, view) {
        return None;
    }
    let has_failed = matches!(run.state, RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. });
    let last_seen = view.agents.values().filter(|agent| agent.region == run.plan.from).map(|agent| agent.last_seen);
    Some(match run.cause {
        _ if has_failed || unanswered_fence(run).is_some() => view.now,
        RunCause::Automatic { .. } => last_seen.max().unwrap_or_default().plus(SYNCHRONOUS_SILENCE),
        RunCause::Manual | RunCause::OverrideFreeze { .. } => unreachable_at(&run.plan.from, view),
    })
}

/// Fails unanswered DNS checks if the old region is lost, since Route 53's control plane or a zone's server may be lost
/// with it. The writer moves now, and the records can be changed later. If no region is lost, the run is blocked
/// instead, so that nothing is fenced for a move that no client would see.
fn fail_unanswered_dns_checks(run: &Run, view: &LeaderView) -> Vec<Command> {
    if unreachable_at(&run.plan.from, view) > view.now {
        return Vec::new();
    }
    let fail = |step: &Step| {
        let provider = step.action.record().map_or("the DNS provider", |name| name.routing.provider().display_name());
        let reason = format!(
            "{} does not answer, and {provider} does not either: the records are changed when it does",
            run.plan.from
        );
        Command::FailStep { run: run.id.clone(), step: step.id.clone(), direction: Direction::Forward, reason }
    };
    unanswered_dns_checks(run).map(fail).collect()
}

fn no_agents_reason(region: &RegionId) -> String {
    format!("no agent of {region} is connected")
}

/// Retries a run that is blocked because no agent of a region was connected, once one connects. The run then fences its
/// old region, and no write is lost; or it reads its target, and unfences the old region. If another step failed as
/// well, a person has to review that first.
fn retry_fence_on_reconnect(run: &Run, view: &LeaderView) -> Option<Command> {
    let RunState::Blocked { need, .. } = &run.state else { return None };
    let direction = run.direction();
    let region = match need {
        RequiredAction::LossApproval { region } if direction == Direction::Forward => region,
        RequiredAction::Decision { step } => &run.plan.step(step).filter(|step| step.is_recheck(direction))?.region,
        RequiredAction::LossApproval { .. } | RequiredAction::Approval { .. } | RequiredAction::Discard { .. } => {
            return None;
        }
    };
    let no_agents = no_agents_reason(region);
    let mut failed = run.steps.keys().filter_map(|step| match &run.work(step, direction)?.state {
        ExecutionState::Failed { reason } => Some(reason),
        ExecutionState::Waiting
        | ExecutionState::Open
        | ExecutionState::Backoff { .. }
        | ExecutionState::Done
        | ExecutionState::Skipped { .. } => None,
    });
    let was_unreachable = run.paused.is_none() && failed.all(|reason| *reason == no_agents);
    let has_reconnected =
        unreachable_at(region, view) > view.now && view.agents.values().any(|agent| agent.region == *region);
    (was_unreachable && has_reconnected).then(|| Command::Retry { run: run.id.clone(), by: "mesh".to_owned() })
}

/// The waiting steps that are ready to start in the run's current direction.
fn candidates<'f>(cluster: &ClusterState, run: &'f Run) -> Vec<(&'f Step, Direction, &'f StepExecution)> {
    let only_awaits_approval = run.only_awaits_approval();
    let direction = match run.state {
        RunState::Running => Direction::Forward,
        RunState::RollingBack => Direction::Undo,
        RunState::Blocked { .. } if only_awaits_approval => Direction::Forward,
        RunState::Blocked { .. } | RunState::Done | RunState::Compensated | RunState::Refused { .. } => {
            return Vec::new();
        }
    };
    run.plan
        .steps
        .iter()
        .filter(|step| !only_awaits_approval || step.repeat().is_some())
        .filter_map(|step| Some((step, direction, run.work(&step.id, direction)?)))
        .filter(|(step, direction, work)| {
            matches!(work.state, ExecutionState::Waiting | ExecutionState::Backoff { .. })
                && predecessors_settled(run, step, *direction)
                && !is_gated(cluster, run, step, *direction)
        })
        .collect()
}

fn due_steps(cluster: &ClusterState, service: &Service, run: &Run, view: &LeaderView) -> Vec<Command> {
    candidates(cluster, run)
        .into_iter()
        .filter_map(|(step, direction, work)| due_step(cluster, service, run, step, direction, work, view))
        .collect()
}

fn decide(cluster: &ClusterState, run: &Run, step: &Step, direction: Direction, view: &LeaderView) -> GuardDecision {
    let unknown = GuardHealth::default();
    guard::check(cluster, run, step, direction, view.now, Some(view.health.get(&run.plan.service).unwrap_or(&unknown)))
}

fn due_step(
    cluster: &ClusterState,
    service: &Service,
    run: &Run,
    step: &Step,
    direction: Direction,
    work: &StepExecution,
    view: &LeaderView,
) -> Option<Command> {
    if run.retries_forever(direction) {
        let is_allowed = decide(cluster, run, step, direction, view) == GuardDecision::Allow;
        return retry_fence(run, step, work, view).filter(|_| is_allowed);
    }
    let generation = service.intent_generation(run, direction);
    let action = step.action_in(direction)?;
    if first_change::is_change(action) && !first_change::is_due(service, run, view) {
        return None;
    }
    // A step that enables writes waits until its region may write.
    if action.enables_writes() && !service.permits_writes(&step.region, generation) {
        return None;
    }
    if let Action::Wait { duration, .. } = &step.action {
        // If the wait has gates, the leader evaluates them and ends the wait elsewhere.
        let has_elapsed =
            !timing::has_timer(run, step) && ready_at(run, step, direction, work).plus(*duration) <= view.now;
        return has_elapsed.then(|| Command::FinishWait { run: run.id.clone(), step: step.id.clone() });
    }
    // Nothing to propose: the commit that makes a question due blocks the run, and the leader starts other runs
    // separately.
    if step.action.role() == StepRole::Pause {
        return None;
    }
    let fail =
        |reason: String| Some(Command::FailStep { run: run.id.clone(), step: step.id.clone(), direction, reason });
    let may_act = |agent: &AgentId| !action.enables_writes() || service.may_lease(agent);
    let is_unreachable = |since: Timestamp| {
        fails_without_agents(service, run, step, direction)
            && view.now.since(since.max(view.leader_since)) >= view.agent_timeout
    };
    // The step's timeout excludes the wait for calls of an older generation to expire, and the time of a freeze.
    let late_calls_end = late_calls_expire_at(service, action, &step.region, generation)
        .max(postponed_until(service, run, step, view.now));
    let ready = ready_at(run, step, direction, work).max(cluster.freeze_end(run).unwrap_or_default());
    if late_calls_end.is_some_and(|until| until > view.now) {
        // If no agent could carry out the step after the wait, fail it now so that people can decide.
        let has_no_agent = is_unreachable(ready) && choose_agent(run, step, work, view, may_act).is_none();
        return if has_no_agent { fail(no_agents_reason(&step.region)) } else { None };
    }
    let ready = ready.max(late_calls_end.unwrap_or_default());
    let timeout = step.timeout_in(direction);
    let is_backing_off = matches!(&work.state, ExecutionState::Backoff { until, .. } if *until > view.now);
    let decision = decide(cluster, run, step, direction, view);
    let wait_limit = match &decision {
        GuardDecision::OnlyCopy { .. } | GuardDecision::Deny { .. } => Some(Duration::ZERO),
        GuardDecision::Unhealthy { .. } => Some(guard::health::WAIT_MAX.min(timeout)),
        GuardDecision::AwaitDnsCheck { .. } => Some(guard::health::READING_WAIT_MAX.min(timeout)),
        GuardDecision::Wait { .. } => Some(timeout),
        GuardDecision::Allow | GuardDecision::Recheck(_) => None,
    };
    if let Some((wait_limit, reason)) = wait_limit.zip(decision.reason()) {
        let has_timed_out = !is_backing_off && view.now.since(ready.max(view.leader_since)) >= wait_limit;
        return if has_timed_out { fail(reason.to_owned()) } else { None };
    }
    if view.now.since(ready) >= timeout {
        let last = match &work.state {
            ExecutionState::Backoff { reason, .. } => format!(": {reason}"),
            ExecutionState::Waiting
            | ExecutionState::Open
            | ExecutionState::Done
            | ExecutionState::Skipped { .. }
            | ExecutionState::Failed { .. } => String::new(),
        };
        return fail(format!("not done within {} s{last}", timeout.as_secs()));
    }
    if is_backing_off {
        return None;
    }
    if work.intents.len() >= INTENTS_MAX {
        return fail(format!("{INTENTS_MAX} intents without success"));
    }
    let unproven = |old: &Authority| old.state.may_write();
    if step.action == Action::Grant
        && service.manifest.fence.is_leased()
        && service.authority.get(&run.plan.from).is_some_and(unproven)
        && !crate::policy::progress::approvals::is_loss_approved(run, view.now)
    {
        return None;
    }
    let has_proof = service.manifest.fence.is_leased() || is_fenced_by_promotion(service, run);
    if step.action == Action::Grant && !has_proof && was_fence_skipped(run) && loss_approvals_missing(run, view.now) > 0
    {
        return fail(format!("the data-loss approval for {} is no longer valid", run.plan.from));
    }
    if step.action == Action::Grant {
        let is_connected =
            |agent: &AgentPresence| agent.region == run.plan.to && view.now.since(agent.last_seen) < view.agent_timeout;
        let is_delayed = !view.agents.values().any(is_connected)
            && view.now.since(ready) < GRANT_DELAY_MAX
            && has_next_standby(service, run);
        return (!is_delayed).then(|| Command::Grant { run: run.id.clone(), step: step.id.clone() });
    }
    match choose_agent(run, step, work, view, may_act) {
        Some(_) if decision != GuardDecision::Allow => {
            Some(Command::Recheck { run: run.id.clone(), step: step.id.clone(), direction })
        }
        Some(agent) => Some(Command::OpenIntent { run: run.id.clone(), step: step.id.clone(), direction, agent }),
        None if is_unreachable(ready) => fail(no_agents_reason(&step.region)),
        None => None,
    }
}

/// Retries the fence of a region that may still accept writes, without limit, whenever one of its agents is connected.
fn retry_fence(run: &Run, step: &Step, work: &StepExecution, view: &LeaderView) -> Option<Command> {
    if matches!(&work.state, ExecutionState::Backoff { until, .. } if *until > view.now) {
        return None;
    }
    let agent = choose_agent(run, step, work, view, |_| true)?;
    Some(Command::OpenIntent { run: run.id.clone(), step: step.id.clone(), direction: Direction::Forward, agent })
}

/// Until when calls of an older generation can still arrive at the action's resource.
fn late_calls_expire_at(
    service: &Service,
    action: &Action,
    region: &RegionId,
    generation: Generation,
) -> Option<Timestamp> {
    let resource = action.resource(region);
    let blocks = |call: &&OpenCall| action.mutates() && call.blocks(&resource, generation);
    service.open_calls.iter().filter(blocks).map(|call| call.until).max()
}

/// Whether the step fails as soon as its region is known to have no agent.
pub(crate) fn fails_without_agents(service: &Service, run: &Run, step: &Step, direction: Direction) -> bool {
    region_may_be_lost(run, step, direction) && !is_self_fencing(service, run)
}

/// Whether the old region's write authority is ending and its fences need no agent, so that waiting proves it fenced.
fn is_self_fencing(service: &Service, run: &Run) -> bool {
    let authority = service.authority.get(&run.plan.from);
    let is_revoking = authority.is_some_and(|old| matches!(old.state, AuthorityState::Revoking { .. }));
    is_revoking && service.manifest.fence.is_self_fencing()
}

/// The source region may be down. Without its agents only a data-loss approval lets the run continue, so waiting for
/// the fence's whole timeout would prolong the outage. The same applies to the target that an aborted run reads again.
fn region_may_be_lost(run: &Run, step: &Step, direction: Direction) -> bool {
    let leaves = run.plan.from != run.plan.to && run.plan.kind != PlanKind::Procedure;
    (direction == Direction::Forward && step.region == run.plan.from && leaves) || step.is_recheck(direction)
}

/// The least loaded agent of the region that was seen recently. After an unknown outcome, prefers a different agent.
/// A step that needs the resource's host goes to the agent that has checked that host, or else to each agent in turn.
fn choose_agent(
    run: &Run,
    step: &Step,
    work: &StepExecution,
    view: &LeaderView,
    may_act: impl Fn(&AgentId) -> bool,
) -> Option<AgentId> {
    let avoid = work
        .intents
        .last()
        .filter(|intent| intent.outcome.as_ref().is_some_and(|outcome| outcome.result == OutcomeResult::Unknown))
        .map(|intent| &intent.agent);
    let host = host_agent(run, step);
    view.agents
        .iter()
        .filter(|(id, agent)| agent.region == step.region && may_act(id))
        .filter(|(_, agent)| view.now.since(agent.last_seen) < view.agent_timeout)
        .min_by_key(|(id, agent)| (work.is_declined_by(id), Some(*id) == avoid, Some(*id) != host, agent.load, *id))
        .map(|(id, _)| id.clone())
}

/// The agent whose preflight check has shown that it runs on the host that this step needs.
fn host_agent<'r>(run: &'r Run, step: &Step) -> Option<&'r AgentId> {
    let host_of = |step: &Step| step.action.properties().needs_host.then(|| step.action.resource(&step.region));
    let host = host_of(step)?;
    let is_check = |other: &&Step| other.action.role() == StepRole::Preflight && host_of(other).as_ref() == Some(&host);
    let check = run.work(&run.plan.steps.iter().find(is_check)?.id, Direction::Forward)?;
    check.intents.last().filter(|_| check.state == ExecutionState::Done).map(|intent| &intent.agent)
}

/// Until when calls of an older generation block the step in this direction.
pub(crate) fn blocked_until(service: &Service, run: &Run, step: &Step, direction: Direction) -> Option<Timestamp> {
    let action = step.action_in(direction)?;
    late_calls_expire_at(service, action, &step.region, service.intent_generation(run, direction))
}

/// Until when the step waits because older calls block another step of the write pause.
fn postponed_until(service: &Service, run: &Run, step: &Step, now: Timestamp) -> Option<Timestamp> {
    write_pause::awaited_by(service, run, step, now).map(|call| call.until)
}

/// When a ready step times out, which blocks its run.
pub(crate) fn deadline(
    cluster: &ClusterState,
    service: &Service,
    run: &Run,
    step: &Step,
    direction: Direction,
) -> Timestamp {
    let ready = run.work(&step.id, direction).map(|work| ready_at(run, step, direction, work)).unwrap_or_default();
    let blocked = blocked_until(service, run, step, direction);
    let blocked = blocked.max(postponed_until(service, run, step, cluster.now)).unwrap_or_default();
    ready.max(blocked).max(cluster.freeze_end(run).unwrap_or_default()).plus(step.timeout_in(direction))
}

/// When a wait step can end at the earliest. With gates, only time in which they pass counts.
pub(crate) fn wait_ends_at(manifest: &Manifest, run: &Run, step: &Step, now: Timestamp) -> Option<Timestamp> {
    let (duration, work) = (timing::soak(manifest, run, step)?.duration, run.work(&step.id, Direction::Forward)?);
    Some(match timing::has_timer(run, step) {
        true => now.plus(work.soak.remaining(duration, now)),
        false => ready_at(run, step, Direction::Forward, work).plus(duration),
    })
}

/// The time from which the step's timeout counts.
pub(crate) fn ready_at(run: &Run, step: &Step, direction: Direction, work: &StepExecution) -> Timestamp {
    if let Some(started) = work.started_at {
        return started;
    }
    let started_at = match (direction, &run.rollback) {
        (Direction::Undo, Some(rollback)) => rollback.at,
        (Direction::Undo | Direction::Forward, _) => run.started_at,
    };
    let ends = run.plan.steps.iter().filter_map(|other| {
        let ended = run.work(&other.id, direction).and_then(|work| work.ended_at);
        match direction {
            Direction::Forward => ended.filter(|_| step.after.contains(&other.id)),
            // An undo also waits for steps that were still in progress when the run was aborted.
            Direction::Undo => {
                let forward = run.work(&other.id, Direction::Forward);
                ended.max(forward.and_then(|work| work.intents.last()?.finished_at))
            }
        }
    });
    ends.fold(started_at, Timestamp::max)
}

fn evidence(run: &Run, current_step: &Step) -> BTreeMap<StepId, String> {
    let mut evidence = BTreeMap::new();
    // If a fence was read again and then given up, its first result proves nothing any more.
    let is_skipped_fence = |id: &StepId, work: &StepExecution| {
        matches!(work.state, ExecutionState::Skipped { .. })
            && run.plan.step(id).is_some_and(|step| step.action.role().is_fence_proof())
    };
    for (id, step) in
        run.steps.iter().filter(|(id, step)| run.rollback.is_some() || !is_skipped_fence(id, &step.forward))
    {
        let done = step.forward.intents.iter().rev().find_map(|intent| {
            let outcome = intent.outcome.as_ref()?;
            (outcome.result == OutcomeResult::Done).then(|| outcome.read_back.clone())
        });
        if let Some(read_back) = done {
            evidence.insert(id.clone(), read_back);
        }
    }
    // Notifications also state the loss.
    if let (Action::SnsNotify { .. }, Ok(key)) = (&current_step.action, StepId::new(NOTIFICATION_LOSS)) {
        evidence.insert(key, describe_loss(run));
    }
    evidence
}

fn describe_loss(run: &Run) -> String {
    let measured = run.measured_loss.as_ref().map_or_else(|| "not yet".to_owned(), MeasuredLoss::describe);
    format!("Expected loss: {}.\nMeasured loss: {measured}.", run.loss.describe())
}
