use std::collections::BTreeMap;
use std::time::Duration;

use super::*;
use crate::fixtures::{self, EAST, WEST};
use crate::health::signal::Reading;
use crate::manifest::{Check, Probe, Vantage};
use crate::state::health::Quorum;

mod gray_failure;
mod noise;
mod table;

const EU: &str = "eu-central-1";
const AP: &str = "ap-south-1";
const NOW: u64 = 10_000;

/// A service in two regions with one check, and what is seen of it. Observers are named by the first letter of their
/// place: `e` east, `w` west, `x` and `y` elsewhere.
struct Scenario {
    service: Service,
    leader_since: Timestamp,
    observers: BTreeMap<AgentId, Observer>,
    observations: Vec<Observation>,
}

fn http(name: &str) -> Check {
    Check {
        name: name.to_owned(),
        probe: Probe::Http {
            urls: [EAST, WEST, EU].map(|region| (fixtures::region(region), format!("http://{region}/"))).into(),
            expect_status: 200,
            body_contains: None,
            latency_max: None,
            ca_file: None,
            host: None,
            server_name: None,
        },
        interval: Duration::from_secs(1),
        timeout: Duration::from_secs(1),
        failure_threshold: 3,
        success_threshold: 2,
        critical: true,
        observe_only: false,
        from: Vantage::Both,
    }
}

fn region_of(observer: &str) -> &'static str {
    match observer.chars().next() {
        Some('e') => EAST,
        Some('w') => WEST,
        Some('x') => EU,
        _ => AP,
    }
}

fn ago(seconds: u64) -> Timestamp {
    fixtures::at(NOW - seconds)
}

impl Scenario {
    fn new() -> Self {
        let mut service = fixtures::cluster().services.remove(&fixtures::service("shop")).expect("the fixture has it");
        service.manifest.checks = vec![http("api")];
        service.manifest.policy.sustained = Duration::from_secs(30);
        Self { service, leader_since: fixtures::at(0), observers: BTreeMap::new(), observations: Vec::new() }
    }

    /// What is seen of the east's `api`.
    fn east(script: &str) -> Self {
        Self::new().and(EAST, "api", script)
    }

    /// Words like `w1-30@2~3!`: observer, what it sees (`+` passes, `-30` has failed for 30 s, `/` fails, though it
    /// passed a moment ago, `?` cannot find out), how many seconds ago, alternations, and `!` is degraded, `z` is
    /// silent, `a` got an answer though it fails.
    fn and(mut self, target: &str, check: &str, script: &str) -> Self {
        for token in script.split_whitespace() {
            self.add_observation(target, check, token);
        }
        self
    }

    fn add_observation(&mut self, target: &str, check: &str, token: &str) {
        let (observer, rest) = token.split_at(2);
        let number = |mark: char| -> u64 {
            let digits = rest.split_once(mark).map_or("", |(_, rest)| rest);
            digits.chars().take_while(char::is_ascii_digit).collect::<String>().parse().unwrap_or(0)
        };
        let reading = match rest.chars().next() {
            Some('+') => Reading::Passing { latency: Duration::from_millis(9) },
            // The wall clock of the observer is hours off.
            Some('-' | '/') => Reading::Failing { reason: "refused".to_owned(), since: ago(900) },
            _ => Reading::Unknown { reason: "no resolver".to_owned() },
        };
        let failing = rest.starts_with('-');
        self.observations.push(Observation {
            signal: Arc::new(Signal {
                observer: fixtures::agent(observer),
                observer_region: fixtures::region(region_of(observer)),
                service: self.service.manifest.service.clone(),
                region: fixtures::region(target),
                subject: check.to_owned(),
                reading,
                at: Timestamp::default(),
                answered: rest.contains('a'),
            }),
            observed_at: ago(number('@')),
            failing_since: failing.then(|| ago(number('-'))),
            received_at: ago(number('@')),
            flaps: u32::try_from(number('~')).expect("small"),
        });
        let last_seen_at = Some(ago(if rest.contains('z') { 7 } else { 0 }));
        let degradation = rest.contains('!').then_some(Degradation::TimersLate);
        let region = fixtures::region(region_of(observer));
        self.observers.insert(fixtures::agent(observer), Observer { region, last_seen_at, degradation });
    }

    /// Registered and never seen.
    fn with_unseen(mut self, observers: &str) -> Self {
        for observer in observers.split_whitespace() {
            let observer_of =
                Observer { region: fixtures::region(region_of(observer)), last_seen_at: None, degradation: None };
            self.observers.insert(fixtures::agent(observer), observer_of);
        }
        self
    }

    fn set(mut self, change: impl FnOnce(&mut Service)) -> Self {
        change(&mut self.service);
        self
    }

    fn set_checks(self, checks: Vec<Check>) -> Self {
        self.set(|service| service.manifest.checks = checks)
    }

    fn region_health(&self) -> BTreeMap<RegionId, RegionHealth> {
        let evidence =
            Evidence::new(fixtures::at(NOW), self.leader_since, self.observers.clone(), self.observations.clone());
        let region_health = assess(&self.service, &evidence);
        for (region, health) in &region_health {
            let status = assess_status(&self.service, region, &evidence);
            let expected = (health.health, health.pattern);
            assert!(
                status.is_none_or(|status| status == expected),
                "a glance at {region} sees {status:?}: {expected:?}"
            );
        }
        region_health
    }

    fn health_of(&self, region: &str) -> RegionHealth {
        self.region_health().remove(&fixtures::region(region)).expect("every region of the service is assessed")
    }

    /// `down outage`.
    fn summary(&self, region: &str) -> String {
        let health = self.health_of(region);
        format!("{} {}", health.health.name(), health.pattern.name())
    }
}
