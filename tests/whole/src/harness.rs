//! What all hosts of one simulation share: who is who, whose disk is where, and what is seen of them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use anyhow::Context;
use mesh_agent::journal::{Journal, JournalState};
use mesh_agent::lease::Leases;
use mesh_coordinator::consensus::Consensus;
use mesh_core::auth::{AccessRole, Identity};
use mesh_core::model::ids::{AgentId, Generation, RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::Job;
use mesh_runtime::pki::{Authority, write_pair};
use mesh_runtime::tls::{Identities, TlsFiles};
use tempfile::TempDir;

use crate::checker::Checker;
use crate::disk::SimDisk;
use crate::lifecycle::LifecycleEvent;
use crate::net::SimNet;
use crate::planted::PlantedBug;
use crate::service::FAILOVER_SERVICE;

pub const MESH: &str = "whole";
pub const PORT: u16 = 7001;
pub const REGIONS: [&str; 3] = ["us-east-1", "us-west-2", "eu-central-1"];
/// Two in each region that has a workload, one at the witness's. Their numbers among the hosts follow on [`AGENT_ID_BASE`].
pub const AGENTS: [(&str, usize); 5] = [("use1-a", 0), ("use1-b", 0), ("usw2-a", 1), ("usw2-b", 1), ("euc1-a", 2)];
pub const AGENT_ID_BASE: u64 = 10;
/// The coordinator that takes the place of one that lost its disk.
pub const SPARE: u64 = REGIONS.len() as u64 + 1;
/// Certificates outlive every simulation; they are dated by the machine's clock.
const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(24 * 3600);
/// When every simulation begins, in milliseconds of Unix time.
const EPOCH_MS: u64 = 1_780_000_000_000;

/// An agent may let its region write, at this generation.
pub type LeaseHolder = (AgentId, RegionId, Generation);

pub struct Harness {
    dir: TempDir,
    authority: Authority,
    disks: BTreeMap<u64, SimDisk>,
    /// What each coordinator's wall clock is off by, in milliseconds.
    clocks: BTreeMap<u64, Arc<AtomicI64>>,
    running: Mutex<BTreeMap<u64, Weak<Consensus>>>,
    /// The write leases of the agents that run now.
    agent_leases: Mutex<BTreeMap<AgentId, (RegionId, Weak<Leases>)>>,
    /// What each coordinator's version can apply.
    supported_versions: BTreeMap<u64, AtomicU32>,
    /// Coordinators whose processes have ended by themselves, for their supervisors.
    exited: Mutex<BTreeSet<u64>>,
    checker: Mutex<Checker>,
    /// As of the last step, in microseconds: for callers outside of all hosts.
    elapsed: Arc<AtomicU64>,
    is_healed: AtomicBool,
    is_quiesced: AtomicBool,
    pub planted: PlantedBug,
    pub lifecycle: LifecycleEvent,
    /// Nobody moves the moved service but the mesh itself.
    pub automatic: bool,
}

/// Where an agent is.
pub fn agent_region(agent: &AgentId) -> RegionId {
    let location = AGENTS.iter().find(|(name, _)| *name == agent.as_str()).map_or(0, |(_, location)| *location);
    region(REGIONS[location])
}

/// Where a coordinator is. The one that takes another's place is at the witness's.
pub fn coordinator_region(id: u64) -> &'static str {
    REGIONS.get(id as usize - 1).copied().unwrap_or(REGIONS[2])
}

pub fn region(name: &str) -> RegionId {
    RegionId::new(name).expect("a name")
}

/// Of a coordinator or an agent.
pub fn name(number: u64) -> String {
    match number.checked_sub(AGENT_ID_BASE + 1).and_then(|nth| AGENTS.get(nth as usize)) {
        Some((agent, _)) => (*agent).to_owned(),
        None => format!("c{number}"),
    }
}

pub fn address(id: u64) -> String {
    format!("{}:{PORT}", name(id))
}

impl Harness {
    pub fn new(
        seed: u64,
        planted: PlantedBug,
        lifecycle: LifecycleEvent,
        automatic: bool,
        checker: Checker,
    ) -> anyhow::Result<Self> {
        let shared_memory = Path::new("/dev/shm");
        let dir = match shared_memory.is_dir() {
            true => TempDir::with_prefix_in("mesh-whole-", shared_memory),
            false => TempDir::with_prefix("mesh-whole-"),
        };
        let dir = dir.context("a directory")?;
        let authority = Authority::create(MESH)?;
        std::fs::write(dir.path().join("ca.pem"), authority.certificate_pem())?;
        let agents = AGENT_ID_BASE + 1..=AGENT_ID_BASE + AGENTS.len() as u64;
        let ids = (1..=SPARE).chain(agents);
        let fakes_sync = planted == PlantedBug::LyingDisks;
        let disk = |id: u64| (id, SimDisk::new(dir.path().join(name(id)), seed ^ (id << 32), fakes_sync));
        let disks = ids.clone().map(disk).collect();
        let clocks = ids.map(|id| (id, Arc::default())).collect();
        Ok(Self {
            dir,
            authority,
            disks,
            clocks,
            running: Mutex::default(),
            agent_leases: Mutex::default(),
            supported_versions: (1..=SPARE).map(|id| (id, AtomicU32::new(0))).collect(),
            exited: Mutex::default(),
            checker: Mutex::new(checker),
            elapsed: Arc::default(),
            is_healed: AtomicBool::new(false),
            is_quiesced: AtomicBool::new(false),
            planted,
            lifecycle,
            automatic,
        })
    }

    /// Made before the simulation, so that nothing watches the files within it.
    pub fn identities(&self, role: AccessRole, location: &str, principal: &str) -> anyhow::Result<Arc<Identities>> {
        let identity = Identity { mesh: MESH.to_owned(), region: region(location), role, name: principal.to_owned() };
        let issued = self.authority.issue(&identity, &[principal.to_owned()], CERTIFICATE_LIFETIME)?;
        let files = self.files(principal);
        write_pair(&files.certificate, &files.key, &issued.chain_pem, &issued.key_pem)?;
        Ok(Identities::load_over(&files, MESH, Arc::new(SimNet))?)
    }

    pub fn files(&self, principal: &str) -> TlsFiles {
        let path = |kind: &str| -> PathBuf { self.dir.path().join(format!("{principal}.{kind}")) };
        TlsFiles { certificate: path("pem"), key: path("key"), authorities: self.dir.path().join("ca.pem") }
    }

    pub fn dir(&self, principal: &str) -> PathBuf {
        self.dir.path().join(principal)
    }

    pub fn disk(&self, id: u64) -> &SimDisk {
        &self.disks[&id]
    }

    pub fn step_clock(&self, id: u64, by_ms: i64) {
        self.clocks[&id].fetch_add(by_ms, Ordering::Relaxed);
    }

    pub fn set_elapsed(&self, elapsed: Duration) {
        self.elapsed.store(u64::try_from(elapsed.as_micros()).expect("it is short"), Ordering::Relaxed);
    }

    /// Since the simulation began, for whoever asks.
    pub fn elapsed(&self) -> Duration {
        elapsed(&self.elapsed)
    }

    /// A host's wall clock; without `id`, one that is right.
    pub fn wall(&self, id: Option<u64>) -> impl Fn() -> Timestamp + Send + Sync + use<> {
        let offset = id.map(|id| Arc::clone(&self.clocks[&id]));
        let last = Arc::clone(&self.elapsed);
        move || {
            let millis = true_time(elapsed(&last)).as_millis();
            Timestamp::from_millis(
                millis.saturating_add_signed(offset.as_ref().map_or(0, |offset| offset.load(Ordering::Relaxed))),
            )
        }
    }

    pub fn version(&self, id: u64) -> u32 {
        self.supported_versions[&id].load(Ordering::Relaxed)
    }

    /// From its next start on it is of the next version.
    pub fn upgrade(&self, id: u64) {
        self.supported_versions[&id].store(1, Ordering::Relaxed);
    }

    /// Its process ends.
    pub fn record_exit(&self, id: u64) {
        lock(&self.exited).insert(id);
    }

    pub fn take_exited(&self) -> BTreeSet<u64> {
        std::mem::take(&mut *lock(&self.exited))
    }

    pub fn register_coordinator(&self, id: u64, consensus: &Arc<Consensus>) {
        lock(&self.running).insert(id, Arc::downgrade(consensus));
    }

    /// Those that run now.
    pub fn coordinators(&self) -> Vec<(u64, Arc<Consensus>)> {
        lock(&self.running).iter().filter_map(|(id, consensus)| Some((*id, consensus.upgrade()?))).collect()
    }

    /// As it believes itself.
    pub fn is_leader(&self, id: u64) -> bool {
        self.coordinators().iter().any(|(node, consensus)| *node == id && consensus.leadership().borrow().is_self)
    }

    pub fn is_stopped(&self, id: u64) -> bool {
        lock(&self.running).get(&id).is_none_or(|consensus| consensus.strong_count() == 0)
    }

    pub fn register_agent(&self, agent: &AgentId, leases: &Arc<Leases>) {
        lock(&self.agent_leases).insert(agent.clone(), (agent_region(agent), Arc::downgrade(leases)));
    }

    pub fn is_agent_stopped(&self, agent: &str) -> bool {
        let agent_leases = lock(&self.agent_leases);
        !agent_leases.iter().any(|(name, (_, leases))| name.as_str() == agent && leases.strong_count() > 0)
    }

    /// Who may let its region write now.
    pub fn lease_holders(&self) -> Vec<LeaseHolder> {
        let service = ServiceId::new(FAILOVER_SERVICE).expect("a name");
        let agent_leases = lock(&self.agent_leases);
        let holders = agent_leases.iter().filter_map(|(agent, (region, leases))| {
            let active = leases.upgrade()?.write_lease(&service)?.active_lease?;
            Some((agent.clone(), region.clone(), active.generation))
        });
        holders.collect()
    }

    /// What an agent's disk has.
    pub fn journal(&self, agent: &AgentId) -> anyhow::Result<JournalState> {
        let journal = self.dir(agent.as_str()).join("journal");
        if !journal.exists() {
            return Ok(JournalState::default());
        }
        let copy = TempDir::new_in(self.dir.path())?;
        std::fs::copy(journal, copy.path().join("journal"))?;
        Ok(Journal::open(copy.path(), self.wall(None)())?.state().clone())
    }

    /// An agent sends this.
    pub fn on_call(&self, agent: &AgentId, job: &Job) {
        let journal = self.journal(agent).expect("it is readable while the agent runs");
        let write_lease =
            self.lease_holders().into_iter().find(|(name, ..)| name == agent).map(|(.., generation)| generation);
        self.checker().on_call(now(), agent, job, &journal, write_lease);
    }

    /// Nothing is wrong any more, and nothing more is begun.
    pub fn heal(&self) {
        self.is_healed.store(true, Ordering::Relaxed);
    }

    pub fn is_healed(&self) -> bool {
        self.is_healed.load(Ordering::Relaxed)
    }

    /// People do nothing more.
    pub fn quiesce(&self) {
        self.is_quiesced.store(true, Ordering::Relaxed);
    }

    pub fn is_quiesced(&self) -> bool {
        self.is_quiesced.load(Ordering::Relaxed)
    }

    pub fn checker(&self) -> MutexGuard<'_, Checker> {
        lock(&self.checker)
    }
}

/// A host's own time, or that of the last step.
fn elapsed(last: &AtomicU64) -> Duration {
    turmoil::sim_elapsed().unwrap_or_else(|| Duration::from_micros(last.load(Ordering::Relaxed)))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What a clock shows that is right.
pub fn true_time(since: Duration) -> Timestamp {
    Timestamp::from_millis(EPOCH_MS + u64::try_from(since.as_millis()).expect("it is short"))
}

/// Time since the simulation began, for whoever runs in it.
pub fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}
