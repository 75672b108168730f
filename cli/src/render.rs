//! Text for people, as pure functions of what the mesh answered.

pub mod alerts;
pub mod copy;
pub mod diff;
pub mod document;
pub mod drill;
pub mod failback;
pub mod live;
pub mod migration;
pub mod plan;
pub mod preflight;
pub mod progress;
pub mod replay;
pub mod report;
pub mod rollout;
pub mod runbook;
pub mod simulate;
pub mod status;
pub mod table;
pub mod top;
pub mod why;

/// Shared with the coordinators' web page.
pub use mesh_view::{json, text};
