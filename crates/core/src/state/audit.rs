//! The description of each committed command in the audit chain.

use serde::{Deserialize, Serialize};

use crate::model::ids::{RunId, ServiceId};

/// One line of the audit. `apply` creates it, and the store adds it to the chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditSummary {
    /// The requester: a SPIFFE id, or `mesh` for the leader's own decisions.
    pub actor: String,
    /// The command's name, kebab-case.
    pub kind: String,
    pub service: Option<ServiceId>,
    pub run: Option<RunId>,
    pub text: String,
    /// Refused commands are audited too.
    pub refused: bool,
}
