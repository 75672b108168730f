//! Invariant NoSilentOutage: if clients fail where the mesh sends them, a person is paged.

use std::time::Duration;

use super::probes::{Probes, check};
use super::workflows::{self, RunControl};
use super::{all_done, assert_accepted, run_until_idle};
use crate::alerts::{self, AlertCondition, AlertKind, notification};
use crate::controller::engine;
use crate::controller::engine::procedures;
use crate::controller::evaluation::{self, RuleState};
use crate::controller::outage::OutageMonitor;
use crate::controller::rollout::{RolloutPhase, RolloutSpec, RolloutStage};
use crate::fixtures::{EAST, HASH, WEST, agent, at, cluster, region, service, start, view};
use crate::manifest::{AutomaticMode, Channel, Check, Notification, Payload, Receiver, Severity, WriterMode};
use crate::plan::shift::Shares;
use crate::plan::{Action, AlertPayload, StepRole};
use crate::state::run::RunCause;
use crate::state::{ClusterState, Command, Service};
use crate::{health, planner};

const SUSTAINED: u64 = 10;
const BOUND: u64 = SUSTAINED + 5;
const MODES: [AutomaticMode; 4] =
    [AutomaticMode::Off, AutomaticMode::Notify, AutomaticMode::Fence, AutomaticMode::Full];

struct Harness {
    cluster: ClusterState,
    monitor: OutageMonitor,
    probes: Probes,
    second: u64,
    /// What the receiver that takes only pages has received.
    pager: Vec<AlertPayload>,
}

impl Harness {
    /// A service without a database, with a witness region and a pager.
    fn new(mode: AutomaticMode) -> Self {
        let mut harness = Self::with_database(mode);
        let manifest = &mut harness.shop().manifest;
        (manifest.writer, manifest.resources) = (WriterMode::Multi, Vec::new());
        harness.shop().authority.clear();
        harness
    }

    fn with_database(mode: AutomaticMode) -> Self {
        let mut cluster = cluster();
        assert_accepted(
            &mut cluster,
            at(0),
            &Command::RegisterAgent { agent: agent("eu-a"), region: region("eu-west-1") },
        );
        let mut harness = Self {
            cluster,
            monitor: OutageMonitor::default(),
            probes: Probes::default(),
            second: 100,
            pager: Vec::new(),
        };
        let manifest = &mut harness.shop().manifest;
        let channel = Channel::Receiver(Receiver::Webhook { payload: Payload::Pagerduty, secret: "key".to_owned() });
        manifest.notifications =
            vec![Notification { name: "pager".to_owned(), severity: Severity::Page, repeat: None, channel }];
        manifest.checks = vec![check("api")];
        (manifest.policy.automatic, manifest.policy.sustained) = (mode, Duration::from_secs(SUSTAINED));
        harness.run_for(1);
        harness
    }

    fn shop(&mut self) -> &mut Service {
        self.cluster.services.get_mut(&service("shop")).expect("the fixture has it")
    }

    fn commit(&mut self, command: &Command) {
        assert_accepted(&mut self.cluster, at(self.second), command);
    }

    fn fail(&mut self, region_name: &'static str) {
        self.probes.failing.insert(region_name, self.second);
    }

    /// The leader works. No agent executes a step.
    fn run_for(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.second += 1;
            let (now, evidence) = (at(self.second), self.probes.evidence(&self.cluster, self.second));
            let health = health::assess(self.shop(), &evidence);
            let evaluation = evaluation::evaluate(&self.cluster, &service("shop"), &health, &evidence);
            let mut due = evaluation::commands(&self.cluster, &[&evaluation], &evidence, &|_| HASH);
            due.extend(procedures::due(&self.cluster, &evidence, &|_| HASH));
            due.extend(self.monitor.due(&self.cluster, &evaluation, &evidence, &|_| HASH));
            for command in due {
                self.cluster.apply(now, &command);
            }
            for assignment in notification::due(&self.cluster, &view(&self.cluster, now, &[])) {
                self.commit(&assignment);
            }
            for (agent, job) in notification::jobs(&self.cluster, now) {
                let Action::Notify { alert, .. } = job.action else { continue };
                self.pager.push(alert);
                let outcome =
                    notification::DeliveryState::Published { agent, topic: "pager".to_owned(), rejected: Vec::new() };
                self.commit(&Command::FinishNotification { service: job.service, seq: job.token.intent, outcome });
            }
        }
    }

    fn finish_runs(&mut self) {
        self.second = run_until_idle(&mut self.cluster, self.second, &[], &mut all_done);
    }

    fn pages(&self) -> Vec<&str> {
        self.pager.iter().filter(|alert| alert.pages && !alert.resolves).map(|alert| alert.subject.as_str()).collect()
    }

    fn condition(&self, kind: AlertKind) -> Option<AlertCondition> {
        alerts::conditions(&self.cluster, at(self.second)).into_iter().find(|condition| condition.kind == kind)
    }

    fn freeze(&mut self) {
        let (by, reason) = ("ann".to_owned(), "a release".to_owned());
        self.commit(&Command::Freeze { service: None, until: at(100_000), by, reason });
    }

    fn control(&mut self, control: RunControl) {
        self.commit(&control.command(&self.cluster));
    }

    /// Half of the traffic goes to the west. Its check causes a rollback.
    fn roll_out(&mut self) {
        let steps = vec![RolloutStage { percent: 50, soak: Duration::from_secs(3600) }];
        let (name, to) = ("west".to_owned(), WEST.to_owned());
        let rollback = vec!["api".to_owned()];
        self.shop().manifest.rollouts = vec![RolloutSpec { name, to, steps, gates: Vec::new(), rollback }];
        workflows::start(&mut self.cluster, self.second, workflows::rollout("west"), WEST).expect("it starts");
        self.run_for(1);
        self.finish_runs();
        self.run_for(1);
        assert_eq!(self.shop().shares, Shares::split(WEST, 50, EAST));
    }

    /// Starts a switchover, and lets it run until its fence is in progress.
    fn fence_for_switchover(&mut self) {
        let plan = Box::new(planner::plan_switchover(self.shop(), &region(WEST)).expect("a plan"));
        let (by, safety, approvals) = ("ann".to_owned(), Vec::new(), Vec::new());
        self.commit(&Command::StartRun {
            plan,
            plan_hash: HASH,
            by,
            cause: RunCause::Manual,
            loss: None,
            safety,
            approvals,
            parent: None,
        });
        for _ in 0..20 {
            for command in engine::next(&self.cluster, &view(&self.cluster, at(self.second), &[])) {
                self.commit(&command);
            }
            let run = super::run(&self.cluster).clone();
            for (step, direction, intent) in run.open_intents() {
                if step.action.role() == StepRole::Fence {
                    return self.fail(EAST);
                }
                let outcome = super::outcome(crate::state::run::OutcomeResult::Done);
                let (run, step) = (run.id.clone(), step.id.clone());
                self.commit(&Command::FinishIntent { run, step, direction, seq: intent.seq, outcome });
            }
        }
        panic!("the fence never began");
    }
}

#[test]
fn if_every_region_is_down_people_are_paged_once_in_every_mode_and_the_alert_resolves() {
    for mode in MODES {
        let mut harness = Harness::new(mode);
        harness.fail(EAST);
        harness.fail(WEST);
        harness.run_for(SUSTAINED - 1);
        assert_eq!(harness.pages(), [""; 0], "{mode:?}");
        harness.run_for(6);
        assert_eq!(harness.pages(), ["shop is FAILING in us-east-1"], "{mode:?}");
        let condition = harness.condition(AlertKind::Outage).expect("it needs a person");
        assert!(
            condition.text.contains("connection refused") && condition.text.contains("No other region"),
            "{}",
            condition.text
        );
        assert!(
            condition.remediations.iter().all(|remediation| !remediation.command.contains("failover")),
            "{condition:?}"
        );
        (harness.monitor, harness.probes.led_since) = (OutageMonitor::default(), harness.second);
        harness.run_for(100);
        assert_eq!(harness.pages().len(), 1, "a new leader pages nobody again");
        assert!(harness.shop().has_outage() && harness.shop().current_run.is_none());
        harness.probes.failing.clear();
        harness.run_for(70);
        assert!(
            !harness.shop().has_outage() && harness.pager.iter().any(|alert| alert.resolves),
            "{:?}",
            harness.pager
        );
    }
}

#[test]
fn a_dead_active_region_pages_in_time_whatever_the_mode_and_the_rules() {
    for (mode, frozen) in MODES.into_iter().flat_map(|mode| [(mode, false), (mode, true)]) {
        let mut harness = Harness::new(mode);
        if frozen {
            harness.freeze();
        }
        harness.fail(EAST);
        harness.run_for(BOUND);
        assert_eq!(harness.pages().len(), 1, "{mode:?}, frozen: {frozen}: {:?}", harness.pager);
    }
}

#[test]
fn an_automatic_failover_is_a_page() {
    let mut harness = Harness::new(AutomaticMode::Full);
    harness.fail(EAST);
    harness.run_for(BOUND);
    harness.finish_runs();
    harness.run_for(100);
    assert_eq!(harness.pages(), ["shop is being moved to us-west-2"]);
}

#[test]
fn a_short_failure_and_a_failing_standby_page_nobody_but_a_region_that_mostly_fails_does() {
    let mut harness = Harness::new(AutomaticMode::Off);
    harness.fail(WEST);
    harness.run_for(100);
    let mut flap = |failing, passing| {
        for _ in 0..5 {
            harness.probes.failing.clear();
            harness.run_for(passing);
            harness.fail(EAST);
            harness.run_for(failing);
        }
        harness.pages().len()
    };
    assert_eq!((flap(5, 20), flap(8, 2)), (0, 1));
}

#[test]
fn failing_requests_page_although_every_probe_passes() {
    let mut harness = Harness::new(AutomaticMode::Full);
    let alarms = [(region(EAST), crate::manifest::Alarm { alarm: "errors".to_owned(), published_in: None })].into();
    let errors = Check { probe: crate::manifest::Probe::Alarm { alarms }, critical: false, ..check("errors") };
    harness.shop().manifest.checks.push(errors);
    harness.probes.only = Some("errors");
    harness.fail(EAST);
    harness.run_for(BOUND);
    assert_eq!(harness.pages(), ["shop is FAILING in us-east-1"]);
}

#[test]
fn missing_health_data_pages_and_resolves_no_outage() {
    for silent in [true, false] {
        let mut harness = Harness::new(AutomaticMode::Full);
        (harness.probes.disconnected_since, harness.probes.unknown) = (silent.then_some(harness.second), !silent);
        harness.run_for(BOUND);
        assert_eq!(harness.pages(), ["shop: no health data for us-east-1"], "silent: {silent}");
        harness.probes = Probes::default();
        harness.fail(EAST);
        harness.fail(WEST);
        harness.run_for(BOUND);
        assert!(harness.condition(AlertKind::NoHealthData).is_none());
        harness.probes.disconnected_since = Some(harness.second);
        harness.run_for(100);
        assert!(harness.condition(AlertKind::Outage).is_some(), "nobody has seen it end");
    }
}

#[test]
fn a_dead_region_with_a_share_pages_with_the_command_that_takes_it_back() {
    for mode in [AutomaticMode::Off, AutomaticMode::Notify, AutomaticMode::Fence] {
        let mut harness = Harness::new(mode);
        harness.shop().shares = Shares::split(WEST, 50, EAST);
        harness.fail(WEST);
        harness.run_for(BOUND);
        assert_eq!(harness.pages(), ["shop is FAILING in us-west-2"], "{mode:?}");
        assert!(
            harness.pager[0].message.contains("\n  meshctl traffic shift shop us-east-1=100"),
            "{:?}",
            harness.pager
        );
        assert!(harness.shop().current_run.is_none());
    }
}

#[test]
fn with_full_the_share_of_a_dead_region_goes_back_unless_a_person_objects() {
    let failed = |frozen| {
        let mut harness = Harness::new(AutomaticMode::Full);
        if frozen {
            harness.freeze();
        }
        harness.shop().shares = Shares::split(WEST, 50, EAST);
        harness.fail(WEST);
        harness.run_for(BOUND);
        harness
    };
    let mut harness = failed(false);
    assert!(harness.pages().contains(&"shop: traffic is being moved back to us-east-1"), "{:?}", harness.pager);
    harness.finish_runs();
    harness.run_for(1);
    assert!(harness.shop().shares.is_empty() && !harness.shop().has_outage());

    assert!(failed(true).shop().current_run.is_none(), "it is frozen");
    let mut harness = failed(false);
    let run = harness.shop().current_run.clone().expect("the shift");
    harness.commit(&Command::Abort { run, by: "ann".to_owned(), reason: "a false alarm".to_owned() });
    harness.finish_runs();
    harness.run_for(100);
    assert!(harness.shop().current_run.is_none() && harness.shop().has_outage());
}

#[test]
fn the_gap_of_a_switchover_pages_only_if_it_is_paused_or_exceeds_the_rto() {
    let mut harness = Harness::with_database(AutomaticMode::Off);
    harness.fence_for_switchover();
    harness.run_for(100);
    assert_eq!(harness.pages(), [""; 0]);
    let rto = harness.shop().manifest.objectives.rto.as_secs();
    harness.run_for(rto);
    assert_eq!(harness.pages(), ["shop is FAILING in us-east-1"]);

    let mut harness = Harness::with_database(AutomaticMode::Off);
    harness.fence_for_switchover();
    harness.commit(&Command::Pause { run: super::run_id(), by: "ann".to_owned() });
    harness.run_for(BOUND);
    assert_eq!(harness.pages(), ["shop is FAILING in us-east-1"]);
}

#[test]
fn a_move_that_is_stopped_after_its_fence_pages_although_the_checks_pass() {
    for is_frozen in [false, true] {
        let mut harness = Harness::with_database(AutomaticMode::Off);
        harness.fence_for_switchover();
        harness.probes.failing.clear();
        harness.run_for(BOUND);
        assert_eq!(harness.pages(), [""; 0]);
        match is_frozen {
            true => harness.freeze(),
            false => harness.commit(&Command::Pause { run: super::run_id(), by: "ann".to_owned() }),
        }
        harness.run_for(BOUND);
        assert_eq!(harness.pages(), ["shop is FAILING in us-east-1"]);
    }
}

#[test]
fn a_failover_that_a_person_has_paused_does_not_hide_the_outage() {
    let mut harness = Harness::new(AutomaticMode::Off);
    let failover = start(&harness.cluster, WEST);
    harness.commit(&failover);
    harness.commit(&Command::Pause { run: super::run_id(), by: "ann".to_owned() });
    harness.fail(EAST);
    harness.run_for(BOUND);
    assert_eq!(harness.pages(), ["shop is FAILING in us-east-1"]);
}

#[test]
fn a_rollback_reaches_every_receiver_with_its_reason() {
    let mut harness = Harness::new(AutomaticMode::Off);
    harness.roll_out();
    harness.fail(WEST);
    harness.run_for(2);
    harness.finish_runs();
    harness.run_for(100);
    assert_eq!(harness.pages(), ["shop: traffic is being moved back to us-east-1"]);
    assert!(harness.pager[0].message.contains("api: connection refused"), "{:?}", harness.pager);

    let mut harness = Harness::new(AutomaticMode::Off);
    harness.roll_out();
    harness.control(RunControl::Abort("a release"));
    harness.run_for(1);
    assert!(matches!(&harness.pager[..], [alert] if !alert.pages && alert.message.contains("a release")));
}

#[test]
fn a_rollback_that_is_blocked_pages_with_both_reasons_until_it_happens() {
    type Block = fn(&mut Harness);
    let cases: [(Block, Block, &str); 2] = [
        (|harness| harness.control(RunControl::Pause), |harness| harness.control(RunControl::Resume), "paused by ann"),
        (
            Harness::freeze,
            |harness| harness.commit(&Command::Unfreeze { service: None, by: "ann".to_owned() }),
            "frozen",
        ),
    ];
    for (block, release, blocker) in cases {
        let mut harness = Harness::new(AutomaticMode::Off);
        harness.roll_out();
        block(&mut harness);
        harness.fail(WEST);
        harness.run_for(5);
        assert_eq!(harness.pages(), ["shop: a rollback is BLOCKED"]);
        let text = harness.condition(AlertKind::RollbackBlocked).expect("it needs a person").text;
        assert!(text.contains(blocker) && text.contains("api: connection refused"), "{text}");
        release(&mut harness);
        harness.run_for(2);
        harness.finish_runs();
        harness.run_for(1);
        assert_eq!(harness.shop().rollout.as_ref().map(|rollout| rollout.phase), Some(RolloutPhase::RolledBack));
        assert!(harness.condition(AlertKind::RollbackBlocked).is_none());
    }
}

#[test]
fn a_rollback_to_a_region_that_fails_pages_as_blocked() {
    let mut harness = Harness::new(AutomaticMode::Off);
    harness.roll_out();
    harness.fail(EAST);
    harness.control(RunControl::Abort("3 % errors"));
    harness.run_for(5);
    assert_eq!(harness.pages(), ["shop: a rollback is BLOCKED"]);
    let text = harness.condition(AlertKind::RollbackBlocked).expect("it needs a person").text;
    assert!(text.contains("its destination us-east-1 is suspect") && text.contains("3 % errors"), "{text}");
}

#[test]
fn a_service_does_not_move_before_the_slower_checks_of_its_dependency_could_fail() {
    let mut harness = Harness::new(AutomaticMode::Full);
    let mut db = harness.shop().clone();
    db.manifest.service = service("db");
    db.manifest.checks = vec![Check { interval: Duration::from_secs(10), failure_threshold: 2, ..check("api") }];
    harness.cluster.services.insert(service("db"), db);
    harness.shop().manifest.depends_on = [service("db")].into();
    let outage_start = harness.second;
    harness.fail(EAST);
    // The checks of `db` still pass.
    let order = |second: u64| {
        let mut evidence = harness.probes.evidence(&harness.cluster, second);
        let passing = Probes::default().evidence(&harness.cluster, second);
        evidence.observations =
            [evidence.for_service(&service("shop")), passing.for_service(&service("db"))].concat().into();
        let health = health::assess(&harness.cluster.services[&service("shop")], &evidence);
        let rules = evaluation::evaluate(&harness.cluster, &service("shop"), &health, &evidence).rules;
        rules.into_iter().find(|rule| rule.rule == "order").map(|rule| rule.state)
    };
    assert_eq!(order(outage_start + SUSTAINED), Some(RuleState::Missing));
    assert_eq!(order(outage_start + 40), Some(RuleState::Passed), "its checks have passed throughout");
}
