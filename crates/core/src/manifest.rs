//! The manifest of one service: what it is made of in each region, and how it may be moved.
//!
//! This is the model. Parsing it from YAML with positions is `mesh-manifest`; [`crate::planner::validation`] holds the rules that need no
//! position and that a coordinator checks again before it commits.
//!
//! A type that derives `JsonSchema` declares keys of the file. The comments of its fields are what `meshctl explain` and
//! docs/reference/manifest.md show. `mesh_manifest::schema` lists the attributes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::clients::Clients;
use self::drills::DrillPolicy;
use self::rollouts::RolloutSpec;
use crate::kinds::api_gateway::ApiGateway;
use crate::kinds::writer::{DatabaseProperties, WriterResult};
use crate::kinds::{KEYS, ResourceSpec, ServiceContext};
use crate::model::ids::{Name, RegionId, ServiceId};

pub mod clients;
pub mod drills;
mod fence;
pub mod infrastructure;
pub mod migration;
mod notification;
mod risks;
pub mod safety;
pub mod steps;
pub mod window;

pub use fence::{Fence, Fencing};
pub use notification::{Channel, Notification, Payload, Receiver, Severity};
pub use safety::{Predicate, PredicateError, RuleScope, SafetyRule};
pub use window::Window;
mod probe;
pub mod rollouts;

pub use probe::{
    Alarm, Check, Decimal, DecimalError, DnsRecord, Metric, MissingData, PostgresqlRole, Probe, Threshold, Vantage,
};

pub use crate::kinds::dns::{RecordData, RecordKind, RecordSet, Routing, RoutingPolicy, TrafficRecord, Variant};
pub use crate::kinds::{Percent, RegionRole, Risk, WriterMode, problems};

/// One service. `service` is its identity; a later `apply` with the same name is its next version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub service: ServiceId,
    pub description: String,
    pub writer: WriterMode,
    pub regions: BTreeMap<RegionId, RegionRole>,
    /// Settings for regions as failover targets.
    pub standbys: BTreeMap<RegionId, Standby>,
    /// Services that must have moved before this one when several move together.
    pub depends_on: BTreeSet<ServiceId>,
    pub objectives: Objectives,
    pub checks: Vec<Check>,
    pub resources: Vec<Resource>,
    pub traffic: Vec<TrafficRecord>,
    pub verify: Vec<Verification>,
    pub notifications: Vec<Notification>,
    pub policy: Policy,
    /// How a region that may not write is kept from it; empty: by the steps of a run only.
    pub fence: Fencing,
    pub safety: Vec<SafetyRule>,
    /// For a `single` service: what a region without the writer may serve to clients.
    pub standby_serves: StandbyServes,
    /// How traffic goes to a region or a variant in steps.
    pub rollouts: Vec<RolloutSpec>,
    /// User-defined commands that are part of every failover.
    pub steps: Vec<steps::CustomStep>,
    /// Runbooks other than failovers.
    pub procedures: Vec<steps::Procedure>,
    /// Who uses the service, and when they count as moved.
    pub clients: Clients,
    pub drills: Option<DrillPolicy>,
    /// How the service moves to another region permanently.
    pub migration: Option<migration::Migration>,
    /// What `meshctl tools check` compares with AWS.
    pub infrastructure: Option<infrastructure::Infrastructure>,
    /// Known risks that the owner accepts. A configuration with any other one is refused.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub accepted_risks: BTreeSet<Risk>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StandbyServes {
    /// No traffic can be shifted to it.
    #[default]
    Nothing,
    /// Requests that only read. Those that write fail there.
    Reads,
    /// Everything: the application there reaches the writer in the active region.
    Everything,
}

/// The settings of one region as a failover target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct Standby {
    /// The lowest is tried first; regions without a rank come last.
    #[schemars(range(min = 1, max = 100))]
    pub rank: Option<u32>,
    /// Regions that are likely to be lost together with this one: the mesh does not choose it when one of them is lost.
    #[serde(default)]
    pub shares_fate_with: BTreeSet<RegionId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct Objectives {
    /// Longest acceptable outage.
    pub rto: Duration,
    /// Longest acceptable loss of accepted writes, as replication lag. A plan shows an expected loss that is above it.
    pub rpo: Duration,
    /// Longest time without a standby that could take over; beyond it people are notified again.
    pub max_time_without_standby: Option<Duration>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Resource {
    /// Its name: 1 to 32 of a-z, 0-9, '-', '.', '_'. Steps of a plan are named after it.
    #[schemars(with = "Name")]
    pub name: String,
    #[serde(flatten)]
    pub kind: ResourceSpec,
}

/// An HTTP check that runs after traffic has moved. `{region}` in `url` and `body_contains` is replaced by the target
/// region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct Verification {
    /// Its name: 1 to 32 of a-z, 0-9, '-', '.', '_'. Steps of a plan are named after it.
    #[schemars(with = "Name")]
    pub name: String,
    /// URL to GET through the public name. {region} is replaced by the target region.
    pub url: String,
    /// The status that passes.
    #[schemars(range(min = 100, max = 599), extend("default" = 200))]
    pub expect_status: u16,
    /// Text that the body must contain. {region} is replaced by the target region.
    pub body_contains: Option<String>,
    /// Passes in a row that are needed.
    #[schemars(range(min = 1, max = 20), extend("default" = 3))]
    pub consecutive: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", default)]
pub struct Policy {
    /// What happens when the active region is down. off: people are notified. notify: they also read what would be
    /// done. fence: do what can be undone, then ask one person, or two if more may be lost than objectives.rpo. full:
    /// move the service. All but off need a critical check.
    pub automatic: AutomaticMode,
    /// For how long a quorum must have seen the active region fail before it counts as down, 1s to 1h.
    pub sustained: Duration,
    /// Time after an automatic failover in which no other one starts, 1m to 30d. `meshctl service reset-cooldown` ends it.
    pub cooldown: Duration,
    /// When automatic failovers may start, in UTC: like mon-fri 08:00-18:00 or daily 22:00-02:00. Default: always.
    pub windows: Vec<Window>,
    /// block: an expected loss above objectives.rpo, or one that was never measured, blocks an automatic promotion.
    pub loss: LossPolicy,
    /// Number of observers in other regions that must agree. Default: the majority of those that reported recently.
    #[schemars(range(min = 1, max = 100))]
    pub quorum: Option<u32>,
    /// A fence that takes longer blocks the run until two people approve the data loss.
    pub fence_timeout: Duration,
    /// A replica that takes longer to catch up blocks the run until two people approve the data loss.
    pub catch_up_timeout: Duration,
    /// Time limit for a promotion.
    pub promote_timeout: Duration,
    /// Time limit for nodes, pods and tasks to become ready.
    pub scale_timeout: Duration,
    /// Time limit for the replication latency to fall below `objectives.rpo`.
    pub gate_timeout: Duration,
    /// Time limit for a change of records.
    pub traffic_timeout: Duration,
    /// Time limit for a verification.
    pub verify_timeout: Duration,
    /// Time limit for a notification.
    pub notification_timeout: Duration,
    /// Who makes the region that the service has left its standby again. manual: a person, with `meshctl service
    /// reprotect`. automatic: the mesh, once that region is back and fenced.
    pub reprotect: ReprotectPolicy,
    /// Highest TTL of the service's DNS records from a day before a scheduled switchover until an hour after it, 1s to
    /// 5m.
    #[schemars(extend("x-type" = "seconds"))]
    pub ttl_before_move: Option<Duration>,
}

/// Who turns the region that the service has left into a standby again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ReprotectPolicy {
    /// A person, with `meshctl service reprotect`.
    #[default]
    Manual,
    /// The mesh, as soon as the region is back and fenced, unless that could lose writes.
    Automatic,
}

impl ReprotectPolicy {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Manual => "manual",
            Self::Automatic => "automatic",
        }
    }
}

/// Whether the mesh fails over automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AutomaticMode {
    /// Only report the outage.
    Off,
    /// Report what would be done, and do nothing.
    Notify,
    /// Do what can be undone, then ask one person before the first step that cannot.
    Fence,
    /// Move the service.
    Full,
}

impl AutomaticMode {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Notify => "notify",
            Self::Fence => "fence",
            Self::Full => "full",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LossPolicy {
    /// It blocks an automatic promotion.
    Block,
    /// The manifest's owner accepts it, whatever it is.
    Accept,
}

impl LossPolicy {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Block => "block",
            Self::Accept => "accept",
        }
    }
}

/// Longer than a restart or a short loss of packets, shorter than a person takes to wake up.
pub const SUSTAINED_DEFAULT: Duration = Duration::from_secs(30);
/// Long enough that a person has investigated before a second automatic move.
pub const COOLDOWN_DEFAULT: Duration = Duration::from_secs(3600);

impl Policy {
    /// RDS promotion takes 5 to 10 minutes (AWS, "Promoting a read replica"), so its bound is 30. An idle PostgreSQL
    /// primary shows a lag of up to 5 minutes (AWS, "Monitoring replication lag"), published once a minute, so a
    /// caught-up replica may need 6 minutes to be seen as such. The others are what a person at the console would wait.
    pub const DEFAULT: Self = Self {
        automatic: AutomaticMode::Off,
        sustained: SUSTAINED_DEFAULT,
        cooldown: COOLDOWN_DEFAULT,
        windows: Vec::new(),
        loss: LossPolicy::Block,
        quorum: None,
        fence_timeout: Duration::from_secs(300),
        catch_up_timeout: Duration::from_secs(600),
        promote_timeout: Duration::from_secs(1800),
        scale_timeout: Duration::from_secs(1800),
        gate_timeout: Duration::from_secs(300),
        traffic_timeout: Duration::from_secs(300),
        verify_timeout: Duration::from_secs(300),
        notification_timeout: Duration::from_secs(120),
        reprotect: ReprotectPolicy::Manual,
        ttl_before_move: None,
    };
}

impl Default for Policy {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl Manifest {
    /// The region that is active when the service is adopted.
    pub fn primary(&self) -> Option<&RegionId> {
        self.regions.iter().find(|(_, role)| **role == RegionRole::Primary).map(|(region, _)| region)
    }

    /// Names that can lead to several regions at once.
    pub fn shared_names(&self) -> impl Iterator<Item = &TrafficRecord> {
        self.traffic.iter().filter(|record| !record.tracks_writer)
    }

    /// The region's rank as a target. The lowest is tried first.
    pub fn rank(&self, region: &RegionId) -> u32 {
        self.standbys.get(region).and_then(|standby| standby.rank).unwrap_or(u32::MAX)
    }

    /// Are these two regions likely to be lost together?
    pub fn share_fate(&self, first: &RegionId, other: &RegionId) -> bool {
        let declares =
            |region: &RegionId, with| self.standbys.get(region).is_some_and(|it| it.shares_fate_with.contains(with));
        declares(first, other) || declares(other, first)
    }

    /// What a kind may read of it.
    pub fn context(&self) -> ServiceContext<'_> {
        ServiceContext {
            service: &self.service,
            regions: &self.regions,
            writer: self.writer,
            rpo: self.objectives.rpo,
            fence_timeout: self.policy.fence_timeout,
            promote_timeout: self.policy.promote_timeout,
            traffic: &self.traffic,
            accepted_risks: &self.accepted_risks,
        }
    }

    /// The resources, each with its name in the manifest.
    pub fn resource_specs(&self) -> impl Iterator<Item = (&str, &ResourceSpec)> {
        self.resources.iter().map(|resource| (resource.name.as_str(), &resource.kind))
    }

    /// The resources of one kind, such as `resources_of(Eks::of)`.
    pub fn resources_of<K: 'static>(
        &self,
        downcast: fn(&ResourceSpec) -> Option<&K>,
    ) -> impl Iterator<Item = (&str, &K)> {
        self.resource_specs().filter_map(move |(name, resource)| Some((name, downcast(resource)?)))
    }

    /// The properties of each database that the mesh fences and promotes step by step.
    pub fn databases(&self) -> impl Iterator<Item = DatabaseProperties> {
        self.resources.iter().filter_map(|resource| resource.kind.database())
    }

    /// The resources that have one writable copy, so that a move promotes the target's.
    pub fn promoted(&self) -> impl Iterator<Item = &str> {
        self.by_kind().filter(|(_, resource)| resource.is_promoted()).map(|(name, _)| name)
    }

    /// The throttles that a move applies and lifts.
    pub fn throttles(&self) -> impl Iterator<Item = ApiGateway<'_>> {
        self.fence
            .throttled()
            .filter(|_| self.writer == WriterMode::Single)
            .map(|(name, stages)| ApiGateway { name, stages })
    }

    /// The databases of a move, in the order of their steps.
    pub(crate) fn writers<'m>(
        &'m self,
        from: &'m RegionId,
        to: &'m RegionId,
    ) -> impl Iterator<Item = WriterResult<'m>> {
        self.by_kind().filter_map(|(name, resource)| resource.writer(name, from, to))
    }

    /// Whether the mesh manages synchronous replication.
    pub fn is_synchronous(&self) -> bool {
        self.primary().is_some_and(|region| self.writers(region, region).flatten().any(|it| it.synchronous().is_some()))
    }

    fn by_kind(&self) -> impl Iterator<Item = (&str, &ResourceSpec)> {
        KEYS.iter().flat_map(|key| self.resource_specs().filter(|(_, resource)| resource.key() == *key))
    }
}

pub(crate) fn promotes(manifest: &Manifest) -> bool {
    manifest.writer == WriterMode::Single && manifest.promoted().next().is_some()
}
