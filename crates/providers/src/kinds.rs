//! The kinds of resources that have one module each, here and in `mesh_core::kinds`: a module knows what AWS shows of its
//! resource, and what to call.

use std::time::Duration;

use aws_config::SdkConfig;
use futures::future::{BoxFuture, FutureExt};
use mesh_core::diagnostics::{Finding, Thing};
use mesh_core::kinds::{Act, Declared, Declares, Deed};
use mesh_core::model::ids::{RegionId, StepId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::{CallResult, Job, Observation};
use serde::Deserialize;

use crate::aws::bearer::Bearer;
use crate::aws::cloudwatch::CloudWatch;
use crate::aws::config::elsewhere;
use crate::aws::eks::Eks;
use crate::aws::error::ReadError;
use crate::aws::lists::Listed;

pub(crate) mod api_gateway;

/// The operations that a module implements for its kind of resource.
trait Provided: Declares + Sized {
    /// `accepted`: the reference of this intent's call, if AWS has accepted one.
    async fn observe(
        aws: &Aws,
        job: &Job,
        deed: &Deed<Self, Self::Does>,
        accepted: Option<&str>,
    ) -> Result<Observation, ReadError>;

    /// `before` comes from the observation that asked for the call. A kind whose steps change nothing has no call.
    async fn call(_: &Aws, job: &Job, _: &Deed<Self, Self::Does>, _before: &str) -> CallResult {
        no_call(job)
    }

    /// Lists the resources in this region, for `meshctl import`. A kind whose draft needs more than its keys has a list
    /// of its own in the inventory, and returns nothing.
    async fn discover(_: &Aws) -> Result<Listed<Thing>, ReadError> {
        Ok(Listed { items: Vec::new(), more: false })
    }

    /// How far the copy in a region is behind, as last published in this one, and when that was measured.
    async fn lag(&self, _: &Aws, _: &RegionId, _: Timestamp) -> Result<Option<(Duration, Timestamp)>, ReadError> {
        Ok(None)
    }

    /// The number of its items in another region, and here.
    async fn count(&self, _: &Aws, _: &RegionId) -> Result<(u64, u64), ReadError> {
        Err(ReadError::NotFound(format!("{} has no items", Self::KEY)))
    }

    /// The resource that a check of kind `aws-status` asks about in a region.
    fn status(&self, _: &RegionId) -> Option<AwsResource> {
        None
    }

    /// Extra advice that `meshctl doctor` gives after a successful check.
    fn advice(_: &Deed<Self, Self::Does>, _subject: &str, _read_back: &str) -> Option<Finding> {
        None
    }
}

/// A resource whose status a check of kind `aws-status` reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AwsResource {
    Rds {
        instance: String,
    },
    /// Without a managed node group: the cluster alone.
    Eks {
        cluster: String,
        node_group: Option<String>,
    },
    Ecs {
        cluster: String,
        service: String,
    },
    Msk {
        cluster: String,
    },
}

/// The settings from which the clients of all kinds are built.
pub(crate) struct Aws {
    config: SdkConfig,
    region: RegionId,
    call_timeout: Duration,
    metric_period_s: u32,
    /// It keeps the connections to clusters.
    pub(crate) kubernetes: eks::pods::Api,
}

macro_rules! kinds {
    ($( $Kind:ident in $module:ident ),+ $(,)?) => {
        $( pub(crate) mod $module; )+

        pub(crate) fn status(resource: &Declared, region: &RegionId) -> Option<AwsResource> {
            match resource { $( Declared::$Kind(resource) => Provided::status(resource, region), )+ }
        }

        pub(crate) fn advice(act: &Act, subject: &str, read_back: &str) -> Option<Finding> {
            match act {
                $( Act::$Kind(deed) => <mesh_core::kinds::$module::$Kind as Provided>::advice(deed, subject, read_back), )+
            }
        }

        impl Aws {
            pub(crate) async fn observe(&self, job: &Job, act: &Act, accepted: Option<&str>) -> Observation {
                let seen = match act {
                    $( Act::$Kind(deed) => {
                        <mesh_core::kinds::$module::$Kind as Provided>::observe(self, job, deed, accepted).await
                    } )+
                };
                seen.unwrap_or_else(Observation::from)
            }

            pub(crate) async fn call(&self, job: &Job, act: &Act, before: &str) -> CallResult {
                match act {
                    $( Act::$Kind(deed) => {
                        <mesh_core::kinds::$module::$Kind as Provided>::call(self, job, deed, before).await
                    } )+
                }
            }

            pub(crate) async fn lag(
                &self,
                resource: &Declared,
                region: &RegionId,
                now: Timestamp,
            ) -> Result<Option<(Duration, Timestamp)>, ReadError> {
                match resource {
                    $( Declared::$Kind(resource) => Provided::lag(resource, self, region, now).await, )+
                }
            }

            pub(crate) async fn count(&self, resource: &Declared, from: &RegionId) -> Result<(u64, u64), ReadError> {
                match resource { $( Declared::$Kind(resource) => Provided::count(resource, self, from).await, )+ }
            }

            /// For each kind its key, and the call that lists what is here.
            pub(crate) fn discover(&self) -> Vec<(&'static str, BoxFuture<'_, Result<Listed<Thing>, ReadError>>)> {
                vec![$( (
                    mesh_core::kinds::$module::$Kind::KEY,
                    <mesh_core::kinds::$module::$Kind as Provided>::discover(self).boxed(),
                ), )+]
            }
        }
    };
}

kinds! {
    DynamodbGlobalTable in dynamodb,
    Eks in eks,
    Ecs in ecs,
    Msk in msk,
    Aurora in aurora,
    Elasticache in elasticache,
    AutoScaling in auto_scaling,
    LambdaEventSource in lambda,
}

impl Aws {
    pub(crate) fn new(config: &SdkConfig, region: &RegionId, call_timeout: Duration, metric_period_s: u32) -> Self {
        let kubernetes = eks::pods::Api::new(Eks::new(config), Bearer::new(config, region), call_timeout);
        Self { config: config.clone(), region: region.clone(), call_timeout, metric_period_s, kubernetes }
    }

    /// The configuration for clients of `region`. Another region may be down, so it gets short deadlines.
    fn config(&self, region: &RegionId) -> SdkConfig {
        if *region == self.region { self.config.clone() } else { elsewhere(&self.config, region, self.call_timeout) }
    }

    fn cloudwatch(&self, region: &RegionId) -> CloudWatch {
        CloudWatch::new(&self.config(region), self.metric_period_s)
    }

    /// The period of the metrics that AWS itself publishes.
    fn metric_period(&self) -> Duration {
        Duration::from_secs(u64::from(self.metric_period_s))
    }
}

pub(crate) fn no_call(job: &Job) -> CallResult {
    CallResult::Rejected { reason: format!("{} changes nothing, so it has no call", job.action.name()) }
}

/// Parses the read-back of a step.
fn recorded<T: for<'a> Deserialize<'a>>(job: &Job, step: Option<&StepId>) -> Option<T> {
    serde_json::from_str(job.evidence.get(step?)?).ok()
}

/// The name of the check that recorded the state that an undo restores, for messages.
fn as_of<R, D>(deed: &Deed<R, D>) -> &str {
    deed.as_of.as_ref().map_or("the look", StepId::as_str)
}

/// The error if the manifest names no resource for a step's region. No valid plan has such a step.
fn unnamed(what: &str, region: &RegionId) -> ReadError {
    ReadError::NotFound(format!("the manifest names no {what} in {region}"))
}

/// The read-back of step `other` for the same resource, as seen from step `own` or its undo. Step ids are
/// `<name>-<resource>`.
fn evidence<T: for<'a> Deserialize<'a>>(job: &Job, own: &str, other: &str) -> Option<T> {
    let resource = job.step.as_str().strip_prefix(own)?;
    recorded(job, StepId::new(format!("{other}{resource}")).ok().as_ref())
}

/// Ready, unless a call of this intent was accepted: then its effect is on the way.
fn ready(before: &serde_json::Value, accepted: bool) -> Observation {
    match accepted {
        true => pending("accepted, and not to be seen yet"),
        false => Observation::Ready { before: before.to_string() },
    }
}

fn satisfied(read_back: &serde_json::Value) -> Observation {
    Observation::Satisfied { read_back: read_back.to_string() }
}

fn pending(note: impl Into<String>) -> Observation {
    Observation::Pending { note: note.into() }
}

fn blocked(reason: impl Into<String>) -> Observation {
    Observation::Blocked { reason: reason.into() }
}
