//! While this node leads: starts the runs that time alone makes due. These are the drills in a manifest's window, and the
//! changes of TTLs around a scheduled switchover.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesh_core::alerts::drills::unrecorded;
use mesh_core::controller::drill::{self, DrillKind};
use mesh_core::controller::request::RunRequest;
use mesh_core::controller::schedule;
use mesh_core::model::ids::ServiceId;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::PlanKind;
use mesh_core::plan::workflow::Workflow;
use mesh_core::state::Command;
use mesh_core::state::run::BY_MESH;
use tokio::time::sleep;
use tracing::{info, warn};

use super::procedures::commit;
use crate::node::Node;
use crate::operator::{drills, plans};

const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a refusal. Each attempt can add a record to the audit.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The services whose run was refused, and when to retry each.
type Retries = BTreeMap<ServiceId, Timestamp>;

/// Runs until it is dropped: while the node leads a term that a quorum has confirmed.
pub async fn run(node: Arc<Node>) {
    let (mut ttl_retries, mut drill_retries) = (Retries::new(), Retries::new());
    loop {
        change_ttls(&node, node.now(), &mut ttl_retries).await;
        start_drills(&node, node.now(), &mut drill_retries).await;
        sleep(ROUND_INTERVAL).await;
    }
}

async fn change_ttls(node: &Node, now: Timestamp, retries: &mut Retries) {
    retries.retain(|_, at| *at > now);
    for (service, short) in node.replica.with_cluster(|cluster| schedule::ttls_due(cluster, now)) {
        commit(node, Command::SetTtls { service, short }).await;
    }
    for (service, active) in node.replica.with_cluster(|cluster| schedule::pending_ttl_updates(cluster, now)) {
        if retries.contains_key(&service) {
            continue;
        }
        match plans::start_due(node, &service, PlanKind::TrafficRepair, &active, BY_MESH).await {
            Ok(()) => info!(%service, "changing the TTLs of the service's DNS records"),
            Err(status) => {
                warn!(%service, reason = status.message(), "the TTLs of the service's DNS records cannot be changed yet");
                retries.insert(service, now.plus(RETRY_INTERVAL));
            }
        }
    }
}

async fn start_drills(node: &Node, now: Timestamp, retries: &mut Retries) {
    retries.retain(|_, at| *at > now);
    for (service, kind, until) in node.replica.with_cluster(|cluster| drill::scheduled(cluster, now)) {
        if retries.contains_key(&service)
            || kind == DrillKind::Switchover && !node.replica.with_cluster(drill::has_capacity)
        {
            continue;
        }
        let request = RunRequest::for_workflow(Workflow::Drill { kind, until }, drills::target(node, &service));
        if let Err(status) = plans::start_requested(node, &service, &request, BY_MESH).await {
            info!(%service, reason = status.message(), "the drill cannot start yet");
            retries.insert(service, now.plus(RETRY_INTERVAL));
        }
    }
    for service in node.replica.with_cluster(|cluster| unrecorded(cluster, now)) {
        commit(node, Command::RecordOverdueDrill { service }).await;
    }
}
