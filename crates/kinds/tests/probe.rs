//! Each kind of probe against a matching server: passes, failures and their messages, and errors of the prober itself.

#![allow(clippy::panic, clippy::indexing_slicing, reason = "what fails here fails a test")]

mod grpc;
mod harness;
mod http;
mod names;
mod prometheus;
mod tls;
