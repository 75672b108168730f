//! The watchlist for agents: every service, and where it is active. It is rebuilt once for all sessions when it
//! changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesh_core::manifest::WriterMode;
use mesh_core::model::ids::{KeyId, RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::shift::Shares;
use mesh_core::state::{Fleet, Service};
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
struct Edition {
    /// Version, active region and shares of each service, and whether its names have short TTLs.
    services: BTreeMap<ServiceId, (u64, RegionId, Shares, bool)>,
    /// For each service: the target of its move, and whether its writer is unconfirmed. Naming the writer raises the
    /// generation, and agents then refuse the emergency order that came before.
    moves: Vec<(Option<RegionId>, bool)>,
    instance: Option<Timestamp>,
    /// The number of denied identities. Entries are never removed from that list.
    denied: usize,
    keys: Vec<KeyId>,
    peers: Vec<v1::PeerAgent>,
}

/// Keeps the watchlist in sync with the state until the node drains. Started once per node.
pub async fn run(node: Arc<Node>) {
    let mut applied = node.replica.applied();
    let mut shown: Option<Edition> = None;
    loop {
        applied.mark_unchanged();
        let news = node.replica.with_fleet(|fleet| {
            let changed = !shown.as_ref().is_some_and(|shown| is_of(shown, fleet));
            let denied = shown.as_ref().map_or(0, |shown| shown.denied);
            let denied = (denied != fleet.denied.len()).then(|| fleet.denied.clone());
            changed.then(|| (edition(fleet), watchlist(fleet), denied))
        });
        if let Some((edition, watchlist, denied)) = news {
            shown = Some(edition);
            if let Some(denied) = denied {
                denials::take(&node, denied);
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
fn marks(service: &Service) -> (u64, &RegionId, &Shares, bool) {
    (service.version, &service.active, &service.shares, service.ttls.short)
}

/// The target of a move in progress, which an emergency order to a third region would leave open.
fn moving_to<'f>(fleet: &'f Fleet, service: &Service) -> Option<&'f RegionId> {
    let has_third = service.manifest.writer == WriterMode::Single && service.manifest.regions.len() > 2;
    let run = fleet.runs.get(service.current_run.as_ref().filter(|_| has_third)?)?;
    Some(&run.plan.to).filter(|to| run.plan.kind.moves() && **to != service.active)
}

fn edition(fleet: &Fleet) -> Edition {
    let of = |service: &Service| {
        let (version, active, shares, short_ttls) = marks(service);
        (version, active.clone(), shares.clone(), short_ttls)
    };
    let services = fleet.services.iter().map(|(id, service)| (id.clone(), of(service))).collect();
    let moves = fleet.services.values().map(|it| (moving_to(fleet, it).cloned(), it.unconfirmed)).collect();
    Edition {
        services,
        moves,
        instance: fleet.instance(),
        denied: fleet.denied.len(),
        keys: fleet.keys.keys().cloned().collect(),
        peers: peers(fleet),
    }
}

/// Compares without copying, because this runs on every commit.
fn is_of(edition: &Edition, fleet: &Fleet) -> bool {
    let mut pairs = edition.services.iter().zip(&fleet.services);
    edition.denied == fleet.denied.len()
        && edition.keys.iter().eq(fleet.keys.keys())
        && edition.peers == peers(fleet)
        && (edition.instance.is_some() || fleet.agents.is_empty())
        && edition.services.len() == fleet.services.len()
        && edition.moves.iter().zip(fleet.services.values()).all(|((target, unconfirmed), service)| {
            target.as_ref() == moving_to(fleet, service) && *unconfirmed == service.unconfirmed
        })
        && pairs.all(|((shown, (version, active, shares, short_ttls)), (id, service))| {
            shown == id && marks(service) == (*version, active, shares, *short_ttls)
        })
}

/// The services that fit one message, in the order of their names.
pub fn watchlist(fleet: &Fleet) -> v1::Watchlist {
    let mut services = Vec::new();
    let mut room = MESSAGE_MAX - MESSAGE_MAX / 16;
    for (id, service) in &fleet.services {
        let manifest = Some(v1::Manifest::from(&service.watched_manifest()));
        let (active, version) = (service.active.to_string(), service.version);
        let moving_to = moving_to(fleet, service).map(RegionId::to_string);
        let watched = v1::WatchedService { manifest, active, version, generation: service.generation.0, moving_to };
        let Some(rest) = room.checked_sub(watched.encoded_len() + 8) else {
            error!(service = %id, "the watchlist is full: this service and those after it are not watched");
            break;
        };
        room = rest;
        services.push(watched);
    }
    let keys = fleet.keys.iter().map(Into::into).collect();
    let mesh_instance = fleet.instance().map_or(0, Timestamp::as_millis);
    v1::Watchlist { services, denied: denied(fleet), keys, peers: peers(fleet), mesh_instance }
}

/// The first few agents of each region that have an address for promises.
fn peers(fleet: &Fleet) -> Vec<v1::PeerAgent> {
    let mut known: BTreeMap<&RegionId, usize> = BTreeMap::new();
    let mut peers = Vec::new();
    for (agent, record) in &fleet.agents {
        let Some(address) = &record.address else { continue };
        let of_region = known.entry(&record.region).or_default();
        if *of_region < PEERS_PER_REGION {
            *of_region += 1;
            let (agent, region) = (agent.to_string(), record.region.to_string());
            peers.push(v1::PeerAgent { agent, region, address: address.clone() });
        }
    }
    peers
}

/// The denied identities, most recently denied first.
fn denied(fleet: &Fleet) -> Vec<v1::DeniedHolder> {
    let mut newest: Vec<_> = fleet.denied.iter().collect();
    newest.sort_by_key(|(_, denial)| std::cmp::Reverse(denial.at));
    let holders = newest.into_iter().take(DENIED_SENT_MAX).map(|(holder, denial)| v1::DeniedHolder {
        holder: holder.to_string(),
        reason: denial.reason.chars().take(REASON_MAX).collect(),
    });
    holders.collect()
}
