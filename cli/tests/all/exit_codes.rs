//! The real program: exit codes, and that nothing is done without being asked.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use mesh_core::auth::{AccessRole, Identity};
use mesh_core::model::ids::RegionId;
use meshctl::commands::pki;

fn command(dir: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_meshctl"));
    command.args(args).current_dir(dir).stdin(Stdio::null());
    command.env_remove("MESH_PROFILE").env("HOME", dir).env("XDG_CONFIG_HOME", dir.join("config"));
    command
}

fn meshctl(dir: &Path, args: &[&str]) -> Output {
    command(dir, args).output().expect("meshctl runs")
}

fn assert_exit(output: &Output, code: i32) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{stderr}");
    assert!(!stderr.contains("panicked") && !stderr.contains("RUST_BACKTRACE"), "{stderr}");
}

/// A profile with a certificate of `lifetime` and one coordinator where nobody listens.
fn profile(dir: &Path, lifetime: Duration) {
    let port = std::net::TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr()).expect("a port");
    pki::init(dir, "demo").expect("an authority");
    let identity = Identity {
        mesh: "demo".to_owned(),
        region: RegionId::new("us-east-1").expect("a region"),
        role: AccessRole::Operator,
        name: "ann".to_owned(),
    };
    let authority = pki::load_authority(dir).expect("an authority");
    pki::issue(&authority, &identity, &[], lifetime, dir, "ann").expect("a certificate");
    let text = format!(
        "mesh = \"demo\"\ncoordinators = [\"{port}\"]\n[tls]\ncertificate = \"ann.pem\"\nkey = \"ann.key\"\nauthorities = \"ca.pem\"\n"
    );
    std::fs::write(dir.join("profile.toml"), text).expect("written");
}

#[test]
fn wrong_usage_is_exit_2_with_a_hint() {
    let dir = tempfile::tempdir().expect("a directory");
    assert_exit(&meshctl(dir.path(), &["failover"]), 2);
    assert_exit(&meshctl(dir.path(), &["failover", "--to", "NOT A REGION"]), 2);
    let without_profile = meshctl(dir.path(), &["status"]);
    assert_exit(&without_profile, 2);
    let stderr = String::from_utf8_lossy(&without_profile.stderr).into_owned();
    assert!(stderr.contains("error: ") && stderr.contains("hint: "), "{stderr}");
}

#[test]
fn a_key_is_explained_offline_and_a_typo_gets_a_suggestion() {
    let dir = tempfile::tempdir().expect("a directory");
    let valid = meshctl(dir.path(), &["explain", "sustained"]);
    assert_exit(&valid, 0);
    let stdout = String::from_utf8_lossy(&valid.stdout);
    assert!(
        stdout.contains("policy.sustained: a duration; default: 30s") && stdout.contains("  sustained: 30s"),
        "{stdout}"
    );
    let typo = meshctl(dir.path(), &["explain", "policy.sustaned"]);
    assert_exit(&typo, 2);
    assert!(String::from_utf8_lossy(&typo.stderr).contains("meshctl explain policy.sustained"));
    assert_exit(&meshctl(dir.path(), &["explain"]), 0);
}

#[test]
fn the_help_documents_every_exit_code() {
    let dir = tempfile::tempdir().expect("a directory");
    let help = String::from_utf8(meshctl(dir.path(), &["failover", "--help"]).stdout).expect("text");
    for exit in meshctl::exit::Exit::ALL {
        assert!(help.contains(exit.meaning()), "{} is missing in\n{help}", exit.meaning());
    }
    let docs = include_str!("../../../docs/reference/scripting.md");
    for exit in meshctl::exit::Exit::ALL {
        assert!(
            docs.contains(&format!("| {} | {} |", exit.code(), exit.meaning())),
            "docs/reference/scripting.md: {}",
            exit.code()
        );
    }
}

#[test]
fn an_invalid_manifest_is_exit_1_with_the_location_of_every_error() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("bad.yaml"), "apiVersion: mesh/v1\nservice: UPPER\nwrter: single\n")
        .expect("written");
    let output = meshctl(dir.path(), &["validate", "-f", "bad.yaml", "--json"]);
    assert_exit(&output, 1);
    let value: serde_json::Value = serde_json::from_slice(&output.stdout).expect("one JSON object");
    assert!(value["diagnostics"].as_array().expect("a list").len() >= 2, "{value}");
    assert_eq!(value["ok"], false);
}

#[test]
fn a_suspected_secret_in_a_manifest_is_a_warning_with_its_line() {
    let dir = tempfile::tempdir().expect("a directory");
    let clean = include_str!("../../../examples/shop.yaml");
    let validate = |manifest: &str, extra_args: &[&str]| {
        std::fs::write(dir.path().join("shop.yaml"), manifest).expect("written");
        let output = meshctl(dir.path(), &[&["validate", "shop.yaml"], extra_args].concat());
        assert_exit(&output, 0);
        [output.stdout, output.stderr].map(|stderr| String::from_utf8(stderr).expect("text"))
    };
    let [_, stderr] = validate(clean, &[]);
    assert!(!stderr.contains("warning"), "{stderr}");
    let with_secret = format!("# password: hunter2-2026\n{clean}");
    let [_, stderr] = validate(&with_secret, &[]);
    assert!(stderr.contains("warning: shop.yaml:1:") && !stderr.contains("hunter2"), "{stderr}");
    let [json, _] = validate(&with_secret, &["--json"]);
    let value: serde_json::Value = serde_json::from_str(&json).expect("one JSON object");
    assert!(value["ok"] == true && value["warnings"][0]["line"] == 1, "{value}");
}

#[test]
fn a_mesh_that_cannot_be_reached_is_exit_5_and_names_the_coordinator() {
    let dir = tempfile::tempdir().expect("a directory");
    profile(dir.path(), Duration::from_secs(3600));
    let output = meshctl(dir.path(), &["status", "--profile", "profile.toml"]);
    assert_exit(&output, 5);
    assert!(output.stdout.is_empty(), "no data, no output");
    assert!(String::from_utf8_lossy(&output.stderr).contains("127.0.0.1:"));
}

#[test]
fn with_json_a_failing_command_prints_error_hint_and_exit_code_on_standard_output() {
    let dir = tempfile::tempdir().expect("a directory");
    profile(dir.path(), Duration::from_secs(3600));
    let unreachable: &[&str] = &["status", "--profile", "profile.toml"];
    for (args, code) in [(unreachable, 5), (&["status"], 2), (&["failover"], 2), (&["apply", "none.yaml"], 2)] {
        for json in [&["--json"] as &[&str], &["-o", "json"]] {
            let output = meshctl(dir.path(), &[args, json].concat());
            assert_exit(&output, code);
            let value: serde_json::Value = serde_json::from_slice(&output.stdout).expect("one JSON object");
            let keys: Vec<&String> = value.as_object().expect("an object").keys().collect();
            assert_eq!(keys, ["error", "exit_code", "hint"], "{value}");
            assert_eq!(value["exit_code"], code, "{value}");
            assert!(value["error"].as_str().is_some_and(|error| !error.is_empty()), "{value}");
        }
    }
}

/// The program's output when its reader closes the pipe after the first bytes.
fn into_a_closed_pipe(dir: &Path, args: &[&str]) -> Output {
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let mut command = command(dir, args);
    let child = command.stdout(writer).stderr(Stdio::piped()).spawn().expect("meshctl runs");
    drop(command);
    child.wait_with_output().expect("meshctl ends")
}

#[test]
fn a_closed_pipe_ends_every_command_quietly() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("shop.yaml"), include_str!("../../../examples/shop.yaml")).expect("written");
    for args in [
        &["generate", "completions", "bash"] as &[&str],
        &["generate", "schema"],
        &["validate", "shop.yaml"],
        &["validate", "shop.yaml", "--json"],
    ] {
        let output = into_a_closed_pipe(dir.path(), args);
        assert_exit(&output, 141);
        assert!(output.stderr.is_empty(), "{}", String::from_utf8_lossy(&output.stderr));
    }
    assert!(into_a_closed_pipe(dir.path(), &["--help"]).stderr.is_empty());
}

#[test]
fn a_manifest_is_read_from_standard_input() {
    let dir = tempfile::tempdir().expect("a directory");
    for args in [["validate", "-"].as_slice(), &["validate", "-f", "-"]] {
        let mut child = command(dir.path(), args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("meshctl runs");
        let mut stdin = child.stdin.take().expect("a pipe");
        stdin.write_all(include_bytes!("../../../examples/shop.yaml")).expect("written");
        drop(stdin);
        let output = child.wait_with_output().expect("meshctl ends");
        assert_exit(&output, 0);
        assert!(String::from_utf8_lossy(&output.stdout).contains("service shop is valid"));
    }
}

#[test]
fn an_expired_certificate_is_exit_4_with_a_renewal_hint() {
    let dir = tempfile::tempdir().expect("a directory");
    profile(dir.path(), Duration::ZERO);
    let output = meshctl(dir.path(), &["status", "--profile", "profile.toml"]);
    assert_exit(&output, 4);
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(stderr.contains("expired") && stderr.contains("pki issue"), "{stderr}");
}

#[test]
fn without_a_terminal_and_without_yes_nothing_is_signed_and_the_exit_code_is_2() {
    let dir = tempfile::tempdir().expect("a directory");
    profile(dir.path(), Duration::from_secs(3600));
    assert_exit(
        &meshctl(
            dir.path(),
            &["admin", "key", "generate", "--name", "ann", "--owner", "ann", "--file", "ann-approval.key"],
        ),
        0,
    );
    let sign =
        ["admin", "key", "sign", "--subject", "membership remove 3", "--key", "ann-approval.key", "--file", "approval"];
    let mut refused = sign.to_vec();
    refused.extend(["--profile", "profile.toml"]);
    assert_exit(&meshctl(dir.path(), &refused), 2);
    assert!(!dir.path().join("approval").exists(), "nothing may be written");
    refused.push("--yes");
    assert_exit(&meshctl(dir.path(), &refused), 0);
    assert!(dir.path().join("approval").exists());
}

#[test]
fn completions_are_printed_for_a_shell() {
    let dir = tempfile::tempdir().expect("a directory");
    let output = meshctl(dir.path(), &["generate", "completions", "bash"]);
    assert_exit(&output, 0);
    assert!(String::from_utf8_lossy(&output.stdout).contains("meshctl"));
}

#[test]
fn the_commands_for_private_health_checks_are_filled_in_from_the_manifest() {
    let dir = tempfile::tempdir().expect("a directory");
    let public = include_str!("../../../examples/health-checks.yaml");
    std::fs::write(dir.path().join("web.yaml"), public.replace("mesh-use1.example.com", "10.1.0.10")).expect("written");
    let output = meshctl(dir.path(), &["--json", "generate", "health-checks", "web.yaml"]);
    assert_exit(&output, 0);
    let printed: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let document = |nth: usize| -> serde_json::Value {
        let command = printed["commands"][nth].as_str().expect("a command");
        serde_json::from_str(command.split('\'').nth(1).expect("a quoted document")).expect("JSON")
    };
    assert_eq!(document(0)["VpcId"], "<VPC in us-west-2>", "each region is checked from the other one");
    let expected = serde_json::json!({
        "Type": "HTTP", "EndpointType": "PRIVATE", "HealthCheckSourceId": "<id of the source in us-west-2>",
        "IPAddress": "10.1.0.10", "Port": 9184, "ResourcePath": "/v1/traffic/web/us-east-1",
        "RequestInterval": 10, "FailureThreshold": 3,
    });
    assert_eq!(document(2), expected);
    assert_eq!(document(5)["FullyQualifiedDomainName"], "mesh-usw2.example.com");
    let mixed = public.replace("mesh-use1.example.com", "100.64.0.10").replace("mesh-usw2.example.com", "198.51.100.5");
    std::fs::write(dir.path().join("web.yaml"), mixed).expect("written");
    let output = meshctl(dir.path(), &["generate", "health-checks", "web.yaml"]);
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.contains("100.64.0.10") && !printed.contains("198.51.100.5"), "only private addresses: {printed}");
    std::fs::write(dir.path().join("shop.yaml"), include_str!("../../../examples/shop.yaml")).expect("written");
    assert_exit(&meshctl(dir.path(), &["generate", "health-checks", "shop.yaml"]), 1);
}
