//! Probes a resource's status in the AWS API. The API can fail while the resource works, so a missing answer is not
//! evidence.

use std::time::Duration;

use mesh_core::model::aws::rds::DbStatus;
use mesh_core::model::aws::states::{State, of_msk_cluster};
use mesh_core::model::ids::RegionId;

use super::deadline::Deadline;
use super::elsewhere::{Clients, Elsewhere, unread};
use crate::aws::ecs::Service;
use crate::aws::eks::{Issue, NodeGroup};
use crate::aws::error::ReadError;
use crate::aws::rds::Instance;
use crate::kinds::AwsResource;
use crate::kinds::eks::is_lasting;
use crate::trouble::Trouble;

impl Elsewhere {
    pub(crate) async fn status(
        &self,
        resource: &AwsResource,
        region: &RegionId,
        timeout: Duration,
    ) -> Result<Duration, Trouble> {
        let deadline = Deadline::after(timeout);
        let clients = self.clients_of(region);
        let looked = async { look(&clients, resource).await };
        deadline.of_another(&format!("AWS in {region} gave no answer"), looked).await?;
        Ok(deadline.elapsed())
    }
}

async fn look(clients: &Clients, resource: &AwsResource) -> Result<(), Trouble> {
    match resource {
        AwsResource::Rds { instance } => rds(&clients.rds.describe(instance).await.map_err(failed)?),
        AwsResource::Eks { cluster, node_group } => {
            let status = clients.eks.cluster_status(cluster).await.map_err(failed)?;
            let status = serving(&status, &["ACTIVE", "UPDATING"]);
            status.map_err(|status| Trouble::Target(format!("the cluster is {status}")))?;
            match node_group {
                Some(group) => eks(&clients.eks.node_group(cluster, group).await.map_err(failed)?),
                None => Ok(()),
            }
        }
        AwsResource::Ecs { cluster, service } => ecs(&clients.ecs.service(cluster, service).await.map_err(failed)?),
        AwsResource::Msk { cluster } => {
            let found = clients.kafka.cluster(cluster).await.map_err(failed)?;
            let text = format!("the cluster is {}", found.state);
            match of_msk_cluster(&found.state) {
                Some(State::Serving) => Ok(()),
                Some(State::Passing | State::Stuck) => Err(Trouble::Target(text)),
                None => Err(Trouble::Own(format!("{text}, and this agent does not know that state"))),
            }
        }
    }
}

/// A resource that does not exist counts against the target.
fn failed(error: ReadError) -> Trouble {
    match error {
        ReadError::NotFound(reason) => Trouble::Target(reason),
        ReadError::Denied(_) | ReadError::Unreadable(_) => unread(error),
    }
}

fn serving<'a>(status: &'a str, well: &[&str]) -> Result<(), &'a str> {
    if well.contains(&status) { Ok(()) } else { Err(status) }
}

/// Checks that an instance can serve in its status. Stopped replication does not count: replication also stops when the
/// primary dies, which is when the replica is needed.
fn rds(found: &Instance) -> Result<(), Trouble> {
    let text = format!("the instance is {}", found.status);
    match DbStatus::of(&found.status) {
        DbStatus::Available | DbStatus::Busy | DbStatus::Changing => Ok(()),
        DbStatus::Down | DbStatus::Stuck => Err(Trouble::Target(text)),
        DbStatus::Unknown => Err(Trouble::Own(format!("{text}, and this agent does not know that status"))),
    }
}

/// A transient issue is not an outage, because the existing nodes keep running.
fn eks(group: &NodeGroup) -> Result<(), Trouble> {
    let issues = |wanted: &dyn Fn(&Issue) -> bool| {
        let found = group.issues.iter().filter(|issue| wanted(issue));
        found.map(|issue| format!("{}: {}", issue.code, issue.message)).collect::<Vec<_>>().join("; ")
    };
    if !["ACTIVE", "DEGRADED", "UPDATING"].contains(&group.status.as_str()) {
        return Err(Trouble::Target(format!("the node group is {}; {}", group.status, issues(&|_| true))));
    }
    let lasting = issues(&is_lasting);
    if !lasting.is_empty() {
        return Err(Trouble::Target(format!("the node group has issues: {lasting}")));
    }
    Ok(())
}

/// A rolling deployment may stop half of the tasks; the probe fails if fewer than half run. A standby may have a
/// desired count of zero.
fn ecs(service: &Service) -> Result<(), Trouble> {
    serving(&service.status, &["ACTIVE"]).map_err(|status| Trouble::Target(format!("the service is {status}")))?;
    if service.running.saturating_mul(2) < service.desired {
        let said = service.newest_event.as_deref().unwrap_or("it does not say why");
        let Service { running, desired, .. } = service;
        return Err(Trouble::Target(format!("{running} of {desired} tasks run; {said}")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use mesh_core::model::resource_id::ResourceId;
    use mesh_core::model::time::Timestamp;

    use super::*;
    use crate::aws::eks::Sizes;
    use crate::aws::rds::Replication;

    fn instance(status: &str, normal: bool) -> Instance {
        let replication = Replication { status: "error".to_owned(), normal, message: "slot is gone".to_owned() };
        Instance {
            id: ResourceId::of_arn("arn:aws:rds:us-east-1:111122223333:db:orders").expect("an ARN"),
            resource_id: "db-REPLICA".to_owned(),
            engine: "postgres".to_owned(),
            db_cluster: None,
            status: status.to_owned(),
            security_groups: BTreeMap::new(),
            source: None,
            replication: vec![replication],
            backup_retention_days: 7,
            backup_retention_pending: false,
            seen_at: Timestamp::default(),
        }
    }

    #[test]
    fn an_instance_that_is_changed_still_answers_and_one_that_reboots_does_not() {
        for (status, passes) in
            [("available", true), ("modifying", true), ("backing-up", true), ("rebooting", false), ("failed", false)]
        {
            assert_eq!(rds(&instance(status, true)).is_ok(), passes, "{status}");
        }
    }

    #[test]
    fn a_replica_whose_primary_died_is_well() {
        assert!(rds(&instance("available", false)).is_ok());
    }

    #[test]
    fn half_of_the_tasks_are_enough_and_a_standby_may_want_none() {
        let service = |running, desired| Service {
            status: "ACTIVE".to_owned(),
            desired,
            running,
            pending: 0,
            daemon: false,
            deployments: Vec::new(),
            newest_event: Some("unable to place a task".to_owned()),
            task_definition: String::new(),
        };
        for (running, desired, passes) in [(4, 4, true), (2, 4, true), (1, 4, false), (0, 1, false), (0, 0, true)] {
            assert_eq!(ecs(&service(running, desired)).is_ok(), passes, "{running} of {desired}");
        }
        let inactive = Service { status: "DRAINING".to_owned(), ..service(4, 4) };
        assert!(ecs(&inactive).is_err());
    }

    #[test]
    fn a_node_group_is_unwell_for_an_issue_that_lasts_and_not_for_one_that_passes() {
        let group = |status: &str, code: Option<&str>| NodeGroup {
            status: status.to_owned(),
            sizes: Sizes { min: 1, max: 2, desired: 1 },
            issues: code.map(|code| Issue { code: code.to_owned(), message: String::new() }).into_iter().collect(),
        };
        assert!(eks(&group("ACTIVE", None)).is_ok() && eks(&group("UPDATING", None)).is_ok());
        assert!(eks(&group("DEGRADED", Some("AsgInstanceLaunchFailures"))).is_ok());
        assert!(eks(&group("DEGRADED", Some("IamNodeRoleNotFound"))).is_err());
        assert!(eks(&group("CREATE_FAILED", None)).is_err());
    }
}
