use aws_config::SdkConfig;
use futures::{StreamExt, TryStreamExt, stream};
use mesh_core::survey::{CLUSTERS_MAX, Cluster, NODE_GROUPS_MAX, NodeGroup, Sight};
use serde_json::json;

use super::{AT_ONCE, Listed, cut};
use crate::aws::eks::Eks;
use crate::aws::error::ReadError;
use crate::aws::plain::Plain;

/// Lists clusters with their node groups. The EKS API does not report their namespaces.
pub(crate) async fn clusters(config: &SdkConfig) -> Result<Listed<Cluster>, ReadError> {
    let client = Plain::new(config, "eks");
    let eks = Eks::new(config);
    let Listed { items: names, more } =
        Listed::read(&client, "ListClusters", json!({}), "clusters", CLUSTERS_MAX).await?;
    let described = names.into_iter().map(|name| describe(&client, &eks, name));
    let items = stream::iter(described).buffered(AT_ONCE).try_collect().await?;
    Ok(Listed { items, more })
}

async fn describe(client: &Plain, eks: &Eks, name: String) -> Result<Cluster, ReadError> {
    let status = eks.cluster_status(&name).await?;
    let input = json!({ "clusterName": name });
    let groups: Listed<String> = Listed::read(client, "ListNodegroups", input, "nodegroups", NODE_GROUPS_MAX).await?;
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
