//! Database instances: what is observed of one, for each action on it. The decisions are functions of plain values.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use mesh_core::diagnostics::{Examination, Finding};
use mesh_core::health::signal::FenceState;
use mesh_core::kinds::StepSpec;
use mesh_core::kinds::rds::{self, DbStatus, FormerInstance, RdsInstance, RdsStep, SecurityGroupPurpose};
use mesh_core::model::ids::{RegionId, StepId};
use mesh_core::model::problem::Problem;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Direction;
use mesh_core::plan::job::{CallResult, Job, Observation};
use mesh_provider_api::probe::ResourceQuestion;
use mesh_provider_api::{Lag, Replica};
use mesh_providers::aws::Aws;
use mesh_providers::aws::cloudwatch::{CloudWatch, LagPoint};
use mesh_providers::aws::error::ReadError;
use mesh_providers::clock::unix_now;
use mesh_providers::kind::{Context, Kind, unnamed};
use mesh_providers::probe::aws_status;
use mesh_providers::survey::{Discovery, Scene, bounded};
use mesh_providers::trouble::Trouble;
use serde::Deserialize;

use client::{Instance, Rds, replica_lag};
use origins::Origins;

mod caught_up;
mod check_replica;
pub(crate) mod client;
mod diagnose;
mod discover;
mod former;
mod health;
mod near;
mod origins;
mod promote;
mod reboot;
mod retention;
mod security_groups;
mod snapshot;
#[cfg(test)]
mod tests;
mod unlisted;

/// Limits reads that only serve to measure the loss, so that they do not keep the service waiting.
const LAG_WITHIN: Duration = Duration::from_secs(1);

pub(crate) struct Databases {
    aws: Arc<Aws>,
    rds: Rds,
    cloudwatch: CloudWatch,
    origins: Origins,
}

#[async_trait]
impl Kind for Databases {
    type Resource = BTreeMap<RegionId, RdsInstance>;
    type Step = RdsStep;

    async fn new(Context { aws, .. }: &Context) -> Self {
        Self {
            aws: Arc::clone(aws),
            rds: Rds::new(&aws.config),
            cloudwatch: aws.cloudwatch(&aws.region),
            origins: Origins::default(),
        }
    }

    async fn observe(&self, job: &Job, step: &Self::Step, accepted: Option<&str>) -> Result<Observation, ReadError> {
        self.look(job, step, accepted.is_some()).await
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
            RdsStep::SetAside { former } => self.rds.rename(&former.instance, &former.aside).await,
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

    async fn diagnose(&self, scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
        let mut checks = Vec::new();
        for (name, rds::Rds { instances, .. }) in examination.manifest.resources_of(rds::Rds::of) {
            checks.push(async move {
                let subject = format!("{} {name}", scene.region);
                bounded(&subject, diagnose::look(scene, examination, instances))
                    .await
                    .unwrap_or_else(|finding| vec![finding])
            });
        }
        let (listed, unlisted) = tokio::join!(join_all(checks), unlisted::look(scene, examination));
        [listed.concat(), unlisted].concat()
    }

    async fn discover(&self, discovery: &Discovery<'_>) {
        let databases = discovery.list("rds", discover::databases(&self.aws.config)).await;
        discovery.inventory().databases = databases;
    }

    async fn probe(
        &self,
        resource: &Self::Resource,
        _: &ResourceQuestion,
        region: &RegionId,
        timeout: Duration,
    ) -> Result<Duration, Trouble> {
        let read = async {
            let own = resource.get(region).ok_or_else(|| unnamed("instance", region))?;
            Ok(health::judge(&Rds::new(&self.aws.probe_config(region)).describe(&own.instance).await?))
        };
        aws_status::probe(region, timeout, read).await
    }

    async fn lag(&self, resource: &Self::Resource, replica: &Replica, _: Duration) -> Result<Option<Lag>, ReadError> {
        let instance = &resource.get(&replica.region).ok_or_else(|| unnamed("instance", &replica.region))?.instance;
        let (points, ()) =
            tokio::join!(replica_lag(&self.cloudwatch, instance, unix_now()), self.look_for_origin(instance));
        Ok(points?.last().map(|point| Lag::Published(point.lag, point.at)))
    }

    async fn fence_state(&self, step: &Self::Step, undo: Option<&Self::Step>) -> Result<Option<FenceState>, ReadError> {
        let (
            RdsStep::SetSecurityGroups { instance, security_groups: closed, .. },
            Some(RdsStep::SetSecurityGroups { security_groups: open, .. }),
        ) = (step, undo)
        else {
            return Ok(None);
        };
        let Some(found) = self.find(instance).await? else { return Ok(Some(FenceState::Closed)) };
        self.origins.note(&found);
        Ok(Some(security_groups::state(&found, closed, open)))
    }
}

impl Databases {
    /// Records the replica's source while it still replicates. After a promotion RDS no longer reports it.
    async fn look_for_origin(&self, instance: &str) {
        if !self.origins.wants_a_look(instance) {
            return;
        }
        // The lag must not wait for this; the next measurement tries again.
        if let Ok(Ok(found)) = tokio::time::timeout(LAG_WITHIN, self.rds.describe(instance)).await {
            self.origins.note(&found);
        }
    }

    async fn look(&self, job: &Job, step: &RdsStep, accepted: bool) -> Result<Observation, ReadError> {
        match step {
            RdsStep::SetSecurityGroups { instance, security_groups, purpose } => {
                let found = self.rds.describe(instance).await?;
                if *purpose == SecurityGroupPurpose::FencePrimary
                    && let Some(replica) = security_groups::left_to_readers(&found)
                {
                    return Ok(replica);
                }
                // List the events after observing the instance: any event that is not in this list happened after the
                // fence was seen.
                let known = match purpose {
                    SecurityGroupPurpose::Fence | SecurityGroupPurpose::FencePrimary
                        if security_groups::hold(&found, security_groups) =>
                    {
                        Some(self.rds.events(instance, found.seen_at).await?)
                    }
                    SecurityGroupPurpose::Fence
                    | SecurityGroupPurpose::FencePrimary
                    | SecurityGroupPurpose::Unfence => None,
                };
                Ok(security_groups::observe(&found, security_groups, known.as_deref(), accepted))
            }
            RdsStep::Reboot { instance } => {
                let found = self.rds.describe(instance).await?;
                let Some(fence) = evidence::<Fenced>(job, RdsStep::FENCE) else {
                    return Ok(waits_for("the read-back of the fence"));
                };
                // The events are irrelevant while the instance restarts.
                let events = match readiness(&found) {
                    Readiness::Ready => self.rds.events(instance, fence.provider_time_ms).await?,
                    Readiness::Passing | Readiness::Stuck => Vec::new(),
                };
                Ok(reboot::observe(&found, &events, &fence, accepted))
            }
            RdsStep::CheckReplica { instance, .. } if job.direction == Direction::Undo => {
                Ok(check_replica::still_replica(&self.rds.describe(instance).await?))
            }
            RdsStep::CheckReplica {
                instance,
                source_instance,
                source_region,
                closed_security_group,
                standalone_ok,
            } => {
                let found = self.rds.describe(instance).await?;
                self.origins.note(&found);
                let source = found.id.beside(source_region, source_instance);
                let former = self.origins.source_of(&found);
                Ok(check_replica::observe(&found, &source, closed_security_group, *standalone_ok, former.as_ref()))
            }
            RdsStep::AwaitCaughtUp { instance } => {
                let found = self.rds.describe(instance).await?;
                let rebooted = evidence::<Rebooted>(job, RdsStep::REBOOT);
                let lag = match found.source {
                    Some(_) => replica_lag(&self.cloudwatch, instance, found.seen_at).await?,
                    None => Vec::new(),
                };
                Ok(caught_up::observe(&found, &lag, rebooted.as_ref()))
            }
            RdsStep::Promote { instance, .. } => {
                let found = self.rds.describe(instance).await?;
                let lag = match promote::is_done(&found) && !had_caught_up(job) {
                    true => self.lag_before(instance, found.seen_at).await,
                    false => Vec::new(),
                };
                Ok(promote::observe(&found, &lag, accepted))
            }
            RdsStep::SetBackupRetention { instance, days } => {
                let observed = retention::observe(&self.rds.describe(instance).await?, *days, accepted);
                // Record the settings, because a replica that replaces no older instance copies them.
                match evidence::<serde_json::Value>(job, RdsStep::CHECK_FORMER) {
                    Some(_) => Ok(retention::with_settings(observed, self.rds.settings(instance).await?.as_ref())),
                    None => Ok(observed),
                }
            }
            RdsStep::Snapshot { .. }
                if evidence::<former::SetAside>(job, RdsStep::SET_ASIDE).is_some_and(|it| !it.kept) =>
            {
                Ok(Observation::Satisfied { read_back: r#"{"note":"nothing was set aside"}"#.to_owned() })
            }
            RdsStep::AwaitLag { instance, lag_max } => {
                let found = self.rds.describe(instance).await?;
                let lag = match found.source {
                    Some(_) => replica_lag(&self.cloudwatch, instance, found.seen_at).await?,
                    None => Vec::new(),
                };
                Ok(near::observe(&found, &lag, evidence(job, RdsStep::CREATE_REPLICA), *lag_max))
            }
            RdsStep::CheckFormer { former } => {
                let (here, aside) = self.find_both(former).await?;
                let settings =
                    self.rds.settings(if aside.is_some() { &former.aside } else { &former.instance }).await?;
                Ok(former::check(
                    former,
                    &former::Place::from_instances(former, here.as_ref(), aside.as_ref()),
                    settings.as_ref(),
                ))
            }
            RdsStep::SetAside { former } => {
                let (here, aside) = self.find_both(former).await?;
                let place = former::Place::from_instances(former, here.as_ref(), aside.as_ref());
                let exchanged = former::exchanged(&place, evidence(job, RdsStep::CHECK_FORMER));
                Ok(exchanged.unwrap_or_else(|| former::set_aside(former, &place, accepted)))
            }
            RdsStep::CreateReplica { former } => {
                let (here, aside) = self.find_both(former).await?;
                Ok(former::create(
                    former,
                    &former::Place::from_instances(former, here.as_ref(), aside.as_ref()),
                    accepted,
                ))
            }
            RdsStep::SetParameterGroup { former } => {
                let found = self.rds.describe(&former.instance).await?;
                let (here, kept) =
                    (self.rds.settings(&former.instance).await?, self.rds.settings(&former.aside).await?);
                let declared = former.placement.parameter_group.as_ref();
                Ok(former::parameter_group(&found, &here.unwrap_or_default(), kept.as_ref(), declared))
            }
            RdsStep::Snapshot { instance, snapshot } => {
                let found = self.rds.describe(instance).await?;
                let status = self.rds.snapshot_status(snapshot).await?;
                Ok(snapshot::observe(&found, status.as_deref(), accepted))
            }
        }
    }

    /// The instance that has the replica's identifier, and the one that was set aside.
    async fn find_both(&self, former: &FormerInstance) -> Result<(Option<Instance>, Option<Instance>), ReadError> {
        Ok((self.find(&former.instance).await?, self.find(&former.aside).await?))
    }

    /// Returns `None` if there is no instance with this name.
    async fn find(&self, instance: &str) -> Result<Option<Instance>, ReadError> {
        match self.rds.describe(instance).await {
            Ok(found) => Ok(Some(found)),
            Err(ReadError::NotFound(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The settings are read again: the check that recorded them may be hours old.
    async fn create_replica(&self, job: &Job, former: &FormerInstance) -> CallResult {
        let of_source = || {
            let primary = evidence::<retention::Primary>(job, RdsStep::BACKUP_RETENTION);
            let settings = primary.map(|primary| primary.settings);
            settings.ok_or_else(|| format!("the settings of {} are not known", former.source_instance))
        };
        let settings = match self.rds.settings(&former.aside).await {
            Ok(Some(settings)) => Ok(settings),
            Ok(None) => of_source().and_then(|settings| settings.moved_to(&former.placement)),
            Err(error) => return CallResult::NotApplied { reason: error.reason() },
        };
        match settings {
            Ok(settings) => self.rds.create_replica(former, &settings).await,
            Err(reason) => CallResult::Rejected { reason },
        }
    }

    async fn set_parameter_group(&self, instance: &str, before: &str) -> CallResult {
        match serde_json::from_str(before) {
            Ok(former::Missing::Group { name }) => self.rds.set_parameter_group(instance, &name).await,
            Ok(former::Missing::Reboot) => self.rds.reboot(instance).await,
            Err(_) => CallResult::Rejected { reason: "the check left no record of what is missing".to_owned() },
        }
    }

    /// The recent lag, or an empty list if it is not available quickly. It only serves to measure the loss.
    async fn lag_before(&self, instance: &str, now: Timestamp) -> Vec<LagPoint> {
        let points = tokio::time::timeout(LAG_WITHIN, replica_lag(&self.cloudwatch, instance, now)).await;
        points.ok().and_then(Result::ok).unwrap_or_default()
    }
}

/// Whether the replica had caught up, so that its promotion loses nothing.
fn had_caught_up(job: &Job) -> bool {
    #[derive(Deserialize)]
    struct CaughtUp {
        #[serde(default)]
        standalone: bool,
    }
    evidence::<CaughtUp>(job, RdsStep::AWAIT_CAUGHT_UP).is_some_and(|found| !found.standalone)
}

/// The part of the fence's read-back that the reboot uses.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
struct Fenced {
    security_groups: BTreeSet<String>,
    provider_time_ms: Timestamp,
    /// The times of the restart events that RDS listed right after the fence was seen, from that second on. `None` if
    /// an agent of an older version made the fence.
    #[serde(default)]
    known_events_ms: Option<Vec<Timestamp>>,
    /// Set if the instance is a replica. It accepts no writes, so nothing was closed.
    #[serde(default)]
    replica_of: Option<String>,
}

/// The part of the reboot's read-back that the wait for the replica uses.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
struct Rebooted {
    restarted_at_ms: Timestamp,
    provider_time_ms: Timestamp,
}

/// The read-back of the step that did `action` to the same resource: step ids are `<action>-<resource>`.
fn evidence<T: for<'a> Deserialize<'a>>(job: &Job, action: &str) -> Option<T> {
    let resource = job.step.as_str().strip_prefix(job.action.name())?;
    let step = StepId::new(format!("{action}{resource}")).ok()?;
    serde_json::from_str(job.evidence.get(&step)?).ok()
}

fn waits_for(what: &str) -> Observation {
    Observation::Pending { note: format!("waits for {what}") }
}

/// Whether an instance can be changed, according to its status.
enum Readiness {
    /// The instance serves, and RDS accepts changes. A change that is refused temporarily is sent again.
    Ready,
    Passing,
    /// It will not become available without a person.
    Stuck,
}

fn readiness(instance: &Instance) -> Readiness {
    match DbStatus::of(&instance.status) {
        DbStatus::Available | DbStatus::Busy => Readiness::Ready,
        DbStatus::Changing | DbStatus::Down | DbStatus::Unknown => Readiness::Passing,
        DbStatus::Stuck => Readiness::Stuck,
    }
}

fn stuck(instance: &Instance) -> Observation {
    Observation::blocked(Problem::new(
        format!("the instance is {}, and will not recover automatically", instance.status),
        "make it available",
    ))
}

fn passing(instance: &Instance) -> Observation {
    Observation::Pending { note: format!("the instance is {}", instance.status) }
}

/// Ready, unless a call of this intent was accepted: then its effect is pending, and the call must not be repeated.
fn ready(before: &serde_json::Value, accepted: bool) -> Observation {
    match accepted {
        true => Observation::Pending { note: "accepted, but not visible yet".to_owned() },
        false => Observation::Ready { before: before.to_string() },
    }
}
