//! A drill on real processes, under clients that write without pause.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::time::{Duration, Instant};

use mesh_demo::maip::{NEW, OLD};
use mesh_demo::verdict::lost_writes;
use mesh_demo::writers::{Writers, list};
use mesh_suite::Rig;
use mesh_suite::rig::LONG;
use meshctl::commands::follow::pace_of;

const POLL: Duration = Duration::from_millis(50);

async fn until_more_is_written(writers: &Writers, region: &str) {
    let (before, deadline) = (writers.accepted_in(region), Instant::now() + LONG);
    while writers.accepted_in(region) == before {
        assert!(Instant::now() < deadline, "{region} takes no writes");
        tokio::time::sleep(POLL).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drill_moves_a_service_out_and_home_and_no_client_loses_a_write() {
    let rig = Rig::raise_looking_often().await;
    let demo = std::fs::read_to_string(rig.path("maip.yaml")).expect("the demo's manifest");
    rig.adopt("maip", &format!("{demo}drills: {{ every: 30d, stay: 1s }}\n")).await;
    let address = |region: &str| rig.stand.world.database(&rig.stand.ready, region).expect("its address");
    let writers = Writers::start(&[(OLD.to_owned(), address(OLD)), (NEW.to_owned(), address(NEW))]);
    until_more_is_written(&writers, OLD).await;

    let rehearsed = rig.ctl(&["--json", "drill", "maip", "--rehearse"]).await.expect(0).json();
    assert_eq!((&rehearsed["result"], &rehearsed["runs"]), (&"passed".into(), &serde_json::json!([])), "{rehearsed}");
    assert_eq!(writers.accepted_in(NEW), 0, "a rehearsal changes nothing");

    let drill = rig.ctl(&["--json", "drill", "maip", "--yes"]).await.expect(0).json();
    assert_eq!((&drill["result"], &drill["home"]), (&"passed".into(), &OLD.into()), "{drill}");
    let runs = drill["runs"].as_array().expect("its runs");
    assert_eq!(runs.len(), 4, "out, the old region follows, home, the other region follows: {drill}");
    until_more_is_written(&writers, OLD).await;
    assert!(writers.accepted_in(NEW) > 0, "nobody wrote in {NEW} while the service was there");

    let accepted = writers.stop().await;
    let kept = list(&address(OLD)).await.expect("the database lists its writes");
    assert_eq!((lost_writes(&accepted, OLD, &kept), lost_writes(&accepted, NEW, &kept)), (0, 0));
    assert!(rig.writes(OLD).await && !rig.writes(NEW).await, "one region writes, and it is {OLD}");
    rig.ctl(&["run", "list", "maip", "--drills"]).await.expect(0).says("passed");

    let first = runs[0].as_str().expect("a run");
    let page = rig.path("report.html");
    rig.ctl(&["run", "show", first, "--file", &page.display().to_string()]).await.expect(0);
    let page = std::fs::read_to_string(page).expect("the report");
    assert!(page.contains("maip moved from us-east-1 to us-west-2"), "{page}");
    let head = page.split("audit verify --head ").nth(1).and_then(|rest| rest.get(..64)).expect("the audit's head");
    rig.ctl(&["admin", "audit", "verify", "--head", head]).await.expect(0);

    let (mesh, failover) = (rig.mesh(), rig.begin_failover().await);
    let pace = pace_of(&mesh, &failover).await.expect("the earlier runs");
    let plan = mesh.run(&failover).await.expect("the run").plan;
    let awaited = plan.steps.iter().filter(|step| !plan.follows_move(step));
    let unknown: Vec<_> = awaited.map(|step| &step.id).filter(|step| pace.typical(step).is_none()).collect();
    assert!(unknown.is_empty(), "the drill has timed each step of the first failover, except {unknown:?}");
}
