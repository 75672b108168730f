//! The steps that an RDS database contributes to plans.
//!
//! Reprotection deletes nothing. A former instance gets another identifier and a snapshot, and is kept until an
//! operator releases it; its successor is created under the manifest's identifier. The first change waits until calls
//! of older runs to that identifier have expired, so that none reaches the successor.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesh_model::ids::{Generation, RegionId};

use super::Rds;
use super::step::{FormerInstance, RETAINED_SUFFIX, RdsStep, SecurityGroupPurpose};
use crate::rds::RdsInstance;
use crate::writer::{RebuildStep, RegionHistory, ReprotectSteps, Writer, WriterResult};
use crate::{ResourceStep, ServiceContext, StepDraft};

/// RDS renames an instance within minutes (AWS, "Renaming a DB instance").
const RENAME_TIMEOUT: Duration = Duration::from_secs(3600);
/// The longest time for a snapshot, or a cross-region copy, of many terabytes. A retry continues to wait.
const COPY_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// Longest identifier of a DB instance.
const IDENTIFIER_MAX: usize = 63;

struct RdsWriter<'m> {
    name: &'m str,
    instances: &'m BTreeMap<RegionId, RdsInstance>,
    from: &'m RegionId,
    to: &'m RegionId,
    old: &'m RdsInstance,
    new: &'m RdsInstance,
    /// The retention of automated backups.
    retention_days: u32,
}

pub(super) fn build<'m>(resource: &'m Rds, name: &'m str, from: &'m RegionId, to: &'m RegionId) -> WriterResult<'m> {
    let (instances, retention_days) = (&resource.instances, resource.backup_retention_days);
    let instance =
        |region: &RegionId| instances.get(region).ok_or_else(|| format!("{name} has no instance in {region}"));
    Ok(Box::new(RdsWriter { name, instances, from, to, old: instance(from)?, new: instance(to)?, retention_days }))
}

impl Writer for RdsWriter<'_> {
    fn name(&self) -> &str {
        self.name
    }

    fn preflight(&self, promoted_ok: bool) -> StepDraft {
        let step = RdsStep::CheckReplica {
            instance: self.new.instance.clone(),
            source_instance: self.old.instance.clone(),
            source_region: self.from.clone(),
            fence_security_group: self.new.fence_security_group.clone(),
            standalone_ok: promoted_ok,
        };
        draft(format!("check that {} can be promoted", self.new.instance), step)
    }

    fn await_lag(&self, lag_max: Duration) -> (String, ResourceStep) {
        let instance = self.new.instance.clone();
        (instance.clone(), ResourceStep::Rds(RdsStep::AwaitLag { instance, lag_max }))
    }

    fn fence(&self) -> Vec<StepDraft> {
        let RdsInstance { instance, security_groups, fence_security_group, .. } = self.old;
        let set = |security_groups, purpose| {
            ResourceStep::Rds(RdsStep::SetSecurityGroups { instance: instance.clone(), security_groups, purpose })
        };
        let fence = StepDraft {
            title: format!("fence {instance}: only the fence security group"),
            action: set(BTreeSet::from([fence_security_group.clone()]), SecurityGroupPurpose::Fence),
            undo: Some(set(security_groups.clone(), SecurityGroupPurpose::Unfence)),
        };
        let reboot = RdsStep::Reboot { instance: instance.clone() };
        vec![fence, draft(format!("reboot {instance}: end its open sessions"), reboot)]
    }

    fn catch_up(&self) -> StepDraft {
        let title = format!("wait until {} has every write of {}", self.new.instance, self.old.instance);
        draft(title, RdsStep::AwaitCaughtUp { instance: self.new.instance.clone() })
    }

    fn promote(&self) -> StepDraft {
        let instance = self.new.instance.clone();
        draft(format!("promote {instance}"), RdsStep::Promote { instance, backup_retention_days: self.retention_days })
    }

    fn after_promotion(&self) -> Option<StepDraft> {
        let (instance, days) = (self.new.instance.clone(), self.retention_days);
        Some(draft(
            format!("keep {days} days of backups of {instance}"),
            RdsStep::SetBackupRetention { instance, days },
        ))
    }

    fn watch_clients(&self, _: u32) -> Option<StepDraft> {
        None
    }

    fn reprotect(&self, context: &ServiceContext<'_>, history: RegionHistory) -> ReprotectSteps {
        let former = FormerInstance {
            instance: self.new.instance.clone(),
            retained_name: retained_identifier(&self.new.instance, history.demoted_at),
            fence_security_group: self.new.fence_security_group.clone(),
            security_groups: self.new.security_groups.clone(),
            source_instance: self.old.instance.clone(),
            source_region: self.from.clone(),
            instances: self.instances.iter().map(|(region, spec)| (region.clone(), spec.instance.clone())).collect(),
            placement: self.new.placement.clone(),
        };
        let (FormerInstance { instance, retained_name, source_instance, .. }, region) = (&former, self.to);
        let warning = match history.has_written {
            true => format!(
                "if {instance} does not replicate from {source_instance} yet, it is kept as {retained_name} in {region} and \
                 continues to cost money: delete it when you no longer need it"
            ),
            false => format!(
                "if there is no {instance} in {region} yet, it is created with the settings of {source_instance}; one \
                 that replicates from another instance is replaced, and kept as {retained_name}"
            ),
        };
        ReprotectSteps { steps: reprotect_steps(context, &former, self.retention_days), warning: Some(warning) }
    }

    fn rejoin(&self, _: &ServiceContext<'_>) -> Option<RebuildStep> {
        None
    }
}

fn reprotect_steps(context: &ServiceContext<'_>, former: &FormerInstance, days: u32) -> Vec<RebuildStep> {
    let (preflight_timeout, change_timeout) = (context.fence_timeout, context.promote_timeout);
    let FormerInstance { instance, retained_name, source_instance, .. } = former;
    let former = || former.clone();
    let rebuild = |title: String, step: RdsStep, after: Option<&RebuildStep>, timeout: Duration| RebuildStep {
        draft: draft(title, step),
        at_source: false,
        after: after.map(|before| before.draft.action.name()),
        timeout,
        attempts_max: None,
    };

    let title = format!("check that {instance} is fenced, and read its settings");
    let preflight = rebuild(title, RdsStep::CheckFormer { former: former() }, None, preflight_timeout);
    let title = format!("ensure that {source_instance} has backups: RDS creates replicas from them");
    let step = RdsStep::SetBackupRetention { instance: source_instance.clone(), days };
    let back_up = RebuildStep { at_source: true, ..rebuild(title, step, Some(&preflight), change_timeout) };
    let title = format!("rename the old {instance} to {retained_name}");
    let rename = rebuild(title, RdsStep::Rename { former: former() }, Some(&back_up), RENAME_TIMEOUT);
    let step = RdsStep::Snapshot { instance: retained_name.clone(), snapshot: retained_name.clone() };
    let snapshot = rebuild(format!("keep a snapshot of {retained_name}"), step, Some(&rename), COPY_TIMEOUT);
    let title = format!("make {instance} a replica of {source_instance}");
    let create = rebuild(title, RdsStep::CreateReplica { former: former() }, Some(&rename), change_timeout);
    let step = RdsStep::AwaitLag { instance: instance.clone(), lag_max: context.rpo };
    let await_lag = rebuild(format!("wait until {instance} replicates"), step, Some(&create), COPY_TIMEOUT);
    let title = format!("set the parameter group of {instance}");
    let set_parameters =
        rebuild(title, RdsStep::SetParameterGroup { former: former() }, Some(&await_lag), change_timeout);
    vec![preflight, back_up, rename, snapshot, create, await_lag, set_parameters]
}

pub(super) fn retained_identifier(instance: &str, generation: Generation) -> String {
    let suffix = format!("{RETAINED_SUFFIX}{generation}");
    let prefix_max = IDENTIFIER_MAX.saturating_sub(suffix.len());
    let prefix: String = instance.chars().take(prefix_max).collect();
    format!("{}{suffix}", prefix.trim_end_matches('-'))
}

const fn draft(title: String, step: RdsStep) -> StepDraft {
    StepDraft::new(title, ResourceStep::Rds(step))
}

#[cfg(test)]
mod tests {
    use mesh_model::ids::Generation;

    #[test]
    fn an_identifier_is_never_longer_than_rds_allows() {
        for length in [1, 40, 50, 63] {
            let name = super::retained_identifier(&"x".repeat(length), Generation(1_234));
            assert!(name.len() <= 63 && name.ends_with("-retained-g1234"), "{name}");
        }
        assert!(!super::retained_identifier(&format!("{}-y", "x".repeat(50)), Generation(1)).contains("--"));
    }
}
