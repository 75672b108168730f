use aws_config::SdkConfig;
use aws_sdk_rds::Client;
use aws_sdk_rds::types::DbInstance;
use mesh_core::diagnostics::{DATABASES_MAX, Database, TAGS_MAX};
use mesh_providers::aws::error::ReadError;
use mesh_providers::aws::lists::Listed;

use super::client::CODES;

pub(crate) async fn databases(config: &SdkConfig) -> Result<Listed<Database>, ReadError> {
    let client = &Client::new(config);
    Listed::read(DATABASES_MAX, |marker| async move {
        let sent = client.describe_db_instances().set_marker(marker).send().await;
        let output = sent.map_err(|error| ReadError::of(&CODES, "rds:DescribeDBInstances", &error))?;
        Ok((Some(output.db_instances().iter().map(plain).collect()), output.marker))
    })
    .await
}

fn plain(found: &DbInstance) -> Database {
    let text = |given: Option<&str>| given.unwrap_or_default().to_owned();
    let source = found
        .read_replica_source_db_instance_identifier()
        .or_else(|| found.read_replica_source_db_cluster_identifier())
        .filter(|source| !source.is_empty());
    let groups = found.vpc_security_groups().iter().filter_map(|group| group.vpc_security_group_id());
    let endpoint = found.endpoint().and_then(|endpoint| Some(format!("{}:{}", endpoint.address()?, endpoint.port()?)));
    Database {
        instance: text(found.db_instance_identifier()),
        arn: text(found.db_instance_arn()),
        engine: text(found.engine()),
        db_cluster: found.db_cluster_identifier().filter(|cluster| !cluster.is_empty()).map(str::to_owned),
        tags: found
            .tag_list()
            .iter()
            .filter_map(|tag| Some((tag.key()?.to_owned(), tag.value().unwrap_or_default().to_owned())))
            .take(TAGS_MAX)
            .collect(),
        status: text(found.db_instance_status()),
        source: source.map(str::to_owned),
        security_groups: groups.take(mesh_core::diagnostics::SETS_MAX).map(str::to_owned).collect(),
        endpoint,
        backup_retention_days: found
            .backup_retention_period()
            .and_then(|days| u32::try_from(days).ok())
            .unwrap_or_default(),
    }
}
