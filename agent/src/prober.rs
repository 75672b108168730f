//! Runs every check on every region, and measures the lag of this region's replicas and of those that it feeds. Results
//! are published to the signal cache; the prober decides nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesh_core::health::signal::{Reading, Signal};
use mesh_core::model::ids::{AgentId, RegionId};
use mesh_provider_api::Probes;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::clock::Clock;

pub mod delay;
pub mod schedule;
pub mod signal_cache;
pub mod slots;
pub mod spec;
mod worker;

use delay::ProbeDelay;
use signal_cache::{SignalCache, SignalKey};
use slots::Slots;
use spec::{ProbeSpec, ProbeTarget, WatchedService};
use worker::ProbeWorker;

/// The most probes over all services. Further ones are not run, and that is logged.
pub const PROBES_MAX: usize = 4096;

/// The interval between two checks of published records by one agent.
const RECORD_CHECK_SPACING: Duration = Duration::from_secs(4);

pub struct Prober {
    pub observer: AgentId,
    pub region: RegionId,
    pub probes: Arc<dyn Probes>,
    pub signal_cache: Arc<SignalCache>,
    pub clock: Arc<dyn Clock>,
    pub probe_delay: Arc<ProbeDelay>,
    pub seed: u64,
}

impl Prober {
    /// Follows the watchlist until `stop`. A probe that stays the same keeps its history.
    pub async fn run(self, mut watchlist: watch::Receiver<Arc<Vec<WatchedService>>>, stop: CancellationToken) {
        let slots = Arc::new(Slots::default());
        let mut seeds = StdRng::seed_from_u64(self.seed);
        let mut running: BTreeMap<SignalKey, (ProbeSpec, AbortOnDropHandle<()>)> = BTreeMap::new();
        loop {
            let services = Arc::clone(&watchlist.borrow_and_update());
            let desired = self.desired_probes(&services);
            running.retain(|subject, (spec, _)| {
                let is_unchanged = desired.get(subject) == Some(spec);
                if !is_unchanged {
                    self.signal_cache.remove(subject);
                }
                is_unchanged
            });
            for (subject, spec) in desired {
                running.entry(subject).or_insert_with_key(|subject| {
                    let worker = self.worker(subject, spec.clone(), &slots, seeds.random());
                    (spec, AbortOnDropHandle::new(tokio::spawn(worker.run())))
                });
            }
            tokio::select! {
                changed = watchlist.changed() => if changed.is_err() { return },
                () = stop.cancelled() => return,
            }
        }
    }

    fn desired_probes(&self, services: &[WatchedService]) -> BTreeMap<SignalKey, ProbeSpec> {
        let mut desired: BTreeMap<SignalKey, ProbeSpec> =
            services.iter().flat_map(|service| service.probe_specs(&self.region)).collect();
        spread_record_checks(&mut desired);
        if desired.len() > PROBES_MAX {
            tracing::warn!(
                questions = desired.len(),
                max = PROBES_MAX,
                "too many checks for one agent: the excess is not run"
            );
            desired = desired.into_iter().take(PROBES_MAX).collect();
        }
        desired
    }

    fn worker(&self, subject: &SignalKey, spec: ProbeSpec, slots: &Arc<Slots>, seed: u64) -> ProbeWorker {
        let signal = Signal {
            observer: self.observer.clone(),
            observer_region: self.region.clone(),
            service: subject.service.clone(),
            region: subject.region.clone(),
            subject: subject.name.clone(),
            reading: Reading::Unknown { reason: "not checked yet".to_owned() },
            at: self.clock.stamp().unix(),
            answered: false,
        };
        ProbeWorker {
            signal,
            spec,
            probes: Arc::clone(&self.probes),
            signal_cache: Arc::clone(&self.signal_cache),
            clock: Arc::clone(&self.clock),
            slots: Arc::clone(slots),
            probe_delay: Arc::clone(&self.probe_delay),
            rng: StdRng::seed_from_u64(seed),
            last_error: String::new(),
            count: worker::CountTiming::default(),
            detected_at: None,
        }
    }
}

/// Spreads out the record checks: Route 53 allows an account five requests a second, and runs need most of them.
fn spread_record_checks(desired: &mut BTreeMap<SignalKey, ProbeSpec>) {
    let is_record_check = || |spec: &&mut ProbeSpec| matches!(spec.target, ProbeTarget::Records { .. });
    let count = u32::try_from(desired.values_mut().filter(is_record_check()).count()).unwrap_or(u32::MAX);
    for spec in desired.values_mut().filter(is_record_check()) {
        spec.interval = spec.interval.max(RECORD_CHECK_SPACING.saturating_mul(count));
    }
}

#[cfg(test)]
mod tests;
