//! Steps that are due but make no progress: the cause, when the wait began, its limit, and what happens then.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::controller::engine;
use crate::health::OBSERVER_TIMEOUT;
use crate::manifest::steps::Soak;
use crate::model::ids::StepId;
use crate::model::text::{excerpt, format_duration};
use crate::model::time::{Timestamp, countdown};
use crate::plan::{Action, Direction, Step};
use crate::policy::progress::approvals::loss_approvals_missing;
use crate::policy::progress::fence::fences_source;
use crate::policy::progress::{predecessors_settled, timing, write_pause};
use crate::state::run::{ExecutionState, OutcomeResult, Run, RunState, Stall, StallKind, StepExecution};
use crate::state::{AuthorityState, ClusterState, Service};

/// The leader gives a due step to an agent within milliseconds: one that waits longer lacks an agent.
const ASSIGNED_WITHIN: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitingStep {
    pub step: StepId,
    pub direction: Direction,
    /// A sentence without its full stop.
    pub reason: String,
    pub since: Timestamp,
    /// When the wait ends, whatever happens. None: only an event ends it.
    pub until: Option<Timestamp>,
    pub on_timeout: TimeoutAction,
}

/// What happens at `until`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TimeoutAction {
    /// The step continues.
    #[default]
    Continue,
    /// The run is blocked until this number of additional people approve the loss. They can sign now.
    NeedsLossApproval { people: u32 },
    /// The run is blocked until a person decides.
    NeedsDecision,
}

impl WaitingStep {
    /// `us-east-1 does not answer. In 4:10 this run will need 2 approvals. Sign now: meshctl run approve shop-g1`
    pub fn describe(&self, run: &crate::model::ids::RunId, now: Timestamp) -> String {
        let remaining =
            self.until.map(|until| until.since(now)).filter(|remaining| !remaining.is_zero()).map(countdown);
        let on_timeout = match (self.on_timeout, remaining) {
            (TimeoutAction::Continue, Some(remaining)) => format!(" It continues in {remaining} at the latest."),
            (TimeoutAction::NeedsLossApproval { people }, remaining) => {
                let when = remaining.map_or_else(|| "Now".to_owned(), |remaining| format!("In {remaining}"));
                let approvals = approvals(people);
                format!(" {when} this run will need {approvals}. Sign now: `meshctl run approve {run}`")
            }
            (TimeoutAction::NeedsDecision, Some(remaining)) => {
                format!(" If it takes longer than another {remaining}, the run is blocked until a person decides.")
            }
            (TimeoutAction::Continue | TimeoutAction::NeedsDecision, None) => String::new(),
        };
        format!("{}.{on_timeout}", self.reason)
    }
}

/// `two approvals`, `one more approval`: a run never needs another number.
pub(super) fn approvals(people: u32) -> String {
    match people {
        1 => "one more approval".to_owned(),
        2 => "two approvals".to_owned(),
        more => format!("{more} approvals"),
    }
}

/// In plan order. Empty for a run that is blocked or has ended.
pub fn waits(cluster: &ClusterState, run: &Run, now: Timestamp) -> Vec<WaitingStep> {
    let direction = match run.state {
        RunState::Running => Direction::Forward,
        RunState::RollingBack => Direction::Undo,
        RunState::Blocked { .. } | RunState::Done | RunState::Compensated | RunState::Refused { .. } => {
            return Vec::new();
        }
    };
    let Some(service) = cluster.services.get(&run.plan.service) else { return Vec::new() };
    let due = run.plan.steps.iter().filter_map(|step| {
        let work = run.work(&step.id, direction).filter(|work| !work.state.is_settled())?;
        predecessors_settled(run, step, direction).then_some((step, work))
    });
    due.filter_map(|(step, work)| wait(cluster, service, run, step, direction, work, now)).collect()
}

fn wait(
    cluster: &ClusterState,
    service: &Service,
    run: &Run,
    step: &Step,
    direction: Direction,
    work: &StepExecution,
    now: Timestamp,
) -> Option<WaitingStep> {
    let ready = engine::ready_at(run, step, direction, work);
    let retries_forever = run.retries_forever(direction);
    let limit = (!retries_forever).then(|| engine::deadline(cluster, service, run, step, direction));
    let people = loss_approvals_missing(run, now);
    // If nothing answers, only people's approval can end the wait early. Otherwise the step may still succeed.
    let on_unreachable = match (direction == Direction::Forward && fences_source(&run.plan, step), people) {
        (true, 0) => TimeoutAction::Continue,
        (true, people) => TimeoutAction::NeedsLossApproval { people },
        (false, _) => TimeoutAction::NeedsDecision,
    };
    // Neither a fence run, which retries until it succeeds, nor a client drain ever blocks for a decision.
    let never_blocks = retries_forever || run.plan.is_post_move(step);
    let effective_action = |on_timeout: TimeoutAction| if never_blocks { TimeoutAction::Continue } else { on_timeout };
    let (reason, since, until, on_timeout) = if let Some(halt_reason) = cluster.halt_reason(run, now) {
        let freeze_end = run.paused.is_none().then(|| cluster.freeze_end(run)).flatten();
        (halt_reason, ready, freeze_end, TimeoutAction::Continue)
    } else {
        match &work.state {
            ExecutionState::Open => {
                let stall = work.stall.as_ref()?;
                let on_timeout = match stall.kind {
                    StallKind::Unanswered => on_unreachable,
                    StallKind::Pending => TimeoutAction::NeedsDecision,
                };
                (stall_message(step, stall), stall.since, limit, on_timeout)
            }
            // A repeating step that succeeded and waits for its next execution.
            ExecutionState::Backoff { .. } if step.repeat().is_some() && !last_attempt_failed(work) => return None,
            ExecutionState::Backoff { reason, .. } => {
                let failed = work.intents.last().and_then(|intent| intent.finished_at).unwrap_or(ready);
                (format!("{}; it will be retried", excerpt(reason)), failed, limit, TimeoutAction::NeedsDecision)
            }
            ExecutionState::Waiting => {
                if let Some(Soak { gates, .. }) = timing::soak(&service.manifest, run, step) {
                    let ends_at = engine::wait_ends_at(&service.manifest, run, step, now)?;
                    let is_counting = gates.is_empty() || work.soak.since.is_some();
                    let reason = match (is_counting, gates.is_empty()) {
                        (true, true) => format!("{} waits until {ends_at}", step.id),
                        (true, false) => {
                            format!("{} waits until {ends_at}, if all of its checks continue to pass", step.id)
                        }
                        (false, _) => {
                            format!(
                                "{} waits for its checks to pass, and then for {}",
                                step.id,
                                format_duration(ends_at.since(now))
                            )
                        }
                    };
                    // With gates, the end is not certain.
                    let until = gates.is_empty().then_some(ends_at);
                    return Some(WaitingStep {
                        step: step.id.clone(),
                        direction,
                        reason,
                        since: ready,
                        until,
                        on_timeout: TimeoutAction::Continue,
                    });
                }
                if matches!(step.action, Action::Approve { .. }) {
                    return None;
                }
                if let Action::ChildRun { .. } | Action::Preflight = &step.action {
                    let until = timing::window(run, &step.id).map(|(opens, _)| opens).filter(|opens| *opens > now);
                    let reason = match until {
                        Some(opens) => format!("{} is scheduled for {opens}", step.id),
                        None => engine::child_runs::blocker(cluster, service, run, &step.region, now)?,
                    };
                    return Some(WaitingStep {
                        step: step.id.clone(),
                        direction,
                        reason,
                        since: ready,
                        until,
                        on_timeout: TimeoutAction::Continue,
                    });
                }
                let (reason, until, on_timeout) = unassigned_reason(cluster, service, run, step, direction, now)
                    .or_else(|| {
                        let late = step.action != Action::Grant && now.since(ready) >= ASSIGNED_WITHIN;
                        // The engine does not wait for the whole timeout if the old region has no agent.
                        let early = engine::fails_without_agents(service, run, step, direction)
                            .then(|| ready.plus(OBSERVER_TIMEOUT));
                        let limit = limit.map(|limit| early.map_or(limit, |early| early.min(limit)));
                        late.then(|| (format!("no agent in {} has taken it", step.region), limit, on_unreachable))
                    })?;
                (reason, ready, until, on_timeout)
            }
            ExecutionState::Done | ExecutionState::Skipped { .. } | ExecutionState::Failed { .. } => return None,
        }
    };
    Some(WaitingStep {
        step: step.id.clone(),
        direction,
        reason,
        since,
        until,
        on_timeout: effective_action(on_timeout),
    })
}

fn last_attempt_failed(work: &StepExecution) -> bool {
    let last = work.intents.last().and_then(|intent| intent.outcome.as_ref());
    last.is_some_and(|outcome| outcome.result != OutcomeResult::Done)
}

fn stall_message(step: &Step, stall: &Stall) -> String {
    let reason = excerpt(&stall.reason);
    match stall.kind {
        StallKind::Unanswered => format!("{} does not answer ({reason})", step.region),
        StallKind::Pending => reason,
    }
}

/// Why the leader cannot assign a due step to an agent.
fn unassigned_reason(
    cluster: &ClusterState,
    service: &Service,
    run: &Run,
    step: &Step,
    direction: Direction,
    now: Timestamp,
) -> Option<(String, Option<Timestamp>, TimeoutAction)> {
    if direction == Direction::Forward {
        if run.awaits_promotion_approval(step) {
            return Some((
                format!("{} cannot be undone and waits for an approval", step.id),
                None,
                TimeoutAction::Continue,
            ));
        }
        if let Some((rule, first)) = crate::policy::safety::gate(cluster, run, step) {
            return Some((
                format!("safety rule {}: {} must finish first", rule.name, first.id),
                None,
                TimeoutAction::Continue,
            ));
        }
    }
    if let crate::policy::guard::GuardDecision::Wait { reason } =
        crate::policy::guard::check(cluster, run, step, direction, now, None)
    {
        return Some((reason, None, TimeoutAction::Continue));
    }
    let from = service.authority.get(&run.plan.from).map(|authority| &authority.state);
    let leased = service.manifest.fence.is_leased();
    if step.action == Action::Grant && leased && matches!(from, Some(AuthorityState::Revoking { .. })) {
        let reason = format!("waits for the lease of {} to end, or for the proof that it is fenced", run.plan.from);
        let limit = engine::deadline(cluster, service, run, step, direction);
        return Some((
            reason,
            Some(limit),
            TimeoutAction::NeedsLossApproval { people: loss_approvals_missing(run, now) },
        ));
    }
    if let Some(call) = write_pause::awaited_by(service, run, step, now).filter(|call| call.until > now) {
        let (resource, from) = (&call.resource, &run.plan.from);
        let reason = format!("a call of an earlier run may still change {resource}, so {from} is not fenced yet");
        return Some((reason, Some(call.until), TimeoutAction::Continue));
    }
    let blocked_until = engine::blocked_until(service, run, step, direction).filter(|until| *until > now);
    blocked_until.map(|until| {
        let reason = format!("a call of an earlier run may still change {}", step.action.resource(&step.region));
        (reason, Some(until), TimeoutAction::Continue)
    })
}
