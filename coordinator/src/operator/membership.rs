//! Changes to the coordinators' membership. The decision is committed first, with its approvals; then the Raft
//! membership is changed.

use mesh_core::auth::{Identity, membership_subject};
use mesh_core::model::ids::RegionId;
use mesh_core::state::Command;
use mesh_proto::v1;
use tonic::Status;
use v1::change_membership_request::Change;

use super::approvals;
use crate::consensus::MembershipChange;
use crate::node::Node;
use crate::{denials, refusal};

/// Longest `host:port`: a DNS name of 253 characters.
const ADDRESS_LEN_MAX: usize = 260;

pub async fn get_membership(
    node: &Node,
    _: &Identity,
    _: v1::GetMembershipRequest,
) -> Result<v1::GetMembershipResponse, Status> {
    Ok(v1::GetMembershipResponse { membership: Some(with_certificates(node)) })
}

/// The membership, with the names in the members' certificates.
fn with_certificates(node: &Node) -> v1::Membership {
    let mut membership = node.replica.membership();
    node.replica.with_cluster(|cluster| {
        for member in &mut membership.members {
            member.certificates = cluster.coordinators.get(&member.id).into_iter().flatten().cloned().collect();
        }
    });
    membership
}

pub async fn change_membership(
    node: &Node,
    caller: &Identity,
    request: v1::ChangeMembershipRequest,
) -> Result<v1::ChangeMembershipResponse, Status> {
    let change = decode(request.change)?;
    // Check first, so that a change that would be refused is not recorded in the audit as decided.
    node.replica.check_membership(&change).await.map_err(|error| refusal::from_consensus(&error))?;
    if let MembershipChange::AddLearner { address, .. } = &change {
        denials::check_new_member(node, address)?;
    }
    // A transfer of leadership does not change who votes, so it needs no second person.
    if let Some(text) = approval_text(&change) {
        let approvals = approvals::check_all(node, request.approvals, &membership_subject(&text))?;
        let by = caller.to_string();
        refusal::commit(node, Command::RecordMembership { text, approvals, by }).await?;
    }
    tracing::info!(by = %caller, ?change, "membership changes");
    node.replica.change_membership(change).await.map_err(|error| refusal::from_consensus(&error))?;
    // A removed coordinator loses its certificate with its vote. If that is not committed here, a background task does
    // it within seconds.
    if node.is_leader()
        && let Err(error) = denials::sync_member_certificates(node, &caller.to_string()).await
    {
        tracing::warn!(%error, "the coordinators' certificates are not recorded yet");
    }
    Ok(v1::ChangeMembershipResponse { membership: Some(node.replica.membership()) })
}

/// Answered by the node that is asked: there is no leader yet.
pub async fn bootstrap_mesh(node: &Node, caller: &Identity) -> Result<v1::BootstrapResponse, Status> {
    tracing::info!(by = %caller, "bootstrap requested");
    node.replica.bootstrap().await.map_err(|error| refusal::from_consensus(&error))?;
    Ok(v1::BootstrapResponse { membership: Some(node.replica.membership()) })
}

/// The change as its approvers sign it.
fn approval_text(change: &MembershipChange) -> Option<String> {
    match change {
        MembershipChange::AddLearner { id, address, .. } => Some(format!("add-learner {id} {address}")),
        MembershipChange::Promote(id) => Some(format!("promote {id}")),
        MembershipChange::Remove(id) => Some(format!("remove {id}")),
        MembershipChange::TransferLeader(_) => None,
    }
}

pub fn decode(change: Option<Change>) -> Result<MembershipChange, Status> {
    match change.ok_or_else(|| Status::invalid_argument("change is missing"))? {
        Change::AddLearner(learner) => {
            if learner.id == 0 {
                return Err(Status::invalid_argument("a node id must be at least 1"));
            }
            let host_and_port = learner.address.rsplit_once(':').is_some_and(|(host, port)| {
                !host.is_empty() && host.chars().all(|c| c.is_ascii_graphic()) && port.parse::<u16>().is_ok()
            });
            if !host_and_port || learner.address.len() > ADDRESS_LEN_MAX {
                return Err(Status::invalid_argument("address must be HOST:PORT"));
            }
            let region = RegionId::new(learner.region).map_err(|error| Status::invalid_argument(error.to_string()))?;
            Ok(MembershipChange::AddLearner { id: learner.id, address: learner.address, region })
        }
        Change::Promote(id) => Ok(MembershipChange::Promote(id)),
        Change::Remove(id) => Ok(MembershipChange::Remove(id)),
        Change::TransferLeader(id) => Ok(MembershipChange::TransferLeader(id)),
    }
}
