//! Invariant FenceOnReturn on real processes: a region is lost, two people give it up, it comes back.

#![allow(clippy::indexing_slicing, reason = "JSON of a failing test")]

use std::time::{Duration, Instant};

use mesh_core::kinds::rds::Rds;
use mesh_core::model::ids::RunId;
use mesh_core::plan::Step;
use mesh_core::state::run::{Need, Run, RunState, WorkState};
use mesh_suite::Rig;
use mesh_suite::foreign::Foreign;
use mesh_suite::policies::limit;

const EAST: &str = "us-east-1";
const AGENTS: [&str; 2] = ["agent-use1-a", "agent-use1-b"];
const WITHIN: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_region_that_two_people_gave_up_is_fenced_when_it_is_back() {
    let mut rig = Rig::raise().await;
    limit(&rig, &["agent-observe.json", "agent-act.json"]).await;
    let run = given_up(&mut rig).await;
    let closing = RunId::new(format!("{run}-fence")).expect("a run's name");
    assert!(unclosed(&rig).await, "the region may still accept writes");
    rig.ctl(&["doctor", "maip"]).await.expect(1).says("us-east-1 may still accept writes (not proven closed since");
    rig.ctl(&["why", "maip"]).await.expect(0).says("us-east-1 may still accept writes");

    // Neither keeps the mesh from closing it.
    rig.ctl(&["freeze", "--for", "1h", "--reason", "after the incident"]).await.expect(0);
    let leader = rig.leader().await;
    rig.kill(&leader);
    rig.restart(&leader);

    rig.region(EAST, "up").await;
    assert!(rig.writes(EAST).await, "the old database accepts writes: this is the danger");
    AGENTS.iter().for_each(|agent| rig.restart(agent));
    let closed = rig.until(&closing, "the end of the fence", |run| run.state.is_terminal()).await;
    assert_eq!(closed.state, RunState::Done, "{closed:?}");
    assert!(!unclosed(&rig).await);
    assert!(!rig.writes(EAST).await && rig.writes("us-west-2").await, "one writer");
    let applied = rig.applied().await;
    for operation in ["ModifyDBInstance", "RebootDBInstance", "CreateDBSnapshot"] {
        assert_eq!(applied.get(&(operation.to_owned(), EAST.to_owned())), Some(&1), "{operation}: {applied:?}");
    }

    // Route 53's control plane was lost with the region: the names move now.
    rig.ctl(&["unfreeze"]).await.expect(0);
    let moved = rig.until_settled(&run).await;
    assert_eq!(moved.state, RunState::Done, "{moved:?}");

    rig.ctl(&["run", "show", run.as_str()])
        .await
        .expect(0)
        .says("Left behind")
        .says("snapshot maip-prod-postgres-left-at-g");
    let left = rig.ctl(&["run", "resolve"]).await.expect(0);
    left.says("us-east-1 may have accepted writes").says("snapshot maip-prod-postgres-left-at-g");
    rig.ctl(&["run", "resolve", "maip"]).await.expect(3);
    rig.ctl(&["run", "resolve", run.as_str(), "--note", " "]).await.expect(2);
    rig.ctl(&["run", "resolve", run.as_str(), "--note", "two orders entered again"]).await.expect(0);
    rig.ctl(&["run", "resolve"]).await.expect(0).says("No failover has left unresolved writes behind");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_security_group_that_somebody_restores_is_closed_again_and_needs_a_person() {
    const INSTANCE: &str = "maip-prod-postgres";
    let rig = Rig::raise().await;
    limit(&rig, &["agent-observe.json", "agent-act.json"]).await;
    let stored = rig.mesh().find_service(&"maip".parse().expect("a name")).await.expect("it answers").expect("stored");
    let instances = stored.manifest.resources_of(Rds::of).flat_map(|(_, rds)| rds.instances.values());
    let open = instances.filter(|one| one.instance == INSTANCE).find_map(|one| one.security_groups.first());
    let run = rig.begin_failover().await;
    assert_eq!(rig.until_settled(&run).await.state, RunState::Done);

    Foreign::new(&rig).await.security_groups(EAST, INSTANCE, open.expect("it has a group")).await;
    let until = Instant::now() + WITHIN;
    while !rig.ctl(&["--json", "status"]).await.stdout.contains("two databases accepted writes") {
        assert!(Instant::now() < until, "{:?}", rig.ctl(&["status", "maip"]).await);
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    assert!(!rig.writes(EAST).await && rig.writes("us-west-2").await, "one writer");
    let applied = rig.applied().await;
    assert_eq!(applied.get(&("RebootDBInstance".to_owned(), EAST.to_owned())), Some(&2), "{applied:?}");
    rig.ctl(&["status"]).await.says("Needs a person").says("meshctl alert ack maip");
    rig.ctl(&["run", "resolve"]).await.expect(0).says("us-east-1 may have accepted writes");
}

/// The other region's database is promoted by consent, while the old region and its agents are dead.
async fn given_up(rig: &mut Rig) -> RunId {
    rig.region(EAST, "down").await;
    AGENTS.iter().for_each(|agent| rig.kill(agent));
    let run = rig.begin_failover().await;
    let until = Instant::now() + WITHIN;
    while !is_promoted(&rig.until(&run, "a promotion or a wait for people", waits_or_is_promoted).await) {
        assert!(Instant::now() < until, "two people's consent did not move the service");
        for person in ["ann", "bob"] {
            // Refused, if more is expected to be lost by now: the next round signs that.
            let key = rig.stand.layout.key(person).display().to_string();
            let _ = rig.ctl_as(person, &["run", "approve", run.as_str(), "--key", &key, "--yes"]).await;
        }
    }
    run
}

fn waits_or_is_promoted(run: &Run) -> bool {
    is_promoted(run) || matches!(run.state, RunState::Held { need: Need::Consent { .. }, .. })
}

fn is_promoted(run: &Run) -> bool {
    let promoted = |step: &Step| run.steps.get(&step.id).is_some_and(|work| work.forward.state == WorkState::Done);
    run.plan.steps.iter().any(|step| step.action.is_promotion() && promoted(step))
}

async fn unclosed(rig: &Rig) -> bool {
    let status = rig.ctl(&["--json", "status"]).await.expect(0).json();
    status["services"][0]["unclosed"].get(EAST).is_some()
}
