//! The watchlist for agents: every service, and where it is active. It is rebuilt once for all sessions when it
//! changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesh_core::controller::readiness;
use mesh_core::manifest::WriterMode;
use mesh_core::model::ids::{KeyId, RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::shift::Shares;
use mesh_core::state::{ClusterState, Service};
use mesh_proto::v1;
use mesh_runtime::grpc::MESSAGE_MAX;
use prost::Message;
use tracing::error;

use crate::denials;
use crate::node::Node;

/// Maximum number of denials sent to agents, newest first. Older ones no longer matter: a program's certificate is
/// valid for a day, and a denied one is not renewed.
const DENIED_SENT_MAX: usize = 500;
/// Maximum length of a denial's reason as sent to agents, in characters.
const REASON_MAX: usize = 128;
/// The number of agents per region that all others know, for `meshctl emergency`. It is more than one because any agent
/// may be lost.
const PEERS_PER_REGION: usize = 3;

/// The inputs of the watchlist, which is rebuilt when they change.
struct Fingerprint {
    /// Version, active region and shares of each service, and whether its names have short TTLs.
    services: BTreeMap<ServiceId, (u64, RegionId, Shares, bool)>,
    /// For each service: the target of its move, and whether its writer is unconfirmed. Naming the writer raises the
    /// generation, and agents then refuse the emergency order that came before.
    moves: Vec<(Option<RegionId>, bool)>,
    second_writers: Vec<Option<RegionId>>,
    instance: Option<Timestamp>,
    /// The number of denied identities. Entries are never removed from that list.
    denied: usize,
    keys: Vec<KeyId>,
    peers: Vec<v1::PeerAgent>,
}

/// Keeps the watchlist in sync with the state until the node drains. Started once per node.
pub async fn run(node: Arc<Node>) {
    let mut applied = node.replica.applied();
    let mut published: Option<Fingerprint> = None;
    loop {
        applied.mark_unchanged();
        let update = node.replica.with_cluster(|cluster| {
            let changed = !published.as_ref().is_some_and(|published| is_unchanged(published, cluster));
            let denied = published.as_ref().map_or(0, |published| published.denied);
            let denied = (denied != cluster.denied.len()).then(|| cluster.denied.clone());
            changed.then(|| (fingerprint(cluster), watchlist(cluster), denied))
        });
        if let Some((fingerprint, watchlist, denied)) = update {
            published = Some(fingerprint);
            if let Some(denied) = denied {
                denials::enforce(&node, denied);
            }
            node.sessions.watchlists.publish(watchlist);
        }
        tokio::select! {
            () = node.draining.cancelled() => return,
            changed = applied.changed() => if changed.is_err() { return },
        }
    }
}

/// The fields that determine a service's entry in the watchlist. The generation is not among them: agents may know an
/// older one.
fn entry_key(service: &Service) -> (u64, &RegionId, &Shares, bool) {
    (service.version, &service.active, &service.shares, service.ttls.short)
}

/// The target of a move in progress, which an emergency order to a third region would leave open.
fn moving_to<'f>(cluster: &'f ClusterState, service: &Service) -> Option<&'f RegionId> {
    let run = cluster.runs.get(service.current_run.as_ref().filter(|_| has_third_region(service))?)?;
    Some(&run.plan.to).filter(|to| run.plan.kind.moves() && **to != service.active)
}

fn second_writer(service: &Service) -> Option<&RegionId> {
    readiness::second_writer(service).filter(|_| has_third_region(service))
}

fn has_third_region(service: &Service) -> bool {
    service.manifest.writer == WriterMode::Single && service.manifest.regions.len() > 2
}

fn fingerprint(cluster: &ClusterState) -> Fingerprint {
    let owned_key = |service: &Service| {
        let (version, active, shares, short_ttls) = entry_key(service);
        (version, active.clone(), shares.clone(), short_ttls)
    };
    let services = cluster.services.iter().map(|(id, service)| (id.clone(), owned_key(service))).collect();
    let moves =
        cluster.services.values().map(|entry| (moving_to(cluster, entry).cloned(), entry.unconfirmed)).collect();
    Fingerprint {
        services,
        moves,
        second_writers: cluster.services.values().map(|service| second_writer(service).cloned()).collect(),
        instance: cluster.instance(),
        denied: cluster.denied.len(),
        keys: cluster.keys.keys().cloned().collect(),
        peers: peers(cluster),
    }
}

/// Compares without copying, because this runs on every commit.
fn is_unchanged(fingerprint: &Fingerprint, cluster: &ClusterState) -> bool {
    let mut pairs = fingerprint.services.iter().zip(&cluster.services);
    fingerprint.denied == cluster.denied.len()
        && fingerprint.keys.iter().eq(cluster.keys.keys())
        && fingerprint.peers == peers(cluster)
        && (fingerprint.instance.is_some() || cluster.agents.is_empty())
        && fingerprint.services.len() == cluster.services.len()
        && fingerprint.moves.iter().zip(cluster.services.values()).all(|((target, unconfirmed), service)| {
            target.as_ref() == moving_to(cluster, service) && *unconfirmed == service.unconfirmed
        })
        && fingerprint.second_writers.iter().map(Option::as_ref).eq(cluster.services.values().map(second_writer))
        && pairs.all(|((published, (version, active, shares, short_ttls)), (id, service))| {
            published == id && entry_key(service) == (*version, active, shares, *short_ttls)
        })
}

/// The services that fit one message, in the order of their names.
pub fn watchlist(cluster: &ClusterState) -> v1::Watchlist {
    let mut services = Vec::new();
    let mut bytes_left = MESSAGE_MAX - MESSAGE_MAX / 16;
    for (id, service) in &cluster.services {
        let manifest = Some(v1::Manifest::from(&service.effective_manifest()));
        let (active, version) = (service.active.to_string(), service.version);
        let moving_to = moving_to(cluster, service).map(RegionId::to_string);
        let watched = v1::WatchedService {
            manifest,
            active,
            version,
            generation: service.generation.0,
            moving_to,
            second_writer: second_writer(service).map(RegionId::to_string),
        };
        let Some(rest) = bytes_left.checked_sub(watched.encoded_len() + 8) else {
            error!(service = %id, "the watchlist is full: this service and those after it are not watched");
            break;
        };
        bytes_left = rest;
        services.push(watched);
    }
    let keys = cluster.keys.iter().map(Into::into).collect();
    let mesh_instance = cluster.instance().map_or(0, Timestamp::as_millis);
    v1::Watchlist { services, denied: denied(cluster), keys, peers: peers(cluster), mesh_instance }
}

/// The first few agents of each region that have an address for promises.
fn peers(cluster: &ClusterState) -> Vec<v1::PeerAgent> {
    let mut counts: BTreeMap<&RegionId, usize> = BTreeMap::new();
    let mut peers = Vec::new();
    for (agent, record) in &cluster.agents {
        let Some(address) = &record.address else { continue };
        let count = counts.entry(&record.region).or_default();
        if *count < PEERS_PER_REGION {
            *count += 1;
            let (agent, region) = (agent.to_string(), record.region.to_string());
            peers.push(v1::PeerAgent { agent, region, address: address.clone() });
        }
    }
    peers
}

/// The denied identities, most recently denied first.
fn denied(cluster: &ClusterState) -> Vec<v1::DeniedPrincipal> {
    let mut newest: Vec<_> = cluster.denied.iter().collect();
    newest.sort_by_key(|(_, denial)| std::cmp::Reverse(denial.at));
    let holders = newest.into_iter().take(DENIED_SENT_MAX).map(|(holder, denial)| v1::DeniedPrincipal {
        principal: holder.to_string(),
        reason: denial.reason.chars().take(REASON_MAX).collect(),
    });
    holders.collect()
}
