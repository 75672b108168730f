//! Resolves a name at the probed server, or at the agent's resolvers.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use hickory_proto::rr::RecordType;
use mesh_core::manifest::DnsRecord;
use mesh_provider_api::probe::DnsProbe;

use super::deadline::Deadline;
use super::dial::Dialer;
use super::tcp::split;
use crate::dns;
use crate::probe_error::ProbeError;

impl Dialer {
    pub(crate) async fn dns(&self, request: &DnsProbe, timeout: Duration) -> Result<Duration, ProbeError> {
        let DnsProbe { name, server, record, answer } = request;
        let deadline = Deadline::after(timeout);
        let kind = match record {
            DnsRecord::A => RecordType::A,
            DnsRecord::Aaaa => RecordType::AAAA,
            DnsRecord::Cname => RecordType::CNAME,
            DnsRecord::Txt => RecordType::TXT,
        };
        let (values, responder) = match server {
            Some(server) => (self.query_server(server, name, kind, deadline).await?, server.as_str()),
            None => {
                let timeout_message = format!("no resolver answered for {name}");
                (deadline.run_on_dependency(&timeout_message, self.resolver.values(name, kind)).await?, "the resolvers")
            }
        };
        if values.is_empty() {
            return Err(ProbeError::Target(format!("{name} has no {kind} record, {responder} answered")));
        }
        match answer.as_deref().filter(|expected| !values.iter().any(|value| is_same_value(*record, value, expected))) {
            Some(expected) => {
                let text = values.join(", ");
                Err(ProbeError::Target(format!("{name} {kind} is {text}, not {expected}, {responder} answered")))
            }
            None => Ok(deadline.elapsed()),
        }
    }

    async fn query_server(
        &self,
        server: &str,
        name: &str,
        kind: RecordType,
        deadline: Deadline,
    ) -> Result<Vec<String>, ProbeError> {
        let (host, port) = split(server)?;
        let resolving = self.resolver.addresses(host);
        let values = deadline.run_on_dependency(&format!("no resolver answered for {host}"), resolving).await?;
        let ip = values.first().ok_or_else(|| ProbeError::Target(format!("{host} has no address")))?;
        let query = dns::values(SocketAddr::new(*ip, port), name, kind);
        deadline.run_on_target(&format!("{server} gave no answer"), query).await
    }
}

fn is_same_value(record: DnsRecord, value: &str, expected: &str) -> bool {
    match record {
        DnsRecord::A | DnsRecord::Aaaa => match (value.parse::<IpAddr>(), expected.parse::<IpAddr>()) {
            (Ok(value), Ok(expected)) => value == expected,
            _ => value == expected,
        },
        DnsRecord::Cname => value.eq_ignore_ascii_case(expected.trim_end_matches('.')),
        DnsRecord::Txt => value == expected,
    }
}
