//! What a manifest specifies about the clients of its service.

use std::time::Duration;

use serde::{Deserialize, Serialize};

pub const DRAIN_THRESHOLD_DEFAULT: u32 = 99;
/// Load balancers publish their requests up to three minutes late, and four quiet minutes are wanted.
pub const DRAIN_TIMEOUT_DEFAULT: Duration = Duration::from_secs(600);

/// The clients of the service, as declared in the manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clients {
    /// Names from [`CLIENTS`].
    pub kinds: Vec<String>,
    /// If `None`, the mesh does not check which clients remain in the old region after a move.
    pub drain: Option<DrainPolicy>,
}

/// When clients count as moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainPolicy {
    /// The percentage of the old region's requests or sessions that must have left it.
    pub percent: u32,
    /// After this time the run ends anyway, and reports the remaining clients.
    pub timeout: Duration,
}
