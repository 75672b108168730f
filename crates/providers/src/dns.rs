//! DNS as a client: names to addresses for probes, and a TXT record as one given server shows it.
//!
//! Nothing is cached: probes and verifications need the current answer.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use mesh_core::manifest::RecordKind;
use tokio::sync::Semaphore;

use crate::probe_error::ProbeError;

pub mod answer;
mod exchange;
mod system;

/// One query to one server over one transport.
pub const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// A UDP datagram may be lost: it is sent at most this often.
const UDP_TRIES: u32 = 2;
/// Longest chain of CNAMEs that is followed.
const CNAMES_MAX: usize = 8;
/// Addresses of one name that are used.
const ADDRESSES_MAX: usize = 16;
/// As many as resolv.conf(5) has.
const NAMESERVERS_MAX: usize = 3;
/// The delay before the next resolver is queried. A healthy resolver answers within it.
const STAGGER: Duration = Duration::from_millis(200);
/// Maximum number of concurrent system lookups. Each holds a thread, for a long time if no resolver answers.
const SYSTEM_LOOKUPS_MAX: usize = 32;

/// Stands for any name under a wildcard.
const ANY_LABEL: &str = "mesh-probe";

/// Resolves names at the given servers, or with the system's resolver if no server is given.
#[derive(Clone, Debug)]
pub struct Resolver {
    nameservers: Arc<[SocketAddr]>,
    system_lookups: Arc<Semaphore>,
}

impl Resolver {
    pub fn new(nameservers: Vec<SocketAddr>) -> Self {
        Self { nameservers: nameservers.into(), system_lookups: Arc::new(Semaphore::new(SYSTEM_LOOKUPS_MAX)) }
    }

    /// The current addresses of `host`; at least one. A host without an address counts against the target; a resolver
    /// that does not answer does not.
    pub async fn addresses(&self, host: &str) -> Result<Vec<IpAddr>, ProbeError> {
        let bare = host.trim_start_matches('[').trim_end_matches(']');
        if let Ok(ip) = bare.parse::<IpAddr>() {
            return Ok(vec![ip]);
        }
        // RFC 6761: never asked of a server.
        if host.eq_ignore_ascii_case("localhost") {
            return Ok(vec![IpAddr::V4(Ipv4Addr::LOCALHOST)]);
        }
        let addresses = if self.nameservers.is_empty() {
            system::addresses(&self.system_lookups, host).await
        } else {
            self.first_answer(|server| resolve_at(server, host)).await
        };
        addresses.map_err(|error| match error {
            // The answer came from a resolver, not from the host.
            ProbeError::Target(reason) | ProbeError::Unhealthy(reason) => {
                ProbeError::Target(format!("{host} does not resolve: {reason}"))
            }
            ProbeError::Prober(reason) => ProbeError::prober(format!("no resolver answered for {host}: {reason}")),
        })
    }

    /// The values of `name`, as the resolvers have them.
    pub async fn values(&self, name: &str, kind: RecordType) -> Result<Vec<String>, ProbeError> {
        let resolver = self.with_servers().await?;
        resolver
            .first_answer(
                |server| async move { values(server, name, kind).await.map_err(ProbeError::into_prober_error) },
            )
            .await
    }

    /// Is there such a name? One without an address exists, too.
    pub async fn exists(&self, name: &str) -> Result<bool, ProbeError> {
        let (resolver, parsed) = (self.with_servers().await?, parse_name(name)?);
        let parsed = &parsed;
        let lookup = |server| async move {
            let response =
                query_server(server, parsed, RecordType::A, true).await.map_err(ProbeError::into_prober_error)?;
            Ok(response.metadata.response_code != ResponseCode::NXDomain)
        };
        resolver.first_answer(lookup).await
    }

    /// The resolvers that it queries.
    pub async fn servers(&self) -> Result<Vec<SocketAddr>, ProbeError> {
        Ok(self.with_servers().await?.nameservers.iter().copied().take(NAMESERVERS_MAX).collect())
    }

    /// A resolver with explicit servers. The system's lookup returns only addresses, so other queries go to its servers
    /// directly.
    async fn with_servers(&self) -> Result<Self, ProbeError> {
        let configured = if self.nameservers.is_empty() { system::nameservers().await? } else { Vec::new() };
        Ok(if configured.is_empty() { self.clone() } else { Self::new(configured) })
    }

    /// Queries each server shortly after the previous one, and returns the first successful answer.
    async fn first_answer<T, F>(&self, lookup: impl Fn(SocketAddr) -> F) -> Result<T, ProbeError>
    where
        F: Future<Output = Result<T, ProbeError>>,
    {
        let mut lookups: FuturesUnordered<_> = (0u32..)
            .zip(self.nameservers.iter().take(NAMESERVERS_MAX))
            .map(|(index, server)| {
                let request = lookup(*server);
                async move {
                    tokio::time::sleep(STAGGER * index).await;
                    request.await.map_err(|error| match error {
                        ProbeError::Prober(reason) if !reason.to_string().contains(&server.to_string()) => {
                            ProbeError::prober(format!("{server}: {reason}"))
                        }
                        unchanged @ (ProbeError::Prober(_) | ProbeError::Target(_) | ProbeError::Unhealthy(_)) => {
                            unchanged
                        }
                    })
                }
            })
            .collect();
        let mut last = ProbeError::prober("none is configured");
        while let Some(answer) = lookups.next().await {
            match answer {
                Err(error @ ProbeError::Prober(_)) => last = error,
                result => return result,
            }
        }
        Err(last)
    }
}

/// The values of `name` according to `server`; empty if it has no such record. Names are returned without the final
/// dot.
pub async fn values(server: SocketAddr, name: &str, kind: RecordType) -> Result<Vec<String>, ProbeError> {
    query_server(server, &parse_name(name)?, kind, true).await.map(|response| answer::values(&response, kind))
}

/// The values of the TXT record `name` as `server` answers, each with its strings joined; empty if there is no such
/// record.
pub async fn txt(server: SocketAddr, name: &str) -> Result<Vec<String>, String> {
    let response = query_server(server, &parse_name(name)?, RecordType::TXT, false).await?;
    Ok(answer::texts(&response))
}

async fn resolve_at(server: SocketAddr, host: &str) -> Result<Vec<IpAddr>, ProbeError> {
    for kind in [RecordType::A, RecordType::AAAA] {
        let addresses = follow_cnames(server, host, kind).await?;
        if !addresses.is_empty() {
            return Ok(addresses);
        }
    }
    Err(ProbeError::Target("it has no address".to_owned()))
}

/// Follows CNAMEs, within an answer and, where a server answers only for its own zone, across queries.
async fn follow_cnames(server: SocketAddr, host: &str, kind: RecordType) -> Result<Vec<IpAddr>, ProbeError> {
    let mut name = parse_name(host)?;
    for _ in 0..CNAMES_MAX {
        let response = query_server(server, &name, kind, true).await.map_err(ProbeError::into_prober_error)?;
        let addresses = answer::addresses(&response);
        match answer::alias(&response) {
            Some(target) if addresses.is_empty() => name = target,
            _ => return Ok(addresses),
        }
    }
    Err(ProbeError::Target(format!("more than {CNAMES_MAX} CNAMEs")))
}

/// Queries one server. A missing answer counts against that server.
async fn query_server(server: SocketAddr, name: &Name, kind: RecordType, recurse: bool) -> Result<Message, ProbeError> {
    let mut query = Message::query();
    query.metadata.recursion_desired = recurse;
    query.add_query(Query::query(name.clone(), kind));
    let response = exchange::exchange(server, &query).await?;
    #[expect(clippy::wildcard_enum_match_arm, reason = "all other DNS response codes are treated alike")]
    match response.metadata.response_code {
        ResponseCode::NoError | ResponseCode::NXDomain => Ok(response),
        code => Err(ProbeError::Target(format!("{server} answered {code} for {} {kind}", display_name(name)))),
    }
}

/// Parses a name that a person wrote. A name from a server is queried as received, because its text may not parse.
pub fn parse_name(name: &str) -> Result<Name, ProbeError> {
    let mut parsed =
        Name::from_ascii(name).map_err(|error| ProbeError::prober(format!("{name} is not a DNS name: {error}")))?;
    parsed.set_fqdn(true);
    Ok(parsed)
}

/// Without the final dot, as it was asked for.
fn display_name(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').to_owned()
}

pub fn query_name(record: &str) -> String {
    match record.strip_prefix("*.") {
        Some(rest) => format!("{ANY_LABEL}.{rest}"),
        None => record.to_owned(),
    }
}

pub const fn record_type(kind: RecordKind) -> RecordType {
    match kind {
        RecordKind::A => RecordType::A,
        RecordKind::Aaaa => RecordType::AAAA,
        RecordKind::Cname => RecordType::CNAME,
    }
}
