//! Each coordinator's audit: what `coordinator/src/store/machine.rs` appends for each command, by the chain that runs in
//! production (`mesh_proto::audit`).

use std::rc::Rc;

use mesh_core::model::ids::Hash32;
use mesh_core::model::time::Timestamp;
use mesh_core::state::{AppliedCommand, Command};
use mesh_proto::v1::AuditRecord;
use mesh_proto::{ChainHead, audit};
use prost::Message;

use crate::plant::Bug;
use crate::world::World;

#[derive(Clone, Debug, Default)]
pub struct Audit {
    pub records: Vec<Rc<AuditRecord>>,
    pub head: ChainHead,
}

impl Audit {
    /// Appends the next record, or reuses the one that another replica made from the same input.
    pub fn append(
        &mut self,
        index: usize,
        at: Timestamp,
        command: &Command,
        applied: &AppliedCommand,
        existing: Option<&Rc<AuditRecord>>,
    ) {
        let note = &applied.summary;
        let matches = |record: &&Rc<AuditRecord>| {
            record.previous == self.head.hash.0 && record.text == note.text && record.refused == note.refused
        };
        let record = existing.filter(matches).cloned().unwrap_or_else(|| {
            let bytes = mesh_proto::log_command(at, command).encode_to_vec();
            Rc::new(audit::next_record(&self.head, index as u64, at, note, bytes, Hash32([0; 32])))
        });
        let hash = record.hash.as_slice().try_into().map(Hash32).expect("it was made here");
        self.head = ChainHead { records: self.head.records + 1, index: index as u64, hash };
        self.records.push(record);
    }
}

impl World {
    pub fn is_audited(&self, applied: &AppliedCommand) -> bool {
        !(applied.summary.refused && self.bug(Bug::RefusedUnaudited))
    }

    /// What `meshctl admin audit verify` reports about an export, where `known` was the head of an earlier one.
    pub fn verify_audit(&self, exported_head: &ChainHead, records: &[AuditRecord]) -> Option<ChainHead> {
        let exported_head = if self.bug(Bug::TruncationUnseen) { ChainHead::default() } else { *exported_head };
        let mut records = records.to_vec();
        if self.bug(Bug::EditUnseen) {
            let canonical = &self.checker.chain.canonical.records;
            for record in &mut records {
                let existing = canonical.iter().find(|existing| existing.index == record.index);
                record.text = existing.map_or_else(String::new, |existing| existing.text.clone());
            }
        }
        audit::verify_chain_against(&exported_head, records).ok()
    }
}
