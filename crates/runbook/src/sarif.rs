//! The findings in the Static Analysis Results Interchange Format 2.1.0 (OASIS), for code hosts and editors.

use std::fmt::Write;

use serde_json::{Value, json};

use crate::{Finding, LineNote, LintReport, Rule, Severity};

const SCHEMA: &str = "https://docs.oasis-open.org/sarif/sarif/v2.1.0/errata01/os/schemas/sarif-schema-2.1.0.json";

/// `file`: the path of the document, as it should appear in the log.
pub fn log(report: &LintReport, file: &str, version: &str) -> Value {
    let uri = uri(file);
    let rules: Vec<Value> = Rule::ALL.iter().map(|rule| describe(*rule)).collect();
    let results: Vec<Value> = report.findings.iter().map(|finding| result(finding, &uri)).collect();
    let unparsed: Vec<Value> = report.unparsed.iter().map(|remark| notification(remark, &uri)).collect();
    json!({
        "$schema": SCHEMA,
        "version": "2.1.0",
        "runs": [{
            "tool": { "driver": { "name": "meshctl tools lint-runbook", "version": version, "rules": rules } },
            "invocations": [{ "executionSuccessful": !report.nothing_checked, "toolExecutionNotifications": unparsed }],
            "results": results,
        }],
    })
}

fn describe(rule: Rule) -> Value {
    json!({
        "id": rule.id(),
        "shortDescription": { "text": format!("{}.", rule.summary()) },
        "defaultConfiguration": { "level": level(rule.level()) },
    })
}

const fn level(level: Severity) -> &'static str {
    match level {
        Severity::Error => "error",
        Severity::Warning => "warning",
    }
}

fn result(finding: &Finding, uri: &str) -> Value {
    let Finding { command, problem, consequence, suggestion, .. } = finding;
    json!({
        "ruleId": finding.rule.id(),
        "ruleIndex": Rule::ALL.iter().position(|rule| *rule == finding.rule),
        "level": level(finding.level),
        "message": { "text": format!("{command}: {problem}. Consequence: {consequence}. Instead: {suggestion}") },
        "locations": [location(finding.line, uri)],
    })
}

fn notification(remark: &LineNote, uri: &str) -> Value {
    json!({
        "level": "note",
        "message": { "text": format!("This script was not read: {}.", remark.text) },
        "locations": [location(remark.line, uri)],
    })
}

fn location(line: usize, uri: &str) -> Value {
    json!({ "physicalLocation": { "artifactLocation": { "uri": uri }, "region": { "startLine": line } } })
}

/// A path as a URI reference: other characters than those of RFC 3986, 2.3 are written as their bytes.
fn uri(path: &str) -> String {
    let mut uri = String::new();
    for byte in path.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~/".contains(&byte) {
            uri.push(char::from(byte));
        } else {
            // Writing to a string cannot fail.
            let _ = write!(uri, "%{byte:02X}");
        }
    }
    uri
}
