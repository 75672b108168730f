//! Tampering with the audit log.

use mesh_proto::v1::AuditRecord;
use mesh_suite::Harness;
use mesh_suite::ctl::CommandOutput;
use prost::Message;

pub async fn an_export_proves_what_was_done_to_it(harness: &Harness) {
    let path = harness.path("audit").display().to_string();
    let exported = harness.ctl(&["--json", "admin", "audit", "export", "--file", &path]).await.expect(0).json();
    let head = exported["head_hash"].as_str().expect("a head").to_owned();
    harness.ctl(&["admin", "audit", "verify"]).await.expect(0);
    harness.ctl(&["admin", "audit", "verify", "--head", &head]).await.expect(0);
    harness.ctl(&["admin", "audit", "verify", "--head", &"0".repeat(64)]).await.expect(1);
    harness.ctl(&["admin", "audit", "export", "--file", &path]).await.expect(2);

    let bytes = std::fs::read(&path).expect("the export");
    let records = decode(&bytes);
    assert!(records.len() > 4, "a mesh that was set up has a history");
    let whole = verify(harness, &encode(&records), Some(&head)).await.expect(0);
    assert!(whole.stdout.contains(&head), "{whole:?}");

    let mut edited = records.clone();
    edited[2].actor = "spiffe://demo/region/us-east-1/admin/mallory".to_owned();
    assert_broken_at(harness, &encode(&edited), records[2].index).await;
    let mut another_command = records.clone();
    another_command[2].command.push(0);
    assert_broken_at(harness, &encode(&another_command), records[2].index).await;
    let mut swapped = records.clone();
    swapped.swap(1, 2);
    assert_broken_at(harness, &encode(&swapped), records[2].index).await;
    let mut dropped = records.clone();
    dropped.remove(2);
    assert_broken_at(harness, &encode(&dropped), records[3].index).await;
    let last = records.len() - 1;
    assert_broken_at(harness, &bytes[..bytes.len() - 1], records[last].index).await;

    // A chain that is truncated between two records is consistent. Only the exported head reveals the truncation.
    let cut = encode(&records[..last]);
    verify(harness, &cut, None).await.expect(0);
    let result = verify(harness, &cut, Some(&head)).await.expect(1);
    assert!(result.stdout.contains("cut off"), "{result:?}");
    let begins_later = verify(harness, &encode(&records[2..]), None).await.expect(0);
    assert!(begins_later.stdout.contains("NOT checked"), "{begins_later:?}");
    verify(harness, b"not an audit", None).await.expect(1);
}

async fn assert_broken_at(harness: &Harness, bytes: &[u8], index: u64) {
    let output = verify(harness, bytes, None).await.expect(1);
    assert!(output.stdout.contains(&format!("BROKEN at index {index}:")), "{index}: {output:?}");
}

async fn verify(harness: &Harness, bytes: &[u8], head: Option<&str>) -> CommandOutput {
    let path = harness.path("tampered");
    std::fs::write(&path, bytes).expect("writable");
    let path = path.display().to_string();
    match head {
        None => harness.ctl(&["admin", "audit", "verify", &path]).await,
        Some(head) => harness.ctl(&["admin", "audit", "verify", &path, "--head", head]).await,
    }
}

fn decode(mut bytes: &[u8]) -> Vec<AuditRecord> {
    let mut records = Vec::new();
    while !bytes.is_empty() {
        records.push(AuditRecord::decode_length_delimited(&mut bytes).expect("a record"));
    }
    records
}

fn encode(records: &[AuditRecord]) -> Vec<u8> {
    records.iter().flat_map(AuditRecord::encode_length_delimited_to_vec).collect()
}
