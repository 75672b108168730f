//! Tests of `meshctl` that need no mesh. They are one program, because each further one is linked separately.

#![allow(clippy::wildcard_enum_match_arm, reason = "a test expects few variants")]

mod alerts;
mod exit_codes;
mod mentions;
mod rendering;
mod replay;
mod runbook;
mod simulate;
mod terraform;
