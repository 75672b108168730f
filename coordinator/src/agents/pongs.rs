//! Answers pings: each only after a ReadIndex that began when the ping was here, one ReadIndex for all that wait.
//!
//! A pong is the permission to start mutating calls, so a leader without its quorum must not send one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesh_core::fleet::Fleet;
use mesh_core::ids::RegionId;
use mesh_core::steer;
use mesh_proto::v1;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::debug;

use super::leases;
use crate::node::Node;
use crate::sessions::pongs::WAITING_MAX;

/// Shortest time between two ReadIndex rounds for pings; agents ping every second.
const ROUND_EVERY: Duration = Duration::from_millis(100);
/// A pong later than this would permit little.
const ROUND_MAX: Duration = Duration::from_secs(3);

/// Runs until the node drains. Started once a node.
pub async fn run(node: Arc<Node>) {
    let Some(mut waiting) = node.pongs.take_waiting() else { return };
    let mut next_round = Instant::now();
    let mut batch = Vec::new();
    loop {
        tokio::select! {
            () = node.draining.cancelled() => return,
            received = waiting.recv_many(&mut batch, WAITING_MAX) => if received == 0 { return },
        }
        sleep_until(next_round).await;
        next_round = Instant::now() + ROUND_EVERY;
        while let Ok(ping) = waiting.try_recv() {
            batch.push(ping);
        }
        let confirmed = match timeout(ROUND_MAX, node.replica.read_index()).await {
            Ok(Ok(())) => true,
            Ok(Err(error)) => {
                debug!(%error, "pings go unanswered: leadership is not confirmed");
                false
            }
            Err(_) => {
                debug!("pings go unanswered: no quorum answers");
                false
            }
        };
        if confirmed {
            batch.iter().for_each(|(session, _)| session.note_permission());
            let now = node.now();
            let paused: Vec<String> =
                node.replica.with_fleet(|fleet| fleet.stopped(now).map(ToString::to_string).collect());
            let told = leases::news(&node, batch.iter().map(|(session, _)| &session.agent));
            let (steered, served) = node.replica.with_fleet(|fleet| (steered(fleet), served(fleet)));
            batch.iter().zip(told).for_each(|((session, nonce), leases)| {
                let steered = steered.get(&session.region).cloned().unwrap_or_default();
                session.pong(*nonce, &paused, leases, steered, &served);
            });
        }
        batch.clear();
    }
}

/// Where the clients of services go whose names follow health checks, for the agents of each region.
fn steered(fleet: &Fleet) -> BTreeMap<RegionId, Vec<v1::Steered>> {
    let mut told: BTreeMap<RegionId, Vec<v1::Steered>> = BTreeMap::new();
    for (id, service) in fleet.services.iter().filter(|(_, service)| steer::follows_health(&service.manifest)) {
        let run = service.current_run.as_ref().and_then(|run| fleet.runs.get(run));
        let mut news = v1::Steered { service: id.to_string(), ..v1::Steered::default() };
        if let Some(steer::News { to, primary, leased }) = steer::news(service, run) {
            (news.to, news.primary, news.leased) = (to.to_string(), primary.to_string(), leased);
        }
        for region in service.manifest.regions.keys() {
            told.entry(region.clone()).or_default().push(news.clone());
        }
    }
    told
}

/// What agents of all regions answer for names with `steer: mesh-dns`.
fn served(fleet: &Fleet) -> v1::ServedNames {
    let names = fleet.services.values().flat_map(|service| {
        let run = service.current_run.as_ref().and_then(|run| fleet.runs.get(run));
        steer::served(service, run)
    });
    let mut told = v1::ServedNames::default();
    for steer::ServedName { zone, record, sets, writer } in names {
        told.writers.extend(writer.map(|steer::Writer { service, region }| v1::NameWriter {
            record: record.clone(),
            service: service.to_string(),
            region: region.to_string(),
        }));
        told.names.push(v1::DnsName { zone, record, sets: sets.iter().map(Into::into).collect() });
    }
    told
}
