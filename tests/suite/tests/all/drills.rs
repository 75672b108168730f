//! A drill on real processes, under clients that write without pause.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::time::{Duration, Instant};

use mesh_demo::failover_report::lost_writes;
use mesh_demo::shop::{NEW, OLD};
use mesh_demo::writers::{Writers, list};
use mesh_suite::harness::LONG_TIMEOUT;
use mesh_suite::{Harness, manual};
use meshctl::commands::follow::fetch_timings;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

async fn until_more_is_written(writers: &Writers, region: &str) {
    let (before, deadline) = (writers.accepted_in(region), Instant::now() + LONG_TIMEOUT);
    while writers.accepted_in(region) == before {
        assert!(Instant::now() < deadline, "{region} takes no writes");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drill_moves_a_service_out_and_back_and_no_client_loses_a_write() {
    let harness = Harness::start_with_fast_readiness_checks().await;
    let demo = std::fs::read_to_string(harness.path("shop.yaml")).expect("the demo's manifest");
    harness.register_service("shop", &format!("{demo}drills: {{ every: 30d, duration: 1s }}\n")).await;
    let address =
        |region: &str| harness.deployment.world.database(&harness.deployment.ready, region).expect("its address");
    let writers = Writers::start(&[(OLD.to_owned(), address(OLD)), (NEW.to_owned(), address(NEW))]);
    until_more_is_written(&writers, OLD).await;

    let [preflight, start, list_drills] = manual::commands("docs/guides/drills.md", "Drills", &[]);
    let rehearsed = harness.run_line(&format!("{preflight} --json")).await.expect(0).json();
    assert_eq!((&rehearsed["result"], &rehearsed["runs"]), (&"passed".into(), &serde_json::json!([])), "{rehearsed}");
    assert_eq!(writers.accepted_in(NEW), 0, "a preflight drill changes nothing");

    let drill = harness.run_line(&format!("{start} --json")).await.expect(0).json();
    assert_eq!((&drill["result"], &drill["source"]), (&"passed".into(), &OLD.into()), "{drill}");
    let runs = drill["runs"].as_array().expect("its runs");
    assert_eq!(runs.len(), 4, "out, the old region follows, home, the other region follows: {drill}");
    until_more_is_written(&writers, OLD).await;
    assert!(writers.accepted_in(NEW) > 0, "nobody wrote in {NEW} while the service was there");

    let accepted = writers.stop().await;
    let kept = list(&address(OLD)).await.expect("the database lists its writes");
    assert_eq!((lost_writes(&accepted, OLD, &kept), lost_writes(&accepted, NEW, &kept)), (0, 0));
    assert!(
        harness.accepts_writes(OLD).await && !harness.accepts_writes(NEW).await,
        "one region writes, and it is {OLD}"
    );
    harness.run_line(&list_drills).await.expect(0).assert_contains("passed");
    harness.ctl(&["run", "list", "shop", "--drills"]).await.expect(0).assert_contains("passed");

    let first = runs[0].as_str().expect("a run");
    let page = harness.path("report.html");
    harness.ctl(&["run", "show", first, "--file", &page.display().to_string()]).await.expect(0);
    let page = std::fs::read_to_string(page).expect("the report");
    assert!(page.contains("shop moved from us-east-1 to us-west-2"), "{page}");
    let head = page.split("audit verify --head ").nth(1).and_then(|rest| rest.get(..64)).expect("the audit's head");
    harness.ctl(&["admin", "audit", "verify", "--head", head]).await.expect(0);

    let (mesh, failover) = (harness.mesh(), harness.begin_failover().await);
    let pace = fetch_timings(&mesh, &failover).await.expect("the earlier runs");
    let plan = mesh.run(&failover).await.expect("the run").plan;
    let awaited = plan.steps.iter().filter(|step| !plan.is_post_move(step));
    let unknown: Vec<_> = awaited.map(|step| &step.id).filter(|step| pace.typical(step).is_none()).collect();
    assert!(unknown.is_empty(), "the drill has timed each step of the first failover, except {unknown:?}");
}
