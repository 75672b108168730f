//! Profiles: one word for a consistent set of failover times, and advice on the gains and requirements of short times.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

use crate::diagnostics::Diagnostic;
use crate::lease::plus_drift;
use crate::manifest::{AutomaticMode, Check, Manifest, Probe, WriterMode};

/// A profile supplies the times that the manifest omits. Explicit values win, so a parsed manifest holds only times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Preset {
    /// The defaults of the keys.
    #[default]
    Standard,
    /// The shortest times at which the noise of `mesh-sim noise --fastest` moves nothing.
    Fastest,
}

/// The times that a profile supplies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PresetTimings {
    pub interval: Duration,
    pub timeout: Duration,
    pub sustained: Duration,
    pub lease: Duration,
    pub margin: Duration,
}

pub const FASTEST: PresetTimings = PresetTimings {
    // On average, half of the interval passes before the first failed probe.
    interval: Duration::from_millis(500),
    // Three round trips of regions 150 ms apart.
    timeout: Duration::from_millis(500),
    // At least four consecutive probes by each observer of the quorum.
    sustained: Duration::from_secs(2),
    // Renewed four times as often as it is needed.
    lease: Duration::from_secs(2),
    // No agent's machine may pause all its clocks for longer, as happens during a live migration to another host.
    margin: Duration::from_millis(500),
};
/// A restart, or a deployment of one instance, takes as long.
const RESTART_TIME: Duration = Duration::from_secs(10);
/// A fence that needs longer is what a failover waits for most.
const FAST_FENCE_MAX: Duration = Duration::from_secs(1);

impl Preset {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Standard => "standard",
            Self::Fastest => "fastest",
        }
    }

    /// `is_set` returns whether the file has a key, by its path as [`crate::manifest::problems::Problem`] has it.
    pub fn apply_defaults(self, manifest: &mut Manifest, is_set: impl Fn(&str) -> bool) {
        match self {
            Self::Standard => return,
            Self::Fastest => {}
        }
        for (i, check) in manifest.checks.iter_mut().enumerate().filter(|(_, check)| is_decisive(check)) {
            if !is_set(&format!("checks[{i}].timeout")) {
                check.timeout = FASTEST.timeout.max(latency_max(&check.probe).unwrap_or_default());
            }
            if !is_set(&format!("checks[{i}].interval")) {
                check.interval = FASTEST.interval.max(check.timeout);
            }
        }
        let fill = |path: &str, time: &mut Duration, value: Duration| {
            if !is_set(path) {
                *time = value;
            }
        };
        fill("policy.sustained", &mut manifest.policy.sustained, FASTEST.sustained);
        // Without a fence there are no leases.
        if manifest.fence.is_leased() {
            fill("lease.length", &mut manifest.fence.length, FASTEST.lease);
            fill("lease.margin", &mut manifest.fence.margin, FASTEST.margin);
        }
    }
}

/// Whether the check's failure alone can make a region down, and running it often is free.
fn is_decisive(check: &Check) -> bool {
    let probes_service = match check.probe {
        Probe::Http { .. } | Probe::Tcp { .. } | Probe::Grpc { .. } | Probe::Dns { .. } | Probe::Postgresql { .. } => {
            true
        }
        Probe::AwsStatus { .. } | Probe::Cloudwatch { .. } | Probe::Alarm { .. } | Probe::Prometheus { .. } => false,
    };
    check.critical && !check.observe_only && probes_service
}

const fn latency_max(probe: &Probe) -> Option<Duration> {
    match probe {
        Probe::Http { latency_max, .. } | Probe::Grpc { latency_max, .. } => *latency_max,
        Probe::Tcp { .. }
        | Probe::Dns { .. }
        | Probe::Postgresql { .. }
        | Probe::AwsStatus { .. }
        | Probe::Cloudwatch { .. }
        | Probe::Alarm { .. }
        | Probe::Prometheus { .. } => None,
    }
}

/// The gains and requirements of a failover that begins within seconds. Empty if the mesh waits out a restart, or does
/// not fail over automatically.
pub fn advice(manifest: &Manifest) -> Vec<Diagnostic> {
    const SUBJECT: &str = "failover timing";
    let policy = &manifest.policy;
    let acts = match policy.automatic {
        AutomaticMode::Off | AutomaticMode::Notify => false,
        AutomaticMode::Fence | AutomaticMode::Full => true,
    };
    if !acts || policy.sustained >= RESTART_TIME {
        return Vec::new();
    }
    let mut diagnostics = Vec::new();
    let quickest = manifest.checks.iter().filter(|check| is_decisive(check)).min_by_key(|check| check.interval);
    let detection_time = quickest.map(|check| (check.interval + check.timeout).saturating_add(policy.sustained));
    let fence = &manifest.fence;
    let fence_time = fence.dead_man_reaction().filter(|_| fence.is_self_fencing());
    let fence_time = fence_time.map(|reaction| fence.terms().expiry_wait().saturating_add(plus_drift(reaction)));
    let mut text = format!("an outage of {:?} moves the service, even if it is only a restart", policy.sustained);
    if let Some(detection_time) = detection_time {
        text.push_str(&format!("; a lost region counts as down after about {}", format_seconds(detection_time)));
        if let Some(fence_time) = fence_time {
            text.push_str(&format!(", and is fenced after {}", format_seconds(fence_time.max(detection_time))));
        }
    }
    diagnostics.push(Diagnostic::ok(SUBJECT, text));
    if let Some(check) = quickest.filter(|check| check.interval > policy.sustained) {
        let text = format!("{} runs only every {:?}, so a failure is detected late", check.name, check.interval);
        diagnostics.push(Diagnostic::warning(
            SUBJECT,
            text,
            "shorten its `interval`, or leave it out with `preset: fastest`",
        ));
    }
    if manifest.writer == WriterMode::Single {
        diagnostics
            .extend(writer_delays(manifest).map(|(text, remediation)| Diagnostic::warning(SUBJECT, text, remediation)));
    }
    diagnostics
}

/// The delays that the writer still has, despite the short times.
fn writer_delays(manifest: &Manifest) -> impl Iterator<Item = (String, &'static str)> {
    let fence = &manifest.fence;
    let unfenced = (!fence.is_self_fencing() && !fence.accepts_unfenced() && !manifest.is_synchronous()).then(|| {
        let text =
            "a lost region is not fenced automatically: its failover waits for `fence-timeout`, then for two people";
        (
            text.to_owned(),
            "use only `lease-endpoint` or `watchdog` under `fence`: the others need an agent in the lost region",
        )
    });
    let slow = fence.dead_man_reaction().filter(|reaction| *reaction > FAST_FENCE_MAX).map(|reaction| {
        let text = format!("the fence needs up to {reaction:?} to take effect after the lease has expired");
        (text, "check the lease more often, end sessions at once, then lower its `reaction`")
    });
    let promotion = manifest.resource_specs().find_map(|(name, resource)| {
        let text =
            format!("{name}: {}, so saving seconds before it helps little", resource.database()?.slow_promotion?);
        Some((text, "a `sustained` of 30s waits out a restart"))
    });
    [unfenced, slow, promotion].into_iter().flatten()
}

fn format_seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::diagnostics::DiagnosticLevel;
    use crate::fixtures::{EAST, WEST, region, shop};
    use crate::manifest::{Fence, Fencing, Vantage};
    use crate::planner::validation;

    fn with_checks() -> Manifest {
        let mut manifest = shop();
        let addresses = [EAST, WEST].map(|name| (region(name), format!("{name}.example.com:443")));
        let tcp_check = |name: &str, critical| Check {
            name: name.to_owned(),
            probe: Probe::Tcp { addresses: BTreeMap::from(addresses.clone()) },
            interval: Duration::from_secs(10),
            timeout: Duration::from_secs(1),
            failure_threshold: 3,
            success_threshold: 2,
            critical,
            observe_only: false,
            from: Vantage::Both,
        };
        manifest.checks = vec![tcp_check("api", true), tcp_check("search", false)];
        manifest.policy.automatic = AutomaticMode::Full;
        let fences = vec![Fence::LeaseEndpoint { reaction: Duration::from_secs(1) }];
        manifest.fence = Fencing { fences, ..Fencing::default() };
        manifest
    }

    #[test]
    fn the_fastest_preset_is_valid_and_detects_a_lost_region_within_four_seconds() {
        let mut manifest = with_checks();
        Preset::Fastest.apply_defaults(&mut manifest, |_| false);
        assert_eq!(validation::check(&manifest), [], "it may be applied");
        let api = &manifest.checks[0];
        let detection_time = api.interval + api.timeout + manifest.policy.sustained;
        let fence_time = manifest.fence.terms().expiry_wait() + plus_drift(Duration::from_secs(1));
        assert!(detection_time.max(fence_time) < Duration::from_secs(4), "{detection_time:?}, {fence_time:?}");
        assert!(api.interval * 4 <= manifest.policy.sustained, "one lost answer is no failure of four");
        assert_eq!(manifest.checks[1], with_checks().checks[1], "what decides nothing is not asked more often");
    }

    #[test]
    fn explicit_values_override_the_preset() {
        let mut manifest = with_checks();
        manifest.checks[0].timeout = Duration::from_secs(2);
        let explicit = ["checks[0].timeout", "policy.sustained", "lease.margin"];
        Preset::Fastest.apply_defaults(&mut manifest, |path| explicit.contains(&path));
        assert_eq!(manifest.policy.sustained, with_checks().policy.sustained);
        assert_eq!((manifest.fence.length, manifest.fence.margin), (FASTEST.lease, with_checks().fence.margin));
        let api = &manifest.checks[0];
        assert_eq!((api.interval, api.timeout), (Duration::from_secs(2), Duration::from_secs(2)), "no probe overlaps");
        let mut standard = with_checks();
        Preset::Standard.apply_defaults(&mut standard, |_| false);
        assert_eq!(standard, with_checks());
    }

    #[test]
    fn without_a_fence_no_lease_gets_terms() {
        let mut manifest = with_checks();
        manifest.fence = Fencing::default();
        Preset::Fastest.apply_defaults(&mut manifest, |_| false);
        assert_eq!(manifest.fence, Fencing::default());
        assert_eq!(validation::check(&manifest), []);
    }

    #[test]
    fn a_fast_failover_warns_of_its_remaining_delays() {
        let mut manifest = with_checks();
        assert_eq!(advice(&manifest), [], "30 s wait out a restart");
        Preset::Fastest.apply_defaults(&mut manifest, |_| false);
        let warnings = |manifest: &Manifest| {
            let diagnostics =
                advice(manifest).into_iter().filter(|diagnostic| diagnostic.level == DiagnosticLevel::Warning);
            diagnostics.map(|diagnostic| diagnostic.text).collect::<Vec<_>>()
        };
        let [warning]: [String; 1] = warnings(&manifest).try_into().expect("one warning");
        assert!(warning.contains("RDS needs 5 to 10 minutes"), "{warning}");
        manifest.fence.fences = vec![Fence::PostgresqlReadOnly];
        assert!(warnings(&manifest).iter().any(|text| text.contains("a lost region is not fenced automatically")));
        manifest.fence.fences = vec![Fence::Watchdog { reaction: Duration::from_secs(7) }];
        assert!(warnings(&manifest).iter().any(|text| text.contains("7s to take effect")), "{:?}", warnings(&manifest));
        manifest.policy.automatic = AutomaticMode::Notify;
        assert_eq!(advice(&manifest), [], "people decide, and they take longer");
    }
}
