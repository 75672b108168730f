//! The random operator: sequences of commands and faults, played against the deciding code of `mesh-core`.
//!
//! A sequence is a [`script::Script`]: a setup and lines such as `meshctl run abort RUN:orders` or `lose us-east-1`.
//! The model works with whole steps and rounds of a second or more, not with packets. Its world has data, and the
//! checkers follow every acknowledged write. docs/internals/testing.md says what is covered.

#![allow(clippy::wildcard_enum_match_arm, reason = "a judge, fault or planted bug concerns few variants")]
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a model that contradicts itself must stop, and its indexes are its own"
)]

mod agent;
pub mod checker;
pub mod coverage;
mod dns;
mod emergency;
mod faults;
pub mod generate;
mod leader;
mod people;
pub mod plant;
mod providers;
pub mod script;
pub mod setup;
mod simulation;
pub mod swarm;
mod world;

// In the library, so that the tests use it too.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
