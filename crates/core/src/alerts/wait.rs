//! Steps that are due but make no progress: the cause, when the wait began, its limit, and what happens then.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::controller::engine;
use crate::health::SILENCE_MAX;
use crate::manifest::steps::Soak;
use crate::model::ids::StepId;
use crate::model::text::{quoted, words};
use crate::model::time::{Timestamp, countdown};
use crate::plan::{Action, Direction, Step};
use crate::policy::progress::consent::consents_missing;
use crate::policy::progress::fence::closes_old_region;
use crate::policy::progress::{predecessors_settled, timing, write_pause};
use crate::state::run::{OutcomeResult, Run, RunState, Stall, StallKind, Work, WorkState};
use crate::state::{AuthorityState, Fleet, Service};

/// The leader gives a due step to an agent within milliseconds: one that waits longer lacks an agent.
const GIVEN_WITHIN: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wait {
    pub step: StepId,
    pub direction: Direction,
    /// A sentence without its full stop.
    pub reason: String,
    pub since: Timestamp,
    /// When the wait ends, whatever happens. None: only an event ends it.
    pub until: Option<Timestamp>,
    pub then: Then,
}

/// What happens at `until`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Then {
    /// The step continues.
    #[default]
    GoesOn,
    /// The run is held until this number of additional people consent. They can sign now.
    NeedsConsent { people: u32 },
    /// The run is held until a person decides.
    NeedsDecision,
}

impl Wait {
    /// `us-east-1 does not answer. In 4:10 this run will need 2 approvals. Sign now: meshctl run approve maip-g1`
    pub fn sentence(&self, run: &crate::model::ids::RunId, now: Timestamp) -> String {
        let left = self.until.map(|until| until.since(now)).filter(|left| !left.is_zero()).map(countdown);
        let then = match (self.then, left) {
            (Then::GoesOn, Some(left)) => format!(" It continues in {left} at the latest."),
            (Then::NeedsConsent { people }, left) => {
                let when = left.map_or_else(|| "Now".to_owned(), |left| format!("In {left}"));
                let approvals = approvals(people);
                format!(" {when} this run will need {approvals}. Sign now: `meshctl run approve {run}`")
            }
            (Then::NeedsDecision, Some(left)) => {
                format!(" If it takes longer than another {left}, the run is held and a person decides.")
            }
            (Then::GoesOn | Then::NeedsDecision, None) => String::new(),
        };
        format!("{}.{then}", self.reason)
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

/// In plan order. Empty for a run that is held or has ended.
pub fn waits(fleet: &Fleet, run: &Run, now: Timestamp) -> Vec<Wait> {
    let direction = match run.state {
        RunState::Running => Direction::Forward,
        RunState::Unwinding => Direction::Undo,
        RunState::Held { .. } | RunState::Done | RunState::Compensated | RunState::Refused { .. } => return Vec::new(),
    };
    let Some(service) = fleet.services.get(&run.plan.service) else { return Vec::new() };
    let due = run.plan.steps.iter().filter_map(|step| {
        let work = run.work(&step.id, direction).filter(|work| !work.state.is_settled())?;
        predecessors_settled(run, step, direction).then_some((step, work))
    });
    due.filter_map(|(step, work)| wait(fleet, service, run, step, direction, work, now)).collect()
}

fn wait(
    fleet: &Fleet,
    service: &Service,
    run: &Run,
    step: &Step,
    direction: Direction,
    work: &Work,
    now: Timestamp,
) -> Option<Wait> {
    let ready = engine::ready_at(run, step, direction, work);
    let endless = run.is_endless(direction);
    let limit = (!endless).then(|| engine::deadline(fleet, service, run, step, direction));
    let people = consents_missing(run, now);
    // If nothing answers, only people's consent can end the wait early. Otherwise the step may still succeed.
    let unanswered = match (direction == Direction::Forward && closes_old_region(&run.plan, step), people) {
        (true, 0) => Then::GoesOn,
        (true, people) => Then::NeedsConsent { people },
        (false, _) => Then::NeedsDecision,
    };
    // Nobody is asked about a closing run, which retries until the region is closed, or about clients, which hold no
    // run.
    let asks_nobody = endless || run.plan.follows_move(step);
    let then_of = |then: Then| if asks_nobody { Then::GoesOn } else { then };
    let (reason, since, until, then) = if let Some(halted) = fleet.halted(run, now) {
        let thaws = run.paused.is_none().then(|| fleet.thawed_at(run)).flatten();
        (halted, ready, thaws, Then::GoesOn)
    } else {
        match &work.state {
            WorkState::Open => {
                let stall = work.stall.as_ref()?;
                let then = match stall.kind {
                    StallKind::Unanswered => unanswered,
                    StallKind::Pending => Then::NeedsDecision,
                };
                (stalled(step, stall), stall.since, limit, then)
            }
            // A repeating step that succeeded and waits for its next execution.
            WorkState::Backoff { .. } if step.again().is_some() && !failed_last(work) => return None,
            WorkState::Backoff { reason, .. } => {
                let failed = work.intents.last().and_then(|intent| intent.closed_at).unwrap_or(ready);
                (format!("{}; it will be retried", quoted(reason)), failed, limit, Then::NeedsDecision)
            }
            WorkState::Waiting => {
                if let Some(Soak { gates, .. }) = timing::soak(&service.manifest, run, step) {
                    let over = engine::wait_ends_at(&service.manifest, run, step, now)?;
                    let is_counting = gates.is_empty() || work.soak.since.is_some();
                    let reason = match (is_counting, gates.is_empty()) {
                        (true, true) => format!("{} waits until {over}", step.id),
                        (true, false) => {
                            format!("{} waits until {over}, if all of its checks continue to pass", step.id)
                        }
                        (false, _) => {
                            format!("{} waits for its checks to pass, and then for {}", step.id, words(over.since(now)))
                        }
                    };
                    // With gates, the end is not certain.
                    let until = gates.is_empty().then_some(over);
                    return Some(Wait {
                        step: step.id.clone(),
                        direction,
                        reason,
                        since: ready,
                        until,
                        then: Then::GoesOn,
                    });
                }
                if matches!(step.action, Action::Approve { .. }) {
                    return None;
                }
                if let Action::OtherRun { .. } | Action::Rehearse = &step.action {
                    let until = timing::window(run, &step.id).map(|(opens, _)| opens).filter(|opens| *opens > now);
                    let reason = match until {
                        Some(opens) => format!("{} is scheduled for {opens}", step.id),
                        None => engine::starts::blocker(fleet, service, run, &step.region, now)?,
                    };
                    return Some(Wait {
                        step: step.id.clone(),
                        direction,
                        reason,
                        since: ready,
                        until,
                        then: Then::GoesOn,
                    });
                }
                let (reason, until, then) = not_given(fleet, service, run, step, direction, now).or_else(|| {
                    let late = step.action != Action::Grant && now.since(ready) >= GIVEN_WITHIN;
                    // The engine does not wait for the whole timeout if the old region has no agent.
                    let early =
                        engine::fails_without_agents(service, run, step, direction).then(|| ready.plus(SILENCE_MAX));
                    let limit = limit.map(|limit| early.map_or(limit, |early| early.min(limit)));
                    late.then(|| (format!("no agent in {} has taken it", step.region), limit, unanswered))
                })?;
                (reason, ready, until, then)
            }
            WorkState::Done | WorkState::Skipped { .. } | WorkState::Failed { .. } => return None,
        }
    };
    Some(Wait { step: step.id.clone(), direction, reason, since, until, then: then_of(then) })
}

fn failed_last(work: &Work) -> bool {
    let last = work.intents.last().and_then(|intent| intent.outcome.as_ref());
    last.is_some_and(|outcome| outcome.result != OutcomeResult::Done)
}

fn stalled(step: &Step, stall: &Stall) -> String {
    let reason = quoted(&stall.reason);
    match stall.kind {
        StallKind::Unanswered => format!("{} does not answer ({reason})", step.region),
        StallKind::Pending => reason,
    }
}

/// Why the leader cannot assign a due step to an agent.
fn not_given(
    fleet: &Fleet,
    service: &Service,
    run: &Run,
    step: &Step,
    direction: Direction,
    now: Timestamp,
) -> Option<(String, Option<Timestamp>, Then)> {
    if direction == Direction::Forward {
        if run.awaits_release(step) {
            return Some((format!("{} cannot be undone and waits for an approval", step.id), None, Then::GoesOn));
        }
        if let Some((rule, first)) = crate::policy::safety::gate(fleet, run, step) {
            return Some((format!("safety rule {}: {} must finish first", rule.name, first.id), None, Then::GoesOn));
        }
    }
    if let crate::policy::guard::Decision::Wait { reason } =
        crate::policy::guard::check(fleet, run, step, direction, now, None)
    {
        return Some((reason, None, Then::GoesOn));
    }
    let from = service.authority.get(&run.plan.from).map(|authority| &authority.state);
    let leased = service.manifest.fence.is_leased();
    if step.action == Action::Grant && leased && matches!(from, Some(AuthorityState::Ending { .. })) {
        let reason = format!("waits for the lease of {} to end, or for the proof that it is fenced", run.plan.from);
        let limit = engine::deadline(fleet, service, run, step, direction);
        return Some((reason, Some(limit), Then::NeedsConsent { people: consents_missing(run, now) }));
    }
    if let Some(call) = write_pause::awaited_by(service, run, step, now).filter(|call| call.until > now) {
        let (resource, from) = (&call.resource, &run.plan.from);
        let reason = format!("a call of an earlier run may still change {resource}, so {from} is not fenced yet");
        return Some((reason, Some(call.until), Then::GoesOn));
    }
    let bars = engine::barred_until(service, run, step, direction).filter(|until| *until > now);
    bars.map(|until| {
        let reason = format!("a call of an earlier run may still change {}", step.action.resource(&step.region));
        (reason, Some(until), Then::GoesOn)
    })
}
