//! A mesh of fakes for the session's tests: certificates, a coordinator that does as it is told, a scripted outside.

#![allow(clippy::panic, clippy::indexing_slicing, reason = "only tests use it")]

pub mod backends;
pub mod coordinator;
pub mod pki;
