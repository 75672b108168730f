//! Probes a resource's status in the AWS API. The API can fail while the resource works, so a missing answer is not
//! evidence.

use std::time::Duration;

use mesh_core::model::ids::RegionId;

use super::deadline::Deadline;
use super::regional_clients::read_failure;
use crate::aws::error::ReadError;
use crate::probe_error::ProbeError;

/// Runs `read`, which returns the resource's health unless AWS fails, and returns the time that it took.
pub async fn probe(
    region: &RegionId,
    timeout: Duration,
    read: impl Future<Output = Result<Result<(), ProbeError>, ReadError>>,
) -> Result<Duration, ProbeError> {
    let deadline = Deadline::after(timeout);
    deadline
        .run_on_dependency(&format!("AWS in {region} gave no answer"), async { read.await.map_err(classify)? })
        .await?;
    Ok(deadline.elapsed())
}

/// A resource that does not exist counts against the target.
fn classify(error: ReadError) -> ProbeError {
    match error {
        ReadError::NotFound(reason) => ProbeError::Target(reason),
        ReadError::Denied { .. } | ReadError::Unreadable(_) => read_failure(error),
    }
}
