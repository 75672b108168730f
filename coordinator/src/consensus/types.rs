//! The types of the mesh's entries, members and replies, as declared to openraft.

use std::fmt;

use bytes::Bytes;
use mesh_core::state::Reply;

openraft::declare_raft_types!(
    pub Types:
        D = LogBytes,
        R = ApplyResponse,
        NodeId = u64,
        Node = Member,
        AsyncRuntime = openraft_rt_tokio::TokioRuntime,
);

pub type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
pub type LogId = openraft::LogId<LeaderId>;
pub type Vote = openraft::Vote<LeaderId>;
pub type Membership = openraft::Membership<u64, Member>;
pub type StoredMembership = openraft::StoredMembership<LeaderId, u64, Member>;
pub type Payload = openraft::EntryPayload<LogBytes, u64, Member>;
pub type RaftEntry = openraft::Entry<LeaderId, Payload>;
pub type SnapshotMeta = openraft::SnapshotMeta<LeaderId, u64, Member>;
pub type RaftSnapshot = openraft::Snapshot<LeaderId, u64, Member, SnapshotData>;
pub type Raft = openraft::Raft<Types, super::machine::StateMachine>;

/// An encoded `mesh.v1.LogCommand`. The mesh defines the log's bytes, independently of openraft's types.
#[derive(Clone, PartialEq, Eq)]
pub struct LogBytes(pub Bytes);

/// The reply of `apply`; `None` for entries that carry no command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApplyResponse(pub Option<Reply>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    pub address: String,
    pub region: String,
}

/// A snapshot file: one of this node, or one that has just come in.
#[derive(Debug)]
pub struct SnapshotData {
    pub path: std::path::PathBuf,
    /// Owns a received file until it is renamed to its final name.
    pub part: Option<crate::store::snapshot::PartialFile>,
}

impl fmt::Debug for LogBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LogBytes({})", self.0.len())
    }
}

impl fmt::Display for LogBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}
