//! People are notified once per alert, by one agent, and no failover waits for it.

use super::deferred_fence::fail_over_unfenced;
use super::{all_done, assert_accepted, assert_refused, run_until_idle};
use crate::alerts::notification::{self, Alert, DeliveryState};
use crate::alerts::{self, AlertKind};
use crate::controller::evaluation::tests::harness::{Harness, NOW};
use crate::fixtures::{EAST, WEST, agent, at, cluster, service, view};
use crate::manifest::AutomaticMode;
use crate::model::ids::StepId;
use crate::state::{ClusterState, Command, RefusalCode};

fn step() -> StepId {
    StepId::new("sns-notify-oncall").expect("a name")
}

fn delivery(cluster: &ClusterState) -> &DeliveryState {
    &alert(cluster, AlertKind::FailoverRecommended).deliveries[&step()]
}

fn alert(cluster: &ClusterState, kind: AlertKind) -> &Alert {
    &cluster.services[&service("shop")].alerts[&kind]
}

/// The notifications that the leader proposes to send, with only these agents there.
fn proposed(cluster: &ClusterState, second: u64, absent_regions: &[&str]) -> Vec<Command> {
    notification::due(cluster, &view(cluster, at(second), absent_regions))
}

fn commit(cluster: &mut ClusterState, second: u64, commands: Vec<Command>) {
    assert!(!commands.is_empty());
    for command in commands {
        assert_accepted(cluster, at(second), &command);
    }
}

fn notify() -> Harness {
    let mut harness = Harness::outage();
    harness.shop().manifest.policy.automatic = AutomaticMode::Notify;
    let due = harness.due();
    commit(&mut harness.cluster, NOW, due);
    harness
}

#[test]
fn mode_notify_assigns_an_agent_of_the_target_region_once_and_records_the_outcome() {
    let mut harness = notify();
    assert_eq!(delivery(&harness.cluster), &DeliveryState::Due);
    let assignment = proposed(&harness.cluster, NOW + 1, &[EAST]);
    commit(&mut harness.cluster, NOW + 1, assignment.clone());
    assert_eq!(proposed(&harness.cluster, NOW + 2, &[EAST]), [], "it is with an agent");
    assert_eq!(
        assert_refused(&mut harness.cluster, at(NOW + 2), &assignment[0]),
        RefusalCode::Conflict,
        "whoever proposes it again"
    );
    let jobs = notification::jobs(&harness.cluster, at(NOW + 2));
    let [(to, job)] = jobs.as_slice() else { panic!("{jobs:?}") };
    assert_eq!((to, job.region.as_str()), (&agent("west-a"), WEST));
    assert!(job.action.resource(&job.region).starts_with("arn:aws:sns:us-west-2:"), "{:?}", job.action);
    let DeliveryState::Assigned { seq, topic, .. } = delivery(&harness.cluster).clone() else { panic!("asked") };
    assert_eq!(job.token.intent, seq);
    let outcome = DeliveryState::Published { agent: to.clone(), topic, rejected: Vec::new() };
    let finish_command = Command::FinishNotification { service: service("shop"), seq, outcome: outcome.clone() };
    commit(&mut harness.cluster, NOW + 3, vec![finish_command.clone()]);
    assert_eq!(delivery(&harness.cluster), &outcome);
    assert_refused(&mut harness.cluster, at(NOW + 4), &finish_command);
    assert!(notification::jobs(&harness.cluster, at(NOW + 4)).is_empty() && harness.due().is_empty(), "once an alert");
    let concluded = format!("{:?}", harness.evaluate().conclusion);
    assert!(concluded.contains("west-a has published it"), "the evaluation reports: {concluded}");
}

#[test]
fn a_region_without_agents_is_not_waited_for() {
    let harness = notify();
    let assigned = proposed(&harness.cluster, NOW + 1, &[WEST]);
    let [Command::AssignNotification { topic, agent: assigned, .. }] = assigned.as_slice() else {
        panic!("{assigned:?}")
    };
    assert_eq!((assigned, topic.contains(EAST)), (&agent("east-a"), true));
    assert_eq!(proposed(&harness.cluster, NOW + 1, &[EAST, WEST]), [], "it stays due");
}

#[test]
fn an_agent_that_never_answers_times_out_and_the_notification_is_not_repeated() {
    let mut harness = notify();
    let assignment = proposed(&harness.cluster, NOW + 1, &[]);
    commit(&mut harness.cluster, NOW + 1, assignment);
    let wakeup = notification::next_wakeup(&harness.cluster, at(NOW + 2)).expect("a time");
    let later = wakeup.as_millis() / 1000;
    assert_eq!(proposed(&harness.cluster, later - 1, &[]), []);
    let timeouts = proposed(&harness.cluster, later, &[]);
    commit(&mut harness.cluster, later, timeouts);
    assert!(
        matches!(delivery(&harness.cluster), DeliveryState::Failed { reason } if reason.contains("may have been sent"))
    );
    assert_eq!(proposed(&harness.cluster, later + 1, &[]), []);
}

#[test]
fn an_automatic_run_notifies_and_does_not_wait_for_the_delivery() {
    let mut harness = Harness::outage();
    let starts = harness.starts();
    commit(&mut harness.cluster, NOW, starts);
    let raised = alert(&harness.cluster, AlertKind::Started).clone();
    assert_eq!(raised.to.as_str(), WEST);
    assert!(raised.text.contains("shop-g1"), "{}", raised.text);
    let running = crate::controller::engine::next(&harness.cluster, &view(&harness.cluster, at(NOW + 1), &[EAST]));
    assert!(!running.is_empty(), "its steps are due, told or not");
    let job = {
        let assignment = proposed(&harness.cluster, NOW + 1, &[EAST]);
        commit(&mut harness.cluster, NOW + 1, assignment);
        notification::jobs(&harness.cluster, at(NOW + 1)).remove(0).1
    };
    assert_eq!(
        job.token.generation,
        harness.cluster.services[&service("shop")].generation,
        "no agent holds it for stale"
    );
}

#[test]
fn a_failover_that_stays_blocked_notifies_once_per_alert() {
    let mut harness = Harness::outage();
    let freeze = Command::Freeze {
        service: None,
        until: at(NOW + 100_000),
        by: "ann".to_owned(),
        reason: "a migration".to_owned(),
    };
    assert_accepted(&mut harness.cluster, at(NOW), &freeze);
    let due = harness.due();
    commit(&mut harness.cluster, NOW + 1, due);
    let raised = alert(&harness.cluster, AlertKind::FailoverBlocked).clone();
    assert!(raised.text.contains("freeze"), "{}", raised.text);
    assert_eq!(harness.due(), [], "not with every look");
    let again = Command::RecordFailoverNeeded { service: service("shop"), to: raised.to, text: raised.text };
    assert_eq!(
        assert_refused(&mut harness.cluster, at(NOW + 2), &again),
        RefusalCode::Conflict,
        "nor by another leader"
    );
}

#[test]
fn a_briefly_blocked_failover_pages_nobody() {
    let mut harness = Harness::outage();
    harness.shop().manifest.policy.sustained = std::time::Duration::from_secs(50);
    let freeze = Command::Freeze { service: None, until: at(NOW + 60), by: "ann".to_owned(), reason: "x".to_owned() };
    assert_accepted(&mut harness.cluster, at(NOW), &freeze);
    assert_eq!(harness.due(), []);
}

#[test]
fn a_service_without_notifications_notifies_nobody() {
    let mut harness = Harness::outage();
    harness.shop().manifest.notifications.clear();
    let starts = harness.starts();
    commit(&mut harness.cluster, NOW, starts);
    assert_eq!(proposed(&harness.cluster, NOW + 1, &[]), []);
    assert!(notification::jobs(&harness.cluster, at(NOW + 1)).is_empty());
}

#[test]
fn people_are_notified_once_of_a_region_that_may_still_accept_writes_until_it_is_fenced() {
    let mut cluster = cluster();
    let now = fail_over_unfenced(&mut cluster);
    let raised = alert(&cluster, AlertKind::Unfenced).clone();
    assert!(raised.text.starts_with("us-east-1 may still accept writes (not proven fenced since "), "{}", raised.text);
    assert!(raised.text.contains("\n  meshctl run watch shop-g1-fence"), "{}", raised.text);
    assert!(raised.at < at(now), "it begins with the grant, not with the end of the run");
    let [condition] = <[_; 1]>::try_from(alerts::conditions(&cluster, at(now + 9))).expect("one thing needs a person");
    assert_eq!((condition.kind, condition.since, condition.to.as_str()), (AlertKind::Unfenced, raised.at, WEST));
    let assigned = |commands: &[Command]| {
        commands
            .iter()
            .filter(|assignment| matches!(assignment, Command::AssignNotification { kind: AlertKind::Unfenced, .. }))
            .count()
    };
    let assignment = proposed(&cluster, now + 1, &[EAST]);
    assert_eq!(assigned(&assignment), 1);
    commit(&mut cluster, now + 1, assignment);
    assert_eq!(assigned(&proposed(&cluster, now + 2, &[EAST])), 0);
    run_until_idle(&mut cluster, now + 3, &[], &mut all_done);
    assert!(alert(&cluster, AlertKind::Unfenced).resolved_at.is_some());
    assert_eq!(alerts::conditions(&cluster, at(now + 99)), []);
}

#[test]
fn a_notification_of_a_lost_agent_is_published_again_where_the_topic_drops_repeats() {
    for (fifo, reassigned) in [(true, true), (false, false)] {
        let mut harness = notify();
        if !fifo {
            let topics = harness.shop().manifest.notifications[0].topics_mut();
            topics.values_mut().for_each(|topic| *topic = topic.replace(".fifo", ""));
        }
        let assignment = proposed(&harness.cluster, NOW + 1, &[]);
        commit(&mut harness.cluster, NOW + 1, assignment);
        let DeliveryState::Assigned { agent: first, topic, .. } = delivery(&harness.cluster).clone() else {
            panic!("asked")
        };
        let lost = |cluster: &ClusterState, second: u64| {
            let mut view = view(cluster, at(second), &[]);
            view.agents.remove(&first);
            notification::due(cluster, &view)
        };
        assert_eq!(lost(&harness.cluster, NOW + 10), [], "it may be restarted");
        let again = lost(&harness.cluster, NOW + 21);
        assert_eq!(again.len(), usize::from(reassigned));
        if !reassigned {
            continue;
        }
        commit(&mut harness.cluster, NOW + 21, again);
        let DeliveryState::Assigned { agent: second, topic: same, .. } = delivery(&harness.cluster).clone() else {
            panic!("asked")
        };
        assert_eq!((second == first, same), (false, topic));
        let job = notification::jobs(&harness.cluster, at(NOW + 22)).remove(0).1;
        assert_eq!(job.maybe_sent_since, Some(at(NOW + 1)), "it is a repeat, and only while the topic knows it");
    }
}
