//! The state of a server as a probe sees it, from any region.

use std::time::{Duration, Instant};

use mesh_core::kinds::postgres::PostgresInstance;
use mesh_core::model::time::Timestamp;
use mesh_providers::probe_error::ProbeError;

use super::PostgresProvider;
use super::state::ServerState;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerStatus {
    /// The duration of one query, including the time to connect if no session was open.
    pub latency: Duration,
    pub in_recovery: bool,
    pub timeline: u32,
    /// A new transaction could write: out of recovery, and not read-only by default.
    pub writable: bool,
    /// Set if the server is in recovery.
    pub replica: Option<ReplicaStatus>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    pub streaming: bool,
    /// `None` while it does not stream: the time since the last replayed commit means nothing then.
    pub lag: Option<Duration>,
    /// Bytes of WAL that were received but not yet replayed.
    pub lag_bytes: Option<u64>,
    /// By the server's clock.
    pub measured_at: Timestamp,
}

impl PostgresProvider {
    /// Queries one server once.
    pub(crate) async fn server_status(
        &self,
        instance: &PostgresInstance,
        timeout: Duration,
    ) -> Result<ServerStatus, ProbeError> {
        let started = Instant::now();
        let state = self.state_within(instance, timeout).await?;
        Ok(summarize(&state, started.elapsed()))
    }

    /// Reads the server's state within `timeout`. Connecting to a distant server takes seven round trips, which may be
    /// longer, so connecting continues in the background for the next query.
    pub(super) async fn state_within(
        &self,
        instance: &PostgresInstance,
        timeout: Duration,
    ) -> Result<ServerState, ProbeError> {
        let had_session = self.sessions.cached(instance).is_some();
        let state = async { ServerState::read(&*self.sessions.open_detached(instance).await?).await };
        match tokio::time::timeout(timeout, state).await {
            Ok(state) => state.map_err(|error| error.0),
            Err(_) => {
                if had_session {
                    self.sessions.evict(instance);
                }
                let address = instance.address();
                Err(ProbeError::Target(format!("{address}: no answer within {} ms", timeout.as_millis())))
            }
        }
    }
}

fn summarize(state: &ServerState, latency: Duration) -> ServerStatus {
    let replica = state.in_recovery.then(|| ReplicaStatus {
        streaming: state.streaming,
        lag: state.lag_ms().map(Duration::from_millis),
        lag_bytes: state.lag_bytes(),
        measured_at: Timestamp::from_millis(state.now_ms),
    });
    ServerStatus {
        latency,
        in_recovery: state.in_recovery,
        timeline: state.timeline,
        writable: !state.in_recovery && !state.read_only,
        replica,
    }
}
