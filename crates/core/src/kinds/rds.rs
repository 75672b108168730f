//! Amazon RDS: a primary DB instance and its cross-region read replicas.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::manifest::Manifest;
use crate::manifest::keys::{Kind, Record, default, optional, record, required};
use crate::manifest::problems::{ITEMS_MAX, Problems, check_in_every_region, check_text};
use crate::model::ids::RegionId;

mod step;
mod writer;

pub use step::{ASIDE, FormerInstance, RdsStep, SecurityGroupPurpose};
pub(crate) use writer::writers;

/// The keys of `rds` in a resource of the manifest.
pub static KEYS: Record = record(&[
    required("instances", Kind::Regions(&Kind::Record(&INSTANCE)), "The instance in every region of the service."),
    default(
        "backup-retention-days",
        Kind::Integer { min: 1, max: 35 },
        "7",
        "Automated backups of a promoted instance. Failback needs them.",
    ),
]);

static INSTANCE: Record = record(&[
    required("instance", Kind::Text, "DB instance identifier."),
    required(
        "security-groups",
        Kind::List(&Kind::Text),
        "The groups of an instance that may be written: what un-fence restores.",
    ),
    required("closed-security-group", Kind::Text, "A group without ingress rules: what a fence puts in their place."),
    optional(
        "subnet-group",
        Kind::Text,
        "With it `meshctl protect --in` can create the replica in a region that has no instance yet.",
    ),
    optional("kms-key", Kind::Text, "The key of such a new replica, if the database is encrypted: keys are regional."),
    optional("parameter-group", Kind::Text, "The parameter group of such a new replica: groups are regional."),
]);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RdsInstance {
    /// DB instance identifier.
    pub instance: String,
    /// The security groups of a writable instance. Un-fence restores them.
    pub security_groups: BTreeSet<String>,
    /// A security group without ingress rules. A fence replaces the others with it.
    pub closed_security_group: String,
    pub placement: Placement,
}

/// The settings of a new replica in its region, if there is no older instance to copy them from. They are not inherited
/// from a source in another region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    pub subnet_group: Option<String>,
    /// ARN or id. An encrypted replica needs one.
    pub kms_key: Option<String>,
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
