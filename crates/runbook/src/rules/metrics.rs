//! Queries of CloudWatch. A metric that does not exist has no datapoints, which looks like "no errors".

use super::gateway::http_api_line;
use crate::finding::{Finding, Rule};
use crate::runbook::{Runbook, Step};

pub fn joined_statistics(runbook: &Runbook<'_>) -> Vec<Finding> {
    let check = |step: &Step| {
        let mut statistics = step.aws.as_ref()?.options.get("statistics")?.iter().filter_map(|word| word.literal());
        let joined = statistics.find(|word| word.contains(',') && !word.starts_with('['))?;
        let (problem, suggestion) =
            (format!("`{joined}` is one word"), format!("--statistics {}", joined.replace(',', " ")));
        Some(step.finding(Rule::JoinedStatistics, problem, "CloudWatch refuses the query", suggestion))
    };
    queries(runbook).filter_map(check).collect()
}

pub fn empty_metrics(runbook: &Runbook<'_>) -> Vec<Finding> {
    let http_api = http_api_line(runbook);
    let check = |step: &Step| {
        let aws = step.aws.as_ref()?;
        let dimensions = aws.options.get("dimensions")?;
        let has = |name: &str| dimensions.iter().any(|word| word.raw().starts_with(&format!("Name={name},")));
        let (problem, suggestion) = match (aws.text("namespace")?, aws.text("metric-name")?, http_api) {
            ("AWS/DynamoDB", "UserErrors", _) if has("TableName") => (
                "DynamoDB counts `UserErrors` for the account, not for a table".to_owned(),
                "the query without `--dimensions`; for a table's throttles, `ReadThrottleEvents` and `WriteThrottleEvents`",
            ),
            ("AWS/ApiGateway", _, Some(line)) if has("ApiName") => (
                format!("the API of this document is an HTTP API (line {line}), whose metrics have no `ApiName`"),
                "`Name=ApiId,Value=ID`; its errors are the metrics `4xx` and `5xx`",
            ),
            _ => return None,
        };
        Some(step.finding(Rule::EmptyMetric, problem, "the result is always empty", suggestion.to_owned()))
    };
    queries(runbook).filter_map(check).collect()
}

fn queries<'a>(runbook: &'a Runbook<'_>) -> impl Iterator<Item = &'a Step> {
    runbook.steps.iter().filter(|step| step.is("cloudwatch", "get-metric-statistics"))
}
