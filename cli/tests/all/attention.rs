//! What people read while a run waits: it fits a narrow terminal, and each command in it works as it is printed.

#![allow(clippy::expect_used, clippy::indexing_slicing, clippy::panic, reason = "a helper that fails ends its test")]

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use clap::Parser;
use mesh_core::alerts::{self, Item, Kind};
use mesh_core::auth;
use mesh_core::controller::engine::{self, AgentPresence, View};
use mesh_core::controller::readiness;
use mesh_core::manifest::{AutomaticMode, Fence};
use mesh_core::model::ids::{AgentId, Generation, Hash32, KeyId, RegionId, RunId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::{Direction, PredictedLoss};
use mesh_core::planner::{Evidence, plan_failover};
use mesh_core::state::run::{Approval, Cause, Outcome, OutcomeResult, Run, Stall, StallKind};
use mesh_core::state::{Command, Fleet, Reply};
use meshctl::args::Cli;
use meshctl::output::Paint;
use meshctl::pace::Pace;
use meshctl::render::{attention as render, live, progress};

fn at(second: u64) -> Timestamp {
    Timestamp::from_millis(second * 1000)
}

fn region(name: &str) -> RegionId {
    RegionId::new(name).expect("a region")
}

fn maip() -> ServiceId {
    ServiceId::new("maip").expect("a service")
}

fn run_id() -> RunId {
    RunId::new("maip-g1").expect("a run")
}

fn apply(fleet: &mut Fleet, second: u64, command: &Command) {
    let reply = fleet.apply(at(second), command).reply;
    assert!(!matches!(reply, Reply::Refused(_)), "{command:?}: {reply:?}");
}

/// The example's service with an agent in each region, and a mode.
fn mesh(mode: AutomaticMode) -> Fleet {
    let source = include_str!("../../../examples/maip.yaml");
    let mut manifest = mesh_manifest::parse(source, "maip.yaml").expect("the example is valid");
    manifest.policy.automatic = mode;
    let mut fleet = Fleet::default();
    let by = || "ann".to_owned();
    for (agent, place) in [("east", "us-east-1"), ("west", "us-west-2")] {
        let agent = AgentId::new(agent).expect("an agent");
        apply(&mut fleet, 1, &Command::RegisterAgent { agent, region: region(place) });
    }
    let (manifest, source) = (Box::new(manifest), source.to_owned());
    apply(&mut fleet, 1, &Command::ApplyManifest { manifest, source, by: by(), expected_version: 0 });
    apply(&mut fleet, 1, &Command::SetArmed { service: maip(), armed: true, writer: None, by: by() });
    fleet
}

/// A failover whose steps end as `answer` says; `None`: the step stays with its agent.
fn going(answer: &dyn Fn(&str) -> Option<OutcomeResult>) -> Fleet {
    let mut fleet = mesh(AutomaticMode::Off);
    let plan = plan_failover(&fleet.services[&maip()], &region("us-west-2"), &Evidence::default()).expect("a plan");
    let start = Command::StartRun {
        plan: Box::new(plan),
        plan_hash: Hash32([1; 32]),
        by: "ann".to_owned(),
        cause: Cause::Asked,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    };
    apply(&mut fleet, 2, &start);
    play(&mut fleet, 3..90, answer);
    fleet
}

fn play(fleet: &mut Fleet, seconds: Range<u64>, answer: &dyn Fn(&str) -> Option<OutcomeResult>) {
    for second in seconds {
        let present = |(id, record): (&AgentId, &mesh_core::state::AgentRecord)| {
            (id.clone(), AgentPresence { region: record.region.clone(), last_heard: at(second), load: 0 })
        };
        let agents: BTreeMap<_, _> = fleet.agents.iter().map(present).collect();
        let view = View {
            now: at(second),
            agents,
            agent_silence: Duration::from_secs(6),
            led_since: at(0),
            active: BTreeMap::new(),
            health: BTreeMap::new(),
        };
        for command in engine::next(fleet, &view) {
            fleet.apply(at(second), &command);
        }
        let run = &fleet.runs[&run_id()];
        let open: Vec<_> = run.open_intents().map(|(step, _, intent)| (step.id.clone(), intent.seq)).collect();
        for (step, seq) in open {
            let Some(result) = answer(step.as_str()) else { continue };
            let (detail, provider_wait) = ("the provider said no".to_owned(), Duration::ZERO);
            let (read_back, before) = ("{}".to_owned(), "{}".to_owned());
            let outcome = Outcome { result, detail, read_back, before, calls: 0, provider_wait };
            let close = Command::CloseIntent { run: run_id(), step, direction: Direction::Forward, seq, outcome };
            apply(fleet, second, &close);
        }
    }
}

fn all_but_the_fence(step: &str) -> Option<OutcomeResult> {
    (!step.starts_with("rds-fence")).then_some(OutcomeResult::Done)
}

/// The fence of the old region gets no answer.
fn silent() -> Fleet {
    let mut fleet = going(&all_but_the_fence);
    let run = &fleet.runs[&run_id()];
    let open: Vec<_> = run.open_intents().map(|(step, _, intent)| (step.id.clone(), intent.seq)).collect();
    assert!(!open.is_empty());
    for (step, seq) in open {
        let stall = Stall { kind: StallKind::Unanswered, reason: "connection refused".to_owned(), since: at(80) };
        let (run, direction) = (run_id(), Direction::Forward);
        apply(&mut fleet, 90, &Command::NoteStall { run, step, direction, seq, stall: Some(stall) });
    }
    fleet
}

/// The service was moved by two people's consent, and the old region has not been heard since.
fn given_up() -> Fleet {
    let mut fleet = silent();
    for (nth, name) in (0..).zip(["ann", "bob"]) {
        let (key, owner) = (KeyId::new(name).expect("a name"), name.to_owned());
        let (public_key, approvals, by) = (vec![nth; 32], Vec::new(), name.to_owned());
        apply(&mut fleet, 91, &Command::EnrollKey { key: key.clone(), owner, public_key, approvals, by: by.clone() });
        let subject = auth::loss_subject(&run_id(), &Hash32([1; 32]), &PredictedLoss::Unknown);
        let approval = Approval { key, subject, expires_at: at(9_999), signature: vec![0; 64], at: at(91) };
        apply(&mut fleet, 91, &Command::Approve { run: run_id(), approval, by });
    }
    play(&mut fleet, 92..120, &all_but_the_fence);
    fleet
}

/// An agent knows more of the service than this mesh.
fn outdated() -> Fleet {
    let mut fleet = mesh(AutomaticMode::Off);
    let fence = Fence::LeaseEndpoint { reaction: Duration::from_secs(5) };
    fleet.services.get_mut(&maip()).expect("it was applied").manifest.fence.fences = vec![fence];
    let (agent, generation) = (AgentId::new("west").expect("an agent"), Generation(9));
    apply(&mut fleet, 3, &Command::NoteNewer { service: maip(), agent, generation });
    fleet
}

/// Every state in which a person is needed or notified.
fn all() -> Vec<Fleet> {
    let refused = |failing: &'static str| {
        going(&move |step| {
            let failed = OutcomeResult::Refused { retry: false };
            Some(if step.starts_with(failing) { failed } else { OutcomeResult::Done })
        })
    };
    let mut fleets = vec![silent(), given_up(), outdated()];
    fleets.extend(["rds-fence", "rds-check", "rds-promote", "route53-replace", "http-verify"].map(refused));
    for mode in [AutomaticMode::Off, AutomaticMode::Notify, AutomaticMode::Full] {
        let mut fleet = mesh(mode);
        let text = "it is frozen. `meshctl unfreeze maip` ends it".to_owned();
        apply(&mut fleet, 3, &Command::NoteAutomatic { service: maip(), to: region("us-west-2"), text });
        fleets.push(fleet);
    }
    for cause in readiness::Cause::ALL.into_iter().filter(|cause| *cause != readiness::Cause::Replica) {
        let mut fleet = mesh(AutomaticMode::Off);
        let (to, text) = (region("us-west-2"), "database in us-west-2 is 5 min behind".to_owned());
        apply(&mut fleet, 3, &Command::NoteUnprotected { service: maip(), to, since: at(2), cause, text });
        fleets.push(fleet);
    }
    fleets
}

/// Commands stand in backquotes, or on a line of their own.
fn commands(text: &str) -> Vec<String> {
    let quoted = text.split('`').skip(1).step_by(2).map(str::to_owned);
    let lines = text.lines().map(str::trim).filter(|line| line.starts_with("meshctl ")).map(str::to_owned);
    quoted.chain(lines).filter(|command| command.starts_with("meshctl ")).collect()
}

/// As a shell would split it.
fn words(command: &str) -> Vec<String> {
    let parts = command.split('"').enumerate();
    let words = parts.flat_map(|(nth, part)| match nth % 2 {
        1 => vec![part.to_owned()],
        _ => part.split_whitespace().map(str::to_owned).collect(),
    });
    words.collect()
}

#[test]
fn every_command_that_people_are_given_works_as_it_is_printed() {
    let mut kinds = Vec::new();
    for fleet in all() {
        let items: Vec<Item> = alerts::items(&fleet, at(91));
        let [item] = items.as_slice() else { panic!("one thing needs a person: {items:?}") };
        kinds.push(item.kind);
        let episodes = fleet.services[&maip()].episodes.values().map(|episode| episode.text.clone());
        let shown = render::section(&items, at(91), Paint::PLAIN);
        let said: Vec<String> = episodes.chain([item.in_full(), shown]).flat_map(|text| commands(&text)).collect();
        assert!(!said.is_empty(), "{item:?}");
        for command in said {
            Cli::try_parse_from(words(&command)).unwrap_or_else(|error| panic!("`{command}`: {error}"));
        }
    }
    let reached = [
        Kind::Unconfirmed,
        Kind::Consent,
        Kind::Decision,
        Kind::Unclosed,
        Kind::Blocked,
        Kind::ShouldMove,
        Kind::Down,
        Kind::Unprotected,
    ];
    for kind in reached {
        assert!(kinds.contains(&kind), "{kind:?} was not reached: {kinds:?}");
    }
}

#[test]
fn a_running_plan_has_one_line_for_each_active_step_and_fits_the_terminal() {
    let fleet = silent();
    let run: &Run = &fleet.runs[&run_id()];
    let waits = alerts::waits(&fleet, run, at(100));
    for width in [45, 80] {
        let frame = live::frame(run, &waits, &Pace::default(), at(100), Paint { width, ..Paint::PLAIN });
        let too_wide = |line: &&String| line.chars().count() > width && !line.contains("`meshctl ");
        assert_eq!(frame.iter().find(too_wide), None, "{}", frame.join("\n"));
        let active = frame.iter().filter(|line| line.contains("rds-fence")).count();
        assert_eq!(active, 1, "{}", frame.join("\n"));
        let text = frame.join(" ").split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(text.contains("does not answer") && text.contains("`meshctl run approve maip-g1`"), "{text}");
        assert!(
            live::settled(None, run, Paint { width, ..Paint::PLAIN }).iter().all(|line| line.chars().count() <= width)
        );
    }
}

#[test]
fn a_held_run_is_shown_with_what_would_be_accepted() {
    let fleet = going(&|step| {
        let refused = OutcomeResult::Refused { retry: false };
        Some(if step.starts_with("rds-fence") { refused } else { OutcomeResult::Done })
    });
    let shown = progress::changes(None, &fleet.runs[&run_id()], Paint::PLAIN).join("\n");
    assert!(
        shown.contains("us-east-1 is not proven closed") && shown.contains("\n      meshctl run approve maip-g1"),
        "{shown}"
    );
}
