//! Checks whether a change has reached all name servers when its id is unknown because the reply was lost. The name
//! servers are queried for the token.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use mesh_core::model::ids::Token;
use mesh_provider_api::records::token_name;
use mesh_providers::aws::error::ReadError;
use mesh_providers::dns;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Route53Provider;

/// A delegation set has four name servers. Configuring more than this limit is a harmless mistake.
const NAME_SERVERS_MAX: usize = 16;
const DNS_PORT: u16 = 53;
/// The time limit for a name server's answer. A later one is of no use.
const QUERY_TIMEOUT: Duration = Duration::from_millis(300);

pub(super) enum SyncStatus {
    InSync { proof: String },
    Pending { note: String },
    Unknown { reason: String },
}

impl Route53Provider {
    pub(super) async fn sync_status(&self, zone_id: &str, record: &str, token: Token) -> Result<SyncStatus, ReadError> {
        let servers = match self.servers(zone_id).await? {
            Ok(servers) if !servers.is_empty() => servers,
            Ok(_) => {
                return Ok(SyncStatus::Unknown {
                    reason: format!(
                        "zone {zone_id} has no public name servers to query for token {token}: set \
                         dns.route53_nameservers of the agents"
                    ),
                });
            }
            Err(note) => return Ok(SyncStatus::Pending { note }),
        };
        Ok(query_all(servers, &token_name(record), &token.to_string()).await)
    }

    /// Whether one of the zone's name servers returns the token; `None` if it could not be queried. This is not proof,
    /// because the others may lag, but it is a reason to poll Route 53.
    pub(super) async fn is_token_visible(&self, zone_id: &str, record: &str, token: Token) -> Option<bool> {
        let server = self.any_name_server(zone_id).await?;
        let values = timeout(QUERY_TIMEOUT, dns::txt(server, &token_name(record))).await.ok()?.ok()?;
        Some(values == [token.to_string()])
    }

    pub(super) async fn any_name_server(&self, zone_id: &str) -> Option<SocketAddr> {
        if let Some(server) = self.poller.server(zone_id) {
            return Some(server);
        }
        let server = self.servers(zone_id).await.ok()?.ok()?.first().copied()?;
        self.poller.cache_server(zone_id, server);
        Some(server)
    }

    async fn servers(&self, zone_id: &str) -> Result<Result<BTreeSet<SocketAddr>, String>, ReadError> {
        if !self.name_servers.is_empty() {
            return Ok(Ok(self.name_servers.iter().copied().take(NAME_SERVERS_MAX).collect()));
        }
        let mut servers = BTreeSet::new();
        for name in self.route53.name_servers(zone_id).await?.into_iter().take(NAME_SERVERS_MAX) {
            match self.resolver.addresses(&name).await {
                Ok(addresses) => servers.extend(addresses.first().map(|ip| SocketAddr::new(*ip, DNS_PORT))),
                Err(note) => return Ok(Err(note.into())),
            }
        }
        Ok(Ok(servers))
    }
}

async fn query_all(servers: BTreeSet<SocketAddr>, name: &str, value: &str) -> SyncStatus {
    let mut queries = JoinSet::new();
    for server in servers {
        let name = name.to_owned();
        queries.spawn(async move { (server, dns::txt(server, &name).await) });
    }
    let mut in_sync = BTreeSet::new();
    while let Some(result) = queries.join_next().await {
        let note = match result {
            Ok((server, Ok(values))) if values == [value] => {
                in_sync.insert(server.to_string());
                continue;
            }
            Ok((server, Ok(values))) => format!("{server} shows {values:?} at {name}, not yet {value}"),
            Ok((_, Err(note))) => note,
            Err(error) => format!("the query for {name} failed: {error}"),
        };
        return SyncStatus::Pending { note };
    }
    let servers: Vec<_> = in_sync.into_iter().collect();
    SyncStatus::InSync { proof: format!("shown by {}", servers.join(", ")) }
}
