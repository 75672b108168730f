//! What a manifest specifies about drills.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::manifest::Window;

/// Long enough for a region that cannot take the load to fail its checks.
pub const DURATION_DEFAULT: Duration = Duration::from_secs(60);

/// Ordered by how much they prove.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DrillKind {
    /// Agents check whether each step of a failover could run. Nothing is changed.
    #[default]
    Preflight,
    /// The service moves to another region and back.
    Switchover,
}

/// `drills` of a manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct DrillPolicy {
    /// People are notified when no drill has passed for longer, 1d to 366d.
    pub every: Duration,
    /// When the mesh starts a drill that is due, in UTC: like sun 03:00-05:00. Without it, people start drills.
    pub window: Option<Window>,
    /// preflight: agents check whether each step of a failover could run, and nothing is changed. switchover: the
    /// service moves to another region and back.
    #[serde(default)]
    pub kind: DrillKind,
    /// With policy.automatic: full, a person approves the promotion unless a drill has passed within this time.
    pub required_within: Option<Duration>,
    /// How long a switchover drill stays in the other region with passing checks, in addition to the TTL of its names.
    /// Default: 1m.
    pub duration: Option<Duration>,
}

impl DrillKind {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Preflight => "preflight",
            Self::Switchover => "switchover",
        }
    }
}
