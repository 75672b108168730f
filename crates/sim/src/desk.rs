//! Signals on their way to a leader, and its [`Held`] of a check that is asked once for all services.

use std::cell::OnceCell;
use std::sync::Arc;

use mesh_core::health::Sight;
use mesh_core::health::held::{Age, Held};
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::lease::Mono;
use mesh_core::model::ids::ServiceId;
use mesh_core::model::time::Timestamp;

/// A signal as it is sent.
#[derive(Clone, Debug)]
pub struct SentSignal {
    pub signal: Arc<Signal>,
    pub region: usize,
    pub age: Age,
}

#[derive(Clone, Debug)]
pub struct Check {
    pub held: Held,
    /// The same signal for each of the other services, made on first use.
    of_others: OnceCell<Vec<Arc<Signal>>>,
}

impl SentSignal {
    pub fn is_lag(&self) -> bool {
        matches!(self.signal.reading, Reading::ReplicaLag { .. })
    }
}

impl Check {
    pub fn new(reported: SentSignal, now: Mono) -> Self {
        Self { held: Held::new(reported.signal, reported.age, now), of_others: OnceCell::new() }
    }

    pub fn renew(&mut self, reported: SentSignal, now: Mono) {
        if !std::ptr::eq(self.held.signal(), Arc::as_ptr(&reported.signal)) {
            self.of_others = OnceCell::new();
        }
        self.held.renew(reported.signal, reported.age, now);
    }

    pub fn fails(&self) -> bool {
        matches!(self.held.signal().reading, Reading::Failing { .. })
    }

    /// The sight of the `nth` service. The signal names the first.
    pub fn sight_of(&self, nth: usize, services: &[ServiceId], at: Timestamp, now: Mono) -> Sight {
        let sight = self.held.sights(at, now).next().expect("a check has one sight");
        let Some(other) = nth.checked_sub(1) else { return sight };
        let said = |service: &ServiceId| Arc::new(Signal { service: service.clone(), ..self.held.signal().clone() });
        let others = self.of_others.get_or_init(|| services.iter().skip(1).map(said).collect());
        Sight { signal: Arc::clone(&others[other]), ..sight }
    }
}
