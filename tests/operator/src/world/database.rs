//! A PostgreSQL server, an RDS instance or an Aurora cluster.

use mesh_core::model::ids::Token;

use super::{Membership, Writes};

#[derive(Clone, Copy, Debug, Default)]
pub struct Database {
    pub exists: bool,
    pub stopped: bool,
    /// The region of its primary. `None`: it is a primary itself.
    pub source: Option<usize>,
    /// The source before its promotion.
    pub former_source: Option<usize>,
    /// RDS: its source was renamed or deleted, and another instance may have that name now.
    pub orphaned: bool,
    pub membership: Membership,
    pub fenced: bool,
    /// PostgreSQL: its fence has made it a standby without a primary.
    pub demoted: bool,
    /// RDS: sessions from before the fence. They write until a reboot.
    pub old_sessions: bool,
    pub timeline: u32,
    /// The number of its writes when it was promoted.
    pub promoted_at_position: u64,
    /// PostgreSQL: the token of the last fence, un-fence or promotion.
    pub token: Token,
    pub replication_paused: bool,
    /// PostgreSQL: the region of the standby that must confirm each commit.
    pub waits_for: Option<usize>,
    /// When it could last confirm a commit.
    pub confirmed_at: u64,
    /// When it last had every write of its source.
    pub caught_up_at: u64,
    pub writes: Writes,
}

impl Database {
    pub fn replica_of(source: usize, primary: &Self, now: u64) -> Self {
        let (timeline, writes) = (primary.timeline, primary.writes);
        Self { exists: true, source: Some(source), timeline, writes, caught_up_at: now, ..Self::default() }
    }

    pub const fn is_running(&self) -> bool {
        self.exists && !self.stopped
    }

    pub const fn accepts_writes(&self) -> bool {
        self.is_running() && self.source.is_none() && (!self.fenced || self.old_sessions)
    }

    /// Identifies the last write before a position. `None` if the server has not reached it.
    pub fn wal_digest(&self, position: u64) -> Option<String> {
        let mut writes = (1..).zip(self.writes.numbers());
        writes.find(|(at, _)| *at == position).map(|(_, write)| write.to_string())
    }

    pub fn promote(&mut self) {
        self.former_source = self.source.take().filter(|_| !self.orphaned);
        self.promoted_at_position = self.writes.count();
        self.timeline += 1;
        (self.orphaned, self.replication_paused) = (false, false);
    }
}
