//! Random histories of links, observers and messages, evaluated every second. An independent oracle uses the actual
//! probe results to detect a false `down`.

use super::*;

/// Seconds of noise, and of the outage that follows.
const NOISE: u64 = 240;
const OUTAGE: u64 = 200;
const SEEDS: u64 = 60;
const OBSERVERS: [&str; 6] = ["e1", "e2", "w1", "w2", "x1", "x2"];
const SUSTAINED: u64 = 30;
/// A delayed message makes its observation appear more recent by the delay.
const DELAY_MAX: u64 = 3;
const FRESH: u64 = 4;

/// SplitMix64.
struct Rng(u64);

impl Rng {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    fn one_in(&mut self, bound: u64) -> bool {
        self.below(bound) == 0
    }
}

/// One observer: its link, its little hysteresis, and what the leader has of it.
struct SimObserver {
    id: &'static str,
    link_up: bool,
    toggles_every: u64,
    loses_one_in: u64,
    silent_until: u64,
    is_degraded: bool,
    /// Every result: second and whether it passed.
    results: Vec<(u64, bool)>,
    failing: bool,
    flaps: Vec<u64>,
    /// On their way: arrival, age when sent, duration of the streak when sent, failing, alternations.
    in_flight: Vec<(u64, u64, Option<u64>, bool, u32)>,
    observation: Option<Observation>,
    last_seen_at: Option<u64>,
}

impl SimObserver {
    fn new(id: &'static str, rng: &mut Rng) -> Self {
        let toggles_every = [5, 10, 20, 43, 90, 1_000_000][usize::try_from(rng.below(6)).expect("small")];
        Self {
            id,
            link_up: true,
            toggles_every,
            loses_one_in: [2, 3, 10, 1_000_000][usize::try_from(rng.below(4)).expect("small")],
            silent_until: 0,
            is_degraded: false,
            results: Vec::new(),
            failing: false,
            flaps: Vec::new(),
            in_flight: Vec::new(),
            observation: None,
            last_seen_at: None,
        }
    }

    fn heal(&mut self) {
        (self.link_up, self.toggles_every, self.loses_one_in) = (true, 1_000_000, 1_000_000);
        (self.silent_until, self.is_degraded) = (0, false);
    }

    /// Seconds since the streak of failures began, if the last result was one.
    fn streak(&self) -> Option<u64> {
        let streak = self.results.iter().rev().take_while(|(_, passed)| !passed).map(|(second, _)| *second);
        streak.last()
    }

    fn probe(&mut self, second: u64, target_up: bool, rng: &mut Rng) {
        if rng.one_in(self.toggles_every) {
            self.link_up = !self.link_up;
        }
        let passed = target_up && self.link_up && !rng.one_in(self.loses_one_in);
        let begins = !passed && self.results.last().is_none_or(|(_, passed)| *passed);
        self.results.push((second, passed));
        let last = |count: usize, expected: bool| {
            self.results.len() >= count && self.results.iter().rev().take(count).all(|(_, passed)| *passed == expected)
        };
        let (fails, passes) = (last(3, false), last(2, true));
        if (fails && !self.failing) || (begins && self.failing) {
            self.flaps.push(second);
        }
        self.failing = fails || (self.failing && !passes);
        self.flaps.retain(|at| second - at < 240);
    }

    fn send(&mut self, second: u64, rng: &mut Rng) {
        let Some((answered, _)) = self.results.last() else { return };
        let arrives = second + rng.below(DELAY_MAX + 1);
        let failing_for = self.streak().map(|since| second - since);
        let flaps = u32::try_from(self.flaps.len()).expect("few");
        self.in_flight.push((arrives, second - answered, failing_for, self.failing, flaps));
        // Sent again, and overtaken.
        if rng.one_in(10) {
            self.in_flight.extend(self.in_flight.last().copied());
        }
    }

    fn deliver(&mut self, second: u64) {
        let arrived: Vec<_> = self.in_flight.iter().copied().filter(|in_flight| in_flight.0 == second).collect();
        self.in_flight.retain(|in_flight| in_flight.0 > second);
        for (_, age, failing_for, failing, flaps) in arrived {
            let since = fixtures::at(7);
            let reading = if failing {
                Reading::Failing { reason: "refused".to_owned(), since }
            } else {
                Reading::Passing { latency: Duration::ZERO }
            };
            self.last_seen_at = Some(second);
            self.observation = Some(Observation {
                signal: Arc::new(Signal {
                    observer: fixtures::agent(self.id),
                    observer_region: fixtures::region(region_of(self.id)),
                    service: fixtures::service("shop"),
                    region: fixtures::region(EAST),
                    subject: "api".to_owned(),
                    reading,
                    at: Timestamp::default(),
                    answered: false,
                }),
                observed_at: fixtures::at(second - age),
                failing_since: failing_for.filter(|_| failing).map(|failing_for| fixtures::at(second - failing_for)),
                received_at: fixtures::at(second),
                flaps,
            });
        }
    }

    /// Has it really failed for all of the time, up to a moment ago?
    fn really_fails(&self, second: u64) -> bool {
        let is_recent = |(at, _): &&(u64, bool)| second <= at + DELAY_MAX + FRESH;
        (0..=DELAY_MAX + FRESH).any(|back| {
            let history = self.results.iter().rev().filter(|(at, _)| at + back <= second);
            let last = history.clone().next().filter(is_recent);
            let first = history.take_while(|(_, passed)| !passed).last();
            matches!((first, last), (Some((first, _)), Some((last, _))) if last - first >= SUSTAINED)
        })
    }
}

struct Simulation {
    rng: Rng,
    agents: Vec<SimObserver>,
    service: Service,
    /// The region as reported to the detector; the oracle uses the real one.
    region_of: fn(&str) -> &'static str,
}

/// The times of false `down` results, and whether the region was down at the end.
struct SimResult {
    false_positives: Vec<u64>,
    detected: bool,
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let mut rng = Rng(seed);
        let agents = OBSERVERS.iter().map(|id| SimObserver::new(id, &mut rng)).collect();
        Self { rng, agents, service: Scenario::new().service, region_of }
    }

    fn run(mut self) -> SimResult {
        let mut result = SimResult { false_positives: Vec::new(), detected: false };
        for second in 20..NOISE + OUTAGE {
            if second == NOISE {
                self.agents.iter_mut().for_each(SimObserver::heal);
            }
            self.step(second, second < NOISE);
            let down = self.is_down(second);
            if down && !self.is_really_down(second) {
                result.false_positives.push(second);
            }
            result.detected = down;
        }
        result
    }

    fn step(&mut self, second: u64, noise: bool) {
        for agent in &mut self.agents {
            // Its region is lost with it.
            if !noise && region_of(agent.id) == EAST {
                agent.deliver(second);
                continue;
            }
            if noise && self.rng.one_in(60) {
                agent.silent_until = second + self.rng.below(40);
            }
            if noise && self.rng.one_in(50) {
                agent.is_degraded = !agent.is_degraded;
            }
            agent.probe(second, noise, &mut self.rng);
            if second >= agent.silent_until {
                agent.send(second, &mut self.rng);
            }
            agent.deliver(second);
        }
    }

    fn is_down(&self, second: u64) -> bool {
        let observers = self.agents.iter().map(|agent| {
            let observer = Observer {
                region: fixtures::region((self.region_of)(agent.id)),
                last_seen_at: agent.last_seen_at.map(fixtures::at),
                degradation: agent.is_degraded.then_some(Degradation::TimersLate),
            };
            (fixtures::agent(agent.id), observer)
        });
        let observations = self.agents.iter().filter_map(|agent| agent.observation.clone()).collect::<Vec<_>>();
        let evidence =
            Evidence::new(fixtures::at(second), fixtures::at(0), observers.collect::<BTreeMap<_, _>>(), observations);
        assess(&self.service, &evidence)[&fixtures::region(EAST)].health == HealthStatus::Down
    }

    /// Whether a majority of observers, in two regions, had only failures for the whole period.
    fn is_really_down(&self, second: u64) -> bool {
        let votes = || self.agents.iter().filter(|agent| region_of(agent.id) != EAST && !agent.is_degraded);
        let failing: Vec<&SimObserver> = votes().filter(|agent| agent.really_fails(second)).collect();
        let voters =
            votes().filter(|agent| agent.last_seen_at.is_some_and(|last_seen| last_seen + 6 >= second)).filter(|it| {
                it.observation.as_ref().is_some_and(|observation| {
                    observation.observed_at.plus(Duration::from_secs(FRESH)) >= fixtures::at(second)
                })
            });
        let voters = voters.count();
        let regions: std::collections::BTreeSet<&str> = failing.iter().map(|agent| region_of(agent.id)).collect();
        regions.len() >= 2 && failing.len() * 2 > voters
    }
}

#[test]
fn random_histories_give_no_down_without_a_quorum_for_the_whole_time() {
    for seed in 0..SEEDS {
        let result = Simulation::new(seed).run();
        assert!(result.false_positives.is_empty(), "seed {seed}: down at {:?}", result.false_positives);
    }
}

#[test]
fn noise_hides_no_outage_for_ever() {
    for seed in 0..SEEDS {
        assert!(Simulation::new(seed).run().detected, "seed {seed}: {OUTAGE} s of outage after {NOISE} s of noise");
    }
}

#[test]
fn the_oracle_catches_a_detector_that_does_not_wait() {
    let caught = (0..SEEDS).any(|seed| {
        let mut simulation = Simulation::new(seed);
        simulation.service.manifest.policy.sustained = Duration::from_secs(SUSTAINED / 3);
        !simulation.run().false_positives.is_empty()
    });
    assert!(caught);
}

#[test]
fn the_oracle_catches_a_detector_that_takes_every_observer_for_a_region() {
    let regions: fn(&str) -> &'static str = |observer| match observer {
        "e1" | "e2" => EAST,
        "w1" => WEST,
        "w2" => AP,
        _ => EU,
    };
    let caught = (0..SEEDS).any(|seed| {
        let mut simulation = Simulation::new(seed);
        simulation.region_of = regions;
        // Only the west sees it fail.
        for agent in simulation.agents.iter_mut().filter(|agent| region_of(agent.id) == EU) {
            agent.silent_until = u64::MAX;
        }
        for agent in simulation.agents.iter_mut().filter(|agent| region_of(agent.id) == WEST) {
            (agent.toggles_every, agent.loses_one_in, agent.link_up) = (1_000_000, 1_000_000, false);
        }
        !simulation.run().false_positives.is_empty()
    });
    assert!(caught);
}

/// A link that is up and down for so long each: half of the period.
fn flapping(half: u64, seed: u64) -> Vec<u64> {
    let mut simulation = Simulation::new(seed);
    simulation.agents.iter_mut().for_each(SimObserver::heal);
    let mut down = Vec::new();
    for second in 20..600 {
        let up = (second / half).is_multiple_of(2);
        for agent in &mut simulation.agents {
            agent.probe(second, up, &mut simulation.rng);
            // The region's own observations do not keep it healthy.
            if region_of(agent.id) != EAST {
                agent.send(second, &mut simulation.rng);
            }
            agent.deliver(second);
        }
        if simulation.is_down(second) {
            down.push(second);
        }
    }
    down
}

#[test]
fn flapping_that_never_lasts_for_the_whole_time_is_never_down() {
    for half in [1, 2, 5, 10, 21, 29] {
        for seed in 0..4 {
            assert!(flapping(half, seed).is_empty(), "{half} s up, {half} s down, seed {seed}");
        }
    }
}

#[test]
fn flapping_that_lasts_longer_is_down_once_at_most_before_it_is_known_to_flap() {
    // 43 s up, 43 s down: the first outage cannot be told from one that stays; the next must last twice as long.
    for seed in 0..4 {
        let down = flapping(43, seed);
        assert!(down.iter().all(|second| *second < 43 * 2 + DELAY_MAX), "seed {seed}: {down:?}");
    }
}
