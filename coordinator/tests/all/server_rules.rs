//! The rules of the services, the agent sessions and the leader's loop, over real gRPC and TLS, with a replica that
//! applies at once in place of consensus.

#![allow(clippy::panic, clippy::indexing_slicing, reason = "helpers of tests fail by panicking")]

mod crowd;
mod driving;
mod fake;
mod judging;
mod operating;
mod passing_on;
mod protecting;
mod sessions;
mod two_people;
mod world;
