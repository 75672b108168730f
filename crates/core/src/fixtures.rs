//! A service like the runbook's, for tests of the core.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::controller::engine::{AgentPresence, View};
use crate::health::Verdict;
use crate::kinds::ResourceSpec;
use crate::kinds::dynamodb::DynamodbGlobalTable;
use crate::kinds::ecs::{Ecs, EcsService};
use crate::kinds::rds::{Rds, RdsInstance};
use crate::lease::Stamp;
use crate::manifest::{
    Channel, Manifest, Notice, Objectives, Policy, RecordData, RecordKind, RecordSet, RegionRole, Resource, Routing,
    Severity, Steer, TrafficRecord, Verification, WriterMode,
};
use crate::model::ids::{AgentId, Hash32, RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::plan::job::Job;
use crate::planner::{self, Evidence};
use crate::policy::guard::Health;
use crate::state::evaluation::{Names, Readings};
use crate::state::run::Cause;
use crate::state::{Command, Fleet, Reply};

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

pub fn maip() -> Manifest {
    let alias = |name: &str| {
        vec![RecordSet {
            kind: RecordKind::A,
            set_identifier: None,
            routing: Routing::Simple,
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
        closed_security_group: "sg-closed".to_owned(),
        placement: Default::default(),
    };
    let both = |f: &dyn Fn(&str) -> String| BTreeMap::from([(region(EAST), f(EAST)), (region(WEST), f(WEST))]);
    Manifest {
        service: service("maip"),
        description: String::new(),
        writer: WriterMode::Single,
        regions: BTreeMap::from([(region(EAST), RegionRole::Primary), (region(WEST), RegionRole::Standby)]),
        standbys: BTreeMap::new(),
        depends_on: BTreeSet::new(),
        objectives: Objectives { rto: Duration::from_secs(900), rpo: Duration::from_secs(30), protected_again: None },
        checks: Vec::new(),
        resources: vec![Resource {
            name: "database".to_owned(),
            kind: ResourceSpec::Rds(Rds {
                instances: BTreeMap::from([
                    (region(EAST), instance("maip-prod-postgres")),
                    (region(WEST), instance("maip-prod-postgres-replica")),
                ]),
                backup_retention_days: 7,
            }),
        }],
        traffic: vec![TrafficRecord {
            name: "api".to_owned(),
            zone_id: "ZMAIP".to_owned(),
            record: "api.maip.example.com".to_owned(),
            active: BTreeMap::from([(region(EAST), alias("east")), (region(WEST), alias("west"))]),
            variants: BTreeMap::new(),
            steer: Steer::default(),
            health_endpoints: BTreeMap::new(),
            follows_writer: false,
        }],
        verify: vec![Verification {
            name: "api".to_owned(),
            url: "http://api.maip.example.com/actuator/health".to_owned(),
            expect_status: 200,
            body_contains: Some("\"region\":\"{region}\"".to_owned()),
            consecutive: 3,
        }],
        notices: vec![Notice {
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
pub fn steered() -> Manifest {
    let mut manifest = maip();
    manifest.accepted_risks.insert(crate::manifest::Risk::Route53HealthFailOpen);
    for record in &mut manifest.traffic {
        record.steer = Steer::Route53Health;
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
pub fn elsewhere(steer: Steer) -> Manifest {
    let mut manifest = maip();
    for record in &mut manifest.traffic {
        (record.steer, record.zone_id) = (steer, "maip.example.com".to_owned());
        for (set, value) in record.active.values_mut().flatten().zip(["192.0.2.1", "192.0.2.2"]) {
            set.data = RecordData::Values { ttl_seconds: 30, values: vec![value.to_owned()] };
        }
    }
    manifest
}

/// A mesh with the service applied and two agents in each region, at `at(0)`.
pub fn fleet() -> Fleet {
    let mut fleet = Fleet::default();
    let apply = |fleet: &mut Fleet, command| {
        let applied = fleet.apply(at(0), &command);
        assert!(!matches!(applied.reply, Reply::Refused(_)), "{:?}", applied.reply);
    };
    apply(&mut fleet, Command::NameMesh { mesh: "test".to_owned() });
    let manifest = Box::new(maip());
    apply(
        &mut fleet,
        Command::ApplyManifest { manifest, source: "a".to_owned(), by: "admin".to_owned(), expected_version: 0 },
    );
    apply(
        &mut fleet,
        Command::SetArmed { service: service("maip"), armed: true, writer: None, by: "admin".to_owned() },
    );
    for (name, place) in [("east-a", EAST), ("east-b", EAST), ("west-a", WEST), ("west-b", WEST)] {
        apply(&mut fleet, Command::RegisterAgent { agent: agent(name), region: region(place) });
    }
    fleet
}

/// All agents connected and heard of at `now`, but for the regions in `without`.
pub fn view(fleet: &Fleet, now: Timestamp, without: &[&str]) -> View {
    let agents = fleet
        .agents
        .iter()
        .filter(|(_, record)| !without.contains(&record.region.as_str()))
        .map(|(id, record)| (id.clone(), AgentPresence { region: record.region.clone(), last_heard: now, load: 0 }))
        .collect();
    // Every region that is left is down.
    let active = fleet.services.keys().map(|id| (id.clone(), Verdict::Down)).collect();
    // Every region that has agents passes its checks.
    let serves = |id: &RegionId| (id.clone(), !without.contains(&id.as_str()));
    let readings = Readings { names: Names::AsCommitted(now), ..Readings::default() };
    let health = fleet.services.iter().map(|(id, known)| {
        (id.clone(), Health { serves: known.manifest.regions.keys().map(serves).collect(), readings: readings.clone() })
    });
    View { now, agents, agent_silence: Duration::from_secs(6), led_since: at(0), active, health: health.collect() }
}

pub fn start(fleet: &Fleet, to: &str) -> Command {
    let service = &fleet.services[&service("maip")];
    let plan = planner::plan_failover(service, &region(to), &Evidence::default()).expect("a plan");
    Command::StartRun {
        plan: Box::new(plan),
        plan_hash: HASH,
        by: "operator".to_owned(),
        cause: Cause::Asked,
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
pub fn stamp(millis: u64) -> Stamp {
    let time = Duration::from_millis(millis);
    Stamp { boottime: time, monotonic: time, realtime: time }
}

/// A mutating step of the run of this generation.
pub fn job(generation: u64, seq: u64) -> Job {
    use crate::model::ids::{Generation, IntentSeq, RunId, StepId, Token};
    use crate::plan::{Action, Retry};
    let (topic_arn, text) = ("arn:aws:sns:us-east-1:123456789012:oncall".to_owned(), "maip has moved".to_owned());
    Job {
        service: service("maip"),
        run: RunId::new(format!("maip-g{generation}")).expect("a name"),
        step: StepId::new("sns-notify-oncall").expect("a name"),
        direction: crate::plan::Direction::Forward,
        token: Token { generation: Generation(generation), intent: IntentSeq(seq) },
        key: format!("maip-g{generation}/sns-notify-oncall"),
        region: region(EAST),
        action: Action::SnsNotify { topic_arn, subject: text.clone(), message: text, possible_repeat: false },
        time_left: Duration::from_secs(300),
        retry: Retry { attempts_max: 3, backoff_min: Duration::from_millis(200), backoff_max: Duration::from_secs(5) },
        maybe_sent_since: None,
        mesh_time: None,
        retried_by_person: false,
        evidence: BTreeMap::new(),
    }
}

/// A notice of the same service, beside its runs.
pub fn notice_job(generation: u64, seq: u64) -> Job {
    let run = crate::alerts::notification::run_name(&service("maip")).expect("a name");
    Job { run, key: format!("maip/blocked/{seq}"), ..job(generation, seq) }
}
