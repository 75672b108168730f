//! Copies tables, buckets and secrets to another region while they are in use: with the changes and deletions made meanwhile,
//! within a share of the tables' capacity, and never over what somebody else has written there.
//!
//! [`plan`] decides, without effects; the rest asks AWS and keeps notes. [`inspect`] checks whether buckets and tables
//! are as they should be. A copy may be killed at any moment: the same command continues. It needs the person's own AWS
//! credentials and no mesh.

mod aws;
pub mod bucket;
mod clock;
mod error;
pub mod inspect;
pub mod plan;
mod progress;
mod rate_limiter;
pub mod secrets;
mod state_dir;
pub mod table;

pub use aws::CallError;
pub use error::CopyError;
pub use progress::{Progress, ProgressTracker};
