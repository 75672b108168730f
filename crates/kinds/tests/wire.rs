//! The providers over real sockets, against canned responses. These tests cover how one response is parsed; the tests
//! against the double cover the behaviour of AWS.

#![allow(clippy::panic, clippy::indexing_slicing, reason = "what fails here fails a test")]

mod dns;
mod dynamodb;
mod failures;
mod jobs;
mod mails;
mod rds;
mod route53;
mod sns;
mod stub;
mod verify;
mod webhooks;
