use mesh_coordinator::consensus::MembershipChange;
use mesh_core::auth::AccessRole;
use mesh_core::kinds::rds::RdsStep;
use mesh_core::plan::{Action, PredictedLoss, ResourceStep};
use mesh_core::state::Command;
use mesh_proto::v1;
use tonic::Code;
use tonic_health::pb::health_client::HealthClient;
use v1::from_agent::Message as AgentMessage;
use v1::to_agent::Message as CoordinatorMessage;

use super::harness::Harness;
use crate::fixture::{
    EAST, FIRST_STEP_REGION, WEST, apply_copying, failover, region, run, start_copying, start_failover,
};

fn to_west() -> v1::MakePlanRequest {
    v1::MakePlanRequest {
        kind: v1::PlanKind::Failover.into(),
        to: WEST.to_owned(),
        services: Vec::new(),
        from: String::new(),
        shares: Default::default(),
        procedure: String::new(),
        workflow: None,
    }
}

#[tokio::test]
async fn a_plan_is_made_started_and_the_same_request_is_the_same_run() {
    let harness = Harness::start(1).await;
    let mut operator = harness.operator(1, AccessRole::Operator, "olga");
    let response = operator.make_plan(to_west()).await.expect("a plan").into_inner();
    let [planned] = response.plans.as_slice() else { panic!("{response:?}") };
    assert_eq!(planned.existing_run, None);
    let start =
        v1::StartRunRequest { plan: planned.plan.clone(), plan_hash: planned.plan_hash.clone(), ..Default::default() };
    let first = operator.start_run(start.clone()).await.expect("started").into_inner();
    let second = operator.start_run(start).await.expect("known").into_inner();
    assert_eq!((first.run.as_str(), first.existing), ("shop-g1", false));
    assert_eq!((second.run.as_str(), second.existing), ("shop-g1", true));
    let again = operator.make_plan(to_west()).await.expect("a plan").into_inner();
    assert_eq!(again.plans[0].existing_run.as_deref(), Some("shop-g1"));
    assert_eq!(again.plans[0].plan_hash, planned.plan_hash);
}

#[tokio::test]
async fn a_plan_whose_hash_does_not_match_is_refused() {
    let harness = Harness::start(1).await;
    let plan = harness.shared.with_cluster(failover);
    let mut request = v1::StartRunRequest {
        plan_hash: mesh_proto::plan_hash(&plan).0.to_vec(),
        plan: Some(v1::Plan::from(&plan)),
        ..Default::default()
    };
    request.plan_hash[0] ^= 1;
    let status = harness.operator(1, AccessRole::Operator, "olga").start_run(request).await.expect_err("refused");
    assert_eq!(status.code(), Code::InvalidArgument);
    assert!(harness.shared.with_cluster(|cluster| cluster.runs.is_empty()), "nothing is committed");
}

#[tokio::test]
async fn a_plan_that_the_planner_would_not_make_is_refused_whatever_its_hash() {
    let harness = Harness::start(1).await;
    let mut plan = harness.shared.with_cluster(failover);
    let promote = plan
        .steps
        .iter_mut()
        .find(|step| matches!(step.action, Action::Resource(ResourceStep::Rds(RdsStep::Promote { .. }))));
    promote.expect("a promotion").after.clear();
    let request = v1::StartRunRequest {
        plan_hash: mesh_proto::plan_hash(&plan).0.to_vec(),
        plan: Some(v1::Plan::from(&plan)),
        ..Default::default()
    };
    let status = harness.operator(1, AccessRole::Operator, "olga").start_run(request).await.expect_err("refused");
    assert_eq!(status.code(), Code::InvalidArgument, "{status}");
}

#[tokio::test]
async fn the_leader_measures_the_loss_and_refuses_a_plan_that_states_less() {
    let harness = Harness::start(1).await;
    let mut operator = harness.operator(1, AccessRole::Operator, "olga");
    let mut plan = harness.shared.with_cluster(failover);
    let request = |plan: &mesh_core::plan::Plan| v1::StartRunRequest {
        plan_hash: mesh_proto::plan_hash(plan).0.to_vec(),
        plan: Some(plan.into()),
        ..Default::default()
    };
    plan.loss = PredictedLoss::Nothing;
    let status = operator.start_run(request(&plan)).await.expect_err("refused");
    assert_eq!(status.code(), Code::Aborted, "{status}");
    assert!(status.message().contains("Make the plan again"), "{status}");
    plan.loss = PredictedLoss::Unknown;
    operator.start_run(request(&plan)).await.expect("started");
    let losses: Vec<PredictedLoss> =
        harness.shared.with_cluster(|cluster| cluster.runs.values().map(|run| run.loss.clone()).collect());
    assert_eq!(losses, [PredictedLoss::Unknown], "no lag was measured");
}

#[tokio::test]
async fn a_target_that_is_unknown_or_active_already_is_refused_with_the_reason() {
    let harness = Harness::start(1).await;
    let mut operator = harness.operator(1, AccessRole::Viewer, "vic");
    for (to, code) in [("mars-1", Code::InvalidArgument), (EAST, Code::FailedPrecondition)] {
        let request = v1::MakePlanRequest { to: to.to_owned(), ..to_west() };
        let status = operator.make_plan(request).await.expect_err("refused");
        assert_eq!(status.code(), code, "{to:?}: {status}");
    }
    let request = v1::MakePlanRequest { services: vec!["unheard".to_owned()], ..to_west() };
    assert_eq!(operator.make_plan(request).await.expect_err("refused").code(), Code::NotFound);
    let request = v1::MakePlanRequest { to: String::new(), ..to_west() };
    let planned = operator.make_plan(request).await.expect("the only standby").into_inner().plans.remove(0);
    assert_eq!(planned.plan.expect("a plan").to, WEST, "a failover that names no region goes to the standby");
}

#[tokio::test]
async fn a_check_queries_an_agent_per_region_and_reports_regions_without_one() {
    let harness = Harness::start(1).await;
    let mut agent = harness.agent(1, WEST, "usw2-a").await;
    let answering = tokio::spawn(async move {
        while let Ok(Some(message)) = agent.next().await {
            if let CoordinatorMessage::Check(check) = message {
                let result = v1::CheckResult::Ready.into();
                let report = v1::CheckReport { id: check.id, result, detail: "as wanted".to_owned() };
                agent.send(AgentMessage::Check(report)).await;
            }
        }
    });
    let plan = harness.shared.with_cluster(failover);
    let request = v1::CheckPlanRequest { plan: Some(v1::Plan::from(&plan)) };
    let checked =
        harness.operator(1, AccessRole::Operator, "olga").check_plan(request).await.expect("checked").into_inner();
    assert_eq!(checked.steps.len(), plan.steps.len());
    for (step, check) in plan.steps.iter().zip(&checked.steps) {
        let expected = if step.region.as_str() == EAST { v1::CheckResult::Unknown } else { v1::CheckResult::Ready };
        assert_eq!(check.result(), expected, "{check:?}");
    }
    answering.abort();
}

#[tokio::test]
async fn an_oversized_message_is_refused() {
    let harness = Harness::start(1).await;
    let request = v1::ApplyManifestRequest { manifest: None, source: "x".repeat(5 << 20), expected_version: 0 };
    let status = harness.operator(1, AccessRole::Admin, "ann").apply_manifest(request).await.expect_err("refused");
    assert_eq!(status.code(), Code::OutOfRange, "{status}");
}

#[tokio::test]
async fn a_pause_names_the_agents_that_have_not_acknowledged_it() {
    let harness = Harness::start(1).await;
    let mut agent = harness.agent(1, FIRST_STEP_REGION, "first-a").await;
    harness.shared.apply(&harness.shared.with_cluster(start_failover));
    let job = agent.offer().await;
    let mut operator = harness.operator(1, AccessRole::Operator, "olga");
    let order = |order| v1::ControlRunRequest { run: "shop-g1".to_owned(), operation: Some(order) };
    use v1::control_run_request::Operation;
    let silent = operator.control_run(order(Operation::Pause(v1::Nothing {}))).await.expect("paused").into_inner();
    assert_eq!(silent.unacknowledged, ["first-a"]);
    assert!(silent.silent_after_ms <= 5000, "{}", silent.silent_after_ms);
    assert!(silent.run.expect("a run").paused.is_some());
    operator.control_run(order(Operation::Resume(v1::Nothing {}))).await.expect("resumed");
    let acknowledge = tokio::spawn(async move {
        while let Ok(Some(message)) = agent.next().await {
            if let CoordinatorMessage::Halt(halt) = message {
                agent.send(AgentMessage::HaltAck(v1::HaltAck { run: halt.run })).await;
            }
        }
    });
    let acknowledged =
        operator.control_run(order(Operation::Pause(v1::Nothing {}))).await.expect("paused").into_inner();
    assert!(acknowledged.unacknowledged.is_empty(), "{} has acknowledged", job.run);
    assert_eq!(acknowledged.silent_after_ms, 0);
    acknowledge.abort();
}

#[tokio::test]
async fn an_order_to_a_run_that_does_not_exist_is_refused() {
    let harness = Harness::start(1).await;
    let request = v1::ControlRunRequest {
        run: "shop-g9".to_owned(),
        operation: Some(v1::control_run_request::Operation::Resume(v1::Nothing {})),
    };
    let status = harness.operator(1, AccessRole::Operator, "olga").control_run(request).await.expect_err("refused");
    assert_eq!(status.code(), Code::NotFound);
}

#[tokio::test]
async fn runs_are_listed_newest_first_within_the_limit() {
    let harness = Harness::start(1).await;
    for generation in [1, 3, 5] {
        harness.shared.apply(&harness.shared.with_cluster(start_failover));
        let id = run(&format!("shop-g{generation}"));
        harness.shared.apply(&Command::Abort { run: id.clone(), by: "ann".to_owned(), reason: "test".to_owned() });
        harness.shared.wait_until("the run has ended", |cluster| cluster.runs[&id].state.is_terminal()).await;
    }
    let mut operator = harness.operator(1, AccessRole::Viewer, "vic");
    let request = |limit| v1::ListRunsRequest { service: "shop".to_owned(), limit };
    let listed = operator.list_runs(request(2)).await.expect("listed").into_inner();
    let ids: Vec<&str> = listed.runs.iter().map(|run| run.run.as_str()).collect();
    assert_eq!(ids, ["shop-g5", "shop-g3"]);
    assert_eq!(operator.list_runs(request(1001)).await.expect_err("refused").code(), Code::InvalidArgument);
}

#[tokio::test]
async fn a_change_of_membership_is_committed_as_a_decision_before_it_is_made() {
    let harness = Harness::start(1).await;
    let request = v1::ChangeMembershipRequest {
        change: Some(v1::change_membership_request::Change::Remove(3)),
        approvals: Vec::new(),
    };
    harness.operator(1, AccessRole::Admin, "ann").change_membership(request).await.expect("changed");
    let is_recorded = harness.shared.commands().into_iter().any(
        |command| matches!(command, Command::RecordMembership { text, by, .. } if text == "remove 3" && by.ends_with("/ann")),
    );
    assert!(is_recorded, "the audit must hold the decision");
    assert_eq!(harness.shared.membership_changes(), [MembershipChange::Remove(3)]);
}

#[tokio::test]
async fn the_audit_is_exported_in_order_also_through_a_follower() {
    let harness = Harness::start(2).await;
    for n in 0..200 {
        harness.shared.apply(&Command::NameMesh { mesh: format!("other-{n}") });
    }
    let mut operator = harness.operator(2, AccessRole::Viewer, "vic");
    let mut records =
        operator.export_audit(v1::ExportAuditRequest { from_index: 3 }).await.expect("exported").into_inner();
    let mut indexes = Vec::new();
    while let Some(record) = records.message().await.expect("a record") {
        indexes.push(record.index);
    }
    let last = harness.shared.commands().len() as u64;
    assert_eq!(indexes, (3..=last).collect::<Vec<u64>>());
}

#[tokio::test]
async fn health_is_open_to_every_certificate_of_the_mesh() {
    let harness = Harness::start(1).await;
    let mut health = HealthClient::new(harness.channel(1, AccessRole::Viewer, "vic"));
    let request = tonic_health::pb::HealthCheckRequest { service: "mesh.v1.Operator".to_owned() };
    let response = health.check(request).await.expect("answered").into_inner();
    assert_eq!(response.status(), tonic_health::pb::health_check_response::ServingStatus::Serving);
}

#[tokio::test]
async fn steps_that_nobody_planned_are_refused_also_for_the_state_after_the_present_run() {
    let harness = Harness::start(1).await;
    let mut operator = harness.operator(1, AccessRole::Operator, "olga");
    let request = |plan: &mesh_core::plan::Plan| v1::StartRunRequest {
        plan_hash: mesh_proto::plan_hash(plan).0.to_vec(),
        plan: Some(plan.into()),
        ..Default::default()
    };
    harness.shared.apply(&harness.shared.with_cluster(start_failover));
    // The run may end between the check of this plan and its commit.
    let mut forged = harness.shared.with_cluster(failover);
    forged.steps.retain(|step| step.id.as_str() == "grant");
    forged.steps.iter_mut().for_each(|step| step.after.clear());
    let status = operator.start_run(request(&forged)).await.expect_err("refused");
    assert_eq!(status.code(), Code::InvalidArgument, "{status}");
    forged.from = region(WEST);
    forged.to = region(EAST);
    let status = operator.start_run(request(&forged)).await.expect_err("refused");
    assert_eq!(status.code(), Code::Aborted, "{status}");
}

#[tokio::test]
async fn a_query_is_retried_on_the_agents_next_session() {
    let harness = Harness::start(1).await;
    let request_id = |message| match message {
        CoordinatorMessage::Diagnostics(request) => Some(request.id),
        _ => None,
    };
    let mut first = harness.agent(1, EAST, "use1-a").await;
    let mut operator = harness.operator(1, AccessRole::Admin, "ada");
    let about = v1::diagnose_request::Scope::Discover(v1::DiscoveryScope::default());
    let discovery =
        tokio::spawn(async move { operator.diagnose(v1::DiagnoseRequest { scope: Some(about) }).await.expect("told") });
    first.receive_until("a diagnostics request", request_id).await;
    drop(first);
    let mut second = harness.agent(1, EAST, "use1-a").await;
    let id = second.receive_until("the same diagnostics request", request_id).await;
    let result = Some(v1::diagnostics_report::Result::Failed("nothing is here".to_owned()));
    second.send(AgentMessage::Diagnostics(v1::DiagnosticsReport { id, result })).await;
    let response = discovery.await.expect("it ends").into_inner();
    let [agent] = response.agents.as_slice() else { panic!("{response:?}") };
    let failed = v1::agent_diagnostics::Result::Failed("use1-a: nothing is here".to_owned());
    assert_eq!((agent.agent.as_str(), agent.result.as_ref()), ("use1-a", Some(&failed)));
}

#[tokio::test]
async fn a_pause_reports_how_long_a_running_command_may_continue() {
    let harness = Harness::start(1).await;
    let mut agent = harness.agent(1, FIRST_STEP_REGION, "first-a").await;
    harness.shared.apply(&apply_copying());
    harness.shared.apply(&harness.shared.with_cluster(start_copying));
    let job = agent.offer().await;
    assert_eq!(job.step, "copy");
    let operation = Some(v1::control_run_request::Operation::Pause(v1::Nothing {}));
    let request = v1::ControlRunRequest { run: job.run, operation };
    let paused =
        harness.operator(1, AccessRole::Operator, "olga").control_run(request).await.expect("paused").into_inner();
    assert_eq!(paused.unacknowledged, ["first-a"]);
    assert!((3_000_000..=3_600_000).contains(&paused.silent_after_ms), "{}", paused.silent_after_ms);
}
