//! What the providers of all kinds of resources share: the trait [`kind::Kind`], clients for AWS, HTTP and DNS, and the frame
//! of surveys. It also has the steps and probes that belong to no kind ([`common::Common`]). The kinds are in `mesh-kinds`.

#![cfg_attr(test, allow(clippy::wildcard_enum_match_arm, reason = "a test expects few variants"))]

pub mod aws;
mod aws_events;
mod clients;
pub mod clock;
pub mod common;
pub mod dns;
mod exchange;
mod hook;
pub mod images;
pub mod kind;
mod outlets;
pub mod probe;
mod process;
mod program;
pub mod read_back;
#[doc(hidden)]
pub mod readers;
mod resolvers;
mod sns;
pub mod survey;
#[doc(hidden)]
pub mod test_jobs;
pub mod trouble;
mod verify;

pub use aws_events::AwsInbox;
pub use survey::Surveyor;
