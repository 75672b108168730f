//! As in `crates/providers/src/rfc2136.rs`. No agent here updates a zone.

use std::collections::BTreeMap;

pub use crate::config::ZoneConfig;

pub fn fault(_: &BTreeMap<String, ZoneConfig>) -> Option<String> {
    None
}
