//! Losing the coordinators alone stops nothing: agents of the other regions promise to want nothing newer, and the
//! writer's region continues for as long as all of them can be asked.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::time::{Duration, Instant};

use mesh_demo::writers::Writers;
use mesh_suite::WanHarness;
use mesh_suite::fault::WanFault;
use mesh_suite::harness::LONG_TIMEOUT;
use mesh_suite::wan_harness::{PRIMARY, STANDBY, WAN_ROUND_TRIPS, WITNESS, lease_policy, policy, region_links};
use serde_json::Value;

/// Of the policy, which asks for nothing here.
const SUSTAINED: Duration = Duration::from_secs(10);
/// Longer than a lease of five seconds can last, with all that the leader would add to its wait.
const AFTER_LEASE_EXPIRY: Duration = Duration::from_secs(12);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Of the region's two clients: one write each that was in flight.
const LATE_MAX: usize = 2;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The response of one agent's lease endpoint: the HTTP status, and the body's `state`.
async fn query_lease(http: &reqwest::Client, url: &str) -> (u16, String) {
    let response = http.get(url).send().await.unwrap_or_else(|error| panic!("GET {url}: {error}"));
    let status = response.status().as_u16();
    let body: Value = response.json().await.unwrap_or_else(|error| panic!("GET {url}: {error}"));
    (status, body["state"].as_str().unwrap_or_default().to_owned())
}

/// Until every agent of the region reports it.
async fn until(http: &reqwest::Client, wan_harness: &WanHarness, region: &str, status: u16, state: &str) {
    let deadline = Instant::now() + LONG_TIMEOUT;
    for url in &wan_harness.harness.deployment.leases[region] {
        loop {
            let output = query_lease(http, url).await;
            if output == (status, state.to_owned()) {
                break;
            }
            assert!(Instant::now() < deadline, "{url} never came to {status} {state:?}: {output:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// The clients of the region have written meanwhile.
async fn until_more_is_written(writers: &Writers, region: &str) {
    let (before, deadline) = (writers.accepted_in(region), Instant::now() + LONG_TIMEOUT);
    while writers.accepted_in(region) <= before {
        assert!(Instant::now() < deadline, "nothing more is written in {region}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[tokio::test]
async fn without_coordinators_a_region_keeps_writing_while_every_other_region_promises() {
    let Some(mut wan_harness) =
        WanHarness::start(WAN_ROUND_TRIPS, |ready| policy(ready, &lease_policy("off", SUSTAINED))).await
    else {
        return;
    };
    let http = reqwest::Client::builder().timeout(REQUEST_TIMEOUT).no_proxy().build().expect("an HTTP client");
    until(&http, &wan_harness, PRIMARY, 200, "lease").await;
    until(&http, &wan_harness, STANDBY, 503, "none").await;
    let databases: Vec<(String, String)> =
        wan_harness.databases().into_iter().map(|(_, region, address)| (region, address)).collect();
    let writers = Writers::start_with_leases(&databases, &wan_harness.harness.deployment.leases);
    until_more_is_written(&writers, PRIMARY).await;
    // The newest lease peer list has reached the agents with one of the renewals, which come every second.
    tokio::time::sleep(AFTER_LEASE_EXPIRY / 2).await;

    for node in 1..=3 {
        wan_harness.harness.kill(&format!("coordinator-{node}"));
    }
    tokio::time::sleep(AFTER_LEASE_EXPIRY).await;
    until(&http, &wan_harness, PRIMARY, 200, "extension").await;
    until_more_is_written(&writers, PRIMARY).await;
    until(&http, &wan_harness, STANDBY, 503, "none").await;

    // One region of those that are asked is enough: without its promise somebody may want something newer.
    for cut in [WanFault::Cut(|| region_links(WITNESS)), WanFault::Cut(|| region_links(STANDBY))] {
        let broken = wan_harness.inject(cut).await;
        until(&http, &wan_harness, PRIMARY, 503, "none").await;
        let written = writers.accepted_in(PRIMARY);
        tokio::time::sleep(AFTER_LEASE_EXPIRY / 2).await;
        until(&http, &wan_harness, PRIMARY, 503, "none").await;
        // A write that had its yes before the end may be answered after it.
        let late = writers.accepted_in(PRIMARY) - written;
        assert!(late <= LATE_MAX, "{late} writes were accepted after the endpoint had denied the lease");
        assert!(wan_harness.fired(&broken) > 0, "the cut met nothing");
        wan_harness.heal(&broken);
        until(&http, &wan_harness, PRIMARY, 200, "extension").await;
        until_more_is_written(&writers, PRIMARY).await;
    }

    for node in 1..=3 {
        wan_harness.harness.restart(&format!("coordinator-{node}"));
    }
    until(&http, &wan_harness, PRIMARY, 200, "lease").await;
    wan_harness.harness.until_all_connected().await;
    until_more_is_written(&writers, PRIMARY).await;
    assert_eq!(writers.accepted_in(STANDBY), 0, "the standby's region wrote");
}
