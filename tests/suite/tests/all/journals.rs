//! An agent's name is bound to its journal. An agent with another journal is refused with a hint.

#![allow(clippy::expect_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

use std::ffi::OsString;
use std::time::Instant;

use mesh_suite::Harness;
use mesh_suite::harness::LONG_TIMEOUT;

const NAME: &str = "use1-a";
const PROCESS: &str = "agent-use1-a";
const REFUSED: &str = "is registered with another journal";

/// Waits until the agent is connected to the leader, or disconnected.
async fn until_connected(harness: &Harness, connected: bool) {
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let status = harness.mesh().status(false).await.expect("the mesh answers");
        if status.agents.iter().any(|agent| agent.agent == NAME && agent.connected == connected) {
            return;
        }
        assert!(Instant::now() < deadline, "{NAME} is never connected: {connected}");
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn an_agent_that_lost_its_data_directory_is_refused_and_one_that_restarts_is_not() {
    let mut harness = Harness::start().await;
    harness.until_all_connected().await;
    let nobody = harness.ctl(&["admin", "cluster", "replace-agent", "nobody", "--yes"]).await;
    assert!(nobody.code != 0 && nobody.stderr.contains("no agent nobody"), "{nobody:?}");
    harness.kill(PROCESS);
    harness.restart(PROCESS);
    harness.until_all_connected().await;
    assert!(!harness.log(PROCESS).contains(REFUSED), "it has the journal that it had");

    // A second process of the same name, on a host of its own.
    let config_dir = harness.deployment.layout.dir.join(PROCESS);
    let second = harness.path("second.toml");
    let config = std::fs::read_to_string(config_dir.join("agent.toml")).expect("its configuration");
    let data = config_dir.join("data").display().to_string();
    assert!(config.contains(&data), "{config}");
    let elsewhere = config.replace(&data, &harness.path("second").display().to_string());
    // Another host has addresses of its own; this one needs none.
    let lines = elsewhere.lines().filter(|line| !line.starts_with("listen"));
    std::fs::write(&second, lines.collect::<Vec<_>>().join("\n")).expect("writable");
    let (program, log) = (harness.deployment.programs.agent.clone(), harness.deployment.layout.log("second"));
    let args = [OsString::from("--config"), second.into_os_string()];
    harness.deployment.mesh.start("second", &program, &args, &log).expect("it starts");
    harness.until_logged("second", REFUSED).await;
    until_connected(&harness, true).await;
    harness.kill("second");

    harness.kill(PROCESS);
    std::fs::remove_dir_all(config_dir.join("data")).expect("a disk to lose");
    harness.restart(PROCESS);
    harness.until_logged(PROCESS, REFUSED).await;
    assert!(harness.log(PROCESS).contains("meshctl admin cluster replace-agent use1-a"), "the log names the fix");
    until_connected(&harness, false).await;
    let early = harness.ctl(&["admin", "cluster", "replace-agent", NAME, "--yes"]).await;
    assert!(early.code != 0 && early.stderr.contains("may still have a lease"), "{early:?}");
}
