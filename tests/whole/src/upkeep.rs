//! What becomes of the coordinators themselves while a mesh lives. A seed has one of these at most, drawn apart from its
//! faults, so that all others are as they were.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};

use crate::faults::{Fault, Kind};
use crate::planted::Planted;

/// In so many seeds of ten nothing becomes of them.
const NOTHING_IN: u32 = 5;
const DRAWN: u64 = 0x7570_6b65_6570;
/// What a wrong clock is ahead.
pub const AHEAD_MS: i64 = 2 * 3600 * 1000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Upkeep {
    #[default]
    Nothing,
    /// An initial member restarts without its disk. Another coordinator replaces it.
    LostDisk,
    /// In every outage somebody asks to remove a coordinator that is healthy.
    WrongRemovals,
    /// The wall clock of one is hours ahead, and the others lose their power in turn, so that it leads.
    WrongClock,
    /// All get a new version, one after the other.
    Upgrade,
    /// One comes back with another state than it had.
    OtherState,
}

const ALL: [Upkeep; 5] =
    [Upkeep::LostDisk, Upkeep::WrongRemovals, Upkeep::WrongClock, Upkeep::Upgrade, Upkeep::OtherState];

/// Which one this seed has, and the faults that it brings, of `count` coordinators.
pub fn draw(seed: u64, planted: Planted, count: u64) -> (Upkeep, Vec<Fault>) {
    let mut rng = StdRng::seed_from_u64(seed ^ DRAWN);
    let drawn = if rng.random_ratio(NOTHING_IN, 10) { Upkeep::Nothing } else { ALL[rng.random_range(0..ALL.len())] };
    let upkeep = match planted {
        Planted::Nothing => drawn,
        Planted::MostClocksWrong => Upkeep::WrongClock,
        Planted::VersionMisread => Upkeep::Upgrade,
        Planted::StateUncompared => Upkeep::OtherState,
        _ => Upkeep::Nothing,
    };
    let mut order: Vec<u64> = (1..=count).collect();
    order.shuffle(&mut rng);
    let mut at = Duration::from_millis(rng.random_range(4_000..6_000));
    let mut one_by_one = |kind: Kind, ids: &[u64], rng: &mut StdRng| -> Vec<Fault> {
        let fault = |id: &u64| {
            let lasts = Duration::from_millis(rng.random_range(300..2_500));
            let fault = Fault::of(kind, at, lasts, *id);
            at += lasts + Duration::from_millis(rng.random_range(1_500..3_000));
            fault
        };
        ids.iter().map(fault).collect()
    };
    let faults = match upkeep {
        Upkeep::Nothing | Upkeep::WrongRemovals => Vec::new(),
        Upkeep::LostDisk => one_by_one(Kind::LostDisk, &[1], &mut rng),
        Upkeep::Upgrade => one_by_one(Kind::Upgrade, &order, &mut rng),
        Upkeep::WrongClock => {
            let wrong = if planted == Planted::MostClocksWrong { &order[..] } else { &order[..1] };
            let leaps = wrong.iter().map(|id| Fault::of(Kind::ClockLeap, Duration::from_secs(3), Duration::ZERO, *id));
            let mut faults: Vec<Fault> = leaps.collect();
            faults.extend(one_by_one(Kind::Crash, &order[1..], &mut rng));
            if planted == Planted::MostClocksWrong {
                // A number from 500 on: all of them at once.
                let lasts = Duration::from_millis(500);
                faults.push(Fault { much: 900, ..Fault::of(Kind::CrashMost, Duration::from_secs(12), lasts, 1) });
            }
            faults
        }
        Upkeep::OtherState => {
            let late = Fault::of(Kind::OtherState, Duration::from_secs(10), Duration::from_millis(400), order[0]);
            // The checker itself compares states, not histories.
            let much = if planted == Planted::Nothing { rng.random_range(0..3) } else { 0 };
            vec![Fault { much, ..late }]
        }
    };
    (upkeep, faults)
}
