//! Emergency failover while no coordinator answers (`meshctl emergency`): an agent of the target region executes one
//! failover that two people have signed. `mesh_core::agent::emergency` explains why that is safe.
//!
//! The agent needs what a leader reported earlier: the manifests, the enrolled keys and the other agents. This is kept
//! on disk, since the agent may have restarted meanwhile.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mesh_core::agent::emergency::{self, EmergencyError, EmergencyOrder, LEADERLESS_MIN, LastKnownState};
use mesh_core::agent::gate::PERMIT_FOR;
use mesh_core::auth::APPROVALS_NEEDED;
use mesh_core::model::ids::{AgentId, KeyId, RegionId, RunId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::EnrolledKey;
use mesh_core::state::run::Approval;
use mesh_proto::v1;
use mesh_runtime::pki::approval;
use mesh_runtime::tls::Identities;
use tonic::Status;

use crate::clock::{Clock, ClockReading};
use crate::executor::Executor;
use crate::gate::CallGate;
use crate::journal::EmergencyRecord;
use crate::lease::Leases;
use crate::prober::signal_cache::SignalCache;

mod decisions;
mod peers;
mod runner;
mod service;
pub mod watchlist_store;

use runner::OrderHandle;
pub use service::service;
use watchlist_store::WatchlistStore;

const DIRECTORY: &str = "emergency";
/// The most signatures that are checked: as many as a mesh can have keys.
const APPROVALS_MAX: usize = 100;

pub struct Emergency {
    pub mesh: String,
    pub agent: AgentId,
    pub region: RegionId,
    pub data_dir: PathBuf,
    pub clock: Arc<dyn Clock>,
    pub gate: Arc<CallGate>,
    pub leases: Arc<Leases>,
    pub executor: Arc<Executor>,
    pub identities: Arc<Identities>,
    pub watchlist_store: Arc<WatchlistStore>,
    pub signal_cache: Arc<SignalCache>,
    /// One order begins at a time.
    pub start_lock: tokio::sync::Mutex<()>,
    pub state: Mutex<EmergencyState>,
}

#[derive(Default)]
pub struct EmergencyState {
    /// The newest order of each service that this agent executes.
    orders: BTreeMap<ServiceId, OrderHandle>,
    /// When this process first received each order. Each has the signatures of two people.
    joined: BTreeMap<RunId, ClockReading>,
}

/// An order whose signatures are valid.
#[derive(Clone)]
struct VerifiedOrder {
    order: EmergencyOrder,
    approvals: Vec<Approval>,
    wire: v1::EmergencyOrder,
}

impl Emergency {
    /// The service as it was last reported to this agent.
    fn service_snapshot(&self, service: &ServiceId) -> Result<LastKnownState, Status> {
        let list = self.watchlist_store.list();
        let of_service = |watched: &&v1::WatchedService| {
            watched.manifest.as_ref().is_some_and(|manifest| manifest.service == service.as_str())
        };
        let watched = list.services.iter().find(of_service).ok_or_else(|| {
            Status::not_found(format!("no leader has reported a service {service} to agent {}", self.agent))
        })?;
        let (latest, _) = self.leases.latest_generation(service);
        let snapshot = watchlist_store::decode_service(watched.clone()).map_err(Status::internal)?;
        Ok(LastKnownState { generation: snapshot.generation.max(latest), ..snapshot })
    }

    fn keys(&self) -> BTreeMap<KeyId, EnrolledKey> {
        let keys = self.watchlist_store.list().keys.clone();
        keys.into_iter().filter_map(|key| <(KeyId, EnrolledKey)>::try_from(key).ok()).collect()
    }

    fn now(&self) -> Timestamp {
        self.clock.stamp().unix()
    }

    /// Every signature is verified against the enrolled key.
    fn verify(&self, wire: v1::EmergencyOrder) -> Result<VerifiedOrder, Status> {
        let invalid = |error: mesh_proto::DecodeError| Status::invalid_argument(error.to_string());
        let plan = wire.plan.clone().ok_or_else(|| Status::invalid_argument("the order has no plan"))?;
        let plan = mesh_core::plan::Plan::try_from(plan).map_err(invalid)?;
        let plan_hash = mesh_proto::plan_hash(&plan);
        let abandoned = wire.abandoned_regions.iter().map(RegionId::new).collect::<Result<_, _>>();
        let abandoned = abandoned.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let order = EmergencyOrder {
            plan,
            plan_hash,
            created_at: Timestamp::from_millis(wire.created_at),
            abandoned_regions: abandoned,
        };
        let keys = self.keys();
        let mut approvals = Vec::new();
        for approval in wire.approvals.iter().take(APPROVALS_MAX).cloned() {
            let approval = Approval::try_from(approval).map_err(invalid)?;
            let is_valid = keys.get(&approval.key).is_some_and(|key| {
                let (subject, expires_at) = (&approval.subject, approval.expires_at);
                approval::verify(&key.public_key, &self.mesh, subject, expires_at, &approval.signature)
            });
            if is_valid {
                approvals.push(approval);
            }
        }
        if keys.is_empty() {
            return Err(Status::failed_precondition(format!(
                "agent {} has no enrolled keys, so it cannot verify the {APPROVALS_NEEDED} signatures of an order",
                self.agent
            )));
        }
        order.signers(&approvals, &keys, self.now()).map_err(|refused| refusal(&refused))?;
        Ok(VerifiedOrder { order, approvals, wire })
    }

    /// Did this agent take part in the order before?
    fn has_started(&self, order: &EmergencyOrder) -> bool {
        let (_, ordered) = self.leases.latest_generation(&order.plan.service);
        ordered.is_some_and(|ordered| ordered.generation == order.plan.generation)
    }

    /// Why this agent cannot join an order now: it had leader contact recently, or has just started and not tried to
    /// reach one yet. An order that had begun before a restart resumes after a shorter wait.
    fn leader_contact_reason(&self, started: bool) -> Option<String> {
        let silence = self.gate.time_since_leader_contact();
        let needed = if started { PERMIT_FOR } else { LEADERLESS_MIN };
        let remaining = needed.checked_sub(silence).filter(|remaining| !remaining.is_zero())?;
        Some(format!(
            "agent {} had contact with a leader, or was started, {} s ago. If a leader is reachable, use \
             `meshctl failover`; otherwise wait {} s",
            self.agent,
            silence.as_secs(),
            remaining.as_secs().saturating_add(1)
        ))
    }

    /// Joins the order: from now on, no older generation may write or start a call. This is on disk when the function
    /// returns.
    ///
    /// `granted`: the conducting agent reports that the target may write. This agent still times the end of the old
    /// region's leases itself.
    async fn join(&self, order: &EmergencyOrder, approvals: &[Approval], granted: bool) -> Result<(), Status> {
        let (run, service) = (order.run().map_err(|refused| refusal(&refused))?, &order.plan.service);
        let leases_end_after = emergency::leases_end_after(&self.service_snapshot(service)?.manifest);
        let now = self.clock.stamp();
        let joined = *self.lock().joined.entry(run.clone()).or_insert(now);
        let leases_expired = now.min_elapsed_since(joined) >= leases_end_after;
        let writes = granted && leases_expired && order.plan.to == self.region;
        self.record(order, approvals, writes).await?;
        if !self.gate.permit_order(&run) {
            return Err(Status::failed_precondition(format!("agent {} can reach a leader again", self.agent)));
        }
        if granted {
            self.watchlist_store.record_grant(&order.plan);
        }
        Ok(())
    }

    /// Writes the order to the journal, unless it is there. `writes`: it lets this agent's region write.
    async fn record(&self, order: &EmergencyOrder, approvals: &[Approval], writes: bool) -> Result<(), Status> {
        let (run, service) = (order.run().map_err(|refused| refusal(&refused))?, &order.plan.service);
        let approvals = emergency::evidence(&run, approvals, &self.keys()).unwrap_or_default();
        let ordered = EmergencyRecord { generation: order.plan.generation, writes, approvals };
        if !ordered.supersedes(self.leases.latest_generation(service).1.as_ref()) {
            return Ok(());
        }
        let written = self.leases.order(service, ordered).await;
        written.map_err(|error| Status::unavailable(format!("the order cannot be stored: {error}")))
    }

    fn lock(&self) -> MutexGuard<'_, EmergencyState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn refusal(refused: &EmergencyError) -> Status {
    Status::failed_precondition(refused.to_string())
}
