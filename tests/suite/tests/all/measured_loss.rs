//! What the mesh reports about a loss, beside what the double and the clients count: predicted before, measured after,
//! and an approval that lapses when more is expected to be lost.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::time::{Duration, Instant};

use mesh_core::auth::loss_subject;
use mesh_core::model::ids::RunId;
use mesh_core::plan::PredictedLoss;
use mesh_core::state::run::{MeasuredLoss, RequiredAction, Run, RunState};
use mesh_demo::failover_report::lost_writes;
use mesh_demo::region_loss::{LOST, POLICY};
use mesh_demo::shop::{NEW, SERVICE};
use mesh_demo::writers::{Writers, list};
use mesh_runtime::clock::unix_now;
use mesh_suite::Harness;
use mesh_suite::harness::{LONG_TIMEOUT, describe};
use meshctl::mesh::Mesh;
use meshctl::signing::Signer;
use serde_json::json;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const WARM_UP_WRITES: usize = 50;
/// The replica is behind by this, and what is in flight when the region dies is lost.
const LAG_MS: u64 = 1_500;
/// Approvals that lapse one after the other while the loss still grows.
const ROUNDS_MAX: usize = 20;

fn databases(harness: &Harness) -> Vec<(String, String)> {
    let world = &harness.deployment.world;
    let of = |region: &str| Some((region.to_owned(), world.database(&harness.deployment.ready, region)?));
    world.database_regions().into_iter().filter_map(of).collect()
}

/// The target's database as the double counts what it lacks.
async fn actual_loss(harness: &Harness) -> (usize, Option<u64>) {
    let state = harness.get("state").await;
    let instances = state["instances"].as_array().cloned().unwrap_or_default();
    let target = instances.iter().find(|item| item["region"] == NEW).expect("the target's database");
    let count = target["lost_writes"]["count"].as_u64().expect("a count");
    (usize::try_from(count).expect("not that many"), target["lost_writes"]["first_at_ms"].as_u64())
}

#[tokio::test]
async fn a_lost_region_s_report_states_predicted_and_measured_loss_and_the_checker_agrees() {
    let mut harness = Harness::start_automatic(POLICY).await;
    harness
        .until_evaluated(SERVICE, "every region is healthy", |evaluation| {
            evaluation["regions"].as_object().is_some_and(|all| all.values().all(|item| item["health"] == "healthy"))
        })
        .await;
    harness.post("settings", &json!({ "replication_lag_ms": LAG_MS, "lose_tail": true })).await;
    let databases = databases(&harness);
    let writers = Writers::start_with_leases(&databases, &harness.deployment.leases);
    let deadline = Instant::now() + LONG_TIMEOUT;
    while writers.accepted_in(LOST) < WARM_UP_WRITES {
        assert!(Instant::now() < deadline, "{LOST} took no writes");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    harness
        .until_evaluated(SERVICE, "a lag of the replica", |evaluation| {
            evaluation["rules"].to_string().contains("ReplicaLag of database, measured")
        })
        .await;
    // Longer than the lag, so that the replica is that far behind and no farther.
    tokio::time::sleep(Duration::from_millis(LAG_MS * 3)).await;
    harness.kill_region(LOST).await;
    let run = harness.until_failover(SERVICE, 1).await;
    let done = harness.until_settled(&run).await;
    assert_eq!(done.state, RunState::Done, "{}", describe(&done));
    while writers.accepted_in(NEW) == 0 {
        assert!(Instant::now() < deadline, "{NEW} takes no writes");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let accepted = writers.stop().await;

    let (_, address) = databases.iter().find(|(region, _)| region == NEW).expect("its address");
    let survivor = list(address).await.expect("the target lists its writes");
    let lost = lost_writes(&accepted, LOST, &survivor);
    let (by_double, first_lost) = actual_loss(&harness).await;
    assert!(lost > 0, "nothing was lost: the test shows nothing");
    // A write whose OK was under way when the region died was accepted, and no client knows.
    assert!(by_double >= lost && by_double <= lost + 8, "the double counts {by_double} lost, the clients {lost}");

    let PredictedLoss::Lag { signal, observer, measured_at, .. } = &done.plan.loss else {
        panic!("nothing was predicted: {:?}", done.plan.loss)
    };
    assert!(signal.contains("ReplicaLag of database") && !observer.is_empty(), "{:?}", done.plan.loss);
    let Some(MeasuredLoss::After { replicated_through, outage, fenced_at: closed, .. }) = &done.measured_loss else {
        panic!("nothing was measured: {:?}", done.measured_loss)
    };
    let first_lost = first_lost.expect("the first lost write has a time");
    assert!(
        replicated_through.as_millis() <= first_lost,
        "a write of {first_lost} is lost, and all up to {replicated_through} should be there"
    );
    let (outage, closed) = (outage.expect("it was seen"), closed.expect("the leases ended"));
    assert!(*measured_at <= outage && outage <= closed, "{measured_at} {outage} {closed}");
    let objective = Duration::from_secs(30);
    assert!(
        outage.since(*replicated_through) <= objective,
        "more than the objective was let go: {:?}",
        done.measured_loss
    );

    let report = harness.ctl(&["run", "show", run.as_str()]).await.expect(0).stdout;
    for words in
        ["predicted loss", "ReplicaLag of database", "measured loss", "not measurable exactly", "everything up to"]
    {
        assert!(report.contains(words), "{words}: {report}");
    }
    let report = harness.ctl(&["--json", "run", "show", run.as_str()]).await.expect(0).json();
    assert_eq!(report["measured_loss"]["kind"], "after", "{report}");
    assert_eq!(report["predicted_loss"]["kind"], "lag", "{report}");
    let reason = harness.ctl(&["why", run.as_str()]).await.expect(0).stdout;
    assert!(reason.contains("ReplicaLag of database, measured"), "{reason}");
}

#[tokio::test]
async fn a_failover_with_a_fenced_primary_lost_nothing_and_the_double_counts_nothing() {
    let harness = Harness::start().await;
    let writers = Writers::start(&databases(&harness));
    let run = harness.begin_failover().await;
    let done = harness.until_settled(&run).await;
    harness.assert_failover(&done).await;
    writers.stop().await;
    assert!(matches!(done.measured_loss, Some(MeasuredLoss::Nothing { .. })), "{:?}", done.measured_loss);
    assert_eq!(actual_loss(&harness).await.0, 0);
}

fn waits_for_loss_approval(run: &Run) -> bool {
    matches!(run.state, RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. })
}

/// Signs what the run shows now, again while more is expected before it arrives: how many are still missing, and what
/// the person was shown.
async fn approve(harness: &Harness, person: &str, run: &RunId) -> (u64, String) {
    let key = harness.deployment.layout.key(person).display().to_string();
    for _ in 0..ROUNDS_MAX {
        let output = harness.ctl_as(person, &["--json", "run", "approve", run.as_str(), "--key", &key, "--yes"]).await;
        if output.code == 0 {
            return (output.json()["missing"].as_u64().expect("a number"), output.stderr);
        }
        assert!(output.stderr.contains("the expected loss is now larger"), "{output:?}");
    }
    panic!("{person} never approved what was expected");
}

async fn current_run(harness: &Harness, run: &RunId) -> Run {
    harness.until(run, "anything", |_| true).await
}

#[tokio::test]
async fn an_approval_expires_when_more_is_expected_to_be_lost_from_grpc_to_the_command_line() {
    let mut harness = Harness::start().await;
    harness
        .until_evaluated(SERVICE, "a lag of the replica", |evaluation| {
            evaluation["rules"].to_string().contains("ReplicaLag of database, measured")
        })
        .await;
    harness.kill("agent-use1-a");
    harness.kill("agent-use1-b");
    let output = harness.ctl_as("operator", &["--json", "failover", "--to", NEW, "--yes"]).await.expect(6);
    let run: RunId = output.json()["runs"][0]["run"].as_str().expect("a run").parse().expect("its name");
    let blocked = harness.until(&run, "loss-approval", waits_for_loss_approval).await;
    let signer = Signer::load(&harness.deployment.layout.key("ann")).expect("her key");
    let accepted = blocked.loss.after(Duration::from_secs(5));
    let subject = loss_subject(&blocked.id, &blocked.plan_hash, &accepted);
    let early = signer.sign(harness.mesh().name(), &subject, unix_now(), Duration::from_secs(3600)).expect("signed");
    let profile = meshctl::profile::load(Some(&harness.deployment.layout.profile_of("ann"))).expect("her profile");
    let (_, missing) = Mesh::open(&profile).expect("a mesh").approve(&run, &early).await.expect("it accepts as much");
    assert_eq!(missing, 1);

    // The old primary writes on, and the replica falls behind.
    harness.post("settings", &json!({ "replication_lag_ms": 20_000 })).await;
    let enough = Duration::from_secs(15);
    harness.until(&run, "more to be lost", |run| run.loss.total().is_some_and(|loss| loss >= enough)).await;
    let refused = Mesh::open(&profile).expect("a mesh").approve(&run, &early).await.expect_err("it accepts less");
    assert!(refused.to_string().contains("the expected loss is now larger"), "{refused}");

    let (missing, displayed) = approve(&harness, "bob", &run).await;
    assert_eq!(missing, 1, "ann's approval accepted less; bob was shown: {displayed}");
    assert!(
        displayed.contains("expected loss") && displayed.contains("ReplicaLag of database, measured"),
        "{displayed}"
    );
    assert!(waits_for_loss_approval(&current_run(&harness, &run).await), "one valid approval is not two");
    for _ in 0..ROUNDS_MAX {
        for person in ["ann", "bob"] {
            let (missing, _) = approve(&harness, person, &run).await;
            if missing == 0 {
                harness.until(&run, "two people's word to count", |run| !waits_for_loss_approval(run)).await;
                return;
            }
        }
    }
    panic!("two approvals of the same loss never unblocked the run");
}
