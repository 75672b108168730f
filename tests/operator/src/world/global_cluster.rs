//! What AWS does with the clusters of an Aurora Global Database.

use super::{Database, World};

/// A cluster's place in its global cluster. It has no meaning for other databases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Membership {
    #[default]
    Member,
    /// The writer before a failover. It accepts writes until AWS reaches it.
    Deposed,
    /// An outsider has removed it, so it accepts writes of its own.
    Detached,
}

impl World {
    pub fn global_writer(&self) -> Option<usize> {
        let writes = |database: &Database| {
            database.exists && database.source.is_none() && database.membership == Membership::Member
        };
        self.regions.iter().position(|region| writes(&region.database))
    }

    /// SwitchoverGlobalCluster.
    pub fn switch_global_cluster(&mut self, to: usize) -> Result<(), &'static str> {
        let target = self.regions[to].database;
        let is_ready =
            |from: &usize| target.source == Some(*from) && self.is_streaming(to) && !target.replication_paused;
        let from = self.global_writer().filter(is_ready).ok_or("the clusters cannot be synchronized")?;
        let writer = self.regions[from].database;
        self.regions[to].database = writer;
        self.regions[from].database = Database::replica_of(to, &writer, self.now);
        self.replicate_from(to);
        Ok(())
    }

    /// FailoverGlobalCluster with AllowDataLoss.
    pub fn fail_global_cluster_over(&mut self, to: usize) -> Result<(), &'static str> {
        let target = self.regions[to].database;
        if !target.is_running() || target.source.is_none() {
            return Err("the target is not an available replica");
        }
        if let Some(from) = self.global_writer() {
            self.regions[from].database.membership = Membership::Deposed;
        }
        self.regions[to].database.promote();
        self.replicate_from(to);
        Ok(())
    }

    /// AWS keeps a snapshot of a former writer that has returned, and makes it a replica.
    pub(super) fn rebuild_deposed_clusters(&mut self) {
        for region in 0..3 {
            let former = self.regions[region].database;
            let is_due = |writer: &usize| former.membership == Membership::Deposed && self.reaches(region, *writer);
            let Some(writer) = self.global_writer().filter(is_due).filter(|_| former.is_running()) else { continue };
            self.regions[region].retained = self.regions[region].retained | former.writes;
            self.regions[region].database = Database::replica_of(writer, &self.regions[writer].database, self.now);
        }
    }

    fn replicate_from(&mut self, writer: usize) {
        for replica in self.regions.iter_mut().filter(|region| region.database.source.is_some()) {
            replica.database.source = Some(writer);
        }
    }
}
