//! An agent, as `agent/bin/main.rs` starts it, on one simulated host.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use mesh_agent::agent::{self, Environment};
use mesh_agent::clock::{Clock, ClockReading};
use mesh_agent::config::{AgentConfig, TimingConfig};
use mesh_agent::journal::{IntentId, JournalError, JournalEvent, JournalLog, JournalRecord, JournalState, Log};
use mesh_core::auth::AccessRole;
use mesh_core::model::ids::AgentId;
use mesh_core::model::time::Timestamp;
use mesh_runtime::grpc::Listener;
use mesh_runtime::shutdown::Shutdown;
use mesh_runtime::tls::Identities;
use tokio::sync::Mutex;

use crate::cloud::Cloud;
use crate::harness::{Harness, MESH, REGIONS, address, now, region};
use crate::net::SimListener;
use crate::planted::PlantedBug;

/// Where agents ask each other for promises.
const PROMISE_PORT: u16 = 7002;
/// Since its machine has started, when the simulation begins.
const INITIAL_UPTIME: Duration = Duration::from_secs(1_000_000);
const CALL_TIMEOUT_MS: u64 = 3_000;

#[derive(Clone)]
pub struct Agent {
    config: AgentConfig,
    /// Among all hosts.
    host_id: u64,
    identities: Arc<Identities>,
    cloud: Cloud,
    clock: Arc<dyn Clock>,
    harness: Arc<Harness>,
}

/// The simulation's time; its machine's wall clock may be set.
struct SimClock {
    harness: Arc<Harness>,
    wall: Box<dyn Fn() -> Timestamp + Send + Sync>,
}

impl Clock for SimClock {
    fn stamp(&self) -> ClockReading {
        let (elapsed, wall) = (self.harness.elapsed(), Duration::from_millis((self.wall)().as_millis()));
        if self.harness.planted == PlantedBug::SlowClocks {
            let uptime = INITIAL_UPTIME + elapsed / 3;
            return ClockReading {
                boottime: uptime,
                monotonic: uptime,
                realtime: wall.saturating_sub(elapsed / 3 * 2),
            };
        }
        let uptime = INITIAL_UPTIME + elapsed;
        ClockReading { boottime: uptime, monotonic: uptime, realtime: wall }
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(tokio::time::sleep(duration))
    }
}

impl Agent {
    pub fn new(
        harness: &Arc<Harness>,
        cloud: &Cloud,
        host_id: u64,
        region_name: &str,
        principal: &str,
    ) -> anyhow::Result<Self> {
        let identities = harness.identities(AccessRole::Agent, region_name, principal)?;
        let config = AgentConfig {
            aws_events: None,
            mesh: MESH.to_owned(),
            agent: AgentId::new(principal)?,
            region: region(region_name),
            coordinators: (1..=REGIONS.len() as u64).map(address).collect(),
            data_dir: harness.dir(principal),
            tls: harness.files(principal),
            aws: Default::default(),
            dns: Default::default(),
            credentials_dir: None,
            postgresql: Default::default(),
            log: Default::default(),
            metrics: Default::default(),
            timing: TimingConfig { call_timeout: CALL_TIMEOUT_MS },
            lease: Default::default(),
            traffic: Default::default(),
            name_server: Default::default(),
            hooks: BTreeMap::new(),
            programs: BTreeMap::new(),
        };
        let clock = Arc::new(SimClock { harness: Arc::clone(harness), wall: Box::new(harness.wall(Some(host_id))) });
        Ok(Self { config, host_id, identities, cloud: cloud.clone(), clock, harness: Arc::clone(harness) })
    }

    /// Runs the process once.
    pub async fn run_host(self) -> turmoil::Result {
        let result = self.run().await;
        let reason = result.map_or_else(|error| format!("{error:#}"), |()| "it exited unexpectedly".to_owned());
        self.harness.checker().violation(now(), "Starts", format!("agent {} ends: {reason}", self.config.agent));
        Ok(())
    }

    async fn run(&self) -> anyhow::Result<()> {
        let agent = &self.config.agent;
        let recovered = self.harness.journal(agent)?;
        self.harness.checker().on_agent_start(now(), agent, &recovered);
        let listener = SimListener::bind(PROMISE_PORT).await?;
        let (harness, host_id) = (Arc::clone(&self.harness), self.host_id);
        let (observer, name) = (Arc::clone(&self.harness), agent.clone());
        let environment = Environment {
            clock: Arc::clone(&self.clock),
            log: Box::new(move |log| {
                Arc::new(DelayedLog { log, host_id, harness, unwritten: Mutex::default() }) as Arc<dyn Log>
            }),
            promises: Some((Box::new(listener) as Box<dyn Listener>, format!("{agent}:{PROMISE_PORT}"))),
            lease_observer: Box::new(move |leases| observer.register_agent(&name, leases)),
        };
        let (identities, backends) = (Arc::clone(&self.identities), self.cloud.backends(agent));
        let shutdown = Shutdown::manual(Duration::ZERO);
        agent::run_in(environment, &self.config, identities, backends, &shutdown).await
    }
}

/// The journal, whose disk takes a while, one record after the other. What it has not taken when the power goes is lost.
struct DelayedLog {
    log: JournalLog,
    host_id: u64,
    harness: Arc<Harness>,
    /// Of a planted defect: what is not written yet.
    unwritten: Mutex<BTreeMap<IntentId, JournalRecord>>,
}

#[async_trait]
impl Log for DelayedLog {
    async fn append(&self, record: JournalRecord) -> Result<(), JournalError> {
        let mut withheld = self.unwritten.lock().await;
        if self.harness.planted == PlantedBug::JournalAfterCall {
            match &record.event {
                JournalEvent::CallStarted { intent, .. } => {
                    withheld.insert(intent.clone(), record);
                    return Ok(());
                }
                JournalEvent::CallEnded { intent, .. } => {
                    if let Some(started) = withheld.remove(intent) {
                        self.log.append(started).await?;
                    }
                }
                _ => {}
            }
        }
        let latency = self.harness.disk(self.host_id).latency();
        tokio::time::sleep(latency).await;
        self.log.append(record).await
    }

    fn read(&self, visit: &mut dyn FnMut(&JournalState)) {
        self.log.read(visit);
    }
}
