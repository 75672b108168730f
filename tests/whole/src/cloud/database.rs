//! A PostgreSQL server in each region that has a workload, and on the writers' way to it a proxy that asks its own region's
//! agents.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesh_core::kinds::postgres::PostgresStep;
use mesh_core::model::ids::RegionId;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::plan::{Action, ResourceStep};
use rand::Rng;
use rand::rngs::StdRng;

use crate::harness::{Harness, LeaseHolder, REGIONS, region};

/// The manifest's `reaction`: after the last yes so long at most.
const REACTION: Duration = Duration::from_millis(900);
/// The replica is behind the primary by this.
const LAG: Duration = Duration::from_millis(40);
const PROMOTION: std::ops::Range<u64> = 200..2_500;

#[derive(Clone, Debug)]
pub struct Server {
    pub primary: bool,
    pub fenced: bool,
    pub timeline: u64,
    promoted_at: Option<Duration>,
    /// How far it has what was written.
    written: Duration,
    /// When a lease endpoint last permitted its proxy to pass writes.
    allowed_at: Option<Duration>,
    pub proxy_open: bool,
}

/// What the checkers see of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerStatus {
    pub primary: bool,
    pub fenced: bool,
    pub timeline: u64,
    pub writes: bool,
    pub proxy_open: bool,
}

pub struct Databases(BTreeMap<RegionId, Server>);

impl Default for Databases {
    fn default() -> Self {
        let server = |primary| Server {
            primary,
            fenced: false,
            timeline: 1,
            promoted_at: None,
            written: Duration::ZERO,
            allowed_at: None,
            proxy_open: false,
        };
        Self(BTreeMap::from([(region(REGIONS[0]), server(true)), (region(REGIONS[1]), server(false))]))
    }
}

impl Server {
    fn accepts_writes(&self) -> bool {
        self.primary && !self.fenced && self.proxy_open
    }
}

/// Of which region it is: `pg.us-east-1.example.com`.
fn region_of(host: &str) -> RegionId {
    region(host.split('.').nth(1).expect("the manifest names them so"))
}

impl Databases {
    pub fn writers(&self, down: &BTreeSet<RegionId>) -> Vec<&RegionId> {
        let writers = self.0.iter().filter(|(region, server)| server.accepts_writes() && !down.contains(*region));
        writers.map(|(region, _)| region).collect()
    }

    pub fn snapshot(&self, down: &BTreeSet<RegionId>) -> BTreeMap<RegionId, ServerStatus> {
        let snapshot = |(region, server): (&RegionId, &Server)| {
            let Server { primary, fenced, timeline, proxy_open, .. } = *server;
            let writes = server.accepts_writes() && !down.contains(region);
            (region.clone(), ServerStatus { primary, fenced, timeline, writes, proxy_open })
        };
        self.0.iter().map(snapshot).collect()
    }

    /// Proxies ask, what is written goes to the replicas, promotions end.
    pub fn advance(&mut self, now: Duration, lease_holders: &[LeaseHolder], harness: &Harness) {
        let newest = self.0.values().map(|server| server.timeline).max().unwrap_or_default();
        for (region, server) in &mut self.0 {
            if lease_holders.iter().any(|(_, holder_region, _)| holder_region == region) {
                server.allowed_at = Some(now);
            }
            server.proxy_open = server.allowed_at.is_some_and(|at| now < at + REACTION);
            if server.promoted_at.is_some_and(|at| at <= now) {
                (server.promoted_at, server.primary, server.fenced) = (None, true, false);
                server.timeline = newest + 1;
                harness.checker().on_promotion(now, region, server.timeline);
            }
            if server.accepts_writes() {
                server.written = now;
            }
        }
        let source = self.0.values().filter(|server| server.primary).max_by_key(|server| server.timeline);
        let Some((written, timeline)) = source.map(|source| (source.written, source.timeline)) else { return };
        let replicated = written.min(now.saturating_sub(LAG));
        for server in self.0.values_mut().filter(|server| !server.primary && server.timeline <= timeline) {
            server.written = server.written.max(replicated);
        }
    }

    /// While it streams.
    pub fn lag(&self, region: &RegionId, now: Duration) -> Option<Duration> {
        let server = &self.0[region];
        (!server.primary).then(|| now.saturating_sub(server.written).min(LAG))
    }

    pub fn observe(&self, job: &Job) -> ResourceObservation {
        let server = &self.0[&job.region];
        let satisfied = |read_back: String| ResourceObservation::Satisfied { read_back };
        let ready = || ResourceObservation::Ready { before: "{}".to_owned() };
        let timeline = || format!("{{\"timeline\":{}}}", server.timeline);
        match &job.action {
            Action::Resource(ResourceStep::Postgresql(PostgresStep::CheckReplica { promoted_ok, .. }))
                if server.primary && !promoted_ok =>
            {
                ResourceObservation::blocked("it is a primary")
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::CheckReplica { .. })) => satisfied(timeline()),
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence { .. })) if server.fenced => {
                satisfied(format!("{{\"written\":{}}}", server.written.as_millis()))
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence { .. })) => ready(),
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Unfence { .. })) if !server.fenced => {
                satisfied("{}".to_owned())
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Unfence { .. })) => ready(),
            Action::Resource(ResourceStep::Postgresql(PostgresStep::AwaitCaughtUp { .. })) => {
                let last = self.0.values().filter(|other| other.primary).map(|other| other.written).max();
                match last.is_none_or(|last| server.written >= last) {
                    true => satisfied("{}".to_owned()),
                    false => ResourceObservation::Pending { note: "behind".to_owned() },
                }
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Rejoin { source, .. })) => {
                let upstream = &self.0[&region_of(&source.host)];
                if !upstream.primary || upstream.timeline < server.timeline {
                    return ResourceObservation::blocked("the source is no primary, or an older one");
                }
                match !server.primary && server.timeline == upstream.timeline {
                    true => satisfied("{}".to_owned()),
                    false => ready(),
                }
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote { .. })) if server.primary => {
                satisfied(timeline())
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote { .. }))
                if server.promoted_at.is_some() =>
            {
                ResourceObservation::Pending { note: "promoting".to_owned() }
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote { .. })) => ready(),
            other => panic!("the model has no {}", other.name()),
        }
    }

    pub fn apply(&mut self, job: &Job, now: Duration, rng: &mut StdRng, harness: &Harness) -> CallResult {
        harness.checker().on_effect(now, job);
        let source = match &job.action {
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Rejoin { source, .. })) => {
                let source = &self.0[&region_of(&source.host)];
                Some((source.timeline, source.written))
            }
            _ => None,
        };
        let server = self.0.get_mut(&job.region).expect("it has a server");
        match (&job.action, source) {
            (Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence { .. })), _) => server.fenced = true,
            (Action::Resource(ResourceStep::Postgresql(PostgresStep::Unfence { .. })), _) => server.fenced = false,
            (Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote { .. })), _)
                if !server.primary && server.promoted_at.is_none() =>
            {
                server.promoted_at = Some(now + Duration::from_millis(rng.random_range(PROMOTION)));
                harness.checker().check_once(now, job, "a promotion began");
            }
            (Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote { .. })), _) => {
                return CallResult::Rejected { reason: "it is not in recovery".to_owned() };
            }
            (Action::Resource(ResourceStep::Postgresql(PostgresStep::Rejoin { .. })), Some((timeline, written))) => {
                (server.primary, server.fenced) = (false, false);
                (server.timeline, server.written) = (timeline, written);
            }
            (other, _) => panic!("the model has no call {}", other.name()),
        }
        CallResult::Accepted { reference: String::new() }
    }
}
