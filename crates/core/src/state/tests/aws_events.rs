//! An event of AWS Health notifies people once, whichever region reports it, and moves nothing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::{accepted, refused};
use crate::alerts::notification::{self, Telling};
use crate::alerts::{self, aws_events};
use crate::apply::report_of_aws_event;
use crate::fixtures::{EAST, WEST, at, fleet, region, service, view};
use crate::plan::Action;
use crate::state::aws_event::{self, AwsFacts, EVENTS_MAX, Events, KEPT, MissedChannel, SentBy};
use crate::state::{Command, Entity, Fleet, RefusalCode};

fn facts(region: &str) -> AwsFacts {
    AwsFacts {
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

fn heard(id: &str, place: &str) -> Command {
    report(id, place, facts(EAST), None)
}

fn missed_oncall() -> SentBy {
    let oncall = MissedChannel { service: service("maip"), step: "sns-notify-oncall".parse().expect("a name") };
    SentBy { missed: vec![oncall], ..SentBy::complete("east-a") }
}

fn report(id: &str, place: &str, facts: AwsFacts, sent_by: Option<SentBy>) -> Command {
    Command::NoteAwsEvent { id: id.to_owned(), region: region(place), facts, sent_by, asks: Vec::new() }
}

/// As the leader proposes it: with the agents that are to send it.
fn proposed(fleet: &Fleet, id: &str, place: &str) -> Command {
    report_of_aws_event(fleet, &view(fleet, at(10), &[]), region(place), (id.to_owned(), facts(EAST)), None)
}

/// Keys of the notices that an agent has now.
fn asked(fleet: &mut Fleet, second: u64) -> Vec<String> {
    for ask in notification::due(fleet, &view(fleet, at(second), &[])) {
        accepted(fleet, at(second), &ask);
    }
    notification::jobs(fleet, at(second)).into_iter().map(|(_, job)| job.key).collect()
}

#[test]
fn the_first_report_notifies_people_and_the_second_region_is_a_duplicate() {
    let mut fleet = fleet();
    accepted(&mut fleet, at(10), &heard("c-1", WEST));
    assert_eq!(asked(&mut fleet, 11), ["maip/health/sns-notify-oncall/c-1"]);
    accepted(&mut fleet, at(12), &heard("c-1", EAST));
    assert_eq!(refused(&mut fleet, at(13), &heard("c-1", EAST)), RefusalCode::Conflict);
    assert_eq!(asked(&mut fleet, 14).len(), 1, "the same one");
    let event = &fleet.events["c-1"];
    assert_eq!(event.heard_in.len(), 2);
    assert!(event.explains(&fleet.services[&service("maip")], at(20)));
    assert_eq!(alerts::items(&fleet, at(20)), [], "it needs nobody, and moves nothing");
    assert!(fleet.runs.is_empty());
}

#[test]
fn one_commit_lets_an_agent_send_an_event_and_a_report_that_raced_it_asks_nobody() {
    let mut fleet = fleet();
    let (first, second) = (proposed(&fleet, "c-1", WEST), proposed(&fleet, "c-1", EAST));
    let applied = fleet.apply(at(10), &first);
    assert!(applied.touched.contains(&Entity::Service(service("maip"))), "the intent's number must be stored");
    let jobs = notification::jobs(&fleet, at(10));
    assert_eq!(jobs.len(), 1);
    accepted(&mut fleet, at(10), &second);
    assert_eq!(notification::jobs(&fleet, at(10)), jobs);
    assert_eq!(notification::due(&fleet, &view(&fleet, at(10), &[])), []);
}

#[test]
fn events_that_are_reported_together_do_not_overfill_an_agent_and_newer_ones_wait_their_turn() {
    let mut fleet = fleet();
    let reports: Vec<Command> = (0..100).map(|nth| proposed(&fleet, &format!("c-{nth:02}"), EAST)).collect();
    for report in &reports {
        accepted(&mut fleet, at(10), report);
    }
    assert_eq!(notification::jobs(&fleet, at(10)).len(), 16, "all of them chose the same agent");
    let late = proposed(&fleet, "late", EAST);
    accepted(&mut fleet, at(10), &late);
    assert_eq!(notification::jobs(&fleet, at(10)).len(), 16, "the other agent's room is for older events");
}

#[test]
fn an_event_is_looked_at_only_until_its_notices_are_settled_also_after_a_restart() {
    let mut fleet = fleet();
    for id in ["c-1", "c-2"] {
        let report = proposed(&fleet, id, EAST);
        accepted(&mut fleet, at(10), &report);
    }
    let (agent, job) = notification::jobs(&fleet, at(10)).remove(0);
    let outcome = Telling::Published { agent, topic: job.action.resource(&job.region), rejected: Vec::new() };
    accepted(&mut fleet, at(11), &Command::CloseNotice { service: job.service, seq: job.token.intent, outcome });
    assert_eq!(fleet.events.open().map(|(id, _)| id).collect::<Vec<_>>(), ["c-2"]);
    assert_eq!(Events::from(BTreeMap::clone(&fleet.events)), fleet.events);
}

#[test]
fn a_hundred_events_at_once_are_a_hundred_notices_and_leave_agents_room_for_a_failover() {
    let mut fleet = fleet();
    for nth in 0..100 {
        accepted(&mut fleet, at(10), &heard(&format!("c-{nth}"), if nth % 2 == 0 { EAST } else { WEST }));
    }
    let mut keys = BTreeSet::new();
    for second in 11..111 {
        asked(&mut fleet, second);
        let jobs = notification::jobs(&fleet, at(second));
        let mut in_hand = BTreeMap::<_, u32>::new();
        for (agent, job) in jobs {
            *in_hand.entry(agent.clone()).or_default() += 1;
            assert!(keys.insert(job.key.clone()), "{} twice", job.key);
            let outcome = Telling::Published { agent, topic: job.action.resource(&job.region), rejected: Vec::new() };
            accepted(
                &mut fleet,
                at(second),
                &Command::CloseNotice { service: job.service, seq: job.token.intent, outcome },
            );
        }
        assert!(in_hand.values().all(|count| *count <= 16), "half of its room, at {second}: {in_hand:?}");
    }
    assert_eq!(keys.len(), 100, "what had to wait was sent later");
}

#[test]
fn an_event_that_aws_has_closed_since_explains_only_what_was_seen_before() {
    let mut fleet = fleet();
    accepted(&mut fleet, at(10), &heard("c-1", EAST));
    let closed = report("c-2", EAST, AwsFacts { status: "closed".to_owned(), ..facts(EAST) }, None);
    accepted(&mut fleet, at(100), &closed);
    let events: Vec<_> = fleet.events.values().collect();
    let explaining = |second| aws_events::explaining(&events, &fleet.services[&service("maip")], at(second));
    assert_eq!(explaining(99), [&fleet.events["c-1"]]);
    assert!(explaining(100).is_empty(), "`status` must not show it as open for a day");
}

#[test]
fn what_an_agent_sent_without_a_quorum_is_not_sent_again() {
    let mut fleet = fleet();
    let event = ("c-1".to_owned(), facts(EAST));
    let sent =
        report_of_aws_event(&fleet, &view(&fleet, at(10), &[]), region(EAST), event, Some(SentBy::complete("east-a")));
    accepted(&mut fleet, at(10), &sent);
    assert_eq!(asked(&mut fleet, 11), [""; 0]);
}

#[test]
fn a_later_report_that_an_agent_sent_the_event_withdraws_the_notices_that_it_delivered() {
    for (sent_by, left) in [(SentBy::complete("east-a"), 0), (missed_oncall(), 1)] {
        let mut fleet = fleet();
        accepted(&mut fleet, at(10), &heard("c-1", EAST));
        let later = report("c-1", EAST, facts(EAST), Some(sent_by.clone()));
        accepted(&mut fleet, at(11), &later);
        assert_eq!(refused(&mut fleet, at(11), &later), RefusalCode::Conflict);
        assert_eq!(asked(&mut fleet, 12).len(), left, "{sent_by:?}");
    }
}

#[test]
fn a_channel_that_an_agent_missed_without_a_quorum_gets_the_event_from_the_mesh() {
    let mut fleet = fleet();
    let manifests = fleet.services.values().map(|service| &service.manifest);
    let sent_by = Some(aws_event::sent_by("east-a", manifests, &[]));
    assert_eq!(sent_by, Some(missed_oncall()));
    accepted(&mut fleet, at(10), &report("c-1", EAST, facts(EAST), sent_by));
    assert_eq!(asked(&mut fleet, 11), ["maip/health/sns-notify-oncall/c-1"]);
}

#[test]
fn an_event_in_doubt_is_repeated_with_a_mark_but_only_once_where_each_repeat_would_be_shown() {
    for (fifo, expected) in [(true, vec![false, true, true, true]), (false, vec![false, true])] {
        let mut fleet = fleet();
        let maip = fleet.services.get_mut(&service("maip")).expect("the fixture has it");
        let topics = maip.manifest.notices[0].topics_mut().values_mut();
        topics.filter(|_| !fifo).for_each(|topic| *topic = topic.replace(".fifo", ""));
        accepted(&mut fleet, at(10), &heard("c-1", EAST));
        let mut marks = Vec::new();
        for second in [11, 12, 311, 312] {
            asked(&mut fleet, second);
            for (_, job) in notification::jobs(&fleet, at(second)) {
                let Action::SnsNotify { message, possible_repeat, .. } = &job.action else { panic!("not to a topic") };
                assert_eq!(message.contains(aws_event::REPEAT_WARNING), *possible_repeat);
                marks.push(*possible_repeat);
                let outcome = notification::in_doubt(&fleet.services[&job.service], &job.step, "it hung");
                let close = Command::CloseNotice { service: job.service, seq: job.token.intent, outcome };
                accepted(&mut fleet, at(second), &close);
            }
        }
        assert_eq!(marks, expected, "FIFO: {fifo}");
    }
}

#[test]
fn events_are_forgotten_when_they_cannot_come_again_and_not_before_people_have_heard_of_them() {
    let mut fleet = fleet();
    accepted(&mut fleet, at(10), &heard("old", EAST));
    let later = at(10).plus(KEPT).plus(Duration::from_secs(1));
    accepted(&mut fleet, later, &heard("new", EAST));
    assert_eq!(fleet.events.keys().collect::<Vec<_>>(), ["new"]);
    for nth in 1..EVENTS_MAX {
        accepted(&mut fleet, later, &heard(&format!("c-{nth}"), EAST));
    }
    assert_eq!(fleet.events.len(), EVENTS_MAX);
    let hours_later = later.plus(Duration::from_secs(24 * 3600));
    assert!(!fleet.events.has_room(hours_later));
    assert_eq!(refused(&mut fleet, hours_later, &heard("one-more", EAST)), RefusalCode::Precondition);
}

#[test]
fn ten_thousand_events_at_once_wait_for_room_and_are_a_notice_each() {
    const EVENTS: usize = 10_000;
    /// Messages that each region's agents take in a second.
    const TAKEN: usize = 100;
    let mut fleet = fleet();
    // The regions hear of them in another order.
    let mut queues = [(EAST, 1), (WEST, 7)].map(|(place, stride)| {
        let order: VecDeque<usize> = (0..EVENTS).map(|nth| nth * stride % EVENTS).collect();
        (place, order)
    });
    let (mut keys, mut second) = (BTreeSet::new(), 10);
    while keys.len() < EVENTS || queues.iter().any(|(_, queue)| !queue.is_empty()) {
        second += 1;
        assert!(second < 20_000, "{} of {EVENTS} are notices", keys.len());
        for (place, queue) in &mut queues {
            let (taken, mut is_full) = (queue.len().min(TAKEN), false);
            for nth in queue.drain(..taken).collect::<Vec<_>>() {
                let id = format!("c-{nth}");
                is_full = is_full || !fleet.events.has_room(at(second));
                if is_full && !fleet.events.contains_key(&id) {
                    queue.push_back(nth);
                } else {
                    accepted(&mut fleet, at(second), &heard(&id, place));
                }
            }
        }
        assert!(fleet.events.len() <= EVENTS_MAX);
        asked(&mut fleet, second);
        for (agent, job) in notification::jobs(&fleet, at(second)) {
            assert!(keys.insert(job.key.clone()), "{} twice", job.key);
            let outcome = Telling::Published { agent, topic: job.action.resource(&job.region), rejected: Vec::new() };
            let close = Command::CloseNotice { service: job.service, seq: job.token.intent, outcome };
            accepted(&mut fleet, at(second), &close);
        }
    }
}
