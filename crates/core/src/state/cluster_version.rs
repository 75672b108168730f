//! Versions N and N+1 in one mesh.
//!
//! Each release that can apply more than the previous one has a new cluster version. The mesh commits a cluster version
//! once every coordinator supports it, and no command of a higher one is proposed: an upgrade can be done one
//! coordinator at a time, and be rolled back until the last has it.

use std::cmp::Ordering;

use super::Command;

/// The cluster version that this build supports. A new command, a new field or a changed meaning needs the next one.
pub const CLUSTER_VERSION: u32 = if cfg!(feature = "next-level") { CURRENT + 1 } else { CURRENT };
const CURRENT: u32 = 0;

/// Refuses a cluster version above the supported one, since this build may misread its data.
pub fn check(version: u32) -> Result<(), String> {
    match version.cmp(&CLUSTER_VERSION) {
        Ordering::Less | Ordering::Equal => Ok(()),
        Ordering::Greater => Err(format!(
            "the mesh has cluster version {version}, and this build supports cluster version {CLUSTER_VERSION}"
        )),
    }
}

/// The next cluster version to commit, if every coordinator supports it. `own` is the leader's cluster version; an
/// entry of `others` is `None` if that coordinator has not answered.
pub fn next(current: u32, own: u32, others: impl IntoIterator<Item = Option<u32>>) -> Option<u32> {
    let lowest = others.into_iter().try_fold(own, |lowest, version| Some(lowest.min(version?)))?;
    (lowest > current).then_some(lowest)
}

impl Command {
    /// The cluster version that a mesh must have before this is proposed.
    pub fn min_cluster_version(&self) -> u32 {
        match self {
            Self::NameMesh { .. }
            | Self::ApplyManifest { .. }
            | Self::SetEnabled { .. }
            | Self::RegisterAgent { .. }
            | Self::RetireAgent { .. }
            | Self::RecordNewerGeneration { .. }
            | Self::RecordMissingReports { .. }
            | Self::AcceptWriter { .. }
            | Self::RevokeOthers { .. }
            | Self::ConfirmWriter { .. }
            | Self::BindJournal { .. }
            | Self::ForgetJournal { .. }
            | Self::DenyIdentity { .. }
            | Self::RecordCoordinator { .. }
            | Self::RetireCoordinator { .. }
            | Self::StartRun { .. }
            | Self::ChangeTarget { .. }
            | Self::OpenIntent { .. }
            | Self::FinishIntent { .. }
            | Self::FailStep { .. }
            | Self::Grant { .. }
            | Self::FinishWait { .. }
            | Self::Recheck { .. }
            | Self::Revoke { .. }
            | Self::ProveFenced { .. }
            | Self::SetLeasePeers { .. }
            | Self::RetireLeasePeers { .. }
            | Self::RecordAddress { .. }
            | Self::Pause { .. }
            | Self::Resume { .. }
            | Self::Abort { .. }
            | Self::Retry { .. }
            | Self::Approve { .. }
            | Self::EnrollKey { .. }
            | Self::RevokeKey { .. }
            | Self::RecordMembership { .. }
            | Self::Erase { .. }
            | Self::Freeze { .. }
            | Self::Unfreeze { .. }
            | Self::Acknowledge { .. }
            | Self::SetTtls { .. }
            | Self::RecordOverdueDrill { .. }
            | Self::RecordGates { .. }
            | Self::RaiseAlert { .. }
            | Self::RecordFailoverNeeded { .. }
            | Self::AssignNotification { .. }
            | Self::FinishNotification { .. }
            | Self::TestNotifications { .. }
            | Self::AcknowledgeNotifications { .. }
            | Self::RecordAwsEvent { .. }
            | Self::RecordLoss { .. }
            | Self::RemoveService { .. }
            | Self::RecordNotReady { .. }
            | Self::RecordDrift { .. }
            | Self::Refence { .. }
            | Self::ResolveAlert { .. }
            | Self::RecordDivergence { .. }
            | Self::RecordCertificateExpiry { .. }
            | Self::RecordStall { .. }
            | Self::ResolveLostWrites { .. }
            | Self::RaiseClusterVersion { .. }
            | Self::Restored { .. } => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::ClusterState;

    #[test]
    fn a_cluster_version_is_committed_once_every_coordinator_supports_it_and_never_lowered() {
        assert_eq!(next(1, 3, [Some(3), Some(2)]), Some(2));
        assert_eq!(next(1, 3, [Some(3), Some(1)]), None, "one still runs an older version");
        assert_eq!(next(1, 3, [Some(3), None]), None, "one that does not answer may run an older version");
        let mut cluster = ClusterState::default();
        assert!(cluster.raise_cluster_version(2).is_ok());
        assert!(cluster.raise_cluster_version(2).is_err() && cluster.raise_cluster_version(1).is_err());
        assert_eq!(cluster.cluster_version, 2);
    }
}
