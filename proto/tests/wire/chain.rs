//! Invariant AuditChain: any edit, drop, swap or truncation below a known head is found.

use mesh_core::state::audit::AuditSummary;
use mesh_proto::audit::{ChainHead, erase_content, is_erased, next_record, verify_chain_against};
use mesh_proto::v1::AuditRecord;
use mesh_proto::{ChainBreak, audit_hash, sha256, verify_chain};

use crate::values::{at, hash, id};

fn chain(len: u8) -> Vec<AuditRecord> {
    let mut head = ChainHead::default();
    let mut records = Vec::new();
    for i in 1..=len {
        let note = AuditSummary {
            actor: "mesh".to_owned(),
            kind: "grant".to_owned(),
            service: Some(id("shop")),
            run: (i % 2 == 0).then(|| id("shop-g1")),
            text: format!("record {i}"),
            refused: i % 3 == 0,
        };
        // Blank and membership entries leave gaps in the indexes.
        let record = next_record(&head, u64::from(i) * 3, at(u64::from(i)), &note, vec![i; 40], hash(i));
        head = head.advance(&record).expect("it follows");
        records.push(record);
    }
    records
}

#[test]
fn an_untouched_chain_verifies_and_gives_its_head() {
    let records = chain(9);
    let head = verify_chain(records.clone()).expect("it is whole");
    assert_eq!((head.records, head.index), (9, 27));
    assert_eq!(head.hash.0.as_slice(), records.last().expect("nine").hash.as_slice());
    assert_eq!(verify_chain([]), Ok(ChainHead::default()));
}

#[test]
fn any_edit_of_any_field_is_detected() {
    let edits: [fn(&mut AuditRecord); 12] = [
        |r| r.index += 1,
        |r| r.at += 1,
        |r| r.previous[31] ^= 1,
        |r| r.actor.push('x'),
        |r| r.kind.clear(),
        |r| r.service = "other".to_owned(),
        |r| r.run.push('1'),
        |r| r.refused = !r.refused,
        |r| r.command_hash[0] ^= 0x80,
        |r| r.state_hash[0] ^= 1,
        |r| r.hash[0] ^= 1,
        |r| r.command[0] ^= 1,
    ];
    for at in 0..5 {
        for (n, edit) in edits.iter().enumerate() {
            let mut records = chain(5);
            edit(&mut records[at]);
            assert!(verify_chain(records).is_err(), "edit {n} of record {at} must be found");
        }
    }
}

/// Somebody who edits a record and makes its hash right again breaks the link to the next.
#[test]
fn a_rehashed_edit_is_detected_at_the_next_record() {
    for at in 0..4 {
        let mut records = chain(5);
        records[at].actor = "nobody".to_owned();
        records[at].hash = audit_hash(&records[at]).0.to_vec();
        assert!(matches!(verify_chain(records), Err(ChainBreak::BrokenLink { .. })), "record {at}");
    }
}

/// A secret that was once in a manifest must not be there for ever.
#[test]
fn erasing_content_keeps_the_chain_valid() {
    let mut records = chain(5);
    let head = verify_chain(records.clone()).expect("it is whole");
    erase_content(&mut records[2]);
    assert!(is_erased(&records[2]) && !is_erased(&records[1]));
    assert_eq!(verify_chain(records), Ok(head));
}

/// Two versions may word a record differently, and must hold the same chain.
#[test]
fn the_text_is_not_hashed() {
    let mut records = chain(5);
    let head = verify_chain(records.clone()).expect("it is whole");
    records.iter_mut().for_each(|record| record.text.push_str(" of its manifest"));
    assert_eq!(verify_chain(records), Ok(head));
}

#[test]
fn a_replaced_command_is_detected_even_if_rehashed() {
    let mut records = chain(1);
    records[0].command = vec![0; 40];
    records[0].hash = audit_hash(&records[0]).0.to_vec();
    assert_eq!(verify_chain(records), Err(ChainBreak::CommandEdited { index: 3 }));
}

#[test]
fn a_dropped_record_is_detected_at_any_position() {
    for at in 0..4 {
        let mut records = chain(5);
        records.remove(at);
        assert!(matches!(verify_chain(records), Err(ChainBreak::BrokenLink { .. })), "record {at}");
    }
}

#[test]
fn swapped_and_duplicated_records_are_detected() {
    for at in 0..4 {
        let mut records = chain(5);
        records.swap(at, at + 1);
        assert!(matches!(verify_chain(records), Err(ChainBreak::BrokenLink { .. })), "record {at}");
        let mut records = chain(5);
        records.insert(at, records[at].clone());
        assert!(matches!(verify_chain(records), Err(ChainBreak::BrokenLink { .. })), "record {at}");
    }
}

#[test]
fn truncation_below_a_checkpoint_is_detected() {
    let records = chain(6);
    let checkpoint = verify_chain(records[..4].to_vec()).expect("it is whole");
    for len in 0..4 {
        let truncated = verify_chain_against(&checkpoint, records[..len].to_vec());
        assert!(
            matches!(truncated, Err(ChainBreak::Truncated { checkpoint_index: 12, .. })),
            "{len} of 4: {truncated:?}"
        );
    }
    for len in 4..=6 {
        assert_eq!(verify_chain_against(&checkpoint, records[..len].to_vec()).map(|head| head.records), Ok(len as u64));
    }
}

#[test]
fn a_forged_chain_does_not_match_a_checkpoint() {
    let checkpoint = verify_chain(chain(4)).expect("it is whole");
    let mut head = ChainHead::default();
    let mut forged = Vec::new();
    for i in 1..=6_u8 {
        let note = AuditSummary {
            actor: "mesh".to_owned(),
            kind: "grant".to_owned(),
            service: None,
            run: None,
            text: "forged".to_owned(),
            refused: false,
        };
        let record = next_record(&head, u64::from(i) * 3, at(1), &note, vec![i], hash(i));
        head = head.advance(&record).expect("it follows");
        forged.push(record);
    }
    assert!(verify_chain(forged.clone()).is_ok(), "in itself it is a chain");
    assert_eq!(verify_chain_against(&checkpoint, forged), Err(ChainBreak::Forked { checkpoint_index: 12 }));
}

#[test]
fn a_record_with_hashes_of_a_wrong_length_is_refused() {
    for field in ["hash", "previous", "command_hash", "state_hash"] {
        let mut records = chain(1);
        let record = &mut records[0];
        match field {
            "hash" => record.hash.truncate(31),
            "previous" => record.previous.clear(),
            "command_hash" => record.command_hash.push(0),
            _ => record.state_hash.clear(),
        }
        let result = verify_chain(records);
        assert!(matches!(&result, Err(ChainBreak::Malformed { field: name, .. }) if *name == field), "{result:?}");
    }
}

#[test]
fn sha256_is_sha256() {
    let empty = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    assert_eq!(sha256(b"").to_string(), empty);
}
