//! EC2 Auto Scaling groups: the target's gets as much capacity as the old region had, and traffic waits until it serves.
//!
//! A lost region cannot report its capacity. The manifest's `min-capacity` is used then, so `meshctl doctor` compares it
//! with the capacity of a healthy region.

use std::collections::BTreeMap;

use mesh_model::ids::RegionId;
use mesh_model::role::StepRole;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::problems::{Problems, check_regions, check_text};
use crate::shared::template;
use crate::{
    Arn, IamStatement, Percent, Permissions, PlanScope, ResourceKind, ServiceContext, StepInfo, Template, TemplateStep,
};

/// One group in each region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct AutoScaling {
    /// Name of the Auto Scaling group, by region.
    pub groups: BTreeMap<RegionId, String>,
    /// Smallest capacity of the active region. It is used alone if the old region does not answer.
    pub min_capacity: u32,
    /// Capacity of the target, as a share of the highest desired capacity in the old region within 24 hours.
    #[serde(default = "Percent::all")]
    pub percent: Percent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoScalingStep {
    Check,
    Scale,
    Restore,
}

impl Template for AutoScalingStep {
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
                name: "auto-scaling-check",
                role: StepRole::Preflight,
                scope: PlanScope::Moves,
                title: "check how much capacity {target} needs",
                details: "compare {target} with the capacity that {source} had within 24 hours; changes nothing",
                precondition: "none",
                read_back: "the group can launch instances",
            },
            Self::Scale => &StepInfo {
                name: "auto-scaling-scale",
                role: StepRole::Capacity,
                scope: PlanScope::Moves,
                title: "scale {target} to the capacity of {source}",
                details: "UpdateAutoScalingGroup: raise the desired capacity of {target}, and its maximum if that is \
                 lower; never scales down",
                precondition: "the group can launch instances",
                read_back: "enough instances are in service, and healthy in each target group of a load balancer",
            },
            Self::Restore => &StepInfo {
                name: "auto-scaling-restore",
                role: StepRole::Capacity,
                scope: PlanScope::Undo,
                title: "restore the previous size of {target}",
                details: "UpdateAutoScalingGroup: the desired capacity and the maximum that {target} had before",
                precondition: "the group has the size that this run set",
                read_back: "the former desired capacity",
            },
        }
    }
}

impl ResourceKind for AutoScaling {
    type Step = AutoScalingStep;
    const KEY: &'static str = "auto-scaling";
    const DOC: &'static str = "EC2 Auto Scaling groups.";

    fn names(&self) -> BTreeMap<&RegionId, String> {
        self.groups.iter().map(|(region, group)| (region, group.clone())).collect()
    }

    fn templates(&self, from: &RegionId, to: &RegionId) -> Vec<Box<dyn TemplateStep>> {
        template::all(self, from, to)
    }

    fn check(&self, context: &ServiceContext<'_>, path: &str, problems: &mut Problems) {
        let field_path = format!("{path}.groups");
        check_regions(context, self.groups.keys(), &field_path, problems);
        for (region, group) in &self.groups {
            check_text(group, &format!("{field_path}.{region}"), problems);
        }
        problems.require(
            self.min_capacity > 0,
            &format!("{path}.min-capacity"),
            "no instance would serve",
            "1 or more",
        );
    }

    fn permissions(&self, region: &RegionId) -> Permissions {
        let group = self.groups.get(region).map(|group| Arn {
            service: "autoscaling",
            region: region.to_string(),
            resource: format!("autoScalingGroup:*:autoScalingGroupName/{group}"),
        });
        let changes = group.map(|group| IamStatement {
            name: "ScaleTheGroups",
            actions: &["autoscaling:UpdateAutoScalingGroup"],
            resources: vec![group],
        });
        Permissions {
            reads: &["elasticloadbalancing:DescribeTargetHealth"],
            cross_region_reads: &["autoscaling:DescribeAutoScalingGroups", "cloudwatch:GetMetricData"],
            changes: changes.into_iter().collect(),
        }
    }
}
