//! Simulates a user's service: its manifest under a named fault, over many runs.
//!
//! The manifest is read into a [`SimulationInput`], which replaces the simulator's own. Parts that cannot be simulated
//! are reported, never silently omitted. Values that a manifest does not contain, such as latencies and provider
//! durations, are assumptions.

pub mod assumptions;
pub mod batch;
pub mod catalog;
pub mod input;
mod model;
pub mod second_fault;
pub mod summary;
pub mod trial;

pub use assumptions::Assumptions;
pub use batch::{Batch, play_all};
pub use catalog::Scenario;
pub use input::{SimulationInput, UnsupportedManifest};
pub use model::Provider;
pub use summary::{Distribution, Summary};
pub use trial::{TrialOutcome, TrialResult};
