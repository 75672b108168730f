//! Which approval a run needs now, in words and as the subject to sign.

use std::time::Duration;

use mesh_core::auth::{ApprovalKind, discard_subject, loss_subject, proceed_subject, step_subject};
use mesh_core::kinds::dns::RoutingMechanism;
use mesh_core::manifest::steps::ApprovalPrompt;
use mesh_core::model::ids::{RegionId, StepId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::{PlanKind, Step};
use mesh_core::policy::progress::fence::{fences_source, unanswered_fence};
use mesh_core::policy::progress::pending_prompts;
use mesh_core::state::run::{ExecutionState, RequiredAction, Run, RunState};

use super::{ActionPrompt, ActionUnavailable, describe_move};
use crate::text;

/// The time allowed for the second signature. A region that is not known to be down keeps writing meanwhile, so without
/// this margin the approvals would lapse before they count.
const SECOND_APPROVAL_MARGIN: Duration = Duration::from_secs(120);

impl ActionPrompt {
    /// The approval that `owner` can give now. `step` selects among the approval steps of a procedure.
    pub fn approve(run: &Run, step: Option<&StepId>, owner: &str) -> Result<Self, ActionUnavailable> {
        if let (None, RunState::Blocked { reason, need: RequiredAction::Discard { step, region, since } }) =
            (step, &run.state)
        {
            Ok(discard_prompt(run, step, region, *since, reason))
        } else if step.is_some() || pending_prompts(run).next().is_some() {
            step_prompt(run, step, owner)
        } else if is_promotion_approval(run) {
            promotion_prompt(run)
        } else {
            loss_prompt(run)
        }
    }
}

/// The default lifetime of a signature. The second approval of a procedure's step may come a day later.
pub fn signature_lifetime(subject: &str) -> Duration {
    Duration::from_secs(60 * if ApprovalKind::from_subject(subject) == Some(ApprovalKind::Step) { 24 * 60 } else { 15 })
}

/// Whether the run waits for an approval, or is expected to.
pub fn needs_approval(run: &Run) -> bool {
    let is_early = run.state == RunState::Running
        && run.plan.kind != PlanKind::Switchover
        && (unanswered_fence(run).is_some() || gated_step(run).is_some());
    is_early
        || pending_prompts(run).next().is_some()
        || matches!(
            run.state,
            RunState::Blocked {
                need: RequiredAction::LossApproval { .. }
                    | RequiredAction::Approval { .. }
                    | RequiredAction::Discard { .. },
                ..
            }
        )
}

/// Whether the run is still trying to prove that the old region is fenced.
pub fn is_fencing_source(run: &Run) -> bool {
    let is_pending =
        |step: &Step| run.steps.get(&step.id).is_some_and(|execution| !execution.forward.state.is_settled());
    run.state == RunState::Running
        && run.plan.steps.iter().any(|step| is_pending(step) && fences_source(&run.plan, step))
}

/// The requested approval step, or else the first that `owner` may approve.
fn step_prompt(run: &Run, requested: Option<&StepId>, owner: &str) -> Result<ActionPrompt, ActionUnavailable> {
    let may_approve = |prompt: &ApprovalPrompt| prompt.by.is_empty() || prompt.by.contains(owner);
    let is_match = |(step, prompt): &(&StepId, &ApprovalPrompt)| {
        requested.map_or_else(|| may_approve(prompt), |requested| requested == *step)
    };
    let Some((step, prompt)) = pending_prompts(run).find(is_match) else {
        let pending = pending_prompts(run)
            .map(|(step, prompt)| format!("{step} needs an approval from {}", prompt.describe_approvers()));
        let message = format!("{} does not need an approval from {owner} now", run.id);
        return Err(ActionUnavailable { details: pending.collect(), ..ActionUnavailable::new(message) });
    };
    Ok(ActionPrompt {
        headline: format!("You are about to approve {step} of {}.", run.id),
        fields: vec![
            ("service", run.plan.service.to_string()),
            ("plan", run.plan_hash.to_string()),
            ("asked", prompt.text.clone()),
        ],
        notes: Vec::new(),
        subject: step_subject(&run.id, step, &run.plan_hash),
    })
}

fn discard_prompt(run: &Run, step: &StepId, region: &RegionId, since: Timestamp, reason: &str) -> ActionPrompt {
    ActionPrompt {
        headline: format!("You are about to discard the writes that only {region} has."),
        fields: vec![
            ("run", run.id.to_string()),
            ("service", describe_move(run)),
            ("plan", run.plan_hash.to_string()),
            ("next step", step.to_string()),
            ("blocked by", reason.to_owned()),
            (
                "loss",
                format!("all that {region} accepted between its last copy and {}; not counted", text::time(since)),
            ),
        ],
        notes: vec![format!("Copy what you need from {region} first. The mesh keeps no copy of it.")],
        subject: discard_subject(&run.id, &run.plan_hash, region, since),
    }
}

fn loss_prompt(run: &Run) -> Result<ActionPrompt, ActionUnavailable> {
    let (region, to) = (&run.plan.from, &run.plan.to);
    let reason_field = match &run.state {
        RunState::Blocked { reason, need: RequiredAction::LossApproval { .. } } => ("blocked by", reason.clone()),
        RunState::Running if is_fencing_source(run) => match unanswered_fence(run) {
            Some((_, stall)) => ("now", format!("{region} does not answer ({})", stall.reason)),
            None => ("now", format!("{region} is being fenced; your signature is used only if that fails")),
        },
        state @ (RunState::Running
        | RunState::RollingBack
        | RunState::Blocked { .. }
        | RunState::Done
        | RunState::Compensated
        | RunState::Refused { .. }) => {
            let message = format!("{} is {}: it does not wait for a data-loss approval", run.id, state.name());
            let hint = Some(format!("`meshctl run show {}` shows what it waits for", run.id));
            return Err(ActionUnavailable { hint, ..ActionUnavailable::new(message) });
        }
    };
    let loss_warning = format!(
        "Clients of {region} may still write there; what they write, and what was not replicated, will be missing in \
         {to}."
    );
    let margin = format!(
        "The loss may grow until the second person has signed: you accept up to {} more.",
        text::duration(SECOND_APPROVAL_MARGIN)
    );
    Ok(ActionPrompt {
        headline: format!("You are about to accept that {region} is NOT proven fenced."),
        fields: vec![
            ("run", run.id.to_string()),
            ("service", describe_move(run)),
            ("plan", run.plan_hash.to_string()),
            reason_field,
            ("expected loss", text::loss(&run.loss)),
        ],
        notes: [Some(loss_warning), stale_dns_note(run), Some(margin)].into_iter().flatten().collect(),
        subject: loss_subject(&run.id, &run.plan_hash, &run.loss.after(SECOND_APPROVAL_MARGIN)),
    })
}

/// The DNS records that could not be checked, because Route 53 or their server was lost with the region.
fn stale_dns_note(run: &Run) -> Option<String> {
    let skipped = run.plan.steps.iter().filter_map(|step| {
        let name = step.action.record().filter(|name| {
            step.action.is_dns_preflight() && name.routing.mechanism() == RoutingMechanism::ZoneUpdate
        })?;
        let state = &run.steps.get(&step.id)?.forward.state;
        matches!(state, ExecutionState::Skipped { .. }).then_some(name.record)
    });
    let names = skipped.collect::<Vec<&str>>().join(", ");
    (!names.is_empty())
        .then(|| format!("{names} cannot be changed now: clients stay at {} until DNS can be changed.", run.plan.from))
}

/// In mode `fence`: whether the signature is for the release rather than for accepting a loss.
fn is_promotion_approval(run: &Run) -> bool {
    match &run.state {
        RunState::Blocked { need, .. } => matches!(need, RequiredAction::Approval { .. }),
        RunState::Running => unanswered_fence(run).is_none() && gated_step(run).is_some(),
        RunState::RollingBack | RunState::Done | RunState::Compensated | RunState::Refused { .. } => false,
    }
}

/// The first step that a run of mode `fence` does not begin without an approval.
fn gated_step(run: &Run) -> Option<&Step> {
    run.plan.steps.iter().find(|step| run.awaits_promotion_approval(step))
}

fn promotion_prompt(run: &Run) -> Result<ActionPrompt, ActionUnavailable> {
    let step =
        gated_step(run).ok_or_else(|| ActionUnavailable::new(format!("{} does not wait for an approval", run.id)))?;
    let people = if let RunState::Blocked { need: RequiredAction::Approval { people, .. }, .. } = &run.state {
        format!("{people} required")
    } else {
        "one is enough, unless more may be lost than the objective allows: then two".to_owned()
    };
    Ok(ActionPrompt {
        headline: format!("You are about to let {} run its first irreversible step.", run.id),
        fields: vec![
            ("run", run.id.to_string()),
            ("service", describe_move(run)),
            ("plan", run.plan_hash.to_string()),
            ("next step", format!("{}: {}", step.id, step.title)),
            ("expected loss", text::loss(&run.loss)),
            ("signatures", people),
        ],
        notes: vec!["If the expected loss grows before that, your approval no longer counts.".to_owned()],
        subject: proceed_subject(&run.id, &run.plan_hash, &run.loss),
    })
}
