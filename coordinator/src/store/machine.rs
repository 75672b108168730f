//! The applied state in memory, and what one entry does to it.
//!
//! `state_hash` after command i is SHA-256(hash before ‖ i ‖ hash of the command ‖ for each touched entity in order:
//! key ‖ facts or tombstone). Replicas at the same index hold the same hash (invariant ReplicaAgreement), also when
//! their versions word things differently: the facts are the entity without its wording. The hash covers the history,
//! so it cannot be computed from the entities alone; `digest`, the exclusive or of the hashes of all entities, can be,
//! and shows whether a node's stored entities are complete.

use std::collections::{BTreeMap, VecDeque};

use mesh_core::model::ids::Hash32;
use mesh_core::model::time::Timestamp;
use mesh_core::state::cluster_version::{self, CLUSTER_VERSION};
use mesh_core::state::{ClusterState, Command, Reply};
use mesh_proto::v1::raft_entry::Payload;
use mesh_proto::{ChainHead, sha256, v1};
use prost::Message;
use sha2::{Digest, Sha256};

use super::StoreError;
use super::entities;
use super::history::ChainPoint;
use super::position::{self, LogPosition};

/// The metadata of the applied state: everything except its entities.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StateSummary {
    pub applied: Option<LogPosition>,
    pub membership_at: Option<LogPosition>,
    pub membership: v1::RaftMembership,
    pub state_hash: Hash32,
    pub audit: ChainHead,
}

#[derive(Clone, Debug, Default)]
pub struct AppliedState {
    pub cluster: ClusterState,
    pub summary: StateSummary,
    hashes: BTreeMap<String, Hash32>,
    digest: Hash32,
    /// The state after each of the last commands, the newest last.
    checksums: VecDeque<StateChecksum>,
}

/// What replicas compare. If two checksums for the same index differ, one replica is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateChecksum {
    /// The index of the last command that this checksum covers.
    pub index: u64,
    pub state_hash: Hash32,
    pub audit_head: Hash32,
}

/// Replicas compare checksums every few seconds. Enough are kept to answer a slow replica, which asks for an older
/// index.
const CHECKSUMS_KEPT: usize = 4_096;

/// What a batch of entries changed, to be written as one.
#[derive(Debug, Default)]
pub struct Changes {
    /// The last value of each touched entity; `None` if it was removed.
    pub entities: BTreeMap<String, Option<Vec<u8>>>,
    pub audit: Vec<v1::AuditRecord>,
    /// Runs that left the state, each with the index of the command that made them leave.
    pub retired: Vec<(u64, v1::Run)>,
}

impl AppliedState {
    /// The state that a snapshot or a store holds.
    pub fn restore(cluster: ClusterState, summary: StateSummary) -> Self {
        let mut machine = Self { summary, ..Self::default() };
        for entity in entities::all(&cluster) {
            let value = entities::encode(&cluster, &entity);
            machine.update_digest(&entities::key(&entity), value.as_deref());
        }
        machine.cluster = cluster;
        machine.record_checksum();
        machine
    }

    fn record_checksum(&mut self) {
        let StateSummary { state_hash, audit, .. } = &self.summary;
        if audit.records == 0 {
            return;
        }
        if self.checksums.len() >= CHECKSUMS_KEPT {
            self.checksums.pop_front();
        }
        self.checksums.push_back(StateChecksum { index: audit.index, state_hash: *state_hash, audit_head: audit.hash });
    }

    pub fn latest_checksum(&self) -> Option<StateChecksum> {
        self.checksums.back().copied()
    }

    /// The state as it was after entry `index`, if that was applied and is remembered.
    pub fn checksum_at(&self, index: u64) -> Option<StateChecksum> {
        let applied = self.summary.applied.is_some_and(|position| position.index >= index);
        self.checksums.iter().rev().find(|checksum| checksum.index <= index).copied().filter(|_| applied)
    }

    pub fn digest(&self) -> Hash32 {
        self.digest
    }

    pub fn keys(&self) -> impl Iterator<Item = &String> {
        self.hashes.keys()
    }

    /// Applies one committed entry. Blank entries and changes of membership have no reply.
    pub fn apply(&mut self, entry: v1::RaftEntry, changes: &mut Changes) -> Result<Option<Reply>, StoreError> {
        self.apply_with_version(CLUSTER_VERSION, entry, changes)
    }

    /// Like [`AppliedState::apply`], for a version that supports the cluster version `supported`.
    pub(super) fn apply_with_version(
        &mut self,
        supported: u32,
        entry: v1::RaftEntry,
        changes: &mut Changes,
    ) -> Result<Option<Reply>, StoreError> {
        let position = position::of_entry(&entry).map_err(|error| StoreError::Unreadable(error.to_string()))?;
        if self.summary.applied >= Some(position) {
            let applied = self.summary.applied;
            return Err(StoreError::Unreadable(format!("entry {position:?} comes after {applied:?} was applied")));
        }
        let reply = match entry.payload {
            Some(Payload::Blank(_)) => None,
            Some(Payload::Membership(membership)) => {
                self.summary.membership = membership;
                self.summary.membership_at = Some(position);
                None
            }
            Some(Payload::Command(bytes)) => Some(self.apply_command(supported, position.index, bytes, changes)?),
            None => return Err(StoreError::Unreadable(format!("entry {} has no payload known here", position.index))),
        };
        self.summary.applied = Some(position);
        Ok(reply)
    }

    fn apply_command(
        &mut self,
        supported: u32,
        index: u64,
        bytes: Vec<u8>,
        changes: &mut Changes,
    ) -> Result<Reply, StoreError> {
        let (at, command) = decode_command_with_version(supported, &bytes)
            .map_err(|reason| StoreError::Unreadable(format!("command {index}: {reason}")))?;
        let applied = self.cluster.apply(at, &command);
        let mut hash = Sha256::new();
        hash.update(self.summary.state_hash.0);
        hash.update(index.to_be_bytes());
        hash.update(sha256(&bytes).0);
        for entity in &applied.touched {
            let key = entities::key(entity);
            let value = entities::encode(&self.cluster, entity);
            let hashed_bytes = value.as_deref().map(|value| entities::hashed_bytes(&self.cluster, entity, value));
            hash_value(&mut hash, &key, hashed_bytes.as_deref());
            self.update_digest(&key, value.as_deref());
            changes.entities.insert(key, value);
        }
        self.summary.state_hash = Hash32(hash.finalize().into());
        let record = mesh_proto::audit::next_record(
            &self.summary.audit,
            index,
            self.cluster.now,
            &applied.summary,
            bytes,
            self.summary.state_hash,
        );
        self.summary.audit =
            self.summary.audit.advance(&record).map_err(|error| StoreError::Failed(error.to_string()))?;
        self.record_checksum();
        changes.audit.push(record);
        changes.retired.extend(applied.retired.iter().map(|run| (index, v1::Run::from(run))));
        Ok(applied.reply)
    }

    fn update_digest(&mut self, key: &str, value: Option<&[u8]>) {
        let before = match value {
            None => self.hashes.remove(key),
            Some(_) => {
                let mut hash = Sha256::new();
                hash_value(&mut hash, key, value);
                let hash = Hash32(hash.finalize().into());
                xor_into(&mut self.digest, &hash);
                self.hashes.insert(key.to_owned(), hash)
            }
        };
        if let Some(before) = before {
            xor_into(&mut self.digest, &before);
        }
    }
}

/// Lengths come before bytes, so that no two sequences of entities have the same hash input.
fn hash_value(hash: &mut Sha256, key: &str, value: Option<&[u8]>) {
    hash.update((key.len() as u64).to_be_bytes());
    hash.update(key);
    match value {
        None => hash.update([0]),
        Some(value) => {
            hash.update([1]);
            hash.update((value.len() as u64).to_be_bytes());
            hash.update(value);
        }
    }
}

fn xor_into(digest: &mut Hash32, hash: &Hash32) {
    digest.0.iter_mut().zip(hash.0).for_each(|(digest, hash)| *digest ^= hash);
}

pub fn encode_command(at: Timestamp, command: &Command) -> Vec<u8> {
    mesh_proto::log_command(at, command).encode_to_vec()
}

/// Decodes a command, and refuses one that this version would apply differently from a newer version. Coordinators
/// encode commands in only one way, so a longer encoding contains a field that this version does not know.
pub fn decode_command(bytes: &[u8]) -> Result<(Timestamp, Command), String> {
    decode_command_with_version(CLUSTER_VERSION, bytes)
}

/// Like [`decode_command`], for a version that supports the cluster version `supported`.
pub(crate) fn decode_command_with_version(supported: u32, bytes: &[u8]) -> Result<(Timestamp, Command), String> {
    let message = v1::LogCommand::decode(bytes).map_err(|error| error.to_string())?;
    if message.encoded_len() != bytes.len() {
        return Err("it has a field that this version does not know".to_owned());
    }
    let (at, command) = message.try_into().map_err(|error: mesh_proto::DecodeError| error.to_string())?;
    if let Command::RaiseClusterVersion { cluster_version } = &command {
        check_cluster_version(*cluster_version, supported)?;
    }
    Ok((at, command))
}

/// Refuses a cluster version above `supported`, which is [`CLUSTER_VERSION`] or higher.
pub(super) fn check_cluster_version(cluster_version: u32, supported: u32) -> Result<(), String> {
    if cluster_version <= supported { Ok(()) } else { cluster_version::check(cluster_version) }
}

/// The header of a snapshot, which is also how the store of applied state keeps its summary. `base` is where the
/// accompanying history begins.
pub fn header(summary: &StateSummary, base: ChainPoint, records: u64) -> v1::SnapshotHeader {
    let meta = v1::RaftSnapshotMeta {
        last_log_id: summary.applied.map(Into::into),
        membership_log_id: summary.membership_at.map(Into::into),
        membership: Some(summary.membership.clone()),
        snapshot_id: String::new(),
    };
    v1::SnapshotHeader {
        format: FORMAT,
        meta: meta.encode_to_vec(),
        state_hash: summary.state_hash.0.to_vec(),
        audit_head: summary.audit.hash.0.to_vec(),
        records,
        base: Some(base.into()),
        ..Default::default()
    }
}

/// The format version of snapshot files and of the summary in the store.
pub const FORMAT: u32 = 4;

/// The summary that a header holds, except for the number of audit records and the index of the last.
pub fn summary(header: &v1::SnapshotHeader) -> Result<StateSummary, String> {
    if header.format != FORMAT {
        return Err(format!("format {}, where {FORMAT} is known", header.format));
    }
    let meta = v1::RaftSnapshotMeta::decode(header.meta.as_slice()).map_err(|error| error.to_string())?;
    let position = |id: Option<v1::RaftLogId>| id.map(LogPosition::try_from).transpose().map_err(|e| e.to_string());
    let hash = |bytes: &[u8]| bytes.try_into().map(Hash32).map_err(|_| "a hash does not have 32 bytes".to_owned());
    Ok(StateSummary {
        applied: position(meta.last_log_id)?,
        membership_at: position(meta.membership_log_id)?,
        membership: meta.membership.unwrap_or_default(),
        state_hash: hash(&header.state_hash)?,
        audit: ChainHead { hash: hash(&header.audit_head)?, ..ChainHead::default() },
    })
}

/// The point at which the history that accompanies a header begins.
pub fn base(header: &v1::SnapshotHeader) -> Result<ChainPoint, String> {
    header.base.clone().map_or(Ok(ChainPoint::default()), ChainPoint::try_from)
}
