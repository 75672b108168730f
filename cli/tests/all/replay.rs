//! `meshctl simulate replay`: a recording through a changed policy.

#![allow(clippy::expect_used, clippy::indexing_slicing, reason = "a test that finds something else fails")]

use std::path::Path;
use std::process::{Command, Output};
use std::sync::Arc;
use std::time::Duration;

use mesh_core::controller::evaluation::{self, EvaluationRecord};
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::health::{self, Evidence, Observation, Observer};
use mesh_core::manifest::Manifest;
use mesh_core::model::ids::{AgentId, RegionId};
use mesh_core::model::time::Timestamp;
use meshctl::recording::{AgentLastSeen, FORMAT, RecordedState, Sample};

const POSTGRES: &str = include_str!("../../../examples/postgres.yaml");
const STARTED: u64 = 1_790_000_000_000;
const OBSERVERS: [&str; 3] = ["us-east-1", "us-west-2", "eu-central-1"];
/// The primary fails from the tenth second on.
const FAILS_FROM: u64 = 10;
/// A lag measured later may be of a primary that is gone.
const MEASURED_UNTIL: u64 = 8;
const SECONDS: u64 = 50;

fn manifest(source: &str) -> Manifest {
    mesh_manifest::parse(source, "orders.yaml").expect("a good manifest")
}

fn region(name: &str) -> RegionId {
    RegionId::new(name).expect("a name")
}

fn at(second: u64) -> Timestamp {
    Timestamp::from_millis(STARTED + second * 1_000)
}

/// A leader's signals and evaluation at `second`.
fn sample(manifest: &Manifest, second: u64) -> Sample {
    let state = RecordedState {
        manifest: manifest.clone(),
        applied_at: at(0),
        checks_since: at(0),
        active: region("us-east-1"),
        enabled: true,
        run: None,
        automatic_at: None,
        acknowledged_at: None,
        freeze: None,
        mesh_freeze: None,
        alerts: Default::default(),
        drills: Vec::new(),
    };
    let agents = OBSERVERS.iter().flat_map(|observer_region| {
        ["a", "b"].map(|nth| (format!("{observer_region}-{nth}"), region(observer_region)))
    });
    let agents: Vec<(AgentId, RegionId)> =
        agents.map(|(agent, observer_region)| (AgentId::new(agent).expect("a name"), observer_region)).collect();
    let mut observations = Vec::new();
    for (agent, observer_region) in &agents {
        for subject_region in ["us-east-1", "us-west-2"] {
            let fails = subject_region == "us-east-1" && second >= FAILS_FROM;
            let reading = match fails {
                true => Reading::Failing { reason: "no answer".to_owned(), since: at(FAILS_FROM) },
                false => Reading::Passing { latency: Duration::from_millis(80) },
            };
            observations.push(observation(
                agent,
                observer_region,
                subject_region,
                "api",
                reading,
                second,
                fails.then(|| at(FAILS_FROM)),
            ));
        }
        if observer_region.as_str() == "us-west-2" {
            let reading = Reading::ReplicaLag { lag: Duration::from_millis(200) };
            observations.push(observation(
                agent,
                observer_region,
                "us-west-2",
                "database",
                reading,
                second.min(MEASURED_UNTIL),
                None,
            ));
        }
    }
    let observer = |(agent, observer_region): &(AgentId, RegionId)| {
        (agent.clone(), Observer { region: observer_region.clone(), last_seen_at: Some(at(second)), degradation: None })
    };
    let observers: std::collections::BTreeMap<_, _> = agents.iter().map(observer).collect();
    let signals = observations.iter().map(|observation| Signal::clone(&observation.signal)).collect();
    let evidence = Evidence::new(at(second), Timestamp::default(), observers, observations);
    let cluster = state.to_cluster_state(manifest, Default::default());
    let region_health = health::assess(&cluster.services[&manifest.service], &evidence);
    let evaluation =
        EvaluationRecord::from(&evaluation::evaluate(&cluster, &manifest.service, &region_health, &evidence));
    let last_seen = |(agent, region): (AgentId, RegionId)| AgentLastSeen { agent, region, ms_ago: Some(0) };
    let state = (second == 0).then_some(state);
    let agents = agents.into_iter().map(last_seen).collect();
    Sample { format: FORMAT.to_owned(), at: at(second), state, agents, signals, evaluation }
}

fn observation(
    agent: &AgentId,
    observer_region: &RegionId,
    subject_region: &str,
    subject: &str,
    reading: Reading,
    second: u64,
    failing_since: Option<Timestamp>,
) -> Observation {
    let signal = Signal {
        observer: agent.clone(),
        observer_region: observer_region.clone(),
        service: manifest(POSTGRES).service,
        region: region(subject_region),
        subject: subject.to_owned(),
        reading,
        at: at(second),
        answered: false,
    };
    let (observed_at, received_at) = (at(second), at(second));
    Observation { signal: Arc::new(signal), observed_at, failing_since, received_at, flaps: 0 }
}

fn recording(dir: &Path, source: &str) -> String {
    let manifest = manifest(source);
    let lines = (0..SECONDS).map(|second| serde_json::to_string(&sample(&manifest, second)).expect("JSON") + "\n");
    let path = dir.join("orders.jsonl");
    std::fs::write(&path, lines.collect::<String>()).expect("written");
    path.display().to_string()
}

fn replay(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_meshctl")).args(["simulate", "replay"]).args(args).output().expect("meshctl runs")
}

fn json(args: &[&str]) -> serde_json::Value {
    let output = replay(&[args, &["--json"]].concat());
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("one JSON object")
}

fn write_changed_manifest(dir: &Path, name: &str, from: &str, to: &str) -> String {
    assert!(POSTGRES.contains(from), "{from}");
    let path = dir.join(name);
    std::fs::write(&path, POSTGRES.replace(from, to)).expect("written");
    path.display().to_string()
}

#[test]
fn the_recorded_policy_reproduces_the_recorded_decisions() {
    let dir = tempfile::tempdir().expect("a directory");
    let value = json(&[&recording(dir.path(), POSTGRES)]);
    assert_eq!(value["agree"], value["moments"]);
    assert_eq!(value["differences"].as_array().map(Vec::len), Some(0));
    assert_eq!(value["acts"], at(FAILS_FROM + 3).as_millis());
}

#[test]
fn a_slower_policy_would_have_waited_and_the_difference_names_the_rule() {
    let dir = tempfile::tempdir().expect("a directory");
    let recording = recording(dir.path(), POSTGRES);
    let slow = write_changed_manifest(dir.path(), "slow.yaml", "sustained: 3s", "sustained: 30s");
    let value = json(&[&recording, "-f", &slow]);
    assert_eq!(value["acts"], at(FAILS_FROM + 3).as_millis());
    assert_eq!(value["acts_changed"], at(FAILS_FROM + 30).as_millis());
    let first = &value["differences"][0];
    assert_eq!(
        (&first["recorded"]["conclusion"], &first["changed"]["conclusion"]),
        (&"failover".into(), &"no-action".into())
    );
    let rules = first["changed"]["rules"].as_array().expect("rules");
    assert!(rules.iter().any(|rule| rule["rule"] == "health" && rule["state"] != "passed"), "{rules:?}");
}

#[test]
fn a_blocked_policy_is_shown_with_every_observer_report() {
    let dir = tempfile::tempdir().expect("a directory");
    let recording = recording(dir.path(), POSTGRES);
    let off = write_changed_manifest(dir.path(), "off.yaml", "automatic: full", "automatic: \"off\"");
    let output = replay(&[&recording, "-f", &off]);
    let text = String::from_utf8(output.stdout).expect("text");
    for part in ["does not act: automatic", "us-west-2-a", "FAILING", "changed policy never"] {
        assert!(text.contains(part), "{part:?} in\n{text}");
    }
}

#[test]
fn an_invalid_recording_is_refused_with_the_line_number() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = recording(dir.path(), POSTGRES);
    let text = std::fs::read_to_string(&path).expect("a file");
    let assert_refused = |text: &str, expected: &str| {
        std::fs::write(&path, text).expect("written");
        let output = replay(&[&path]);
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(3), "{stderr}");
        assert!(stderr.contains(expected), "{expected:?} in {stderr}");
    };
    assert_refused("", "no sample");
    assert_refused(&text.replacen("mesh-recording/1", "mesh-recording/9", 1), "line 1");
    assert_refused(&format!("{}\n{{\"at\":", text.lines().next().expect("a line")), "line 2");
    let stateless: String = text.lines().skip(1).map(|line| format!("{line}\n")).collect();
    assert_refused(&stateless, "no state");
}
