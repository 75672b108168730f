//! Connections to the leader for the agents' sessions that this node forwards. They are separate from other
//! connections, so that the many streams do not delay people's requests.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use mesh_runtime::grpc::{self, STREAMS_PER_CONNECTION_MAX};
use mesh_runtime::tls::Identities;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

/// Sessions on one connection.
const SESSIONS_PER_CONNECTION_MAX: usize = 200;
const _: () =
    assert!(SESSIONS_PER_CONNECTION_MAX < STREAMS_PER_CONNECTION_MAX as usize, "no session may wait for a free stream");
const CONNECTIONS_MAX: usize = 20;
const WARM_TIMEOUT: Duration = Duration::from_secs(2);
/// Sessions that one coordinator forwards: the agents of one region of a large mesh.
pub const FORWARDED_MAX: usize = SESSIONS_PER_CONNECTION_MAX * CONNECTIONS_MAX;

pub struct RelayPool {
    identities: Arc<Identities>,
    connections: Vec<Arc<Connection>>,
}

struct Connection {
    slots: Arc<Semaphore>,
    /// The channel, with the address of the leader that it leads to.
    channel: Mutex<Option<(String, Channel)>>,
}

/// One session's slot on a connection. Dropping it frees the slot.
pub struct RelaySlot {
    pub channel: Channel,
    connection: Arc<Connection>,
    _permit: OwnedSemaphorePermit,
}

impl RelaySlot {
    /// Drops the connection as unusable. The next caller opens a new one.
    pub fn discard_connection(&self) {
        *self.connection.channel.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

impl RelayPool {
    pub fn new(identities: Arc<Identities>) -> Self {
        let connection =
            || Connection { slots: Arc::new(Semaphore::new(SESSIONS_PER_CONNECTION_MAX)), channel: Mutex::default() };
        Self {
            identities,
            connections: std::iter::repeat_with(|| Arc::new(connection())).take(CONNECTIONS_MAX).collect(),
        }
    }

    /// How many sessions are forwarded now.
    pub fn in_use(&self) -> usize {
        self.connections
            .iter()
            .map(|connection| SESSIONS_PER_CONNECTION_MAX.saturating_sub(connection.slots.available_permits()))
            .sum()
    }

    /// A place on a connection to `leader`.
    pub fn acquire(&self, leader: &str) -> Result<RelaySlot, Status> {
        let free = self
            .connections
            .iter()
            .find_map(|connection| Some((connection, Arc::clone(&connection.slots).try_acquire_owned().ok()?)));
        let (connection, permit) = free.ok_or_else(|| {
            Status::resource_exhausted(format!(
                "this coordinator already forwards the sessions of {FORWARDED_MAX} agents"
            ))
        })?;
        Ok(RelaySlot {
            channel: self.channel(connection, leader)?,
            connection: Arc::clone(connection),
            _permit: permit,
        })
    }

    /// Connects to `leader` before a session needs it, because agents whose leases are running out cannot wait for
    /// that.
    pub async fn warm(&self, leader: &str) {
        let Some(connection) = self.connections.first() else { return };
        let Ok(channel) = self.channel(connection, leader) else { return };
        let mut health = HealthClient::new(channel);
        let response = timeout(WARM_TIMEOUT, health.check(HealthCheckRequest::default())).await;
        let reached = match response {
            // A refusal also proves that the leader was reached.
            Ok(response) => response.err().is_none_or(|status| status.code() != Code::Unavailable),
            Err(_) => false,
        };
        if !reached && Arc::strong_count(connection) == 1 {
            *connection.channel.lock().unwrap_or_else(PoisonError::into_inner) = None;
        }
    }

    fn channel(&self, connection: &Connection, leader: &str) -> Result<Channel, Status> {
        let mut cached = connection.channel.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((address, channel)) = cached.as_ref()
            && address == leader
        {
            return Ok(channel.clone());
        }
        let channel = grpc::connect(leader, &self.identities)
            .map_err(|error| Status::unavailable(format!("coordinator at {leader}: {error}")))?;
        *cached = Some((leader.to_owned(), channel.clone()));
        Ok(channel)
    }
}
