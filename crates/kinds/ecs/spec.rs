//! ECS services: the target's gets at least the tasks that the manifest names, and traffic waits until it is steady.

use std::collections::BTreeMap;

use mesh_model::ids::RegionId;
use mesh_model::role::StepRole;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::problems::{Problems, check_regions, check_text};
use crate::shared::template;
use crate::{
    Arn, IamStatement, Permissions, PlanScope, ResourceKind, ServiceContext, StepInfo, Template, TemplateStep,
};

/// One service in each region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Ecs {
    /// The service in each region.
    pub services: BTreeMap<RegionId, EcsService>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EcsService {
    /// Cluster name.
    pub cluster: String,
    /// Service name.
    pub service: String,
    /// Tasks that run at least while the region is active.
    pub tasks: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EcsStep {
    Check,
    Scale,
    Restore,
}

impl Template for EcsStep {
    const ALL: &'static [Self] = &[Self::Check, Self::Scale, Self::Restore];

    fn undo(self) -> Option<Self> {
        match self {
            Self::Scale => Some(Self::Restore),
            Self::Check | Self::Restore => None,
        }
    }

    fn info(self) -> &'static StepInfo {
        match self {
            Self::Check => &StepInfo {
                name: "ecs-check",
                role: StepRole::Preflight,
                scope: PlanScope::Moves,
                title: "check service {service}",
                details: "check that service {service} of {cluster} is active, and record its task count; changes nothing",
                precondition: "none",
                read_back: "the service is active; its desired count is recorded",
            },
            Self::Scale => &StepInfo {
                name: "ecs-scale",
                role: StepRole::Capacity,
                scope: PlanScope::Moves,
                title: "scale service {service} to {tasks} tasks",
                details: "service {service} of {cluster}: at least {tasks} running tasks, steady",
                precondition: "the service is active",
                read_back: "the service is steady with at least this many running tasks",
            },
            Self::Restore => &StepInfo {
                name: "ecs-restore",
                role: StepRole::Capacity,
                scope: PlanScope::Undo,
                title: "restore the previous task count of service {service}",
                details: "service {service} of {cluster}: restore the count that {baseline_step} recorded",
                precondition: "the service is active, and its former count is known",
                read_back: "the service has its former desired count",
            },
        }
    }
}

impl ResourceKind for Ecs {
    type Step = EcsStep;
    const KEY: &'static str = "ecs";
    const DOC: &'static str = "ECS services.";
    const NOUN: &'static str = "service";
    const NOUN_WITH_ARTICLE: &'static str = "an ECS service";
    const HAS_STATUS: bool = true;

    fn names(&self) -> BTreeMap<&RegionId, String> {
        self.services.iter().map(|(region, spec)| (region, format!("{}/{}", spec.cluster, spec.service))).collect()
    }

    fn placeholders(&self, region: &RegionId) -> Vec<(&'static str, String)> {
        let Some(EcsService { cluster, service, tasks }) = self.services.get(region).cloned() else {
            return Vec::new();
        };
        vec![("{cluster}", cluster), ("{service}", service), ("{tasks}", tasks.to_string())]
    }

    fn templates(&self, from: &RegionId, to: &RegionId) -> Vec<Box<dyn TemplateStep>> {
        template::all(self, from, to)
    }

    fn check(&self, context: &ServiceContext<'_>, path: &str, problems: &mut Problems) {
        let field_path = format!("{path}.services");
        check_regions(context, self.services.keys(), &field_path, problems);
        for (region, spec) in &self.services {
            check_text(&spec.cluster, &format!("{field_path}.{region}.cluster"), problems);
            check_text(&spec.service, &format!("{field_path}.{region}.service"), problems);
        }
    }

    fn permissions(&self, region: &RegionId) -> Permissions {
        let changes = self.names().remove(region).map(|name| IamStatement {
            name: "ScaleTasks",
            actions: &["ecs:UpdateService"],
            resources: vec![Arn { service: "ecs", region: region.to_string(), resource: format!("service/{name}") }],
        });
        Permissions {
            reads: &["ecs:DescribeTaskDefinition"],
            cross_region_reads: &["ecs:DescribeServices"],
            changes: changes.into_iter().collect(),
        }
    }
}
