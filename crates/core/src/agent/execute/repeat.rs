//! Repeating a call that may have been sent already, to a provider that cannot be asked about it but drops duplicates
//! for a while. The call is repeated only while it is certainly recent enough.
//!
//! Its age is measured by both the mesh's time and the agent's wall clock, which fail independently. If either jumps,
//! they disagree and the age is unknown. A leader's clock that was ahead and was corrected causes no disagreement: the
//! mesh's time then runs at half speed until the clock has caught up.

use std::time::Duration;

use super::Job;
use crate::model::time::Timestamp;

/// SNS drops repeats for five minutes; a minute is left for the call itself.
const REPEAT_WITHIN: Duration = Duration::from_secs(240);
/// The same by clocks that may run at half speed, as the mesh's time does while it waits for a leader's clock.
const REPEAT_WITHIN_BY_CLOCKS: Duration = Duration::from_secs(120);
/// Two clocks that differ by more than this prove nothing about ages.
const SKEW_MAX: Duration = Duration::from_secs(30);

/// Returns whether the call is a repeat, or an error if the provider might not drop the duplicate. `sent_ago`: how long
/// ago this process first sent it. `job` comes from [`Job::for_provider`].
pub fn check_dedup_window(job: &Job, sent_ago: Option<Duration>, wall: Timestamp) -> Result<bool, String> {
    let since = job.maybe_sent_since;
    if sent_ago.is_none() && since.is_none() {
        return Ok(false);
    }
    if let Some(mesh) = job.mesh_time {
        let skew = wall.since(mesh).max(mesh.since(wall));
        if skew > SKEW_MAX {
            let skew = skew.as_secs();
            return Err(format!("cannot determine the age of the call: agent and leader clocks differ by {skew} s"));
        }
    }
    if since.is_some_and(|since| since.since(wall) > SKEW_MAX) {
        return Err("the call is newer than this agent's clock".to_owned());
    }
    let clock_age = [Some(wall), job.mesh_time].into_iter().flatten();
    let clock_age = clock_age.filter_map(|now| Some(now.since(since?))).max().unwrap_or_default();
    let local_age = sent_ago.unwrap_or_default();
    if clock_age >= REPEAT_WITHIN_BY_CLOCKS || local_age >= REPEAT_WITHIN {
        return Err(format!("{} s ago", clock_age.max(local_age).as_secs()));
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::super::tests::job;
    use super::*;

    const NOW: Timestamp = Timestamp::from_millis(1_700_000_000_000);

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn is_repeat(sent_ago: Option<u64>, since: Option<u64>, mesh: Option<Timestamp>) -> Option<bool> {
        let maybe_sent_since = since.map(|ago| NOW.minus(seconds(ago)));
        check_dedup_window(&Job { maybe_sent_since, mesh_time: mesh, ..job() }, sent_ago.map(seconds), NOW).ok()
    }

    #[test]
    fn a_possibly_sent_call_is_repeated_only_within_the_dedup_window() {
        for mesh in [None, Some(NOW)] {
            for (sent, since, expected) in [
                (None, None, Some(false)),
                (Some(10), None, Some(true)),
                (Some(239), Some(10), Some(true)),
                (Some(240), None, None),
                (Some(1), Some(120), None),
                (None, Some(100), Some(true)),
            ] {
                assert_eq!(is_repeat(sent, since, mesh), expected, "{sent:?} {since:?}");
            }
        }
        let ahead = Job { maybe_sent_since: Some(NOW.plus(seconds(31))), ..job() };
        assert!(check_dedup_window(&ahead, None, NOW).is_err());
    }

    #[test]
    fn clock_skew_makes_the_age_unknown() {
        for mesh in [NOW.plus(seconds(31)), NOW.minus(seconds(31))] {
            assert_eq!(is_repeat(Some(1), Some(10), Some(mesh)), None);
            assert_eq!(is_repeat(None, None, Some(mesh)), Some(false), "what was certainly not sent may be sent");
        }
        assert_eq!(is_repeat(None, Some(100), Some(NOW.plus(seconds(29)))), None, "the greater age counts");
        assert_eq!(is_repeat(None, Some(90), Some(NOW.plus(seconds(29)))), Some(true));
    }

    fn stepped(at: Timestamp, by: i64) -> Timestamp {
        Timestamp::from_millis(at.as_millis().saturating_add_signed(by * 1_000))
    }

    #[test]
    fn no_step_of_one_clock_lets_an_old_call_be_repeated() {
        let offered = NOW.minus(seconds(400));
        for step in (-900..=900).step_by(5) {
            // When the call was written down, now, or from before the one until after the other.
            for (then, now) in [(step, 0), (0, step), (step, step)] {
                let called = offered.plus(seconds(5));
                let wall_step_job =
                    Job { mesh_time: Some(offered), ..job() }.for_provider(Some(stepped(called, then)), Some(NOW));
                assert!(
                    check_dedup_window(&wall_step_job, None, stepped(NOW, now)).is_err(),
                    "the agent's clock: {then} {now}"
                );
                let mesh_step_job = Job { mesh_time: Some(stepped(offered, then)), ..job() };
                let mesh_step_job = mesh_step_job.for_provider(Some(called), Some(stepped(NOW, now)));
                assert!(check_dedup_window(&mesh_step_job, None, NOW).is_err(), "the mesh's time: {then} {now}");
            }
        }
    }

    #[test]
    fn a_call_of_another_is_not_repeated_late_while_the_mesh_waits_for_a_clock_that_was_ahead() {
        // As `MeshClock` has it: half speed until the clock has caught up.
        for ahead in 0..900 {
            for real in 300..1_000 {
                let (opened, wall) = (NOW.plus(seconds(ahead)), NOW.plus(seconds(real)));
                let mesh = opened.plus(seconds(real / 2)).max(wall);
                let job = Job { maybe_sent_since: Some(opened), mesh_time: Some(mesh), ..job() };
                assert!(check_dedup_window(&job, None, wall).is_err(), "{ahead} s ahead, {real} s later");
            }
        }
    }
}
