use aws_config::SdkConfig;
use aws_sdk_rds::Client;
use aws_sdk_rds::types::DbInstance;
use mesh_core::diagnostics::{DATABASES_MAX, DiscoveredDatabase, TAGS_MAX};
use mesh_providers::aws::error::ReadError;
use mesh_providers::aws::lists::Listing;

use super::client::ERROR_CODES;

pub(crate) async fn databases(config: &SdkConfig) -> Result<Listing<DiscoveredDatabase>, ReadError> {
    let client = &Client::new(config);
    Listing::read(DATABASES_MAX, |marker| async move {
        let result = client.describe_db_instances().set_marker(marker).send().await;
        let output = result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, "rds:DescribeDBInstances", &error))?;
        Ok((Some(output.db_instances().iter().map(convert_instance).collect()), output.marker))
    })
    .await
}

fn convert_instance(raw: &DbInstance) -> DiscoveredDatabase {
    let text = |value: Option<&str>| value.unwrap_or_default().to_owned();
    let source = raw
        .read_replica_source_db_instance_identifier()
        .or_else(|| raw.read_replica_source_db_cluster_identifier())
        .filter(|source| !source.is_empty());
    let groups = raw.vpc_security_groups().iter().filter_map(|group| group.vpc_security_group_id());
    let endpoint = raw.endpoint().and_then(|endpoint| Some(format!("{}:{}", endpoint.address()?, endpoint.port()?)));
    DiscoveredDatabase {
        instance: text(raw.db_instance_identifier()),
        arn: text(raw.db_instance_arn()),
        engine: text(raw.engine()),
        db_cluster: raw.db_cluster_identifier().filter(|cluster| !cluster.is_empty()).map(str::to_owned),
        tags: raw
            .tag_list()
            .iter()
            .filter_map(|tag| Some((tag.key()?.to_owned(), tag.value().unwrap_or_default().to_owned())))
            .take(TAGS_MAX)
            .collect(),
        status: text(raw.db_instance_status()),
        source: source.map(str::to_owned),
        security_groups: groups.take(mesh_core::diagnostics::SETS_MAX).map(str::to_owned).collect(),
        endpoint,
        backup_retention_days: raw
            .backup_retention_period()
            .and_then(|days| u32::try_from(days).ok())
            .unwrap_or_default(),
    }
}
