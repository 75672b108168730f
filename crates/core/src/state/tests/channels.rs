//! Channels other than SNS: who sends, what is repeated, and which alerts are closed.

use std::time::Duration;

use super::{accepted, refused};
use crate::agent::execute::{self, Next, Progress};
use crate::alerts::Kind;
use crate::alerts::notification::{self, Telling};
use crate::controller::drill::DrillPolicy;
use crate::fixtures::{EAST, WEST, agent, at, fleet, region, service, view};
use crate::manifest::{AutomaticMode, Channel, Notice, Outlet, Payload, Severity};
use crate::model::ids::{AgentId, IntentSeq, StepId};
use crate::plan::job::{CallResult, Observation};
use crate::plan::{Action, Alert};
use crate::state::{Command, Fleet, RefusalCode};

const BROKE: u64 = 100;

fn webhook(name: &str, payload: Payload, severity: Severity) -> Notice {
    let secret = format!("{name}-url");
    Notice {
        name: name.to_owned(),
        severity,
        repeat: None,
        channel: Channel::Outlet(Outlet::Webhook { payload, secret }),
    }
}

/// A mesh whose service `maip` has only these channels.
fn with(notices: &[Notice]) -> Fleet {
    let mut fleet = fleet();
    let maip = fleet.services.get_mut(&service("maip")).expect("the fixture has it");
    maip.manifest.notices = notices.to_vec();
    maip.manifest.policy.automatic = AutomaticMode::Notify;
    fleet
}

fn down(fleet: &mut Fleet, second: u64) {
    let text = "us-east-1 is down".to_owned();
    accepted(fleet, at(second), &Command::NoteAutomatic { service: service("maip"), to: region(WEST), text });
}

fn over(fleet: &mut Fleet, second: u64) {
    accepted(fleet, at(second), &Command::EndEpisode { service: service("maip"), kind: Kind::ShouldMove });
}

/// The leader asks; returns whom, and what is to be sent.
fn asked(fleet: &mut Fleet, second: u64, without: &[&str]) -> Vec<(AgentId, IntentSeq, Alert)> {
    for ask in notification::due(fleet, &view(fleet, at(second), without)) {
        accepted(fleet, at(second), &ask);
    }
    let jobs = notification::jobs(fleet, at(second)).into_iter();
    jobs.map(|(agent, job)| match job.action {
        Action::Notify { alert, .. } => (agent, job.token.intent, alert),
        other => panic!("{other:?}"),
    })
    .collect()
}

fn close(fleet: &mut Fleet, second: u64, seq: IntentSeq, outcome: Telling) {
    accepted(fleet, at(second), &Command::CloseNotice { service: service("maip"), seq, outcome });
}

fn sent(agent: &AgentId) -> Telling {
    Telling::Published { agent: agent.clone(), topic: "pager (pagerduty)".to_owned(), rejected: Vec::new() }
}

fn step(name: &str) -> StepId {
    StepId::new(name).expect("a name")
}

#[test]
fn a_channel_for_pages_hears_only_what_needs_a_person() {
    let mut fleet =
        with(&[webhook("chat", Payload::Slack, Severity::Info), webhook("pager", Payload::Pagerduty, Severity::Page)]);
    down(&mut fleet, BROKE);
    assert_eq!(asked(&mut fleet, BROKE, &[]).len(), 2);
    let start = crate::fixtures::start(&fleet, WEST);
    accepted(&mut fleet, at(BROKE + 1), &start);
    let began = &fleet.services[&service("maip")].episodes[&Kind::Began];
    assert_eq!(began.told.keys().collect::<Vec<_>>(), [&step("notify-chat")], "a run that a person started is no page");
}

#[test]
fn an_agent_of_another_region_takes_over_and_attempts_are_bounded() {
    let mut fleet = with(&[webhook("chat", Payload::Slack, Severity::Info)]);
    down(&mut fleet, BROKE);
    let mut tried = Vec::new();
    for second in BROKE.. {
        let Some((agent, seq, _)) = asked(&mut fleet, second, &[]).pop() else { break };
        close(&mut fleet, second, seq, Telling::Refused { reason: "no such file".to_owned() });
        tried.push(agent);
    }
    assert_eq!(tried, [agent("west-a"), agent("east-a"), agent("west-b"), agent("east-b")]);
}

#[test]
fn an_agent_tries_for_a_minute_though_the_receiver_refuses_at_once() {
    let mut fleet = with(&[webhook("pager", Payload::Pagerduty, Severity::Page)]);
    down(&mut fleet, BROKE);
    asked(&mut fleet, BROKE, &[]);
    let (_, job) = notification::jobs(&fleet, at(BROKE)).remove(0);
    let (mut progress, ready) = (Progress::default(), Observation::Ready { before: "{}".to_owned() });
    let outcome = loop {
        match execute::next(&job, &progress, &ready, true) {
            Next::Call { before } => {
                progress.record_call_started(&before);
                progress.record_call_ended(CallResult::NotApplied { reason: "it answered 500".to_owned() });
                progress.since_call = Duration::ZERO;
            }
            Next::Wait(pause) => {
                progress.elapsed += pause;
                progress.since_call += pause;
            }
            Next::Finish(outcome) => break outcome,
        }
    };
    assert!(progress.elapsed >= Duration::from_secs(60), "{progress:?}");
    assert!(progress.calls > 5 && outcome.detail.contains("it answered 500"), "{outcome:?}");
}

#[test]
fn what_may_have_arrived_is_repeated_only_where_a_key_tells_repeats() {
    for (payload, repeated) in [
        (Payload::Pagerduty, true),
        (Payload::Opsgenie, true),
        (Payload::Slack, false),
        (Payload::Teams, false),
        (Payload::Json, false),
    ] {
        let mut fleet = with(&[webhook("pager", payload, Severity::Info)]);
        down(&mut fleet, BROKE);
        let (_, seq, first) = asked(&mut fleet, BROKE, &[]).remove(0);
        let outcome = notification::in_doubt(&fleet.services[&service("maip")], &step("notify-pager"), "it hung");
        close(&mut fleet, BROKE + 1, seq, outcome);
        let again = asked(&mut fleet, BROKE + 2, &[]);
        assert_eq!(again.len(), usize::from(repeated), "{payload:?}");
        assert!(again.iter().all(|(_, _, alert)| alert.key == first.key), "{payload:?}");
    }
}

#[test]
fn a_page_does_not_wait_for_an_agent_that_is_lost_where_a_key_tells_repeats() {
    for (payload, repeated) in [(Payload::Pagerduty, true), (Payload::Opsgenie, true), (Payload::Slack, false)] {
        let mut fleet = with(&[webhook("pager", payload, Severity::Info)]);
        down(&mut fleet, BROKE);
        let (first, _, page) = asked(&mut fleet, BROKE, &[]).remove(0);
        let without_it = |fleet: &Fleet, second: u64| {
            let mut view = view(fleet, at(second), &[]);
            view.agents.remove(&first);
            notification::due(fleet, &view)
        };
        assert_eq!(without_it(&fleet, BROKE + 10), [], "it may be restarted");
        assert_eq!(notification::due(&fleet, &view(&fleet, at(BROKE + 21), &[])), [], "it is still there");
        let given_up = without_it(&fleet, BROKE + 21);
        assert_eq!(given_up.len(), usize::from(repeated), "{payload:?}");
        for command in &given_up {
            accepted(&mut fleet, at(BROKE + 21), command);
            let (second, _, again) = asked(&mut fleet, BROKE + 22, &[]).remove(0);
            assert!(second != first && again.key == page.key, "{second} {again:?}");
        }
    }
}

#[test]
fn an_alert_is_closed_when_its_episode_is_over_for_good() {
    let mut fleet =
        with(&[webhook("chat", Payload::Slack, Severity::Info), webhook("pager", Payload::Pagerduty, Severity::Page)]);
    down(&mut fleet, BROKE);
    let asks = asked(&mut fleet, BROKE, &[]);
    let opened = asks[1].2.clone();
    for (agent, seq, _) in asks {
        close(&mut fleet, BROKE + 1, seq, sent(&agent));
    }
    over(&mut fleet, BROKE + 10);
    assert_eq!(asked(&mut fleet, BROKE + 20, &[]), [], "it may come back: that would be the same trouble");
    let wakeup = notification::next_wakeup(&fleet, at(BROKE + 20)).expect("a time").as_millis() / 1000;
    let closing = asked(&mut fleet, wakeup, &[]);
    let [(agent, seq, alert)] = closing.as_slice() else { panic!("{closing:?}") };
    assert!(alert.closes && alert.key == opened.key && !opened.closes, "{alert:?}");
    close(&mut fleet, wakeup + 1, *seq, sent(agent));
    assert_eq!(asked(&mut fleet, wakeup + 2, &[]), [], "once");
}

#[test]
fn an_alert_is_closed_though_the_next_episode_has_begun() {
    let mut fleet = with(&[webhook("pager", Payload::Opsgenie, Severity::Page)]);
    down(&mut fleet, BROKE);
    let (agent, seq, first) = asked(&mut fleet, BROKE, &[]).remove(0);
    close(&mut fleet, BROKE + 1, seq, sent(&agent));
    over(&mut fleet, BROKE + 2);
    // The leader was busy, and did not close it before.
    down(&mut fleet, BROKE + 100);
    let alerts: Vec<Alert> = asked(&mut fleet, BROKE + 101, &[]).into_iter().map(|(_, _, alert)| alert).collect();
    assert_eq!(
        alerts.iter().map(|alert| (alert.closes, alert.key == first.key)).collect::<Vec<_>>(),
        [(true, true), (false, false)]
    );
}

#[test]
fn a_test_goes_through_every_channel_and_needs_one() {
    let test = Command::TestNotices { service: service("maip"), by: "ann".to_owned() };
    assert_eq!(refused(&mut with(&[]), at(BROKE), &test), RefusalCode::Precondition);
    let mut fleet =
        with(&[webhook("chat", Payload::Teams, Severity::Info), webhook("pager", Payload::Pagerduty, Severity::Page)]);
    accepted(&mut fleet, at(BROKE), &test);
    let alerts = asked(&mut fleet, BROKE + 1, &[EAST]);
    assert_eq!(alerts.len(), 2);
    assert!(alerts.iter().all(|(_, _, alert)| !alert.pages && alert.subject.contains("a test")), "{alerts:?}");
}

/// What agents have to send, with all of them there.
fn open(fleet: &mut Fleet, second: u64) -> Vec<(IntentSeq, AgentId, Alert)> {
    asked(fleet, second, &[]).into_iter().map(|(agent, seq, alert)| (seq, agent, alert)).collect()
}

#[test]
fn a_person_is_reminded_until_somebody_deals_with_it() {
    let mut fleet =
        with(&[webhook("chat", Payload::Slack, Severity::Info), webhook("log", Payload::Json, Severity::Info)]);
    let maip = fleet.services.get_mut(&service("maip")).expect("the fixture has it");
    maip.manifest.notices[0].repeat = Some(Duration::from_secs(900));
    down(&mut fleet, BROKE);
    let send = |fleet: &mut Fleet, second: u64| {
        let sent = open(fleet, second);
        for (seq, agent, _) in &sent {
            close(fleet, second, *seq, sent_by(agent));
        }
        sent.into_iter().map(|(_, _, alert)| alert.subject).collect::<Vec<_>>()
    };
    assert_eq!(send(&mut fleet, BROKE), ["maip should be moved to us-west-2"; 2]);
    assert_eq!(send(&mut fleet, BROKE + 899), [""; 0]);
    assert_eq!(notification::next_wakeup(&fleet, at(BROKE + 899)), Some(at(BROKE + 900)));
    assert_eq!(send(&mut fleet, BROKE + 900), ["Reminder 1: maip should be moved to us-west-2"], "of one channel");
    assert_eq!(send(&mut fleet, BROKE + 901), [""; 0]);
    assert_eq!(
        send(&mut fleet, BROKE + 2_800),
        ["Reminder 3: maip should be moved to us-west-2"],
        "not those before it"
    );
    let ack = Command::AcknowledgeNotices { service: service("maip"), by: "spiffe://x/operator/ann".to_owned() };
    accepted(&mut fleet, at(BROKE + 2_801), &ack);
    assert_eq!(send(&mut fleet, BROKE + 9_000), [""; 0]);
    assert_eq!(refused(&mut fleet, at(BROKE + 9_001), &ack), RefusalCode::Precondition, "there is nothing else");
    over(&mut fleet, BROKE + 9_002);
    down(&mut fleet, BROKE + 9_100);
    send(&mut fleet, BROKE + 9_100);
    assert_eq!(send(&mut fleet, BROKE + 10_000).len(), 1, "new trouble reminds people again");
}

fn sent_by(agent: &AgentId) -> Telling {
    Telling::Published { agent: agent.clone(), topic: "chat (slack)".to_owned(), rejected: Vec::new() }
}

#[test]
fn a_reminder_that_failed_is_not_tried_again_once_somebody_deals_with_it() {
    for acknowledged in [false, true] {
        let mut fleet = with(&[webhook("chat", Payload::Slack, Severity::Info)]);
        let maip = fleet.services.get_mut(&service("maip")).expect("the fixture has it");
        maip.manifest.notices[0].repeat = Some(Duration::from_secs(900));
        down(&mut fleet, BROKE);
        let (seq, agent, _) = open(&mut fleet, BROKE).remove(0);
        close(&mut fleet, BROKE, seq, sent_by(&agent));
        let (seq, _, _) = open(&mut fleet, BROKE + 900).remove(0);
        close(&mut fleet, BROKE + 901, seq, Telling::Refused { reason: "it answered 500".to_owned() });
        if acknowledged {
            let ack = Command::AcknowledgeNotices { service: service("maip"), by: "ann".to_owned() };
            accepted(&mut fleet, at(BROKE + 902), &ack);
        }
        assert_eq!(open(&mut fleet, BROKE + 903).len(), usize::from(!acknowledged));
    }
}

#[test]
fn a_reminder_says_how_to_end_it() {
    let mut fleet = with(&[webhook("chat", Payload::Slack, Severity::Info)]);
    let maip = fleet.services.get_mut(&service("maip")).expect("the fixture has it");
    maip.manifest.notices[0].repeat = Some(Duration::from_secs(900));
    down(&mut fleet, BROKE);
    let (_, _, alert) = open(&mut fleet, BROKE).remove(0);
    assert!(alert.message.ends_with("which come every 15 min:\n  meshctl alert ack maip"), "{}", alert.message);
}

#[test]
fn an_overdue_drill_pages_nobody_and_is_not_repeated() {
    let mut fleet =
        with(&[webhook("chat", Payload::Slack, Severity::Info), webhook("pager", Payload::Pagerduty, Severity::Info)]);
    let maip = fleet.services.get_mut(&service("maip")).expect("the fixture has it");
    maip.manifest.notices[0].repeat = Some(Duration::from_secs(900));
    maip.manifest.drills = Some(DrillPolicy {
        every: Duration::from_secs(60),
        window: None,
        kind: Default::default(),
        required_within: None,
        stay: None,
    });
    accepted(&mut fleet, at(BROKE), &Command::NoteOverdueDrill { service: service("maip") });
    let sent = open(&mut fleet, BROKE);
    assert_eq!(sent.len(), 2);
    for (seq, agent, alert) in sent {
        assert!(!alert.pages && !alert.message.contains("reminders"), "{alert:?}");
        close(&mut fleet, BROKE + 1, seq, sent_by(&agent));
    }
    assert_eq!(open(&mut fleet, BROKE + 1_000), []);
}

#[test]
fn a_receiver_that_is_down_for_longer_than_all_attempts_gets_the_notice_later() {
    let mut fleet = with(&[webhook("pager", Payload::Pagerduty, Severity::Page)]);
    down(&mut fleet, BROKE);
    let refuse = |fleet: &mut Fleet, second: u64| {
        let asked = open(fleet, second);
        for (seq, _, _) in &asked {
            close(fleet, second, *seq, Telling::Refused { reason: "it answered 500".to_owned() });
        }
        asked.len()
    };
    let tried = (BROKE..BROKE + 7_200).filter(|second| refuse(&mut fleet, *second) > 0).collect::<Vec<_>>();
    assert_eq!(tried.len(), 4 * 12, "each agent once in five minutes, for an hour: {tried:?}");
    assert_eq!((tried[3], tried[4]), (BROKE + 3, BROKE + 300));
}

#[test]
fn an_alert_of_a_long_outage_is_closed_though_its_receiver_is_down_at_the_end() {
    let mut fleet = with(&[webhook("pager", Payload::Pagerduty, Severity::Page)]);
    down(&mut fleet, BROKE);
    let (seq, agent, _) = open(&mut fleet, BROKE).remove(0);
    close(&mut fleet, BROKE + 1, seq, sent(&agent));
    let ended = BROKE + 7_200;
    over(&mut fleet, ended);
    let mut attempts = 0;
    for second in ended + 60..ended + 660 {
        for (seq, _, alert) in open(&mut fleet, second) {
            assert!(alert.closes, "{alert:?}");
            attempts += 1;
            close(&mut fleet, second, seq, Telling::Refused { reason: "it answered 500".to_owned() });
        }
    }
    assert!(attempts > 4, "not only each agent once: {attempts}");
}

#[test]
fn a_service_that_only_people_move_is_reported_as_down_and_as_healthy_again() {
    let mut fleet = with(&[webhook("chat", Payload::Slack, Severity::Info)]);
    let maip = fleet.services.get_mut(&service("maip")).expect("the fixture has it");
    maip.manifest.policy.automatic = AutomaticMode::Off;
    down(&mut fleet, BROKE);
    let (seq, agent, alert) = open(&mut fleet, BROKE).remove(0);
    assert_eq!((alert.subject.as_str(), alert.pages), ("maip is DOWN, and only a person can move it", true));
    assert!(alert.message.contains("meshctl failover maip --to us-west-2"), "{}", alert.message);
    close(&mut fleet, BROKE + 1, seq, sent_by(&agent));
    let end = Command::EndEpisode { service: service("maip"), kind: Kind::Down };
    accepted(&mut fleet, at(BROKE + 100), &end);
    assert_eq!(open(&mut fleet, BROKE + 150).len(), 0, "it may flap");
    let mut flapping = fleet.clone();
    down(&mut flapping, BROKE + 170);
    let again = open(&mut flapping, BROKE + 200);
    assert!(matches!(&again[..], [(_, _, alert)] if alert.subject.contains("DOWN")), "{again:?}");
    let healthy = open(&mut fleet, BROKE + 190);
    assert!(
        matches!(&healthy[..], [(_, _, alert)] if alert.subject == "maip is healthy again in us-east-1"),
        "{healthy:?}"
    );
}
