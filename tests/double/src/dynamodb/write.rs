//! One write: its key, its condition, and what it makes of the item.

use super::capacity::{self, CapacityKind};
use super::expression::{self, Condition, ExpressionContext, Update};
use super::item::{BYTES_MAX, ItemKey, ItemVersion, StoredItem};
use super::table::{ItemChange, Table, TableStatus};
use super::value::{self, Item};
use super::{TableKey, check_supported, invalid, key, no_collections, replication, table_name};
use crate::error::ApiError;
use crate::wire::Node;
use crate::world::World;

/// More than any test leaves in a table of the double.
const ITEMS_MAX: usize = 2_500_000;
const WRITE_PARAMETERS: [&str; 7] = [
    "TableName",
    "ConditionExpression",
    "ExpressionAttributeNames",
    "ExpressionAttributeValues",
    "ReturnValuesOnConditionCheckFailure",
    "ReturnConsumedCapacity",
    "ReturnItemCollectionMetrics",
];

#[derive(Clone, Debug)]
pub enum Action {
    Put(Item),
    Delete,
    Update(Option<Update>),
    Check,
}

#[derive(Clone, Debug)]
pub struct ItemWrite {
    pub table: TableKey,
    pub key: ItemKey,
    pub action: Action,
    pub condition: Option<Condition>,
    /// Whether a refused condition shows the item that it was refused for.
    returns_old: bool,
}

/// What a write would do: the item before and after it.
#[derive(Clone, Debug, PartialEq)]
pub struct WriteEffect {
    pub before: Option<Item>,
    pub after: Option<Item>,
}

pub fn execute(world: &mut World, region: &str, operation: &str, input: &Node) -> Result<Node, ApiError> {
    let returns = returns(operation, input)?;
    let write = ItemWrite::read(world, region, operation, input)?;
    capacity::admit(world, &write.table, CapacityKind::Write)?;
    let effect = write.check(world)?;
    write.commit(world, &effect)?;
    let consumed = capacity::render(input, &write.table.name, effect.units())?;
    Ok(Node::map()
        .with_some("Attributes", returned_attributes(&returns, &write, &effect)?)
        .with_some("ConsumedCapacity", consumed))
}

impl WriteEffect {
    /// What it costs.
    pub fn units(&self) -> f64 {
        capacity::write_units(self.before.as_ref(), self.after.as_ref())
    }
}

impl ItemWrite {
    /// From the call of that name, or from its part in a transaction.
    pub fn read(world: &World, region: &str, operation: &str, input: &Node) -> Result<Self, ApiError> {
        let own: &[&str] = match operation {
            "PutItem" => &["Item", "ReturnValues"],
            "UpdateItem" => &["Key", "UpdateExpression", "ReturnValues"],
            "DeleteItem" => &["Key", "ReturnValues"],
            _ => &["Key"],
        };
        check_supported(input, &[&WRITE_PARAMETERS[..], own].concat())?;
        no_collections(input)?;
        let name = table_name(input)?;
        let mut context = ExpressionContext::read(input)?;
        let condition = expression::condition(input, "ConditionExpression", &mut context)?;
        let update = input.str("UpdateExpression").map(|text| Update::read(&text, &mut context)).transpose()?;
        context.finish()?;
        let returns_old = match input.str("ReturnValuesOnConditionCheckFailure").as_deref() {
            None | Some("NONE") => false,
            Some("ALL_OLD") => true,
            Some(other) => return Err(invalid(format!("ReturnValuesOnConditionCheckFailure cannot be {other}"))),
        };
        let table = world.dynamodb.open(region, &name)?;
        if let Some(update) = &update {
            update.check_keys(&table.schema)?;
        }
        let provided = |member: &str| {
            let text = format!(
                "1 validation error detected: Value null at '{member}' failed to satisfy constraint: Member must not be null"
            );
            input.get(member).ok_or_else(|| invalid(text))
        };
        let (key, action) = if operation == "PutItem" {
            let item = value::parse_item(provided("Item")?)?;
            (table.schema.key_of(&item)?, Action::Put(item))
        } else {
            let action = match operation {
                "UpdateItem" => Action::Update(update),
                "DeleteItem" => Action::Delete,
                _ => Action::Check,
            };
            (table.schema.parse_key(provided("Key")?)?, action)
        };
        Ok(Self { table: table.key.clone(), key, action, condition, returns_old })
    }

    pub fn check(&self, world: &World) -> Result<WriteEffect, ApiError> {
        let table = world.dynamodb.open(&self.table.region, &self.table.name)?;
        let before = table.get(&self.key).cloned();
        let matches = |condition: &Condition| condition.matches(before.as_ref().unwrap_or(&Item::new()));
        if !self.condition.as_ref().is_none_or(matches) {
            let mut error = ApiError::bad("ConditionalCheckFailedException", "The conditional request failed");
            let old = before.filter(|_| self.returns_old).map(|item| ("Item".to_owned(), value::render(&item)));
            error.details.extend(old);
            return Err(error);
        }
        let after = match &self.action {
            Action::Put(item) => Some(item.clone()),
            Action::Delete => None,
            Action::Check => before.clone(),
            Action::Update(update) => {
                let base = before.clone().unwrap_or_else(|| table.schema.item_of(&self.key));
                Some(update.as_ref().map_or(Ok(base.clone()), |update| update.apply(&base))?)
            }
        };
        if after.as_ref().is_some_and(|item| value::size(item) > BYTES_MAX) {
            let description =
                if matches!(self.action, Action::Update(_)) { "Item size to update" } else { "Item size" };
            return Err(invalid(format!("{description} has exceeded the maximum allowed size")));
        }
        check_limits(table)?;
        Ok(WriteEffect { before, after })
    }

    /// The write happens, and is in flight to the other replicas.
    pub fn commit(&self, world: &mut World, effect: &WriteEffect) -> Result<(), ApiError> {
        capacity::charge(world, &self.table, CapacityKind::Write, effect.units());
        let nothing = effect.before.is_none() && effect.after.is_none();
        if nothing || matches!(self.action, Action::Check) {
            return Ok(());
        }
        let (now_ms, every_ms) = (world.now_ms, world.settings.dynamodb_item_count_ms);
        let version = ItemVersion { at_ms: now_ms, number: world.next_number() };
        let table = world.dynamodb.table_mut(&self.table.region, &self.table.name)?;
        table.count(now_ms, every_ms);
        let change = ItemChange { key: self.key.clone(), stored: StoredItem { item: effect.after.clone(), version } };
        for peer in table.peers.values_mut().filter(|peer| peer.status != TableStatus::Deleting) {
            peer.outbox.push_back(change.clone());
        }
        table.store(change);
        Ok(())
    }
}

fn check_limits(table: &Table) -> Result<(), ApiError> {
    let waiting = table.peers.values().map(|peer| peer.outbox.len()).max().unwrap_or(0);
    if table.items.len() < ITEMS_MAX && waiting < replication::OUTBOX_MAX {
        return Ok(());
    }
    Err(ApiError::new(500, "InternalServerError", "the double keeps no more items"))
}

fn returns(operation: &str, input: &Node) -> Result<String, ApiError> {
    let returns = input.str("ReturnValues").unwrap_or_else(|| "NONE".to_owned());
    let supported: &[&str] = match operation {
        "UpdateItem" => &["NONE", "ALL_OLD", "ALL_NEW", "UPDATED_OLD", "UPDATED_NEW"],
        _ => &["NONE", "ALL_OLD"],
    };
    if supported.contains(&returns.as_str()) { Ok(returns) } else { Err(invalid("Return values set to invalid value")) }
}

fn returned_attributes(returns: &str, write: &ItemWrite, effect: &WriteEffect) -> Result<Option<Node>, ApiError> {
    let item = if returns.ends_with("_NEW") { &effect.after } else { &effect.before };
    let Some(item) = item.as_ref().filter(|_| returns != "NONE") else { return Ok(None) };
    if returns.starts_with("ALL") {
        return Ok(Some(value::render(item)));
    }
    let Action::Update(Some(update)) = &write.action else { return Ok(None) };
    if update.is_nested() {
        return Err(ApiError::unsupported("updated values inside of attributes"));
    }
    let touched: Item = update.touched().filter_map(|name| Some((name.to_owned(), item.get(name)?.clone()))).collect();
    Ok(Some(touched).filter(|touched| !touched.is_empty()).map(|touched| value::render(&touched)))
}

/// A write without a condition, as batches are made of.
pub fn unconditional(
    world: &World,
    region: &str,
    table: &str,
    action: Action,
    node: &Node,
) -> Result<ItemWrite, ApiError> {
    let schema = &world.dynamodb.open(region, table)?.schema;
    let item_key = match &action {
        Action::Put(item) => schema.key_of(item)?,
        Action::Delete | Action::Update(_) | Action::Check => schema.parse_key(node)?,
    };
    Ok(ItemWrite { table: key(region, table), key: item_key, action, condition: None, returns_old: false })
}
