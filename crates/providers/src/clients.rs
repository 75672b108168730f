//! Measures how much traffic still reaches the load balancers of a region that a service has left, from CloudWatch's
//! metrics.
//!
//! An Application Load Balancer publishes requests, a Network Load Balancer open flows; neither publishes anything
//! while there is no traffic. Both metrics are up to three minutes late. So a region counts as left after four quiet
//! minutes, not after one.

use std::collections::BTreeSet;
use std::time::Duration;

use mesh_core::model::aws::elb::{MetricSelector, metrics_of};
use mesh_core::model::ids::RegionId;
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::plan::job::ResourceObservation;
use serde_json::json;

use crate::aws::cloudwatch::{CloudWatch, Point, Series};
use crate::aws::error::ReadError;

const MINUTE: Duration = Duration::from_secs(60);
/// The service's earlier traffic is taken from the busiest minute of this period.
const BASELINE_WINDOW: Duration = Duration::from_secs(3600);
/// The publisher's delay, and one whole minute.
const QUIET_WINDOW: Duration = Duration::from_secs(240);
const DIMENSION: &str = "LoadBalancer";

/// The metric that one kind of load balancer publishes.
struct TrafficMetric {
    namespace: &'static str,
    metric: &'static str,
    statistic: &'static str,
    unit: &'static str,
}

const APPLICATION: TrafficMetric = TrafficMetric {
    namespace: "AWS/ApplicationELB",
    metric: "RequestCount",
    statistic: "Sum",
    unit: "requests a minute",
};
const NETWORK: TrafficMetric = TrafficMetric {
    namespace: "AWS/NetworkELB",
    metric: "ActiveFlowCount",
    statistic: "Average",
    unit: "open connections",
};

#[derive(Clone, Copy, Debug, PartialEq)]
struct RemainingTraffic {
    /// In the busiest minute of the last hour.
    baseline: f64,
    /// In the busiest of the last minutes.
    recent_peak: f64,
    /// In the newest minute.
    latest: f64,
}

pub(crate) async fn observe(
    cloudwatch: &CloudWatch,
    from: &RegionId,
    balancers: &BTreeSet<String>,
    percent: u32,
    now: Timestamp,
) -> ResourceObservation {
    let mut all = Vec::new();
    for balancer in balancers {
        let Some(metrics) = metrics_of(balancer) else { continue };
        let traffic_metric = traffic_metric_of(metrics);
        // The current minute is incomplete and would understate the load.
        let until = floor_to_minute(now);
        match read(cloudwatch, metrics, traffic_metric, until.minus(BASELINE_WINDOW), until).await {
            Ok(points) => all.push((traffic_metric.unit, remaining_traffic(&points, now))),
            Err(denied @ ReadError::Denied { .. }) => return denied.into(),
            Err(error) => {
                let note = format!(
                    "cannot determine which clients still reach {from}: its CloudWatch returned {}",
                    error.reason()
                );
                return ResourceObservation::Pending { note };
            }
        }
    }
    evaluate(&all, from, percent)
}

/// A load balancer's traffic between two whole minutes: its requests, or whatever its metric counts.
pub(crate) async fn total_traffic(
    cloudwatch: &CloudWatch,
    balancer: &str,
    from: Timestamp,
    until: Timestamp,
) -> Result<f64, ReadError> {
    let Some(metrics) = metrics_of(balancer) else { return Ok(0.0) };
    let points = read(cloudwatch, metrics, traffic_metric_of(metrics), from, until).await?;
    Ok(points.iter().flatten().map(|point| point.value).sum())
}

const fn traffic_metric_of(metrics: MetricSelector<'_>) -> &'static TrafficMetric {
    if metrics.is_network { &NETWORK } else { &APPLICATION }
}

/// The points of all load balancers that fit the name.
async fn read(
    cloudwatch: &CloudWatch,
    metrics: MetricSelector<'_>,
    traffic_metric: &TrafficMetric,
    from: Timestamp,
    until: Timestamp,
) -> Result<Vec<Vec<Point>>, ReadError> {
    let TrafficMetric { namespace, metric, statistic, unit: _ } = traffic_metric;
    let names = cloudwatch.dimension_values(namespace, metric, DIMENSION).await?;
    let matching = names.iter().filter(|name| metrics.matches_dimension(name));
    let series: Vec<Series<'_>> = matching
        .map(|name| Series {
            namespace,
            metric,
            dimensions: vec![(DIMENSION, name.as_str())],
            statistic,
            period: MINUTE,
        })
        .collect();
    if series.is_empty() {
        return Ok(Vec::new());
    }
    cloudwatch.points(&series, from, until).await
}

pub(crate) fn floor_to_minute(now: Timestamp) -> Timestamp {
    let minute = duration_millis(MINUTE);
    Timestamp::from_millis(now.as_millis() / minute * minute)
}

/// `points`: of each load balancer, newest first.
fn remaining_traffic(points: &[Vec<Point>], now: Timestamp) -> RemainingTraffic {
    let since = floor_to_minute(now).minus(QUIET_WINDOW);
    let busiest = |points: &mut dyn Iterator<Item = &Point>| points.map(|point| point.value).fold(0.0, f64::max);
    let sum = |measure: &dyn Fn(&[Point]) -> f64| points.iter().map(|points| measure(points)).sum();
    let is_recent = |point: &&Point| point.at >= since;
    RemainingTraffic {
        baseline: sum(&|points| busiest(&mut points.iter())),
        recent_peak: sum(&|points| busiest(&mut points.iter().filter(is_recent))),
        latest: sum(&|points| points.first().filter(is_recent).map_or(0.0, |point| point.value)),
    }
}

fn evaluate(all: &[(&'static str, RemainingTraffic)], from: &RegionId, percent: u32) -> ResourceObservation {
    let allowed = f64::from(100_u32.saturating_sub(percent)) / 100.0;
    let undrained: Vec<String> = all
        .iter()
        .filter(|(_, remaining)| remaining.recent_peak > remaining.baseline * allowed)
        .map(|(unit, remaining)| {
            format!("{:.0} {unit} still at {from}, of {:.0} before", remaining.latest, remaining.baseline)
        })
        .collect();
    if undrained.is_empty() {
        let remaining: f64 = all.iter().map(|(_, remaining)| remaining.recent_peak).sum();
        let baseline: f64 = all.iter().map(|(_, remaining)| remaining.baseline).sum();
        return ResourceObservation::Satisfied {
            read_back: json!({ "left": remaining, "before": baseline }).to_string(),
        };
    }
    ResourceObservation::Pending {
        note: format!(
            "{}. Connected clients stay until their connections end: lower `client_keep_alive.seconds` of the load balancer, \
             or restart them (docs/guides/clients.md)",
            undrained.join("; ")
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_jobs::kind;

    fn at(minute: u64) -> Timestamp {
        Timestamp::from_millis(minute * 60_000)
    }

    /// So many requests in each minute, the newest first. It is the 100th minute.
    fn observe_requests(requests: &[(u64, f64)], percent: u32) -> ResourceObservation {
        let points = requests.iter().map(|(minute, value)| Point { at: at(*minute), value: *value }).collect();
        let from = RegionId::new("us-east-1").expect("a name");
        evaluate(&[("requests a minute", remaining_traffic(&[points], at(100)))], &from, percent)
    }

    #[test]
    fn the_minutes_before_the_move_do_not_count_as_quiet() {
        assert_eq!(kind(&observe_requests(&[(97, 900.0), (96, 1_000.0)], 99)), "pending");
        assert_eq!(
            kind(&observe_requests(&[(95, 1_000.0), (94, 900.0)], 99)),
            "satisfied",
            "nothing was published for four minutes"
        );
    }

    #[test]
    fn clients_that_stay_are_counted_against_the_drain_threshold() {
        let ResourceObservation::Pending { note } = observe_requests(&[(97, 20.0), (96, 30.0), (60, 1_000.0)], 99)
        else {
            panic!("2 % are left, and 1 % may be")
        };
        assert!(note.starts_with("20 requests a minute still at us-east-1, of 1000 before."), "{note}");
        assert_eq!(kind(&observe_requests(&[(97, 8.0), (96, 9.0), (60, 1_000.0)], 99)), "satisfied");
        assert_eq!(kind(&observe_requests(&[], 100)), "satisfied", "nobody was there");
    }
}
