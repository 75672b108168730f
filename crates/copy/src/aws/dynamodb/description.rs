//! The configuration, size and capacity of a table.

use std::collections::BTreeSet;

use aws_sdk_dynamodb::types::{
    BillingMode, GlobalSecondaryIndexDescription, IndexStatus, KeySchemaElement, Projection, TableDescription,
};
use mesh_core::model::ids::RegionId;

use crate::plan::budget::CapacityUnits;
use crate::plan::settings::Settings;
use crate::plan::throughput::to_f64;

/// The initial throughput of an on-demand table, per second (Developer Guide, "Warm throughput").
const ON_DEMAND_READS: u64 = 12_000;
const ON_DEMAND_WRITES: u64 = 4_000;

#[derive(Clone, Debug)]
pub(crate) struct Description(pub(super) TableDescription);

impl Description {
    pub fn status(&self) -> &str {
        self.0.table_status().map_or("of unknown status", |status| status.as_str())
    }

    /// Changes if the table is deleted and recreated.
    pub fn id(&self) -> &str {
        self.0.table_id().unwrap_or_default()
    }

    /// A table without a billing mode is provisioned, and has never been anything else.
    pub fn is_on_demand(&self) -> bool {
        self.0.billing_mode_summary().and_then(|billing| billing.billing_mode()) == Some(&BillingMode::PayPerRequest)
    }

    pub fn is_replicated_to(&self, region: &RegionId) -> bool {
        self.0.replicas().iter().any(|replica| replica.region_name() == Some(region.as_str()))
    }

    pub fn has_stream(&self) -> bool {
        self.0.stream_specification().is_some_and(|stream| stream.stream_enabled)
    }

    pub fn stream_arn(&self) -> Option<&str> {
        self.0.latest_stream_arn()
    }

    pub fn stream_view(&self) -> Option<&str> {
        Some(self.0.stream_specification()?.stream_view_type()?.as_str())
    }

    pub fn key_schema(&self) -> &[KeySchemaElement] {
        self.0.key_schema()
    }

    pub fn key_names(&self) -> Vec<String> {
        self.key_schema().iter().map(|part| part.attribute_name.clone()).collect()
    }

    /// `S`, `N` or `B`, for an attribute of a key.
    pub fn attribute_type(&self, name: &str) -> Option<&str> {
        let defined = self.0.attribute_definitions().iter().find(|defined| defined.attribute_name == name)?;
        Some(defined.attribute_type.as_str())
    }

    /// As of some hours ago, like the size.
    pub fn item_count(&self) -> u64 {
        positive(self.0.item_count).unwrap_or_default()
    }

    pub fn size_bytes(&self) -> u64 {
        positive(self.0.table_size_bytes).unwrap_or_default()
    }

    /// A guess where the table has not been counted yet.
    pub fn item_bytes(&self) -> u64 {
        const UNKNOWN: u64 = 1024;
        self.size_bytes().checked_div(self.item_count()).filter(|bytes| *bytes > 0).unwrap_or(UNKNOWN)
    }

    /// Units a second.
    pub fn read_capacity(&self) -> CapacityUnits {
        CapacityUnits::of_table(capacity(
            self.0.provisioned_throughput().and_then(|provisioned| provisioned.read_capacity_units),
            positive(self.0.warm_throughput().and_then(|warm| warm.read_units_per_second)).unwrap_or(ON_DEMAND_READS),
            self.0.on_demand_throughput().and_then(|limit| limit.max_read_request_units),
        ))
    }

    pub fn write_capacity(&self) -> CapacityUnits {
        let table = capacity(
            self.0.provisioned_throughput().and_then(|provisioned| provisioned.write_capacity_units),
            positive(self.0.warm_throughput().and_then(|warm| warm.write_units_per_second)).unwrap_or(ON_DEMAND_WRITES),
            self.0.on_demand_throughput().and_then(|limit| limit.max_write_request_units),
        );
        let of_index = |index: &GlobalSecondaryIndexDescription| {
            let units = capacity(
                index.provisioned_throughput().and_then(|provisioned| provisioned.write_capacity_units),
                positive(index.warm_throughput().and_then(|warm| warm.write_units_per_second))
                    .unwrap_or(ON_DEMAND_WRITES),
                index.on_demand_throughput().and_then(|limit| limit.max_write_request_units),
            );
            Some((index.index_name.clone()?, units))
        };
        CapacityUnits { table, indexes: self.0.global_secondary_indexes().iter().filter_map(of_index).collect() }
    }

    /// The keys and the indexes.
    pub(super) fn schema(&self) -> Settings {
        let mut schema = Settings::from([("key".to_owned(), self.keys(self.key_schema()))]);
        for index in self.0.global_secondary_indexes() {
            // An index answers queries while it is updated, but not while it is built or deleted.
            let unusable =
                index.index_status().filter(|status| !matches!(status, IndexStatus::Active | IndexStatus::Updating));
            let status = unusable.map(|status| format!(", {status}")).unwrap_or_default();
            let name = format!("global index {}", index.index_name().unwrap_or_default());
            schema.insert(name, self.index(index.key_schema(), index.projection()) + &status);
        }
        for index in self.0.local_secondary_indexes() {
            let name = format!("local index {}", index.index_name().unwrap_or_default());
            schema.insert(name, self.index(index.key_schema(), index.projection()));
        }
        schema
    }

    fn index(&self, keys: &[KeySchemaElement], projection: Option<&Projection>) -> String {
        let kind = projection.and_then(Projection::projection_type).map_or("", |kind| kind.as_str());
        let attributes: BTreeSet<&String> = projection.into_iter().flat_map(Projection::non_key_attributes).collect();
        let attributes: String = attributes.iter().map(|name| format!(" {name}")).collect();
        format!("{}, projects {kind}{attributes}", self.keys(keys))
    }

    /// `pk S HASH, at N RANGE`
    fn keys(&self, parts: &[KeySchemaElement]) -> String {
        let part = |part: &KeySchemaElement| {
            let name = &part.attribute_name;
            format!("{name} {} {}", self.attribute_type(name).unwrap_or("?"), part.key_type)
        };
        parts.iter().map(part).collect::<Vec<_>>().join(", ")
    }
}

/// Provisioned capacity is 0 for a table on demand, which takes its warm throughput up to its limit.
fn capacity(provisioned: Option<i64>, warm: u64, limit: Option<i64>) -> f64 {
    to_f64(positive(provisioned).unwrap_or_else(|| warm.min(positive(limit).unwrap_or(warm))))
}

/// DynamoDB reports a figure that is not set as 0 or -1.
fn positive(value: Option<i64>) -> Option<u64> {
    u64::try_from(value?).ok().filter(|value| *value > 0)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::aws::dynamodb::Table;
    use crate::aws::fake::{Fake, region, response};
    use crate::plan::settings::differences;

    async fn describe(more: Value) -> Description {
        let mut table = json!({
            "TableStatus": "ACTIVE", "KeySchema": [{"AttributeName": "pk", "KeyType": "HASH"}],
            "ProvisionedThroughput": {"ReadCapacityUnits": 0, "WriteCapacityUnits": 0},
        });
        table.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
        let fake = Fake::new([response(200, &[], &json!({"Table": table}).to_string())]);
        Table::new(&fake.aws(), &region(), "orders").describe().await.expect("a description").0
    }

    #[tokio::test]
    async fn the_capacity_is_the_provisioned_or_the_warm_throughput() {
        let capacity = async |more| {
            let table = describe(more).await;
            (table.read_capacity().table, table.write_capacity().table)
        };
        let provisioned = json!({"ProvisionedThroughput": {"ReadCapacityUnits": 10, "WriteCapacityUnits": 5}});
        assert_eq!(capacity(provisioned).await, (10.0, 5.0));
        assert_eq!(capacity(json!({})).await, (12_000.0, 4000.0));
        let mut warm = json!({"WarmThroughput": {"ReadUnitsPerSecond": 90_000, "WriteUnitsPerSecond": 30_000}});
        assert_eq!(capacity(warm.clone()).await, (90_000.0, 30_000.0));
        warm["OnDemandThroughput"] = json!({"MaxReadRequestUnits": -1, "MaxWriteRequestUnits": 100});
        assert_eq!(capacity(warm).await, (90_000.0, 100.0));
    }

    #[tokio::test]
    async fn an_index_that_is_missing_unfinished_or_narrower_and_another_type_of_key_are_differences() {
        let schema = async |kind: &str, indexes: Value| {
            let attributes = json!([{ "AttributeName": "pk", "AttributeType": kind }, { "AttributeName": "user", "AttributeType": "S" }]);
            describe(json!({ "AttributeDefinitions": attributes, "GlobalSecondaryIndexes": indexes })).await.schema()
        };
        let index = |projection: &str, status: &str| {
            json!([{
                "IndexName": "by-user", "KeySchema": [{ "AttributeName": "user", "KeyType": "HASH" }],
                "Projection": { "ProjectionType": projection }, "IndexStatus": status,
            }])
        };
        let source = schema("S", index("ALL", "ACTIVE")).await;
        let named =
            |target| differences(&source, &target).into_iter().map(|difference| difference.setting).collect::<Vec<_>>();
        for indexes in [json!([]), index("ALL", "CREATING"), index("KEYS_ONLY", "ACTIVE")] {
            assert_eq!(named(schema("S", indexes.clone()).await), ["global index by-user"], "{indexes}");
        }
        assert_eq!(named(schema("N", index("ALL", "UPDATING")).await), ["key"]);
    }
}
