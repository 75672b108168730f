//! The identity of a replica's primary, as the primary reports it. Without it, a replica of the wrong server would look
//! healthy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use mesh_core::kinds::postgres::PostgresInstance;
use serde::Deserialize;

use super::Servers;
use super::logins::Login;
use super::prospect::Follows;
use super::unfenced::Unfenced;

/// The primary may be dead: after this time its last answer is used. A primary that never answered gets the full query
/// timeout.
const ORIGIN_WITHIN: Duration = Duration::from_secs(1);

/// A standby whose values are lower than its primary's pauses its replay (PostgreSQL, "Hot Standby", "Administrator's
/// Overview").
pub(super) const SETTINGS: &str = "(SELECT json_object_agg(name, setting::bigint) FROM pg_settings WHERE name IN
  ('max_connections', 'max_worker_processes', 'max_wal_senders', 'max_prepared_transactions', 'max_locks_per_transaction'))";

/// Logical slots, which a physical replica does not have unless they are synchronized (PostgreSQL 17).
pub(super) const SLOTS: &str = "(SELECT coalesce(json_agg(slot_name), '[]') FROM pg_replication_slots
  WHERE slot_type = 'logical' AND NOT temporary)";

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Origin {
    pub system_identifier: String,
    pub timeline: u32,
    pub settings: BTreeMap<String, i64>,
    pub logical_slots: BTreeSet<String>,
    pub logins: BTreeSet<Login>,
    pub unfenced: Unfenced,
}

impl Servers {
    /// The identity of the server that `replica` should replicate from. `None` if that server has never answered.
    pub(super) async fn origin(&self, replica: &PostgresInstance, source: &PostgresInstance) -> Option<Origin> {
        if replica == source {
            return None;
        }
        match self.positions.origin(replica) {
            // The lag measurement has already waited this long for the primary, and keeps asking it.
            Some(_) if self.silences.lasted(source, Instant::now()) >= ORIGIN_WITHIN => {}
            // If the session hangs, a caller with a longer timeout drops it.
            Some(_) => drop(tokio::time::timeout(ORIGIN_WITHIN, self.ask_primary(replica, source)).await),
            None => self.ask_primary(replica, source).await,
        }
        self.positions.origin(replica)
    }

    /// Does the replica's own configuration name the address of `source`?
    pub(super) async fn names(&self, follows: Option<&Follows>, source: &PostgresInstance) -> bool {
        let Some(Follows { host: Some(host), port }) = follows else { return false };
        if *port != source.port {
            return false;
        }
        if host.eq_ignore_ascii_case(&source.host) {
            return true;
        }
        let (one, other) = tokio::join!(self.resolver.addresses(host), self.resolver.addresses(&source.host));
        one.is_ok_and(|one| other.is_ok_and(|other| one.iter().any(|address| other.contains(address))))
    }
}
