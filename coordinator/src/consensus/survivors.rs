//! Finds coordinators of a lost group that still answer. They would direct the same agents as the restored group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use mesh_proto::v1;
use mesh_proto::v1::raft_client::RaftClient;
use mesh_runtime::grpc;
use mesh_runtime::tls::Identities;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::Request;
use tonic::metadata::MetadataValue;

use super::NodeInfo;
use super::network::TARGET_HEADER;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the addresses of former members and of the new `initial_members` where anything other than a new coordinator
/// with an empty disk answers.
pub async fn find_survivors(
    identities: &Arc<Identities>,
    members: &v1::RaftMembership,
    initial_members: &[NodeInfo],
) -> BTreeSet<String> {
    let mut addresses: BTreeMap<&str, Vec<u64>> =
        members.nodes.values().map(|node| (node.address.as_str(), Vec::new())).collect();
    for member in initial_members {
        addresses.entry(&member.address).or_default().push(member.id);
    }
    let probes = addresses.into_iter().map(|(address, new)| async move {
        let connected = matches!(timeout(RESPONSE_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_)));
        let is_new = async { join_all(new.iter().map(|id| is_new(identities, address, *id))).await.contains(&true) };
        (connected && !is_new.await).then(|| address.to_owned())
    });
    join_all(probes).await.into_iter().flatten().collect()
}

/// Is this the coordinator `id`, and has it neither voted nor taken an entry?
async fn is_new(identities: &Arc<Identities>, address: &str, id: u64) -> bool {
    let Ok(channel) = grpc::connect(address, identities) else { return false };
    let mut request = Request::new(v1::NodeStatusRequest::default());
    request.metadata_mut().insert(TARGET_HEADER, MetadataValue::from(id));
    let status = timeout(RESPONSE_TIMEOUT, async { RaftClient::new(channel).node_status(request).await }).await;
    matches!(status, Ok(Ok(status)) if status.get_ref().pristine)
}
