//! Aurora Global Database: observes the roles of the clusters, and switches or fails over.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use mesh_core::diagnostics::{DiagnoseParams, Diagnostic, DiscoveredResource, RESOURCES_MAX};
use mesh_core::health::signal::FenceState;
use mesh_core::kinds::aurora::{Aurora, AuroraStep};
use mesh_core::kinds::rds::DbStatus;
use mesh_core::kinds::{ResourceKind, StepParams, Template};
use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;
use mesh_core::model::step_output::StepOutput;
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::plan::job::{CallResult, Job, ResourceObservation, WARNINGS};
use mesh_core::planner::LAG_MAX;
use mesh_provider_api::{Lag, Replica};
use mesh_providers::aws::Aws;
use mesh_providers::aws::cloudwatch::Series;
use mesh_providers::aws::error::ReadError;
use mesh_providers::aws::lists::Listing;
use mesh_providers::clock::unix_now;
use mesh_providers::diagnostics::{DiagnosticContext, Discovery, preflight};
use mesh_providers::kind::{ProviderContext, ResourceProvider, blocked, evidence, pending, ready, satisfied};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::rds::provider::client::RdsClient;
use client::{DbCluster, GlobalCluster, GlobalClusterMember};

/// In order of preference. Older versions of Aurora MySQL have only the second (AWS, "Using switchover or failover").
const LAG_METRICS: [&str; 2] = ["AuroraGlobalDBRPOLag", "AuroraGlobalDBReplicationLag"];
/// Older datapoints do not reflect a replica's current lag.
const LAG_WINDOW: Duration = Duration::from_secs(600);
/// The status of a member that replicates from the writer.
const CONNECTED: &str = "connected";
/// The prefix of the snapshot that AWS takes of the volume that it discards after a failover.
const FAILOVER_SNAPSHOT_PREFIX: &str = "rds:unplanned-global-failover-";

pub(crate) struct AuroraProvider {
    aws: Arc<Aws>,
}

#[async_trait]
impl ResourceProvider for AuroraProvider {
    type Resource = Aurora;
    type Step = StepParams<Aurora, AuroraStep>;

    async fn new(context: &ProviderContext) -> Self {
        Self { aws: Arc::clone(&context.aws) }
    }

    async fn observe(
        &self,
        job: &Job,
        params: &StepParams<Aurora, AuroraStep>,
        accepted: Option<&str>,
    ) -> Result<ResourceObservation, ReadError> {
        let accepted = accepted.is_some();
        let rds = RdsClient::new(&self.aws.config(&self.aws.region));
        let global = rds.global_cluster(&params.resource.global_cluster).await?;
        let clusters = StepMembers::for_step(params, &global);
        Ok(match params.step {
            AuroraStep::Check => match params.resource.clusters.get(&params.to) {
                Some(name) => check(&clusters, &rds.db_cluster(name).await?),
                None => no_cluster_in(&params.to),
            },
            AuroraStep::AwaitLag => observe_lag(local_lag(&params.resource, &self.aws, unix_now()).await?),
            AuroraStep::Switchover => {
                let observation = observe_switchover(&clusters, accepted);
                // Only a failover creates a snapshot, which contains the lost writes.
                if matches!(observation, ResourceObservation::Satisfied { .. }) && !accepted {
                    let snapshot = failover_snapshot(&params.resource, &self.aws, &rds).await?;
                    let output = StepOutput { snapshot, ..StepOutput::default() };
                    ResourceObservation::Satisfied {
                        read_back: mesh_providers::read_back::encode(
                            &output,
                            json!({ "writer": clusters.writer_name() }),
                        ),
                    }
                } else {
                    observation
                }
            }
            AuroraStep::AwaitWriter => observe_new_writer(&clusters),
            AuroraStep::SwitchBack => observe_writer_change(&clusters, clusters.source, accepted),
            AuroraStep::Promote if clusters.is_writer(clusters.target) => {
                match params.resource.clusters.get(&params.to) {
                    Some(name) => observe_availability(&clusters, &rds.db_cluster(name).await?),
                    None => no_cluster_in(&params.to),
                }
            }
            // After a handover the old region lacks the later writes, so the mesh does not fail over to it or past it.
            AuroraStep::Promote
                if evidence::<serde_json::Value>(
                    job,
                    AuroraStep::Promote.info().name,
                    AuroraStep::Switchover.info().name,
                )
                .is_some() =>
            {
                unexpected_writer(&clusters)
            }
            AuroraStep::Promote => observe_writer_change(&clusters, clusters.target, accepted),
            AuroraStep::AwaitReplica => observe_replication(&clusters),
        })
    }

    async fn call(&self, _: &Job, params: &StepParams<Aurora, AuroraStep>, before: &str) -> CallResult {
        let Ok(WriterChange { to, writer_region }) = serde_json::from_str(before) else {
            return CallResult::Rejected { reason: "the check did not record the clusters".to_owned() };
        };
        let global = &params.resource.global_cluster;
        match params.step {
            AuroraStep::Switchover | AuroraStep::SwitchBack => {
                RdsClient::new(&self.aws.config(&writer_region)).switch_over(global, &to).await
            }
            AuroraStep::Promote => RdsClient::new(&self.aws.config(&self.aws.region)).fail_over(global, &to).await,
            AuroraStep::Check | AuroraStep::AwaitLag | AuroraStep::AwaitWriter | AuroraStep::AwaitReplica => {
                CallResult::Rejected { reason: format!("{} is read-only and makes no call", params.step.info().name) }
            }
        }
    }

    async fn diagnose(&self, context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic> {
        preflight::check_resources(context, request, Aurora::KEY).await
    }

    async fn discover(&self, discovery: &Discovery<'_>) {
        discovery.add(Aurora::KEY, discover_resources(&self.aws)).await;
    }

    async fn lag(&self, resource: &Self::Resource, _: &Replica, _: Duration) -> Result<Option<Lag>, ReadError> {
        Ok(local_lag(resource, &self.aws, unix_now()).await?.map(|(lag, at)| Lag::Published(lag, at)))
    }

    async fn fence_state(&self, step: &Self::Step, _: Option<&Self::Step>) -> Result<Option<FenceState>, ReadError> {
        fence_state(&self.aws, step).await.map(Some)
    }
}

async fn discover_resources(aws: &Aws) -> Result<Listing<DiscoveredResource>, ReadError> {
    let (globals, is_complete) = RdsClient::new(&aws.config(&aws.region)).global_clusters().await?;
    let truncated = !is_complete || globals.len() > RESOURCES_MAX;
    let has_local_member = |global: &GlobalCluster| global.members.iter().any(|member| member.id.region == aws.region);
    let items = globals.into_iter().filter(has_local_member).take(RESOURCES_MAX).map(to_resource).collect();
    Ok(Listing { items, truncated })
}

/// Whether the cluster of the region that `params` leaves accepts writes. One that has left its global cluster does.
async fn fence_state(aws: &Aws, params: &StepParams<Aurora, AuroraStep>) -> Result<FenceState, ReadError> {
    let rds = RdsClient::new(&aws.config(&aws.region));
    let global = rds.global_cluster(&params.resource.global_cluster).await?;
    Ok(match (StepMembers::for_step(params, &global).source, params.resource.clusters.get(&params.from)) {
        _ if global.failover_status.is_some() => FenceState::Unknown,
        (Some(member), _) if member.is_writer => FenceState::Unfenced,
        (Some(_), _) | (None, None) => FenceState::Fenced,
        (None, Some(name)) => match DbStatus::parse(&rds.db_cluster(name).await?.status) {
            DbStatus::Available | DbStatus::Busy | DbStatus::Changing => FenceState::Unfenced,
            DbStatus::Down | DbStatus::Stuck | DbStatus::Unknown => FenceState::Unknown,
        },
    })
}

fn to_resource(global: GlobalCluster) -> DiscoveredResource {
    let clusters: BTreeMap<RegionId, String> =
        global.members.into_iter().map(|member| (member.id.region, member.id.name)).collect();
    let keys = Aurora { global_cluster: global.name.clone(), clusters }.to_fields();
    DiscoveredResource { name: global.name, keys }
}

/// The parameters of a call.
#[derive(Serialize, Deserialize)]
struct WriterChange {
    /// ARN of the DB cluster that becomes the writer.
    to: String,
    /// The region of the current writer.
    writer_region: RegionId,
}

/// The members of a global cluster that a step is about.
struct StepMembers<'a> {
    global: &'a GlobalCluster,
    /// The members in the regions that the service moves from and to.
    source: Option<&'a GlobalClusterMember>,
    target: Option<&'a GlobalClusterMember>,
    /// The service is not moving, so the check is of the writer itself.
    is_same_region: bool,
}

impl<'a> StepMembers<'a> {
    fn for_step(params: &StepParams<Aurora, AuroraStep>, global: &'a GlobalCluster) -> Self {
        let member = |region: &RegionId| {
            let name = params.resource.clusters.get(region)?.to_ascii_lowercase();
            global.members.iter().find(|member| member.id.region == *region && member.id.name == name)
        };
        Self {
            global,
            source: member(&params.from),
            target: member(&params.to),
            is_same_region: params.from == params.to,
        }
    }

    fn writer(&self) -> Option<&GlobalClusterMember> {
        self.global.members.iter().find(|member| member.is_writer)
    }

    fn writer_name(&self) -> String {
        self.writer()
            .map_or_else(|| "nobody".to_owned(), |writer| format!("{} of {}", writer.id.name, writer.id.region))
    }

    fn is_writer(&self, member: Option<&GlobalClusterMember>) -> bool {
        member.is_some_and(|member| member.is_writer)
    }

    fn change_writer_to(&self, member: &GlobalClusterMember) -> serde_json::Value {
        let from = self.writer().unwrap_or(member);
        json!(WriterChange { to: member.arn.clone(), writer_region: from.id.region.clone() })
    }
}

fn check(clusters: &StepMembers<'_>, db: &DbCluster) -> ResourceObservation {
    let Some(target) = clusters.target else { return not_a_member(clusters.global) };
    if db.instances == 0 {
        return blocked(Problem::new(
            format!("{} has no DB instance, so it cannot become the writer", target.id.name),
            format!("add one: aws rds create-db-instance --db-cluster-identifier {}", target.id.name),
        ));
    }
    match DbStatus::parse(&db.status) {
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
    let broken = target.synchronization.as_deref().filter(|status| *status != CONNECTED && !target.is_writer);
    let output = StepOutput {
        replication_broken: broken.filter(|_| !clusters.is_same_region).map(str::to_owned),
        ..StepOutput::default()
    };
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
    ResourceObservation::Satisfied { read_back: mesh_providers::read_back::encode(&output, read_back) }
}

fn observe_lag(lag: Option<(Duration, Timestamp)>) -> ResourceObservation {
    match lag {
        Some((lag, at)) if lag <= LAG_MAX => {
            satisfied(&json!({ "lag_ms": duration_millis(lag), "measured_at_ms": at }))
        }
        Some((lag, _)) => pending(format!("{} ms behind", lag.as_millis())),
        None => pending("CloudWatch has no lag for the last ten minutes"),
    }
}

/// `accepted` means that AWS accepted this intent's switchover, which fences the old writer first. A failover does not:
/// the old region is fenced only once AWS has made its cluster a replica. A call with an unknown outcome is no proof,
/// because AWS may have refused it on account of a failover.
fn observe_switchover(clusters: &StepMembers<'_>, accepted: bool) -> ResourceObservation {
    let Some(source) = clusters.source else {
        return blocked(Problem::new(
            "the old region's cluster is no longer a member of the global cluster: it may accept its own \
             writes",
            "stop it, or add it again",
        ));
    };
    match (&clusters.global.failover_status, clusters.target) {
        (Some(operation), _) => pending(format!("AWS is moving the writer: {operation}")),
        (None, None) if source.is_writer => not_a_member(clusters.global),
        (None, Some(target)) if source.is_writer => ready(&clusters.change_writer_to(target), accepted),
        (None, _) if accepted || source.synchronization.as_deref() == Some(CONNECTED) => {
            satisfied(&json!({ "writer": clusters.writer_name() }))
        }
        (None, _) => pending(format!("AWS has not made {} a replica yet", source.id.name)),
    }
}

/// Has the new region's cluster become the writer?
fn observe_new_writer(clusters: &StepMembers<'_>) -> ResourceObservation {
    let expected = [clusters.source, clusters.target];
    match clusters.writer() {
        Some(writer) if clusters.target == Some(writer) => satisfied(&json!({ "writer": clusters.writer_name() })),
        Some(writer) if clusters.global.failover_status.is_none() && !expected.contains(&Some(writer)) => {
            unexpected_writer(clusters)
        }
        Some(_) | None => pending(format!("{} is still the writer", clusters.writer_name())),
    }
}

/// This run had switched over, and then its target changed, or somebody moved the writer.
fn unexpected_writer(clusters: &StepMembers<'_>) -> ResourceObservation {
    blocked(Problem::new(
        format!("{} is the writer, and not the target of this run", clusters.writer_name()),
        "switch the global cluster over to the target, or fail it over if the writer's region is lost, \
         then retry",
    ))
}

fn observe_writer_change(
    clusters: &StepMembers<'_>,
    desired: Option<&GlobalClusterMember>,
    accepted: bool,
) -> ResourceObservation {
    let Some(desired) = desired else { return not_a_member(clusters.global) };
    match &clusters.global.failover_status {
        // The old writer is shown as the writer until the other one is.
        Some(operation) => pending(format!("AWS is moving the writer: {operation}")),
        None if desired.is_writer => satisfied(&json!({ "writer": clusters.writer_name() })),
        None => ready(&clusters.change_writer_to(desired), accepted),
    }
}

/// The member list names the new writer first; the cluster's own status shows when it accepts writes.
fn observe_availability(clusters: &StepMembers<'_>, db: &DbCluster) -> ResourceObservation {
    let done = || satisfied(&json!({ "writer": clusters.writer_name(), "status": db.status }));
    match DbStatus::parse(&db.status) {
        DbStatus::Available | DbStatus::Busy => done(),
        // For example a backup, during which the cluster accepts writes.
        DbStatus::Changing if clusters.global.failover_status.is_none() => done(),
        DbStatus::Changing | DbStatus::Down | DbStatus::Unknown => pending(format!("the cluster is {}", db.status)),
        DbStatus::Stuck => blocked(Problem::new(format!("the cluster is {}", db.status), "make it available")),
    }
}

fn observe_replication(clusters: &StepMembers<'_>) -> ResourceObservation {
    match clusters.target {
        None => not_a_member(clusters.global),
        Some(member) if member.is_writer => blocked(format!("{} is the writer", member.id.name)),
        Some(member) if member.synchronization.as_deref() == Some(CONNECTED) => {
            satisfied(&json!({ "writer": clusters.writer_name() }))
        }
        Some(_) => pending("AWS has not made it a replica yet"),
    }
}

fn not_a_member(global: &GlobalCluster) -> ResourceObservation {
    blocked(Problem::new(
        format!("the manifest's cluster is not a member of the global cluster {}", global.name),
        format!(
            "correct the name, or add the region: aws rds create-db-cluster --global-cluster-identifier {}",
            global.name
        ),
    ))
}

fn no_cluster_in(region: &RegionId) -> ResourceObservation {
    blocked(Problem::new(format!("the manifest names no cluster in {region}"), "add it"))
}

/// The newest lag of this region's cluster.
async fn local_lag(resource: &Aurora, aws: &Aws, now: Timestamp) -> Result<Option<(Duration, Timestamp)>, ReadError> {
    let Some(cluster) = resource.clusters.get(&aws.region) else { return Ok(None) };
    let series = LAG_METRICS.map(|metric| Series {
        namespace: "AWS/RDS",
        metric,
        dimensions: vec![("DBClusterIdentifier", cluster.as_str())],
        statistic: "Maximum",
        period: aws.metric_period(),
    });
    let until = now.plus(aws.metric_period());
    let results = aws.cloudwatch(&aws.region).points(&series, now.minus(LAG_WINDOW), until).await?;
    let newest = results.iter().find_map(|points| points.first());
    Ok(newest.and_then(|point| Some((Duration::try_from_secs_f64(point.value / 1000.0).ok()?, point.at))))
}

/// The newest snapshot that AWS kept of this region's cluster after a failover.
async fn failover_snapshot(resource: &Aurora, aws: &Aws, rds: &RdsClient) -> Result<Option<String>, ReadError> {
    let Some(cluster) = resource.clusters.get(&aws.region) else { return Ok(None) };
    let names = rds.system_snapshots(cluster).await?;
    // The name ends with the time of the failover, so the greatest name is the newest.
    Ok(names.into_iter().filter(|name| name.starts_with(FAILOVER_SNAPSHOT_PREFIX)).max())
}

pub(crate) mod client;
#[cfg(test)]
mod tests;
