//! `meshctl simulate`: its text, its JSON, and its errors for bad input.

#![allow(clippy::expect_used, reason = "a test that finds something else fails")]

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

fn simulate(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_meshctl"))
        .args(["simulate", "scenario"])
        .args(args)
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples"))
        .env_remove("MESH_PROFILE")
        .env("HOME", "/nonexistent")
        .output()
        .expect("meshctl runs")
}

fn text(args: &[&str]) -> String {
    let output = simulate(args);
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(0), "{stderr}");
    String::from_utf8(output.stdout).expect("text")
}

fn assert_refused(args: &[&str], code: i32, expected: &[&str]) {
    let output = simulate(args);
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(code), "{stderr}");
    assert!(output.stdout.is_empty(), "nothing on stdout");
    expected.iter().for_each(|part| assert!(stderr.contains(part), "{part:?} in {stderr}"));
}

fn assert_golden(name: &str, text: &str) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name);
    if std::env::var_os("MESH_BLESS").is_some() {
        std::fs::write(&path, text).expect("written");
    }
    let expected = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(text, expected, "{} differs; MESH_BLESS=1 rewrites it", path.display());
}

/// What does not change with every draw of the simulator: words and their order.
fn normalize(output: &str) -> String {
    let is_stable = |line: &&str| !line.contains('█') && !line.starts_with("postgres-fence") && !line.contains(" rpo ");
    let plain = |word: &str| {
        let number = word.trim_start_matches(['+', '<', '(']).starts_with(|c: char| c.is_ascii_digit());
        !number && !["ms", "s", "min", "%"].contains(&word)
    };
    let line = |line: &str| line.split_whitespace().filter(|word| plain(word)).collect::<Vec<_>>().join(" ");
    output.lines().filter(is_stable).map(|raw| line(raw) + "\n").collect()
}

#[test]
fn a_region_outage_reports_times_losses_and_steps() {
    let output = text(&["-f", "postgres.yaml", "--scenario", "us-east-1-lost", "--runs", "60", "--second", "none"]);
    assert!(output.contains('█'), "a histogram");
    assert_golden("simulate-lost.txt", &normalize(&output));
}

#[test]
fn a_blocking_rule_is_reported() {
    let output = text(&["-f", "shop.yaml", "--scenario", "us-east-1-lost", "--runs", "20", "--second", "none"]);
    assert_golden("simulate-blocked.txt", &normalize(&output));
}

#[test]
fn the_scenarios_are_those_of_the_manifest_s_regions() {
    let listed = text(&["-f", "minimal.yaml", "--list-scenarios", "--assume", "witness=eu-north-1"]);
    assert_golden("simulate-scenarios.txt", &listed);
}

#[test]
fn the_same_seed_gives_the_same_bytes_as_text_and_as_json() {
    let args = ["-f", "postgres.yaml", "--scenario", "us-east-1-isolated", "--runs", "30", "--second", "any"];
    let with = |extra_args: &[&str]| text(&[&args, extra_args].concat());
    assert_eq!(with(&["--threads", "1"]), with(&["--threads", "3"]));
    let json = with(&["--json"]);
    assert_eq!(json, with(&["--json"]));
    assert_ne!(json, with(&["--json", "--seed", "2"]));
    let value: serde_json::Value = serde_json::from_str(&json).expect("one JSON object");
    assert_eq!(value["alone"]["ends"]["done"], 30);
    assert_eq!(value["second"]["all"]["runs"], 30);
    let bars = value["histogram_back"].as_array().expect("bars");
    let runs: u64 = bars.iter().filter_map(|bar| bar["runs"].as_u64()).sum();
    assert_eq!(runs, 30, "every run is in one bar: {bars:?}");
}

#[test]
fn assumptions_round_trip_through_a_file() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("assumed.toml");
    std::fs::write(&path, text(&["-f", "postgres.yaml", "--print-assumptions", "--assume", "round-trip=150ms"]))
        .expect("written");
    let path = path.display().to_string();
    let again = text(&["-f", "postgres.yaml", "--print-assumptions", "--assumptions", &path]);
    assert!(again.contains("round-trip = \"150ms\""), "{again}");
    std::fs::write(&path, "round-trip = 70\n").expect("written");
    assert_refused(&["-f", "postgres.yaml", "--print-assumptions", "--assumptions", &path], 2, &["round-trip"]);
}

#[test]
fn bad_input_is_refused_with_suggestions() {
    let good = ["-f", "postgres.yaml"];
    let with = |extra_args: &[&'static str]| [&good, extra_args].concat();
    assert_refused(&with(&["--scenario", "us-east1-lost"]), 2, &["us-east-1-lost", "--list-scenarios"]);
    assert_refused(&with(&[]), 2, &["--scenario"]);
    assert_refused(&with(&["--scenario", "us-east-1-lost", "--second", "agent-crsh"]), 2, &["agent-crash"]);
    assert_refused(&with(&["--scenario", "us-east-1-lost", "--runs", "0"]), 2, &["--runs"]);
    assert_refused(&with(&["--scenario", "us-east-1-lost", "--assume", "round-trip"]), 2, &["NAME=VALUE"]);
    assert_refused(
        &with(&["--scenario", "us-east-1-lost", "--assume", "rds-promotion=10m..5m"]),
        2,
        &["rds-promotion"],
    );
    assert_refused(&with(&["--list-scenarios", "--assume", "witness=us-west-2"]), 3, &["us-west-2", "witness"]);
    let without_checks = ["-f", "api-gateway.yaml", "--scenario", "us-east-1-lost", "--automatic", "full"];
    assert_refused(&without_checks, 3, &["cannot be simulated", "critical check"]);
    assert_refused(&["-f", "missing.yaml", "--scenario", "us-east-1-lost"], 2, &["missing.yaml"]);
}

/// The fence of RDS drops packets, which costs psycopg its connect time-out. Envoy has a time-out of its own.
#[test]
fn simulate_and_doctor_report_client_recovery_times_and_settings() {
    let source = format!("{}\nclients: [psycopg, envoy]\n", include_str!("../../../examples/shop.yaml"));
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), &source).expect("written");
    let path = file.path().to_str().expect("a path");
    let args = ["-f", path, "--scenario", "us-east-1-lost", "--runs", "2", "--second", "none"];
    let output = text(&args).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(output.contains("psycopg up to 2 min 16 s up to 15 min 40 s `connect_timeout=3`"), "{output}");
    let json: serde_json::Value = serde_json::from_str(&text(&[&args[..], &["--json"]].concat())).expect("JSON");
    assert_eq!((&json["clients"][0]["planned_ms"], &json["clients"][0]["lost_ms"]), (&136_000.into(), &940_000.into()));

    let manifest = mesh_manifest::parse(&source, path).expect("a manifest");
    let diagnostics = meshctl::doctor::services::advice(&manifest);
    let diagnostic_for =
        |subject: &str| diagnostics.iter().find(|diagnostic| diagnostic.subject == subject).expect("a finding");
    let psycopg = diagnostic_for("client psycopg");
    assert_eq!(psycopg.level, mesh_core::diagnostics::DiagnosticLevel::Warning);
    assert!(psycopg.text.contains("2 min 16 s") && psycopg.text.contains("15 min 40 s"), "{}", psycopg.text);
    assert!(psycopg.remediation.contains("`connect_timeout=3`"), "{}", psycopg.remediation);
    assert_eq!(diagnostic_for("client envoy").level, mesh_core::diagnostics::DiagnosticLevel::Ok);
}
