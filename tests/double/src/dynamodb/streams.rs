//! The API of DynamoDB Streams: shards, iterators and records.

use super::item::Schema;
use super::stream::{Shard, StreamRecord, StreamViewType};
use super::table::Table;
use super::{check_supported, invalid, key, value};
use crate::error::ApiError;
use crate::wire::Node;
use crate::world::World;

const SHARDS_MAX: usize = 100;
const RECORDS_MAX: i64 = 1000;
const BYTES_MAX: usize = 1024 * 1024;
const ITERATOR_MS: u64 = 15 * 60 * 1000;

pub fn describe(world: &World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["StreamArn", "Limit", "ExclusiveStartShardId"])?;
    let arn = input.required("StreamArn")?;
    let table = find(world, region, &arn)?;
    let after = input.str("ExclusiveStartShardId").unwrap_or_default();
    let size = input.int("Limit")?.and_then(|size| usize::try_from(size).ok()).unwrap_or(SHARDS_MAX).min(SHARDS_MAX);
    let rest: Vec<&Shard> = table.records.shards.iter().filter(|shard| shard.id > after).collect();
    let last = rest.get(size.saturating_sub(1)).filter(|_| rest.len() > size).map(|shard| &shard.id);
    let number = |record: Option<&StreamRecord>| sequence(record.map_or(0, |record| record.number));
    let render_shard = |shard: &&Shard| {
        let range = Node::map().with("StartingSequenceNumber", number(shard.records.first()));
        let end = (!shard.is_open).then(|| number(shard.records.last()));
        let node = Node::map().with("ShardId", &shard.id).with_some("ParentShardId", shard.parent.as_ref());
        node.with("SequenceNumberRange", range.with_some("EndingSequenceNumber", end))
    };
    let description = Node::map()
        .with("StreamArn", arn)
        .with_some("StreamLabel", table.stream.as_ref())
        .with("StreamStatus", "ENABLED")
        .with("StreamViewType", table.records.view.name())
        .with("TableName", &table.key.name)
        .with("Shards", Node::List("member", rest.iter().take(size).map(render_shard).collect()))
        .with_some("LastEvaluatedShardId", last);
    Ok(Node::map().with("StreamDescription", description))
}

/// From some record on, good for a quarter of an hour.
pub fn iterator(world: &World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["StreamArn", "ShardId", "ShardIteratorType", "SequenceNumber", "Timestamp"])?;
    let (arn, shard) = (input.required("StreamArn")?, input.required("ShardId")?);
    let now_ms = world.now_ms;
    let table = find(world, region, &arn)?;
    let next = table.records.next();
    let matching = table.records.shards.iter().find(|candidate| candidate.id == shard).ok_or_else(not_found)?;
    let provided = || {
        let number = input.str("SequenceNumber").and_then(|number| number.parse::<u64>().ok());
        number.ok_or_else(|| invalid("Invalid SequenceNumber"))
    };
    let first = match input.str("ShardIteratorType").as_deref() {
        Some("TRIM_HORIZON") => 0,
        Some("LATEST") => next,
        Some("AT_SEQUENCE_NUMBER") => provided()?,
        Some("AFTER_SEQUENCE_NUMBER") => provided()? + 1,
        Some("AT_TIMESTAMP") => {
            let since_ms = input.time("Timestamp")?.ok_or_else(|| invalid("Timestamp is required"))?;
            if since_ms > now_ms {
                return Err(invalid("Timestamp must not be in the future"));
            }
            let later = matching.records.iter().find(|record| second(record) >= since_ms);
            later.map_or(next, |record| record.number)
        }
        _ => return Err(invalid("Invalid ShardIteratorType")),
    };
    Ok(Node::map().with("ShardIterator", token(&arn, &shard, first, now_ms)))
}

pub fn records(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["ShardIterator", "Limit"])?;
    let provided = input.required("ShardIterator")?;
    let parts: Vec<&str> = provided.split('|').collect();
    let [arn, shard, first, issued_ms] = parts.as_slice() else { return Err(invalid("Invalid ShardIterator")) };
    let number = |text: &str| text.parse::<u64>().map_err(|_| invalid("Invalid ShardIterator"));
    let (first, issued_ms) = (number(first)?, number(issued_ms)?);
    let (now_ms, late_ms, gaps) =
        (world.now_ms, world.settings.dynamodb_stream_ms, world.settings.dynamodb_stream_gaps);
    if issued_ms + ITERATOR_MS < now_ms {
        return Err(ApiError::bad("ExpiredIteratorException", "The iterator has expired."));
    }
    let limit = input.int("Limit")?.unwrap_or(RECORDS_MAX);
    if !(1..=RECORDS_MAX).contains(&limit) {
        return Err(invalid("Limit must be between 1 and 1000"));
    }
    let table = find(world, region, arn)?.key.clone();
    let table = world.dynamodb.table_mut(region, &table.name)?;
    table.records.responses += 1;
    let is_gap = gaps > 0 && table.records.responses.is_multiple_of(gaps);
    let matching = table.records.shards.iter().find(|candidate| candidate.id == *shard).ok_or_else(not_found)?;
    let from = matching.records.partition_point(|record| record.number < first);
    let (mut rendered, mut bytes, mut next) = (Vec::new(), 0, first);
    for record in matching.records.iter().skip(from) {
        let is_full = i64::try_from(rendered.len()).unwrap_or(i64::MAX) >= limit || bytes >= BYTES_MAX;
        if is_gap || is_full || record.at_ms + late_ms > now_ms {
            break;
        }
        let images = [&record.before, &record.after].map(|image| image.as_ref().map_or(0, value::size));
        bytes += images.iter().sum::<usize>();
        next = record.number + 1;
        rendered.push(render(record, &table.schema, table.records.view, region));
    }
    let has_more = matching.records.last().is_some_and(|record| record.number >= next);
    let next = (matching.is_open || has_more).then(|| token(arn, shard, next, now_ms));
    Ok(Node::map().with("Records", Node::List("member", rendered)).with_some("NextShardIterator", next))
}

fn render(record: &StreamRecord, schema: &Schema, view: StreamViewType, region: &str) -> Node {
    let event = match (&record.before, &record.after) {
        (None, _) => "INSERT",
        (Some(_), Some(_)) => "MODIFY",
        (Some(_), None) => "REMOVE",
    };
    let includes = |requested: StreamViewType| view == requested || view == StreamViewType::Both;
    let new = record.after.as_ref().filter(|_| includes(StreamViewType::New)).map(value::render);
    let old = record.before.as_ref().filter(|_| includes(StreamViewType::Old)).map(value::render);
    let entry = Node::map()
        .with("ApproximateCreationDateTime", Node::Time(second(record)))
        .with("Keys", value::render(&schema.item_of(&record.key)))
        .with_some("NewImage", new)
        .with_some("OldImage", old)
        .with("SequenceNumber", sequence(record.number))
        .with("StreamViewType", view.name());
    Node::map()
        .with("eventID", format!("{:032x}", record.number))
        .with("eventName", event)
        .with("eventVersion", "1.1")
        .with("eventSource", "aws:dynamodb")
        .with("awsRegion", region)
        .with("dynamodb", entry)
}

/// AWS rounds down.
fn second(record: &StreamRecord) -> u64 {
    record.at_ms / 1000 * 1000
}

fn sequence(number: u64) -> String {
    format!("{number:021}")
}

fn token(arn: &str, shard: &str, first: u64, now_ms: u64) -> String {
    format!("{arn}|{shard}|{first}|{now_ms}")
}

/// `arn:aws:dynamodb:REGION:ACCOUNT:table/NAME/stream/LABEL`
fn find<'a>(world: &'a World, region: &str, arn: &str) -> Result<&'a Table, ApiError> {
    let (_, rest) = arn.split_once(":table/").ok_or_else(not_found)?;
    let (name, label) = rest.split_once("/stream/").ok_or_else(not_found)?;
    let table = world.dynamodb.tables.get(&key(region, name));
    table.filter(|table| table.stream.as_deref() == Some(label)).ok_or_else(not_found)
}

fn not_found() -> ApiError {
    ApiError::bad("ResourceNotFoundException", "Requested resource not found: Stream not found")
}
