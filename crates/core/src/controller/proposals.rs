//! Which of its own commands a leader may propose now: a bounded number at a time, never two about the same subject, and none
//! in a hot loop.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::lease::Mono;
use crate::model::ids::{RunId, StepId};
use crate::plan::Direction;
use crate::state::Command;

/// Proposals that are being committed at a time; consensus batches them.
const FLYING_MAX: usize = 32;
/// Notices are proposed only while fewer proposals are in flight: hundreds of them must not keep a failover waiting.
const FLYING_WITH_NOTICES_MAX: usize = 16;
/// Pauses after a proposal that failed or was refused, doubling.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Subjects whose last proposal failed: more than one for each live step of a hundred runs.
const PAUSED_MAX: usize = 4096;

/// The proposals of one term, by [`subject`].
#[derive(Clone, Debug, Default)]
pub struct Proposals {
    flying: BTreeSet<String>,
    paused: BTreeMap<String, Paused>,
}

#[derive(Clone, Copy, Debug)]
struct Paused {
    until: Mono,
    pause: Duration,
}

impl Proposals {
    /// Returns true if the caller may propose now. It must then record how the proposal ended.
    pub fn begin(&mut self, subject: &str, now: Mono) -> bool {
        let paused = self.paused.get(subject).is_some_and(|paused| paused.until > now);
        !paused && self.flying.len() < FLYING_MAX && self.flying.insert(subject.to_owned())
    }

    pub fn record_success(&mut self, subject: &str) {
        self.flying.remove(subject);
        self.paused.remove(subject);
    }

    /// The state refused the command, or it is not known to be committed.
    pub fn record_failure(&mut self, subject: String, now: Mono) {
        self.flying.remove(&subject);
        let before = self.paused.remove(&subject);
        if self.paused.len() >= PAUSED_MAX {
            self.paused.clear();
        }
        let pause = before.map_or(PAUSE_MIN, |before| before.pause.saturating_mul(2).min(PAUSE_MAX));
        self.paused.insert(subject, Paused { until: now.saturating_add(pause), pause });
    }

    pub fn have_room_for_notices(&self) -> bool {
        self.flying.len() < FLYING_WITH_NOTICES_MAX
    }

    /// Time until the next pause ends, if there is one.
    pub fn until_retry(&self, now: Mono) -> Option<Duration> {
        self.paused.values().map(|paused| paused.until.saturating_sub(now)).filter(|left| !left.is_zero()).min()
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
    let work = |run: &RunId, step: &StepId, direction: Direction| match direction {
        Direction::Forward => format!("{run}/{step}"),
        Direction::Undo => format!("{run}/{step}/undo"),
    };
    let (kind, subject) = match command {
        Command::OpenIntent { run, step, direction, .. } => ("open-intent", work(run, step, *direction)),
        Command::CloseIntent { run, step, direction, .. } => ("close-intent", work(run, step, *direction)),
        Command::FailStep { run, step, direction, .. } => ("fail-step", work(run, step, *direction)),
        Command::Grant { run, step } => ("grant", work(run, step, Direction::Forward)),
        Command::FinishWait { run, step } => ("finish-wait", work(run, step, Direction::Forward)),
        Command::Recheck { run, step, direction } => ("recheck", work(run, step, *direction)),
        Command::RecordGates { run, step, .. } => ("record-gates", work(run, step, Direction::Forward)),
        Command::RaiseAlert { service, kind, .. } => ("raise-alert", format!("{service}/{}/raise", kind.name())),
        Command::StartRun { plan, .. } => ("start-run", format!("{}/start", plan.service)),
        Command::NoteAutomatic { service, .. } => ("note-automatic", format!("{service}/note")),
        Command::NoteUnprotected { service, .. } => ("note-unprotected", format!("{service}/protection")),
        Command::NoteDrift { service, kind, .. } => ("note-drift", format!("{service}/{}/note", kind.name())),
        Command::FenceAgain { service, region, .. } => ("fence-again", format!("{service}/{region}/fence")),
        Command::EndEpisode { service, kind } => ("end-episode", format!("{service}/{}/end", kind.name())),
        Command::AskNotice { service, kind, event, step, .. } => {
            ("ask-notice", format!("{service}/{}/{}/{step}/ask", kind.name(), event.as_deref().unwrap_or_default()))
        }
        Command::CloseNotice { service, seq, .. } => ("close-notice", format!("{service}/{seq}/told")),
        Command::NoteStall { run, step, direction, .. } => {
            ("note-stall", format!("{}/stall", work(run, step, *direction)))
        }
        Command::NoteLoss { run, .. } => ("note-loss", format!("{run}/loss")),
        Command::ChangeTarget { run, .. } => ("change-target", format!("{run}/target")),
        Command::Abort { run, .. } => ("abort", format!("{run}/order")),
        Command::Retry { run, .. } => ("retry", format!("{run}/order")),
        Command::Revoke { run } => ("revoke", format!("{run}/revoke")),
        Command::ProveClosed { run, .. } => ("prove-closed", format!("{run}/closed")),
        Command::NoteNewer { service, .. } => ("note-newer", format!("{service}/newer")),
        Command::NoteUnheard { service, .. } => ("note-unheard", format!("{service}/unheard")),
        Command::EndOthers { service, .. } => ("end-others", format!("{service}/writer")),
        Command::ConfirmWriter { service, .. } => ("confirm-writer", format!("{service}/writer")),
        Command::SetAskList { service, .. } => ("set-ask-list", format!("{service}/asks")),
        Command::RetireAskLists { service, version } => ("retire-ask-lists", format!("{service}/asks/{version}")),
        Command::NoteReplicas { .. } => return ("note-replicas", None),
        Command::NoteCertificate { .. } => return ("note-certificate", None),
        Command::NameMesh { .. }
        | Command::RaiseLevel { .. }
        | Command::ApplyManifest { .. }
        | Command::SetArmed { .. }
        | Command::AcceptWriter { .. }
        | Command::RemoveService { .. }
        | Command::RetireAgent { .. }
        | Command::BindJournal { .. }
        | Command::ForgetJournal { .. }
        | Command::DenyIdentity { .. }
        | Command::NoteCoordinator { .. }
        | Command::RetireCoordinator { .. }
        | Command::Restored { .. }
        | Command::RegisterAgent { .. }
        | Command::NoteAddress { .. }
        | Command::Pause { .. }
        | Command::Resume { .. }
        | Command::Approve { .. }
        | Command::EnrollKey { .. }
        | Command::RevokeKey { .. }
        | Command::NoteMembership { .. }
        | Command::Erase { .. }
        | Command::Freeze { .. }
        | Command::Unfreeze { .. }
        | Command::Reconcile { .. }
        | Command::TestNotices { .. }
        | Command::AcknowledgeNotices { .. }
        | Command::NoteAwsEvent { .. }
        | Command::Acknowledge { .. }
        | Command::SetTtls { .. }
        | Command::NoteOverdueDrill { .. } => return ("not the engine's", None),
    };
    (kind, Some(subject))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_proposal_about_a_subject_is_on_its_way_at_a_time() {
        let mut proposals = Proposals::default();
        assert!(proposals.begin("one", Mono::ZERO));
        assert!(!proposals.begin("one", PAUSE_MAX));
        assert!(proposals.begin("another", Mono::ZERO));
        proposals.record_success("one");
        assert!(proposals.begin("one", Mono::ZERO));
    }

    #[test]
    fn the_pause_doubles_with_each_failure_and_a_success_resets_it() {
        let (mut proposals, mut now) = (Proposals::default(), Mono::ZERO);
        for pause in [100, 200, 400, 800, 1_600, 3_200, 5_000, 5_000].map(Duration::from_millis) {
            assert!(proposals.begin("one", now));
            proposals.record_failure("one".to_owned(), now);
            assert_eq!(proposals.until_retry(now), Some(pause));
            now += pause;
            assert!(!proposals.begin("one", now - Duration::from_millis(1)));
            assert_eq!(proposals.until_retry(now), None);
        }
        proposals.record_success("one");
        proposals.record_failure("one".to_owned(), now);
        assert_eq!(proposals.until_retry(now), Some(PAUSE_MIN));
    }

    #[test]
    fn a_storm_of_notices_leaves_room_for_a_failover() {
        let mut proposals = Proposals::default();
        for seq in 0..100 {
            if proposals.have_room_for_notices() {
                assert!(proposals.begin(&format!("notice/{seq}"), Mono::ZERO));
            }
        }
        let steps = (0..100).filter(|step| proposals.begin(&format!("step/{step}"), Mono::ZERO)).count();
        assert_eq!(steps, FLYING_MAX - FLYING_WITH_NOTICES_MAX);
    }

    #[test]
    fn a_refused_retry_of_one_run_does_not_delay_the_abort_of_another() {
        let (run, by) = (|name| RunId::new(name).expect("a name"), || "mesh".to_owned());
        let retry = subject(&Command::Retry { run: run("maip-g1"), by: by() });
        let abort = subject(&Command::Abort { run: run("wiki-g1"), by: by(), reason: String::new() });
        let mut proposals = Proposals::default();
        assert!(proposals.begin(&retry, Mono::ZERO));
        proposals.record_failure(retry, Mono::ZERO);
        assert!(proposals.begin(&abort, Mono::ZERO));
    }

    #[test]
    fn a_step_and_its_undoing_are_different_subjects() {
        let (run, step) = (RunId::new("maip-g1").expect("a name"), StepId::new("promote").expect("a name"));
        let open = |direction| {
            let agent = crate::fixtures::agent("west-a");
            subject(&Command::OpenIntent { run: run.clone(), step: step.clone(), direction, agent })
        };
        assert_eq!(open(Direction::Forward), subject(&Command::Grant { run: run.clone(), step: step.clone() }));
        assert_ne!(open(Direction::Forward), open(Direction::Undo));
    }
}
