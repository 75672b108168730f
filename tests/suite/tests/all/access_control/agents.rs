//! Agents with another's certificate: the real process, and a client with a false Hello.

use std::ffi::OsString;
use std::time::{Duration, Instant};

use mesh_proto::v1;
use mesh_proto::v1::agent_session_client::AgentSessionClient;
use mesh_proto::v1::from_agent::Message as FromAgentMessage;
use mesh_proto::v1::to_agent::Message as ToAgentMessage;
use mesh_runtime::tls::TlsFiles;
use mesh_suite::Harness;

use tonic::{Code, Status};

use super::certificates::{self, HOUR};
use super::configs::agent_config;
use super::wire::channel;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// For a process to start and be turned away, on two busy cores.
const TIMEOUT: Duration = Duration::from_secs(60);

pub async fn with_foreign_certificates_are_kept_out_and_report_why(harness: &mut Harness) {
    let trusted = certificates::admin(harness).tls.authorities;
    let caller = |mesh: &str, name: &str| format!("spiffe://{mesh}/region/us-east-1/agent/{name}");
    let strangers = [
        (
            "elsewhere",
            "other",
            certificates::issue_untrusted(harness, "elsewhere", &caller("other", "elsewhere"), None),
        ),
        (
            "neighbour",
            "other",
            certificates::issue_for_another_mesh(harness, "neighbour", &caller("other", "neighbour")),
        ),
        (
            "impostor",
            "demo",
            certificates::issue_untrusted(harness, "impostor", &caller("demo", "impostor"), Some(&trusted)),
        ),
        ("latecomer", "demo", certificates::issue_expired(harness, "latecomer", &caller("demo", "latecomer")).await),
    ];
    let explanation = [
        ("elsewhere", "a CA that we do not trust"),
        ("neighbour", "identity of mesh \\\"demo\\\", expected \\\"other\\\""),
        ("impostor", "refused our certificate"),
        ("latecomer", "our certificate expired"),
    ];
    for (name, mesh, tls) in &strangers {
        start(harness, name, mesh, tls);
    }
    for (name, reason) in explanation {
        until_logged(harness, &format!("agent-{name}"), &[reason, "WARN"]).await;
    }
    let listed = harness.ctl(&["--json", "status"]).await.expect(0).stdout;
    for (name, ..) in &strangers {
        assert!(!listed.contains(name), "{name} is listed: {listed}");
        harness.kill(&format!("agent-{name}"));
    }
    // The coordinators report it too, because their operator may not have the agent's log.
    let mut logs = String::new();
    for nth in 1..=3 {
        let log = harness.deployment.layout.log(&format!("coordinator-{nth}"));
        logs += &std::fs::read_to_string(log).expect("its log");
    }
    assert!(logs.contains("connection refused"), "{logs}");
}

fn start(harness: &mut Harness, name: &str, mesh: &str, tls: &TlsFiles) {
    let config = agent_config(harness, name, mesh, name, "us-east-1", tls);
    let program = harness.deployment.programs.agent.clone();
    let log = harness.deployment.layout.log(&format!("agent-{name}"));
    let args = [OsString::from("--config"), config.into()];
    harness.deployment.mesh.start(&format!("agent-{name}"), &program, &args, &log).expect("it starts");
}

/// Waits for one line with all of `words`.
async fn until_logged(harness: &Harness, process: &str, words: &[&str]) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let log = std::fs::read_to_string(harness.deployment.layout.log(process)).unwrap_or_default();
        if log.lines().any(|line| words.iter().all(|word| line.contains(word))) {
            return;
        }
        let end: Vec<&str> = log.lines().rev().take(5).collect();
        assert!(Instant::now() < deadline, "{process} does not log {words:?}: {end:#?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub async fn that_lie_about_themselves_are_refused(harness: &Harness) {
    let leader = harness.leader().await;
    let nth: usize = leader.trim_start_matches("coordinator-").parse().expect("a node id");
    let address = certificates::coordinators(harness).swap_remove(nth - 1);
    let use1_c = "spiffe://demo/region/us-east-1/agent/use1-c";
    for (agent, region) in [("use1-b", "us-east-1"), ("use1-c", "us-west-2"), ("usw2-a", "us-west-2")] {
        let status = hello(harness, &address, use1_c, agent, region).await.expect_err("a false identity");
        assert_eq!(status.code(), Code::PermissionDenied, "{status}");
        assert!(status.message().contains("correct `agent` and `region`"), "{status}");
    }
    let moved = "spiffe://demo/region/us-west-2/agent/use1-a";
    let status = hello(harness, &address, moved, "use1-a", "us-west-2").await.expect_err("a name never moves");
    assert_eq!(status.code(), Code::FailedPrecondition, "{status}");
    assert!(status.message().contains("choose a new one"), "{status}");
    let nobody = hello(harness, &address, use1_c, "", "us-east-1").await.expect_err("no name");
    assert_eq!(nobody.code(), Code::InvalidArgument, "{nobody}");
    let person = "spiffe://demo/region/us-east-1/admin/use1-c";
    let status = hello(harness, &address, person, "use1-c", "us-east-1").await.expect_err("no agent");
    assert_eq!(status.code(), Code::PermissionDenied, "{status}");
}

async fn hello(
    harness: &Harness,
    address: &str,
    caller: &str,
    agent: &str,
    region: &str,
) -> Result<Option<ToAgentMessage>, Status> {
    let tls = certificates::issue(harness, "liar", caller, HOUR);
    let identities = mesh_runtime::tls::Identities::load(&tls, "demo").expect("a certificate of the mesh");
    let hello = v1::Hello { agent: agent.to_owned(), region: region.to_owned(), ..Default::default() };
    let messages = tokio_stream::once(v1::FromAgent { message: Some(FromAgentMessage::Hello(hello)) });
    let mut answers = AgentSessionClient::new(channel(address, &identities)).open(messages).await?.into_inner();
    Ok(answers.message().await?.and_then(|response| response.message))
}
