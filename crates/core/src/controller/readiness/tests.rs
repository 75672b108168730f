//! When a service counts as protected, and when people are notified.

use std::sync::Arc;

use super::*;
use crate::alerts::notification::{self, Telling};
use crate::alerts::{self, Kind};
use crate::controller::evaluation::tests::stand::{NOW, Stand};
use crate::fixtures::{WEST, agent, at, fleet, region, service, view};
use crate::kinds::ResourceSpec;
use crate::kinds::rds::Rds;
use crate::manifest::Resource;
use crate::model::ids::RunId;
use crate::planner::{self, Evidence};
use crate::state::health::Verdict;
use crate::state::{Closing, Command, Fleet, Reply};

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

/// The looks of a failover to the west, each with the same answer but those whose action begins so.
fn seen(service: &Service, otherwise: &[(&str, Seen)], lags: &[LagSample]) -> Fitness {
    let plan = planner::plan_failover(service, &region(WEST), &Evidence::default()).expect("a plan");
    let answer = |step: &Step| {
        let named = otherwise.iter().find(|(action, _)| step.action.name().starts_with(action));
        named.map_or(Seen::Well, |(_, seen)| seen.clone())
    };
    let looked: Vec<(&Step, Seen)> = looks(&plan).map(|step| (step, answer(step))).collect();
    fitness(service, &region(WEST), Ok(&looked), lags, at(NOW))
}

fn maip() -> Service {
    fleet().services.remove(&service("maip")).expect("the fixture's")
}

fn cause(fitness: &Fitness) -> Option<Cause> {
    match fitness {
        Fitness::Unfit(obstacle) => Some(obstacle.cause),
        Fitness::Fit | Fitness::Unknown(_) => None,
    }
}

#[test]
fn the_looks_change_nothing_and_are_all_in_the_region_that_would_take_over() {
    let plan = planner::plan_failover(&maip(), &region(WEST), &Evidence::default()).expect("a plan");
    let names: Vec<&str> = looks(&plan).map(|step| step.action.name()).collect();
    assert_eq!(names, ["rds-check-replica", "route53-check"]);
    assert!(looks(&plan).all(|step| !step.action.mutates() && step.region.as_str() == WEST));
}

#[test]
fn a_region_is_fit_if_every_look_is_well_and_its_lag_is_known() {
    let fresh = [lag(2, NOW - 60)];
    assert_eq!(seen(&maip(), &[], &fresh), Fitness::Fit);
    assert!(matches!(seen(&maip(), &[], &[]), Fitness::Unknown(text) if text.contains("was not measured yet")));
    let old = [lag(2, NOW - 1_000)];
    assert!(matches!(seen(&maip(), &[], &old), Fitness::Unknown(text) if text.contains("last measured 16 min ago")));
}

#[test]
fn what_could_not_be_looked_at_is_unknown_and_never_fit() {
    let denied = Seen::Unknown("AccessDenied".to_owned());
    for look in ["rds", "route53"] {
        let seen = seen(&maip(), &[(look, denied.clone())], &[lag(2, NOW)]);
        assert!(matches!(&seen, Fitness::Unknown(text) if text.contains("AccessDenied")), "{look}: {seen:?}");
    }
}

#[test]
fn every_obstacle_makes_a_region_unfit_even_if_something_else_is_unknown() {
    let stops = || Seen::Stops("no".to_owned());
    let unknown = || Seen::Unknown("throttled".to_owned());
    let fresh = [lag(2, NOW)];
    assert_eq!(cause(&seen(&maip(), &[("rds", stops()), ("route53", unknown())], &fresh)), Some(Cause::Replica));
    assert_eq!(cause(&seen(&maip(), &[("route53", stops()), ("rds", unknown())], &fresh)), Some(Cause::Names));
    assert_eq!(cause(&seen(&maip(), &[("route53", unknown())], &[lag(31, NOW)])), Some(Cause::Lag));
    assert_eq!(cause(&seen(&maip(), &[], &[lag(30, NOW)])), None, "the objective itself is met");
    let mut given_up = maip();
    let run = RunId::new("maip-g1-fence").expect("a name");
    given_up.closing.insert(region(WEST), Closing { run, since: at(7), again: false });
    assert_eq!(cause(&seen(&given_up, &[("rds", stops())], &fresh)), Some(Cause::Unclosed), "the first to mend");
}

#[test]
fn a_region_that_no_plan_leads_to_protects_nobody() {
    let mut service = maip();
    service.manifest.resources.push(Resource {
        name: "second".to_owned(),
        kind: ResourceSpec::Rds(Rds { instances: BTreeMap::new(), backup_retention_days: 7 }),
    });
    let error = planner::plan_failover(&service, &region(WEST), &Evidence::default()).expect_err("no instance there");
    let seen = fitness(&service, &region(WEST), Err(&error), &[], at(NOW));
    assert_eq!(cause(&seen), Some(Cause::Manifest));
}

#[test]
fn one_fit_region_protects_and_an_unknown_one_is_no_proof_of_the_contrary() {
    let unfit = || Fitness::Unfit(Obstacle { cause: Cause::Replica, text: "none".to_owned() });
    let of = |fitness: &[Fitness]| {
        let regions = ["a", "b", "c"].into_iter().map(region);
        conclude(&maip(), regions.zip(fitness.iter().cloned()).collect())
    };
    assert_eq!(of(&[unfit(), Fitness::Fit]), Some(Protection::Protected { by: region("b") }));
    assert!(matches!(of(&[unfit(), Fitness::Unknown("x".to_owned())]), Some(Protection::Unknown { .. })));
    assert!(matches!(of(&[unfit(), unfit()]), Some(Protection::Unprotected { text, .. }) if text == "none; none"));
    assert_eq!(of(&[]), None);
}

/// What a leader sees in one round after the other, and commits.
struct Rounds {
    fleet: Fleet,
    watch: Option<Watch>,
    round: u64,
}

fn bad(cause: Cause) -> Protection {
    Protection::Unprotected { to: region(WEST), cause, text: "maip-prod-postgres-replica is no replica".to_owned() }
}

fn good() -> Protection {
    Protection::Protected { by: region(WEST) }
}

fn unknown() -> Protection {
    Protection::Unknown { text: "throttled".to_owned() }
}

impl Rounds {
    fn new() -> Self {
        Self { fleet: fleet(), watch: None, round: 0 }
    }

    fn now(&self) -> Timestamp {
        at(self.round * ROUND)
    }

    /// Whether the round was worth an entry of the log.
    fn see(&mut self, protection: Protection) -> bool {
        self.round += 1;
        let watch = Watch::after(self.watch.as_ref(), protection, self.now());
        let command = due(&self.fleet, &service("maip"), &watch);
        self.watch = Some(watch);
        if let Some(command) = &command {
            let reply = self.fleet.apply(self.now(), command).reply;
            assert!(!matches!(reply, Reply::Refused(_)), "{command:?}: {reply:?}");
            let again = self.fleet.clone().apply(self.now(), command).reply;
            assert!(matches!(again, Reply::Refused(_)), "another leader notes it only once: {command:?}");
        }
        command.is_some()
    }

    /// Asks agents to publish what is due, and has them do it.
    fn notified(&mut self) -> Vec<Kind> {
        let now = self.now();
        let mut kinds = Vec::new();
        for ask in notification::due(&self.fleet, &view(&self.fleet, now, &[])) {
            let Command::AskNotice { kind, .. } = &ask else { panic!("{ask:?}") };
            kinds.push(*kind);
            self.fleet.apply(now, &ask);
        }
        for (agent, job) in notification::jobs(&self.fleet, now) {
            let outcome = Telling::Published { agent, topic: "alerts".to_owned(), rejected: Vec::new() };
            self.fleet.apply(now, &Command::CloseNotice { service: job.service, seq: job.token.intent, outcome });
        }
        kinds
    }

    fn items(&self) -> Vec<alerts::Item> {
        alerts::items(&self.fleet, self.now())
    }
}

#[test]
fn a_single_bad_look_is_no_alarm_and_two_are_one() {
    let mut rounds = Rounds::new();
    assert!(!rounds.see(bad(Cause::Replica)) && !rounds.see(good()) && !rounds.see(bad(Cause::Replica)));
    assert_eq!((rounds.items(), rounds.notified()), (Vec::new(), Vec::new()));
    assert!(rounds.see(bad(Cause::Replica)));
    let [item] = <[_; 1]>::try_from(rounds.items()).expect("one thing needs a person");
    assert_eq!((item.kind, item.since), (Kind::Unprotected, at(3 * ROUND)), "since the first of the two looks");
    assert!(item.text.starts_with("NOT PROTECTED since 1970-01-01 00:15:00Z: "), "{}", item.text);
    assert_eq!(item.remedies[0].command, "meshctl service reprotect maip");
    assert_eq!(rounds.notified(), [Kind::Unprotected]);
    for _ in 0..20 {
        assert!(!rounds.see(bad(Cause::Replica)), "nothing changes, and nothing is committed");
    }
    assert_eq!(rounds.notified(), []);
}

#[test]
fn what_is_unknown_neither_alarms_nor_ends_an_alarm() {
    let mut rounds = Rounds::new();
    for _ in 0..9 {
        assert!(!rounds.see(unknown()));
    }
    assert!(!rounds.see(bad(Cause::Lag)) && !rounds.see(unknown()));
    assert!(rounds.see(bad(Cause::Lag)), "no look between the two found it protected");
    assert!(!rounds.see(unknown()));
    assert_eq!(rounds.items().len(), 1);
}

#[test]
fn whoever_was_notified_is_notified_of_the_end_and_nobody_else() {
    let mut rounds = Rounds::new();
    assert!(!rounds.see(bad(Cause::Replica)) && rounds.see(bad(Cause::Replica)));
    assert_eq!(rounds.notified(), [Kind::Unprotected]);
    assert!(rounds.see(good()) && !rounds.see(good()));
    assert_eq!(rounds.items(), []);
    assert_eq!(rounds.notified(), [Kind::ProtectedAgain]);
    let text = &rounds.fleet.services[&service("maip")].episodes[&Kind::ProtectedAgain].text;
    assert!(text.ends_with("None could for 10 min."), "{text}");
    // Mended before anybody could be notified of it.
    assert!(!rounds.see(bad(Cause::Replica)) && rounds.see(bad(Cause::Replica)) && rounds.see(good()));
    assert_eq!(rounds.notified(), []);
}

#[test]
fn a_new_leader_keeps_the_time_and_notifies_nobody_again() {
    let mut rounds = Rounds::new();
    assert!(!rounds.see(bad(Cause::Replica)) && rounds.see(bad(Cause::Replica)));
    assert_eq!(rounds.notified(), [Kind::Unprotected]);
    rounds.watch = None;
    for _ in 0..5 {
        assert!(!rounds.see(bad(Cause::Replica)));
    }
    assert_eq!((rounds.notified(), rounds.items()[0].since), (Vec::new(), at(ROUND)));
    rounds.watch = None;
    assert!(rounds.see(good()), "one look is enough to end it");
}

#[test]
fn another_reason_is_shown_once_it_lasts_and_notifies_nobody() {
    let mut rounds = Rounds::new();
    assert!(!rounds.see(bad(Cause::Replica)) && rounds.see(bad(Cause::Replica)));
    rounds.notified();
    assert!(!rounds.see(bad(Cause::Lag)) && rounds.see(bad(Cause::Lag)));
    assert_eq!(rounds.items()[0].remedies[0].command, "meshctl doctor maip");
    assert_eq!((rounds.notified(), rounds.items()[0].since), (Vec::new(), at(ROUND)));
}

#[test]
fn a_service_that_is_unprotected_for_longer_than_its_manifest_allows_notifies_a_second_time() {
    let mut rounds = Rounds::new();
    let of = rounds.fleet.services.get_mut(&service("maip")).expect("the fixture's");
    of.manifest.objectives.protected_again = Some(Duration::from_secs(4 * ROUND));
    assert!(!rounds.see(bad(Cause::Replica)) && rounds.see(bad(Cause::Replica)));
    assert_eq!(rounds.notified(), [Kind::Unprotected]);
    assert!(!rounds.see(bad(Cause::Replica)) && !rounds.see(bad(Cause::Replica)));
    assert!(rounds.see(bad(Cause::Replica)), "four rounds after the first bad look");
    assert_eq!(rounds.notified(), [Kind::Overdue]);
    let [item] = <[_; 1]>::try_from(rounds.items()).expect("it is said once");
    assert_eq!(item.kind, Kind::Overdue);
    assert!(item.text.contains("NOT PROTECTED since 1970-01-01 00:05:00Z") && item.text.contains("protected-again"));
    assert!(!rounds.see(bad(Cause::Replica)));
    assert!(rounds.see(good()));
    assert_eq!((rounds.items(), rounds.notified()), (Vec::new(), vec![Kind::ProtectedAgain]));
}

#[test]
fn a_service_that_moves_or_is_only_observed_is_not_noted() {
    let mut rounds = Rounds::new();
    assert!(!rounds.see(bad(Cause::Replica)) && rounds.see(bad(Cause::Replica)));
    let armed = |armed| Command::SetArmed { service: service("maip"), armed, writer: None, by: "ann".to_owned() };
    rounds.fleet.apply(rounds.now(), &armed(false));
    assert_eq!(rounds.items(), [], "nobody can start a failover of it");
    assert!(!rounds.see(bad(Cause::Replica)) && !rounds.see(bad(Cause::Replica)));
    let mut moving = Stand::outage();
    for start in moving.starts() {
        moving.fleet.apply(at(NOW), &start);
    }
    let watch = Watch::after(None, bad(Cause::Replica), at(NOW));
    let watch = Watch::after(Some(&watch), bad(Cause::Replica), at(NOW + 1));
    assert_eq!(due(&moving.fleet, &service("maip"), &watch), None);
    assert_ne!(moving.fleet.services[&service("maip")].current_run, None);
}

#[test]
fn a_standby_that_is_down_and_cannot_be_looked_at_protects_nothing() {
    let (fleet, west) = (fleet(), region(WEST));
    let maip = &fleet.services[&service("maip")];
    let found =
        |fitness: Fitness, verdict| conclude(maip, [(west.clone(), fitness.with_verdict(&west, verdict))].into());
    let unknown = || Fitness::Unknown("no agent".to_owned());
    let lost = found(unknown(), Some(Verdict::Down));
    assert!(
        matches!(&lost, Some(Protection::Unprotected { text, .. }) if text.contains("us-west-2 is DOWN")),
        "{lost:?}"
    );
    for verdict in [None, Some(Verdict::Suspect), Some(Verdict::Unknown)] {
        assert!(matches!(found(unknown(), verdict), Some(Protection::Unknown { .. })), "{verdict:?}");
    }
    assert!(matches!(found(Fitness::Fit, Some(Verdict::Down)), Some(Protection::Protected { .. })), "it is idle");
}
