//! A packet of an executor of an older generation arrives late, when a newer one has already acted; or the executor
//! itself does, having been paused.
//!
//! The double holds the packet back until the test lets it arrive; its sender has given up long before.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::time::{Duration, Instant};

use aws_sdk_route53::types::RrType;
use mesh_core::state::run::{ExecutionState, Run, RunState};
use mesh_suite::external_client::{NEW_ALB, OLD_ALB, set};
use mesh_suite::harness::{LONG_TIMEOUT, describe};
use mesh_suite::processes::Signal;
use mesh_suite::{ExternalClient, Harness};
use serde_json::Value;

const OLD: &str = "us-east-1";
const NEW: &str = "us-west-2";
const RECORD: &str = "late.shop.example.com";
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Many times what the next step of a run needs to begin.
const QUIET_PERIOD: Duration = Duration::from_secs(8);

/// A service that may write everywhere and so may go back as it came.
fn manifest(port: u16) -> String {
    let mut text = format!(
        "apiVersion: mesh/v1\nservice: late\nwriter: multi\nregions: {{ {OLD}: primary, {NEW}: standby }}\n\
         objectives: {{ rto: 2m, rpo: 0s }}\ntraffic:\n  - name: record\n    zone-id: ZMAIP0000000000\n    \
         record: {RECORD}\n    active:\n"
    );
    for (region, alb) in [(OLD, OLD_ALB.1), (NEW, NEW_ALB.1)] {
        text.push_str(&format!("      {region}: [{{ type: CNAME, ttl: 30s, values: [{alb}] }}]\n"));
    }
    text.push_str(&format!(
        "verify:\n  - name: record\n    url: http://{RECORD}:{port}/\n    body-contains: '\"region\":\"{{region}}\"'\n"
    ));
    text
}

/// What became of the packet that the fault held back, once it has arrived.
async fn late_call_outcome(harness: &Harness, fault: &str) -> Value {
    let fault: u64 = fault.parse().expect("the double numbers its faults");
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let effects = harness.get("effects").await;
        let all = effects.as_array().cloned().unwrap_or_default();
        if let Some(own) = all.into_iter().find(|effect| effect["fault"].as_u64() == Some(fault)) {
            return own;
        }
        assert!(Instant::now() < deadline, "the late packet never arrived");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[tokio::test]
async fn a_late_change_of_records_is_refused_by_route_53() {
    let harness = Harness::start().await;
    let external = ExternalClient::new(&harness).await;
    external.upsert(set(RECORD, RrType::Cname).values(30, &[OLD_ALB.1]).build()).await;
    let port = mesh_demo::shop::app_port(&harness.deployment.ready).expect("the double runs applications");
    harness.register_service("late", &manifest(port)).await;
    harness.ctl(&["traffic", "init", "--service", "late", "--yes"]).await.expect(0);

    let late = harness.fault("route53", OLD, "ChangeResourceRecordSets", "hold-before").await;
    let failover = harness.ctl(&["failover", "--to", NEW, "--service", "late", "--yes"]).await;
    failover.expect(0);
    assert_eq!(harness.fired(&late).await, 1, "the first call of the older generation is on its way still");
    assert_eq!(harness.records(RECORD).await[0]["values"][0], NEW_ALB.1, "a repeated call moved the record");
    harness.ctl(&["failover", "--to", OLD, "--service", "late", "--yes"]).await.expect(0);
    let (records, token) = (harness.records(RECORD).await, harness.token(RECORD).await);
    assert_eq!(records[0]["values"][0], OLD_ALB.1);

    // The agents may have used up this second's requests, and a throttled packet never reaches the check of its token.
    harness.post("settings", &serde_json::json!({ "route53_requests_per_second": 0 })).await;
    harness.release(&late).await;
    let packet = late_call_outcome(&harness, &late).await;
    assert_eq!(packet["operation"], "ChangeResourceRecordSets", "{packet}");
    assert_eq!((&packet["outcome"], &packet["error"]), (&"refused".into(), &"InvalidChangeBatch".into()), "{packet}");
    assert_eq!(
        (harness.records(RECORD).await, harness.token(RECORD).await),
        (records, token),
        "nothing of it came through"
    );
    harness.ctl(&["admin", "audit", "verify"]).await.expect(0);
}

/// RDS compares nothing with what it finds, so the un-fencing of the newer generation is not sent while a closing call
/// of the older one may still arrive: it would be undone.
#[tokio::test]
async fn a_late_fencing_of_a_security_group_is_waited_out_before_the_group_is_unfenced() {
    let harness = Harness::start().await;
    let late = harness.fault("rds", OLD, "ModifyDBInstance", "hold-before").await;
    // The run must not get beyond what can be undone.
    let stop = serde_json::json!({
        "service": "rds", "region": OLD, "operation": "RebootDBInstance", "kind": "throttle", "count": 0,
    });
    harness.post("faults", &stop).await;
    let run = harness.begin_failover().await;
    harness.until_fired(&late).await;
    let fenced = harness.until(&run, "the fence", |run| {
        let fence = run.plan.steps.iter().find(|step| step.action.name() == "rds-fence");
        fence.is_some_and(|step| run.steps[&step.id].forward.state == ExecutionState::Done)
    });
    fenced.await;
    assert!(!harness.accepts_writes(OLD).await, "the old database is closed");
    harness.ctl(&["run", "abort", run.as_str(), "--reason", "a preflight drill", "--yes"]).await.expect(0);

    // The older generation's packet is out, the newer one's opening must wait: before the packet arrives and after.
    let opened = async || {
        let effects = harness.get("effects").await;
        let all = effects.as_array().cloned().unwrap_or_default();
        let opens = |effect: &&Value| {
            effect["operation"] == "ModifyDBInstance" && effect["parameters"].to_string().contains("sg-open-us-east-1")
        };
        all.iter().filter(opens).count()
    };
    tokio::time::sleep(QUIET_PERIOD).await;
    assert_eq!(opened().await, 0, "the group was opened while a closing call was on its way");
    harness.release(&late).await;
    let packet = late_call_outcome(&harness, &late).await;
    assert_eq!(packet["outcome"], "applied", "RDS cannot detect a late call: {packet}");
    tokio::time::sleep(QUIET_PERIOD).await;
    assert_eq!(opened().await, 0, "nobody can know that this was the last packet");
    let now = harness.mesh().run(&run).await.expect("the run");
    assert_eq!(now.state, RunState::RollingBack, "{}", describe(&now));
    assert!(
        !harness.accepts_writes(OLD).await && !harness.accepts_writes(NEW).await,
        "a late call creates no second writer"
    );
}

/// It would try its call again, as it did before it was stopped, if it did not ask first whether it still may.
#[tokio::test]
async fn an_executor_that_was_paused_makes_no_late_call() {
    let harness = Harness::start().await;
    let refused = serde_json::json!({
        "service": "rds", "region": NEW, "operation": "PromoteReadReplica", "kind": "throttle", "count": 0,
    });
    let fault = harness.post("faults", &refused).await["id"].to_string();
    let run = harness.begin_failover().await;
    let deadline = Instant::now() + LONG_TIMEOUT;
    while harness.fired(&fault).await < 2 {
        assert!(Instant::now() < deadline, "the promotion was never tried twice");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let executor = |run: &Run| {
        let mut open = run.open_intents().filter(|(step, _, _)| step.action.name() == "rds-promote");
        open.next().map(|(_, _, intent)| format!("agent-{}", intent.agent))
    };
    let now = harness.until(&run, "an executor", |run| executor(run).is_some()).await;
    let still = executor(&now).expect("just seen");
    harness.signal(&still, Signal::STOP);
    harness.until(&run, "another agent's turn", |run| executor(run).is_some_and(|now| now != still)).await;
    harness.release(&fault).await;
    let done = harness.until_settled(&run).await;
    harness.assert_failover(&done).await;

    let calls = async || {
        let effects = harness.get("effects").await;
        let all = effects.as_array().cloned().unwrap_or_default();
        all.iter().filter(|effect| effect["operation"] == "PromoteReadReplica").count()
    };
    let before = calls().await;
    assert!(harness.is_stopped(&still), "it slept through everything");
    harness.signal(&still, Signal::CONT);
    harness.until_all_connected().await;
    tokio::time::sleep(QUIET_PERIOD).await;
    assert_eq!(calls().await, before, "{still} called on a word that is long over");
    harness.assert_failover(&done).await;
}
