//! CloudWatch: the replication lag that RDS and DynamoDB publish, and whatever metric or alarm a check names.

use std::time::Duration;

use aws_config::SdkConfig;
use aws_smithy_types::DateTime;
use aws_smithy_types::date_time::Format;
use mesh_core::ids::RegionId;
use mesh_core::time::Timestamp;
use serde::{Deserialize, Deserializer, de};
use serde_json::{Value, json};

use super::config::elsewhere;
use super::date;
use super::error::{Codes, ReadError, is_unreachable};
use super::plain::Plain;

mod metrics;

pub(crate) use metrics::{Point, Series};

const OPERATION: &str = "cloudwatch:GetMetricStatistics";
/// Older datapoints say nothing about a replica now.
const WINDOW: Duration = Duration::from_secs(600);

#[derive(Clone, Debug)]
pub(crate) struct CloudWatch {
    client: Plain,
    period_s: u32,
}

/// The greatest lag that was measured in the period which begins at `at`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LagPoint {
    pub at: Timestamp,
    pub lag: Duration,
}

/// The answer from CloudWatch in a region that may be down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Latency {
    /// Oldest first.
    Measured(Vec<LagPoint>),
    /// CloudWatch could not be reached, or failed.
    Unreachable(String),
}

/// GetMetricStatistics, as CloudWatch answers it.
#[derive(Deserialize)]
struct Statistics {
    #[serde(rename = "Datapoints", default)]
    points: Vec<Datapoint>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Datapoint {
    timestamp: At,
    maximum: Option<f64>,
}

/// A time as [`Plain`] gives it.
struct At(Timestamp);

impl<'de> Deserialize<'de> for At {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let time = DateTime::from_str(&text, Format::DateTimeWithOffset).ok();
        let time = time.and_then(|time| date::timestamp(&time));
        time.map(Self).ok_or_else(|| de::Error::custom(format!("{text:?} for a time")))
    }
}

impl CloudWatch {
    pub(crate) fn new(config: &SdkConfig, period_s: u32) -> Self {
        Self { client: Plain::new(config, "cloudwatch"), period_s }
    }

    /// CloudWatch of another region, which may be dead.
    pub(crate) fn elsewhere(config: &SdkConfig, region: &RegionId, period_s: u32, call_timeout: Duration) -> Self {
        Self::new(&elsewhere(config, region, call_timeout), period_s)
    }

    /// The lag of a read replica over the last ten minutes, oldest first. Periods in which RDS reports -1, that it
    /// does not replicate, are left out.
    pub(crate) async fn replica_lag(&self, instance: &str, now: Timestamp) -> Result<Vec<LagPoint>, ReadError> {
        let dimensions = json!([{ "Name": "DBInstanceIdentifier", "Value": instance }]);
        let input = self.asked("AWS/RDS", "ReplicaLag", &dimensions, now);
        let found = self.client.read_as("GetMetricStatistics", input).await?;
        Ok(points(found, Duration::try_from_secs_f64))
    }

    /// The latency of replication to `receiving` over the last ten minutes, as published by DynamoDB in this client's
    /// region.
    pub(crate) async fn replication_latency(
        &self,
        table: &str,
        receiving: &RegionId,
        now: Timestamp,
    ) -> Result<Latency, ReadError> {
        let dimensions = json!([{ "Name": "TableName", "Value": table }, { "Name": "ReceivingRegion", "Value": receiving.as_str() }]);
        let input = self.asked("AWS/DynamoDB", "ReplicationLatency", &dimensions, now);
        match self.client.send("GetMetricStatistics", &input).await {
            Ok(answer) => {
                let found = serde_json::from_value(answer.body)
                    .map_err(|error| ReadError::Unreadable(format!("{OPERATION}: the answer has {error}")))?;
                Ok(Latency::Measured(points(found, |value| Duration::try_from_secs_f64(value / 1000.0))))
            }
            Err(error) => {
                match (is_unreachable(&Codes::NONE, &error), ReadError::of(&Codes::NONE, OPERATION, &error)) {
                    (true, error) => Ok(Latency::Unreachable(error.reason())),
                    (false, error) => Err(error),
                }
            }
        }
    }

    fn asked(&self, namespace: &str, metric: &str, dimensions: &Value, now: Timestamp) -> Value {
        // The period that `now` is in has not ended.
        let until = now.plus(Duration::from_secs(u64::from(self.period_s)));
        json!({
            "Namespace": namespace,
            "MetricName": metric,
            "Dimensions": dimensions,
            "Statistics": ["Maximum"],
            "Period": self.period_s,
            "StartTime": seconds(now.minus(WINDOW)),
            "EndTime": seconds(until),
        })
    }
}

/// As [`Plain`] takes a time.
fn seconds(at: Timestamp) -> f64 {
    date::date_time(at).as_secs_f64()
}

fn points<E>(found: Statistics, lag: impl Fn(f64) -> Result<Duration, E>) -> Vec<LagPoint> {
    let read = |point: Datapoint| Some(LagPoint { at: point.timestamp.0, lag: lag(point.maximum?).ok()? });
    let mut points: Vec<LagPoint> = found.points.into_iter().filter_map(read).collect();
    points.sort_unstable();
    points
}
