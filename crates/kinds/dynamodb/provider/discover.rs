use aws_config::SdkConfig;
use aws_sdk_dynamodb::Client;
use futures::{StreamExt, TryStreamExt, stream};
use mesh_core::diagnostics::THINGS_MAX;
use mesh_providers::aws::error::{Codes, ReadError};
use mesh_providers::aws::lists::{AT_ONCE, Listed};

use super::client::{Dynamodb, Table};

pub(crate) async fn tables(config: &SdkConfig) -> Result<Listed<(String, Table)>, ReadError> {
    let Listed { items: names, more } = names(config).await?;
    let dynamodb = Dynamodb::new(config);
    let described = names.into_iter().map(|name| {
        let dynamodb = &dynamodb;
        async move {
            let found = dynamodb.table(&name).await?;
            Ok::<_, ReadError>((name, found))
        }
    });
    let items = stream::iter(described).buffered(AT_ONCE).try_collect().await?;
    Ok(Listed { items, more })
}

async fn names(config: &SdkConfig) -> Result<Listed<String>, ReadError> {
    let client = &Client::new(config);
    Listed::read(THINGS_MAX, |from| async move {
        let sent = client.list_tables().set_exclusive_start_table_name(from).send().await;
        let output = sent.map_err(|error| ReadError::of(&Codes::NONE, "dynamodb:ListTables", &error))?;
        Ok((output.table_names, output.last_evaluated_table_name))
    })
    .await
}
