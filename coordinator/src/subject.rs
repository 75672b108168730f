//! How commands are told apart and named in the log.

use mesh_core::fleet::Command;
use mesh_core::run::Direction;

/// What a command is about: of the commands about one step only one is on its way at a time.
pub(crate) fn subject(command: &Command) -> String {
    let step = |run: &dyn std::fmt::Display, step: &dyn std::fmt::Display, direction: Direction| match direction {
        Direction::Forward => format!("{run}/{step}"),
        Direction::Undo => format!("{run}/{step}/undo"),
    };
    match command {
        Command::OpenIntent { run, step: id, direction, .. }
        | Command::CloseIntent { run, step: id, direction, .. }
        | Command::FailStep { run, step: id, direction, .. } => step(run, id, *direction),
        Command::Grant { run, step: id } | Command::FinishWait { run, step: id } => step(run, id, Direction::Forward),
        Command::StartRun { plan, .. } => format!("{}/start", plan.service),
        Command::NoteAutomatic { service, .. } => format!("{service}/note"),
        Command::NoteUnprotected { service, .. } => format!("{service}/protection"),
        Command::EndEpisode { service, kind } => format!("{service}/{}/end", kind.name()),
        Command::AskNotice { service, kind, event, step, .. } => {
            format!("{service}/{}/{}/{step}/ask", kind.name(), event.as_deref().unwrap_or_default())
        }
        Command::CloseNotice { service, seq, .. } => format!("{service}/{seq}/told"),
        Command::NoteStall { run, step: id, direction, .. } => format!("{}/stall", step(run, id, *direction)),
        Command::NoteLoss { run, .. } => format!("{run}/loss"),
        Command::ChangeTarget { run, .. } => format!("{run}/target"),
        Command::Rollout { service, .. } => format!("{service}/rollout"),
        Command::Revoke { run } => format!("{run}/revoke"),
        Command::ProveClosed { run, .. } => format!("{run}/closed"),
        Command::NoteNewer { service, .. } => format!("{service}/newer"),
        Command::EndOthers { service, .. } | Command::ConfirmWriter { service, .. } => format!("{service}/writer"),
        Command::SetAskList { service, .. } => format!("{service}/asks"),
        Command::RetireAskLists { service, version } => format!("{service}/asks/{version}"),
        other => kind(other).to_owned(),
    }
}

pub(crate) fn kind(command: &Command) -> &'static str {
    match command {
        Command::OpenIntent { .. } => "open-intent",
        Command::CloseIntent { .. } => "close-intent",
        Command::FailStep { .. } => "fail-step",
        Command::Grant { .. } => "grant",
        Command::FinishWait { .. } => "finish-wait",
        Command::StartRun { .. } => "start-run",
        Command::NoteAutomatic { .. } => "note-automatic",
        Command::NoteUnprotected { .. } => "note-unprotected",
        Command::EndEpisode { .. } => "end-episode",
        Command::NoteStall { .. } => "note-stall",
        Command::NoteReplicas { .. } => "note-replicas",
        Command::NoteCertificate { .. } => "note-certificate",
        Command::AskNotice { .. } => "ask-notice",
        Command::CloseNotice { .. } => "close-notice",
        Command::NoteLoss { .. } => "note-loss",
        Command::ChangeTarget { .. } => "change-target",
        Command::Rollout { order, .. } => order.name(),
        Command::Revoke { .. } => "revoke",
        Command::ProveClosed { .. } => "prove-closed",
        Command::SetAskList { .. } => "set-ask-list",
        Command::RetireAskLists { .. } => "retire-ask-lists",
        Command::NoteNewer { .. } => "note-newer",
        Command::EndOthers { .. } => "end-others",
        Command::ConfirmWriter { .. } => "confirm-writer",
        Command::NameMesh { .. }
        | Command::RaiseLevel { .. }
        | Command::ApplyManifest { .. }
        | Command::SetArmed { .. }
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
        | Command::Abort { .. }
        | Command::Retry { .. }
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
        | Command::Schedule { .. }
        | Command::Unschedule { .. }
        | Command::MissSchedule { .. }
        | Command::SetTtls { .. }
        | Command::StartDrill { .. }
        | Command::EndDrill { .. }
        | Command::NoteOverdueDrill { .. } => "not the engine's",
    }
}
