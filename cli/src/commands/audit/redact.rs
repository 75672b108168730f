//! `admin audit redact`: a copy of an exported file without the content of some records.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufReader, BufWriter, Write};
use std::path::Path;

use mesh_proto::audit::erase_content;
use prost::Message;
use serde_json::json;

use super::{ChainVerifier, CommandResult, Context, Exit, Failure, create_private_file, read_record};

pub fn redact(context: &Context, from: &Path, indexes: &[u64], to: &Path) -> CommandResult {
    let records = copy(from, indexes, to)?;
    let value = json!({ "file": to, "records": records, "removed": indexes });
    context.output.emit(&value, || {
        format!(
            "{records} records, the content of {} removed. {} still has it: delete that file, and older exports and backups",
            indexes.len(),
            from.display()
        )
    })?;
    Ok(Exit::Ok)
}

fn copy(from: &Path, indexes: &[u64], to: &Path) -> Result<u64, Failure> {
    let input = File::open(from).map_err(|error| Failure::file(from, "read", &error))?;
    let file = create_private_file(to).map_err(|error| Failure::file(to, "write", &error))?;
    let result = copy_records(&mut BufReader::new(input), indexes, BufWriter::new(file), to);
    if result.is_err() {
        let _ = std::fs::remove_file(to);
    }
    result
}

/// Refuses a file whose chain is broken: a copy of it would look as if the removal had broken it.
fn copy_records(
    from: &mut BufReader<File>,
    indexes: &[u64],
    mut out: BufWriter<File>,
    to: &Path,
) -> Result<u64, Failure> {
    let to_failure = |error: std::io::Error| Failure::file(to, "write", &error);
    let mut missing: BTreeSet<u64> = indexes.iter().copied().collect();
    let mut chain = ChainVerifier::default();
    while let Some(mut record) = read_record(from).map_err(Failure::failed)? {
        if !chain.verify_next(&record) {
            let (index, reason) = chain.broken.unwrap_or_default();
            return Err(Failure::failed(format!("the chain is broken at index {index}: {reason}")));
        }
        if missing.remove(&record.index) {
            erase_content(&mut record);
        }
        out.write_all(&record.encode_length_delimited_to_vec()).map_err(to_failure)?;
    }
    if let Some(index) = missing.first() {
        return Err(Failure::failed(format!("the file has no record with index {index}")));
    }
    out.into_inner().map_err(|error| to_failure(error.into_error()))?.sync_all().map_err(to_failure)?;
    Ok(chain.head.records)
}

#[cfg(test)]
mod tests {
    use super::super::tests::records;
    use super::super::{describe, verify_file};
    use super::*;

    #[test]
    fn a_redacted_record_has_no_content_and_the_chain_verifies() {
        let dir = tempfile::tempdir().expect("a directory");
        let (from, to) = (dir.path().join("audit"), dir.path().join("redacted"));
        let all = records(20);
        let bytes: Vec<u8> = all.iter().flat_map(Message::encode_length_delimited_to_vec).collect();
        std::fs::write(&from, bytes).expect("written");
        assert_eq!(copy(&from, &[7], &to).expect("it is there"), 20);
        let chain = verify_file(&to, None).expect("a readable file");
        assert!(chain.broken.is_none());
        assert!(describe(&chain).contains("1 of them have no content"), "{}", describe(&chain));
        let text = String::from_utf8_lossy(&std::fs::read(&to).expect("read")).into_owned();
        assert!(!text.contains("record 7") && text.contains("record 8"));
        let other = dir.path().join("other");
        assert!(copy(&from, &[21], &other).is_err() && !other.exists(), "no such record");
    }
}
