//! Figures that a document asks a person to check. The mesh can watch them continuously.

use std::collections::BTreeSet;

use super::chapters::{Chapters, Part};
use super::names::of_text;
use super::prose::Phrase;
use super::regions::Regions;
use super::{Said, Source, corrections, spell};
use crate::aws::Aws;
use crate::finding::Rule;
use crate::runbook::Step;
use crate::session::Value;

/// The denominator of an error rate, by the name of the error's metric.
const REQUESTS: [(&str, &str); 5] = [
    ("Errors", "Invocations"),
    ("5XXError", "Count"),
    ("4XXError", "Count"),
    ("5xx", "Count"),
    ("HTTPCode_Target_5XX_Count", "RequestCount"),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watch {
    pub name: String,
    pub line: usize,
    /// The region whose CloudWatch is asked.
    pub region: Option<String>,
    pub measure: Measure,
    /// The mistake of the document that `measure` does not have.
    pub corrected: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Measure {
    Alarm(String),
    Metric {
        /// Empty, with `metric`: the document does not name it.
        namespace: String,
        metric: String,
        /// Each as `NAME=VALUE`.
        dimensions: Vec<String>,
        statistic: String,
        divided_by: Option<&'static str>,
        above: Option<Limit>,
    },
}

/// A threshold in words, and as the number that a metric is compared with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limit {
    pub number: String,
    pub said: Said,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Figure {
    ErrorRate,
    Latency,
}

pub fn find(source: &Source<'_>, regions: &Regions) -> Vec<Watch> {
    let limits: Vec<(Figure, Option<String>, Limit)> = source.prose.phrases.iter().flat_map(limits).collect();
    let limit = |figure| limits.iter().find(|(of, _, _)| *of == figure).map(|(_, _, limit)| limit.clone());
    let mut found: Vec<Watch> = Vec::new();
    let chapters = Chapters::from_prose(source.prose);
    for step in source.runbook.steps.iter().filter(|step| !matches!(chapters.part(step.call.line), Part::Trouble(_))) {
        let mistake = corrections::finding(source, step, Rule::EmptyMetric);
        found.extend(of_step(step, &limit).into_iter().map(|watch| match mistake {
            Some(mistake) => corrected(watch, &mistake.problem),
            None => watch,
        }));
    }
    let mut seen = BTreeSet::new();
    found.retain(|watch| seen.insert(format!("{:?}", watch.measure)));
    // Limits without a command that reads the figure.
    let has = |figure: Figure| found.iter().any(|watch| figure_of(&watch.measure) == Some(figure));
    let unread: Vec<Watch> = [Figure::ErrorRate, Figure::Latency]
        .into_iter()
        .filter(|figure| !has(*figure))
        .filter_map(|figure| limits.iter().find(|(of, _, _)| *of == figure))
        .map(|(figure, statistic, limit)| unnamed(*figure, statistic.clone(), limit, regions))
        .collect();
    found.extend(unread);
    found
}

/// Whether the command becomes a check.
pub fn is_watched(step: &Step) -> bool {
    !of_step(step, &|_| None).is_empty()
}

fn of_step(step: &Step, limit: &dyn Fn(Figure) -> Option<Limit>) -> Vec<Watch> {
    let Some(aws) = &step.aws else { return Vec::new() };
    match aws.command.as_str() {
        "describe-alarms" if aws.service == "cloudwatch" => alarms(step, aws),
        "get-metric-statistics" => metric(step, aws, limit).into_iter().collect(),
        _ => Vec::new(),
    }
}

/// Replaces a metric that never has data with the one that AWS publishes.
fn corrected(mut watch: Watch, problem: &str) -> Watch {
    if let Measure::Metric { metric, dimensions, .. } = &mut watch.measure {
        dimensions.retain(|dimension| !dimension.starts_with("TableName="));
        for dimension in dimensions.iter_mut().filter(|dimension| dimension.starts_with("ApiName=")) {
            *dimension = format!("ApiId={}", spell::blank("id of the API"));
        }
        *metric = metric.replace("XXError", "xx");
    }
    Watch { corrected: Some(problem.to_owned()), ..watch }
}

fn alarms(step: &Step, aws: &Aws) -> Vec<Watch> {
    let names = aws.options.get("alarm-names").into_iter().flatten().filter_map(Value::known);
    let watch = |name: &str| Watch {
        name: of_text(name),
        line: step.call.line,
        region: step.region().map(str::to_owned),
        measure: Measure::Alarm(name.to_owned()),
        corrected: None,
    };
    names.map(watch).collect()
}

fn metric(step: &Step, aws: &Aws, limit: &dyn Fn(Figure) -> Option<Limit>) -> Option<Watch> {
    let (namespace, metric) = (aws.text("namespace")?, aws.text("metric-name")?);
    // The mesh measures it for each global table.
    if metric == "ReplicationLatency" {
        return None;
    }
    let dimension = |word: &Value| {
        let (name, value) = word.raw().strip_prefix("Name=")?.split_once(",Value=")?;
        let value = if word.known().is_some() { value.to_owned() } else { value.replace('\u{fffc}', "<name>") };
        Some(format!("{name}={value}"))
    };
    let divided_by = REQUESTS.iter().find(|(errors, _)| *errors == metric).map(|(_, all)| *all);
    let figure =
        if divided_by.is_some() { Some(Figure::ErrorRate) } else { is_time(metric).then_some(Figure::Latency) };
    let statistics = aws.options.get("statistics").into_iter().flatten().next_back().map(Value::shown);
    let statistics = statistics.and_then(|all| all.split(',').next_back().map(str::to_owned));
    // Its value does not indicate a problem: the document names no limit for it.
    let mut above = figure.and_then(limit);
    if let Some(limit) = above.as_mut().filter(|_| metric.contains("ResponseTime")) {
        // A load balancer counts in seconds.
        limit.number = limit.number.parse::<f64>().map_or(limit.number.clone(), |number| (number / 1000.0).to_string());
    }
    if figure.is_none() && !is_trouble(metric) {
        return None;
    }
    let service = namespace.rsplit('/').next().unwrap_or(namespace);
    Some(Watch {
        name: of_text(&format!("{service} {metric}")),
        line: step.call.line,
        region: step.region().map(str::to_owned),
        measure: Measure::Metric {
            namespace: namespace.to_owned(),
            metric: metric.to_owned(),
            dimensions: aws.options.get("dimensions").into_iter().flatten().filter_map(dimension).collect(),
            statistic: statistics.unwrap_or_else(|| "Average".to_owned()),
            divided_by,
            above,
        },
        corrected: None,
    })
}

fn is_time(metric: &str) -> bool {
    ["Latency", "ResponseTime"].iter().any(|word| metric.contains(word))
}

fn is_trouble(metric: &str) -> bool {
    ["Error", "Throttle", "Fail", "5XX", "Unhealthy", "Lag", "Dropped"].iter().any(|word| metric.contains(word))
}

fn figure_of(measure: &Measure) -> Option<Figure> {
    match measure {
        Measure::Metric { divided_by: Some(_), .. } => Some(Figure::ErrorRate),
        Measure::Metric { metric, .. } if is_time(metric) => Some(Figure::Latency),
        Measure::Metric { .. } | Measure::Alarm(_) => None,
    }
}

fn unnamed(figure: Figure, statistic: Option<String>, limit: &Limit, regions: &Regions) -> Watch {
    let name = if figure == Figure::ErrorRate { "error-rate" } else { "latency" };
    Watch {
        name: name.to_owned(),
        line: limit.said.line,
        region: regions.standby.as_ref().map(|region| region.text.clone()),
        measure: Measure::Metric {
            namespace: String::new(),
            metric: String::new(),
            dimensions: Vec::new(),
            statistic: statistic.unwrap_or_else(|| "Average".to_owned()),
            divided_by: None,
            above: Some(limit.clone()),
        },
        corrected: None,
    }
}

/// `Error rates (<1% threshold)`, `latency >1000ms p95`: which figure, which percentile, and the limit.
fn limits(phrase: &Phrase) -> Vec<(Figure, Option<String>, Limit)> {
    let text = phrase.text.to_lowercase();
    let mut found = Vec::new();
    for (at, _) in text.match_indices(['<', '>']) {
        let (before, after) = text.split_at(at);
        let after = after.trim_start_matches(['<', '>', '=', ' ']);
        let digits = after.find(|letter: char| !letter.is_ascii_digit() && letter != '.').unwrap_or(after.len());
        let (number, unit) = after.split_at(digits);
        let (Ok(value), unit) = (number.trim_end_matches('.').parse::<f64>(), unit.trim_start()) else { continue };
        let figure = if before.contains("error") && unit.starts_with('%') && !before.contains("latency") {
            Figure::ErrorRate
        } else if before.contains("latency") && unit.starts_with("ms") {
            Figure::Latency
        } else {
            continue;
        };
        let number = if figure == Figure::ErrorRate { value / 100.0 } else { value };
        let percentile = text.split(|letter: char| !letter.is_ascii_alphanumeric()).find(|word| is_percentile(word));
        let percentile = percentile.filter(|_| figure == Figure::Latency).map(str::to_owned);
        found.push((
            figure,
            percentile,
            Limit { number: number.to_string(), said: Said::new(phrase.text.clone(), phrase.line) },
        ));
    }
    found
}

fn is_percentile(word: &str) -> bool {
    word.strip_prefix('p').is_some_and(|number| matches!(number, "50" | "90" | "95" | "99"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_in_words_is_a_number() {
        let found = |text: &str| {
            let phrase = Phrase { text: text.to_owned(), ..Phrase::default() };
            limits(&phrase).into_iter().map(|(_, percentile, limit)| (percentile, limit.number)).collect::<Vec<_>>()
        };
        let p95 = Some("p95".to_owned());
        assert_eq!(found("Error rates (<1% threshold)"), [(None, "0.01".to_owned())]);
        assert_eq!(found("Latency (p95 < 500ms threshold)"), [(p95.clone(), "500".to_owned())]);
        let both = found("Error rate >2% or latency >1000ms p95");
        assert_eq!(both, [(None, "0.02".to_owned()), (p95, "1000".to_owned())]);
        assert!(found("Cost: < $15/month, lag < 1 second").is_empty());
    }
}
