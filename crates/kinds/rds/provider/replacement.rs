//! The instance of a formerly active region, and the replica that replaces it under the same identifier.
//!
//! Every step checks both identifiers, so that it can continue from a run that was aborted halfway or from a replica
//! that a person created.

use std::collections::BTreeSet;

use mesh_core::kinds::rds::{FormerInstance, RETAINED_SUFFIX};
use mesh_core::plan::job::ResourceObservation;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::client::{Instance, InstanceSettings};
use super::security_groups::are_active;
use super::{Availability, availability, blocked_as_stuck, pending_transition, ready};

/// The instances under the original identifier and under the retained name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum IdentifierState<'i> {
    /// A replica of the desired source. `retained`: the old instance exists, too.
    Replicating { replica: &'i Instance, retained: bool },
    /// The old instance, at the identifier that the replica is to get.
    Former(&'i Instance),
    /// The old instance is renamed, and its identifier is free.
    Free { retained: &'i Instance },
    /// The old instance is renamed, but its identifier is used by an instance that does not replicate from the source.
    Conflict,
    /// Neither identifier is in use.
    Absent,
}

/// The read-back of the step that renames an instance, for the one that takes its snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RenameOutput {
    pub retained: bool,
}

/// The part of the first check's read-back that the step that renames the old instance uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(super) struct PreflightOutput {
    #[serde(default)]
    resource_id: Option<String>,
}

impl<'i> IdentifierState<'i> {
    pub(super) fn from_instances(
        former: &FormerInstance,
        current: Option<&'i Instance>,
        renamed: Option<&'i Instance>,
    ) -> Self {
        let replicates_source = |observed: &Instance| {
            observed.source_id() == Some(observed.id.sibling(&former.source_region, &former.source_instance))
        };
        match (current, renamed) {
            (Some(replica), _) if replicates_source(replica) => {
                Self::Replicating { replica, retained: renamed.is_some() }
            }
            (Some(observed), None) => Self::Former(observed),
            (Some(_), Some(_)) => Self::Conflict,
            (None, Some(retained)) => Self::Free { retained },
            (None, None) => Self::Absent,
        }
    }
}

/// `settings` are those of the old instance.
pub(super) fn check(
    former: &FormerInstance,
    state: &IdentifierState<'_>,
    settings: Option<&InstanceSettings>,
) -> ResourceObservation {
    if settings.is_some_and(InstanceSettings::needs_presigned_url)
        && !matches!(state, IdentifierState::Replicating { .. })
    {
        return ResourceObservation::blocked(
            "an encrypted cross-region replica needs a pre-signed URL in this AWS partition, which the mesh does \
             not create: create the replica with the AWS CLI (--source-region), then reprotect again",
        );
    }
    match state {
        IdentifierState::Replicating { replica, .. } => {
            satisfied(&json!({ "source": replica.source, "status": replica.status }))
        }
        IdentifierState::Free { retained } => satisfied(&describe(retained, settings)),
        IdentifierState::Former(observed) => {
            rename_blocker(former, observed).unwrap_or_else(|| satisfied(&describe(observed, settings)))
        }
        IdentifierState::Conflict => name_conflict(former),
        IdentifierState::Absent => check_placement(former).unwrap_or_else(|| satisfied(&json!({ "instance": null }))),
    }
}

/// Blocks the step if another instance, which was never checked, has taken the identifier since the check.
pub(super) fn check_same_instance(
    state: &IdentifierState<'_>,
    preflight_output: Option<PreflightOutput>,
) -> Option<ResourceObservation> {
    let IdentifierState::Former(observed) = state else { return None };
    let checked_id = preflight_output?.resource_id.filter(|checked_id| *checked_id != observed.resource_id)?;
    Some(ResourceObservation::blocked(format!(
        "{} is another instance now ({}, not {checked_id}): somebody replaced it. Reprotect again, so that it is \
         checked first",
        observed.id, observed.resource_id
    )))
}

pub(super) fn rename(former: &FormerInstance, state: &IdentifierState<'_>, accepted: bool) -> ResourceObservation {
    let done = |retained: bool| satisfied(&json!(RenameOutput { retained }));
    match state {
        IdentifierState::Replicating { retained, .. } => done(*retained),
        IdentifierState::Free { retained } => match availability(retained) {
            Availability::Ready => done(true),
            Availability::Transitioning => pending_transition(retained),
            Availability::Stuck => blocked_as_stuck(retained),
        },
        IdentifierState::Former(observed) => rename_blocker(former, observed)
            .unwrap_or_else(|| ready(&json!({ "instance": former.instance, "status": observed.status }), accepted)),
        IdentifierState::Conflict => name_conflict(former),
        IdentifierState::Absent => check_placement(former).unwrap_or_else(|| done(false)),
    }
}

pub(super) fn create(former: &FormerInstance, state: &IdentifierState<'_>, accepted: bool) -> ResourceObservation {
    match state {
        IdentifierState::Replicating { replica, .. } => satisfied(&json!({
            "source": replica.source,
            "status": replica.status,
            "provider_time_ms": replica.observed_at,
        })),
        IdentifierState::Free { .. } => ready(&json!({ "instance": null }), accepted),
        IdentifierState::Former(_) | IdentifierState::Conflict => name_conflict(former),
        IdentifierState::Absent => {
            check_placement(former).unwrap_or_else(|| ready(&json!({ "instance": null }), accepted))
        }
    }
}

/// The call that is still needed to apply the parameter group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum PendingChange {
    Group { name: String },
    Reboot,
}

/// `declared` is the manifest's parameter group, used for a replica that replaces no older instance.
pub(super) fn parameter_group(
    observed: &Instance,
    current: &InstanceSettings,
    retained: Option<&InstanceSettings>,
    declared: Option<&String>,
) -> ResourceObservation {
    match availability(observed) {
        Availability::Stuck => return blocked_as_stuck(observed),
        Availability::Transitioning => return pending_transition(observed),
        Availability::Ready => {}
    }
    let applied = current.parameter_group.as_ref();
    let retained_group = |retained: &InstanceSettings| Some(retained.parameter_group.as_ref()?.0.clone());
    let desired = match retained {
        Some(retained) => {
            Some(retained).filter(|retained| major_version(retained) == major_version(current)).and_then(retained_group)
        }
        None => declared.cloned(),
    };
    let missing = match (&desired, applied) {
        (Some(desired), applied) if applied.map(|(name, _)| name) != Some(desired) => {
            PendingChange::Group { name: desired.clone() }
        }
        (_, Some((_, state))) if state == "pending-reboot" => PendingChange::Reboot,
        (_, Some((name, state))) if state == "applying" => {
            return ResourceObservation::Pending { note: format!("the parameter group {name} is being applied") };
        }
        (_, applied) => return satisfied(&json!({ "parameter_group": applied.map(|(name, _)| name) })),
    };
    ResourceObservation::Ready { before: json!(missing).to_string() }
}

/// A parameter group belongs to one major version: `15.8` and `15.10` share it.
fn major_version(settings: &InstanceSettings) -> &str {
    settings.engine_version.split('.').next().unwrap_or_default()
}

/// Why the old instance cannot be renamed: it may accept writes, or RDS would refuse.
fn rename_blocker(former: &FormerInstance, observed: &Instance) -> Option<ResourceObservation> {
    match availability(observed) {
        Availability::Stuck => return Some(blocked_as_stuck(observed)),
        Availability::Transitioning => return Some(pending_transition(observed)),
        Availability::Ready => {}
    }
    if let Some(cluster) = observed.cluster() {
        return Some(ResourceObservation::blocked(format!(
            "{} is a member of the DB cluster {cluster}, which the mesh does not rebuild",
            former.instance
        )));
    }
    if let Some(source) = observed.source.as_ref().filter(|_| !has_source_in_service(former, observed)) {
        return Some(ResourceObservation::blocked(format!(
            "{} replicates from {source}, which is not a database of this service: the mesh does not manage this \
             instance. Correct the manifest, or free the name yourself",
            observed.id
        )));
    }
    let fence_groups = BTreeSet::from([former.fence_security_group.clone()]);
    let is_unfenced = observed.source.is_none() && !are_active(observed, &fence_groups);
    is_unfenced.then(|| {
        ResourceObservation::blocked(format!(
            "{} may accept writes: its security groups are {}, not {} alone. It is not changed until it is fenced",
            former.instance,
            observed.security_groups.keys().cloned().collect::<Vec<_>>().join(", "),
            former.fence_security_group
        ))
    })
}

/// Whether the instance's source is this database in another region, or a renamed old instance there.
fn has_source_in_service(former: &FormerInstance, observed: &Instance) -> bool {
    let Some(source) = observed.source_id() else { return false };
    former.instances.iter().any(|(region, name)| {
        let own = observed.id.sibling(region, name);
        let was_own = source.name.rsplit_once(RETAINED_SUFFIX).is_some_and(|(prefix, generation)| {
            !prefix.is_empty() && own.name.starts_with(prefix) && generation.parse::<u64>().is_ok()
        });
        source == own || was_own && source == own.sibling(region, &source.name)
    })
}

fn name_conflict(former: &FormerInstance) -> ResourceObservation {
    let FormerInstance { instance, retained_name, source_instance, .. } = former;
    ResourceObservation::blocked(format!(
        "{instance} is not a replica of {source_instance}, and an older instance is kept as {retained_name}: \
         rename {instance}, then reprotect again. Do not delete it: it may have writes that no other instance has"
    ))
}

/// Blocks the step if neither instance exists and the manifest does not say where to create a new replica.
fn check_placement(former: &FormerInstance) -> Option<ResourceObservation> {
    let FormerInstance { instance, retained_name, source_instance, source_region, placement, .. } = former;
    placement.subnet_group.is_none().then(|| {
        ResourceObservation::blocked(format!(
            "there is neither {instance} nor {retained_name}, and the manifest specifies no `subnet-group` for a \
             new replica: add it to the instance, with its `kms-key`, or create {instance} as a replica of \
             {source_instance} of {source_region} yourself. Then reprotect again"
        ))
    })
}

fn describe(observed: &Instance, settings: Option<&InstanceSettings>) -> serde_json::Value {
    json!({
        "instance": observed.id.name,
        "resource_id": observed.resource_id,
        "status": observed.status,
        "class": settings.and_then(|settings| settings.class.as_ref()),
        "subnet_group": settings.and_then(|settings| settings.subnet_group.as_ref()),
        "parameter_group": settings.and_then(|settings| Some(&settings.parameter_group.as_ref()?.0)),
        "kms_key": settings.and_then(|settings| settings.kms_key.as_ref()),
        "multi_az": settings.map(|settings| settings.multi_az),
    })
}

fn satisfied(read_back: &serde_json::Value) -> ResourceObservation {
    ResourceObservation::Satisfied { read_back: read_back.to_string() }
}

#[cfg(test)]
mod tests;
