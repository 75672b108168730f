//! A history is recorded while a region dies, and evaluated again by the policy of then and by others.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::path::Path;
use std::time::{Duration, Instant};

use mesh_demo::region_loss::LOST;
use mesh_demo::shop::{NEW, WITNESS};
use mesh_suite::Harness;
use mesh_suite::auto_failover::{WEB, policy};
use mesh_suite::ctl::meshctl;
use mesh_suite::harness::LONG_TIMEOUT;
use serde_json::Value;

/// Of a region that is healthy, before it dies.
const HEALTHY_SAMPLES: usize = 5;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The policy sustains for 3 s; a later one for so much longer.
const LATER_S: u64 = 8;
/// The recording continues for longer than that.
const DURATION: &str = "28s";
/// Of ten moments: between two of them the leader may have seen more.
const MATCHES_PER_TEN_MIN: u64 = 8;

async fn until_lines(path: &Path, lines: usize) {
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let text = std::fs::read_to_string(path).unwrap_or_default();
        if text.lines().count() >= lines {
            return;
        }
        assert!(Instant::now() < deadline, "{} has too few moments", path.display());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn replayed(harness: &Harness, recording: &str, changed: Option<&str>) -> Value {
    let file = changed.map(|yaml| {
        let path = harness.path("changed.yaml");
        std::fs::write(&path, yaml).expect("a manifest");
        path.display().to_string()
    });
    let mut args = vec!["--json", "simulate", "replay", recording];
    if let Some(file) = &file {
        args.extend(["-f", file]);
    }
    harness.ctl(&args).await.expect(0).json()
}

#[tokio::test]
async fn what_another_policy_would_have_done_is_replayed_from_a_recording() {
    let mut harness = Harness::start_automatic("").await;
    harness.register_web_service(&harness.deployment.ready.apps, &policy("notify")).await;
    harness.move_leader_to(WITNESS).await;
    let (path, profile) = (harness.path("web.jsonl"), harness.deployment.layout.profile());
    let recording = path.display().to_string();
    let recorder = tokio::spawn({
        let recording = recording.clone();
        async move { meshctl(&profile, &["simulate", "record", WEB, "--file", &recording, "--for", DURATION]).await }
    });
    until_lines(&path, HEALTHY_SAMPLES).await;
    harness.kill_region(LOST).await;
    let output = recorder.await.expect("it ends").expect(0);
    assert!(output.stderr.contains("samples of"), "{}", output.stderr);

    let same = replayed(&harness, &recording, None).await;
    let (moments, agree) = (same["moments"].as_u64().expect("a count"), same["agree"].as_u64().expect("a count"));
    assert!(agree * 10 >= moments * MATCHES_PER_TEN_MIN, "{same}");
    assert_eq!(same["differences"], Value::Array(Vec::new()), "a policy differs from itself: {same}");
    assert_eq!(same["acts"], Value::Null, "it only notified: {same}");

    let yaml = std::fs::read_to_string(harness.path(&format!("{WEB}.yaml"))).expect("its manifest");
    let full = yaml.replace("automatic: notify", "automatic: full");
    let sooner = replayed(&harness, &recording, Some(&full)).await;
    let differences = sooner["differences"].as_array().expect("a list");
    let last = differences.last().unwrap_or_else(|| panic!("nothing differs: {sooner}"));
    assert_eq!(last["recorded"]["conclusion"], "notify", "{last}");
    assert_eq!(last["changed"]["conclusion"], "failover", "{last}");
    assert_eq!(last["changed"]["to"], NEW, "{last}");
    assert_eq!(last["changed"]["regions"][LOST]["health"], "down", "{last}");
    let later =
        replayed(&harness, &recording, Some(&full.replace("sustained: 3s", &format!("sustained: {LATER_S}s")))).await;
    let at =
        |replayed: &Value| replayed["acts_changed"].as_u64().unwrap_or_else(|| panic!("it never acts: {replayed}"));
    assert!(at(&sooner) < at(&later), "{sooner} {later}");

    let other = replayed_refused(&harness, &recording).await;
    assert!(other.contains("is a recording of"), "{other}");
}

/// The demo's own service is another one.
async fn replayed_refused(harness: &Harness, recording: &str) -> String {
    let demo = harness.deployment.layout.dir.join("shop.yaml");
    let output = harness.ctl(&["simulate", "replay", recording, "-f", &demo.display().to_string()]).await;
    assert_ne!(output.code, 0, "{output:?}");
    output.stderr
}
