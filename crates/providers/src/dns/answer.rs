//! Reads DNS answers. Only records that answer the query are trusted.

use std::net::IpAddr;

use hickory_proto::op::{Message, MessageType};
use hickory_proto::rr::{Name, RData, RecordType};

use super::ADDRESSES_MAX;

/// RFC 1035, section 4.1: a header, and the root as the shortest name of a question or a record.
const HEADER_BYTES: usize = 12;
const QUESTION_BYTES_MIN: usize = 1 + 2 + 2;
const RECORD_BYTES_MIN: usize = 1 + 2 + 2 + 4 + 2;

/// The answer to `query` that `bytes` hold, if they hold one.
pub fn read(query: &Message, bytes: &[u8]) -> Option<Message> {
    if !has_plausible_counts(bytes) {
        return None;
    }
    Message::from_vec(bytes).ok().filter(|response| matches_query(query, response))
}

/// Checks the header's counts against the message's size. The parser allocates for all counted records before reading
/// any, and twelve bytes can claim 65,535.
fn has_plausible_counts(bytes: &[u8]) -> bool {
    let Some((header, body)) = bytes.split_first_chunk::<HEADER_BYTES>() else { return false };
    let [.., a, b, c, d, e, f, g, h] = *header;
    let count = |high, low| usize::from(u16::from_be_bytes([high, low]));
    let records = count(c, d) + count(e, f) + count(g, h);
    count(a, b) * QUESTION_BYTES_MIN + records * RECORD_BYTES_MIN <= body.len()
}

fn matches_query(query: &Message, response: &Message) -> bool {
    let same_question = match (query.queries.first(), response.queries.first()) {
        (Some(sent), Some(answered)) => {
            sent.query_type() == answered.query_type() && sent.name().eq_ignore_root(answered.name())
        }
        (_, None) => true,
        (None, Some(_)) => false,
    };
    response.metadata.id == query.metadata.id
        && response.metadata.message_type == MessageType::Response
        && same_question
}

/// The values of one kind. Names without the final dot.
pub fn values(response: &Message, kind: RecordType) -> Vec<String> {
    let values = response.answers.iter().filter(|record| record.record_type() == kind);
    #[expect(clippy::wildcard_enum_match_arm, reason = "DNS has dozens of record types")]
    let values = values.filter_map(|record| match &record.data {
        RData::A(a) => Some(a.0.to_string()),
        RData::AAAA(aaaa) => Some(aaaa.0.to_string()),
        RData::NS(server) => Some(server.0.to_ascii().trim_end_matches('.').to_ascii_lowercase()),
        RData::CNAME(target) => Some(target.0.to_ascii().trim_end_matches('.').to_ascii_lowercase()),
        RData::TXT(txt) => Some(joined(&txt.txt_data)),
        _ => None,
    });
    values.take(ADDRESSES_MAX).collect()
}

/// The values of TXT records, each with its strings joined.
pub fn texts(response: &Message) -> Vec<String> {
    let values = response
        .answers
        .iter()
        .filter_map(|record| if let RData::TXT(txt) = &record.data { Some(joined(&txt.txt_data)) } else { None });
    values.collect()
}

pub fn addresses(response: &Message) -> Vec<IpAddr> {
    #[expect(clippy::wildcard_enum_match_arm, reason = "DNS has dozens of record types")]
    let addresses = response.answers.iter().filter_map(|record| match &record.data {
        RData::A(a) => Some(IpAddr::V4(a.0)),
        RData::AAAA(aaaa) => Some(IpAddr::V6(aaaa.0)),
        _ => None,
    });
    addresses.take(ADDRESSES_MAX).collect()
}

/// The name that is to be asked for instead: the last of a chain.
pub fn alias(response: &Message) -> Option<Name> {
    response
        .answers
        .iter()
        .rev()
        .find_map(|record| if let RData::CNAME(target) = &record.data { Some(target.0.clone()) } else { None })
}

pub fn joined(parts: &[Box<[u8]>]) -> String {
    parts.iter().map(|part| String::from_utf8_lossy(part)).collect()
}
