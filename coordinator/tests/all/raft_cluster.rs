//! Coordinators of one mesh, in one process, over real mutual TLS; links between them can be cut one by one.

#![allow(clippy::panic, clippy::indexing_slicing, reason = "helpers of tests fail by panicking")]

mod agreement;
mod bootstrap;
mod clocks;
mod cluster;
mod ending;
mod history;
mod link;
mod load;
mod membership;
mod versions;
