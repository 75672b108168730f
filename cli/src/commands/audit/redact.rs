//! `admin audit redact`: a copy of an exported file without the content of some records.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufReader, BufWriter, Write};
use std::path::Path;

use mesh_proto::audit::remove_content;
use prost::Message;
use serde_json::json;

use super::{Chain, Context, Exit, Failure, Outcome, private_file, read_record};

pub fn redact(context: &Context, from: &Path, indexes: &[u64], to: &Path) -> Outcome {
    let records = copy(from, indexes, to)?;
    let value = json!({ "file": to, "records": records, "removed": indexes });
    context.output.either(&value, || {
        format!(
            "{records} records, the content of {} removed. {} still has it: delete that file, and older exports and backups",
            indexes.len(),
            from.display()
        )
    })?;
    Ok(Exit::Ok)
}

fn copy(from: &Path, indexes: &[u64], to: &Path) -> Result<u64, Failure> {
    let read = File::open(from).map_err(|error| Failure::file(from, "read", &error))?;
    let file = private_file(to).map_err(|error| Failure::file(to, "write", &error))?;
    let copied = copy_records(&mut BufReader::new(read), indexes, BufWriter::new(file), to);
    if copied.is_err() {
        let _ = std::fs::remove_file(to);
    }
    copied
}

/// Refuses a file whose chain is broken: a copy of it would look as if the removal had broken it.
fn copy_records(
    from: &mut BufReader<File>,
    indexes: &[u64],
    mut out: BufWriter<File>,
    to: &Path,
) -> Result<u64, Failure> {
    let refuse = |error: std::io::Error| Failure::file(to, "write", &error);
    let mut missing: BTreeSet<u64> = indexes.iter().copied().collect();
    let mut chain = Chain::default();
    while let Some(mut record) = read_record(from).map_err(Failure::failed)? {
        if !chain.take(&record) {
            let (index, reason) = chain.broken.unwrap_or_default();
            return Err(Failure::failed(format!("the chain is broken at index {index}: {reason}")));
        }
        if missing.remove(&record.index) {
            remove_content(&mut record);
        }
        out.write_all(&record.encode_length_delimited_to_vec()).map_err(refuse)?;
    }
    if let Some(index) = missing.first() {
        return Err(Failure::failed(format!("the file has no record with index {index}")));
    }
    out.into_inner().map_err(|error| refuse(error.into_error()))?.sync_all().map_err(refuse)?;
    Ok(chain.head.records)
}

#[cfg(test)]
mod tests {
    use super::super::tests::records;
    use super::super::{in_words, verify_file};
    use super::*;

    #[test]
    fn the_content_of_one_record_is_gone_and_the_chain_holds() {
        let dir = tempfile::tempdir().expect("a directory");
        let (from, to) = (dir.path().join("audit"), dir.path().join("redacted"));
        let all = records(20);
        let bytes: Vec<u8> = all.iter().flat_map(Message::encode_length_delimited_to_vec).collect();
        std::fs::write(&from, bytes).expect("written");
        assert_eq!(copy(&from, &[7], &to).expect("it is there"), 20);
        let chain = verify_file(&to, None).expect("a readable file");
        assert!(chain.broken.is_none());
        assert!(in_words(&chain).contains("1 of them have no content"), "{}", in_words(&chain));
        let text = String::from_utf8_lossy(&std::fs::read(&to).expect("read")).into_owned();
        assert!(!text.contains("record 7") && text.contains("record 8"));
        let other = dir.path().join("other");
        assert!(copy(&from, &[21], &other).is_err() && !other.exists(), "no such record");
    }
}
