//! Changes as an update (RFC 2136).
//!
//! Servers differ where an update names a record twice, so deletions come before additions. Knot DNS keeps the old TTL
//! of a record that is only added, and BIND loses a name whose new CNAME comes before the deletion of its address.

use std::collections::BTreeSet;
use std::str::FromStr;

use hickory_proto::op::{Message, OpCode, Query, UpdateMessage};
use hickory_proto::rr::rdata::{A, AAAA, CNAME, TXT};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use mesh_core::manifest::{RecordData, RecordKind, RecordSet};
use mesh_provider_api::records::token_name;
use mesh_providers::dns::parse_name;

use crate::dns::provider::zone::{ChangeItem, RecordChange, RecordListing, TxtSet};

/// All records of one name and type.
struct RrSet {
    name: Name,
    kind: RecordType,
    ttl: u32,
    data: Vec<RData>,
}

/// Builds an update. Its prerequisites are that the records to delete exist exactly as given, and that those to create
/// do not exist.
pub(super) fn from_changes(zone: &str, changes: &[RecordChange<'_>]) -> Result<Message, String> {
    let mut update = empty(zone)?;
    let mut deleted = BTreeSet::new();
    for change in changes {
        match change {
            RecordChange::Delete { name, item } => {
                let records = RrSet::from_item(name, item)?;
                records.require_exists(&mut update);
                update.add_update(without_data(&records, DNSClass::ANY));
                deleted.insert((records.name, records.kind));
            }
            RecordChange::Create { name, item } => {
                let records = RrSet::from_item(name, item)?;
                if !deleted.contains(&(records.name.clone(), records.kind)) {
                    update.add_pre_requisite(without_data(&records, DNSClass::NONE));
                }
                records.add(&mut update);
            }
        }
    }
    Ok(update)
}

/// Builds an update that adds the existing records again, provided that they still exist.
pub(super) fn no_op(zone: &str, record: &str, listing: &RecordListing) -> Result<Message, String> {
    let mut update = empty(zone)?;
    let token = |token: &TxtSet| ChangeItem::Token { ttl_seconds: token.ttl_seconds, values: token.values.clone() };
    let tokens = listing.tokens.iter().map(|entry| (token_name(record), token(entry)));
    let sets = listing.sets.iter().map(|set| (record.to_owned(), ChangeItem::Set(set)));
    for (name, item) in tokens.chain(sets) {
        let records = RrSet::from_item(&name, &item)?;
        records.require_exists(&mut update);
        records.add(&mut update);
    }
    Ok(update)
}

fn empty(zone: &str) -> Result<Message, String> {
    let mut update = Message::query();
    update.metadata.op_code = OpCode::Update;
    update.metadata.recursion_desired = false;
    update.add_zone(Query::query(parse_name(zone)?, RecordType::SOA));
    Ok(update)
}

fn without_data(records: &RrSet, class: DNSClass) -> Record {
    let mut record = Record::update0(records.name.clone(), 0, records.kind);
    record.dns_class = class;
    record
}

impl RrSet {
    fn from_item(name: &str, item: &ChangeItem<'_>) -> Result<Self, String> {
        let name = parse_name(name)?;
        match item {
            ChangeItem::Token { ttl_seconds, values } => {
                let text = |value: &String| RData::TXT(TXT::new(vec![value.trim_matches('"').to_owned()]));
                Ok(Self { name, kind: RecordType::TXT, ttl: *ttl_seconds, data: values.iter().map(text).collect() })
            }
            ChangeItem::Set(set) => {
                let RecordData::Values { ttl_seconds, values } = &set.data else {
                    return Err("only Route 53 supports aliases; write `type`, `ttl` and `values`".to_owned());
                };
                let data = values.iter().map(|value| data(set, value)).collect::<Result<_, String>>()?;
                Ok(Self { name, kind: kind(set.kind), ttl: *ttl_seconds, data })
            }
        }
    }

    /// Adds the records as prerequisites. Their TTL must be 0, or servers report a format error.
    fn require_exists(&self, update: &mut Message) {
        for data in &self.data {
            update.add_pre_requisite(Record::from_rdata(self.name.clone(), 0, data.clone()));
        }
    }

    fn add(&self, update: &mut Message) {
        for data in &self.data {
            update.add_update(Record::from_rdata(self.name.clone(), self.ttl, data.clone()));
        }
    }
}

fn data(set: &RecordSet, value: &str) -> Result<RData, String> {
    let invalid = || format!("{value:?} is not a value of type {}", set.kind.as_str());
    let value = value.trim();
    Ok(match set.kind {
        RecordKind::A => RData::A(A(FromStr::from_str(value).map_err(|_| invalid())?)),
        RecordKind::Aaaa => RData::AAAA(AAAA(FromStr::from_str(value).map_err(|_| invalid())?)),
        RecordKind::Cname => RData::CNAME(CNAME(parse_name(value)?)),
    })
}

const fn kind(kind: RecordKind) -> RecordType {
    match kind {
        RecordKind::A => RecordType::A,
        RecordKind::Aaaa => RecordType::AAAA,
        RecordKind::Cname => RecordType::CNAME,
    }
}
