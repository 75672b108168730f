//! Amazon RDS: a primary DB instance and its cross-region read replicas.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::manifest::Manifest;
use crate::manifest::problems::{ITEMS_MAX, Problems, check_in_every_region, check_text};
use crate::model::ids::RegionId;

mod step;
mod writer;

pub use step::{ASIDE, FormerInstance, RdsStep, SecurityGroupPurpose};
pub(crate) use writer::writers;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct RdsInstance {
    /// DB instance identifier.
    pub instance: String,
    /// The groups of an instance that may be written: what un-fence restores.
    pub security_groups: BTreeSet<String>,
    /// A group without ingress rules: what a fence puts in their place.
    pub closed_security_group: String,
    #[serde(flatten)]
    pub placement: Placement,
}

/// The settings of a new replica in its region, if there is no older instance to copy them from. They are not inherited
/// from a source in another region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct Placement {
    /// With it `meshctl protect --in` can create the replica in a region that has no instance yet.
    pub subnet_group: Option<String>,
    /// The key of such a new replica, if the database is encrypted: keys are regional.
    pub kms_key: Option<String>,
    /// The parameter group of such a new replica: groups are regional.
    pub parameter_group: Option<String>,
}

/// `path` is that of the resource.
pub(crate) fn check(
    manifest: &Manifest,
    instances: &BTreeMap<RegionId, RdsInstance>,
    backup_retention_days: u32,
    path: &str,
    found: &mut Problems,
) {
    let at = format!("{path}.rds.instances");
    check_in_every_region(manifest, instances, &at, found);
    for (region, instance) in instances {
        let at = format!("{at}.{region}");
        check_text(&instance.instance, &format!("{at}.instance"), found);
        check_text(&instance.closed_security_group, &format!("{at}.closed-security-group"), found);
        found.unless(
            !instance.security_groups.is_empty() && instance.security_groups.len() <= ITEMS_MAX,
            &format!("{at}.security-groups"),
            "empty, or more than 16",
            "name the groups of an instance that may be written: un-fence restores exactly these",
        );
        found.unless(
            !instance.security_groups.contains(&instance.closed_security_group),
            &format!("{at}.closed-security-group"),
            "is one of the open groups, so a fence would close nothing",
            "make a security group without ingress rules",
        );
    }
    found.unless(
        (1..=35).contains(&backup_retention_days),
        &format!("{path}.rds.backup-retention-days"),
        format!("{backup_retention_days} days"),
        "RDS keeps 1 to 35 days; failback needs at least 1",
    );
}
