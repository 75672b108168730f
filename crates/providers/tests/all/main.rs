//! Tests of the providers against stubs, the AWS double and real servers. They are one program, because each further one is linked separately.

#![allow(clippy::wildcard_enum_match_arm, reason = "a test expects few variants")]

mod authority;
mod double;
mod postgres;
mod probe;
mod steer;
mod wire;
