//! Core values to messages and back, by theme. A message is declared once for both directions, with the macros of
//! `declare.rs`; [`crate::codec`] converts and checks each field.

mod action;
mod agent;
mod alert_condition;
mod approval;
mod aws_event;
mod channel;
mod clients;
mod cluster_state;
mod command;
mod diagnostics;
mod drill;
mod evaluation;
mod infrastructure;
mod kinds;
mod lease;
mod manifest;
mod notification;
mod plan;
mod policy;
mod probe;
mod readiness;
mod reply;
mod rollout;
mod run;
mod soak;
mod steps;
mod traffic;
mod work;

pub use agent::call_ended;
pub use command::log_command;
pub use lease::{decode_ack as lease_ack, encode_status as lease_standing};

/// What every declaration needs.
mod prelude {
    pub(super) use crate::codec::*;
    pub(super) use crate::error::Decoded;
    pub(super) use crate::path::FieldPath;
    pub(super) use crate::v1;
}
