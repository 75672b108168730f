//! The applied state on disk, in sled: the entities by key, the unsealed history, and the position in the log.
//!
//! sled's flush is not an fsync, so sled must never hold the only copy of acknowledged data: everything here can be
//! rebuilt from a snapshot and the log. At startup the stored state is used only if its own digest shows that it is
//! complete and it agrees with the log; otherwise it is discarded. For the same reason no commit waits for sled
//! (`write_behind`).

use std::path::Path;

use mesh_core::model::ids::{Hash32, RunId, ServiceId};
use mesh_core::state::ClusterState;
use mesh_proto::{ChainHead, v1};
use prost::Message;

use super::StoreError;
use super::entities;
use super::fatal::FatalHandler;
use super::history::{ChainPoint, HistoryEntry, segment};
use super::machine::{self, AppliedState, Changes, StateSummary};
use write_behind::{Batch, WriteBehind};

mod write_behind;

/// Each key starts with a prefix that names the kind of its value.
const ENTITY_PREFIX: &[u8] = b"e/";
const AUDIT_PREFIX: &[u8] = b"a/";
/// The prefix of retired runs, which are keyed by the index of the command and the run's id.
const RETIRED_PREFIX: &[u8] = b"p/";
/// The summary, and the digest of the entities that belong to it.
const SUMMARY_KEY: &[u8] = b"summary";
const DIGEST_KEY: &[u8] = b"digest";

const CACHE_BYTES: u64 = 32 * 1024 * 1024;
/// The number of history entries that are written or dropped in one batch.
pub const HISTORY_BATCH: usize = 256;

pub struct AppliedStore {
    db: sled::Db,
    writer: WriteBehind,
    fatal: FatalHandler,
}

impl AppliedStore {
    /// Opens the database. sled panics on some damaged files; such a panic is returned as an error.
    pub fn open(dir: &Path, fatal: FatalHandler) -> Result<Self, String> {
        let config = sled::Config::new().path(dir).cache_capacity(CACHE_BYTES);
        let opened = catch_panic(move || config.open().map_err(|error| error.to_string()))?;
        let (db, on_failure) = (opened.clone(), fatal.clone());
        let write = move |batch: &Batch| write(&db, batch, &on_failure);
        Ok(Self { db: opened, writer: WriteBehind::start(fatal.clone(), write)?, fatal })
    }

    /// The format version of the stored state, if it has a readable header.
    pub fn format(&self) -> Option<u32> {
        let db = self.db.clone();
        catch_panic(move || header(&db)).ok().flatten().map(|header| header.format)
    }

    /// The point at which the stored history begins, according to the stored header.
    pub fn base(&self) -> Result<ChainPoint, String> {
        let db = self.db.clone();
        catch_panic(move || header(&db)?.map_or(Ok(ChainPoint::default()), |header| machine::base(&header)))
    }

    /// Loads the stored state; fails if it is incomplete or damaged, and returns `None` if nothing is stored. The
    /// history before `sealed` is in segments.
    pub fn load(&self, sealed: ChainPoint) -> Result<Option<AppliedState>, String> {
        let db = self.db.clone();
        catch_panic(move || load(&db, sealed))
    }

    /// Queues a batch of changes to be written atomically. Later reads from this store include it.
    pub fn write(
        &self,
        changes: Changes,
        summary: &StateSummary,
        base: ChainPoint,
        digest: Hash32,
    ) -> Result<(), StoreError> {
        self.writer.add(Batch { changes, summary: summary.clone(), base, digest })
    }

    /// Waits until all queued batches are written.
    pub fn flush(&self) {
        self.writer.flush();
    }

    /// Writes a snapshot's history. This comes before the snapshot's state is written.
    pub fn write_history(&self, entries: &[HistoryEntry]) -> Result<(), StoreError> {
        let mut batch = sled::Batch::default();
        for HistoryEntry { audit, retired } in entries {
            batch.insert(audit_key(audit.index), audit.encode_to_vec());
            for run in retired {
                batch.insert(retired_key(audit.index, &run.id), run.encode_to_vec());
            }
        }
        self.db.apply_batch(batch).map_err(|error| self.fatal.fail("write the audit", error))
    }

    /// Replaces the stored entities with those of `machine`, in one batch. Its history after `base` must already be
    /// stored.
    pub fn replace(&self, machine: &AppliedState, base: ChainPoint) -> Result<(), StoreError> {
        self.writer.flush();
        let mut changes = Changes::default();
        for key in self.db.scan_prefix(ENTITY_PREFIX).keys() {
            let key = key.map_err(|error| self.fatal.fail("read the applied state", error))?;
            changes.entities.insert(text(key.get(ENTITY_PREFIX.len()..).unwrap_or_default()), None);
        }
        for entity in entities::all(&machine.cluster) {
            changes.entities.insert(entities::key(&entity), entities::encode(&machine.cluster, &entity));
        }
        self.write(changes, &machine.summary, base, machine.digest())?;
        self.writer.flush();
        Ok(())
    }

    /// Drops history that is sealed, and in no snapshot that is kept here.
    pub fn drop_history(&self, upto: u64) -> Result<(), StoreError> {
        self.writer.flush();
        let failed = |error| self.fatal.fail("drop sealed history", error);
        let end = upto.saturating_add(1);
        for range in [audit_key(0)..audit_key(end), retired_key(0, "")..retired_key(end, "")] {
            loop {
                let keys: Vec<_> = self.db.range(range.clone()).keys().take(HISTORY_BATCH).collect();
                if keys.is_empty() {
                    break;
                }
                let mut batch = sled::Batch::default();
                for key in keys {
                    batch.remove(key.map_err(failed)?);
                }
                self.db.apply_batch(batch).map_err(failed)?;
            }
        }
        Ok(())
    }

    /// The history that is not sealed yet, from index `from` on, in order.
    pub fn history(&self, from: u64) -> impl Iterator<Item = Result<HistoryEntry, StoreError>> + '_ {
        self.audit(from).map(|audit| {
            let audit = audit?;
            let runs = self.db.range(retired_key(audit.index, "")..retired_key(audit.index.saturating_add(1), ""));
            let retired = runs.map(|item| self.run(item)).collect::<Result<_, _>>()?;
            Ok(HistoryEntry { audit, retired })
        })
    }

    fn run(&self, item: sled::Result<(sled::IVec, sled::IVec)>) -> Result<v1::Run, StoreError> {
        let (_, value) = item.map_err(|error| self.fatal.fail("read a run of the history", error))?;
        v1::Run::decode(value.as_ref()).map_err(|error| self.fatal.fail("read a run of the history", error))
    }

    /// Retired runs that are not sealed yet, most recently retired first.
    pub fn retired(&self, service: Option<&ServiceId>, limit: usize) -> Result<Vec<v1::RunSummary>, StoreError> {
        self.writer.flush();
        let mut summaries = Vec::new();
        for item in self.db.scan_prefix(RETIRED_PREFIX).rev() {
            let summary = segment::summary(&self.run(item)?);
            if service.is_none_or(|service| summary.service == service.as_str()) {
                summaries.push(summary);
            }
            if summaries.len() >= limit {
                break;
            }
        }
        Ok(summaries)
    }

    pub fn find_run(&self, id: &RunId) -> Result<Option<v1::Run>, StoreError> {
        self.writer.flush();
        let has_id = |key: &[u8]| key.get(RETIRED_PREFIX.len() + 8..) == Some(id.as_str().as_bytes());
        let mut items = self.db.scan_prefix(RETIRED_PREFIX).rev();
        let entry = items.find(|item| item.as_ref().map_or(true, |(key, _)| has_id(key)));
        entry.map(|item| self.run(item)).transpose()
    }

    /// Audit records with an index of at least `from`, in order.
    pub fn audit(&self, from: u64) -> impl Iterator<Item = Result<v1::AuditRecord, StoreError>> + '_ {
        self.writer.flush();
        self.db.range(audit_key(from)..audit_key(u64::MAX)).values().map(|value| {
            let value = value.map_err(|error| self.fatal.fail("read the audit", error))?;
            v1::AuditRecord::decode(value.as_ref()).map_err(|error| self.fatal.fail("read the audit", error))
        })
    }
}

fn write(db: &sled::Db, pending: &Batch, fatal: &FatalHandler) -> Result<(), StoreError> {
    let Batch { changes, summary, base, digest } = pending;
    let mut batch = sled::Batch::default();
    for (key, value) in &changes.entities {
        match value {
            Some(value) => batch.insert(entity_key(key), value.as_slice()),
            None => batch.remove(entity_key(key)),
        }
    }
    for record in &changes.audit {
        batch.insert(audit_key(record.index), record.encode_to_vec());
    }
    for (index, run) in &changes.retired {
        batch.insert(retired_key(*index, &run.id), run.encode_to_vec());
    }
    batch.insert(SUMMARY_KEY, machine::header(summary, *base, summary.audit.records).encode_to_vec());
    batch.insert(DIGEST_KEY, digest.0.as_slice());
    db.apply_batch(batch).map_err(|error| fatal.fail("write the applied state", error))
}

fn header(db: &sled::Db) -> Result<Option<v1::SnapshotHeader>, String> {
    let bytes = db.get(SUMMARY_KEY).map_err(|error| error.to_string())?;
    bytes.map(|bytes| v1::SnapshotHeader::decode(bytes.as_ref())).transpose().map_err(|error| error.to_string())
}

fn load(db: &sled::Db, sealed: ChainPoint) -> Result<Option<AppliedState>, String> {
    let read = |key: &[u8]| db.get(key).map_err(|error| error.to_string());
    let Some(header) = header(db)? else {
        return if db.is_empty() { Ok(None) } else { Err("it has no summary".to_owned()) };
    };
    let mut summary = machine::summary(&header)?;
    if header.records < sealed.records {
        return Err(format!("it ends at audit record {}, before the sealed history does", header.records));
    }
    let audit = verify_audit(db, sealed, &summary.state_hash)?;
    if audit.hash != summary.audit.hash || audit.records != header.records {
        return Err(format!("the audit chain ends at record {}, which does not match the summary", audit.index));
    }
    summary.audit = audit;
    let mut cluster = ClusterState::default();
    for item in db.scan_prefix(ENTITY_PREFIX) {
        let (key, value) = item.map_err(|error| error.to_string())?;
        let key = text(key.get(ENTITY_PREFIX.len()..).unwrap_or_default());
        entities::insert(&mut cluster, &key, &value).map_err(|error| error.to_string())?;
    }
    let machine = AppliedState::restore(cluster, summary);
    match read(DIGEST_KEY)?.as_deref() == Some(machine.digest().0.as_slice()) || header.records == 0 {
        true => Ok(Some(machine)),
        false => Err("its entities are not those of its summary".to_owned()),
    }
}

fn verify_audit(db: &sled::Db, sealed: ChainPoint, state_hash: &Hash32) -> Result<ChainHead, String> {
    let (mut head, mut state) = (sealed.head(), None);
    let from = if sealed.records == 0 { 0 } else { sealed.index.saturating_add(1) };
    for value in db.range(audit_key(from)..audit_key(u64::MAX)).values() {
        let value = value.map_err(|error| error.to_string())?;
        let record = v1::AuditRecord::decode(value.as_ref()).map_err(|error| error.to_string())?;
        head = head.advance(&record).map_err(|error| error.to_string())?;
        state = Some(record.state_hash);
    }
    let initial_hash = || (head.records == 0).then(|| Hash32::default().0.to_vec());
    match state.or_else(initial_hash).is_none_or(|state| state == state_hash.0) {
        true => Ok(head),
        false => Err(format!("audit record {} leads to another state than the summary's", head.index)),
    }
}

/// Runs `work` on its own thread, and turns a panic into an error.
fn catch_panic<T: Send + 'static>(work: impl FnOnce() -> Result<T, String> + Send + 'static) -> Result<T, String> {
    let thread = std::thread::Builder::new().name("applied-state".to_owned()).spawn(work);
    let thread = thread.map_err(|error| error.to_string())?;
    thread.join().unwrap_or_else(|_| Err("it is damaged beyond reading".to_owned()))
}

fn entity_key(key: &str) -> Vec<u8> {
    [ENTITY_PREFIX, key.as_bytes()].concat()
}

fn audit_key(index: u64) -> Vec<u8> {
    [AUDIT_PREFIX, &index.to_be_bytes()].concat()
}

fn retired_key(index: u64, run: &str) -> Vec<u8> {
    [RETIRED_PREFIX, &index.to_be_bytes(), run.as_bytes()].concat()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
