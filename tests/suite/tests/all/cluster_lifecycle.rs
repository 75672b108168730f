//! What happens to a cluster in months: an agent's certificate is refused, its host is replaced under another name,
//! somebody keeps a plan, a key is stolen. Clients write to both databases all along, and ask nobody: the service has
//! only active fences.
//!
//! The test follows "Replacing an agent" and "Revoking a certificate or a key" of docs/admin/membership.md. An agent can be retired after two
//! minutes of silence, and a plan is refused after two minutes of growing lag. One mesh waits for both at once.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::ffi::OsString;
use std::time::{Duration, Instant};

use mesh_core::auth::enroll_subject;
use mesh_core::plan::{Plan, PlanKind, PredictedLoss};
use mesh_core::state::run::RunState;
use mesh_demo::failover_report::writers_max;
use mesh_demo::region_loss::LOST;
use mesh_demo::shop::{NEW, SERVICE};
use mesh_demo::writers::Writers;
use mesh_proto::plan_hash;
use mesh_suite::harness::{LONG_TIMEOUT, describe};
use mesh_suite::writing::{LeaseRequest, WRITES, until_written};
use mesh_suite::{Harness, manual};
use meshctl::mesh::RunOverrides;
use meshctl::{plan_file, signing};
use serde_json::json;

const OLD_AGENT: &str = "euw1-b";
const NEW_AGENT: &str = "euw1-c";
/// It loses its data directory, and keeps its name.
const WITNESS: &str = "euc1-b";
const AGENTS: [&str; 6] = ["euw1-a", OLD_AGENT, "usw2-a", "usw2-b", "euc1-a", WITNESS];
const HOOKED: &str = "fence:\n  - hook: gate\nlease: { length: 5s, margin: 2s }\n";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// More than the expected loss varies between two plans.
const SLACK: Duration = Duration::from_secs(5);

async fn until_connected(harness: &Harness, agent: &str, connected: bool) {
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let status = harness.mesh().status(false).await.expect("the mesh answers");
        if status.agents.iter().any(|item| item.agent == agent && item.connected == connected) {
            return;
        }
        assert!(Instant::now() < deadline, "{agent} is never connected: {connected}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Another host with another name and certificate, at the same address and with the same credentials.
async fn replace(harness: &mut Harness) {
    let (old, new) = (format!("agent-{OLD_AGENT}"), format!("agent-{NEW_AGENT}"));
    let (pki, config_dir) = (harness.path("pki").display().to_string(), harness.path(&new).display().to_string());
    let issue = [
        "admin",
        "pki",
        "issue",
        "--dir",
        &pki,
        "--role",
        "agent",
        "--region",
        LOST,
        "--name",
        NEW_AGENT,
        "--out",
        &config_dir,
    ];
    harness.ctl(&issue).await.expect(0);
    let config = std::fs::read_to_string(harness.path(&old).join("agent.toml")).expect("its configuration");
    let renamed = config.lines().map(|line| match line.contains("secret") {
        true => line.to_owned(),
        false => line.replace(&format!("{old}/agent."), &format!("{new}/{NEW_AGENT}.")).replace(OLD_AGENT, NEW_AGENT),
    });
    let path = harness.path(&new).join("agent.toml");
    std::fs::write(&path, renamed.collect::<Vec<_>>().join("\n")).expect("writable");
    let (program, log) = (harness.deployment.programs.agent.clone(), harness.deployment.layout.log(&new));
    let args = [OsString::from("--config"), path.into_os_string()];
    harness.deployment.mesh.start(&new, &program, &args, &log).expect("it starts");
}

/// Gives every agent the hook of [`HOOKED`]. It keeps a file for each fenced region.
async fn install_the_hook(harness: &mut Harness) {
    std::fs::write(harness.path(&format!("closed-{NEW}")), "").expect("the standby is closed");
    let file = harness.path("closed-$MESH_REGION").display().to_string();
    let commands = [("fence", "touch"), ("unfence", "rm -f"), ("check", "test -e")];
    // An array of texts is written alike in JSON and TOML.
    let hook = commands.map(|(key, verb)| format!("{key} = {}\n", json!(["/bin/sh", "-c", format!("{verb} {file}")])));
    for agent in AGENTS.map(|agent| format!("agent-{agent}")) {
        let path = harness.path(&agent).join("agent.toml");
        let config = std::fs::read_to_string(&path).expect("its configuration");
        std::fs::write(&path, format!("{config}\n[hooks.gate]\n{}", hook.concat())).expect("writable");
        harness.kill(&agent);
        harness.restart(&agent);
    }
    harness.until_all_connected().await;
}

/// Waits until this many agents of the old region report that it may write.
async fn until_leased(harness: &Harness, agents: usize) {
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let mut leased = 0;
        for url in &harness.deployment.leases[LOST] {
            if let Ok(question) = LeaseRequest::send(url).await {
                leased += usize::from(question.response().await.is_ok_and(|(status, _)| status == 200));
            }
        }
        if leased == agents {
            return;
        }
        assert!(Instant::now() < deadline, "{leased} agents have a lease, not {agents}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Saves the plan of a failover to `file`, again and again until its loss is as expected.
async fn plan_until(harness: &Harness, file: &str, predicate: impl Fn(&PredictedLoss) -> bool) -> Plan {
    let deadline = Instant::now() + LONG_TIMEOUT;
    let to = NEW.parse().expect("a region");
    loop {
        let result = harness.mesh().plan(PlanKind::Failover, Some(&to), None, &[]).await.expect("a plan");
        let is_wanted = |loss: &PredictedLoss| *loss != PredictedLoss::Unknown && predicate(loss);
        if is_wanted(&result.planned[0].plan.loss) {
            let path = harness.path(file);
            let _ = std::fs::remove_file(&path);
            harness
                .ctl(&["failover", SERVICE, "--to", NEW, "--save-plan", &path.display().to_string()])
                .await
                .expect(0);
            let plan = plan_file::load(&path, None, &[]).expect("a plan").planned.remove(0).plan;
            if is_wanted(&plan.loss) {
                return plan;
            }
        }
        assert!(Instant::now() < deadline, "the loss stays {:?}", result.planned[0].plan.loss);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Runs a command that two people must approve.
async fn approved_by(harness: &Harness, people: [&str; 2], subject: &str, command: &str) -> mesh_suite::CommandOutput {
    let mut files = Vec::new();
    for person in people {
        let file = harness.path(&format!("{person}-{}.approval", subject.replace(' ', "-"))).display().to_string();
        let key = harness.deployment.layout.key(person).display().to_string();
        harness
            .ctl(&["admin", "key", "sign", "--subject", subject, "--key", &key, "--file", &file, "--yes"])
            .await
            .expect(0);
        files.push(file);
    }
    harness.run_line(&format!("{command} --approval {} --approval {}", files[0], files[1])).await
}

async fn a_stolen_key_approves_nothing_once_it_is_revoked(harness: &Harness) {
    let key = harness.deployment.layout.key("cat").display().to_string();
    harness.ctl(&["admin", "key", "generate", "--name", "cat", "--owner", "cat", "--file", &key]).await.expect(0);
    let file = format!("{key}.pub");
    let (public, _) = signing::load_public(file.as_ref()).expect("a public key");
    let subject = enroll_subject(&public.key, &public.owner, &public.public_key);
    approved_by(harness, ["ann", "bob"], &subject, &format!("meshctl admin key enroll {file}")).await.expect(0);

    let [revoke_certificate, revoke_key] =
        manual::commands("docs/admin/certificates.md", "Revoking a certificate or a key", &[("ann-2026", "ann")]);
    harness.run_line(&revoke_certificate).await.expect(0);
    let alone = harness.run_line(&revoke_key).await;
    assert!(
        alone.code != 0 && alone.stderr.contains("revoke-key ann"),
        "the error names the subject to sign: {alone:?}"
    );
    approved_by(harness, ["bob", "cat"], "revoke-key ann", &revoke_key).await.expect(0);
    let thief = approved_by(harness, ["ann", "cat"], "revoke-key bob", "meshctl admin key revoke bob").await;
    assert!(thief.code != 0 && thief.stderr.contains("key ann is not enrolled"), "{thief:?}");
    let keys = harness.mesh().keys().await.expect("the mesh answers");
    assert_eq!(keys.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["bob", "cat"]);
}

#[tokio::test]
async fn a_failover_waits_for_no_replaced_agent_and_ignores_a_client_s_loss_estimate() {
    let mut harness = Harness::start_with_a_steady_leader(HOOKED).await;
    install_the_hook(&mut harness).await;
    let database = |region: &str| {
        (region.to_owned(), harness.deployment.world.database(&harness.deployment.ready, region).expect("one"))
    };
    let writers = Writers::start(&[database(LOST), database(NEW)]);
    until_written(&writers, LOST, WRITES).await;
    until_leased(&harness, 2).await;

    let old = plan_until(&harness, "old.plan", |_| true).await;
    harness.post("settings", &json!({ "replication_lag_ms": 3_600_000 })).await;
    let forged = Plan { loss: PredictedLoss::Nothing, ..old.clone() };
    let started = harness.mesh().start_run(&forged, &plan_hash(&forged), &RunOverrides::default()).await;
    let refused = started.expect_err("more may be lost");
    assert!(refused.message.contains("the loss in the plan is too small"), "{refused}");

    let witness = format!("agent-{WITNESS}");
    harness.kill(&witness);
    std::fs::remove_dir_all(harness.path(&witness).join("data")).expect("a disk to lose");
    harness
        .ctl(&["admin", "pki", "revoke", OLD_AGENT, "--reason", "the host was broken into", "--yes"])
        .await
        .expect(0);
    until_connected(&harness, OLD_AGENT, false).await;
    harness.kill(&format!("agent-{OLD_AGENT}"));
    until_leased(&harness, 1).await;
    replace(&mut harness).await;
    until_connected(&harness, NEW_AGENT, true).await;
    until_leased(&harness, 2).await;
    a_stolen_key_approves_nothing_once_it_is_revoked(&harness).await;

    plan_until(&harness, "new.plan", |loss| loss.exceeds_tolerance(&old.loss.after(SLACK))).await;
    let file = harness.path("old.plan").display().to_string();
    let stale = harness.ctl(&["failover", SERVICE, "--to", NEW, "--plan", &file, "--yes", "--no-wait"]).await;
    assert!(stale.code != 0 && stale.stderr.contains("the loss in the plan is too small"), "{stale:?}");
    assert_eq!(harness.failovers(SERVICE).await, [], "nothing was started");
    until_written(&writers, LOST, WRITES).await;

    // The old agent is not retired yet, and never acknowledges that its lease has ended.
    harness.post("settings", &json!({ "replication_lag_ms": 200 })).await;
    let run = harness.begin_failover().await;
    let done = harness.until_settled(&run).await;
    assert_eq!(done.state, RunState::Done, "{}", describe(&done));
    assert!(done.approvals.is_empty(), "no approval was needed");
    assert!(harness.path(&format!("closed-{LOST}")).exists() && !harness.path(&format!("closed-{NEW}")).exists());
    until_written(&writers, NEW, WRITES).await;

    // Retirement and replacement are refused while the agent may have a lease, or may have promised something.
    let [retire] = manual::commands("docs/admin/membership.md", "Replacing an agent", &[("use1-a", OLD_AGENT)]);
    harness.until_accepted(&retire).await;
    let status = harness.mesh().status(false).await.expect("the mesh answers");
    assert!(status.agents.iter().all(|item| item.agent != OLD_AGENT), "{:?}", status.agents);
    harness.until_accepted(&format!("meshctl admin cluster replace-agent {WITNESS}")).await;
    harness.restart(&witness);
    until_connected(&harness, WITNESS, true).await;

    until_written(&writers, NEW, WRITES).await;
    let accepted = writers.stop().await;
    assert_eq!(writers_max(&accepted, LOST, NEW), Some(1), "OneWriter");
    harness.ctl(&["admin", "audit", "verify"]).await.expect(0);
}
