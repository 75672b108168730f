//! Requests and responses of discovery and diagnostics, which agents run against the actual resources. Nothing here is
//! committed or stored.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use self::shares::MeasureParams;
use crate::kinds::FieldMap;
use crate::manifest::{Manifest, RecordSet};
use crate::model::ids::RegionId;

mod listing;
pub mod matching;
pub mod preset;
pub mod shares;

pub use listing::{Existence, ResourceListing};

/// Bounds of one answer. What is beyond them is left out, and a finding reports that.
pub const DATABASES_MAX: usize = 256;
pub const CLUSTERS_MAX: usize = 64;
pub const NODE_GROUPS_MAX: usize = 16;
pub const NAMESPACES_MAX: usize = 32;
pub const DEPLOYMENTS_MAX: usize = 64;
pub const TAGS_MAX: usize = 50;
pub const TOPICS_MAX: usize = 256;
/// The most resources of one kind that declares its own keys.
pub const RESOURCES_MAX: usize = 256;
pub const ZONES_MAX: usize = 512;
/// The most names of one zone.
pub const NAMES_MAX: usize = 256;
pub const SETS_MAX: usize = 16;
pub const DIAGNOSTICS_MAX: usize = 256;
/// One text of a finding.
pub const DIAGNOSTIC_TEXT_MAX: usize = 1024;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DiagnosticRequest {
    /// Lists the resources in the agent's region. With `names`, also those of Route 53, which is the same for all
    /// regions. Hosted zones named like `service` are read first; if it is empty, in any order.
    Discover { include_dns: bool, service: String },
    /// Could this service fail over as the world is now?
    Diagnose(Box<DiagnoseParams>),
    /// Which part of its requests does each destination get?
    Measure(Box<MeasureParams>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiagnoseParams {
    pub manifest: Manifest,
    /// The region that serves.
    pub active: RegionId,
    pub scope: DiagnosticScope,
    /// Evaluate the traffic records, too: one agent does so for all.
    pub include_dns: bool,
    /// A new service that is only observed has no fencing tokens yet.
    pub enabled: bool,
    /// Connect to the hosts, read the secrets and examine the commands that the manifest names. Set only for an applied
    /// manifest, or for the draft of a person who may apply it.
    pub probe: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DiagnosticScope {
    /// The agent itself: its credentials, its clock.
    Agent,
    /// That, and the service's resources in the agent's region.
    Region,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DiagnosticResponse {
    Inventory(Box<Inventory>),
    Diagnostics(Vec<Diagnostic>),
}

/// One line of `meshctl doctor`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Diagnostic {
    pub level: DiagnosticLevel,
    /// What it is about: `us-west-2 rds shop-prod-postgres-replica`.
    pub subject: String,
    pub text: String,
    /// The command or advice that fixes the problem; empty if there is nothing to do.
    pub remediation: String,
    /// A DNS name leads clients to a region that is not the active one.
    pub is_dns_drift: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DiagnosticLevel {
    Ok,
    /// A failover would work, but less well than it could.
    Warning,
    /// A failover would fail or be blocked.
    Problem,
    /// It could not be checked.
    Unknown,
}

impl DiagnosticLevel {
    pub const ALL: [Self; 4] = [Self::Ok, Self::Warning, Self::Problem, Self::Unknown];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Problem => "problem",
            Self::Unknown => "unknown",
        }
    }

    /// Whether the finding is an obstacle. `Unknown` is one, since a check that saw nothing proves nothing.
    pub const fn is_blocking(self) -> bool {
        match self {
            Self::Ok | Self::Warning => false,
            Self::Problem | Self::Unknown => true,
        }
    }
}

impl Diagnostic {
    pub fn ok(subject: impl Into<String>, text: impl Into<String>) -> Self {
        Self {
            level: DiagnosticLevel::Ok,
            subject: subject.into(),
            text: text.into(),
            remediation: String::new(),
            is_dns_drift: false,
        }
    }

    pub fn warning(subject: impl Into<String>, text: impl Into<String>, remediation: impl Into<String>) -> Self {
        Self {
            level: DiagnosticLevel::Warning,
            subject: subject.into(),
            text: text.into(),
            remediation: remediation.into(),
            is_dns_drift: false,
        }
    }

    pub fn problem(subject: impl Into<String>, text: impl Into<String>, remediation: impl Into<String>) -> Self {
        Self {
            level: DiagnosticLevel::Problem,
            subject: subject.into(),
            text: text.into(),
            remediation: remediation.into(),
            is_dns_drift: false,
        }
    }

    pub fn unknown(subject: impl Into<String>, text: impl Into<String>, remediation: impl Into<String>) -> Self {
        Self {
            level: DiagnosticLevel::Unknown,
            subject: subject.into(),
            text: text.into(),
            remediation: remediation.into(),
            is_dns_drift: false,
        }
    }

    /// The problem that a name leads clients to `other`, which is not the active region.
    pub fn dns_drift(subject: impl Into<String>, service: &str, other: &RegionId, active: &RegionId) -> Self {
        let text = format!("points at the manifest's records for {other}, and {active} is the active region");
        let remediation = format!("point it at {active} again: meshctl traffic repair {service}");
        Self { is_dns_drift: true, ..Self::problem(subject, text, remediation) }
    }
}

/// What exists in one region, as far as the agent's role may see it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    pub account: String,
    pub databases: ResourceListing<Vec<DiscoveredDatabase>>,
    pub clusters: ResourceListing<Vec<DiscoveredCluster>>,
    /// ARNs of SNS topics.
    pub topics: ResourceListing<Vec<String>>,
    pub zones: ResourceListing<Vec<Zone>>,
    /// The resources of [`crate::kinds`], by kind. A kind that is missing was not searched for.
    pub resources: BTreeMap<String, ResourceListing<Vec<DiscoveredResource>>>,
    /// Other resources that could not be checked.
    pub gaps: Vec<Diagnostic>,
}

impl Inventory {
    /// Everything that could not be checked, or exceeded a limit.
    pub fn all_gaps(&self) -> Vec<&Diagnostic> {
        let Self { account: _, databases, clusters, topics, zones, resources, gaps } = self;
        let lists = [databases.gap(), clusters.gap(), topics.gap()];
        let cluster_gaps =
            clusters.items().iter().flat_map(|cluster| [cluster.node_groups.gap(), cluster.namespaces.gap()]);
        let zone_gaps = zones.items().iter().map(|zone| zone.names.gap());
        let resource_gaps = resources.values().map(ResourceListing::gap);
        let all = lists.into_iter().chain([zones.gap()]).chain(cluster_gaps).chain(zone_gaps).chain(resource_gaps);
        all.flatten().chain(gaps).collect()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscoveredDatabase {
    pub instance: String,
    pub arn: String,
    pub engine: String,
    /// The DB cluster that it is a member of: it moves as a whole, under `aurora`.
    pub db_cluster: Option<String>,
    pub tags: BTreeMap<String, String>,
    pub status: String,
    /// Instance or, across regions, its ARN.
    pub source: Option<String>,
    pub security_groups: Vec<String>,
    /// `host:port`.
    pub endpoint: Option<String>,
    pub backup_retention_days: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscoveredCluster {
    pub name: String,
    pub status: String,
    pub node_groups: ResourceListing<Vec<NodeGroup>>,
    /// Deployments with their replicas, by namespace.
    pub namespaces: ResourceListing<BTreeMap<String, BTreeMap<String, u32>>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeGroup {
    pub name: String,
    pub status: String,
    pub min: u32,
    pub max: u32,
    pub desired: u32,
}

/// A resource of one of [`crate::kinds`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscoveredResource {
    /// Compared with the service's, and with those of the other region.
    pub name: String,
    /// As a manifest would have them, for the regions that this one knows of.
    pub keys: FieldMap,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zone {
    /// Without `/hostedzone/`.
    pub id: String,
    /// Without the final dot.
    pub name: String,
    pub private: bool,
    pub names: ResourceListing<Vec<ZoneName>>,
}

/// The record sets of one name that carry an address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneName {
    /// Lower case, without the final dot.
    pub record: String,
    pub sets: Vec<RecordSet>,
    /// Record sets that a manifest cannot express, and why.
    pub unsupported: Vec<String>,
}
