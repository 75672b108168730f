//! What the log holds of a history's objects.

use std::collections::BTreeMap;
use std::time::Instant;

use mesh_history::committed::CommittedEntry;
use mesh_proto::v1;
use prost::Message as _;
use v1::log_command::Command;

use super::objects::{freeze_of, manifest_of, value_in};
use crate::Harness;
use crate::harness::{LONG_TIMEOUT, POLL_INTERVAL};

/// A log, read once or further.
#[derive(Debug, Default)]
pub struct CommittedLog {
    next: u64,
    pub entries: BTreeMap<String, Vec<CommittedEntry>>,
    /// Commands that were refused when they were carried out.
    pub refused: usize,
}

impl CommittedLog {
    /// Reads on to the end. A stream that breaks is asked for again from where it broke.
    pub async fn read(&mut self, harness: &Harness) {
        let deadline = Instant::now() + LONG_TIMEOUT;
        while let Err(reason) = self.read_once(harness).await {
            assert!(Instant::now() < deadline, "the log cannot be read: {reason}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn read_once(&mut self, harness: &Harness) -> Result<(), String> {
        let mut records = harness.mesh().audit(self.next).await.map_err(|failure| failure.to_string())?;
        while let Some(record) = records.next().await.map_err(|failure| failure.to_string())? {
            self.next = record.index + 1;
            self.add(&record);
        }
        Ok(())
    }

    fn add(&mut self, record: &v1::AuditRecord) {
        let command = v1::LogCommand::decode(record.command.as_slice()).expect("a command of ours");
        let (object, text) = match command.command {
            Some(Command::ApplyManifest(apply)) => (manifest_of(&record.service), apply.source),
            Some(Command::Freeze(freeze)) => (freeze_of(&record.service), freeze.reason),
            _ => return,
        };
        if record.refused {
            self.refused += 1;
            return;
        }
        let value = value_in(&text).unwrap_or_else(|| panic!("{object} has no value of ours: {text:?}"));
        let Some(version) = version(&object, &record.text) else { return };
        self.entries.entry(object).or_default().push(CommittedEntry { index: record.index, value, version });
    }
}

/// The version that it made, 0 for a freeze; nothing if it was there already.
fn version(object: &str, text: &str) -> Option<u64> {
    if object.ends_with("/freeze") {
        return Some(0);
    }
    let suffix = text.split_once(": version ").map(|(_, rest)| rest);
    let (version, subject) = suffix.and_then(|suffix| suffix.split_once(' ')).unwrap_or_else(|| panic!("{text}"));
    let version = version.parse().unwrap_or_else(|error| panic!("{text}: {error}"));
    (subject == "of the manifest").then_some(version)
}
