//! A service like the runbook's: one database, one record, one check of the result, one notification.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesh_core::kinds::ResourceSpec;
use mesh_core::kinds::rds::{Rds, RdsInstance};
use mesh_core::manifest::steps::{OnFailure, Procedure, ProcedureAction, ProcedureStep, Task, TaskRegion};
use mesh_core::manifest::{
    Channel, Manifest, Notification, Objectives, Policy, RecordData, RecordKind, RecordSet, RegionRole, Resource,
    Routing, RoutingPolicy, Severity, TrafficRecord, Verification, WriterMode,
};
use mesh_core::model::ids::{IntentSeq, RegionId, RunId, ServiceId};
use mesh_core::plan::{Direction, Plan};
use mesh_core::planner::{LossEvidence, plan_failover, plan_procedure};
use mesh_core::state::run::{Outcome, OutcomeResult, RunCause};
use mesh_core::state::{ClusterState, Command};
use mesh_proto::v1;

pub const EAST: &str = "us-east-1";
pub const WEST: &str = "us-west-2";
/// Where a failover's first step is carried out.
pub const FIRST_STEP_REGION: &str = WEST;

pub fn region(name: &str) -> RegionId {
    RegionId::new(name).expect("a valid name")
}

pub fn run(name: &str) -> RunId {
    RunId::new(name).expect("a valid name")
}

pub fn shop() -> Manifest {
    let both = |f: &dyn Fn(&str) -> String| BTreeMap::from([(region(EAST), f(EAST)), (region(WEST), f(WEST))]);
    let instance = |name: &str| RdsInstance {
        instance: name.to_owned(),
        security_groups: BTreeSet::from(["sg-open".to_owned()]),
        fence_security_group: "sg-closed".to_owned(),
        placement: Default::default(),
    };
    let alias = |name: &str| {
        vec![RecordSet {
            kind: RecordKind::A,
            set_identifier: None,
            routing: RoutingPolicy::Simple,
            health_check_id: None,
            data: RecordData::Alias {
                zone_id: "Z35SXDOTRQ7X7K".to_owned(),
                dns_name: format!("{name}.elb.amazonaws.com"),
                evaluate_target_health: true,
            },
        }]
    };
    Manifest {
        service: ServiceId::new("shop").expect("a valid name"),
        description: String::new(),
        writer: WriterMode::Single,
        regions: BTreeMap::from([(region(EAST), RegionRole::Primary), (region(WEST), RegionRole::Standby)]),
        standbys: BTreeMap::new(),
        depends_on: BTreeSet::new(),
        objectives: Objectives {
            rto: Duration::from_secs(900),
            rpo: Duration::from_secs(30),
            max_time_without_standby: None,
        },
        checks: Vec::new(),
        resources: vec![Resource {
            name: "database".to_owned(),
            kind: ResourceSpec::Rds(Rds {
                instances: BTreeMap::from([(region(EAST), instance("east-db")), (region(WEST), instance("west-db"))]),
                backup_retention_days: 7,
            }),
        }],
        traffic: vec![TrafficRecord {
            name: "api".to_owned(),
            zone_id: "ZMAIP".to_owned(),
            record: "api.shop.example.com".to_owned(),
            active: BTreeMap::from([(region(EAST), alias("east")), (region(WEST), alias("west"))]),
            variants: BTreeMap::new(),
            routing: Routing::default(),
            health_endpoints: BTreeMap::new(),
            tracks_writer: false,
        }],
        verify: vec![Verification {
            name: "api".to_owned(),
            url: "http://api.shop.example.com/actuator/health".to_owned(),
            expect_status: 200,
            body_contains: None,
            consecutive: 3,
        }],
        notifications: vec![Notification {
            name: "oncall".to_owned(),
            severity: Severity::Info,
            repeat: None,
            channel: Channel::Sns(both(&|name| format!("arn:aws:sns:{name}:123456789012:alerts.fifo"))),
        }],
        policy: Policy::default(),
        safety: Vec::new(),
        standby_serves: Default::default(),
        clients: Default::default(),
        rollouts: Vec::new(),
        fence: Default::default(),
        steps: Vec::new(),
        procedures: Vec::new(),
        drills: None,
        migration: None,
        infrastructure: None,
        accepted_risks: Default::default(),
    }
}

pub fn apply_shop() -> Command {
    Command::ApplyManifest {
        manifest: Box::new(shop()),
        source: "shop".to_owned(),
        by: "test".to_owned(),
        expected_version: 0,
    }
}

pub fn enable_shop() -> Command {
    Command::SetEnabled { service: shop().service, enabled: true, writer: None, by: "test".to_owned() }
}

pub fn failover(cluster: &ClusterState) -> Plan {
    let service = cluster.services.get(&shop().service).expect("it was applied");
    plan_failover(service, &region(WEST), &LossEvidence::default()).expect("a plan")
}

pub fn start_failover(cluster: &ClusterState) -> Command {
    start(failover(cluster))
}

fn start(plan: Plan) -> Command {
    let plan_hash = mesh_proto::plan_hash(&plan);
    Command::StartRun {
        plan: Box::new(plan),
        plan_hash,
        by: "test".to_owned(),
        cause: RunCause::Manual,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    }
}

/// A procedure of one command, which an agent of [`FIRST_STEP_REGION`] runs for up to an hour.
pub fn apply_copying() -> Command {
    let task = Task {
        region: TaskRegion::Region(region(FIRST_STEP_REGION)),
        run: Some("aws s3 sync s3://a s3://b".to_owned()),
        check: None,
        expect: None,
        undo: None,
        repeatable: true,
        save: None,
        timeout: Duration::from_secs(3600),
        on_failure: OnFailure::Block,
    };
    let steps = vec![ProcedureStep { name: "copy".to_owned(), action: ProcedureAction::Task(task) }];
    let procedure = Procedure { name: "copying".to_owned(), description: String::new(), steps };
    Command::ApplyManifest {
        manifest: Box::new(Manifest { procedures: vec![procedure], ..shop() }),
        source: "copying".to_owned(),
        by: "test".to_owned(),
        expected_version: 1,
    }
}

pub fn start_copying(cluster: &ClusterState) -> Command {
    let service = cluster.services.get(&shop().service).expect("it was applied");
    start(plan_procedure(service, "copying").expect("a plan"))
}

pub fn done() -> v1::Outcome {
    v1::Outcome::from(Outcome {
        result: OutcomeResult::Done,
        detail: "done".to_owned(),
        read_back: "{}".to_owned(),
        before: "{}".to_owned(),
        calls: 1,
        provider_wait: Duration::ZERO,
    })
}

/// The command that a leader commits for a job's outcome.
pub fn finish_intent(job: &v1::Job, outcome: v1::Outcome) -> Command {
    Command::FinishIntent {
        run: run(&job.run),
        step: job.step.parse().expect("a name"),
        direction: Direction::Forward,
        seq: IntentSeq(job.intent),
        outcome: outcome.try_into().expect("an outcome"),
    }
}

/// The report that carries out an offer at once.
pub fn report(job: &v1::Job) -> v1::OutcomeReport {
    v1::OutcomeReport {
        service: job.service.clone(),
        run: job.run.clone(),
        step: job.step.clone(),
        direction: job.direction,
        intent: job.intent,
        outcome: Some(done()),
    }
}

/// A service like `shop`, with databases of its own.
pub fn shop_named(name: &str) -> Manifest {
    let mut manifest = shop();
    manifest.service = name.parse().expect("a name");
    for resource in &mut manifest.resources {
        let ResourceSpec::Rds(Rds { instances, .. }) = &mut resource.kind else { continue };
        instances.values_mut().for_each(|database| database.instance = format!("{name}-{}", database.instance));
    }
    manifest
}
