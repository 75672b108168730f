//! The outage and the loss, against the objectives of the manifest. Values that were not measured are reported as
//! unknown.

use std::time::Duration;

use mesh_core::model::time::Timestamp;
use mesh_core::plan::{PlanKind, PredictedLoss, Step, StepRole};
use mesh_core::state::run::{ExecutionState, MeasuredLoss, Run, RunCause, RunState, StepExecution};

use super::RunReport;
use crate::document::Span;
use crate::indicator::Indicator;
use crate::run::RunProgress;
use crate::text;

/// Maximum time between the leader's last observation of the old region and the start of a run.
const START_DELAY_MAX: Duration = Duration::from_secs(5);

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
    pub started_at: Timestamp,
    /// False if the start of the outage was not observed. It is then counted from the start of the run, and was really
    /// longer.
    pub start_observed: bool,
    /// None: it is not over, as far as the run knows.
    pub ended_at: Option<Timestamp>,
    /// False if people skipped a step that would have shown the end of the outage. `ended` is then the earliest
    /// possible end.
    pub end_verified: bool,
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
        let indicator = match self.compliance {
            Compliance::Met => Indicator::Ok,
            Compliance::Missed => Indicator::Critical,
            Compliance::Unknown => Indicator::Unknown,
        };
        Span::State(indicator, format!("{} {}: {}", self.name, text::duration(self.limit), self.compliance.name()))
    }
}

impl Outage {
    pub fn duration(&self, now: Timestamp) -> Duration {
        self.ended_at.unwrap_or(now).since(self.started_at)
    }

    fn is_exact(&self) -> bool {
        self.start_observed && self.end_verified && self.ended_at.is_some()
    }

    pub fn compliance(&self, rto: Duration, now: Timestamp) -> Compliance {
        match (self.duration(now) <= rto, self.is_exact()) {
            (false, _) => Compliance::Missed,
            (true, true) => Compliance::Met,
            (true, false) => Compliance::Unknown,
        }
    }

    /// `4 min 10 s`, `at least 4 min 10 s`.
    pub fn describe(&self, now: Timestamp) -> String {
        let at_least = if self.is_exact() { "" } else { "at least " };
        format!("{at_least}{}", text::duration(self.duration(now)))
    }
}

/// The run's outage. `None` if the run moves nothing, the old region served until the new one did, or the end is
/// unknown.
pub fn outage(run: &Run) -> Option<Outage> {
    match run.plan.kind {
        PlanKind::Failover if run.state == RunState::Compensated => None,
        PlanKind::Failover => {
            let observed_at = detected_at(run);
            let (ended_at, end_verified) = recovered_at(run);
            Some(Outage {
                started_at: observed_at.unwrap_or(run.started_at),
                start_observed: observed_at.is_some(),
                ended_at,
                end_verified,
            })
        }
        PlanKind::Switchover => {
            let stops = executions(run, |role| matches!(role, StepRole::Fence | StepRole::StopRequests));
            let started_at = stops.filter_map(|(_, execution)| execution.started_at).min()?;
            let (ended_at, end_verified) =
                if run.state == RunState::Compensated { (run.ended_at, true) } else { recovered_at(run) };
            Some(Outage { started_at, start_observed: true, ended_at, end_verified })
        }
        PlanKind::TrafficSetup
        | PlanKind::TrafficRepair
        | PlanKind::Replication
        | PlanKind::Shift
        | PlanKind::Rejoin
        | PlanKind::Reprotect
        | PlanKind::Fence
        | PlanKind::Procedure => None,
    }
}

/// When the required number of observers first saw the outage. A single observer proves nothing: it may be unable to
/// reach the region for weeks, or only a non-critical check may fail.
fn detected_at(run: &Run) -> Option<Timestamp> {
    match &run.cause {
        RunCause::Automatic { evaluation } => evaluation.regions.get(&run.plan.from)?.since,
        // The loss is counted from the outage. If the old region was healthy, it is counted from the start of the run.
        RunCause::Manual | RunCause::OverrideFreeze { .. } => {
            run.loss.counted_until().filter(|at| run.started_at.since(*at) > START_DELAY_MAX)
        }
    }
}

/// Returns when the last step that clients wait for ended (the check through the public name, if the plan has one), and
/// whether all such steps were done rather than skipped.
fn recovered_at(run: &Run) -> (Option<Timestamp>, bool) {
    let essential =
        || executions(run, |role| role.is_essential() || role == StepRole::Verify).map(|(_, execution)| execution);
    let is_finished =
        |execution: &StepExecution| matches!(execution.state, ExecutionState::Done | ExecutionState::Skipped { .. });
    if !essential().all(is_finished) {
        return (None, true);
    }
    let done = || essential().filter(|execution| execution.state == ExecutionState::Done);
    (done().filter_map(|execution| execution.ended_at).max().or(run.ended_at), done().count() == essential().count())
}

fn executions(run: &Run, filter: impl Fn(StepRole) -> bool) -> impl Iterator<Item = (&Step, &StepExecution)> {
    let steps = run.plan.steps.iter().filter(move |step| filter(step.action.role()));
    steps.filter_map(|step| Some((step, &run.steps.get(&step.id)?.forward)))
}

/// The loss in a few words. `None` while it is unknown, and for a run that does not move the service.
pub fn describe_loss(run: &Run) -> Option<String> {
    if !run.plan.kind.moves() {
        return None;
    }
    let Some(measured) = &run.measured_loss else {
        return loses_nothing(run).then(|| "lost no accepted write".to_owned());
    };
    Some(match measured {
        MeasuredLoss::Nothing { .. } => "lost no accepted write".to_owned(),
        MeasuredLoss::Time { lost, .. } => format!("lost the writes of {}", text::duration(*lost)),
        MeasuredLoss::Bytes { lost, .. } => format!("lost {lost} bytes of the old primary's log"),
        MeasuredLoss::After { replicated_through, fenced_at: Some(fenced_at), .. } => {
            format!("lost up to {} of writes", text::duration(fenced_at.since(*replicated_through)))
        }
        MeasuredLoss::After { replicated_through, fenced_at: None, .. } => {
            format!("lost what the old region accepted after {}", text::time(*replicated_through))
        }
        MeasuredLoss::Unknown { .. } => "may have lost an unknown part of its last writes".to_owned(),
    })
}

/// Whether the run lost nothing because nothing was promoted. A global table is not promoted either, but writes that a
/// lost region had not replicated are missing until it is back.
fn loses_nothing(run: &Run) -> bool {
    let has_tables = run.plan.steps.iter().any(|step| step.action.is_multi_writer());
    let is_lossless = run.plan.kind == PlanKind::Switchover || !has_tables;
    run.state == RunState::Done && run.plan.loss == PredictedLoss::Nothing && is_lossless
}

pub fn rpo_compliance(run: &Run, rpo: Duration) -> Compliance {
    let within = |lost: Duration| if lost <= rpo { Compliance::Met } else { Compliance::Missed };
    match &run.measured_loss {
        None if loses_nothing(run) => Compliance::Met,
        None => Compliance::Unknown,
        Some(MeasuredLoss::Nothing { .. }) => Compliance::Met,
        Some(MeasuredLoss::Time { lost, .. }) => within(*lost),
        // The old region accepted writes at least until the outage, and at most until it was fenced. The target may
        // have more of them than is known, unless a part of the old primary's log is known to be missing.
        Some(MeasuredLoss::After { replicated_through, outage, fenced_at, bytes_at_least, .. }) => {
            if bytes_at_least.is_some() && outage.is_some_and(|outage| outage.since(*replicated_through) > rpo) {
                return Compliance::Missed;
            }
            let at_most = fenced_at.map(|fenced_at| fenced_at.since(*replicated_through));
            if at_most.is_some_and(|lost| lost <= rpo) { Compliance::Met } else { Compliance::Unknown }
        }
        Some(MeasuredLoss::Bytes { .. } | MeasuredLoss::Unknown { .. }) => Compliance::Unknown,
    }
}

/// One sentence for somebody who reads no further.
pub fn summary(report: &RunReport) -> String {
    let run = &report.run;
    let (service, from, to) = (&run.plan.service, &run.plan.from, &run.plan.to);
    let operation = run.plan.label();
    let took = text::duration(report.end_time().since(run.started_at));
    let RunProgress { settled, total, is_undo } = RunProgress::new(run);
    let steps = format!("{settled} of {total} {}steps", if is_undo { "undo " } else { "" });
    let route = if from == to { format!("in {to}") } else { format!("from {from} to {to}") };
    match &run.state {
        RunState::Done if run.plan.kind.moves() => {
            format!("{service} moved from {from} to {to} in {took}{}.", effects(report))
        }
        RunState::Done => format!("The {operation} of {service} {route} was done in {took}."),
        RunState::Running => {
            let paused = if run.paused.is_some() { " (paused)" } else { "" };
            format!(
                "The {operation} of {service} {route} is still in progress{paused}: {steps} have ended after {took}."
            )
        }
        RunState::Blocked { .. } => {
            format!(
                "The {operation} of {service} {route} is blocked until an operator decides: {steps} have ended \
                 after {took}."
            )
        }
        RunState::RollingBack => format!("The {operation} of {service} {route} was aborted and is being rolled back."),
        RunState::Compensated => {
            let stays = if run.plan.kind.moves() { format!("; {service} stays in {from}") } else { String::new() };
            format!(
                "The {operation} of {service} {route} was aborted after {took}, and its reversible steps were \
                 rolled back{stays}."
            )
        }
        RunState::Refused { .. } if has_taken_over(run) => {
            format!(
                "{service} moved from {from} to {to}, but the {operation} was ended after {took}, before all of it was done."
            )
        }
        RunState::Refused { .. } => {
            format!(
                "The {operation} of {service} {route} was ended after {took}, before it was done. Some of its changes may remain."
            )
        }
    }
}

/// Did a run that was ended early give the service to its new region before that?
fn has_taken_over(run: &Run) -> bool {
    let is_finished =
        |execution: &StepExecution| matches!(execution.state, ExecutionState::Done | ExecutionState::Skipped { .. });
    run.plan.kind.moves()
        && run.rollback.is_none()
        && executions(run, StepRole::is_essential).all(|(_, execution)| is_finished(execution))
}

/// `; it was unavailable for 5 min 3 s (RTO 15 min: met) and lost the writes of 3.2 s (RPO 30 s: met)`
fn effects(report: &RunReport) -> String {
    let run = &report.run;
    let outage = outage(run).map(|outage| {
        let rto = in_brackets(report.rto());
        let unusable = if run.plan.kind == PlanKind::Switchover { "accepted no writes" } else { "was unavailable" };
        format!("{unusable} for {}{rto}", outage.describe(report.end_time()))
    });
    let lost = describe_loss(run).map(|lost| lost + &in_brackets(report.rpo()));
    let effects: Vec<String> = outage.into_iter().chain(lost).collect();
    if effects.is_empty() { String::new() } else { format!("; it {}", effects.join(" and ")) }
}

pub(super) fn in_brackets(objective: Option<Objective>) -> String {
    objective.map(|target| format!(" ({})", target.span())).unwrap_or_default()
}
