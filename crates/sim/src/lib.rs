//! The core simulator: the decision code that runs in production, in a model of everything around it.
//!
//! Single-threaded and deterministic for a seed. `mesh-core` itself decides: the agents' hysteresis, lease holders,
//! gates and executors; the leader's signals, health evaluation, engine, proposals and lease table; the replicated
//! state. The environment is modelled: network links, clocks, processes, disks, a replicated log, databases. The
//! checkers see all of it, and share no code with what they check. docs/internals/testing.md lists what is covered.

#![allow(clippy::wildcard_enum_match_arm, reason = "an oracle, fault or planted bug concerns few variants")]
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a model that contradicts itself must stop, and its indexes are its own"
)]

pub mod agent;
pub mod audit;
pub mod checker;
pub mod clock;
pub mod cloud;
pub mod config;
pub mod consensus;
pub mod coordinator;
pub mod event;
pub mod failure_modes;
pub mod fault;
pub mod features;
pub mod lifecycle;
pub mod minimise;
pub mod nemesis;
pub mod net;
pub mod noise;
pub mod people;
pub mod plant;
pub mod planted;
pub mod queue;
pub mod report;
pub mod rng;
pub mod scenario;
pub mod signals;
pub mod swarm;
pub mod trace;
pub mod world;
pub mod zone;

/// True time, since the world began.
pub type Micros = u64;

pub const MILLI: Micros = 1_000;
pub const SECOND: Micros = 1_000_000;
pub const MINUTE: Micros = 60 * SECOND;
