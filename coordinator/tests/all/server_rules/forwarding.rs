use mesh_core::auth::AccessRole;
use mesh_core::state::run::RunState;
use mesh_proto::v1;
use tonic::Code;

use super::harness::Harness;
use crate::fixture::{run, shop, start_failover};

#[tokio::test]
async fn a_request_to_a_follower_reaches_the_leader_in_the_callers_name() {
    let harness = Harness::start(2).await;
    let mut manifest = shop();
    manifest.description = "changed".to_owned();
    let request = v1::ApplyManifestRequest {
        manifest: Some(v1::Manifest::from(&manifest)),
        source: "changed".to_owned(),
        expected_version: 1,
    };
    let response =
        harness.operator(2, AccessRole::Admin, "ann").apply_manifest(request).await.expect("applied").into_inner();
    assert_eq!(response.version, 2);
    let by = harness.shared.with_cluster(|cluster| cluster.services[&shop().service].applied_by.clone());
    assert_eq!(by, "spiffe://test/region/us-east-1/admin/ann");
}

#[tokio::test]
async fn a_follower_gives_the_leaders_refusal_unchanged() {
    let harness = Harness::start(2).await;
    let request = v1::GetServiceRequest { service: "unheard".to_owned() };
    let direct =
        harness.operator(1, AccessRole::Viewer, "vic").get_service(request.clone()).await.expect_err("refused");
    let forwarded = harness.operator(2, AccessRole::Viewer, "vic").get_service(request).await.expect_err("refused");
    assert_eq!((direct.code(), direct.message()), (forwarded.code(), forwarded.message()));
    assert_eq!(direct.code(), Code::NotFound);
}

#[tokio::test]
async fn a_request_is_forwarded_at_most_once() {
    let harness = Harness::start(2).await;
    // The request of a follower whose known leader no longer leads.
    let mut forwarded = tonic::Request::new(v1::GetServiceRequest { service: "shop".to_owned() });
    let ann = "spiffe://test/region/us-east-1/admin/ann".parse().expect("an identity");
    mesh_runtime::identity::set_on_behalf_of(&mut forwarded, &ann);
    let status = harness.operator(2, AccessRole::Coordinator, "c9").get_service(forwarded).await.expect_err("refused");
    assert_eq!(status.code(), Code::Unavailable, "{status}");
}

#[tokio::test]
async fn a_viewer_cannot_act_through_a_follower() {
    let harness = Harness::start(2).await;
    let request = v1::ControlRunRequest {
        run: "shop-g1".to_owned(),
        operation: Some(v1::control_run_request::Operation::Pause(v1::Nothing {})),
    };
    let status = harness.operator(2, AccessRole::Viewer, "vic").control_run(request).await.expect_err("refused");
    assert_eq!(status.code(), Code::PermissionDenied);
}

#[tokio::test]
async fn without_a_quorum_a_read_is_unavailable_and_a_stale_read_is_marked() {
    let harness = Harness::start(1).await;
    harness.shared.set_quorum(false);
    let mut operator = harness.operator(1, AccessRole::Viewer, "vic");
    let status = operator.get_status(v1::GetStatusRequest { stale: false }).await.expect_err("no quorum");
    assert_eq!(status.code(), Code::Unavailable);
    let stale = operator.get_status(v1::GetStatusRequest { stale: true }).await.expect("answered").into_inner();
    assert!(stale.stale);
    assert_eq!(stale.answered_by, 1);
    assert_eq!(stale.services.len(), 1);
}

#[tokio::test]
async fn a_watch_on_a_follower_shows_each_change_and_outlives_the_leader() {
    let harness = Harness::start(3).await;
    harness.shared.apply(&harness.shared.with_cluster(start_failover));
    let request = v1::GetRunRequest { run: "shop-g1".to_owned() };
    let mut watch =
        harness.operator(2, AccessRole::Viewer, "vic").watch_run(request).await.expect("watched").into_inner();
    let state = |update: Option<v1::GetRunResponse>| update.and_then(|update| update.run).expect("a run");
    assert!(state(watch.message().await.expect("shown")).paused.is_none());
    harness.shared.elect(3);
    harness.shared.apply(&mesh_core::state::Command::Pause { run: run("shop-g1"), by: "ann".to_owned() });
    while state(watch.message().await.expect("shown")).paused.is_none() {}
    harness.shared.apply(&mesh_core::state::Command::Abort {
        run: run("shop-g1"),
        by: "ann".to_owned(),
        reason: "test".to_owned(),
    });
    harness
        .shared
        .wait_until("the run has ended", |cluster| cluster.runs[&run("shop-g1")].state == RunState::Compensated)
        .await;
    while watch.message().await.expect("shown").is_some() {}
}
