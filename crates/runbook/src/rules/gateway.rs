//! API Gateway has two kinds of APIs, with commands of their own.

use crate::finding::{Finding, Rule};
use crate::runbook::{Runbook, Step};

/// In a document with one of these there is an HTTP API.
const HTTP: [&str; 3] = ["aws_apigatewayv2_api", "AWS::ApiGatewayV2::Api", "aws apigatewayv2 "];
/// With one of these there is also a REST API.
const REST: [&str; 4] = ["aws_api_gateway_rest_api", "AWS::ApiGateway::RestApi", "get-rest-apis", "create-rest-api"];
const PATH: &str = "path=/*/*/throttling";

/// The first line that names an HTTP API, if the document has no REST API.
pub fn http_api_line(runbook: &Runbook<'_>) -> Option<usize> {
    let mentions = |markers: &[&str]| {
        runbook.document.lines.iter().position(|line| markers.iter().any(|marker| line.contains(marker)))
    };
    mentions(&HTTP).filter(|_| mentions(&REST).is_none()).map(|at| at + 1)
}

pub fn http_apis(runbook: &Runbook<'_>) -> Vec<Finding> {
    let Some(http) = http_api_line(runbook) else { return Vec::new() };
    let rest = runbook.steps.iter().filter_map(|step| {
        let aws = step.aws.as_ref().filter(|aws| aws.service == "apigateway" && aws.option("rest-api-id").is_some())?;
        let problem =
            format!("the API of this document is an HTTP API (line {http}), and `aws apigateway` is for REST APIs");
        let suggestion = match aws.command.as_str() {
            "update-stage" => {
                "aws apigatewayv2 update-stage --api-id ID --stage-name NAME --default-route-settings \
                 ThrottlingRateLimit=N,ThrottlingBurstLimit=N"
            }
            _ => "the command of `aws apigatewayv2`, with `--api-id`",
        };
        Some(step.finding(
            Rule::HttpApi,
            problem,
            "AWS finds no such REST API, and nothing is changed",
            suggestion.to_owned(),
        ))
    });
    rest.collect()
}

pub fn throttles(runbook: &Runbook<'_>) -> Vec<Finding> {
    runbook.steps.iter().filter(|step| step.is("apigateway", "update-stage")).filter_map(throttle).collect()
}

fn throttle(step: &Step) -> Option<Finding> {
    let operations = step.aws.as_ref()?.options.get("patch-operations")?;
    let paths = operations.iter().filter_map(|operation| path_of(operation.raw()));
    let limits: Vec<&str> = paths.filter(|path| path.ends_with("rateLimit") || path.ends_with("burstLimit")).collect();
    if let Some(invalid) = limits.iter().find(|path| !is_throttle(path)) {
        let problem = format!("a stage of a REST API has no `{invalid}`");
        let suggestion = format!("`{PATH}/rateLimit` and `{PATH}/burstLimit`, for all methods");
        return Some(step.finding(
            Rule::ThrottlePath,
            problem,
            "API Gateway refuses the change, and requests still pass",
            suggestion,
        ));
    }
    let is_rate_zero = operations.iter().any(|operation| operation.raw().ends_with("rateLimit,value=0"));
    if is_rate_zero && !limits.iter().any(|path| path.ends_with("burstLimit")) {
        let problem = "the rate is 0, and the burst stays as it is".to_owned();
        let consequence = "as many requests as the burst allows still pass";
        return Some(step.finding(
            Rule::ThrottleBurst,
            problem,
            consequence,
            format!("also `op=replace,{PATH}/burstLimit,value=0`"),
        ));
    }
    None
}

/// Of `op=replace,path=/x,value=0`.
fn path_of(operation: &str) -> Option<&str> {
    operation.split(',').find_map(|part| part.strip_prefix("path="))
}

/// `/{resource}/{method}/throttling/rateLimit`, with `~1` for each slash in the resource.
fn is_throttle(path: &str) -> bool {
    let parts: Vec<&str> = path.split('/').collect();
    matches!(parts.as_slice(), ["", _, _, "throttling", "rateLimit" | "burstLimit"])
}
