//! Up to 25 writes, or 100 reads, in one call. They are not one transaction.

use std::collections::{BTreeMap, BTreeSet};

use super::capacity::{self, CapacityKind};
use super::expression::{ExpressionContext, Projection};
use super::write::{Action, ItemWrite, unconditional};
use super::{check_supported, invalid, key, no_collections, no_metrics, schema, value};
use crate::error::ApiError;
use crate::wire::Node;
use crate::world::World;

const WRITES_MAX: usize = 25;
const READS_MAX: usize = 100;

pub fn write(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["RequestItems", "ReturnConsumedCapacity", "ReturnItemCollectionMetrics"])?;
    no_collections(input)?;
    let tables = tables(input)?;
    let requests: Vec<(&str, &Node)> =
        tables.iter().flat_map(|(table, node)| items(node).iter().map(move |entry| (table.as_str(), entry))).collect();
    if requests.is_empty() || requests.len() > WRITES_MAX || tables.iter().any(|(_, node)| items(node).is_empty()) {
        return Err(invalid(format!(
            "1 validation error detected: 'requestItems' failed to satisfy constraint: Member must have length less than or equal to {WRITES_MAX}, greater than or equal to 1"
        )));
    }
    let mut writes: Vec<ItemWrite> = Vec::new();
    let provided: Vec<Node> = requests.iter().map(|(_, request)| (*request).clone()).collect();
    for (table, request) in requests {
        let Node::Map(entries) = request else { return Err(invalid("a write request is a structure")) };
        let write = match entries.as_slice() {
            [(kind, body)] if kind == "PutRequest" => {
                let item = body.get("Item").ok_or_else(|| invalid("PutRequest must hold an Item"))?;
                unconditional(world, region, table, Action::Put(value::parse_item(item)?), item)?
            }
            [(kind, body)] if kind == "DeleteRequest" => {
                let key = body.get("Key").ok_or_else(|| invalid("DeleteRequest must hold a Key"))?;
                unconditional(world, region, table, Action::Delete, key)?
            }
            _ => {
                return Err(invalid(
                    "Supplied AttributeValue has more than one datatypes set, must contain exactly one of the supported datatypes",
                ));
            }
        };
        if writes.iter().any(|other| other.table == write.table && other.key == write.key) {
            return Err(invalid("Provided list of item keys contains duplicates"));
        }
        writes.push(write);
    }
    // One that is too large refuses them all.
    for write in &writes {
        write.check(world)?;
    }
    let mut used: BTreeMap<String, f64> = BTreeMap::new();
    let mut unprocessed: BTreeMap<String, Vec<Node>> = BTreeMap::new();
    let count = writes.len();
    for (write, request) in writes.into_iter().zip(provided) {
        if !capacity::has_capacity(world, &write.table, CapacityKind::Write)? {
            unprocessed.entry(write.table.name).or_default().push(request);
            continue;
        }
        let effect = write.check(world)?;
        write.commit(world, &effect)?;
        *used.entry(write.table.name).or_default() += effect.units();
    }
    if unprocessed.values().map(Vec::len).sum::<usize>() == count {
        // None went through: that is an error, and no answer with everything in it.
        return capacity::admit(
            world,
            &key(region, tables.first().map_or("", |(name, _)| name.as_str())),
            CapacityKind::Write,
        )
        .map(|()| Node::map());
    }
    let mut consumed = Vec::new();
    for (table, units) in &used {
        consumed.extend(capacity::render(input, table, *units)?);
    }
    let unprocessed = unprocessed.into_iter().map(|(table, requests)| (table, Node::List("member", requests)));
    let response = Node::map().with("UnprocessedItems", Node::Map(unprocessed.collect()));
    Ok(if consumed.is_empty() { response } else { response.with("ConsumedCapacity", Node::List("member", consumed)) })
}

pub fn get(world: &World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["RequestItems", "ReturnConsumedCapacity"])?;
    no_metrics(input)?;
    let mut responses = Node::map();
    let mut count = 0;
    for (name, request) in tables(input)? {
        check_supported(request, &["Keys", "ConsistentRead", "ProjectionExpression", "ExpressionAttributeNames"])?;
        let mut context = ExpressionContext::read(request)?;
        let projection = request.str("ProjectionExpression");
        let projection = projection.map(|text| Projection::read(&text, &mut context)).transpose()?;
        context.finish()?;
        let table = world.dynamodb.open(region, name)?;
        let (mut matching, mut keys) = (Vec::new(), BTreeSet::new());
        for node in request.list("Keys") {
            count += 1;
            let key = table.schema.parse_key(node)?;
            if let Some(item) = table.get(&key) {
                matching
                    .push(value::render(&projection.as_ref().map_or_else(|| item.clone(), |paths| paths.apply(item))));
            }
            if !keys.insert(key) {
                return Err(invalid("Provided list of item keys contains duplicates"));
            }
        }
        responses = responses.with(name, Node::List("member", matching));
    }
    if count == 0 || count > READS_MAX {
        return Err(invalid("Too many items requested for the BatchGetItem call"));
    }
    Ok(Node::map().with("Responses", responses).with("UnprocessedKeys", Node::map()))
}

fn tables(input: &Node) -> Result<&Vec<(String, Node)>, ApiError> {
    let Some(Node::Map(tables)) = input.get("RequestItems") else {
        return Err(invalid(
            "1 validation error detected: Value null at 'requestItems' failed to satisfy constraint: Member must not be null",
        ));
    };
    tables.iter().try_for_each(|(name, _)| schema::check_name(name))?;
    Ok(tables)
}

fn items(node: &Node) -> &[Node] {
    match node {
        Node::List(_, items) => items,
        _ => &[],
    }
}
