//! The agent: do its credentials work, and is its clock right?

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mesh_core::diagnostics::Diagnostic;
use mesh_core::model::time::Timestamp;

use super::diagnose::subject_of_agent;
use super::{DiagnosticContext, read_failure};
use crate::aws::sts::Sts;

/// The smallest skew that is reported. The provider's date has whole seconds, and the answer takes time to arrive.
const SKEW_WARNING: Duration = Duration::from_secs(3);
/// The largest acceptable skew. AWS refuses signatures that are five minutes off, and the wait for calls that may still
/// arrive has the same margin.
const SKEW_MAX: Duration = Duration::from_secs(60);

pub(super) async fn diagnose(context: &DiagnosticContext<'_>) -> Vec<Diagnostic> {
    let subject = subject_of_agent(context);
    let before = now();
    match Sts::new(&context.aws).caller_and_time().await {
        Err(error) => vec![read_failure(&subject, error)],
        Ok((caller, date)) => {
            let text = format!("is {} of AWS account {}", caller.arn, caller.account);
            let clock = date.map(|date| check_clock(&subject, date, before, now()));
            [Some(Diagnostic::ok(&subject, text)), clock].into_iter().flatten().collect()
        }
    }
}

pub(super) fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp::from_millis(mesh_core::model::time::duration_millis(since))
}

/// The provider reported `date`, rounded down to a second, between `before` and `after` on this agent's clock.
fn check_clock(subject: &str, date: Timestamp, before: Timestamp, after: Timestamp) -> Diagnostic {
    let latest = date.plus(Duration::from_secs(1));
    let ahead = before.since(latest);
    let behind = date.since(after);
    let (skew, direction) = if ahead >= behind { (ahead, "ahead of") } else { (behind, "behind") };
    let text = format!("its clock is {} s {direction} AWS's", skew.as_secs());
    let hint = "synchronise the clock of the agent's machine: `timedatectl set-ntp true`, then `timedatectl`";
    if skew > SKEW_MAX {
        Diagnostic::problem(subject, text, hint)
    } else if skew > SKEW_WARNING {
        Diagnostic::warning(subject, text, hint)
    } else {
        Diagnostic::ok(subject, "its clock agrees with AWS's")
    }
}

#[cfg(test)]
mod tests {
    use mesh_core::diagnostics::DiagnosticLevel;

    use super::*;

    #[test]
    fn a_clock_is_evaluated_by_its_smallest_possible_skew() {
        let at = |s: u64| Timestamp::from_millis(s * 1000);
        let level = |date, before, after| check_clock("x", at(date), at(before), at(after)).level;
        assert_eq!(level(100, 100, 101), DiagnosticLevel::Ok);
        assert_eq!(level(100, 98, 130), DiagnosticLevel::Ok, "the answer took long: nothing is known");
        assert_eq!(level(100, 110, 111), DiagnosticLevel::Warning);
        assert_eq!(level(100, 89, 90), DiagnosticLevel::Warning);
        assert_eq!(level(100, 200, 201), DiagnosticLevel::Problem);
        assert_eq!(level(200, 100, 101), DiagnosticLevel::Problem);
    }
}
