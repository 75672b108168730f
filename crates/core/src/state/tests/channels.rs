//! Receivers other than SNS: which agent sends, what is repeated, and which alerts are resolved.

use std::time::Duration;

use super::{assert_accepted, assert_refused};
use crate::agent::execute::{self, IntentProgress, NextAction};
use crate::alerts::AlertKind;
use crate::alerts::notification::{self, DeliveryState};
use crate::controller::drill::DrillPolicy;
use crate::fixtures::{EAST, WEST, agent, at, cluster, region, service, view};
use crate::manifest::{AutomaticMode, Channel, Notification, Payload, Receiver, Severity};
use crate::model::ids::{AgentId, IntentSeq, StepId};
use crate::plan::job::{CallResult, ResourceObservation};
use crate::plan::{Action, AlertPayload};
use crate::state::{ClusterState, Command, RefusalCode};

const OUTAGE_START: u64 = 100;

fn webhook(name: &str, payload: Payload, severity: Severity) -> Notification {
    let secret = format!("{name}-url");
    Notification {
        name: name.to_owned(),
        severity,
        repeat: None,
        channel: Channel::Receiver(Receiver::Webhook { payload, secret }),
    }
}

/// A mesh whose service `shop` has only these receivers.
fn with_channels(notifications: &[Notification]) -> ClusterState {
    let mut cluster = cluster();
    let shop = cluster.services.get_mut(&service("shop")).expect("the fixture has it");
    shop.manifest.notifications = notifications.to_vec();
    shop.manifest.policy.automatic = AutomaticMode::Notify;
    cluster
}

fn raise_outage(cluster: &mut ClusterState, second: u64) {
    let text = "us-east-1 is down".to_owned();
    assert_accepted(
        cluster,
        at(second),
        &Command::RecordFailoverNeeded { service: service("shop"), to: region(WEST), text },
    );
}

fn resolve_outage(cluster: &mut ClusterState, second: u64) {
    assert_accepted(
        cluster,
        at(second),
        &Command::ResolveAlert { service: service("shop"), kind: AlertKind::FailoverRecommended },
    );
}

/// Assigns the due notifications; returns the agents and what they send.
fn assign_due(
    cluster: &mut ClusterState,
    second: u64,
    absent_regions: &[&str],
) -> Vec<(AgentId, IntentSeq, AlertPayload)> {
    for assignment in notification::due(cluster, &view(cluster, at(second), absent_regions)) {
        assert_accepted(cluster, at(second), &assignment);
    }
    let jobs = notification::jobs(cluster, at(second)).into_iter();
    jobs.map(|(agent, job)| match job.action {
        Action::Notify { alert, .. } => (agent, job.token.intent, alert),
        other => panic!("{other:?}"),
    })
    .collect()
}

fn finish(cluster: &mut ClusterState, second: u64, seq: IntentSeq, outcome: DeliveryState) {
    assert_accepted(cluster, at(second), &Command::FinishNotification { service: service("shop"), seq, outcome });
}

fn sent(agent: &AgentId) -> DeliveryState {
    DeliveryState::Published { agent: agent.clone(), topic: "pager (pagerduty)".to_owned(), rejected: Vec::new() }
}

fn step(name: &str) -> StepId {
    StepId::new(name).expect("a name")
}

#[test]
fn a_paging_channel_receives_only_actionable_alerts() {
    let mut cluster = with_channels(&[
        webhook("chat", Payload::Slack, Severity::Info),
        webhook("pager", Payload::Pagerduty, Severity::Page),
    ]);
    raise_outage(&mut cluster, OUTAGE_START);
    assert_eq!(assign_due(&mut cluster, OUTAGE_START, &[]).len(), 2);
    let start = crate::fixtures::start(&cluster, WEST);
    assert_accepted(&mut cluster, at(OUTAGE_START + 1), &start);
    let started = &cluster.services[&service("shop")].alerts[&AlertKind::Started];
    assert_eq!(
        started.deliveries.keys().collect::<Vec<_>>(),
        [&step("notify-chat")],
        "a run that a person started is no page"
    );
}

#[test]
fn an_agent_of_another_region_takes_over_and_attempts_are_bounded() {
    let mut cluster = with_channels(&[webhook("chat", Payload::Slack, Severity::Info)]);
    raise_outage(&mut cluster, OUTAGE_START);
    let mut tried = Vec::new();
    for second in OUTAGE_START.. {
        let Some((agent, seq, _)) = assign_due(&mut cluster, second, &[]).pop() else { break };
        finish(&mut cluster, second, seq, DeliveryState::Refused { reason: "no such file".to_owned() });
        tried.push(agent);
    }
    assert_eq!(tried, [agent("west-a"), agent("east-a"), agent("west-b"), agent("east-b")]);
}

#[test]
fn an_agent_tries_for_a_minute_though_the_receiver_refuses_at_once() {
    let mut cluster = with_channels(&[webhook("pager", Payload::Pagerduty, Severity::Page)]);
    raise_outage(&mut cluster, OUTAGE_START);
    assign_due(&mut cluster, OUTAGE_START, &[]);
    let (_, job) = notification::jobs(&cluster, at(OUTAGE_START)).remove(0);
    let (mut progress, ready) = (IntentProgress::default(), ResourceObservation::Ready { before: "{}".to_owned() });
    let outcome = loop {
        match execute::next(&job, &progress, &ready, true) {
            NextAction::Call { before } => {
                progress.record_call_started(&before);
                progress.record_call_ended(CallResult::NotApplied { reason: "it answered 500".to_owned() });
                progress.since_call = Duration::ZERO;
            }
            NextAction::Wait(pause) => {
                progress.elapsed += pause;
                progress.since_call += pause;
            }
            NextAction::Finish(outcome) => break outcome,
        }
    };
    assert!(progress.elapsed >= Duration::from_secs(60), "{progress:?}");
    assert!(progress.calls > 5 && outcome.detail.contains("it answered 500"), "{outcome:?}");
}

#[test]
fn an_unknown_delivery_is_repeated_only_if_the_receiver_deduplicates() {
    for (payload, repeated) in [
        (Payload::Pagerduty, true),
        (Payload::Opsgenie, true),
        (Payload::Slack, false),
        (Payload::Teams, false),
        (Payload::Json, false),
    ] {
        let mut cluster = with_channels(&[webhook("pager", payload, Severity::Info)]);
        raise_outage(&mut cluster, OUTAGE_START);
        let (_, seq, first) = assign_due(&mut cluster, OUTAGE_START, &[]).remove(0);
        let outcome =
            notification::unknown_delivery(&cluster.services[&service("shop")], &step("notify-pager"), "it hung");
        finish(&mut cluster, OUTAGE_START + 1, seq, outcome);
        let again = assign_due(&mut cluster, OUTAGE_START + 2, &[]);
        assert_eq!(again.len(), usize::from(repeated), "{payload:?}");
        assert!(again.iter().all(|(_, _, alert)| alert.key == first.key), "{payload:?}");
    }
}

#[test]
fn a_page_does_not_wait_for_an_agent_that_is_lost_if_the_receiver_deduplicates() {
    for (payload, repeated) in [(Payload::Pagerduty, true), (Payload::Opsgenie, true), (Payload::Slack, false)] {
        let mut cluster = with_channels(&[webhook("pager", payload, Severity::Info)]);
        raise_outage(&mut cluster, OUTAGE_START);
        let (first, _, page) = assign_due(&mut cluster, OUTAGE_START, &[]).remove(0);
        let without_it = |cluster: &ClusterState, second: u64| {
            let mut view = view(cluster, at(second), &[]);
            view.agents.remove(&first);
            notification::due(cluster, &view)
        };
        assert_eq!(without_it(&cluster, OUTAGE_START + 10), [], "it may be restarted");
        assert_eq!(notification::due(&cluster, &view(&cluster, at(OUTAGE_START + 21), &[])), [], "it is still there");
        let timeouts = without_it(&cluster, OUTAGE_START + 21);
        assert_eq!(timeouts.len(), usize::from(repeated), "{payload:?}");
        for command in &timeouts {
            assert_accepted(&mut cluster, at(OUTAGE_START + 21), command);
            let (second, _, again) = assign_due(&mut cluster, OUTAGE_START + 22, &[]).remove(0);
            assert!(second != first && again.key == page.key, "{second} {again:?}");
        }
    }
}

#[test]
fn a_receiver_gets_the_resolution_after_the_flap_window() {
    let mut cluster = with_channels(&[
        webhook("chat", Payload::Slack, Severity::Info),
        webhook("pager", Payload::Pagerduty, Severity::Page),
    ]);
    raise_outage(&mut cluster, OUTAGE_START);
    let assignments = assign_due(&mut cluster, OUTAGE_START, &[]);
    let opened = assignments[1].2.clone();
    for (agent, seq, _) in assignments {
        finish(&mut cluster, OUTAGE_START + 1, seq, sent(&agent));
    }
    resolve_outage(&mut cluster, OUTAGE_START + 10);
    assert_eq!(
        assign_due(&mut cluster, OUTAGE_START + 20, &[]),
        [],
        "it may come back: that would be the same trouble"
    );
    let wakeup = notification::next_wakeup(&cluster, at(OUTAGE_START + 20)).expect("a time").as_millis() / 1000;
    let resolutions = assign_due(&mut cluster, wakeup, &[]);
    let [(agent, seq, alert)] = resolutions.as_slice() else { panic!("{resolutions:?}") };
    assert!(alert.resolves && alert.key == opened.key && !opened.resolves, "{alert:?}");
    finish(&mut cluster, wakeup + 1, *seq, sent(agent));
    assert_eq!(assign_due(&mut cluster, wakeup + 2, &[]), [], "once");
}

#[test]
fn an_alert_is_resolved_although_the_next_one_has_started() {
    let mut cluster = with_channels(&[webhook("pager", Payload::Opsgenie, Severity::Page)]);
    raise_outage(&mut cluster, OUTAGE_START);
    let (agent, seq, first) = assign_due(&mut cluster, OUTAGE_START, &[]).remove(0);
    finish(&mut cluster, OUTAGE_START + 1, seq, sent(&agent));
    resolve_outage(&mut cluster, OUTAGE_START + 2);
    // The leader was busy, and did not resolve it earlier.
    raise_outage(&mut cluster, OUTAGE_START + 100);
    let alerts: Vec<AlertPayload> =
        assign_due(&mut cluster, OUTAGE_START + 101, &[]).into_iter().map(|(_, _, alert)| alert).collect();
    assert_eq!(
        alerts.iter().map(|alert| (alert.resolves, alert.key == first.key)).collect::<Vec<_>>(),
        [(true, true), (false, false)]
    );
}

#[test]
fn a_test_goes_through_every_channel_and_needs_one() {
    let test = Command::TestNotifications { service: service("shop"), by: "ann".to_owned() };
    assert_eq!(assert_refused(&mut with_channels(&[]), at(OUTAGE_START), &test), RefusalCode::Precondition);
    let mut cluster = with_channels(&[
        webhook("chat", Payload::Teams, Severity::Info),
        webhook("pager", Payload::Pagerduty, Severity::Page),
    ]);
    assert_accepted(&mut cluster, at(OUTAGE_START), &test);
    let alerts = assign_due(&mut cluster, OUTAGE_START + 1, &[EAST]);
    assert_eq!(alerts.len(), 2);
    assert!(alerts.iter().all(|(_, _, alert)| !alert.pages && alert.subject.contains("a test")), "{alerts:?}");
}

/// What agents have to send, with all of them there.
fn pending_deliveries(cluster: &mut ClusterState, second: u64) -> Vec<(IntentSeq, AgentId, AlertPayload)> {
    assign_due(cluster, second, &[]).into_iter().map(|(agent, seq, alert)| (seq, agent, alert)).collect()
}

#[test]
fn a_person_is_reminded_until_somebody_acknowledges_it() {
    let mut cluster = with_channels(&[
        webhook("chat", Payload::Slack, Severity::Info),
        webhook("log", Payload::Json, Severity::Info),
    ]);
    let shop = cluster.services.get_mut(&service("shop")).expect("the fixture has it");
    shop.manifest.notifications[0].repeat = Some(Duration::from_secs(900));
    raise_outage(&mut cluster, OUTAGE_START);
    let send = |cluster: &mut ClusterState, second: u64| {
        let sent = pending_deliveries(cluster, second);
        for (seq, agent, _) in &sent {
            finish(cluster, second, *seq, sent_by(agent));
        }
        sent.into_iter().map(|(_, _, alert)| alert.subject).collect::<Vec<_>>()
    };
    assert_eq!(send(&mut cluster, OUTAGE_START), ["shop should be moved to us-west-2"; 2]);
    assert_eq!(send(&mut cluster, OUTAGE_START + 899), [""; 0]);
    assert_eq!(notification::next_wakeup(&cluster, at(OUTAGE_START + 899)), Some(at(OUTAGE_START + 900)));
    assert_eq!(
        send(&mut cluster, OUTAGE_START + 900),
        ["Reminder 1: shop should be moved to us-west-2"],
        "of one channel"
    );
    assert_eq!(send(&mut cluster, OUTAGE_START + 901), [""; 0]);
    assert_eq!(
        send(&mut cluster, OUTAGE_START + 2_800),
        ["Reminder 3: shop should be moved to us-west-2"],
        "not those before it"
    );
    let ack = Command::AcknowledgeNotifications { service: service("shop"), by: "spiffe://x/operator/ann".to_owned() };
    assert_accepted(&mut cluster, at(OUTAGE_START + 2_801), &ack);
    assert_eq!(send(&mut cluster, OUTAGE_START + 9_000), [""; 0]);
    assert_eq!(
        assert_refused(&mut cluster, at(OUTAGE_START + 9_001), &ack),
        RefusalCode::Precondition,
        "there is nothing else"
    );
    resolve_outage(&mut cluster, OUTAGE_START + 9_002);
    raise_outage(&mut cluster, OUTAGE_START + 9_100);
    send(&mut cluster, OUTAGE_START + 9_100);
    assert_eq!(send(&mut cluster, OUTAGE_START + 10_000).len(), 1, "new trouble reminds people again");
}

fn sent_by(agent: &AgentId) -> DeliveryState {
    DeliveryState::Published { agent: agent.clone(), topic: "chat".to_owned(), rejected: Vec::new() }
}

#[test]
fn a_reminder_that_failed_is_not_tried_again_once_somebody_acknowledges_it() {
    for acknowledged in [false, true] {
        let mut cluster = with_channels(&[webhook("chat", Payload::Slack, Severity::Info)]);
        let shop = cluster.services.get_mut(&service("shop")).expect("the fixture has it");
        shop.manifest.notifications[0].repeat = Some(Duration::from_secs(900));
        raise_outage(&mut cluster, OUTAGE_START);
        let (seq, agent, _) = pending_deliveries(&mut cluster, OUTAGE_START).remove(0);
        finish(&mut cluster, OUTAGE_START, seq, sent_by(&agent));
        let (seq, _, _) = pending_deliveries(&mut cluster, OUTAGE_START + 900).remove(0);
        finish(&mut cluster, OUTAGE_START + 901, seq, DeliveryState::Refused { reason: "it answered 500".to_owned() });
        if acknowledged {
            let ack = Command::AcknowledgeNotifications { service: service("shop"), by: "ann".to_owned() };
            assert_accepted(&mut cluster, at(OUTAGE_START + 902), &ack);
        }
        assert_eq!(pending_deliveries(&mut cluster, OUTAGE_START + 903).len(), usize::from(!acknowledged));
    }
}

#[test]
fn a_reminder_explains_how_to_end_it() {
    let mut cluster = with_channels(&[webhook("chat", Payload::Slack, Severity::Info)]);
    let shop = cluster.services.get_mut(&service("shop")).expect("the fixture has it");
    shop.manifest.notifications[0].repeat = Some(Duration::from_secs(900));
    raise_outage(&mut cluster, OUTAGE_START);
    let (_, _, alert) = pending_deliveries(&mut cluster, OUTAGE_START).remove(0);
    assert!(alert.message.ends_with("which come every 15 min:\n  meshctl alert ack shop"), "{}", alert.message);
}

#[test]
fn an_overdue_drill_pages_nobody_and_is_not_repeated() {
    let mut cluster = with_channels(&[
        webhook("chat", Payload::Slack, Severity::Info),
        webhook("pager", Payload::Pagerduty, Severity::Info),
    ]);
    let shop = cluster.services.get_mut(&service("shop")).expect("the fixture has it");
    shop.manifest.notifications[0].repeat = Some(Duration::from_secs(900));
    shop.manifest.drills = Some(DrillPolicy {
        every: Duration::from_secs(60),
        window: None,
        kind: Default::default(),
        required_within: None,
        duration: None,
    });
    assert_accepted(&mut cluster, at(OUTAGE_START), &Command::RecordOverdueDrill { service: service("shop") });
    let sent = pending_deliveries(&mut cluster, OUTAGE_START);
    assert_eq!(sent.len(), 2);
    for (seq, agent, alert) in sent {
        assert!(!alert.pages && !alert.message.contains("reminders"), "{alert:?}");
        finish(&mut cluster, OUTAGE_START + 1, seq, sent_by(&agent));
    }
    assert_eq!(pending_deliveries(&mut cluster, OUTAGE_START + 1_000), []);
}

#[test]
fn a_receiver_that_is_down_for_longer_than_all_attempts_gets_the_notification_later() {
    let mut cluster = with_channels(&[webhook("pager", Payload::Pagerduty, Severity::Page)]);
    raise_outage(&mut cluster, OUTAGE_START);
    let refuse = |cluster: &mut ClusterState, second: u64| {
        let assigned = pending_deliveries(cluster, second);
        for (seq, _, _) in &assigned {
            finish(cluster, second, *seq, DeliveryState::Refused { reason: "it answered 500".to_owned() });
        }
        assigned.len()
    };
    let tried =
        (OUTAGE_START..OUTAGE_START + 7_200).filter(|second| refuse(&mut cluster, *second) > 0).collect::<Vec<_>>();
    assert_eq!(tried.len(), 4 * 12, "each agent once in five minutes, for an hour: {tried:?}");
    assert_eq!((tried[3], tried[4]), (OUTAGE_START + 3, OUTAGE_START + 300));
}

#[test]
fn an_alert_of_a_long_outage_is_resolved_though_its_receiver_is_down_at_the_end() {
    let mut cluster = with_channels(&[webhook("pager", Payload::Pagerduty, Severity::Page)]);
    raise_outage(&mut cluster, OUTAGE_START);
    let (seq, agent, _) = pending_deliveries(&mut cluster, OUTAGE_START).remove(0);
    finish(&mut cluster, OUTAGE_START + 1, seq, sent(&agent));
    let ended = OUTAGE_START + 7_200;
    resolve_outage(&mut cluster, ended);
    let mut attempts = 0;
    for second in ended + 60..ended + 660 {
        for (seq, _, alert) in pending_deliveries(&mut cluster, second) {
            assert!(alert.resolves, "{alert:?}");
            attempts += 1;
            finish(&mut cluster, second, seq, DeliveryState::Refused { reason: "it answered 500".to_owned() });
        }
    }
    assert!(attempts > 4, "not only each agent once: {attempts}");
}

#[test]
fn a_service_that_only_people_move_is_reported_as_down_and_as_healthy_again() {
    let mut cluster = with_channels(&[webhook("chat", Payload::Slack, Severity::Info)]);
    let shop = cluster.services.get_mut(&service("shop")).expect("the fixture has it");
    shop.manifest.policy.automatic = AutomaticMode::Off;
    raise_outage(&mut cluster, OUTAGE_START);
    let (seq, agent, alert) = pending_deliveries(&mut cluster, OUTAGE_START).remove(0);
    assert_eq!((alert.subject.as_str(), alert.pages), ("shop is DOWN, and only a person can move it", true));
    assert!(alert.message.contains("meshctl failover shop --to us-west-2"), "{}", alert.message);
    finish(&mut cluster, OUTAGE_START + 1, seq, sent_by(&agent));
    let end = Command::ResolveAlert { service: service("shop"), kind: AlertKind::Down };
    assert_accepted(&mut cluster, at(OUTAGE_START + 100), &end);
    assert_eq!(pending_deliveries(&mut cluster, OUTAGE_START + 150).len(), 0, "it may flap");
    let mut flapping = cluster.clone();
    raise_outage(&mut flapping, OUTAGE_START + 170);
    let again = pending_deliveries(&mut flapping, OUTAGE_START + 200);
    assert!(matches!(&again[..], [(_, _, alert)] if alert.subject.contains("DOWN")), "{again:?}");
    let healthy = pending_deliveries(&mut cluster, OUTAGE_START + 190);
    assert!(
        matches!(&healthy[..], [(_, _, alert)] if alert.subject == "shop is healthy again in us-east-1"),
        "{healthy:?}"
    );
}

/// Sends the due notifications, and returns their messages.
fn deliver(cluster: &mut ClusterState, second: u64) -> String {
    let mut messages = Vec::new();
    for (agent, seq, alert) in assign_due(cluster, second, &[]) {
        finish(cluster, second, seq, sent_by(&agent));
        messages.push(alert.message);
    }
    messages.join("\n")
}

#[test]
fn a_recovery_is_not_announced_during_or_after_a_later_move() {
    let mut cluster = with_channels(&[webhook("chat", Payload::Slack, Severity::Info)]);
    raise_outage(&mut cluster, OUTAGE_START);
    deliver(&mut cluster, OUTAGE_START);
    resolve_outage(&mut cluster, OUTAGE_START + 10);
    assert!(deliver(&mut cluster.clone(), OUTAGE_START + 100).contains("was not moved"));
    let start = crate::fixtures::start(&cluster, WEST);
    assert_accepted(&mut cluster, at(OUTAGE_START + 20), &start);
    assert!(!deliver(&mut cluster.clone(), OUTAGE_START + 100).contains("was not moved"));
    let ended = super::run_until_idle(&mut cluster, OUTAGE_START + 21, &[], &mut super::all_done);
    let messages = deliver(&mut cluster, ended + 100);
    assert!(messages.contains("was moved") && !messages.contains("was not moved"), "{messages}");
}

#[test]
fn a_refused_all_clear_is_not_repeated_after_the_next_outage_has_begun() {
    let mut cluster = with_channels(&[webhook("chat", Payload::Slack, Severity::Info)]);
    raise_outage(&mut cluster, OUTAGE_START);
    deliver(&mut cluster, OUTAGE_START);
    resolve_outage(&mut cluster, OUTAGE_START + 10);
    let (_, seq, _) = assign_due(&mut cluster, OUTAGE_START + 100, &[]).remove(0);
    finish(&mut cluster, OUTAGE_START + 100, seq, DeliveryState::Refused { reason: "it answered 500".to_owned() });
    raise_outage(&mut cluster, OUTAGE_START + 101);
    let messages = deliver(&mut cluster, OUTAGE_START + 101);
    assert!(messages.contains("is down") && !messages.contains("healthy again"), "{messages}");
}

#[test]
fn a_rollback_that_is_sent_after_a_later_move_names_that_move() {
    let mut cluster = with_channels(&[webhook("chat", Payload::Slack, Severity::Info)]);
    let shop = cluster.services.get_mut(&service("shop")).expect("the fixture has it");
    let kind = AlertKind::RolledBack;
    let rollback = notification::Alert::event(kind, at(1), "", &region(WEST), "Undone.", &shop.manifest);
    notification::raise(shop, kind, rollback);
    assert!(!deliver(&mut cluster.clone(), 2).contains("delayed"));
    let start = crate::fixtures::start(&cluster, WEST);
    assert_accepted(&mut cluster, at(2), &start);
    let ended = super::run_until_idle(&mut cluster, 3, &[], &mut super::all_done);
    let messages = deliver(&mut cluster, ended);
    assert!(
        messages.contains("Undone. This notification was delayed: shop has since moved to us-west-2."),
        "{messages}"
    );
}
