//! What people read: every kind of notice fits a lock screen, and names a command that helps.

use std::time::Duration;

use super::returns::given_up;
use super::{accepted, all_done, play};
use crate::alerts::notification::{self, Episode};
use crate::alerts::{self, Kind};
use crate::controller::drill::DrillPolicy;
use crate::controller::schedule::Scheduled;
use crate::fixtures::{EAST, WEST, agent, at, fleet, region, service, start, view};
use crate::manifest::{Channel, Notice, Outlet, Payload, Severity};
use crate::model::ids::Generation;
use crate::plan::Action;
use crate::state::aws_event::AwsFacts;
use crate::state::run::{Need, RunState};
use crate::state::{Command, Fleet, NewerHeard, Service};

/// Two lines of a notification on a phone.
const LOCK_SCREEN: usize = 80;
const NOW: u64 = 1_000;

#[test]
fn every_kind_of_notice_fits_a_lock_screen_and_names_a_command() {
    for kind in Kind::ALL {
        let mut fleet = with_chat();
        cause(&mut fleet, kind);
        let notices = sent(&mut fleet, kind);
        assert!(!notices.is_empty(), "{kind:?} was not sent");
        for (subject, message) in notices {
            assert!(subject.len() <= LOCK_SCREEN && !subject.contains('\n'), "{kind:?}: {subject}");
            assert!(["maip", "mesh: ", "AWS Health: "].iter().any(|who| subject.starts_with(who)), "{subject}");
            assert!(message.contains(":\n  meshctl "), "{kind:?}: {message}");
        }
    }
}

#[test]
fn the_last_notice_of_a_move_names_its_report_on_every_channel() {
    let mut fleet = with_chat();
    let begin = start(&fleet, WEST);
    accepted(&mut fleet, at(1), &begin);
    play(&mut fleet, 2, &[], &mut all_done);
    let steps = fleet.runs.values().flat_map(|run| &run.plan.steps);
    let mut last: Vec<_> = steps.filter_map(|step| words(&step.action)).collect();
    last.extend(sent(&mut fleet, Kind::Moved));
    assert_eq!(last.len(), 2, "the topic by a step of the run, and chat beside it: {last:?}");
    assert!(last.iter().all(|(_, message)| message.contains("\n  meshctl run show maip-g1")), "{last:?}");
}

fn with_chat() -> Fleet {
    let mut fleet = fleet();
    let channel = Channel::Outlet(Outlet::Webhook { payload: Payload::Slack, secret: "chat".to_owned() });
    let chat = Notice { name: "chat".to_owned(), severity: Severity::Info, repeat: None, channel };
    maip(&mut fleet).manifest.notices.push(chat);
    fleet
}

fn maip(fleet: &mut Fleet) -> &mut Service {
    fleet.services.get_mut(&service("maip")).expect("the fixture has it")
}

/// Kinds that follow from the state write their own commands, so they get such a state. The others get theirs when they are sent.
fn cause(fleet: &mut Fleet, kind: Kind) {
    let step = || "verify".parse().expect("a name");
    match kind {
        Kind::Unconfirmed => {
            maip(fleet).unconfirmed = true;
            let newer = NewerHeard { agent: agent("west-a"), generation: Generation(2), known: Generation(1) };
            maip(fleet).newer = Some(newer);
        }
        Kind::Consent => hold(fleet, Need::Consent { region: region(EAST) }),
        Kind::Approval => hold(fleet, Need::Approval { step: step(), people: 1 }),
        Kind::Decision => hold(fleet, Need::Decision { step: step() }),
        Kind::Unclosed => {
            given_up(fleet);
        }
        Kind::Missed => {
            let missed = Some("a freeze".to_owned());
            maip(fleet).scheduled = Some(Scheduled {
                run: "maip-w1".parse().expect("a name"),
                to: region(WEST),
                at: at(1),
                by: "ann".to_owned(),
                missed,
            });
        }
        Kind::Drill => {
            let every = Duration::from_secs(60);
            let policy =
                DrillPolicy { every, window: None, kind: Default::default(), required_within: None, stay: None };
            maip(fleet).manifest.drills = Some(policy);
        }
        Kind::Health => {
            let facts = AwsFacts {
                region: "ap-southeast-2".to_owned(),
                service: "ELASTICACHE".to_owned(),
                category: "scheduledChange".to_owned(),
                status: "upcoming".to_owned(),
                ..AwsFacts::default()
            };
            let (id, asks) = ("c-1".to_owned(), Vec::new());
            let report = Command::NoteAwsEvent { id, region: region(EAST), facts, sent_by: None, asks };
            accepted(fleet, at(NOW), &report);
        }
        _ => {
            let episode = Episode::new(kind, at(1), "maip-g1", &region(WEST), "", &maip(fleet).manifest);
            notification::begin(maip(fleet), kind, episode);
        }
    }
    let items = alerts::derived(fleet, &fleet.services[&service("maip")], at(NOW));
    notification::follow(maip(fleet), &items, at(NOW));
}

fn hold(fleet: &mut Fleet, need: Need) {
    let begin = start(fleet, WEST);
    accepted(fleet, at(1), &begin);
    let run = fleet.runs.values_mut().next().expect("it has begun");
    run.state = RunState::Held { reason: "no answer".to_owned(), need };
}

/// Subject and message of each notice of this kind that agents are asked to send.
fn sent(fleet: &mut Fleet, kind: Kind) -> Vec<(String, String)> {
    for ask in notification::due(fleet, &view(fleet, at(NOW), &[])) {
        fleet.apply(at(NOW), &ask);
    }
    let jobs = notification::jobs(fleet, at(NOW)).into_iter().map(|(_, job)| job);
    jobs.filter(|job| job.key.split('/').nth(1) == Some(kind.name())).filter_map(|job| words(&job.action)).collect()
}

fn words(action: &Action) -> Option<(String, String)> {
    match action {
        Action::SnsNotify { subject, message, .. } => Some((subject.clone(), message.clone())),
        Action::Notify { alert, .. } => Some((alert.subject.clone(), alert.message.clone())),
        _ => None,
    }
}
