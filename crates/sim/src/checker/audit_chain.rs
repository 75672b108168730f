//! AuditChain: each coordinator's audit has one record for each command that was committed, refused ones too; it reaches
//! what was exported before; and an export that somebody has edited, cut, or taken a record out of is found out.

use std::rc::Rc;

use mesh_core::state::AppliedCommand;
use mesh_proto::ChainHead;
use mesh_proto::v1::AuditRecord;

use crate::audit::Audit;
use crate::event::Entry;
use crate::world::World;

/// Of seeds without a planted bug, one in this many verifies a whole chain.
const VERIFY_ONE_IN: u64 = 4;

#[derive(Default)]
pub struct Chain {
    /// What every replica must have.
    pub canonical: Audit,
    /// A head that somebody took away while all went on.
    exported: Option<ChainHead>,
}

impl Chain {
    /// A head that was exported after a backup is not in what is restored from it.
    pub fn reset(&mut self, canonical: Audit) {
        self.exported = self.exported.filter(|existing| existing.records < canonical.head.records);
        self.canonical = canonical;
    }
}

impl World {
    /// A replica has applied a command: its audit grows.
    pub fn audit_applied(&mut self, node: usize, index: usize, entry: &Rc<Entry>, applied: &AppliedCommand) {
        let Some(command) = &entry.command else { return };
        self.nodes[node].audited_commands += 1;
        if !self.is_audited(applied) {
            return;
        }
        let at = self.nodes[node].audit.records.len();
        let existing = self.checker.chain.canonical.records.get(at).cloned();
        self.nodes[node].audit.append(index + 1, entry.at, command, applied, existing.as_ref());
        if self.checker.chain.exported.is_none() && at > 3 {
            self.checker.chain.exported = Some(self.nodes[node].audit.head);
        }
    }

    pub fn check_audits(&mut self) {
        if self.planted_bug.is_none() && self.rng.below(VERIFY_ONE_IN) != 0 {
            return;
        }
        for node in 0..self.nodes.len() {
            let (record_count, applied) = (self.nodes[node].audit.records.len(), self.nodes[node].audited_commands);
            if record_count != applied {
                self.record_violation(
                    "AuditChain",
                    format!("node {node} has {record_count} records of {applied} commands"),
                );
            }
        }
        let Some(exported_head) = self.checker.chain.exported else { return };
        let Some(node) = self.leader() else { return };
        let genuine: Vec<AuditRecord> =
            self.nodes[node].audit.records.iter().map(|record| (**record).clone()).collect();
        if self.verify_audit(&exported_head, &genuine).is_none() {
            self.record_violation("AuditChain", format!("the audit of node {node} does not verify"));
        }
        let (altered, description) = self.tamper(genuine, &exported_head);
        self.record_coverage("an audit was tampered with");
        if self.verify_audit(&exported_head, &altered).is_some() {
            self.record_violation("AuditChain", format!("an audit with {description} passes verification"));
        }
    }

    fn tamper(&mut self, mut records: Vec<AuditRecord>, exported_head: &ChainHead) -> (Vec<AuditRecord>, &'static str) {
        let below = usize::try_from(exported_head.records).unwrap_or(records.len()).min(records.len());
        let at = self.rng.index(below);
        let description = match self.rng.below(4) {
            0 => {
                records[at].actor.push('!');
                "an edit"
            }
            1 => {
                records.remove(at);
                "a record dropped"
            }
            2 if at > 0 => {
                records.swap(at, at - 1);
                "two records swapped"
            }
            _ => {
                records.truncate(at);
                "its end cut off"
            }
        };
        (records, description)
    }
}
