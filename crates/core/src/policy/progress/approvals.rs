//! Who has approved what for a run.

use crate::auth;
use crate::model::ids::{KeyId, StepId};
use crate::model::time::Timestamp;
use crate::plan::Action;
use crate::state::run::{RequiredAction, Run, RunState};

/// What a subject approves of this run and plan. The bound is the loss that it accepts; older subjects name none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ApprovalScope<'s> {
    Loss {
        bound: Option<&'s str>,
    },
    Proceed {
        bound: &'s str,
    },
    Skip {
        step: StepId,
    },
    /// An approval step.
    Step {
        step: StepId,
    },
    /// The loss of the writes that the run is blocked on.
    Discard,
}

impl ApprovalScope<'_> {
    /// Whether both approve the same thing, regardless of their bounds. A person's newer approval then replaces the
    /// older.
    pub fn has_same_scope(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Loss { .. }, Self::Loss { .. })
            | (Self::Proceed { .. }, Self::Proceed { .. })
            | (Self::Discard, Self::Discard) => true,
            (Self::Skip { step }, Self::Skip { step: other }) => step == other,
            (Self::Step { step }, Self::Step { step: other }) => step == other,
            (Self::Loss { .. } | Self::Proceed { .. } | Self::Skip { .. } | Self::Step { .. } | Self::Discard, _) => {
                false
            }
        }
    }
}

/// None: it is for another run, another plan, or for nothing that can be approved.
pub(crate) fn approval_scope<'s>(run: &Run, subject: &'s str) -> Option<ApprovalScope<'s>> {
    let matches_skip = |step: &&crate::plan::Step| auth::skip_subject(&run.id, &step.id, &run.plan_hash) == subject;
    if let Some(step) = run.plan.steps.iter().find(matches_skip) {
        return Some(ApprovalScope::Skip { step: step.id.clone() });
    }
    let matches_step = |step: &&crate::plan::Step| {
        matches!(step.action, Action::Approve { .. })
            && auth::step_subject(&run.id, &step.id, &run.plan_hash) == subject
    };
    if let Some(step) = run.plan.steps.iter().find(matches_step) {
        return Some(ApprovalScope::Step { step: step.id.clone() });
    }
    if let RunState::Blocked { need: RequiredAction::Discard { region, since, .. }, .. } = &run.state
        && auth::discard_subject(&run.id, &run.plan_hash, region, *since) == subject
    {
        return Some(ApprovalScope::Discard);
    }
    let strip_prefix = |keyword: &str| subject.strip_prefix(&format!("{keyword} {} {}", run.id, run.plan_hash));
    match (strip_prefix(auth::ApprovalKind::Loss.keyword()), strip_prefix(auth::ApprovalKind::Proceed.keyword())) {
        (Some(""), _) => Some(ApprovalScope::Loss { bound: None }),
        (Some(bound), _) => Some(ApprovalScope::Loss { bound: Some(bound.strip_prefix(' ')?) }),
        (None, Some(bound)) => Some(ApprovalScope::Proceed { bound: bound.strip_prefix(' ')? }),
        (None, None) => None,
    }
}

/// Keys of approvals that are valid now, one for each owner: `Approve` has replaced older ones and checked the owners.
pub(crate) fn approving_keys(run: &Run, now: Timestamp, predicate: impl Fn(&ApprovalScope<'_>) -> bool) -> Vec<KeyId> {
    run.approvals
        .iter()
        .filter(|approval| {
            approval.expires_at > now && approval_scope(run, &approval.subject).is_some_and(|scope| predicate(&scope))
        })
        .map(|approval| approval.key.clone())
        .collect()
}

/// Keys of valid data-loss approvals, one for each owner. `Approve` has replaced expired ones and checked the owners.
pub(crate) fn loss_approval_keys(run: &Run, now: Timestamp) -> Vec<crate::model::ids::KeyId> {
    approving_keys(run, now, |scope| matches!(scope, ApprovalScope::Loss { bound } if run.covers(*bound)))
}

/// How many more people must approve the loss before the run continues without a proof that its old region is fenced.
pub fn loss_approvals_missing(run: &Run, now: Timestamp) -> u32 {
    u32::try_from(auth::APPROVALS_NEEDED.saturating_sub(loss_approval_keys(run, now).len())).unwrap_or(u32::MAX)
}

/// Have two people accepted that the old region is not proven fenced?
pub(crate) fn is_loss_approved(run: &Run, now: crate::model::time::Timestamp) -> bool {
    loss_approval_keys(run, now).len() >= crate::auth::APPROVALS_NEEDED
}
