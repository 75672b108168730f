//! Reading many: a page ends at its limit or at one megabyte, and reports where the next begins.

use std::ops::Bound;

use super::capacity::{self, CapacityKind};
use super::expression::condition::Operand;
use super::expression::{self, Condition, ExpressionContext, Projection};
use super::item::{ItemKey, Schema};
use super::stream::partition_of;
use super::table::Table;
use super::value::{self, Item, Value};
use super::{check_supported, invalid, key, no_collections, table_name};
use crate::error::ApiError;
use crate::wire::Node;
use crate::world::World;

const SEGMENTS_MAX: i64 = 1_000_000;
const PAGE_BYTES_MAX: usize = 1024 * 1024;
const COMMON: [&str; 10] = [
    "TableName",
    "FilterExpression",
    "ProjectionExpression",
    "ExpressionAttributeNames",
    "ExpressionAttributeValues",
    "ExclusiveStartKey",
    "Limit",
    "ConsistentRead",
    "Select",
    "ReturnConsumedCapacity",
];

struct Page {
    filter: Option<Condition>,
    projection: Option<Projection>,
    counts_only: bool,
    limit: usize,
}

pub fn query(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &[&COMMON[..], &["KeyConditionExpression", "ScanIndexForward"]].concat())?;
    let mut context = ExpressionContext::read(input)?;
    let condition = expression::condition(input, "KeyConditionExpression", &mut context)?;
    let page = Page::read(input, &mut context)?;
    let table = world.dynamodb.open(region, &table_name(input)?)?;
    let condition = condition.ok_or_else(|| {
        invalid("Either the KeyConditions or KeyConditionExpression parameter must be specified in the request.")
    })?;
    let keys = KeyCondition::check(&condition, &table.schema)?;
    if page.filter.as_ref().is_some_and(|filter| names_key(filter, &table.schema)) {
        return Err(invalid("Filter Expression can only contain non-primary key attributes"));
    }
    let mut matching: Vec<(&ItemKey, &Item)> = table.live().filter(|(key, item)| keys.matches(key, item)).collect();
    let forward = input.bool("ScanIndexForward")?.unwrap_or(true);
    if !forward {
        matching.reverse();
    }
    let after = after(table, input)?;
    let is_after = |key: &ItemKey| after.as_ref().is_none_or(|after| if forward { key > after } else { key < after });
    let (response, bytes) = page.paginate(table, matching.into_iter().filter(|(key, _)| is_after(key)));
    charge_read(world, region, input, response, bytes)
}

/// The whole table, or one of several parts of it.
pub fn scan(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &[&COMMON[..], &["Segment", "TotalSegments"]].concat())?;
    let mut context = ExpressionContext::read(input)?;
    let page = Page::read(input, &mut context)?;
    let name = table_name(input)?;
    world.dynamodb.open(region, &name)?;
    capacity::admit(world, &key(region, &name), CapacityKind::Read)?;
    let (segment, segments) = match (input.int("Segment")?, input.int("TotalSegments")?) {
        (None, None) => (0, 1),
        (Some(segment), Some(segments)) if segment >= 0 && segment < segments && segments <= SEGMENTS_MAX => {
            (usize::try_from(segment).unwrap_or(0), usize::try_from(segments).unwrap_or(1))
        }
        _ => return Err(invalid("The Segment parameter must be less than TotalSegments, and both must be given")),
    };
    let table = world.dynamodb.open(region, &name)?;
    let start = after(table, input)?.map_or(Bound::Unbounded, Bound::Excluded);
    let stored = table.items.range((start, Bound::Unbounded));
    let own = stored.filter(|(key, _)| segments == 1 || partition_of(key, segments) == segment);
    let (response, bytes) = page.paginate(table, own.filter_map(|(key, stored)| Some((key, stored.item.as_ref()?))));
    charge_read(world, region, input, response, bytes)
}

fn after(table: &Table, input: &Node) -> Result<Option<ItemKey>, ApiError> {
    let after = input.get("ExclusiveStartKey").map(|node| table.schema.parse_key(node)).transpose();
    after.map_err(|_| invalid("The provided starting key is invalid"))
}

fn charge_read(world: &mut World, region: &str, input: &Node, response: Node, bytes: usize) -> Result<Node, ApiError> {
    let (name, units) = (table_name(input)?, capacity::read_units(bytes, input)?);
    capacity::charge(world, &key(region, &name), CapacityKind::Read, units);
    Ok(response.with_some("ConsumedCapacity", capacity::render(input, &name, units)?))
}

impl Page {
    fn read(input: &Node, context: &mut ExpressionContext) -> Result<Self, ApiError> {
        no_collections(input)?;
        let filter = expression::condition(input, "FilterExpression", context)?;
        let projection = input.str("ProjectionExpression");
        let projection = projection.map(|text| Projection::read(&text, context)).transpose()?;
        context.finish()?;
        let counts_only = match input.str("Select").as_deref() {
            None | Some("ALL_ATTRIBUTES") => false,
            Some("SPECIFIC_ATTRIBUTES") if projection.is_some() => false,
            Some("COUNT") if projection.is_none() => true,
            Some(other) => return Err(invalid(format!("Select {other} does not go with this request"))),
        };
        let limit = match input.int("Limit")? {
            Some(limit) if limit < 1 => return Err(invalid("Limit must be greater than or equal to 1")),
            Some(limit) => usize::try_from(limit).unwrap_or(usize::MAX),
            None => usize::MAX,
        };
        Ok(Self { filter, projection, counts_only, limit })
    }

    /// What is read counts towards the limit, also where the filter then drops it.
    fn paginate<'a>(&self, table: &Table, rest: impl Iterator<Item = (&'a ItemKey, &'a Item)>) -> (Node, usize) {
        let rendered = |key: &ItemKey| value::render(&table.schema.item_of(key));
        let (mut read, mut bytes, mut items, mut last) = (0usize, 0usize, Vec::new(), None);
        for (key, item) in rest {
            if read >= self.limit || bytes >= PAGE_BYTES_MAX {
                return (self.render(read, items).with_some("LastEvaluatedKey", last.map(rendered)), bytes);
            }
            read += 1;
            bytes += value::size(item);
            last = Some(key);
            if self.filter.as_ref().is_none_or(|filter| filter.matches(item)) {
                items.push(self.projection.as_ref().map_or_else(|| item.clone(), |projection| projection.apply(item)));
            }
        }
        // A page that is full to its limit reports that there may be more, even where there is not.
        let full = read == self.limit;
        let last = last.filter(|_| full);
        (self.render(read, items).with_some("LastEvaluatedKey", last.map(rendered)), bytes)
    }

    fn render(&self, read: usize, items: Vec<Item>) -> Node {
        let node = Node::map().with("Count", items.len()).with("ScannedCount", read);
        if self.counts_only {
            return node;
        }
        node.with("Items", Node::List("member", items.iter().map(value::render).collect()))
    }
}

/// `hash = value`, alone or with one condition on the range key.
struct KeyCondition<'a> {
    hash: &'a Value,
    range: Option<&'a Condition>,
}

impl<'a> KeyCondition<'a> {
    fn check(condition: &'a Condition, schema: &Schema) -> Result<Self, ApiError> {
        let unsupported = || invalid("Query key condition not supported");
        let (first, second) = match condition {
            Condition::And(left, right) => (left.as_ref(), Some(right.as_ref())),
            other => (other, None),
        };
        let hash_of = |clause: &'a Condition| match clause {
            Condition::Compare(Operand::Path(path), "=", Operand::Value(value))
                if path.top == schema.hash.name && path.rest.is_empty() =>
            {
                Some(value)
            }
            _ => None,
        };
        let (hash, range) = match (hash_of(first), second) {
            (Some(hash), range) => (hash, range),
            (None, Some(second)) => (hash_of(second).ok_or_else(unsupported)?, Some(first)),
            (None, None) => {
                return Err(invalid(format!("Query condition missed key schema element: {}", schema.hash.name)));
            }
        };
        if hash.kind() != schema.hash.kind {
            return Err(invalid(
                "One or more parameter values were invalid: Condition parameter type does not match schema type",
            ));
        }
        if !range.is_none_or(|range| is_of_range(range, schema)) {
            return Err(unsupported());
        }
        Ok(Self { hash, range })
    }

    fn matches(&self, key: &ItemKey, item: &Item) -> bool {
        key.hash == *self.hash && self.range.is_none_or(|range| range.matches(item))
    }
}

fn is_of_range(condition: &Condition, schema: &Schema) -> bool {
    let is_range = |operand: &Operand| {
        matches!(operand, Operand::Path(path)
            if path.rest.is_empty() && schema.range.as_ref().is_some_and(|range| range.name == path.top))
    };
    match condition {
        Condition::Compare(left, sign, Operand::Value(_)) => is_range(left) && *sign != "<>",
        Condition::Between(value, Operand::Value(_), Operand::Value(_)) => is_range(value),
        Condition::BeginsWith(value, Operand::Value(_)) => is_range(value),
        _ => false,
    }
}

fn names_key(condition: &Condition, schema: &Schema) -> bool {
    let of_operand = |operand: &Operand| match operand {
        Operand::Path(path) | Operand::Size(path) => schema.is_key(&path.top),
        Operand::Value(_) => false,
    };
    match condition {
        Condition::Compare(left, _, right) | Condition::BeginsWith(left, right) | Condition::Contains(left, right) => {
            of_operand(left) || of_operand(right)
        }
        Condition::Between(value, low, high) => [value, low, high].into_iter().any(of_operand),
        Condition::In(value, among) => of_operand(value) || among.iter().any(of_operand),
        Condition::Exists(path) | Condition::NotExists(path) | Condition::Type(path, _) => schema.is_key(&path.top),
        Condition::And(left, right) | Condition::Or(left, right) => names_key(left, schema) || names_key(right, schema),
        Condition::Not(inner) => names_key(inner, schema),
    }
}
