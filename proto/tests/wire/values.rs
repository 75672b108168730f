//! Complete values of every type, with every variant of every enum. All numbers differ, so that no two fields can be
//! taken for one another.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesh_core::alerts::notification::{Episode, Episodes, RefusedAttempt, Telling};
use mesh_core::alerts::wait::Then;
use mesh_core::alerts::{Item, Kind, Remedy, Wait};
use mesh_core::auth::Role;
use mesh_core::auth::denied::{Denial, Holder};
use mesh_core::controller::drill::{self, Drill, DrillPolicy};
use mesh_core::controller::evaluation::{Conclusion, JudgementRecord, RuleRecord, RuleState};
use mesh_core::controller::readiness::{self, Protection};
use mesh_core::controller::rollout::{Phase, Rollout, RolloutSpec, Stage};
use mesh_core::controller::schedule::{Scheduled, Ttls};
use mesh_core::diagnostics::shares::Measure;
use mesh_core::diagnostics::{
    self, Answer, Cluster, Database, Depth, Examination, Finding, Inventory, Level, NodeGroup, Sight, Zone, ZoneName,
};
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::health::{Pattern, Quorum, RegionVerdict, Sees, Verdict, View};
use mesh_core::kinds::ResourceSpec;
use mesh_core::kinds::api_gateway::{ApiStage, StageStep, Throttle};
use mesh_core::kinds::dns::DnsStep;
use mesh_core::kinds::postgres::{PostgresInstance, PostgresStep, Postgresql};
use mesh_core::kinds::rds::{FormerInstance, Placement, Rds, RdsInstance, RdsStep, SecurityGroupPurpose};
use mesh_core::lease::{AskList, LEASE_DEFAULT, MergedAsks, Proof};
use mesh_core::manifest::infrastructure::{self as deployed, Bucket, Environment, Infrastructure};
use mesh_core::manifest::migration::{Copied, Migration};
use mesh_core::manifest::steps::{
    CustomStep, Does, OnFailure, Place, Procedure, ProcedureStep, Question, Side, Soak, Task,
};
use mesh_core::manifest::{
    Alarm, AutomaticMode, Channel, Check, Decimal, DnsRecord, Fence, Fencing, LossPolicy, Manifest, Metric, Missing,
    Notice, Objectives, Outlet, Payload, Policy, PostgresqlRole, Probe, ProtectPolicy, RecordData, RecordKind,
    RecordSet, RegionRole, Resource, Routing, RuleScope, SafetyRule, Severity, Standby, StandbyServes, Steer,
    Threshold, TrafficRecord, Vantage, Variant, Verification, WriterMode,
};
use mesh_core::model::ids::{
    AgentId, Generation, Hash32, IntentSeq, JournalId, KeyId, RegionId, RunId, ServiceId, StepId, Token,
};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::clients::{Clients, Moved};
use mesh_core::plan::job::{CallResult, Job};
use mesh_core::plan::shift::Shares;
use mesh_core::plan::{
    Action, Again, Alert, Direction, Plan, PlanKind, PredictedLoss, Program, ResourceStep, Retry, Reversibility, Step,
};
use mesh_core::state::aws_event::{AwsEvent, AwsFacts, MissedChannel, SentBy};
use mesh_core::state::run::{
    Approval, Cause, Intent, MeasuredLoss, Need, Outcome, OutcomeResult, Pause, Release, Run, RunState, Stall,
    StallKind, StepRun, TimelineEntry, Unwind, Work, WorkState,
};
use mesh_core::state::soak::{GateReport, GateResult, SoakTimer};
use mesh_core::state::{
    AgentRecord, Authority, AuthorityState, Closing, Command, EnrolledKey, Freeze, LeftBehind, NewerHeard, OpenCall,
    Reconciled, Refusal, RefusalCode, Reply, Service,
};

#[path = "kinds.rs"]
pub mod kinds;

pub fn at(millis: u64) -> Timestamp {
    Timestamp::from_millis(millis)
}

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub fn id<T: TryFrom<String>>(name: &str) -> T {
    T::try_from(name.to_owned()).unwrap_or_else(|_| panic!("{name} is a name"))
}

fn region(name: &str) -> RegionId {
    id(name)
}

fn by_region<T>(east: T, west: T) -> BTreeMap<RegionId, T> {
    BTreeMap::from([(region("us-east-1"), east), (region("us-west-2"), west)])
}

fn texts(east: &str, west: &str) -> BTreeMap<RegionId, String> {
    by_region(east.to_owned(), west.to_owned())
}

fn set<T: Ord>(members: impl IntoIterator<Item = T>) -> std::collections::BTreeSet<T> {
    members.into_iter().collect()
}

pub fn manifest() -> Manifest {
    Manifest {
        service: id("maip"),
        description: "Merchant API, größer".to_owned(),
        writer: WriterMode::Single,
        regions: by_region(RegionRole::Primary, RegionRole::Standby),
        standbys: BTreeMap::new(),
        depends_on: set([id("ledger"), id("auth")]),
        objectives: Objectives { rto: ms(900_001), rpo: ms(30_002), protected_again: Some(ms(14_400_003)) },
        checks: checks(),
        resources: resources(),
        traffic: vec![TrafficRecord {
            name: "api".to_owned(),
            zone_id: "Z1".to_owned(),
            record: "api.maip.example.com".to_owned(),
            active: by_region(record_sets(), record_sets().into_iter().rev().collect()),
            variants: BTreeMap::from([(
                "lambda".to_owned(),
                Variant { region: region("us-east-1"), answers: record_sets() },
            )]),
            steer: Steer::default(),
            health_endpoints: BTreeMap::new(),
            follows_writer: false,
        }],
        verify: vec![
            Verification {
                name: "api".to_owned(),
                url: "http://api.maip.example.com/".to_owned(),
                expect_status: 204,
                body_contains: Some("{region}".to_owned()),
                consecutive: 3,
            },
            Verification {
                name: "plain".to_owned(),
                url: "http://plain.example.com/".to_owned(),
                expect_status: 200,
                body_contains: None,
                consecutive: 1,
            },
        ],
        notices: vec![
            Notice {
                name: "oncall".to_owned(),
                severity: Severity::Info,
                repeat: None,
                channel: Channel::Sns(texts("arn:aws:sns:us-east-1:1:oncall", "arn:aws:sns:us-west-2:1:oncall")),
            },
            Notice {
                name: "pager".to_owned(),
                severity: Severity::Page,
                repeat: None,
                channel: Channel::Outlet(Outlet::Webhook {
                    payload: Payload::Pagerduty,
                    secret: "pagerduty-key".to_owned(),
                }),
            },
            Notice {
                name: "mail".to_owned(),
                severity: Severity::Info,
                repeat: Some(ms(900_004)),
                channel: Channel::Outlet(mail()),
            },
        ],
        policy: Policy {
            automatic: AutomaticMode::Fence,
            sustained: ms(20_001),
            cool_down: ms(600_001),
            windows: vec!["mon-fri 08:00-18:00".parse().expect("a window")],
            loss: LossPolicy::Accept,
            quorum: Some(3),
            fence_timeout: ms(1_001),
            catch_up_timeout: ms(1_002),
            promote_timeout: ms(1_003),
            scale_timeout: ms(1_007),
            gate_timeout: ms(1_008),
            traffic_timeout: ms(1_004),
            verify_timeout: ms(1_005),
            notice_timeout: ms(1_006),
            protect: ProtectPolicy::Automatic,
            ttl_before_move: Some(Duration::from_secs(20)),
        },
        safety: safety_rules(),
        fence: fencing(),
        standby_serves: StandbyServes::Reads,
        rollouts: vec![RolloutSpec {
            name: "lambda".to_owned(),
            to: "lambda".to_owned(),
            steps: vec![Stage { percent: 10, soak: ms(172_800_001) }, Stage { percent: 100, soak: ms(604_800_002) }],
            gates: vec!["error-rate".to_owned()],
            rollback: vec!["error-rate-abort".to_owned()],
        }],
        steps: Vec::new(),
        procedures: Vec::new(),
        clients: Clients::default(),
        drills: None,
        migration: None,
        infrastructure: None,
        accepted_risks: Default::default(),
    }
}

/// Who uses the service, beside [`manifest`], whose bytes stay as they were.
pub fn with_clients() -> Manifest {
    let moved = Some(Moved { percent: 97, within: ms(600_001) });
    Manifest { clients: Clients { kinds: vec!["jvm".to_owned(), "nginx".to_owned()], moved }, ..manifest() }
}

/// With drills, and what came of them.
pub fn drilled() -> Service {
    let policy = DrillPolicy {
        every: ms(2_592_000_001),
        window: Some("sun 03:00-05:00".parse().expect("a window")),
        kind: drill::Kind::Switchover,
        required_within: Some(ms(7_776_000_001)),
        stay: Some(ms(300_001)),
    };
    let at_stage = |stage, ended| Drill {
        kind: drill::Kind::Switchover,
        home: region("us-east-1"),
        away: region("us-west-2"),
        by: "spiffe://demo/region/us-east-1/operator/ada".to_owned(),
        started_at: at(6_001),
        until: at(6_002),
        stage,
        run: id("maip-w6"),
        runs: vec![id("maip-g7"), id("maip-g8")],
        ended,
    };
    let ended = |result| {
        Some(drill::Ended {
            at: at(6_004),
            result,
            reason: "rds-promote-database: refused".to_owned(),
            left_away: true,
        })
    };
    let drills = vec![
        at_stage(drill::Stage::FollowHome, ended(drill::Outcome::Passed)),
        at_stage(drill::Stage::FollowAway, ended(drill::Outcome::Failed)),
        at_stage(drill::Stage::Home, ended(drill::Outcome::EndedEarly)),
        Drill { kind: drill::Kind::Rehearse, ..at_stage(drill::Stage::Look, None) },
        at_stage(drill::Stage::Out, None),
        at_stage(drill::Stage::Stay, None),
    ];
    Service { manifest: Manifest { drills: Some(policy), ..manifest() }, drills, ..service() }
}

/// A name that follows health checks.
pub fn steered() -> TrafficRecord {
    TrafficRecord {
        name: "api".to_owned(),
        zone_id: "Z1".to_owned(),
        record: "api.maip.example.com".to_owned(),
        active: by_region(record_sets(), record_sets()),
        variants: BTreeMap::new(),
        steer: Steer::Route53Health,
        health_endpoints: texts("192.0.2.7:9184", "agents.us-west-2.example.com:9184"),
        follows_writer: false,
    }
}

fn tasks() -> Vec<Task> {
    let text = |text: &str| Some(text.to_owned());
    let full = Task {
        region: Side::Source,
        run: text("aws lambda update-event-source-mapping --uuid 1 --no-enabled"),
        check: text("aws lambda get-event-source-mapping --uuid 1 --query State"),
        expect: text("Disabled"),
        undo: text("aws lambda update-event-source-mapping --uuid 1 --enabled"),
        repeatable: true,
        save: text("STATE"),
        timeout: ms(60_001),
        on_failure: OnFailure::Continue,
    };
    let bare = Task {
        region: Side::Region(region("us-west-2")),
        run: None,
        expect: None,
        undo: None,
        repeatable: false,
        save: None,
        on_failure: OnFailure::Hold,
        ..full.clone()
    };
    vec![full.clone(), bare, Task { region: Side::Target, check: None, ..full }]
}

/// Not in [`manifest`], which golden files hold.
pub fn with_commands() -> Manifest {
    let standby = Standby { rank: Some(2), shares_fate_with: set([region("us-east-1")]) };
    let standbys = BTreeMap::from([(region("us-west-2"), standby)]);
    Manifest {
        standbys,
        steps: custom_steps(),
        procedures: procedures(),
        migration: Some(migration()),
        infrastructure: Some(infrastructure()),
        ..manifest()
    }
}

fn custom_steps() -> Vec<CustomStep> {
    let places = [Place::Before("traffic".to_owned()), Place::After("fence".to_owned())];
    let step = |(place, task)| CustomStep { name: "stop-orders".to_owned(), place, task };
    places.into_iter().zip(tasks()).map(step).collect()
}

fn infrastructure() -> Infrastructure {
    let environment = Environment {
        name: "prod".to_owned(),
        account: "012345678901".to_owned(),
        regions: vec![region("af-south-1"), region("eu-west-1")],
        role: Some("arn:aws:iam::012345678901:role/deploy".to_owned()),
        mfa: true,
        procedure: Some("deploy-prod".to_owned()),
        approvals: 2,
    };
    let bucket = Bucket { name: "data".to_owned(), replica: Some("data-failover".to_owned()), probe: true };
    let table = deployed::Table { name: "orders".to_owned(), on_demand: true, probe: true };
    Infrastructure { environments: vec![environment], buckets: vec![bucket], tables: vec![table] }
}

fn migration() -> Migration {
    let step = |name: &str, does| ProcedureStep { name: name.to_owned(), does };
    let copied = Copied {
        name: "orders".to_owned(),
        copy: "copy-table orders".to_owned(),
        back: Some("copy-table orders --back".to_owned()),
        verify: Some("copy-table orders --verify".to_owned()),
        timeout: ms(7_200_001),
    };
    Migration {
        decided_by: set(["ann".to_owned(), "bob".to_owned()]),
        prepare: vec![step("inventory", Does::Approve(question()))],
        build: tasks().into_iter().map(|task| step("network", Does::Task(task))).collect(),
        data: vec![copied],
        test: vec![step("soak", Does::Wait(soak()))],
        ttl_ahead: ms(86_400_001),
        watch: ms(86_400_002),
        gates: vec!["errors".to_owned()],
        keep_old: ms(604_800_003),
        clean_up: vec![step("sure", Does::Approve(Question::new("sure?")))],
    }
}

fn soak() -> Soak {
    Soak { lasting: ms(86_400_000), gates: vec!["errors".to_owned()] }
}

fn question() -> Question {
    Question { text: "tested?".to_owned(), by: set(["ann".to_owned()]), people: 2 }
}

fn procedures() -> Vec<Procedure> {
    let others = [Does::Wait(soak()), Does::Approve(question())];
    let does = tasks().into_iter().map(Does::Task).chain(others);
    let steps = does.map(|does| ProcedureStep { name: "step".to_owned(), does }).collect();
    vec![Procedure { name: "migrate".to_owned(), description: "Move".to_owned(), steps }]
}

/// Not among [`actions`], either.
pub fn custom_actions() -> Vec<Action> {
    let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
    let program = Program {
        name: "stop-orders".to_owned(),
        run: words(&["aws", "lambda", "${ZONE}"]),
        check: words(&["aws", "$$"]),
        expect: Some("Disabled".to_owned()),
        repeatable: true,
        saves: true,
        undoes: false,
        inputs: BTreeMap::from([("ZONE".to_owned(), id("zone"))]),
        on_failure: OnFailure::Continue,
        again: Some(Again { every: ms(21_600_001), until: id("finish.approval") }),
    };
    let undo = Program { expect: None, repeatable: false, saves: false, undoes: true, ..program.clone() };
    vec![
        Action::RunProgram { program },
        Action::RunProgram { program: undo },
        Action::Wait { lasting: ms(86_400_001), gates: vec!["errors".to_owned()] },
        Action::Approve { question: question() },
        Action::other_run(PlanKind::Switchover, &region("us-west-2")),
        Action::OtherRun { kind: PlanKind::Shift, to: region("us-west-2"), shares: Shares::whole("us-west-2") },
        Action::Rehearse,
    ]
}

fn checks() -> Vec<Check> {
    let check = |name: &str, probe, critical| Check {
        name: name.to_owned(),
        probe,
        interval: ms(10_001),
        timeout: ms(2_001),
        fail_after: 4,
        pass_after: 2,
        critical,
        observe_only: false,
        from: Vantage::Both,
    };
    let http = |expect_status, body: Option<&str>, latency_max, ca: Option<&str>| Probe::Http {
        urls: texts("http://east/", "http://west/"),
        expect_status,
        body_contains: body.map(str::to_owned),
        latency_max,
        ca_file: ca.map(str::to_owned),
        host: body.map(|_| "shop.example.com".to_owned()),
        server_name: ca.map(|_| "tls.example.com".to_owned()),
    };
    let port = Probe::Tcp { addresses: texts("east:5432", "west:5433") };
    let shown = Check { observe_only: true, from: Vantage::Own, ..check("shown", port.clone(), false) };
    let mut checks = vec![
        check("api", http(201, Some("UP"), Some(ms(1_501)), Some("ca.pem")), true),
        check("any-body", http(200, None, None, None), false),
        check("port", port, false),
        shown,
    ];
    let others = |(name, probe)| Check { from: Vantage::Others, ..check(name, probe, true) };
    checks.extend(direct_probes().into_iter().chain(requester_probes()).map(others));
    checks
}

fn direct_probes() -> Vec<(&'static str, Probe)> {
    let dns = |record, servers, answer: Option<&str>| Probe::Dns {
        names: texts("east.example.com", "west.example.com"),
        servers,
        record,
        answer: answer.map(str::to_owned),
    };
    let grpc = |service: &str, latency_max, ca: Option<&str>| Probe::Grpc {
        targets: texts("https://east:1", "https://west:2"),
        service: service.to_owned(),
        latency_max,
        ca_file: ca.map(str::to_owned),
        server_name: ca.map(|_| "tls.example.com".to_owned()),
    };
    let postgresql = |role, lag_max, lag_bytes_max| Probe::Postgresql {
        resource: "database".to_owned(),
        role,
        lag_max,
        lag_bytes_max,
    };
    vec![
        ("grpc", grpc("maip.v1.Orders", Some(ms(1_502)), Some("grpc.pem"))),
        ("grpc-any", grpc("", None, None)),
        ("dns-a", dns(DnsRecord::A, texts("ns-east:53", "ns-west:54"), Some("192.0.2.1"))),
        ("dns-aaaa", dns(DnsRecord::Aaaa, BTreeMap::new(), None)),
        ("dns-cname", dns(DnsRecord::Cname, BTreeMap::new(), None)),
        ("dns-txt", dns(DnsRecord::Txt, BTreeMap::new(), None)),
        ("pg-any", postgresql(PostgresqlRole::Any, None, None)),
        ("pg-role", postgresql(PostgresqlRole::Active, Some(ms(5_003)), Some(16_777_216))),
        ("status", Probe::AwsStatus { resource: "cluster".to_owned() }),
    ]
}

fn requester_probes() -> Vec<(&'static str, Probe)> {
    let decimal = |millionths| Decimal::from_millionths(millionths).expect("a small number");
    let metric = |name: &str, divided_by: Option<&str>, published_in: Option<&str>| Metric {
        namespace: "AWS/ApplicationELB".to_owned(),
        metric: name.to_owned(),
        dimensions: BTreeMap::from([("LoadBalancer".to_owned(), format!("app/{name}"))]),
        divided_by: divided_by.map(str::to_owned),
        published_in: published_in.map(region),
    };
    let alarm = |name: &str, published_in: Option<&str>| Alarm {
        alarm: name.to_owned(),
        published_in: published_in.map(region),
    };
    let above = Threshold { above: Some(decimal(50_000)), below: None };
    vec![
        (
            "errors",
            Probe::Cloudwatch {
                metrics: by_region(
                    metric("HTTPCode_Target_5XX_Count", Some("RequestCount"), Some("us-west-2")),
                    metric("HTTPCode_ELB_5XX_Count", None, None),
                ),
                statistic: "p99".to_owned(),
                period: ms(60_000),
                datapoints: 3,
                threshold: above,
                missing: Missing::Passing,
            },
        ),
        ("alarm", Probe::Alarm { alarms: by_region(alarm("east down", Some("us-west-2")), alarm("west", None)) }),
        (
            "requests",
            Probe::Prometheus {
                urls: texts("https://prometheus-east/", "https://prometheus-west/"),
                query: r#"sum(rate(http_requests_total{region="{region}"}[1m]))"#.to_owned(),
                threshold: Threshold { above: Some(decimal(-1)), below: Some(decimal(-2_500_000)) },
                missing: Missing::Unknown,
                ca_file: Some("prometheus.pem".to_owned()),
                token_file: Some("prometheus.token".to_owned()),
            },
        ),
    ]
}

fn resources() -> Vec<Resource> {
    let instance = |name: &str, closed: &str| RdsInstance {
        instance: name.to_owned(),
        security_groups: set(["sg-1".to_owned(), "sg-2".to_owned()]),
        closed_security_group: closed.to_owned(),
        placement: Default::default(),
    };
    let resource = |name: &str, kind| Resource { name: name.to_owned(), kind };
    vec![
        resource(
            "database",
            ResourceSpec::Rds(Rds {
                instances: by_region(instance("primary", "sg-8"), instance("replica", "sg-9")),
                backup_retention_days: 7,
            }),
        ),
        resource(
            "ledger",
            ResourceSpec::Postgresql(Postgresql { instances: by_region(server("east", true), server("west", false)) }),
        ),
    ]
}

pub fn record_sets() -> Vec<RecordSet> {
    let values = |ttl_seconds, value: &str| RecordData::Values { ttl_seconds, values: vec![value.to_owned()] };
    let alias = |evaluate_target_health| RecordData::Alias {
        zone_id: "Z35SXDOTRQ7X7K".to_owned(),
        dns_name: "alb.example.com".to_owned(),
        evaluate_target_health,
    };
    let record = |kind, name: Option<&str>, routing, check: Option<&str>, data| RecordSet {
        kind,
        set_identifier: name.map(str::to_owned),
        routing,
        health_check_id: check.map(str::to_owned),
        data,
    };
    vec![
        record(RecordKind::A, None, Routing::Simple, None, alias(true)),
        record(RecordKind::Aaaa, Some("p"), Routing::FailoverPrimary, Some("hc-1"), alias(false)),
        record(RecordKind::Aaaa, Some("s"), Routing::FailoverSecondary, None, values(61, "2001:db8::1")),
        record(RecordKind::Cname, Some("w"), Routing::Weighted(255), None, values(62, "web.example.net")),
        record(RecordKind::Cname, Some("z"), Routing::Weighted(0), None, values(0, "old.example.net")),
    ]
}

pub fn aws_event() -> AwsEvent {
    AwsEvent {
        at: at(4_007),
        heard_in: set([region("us-east-1"), region("us-west-2")]),
        facts: AwsFacts {
            region: "us-east-1".to_owned(),
            service: "RDS".to_owned(),
            code: "AWS_RDS_OPERATIONAL_ISSUE".to_owned(),
            category: "issue".to_owned(),
            status: "open".to_owned(),
            text: "Some instances cannot be reached.".to_owned(),
            arn: "arn:aws:health:us-east-1::event/RDS/AWS_RDS_OPERATIONAL_ISSUE/X".to_owned(),
            possible_repeat: true,
        },
        sent_by: Some(SentBy {
            missed: vec![MissedChannel { service: id("maip"), step: id("a") }],
            ..SentBy::complete("use1-a")
        }),
        notes: [(id("maip"), episodes().remove(&Kind::Health).expect("one of AWS"))].into(),
    }
}

fn mail() -> Outlet {
    let (from, to) = ("mesh@example.com".to_owned(), vec!["oncall@example.com".to_owned()]);
    Outlet::Email { from, to, server: "smtp-server".to_owned() }
}

fn alert() -> Alert {
    Alert {
        service: id("maip"),
        subject: "maip is down and is not moved".to_owned(),
        message: "a freeze".to_owned(),
        key: "maip/blocked/4005".to_owned(),
        closes: true,
        pages: true,
    }
}

pub fn actions() -> Vec<Action> {
    let instance = "maip-prod-postgres".to_owned();
    let groups = |purpose| {
        Action::Resource(ResourceStep::Rds(RdsStep::SetSecurityGroups {
            instance: "maip-prod-postgres".to_owned(),
            security_groups: set(["sg-1".to_owned(), "sg-2".to_owned()]),
            purpose,
        }))
    };
    let verify = |body: Option<&str>| Action::HttpVerify {
        url: "http://api.maip.example.com/".to_owned(),
        expect_status: 200,
        body_contains: body.map(str::to_owned),
        consecutive: 3,
    };
    let (zone_id, record) = ("Z1".to_owned(), "api.maip.example.com".to_owned());
    vec![
        groups(SecurityGroupPurpose::Fence),
        groups(SecurityGroupPurpose::FencePrimary),
        groups(SecurityGroupPurpose::Unfence),
        Action::Resource(ResourceStep::Rds(RdsStep::Reboot { instance: instance.clone() })),
        Action::Resource(ResourceStep::Rds(RdsStep::AwaitCaughtUp { instance: instance.clone() })),
        Action::Grant,
        Action::Resource(ResourceStep::Rds(RdsStep::Promote { instance: instance.clone(), backup_retention_days: 7 })),
        Action::Resource(ResourceStep::Rds(RdsStep::SetBackupRetention { instance, days: 8 })),
        Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace {
            zone_id: zone_id.clone(),
            record: record.clone(),
            sets: record_sets(),
        })),
        Action::Resource(ResourceStep::Dns(DnsStep::Route53Check {
            zone_id: zone_id.clone(),
            record: record.clone(),
            sets: record_sets(),
        })),
        Action::Resource(ResourceStep::Dns(DnsStep::Route53CreateToken {
            zone_id: zone_id.clone(),
            record: record.clone(),
        })),
        Action::Resource(ResourceStep::Dns(DnsStep::Route53HealthCheck {
            about: id("us-east-1"),
            url: "http://192.0.2.7:9184/v1/traffic/maip/us-east-1".to_owned(),
            passes: true,
        })),
        Action::Resource(ResourceStep::Dns(DnsStep::Route53SetUp {
            zone_id: zone_id.clone(),
            record: record.clone(),
            sets: record_sets(),
            checked_by: BTreeMap::from([("us-east-1".to_owned(), id("health-check-us-east-1"))]),
        })),
        Action::Resource(ResourceStep::Dns(DnsStep::SteerCheck {
            zone_id: zone_id.clone(),
            record: record.clone(),
            sets: record_sets(),
        })),
        Action::Resource(ResourceStep::Dns(DnsStep::SteerMove { zone_id, record, sets: record_sets() })),
        verify(Some("us-west-2")),
        verify(None),
        Action::Notify { outlet: mail(), alert: alert() },
        Action::SnsNotify {
            topic_arn: "arn:aws:sns:us-west-2:1:oncall".to_owned(),
            subject: "maip moved".to_owned(),
            message: "to us-west-2".to_owned(),
            possible_repeat: false,
        },
        Action::Resource(ResourceStep::Rds(RdsStep::CheckReplica {
            instance: "maip-prod-postgres-replica".to_owned(),
            source_instance: "maip-prod-postgres".to_owned(),
            source_region: region("us-east-1"),
            closed_security_group: "sg-closed".to_owned(),
            standalone_ok: true,
        })),
    ]
    .into_iter()
    .chain(postgres_actions())
    .collect()
}

fn server(name: &str, whole: bool) -> PostgresInstance {
    PostgresInstance {
        host: format!("pg.{name}.example.com"),
        port: 5433,
        database: "orders".to_owned(),
        user: "mesh".to_owned(),
        password_file: whole.then(|| "password".to_owned()),
        ca_file: whole.then(|| "ca.pem".to_owned()),
        data_directory: whole.then(|| "/var/lib/postgresql/15/main".to_owned()),
    }
}

fn postgres_actions() -> Vec<Action> {
    let (instance, source) = (server("east", true), server("west", false));
    vec![
        Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence {
            instance: instance.clone(),
            replica_ok: false,
        })),
        Action::Resource(ResourceStep::Postgresql(PostgresStep::CheckReplica {
            instance: instance.clone(),
            source: instance.clone(),
            promoted_ok: true,
        })),
        Action::Resource(ResourceStep::Postgresql(PostgresStep::Unfence { instance: instance.clone() })),
        Action::Resource(ResourceStep::Postgresql(PostgresStep::AwaitCaughtUp { instance: instance.clone() })),
        Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote { instance: instance.clone() })),
        Action::Resource(ResourceStep::Postgresql(PostgresStep::Rejoin { instance, source })),
    ]
}

/// Not among [`actions`], which the golden files of plans and journals hold.
/// Names that are not in Route 53.
pub fn name_actions() -> Vec<Action> {
    let (zone, record) = ("int.example.com".to_owned(), "api.int.example.com".to_owned());
    vec![
        Action::Resource(ResourceStep::Dns(DnsStep::DnsCheck {
            zone: zone.clone(),
            record: record.clone(),
            sets: record_sets(),
        })),
        Action::Resource(ResourceStep::Dns(DnsStep::DnsReplace {
            zone: zone.clone(),
            record: record.clone(),
            sets: record_sets(),
        })),
        Action::Resource(ResourceStep::Dns(DnsStep::MeshDnsCheck {
            zone: zone.clone(),
            record: record.clone(),
            sets: record_sets(),
        })),
        Action::Resource(ResourceStep::Dns(DnsStep::MeshDnsAnswer {
            zone: zone.clone(),
            record: record.clone(),
            sets: record_sets(),
        })),
        Action::Resource(ResourceStep::Dns(DnsStep::DnsCreateToken { zone, record })),
    ]
}

pub fn hook_actions() -> Vec<Action> {
    let hook = || "stop-writers".to_owned();
    let (instance, snapshot) = ("maip".to_owned(), "maip-left-at-g6".to_owned());
    vec![
        Action::HookFence { hook: hook() },
        Action::HookUnfence { hook: hook() },
        Action::Resource(ResourceStep::Rds(RdsStep::Snapshot { instance, snapshot })),
        Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence {
            instance: server("east", true),
            replica_ok: true,
        })),
    ]
}

/// Not among [`actions`], either.
pub fn return_actions() -> Vec<Action> {
    let text = str::to_owned;
    let former = || FormerInstance {
        instance: text("maip"),
        aside: text("maip-left-at-g1"),
        closed_security_group: text("sg-closed"),
        security_groups: [text("sg-a"), text("sg-b")].into(),
        source_instance: text("maip-replica"),
        source_region: region("us-west-2"),
        instances: [(region("us-east-1"), text("maip")), (region("us-west-2"), text("maip-replica"))].into(),
        placement: Placement {
            subnet_group: Some(text("maip-private")),
            kms_key: Some(text("key-1")),
            parameter_group: Some(text("maip-postgres15")),
        },
    };
    vec![
        Action::Resource(ResourceStep::Rds(RdsStep::CheckFormer { former: former() })),
        Action::Resource(ResourceStep::Rds(RdsStep::SetAside { former: former() })),
        Action::Resource(ResourceStep::Rds(RdsStep::CreateReplica { former: former() })),
        Action::Resource(ResourceStep::Rds(RdsStep::SetParameterGroup { former: former() })),
        Action::Resource(ResourceStep::Rds(RdsStep::AwaitLag { instance: text("maip"), lag_max: ms(999) })),
        Action::Resource(ResourceStep::Postgresql(PostgresStep::AwaitLag {
            instance: server("east", true),
            source: server("west", false),
            lag_max: ms(998),
        })),
        Action::Resource(ResourceStep::Postgresql(PostgresStep::Clients {
            instance: server("east", true),
            source: server("west", false),
            percent: 98,
        })),
        Action::ResolversAnswer { names: [(text("api.example.com"), record_sets())].into() },
        Action::ClientsLeave {
            from: region("us-east-1"),
            balancers: set([text("maip-1.us-east-1.elb.amazonaws.com")]),
            percent: 99,
        },
    ]
}

/// Not among [`actions`], either.
pub fn gateway_actions() -> Vec<Action> {
    let (api, stage) = ("a1b2c3d4e5".to_owned(), "$default".to_owned());
    let open = Throttle { rate: 1001, burst: 502 };
    vec![
        Action::Resource(ResourceStep::ApiGateway(StageStep::Check { api: api.clone(), stage: stage.clone() })),
        Action::Resource(ResourceStep::ApiGateway(StageStep::Close { api: api.clone(), stage: stage.clone() })),
        Action::Resource(ResourceStep::ApiGateway(StageStep::Open { api, stage, open })),
    ]
}

/// Not in [`fencing`], which the golden file of manifests holds.
pub fn throttle() -> Fence {
    let stage = |api: &str| ApiStage {
        api: api.to_owned(),
        stage: "prod".to_owned(),
        open: Throttle { rate: 1001, burst: 502 },
    };
    let stages = BTreeMap::from([(region("us-east-1"), stage("aeast")), (region("us-west-2"), stage("awest"))]);
    Fence::ApiGatewayThrottle { name: "web".to_owned(), stages }
}

fn retry() -> Retry {
    Retry { attempts_max: 5, backoff_min: ms(101), backoff_max: ms(10_102) }
}

/// One step of each action, each after the one before it.
pub fn plan() -> Plan {
    let undo = actions().into_iter().next();
    let steps = actions().into_iter().enumerate().map(|(i, action)| {
        let reversibility = match i {
            0 => Reversibility::Reversible,
            5 => Reversibility::OneWay,
            _ => Reversibility::NothingToUndo,
        };
        Step {
            id: id(&format!("step-{i}")),
            title: format!("title {i}"),
            region: region("us-west-2"),
            action,
            after: i.checked_sub(1).map(|before| id(&format!("step-{before}"))).into_iter().collect(),
            timeout: ms(60_000 + u64::try_from(i).expect("small")),
            retry: retry(),
            reversibility,
            undo: undo.clone().filter(|_| reversibility == Reversibility::Reversible),
        }
    });
    Plan {
        service: id("maip"),
        kind: PlanKind::Failover,
        from: region("us-east-1"),
        to: region("us-west-2"),
        manifest_version: 3,
        generation: Generation(7),
        steps: steps.collect(),
        warnings: vec!["eks is not scaled".to_owned(), "msk is not moved".to_owned()],
        loss: losses().remove(1),
        shares: Shares::default(),
        procedure: None,
        workflow: None,
    }
}

pub fn shares() -> Shares {
    Shares::split("us-east-1", 90, "lambda")
}

pub fn plans() -> Vec<Plan> {
    let setup = Plan { kind: PlanKind::TrafficSetup, warnings: Vec::new(), ..plan() };
    let shift = Plan { kind: PlanKind::Shift, shares: shares(), ..plan() };
    let with_loss = losses().into_iter().map(|loss| Plan { loss, ..plan() });
    let procedure = Plan { kind: PlanKind::Procedure, procedure: Some("migrate".to_owned()), ..plan() };
    with_loss.chain([setup, shift, procedure]).collect()
}

/// The second as it was written before its signal and its time were kept: the golden files have it.
pub fn losses() -> Vec<PredictedLoss> {
    let lag = |signal: &str, measured_at| PredictedLoss::Lag {
        lag: ms(1_500),
        age: ms(2_500),
        observer: "usw2-a".to_owned(),
        signal: signal.to_owned(),
        measured_at,
    };
    let told = lag("CloudWatch's ReplicaLag of database", at(79));
    vec![PredictedLoss::Nothing, lag("", Timestamp::default()), PredictedLoss::Unknown, told]
}

pub fn outcomes() -> Vec<Outcome> {
    let results = [
        OutcomeResult::Done,
        OutcomeResult::Refused { retry: true },
        OutcomeResult::Refused { retry: false },
        OutcomeResult::Unknown,
    ];
    let outcome = |result| Outcome {
        result,
        detail: "as wanted".to_owned(),
        read_back: r#"{"status":"available"}"#.to_owned(),
        before: r#"{"status":"modifying"}"#.to_owned(),
        calls: 2,
        provider_wait: ms(12_345),
    };
    results.into_iter().map(outcome).collect()
}

fn intents() -> Vec<Intent> {
    let intent = |seq: u64, outcome: Option<Outcome>| Intent {
        seq: IntentSeq(seq),
        key: "maip-g7/step-0".to_owned(),
        generation: Generation(7),
        agent: id("use1-a"),
        opened_at: at(1_000 + seq),
        closed_at: outcome.as_ref().map(|_| at(2_000 + seq)),
        outcome,
    };
    let open = intent(99, None);
    outcomes().into_iter().zip(20..).map(|(outcome, seq)| intent(seq, Some(outcome))).chain([open]).collect()
}

pub fn works() -> Vec<Work> {
    let reason = || "why".to_owned();
    let states = [
        WorkState::Waiting,
        WorkState::Open,
        WorkState::Backoff { until: at(5_000), reason: reason() },
        WorkState::Done,
        WorkState::Skipped { reason: reason() },
        WorkState::Failed { reason: reason() },
    ];
    let stall = stalls().pop();
    let work = |state| Work {
        state,
        started_at: Some(at(11)),
        ended_at: Some(at(12)),
        intents: intents(),
        stall: stall.clone(),
        retried_at: None,
        runs: Vec::new(),
        soak: SoakTimer::default(),
        gates: Some(GateReport { result: GateResult::Failing, detail: "errors: 1.3 is above 1".to_owned() }),
    };
    states.into_iter().map(work).chain([Work::default()]).collect()
}

pub fn run_states() -> Vec<RunState> {
    let reason = || "why".to_owned();
    vec![
        RunState::Running,
        RunState::Unwinding,
        RunState::Held { reason: reason(), need: Need::Consent { region: region("us-east-1") } },
        RunState::Held { reason: reason(), need: Need::Decision { step: id("step-0") } },
        RunState::Held { reason: reason(), need: Need::Approval { step: id("step-0"), people: 2 } },
        RunState::Done,
        RunState::Compensated,
        RunState::Refused { reason: reason() },
    ]
}

pub fn approval() -> Approval {
    Approval {
        key: id("ada-1"),
        subject: "consent maip-g7".to_owned(),
        expires_at: at(900_000),
        signature: (0..64).collect(),
        at: at(800_000),
    }
}

pub fn run() -> Run {
    let plan = plan();
    let steps = plan.steps.iter().zip(works().into_iter().cycle()).map(|(step, forward)| {
        let undo = step.undo.as_ref().map(|_| Work { state: WorkState::Open, ..Work::default() });
        (step.id.clone(), StepRun { forward, undo })
    });
    Run {
        id: id("maip-g7"),
        plan_hash: mesh_proto::plan_hash(&plan),
        requested_by: "spiffe://demo/region/us-east-1/operator/ada".to_owned(),
        started_at: at(1_700_000_000_001),
        state: run_states().remove(2),
        paused: Some(Pause { by: "spiffe://demo/region/us-east-1/operator/bob".to_owned(), at: at(1_700_000_000_002) }),
        unwind: Some(Unwind {
            generation: Generation(8),
            by: "mesh".to_owned(),
            reason: "asked".to_owned(),
            at: at(1_700_000_000_003),
        }),
        approvals: vec![approval()],
        steps: steps.collect(),
        timeline: vec![
            TimelineEntry { at: at(1), step: Some(id("step-0")), text: "opened".to_owned() },
            TimelineEntry { at: at(2), step: None, text: "paused".to_owned() },
        ],
        events_omitted: 0,
        ended_at: Some(at(1_700_000_000_004)),
        cause: Cause::Automatic { judgement: Box::new(judgement()) },
        loss: PredictedLoss::Unknown,
        measured: measured_losses().pop(),
        released: Some(Release { keys: vec![id("ada-1")], at: at(1_700_000_000_005) }),
        overrides: set(["order".to_owned(), "fresh".to_owned()]),
        former_targets: BTreeMap::new(),
        plan,
    }
}

/// Its first target was lost.
pub fn gone_on() -> Run {
    Run { former_targets: BTreeMap::from([(region("eu-west-1"), "it is down".to_owned())]), ..run() }
}

/// Asked for by a person who knew of the freeze.
pub fn despite() -> Run {
    Run { cause: Cause::DespiteFreeze { reason: "the region burns".to_owned() }, ..run() }
}

pub fn runs() -> Vec<Run> {
    let bare = Run {
        paused: None,
        unwind: None,
        approvals: Vec::new(),
        steps: BTreeMap::new(),
        timeline: Vec::new(),
        ended_at: None,
        ..run()
    };
    run_states().into_iter().map(|state| Run { state, ..run() }).chain([bare]).collect()
}

/// With every way in which somebody is notified.
pub fn episodes() -> Episodes {
    let (agent, topic) = (id("usw2-a"), "arn:aws:sns:us-west-2:123456789012:oncall".to_owned());
    let told = [
        ("a", Telling::Due),
        (
            "b",
            Telling::Asked {
                agent,
                seq: IntentSeq(21),
                topic: topic.clone(),
                at: at(4_006),
                first_at: Some(at(4_001)),
            },
        ),
        (
            "c",
            Telling::Published {
                agent: id("usw2-b"),
                topic: topic.clone(),
                rejected: vec!["bob@example.com".to_owned()],
            },
        ),
        ("d", Telling::Refused { reason: "denied".to_owned() }),
        ("e", Telling::Failed { reason: "no answer".to_owned() }),
    ];
    let episode = Episode {
        at: at(4_005),
        subject: "maip-g7".to_owned(),
        to: region("us-west-2"),
        text: "it would move".to_owned(),
        told: told.into_iter().map(|(step, telling)| (id(step), telling)).collect(),
        refused: set([RefusedAttempt { round: 2, step: id("d"), agent: id("usw2-b"), topic: Some(topic) }]),
        in_doubt: set([id("e")]),
        ended: None,
        acknowledged: Some("ann".to_owned()),
        pages: false,
    };
    let bare = Episode { told: BTreeMap::new(), refused: BTreeSet::new(), ended: Some(at(4_007)), ..episode.clone() };
    let all = Kind::ALL.into_iter().map(|kind| (kind, bare.clone()));
    all.chain([(Kind::Blocked, episode)]).collect()
}

pub fn stalls() -> Vec<Stall> {
    let stall = |kind| Stall { kind, reason: "PENDING".to_owned(), since: at(4_008) };
    vec![stall(StallKind::Unanswered), stall(StallKind::Pending)]
}

pub fn items() -> Vec<Item> {
    let item = |kind| Item {
        kind,
        service: id("maip"),
        subject: "maip-g7".to_owned(),
        to: region("us-west-2"),
        since: at(4_005),
        text: "it waits".to_owned(),
        remedies: vec![Remedy::new("Go on", "meshctl run retry maip-g7")],
    };
    Kind::ALL.into_iter().map(item).collect()
}

pub fn protections() -> Vec<Protection> {
    let unprotected =
        |cause| Protection::Unprotected { to: region("us-west-2"), cause, text: "it has no replica".to_owned() };
    let mut all: Vec<Protection> = readiness::Cause::ALL.into_iter().map(unprotected).collect();
    all.push(Protection::Protected { by: region("us-west-2") });
    all.push(Protection::Unknown { text: "throttled".to_owned() });
    all
}

pub fn waits() -> Vec<Wait> {
    let wait = |then| Wait {
        step: id("step-0"),
        direction: Direction::Undo,
        reason: "us-east-1 does not answer".to_owned(),
        since: at(4_005),
        until: Some(at(4_009)),
        then,
    };
    [Then::GoesOn, Then::NeedsConsent { people: 2 }, Then::NeedsDecision].into_iter().map(wait).collect()
}

pub fn service() -> Service {
    let authority = |generation, state| Authority { generation: Generation(generation), state };
    let mut authorities =
        by_region(authority(5, AuthorityState::Closed { run: id("maip-g6") }), authority(6, AuthorityState::Granted));
    let keys: Vec<KeyId> = vec![id("ada-1"), id("bob-1")];
    let consent = AuthorityState::ClosedByConsent { run: id("maip-g4"), keys };
    authorities.insert(region("eu-west-1"), authority(3, consent));
    authorities.insert(region("eu-west-2"), authority(2, AuthorityState::Ending { wanted: Generation(9) }));
    for (place, proof) in ["eu-central-1", "eu-north-1", "eu-south-1"].into_iter().zip(proofs()) {
        authorities.insert(region(place), authority(1, AuthorityState::Proven { run: id("maip-g2"), proof }));
    }
    Service {
        manifest: manifest(),
        version: 3,
        source: "apiVersion: mesh/v1\n".to_owned(),
        applied_by: "spiffe://demo/region/us-east-1/admin/ada".to_owned(),
        applied_at: at(4_001),
        checks_since: at(3_999),
        generation: Generation(8),
        intent: IntentSeq(99),
        active: region("us-east-1"),
        authority: authorities,
        current_run: Some(id("maip-g7")),
        procedure: None,
        workflows: Default::default(),
        closing: BTreeMap::from([(
            region("us-east-1"),
            Closing { run: id("maip-g6-fence"), since: at(3_000), again: false },
        )]),
        left_behind: vec![left_behind(None), left_behind(Some("entered again"))],
        unconfirmed: true,
        unheard: None,
        named: true,
        newer: Some(NewerHeard { agent: id("use1-a"), generation: Generation(9), known: Generation(7) }),
        open_calls: vec![OpenCall {
            resource: "rds/us-east-1/maip-prod-postgres".to_owned(),
            generation: Generation(6),
            until: at(4_002),
        }],
        armed: false,
        automatic_at: Some(at(4_003)),
        acknowledged_at: Some(at(4_004)),
        freeze: Some(freeze()),
        scheduled: Some(Scheduled {
            run: id("maip-w7"),
            to: region("us-west-2"),
            at: at(4_005),
            by: "spiffe://demo/region/us-east-1/operator/ann".to_owned(),
            missed: Some("us-east-1 is down".to_owned()),
        }),
        episodes: episodes(),
        shares: shares(),
        rollout: Some(rollout()),
        drills: Vec::new(),
        ttls: Ttls { short: true, unwritten: true },
        asks: vec![AskList { version: 4, members: set([id("use1-a"), id("usw2-a")]) }],
        merged_asks: Some(MergedAsks {
            version: 3,
            members: set([id("use1-b"), id("usw2-a")]),
            common: set([id("usw2-a")]),
            anybody: false,
        }),
        lease_longest: ms(17_000),
        unreplicated: Default::default(),
        rejoined: Default::default(),
    }
}

fn rollout() -> Rollout {
    Rollout {
        run: id("maip-w8"),
        held: true,
        name: "lambda".to_owned(),
        by: "ada".to_owned(),
        started_at: at(5_001),
        before: Shares::whole("us-east-1"),
        stage: 1,
        phase: Phase::Failing,
        since: at(5_002),
        soak: SoakTimer::default(),
        paused: Some(Pause { by: "ada".to_owned(), at: at(5_003) }),
        note: "error-rate: 1.3 is above 1".to_owned(),
    }
}

fn left_behind(note: Option<&str>) -> LeftBehind {
    LeftBehind {
        run: id("maip-g6"),
        region: region("us-east-1"),
        through: note.map(|_| at(3_001)),
        closed_at: Some(at(3_002)),
        bytes: note.map(|_| 3_003),
        copies: vec!["snapshot maip-left-at-g6 in us-east-1".to_owned()],
        data_directories: Vec::new(),
        reconciled: note.map(|note| Reconciled { by: "ada".to_owned(), at: at(3_004), note: note.to_owned() }),
    }
}

pub fn judgement() -> JudgementRecord {
    let view = |observer: &str, sees| View {
        observer: id(observer),
        region: region("us-west-2"),
        subject: "api".to_owned(),
        sees,
        counts: true,
        because: "fresh".to_owned(),
    };
    let verdict = |verdict, pattern| RegionVerdict {
        verdict,
        pattern,
        since: Some(at(5_001)),
        quorum: Quorum { needed: 3, fresh: 4, failing: 3, regions_failing: 2, regions_needed: 2 },
        short: None,
        views: vec![
            view("usw2-a", Sees::Passing),
            view("usw2-b", Sees::Failing { since: at(5_000), reason: "refused".to_owned() }),
            view("euc1-a", Sees::Unknown { reason: "no answer".to_owned() }),
        ],
        missing: vec!["one more region".to_owned()],
    };
    let rule = |rule: &str, state| RuleRecord { rule: rule.to_owned(), state, text: "as measured".to_owned() };
    JudgementRecord {
        service: id("maip"),
        at: at(5_100),
        regions: by_region(
            verdict(Verdict::Down, Pattern::Outage),
            RegionVerdict { since: None, ..verdict(Verdict::Healthy, Pattern::Well) },
        ),
        rules: vec![
            rule("verdict", RuleState::Held),
            rule("freeze", RuleState::Blocks),
            rule("rpo", RuleState::Missing),
            rule("order", RuleState::NotApplicable),
        ],
        conclusion: Conclusion::Act { to: region("us-west-2"), mode: AutomaticMode::Full },
        next_look: Some(at(6_000)),
    }
}

pub fn freeze() -> Freeze {
    Freeze {
        until: at(9_000),
        by: "spiffe://demo/region/us-east-1/operator/ada".to_owned(),
        reason: "a migration".to_owned(),
        at: at(8_000),
    }
}

pub fn measured_losses() -> Vec<MeasuredLoss> {
    let source = || "rds-promote-database".to_owned();
    vec![
        MeasuredLoss::Nothing { because: "caught up".to_owned() },
        MeasuredLoss::Time { lost: ms(1_250), source: source() },
        MeasuredLoss::Unknown { reason: "nobody counted".to_owned() },
        MeasuredLoss::After {
            through: at(80),
            outage: Some(at(81)),
            closed: Some(at(82)),
            bytes_at_least: Some(8_192),
            source: source(),
        },
        MeasuredLoss::Bytes { lost: 4_096, source: source() },
    ]
}

pub fn safety_rules() -> Vec<SafetyRule> {
    let rule = |name: &str, scope, rule: &str| SafetyRule {
        name: name.to_owned(),
        scope,
        rule: rule.parse().expect("a rule"),
    };
    vec![
        rule("fresh", RuleScope::Service, "lag(database) < 5s"),
        rule("enough", RuleScope::Mesh, "regions-on >= 1"),
        rule("order", RuleScope::Service, "traffic after promotion"),
        rule("same", RuleScope::Service, "items-equal(analytics)"),
    ]
}

pub fn fencing() -> Fencing {
    let reaction = Duration::from_secs(5);
    let fences = vec![
        Fence::LeaseEndpoint { reaction },
        Fence::Watchdog { reaction: 2 * reaction },
        Fence::PostgresqlReadOnly,
        Fence::Hook { name: "stop-writers".to_owned() },
        Fence::Unfenced,
    ];
    Fencing { fences, length: reaction, margin: Duration::from_millis(500) }
}

pub fn proofs() -> Vec<Proof> {
    let agents = BTreeSet::from([id("use1-a"), id("use1-b")]);
    vec![
        Proof::Fenced { agents: agents.clone() },
        Proof::LeaseEnded { waited: Duration::from_millis(5_600), promises: agents },
        Proof::Accepted,
    ]
}

pub fn services() -> Vec<Service> {
    let manifest = Manifest { writer: WriterMode::Multi, fence: Fencing::default(), ..manifest() };
    vec![
        service(),
        Service {
            manifest,
            authority: BTreeMap::new(),
            current_run: None,
            procedure: None,
            workflows: Default::default(),
            closing: BTreeMap::new(),
            left_behind: Vec::new(),
            unconfirmed: false,
            unheard: None,
            named: false,
            newer: None,
            open_calls: Vec::new(),
            armed: true,
            automatic_at: None,
            acknowledged_at: None,
            freeze: None,
            episodes: Episodes::new(),
            asks: Vec::new(),
            merged_asks: Some(MergedAsks::of_anybody(5)),
            lease_longest: LEASE_DEFAULT,
            unreplicated: Default::default(),
            rejoined: Default::default(),
            ..service()
        },
    ]
}

pub fn agent() -> AgentRecord {
    AgentRecord {
        region: region("us-east-1"),
        registered_at: at(77),
        address: Some("10.0.0.4:7010".to_owned()),
        journal: Some(journal()),
    }
}

pub fn journal() -> JournalId {
    JournalId(*b"sixteen bytes of")
}

pub fn key() -> EnrolledKey {
    EnrolledKey {
        owner: "ada".to_owned(),
        public_key: (100..132).collect(),
        enrolled_by: "spiffe://demo/region/us-east-1/admin/bob".to_owned(),
        enrolled_at: at(78),
    }
}

pub fn holder() -> Holder {
    Holder::of_role(Role::Agent, "use1-a")
}

pub fn denial() -> Denial {
    Denial {
        reason: "its host was broken into".to_owned(),
        by: "spiffe://demo/region/us-east-1/admin/bob".to_owned(),
        at: at(79),
    }
}

pub fn signals() -> Vec<Signal> {
    let readings = [
        Reading::Passing { latency: ms(12) },
        Reading::Failing { reason: "connection refused".to_owned(), since: at(13) },
        Reading::ReplicaLag { lag: ms(14) },
        Reading::Unknown { reason: "no answer".to_owned() },
        Reading::Items { from: region("us-east-1"), there: 120, here: 118 },
        Reading::Fence { state: mesh_core::health::signal::FenceState::Partial, open_for: ms(15) },
        Reading::Drift { reason: "it answers us-east-1".to_owned(), leads_to: Some(region("us-east-1")) },
    ];
    let signal = |reading| Signal {
        observer: id::<AgentId>("usw2-a"),
        observer_region: region("us-west-2"),
        service: id::<ServiceId>("maip"),
        region: region("us-east-1"),
        subject: "api".to_owned(),
        reading,
        at: at(15),
        answered: false,
    };
    readings.into_iter().map(signal).collect()
}

pub fn jobs() -> Vec<Job> {
    let job = |(i, action): (usize, Action)| Job {
        service: id("maip"),
        run: id("maip-g7"),
        step: id("step-1"),
        direction: if i % 2 == 0 { Direction::Forward } else { Direction::Undo },
        token: Token { generation: Generation(7), intent: IntentSeq(21) },
        key: "maip-g7/step-1".to_owned(),
        region: region("us-west-2"),
        action,
        time_left: ms(59_000),
        retry: retry(),
        maybe_sent_since: (i % 3 == 0).then(|| at(16)),
        mesh_time: (i % 3 == 1).then(|| at(17)),
        retried_by_person: i % 2 == 1,
        evidence: BTreeMap::from([(id::<StepId>("step-0"), r#"{"provider_time_ms":17}"#.to_owned())]),
    };
    actions().into_iter().enumerate().map(job).collect()
}

pub fn call_results() -> Vec<CallResult> {
    let reason = || "because".to_owned();
    vec![
        CallResult::Accepted { reference: "change/C1".to_owned() },
        CallResult::NotApplied { reason: reason() },
        CallResult::Rejected { reason: reason() },
        CallResult::Unknown { reason: reason() },
    ]
}

/// One of each kind, by its name.
pub fn commands() -> Vec<(&'static str, Command)> {
    let run: RunId = id("maip-g7");
    let step: StepId = id("step-0");
    let by = "spiffe://demo/region/us-east-1/operator/ada".to_owned();
    let reason = "because".to_owned();
    let approvals = vec![approval()];
    let direction = Direction::Forward;
    let outcome = outcomes().remove(0);
    vec![
        ("name-mesh", Command::NameMesh { mesh: "demo".to_owned() }),
        (
            "apply-manifest",
            Command::ApplyManifest {
                manifest: Box::new(manifest()),
                source: "apiVersion: mesh/v1\n".to_owned(),
                by: by.clone(),
                expected_version: 2,
            },
        ),
        ("register-agent", Command::RegisterAgent { agent: id("use1-a"), region: region("us-east-1") }),
        ("retire-agent", Command::RetireAgent { agent: id("use1-a"), by: by.clone() }),
        ("bind-journal", Command::BindJournal { agent: id("use1-a"), journal: journal() }),
        ("note-newer", Command::NoteNewer { service: id("maip"), agent: id("use1-a"), generation: Generation(9) }),
        ("note-unheard", Command::NoteUnheard { service: id("maip"), agents: [id("usw2-a")].into() }),
        (
            "accept-writer",
            Command::AcceptWriter {
                service: id("maip"),
                writer: id("us-west-2"),
                approvals: vec![approval()],
                by: by.clone(),
            },
        ),
        ("end-others", Command::EndOthers { service: id("maip"), wanted: Generation(9) }),
        (
            "confirm-writer",
            Command::ConfirmWriter {
                service: id("maip"),
                closed: ["eu-central-1", "eu-north-1"].map(region).into_iter().zip(proofs()).collect(),
                closing: vec![plan()],
            },
        ),
        ("forget-journal", Command::ForgetJournal { agent: id("use1-a"), by: by.clone() }),
        ("deny-identity", Command::DenyIdentity { holder: holder(), reason: "stolen".to_owned(), by: by.clone() }),
        ("note-coordinator", Command::NoteCoordinator { id: 4, name: "coordinator-4".to_owned() }),
        ("retire-coordinator", Command::RetireCoordinator { id: 4, by: by.clone() }),
        (
            "start-run",
            Command::StartRun {
                plan: Box::new(plan()),
                plan_hash: mesh_proto::plan_hash(&plan()),
                by: by.clone(),
                cause: Cause::Automatic { judgement: Box::new(judgement()) },
                loss: Some(losses().remove(1)),
                safety: judgement().rules,
                approvals: vec![approval()],
                parent: Some("maip-w1".parse().expect("a name")),
            },
        ),
        (
            "change-target",
            Command::ChangeTarget {
                run: run.clone(),
                plan: Box::new(plan()),
                plan_hash: mesh_proto::plan_hash(&plan()),
                safety: judgement().rules,
                reason: "us-west-2 is down".to_owned(),
            },
        ),
        ("open-intent", Command::OpenIntent { run: run.clone(), step: step.clone(), direction, agent: id("use1-a") }),
        (
            "close-intent",
            Command::CloseIntent { run: run.clone(), step: step.clone(), direction, seq: IntentSeq(21), outcome },
        ),
        (
            "fail-step",
            Command::FailStep {
                run: run.clone(),
                step: step.clone(),
                direction: Direction::Undo,
                reason: reason.clone(),
            },
        ),
        ("grant", Command::Grant { run: run.clone(), step }),
        ("recheck", Command::Recheck { run: run.clone(), step: id("promote"), direction: Direction::Undo }),
        ("finish-wait", Command::FinishWait { run: run.clone(), step: id("soak") }),
        ("revoke", Command::Revoke { run: run.clone() }),
        (
            "prove-closed",
            Command::ProveClosed {
                run: run.clone(),
                region: region("us-east-1"),
                proof: Proof::LeaseEnded { waited: ms(16_000), promises: set([id("usw2-a")]) },
            },
        ),
        ("set-ask-list", Command::SetAskList { service: id("maip"), members: set([id("use1-a"), id("usw2-a")]) }),
        ("retire-ask-lists", Command::RetireAskLists { service: id("maip"), version: 4 }),
        ("note-address", Command::NoteAddress { agent: id("use1-a"), address: Some("10.0.0.4:7010".to_owned()) }),
        (
            "restored",
            Command::Restored {
                backup: hash(3),
                made_at: at(1_700_000_000_000),
                lost_at: at(1_700_000_100_000),
                by: by.clone(),
            },
        ),
        (
            "freeze",
            Command::Freeze {
                service: Some(id("maip")),
                until: at(9_000),
                by: by.clone(),
                reason: "a migration".to_owned(),
            },
        ),
        ("unfreeze", Command::Unfreeze { service: None, by: by.clone() }),
        ("acknowledge", Command::Acknowledge { service: id("maip"), by: by.clone() }),
        ("note-overdue-drill", Command::NoteOverdueDrill { service: id("maip") }),
        (
            "record-gates",
            Command::RecordGates {
                run: id("maip-g7"),
                step: id("watch"),
                result: GateResult::Unobserved,
                detail: "errors: no data".to_owned(),
            },
        ),
        (
            "raise-alert",
            Command::RaiseAlert {
                service: id("maip"),
                kind: Kind::Outage,
                subjects: set(["us-east-1".to_owned()]),
                to: region("us-west-2"),
                text: "clients fail".to_owned(),
            },
        ),
        ("set-ttls", Command::SetTtls { service: id("maip"), short: true }),
        (
            "note-automatic",
            Command::NoteAutomatic { service: id("maip"), to: region("us-west-2"), text: "it would move".to_owned() },
        ),
        (
            "note-unprotected",
            Command::NoteUnprotected {
                service: id("maip"),
                to: region("us-west-2"),
                since: at(11),
                cause: readiness::Cause::Replica,
                text: "it has no replica".to_owned(),
            },
        ),
        (
            "note-drift",
            Command::NoteDrift {
                service: id("maip"),
                kind: Kind::SecondWriter,
                region: region("us-east-1"),
                phase: mesh_core::state::alert::DriftPhase::Correcting,
                text: "two databases accept writes".to_owned(),
            },
        ),
        (
            "fence-again",
            Command::FenceAgain {
                service: id("maip"),
                region: region("us-east-1"),
                generation: Generation(7),
                steps: [id("rds-fence-database")].into(),
            },
        ),
        ("end-episode", Command::EndEpisode { service: id("maip"), kind: Kind::Blocked }),
        (
            "note-stall",
            Command::NoteStall {
                run: id("maip-g7"),
                step: id("step-0"),
                direction: Direction::Forward,
                seq: IntentSeq(99),
                stall: stalls().pop(),
            },
        ),
        (
            "ask-notice",
            Command::AskNotice {
                service: id("maip"),
                kind: Kind::Decision,
                event: Some("c-1".to_owned()),
                step: id("sns-notify-oncall"),
                at: at(4_005),
                topic: "arn:aws:sns:us-west-2:123456789012:oncall".to_owned(),
                agent: id("usw2-a"),
            },
        ),
        (
            "note-aws-event",
            Command::NoteAwsEvent {
                id: "c-1".to_owned(),
                region: region("us-west-2"),
                facts: aws_event().facts,
                sent_by: Some(SentBy { missed_all: true, ..SentBy::complete("usw2-a") }),
                asks: vec![mesh_core::state::aws_event::Ask {
                    service: id("maip"),
                    step: id("notify-chat"),
                    topic: "chat (slack)".to_owned(),
                    agent: id("usw2-a"),
                }],
            },
        ),
        ("test-notices", Command::TestNotices { service: id("maip"), by: by.clone() }),
        ("acknowledge-notices", Command::AcknowledgeNotices { service: id("maip"), by: by.clone() }),
        (
            "note-certificate",
            Command::NoteCertificate { until: Some(at(12)), programs: vec!["agent usw2-a".to_owned()] },
        ),
        (
            "close-notice",
            Command::CloseNotice {
                service: id("maip"),
                seq: IntentSeq(22),
                outcome: Telling::Failed { reason: "denied".to_owned() },
            },
        ),
        ("reconcile", Command::Reconcile { run: run.clone(), note: "entered again".to_owned(), by: by.clone() }),
        ("note-replicas", Command::NoteReplicas { differing: [2, 3].into(), unclear: true }),
        ("raise-level", Command::RaiseLevel { level: 3 }),
        ("note-loss", Command::NoteLoss { run: run.clone(), loss: losses().remove(1) }),
        ("pause", Command::Pause { run: run.clone(), by: by.clone() }),
        ("resume", Command::Resume { run: run.clone(), by: by.clone() }),
        ("abort", Command::Abort { run: run.clone(), by: by.clone(), reason }),
        ("retry", Command::Retry { run: run.clone(), by: by.clone() }),
        ("approve", Command::Approve { run, approval: approval(), by: by.clone() }),
        (
            "enroll-key",
            Command::EnrollKey {
                key: id("ada-1"),
                owner: "ada".to_owned(),
                public_key: (100..132).collect(),
                approvals: approvals.clone(),
                by: by.clone(),
            },
        ),
        ("revoke-key", Command::RevokeKey { key: id("ada-1"), approvals: approvals.clone(), by: by.clone() }),
        ("remove-service", Command::RemoveService { service: id("maip"), by: by.clone() }),
        (
            "set-armed",
            Command::SetArmed { service: id("maip"), armed: true, writer: Some(id("us-west-2")), by: by.clone() },
        ),
        (
            "erase",
            Command::Erase {
                records: [4711, 4802].into(),
                runs: [id("maip-g7")].into(),
                approvals: approvals.clone(),
                by: by.clone(),
            },
        ),
        ("note-membership", Command::NoteMembership { text: "promote 4".to_owned(), approvals, by }),
    ]
}

pub fn replies() -> Vec<Reply> {
    let codes = [
        RefusalCode::Invalid,
        RefusalCode::NotFound,
        RefusalCode::Conflict,
        RefusalCode::Precondition,
        RefusalCode::NeedsApproval,
    ];
    let refused = codes.map(|code| Reply::Refused(Refusal { code, message: "no".to_owned() }));
    let started = |existing| Reply::RunStarted { run: id("maip-g7"), existing };
    let others = [
        Reply::Ok,
        Reply::ManifestApplied { version: 4 },
        started(true),
        started(false),
        Reply::IntentOpened { seq: IntentSeq(5) },
    ];
    refused.into_iter().chain(others).collect()
}

pub fn hash(byte: u8) -> Hash32 {
    Hash32([byte; 32])
}

pub fn survey_questions() -> Vec<diagnostics::Question> {
    let examination = |depth, names, armed, probe| {
        let manifest = manifest();
        diagnostics::Question::Examine(Box::new(Examination {
            manifest,
            active: region("us-east-1"),
            depth,
            names,
            armed,
            probe,
        }))
    };
    vec![
        diagnostics::Question::Discover { names: true, service: "maip".to_owned() },
        diagnostics::Question::Discover { names: false, service: String::new() },
        examination(Depth::Agent, true, false, false),
        examination(Depth::Region, false, true, false),
        examination(Depth::Region, false, false, true),
        diagnostics::Question::Measure(Box::new(Measure { manifest: manifest(), shares: shares() })),
    ]
}

pub fn findings() -> Vec<Finding> {
    let finding = |level: Level| Finding {
        level,
        subject: format!("subject of {}", level.as_str()),
        text: "text".to_owned(),
        mend: "mend".to_owned(),
        is_dns_drift: level == Level::Problem,
    };
    Level::ALL.into_iter().map(finding).collect()
}

pub fn inventory() -> Inventory {
    let text = str::to_owned;
    Inventory {
        account: text("123456789012"),
        databases: Sight::partial(
            vec![
                Database {
                    instance: text("primary"),
                    arn: text("arn:aws:rds:us-east-1:1:db:primary"),
                    engine: text("postgres"),
                    db_cluster: Some(text("orders")),
                    tags: [(text("service"), text("maip"))].into(),
                    status: text("available"),
                    source: None,
                    security_groups: vec![text("sg-1"), text("sg-2")],
                    endpoint: Some(text("primary.example.com:5432")),
                    backup_retention_days: 7,
                },
                Database { instance: text("replica"), source: Some(text("arn")), ..Database::default() },
            ],
            findings()[0].clone(),
        ),
        clusters: Sight::whole(vec![Cluster {
            name: text("east"),
            status: text("ACTIVE"),
            node_groups: Sight::whole(vec![NodeGroup {
                name: text("nodes"),
                status: text("ACTIVE"),
                min: 1,
                max: 20,
                desired: 8,
            }]),
            namespaces: Sight::partial([(text("maip"), [(text("api"), 4)].into())].into(), findings()[1].clone()),
        }]),
        topics: Sight::whole(vec![text("arn:aws:sns:us-east-1:1:oncall")]),
        zones: Sight::whole(vec![Zone {
            id: text("Z1"),
            name: text("example.com"),
            private: true,
            names: Sight::partial(
                vec![ZoneName {
                    record: text("api.example.com"),
                    sets: record_sets(),
                    foreign: vec![text("latency routing")],
                }],
                findings()[2].clone(),
            ),
        }]),
        declared: kinds::things(),
        gaps: findings(),
    }
}

pub fn survey_answers() -> Vec<Answer> {
    vec![
        Answer::Inventory(Box::new(inventory())),
        Answer::Inventory(Box::default()),
        Answer::Findings(findings()),
        Answer::Findings(Vec::new()),
    ]
}
