//! Any metric and any alarm, as probes ask for them.

use std::collections::BTreeSet;
use std::time::Duration;

use mesh_core::time::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{At, CloudWatch, seconds};
use crate::aws::error::ReadError;

/// Maximum number of pages of one answer. Ten points never fill even one.
const PAGES_MAX: usize = 4;
/// Pages of 500 metrics: a load balancer has one for each zone and target group.
const LIST_PAGES_MAX: usize = 20;

/// One metric, and what is wanted of it.
#[derive(Clone, Debug)]
pub(crate) struct Series<'a> {
    pub namespace: &'a str,
    pub metric: &'a str,
    pub dimensions: Vec<(&'a str, &'a str)>,
    pub statistic: &'a str,
    pub period: Duration,
}

/// One period's value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Point {
    /// The period's beginning.
    pub at: Timestamp,
    pub value: f64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(crate) struct AlarmState {
    /// `OK`, `ALARM` or `INSUFFICIENT_DATA`.
    #[serde(rename = "StateValue")]
    pub state: String,
    #[serde(rename = "StateReason")]
    pub reason: String,
}

/// The answers, as CloudWatch gives them.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Data {
    metric_data_results: Vec<Found>,
    next_token: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Found {
    id: String,
    status_code: String,
    messages: Vec<Message>,
    timestamps: Vec<At>,
    values: Vec<f64>,
}

#[derive(Deserialize)]
struct Message {
    #[serde(rename = "Value")]
    text: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Metrics {
    metrics: Vec<Metric>,
    next_token: Option<String>,
}

#[derive(Deserialize)]
struct Metric {
    #[serde(rename = "Dimensions", default)]
    dimensions: Vec<Dimension>,
}

#[derive(Deserialize)]
struct Dimension {
    #[serde(rename = "Value")]
    value: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Alarms {
    metric_alarms: Vec<Alarm>,
    composite_alarms: Vec<Alarm>,
}

#[derive(Deserialize)]
struct Alarm {
    #[serde(rename = "AlarmName", default)]
    name: String,
    #[serde(flatten)]
    state: AlarmState,
}

impl CloudWatch {
    /// For each series its points from `from` until `until`, newest first.
    pub(crate) async fn points(
        &self,
        series: &[Series<'_>],
        from: Timestamp,
        until: Timestamp,
    ) -> Result<Vec<Vec<Point>>, ReadError> {
        let queries: Vec<Value> = series.iter().enumerate().map(|(i, one)| query(i, one)).collect();
        let mut found: Vec<Vec<Point>> = vec![Vec::new(); series.len()];
        let mut next = None;
        for _ in 0..PAGES_MAX {
            let input = json!({
                "MetricDataQueries": queries,
                "StartTime": seconds(from),
                "EndTime": seconds(until),
                "ScanBy": "TimestampDescending",
                "NextToken": next,
            });
            let output: Data = self.client.read_as("GetMetricData", input).await?;
            for result in output.metric_data_results {
                if ["InternalError", "Forbidden"].contains(&result.status_code.as_str()) {
                    let why = result.messages.into_iter().find_map(|message| message.text);
                    let why = why.unwrap_or_else(|| "no reason given".to_owned());
                    return Err(ReadError::Unreadable(format!("cloudwatch:GetMetricData: {why}")));
                }
                let place = result.id.strip_prefix('m').and_then(|id| id.parse::<usize>().ok());
                let Some(points) = place.and_then(|place| found.get_mut(place)) else { continue };
                let pairs = result.timestamps.into_iter().zip(result.values);
                points.extend(pairs.map(|(at, value)| Point { at: at.0, value }));
            }
            next = output.next_token.filter(|token| !token.is_empty());
            if next.is_none() {
                break;
            }
        }
        if next.is_some() {
            return Err(ReadError::Unreadable(format!(
                "cloudwatch:GetMetricData: more than {PAGES_MAX} pages of points"
            )));
        }
        for points in &mut found {
            points.sort_by_key(|point| std::cmp::Reverse(point.at));
        }
        Ok(found)
    }

    /// The values that a metric has of this dimension, in series that have no other dimension.
    pub(crate) async fn values_of(
        &self,
        namespace: &str,
        metric: &str,
        dimension: &str,
    ) -> Result<BTreeSet<String>, ReadError> {
        let mut found = BTreeSet::new();
        let mut next = None;
        for _ in 0..LIST_PAGES_MAX {
            let input = json!({
                "Namespace": namespace,
                "MetricName": metric,
                "Dimensions": [{ "Name": dimension }],
                "RecentlyActive": "PT3H",
                "NextToken": next,
            });
            let output: Metrics = self.client.read_as("ListMetrics", input).await?;
            for metric in output.metrics {
                if let [only] = metric.dimensions.as_slice() {
                    found.extend(only.value.clone());
                }
            }
            next = output.next_token.filter(|token| !token.is_empty());
            if next.is_none() {
                return Ok(found);
            }
        }
        Err(ReadError::Unreadable(format!("cloudwatch:ListMetrics: more than {LIST_PAGES_MAX} pages of {metric}")))
    }

    /// A metric alarm or a composite one.
    pub(crate) async fn alarm(&self, name: &str) -> Result<AlarmState, ReadError> {
        let input = json!({ "AlarmNames": [name], "AlarmTypes": ["MetricAlarm", "CompositeAlarm"] });
        let output: Alarms = self.client.read_as("DescribeAlarms", input).await?;
        let mut alarms = output.metric_alarms.into_iter().chain(output.composite_alarms);
        let found = alarms.find(|alarm| alarm.name == name).map(|alarm| alarm.state);
        found.ok_or_else(|| ReadError::NotFound(format!("cloudwatch:DescribeAlarms: there is no alarm {name}")))
    }
}

fn query(place: usize, series: &Series<'_>) -> Value {
    let dimension = |(name, value): &(&str, &str)| json!({ "Name": name, "Value": value });
    let metric = json!({
        "Namespace": series.namespace,
        "MetricName": series.metric,
        "Dimensions": series.dimensions.iter().map(dimension).collect::<Vec<_>>(),
    });
    let stat = json!({ "Metric": metric, "Period": series.period.as_secs(), "Stat": series.statistic });
    json!({ "Id": format!("m{place}"), "MetricStat": stat, "ReturnData": true })
}
