//! The settings of managed synchronous replication.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Postgresql;
use crate::ServiceContext;
use crate::problems::Problems;

/// A region's name is part of an application name and of a step's id, which have at most 63 bytes.
const REGION_NAME_MAX: usize = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct Synchronous {
    /// What commits do when the synchronous standby is lost, and no other can replace it.
    pub on_standby_loss: StandbyLoss,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StandbyLoss {
    /// They wait until a standby is back.
    Wait,
    /// They continue without a standby after `policy.sustained`. A failover may then lose them.
    Continue,
}

pub(super) fn check(resource: &Postgresql, context: &ServiceContext<'_>, path: &str, problems: &mut Problems) {
    if resource.synchronous.is_none() {
        return;
    }
    problems.require(context.rpo.is_zero(), path, "`objectives.rpo` allows a loss", "set `rpo: 0s`");
    for (region, instance) in &resource.instances {
        problems.require(
            instance.patroni.is_none(),
            path,
            format!("Patroni manages synchronous_standby_names in {region}"),
            "remove `synchronous`",
        );
        problems.require(
            instance.demotes(),
            path,
            format!("the fence in {region} cannot end every session that waits for a standby"),
            "add `data-directory`, and use `fence: demote`",
        );
        problems.require(
            region.as_str().len() <= REGION_NAME_MAX,
            path,
            format!("the name {region} is too long for an application_name"),
            format!("at most {REGION_NAME_MAX} characters"),
        );
    }
}
