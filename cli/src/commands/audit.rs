//! The audit: export it, and check its hash chain.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufReader, BufWriter, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use mesh_core::auth::erase_subject;
use mesh_core::model::ids::Hash32;
use mesh_proto::audit::{ChainHead, GENESIS, is_erased};
use mesh_proto::v1::AuditRecord;
use mesh_runtime::files::MODE_PRIVATE;
use prost::Message;
use serde_json::json;

use super::Context;
use super::keys::{load_approvals, with_approval_hint};
use crate::args::admin::AuditCommand;
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::prompt::confirm;
use crate::varint::read_length;

mod list;
mod redact;

/// Largest record that is read from a file: a command is at most a gRPC message.
const RECORD_LEN_MAX: u64 = 8 * 1024 * 1024;

pub async fn audit(context: &Context, command: AuditCommand) -> CommandResult {
    match command {
        AuditCommand::Export { output, from } => export(context, &output, from).await,
        AuditCommand::List { file, service } => list::list(context, &file, service.as_ref()),
        AuditCommand::Redact { file, index, output } => redact::redact(context, &file, &index, &output),
        AuditCommand::Erase { index, approvals, yes } => {
            erase(context, index.into_iter().collect(), &approvals.approvals, yes).await
        }
        AuditCommand::Verify { file: Some(file), head } => print_result(context, verify_file(&file, head)?),
        AuditCommand::Verify { file: None, head } => {
            let mut stream = context.mesh()?.audit(0).await?;
            // The mesh keeps every record, so its chain must start with the first.
            let mut chain = ChainVerifier { requires_genesis: true, expected_head: head, ..ChainVerifier::default() };
            while let Some(record) = stream.next().await? {
                if !chain.verify_next(&record) {
                    break;
                }
            }
            chain.finish();
            print_result(context, chain)
        }
    }
}

/// Creates a file that only its owner can read, because the audit holds everything that was ever in a manifest.
fn create_private_file(path: &Path) -> std::io::Result<File> {
    File::options().write(true).create_new(true).mode(MODE_PRIVATE).open(path)
}

async fn export(context: &Context, path: &Path, from: u64) -> CommandResult {
    let to_failure = |error: std::io::Error| Failure::file(path, "write", &error);
    let mut stream = context.mesh()?.audit(from).await?;
    let mut file = BufWriter::new(create_private_file(path).map_err(to_failure)?);
    let mut records = 0u64;
    let mut head = None;
    while let Some(record) = stream.next().await? {
        file.write_all(&record.encode_length_delimited_to_vec()).map_err(to_failure)?;
        records = records.saturating_add(1);
        head = Some((record.index, hex::encode(&record.hash)));
    }
    file.into_inner()
        .map_err(|error| to_failure(error.into_error()))
        .and_then(|file| file.sync_all().map_err(to_failure))?;
    let (index, hash) = head.unwrap_or((0, GENESIS.to_string()));
    let value = json!({ "file": path, "records": records, "head_index": index, "head_hash": hash });
    context.output.emit(&value, || {
        format!(
            "{records} records, head {index} {hash}\nKeep the head elsewhere: \
             `meshctl admin audit verify --head HASH` proves later that nothing was removed."
        )
    })?;
    Ok(Exit::Ok)
}

async fn erase(context: &Context, records: BTreeSet<u64>, approvals: &[PathBuf], yes: bool) -> CommandResult {
    let subject = erase_subject(&records);
    let question = format!("Type yes to remove the content of {} audit records permanently:", records.len());
    confirm(&question, &["yes"], yes, "erase records")?;
    let approvals = load_approvals(approvals, &subject)?;
    let runs = context
        .mesh()?
        .erase_audit(&records, &approvals)
        .await
        .map_err(|failure| with_approval_hint(failure, &subject))?;
    context.output.emit(&json!({ "erased": records, "runs": runs }), || {
        let mut text =
            "Nobody can read it any more, and new backups do not contain it. Older backups and exports still do: \
             delete them.\nEach coordinator keeps it on disk until it restarts: restart them one after the other."
                .to_owned();
        if !runs.is_empty() {
            text.push_str(&format!("\nAlso removed from the history: {}", runs.join(", ")));
        }
        text
    })?;
    Ok(Exit::Ok)
}

/// A verification in progress: its position, and the first break.
#[derive(Debug, Default)]
pub struct ChainVerifier {
    pub head: ChainHead,
    /// The chain must start with the very first record.
    requires_genesis: bool,
    first: Option<u64>,
    /// The file starts in the middle of the chain.
    starts_mid_chain: bool,
    /// A head that someone saved earlier. Cleared when a record with that hash is found.
    expected_head: Option<Hash32>,
    /// Records whose command was taken out of the history.
    erased_records: u64,
    pub broken: Option<(u64, String)>,
}

impl ChainVerifier {
    /// False once the chain is broken.
    fn verify_next(&mut self, record: &AuditRecord) -> bool {
        if self.first.is_none() && !self.requires_genesis {
            self.head = initial_head(record);
            self.starts_mid_chain = self.head.index > 0;
        }
        self.first.get_or_insert(record.index);
        match self.head.advance(record) {
            Ok(head) => {
                self.head = head;
                self.erased_records += u64::from(is_erased(record));
                self.expected_head.take_if(|expected_head| *expected_head == head.hash);
            }
            Err(error) => self.broken = Some((record.index, error.to_string())),
        }
        self.broken.is_none()
    }

    /// Finishes the verification after the last record.
    fn finish(&mut self) {
        if let Some(expected_head) = self.expected_head.filter(|_| self.broken.is_none()) {
            let reason =
                format!("no record has the head {expected_head}: the chain was cut off before it, or replaced");
            self.broken = Some((self.head.index.saturating_add(1), reason));
        }
    }
}

/// The head to start from. For a file exported from a later index, the first record's link is trusted.
fn initial_head(first: &AuditRecord) -> ChainHead {
    let previous = <[u8; 32]>::try_from(first.previous.as_slice()).map_or(GENESIS, Hash32);
    if previous == GENESIS {
        return ChainHead::default();
    }
    ChainHead { records: 0, index: first.index.saturating_sub(1), hash: previous }
}

/// Reads an exported file to its end, or to the first break.
pub fn verify_file(path: &Path, head: Option<Hash32>) -> Result<ChainVerifier, Failure> {
    let file = File::open(path).map_err(|error| Failure::file(path, "read", &error))?;
    let mut reader = BufReader::new(file);
    let mut chain = ChainVerifier { expected_head: head, ..ChainVerifier::default() };
    loop {
        match read_record(&mut reader) {
            Ok(Some(record)) => {
                if !chain.verify_next(&record) {
                    return Ok(chain);
                }
            }
            Ok(None) => {
                chain.finish();
                return Ok(chain);
            }
            Err(reason) => {
                let next = chain.head.index.saturating_add(1);
                chain.broken =
                    Some((next, format!("the record after index {} cannot be read: {reason}", chain.head.index)));
                return Ok(chain);
            }
        }
    }
}

/// The next length-delimited record; `None` at a clean end.
fn read_record(reader: &mut impl Read) -> Result<Option<AuditRecord>, String> {
    let Some(length) = read_length(reader)? else { return Ok(None) };
    if length > RECORD_LEN_MAX {
        return Err(format!("its length {length} is beyond the limit of {RECORD_LEN_MAX}"));
    }
    let mut bytes = Vec::new();
    reader.take(length).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    if bytes.len() as u64 != length {
        return Err("the file ends within it".to_owned());
    }
    AuditRecord::decode(bytes.as_slice()).map(Some).map_err(|error| error.to_string())
}

fn print_result(context: &Context, chain: ChainVerifier) -> CommandResult {
    let head = chain.head;
    let value = json!({
        "ok": chain.broken.is_none(),
        "records": head.records,
        "first_index": chain.first,
        "begins_later": chain.starts_mid_chain,
        "head_index": head.index,
        "head_hash": head.hash,
        "without_content": chain.erased_records,
        "broken_index": chain.broken.as_ref().map(|(index, _)| index),
        "reason": chain.broken.as_ref().map(|(_, reason)| reason),
    });
    context.output.emit(&value, || describe(&chain))?;
    Ok(if chain.broken.is_some() { Exit::Failed } else { Exit::Ok })
}

fn describe(chain: &ChainVerifier) -> String {
    let head = chain.head;
    let mut text = match &chain.broken {
        None => format!("the chain is intact: {} records, head {} {}", head.records, head.index, head.hash),
        Some((index, reason)) => {
            format!("the chain is BROKEN at index {index}: {reason}\n{} records before it are intact", head.records)
        }
    };
    if chain.erased_records > 0 {
        text.push_str(&format!(
            "\n{} of them have no content: it was erased, and only the hash is left.",
            chain.erased_records
        ));
    }
    if let Some(first) = chain.first.filter(|_| chain.starts_mid_chain) {
        text.push_str(&format!(
            "\nIt begins at index {first}: earlier records are not in this file and were NOT checked."
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use mesh_core::model::time::Timestamp;
    use mesh_core::state::audit::AuditSummary;
    use mesh_proto::audit::next_record;

    use super::*;

    pub fn records(count: u64) -> Vec<AuditRecord> {
        let mut head = ChainHead::default();
        (1..=count)
            .map(|index| {
                let note = AuditSummary {
                    actor: "mesh".to_owned(),
                    kind: "grant".to_owned(),
                    service: None,
                    run: None,
                    text: format!("record {index}"),
                    refused: false,
                };
                let record =
                    next_record(&head, index, Timestamp::from_millis(index), &note, vec![1], Hash32::default());
                head = head.advance(&record).expect("a chain");
                record
            })
            .collect()
    }

    fn check(records: &[AuditRecord], cut: usize) -> ChainVerifier {
        let mut bytes: Vec<u8> = records.iter().flat_map(AuditRecord::encode_length_delimited_to_vec).collect();
        bytes.truncate(bytes.len() - cut);
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("audit");
        std::fs::write(&path, bytes).expect("written");
        verify_file(&path, None).expect("a readable file")
    }

    #[test]
    fn an_exported_chain_verifies_offline_even_if_it_starts_mid_chain() {
        let all = records(20);
        assert!(check(&all, 0).broken.is_none());
        let later = check(&all[5..], 0);
        assert!(later.broken.is_none());
        assert_eq!((later.head.index, later.starts_mid_chain), (20, true));
        assert!(describe(&later).contains("NOT checked"), "what was not there must be said");
    }

    #[test]
    fn an_erased_record_verifies_and_is_reported() {
        let mut all = records(20);
        mesh_proto::audit::erase_content(&mut all[4]);
        let chain = check(&all, 0);
        assert!(chain.broken.is_none());
        assert!(describe(&chain).contains("1 of them have no content"), "{}", describe(&chain));
    }

    #[test]
    fn the_live_chain_must_start_at_genesis() {
        let mut chain = ChainVerifier { requires_genesis: true, ..ChainVerifier::default() };
        assert!(!chain.verify_next(&records(20)[5]), "a mesh that hides its first records is found");
    }

    #[test]
    fn a_saved_head_detects_truncation() {
        let all = records(20);
        let expected_head = Hash32(all[19].hash.as_slice().try_into().expect("a hash"));
        let mut chain =
            ChainVerifier { requires_genesis: true, expected_head: Some(expected_head), ..ChainVerifier::default() };
        assert!(all[..19].iter().all(|record| chain.verify_next(record)));
        chain.finish();
        assert!(describe(&chain).contains("cut off"), "{}", describe(&chain));
        let mut chain =
            ChainVerifier { requires_genesis: true, expected_head: Some(expected_head), ..ChainVerifier::default() };
        assert!(all.iter().all(|record| chain.verify_next(record)));
        chain.finish();
        assert!(chain.broken.is_none());
    }

    #[test]
    fn edits_deletions_swaps_and_truncation_are_detected_at_their_index() {
        let all = records(20);
        let mut edited = all.clone();
        edited[6].actor.push('!');
        assert_eq!(check(&edited, 0).broken.expect("found").0, 7);
        let mut dropped = all.clone();
        dropped.remove(9);
        assert_eq!(check(&dropped, 0).broken.expect("found").0, 11);
        let mut swapped = all.clone();
        swapped.swap(3, 4);
        assert_eq!(check(&swapped, 0).broken.expect("found").0, 5);
        assert_eq!(check(&all, 3).broken.expect("found").0, 20);
    }
}
