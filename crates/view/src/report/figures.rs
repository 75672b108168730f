//! The outage and the loss, against the objectives of the manifest. Values that were not measured are reported as
//! unknown.

use std::time::Duration;

use mesh_core::model::time::Timestamp;
use mesh_core::plan::{PlanKind, PredictedLoss, Role, Step};
use mesh_core::state::run::{Cause, MeasuredLoss, Run, RunState, Work, WorkState};

use super::Report;
use crate::document::Span;
use crate::mark::Mark;
use crate::run::Progress;
use crate::text;

/// Maximum time between the leader's last observation of the old region and the start of a run.
const START_TAKES: Duration = Duration::from_secs(5);

/// A figure beside its objective.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compliance {
    Met,
    Missed,
    /// It could be either.
    Unknown,
}

/// A limit of the manifest, and whether the run kept it.
#[derive(Clone, Copy, Debug)]
pub struct Objective {
    pub name: &'static str,
    pub limit: Duration,
    pub compliance: Compliance,
}

/// The time in which clients could not use the service, or not write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outage {
    pub began: Timestamp,
    /// False if the start of the outage was not observed. It is then counted from the start of the run, and was really
    /// longer.
    pub seen: bool,
    /// None: it is not over, as far as the run knows.
    pub ended: Option<Timestamp>,
    /// False if people skipped a step that would have shown the end of the outage. `ended` is then the earliest
    /// possible end.
    pub shown: bool,
}

impl Compliance {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Met => "met",
            Self::Missed => "missed",
            Self::Unknown => "unknown",
        }
    }
}

impl Objective {
    /// `RTO 15 min: met`.
    pub fn span(self) -> Span {
        let mark = match self.compliance {
            Compliance::Met => Mark::Good,
            Compliance::Missed => Mark::Bad,
            Compliance::Unknown => Mark::Unknown,
        };
        Span::State(mark, format!("{} {}: {}", self.name, text::duration(self.limit), self.compliance.name()))
    }
}

impl Outage {
    pub fn lasted(&self, now: Timestamp) -> Duration {
        self.ended.unwrap_or(now).since(self.began)
    }

    fn is_exact(&self) -> bool {
        self.seen && self.shown && self.ended.is_some()
    }

    pub fn against(&self, rto: Duration, now: Timestamp) -> Compliance {
        match (self.lasted(now) <= rto, self.is_exact()) {
            (false, _) => Compliance::Missed,
            (true, true) => Compliance::Met,
            (true, false) => Compliance::Unknown,
        }
    }

    /// `4 min 10 s`, `at least 4 min 10 s`.
    pub fn describe(&self, now: Timestamp) -> String {
        let at_least = if self.is_exact() { "" } else { "at least " };
        format!("{at_least}{}", text::duration(self.lasted(now)))
    }
}

/// The run's outage. `None` if the run moves nothing, the old region served until the new one did, or the end is
/// unknown.
pub fn outage(run: &Run) -> Option<Outage> {
    match run.plan.kind {
        PlanKind::Failover if run.state == RunState::Compensated => None,
        PlanKind::Failover => {
            let seen = first_seen(run);
            let (ended, shown) = served_again(run);
            Some(Outage { began: seen.unwrap_or(run.started_at), seen: seen.is_some(), ended, shown })
        }
        PlanKind::Switchover => {
            let stops = works(run, |role| matches!(role, Role::Fence | Role::StopRequests));
            let began = stops.filter_map(|(_, work)| work.started_at).min()?;
            let (ended, shown) =
                if run.state == RunState::Compensated { (run.ended_at, true) } else { served_again(run) };
            Some(Outage { began, seen: true, ended, shown })
        }
        PlanKind::TrafficSetup
        | PlanKind::TrafficRepair
        | PlanKind::Shift
        | PlanKind::Rejoin
        | PlanKind::Protect
        | PlanKind::Fence
        | PlanKind::Procedure => None,
    }
}

/// When the required number of observers first saw the outage. A single observer proves nothing: it may be unable to
/// reach the region for weeks, or only a non-critical check may fail.
fn first_seen(run: &Run) -> Option<Timestamp> {
    match &run.cause {
        Cause::Automatic { judgement } => judgement.regions.get(&run.plan.from)?.since,
        // The loss is counted from the outage. If the old region was healthy, it is counted from the start of the run.
        Cause::Asked | Cause::DespiteFreeze { .. } => {
            run.loss.counted_to().filter(|at| run.started_at.since(*at) > START_TAKES)
        }
    }
}

/// Returns when the last step that clients wait for ended (the check through the public name, if the plan has one), and
/// whether all such steps were done rather than skipped.
fn served_again(run: &Run) -> (Option<Timestamp>, bool) {
    let waited_for = || works(run, |role| role.is_essential() || role == Role::Verify).map(|(_, work)| work);
    let is_over = |work: &Work| matches!(work.state, WorkState::Done | WorkState::Skipped { .. });
    if !waited_for().all(is_over) {
        return (None, true);
    }
    let done = || waited_for().filter(|work| work.state == WorkState::Done);
    (done().filter_map(|work| work.ended_at).max().or(run.ended_at), done().count() == waited_for().count())
}

fn works(run: &Run, wanted: impl Fn(Role) -> bool) -> impl Iterator<Item = (&Step, &Work)> {
    let steps = run.plan.steps.iter().filter(move |step| wanted(step.action.role()));
    steps.filter_map(|step| Some((step, &run.steps.get(&step.id)?.forward)))
}

/// The loss in a few words. `None` while it is unknown, and for a run that does not move the service.
pub fn lost(run: &Run) -> Option<String> {
    if !run.plan.kind.moves() {
        return None;
    }
    let Some(measured) = &run.measured else {
        return loses_nothing(run).then(|| "lost no accepted write".to_owned());
    };
    Some(match measured {
        MeasuredLoss::Nothing { .. } => "lost no accepted write".to_owned(),
        MeasuredLoss::Time { lost, .. } => format!("lost the writes of {}", text::duration(*lost)),
        MeasuredLoss::Bytes { lost, .. } => format!("lost {lost} bytes of the old primary's log"),
        MeasuredLoss::After { through, closed: Some(closed), .. } => {
            format!("lost up to {} of writes", text::duration(closed.since(*through)))
        }
        MeasuredLoss::After { through, closed: None, .. } => {
            format!("lost what the old region accepted after {}", text::time(*through))
        }
        MeasuredLoss::Unknown { .. } => "may have lost an unknown part of its last writes".to_owned(),
    })
}

/// Whether the run lost nothing because nothing was promoted. A global table is not promoted either, but writes that a
/// lost region had not replicated are missing until it is back.
fn loses_nothing(run: &Run) -> bool {
    let has_tables = run.plan.steps.iter().any(|step| step.action.is_of_multi_writer());
    let keeps_all = run.plan.kind == PlanKind::Switchover || !has_tables;
    run.state == RunState::Done && run.plan.loss == PredictedLoss::Nothing && keeps_all
}

pub fn loss_against(run: &Run, rpo: Duration) -> Compliance {
    let within = |lost: Duration| if lost <= rpo { Compliance::Met } else { Compliance::Missed };
    match &run.measured {
        None if loses_nothing(run) => Compliance::Met,
        None => Compliance::Unknown,
        Some(MeasuredLoss::Nothing { .. }) => Compliance::Met,
        Some(MeasuredLoss::Time { lost, .. }) => within(*lost),
        // The old region accepted writes until the outage at least, and until it was closed at most. The target may have more of
        // them than is known, unless a part of the old primary's log is known to be missing.
        Some(MeasuredLoss::After { through, outage, closed, bytes_at_least, .. }) => {
            if bytes_at_least.is_some() && outage.is_some_and(|outage| outage.since(*through) > rpo) {
                return Compliance::Missed;
            }
            let at_most = closed.map(|closed| closed.since(*through));
            if at_most.is_some_and(|lost| lost <= rpo) { Compliance::Met } else { Compliance::Unknown }
        }
        Some(MeasuredLoss::Bytes { .. } | MeasuredLoss::Unknown { .. }) => Compliance::Unknown,
    }
}

/// One sentence for somebody who reads no further.
pub fn summary(report: &Report) -> String {
    let run = &report.run;
    let (service, from, to) = (&run.plan.service, &run.plan.from, &run.plan.to);
    let what = run.plan.what();
    let took = text::duration(report.until().since(run.started_at));
    let Progress { settled, total, is_undo } = Progress::of(run);
    let steps = format!("{settled} of {total} {}steps", if is_undo { "undo " } else { "" });
    let way = if from == to { format!("in {to}") } else { format!("from {from} to {to}") };
    match &run.state {
        RunState::Done if run.plan.kind.moves() => {
            format!("{service} moved from {from} to {to} in {took}{}.", effects(report))
        }
        RunState::Done => format!("The {what} of {service} {way} was done in {took}."),
        RunState::Running => {
            let paused = if run.paused.is_some() { " (paused)" } else { "" };
            format!("The {what} of {service} {way} is still in progress{paused}: {steps} have ended after {took}.")
        }
        RunState::Held { .. } => {
            format!("The {what} of {service} {way} is held until a person decides: {steps} have ended after {took}.")
        }
        RunState::Unwinding => format!("The {what} of {service} {way} was aborted and is being undone."),
        RunState::Compensated => {
            let stays = if run.plan.kind.moves() { format!("; {service} stays in {from}") } else { String::new() };
            format!(
                "The {what} of {service} {way} was given up after {took}, and what could be undone was undone{stays}."
            )
        }
        RunState::Refused { .. } if has_taken_over(run) => {
            format!(
                "{service} moved from {from} to {to}, but the {what} was ended after {took}, before all of it was done."
            )
        }
        RunState::Refused { .. } => {
            format!(
                "The {what} of {service} {way} was ended after {took}, before it was done. Some of its changes may remain."
            )
        }
    }
}

/// Did a run that was ended early give the service to its new region before that?
fn has_taken_over(run: &Run) -> bool {
    let is_over = |work: &Work| matches!(work.state, WorkState::Done | WorkState::Skipped { .. });
    run.plan.kind.moves() && run.unwind.is_none() && works(run, Role::is_essential).all(|(_, work)| is_over(work))
}

/// `; it was unavailable for 5 min 3 s (RTO 15 min: met) and lost the writes of 3.2 s (RPO 30 s: met)`
fn effects(report: &Report) -> String {
    let run = &report.run;
    let outage = outage(run).map(|outage| {
        let rto = in_brackets(report.rto());
        let unusable = if run.plan.kind == PlanKind::Switchover { "took no writes" } else { "was unavailable" };
        format!("{unusable} for {}{rto}", outage.describe(report.until()))
    });
    let lost = lost(run).map(|lost| lost + &in_brackets(report.rpo()));
    let effects: Vec<String> = outage.into_iter().chain(lost).collect();
    if effects.is_empty() { String::new() } else { format!("; it {}", effects.join(" and ")) }
}

pub(super) fn in_brackets(objective: Option<Objective>) -> String {
    objective.map(|it| format!(" ({})", it.span())).unwrap_or_default()
}
