//! `meshctl tools lint-runbook`: exit codes and formats of the real program, without a profile.

#![allow(clippy::expect_used, clippy::indexing_slicing, reason = "a test that finds something else fails")]

use std::io::Write;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

const EXAMPLE: &str = include_str!("../../../examples/runbook.md");
const VALID: &str = "# Look\n\n```sh\naws s3 ls s3://logs --recursive\n```\n";

fn lint(input: &str, args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_meshctl"));
    command
        .args(["tools", "lint-runbook"])
        .args(args)
        .env_remove("MESH_PROFILE")
        .env("HOME", Path::new("/nonexistent"));
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("meshctl runs");
    // A wrong call ends without reading.
    let _ = child.stdin.take().expect("a pipe").write_all(input.as_bytes());
    child.wait_with_output().expect("meshctl ends")
}

fn json(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).expect("one JSON value")
}

#[test]
fn errors_end_with_1_warnings_alone_with_0_and_a_wrong_call_with_2() {
    let with_warning = "```sh\naws s3 cp /tmp/a-*.json s3://logs/\n```\n";
    for (input, args, code) in [
        (EXAMPLE, &["-"] as &[&str], 1),
        (VALID, &["-"], 0),
        (with_warning, &["-"], 0),
        ("#!/bin/sh\naws s3 ls\n", &["-"], 0),
        ("#!/bin/sh\naws s3 ls --oops\n", &["-"], 1),
        ("", &[], 2),
        ("", &["none.md"], 2),
        ("", &["-", "-o", "xml"], 2),
    ] {
        let output = lint(input, args);
        assert_eq!(output.status.code(), Some(code), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
fn a_file_without_commands_passes_only_as_markdown() {
    let directory = tempfile::tempdir().expect("a directory");
    for (name, code) in [("move.md", 0), ("move.sh", 1), ("move.py", 1)] {
        let path = directory.path().join(name);
        std::fs::write(&path, "# Move the service\n").expect("written");
        let output = lint("", &[path.to_str().expect("a path")]);
        assert_eq!(output.status.code(), Some(code), "{name}");
        assert!(String::from_utf8_lossy(&output.stdout).contains("nothing was checked"), "{name}");
    }
}

#[test]
fn each_finding_has_a_location_a_consequence_and_a_fix() {
    let text = String::from_utf8(lint(EXAMPLE, &["-"]).stdout).expect("text");
    let line = EXAMPLE.lines().position(|line| line.contains("Z35SXDOTRQ7X7K")).expect("the zone") + 1;
    let finding = text.split("\n\n").find(|finding| finding.contains("[alias-zone]")).expect("the finding");
    assert!(finding.starts_with(&format!("stdin:{line}: error: ")), "{finding}");
    for part in ["aws route53 change-resource-record-sets", "Route 53 refuses", "→ \"HostedZoneId\": \"Z1H1FL5HABSF5\""]
    {
        assert!(finding.contains(part), "{part} is missing in\n{finding}");
    }
}

#[test]
fn json_and_sarif_are_one_value_with_the_same_findings() {
    let value = json(&lint(EXAMPLE, &["-", "-o", "json"]));
    assert_eq!(value, json(&lint(EXAMPLE, &["-", "--json"])));
    assert_eq!(value["ok"], false);
    let log = json(&lint(EXAMPLE, &["-", "-o", "sarif"]));
    let lines = |list: &Value, pointer: &str| {
        let list = list.as_array().expect("a list");
        list.iter().map(|entry| entry.pointer(pointer).and_then(Value::as_u64).expect("a line")).collect::<Vec<_>>()
    };
    let results = &log["runs"][0]["results"];
    assert_eq!(lines(&value["findings"], "/line"), lines(results, "/locations/0/physicalLocation/region/startLine"));
}
