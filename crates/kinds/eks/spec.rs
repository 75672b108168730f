//! EKS clusters: the target's node group and deployments get at least the sizes that the manifest names, and traffic waits until
//! the pods are ready. Nodes are scaled first, since new pods would only be pending without them.

use std::collections::BTreeMap;

use mesh_model::ids::RegionId;
use mesh_model::role::Role;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::problems::{Problems, check_regions, check_text};
use crate::shared::template;
use crate::{Arn, Change, Context, Object, PartOf, Permissions, ResourceKind, StepInfo, Template, TemplateStep};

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
    pub nodes: Option<Nodes>,
    /// Namespace of the deployments.
    pub namespace: String,
    /// Replicas that each deployment has at least while the region is active.
    pub replicas: u32,
    /// Replicas by deployment name. Without it, every deployment of the namespace is scaled.
    #[serde(default)]
    pub deployments: BTreeMap<String, u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Nodes {
    /// Smallest size.
    pub min: u32,
    /// Largest size.
    pub max: u32,
    /// Desired size.
    pub desired: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    CheckNodes,
    CheckPods,
    ScaleNodes,
    ScalePods,
    RestoreNodes,
    RestorePods,
}

impl Template for Step {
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
                role: Role::Look,
                part_of: PartOf::Moves,
                title: "look at node group {group}",
                details: "see that node group {group} of {target} can be scaled, and note its sizes; changes nothing",
                precondition: "none",
                read_back: "the node group is active; its sizes are recorded",
            },
            Self::CheckPods => &StepInfo {
                name: "kubernetes-check",
                role: Role::Look,
                part_of: PartOf::Moves,
                title: "look at the deployments of {namespace}",
                details: "see that {checked} of {namespace} in {target} are there and may have the replicas below, and note how \
                          they stand; changes nothing",
                precondition: "none",
                read_back: "the deployments are there; their replicas are recorded",
            },
            Self::ScaleNodes => &StepInfo {
                name: "eks-scale-nodegroup",
                role: Role::Capacity,
                part_of: PartOf::Moves,
                title: "scale node group {group} to {desired} nodes",
                details: "node group {group} of {target}: at least min {min}, max {max}, desired {desired}",
                precondition: "the node group is active",
                read_back: "the node group is active and healthy with at least these sizes",
            },
            Self::ScalePods => &StepInfo {
                name: "kubernetes-scale",
                role: Role::Capacity,
                part_of: PartOf::Moves,
                title: "scale the deployments of {namespace}",
                details: "{scaled} of {namespace} in {target}: at least {replicas} ready replicas",
                precondition: "the deployments exist, and none carries a newer token",
                read_back: "every deployment has at least these replicas, updated and ready",
            },
            Self::RestoreNodes => &StepInfo {
                name: "eks-restore-nodegroup",
                role: Role::Capacity,
                part_of: PartOf::Undo,
                title: "give node group {group} its former sizes",
                details: "node group {group} of {target}: the sizes that {as_of} noted",
                precondition: "the node group is active, and its former sizes are known",
                read_back: "the node group is active with its former sizes",
            },
            Self::RestorePods => &StepInfo {
                name: "kubernetes-restore",
                role: Role::Capacity,
                part_of: PartOf::Undo,
                title: "give the deployments of {namespace} their former replicas",
                details: "deployments of {namespace} in {target}: the replicas that {as_of} noted",
                precondition: "the deployments' former replicas are known, and none carries a newer token",
                read_back: "every deployment has its former replicas",
            },
        }
    }
}

impl ResourceKind for Eks {
    type Step = Step;
    const KEY: &'static str = "eks";
    const DOC: &'static str = "EKS clusters, their node groups and deployments.";
    const NOUN: &'static str = "cluster";
    const ONE: &'static str = "an EKS cluster";
    const HAS_STATUS: bool = true;

    fn names(&self) -> BTreeMap<&RegionId, String> {
        self.clusters.iter().map(|(region, own)| (region, own.cluster.clone())).collect()
    }

    fn object(&self, step: Step, region: &RegionId) -> Option<Object> {
        let own = self.clusters.get(region)?;
        let (system, part) = match step {
            Step::CheckNodes | Step::ScaleNodes | Step::RestoreNodes => ("eks", own.group()?.0),
            Step::CheckPods | Step::ScalePods | Step::RestorePods => ("kubernetes", own.namespace.as_str()),
        };
        Some(Object { system, name: format!("{}/{part}", own.cluster) })
    }

    fn words(&self, region: &RegionId) -> Vec<(&'static str, String)> {
        let Some(own) = self.clusters.get(region) else { return Vec::new() };
        let (checked, scaled, replicas) = if own.deployments.is_empty() {
            ("the deployments".to_owned(), "every deployment", own.replicas.to_string())
        } else {
            let names: Vec<&str> = own.deployments.keys().map(String::as_str).collect();
            let each: Vec<String> =
                own.deployments.iter().map(|(name, replicas)| format!("{name} {replicas}")).collect();
            (names.join(", "), "deployments", each.join(", "))
        };
        let mut words = vec![
            ("{namespace}", own.namespace.clone()),
            ("{checked}", checked),
            ("{scaled}", scaled.to_owned()),
            ("{replicas}", replicas),
        ];
        if let Some((group, Nodes { min, max, desired })) = own.group() {
            words.push(("{group}", group.to_owned()));
            words.extend(
                [("{min}", min), ("{max}", max), ("{desired}", desired)].map(|(word, size)| (word, size.to_string())),
            );
        }
        words
    }

    fn warning(&self, to: &RegionId) -> Option<String> {
        let own = self.clusters.get(to).filter(|own| own.deployments.is_empty())?;
        Some(format!(
            "every deployment of {} gets at least {} replicas, one that is meant to have none too; name them under \
             `deployments` to choose",
            own.namespace, own.replicas
        ))
    }

    fn templates(&self, from: &RegionId, to: &RegionId) -> Vec<Box<dyn TemplateStep>> {
        template::all(self, from, to)
    }

    fn check(&self, context: &Context<'_>, path: &str, found: &mut Problems) {
        let at = format!("{path}.clusters");
        check_regions(context, self.clusters.keys(), &at, found);
        for (region, own) in &self.clusters {
            own.check(&format!("{at}.{region}"), found);
        }
    }

    fn permissions(&self, region: &RegionId) -> Permissions {
        let changes = self.object(Step::ScaleNodes, region).map(|Object { name, .. }| Change {
            name: "ScaleNodes",
            actions: &["eks:UpdateNodegroupConfig"],
            resources: vec![Arn { service: "eks", region: region.to_string(), rest: format!("nodegroup/{name}/*") }],
        });
        Permissions {
            looks: &["eks:DescribeUpdate"],
            looks_elsewhere: &["eks:DescribeCluster", "eks:DescribeNodegroup"],
            changes: changes.into_iter().collect(),
        }
    }
}

impl EksCluster {
    /// The managed node group, and its sizes while the region is active. `None`: something else adds nodes.
    pub fn group(&self) -> Option<(&str, &Nodes)> {
        self.node_group.as_deref().zip(self.nodes.as_ref())
    }

    fn check(&self, path: &str, found: &mut Problems) {
        let at = format!("{path}.nodes");
        let has_both_or_none = self.node_group.is_some() == self.nodes.is_some();
        found.unless(has_both_or_none, &at, "`node-group` and `nodes` need each other", "write both, or none");
        if let Some((group, Nodes { min, max, desired })) = self.group() {
            found.unless(min <= desired && desired <= max, &at, "not min <= desired <= max", "put them in order");
            check_text(group, &format!("{path}.node-group"), found);
        }
        check_text(&self.cluster, &format!("{path}.cluster"), found);
        check_text(&self.namespace, &format!("{path}.namespace"), found);
        let at = format!("{path}.deployments");
        found.unless(
            self.deployments.len() <= DEPLOYMENTS_MAX,
            &at,
            format!("{} deployments", self.deployments.len()),
            format!("at most {DEPLOYMENTS_MAX}; leave it out to scale every deployment of the namespace"),
        );
        for name in self.deployments.keys() {
            found.unless(
                is_kubernetes_name(name),
                &format!("{at}.{name}"),
                format!("{name:?} is not a valid deployment name"),
                "1 to 253 of a-z, 0-9, '-' and '.'",
            );
        }
    }
}

/// A DNS subdomain, RFC 1123.
fn is_kubernetes_name(name: &str) -> bool {
    let inner = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    name.len() <= 253
        && name.starts_with(inner)
        && name.ends_with(inner)
        && name.chars().all(|c| inner(c) || c == '-' || c == '.')
}
