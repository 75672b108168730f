//! Versions N and N+1 in one mesh.
//!
//! Each version that can apply more than the previous one has a new level. The mesh commits a level once every
//! coordinator supports it, and nobody proposes a command of a higher one: an upgrade can be done one coordinator at a
//! time, and be taken back until the last has it.

use std::cmp::Ordering;

use super::Command;

/// The level that this version supports. A new command, a new field or a changed meaning needs the next level.
pub const LEVEL: u32 = if cfg!(feature = "next-level") { CURRENT + 1 } else { CURRENT };
const CURRENT: u32 = 0;

/// Refuses a level above the one that this version supports, since this version may misread its data.
pub fn check(level: u32) -> Result<(), String> {
    match level.cmp(&LEVEL) {
        Ordering::Less | Ordering::Equal => Ok(()),
        Ordering::Greater => Err(format!("the mesh has level {level}, and this version supports level {LEVEL}")),
    }
}

/// The next level to commit, if every coordinator supports it. `own` is the leader's level; an entry of `others` is
/// `None` if that coordinator has not answered.
pub fn next(current: u32, own: u32, others: impl IntoIterator<Item = Option<u32>>) -> Option<u32> {
    let least = others.into_iter().try_fold(own, |least, one| Some(least.min(one?)))?;
    (least > current).then_some(least)
}

impl Command {
    /// The level that a mesh must have before this is proposed.
    pub fn level(&self) -> u32 {
        match self {
            Self::NameMesh { .. }
            | Self::ApplyManifest { .. }
            | Self::SetArmed { .. }
            | Self::RegisterAgent { .. }
            | Self::RetireAgent { .. }
            | Self::NoteNewer { .. }
            | Self::NoteUnheard { .. }
            | Self::AcceptWriter { .. }
            | Self::EndOthers { .. }
            | Self::ConfirmWriter { .. }
            | Self::BindJournal { .. }
            | Self::ForgetJournal { .. }
            | Self::DenyIdentity { .. }
            | Self::NoteCoordinator { .. }
            | Self::RetireCoordinator { .. }
            | Self::StartRun { .. }
            | Self::ChangeTarget { .. }
            | Self::OpenIntent { .. }
            | Self::CloseIntent { .. }
            | Self::FailStep { .. }
            | Self::Grant { .. }
            | Self::FinishWait { .. }
            | Self::Recheck { .. }
            | Self::Revoke { .. }
            | Self::ProveClosed { .. }
            | Self::SetAskList { .. }
            | Self::RetireAskLists { .. }
            | Self::NoteAddress { .. }
            | Self::Pause { .. }
            | Self::Resume { .. }
            | Self::Abort { .. }
            | Self::Retry { .. }
            | Self::Approve { .. }
            | Self::EnrollKey { .. }
            | Self::RevokeKey { .. }
            | Self::NoteMembership { .. }
            | Self::Erase { .. }
            | Self::Freeze { .. }
            | Self::Unfreeze { .. }
            | Self::Acknowledge { .. }
            | Self::SetTtls { .. }
            | Self::NoteOverdueDrill { .. }
            | Self::RecordGates { .. }
            | Self::RaiseAlert { .. }
            | Self::NoteAutomatic { .. }
            | Self::AskNotice { .. }
            | Self::CloseNotice { .. }
            | Self::TestNotices { .. }
            | Self::AcknowledgeNotices { .. }
            | Self::NoteAwsEvent { .. }
            | Self::NoteLoss { .. }
            | Self::RemoveService { .. }
            | Self::NoteUnprotected { .. }
            | Self::NoteDrift { .. }
            | Self::FenceAgain { .. }
            | Self::EndEpisode { .. }
            | Self::NoteReplicas { .. }
            | Self::NoteCertificate { .. }
            | Self::NoteStall { .. }
            | Self::Reconcile { .. }
            | Self::RaiseLevel { .. }
            | Self::Restored { .. } => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Fleet;

    #[test]
    fn a_level_is_committed_once_every_coordinator_supports_it_and_never_lowered() {
        assert_eq!(next(1, 3, [Some(3), Some(2)]), Some(2));
        assert_eq!(next(1, 3, [Some(3), Some(1)]), None, "one still runs an older version");
        assert_eq!(next(1, 3, [Some(3), None]), None, "one that does not answer may run an older version");
        let mut fleet = Fleet::default();
        assert!(fleet.raise_level(2).is_ok());
        assert!(fleet.raise_level(2).is_err() && fleet.raise_level(1).is_err());
        assert_eq!(fleet.level, 2);
    }
}
