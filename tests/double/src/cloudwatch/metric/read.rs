use std::collections::{BTreeMap, BTreeSet};

use super::{HOUR_MS, by_period, invalid_value, key, missing};
use crate::cloudwatch::{Datum, check_supported, page};
use crate::error::ApiError;
use crate::wire::Node;
use crate::world::World;

const STATISTICS: [&str; 5] = ["Average", "Maximum", "Minimum", "SampleCount", "Sum"];
const DATAPOINTS_MAX: u64 = 1440;
const QUERIES_MAX: usize = 500;
const POINTS_PER_RESPONSE_MAX: i64 = 100_800;
/// From which age on data are kept by the minute, by five and by the hour only.
const MINUTES_AFTER_MS: u64 = 3 * HOUR_MS;
const FIVE_MINUTES_AFTER_MS: u64 = 15 * 24 * HOUR_MS;
const HOURS_AFTER_MS: u64 = 63 * 24 * HOUR_MS;

pub fn statistics(world: &World, region: &str, input: &Node) -> Result<Node, ApiError> {
    let supported = ["Namespace", "MetricName", "Dimensions", "StartTime", "EndTime", "Period", "Statistics", "Unit"];
    check_supported(input, &[&supported[..], &["ExtendedStatistics"]].concat())?;
    let name = input.required("MetricName")?;
    let key = key(region, &input.required("Namespace")?, name.clone(), input)?;
    let range = Range::parse(input, input, world.now_ms)?;
    let requested = input.str_list("Statistics");
    if let Some(other) = requested.iter().find(|name| !STATISTICS.contains(&name.as_str())) {
        return Err(invalid_value(format!("The statistic {other} is not valid")));
    }
    if !input.list("ExtendedStatistics").is_empty() {
        return Err(ApiError::unsupported("extended statistics"));
    }
    if requested.is_empty() {
        return Err(ApiError::bad("MissingParameter", "At least one of Statistics and ExtendedStatistics is needed"));
    }
    if (range.end_ms - range.start_ms) / range.period_ms > DATAPOINTS_MAX {
        return Err(ApiError::bad(
            "InvalidParameterCombination",
            "You have requested up to more than 1,440 datapoints",
        ));
    }
    let metric = world.cloudwatch.metrics.get(&key);
    let unit = metric.map(|metric| metric.unit.clone()).unwrap_or_default();
    if input.str("Unit").is_some_and(|requested_unit| requested_unit != unit) {
        return Ok(Node::map().with("Label", name).with("Datapoints", Node::List("member", Vec::new())));
    }
    let buckets = range.buckets(metric.map(|metric| metric.data.as_slice()).unwrap_or_default());
    let points = buckets.into_iter().map(|(at, sum)| {
        let point = Node::map().with("Timestamp", Node::Time(at));
        let point = requested.iter().fold(point, |point, name| point.with(name, sum.statistic(name)));
        point.with("Unit", &unit)
    });
    Ok(Node::map().with("Label", name).with("Datapoints", Node::List("member", points.collect())))
}

pub fn data(world: &World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["MetricDataQueries", "StartTime", "EndTime", "ScanBy", "MaxDatapoints", "NextToken"])?;
    let queries = input.list("MetricDataQueries");
    if queries.is_empty() || queries.len() > QUERIES_MAX {
        return Err(invalid_value("MetricDataQueries must hold 1 to 500 queries"));
    }
    let newest_first = match input.str("ScanBy").as_deref() {
        None | Some("TimestampDescending") => true,
        Some("TimestampAscending") => false,
        Some(other) => return Err(invalid_value(format!("The value {other} for parameter ScanBy is invalid."))),
    };
    let limit = input.int("MaxDatapoints")?.unwrap_or(POINTS_PER_RESPONSE_MAX);
    if !(1..=POINTS_PER_RESPONSE_MAX).contains(&limit) {
        return Err(invalid_value("MaxDatapoints must be between 1 and 100,800"));
    }
    let mut ids = BTreeSet::new();
    let mut series = Vec::new();
    for query in queries {
        let parsed = Series::read(world, region, input, query, newest_first)?;
        if !ids.insert(parsed.id.clone()) {
            return Err(ApiError::bad("ValidationError", format!("The id {} is used more than once", parsed.id)));
        }
        series.push(parsed);
    }
    let (mut skip, mut capacity) = (page::start(input)?, usize::try_from(limit).unwrap_or(usize::MAX));
    let (total, start) = (series.iter().map(|entry| entry.points.len()).sum::<usize>(), skip);
    let mut results = Vec::new();
    for entry in series.iter().filter(|entry| entry.returned) {
        let rendered: Vec<&(u64, f64)> = entry.points.iter().skip(skip).take(capacity).collect();
        let all = skip + rendered.len() >= entry.points.len();
        skip = skip.saturating_sub(entry.points.len());
        capacity -= rendered.len();
        results.push(
            Node::map()
                .with("Id", &entry.id)
                .with("Label", &entry.label)
                .with("Timestamps", Node::List("member", rendered.iter().map(|(at, _)| Node::Time(*at)).collect()))
                .with("Values", Node::List("member", rendered.iter().map(|(_, value)| Node::Float(*value)).collect()))
                .with("StatusCode", if all { "Complete" } else { "PartialData" }),
        );
    }
    let end = start.saturating_add(usize::try_from(limit).unwrap_or(usize::MAX));
    let next = (end < total).then(|| end.to_string());
    Ok(Node::map().with("MetricDataResults", Node::List("member", results)).with_some("NextToken", next))
}

/// `p0.0` to `p100`, with up to ten digits behind the point.
fn percentile(statistic: &str) -> Result<Option<f64>, ApiError> {
    let Some(rank) = statistic.strip_prefix('p') else {
        return Ok(None);
    };
    let plain = rank.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') && rank.len() <= 14;
    match rank.parse::<f64>() {
        Ok(rank) if plain && (0.0..=100.0).contains(&rank) => Ok(Some(rank)),
        _ => Err(invalid_value(format!("The value {statistic} for parameter Stat is invalid."))),
    }
}

struct Series {
    id: String,
    label: String,
    returned: bool,
    points: Vec<(u64, f64)>,
}

impl Series {
    fn read(world: &World, region: &str, input: &Node, query: &Node, newest_first: bool) -> Result<Self, ApiError> {
        check_supported(query, &["Id", "MetricStat", "Label", "ReturnData", "Expression"])?;
        let id = query.required("Id")?;
        let is_valid = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
        if !id.starts_with(|letter: char| letter.is_ascii_lowercase()) || !id.chars().all(is_valid) {
            return Err(ApiError::bad("ValidationError", format!("The value {id} for parameter Id is invalid.")));
        }
        let stat = query.get("MetricStat").ok_or_else(|| ApiError::unsupported("metric math"))?;
        let metric = stat.get("Metric").ok_or_else(|| missing("Metric"))?;
        let name = metric.required("MetricName")?;
        let key = key(region, &metric.required("Namespace")?, name.clone(), metric)?;
        let statistic = stat.required("Stat")?;
        let rank = percentile(&statistic)?;
        if rank.is_none() && !STATISTICS.contains(&statistic.as_str()) {
            return Err(ApiError::unsupported(format!("the statistic {statistic}")));
        }
        let range = Range::parse(input, stat, world.now_ms)?;
        let matching = world.cloudwatch.metrics.get(&key);
        let matching = matching.filter(|metric| stat.str("Unit").is_none_or(|unit| unit == metric.unit));
        let buckets = range.buckets(matching.map(|metric| metric.data.as_slice()).unwrap_or_default());
        let value = |sum: &Datum| rank.map_or_else(|| Some(sum.statistic(&statistic)), |rank| sum.percentile(rank));
        let mut points: Vec<(u64, f64)> = buckets.iter().filter_map(|(at, sum)| Some((*at, value(sum)?))).collect();
        if newest_first {
            points.reverse();
        }
        let returned = query.bool("ReturnData")?.unwrap_or(true);
        if !returned {
            points.clear();
        }
        Ok(Self { id, label: query.str("Label").unwrap_or(name), returned, points })
    }
}

struct Range {
    start_ms: u64,
    end_ms: u64,
    period_ms: u64,
}

impl Range {
    fn parse(times: &Node, stat: &Node, now_ms: u64) -> Result<Self, ApiError> {
        let start_ms = times.time("StartTime")?.ok_or_else(|| missing("StartTime"))?;
        let end_ms = times.time("EndTime")?.ok_or_else(|| missing("EndTime"))?;
        if start_ms >= end_ms {
            let text = "The parameter StartTime must be less than the parameter EndTime.";
            return Err(ApiError::bad("InvalidParameterCombination", text));
        }
        let period = stat.int("Period")?.ok_or_else(|| missing("Period"))?;
        if !([1, 5, 10, 20, 30].contains(&period) || (period > 0 && period % 60 == 0)) {
            let text = format!("The parameter Period must be 1, 5, 10, 20, 30 or a multiple of 60, not {period}.");
            return Err(invalid_value(text));
        }
        let age_ms = now_ms.saturating_sub(start_ms);
        let kept = [(HOURS_AFTER_MS, 3600), (FIVE_MINUTES_AFTER_MS, 300), (MINUTES_AFTER_MS, 60)];
        if let Some((_, step)) = kept.iter().find(|(after, _)| age_ms > *after).filter(|(_, step)| period % step != 0) {
            return Err(invalid_value(format!(
                "The parameter Period must be a multiple of {step} for data of that age."
            )));
        }
        let period_ms = u64::try_from(period).unwrap_or(60).saturating_mul(1000);
        Ok(Self { start_ms, end_ms, period_ms })
    }

    fn buckets(&self, data: &[Datum]) -> BTreeMap<u64, Datum> {
        by_period(data, self.start_ms, self.end_ms, self.period_ms)
    }
}
