//! The exported audit: what is edited, dropped, swapped or cut off below a head that somebody kept is found.

use std::sync::LazyLock;

use mesh_core::model::ids::Hash32;
use mesh_proto::v1::AuditRecord;
use mesh_proto::verify_chain;
use meshctl::commands::audit::verify_file;
use prost::Message;

use super::history::FIXTURE;
use crate::edits::{self, damage as damaged};
use crate::scratch;
use crate::target::{InputFormat, Target};

pub fn target() -> Target {
    let description = "exported audit files, as `meshctl admin audit verify` reads them";
    let target = Target::new("audit", description, InputFormat::Messages, || vec![VALID.0.clone()], check);
    target.inputs(8_000).bytes_max(256 * 1024)
}

pub fn damage() -> Target {
    let description = "a damaged export, verified against its head";
    Target::new("audit-damage", description, InputFormat::Edits, edits::seeds, check_corruption)
        .inputs(10_000)
        .allocates(16 * 1024 * 1024, 0)
}

/// The file, its records, and the head.
static VALID: LazyLock<(Vec<u8>, Vec<AuditRecord>, Hash32)> = LazyLock::new(|| {
    let records: Vec<AuditRecord> = FIXTURE.entries.iter().map(|entry| entry.audit.clone()).collect();
    let file = records.iter().flat_map(Message::encode_length_delimited_to_vec).collect();
    (file, records, FIXTURE.machine.summary.audit.hash)
});

fn check(input: &[u8]) -> bool {
    let chain = scratch::with_file(input, |path| verify_file(path, None)).expect("the file is there");
    let records = records(input);
    if chain.broken.is_none()
        && chain.head.records > 0
        && records.first().is_some_and(|first| first.previous == [0; 32])
    {
        assert_eq!(verify_chain(records), Ok(chain.head), "a chain that is called good holds");
    }
    chain.broken.is_none()
}

fn check_corruption(input: &[u8]) -> bool {
    let (valid, original, head) = &*VALID;
    let (file, _) = damaged(valid, input);
    let chain = scratch::with_file(&file, |path| verify_file(path, Some(*head))).expect("the file is there");
    if chain.broken.is_none() {
        let (actual, original) = (without_text(records(&file)), without_text(original.clone()));
        let from = original.len().saturating_sub(actual.len());
        // An export may begin later, and `verify` reports it; what it holds is what was exported.
        assert!(actual == original[from..], "damage was not found");
    }
    chain.broken.is_none()
}

/// The chain covers what was decided, and not the sentence about it: versions word it differently.
fn without_text(mut records: Vec<AuditRecord>) -> Vec<AuditRecord> {
    records.iter_mut().for_each(|record| record.text.clear());
    records
}

/// As far as they can be parsed.
fn records(mut file: &[u8]) -> Vec<AuditRecord> {
    let mut records = Vec::new();
    while !file.is_empty()
        && let Ok(record) = AuditRecord::decode_length_delimited(&mut file)
    {
        records.push(record);
    }
    records
}
