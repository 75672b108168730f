//! People are notified once of a coordinator whose state diverged.

use std::collections::{BTreeMap, BTreeSet};

use super::{assert_accepted, assert_refused};
use crate::alerts::{self, AlertKind, notification};
use crate::apply::{certificate_due, divergence_due};
use crate::fixtures::{at, cluster, service, shop, view};
use crate::manifest::{Channel, Manifest, Notification, Receiver, Severity};
use crate::state::{ClusterState, Command, RefusalCode, alert};

fn nodes(ids: &[u64]) -> BTreeSet<u64> {
    ids.iter().copied().collect()
}

/// What the leader proposes, committed. False if nothing is due.
fn record_divergence(cluster: &mut ClusterState, second: u64, diverged: &[u64]) -> bool {
    let due = divergence_due(cluster, &nodes(diverged), false, at(second));
    due.inspect(|command| drop(assert_accepted(cluster, at(second), command))).is_some()
}

/// The notifications that agents are assigned to publish.
fn assigned_topics(cluster: &mut ClusterState, second: u64) -> Vec<String> {
    let due = notification::due(cluster, &view(cluster, at(second), &[]));
    due.iter().for_each(|command| drop(assert_accepted(cluster, at(second), command)));
    let topic = |command: Command| match command {
        Command::AssignNotification { topic, kind: AlertKind::StateDivergence, .. } => Some(topic),
        _ => None,
    };
    due.into_iter().filter_map(topic).collect()
}

fn with_another_service(change: impl FnOnce(&mut Vec<Notification>)) -> ClusterState {
    let (mut cluster, mut manifest) = (cluster(), shop());
    manifest.service = service("wiki");
    (manifest.writer, manifest.resources) = (crate::manifest::WriterMode::Multi, Vec::new());
    change(&mut manifest.notifications);
    let manifest = Box::new(manifest);
    let apply =
        Command::ApplyManifest { manifest, source: "b".to_owned(), by: "admin".to_owned(), expected_version: 0 };
    assert_accepted(&mut cluster, at(1), &apply);
    cluster
}

#[test]
fn a_difference_is_one_notification_while_it_lasts() {
    let mut cluster = cluster();
    assert!(!record_divergence(&mut cluster, 9, &[]), "nothing differs");
    assert!(record_divergence(&mut cluster, 10, &[3]));
    let jobs = assigned_topics(&mut cluster, 11);
    assert_eq!(jobs.len(), 1);
    let (_, job) = notification::jobs(&cluster, at(11)).remove(0);
    let message = format!("{:?}", job.action);
    assert!(message.contains("Coordinator 3 of mesh test had a different state from the majority"), "{message}");
    assert!(message.contains("meshctl doctor"), "{message}");
    assert!(!record_divergence(&mut cluster, 12, &[3]) && assigned_topics(&mut cluster, 12).is_empty());
    let again = Command::RecordDivergence { diverged: nodes(&[3]), no_majority: false };
    assert_eq!(assert_refused(&mut cluster, at(13), &again), RefusalCode::Conflict, "nor by another leader");
    assert_eq!(alerts::conditions(&cluster, at(13)), [], "it concerns no service");

    assert!(record_divergence(&mut cluster, 20, &[]), "it is over");
    assert!(!record_divergence(&mut cluster, 21, &[]));
    assert!(!record_divergence(&mut cluster, 30, &[3]), "a replica that differs again at once is the same trouble");
    assert!(record_divergence(&mut cluster, 200, &[3]), "later it is another one");
    assert_eq!(assigned_topics(&mut cluster, 201).len(), 1);
}

#[test]
fn another_coordinator_that_differs_is_a_new_alert_and_one_fewer_is_not() {
    let mut cluster = cluster();
    assert!(record_divergence(&mut cluster, 10, &[3]));
    assert!(record_divergence(&mut cluster, 20, &[2, 3]));
    assert!(!record_divergence(&mut cluster, 30, &[2]));
}

#[test]
fn a_divergence_notifies_even_if_it_resolved_before_the_assignment() {
    let mut cluster = cluster();
    assert!(record_divergence(&mut cluster, 10, &[3]) && record_divergence(&mut cluster, 11, &[]));
    assert_eq!(assigned_topics(&mut cluster, 12).len(), 1);
}

#[test]
fn people_who_share_a_topic_get_one_notification_for_all_their_services() {
    let mut shared = with_another_service(|_| {});
    assert!(record_divergence(&mut shared, 10, &[3]));
    assert_eq!(assigned_topics(&mut shared, 11).len(), 1);

    let own = |notifications: &mut Vec<Notification>| {
        notifications
            .iter_mut()
            .flat_map(|notification| notification.topics_mut().values_mut())
            .for_each(|topic| topic.push_str("-wiki"));
    };
    let mut separate = with_another_service(own);
    assert!(record_divergence(&mut separate, 10, &[3]));
    assert_eq!(assigned_topics(&mut separate, 11).len(), 2);
}

#[test]
fn a_channel_that_reaches_one_person_more_is_sent_the_notification_too() {
    let email = |to: &[&str]| {
        let to = to.iter().map(|address| (*address).to_owned()).collect();
        let receiver = Receiver::Email { from: "mesh@example.com".to_owned(), to, server: "server".to_owned() };
        Notification {
            name: "mail".to_owned(),
            severity: Severity::Info,
            repeat: None,
            channel: Channel::Receiver(receiver),
        }
    };
    let (ann, bob) = ("ann@example.com", "bob@example.com");
    let notifications = [email(&[ann]), email(&[ann, bob]), email(&[bob])];
    let manifests = notifications.map(|notification| Manifest { notifications: vec![notification], ..shop() });
    let sent = alert::channels(manifests.iter(), AlertKind::StateDivergence);
    let sent: Vec<_> = sent.into_iter().map(|(_, notification)| notification.clone()).collect();
    assert_eq!(sent, [email(&[ann]), email(&[ann, bob])]);
}

#[test]
fn without_topics_nothing_is_committed() {
    let mut cluster = cluster();
    cluster.services.values_mut().for_each(|service| service.manifest.notifications.clear());
    assert!(!record_divergence(&mut cluster, 10, &[3]));
}

#[test]
fn people_are_notified_once_before_the_issuing_authority_ends() {
    const DAY: u64 = 24 * 3600;
    let (mut cluster, until) = (cluster(), at(90 * DAY));
    assert_eq!(certificate_due(&cluster, at(0), &BTreeMap::new(), at(10)), None, "it is not known");
    assert_eq!(certificate_due(&cluster, until, &BTreeMap::new(), at(59 * DAY)), None);
    let due = certificate_due(&cluster, until, &BTreeMap::new(), at(61 * DAY)).expect("it ends in 29 days");
    assert_accepted(&mut cluster, at(61 * DAY), &due);
    assert_eq!(assert_refused(&mut cluster, at(61 * DAY), &due), RefusalCode::Conflict);
    assert_eq!(certificate_due(&cluster, until, &BTreeMap::new(), at(70 * DAY)), None);
    notification::due(&cluster, &view(&cluster, at(61 * DAY + 1), &[])).iter().for_each(|assignment| {
        assert_accepted(&mut cluster, at(61 * DAY + 1), assignment);
    });
    let (_, job) = notification::jobs(&cluster, at(61 * DAY + 1)).remove(0);
    let message = format!("{:?}", job.action);
    assert!(message.contains("expires at 1970-04-01") && message.contains("meshctl doctor"), "{message}");
    assert_eq!(alerts::conditions(&cluster, at(61 * DAY)), [], "it concerns no service");
    let renewed = certificate_due(&cluster, at(400 * DAY), &BTreeMap::new(), at(71 * DAY)).expect("it was renewed");
    assert_accepted(&mut cluster, at(71 * DAY), &renewed);
    assert_eq!(certificate_due(&cluster, at(400 * DAY), &BTreeMap::new(), at(72 * DAY)), None);
}

#[test]
fn people_are_notified_once_of_components_whose_certificates_were_not_renewed() {
    const HOUR: u64 = 3600;
    // People were already notified that the CA expires in some weeks.
    let (mut cluster, authority, mut overdue) = (cluster(), at(500 * HOUR), BTreeMap::new());
    let ca_alert = certificate_due(&cluster, authority, &overdue, at(HOUR)).expect("it ends in three weeks");
    assert_accepted(&mut cluster, at(HOUR), &ca_alert);
    assert_eq!(certificate_due(&cluster, authority, &overdue, at(17 * HOUR)), None);
    overdue.insert("coordinator 2".to_owned(), at(24 * HOUR));
    overdue.extend((1..=6).map(|nth| (format!("agent a{nth}"), at((24 + nth) * HOUR))));
    let due = certificate_due(&cluster, authority, &overdue, at(21 * HOUR)).expect("they are overdue");
    assert_accepted(&mut cluster, at(21 * HOUR), &due);
    overdue.insert("coordinator 1".to_owned(), at(26 * HOUR));
    assert_eq!(certificate_due(&cluster, authority, &overdue, at(22 * HOUR)), None, "it is the same trouble");
    let alert = &cluster.services[&service("shop")].alerts[&AlertKind::Certificate];
    let named = "coordinator 2, agent a1, agent a2, agent a3, agent a4, 2 more. The first certificate expires at 1970-01-02 00:";
    assert!(alert.text.contains(named), "{}", alert.text);
    assert!(!alert.deliveries.is_empty());
    let renewed = certificate_due(&cluster, at(9_000 * HOUR), &BTreeMap::new(), at(22 * HOUR));
    assert_eq!(renewed, Some(Command::RecordCertificateExpiry { until: None, components: Vec::new() }));
}
