//! Rules of the node group actions, as tables over plain values.

use std::time::Duration;

use mesh_core::diagnostics::DiagnosticLevel;
use mesh_core::kinds::eks::EksStep;
use mesh_core::model::ids::StepId;
use mesh_core::plan::Action;
use mesh_core::plan::job::{Job, ResourceObservation};

use super::client::{HealthIssue, NodeGroup, ScalingConfig};
use super::{check, request_token, restore, scale};
use crate::tests::test_jobs;

const PLAN: ScalingConfig = ScalingConfig { min: 4, max: 20, desired: 8 };

fn sizes(min: u32, max: u32, desired: u32) -> ScalingConfig {
    ScalingConfig { min, max, desired }
}

fn group(status: &str, sizes: ScalingConfig, issues: &[&str]) -> NodeGroup {
    let issue = |code: &&str| HealthIssue { code: (*code).to_owned(), message: "said EKS".to_owned() };
    NodeGroup { status: status.to_owned(), sizes, issues: issues.iter().map(issue).collect() }
}

fn job() -> Job {
    test_jobs::job("eks-scale-nodegroup-platform", test_jobs::eks_action(EksStep::ScaleNodes))
}

#[test]
fn a_node_group_is_scaled_when_it_is_active_and_healthy_with_at_least_the_plans_sizes() {
    let small = sizes(1, 4, 1);
    for (current, expected) in [
        (group("ACTIVE", small, &[]), "ready"),
        (group("ACTIVE", PLAN, &[]), "satisfied"),
        (group("ACTIVE", sizes(5, 30, 12), &[]), "satisfied"),
        (group("ACTIVE", sizes(5, 30, 7), &[]), "ready"),
        (group("UPDATING", PLAN, &[]), "pending"),
        (group("UPDATING", small, &[]), "pending"),
        (group("CREATING", small, &[]), "pending"),
        (group("DELETING", PLAN, &[]), "blocked"),
        (group("CREATE_FAILED", small, &[]), "blocked"),
        (group("ACTIVE", PLAN, &["AsgInstanceLaunchFailures"]), "pending"),
        (group("DEGRADED", PLAN, &["InsufficientFreeAddresses"]), "pending"),
        (group("DEGRADED", PLAN, &["Ec2SubnetNotFound"]), "blocked"),
        (group("ACTIVE", small, &["AccessDenied"]), "blocked"),
        (group("ACTIVE", PLAN, &["SomethingNew"]), "pending"),
    ] {
        assert_eq!(test_jobs::kind(&scale::observe(&current, PLAN)), expected, "{current:?}");
    }
}

#[test]
fn no_size_is_ever_lowered() {
    let ResourceObservation::Ready { before } = scale::observe(&group("ACTIVE", sizes(1, 40, 9), &[]), PLAN) else {
        panic!("its least is too few");
    };
    assert_eq!(before, r#"{"min":1,"max":40,"desired":9,"to":{"min":4,"max":40,"desired":9}}"#);
}

#[test]
fn node_group_issues_are_quoted() {
    let ResourceObservation::Pending { note } =
        scale::observe(&group("DEGRADED", PLAN, &["AsgInstanceLaunchFailures"]), PLAN)
    else {
        panic!("it may pass");
    };
    assert!(note.contains("AsgInstanceLaunchFailures: said EKS"), "{note}");
    let ResourceObservation::Blocked { reason } = check(&group("ACTIVE", PLAN, &["IamNodeRoleNotFound"])) else {
        panic!("it does not mend itself");
    };
    assert!(reason.to_string().contains("IamNodeRoleNotFound: said EKS"), "{reason}");
}

#[test]
fn an_undo_reads_the_preflight_output() {
    let ResourceObservation::Satisfied { read_back } = check(&group("ACTIVE", sizes(1, 4, 2), &[])) else {
        panic!("it is active");
    };
    assert_eq!(serde_json::from_str::<ScalingConfig>(&read_back).expect("sizes"), sizes(1, 4, 2));
    let mut job = job();
    let preflight = StepId::new("eks-check-nodegroup-platform").expect("a name");
    job.evidence.insert(preflight.clone(), read_back);
    assert_eq!(mesh_providers::kind::read_back_of(&job, Some(&preflight)), Some(sizes(1, 4, 2)));
}

#[test]
fn an_undo_reverts_the_runs_change_and_never_an_external_one() {
    let before = sizes(1, 4, 1);
    for (now, scaled, expected) in [
        (before, Some(PLAN), "satisfied"),
        (PLAN, Some(PLAN), "ready"),
        // The cluster's autoscaler moves the desired size.
        (sizes(4, 20, 11), Some(PLAN), "ready"),
        (sizes(6, 20, 11), Some(PLAN), "blocked"),
        (sizes(4, 25, 8), Some(PLAN), "blocked"),
        // The scaling changed nothing, so the autoscaler's nodes stay.
        (sizes(1, 4, 3), Some(before), "satisfied"),
        // The end of the scaling was never observed.
        (PLAN, None, "blocked"),
        (sizes(0, 4, 0), None, "blocked"),
    ] {
        let observation = restore::observe(&group("ACTIVE", now, &[]), Some(before), scaled, false);
        assert_eq!(test_jobs::kind(&observation), expected, "{now:?} left {scaled:?}: {observation:?}");
    }
    let unknown = restore::observe(&group("ACTIVE", PLAN, &[]), None, Some(PLAN), false);
    assert_eq!(test_jobs::kind(&unknown), "blocked");
    let updating = restore::observe(&group("UPDATING", PLAN, &[]), Some(before), Some(PLAN), false);
    assert_eq!(test_jobs::kind(&updating), "pending");
}

#[test]
fn an_operators_retry_keeps_externally_changed_sizes() {
    let current = group("ACTIVE", sizes(6, 20, 8), &[]);
    let ResourceObservation::Satisfied { read_back } =
        restore::observe(&current, Some(sizes(1, 4, 1)), Some(PLAN), true)
    else {
        panic!("left alone");
    };
    assert!(read_back.contains("left_as_others_set_it"), "{read_back}");
}

#[test]
fn the_request_token_is_the_same_only_for_the_same_change() {
    let token = request_token(&job(), PLAN);
    assert_eq!(token.len(), 36);
    assert!(token.chars().all(|c| c.is_ascii_hexdigit() || c == '-'), "{token}");
    let mut again = job();
    again.token = "7.13".parse().expect("a token");
    again.time_left = Duration::from_secs(1);
    assert_eq!(request_token(&again, PLAN), token, "a repeated call is the same call");
    assert_ne!(request_token(&job(), sizes(4, 40, 8)), token);
    again.retried_by_person = true;
    assert_ne!(request_token(&again, PLAN), token);
}

#[test]
fn a_node_group_that_is_too_small_is_reported_before_a_failover() {
    let Action::Resource(preflight) = test_jobs::eks_action(EksStep::CheckNodes) else { panic!("no step of EKS") };
    let advice = |read_back| super::capacity_warning(&preflight, "x", read_back);
    let small = advice(r#"{"min":1,"max":6,"desired":1,"status":"ACTIVE"}"#).expect("a finding");
    assert_eq!(small.level, DiagnosticLevel::Warning);
    assert!(small.remediation.contains("maxSize=20"), "{}", small.remediation);
    assert_eq!(advice(r#"{"min":1,"max":8,"desired":1}"#), None);
}
