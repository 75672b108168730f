//! Parsing of RDS responses.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mesh_core::kinds::rds::RdsStep;
use mesh_core::model::ids::RegionId;
use mesh_core::plan::job::{CallResult, ResourceObservation};
use mesh_core::plan::{Action, ResourceStep};
use mesh_provider_api::{Probes, Provider, Replica};
use serde_json::Value;

use super::jobs;
use super::stub::{Reply, Request, Stub};
use crate::tests::test_jobs::{database, local_region};

fn instance(status: &str, group: &str, group_status: &str, source: &str) -> String {
    let source = match source {
        "" => String::new(),
        arn => format!("<ReadReplicaSourceDBInstanceIdentifier>{arn}</ReadReplicaSourceDBInstanceIdentifier>"),
    };
    format!(
        "<DescribeDBInstancesResponse><DescribeDBInstancesResult><DBInstances><DBInstance>\
         <DBInstanceIdentifier>shop-db</DBInstanceIdentifier>\
         <DBInstanceArn>arn:aws:rds:us-west-2:123456789012:db:shop-db</DBInstanceArn><DBInstanceStatus>{status}</DBInstanceStatus>\
         <BackupRetentionPeriod>1</BackupRetentionPeriod>{source}\
         <VpcSecurityGroups><VpcSecurityGroupMembership><VpcSecurityGroupId>{group}</VpcSecurityGroupId>\
         <Status>{group_status}</Status></VpcSecurityGroupMembership></VpcSecurityGroups>\
         </DBInstance></DBInstances></DescribeDBInstancesResult></DescribeDBInstancesResponse>"
    )
}

fn is_action(request: &Request, action: &str) -> bool {
    request.body.contains(&format!("Action={action}"))
}

fn restarted(at: &str) -> String {
    format!(
        "<DescribeEventsResponse><DescribeEventsResult><Events><Event><SourceIdentifier>shop-db\
         </SourceIdentifier><Message>DB instance restarted</Message><Date>{at}</Date></Event></Events>\
         </DescribeEventsResult></DescribeEventsResponse>"
    )
}

#[tokio::test]
async fn the_fence_output_contains_the_providers_time_and_the_restarts_listed_after_it() {
    let stub = Stub::start(|request| match is_action(request, "DescribeEvents") {
        true => Reply::Text(200, restarted("2014-04-29T18:30:38.250Z")),
        false => Reply::Text(200, instance("available", "sg-closed", "active", "")),
    })
    .await;
    let ResourceObservation::Satisfied { read_back } = stub.providers().await.observe(&jobs::fence(), None).await
    else {
        panic!("the fence holds");
    };
    let read_back: Value = serde_json::from_str(&read_back).expect("JSON");
    assert_eq!(read_back["security_groups"], serde_json::json!(["sg-closed"]));
    assert_eq!(read_back["status"], "available");
    assert_eq!(read_back["provider_time_ms"], 1_398_796_238_000u64, "the Date header of the reply");
    assert_eq!(read_back["known_events_ms"], serde_json::json!([1_398_796_238_250u64]));
    let order: Vec<_> = stub.requests().iter().map(|request| is_action(request, "DescribeEvents")).collect();
    assert_eq!(order, [false, true], "what is not listed came after the observation");
}

#[tokio::test]
async fn an_unfence_requests_no_events() {
    let stub = Stub::start(|_| Reply::Text(200, instance("available", "sg-open", "active", ""))).await;
    let mut job = jobs::fence();
    job.action = mesh_core::plan::Action::Resource(ResourceStep::Rds(RdsStep::SetSecurityGroups {
        instance: "shop-db".to_owned(),
        security_groups: ["sg-open".to_owned()].into(),
        purpose: mesh_core::kinds::rds::SecurityGroupPurpose::Unfence,
    }));
    let observed = stub.providers().await.observe(&job, None).await;
    assert!(matches!(observed, ResourceObservation::Satisfied { .. }), "{observed:?}");
    assert_eq!(stub.requests_with("Action=DescribeEvents").len(), 0);
}

#[tokio::test]
async fn a_fence_applies_exactly_the_fence_groups_immediately() {
    let stub = Stub::start(|request| match is_action(request, "ModifyDBInstance") {
        true => Reply::Text(
            200,
            "<ModifyDBInstanceResponse><ModifyDBInstanceResult/></ModifyDBInstanceResponse>".to_owned(),
        ),
        false => Reply::Text(200, instance("available", "sg-open", "active", "")),
    })
    .await;
    let providers = stub.providers().await;
    let ResourceObservation::Ready { before } = providers.observe(&jobs::fence(), None).await else {
        panic!("it can be fenced");
    };
    assert_eq!(before, r#"{"security_groups":["sg-open"]}"#);
    let result = providers.call(&jobs::fence(), &before).await;
    assert_eq!(result, CallResult::Accepted { reference: "request-1".to_owned() });
    let requests = stub.requests_with("Action=ModifyDBInstance");
    assert_eq!(requests.len(), 1);
    assert!(requests[0].body.contains("VpcSecurityGroupIds.VpcSecurityGroupId.1=sg-closed"), "{}", requests[0].body);
    assert!(!requests[0].body.contains("VpcSecurityGroupId.2"), "no other group");
    assert!(!requests[0].body.contains("ApplyImmediately"), "pending changes wait for the maintenance window");
    assert!(requests[0].head.contains("/us-west-2/rds/aws4_request"), "signed for the agent's own region");
}

#[tokio::test]
async fn a_reboot_is_proven_by_a_restart_event_later_than_the_fence() {
    let mut job = jobs::job(
        "rds-reboot-database",
        mesh_core::plan::Action::Resource(ResourceStep::Rds(RdsStep::Reboot { instance: "shop-db".to_owned() })),
    );
    for (at, expected) in [("2014-04-29T18:30:20.900Z", false), ("2014-04-29T18:30:21.000Z", true)] {
        let stub = Stub::start(move |request| match is_action(request, "DescribeEvents") {
            true => Reply::Text(200, restarted(at)),
            false => Reply::Text(200, instance("available", "sg-closed", "active", "")),
        })
        .await;
        let providers = stub.providers().await;
        job.evidence.clear();
        assert!(
            matches!(providers.observe(&job, None).await, ResourceObservation::Pending { .. }),
            "no fence, no reboot"
        );
        let fence = r#"{"security_groups":["sg-closed"],"status":"available","provider_time_ms":1398796220000}"#;
        let step = mesh_core::model::ids::StepId::new("rds-fence-database").expect("a name");
        job.evidence.insert(step, fence.to_owned());
        let observed = providers.observe(&job, None).await;
        assert_eq!(matches!(observed, ResourceObservation::Satisfied { .. }), expected, "{at}: {observed:?}");
        assert_eq!(matches!(observed, ResourceObservation::Ready { .. }), !expected, "{at}: {observed:?}");
    }
}

#[tokio::test]
async fn a_replica_is_promoted_once_and_a_promoted_one_is_done() {
    let source = "arn:aws:rds:us-east-1:123456789012:db:shop-primary";
    for (status, source, expected) in
        [("available", source, "ready"), ("modifying", source, "pending"), ("available", "", "satisfied")]
    {
        let body = instance(status, "sg-open", "active", source);
        let stub = Stub::start(move |_| Reply::Text(200, body.clone())).await;
        let observation = match stub.providers().await.observe(&jobs::promote(), None).await {
            ResourceObservation::Ready { .. } => "ready",
            ResourceObservation::Pending { .. } => "pending",
            ResourceObservation::Satisfied { .. } => "satisfied",
            _ => "other",
        };
        assert_eq!(observation, expected, "{status} {source:?}");
    }
}

#[tokio::test]
async fn a_promoted_target_is_taken_only_if_this_agent_saw_it_replicate_from_the_old_primary() {
    let preflight = Action::Resource(ResourceStep::Rds(RdsStep::CheckReplica {
        instance: "shop-db".to_owned(),
        source_instance: "shop-primary".to_owned(),
        source_region: RegionId::new("us-east-1").expect("a region"),
        fence_security_group: "sg-closed".to_owned(),
        standalone_ok: true,
    }));
    let job = jobs::job("rds-check-replica-database", preflight);
    for (source, fragment) in [
        ("arn:aws:rds:us-east-1:123456789012:db:shop-primary", None),
        ("arn:aws:rds:us-east-1:123456789012:db:billing", Some("replicated from billing")),
        ("arn:aws:rds:eu-central-1:123456789012:db:shop-primary", Some("replicated from shop-primary of eu-central-1")),
        ("", Some("never saw it replicate")),
    ] {
        let promoted = Arc::new(AtomicBool::new(source.is_empty()));
        let is_promoted = Arc::clone(&promoted);
        let stub = Stub::start(move |_| {
            let source = if is_promoted.load(Ordering::SeqCst) { "" } else { source };
            Reply::Text(200, instance("available", "sg-open", "active", source))
        })
        .await;
        let providers = stub.providers().await;
        // As the prober does all the time. CloudWatch does not answer here.
        let replica = Replica {
            resource: database("shop-db"),
            region: local_region(),
            active: RegionId::new("us-east-1").expect("a region"),
        };
        let _ = providers.lag(&replica, Duration::from_secs(5)).await;
        promoted.store(true, Ordering::SeqCst);
        match (providers.observe(&job, None).await, fragment) {
            (ResourceObservation::Satisfied { .. }, None) => {}
            (ResourceObservation::Standalone { reason }, Some(fragment)) if reason.to_string().contains(fragment) => {}
            (other, _) => panic!("{source:?}: {other:?}"),
        }
    }
}
