//! Invariant NoSilentOutage: if clients fail where the mesh sends them, a person is paged.

use std::time::Duration;

use super::probes::{Probes, check};
use super::workflows::{self, Order};
use super::{accepted, all_done, play};
use crate::alerts::{self, Item, Kind, notification};
use crate::controller::engine;
use crate::controller::engine::procedures;
use crate::controller::evaluation::{self, RuleState};
use crate::controller::outage::Monitor;
use crate::controller::rollout::{Phase, RolloutSpec, Stage};
use crate::fixtures::{EAST, HASH, WEST, agent, at, fleet, region, service, start, view};
use crate::manifest::{AutomaticMode, Channel, Check, Notice, Outlet, Payload, Severity, WriterMode};
use crate::plan::shift::Shares;
use crate::plan::{Action, Alert, Role};
use crate::state::run::Cause;
use crate::state::{Command, Fleet, Service};
use crate::{health, planner};

const SUSTAINED: u64 = 10;
const BOUND: u64 = SUSTAINED + 5;
const MODES: [AutomaticMode; 4] =
    [AutomaticMode::Off, AutomaticMode::Notify, AutomaticMode::Fence, AutomaticMode::Full];

struct World {
    fleet: Fleet,
    monitor: Monitor,
    probes: Probes,
    second: u64,
    /// What the receiver that takes only pages has received.
    pager: Vec<Alert>,
}

impl World {
    /// A service without a database, with a witness region and a pager.
    fn new(mode: AutomaticMode) -> Self {
        let mut world = Self::with_database(mode);
        let manifest = &mut world.maip().manifest;
        (manifest.writer, manifest.resources) = (WriterMode::Multi, Vec::new());
        world.maip().authority.clear();
        world
    }

    fn with_database(mode: AutomaticMode) -> Self {
        let mut fleet = fleet();
        accepted(&mut fleet, at(0), &Command::RegisterAgent { agent: agent("eu-a"), region: region("eu-west-1") });
        let mut world =
            Self { fleet, monitor: Monitor::default(), probes: Probes::default(), second: 100, pager: Vec::new() };
        let manifest = &mut world.maip().manifest;
        let channel = Channel::Outlet(Outlet::Webhook { payload: Payload::Pagerduty, secret: "key".to_owned() });
        manifest.notices = vec![Notice { name: "pager".to_owned(), severity: Severity::Page, repeat: None, channel }];
        manifest.checks = vec![check("api")];
        (manifest.policy.automatic, manifest.policy.sustained) = (mode, Duration::from_secs(SUSTAINED));
        world.pass(1);
        world
    }

    fn maip(&mut self) -> &mut Service {
        self.fleet.services.get_mut(&service("maip")).expect("the fixture has it")
    }

    fn commit(&mut self, command: &Command) {
        accepted(&mut self.fleet, at(self.second), command);
    }

    fn fail(&mut self, place: &'static str) {
        self.probes.failing.insert(place, self.second);
    }

    /// The leader works. No agent carries out a step.
    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.second += 1;
            let (now, evidence) = (at(self.second), self.probes.evidence(&self.fleet, self.second));
            let health = health::assess(self.maip(), &evidence);
            let judgement = evaluation::judge(&self.fleet, &service("maip"), &health, &evidence);
            let mut due = evaluation::commands(&self.fleet, &[&judgement], &evidence, &|_| HASH);
            due.extend(procedures::due(&self.fleet, &evidence, &|_| HASH));
            due.extend(self.monitor.due(&self.fleet, &judgement, &evidence, &|_| HASH));
            for command in due {
                self.fleet.apply(now, &command);
            }
            for ask in notification::due(&self.fleet, &view(&self.fleet, now, &[])) {
                self.commit(&ask);
            }
            for (agent, job) in notification::jobs(&self.fleet, now) {
                let Action::Notify { alert, .. } = job.action else { continue };
                self.pager.push(alert);
                let outcome =
                    notification::Telling::Published { agent, topic: "pager".to_owned(), rejected: Vec::new() };
                self.commit(&Command::CloseNotice { service: job.service, seq: job.token.intent, outcome });
            }
        }
    }

    fn finish_runs(&mut self) {
        self.second = play(&mut self.fleet, self.second, &[], &mut all_done);
    }

    fn pages(&self) -> Vec<&str> {
        self.pager.iter().filter(|alert| alert.pages && !alert.closes).map(|alert| alert.subject.as_str()).collect()
    }

    fn item(&self, kind: Kind) -> Option<Item> {
        alerts::items(&self.fleet, at(self.second)).into_iter().find(|item| item.kind == kind)
    }

    fn freeze(&mut self) {
        let (by, reason) = ("ann".to_owned(), "a release".to_owned());
        self.commit(&Command::Freeze { service: None, until: at(100_000), by, reason });
    }

    fn order(&mut self, order: Order) {
        self.commit(&order.command(&self.fleet));
    }

    /// Half of the traffic goes to the west. Its check causes a rollback.
    fn roll_out(&mut self) {
        let steps = vec![Stage { percent: 50, soak: Duration::from_secs(3600) }];
        let (name, to) = ("west".to_owned(), WEST.to_owned());
        let rollback = vec!["api".to_owned()];
        self.maip().manifest.rollouts = vec![RolloutSpec { name, to, steps, gates: Vec::new(), rollback }];
        workflows::start(&mut self.fleet, self.second, workflows::rollout("west"), WEST).expect("it starts");
        self.pass(1);
        self.finish_runs();
        self.pass(1);
        assert_eq!(self.maip().shares, Shares::split(WEST, 50, EAST));
    }

    /// Starts a switchover, and lets it run until its fence is in progress.
    fn fence_for_switchover(&mut self) {
        let plan = Box::new(planner::plan_switchover(self.maip(), &region(WEST)).expect("a plan"));
        let (by, safety, approvals) = ("ann".to_owned(), Vec::new(), Vec::new());
        self.commit(&Command::StartRun {
            plan,
            plan_hash: HASH,
            by,
            cause: Cause::Asked,
            loss: None,
            safety,
            approvals,
            parent: None,
        });
        for _ in 0..20 {
            for command in engine::next(&self.fleet, &view(&self.fleet, at(self.second), &[])) {
                self.commit(&command);
            }
            let run = super::run(&self.fleet).clone();
            for (step, direction, intent) in run.open_intents() {
                if step.action.role() == Role::Fence {
                    return self.fail(EAST);
                }
                let outcome = super::outcome(crate::state::run::OutcomeResult::Done);
                let (run, step) = (run.id.clone(), step.id.clone());
                self.commit(&Command::CloseIntent { run, step, direction, seq: intent.seq, outcome });
            }
        }
        panic!("the fence never began");
    }
}

#[test]
fn if_every_region_is_down_people_are_paged_once_in_every_mode_and_the_alert_resolves() {
    for mode in MODES {
        let mut world = World::new(mode);
        world.fail(EAST);
        world.fail(WEST);
        world.pass(SUSTAINED - 1);
        assert_eq!(world.pages(), [""; 0], "{mode:?}");
        world.pass(6);
        assert_eq!(world.pages(), ["maip is FAILING in us-east-1"], "{mode:?}");
        let item = world.item(Kind::Outage).expect("it needs a person");
        assert!(item.text.contains("connection refused") && item.text.contains("No other region"), "{}", item.text);
        assert!(item.remedies.iter().all(|remedy| !remedy.command.contains("failover")), "{item:?}");
        (world.monitor, world.probes.led_since) = (Monitor::default(), world.second);
        world.pass(100);
        assert_eq!(world.pages().len(), 1, "a new leader pages nobody again");
        assert!(world.maip().has_outage() && world.maip().current_run.is_none());
        world.probes.failing.clear();
        world.pass(70);
        assert!(!world.maip().has_outage() && world.pager.iter().any(|alert| alert.closes), "{:?}", world.pager);
    }
}

#[test]
fn a_dead_active_region_pages_in_time_whatever_the_mode_and_the_rules() {
    for (mode, frozen) in MODES.into_iter().flat_map(|mode| [(mode, false), (mode, true)]) {
        let mut world = World::new(mode);
        if frozen {
            world.freeze();
        }
        world.fail(EAST);
        world.pass(BOUND);
        assert_eq!(world.pages().len(), 1, "{mode:?}, frozen: {frozen}: {:?}", world.pager);
    }
}

#[test]
fn an_automatic_failover_is_a_page() {
    let mut world = World::new(AutomaticMode::Full);
    world.fail(EAST);
    world.pass(BOUND);
    world.finish_runs();
    world.pass(100);
    assert_eq!(world.pages(), ["maip is being moved to us-west-2"]);
}

#[test]
fn a_short_failure_and_a_failing_standby_page_nobody_but_a_region_that_mostly_fails_does() {
    let mut world = World::new(AutomaticMode::Off);
    world.fail(WEST);
    world.pass(100);
    let mut flap = |failing, passing| {
        for _ in 0..5 {
            world.probes.failing.clear();
            world.pass(passing);
            world.fail(EAST);
            world.pass(failing);
        }
        world.pages().len()
    };
    assert_eq!((flap(5, 20), flap(8, 2)), (0, 1));
}

#[test]
fn failing_requests_page_although_every_probe_passes() {
    let mut world = World::new(AutomaticMode::Full);
    let alarms = [(region(EAST), crate::manifest::Alarm { alarm: "errors".to_owned(), published_in: None })].into();
    let errors = Check { probe: crate::manifest::Probe::Alarm { alarms }, critical: false, ..check("errors") };
    world.maip().manifest.checks.push(errors);
    world.probes.only = Some("errors");
    world.fail(EAST);
    world.pass(BOUND);
    assert_eq!(world.pages(), ["maip is FAILING in us-east-1"]);
}

#[test]
fn missing_health_data_pages_and_resolves_no_outage() {
    for silent in [true, false] {
        let mut world = World::new(AutomaticMode::Full);
        (world.probes.silent, world.probes.unknown) = (silent.then_some(world.second), !silent);
        world.pass(BOUND);
        assert_eq!(world.pages(), ["maip: no health data for us-east-1"], "silent: {silent}");
        world.probes = Probes::default();
        world.fail(EAST);
        world.fail(WEST);
        world.pass(BOUND);
        assert!(world.item(Kind::Unobserved).is_none());
        world.probes.silent = Some(world.second);
        world.pass(100);
        assert!(world.item(Kind::Outage).is_some(), "nobody has seen it end");
    }
}

#[test]
fn a_dead_region_with_a_share_pages_with_the_command_that_takes_it_back() {
    for mode in [AutomaticMode::Off, AutomaticMode::Notify, AutomaticMode::Fence] {
        let mut world = World::new(mode);
        world.maip().shares = Shares::split(WEST, 50, EAST);
        world.fail(WEST);
        world.pass(BOUND);
        assert_eq!(world.pages(), ["maip is FAILING in us-west-2"], "{mode:?}");
        assert!(world.pager[0].message.contains("\n  meshctl traffic shift maip us-east-1=100"), "{:?}", world.pager);
        assert!(world.maip().current_run.is_none());
    }
}

#[test]
fn with_full_the_share_of_a_dead_region_goes_back_unless_a_person_objects() {
    let failed = |frozen| {
        let mut world = World::new(AutomaticMode::Full);
        if frozen {
            world.freeze();
        }
        world.maip().shares = Shares::split(WEST, 50, EAST);
        world.fail(WEST);
        world.pass(BOUND);
        world
    };
    let mut world = failed(false);
    assert!(world.pages().contains(&"maip: traffic is being moved back to us-east-1"), "{:?}", world.pager);
    world.finish_runs();
    world.pass(1);
    assert!(world.maip().shares.is_empty() && !world.maip().has_outage());

    assert!(failed(true).maip().current_run.is_none(), "it is frozen");
    let mut world = failed(false);
    let run = world.maip().current_run.clone().expect("the shift");
    world.commit(&Command::Abort { run, by: "ann".to_owned(), reason: "a false alarm".to_owned() });
    world.finish_runs();
    world.pass(100);
    assert!(world.maip().current_run.is_none() && world.maip().has_outage());
}

#[test]
fn the_gap_of_a_switchover_pages_only_if_it_is_paused_or_exceeds_the_rto() {
    let mut world = World::with_database(AutomaticMode::Off);
    world.fence_for_switchover();
    world.pass(100);
    assert_eq!(world.pages(), [""; 0]);
    let rto = world.maip().manifest.objectives.rto.as_secs();
    world.pass(rto);
    assert_eq!(world.pages(), ["maip is FAILING in us-east-1"]);

    let mut world = World::with_database(AutomaticMode::Off);
    world.fence_for_switchover();
    world.commit(&Command::Pause { run: super::run_id(), by: "ann".to_owned() });
    world.pass(BOUND);
    assert_eq!(world.pages(), ["maip is FAILING in us-east-1"]);
}

#[test]
fn a_move_that_is_stopped_after_its_fence_pages_although_the_checks_pass() {
    for is_frozen in [false, true] {
        let mut world = World::with_database(AutomaticMode::Off);
        world.fence_for_switchover();
        world.probes.failing.clear();
        world.pass(BOUND);
        assert_eq!(world.pages(), [""; 0]);
        match is_frozen {
            true => world.freeze(),
            false => world.commit(&Command::Pause { run: super::run_id(), by: "ann".to_owned() }),
        }
        world.pass(BOUND);
        assert_eq!(world.pages(), ["maip is FAILING in us-east-1"]);
    }
}

#[test]
fn a_failover_that_a_person_has_paused_does_not_hide_the_outage() {
    let mut world = World::new(AutomaticMode::Off);
    let failover = start(&world.fleet, WEST);
    world.commit(&failover);
    world.commit(&Command::Pause { run: super::run_id(), by: "ann".to_owned() });
    world.fail(EAST);
    world.pass(BOUND);
    assert_eq!(world.pages(), ["maip is FAILING in us-east-1"]);
}

#[test]
fn a_rollback_reaches_every_receiver_with_its_reason() {
    let mut world = World::new(AutomaticMode::Off);
    world.roll_out();
    world.fail(WEST);
    world.pass(2);
    world.finish_runs();
    world.pass(100);
    assert_eq!(world.pages(), ["maip: traffic is being moved back to us-east-1"]);
    assert!(world.pager[0].message.contains("api: connection refused"), "{:?}", world.pager);

    let mut world = World::new(AutomaticMode::Off);
    world.roll_out();
    world.order(Order::Abort("a release"));
    world.pass(1);
    assert!(matches!(&world.pager[..], [alert] if !alert.pages && alert.message.contains("a release")));
}

#[test]
fn a_rollback_that_is_blocked_pages_with_both_reasons_until_it_happens() {
    type Block = fn(&mut World);
    let cases: [(Block, Block, &str); 2] = [
        (|world| world.order(Order::Pause), |world| world.order(Order::Resume), "paused by ann"),
        (World::freeze, |world| world.commit(&Command::Unfreeze { service: None, by: "ann".to_owned() }), "frozen"),
    ];
    for (block, release, obstacle) in cases {
        let mut world = World::new(AutomaticMode::Off);
        world.roll_out();
        block(&mut world);
        world.fail(WEST);
        world.pass(5);
        assert_eq!(world.pages(), ["maip: a rollback is BLOCKED"]);
        let text = world.item(Kind::RollbackBlocked).expect("it needs a person").text;
        assert!(text.contains(obstacle) && text.contains("api: connection refused"), "{text}");
        release(&mut world);
        world.pass(2);
        world.finish_runs();
        world.pass(1);
        assert_eq!(world.maip().rollout.as_ref().map(|rollout| rollout.phase), Some(Phase::RolledBack));
        assert!(world.item(Kind::RollbackBlocked).is_none());
    }
}

#[test]
fn a_rollback_to_a_region_that_fails_pages_as_blocked() {
    let mut world = World::new(AutomaticMode::Off);
    world.roll_out();
    world.fail(EAST);
    world.order(Order::Abort("3 % errors"));
    world.pass(5);
    assert_eq!(world.pages(), ["maip: a rollback is BLOCKED"]);
    let text = world.item(Kind::RollbackBlocked).expect("it needs a person").text;
    assert!(text.contains("its destination us-east-1 is suspect") && text.contains("3 % errors"), "{text}");
}

#[test]
fn a_service_does_not_move_before_the_slower_checks_of_its_dependency_could_fail() {
    let mut world = World::new(AutomaticMode::Full);
    let mut db = world.maip().clone();
    db.manifest.service = service("db");
    db.manifest.checks = vec![Check { interval: Duration::from_secs(10), fail_after: 2, ..check("api") }];
    world.fleet.services.insert(service("db"), db);
    world.maip().manifest.depends_on = [service("db")].into();
    let broke = world.second;
    world.fail(EAST);
    // The checks of `db` still pass.
    let order = |second: u64| {
        let mut evidence = world.probes.evidence(&world.fleet, second);
        let passing = Probes::default().evidence(&world.fleet, second);
        evidence.sights = [evidence.of_service(&service("maip")), passing.of_service(&service("db"))].concat().into();
        let health = health::assess(&world.fleet.services[&service("maip")], &evidence);
        let rules = evaluation::judge(&world.fleet, &service("maip"), &health, &evidence).rules;
        rules.into_iter().find(|rule| rule.rule == "order").map(|rule| rule.state)
    };
    assert_eq!(order(broke + SUSTAINED), Some(RuleState::Missing));
    assert_eq!(order(broke + 40), Some(RuleState::Held), "its checks have passed throughout");
}
