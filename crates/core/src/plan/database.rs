//! Properties of steps on databases that do not follow from their role.

use super::{Action, PostgresStep, RdsStep, Role, SecurityGroupPurpose};

enum Database<'a> {
    Rds(&'a RdsStep),
    Postgres,
    /// A resource of [`crate::kinds`]. The role of the step shows whether it is a database.
    Kind,
}

impl Action {
    /// Whether observing this fence shows if its database accepts writes.
    pub const fn shows_writer(&self) -> bool {
        let shows = match self.database() {
            // A reboot ends the sessions of an instance that is closed already.
            Some(Database::Rds(step)) => !matches!(step, RdsStep::Reboot { .. }),
            Some(Database::Postgres | Database::Kind) => true,
            None => false,
        };
        shows && matches!(self.role(), Role::Fence)
    }

    /// Whether this check shows if the target's database is still a replica. A cluster that its provider hands over, such as
    /// Aurora, cannot get a second writer by a promotion.
    pub const fn checks_replica(&self) -> bool {
        matches!((self.database(), self.role()), (Some(Database::Rds(_) | Database::Postgres), Role::LookAtTarget))
    }

    /// Whether a new run may begin while a call of this action can still arrive.
    pub const fn is_harmless_when_late(&self) -> bool {
        match self.database() {
            Some(Database::Rds(step)) => step.is_harmless_when_late(),
            Some(Database::Postgres | Database::Kind) | None => !self.mutates(),
        }
    }

    /// The name of the snapshot that it makes.
    pub fn snapshot(&self) -> Option<&str> {
        let Self::Rds(RdsStep::Snapshot { snapshot, .. }) = self else { return None };
        Some(snapshot)
    }

    /// Makes a fence leave its database unchanged if that is a replica.
    pub(crate) fn spare_replica(&mut self) {
        if let Self::Rds(RdsStep::SetSecurityGroups { purpose: purpose @ SecurityGroupPurpose::Fence, .. }) = self {
            *purpose = SecurityGroupPurpose::FencePrimary;
        }
        if let Self::Postgres(PostgresStep::Fence { replica_ok, .. }) = self {
            *replica_ok = true;
        }
    }

    const fn database(&self) -> Option<Database<'_>> {
        match self {
            Self::Rds(step) => Some(Database::Rds(step)),
            Self::Postgres(_) => Some(Database::Postgres),
            Self::Kind { .. } => Some(Database::Kind),
            Self::Grant
            | Self::Dns(_)
            | Self::HookFence { .. }
            | Self::HookUnfence { .. }
            | Self::ApiGateway(_)
            | Self::HttpVerify { .. }
            | Self::SnsNotify { .. }
            | Self::ClientsLeave { .. }
            | Self::ResolversAnswer { .. }
            | Self::RunProgram { .. }
            | Self::Wait { .. }
            | Self::Approve { .. }
            | Self::OtherRun { .. }
            | Self::Rehearse
            | Self::Notify { .. } => None,
        }
    }
}
