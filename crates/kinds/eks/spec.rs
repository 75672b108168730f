//! EKS clusters: the target's node group and deployments get at least the sizes that the manifest names, and traffic waits until
//! the pods are ready. Nodes are scaled first, since new pods would only be pending without them.

use std::collections::BTreeMap;

use mesh_model::ids::RegionId;
use mesh_model::role::StepRole;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::problems::{Problems, check_regions, check_text};
use crate::shared::template;
use crate::{
    Arn, IamStatement, Permissions, PlanScope, ResourceKind, ServiceContext, StepInfo, TargetObject, Template,
    TemplateStep,
};

const DEPLOYMENTS_MAX: usize = 64;

/// One cluster in each region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Eks {
    /// The cluster in each region.
    pub clusters: BTreeMap<RegionId, EksCluster>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(extend("dependentRequired" = {"node-group": ["nodes"], "nodes": ["node-group"]}))]
pub struct EksCluster {
    /// Cluster name.
    pub cluster: String,
    /// Managed node group that is scaled. Leave it out where something else adds nodes, as Karpenter does.
    pub node_group: Option<String>,
    /// Scaling of the node group while the region is active.
    pub nodes: Option<NodeScaling>,
    /// Namespace of the deployments.
    pub namespace: String,
    /// Replicas that each deployment has at least while the region is active.
    pub replicas: u32,
    /// Replicas by deployment name. Without it, every deployment of the namespace is scaled.
    #[serde(default)]
    pub deployments: BTreeMap<String, u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeScaling {
    /// Smallest size.
    pub min: u32,
    /// Largest size.
    pub max: u32,
    /// Desired size.
    pub desired: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EksStep {
    CheckNodes,
    CheckPods,
    ScaleNodes,
    ScalePods,
    RestoreNodes,
    RestorePods,
}

impl Template for EksStep {
    const ALL: &'static [Self] =
        &[Self::CheckNodes, Self::CheckPods, Self::ScaleNodes, Self::ScalePods, Self::RestoreNodes, Self::RestorePods];

    fn undo(self) -> Option<Self> {
        match self {
            Self::ScaleNodes => Some(Self::RestoreNodes),
            Self::ScalePods => Some(Self::RestorePods),
            Self::CheckNodes | Self::CheckPods | Self::RestoreNodes | Self::RestorePods => None,
        }
    }

    fn info(self) -> &'static StepInfo {
        match self {
            Self::CheckNodes => &StepInfo {
                name: "eks-check-nodegroup",
                role: StepRole::Preflight,
                scope: PlanScope::Moves,
                title: "check node group {group}",
                details: "check that node group {group} of {target} can be scaled, and record its sizes; changes nothing",
                precondition: "none",
                read_back: "the node group is active; its sizes are recorded",
            },
            Self::CheckPods => &StepInfo {
                name: "kubernetes-check",
                role: StepRole::Preflight,
                scope: PlanScope::Moves,
                title: "check the deployments of {namespace}",
                details: "check that {checked} of {namespace} in {target} exist and can be scaled as below, and record \
                 their state; changes nothing",
                precondition: "none",
                read_back: "the deployments exist; their replicas are recorded",
            },
            Self::ScaleNodes => &StepInfo {
                name: "eks-scale-nodegroup",
                role: StepRole::Capacity,
                scope: PlanScope::Moves,
                title: "scale node group {group} to {desired} nodes",
                details: "node group {group} of {target}: at least min {min}, max {max}, desired {desired}",
                precondition: "the node group is active",
                read_back: "the node group is active and healthy with at least these sizes",
            },
            Self::ScalePods => &StepInfo {
                name: "kubernetes-scale",
                role: StepRole::Capacity,
                scope: PlanScope::Moves,
                title: "scale the deployments of {namespace}",
                details: "{scaled} of {namespace} in {target}: at least {replicas} ready replicas",
                precondition: "the deployments exist, and none carries a newer token",
                read_back: "every deployment has at least these replicas, updated and ready",
            },
            Self::RestoreNodes => &StepInfo {
                name: "eks-restore-nodegroup",
                role: StepRole::Capacity,
                scope: PlanScope::Undo,
                title: "restore the previous sizes of node group {group}",
                details: "node group {group} of {target}: restore the sizes that {baseline_step} recorded",
                precondition: "the node group is active, and its former sizes are known",
                read_back: "the node group is active with its former sizes",
            },
            Self::RestorePods => &StepInfo {
                name: "kubernetes-restore",
                role: StepRole::Capacity,
                scope: PlanScope::Undo,
                title: "restore the previous replicas of the deployments of {namespace}",
                details: "deployments of {namespace} in {target}: restore the replicas that {baseline_step} recorded",
                precondition: "the deployments' former replicas are known, and none carries a newer token",
                read_back: "every deployment has its former replicas",
            },
        }
    }
}

impl ResourceKind for Eks {
    type Step = EksStep;
    const KEY: &'static str = "eks";
    const DOC: &'static str = "EKS clusters, their node groups and deployments.";
    const NOUN: &'static str = "cluster";
    const NOUN_WITH_ARTICLE: &'static str = "an EKS cluster";
    const HAS_STATUS: bool = true;

    fn names(&self) -> BTreeMap<&RegionId, String> {
        self.clusters.iter().map(|(region, spec)| (region, spec.cluster.clone())).collect()
    }

    fn target_object(&self, step: EksStep, region: &RegionId) -> Option<TargetObject> {
        let spec = self.clusters.get(region)?;
        let (system, part) = match step {
            EksStep::CheckNodes | EksStep::ScaleNodes | EksStep::RestoreNodes => ("eks", spec.group()?.0),
            EksStep::CheckPods | EksStep::ScalePods | EksStep::RestorePods => ("kubernetes", spec.namespace.as_str()),
        };
        Some(TargetObject { system, name: format!("{}/{part}", spec.cluster) })
    }

    fn placeholders(&self, region: &RegionId) -> Vec<(&'static str, String)> {
        let Some(spec) = self.clusters.get(region) else { return Vec::new() };
        let (checked, scaled, replicas) = if spec.deployments.is_empty() {
            ("the deployments".to_owned(), "every deployment", spec.replicas.to_string())
        } else {
            let names: Vec<&str> = spec.deployments.keys().map(String::as_str).collect();
            let counts: Vec<String> =
                spec.deployments.iter().map(|(name, replicas)| format!("{name} {replicas}")).collect();
            (names.join(", "), "deployments", counts.join(", "))
        };
        let mut placeholders = vec![
            ("{namespace}", spec.namespace.clone()),
            ("{checked}", checked),
            ("{scaled}", scaled.to_owned()),
            ("{replicas}", replicas),
        ];
        if let Some((group, NodeScaling { min, max, desired })) = spec.group() {
            placeholders.push(("{group}", group.to_owned()));
            placeholders.extend(
                [("{min}", min), ("{max}", max), ("{desired}", desired)]
                    .map(|(placeholder, size)| (placeholder, size.to_string())),
            );
        }
        placeholders
    }

    fn warning(&self, to: &RegionId) -> Option<String> {
        let spec = self.clusters.get(to).filter(|spec| spec.deployments.is_empty())?;
        Some(format!(
            "every deployment of {} gets at least {} replicas, even one that is meant to have none; name them \
             under `deployments` to choose",
            spec.namespace, spec.replicas
        ))
    }

    fn templates(&self, from: &RegionId, to: &RegionId) -> Vec<Box<dyn TemplateStep>> {
        template::all(self, from, to)
    }

    fn check(&self, context: &ServiceContext<'_>, path: &str, problems: &mut Problems) {
        let field_path = format!("{path}.clusters");
        check_regions(context, self.clusters.keys(), &field_path, problems);
        for (region, spec) in &self.clusters {
            spec.check(&format!("{field_path}.{region}"), problems);
        }
    }

    fn permissions(&self, region: &RegionId) -> Permissions {
        let changes = self.target_object(EksStep::ScaleNodes, region).map(|TargetObject { name, .. }| IamStatement {
            name: "ScaleNodes",
            actions: &["eks:UpdateNodegroupConfig"],
            resources: vec![Arn {
                service: "eks",
                region: region.to_string(),
                resource: format!("nodegroup/{name}/*"),
            }],
        });
        Permissions {
            reads: &["eks:DescribeUpdate"],
            cross_region_reads: &["eks:DescribeCluster", "eks:DescribeNodegroup"],
            changes: changes.into_iter().collect(),
        }
    }
}

impl EksCluster {
    /// The managed node group, and its sizes while the region is active. `None`: something else adds nodes.
    pub fn group(&self) -> Option<(&str, &NodeScaling)> {
        self.node_group.as_deref().zip(self.nodes.as_ref())
    }

    fn check(&self, path: &str, problems: &mut Problems) {
        let field_path = format!("{path}.nodes");
        let has_both_or_none = self.node_group.is_some() == self.nodes.is_some();
        problems.require(
            has_both_or_none,
            &field_path,
            "`node-group` and `nodes` need each other",
            "write both, or none",
        );
        if let Some((group, NodeScaling { min, max, desired })) = self.group() {
            problems.require(
                min <= desired && desired <= max,
                &field_path,
                "not min <= desired <= max",
                "put them in order",
            );
            check_text(group, &format!("{path}.node-group"), problems);
        }
        check_text(&self.cluster, &format!("{path}.cluster"), problems);
        check_text(&self.namespace, &format!("{path}.namespace"), problems);
        let field_path = format!("{path}.deployments");
        problems.require(
            self.deployments.len() <= DEPLOYMENTS_MAX,
            &field_path,
            format!("{} deployments", self.deployments.len()),
            format!("at most {DEPLOYMENTS_MAX}; leave it out to scale every deployment of the namespace"),
        );
        for name in self.deployments.keys() {
            problems.require(
                is_kubernetes_name(name),
                &format!("{field_path}.{name}"),
                format!("{name:?} is not a valid deployment name"),
                "1 to 253 of a-z, 0-9, '-' and '.'",
            );
        }
    }
}

/// A DNS subdomain, RFC 1123.
fn is_kubernetes_name(name: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    name.len() <= 253
        && name.starts_with(is_alphanumeric)
        && name.ends_with(is_alphanumeric)
        && name.chars().all(|c| is_alphanumeric(c) || c == '-' || c == '.')
}
