//! Metrics of the leader's judging. Gauges of the current state are in `watched.rs`.

use std::sync::LazyLock;
use std::time::Duration;

use mesh_core::controller::evaluation::Judgement;
use mesh_core::health::RegionVerdict;
use mesh_core::model::ids::{RegionId, ServiceId};
use opentelemetry::metrics::{Counter, Histogram};
use opentelemetry::{KeyValue, global};

struct Meters {
    /// By service, region, verdict and pattern.
    verdicts: Counter<u64>,
    /// By service and conclusion.
    conclusions: Counter<u64>,
    /// Seconds that one pass took.
    pass: Histogram<f64>,
}

/// Histogram bounds in seconds, covering passes over one to a thousand services.
const PASS_BOUNDS: [f64; 7] = [0.001, 0.005, 0.025, 0.1, 0.5, 2.5, 10.0];

/// Made when a leader first judges, which is after the exporter was set up.
static METERS: LazyLock<Meters> = LazyLock::new(|| {
    let meter = global::meter("mesh-coordinator");
    let changes = |name, description| meter.u64_counter(name).with_description(description).build();
    Meters {
        verdicts: changes("mesh.service.verdict.changes", "Changes of a region's verdict."),
        conclusions: changes("mesh.service.conclusion.changes", "Changes of the conclusion of automatic failover."),
        pass: meter
            .f64_histogram("mesh.judging.duration")
            .with_unit("s")
            .with_description("Time that the leader took to judge the services that were due.")
            .with_boundaries(PASS_BOUNDS.to_vec())
            .build(),
    }
});

pub fn verdict(service: &ServiceId, region: &RegionId, now: &RegionVerdict) {
    let labels = [
        KeyValue::new("service", service.to_string()),
        KeyValue::new("region", region.to_string()),
        KeyValue::new("verdict", now.verdict.name()),
        KeyValue::new("pattern", now.pattern.name()),
    ];
    METERS.verdicts.add(1, &labels);
}

pub fn conclusion(judged: &Judgement, kind: &'static str) {
    let labels = [KeyValue::new("service", judged.service.to_string()), KeyValue::new("conclusion", kind)];
    METERS.conclusions.add(1, &labels);
}

pub fn pass(took: Duration) {
    METERS.pass.record(took.as_secs_f64(), &[]);
}
