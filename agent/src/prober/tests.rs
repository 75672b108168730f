use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use async_trait::async_trait;
use mesh_core::kinds::ResourceSpec;
use mesh_core::kinds::dynamodb::DynamodbGlobalTable;
use mesh_core::kinds::postgres::{PostgresInstance, Postgresql};
use mesh_core::kinds::rds::{Rds, RdsInstance};
use mesh_core::manifest::{
    Check, Manifest, Objectives, Policy, Probe, RegionRole, Resource, RuleScope, SafetyRule, Vantage, WriterMode,
};
use mesh_core::model::ids::ServiceId;
use mesh_core::model::time::Timestamp;
use mesh_provider_api::probe::{self, ProbeResult};
use mesh_provider_api::{Lag, Replica};

use super::*;
use crate::fixtures::sim::SimClock;

mod schedule;

/// Steps of time that a test waits for a condition: far more than any needs.
const STEPS_MAX: u32 = 20_000;

/// Lag is reported once; no URL probe succeeds.
#[derive(Default)]
struct ScriptedProbes {
    lags: Mutex<Vec<(Duration, Timestamp)>>,
    lag_requests: Mutex<u32>,
    urls: Mutex<BTreeSet<String>>,
    /// Counts, the last one first; then none can be made.
    items: Mutex<Vec<(u64, u64)>>,
    count_requests: Mutex<u32>,
}

#[async_trait]
impl Probes for ScriptedProbes {
    async fn probe(&self, request: &probe::ProbeRequest, _: &RegionId, _: Duration) -> ProbeResult {
        self.urls.lock().expect("no panic").insert(request.target());
        std::future::pending().await
    }

    async fn lag(&self, replica: &Replica, _: Duration) -> Result<Option<Lag>, String> {
        *self.lag_requests.lock().expect("no panic") += 1;
        let Replica { resource, region, .. } = replica;
        self.urls.lock().expect("no panic").insert(format!("lag of {region}"));
        let (lag, at) = self.lags.lock().expect("no panic").pop().ok_or("CloudWatch does not answer")?;
        Ok(Some(if matches!(resource, ResourceSpec::Postgresql(_)) {
            Lag::Current(lag)
        } else {
            Lag::Published(lag, at)
        }))
    }

    async fn count(&self, _: &Replica, _: Option<&str>) -> Result<(u64, u64), String> {
        *self.count_requests.lock().expect("no panic") += 1;
        self.items.lock().expect("no panic").pop().ok_or_else(|| "us-east-1 does not answer".to_owned())
    }
}

fn region(name: &str) -> RegionId {
    RegionId::new(name).expect("a region")
}

fn check(name: &str, probe: Probe) -> Check {
    let second = Duration::from_secs(1);
    Check {
        name: name.to_owned(),
        probe,
        interval: second,
        timeout: second,
        failure_threshold: 2,
        success_threshold: 1,
        critical: true,
        observe_only: false,
        from: Vantage::Both,
    }
}

fn http(path: &str) -> Probe {
    let urls = ["us-east-1", "us-west-2"].map(|name| (region(name), format!("http://{name}/{path}")));
    let urls = BTreeMap::from(urls);
    Probe::Http {
        urls,
        expect_status: 200,
        body_contains: None,
        latency_max: None,
        ca_file: None,
        host: None,
        server_name: None,
    }
}

fn watched(active: &str, path: &str) -> WatchedService {
    let instance = |name: &str| RdsInstance {
        instance: format!("db-{name}"),
        security_groups: BTreeSet::from(["sg-1".to_owned()]),
        fence_security_group: "sg-0".to_owned(),
        placement: Default::default(),
    };
    let instances = ["us-east-1", "us-west-2"].map(|name| (region(name), instance(name)));
    let second = Duration::from_secs(1);
    let manifest = Manifest {
        service: ServiceId::new("shop").expect("a name"),
        description: String::new(),
        writer: WriterMode::Single,
        regions: BTreeMap::from([
            (region("us-east-1"), RegionRole::Primary),
            (region("us-west-2"), RegionRole::Standby),
        ]),
        standbys: BTreeMap::new(),
        depends_on: BTreeSet::new(),
        objectives: Objectives { rto: second, rpo: second, max_time_without_standby: None },
        checks: vec![check("health", http(path))],
        resources: vec![Resource {
            name: "database".to_owned(),
            kind: ResourceSpec::Rds(Rds { instances: BTreeMap::from(instances), backup_retention_days: 7 }),
        }],
        traffic: Vec::new(),
        verify: Vec::new(),
        notifications: Vec::new(),
        policy: Policy::default(),
        fence: Default::default(),
        steps: Vec::new(),
        procedures: Vec::new(),
        drills: None,
        migration: None,
        infrastructure: None,
        accepted_risks: Default::default(),
        safety: Vec::new(),
        standby_serves: Default::default(),
        clients: Default::default(),
        rollouts: Vec::new(),
    };
    WatchedService { manifest, active: region(active) }
}

struct Harness<P> {
    probes: Arc<P>,
    signal_cache: Arc<SignalCache>,
    probe_delay: Arc<ProbeDelay>,
    clock: Arc<SimClock>,
    watchlist: watch::Sender<Arc<Vec<WatchedService>>>,
    _prober_task: AbortOnDropHandle<()>,
}

fn start<P: Probes + 'static>(clock: Arc<SimClock>, probes: P, services: Vec<WatchedService>) -> Harness<P> {
    let (probes, signal_cache, probe_delay) =
        (Arc::new(probes), Arc::new(SignalCache::default()), Arc::new(ProbeDelay::default()));
    let (watchlist, watched) = watch::channel(Arc::new(services));
    let prober = Prober {
        observer: AgentId::new("usw2-a").expect("a name"),
        region: region("us-west-2"),
        probes: Arc::clone(&probes) as Arc<dyn Probes>,
        signal_cache: Arc::clone(&signal_cache),
        clock: Arc::clone(&clock) as Arc<dyn Clock>,
        probe_delay: Arc::clone(&probe_delay),
        seed: 7,
    };
    let prober_task = AbortOnDropHandle::new(tokio::spawn(prober.run(watched, CancellationToken::new())));
    Harness { probes, signal_cache, probe_delay, clock, watchlist, _prober_task: prober_task }
}

fn scripted(scripted: ScriptedProbes, services: Vec<WatchedService>) -> Harness<ScriptedProbes> {
    start(SimClock::new(), scripted, services)
}

impl<P> Harness<P> {
    async fn wait_for(&self, description: &str, mut condition: impl FnMut(&Self) -> bool) {
        for _ in 0..STEPS_MAX {
            if condition(self) {
                return;
            }
            self.clock.step(Duration::MAX).await;
        }
        panic!("never came: {description}");
    }

    fn readings(&self, subject: &str) -> BTreeMap<RegionId, Signal> {
        let signals = self.signal_cache.current().into_iter().filter(|signal| signal.subject == subject);
        signals.map(|signal| (signal.region.clone(), signal)).collect()
    }
}

#[tokio::test]
async fn a_probe_that_does_not_end_is_this_agents_own_error() {
    let harness = scripted(ScriptedProbes::default(), vec![watched("us-east-1", "health")]);
    let unknown =
        |signal: &Signal| matches!(&signal.reading, Reading::Unknown { reason } if reason.contains("did not finish"));
    harness
        .wait_for("both are unknown", |harness| {
            let readings = harness.readings("health");
            readings.len() == 2 && readings.values().all(unknown)
        })
        .await;
}

#[tokio::test]
async fn a_lag_that_cannot_be_read_does_not_hide_the_last_one() {
    let measured = (Duration::from_secs(3), Timestamp::from_millis(42));
    let lags = ScriptedProbes { lags: Mutex::new(vec![measured]), ..ScriptedProbes::default() };
    let harness = scripted(lags, vec![watched("us-east-1", "health")]);
    harness.wait_for("later attempts", |harness| *harness.probes.lag_requests.lock().expect("no panic") > 3).await;
    let signal = harness.readings("database").remove(&region("us-west-2")).expect("the first stands");
    assert_eq!((signal.reading, signal.at), (Reading::ReplicaLag { lag: measured.0 }, measured.1));
}

#[tokio::test]
async fn the_active_regions_database_has_no_lag_to_measure() {
    let harness = scripted(ScriptedProbes::default(), vec![watched("us-west-2", "health")]);
    harness.wait_for("other questions", |harness| harness.readings("health").len() == 2).await;
    assert_eq!(*harness.probes.lag_requests.lock().expect("no panic"), 0);
}

#[tokio::test]
async fn a_replica_of_postgresql_has_its_lag_measured_in_its_own_region() {
    let mut service = watched("us-east-1", "health");
    let instance = |name: &str| PostgresInstance {
        host: format!("{name}.example.com"),
        port: 5432,
        database: "postgres".to_owned(),
        user: "mesh".to_owned(),
        password_file: None,
        ca_file: None,
        data_directory: None,
        fence: None,
        patroni: None,
    };
    let instances = ["us-east-1", "us-west-2"].map(|name| (region(name), instance(name))).into();
    service.manifest.resources = vec![Resource {
        name: "database".to_owned(),
        kind: ResourceSpec::Postgresql(Postgresql { instances, ..Default::default() }),
    }];
    let lags = Mutex::new(vec![(Duration::from_millis(80), Timestamp::default())]);
    let harness = scripted(ScriptedProbes { lags, ..ScriptedProbes::default() }, vec![service]);
    harness.wait_for("a measurement", |harness| !harness.readings("database").is_empty()).await;
    let signal = harness.readings("database").remove(&region("us-west-2")).expect("of the replica here");
    assert_eq!(signal.reading, Reading::ReplicaLag { lag: Duration::from_millis(80) });
    let probed = harness.probes.urls.lock().expect("no panic").clone();
    assert!(probed.contains("lag of us-west-2") && !probed.contains("lag of us-east-1"), "{probed:?}");
}

#[tokio::test]
async fn the_active_region_measures_how_far_the_other_replicas_of_its_tables_are_behind() {
    let measured = (Duration::from_millis(800), Timestamp::from_millis(42));
    let mut service = watched("us-west-2", "health");
    let regions = ["us-east-1", "us-west-2"].map(region).into();
    let kind = ResourceSpec::DynamodbGlobalTable(DynamodbGlobalTable { table: "orders".to_owned(), regions });
    service.manifest.resources = vec![Resource { name: "analytics".to_owned(), kind }];
    let lags = ScriptedProbes { lags: Mutex::new(vec![measured]), ..ScriptedProbes::default() };
    let harness = scripted(lags, vec![service.clone()]);
    harness.wait_for("a measurement", |harness| !harness.readings("analytics").is_empty()).await;
    let signal = harness.readings("analytics").remove(&region("us-east-1")).expect("of the receiving region");
    assert_eq!((signal.reading, signal.at), (Reading::ReplicaLag { lag: measured.0 }, measured.1));
    assert_eq!(harness.readings("analytics").len(), 1, "and of no other");
    let probed = harness.probes.urls.lock().expect("no panic").clone();
    assert!(probed.contains("lag of us-east-1") && !probed.contains("lag of us-west-2"), "{probed:?}");

    service.active = region("us-east-1");
    harness.watchlist.send_replace(Arc::new(vec![service]));
    harness.wait_for("the standby is not asked", |harness| harness.readings("analytics").is_empty()).await;
}

#[tokio::test]
async fn a_changed_check_is_restarted_and_a_removed_one_stops() {
    let harness = scripted(ScriptedProbes::default(), vec![watched("us-east-1", "old")]);
    harness.wait_for("readings", |harness| harness.readings("health").len() == 2).await;
    harness.watchlist.send_replace(Arc::new(vec![watched("us-east-1", "new")]));
    let probed =
        |harness: &Harness<ScriptedProbes>, url: &str| harness.probes.urls.lock().expect("no panic").contains(url);
    harness.wait_for("the new URL", |harness| probed(harness, "http://us-west-2/new")).await;
    harness.watchlist.send_replace(Arc::default());
    harness.wait_for("silence", |harness| harness.readings("health").is_empty()).await;
}

#[test]
fn a_check_runs_only_from_its_configured_vantage() {
    let probed = |from: Vantage, local_region: &str| {
        let mut service = watched("us-east-1", "health");
        service.manifest.checks = vec![Check { from, ..check("health", http("health")) }];
        let specs = service.probe_specs(&region(local_region)).into_iter();
        specs.filter(|(subject, _)| subject.name == "health").map(|(subject, _)| subject.region).collect::<Vec<_>>()
    };
    let (east, west) = (region("us-east-1"), region("us-west-2"));
    for (from, local_region, expected) in [
        (Vantage::Own, "us-west-2", vec![west.clone()]),
        (Vantage::Others, "us-west-2", vec![east.clone()]),
        (Vantage::Both, "us-west-2", vec![east.clone(), west.clone()]),
        (Vantage::Own, "eu-central-1", vec![]),
        (Vantage::Others, "eu-central-1", vec![east, west]),
    ] {
        assert_eq!(probed(from, local_region), expected, "{from:?} asked in {local_region}");
    }
}

fn with_counted_table() -> WatchedService {
    let mut service = watched("us-east-1", "health");
    let regions = ["us-east-1", "us-west-2"].map(region).into();
    let kind = ResourceSpec::DynamodbGlobalTable(DynamodbGlobalTable { table: "orders".to_owned(), regions });
    service.manifest.resources = vec![Resource { name: "analytics".to_owned(), kind }];
    let rule = "items-equal(analytics)".parse().expect("a rule");
    service.manifest.safety = vec![SafetyRule { name: "same".to_owned(), scope: RuleScope::Service, rule }];
    service
}

#[tokio::test]
async fn a_table_is_counted_in_a_standby_and_the_last_count_is_kept_while_counting_fails() {
    let script = ScriptedProbes { items: Mutex::new(vec![(120, 118)]), ..ScriptedProbes::default() };
    let harness = scripted(script, vec![with_counted_table()]);
    harness.wait_for("later attempts", |harness| *harness.probes.count_requests.lock().expect("no panic") > 3).await;
    let signal = harness.readings("items/analytics").remove(&region("us-west-2")).expect("the first stands");
    assert_eq!(signal.reading, Reading::Items { from: region("us-east-1"), source_count: 120, target_count: 118 });

    let active_here = WatchedService { active: region("us-west-2"), ..with_counted_table() };
    harness.watchlist.send_replace(Arc::new(vec![active_here]));
    harness
        .wait_for("nothing is counted where it is active", |harness| harness.readings("items/analytics").is_empty())
        .await;
}

#[tokio::test]
async fn a_table_that_was_never_counted_reports_the_reason() {
    let harness = scripted(ScriptedProbes::default(), vec![with_counted_table()]);
    harness.wait_for("a reason", |harness| !harness.readings("items/analytics").is_empty()).await;
    let signal = harness.readings("items/analytics").remove(&region("us-west-2")).expect("of the replica here");
    assert_eq!(signal.reading, Reading::Unknown { reason: "us-east-1 does not answer".to_owned() });
}
