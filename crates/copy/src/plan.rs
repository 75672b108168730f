//! What the copy decides, without effects: time, answers and listings come in, the next action comes out.
//!
//! A table is copied in two ways at once. The scan inserts items that the target does not have, and never replaces one.
//! The stream's records bring changes, each written only if the target still holds what the source held before. So nothing
//! that another writer has put into the target is overwritten, in whichever order the two ways meet.

pub mod budget;
pub mod change;
pub mod condition;
#[cfg(test)]
mod crash_tests;
pub mod deletions;
pub mod in_flight;
pub mod item;
pub mod merge;
pub mod object;
pub mod ranges;
pub mod settings;
pub mod shards;
pub mod suspects;
pub mod throughput;
