//! The actions on PostgreSQL against real servers: a primary and its streaming replica for each test.

#![allow(clippy::panic, clippy::indexing_slicing, reason = "what fails here fails a test")]

mod attached;
mod demotion;
mod failover;
mod fence;
mod harness;
mod high_latency;
mod lag;
mod lost_replies;
mod patroni;
mod pgbouncer;
mod planned;
mod quorum;
mod rejoin;
mod retained_copies;
mod round_trips;
mod row_counts;
mod stale;
mod switchover;
mod targets;
mod tls;
