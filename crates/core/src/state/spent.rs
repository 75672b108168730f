//! Approvals that have had their effect. An approval works once (invariant TwoPerson).
//!
//! The subject of an approval for a run, an override or an emergency order contains a generation, which is never used
//! again. Other subjects can recur: a key is enrolled, revoked, and enrolled again. Their approvals are recorded here
//! until they expire.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::model::ids::KeyId;
use crate::model::time::Timestamp;
use crate::state::run::Approval;

/// Enough to enrol the most keys that a mesh can have, and to revoke them, on one day.
pub const SPENT_MAX: usize = 512;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpentApprovals {
    pub approvals: BTreeSet<SpentApproval>,
    /// The subject of the latest change of membership. Raft executes that change after the decision, and may fail to.
    /// So it can be requested again with the same approvals, until another change is decided.
    pub last_membership: Option<String>,
}

/// What a signature covers. The signature itself is left out, so that another encoding of it is no new approval.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SpentApproval {
    pub expires_at: Timestamp,
    pub key: KeyId,
    pub subject: String,
}

impl SpentApprovals {
    pub fn refuses(&self, approval: &Approval) -> bool {
        self.last_membership.as_ref() != Some(&approval.subject) && self.approvals.contains(&approval.into())
    }

    pub fn record<'a>(&mut self, approvals: impl IntoIterator<Item = &'a Approval>) {
        self.approvals.extend(approvals.into_iter().map(SpentApproval::from));
    }

    /// An expired approval is refused for its expiry.
    pub fn forget_expired(&mut self, now: Timestamp) {
        while self.approvals.first().is_some_and(|spent| spent.expires_at <= now) {
            self.approvals.pop_first();
        }
        if self.approvals.is_empty() {
            self.last_membership = None;
        }
    }
}

impl From<&Approval> for SpentApproval {
    fn from(approval: &Approval) -> Self {
        Self { expires_at: approval.expires_at, key: approval.key.clone(), subject: approval.subject.clone() }
    }
}
