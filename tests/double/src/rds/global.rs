//! Aurora Global Databases: DB clusters of several regions, of which one accepts writes.
//!
//! A switchover fences the old writer before the new one opens. After a failover AWS tries to fence it "on a
//! best-effort basis": here it stays open while its region cannot be reached, and until it is made a replica anew.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::events;
use crate::cloudwatch::{Datum, MetricKey};
use crate::error::ApiError;
use crate::wire::{Node, clock};
use crate::world::World;
use crate::world::timers::Timer;

const VERSION: &str = "16.4";
const MOVE: &str = "global-cluster-move";

/// A global cluster in the world file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GlobalClusterEntry {
    pub id: String,
    /// The region that writes.
    pub writer: String,
    /// The DB cluster of each region.
    pub clusters: BTreeMap<String, String>,
    /// Without a DB instance, by region: they cannot become the writer.
    #[serde(default)]
    pub headless: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct DbCluster {
    pub id: String,
    pub instances: usize,
    /// It replicates from the writer, or is the writer.
    pub connected: bool,
    /// Clients can write to it, whatever the global cluster says.
    pub writable: bool,
}

#[derive(Clone, Debug)]
pub struct GlobalCluster {
    pub writer: String,
    pub clusters: BTreeMap<String, DbCluster>,
    pub failover: Option<FailoverState>,
}

#[derive(Clone, Debug)]
pub struct FailoverState {
    pub to: String,
    pub allow_data_loss: bool,
}

#[derive(Clone, Debug)]
pub struct ClusterSnapshot {
    pub region: String,
    pub cluster: String,
    pub name: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuroraTimer {
    pub global: String,
    pub region: String,
    pub event: AuroraEvent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuroraEvent {
    /// The region's cluster becomes the writer.
    Moved,
    /// The region's cluster, which wrote before a failover, becomes a replica.
    Rebuilt,
}

pub fn add(world: &mut World, entry: &GlobalClusterEntry) {
    let cluster = |(region, id): (&String, &String)| {
        let instances = usize::from(!entry.headless.contains(region));
        let writable = *region == entry.writer;
        (region.clone(), DbCluster { id: id.clone(), instances, connected: true, writable })
    };
    let clusters = entry.clusters.iter().map(cluster).collect();
    world
        .rds
        .globals
        .insert(entry.id.clone(), GlobalCluster { writer: entry.writer.clone(), clusters, failover: None });
}

pub fn describe(world: &World, region: &str, input: &Node) -> Result<Node, ApiError> {
    let in_region = |(_, global): &(&String, &GlobalCluster)| global.clusters.contains_key(region);
    let all = world.rds.globals.iter().filter(in_region);
    let matching: Vec<(&String, &GlobalCluster)> = match input.str("GlobalClusterIdentifier") {
        Some(requested) => all.filter(|(id, _)| id.eq_ignore_ascii_case(&requested)).collect(),
        None => all.collect(),
    };
    if let (true, Some(requested)) = (matching.is_empty(), input.str("GlobalClusterIdentifier")) {
        return Err(missing(&requested));
    }
    let rendered = matching.into_iter().map(|(id, global)| render(world, id, global)).collect();
    let (page, marker) = events::page(rendered, input)?;
    Ok(Node::map().with("GlobalClusters", Node::List("GlobalClusterMember", page)).with_some("Marker", marker))
}

pub fn clusters(world: &World, region: &str, input: &Node) -> Result<Node, ApiError> {
    let requested = input.str("DBClusterIdentifier");
    let mut rendered = Vec::new();
    for global in world.rds.globals.values() {
        let Some(cluster) = global.clusters.get(region) else { continue };
        if requested.as_ref().is_some_and(|requested| !requested.eq_ignore_ascii_case(&cluster.id)) {
            continue;
        }
        let member = |nth: usize| {
            Node::map()
                .with("DBInstanceIdentifier", format!("{}-{nth}", cluster.id))
                .with("IsClusterWriter", nth == 0)
                .with("DBClusterParameterGroupStatus", "in-sync")
        };
        let members = (0..cluster.instances).map(member).collect();
        rendered.push(
            Node::map()
                .with("DBClusterIdentifier", &cluster.id)
                .with("DBClusterArn", arn(world, region, &cluster.id))
                .with("Status", if cluster.connected { "available" } else { "modifying" })
                .with("Engine", "aurora-postgresql")
                .with("EngineVersion", VERSION)
                .with("DBClusterMembers", Node::List("DBClusterMember", members)),
        );
    }
    if let (true, Some(requested)) = (rendered.is_empty(), requested) {
        return Err(ApiError::new(404, "DBClusterNotFoundFault", format!("DBCluster {requested} not found.")));
    }
    let (page, marker) = events::page(rendered, input)?;
    Ok(Node::map().with("DBClusters", Node::List("DBCluster", page)).with_some("Marker", marker))
}

pub fn snapshots(world: &World, region: &str, input: &Node) -> Result<Node, ApiError> {
    let requested = input.str("DBClusterIdentifier");
    // All of them are AWS's own.
    let manual = input.str("SnapshotType").is_some_and(|kind| kind != "automated");
    let is_requested = |snapshot: &&ClusterSnapshot| {
        let of = requested.as_ref().is_none_or(|requested| requested.eq_ignore_ascii_case(&snapshot.cluster));
        !manual && of && snapshot.region == region
    };
    let render = |snapshot: &ClusterSnapshot| {
        Node::map()
            .with("DBClusterSnapshotIdentifier", &snapshot.name)
            .with("DBClusterIdentifier", &snapshot.cluster)
            .with("SnapshotType", "automated")
            .with("Status", "available")
    };
    let rendered = world.rds.cluster_snapshots.iter().filter(is_requested).map(render).collect();
    let (page, marker) = events::page(rendered, input)?;
    Ok(Node::map().with("DBClusterSnapshots", Node::List("DBClusterSnapshot", page)).with_some("Marker", marker))
}

pub fn switch_over(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    let (id, to) = target(world, region, input)?;
    let writer = world.rds.globals.get(&id).map(|global| global.writer.clone()).unwrap_or_default();
    if writer != region {
        return Err(invalid_state("the call has to be sent to the region of the primary DB cluster"));
    }
    if !world.reaches(Some(region), &to) {
        return Err(invalid_state("the secondary DB cluster cannot be reached"));
    }
    begin(world, &id, &to, false)
}

pub fn fail_over(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    if input.bool("AllowDataLoss")? != Some(true) {
        return Err(ApiError::unsupported("FailoverGlobalCluster without AllowDataLoss"));
    }
    let (id, to) = target(world, region, input)?;
    if to != region {
        return Err(invalid_state("the call has to be sent to the region of the secondary DB cluster"));
    }
    begin(world, &id, &to, true)
}

/// The global cluster, and the region of the DB cluster that the call names by its ARN.
fn target(world: &World, region: &str, input: &Node) -> Result<(String, String), ApiError> {
    let (requested, target) =
        (input.required("GlobalClusterIdentifier")?, input.required("TargetDbClusterIdentifier")?);
    let matching = world
        .rds
        .globals
        .iter()
        .find(|(id, global)| id.eq_ignore_ascii_case(&requested) && global.clusters.contains_key(region));
    let (id, global) = matching.ok_or_else(|| missing(&requested))?;
    let member = global.clusters.iter().find(|(region, cluster)| arn(world, region, &cluster.id) == target);
    let (to, _) =
        member.ok_or_else(|| ApiError::new(404, "DBClusterNotFoundFault", format!("DBCluster {target} not found.")))?;
    Ok((id.clone(), to.clone()))
}

fn begin(world: &mut World, id: &str, to: &str, allow_data_loss: bool) -> Result<Node, ApiError> {
    let writer = world.rds.globals.get(id).map(|global| global.writer.clone()).unwrap_or_default();
    let reachable = world.reaches(Some(to), &writer);
    let delay = if allow_data_loss { world.settings.aurora_failover_ms } else { world.settings.aurora_switchover_ms };
    let Some(global) = world.rds.globals.get_mut(id) else { return Err(missing(id)) };
    if global.failover.is_some() {
        return Err(invalid_state("another switchover or failover is under way"));
    }
    if writer == to {
        return Err(invalid_state("the DB cluster is the primary already"));
    }
    let is_valid = global.clusters.get(to).is_some_and(|cluster| cluster.connected && cluster.instances > 0);
    if !is_valid {
        return Err(ApiError::bad("InvalidDBClusterStateFault", "The DB cluster has no instance, or does not follow."));
    }
    if let Some(old) = global.clusters.get_mut(&writer).filter(|_| reachable) {
        old.writable = false;
    }
    global.failover = Some(FailoverState { to: to.to_owned(), allow_data_loss });
    let due = AuroraTimer { global: id.to_owned(), region: to.to_owned(), event: AuroraEvent::Moved };
    world.timers.set(world.now_ms + delay, Timer::Aurora(due));
    world.activities.start(id, MOVE, world.now_ms);
    let global = world.rds.globals.get(id).ok_or_else(|| missing(id))?;
    Ok(Node::map().with("GlobalCluster", render(world, id, global)))
}

pub fn due(world: &mut World, due: &AuroraTimer) {
    match due.event {
        AuroraEvent::Moved => moved(world, &due.global),
        AuroraEvent::Rebuilt => rebuilt(world, due),
    }
}

fn moved(world: &mut World, id: &str) {
    let Some(global) = world.rds.globals.get_mut(id) else { return };
    let Some(FailoverState { to, allow_data_loss }) = global.failover.take() else { return };
    if let Some(cluster) = global.clusters.get_mut(&to) {
        cluster.writable = true;
    }
    let old = std::mem::replace(&mut global.writer, to);
    if let Some(cluster) = global.clusters.get_mut(&old).filter(|_| allow_data_loss) {
        cluster.connected = false;
    }
    world.activities.end(id, MOVE, world.now_ms);
    if allow_data_loss {
        let at = world.now_ms + world.settings.aurora_rebuild_ms;
        world
            .timers
            .set(at, Timer::Aurora(AuroraTimer { global: id.to_owned(), region: old, event: AuroraEvent::Rebuilt }));
    }
}

/// What only the old writer had is in a snapshot from now on.
fn rebuilt(world: &mut World, due: &AuroraTimer) {
    let writer = world.rds.globals.get(&due.global).map(|global| global.writer.clone()).unwrap_or_default();
    if !world.reaches(Some(&writer), &due.region) {
        let retry_at = world.now_ms + world.settings.aurora_rebuild_ms.max(10);
        world.timers.set(retry_at, Timer::Aurora(due.clone()));
        return;
    }
    let Some(global) = world.rds.globals.get_mut(&due.global) else { return };
    let Some(cluster) = global.clusters.get_mut(&due.region) else { return };
    (cluster.connected, cluster.writable) = (true, false);
    let name = format!("rds:unplanned-global-failover-{}-{}", cluster.id, world.now_ms / 1000);
    let snapshot = ClusterSnapshot { region: due.region.clone(), cluster: cluster.id.clone(), name };
    world.rds.cluster_snapshots.push(snapshot);
}

/// The lag metrics of the secondary clusters. Nothing is published while the writer's region is unreachable.
pub fn lags(world: &World) -> Vec<(MetricKey, Datum)> {
    let value = clock::millis_as_f64(world.settings.replication_lag_ms);
    let mut lags = Vec::new();
    for global in world.rds.globals.values() {
        for (region, cluster) in &global.clusters {
            if *region != global.writer && cluster.connected && world.reaches(Some(region), &global.writer) {
                let key = MetricKey {
                    region: region.clone(),
                    namespace: "AWS/RDS".to_owned(),
                    name: "AuroraGlobalDBRPOLag".to_owned(),
                    dimensions: vec![("DBClusterIdentifier".to_owned(), cluster.id.clone())],
                };
                lags.push((key, Datum::single(world.now_ms, value)));
            }
        }
    }
    lags
}

fn render(world: &World, id: &str, global: &GlobalCluster) -> Node {
    let member = |(region, cluster): (&String, &DbCluster)| {
        let writes = *region == global.writer;
        let others = global.clusters.iter().filter(|(other, _)| writes && *other != region);
        let readers = others.map(|(region, cluster)| arn(world, region, &cluster.id));
        Node::map()
            .with("DBClusterArn", arn(world, region, &cluster.id))
            .with("Readers", Node::texts("member", readers))
            .with("IsWriter", writes)
            .with("SynchronizationStatus", if cluster.connected { "connected" } else { "pending-resync" })
    };
    let members = global.clusters.iter().map(member).collect();
    let state = global.failover.as_ref().map(|failover| {
        let of = |region: &str| global.clusters.get(region).map(|cluster| arn(world, region, &cluster.id));
        Node::map()
            .with("Status", "failing-over")
            .with_some("FromDbClusterArn", of(&global.writer))
            .with_some("ToDbClusterArn", of(&failover.to))
            .with("IsDataLossAllowed", failover.allow_data_loss)
    });
    Node::map()
        .with("GlobalClusterIdentifier", id)
        .with("GlobalClusterArn", format!("arn:aws:rds::{}:global-cluster:{id}", world.account))
        .with("Status", if state.is_some() { "modifying" } else { "available" })
        .with("Engine", "aurora-postgresql")
        .with("EngineVersion", VERSION)
        .with("GlobalClusterMembers", Node::List("GlobalClusterMember", members))
        .with_some("FailoverState", state)
}

/// For the control API.
pub fn state(world: &World) -> Value {
    let entries = world.rds.globals.iter().flat_map(|(id, global)| {
        global.clusters.iter().map(move |(region, cluster)| {
            json!({
                "global": id,
                "region": region,
                "cluster": cluster.id,
                "writer": *region == global.writer,
                "open": cluster.writable,
                "connected": cluster.connected,
            })
        })
    });
    entries.collect()
}

fn arn(world: &World, region: &str, id: &str) -> String {
    format!("arn:aws:rds:{region}:{}:cluster:{id}", world.account)
}

fn missing(id: &str) -> ApiError {
    ApiError::new(404, "GlobalClusterNotFoundFault", format!("Global cluster {id} not found."))
}

fn invalid_state(reason: &str) -> ApiError {
    ApiError::bad("InvalidGlobalClusterStateFault", format!("The global cluster can't do that now: {reason}."))
}
