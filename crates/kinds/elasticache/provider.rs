//! ElastiCache Global Datastore: observes which replication group is the primary, and fails over to another one.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use aws_sdk_elasticache::Client;
use aws_sdk_elasticache::types::{GlobalReplicationGroup, GlobalReplicationGroupMember};
use mesh_core::diagnostics::{DiagnoseParams, Diagnostic, DiscoveredResource, RESOURCES_MAX};
use mesh_core::kinds::elasticache::{Elasticache, ElasticacheStep};
use mesh_core::kinds::{ResourceKind, StepParams};
use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation, WARNINGS};
use mesh_providers::aws::Aws;
use mesh_providers::aws::error::{ErrorCodes, ReadError};
use mesh_providers::aws::lists::Listing;
use mesh_providers::aws::reply::{call_result, required};
use mesh_providers::diagnostics::{DiagnosticContext, Discovery, preflight};
use mesh_providers::kind::{ProviderContext, ResourceProvider, blocked, pending, ready, satisfied};
use serde_json::json;

const ERROR_CODES: ErrorCodes = ErrorCodes {
    not_found: &["GlobalReplicationGroupNotFoundFault"],
    transient: &["InvalidGlobalReplicationGroupState", "InvalidGlobalReplicationGroupStateFault"],
    ..ErrorCodes::NONE
};

const DESCRIBE: &str = "elasticache:DescribeGlobalReplicationGroups";
const AVAILABLE: &str = "available";

#[derive(Clone, Debug)]
struct Datastore {
    global_replication_group_id: String,
    status: String,
    members: Vec<Member>,
}

#[derive(Clone, Debug)]
struct Member {
    replication_group_id: String,
    replication_group_region: String,
    role: String,
}

impl Datastore {
    fn from_sdk(raw: GlobalReplicationGroup) -> Result<Self, ReadError> {
        let id = required(raw.global_replication_group_id, DESCRIBE, "GlobalReplicationGroupId")?;
        Ok(Self {
            global_replication_group_id: id,
            status: required(raw.status, DESCRIBE, "Status")?,
            members: raw.members.into_iter().flatten().map(Member::from_sdk).collect::<Result<_, _>>()?,
        })
    }
}

impl Member {
    fn from_sdk(raw: GlobalReplicationGroupMember) -> Result<Self, ReadError> {
        Ok(Self {
            replication_group_id: required(raw.replication_group_id, DESCRIBE, "ReplicationGroupId")?,
            replication_group_region: required(raw.replication_group_region, DESCRIBE, "ReplicationGroupRegion")?,
            // A member without a role is not the primary.
            role: raw.role.unwrap_or_default(),
        })
    }

    fn is_primary(&self) -> bool {
        self.role.eq_ignore_ascii_case("primary")
    }
}

pub(crate) struct ElasticacheProvider {
    aws: Arc<Aws>,
}

#[async_trait]
impl ResourceProvider for ElasticacheProvider {
    type Resource = Elasticache;
    type Step = StepParams<Elasticache, ElasticacheStep>;

    async fn new(context: &ProviderContext) -> Self {
        Self { aws: Arc::clone(&context.aws) }
    }

    async fn observe(
        &self,
        _: &Job,
        params: &StepParams<Elasticache, ElasticacheStep>,
        accepted: Option<&str>,
    ) -> Result<ResourceObservation, ReadError> {
        let accepted = accepted.is_some();
        let id = &params.resource.global_datastore;
        let current = datastores(&self.aws, Some(id)).await?;
        let current =
            current.items.into_iter().find(|current| current.global_replication_group_id.eq_ignore_ascii_case(id));
        let current = current.ok_or_else(|| ReadError::NotFound(format!("{DESCRIBE}: there is no datastore {id}")))?;
        Ok(decide(params, &current, accepted))
    }

    async fn call(&self, _: &Job, params: &StepParams<Elasticache, ElasticacheStep>, _: &str) -> CallResult {
        let region = match params.step {
            ElasticacheStep::Failover => &params.to,
            ElasticacheStep::Rollback => &params.from,
            ElasticacheStep::Check => return CallResult::Rejected { reason: "a check makes no call".to_owned() },
        };
        let Some(group) = params.resource.groups.get(region) else {
            return CallResult::Rejected { reason: format!("the manifest names no replication group in {region}") };
        };
        let call = Client::new(&self.aws.config)
            .failover_global_replication_group()
            .global_replication_group_id(&params.resource.global_datastore)
            .primary_region(region.as_str())
            .primary_replication_group_id(group);
        call_result(&ERROR_CODES, "elasticache:FailoverGlobalReplicationGroup", call.send().await)
    }

    async fn diagnose(&self, context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic> {
        preflight::check_resources(context, request, Elasticache::KEY).await
    }

    async fn discover(&self, discovery: &Discovery<'_>) {
        discovery.add(Elasticache::KEY, discover_resources(&self.aws)).await;
    }
}

async fn discover_resources(aws: &Aws) -> Result<Listing<DiscoveredResource>, ReadError> {
    let current = datastores(aws, None).await?;
    let has_local_member = |current: &Datastore| {
        current.members.iter().any(|member| member.replication_group_region == aws.region.as_str())
    };
    let items = current.items.into_iter().filter(has_local_member).map(to_resource).collect();
    Ok(Listing { items, truncated: current.truncated })
}

/// The datastore with this id, or all.
async fn datastores(aws: &Aws, id: Option<&String>) -> Result<Listing<Datastore>, ReadError> {
    let client = &Client::new(&aws.config);
    let listing = Listing::read(RESOURCES_MAX, |marker| async move {
        let call = client.describe_global_replication_groups().set_global_replication_group_id(id.cloned());
        let result = call.show_member_info(true).set_marker(marker).send().await;
        let output = result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, DESCRIBE, &error))?;
        Ok((output.global_replication_groups, output.marker))
    });
    listing.await?.try_map(Datastore::from_sdk)
}

fn to_resource(current: Datastore) -> DiscoveredResource {
    let group =
        |member: Member| Some((RegionId::new(member.replication_group_region).ok()?, member.replication_group_id));
    let groups: BTreeMap<RegionId, String> = current.members.into_iter().filter_map(group).collect();
    let name = current.global_replication_group_id;
    let keys = Elasticache { global_datastore: name.clone(), groups }.to_fields();
    DiscoveredResource { name, keys }
}

fn decide(
    params: &StepParams<Elasticache, ElasticacheStep>,
    current: &Datastore,
    accepted: bool,
) -> ResourceObservation {
    let primary_region = if params.step == ElasticacheStep::Rollback { &params.from } else { &params.to };
    let member = params.resource.groups.get(primary_region).and_then(|group| {
        let is_match = |member: &&Member| {
            member.replication_group_region == primary_region.as_str()
                && member.replication_group_id.eq_ignore_ascii_case(group)
        };
        current.members.iter().find(is_match)
    });
    let Some(member) = member else {
        return blocked(Problem::new(
            format!(
                "the manifest's replication group in {primary_region} is not a member of {}",
                current.global_replication_group_id
            ),
            format!(
                "correct the name, or add it: aws elasticache create-replication-group \
                 --global-replication-group-id {}",
                current.global_replication_group_id
            ),
        ));
    };
    let read_back = json!({ "status": current.status, "role": member.role });
    match params.step {
        ElasticacheStep::Check if current.status == AVAILABLE => satisfied(&read_back),
        // Only a warning, because a lost region must be evacuated anyway: its cache fails over later, or is skipped.
        ElasticacheStep::Check => {
            let text =
                format!("the datastore is {}: AWS changes its primary only when it is {AVAILABLE}", current.status);
            satisfied(&json!({ "status": current.status, "role": member.role, WARNINGS: [Problem::from(text)] }))
        }
        ElasticacheStep::Failover | ElasticacheStep::Rollback if current.status != AVAILABLE => {
            pending(format!("the datastore is {}", current.status))
        }
        ElasticacheStep::Failover | ElasticacheStep::Rollback if member.is_primary() => satisfied(&read_back),
        ElasticacheStep::Failover | ElasticacheStep::Rollback => ready(&read_back, accepted),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::test_jobs::kind;

    fn datastore(primary: &str, status: &str) -> Datastore {
        let member = |region: &str, id: &str| Member {
            replication_group_id: id.to_owned(),
            replication_group_region: region.to_owned(),
            role: if id == primary { "PRIMARY" } else { "SECONDARY" }.to_owned(),
        };
        let members = vec![member("us-east-1", "shop-east"), member("us-west-2", "shop-west")];
        Datastore { global_replication_group_id: "ldgnf-shop".to_owned(), status: status.to_owned(), members }
    }

    fn params(step: ElasticacheStep, west: &str) -> StepParams<Elasticache, ElasticacheStep> {
        let region = |name: &str| RegionId::new(name).expect("a region");
        let groups = [(region("us-east-1"), "shop-east".to_owned()), (region("us-west-2"), west.to_owned())].into();
        let resource = Elasticache { global_datastore: "ldgnf-shop".to_owned(), groups };
        StepParams::new(resource, step, &region("us-east-1"), &region("us-west-2"))
    }

    #[test]
    fn writes_move_once_and_back_only_while_the_datastore_is_available() {
        for (step, current, accepted, expected) in [
            (ElasticacheStep::Failover, datastore("shop-east", AVAILABLE), false, "ready"),
            (ElasticacheStep::Failover, datastore("shop-east", AVAILABLE), true, "pending"),
            (ElasticacheStep::Failover, datastore("shop-east", "modifying"), false, "pending"),
            (ElasticacheStep::Failover, datastore("shop-west", "modifying"), true, "pending"),
            (ElasticacheStep::Failover, datastore("shop-west", AVAILABLE), true, "satisfied"),
            (ElasticacheStep::Rollback, datastore("shop-west", AVAILABLE), false, "ready"),
            (ElasticacheStep::Rollback, datastore("shop-east", AVAILABLE), false, "satisfied"),
            (ElasticacheStep::Check, datastore("shop-east", "modifying"), false, "satisfied"),
        ] {
            assert_eq!(kind(&decide(&params(step, "shop-west"), &current, accepted)), expected, "{step:?} {current:?}");
        }
        let non_member = decide(&params(ElasticacheStep::Check, "billing"), &datastore("shop-east", AVAILABLE), false);
        assert_eq!(kind(&non_member), "blocked");
    }
}
