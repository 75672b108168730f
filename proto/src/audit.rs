//! The audit chain: each record holds the hash of the one before it, so that an edit, a drop, a swap or a truncation
//! below an exported head is found (invariant AuditChain).
//!
//! The hash covers the facts and the hash of the command. It does not cover the command itself, so a secret can be taken out
//! of the history and the chain still holds; nor the text, which two versions may word differently.

use mesh_core::model::ids::Hash32;
use mesh_core::model::time::Timestamp;
use mesh_core::state::audit::AuditSummary;
use prost::Message;

use crate::hash::sha256;
use crate::v1::AuditRecord;

/// What the first record holds as `previous`.
pub const GENESIS: Hash32 = Hash32([0; 32]);

/// The last record of a chain that was verified up to it. Kept elsewhere, it proves later that nothing was cut off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChainHead {
    /// Records so far.
    pub records: u64,
    /// Log index of the last one; 0 without any.
    pub index: u64,
    pub hash: Hash32,
}

impl Default for ChainHead {
    fn default() -> Self {
        Self { records: 0, index: 0, hash: GENESIS }
    }
}

/// Where a chain is broken.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChainBreak {
    #[error("audit record {index}: its content does not match its hash, so it was edited")]
    Edited { index: u64 },
    #[error("audit record {index}: it does not follow record {after}: one was dropped, swapped or inserted")]
    BrokenLink { index: u64, after: u64 },
    #[error("audit record {index}: its command does not match its command hash")]
    CommandEdited { index: u64 },
    #[error("audit record {index}: {field} has {len} bytes, 32 are needed")]
    Malformed { index: u64, field: &'static str, len: usize },
    #[error("the chain ends at record {index}, before the known head at {checkpoint_index}")]
    Truncated { index: u64, checkpoint_index: u64 },
    #[error("the record at the known head {checkpoint_index} is another one")]
    Forked { checkpoint_index: u64 },
}

/// Makes the next record of a chain. `command` is the encoded `LogCommand` as it is stored in the log.
pub fn next_record(
    head: &ChainHead,
    index: u64,
    at: Timestamp,
    note: &AuditSummary,
    command: Vec<u8>,
    state_hash: Hash32,
) -> AuditRecord {
    let name = |id: Option<String>| id.unwrap_or_default();
    let mut record = AuditRecord {
        index,
        at: at.as_millis(),
        previous: head.hash.0.to_vec(),
        actor: note.actor.clone(),
        kind: note.kind.clone(),
        service: name(note.service.as_ref().map(ToString::to_string)),
        run: name(note.run.as_ref().map(ToString::to_string)),
        text: note.text.clone(),
        refused: note.refused,
        command_hash: sha256(&command).0.to_vec(),
        state_hash: state_hash.0.to_vec(),
        hash: Vec::new(),
        command,
        erased_bytes: 0,
    };
    record.hash = audit_hash(&record).0.to_vec();
    record
}

/// SHA-256 over the encoding of the record with `hash`, `command`, `text` and `erased_bytes` empty.
pub fn audit_hash(record: &AuditRecord) -> Hash32 {
    let hashed_fields = AuditRecord {
        index: record.index,
        at: record.at,
        previous: record.previous.clone(),
        actor: record.actor.clone(),
        kind: record.kind.clone(),
        service: record.service.clone(),
        run: record.run.clone(),
        text: String::new(),
        refused: record.refused,
        command_hash: record.command_hash.clone(),
        state_hash: record.state_hash.clone(),
        hash: Vec::new(),
        command: Vec::new(),
        erased_bytes: 0,
    };
    sha256(&hashed_fields.encode_to_vec())
}

/// Takes the content out of a record. Its hashes stay, and so does the chain.
pub fn erase_content(record: &mut AuditRecord) {
    record.erased_bytes = command_bytes(record);
    record.command.clear();
    record.text.clear();
}

/// The length of its command, also after that was taken out.
pub fn command_bytes(record: &AuditRecord) -> u64 {
    record.erased_bytes.max(record.command.len() as u64)
}

/// Whether the record's command was erased, so that only its hash remains.
pub fn is_erased(record: &AuditRecord) -> bool {
    record.command.is_empty()
}

/// Verifies a whole chain, from its first record.
pub fn verify_chain(records: impl IntoIterator<Item = AuditRecord>) -> Result<ChainHead, ChainBreak> {
    records.into_iter().try_fold(ChainHead::default(), |head, record| head.advance(&record))
}

/// Verifies a whole chain and that it reaches, unchanged, a head that was known before.
pub fn verify_chain_against(
    checkpoint: &ChainHead,
    records: impl IntoIterator<Item = AuditRecord>,
) -> Result<ChainHead, ChainBreak> {
    let mut head = ChainHead::default();
    let mut reached_checkpoint = checkpoint.records == 0;
    for record in records {
        head = head.advance(&record)?;
        if head.index == checkpoint.index {
            if head.hash != checkpoint.hash {
                return Err(ChainBreak::Forked { checkpoint_index: checkpoint.index });
            }
            reached_checkpoint = true;
        }
    }
    match reached_checkpoint {
        true => Ok(head),
        false if head.index < checkpoint.index => {
            Err(ChainBreak::Truncated { index: head.index, checkpoint_index: checkpoint.index })
        }
        false => Err(ChainBreak::Forked { checkpoint_index: checkpoint.index }),
    }
}

impl ChainHead {
    /// The head after `record`, if it is the one that follows.
    pub fn advance(&self, record: &AuditRecord) -> Result<Self, ChainBreak> {
        let index = record.index;
        let hash = bytes32(index, "hash", &record.hash)?;
        let previous = bytes32(index, "previous", &record.previous)?;
        let command_hash = bytes32(index, "command_hash", &record.command_hash)?;
        bytes32(index, "state_hash", &record.state_hash)?;
        if audit_hash(record) != hash {
            return Err(ChainBreak::Edited { index });
        }
        if previous != self.hash || index <= self.index {
            return Err(ChainBreak::BrokenLink { index, after: self.index });
        }
        if !is_erased(record) && sha256(&record.command) != command_hash {
            return Err(ChainBreak::CommandEdited { index });
        }
        Ok(Self { records: self.records.saturating_add(1), index, hash })
    }
}

fn bytes32(index: u64, field: &'static str, bytes: &[u8]) -> Result<Hash32, ChainBreak> {
    let malformed = |_| ChainBreak::Malformed { index, field, len: bytes.len() };
    bytes.try_into().map(Hash32).map_err(malformed)
}
