//! Rules of the batch and of what a listing means.

use mesh_core::manifest::{RecordData, RecordKind, RecordSet, RoutingPolicy};
use mesh_core::model::ids::Token;
use mesh_core::plan::job::ResourceObservation;

use super::ObservedRecords;
use super::batch::{RecordDiff, ensure_not_empty, replace};
use super::decide::{self, Decision};
use super::zone::{ChangeItem, RecordChange, RecordListing, TxtSet};

const RECORD: &str = "api.example.com";

fn token(text: &str) -> Token {
    text.parse().expect("a token")
}

fn txt(text: &str) -> TxtSet {
    TxtSet { ttl_seconds: 60, values: vec![format!("\"{text}\"")], is_simple: true }
}

fn alias(name: &str) -> RecordSet {
    RecordSet {
        kind: RecordKind::A,
        set_identifier: None,
        routing: RoutingPolicy::Simple,
        health_check_id: None,
        data: RecordData::Alias {
            zone_id: "Z35SXDOTRQ7X7K".to_owned(),
            dns_name: name.to_owned(),
            evaluate_target_health: true,
        },
    }
}

fn weighted(id: &str, weight: u8) -> RecordSet {
    RecordSet {
        kind: RecordKind::A,
        set_identifier: Some(id.to_owned()),
        routing: RoutingPolicy::Weighted(weight),
        health_check_id: None,
        data: RecordData::Values { ttl_seconds: 60, values: vec!["10.0.0.1".to_owned()] },
    }
}

fn listing(tokens: &[&str], sets: Vec<RecordSet>) -> RecordListing {
    RecordListing { tokens: tokens.iter().map(|text| txt(text)).collect(), sets, ..RecordListing::default() }
}

fn kind(decision: &Decision) -> &'static str {
    match decision {
        Decision::AwaitSync { .. } => "once-in-sync",
        Decision::Immediate(ResourceObservation::Ready { .. }) => "ready",
        Decision::Immediate(ResourceObservation::Blocked { .. }) => "blocked",
        Decision::Immediate(ResourceObservation::Superseded { .. }) => "superseded",
        Decision::Immediate(_) => "other",
    }
}

#[test]
fn the_token_of_a_listing_determines_the_decision() {
    let (old, new) = (alias("use1.elb.amazonaws.com."), alias("usw2.elb.amazonaws.com"));
    let same = alias("USW2.elb.amazonaws.com.");
    for (tokens, sets, expected) in [
        (vec![], vec![old.clone()], "blocked"),
        (vec!["6.40"], vec![old.clone()], "ready"),
        (vec!["6.40"], vec![], "ready"),
        (vec!["6.40"], vec![same.clone()], "ready"),
        (vec!["7.12"], vec![same.clone()], "once-in-sync"),
        (vec!["7.11"], vec![same.clone()], "once-in-sync"),
        (vec!["7.12"], vec![old.clone()], "blocked"),
        (vec!["7.11"], vec![old.clone()], "blocked"),
        (vec!["7.13"], vec![same.clone()], "superseded"),
        (vec!["8.1"], vec![old.clone()], "superseded"),
        (vec!["not a token"], vec![old.clone()], "blocked"),
        (vec!["6.40", "6.41"], vec![old.clone()], "blocked"),
    ] {
        let listing = listing(&tokens, sets);
        let decision = decide::replace(token("7.12"), RECORD, std::slice::from_ref(&new), &listing, false);
        assert_eq!(kind(&decision), expected, "{listing:?}");
    }
}

#[test]
fn a_missing_token_is_created_by_the_move_after_an_operator_retries() {
    let (old, new) = (alias("a."), alias("b."));
    let retried = |tokens: &[&str], sets| {
        decide::replace(token("7.12"), RECORD, std::slice::from_ref(&new), &listing(tokens, sets), true)
    };
    assert_eq!(kind(&retried(&["junk"], vec![old.clone()])), "blocked", "what is there is not overwritten");
    assert_eq!(kind(&retried(&["8.1"], vec![old.clone()])), "superseded");
    assert_eq!(kind(&retried(&["7.11"], vec![old.clone()])), "blocked");
    let Decision::Immediate(ResourceObservation::Ready { before }) = retried(&[], vec![old.clone()]) else {
        panic!("it can be moved");
    };
    let before: ObservedRecords = serde_json::from_str(&before).expect("the call reads it");
    assert_eq!(before.token, None);
    let difference = RecordDiff::between(&before.sets, std::slice::from_ref(&new));
    let token_set = ChangeItem::Token { ttl_seconds: 60, values: vec!["\"7.12\"".to_owned()] };
    assert_eq!(
        replace(RECORD, token("7.12"), None, &difference),
        vec![
            RecordChange::Create { name: "_mesh.api.example.com".to_owned(), item: token_set },
            RecordChange::Delete { name: RECORD.to_owned(), item: ChangeItem::Set(&old) },
            RecordChange::Create { name: RECORD.to_owned(), item: ChangeItem::Set(&new) },
        ]
    );
}

#[test]
fn record_sets_that_could_not_be_restored_stop_the_move() {
    let mut current = listing(&["6.1"], vec![alias("a.")]);
    current.unsupported.push("A use1: latency routing".to_owned());
    assert_eq!(kind(&decide::replace(token("7.1"), RECORD, &[alias("b.")], &current, false)), "blocked");
}

#[test]
fn a_token_is_created_only_for_a_name_that_has_records() {
    for (tokens, sets, expected) in [
        (vec![], vec![alias("a.")], "ready"),
        (vec![], vec![], "blocked"),
        (vec!["3.1"], vec![alias("a.")], "once-in-sync"),
        (vec!["junk"], vec![alias("a.")], "blocked"),
    ] {
        assert_eq!(kind(&decide::create_token(RECORD, &listing(&tokens, sets))), expected, "{tokens:?}");
    }
}

#[test]
fn a_batch_deletes_exactly_what_was_observed_and_leaves_out_what_stays() {
    let unchanged = weighted("stays", 10);
    let observed = vec![unchanged.clone(), weighted("goes", 90), weighted("changes", 5)];
    let desired = vec![weighted("changes", 80), unchanged, weighted("comes", 10)];
    let current = listing(&["6.40"], observed);
    let Decision::Immediate(ResourceObservation::Ready { before }) =
        decide::replace(token("7.12"), RECORD, &desired, &current, false)
    else {
        panic!("it can be moved");
    };
    let before: ObservedRecords = serde_json::from_str(&before).expect("the call reads it");
    let observed_token = before.token.expect("the token was observed");
    let difference = RecordDiff::between(&before.sets, &desired);
    let token_name = || "_mesh.api.example.com".to_owned();
    let item = |text: &str| ChangeItem::Token { ttl_seconds: 60, values: vec![text.to_owned()] };
    let (removed, changed, changes, added) =
        (weighted("goes", 90), weighted("changes", 5), weighted("changes", 80), weighted("comes", 10));
    assert_eq!(
        replace(RECORD, token("7.12"), Some(&observed_token), &difference),
        vec![
            RecordChange::Delete { name: token_name(), item: item("\"6.40\"") },
            RecordChange::Create { name: token_name(), item: item("\"7.12\"") },
            RecordChange::Delete { name: RECORD.to_owned(), item: ChangeItem::Set(&removed) },
            RecordChange::Delete { name: RECORD.to_owned(), item: ChangeItem::Set(&changed) },
            RecordChange::Create { name: RECORD.to_owned(), item: ChangeItem::Set(&changes) },
            RecordChange::Create { name: RECORD.to_owned(), item: ChangeItem::Set(&added) },
        ]
    );
}

#[test]
fn an_empty_answer_is_never_published() {
    let empty = RecordSet { data: RecordData::Values { ttl_seconds: 60, values: Vec::new() }, ..alias("a.") };
    let aaaa = RecordSet { kind: RecordKind::Aaaa, ..weighted("six", 0) };
    for (desired, accepted) in [
        (vec![], false),
        (vec![empty], false),
        (vec![weighted("a", 0), weighted("b", 0)], false),
        (vec![weighted("a", 1), aaaa], false),
        (vec![weighted("a", 0), weighted("b", 1)], true),
        (vec![alias("a.")], true),
    ] {
        assert_eq!(ensure_not_empty(&desired).is_ok(), accepted, "{desired:?}");
        let observed = listing(&["6.1"], vec![alias("z.")]);
        assert_eq!(kind(&decide::replace(token("7.1"), RECORD, &desired, &observed, false)) == "ready", accepted);
    }
}
