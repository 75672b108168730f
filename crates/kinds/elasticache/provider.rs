//! ElastiCache Global Datastore: which replication group takes the writes, and the call that names another one.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use aws_sdk_elasticache::Client;
use aws_sdk_elasticache::types::{GlobalReplicationGroup, GlobalReplicationGroupMember};
use mesh_core::diagnostics::{Examination, Finding, THINGS_MAX, Thing};
use mesh_core::kinds::elasticache::{Elasticache, Step};
use mesh_core::kinds::{ResourceKind, StepParams};
use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{CallResult, Job, Observation, WARNINGS};
use mesh_providers::aws::Aws;
use mesh_providers::aws::error::{Codes, ReadError};
use mesh_providers::aws::lists::Listed;
use mesh_providers::aws::reply::{call_result, required};
use mesh_providers::kind::{Context, Kind, blocked, pending, ready, satisfied};
use mesh_providers::survey::{Discovery, Scene, preflight};
use serde_json::json;

const CODES: Codes = Codes {
    not_found: &["GlobalReplicationGroupNotFoundFault"],
    not_now: &["InvalidGlobalReplicationGroupState", "InvalidGlobalReplicationGroupStateFault"],
    ..Codes::NONE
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
    fn read(found: GlobalReplicationGroup) -> Result<Self, ReadError> {
        let id = required(found.global_replication_group_id, DESCRIBE, "GlobalReplicationGroupId")?;
        Ok(Self {
            global_replication_group_id: id,
            status: required(found.status, DESCRIBE, "Status")?,
            members: found.members.into_iter().flatten().map(Member::read).collect::<Result<_, _>>()?,
        })
    }
}

impl Member {
    fn read(found: GlobalReplicationGroupMember) -> Result<Self, ReadError> {
        Ok(Self {
            replication_group_id: required(found.replication_group_id, DESCRIBE, "ReplicationGroupId")?,
            replication_group_region: required(found.replication_group_region, DESCRIBE, "ReplicationGroupRegion")?,
            // A member without a role is not the primary.
            role: found.role.unwrap_or_default(),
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
impl Kind for ElasticacheProvider {
    type Resource = Elasticache;
    type Step = StepParams<Elasticache, Step>;

    async fn new(context: &Context) -> Self {
        Self { aws: Arc::clone(&context.aws) }
    }

    async fn observe(
        &self,
        _: &Job,
        params: &StepParams<Elasticache, Step>,
        accepted: Option<&str>,
    ) -> Result<Observation, ReadError> {
        let accepted = accepted.is_some();
        let id = &params.resource.global_datastore;
        let found = datastores(&self.aws, Some(id)).await?;
        let found = found.items.into_iter().find(|found| found.global_replication_group_id.eq_ignore_ascii_case(id));
        let found = found.ok_or_else(|| ReadError::NotFound(format!("{DESCRIBE}: there is no datastore {id}")))?;
        Ok(seen(params, &found, accepted))
    }

    async fn call(&self, _: &Job, params: &StepParams<Elasticache, Step>, _: &str) -> CallResult {
        let region = match params.step {
            Step::Open => &params.to,
            Step::GiveBack => &params.from,
            Step::Check => return CallResult::Rejected { reason: "a look calls nothing".to_owned() },
        };
        let Some(group) = params.resource.groups.get(region) else {
            return CallResult::Rejected { reason: format!("the manifest names no replication group in {region}") };
        };
        let call = Client::new(&self.aws.config)
            .failover_global_replication_group()
            .global_replication_group_id(&params.resource.global_datastore)
            .primary_region(region.as_str())
            .primary_replication_group_id(group);
        call_result(&CODES, "elasticache:FailoverGlobalReplicationGroup", call.send().await)
    }

    async fn diagnose(&self, scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
        preflight::declared(scene, examination, Elasticache::KEY).await
    }

    async fn discover(&self, discovery: &Discovery<'_>) {
        discovery.add(Elasticache::KEY, things(&self.aws)).await;
    }
}

async fn things(aws: &Aws) -> Result<Listed<Thing>, ReadError> {
    let found = datastores(aws, None).await?;
    let is_here =
        |found: &Datastore| found.members.iter().any(|member| member.replication_group_region == aws.region.as_str());
    let items = found.items.into_iter().filter(is_here).map(thing).collect();
    Ok(Listed { items, more: found.more })
}

/// The datastore with this id, or all.
async fn datastores(aws: &Aws, id: Option<&String>) -> Result<Listed<Datastore>, ReadError> {
    let client = &Client::new(&aws.config);
    let found = Listed::read(THINGS_MAX, |marker| async move {
        let call = client.describe_global_replication_groups().set_global_replication_group_id(id.cloned());
        let sent = call.show_member_info(true).set_marker(marker).send().await;
        let output = sent.map_err(|error| ReadError::of(&CODES, DESCRIBE, &error))?;
        Ok((output.global_replication_groups, output.marker))
    });
    found.await?.try_map(Datastore::read)
}

fn thing(found: Datastore) -> Thing {
    let group =
        |member: Member| Some((RegionId::new(member.replication_group_region).ok()?, member.replication_group_id));
    let groups: BTreeMap<RegionId, String> = found.members.into_iter().filter_map(group).collect();
    let name = found.global_replication_group_id;
    let keys = Elasticache { global_datastore: name.clone(), groups }.write();
    Thing { name, keys }
}

fn seen(params: &StepParams<Elasticache, Step>, found: &Datastore, accepted: bool) -> Observation {
    let wanted = if params.step == Step::GiveBack { &params.from } else { &params.to };
    let member = params.resource.groups.get(wanted).and_then(|group| {
        let is_it = |member: &&Member| {
            member.replication_group_region == wanted.as_str()
                && member.replication_group_id.eq_ignore_ascii_case(group)
        };
        found.members.iter().find(is_it)
    });
    let Some(member) = member else {
        return blocked(Problem::new(
            format!(
                "the manifest's replication group in {wanted} is not a member of {}",
                found.global_replication_group_id
            ),
            format!(
                "correct the name, or add it: aws elasticache create-replication-group \
                 --global-replication-group-id {}",
                found.global_replication_group_id
            ),
        ));
    };
    let read_back = json!({ "status": found.status, "role": member.role });
    match params.step {
        Step::Check if found.status == AVAILABLE => satisfied(&read_back),
        // Only a warning, because a lost region must be left anyway: its cache follows later, or is skipped.
        Step::Check => {
            let text = format!("the datastore is {}: AWS moves its writes only when it is {AVAILABLE}", found.status);
            satisfied(&json!({ "status": found.status, "role": member.role, WARNINGS: [Problem::from(text)] }))
        }
        Step::Open | Step::GiveBack if found.status != AVAILABLE => {
            pending(format!("the datastore is {}", found.status))
        }
        Step::Open | Step::GiveBack if member.is_primary() => satisfied(&read_back),
        Step::Open | Step::GiveBack => ready(&read_back, accepted),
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

    fn params(step: Step, west: &str) -> StepParams<Elasticache, Step> {
        let region = |name: &str| RegionId::new(name).expect("a region");
        let groups = [(region("us-east-1"), "shop-east".to_owned()), (region("us-west-2"), west.to_owned())].into();
        let resource = Elasticache { global_datastore: "ldgnf-shop".to_owned(), groups };
        StepParams::new(resource, step, &region("us-east-1"), &region("us-west-2"))
    }

    #[test]
    fn writes_move_once_and_back_only_while_the_datastore_is_available() {
        for (step, found, accepted, expected) in [
            (Step::Open, datastore("shop-east", AVAILABLE), false, "ready"),
            (Step::Open, datastore("shop-east", AVAILABLE), true, "pending"),
            (Step::Open, datastore("shop-east", "modifying"), false, "pending"),
            (Step::Open, datastore("shop-west", "modifying"), true, "pending"),
            (Step::Open, datastore("shop-west", AVAILABLE), true, "satisfied"),
            (Step::GiveBack, datastore("shop-west", AVAILABLE), false, "ready"),
            (Step::GiveBack, datastore("shop-east", AVAILABLE), false, "satisfied"),
            (Step::Check, datastore("shop-east", "modifying"), false, "satisfied"),
        ] {
            assert_eq!(kind(&seen(&params(step, "shop-west"), &found, accepted)), expected, "{step:?} {found:?}");
        }
        let stranger = seen(&params(Step::Check, "billing"), &datastore("shop-east", AVAILABLE), false);
        assert_eq!(kind(&stranger), "blocked");
    }
}
