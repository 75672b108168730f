//! Probes of CloudWatch metrics and alarms, which show what the senders of requests see. Without data from CloudWatch
//! the result is unknown.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::manifest::{Metric, MissingData};
use mesh_core::model::ids::RegionId;
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_provider_api::probe::MetricProbe;

use super::deadline::Deadline;
use super::regional_clients::{RegionalClients, read_failure};
use crate::aws::cloudwatch::{Point, Series};
use crate::probe_error::ProbeError;

/// Publishers are late: a load balancer by one to three minutes (AWS, "CloudWatch metrics for your load balancer").
const PUBLISH_DELAY: Duration = Duration::from_secs(180);

impl RegionalClients {
    pub(crate) async fn metric(
        &self,
        request: &MetricProbe,
        region: &RegionId,
        timeout: Duration,
        now: Timestamp,
    ) -> Result<Duration, ProbeError> {
        let deadline = Deadline::after(timeout);
        let metric_region = request.metric.published_in.as_ref().unwrap_or(region);
        let cloudwatch = self.cloudwatch(metric_region);
        let (series, (from, until)) = (queries(request), range(request, now));
        let call = async { cloudwatch.points(&series, from, until).await.map_err(read_failure) };
        let result = deadline.run_on_dependency(&format!("CloudWatch in {metric_region} gave no answer"), call).await?;
        evaluate(request, &result)?;
        Ok(deadline.elapsed())
    }

    pub(crate) async fn alarm(
        &self,
        alarm: &str,
        metric_region: &RegionId,
        timeout: Duration,
    ) -> Result<Duration, ProbeError> {
        let deadline = Deadline::after(timeout);
        let cloudwatch = self.cloudwatch(metric_region);
        let call = async { cloudwatch.alarm(alarm).await.map_err(read_failure) };
        let result = deadline.run_on_dependency(&format!("CloudWatch in {metric_region} gave no answer"), call).await?;
        match result.state.as_str() {
            "OK" => Ok(deadline.elapsed()),
            "ALARM" => Err(ProbeError::Target(format!("alarm {alarm}: {}", result.reason))),
            state => Err(ProbeError::prober(format!("alarm {alarm} is {state}: {}", result.reason))),
        }
    }
}

fn queries(request: &MetricProbe) -> Vec<Series<'_>> {
    let Metric { namespace, metric, dimensions, divided_by, published_in: _ } = &request.metric;
    let series_of = |metric| Series {
        namespace,
        metric,
        dimensions: dimensions.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect(),
        statistic: &request.statistic,
        period: request.period,
    };
    std::iter::once(metric.as_str()).chain(divided_by.as_deref()).map(series_of).collect()
}

/// Whole periods that have ended: a sum over half a minute would look like half the load.
fn range(request: &MetricProbe, now: Timestamp) -> (Timestamp, Timestamp) {
    let period = duration_millis(request.period).max(1);
    let until = now.as_millis() / period * period;
    let window = period
        .saturating_mul(u64::from(request.datapoints))
        .saturating_add(duration_millis(PUBLISH_DELAY))
        .max(2 * period);
    (Timestamp::from_millis(until.saturating_sub(window.div_ceil(period) * period)), Timestamp::from_millis(until))
}

/// `result`: the metric's points and the divisor's, newest first.
fn evaluate(request: &MetricProbe, result: &[Vec<Point>]) -> Result<(), ProbeError> {
    let points = match (&request.metric.divided_by, result) {
        (None, [points, ..]) => points.clone(),
        (Some(_), [points, divisors, ..]) => quotients(points, divisors),
        _ => Vec::new(),
    };
    let name = name(request);
    let required = usize::try_from(request.datapoints.max(1)).unwrap_or(usize::MAX);
    let newest: Vec<f64> =
        points.iter().map(|point| point.value).filter(|value| value.is_finite()).take(required).collect();
    let Some(last) = newest.first() else {
        return match request.missing {
            MissingData::Passing => Ok(()),
            MissingData::Unknown => Err(ProbeError::prober(format!("{name}: nothing was published recently"))),
        };
    };
    let breaches: Vec<String> = newest.iter().map_while(|value| request.threshold.violation(*value)).collect();
    match breaches.first() {
        Some(breach) if breaches.len() >= required => {
            let suffix = if required > 1 { format!(", as in {required} periods in a row") } else { String::new() };
            Err(ProbeError::Target(format!("{name} {breach}{suffix}")))
        }
        // All known points are beyond the threshold, but there are too few of them to decide.
        Some(_) if breaches.len() == newest.len() && request.missing == MissingData::Unknown => {
            Err(ProbeError::prober(format!(
                "{name}: only {} of {required} periods are known, the last is {last}",
                newest.len()
            )))
        }
        Some(_) | None => Ok(()),
    }
}

fn name(request: &MetricProbe) -> String {
    let Metric { namespace, metric, divided_by, .. } = &request.metric;
    let by = divided_by.as_ref().map(|divisor| format!(" / {divisor}")).unwrap_or_default();
    format!("{namespace} {metric}{by} ({})", request.statistic)
}

/// Divides a metric by its divisor. Some counts are published only when they are not zero, so a missing point counts as
/// zero.
fn quotients(points: &[Point], divisors: &[Point]) -> Vec<Point> {
    let values: BTreeMap<Timestamp, f64> = points.iter().map(|point| (point.at, point.value)).collect();
    let nonzero = divisors.iter().filter(|divisor| divisor.value != 0.0);
    nonzero
        .map(|divisor| {
            let value = values.get(&divisor.at).copied().unwrap_or(0.0);
            Point { at: divisor.at, value: value / divisor.value }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use mesh_core::manifest::Threshold;

    use super::*;

    fn request(datapoints: u32, missing: MissingData, divided_by: Option<&str>) -> MetricProbe {
        MetricProbe {
            metric: Metric {
                namespace: "AWS/ApplicationELB".to_owned(),
                metric: "HTTPCode_Target_5XX_Count".to_owned(),
                dimensions: BTreeMap::new(),
                divided_by: divided_by.map(str::to_owned),
                published_in: None,
            },
            statistic: "Sum".to_owned(),
            period: Duration::from_secs(60),
            datapoints,
            threshold: Threshold { above: Some("0.5".parse().expect("a number")), below: None },
            missing,
        }
    }

    /// Newest first, a minute apart; none where nothing was published.
    fn series(values: &[Option<f64>]) -> Vec<Point> {
        let at = |back: usize| Timestamp::from_millis(u64::try_from(1_000_000 - back * 60_000).expect("small"));
        values.iter().enumerate().filter_map(|(back, value)| Some(Point { at: at(back), value: (*value)? })).collect()
    }

    fn evaluated(request: &MetricProbe, result: &[Vec<Point>]) -> &'static str {
        match evaluate(request, result) {
            Ok(()) => "passed",
            Err(ProbeError::Target(_) | ProbeError::Unhealthy(_)) => "failed",
            Err(ProbeError::Prober(_)) => "unknown",
        }
    }

    #[test]
    fn all_of_the_newest_points_must_be_beyond_the_threshold() {
        let three = request(3, MissingData::Unknown, None);
        for (values, expected) in [
            ([Some(1.0), Some(1.0), Some(1.0), Some(0.0)], "failed"),
            ([Some(1.0), Some(1.0), Some(0.0), Some(1.0)], "passed"),
            ([Some(0.0), Some(1.0), Some(1.0), Some(1.0)], "passed"),
            ([Some(1.0), Some(1.0), None, None], "unknown"),
            ([Some(1.0), Some(0.0), None, None], "passed"),
            ([Some(f64::NAN), None, None, None], "unknown"),
            ([None, None, None, None], "unknown"),
        ] {
            assert_eq!(evaluated(&three, &[series(&values)]), expected, "{values:?}");
        }
    }

    #[test]
    fn missing_data_passes_only_if_the_manifest_allows_it() {
        assert_eq!(evaluated(&request(1, MissingData::Unknown, None), &[Vec::new()]), "unknown");
        assert_eq!(evaluated(&request(1, MissingData::Passing, None), &[Vec::new()]), "passed");
        assert_eq!(evaluated(&request(2, MissingData::Passing, None), &[series(&[Some(9.0)])]), "passed");
    }

    #[test]
    fn errors_are_evaluated_relative_to_requests() {
        let rate = request(1, MissingData::Unknown, Some("RequestCount"));
        let evaluated =
            |errors: &[Option<f64>], requests: &[Option<f64>]| evaluated(&rate, &[series(errors), series(requests)]);
        assert_eq!(evaluated(&[Some(60.0)], &[Some(100.0)]), "failed");
        assert_eq!(evaluated(&[Some(60.0)], &[Some(1000.0)]), "passed");
        assert_eq!(evaluated(&[None], &[Some(1000.0)]), "passed", "no error was counted, so none was published");
        assert_eq!(evaluated(&[Some(60.0)], &[None]), "unknown", "nobody asked");
        assert_eq!(evaluated(&[Some(60.0)], &[Some(0.0)]), "unknown");
    }

    #[test]
    fn a_period_that_has_not_ended_is_not_queried() {
        let (from, until) = range(&request(3, MissingData::Unknown, None), Timestamp::from_millis(1_000_059_999));
        assert_eq!(until.as_millis() % 60_000, 0);
        assert!(until.as_millis() <= 1_000_059_999 && from.as_millis() % 60_000 == 0);
        assert_eq!(
            (until.as_millis() - from.as_millis()) / 60_000,
            6,
            "three, and three minutes in which it may be late"
        );
    }
}
