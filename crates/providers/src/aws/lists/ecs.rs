use aws_config::SdkConfig;
use mesh_core::kinds::ecs::EcsService;
use mesh_core::survey::{CLUSTERS_MAX, THINGS_MAX};
use serde_json::json;

use super::Listed;
use crate::aws::ecs::{Described, Shown};
use crate::aws::error::ReadError;
use crate::aws::plain::Plain;

/// DescribeServices takes no more at a time.
const DESCRIBED_AT_ONCE: usize = 10;

/// Each with the number of tasks that it wants now.
pub(crate) async fn services(config: &SdkConfig) -> Result<Listed<EcsService>, ReadError> {
    let ecs = Plain::new(config, "ecs");
    let clusters: Listed<String> = Listed::read(&ecs, "ListClusters", json!({}), "clusterArns", CLUSTERS_MAX).await?;
    let Listed { items: clusters, mut more } = clusters;
    let mut items = Vec::new();
    for cluster in &clusters {
        let arns: Listed<String> =
            Listed::read(&ecs, "ListServices", json!({ "cluster": cluster }), "serviceArns", THINGS_MAX).await?;
        more |= arns.more;
        for some in arns.items.chunks(DESCRIBED_AT_ONCE) {
            items.extend(describe(&ecs, cluster, some).await?);
        }
        if items.len() >= THINGS_MAX {
            items.truncate(THINGS_MAX);
            return Ok(Listed { items, more: true });
        }
    }
    Ok(Listed { items, more })
}

async fn describe(ecs: &Plain, cluster: &str, services: &[String]) -> Result<Vec<EcsService>, ReadError> {
    let found: Described = ecs.read_as("DescribeServices", json!({ "cluster": cluster, "services": services })).await?;
    let plain = |found: Shown| EcsService {
        // An ARN ends in `cluster/NAME`.
        cluster: cluster.rsplit('/').next().unwrap_or(cluster).to_owned(),
        service: found.service_name,
        tasks: found.desired_count,
    };
    Ok(found.services.into_iter().map(plain).collect())
}
