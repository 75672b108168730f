//! Invariant FenceOnReturn on real processes: a region is lost, two people give it up, it comes back.

#![allow(clippy::indexing_slicing, reason = "JSON of a failing test")]

use std::time::{Duration, Instant};

use mesh_core::kinds::rds::Rds;
use mesh_core::model::ids::RunId;
use mesh_core::plan::Step;
use mesh_core::state::run::{ExecutionState, RequiredAction, Run, RunState};
use mesh_suite::Harness;
use mesh_suite::external_client::ExternalClient;
use mesh_suite::policies::limit;

const EAST: &str = "us-east-1";
const AGENTS: [&str; 2] = ["agent-use1-a", "agent-use1-b"];
const TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_region_left_with_loss_approval_is_fenced_when_it_is_back() {
    let mut harness = Harness::start().await;
    limit(&harness, &["agent-observe.json", "agent-act.json"]).await;
    let run = fail_over_with_loss_approval(&mut harness).await;
    let closing = RunId::new(format!("{run}-fence")).expect("a run's name");
    assert!(is_unfenced(&harness).await, "the region may still accept writes");
    harness
        .ctl(&["doctor", "shop"])
        .await
        .expect(1)
        .assert_contains("us-east-1 may still accept writes (not proven fenced since");
    harness.ctl(&["why", "shop"]).await.expect(0).assert_contains("us-east-1 may still accept writes");

    // Neither keeps the mesh from fencing it.
    harness.ctl(&["freeze", "--for", "1h", "--reason", "after the incident"]).await.expect(0);
    let leader = harness.leader().await;
    harness.kill(&leader);
    harness.restart(&leader);

    harness.region(EAST, "up").await;
    assert!(harness.accepts_writes(EAST).await, "the old database accepts writes: this is the danger");
    AGENTS.iter().for_each(|agent| harness.restart(agent));
    let closed = harness.until(&closing, "the end of the fence", |run| run.state.is_terminal()).await;
    assert_eq!(closed.state, RunState::Done, "{closed:?}");
    assert!(!is_unfenced(&harness).await);
    assert!(!harness.accepts_writes(EAST).await && harness.accepts_writes("us-west-2").await, "one writer");
    let applied = harness.applied_mutations().await;
    for operation in ["ModifyDBInstance", "RebootDBInstance", "CreateDBSnapshot"] {
        assert_eq!(applied.get(&(operation.to_owned(), EAST.to_owned())), Some(&1), "{operation}: {applied:?}");
    }

    // Route 53's control plane was lost with the region: the names move now.
    harness.ctl(&["unfreeze"]).await.expect(0);
    let moved = harness.until_settled(&run).await;
    assert_eq!(moved.state, RunState::Done, "{moved:?}");

    harness
        .ctl(&["run", "show", run.as_str()])
        .await
        .expect(0)
        .assert_contains("Lost writes")
        .assert_contains("snapshot shop-prod-postgres-retained-g");
    let left = harness.ctl(&["run", "resolve"]).await.expect(0);
    left.assert_contains("us-east-1 may have accepted writes")
        .assert_contains("snapshot shop-prod-postgres-retained-g");
    harness.ctl(&["run", "resolve", "shop"]).await.expect(3);
    harness.ctl(&["run", "resolve", run.as_str(), "--note", " "]).await.expect(2);
    harness.ctl(&["run", "resolve", run.as_str(), "--note", "two orders entered again"]).await.expect(0);
    harness.ctl(&["run", "resolve"]).await.expect(0).assert_contains("No failover has unresolved lost writes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_security_group_that_somebody_restores_is_fenced_again_and_needs_a_person() {
    const INSTANCE: &str = "shop-prod-postgres";
    let harness = Harness::start().await;
    limit(&harness, &["agent-observe.json", "agent-act.json"]).await;
    let stored =
        harness.mesh().find_service(&"shop".parse().expect("a name")).await.expect("it answers").expect("stored");
    let instances = stored.manifest.resources_of(Rds::of).flat_map(|(_, rds)| rds.instances.values());
    let open = instances.filter(|item| item.instance == INSTANCE).find_map(|item| item.security_groups.first());
    let run = harness.begin_failover().await;
    assert_eq!(harness.until_settled(&run).await.state, RunState::Done);

    ExternalClient::new(&harness).await.security_groups(EAST, INSTANCE, open.expect("it has a group")).await;
    let until = Instant::now() + TIMEOUT;
    while !harness.ctl(&["--json", "status"]).await.stdout.contains("two databases accepted writes") {
        assert!(Instant::now() < until, "{:?}", harness.ctl(&["status", "shop"]).await);
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    assert!(!harness.accepts_writes(EAST).await && harness.accepts_writes("us-west-2").await, "one writer");
    let applied = harness.applied_mutations().await;
    assert_eq!(applied.get(&("RebootDBInstance".to_owned(), EAST.to_owned())), Some(&2), "{applied:?}");
    harness.ctl(&["status"]).await.assert_contains("Action required").assert_contains("meshctl alert ack shop");
    harness.ctl(&["run", "resolve"]).await.expect(0).assert_contains("us-east-1 may have accepted writes");
}

/// The other region's database is promoted by data-loss approval, while the old region and its agents are dead.
async fn fail_over_with_loss_approval(harness: &mut Harness) -> RunId {
    harness.region(EAST, "down").await;
    AGENTS.iter().for_each(|agent| harness.kill(agent));
    let run = harness.begin_failover().await;
    let until = Instant::now() + TIMEOUT;
    while !is_promoted(&harness.until(&run, "a promotion or a wait for people", waits_or_is_promoted).await) {
        assert!(Instant::now() < until, "two people's approval did not move the service");
        for person in ["ann", "bob"] {
            // Refused, if more is expected to be lost by now: the next round signs that.
            let key = harness.deployment.layout.key(person).display().to_string();
            let _ = harness.ctl_as(person, &["run", "approve", run.as_str(), "--key", &key, "--yes"]).await;
        }
    }
    run
}

fn waits_or_is_promoted(run: &Run) -> bool {
    is_promoted(run) || matches!(run.state, RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. })
}

fn is_promoted(run: &Run) -> bool {
    let promoted = |step: &Step| run.steps.get(&step.id).is_some_and(|work| work.forward.state == ExecutionState::Done);
    run.plan.steps.iter().any(|step| step.action.is_promotion() && promoted(step))
}

async fn is_unfenced(harness: &Harness) -> bool {
    let status = harness.ctl(&["--json", "status"]).await.expect(0).json();
    status["services"][0]["unfenced"].get(EAST).is_some()
}
