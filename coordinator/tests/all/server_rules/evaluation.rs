//! Observations lead to an evaluation and an evaluation to a run; operators can intervene.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::auth::AccessRole;
use mesh_core::manifest::{AutomaticMode, Check, Manifest, Probe, Vantage, WriterMode};
use mesh_core::model::ids::ServiceId;
use mesh_core::state::Command;
use mesh_core::state::run::RunCause;
use mesh_proto::v1;
use tonic::Code;
use v1::from_agent::Message as AgentMessage;
use v1::signal::Reading;

use super::harness::{FakeAgent, Harness, WAIT_TIMEOUT};
use crate::fixture::{EAST, WEST, region, shop};

pub const WITNESS: &str = "eu-central-1";
pub const SUSTAINED: Duration = Duration::from_secs(3);

/// Without a database, so that only the region's health can block a failover.
pub fn web(automatic: AutomaticMode) -> Manifest {
    let mut manifest = shop();
    manifest.service = ServiceId::new("web").expect("a name");
    (manifest.writer, manifest.resources) = (WriterMode::Multi, Vec::new());
    let urls = [EAST, WEST].map(|region_name| (region(region_name), format!("http://{region_name}.example.com/")));
    manifest.checks = vec![Check {
        name: "app".to_owned(),
        probe: Probe::Http {
            urls: BTreeMap::from(urls),
            expect_status: 200,
            body_contains: None,
            latency_max: None,
            ca_file: None,
            host: None,
            server_name: None,
        },
        interval: Duration::from_secs(1),
        timeout: Duration::from_secs(1),
        failure_threshold: 2,
        success_threshold: 2,
        critical: true,
        observe_only: false,
        from: Vantage::Both,
    }];
    (manifest.policy.automatic, manifest.policy.sustained) = (automatic, SUSTAINED);
    manifest
}

pub fn add_service(harness: &Harness, automatic: AutomaticMode) {
    apply_and_enable(harness, web(automatic));
}

pub fn apply_and_enable(harness: &Harness, manifest: Manifest) {
    let manifest = Box::new(manifest);
    let service = manifest.service.clone();
    let by = "test".to_owned();
    harness.shared.apply(&Command::ApplyManifest {
        manifest,
        source: String::new(),
        by: by.clone(),
        expected_version: 0,
    });
    harness.shared.apply(&Command::SetEnabled { service, enabled: true, writer: None, by });
}

/// One agent's report: the east fails for the given time, or passes; the west passes.
pub async fn report_signals(agent: &FakeAgent, (region_name, name): (&str, &str), east_fails_for: Option<Duration>) {
    let signal = |about: &str, reading, failing_for_ms| v1::Signal {
        observer: name.to_owned(),
        observer_region: region_name.to_owned(),
        service: "web".to_owned(),
        region: about.to_owned(),
        subject: "app".to_owned(),
        reading: Some(reading),
        at: 1,
        age_ms: 0,
        failing_for_ms,
        ..Default::default()
    };
    let failing = |_| Reading::Failing(v1::Failing { reason: "no answer".to_owned(), since: 1 });
    let for_ms = east_fails_for.map(|duration| u64::try_from(duration.as_millis()).expect("short"));
    let east = signal(EAST, for_ms.map_or(Reading::PassingMs(5), failing), for_ms);
    let west = signal(WEST, Reading::PassingMs(5), None);
    agent.send(AgentMessage::Signals(v1::Signals { signals: vec![east, west] })).await;
}

/// The agents that watch: two in each region.
async fn observers(harness: &Harness) -> Vec<(&'static str, &'static str, FakeAgent)> {
    let mut all = Vec::new();
    for (region_name, name) in [
        (EAST, "use1-a"),
        (EAST, "use1-b"),
        (WEST, "usw2-a"),
        (WEST, "usw2-b"),
        (WITNESS, "euc1-a"),
        (WITNESS, "euc1-b"),
    ] {
        all.push((region_name, name, harness.agent(1, region_name, name).await));
    }
    all
}

pub async fn get_evaluation(harness: &Harness, node: usize) -> v1::FailoverEvaluation {
    let request = v1::GetEvaluationRequest { service: "web".to_owned(), to: String::new() };
    let response = harness.operator(node, AccessRole::Viewer, "vic").get_evaluation(request).await.expect("an answer");
    response.into_inner().evaluation.expect("an evaluation")
}

/// Polls until the condition is met; agents repeat their reports meanwhile.
async fn wait_until(
    harness: &Harness,
    observers: &[(&str, &str, FakeAgent)],
    fails_for: impl Fn(&str) -> Option<Duration>,
    condition: impl Fn(&v1::FailoverEvaluation) -> bool,
) -> v1::FailoverEvaluation {
    let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
    loop {
        for (region_name, name, agent) in observers {
            report_signals(agent, (region_name, name), fails_for(region_name)).await;
        }
        let evaluation = get_evaluation(harness, 1).await;
        if condition(&evaluation) {
            return evaluation;
        }
        assert!(tokio::time::Instant::now() < deadline, "{evaluation:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn health(evaluation: &v1::FailoverEvaluation, region_name: &str) -> v1::HealthStatus {
    evaluation.regions.get(region_name).map_or(v1::HealthStatus::Unspecified, v1::RegionHealth::health)
}

fn web_runs(harness: &Harness) -> Vec<RunCause> {
    let is_web = |run: &&mesh_core::state::run::Run| run.plan.service.as_str() == "web";
    harness.shared.with_cluster(|cluster| cluster.runs.values().filter(is_web).map(|run| run.cause.clone()).collect())
}

#[tokio::test]
async fn a_sustained_failure_with_a_quorum_starts_a_run_that_records_its_cause() {
    let harness = Harness::start(1).await;
    add_service(&harness, AutomaticMode::Full);
    let observers = observers(&harness).await;
    wait_until(&harness, &observers, |_| None, |evaluation| health(evaluation, EAST) == v1::HealthStatus::Healthy)
        .await;
    assert!(web_runs(&harness).is_empty());
    let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
    while web_runs(&harness).is_empty() {
        for (region_name, name, agent) in &observers {
            report_signals(agent, (region_name, name), Some(2 * SUSTAINED)).await;
        }
        assert!(tokio::time::Instant::now() < deadline, "{:?}", get_evaluation(&harness, 1).await);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let causes = web_runs(&harness);
    let [RunCause::Automatic { evaluation: recorded }] = causes.as_slice() else { panic!("{causes:?}") };
    assert_eq!(recorded.regions[&region(EAST)].health, mesh_core::health::HealthStatus::Down);
    let request = v1::WhyRequest { run: "web-g1".to_owned() };
    let response = harness.operator(1, AccessRole::Viewer, "vic").why(request).await.expect("an answer").into_inner();
    let cause = response.run.and_then(|run| run.cause).expect("a cause");
    assert_eq!(health(&cause, EAST), v1::HealthStatus::Down);
}

#[tokio::test]
async fn a_failure_observed_from_one_region_starts_nothing_and_every_node_explains_it() {
    let harness = Harness::start(2).await;
    add_service(&harness, AutomaticMode::Full);
    let observers = observers(&harness).await;
    let witness = |region_name: &str| (region_name == WITNESS).then_some(2 * SUSTAINED);
    wait_until(&harness, &observers, witness, |evaluation| health(evaluation, EAST) == v1::HealthStatus::Suspect).await;
    let forwarded = get_evaluation(&harness, 2).await;
    assert_eq!(health(&forwarded, EAST), v1::HealthStatus::Suspect);
    let blocking = |rule: &&v1::RuleResult| rule.state() == v1::RuleState::Blocking;
    let blocking: Vec<&str> = forwarded.rules.iter().filter(blocking).map(|rule| rule.rule.as_str()).collect();
    assert!(blocking.contains(&"health"), "{forwarded:?}");
    assert!(web_runs(&harness).is_empty());
}

#[tokio::test]
async fn a_freeze_needs_an_operator_an_end_and_a_reason() {
    let harness = Harness::start(1).await;
    add_service(&harness, AutomaticMode::Full);
    let freeze = |duration_ms, reason: &str| v1::FreezeRequest {
        service: "web".to_owned(),
        duration_ms,
        reason: reason.to_owned(),
    };
    let mut viewer = harness.operator(1, AccessRole::Viewer, "vic");
    assert_eq!(viewer.freeze(freeze(1000, "x")).await.expect_err("refused").code(), Code::PermissionDenied);
    let mut operator = harness.operator(1, AccessRole::Operator, "olga");
    for bad in [freeze(0, "x"), freeze(u64::MAX, "x"), freeze(1000, " ")] {
        assert_eq!(operator.freeze(bad).await.expect_err("refused").code(), Code::InvalidArgument);
    }
    let response = operator.freeze(freeze(60_000, "a release")).await.expect("frozen").into_inner();
    let service = ServiceId::new("web").expect("a name");
    let frozen = harness.shared.with_cluster(|cluster| cluster.services[&service].freeze.clone()).expect("a freeze");
    assert_eq!((frozen.until.as_millis(), frozen.reason.as_str()), (response.until, "a release"));
    let unknown = v1::FreezeRequest { service: "unheard".to_owned(), ..freeze(1000, "x") };
    assert_eq!(operator.freeze(unknown).await.expect_err("refused").code(), Code::NotFound);
    let unfreeze = v1::UnfreezeRequest { service: "web".to_owned() };
    operator.unfreeze(unfreeze).await.expect("thawed");
    let still = harness.shared.with_cluster(|cluster| cluster.services[&service].freeze.clone());
    assert!(still.is_none_or(|freeze| freeze.until <= mesh_runtime::clock::unix_now()), "it goes on");
}

#[tokio::test]
async fn get_evaluation_names_what_does_not_exist() {
    let harness = Harness::start(1).await;
    let mut viewer = harness.operator(1, AccessRole::Viewer, "vic");
    for (service, to, code) in [("unheard", "", Code::NotFound), ("shop", "mars-1", Code::InvalidArgument)] {
        let request = v1::GetEvaluationRequest { service: service.to_owned(), to: to.to_owned() };
        assert_eq!(viewer.get_evaluation(request).await.expect_err("refused").code(), code, "{service} {to}");
    }
}
