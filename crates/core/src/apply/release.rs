//! Approvals that determine how far a run may go, and with what loss: consent to an unproven fence, the release of a
//! run in mode `fence`, and the skipping of a step.

use super::orders::begin_windows;
use super::policy::people_to_proceed;
use super::runs::note;
use crate::auth;
use crate::manifest::AutomaticMode;
use crate::model::ids::{KeyId, StepId};
use crate::model::time::Timestamp;
use crate::state::Service;
use crate::state::run::{Need, Release, Run, RunState, WorkState};

use crate::plan::Direction;
use crate::policy::progress::consent::{Approved, keys};
use crate::policy::progress::predecessors_settled;

/// Keys that let a run of mode `fence` continue, if they are enough. Two people who accepted the loss have released it
/// too.
fn releasing(run: &Run, people: usize, now: Timestamp) -> Option<Vec<KeyId>> {
    let proceed = keys(run, now, |what| matches!(what, Approved::Proceed { bound } if run.covers(Some(bound))));
    let consent = crate::policy::progress::consent::consenting_keys(run, now);
    [(proceed, people), (consent, auth::APPROVALS_NEEDED)]
        .into_iter()
        .find(|(keys, needed)| keys.len() >= *needed)
        .map(|(keys, _)| keys)
}

/// Holds a running run of mode `fence` before its first one-way step, once no other step can run.
pub(super) fn stop(run: &mut Run, service: Option<&Service>, now: Timestamp) {
    let Some((service, step)) = service.zip(awaiting(run)).filter(|_| run.state == RunState::Running) else { return };
    let people = people_to_proceed(service, &run.loss);
    if let Some(keys) = releasing(run, people, now) {
        release(run, keys, now);
        return;
    }
    let because = match service.manifest.policy.automatic {
        AutomaticMode::Full => "no drill has passed recently (`drills.required-within`)",
        AutomaticMode::Off | AutomaticMode::Notify | AutomaticMode::Fence => "`policy.automatic: fence`",
    };
    let reason = format!(
        "{because}: {step} cannot be undone, and waits for the approval of {people}; expected loss: {}",
        run.loss.in_words()
    );
    let people = u32::try_from(people).unwrap_or(u32::MAX);
    run.state = RunState::Held { reason: reason.clone(), need: Need::Approval { step: step.clone(), people } };
    note(run, now, Some(step), format!("held: {reason}"));
}

/// Resumes a run that was held for approval, if it now has enough approvals.
pub(super) fn proceed(run: &mut Run, service: Option<&Service>, now: Timestamp) {
    let held = matches!(&run.state, RunState::Held { need: Need::Approval { .. }, .. });
    let Some(service) = service.filter(|_| held) else { return };
    if let Some(keys) = releasing(run, people_to_proceed(service, &run.loss), now) {
        release(run, keys, now);
        run.state = RunState::Running;
        begin_windows(run, now);
    }
}

fn release(run: &mut Run, keys: Vec<KeyId>, now: Timestamp) {
    let names: Vec<&str> = keys.iter().map(KeyId::as_str).collect();
    note(run, now, None, format!("approved to continue by {}", names.join(" and ")));
    run.released = Some(Release { keys, at: now });
}

/// The step that waits for an approval, if all that can be done without it is done.
fn awaiting(run: &Run) -> Option<StepId> {
    let ready = |step: &&crate::plan::Step| predecessors_settled(run, step, Direction::Forward);
    let waiting = |step: &&crate::plan::Step| {
        run.steps.get(&step.id).is_some_and(|work| work.forward.state == WorkState::Waiting)
    };
    let first = run.plan.steps.iter().filter(waiting).filter(ready).find(|step| run.awaits_release(step))?;
    let busy =
        run.plan.steps.iter().filter(ready).any(|step| match run.steps.get(&step.id).map(|w| &w.forward.state) {
            Some(WorkState::Open | WorkState::Backoff { .. }) => true,
            Some(WorkState::Waiting) => !run.awaits_release(step),
            Some(WorkState::Done | WorkState::Skipped { .. } | WorkState::Failed { .. }) | None => false,
        });
    (!busy).then(|| first.id.clone())
}
