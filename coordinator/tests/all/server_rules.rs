//! The rules of the services, the agent sessions and the leader's loop, over real gRPC and TLS, with a replica that
//! applies at once in place of consensus.

#![allow(clippy::panic, clippy::indexing_slicing, reason = "helpers of tests fail by panicking")]

mod approvals;
mod driver;
mod evaluation;
mod fake;
mod forwarding;
mod harness;
mod many_agents;
mod operator_api;
mod readiness;
mod sessions;
