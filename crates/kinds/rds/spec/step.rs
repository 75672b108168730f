//! The steps on a DB instance: their parameters, roles and wording.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesh_model::ids::{Generation, RegionId};
use mesh_model::role::StepRole;
use mesh_model::step_output::StepOutput;
use serde::{Deserialize, Serialize};

use crate::rds::ReplicaPlacement;
use crate::{FencePurpose, ResourceStep, StepDraft, StepProperties, StepSpec};

/// What one step does to one DB instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type")]
pub enum RdsStep {
    /// Checks, before any change, that the target can take over: it is not fenced, and is an available replica of
    /// `source_instance` in `source_region`. With `standalone_ok`, it may have been promoted manually, if an agent saw
    /// it replicate from that source before.
    #[serde(rename = "rds-check-replica")]
    CheckReplica {
        instance: String,
        source_instance: String,
        source_region: RegionId,
        fence_security_group: String,
        standalone_ok: bool,
    },
    /// ModifyDBInstance: exactly these security groups, applied at once. Fence and unfence are both this.
    #[serde(rename = "rds-set-security-groups")]
    SetSecurityGroups { instance: String, security_groups: BTreeSet<String>, purpose: SecurityGroupPurpose },
    /// RebootDBInstance: ends the sessions that outlived a fence.
    #[serde(rename = "rds-reboot")]
    Reboot { instance: String },
    /// Waits until the replica reports no lag, measured after the fence.
    #[serde(rename = "rds-await-caught-up")]
    AwaitCaughtUp { instance: String },
    /// PromoteReadReplica, until the instance serves and has no source.
    #[serde(rename = "rds-promote")]
    Promote { instance: String, backup_retention_days: u32 },
    /// ModifyDBInstance: automated backups on, as failback needs.
    #[serde(rename = "rds-set-backup-retention")]
    SetBackupRetention { instance: String, days: u32 },
    /// CreateDBSnapshot: keeps what the instance accepted and its successor lacks, until the snapshot is available.
    #[serde(rename = "rds-snapshot")]
    Snapshot { instance: String, snapshot: String },
    /// Waits until the replica is available, replicates, and is at most `lag_max` behind its source.
    #[serde(rename = "rds-await-lag")]
    AwaitLag { instance: String, lag_max: Duration },
    /// Checks the instance that the replica will replace: a fenced former primary, a replica of another source, or one
    /// that is already renamed.
    #[serde(rename = "rds-check-former")]
    CheckFormer { former: FormerInstance },
    /// ModifyDBInstance with a new identifier: the name is free for the replica, the data is kept.
    #[serde(rename = "rds-rename")]
    Rename { former: FormerInstance },
    /// CreateDBInstanceReadReplica under the name that became free, with the settings of the instance that had it.
    #[serde(rename = "rds-create-replica")]
    CreateReplica { former: FormerInstance },
    /// ModifyDBInstance and RebootDBInstance: applies the parameter group of the renamed instance. RDS accepts none
    /// when it creates a PostgreSQL replica.
    #[serde(rename = "rds-set-parameter-group")]
    SetParameterGroup { former: FormerInstance },
}

/// The suffix of the identifier under which an old instance is kept. A generation follows it.
pub const RETAINED_SUFFIX: &str = "-retained-g";

/// A DB instance of a formerly active region, and the replica that replaces it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerInstance {
    /// The identifier that the replica gets.
    pub instance: String,
    /// The identifier under which the old instance is kept.
    pub retained_name: String,
    pub fence_security_group: String,
    /// The security groups of the replica.
    pub security_groups: BTreeSet<String>,
    pub source_instance: String,
    pub source_region: RegionId,
    /// The database's instance in each region of the service. A replica of any other instance is not ours, and is left
    /// alone.
    pub instances: BTreeMap<RegionId, String>,
    /// Where a replica is created if there is no old instance.
    pub placement: ReplicaPlacement,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SecurityGroupPurpose {
    Fence,
    /// Fences it unless it is a replica, which accepts no writes and may be left to its readers.
    FencePrimary,
    Unfence,
}

impl RdsStep {
    // Names of the steps whose read-backs later steps need.
    pub const FENCE: &str = "rds-fence";
    pub const REBOOT: &str = "rds-reboot";
    pub const AWAIT_CAUGHT_UP: &str = "rds-await-caught-up";
    pub const BACKUP_RETENTION: &str = "rds-backup-retention";
    pub const CHECK_FORMER: &str = "rds-check-former";
    pub const RENAME: &str = "rds-rename";
    pub const CREATE_REPLICA: &str = "rds-create-replica";

    /// Whether a late call neither fences nor unfences a database, nor changes its source.
    const fn is_harmless_when_late(&self) -> bool {
        match self {
            Self::CheckReplica { .. }
            | Self::AwaitCaughtUp { .. }
            | Self::AwaitLag { .. }
            | Self::CheckFormer { .. } => true,
            Self::SetBackupRetention { .. } | Self::Snapshot { .. } | Self::SetParameterGroup { .. } => true,
            Self::SetSecurityGroups { .. }
            | Self::Reboot { .. }
            | Self::Promote { .. }
            | Self::Rename { .. }
            | Self::CreateReplica { .. } => false,
        }
    }

    /// The identifier of the instance that it acts on.
    pub fn instance(&self) -> &str {
        match self {
            Self::SetSecurityGroups { instance, .. }
            | Self::CheckReplica { instance, .. }
            | Self::Reboot { instance }
            | Self::AwaitCaughtUp { instance }
            | Self::Promote { instance, .. }
            | Self::SetBackupRetention { instance, .. }
            | Self::Snapshot { instance, .. }
            | Self::AwaitLag { instance, .. } => instance,
            Self::CheckFormer { former }
            | Self::Rename { former }
            | Self::CreateReplica { former }
            | Self::SetParameterGroup { former } => &former.instance,
        }
    }
}

impl StepSpec for RdsStep {
    fn name(&self) -> &'static str {
        match self {
            Self::SetSecurityGroups {
                purpose: SecurityGroupPurpose::Fence | SecurityGroupPurpose::FencePrimary,
                ..
            } => Self::FENCE,
            Self::SetSecurityGroups { purpose: SecurityGroupPurpose::Unfence, .. } => "rds-unfence",
            Self::CheckReplica { .. } => "rds-check-replica",
            Self::Reboot { .. } => Self::REBOOT,
            Self::AwaitCaughtUp { .. } => Self::AWAIT_CAUGHT_UP,
            Self::Promote { .. } => "rds-promote",
            Self::SetBackupRetention { .. } => Self::BACKUP_RETENTION,
            Self::Snapshot { .. } => "rds-snapshot",
            Self::AwaitLag { .. } => "rds-await-lag",
            Self::CheckFormer { .. } => Self::CHECK_FORMER,
            Self::Rename { .. } => Self::RENAME,
            Self::CreateReplica { .. } => Self::CREATE_REPLICA,
            Self::SetParameterGroup { .. } => "rds-parameter-group",
        }
    }

    fn role(&self) -> StepRole {
        match self {
            Self::CheckReplica { .. } => StepRole::TargetPreflight,
            Self::CheckFormer { .. } => StepRole::Preflight,
            Self::SetSecurityGroups {
                purpose: SecurityGroupPurpose::Fence | SecurityGroupPurpose::FencePrimary,
                ..
            }
            | Self::Reboot { .. } => StepRole::Fence,
            Self::AwaitCaughtUp { .. } => StepRole::CatchUp,
            Self::AwaitLag { .. } => StepRole::AwaitLag,
            Self::Promote { .. } => StepRole::Promote,
            Self::SetSecurityGroups { purpose: SecurityGroupPurpose::Unfence, .. } => StepRole::Unfence,
            Self::SetBackupRetention { .. }
            | Self::Snapshot { .. }
            | Self::Rename { .. }
            | Self::CreateReplica { .. }
            | Self::SetParameterGroup { .. } => StepRole::Rebuild,
        }
    }

    fn details(&self, duration: fn(Duration) -> String) -> String {
        match self {
            Self::SetSecurityGroups { instance, security_groups, .. } => {
                let groups: Vec<&str> = security_groups.iter().map(String::as_str).collect();
                format!("security groups of {instance} become {}", groups.join(", "))
            }
            Self::Reboot { instance } => format!("reboot {instance}, which ends its sessions"),
            Self::CheckReplica { instance, source_instance, source_region, .. } => {
                format!(
                    "check that {instance} is available and replicates from {source_instance} of \
                     {source_region}; changes nothing"
                )
            }
            Self::AwaitCaughtUp { instance } => format!("wait until {instance} has caught up with the fenced primary"),
            Self::Promote { instance, backup_retention_days } => {
                format!("promote {instance}, backups kept {backup_retention_days} days")
            }
            Self::Snapshot { instance, snapshot } => format!("snapshot {snapshot} of {instance}"),
            Self::AwaitLag { instance, lag_max } => {
                format!("wait until {instance} replicates and is at most {} behind", duration(*lag_max))
            }
            Self::CheckFormer { former } => format!(
                "check that {} accepts no writes, or is already renamed to {}; changes nothing",
                former.instance, former.retained_name
            ),
            Self::Rename { former } => {
                format!("rename {} to {}, which frees its identifier", former.instance, former.retained_name)
            }
            Self::CreateReplica { former } => format!(
                "create {}, a replica of {} of {}, with the settings of {}",
                former.instance, former.source_instance, former.source_region, former.retained_name
            ),
            Self::SetParameterGroup { former } => {
                format!(
                    "{} gets the parameter group of {}, and a reboot if that is needed",
                    former.instance, former.retained_name
                )
            }
            Self::SetBackupRetention { instance, days } => format!("backups of {instance} kept {days} days"),
        }
    }

    fn precondition(&self) -> &'static str {
        match self {
            Self::SetSecurityGroups { .. } => "the instance exists and is available",
            Self::CheckReplica { .. } => "none",
            Self::Reboot { .. } => "the instance is available and has only the fence security group",
            Self::AwaitCaughtUp { .. } => "the instance is a replica that replicates",
            Self::Promote { .. } => "the instance is an available replica, or already promoted",
            Self::SetBackupRetention { .. } => "the instance is available and is not a replica",
            Self::Snapshot { .. } => "the instance is available",
            Self::AwaitLag { .. } => "the instance is a replica",
            Self::CheckFormer { .. } => "none",
            Self::Rename { .. } => "the instance is fenced, or is a replica of another source",
            Self::CreateReplica { .. } => "the identifier is free, and the source keeps automated backups",
            Self::SetParameterGroup { .. } => "the instance is available",
        }
    }

    fn read_back(&self) -> &'static str {
        match self {
            Self::SetSecurityGroups { .. } => "the instance is available and its active groups are exactly these",
            Self::CheckReplica { .. } => {
                "the instance is available, replicates from the old primary, and is not fenced"
            }
            Self::Reboot { .. } => "a restart event later than the fence, and the instance is available",
            Self::AwaitCaughtUp { .. } => "a lag of zero, measured after the fence",
            Self::Promote { .. } => "the instance is available or backing up, and names no source",
            Self::SetBackupRetention { .. } => "this retention period is in effect",
            Self::Snapshot { .. } => "the snapshot is available",
            Self::AwaitLag { .. } => "the instance is available and replicates, and its lag is within the limit",
            Self::CheckFormer { .. } => "the instance accepts no writes; its settings are recorded",
            Self::Rename { .. } => "the instance is available under its new identifier, and the old one is free",
            Self::CreateReplica { .. } => {
                "an instance of this name replicates from the source, or is being created as its replica"
            }
            Self::SetParameterGroup { .. } => "the parameter group is in effect, and the instance replicates",
        }
    }

    fn properties(&self) -> StepProperties {
        StepProperties {
            harmless_when_late: self.is_harmless_when_late(),
            completes_fence: matches!(self, Self::Reboot { .. }),
            catch_up_accepts_standalone: true,
            ..StepProperties::DEFAULT
        }
    }

    fn resource(&self, region: &RegionId) -> String {
        format!("rds/{region}/{}", self.instance())
    }

    fn fence_for(&self, usage: FencePurpose) -> Option<ResourceStep> {
        let Self::SetSecurityGroups { instance, security_groups, purpose: SecurityGroupPurpose::Fence } = self.clone()
        else {
            return None;
        };
        let purpose = match usage {
            FencePurpose::ReturnedRegion => SecurityGroupPurpose::Fence,
            FencePurpose::Standby => SecurityGroupPurpose::FencePrimary,
        };
        Some(Self::SetSecurityGroups { instance, security_groups, purpose }.into())
    }

    /// Nothing writes after the reboot, so the snapshot has every write.
    fn retain_lost_writes(&self, failover: Generation, to: &RegionId) -> Option<StepDraft> {
        let Self::Reboot { instance } = self else { return None };
        let step =
            Self::Snapshot { instance: instance.clone(), snapshot: format!("{instance}{RETAINED_SUFFIX}{failover}") };
        Some(StepDraft::new(format!("keep a snapshot of {instance}: it may have writes that {to} lacks"), step.into()))
    }

    fn snapshot(&self) -> Option<&str> {
        let Self::Snapshot { snapshot, .. } = self else { return None };
        Some(snapshot)
    }

    fn replication_problem(&self, output: &StepOutput) -> Option<String> {
        let Self::CheckReplica { source_instance, .. } = self else { return None };
        if let Some(broken) = &output.replication_broken {
            return Some(format!("its replication from {source_instance} is broken ({broken})"));
        }
        output
            .standalone
            .then(|| format!("it was promoted manually, and no longer receives writes from {source_instance}"))
    }
}
