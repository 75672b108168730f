//! The time of this host.

use std::time::{SystemTime, UNIX_EPOCH};

use mesh_core::model::time::{Timestamp, duration_millis};

pub fn unix_now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp::from_millis(duration_millis(since))
}
