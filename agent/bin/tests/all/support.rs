//! Fakes for the session tests: certificates, a scripted coordinator and scripted backends.

#![allow(clippy::panic, clippy::indexing_slicing, reason = "only tests use it")]

pub mod backends;
pub mod coordinator;
pub mod pki;
