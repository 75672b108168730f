//! The rollouts that a manifest declares.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::manifest::Manifest;
use crate::model::ids::Name;

/// How traffic goes to a destination, as the manifest describes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RolloutSpec {
    /// Its name: 1 to 32 of a-z, 0-9, '-', '.', '_'. Steps of a plan are named after it.
    #[schemars(with = "Name")]
    pub name: String,
    /// The region or the variant that gets the traffic.
    #[schemars(with = "Name")]
    pub to: String,
    /// Shares of all traffic, one after the other.
    pub steps: Vec<RolloutStage>,
    /// Checks that must pass during the whole soak time. If one fails, the soak time starts again.
    #[serde(default)]
    #[schemars(with = "Vec<Name>")]
    pub gates: Vec<String>,
    /// Checks that bring all traffic back at once if one of them fails.
    #[serde(default)]
    #[schemars(with = "Vec<Name>")]
    pub rollback: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RolloutStage {
    /// Its share of all traffic.
    #[schemars(range(min = 1, max = 100))]
    pub percent: u32,
    /// How long the gates must pass before the next step: 48h, 7d.
    pub soak: Duration,
}

impl Manifest {
    pub fn rollout(&self, name: &str) -> Option<&RolloutSpec> {
        self.rollouts.iter().find(|spec| spec.name == name)
    }
}
