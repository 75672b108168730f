//! The actions on PostgreSQL against real servers: a primary and its streaming replica for each test.

#![allow(clippy::panic, clippy::indexing_slicing, reason = "what fails here fails a test")]

mod failover;
mod far;
mod fence;
mod items;
mod kept;
mod lag;
mod lost_replies;
mod rejoin;
mod rig;
mod stale;
mod switchover;
mod targets;
mod tls;
