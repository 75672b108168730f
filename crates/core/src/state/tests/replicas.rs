//! People hear once of a coordinator whose state differed.

use std::collections::{BTreeMap, BTreeSet};

use super::{accepted, refused};
use crate::alerts::{self, Kind, notification};
use crate::apply::{certificate_due, replicas_due};
use crate::fixtures::{at, fleet, maip, service, view};
use crate::manifest::{Channel, Manifest, Notice, Outlet, Severity};
use crate::state::{Command, Fleet, RefusalCode, alert};

fn nodes(ids: &[u64]) -> BTreeSet<u64> {
    ids.iter().copied().collect()
}

/// What the leader proposes, committed. False if nothing is due.
fn noted(fleet: &mut Fleet, second: u64, differing: &[u64]) -> bool {
    let due = replicas_due(fleet, &nodes(differing), false, at(second));
    due.inspect(|command| drop(accepted(fleet, at(second), command))).is_some()
}

/// The notices that agents are asked to publish.
fn asked(fleet: &mut Fleet, second: u64) -> Vec<String> {
    let due = notification::due(fleet, &view(fleet, at(second), &[]));
    due.iter().for_each(|command| drop(accepted(fleet, at(second), command)));
    let topic = |command: Command| match command {
        Command::AskNotice { topic, kind: Kind::Replica, .. } => Some(topic),
        _ => None,
    };
    due.into_iter().filter_map(topic).collect()
}

fn with_another_service(change: impl FnOnce(&mut Vec<Notice>)) -> Fleet {
    let (mut fleet, mut manifest) = (fleet(), maip());
    manifest.service = service("wiki");
    (manifest.writer, manifest.resources) = (crate::manifest::WriterMode::Multi, Vec::new());
    change(&mut manifest.notices);
    let manifest = Box::new(manifest);
    let apply =
        Command::ApplyManifest { manifest, source: "b".to_owned(), by: "admin".to_owned(), expected_version: 0 };
    accepted(&mut fleet, at(1), &apply);
    fleet
}

#[test]
fn a_difference_is_one_notification_while_it_lasts() {
    let mut fleet = fleet();
    assert!(!noted(&mut fleet, 9, &[]), "nothing differs");
    assert!(noted(&mut fleet, 10, &[3]));
    let jobs = asked(&mut fleet, 11);
    assert_eq!(jobs.len(), 1);
    let (_, job) = notification::jobs(&fleet, at(11)).remove(0);
    let said = format!("{:?}", job.action);
    assert!(said.contains("Coordinator 3 of mesh test held a different state from the majority"), "{said}");
    assert!(said.contains("meshctl doctor"), "{said}");
    assert!(!noted(&mut fleet, 12, &[3]) && asked(&mut fleet, 12).is_empty());
    let again = Command::NoteReplicas { differing: nodes(&[3]), unclear: false };
    assert_eq!(refused(&mut fleet, at(13), &again), RefusalCode::Conflict, "nor by another leader");
    assert_eq!(alerts::items(&fleet, at(13)), [], "it concerns no service");

    assert!(noted(&mut fleet, 20, &[]), "it is over");
    assert!(!noted(&mut fleet, 21, &[]));
    assert!(!noted(&mut fleet, 30, &[3]), "a replica that differs again at once is the same trouble");
    assert!(noted(&mut fleet, 200, &[3]), "later it is another one");
    assert_eq!(asked(&mut fleet, 201).len(), 1);
}

#[test]
fn another_coordinator_that_differs_is_news_and_one_fewer_is_not() {
    let mut fleet = fleet();
    assert!(noted(&mut fleet, 10, &[3]));
    assert!(noted(&mut fleet, 20, &[2, 3]));
    assert!(!noted(&mut fleet, 30, &[2]));
}

#[test]
fn it_is_told_even_if_it_was_over_before_anybody_was_asked_to_publish_it() {
    let mut fleet = fleet();
    assert!(noted(&mut fleet, 10, &[3]) && noted(&mut fleet, 11, &[]));
    assert_eq!(asked(&mut fleet, 12).len(), 1);
}

#[test]
fn people_who_share_a_topic_get_one_notification_for_all_their_services() {
    let mut shared = with_another_service(|_| {});
    assert!(noted(&mut shared, 10, &[3]));
    assert_eq!(asked(&mut shared, 11).len(), 1);

    let own = |notices: &mut Vec<Notice>| {
        notices
            .iter_mut()
            .flat_map(|notice| notice.topics_mut().values_mut())
            .for_each(|topic| topic.push_str("-wiki"));
    };
    let mut separate = with_another_service(own);
    assert!(noted(&mut separate, 10, &[3]));
    assert_eq!(asked(&mut separate, 11).len(), 2);
}

#[test]
fn a_channel_that_reaches_one_person_more_is_sent_the_notification_too() {
    let email = |to: &[&str]| {
        let to = to.iter().map(|address| (*address).to_owned()).collect();
        let outlet = Outlet::Email { from: "mesh@example.com".to_owned(), to, server: "server".to_owned() };
        Notice { name: "mail".to_owned(), severity: Severity::Info, repeat: None, channel: Channel::Outlet(outlet) }
    };
    let (ann, bob) = ("ann@example.com", "bob@example.com");
    let notices = [email(&[ann]), email(&[ann, bob]), email(&[bob])];
    let manifests = notices.map(|notice| Manifest { notices: vec![notice], ..maip() });
    let sent = alert::channels(manifests.iter(), Kind::Replica);
    let sent: Vec<_> = sent.into_iter().map(|(_, notice)| notice.clone()).collect();
    assert_eq!(sent, [email(&[ann]), email(&[ann, bob])]);
}

#[test]
fn without_topics_nothing_is_committed() {
    let mut fleet = fleet();
    fleet.services.values_mut().for_each(|service| service.manifest.notices.clear());
    assert!(!noted(&mut fleet, 10, &[3]));
}

#[test]
fn people_are_notified_once_before_the_issuing_authority_ends() {
    const DAY: u64 = 24 * 3600;
    let (mut fleet, until) = (fleet(), at(90 * DAY));
    assert_eq!(certificate_due(&fleet, at(0), &BTreeMap::new(), at(10)), None, "it is not known");
    assert_eq!(certificate_due(&fleet, until, &BTreeMap::new(), at(59 * DAY)), None);
    let due = certificate_due(&fleet, until, &BTreeMap::new(), at(61 * DAY)).expect("it ends in 29 days");
    accepted(&mut fleet, at(61 * DAY), &due);
    assert_eq!(refused(&mut fleet, at(61 * DAY), &due), RefusalCode::Conflict);
    assert_eq!(certificate_due(&fleet, until, &BTreeMap::new(), at(70 * DAY)), None);
    notification::due(&fleet, &view(&fleet, at(61 * DAY + 1), &[])).iter().for_each(|ask| {
        accepted(&mut fleet, at(61 * DAY + 1), ask);
    });
    let (_, job) = notification::jobs(&fleet, at(61 * DAY + 1)).remove(0);
    let said = format!("{:?}", job.action);
    assert!(said.contains("expires at 1970-04-01") && said.contains("meshctl doctor"), "{said}");
    assert_eq!(alerts::items(&fleet, at(61 * DAY)), [], "it concerns no service");
    let renewed = certificate_due(&fleet, at(400 * DAY), &BTreeMap::new(), at(71 * DAY)).expect("it was renewed");
    accepted(&mut fleet, at(71 * DAY), &renewed);
    assert_eq!(certificate_due(&fleet, at(400 * DAY), &BTreeMap::new(), at(72 * DAY)), None);
}

#[test]
fn people_are_notified_once_of_programs_whose_certificates_were_not_renewed() {
    const HOUR: u64 = 3600;
    // People know already that the authority ends in some weeks.
    let (mut fleet, authority, mut overdue) = (fleet(), at(500 * HOUR), BTreeMap::new());
    let of_authority = certificate_due(&fleet, authority, &overdue, at(HOUR)).expect("it ends in three weeks");
    accepted(&mut fleet, at(HOUR), &of_authority);
    assert_eq!(certificate_due(&fleet, authority, &overdue, at(17 * HOUR)), None);
    overdue.insert("coordinator 2".to_owned(), at(24 * HOUR));
    overdue.extend((1..=6).map(|nth| (format!("agent a{nth}"), at((24 + nth) * HOUR))));
    let due = certificate_due(&fleet, authority, &overdue, at(21 * HOUR)).expect("they are overdue");
    accepted(&mut fleet, at(21 * HOUR), &due);
    overdue.insert("coordinator 1".to_owned(), at(26 * HOUR));
    assert_eq!(certificate_due(&fleet, authority, &overdue, at(22 * HOUR)), None, "it is the same trouble");
    let episode = &fleet.services[&service("maip")].episodes[&Kind::Certificate];
    let named = "coordinator 2, agent a1, agent a2, agent a3, agent a4, 2 more. The first certificate expires at 1970-01-02 00:";
    assert!(episode.text.contains(named), "{}", episode.text);
    assert!(!episode.told.is_empty());
    let renewed = certificate_due(&fleet, at(9_000 * HOUR), &BTreeMap::new(), at(22 * HOUR));
    assert_eq!(renewed, Some(Command::NoteCertificate { until: None, programs: Vec::new() }));
}
