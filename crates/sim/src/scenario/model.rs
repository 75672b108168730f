//! A timing model of providers other than PostgreSQL: each call takes effect after an assumed duration. There is no
//! throttling, no external edit and no refusal.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::kinds::dns::DnsStep;
use mesh_core::kinds::rds::{RdsStep, SecurityGroupPurpose};
use mesh_core::kinds::{ResourceStep, eks};
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::plan::{Action, StepRole};

use crate::cloud::{PROMOTION_MAX, PROMOTION_MIN};
use crate::event::{Call, Event};
use crate::net::{Component, Endpoint};
use crate::world::World;
use crate::{MILLI, MINUTE, Micros, SECOND};

/// Where Route 53 is changed (AWS, "Fault isolation boundaries").
const ROUTE53_REGION: &str = "us-east-1";
const TIMEOUT: Micros = 5 * SECOND;
/// Points of ReplicaLag are a minute apart, each dated by the beginning of its minute.
const MEASURED_EVERY: Micros = MINUTE;

/// When each call takes effect, by the key of its effect.
#[derive(Debug, Default)]
pub struct Provider(BTreeMap<String, Micros>);

const fn workload(region: usize) -> Endpoint {
    Endpoint { region, component: Component::Workload }
}

fn satisfied() -> ResourceObservation {
    ResourceObservation::Satisfied { read_back: "{}".to_owned() }
}

fn pending(note: &str) -> ResourceObservation {
    ResourceObservation::Pending { note: note.to_owned() }
}

impl World {
    /// What the provider shows, and how long the check takes; nothing, if another part of the model has it.
    pub fn observe_provider(&mut self, agent: usize, job: &Job) -> Option<(ResourceObservation, Micros)> {
        if matches!(job.action, Action::Resource(ResourceStep::Postgresql(_))) {
            return None;
        }
        self.config.input.as_ref()?;
        if !self.is_provider_available(agent, job) {
            return Some((ResourceObservation::Unreadable { reason: "no answer".to_owned() }, TIMEOUT));
        }
        let elapsed = self.provider_latency(job);
        Some((self.provider_state(job), elapsed))
    }

    fn provider_state(&mut self, job: &Job) -> ResourceObservation {
        let region = self.names.region(&job.region);
        let server = &self.cloud.servers[region];
        match &job.action {
            Action::Resource(ResourceStep::Rds(RdsStep::CheckReplica { standalone_ok, .. }))
                if server.primary && !standalone_ok =>
            {
                ResourceObservation::blocked("it is not a replica")
            }
            action if action.is_promotion() && server.primary => satisfied(),
            action if action.is_promotion() && server.promoting => pending("it is being promoted"),
            action if action.role() == StepRole::CatchUp && !self.is_source_reachable(region) => {
                pending("its source does not answer")
            }
            action if action.role() == StepRole::CatchUp => self.observe_wait(job, 1),
            Action::HttpVerify { consecutive, .. } => self.observe_wait(job, u64::from(*consecutive)),
            // Nobody is called.
            Action::Resource(ResourceStep::Dns(DnsStep::HealthRoutingSwitch { .. })) => self.observe_wait(job, 1),
            action if action.mutates() => self.observe_mutation(job, region),
            _ => satisfied(),
        }
    }

    /// Observes a step whose duration counts from its first observation.
    fn observe_wait(&mut self, job: &Job, times: u64) -> ResourceObservation {
        if !self.cloud.provider.0.contains_key(&job.key) {
            let at = self.now + self.action_duration(&job.action) * times;
            self.cloud.provider.0.insert(job.key.clone(), at);
        }
        if self.cloud.provider.0[&job.key] > self.now { pending("not yet") } else { satisfied() }
    }

    fn observe_mutation(&mut self, job: &Job, region: usize) -> ResourceObservation {
        match self.cloud.provider.0.get(&job.key) {
            None => ResourceObservation::Ready { before: "{}".to_owned() },
            Some(at) if *at > self.now => pending("not yet"),
            Some(_) => {
                self.apply_mutation(&job.action, region);
                satisfied()
            }
        }
    }

    fn apply_mutation(&mut self, action: &Action, region: usize) {
        use SecurityGroupPurpose::{Fence, FencePrimary, Unfence};
        match action {
            Action::Resource(ResourceStep::Rds(RdsStep::SetSecurityGroups { purpose: Fence, .. }))
            | Action::HookFence { .. } => {
                self.cloud.servers[region].fenced = true;
            }
            Action::Resource(ResourceStep::Rds(RdsStep::SetSecurityGroups { purpose: FencePrimary, .. })) => {
                self.cloud.servers[region].fenced |= self.cloud.servers[region].primary;
            }
            Action::Resource(ResourceStep::Rds(RdsStep::SetSecurityGroups { purpose: Unfence, .. }))
            | Action::HookUnfence { .. } => {
                self.cloud.servers[region].fenced = false;
                self.check_writers("a server was unfenced");
            }
            Action::Resource(step @ ResourceStep::Aurora(_)) => match step.role() {
                StepRole::Fence => self.cloud.servers[region].fenced = true,
                StepRole::Unfence => {
                    self.cloud.servers[region].fenced = false;
                    self.check_writers("a server was unfenced");
                }
                _ => {}
            },
            _ => {}
        }
    }

    /// The old primary lives and reaches the replica.
    fn is_source_reachable(&self, replica: usize) -> bool {
        let servers = self.cloud.servers.iter().enumerate();
        let mut sources = servers.filter(|(region, server)| *region != replica && server.primary);
        sources.any(|(region, server)| server.down == 0 && self.net.is_connected(workload(region), workload(replica)))
    }

    fn is_provider_available(&self, agent: usize, job: &Job) -> bool {
        let available = self.config.input.as_ref().is_none_or(|input| input.assumptions.route53_available);
        if available
            || !matches!(
                job.action,
                Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { .. } | DnsStep::Route53Check { .. }))
            )
        {
            return true;
        }
        let Some(control_plane) = self.names.regions.iter().position(|region| region.as_str() == ROUTE53_REGION) else {
            return true;
        };
        let down = self.cloud.servers.get(control_plane).is_some_and(|server| server.down > 0);
        !down && self.net.is_connected(Self::agents_of(self.agents[agent].region), workload(control_plane))
    }

    /// The latency of one provider call or observation.
    pub fn provider_latency(&mut self, job: &Job) -> Micros {
        let Some(input) =
            self.config.input.as_ref().filter(|_| !matches!(job.action, Action::Resource(ResourceStep::Postgresql(_))))
        else {
            return 0;
        };
        input.assumptions.range("provider-call").sample(&mut self.rng)
    }

    pub fn promotion_duration(&mut self) -> Micros {
        match &self.config.input {
            Some(input) => input.assumptions.range("postgresql-promotion").sample(&mut self.rng),
            None => self.rng.between(PROMOTION_MIN, PROMOTION_MAX) * MILLI,
        }
    }

    /// From a call, or the first observation, until the provider reports completion.
    fn action_duration(&mut self, action: &Action) -> Micros {
        let Some(input) = &self.config.input else { return 0 };
        let name = match action {
            Action::Resource(ResourceStep::Rds(RdsStep::Promote { .. })) => "rds-promotion",
            Action::Resource(ResourceStep::Rds(RdsStep::SetSecurityGroups { .. })) => "rds-change",
            Action::Resource(ResourceStep::Rds(RdsStep::Reboot { .. })) => "rds-reboot",
            Action::Resource(ResourceStep::Rds(RdsStep::AwaitCaughtUp { .. })) => "rds-caught-up",
            Action::Resource(ResourceStep::Eks(params)) => match params.step {
                eks::EksStep::ScaleNodes | eks::EksStep::RestoreNodes => "eks-nodes",
                eks::EksStep::ScalePods | eks::EksStep::RestorePods => "kubernetes-pods",
                eks::EksStep::CheckNodes | eks::EksStep::CheckPods => "provider-call",
            },
            Action::Resource(ResourceStep::Dns(
                DnsStep::Route53Replace { .. } | DnsStep::Route53CreateToken { .. },
            )) => "route53-insync",
            Action::Resource(ResourceStep::Dns(DnsStep::HealthRoutingSwitch { .. })) => "health-checks",
            Action::HttpVerify { .. } => "verification",
            Action::HookFence { .. } | Action::HookUnfence { .. } => "hook",
            Action::Resource(step) if step.properties().managed_switchover => match step.role() {
                StepRole::Fence | StepRole::Promote | StepRole::Unfence => "provider-switchover",
                StepRole::Capacity => "ecs-tasks",
                _ => "provider-call",
            },
            _ => "provider-call",
        };
        input.assumptions.range(name).sample(&mut self.rng)
    }

    pub fn apply_provider_call(&mut self, call: &Call) {
        let (job, region) = (&call.job, self.names.region(&call.job.region));
        let elapsed = self.action_duration(&job.action);
        let server = &mut self.cloud.servers[region];
        if !job.action.is_promotion() {
            self.cloud.provider.0.entry(job.key.clone()).or_insert(self.now + elapsed);
        } else if !server.primary && !server.promoting {
            server.promoting = true;
            self.after(elapsed, Event::Promoted { region, generation: job.token.generation });
        }
        if !call.reply_lost {
            let latency = self.provider_latency(job);
            self.reply_to_call(call, latency, CallResult::Accepted { reference: String::new() });
        }
    }

    /// How far a replica was behind, and how old that is.
    pub fn lag_of(&self, region: usize, now: Micros) -> Option<(Duration, Duration)> {
        let Some(input) = &self.config.input else {
            return Some((self.cloud.lag(region, now)?, Duration::ZERO));
        };
        if self.cloud.servers[region].primary {
            return None;
        }
        let lag = Duration::from_micros(self.config.lag);
        if !input.is_rds {
            return self.is_source_reachable(region).then_some((lag, Duration::ZERO));
        }
        let late = input.assumptions.range("cloudwatch-late").from + self.config.week_offset % MEASURED_EVERY;
        let age =
            late.min(input.assumptions.range("cloudwatch-late").to) + (now + self.config.week_offset) % MEASURED_EVERY;
        Some((lag, Duration::from_micros(age)))
    }
}
