//! The pure half of every kind of resource: its keys, rules, steps and permissions (docs/internals/adding-a-kind.md).
//!
//! Every kind implements [`ResourceKind`], and its steps implement [`StepSpec`]. A database that the mesh fences and
//! promotes step by step also has a [`writer::Writer`], and a DNS name has a [`dns::DnsProvider`].

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_model::ids::RegionId;
use mesh_model::role::StepRole;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use self::problems::Problems;
use self::shared::registry::kinds;

/// What all kinds share.
mod shared {
    pub(crate) mod context;
    pub(crate) mod kind;
    pub(crate) mod permissions;
    pub mod problems;
    pub(crate) mod registry;
    pub(crate) mod settings;
    pub(crate) mod step;
    pub(crate) mod template;
    pub mod terraform;
    pub mod writer;
}

pub use shared::context::ServiceContext;
pub use shared::kind::ResourceKind;
pub use shared::permissions::{Arn, IamStatement, Permissions};
pub use shared::settings::{Percent, RegionRole, Risk, WriterMode};
pub use shared::step::{CALL_LIFETIME, FencePurpose, SETTLE_TIME, StepDraft, StepProperties, StepSpec};
pub use shared::template::{PlanScope, StepInfo, StepParams, TargetObject, Template, TemplateStep};
pub use shared::{problems, terraform, writer};

pub mod api_gateway {
    mod spec;
    pub use spec::*;
}
pub mod aurora {
    mod spec;
    pub use spec::*;
}
pub mod auto_scaling {
    mod spec;
    pub use spec::*;
}
pub mod dns {
    mod spec;
    pub use spec::*;
}
pub mod dynamodb {
    mod spec;
    pub use spec::*;
}
pub mod ecs {
    mod spec;
    pub use spec::*;
}
pub mod eks {
    mod spec;
    pub use spec::*;
}
pub mod elasticache {
    mod spec;
    pub use spec::*;
}
pub mod lambda {
    mod spec;
    pub use spec::*;
}
pub mod mesh_dns {
    mod spec;
    pub use spec::*;
}
pub mod msk {
    mod spec;
    pub use spec::*;
}
pub mod postgres {
    mod spec;
    pub use spec::*;
}
pub mod rds {
    mod spec;
    pub use spec::*;
}
pub mod rfc2136 {
    mod spec;
    pub use spec::*;
}
pub mod route53 {
    mod spec;
    pub use spec::*;
}

// Each kind with its type and the type of its steps. A manifest lists the `others` under `fence` and `traffic`.
kinds! {
    resources {
        Rds(rds::Rds, rds::RdsStep),
        Postgresql(postgres::Postgresql, postgres::PostgresStep),
        DynamodbGlobalTable(dynamodb::DynamodbGlobalTable, StepParams<dynamodb::DynamodbGlobalTable, dynamodb::DynamodbStep>),
        Eks(eks::Eks, StepParams<eks::Eks, eks::EksStep>),
        Ecs(ecs::Ecs, StepParams<ecs::Ecs, ecs::EcsStep>),
        Msk(msk::Msk, StepParams<msk::Msk, msk::MskStep>),
        Aurora(aurora::Aurora, StepParams<aurora::Aurora, aurora::AuroraStep>),
        Elasticache(elasticache::Elasticache, StepParams<elasticache::Elasticache, elasticache::ElasticacheStep>),
        AutoScaling(auto_scaling::AutoScaling, StepParams<auto_scaling::AutoScaling, auto_scaling::AutoScalingStep>),
        LambdaEventSource(lambda::LambdaEventSource, StepParams<lambda::LambdaEventSource, lambda::LambdaStep>),
    }
    steps_only {
        ApiGateway(api_gateway::ApiGateway<'_>, api_gateway::StageStep),
        Dns(dns::TrafficRecord, dns::DnsStep),
    }
}

/// A resource or a step of any kind as `serde` maps it, for the wire and for drafts.
pub type FieldMap = serde_json::Map<String, Value>;

impl ResourceSpec {
    /// `None`: no such kind, or keys that do not fit it.
    pub fn from_fields(kind: &str, keys: &FieldMap) -> Option<Self> {
        serde_json::from_value(serde_json::json!({ kind: keys })).ok()
    }

    pub fn regions(&self) -> Vec<&RegionId> {
        self.names().into_keys().collect()
    }

    /// Whether the resource has one writer, which a failover moves by a promotion.
    pub fn is_promoted(&self) -> bool {
        self.database().is_some() || self.template_roles().contains(&StepRole::Promote)
    }

    /// Whether a move takes it away from the active region, and does not only add to the target.
    pub fn is_exclusive(&self) -> bool {
        let exclusive_roles = [StepRole::Fence, StepRole::StopRequests, StepRole::Promote, StepRole::Unfence];
        self.database().is_some() || self.template_roles().iter().any(|role| exclusive_roles.contains(role))
    }

    /// Whether a move only checks it.
    pub fn is_check_only(&self) -> bool {
        let roles = self.template_roles();
        !roles.is_empty() && roles.iter().all(|role| matches!(role, StepRole::TargetPreflight | StepRole::Preflight))
    }

    /// The read-only steps that check its part in `local_region`, while `active` serves. A copy that accepts writes is
    /// compared with the active region's, and that one with any other.
    pub fn checks(&self, active: &RegionId, local_region: &RegionId) -> Vec<Box<dyn TemplateStep>> {
        let others = self.names().into_keys().filter(|region| *region != local_region);
        let from = if self.is_multi_writer() { others.min_by_key(|region| *region != active) } else { Some(active) };
        let mut steps = from.map(|from| self.templates(from, local_region)).unwrap_or_default();
        steps.retain(|step| step.is_check() && step.has_target_object());
        steps
    }

    fn template_roles(&self) -> Vec<StepRole> {
        let steps = self.regions().first().map(|region| self.templates(region, region)).unwrap_or_default();
        steps.iter().map(|step| step.info().role).collect()
    }
}

fn to_fields(value: &impl Serialize) -> FieldMap {
    if let Ok(Value::Object(keys)) = serde_json::to_value(value) { keys } else { FieldMap::new() }
}
