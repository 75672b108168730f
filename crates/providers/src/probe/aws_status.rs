//! Probes a resource's status in the AWS API. The API can fail while the resource works, so a missing answer is not
//! evidence.

use std::time::Duration;

use mesh_core::model::ids::RegionId;

use super::deadline::Deadline;
use super::elsewhere::unread;
use crate::aws::error::ReadError;
use crate::trouble::Trouble;

/// Runs `read`, which returns its verdict on the resource unless AWS fails, and returns the time that it took.
pub async fn probe(
    region: &RegionId,
    timeout: Duration,
    read: impl Future<Output = Result<Result<(), Trouble>, ReadError>>,
) -> Result<Duration, Trouble> {
    let deadline = Deadline::after(timeout);
    deadline.of_another(&format!("AWS in {region} gave no answer"), async { read.await.map_err(failed)? }).await?;
    Ok(deadline.elapsed())
}

/// A resource that does not exist counts against the target.
fn failed(error: ReadError) -> Trouble {
    match error {
        ReadError::NotFound(reason) => Trouble::Target(reason),
        ReadError::Denied { .. } | ReadError::Unreadable(_) => unread(error),
    }
}
