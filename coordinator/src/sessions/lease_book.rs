//! The leader's ledger of leases, one for each term.

use std::sync::{Mutex, PoisonError};

use mesh_core::controller::leases::Ledger;
use mesh_core::controller::leases::continuity::Continuity;
use mesh_core::lease::Mono;
use tokio::time::Instant;

pub struct LeaseBook {
    /// The origin of the ledger's clock, earlier than any election in this process.
    started: Instant,
    of_term: Mutex<(u64, Ledger, Continuity)>,
}

impl Default for LeaseBook {
    fn default() -> Self {
        Self { started: Instant::now(), of_term: Mutex::default() }
    }
}

impl LeaseBook {
    /// Runs `look` on the ledger of `term`; returns `None` if that term is over. A caller that also reads the state
    /// must do so inside `look`, so that any reader that sees a lease's revocation also sees the granted lease.
    pub fn with<T>(&self, term: u64, look: impl FnOnce(&mut Ledger, &mut Continuity, Mono) -> T) -> Option<T> {
        let mut of_term = self.of_term.lock().unwrap_or_else(PoisonError::into_inner);
        let now = self.started.elapsed();
        if term < of_term.0 {
            return None;
        }
        if term > of_term.0 {
            *of_term = (term, Ledger::elected(now), Continuity::default());
        }
        let (_, ledger, continuity) = &mut *of_term;
        Some(look(ledger, continuity, now))
    }
}
