//! What a run may still do: safety rules, data-loss approvals, and the guard before each effect. These rules only read
//! the state.

pub mod guard;
pub mod migration;
pub mod progress;
pub mod safety;
