//! The identities whose certificates this process refuses, at either end of a connection. Coordinators take it from the
//! replicated state, agents from the leader.

use std::sync::{Arc, PoisonError, RwLock};

use mesh_core::auth::Identity;
use mesh_core::auth::denied::{DenyList, refusal};

#[derive(Debug, Default)]
pub struct Denials(RwLock<Arc<DenyList>>);

impl Denials {
    /// Replaces the former list. Each call and each new connection is checked against the newest.
    pub fn set(&self, denied: DenyList) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(denied);
    }

    /// Why this identity is refused, if it is.
    pub fn refusal(&self, identity: &Identity) -> Option<String> {
        let denied = Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner));
        refusal(&denied, identity)
    }
}
