//! `mesh-coordinator`: one of the 3 or 5 programs that decide. It holds no cloud credentials and calls no cloud.
//!
//! [`consensus`] replicates the state, and [`node`] holds what all tasks share. [`operator`] serves people, [`agents`] the
//! agents; [`driver`] carries out, while this node leads, what the core's engine decides. All of them see consensus as
//! [`replicated::Replicated`]. [`serve`] starts them.

pub mod agents;
pub mod clock;
pub mod config;
pub mod consensus;
pub mod denials;
pub mod driver;
pub mod evaluations;
pub mod evidence;
pub mod in_flight;
pub mod monitoring;
pub mod node;
pub mod operator;
pub mod peers;
pub mod pipelining;
pub mod pki;
pub mod refusal;
pub mod replicated;
pub mod restore;
pub mod serve;
pub mod sessions;
pub mod sign_in;
pub mod store;
pub mod view;
pub mod web;
