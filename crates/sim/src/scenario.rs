//! What would happen to a service of a user's own: its manifest, a fault by name, many runs.
//!
//! The manifest is read into a [`SimulationInput`], which takes the place of the simulator's own. Parts that cannot be simulated
//! are reported, never silently omitted. What a manifest does not say (distances, how long a provider takes) is
//! [`assumed`].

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
