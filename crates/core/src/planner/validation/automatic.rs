//! What a manifest must declare before the mesh may act on it automatically, and which safety rules make sense.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{ITEMS_MAX, Problems};
use crate::manifest::safety::Predicate;
use crate::manifest::{AutomaticMode, Manifest};
use crate::plan::STEP_KINDS;

pub(super) fn check_automatic(manifest: &Manifest, problems: &mut Problems) {
    let policy = &manifest.policy;
    let (second, hour) = (Duration::from_secs(1), Duration::from_secs(3600));
    problems.require(
        policy.sustained >= second && policy.sustained <= hour,
        "policy.sustained",
        "out of range",
        "1s to 1h; 30s waits out a restart",
    );
    problems.require(
        policy.cooldown >= 60 * second && policy.cooldown <= 30 * 24 * hour,
        "policy.cooldown",
        "out of range",
        "1m to 30d; a person ends it early with `meshctl service reset-cooldown`",
    );
    problems.require(policy.windows.len() <= ITEMS_MAX, "policy.windows", "too many", format!("at most {ITEMS_MAX}"));
    if let Some(quorum) = policy.quorum {
        problems.require((1..=100).contains(&quorum), "policy.quorum", "out of range", "1 to 100 observers");
    }
    problems.require(
        policy.automatic == AutomaticMode::Off || manifest.checks.iter().any(|check| check.critical),
        "policy.automatic",
        format!("`{}` needs a critical check: without one, no region ever counts as down", policy.automatic.name()),
        "add a check with `critical: true`, or set `off`",
    );
}

pub(super) fn check_drills(manifest: &Manifest, problems: &mut Problems) {
    let Some(drills) = &manifest.drills else { return };
    let day = Duration::from_secs(24 * 3600);
    problems.require(drills.every >= day && drills.every <= 366 * day, "drills.every", "out of range", "1d to 366d");
    problems.require(
        drills.duration.is_none_or(|stay| stay <= 7 * day),
        "drills.duration",
        "out of range",
        "at most 7d",
    );
    problems.require(
        drills.required_within.is_none_or(|within| within >= drills.every),
        "drills.required-within",
        "shorter than `drills.every`: a person would have to approve failovers between two drills",
        "give a time that is longer than `every`, like 90d for `every: 30d`",
    );
}

pub(super) fn check_safety(manifest: &Manifest, problems: &mut Problems) {
    problems.require(manifest.safety.len() <= ITEMS_MAX, "safety", "too many", format!("at most {ITEMS_MAX} rules"));
    let mut names = BTreeSet::new();
    for (i, rule) in manifest.safety.iter().enumerate() {
        let path = format!("safety[{i}]");
        let name = &rule.name;
        let is_valid = name.len() <= 32 && crate::model::ids::StepId::new(name.as_str()).is_ok();
        problems.require(
            is_valid,
            &format!("{path}.name"),
            format!("{name:?} is not a valid name"),
            "1 to 32 of a-z, 0-9, '-'",
        );
        problems.require(
            names.insert(name),
            &format!("{path}.name"),
            format!("{name:?} is listed twice in safety"),
            "give each rule its own name: an override refers to the name",
        );
        check_predicate(manifest, &rule.rule, &format!("{path}.rule"), problems);
    }
}

fn check_predicate(manifest: &Manifest, rule: &Predicate, path: &str, problems: &mut Problems) {
    match rule {
        Predicate::RegionsOn { min_regions } => problems.require(
            *min_regions >= 1 && usize::try_from(*min_regions).is_ok_and(|least| least < manifest.regions.len()),
            path,
            format!("{min_regions} of {} regions, and a failover leaves one of them", manifest.regions.len()),
            "at least 1, and less than the number of regions: otherwise it always blocks",
        ),
        Predicate::Lag { resource, .. } => problems.require(
            manifest.resources.iter().any(|candidate| candidate.name == *resource),
            path,
            format!("{resource:?} is not a resource of this service"),
            "name an entry of resources",
        ),
        Predicate::ItemsEqual { resource, table } => {
            let kind = manifest
                .resources
                .iter()
                .find(|candidate| candidate.name == *resource)
                .map(|candidate| &candidate.kind);
            let countable = kind.is_some_and(|kind| match table {
                None => kind.item_count_permission().is_some(),
                Some(_) => kind.database().is_some_and(|database| database.counts_rows),
            });
            problems.require(
                countable,
                path,
                format!("{rule} names nothing that an agent can count"),
                "items-equal(NAME) of a dynamodb-global-table, or items-equal(NAME, TABLE) of a postgresql resource",
            );
        }
        Predicate::After { step, before } => {
            let order = |kind: &str| STEP_KINDS.iter().find(|(name, _)| *name == kind).map(|(_, rank)| *rank);
            let kind_names = || STEP_KINDS.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
            for kind in [step, before] {
                // The id of a step is `<action>-<name>`.
                problems.require(
                    order(kind).is_some() || kind.contains('-'),
                    path,
                    format!("{kind:?} is not a kind of step"),
                    format!("{}, or the id of a step as `meshctl failover --show-plan` shows it", kind_names()),
                );
            }
            if let (Some(step_at), Some(before_at)) = (order(step), order(before)) {
                problems.require(
                    step_at >= before_at,
                    path,
                    format!("{step} comes before {before} in every plan, so the run would never continue"),
                    "a rule can only make a later step wait for an earlier one",
                );
            }
        }
    }
}
