//! What the agents act on: databases, a zone and a topic. A call is in flight for a while, whatever becomes of the
//! agent that sent it; its answer may be lost, and it may not arrive at all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use mesh_agent::agent::Backends;
use mesh_core::diagnostics;
use mesh_core::kinds::dns::DnsStep;
use mesh_core::kinds::postgres::PostgresStep;
use mesh_core::model::ids::{AgentId, RegionId};
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::plan::{Action, ResourceStep};
use mesh_provider_api::{Diagnostics, Lag, Probes, Provider, Replica, permit, probe};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::sync::oneshot;

use crate::harness::{Harness, LeaseHolder, REGIONS, agent_region, now};
use crate::planted::PlantedBug;
use database::Databases;
use zone::Zone;

pub use database::ServerStatus;
pub use zone::PublishedRecord;

mod database;
mod zone;

/// How long anything is in flight, there or back.
const LATENCY_MS: std::ops::Range<u64> = 5..60;
/// So much longer, of a call that is late.
const EXTRA_DELAY_MS: std::ops::Range<u64> = 100..4_000;
/// The caller has given up after this.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// What a database's statement, and a signed request, are still carried out after.
const STATEMENT_LIFETIME: Duration = Duration::from_secs(2);
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(300);
/// A target that is down is not waited for longer.
const REFUSED_AFTER: Duration = Duration::from_millis(300);

/// The same for all agents.
#[derive(Clone)]
pub struct Cloud(Arc<Shared>);

struct Shared {
    harness: Arc<Harness>,
    state: Mutex<State>,
}

struct State {
    rng: StdRng,
    databases: Databases,
    zone: Zone,
    /// By arrival, and in the order of sending.
    in_flight: BTreeMap<(Duration, u64), Call>,
    sent: u64,
    faults: RegionFaults,
}

/// Regions with which something is wrong.
#[derive(Default)]
pub struct RegionFaults {
    /// Their providers answer badly.
    pub degraded: BTreeSet<RegionId>,
    /// They are down as a whole.
    pub down: BTreeSet<RegionId>,
    /// They are partitioned from all others.
    pub cut: BTreeSet<RegionId>,
}

struct Call {
    job: Job,
    before: String,
    deadline: Duration,
    /// Nobody, if the answer is lost or nobody waits for it any more.
    reply: Option<oneshot::Sender<CallResult>>,
}

/// What becomes of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Delivery {
    Answered,
    ResponseLost,
    Late,
    RequestLost,
    Throttled,
}

impl Cloud {
    pub fn new(harness: &Arc<Harness>, seed: u64) -> Self {
        let state = State {
            rng: StdRng::seed_from_u64(seed),
            databases: Databases::default(),
            zone: Zone::default(),
            in_flight: BTreeMap::new(),
            sent: 0,
            faults: RegionFaults::default(),
        };
        Self(Arc::new(Shared { harness: Arc::clone(harness), state: Mutex::new(state) }))
    }

    /// As one agent sees it.
    pub fn backends(&self, agent: &AgentId) -> Backends {
        let client = Arc::new(CloudClient { cloud: self.clone(), agent: agent.clone() });
        Backends {
            provider: Arc::<CloudClient>::clone(&client),
            probes: Arc::<CloudClient>::clone(&client),
            diagnostics: client,
            inbox: None,
        }
    }

    pub fn set_faults(&self, faults: RegionFaults) {
        self.lock().faults = faults;
    }

    /// Brings what is due by now. `lease_holders` are those of the agents, of whom the proxies ask.
    pub fn advance(&self, now: Duration, lease_holders: &[LeaseHolder]) {
        let harness = &self.0.harness;
        let mut state = self.lock();
        state.databases.advance(now, lease_holders, harness);
        while let Some(due) = state.in_flight.first_entry().filter(|first| first.key().0 <= now) {
            let call = due.remove();
            state.arrive(call, now, harness);
        }
        let State { databases, zone, faults, .. } = &*state;
        harness.checker().check_snapshot(now, databases.snapshot(&faults.down), zone.snapshot());
    }

    /// Somebody can write, and nobody but one.
    pub fn has_single_writer(&self) -> bool {
        self.lock().databases.writers(&BTreeSet::new()).len() == 1
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RegionFaults {
    /// Does one region not answer another, or not even itself?
    fn is_unreachable(&self, target: &RegionId, from: &RegionId) -> bool {
        self.down.contains(target) || (target != from && (self.cut.contains(target) || self.cut.contains(from)))
    }
}

impl State {
    fn delivery(&mut self, region: &RegionId) -> Delivery {
        let degraded = self.faults.degraded.contains(region);
        match self.rng.random_range(0..if degraded { 10 } else { 40 }) {
            0 | 1 => Delivery::ResponseLost,
            2 => Delivery::RequestLost,
            3 => Delivery::Throttled,
            4 => Delivery::Late,
            _ => Delivery::Answered,
        }
    }

    fn network_delay(&mut self) -> Duration {
        Duration::from_millis(self.rng.random_range(LATENCY_MS))
    }

    fn arrive(&mut self, call: Call, now: Duration, harness: &Harness) {
        let Call { job, before, deadline, reply } = call;
        if now > deadline
            || (matches!(job.action, Action::Resource(ResourceStep::Postgresql(_)))
                && self.faults.down.contains(&job.region))
        {
            return;
        }
        if matches!(job.action, Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence { .. }))) {
            self.zone.check_fence(&job, now, harness);
        }
        let result = match &job.action {
            Action::Resource(ResourceStep::Postgresql(_)) => self.databases.apply(&job, now, &mut self.rng, harness),
            Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { record, sets, .. })) => {
                self.zone.replace(&job, record, sets, &before, now, &mut self.rng, harness)
            }
            Action::SnsNotify { .. } => self.zone.notify(&job, now, harness),
            other => panic!("the model has no call {}", other.name()),
        };
        if let Some(reply) = reply {
            // Whoever sent it may be gone.
            let _ = reply.send(result);
        }
    }
}

struct CloudClient {
    cloud: Cloud,
    agent: AgentId,
}

impl CloudClient {
    fn harness(&self) -> &Harness {
        &self.cloud.0.harness
    }

    async fn network_delay(&self) {
        let delay = self.cloud.lock().network_delay();
        tokio::time::sleep(delay).await;
    }

    async fn send(&self, job: &Job, before: &str) -> CallResult {
        if !permit::is_valid() {
            return CallResult::NotApplied { reason: "permission ended before it was sent".to_owned() };
        }
        self.harness().on_call(&self.agent, job);
        let no_response = || CallResult::Unknown { reason: "no answer".to_owned() };
        let (delivery, reply) = self.enqueue(job, before);
        match delivery {
            Delivery::Throttled => {
                self.network_delay().await;
                return CallResult::NotApplied { reason: "throttled".to_owned() };
            }
            Delivery::RequestLost => {
                tokio::time::sleep(CALL_TIMEOUT).await;
                return no_response();
            }
            Delivery::Answered | Delivery::ResponseLost | Delivery::Late => {}
        }
        let answered = tokio::time::timeout(CALL_TIMEOUT, reply).await;
        self.network_delay().await;
        answered.ok().and_then(Result::ok).unwrap_or_else(no_response)
    }

    fn enqueue(&self, job: &Job, before: &str) -> (Delivery, oneshot::Receiver<CallResult>) {
        let (reply, answered) = oneshot::channel();
        let mut state = self.cloud.lock();
        let delivery = state.delivery(&job.region);
        self.harness().checker().count(match delivery {
            Delivery::Answered => "call",
            Delivery::ResponseLost => "answer lost",
            Delivery::Late => "call late",
            Delivery::RequestLost => "call lost",
            Delivery::Throttled => "throttled",
        });
        if matches!(delivery, Delivery::RequestLost | Delivery::Throttled) {
            return (delivery, answered);
        }
        let late = if delivery == Delivery::Late { state.rng.random_range(EXTRA_DELAY_MS) } else { 0 };
        let arrives = now() + state.network_delay() + Duration::from_millis(late);
        let lifetime = if matches!(job.action, Action::Resource(ResourceStep::Postgresql(_))) {
            STATEMENT_LIFETIME
        } else {
            SIGNATURE_LIFETIME
        };
        let reply = (delivery != Delivery::ResponseLost).then_some(reply);
        let call = Call { job: job.clone(), before: before.to_owned(), deadline: now() + lifetime, reply };
        state.sent += 1;
        let number = state.sent;
        state.in_flight.insert((arrives, number), call);
        (delivery, answered)
    }

    fn read_resource(&self, job: &Job, accepted: Option<&str>) -> ResourceObservation {
        let mut state = self.cloud.lock();
        let State { databases, zone, rng, .. } = &mut *state;
        match &job.action {
            Action::Resource(ResourceStep::Postgresql(_)) => databases.observe(job),
            Action::Resource(ResourceStep::Dns(DnsStep::Route53Check { .. })) => {
                zone.preflight(job, rng, self.harness().planted)
            }
            Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { record, sets, .. })) => {
                zone.observe(job, record, sets, accepted, now())
            }
            Action::SnsNotify { .. } => zone.observe_notification(job, accepted, self.harness().wall(None)()),
            other => panic!("the model has no {}", other.name()),
        }
    }
}

#[async_trait]
impl Provider for CloudClient {
    async fn observe(&self, job: &Job, accepted: Option<&str>) -> ResourceObservation {
        self.network_delay().await;
        let (down, fails) = {
            let mut state = self.cloud.lock();
            let error_rate = if state.faults.degraded.contains(&job.region) { 0.3 } else { 0.02 };
            (
                matches!(job.action, Action::Resource(ResourceStep::Postgresql(_)))
                    && state.faults.down.contains(&job.region),
                state.rng.random_bool(error_rate),
            )
        };
        if down {
            tokio::time::sleep(REFUSED_AFTER).await;
        }
        if down || fails {
            return ResourceObservation::Unreadable { reason: "no answer".to_owned() };
        }
        if self.harness().planted == PlantedBug::AcceptedIsDone && accepted.is_some() {
            return ResourceObservation::Satisfied { read_back: "{}".to_owned() };
        }
        self.read_resource(job, accepted)
    }

    async fn call(&self, job: &Job, before: &str) -> CallResult {
        let result = self.send(job, before).await;
        match (self.harness().planted, &result) {
            (PlantedBug::HiddenRetries, CallResult::Unknown { .. }) => self.send(job, before).await,
            (PlantedBug::UnknownIsRefused, CallResult::Unknown { reason }) => {
                CallResult::Rejected { reason: reason.clone() }
            }
            _ => result,
        }
    }
}

#[async_trait]
impl Probes for CloudClient {
    async fn probe(&self, _: &probe::ProbeRequest, target: &RegionId, timeout: Duration) -> probe::ProbeResult {
        let (unreachable, latency) = {
            let mut state = self.cloud.lock();
            (state.faults.is_unreachable(target, &agent_region(&self.agent)), state.network_delay())
        };
        let false_alarm = self.harness().planted == PlantedBug::FalseAlarms && target.as_str() == REGIONS[0];
        if unreachable || false_alarm {
            tokio::time::sleep(timeout).await;
            return probe::ProbeResult::Failed { reason: "no answer".to_owned(), answered: false };
        }
        tokio::time::sleep(latency).await;
        probe::ProbeResult::Passed { latency }
    }

    async fn lag(&self, replica: &Replica, _: Duration) -> Result<Option<Lag>, String> {
        self.network_delay().await;
        Ok(self.cloud.lock().databases.lag(&replica.region, now()).map(Lag::Current))
    }
}

#[async_trait]
impl Diagnostics for CloudClient {
    async fn inspect(&self, _: &diagnostics::DiagnosticRequest) -> Result<diagnostics::DiagnosticResponse, String> {
        Err("this cloud has no diagnostics".to_owned())
    }
}
