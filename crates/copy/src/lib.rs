//! Copies tables, buckets and secrets to another region while they are in use: with the changes and deletions made
//! meanwhile, within a share of the tables' capacity, and never over what another writer has written there.
//!
//! [`plan`] decides, without effects; the other modules call AWS and save progress. [`inspect`] checks buckets and
//! tables. A copy may be killed at any moment: the same command resumes it. It needs the user's own AWS credentials and
//! no mesh.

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
