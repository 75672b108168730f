//! What the leader proposes next. Each module compares the state with the evidence and the time, and returns commands.

pub mod drift;
pub mod drill;
pub mod engine;
pub mod evaluation;
pub mod late_calls;
pub mod leases;
pub mod lookahead;
pub mod outage;
pub mod proposals;
pub mod readiness;
pub mod request;
pub mod rollout;
pub mod routing;
pub mod schedule;
