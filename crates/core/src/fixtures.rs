//! A service like the runbook's, for tests of the core.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::controller::engine::{AgentPresence, LeaderView};
use crate::health::HealthStatus;
use crate::kinds::ResourceSpec;
use crate::kinds::dynamodb::DynamodbGlobalTable;
use crate::kinds::ecs::{Ecs, EcsService};
use crate::kinds::rds::{Rds, RdsInstance};
use crate::lease::ClockReading;
use crate::manifest::{
    Channel, Manifest, Notification, Objectives, Policy, RecordData, RecordKind, RecordSet, RegionRole, Resource,
    Routing, RoutingPolicy, Severity, TrafficRecord, Verification, WriterMode,
};
use crate::model::ids::{AgentId, Hash32, RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::plan::job::Job;
use crate::planner::{self, LossEvidence};
use crate::policy::guard::GuardHealth;
use crate::state::evaluation::{DnsSyncState, DriftReadings};
use crate::state::run::RunCause;
use crate::state::{ClusterState, Command, Reply};

pub const EAST: &str = "us-east-1";
pub const WEST: &str = "us-west-2";
pub const HASH: Hash32 = Hash32([7; 32]);

pub fn region(name: &str) -> RegionId {
    RegionId::new(name).expect("a fixture's name is valid")
}

pub fn service(name: &str) -> ServiceId {
    ServiceId::new(name).expect("a fixture's name is valid")
}

pub fn agent(name: &str) -> AgentId {
    AgentId::new(name).expect("a fixture's name is valid")
}

pub fn at(seconds: u64) -> Timestamp {
    Timestamp::from_millis(seconds * 1000)
}

pub fn shop() -> Manifest {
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
    let instance = |name: &str| RdsInstance {
        instance: name.to_owned(),
        security_groups: BTreeSet::from(["sg-open".to_owned()]),
        fence_security_group: "sg-closed".to_owned(),
        placement: Default::default(),
    };
    let both = |f: &dyn Fn(&str) -> String| BTreeMap::from([(region(EAST), f(EAST)), (region(WEST), f(WEST))]);
    Manifest {
        service: service("shop"),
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
                instances: BTreeMap::from([
                    (region(EAST), instance("shop-prod-postgres")),
                    (region(WEST), instance("shop-prod-postgres-replica")),
                ]),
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
            body_contains: Some("\"region\":\"{region}\"".to_owned()),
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
        steps: Vec::new(),
        procedures: Vec::new(),
        drills: None,
        migration: None,
        infrastructure: None,
        accepted_risks: Default::default(),
        fence: Default::default(),
        standby_serves: Default::default(),
        clients: Default::default(),
        rollouts: Vec::new(),
    }
}

/// The same service, its name moved by health checks.
pub fn health_routed() -> Manifest {
    let mut manifest = shop();
    manifest.accepted_risks.insert(crate::manifest::Risk::Route53HealthFailOpen);
    for record in &mut manifest.traffic {
        record.routing = Routing::Route53Health;
        record.health_endpoints =
            [(region(EAST), "east.example.com:9184".to_owned()), (region(WEST), "192.0.2.7:9184".to_owned())].into();
        for set in record.active.values_mut().flatten() {
            let RecordData::Alias { evaluate_target_health, .. } = &mut set.data else { continue };
            *evaluate_target_health = false;
        }
    }
    manifest
}

/// The same service, its name in a zone that is not in Route 53.
pub fn with_external_dns(routing: Routing) -> Manifest {
    let mut manifest = shop();
    for record in &mut manifest.traffic {
        (record.routing, record.zone_id) = (routing, "shop.example.com".to_owned());
        for (set, value) in record.active.values_mut().flatten().zip(["192.0.2.1", "192.0.2.2"]) {
            set.data = RecordData::Values { ttl_seconds: 30, values: vec![value.to_owned()] };
        }
    }
    manifest
}

/// A mesh with the service applied and two agents in each region, at `at(0)`.
pub fn cluster() -> ClusterState {
    let mut cluster = ClusterState::default();
    let apply = |cluster: &mut ClusterState, command| {
        let applied = cluster.apply(at(0), &command);
        assert!(!matches!(applied.reply, Reply::Refused(_)), "{:?}", applied.reply);
    };
    apply(&mut cluster, Command::NameMesh { mesh: "test".to_owned() });
    let manifest = Box::new(shop());
    apply(
        &mut cluster,
        Command::ApplyManifest { manifest, source: "a".to_owned(), by: "admin".to_owned(), expected_version: 0 },
    );
    apply(
        &mut cluster,
        Command::SetEnabled { service: service("shop"), enabled: true, writer: None, by: "admin".to_owned() },
    );
    for (name, region_name) in [("east-a", EAST), ("east-b", EAST), ("west-a", WEST), ("west-b", WEST)] {
        apply(&mut cluster, Command::RegisterAgent { agent: agent(name), region: region(region_name) });
    }
    cluster
}

/// All agents connected and seen at `now`, but for the regions in `without`.
pub fn view(cluster: &ClusterState, now: Timestamp, without: &[&str]) -> LeaderView {
    let agents = cluster
        .agents
        .iter()
        .filter(|(_, record)| !without.contains(&record.region.as_str()))
        .map(|(id, record)| (id.clone(), AgentPresence { region: record.region.clone(), last_seen: now, load: 0 }))
        .collect();
    // Every region that is left is down.
    let active_health = cluster.services.keys().map(|id| (id.clone(), HealthStatus::Down)).collect();
    // Every region that has agents passes its checks.
    let serves = |id: &RegionId| (id.clone(), !without.contains(&id.as_str()));
    let readings = DriftReadings { dns: DnsSyncState::InSync(now), ..DriftReadings::default() };
    let health = cluster.services.iter().map(|(id, state)| {
        (
            id.clone(),
            GuardHealth { serving: state.manifest.regions.keys().map(serves).collect(), readings: readings.clone() },
        )
    });
    LeaderView {
        now,
        agents,
        agent_timeout: Duration::from_secs(6),
        leader_since: at(0),
        active_health,
        health: health.collect(),
    }
}

pub fn start(cluster: &ClusterState, to: &str) -> Command {
    let service = &cluster.services[&service("shop")];
    let plan = planner::plan_failover(service, &region(to), &LossEvidence::default()).expect("a plan");
    Command::StartRun {
        plan: Box::new(plan),
        plan_hash: HASH,
        by: "operator".to_owned(),
        cause: RunCause::Manual,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    }
}

/// A global table with a replica in each of these regions.
pub fn global_table(table: &str, regions: &[&str]) -> ResourceSpec {
    let regions = regions.iter().map(|name| region(name)).collect();
    ResourceSpec::DynamodbGlobalTable(DynamodbGlobalTable { table: table.to_owned(), regions })
}

/// An ECS service with four tasks. `clusters`: regions, each with its cluster.
pub fn task_service(service: &str, clusters: &[(&str, &str)]) -> ResourceSpec {
    let ecs = |cluster: &str| EcsService { cluster: cluster.to_owned(), service: service.to_owned(), tasks: 4 };
    let services = clusters.iter().map(|(name, cluster)| (region(name), ecs(cluster))).collect();
    ResourceSpec::Ecs(Ecs { services })
}

/// All clocks of an agent show this time.
pub fn stamp(millis: u64) -> ClockReading {
    let time = Duration::from_millis(millis);
    ClockReading { boottime: time, monotonic: time, realtime: time }
}

/// A mutating step of the run of this generation.
pub fn job(generation: u64, seq: u64) -> Job {
    use crate::model::ids::{Generation, IntentSeq, RunId, StepId, Token};
    use crate::plan::{Action, RetryPolicy};
    let (topic_arn, text) = ("arn:aws:sns:us-east-1:123456789012:oncall".to_owned(), "shop has moved".to_owned());
    Job {
        service: service("shop"),
        run: RunId::new(format!("shop-g{generation}")).expect("a name"),
        step: StepId::new("sns-notify-oncall").expect("a name"),
        direction: crate::plan::Direction::Forward,
        token: Token { generation: Generation(generation), intent: IntentSeq(seq) },
        key: format!("shop-g{generation}/sns-notify-oncall"),
        region: region(EAST),
        action: Action::SnsNotify { topic_arn, subject: text.clone(), message: text, possible_repeat: false },
        time_left: Duration::from_secs(300),
        retry: RetryPolicy {
            attempts_max: 3,
            backoff_min: Duration::from_millis(200),
            backoff_max: Duration::from_secs(5),
        },
        maybe_sent_since: None,
        mesh_time: None,
        retried_by_person: false,
        evidence: BTreeMap::new(),
    }
}

/// A notification of the same service, beside its runs.
pub fn notification_job(generation: u64, seq: u64) -> Job {
    let run = crate::alerts::notification::notification_run_id(&service("shop")).expect("a name");
    Job { run, key: format!("shop/blocked/{seq}"), ..job(generation, seq) }
}
