//! DynamoDB tables of this region.

use std::collections::BTreeMap;
use std::time::Duration;

use aws_config::SdkConfig;
use aws_sdk_dynamodb::Client;
use aws_sdk_dynamodb::types::{AttributeValue, MultiRegionConsistency, ReplicaDescription, Select};
use mesh_core::model::ids::RegionId;

use super::error::{Codes, ReadError};

/// A page is at most a megabyte, which costs 256 read units: a larger table is not counted.
const COUNT_PAGES_MAX: u32 = 32;
/// At most two pages a second of one table are read.
const PAGE_EVERY: Duration = Duration::from_millis(500);

#[derive(Clone, Debug)]
pub(crate) struct Dynamodb(Client);

/// Global tables of this version, the first one, do not name their replicas with the table.
const FIRST_VERSION: &str = "2017.11.29";

/// What DescribeTable shows of one table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Table {
    pub status: String,
    /// Status of the replicas in other regions, and of this region's own where DynamoDB lists it.
    pub replicas: BTreeMap<String, String>,
    /// Multi-region strong consistency: a write is in another region before it returns, and no latency is published.
    pub is_strong: bool,
}

impl Dynamodb {
    pub(crate) fn new(config: &SdkConfig) -> Self {
        Self(Client::new(config))
    }

    /// Tables of another region, which may be dead.
    pub(crate) fn elsewhere(config: &SdkConfig, region: &RegionId, call_timeout: Duration) -> Self {
        Self::new(&super::config::elsewhere(config, region, call_timeout))
    }

    /// The items of a table, by reading all of it: the number that DescribeTable gives is up to six hours old.
    pub(crate) async fn count(&self, name: &str) -> Result<u64, ReadError> {
        let (mut items, mut start) = (0u64, None);
        for _ in 0..COUNT_PAGES_MAX {
            let page = self.0.scan().table_name(name).select(Select::Count).consistent_read(true);
            let page = page.set_exclusive_start_key(start).send().await;
            let page = page.map_err(|error| ReadError::of(&Codes::NONE, "dynamodb:Scan", &error))?;
            items = items.saturating_add(u64::try_from(page.count()).unwrap_or(0));
            start = page.last_evaluated_key().cloned();
            if start.is_none() {
                return Ok(items);
            }
            tokio::time::sleep(PAGE_EVERY).await;
        }
        Err(ReadError::Unreadable(format!("{name} is larger than {COUNT_PAGES_MAX} MB, and so is not counted")))
    }

    /// Writes an item, and returns whether it was written. If `unless_known` names the table's key, an existing item is
    /// not overwritten.
    pub(crate) async fn put(
        &self,
        table: &str,
        unless_known: Option<&str>,
        texts: &[(&str, &str)],
        numbers: &[(&str, u64)],
    ) -> Result<bool, ReadError> {
        let texts = texts.iter().map(|(name, text)| ((*name).to_owned(), AttributeValue::S((*text).to_owned())));
        let numbers = numbers.iter().map(|(name, number)| ((*name).to_owned(), AttributeValue::N(number.to_string())));
        let put = self.0.put_item().table_name(table).set_item(Some(texts.chain(numbers).collect()));
        let put = match unless_known {
            Some(key) => put.condition_expression("attribute_not_exists(#key)").expression_attribute_names("#key", key),
            None => put,
        };
        match put.send().await {
            Ok(_) => Ok(true),
            Err(error)
                if error.as_service_error().is_some_and(|error| error.is_conditional_check_failed_exception()) =>
            {
                Ok(false)
            }
            Err(error) => Err(ReadError::of(&Codes::NONE, "dynamodb:PutItem", &error)),
        }
    }

    /// Removes the item whose key is `id`, if it has this text.
    pub(crate) async fn delete_if(
        &self,
        table: &str,
        (key, id): (&str, &str),
        (name, text): (&str, &str),
    ) -> Result<(), ReadError> {
        let delete = self.0.delete_item().table_name(table).key(key, AttributeValue::S(id.to_owned()));
        let delete = delete.condition_expression("#name = :text").expression_attribute_names("#name", name);
        match delete.expression_attribute_values(":text", AttributeValue::S(text.to_owned())).send().await {
            Ok(_) => Ok(()),
            Err(error)
                if error.as_service_error().is_some_and(|error| error.is_conditional_check_failed_exception()) =>
            {
                Ok(())
            }
            Err(error) => Err(ReadError::of(&Codes::NONE, "dynamodb:DeleteItem", &error)),
        }
    }

    /// Text attributes of the item whose key is `id`. Each is `None` if the item or the attribute does not exist.
    pub(crate) async fn texts<const N: usize>(
        &self,
        table: &str,
        (key, id): (&str, &str),
        names: [&str; N],
    ) -> Result<[Option<String>; N], ReadError> {
        let get = self.0.get_item().table_name(table).key(key, AttributeValue::S(id.to_owned())).consistent_read(true);
        let found = get.send().await.map_err(|error| ReadError::of(&Codes::NONE, "dynamodb:GetItem", &error))?;
        Ok(names.map(|name| found.item().and_then(|item| item.get(name)?.as_s().ok().cloned())))
    }

    pub(crate) async fn table(&self, name: &str) -> Result<Table, ReadError> {
        let operation = "dynamodb:DescribeTable";
        let output = self
            .0
            .describe_table()
            .table_name(name)
            .send()
            .await
            .map_err(|error| ReadError::of(&Codes::NONE, operation, &error))?;
        let found =
            output.table().ok_or_else(|| ReadError::Unreadable(format!("{operation}: the answer names no table")))?;
        let mut replicas = with_status(found.replicas(), "");
        if replicas.is_empty() && found.global_table_version() == Some(FIRST_VERSION) {
            replicas = self.replicas_of_first_version(name).await?;
        }
        let status = found.table_status().map(|status| status.as_str().to_owned()).unwrap_or_default();
        let is_strong = found.multi_region_consistency() == Some(&MultiRegionConsistency::Strong);
        Ok(Table { status, replicas, is_strong })
    }

    async fn replicas_of_first_version(&self, name: &str) -> Result<BTreeMap<String, String>, ReadError> {
        let asked = self.0.describe_global_table().global_table_name(name).send().await;
        let output = asked.map_err(|error| ReadError::of(&Codes::NONE, "dynamodb:DescribeGlobalTable", &error))?;
        let found = output.global_table_description();
        // The replicas have no status of their own in this answer.
        Ok(with_status(found.map(|found| found.replication_group()).unwrap_or_default(), "ACTIVE"))
    }
}

/// By region; `otherwise` for those without a status.
fn with_status(replicas: &[ReplicaDescription], otherwise: &str) -> BTreeMap<String, String> {
    let read = |replica: &ReplicaDescription| {
        let status = replica.replica_status().map_or(otherwise, |status| status.as_str());
        Some((replica.region_name()?.to_owned(), status.to_owned()))
    };
    replicas.iter().filter_map(read).collect()
}
