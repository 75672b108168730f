//! The loss to expect (invariant RpoGate): the last lag measured while both regions were up, plus its age at the outage's
//! onset. What a replica reports after its primary's death grows with the time since then and means nothing.

use std::sync::Arc;
use std::time::Duration;

use crate::health::Evidence;
use crate::health::signal::Reading;
use crate::kinds::ResourceSpec;
use crate::manifest::Manifest;
use crate::model::ids::{AgentId, RegionId};
use crate::model::time::Timestamp;
use crate::plan::PredictedLoss;
use crate::state::Service;
use crate::state::health::{HealthStatus, RegionHealth};

/// A lag of one database, as one observer measured it, by the leader's clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LagSample {
    pub resource: Arc<str>,
    pub region: RegionId,
    pub lag: Duration,
    pub at: Timestamp,
    pub observer: AgentId,
    /// The source of the measurement.
    pub signal: Arc<str>,
}

/// The outage that a loss is counted from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Onset {
    /// When it was first seen. What was accepted before it may be lost.
    pub at: Timestamp,
    /// When the old primary was last known to live; lag measured later counts for nothing.
    pub last_alive_at: Timestamp,
}

impl Onset {
    /// Nothing is wrong: the loss of a move that begins now.
    pub const fn now(now: Timestamp) -> Self {
        Self { at: now, last_alive_at: now }
    }
}

/// When the outage began. The region's state between two probes is unknown, so it is known to have been up only until
/// the previous probe.
pub fn onset(service: &Service, health: &RegionHealth, now: Timestamp) -> Onset {
    let failing = match health.health {
        HealthStatus::Healthy | HealthStatus::Unknown => None,
        HealthStatus::Suspect | HealthStatus::Down => health.since,
    };
    let Some(at) = failing else { return Onset::now(now) };
    Onset { at, last_alive_at: at.minus(detection_gap(&service.manifest)) }
}

/// The period before the first failure in which it is unknown whether the primary was up.
pub(crate) fn detection_gap(manifest: &Manifest) -> Duration {
    let critical = manifest.checks.iter().filter(|check| check.critical);
    critical.map(|check| check.interval.saturating_add(check.timeout)).min().unwrap_or_default()
}

/// The newest lag of each database in each region that was measured while the old primary was up. No other measurement
/// counts.
pub fn samples(service: &Service, evidence: &Evidence, onset: Onset) -> Vec<LagSample> {
    let mut samples: Vec<LagSample> = Vec::new();
    for observation in evidence.for_service(&service.manifest.service) {
        let Reading::ReplicaLag { lag } = observation.signal.reading else { continue };
        if observation.observed_at > onset.last_alive_at {
            continue;
        }
        let subject = &observation.signal.subject;
        // Observations of one region come together, and in it those of one database.
        let existing =
            samples.last_mut().filter(|last| last.region == observation.signal.region && *last.resource == **subject);
        match existing {
            Some(existing) if (existing.at, existing.lag) > (observation.observed_at, lag) => {}
            Some(existing) => {
                (existing.at, existing.lag, existing.observer) =
                    (observation.observed_at, lag, observation.signal.observer.clone());
            }
            None => samples.push(LagSample {
                resource: Arc::from(subject.as_str()),
                region: observation.signal.region.clone(),
                lag,
                at: observation.observed_at,
                observer: observation.signal.observer.clone(),
                signal: Arc::from(signal_of(&service.manifest, subject)),
            }),
        }
    }
    samples
}

/// The name of the signal that shows how far a resource's copy is behind.
fn signal_of(manifest: &Manifest, resource: &str) -> String {
    let kind = manifest.resources.iter().find(|existing| existing.name == resource).map(|existing| &existing.kind);
    let signal = kind.and_then(ResourceSpec::lag_source).unwrap_or("lag");
    format!("{signal} of {resource}")
}

/// The largest of the databases' expected losses; unknown if one was never measured while both regions were up.
pub fn expected(service: &Service, to: &RegionId, onset: Onset, samples: &[LagSample]) -> PredictedLoss {
    if service.is_protected_by(to) {
        return PredictedLoss::Nothing;
    }
    let manifest = &service.manifest;
    // Nobody measures how old the last copy is.
    let mut worst = if manifest.copies_data() { PredictedLoss::Unknown } else { PredictedLoss::Nothing };
    for resource in manifest.promoted() {
        let loss = expected_for_resource(resource, to, onset, samples);
        if loss.exceeds(&worst) {
            worst = loss;
        }
    }
    worst
}

/// The expected loss of one resource.
pub fn expected_for_resource(resource: &str, to: &RegionId, onset: Onset, samples: &[LagSample]) -> PredictedLoss {
    let newest = samples
        .iter()
        .filter(|sample| *sample.resource == *resource && sample.region == *to && sample.at <= onset.last_alive_at)
        .max_by_key(|sample| (sample.at, sample.lag));
    match newest {
        Some(sample) => PredictedLoss::Lag {
            lag: sample.lag,
            age: onset.at.since(sample.at),
            observer: sample.observer.to_string(),
            signal: sample.signal.to_string(),
            measured_at: sample.at,
        },
        None => PredictedLoss::Unknown,
    }
}
