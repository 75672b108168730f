//! The mesh's time, which never runs backwards, and runs no faster than time passes.
//!
//! The time is at least the last committed time, and otherwise follows this node's clock within limits. A wall clock
//! can be stepped by minutes in either direction, and all waits (for calls that may still arrive, approvals, step
//! timeouts, freezes) are measured in the mesh's time. So a clock that jumps ahead is followed slowly, and while a
//! clock is behind, the time runs at half speed until the clock has caught up. A wait may thus take longer, but hardly
//! ever less.
//!
//! A follower takes the time from its leader, and continues from there when it leads. After a start the time stands
//! still until this node has heard a leader, or has compared its clock with the others' ([`believable`]).

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesh_core::model::time::Timestamp;
use tokio::time::Instant;

/// While the wall clock is behind the mesh's time, the mesh's time runs slower by this factor.
const SLOWER_BY: u32 = 2;
/// While the wall clock is ahead, the mesh's time gains the elapsed time divided by this.
const CATCH_UP_BY: u32 = 8;

#[derive(Debug, Default)]
pub struct MeshClock(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The last stamp, exact, and when it was given.
    last: Option<(Duration, Instant)>,
    /// The term of the leader that was last heard.
    term: u64,
}

impl MeshClock {
    /// Returns the time to stamp now. `committed` is the last command's time, and `wall` is this node's clock.
    pub fn stamp(&self, committed: Timestamp, wall: Timestamp, now: Instant) -> Timestamp {
        let mut state = self.state();
        let (committed, wall) = (exact(committed), exact(wall));
        let Some((before, at)) = state.last else { return rounded(committed) };
        let passed = now.saturating_duration_since(at);
        let slowest = before.saturating_add(passed / SLOWER_BY);
        let fastest = before.saturating_add(passed).saturating_add(passed / CATCH_UP_BY);
        let stamp = wall.clamp(slowest, fastest).max(committed);
        state.last = Some((stamp, now));
        rounded(stamp)
    }

    /// Adopts the time `leaders` from the leader of `term`. Returns false if a leader of a later term was already
    /// heard.
    pub fn follow(&self, term: u64, leaders: Timestamp, now: Instant) -> bool {
        let mut state = self.state();
        let is_current = term >= state.term;
        if is_current {
            *state = State { last: Some((exact(leaders), now)), term };
        }
        is_current
    }

    /// Sets the initial time after a start. Ignored once a leader has been heard.
    pub fn begin(&self, at: Timestamp, now: Instant) {
        self.state().last.get_or_insert((exact(at), now));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The median of several clocks. With two in the middle it takes the earlier, because a wait may last longer but must
/// not end early.
pub fn believable(mut clocks: Vec<Timestamp>) -> Option<Timestamp> {
    clocks.sort_unstable();
    clocks.get(clocks.len().checked_sub(1)? / 2).copied()
}

fn exact(time: Timestamp) -> Duration {
    Duration::from_millis(time.as_millis())
}

fn rounded(time: Duration) -> Timestamp {
    Timestamp::from_millis(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::from_millis(seconds * 1000)
    }

    fn begun(wall: Timestamp, now: Instant) -> MeshClock {
        let clock = MeshClock::default();
        clock.begin(wall, now);
        clock
    }

    #[test]
    fn time_stands_still_until_a_start_knows_better() {
        let (clock, start) = (MeshClock::default(), Instant::now());
        assert_eq!(clock.stamp(at(100), at(9_000), start), at(100), "its own clock proves nothing yet");
        clock.begin(at(200), start);
        assert_eq!(clock.stamp(at(100), at(200), start), at(200));
    }

    #[test]
    fn a_follower_goes_on_with_its_leaders_time_whatever_its_own_clock_says() {
        let (clock, start) = (MeshClock::default(), Instant::now());
        assert!(clock.follow(3, at(1_000), start));
        let later = start + Duration::from_secs(8);
        assert_eq!(clock.stamp(at(900), at(9_000), later), at(1_009), "a step of two hours is followed by an eighth");
        assert!(!clock.follow(2, at(5_000), later), "a leader of the past says nothing");
        assert_eq!(clock.stamp(at(900), at(1_009), later), at(1_009));
    }

    #[test]
    fn one_wrong_clock_of_three_is_not_believed_and_of_two_the_earlier_is() {
        assert_eq!(believable(vec![at(9_000), at(100), at(101)]), Some(at(101)));
        assert_eq!(believable(vec![at(100), at(101), at(1)]), Some(at(100)));
        assert_eq!(believable(vec![at(9_000), at(100)]), Some(at(100)));
        assert_eq!(believable(Vec::new()), None);
    }

    #[test]
    fn time_goes_on_after_a_leader_whose_clock_was_ahead_and_the_clocks_catch_up() {
        let start = Instant::now();
        let clock = begun(at(0), start);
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

    /// The stamps of each second while the wall clock is off by what `step` says.
    fn stamps(seconds: u64, step: impl Fn(u64) -> i64) -> Vec<u64> {
        let start = Instant::now();
        let clock = begun(at(100_000), start);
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
    fn a_clock_that_jumps_back_lets_time_go_on_and_no_wait_ends_early() {
        let stamps = stamps(700, |second| if second < 50 { 0 } else { -300 });
        assert!(stamps.windows(2).all(|pair| pair[0] <= pair[1]), "it ran backwards");
        assert_eq!(stamps[650] - stamps[50], 300, "half speed until the clock has caught up");
        assert!(stamps[699] <= 100_000 + 699);
    }

    #[test]
    fn a_step_of_the_clock_that_is_taken_back_leaves_nothing_behind() {
        let stamps = stamps(400, |second| if (50..60).contains(&second) { 3_600 } else { 0 });
        assert_eq!(stamps[399], 100_399);
        assert!(stamps[60] <= 100_062, "ten seconds of a wrong clock were followed for {}", stamps[60] - 100_060);
    }
}
