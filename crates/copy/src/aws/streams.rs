//! The stream of a table, by the JSON protocol of DynamoDB Streams.

use mesh_core::ids::RegionId;
use serde::Deserialize;
use serde_json::{Value, json};

use super::dynamodb::read;
use super::{Aws, CallError, Outgoing, Service};
use crate::plan::change::Record;
use crate::plan::shards::Position;

const PROTOCOL: &str = "1.0";
const TARGET: &str = "DynamoDBStreams_20120810";
/// Records are held as values, which take ten times the memory of small attributes.
const RECORDS_MAX: u32 = 500;
/// More than any table has; each listing names a hundred.
const PAGES_MAX: usize = 1000;

#[derive(Clone)]
pub(crate) struct Stream {
    service: Service,
    pub arn: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Shard {
    shard_id: String,
    parent_shard_id: Option<String>,
}

/// An answer of a shard.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub records: Vec<Record>,
    /// How many of them create an item, and how many delete one.
    pub inserted: u64,
    pub removed: u64,
    /// Of the last record: its sequence number, and when it was written.
    pub last: Option<(String, u64)>,
    /// None: the shard has ended.
    pub next: Option<String>,
}

impl Stream {
    pub fn new(aws: &Aws, region: &RegionId, arn: &str) -> Self {
        Self { service: aws.service("streams.dynamodb", "dynamodb", region), arn: arn.to_owned() }
    }

    /// Each shard with its parent.
    pub async fn shards(&self) -> Result<Vec<(String, Option<String>)>, CallError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Described {
            stream_description: Description,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Description {
            #[serde(default)]
            shards: Vec<Shard>,
            last_evaluated_shard_id: Option<String>,
        }
        let action = "dynamodb:DescribeStream";
        let (mut all, mut after) = (Vec::new(), None);
        for _ in 0..PAGES_MAX {
            let mut input = json!({ "StreamArn": self.arn });
            if let (Some(after), Some(input)) = (after, input.as_object_mut()) {
                input.insert("ExclusiveStartShardId".to_owned(), json!(after));
            }
            let answer = self.call(action, &input).await?;
            let Described { stream_description: page } = read(action, &answer)?;
            all.extend(page.shards.into_iter().map(|shard| (shard.shard_id, shard.parent_shard_id)));
            after = page.last_evaluated_shard_id;
            if after.is_none() {
                return Ok(all);
            }
        }
        Err(CallError::Unreadable { action, reason: "the list of shards has no end".to_owned() })
    }

    /// Valid for 15 minutes.
    pub async fn iterator(&self, shard: &str, position: &Position, since_ms: u64) -> Result<String, CallError> {
        #[derive(Deserialize)]
        struct Given {
            #[serde(rename = "ShardIterator")]
            iterator: String,
        }
        let mut input = json!({ "StreamArn": self.arn, "ShardId": shard });
        if let Some(input) = input.as_object_mut() {
            match position {
                Position::After(sequence) => {
                    input.insert("ShardIteratorType".to_owned(), json!("AFTER_SEQUENCE_NUMBER"));
                    input.insert("SequenceNumber".to_owned(), json!(sequence));
                }
                Position::Start | Position::Ended => {
                    input.insert("ShardIteratorType".to_owned(), json!("AT_TIMESTAMP"));
                    input.insert("Timestamp".to_owned(), json!(since_ms / 1000));
                }
            }
        }
        let action = "dynamodb:GetShardIterator";
        let answer = match self.call(action, &input).await {
            // Nothing was written after that record for a day: it is gone, and the oldest that is left comes next.
            Err(error) if error.is("TrimmedDataAccessException") => {
                let oldest = json!({ "StreamArn": self.arn, "ShardId": shard, "ShardIteratorType": "TRIM_HORIZON" });
                self.call(action, &oldest).await?
            }
            answered => answered?,
        };
        read::<Given>(action, &answer).map(|given| given.iterator)
    }

    pub async fn records(&self, iterator: &str) -> Result<Batch, CallError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Got {
            #[serde(default)]
            records: Vec<Event>,
            next_shard_iterator: Option<String>,
        }
        #[derive(Deserialize)]
        struct Event {
            #[serde(rename = "eventName")]
            name: String,
            dynamodb: Entry,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Entry {
            sequence_number: String,
            approximate_creation_date_time: f64,
            keys: Value,
            old_image: Option<Value>,
            new_image: Option<Value>,
        }
        let action = "dynamodb:GetRecords";
        let answer = self.call(action, &json!({ "ShardIterator": iterator, "Limit": RECORDS_MAX })).await?;
        let Got { records, next_shard_iterator: next } = read(action, &answer)?;
        let written_ms = |seconds: f64| format!("{:.0}", (seconds * 1000.0).max(0.0)).parse().unwrap_or_default();
        let last = records.last().map(|event| &event.dynamodb);
        let last = last.map(|entry| (entry.sequence_number.clone(), written_ms(entry.approximate_creation_date_time)));
        let count = |name: &str| records.iter().map(|event| u64::from(event.name == name)).sum();
        let (inserted, removed) = (count("INSERT"), count("REMOVE"));
        let record =
            |Event { dynamodb: entry, .. }| Record { key: entry.keys, before: entry.old_image, after: entry.new_image };
        Ok(Batch { records: records.into_iter().map(record).collect(), inserted, removed, last, next })
    }

    async fn call(&self, action: &'static str, input: &Value) -> Result<bytes::Bytes, CallError> {
        let operation = action.rsplit(':').next().unwrap_or(action);
        let body = input.to_string().into_bytes();
        let outgoing = Outgoing::json(action, PROTOCOL, &format!("{TARGET}.{operation}"), body.into());
        self.service.call(&outgoing).await.map(|answer| answer.body)
    }
}
