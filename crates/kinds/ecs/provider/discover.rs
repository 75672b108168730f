use aws_config::SdkConfig;
use aws_sdk_ecs::Client;
use aws_sdk_ecs::types::Service;
use mesh_core::diagnostics::{CLUSTERS_MAX, RESOURCES_MAX};
use mesh_core::kinds::ecs::EcsService;
use mesh_providers::aws::error::ReadError;
use mesh_providers::aws::lists::Listing;
use mesh_providers::aws::reply::{count, required};

use super::client::{DESCRIBE, ERROR_CODES};

/// The maximum that DescribeServices accepts in one request.
const DESCRIBE_BATCH_SIZE: usize = 10;

/// Lists the services, each with its current desired count.
pub(crate) async fn services(config: &SdkConfig) -> Result<Listing<EcsService>, ReadError> {
    let ecs = &Client::new(config);
    let Listing { items: clusters, mut truncated } = Listing::read(CLUSTERS_MAX, |token| async move {
        let result = ecs.list_clusters().set_next_token(token).send().await;
        let output = result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, "ecs:ListClusters", &error))?;
        Ok((output.cluster_arns, output.next_token))
    })
    .await?;
    let mut items = Vec::new();
    for cluster in &clusters {
        let arns = Listing::read(RESOURCES_MAX, |token| async move {
            let result = ecs.list_services().cluster(cluster).set_next_token(token).send().await;
            let output = result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, "ecs:ListServices", &error))?;
            Ok((output.service_arns, output.next_token))
        })
        .await?;
        truncated |= arns.truncated;
        for batch in arns.items.chunks(DESCRIBE_BATCH_SIZE) {
            items.extend(describe(ecs, cluster, batch).await?);
        }
        if items.len() >= RESOURCES_MAX {
            items.truncate(RESOURCES_MAX);
            return Ok(Listing { items, truncated: true });
        }
    }
    Ok(Listing { items, truncated })
}

async fn describe(ecs: &Client, cluster: &str, services: &[String]) -> Result<Vec<EcsService>, ReadError> {
    let result = ecs.describe_services().cluster(cluster).set_services(Some(services.to_vec())).send().await;
    let output = result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, DESCRIBE, &error))?;
    let convert = |service: &Service| {
        Ok(EcsService {
            // An ARN ends in `cluster/NAME`.
            cluster: cluster.rsplit('/').next().unwrap_or(cluster).to_owned(),
            service: required(service.service_name(), DESCRIBE, "serviceName")?.to_owned(),
            tasks: count(service.desired_count(), DESCRIBE, "desiredCount")?,
        })
    };
    output.services().iter().map(convert).collect()
}
