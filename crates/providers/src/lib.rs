//! Code shared by the providers of all resource kinds: the trait [`kind::ResourceProvider`], clients for AWS, HTTP and
//! DNS, and the diagnostics framework. It also has the steps and probes that belong to no kind
//! ([`common::CommonProvider`]). The kinds are in `mesh-kinds`.

#![cfg_attr(test, allow(clippy::wildcard_enum_match_arm, reason = "a test expects few variants"))]

pub mod aws;
mod aws_events;
mod clients;
pub mod clock;
pub mod common;
pub mod diagnostics;
pub mod dns;
mod exchange;
mod hook;
pub mod images;
pub mod kind;
#[doc(hidden)]
pub mod parsers;
pub mod probe;
pub mod probe_error;
mod process;
mod program;
pub mod read_back;
mod receivers;
mod resolvers;
mod sns;
#[doc(hidden)]
pub mod test_jobs;
mod verify;

pub use aws_events::AwsInbox;
pub use diagnostics::DiagnosticsRunner;
