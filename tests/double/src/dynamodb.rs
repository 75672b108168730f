//! DynamoDB: tables, their items, and global tables (version 2019.11.21): replicas that all accept writes and send them
//! to each other, of two writes to an item the later one staying.

pub mod backup;
pub mod batch;
pub mod build;
pub mod capacity;
pub mod describe;
pub mod expression;
pub mod item;
pub mod manage;
pub mod number;
pub mod partiql;
pub mod query;
pub mod read;
pub mod replica;
pub mod replication;
pub mod schema;
pub mod stream;
pub mod streams;
pub mod table;
pub mod transact;
pub mod value;
pub mod write;

use std::collections::BTreeMap;
use std::fmt;

use crate::error::ApiError;
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;
use table::{Table, TableStatus};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableKey {
    pub region: String,
    pub name: String,
}

impl fmt::Display for TableKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.region, self.name)
    }
}

#[derive(Debug, Default)]
pub struct DynamoDb {
    pub tables: BTreeMap<TableKey, Table>,
    pub backups: Vec<backup::Backup>,
    transactions: transact::Tokens,
}

impl DynamoDb {
    /// The table of that name, whatever its state.
    pub fn table(&self, region: &str, name: &str) -> Result<&Table, ApiError> {
        self.tables.get(&key(region, name)).ok_or_else(|| not_found(name))
    }

    pub fn table_mut(&mut self, region: &str, name: &str) -> Result<&mut Table, ApiError> {
        self.tables.get_mut(&key(region, name)).ok_or_else(|| not_found(name))
    }

    /// A table that takes reads and writes: one that is being made or taken away is not there for them.
    pub fn open(&self, region: &str, name: &str) -> Result<&Table, ApiError> {
        let open = |table: &&Table| matches!(table.status, TableStatus::Active | TableStatus::Updating);
        self.table(region, name).ok().filter(open).ok_or_else(no_resource)
    }
}

pub fn key(region: &str, name: &str) -> TableKey {
    TableKey { region: region.to_owned(), name: name.to_owned() }
}

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    dispatch(world, call).map_err(translate_error)
}

fn dispatch(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    let (region, input) = (call.region.as_str(), &call.input);
    match call.operation.as_str() {
        "CreateTable" => manage::create(world, region, input),
        "UpdateTable" => manage::update(world, region, input),
        "DeleteTable" => manage::delete(world, region, input),
        "CreateBackup" => backup::create(world, region, input),
        "ListBackups" => backup::list(world, region, input),
        "DescribeTable" => describe::table(world, region, input),
        "DescribeTimeToLive" => describe::time_to_live(world, region, input),
        "ListTables" => describe::list(world, region, input),
        "PutItem" | "UpdateItem" | "DeleteItem" => write::execute(world, region, &call.operation, input),
        "BatchWriteItem" => batch::write(world, region, input),
        "TransactWriteItems" => transact::write(world, region, input),
        "GetItem" => read::get(world, region, input),
        "BatchGetItem" => batch::get(world, region, input),
        "Query" => query::query(world, region, input),
        "Scan" => query::scan(world, region, input),
        "BatchExecuteStatement" => partiql::batch(world, region, input),
        "DescribeStream" => streams::describe(world, region, input),
        "GetShardIterator" => streams::iterator(world, region, input),
        "GetRecords" => streams::records(world, region, input),
        other => Err(ApiError::unsupported(format!("dynamodb {other}"))),
    }
}

/// What the protocols' common checks call by the names of the older services.
fn translate_error(error: ApiError) -> ApiError {
    match error.code.as_str() {
        "MissingParameter" => ApiError { code: "ValidationException".to_owned(), ..error },
        "InvalidParameterValue" => ApiError { code: "SerializationException".to_owned(), ..error },
        _ => error,
    }
}

pub fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::bad("ValidationException", message)
}

fn not_found(name: &str) -> ApiError {
    ApiError::bad("ResourceNotFoundException", format!("Requested resource not found: Table: {name} not found"))
}

fn no_resource() -> ApiError {
    ApiError::bad("ResourceNotFoundException", "Requested resource not found")
}

/// A parameter that is not modelled must not be taken as done.
fn check_supported(input: &Node, supported: &[&str]) -> Result<(), ApiError> {
    match input.keys().into_iter().find(|name| !supported.contains(name)) {
        Some(name) => Err(ApiError::unsupported(format!("the parameter {name}"))),
        None => Ok(()),
    }
}

/// The calls without capacity in their answers, which is all that a client sees who does not ask for it.
fn no_metrics(input: &Node) -> Result<(), ApiError> {
    no_collections(input)?;
    match input.str("ReturnConsumedCapacity").is_some_and(|requested| requested != "NONE") {
        true => Err(ApiError::unsupported("ReturnConsumedCapacity")),
        false => Ok(()),
    }
}

fn no_collections(input: &Node) -> Result<(), ApiError> {
    match input.str("ReturnItemCollectionMetrics").is_some_and(|requested| requested != "NONE") {
        true => Err(ApiError::unsupported("ReturnItemCollectionMetrics")),
        false => Ok(()),
    }
}

/// The name in `TableName`, which AWS also takes as an ARN.
fn table_name(input: &Node) -> Result<String, ApiError> {
    let name = input.required("TableName")?;
    if name.starts_with("arn:") {
        return Err(ApiError::unsupported("tables named by ARN"));
    }
    schema::check_name(&name)?;
    Ok(name)
}
