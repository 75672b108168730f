//! What becomes of the coordinators themselves while a mesh lives. A seed has one of these at most, sampled separately from its
//! faults, so that all others are as they were.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};

use crate::faults::{Fault, FaultKind};
use crate::planted::PlantedBug;

/// In so many seeds of ten nothing becomes of them.
const NOTHING_IN: u32 = 5;
const SEED_SALT: u64 = 0x7570_6b65_6570;
/// What a wrong clock is ahead.
pub const AHEAD_MS: i64 = 2 * 3600 * 1000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LifecycleEvent {
    #[default]
    Nothing,
    /// An initial member restarts without its disk. Another coordinator replaces it.
    LostDisk,
    /// In every outage somebody asks to remove a coordinator that is healthy.
    UnsafeRemovals,
    /// The wall clock of one is hours ahead, and the others lose their power in turn, so that it leads.
    WrongClock,
    /// All get a new version, one after the other.
    Upgrade,
    /// One comes back with another state than it had.
    DivergentState,
}

const ALL: [LifecycleEvent; 5] = [
    LifecycleEvent::LostDisk,
    LifecycleEvent::UnsafeRemovals,
    LifecycleEvent::WrongClock,
    LifecycleEvent::Upgrade,
    LifecycleEvent::DivergentState,
];

/// Which one this seed has, and the faults that it brings, of `count` coordinators.
pub fn sample(seed: u64, planted: PlantedBug, count: u64) -> (LifecycleEvent, Vec<Fault>) {
    let mut rng = StdRng::seed_from_u64(seed ^ SEED_SALT);
    let sampled =
        if rng.random_ratio(NOTHING_IN, 10) { LifecycleEvent::Nothing } else { ALL[rng.random_range(0..ALL.len())] };
    let lifecycle = match planted {
        PlantedBug::Nothing => sampled,
        PlantedBug::MostClocksWrong => LifecycleEvent::WrongClock,
        PlantedBug::VersionMisread => LifecycleEvent::Upgrade,
        PlantedBug::StateUncompared => LifecycleEvent::DivergentState,
        _ => LifecycleEvent::Nothing,
    };
    let mut order: Vec<u64> = (1..=count).collect();
    order.shuffle(&mut rng);
    let mut at = Duration::from_millis(rng.random_range(4_000..6_000));
    let mut one_by_one = |kind: FaultKind, ids: &[u64], rng: &mut StdRng| -> Vec<Fault> {
        let fault = |id: &u64| {
            let duration = Duration::from_millis(rng.random_range(300..2_500));
            let fault = Fault::on_node(kind, at, duration, *id);
            at += duration + Duration::from_millis(rng.random_range(1_500..3_000));
            fault
        };
        ids.iter().map(fault).collect()
    };
    let faults = match lifecycle {
        LifecycleEvent::Nothing | LifecycleEvent::UnsafeRemovals => Vec::new(),
        LifecycleEvent::LostDisk => one_by_one(FaultKind::LostDisk, &[1], &mut rng),
        LifecycleEvent::Upgrade => one_by_one(FaultKind::Upgrade, &order, &mut rng),
        LifecycleEvent::WrongClock => {
            let wrong = if planted == PlantedBug::MostClocksWrong { &order[..] } else { &order[..1] };
            let leaps = wrong
                .iter()
                .map(|id| Fault::on_node(FaultKind::ClockJump, Duration::from_secs(3), Duration::ZERO, *id));
            let mut faults: Vec<Fault> = leaps.collect();
            faults.extend(one_by_one(FaultKind::Crash, &order[1..], &mut rng));
            if planted == PlantedBug::MostClocksWrong {
                // A number from 500 on: all of them at once.
                let duration = Duration::from_millis(500);
                faults.push(Fault {
                    magnitude: 900,
                    ..Fault::on_node(FaultKind::CrashMajority, Duration::from_secs(12), duration, 1)
                });
            }
            faults
        }
        LifecycleEvent::DivergentState => {
            let late = Fault::on_node(
                FaultKind::DivergentState,
                Duration::from_secs(10),
                Duration::from_millis(400),
                order[0],
            );
            // The checker itself compares states, not histories.
            let magnitude = if planted == PlantedBug::Nothing { rng.random_range(0..3) } else { 0 };
            vec![Fault { magnitude, ..late }]
        }
    };
    (lifecycle, faults)
}
