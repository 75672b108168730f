//! What people read while a run makes no progress, when they are notified, and what their early consent does.

use std::collections::BTreeMap;

use super::*;
use crate::alerts::notification::{self, Telling};
use crate::auth;
use crate::controller::engine;
use crate::controller::evaluation::tests::stand::{NOW, Stand};
use crate::fixtures::{EAST, HASH, WEST, at, fleet, region, service, start, view};
use crate::model::ids::{IntentSeq, KeyId, StepId};
use crate::plan::Direction;
use crate::state::run::{Approval, Need, Outcome, OutcomeResult, RunState, Stall, StallKind, WorkState};
use crate::state::{AuthorityState, Command, Reply};

const RUN: &str = "maip-g1";

fn id() -> RunId {
    RunId::new(RUN).expect("a name")
}

fn apply(fleet: &mut Fleet, second: u64, command: &Command) {
    let reply = fleet.apply(at(second), command).reply;
    assert!(!matches!(reply, Reply::Refused(_)), "{command:?} was refused: {reply:?}");
}

fn outcome(result: OutcomeResult, detail: &str) -> Outcome {
    let text = || "{}".to_owned();
    let (detail, provider_wait) = (detail.to_owned(), std::time::Duration::ZERO);
    Outcome { result, detail, read_back: text(), before: text(), calls: 0, provider_wait }
}

/// One round: what is due, and the agents' answers. `None`: it stays with its agent.
fn turn(fleet: &mut Fleet, second: u64, answer: &dyn Fn(&str) -> Option<OutcomeResult>) {
    for command in engine::next(fleet, &view(fleet, at(second), &[])) {
        fleet.apply(at(second), &command);
    }
    for (step, seq) in open(fleet) {
        let Some(result) = answer(step.as_str()) else { continue };
        let (run, outcome) = (id(), outcome(result, "as reported"));
        apply(fleet, second, &Command::CloseIntent { run, step, direction: Direction::Forward, seq, outcome });
    }
}

fn open(fleet: &Fleet) -> Vec<(StepId, IntentSeq)> {
    fleet.runs[&id()].open_intents().map(|(step, _, intent)| (step.id.clone(), intent.seq)).collect()
}

/// The region's agents are connected, and nothing that they ask there answers.
fn dead(step: &str) -> Option<OutcomeResult> {
    (!step.starts_with("rds-fence")).then_some(OutcomeResult::Done)
}

fn stalled(fleet: &Fleet, second: u64) -> stall::Reported {
    let fence = open(fleet).into_iter().map(|(_, seq)| {
        let stall = Stall { kind: StallKind::Unanswered, reason: "connection refused".to_owned(), since: at(second) };
        ((service("maip"), seq), stall)
    });
    let agents = fleet.runs[&id()].open_intents().map(|(_, _, intent)| intent.agent.clone());
    agents.zip(fence).map(|(agent, stall)| (agent, BTreeMap::from([stall]))).collect()
}

/// A run whose fence has had no answer for a while.
fn silent_region() -> Fleet {
    let mut fleet = fleet();
    for (nth, name) in ["ann", "bob"].into_iter().enumerate() {
        let public_key = vec![u8::try_from(nth).expect("small"); 32];
        let (key, owner) = (KeyId::new(name).expect("a name"), name.to_owned());
        apply(&mut fleet, 1, &Command::EnrollKey { key, owner, public_key, approvals: Vec::new(), by: "x".to_owned() });
    }
    let begin = start(&fleet, WEST);
    apply(&mut fleet, 1, &begin);
    for second in 2..10 {
        turn(&mut fleet, second, &dead);
    }
    let reported = stalled(&fleet, 4);
    let commands = stall::due(&fleet, &reported, at(60));
    assert_eq!(commands.len(), 1, "{commands:?}");
    apply(&mut fleet, 10, &commands[0]);
    assert_eq!(stall::due(&fleet, &reported, at(60)), [], "the same kind is committed once");
    fleet
}

fn consent(fleet: &mut Fleet, second: u64, key: &str) {
    let approval = Approval {
        key: KeyId::new(key).expect("a name"),
        subject: auth::loss_subject(&id(), &HASH, &crate::plan::PredictedLoss::Unknown),
        expires_at: at(9_999),
        signature: vec![0; 64],
        at: at(0),
    };
    apply(fleet, second, &Command::Approve { run: id(), approval, by: key.to_owned() });
}

#[test]
fn a_region_that_does_not_answer_asks_for_consent_long_before_the_fence_has_used_up_its_time() {
    let fleet = silent_region();
    assert_eq!(fleet.runs[&id()].state, RunState::Running, "it goes on trying");
    let items = items(&fleet, at(60));
    let [item] = items.as_slice() else { panic!("{items:?}") };
    assert_eq!((item.kind, item.since), (Kind::Consent, at(10)));
    assert!(item.text.starts_with("us-east-1 does not answer (connection refused)"), "{}", item.text);
    assert_eq!(item.remedies[0].command, "meshctl run approve maip-g1");
    let waits = waits(&fleet, &fleet.runs[&id()], at(60));
    let said: Vec<String> = waits.iter().map(|wait| wait.sentence(&id(), at(60))).collect();
    let [sentence] = said.as_slice() else { panic!("{said:?}") };
    assert!(sentence.starts_with("us-east-1 does not answer (connection refused). In 4:"), "{sentence}");
    assert!(
        sentence.ends_with("this run will need two approvals. Sign now: `meshctl run approve maip-g1`"),
        "{sentence}"
    );
}

#[test]
fn two_early_approvals_let_the_run_go_on_at_once_and_it_ends_only_when_its_fence_is_given_up() {
    let mut fleet = silent_region();
    consent(&mut fleet, 11, "ann");
    assert!(items(&fleet, at(11))[0].text.contains("one more approval"), "{}", items(&fleet, at(11))[0].text);
    assert!(matches!(fleet.services[&service("maip")].authority[&region(EAST)].state, AuthorityState::Granted));
    consent(&mut fleet, 12, "bob");
    assert_eq!(items(&fleet, at(12)), []);
    for second in 13..60 {
        turn(&mut fleet, second, &dead);
    }
    let maip = &fleet.services[&service("maip")];
    assert!(matches!(maip.authority[&region(EAST)].state, AuthorityState::ClosedByConsent { .. }));
    assert_eq!(maip.authority[&region(WEST)].state, AuthorityState::Granted);
    let needless = engine::needless(&fleet);
    let [(_, _, seq)] = needless.as_slice() else { panic!("the fence alone is still out: {needless:?}") };
    assert_eq!(fleet.runs[&id()].state, RunState::Running, "a call of it could still start");
    let (step, open_seq) = open(&fleet).remove(0);
    assert_eq!(open_seq, *seq);
    let outcome = outcome(OutcomeResult::Refused { retry: false }, "the run goes on without it");
    let close = Command::CloseIntent { run: id(), step, direction: Direction::Forward, seq: *seq, outcome };
    apply(&mut fleet, 61, &close);
    assert_eq!(fleet.runs[&id()].state, RunState::Done);
    assert_eq!(engine::needless(&fleet), []);
}

#[test]
fn approvals_that_were_given_before_count_when_the_region_falls_silent_and_never_skip_a_fence_that_works() {
    let mut fleet = fleet();
    for (nth, name) in ["ann", "bob"].into_iter().enumerate() {
        let public_key = vec![u8::try_from(nth).expect("small"); 32];
        let (key, owner) = (KeyId::new(name).expect("a name"), name.to_owned());
        apply(&mut fleet, 1, &Command::EnrollKey { key, owner, public_key, approvals: Vec::new(), by: "x".to_owned() });
    }
    let begin = start(&fleet, WEST);
    apply(&mut fleet, 1, &begin);
    consent(&mut fleet, 2, "ann");
    consent(&mut fleet, 2, "bob");
    for second in 3..10 {
        turn(&mut fleet, second, &dead);
    }
    let fence = |fleet: &Fleet| {
        let steps = &fleet.runs[&id()].steps;
        steps.iter().find(|(step, _)| step.as_str().starts_with("rds-fence")).map(|(_, run)| run.forward.state.clone())
    };
    assert_eq!(fence(&fleet), Some(WorkState::Open), "it is being carried out");
    let due = stall::due(&fleet, &stalled(&fleet, 4), at(60));
    apply(&mut fleet, 10, &due[0]);
    assert!(matches!(fence(&fleet), Some(WorkState::Skipped { .. })));
}

#[test]
fn a_provider_that_is_at_work_is_shown_and_asks_for_nobody() {
    let mut fleet = silent_region();
    let (step, seq) = open(&fleet).remove(0);
    let stall = Stall { kind: StallKind::Pending, reason: "the instance is modifying".to_owned(), since: at(11) };
    let note = |stall| Command::NoteStall { run: id(), step: step.clone(), direction: Direction::Forward, seq, stall };
    apply(&mut fleet, 12, &note(Some(stall)));
    assert_eq!(items(&fleet, at(13)), []);
    assert_eq!(waits(&fleet, &fleet.runs[&id()], at(13))[0].reason, "the instance is modifying");
    apply(&mut fleet, 14, &note(None));
    assert_eq!(waits(&fleet, &fleet.runs[&id()], at(14)), []);
    let stale = Command::NoteStall {
        run: id(),
        step: step.clone(),
        direction: Direction::Forward,
        seq: IntentSeq(seq.0 + 1),
        stall: None,
    };
    assert!(matches!(fleet.apply(at(15), &stale).reply, Reply::Refused(_)), "of another intent");
}

#[test]
fn an_agent_that_has_said_nothing_yet_clears_nothing() {
    let fleet = silent_region();
    assert_eq!(stall::due(&fleet, &BTreeMap::new(), at(60)), []);
    let (_, _, intent) = fleet.runs[&id()].open_intents().next().expect("the fence");
    let well = BTreeMap::from([(intent.agent.clone(), BTreeMap::new())]);
    assert!(matches!(stall::due(&fleet, &well, at(60))[..], [Command::NoteStall { stall: None, .. }]));
}

/// The notifications that the leader would have published, by kind.
fn told(fleet: &Fleet) -> Vec<(Kind, String)> {
    let episodes = &fleet.services[&service("maip")].episodes;
    episodes.iter().map(|(kind, episode)| (*kind, episode.at.to_string())).collect()
}

#[test]
fn from_the_silence_of_a_region_to_the_hold_is_one_episode_with_one_notification() {
    let mut fleet = silent_region();
    let first = told(&fleet);
    assert_eq!(first.len(), 1);
    let asked = notification::due(&fleet, &view(&fleet, at(11), &[EAST]));
    let [ask @ Command::AskNotice { kind: Kind::Consent, agent: asked_agent, topic, .. }] = asked.as_slice() else {
        panic!("{asked:?}")
    };
    assert!(asked_agent.as_str().starts_with("west") && topic.contains(WEST), "a living region pages");
    apply(&mut fleet, 11, ask);
    let job = notification::jobs(&fleet, at(11)).remove(0).1;
    let crate::plan::Action::SnsNotify { message, .. } = &job.action else { panic!("{job:?}") };
    assert!(
        message.contains("us-east-1 does not answer") && message.contains("meshctl run approve maip-g1"),
        "{message}"
    );
    // The fence's time is over; the run is held for the same consent.
    let (step, seq) = open(&fleet).remove(0);
    let outcome = outcome(OutcomeResult::Refused { retry: false }, "out of time");
    apply(&mut fleet, 320, &Command::CloseIntent { run: id(), step, direction: Direction::Forward, seq, outcome });
    assert!(matches!(&fleet.runs[&id()].state, RunState::Held { need: Need::Consent { .. }, .. }));
    assert_eq!(told(&fleet), first, "nobody is notified again");
    let items = items(&fleet, at(321));
    assert!(items[0].text.starts_with("maip-g1 is held: us-east-1 is not proven closed"), "{}", items[0].text);
    // A retry that fails at once goes on with the episode; one that fails later is a new one.
    apply(&mut fleet, 330, &Command::Retry { run: id(), by: "ann".to_owned() });
    assert_eq!(super::items(&fleet, at(330)), []);
    fail_fence(&mut fleet, 340);
    assert_eq!(told(&fleet), first, "a quick failure is the same trouble");
    apply(&mut fleet, 350, &Command::Retry { run: id(), by: "ann".to_owned() });
    fail_fence(&mut fleet, 500);
    assert_ne!(told(&fleet), first);
}

fn fail_fence(fleet: &mut Fleet, second: u64) {
    turn(fleet, second, &|step| {
        Some(if dead(step).is_none() { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done })
    });
    assert!(matches!(fleet.runs[&id()].state, RunState::Held { .. }));
}

#[test]
fn a_topic_that_refuses_a_notice_is_followed_by_that_of_another_region() {
    let mut fleet = silent_region();
    let mut topics = Vec::new();
    for second in 11..15 {
        for ask in notification::due(&fleet, &view(&fleet, at(second), &[])) {
            apply(&mut fleet, second, &ask);
            let (_, job) = notification::jobs(&fleet, at(second)).remove(0);
            topics.push(job.action.resource(&job.region));
            let outcome = Telling::Refused { reason: "denied".to_owned() };
            let close = Command::CloseNotice { service: service("maip"), seq: job.token.intent, outcome };
            apply(&mut fleet, second, &close);
        }
    }
    let [first, second] = topics.as_slice() else { panic!("each region's topic once: {topics:?}") };
    assert!(first.contains(WEST) && second.contains(EAST), "{topics:?}");
}

#[test]
fn a_held_run_suggests_only_what_would_be_accepted() {
    for failing in ["rds-check-replica", "route53-replace", "http-verify", "rds-promote"] {
        let mut fleet = fleet();
        let begin = start(&fleet, WEST);
        apply(&mut fleet, 1, &begin);
        let fails = |step: &str| {
            let refused = OutcomeResult::Refused { retry: false };
            Some(if step.starts_with(failing) { refused } else { OutcomeResult::Done })
        };
        for second in 2..60 {
            turn(&mut fleet, second, &fails);
        }
        let item = items(&fleet, at(60)).remove(0);
        assert_eq!(item.kind, Kind::Decision, "{failing}: {item:?}");
        let suggests = |word: &str| item.remedies.iter().any(|remedy| remedy.command.contains(word));
        let skippable = !matches!(failing, "rds-check-replica" | "rds-promote");
        assert_eq!(suggests("--skip"), skippable, "{failing}: {item:?}");
        let abort = Command::Abort { run: id(), by: "ann".to_owned(), reason: "enough".to_owned() };
        let accepted = !matches!(fleet.clone().apply(at(61), &abort).reply, Reply::Refused(_));
        assert_eq!(suggests("meshctl run abort"), accepted, "{failing}: {item:?}");
    }
}

#[test]
fn a_frozen_run_says_until_when_and_what_ends_it() {
    let mut fleet = silent_region();
    let (until, by, reason) = (at(900), "ann".to_owned(), "a release".to_owned());
    apply(&mut fleet, 20, &Command::Freeze { service: Some(service("maip")), until, by, reason });
    let wait = waits(&fleet, &fleet.runs[&id()], at(30)).remove(0);
    assert_eq!(wait.until, Some(at(900)));
    assert!(wait.reason.contains("frozen until 1970-01-01 00:15:00Z"), "{}", wait.reason);
    assert!(wait.reason.contains("meshctl unfreeze maip"), "{}", wait.reason);
}

#[test]
fn an_outage_that_is_over_ends_its_episode_and_the_next_one_notifies_again() {
    let mut stand = Stand::outage();
    stand.maip().manifest.policy.automatic = crate::manifest::AutomaticMode::Notify;
    let due = stand.due();
    apply(&mut stand.fleet, NOW, &due[0]);
    let item = items(&stand.fleet, at(NOW)).remove(0);
    assert_eq!(
        (item.kind, item.remedies[0].command.as_str()),
        (Kind::ShouldMove, "meshctl failover maip --to us-west-2")
    );
    let broken = std::mem::take(&mut stand.verdicts);
    stand.verdicts =
        broken.keys().map(|place| (place.clone(), crate::controller::evaluation::tests::stand::healthy())).collect();
    let over = stand.due();
    assert!(matches!(&over[..], [Command::EndEpisode { kind: Kind::ShouldMove, .. }]), "{over:?}");
    apply(&mut stand.fleet, NOW + 100, &over[0]);
    assert_eq!(items(&stand.fleet, at(NOW + 100)), []);
    stand.verdicts = broken;
    stand.now = at(NOW + 110);
    assert_eq!(stand.due(), [], "it flaps");
    stand.now = at(NOW + 200);
    assert!(matches!(&stand.due()[..], [Command::NoteAutomatic { .. }]));
}

#[test]
fn the_most_urgent_comes_first() {
    let mut sorted = Kind::ALL.to_vec();
    sorted.sort();
    assert_eq!(sorted, Kind::ALL);
}
