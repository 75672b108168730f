//! An event of AWS Health notifies people once, whichever region reports it, and moves nothing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::{assert_accepted, assert_refused};
use crate::alerts::notification::{self, DeliveryState};
use crate::alerts::{self, aws_events};
use crate::apply::aws_event_command;
use crate::fixtures::{EAST, WEST, at, cluster, region, service, view};
use crate::plan::Action;
use crate::state::aws_event::{self, AwsEventDetails, AwsEvents, DirectDelivery, EVENTS_MAX, MissedChannel, RETENTION};
use crate::state::{ClusterState, Command, Entity, RefusalCode};

fn details(region: &str) -> AwsEventDetails {
    AwsEventDetails {
        region: region.to_owned(),
        service: "RDS".to_owned(),
        code: "AWS_RDS_OPERATIONAL_ISSUE".to_owned(),
        category: "issue".to_owned(),
        status: "open".to_owned(),
        text: "Some instances cannot be reached.".to_owned(),
        arn: "arn:aws:health:us-east-1::event/RDS/AWS_RDS_OPERATIONAL_ISSUE/X".to_owned(),
        possible_repeat: false,
    }
}

fn event_report(id: &str, region_name: &str) -> Command {
    report(id, region_name, details(EAST), None)
}

fn missed_oncall() -> DirectDelivery {
    let oncall = MissedChannel { service: service("shop"), step: "sns-notify-oncall".parse().expect("a name") };
    DirectDelivery { missed: vec![oncall], ..DirectDelivery::complete("east-a") }
}

fn report(id: &str, region_name: &str, details: AwsEventDetails, sent_by: Option<DirectDelivery>) -> Command {
    Command::RecordAwsEvent {
        id: id.to_owned(),
        region: region(region_name),
        details,
        sent_by,
        assignments: Vec::new(),
    }
}

/// As the leader proposes it: with the agents that are to send it.
fn proposed(cluster: &ClusterState, id: &str, region_name: &str) -> Command {
    aws_event_command(cluster, &view(cluster, at(10), &[]), region(region_name), (id.to_owned(), details(EAST)), None)
}

/// Keys of the notifications that an agent has now.
fn assigned_keys(cluster: &mut ClusterState, second: u64) -> Vec<String> {
    for assignment in notification::due(cluster, &view(cluster, at(second), &[])) {
        assert_accepted(cluster, at(second), &assignment);
    }
    notification::jobs(cluster, at(second)).into_iter().map(|(_, job)| job.key).collect()
}

#[test]
fn the_first_report_notifies_people_and_the_second_region_is_a_duplicate() {
    let mut cluster = cluster();
    assert_accepted(&mut cluster, at(10), &event_report("c-1", WEST));
    assert_eq!(assigned_keys(&mut cluster, 11), ["shop/aws-health/sns-notify-oncall/c-1"]);
    assert_accepted(&mut cluster, at(12), &event_report("c-1", EAST));
    assert_eq!(assert_refused(&mut cluster, at(13), &event_report("c-1", EAST)), RefusalCode::Conflict);
    assert_eq!(assigned_keys(&mut cluster, 14).len(), 1, "the same one");
    let event = &cluster.events["c-1"];
    assert_eq!(event.received_in.len(), 2);
    assert!(event.is_relevant(&cluster.services[&service("shop")], at(20)));
    assert_eq!(alerts::conditions(&cluster, at(20)), [], "it needs nobody, and moves nothing");
    assert!(cluster.runs.is_empty());
}

#[test]
fn one_commit_lets_an_agent_send_an_event_and_a_report_that_raced_it_assigns_nothing() {
    let mut cluster = cluster();
    let (first, second) = (proposed(&cluster, "c-1", WEST), proposed(&cluster, "c-1", EAST));
    let applied = cluster.apply(at(10), &first);
    assert!(applied.touched.contains(&Entity::Service(service("shop"))), "the intent's number must be stored");
    let jobs = notification::jobs(&cluster, at(10));
    assert_eq!(jobs.len(), 1);
    assert_accepted(&mut cluster, at(10), &second);
    assert_eq!(notification::jobs(&cluster, at(10)), jobs);
    assert_eq!(notification::due(&cluster, &view(&cluster, at(10), &[])), []);
}

#[test]
fn events_that_are_reported_together_do_not_overfill_an_agent_and_newer_ones_wait_their_turn() {
    let mut cluster = cluster();
    let reports: Vec<Command> = (0..100).map(|nth| proposed(&cluster, &format!("c-{nth:02}"), EAST)).collect();
    for report in &reports {
        assert_accepted(&mut cluster, at(10), report);
    }
    assert_eq!(notification::jobs(&cluster, at(10)).len(), 16, "all of them chose the same agent");
    let late = proposed(&cluster, "late", EAST);
    assert_accepted(&mut cluster, at(10), &late);
    assert_eq!(notification::jobs(&cluster, at(10)).len(), 16, "the other agent's room is for older events");
}

#[test]
fn an_event_is_scanned_only_until_its_notifications_are_settled_also_after_a_restart() {
    let mut cluster = cluster();
    for id in ["c-1", "c-2"] {
        let report = proposed(&cluster, id, EAST);
        assert_accepted(&mut cluster, at(10), &report);
    }
    let (agent, job) = notification::jobs(&cluster, at(10)).remove(0);
    let outcome = DeliveryState::Published { agent, topic: job.action.resource(&job.region), rejected: Vec::new() };
    assert_accepted(
        &mut cluster,
        at(11),
        &Command::FinishNotification { service: job.service, seq: job.token.intent, outcome },
    );
    assert_eq!(cluster.events.open().map(|(id, _)| id).collect::<Vec<_>>(), ["c-2"]);
    assert_eq!(AwsEvents::from(BTreeMap::clone(&cluster.events)), cluster.events);
}

#[test]
fn a_hundred_events_at_once_are_a_hundred_notifications_and_leave_agents_capacity_for_a_failover() {
    let mut cluster = cluster();
    for nth in 0..100 {
        assert_accepted(
            &mut cluster,
            at(10),
            &event_report(&format!("c-{nth}"), if nth % 2 == 0 { EAST } else { WEST }),
        );
    }
    let mut keys = BTreeSet::new();
    for second in 11..111 {
        assigned_keys(&mut cluster, second);
        let jobs = notification::jobs(&cluster, at(second));
        let mut in_flight = BTreeMap::<_, u32>::new();
        for (agent, job) in jobs {
            *in_flight.entry(agent.clone()).or_default() += 1;
            assert!(keys.insert(job.key.clone()), "{} twice", job.key);
            let outcome =
                DeliveryState::Published { agent, topic: job.action.resource(&job.region), rejected: Vec::new() };
            assert_accepted(
                &mut cluster,
                at(second),
                &Command::FinishNotification { service: job.service, seq: job.token.intent, outcome },
            );
        }
        assert!(in_flight.values().all(|count| *count <= 16), "half of its room, at {second}: {in_flight:?}");
    }
    assert_eq!(keys.len(), 100, "what had to wait was sent later");
}

#[test]
fn an_event_that_aws_has_closed_is_relevant_only_to_earlier_observations() {
    let mut cluster = cluster();
    assert_accepted(&mut cluster, at(10), &event_report("c-1", EAST));
    let closed = report("c-2", EAST, AwsEventDetails { status: "closed".to_owned(), ..details(EAST) }, None);
    assert_accepted(&mut cluster, at(100), &closed);
    let events: Vec<_> = cluster.events.values().collect();
    let relevant = |second| aws_events::relevant_events(&events, &cluster.services[&service("shop")], at(second));
    assert_eq!(relevant(99), [&cluster.events["c-1"]]);
    assert!(relevant(100).is_empty(), "`status` must not show it as open for a day");
}

#[test]
fn what_an_agent_sent_without_a_quorum_is_not_sent_again() {
    let mut cluster = cluster();
    let event = ("c-1".to_owned(), details(EAST));
    let sent = aws_event_command(
        &cluster,
        &view(&cluster, at(10), &[]),
        region(EAST),
        event,
        Some(DirectDelivery::complete("east-a")),
    );
    assert_accepted(&mut cluster, at(10), &sent);
    assert_eq!(assigned_keys(&mut cluster, 11), [""; 0]);
}

#[test]
fn a_later_report_that_an_agent_sent_the_event_withdraws_the_notifications_that_it_delivered() {
    for (sent_by, remaining) in [(DirectDelivery::complete("east-a"), 0), (missed_oncall(), 1)] {
        let mut cluster = cluster();
        assert_accepted(&mut cluster, at(10), &event_report("c-1", EAST));
        let later = report("c-1", EAST, details(EAST), Some(sent_by.clone()));
        assert_accepted(&mut cluster, at(11), &later);
        assert_eq!(assert_refused(&mut cluster, at(11), &later), RefusalCode::Conflict);
        assert_eq!(assigned_keys(&mut cluster, 12).len(), remaining, "{sent_by:?}");
    }
}

#[test]
fn a_channel_that_an_agent_missed_without_a_quorum_gets_the_event_from_the_mesh() {
    let mut cluster = cluster();
    let manifests = cluster.services.values().map(|service| &service.manifest);
    let sent_by = Some(aws_event::direct_delivery("east-a", manifests, &[]));
    assert_eq!(sent_by, Some(missed_oncall()));
    assert_accepted(&mut cluster, at(10), &report("c-1", EAST, details(EAST), sent_by));
    assert_eq!(assigned_keys(&mut cluster, 11), ["shop/aws-health/sns-notify-oncall/c-1"]);
}

#[test]
fn an_event_with_unknown_delivery_is_repeated_with_a_mark_but_only_once_where_each_repeat_would_be_shown() {
    for (fifo, expected) in [(true, vec![false, true, true, true]), (false, vec![false, true])] {
        let mut cluster = cluster();
        let shop = cluster.services.get_mut(&service("shop")).expect("the fixture has it");
        let topics = shop.manifest.notifications[0].topics_mut().values_mut();
        topics.filter(|_| !fifo).for_each(|topic| *topic = topic.replace(".fifo", ""));
        assert_accepted(&mut cluster, at(10), &event_report("c-1", EAST));
        let mut marks = Vec::new();
        for second in [11, 12, 311, 312] {
            assigned_keys(&mut cluster, second);
            for (_, job) in notification::jobs(&cluster, at(second)) {
                let Action::SnsNotify { message, possible_repeat, .. } = &job.action else { panic!("not to a topic") };
                assert_eq!(message.contains(aws_event::REPEAT_WARNING), *possible_repeat);
                marks.push(*possible_repeat);
                let outcome = notification::unknown_delivery(&cluster.services[&job.service], &job.step, "it hung");
                let finish_command =
                    Command::FinishNotification { service: job.service, seq: job.token.intent, outcome };
                assert_accepted(&mut cluster, at(second), &finish_command);
            }
        }
        assert_eq!(marks, expected, "FIFO: {fifo}");
    }
}

#[test]
fn events_are_evicted_only_after_notification_and_when_they_cannot_be_redelivered() {
    let mut cluster = cluster();
    assert_accepted(&mut cluster, at(10), &event_report("old", EAST));
    let later = at(10).plus(RETENTION).plus(Duration::from_secs(1));
    assert_accepted(&mut cluster, later, &event_report("new", EAST));
    assert_eq!(cluster.events.keys().collect::<Vec<_>>(), ["new"]);
    for nth in 1..EVENTS_MAX {
        assert_accepted(&mut cluster, later, &event_report(&format!("c-{nth}"), EAST));
    }
    assert_eq!(cluster.events.len(), EVENTS_MAX);
    let hours_later = later.plus(Duration::from_secs(24 * 3600));
    assert!(!cluster.events.has_capacity(hours_later));
    assert_eq!(assert_refused(&mut cluster, hours_later, &event_report("one-more", EAST)), RefusalCode::Precondition);
}

#[test]
fn ten_thousand_events_at_once_wait_for_capacity_and_are_a_notification_each() {
    const EVENTS: usize = 10_000;
    /// Messages that each region's agents take in a second.
    const RECEIVE_RATE: usize = 100;
    let mut cluster = cluster();
    // The regions receive them in different orders.
    let mut queues = [(EAST, 1), (WEST, 7)].map(|(region_name, stride)| {
        let order: VecDeque<usize> = (0..EVENTS).map(|nth| nth * stride % EVENTS).collect();
        (region_name, order)
    });
    let (mut keys, mut second) = (BTreeSet::new(), 10);
    while keys.len() < EVENTS || queues.iter().any(|(_, queue)| !queue.is_empty()) {
        second += 1;
        assert!(second < 20_000, "{} of {EVENTS} are notifications", keys.len());
        for (region_name, queue) in &mut queues {
            let (taken, mut is_full) = (queue.len().min(RECEIVE_RATE), false);
            for nth in queue.drain(..taken).collect::<Vec<_>>() {
                let id = format!("c-{nth}");
                is_full = is_full || !cluster.events.has_capacity(at(second));
                if is_full && !cluster.events.contains_key(&id) {
                    queue.push_back(nth);
                } else {
                    assert_accepted(&mut cluster, at(second), &event_report(&id, region_name));
                }
            }
        }
        assert!(cluster.events.len() <= EVENTS_MAX);
        assigned_keys(&mut cluster, second);
        for (agent, job) in notification::jobs(&cluster, at(second)) {
            assert!(keys.insert(job.key.clone()), "{} twice", job.key);
            let outcome =
                DeliveryState::Published { agent, topic: job.action.resource(&job.region), rejected: Vec::new() };
            let finish_command = Command::FinishNotification { service: job.service, seq: job.token.intent, outcome };
            assert_accepted(&mut cluster, at(second), &finish_command);
        }
    }
}
