//! The providers over real sockets, against replies that are written down here. What a whole AWS does is the
//! double's matter; here it is how one exchange is read.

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
