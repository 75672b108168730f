//! Channels to the other coordinators, one per address, created when first needed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use mesh_core::auth::Identity;
use mesh_core::model::time::Timestamp;
use mesh_runtime::grpc;
use mesh_runtime::tls::{Denials, Identities};
use tonic::Status;
use tonic::transport::Channel;

pub mod relay_pool;

use relay_pool::RelayPool;

/// More addresses than a mesh has coordinators (5), their predecessors included.
const CHANNELS_MAX: usize = 32;

pub struct Peers {
    identities: Arc<Identities>,
    channels: Mutex<BTreeMap<String, Channel>>,
    /// For agents' sessions that this node forwards.
    pub relay_pool: RelayPool,
}

impl Peers {
    pub fn new(identities: Arc<Identities>) -> Self {
        let relay_pool = RelayPool::new(Arc::clone(&identities));
        Self { identities, channels: Mutex::default(), relay_pool }
    }

    /// When this node's own certificate expires.
    pub fn certificate_expiry(&self) -> Timestamp {
        self.identities.not_after()
    }

    /// The same, but only if its renewal is overdue.
    pub fn overdue_expiry(&self, now: Timestamp) -> Option<Timestamp> {
        self.identities.overdue_expiry(now)
    }

    pub fn authority_expiry(&self) -> Timestamp {
        self.identities.authority_not_after()
    }

    /// The identities whose certificates this node refuses.
    pub fn denials(&self) -> &Denials {
        self.identities.denials()
    }

    /// The name in this node's own certificate.
    pub fn own_name(&self) -> String {
        self.identities.identity().name
    }

    /// The coordinator that answered last at `address`, by its certificate.
    pub fn identity_at(&self, address: &str) -> Option<Identity> {
        self.identities.server_identity(address)
    }

    pub fn channel(&self, address: &str) -> Result<Channel, Status> {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        if channels.len() >= CHANNELS_MAX {
            channels.clear();
        }
        let channel = grpc::connect(address, &self.identities)
            .map_err(|error| Status::unavailable(format!("coordinator at {address}: {error}")))?;
        channels.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }
}
