//! Every decision of the mesh, and no effects.
//!
//! State, evidence, policy and `now` come in as values; decisions go out as values. Nothing here reads a clock,
//! draws a random number, opens a file or a socket, or logs. The coordinators replicate the [`state`] through Raft, and only
//! [`apply`] changes it. The [`controller`] decides what the leader proposes next, and [`agent`] what an agent does next.
//!
//! `docs/architecture.md` lists which module may import which.

#![cfg_attr(test, allow(clippy::wildcard_enum_match_arm, reason = "a test expects few variants"))]

pub mod agent;
pub mod alerts;
pub mod apply;
pub mod auth;
pub mod controller;
pub mod diagnostics;
#[cfg(test)]
mod fixtures;
pub mod health;
pub mod lease;
pub mod manifest;
pub mod plan;
pub mod planner;
pub mod policy;
pub mod state;

pub use mesh_kind_specs as kinds;
pub use mesh_model as model;
