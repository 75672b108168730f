//! DNS as a client: names to addresses for probes, and a TXT record as one given server shows it.
//!
//! Nothing is cached: a probe and a verification want what is answered now.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use mesh_core::manifest::RecordKind;
use tokio::sync::Semaphore;

use crate::trouble::Trouble;

pub mod answer;
mod exchange;
mod system;

/// One question to one server over one transport.
pub const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// A UDP datagram may be lost: it is sent at most this often.
const UDP_TRIES: u32 = 2;
/// Longest chain of CNAMEs that is followed.
const CNAMES_MAX: usize = 8;
/// Addresses of one name that are used.
const ADDRESSES_MAX: usize = 16;
/// As many as resolv.conf(5) has.
const NAMESERVERS_MAX: usize = 3;
/// The delay before the next resolver is asked. A healthy resolver answers within it.
const STAGGER: Duration = Duration::from_millis(200);
/// Maximum number of concurrent system lookups. Each holds a thread, for a long time if no resolver answers.
const SYSTEM_LOOKUPS_MAX: usize = 32;

/// Stands for any name under a wildcard.
const ANY_LABEL: &str = "mesh-probe";

/// Resolves names at the given servers, or with the system's resolver if no server is given.
#[derive(Clone, Debug)]
pub struct Resolver {
    nameservers: Arc<[SocketAddr]>,
    by_system: Arc<Semaphore>,
}

impl Resolver {
    pub fn new(nameservers: Vec<SocketAddr>) -> Self {
        Self { nameservers: nameservers.into(), by_system: Arc::new(Semaphore::new(SYSTEM_LOOKUPS_MAX)) }
    }

    /// The current addresses of `host`; at least one. A host without an address counts against the target; a resolver
    /// that does not answer does not.
    pub async fn addresses(&self, host: &str) -> Result<Vec<IpAddr>, Trouble> {
        let bare = host.trim_start_matches('[').trim_end_matches(']');
        if let Ok(ip) = bare.parse::<IpAddr>() {
            return Ok(vec![ip]);
        }
        // RFC 6761: never asked of a server.
        if host.eq_ignore_ascii_case("localhost") {
            return Ok(vec![IpAddr::V4(Ipv4Addr::LOCALHOST)]);
        }
        let found = if self.nameservers.is_empty() {
            system::addresses(&self.by_system, host).await
        } else {
            self.of_any(|server| by_server(server, host)).await
        };
        found.map_err(|trouble| match trouble {
            // The answer came from a resolver, not from the host.
            Trouble::Target(reason) | Trouble::Answered(reason) => {
                Trouble::Target(format!("{host} does not resolve: {reason}"))
            }
            Trouble::Own(reason) => Trouble::own(format!("no resolver answered for {host}: {reason}")),
        })
    }

    /// The values of `name`, as the resolvers have them.
    pub async fn values(&self, name: &str, kind: RecordType) -> Result<Vec<String>, Trouble> {
        let asker = self.with_servers().await?;
        asker.of_any(|server| async move { values(server, name, kind).await.map_err(Trouble::of_another) }).await
    }

    /// Is there such a name? One without an address exists, too.
    pub async fn exists(&self, name: &str) -> Result<bool, Trouble> {
        let (asker, parsed) = (self.with_servers().await?, parsed(name)?);
        let parsed = &parsed;
        let ask = |server| async move {
            let response = ask(server, parsed, RecordType::A, true).await.map_err(Trouble::of_another)?;
            Ok(response.metadata.response_code != ResponseCode::NXDomain)
        };
        asker.of_any(ask).await
    }

    /// The resolvers that it asks.
    pub async fn servers(&self) -> Result<Vec<SocketAddr>, Trouble> {
        Ok(self.with_servers().await?.nameservers.iter().copied().take(NAMESERVERS_MAX).collect())
    }

    /// A resolver with explicit servers. The system's lookup returns only addresses, so other queries go to its servers
    /// directly.
    async fn with_servers(&self) -> Result<Self, Trouble> {
        let configured = if self.nameservers.is_empty() { system::nameservers().await? } else { Vec::new() };
        Ok(if configured.is_empty() { self.clone() } else { Self::new(configured) })
    }

    /// Asks each server shortly after the previous one, and returns the first successful answer.
    async fn of_any<T, F>(&self, ask: impl Fn(SocketAddr) -> F) -> Result<T, Trouble>
    where
        F: Future<Output = Result<T, Trouble>>,
    {
        let mut asking: FuturesUnordered<_> = (0u32..)
            .zip(self.nameservers.iter().take(NAMESERVERS_MAX))
            .map(|(place, server)| {
                let asked = ask(*server);
                async move {
                    tokio::time::sleep(STAGGER * place).await;
                    asked.await.map_err(|trouble| match trouble {
                        Trouble::Own(reason) if !reason.to_string().contains(&server.to_string()) => {
                            Trouble::own(format!("{server}: {reason}"))
                        }
                        not_to_extend @ (Trouble::Own(_) | Trouble::Target(_) | Trouble::Answered(_)) => not_to_extend,
                    })
                }
            })
            .collect();
        let mut last = Trouble::own("none is configured");
        while let Some(answer) = asking.next().await {
            match answer {
                Err(trouble @ Trouble::Own(_)) => last = trouble,
                known => return known,
            }
        }
        Err(last)
    }
}

/// The values of `name` according to `server`; empty if it has no such record. Names are returned without the final
/// dot.
pub async fn values(server: SocketAddr, name: &str, kind: RecordType) -> Result<Vec<String>, Trouble> {
    ask(server, &parsed(name)?, kind, true).await.map(|response| answer::values(&response, kind))
}

/// The values of the TXT record `name` as `server` answers, each with its strings joined; empty if there is no such
/// record.
pub async fn txt(server: SocketAddr, name: &str) -> Result<Vec<String>, String> {
    let response = ask(server, &parsed(name)?, RecordType::TXT, false).await?;
    Ok(answer::texts(&response))
}

async fn by_server(server: SocketAddr, host: &str) -> Result<Vec<IpAddr>, Trouble> {
    for kind in [RecordType::A, RecordType::AAAA] {
        let found = follow(server, host, kind).await?;
        if !found.is_empty() {
            return Ok(found);
        }
    }
    Err(Trouble::Target("it has no address".to_owned()))
}

/// Follows CNAMEs, within an answer and, where a server answers only for its own zone, across questions.
async fn follow(server: SocketAddr, host: &str, kind: RecordType) -> Result<Vec<IpAddr>, Trouble> {
    let mut name = parsed(host)?;
    for _ in 0..CNAMES_MAX {
        let response = ask(server, &name, kind, true).await.map_err(Trouble::of_another)?;
        let found = answer::addresses(&response);
        match answer::alias(&response) {
            Some(target) if found.is_empty() => name = target,
            _ => return Ok(found),
        }
    }
    Err(Trouble::Target(format!("more than {CNAMES_MAX} CNAMEs")))
}

/// Queries one server. A missing answer counts against that server.
async fn ask(server: SocketAddr, name: &Name, kind: RecordType, recurse: bool) -> Result<Message, Trouble> {
    let mut query = Message::query();
    query.metadata.recursion_desired = recurse;
    query.add_query(Query::query(name.clone(), kind));
    let response = exchange::exchange(server, &query).await?;
    #[expect(clippy::wildcard_enum_match_arm, reason = "all other DNS response codes are treated alike")]
    match response.metadata.response_code {
        ResponseCode::NoError | ResponseCode::NXDomain => Ok(response),
        code => Err(Trouble::Target(format!("{server} answered {code} for {} {kind}", shown(name)))),
    }
}

/// Parses a name that a person wrote. A name from a server is queried as received, because its text may not parse.
pub fn parsed(name: &str) -> Result<Name, Trouble> {
    let mut parsed =
        Name::from_ascii(name).map_err(|error| Trouble::own(format!("{name} is not a DNS name: {error}")))?;
    parsed.set_fqdn(true);
    Ok(parsed)
}

/// Without the final dot, as it was asked for.
fn shown(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').to_owned()
}

pub fn asked_for(record: &str) -> String {
    match record.strip_prefix("*.") {
        Some(rest) => format!("{ANY_LABEL}.{rest}"),
        None => record.to_owned(),
    }
}

pub const fn wire_kind(kind: RecordKind) -> RecordType {
    match kind {
        RecordKind::A => RecordType::A,
        RecordKind::Aaaa => RecordType::AAAA,
        RecordKind::Cname => RecordType::CNAME,
    }
}
