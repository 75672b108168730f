//! DB instances: the observations and calls of each step. The decisions are pure functions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use mesh_core::diagnostics::{DiagnoseParams, Diagnostic};
use mesh_core::health::signal::FenceState;
use mesh_core::kinds::StepSpec;
use mesh_core::kinds::rds::{self, DbStatus, FormerInstance, RdsInstance, RdsStep, SecurityGroupPurpose};
use mesh_core::model::ids::{RegionId, StepId};
use mesh_core::model::problem::Problem;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Direction;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_provider_api::probe::ResourceProbe;
use mesh_provider_api::{Lag, Replica};
use mesh_providers::aws::Aws;
use mesh_providers::aws::cloudwatch::{CloudWatch, LagPoint};
use mesh_providers::aws::error::ReadError;
use mesh_providers::clock::unix_now;
use mesh_providers::diagnostics::{DiagnosticContext, Discovery, with_timeout};
use mesh_providers::kind::{ProviderContext, ResourceProvider, not_in_manifest};
use mesh_providers::probe::aws_status;
use mesh_providers::probe_error::ProbeError;
use mesh_providers::read_back::with_warnings;
use serde::Deserialize;

use client::{Instance, RdsClient, replica_lag};
use source_cache::SourceCache;

mod backups;
mod caught_up;
mod check_replica;
pub(crate) mod client;
mod diagnose;
mod discover;
mod health;
mod lag;
mod promote;
mod reboot;
mod replacement;
mod retention;
mod security_groups;
mod snapshot;
mod source_cache;
#[cfg(test)]
mod tests;
mod unlisted;

/// Limits reads that only serve to measure the loss, so that they do not keep the service waiting.
const LAG_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct RdsProvider {
    aws: Arc<Aws>,
    rds: RdsClient,
    cloudwatch: CloudWatch,
    sources: SourceCache,
}

#[async_trait]
impl ResourceProvider for RdsProvider {
    type Resource = BTreeMap<RegionId, RdsInstance>;
    type Step = RdsStep;

    async fn new(ProviderContext { aws, .. }: &ProviderContext) -> Self {
        Self {
            aws: Arc::clone(aws),
            rds: RdsClient::new(&aws.config),
            cloudwatch: aws.cloudwatch(&aws.region),
            sources: SourceCache::default(),
        }
    }

    async fn observe(
        &self,
        job: &Job,
        step: &Self::Step,
        accepted: Option<&str>,
    ) -> Result<ResourceObservation, ReadError> {
        self.observe_step(job, step, accepted.is_some()).await
    }

    async fn call(&self, job: &Job, step: &Self::Step, before: &str) -> CallResult {
        match step {
            RdsStep::SetSecurityGroups { instance, security_groups, .. } => {
                self.rds.set_security_groups(instance, security_groups).await
            }
            RdsStep::Reboot { instance } => self.rds.reboot(instance).await,
            RdsStep::Promote { instance, backup_retention_days } => {
                self.rds.promote(instance, *backup_retention_days).await
            }
            RdsStep::SetBackupRetention { instance, days } => self.rds.set_backup_retention(instance, *days).await,
            RdsStep::Rename { former } => self.rds.rename(&former.instance, &former.retained_name).await,
            RdsStep::CreateReplica { former } => self.create_replica(job, former).await,
            RdsStep::SetParameterGroup { former } => self.set_parameter_group(&former.instance, before).await,
            RdsStep::Snapshot { instance, snapshot } => self.rds.snapshot(instance, snapshot).await,
            RdsStep::CheckReplica { .. }
            | RdsStep::AwaitCaughtUp { .. }
            | RdsStep::AwaitLag { .. }
            | RdsStep::CheckFormer { .. } => {
                CallResult::Rejected { reason: format!("{} changes nothing, so it has no call", step.name()) }
            }
        }
    }

    async fn diagnose(&self, context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic> {
        let mut checks = Vec::new();
        for (name, rds::Rds { instances, .. }) in request.manifest.resources_of(rds::Rds::of) {
            checks.push(async move {
                let subject = format!("{} {name}", context.region);
                with_timeout(&subject, diagnose::run(context, request, instances))
                    .await
                    .unwrap_or_else(|diagnostic| vec![diagnostic])
            });
        }
        let (listed, unlisted) = tokio::join!(join_all(checks), unlisted::diagnose(context, request));
        [listed.concat(), unlisted].concat()
    }

    async fn discover(&self, discovery: &Discovery<'_>) {
        let databases = discovery.list("rds", discover::databases(&self.aws.config)).await;
        discovery.inventory().databases = databases;
    }

    async fn probe(
        &self,
        resource: &Self::Resource,
        _: &ResourceProbe,
        region: &RegionId,
        timeout: Duration,
    ) -> Result<Duration, ProbeError> {
        let read = async {
            let spec = resource.get(region).ok_or_else(|| not_in_manifest("instance", region))?;
            Ok(health::evaluate(&RdsClient::new(&self.aws.probe_config(region)).describe(&spec.instance).await?))
        };
        aws_status::probe(region, timeout, read).await
    }

    async fn lag(&self, resource: &Self::Resource, replica: &Replica, _: Duration) -> Result<Option<Lag>, ReadError> {
        let instance =
            &resource.get(&replica.region).ok_or_else(|| not_in_manifest("instance", &replica.region))?.instance;
        let (points, ()) =
            tokio::join!(replica_lag(&self.cloudwatch, instance, unix_now()), self.refresh_source(instance));
        Ok(points?.last().map(|point| Lag::Published(point.lag, point.at)))
    }

    async fn fence_state(&self, step: &Self::Step, undo: Option<&Self::Step>) -> Result<Option<FenceState>, ReadError> {
        let (
            RdsStep::SetSecurityGroups { instance, security_groups: fence_groups, .. },
            Some(RdsStep::SetSecurityGroups { security_groups: serving_groups, .. }),
        ) = (step, undo)
        else {
            return Ok(None);
        };
        let Some(observed) = self.find(instance).await? else { return Ok(Some(FenceState::Fenced)) };
        self.sources.record(&observed);
        Ok(Some(security_groups::state(&observed, fence_groups, serving_groups)))
    }
}

impl RdsProvider {
    /// Records the replica's source while it still replicates. After a promotion RDS no longer reports it.
    async fn refresh_source(&self, instance: &str) {
        if !self.sources.needs_refresh(instance) {
            return;
        }
        // The lag must not wait for this; the next measurement tries again.
        if let Ok(Ok(observed)) = tokio::time::timeout(LAG_TIMEOUT, self.rds.describe(instance)).await {
            self.sources.record(&observed);
        }
    }

    async fn observe_step(&self, job: &Job, step: &RdsStep, accepted: bool) -> Result<ResourceObservation, ReadError> {
        match step {
            RdsStep::SetSecurityGroups { instance, security_groups, purpose } => {
                let observed = self.rds.describe(instance).await?;
                if *purpose == SecurityGroupPurpose::FencePrimary
                    && let Some(replica) = security_groups::skip_if_replica(&observed)
                {
                    return Ok(replica);
                }
                // List the events after observing the instance: any event that is not in this list happened after the
                // fence was seen.
                let known_events = match purpose {
                    SecurityGroupPurpose::Fence | SecurityGroupPurpose::FencePrimary
                        if security_groups::is_done(&observed, security_groups) =>
                    {
                        Some(self.rds.events(instance, observed.observed_at).await?)
                    }
                    SecurityGroupPurpose::Fence
                    | SecurityGroupPurpose::FencePrimary
                    | SecurityGroupPurpose::Unfence => None,
                };
                Ok(security_groups::observe(&observed, security_groups, known_events.as_deref(), accepted))
            }
            RdsStep::Reboot { instance } => {
                let observed = self.rds.describe(instance).await?;
                let Some(fence) = step_output::<FenceOutput>(job, RdsStep::FENCE) else {
                    return Ok(pending_on("the read-back of the fence"));
                };
                // The events are irrelevant while the instance restarts.
                let events = match availability(&observed) {
                    Availability::Ready => self.rds.events(instance, fence.provider_time_ms).await?,
                    Availability::Transitioning | Availability::Stuck => Vec::new(),
                };
                Ok(reboot::observe(&observed, &events, &fence, accepted))
            }
            RdsStep::CheckReplica { instance, .. } if job.direction == Direction::Undo => {
                Ok(check_replica::check_still_replica(&self.rds.describe(instance).await?))
            }
            RdsStep::CheckReplica { instance, source_instance, source_region, fence_security_group, standalone_ok } => {
                let warning = async {
                    match job.is_dry_run() {
                        true => Box::pin(backups::warning(&self.aws, source_region, source_instance)).await,
                        // A failover must not wait for the region that it leaves.
                        false => None,
                    }
                };
                let (observed, warning) = tokio::join!(self.rds.describe(instance), warning);
                let observed = observed?;
                self.sources.record(&observed);
                let source = observed.id.sibling(source_region, source_instance);
                let former = self.sources.source_of(&observed);
                let observation =
                    check_replica::observe(&observed, &source, fence_security_group, *standalone_ok, former.as_ref());
                Ok(with_warnings(observation, warning.as_slice()))
            }
            RdsStep::AwaitCaughtUp { instance } => {
                let observed = self.rds.describe(instance).await?;
                let rebooted = step_output::<RebootOutput>(job, RdsStep::REBOOT);
                let lag = match observed.source {
                    Some(_) => replica_lag(&self.cloudwatch, instance, observed.observed_at).await?,
                    None => Vec::new(),
                };
                Ok(caught_up::observe(&observed, &lag, rebooted.as_ref()))
            }
            RdsStep::Promote { instance, .. } => {
                let observed = self.rds.describe(instance).await?;
                let lag = match promote::is_done(&observed) && !had_caught_up(job) {
                    true => self.recent_lag(instance, observed.observed_at).await,
                    false => Vec::new(),
                };
                Ok(promote::observe(&observed, &lag, accepted))
            }
            RdsStep::SetBackupRetention { instance, days } => {
                let observation = retention::observe(&self.rds.describe(instance).await?, *days, accepted);
                // Record the settings, because a replica that replaces no older instance copies them.
                match step_output::<serde_json::Value>(job, RdsStep::CHECK_FORMER) {
                    Some(_) => Ok(retention::with_settings(observation, self.rds.settings(instance).await?.as_ref())),
                    None => Ok(observation),
                }
            }
            RdsStep::Snapshot { .. }
                if step_output::<replacement::RenameOutput>(job, RdsStep::RENAME)
                    .is_some_and(|output| !output.retained) =>
            {
                Ok(ResourceObservation::Satisfied { read_back: r#"{"note":"nothing was renamed"}"#.to_owned() })
            }
            RdsStep::AwaitLag { instance, lag_max } => {
                let observed = self.rds.describe(instance).await?;
                let lag = match observed.source {
                    Some(_) => replica_lag(&self.cloudwatch, instance, observed.observed_at).await?,
                    None => Vec::new(),
                };
                Ok(lag::observe(&observed, &lag, step_output(job, RdsStep::CREATE_REPLICA), *lag_max))
            }
            RdsStep::CheckFormer { former } => {
                let (current, retained) = self.find_both(former).await?;
                let settings = self
                    .rds
                    .settings(if retained.is_some() { &former.retained_name } else { &former.instance })
                    .await?;
                Ok(replacement::check(
                    former,
                    &replacement::IdentifierState::from_instances(former, current.as_ref(), retained.as_ref()),
                    settings.as_ref(),
                ))
            }
            RdsStep::Rename { former } => {
                let (current, retained) = self.find_both(former).await?;
                let slot = replacement::IdentifierState::from_instances(former, current.as_ref(), retained.as_ref());
                let replaced = replacement::check_same_instance(&slot, step_output(job, RdsStep::CHECK_FORMER));
                Ok(replaced.unwrap_or_else(|| replacement::rename(former, &slot, accepted)))
            }
            RdsStep::CreateReplica { former } => {
                let (current, retained) = self.find_both(former).await?;
                Ok(replacement::create(
                    former,
                    &replacement::IdentifierState::from_instances(former, current.as_ref(), retained.as_ref()),
                    accepted,
                ))
            }
            RdsStep::SetParameterGroup { former } => {
                let observed = self.rds.describe(&former.instance).await?;
                let (current, retained_settings) =
                    (self.rds.settings(&former.instance).await?, self.rds.settings(&former.retained_name).await?);
                let declared = former.placement.parameter_group.as_ref();
                Ok(replacement::parameter_group(
                    &observed,
                    &current.unwrap_or_default(),
                    retained_settings.as_ref(),
                    declared,
                ))
            }
            RdsStep::Snapshot { instance, snapshot } => {
                let observed = self.rds.describe(instance).await?;
                let status = self.rds.snapshot_status(snapshot).await?;
                Ok(snapshot::observe(&observed, status.as_deref(), accepted))
            }
        }
    }

    /// The instance that has the replica's identifier, and the renamed old instance.
    async fn find_both(&self, former: &FormerInstance) -> Result<(Option<Instance>, Option<Instance>), ReadError> {
        Ok((self.find(&former.instance).await?, self.find(&former.retained_name).await?))
    }

    /// Returns `None` if there is no instance with this name.
    async fn find(&self, instance: &str) -> Result<Option<Instance>, ReadError> {
        match self.rds.describe(instance).await {
            Ok(observed) => Ok(Some(observed)),
            Err(ReadError::NotFound(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The settings are read again: the check that recorded them may be hours old.
    async fn create_replica(&self, job: &Job, former: &FormerInstance) -> CallResult {
        let source_settings = || {
            let primary = step_output::<retention::RetentionOutput>(job, RdsStep::BACKUP_RETENTION);
            let settings = primary.map(|primary| primary.settings);
            settings.ok_or_else(|| format!("the settings of {} are not known", former.source_instance))
        };
        let settings = match self.rds.settings(&former.retained_name).await {
            Ok(Some(settings)) => Ok(settings),
            Ok(None) => source_settings().and_then(|settings| settings.with_placement(&former.placement)),
            Err(error) => return CallResult::NotApplied { reason: error.reason() },
        };
        match settings {
            Ok(settings) => self.rds.create_replica(former, &settings).await,
            Err(reason) => CallResult::Rejected { reason },
        }
    }

    async fn set_parameter_group(&self, instance: &str, before: &str) -> CallResult {
        match serde_json::from_str(before) {
            Ok(replacement::PendingChange::Group { name }) => self.rds.set_parameter_group(instance, &name).await,
            Ok(replacement::PendingChange::Reboot) => self.rds.reboot(instance).await,
            Err(_) => CallResult::Rejected { reason: "the check did not record which change is needed".to_owned() },
        }
    }

    /// The recent lag, or an empty list if it is not available quickly. It only serves to measure the loss.
    async fn recent_lag(&self, instance: &str, now: Timestamp) -> Vec<LagPoint> {
        let points = tokio::time::timeout(LAG_TIMEOUT, replica_lag(&self.cloudwatch, instance, now)).await;
        points.ok().and_then(Result::ok).unwrap_or_default()
    }
}

/// Whether the replica had caught up, so that its promotion loses nothing.
fn had_caught_up(job: &Job) -> bool {
    #[derive(Deserialize)]
    struct CatchUpOutput {
        #[serde(default)]
        standalone: bool,
    }
    step_output::<CatchUpOutput>(job, RdsStep::AWAIT_CAUGHT_UP).is_some_and(|observed| !observed.standalone)
}

/// The part of the fence's read-back that the reboot uses.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
struct FenceOutput {
    security_groups: BTreeSet<String>,
    provider_time_ms: Timestamp,
    /// The times of the restart events that RDS listed right after the fence was seen, from that second on. `None` if
    /// an agent of an older version made the fence.
    #[serde(default)]
    known_events_ms: Option<Vec<Timestamp>>,
    /// Set if the instance is a replica. It accepts no writes, so it was not fenced.
    #[serde(default)]
    replica_of: Option<String>,
}

/// The part of the reboot's read-back that the wait for the replica uses.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
struct RebootOutput {
    restarted_at_ms: Timestamp,
    provider_time_ms: Timestamp,
}

/// The read-back of the step that did `action` to the same resource: step ids are `<action>-<resource>`.
fn step_output<T: for<'a> Deserialize<'a>>(job: &Job, action: &str) -> Option<T> {
    let resource = job.step.as_str().strip_prefix(job.action.name())?;
    let step = StepId::new(format!("{action}{resource}")).ok()?;
    serde_json::from_str(job.evidence.get(&step)?).ok()
}

fn pending_on(dependency: &str) -> ResourceObservation {
    ResourceObservation::Pending { note: format!("waits for {dependency}") }
}

/// Whether an instance can be changed, according to its status.
enum Availability {
    /// The instance serves, and RDS accepts changes. A change that is refused temporarily is sent again.
    Ready,
    Transitioning,
    /// It will not become available without a person.
    Stuck,
}

fn availability(instance: &Instance) -> Availability {
    match DbStatus::parse(&instance.status) {
        DbStatus::Available | DbStatus::Busy => Availability::Ready,
        DbStatus::Changing | DbStatus::Down | DbStatus::Unknown => Availability::Transitioning,
        DbStatus::Stuck => Availability::Stuck,
    }
}

fn blocked_as_stuck(instance: &Instance) -> ResourceObservation {
    ResourceObservation::blocked(Problem::new(
        format!("the instance is {}, and will not recover automatically", instance.status),
        "make it available",
    ))
}

fn pending_transition(instance: &Instance) -> ResourceObservation {
    ResourceObservation::Pending { note: format!("the instance is {}", instance.status) }
}

/// Ready, unless a call of this intent was accepted: then its effect is pending, and the call must not be repeated.
fn ready(before: &serde_json::Value, accepted: bool) -> ResourceObservation {
    match accepted {
        true => ResourceObservation::Pending { note: "accepted, but not visible yet".to_owned() },
        false => ResourceObservation::Ready { before: before.to_string() },
    }
}
