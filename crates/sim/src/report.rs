//! Figures, as one JSON object a line.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::noise::Noise;
use crate::plant::{Bug, detectable_bugs};
use crate::planted;
use crate::swarm::TestCase;
use crate::{Micros, SECOND};

const YEAR: Micros = 365 * 24 * 3600 * SECOND;
/// The maximum number of violations that are reported.
const REPORTED_MAX: usize = 1_000;
/// A long run reports its progress at this interval, in seeds.
const REPORT_EVERY: u64 = 5_000;

/// Situations in which an invariant could break. A run that reaches none of them does not test it.
pub const SOMETIMES: [&str; 12] = [
    "the active region was suspect",
    "the active region was down",
    "an old leader proposed",
    "refused at commit",
    "a promotion was called",
    "a region was proven fenced",
    "an intent was closed as unknown",
    "applied, and the reply was lost",
    "people moved a service",
    "a halt was acknowledged",
    "a disk was lost",
    "a node without a disk was taken up again",
];

/// The same, of long-term lifecycle activity.
pub const LIFECYCLE_SOMETIMES: [&str; 12] = [
    "an agent was retired",
    "an agent was refused",
    "a second process was refused",
    "a promise at an unreported generation was refused",
    "an old plan was refused",
    "the length of the lease was changed",
    "a denied certificate was refused",
    "the certificate of an agent was denied during a run",
    "a mesh was restored",
    "a person declared the writer",
    "a viewer drafted a manifest",
    "a service was switched over",
];

pub fn false_failovers(noise: &Noise, elapsed: Duration) -> Value {
    json!({
        "bench": "false_failovers",
        "preset": noise.preset.name(),
        "value": noise.failovers,
        "unit": "failovers",
        "alerts": noise.episodes,
        "kinds": noise.by_kind,
        "worlds": noise.worlds,
        "evaluations": noise.evaluations,
        "judged_suspect": noise.suspected,
        "violations": noise.violations.len(),
        "simulated_hours": noise.simulated / SECOND / 3600,
        "seconds": elapsed.as_secs(),
    })
}

/// What came of many seeds.
#[derive(Debug, Default)]
pub struct Swarm {
    /// With long-term lifecycle activity.
    pub lifecycle: bool,
    pub seeds: u64,
    pub violating: Vec<(u64, &'static str, String)>,
    /// Seeds in which a fault that was planned never fired.
    pub unknown: u64,
    /// Seeds in which a fault of this kind never did.
    pub unknown_for: BTreeMap<&'static str, u64>,
    pub simulated: Micros,
    pub events: u64,
    pub probes: u64,
    /// Seeds by their number of regions.
    pub by_regions: BTreeMap<usize, u64>,
    /// Faults that fired, and that were planned, by kind.
    pub faults: BTreeMap<&'static str, u64>,
    pub planned: BTreeMap<&'static str, u64>,
    pub decisions: BTreeMap<String, u64>,
    pub sometimes: BTreeMap<&'static str, u64>,
    /// What became of the runs of the last seed.
    pub report: Vec<String>,
    pub promotions: u64,
    pub lease_extensions: u64,
}

impl Swarm {
    /// Plays `seeds` seeds from `from` on. The result does not depend on the number of threads.
    pub fn simulate_seeds(from: u64, seeds: u64, minutes: u64, lifecycle: bool, threads: usize) -> Self {
        let (next, started_at) = (AtomicU64::new(from), Instant::now());
        let worker = || {
            let mut swarm = Self { lifecycle, ..Self::default() };
            loop {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= from + seeds {
                    return swarm;
                }
                swarm.simulate(seed, minutes, None);
                if let Some((seed, rule, text)) = swarm.violating.last().filter(|(last, _, _)| *last == seed) {
                    eprintln!("seed {seed}: {rule}: {text}");
                }
                let completed = seed - from + 1;
                if completed.is_multiple_of(REPORT_EVERY) {
                    eprintln!("{completed} seeds of {seeds} in {:.0?}", started_at.elapsed());
                }
            }
        };
        let mut total = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..threads.max(1)).map(|_| scope.spawn(worker)).collect();
            threads.into_iter().fold(Self { lifecycle, ..Self::default() }, |mut total, thread| {
                total.add(thread.join().expect("the panicking thread has printed its error"));
                total
            })
        });
        total.violating.sort();
        total.violating.truncate(REPORTED_MAX);
        total
    }

    fn add(&mut self, other: Self) {
        self.seeds += other.seeds;
        self.violating.extend(other.violating);
        self.unknown += other.unknown;
        self.simulated += other.simulated;
        self.events += other.events;
        self.probes += other.probes;
        self.promotions += other.promotions;
        self.lease_extensions += other.lease_extensions;
        for (ours, theirs) in [
            (&mut self.faults, other.faults),
            (&mut self.planned, other.planned),
            (&mut self.unknown_for, other.unknown_for),
            (&mut self.sometimes, other.sometimes),
        ] {
            theirs.into_iter().for_each(|(kind, count)| *ours.entry(kind).or_default() += count);
        }
        other.by_regions.into_iter().for_each(|(regions, count)| *self.by_regions.entry(regions).or_default() += count);
        other.decisions.into_iter().for_each(|(kind, count)| *self.decisions.entry(kind).or_default() += count);
    }

    /// Plays one seed; its trace.
    pub fn simulate(&mut self, seed: u64, minutes: u64, planted_bug: Option<Bug>) -> String {
        let case = TestCase::from_seed(seed, minutes, self.lifecycle, planted_bug);
        let mut world = case.simulate(planted_bug);
        self.seeds += 1;
        self.simulated += world.config.duration;
        self.events += world.counts.events;
        self.probes += world.counts.probes;
        self.promotions += world.counts.promotions;
        self.lease_extensions += world.counts.lease_extensions;
        let unfired: BTreeSet<&'static str> = world.unfired().collect();
        self.unknown += u64::from(!unfired.is_empty());
        for kind in unfired {
            *self.unknown_for.entry(kind).or_default() += 1;
        }
        *self.by_regions.entry(world.config.regions).or_default() += 1;
        for planned in &world.faults {
            *self.planned.entry(planned.fault.kind()).or_default() += 1;
        }
        for (kind, count) in &world.counts.faults {
            *self.faults.entry(kind).or_default() += count;
        }
        for (kind, count) in &world.counts.decisions {
            *self.decisions.entry(kind.clone()).or_default() += count;
        }
        for (situation, count) in &world.checker.sometimes {
            *self.sometimes.entry(situation).or_default() += count;
        }
        if let Some(first) = world.checker.violations.first() {
            self.violating.push((seed, first.rule, first.text.clone()));
        }
        if !world.checker.violations.is_empty() {
            self.report = std::mem::take(&mut world.checker.report);
        }
        world.trace.to_string()
    }

    /// What never occurred: kinds of faults that were planned, and situations.
    pub fn uncovered(&self) -> Vec<&'static str> {
        let kinds = self.planned.keys().copied().filter(|kind| !self.faults.contains_key(kind));
        let lifecycle_situations = LIFECYCLE_SOMETIMES.into_iter().filter(|_| self.lifecycle);
        let expected = SOMETIMES.into_iter().chain(lifecycle_situations);
        kinds.chain(expected.filter(|situation| !self.sometimes.contains_key(situation))).collect()
    }

    /// `pass`: no seed broke a rule, each seed's faults took effect, and every situation occurred.
    pub fn result(&self) -> &'static str {
        match (self.violating.is_empty(), self.unknown == 0 && self.uncovered().is_empty()) {
            (false, _) => "violated",
            (true, false) => "unknown",
            (true, true) => "pass",
        }
    }

    pub fn json(&self, timing: Timing, planted: &BTreeMap<String, Option<u64>>) -> Value {
        let per_seed = |total: u64| round(total as f64 / self.seeds.max(1) as f64);
        json!({
            "seeds": self.seeds,
            "violations": self.violating.len(),
            "unknown": self.unknown,
            "unknown_for": self.unknown_for,
            "health": self.result(),
            "never": self.uncovered(),
            "seeds_per_second_per_core": round(self.seeds as f64 / timing.cpu_time.as_secs_f64().max(1e-9)),
            "simulated_years": round(self.simulated as f64 / YEAR as f64),
            "by_regions": self.by_regions,
            "faults": self.faults,
            "faults_planned": self.planned,
            "faults_per_seed": per_seed(self.faults.values().sum()),
            "decisions": self.decisions,
            "decisions_per_seed": per_seed(self.decisions.values().sum()),
            "sometimes": self.sometimes,
            "events_per_seed": per_seed(self.events),
            "probes_per_seed": per_seed(self.probes),
            "threads": timing.threads,
            "seconds": round(timing.wall.as_secs_f64()),
            "planted_found": planted.values().flatten().count(),
            "planted_total": planted.len(),
            "planted": planted,
        })
    }
}

/// What it took.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    pub wall: Duration,
    /// Of all cores together.
    pub cpu_time: Duration,
    pub threads: usize,
}

/// How many seeds it takes until each planted bug is found.
pub fn planted(seeds_max: u64, minutes: u64) -> BTreeMap<String, Option<u64>> {
    detectable_bugs()
        .map(|bug| (format!("{bug:?}"), planted::find(bug, seeds_max, minutes).map(|finding| finding.seed)))
        .collect()
}

fn round(value: f64) -> f64 {
    (value * 1000.0).round() / 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_that_are_unknown_are_no_pass() {
        let sometimes = SOMETIMES.into_iter().map(|situation| (situation, 1)).collect();
        let mut swarm = Swarm { seeds: 2, sometimes, ..Swarm::default() };
        assert_eq!(swarm.result(), "pass");
        swarm.lifecycle = true;
        assert_eq!(swarm.uncovered(), LIFECYCLE_SOMETIMES);
        swarm.lifecycle = false;
        swarm.unknown = 1;
        assert_eq!(swarm.result(), "unknown");
        swarm.violating.push((1, "OneWriter", String::new()));
        assert_eq!(swarm.result(), "violated");
    }
}
