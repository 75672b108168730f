//! Who has approved what for a run.

use crate::auth;
use crate::model::ids::{KeyId, StepId};
use crate::model::time::Timestamp;
use crate::plan::Action;
use crate::state::run::{Need, Run, RunState};

/// What a subject approves of this run and plan. The bound is the loss that it accepts; older subjects name none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Approved<'s> {
    Loss {
        bound: Option<&'s str>,
    },
    Proceed {
        bound: &'s str,
    },
    Skip {
        step: StepId,
    },
    /// What an approval step asks.
    Step {
        step: StepId,
    },
    /// The loss of the writes that the run is held for.
    Discard,
}

impl Approved<'_> {
    /// Whether both approve the same thing, regardless of their bounds. A person's newer approval then replaces the
    /// older.
    pub fn is_as(&self, other: &Self) -> bool {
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
pub(crate) fn approved<'s>(run: &Run, subject: &'s str) -> Option<Approved<'s>> {
    let named = |step: &&crate::plan::Step| auth::skip_subject(&run.id, &step.id, &run.plan_hash) == subject;
    if let Some(step) = run.plan.steps.iter().find(named) {
        return Some(Approved::Skip { step: step.id.clone() });
    }
    let asked = |step: &&crate::plan::Step| {
        matches!(step.action, Action::Approve { .. })
            && auth::step_subject(&run.id, &step.id, &run.plan_hash) == subject
    };
    if let Some(step) = run.plan.steps.iter().find(asked) {
        return Some(Approved::Step { step: step.id.clone() });
    }
    if let RunState::Held { need: Need::Discard { region, since, .. }, .. } = &run.state
        && auth::discard_subject(&run.id, &run.plan_hash, region, *since) == subject
    {
        return Some(Approved::Discard);
    }
    let of = |word: &str| subject.strip_prefix(&format!("{word} {} {}", run.id, run.plan_hash));
    match (of(auth::Signed::Loss.word()), of(auth::Signed::Proceed.word())) {
        (Some(""), _) => Some(Approved::Loss { bound: None }),
        (Some(bound), _) => Some(Approved::Loss { bound: Some(bound.strip_prefix(' ')?) }),
        (None, Some(bound)) => Some(Approved::Proceed { bound: bound.strip_prefix(' ')? }),
        (None, None) => None,
    }
}

/// Keys of approvals that hold now, one for each owner: `Approve` has replaced older ones and checked the owners.
pub(crate) fn keys(run: &Run, now: Timestamp, counts: impl Fn(&Approved<'_>) -> bool) -> Vec<KeyId> {
    run.approvals
        .iter()
        .filter(|approval| {
            approval.expires_at > now && approved(run, &approval.subject).is_some_and(|what| counts(&what))
        })
        .map(|approval| approval.key.clone())
        .collect()
}

/// Keys of valid consents, one for each owner. `Approve` has replaced expired ones and checked the owners.
pub(crate) fn consenting_keys(run: &Run, now: Timestamp) -> Vec<crate::model::ids::KeyId> {
    keys(run, now, |what| matches!(what, Approved::Loss { bound } if run.covers(*bound)))
}

/// How many more people must consent before the run continues without a proof that its old region is closed.
pub fn consents_missing(run: &Run, now: Timestamp) -> u32 {
    u32::try_from(auth::APPROVALS_NEEDED.saturating_sub(consenting_keys(run, now).len())).unwrap_or(u32::MAX)
}

/// Have two people accepted that the old region is not proven closed?
pub(crate) fn consented(run: &Run, now: crate::model::time::Timestamp) -> bool {
    consenting_keys(run, now).len() >= crate::auth::APPROVALS_NEEDED
}
