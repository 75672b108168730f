//! The top level of a file, and the parts whose shape there differs from the model's. All other keys are declared by the
//! model's own types.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesh_core::diagnostics::preset::Preset;
use mesh_core::manifest::clients::{Clients, DRAIN_THRESHOLD_DEFAULT, DRAIN_TIMEOUT_DEFAULT, DrainPolicy};
use mesh_core::manifest::drills::DrillPolicy;
use mesh_core::manifest::infrastructure::{Bucket, Environment, Infrastructure, Table};
use mesh_core::manifest::migration::Migration;
use mesh_core::manifest::rollouts::RolloutSpec;
use mesh_core::manifest::steps::{CustomStep, Procedure};
use mesh_core::manifest::{
    Check, Fencing, Manifest, Objectives, Percent, Policy, RegionRole, Resource, Risk, SafetyRule, Standby,
    StandbyServes, Verification, WriterMode,
};
use mesh_core::model::ids::{RegionId, ServiceId};
use schemars::JsonSchema;
use serde::Deserialize;

mod fence;
mod notification;
mod traffic;

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(title = "Manifest of one service of the mesh")]
pub(crate) struct Document {
    /// Version of this format.
    #[serde(rename = "apiVersion")]
    #[schemars(extend("enum" = ["mesh/v1"]))]
    _api_version: String,
    /// Name of the service, the unit of failover. A later apply with the same name is its next version.
    service: ServiceId,
    /// Free-form description.
    #[serde(default)]
    description: String,
    /// single: one region may write; a failover fences it, promotes the database of another one, then moves traffic.
    /// multi: all regions write, and a failover moves traffic.
    writer: WriterMode,
    /// Of a single-writer service: what a region without the writer may serve when traffic is shifted to it.
    /// everything: the application there reaches the writer in the other region.
    #[serde(default)]
    standby_serves: StandbyServes,
    /// 2 to 8 regions. Exactly one is primary: the one that serves when the service is adopted.
    regions: BTreeMap<RegionId, RegionRole>,
    /// By region: which one is tried first when the active region is lost, and which ones may be lost together with it.
    standbys: Option<BTreeMap<RegionId, Standby>>,
    /// Services that must have moved before this one, unless their checks show that they still work.
    depends_on: Option<BTreeSet<ServiceId>>,
    /// Recovery objectives: acceptable downtime and data loss.
    objectives: Objectives,
    /// Default times of automatic failovers. fastest: critical checks twice a second, sustained 2s, leases of 2s with a
    /// margin of 500ms (docs/concepts/detection.md).
    #[schemars(extend("default" = "standard"))]
    pub preset: Preset,
    /// Health checks that agents run.
    checks: Option<Vec<Check>>,
    /// The databases, clusters and other resources of the service.
    resources: Option<Vec<Resource>>,
    /// DNS names and their record sets.
    traffic: Option<Vec<traffic::TrafficKeys>>,
    /// How traffic goes to a region or a variant in steps.
    rollouts: Option<Vec<RolloutSpec>>,
    /// Checks of the public name after traffic has moved.
    verify: Option<Vec<Verification>>,
    /// Who is notified.
    notifications: Option<Vec<notification::NotificationKeys>>,
    /// Failover policy and timeouts.
    policy: Option<PolicyKeys>,
    /// Rules that must pass when the service is moved.
    safety: Option<Vec<SafetyRule>>,
    /// Fences that stop a region without write authority from writing. With a fence, a region needs a write lease.
    fence: Option<Vec<fence::FenceKeys>>,
    /// Length and margin of the leases. Needs a fence.
    lease: Option<fence::LeaseKeys>,
    /// Commands of your own that are part of every failover (docs/guides/steps.md).
    steps: Option<Vec<CustomStep>>,
    /// Runbooks other than failovers, by name: `meshctl run start SERVICE PROCEDURE`.
    procedures: Option<BTreeMap<String, Procedure>>,
    /// The kinds of client (docs/guides/clients.md): `doctor` and `simulate` report how long each of them hangs, and a move
    /// waits until they have left the old region.
    #[serde(default)]
    #[schemars(extend("items" = {"enum": mesh_core::plan::clients::NAMES.as_slice()}))]
    clients: Vec<String>,
    /// How often a failover is tested (docs/guides/drills.md).
    drills: Option<DrillPolicy>,
    /// How the service moves to another region permanently: `meshctl migrate` (docs/guides/migration.md).
    migration: Option<Migration>,
    /// Buckets and tables of each environment, which `meshctl tools check` checks (docs/tools/check.md).
    infrastructure: Option<InfrastructureKeys>,
    /// Known risks that you accept. A configuration that has any other one is refused.
    accepted_risks: Option<BTreeSet<Risk>>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
struct PolicyKeys {
    #[serde(flatten)]
    policy: Policy,
    #[schemars(description = format!(
        "Share of the old region's requests or sessions that must be gone before a move ends. Default with `clients`: \
         {DRAIN_THRESHOLD_DEFAULT}%."
    ))]
    drain_threshold: Option<Percent>,
    /// How long a move waits for these clients, 1m to 1h. Then it ends and reports the remaining ones. The service
    /// itself has moved long before.
    #[schemars(extend("default" = DRAIN_TIMEOUT_DEFAULT))]
    drain_timeout: Duration,
}

#[derive(Deserialize, JsonSchema)]
struct InfrastructureKeys {
    /// By name, each with its own AWS account.
    environments: BTreeMap<String, Environment>,
    /// S3 buckets, in each environment.
    buckets: Option<Vec<Bucket>>,
    /// DynamoDB tables, in each region of each environment.
    tables: Option<Vec<TableKeys>>,
}

#[derive(Deserialize, JsonSchema)]
struct TableKeys {
    /// Its name. {environment}, {account} and {region} are replaced.
    name: String,
    /// Expected billing mode.
    #[schemars(extend("default" = "on-demand"))]
    billing: Billing,
    /// Allows the check to write and delete a test item.
    #[serde(default)]
    probe: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum Billing {
    OnDemand,
    Provisioned,
}

impl From<Document> for Manifest {
    fn from(file: Document) -> Self {
        let (policy, percent, timeout) = match file.policy {
            Some(keys) => (keys.policy, keys.drain_threshold.map(|percent| percent.0), keys.drain_timeout),
            None => (Policy::DEFAULT, None, DRAIN_TIMEOUT_DEFAULT),
        };
        // If the manifest names clients, a move watches until they have left the old region.
        let percent = percent.or((!file.clients.is_empty()).then_some(DRAIN_THRESHOLD_DEFAULT));
        let lease = file.lease.unwrap_or_default();
        Self {
            service: file.service,
            description: file.description,
            writer: file.writer,
            standby_serves: file.standby_serves,
            regions: file.regions,
            standbys: file.standbys.unwrap_or_default(),
            depends_on: file.depends_on.unwrap_or_default(),
            objectives: file.objectives,
            checks: list(file.checks),
            resources: list(file.resources),
            traffic: list(file.traffic),
            rollouts: list(file.rollouts),
            verify: list(file.verify),
            notifications: list(file.notifications),
            policy,
            safety: list(file.safety),
            fence: Fencing { fences: list(file.fence), length: lease.length, margin: lease.margin },
            steps: list(file.steps),
            procedures: file.procedures.into_iter().flatten().map(|(name, rest)| Procedure { name, ..rest }).collect(),
            clients: Clients { kinds: file.clients, drain: percent.map(|percent| DrainPolicy { percent, timeout }) },
            drills: file.drills,
            migration: file.migration,
            infrastructure: file.infrastructure.map(|keys| Infrastructure {
                environments: keys.environments.into_iter().map(|(name, rest)| Environment { name, ..rest }).collect(),
                buckets: list(keys.buckets),
                tables: list(keys.tables),
            }),
            accepted_risks: file.accepted_risks.unwrap_or_default(),
        }
    }
}

impl From<TableKeys> for Table {
    fn from(TableKeys { name, billing, probe }: TableKeys) -> Self {
        Self { name, on_demand: matches!(billing, Billing::OnDemand), probe }
    }
}

fn list<T>(items: Option<Vec<impl Into<T>>>) -> Vec<T> {
    items.into_iter().flatten().map(Into::into).collect()
}
