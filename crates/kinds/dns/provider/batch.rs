//! The change batch that updates a DNS name's token and record sets atomically.

use std::collections::BTreeSet;

use mesh_core::manifest::{RecordData, RecordKind, RecordSet, RoutingPolicy};
use mesh_core::model::ids::Token;
use mesh_provider_api::records::{normalize_set, token_name};

use super::TOKEN_TTL_S;
use super::zone::{ChangeItem, RecordChange, TxtSet};

/// The record sets to delete and to create. Unchanged sets are left out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordDiff<'a> {
    pub surplus: Vec<&'a RecordSet>,
    pub missing: Vec<&'a RecordSet>,
}

impl<'a> RecordDiff<'a> {
    pub(crate) fn between(observed: &'a [RecordSet], desired: &'a [RecordSet]) -> Self {
        let normalize = |sets: &[RecordSet]| sets.iter().map(normalize_set).collect::<BTreeSet<_>>();
        let (observed_sets, desired_sets) = (normalize(observed), normalize(desired));
        Self {
            surplus: observed.iter().filter(|set| !desired_sets.contains(&normalize_set(set))).collect(),
            missing: desired.iter().filter(|set| !observed_sets.contains(&normalize_set(set))).collect(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.surplus.is_empty() && self.missing.is_empty()
    }
}

/// Builds a batch that deletes the observed token and creates ours. Route 53 refuses it if the token has changed since,
/// or, when no token was observed, if one exists now.
pub(crate) fn replace<'a>(
    record: &str,
    token: Token,
    observed_token: Option<&TxtSet>,
    difference: &RecordDiff<'a>,
) -> Vec<RecordChange<'a>> {
    let name = || record.to_owned();
    let observed = |token: &TxtSet| ChangeItem::Token { ttl_seconds: token.ttl_seconds, values: token.values.clone() };
    let deletion = observed_token.map(|token| RecordChange::Delete { name: token_name(record), item: observed(token) });
    let mut changes: Vec<RecordChange<'_>> = deletion.into_iter().collect();
    changes.extend(create_token(record, token));
    changes
        .extend(difference.surplus.iter().map(|set| RecordChange::Delete { name: name(), item: ChangeItem::Set(set) }));
    changes
        .extend(difference.missing.iter().map(|set| RecordChange::Create { name: name(), item: ChangeItem::Set(set) }));
    changes
}

pub(crate) fn create_token<'a>(record: &str, token: Token) -> Vec<RecordChange<'a>> {
    let item = ChangeItem::Token { ttl_seconds: TOKEN_TTL_S, values: vec![format!("\"{token}\"")] };
    vec![RecordChange::Create { name: token_name(record), item }]
}

/// Refuses sets that would answer nothing (invariant NeverEmpty).
pub(crate) fn ensure_not_empty(desired: &[RecordSet]) -> Result<(), String> {
    if desired.is_empty() {
        return Err("the name would be left without any record set".to_owned());
    }
    if desired.iter().any(|set| matches!(&set.data, RecordData::Values { values, .. } if values.is_empty())) {
        return Err("a record set would have no value".to_owned());
    }
    for kind in [RecordKind::A, RecordKind::Aaaa, RecordKind::Cname] {
        let mut sets = desired.iter().filter(|set| set.kind == kind).peekable();
        if sets.peek().is_some() && sets.all(|set| set.routing == RoutingPolicy::Weighted(0)) {
            return Err(format!("every {} record set would have the weight 0", kind.as_str()));
        }
    }
    Ok(())
}
