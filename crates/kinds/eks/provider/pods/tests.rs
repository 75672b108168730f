//! Rules of the Kubernetes actions, as tables over plain values.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1 as apps;
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use mesh_core::kinds::eks::EksStep;
use mesh_core::model::ids::RegionId;
use mesh_core::plan::job::{Job, ResourceObservation};

use super::objects::{Autoscaler, Deployment, WaitingPod};
use super::quota::{self, Quota, ResourceAmounts};
use super::{CallParams, DeploymentBaseline, check, restore, scale};
use crate::tests::test_jobs;

/// A steady deployment with this many replicas.
fn deployment(name: &str, replicas: u32) -> Deployment {
    Deployment {
        name: name.to_owned(),
        replicas,
        observed: true,
        updated: replicas,
        ready: replicas,
        resource_version: "17".to_owned(),
        quota_per_pod: quota::pod_usage(&PodSpec::default()),
        ..Deployment::default()
    }
}

/// The same, as this run's scaling (intent 12 of generation 7) left it.
fn scaled(name: &str, replicas: u32) -> Deployment {
    Deployment {
        token: Some("7.12".to_owned()),
        run: Some("shop-g7".to_owned()),
        set_by_run: Some(replicas),
        ..deployment(name, replicas)
    }
}

fn autoscaler(deployment: &str, min: u32, max: u32) -> Autoscaler {
    Autoscaler { name: format!("{deployment}-hpa"), deployment: deployment.to_owned(), min, max }
}

fn observe(current: &[Deployment], autoscalers: &[Autoscaler], named: &[(&str, u32)]) -> ResourceObservation {
    let named: BTreeMap<_, _> = named.iter().map(|(name, replicas)| ((*name).to_owned(), *replicas)).collect();
    let minimum = scale::MinReplicas { namespace: "shop-services", replicas: 4, per_deployment: &named };
    match scale::observe("7.12".parse().expect("a token"), &minimum, current, autoscalers, &BTreeSet::new()) {
        scale::ScaleProgress::Decided(observation) => observation,
        scale::ScaleProgress::Unready(unready) => {
            ResourceObservation::Pending { note: scale::pending_reason(&unready, &Ok(Vec::new())) }
        }
    }
}

#[test]
fn the_preflight_check_records_the_replicas_of_the_listed_or_all_deployments() {
    let current = [deployment("api", 2), deployment("worker", 0)];
    let preflight = |named: &[&str]| run_preflight(&current, named, Some(Vec::new()), Some(Vec::new()));
    let all = preflight(&[]);
    let ResourceObservation::Satisfied { read_back } = all else { panic!("{all:?}") };
    assert!(read_back.starts_with(r#"{"deployments":{"api":2,"worker":0}"#), "{read_back}");
    assert!(
        read_back.contains(r#"currently have no pods: worker","hint":"if one is meant to have none"#),
        "{read_back}"
    );
    let single = preflight(&["api"]);
    assert_eq!(single, ResourceObservation::Satisfied { read_back: r#"{"deployments":{"api":2}}"#.to_owned() });
    let ResourceObservation::Blocked { reason } = preflight(&["api", "gone"]) else { panic!("one is missing") };
    assert!(reason.to_string().contains("no deployment gone"), "{reason}");
    let ResourceObservation::Blocked { reason } = run_preflight(&[], &[], None, None) else {
        panic!("there is nothing to scale");
    };
    assert!(reason.to_string().contains("shop-services has no deployments"), "{reason}");
}

fn run_preflight(
    current: &[Deployment],
    named: &[&str],
    autoscalers: Option<Vec<Autoscaler>>,
    quotas: Option<Vec<Quota>>,
) -> ResourceObservation {
    let named: BTreeMap<_, _> = named.iter().map(|name| ((*name).to_owned(), 4)).collect();
    let minimum = scale::MinReplicas { namespace: "shop-services", replicas: 4, per_deployment: &named };
    let here = RegionId::new("us-west-2").expect("a region");
    check::observe(
        &minimum,
        current,
        &check::NamespaceConstraints {
            autoscalers,
            quotas,
            idle_sets: Some(Vec::new()),
            rollouts: Some(BTreeSet::new()),
        },
        &here,
    )
}

#[test]
fn blocking_quotas_and_autoscalers_are_found_before_any_change() {
    let current = [deployment("api", 1), deployment("worker", 1)];
    let pods = |pods: i128| ResourceAmounts::from([("pods".to_owned(), pods * 1_000_000_000)]);
    let quota = |hard| vec![Quota { name: "pods".to_owned(), hard: pods(hard), used: pods(2) }];
    let preflight = |autoscalers, quotas| test_jobs::kind(&run_preflight(&current, &[], autoscalers, quotas));
    assert_eq!(preflight(Some(Vec::new()), Some(quota(8))), "satisfied");
    assert_eq!(
        preflight(Some(Vec::new()), Some(quota(7))),
        "blocked",
        "six more are wanted, and there is room for five"
    );
    assert_eq!(preflight(Some(vec![autoscaler("api", 1, 3)]), Some(Vec::new())), "blocked");
    let ResourceObservation::Satisfied { read_back } = run_preflight(&current, &[], None, None) else {
        panic!("nothing is known")
    };
    assert!(read_back.contains("horizontalpodautoscalers and resourcequotas could not be read"), "{read_back}");
}

#[test]
fn a_stateful_set_that_a_failover_would_not_start_is_reported() {
    let (named, here) = (BTreeMap::new(), RegionId::new("us-west-2").expect("a region"));
    let minimum = scale::MinReplicas { namespace: "shop-services", replicas: 1, per_deployment: &named };
    let preflight = |idle_sets| {
        let limits = check::NamespaceConstraints {
            autoscalers: Some(Vec::new()),
            quotas: Some(Vec::new()),
            idle_sets,
            rollouts: Some(BTreeSet::new()),
        };
        match check::observe(&minimum, &[deployment("api", 1)], &limits, &here) {
            ResourceObservation::Satisfied { read_back } => read_back,
            other => panic!("it stops no failover: {other:?}"),
        }
    };
    assert!(preflight(Some(vec!["redis".to_owned()])).contains("stateful sets without pods: redis"));
    assert!(preflight(None).contains("statefulsets could not be read"), "denied is not none");
    assert!(!preflight(Some(Vec::new())).contains("warnings"));
}

#[test]
fn an_argo_rollout_is_reported_as_not_scaled() {
    let pod = serde_json::from_value(serde_json::json!({ "metadata": {
        "labels": { "rollouts-pod-template-hash": "6cf78c66c5" },
        "ownerReferences": [{ "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web-shop-6cf78c66c5", "uid": "1" }],
    } }))
    .expect("a pod");
    let (named, here) = (BTreeMap::new(), RegionId::new("us-west-2").expect("a region"));
    let minimum = scale::MinReplicas { namespace: "shop-services", replicas: 1, per_deployment: &named };
    let rollouts = Some(super::objects::rollout(&pod).into_iter().collect());
    let limits = check::NamespaceConstraints { autoscalers: None, quotas: None, idle_sets: None, rollouts };
    let preflight = check::observe(&minimum, &[deployment("api", 1)], &limits, &here);
    let ResourceObservation::Satisfied { read_back } = preflight else { panic!("it stops no failover: {preflight:?}") };
    assert!(read_back.contains("does not scale Argo Rollouts: web-shop\""), "{read_back}");
}

#[test]
fn a_standby_that_pulls_images_from_another_region_is_reported() {
    let current: apps::Deployment = serde_json::from_value(serde_json::json!({
        "metadata": { "name": "api" },
        "spec": { "selector": {}, "template": { "spec": {
            "containers": [{ "name": "api", "image": "123456789012.dkr.ecr.us-east-1.amazonaws.com/api:1" }],
        } } },
    }))
    .expect("a deployment");
    let preflight =
        run_preflight(&[super::objects::deployment(&current)], &["api"], Some(Vec::new()), Some(Vec::new()));
    let ResourceObservation::Satisfied { read_back } = preflight else { panic!("it stops no failover: {preflight:?}") };
    assert!(read_back.contains("come from the registry of us-east-1"), "{read_back}");
}

#[test]
fn a_region_with_no_ready_deployment_gets_no_traffic_even_if_none_was_ready_before() {
    let unready = |name| Deployment { ready: 0, ..deployment(name, 4) };
    let broken = BTreeSet::from(["api".to_owned(), "worker".to_owned()]);
    let (named, token) = (BTreeMap::new(), "7.12".parse().expect("a token"));
    let minimum = scale::MinReplicas { namespace: "shop-services", replicas: 4, per_deployment: &named };
    let current = [unready("api"), unready("worker")];
    let scale::ScaleProgress::Unready(waited_for) = scale::observe(token, &minimum, &current, &[], &broken) else {
        panic!("nothing would serve there");
    };
    assert_eq!(waited_for.len(), 2);
}

#[test]
fn a_gitops_controller_that_reverts_replicas_is_reported() {
    let preflight_with = |manager: &str, field: &str| {
        let current: apps::Deployment = serde_json::from_value(serde_json::json!({
            "metadata": { "name": "api", "managedFields": [
                { "manager": "kube-controller-manager", "fieldsV1": { "f:status": {} } },
                { "manager": manager, "operation": "Update", "fieldsV1": { "f:spec": { field: {} } } },
            ] },
            "spec": { "replicas": 1, "selector": {}, "template": {} },
        }))
        .expect("a deployment");
        run_preflight(&[super::objects::deployment(&current)], &[], Some(Vec::new()), Some(Vec::new()))
    };
    for (manager, tool) in [("argocd-controller", "Argo CD"), ("kustomize-controller", "Flux")] {
        let ResourceObservation::Satisfied { read_back } = preflight_with(manager, "f:replicas") else {
            panic!("it stops nothing")
        };
        assert!(read_back.contains(&format!("{tool} resets the replicas of api to")), "{read_back}");
    }
    for (manager, field) in
        [("argocd-controller", "f:template"), ("kubectl", "f:replicas"), ("failover-mesh", "f:replicas")]
    {
        let ResourceObservation::Satisfied { read_back } = preflight_with(manager, field) else {
            panic!("it stops nothing")
        };
        assert!(!read_back.contains("resets the replicas"), "{manager} {field}: {read_back}");
    }
}

#[test]
fn an_already_broken_deployment_does_not_block_a_failover() {
    let mut worker = deployment("worker", 4);
    worker.ready = 1;
    let current = [deployment("api", 4), worker];
    let ResourceObservation::Satisfied { read_back } = run_preflight(&current, &[], None, None) else {
        panic!("it is looked at")
    };
    let preflight_output: DeploymentBaseline = serde_json::from_str(&read_back).expect("a baseline");
    assert_eq!(preflight_output.not_ready, BTreeSet::from(["worker".to_owned()]));
    let named = BTreeMap::new();
    let minimum = scale::MinReplicas { namespace: "shop-services", replicas: 4, per_deployment: &named };
    let token = "7.12".parse().expect("a token");
    let scale::ScaleProgress::Decided(observation) =
        scale::observe(token, &minimum, &current, &[], &preflight_output.not_ready)
    else {
        panic!("nothing else is waited for");
    };
    let ResourceObservation::Satisfied { read_back } = observation else { panic!("{observation:?}") };
    assert!(read_back.contains(r#""worker":"1 of 4 ready""#), "{read_back}");
}

#[test]
fn deployments_are_scaled_when_all_have_the_replicas_updated_and_ready() {
    let modified = |change: fn(&mut Deployment)| {
        let mut current = deployment("api", 4);
        change(&mut current);
        [current, deployment("worker", 6)]
    };
    for (current, expected) in [
        (modified(|_| {}), "satisfied"),
        (modified(|api| api.replicas = 3), "ready"),
        (modified(|api| api.replicas = 0), "ready"),
        (modified(|api| api.ready = 3), "pending"),
        (modified(|api| api.updated = 3), "pending"),
        (modified(|api| api.observed = false), "pending"),
        (modified(|api| api.paused = true), "satisfied"),
        (modified(|api| (api.paused, api.updated) = (true, 1)), "blocked"),
        (modified(|api| api.token = Some("7.11".to_owned())), "satisfied"),
        (modified(|api| api.token = Some("7.13".to_owned())), "superseded"),
        (modified(|api| (api.replicas, api.token) = (1, Some("8.1".to_owned()))), "superseded"),
        (modified(|api| api.token = Some("yesterday".to_owned())), "blocked"),
    ] {
        let observation = observe(&current, &[], &[]);
        assert_eq!(test_jobs::kind(&observation), expected, "{current:?}: {observation:?}");
    }
    assert_eq!(test_jobs::kind(&observe(&[], &[], &[])), "blocked");
}

#[test]
fn only_listed_deployments_are_scaled_each_to_its_own_count() {
    let current = [deployment("api", 1), deployment("batch", 0), deployment("worker", 2)];
    let ResourceObservation::Ready { before } = observe(&current, &[], &[("api", 3), ("worker", 2)]) else {
        panic!("one is below its number");
    };
    assert_eq!(before, r#"{"deployments":{"api":{"replicas":1,"to":3,"resource_version":"17"}}}"#);
    assert_eq!(test_jobs::kind(&observe(&current, &[], &[("gone", 1)])), "blocked");
}

#[test]
fn an_autoscaler_that_allows_fewer_replicas_blocks_and_any_other_is_reported() {
    let below = [deployment("api", 1)];
    assert_eq!(test_jobs::kind(&observe(&below, &[autoscaler("api", 1, 3)], &[])), "blocked");
    assert_eq!(test_jobs::kind(&observe(&below, &[autoscaler("api", 1, 10)], &[])), "ready");
    assert_eq!(test_jobs::kind(&observe(&below, &[autoscaler("other", 1, 3)], &[])), "ready");
    let ResourceObservation::Satisfied { read_back } =
        observe(&[deployment("api", 4)], &[autoscaler("api", 1, 10)], &[])
    else {
        panic!("it is scaled");
    };
    assert!(read_back.contains("api-hpa (1 to 10)"), "{read_back}");
}

#[test]
fn unscheduled_pods_are_reported_with_the_schedulers_message() {
    let mut api = deployment("api", 4);
    api.ready = 1;
    let pod = |deployment: &str, unschedulable, reason: &str| WaitingPod {
        deployment: Some(deployment.to_owned()),
        unschedulable,
        reason: reason.to_owned(),
    };
    let pods = Ok(vec![
        pod("other", true, "not this one"),
        pod("api", true, "0/1 nodes are available: 1 Too many pods"),
        pod("api", true, "0/1 nodes are available: 1 Too many pods"),
        pod("api", false, "ErrImagePull: no such image"),
    ]);
    let named = BTreeMap::new();
    let minimum = scale::MinReplicas { namespace: "shop-services", replicas: 4, per_deployment: &named };
    let current = [api];
    let scale::ScaleProgress::Unready(unready) =
        scale::observe("7.12".parse().expect("a token"), &minimum, &current, &[], &BTreeSet::new())
    else {
        panic!("three are missing");
    };
    let note = scale::pending_reason(&unready, &pods);
    for fragment in ["api: 1 of 4 ready", "2 not scheduled", "capacity", "1 Too many pods", "ErrImagePull"] {
        assert!(note.contains(fragment), "{fragment} in {note}");
    }
    assert!(!note.contains("not this one"), "{note}");
}

fn undo() -> Job {
    let mut job = test_jobs::job("kubernetes-scale-platform", test_jobs::eks_action(EksStep::RestorePods));
    job.token = "8.2".parse().expect("a token");
    job
}

fn restored(current: &[Deployment], autoscalers: &[Autoscaler], job: &Job) -> ResourceObservation {
    let recorded = DeploymentBaseline { deployments: [("api".to_owned(), 1)].into(), ..DeploymentBaseline::default() };
    restore::observe(job, &recorded, current, autoscalers)
}

#[test]
fn an_undo_reverts_only_this_runs_changes() {
    let modified = |change: fn(&mut Deployment)| {
        let mut current = scaled("api", 4);
        change(&mut current);
        [current]
    };
    for (current, expected) in [
        (modified(|_| {}), "ready"),
        (modified(|api| api.replicas = 1), "satisfied"),
        (modified(|api| (api.replicas, api.observed) = (1, false)), "pending"),
        (modified(|api| api.replicas = 6), "blocked"),
        (modified(|api| api.token = Some("8.3".to_owned())), "superseded"),
        (modified(|api| api.run = Some("shop-g6".to_owned())), "satisfied"),
        (modified(|api| (api.token, api.run, api.set_by_run) = (None, None, None)), "satisfied"),
        // It was restored, and raised by someone after that.
        (modified(|api| (api.token, api.set_by_run) = (Some("8.2".to_owned()), Some(1))), "satisfied"),
    ] {
        let observation = restored(&current, &[], &undo());
        assert_eq!(test_jobs::kind(&observation), expected, "{current:?}: {observation:?}");
    }
    assert_eq!(test_jobs::kind(&restored(&[deployment("other", 4)], &[], &undo())), "satisfied", "it is gone");
}

#[test]
fn an_undo_patches_exactly_to_the_recorded_replicas() {
    let ResourceObservation::Ready { before } = restored(&[scaled("api", 4), scaled("new", 4)], &[], &undo()) else {
        panic!("it is to be restored");
    };
    let before: CallParams = serde_json::from_str(&before).expect("what was written");
    let targets: Vec<_> = before.deployments.iter().map(|(name, change)| (name.as_str(), change.to)).collect();
    assert_eq!(targets, [("api", 1)], "what was made after the check has nothing to go back to");
}

#[test]
fn an_undo_overrides_an_autoscalers_count_but_not_an_operators() {
    let mut current = scaled("api", 4);
    current.replicas = 6;
    let current = [current];
    assert_eq!(test_jobs::kind(&restored(&current, &[autoscaler("api", 1, 10)], &undo())), "ready");
    assert_eq!(test_jobs::kind(&restored(&current, &[], &undo())), "blocked");
    let retried = Job { retried_by_person: true, ..undo() };
    let ResourceObservation::Satisfied { read_back } = restored(&current, &[], &retried) else { panic!("left alone") };
    assert!(read_back.contains(r#""left_as_others_set_it":{"api":6}"#), "{read_back}");
}

#[test]
fn fencing_tokens_of_two_services_are_not_compared() {
    let service = mesh_core::model::ids::ServiceId::new("shop").expect("a name");
    let others = Deployment { run: Some("billing-g9".to_owned()), ..scaled("api", 4) };
    let current = [others, scaled("worker", 4), deployment("batch", 1)];
    let blocked = super::check_ownership(&current, &service, |_| true);
    let Some(ResourceObservation::Blocked { reason }) = blocked else { panic!("another's deployment: {blocked:?}") };
    assert!(reason.to_string().contains("billing") && reason.to_string().contains("api"), "{reason}");
    assert_eq!(super::check_ownership(&current, &service, |name| name != "api"), None, "it is not meant");
}

#[test]
fn only_a_reply_with_items_is_a_list() {
    let read = |reply| serde_json::from_value::<kube::api::ObjectList<Pod>>(reply).map(|page| page.items.len()).ok();
    assert_eq!(read(serde_json::json!({ "items": null })), Some(0));
    assert_eq!(read(serde_json::json!({ "kind": "Status", "metadata": {}, "status": "Failure" })), None);
}
