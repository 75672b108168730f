//! Identifiers, times and other plain values that every other crate uses.

pub mod aws;
pub mod command_line;
pub mod ids;
pub mod problem;
pub mod resource_id;
pub mod role;
pub mod step_output;
pub mod text;
pub mod time;
