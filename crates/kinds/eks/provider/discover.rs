use std::collections::BTreeMap;

use aws_config::SdkConfig;
use aws_sdk_eks::Client;
use futures::{StreamExt, TryStreamExt, stream};
use mesh_core::diagnostics::{
    CLUSTERS_MAX, Diagnostic, DiagnosticLevel, DiscoveredCluster, NODE_GROUPS_MAX, NodeGroup, ResourceListing,
};
use mesh_core::model::ids::RegionId;
use mesh_providers::aws::error::ReadError;
use mesh_providers::aws::lists::{CONCURRENCY_MAX, Listing, truncation_warning};
use mesh_providers::diagnostics::{read_failure, with_timeout};

use super::client::{ERROR_CODES, EksClient};
use super::pods::KubernetesClient;

/// Lists clusters with their node groups. The EKS API does not report their namespaces.
pub(crate) async fn clusters(config: &SdkConfig) -> Result<Listing<DiscoveredCluster>, ReadError> {
    let client = &Client::new(config);
    let eks = EksClient::new(config);
    let Listing { items: names, truncated } = Listing::read(CLUSTERS_MAX, |token| async move {
        let result = client.list_clusters().set_next_token(token).send().await;
        let output = result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, "eks:ListClusters", &error))?;
        Ok((output.clusters, output.next_token))
    })
    .await?;
    let described = names.into_iter().map(|name| describe(client, &eks, name));
    let items = stream::iter(described).buffered(CONCURRENCY_MAX).try_collect().await?;
    Ok(Listing { items, truncated })
}

async fn describe(client: &Client, eks: &EksClient, name: String) -> Result<DiscoveredCluster, ReadError> {
    let status = eks.cluster_status(&name).await?;
    let cluster = name.as_str();
    let groups = Listing::read(NODE_GROUPS_MAX, |token| async move {
        let result = client.list_nodegroups().cluster_name(cluster).set_next_token(token).send().await;
        let output = result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, "eks:ListNodegroups", &error))?;
        Ok((output.nodegroups, output.next_token))
    })
    .await?;
    let mut node_groups = Vec::new();
    for group in groups.items {
        let current = eks.node_group(&name, &group).await?;
        node_groups.push(NodeGroup {
            name: group,
            status: current.status,
            min: current.sizes.min,
            max: current.sizes.max,
            desired: current.sizes.desired,
        });
    }
    let gap = groups.truncated.then(|| truncation_warning(&format!("eks {name} node groups"), node_groups.len()));
    Ok(DiscoveredCluster {
        status,
        node_groups: ResourceListing::new(node_groups, gap),
        name,
        ..DiscoveredCluster::default()
    })
}

/// Adds a cluster's namespaces. An unreachable cluster is still listed.
pub(super) async fn with_namespaces(region: &RegionId, api: &KubernetesClient, cluster: &mut DiscoveredCluster) {
    let subject = format!("{region} eks {}", cluster.name);
    cluster.namespaces = match with_timeout(&subject, api.all_deployments(&cluster.name)).await {
        Ok(Ok((namespaces, is_complete))) => {
            let gap = (!is_complete).then(|| truncation_warning(&format!("{subject} namespaces"), namespaces.len()));
            ResourceListing::new(namespaces, gap)
        }
        Ok(Err(error)) => ResourceListing::partial(
            BTreeMap::new(),
            Diagnostic { level: DiagnosticLevel::Unknown, ..read_failure(&subject, error) },
        ),
        Err(diagnostic) => ResourceListing::partial(BTreeMap::new(), diagnostic),
    };
}
