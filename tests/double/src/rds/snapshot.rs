//! Manual snapshots of instances.

use super::{InstanceKey, InstanceStatus, change, events, key};
use crate::error::ApiError;
use crate::wire::Node;
use crate::world::World;
use crate::world::timers::Timer;

const ID_LENGTH_MAX: usize = 255;
const SNAPSHOT: &str = "snapshot";

#[derive(Clone, Debug)]
pub struct Snapshot {
    pub region: String,
    pub id: String,
    pub instance: InstanceKey,
    pub created_ms: u64,
    pub available: bool,
    /// How many writes the instance had.
    pub writes: usize,
}

pub fn create(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    let id = input.required("DBSnapshotIdentifier")?.to_lowercase();
    check_id(&id)?;
    let (now_ms, delay) = (world.now_ms, world.settings.backing_up_ms);
    if world.rds.snapshots.iter().any(|existing| existing.region == region && existing.id == id) {
        let message = format!("Cannot create the snapshot because a snapshot with the identifier {id} already exists.");
        return Err(ApiError::bad("DBSnapshotAlreadyExists", message));
    }
    let instance = world.rds.find_mut(region, &input.required("DBInstanceIdentifier")?)?;
    change::check_available(instance)?;
    instance.status = InstanceStatus::BackingUp;
    let snapshot = Snapshot {
        region: region.to_owned(),
        id: id.clone(),
        instance: instance.key.clone(),
        created_ms: now_ms,
        available: false,
        writes: instance.writes.len(),
    };
    let key = snapshot.instance.clone();
    let response = Node::map().with("DBSnapshot", render(world, &snapshot));
    world.rds.snapshots.push(snapshot);
    world.activities.start(key.to_string(), SNAPSHOT, now_ms);
    world.timers.set(now_ms + delay, Timer::SnapshotTaken { instance: key, snapshot: id });
    Ok(response)
}

pub fn describe(world: &World, region: &str, input: &Node) -> Result<Node, ApiError> {
    let (id, instance) = (input.str("DBSnapshotIdentifier"), input.str("DBInstanceIdentifier"));
    let matches = |existing: &&Snapshot| {
        existing.region == region
            && id.as_ref().is_none_or(|id| existing.id == id.to_lowercase())
            && instance.as_ref().is_none_or(|instance| existing.instance == key(region, instance))
    };
    let matching: Vec<Node> =
        world.rds.snapshots.iter().filter(matches).map(|existing| render(world, existing)).collect();
    if let (Some(id), true) = (&id, matching.is_empty()) {
        return Err(ApiError::new(404, "DBSnapshotNotFound", format!("DBSnapshot not found: {id}")));
    }
    let (page, marker) = events::page(matching, input)?;
    Ok(Node::map().with("DBSnapshots", Node::List("DBSnapshot", page)).with_some("Marker", marker))
}

pub fn finish(world: &mut World, key: &InstanceKey, id: &str) {
    let now_ms = world.now_ms;
    let matches = |existing: &&mut Snapshot| existing.instance == *key && existing.id == id;
    if let Some(snapshot) = world.rds.snapshots.iter_mut().find(matches) {
        snapshot.available = true;
    }
    if let Some(instance) = world.rds.instances.get_mut(key) {
        instance.status = InstanceStatus::Available;
    }
    world.emit(key, "Manual snapshot created", &["backup"]);
    world.activities.end(&key.to_string(), SNAPSHOT, now_ms);
}

fn render(world: &World, snapshot: &Snapshot) -> Node {
    let arn = format!("arn:aws:rds:{}:{}:snapshot:{}", snapshot.region, world.account, snapshot.id);
    Node::map()
        .with("DBSnapshotIdentifier", &snapshot.id)
        .with("DBInstanceIdentifier", &snapshot.instance.id)
        .with("SnapshotCreateTime", Node::Time(snapshot.created_ms))
        .with("Status", if snapshot.available { "available" } else { "creating" })
        .with("SnapshotType", "manual")
        .with("PercentProgress", if snapshot.available { 100i64 } else { 0 })
        .with("DBSnapshotArn", arn)
}

fn check_id(id: &str) -> Result<(), ApiError> {
    let is_valid = |letter: char| letter.is_ascii_alphanumeric() || letter == '-';
    let starts = id.starts_with(|letter: char| letter.is_ascii_alphabetic());
    if starts && id.len() <= ID_LENGTH_MAX && id.chars().all(is_valid) && !id.contains("--") && !id.ends_with('-') {
        return Ok(());
    }
    Err(ApiError::bad(
        "InvalidParameterValue",
        "The parameter DBSnapshotIdentifier is not a valid identifier. Identifiers must begin with a letter; must contain only ASCII letters, digits, and hyphens; and must not end with a hyphen or contain two consecutive hyphens.",
    ))
}
