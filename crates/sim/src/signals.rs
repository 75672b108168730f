//! Signals in flight to a leader, and its [`LatestSignal`] of a check that is asked once for all services.

use std::cell::OnceCell;
use std::sync::Arc;

use mesh_core::health::Observation;
use mesh_core::health::latest_signal::{LatestSignal, SignalAge};
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::lease::MonotonicTime;
use mesh_core::model::ids::ServiceId;
use mesh_core::model::time::Timestamp;

/// A signal as it is sent.
#[derive(Clone, Debug)]
pub struct SentSignal {
    pub signal: Arc<Signal>,
    pub region: usize,
    pub age: SignalAge,
}

#[derive(Clone, Debug)]
pub struct CheckSignal {
    pub latest: LatestSignal,
    /// The same signal for each of the other services, made on first use.
    other_services: OnceCell<Vec<Arc<Signal>>>,
}

impl SentSignal {
    pub fn is_lag(&self) -> bool {
        matches!(self.signal.reading, Reading::ReplicaLag { .. })
    }
}

impl CheckSignal {
    pub fn new(sent: SentSignal, now: MonotonicTime) -> Self {
        Self { latest: LatestSignal::new(sent.signal, sent.age, now), other_services: OnceCell::new() }
    }

    pub fn update(&mut self, sent: SentSignal, now: MonotonicTime) {
        if !std::ptr::eq(self.latest.signal(), Arc::as_ptr(&sent.signal)) {
            self.other_services = OnceCell::new();
        }
        self.latest.update(sent.signal, sent.age, now);
    }

    pub fn is_failing(&self) -> bool {
        matches!(self.latest.signal().reading, Reading::Failing { .. })
    }

    /// The observation for the `nth` service. The signal names the first.
    pub fn observation_of(
        &self,
        index: usize,
        services: &[ServiceId],
        at: Timestamp,
        now: MonotonicTime,
    ) -> Observation {
        let observation = self.latest.observations(at, now).next().expect("a check has one observation");
        let Some(other) = index.checked_sub(1) else { return observation };
        let signal_for =
            |service: &ServiceId| Arc::new(Signal { service: service.clone(), ..self.latest.signal().clone() });
        let others = self.other_services.get_or_init(|| services.iter().skip(1).map(signal_for).collect());
        Observation { signal: Arc::clone(&others[other]), ..observation }
    }
}
