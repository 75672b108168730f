//! While this node leads: starts the switchovers that people have scheduled, at the scheduled time, and shortens the
//! TTLs of their names beforehand.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesh_core::controller::schedule;
use mesh_core::model::ids::ServiceId;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::PlanKind;
use mesh_core::state::Command;
use mesh_core::state::run::BY_MESH;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::node::Node;
use crate::operator::plans;

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The pause after a refusal. An obstacle, such as another run, seldom goes away at once.
const RETRY_EVERY: Duration = Duration::from_secs(5);

/// The pause before retrying a service whose names could not be written.
const NAMES_RETRY_EVERY: Duration = Duration::from_secs(60);

/// The reason given when nothing refused the switchover, but there was no leader or it could not commit.
const NO_LEADER: &str = "no coordinator could start it in time";

/// Runs until it is dropped: while the node leads a term that a quorum has confirmed.
pub async fn run(node: Arc<Node>) {
    // For each service whose switchover could not start: the scheduled time and the reason.
    let mut refusals: BTreeMap<ServiceId, (Timestamp, String)> = BTreeMap::new();
    let mut names_rest: BTreeMap<ServiceId, Timestamp> = BTreeMap::new();
    loop {
        let now = node.now();
        let mut pause = LOOK_EVERY;
        names(&node, now, &mut names_rest).await;
        for (service, scheduled) in node.replica.with_fleet(|fleet| schedule::due(fleet, now)) {
            let (kind, to, by) = (PlanKind::Switchover, &scheduled.to, &scheduled.by);
            match plans::start_due(&node, &service, kind, to, by).await {
                Ok(()) => info!(%service, to = %scheduled.to, at = %scheduled.at, "started a scheduled switchover"),
                Err(status) => {
                    let reason = status.message();
                    warn!(%service, to = %scheduled.to, reason, "a scheduled switchover cannot start");
                    refusals.insert(service, (scheduled.at, reason.to_owned()));
                    pause = RETRY_EVERY;
                }
            }
        }
        for (service, scheduled) in node.replica.with_fleet(|fleet| schedule::late(fleet, now)) {
            let refusal = refusals.get(&service).filter(|(at, _)| *at == scheduled.at);
            let reason = refusal.map_or(NO_LEADER, |(_, reason)| reason.as_str()).to_owned();
            warn!(%service, to = %scheduled.to, reason, "a scheduled switchover did not start in time");
            let missed = Command::MissSchedule { service, at: scheduled.at, reason };
            if let Err(error) = node.replica.propose(missed).await {
                info!(%error, "the command was not committed, or its outcome is unknown: the next round proposes it again");
                pause = RETRY_EVERY;
            }
        }
        sleep(pause).await;
    }
}

/// Changes the TTLs that are due. `rest` holds the services whose names could not be written, and when to retry each.
async fn names(node: &Node, now: Timestamp, rest: &mut BTreeMap<ServiceId, Timestamp>) {
    rest.retain(|_, until| *until > now);
    for (service, short) in node.replica.with_fleet(|fleet| schedule::ttls_due(fleet, now)) {
        if let Err(error) = node.replica.propose(Command::SetTtls { service, short }).await {
            info!(%error, "the command was not committed, or its outcome is unknown: the next round proposes it again");
        }
    }
    for (service, active) in node.replica.with_fleet(|fleet| schedule::unwritten(fleet, now)) {
        if rest.contains_key(&service) {
            continue;
        }
        match plans::start_due(node, &service, PlanKind::TrafficRepair, &active, BY_MESH).await {
            Ok(()) => info!(%service, "changing the TTLs of the service's names"),
            Err(status) => {
                warn!(%service, reason = status.message(), "the TTLs of the service's names cannot be changed yet");
                rest.insert(service, now.plus(NAMES_RETRY_EVERY));
            }
        }
    }
}
