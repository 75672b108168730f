//! Profiles: one word for a consistent set of failover times, and advice on the gains and requirements of short times.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

use crate::diagnostics::Finding;
use crate::lease::stretched;
use crate::manifest::{AutomaticMode, Check, Manifest, Probe, WriterMode};

/// A profile supplies the times that the manifest omits. Explicit values win, so a parsed manifest holds only times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Profile {
    /// The defaults of the keys.
    #[default]
    Standard,
    /// The shortest times at which the noise of `mesh-sim noise --fastest` moves nothing.
    Fastest,
}

/// The times that a profile supplies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Times {
    pub interval: Duration,
    pub timeout: Duration,
    pub sustained: Duration,
    pub lease: Duration,
    pub margin: Duration,
}

pub const FASTEST: Times = Times {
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
const RESTART: Duration = Duration::from_secs(10);
/// A fence that needs longer is what a failover waits for most.
const QUICK_FENCE: Duration = Duration::from_secs(1);

impl Profile {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Standard => "standard",
            Self::Fastest => "fastest",
        }
    }

    /// `given` says whether the file has a key, by its path as [`crate::manifest::problems::Problem`] has it.
    pub fn fill(self, manifest: &mut Manifest, given: impl Fn(&str) -> bool) {
        match self {
            Self::Standard => return,
            Self::Fastest => {}
        }
        for (i, check) in manifest.checks.iter_mut().enumerate().filter(|(_, check)| decides(check)) {
            if !given(&format!("checks[{i}].timeout")) {
                check.timeout = FASTEST.timeout.max(latency_max(&check.probe).unwrap_or_default());
            }
            if !given(&format!("checks[{i}].interval")) {
                check.interval = FASTEST.interval.max(check.timeout);
            }
        }
        let fill = |path: &str, time: &mut Duration, value: Duration| {
            if !given(path) {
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
fn decides(check: &Check) -> bool {
    let asks_the_service = match check.probe {
        Probe::Http { .. } | Probe::Tcp { .. } | Probe::Grpc { .. } | Probe::Dns { .. } | Probe::Postgresql { .. } => {
            true
        }
        Probe::AwsStatus { .. } | Probe::Cloudwatch { .. } | Probe::Alarm { .. } | Probe::Prometheus { .. } => false,
    };
    check.critical && !check.observe_only && asks_the_service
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
pub fn advice(manifest: &Manifest) -> Vec<Finding> {
    const SUBJECT: &str = "quick failover";
    let policy = &manifest.policy;
    let acts = match policy.automatic {
        AutomaticMode::Off | AutomaticMode::Notify => false,
        AutomaticMode::Fence | AutomaticMode::Full => true,
    };
    if !acts || policy.sustained >= RESTART {
        return Vec::new();
    }
    let mut found = Vec::new();
    let quickest = manifest.checks.iter().filter(|check| decides(check)).min_by_key(|check| check.interval);
    let seen = quickest.map(|check| (check.interval + check.timeout).saturating_add(policy.sustained));
    let fence = &manifest.fence;
    let closed = fence.dead_man().filter(|_| fence.closes_without_agents());
    let closed = closed.map(|reaction| fence.terms().waited_out().saturating_add(stretched(reaction)));
    let mut text = format!("an outage of {:?} moves the service, even if it is only a restart", policy.sustained);
    if let Some(seen) = seen {
        text.push_str(&format!("; a lost region counts as down after about {}", tenths(seen)));
        if let Some(closed) = closed {
            text.push_str(&format!(", and is closed after {}", tenths(closed.max(seen))));
        }
    }
    found.push(Finding::ok(SUBJECT, text));
    if let Some(check) = quickest.filter(|check| check.interval > policy.sustained) {
        let text = format!("{} runs only every {:?}, so a failure is seen late", check.name, check.interval);
        found.push(Finding::warning(SUBJECT, text, "shorten its `interval`, or leave it out with `profile: fastest`"));
    }
    if manifest.writer == WriterMode::Single {
        found.extend(of_the_writer(manifest).map(|(text, mend)| Finding::warning(SUBJECT, text, mend)));
    }
    found
}

/// The delays that the writer still has, despite the short times.
fn of_the_writer(manifest: &Manifest) -> impl Iterator<Item = (String, &'static str)> {
    let fence = &manifest.fence;
    let unclosed = (!fence.closes_without_agents() && !fence.accepts_unfenced()).then(|| {
        let text = "no fence closes a lost region automatically: its failover waits for `fence-timeout`, then for two \
                    people";
        (
            text.to_owned(),
            "use only `lease-endpoint` or `watchdog` under `fence`: the others need an agent in the lost region",
        )
    });
    let slow = fence.dead_man().filter(|reaction| *reaction > QUICK_FENCE).map(|reaction| {
        let text = format!("the fence needs up to {reaction:?} to close after the lease has ended");
        (text, "check the lease more often, end sessions at once, then lower its `reaction`")
    });
    let promotion = manifest.declared().find_map(|(name, resource)| {
        let text =
            format!("{name}: {}, so saving seconds before it helps little", resource.database()?.slow_promotion?);
        Some((text, "a `sustained` of 30s waits out a restart"))
    });
    [unclosed, slow, promotion].into_iter().flatten()
}

fn tenths(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::diagnostics::Level;
    use crate::fixtures::{EAST, WEST, maip, region};
    use crate::manifest::{Fence, Fencing, Vantage};
    use crate::planner::validation;

    fn checked() -> Manifest {
        let mut manifest = maip();
        let addresses = [EAST, WEST].map(|name| (region(name), format!("{name}.example.com:443")));
        let one = |name: &str, critical| Check {
            name: name.to_owned(),
            probe: Probe::Tcp { addresses: BTreeMap::from(addresses.clone()) },
            interval: Duration::from_secs(10),
            timeout: Duration::from_secs(1),
            fail_after: 3,
            pass_after: 2,
            critical,
            observe_only: false,
            from: Vantage::Both,
        };
        manifest.checks = vec![one("api", true), one("search", false)];
        manifest.policy.automatic = AutomaticMode::Full;
        let fences = vec![Fence::LeaseEndpoint { reaction: Duration::from_secs(1) }];
        manifest.fence = Fencing { fences, ..Fencing::default() };
        manifest
    }

    #[test]
    fn the_fastest_profile_is_within_every_rule_and_sees_a_lost_region_within_four_seconds() {
        let mut manifest = checked();
        Profile::Fastest.fill(&mut manifest, |_| false);
        assert_eq!(validation::check(&manifest), [], "it may be applied");
        let api = &manifest.checks[0];
        let seen = api.interval + api.timeout + manifest.policy.sustained;
        let closed = manifest.fence.terms().waited_out() + stretched(Duration::from_secs(1));
        assert!(seen.max(closed) < Duration::from_secs(4), "{seen:?}, {closed:?}");
        assert!(api.interval * 4 <= manifest.policy.sustained, "one lost answer is no failure of four");
        assert_eq!(manifest.checks[1], checked().checks[1], "what decides nothing is not asked more often");
    }

    #[test]
    fn what_the_file_says_wins_over_its_profile() {
        let mut manifest = checked();
        manifest.checks[0].timeout = Duration::from_secs(2);
        let given = ["checks[0].timeout", "policy.sustained", "lease.margin"];
        Profile::Fastest.fill(&mut manifest, |path| given.contains(&path));
        assert_eq!(manifest.policy.sustained, checked().policy.sustained);
        assert_eq!((manifest.fence.length, manifest.fence.margin), (FASTEST.lease, checked().fence.margin));
        let api = &manifest.checks[0];
        assert_eq!((api.interval, api.timeout), (Duration::from_secs(2), Duration::from_secs(2)), "no probe overlaps");
        let mut standard = checked();
        Profile::Standard.fill(&mut standard, |_| false);
        assert_eq!(standard, checked());
    }

    #[test]
    fn without_a_fence_no_lease_gets_terms() {
        let mut manifest = checked();
        manifest.fence = Fencing::default();
        Profile::Fastest.fill(&mut manifest, |_| false);
        assert_eq!(manifest.fence, Fencing::default());
        assert_eq!(validation::check(&manifest), []);
    }

    #[test]
    fn a_quick_failover_tells_what_it_waits_for_all_the_same() {
        let mut manifest = checked();
        assert_eq!(advice(&manifest), [], "30 s wait out a restart");
        Profile::Fastest.fill(&mut manifest, |_| false);
        let warned = |manifest: &Manifest| {
            let found = advice(manifest).into_iter().filter(|finding| finding.level == Level::Warning);
            found.map(|finding| finding.text).collect::<Vec<_>>()
        };
        let [one]: [String; 1] = warned(&manifest).try_into().expect("one warning");
        assert!(one.contains("RDS needs 5 to 10 minutes"), "{one}");
        manifest.fence.fences = vec![Fence::PostgresqlReadOnly];
        assert!(warned(&manifest).iter().any(|text| text.contains("no fence closes a lost region automatically")));
        manifest.fence.fences = vec![Fence::Watchdog { reaction: Duration::from_secs(7) }];
        assert!(warned(&manifest).iter().any(|text| text.contains("7s to close")), "{:?}", warned(&manifest));
        manifest.policy.automatic = AutomaticMode::Notify;
        assert_eq!(advice(&manifest), [], "people decide, and they take longer");
    }
}
