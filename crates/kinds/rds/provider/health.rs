//! The health of an instance, for checks of kind `aws-status`.

use mesh_core::kinds::rds::DbStatus;
use mesh_providers::probe_error::ProbeError;

use super::client::Instance;

/// Checks that an instance can serve in its status. Stopped replication does not count: replication also stops when the
/// primary dies, which is when the replica is needed.
pub(super) fn evaluate(observed: &Instance) -> Result<(), ProbeError> {
    let text = format!("the instance is {}", observed.status);
    match DbStatus::parse(&observed.status) {
        DbStatus::Available | DbStatus::Busy | DbStatus::Changing => Ok(()),
        DbStatus::Down | DbStatus::Stuck => Err(ProbeError::Target(text)),
        DbStatus::Unknown => Err(ProbeError::prober(format!("{text}, and this agent does not know that status"))),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use mesh_core::model::resource_id::ResourceId;
    use mesh_core::model::time::Timestamp;

    use super::*;
    use crate::rds::provider::client::ReplicationStatus;

    fn instance(status: &str, normal: bool) -> Instance {
        let replication = ReplicationStatus { status: "error".to_owned(), normal, message: "slot is gone".to_owned() };
        Instance {
            id: ResourceId::from_arn("arn:aws:rds:us-east-1:111122223333:db:orders").expect("an ARN"),
            resource_id: "db-REPLICA".to_owned(),
            engine: "postgres".to_owned(),
            db_cluster: None,
            status: status.to_owned(),
            security_groups: BTreeMap::new(),
            source: None,
            replication: vec![replication],
            backup_retention_days: 7,
            backup_retention_pending: false,
            observed_at: Timestamp::default(),
        }
    }

    #[test]
    fn a_modifying_instance_is_healthy_and_a_rebooting_one_is_not() {
        for (status, passes) in
            [("available", true), ("modifying", true), ("backing-up", true), ("rebooting", false), ("failed", false)]
        {
            assert_eq!(evaluate(&instance(status, true)).is_ok(), passes, "{status}");
        }
    }

    #[test]
    fn a_replica_whose_primary_died_is_healthy() {
        assert!(evaluate(&instance("available", false)).is_ok());
    }
}
