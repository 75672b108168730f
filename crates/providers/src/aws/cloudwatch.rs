//! CloudWatch: metrics of replication lag, and whatever metric or alarm a check names.

use std::time::Duration;

use aws_config::SdkConfig;
use aws_sdk_cloudwatch::Client;
use aws_sdk_cloudwatch::operation::get_metric_statistics::builders::GetMetricStatisticsFluentBuilder;
use aws_sdk_cloudwatch::types::{Datapoint, Dimension, Statistic};
use mesh_core::model::ids::RegionId;
use mesh_core::model::time::Timestamp;

use super::config::cross_region;
use super::date::{date_time, timestamp};
use super::error::{ErrorCodes, ReadError, is_unreachable};
use super::reply::{required, signed};

mod metrics;

pub use metrics::{Point, Series};

const OPERATION: &str = "cloudwatch:GetMetricStatistics";
/// Older datapoints are no evidence about a replica now.
const WINDOW: Duration = Duration::from_secs(600);

#[derive(Clone, Debug)]
pub struct CloudWatch {
    client: Client,
    period_s: u32,
}

/// A metric whose values are durations.
pub struct LagMetric {
    pub namespace: &'static str,
    pub name: &'static str,
    pub units_per_second: f64,
}

/// The greatest lag that was measured in the period which begins at `at`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LagPoint {
    pub at: Timestamp,
    pub lag: Duration,
}

/// The answer from CloudWatch in a region that may be down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LagReading {
    /// Oldest first.
    Measured(Vec<LagPoint>),
    /// CloudWatch could not be reached, or failed.
    Unreachable(String),
}

impl LagReading {
    /// The points, for a caller to whom an unreachable CloudWatch is a failed read.
    pub fn points(self) -> Result<Vec<LagPoint>, ReadError> {
        match self {
            Self::Measured(points) => Ok(points),
            Self::Unreachable(reason) => Err(ReadError::Unreadable(reason)),
        }
    }
}

impl CloudWatch {
    pub fn new(config: &SdkConfig, period_s: u32) -> Self {
        Self { client: Client::new(config), period_s }
    }

    /// CloudWatch of another region, which may be dead.
    pub fn cross_region(config: &SdkConfig, region: &RegionId, period_s: u32, call_timeout: Duration) -> Self {
        Self::new(&cross_region(config, region, call_timeout), period_s)
    }

    /// A lag over the last ten minutes. Periods with a negative value are left out.
    pub async fn lag(
        &self,
        metric: &LagMetric,
        dimensions: &[(&str, &str)],
        now: Timestamp,
    ) -> Result<LagReading, ReadError> {
        match self.maxima(metric.namespace, metric.name, dimensions, now).send().await {
            Ok(output) => {
                points(output.datapoints(), |value| Duration::try_from_secs_f64(value / metric.units_per_second))
                    .map(LagReading::Measured)
            }
            Err(error) => {
                match (
                    is_unreachable(&ErrorCodes::NONE, &error),
                    ReadError::from_sdk(&ErrorCodes::NONE, OPERATION, &error),
                ) {
                    (true, error) => Ok(LagReading::Unreachable(error.reason())),
                    (false, error) => Err(error),
                }
            }
        }
    }

    fn maxima(
        &self,
        namespace: &str,
        metric: &str,
        dimensions: &[(&str, &str)],
        now: Timestamp,
    ) -> GetMetricStatisticsFluentBuilder {
        // The period that `now` is in has not ended.
        let until = now.plus(Duration::from_secs(u64::from(self.period_s)));
        self.client
            .get_metric_statistics()
            .namespace(namespace)
            .metric_name(metric)
            .set_dimensions(Some(dimensions.iter().map(dimension).collect()))
            .statistics(Statistic::Maximum)
            .period(signed(self.period_s))
            .start_time(date_time(now.minus(WINDOW)))
            .end_time(date_time(until))
    }
}

fn dimension((name, value): &(&str, &str)) -> Dimension {
    Dimension::builder().name(*name).value(*value).build()
}

fn points<E>(datapoints: &[Datapoint], lag: impl Fn(f64) -> Result<Duration, E>) -> Result<Vec<LagPoint>, ReadError> {
    let mut points = Vec::new();
    for point in datapoints {
        let at = required(point.timestamp().and_then(timestamp), OPERATION, "Timestamp")?;
        if let Ok(lag) = lag(required(point.maximum(), OPERATION, "Maximum")?) {
            points.push(LagPoint { at, lag });
        }
    }
    points.sort_unstable();
    Ok(points)
}
