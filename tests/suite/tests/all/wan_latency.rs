//! The runbook's failover between regions that are far apart.

#![allow(clippy::expect_used, reason = "a helper that finds something else fails its test")]

use std::time::Duration;

use mesh_demo::shop::{ManifestOptions, SERVICE};
use mesh_suite::WanHarness;
use mesh_suite::wan_harness::{PRIMARY, REGIONS, STANDBY, directions, region_links};
use mesh_suite::write_checker::WriteChecker;

#[tokio::test]
async fn a_manual_failover_ends_at_100_ms_between_regions() {
    let far = [Duration::from_millis(100); 3];
    let Some(wan_harness) = WanHarness::start(far, |_| ManifestOptions::default()).await else { return };
    let checker = WriteChecker::start(wan_harness.databases());
    let run = wan_harness.harness.begin_failover().await;
    let done = wan_harness.harness.until_settled(&run).await;
    wan_harness.harness.assert_failover(&done).await;
    let (old, new) = checker.assert_one_writer(PRIMARY, STANDBY).await;
    assert!(old > 0 && new > 0, "{SERVICE}: {old} writes in {PRIMARY}, {new} in {STANDBY}");
    for (nth, from) in REGIONS.iter().enumerate() {
        for to in REGIONS.iter().skip(nth + 1) {
            let delayed = wan_harness.sum(&directions(from, to), |counters| counters.delayed);
            assert!(delayed > 0, "nothing from {from} to {to} was delayed: the distance showed nothing");
        }
    }
    let stopped = wan_harness.sum(&region_links(PRIMARY), |counters| counters.cut + counters.overflowed);
    assert_eq!(stopped, 0, "nothing was to be stopped");
    wan_harness.harness.until_replicas_agree().await;
}
