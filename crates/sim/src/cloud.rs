//! What the mesh acts on: a database server in each region that has a workload, and a proxy on the writers' way to it that
//! asks the lease endpoint of its own region's agents.

use std::collections::VecDeque;
use std::time::Duration;

use mesh_core::kinds::postgres::{PostgresInstance, PostgresStep};
use mesh_core::model::ids::Generation;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::plan::{Action, ResourceStep};

use crate::config::AGENTS_PER_REGION;
use crate::event::{Call, Event};
use crate::fault::CrashPoint;
use crate::net::{Component, Endpoint};
use crate::plant::Bug;
use crate::rng::Rng;
use crate::scenario::Provider;
use crate::world::World;
use crate::{MILLI, Micros, SECOND};

/// The interval at which the proxy asks.
const PROXY_POLL_INTERVAL: Micros = SECOND;
pub const PROMOTION_MIN: u64 = 300;
pub const PROMOTION_MAX: u64 = 4_000;
/// Measurements of lag that are computed later are at most this many writes old.
const WRITES_MAX: usize = 128;
/// The minimum duration of a check of a server.
const OBSERVE_LATENCY: Micros = 5 * MILLI;

#[derive(Clone, Debug)]
pub struct Server {
    pub primary: bool,
    pub fenced: bool,
    pub timeline: u64,
    pub promoting: bool,
    /// Health probes that its faults met.
    pub fault_hits: u64,
    /// The newest generation that changed anything here.
    pub last_generation: Generation,
    /// Writes that it has: the time of the last, as replication carries it.
    pub last_write: Micros,
    /// Of what was written elsewhere, up to when it had all when it was promoted.
    pub replicated_until: Option<Micros>,
    /// Since when it has them: the last few times.
    writes: VecDeque<(Micros, Micros)>,
    /// Crowds of clients that hold connections to its region's lease endpoints open.
    pub clients: u32,
    /// Down as a whole.
    pub down: u32,
    /// Checks that fail, per thousand.
    pub failure_rate: u64,
    /// Answers are late by up to this.
    pub max_delay: Micros,
    pub proxy_open: bool,
    /// When the proxy blocks writes, unless a lease endpoint permits them first.
    blocks_at: Option<Micros>,
}

impl Server {
    /// No fault changes how it answers.
    pub const fn is_fault_free(&self) -> bool {
        self.down == 0 && self.failure_rate == 0 && self.max_delay == 0
    }

    fn write(&mut self, now: Micros, last_write: Micros) {
        if last_write <= self.last_write {
            return;
        }
        self.last_write = last_write;
        if self.writes.len() >= WRITES_MAX {
            self.writes.pop_front();
        }
        self.writes.push_back((now, last_write));
    }

    fn last_write_at(&self, at: Micros) -> Micros {
        if self.writes.back().is_none_or(|(since, _)| *since <= at) {
            return self.last_write;
        }
        let entry = self.writes.iter().rev().find(|(since, _)| *since <= at);
        entry.or(self.writes.front()).map_or(0, |(_, last_write)| *last_write)
    }
}

pub struct Cloud {
    pub servers: Vec<Server>,
    /// Replies that are lost, per thousand.
    pub replies_lost: u64,
    /// Calls that are late, per thousand.
    pub calls_late: u64,
    /// Calls and reads that end with a provider error, per thousand.
    pub errors: u64,
    pub provider: Provider,
}

impl Cloud {
    pub fn new(workloads: usize) -> Self {
        let server = |at: usize| Server {
            primary: at == 0,
            fenced: false,
            timeline: 1,
            promoting: false,
            fault_hits: 0,
            last_generation: Generation(0),
            last_write: 0,
            replicated_until: None,
            writes: VecDeque::new(),
            clients: 0,
            down: 0,
            failure_rate: 0,
            max_delay: 0,
            proxy_open: false,
            blocks_at: None,
        };
        let servers = (0..workloads).map(server).collect();
        Self { servers, replies_lost: 0, calls_late: 0, errors: 0, provider: Provider::default() }
    }

    /// Does the workload answer a health probe, and how late?
    pub fn response_time(&mut self, region: usize, rng: &mut Rng) -> Option<Micros> {
        let server = &mut self.servers[region];
        if server.down > 0 || rng.per_mille(server.failure_rate) {
            server.fault_hits += 1;
            return None;
        }
        if server.max_delay == 0 {
            return Some(MILLI);
        }
        server.fault_hits += 1;
        Some(rng.below(server.max_delay))
    }

    pub fn lag_response_time(&self, region: usize) -> Option<Micros> {
        let server = &self.servers[region];
        (!server.primary && server.down == 0).then_some(MILLI)
    }

    /// How far the replica is behind, while it streams.
    pub fn lag(&self, region: usize, now: Micros) -> Option<Duration> {
        let server = &self.servers[region];
        (!server.primary).then(|| Duration::from_micros(now.saturating_sub(server.last_write_at(now))))
    }

    pub fn primary_writes(&self, region: usize) -> bool {
        let server = &self.servers[region];
        server.primary && !server.fenced && server.down == 0 && server.proxy_open
    }
}

/// The region of a host name such as `pg0.example.com`.
fn host(name: &str) -> usize {
    name[2..3].parse().expect("the manifest numbers them")
}

const fn workload(region: usize) -> Endpoint {
    Endpoint { region, component: Component::Workload }
}

impl World {
    /// The proxy of a region asks whether it may let writers through; writes reach the replicas.
    pub fn poll_lease_endpoint(&mut self, region: usize) {
        let jitter = self.rng.below(PROXY_POLL_INTERVAL / 5);
        self.after(PROXY_POLL_INTERVAL + jitter, Event::Proxy { region });
        self.replicate_writes(region);
        let mut agents = region * AGENTS_PER_REGION..(region + 1) * AGENTS_PER_REGION;
        let allowed = !self.config.is_gated() || agents.any(|agent| self.endpoint_allows(agent));
        let reaction = self.config.slowest_reaction_s() * SECOND;
        let now = self.now;
        let server = &mut self.cloud.servers[region];
        if allowed {
            server.blocks_at = None;
            if !server.proxy_open {
                server.proxy_open = true;
                self.check_writers("a proxy opened");
            }
            return;
        }
        if !server.proxy_open {
            return;
        }
        // It was allowed up to the question before: within the reaction from there it is shut.
        let blocks_at = *server.blocks_at.get_or_insert((now + reaction).saturating_sub(2 * PROXY_POLL_INTERVAL));
        if now >= blocks_at {
            server.proxy_open = false;
            server.blocks_at = None;
            self.check_denial_of_service(region);
        }
    }

    /// The current response of an agent's lease endpoint; none if the agent is paused.
    fn endpoint_allows(&self, agent: usize) -> bool {
        let is_saturated = self.cloud.servers[self.agents[agent].region].clients > 0;
        !(is_saturated && self.bug(Bug::EndpointWithoutBounds)) && self.permits_writes(agent)
    }

    /// It would permit writes for any client that gets a response.
    pub fn permits_writes(&self, agent: usize) -> bool {
        let state = &self.agents[agent];
        let is_reachable = self.net.is_connected(Self::agents_of(state.region), workload(state.region));
        state.alive && !state.paused && is_reachable && self.lease_of(agent).is_some()
    }

    pub fn agents_in(&self, region: usize) -> Vec<usize> {
        (0..self.agents.len()).filter(|agent| self.agents[*agent].region == region).collect()
    }

    fn replicate_writes(&mut self, from: usize) {
        let (now, writes) = (self.now, self.cloud.primary_writes(from));
        if !self.cloud.servers[from].primary || self.cloud.servers[from].down > 0 {
            return;
        }
        if writes {
            self.cloud.servers[from].write(now, now);
        }
        let (last_write, timeline) = (self.cloud.servers[from].last_write, self.cloud.servers[from].timeline);
        for to in 0..self.cloud.servers.len() {
            let is_reachable = self.net.try_connect(workload(from), workload(to));
            let server = &mut self.cloud.servers[to];
            if is_reachable && !server.primary && server.timeline <= timeline {
                server.write(now, last_write.min(now.saturating_sub(self.config.lag)));
            }
        }
    }

    /// What the provider shows, and how long the check takes.
    pub fn observe(&mut self, agent: usize, job: &Job, _accepted: bool) -> (ResourceObservation, Micros) {
        let region = self.names.region(&job.region);
        let from = Self::agents_of(self.agents[agent].region);
        let elapsed = self.net.round_trip(from, workload(region), 5 * SECOND, &mut self.rng);
        let unreadable = |reason: &str| ResourceObservation::Unreadable { reason: reason.to_owned() };
        let Some(elapsed) = elapsed else { return (unreadable("no answer"), 5 * SECOND) };
        let elapsed = elapsed + OBSERVE_LATENCY;
        if self.rng.per_mille(self.cloud.errors) {
            self.counts.provider_errors += 1;
            return (unreadable("throttled"), elapsed);
        }
        if self.cloud.servers[region].down > 0 {
            return (unreadable("refused"), elapsed);
        }
        self.replicate_all();
        let server = &self.cloud.servers[region];
        let satisfied = |read_back: String| ResourceObservation::Satisfied { read_back };
        let ready = || ResourceObservation::Ready { before: "{}".to_owned() };
        let observation = match &job.action {
            Action::Resource(ResourceStep::Postgresql(PostgresStep::CheckReplica { promoted_ok, .. }))
                if server.primary && !promoted_ok && !self.bug(Bug::ReplicaUnlooked) =>
            {
                ResourceObservation::blocked("it is a primary")
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::CheckReplica { .. })) => {
                satisfied(format!("{{\"timeline\":{}}}", server.timeline))
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence { .. })) if server.fenced => {
                satisfied(format!("{{\"written\":{}}}", server.last_write))
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence { .. })) => ready(),
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Unfence { .. })) if !server.fenced => {
                satisfied("{}".to_owned())
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Unfence { .. })) => ready(),
            Action::Resource(ResourceStep::Postgresql(PostgresStep::AwaitLag { source, lag_max, .. })) => {
                self.observe_lag(region, source, *lag_max)
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::AwaitCaughtUp { .. }))
                if self.bug(Bug::CaughtUpUnasked) =>
            {
                satisfied("{}".to_owned())
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::AwaitCaughtUp { .. })) => {
                let last = self.cloud.servers.iter().filter(|other| other.primary).map(|other| other.last_write).max();
                if last.is_none_or(|last| server.last_write >= last) {
                    satisfied("{}".to_owned())
                } else {
                    ResourceObservation::Pending { note: "behind".to_owned() }
                }
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Rejoin { .. }))
                if server.fenced && self.bug(Bug::ClosedIsRebuilt) =>
            {
                satisfied("{}".to_owned())
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Rejoin { source, .. })) => {
                self.observe_rejoin(region, source)
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote { .. })) if server.primary => {
                satisfied(format!("{{\"timeline\":{}}}", server.timeline))
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote { .. }))
                if server.promoting && self.bug(Bug::PromotingIsDone) =>
            {
                satisfied("{}".to_owned())
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote { .. })) if server.promoting => {
                ResourceObservation::Pending { note: "promoting".to_owned() }
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote { .. })) => ready(),
            // The model has no hosts, buffers or sessions.
            Action::Resource(ResourceStep::Postgresql(
                PostgresStep::CheckHost { .. } | PostgresStep::Checkpoint { .. } | PostgresStep::Clients { .. },
            )) => satisfied("{}".to_owned()),
            other => panic!("the model has no {}", other.name()),
        };
        (observation, elapsed)
    }

    /// Is the replica near enough to its source, and does it stream?
    fn observe_lag(&self, region: usize, source: &PostgresInstance, lag_max: Duration) -> ResourceObservation {
        let from = host(&source.host);
        let (upstream, server) = (&self.cloud.servers[from], &self.cloud.servers[region]);
        let streams = upstream.primary
            && upstream.down == 0
            && !server.primary
            && server.timeline <= upstream.timeline
            && self.net.is_connected(workload(from), workload(region));
        let behind = Duration::from_micros(upstream.last_write.saturating_sub(server.last_write));
        match streams && behind <= lag_max {
            true => ResourceObservation::Satisfied { read_back: "{}".to_owned() },
            false => ResourceObservation::Pending { note: "behind".to_owned() },
        }
    }

    fn observe_rejoin(&self, region: usize, source: &PostgresInstance) -> ResourceObservation {
        let (upstream, server) = (&self.cloud.servers[host(&source.host)], &self.cloud.servers[region]);
        if !upstream.primary || upstream.timeline < server.timeline {
            return ResourceObservation::blocked("the source is not a primary, or is an older one");
        }
        match !server.primary && server.timeline == upstream.timeline {
            true => ResourceObservation::Satisfied { read_back: "{}".to_owned() },
            false => ResourceObservation::Ready { before: "{}".to_owned() },
        }
    }

    /// A base backup: what the source has.
    fn rejoin(&mut self, region: usize, source: &str) {
        let Server { timeline, last_write, .. } = self.cloud.servers[host(source)];
        let now = self.now;
        let server = &mut self.cloud.servers[region];
        (server.primary, server.fenced, server.promoting) = (false, false, false);
        (server.timeline, server.last_write) = (timeline, 0);
        server.write(now, last_write);
    }

    fn replicate_all(&mut self) {
        for region in 0..self.cloud.servers.len() {
            self.replicate_writes(region);
        }
    }

    /// How long a call is in flight, if it arrives at all; and is its reply lost?
    pub fn sample_call_delivery(&mut self, agent: usize, job: &Job) -> (Option<Micros>, bool) {
        let region = self.names.region(&job.region);
        let from = Self::agents_of(self.agents[agent].region);
        let Some(elapsed) = self.net.round_trip(from, workload(region), 2 * SECOND, &mut self.rng) else {
            return (None, true);
        };
        let lost = self.rng.per_mille(self.cloud.replies_lost);
        self.counts.replies_lost += u64::from(lost);
        if self.rng.per_mille(self.cloud.calls_late) {
            self.counts.calls_late += 1;
            let longest = if self.rng.per_mille(300) { 60 } else { 4 };
            return (Some(elapsed + self.rng.below(longest * SECOND)), lost);
        }
        (Some(elapsed), lost)
    }

    pub fn apply_call(&mut self, call: Call) {
        if !matches!(call.job.action, Action::Resource(ResourceStep::Postgresql(_))) {
            self.apply_external_call(call);
            return;
        }
        let region = self.names.region(&call.job.region);
        let expired = self.now > call.until && !self.bug(Bug::CallsNeverExpire);
        if expired || self.cloud.servers[region].down > 0 {
            return;
        }
        self.check_effect(&call, region);
        self.replicate_all();
        let server = &mut self.cloud.servers[region];
        let generation = call.job.token.generation;
        server.last_generation = server.last_generation.max(generation);
        match &call.job.action {
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence { .. })) => server.fenced = true,
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Unfence { .. })) => {
                server.fenced = false;
                self.check_writers("a server was unfenced");
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote { .. }))
                if !server.primary && !server.promoting =>
            {
                server.promoting = true;
                let key = call.job.key.clone();
                self.check_single_effect(&key, "a promotion began");
                let elapsed = self.promotion_duration();
                self.after(elapsed, Event::Promoted { region, generation });
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote { .. })) => {}
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Rejoin { source, .. })) => {
                self.rejoin(region, &source.host.clone())
            }
            other => panic!("the model has no call {}", other.name()),
        }
        if self.crashes_here(call.agent, CrashPoint::Applied) {
            return;
        }
        if !call.reply_lost {
            let (region_of, agents) = (workload(region), Self::agents_of(self.agents[call.agent].region));
            let latency = self.net.delay(region_of, agents, &mut self.rng);
            self.reply_to_call(&call, latency, CallResult::Accepted { reference: String::new() });
        }
    }

    pub fn reply_to_call(&mut self, call: &Call, latency: Micros, result: CallResult) {
        let (agent, epoch, seq) = (call.agent, call.epoch, call.job.token.intent);
        let number = self.agents[agent].tasks.get(&seq).map_or(0, super::agent::executor::Task::call_number);
        self.after(latency, Event::CallEnded { agent, epoch, seq, call: number, result: Box::new(result) });
    }

    pub fn finish_promotion(&mut self, region: usize, _generation: Generation) {
        self.check_missing_writes(region);
        self.check_lossless(region);
        self.check_second_fence(region);
        let newest = self.cloud.servers.iter().map(|server| server.timeline).max().unwrap_or_default();
        let server = &mut self.cloud.servers[region];
        server.replicated_until = Some(server.last_write);
        server.promoting = false;
        server.primary = true;
        server.fenced = false;
        server.timeline = newest + 1;
        self.counts.promotions += 1;
        self.check_writers("a server was promoted");
    }
}
