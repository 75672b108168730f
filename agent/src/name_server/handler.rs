//! One query and its answer, as bytes. `hickory-server` reads and writes the messages.

use std::net::SocketAddr;

use hickory_proto::op::{Edns, Header, HeaderCounts, MessageType, Metadata, OpCode, ResponseCode};
use hickory_proto::rr::{DNSClass, Record};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder, BinEncodable, BinEncoder};
use hickory_server::net::xfer::Protocol;
use hickory_server::server::Request;
use hickory_server::zone_handler::MessageResponseBuilder;

use super::NameServer;
use super::answer::DnsReply;

/// The largest datagram that passes every network unfragmented (DNS flag day 2020).
const UDP_BYTES_MAX: u16 = 1_232;
const UDP_BYTES_MIN: u16 = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    Tcp,
    Udp,
    /// From a network that has exceeded its rate limit. The answer asks the client to retry over TCP.
    UdpRateLimited,
}

/// Returns the answer, which is written into `buffer`. None: the message gets no answer.
pub(super) fn respond<'b>(
    server: &NameServer,
    query: &[u8],
    from: SocketAddr,
    transport: Transport,
    buffer: &'b mut Vec<u8>,
) -> Option<&'b [u8]> {
    let request_header = Header::read(&mut BinDecoder::new(query)).ok()?.metadata;
    // Otherwise two servers could answer each other for ever.
    if request_header.message_type == MessageType::Response {
        return None;
    }
    let mut metadata = Metadata::response_from_request(&request_header);
    let protocol = if transport == Transport::Tcp { Protocol::Tcp } else { Protocol::Udp };
    let Ok(request) = Request::from_bytes(query.to_vec(), from, protocol) else {
        return header_only(metadata, ResponseCode::FormErr, buffer);
    };
    let reply = match transport {
        Transport::Tcp | Transport::Udp => reply(server, &request),
        Transport::UdpRateLimited => DnsReply::error(ResponseCode::NoError),
    };
    metadata.truncation = transport == Transport::UdpRateLimited;
    metadata.response_code = reply.code;
    metadata.authoritative = reply.is_authoritative;
    let udp_bytes = request.max_payload().clamp(UDP_BYTES_MIN, UDP_BYTES_MAX);
    let edns = request.edns.is_some().then(|| {
        let mut edns = Edns::new();
        edns.set_max_payload(udp_bytes).set_version(0);
        edns
    });
    let none = || std::iter::empty::<&Record>();
    let response = MessageResponseBuilder::new(&request.queries, edns.as_ref());
    let response = response.build(metadata, reply.answers.iter(), reply.authority.iter(), none(), none());
    buffer.clear();
    let mut encoder = BinEncoder::new(buffer);
    encoder.set_max_size(if transport == Transport::Tcp { u16::MAX } else { udp_bytes });
    match response.destructive_emit(&mut encoder) {
        Ok(_) => Some(buffer),
        Err(_) => header_only(metadata, ResponseCode::ServFail, buffer),
    }
}

fn reply(server: &NameServer, request: &Request) -> DnsReply {
    if request.metadata.op_code != OpCode::Query {
        return DnsReply::error(ResponseCode::NotImp);
    }
    if request.version() > 0 {
        return DnsReply::error(ResponseCode::BADVERS);
    }
    let [query] = request.queries.queries() else { return DnsReply::error(ResponseCode::FormErr) };
    if query.query_class() != DNSClass::IN {
        return DnsReply::refused();
    }
    let Some(table) = server.table() else { return DnsReply::server_failure() };
    table.reply(query.original().name(), query.query_type(), rand::random(), &*server.may_route_to)
}

fn header_only(mut metadata: Metadata, code: ResponseCode, buffer: &mut Vec<u8>) -> Option<&[u8]> {
    metadata.response_code = code;
    buffer.clear();
    Header { metadata, counts: HeaderCounts::default() }.emit(&mut BinEncoder::new(buffer)).ok()?;
    Some(buffer)
}
