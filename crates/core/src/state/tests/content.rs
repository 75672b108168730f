//! What people read: every kind of notification fits a lock screen, and names a command that helps.

use std::time::Duration;

use super::deferred_fence::fail_over_unfenced;
use super::{all_done, assert_accepted, run_until_idle};
use crate::alerts::notification::{self, Alert};
use crate::alerts::{self, AlertKind};
use crate::controller::drill::DrillPolicy;
use crate::controller::schedule::ScheduledMove;
use crate::fixtures::{EAST, WEST, agent, at, cluster, region, service, start, view};
use crate::manifest::{Channel, Notification, Payload, Receiver, Severity};
use crate::model::ids::Generation;
use crate::plan::Action;
use crate::state::aws_event::AwsEventDetails;
use crate::state::run::{RequiredAction, RunState};
use crate::state::{ClusterState, Command, NewerGeneration, Service};

/// Two lines of a notification on a phone.
const LOCK_SCREEN: usize = 80;
const NOW: u64 = 1_000;

#[test]
fn every_kind_of_notification_fits_a_lock_screen_and_names_a_command() {
    for kind in AlertKind::ALL {
        let mut cluster = with_chat();
        trigger(&mut cluster, kind);
        let notifications = sent(&mut cluster, kind);
        assert!(!notifications.is_empty(), "{kind:?} was not sent");
        for (subject, message) in notifications {
            assert!(subject.len() <= LOCK_SCREEN && !subject.contains('\n'), "{kind:?}: {subject}");
            assert!(["shop", "mesh: ", "AWS Health: "].iter().any(|prefix| subject.starts_with(prefix)), "{subject}");
            assert!(message.contains(":\n  meshctl "), "{kind:?}: {message}");
        }
    }
}

#[test]
fn the_last_notification_of_a_move_names_its_report_on_every_channel() {
    let mut cluster = with_chat();
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    run_until_idle(&mut cluster, 2, &[], &mut all_done);
    let steps = cluster.runs.values().flat_map(|run| &run.plan.steps);
    let mut last: Vec<_> = steps.filter_map(|step| subject_and_message(&step.action)).collect();
    last.extend(sent(&mut cluster, AlertKind::Moved));
    assert_eq!(last.len(), 2, "the topic by a step of the run, and chat beside it: {last:?}");
    assert!(last.iter().all(|(_, message)| message.contains("\n  meshctl run show shop-g1")), "{last:?}");
}

fn with_chat() -> ClusterState {
    let mut cluster = cluster();
    let channel = Channel::Receiver(Receiver::Webhook { payload: Payload::Slack, secret: "chat".to_owned() });
    let chat = Notification { name: "chat".to_owned(), severity: Severity::Info, repeat: None, channel };
    shop(&mut cluster).manifest.notifications.push(chat);
    cluster
}

fn shop(cluster: &mut ClusterState) -> &mut Service {
    cluster.services.get_mut(&service("shop")).expect("the fixture has it")
}

/// Kinds that follow from the state write their own commands, so they get such a state. The others get theirs when they are sent.
fn trigger(cluster: &mut ClusterState, kind: AlertKind) {
    let step = || "verify".parse().expect("a name");
    match kind {
        AlertKind::WriterUnconfirmed => {
            shop(cluster).unconfirmed = true;
            let newer =
                NewerGeneration { agent: agent("west-a"), generation: Generation(2), local_generation: Generation(1) };
            shop(cluster).newer_generation = Some(newer);
        }
        AlertKind::LossApproval => block(cluster, RequiredAction::LossApproval { region: region(EAST) }),
        AlertKind::Approval => block(cluster, RequiredAction::Approval { step: step(), people: 1 }),
        AlertKind::Decision => block(cluster, RequiredAction::Decision { step: step() }),
        AlertKind::Unfenced => {
            fail_over_unfenced(cluster);
        }
        AlertKind::SwitchoverMissed => {
            let missed = Some("a freeze".to_owned());
            shop(cluster).scheduled = Some(ScheduledMove {
                run: "shop-w1".parse().expect("a name"),
                to: region(WEST),
                at: at(1),
                by: "ann".to_owned(),
                missed,
            });
        }
        AlertKind::Drill => {
            let every = Duration::from_secs(60);
            let policy =
                DrillPolicy { every, window: None, kind: Default::default(), required_within: None, duration: None };
            shop(cluster).manifest.drills = Some(policy);
        }
        AlertKind::AwsHealth => {
            let details = AwsEventDetails {
                region: "ap-southeast-2".to_owned(),
                service: "ELASTICACHE".to_owned(),
                category: "scheduledChange".to_owned(),
                status: "upcoming".to_owned(),
                ..AwsEventDetails::default()
            };
            let (id, assignments) = ("c-1".to_owned(), Vec::new());
            let report = Command::RecordAwsEvent { id, region: region(EAST), details, sent_by: None, assignments };
            assert_accepted(cluster, at(NOW), &report);
        }
        _ => {
            let to = region(if kind == AlertKind::Recovered { EAST } else { WEST });
            let alert = Alert::new(kind, at(1), "shop-g1", &to, "", &shop(cluster).manifest);
            notification::raise(shop(cluster), kind, alert);
        }
    }
    let conditions = alerts::derived_conditions(cluster, &cluster.services[&service("shop")], at(NOW));
    notification::sync_derived_alerts(shop(cluster), &conditions, at(NOW));
}

fn block(cluster: &mut ClusterState, need: RequiredAction) {
    let start_command = start(cluster, WEST);
    assert_accepted(cluster, at(1), &start_command);
    let run = cluster.runs.values_mut().next().expect("it has begun");
    run.state = RunState::Blocked { reason: "no answer".to_owned(), need };
}

/// Subject and message of each notification of this kind that agents are assigned to send.
fn sent(cluster: &mut ClusterState, kind: AlertKind) -> Vec<(String, String)> {
    for assignment in notification::due(cluster, &view(cluster, at(NOW), &[])) {
        cluster.apply(at(NOW), &assignment);
    }
    let jobs = notification::jobs(cluster, at(NOW)).into_iter().map(|(_, job)| job);
    jobs.filter(|job| job.key.split('/').nth(1) == Some(kind.name()))
        .filter_map(|job| subject_and_message(&job.action))
        .collect()
}

fn subject_and_message(action: &Action) -> Option<(String, String)> {
    match action {
        Action::SnsNotify { subject, message, .. } => Some((subject.clone(), message.clone())),
        Action::Notify { alert, .. } => Some((alert.subject.clone(), alert.message.clone())),
        _ => None,
    }
}
