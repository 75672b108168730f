//! Complete values of every type, with every variant of every enum. All numbers differ, so that no two fields can be
//! taken for one another.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesh_core::alerts::notification::{Alert, Alerts, DeliveryState, RefusedAttempt};
use mesh_core::alerts::wait::TimeoutAction;
use mesh_core::alerts::{AlertCondition, AlertKind, Remediation, WaitingStep};
use mesh_core::auth::AccessRole;
use mesh_core::auth::denied::{Denial, Principal};
use mesh_core::controller::drill::{self, Drill, DrillPolicy};
use mesh_core::controller::evaluation::{Conclusion, EvaluationRecord, RuleRecord, RuleState};
use mesh_core::controller::readiness::{self, ServiceReadiness};
use mesh_core::controller::rollout::{Rollout, RolloutPhase, RolloutSpec, RolloutStage};
use mesh_core::controller::schedule::{ScheduledMove, TtlState};
use mesh_core::diagnostics::shares::MeasureParams;
use mesh_core::diagnostics::{
    self, DiagnoseParams, Diagnostic, DiagnosticLevel, DiagnosticResponse, DiagnosticScope, DiscoveredCluster,
    DiscoveredDatabase, Inventory, NodeGroup, ResourceListing, Zone, ZoneName,
};
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::health::{FailurePattern, HealthStatus, ObservedResult, ObserverReport, Quorum, RegionHealth};
use mesh_core::kinds::ResourceSpec;
use mesh_core::kinds::api_gateway::{ApiStage, StageStep, Throttle};
use mesh_core::kinds::dns::DnsStep;
use mesh_core::kinds::postgres::{
    FenceMethod, Patroni, PgBouncer, PoolAction, PostgresInstance, PostgresStep, Postgresql,
};
use mesh_core::kinds::rds::{FormerInstance, Rds, RdsInstance, RdsStep, ReplicaPlacement, SecurityGroupPurpose};
use mesh_core::lease::{FenceProof, LEASE_DEFAULT, LeasePeers, MergedLeasePeers};
use mesh_core::manifest::infrastructure::{self as deployed, Bucket, Environment, Infrastructure};
use mesh_core::manifest::migration::{DataCopy, Migration};
use mesh_core::manifest::steps::{
    ApprovalPrompt, CustomStep, OnFailure, Procedure, ProcedureAction, ProcedureStep, Soak, StepPosition, Task,
    TaskRegion,
};
use mesh_core::manifest::{
    Alarm, AutomaticMode, Channel, Check, Decimal, DnsRecord, Fence, Fencing, LossPolicy, Manifest, Metric,
    MissingData, Notification, Objectives, Payload, Policy, PostgresqlRole, Probe, Receiver, RecordData, RecordKind,
    RecordSet, RegionRole, ReprotectPolicy, Resource, Routing, RoutingPolicy, RuleScope, SafetyRule, Severity, Standby,
    StandbyServes, Threshold, TrafficRecord, Vantage, Variant, Verification, WriterMode,
};
use mesh_core::model::ids::{
    AgentId, Generation, Hash32, IntentSeq, JournalId, KeyId, RegionId, RunId, ServiceId, StepId, Token,
};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::clients::{Clients, DrainPolicy};
use mesh_core::plan::job::{CallResult, Job};
use mesh_core::plan::shift::Shares;
use mesh_core::plan::{
    Action, AlertPayload, Direction, Plan, PlanKind, PredictedLoss, Program, Repeat, ResourceStep, RetryPolicy,
    Reversibility, Step,
};
use mesh_core::state::aws_event::{AwsEvent, AwsEventDetails, DirectDelivery, MissedChannel};
use mesh_core::state::run::{
    Approval, ExecutionState, Intent, MeasuredLoss, Outcome, OutcomeResult, Pause, PromotionApproval, RequiredAction,
    Rollback, Run, RunCause, RunState, Stall, StallKind, StepExecution, StepRun, TimelineEntry,
};
use mesh_core::state::soak::{GateReport, GateResult, SoakTimer};
use mesh_core::state::{
    AgentRecord, Authority, AuthorityState, Command, EnrolledKey, FenceRun, Freeze, LostWrites, LostWritesResolution,
    NewerGeneration, OpenCall, Refusal, RefusalCode, Reply, Service,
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
        service: id("shop"),
        description: "Merchant API, größer".to_owned(),
        writer: WriterMode::Single,
        regions: by_region(RegionRole::Primary, RegionRole::Standby),
        standbys: BTreeMap::new(),
        depends_on: set([id("ledger"), id("auth")]),
        objectives: Objectives { rto: ms(900_001), rpo: ms(30_002), max_time_without_standby: Some(ms(14_400_003)) },
        checks: checks(),
        resources: resources(),
        traffic: vec![TrafficRecord {
            name: "api".to_owned(),
            zone_id: "Z1".to_owned(),
            record: "api.shop.example.com".to_owned(),
            active: by_region(record_sets(), record_sets().into_iter().rev().collect()),
            variants: BTreeMap::from([(
                "lambda".to_owned(),
                Variant { region: region("us-east-1"), answers: record_sets() },
            )]),
            routing: Routing::default(),
            health_endpoints: BTreeMap::new(),
            tracks_writer: false,
        }],
        verify: vec![
            Verification {
                name: "api".to_owned(),
                url: "http://api.shop.example.com/".to_owned(),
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
        notifications: vec![
            Notification {
                name: "oncall".to_owned(),
                severity: Severity::Info,
                repeat: None,
                channel: Channel::Sns(texts("arn:aws:sns:us-east-1:1:oncall", "arn:aws:sns:us-west-2:1:oncall")),
            },
            Notification {
                name: "pager".to_owned(),
                severity: Severity::Page,
                repeat: None,
                channel: Channel::Receiver(Receiver::Webhook {
                    payload: Payload::Pagerduty,
                    secret: "pagerduty-key".to_owned(),
                }),
            },
            Notification {
                name: "mail".to_owned(),
                severity: Severity::Info,
                repeat: Some(ms(900_004)),
                channel: Channel::Receiver(mail()),
            },
        ],
        policy: Policy {
            automatic: AutomaticMode::Fence,
            sustained: ms(20_001),
            cooldown: ms(600_001),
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
            notification_timeout: ms(1_006),
            reprotect: ReprotectPolicy::Automatic,
            ttl_before_move: Some(Duration::from_secs(20)),
        },
        safety: safety_rules(),
        fence: fencing(),
        standby_serves: StandbyServes::Reads,
        rollouts: vec![RolloutSpec {
            name: "lambda".to_owned(),
            to: "lambda".to_owned(),
            steps: vec![
                RolloutStage { percent: 10, soak: ms(172_800_001) },
                RolloutStage { percent: 100, soak: ms(604_800_002) },
            ],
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
    let drain = Some(DrainPolicy { percent: 97, timeout: ms(600_001) });
    Manifest { clients: Clients { kinds: vec!["jvm".to_owned(), "nginx".to_owned()], drain }, ..manifest() }
}

/// With drills and their results.
pub fn service_with_drills() -> Service {
    let policy = DrillPolicy {
        every: ms(2_592_000_001),
        window: Some("sun 03:00-05:00".parse().expect("a window")),
        kind: drill::DrillKind::Switchover,
        required_within: Some(ms(7_776_000_001)),
        duration: Some(ms(300_001)),
    };
    let at_stage = |stage, ended| Drill {
        kind: drill::DrillKind::Switchover,
        source: region("us-east-1"),
        target: region("us-west-2"),
        by: "spiffe://demo/region/us-east-1/operator/ada".to_owned(),
        started_at: at(6_001),
        until: at(6_002),
        stage,
        run: id("shop-w6"),
        runs: vec![id("shop-g7"), id("shop-g8")],
        ended,
    };
    let ended = |result| {
        Some(drill::DrillEnd {
            at: at(6_004),
            result,
            reason: "rds-promote-database: refused".to_owned(),
            failback_pending: true,
        })
    };
    let drills = vec![
        at_stage(drill::DrillStage::ReprotectTarget, ended(drill::DrillOutcome::Passed)),
        at_stage(drill::DrillStage::ReprotectSource, ended(drill::DrillOutcome::Failed)),
        at_stage(drill::DrillStage::Failback, ended(drill::DrillOutcome::EndedEarly)),
        Drill { kind: drill::DrillKind::Preflight, ..at_stage(drill::DrillStage::Preflight, None) },
        at_stage(drill::DrillStage::Switchover, None),
        at_stage(drill::DrillStage::Soak, None),
    ];
    Service { manifest: Manifest { drills: Some(policy), ..manifest() }, drills, ..service() }
}

/// A name that follows health checks.
pub fn health_routed_record() -> TrafficRecord {
    TrafficRecord {
        name: "api".to_owned(),
        zone_id: "Z1".to_owned(),
        record: "api.shop.example.com".to_owned(),
        active: by_region(record_sets(), record_sets()),
        variants: BTreeMap::new(),
        routing: Routing::Route53Health,
        health_endpoints: texts("192.0.2.7:9184", "agents.us-west-2.example.com:9184"),
        tracks_writer: false,
    }
}

fn tasks() -> Vec<Task> {
    let text = |text: &str| Some(text.to_owned());
    let full = Task {
        region: TaskRegion::Source,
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
        region: TaskRegion::Region(region("us-west-2")),
        run: None,
        expect: None,
        undo: None,
        repeatable: false,
        save: None,
        on_failure: OnFailure::Block,
        ..full.clone()
    };
    vec![full.clone(), bare, Task { region: TaskRegion::Target, check: None, ..full }]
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
    let positions = [StepPosition::Before("traffic".to_owned()), StepPosition::After("fence".to_owned())];
    let step = |(position, task)| CustomStep { name: "stop-orders".to_owned(), position, task };
    positions.into_iter().zip(tasks()).map(step).collect()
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
    let step = |name: &str, action| ProcedureStep { name: name.to_owned(), action };
    let copied = DataCopy {
        name: "orders".to_owned(),
        copy: "copy-table orders".to_owned(),
        reverse_copy: Some("copy-table orders --back".to_owned()),
        verify: Some("copy-table orders --verify".to_owned()),
        timeout: ms(7_200_001),
    };
    Migration {
        approvers: set(["ann".to_owned(), "bob".to_owned()]),
        prepare: vec![step("inventory", ProcedureAction::Approve(approval_request()))],
        build: tasks().into_iter().map(|task| step("network", ProcedureAction::Task(task))).collect(),
        data: vec![copied],
        test: vec![step("soak", ProcedureAction::Wait(soak()))],
        ttl_lead_time: ms(86_400_001),
        watch: ms(86_400_002),
        gates: vec!["errors".to_owned()],
        retain_source: ms(604_800_003),
        cleanup: vec![step("sure", ProcedureAction::Approve(ApprovalPrompt::new("sure?")))],
    }
}

fn soak() -> Soak {
    Soak { duration: ms(86_400_000), gates: vec!["errors".to_owned()] }
}

fn approval_request() -> ApprovalPrompt {
    ApprovalPrompt { text: "tested?".to_owned(), by: set(["ann".to_owned()]), people: 2 }
}

fn procedures() -> Vec<Procedure> {
    let others = [ProcedureAction::Wait(soak()), ProcedureAction::Approve(approval_request())];
    let action = tasks().into_iter().map(ProcedureAction::Task).chain(others);
    let steps = action.map(|action| ProcedureStep { name: "step".to_owned(), action }).collect();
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
        saves_output: true,
        is_undo: false,
        inputs: BTreeMap::from([("ZONE".to_owned(), id("zone"))]),
        on_failure: OnFailure::Continue,
        repeat: Some(Repeat { every: ms(21_600_001), until: id("finish.approval") }),
    };
    let undo = Program { expect: None, repeatable: false, saves_output: false, is_undo: true, ..program.clone() };
    vec![
        Action::RunProgram { program },
        Action::RunProgram { program: undo },
        Action::Wait { duration: ms(86_400_001), gates: vec!["errors".to_owned()] },
        Action::Approve { question: approval_request() },
        Action::child_run(PlanKind::Switchover, &region("us-west-2")),
        Action::ChildRun { kind: PlanKind::Shift, to: region("us-west-2"), shares: Shares::all_to("us-west-2") },
        Action::Preflight,
    ]
}

fn checks() -> Vec<Check> {
    let check = |name: &str, probe, critical| Check {
        name: name.to_owned(),
        probe,
        interval: ms(10_001),
        timeout: ms(2_001),
        failure_threshold: 4,
        success_threshold: 2,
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
    let observe_only = Check { observe_only: true, from: Vantage::Own, ..check("shown", port.clone(), false) };
    let mut checks = vec![
        check("api", http(201, Some("UP"), Some(ms(1_501)), Some("ca.pem")), true),
        check("any-body", http(200, None, None, None), false),
        check("port", port, false),
        observe_only,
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
        ("grpc", grpc("shop.v1.Orders", Some(ms(1_502)), Some("grpc.pem"))),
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
                missing: MissingData::Passing,
            },
        ),
        ("alarm", Probe::Alarm { alarms: by_region(alarm("east down", Some("us-west-2")), alarm("west", None)) }),
        (
            "requests",
            Probe::Prometheus {
                urls: texts("https://prometheus-east/", "https://prometheus-west/"),
                query: r#"sum(rate(http_requests_total{region="{region}"}[1m]))"#.to_owned(),
                threshold: Threshold { above: Some(decimal(-1)), below: Some(decimal(-2_500_000)) },
                missing: MissingData::Unknown,
                ca_file: Some("prometheus.pem".to_owned()),
                token_file: Some("prometheus.token".to_owned()),
            },
        ),
    ]
}

fn resources() -> Vec<Resource> {
    let instance = |name: &str, fence_group: &str| RdsInstance {
        instance: name.to_owned(),
        security_groups: set(["sg-1".to_owned(), "sg-2".to_owned()]),
        fence_security_group: fence_group.to_owned(),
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
            ResourceSpec::Postgresql(Postgresql {
                instances: by_region(server("east", true), server("west", false)),
                ..Default::default()
            }),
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
        record(RecordKind::A, None, RoutingPolicy::Simple, None, alias(true)),
        record(RecordKind::Aaaa, Some("p"), RoutingPolicy::FailoverPrimary, Some("hc-1"), alias(false)),
        record(RecordKind::Aaaa, Some("s"), RoutingPolicy::FailoverSecondary, None, values(61, "2001:db8::1")),
        record(RecordKind::Cname, Some("w"), RoutingPolicy::Weighted(255), None, values(62, "web.example.net")),
        record(RecordKind::Cname, Some("z"), RoutingPolicy::Weighted(0), None, values(0, "old.example.net")),
    ]
}

pub fn aws_event() -> AwsEvent {
    AwsEvent {
        at: at(4_007),
        received_in: set([region("us-east-1"), region("us-west-2")]),
        details: AwsEventDetails {
            region: "us-east-1".to_owned(),
            service: "RDS".to_owned(),
            code: "AWS_RDS_OPERATIONAL_ISSUE".to_owned(),
            category: "issue".to_owned(),
            status: "open".to_owned(),
            text: "Some instances cannot be reached.".to_owned(),
            arn: "arn:aws:health:us-east-1::event/RDS/AWS_RDS_OPERATIONAL_ISSUE/X".to_owned(),
            possible_repeat: true,
        },
        sent_by: Some(DirectDelivery {
            missed: vec![MissedChannel { service: id("shop"), step: id("a") }],
            ..DirectDelivery::complete("use1-a")
        }),
        alerts: [(id("shop"), alerts().remove(&AlertKind::AwsHealth).expect("one of AWS"))].into(),
    }
}

fn mail() -> Receiver {
    let (from, to) = ("mesh@example.com".to_owned(), vec!["oncall@example.com".to_owned()]);
    Receiver::Email { from, to, server: "smtp-server".to_owned() }
}

fn notification() -> AlertPayload {
    AlertPayload {
        service: id("shop"),
        subject: "shop is down and is not moved".to_owned(),
        message: "a freeze".to_owned(),
        key: "shop/blocked/4005".to_owned(),
        resolves: true,
        pages: true,
    }
}

pub fn actions() -> Vec<Action> {
    let instance = "shop-prod-postgres".to_owned();
    let groups = |purpose| {
        Action::Resource(ResourceStep::Rds(RdsStep::SetSecurityGroups {
            instance: "shop-prod-postgres".to_owned(),
            security_groups: set(["sg-1".to_owned(), "sg-2".to_owned()]),
            purpose,
        }))
    };
    let verify = |body: Option<&str>| Action::HttpVerify {
        url: "http://api.shop.example.com/".to_owned(),
        expect_status: 200,
        body_contains: body.map(str::to_owned),
        consecutive: 3,
    };
    let (zone_id, record) = ("Z1".to_owned(), "api.shop.example.com".to_owned());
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
            region: id("us-east-1"),
            url: "http://192.0.2.7:9184/v1/traffic/shop/us-east-1".to_owned(),
            passes: true,
        })),
        Action::Resource(ResourceStep::Dns(DnsStep::Route53SetUp {
            zone_id: zone_id.clone(),
            record: record.clone(),
            sets: record_sets(),
            health_check_steps: BTreeMap::from([("us-east-1".to_owned(), id("health-check-us-east-1"))]),
        })),
        Action::Resource(ResourceStep::Dns(DnsStep::HealthRoutingCheck {
            zone_id: zone_id.clone(),
            record: record.clone(),
            sets: record_sets(),
        })),
        Action::Resource(ResourceStep::Dns(DnsStep::HealthRoutingSwitch { zone_id, record, sets: record_sets() })),
        verify(Some("us-west-2")),
        verify(None),
        Action::Notify { receiver: mail(), alert: notification() },
        Action::SnsNotify {
            topic_arn: "arn:aws:sns:us-west-2:1:oncall".to_owned(),
            subject: "shop moved".to_owned(),
            message: "to us-west-2".to_owned(),
            possible_repeat: false,
        },
        Action::Resource(ResourceStep::Rds(RdsStep::CheckReplica {
            instance: "shop-prod-postgres-replica".to_owned(),
            source_instance: "shop-prod-postgres".to_owned(),
            source_region: region("us-east-1"),
            fence_security_group: "sg-closed".to_owned(),
            standalone_ok: true,
        })),
    ]
    .into_iter()
    .chain(postgres_actions())
    .collect()
}

fn server(name: &str, with_files: bool) -> PostgresInstance {
    PostgresInstance {
        host: format!("pg.{name}.example.com"),
        port: 5433,
        database: "orders".to_owned(),
        user: "mesh".to_owned(),
        password_file: with_files.then(|| "password".to_owned()),
        ca_file: with_files.then(|| "ca.pem".to_owned()),
        data_directory: with_files.then(|| "/var/lib/postgresql/15/main".to_owned()),
        fence: None,
        patroni: None,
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
            peers: Vec::new(),
        })),
        Action::Resource(ResourceStep::Postgresql(PostgresStep::Unfence { instance: instance.clone() })),
        Action::Resource(ResourceStep::Postgresql(PostgresStep::AwaitCaughtUp { instance: instance.clone() })),
        Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote {
            instance: instance.clone(),
            standbys: Vec::new(),
        })),
        Action::Resource(ResourceStep::Postgresql(PostgresStep::Rejoin { instance, source })),
    ]
}

/// Not among [`actions`], which the golden files of plans and journals hold.
/// Names that are not in Route 53.
pub fn dns_actions() -> Vec<Action> {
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
    let (instance, snapshot) = ("shop".to_owned(), "shop-retained-g6".to_owned());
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
pub fn reprotect_actions() -> Vec<Action> {
    let text = str::to_owned;
    let former = || FormerInstance {
        instance: text("shop"),
        retained_name: text("shop-retained-g1"),
        fence_security_group: text("sg-closed"),
        security_groups: [text("sg-a"), text("sg-b")].into(),
        source_instance: text("shop-replica"),
        source_region: region("us-west-2"),
        instances: [(region("us-east-1"), text("shop")), (region("us-west-2"), text("shop-replica"))].into(),
        placement: ReplicaPlacement {
            subnet_group: Some(text("shop-private")),
            kms_key: Some(text("key-1")),
            parameter_group: Some(text("shop-postgres15")),
        },
    };
    vec![
        Action::Resource(ResourceStep::Rds(RdsStep::CheckFormer { former: former() })),
        Action::Resource(ResourceStep::Rds(RdsStep::Rename { former: former() })),
        Action::Resource(ResourceStep::Rds(RdsStep::CreateReplica { former: former() })),
        Action::Resource(ResourceStep::Rds(RdsStep::SetParameterGroup { former: former() })),
        Action::Resource(ResourceStep::Rds(RdsStep::AwaitLag { instance: text("shop"), lag_max: ms(999) })),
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
        Action::AwaitDnsPropagation { names: [(text("api.example.com"), record_sets())].into() },
        Action::AwaitClientDrain {
            from: region("us-east-1"),
            balancers: set([text("shop-1.us-east-1.elb.amazonaws.com")]),
            percent: 99,
        },
    ]
}

/// Not among [`actions`], either.
pub fn gateway_actions() -> Vec<Action> {
    let (api, stage) = ("a1b2c3d4e5".to_owned(), "$default".to_owned());
    let limits = Throttle { rate: 1001, burst: 502 };
    vec![
        Action::Resource(ResourceStep::ApiGateway(StageStep::Check { api: api.clone(), stage: stage.clone() })),
        Action::Resource(ResourceStep::ApiGateway(StageStep::Fence { api: api.clone(), stage: stage.clone() })),
        Action::Resource(ResourceStep::ApiGateway(StageStep::Unfence { api, stage, limits })),
    ]
}

/// Not in [`fencing`], which the golden file of manifests holds.
pub fn throttle() -> Fence {
    let stage = |api: &str| ApiStage {
        api: api.to_owned(),
        stage: "prod".to_owned(),
        limits: Throttle { rate: 1001, burst: 502 },
    };
    let stages = BTreeMap::from([(region("us-east-1"), stage("aeast")), (region("us-west-2"), stage("awest"))]);
    Fence::ApiGatewayThrottle { name: "web".to_owned(), stages }
}

fn retry() -> RetryPolicy {
    RetryPolicy { attempts_max: 5, backoff_min: ms(101), backoff_max: ms(10_102) }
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
        service: id("shop"),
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
    let with_signal = lag("CloudWatch's ReplicaLag of database", at(79));
    vec![PredictedLoss::Nothing, lag("", Timestamp::default()), PredictedLoss::Unknown, with_signal]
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
        key: "shop-g7/step-0".to_owned(),
        generation: Generation(7),
        agent: id("use1-a"),
        opened_at: at(1_000 + seq),
        finished_at: outcome.as_ref().map(|_| at(2_000 + seq)),
        outcome,
    };
    let open = intent(99, None);
    outcomes().into_iter().zip(20..).map(|(outcome, seq)| intent(seq, Some(outcome))).chain([open]).collect()
}

pub fn works() -> Vec<StepExecution> {
    let reason = || "why".to_owned();
    let states = [
        ExecutionState::Waiting,
        ExecutionState::Open,
        ExecutionState::Backoff { until: at(5_000), reason: reason() },
        ExecutionState::Done,
        ExecutionState::Skipped { reason: reason() },
        ExecutionState::Failed { reason: reason() },
    ];
    let stall = stalls().pop();
    let work = |state| StepExecution {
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
    states.into_iter().map(work).chain([StepExecution::default()]).collect()
}

pub fn run_states() -> Vec<RunState> {
    let reason = || "why".to_owned();
    vec![
        RunState::Running,
        RunState::RollingBack,
        RunState::Blocked { reason: reason(), need: RequiredAction::LossApproval { region: region("us-east-1") } },
        RunState::Blocked { reason: reason(), need: RequiredAction::Decision { step: id("step-0") } },
        RunState::Blocked { reason: reason(), need: RequiredAction::Approval { step: id("step-0"), people: 2 } },
        RunState::Done,
        RunState::Compensated,
        RunState::Refused { reason: reason() },
    ]
}

pub fn approval() -> Approval {
    Approval {
        key: id("ada-1"),
        subject: "accept-loss shop-g7".to_owned(),
        expires_at: at(900_000),
        signature: (0..64).collect(),
        at: at(800_000),
    }
}

pub fn run() -> Run {
    let plan = plan();
    let steps = plan.steps.iter().zip(works().into_iter().cycle()).map(|(step, forward)| {
        let undo =
            step.undo.as_ref().map(|_| StepExecution { state: ExecutionState::Open, ..StepExecution::default() });
        (step.id.clone(), StepRun { forward, undo })
    });
    Run {
        id: id("shop-g7"),
        plan_hash: mesh_proto::plan_hash(&plan),
        requested_by: "spiffe://demo/region/us-east-1/operator/ada".to_owned(),
        started_at: at(1_700_000_000_001),
        state: run_states().remove(2),
        paused: Some(Pause { by: "spiffe://demo/region/us-east-1/operator/bob".to_owned(), at: at(1_700_000_000_002) }),
        rollback: Some(Rollback {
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
        cause: RunCause::Automatic { evaluation: Box::new(evaluation()) },
        loss: PredictedLoss::Unknown,
        measured_loss: measured_losses().pop(),
        promotion_approval: Some(PromotionApproval { keys: vec![id("ada-1")], at: at(1_700_000_000_005) }),
        overrides: set(["order".to_owned(), "fresh".to_owned()]),
        former_targets: BTreeMap::new(),
        plan,
    }
}

/// Its first target was lost.
pub fn retargeted_run() -> Run {
    Run { former_targets: BTreeMap::from([(region("eu-west-1"), "it is down".to_owned())]), ..run() }
}

/// Asked for by a person who knew of the freeze.
pub fn freeze_override_run() -> Run {
    Run { cause: RunCause::OverrideFreeze { reason: "the region burns".to_owned() }, ..run() }
}

pub fn runs() -> Vec<Run> {
    let bare = Run {
        paused: None,
        rollback: None,
        approvals: Vec::new(),
        steps: BTreeMap::new(),
        timeline: Vec::new(),
        ended_at: None,
        ..run()
    };
    run_states().into_iter().map(|state| Run { state, ..run() }).chain([bare]).collect()
}

/// With every way in which somebody is notified.
pub fn alerts() -> Alerts {
    let (agent, topic) = (id("usw2-a"), "arn:aws:sns:us-west-2:123456789012:oncall".to_owned());
    let deliveries = [
        ("a", DeliveryState::Due),
        (
            "b",
            DeliveryState::Assigned {
                agent,
                seq: IntentSeq(21),
                topic: topic.clone(),
                at: at(4_006),
                first_assigned_at: Some(at(4_001)),
            },
        ),
        (
            "c",
            DeliveryState::Published {
                agent: id("usw2-b"),
                topic: topic.clone(),
                rejected: vec!["bob@example.com".to_owned()],
            },
        ),
        ("d", DeliveryState::Refused { reason: "denied".to_owned() }),
        ("e", DeliveryState::Failed { reason: "no answer".to_owned() }),
    ];
    let alert = Alert {
        at: at(4_005),
        subject: "shop-g7".to_owned(),
        to: region("us-west-2"),
        text: "it would move".to_owned(),
        deliveries: deliveries.into_iter().map(|(step, delivery)| (id(step), delivery)).collect(),
        refused: set([RefusedAttempt { round: 2, step: id("d"), agent: id("usw2-b"), topic: Some(topic) }]),
        unknown_deliveries: set([id("e")]),
        resolved_at: None,
        acknowledged_by: Some("ann".to_owned()),
        pages: false,
    };
    let bare =
        Alert { deliveries: BTreeMap::new(), refused: BTreeSet::new(), resolved_at: Some(at(4_007)), ..alert.clone() };
    // The golden files predate these kinds. `alert_conditions` covers them.
    let is_golden = |kind: &AlertKind| !matches!(kind, AlertKind::CommitsBlocked | AlertKind::NotSynchronous);
    let all = AlertKind::ALL.into_iter().filter(is_golden).map(|kind| (kind, bare.clone()));
    all.chain([(AlertKind::FailoverBlocked, alert)]).collect()
}

pub fn stalls() -> Vec<Stall> {
    let stall = |kind| Stall { kind, reason: "PENDING".to_owned(), since: at(4_008) };
    vec![stall(StallKind::Unanswered), stall(StallKind::Pending)]
}

pub fn alert_conditions() -> Vec<AlertCondition> {
    let condition = |kind| AlertCondition {
        kind,
        service: id("shop"),
        subject: "shop-g7".to_owned(),
        to: region("us-west-2"),
        since: at(4_005),
        text: "it waits".to_owned(),
        remediations: vec![Remediation::new("Go on", "meshctl run retry shop-g7")],
    };
    AlertKind::ALL.into_iter().map(condition).collect()
}

pub fn readiness_states() -> Vec<ServiceReadiness> {
    let not_ready =
        |cause| ServiceReadiness::NotReady { to: region("us-west-2"), cause, text: "it has no replica".to_owned() };
    let mut all: Vec<ServiceReadiness> = readiness::NotReadyCause::ALL.into_iter().map(not_ready).collect();
    all.push(ServiceReadiness::Ready { standby: region("us-west-2") });
    all.push(ServiceReadiness::Unknown { text: "throttled".to_owned() });
    all
}

pub fn waits() -> Vec<WaitingStep> {
    let wait = |on_timeout| WaitingStep {
        step: id("step-0"),
        direction: Direction::Undo,
        reason: "us-east-1 does not answer".to_owned(),
        since: at(4_005),
        until: Some(at(4_009)),
        on_timeout,
    };
    [TimeoutAction::Continue, TimeoutAction::NeedsLossApproval { people: 2 }, TimeoutAction::NeedsDecision]
        .into_iter()
        .map(wait)
        .collect()
}

pub fn service() -> Service {
    let authority = |generation, state| Authority { generation: Generation(generation), state };
    let mut authorities =
        by_region(authority(5, AuthorityState::Fenced { run: id("shop-g6") }), authority(6, AuthorityState::Granted));
    let keys: Vec<KeyId> = vec![id("ada-1"), id("bob-1")];
    let loss_approval = AuthorityState::AssumedFenced { run: id("shop-g4"), keys };
    authorities.insert(region("eu-west-1"), authority(3, loss_approval));
    authorities.insert(region("eu-west-2"), authority(2, AuthorityState::Revoking { next_generation: Generation(9) }));
    for (name, proof) in ["eu-central-1", "eu-north-1", "eu-south-1"].into_iter().zip(proofs()) {
        authorities.insert(region(name), authority(1, AuthorityState::Proven { run: id("shop-g2"), proof }));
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
        current_run: Some(id("shop-g7")),
        procedure: None,
        workflows: Default::default(),
        fence_runs: BTreeMap::from([(
            region("us-east-1"),
            FenceRun { run: id("shop-g6-fence"), since: at(3_000), is_refence: false },
        )]),
        lost_writes: vec![lost_writes(None), lost_writes(Some("entered again"))],
        unconfirmed: true,
        missing_reports: None,
        writer_designated: true,
        newer_generation: Some(NewerGeneration {
            agent: id("use1-a"),
            generation: Generation(9),
            local_generation: Generation(7),
        }),
        open_calls: vec![OpenCall {
            resource: "rds/us-east-1/shop-prod-postgres".to_owned(),
            generation: Generation(6),
            until: at(4_002),
        }],
        enabled: false,
        last_automatic_at: Some(at(4_003)),
        acknowledged_at: Some(at(4_004)),
        freeze: Some(freeze()),
        scheduled: Some(ScheduledMove {
            run: id("shop-w7"),
            to: region("us-west-2"),
            at: at(4_005),
            by: "spiffe://demo/region/us-east-1/operator/ann".to_owned(),
            missed: Some("us-east-1 is down".to_owned()),
        }),
        alerts: alerts(),
        shares: shares(),
        rollout: Some(rollout()),
        drills: Vec::new(),
        ttls: TtlState { short: true, unwritten: true },
        lease_peers: vec![LeasePeers { version: 4, members: set([id("use1-a"), id("usw2-a")]) }],
        merged_lease_peers: Some(MergedLeasePeers {
            version: 3,
            members: set([id("use1-b"), id("usw2-a")]),
            common: set([id("usw2-a")]),
            peers_unknown: false,
        }),
        longest_lease: ms(17_000),
        unreplicated: Default::default(),
        rejoined: Default::default(),
        synchronous_standby: None,
    }
}

fn rollout() -> Rollout {
    Rollout {
        run: id("shop-w8"),
        blocked: true,
        name: "lambda".to_owned(),
        by: "ada".to_owned(),
        started_at: at(5_001),
        before: Shares::all_to("us-east-1"),
        stage: 1,
        phase: RolloutPhase::Failing,
        since: at(5_002),
        soak: SoakTimer::default(),
        paused: Some(Pause { by: "ada".to_owned(), at: at(5_003) }),
        note: "error-rate: 1.3 is above 1".to_owned(),
    }
}

fn lost_writes(note: Option<&str>) -> LostWrites {
    LostWrites {
        run: id("shop-g6"),
        region: region("us-east-1"),
        replicated_through: note.map(|_| at(3_001)),
        fenced_at: Some(at(3_002)),
        bytes: note.map(|_| 3_003),
        copies: vec!["snapshot shop-retained-g6 in us-east-1".to_owned()],
        data_directories: Vec::new(),
        resolution: note.map(|note| LostWritesResolution {
            by: "ada".to_owned(),
            at: at(3_004),
            note: note.to_owned(),
        }),
    }
}

pub fn evaluation() -> EvaluationRecord {
    let observation = |observer: &str, result| ObserverReport {
        observer: id(observer),
        region: region("us-west-2"),
        subject: "api".to_owned(),
        result,
        has_vote: true,
        reason: "fresh".to_owned(),
    };
    let health = |health, pattern| RegionHealth {
        health,
        pattern,
        since: Some(at(5_001)),
        quorum: Quorum { needed: 3, fresh: 4, failing: 3, regions_failing: 2, regions_needed: 2 },
        observers_missing: None,
        reports: vec![
            observation("usw2-a", ObservedResult::Passing),
            observation("usw2-b", ObservedResult::Failing { since: at(5_000), reason: "refused".to_owned() }),
            observation("euc1-a", ObservedResult::Unknown { reason: "no answer".to_owned() }),
        ],
        missing: vec!["one more region".to_owned()],
    };
    let rule = |rule: &str, state| RuleRecord { rule: rule.to_owned(), state, text: "as measured".to_owned() };
    EvaluationRecord {
        service: id("shop"),
        at: at(5_100),
        regions: by_region(
            health(HealthStatus::Down, FailurePattern::Outage),
            RegionHealth { since: None, ..health(HealthStatus::Healthy, FailurePattern::Healthy) },
        ),
        rules: vec![
            rule("health", RuleState::Passed),
            rule("freeze", RuleState::Blocking),
            rule("rpo", RuleState::Missing),
            rule("order", RuleState::NotApplicable),
        ],
        conclusion: Conclusion::Failover { to: region("us-west-2"), mode: AutomaticMode::Full },
        next_evaluation_at: Some(at(6_000)),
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
        MeasuredLoss::Nothing { basis: "caught up".to_owned() },
        MeasuredLoss::Time { lost: ms(1_250), source: source() },
        MeasuredLoss::Unknown { reason: "nobody counted".to_owned() },
        MeasuredLoss::After {
            replicated_through: at(80),
            outage: Some(at(81)),
            fenced_at: Some(at(82)),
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

pub fn proofs() -> Vec<FenceProof> {
    let agents = BTreeSet::from([id("use1-a"), id("use1-b")]);
    vec![
        FenceProof::Fenced { agents: agents.clone() },
        FenceProof::LeaseExpired { waited: Duration::from_millis(5_600), promises: agents },
        FenceProof::Accepted,
        FenceProof::Synchronous,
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
            fence_runs: BTreeMap::new(),
            lost_writes: Vec::new(),
            unconfirmed: false,
            missing_reports: None,
            writer_designated: false,
            newer_generation: None,
            open_calls: Vec::new(),
            enabled: true,
            last_automatic_at: None,
            acknowledged_at: None,
            freeze: None,
            alerts: Alerts::new(),
            lease_peers: Vec::new(),
            merged_lease_peers: Some(MergedLeasePeers::unknown(5)),
            longest_lease: LEASE_DEFAULT,
            unreplicated: Default::default(),
            rejoined: Default::default(),
            synchronous_standby: Some(region("us-west-2")),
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

pub fn holder() -> Principal {
    Principal::with_role(AccessRole::Agent, "use1-a")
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
        Reading::Items { from: region("us-east-1"), source_count: 120, target_count: 118 },
        Reading::Fence { state: mesh_core::health::signal::FenceState::Partial, unfenced_for: ms(15) },
        Reading::Drift { reason: "it answers us-east-1".to_owned(), points_to: Some(region("us-east-1")) },
    ];
    let signal = |reading| Signal {
        observer: id::<AgentId>("usw2-a"),
        observer_region: region("us-west-2"),
        service: id::<ServiceId>("shop"),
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
        service: id("shop"),
        run: id("shop-g7"),
        step: id("step-1"),
        direction: if i % 2 == 0 { Direction::Forward } else { Direction::Undo },
        token: Token { generation: Generation(7), intent: IntentSeq(21) },
        key: "shop-g7/step-1".to_owned(),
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
    let run: RunId = id("shop-g7");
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
        (
            "record-newer-generation",
            Command::RecordNewerGeneration { service: id("shop"), agent: id("use1-a"), generation: Generation(9) },
        ),
        (
            "record-missing-reports",
            Command::RecordMissingReports { service: id("shop"), agents: [id("usw2-a")].into() },
        ),
        (
            "accept-writer",
            Command::AcceptWriter {
                service: id("shop"),
                writer: id("us-west-2"),
                approvals: vec![approval()],
                by: by.clone(),
            },
        ),
        ("revoke-others", Command::RevokeOthers { service: id("shop"), next_generation: Generation(9) }),
        (
            "confirm-writer",
            Command::ConfirmWriter {
                service: id("shop"),
                fence_proofs: ["eu-central-1", "eu-north-1"].map(region).into_iter().zip(proofs()).collect(),
                fence_plans: vec![plan()],
            },
        ),
        ("forget-journal", Command::ForgetJournal { agent: id("use1-a"), by: by.clone() }),
        ("deny-identity", Command::DenyIdentity { principal: holder(), reason: "stolen".to_owned(), by: by.clone() }),
        ("record-coordinator", Command::RecordCoordinator { id: 4, name: "coordinator-4".to_owned() }),
        ("retire-coordinator", Command::RetireCoordinator { id: 4, by: by.clone() }),
        (
            "start-run",
            Command::StartRun {
                plan: Box::new(plan()),
                plan_hash: mesh_proto::plan_hash(&plan()),
                by: by.clone(),
                cause: RunCause::Automatic { evaluation: Box::new(evaluation()) },
                loss: Some(losses().remove(1)),
                safety: evaluation().rules,
                approvals: vec![approval()],
                parent: Some("shop-w1".parse().expect("a name")),
            },
        ),
        (
            "change-target",
            Command::ChangeTarget {
                run: run.clone(),
                plan: Box::new(plan()),
                plan_hash: mesh_proto::plan_hash(&plan()),
                safety: evaluation().rules,
                reason: "us-west-2 is down".to_owned(),
            },
        ),
        ("open-intent", Command::OpenIntent { run: run.clone(), step: step.clone(), direction, agent: id("use1-a") }),
        (
            "finish-intent",
            Command::FinishIntent { run: run.clone(), step: step.clone(), direction, seq: IntentSeq(21), outcome },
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
            "prove-fenced",
            Command::ProveFenced {
                run: run.clone(),
                region: region("us-east-1"),
                proof: FenceProof::LeaseExpired { waited: ms(16_000), promises: set([id("usw2-a")]) },
            },
        ),
        ("set-lease-peers", Command::SetLeasePeers { service: id("shop"), members: set([id("use1-a"), id("usw2-a")]) }),
        ("retire-lease-peers", Command::RetireLeasePeers { service: id("shop"), version: 4 }),
        ("record-address", Command::RecordAddress { agent: id("use1-a"), address: Some("10.0.0.4:7010".to_owned()) }),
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
                service: Some(id("shop")),
                until: at(9_000),
                by: by.clone(),
                reason: "a migration".to_owned(),
            },
        ),
        ("unfreeze", Command::Unfreeze { service: None, by: by.clone() }),
        ("acknowledge", Command::Acknowledge { service: id("shop"), by: by.clone() }),
        ("record-overdue-drill", Command::RecordOverdueDrill { service: id("shop") }),
        (
            "record-gates",
            Command::RecordGates {
                run: id("shop-g7"),
                step: id("watch"),
                result: GateResult::Unobserved,
                detail: "errors: no data".to_owned(),
            },
        ),
        (
            "raise-alert",
            Command::RaiseAlert {
                service: id("shop"),
                kind: AlertKind::Outage,
                subjects: set(["us-east-1".to_owned()]),
                to: region("us-west-2"),
                text: "clients fail".to_owned(),
            },
        ),
        ("set-ttls", Command::SetTtls { service: id("shop"), short: true }),
        (
            "record-failover-needed",
            Command::RecordFailoverNeeded {
                service: id("shop"),
                to: region("us-west-2"),
                text: "it would move".to_owned(),
            },
        ),
        (
            "record-not-ready",
            Command::RecordNotReady {
                service: id("shop"),
                to: region("us-west-2"),
                since: at(11),
                cause: readiness::NotReadyCause::Replica,
                text: "it has no replica".to_owned(),
            },
        ),
        (
            "record-drift",
            Command::RecordDrift {
                service: id("shop"),
                kind: AlertKind::SecondWriter,
                region: region("us-east-1"),
                phase: mesh_core::state::alert::DriftPhase::Correcting,
                text: "two databases accept writes".to_owned(),
            },
        ),
        (
            "refence",
            Command::Refence {
                service: id("shop"),
                region: region("us-east-1"),
                generation: Generation(7),
                steps: [id("rds-fence-database")].into(),
            },
        ),
        ("resolve-alert", Command::ResolveAlert { service: id("shop"), kind: AlertKind::FailoverBlocked }),
        (
            "record-stall",
            Command::RecordStall {
                run: id("shop-g7"),
                step: id("step-0"),
                direction: Direction::Forward,
                seq: IntentSeq(99),
                stall: stalls().pop(),
            },
        ),
        (
            "assign-notification",
            Command::AssignNotification {
                service: id("shop"),
                kind: AlertKind::Decision,
                event: Some("c-1".to_owned()),
                step: id("sns-notify-oncall"),
                at: at(4_005),
                topic: "arn:aws:sns:us-west-2:123456789012:oncall".to_owned(),
                agent: id("usw2-a"),
            },
        ),
        (
            "record-aws-event",
            Command::RecordAwsEvent {
                id: "c-1".to_owned(),
                region: region("us-west-2"),
                details: aws_event().details,
                sent_by: Some(DirectDelivery { missed_all: true, ..DirectDelivery::complete("usw2-a") }),
                assignments: vec![mesh_core::state::aws_event::NotificationAssignment {
                    service: id("shop"),
                    step: id("notify-chat"),
                    topic: "chat (slack)".to_owned(),
                    agent: id("usw2-a"),
                }],
            },
        ),
        ("test-notifications", Command::TestNotifications { service: id("shop"), by: by.clone() }),
        ("acknowledge-notifications", Command::AcknowledgeNotifications { service: id("shop"), by: by.clone() }),
        (
            "record-certificate-expiry",
            Command::RecordCertificateExpiry { until: Some(at(12)), components: vec!["agent usw2-a".to_owned()] },
        ),
        (
            "finish-notification",
            Command::FinishNotification {
                service: id("shop"),
                seq: IntentSeq(22),
                outcome: DeliveryState::Failed { reason: "denied".to_owned() },
            },
        ),
        (
            "resolve-lost-writes",
            Command::ResolveLostWrites { run: run.clone(), note: "entered again".to_owned(), by: by.clone() },
        ),
        ("record-divergence", Command::RecordDivergence { diverged: [2, 3].into(), no_majority: true }),
        ("raise-cluster-version", Command::RaiseClusterVersion { cluster_version: 3 }),
        ("record-loss", Command::RecordLoss { run: run.clone(), loss: losses().remove(1) }),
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
        ("remove-service", Command::RemoveService { service: id("shop"), by: by.clone() }),
        (
            "set-enabled",
            Command::SetEnabled { service: id("shop"), enabled: true, writer: Some(id("us-west-2")), by: by.clone() },
        ),
        (
            "erase",
            Command::Erase {
                records: [4711, 4802].into(),
                runs: [id("shop-g7")].into(),
                approvals: approvals.clone(),
                by: by.clone(),
            },
        ),
        ("record-membership", Command::RecordMembership { text: "promote 4".to_owned(), approvals, by }),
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
    let started = |existing| Reply::RunStarted { run: id("shop-g7"), existing };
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

pub fn diagnostics_requests() -> Vec<diagnostics::DiagnosticRequest> {
    let check = |scope, include_dns, enabled, probe| {
        let manifest = manifest();
        diagnostics::DiagnosticRequest::Diagnose(Box::new(DiagnoseParams {
            manifest,
            active: region("us-east-1"),
            scope,
            include_dns,
            enabled,
            probe,
        }))
    };
    vec![
        diagnostics::DiagnosticRequest::Discover { include_dns: true, service: "shop".to_owned() },
        diagnostics::DiagnosticRequest::Discover { include_dns: false, service: String::new() },
        check(DiagnosticScope::Agent, true, false, false),
        check(DiagnosticScope::Region, false, true, false),
        check(DiagnosticScope::Region, false, false, true),
        diagnostics::DiagnosticRequest::Measure(Box::new(MeasureParams { manifest: manifest(), shares: shares() })),
    ]
}

pub fn findings() -> Vec<Diagnostic> {
    let finding = |level: DiagnosticLevel| Diagnostic {
        level,
        subject: format!("subject of {}", level.as_str()),
        text: "text".to_owned(),
        remediation: "remediation".to_owned(),
        is_dns_drift: level == DiagnosticLevel::Problem,
    };
    DiagnosticLevel::ALL.into_iter().map(finding).collect()
}

pub fn inventory() -> Inventory {
    let text = str::to_owned;
    Inventory {
        account: text("123456789012"),
        databases: ResourceListing::partial(
            vec![
                DiscoveredDatabase {
                    instance: text("primary"),
                    arn: text("arn:aws:rds:us-east-1:1:db:primary"),
                    engine: text("postgres"),
                    db_cluster: Some(text("orders")),
                    tags: [(text("service"), text("shop"))].into(),
                    status: text("available"),
                    source: None,
                    security_groups: vec![text("sg-1"), text("sg-2")],
                    endpoint: Some(text("primary.example.com:5432")),
                    backup_retention_days: 7,
                },
                DiscoveredDatabase {
                    instance: text("replica"),
                    source: Some(text("arn")),
                    ..DiscoveredDatabase::default()
                },
            ],
            findings()[0].clone(),
        ),
        clusters: ResourceListing::complete(vec![DiscoveredCluster {
            name: text("east"),
            status: text("ACTIVE"),
            node_groups: ResourceListing::complete(vec![NodeGroup {
                name: text("nodes"),
                status: text("ACTIVE"),
                min: 1,
                max: 20,
                desired: 8,
            }]),
            namespaces: ResourceListing::partial(
                [(text("shop"), [(text("api"), 4)].into())].into(),
                findings()[1].clone(),
            ),
        }]),
        topics: ResourceListing::complete(vec![text("arn:aws:sns:us-east-1:1:oncall")]),
        zones: ResourceListing::complete(vec![Zone {
            id: text("Z1"),
            name: text("example.com"),
            private: true,
            names: ResourceListing::partial(
                vec![ZoneName {
                    record: text("api.example.com"),
                    sets: record_sets(),
                    unsupported: vec![text("latency routing")],
                }],
                findings()[2].clone(),
            ),
        }]),
        resources: kinds::discovered_resources(),
        gaps: findings(),
    }
}

pub fn diagnostics_responses() -> Vec<DiagnosticResponse> {
    vec![
        DiagnosticResponse::Inventory(Box::new(inventory())),
        DiagnosticResponse::Inventory(Box::default()),
        DiagnosticResponse::Diagnostics(findings()),
        DiagnosticResponse::Diagnostics(Vec::new()),
    ]
}

/// The steps of the `demote` fence, Patroni and PgBouncer.
pub fn postgres_host_actions() -> Vec<Action> {
    let (west, ca_file) = (RegionId::new("us-west-2").expect("a name"), Some("ca.pem".to_owned()));
    let patroni = Patroni {
        other_members: vec!["pg2".to_owned()],
        port: 8009,
        auth_file: Some("auth".to_owned()),
        ca_file: ca_file.clone(),
    };
    let instance =
        PostgresInstance { fence: Some(FenceMethod::Demote), patroni: Some(Box::new(patroni)), ..server("east", true) };
    let source = PostgresInstance { fence: Some(FenceMethod::ConnectionLimit), ..server("west", false) };
    let pool = PgBouncer {
        region: west.clone(),
        host: "pool".to_owned(),
        port: 6433,
        user: "mesh".to_owned(),
        password_file: Some("password".to_owned()),
        ca_file,
        databases: vec!["orders".to_owned()],
        config_file: "/etc/databases.ini".to_owned(),
        drain_timeout: ms(4_001),
    };
    let on_pool = |action| PostgresStep::Pool { pool: pool.clone(), action };
    let steps = [
        on_pool(PoolAction::Check { host: "old".to_owned(), port: 5433 }),
        on_pool(PoolAction::Pause),
        on_pool(PoolAction::Repoint { host: "new".to_owned(), port: 5434, kill: true }),
        on_pool(PoolAction::Resume),
        PostgresStep::CheckHost { instance: instance.clone() },
        PostgresStep::Checkpoint { instance: instance.clone() },
        PostgresStep::Promote { instance: instance.clone(), standbys: vec![west] },
        PostgresStep::CheckReplica { instance, source, promoted_ok: false, peers: vec![server("north", false)] },
    ];
    steps.into_iter().map(|step| Action::Resource(ResourceStep::Postgresql(step))).collect()
}
