//! An instance of a region that was left, and the replica that takes its place under the same identifier.
//!
//! Every step checks both identifiers, so that it can continue from a run that was aborted halfway or from a replica
//! that a person created.

use std::collections::BTreeSet;

use mesh_core::kinds::rds::{ASIDE, FormerInstance};
use mesh_core::plan::job::Observation;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::client::{Instance, Settings};
use super::security_groups::are_active;
use super::{Readiness, passing, readiness, ready, stuck};

/// What exists under the instance's identifier, and under the identifier that it is set aside as.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Place<'i> {
    /// A replica of the wanted source. `kept`: the old instance is there too.
    Follows { replica: &'i Instance, kept: bool },
    /// The old instance, at the identifier that the replica is to get.
    Former(&'i Instance),
    /// The old instance is set aside, and its identifier is free.
    Free { kept: &'i Instance },
    /// The old instance is set aside, but its identifier is used by an instance that does not replicate from the
    /// source.
    Taken,
    /// Neither identifier is in use.
    Nothing,
}

/// The read-back of the step that sets an instance aside, for the one that takes its snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SetAside {
    pub kept: bool,
}

/// The part of the first check's read-back that the step that renames the old instance uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(super) struct Looked {
    #[serde(default)]
    resource_id: Option<String>,
}

impl<'i> Place<'i> {
    pub(super) fn from_instances(
        former: &FormerInstance,
        here: Option<&'i Instance>,
        aside: Option<&'i Instance>,
    ) -> Self {
        let follows = |found: &Instance| {
            found.source_id() == Some(found.id.beside(&former.source_region, &former.source_instance))
        };
        match (here, aside) {
            (Some(replica), _) if follows(replica) => Self::Follows { replica, kept: aside.is_some() },
            (Some(found), None) => Self::Former(found),
            (Some(_), Some(_)) => Self::Taken,
            (None, Some(kept)) => Self::Free { kept },
            (None, None) => Self::Nothing,
        }
    }
}

/// `settings` are those of the old instance.
pub(super) fn check(former: &FormerInstance, place: &Place<'_>, settings: Option<&Settings>) -> Observation {
    if settings.is_some_and(Settings::needs_presigned_url) && !matches!(place, Place::Follows { .. }) {
        return Observation::blocked(
            "an encrypted replica of another region needs a pre-signed URL in this partition of AWS, which the mesh \
             does not make: create the replica with the AWS CLI (--source-region), then protect again",
        );
    }
    match place {
        Place::Follows { replica, .. } => satisfied(&json!({ "source": replica.source, "status": replica.status })),
        Place::Free { kept } => satisfied(&recorded(kept, settings)),
        Place::Former(found) => untouchable(former, found).unwrap_or_else(|| satisfied(&recorded(found, settings))),
        Place::Taken => taken(former),
        Place::Nothing => nothing(former).unwrap_or_else(|| satisfied(&json!({ "instance": null }))),
    }
}

/// Blocks the step if another instance, which was never checked, has taken the identifier since the check.
pub(super) fn exchanged(place: &Place<'_>, looked: Option<Looked>) -> Option<Observation> {
    let Place::Former(found) = place else { return None };
    let seen = looked?.resource_id.filter(|seen| *seen != found.resource_id)?;
    Some(Observation::blocked(format!(
        "{} is another instance now ({}, not {seen}): somebody replaced it. Protect again, so that it is checked first",
        found.id, found.resource_id
    )))
}

pub(super) fn set_aside(former: &FormerInstance, place: &Place<'_>, accepted: bool) -> Observation {
    let done = |kept: bool| satisfied(&json!(SetAside { kept }));
    match place {
        Place::Follows { kept, .. } => done(*kept),
        Place::Free { kept } => match readiness(kept) {
            Readiness::Ready => done(true),
            Readiness::Passing => passing(kept),
            Readiness::Stuck => stuck(kept),
        },
        Place::Former(found) => untouchable(former, found)
            .unwrap_or_else(|| ready(&json!({ "instance": former.instance, "status": found.status }), accepted)),
        Place::Taken => taken(former),
        Place::Nothing => nothing(former).unwrap_or_else(|| done(false)),
    }
}

pub(super) fn create(former: &FormerInstance, place: &Place<'_>, accepted: bool) -> Observation {
    match place {
        Place::Follows { replica, .. } => satisfied(&json!({
            "source": replica.source,
            "status": replica.status,
            "provider_time_ms": replica.seen_at,
        })),
        Place::Free { .. } => ready(&json!({ "instance": null }), accepted),
        Place::Former(_) | Place::Taken => taken(former),
        Place::Nothing => nothing(former).unwrap_or_else(|| ready(&json!({ "instance": null }), accepted)),
    }
}

/// Which call is still wanted for the parameter group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Missing {
    Group { name: String },
    Reboot,
}

/// `declared` is the manifest's parameter group, used for a replica that replaces no older instance.
pub(super) fn parameter_group(
    found: &Instance,
    here: &Settings,
    kept: Option<&Settings>,
    declared: Option<&String>,
) -> Observation {
    match readiness(found) {
        Readiness::Stuck => return stuck(found),
        Readiness::Passing => return passing(found),
        Readiness::Ready => {}
    }
    let now = here.parameter_group.as_ref();
    let of_kept = |kept: &Settings| Some(kept.parameter_group.as_ref()?.0.clone());
    let wanted = match kept {
        Some(kept) => Some(kept).filter(|kept| major(kept) == major(here)).and_then(of_kept),
        None => declared.cloned(),
    };
    let missing = match (&wanted, now) {
        (Some(wanted), now) if now.map(|(name, _)| name) != Some(wanted) => Missing::Group { name: wanted.clone() },
        (_, Some((_, state))) if state == "pending-reboot" => Missing::Reboot,
        (_, Some((name, state))) if state == "applying" => {
            return Observation::Pending { note: format!("the parameter group {name} is being applied") };
        }
        (_, now) => return satisfied(&json!({ "parameter_group": now.map(|(name, _)| name) })),
    };
    Observation::Ready { before: json!(missing).to_string() }
}

/// A parameter group belongs to one major version: `15.8` and `15.10` share it.
fn major(settings: &Settings) -> &str {
    settings.engine_version.split('.').next().unwrap_or_default()
}

/// Why the old instance is not renamed: it may take writes, or RDS would not do it.
fn untouchable(former: &FormerInstance, found: &Instance) -> Option<Observation> {
    match readiness(found) {
        Readiness::Stuck => return Some(stuck(found)),
        Readiness::Passing => return Some(passing(found)),
        Readiness::Ready => {}
    }
    if let Some(cluster) = found.cluster() {
        return Some(Observation::blocked(format!(
            "{} is a member of the DB cluster {cluster}, which the mesh does not rebuild",
            former.instance
        )));
    }
    if let Some(source) = found.source.as_ref().filter(|_| !follows_the_service(former, found)) {
        return Some(Observation::blocked(format!(
            "{} replicates from {source}, which is not a database of this service: it is not what the mesh left there. Correct the \
             manifest, or free the name yourself",
            found.id
        )));
    }
    let closed = BTreeSet::from([former.closed_security_group.clone()]);
    let is_open = found.source.is_none() && !are_active(found, &closed);
    is_open.then(|| Observation::blocked(format!(
            "{} may take writes: its security groups are {}, not {} alone. Nothing is changed there before it is closed",
            former.instance,
            found.security_groups.keys().cloned().collect::<Vec<_>>().join(", "),
            former.closed_security_group
        )))
}

/// Whether the instance's source is this database in another region, or an instance that was set aside there.
fn follows_the_service(former: &FormerInstance, found: &Instance) -> bool {
    let Some(source) = found.source_id() else { return false };
    former.instances.iter().any(|(region, name)| {
        let own = found.id.beside(region, name);
        let was_own = source.name.rsplit_once(ASIDE).is_some_and(|(kept, generation)| {
            !kept.is_empty() && own.name.starts_with(kept) && generation.parse::<u64>().is_ok()
        });
        source == own || was_own && source == own.beside(region, &source.name)
    })
}

fn taken(former: &FormerInstance) -> Observation {
    let FormerInstance { instance, aside, source_instance, .. } = former;
    Observation::blocked(format!(
        "{instance} is not a replica of {source_instance}, and the old instance is kept as {aside}: rename or delete {instance}, \
         then protect again"
    ))
}

/// Blocks the step if neither instance exists and the manifest does not say where to create a new replica.
fn nothing(former: &FormerInstance) -> Option<Observation> {
    let FormerInstance { instance, aside, source_instance, source_region, placement, .. } = former;
    placement.subnet_group.is_none().then(|| Observation::blocked(format!(
            "there is neither {instance} nor {aside}, and the manifest does not say in which `subnet-group` a new replica \
             belongs: add it to the instance, with its `kms-key`, or create {instance} as a replica of {source_instance} of \
             {source_region} yourself. Then protect again"
        )))
}

fn recorded(found: &Instance, settings: Option<&Settings>) -> serde_json::Value {
    json!({
        "instance": found.id.name,
        "resource_id": found.resource_id,
        "status": found.status,
        "class": settings.and_then(|settings| settings.class.as_ref()),
        "subnet_group": settings.and_then(|settings| settings.subnet_group.as_ref()),
        "parameter_group": settings.and_then(|settings| Some(&settings.parameter_group.as_ref()?.0)),
        "kms_key": settings.and_then(|settings| settings.kms_key.as_ref()),
        "multi_az": settings.map(|settings| settings.multi_az),
    })
}

fn satisfied(read_back: &serde_json::Value) -> Observation {
    Observation::Satisfied { read_back: read_back.to_string() }
}

#[cfg(test)]
mod tests;
