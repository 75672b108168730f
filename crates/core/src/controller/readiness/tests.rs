//! When a service counts as ready, and when people are notified.

use std::sync::Arc;

use super::*;
use crate::alerts::notification::{self, DeliveryState};
use crate::alerts::{self, AlertKind};
use crate::controller::evaluation::tests::harness::{Harness, NOW};
use crate::fixtures::{WEST, agent, at, cluster, region, service, view};
use crate::kinds::ResourceSpec;
use crate::kinds::rds::Rds;
use crate::manifest::Resource;
use crate::model::ids::RunId;
use crate::planner::{self, LossEvidence};
use crate::state::health::HealthStatus;
use crate::state::{ClusterState, Command, FenceRun, Reply};

/// A round every five minutes.
const ROUND: u64 = 300;

fn lag(seconds: u64, measured: u64) -> LagSample {
    LagSample {
        resource: Arc::from("database"),
        region: region(WEST),
        lag: Duration::from_secs(seconds),
        at: at(measured),
        observer: agent("west-a"),
        signal: Arc::from("CloudWatch's ReplicaLag"),
    }
}

/// Readiness of the west. All preflight checks have the same result, except those whose action has a prefix in
/// `overrides`.
fn west_readiness(service: &Service, overrides: &[(&str, PreflightResult)], lags: &[LagSample]) -> StandbyReadiness {
    let plan = planner::plan_failover(service, &region(WEST), &LossEvidence::default()).expect("a plan");
    let result_of = |step: &Step| {
        let matching = overrides.iter().find(|(action, _)| step.action.name().starts_with(action));
        matching.map_or(PreflightResult::Passed, |(_, result)| result.clone())
    };
    let results: Vec<(&Step, PreflightResult)> = preflight_steps(&plan).map(|step| (step, result_of(step))).collect();
    standby_readiness(service, &region(WEST), Ok(&results), lags, at(NOW))
}

fn shop() -> Service {
    cluster().services.remove(&service("shop")).expect("the fixture's")
}

fn cause(readiness: &StandbyReadiness) -> Option<NotReadyCause> {
    match readiness {
        StandbyReadiness::NotReady(blocker) => Some(blocker.cause),
        StandbyReadiness::Ready | StandbyReadiness::Unknown(_) => None,
    }
}

#[test]
fn preflight_checks_change_nothing_and_run_in_the_target() {
    let plan = planner::plan_failover(&shop(), &region(WEST), &LossEvidence::default()).expect("a plan");
    let names: Vec<&str> = preflight_steps(&plan).map(|step| step.action.name()).collect();
    assert_eq!(names, ["rds-check-replica", "route53-check"]);
    assert!(preflight_steps(&plan).all(|step| !step.action.mutates() && step.region.as_str() == WEST));
}

#[test]
fn a_region_is_ready_if_every_check_passes_and_its_lag_is_known() {
    let fresh = [lag(2, NOW - 60)];
    assert_eq!(west_readiness(&shop(), &[], &fresh), StandbyReadiness::Ready);
    assert!(
        matches!(west_readiness(&shop(), &[], &[]), StandbyReadiness::Unknown(text) if text.contains("was not measured yet"))
    );
    let old = [lag(2, NOW - 1_000)];
    assert!(
        matches!(west_readiness(&shop(), &[], &old), StandbyReadiness::Unknown(text) if text.contains("last measured 16 min ago"))
    );
}

#[test]
fn no_standby_is_ready_while_agents_observe_a_second_writer() {
    let (mut shop, kind) = (shop(), AlertKind::SecondWriter);
    for (phase, is_ready) in [(DriftPhase::Blocked, false), (DriftPhase::Corrected, true)] {
        let alert = notification::Alert::new(kind, at(NOW), phase.name(), &region(WEST), "", &shop.manifest);
        shop.alerts.insert(kind, alert);
        assert_eq!(west_readiness(&shop, &[], &[lag(2, NOW)]) == StandbyReadiness::Ready, is_ready, "{phase:?}");
    }
}

#[test]
fn a_check_that_could_not_run_is_unknown_and_never_ready() {
    let denied = PreflightResult::Unknown("AccessDenied".to_owned());
    for action in ["rds", "route53"] {
        let result = west_readiness(&shop(), &[(action, denied.clone())], &[lag(2, NOW)]);
        assert!(
            matches!(&result, StandbyReadiness::Unknown(text) if text.contains("AccessDenied")),
            "{action}: {result:?}"
        );
    }
}

#[test]
fn any_blocker_outweighs_an_unknown_result() {
    let failed = || PreflightResult::Failed("no".to_owned());
    let unknown = || PreflightResult::Unknown("throttled".to_owned());
    let fresh = [lag(2, NOW)];
    assert_eq!(
        cause(&west_readiness(&shop(), &[("rds", failed()), ("route53", unknown())], &fresh)),
        Some(NotReadyCause::Replica)
    );
    assert_eq!(
        cause(&west_readiness(&shop(), &[("route53", failed()), ("rds", unknown())], &fresh)),
        Some(NotReadyCause::Dns)
    );
    assert_eq!(cause(&west_readiness(&shop(), &[("route53", unknown())], &[lag(31, NOW)])), Some(NotReadyCause::Lag));
    assert_eq!(cause(&west_readiness(&shop(), &[], &[lag(30, NOW)])), None, "the objective itself is met");
    let mut unfenced = shop();
    let run = RunId::new("shop-g1-fence").expect("a name");
    unfenced.fence_runs.insert(region(WEST), FenceRun { run, since: at(7), is_refence: false });
    assert_eq!(
        cause(&west_readiness(&unfenced, &[("rds", failed())], &fresh)),
        Some(NotReadyCause::Unfenced),
        "the first to mend"
    );
}

#[test]
fn a_region_without_a_valid_plan_is_not_ready() {
    let mut service = shop();
    service.manifest.resources.push(Resource {
        name: "second".to_owned(),
        kind: ResourceSpec::Rds(Rds { instances: BTreeMap::new(), backup_retention_days: 7 }),
    });
    let error =
        planner::plan_failover(&service, &region(WEST), &LossEvidence::default()).expect_err("no instance there");
    let result = standby_readiness(&service, &region(WEST), Err(&error), &[], at(NOW));
    assert_eq!(cause(&result), Some(NotReadyCause::Manifest));
}

#[test]
fn one_ready_region_suffices_and_an_unknown_one_proves_nothing() {
    let not_ready =
        || StandbyReadiness::NotReady(ReadinessBlocker { cause: NotReadyCause::Replica, text: "none".to_owned() });
    let combine = |readiness: &[StandbyReadiness]| {
        let regions = ["a", "b", "c"].into_iter().map(region);
        service_readiness(&shop(), regions.zip(readiness.iter().cloned()).collect())
    };
    assert_eq!(
        combine(&[not_ready(), StandbyReadiness::Ready]),
        Some(ServiceReadiness::Ready { standby: region("b") })
    );
    assert!(matches!(
        combine(&[not_ready(), StandbyReadiness::Unknown("x".to_owned())]),
        Some(ServiceReadiness::Unknown { .. })
    ));
    assert!(
        matches!(combine(&[not_ready(), not_ready()]), Some(ServiceReadiness::NotReady { text, .. }) if text == "none; none")
    );
    assert_eq!(combine(&[]), None);
}

/// What a leader sees in one round after the other, and commits.
struct CheckRounds {
    cluster: ClusterState,
    tracker: Option<ReadinessTracker>,
    round: u64,
}

fn not_ready(cause: NotReadyCause) -> ServiceReadiness {
    ServiceReadiness::NotReady { to: region(WEST), cause, text: "shop-prod-postgres-replica is no replica".to_owned() }
}

fn ready() -> ServiceReadiness {
    ServiceReadiness::Ready { standby: region(WEST) }
}

fn unknown() -> ServiceReadiness {
    ServiceReadiness::Unknown { text: "throttled".to_owned() }
}

impl CheckRounds {
    fn new() -> Self {
        Self { cluster: cluster(), tracker: None, round: 0 }
    }

    fn now(&self) -> Timestamp {
        at(self.round * ROUND)
    }

    /// Whether the round was worth an entry of the log.
    fn observe(&mut self, readiness: ServiceReadiness) -> bool {
        self.round += 1;
        let tracker = ReadinessTracker::record(self.tracker.as_ref(), readiness, self.now());
        let command = due(&self.cluster, &service("shop"), &tracker);
        self.tracker = Some(tracker);
        if let Some(command) = &command {
            let reply = self.cluster.apply(self.now(), command).reply;
            assert!(!matches!(reply, Reply::Refused(_)), "{command:?}: {reply:?}");
            let again = self.cluster.clone().apply(self.now(), command).reply;
            assert!(matches!(again, Reply::Refused(_)), "another leader notes it only once: {command:?}");
        }
        command.is_some()
    }

    /// Asks agents to publish what is due, and has them do it.
    fn notified(&mut self) -> Vec<AlertKind> {
        let now = self.now();
        let mut kinds = Vec::new();
        for command in notification::due(&self.cluster, &view(&self.cluster, now, &[])) {
            let Command::AssignNotification { kind, .. } = &command else { panic!("{command:?}") };
            kinds.push(*kind);
            self.cluster.apply(now, &command);
        }
        for (agent, job) in notification::jobs(&self.cluster, now) {
            let outcome = DeliveryState::Published { agent, topic: "alerts".to_owned(), rejected: Vec::new() };
            self.cluster
                .apply(now, &Command::FinishNotification { service: job.service, seq: job.token.intent, outcome });
        }
        kinds
    }

    fn items(&self) -> Vec<alerts::AlertCondition> {
        alerts::conditions(&self.cluster, self.now())
    }
}

#[test]
fn an_alert_needs_two_failed_checks() {
    let mut rounds = CheckRounds::new();
    assert!(
        !rounds.observe(not_ready(NotReadyCause::Replica))
            && !rounds.observe(ready())
            && !rounds.observe(not_ready(NotReadyCause::Replica))
    );
    assert_eq!((rounds.items(), rounds.notified()), (Vec::new(), Vec::new()));
    assert!(rounds.observe(not_ready(NotReadyCause::Replica)));
    let [item] = <[_; 1]>::try_from(rounds.items()).expect("one thing needs a person");
    assert_eq!((item.kind, item.since), (AlertKind::NotReady, at(3 * ROUND)), "since the first of the two looks");
    assert!(item.text.starts_with("NOT READY since 1970-01-01 00:15:00Z: "), "{}", item.text);
    assert_eq!(item.remediations[0].command, "meshctl service reprotect shop");
    assert_eq!(rounds.notified(), [AlertKind::NotReady]);
    for _ in 0..20 {
        assert!(!rounds.observe(not_ready(NotReadyCause::Replica)), "nothing changes, and nothing is committed");
    }
    assert_eq!(rounds.notified(), []);
}

#[test]
fn an_unknown_result_neither_raises_nor_resolves_an_alert() {
    let mut rounds = CheckRounds::new();
    for _ in 0..9 {
        assert!(!rounds.observe(unknown()));
    }
    assert!(!rounds.observe(not_ready(NotReadyCause::Lag)) && !rounds.observe(unknown()));
    assert!(rounds.observe(not_ready(NotReadyCause::Lag)), "no look between the two found it protected");
    assert!(!rounds.observe(unknown()));
    assert_eq!(rounds.items().len(), 1);
}

#[test]
fn whoever_was_notified_is_notified_of_the_end_and_nobody_else() {
    let mut rounds = CheckRounds::new();
    assert!(!rounds.observe(not_ready(NotReadyCause::Replica)) && rounds.observe(not_ready(NotReadyCause::Replica)));
    assert_eq!(rounds.notified(), [AlertKind::NotReady]);
    assert!(rounds.observe(ready()) && !rounds.observe(ready()));
    assert_eq!(rounds.items(), []);
    assert_eq!(rounds.notified(), [AlertKind::ReadinessRestored]);
    let text = &rounds.cluster.services[&service("shop")].alerts[&AlertKind::ReadinessRestored].text;
    assert!(text.ends_with("None could for 10 min."), "{text}");
    // Recovered before anybody could be notified of it.
    assert!(
        !rounds.observe(not_ready(NotReadyCause::Replica))
            && rounds.observe(not_ready(NotReadyCause::Replica))
            && rounds.observe(ready())
    );
    assert_eq!(rounds.notified(), []);
}

#[test]
fn a_new_leader_keeps_the_time_and_notifies_nobody_again() {
    let mut rounds = CheckRounds::new();
    assert!(!rounds.observe(not_ready(NotReadyCause::Replica)) && rounds.observe(not_ready(NotReadyCause::Replica)));
    assert_eq!(rounds.notified(), [AlertKind::NotReady]);
    rounds.tracker = None;
    for _ in 0..5 {
        assert!(!rounds.observe(not_ready(NotReadyCause::Replica)));
    }
    assert_eq!((rounds.notified(), rounds.items()[0].since), (Vec::new(), at(ROUND)));
    rounds.tracker = None;
    assert!(rounds.observe(ready()), "one look is enough to end it");
}

#[test]
fn another_reason_is_shown_once_it_lasts_and_notifies_nobody() {
    let mut rounds = CheckRounds::new();
    assert!(!rounds.observe(not_ready(NotReadyCause::Replica)) && rounds.observe(not_ready(NotReadyCause::Replica)));
    rounds.notified();
    assert!(!rounds.observe(not_ready(NotReadyCause::Lag)) && rounds.observe(not_ready(NotReadyCause::Lag)));
    assert_eq!(rounds.items()[0].remediations[0].command, "meshctl doctor shop");
    assert_eq!((rounds.notified(), rounds.items()[0].since), (Vec::new(), at(ROUND)));
}

#[test]
fn exceeding_max_time_without_standby_notifies_a_second_time() {
    let mut rounds = CheckRounds::new();
    let shop = rounds.cluster.services.get_mut(&service("shop")).expect("the fixture's");
    shop.manifest.objectives.max_time_without_standby = Some(Duration::from_secs(4 * ROUND));
    assert!(!rounds.observe(not_ready(NotReadyCause::Replica)) && rounds.observe(not_ready(NotReadyCause::Replica)));
    assert_eq!(rounds.notified(), [AlertKind::NotReady]);
    assert!(!rounds.observe(not_ready(NotReadyCause::Replica)) && !rounds.observe(not_ready(NotReadyCause::Replica)));
    assert!(rounds.observe(not_ready(NotReadyCause::Replica)), "four rounds after the first bad look");
    assert_eq!(rounds.notified(), [AlertKind::StandbyOverdue]);
    let [item] = <[_; 1]>::try_from(rounds.items()).expect("it is said once");
    assert_eq!(item.kind, AlertKind::StandbyOverdue);
    assert!(
        item.text.contains("NOT READY since 1970-01-01 00:05:00Z") && item.text.contains("max-time-without-standby")
    );
    assert!(!rounds.observe(not_ready(NotReadyCause::Replica)));
    assert!(rounds.observe(ready()));
    assert_eq!((rounds.items(), rounds.notified()), (Vec::new(), vec![AlertKind::ReadinessRestored]));
}

#[test]
fn a_moving_or_disabled_service_raises_no_alert() {
    let mut rounds = CheckRounds::new();
    assert!(!rounds.observe(not_ready(NotReadyCause::Replica)) && rounds.observe(not_ready(NotReadyCause::Replica)));
    let enabled =
        |enabled| Command::SetEnabled { service: service("shop"), enabled, writer: None, by: "ann".to_owned() };
    rounds.cluster.apply(rounds.now(), &enabled(false));
    assert_eq!(rounds.items(), [], "nobody can start a failover of it");
    assert!(!rounds.observe(not_ready(NotReadyCause::Replica)) && !rounds.observe(not_ready(NotReadyCause::Replica)));
    let mut moving = Harness::outage();
    for start in moving.starts() {
        moving.cluster.apply(at(NOW), &start);
    }
    let tracker = ReadinessTracker::record(None, not_ready(NotReadyCause::Replica), at(NOW));
    let tracker = ReadinessTracker::record(Some(&tracker), not_ready(NotReadyCause::Replica), at(NOW + 1));
    assert_eq!(due(&moving.cluster, &service("shop"), &tracker), None);
    assert_ne!(moving.cluster.services[&service("shop")].current_run, None);
}

#[test]
fn a_down_standby_that_cannot_be_checked_is_not_ready() {
    let (cluster, west) = (cluster(), region(WEST));
    let shop = &cluster.services[&service("shop")];
    let readiness_with = |readiness: StandbyReadiness, health| {
        service_readiness(shop, [(west.clone(), readiness.with_health(&west, health))].into())
    };
    let unknown = || StandbyReadiness::Unknown("no agent".to_owned());
    let lost = readiness_with(unknown(), Some(HealthStatus::Down));
    assert!(
        matches!(&lost, Some(ServiceReadiness::NotReady { text, .. }) if text.contains("us-west-2 is DOWN")),
        "{lost:?}"
    );
    for health in [None, Some(HealthStatus::Suspect), Some(HealthStatus::Unknown)] {
        assert!(matches!(readiness_with(unknown(), health), Some(ServiceReadiness::Unknown { .. })), "{health:?}");
    }
    assert!(
        matches!(
            readiness_with(StandbyReadiness::Ready, Some(HealthStatus::Down)),
            Some(ServiceReadiness::Ready { .. })
        ),
        "it is idle"
    );
}
