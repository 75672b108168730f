//! Tables, by DynamoDB's JSON protocol. Items are passed as unparsed JSON text.

use std::collections::BTreeMap;

use bytes::Bytes;
use mesh_core::ids::RegionId;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::{Answer, Aws, CallError, Outgoing, Service};
use crate::plan::condition::Condition;
use crate::plan::pace::Units;

mod settings;

const PROTOCOL: &str = "1.0";
const TARGET: &str = "DynamoDB_20120810";
/// What a new on-demand table takes: 12,000 reads and 4,000 writes a second (Developer Guide, "Warm throughput").
const ON_DEMAND: (f64, f64) = (12_000.0, 4_000.0);

#[derive(Clone)]
pub(crate) struct Table {
    service: Service,
    pub name: String,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Description {
    pub table_status: String,
    /// Changes if the table is deleted and recreated.
    #[serde(default)]
    pub table_id: String,
    pub key_schema: Vec<KeyPart>,
    /// As of some hours ago.
    #[serde(default)]
    pub item_count: u64,
    #[serde(default)]
    pub table_size_bytes: u64,
    pub latest_stream_arn: Option<String>,
    pub stream_specification: Option<StreamSpecification>,
    provisioned_throughput: Option<Throughput>,
    on_demand_throughput: Option<OnDemand>,
    warm_throughput: Option<Warm>,
    #[serde(default)]
    global_secondary_indexes: Vec<Index>,
    #[serde(default)]
    replicas: Vec<Replica>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Replica {
    region_name: String,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct KeyPart {
    pub attribute_name: String,
    pub key_type: String,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct StreamSpecification {
    pub stream_enabled: bool,
    #[serde(default)]
    pub stream_view_type: String,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Throughput {
    read_capacity_units: f64,
    write_capacity_units: f64,
}

/// -1 where no limit is set.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct OnDemand {
    max_read_request_units: Option<f64>,
    max_write_request_units: Option<f64>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Warm {
    read_units_per_second: Option<f64>,
    write_units_per_second: Option<f64>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Index {
    index_name: String,
    provisioned_throughput: Option<Throughput>,
    on_demand_throughput: Option<OnDemand>,
    warm_throughput: Option<Warm>,
}

impl Description {
    /// Units a second.
    pub fn reads(&self) -> Units {
        Units::of_table(capacity(&self.provisioned_throughput, &self.on_demand_throughput, &self.warm_throughput).0)
    }

    pub fn writes(&self) -> Units {
        let of = |index: &Index| {
            capacity(&index.provisioned_throughput, &index.on_demand_throughput, &index.warm_throughput).1
        };
        Units {
            table: capacity(&self.provisioned_throughput, &self.on_demand_throughput, &self.warm_throughput).1,
            indexes: self.global_secondary_indexes.iter().map(|index| (index.index_name.clone(), of(index))).collect(),
        }
    }

    pub fn is_replicated_to(&self, region: &RegionId) -> bool {
        self.replicas.iter().any(|replica| replica.region_name == region.as_str())
    }

    pub fn has_stream(&self) -> bool {
        self.stream_specification.as_ref().is_some_and(|stream| stream.stream_enabled)
    }

    pub fn key_names(&self) -> Vec<String> {
        self.key_schema.iter().map(|part| part.attribute_name.clone()).collect()
    }

    /// A guess where the table has not been counted yet.
    pub fn item_bytes(&self) -> u64 {
        const UNKNOWN: u64 = 1024;
        self.table_size_bytes.checked_div(self.item_count).filter(|bytes| *bytes > 0).unwrap_or(UNKNOWN)
    }
}

/// Reads and writes. Provisioned capacity is 0 for a table on demand, whose limit is its warm throughput.
fn capacity(provisioned: &Option<Throughput>, limit: &Option<OnDemand>, warm: &Option<Warm>) -> (f64, f64) {
    if let Some(given) = provisioned.as_ref().filter(|given| given.write_capacity_units > 0.0) {
        return (given.read_capacity_units, given.write_capacity_units);
    }
    let warm = warm.as_ref();
    let reads = warm.and_then(|warm| warm.read_units_per_second).unwrap_or(ON_DEMAND.0);
    let writes = warm.and_then(|warm| warm.write_units_per_second).unwrap_or(ON_DEMAND.1);
    let within =
        |units: f64, limit: Option<f64>| limit.filter(|limit| *limit > 0.0).map_or(units, |limit| units.min(limit));
    let limit = limit.as_ref();
    (
        within(reads, limit.and_then(|limit| limit.max_read_request_units)),
        within(writes, limit.and_then(|limit| limit.max_write_request_units)),
    )
}

/// What a request has used, as its answer says.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Consumed {
    capacity_units: f64,
    table: Option<Part>,
    global_secondary_indexes: BTreeMap<String, Part>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Part {
    capacity_units: f64,
}

impl Consumed {
    pub fn units(&self) -> Units {
        let indexes = self.global_secondary_indexes.iter().map(|(name, part)| (name.clone(), part.capacity_units));
        Units {
            table: self.table.as_ref().map_or(self.capacity_units, |table| table.capacity_units),
            indexes: indexes.collect(),
        }
    }
}

/// One page of a scan. It borrows from the answer.
#[derive(Debug, Deserialize)]
pub(crate) struct Page<'a> {
    #[serde(rename = "Items", borrow, default)]
    pub items: Vec<&'a RawValue>,
    #[serde(rename = "LastEvaluatedKey")]
    pub last: Option<Value>,
    #[serde(rename = "ConsumedCapacity", default)]
    pub consumed: Consumed,
}

/// The attributes of an item, each with its value's text.
#[derive(Debug)]
pub(crate) struct Attributes<'a>(pub Vec<(String, &'a RawValue)>);

impl<'de: 'a, 'a> Deserialize<'de> for Attributes<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Read;
        impl<'de> Visitor<'de> for Read {
            type Value = Attributes<'de>;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("an item")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut all = Vec::with_capacity(map.size_hint().unwrap_or(8));
                while let Some(entry) = map.next_entry()? {
                    all.push(entry);
                }
                Ok(Attributes(all))
            }
        }
        deserializer.deserialize_map(Read)
    }
}

/// `INSERT INTO "table" VALUE {'name': ?, …}`: it never replaces an item.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Insert<'a> {
    pub statement: String,
    pub parameters: Vec<&'a RawValue>,
}

/// For each statement what went wrong, if anything.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Inserted {
    #[serde(default)]
    pub responses: Vec<Response>,
    #[serde(default)]
    consumed_capacity: Vec<Consumed>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Response {
    pub error: Option<Failed>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Failed {
    pub code: String,
    #[serde(default)]
    pub message: String,
}

impl Inserted {
    pub fn units(&self) -> Units {
        let mut sum = Units::default();
        for one in self.consumed_capacity.iter().map(Consumed::units) {
            sum.table += one.table;
            one.indexes.into_iter().for_each(|(name, units)| *sum.indexes.entry(name).or_default() += units);
        }
        sum
    }
}

impl Table {
    pub fn new(aws: &Aws, region: &RegionId, name: &str) -> Self {
        Self { service: aws.service("dynamodb", "dynamodb", region), name: name.to_owned() }
    }

    pub fn region(&self) -> &RegionId {
        self.service.region()
    }

    /// With the service's own time.
    pub async fn describe(&self) -> Result<(Description, Option<u64>), CallError> {
        #[derive(Deserialize)]
        struct Described {
            #[serde(rename = "Table")]
            table: Description,
        }
        let action = "dynamodb:DescribeTable";
        let answer = self.call(action, &json!({ "TableName": self.name })).await?;
        let Described { table } = read(action, &answer.body)?;
        Ok((table, answer.date_ms()))
    }

    /// A page of one of `segments` parts of the table: [`Page`]. Consistent reads cost twice as much; with others, a
    /// change that the stream has already reported could be missing in the page.
    pub async fn scan(
        &self,
        (segment, segments): (u32, u32),
        after: Option<&Value>,
        items_max: u64,
    ) -> Result<Bytes, CallError> {
        let mut input = json!({
            "TableName": self.name, "ConsistentRead": true, "ReturnConsumedCapacity": "TOTAL",
            "Segment": segment, "TotalSegments": segments, "Limit": items_max,
        });
        if let (Some(after), Some(input)) = (after, input.as_object_mut()) {
            input.insert("ExclusiveStartKey".to_owned(), after.clone());
        }
        self.call("dynamodb:Scan", &input).await.map(|answer| answer.body)
    }

    pub async fn has_items(&self) -> Result<bool, CallError> {
        let action = "dynamodb:Scan";
        let answer = self.call(action, &json!({ "TableName": self.name, "Limit": 1 })).await?;
        read::<Page<'_>>(action, &answer.body).map(|page| !page.items.is_empty())
    }

    /// Up to 25 inserts. They are not one transaction.
    pub async fn insert(&self, inserts: &[&Insert<'_>]) -> Result<Inserted, CallError> {
        #[derive(Serialize)]
        #[serde(rename_all = "PascalCase")]
        struct Input<'a> {
            statements: &'a [&'a Insert<'a>],
            return_consumed_capacity: &'static str,
        }
        let action = "dynamodb:PartiQLInsert";
        let input = Input { statements: inserts, return_consumed_capacity: "INDEXES" };
        let answer = self.send(action, "BatchExecuteStatement", &input).await?;
        read(action, &answer.body)
    }

    /// Replaces an item if the condition holds. A refusal shows the item that is there.
    pub async fn put(&self, item: &Value, condition: Option<&Condition>) -> Result<Units, CallError> {
        self.write("dynamodb:PutItem", ("Item", item), condition).await
    }

    pub async fn delete(&self, key: &Value, condition: Option<&Condition>) -> Result<Units, CallError> {
        self.write("dynamodb:DeleteItem", ("Key", key), condition).await
    }

    async fn write(
        &self,
        action: &'static str,
        (member, what): (&str, &Value),
        condition: Option<&Condition>,
    ) -> Result<Units, CallError> {
        #[derive(Deserialize)]
        struct Written {
            #[serde(rename = "ConsumedCapacity", default)]
            consumed: Consumed,
        }
        let mut input = json!({ "TableName": self.name, "ReturnConsumedCapacity": "INDEXES", member: what });
        if let (Some(condition), Some(input)) = (condition, input.as_object_mut()) {
            input.insert("ConditionExpression".to_owned(), json!(condition.expression));
            input.insert("ExpressionAttributeNames".to_owned(), condition.names.clone());
            input.extend(condition.values.clone().map(|values| ("ExpressionAttributeValues".to_owned(), values)));
            input.insert("ReturnValuesOnConditionCheckFailure".to_owned(), json!("ALL_OLD"));
        }
        let answer = self.call(action, &input).await?;
        read::<Written>(action, &answer.body).map(|written| written.consumed.units())
    }

    pub async fn get(&self, key: &Value) -> Result<Option<Value>, CallError> {
        #[derive(Deserialize)]
        struct Found {
            #[serde(rename = "Item")]
            item: Option<Value>,
        }
        let action = "dynamodb:GetItem";
        let answer = self.call(action, &json!({ "TableName": self.name, "Key": key, "ConsistentRead": true })).await?;
        read::<Found>(action, &answer.body).map(|found| found.item)
    }

    async fn call(&self, action: &'static str, input: &Value) -> Result<Answer, CallError> {
        let operation = action.rsplit(':').next().unwrap_or(action);
        self.send(action, operation, input).await
    }

    async fn send(&self, action: &'static str, operation: &str, input: &impl Serialize) -> Result<Answer, CallError> {
        let body = serde_json::to_vec(input).map_err(|error| CallError::Unreadable {
            action,
            reason: format!("the request cannot be written: {error}"),
        })?;
        self.service.call(&Outgoing::json(action, PROTOCOL, &format!("{TARGET}.{operation}"), body.into())).await
    }
}

pub(crate) fn read<'a, T: Deserialize<'a>>(action: &'static str, body: &'a [u8]) -> Result<T, CallError> {
    serde_json::from_slice(body)
        .map_err(|error| CallError::Unreadable { action, reason: format!("the answer cannot be read: {error}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(more: Value) -> Description {
        let mut table = json!({
            "TableStatus": "ACTIVE", "KeySchema": [{"AttributeName": "pk", "KeyType": "HASH"}],
            "ProvisionedThroughput": {"ReadCapacityUnits": 0, "WriteCapacityUnits": 0},
        });
        table.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
        serde_json::from_value(table).expect("a description")
    }

    #[test]
    fn the_capacity_is_what_was_bought_or_what_the_table_is_warm_for() {
        let bought = json!({"ProvisionedThroughput": {"ReadCapacityUnits": 10, "WriteCapacityUnits": 5}});
        assert_eq!((described(bought.clone()).reads().table, described(bought).writes().table), (10.0, 5.0));
        assert_eq!(described(json!({})).writes().table, 4000.0);
        let warm = json!({"WarmThroughput": {"ReadUnitsPerSecond": 90_000, "WriteUnitsPerSecond": 30_000}});
        assert_eq!(described(warm.clone()).writes().table, 30_000.0);
        let mut limited = warm;
        limited["OnDemandThroughput"] = json!({"MaxReadRequestUnits": -1, "MaxWriteRequestUnits": 100});
        assert_eq!((described(limited.clone()).reads().table, described(limited).writes().table), (90_000.0, 100.0));
    }

    #[test]
    fn an_item_is_kept_as_the_text_that_it_is() {
        let text = r#"{"Items":[{"a\"b":{"N":"1.50"},"c":{"S":"é"}}],"LastEvaluatedKey":{"a":{"S":"x"}}}"#;
        let page: Page<'_> = read("dynamodb:Scan", text.as_bytes()).expect("a page");
        let Attributes(all) = serde_json::from_str(page.items[0].get()).expect("an item");
        let shown: Vec<_> = all.iter().map(|(name, value)| (name.as_str(), value.get())).collect();
        assert_eq!(shown, [("a\"b", r#"{"N":"1.50"}"#), ("c", r#"{"S":"é"}"#)]);
    }
}
