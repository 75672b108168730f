//! Rules of manifests and plans.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::fixtures::{EAST, WEST, at, cluster, global_table, region, service, start, task_service};
use crate::kinds::ResourceSpec;
use crate::kinds::dns::DnsStep;
use crate::kinds::eks::{Eks, EksCluster, NodeScaling};
use crate::kinds::msk::Msk;
use crate::kinds::rds::{Rds, RdsStep};
use crate::manifest::{Check, Manifest, Probe, Resource, Vantage};
use crate::model::ids::StepId;
use crate::plan::{Action, Plan, PredictedLoss, ResourceStep, Step};
use crate::planner::{LossEvidence, plan_failover};
use crate::state::{ClusterState, Command, RefusalCode, Reply};

use super::{assert_accepted, assert_refused};

#[test]
fn a_manifest_changes_only_from_the_version_that_was_reviewed_and_not_under_a_run() {
    let mut cluster = cluster();
    let mut manifest = crate::fixtures::shop();
    manifest.description = "new".to_owned();
    let apply = |expected_version| Command::ApplyManifest {
        manifest: Box::new(manifest.clone()),
        source: "b".to_owned(),
        by: "admin".to_owned(),
        expected_version,
    };
    assert_eq!(assert_refused(&mut cluster, at(1), &apply(0)), RefusalCode::Conflict);
    let start_command = start(&cluster, WEST);
    let mut running = cluster.clone();
    assert_accepted(&mut running, at(1), &start_command);
    assert_eq!(assert_refused(&mut running, at(2), &apply(1)), RefusalCode::Conflict);
    assert_eq!(assert_accepted(&mut cluster, at(1), &apply(1)), Reply::ManifestApplied { version: 2 });
    assert_eq!(assert_accepted(&mut cluster, at(1), &apply(1)), Reply::ManifestApplied { version: 2 }, "a lost reply");
}

/// A manifest is corrected while a region is lost: the observations so far must be kept.
#[test]
fn observations_stay_valid_until_the_checks_change() {
    let mut cluster = cluster();
    let mut manifest = crate::fixtures::shop();
    let mut since = |second: u64, manifest: &Manifest| {
        let expected_version = cluster.services[&service("shop")].version;
        let (manifest, source, by) = (Box::new(manifest.clone()), format!("at {second}"), "admin".to_owned());
        assert_accepted(&mut cluster, at(second), &Command::ApplyManifest { manifest, source, by, expected_version });
        cluster.services[&service("shop")].checks_since
    };
    manifest.checks.push(Check {
        name: "status".to_owned(),
        probe: Probe::AwsStatus { resource: "database".to_owned() },
        interval: Duration::from_secs(5),
        timeout: Duration::from_secs(2),
        failure_threshold: 3,
        success_threshold: 2,
        critical: true,
        observe_only: false,
        from: Vantage::Both,
    });
    assert_eq!(since(10, &manifest), at(10), "another question");
    manifest.policy.sustained = Duration::from_secs(60);
    manifest.resources.push(Resource { name: "sessions".to_owned(), kind: global_table("sessions", &[EAST, WEST]) });
    assert_eq!(since(20, &manifest), at(10), "nobody asks about it");
    let Some(ResourceSpec::Rds(Rds { instances, .. })) = manifest.resources.first_mut().map(|first| &mut first.kind)
    else {
        panic!("the fixture has a database")
    };
    instances.get_mut(&region(WEST)).expect("a replica").instance = "another".to_owned();
    assert_eq!(since(30, &manifest), at(30), "the same question about another instance");
}

#[test]
fn the_loss_to_expect_is_the_newest_lag_or_unknown() {
    use crate::fixtures::agent;
    use crate::health::loss::{LagSample, Onset};
    let cluster = cluster();
    let sample = |at_s: u64, lag_s: u64| LagSample {
        resource: "database".into(),
        region: region(WEST),
        lag: Duration::from_secs(lag_s),
        at: at(at_s),
        observer: agent("west-a"),
        signal: "lag of database".into(),
    };
    let loss = |lag: Vec<LagSample>| {
        plan_failover(
            &cluster.services[&service("shop")],
            &region(WEST),
            &LossEvidence { onset: Onset::now(at(20)), lag },
        )
        .expect("a plan")
        .loss
    };
    assert_eq!(loss(Vec::new()), PredictedLoss::Unknown);
    let lag = loss(vec![sample(10, 9), sample(15, 2), sample(12, 8)]);
    let expected = PredictedLoss::Lag {
        lag: Duration::from_secs(2),
        age: Duration::from_secs(5),
        observer: "west-a".to_owned(),
        signal: "lag of database".to_owned(),
        measured_at: at(15),
    };
    assert_eq!(lag, expected);
}

/// A start of a plan that states a loss of `stated`, where the leader expects `expected`.
fn start_with(cluster: &ClusterState, stated: PredictedLoss, expected: PredictedLoss) -> Command {
    let Command::StartRun { mut plan, plan_hash, by, cause, safety, approvals, .. } = start(cluster, WEST) else {
        panic!("a start")
    };
    plan.loss = stated;
    Command::StartRun { plan, plan_hash, by, cause, loss: Some(expected), safety, approvals, parent: None }
}

fn behind(seconds: u64) -> PredictedLoss {
    PredictedLoss::Lag {
        lag: Duration::from_secs(seconds),
        age: Duration::ZERO,
        observer: "west-a".to_owned(),
        signal: String::new(),
        measured_at: at(1),
    }
}

#[test]
fn a_plan_that_states_less_than_the_leader_expects_is_refused() {
    let cluster = cluster();
    let hours = behind(4 * 3600);
    for (stated, expected) in [
        (behind(1), hours.clone()),
        (PredictedLoss::Nothing, hours),
        (PredictedLoss::Nothing, behind(1)),
        (behind(1), PredictedLoss::Unknown),
    ] {
        let start_command = start_with(&cluster, stated.clone(), expected.clone());
        let Reply::Refused(refusal) = cluster.clone().apply(at(1), &start_command).reply else {
            panic!("{start_command:?} is accepted")
        };
        assert_eq!(refusal.code, RefusalCode::Conflict);
        for loss in [stated, expected] {
            assert!(refusal.message.contains(&loss.describe()), "both losses are named: {}", refusal.message);
        }
    }
}

#[test]
fn a_run_has_the_loss_that_the_leader_expects() {
    for (stated, expected) in [(behind(1), behind(61)), (PredictedLoss::Unknown, behind(1))] {
        let mut cluster = cluster();
        let start_command = start_with(&cluster, stated, expected.clone());
        assert_accepted(&mut cluster, at(1), &start_command);
        assert_eq!(cluster.runs[&super::run_id()].loss, expected);
    }
}

#[test]
fn services_move_after_those_they_depend_on_and_a_cycle_is_refused() {
    let cluster = cluster();
    let named = |name: &str, needs: &[&str]| {
        let mut service = cluster.services[&service("shop")].clone();
        service.manifest.service = crate::fixtures::service(name);
        service.manifest.depends_on = needs.iter().map(|need| crate::fixtures::service(need)).collect();
        service
    };
    let services = [named("web", &["api"]), named("api", &["db"]), named("db", &[]), named("cron", &["elsewhere"])];
    let all: Vec<_> = services.iter().collect();
    let waves = crate::planner::waves(&all, 10).expect("no circle");
    let names: Vec<Vec<&str>> = waves.iter().map(|wave| wave.iter().map(|id| id.as_str()).collect()).collect();
    assert_eq!(names, vec![vec!["cron", "db"], vec!["api"], vec!["web"]]);
    let first = crate::planner::waves(&all, 1).expect("no circle");
    assert!(first.iter().all(|wave| wave.len() == 1));
    let cycle = [named("a", &["b"]), named("b", &["a"])];
    assert!(crate::planner::waves(&cycle.iter().collect::<Vec<_>>(), 9).is_err());
}

#[test]
fn a_plan_that_the_planner_would_not_make_is_not_genuine() {
    let cluster = cluster();
    let shop = &cluster.services[&service("shop")];
    let Command::StartRun { mut plan, .. } = start(&cluster, WEST) else { panic!("a start") };
    assert_eq!(crate::planner::is_reproducible(shop, &plan), Ok(true));
    plan.steps.retain(|step| !matches!(step.action, Action::Resource(ResourceStep::Rds(RdsStep::Reboot { .. }))));
    assert_eq!(crate::planner::is_reproducible(shop, &plan), Ok(false));
}

#[test]
fn every_identifier_of_an_rds_instance_is_validated() {
    let mut manifest = crate::fixtures::shop();
    let ResourceSpec::Rds(Rds { instances, .. }) = &mut manifest.resources[0].kind else { panic!("a database") };
    let instance = instances.get_mut(&region(EAST)).expect("there");
    instance.security_groups.insert("sg-1 sg-2".to_owned());
    instance.placement.subnet_group = Some(String::new());
    instance.placement.kms_key = Some("k".repeat(256));
    instance.placement.parameter_group = Some("a\nb".to_owned());
    let problems = crate::planner::validation::check(&manifest);
    for key in ["security-groups", "subnet-group", "kms-key", "parameter-group"] {
        let path = format!("resources[0].rds.instances.us-east-1.{key}");
        assert!(problems.iter().any(|problem| problem.path == path), "{path} was not reported, but {problems:?}");
    }
}

#[test]
fn an_untouched_manifest_has_no_problem_and_each_rule_finds_its_violation() {
    use crate::manifest::{Manifest, RecordData, WriterMode};
    use crate::planner::validation::check;
    let good = crate::fixtures::shop();
    assert_eq!(check(&good), Vec::new());
    type Mutation = fn(&mut Manifest);
    let violations: BTreeMap<&str, Mutation> = BTreeMap::from([
        ("writer", (|m| m.writer = WriterMode::Multi) as Mutation),
        ("regions", |m| {
            m.regions.remove(&region(EAST));
        }),
        ("depends-on", |m| {
            m.depends_on.insert(service("shop"));
        }),
        ("objectives.rto", |m| m.objectives.rto = Duration::ZERO),
        ("resources[0].rds.backup-retention-days", |m| {
            if let ResourceSpec::Rds(Rds { backup_retention_days, .. }) = &mut m.resources[0].kind {
                *backup_retention_days = 0;
            }
        }),
        ("resources[0].rds.instances", |m| {
            if let ResourceSpec::Rds(Rds { instances, .. }) = &mut m.resources[0].kind {
                instances.remove(&region(WEST));
            }
        }),
        ("resources[0].rds.instances.us-east-1.fence-security-group", |m| {
            if let ResourceSpec::Rds(Rds { instances, .. }) = &mut m.resources[0].kind {
                instances.get_mut(&region(EAST)).expect("there").fence_security_group = "sg-open".to_owned();
            }
        }),
        ("traffic[0].active.us-west-2", |m| m.traffic[0].active.get_mut(&region(WEST)).expect("there").clear()),
        ("traffic[0].active", |m| {
            m.traffic[0].active.remove(&region(WEST));
        }),
        ("traffic[0].record", |m| m.traffic[0].record = "API.example.com.".to_owned()),
        ("traffic[0].active.us-east-1[0].values", |m| {
            m.traffic[0].active.get_mut(&region(EAST)).expect("there")[0].data =
                RecordData::Values { ttl_seconds: 60, values: vec!["not an address".to_owned()] };
        }),
        ("verify[0].url", |m| m.verify[0].url = "ftp://x".to_owned()),
        ("verify[0].consecutive", |m| m.verify[0].consecutive = 0),
        ("notifications[0].sns.us-west-2", |m| {
            m.notifications[0].topics_mut().insert(region(WEST), "arn:aws:sns:us-east-1:1:x".to_owned());
        }),
        ("policy.verify-timeout", |m| m.policy.verify_timeout = Duration::ZERO),
    ]);
    for (path, violation) in violations {
        let mut manifest = good.clone();
        violation(&mut manifest);
        let problems = check(&manifest);
        assert!(problems.iter().any(|problem| problem.path == path), "{path} was not reported, but {problems:?}");
    }
}

/// The service of the fixtures with all that its runbook has beside the database.
fn with_resources(cluster: &mut ClusterState) {
    let eks = |desired| EksCluster {
        cluster: "dr".to_owned(),
        node_group: Some("nodes".to_owned()),
        nodes: Some(NodeScaling { min: 4, max: 20, desired }),
        namespace: "shop-services".to_owned(),
        replicas: 4,
        deployments: BTreeMap::new(),
    };
    let clusters = BTreeMap::from([(region(EAST), eks(8)), (region(WEST), eks(8))]);
    let kafka = Msk { clusters: BTreeMap::from([(region(WEST), "dr-kafka".to_owned())]) };
    let resource = |name: &str, kind| Resource { name: name.to_owned(), kind };
    let manifest = &mut cluster.services.get_mut(&service("shop")).expect("the service").manifest;
    manifest.resources.extend([
        resource("analytics", global_table("analytics", &[EAST, WEST])),
        resource("cluster", ResourceSpec::Eks(Eks { clusters })),
        resource("reports", task_service("reports", &[(WEST, "dr")])),
        resource("kafka", ResourceSpec::Msk(kafka)),
    ]);
}

fn failover(cluster: &ClusterState) -> Plan {
    plan_failover(&cluster.services[&service("shop")], &region(WEST), &LossEvidence::default()).expect("a plan")
}

/// All steps that `id` waits for, directly or not.
fn waits_for(plan: &Plan, id: &str) -> BTreeSet<String> {
    let Some(step) = plan.steps.iter().find(|step| step.id.as_str() == id) else { panic!("{id} is in the plan") };
    let before = |after: &StepId| {
        let mut all = waits_for(plan, after.as_str());
        all.insert(after.to_string());
        all
    };
    step.after.iter().flat_map(before).collect()
}

#[test]
fn nothing_is_touched_before_every_part_of_the_target_was_checked() {
    let mut cluster = cluster();
    with_resources(&mut cluster);
    let plan = failover(&cluster);
    let preflights: BTreeSet<&str> =
        plan.steps.iter().take_while(|step| !step.action.mutates()).map(|step| step.id.as_str()).collect();
    assert_eq!(
        preflights,
        BTreeSet::from([
            "rds-check-replica-database",
            "dynamodb-check-analytics",
            "eks-check-nodegroup-cluster",
            "kubernetes-check-cluster",
            "ecs-check-reports",
            "msk-check-kafka",
            "route53-check-api",
        ])
    );
    for step in plan.steps.iter().filter(|step| step.action.mutates()) {
        let before = waits_for(&plan, step.id.as_str());
        assert!(preflights.iter().all(|preflight| before.contains(*preflight)), "{} waits for every look", step.id);
    }
}

#[test]
fn capacity_and_data_are_made_ready_beside_the_promotion_and_before_traffic() {
    let mut cluster = cluster();
    with_resources(&mut cluster);
    let plan = failover(&cluster);
    assert!(waits_for(&plan, "kubernetes-scale-cluster").contains("eks-scale-nodegroup-cluster"), "nodes before pods");
    let scaling = [
        "eks-scale-nodegroup-cluster",
        "kubernetes-scale-cluster",
        "ecs-scale-reports",
        "dynamodb-await-lag-analytics",
    ];
    let promotion = waits_for(&plan, "rds-promote-database");
    let traffic = waits_for(&plan, "route53-replace-api");
    for id in scaling {
        assert!(!promotion.contains(id), "the promotion does not wait for {id}");
        assert!(!waits_for(&plan, id).contains("rds-fence-database"), "{id} does not wait for the fence");
        assert!(traffic.contains(id), "traffic waits for {id}");
    }
}

#[test]
fn scaling_is_undone_to_the_capacity_that_preflight_recorded() {
    let mut cluster = cluster();
    with_resources(&mut cluster);
    let plan = failover(&cluster);
    let baseline_of = |step: &Step| {
        let parameters = step.undo.as_ref()?.as_resource()?.to_fields();
        Some((step.id.clone(), StepId::new(parameters.get("baseline_step")?.as_str()?).expect("a name")))
    };
    let restores: Vec<(StepId, StepId)> = plan.steps.iter().filter_map(baseline_of).collect();
    assert_eq!(restores.len(), 3);
    for (step, baseline_step) in restores {
        assert!(
            waits_for(&plan, step.as_str()).contains(baseline_step.as_str()),
            "{step} is undone by what {baseline_step} saw before"
        );
    }
}

#[test]
fn a_service_that_is_only_observed_is_not_moved() {
    let mut cluster = cluster();
    let set_enabled =
        |enabled| Command::SetEnabled { service: service("shop"), enabled, writer: None, by: "admin".to_owned() };
    assert_eq!(cluster.apply(at(1), &set_enabled(false)).reply, Reply::Ok);
    let start = start(&cluster, WEST);
    let Reply::Refused(refusal) = cluster.apply(at(2), &start).reply else { panic!("it must be refused") };
    assert_eq!(refusal.code, RefusalCode::Precondition);
    assert!(refusal.message.contains("meshctl service enable shop"), "{}", refusal.message);
    assert_eq!(cluster.apply(at(3), &set_enabled(true)).reply, Reply::Ok);
    assert!(matches!(cluster.apply(at(4), &start).reply, Reply::RunStarted { .. }));
    let Reply::Refused(refusal) = cluster.apply(at(5), &set_enabled(false)).reply else { panic!("a run is going") };
    assert_eq!(refusal.code, RefusalCode::Conflict);
}

#[test]
fn before_anything_is_fenced_every_record_is_checked() {
    let cluster = cluster();
    let plan =
        plan_failover(&cluster.services[&service("shop")], &region(WEST), &LossEvidence::default()).expect("a plan");
    let fence = plan.steps.iter().find(|step| step.action.name() == "rds-fence").expect("a fence");
    let preflights: Vec<&Step> = plan.steps.iter().filter(|step| step.action.name() == "route53-check").collect();
    assert!(!preflights.is_empty());
    assert!(preflights.iter().all(|preflight| fence.after.contains(&preflight.id)), "{:?}", fence.after);
}

#[test]
fn a_repair_points_the_records_at_the_active_region_and_touches_nothing_else() {
    let cluster = cluster();
    let service = &cluster.services[&service("shop")];
    let plan = crate::planner::plan_traffic_repair(service).expect("a plan");
    assert_eq!((&plan.from, &plan.to), (&service.active, &service.active));
    for step in &plan.steps {
        let Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { record, sets, .. })) = &step.action else {
            panic!("{step:?}")
        };
        let traffic = service.manifest.traffic.iter().find(|traffic| traffic.record == *record).expect("its record");
        assert_eq!(sets, &traffic.active[&service.active]);
    }
}
