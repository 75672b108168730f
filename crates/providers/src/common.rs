//! The steps and probes that belong to no kind of resource: notifications, hooks, programs, verification.

use std::time::Duration;

use mesh_core::model::ids::RegionId;
use mesh_core::plan::Action;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_provider_api::probe::ProbeRequest;

use crate::aws::sns::Sns;
use crate::clock::unix_now;
use crate::dns::Resolver;
use crate::hook::Hooks;
use crate::kind::{ProviderContext, no_call};
use crate::probe::Prober;
use crate::probe_error::ProbeError;
use crate::program::Programs;
use crate::receivers::Receivers;
use crate::sns::SnsNotifier;
use crate::{clients, resolvers, verify};

pub mod fences;

pub struct CommonProvider {
    region: RegionId,
    call_timeout: Duration,
    prober: Prober,
    resolver: Resolver,
    notifications: SnsNotifier,
    receivers: Receivers,
    hooks: Hooks,
    programs: Programs,
}

impl CommonProvider {
    pub fn new(ProviderContext { config, aws, resolver }: &ProviderContext) -> Self {
        let prober = Prober::new(config, aws.config.clone(), resolver.clone());
        Self {
            region: config.region.clone(),
            call_timeout: aws.call_timeout,
            resolver: resolver.clone(),
            notifications: SnsNotifier::new(Sns::new(&aws.config), config.region.clone()),
            receivers: Receivers::new(prober.dialer().clone(), aws.call_timeout),
            hooks: Hooks(config.hooks.clone()),
            programs: Programs::new(config),
            prober,
        }
    }

    /// Runs a probe that names no resource, and returns its latency.
    pub async fn probe(
        &self,
        request: &ProbeRequest,
        region: &RegionId,
        timeout: Duration,
    ) -> Result<Duration, ProbeError> {
        self.prober.probe(request, region, timeout, unix_now()).await
    }

    /// Why this agent may not execute `job`, if so: databases, clusters, tables and topics are reached with its own
    /// region's role.
    pub fn placement_error(&self, job: &Job) -> Option<String> {
        let is_local = match &job.action {
            Action::Resource(step) => step.properties().any_region || job.region == self.region,
            Action::HookFence { .. }
            | Action::HookUnfence { .. }
            | Action::RunProgram { .. }
            | Action::AwaitDnsPropagation { .. }
            | Action::SnsNotify { .. } => job.region == self.region,
            Action::Grant
            | Action::Wait { .. }
            | Action::Approve { .. }
            | Action::ChildRun { .. }
            | Action::Preflight => {
                return Some(format!("a {} is committed by the coordinators; no agent executes it", job.action.name()));
            }
            Action::Notify { .. } | Action::AwaitClientDrain { .. } | Action::HttpVerify { .. } => true,
        };
        (!is_local).then(|| format!("the step is for {}, and this agent acts in {}", job.region, self.region))
    }

    pub async fn observe(&self, job: &Job, accepted: Option<&str>) -> ResourceObservation {
        match &job.action {
            Action::SnsNotify { .. } => self.notifications.observe(job, accepted, unix_now()).await,
            Action::Notify { .. } => self.receivers.observe(job, accepted).await,
            Action::HttpVerify { url, expect_status, body_contains, consecutive } => {
                let request = verify::VerifyRequest {
                    url,
                    expect_status: *expect_status,
                    body_contains: body_contains.as_deref(),
                    consecutive: *consecutive,
                };
                verify::observe(job, &request, self.call_timeout, self.prober.dialer()).await
            }
            Action::AwaitClientDrain { from, balancers, percent } => {
                clients::observe(&self.prober.cloudwatch_of(from), from, balancers, *percent, unix_now()).await
            }
            Action::AwaitDnsPropagation { names } => resolvers::observe(&self.resolver, names).await,
            Action::HookFence { .. } | Action::HookUnfence { .. } => self.hooks.observe(job).await,
            Action::RunProgram { program } => self.programs.observe(job, program, accepted).await,
            Action::Resource(_) => {
                ResourceObservation::blocked(format!("no provider is registered for {}", job.action.name()))
            }
            Action::Grant
            | Action::Wait { .. }
            | Action::Approve { .. }
            | Action::ChildRun { .. }
            | Action::Preflight => {
                ResourceObservation::blocked(format!("a {} is committed, not executed", job.action.name()))
            }
        }
    }

    pub async fn call(&self, job: &Job) -> CallResult {
        match &job.action {
            Action::SnsNotify { .. } => self.notifications.call(job).await,
            Action::Notify { .. } => self.receivers.call(job).await,
            Action::HookFence { .. } | Action::HookUnfence { .. } => self.hooks.call(job).await,
            Action::RunProgram { program } => self.programs.call(job, program).await,
            Action::AwaitClientDrain { .. }
            | Action::AwaitDnsPropagation { .. }
            | Action::HttpVerify { .. }
            | Action::Wait { .. }
            | Action::Approve { .. }
            | Action::ChildRun { .. }
            | Action::Preflight
            | Action::Grant
            | Action::Resource(_) => no_call(job),
        }
    }
}
