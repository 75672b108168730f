//! Rules of the Kubernetes actions, as tables over plain values.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1 as apps;
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use mesh_core::kinds::eks::Step;
use mesh_core::model::ids::RegionId;
use mesh_core::plan::job::{Job, Observation};

use super::objects::{Autoscaler, Deployment, WaitingPod};
use super::quota::{self, Amounts, Quota};
use super::{Before, Recorded, check, restore, scale};
use crate::tests::test_jobs;

/// As a deployment stands when it is at rest with so many replicas.
fn deployment(name: &str, replicas: u32) -> Deployment {
    Deployment {
        name: name.to_owned(),
        replicas,
        observed: true,
        updated: replicas,
        ready: replicas,
        resource_version: "17".to_owned(),
        each_pod: quota::of_pod(&PodSpec::default()),
        ..Deployment::default()
    }
}

/// The same, as this run's scaling (intent 12 of generation 7) left it.
fn scaled(name: &str, replicas: u32) -> Deployment {
    Deployment {
        token: Some("7.12".to_owned()),
        run: Some("maip-g7".to_owned()),
        set_by_run: Some(replicas),
        ..deployment(name, replicas)
    }
}

fn autoscaler(deployment: &str, min: u32, max: u32) -> Autoscaler {
    Autoscaler { name: format!("{deployment}-hpa"), deployment: deployment.to_owned(), min, max }
}

fn observe(found: &[Deployment], autoscalers: &[Autoscaler], named: &[(&str, u32)]) -> Observation {
    let named: BTreeMap<_, _> = named.iter().map(|(name, replicas)| ((*name).to_owned(), *replicas)).collect();
    let floor = scale::Floor { namespace: "maip-services", replicas: 4, named: &named };
    match scale::observe("7.12".parse().expect("a token"), &floor, found, autoscalers, &BTreeSet::new()) {
        scale::Seen::Clear(observation) => observation,
        scale::Seen::Unready(unready) => Observation::Pending { note: scale::why(&unready, &Ok(Vec::new())) },
    }
}

#[test]
fn a_look_records_the_replicas_of_what_is_named_or_of_all() {
    let found = [deployment("api", 2), deployment("worker", 0)];
    let look = |named: &[&str]| looked(&found, named, Some(Vec::new()), Some(Vec::new()));
    let all = look(&[]);
    let Observation::Satisfied { read_back } = all else { panic!("{all:?}") };
    assert!(read_back.starts_with(r#"{"deployments":{"api":2,"worker":0}"#), "{read_back}");
    assert!(read_back.contains(r#"no pods today: worker","hint":"if one is meant to have none"#), "{read_back}");
    let one = look(&["api"]);
    assert_eq!(one, Observation::Satisfied { read_back: r#"{"deployments":{"api":2}}"#.to_owned() });
    let Observation::Blocked { reason } = look(&["api", "gone"]) else { panic!("one is missing") };
    assert!(reason.to_string().contains("no deployment gone"), "{reason}");
    let Observation::Blocked { reason } = looked(&[], &[], None, None) else {
        panic!("there is nothing to scale");
    };
    assert!(reason.to_string().contains("maip-services has no deployments"), "{reason}");
}

fn looked(
    found: &[Deployment],
    named: &[&str],
    autoscalers: Option<Vec<Autoscaler>>,
    quotas: Option<Vec<Quota>>,
) -> Observation {
    let named: BTreeMap<_, _> = named.iter().map(|name| ((*name).to_owned(), 4)).collect();
    let floor = scale::Floor { namespace: "maip-services", replicas: 4, named: &named };
    let here = RegionId::new("us-west-2").expect("a region");
    check::observe(
        &floor,
        found,
        &check::Limits { autoscalers, quotas, idle_sets: Some(Vec::new()), rollouts: Some(BTreeSet::new()) },
        &here,
    )
}

#[test]
fn what_would_refuse_the_pods_of_a_failover_is_found_before_anything_is_touched() {
    let found = [deployment("api", 1), deployment("worker", 1)];
    let pods = |pods: i128| Amounts::from([("pods".to_owned(), pods * 1_000_000_000)]);
    let quota = |hard| vec![Quota { name: "pods".to_owned(), hard: pods(hard), used: pods(2) }];
    let look = |autoscalers, quotas| test_jobs::kind(&looked(&found, &[], autoscalers, quotas));
    assert_eq!(look(Some(Vec::new()), Some(quota(8))), "satisfied");
    assert_eq!(look(Some(Vec::new()), Some(quota(7))), "blocked", "six more are wanted, and there is room for five");
    assert_eq!(look(Some(vec![autoscaler("api", 1, 3)]), Some(Vec::new())), "blocked");
    let Observation::Satisfied { read_back } = looked(&found, &[], None, None) else { panic!("nothing is known") };
    assert!(read_back.contains("horizontalpodautoscalers and resourcequotas could not be read"), "{read_back}");
}

#[test]
fn a_stateful_set_that_a_failover_would_not_start_is_named() {
    let (named, here) = (BTreeMap::new(), RegionId::new("us-west-2").expect("a region"));
    let floor = scale::Floor { namespace: "maip-services", replicas: 1, named: &named };
    let look = |idle_sets| {
        let limits = check::Limits {
            autoscalers: Some(Vec::new()),
            quotas: Some(Vec::new()),
            idle_sets,
            rollouts: Some(BTreeSet::new()),
        };
        match check::observe(&floor, &[deployment("api", 1)], &limits, &here) {
            Observation::Satisfied { read_back } => read_back,
            other => panic!("it stops no failover: {other:?}"),
        }
    };
    assert!(look(Some(vec!["redis".to_owned()])).contains("stateful sets without pods: redis"));
    assert!(look(None).contains("statefulsets could not be read"), "denied is not none");
    assert!(!look(Some(Vec::new())).contains("warnings"));
}

#[test]
fn an_argo_rollout_is_named_as_not_scaled() {
    let pod = serde_json::from_value(serde_json::json!({ "metadata": {
        "labels": { "rollouts-pod-template-hash": "6cf78c66c5" },
        "ownerReferences": [{ "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web-shop-6cf78c66c5", "uid": "1" }],
    } }))
    .expect("a pod");
    let (named, here) = (BTreeMap::new(), RegionId::new("us-west-2").expect("a region"));
    let floor = scale::Floor { namespace: "maip-services", replicas: 1, named: &named };
    let rollouts = Some(super::objects::rollout(&pod).into_iter().collect());
    let limits = check::Limits { autoscalers: None, quotas: None, idle_sets: None, rollouts };
    let look = check::observe(&floor, &[deployment("api", 1)], &limits, &here);
    let Observation::Satisfied { read_back } = look else { panic!("it stops no failover: {look:?}") };
    assert!(read_back.contains("does not scale Argo Rollouts: web-shop\""), "{read_back}");
}

#[test]
fn a_standby_whose_images_are_in_the_region_that_may_be_lost_is_named() {
    let found: apps::Deployment = serde_json::from_value(serde_json::json!({
        "metadata": { "name": "api" },
        "spec": { "selector": {}, "template": { "spec": {
            "containers": [{ "name": "api", "image": "123456789012.dkr.ecr.us-east-1.amazonaws.com/api:1" }],
        } } },
    }))
    .expect("a deployment");
    let look = looked(&[super::objects::deployment(&found)], &["api"], Some(Vec::new()), Some(Vec::new()));
    let Observation::Satisfied { read_back } = look else { panic!("it stops no failover: {look:?}") };
    assert!(read_back.contains("come from the registry of us-east-1"), "{read_back}");
}

#[test]
fn a_region_in_which_nothing_is_ready_takes_no_clients_though_it_was_so_before() {
    let unready = |name| Deployment { ready: 0, ..deployment(name, 4) };
    let broken = BTreeSet::from(["api".to_owned(), "worker".to_owned()]);
    let (named, token) = (BTreeMap::new(), "7.12".parse().expect("a token"));
    let floor = scale::Floor { namespace: "maip-services", replicas: 4, named: &named };
    let found = [unready("api"), unready("worker")];
    let scale::Seen::Unready(waited_for) = scale::observe(token, &floor, &found, &[], &broken) else {
        panic!("nothing would serve there");
    };
    assert_eq!(waited_for.len(), 2);
}

#[test]
fn a_controller_that_puts_replicas_back_to_what_git_says_is_named() {
    let of = |manager: &str, field: &str| {
        let found: apps::Deployment = serde_json::from_value(serde_json::json!({
            "metadata": { "name": "api", "managedFields": [
                { "manager": "kube-controller-manager", "fieldsV1": { "f:status": {} } },
                { "manager": manager, "operation": "Update", "fieldsV1": { "f:spec": { field: {} } } },
            ] },
            "spec": { "replicas": 1, "selector": {}, "template": {} },
        }))
        .expect("a deployment");
        looked(&[super::objects::deployment(&found)], &[], Some(Vec::new()), Some(Vec::new()))
    };
    for (manager, keeper) in [("argocd-controller", "Argo CD"), ("kustomize-controller", "Flux")] {
        let Observation::Satisfied { read_back } = of(manager, "f:replicas") else { panic!("it stops nothing") };
        assert!(read_back.contains(&format!("{keeper} puts the replicas of api back")), "{read_back}");
    }
    for (manager, field) in
        [("argocd-controller", "f:template"), ("kubectl", "f:replicas"), ("failover-mesh", "f:replicas")]
    {
        let Observation::Satisfied { read_back } = of(manager, field) else { panic!("it stops nothing") };
        assert!(!read_back.contains("puts the replicas"), "{manager} {field}: {read_back}");
    }
}

#[test]
fn a_deployment_that_was_broken_before_holds_no_failover() {
    let mut worker = deployment("worker", 4);
    worker.ready = 1;
    let found = [deployment("api", 4), worker];
    let Observation::Satisfied { read_back } = looked(&found, &[], None, None) else { panic!("it is looked at") };
    let looked: Recorded = serde_json::from_str(&read_back).expect("a look");
    assert_eq!(looked.not_ready, BTreeSet::from(["worker".to_owned()]));
    let named = BTreeMap::new();
    let floor = scale::Floor { namespace: "maip-services", replicas: 4, named: &named };
    let token = "7.12".parse().expect("a token");
    let scale::Seen::Clear(seen) = scale::observe(token, &floor, &found, &[], &looked.not_ready) else {
        panic!("nothing else is waited for");
    };
    let Observation::Satisfied { read_back } = seen else { panic!("{seen:?}") };
    assert!(read_back.contains(r#""worker":"1 of 4 ready""#), "{read_back}");
}

#[test]
fn deployments_are_scaled_when_all_have_the_replicas_updated_and_ready() {
    let with = |change: fn(&mut Deployment)| {
        let mut found = deployment("api", 4);
        change(&mut found);
        [found, deployment("worker", 6)]
    };
    for (found, expected) in [
        (with(|_| {}), "satisfied"),
        (with(|api| api.replicas = 3), "ready"),
        (with(|api| api.replicas = 0), "ready"),
        (with(|api| api.ready = 3), "pending"),
        (with(|api| api.updated = 3), "pending"),
        (with(|api| api.observed = false), "pending"),
        (with(|api| api.paused = true), "satisfied"),
        (with(|api| (api.paused, api.updated) = (true, 1)), "blocked"),
        (with(|api| api.token = Some("7.11".to_owned())), "satisfied"),
        (with(|api| api.token = Some("7.13".to_owned())), "superseded"),
        (with(|api| (api.replicas, api.token) = (1, Some("8.1".to_owned()))), "superseded"),
        (with(|api| api.token = Some("yesterday".to_owned())), "blocked"),
    ] {
        let seen = observe(&found, &[], &[]);
        assert_eq!(test_jobs::kind(&seen), expected, "{found:?}: {seen:?}");
    }
    assert_eq!(test_jobs::kind(&observe(&[], &[], &[])), "blocked");
}

#[test]
fn only_what_is_named_is_scaled_each_to_its_own_number() {
    let found = [deployment("api", 1), deployment("batch", 0), deployment("worker", 2)];
    let Observation::Ready { before } = observe(&found, &[], &[("api", 3), ("worker", 2)]) else {
        panic!("one is below its number");
    };
    assert_eq!(before, r#"{"deployments":{"api":{"replicas":1,"to":3,"resource_version":"17"}}}"#);
    assert_eq!(test_jobs::kind(&observe(&found, &[], &[("gone", 1)])), "blocked");
}

#[test]
fn an_autoscaler_that_allows_fewer_replicas_blocks_and_another_is_told_of() {
    let below = [deployment("api", 1)];
    assert_eq!(test_jobs::kind(&observe(&below, &[autoscaler("api", 1, 3)], &[])), "blocked");
    assert_eq!(test_jobs::kind(&observe(&below, &[autoscaler("api", 1, 10)], &[])), "ready");
    assert_eq!(test_jobs::kind(&observe(&below, &[autoscaler("other", 1, 3)], &[])), "ready");
    let Observation::Satisfied { read_back } = observe(&[deployment("api", 4)], &[autoscaler("api", 1, 10)], &[])
    else {
        panic!("it is scaled");
    };
    assert!(read_back.contains("api-hpa (1 to 10)"), "{read_back}");
}

#[test]
fn pods_that_are_not_scheduled_are_named_with_what_the_scheduler_says() {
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
    let floor = scale::Floor { namespace: "maip-services", replicas: 4, named: &named };
    let found = [api];
    let scale::Seen::Unready(unready) =
        scale::observe("7.12".parse().expect("a token"), &floor, &found, &[], &BTreeSet::new())
    else {
        panic!("three are missing");
    };
    let note = scale::why(&unready, &pods);
    for words in ["api: 1 of 4 ready", "2 not scheduled", "capacity", "1 Too many pods", "ErrImagePull"] {
        assert!(note.contains(words), "{words} in {note}");
    }
    assert!(!note.contains("not this one"), "{note}");
}

fn undo() -> Job {
    let mut job = test_jobs::job("kubernetes-scale-platform", test_jobs::of_cluster(Step::RestorePods));
    job.token = "8.2".parse().expect("a token");
    job
}

fn restored(found: &[Deployment], autoscalers: &[Autoscaler], job: &Job) -> Observation {
    let recorded = Recorded { deployments: [("api".to_owned(), 1)].into(), ..Recorded::default() };
    restore::observe(job, &recorded, found, autoscalers)
}

#[test]
fn an_undo_restores_what_this_run_set_and_leaves_what_it_never_did() {
    let with = |change: fn(&mut Deployment)| {
        let mut found = scaled("api", 4);
        change(&mut found);
        [found]
    };
    for (found, expected) in [
        (with(|_| {}), "ready"),
        (with(|api| api.replicas = 1), "satisfied"),
        (with(|api| (api.replicas, api.observed) = (1, false)), "pending"),
        (with(|api| api.replicas = 6), "blocked"),
        (with(|api| api.token = Some("8.3".to_owned())), "superseded"),
        (with(|api| api.run = Some("maip-g6".to_owned())), "satisfied"),
        (with(|api| (api.token, api.run, api.set_by_run) = (None, None, None)), "satisfied"),
        // It was restored, and raised by someone after that.
        (with(|api| (api.token, api.set_by_run) = (Some("8.2".to_owned()), Some(1))), "satisfied"),
    ] {
        let seen = restored(&found, &[], &undo());
        assert_eq!(test_jobs::kind(&seen), expected, "{found:?}: {seen:?}");
    }
    assert_eq!(test_jobs::kind(&restored(&[deployment("other", 4)], &[], &undo())), "satisfied", "it is gone");
}

#[test]
fn an_undo_patches_exactly_to_the_recorded_replicas() {
    let Observation::Ready { before } = restored(&[scaled("api", 4), scaled("new", 4)], &[], &undo()) else {
        panic!("it is to be restored");
    };
    let before: Before = serde_json::from_str(&before).expect("what was written");
    let targets: Vec<_> = before.deployments.iter().map(|(name, change)| (name.as_str(), change.to)).collect();
    assert_eq!(targets, [("api", 1)], "what was made after the look has nothing to go back to");
}

#[test]
fn an_undo_takes_an_autoscalers_number_for_ours_and_a_persons_not() {
    let mut found = scaled("api", 4);
    found.replicas = 6;
    let found = [found];
    assert_eq!(test_jobs::kind(&restored(&found, &[autoscaler("api", 1, 10)], &undo())), "ready");
    assert_eq!(test_jobs::kind(&restored(&found, &[], &undo())), "blocked");
    let retried = Job { retried_by_person: true, ..undo() };
    let Observation::Satisfied { read_back } = restored(&found, &[], &retried) else { panic!("left alone") };
    assert!(read_back.contains(r#""left_as_others_set_it":{"api":6}"#), "{read_back}");
}

#[test]
fn two_services_do_not_fence_each_other_by_numbers_that_cannot_be_compared() {
    let service = mesh_core::model::ids::ServiceId::new("maip").expect("a name");
    let others = Deployment { run: Some("billing-g9".to_owned()), ..scaled("api", 4) };
    let found = [others, scaled("worker", 4), deployment("batch", 1)];
    let blocked = super::moved_by_another(&found, &service, |_| true);
    let Some(Observation::Blocked { reason }) = blocked else { panic!("another's deployment: {blocked:?}") };
    assert!(reason.to_string().contains("billing") && reason.to_string().contains("api"), "{reason}");
    assert_eq!(super::moved_by_another(&found, &service, |name| name != "api"), None, "it is not meant");
}

#[test]
fn only_a_reply_with_items_is_a_list() {
    let read = |reply| serde_json::from_value::<kube::api::ObjectList<Pod>>(reply).map(|page| page.items.len()).ok();
    assert_eq!(read(serde_json::json!({ "items": null })), Some(0));
    assert_eq!(read(serde_json::json!({ "kind": "Status", "metadata": {}, "status": "Failure" })), None);
}
