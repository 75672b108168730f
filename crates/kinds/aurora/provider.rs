//! Aurora Global Database: who writes, who follows, and the calls that exchange them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use mesh_core::diagnostics::{Examination, Finding, THINGS_MAX, Thing};
use mesh_core::health::signal::FenceState;
use mesh_core::kinds::aurora::{Aurora, Step};
use mesh_core::kinds::rds::DbStatus;
use mesh_core::kinds::{ResourceKind, StepParams, Template};
use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;
use mesh_core::model::step_output::Findings;
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::plan::job::{CallResult, Job, Observation, WARNINGS};
use mesh_core::planner::LAG_MAX;
use mesh_provider_api::{Lag, Replica};
use mesh_providers::aws::Aws;
use mesh_providers::aws::cloudwatch::Series;
use mesh_providers::aws::error::ReadError;
use mesh_providers::aws::lists::Listed;
use mesh_providers::clock::unix_now;
use mesh_providers::kind::{Context, Kind, blocked, evidence, pending, ready, satisfied};
use mesh_providers::survey::{Discovery, Scene, preflight};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::rds::provider::client::Rds;
use client::{DbCluster, GlobalCluster, Member};

/// In order of preference. Older versions of Aurora MySQL have only the second (AWS, "Using switchover or failover").
const LAG_METRICS: [&str; 2] = ["AuroraGlobalDBRPOLag", "AuroraGlobalDBReplicationLag"];
/// Older datapoints say nothing about a replica now.
const LAG_WINDOW: Duration = Duration::from_secs(600);
/// A member that follows the writer.
const CONNECTED: &str = "connected";
/// The prefix of the snapshot that AWS takes of the volume that it discards after a failover.
const KEPT: &str = "rds:unplanned-global-failover-";

pub(crate) struct AuroraProvider {
    aws: Arc<Aws>,
}

#[async_trait]
impl Kind for AuroraProvider {
    type Resource = Aurora;
    type Step = StepParams<Aurora, Step>;

    async fn new(context: &Context) -> Self {
        Self { aws: Arc::clone(&context.aws) }
    }

    async fn observe(
        &self,
        job: &Job,
        params: &StepParams<Aurora, Step>,
        accepted: Option<&str>,
    ) -> Result<Observation, ReadError> {
        let accepted = accepted.is_some();
        let rds = Rds::new(&self.aws.config(&self.aws.region));
        let global = rds.global_cluster(&params.resource.global_cluster).await?;
        let clusters = Clusters::for_step(params, &global);
        Ok(match params.step {
            Step::Check => match params.resource.clusters.get(&params.to) {
                Some(name) => check(&clusters, &rds.db_cluster(name).await?),
                None => not_here(&params.to),
            },
            Step::AwaitNear => near(lag_here(&params.resource, &self.aws, unix_now()).await?),
            Step::HandOver => {
                let seen = handed_over(&clusters, accepted);
                // Look for a snapshot only after a failover, because it holds the writes that the failover discarded.
                if matches!(seen, Observation::Satisfied { .. }) && !accepted {
                    let kept = kept(&params.resource, &self.aws, &rds).await?;
                    let findings = Findings { snapshot: kept, ..Findings::default() };
                    Observation::Satisfied {
                        read_back: mesh_providers::read_back::with(
                            &findings,
                            json!({ "writer": clusters.writer_name() }),
                        ),
                    }
                } else {
                    seen
                }
            }
            Step::AwaitHandedOver => arrived(&clusters),
            Step::HandBack => moved(&clusters, clusters.source, accepted),
            Step::Promote if clusters.is_writer(clusters.target) => match params.resource.clusters.get(&params.to) {
                Some(name) => serving(&clusters, &rds.db_cluster(name).await?),
                None => not_here(&params.to),
            },
            // After a handover the old region lacks the later writes, so the mesh does not fail over to it or past it.
            Step::Promote
                if evidence::<serde_json::Value>(job, Step::Promote.info().name, Step::HandOver.info().name)
                    .is_some() =>
            {
                elsewhere(&clusters)
            }
            Step::Promote => moved(&clusters, clusters.target, accepted),
            Step::AwaitReplica => follows(&clusters),
        })
    }

    async fn call(&self, _: &Job, params: &StepParams<Aurora, Step>, before: &str) -> CallResult {
        let Ok(Move { to, writer_region }) = serde_json::from_str(before) else {
            return CallResult::Rejected { reason: "the check left no record of the clusters".to_owned() };
        };
        let global = &params.resource.global_cluster;
        match params.step {
            Step::HandOver | Step::HandBack => {
                Rds::new(&self.aws.config(&writer_region)).switch_over(global, &to).await
            }
            Step::Promote => Rds::new(&self.aws.config(&self.aws.region)).fail_over(global, &to).await,
            Step::Check | Step::AwaitNear | Step::AwaitHandedOver | Step::AwaitReplica => {
                CallResult::Rejected { reason: format!("{} calls nothing", params.step.info().name) }
            }
        }
    }

    async fn diagnose(&self, scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
        preflight::declared(scene, examination, Aurora::KEY).await
    }

    async fn discover(&self, discovery: &Discovery<'_>) {
        discovery.add(Aurora::KEY, things(&self.aws)).await;
    }

    async fn lag(&self, resource: &Self::Resource, _: &Replica, _: Duration) -> Result<Option<Lag>, ReadError> {
        Ok(lag_here(resource, &self.aws, unix_now()).await?.map(|(lag, at)| Lag::Published(lag, at)))
    }

    async fn fence_state(&self, step: &Self::Step, _: Option<&Self::Step>) -> Result<Option<FenceState>, ReadError> {
        fence_state(&self.aws, step).await.map(Some)
    }
}

async fn things(aws: &Aws) -> Result<Listed<Thing>, ReadError> {
    let (found, whole) = Rds::new(&aws.config(&aws.region)).global_clusters().await?;
    let more = !whole || found.len() > THINGS_MAX;
    let here = |global: &GlobalCluster| global.members.iter().any(|member| member.id.region == aws.region);
    let items = found.into_iter().filter(here).take(THINGS_MAX).map(thing).collect();
    Ok(Listed { items, more })
}

/// Whether the cluster of the region that `params` leaves accepts writes. One that has left its global cluster does.
async fn fence_state(aws: &Aws, params: &StepParams<Aurora, Step>) -> Result<FenceState, ReadError> {
    let rds = Rds::new(&aws.config(&aws.region));
    let global = rds.global_cluster(&params.resource.global_cluster).await?;
    Ok(match (Clusters::for_step(params, &global).source, params.resource.clusters.get(&params.from)) {
        _ if global.moving.is_some() => FenceState::Unknown,
        (Some(member), _) if member.writes => FenceState::Open,
        (Some(_), _) | (None, None) => FenceState::Closed,
        (None, Some(name)) => match DbStatus::of(&rds.db_cluster(name).await?.status) {
            DbStatus::Available | DbStatus::Busy | DbStatus::Changing => FenceState::Open,
            DbStatus::Down | DbStatus::Stuck | DbStatus::Unknown => FenceState::Unknown,
        },
    })
}

fn thing(global: GlobalCluster) -> Thing {
    let clusters: BTreeMap<RegionId, String> =
        global.members.into_iter().map(|member| (member.id.region, member.id.name)).collect();
    let keys = Aurora { global_cluster: global.name.clone(), clusters }.write();
    Thing { name: global.name, keys }
}

/// The parameters of a call.
#[derive(Serialize, Deserialize)]
struct Move {
    /// ARN of the DB cluster that becomes the writer.
    to: String,
    /// Where the present writer is.
    writer_region: RegionId,
}

/// The members of a global cluster that a step is about.
struct Clusters<'a> {
    global: &'a GlobalCluster,
    /// The members in the regions that the service moves from and to.
    source: Option<&'a Member>,
    target: Option<&'a Member>,
    /// The service is not moving, so the check is of the writer itself.
    stays: bool,
}

impl<'a> Clusters<'a> {
    fn for_step(params: &StepParams<Aurora, Step>, global: &'a GlobalCluster) -> Self {
        let member = |region: &RegionId| {
            let name = params.resource.clusters.get(region)?.to_ascii_lowercase();
            global.members.iter().find(|member| member.id.region == *region && member.id.name == name)
        };
        Self { global, source: member(&params.from), target: member(&params.to), stays: params.from == params.to }
    }

    fn writer(&self) -> Option<&Member> {
        self.global.members.iter().find(|member| member.writes)
    }

    fn writer_name(&self) -> String {
        self.writer()
            .map_or_else(|| "nobody".to_owned(), |writer| format!("{} of {}", writer.id.name, writer.id.region))
    }

    fn is_writer(&self, member: Option<&Member>) -> bool {
        member.is_some_and(|member| member.writes)
    }

    fn move_to(&self, member: &Member) -> serde_json::Value {
        let from = self.writer().unwrap_or(member);
        json!(Move { to: member.arn.clone(), writer_region: from.id.region.clone() })
    }
}

fn check(clusters: &Clusters<'_>, db: &DbCluster) -> Observation {
    let Some(target) = clusters.target else { return no_member(clusters.global) };
    if db.instances == 0 {
        return blocked(Problem::new(
            format!("{} has no DB instance, so it cannot become the writer", target.id.name),
            format!("add one: aws rds create-db-instance --db-cluster-identifier {}", target.id.name),
        ));
    }
    match DbStatus::of(&db.status) {
        DbStatus::Available | DbStatus::Busy => {}
        DbStatus::Changing | DbStatus::Down | DbStatus::Unknown => {
            return pending(format!("the cluster is {}", db.status));
        }
        DbStatus::Stuck => return blocked(Problem::new(format!("the cluster is {}", db.status), "make it available")),
    }
    let is_expected = clusters.is_writer(clusters.source) || clusters.is_writer(clusters.target);
    if !is_expected {
        return blocked(Problem::new(
            format!(
                "{} is the writer of {}, but is not in the active region",
                clusters.writer_name(),
                clusters.global.name
            ),
            "switch the global cluster over, or correct the manifest",
        ));
    }
    let mut read_back = json!({ "status": db.status, "writer": clusters.writer_name() });
    let Some(fields) = read_back.as_object_mut() else { return satisfied(&read_back) };
    // Broken replication does not stop a failover, because a replica whose primary is lost may report the same.
    let broken = target.synchronization.as_deref().filter(|status| *status != CONNECTED && !target.writes);
    let findings =
        Findings { replication_broken: broken.filter(|_| !clusters.stays).map(str::to_owned), ..Findings::default() };
    if db.engine_version != clusters.global.engine_version {
        let text = Problem::new(
            format!(
                "it runs {}, and the global cluster {}: AWS refuses to move the writer between minor versions",
                db.engine_version, clusters.global.engine_version
            ),
            "upgrade the older one",
        );
        fields.insert(WARNINGS.to_owned(), json!([text]));
    }
    Observation::Satisfied { read_back: mesh_providers::read_back::with(&findings, read_back) }
}

fn near(lag: Option<(Duration, Timestamp)>) -> Observation {
    match lag {
        Some((lag, at)) if lag <= LAG_MAX => {
            satisfied(&json!({ "lag_ms": duration_millis(lag), "measured_at_ms": at }))
        }
        Some((lag, _)) => pending(format!("{} ms behind", lag.as_millis())),
        None => pending("CloudWatch has no lag for the last ten minutes"),
    }
}

/// `accepted` means that AWS accepted this intent's switchover, which closes the old writer first. A failover does not:
/// the old region is closed only once AWS has made its cluster a replica. A call with an unknown outcome is no proof,
/// because AWS may have refused it on account of a failover.
fn handed_over(clusters: &Clusters<'_>, accepted: bool) -> Observation {
    let Some(source) = clusters.source else {
        return blocked(Problem::new(
            "the old region's cluster is no longer a member of the global cluster: it may accept its own \
             writes",
            "stop it, or add it again",
        ));
    };
    match (&clusters.global.moving, clusters.target) {
        (Some(moving), _) => pending(format!("AWS is moving the writer: {moving}")),
        (None, None) if source.writes => no_member(clusters.global),
        (None, Some(target)) if source.writes => ready(&clusters.move_to(target), accepted),
        (None, _) if accepted || source.synchronization.as_deref() == Some(CONNECTED) => {
            satisfied(&json!({ "writer": clusters.writer_name() }))
        }
        (None, _) => pending(format!("AWS has not made {} a replica yet", source.id.name)),
    }
}

/// Has the new region's cluster become the writer?
fn arrived(clusters: &Clusters<'_>) -> Observation {
    let known = [clusters.source, clusters.target];
    match clusters.writer() {
        Some(writer) if clusters.target == Some(writer) => satisfied(&json!({ "writer": clusters.writer_name() })),
        Some(writer) if clusters.global.moving.is_none() && !known.contains(&Some(writer)) => elsewhere(clusters),
        Some(_) | None => pending(format!("{} is still the writer", clusters.writer_name())),
    }
}

/// This run had switched over, and then its target changed, or somebody moved the writer.
fn elsewhere(clusters: &Clusters<'_>) -> Observation {
    blocked(Problem::new(
        format!("{} is the writer, and not the target of this run", clusters.writer_name()),
        "switch the global cluster over to the target, or fail it over if the writer's region is lost, \
         then retry",
    ))
}

fn moved(clusters: &Clusters<'_>, wanted: Option<&Member>, accepted: bool) -> Observation {
    let Some(wanted) = wanted else { return no_member(clusters.global) };
    match &clusters.global.moving {
        // The old writer is shown as the writer until the other one is.
        Some(moving) => pending(format!("AWS is moving the writer: {moving}")),
        None if wanted.writes => satisfied(&json!({ "writer": clusters.writer_name() })),
        None => ready(&clusters.move_to(wanted), accepted),
    }
}

/// The member list names the new writer first; the cluster's own status shows when it accepts writes.
fn serving(clusters: &Clusters<'_>, db: &DbCluster) -> Observation {
    let serves = || satisfied(&json!({ "writer": clusters.writer_name(), "status": db.status }));
    match DbStatus::of(&db.status) {
        DbStatus::Available | DbStatus::Busy => serves(),
        // For example a backup, during which the cluster accepts writes.
        DbStatus::Changing if clusters.global.moving.is_none() => serves(),
        DbStatus::Changing | DbStatus::Down | DbStatus::Unknown => pending(format!("the cluster is {}", db.status)),
        DbStatus::Stuck => blocked(Problem::new(format!("the cluster is {}", db.status), "make it available")),
    }
}

fn follows(clusters: &Clusters<'_>) -> Observation {
    match clusters.target {
        None => no_member(clusters.global),
        Some(member) if member.writes => blocked(format!("{} is the writer", member.id.name)),
        Some(member) if member.synchronization.as_deref() == Some(CONNECTED) => {
            satisfied(&json!({ "writer": clusters.writer_name() }))
        }
        Some(_) => pending("AWS has not made it a replica yet"),
    }
}

fn no_member(global: &GlobalCluster) -> Observation {
    blocked(Problem::new(
        format!("the manifest's cluster is not a member of the global cluster {}", global.name),
        format!(
            "correct the name, or add the region: aws rds create-db-cluster --global-cluster-identifier {}",
            global.name
        ),
    ))
}

fn not_here(region: &RegionId) -> Observation {
    blocked(Problem::new(format!("the manifest names no cluster in {region}"), "add it"))
}

/// The newest lag of this region's cluster.
async fn lag_here(resource: &Aurora, aws: &Aws, now: Timestamp) -> Result<Option<(Duration, Timestamp)>, ReadError> {
    let Some(cluster) = resource.clusters.get(&aws.region) else { return Ok(None) };
    let series = LAG_METRICS.map(|metric| Series {
        namespace: "AWS/RDS",
        metric,
        dimensions: vec![("DBClusterIdentifier", cluster.as_str())],
        statistic: "Maximum",
        period: aws.metric_period(),
    });
    let until = now.plus(aws.metric_period());
    let found = aws.cloudwatch(&aws.region).points(&series, now.minus(LAG_WINDOW), until).await?;
    let newest = found.iter().find_map(|points| points.first());
    Ok(newest.and_then(|point| Some((Duration::try_from_secs_f64(point.value / 1000.0).ok()?, point.at))))
}

/// The newest snapshot that AWS kept of this region's cluster after a failover.
async fn kept(resource: &Aurora, aws: &Aws, rds: &Rds) -> Result<Option<String>, ReadError> {
    let Some(cluster) = resource.clusters.get(&aws.region) else { return Ok(None) };
    let names = rds.system_snapshots(cluster).await?;
    // The name ends with the time of the failover, so the greatest name is the newest.
    Ok(names.into_iter().filter(|name| name.starts_with(KEPT)).max())
}

pub(crate) mod client;
#[cfg(test)]
mod tests;
