//! Synchronous replication. A commit that would wait is not made, since no client learns of it.

use super::World;

impl World {
    pub fn streams_from(&self, standby: usize, primary: usize) -> bool {
        let replica = &self.regions[standby].database;
        replica.source == Some(primary) && self.is_streaming(standby) && !replica.replication_paused
    }

    pub fn can_confirm(&self, region: usize) -> bool {
        self.regions[region].database.waits_for.is_none_or(|standby| self.streams_from(standby, region))
    }

    /// Gives the synchronous standby all writes. Call it only if the region can confirm.
    pub fn confirm(&mut self, region: usize) {
        self.regions[region].database.confirmed_at = self.now;
        if let Some(standby) = self.regions[region].database.waits_for {
            self.regions[standby].database.writes = self.regions[region].database.writes;
        }
    }
}
