//! The mesh's time, which never runs backwards, and runs no faster than time passes.
//!
//! The time is at least the last committed time, and otherwise follows this node's clock within limits. A wall clock
//! can be stepped by minutes in either direction, and all waits (for calls that may still arrive, approvals, step
//! timeouts, freezes) are measured in the mesh's time. So a clock that jumps ahead is followed slowly, and while a
//! clock is behind, the time runs at half speed until the clock has caught up. A wait may thus take longer, but hardly
//! ever less.
//!
//! A follower takes the time from its leader, and continues from there when it leads. After a start the time does not
//! advance until this node has seen a leader, or has compared its clock with the others' ([`lower_median`]).

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesh_core::model::time::Timestamp;
use tokio::time::Instant;

/// While the wall clock is behind the mesh's time, the mesh's time runs slower by this factor.
const SLOWDOWN_DIVISOR: u32 = 2;
/// While the wall clock is ahead, the mesh's time gains the elapsed time divided by this.
const CATCH_UP_DIVISOR: u32 = 8;

#[derive(Debug, Default)]
pub struct MeshClock(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The last stamp, exact, and when it was given.
    last: Option<(Duration, Instant)>,
    /// The term of the leader that was last seen.
    term: u64,
}

impl MeshClock {
    /// Returns the time to stamp now. `committed` is the last command's time, and `wall` is this node's clock.
    pub fn stamp(&self, committed: Timestamp, wall: Timestamp, now: Instant) -> Timestamp {
        let mut state = self.state();
        let (committed, wall) = (to_duration(committed), to_duration(wall));
        let Some((before, at)) = state.last else { return to_timestamp(committed) };
        let elapsed = now.saturating_duration_since(at);
        let slowest = before.saturating_add(elapsed / SLOWDOWN_DIVISOR);
        let fastest = before.saturating_add(elapsed).saturating_add(elapsed / CATCH_UP_DIVISOR);
        let stamp = wall.clamp(slowest, fastest).max(committed);
        state.last = Some((stamp, now));
        to_timestamp(stamp)
    }

    /// Adopts `leader_time` from the leader of `term`. Returns false if a leader of a later term was already seen.
    pub fn sync_to_leader(&self, term: u64, leader_time: Timestamp, now: Instant) -> bool {
        let mut state = self.state();
        let is_current = term >= state.term;
        if is_current {
            *state = State { last: Some((to_duration(leader_time), now)), term };
        }
        is_current
    }

    /// Sets the initial time after a start. Ignored once a leader has been seen.
    pub fn initialize(&self, at: Timestamp, now: Instant) {
        self.state().last.get_or_insert((to_duration(at), now));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The median of several clocks. With two in the middle it takes the earlier, because a wait may last longer but must
/// not end early.
pub fn lower_median(mut clocks: Vec<Timestamp>) -> Option<Timestamp> {
    clocks.sort_unstable();
    clocks.get(clocks.len().checked_sub(1)? / 2).copied()
}

fn to_duration(time: Timestamp) -> Duration {
    Duration::from_millis(time.as_millis())
}

fn to_timestamp(time: Duration) -> Timestamp {
    Timestamp::from_millis(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::from_millis(seconds * 1000)
    }

    fn initialized_clock(wall: Timestamp, now: Instant) -> MeshClock {
        let clock = MeshClock::default();
        clock.initialize(wall, now);
        clock
    }

    #[test]
    fn time_does_not_advance_until_the_clock_is_initialized() {
        let (clock, start) = (MeshClock::default(), Instant::now());
        assert_eq!(clock.stamp(at(100), at(9_000), start), at(100), "its own clock proves nothing yet");
        clock.initialize(at(200), start);
        assert_eq!(clock.stamp(at(100), at(200), start), at(200));
    }

    #[test]
    fn a_follower_continues_from_the_leaders_time_regardless_of_its_own_clock() {
        let (clock, start) = (MeshClock::default(), Instant::now());
        assert!(clock.sync_to_leader(3, at(1_000), start));
        let later = start + Duration::from_secs(8);
        assert_eq!(clock.stamp(at(900), at(9_000), later), at(1_009), "a step of two hours is followed by an eighth");
        assert!(!clock.sync_to_leader(2, at(5_000), later), "a leader of the past says nothing");
        assert_eq!(clock.stamp(at(900), at(1_009), later), at(1_009));
    }

    #[test]
    fn the_lower_median_ignores_one_wrong_clock() {
        assert_eq!(lower_median(vec![at(9_000), at(100), at(101)]), Some(at(101)));
        assert_eq!(lower_median(vec![at(100), at(101), at(1)]), Some(at(100)));
        assert_eq!(lower_median(vec![at(9_000), at(100)]), Some(at(100)));
        assert_eq!(lower_median(Vec::new()), None);
    }

    #[test]
    fn time_advances_and_converges_after_a_leader_whose_clock_was_ahead() {
        let start = Instant::now();
        let clock = initialized_clock(at(0), start);
        let (mut committed, mut at_second, mut behind) = (at(3_600), 0, None);
        for second in 0..8_000 {
            let (wall, now) = (at(second), start + Duration::from_secs(second));
            let stamped = clock.stamp(committed, wall, now);
            assert!(stamped >= committed && stamped >= wall, "it never runs backwards");
            assert!(
                stamped.since(committed) <= Duration::from_secs(second - at_second),
                "what is waited for takes less"
            );
            if wall >= stamped {
                behind.get_or_insert(second);
            }
            // Commands come now and then.
            if second % 7 == 0 {
                assert!(second == 0 || stamped > committed, "it stood still at {second} s");
                (committed, at_second) = (stamped, second);
            }
        }
        assert!(behind.is_some_and(|second| second <= 7_201), "{behind:?}");
    }

    /// The stamps of each second while the wall clock is offset by `step`.
    fn stamps(seconds: u64, step: impl Fn(u64) -> i64) -> Vec<u64> {
        let start = Instant::now();
        let clock = initialized_clock(at(100_000), start);
        let mut stamps = Vec::new();
        for second in 0..seconds {
            let wall = (100_000 + second).saturating_add_signed(step(second));
            // Many stamps a second: none may be lost to rounding.
            for part in 0..10_000 {
                let now = start + Duration::from_secs(second) + Duration::from_micros(part * 100);
                let stamp = clock.stamp(at(0), Timestamp::from_millis(wall * 1000 + part / 10), now);
                if part == 0 {
                    // Within the millisecond that the wall clock is read to.
                    stamps.push((stamp.as_millis() + 1) / 1000);
                }
            }
        }
        stamps
    }

    #[test]
    fn a_clock_that_jumps_ahead_shortens_a_wait_by_little() {
        let stamps = stamps(700, |second| if second < 50 { 0 } else { 600 });
        assert_eq!(stamps[40], 100_040);
        let waited = |from: usize, mesh: u64| stamps[from..].iter().position(|stamp| *stamp >= stamps[from] + mesh);
        let waited = waited(49, 600).expect("600 s of the mesh pass");
        assert!((530..=600).contains(&waited), "600 s of the mesh's time took {waited} s");
    }

    #[test]
    fn a_backward_clock_jump_neither_stops_time_nor_shortens_a_wait() {
        let stamps = stamps(700, |second| if second < 50 { 0 } else { -300 });
        assert!(stamps.windows(2).all(|pair| pair[0] <= pair[1]), "it ran backwards");
        assert_eq!(stamps[650] - stamps[50], 300, "half speed until the clock has caught up");
        assert!(stamps[699] <= 100_000 + 699);
    }

    #[test]
    fn a_reverted_clock_step_leaves_no_offset() {
        let stamps = stamps(400, |second| if (50..60).contains(&second) { 3_600 } else { 0 });
        assert_eq!(stamps[399], 100_399);
        assert!(stamps[60] <= 100_062, "ten seconds of a wrong clock were followed for {}", stamps[60] - 100_060);
    }
}
