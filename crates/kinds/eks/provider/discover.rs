use std::collections::BTreeMap;

use aws_config::SdkConfig;
use aws_sdk_eks::Client;
use futures::{StreamExt, TryStreamExt, stream};
use mesh_core::diagnostics::{CLUSTERS_MAX, Cluster, Finding, Level, NODE_GROUPS_MAX, NodeGroup, Sight};
use mesh_core::model::ids::RegionId;
use mesh_providers::aws::error::ReadError;
use mesh_providers::aws::lists::{AT_ONCE, Listed, cut};
use mesh_providers::survey::{bounded, failed};

use super::client::{CODES, Eks};
use super::pods::Api;

/// Lists clusters with their node groups. The EKS API does not report their namespaces.
pub(crate) async fn clusters(config: &SdkConfig) -> Result<Listed<Cluster>, ReadError> {
    let client = &Client::new(config);
    let eks = Eks::new(config);
    let Listed { items: names, more } = Listed::read(CLUSTERS_MAX, |token| async move {
        let sent = client.list_clusters().set_next_token(token).send().await;
        let output = sent.map_err(|error| ReadError::of(&CODES, "eks:ListClusters", &error))?;
        Ok((output.clusters, output.next_token))
    })
    .await?;
    let described = names.into_iter().map(|name| describe(client, &eks, name));
    let items = stream::iter(described).buffered(AT_ONCE).try_collect().await?;
    Ok(Listed { items, more })
}

async fn describe(client: &Client, eks: &Eks, name: String) -> Result<Cluster, ReadError> {
    let status = eks.cluster_status(&name).await?;
    let cluster = name.as_str();
    let groups = Listed::read(NODE_GROUPS_MAX, |token| async move {
        let sent = client.list_nodegroups().cluster_name(cluster).set_next_token(token).send().await;
        let output = sent.map_err(|error| ReadError::of(&CODES, "eks:ListNodegroups", &error))?;
        Ok((output.nodegroups, output.next_token))
    })
    .await?;
    let mut node_groups = Vec::new();
    for group in groups.items {
        let found = eks.node_group(&name, &group).await?;
        node_groups.push(NodeGroup {
            name: group,
            status: found.status,
            min: found.sizes.min,
            max: found.sizes.max,
            desired: found.sizes.desired,
        });
    }
    let gap = groups.more.then(|| cut(&format!("eks {name} node groups"), node_groups.len()));
    Ok(Cluster { status, node_groups: Sight::new(node_groups, gap), name, ..Cluster::default() })
}

/// Adds a cluster's namespaces. An unreachable cluster is still listed.
pub(super) async fn with_namespaces(region: &RegionId, api: &Api, cluster: &mut Cluster) {
    let subject = format!("{region} eks {}", cluster.name);
    cluster.namespaces = match bounded(&subject, api.all_deployments(&cluster.name)).await {
        Ok(Ok((namespaces, whole))) => {
            let gap = (!whole).then(|| cut(&format!("{subject} namespaces"), namespaces.len()));
            Sight::new(namespaces, gap)
        }
        Ok(Err(error)) => Sight::partial(BTreeMap::new(), Finding { level: Level::Unknown, ..failed(&subject, error) }),
        Err(finding) => Sight::partial(BTreeMap::new(), finding),
    };
}
