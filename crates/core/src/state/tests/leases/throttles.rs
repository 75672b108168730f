//! Throttling requests proves nothing and blocks nothing: the region needs a separate fence.

use super::*;
use crate::kinds::api_gateway::{ApiStage, StageStep, Throttle};
use crate::model::ids::{RunId, StepId};
use crate::plan::ResourceStep;

const THROTTLE_STEP: &str = "api-gateway-fence-web";

fn throttle() -> Fence {
    let stage = |api: &str| ApiStage {
        api: api.to_owned(),
        stage: "prod".to_owned(),
        limits: Throttle { rate: 1000, burst: 500 },
    };
    let stages = BTreeMap::from([(region(EAST), stage("aeast")), (region(WEST), stage("awest"))]);
    Fence::ApiGatewayThrottle { name: "web".to_owned(), stages }
}

/// A service without a database, which a proxy fences automatically.
fn behind_a_proxy() -> Mesh {
    let mut fences = fences(true);
    fences.push(throttle());
    let mut mesh = Mesh::new(fences, LossPolicy::Block);
    let service = mesh.cluster.services.get_mut(&service("shop")).expect("it was applied");
    service.manifest.resources.clear();
    mesh
}

fn state_of(mesh: &Mesh, id: &str) -> ExecutionState {
    run(&mesh.cluster).steps[&StepId::new(id).expect("a name")].forward.state.clone()
}

#[test]
fn a_region_whose_requests_are_stopped_is_not_fenced_by_that() {
    let mut mesh = behind_a_proxy();
    mesh.start();
    let stopped = |cluster: &ClusterState| {
        run(cluster).steps[&StepId::new(THROTTLE_STEP).expect("a name")].forward.state == ExecutionState::Done
    };
    assert!(mesh.run_until(20, stopped), "{:?}", run(&mesh.cluster).state);
    assert!(mesh.state(EAST).may_write(), "the proxy may not have cut its sessions yet: {:?}", mesh.state(EAST));
    assert!(matches!(state_of(&mesh, "grant"), ExecutionState::Waiting), "and nobody else is granted");
    assert!(mesh.run_until(200, has_ended), "{:?}", run(&mesh.cluster).state);
    assert!(matches!(mesh.state(EAST), AuthorityState::Proven { proof: FenceProof::Fenced { .. }, .. }));
    assert_eq!(state_of(&mesh, "api-gateway-unfence-web"), ExecutionState::Done);
}

#[test]
fn a_dead_region_is_not_waited_for_to_stop_its_requests() {
    let mut mesh = behind_a_proxy();
    mesh.partitioned.push(EAST);
    mesh.start();
    assert!(mesh.run_until(200, has_ended), "{:#?}", run(&mesh.cluster).timeline);
    assert_eq!(run(&mesh.cluster).state, RunState::Done);
    assert!(matches!(mesh.state(EAST), AuthorityState::Proven { proof: FenceProof::LeaseExpired { .. }, .. }));
    assert!(
        matches!(state_of(&mesh, THROTTLE_STEP), ExecutionState::Skipped { .. }),
        "{:?}",
        state_of(&mesh, THROTTLE_STEP)
    );
}

/// The fixture's database has a fence of its own.
fn with_a_database() -> ClusterState {
    let mut cluster = cluster();
    let service = cluster.services.get_mut(&service("shop")).expect("it was applied");
    service.manifest.fence = Fencing { fences: vec![throttle()], ..Fencing::default() };
    enroll(&mut cluster);
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    cluster
}

#[test]
fn a_loss_approval_also_skips_the_throttle() {
    let mut cluster = with_a_database();
    let now = run_until_idle(&mut cluster, 2, &[EAST], &mut all_done);
    assert!(matches!(run(&cluster).state, RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. }));
    for key in ["k1", "k2"] {
        assert_accepted(&mut cluster, at(now + 1), &approve(key));
    }
    run_until_idle(&mut cluster, now + 2, &[EAST], &mut all_done);
    assert_eq!(run(&cluster).state, RunState::Done);
    let throttle_step = &run(&cluster).steps[&StepId::new(THROTTLE_STEP).expect("a name")].forward.state;
    assert!(matches!(throttle_step, ExecutionState::Skipped { .. }), "{throttle_step:?}");
}

#[test]
fn a_throttle_that_failed_is_skipped_with_a_region_that_is_lost_after_it() {
    let mut mesh = behind_a_proxy();
    mesh.start();
    let offered =
        |cluster: &ClusterState| run(cluster).open_intents().any(|(step, _, _)| step.id.as_str() == THROTTLE_STEP);
    let preflight_done = |cluster: &ClusterState| {
        let mut preflights =
            run(cluster).plan.steps.iter().filter(|step| !step.action.mutates() && step.after.is_empty());
        preflights.all(|preflight| run(cluster).steps[&preflight.id].forward.state == ExecutionState::Done)
    };
    assert!(mesh.run_until(30, preflight_done));
    mesh.unresponsive = true;
    assert!(mesh.run_until(30, offered));
    let open = run(&mesh.cluster).clone();
    for (step, direction, intent) in open.open_intents().filter(|(step, _, _)| step.id.as_str() == THROTTLE_STEP) {
        let outcome = outcome(OutcomeResult::Refused { retry: false });
        let (run, step) = (open.id.clone(), step.id.clone());
        let finish_command = Command::FinishIntent { run, step, direction, seq: intent.seq, outcome };
        assert_accepted(&mut mesh.cluster, at(mesh.second), &finish_command);
    }
    assert!(is_blocked(&mesh.cluster));
    mesh.unresponsive = false;
    mesh.partitioned.push(EAST);
    assert!(mesh.run_until(300, has_ended), "{:#?}", run(&mesh.cluster).timeline);
    assert_eq!(run(&mesh.cluster).state, RunState::Done);
}

#[test]
fn a_throttle_that_fails_leaves_the_proof_of_the_fence_as_it_is() {
    let mut cluster = with_a_database();
    let mut refuses = |_: &ClusterState, _: &engine::LeaderView, job: &Job| {
        let throttled = matches!(job.action, Action::Resource(ResourceStep::ApiGateway(StageStep::Fence { .. })));
        Some(outcome(if throttled { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done }))
    };
    let now = run_until_idle(&mut cluster, 2, &[], &mut refuses);
    let throttle_step = StepId::new(THROTTLE_STEP).expect("a name");
    assert!(
        matches!(&run(&cluster).state, RunState::Blocked { need: RequiredAction::Decision { step }, .. } if *step == throttle_step)
    );
    let subject = auth::skip_subject(&run_id(), &throttle_step, &HASH);
    for key in ["k1", "k2"] {
        let approval = approval(key, &subject, 9_999);
        assert_accepted(&mut cluster, at(now + 1), &Command::Approve { run: run_id(), approval, by: "x".to_owned() });
    }
    run_until_idle(&mut cluster, now + 2, &[], &mut refuses);
    assert_eq!(run(&cluster).state, RunState::Done);
    let authority = &cluster.services[&service("shop")].authority[&region(EAST)];
    assert!(matches!(authority.state, AuthorityState::Fenced { .. }), "nothing more was approved: {authority:?}");
}

#[test]
fn a_throttle_alone_never_leads_to_a_grant() {
    let mut cluster = cluster();
    let service = cluster.services.get_mut(&service("shop")).expect("it was applied");
    service.manifest.fence = Fencing { fences: vec![throttle()], ..Fencing::default() };
    service.manifest.resources.clear();
    let Command::StartRun { plan, .. } = start(&cluster, WEST) else { panic!("a start") };
    let grants = |step: &crate::plan::Step| step.action == Action::Grant || step.action.name().starts_with("api-");
    assert!(!plan.steps.iter().any(grants), "{:?}", plan.steps);
}

/// Two people did not wait for the end of its leases.
#[test]
fn a_region_that_is_back_is_fenced_by_the_end_of_its_leases_and_not_by_a_throttle() {
    let mut mesh = behind_a_proxy();
    enroll(&mut mesh.cluster);
    let existing = mesh.cluster.services.get_mut(&service("shop")).expect("it was applied");
    existing.manifest.fence.length = Duration::from_secs(60);
    mesh.run_until(20, |_| false);
    mesh.start();
    assert!(mesh.run_until(
        20,
        |cluster| run(cluster).steps[&StepId::new(THROTTLE_STEP).expect("a name")].forward.state
            == ExecutionState::Done
    ));
    mesh.partitioned.push(EAST);
    for key in ["k1", "k2"] {
        assert_accepted(&mut mesh.cluster, at(mesh.second), &approve(key));
    }
    let state = |cluster: &ClusterState| {
        cluster.runs.get(&RunId::new("shop-g1-fence").expect("a name")).map(|run| run.state.clone())
    };
    assert!(mesh.run_until(100, |cluster| state(cluster).is_some()), "{:?}", run(&mesh.cluster).state);
    assert!(mesh.state(EAST).is_unproven(), "{:?}", mesh.state(EAST));
    mesh.partitioned.clear();
    assert!(mesh.run_until(400, |cluster| state(cluster) == Some(RunState::Done)));
    let state = mesh.state(EAST);
    assert!(matches!(state, AuthorityState::Proven { .. }) && !state.is_unproven(), "{state:?}");
}

#[test]
fn a_switchover_moves_no_name_to_a_stage_that_is_still_closed() {
    let mut shop = crate::fixtures::cluster().services[&service("shop")].clone();
    shop.manifest.standby_serves = crate::manifest::StandbyServes::Everything;
    shop.manifest.fence.fences.push(throttle());
    let plan = crate::planner::plan_switchover(&shop, &region(WEST)).expect("a plan");
    let traffic = plan.step(&StepId::new("route53-replace-api").expect("a name")).expect("a step");
    assert!(traffic.after.iter().any(|id| id.as_str() == "api-gateway-unfence-web"), "{:?}", traffic.after);
}
