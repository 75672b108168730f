use super::capacity::{self, CapacityKind};
use super::expression::{ExpressionContext, Projection};
use super::{check_supported, invalid, key, no_collections, table_name, value};
use crate::error::ApiError;
use crate::wire::Node;
use crate::world::World;

pub fn get(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    let supported = ["TableName", "Key", "ConsistentRead", "ProjectionExpression", "ExpressionAttributeNames"];
    check_supported(input, &[&supported[..], &["ReturnConsumedCapacity"]].concat())?;
    no_collections(input)?;
    let mut context = ExpressionContext::read(input)?;
    let projection = input.str("ProjectionExpression");
    let projection = projection.map(|text| Projection::read(&text, &mut context)).transpose()?;
    context.finish()?;
    let name = table_name(input)?;
    world.dynamodb.open(region, &name)?;
    capacity::admit(world, &key(region, &name), CapacityKind::Read)?;
    let table = world.dynamodb.open(region, &name)?;
    let requested = input.get("Key").ok_or_else(|| {
        invalid(
            "1 validation error detected: Value null at 'key' failed to satisfy constraint: Member must not be null",
        )
    })?;
    let matching = table.get(&table.schema.parse_key(requested)?);
    let units = capacity::read_units(matching.map_or(0, value::size), input)?;
    let rendered = matching.map(|item| projection.as_ref().map_or_else(|| item.clone(), |paths| paths.apply(item)));
    let response = Node::map().with_some("Item", rendered.map(|item| value::render(&item)));
    capacity::charge(world, &key(region, &name), CapacityKind::Read, units);
    Ok(response.with_some("ConsumedCapacity", capacity::render(input, &name, units)?))
}
