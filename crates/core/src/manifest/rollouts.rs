//! The rollouts that a manifest declares.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::manifest::Manifest;

/// How traffic goes to a destination, as the manifest describes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutSpec {
    pub name: String,
    /// A region, or a variant.
    pub to: String,
    pub steps: Vec<Stage>,
    /// Checks that must pass during a soak time. A failure restarts the soak time.
    pub gates: Vec<String>,
    /// If any of these checks fails, all traffic is rolled back at once.
    pub rollback: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stage {
    /// The percentage of all clients, 1 to 100.
    pub percent: u32,
    /// How long every gate must pass before the next one.
    pub soak: Duration,
}

impl Manifest {
    pub fn rollout(&self, name: &str) -> Option<&RolloutSpec> {
        self.rollouts.iter().find(|spec| spec.name == name)
    }
}
