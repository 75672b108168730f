//! Which approval a run needs now, in words and as the subject to sign.

use std::time::Duration;

use mesh_core::auth::{Signed, discard_subject, loss_subject, proceed_subject, step_subject};
use mesh_core::kinds::dns::Mechanism;
use mesh_core::manifest::steps::Question;
use mesh_core::model::ids::{RegionId, StepId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::{PlanKind, Step};
use mesh_core::policy::progress::fence::{closes_old_region, unanswered_fence};
use mesh_core::policy::progress::questions;
use mesh_core::state::run::{Need, Run, RunState, WorkState};

use super::{NotNow, Offer, way};
use crate::text;

/// The time allowed for the second signature. A region that is not known to be down keeps writing meanwhile, so without
/// this margin the approvals would lapse before they count.
const SECOND_PERSON_WITHIN: Duration = Duration::from_secs(120);

impl Offer {
    /// The approval that `owner` can give now. `step` chooses among the questions of a procedure.
    pub fn approve(run: &Run, step: Option<&StepId>, owner: &str) -> Result<Self, NotNow> {
        if let (None, RunState::Held { reason, need: Need::Discard { step, region, since } }) = (step, &run.state) {
            Ok(discard(run, step, region, *since, reason))
        } else if step.is_some() || questions(run).next().is_some() {
            answer(run, step, owner)
        } else if is_release(run) {
            release(run)
        } else {
            consent(run)
        }
    }
}

/// How long a signature is valid unless the signer chooses. The second answer to a question may come tomorrow.
pub fn valid_for(subject: &str) -> Duration {
    Duration::from_secs(60 * if Signed::from_subject(subject) == Some(Signed::Step) { 24 * 60 } else { 15 })
}

/// Whether the run waits for an approval, or is expected to.
pub fn wants_approval(run: &Run) -> bool {
    let is_early = run.state == RunState::Running
        && run.plan.kind != PlanKind::Switchover
        && (unanswered_fence(run).is_some() || awaiting(run).is_some());
    is_early
        || questions(run).next().is_some()
        || matches!(
            run.state,
            RunState::Held { need: Need::Consent { .. } | Need::Approval { .. } | Need::Discard { .. }, .. }
        )
}

/// Whether the run is still trying to prove that the old region is closed.
pub fn closes_old_region_now(run: &Run) -> bool {
    let is_open = |step: &Step| run.steps.get(&step.id).is_some_and(|work| !work.forward.state.is_settled());
    run.state == RunState::Running
        && run.plan.steps.iter().any(|step| is_open(step) && closes_old_region(&run.plan, step))
}

/// The procedure's question that was named, or else the first that this person may answer.
fn answer(run: &Run, named: Option<&StepId>, owner: &str) -> Result<Offer, NotNow> {
    let may_answer = |question: &Question| question.by.is_empty() || question.by.contains(owner);
    let fits =
        |(step, question): &(&StepId, &Question)| named.map_or_else(|| may_answer(question), |named| named == *step);
    let Some((step, question)) = questions(run).find(fits) else {
        let asked = questions(run).map(|(step, question)| format!("{step} needs an answer from {}", question.whom()));
        let message = format!("{} does not need an answer from {owner} now", run.id);
        return Err(NotNow { details: asked.collect(), ..NotNow::new(message) });
    };
    Ok(Offer {
        headline: format!("You are about to approve {step} of {}.", run.id),
        facts: vec![
            ("service", run.plan.service.to_string()),
            ("plan", run.plan_hash.to_string()),
            ("asked", question.text.clone()),
        ],
        notes: Vec::new(),
        subject: step_subject(&run.id, step, &run.plan_hash),
    })
}

fn discard(run: &Run, step: &StepId, region: &RegionId, since: Timestamp, reason: &str) -> Offer {
    Offer {
        headline: format!("You are about to give up the writes that only {region} has."),
        facts: vec![
            ("run", run.id.to_string()),
            ("service", way(run)),
            ("plan", run.plan_hash.to_string()),
            ("next step", step.to_string()),
            ("held because", reason.to_owned()),
            (
                "loss",
                format!("all that {region} accepted between its last copy and {}; not counted", text::time(since)),
            ),
        ],
        notes: vec![format!("Copy what you need from {region} first. The mesh keeps no copy of it.")],
        subject: discard_subject(&run.id, &run.plan_hash, region, since),
    }
}

fn consent(run: &Run) -> Result<Offer, NotNow> {
    let (region, to) = (&run.plan.from, &run.plan.to);
    let because = match &run.state {
        RunState::Held { reason, need: Need::Consent { .. } } => ("held because", reason.clone()),
        RunState::Running if closes_old_region_now(run) => match unanswered_fence(run) {
            Some((_, stall)) => ("now", format!("{region} does not answer ({})", stall.reason)),
            None => ("now", format!("{region} is being closed; your signature is used only if that fails")),
        },
        state @ (RunState::Running
        | RunState::Unwinding
        | RunState::Held { .. }
        | RunState::Done
        | RunState::Compensated
        | RunState::Refused { .. }) => {
            let message = format!("{} is {}: it does not wait for consent", run.id, state.name());
            let hint = Some(format!("`meshctl run show {}` shows what it waits for", run.id));
            return Err(NotNow { hint, ..NotNow::new(message) });
        }
    };
    let missing = format!(
        "Clients of {region} may still write there; what they write, and what was not replicated, will be missing in \
         {to}."
    );
    let margin = format!(
        "The loss may grow until the second person has signed: you accept up to {} more.",
        text::duration(SECOND_PERSON_WITHIN)
    );
    Ok(Offer {
        headline: format!("You are about to accept that {region} is NOT proven closed."),
        facts: vec![
            ("run", run.id.to_string()),
            ("service", way(run)),
            ("plan", run.plan_hash.to_string()),
            because,
            ("expected loss", text::loss(&run.loss)),
        ],
        notes: [Some(missing), names_left(run), Some(margin)].into_iter().flatten().collect(),
        subject: loss_subject(&run.id, &run.plan_hash, &run.loss.after(SECOND_PERSON_WITHIN)),
    })
}

/// The names that could not be checked, because Route 53 or their server was lost with the region.
fn names_left(run: &Run) -> Option<String> {
    let unseen = run.plan.steps.iter().filter_map(|step| {
        let name = step
            .action
            .record()
            .filter(|name| step.action.looks_at_name() && name.steer.mechanism() == Mechanism::ZoneUpdate)?;
        let state = &run.steps.get(&step.id)?.forward.state;
        matches!(state, WorkState::Skipped { .. }).then_some(name.record)
    });
    let names = unseen.collect::<Vec<&str>>().join(", ");
    (!names.is_empty())
        .then(|| format!("{names} cannot be changed now: clients stay at {} until DNS can be changed.", run.plan.from))
}

/// In mode `fence`: whether the signature is for the release rather than for accepting a loss.
fn is_release(run: &Run) -> bool {
    match &run.state {
        RunState::Held { need, .. } => matches!(need, Need::Approval { .. }),
        RunState::Running => unanswered_fence(run).is_none() && awaiting(run).is_some(),
        RunState::Unwinding | RunState::Done | RunState::Compensated | RunState::Refused { .. } => false,
    }
}

/// The first step that a run of mode `fence` does not begin without an approval.
fn awaiting(run: &Run) -> Option<&Step> {
    run.plan.steps.iter().find(|step| run.awaits_release(step))
}

fn release(run: &Run) -> Result<Offer, NotNow> {
    let step = awaiting(run).ok_or_else(|| NotNow::new(format!("{} does not wait for an approval", run.id)))?;
    let people = if let RunState::Held { need: Need::Approval { people, .. }, .. } = &run.state {
        format!("{people} wanted")
    } else {
        "one is enough, unless more may be lost than the objective allows: then two".to_owned()
    };
    Ok(Offer {
        headline: format!("You are about to let {} do its first step that cannot be undone.", run.id),
        facts: vec![
            ("run", run.id.to_string()),
            ("service", way(run)),
            ("plan", run.plan_hash.to_string()),
            ("next step", format!("{}: {}", step.id, step.title)),
            ("expected loss", text::loss(&run.loss)),
            ("signatures", people),
        ],
        notes: vec!["If the expected loss grows before that, your approval no longer counts.".to_owned()],
        subject: proceed_subject(&run.id, &run.plan_hash, &run.loss),
    })
}
