//! The share of a table's capacity that the copy may use. Time is counted in what a request costs at that share.

use std::collections::BTreeMap;
use std::time::Duration;

/// Capacity units: a second's, or a request's.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CapacityUnits {
    pub table: f64,
    /// Global indexes have capacity of their own. A write waits for each that it touches.
    pub indexes: BTreeMap<String, f64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// A change of the source: it must not fall behind, and waits for other changes only.
    Change,
    /// The scan uses the capacity that changes leave.
    Scan,
}

#[derive(Debug)]
pub struct CapacityBudget {
    per_second: CapacityUnits,
    /// Until then everything that was claimed uses up the share, in seconds since the start.
    reserved_until: f64,
    /// The same for changes alone.
    changes_until: f64,
}

impl CapacityBudget {
    /// `share` is a part of `capacity`: 0.25 is a quarter.
    pub fn new(capacity: &CapacityUnits, share: f64) -> Self {
        Self { per_second: share_of(capacity, share), reserved_until: 0.0, changes_until: 0.0 }
    }

    /// The table's capacity has been looked up again.
    pub fn set_capacity(&mut self, capacity: &CapacityUnits, share: f64) {
        self.per_second = share_of(capacity, share);
    }

    /// Units a second that the copy may use of the table itself.
    pub fn table_units_per_second(&self) -> f64 {
        self.per_second.table
    }

    /// Reserves a request's cost, and returns how long it must wait before it is sent. The scan cannot reserve ahead,
    /// as changes may arrive meanwhile: the error is when it may retry.
    pub fn reserve(&mut self, now: Duration, cost: &CapacityUnits, priority: Priority) -> Result<Duration, Duration> {
        let (now, seconds) = (now.as_secs_f64(), self.seconds(cost));
        let wait = |until: f64| Duration::try_from_secs_f64(until - now).unwrap_or_default();
        if priority == Priority::Scan && self.reserved_until > now {
            return Err(wait(self.reserved_until));
        }
        self.reserved_until = self.reserved_until.max(now) + seconds;
        if priority == Priority::Scan {
            return Ok(Duration::ZERO);
        }
        let starts_at = self.changes_until.max(now);
        self.changes_until = starts_at + seconds;
        Ok(wait(starts_at))
    }

    /// Corrects the estimate with the actual cost from the response. For a change, this also affects the wait of later
    /// changes.
    pub fn adjust(&mut self, estimate: &CapacityUnits, actual: &CapacityUnits, priority: Priority) {
        let excess = self.seconds(actual) - self.seconds(estimate);
        self.reserved_until += excess;
        if priority == Priority::Change {
            self.changes_until += excess;
        }
    }

    fn seconds(&self, cost: &CapacityUnits) -> f64 {
        let duration = |units: f64, per_second: f64| if per_second > 0.0 { units / per_second } else { 0.0 };
        let indexes = cost.indexes.iter().map(|(name, units)| {
            duration(*units, self.per_second.indexes.get(name).copied().unwrap_or(self.per_second.table))
        });
        indexes.fold(duration(cost.table, self.per_second.table), f64::max)
    }
}

fn share_of(capacity: &CapacityUnits, share: f64) -> CapacityUnits {
    let indexes = capacity.indexes.iter().map(|(name, units)| (name.clone(), units * share));
    CapacityUnits { table: capacity.table * share, indexes: indexes.collect() }
}

impl CapacityUnits {
    pub fn of_table(units: f64) -> Self {
        Self { table: units, indexes: BTreeMap::new() }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    const SEEDS: u64 = 200;

    fn units(table: f64) -> CapacityUnits {
        CapacityUnits::of_table(table)
    }

    /// Plays requests at their times and returns what was used, and the time of the last.
    fn simulate(seed: u64, share: f64, capacity: f64) -> (f64, f64) {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut budget = CapacityBudget::new(&units(capacity), share);
        let (mut now, mut used, mut last) = (0.0f64, 0.0, 0.0f64);
        for _ in 0..500 {
            let (estimate, actual) = (rng.random_range(1.0..30.0), rng.random_range(1.0..30.0));
            while let Err(wait) = budget.reserve(Duration::from_secs_f64(now), &units(estimate), Priority::Scan) {
                now += wait.as_secs_f64() + 1e-6;
            }
            budget.adjust(&units(estimate), &units(actual), Priority::Scan);
            (used, last) = (used + actual, now);
            if rng.random_bool(0.1) {
                now += rng.random_range(0.0..2.0);
            }
        }
        (used, last)
    }

    #[test]
    fn over_time_no_more_than_the_share_is_used() {
        for seed in 0..SEEDS {
            let (used, seconds) = simulate(seed, 0.25, 400.0);
            let one_request = 60.0;
            assert!(used <= 100.0 * seconds + one_request, "seed {seed}: {used} units in {seconds} s");
        }
    }

    #[test]
    fn changes_do_not_wait_for_the_scan_and_the_scan_waits_for_them() {
        let mut budget = CapacityBudget::new(&units(100.0), 0.1);
        let now = Duration::ZERO;
        assert_eq!(budget.reserve(now, &units(50.0), Priority::Scan), Ok(Duration::ZERO));
        assert_eq!(budget.reserve(now, &units(10.0), Priority::Change), Ok(Duration::ZERO));
        assert_eq!(budget.reserve(now, &units(10.0), Priority::Change), Ok(Duration::from_secs(1)));
        assert_eq!(budget.reserve(now, &units(10.0), Priority::Scan), Err(Duration::from_secs(7)));
        let by_index = CapacityUnits { table: 10.0, indexes: BTreeMap::from([("by-date".to_owned(), 30.0)]) };
        budget.adjust(&units(10.0), &by_index, Priority::Change);
        assert_eq!(
            budget.reserve(now, &units(10.0), Priority::Change),
            Ok(Duration::from_secs(4)),
            "an index is slower"
        );
    }

    #[test]
    fn the_slowest_index_limits_the_rate() {
        let indexes = BTreeMap::from([("by-date".to_owned(), 10.0)]);
        let mut budget = CapacityBudget::new(&CapacityUnits { table: 1000.0, indexes: indexes.clone() }, 1.0);
        let cost = CapacityUnits { table: 25.0, indexes: BTreeMap::from([("by-date".to_owned(), 25.0)]) };
        assert_eq!(budget.reserve(Duration::ZERO, &cost, Priority::Scan), Ok(Duration::ZERO));
        assert_eq!(budget.reserve(Duration::ZERO, &cost, Priority::Scan), Err(Duration::from_millis(2500)));
    }

    #[test]
    fn unused_capacity_does_not_accumulate() {
        let mut budget = CapacityBudget::new(&units(10.0), 1.0);
        assert_eq!(budget.reserve(Duration::ZERO, &units(10.0), Priority::Scan), Ok(Duration::ZERO));
        let later = Duration::from_secs(100);
        assert_eq!(budget.reserve(later, &units(10.0), Priority::Scan), Ok(Duration::ZERO));
        assert_eq!(budget.reserve(later, &units(10.0), Priority::Scan), Err(Duration::from_secs(1)));
    }
}
