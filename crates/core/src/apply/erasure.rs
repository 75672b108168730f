//! Erases content from the history with the approval of two people, such as a secret that was once in a manifest.

use std::collections::BTreeSet;

use super::{ApplyResult, ENDED_RUNS_KEPT, StateChange, invalid, precondition};
use crate::auth;
use crate::model::ids::RunId;
use crate::state::run::Approval;
use crate::state::{ClusterState, Reply};

/// The most records that one command erases, so that people can read what they sign.
pub const ERASE_BATCH_MAX: usize = 100;
/// Bounds the erased records, since each is listed in the state permanently.
const ERASED_MAX: usize = 1_000;

impl ClusterState {
    pub(super) fn erase(
        &mut self,
        records: &BTreeSet<u64>,
        runs: &BTreeSet<RunId>,
        approvals: &[Approval],
    ) -> ApplyResult {
        if records.is_empty() || records.len() > ERASE_BATCH_MAX {
            return Err(invalid(format!(
                "1 to {ERASE_BATCH_MAX} records can be erased at once, not {}",
                records.len()
            )));
        }
        if let Some(run) = runs.iter().find(|run| self.runs.contains_key(*run)) {
            return Err(precondition(format!(
                "the mesh still uses run {run}: it can be erased once {ENDED_RUNS_KEPT} later runs of its service have ended"
            )));
        }
        if self.erased.records.union(records).count() > ERASED_MAX {
            return Err(precondition(format!("a mesh erases at most {ERASED_MAX} records")));
        }
        self.consume_two_approvals(&auth::erase_subject(records), approvals)?;
        self.erased.records.extend(records);
        self.erased.runs.extend(runs.iter().cloned());
        let indexes = records.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let text = format!("the content of audit records was erased: {indexes}");
        Ok(StateChange { reply: Reply::Ok, touched: Vec::new(), text })
    }
}
