use aws_config::SdkConfig;
use aws_sdk_ecs::Client;
use aws_sdk_ecs::types::Service;
use mesh_core::diagnostics::{CLUSTERS_MAX, THINGS_MAX};
use mesh_core::kinds::ecs::EcsService;
use mesh_providers::aws::error::ReadError;
use mesh_providers::aws::lists::Listed;
use mesh_providers::aws::reply::{count, required};

use super::client::{CODES, DESCRIBE};

/// DescribeServices takes no more at a time.
const DESCRIBED_AT_ONCE: usize = 10;

/// Each with the number of tasks that it wants now.
pub(crate) async fn services(config: &SdkConfig) -> Result<Listed<EcsService>, ReadError> {
    let ecs = &Client::new(config);
    let Listed { items: clusters, mut more } = Listed::read(CLUSTERS_MAX, |token| async move {
        let sent = ecs.list_clusters().set_next_token(token).send().await;
        let output = sent.map_err(|error| ReadError::of(&CODES, "ecs:ListClusters", &error))?;
        Ok((output.cluster_arns, output.next_token))
    })
    .await?;
    let mut items = Vec::new();
    for cluster in &clusters {
        let arns = Listed::read(THINGS_MAX, |token| async move {
            let sent = ecs.list_services().cluster(cluster).set_next_token(token).send().await;
            let output = sent.map_err(|error| ReadError::of(&CODES, "ecs:ListServices", &error))?;
            Ok((output.service_arns, output.next_token))
        })
        .await?;
        more |= arns.more;
        for some in arns.items.chunks(DESCRIBED_AT_ONCE) {
            items.extend(describe(ecs, cluster, some).await?);
        }
        if items.len() >= THINGS_MAX {
            items.truncate(THINGS_MAX);
            return Ok(Listed { items, more: true });
        }
    }
    Ok(Listed { items, more })
}

async fn describe(ecs: &Client, cluster: &str, services: &[String]) -> Result<Vec<EcsService>, ReadError> {
    let sent = ecs.describe_services().cluster(cluster).set_services(Some(services.to_vec())).send().await;
    let output = sent.map_err(|error| ReadError::of(&CODES, DESCRIBE, &error))?;
    let plain = |found: &Service| {
        Ok(EcsService {
            // An ARN ends in `cluster/NAME`.
            cluster: cluster.rsplit('/').next().unwrap_or(cluster).to_owned(),
            service: required(found.service_name(), DESCRIBE, "serviceName")?.to_owned(),
            tasks: count(found.desired_count(), DESCRIBE, "desiredCount")?,
        })
    };
    output.services().iter().map(plain).collect()
}
