//! All access to external systems, behind [`Provider`]. This crate makes no decisions: it observes and it calls.
//!
//! `aws/` speaks to AWS, one file per service, and hands out plain values. Beside it, one module for each kind of
//! resource turns those values into an [`Observation`] and a job into one call.

#![cfg_attr(test, allow(clippy::wildcard_enum_match_arm, reason = "a test expects few variants"))]

use async_trait::async_trait;
use mesh_core::plan::job::{CallResult, Job, Observation};

mod allow;
mod aws;
pub mod aws_events;
mod clients;
mod clock;
mod config;
mod count;
pub mod dns;
mod exchange;
pub mod hook;
mod images;
mod kinds;
pub mod mesh_dns;
mod names;
mod outlets;
pub mod permit;
mod postgres;
pub mod probe;
mod process;
pub mod program;
mod providers;
mod rds;
mod read_back;
#[doc(hidden)]
pub mod readers;
mod resolvers;
pub mod rfc2136;
mod route53;
mod sns;
mod survey;
#[cfg(test)]
mod test_jobs;
mod trouble;
mod verify;
mod zone;

pub use aws::sts::Caller;
pub use aws_events::{AwsEventsConfig, AwsInbox, Inbox};
pub use config::{AwsConfig, ProvidersConfig, SetupError, Supervisor};
pub use count::Count;
pub use dns::Resolver;
pub use postgres::PostgresConfig;
pub use postgres::probe::{ReplicaSeen, ServerSeen};
pub use providers::Providers;
pub use survey::{Surveyor, Surveys};

/// Carries out some kinds of action for an agent.
///
/// `observe` never changes anything. `call` sends exactly one mutating request, without retries of its own, and
/// classifies how it ended; a timeout or a connection lost after sending is [`CallResult::Unknown`].
#[async_trait]
pub trait Provider: Send + Sync {
    /// Looks at the thing that `job` acts on. `accepted` is the reference of this intent's own accepted call, if it
    /// is known (a change id, a message id).
    async fn observe(&self, job: &Job, accepted: Option<&str>) -> Observation;

    /// Sends the call. `before` is what [`Observation::Ready`] held.
    async fn call(&self, job: &Job, before: &str) -> CallResult;
}
