//! The agents' side of this node: it serves their sessions, answers their pings and commits what they report.

pub mod aws_events;
pub mod leases;
pub mod outcome;
pub mod pongs;
pub mod relay;
pub mod routing;
pub mod service;
pub mod watchlist;
