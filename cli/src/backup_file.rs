//! Offline verification of a backup file: its checksum, its audit chain from the first record, and that both match the
//! header.

use std::fs::File;
use std::io::{BufReader, Read, Seek, SeekFrom};
use std::path::Path;

use mesh_core::auth::denied::{Denial, Principal};
use mesh_core::model::ids::{AgentId, Hash32, KeyId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::aws_event::AwsEvent;
use mesh_core::state::run::Run;
use mesh_core::state::{AgentRecord, EnrolledKey, Freeze, Service, cluster_version};
use mesh_proto::audit::{ChainHead, GENESIS};
use mesh_proto::v1;
use prost::Message;
use v1::snapshot_record::Record;

use crate::varint::read_length;

const CHECKSUM_BYTES: u64 = 32;
/// The format version, the same as a coordinator's.
const FORMAT: u32 = 4;
const BLOCK_BYTES: usize = 1024 * 1024;
/// Maximum size of one record: the largest run that the core can hold.
const RECORD_BYTES_MAX: u64 = 1024 * 1024 * 1024;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupSummary {
    pub mesh: String,
    pub created_at: Timestamp,
    pub checksum: Hash32,
    /// The audit chain to its end.
    pub head: ChainHead,
    /// Last log entry that is in it.
    pub index: u64,
    pub services: u64,
    pub runs: u64,
    pub retired: u64,
    pub members: Vec<(u64, String)>,
}

/// Verifies a backup file and returns a summary of its contents.
pub fn verify(path: &Path) -> Result<BackupSummary, String> {
    let file = File::open(path).map_err(|error| error.to_string())?;
    let length = file.metadata().map_err(|error| error.to_string())?.len();
    let body_len = length.checked_sub(CHECKSUM_BYTES).ok_or("it is truncated")?;
    let mut reader = BufReader::with_capacity(BLOCK_BYTES, file);
    let checksum = checksum(&mut reader, body_len)?;
    reader.seek(SeekFrom::Start(0)).map_err(|error| error.to_string())?;
    let mut records = reader.take(body_len);
    let header: v1::SnapshotHeader = read_record(&mut records)?.ok_or("it is empty")?;
    if header.format != FORMAT {
        return Err(format!(
            "it has format {}, and this meshctl knows format {FORMAT}: use a meshctl of the version that made it",
            header.format
        ));
    }
    if !has_full_history(&header) || header.mesh.is_empty() {
        return Err("it is not in a backup format that this meshctl supports".to_owned());
    }
    let mut summary = summarize_header(&header)?;
    summary.checksum = checksum;
    let mut state_hash = Vec::new();
    let mut record_count = 0;
    while let Some(record) = read_record::<v1::SnapshotRecord>(&mut records)? {
        let record = record.record.ok_or("a record has an unknown kind")?;
        // A run that left the state belongs to the audit record before it.
        record_count += u64::from(!matches!(record, Record::Retired(_)));
        validate_record(&mut summary, record, &mut state_hash)?;
    }
    let head_matches = summary.head.hash.0.as_slice() == header.audit_head.as_slice();
    match head_matches && (summary.head.records == 0 || state_hash == header.state_hash) {
        true if record_count == header.records => Ok(summary),
        true => Err(format!("it contains {record_count} records, but its header declares {}", header.records)),
        false => Err(format!("its audit ends at record {}, which does not match its header", summary.head.index)),
    }
}

fn checksum(reader: &mut impl Read, body_len: u64) -> Result<Hash32, String> {
    let computed = mesh_proto::sha256_of(reader.by_ref().take(body_len)).map_err(|error| error.to_string())?;
    let mut stored = [0; 32];
    reader.read_exact(&mut stored).map_err(|error| error.to_string())?;
    match computed.0 == stored {
        true => Ok(computed),
        false => Err("its checksum does not match its content".to_owned()),
    }
}

/// Whether the file's history starts with the first record.
fn has_full_history(header: &v1::SnapshotHeader) -> bool {
    let genesis = v1::ChainPoint { segments: 0, records: 0, index: 0, hash: GENESIS.0.to_vec() };
    header.base.as_ref().is_none_or(|base| *base == genesis)
}

fn summarize_header(header: &v1::SnapshotHeader) -> Result<BackupSummary, String> {
    let meta = v1::RaftSnapshotMeta::decode(header.meta.as_slice()).map_err(|error| error.to_string())?;
    let has_term = |id: &Option<v1::RaftLogId>| id.is_none_or(|id| id.leader_id.is_some());
    if !has_term(&meta.last_log_id) || !has_term(&meta.membership_log_id) {
        return Err("its header has a log index without a term".to_owned());
    }
    if [&header.state_hash, &header.audit_head].iter().any(|hash| hash.len() != GENESIS.0.len()) {
        return Err("a hash in its header is not 32 bytes long".to_owned());
    }
    let nodes = meta.membership.unwrap_or_default().nodes;
    Ok(BackupSummary {
        mesh: header.mesh.clone(),
        created_at: Timestamp::from_millis(header.created_at),
        index: meta.last_log_id.map_or(0, |id| id.index),
        members: nodes.into_iter().map(|(id, node)| (id, node.address)).collect(),
        ..BackupSummary::default()
    })
}

/// Decodes a record as a coordinator would, so that unreadable data is found now and not during a restore.
fn validate_record(summary: &mut BackupSummary, record: Record, state_hash: &mut Vec<u8>) -> Result<(), String> {
    let text = |error: mesh_proto::DecodeError| error.to_string();
    match record {
        Record::Mesh(mesh) => {
            cluster_version::check(mesh.cluster_version)?;
            mesh.freeze.map(Freeze::try_from).transpose().map_err(text)?;
        }
        Record::Service(entry) => {
            <(ServiceId, Service)>::try_from(entry).map_err(text)?;
            summary.services += 1;
        }
        Record::Run(run) => {
            Run::try_from(run).map_err(text)?;
            summary.runs += 1;
        }
        Record::Agent(entry) => drop(<(AgentId, AgentRecord)>::try_from(entry).map_err(text)?),
        Record::Key(entry) => drop(<(KeyId, EnrolledKey)>::try_from(entry).map_err(text)?),
        Record::Denied(entry) => drop(<(Principal, Denial)>::try_from(entry).map_err(text)?),
        Record::AwsEvent(entry) => drop(AwsEvent::try_from(entry.event.unwrap_or_default()).map_err(text)?),
        Record::Audit(record) => {
            summary.head = summary.head.advance(&record).map_err(|error| error.to_string())?;
            *state_hash = record.state_hash;
        }
        Record::Retired(retired) if retired.index == summary.head.index && summary.head.records > 0 => {
            Run::try_from(retired.run.unwrap_or_default()).map_err(text)?;
            summary.retired += 1;
        }
        Record::Retired(retired) => return Err(format!("a run retired at {} is in the wrong position", retired.index)),
    }
    Ok(())
}

fn read_record<M: Message + Default>(records: &mut std::io::Take<BufReader<File>>) -> Result<Option<M>, String> {
    let Some(length) = read_length(records)? else { return Ok(None) };
    if length > RECORD_BYTES_MAX || length > records.limit() {
        return Err(format!("a record of {length} bytes"));
    }
    let mut bytes = Vec::new();
    records.take(length).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    M::decode(bytes.as_slice()).map(Some).map_err(|error| error.to_string())
}
