//! Core values to messages and back, by theme. A message is declared once for both directions, with the macros of
//! `declare.rs`; [`crate::codec`] converts and checks each field.

mod action;
mod agent;
mod approval;
mod attention;
mod aws_event;
mod channel;
mod clients;
mod command;
mod drill;
mod fleet;
mod infrastructure;
mod judgement;
mod kinds;
mod lease;
mod manifest;
mod notice;
mod plan;
mod policy;
mod probe;
mod protection;
mod reply;
mod rollout;
mod run;
mod soak;
mod steps;
mod survey;
mod traffic;
mod work;

pub use agent::call_ended;
pub use command::log_command;
pub use lease::{ack as lease_ack, standing as lease_standing};

/// What every declaration needs.
mod prelude {
    pub(super) use crate::codec::*;
    pub(super) use crate::error::Decoded;
    pub(super) use crate::path::At;
    pub(super) use crate::v1;
}
