//! Backups of a table. They are there at once, and nothing can be restored from them.

use super::{TableKey, check_supported, invalid, key, table_name};
use crate::error::ApiError;
use crate::wire::Node;
use crate::world::World;

#[derive(Debug)]
pub struct Backup {
    table: TableKey,
    name: String,
    arn: String,
    created_ms: u64,
}

pub fn create(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["TableName", "BackupName"])?;
    let (table, name) = (key(region, &table_name(input)?), input.required("BackupName")?);
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    if !(3..=255).contains(&name.len()) || !name.bytes().all(is_valid) {
        return Err(invalid("1 validation error detected: Value at 'backupName' failed to satisfy constraint"));
    }
    world.dynamodb.table(region, &table.name)?;
    let (id, account) = (world.random_id(8).to_lowercase(), &world.account);
    let created_ms = world.now_ms;
    let arn = format!("arn:aws:dynamodb:{region}:{account}:table/{}/backup/0{created_ms}-{id}", table.name);
    let backup = Backup { table, name, arn, created_ms };
    let details = render(&backup).with("BackupSizeBytes", 0i64);
    world.dynamodb.backups.push(backup);
    Ok(Node::map().with("BackupDetails", details))
}

pub fn list(world: &World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["TableName"])?;
    let table = key(region, &table_name(input)?);
    let own = world.dynamodb.backups.iter().filter(|backup| backup.table == table);
    let summaries = own.map(|backup| render(backup).with("TableName", &backup.table.name)).collect();
    Ok(Node::map().with("BackupSummaries", Node::List("member", summaries)))
}

fn render(backup: &Backup) -> Node {
    Node::map()
        .with("BackupArn", &backup.arn)
        .with("BackupName", &backup.name)
        .with("BackupStatus", "AVAILABLE")
        .with("BackupType", "USER")
        .with("BackupCreationDateTime", Node::Time(backup.created_ms))
}
