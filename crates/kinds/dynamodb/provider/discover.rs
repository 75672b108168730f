use aws_config::SdkConfig;
use aws_sdk_dynamodb::Client;
use futures::{StreamExt, TryStreamExt, stream};
use mesh_core::diagnostics::RESOURCES_MAX;
use mesh_providers::aws::error::{ErrorCodes, ReadError};
use mesh_providers::aws::lists::{CONCURRENCY_MAX, Listing};

use super::client::{DynamodbClient, Table};

pub(crate) async fn tables(config: &SdkConfig) -> Result<Listing<(String, Table)>, ReadError> {
    let Listing { items: names, truncated } = names(config).await?;
    let dynamodb = DynamodbClient::new(config);
    let described = names.into_iter().map(|name| {
        let dynamodb = &dynamodb;
        async move {
            let description = dynamodb.table(&name).await?;
            Ok::<_, ReadError>((name, description))
        }
    });
    let items = stream::iter(described).buffered(CONCURRENCY_MAX).try_collect().await?;
    Ok(Listing { items, truncated })
}

async fn names(config: &SdkConfig) -> Result<Listing<String>, ReadError> {
    let client = &Client::new(config);
    Listing::read(RESOURCES_MAX, |from| async move {
        let result = client.list_tables().set_exclusive_start_table_name(from).send().await;
        let output = result.map_err(|error| ReadError::from_sdk(&ErrorCodes::NONE, "dynamodb:ListTables", &error))?;
        Ok((output.table_names, output.last_evaluated_table_name))
    })
    .await
}
