//! The calls to DynamoDB Streams.

use aws_sdk_dynamodbstreams::Client;
use aws_sdk_dynamodbstreams::primitives::DateTime;
use aws_sdk_dynamodbstreams::types::{self, OperationType, ShardIteratorType};
use mesh_core::model::ids::RegionId;

use super::dynamodb::items::from_stream;
use super::{Aws, CallError, client, unix_ms};
use crate::plan::change::StreamRecord;
use crate::plan::shards::ShardPosition;

const GET_RECORDS: &str = "dynamodb:GetRecords";
/// Parsed records take ten times the memory of small attributes.
const RECORDS_MAX: i32 = 500;
/// More than any table has; each listing names a hundred.
const PAGES_MAX: usize = 1000;

#[derive(Clone)]
pub(crate) struct Stream {
    aws: Aws,
    client: Client,
    pub arn: String,
}

/// A response from a shard.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub records: Vec<StreamRecord>,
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
        Self { aws: aws.clone(), client: client!(aws_sdk_dynamodbstreams, aws, region), arn: arn.to_owned() }
    }

    /// Each shard with its parent.
    pub async fn shards(&self) -> Result<Vec<(String, Option<String>)>, CallError> {
        let action = "dynamodb:DescribeStream";
        let (mut all, mut after) = (Vec::new(), None);
        for _ in 0..PAGES_MAX {
            let request = self.client.describe_stream().stream_arn(&self.arn).set_exclusive_start_shard_id(after);
            let output = self.aws.call(action, || request.clone().send()).await?;
            let page = output.stream_description.ok_or_else(|| CallError::incomplete(action, "StreamDescription"))?;
            for shard in page.shards.into_iter().flatten() {
                let id = shard.shard_id.ok_or_else(|| CallError::incomplete(action, "ShardId"))?;
                all.push((id, shard.parent_shard_id));
            }
            after = page.last_evaluated_shard_id;
            if after.is_none() {
                return Ok(all);
            }
        }
        Err(CallError::Unreadable { action, reason: "the list of shards exceeds the page limit".to_owned() })
    }

    /// Valid for 15 minutes.
    pub async fn iterator(&self, shard: &str, position: &ShardPosition, since_ms: u64) -> Result<String, CallError> {
        let action = "dynamodb:GetShardIterator";
        let of_type =
            |kind| self.client.get_shard_iterator().stream_arn(&self.arn).shard_id(shard).shard_iterator_type(kind);
        let request = match position {
            ShardPosition::After(sequence) => of_type(ShardIteratorType::AfterSequenceNumber).sequence_number(sequence),
            ShardPosition::Start | ShardPosition::Ended => {
                let since = DateTime::from_secs(i64::try_from(since_ms / 1000).unwrap_or_default());
                of_type(ShardIteratorType::AtTimestamp).timestamp(since)
            }
        };
        let output = match self.aws.call(action, || request.clone().send()).await {
            // Nothing was written after that record for a day: it is gone, and the oldest that is left comes next.
            Err(error) if error.has_code("TrimmedDataAccessException") => {
                self.aws.call(action, || of_type(ShardIteratorType::TrimHorizon).send()).await?
            }
            output => output?,
        };
        output.shard_iterator.ok_or_else(|| CallError::incomplete(action, "ShardIterator"))
    }

    pub async fn records(&self, iterator: &str) -> Result<Batch, CallError> {
        let request = self.client.get_records().shard_iterator(iterator).limit(RECORDS_MAX);
        let output = self.aws.call(GET_RECORDS, || request.clone().send()).await?;
        let mut batch = Batch { next: output.next_shard_iterator, ..Batch::default() };
        for record in output.records.ok_or_else(|| missing("Records"))? {
            batch.add(record)?;
        }
        Ok(batch)
    }
}

impl Batch {
    fn add(&mut self, record: types::Record) -> Result<(), CallError> {
        let operation = record.event_name.ok_or_else(|| missing("eventName"))?;
        self.inserted += u64::from(operation == OperationType::Insert);
        self.removed += u64::from(operation == OperationType::Remove);
        let change = record.dynamodb.ok_or_else(|| missing("dynamodb"))?;
        let written_ms = change.approximate_creation_date_time.as_ref().and_then(unix_ms);
        self.last = Some((
            change.sequence_number.ok_or_else(|| missing("SequenceNumber"))?,
            written_ms.ok_or_else(|| missing("ApproximateCreationDateTime"))?,
        ));
        let item = |attributes| from_stream(GET_RECORDS, attributes);
        self.records.push(StreamRecord {
            key: item(change.keys.ok_or_else(|| missing("Keys"))?)?,
            before: change.old_image.map(item).transpose()?,
            after: change.new_image.map(item).transpose()?,
        });
        Ok(())
    }
}

fn missing(member: &str) -> CallError {
    CallError::incomplete(GET_RECORDS, member)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::aws::fake::{Fake, region, response};

    async fn records(body: &str) -> Result<Batch, CallError> {
        Stream::new(&Fake::new([response(200, &[], body)]).aws(), &region(), "arn").records("iterator").await
    }

    #[tokio::test]
    async fn a_record_with_an_unknown_attribute_type_is_refused() {
        let with = |value| {
            let change = json!({
                "SequenceNumber": "7", "ApproximateCreationDateTime": 5, "Keys": {"pk": {"S": "a"}},
                "NewImage": {"pk": {"S": "a"}, "v": value},
            });
            json!({"Records": [{"eventName": "INSERT", "dynamodb": change}]}).to_string()
        };
        let batch = records(&with(json!({"N": "1"}))).await.expect("readable");
        assert_eq!((batch.inserted, batch.last), (1, Some(("7".to_owned(), 5000))));
        let error = records(&with(json!({"FUTURE": "1"}))).await.expect_err("the attribute would be lost");
        assert!(error.to_string().contains("unknown type"), "{error}");
    }

    #[tokio::test]
    async fn an_empty_response_does_not_end_a_shard() {
        assert!(matches!(records("").await, Err(CallError::Unreadable { .. })));
    }
}
