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

use super::Founder;
use super::network::TARGET;

const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// Returns the addresses of former members and of the new `founders` where anything other than a new coordinator with
/// an empty disk answers.
pub async fn running(
    identities: &Arc<Identities>,
    members: &v1::RaftMembership,
    founders: &[Founder],
) -> BTreeSet<String> {
    let mut places: BTreeMap<&str, Vec<u64>> =
        members.nodes.values().map(|node| (node.address.as_str(), Vec::new())).collect();
    for founder in founders {
        places.entry(&founder.address).or_default().push(founder.id);
    }
    let looks = places.into_iter().map(|(address, new)| async move {
        let connected = matches!(timeout(ANSWER_WITHIN, TcpStream::connect(address)).await, Ok(Ok(_)));
        let is_new = async { join_all(new.iter().map(|id| is_new(identities, address, *id))).await.contains(&true) };
        (connected && !is_new.await).then(|| address.to_owned())
    });
    join_all(looks).await.into_iter().flatten().collect()
}

/// Is this the coordinator `id`, and has it neither voted nor taken an entry?
async fn is_new(identities: &Arc<Identities>, address: &str, id: u64) -> bool {
    let Ok(channel) = grpc::connect(address, identities) else { return false };
    let mut request = Request::new(v1::StandingRequest::default());
    request.metadata_mut().insert(TARGET, MetadataValue::from(id));
    let standing = timeout(ANSWER_WITHIN, async { RaftClient::new(channel).standing(request).await }).await;
    matches!(standing, Ok(Ok(standing)) if standing.get_ref().pristine)
}
