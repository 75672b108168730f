//! Everything outside the mesh: regions, applications, databases, tables, DNS names and the pager.

mod database;
mod global_cluster;
mod resources;
mod synchronous;
mod writes;

use mesh_core::model::ids::Token;

pub use database::Database;
pub use global_cluster::Membership;
pub use resources::{Resource, ResourceState};
pub use writes::Writes;

use crate::setup::{FRONT, ORDERS, Setup};

pub const SECOND: u64 = 1_000;

/// Saturday, 2026-01-03 00:00 UTC: three hours before the window of the drills.
const START: u64 = 1_767_398_400 * SECOND;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Link {
    #[default]
    Up,
    /// Everything in the region runs, and nothing outside reaches it.
    Cut,
    /// Nothing in the region runs. Its disks survive.
    Lost,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Region {
    pub link: Link,
    pub database: Database,
    pub pool: Pool,
    pub resources: [ResourceState; Resource::ALL.len()],
    /// `None`: it does not exist.
    pub table: Option<Writes>,
    /// The operator's hook has stopped the writers of the table.
    pub hook_fenced: bool,
    /// The writes in its snapshots, renamed instances and saved data directories.
    pub retained: Writes,
    /// A firewall keeps Route 53's health checkers from the agents.
    pub blocks_health_checks: bool,
    pub writable_since: Option<u64>,
    /// An agent of the region has a write lease, so the proxy is open.
    pub has_lease: bool,
    /// Two people accepted that the region may still accept writes.
    pub loss_approved: bool,
    /// An outsider made it accept writes, and the mesh has neither fenced it nor chosen it since.
    pub manually_unfenced: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Gate {
    #[default]
    Passes,
    Fails,
    NoData,
}

/// A PgBouncer.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pool {
    /// The region of the server that it leads to.
    pub server: usize,
    pub paused: bool,
    pub stopped: bool,
}

/// The part of the world that belongs to one service.
#[derive(Clone, Copy, Debug, Default)]
pub struct Application {
    pub stopped: [bool; 3],
    pub destroyed: [bool; 3],
    /// Since when the health check of each region has failed.
    pub failing_since: [Option<u64>; 3],
    pub gate: Gate,
    /// The check that rolls a rollout back fails.
    pub has_errors: bool,
    pub name: DnsName,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct DnsName {
    /// Each region's share of the clients, in percent.
    pub shares: [u32; 3],
    pub ttl: u64,
    pub token: Token,
    pub changed_at: u64,
    /// An outsider made the last change.
    pub edited: bool,
}

/// A notification that reached the receiver.
#[derive(Clone, Debug)]
pub struct Notification {
    pub service: usize,
    pub kind: &'static str,
    pub key: String,
    pub at: u64,
    pub pages: bool,
    pub resolved: bool,
}

#[derive(Clone, Debug)]
pub struct World {
    pub setup: Setup,
    /// Milliseconds since 1970.
    pub now: u64,
    pub regions: [Region; 3],
    pub applications: [Application; 3],
    /// Every write that was acknowledged to a client.
    pub acknowledged: Writes,
    /// The writes that two people have given up, or that a move left in a table which the manifest did not name.
    pub discarded: Writes,
    /// The names of snapshots and renamed instances.
    pub copies: Vec<String>,
}

impl World {
    pub fn new(setup: Setup) -> Self {
        let primary = Database { exists: setup.engine().is_some(), timeline: 1, ..Database::default() };
        let region = |region: usize| {
            let is_replica = primary.exists && region > 0 && region < setup.regions();
            Region {
                database: match region {
                    0 => primary,
                    _ if is_replica => Database::replica_of(0, &primary, START),
                    _ => Database::default(),
                },
                table: setup.has_table().then(Writes::default),
                hook_fenced: region > 0,
                resources: Resource::ALL.map(|(resource, _)| ResourceState {
                    size: u32::from(region == 0 || resource.is_only_checked()),
                    changed_at: START,
                    ..ResourceState::default()
                }),
                ..Region::default()
            }
        };
        let name = DnsName { shares: [100, 0, 0], ttl: 60, ..DnsName::default() };
        Self {
            setup,
            now: START,
            regions: std::array::from_fn(region),
            applications: [Application { name, ..Application::default() }; 3],
            acknowledged: Writes::default(),
            discarded: Writes::default(),
            copies: Vec::new(),
        }
    }

    pub fn is_up(&self, region: usize) -> bool {
        self.regions[region].link == Link::Up
    }

    pub fn reaches(&self, from: usize, to: usize) -> bool {
        if from == to { self.regions[to].link != Link::Lost } else { self.is_up(from) && self.is_up(to) }
    }

    /// Whether the store itself accepts writes, whatever a proxy in front of it does.
    pub fn is_writable(&self, region: usize) -> bool {
        let local = &self.regions[region];
        match self.setup.engine() {
            Some(_) => local.database.accepts_writes(),
            None => local.table.is_some() && !local.hook_fenced,
        }
    }

    /// Whether a client in the region can write.
    pub fn is_writer(&self, region: usize) -> bool {
        let local = &self.regions[region];
        local.link != Link::Lost
            && self.is_writable(region)
            && self.can_confirm(region)
            && (local.has_lease || !self.setup.has_proxy())
    }

    /// Whether the region cannot answer clients, whichever region writes.
    pub fn is_broken(&self, service: usize, region: usize) -> bool {
        let application = &self.applications[service];
        let lacks_database =
            service != FRONT && self.setup.engine().is_some() && !self.regions[region].database.is_running();
        !self.is_up(region)
            || application.stopped[region]
            || application.destroyed[region]
            || lacks_database
            || self.lacks_prerequisite(service, region)
    }

    /// The writes that the region stores.
    pub fn stored(&self, region: usize) -> Writes {
        self.regions[region].database.writes | self.regions[region].table.unwrap_or_default()
    }

    /// The writes that somebody could still read, if necessary from a stopped server or a snapshot.
    pub fn readable(&self) -> Writes {
        (0..3).fold(Writes::default(), |all, region| all | self.stored(region) | self.regions[region].retained)
    }

    pub fn is_streaming(&self, region: usize) -> bool {
        let replica = &self.regions[region].database;
        replica.source.is_some_and(|source| {
            let primary = &self.regions[source].database;
            let is_connected = self.reaches(region, source) && primary.is_running() && replica.is_running();
            is_connected && !replica.orphaned && (replica.writes - primary.writes).is_empty()
        })
    }

    /// One round: replicas receive the writes of the previous round, and then clients write.
    pub fn advance(&mut self) {
        self.rebuild_deposed_clusters();
        self.advance_transitions();
        for region in 0..3 {
            let replica = self.regions[region].database;
            if let Some(source) = replica.source.filter(|_| self.is_streaming(region) && !replica.replication_paused) {
                let Database { writes, timeline, .. } = self.regions[source].database;
                self.regions[region].database = Database { writes, timeline, caught_up_at: self.now, ..replica };
            }
        }
        for region in 0..3 {
            if self.is_writer(region) {
                self.write(region);
            }
            self.regions[region].writable_since =
                self.is_writable(region).then(|| self.regions[region].writable_since.unwrap_or(self.now));
        }
        // A deep check also fails where clients arrive and cannot write.
        let cannot_write = self.setup.has("deep-check")
            && self.setup.has_data()
            && !(0..3).any(|region| self.is_up(region) && self.is_writer(region));
        for (service, region) in (0..3).flat_map(|service| (0..3).map(move |region| (service, region))) {
            let has_clients = service == ORDERS && self.applications[service].name.shares[region] > 0;
            let fails =
                self.is_broken(service, region) || self.is_degraded(service, region) || cannot_write && has_clients;
            let since = &mut self.applications[service].failing_since[region];
            *since = fails.then(|| since.unwrap_or(self.now));
        }
    }

    pub fn write(&mut self, region: usize) {
        if !self.can_confirm(region) {
            return;
        }
        let local = &mut self.regions[region];
        let database = local.database.exists.then_some(&mut local.database.writes);
        for store in database.into_iter().chain(&mut local.table) {
            let write = usize::try_from(self.acknowledged.count()).expect("a small number");
            if write < writes::WRITES_MAX {
                store.insert(write);
                self.acknowledged.insert(write);
            }
        }
        self.confirm(region);
    }

    /// Removes the database of a region. Its replicas do not follow a later one of the same name.
    pub fn remove_database(&mut self, region: usize) {
        self.regions[region].database = Database::default();
        for other in &mut self.regions {
            other.database.orphaned |= other.database.source == Some(region);
        }
    }

    /// What `terraform apply` does: creates whatever `orders` lacks in the region.
    pub fn deploy(&mut self, region: usize) {
        if std::mem::take(&mut self.applications[ORDERS].destroyed[region]) {
            self.resize(Resource::Msk, region, 1, false);
            self.resize(Resource::GlobalTable, region, 1, false);
        }
        if self.setup.has_table() {
            self.regions[region].table.get_or_insert_default();
        }
        let primary = (0..3).find(|other| self.regions[*other].database.accepts_writes());
        if let Some(primary) = primary.filter(|_| !self.regions[region].database.exists) {
            self.regions[region].database = Database::replica_of(primary, &self.regions[primary].database, self.now);
        }
    }

    /// What `terraform destroy` does.
    pub fn destroy(&mut self, region: usize) {
        self.applications[ORDERS].destroyed[region] = true;
        self.regions[region].table = None;
        self.regions[region].resources = Default::default();
        self.regions[region].retained = Writes::default();
        self.regions[region].hook_fenced = true;
        self.remove_database(region);
    }
}
