//! The mesh that is simulated: how many regions, which manifest, how good the clocks are.

use std::sync::Arc;

use mesh_core::auth;
use mesh_core::manifest::Manifest;
use mesh_core::model::ids::{AgentId, IntentSeq, KeyId, RegionId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::run::Approval;
use mesh_core::state::{ClusterState, Command};

use crate::features::Features;
use crate::lifecycle::identity::journal_of;
use crate::lifecycle::{Lifecycle, REGISTERED_AGENTS};
use crate::scenario::SimulationInput;
use crate::{MILLI, MINUTE, Micros, SECOND};

pub const SERVICE: &str = "orders";
pub const REGIONS_MAX: usize = 5;
/// The service is active in the first. Those without a workload are witnesses.
const REGIONS: [&str; REGIONS_MAX] = ["us-east-1", "us-west-2", "eu-central-1", "eu-west-1", "ap-south-1"];
pub const AGENTS_PER_REGION: usize = 2;
pub const CHECK: &str = "api";
pub const DATABASE: &str = "database";
pub const ZONE: &str = "Z0SIM";
/// What a lease is waited out beyond its end, unless a seed has less.
pub const MARGIN: Micros = 2 * SECOND;
/// Most services beside the first: more than one wave has room for.
pub const STATELESS_SERVICES_MAX: usize = 6;
/// Intents count within their service; here each has numbers of its own.
const INTENT_SEQ_STRIDE: u64 = 1_000_000_000;
/// Seconds by which the slower of two fences is slower.
const SLOWER_S: u64 = 7;
/// Who may sign, with which keys.
pub const KEYS: [(&str, &str); 4] = [("ann-1", "ann"), ("bob-1", "bob"), ("cyd-1", "cyd"), ("ann-2", "ann")];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SimConfig {
    pub regions: usize,
    /// The number of regions, from the first on, that have a workload.
    pub workloads: usize,
    /// One way between two regions.
    pub latency: Micros,
    /// The interval between two checks. Each is answered within `timeout` or fails.
    pub interval: Micros,
    pub timeout: Micros,
    pub failure_threshold: u32,
    pub success_threshold: u32,
    pub sustained: Micros,
    pub cooldown_s: u64,
    pub lease_s: u64,
    pub reaction_s: u64,
    /// Of a lease.
    pub margin: Micros,
    /// `None`: whatever is lost is accepted.
    pub rpo_s: Option<u64>,
    /// Clocks run fast or slow by at most this.
    pub drift_ppm: u64,
    pub fsync: Micros,
    /// Do agents ask each other for promises?
    pub promises: bool,
    pub duration: Micros,
    pub features: Features,
    /// A user's manifest in place of the one that is made of the above.
    pub input: Option<Arc<SimulationInput>>,
    /// The delay before the leader evaluates new reports.
    pub evaluation_delay: Micros,
    /// The time until a write reaches the replicas.
    pub lag: Micros,
    /// When in the week it begins.
    pub week_offset: Micros,
}

impl Default for SimConfig {
    fn default() -> Self {
        Self {
            regions: 3,
            workloads: 2,
            latency: 50 * MILLI,
            interval: SECOND,
            timeout: SECOND,
            failure_threshold: 3,
            success_threshold: 2,
            sustained: 15 * SECOND,
            cooldown_s: 600,
            lease_s: 5,
            reaction_s: 3,
            margin: MARGIN,
            rpo_s: None,
            drift_ppm: 200,
            fsync: 2 * MILLI,
            promises: true,
            duration: 10 * MINUTE,
            features: Features::default(),
            input: None,
            evaluation_delay: 20 * MILLI,
            lag: 0,
            week_offset: 0,
        }
    }
}

/// Frequently used names.
pub struct Names {
    /// The one with the database.
    pub service: ServiceId,
    /// All, that one first.
    pub services: Vec<ServiceId>,
    pub regions: Vec<RegionId>,
    pub agents: Vec<AgentId>,
    /// Regions, and agents, in the order of their names.
    pub by_name: Vec<usize>,
    pub agents_by_name: Vec<usize>,
}

impl Names {
    pub fn from_config(config: &SimConfig) -> Self {
        let defaults = || REGIONS[..config.regions].iter().map(|name| RegionId::new(*name).expect("a name")).collect();
        let regions: Vec<RegionId> = config.input.as_ref().map_or_else(defaults, |input| input.regions.clone());
        let service = config.input.as_ref().map(|input| input.manifest.service.clone());
        let letters = ["a", "b", "c"];
        let agents = regions.iter().flat_map(|region| {
            letters[..AGENTS_PER_REGION].iter().map(move |letter| AgentId::new(format!("{region}-{letter}")))
        });
        let agents = agents.map(|agent| agent.expect("a name")).collect();
        let service = service.unwrap_or_else(|| ServiceId::new(SERVICE).expect("a name"));
        let stateless_services =
            (0..config.features.stateless_services.min(STATELESS_SERVICES_MAX)).map(stateless_service);
        let services = std::iter::once(service.clone()).chain(stateless_services).collect();
        let mut by_name: Vec<usize> = (0..regions.len()).collect();
        by_name.sort_by_key(|region| &regions[*region]);
        let agents: Vec<AgentId> = agents;
        let mut agents_by_name: Vec<usize> = (0..agents.len()).collect();
        agents_by_name.sort_by_key(|agent| &agents[*agent]);
        Self { service, services, regions, agents, by_name, agents_by_name }
    }

    pub fn region(&self, id: &RegionId) -> usize {
        self.regions.iter().position(|existing| existing == id).expect("a region of the world")
    }

    pub fn agent(&self, id: &AgentId) -> Option<usize> {
        self.agents.iter().position(|existing| existing == id)
    }
}

impl SimConfig {
    pub fn manifest(&self) -> Manifest {
        match &self.input {
            Some(input) => input.manifest.clone(),
            None => parsed(&self.yaml()),
        }
    }

    fn lines(&self, line: &dyn Fn(usize) -> String) -> String {
        (0..self.workloads).map(line).collect()
    }

    /// Regions, objectives, the check, what is published.
    fn common(&self, name: &str) -> String {
        let roles = self.lines(&|at| format!("  {}: {}\n", REGIONS[at], if at == 0 { "primary" } else { "standby" }));
        let addresses = self.lines(&|at| format!("        {}: api{at}.example.com:443\n", REGIONS[at]));
        let published = self.lines(&|at| {
            format!(
                "      {}:\n        - {{ type: A, ttl: 30s, values: [10.0.{at}.1, 10.0.{at}.2] }}\n        \
                 - {{ type: AAAA, ttl: 30s, values: [\"2001:db8::{at}\"] }}\n",
                REGIONS[at]
            )
        });
        let traffic = format!(
            "traffic:\n  - name: www\n    zone-id: {ZONE}\n    record: {}\n    active:\n{published}",
            record_of(name)
        );
        format!(
            "regions:\n{roles}objectives: {{ rto: 5m, rpo: {}s }}\n\
             checks:\n  - name: {CHECK}\n    tcp:\n      addresses:\n{addresses}    interval: {}ms\n    timeout: {}ms\n    \
             failure-threshold: {}\n    success-threshold: {}\n{}",
            self.rpo_s.unwrap_or(5),
            self.interval / MILLI,
            self.timeout / MILLI,
            self.failure_threshold,
            self.success_threshold,
            if self.features.traffic || name != SERVICE { traffic } else { String::new() },
        )
    }

    pub fn yaml(&self) -> String {
        let servers = self.lines(&|at| {
            format!("        {}: {{ host: pg{at}.example.com, user: mesh, tls: {{ ca-file: ca.pem }} }}\n", REGIONS[at])
        });
        let topics = self.lines(&|at| format!("      {}: arn:aws:sns:{}:1:oncall.fifo\n", REGIONS[at], REGIONS[at]));
        let notifications = if self.features.traffic {
            format!("notifications:\n  - name: oncall\n    sns:\n{topics}")
        } else {
            String::new()
        };
        let rule =
            if self.features.safety_rule { "safety:\n  - { name: fresh, rule: lag(database) < 20s }\n" } else { "" };
        let loss = if self.rpo_s.is_some() { "block" } else { "accept" };
        let mode = if self.features.needs_approval { "fence" } else { "full" };
        let terms = format!("lease: {{ length: {}s, margin: {}ms }}\n", self.lease_s, self.margin / MILLI);
        let fence = match self.features.no_lease_fence {
            true => String::new(),
            false => {
                let slow = format!("  - watchdog: {{ reaction: {}s }}\n", self.slowest_reaction_s());
                let slow = if self.features.lifecycle.slow_fence { slow } else { String::new() };
                let second_fence =
                    if self.features.lifecycle.two_fences { "  - database: postgresql-read-only\n" } else { "" };
                format!("fence:\n  - lease-endpoint: {{ reaction: {}s }}\n{slow}{second_fence}{terms}", self.reaction_s)
            }
        };
        format!(
            "apiVersion: mesh/v1\nservice: {SERVICE}\nwriter: single\n{}\
             resources:\n  - name: {DATABASE}\n    postgresql:\n      instances:\n{servers}{notifications}{rule}{fence}\
             policy:\n  automatic: {mode}\n  sustained: {}ms\n  cooldown: {}s\n  loss: {loss}\n  \
             fence-timeout: 1m\n  catch-up-timeout: 1m\n  traffic-timeout: 1m\n  notification-timeout: 1m\n",
            self.common(SERVICE),
            self.sustained / MILLI,
            self.cooldown_s,
        )
    }

    /// The first of them needs the one with the database, the last one the one before it.
    fn stateless_yaml(&self, index: usize) -> String {
        let needs = match index {
            0 => format!("depends-on: [{SERVICE}]\n"),
            index if index + 1 == STATELESS_SERVICES_MAX => format!("depends-on: [{}]\n", stateless_service(index - 1)),
            _ => String::new(),
        };
        format!(
            "apiVersion: mesh/v1\nservice: {}\nwriter: multi\n{needs}{}policy:\n  automatic: full\n  sustained: {}ms\n  \
             cooldown: {}s\n  traffic-timeout: 1m\n",
            stateless_service(index),
            self.common(stateless_service(index).as_str()),
            self.sustained / MILLI,
            self.cooldown_s,
        )
    }

    /// The longest reaction time among the dead-man fences. Each fence stops only some writers, so the slowest counts.
    pub const fn slowest_reaction_s(&self) -> u64 {
        if self.features.lifecycle.slow_fence { self.reaction_s + SLOWER_S } else { self.reaction_s }
    }

    /// Agents of a trial that is over, registered in the first region. Their names sort before those of the standby's.
    pub fn stale_agents(&self, names: &Names) -> Vec<AgentId> {
        let count =
            if self.features.lifecycle.stale_agents { REGISTERED_AGENTS.saturating_sub(names.agents.len()) } else { 0 };
        (0..count).map(|index| AgentId::new(format!("trial-{index:02}")).expect("a name")).collect()
    }

    pub fn check(&self) -> &str {
        self.input.as_ref().map_or(CHECK, |input| &input.check)
    }

    pub fn database(&self) -> &str {
        self.input.as_ref().map_or(DATABASE, |input| &input.database)
    }

    /// Between two questions of one kind by one agent.
    pub fn probe_interval(&self, is_lag: bool) -> Micros {
        let lag = self.input.as_ref().filter(|_| is_lag).map(|input| input.lag_interval);
        lag.unwrap_or(self.interval)
    }

    /// Are there leases, so that nobody may let a region write without one?
    pub fn is_leased(&self) -> bool {
        self.input.as_ref().map_or(!self.features.no_lease_fence, |input| input.manifest.fence.is_leased())
    }

    /// Does something on the writers' way ask for the lease?
    pub fn is_gated(&self) -> bool {
        self.input
            .as_ref()
            .map_or(!self.features.no_lease_fence, |input| input.manifest.fence.dead_man_reaction().is_some())
    }

    /// What was committed before the world begins.
    pub fn bootstrap_commands(&self, names: &Names) -> Vec<Command> {
        let mut commands = vec![Command::NameMesh { mesh: "sim".to_owned() }];
        let stateless_services = (0..names.services.len() - 1).map(|index| parsed(&self.stateless_yaml(index)));
        for manifest in std::iter::once(self.manifest()).chain(stateless_services) {
            let service = manifest.service.clone();
            commands.push(Command::ApplyManifest {
                manifest: Box::new(manifest),
                source: String::new(),
                by: "admin".to_owned(),
                expected_version: 0,
            });
            commands.push(Command::SetEnabled { service, enabled: true, writer: None, by: "admin".to_owned() });
        }
        for (index, agent) in names.agents.iter().enumerate() {
            let region = names.regions[index / AGENTS_PER_REGION].clone();
            commands.push(Command::RegisterAgent { agent: agent.clone(), region });
            if self.features.lifecycle != Lifecycle::default() {
                commands.push(Command::BindJournal { agent: agent.clone(), journal: journal_of(index, 0) });
            }
        }
        let region = &names.regions[0];
        let stale_agents = self.stale_agents(names).into_iter();
        commands.extend(stale_agents.map(|agent| Command::RegisterAgent { agent, region: region.clone() }));
        if self.features.people.is_some() {
            commands.extend(KEYS.iter().enumerate().map(|(index, (key, owner))| enrolment(index, key, owner)));
        }
        commands
    }
}

pub fn stateless_service(index: usize) -> ServiceId {
    ServiceId::new(format!("web{index}")).expect("a name")
}

/// One of those without a database.
pub fn is_stateless(service: &ServiceId) -> bool {
    (0..STATELESS_SERVICES_MAX).any(|index| stateless_service(index) == *service)
}

pub fn record_of(service: &str) -> String {
    format!("{service}.example.com")
}

fn parsed(yaml: &str) -> Manifest {
    mesh_manifest::parse(yaml, "sim.yaml").unwrap_or_else(|problems| panic!("{problems:?}\n{yaml}"))
}

/// From the third on, two others have signed it.
fn enrolment(index: usize, key: &str, owner: &str) -> Command {
    let key = KeyId::new(key).expect("a name");
    let public_key = vec![u8::try_from(index).expect("few") + 1; 32];
    let hex: String = public_key.iter().map(|byte| format!("{byte:02x}")).collect();
    let subject = auth::enroll_subject(&key, owner, &hex);
    let approval = |(by, _): &(&str, &str)| Approval {
        key: KeyId::new(*by).expect("a name"),
        subject: subject.clone(),
        expires_at: Timestamp::from_millis(u64::MAX / 2),
        signature: Vec::new(),
        at: Timestamp::default(),
    };
    let approvals = if index < 2 { Vec::new() } else { KEYS[..2].iter().map(approval).collect() };
    Command::EnrollKey { key, owner: owner.to_owned(), public_key, approvals, by: "admin".to_owned() }
}

/// After the bootstrap commands, on every replica.
pub fn offset_intent_seqs(cluster: &mut ClusterState, names: &Names) {
    for (index, id) in names.services.iter().enumerate() {
        let spread = IntentSeq(index as u64 * INTENT_SEQ_STRIDE);
        cluster.services.get_mut(id).expect("the cluster was bootstrapped").intent = spread;
    }
}
