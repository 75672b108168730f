//! What people read while a run makes no progress, when they are notified, and what their early approval does.

use std::collections::BTreeMap;

use super::*;
use crate::alerts::notification::{self, DeliveryState};
use crate::auth;
use crate::controller::engine;
use crate::controller::evaluation::tests::harness::{Harness, NOW};
use crate::fixtures::{EAST, HASH, WEST, at, cluster, region, service, start, view};
use crate::model::ids::{IntentSeq, KeyId, StepId};
use crate::plan::Direction;
use crate::state::run::{Approval, ExecutionState, Outcome, OutcomeResult, RequiredAction, RunState, Stall, StallKind};
use crate::state::{AuthorityState, Command, Reply};

const RUN: &str = "shop-g1";

fn id() -> RunId {
    RunId::new(RUN).expect("a name")
}

fn apply(cluster: &mut ClusterState, second: u64, command: &Command) {
    let reply = cluster.apply(at(second), command).reply;
    assert!(!matches!(reply, Reply::Refused(_)), "{command:?} was refused: {reply:?}");
}

fn outcome(result: OutcomeResult, detail: &str) -> Outcome {
    let text = || "{}".to_owned();
    let (detail, provider_wait) = (detail.to_owned(), std::time::Duration::ZERO);
    Outcome { result, detail, read_back: text(), before: text(), calls: 0, provider_wait }
}

/// One round: what is due, and the agents' answers. `None`: it stays with its agent.
fn tick(cluster: &mut ClusterState, second: u64, respond: &dyn Fn(&str) -> Option<OutcomeResult>) {
    for command in engine::next(cluster, &view(cluster, at(second), &[])) {
        cluster.apply(at(second), &command);
    }
    for (step, seq) in open(cluster) {
        let Some(result) = respond(step.as_str()) else { continue };
        let (run, outcome) = (id(), outcome(result, "as reported"));
        apply(cluster, second, &Command::FinishIntent { run, step, direction: Direction::Forward, seq, outcome });
    }
}

fn open(cluster: &ClusterState) -> Vec<(StepId, IntentSeq)> {
    cluster.runs[&id()].open_intents().map(|(step, _, intent)| (step.id.clone(), intent.seq)).collect()
}

/// The region's agents are connected, but their calls get no response.
fn fence_unreachable(step: &str) -> Option<OutcomeResult> {
    (!step.starts_with("rds-fence")).then_some(OutcomeResult::Done)
}

fn stalled(cluster: &ClusterState, second: u64) -> stall::StallReports {
    let fence = open(cluster).into_iter().map(|(_, seq)| {
        let stall = Stall { kind: StallKind::Unanswered, reason: "connection refused".to_owned(), since: at(second) };
        ((service("shop"), seq), stall)
    });
    let agents = cluster.runs[&id()].open_intents().map(|(_, _, intent)| intent.agent.clone());
    agents.zip(fence).map(|(agent, stall)| (agent, BTreeMap::from([stall]))).collect()
}

/// A run whose fence has had no answer for a while.
fn unreachable_region() -> ClusterState {
    let mut cluster = cluster();
    for (nth, name) in ["ann", "bob"].into_iter().enumerate() {
        let public_key = vec![u8::try_from(nth).expect("small"); 32];
        let (key, owner) = (KeyId::new(name).expect("a name"), name.to_owned());
        apply(
            &mut cluster,
            1,
            &Command::EnrollKey { key, owner, public_key, approvals: Vec::new(), by: "x".to_owned() },
        );
    }
    let start_command = start(&cluster, WEST);
    apply(&mut cluster, 1, &start_command);
    for second in 2..10 {
        tick(&mut cluster, second, &fence_unreachable);
    }
    let reported = stalled(&cluster, 4);
    let commands = stall::due(&cluster, &reported, at(60));
    assert_eq!(commands.len(), 1, "{commands:?}");
    apply(&mut cluster, 10, &commands[0]);
    assert_eq!(stall::due(&cluster, &reported, at(60)), [], "the same kind is committed once");
    cluster
}

fn approve_loss(cluster: &mut ClusterState, second: u64, key: &str) {
    let approval = Approval {
        key: KeyId::new(key).expect("a name"),
        subject: auth::loss_subject(&id(), &HASH, &crate::plan::PredictedLoss::Unknown),
        expires_at: at(9_999),
        signature: vec![0; 64],
        at: at(0),
    };
    apply(cluster, second, &Command::Approve { run: id(), approval, by: key.to_owned() });
}

#[test]
fn an_unreachable_region_requests_loss_approval_long_before_the_fence_times_out() {
    let cluster = unreachable_region();
    assert_eq!(cluster.runs[&id()].state, RunState::Running, "it goes on trying");
    let conditions = conditions(&cluster, at(60));
    let [condition] = conditions.as_slice() else { panic!("{conditions:?}") };
    assert_eq!((condition.kind, condition.since), (AlertKind::LossApproval, at(10)));
    assert!(condition.text.starts_with("us-east-1 does not answer (connection refused)"), "{}", condition.text);
    assert_eq!(condition.remediations[0].command, "meshctl run approve shop-g1");
    let waits = waits(&cluster, &cluster.runs[&id()], at(60));
    let messages: Vec<String> = waits.iter().map(|wait| wait.describe(&id(), at(60))).collect();
    let [sentence] = messages.as_slice() else { panic!("{messages:?}") };
    assert!(sentence.starts_with("us-east-1 does not answer (connection refused). In 4:"), "{sentence}");
    assert!(
        sentence.ends_with("this run will need two approvals. Sign now: `meshctl run approve shop-g1`"),
        "{sentence}"
    );
}

#[test]
fn two_early_approvals_let_the_run_continue_at_once_and_it_ends_only_when_its_fence_is_cancelled() {
    let mut cluster = unreachable_region();
    approve_loss(&mut cluster, 11, "ann");
    assert!(
        conditions(&cluster, at(11))[0].text.contains("one more approval"),
        "{}",
        conditions(&cluster, at(11))[0].text
    );
    assert!(matches!(cluster.services[&service("shop")].authority[&region(EAST)].state, AuthorityState::Granted));
    approve_loss(&mut cluster, 12, "bob");
    assert_eq!(conditions(&cluster, at(12)), []);
    for second in 13..60 {
        tick(&mut cluster, second, &fence_unreachable);
    }
    let shop = &cluster.services[&service("shop")];
    assert!(matches!(shop.authority[&region(EAST)].state, AuthorityState::AssumedFenced { .. }));
    assert_eq!(shop.authority[&region(WEST)].state, AuthorityState::Granted);
    let needless = engine::cancellable_intents(&cluster);
    let [(_, _, seq)] = needless.as_slice() else { panic!("the fence alone is still out: {needless:?}") };
    assert_eq!(cluster.runs[&id()].state, RunState::Running, "a call of it could still start");
    let (step, open_seq) = open(&cluster).remove(0);
    assert_eq!(open_seq, *seq);
    let outcome = outcome(OutcomeResult::Refused { retry: false }, "the run goes on without it");
    let finish_command = Command::FinishIntent { run: id(), step, direction: Direction::Forward, seq: *seq, outcome };
    apply(&mut cluster, 61, &finish_command);
    assert_eq!(cluster.runs[&id()].state, RunState::Done);
    assert_eq!(engine::cancellable_intents(&cluster), []);
}

#[test]
fn approvals_that_were_given_before_count_when_the_region_becomes_unreachable_and_never_skip_a_fence_that_works() {
    let mut cluster = cluster();
    for (nth, name) in ["ann", "bob"].into_iter().enumerate() {
        let public_key = vec![u8::try_from(nth).expect("small"); 32];
        let (key, owner) = (KeyId::new(name).expect("a name"), name.to_owned());
        apply(
            &mut cluster,
            1,
            &Command::EnrollKey { key, owner, public_key, approvals: Vec::new(), by: "x".to_owned() },
        );
    }
    let start_command = start(&cluster, WEST);
    apply(&mut cluster, 1, &start_command);
    approve_loss(&mut cluster, 2, "ann");
    approve_loss(&mut cluster, 2, "bob");
    for second in 3..10 {
        tick(&mut cluster, second, &fence_unreachable);
    }
    let fence = |cluster: &ClusterState| {
        let steps = &cluster.runs[&id()].steps;
        steps.iter().find(|(step, _)| step.as_str().starts_with("rds-fence")).map(|(_, run)| run.forward.state.clone())
    };
    assert_eq!(fence(&cluster), Some(ExecutionState::Open), "it is being carried out");
    let due = stall::due(&cluster, &stalled(&cluster, 4), at(60));
    apply(&mut cluster, 10, &due[0]);
    assert!(matches!(fence(&cluster), Some(ExecutionState::Skipped { .. })));
}

#[test]
fn a_pending_provider_change_is_shown_and_raises_no_alert() {
    let mut cluster = unreachable_region();
    let (step, seq) = open(&cluster).remove(0);
    let stall = Stall { kind: StallKind::Pending, reason: "the instance is modifying".to_owned(), since: at(11) };
    let record_command =
        |stall| Command::RecordStall { run: id(), step: step.clone(), direction: Direction::Forward, seq, stall };
    apply(&mut cluster, 12, &record_command(Some(stall)));
    assert_eq!(conditions(&cluster, at(13)), []);
    assert_eq!(waits(&cluster, &cluster.runs[&id()], at(13))[0].reason, "the instance is modifying");
    apply(&mut cluster, 14, &record_command(None));
    assert_eq!(waits(&cluster, &cluster.runs[&id()], at(14)), []);
    let stale = Command::RecordStall {
        run: id(),
        step: step.clone(),
        direction: Direction::Forward,
        seq: IntentSeq(seq.0 + 1),
        stall: None,
    };
    assert!(matches!(cluster.apply(at(15), &stale).reply, Reply::Refused(_)), "of another intent");
}

#[test]
fn an_agent_that_has_reported_nothing_yet_clears_nothing() {
    let cluster = unreachable_region();
    assert_eq!(stall::due(&cluster, &BTreeMap::new(), at(60)), []);
    let (_, _, intent) = cluster.runs[&id()].open_intents().next().expect("the fence");
    let no_stalls = BTreeMap::from([(intent.agent.clone(), BTreeMap::new())]);
    assert!(matches!(stall::due(&cluster, &no_stalls, at(60))[..], [Command::RecordStall { stall: None, .. }]));
}

/// The notifications that the leader would have published, by kind.
fn raised_alerts(cluster: &ClusterState) -> Vec<(AlertKind, String)> {
    let alerts = &cluster.services[&service("shop")].alerts;
    alerts.iter().map(|(kind, alert)| (*kind, alert.at.to_string())).collect()
}

#[test]
fn an_unreachable_region_and_the_blocked_run_share_one_alert_and_one_notification() {
    let mut cluster = unreachable_region();
    let first = raised_alerts(&cluster);
    assert_eq!(first.len(), 1);
    let assignments = notification::due(&cluster, &view(&cluster, at(11), &[EAST]));
    let [assignment @ Command::AssignNotification { kind: AlertKind::LossApproval, agent: assigned_agent, topic, .. }] =
        assignments.as_slice()
    else {
        panic!("{assignments:?}")
    };
    assert!(assigned_agent.as_str().starts_with("west") && topic.contains(WEST), "a living region pages");
    apply(&mut cluster, 11, assignment);
    let job = notification::jobs(&cluster, at(11)).remove(0).1;
    let crate::plan::Action::SnsNotify { message, .. } = &job.action else { panic!("{job:?}") };
    assert!(
        message.contains("us-east-1 does not answer") && message.contains("meshctl run approve shop-g1"),
        "{message}"
    );
    // The fence times out; the run is blocked on the same approval.
    let (step, seq) = open(&cluster).remove(0);
    let outcome = outcome(OutcomeResult::Refused { retry: false }, "out of time");
    apply(&mut cluster, 320, &Command::FinishIntent { run: id(), step, direction: Direction::Forward, seq, outcome });
    assert!(matches!(&cluster.runs[&id()].state, RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. }));
    assert_eq!(raised_alerts(&cluster), first, "nobody is notified again");
    let conditions = conditions(&cluster, at(321));
    assert!(
        conditions[0].text.starts_with("shop-g1 is blocked: us-east-1 is not proven fenced"),
        "{}",
        conditions[0].text
    );
    // A retry that fails at once goes on with the alert; one that fails later is a new one.
    apply(&mut cluster, 330, &Command::Retry { run: id(), by: "ann".to_owned() });
    assert_eq!(super::conditions(&cluster, at(330)), []);
    fail_fence(&mut cluster, 340);
    assert_eq!(raised_alerts(&cluster), first, "a quick failure is the same trouble");
    apply(&mut cluster, 350, &Command::Retry { run: id(), by: "ann".to_owned() });
    fail_fence(&mut cluster, 500);
    assert_ne!(raised_alerts(&cluster), first);
}

fn fail_fence(cluster: &mut ClusterState, second: u64) {
    tick(cluster, second, &|step| {
        Some(if fence_unreachable(step).is_none() {
            OutcomeResult::Refused { retry: false }
        } else {
            OutcomeResult::Done
        })
    });
    assert!(matches!(cluster.runs[&id()].state, RunState::Blocked { .. }));
}

#[test]
fn a_topic_that_refuses_a_notification_is_followed_by_that_of_another_region() {
    let mut cluster = unreachable_region();
    let mut topics = Vec::new();
    for second in 11..15 {
        for assignment in notification::due(&cluster, &view(&cluster, at(second), &[])) {
            apply(&mut cluster, second, &assignment);
            let (_, job) = notification::jobs(&cluster, at(second)).remove(0);
            topics.push(job.action.resource(&job.region));
            let outcome = DeliveryState::Refused { reason: "denied".to_owned() };
            let finish_command =
                Command::FinishNotification { service: service("shop"), seq: job.token.intent, outcome };
            apply(&mut cluster, second, &finish_command);
        }
    }
    let [first, second] = topics.as_slice() else { panic!("each region's topic once: {topics:?}") };
    assert!(first.contains(WEST) && second.contains(EAST), "{topics:?}");
}

#[test]
fn a_blocked_run_suggests_only_what_would_be_accepted() {
    for failing in ["rds-check-replica", "route53-replace", "http-verify", "rds-promote"] {
        let mut cluster = cluster();
        let start_command = start(&cluster, WEST);
        apply(&mut cluster, 1, &start_command);
        let fails = |step: &str| {
            let refused = OutcomeResult::Refused { retry: false };
            Some(if step.starts_with(failing) { refused } else { OutcomeResult::Done })
        };
        for second in 2..60 {
            tick(&mut cluster, second, &fails);
        }
        let condition = conditions(&cluster, at(60)).remove(0);
        assert_eq!(condition.kind, AlertKind::Decision, "{failing}: {condition:?}");
        let suggests = |word: &str| condition.remediations.iter().any(|remediation| remediation.command.contains(word));
        let skippable = !matches!(failing, "rds-check-replica" | "rds-promote");
        assert_eq!(suggests("--skip"), skippable, "{failing}: {condition:?}");
        let abort = Command::Abort { run: id(), by: "ann".to_owned(), reason: "enough".to_owned() };
        let assert_accepted = !matches!(cluster.clone().apply(at(61), &abort).reply, Reply::Refused(_));
        assert_eq!(suggests("meshctl run abort"), assert_accepted, "{failing}: {condition:?}");
    }
}

#[test]
fn a_frozen_run_reports_when_and_how_the_freeze_ends() {
    let mut cluster = unreachable_region();
    let (until, by, reason) = (at(900), "ann".to_owned(), "a release".to_owned());
    apply(&mut cluster, 20, &Command::Freeze { service: Some(service("shop")), until, by, reason });
    let wait = waits(&cluster, &cluster.runs[&id()], at(30)).remove(0);
    assert_eq!(wait.until, Some(at(900)));
    assert!(wait.reason.contains("frozen until 1970-01-01 00:15:00Z"), "{}", wait.reason);
    assert!(wait.reason.contains("meshctl unfreeze shop"), "{}", wait.reason);
}

#[test]
fn an_outage_that_is_over_resolves_its_alert_and_the_next_one_notifies_again() {
    let mut harness = Harness::outage();
    harness.shop().manifest.policy.automatic = crate::manifest::AutomaticMode::Notify;
    let due = harness.due();
    apply(&mut harness.cluster, NOW, &due[0]);
    let condition = conditions(&harness.cluster, at(NOW)).remove(0);
    assert_eq!(
        (condition.kind, condition.remediations[0].command.as_str()),
        (AlertKind::FailoverRecommended, "meshctl failover shop --to us-west-2")
    );
    let outage_health = std::mem::take(&mut harness.region_health);
    harness.region_health = outage_health
        .keys()
        .map(|region_name| (region_name.clone(), crate::controller::evaluation::tests::harness::healthy()))
        .collect();
    let resolutions = harness.due();
    assert!(
        matches!(&resolutions[..], [Command::ResolveAlert { kind: AlertKind::FailoverRecommended, .. }]),
        "{resolutions:?}"
    );
    apply(&mut harness.cluster, NOW + 100, &resolutions[0]);
    assert_eq!(conditions(&harness.cluster, at(NOW + 100)), []);
    harness.region_health = outage_health;
    harness.now = at(NOW + 110);
    assert_eq!(harness.due(), [], "it flaps");
    harness.now = at(NOW + 200);
    assert!(matches!(&harness.due()[..], [Command::RecordFailoverNeeded { .. }]));
}

#[test]
fn the_most_urgent_comes_first() {
    let mut sorted = AlertKind::ALL.to_vec();
    sorted.sort();
    assert_eq!(sorted, AlertKind::ALL);
}
