//! Tests of the coordinator: its store, consensus, services and process. They are one program, because each further one is linked separately.

#![allow(clippy::wildcard_enum_match_arm, reason = "a test expects few variants")]

mod certificates;
mod fixture;
mod installation;
mod raft_cluster;
mod raft_store;
mod releases;
mod scale;
mod server_process;
mod server_rules;
