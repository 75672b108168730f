//! Each kind of probe against a server of its kind: what passes, what fails and in which words, and what is the prober's
//! own trouble.

#![allow(clippy::panic, clippy::indexing_slicing, reason = "what fails here fails a test")]

mod grpc;
mod harness;
mod http;
mod names;
mod prometheus;
mod tls;
