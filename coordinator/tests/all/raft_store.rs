//! What is on disk, and what comes back from it after every kind of loss.

#![allow(clippy::panic, clippy::indexing_slicing, reason = "helpers of tests fail by panicking")]

mod crash;
mod damage;
mod erasure;
mod fixture;
mod history;
mod manual_sync;
mod offline_backup;
mod power;
mod recovery;
mod suite;
