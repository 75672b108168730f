//! Agents' surveys of the actual resources: the questions and the answers. Nothing here is committed: a person reads a
//! survey, and it is not stored.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use self::shares::Measure;
use crate::kinds::Keys;
use crate::manifest::{Manifest, RecordSet};
use crate::model::ids::RegionId;

pub mod alike;
pub mod profile;
pub mod shares;
mod sight;

pub use sight::{Known, Sight};

/// Bounds of one answer. What is beyond them is left out, and a finding says so.
pub const DATABASES_MAX: usize = 256;
pub const CLUSTERS_MAX: usize = 64;
pub const NODE_GROUPS_MAX: usize = 16;
pub const NAMESPACES_MAX: usize = 32;
pub const DEPLOYMENTS_MAX: usize = 64;
pub const TAGS_MAX: usize = 50;
pub const TOPICS_MAX: usize = 256;
/// The most resources of one kind that declares its own keys.
pub const THINGS_MAX: usize = 256;
pub const ZONES_MAX: usize = 512;
/// The most names of one zone.
pub const NAMES_MAX: usize = 256;
pub const SETS_MAX: usize = 16;
pub const FINDINGS_MAX: usize = 256;
/// One text of a finding.
pub const FINDING_TEXT_MAX: usize = 1024;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Question {
    /// Lists the resources in the agent's region. With `names`, also those of Route 53, which is the same for all
    /// regions. Hosted zones named like `service` are read first; if it is empty, in any order.
    Discover { names: bool, service: String },
    /// Could this service fail over as the world is now?
    Examine(Box<Examination>),
    /// Which part of its requests does each destination get?
    Measure(Box<Measure>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Examination {
    pub manifest: Manifest,
    /// The region that serves.
    pub active: RegionId,
    pub depth: Depth,
    /// Judge the traffic records, too: one agent does so for all.
    pub names: bool,
    /// A new service that is only observed has no fencing tokens yet.
    pub armed: bool,
    /// Connect to the hosts, read the secrets and examine the commands that the manifest names. Set only for an applied
    /// manifest, or for the draft of a person who may apply it.
    pub probe: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Depth {
    /// The agent itself: its credentials, its clock.
    Agent,
    /// That, and the service's resources in the agent's region.
    Region,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Answer {
    Inventory(Box<Inventory>),
    Findings(Vec<Finding>),
}

/// One line of `meshctl doctor`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Finding {
    pub level: Level,
    /// What it is about: `us-west-2 rds maip-prod-postgres-replica`.
    pub subject: String,
    pub text: String,
    /// The command or advice that fixes the problem; empty if there is nothing to do.
    pub mend: String,
    /// A DNS name leads clients to a region that is not the active one.
    pub is_dns_drift: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Level {
    Ok,
    /// A failover would work, but less well than it could.
    Warning,
    /// A failover would fail or be held.
    Problem,
    /// It could not be checked.
    Unknown,
}

impl Level {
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
    pub const fn stands_in_the_way(self) -> bool {
        match self {
            Self::Ok | Self::Warning => false,
            Self::Problem | Self::Unknown => true,
        }
    }
}

impl Finding {
    pub fn ok(subject: impl Into<String>, text: impl Into<String>) -> Self {
        Self { level: Level::Ok, subject: subject.into(), text: text.into(), mend: String::new(), is_dns_drift: false }
    }

    pub fn warning(subject: impl Into<String>, text: impl Into<String>, mend: impl Into<String>) -> Self {
        Self {
            level: Level::Warning,
            subject: subject.into(),
            text: text.into(),
            mend: mend.into(),
            is_dns_drift: false,
        }
    }

    pub fn problem(subject: impl Into<String>, text: impl Into<String>, mend: impl Into<String>) -> Self {
        Self {
            level: Level::Problem,
            subject: subject.into(),
            text: text.into(),
            mend: mend.into(),
            is_dns_drift: false,
        }
    }

    pub fn unknown(subject: impl Into<String>, text: impl Into<String>, mend: impl Into<String>) -> Self {
        Self {
            level: Level::Unknown,
            subject: subject.into(),
            text: text.into(),
            mend: mend.into(),
            is_dns_drift: false,
        }
    }

    /// The problem that a name leads clients to `other`, which is not the active region.
    pub fn astray(subject: impl Into<String>, service: &str, other: &RegionId, active: &RegionId) -> Self {
        let text = format!("points at what the manifest says for {other}, and {active} is the active region");
        let mend = format!("point it at {active} again: meshctl traffic repair {service}");
        Self { is_dns_drift: true, ..Self::problem(subject, text, mend) }
    }
}

/// What exists in one region, as far as the agent's role may see it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    pub account: String,
    pub databases: Sight<Vec<Database>>,
    pub clusters: Sight<Vec<Cluster>>,
    /// ARNs of SNS topics.
    pub topics: Sight<Vec<String>>,
    pub zones: Sight<Vec<Zone>>,
    /// The resources of [`crate::kinds`], by kind. A kind that is missing was not searched for.
    pub declared: BTreeMap<String, Sight<Vec<Thing>>>,
    /// Other resources that could not be checked.
    pub gaps: Vec<Finding>,
}

impl Inventory {
    /// Everything that could not be checked, or exceeded a limit.
    pub fn all_gaps(&self) -> Vec<&Finding> {
        let Self { account: _, databases, clusters, topics, zones, declared, gaps } = self;
        let lists = [databases.gap(), clusters.gap(), topics.gap()];
        let of_clusters =
            clusters.seen().iter().flat_map(|cluster| [cluster.node_groups.gap(), cluster.namespaces.gap()]);
        let of_zones = zones.seen().iter().map(|zone| zone.names.gap());
        let of_kinds = declared.values().map(Sight::gap);
        let all = lists.into_iter().chain([zones.gap()]).chain(of_clusters).chain(of_zones).chain(of_kinds);
        all.flatten().chain(gaps).collect()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Database {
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
pub struct Cluster {
    pub name: String,
    pub status: String,
    pub node_groups: Sight<Vec<NodeGroup>>,
    /// Deployments with their replicas, by namespace.
    pub namespaces: Sight<BTreeMap<String, BTreeMap<String, u32>>>,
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
pub struct Thing {
    /// Compared with the service's, and with those of the other region.
    pub name: String,
    /// As a manifest would have them, for the regions that this one knows of.
    pub keys: Keys,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zone {
    /// Without `/hostedzone/`.
    pub id: String,
    /// Without the final dot.
    pub name: String,
    pub private: bool,
    pub names: Sight<Vec<ZoneName>>,
}

/// The record sets of one name that carry an address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneName {
    /// Lower case, without the final dot.
    pub record: String,
    pub sets: Vec<RecordSet>,
    /// Record sets that a manifest cannot express, and why.
    pub foreign: Vec<String>,
}
