//! Every decision of the mesh, and no effects.
//!
//! State, evidence, policy and `now` come in as values; decisions go out as values. Nothing here reads a clock,
//! draws a random number, opens a file or a socket, or logs. The coordinators replicate [`fleet::Fleet`] through
//! Raft; [`engine`] tells the leader what to propose next; [`execute`] tells an agent what to do next with one intent.

#![cfg_attr(test, allow(clippy::wildcard_enum_match_arm, reason = "a test expects few variants"))]

pub mod access;
pub mod ahead;
pub mod apply;
pub mod attention;
pub mod audit;
pub mod aws_event;
pub mod check;
pub mod clients;
pub mod decide;
pub mod detect;
pub mod drift;
pub mod drill;
pub mod emergency;
pub mod engine;
pub mod episode;
pub mod execute;
pub mod executor;
pub mod facts;
pub mod findings;
pub mod fitness;
#[cfg(test)]
mod fixtures;
pub mod fleet;
pub mod gate;
pub mod guard;
pub mod ids;
pub mod journal;
pub mod judgement;
pub mod kinds;
pub mod late_calls;
pub mod lease;
pub mod ledger;
pub mod loss;
pub mod manifest;
pub mod migration;
pub mod notice;
pub mod outage;
pub mod plan;
pub mod planner;
pub mod profile;
pub mod progress;
pub mod proposals;
pub mod protection;
pub mod request;
pub mod resource_id;
pub mod role;
pub mod rollout;
pub mod run;
pub mod safety;
pub mod schedule;
pub mod seek;
pub mod shift;
pub mod signal;
pub mod soak;
pub mod steer;
pub mod survey;
pub mod time;
pub mod verdict;
mod wording;
pub mod words;
