//! The steps and probes that belong to no kind of resource: notifications, hooks, programs, verification.

use std::time::Duration;

use mesh_core::model::ids::RegionId;
use mesh_core::plan::Action;
use mesh_core::plan::job::{CallResult, Job, Observation};
use mesh_provider_api::probe::Question;

use crate::aws::sns::Sns;
use crate::clock::unix_now;
use crate::dns::Resolver;
use crate::hook::Hooks;
use crate::kind::{Context, no_call};
use crate::outlets::Outlets;
use crate::probe::Asker;
use crate::program::Programs;
use crate::sns::Notices;
use crate::trouble::Trouble;
use crate::{clients, resolvers, verify};

pub mod fences;

pub struct Common {
    region: RegionId,
    call_timeout: Duration,
    asker: Asker,
    resolver: Resolver,
    notices: Notices,
    outlets: Outlets,
    hooks: Hooks,
    programs: Programs,
}

impl Common {
    pub fn new(Context { config, aws, resolver }: &Context) -> Self {
        let asker = Asker::new(config, aws.config.clone(), resolver.clone());
        Self {
            region: config.region.clone(),
            call_timeout: aws.call_timeout,
            resolver: resolver.clone(),
            notices: Notices::new(Sns::new(&aws.config), config.region.clone()),
            outlets: Outlets::new(asker.dialer().clone(), aws.call_timeout),
            hooks: Hooks(config.hooks.clone()),
            programs: Programs::new(config),
            asker,
        }
    }

    /// Runs a probe that names no resource, and returns its latency.
    pub async fn probe(&self, question: &Question, about: &RegionId, timeout: Duration) -> Result<Duration, Trouble> {
        self.asker.ask(question, about, timeout, unix_now()).await
    }

    /// Why this agent may not carry out `job`, if so: databases, clusters, tables and topics are reached with its own
    /// region's role.
    pub fn misplaced(&self, job: &Job) -> Option<String> {
        let here = match &job.action {
            Action::Resource(step) => step.properties().any_region || job.region == self.region,
            Action::HookFence { .. }
            | Action::HookUnfence { .. }
            | Action::RunProgram { .. }
            | Action::ResolversAnswer { .. }
            | Action::SnsNotify { .. } => job.region == self.region,
            Action::Grant
            | Action::Wait { .. }
            | Action::Approve { .. }
            | Action::OtherRun { .. }
            | Action::Rehearse => {
                return Some(format!(
                    "a {} is committed by the coordinators; no agent carries it out",
                    job.action.name()
                ));
            }
            Action::Notify { .. } | Action::ClientsLeave { .. } | Action::HttpVerify { .. } => true,
        };
        (!here).then(|| format!("the step is for {}, and this agent acts in {}", job.region, self.region))
    }

    pub async fn observe(&self, job: &Job, accepted: Option<&str>) -> Observation {
        match &job.action {
            Action::SnsNotify { .. } => self.notices.observe(job, accepted, unix_now()).await,
            Action::Notify { .. } => self.outlets.observe(job, accepted).await,
            Action::HttpVerify { url, expect_status, body_contains, consecutive } => {
                let question = verify::Question {
                    url,
                    expect_status: *expect_status,
                    body_contains: body_contains.as_deref(),
                    consecutive: *consecutive,
                };
                verify::observe(job, &question, self.call_timeout, self.asker.dialer()).await
            }
            Action::ClientsLeave { from, balancers, percent } => {
                clients::observe(&self.asker.cloudwatch_of(from), from, balancers, *percent, unix_now()).await
            }
            Action::ResolversAnswer { names } => resolvers::observe(&self.resolver, names).await,
            Action::HookFence { .. } | Action::HookUnfence { .. } => self.hooks.observe(job).await,
            Action::RunProgram { program } => self.programs.observe(job, program, accepted).await,
            Action::Resource(_) => Observation::blocked(format!("no provider is registered for {}", job.action.name())),
            Action::Grant
            | Action::Wait { .. }
            | Action::Approve { .. }
            | Action::OtherRun { .. }
            | Action::Rehearse => {
                Observation::blocked(format!("a {} is committed, not carried out", job.action.name()))
            }
        }
    }

    pub async fn call(&self, job: &Job) -> CallResult {
        match &job.action {
            Action::SnsNotify { .. } => self.notices.call(job).await,
            Action::Notify { .. } => self.outlets.call(job).await,
            Action::HookFence { .. } | Action::HookUnfence { .. } => self.hooks.call(job).await,
            Action::RunProgram { program } => self.programs.call(job, program).await,
            Action::ClientsLeave { .. }
            | Action::ResolversAnswer { .. }
            | Action::HttpVerify { .. }
            | Action::Wait { .. }
            | Action::Approve { .. }
            | Action::OtherRun { .. }
            | Action::Rehearse
            | Action::Grant
            | Action::Resource(_) => no_call(job),
        }
    }
}
