//! Tests of the agent: its session, promises, guard and process. They are one program, because each further one is linked separately.

#![allow(clippy::wildcard_enum_match_arm, reason = "a test expects few variants")]

mod advertised_address;
mod binary;
mod guard;
mod programs;
mod promises;
mod session;
mod support;
