//! Probes of AWS status, metrics and alarms.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::kinds::ResourceSpec;
use mesh_core::kinds::ecs::{Ecs, EcsService};
use mesh_core::kinds::eks::Eks;
use mesh_core::kinds::msk::Msk;
use mesh_core::kinds::rds::RdsStep;
use mesh_core::manifest::{Metric, MissingData, Threshold};
use mesh_core::plan::{Action, ResourceStep};
use mesh_double::wire::request::{Call, Protocol, Service};
use mesh_provider_api::probe::{MetricProbe, ProbeRequest, ProbeResult, ResourceProbe};
use mesh_provider_api::{Probes, Provider};
use serde_json::{Value, json};

use super::harness::{CLUSTER, Harness, NODE_GROUP, cluster, job, providers, region};
use crate::tests::test_jobs::database;

const EAST: &str = "us-east-1";
const WEST: &str = "us-west-2";
const LONG_TIMEOUT: Duration = Duration::from_secs(10);

async fn run_probe(harness: &Harness, probe: ProbeRequest, region_name: &str) -> ProbeResult {
    Probes::probe(harness.providers.as_ref(), &probe, &region(region_name), LONG_TIMEOUT).await
}

#[track_caller]
fn assert_failed(result: ProbeResult, fragment: &str) {
    assert!(
        matches!(&result, ProbeResult::Failed { reason, .. } if reason.contains(fragment)),
        "{fragment:?}: {result:?}"
    );
}

#[track_caller]
fn assert_unknown(result: ProbeResult, fragment: &str) {
    assert!(
        matches!(&result, ProbeResult::Unknown { reason } if reason.to_string().contains(fragment)),
        "{fragment:?}: {result:?}"
    );
}

#[track_caller]
fn assert_passed(result: ProbeResult) {
    assert!(matches!(result, ProbeResult::Passed { .. }), "{result:?}");
}

fn rds(instance: &str) -> ProbeRequest {
    ProbeRequest::Resource(ResourceProbe::new("database", database(instance)))
}

fn status(resource: ResourceSpec) -> ProbeRequest {
    ProbeRequest::Resource(ResourceProbe::new(resource.key(), resource))
}

fn eks() -> ProbeRequest {
    status(ResourceSpec::Eks(Eks { clusters: [(region(WEST), cluster())].into() }))
}

fn ecs(service: &str) -> ProbeRequest {
    let service = EcsService { cluster: "shop-prod-dr-ecs".to_owned(), service: service.to_owned(), tasks: 1 };
    status(ResourceSpec::Ecs(Ecs { services: [(region(WEST), service)].into() }))
}

fn msk(cluster: &str) -> ProbeRequest {
    status(ResourceSpec::Msk(Msk { clusters: [(region(WEST), cluster.to_owned())].into() }))
}

async fn control(harness: &Harness, path: &str, body: Value) {
    let url = format!("{}/_double/{path}", harness.double.addresses.aws);
    let response = reqwest::Client::new().post(url).json(&body).send().await.expect("the double answers");
    assert!(response.status().is_success(), "{path}: {}", response.status());
}

#[tokio::test]
async fn the_aws_status_of_each_kind_decides_the_probe() {
    let harness = Harness::start(|_| {}).await;
    assert_passed(run_probe(&harness, rds("shop-prod-postgres-replica"), WEST).await);
    assert_passed(run_probe(&harness, rds("shop-prod-postgres"), EAST).await);
    assert_passed(run_probe(&harness, eks(), WEST).await);
    assert_passed(run_probe(&harness, ecs("shop-reports"), WEST).await);
    assert_passed(run_probe(&harness, msk("shop-prod-dr-kafka"), WEST).await);

    assert_failed(run_probe(&harness, rds("gone"), WEST).await, "DBInstanceNotFound");
    assert_failed(run_probe(&harness, ecs("gone"), WEST).await, "MISSING");
    assert_failed(run_probe(&harness, msk("gone"), WEST).await, "no cluster");
    control(&harness, "msk/us-west-2/shop-prod-dr-kafka", json!({ "state": "FAILED" })).await;
    assert_failed(run_probe(&harness, msk("shop-prod-dr-kafka"), WEST).await, "FAILED");
    let group = format!("eks/us-west-2/{CLUSTER}/{NODE_GROUP}");
    control(&harness, &group, json!({ "status": "CREATE_FAILED" })).await;
    assert_failed(run_probe(&harness, eks(), WEST).await, "CREATE_FAILED");
}

#[tokio::test]
async fn a_rebooting_instance_fails_the_probe() {
    let harness = Harness::start(|file| file.settings.reboot_ms = 3_000).await;
    let instance = "shop-prod-postgres-replica";
    let reboot = job(
        "rds-reboot",
        "7.1",
        Action::Resource(ResourceStep::Rds(RdsStep::Reboot { instance: instance.to_owned() })),
    );
    harness.providers.call(&reboot, "{}").await;
    assert_failed(run_probe(&harness, rds(instance), WEST).await, "rebooting");
}

#[tokio::test]
async fn an_unresponsive_control_plane_makes_the_result_unknown() {
    let harness = Harness::start(|_| {}).await;
    for (kind, service, operation) in
        [("throttle", "rds", "DescribeDBInstances"), ("error", "rds", "DescribeDBInstances")]
    {
        let fault = harness.fault(json!({ "service": service, "operation": operation, "kind": kind }));
        assert_unknown(run_probe(&harness, rds("shop-prod-postgres-replica"), WEST).await, operation);
        assert_eq!(harness.fired(fault), 1, "{kind}");
    }
    control(&harness, "regions/us-east-1", json!({ "state": "down" })).await;
    assert_unknown(run_probe(&harness, rds("shop-prod-postgres"), EAST).await, "");
    assert_passed(run_probe(&harness, rds("shop-prod-postgres-replica"), WEST).await);
}

#[tokio::test]
async fn a_denied_probe_is_unknown() {
    let harness = Harness::start(|_| {}).await;
    let unauthorized = providers(&harness.double, ("AKIANOBODY", "secret")).await;
    for probe in [rds("shop-prod-postgres-replica"), eks(), ecs("shop-reports"), msk("shop-prod-dr-kafka")] {
        let result = Probes::probe(unauthorized.as_ref(), &probe, &region(WEST), LONG_TIMEOUT).await;
        assert!(matches!(result, ProbeResult::Unknown { .. }), "{probe:?}: {result:?}");
    }
}

/// Calls CloudWatch in a region as an external client.
fn call_cloudwatch(harness: &Harness, region_name: &str, operation: &str, input: &Value) {
    let call = Call {
        service: Service::CloudWatch,
        region: region_name.to_owned(),
        protocol: Protocol::Json,
        operation: operation.to_owned(),
        input: mesh_double::wire::json::parse(input.to_string().as_bytes()).expect("an object").into(),
        access_key: "test".to_owned(),
    };
    harness.double.double.world(|world| world.call(&call)).expect("it is taken");
}

/// One value a second, the newest two seconds ago.
fn publish(harness: &Harness, metric: &str, values: &[f64]) {
    let now = unix_s();
    for (age_s, value) in (2i64..).zip(values.iter().rev()) {
        publish_at(harness, metric, now - age_s, json!([value]));
    }
}

fn publish_at(harness: &Harness, metric: &str, at: i64, values: Value) {
    let datum = json!({
        "MetricName": metric,
        "Dimensions": [{ "Name": "LoadBalancer", "Value": "app/shop" }],
        "Timestamp": at,
        "StorageResolution": 1,
        "Values": values,
    });
    call_cloudwatch(harness, WEST, "PutMetricData", &json!({ "Namespace": "Shop", "MetricData": [datum] }));
}

fn unix_s() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("after 1970");
    i64::try_from(since.as_secs()).expect("small")
}

fn metric(name: &str, divided_by: Option<&str>, published_in: Option<&str>) -> MetricProbe {
    MetricProbe {
        metric: Metric {
            namespace: "Shop".to_owned(),
            metric: name.to_owned(),
            dimensions: BTreeMap::from([("LoadBalancer".to_owned(), "app/shop".to_owned())]),
            divided_by: divided_by.map(str::to_owned),
            published_in: published_in.map(region),
        },
        statistic: "Sum".to_owned(),
        period: Duration::from_secs(1),
        datapoints: 2,
        threshold: Threshold { above: Some("0.5".parse().expect("a number")), below: None },
        missing: MissingData::Unknown,
    }
}

#[tokio::test]
async fn a_metric_is_compared_where_it_is_published() {
    let harness = Harness::start(|_| {}).await;
    publish(&harness, "Latency", &[0.1, 0.9, 0.8]);
    publish(&harness, "Errors", &[60.0, 90.0]);
    publish(&harness, "Requests", &[1000.0, 1000.0]);
    let run_probe = async |probe: MetricProbe, region_name: &str| {
        run_probe(&harness, ProbeRequest::Cloudwatch(probe), region_name).await
    };
    assert_failed(run_probe(metric("Latency", None, None), WEST).await, "0.8 is above 0.5, as in 2 periods in a row");
    assert_passed(run_probe(MetricProbe { datapoints: 3, ..metric("Latency", None, None) }, WEST).await);
    assert_failed(run_probe(metric("Latency", None, Some(WEST)), EAST).await, "above 0.5");
    assert_unknown(run_probe(metric("Latency", None, None), EAST).await, "nothing was published recently");
    assert_passed(run_probe(metric("Errors", Some("Requests"), None), WEST).await);
    assert_failed(run_probe(metric("Errors", None, None), WEST).await, "90 is above");
    let missing = MetricProbe { missing: MissingData::Passing, ..metric("Gone", None, None) };
    assert_passed(run_probe(missing, WEST).await);
}

#[tokio::test]
async fn a_percentile_is_of_the_values_themselves() {
    let harness = Harness::start(|_| {}).await;
    let values: Vec<f64> = (1..=100).map(|value| f64::from(value) / 100.0).collect();
    publish_at(&harness, "Latency", unix_s() - 2, json!(values));
    let percentile = |statistic: &str| MetricProbe {
        statistic: statistic.to_owned(),
        datapoints: 1,
        threshold: Threshold { above: Some("0.9".parse().expect("a number")), below: None },
        ..metric("Latency", None, None)
    };
    assert_failed(run_probe(&harness, ProbeRequest::Cloudwatch(percentile("p99")), WEST).await, "(p99)");
    assert_passed(run_probe(&harness, ProbeRequest::Cloudwatch(percentile("p50")), WEST).await);
}

#[tokio::test]
async fn the_lag_that_rds_publishes_is_a_metric_like_others() {
    let harness = Harness::start(|file| file.settings.metric_period_ms = 1_000).await;
    let lag = MetricProbe {
        metric: Metric {
            namespace: "AWS/RDS".to_owned(),
            metric: "ReplicaLag".to_owned(),
            dimensions: BTreeMap::from([("DBInstanceIdentifier".to_owned(), "shop-prod-postgres-replica".to_owned())]),
            divided_by: None,
            published_in: Some(region(WEST)),
        },
        statistic: "Maximum".to_owned(),
        datapoints: 1,
        threshold: Threshold { above: Some("3600".parse().expect("a number")), below: None },
        ..metric("", None, None)
    };
    for _ in 0..100 {
        match run_probe(&harness, ProbeRequest::Cloudwatch(lag.clone()), EAST).await {
            ProbeResult::Passed { .. } => return,
            ProbeResult::Failed { reason, .. } => panic!("{reason}"),
            ProbeResult::Unknown { .. } => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
    panic!("it was never published");
}

#[tokio::test]
async fn an_alarm_fails_the_probe_while_firing_and_is_unknown_without_data() {
    let harness = Harness::start(|file| file.settings.alarm_evaluation_ms = 3_600_000).await;
    let put = json!({
        "AlarmName": "shop canary",
        "Namespace": "Shop",
        "MetricName": "Canary",
        "Statistic": "Sum",
        "ComparisonOperator": "GreaterThanThreshold",
        "Threshold": 1.0,
        "Period": 60,
        "EvaluationPeriods": 1,
    });
    call_cloudwatch(&harness, WEST, "PutMetricAlarm", &put);
    let alarm = |name: &str, region_name: &str| ProbeRequest::Alarm {
        alarm: name.to_owned(),
        published_in: region(region_name),
    };
    assert_unknown(run_probe(&harness, alarm("shop canary", WEST), EAST).await, "INSUFFICIENT_DATA");
    for (state, fails) in [("ALARM", true), ("OK", false)] {
        let set = json!({ "AlarmName": "shop canary", "StateReason": "three canaries died", "StateValue": state });
        call_cloudwatch(&harness, WEST, "SetAlarmState", &set);
        let result = run_probe(&harness, alarm("shop canary", WEST), EAST).await;
        if fails { assert_failed(result, "three canaries died") } else { assert_passed(result) }
    }
    assert_unknown(run_probe(&harness, alarm("gone", WEST), EAST).await, "there is no alarm gone");
    assert_unknown(run_probe(&harness, alarm("shop canary", EAST), EAST).await, "there is no alarm");
    let fault = harness.fault(json!({ "service": "cloudwatch", "operation": "DescribeAlarms", "kind": "throttle" }));
    assert_unknown(run_probe(&harness, alarm("shop canary", WEST), EAST).await, "DescribeAlarms");
    assert_eq!(harness.fired(fault), 1);
}
