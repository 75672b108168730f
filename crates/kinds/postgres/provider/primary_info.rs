//! The identity of a replica's primary, as the primary reports it. Without it, a replica of the wrong server would look
//! healthy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures::future::join_all;
use mesh_core::kinds::postgres::PostgresInstance;
use serde::Deserialize;

use super::PostgresProvider;
use super::logins::Login;
use super::promotion_info::UpstreamAddress;
use super::unfenced_writers::UnfencedWriters;

/// The primary may be dead: after this time its last answer is used. A primary that never answered gets the full query
/// timeout.
const PRIMARY_INFO_TIMEOUT: Duration = Duration::from_secs(1);

/// Another standby may be lost, too. Connecting to a distant one takes seven round trips.
const PEER_TIMEOUT: Duration = Duration::from_millis(1500);

/// A standby whose values are lower than its primary's pauses its replay (PostgreSQL, "Hot Standby", "Administrator's
/// Overview").
pub(super) const SETTINGS_SQL: &str = "(SELECT json_object_agg(name, setting::bigint) FROM pg_settings WHERE name IN
  ('max_connections', 'max_worker_processes', 'max_wal_senders', 'max_prepared_transactions', 'max_locks_per_transaction'))";

/// Logical slots, which a physical replica does not have unless they are synchronized (PostgreSQL 17).
pub(super) const LOGICAL_SLOTS_SQL: &str = "(SELECT coalesce(json_agg(slot_name), '[]') FROM pg_replication_slots
  WHERE slot_type = 'logical' AND NOT temporary)";

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct PrimaryInfo {
    pub system_identifier: String,
    pub timeline: u32,
    pub settings: BTreeMap<String, i64>,
    pub logical_slots: BTreeSet<String>,
    pub logins: BTreeSet<Login>,
    pub unfenced: UnfencedWriters,
    pub synchronous_standby_names: String,
    /// Its physical standbys, each as `name (address)`.
    pub standbys: Vec<String>,
}

impl PostgresProvider {
    /// The identity of the server that `replica` should replicate from. `None` if that server has never answered.
    pub(super) async fn primary_info(
        &self,
        replica: &PostgresInstance,
        source: &PostgresInstance,
    ) -> Option<PrimaryInfo> {
        if replica == source {
            return None;
        }
        match self.positions.primary_info(replica) {
            // The lag measurement has already waited this long for the primary, and keeps polling it.
            Some(_) if self.unanswered.unresponsive_for(source, Instant::now()) >= PRIMARY_INFO_TIMEOUT => {}
            // If the session hangs, a caller with a longer timeout drops it.
            Some(_) => drop(tokio::time::timeout(PRIMARY_INFO_TIMEOUT, self.query_primary(replica, source)).await),
            None => self.query_primary(replica, source).await,
        }
        self.positions.primary_info(replica)
    }

    /// The address of another standby that has more WAL than `target`, by the positions now. While the primary answers,
    /// its fence decides what the target must have.
    pub(super) async fn peer_ahead(
        &self,
        target: &PostgresInstance,
        source: &PostgresInstance,
        peers: &[PostgresInstance],
    ) -> Option<String> {
        if peers.is_empty() || self.state_within(source, PRIMARY_INFO_TIMEOUT).await.is_ok() {
            return None;
        }
        let states = join_all(peers.iter().map(|peer| self.state_within(peer, PEER_TIMEOUT))).await;
        let target = self.state(target).await.ok().filter(|target| target.in_recovery)?;
        let answered = peers.iter().zip(states).filter_map(|(peer, state)| Some((peer, state.ok()?)));
        let ahead = answered.filter(|(_, state)| {
            state.system_identifier == target.system_identifier
                && state.received_timeline == target.received_timeline
                && state.position() > target.position()
        });
        ahead.max_by_key(|(_, state)| state.position()).map(|(peer, _)| peer.address())
    }

    /// Does the replica's own configuration name the address of `source`?
    pub(super) async fn is_upstream(&self, upstream: Option<&UpstreamAddress>, source: &PostgresInstance) -> bool {
        let Some(UpstreamAddress { host: Some(host), port }) = upstream else { return false };
        if *port != source.port {
            return false;
        }
        if host.split(',').any(|host| source.members().iter().any(|member| host.eq_ignore_ascii_case(&member.host))) {
            return true;
        }
        let (configured, expected) = tokio::join!(self.resolver.addresses(host), self.resolver.addresses(&source.host));
        configured.is_ok_and(|configured| {
            expected.is_ok_and(|expected| configured.iter().any(|address| expected.contains(address)))
        })
    }
}
