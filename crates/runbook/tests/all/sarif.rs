//! The SARIF log contains what its schema and code hosts require.

#![allow(clippy::expect_used, reason = "a missing part fails its test")]

use mesh_runbook::{Rule, lint, sarif};
use serde_json::Value;

fn at<'a>(value: &'a Value, pointer: &str) -> &'a Value {
    value.pointer(pointer).unwrap_or_else(|| unreachable!("{pointer} is missing in {value}"))
}

#[test]
fn a_finding_names_its_rule_its_level_its_file_and_its_line() {
    let report = lint("```sh\naws s3 sync s3://a s3://b --dry-run\n```\n\n```sh\naws s3 ls '\n```\n");
    let log = sarif::log(&report, "run books/fail over.md", "1.2.3");
    assert_eq!(at(&log, "/version"), "2.1.0");
    let result = at(&log, "/runs/0/results/0");
    assert_eq!(at(result, "/level"), "error");
    assert_eq!(at(result, "/locations/0/physicalLocation/region/startLine"), 2);
    assert_eq!(at(result, "/locations/0/physicalLocation/artifactLocation/uri"), "run%20books/fail%20over.md");
    let index = at(result, "/ruleIndex").as_u64().expect("a number");
    assert_eq!(at(&log, &format!("/runs/0/tool/driver/rules/{index}/id")), at(result, "/ruleId"));
    assert!(at(result, "/message/text").as_str().is_some_and(|text| text.contains("--dryrun")));
    let unparsed = at(&log, "/runs/0/invocations/0/toolExecutionNotifications/0");
    assert_eq!(at(unparsed, "/locations/0/physicalLocation/region/startLine"), 6);
}

#[test]
fn each_rule_is_described_once() {
    let log = sarif::log(&lint(""), "-", "1");
    let rules = at(&log, "/runs/0/tool/driver/rules").as_array().expect("a list");
    let mut ids: Vec<&Value> = rules.iter().map(|rule| at(rule, "/id")).collect();
    ids.dedup();
    assert_eq!(ids.len(), Rule::ALL.len());
    assert!(at(&log, "/runs/0/results").as_array().is_some_and(Vec::is_empty));
}
