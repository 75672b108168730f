//! What can be wrong with a manifest: its bounds, and the rules that all kinds of resources share. The core's `planner::validation` applies
//! all rules.

use std::collections::BTreeMap;

use mesh_model::ids::RegionId;

use crate::ServiceContext;

/// Bounds that keep a plan and a log entry small. No runbook seen so far has a third of them.
pub const REGIONS_MAX: usize = 8;
pub const ITEMS_MAX: usize = 16;
pub const RECORD_SETS_MAX: usize = 16;
pub const TEXT_MAX: usize = 1024;
/// Longest source that is read, and kept beside the manifest: it is in the log and in every snapshot.
pub const SOURCE_BYTES_MAX: usize = 256 * 1024;
/// Leaves room for `-g<generation>` in the names of its runs.
pub const SERVICE_NAME_MAX: usize = 40;
/// The longest name of a hook or throttle. With a prefix, it becomes the id of a step.
pub const FENCE_NAME_MAX: usize = 40;

/// One thing that is wrong with a manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Like `resources[0].rds.instances.us-west-2`, in the keys of the YAML.
    pub path: String,
    pub message: String,
    /// What to do about it.
    pub hint: String,
}

/// The problems found so far.
#[derive(Debug, Default)]
pub struct Problems(pub Vec<Problem>);

impl Problems {
    pub fn add(&mut self, path: impl Into<String>, message: impl Into<String>, hint: impl Into<String>) {
        self.0.push(Problem { path: path.into(), message: message.into(), hint: hint.into() });
    }

    pub fn require(&mut self, condition: bool, path: &str, message: impl Into<String>, hint: impl Into<String>) {
        if !condition {
            self.add(path, message, hint);
        }
    }
}

/// Checks that a database has its primary or a replica in each region of the service.
pub fn check_in_every_region<T>(
    context: &ServiceContext<'_>,
    instances: &BTreeMap<RegionId, T>,
    path: &str,
    problems: &mut Problems,
) {
    check_regions(context, instances.keys(), path, problems);
    for region in context.regions.keys().filter(|region| !instances.contains_key(region)) {
        problems.add(
            path,
            format!("no instance in {region}"),
            "name the primary or replica of every region of the service",
        );
    }
}

pub fn check_regions<'a>(
    context: &ServiceContext<'_>,
    regions: impl Iterator<Item = &'a RegionId>,
    path: &str,
    problems: &mut Problems,
) {
    let mut any = false;
    for region in regions {
        any = true;
        problems.require(
            context.regions.contains_key(region),
            &format!("{path}.{region}"),
            format!("{region} is not a region of this service"),
            "list it under regions, or correct the name",
        );
    }
    problems.require(any, path, "empty", "name at least one region");
}

pub fn check_text(text: &str, path: &str, problems: &mut Problems) {
    let is_valid =
        !text.is_empty() && text.len() <= 255 && !text.contains(|c: char| c.is_whitespace() || c.is_control());
    problems.require(is_valid, path, format!("{text:?} is empty, too long or has spaces"), "1 to 255 characters");
}

pub fn is_host(name: &str) -> bool {
    let label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-' || b == b'_')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    name.len() <= 253 && name.contains('.') && name.split('.').all(label)
}
