//! What was lost, as far as the promotions show it: nothing where the target had caught up with a fenced primary; what a
//! promotion counted; or the moment up to which the target certainly has everything. A lag that was read after the
//! primary may have died counts here as little as in the prediction (invariant RpoGate).

use std::time::Duration;

use crate::health::loss;
use crate::model::step_output::StepOutput;
use crate::model::time::Timestamp;
use crate::plan::{Action, Plan, PlanKind, PredictedLoss, Step, StepRole};
use crate::policy::progress::approvals::is_loss_approved;
use crate::policy::progress::fence::fences_source;
use crate::state::Service;
use crate::state::run::{ExecutionState, MeasuredLoss, OutcomeResult, Run, RunCause};

/// Once every promotion is done. If data is only copied: once the target has the authority to write.
pub(crate) fn measure(run: &mut Run, service: Option<&Service>, now: Timestamp) {
    let promotions: Vec<&Step> = run.plan.steps.iter().filter(|step| step.action.is_promotion()).collect();
    if run.measured_loss.is_some() || !promotions.iter().all(|step| is_done(run, step)) {
        return;
    }
    if run.plan.kind == PlanKind::Failover && service.is_some_and(|service| service.manifest.copies_data()) {
        let is_granted = run.plan.steps.iter().all(|step| step.action != Action::Grant || is_done(run, step));
        let Plan { from, to, .. } = &run.plan;
        let reason =
            format!("`migration.data` is copied, not replicated: {to} lacks what {from} accepted after the last copy");
        run.measured_loss = is_granted.then_some(MeasuredLoss::Unknown { reason });
        return;
    }
    if promotions.is_empty() {
        return;
    }
    // A count for one database is no bound for another one.
    let counted: Option<Vec<_>> = promotions.iter().map(|step| reported_loss(run, step)).collect();
    let counted = counted.and_then(|all| all.into_iter().max_by_key(|(size, _)| *size));
    let measured = match (had_caught_up(run), counted) {
        (true, _) | (false, Some((0, _))) if has_unfenced_writers(run) => MeasuredLoss::Unknown {
            reason: "the target had every write up to the fence, but the old primary had a superuser's session or a \
                     subscription, which the fence does not stop. A rejoin keeps their later writes, and `meshctl \
                     run resolve` lists them then"
                .to_owned(),
        },
        (true, _) => MeasuredLoss::Nothing {
            basis: "the target had every write of the fenced primary before it was promoted".to_owned(),
        },
        (false, None) if service.is_some_and(|service| service.is_protected_by(&run.plan.to)) => {
            MeasuredLoss::Nothing {
                basis: "the target had every confirmed commit. A reprotect keeps and lists the unconfirmed ones"
                    .to_owned(),
            }
        }
        (false, Some((_, loss))) => loss,
        (false, None) => estimate_loss(run, &promotions, service, now),
    };
    run.measured_loss = Some(measured);
}

fn has_unfenced_writers(run: &Run) -> bool {
    let checks =
        run.plan.steps.iter().filter(|step| matches!(step.action.role(), StepRole::TargetPreflight | StepRole::Fence));
    checks.filter_map(|step| step_output(run, step)).any(|output| output.unfenced_writers)
}

fn is_done(run: &Run, step: &Step) -> bool {
    run.steps.get(&step.id).is_some_and(|work| work.forward.state == ExecutionState::Done)
}

fn had_caught_up(run: &Run) -> bool {
    let waits = |step: &&Step| step.action.role() == StepRole::CatchUp;
    let mut waits = run.plan.steps.iter().filter(waits).peekable();
    // A fence can be given up after the wait, if it gets no answer when it is read again.
    waits.peek().is_some()
        && !super::fence::was_fence_skipped(run)
        && waits.all(|step| is_done(run, step) && !was_promoted_before(run, step))
}

/// Whether the catch-up passed only because somebody had promoted the target before.
fn was_promoted_before(run: &Run, step: &Step) -> bool {
    step.action.properties().catch_up_accepts_standalone
        && step_output(run, step).is_some_and(|output| output.standalone)
}

fn reported_loss(run: &Run, step: &Step) -> Option<(u64, MeasuredLoss)> {
    let output = step_output(run, step)?;
    let source = step.id.to_string();
    if let Some(ms) = output.measured_loss_ms {
        return Some((ms, MeasuredLoss::Time { lost: Duration::from_millis(ms), source }));
    }
    let lost = output.measured_loss_bytes?;
    Some((lost, MeasuredLoss::Bytes { lost, source }))
}

fn estimate_loss(run: &Run, promotions: &[&Step], service: Option<&Service>, now: Timestamp) -> MeasuredLoss {
    let outage = outage_start(run);
    let last_alive_at =
        outage.unwrap_or(run.started_at).minus(service.map(|it| loss::detection_gap(&it.manifest)).unwrap_or_default());
    // The expectation is that of the database which is farthest behind, so It is valid for each of them.
    let expected = run.loss.replicated_through().map(|through| (through, prediction_source(&run.loss)));
    let reached = promotions
        .iter()
        .map(|step| promotion_watermark(run, step, last_alive_at).into_iter().chain(expected.clone()).max());
    let Some((replicated_through, source)) = reached.min().flatten() else {
        return MeasuredLoss::Unknown {
            reason:
                "not measurable: lag was never measured while both regions were up, and the old primary could not be \
             compared with the target at the promotion. When it is back, `meshctl run resolve` lists the lost \
             writes"
                    .to_owned(),
        };
    };
    let bytes = promotions.iter().filter_map(|step| step_output(run, step)?.lost_bytes_at_least);
    let bytes_at_least = bytes.reduce(u64::saturating_add).filter(|bytes| *bytes > 0);
    MeasuredLoss::After { replicated_through, outage, fenced_at: fenced_at(run, service, now), bytes_at_least, source }
}

/// When the outage was first seen or, for a manual run, when the plan was made.
fn outage_start(run: &Run) -> Option<Timestamp> {
    let detected_at = match &run.cause {
        RunCause::Manual | RunCause::OverrideFreeze { .. } => None,
        RunCause::Automatic { evaluation } => evaluation.regions.get(&run.plan.from).and_then(|health| health.since),
    };
    detected_at.or_else(|| run.loss.counted_until())
}

fn prediction_source(loss: &PredictedLoss) -> String {
    match loss {
        PredictedLoss::Lag { signal, observer, .. } => format!("{signal}, measured by {observer} before the outage"),
        PredictedLoss::Nothing | PredictedLoss::Unknown => "the predicted loss".to_owned(),
    }
}

/// Up to when the promoted database has everything, as its promotion shows.
fn promotion_watermark(run: &Run, step: &Step, last_alive_at: Timestamp) -> Option<(Timestamp, String)> {
    let output = step_output(run, step)?;
    if let Some(through) = output.replicated_through_ms {
        let source =
            format!("{}: the old primary's WAL positions as last read, and where the target left them", step.id);
        return Some((through, source));
    }
    let (at, lag) = output.replica_lag.into_iter().filter(|(at, _)| *at <= last_alive_at).max()?;
    Some((at.minus(lag), format!("{}: the last ReplicaLag published from before the outage", step.id)))
}

/// The time from which the old region certainly accepted no writes.
fn fenced_at(run: &Run, service: Option<&Service>, now: Timestamp) -> Option<Timestamp> {
    let fences = || run.plan.steps.iter().filter(|step| fences_source(&run.plan, step) && step.region == run.plan.from);
    if fences().next().is_some() && fences().all(|step| is_done(run, step)) {
        return fences().filter_map(|step| run.steps.get(&step.id)?.forward.ended_at).max();
    }
    let fencing = &service?.manifest.fence;
    if is_loss_approved(run, now) || !fencing.is_leased() || fencing.accepts_unfenced() {
        return None;
    }
    let grant = run.plan.steps.iter().find(|step| step.action == Action::Grant)?;
    run.steps.get(&grant.id)?.forward.ended_at
}

/// What the fenced PostgreSQL servers of `fence_run` have in their logs beyond the point at which the servers that
/// `failover` promoted left the common history. None: a server of another kind is among them, or one cannot be
/// compared.
pub(crate) fn diverged_bytes(fence_run: &Run, failover: &Run) -> Option<u64> {
    let fences = fence_run.plan.steps.iter().filter(|step| step.action.mutates() && step.region == fence_run.plan.from);
    let mut total = None;
    for fence in fences {
        if !fence.action.properties().reports_log_position {
            return None;
        }
        let name = fence.id.as_str().strip_prefix(fence.action.name())?;
        let promotion = failover.plan.steps.iter().find(|step| {
            step.action.is_promotion() && step.id.as_str().strip_prefix(step.action.name()) == Some(name)
        })?;
        let (old, new) = (step_output(fence_run, fence)?, step_output(failover, promotion)?);
        let same_history = old.timeline? == new.from_timeline?;
        let diverged = old.last_lsn?.saturating_sub(new.switchpoint?.0);
        total = Some(u64::saturating_add(total.unwrap_or_default(), diverged)).filter(|_| same_history);
        total?;
    }
    total
}

/// The copy that the provider kept of what a fenced region had.
pub(crate) fn retained_snapshot(run: &Run, step: &Step) -> Option<String> {
    step_output(run, step)?.snapshot
}

/// The copies of PostgreSQL data directories that the steps of a rebuild kept.
pub(crate) fn retained_directories(run: &Run) -> Vec<String> {
    run.plan
        .steps
        .iter()
        .filter_map(|step| step_output(run, step))
        .flat_map(|output| output.retained_directories)
        .collect()
}

pub(super) fn step_output(run: &Run, step: &Step) -> Option<StepOutput> {
    let intents = &run.steps.get(&step.id)?.forward.intents;
    intents.iter().rev().find_map(|intent| {
        let outcome = intent.outcome.as_ref().filter(|outcome| outcome.result == OutcomeResult::Done);
        outcome.map(|outcome| StepOutput::parse(&outcome.read_back))
    })
}
