//! Which of its own commands a leader may propose now: a bounded number at a time, never two about the same subject, and none
//! in a hot loop.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::lease::MonotonicTime;
use crate::model::ids::{RunId, StepId};
use crate::plan::Direction;
use crate::state::Command;

/// Proposals that are being committed at a time; consensus batches them.
const IN_FLIGHT_MAX: usize = 32;
/// Notifications are proposed only while fewer proposals are in flight: hundreds of them must not keep a failover waiting.
const NOTIFICATIONS_IN_FLIGHT_MAX: usize = 16;
/// Pauses after a proposal that failed or was refused, doubling.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// Subjects whose last proposal failed: more than one for each live step of a hundred runs.
const BACKOFF_SUBJECTS_MAX: usize = 4096;

/// The proposals of one term, by [`subject`].
#[derive(Clone, Debug, Default)]
pub struct Proposals {
    in_flight: BTreeSet<String>,
    backoffs: BTreeMap<String, Backoff>,
}

#[derive(Clone, Copy, Debug)]
struct Backoff {
    until: MonotonicTime,
    delay: Duration,
}

impl Proposals {
    /// Returns true if the caller may propose now. It must then record how the proposal ended.
    pub fn begin(&mut self, subject: &str, now: MonotonicTime) -> bool {
        let backoff = self.backoffs.get(subject).is_some_and(|backoff| backoff.until > now);
        !backoff && self.in_flight.len() < IN_FLIGHT_MAX && self.in_flight.insert(subject.to_owned())
    }

    pub fn record_success(&mut self, subject: &str) {
        self.in_flight.remove(subject);
        self.backoffs.remove(subject);
    }

    /// The state refused the command, or it is not known to be committed.
    pub fn record_failure(&mut self, subject: String, now: MonotonicTime) {
        self.in_flight.remove(&subject);
        let before = self.backoffs.remove(&subject);
        if self.backoffs.len() >= BACKOFF_SUBJECTS_MAX {
            self.backoffs.clear();
        }
        let delay = before.map_or(BACKOFF_MIN, |before| before.delay.saturating_mul(2).min(BACKOFF_MAX));
        self.backoffs.insert(subject, Backoff { until: now.saturating_add(delay), delay });
    }

    pub fn has_notification_capacity(&self) -> bool {
        self.in_flight.len() < NOTIFICATIONS_IN_FLIGHT_MAX
    }

    /// Time until the next pause ends, if there is one.
    pub fn until_retry(&self, now: MonotonicTime) -> Option<Duration> {
        self.backoffs
            .values()
            .map(|backoff| backoff.until.saturating_sub(now))
            .filter(|remaining| !remaining.is_zero())
            .min()
    }
}

/// What a command is about. All commands about one step in one direction have the same subject.
pub fn subject(command: &Command) -> String {
    let (kind, subject) = describe(command);
    subject.unwrap_or_else(|| kind.to_owned())
}

/// The command's name in the log.
pub fn kind(command: &Command) -> &'static str {
    describe(command).0
}

/// The kind, and the subject if it is narrower than the kind.
fn describe(command: &Command) -> (&'static str, Option<String>) {
    let step_subject = |run: &RunId, step: &StepId, direction: Direction| match direction {
        Direction::Forward => format!("{run}/{step}"),
        Direction::Undo => format!("{run}/{step}/undo"),
    };
    let (kind, subject) = match command {
        Command::OpenIntent { run, step, direction, .. } => ("open-intent", step_subject(run, step, *direction)),
        Command::FinishIntent { run, step, direction, .. } => ("finish-intent", step_subject(run, step, *direction)),
        Command::FailStep { run, step, direction, .. } => ("fail-step", step_subject(run, step, *direction)),
        Command::Grant { run, step } => ("grant", step_subject(run, step, Direction::Forward)),
        Command::FinishWait { run, step } => ("finish-wait", step_subject(run, step, Direction::Forward)),
        Command::Recheck { run, step, direction } => ("recheck", step_subject(run, step, *direction)),
        Command::RecordGates { run, step, .. } => ("record-gates", step_subject(run, step, Direction::Forward)),
        Command::RaiseAlert { service, kind, .. } => ("raise-alert", format!("{service}/{}/raise", kind.name())),
        Command::StartRun { plan, .. } => ("start-run", format!("{}/start", plan.service)),
        Command::RecordFailoverNeeded { service, .. } => ("record-failover-needed", format!("{service}/note")),
        Command::RecordNotReady { service, .. } => ("record-not-ready", format!("{service}/protection")),
        Command::RecordDrift { service, kind, .. } => ("record-drift", format!("{service}/{}/note", kind.name())),
        Command::Refence { service, region, .. } => ("refence", format!("{service}/{region}/fence")),
        Command::ResolveAlert { service, kind } => ("resolve-alert", format!("{service}/{}/end", kind.name())),
        Command::AssignNotification { service, kind, event, step, .. } => (
            "assign-notification",
            format!("{service}/{}/{}/{step}/ask", kind.name(), event.as_deref().unwrap_or_default()),
        ),
        Command::FinishNotification { service, seq, .. } => ("finish-notification", format!("{service}/{seq}/told")),
        Command::RecordStall { run, step, direction, .. } => {
            ("record-stall", format!("{}/stall", step_subject(run, step, *direction)))
        }
        Command::RecordLoss { run, .. } => ("record-loss", format!("{run}/loss")),
        Command::ChangeTarget { run, .. } => ("change-target", format!("{run}/target")),
        Command::Abort { run, .. } => ("abort", format!("{run}/order")),
        Command::Retry { run, .. } => ("retry", format!("{run}/order")),
        Command::Revoke { run } => ("revoke", format!("{run}/revoke")),
        Command::ProveFenced { run, .. } => ("prove-fenced", format!("{run}/closed")),
        Command::RecordNewerGeneration { service, .. } => ("record-newer-generation", format!("{service}/newer")),
        Command::RecordMissingReports { service, .. } => ("record-missing-reports", format!("{service}/unheard")),
        Command::RevokeOthers { service, .. } => ("revoke-others", format!("{service}/writer")),
        Command::ConfirmWriter { service, .. } => ("confirm-writer", format!("{service}/writer")),
        Command::SetLeasePeers { service, .. } => ("set-lease-peers", format!("{service}/asks")),
        Command::RetireLeasePeers { service, version } => ("retire-lease-peers", format!("{service}/asks/{version}")),
        Command::RecordDivergence { .. } => return ("record-divergence", None),
        Command::RecordCertificateExpiry { .. } => return ("record-certificate-expiry", None),
        Command::NameMesh { .. }
        | Command::RaiseClusterVersion { .. }
        | Command::ApplyManifest { .. }
        | Command::SetEnabled { .. }
        | Command::AcceptWriter { .. }
        | Command::RemoveService { .. }
        | Command::RetireAgent { .. }
        | Command::BindJournal { .. }
        | Command::ForgetJournal { .. }
        | Command::DenyIdentity { .. }
        | Command::RecordCoordinator { .. }
        | Command::RetireCoordinator { .. }
        | Command::Restored { .. }
        | Command::RegisterAgent { .. }
        | Command::RecordAddress { .. }
        | Command::Pause { .. }
        | Command::Resume { .. }
        | Command::Approve { .. }
        | Command::EnrollKey { .. }
        | Command::RevokeKey { .. }
        | Command::RecordMembership { .. }
        | Command::Erase { .. }
        | Command::Freeze { .. }
        | Command::Unfreeze { .. }
        | Command::ResolveLostWrites { .. }
        | Command::TestNotifications { .. }
        | Command::AcknowledgeNotifications { .. }
        | Command::RecordAwsEvent { .. }
        | Command::Acknowledge { .. }
        | Command::SetTtls { .. }
        | Command::RecordOverdueDrill { .. } => return ("not the engine's", None),
    };
    (kind, Some(subject))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_proposal_per_subject_is_in_flight() {
        let mut proposals = Proposals::default();
        assert!(proposals.begin("one", MonotonicTime::ZERO));
        assert!(!proposals.begin("one", BACKOFF_MAX));
        assert!(proposals.begin("another", MonotonicTime::ZERO));
        proposals.record_success("one");
        assert!(proposals.begin("one", MonotonicTime::ZERO));
    }

    #[test]
    fn backoff_doubles_with_each_failure_and_resets_on_success() {
        let (mut proposals, mut now) = (Proposals::default(), MonotonicTime::ZERO);
        for delay in [100, 200, 400, 800, 1_600, 3_200, 5_000, 5_000].map(Duration::from_millis) {
            assert!(proposals.begin("one", now));
            proposals.record_failure("one".to_owned(), now);
            assert_eq!(proposals.until_retry(now), Some(delay));
            now += delay;
            assert!(!proposals.begin("one", now - Duration::from_millis(1)));
            assert_eq!(proposals.until_retry(now), None);
        }
        proposals.record_success("one");
        proposals.record_failure("one".to_owned(), now);
        assert_eq!(proposals.until_retry(now), Some(BACKOFF_MIN));
    }

    #[test]
    fn a_storm_of_notifications_leaves_room_for_a_failover() {
        let mut proposals = Proposals::default();
        for seq in 0..100 {
            if proposals.has_notification_capacity() {
                assert!(proposals.begin(&format!("notification/{seq}"), MonotonicTime::ZERO));
            }
        }
        let steps = (0..100).filter(|step| proposals.begin(&format!("step/{step}"), MonotonicTime::ZERO)).count();
        assert_eq!(steps, IN_FLIGHT_MAX - NOTIFICATIONS_IN_FLIGHT_MAX);
    }

    #[test]
    fn a_refused_retry_of_one_run_does_not_delay_the_abort_of_another() {
        let (run, by) = (|name| RunId::new(name).expect("a name"), || "mesh".to_owned());
        let retry = subject(&Command::Retry { run: run("shop-g1"), by: by() });
        let abort = subject(&Command::Abort { run: run("wiki-g1"), by: by(), reason: String::new() });
        let mut proposals = Proposals::default();
        assert!(proposals.begin(&retry, MonotonicTime::ZERO));
        proposals.record_failure(retry, MonotonicTime::ZERO);
        assert!(proposals.begin(&abort, MonotonicTime::ZERO));
    }

    #[test]
    fn a_step_and_its_undoing_are_different_subjects() {
        let (run, step) = (RunId::new("shop-g1").expect("a name"), StepId::new("promote").expect("a name"));
        let open = |direction| {
            let agent = crate::fixtures::agent("west-a");
            subject(&Command::OpenIntent { run: run.clone(), step: step.clone(), direction, agent })
        };
        assert_eq!(open(Direction::Forward), subject(&Command::Grant { run: run.clone(), step: step.clone() }));
        assert_ne!(open(Direction::Forward), open(Direction::Undo));
    }
}
