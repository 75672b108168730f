//! Measures how much traffic still reaches the load balancers of a region that a service has left, from CloudWatch's
//! metrics.
//!
//! An Application Load Balancer publishes requests, a Network Load Balancer open flows; neither publishes anything
//! while there is no traffic. Both metrics are up to three minutes late. So a region counts as left after four quiet
//! minutes, not after one.

use std::collections::BTreeSet;
use std::time::Duration;

use mesh_core::model::aws::elb::{Metrics, metrics_of};
use mesh_core::model::ids::RegionId;
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::plan::job::Observation;
use serde_json::json;

use crate::aws::cloudwatch::{CloudWatch, Point, Series};
use crate::aws::error::ReadError;

const MINUTE: Duration = Duration::from_secs(60);
/// The service's earlier traffic is taken from the busiest minute of this period.
const BEFORE: Duration = Duration::from_secs(3600);
/// The publisher's delay, and one whole minute.
const QUIET: Duration = Duration::from_secs(240);
const DIMENSION: &str = "LoadBalancer";

/// The metric that one kind of load balancer publishes.
struct Published {
    namespace: &'static str,
    metric: &'static str,
    statistic: &'static str,
    noun: &'static str,
}

const APPLICATION: Published =
    Published { namespace: "AWS/ApplicationELB", metric: "RequestCount", statistic: "Sum", noun: "requests a minute" };
const NETWORK: Published = Published {
    namespace: "AWS/NetworkELB",
    metric: "ActiveFlowCount",
    statistic: "Average",
    noun: "open connections",
};

#[derive(Clone, Copy, Debug, PartialEq)]
struct Left {
    /// In the busiest minute of the last hour.
    before: f64,
    /// In the busiest of the last minutes.
    lately: f64,
    /// In the newest minute.
    now: f64,
}

pub(crate) async fn observe(
    cloudwatch: &CloudWatch,
    from: &RegionId,
    balancers: &BTreeSet<String>,
    percent: u32,
    now: Timestamp,
) -> Observation {
    let mut all = Vec::new();
    for balancer in balancers {
        let Some(metrics) = metrics_of(balancer) else { continue };
        let published = published_of(metrics);
        // The current minute is incomplete and would understate the load.
        let until = whole_minute(now);
        match read(cloudwatch, metrics, published, until.minus(BEFORE), until).await {
            Ok(points) => all.push((published.noun, left(&points, now))),
            Err(denied @ ReadError::Denied { .. }) => return denied.into(),
            Err(error) => {
                let note =
                    format!("cannot tell which clients still reach {from}: its CloudWatch says {}", error.reason());
                return Observation::Pending { note };
            }
        }
    }
    judge(&all, from, percent)
}

/// A load balancer's traffic between two whole minutes: its requests, or whatever its metric counts.
pub(crate) async fn counted(
    cloudwatch: &CloudWatch,
    balancer: &str,
    from: Timestamp,
    until: Timestamp,
) -> Result<f64, ReadError> {
    let Some(metrics) = metrics_of(balancer) else { return Ok(0.0) };
    let points = read(cloudwatch, metrics, published_of(metrics), from, until).await?;
    Ok(points.iter().flatten().map(|point| point.value).sum())
}

const fn published_of(metrics: Metrics<'_>) -> &'static Published {
    if metrics.is_network { &NETWORK } else { &APPLICATION }
}

/// The points of all load balancers that fit the name.
async fn read(
    cloudwatch: &CloudWatch,
    metrics: Metrics<'_>,
    published: &Published,
    from: Timestamp,
    until: Timestamp,
) -> Result<Vec<Vec<Point>>, ReadError> {
    let Published { namespace, metric, statistic, noun: _ } = published;
    let known = cloudwatch.values_of(namespace, metric, DIMENSION).await?;
    let named = known.iter().filter(|name| metrics.is_of(name));
    let series: Vec<Series<'_>> = named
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

pub(crate) fn whole_minute(now: Timestamp) -> Timestamp {
    let minute = duration_millis(MINUTE);
    Timestamp::from_millis(now.as_millis() / minute * minute)
}

/// `points`: of each load balancer, newest first.
fn left(points: &[Vec<Point>], now: Timestamp) -> Left {
    let since = whole_minute(now).minus(QUIET);
    let busiest = |points: &mut dyn Iterator<Item = &Point>| points.map(|point| point.value).fold(0.0, f64::max);
    let sum = |one: &dyn Fn(&[Point]) -> f64| points.iter().map(|points| one(points)).sum();
    let is_late = |point: &&Point| point.at >= since;
    Left {
        before: sum(&|points| busiest(&mut points.iter())),
        lately: sum(&|points| busiest(&mut points.iter().filter(is_late))),
        now: sum(&|points| points.first().filter(is_late).map_or(0.0, |point| point.value)),
    }
}

fn judge(all: &[(&'static str, Left)], from: &RegionId, percent: u32) -> Observation {
    let allowed = f64::from(100_u32.saturating_sub(percent)) / 100.0;
    let stay: Vec<String> = all
        .iter()
        .filter(|(_, left)| left.lately > left.before * allowed)
        .map(|(noun, left)| format!("{:.0} {noun} still at {from}, of {:.0} before", left.now, left.before))
        .collect();
    if stay.is_empty() {
        let left: f64 = all.iter().map(|(_, left)| left.lately).sum();
        let before: f64 = all.iter().map(|(_, left)| left.before).sum();
        return Observation::Satisfied { read_back: json!({ "left": left, "before": before }).to_string() };
    }
    Observation::Pending {
        note: format!(
            "{}. Connected clients stay until their connections end: lower `client_keep_alive.seconds` of the load balancer, \
             or restart them (docs/clients.md)",
            stay.join("; ")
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
    fn look(requests: &[(u64, f64)], percent: u32) -> Observation {
        let points = requests.iter().map(|(minute, value)| Point { at: at(*minute), value: *value }).collect();
        let from = RegionId::new("us-east-1").expect("a name");
        judge(&[("requests a minute", left(&[points], at(100)))], &from, percent)
    }

    #[test]
    fn the_minutes_before_the_move_do_not_count_as_quiet() {
        assert_eq!(kind(&look(&[(97, 900.0), (96, 1_000.0)], 99)), "pending");
        assert_eq!(
            kind(&look(&[(95, 1_000.0), (94, 900.0)], 99)),
            "satisfied",
            "nothing was published for four minutes"
        );
    }

    #[test]
    fn clients_that_stay_are_counted_against_the_stated_share() {
        let Observation::Pending { note } = look(&[(97, 20.0), (96, 30.0), (60, 1_000.0)], 99) else {
            panic!("2 % are left, and 1 % may be")
        };
        assert!(note.starts_with("20 requests a minute still at us-east-1, of 1000 before."), "{note}");
        assert_eq!(kind(&look(&[(97, 8.0), (96, 9.0), (60, 1_000.0)], 99)), "satisfied");
        assert_eq!(kind(&look(&[], 100)), "satisfied", "nobody was there");
    }
}
