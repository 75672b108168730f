//! What a manifest says about drills.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::manifest::Window;

/// Long enough for a region that cannot take the load to fail its checks.
pub const STAY_DEFAULT: Duration = Duration::from_secs(60);

/// Ordered by how much they prove.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// Agents check whether each step of a failover could run. Nothing is changed.
    #[default]
    Rehearse,
    /// The service moves to another region and back.
    Switchover,
}

/// `drills` of a manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillPolicy {
    /// People are notified when no drill has passed for longer.
    pub every: Duration,
    /// When the mesh starts one. None: people start them.
    pub window: Option<Window>,
    pub kind: Kind,
    /// `automatic: full` asks a person before the promotion unless a drill has passed within this time.
    pub required_within: Option<Duration>,
    /// How long the checks must pass in the other region, in addition to the TTL. `None`: [`STAY_DEFAULT`].
    pub stay: Option<Duration>,
}

impl Kind {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Rehearse => "rehearse",
            Self::Switchover => "switchover",
        }
    }
}
