//! A run carried out under faults, every one of them at every place.
//!
//! What decides is the core's own code: [`mesh_core::state`] applies commands, [`mesh_core::controller::engine`]
//! proposes them, [`mesh_core::agent::execute`] leads each call. Around them stand a leader that may change, agents
//! with a journal that may crash or pause, and a provider that may lose calls and answers or carry a call out late. One
//! [`Fault`] strikes one step at one [`FaultPoint`] of its carrying out.

#![allow(clippy::panic, clippy::indexing_slicing, reason = "a model that cannot go on fails its test")]

pub mod agent;
pub mod checker;
pub mod cloud;
pub mod fault;
pub mod mesh;

pub use checker::{Violation, check_invariants};
pub use fault::{CallOutcome, Fault, FaultPoint, FaultSite, InjectedFault, Recovery, sites};
pub use mesh::{Abort, Mesh, migration, reprotect, runbook, switchover};
