//! The agent: probes, measures, and executes what the coordinators have committed. It decides only whether it may still
//! act.

pub mod agent;
pub mod aws_events;
pub mod clock;
pub mod config;
pub mod emergency;
pub mod executor;
#[cfg(test)]
mod fixtures;
pub mod gate;
pub mod guard;
pub mod journal;
pub mod lease;
pub mod listeners;
pub mod monitoring;
pub mod name_server;
pub mod prober;
pub mod session;
pub mod supervise;
pub mod timers;
pub mod traffic;
