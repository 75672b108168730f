//! While this node leads: people are notified before the authority that issues the mesh's certificates ends, and
//! when a coordinator or an agent has not renewed its certificate.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesh_core::apply::certificate_due;
use mesh_core::time::Timestamp;
use tokio::time::sleep;
use tracing::info;

use crate::node::Node;

/// A certificate of one hour is overdue for ten minutes before it ends.
const LOOK_EVERY: Duration = Duration::from_secs(60);

/// Runs until it is dropped: while the node leads a term that a quorum has confirmed.
pub async fn run(node: Arc<Node>) {
    let mut was_none_overdue = false;
    loop {
        let (authority, now) = (node.peers.authority_until(), node.now());
        let overdue = overdue(&node, now);
        // A new leader has heard nobody yet, and a program may be restarting: one look does not show that the trouble is over.
        let is_known = !overdue.is_empty() || was_none_overdue;
        was_none_overdue = overdue.is_empty();
        let due = node.replica.with_fleet(|fleet| certificate_due(fleet, authority, &overdue, now));
        if let Some(command) = due.filter(|_| is_known) {
            let (noted, overdue) = (node.replica.propose(command).await, overdue.len());
            info!(%authority, overdue, ?noted, "people are notified of a certificate that ends soon, or of its renewal");
        }
        sleep(LOOK_EVERY).await;
    }
}

/// The programs whose renewal is overdue, by their own word, and when each certificate ends.
pub fn overdue(node: &Node, now: Timestamp) -> BTreeMap<String, Timestamp> {
    let members = node.replica.membership().members.into_iter();
    let others = members.filter_map(|one| Some((one.id, Timestamp::from_millis(one.overdue_certificate_until?))));
    let own = node.peers.overdue_until(now).map(|until| (node.id, until));
    let coordinators = others.chain(own).map(|(id, until)| (format!("coordinator {id}"), until));
    let sessions = node.sessions.live().into_iter();
    let agents = sessions.filter_map(|one| one.overdue_until().map(|until| (format!("agent {}", one.agent), until)));
    coordinators.chain(agents).collect()
}
