//! The writer needs automated backups. `doctor` and dry runs share this rule.

use std::time::Duration;

use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;
use mesh_providers::aws::Aws;

use super::client::{Instance, RdsClient};

/// The writer's region may be down, and the check of the replica must still finish within its own time limit.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn diagnose(writer: &Instance) -> Option<Problem> {
    (writer.backup_retention_days == 0).then(|| {
        let hint = format!(
            "aws rds modify-db-instance --region {} --db-instance-identifier {} --backup-retention-period 7 \
             --apply-immediately",
            writer.id.region, writer.id.name
        );
        Problem::new("has no automated backups, which read replicas and failback need", hint)
    })
}

/// Reads and diagnoses the writer. A failed read is a warning, too.
pub(super) async fn warning(aws: &Aws, region: &RegionId, instance: &str) -> Option<Problem> {
    let rds = RdsClient::new(&aws.config(region));
    let unknown = |reason: &str| Problem::from(format!("cannot read its backup retention: {reason}"));
    let problem = match tokio::time::timeout(READ_TIMEOUT, rds.describe(instance)).await {
        Ok(Ok(writer)) => diagnose(&writer)?,
        Ok(Err(error)) => unknown(&error.reason()),
        Err(_) => unknown("the request timed out"),
    };
    Some(problem.context(format!("{instance} of {region}")))
}
