//! Metrics of the leader's evaluations. Gauges of the current state are in `monitoring.rs`.

use std::sync::LazyLock;
use std::time::Duration;

use mesh_core::controller::evaluation::FailoverEvaluation;
use mesh_core::health::RegionHealth;
use mesh_core::model::ids::{RegionId, ServiceId};
use opentelemetry::metrics::{Counter, Histogram};
use opentelemetry::{KeyValue, global};

struct Metrics {
    /// By service, region, health and pattern.
    health_changes: Counter<u64>,
    /// By service and conclusion.
    conclusion_changes: Counter<u64>,
    /// Seconds that one pass took.
    pass_duration: Histogram<f64>,
}

/// Histogram bounds in seconds, covering passes over one to a thousand services.
const PASS_BOUNDS: [f64; 7] = [0.001, 0.005, 0.025, 0.1, 0.5, 2.5, 10.0];

/// Made when a leader first evaluates, which is after the exporter was set up.
static METRICS: LazyLock<Metrics> = LazyLock::new(|| {
    let meter = global::meter("mesh-coordinator");
    let changes = |name, description| meter.u64_counter(name).with_description(description).build();
    Metrics {
        health_changes: changes("mesh.service.health.changes", "Changes of a region's health."),
        conclusion_changes: changes(
            "mesh.service.conclusion.changes",
            "Changes of the conclusion of automatic failover.",
        ),
        pass_duration: meter
            .f64_histogram("mesh.evaluation.duration")
            .with_unit("s")
            .with_description("Time that the leader took to evaluate the services that were due.")
            .with_boundaries(PASS_BOUNDS.to_vec())
            .build(),
    }
});

pub fn record_health_change(service: &ServiceId, region: &RegionId, current: &RegionHealth) {
    let labels = [
        KeyValue::new("service", service.to_string()),
        KeyValue::new("region", region.to_string()),
        KeyValue::new("health", current.health.name()),
        KeyValue::new("pattern", current.pattern.name()),
    ];
    METRICS.health_changes.add(1, &labels);
}

pub fn record_conclusion_change(evaluation: &FailoverEvaluation, kind: &'static str) {
    let labels = [KeyValue::new("service", evaluation.service.to_string()), KeyValue::new("conclusion", kind)];
    METRICS.conclusion_changes.add(1, &labels);
}

pub fn record_pass(elapsed: Duration) {
    METRICS.pass_duration.record(elapsed.as_secs_f64(), &[]);
}
