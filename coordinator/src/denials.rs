//! Whose certificates this node refuses, and which certificates the coordinators have.
//!
//! The list is replicated. Every node checks each call, and each connection that it makes, against its own copy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesh_core::apply::coordinators_due;
use mesh_core::auth::denied::{DenyList, Principal};
use mesh_core::auth::{AccessRole, Identity};
use mesh_core::state::{Command, Reply};
use mesh_proto::v1;
use tonic::Status;
use tracing::{info, warn};

use crate::consensus::ConsensusError;
use crate::node::Node;
use crate::refusal;
use crate::sessions::Session;

/// The interval between checks of the members' certificates.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// If a member was seen within this time, the certificate seen at its address is taken to be its own.
const LAST_SEEN_MAX_MS: u64 = 2_000;
/// One round records the names, and the next retires those of former members.
const ROUNDS_MAX: usize = 3;

/// Refuses these identities from now on. A denied agent loses its session. So does an agent whose session is forwarded
/// by a denied coordinator.
pub fn enforce(node: &Node, denied: DenyList) {
    node.peers.denials().set(denied);
    for session in node.sessions.live() {
        if is_denied(node, &session) {
            info!(agent = %session.agent, "the certificate of the agent, or of the coordinator that forwards its session, is denied");
            session.end("its certificate, or that of the forwarding coordinator, is denied");
        }
    }
}

/// Is the agent's certificate denied, or that of the coordinator that forwards its session?
pub fn is_denied(node: &Node, session: &Session) -> bool {
    let identity = |role, name: &str| Identity {
        mesh: node.mesh.clone(),
        region: session.region.clone(),
        role,
        name: name.to_owned(),
    };
    let refused = |identity: Identity| node.peers.denials().refusal(&identity).is_some();
    let via = session.via.as_ref().and_then(|via| via.split(' ').next());
    refused(identity(AccessRole::Agent, session.agent.as_str()))
        || via.is_some_and(|name| refused(identity(AccessRole::Coordinator, name)))
}

/// While this node leads: commits which certificates the members have, and retires those of former members.
pub async fn run(node: Arc<Node>) {
    loop {
        tokio::select! {
            () = node.draining.cancelled() => return,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
        if !node.is_leader() {
            continue;
        }
        if let Err(error) = sync_member_certificates(&node, "mesh").await {
            info!(%error, "the coordinators' certificates are not recorded yet");
        }
    }
}

/// Commits changes to the coordinators' certificates until no more are due. `by` is who changed the membership.
pub async fn sync_member_certificates(node: &Node, by: &str) -> Result<(), ConsensusError> {
    for _ in 0..ROUNDS_MAX {
        let members = members(node);
        let due = node.replica.with_cluster(|cluster| coordinators_due(cluster, &members, by));
        if due.is_empty() {
            return Ok(());
        }
        for command in due {
            if let Reply::Refused(refusal) = node.replica.propose(command).await? {
                warn!(reason = refusal.message, "a coordinator's certificate is not recorded");
                return Ok(());
            }
        }
    }
    Ok(())
}

/// The names in the members' certificates, as far as they are known here.
fn members(node: &Node) -> BTreeMap<u64, Option<String>> {
    let name = |member: &v1::Member| {
        if member.id == node.id {
            return Some(node.peers.own_name());
        }
        let is_reachable = member.last_seen_ms_ago.is_some_and(|ago| ago <= LAST_SEEN_MAX_MS);
        is_reachable.then(|| node.peers.identity_at(&member.address)).flatten().map(|identity| identity.name)
    };
    node.replica.membership().members.iter().map(|member| (member.id, name(member))).collect()
}

/// Refuses a new coordinator whose certificate is denied, because it could neither vote nor lead. Call the node first,
/// so that its certificate is known.
pub fn check_new_member(node: &Node, address: &str) -> Result<(), Status> {
    let refused = node.peers.identity_at(address).and_then(|identity| node.peers.denials().refusal(&identity));
    refused.map_or(Ok(()), |reason| Err(Status::failed_precondition(format!("{address}: {reason}"))))
}

pub async fn deny_identity(
    node: &Node,
    caller: &Identity,
    request: v1::DenyIdentityRequest,
) -> Result<v1::DenyIdentityResponse, Status> {
    let principal: Principal = request
        .principal
        .parse()
        .map_err(|error| Status::invalid_argument(format!("invalid certificate name: {error}")))?;
    if principal.name == caller.name && principal.role.is_none_or(|role| role == caller.role) {
        return Err(Status::failed_precondition(
            "this is your own certificate: without it you could not undo a mistake. Let another admin deny it",
        ));
    }
    let name = principal.name.clone();
    let command = Command::DenyIdentity { principal, reason: request.reason, by: caller.to_string() };
    refusal::commit(node, command).await?;
    let keys = node.replica.with_cluster(|cluster| {
        let owned_keys = cluster.keys.iter().filter(|(_, key)| key.owner == name);
        owned_keys.map(|(id, _)| id.to_string()).collect()
    });
    Ok(v1::DenyIdentityResponse { keys })
}
