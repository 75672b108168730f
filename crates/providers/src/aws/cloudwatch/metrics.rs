//! Reads arbitrary metrics and alarms for probes.

use std::collections::BTreeSet;
use std::time::Duration;

use aws_sdk_cloudwatch::types::{
    AlarmType, DimensionFilter, Metric, MetricDataQuery, MetricDataResult, MetricStat, RecentlyActive, ScanBy,
};
use mesh_core::model::time::Timestamp;

use super::{CloudWatch, dimension};
use crate::aws::date::{date_time, timestamp};
use crate::aws::error::{ErrorCodes, ReadError};
use crate::aws::reply::{required, signed};

const GET_DATA: &str = "cloudwatch:GetMetricData";
/// Maximum number of pages of one answer. Ten points never fill even one.
const PAGES_MAX: usize = 4;
/// Pages of 500 metrics: a load balancer has one for each zone and target group.
const LIST_PAGES_MAX: usize = 20;

/// A query for one metric.
#[derive(Clone, Debug)]
pub struct Series<'a> {
    pub namespace: &'a str,
    pub metric: &'a str,
    pub dimensions: Vec<(&'a str, &'a str)>,
    pub statistic: &'a str,
    pub period: Duration,
}

/// One period's value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Point {
    /// The period's beginning.
    pub at: Timestamp,
    pub value: f64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AlarmState {
    /// `OK`, `ALARM` or `INSUFFICIENT_DATA`.
    pub state: String,
    pub reason: String,
}

impl CloudWatch {
    /// For each series its points from `from` until `until`, newest first.
    pub async fn points(
        &self,
        series: &[Series<'_>],
        from: Timestamp,
        until: Timestamp,
    ) -> Result<Vec<Vec<Point>>, ReadError> {
        let call = self
            .client
            .get_metric_data()
            .set_metric_data_queries(Some(
                series.iter().enumerate().map(|(index, metric)| query(index, metric)).collect(),
            ))
            .start_time(date_time(from))
            .end_time(date_time(until))
            .scan_by(ScanBy::TimestampDescending);
        let (mut results, mut next) = (Vec::new(), None);
        for _ in 0..PAGES_MAX {
            let result = call.clone().set_next_token(next).send().await;
            let output = result.map_err(|error| ReadError::from_sdk(&ErrorCodes::NONE, GET_DATA, &error))?;
            results.extend(output.metric_data_results.unwrap_or_default());
            next = output.next_token.filter(|token| !token.is_empty());
            if next.is_none() {
                return (0..series.len()).map(|index| points_of(&query_id(index), &results)).collect();
            }
        }
        Err(ReadError::Unreadable(format!("{GET_DATA}: more than {PAGES_MAX} pages of points")))
    }

    /// The values that a metric has of this dimension, in series that have no other dimension.
    pub async fn dimension_values(
        &self,
        namespace: &str,
        metric: &str,
        dimension: &str,
    ) -> Result<BTreeSet<String>, ReadError> {
        let mut values = BTreeSet::new();
        let mut next = None;
        for _ in 0..LIST_PAGES_MAX {
            let result = self
                .client
                .list_metrics()
                .namespace(namespace)
                .metric_name(metric)
                .dimensions(DimensionFilter::builder().name(dimension).build())
                .recently_active(RecentlyActive::Pt3H)
                .set_next_token(next)
                .send()
                .await;
            let output =
                result.map_err(|error| ReadError::from_sdk(&ErrorCodes::NONE, "cloudwatch:ListMetrics", &error))?;
            for metric in output.metrics() {
                if let [only] = metric.dimensions() {
                    values.extend(only.value.clone());
                }
            }
            next = output.next_token.filter(|token| !token.is_empty());
            if next.is_none() {
                return Ok(values);
            }
        }
        Err(ReadError::Unreadable(format!("cloudwatch:ListMetrics: more than {LIST_PAGES_MAX} pages of {metric}")))
    }

    /// A metric alarm or a composite one.
    pub async fn alarm(&self, name: &str) -> Result<AlarmState, ReadError> {
        let operation = "cloudwatch:DescribeAlarms";
        let call = self.client.describe_alarms().alarm_names(name);
        let result = call.alarm_types(AlarmType::MetricAlarm).alarm_types(AlarmType::CompositeAlarm).send().await;
        let output = result.map_err(|error| ReadError::from_sdk(&ErrorCodes::NONE, operation, &error))?;
        let metric =
            output.metric_alarms().iter().map(|alarm| (alarm.alarm_name(), alarm.state_value(), alarm.state_reason()));
        let composite = output
            .composite_alarms()
            .iter()
            .map(|alarm| (alarm.alarm_name(), alarm.state_value(), alarm.state_reason()));
        let Some((_, state, reason)) = metric.chain(composite).find(|(alarm_name, ..)| *alarm_name == Some(name))
        else {
            return Err(ReadError::NotFound(format!("{operation}: there is no alarm {name}")));
        };
        let state = required(state, operation, "StateValue")?.to_string();
        Ok(AlarmState { state, reason: reason.unwrap_or_default().to_owned() })
    }
}

fn query_id(index: usize) -> String {
    format!("m{index}")
}

fn query(index: usize, series: &Series<'_>) -> MetricDataQuery {
    let metric = Metric::builder()
        .namespace(series.namespace)
        .metric_name(series.metric)
        .set_dimensions(Some(series.dimensions.iter().map(dimension).collect()))
        .build();
    let stat = MetricStat::builder().metric(metric).period(signed(series.period.as_secs())).stat(series.statistic);
    MetricDataQuery::builder().id(query_id(index)).metric_stat(stat.build()).return_data(true).build()
}

/// The points of one query, newest first. No points can mean "no traffic", so an incomplete reply is an error.
fn points_of(id: &str, results: &[MetricDataResult]) -> Result<Vec<Point>, ReadError> {
    let matching: Vec<_> = results.iter().filter(|result| result.id() == Some(id)).collect();
    required(matching.first(), GET_DATA, "result for a query")?;
    let mut points = Vec::new();
    for result in matching {
        if result.status_code().is_some_and(|code| ["InternalError", "Forbidden"].contains(&code.as_str())) {
            let reason = result.messages().iter().find_map(|message| message.value()).unwrap_or("no reason given");
            return Err(ReadError::Unreadable(format!("{GET_DATA}: {reason}")));
        }
        for (nth, at) in result.timestamps().iter().enumerate() {
            let value = *required(result.values().get(nth), GET_DATA, "value for a timestamp")?;
            points.push(Point { at: required(timestamp(at), GET_DATA, "timestamp")?, value });
        }
    }
    points.sort_by_key(|point| std::cmp::Reverse(point.at));
    Ok(points)
}

#[cfg(test)]
mod tests {
    use aws_smithy_types::DateTime;

    use super::*;

    #[test]
    fn an_incomplete_reply_is_not_a_metric_without_points() {
        let result = || MetricDataResult::builder().id("m0");
        assert_eq!(points_of("m0", &[result().build()]), Ok(Vec::new()));
        assert!(points_of("m1", &[result().build()]).is_err());
        assert!(points_of("m0", &[result().timestamps(DateTime::from_secs(60)).build()]).is_err());
    }
}
