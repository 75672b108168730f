//! Route 53: hosted zones, change batches, health checks, and what its name servers answer.

pub mod answer;
pub mod batch;
pub mod check;
pub mod health;
pub mod list;
pub mod protection;
pub mod record;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::error::ApiError;
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;
use crate::world::settings::Settings;
use health::HealthCheck;
use record::RecordSet;

/// Of a zone: two of one name never share any.
pub fn name_servers(zone: &str) -> [String; 4] {
    let own = zone.bytes().fold(0, |sum, byte| (sum * 31 + usize::from(byte)) % 512);
    [("com", 0), ("net", 512), ("org", 1024), ("co.uk", 1536)]
        .map(|(suffix, first)| format!("ns-{}.awsdns-{:02}.{suffix}", first + own, own % 64))
}

fn is_name_server(name: &str) -> bool {
    name.starts_with("ns-") && name.contains(".awsdns-")
}

/// Where it is when its own region is lost, and what it can be asked there, as AWS announced it.
const RECOVERY_REGION: &str = "us-west-2";
pub const RECOVERED_OPERATIONS: [&str; 4] =
    ["ChangeResourceRecordSets", "GetChange", "ListHostedZones", "ListResourceRecordSets"];

#[derive(Clone, Debug)]
pub struct Change {
    pub zone: String,
    pub submitted_ms: u64,
    pub comment: Option<String>,
    pub in_sync: bool,
    /// The zone as it is once this change is everywhere.
    pub snapshot: Vec<RecordSet>,
}

#[derive(Clone, Debug)]
pub struct Zone {
    pub id: String,
    /// With its trailing dot.
    pub name: String,
    pub private: bool,
    /// Name and type of each set that nobody may change.
    pub protected: BTreeSet<(String, String)>,
    /// Accelerated recovery is being switched on, and the zone takes no changes.
    pub locked: bool,
    /// What the API shows: changed as soon as a batch is accepted.
    pub records: Vec<RecordSet>,
    /// What the name servers answer from: changed when a batch is INSYNC.
    pub published: Vec<RecordSet>,
    pub busy_until_ms: u64,
    pub last_insync_ms: u64,
}

#[derive(Debug, Default)]
pub struct Route53 {
    /// Since when the region of its control plane is lost.
    lost_at_ms: Option<u64>,
    pub zones: BTreeMap<String, Zone>,
    pub changes: BTreeMap<String, Change>,
    pub health_checks: BTreeMap<String, HealthCheck>,
    /// AWS keeps them for some days, and takes none of them again.
    pub deleted_references: BTreeSet<String>,
    recent: VecDeque<u64>,
}

impl Route53 {
    pub fn record_control_plane_state(&mut self, lost: bool, now_ms: u64) {
        self.lost_at_ms = lost.then(|| self.lost_at_ms.unwrap_or(now_ms));
    }

    /// Where its control plane answers.
    pub fn control_plane_region<'a>(&self, settings: &'a Settings, now_ms: u64) -> &'a str {
        if self.is_recovered(settings, now_ms) { RECOVERY_REGION } else { &settings.route53_control_plane_region }
    }

    /// Whether it answers elsewhere than usual, and so not every call.
    pub fn is_recovered(&self, settings: &Settings, now_ms: u64) -> bool {
        let since = self.lost_at_ms.map(|at| now_ms.saturating_sub(at));
        since.zip(settings.route53_recovery_ms).is_some_and(|(since, takes)| since >= takes)
    }

    pub fn zone(&self, id: &str) -> Result<&Zone, ApiError> {
        self.zones.get(bare_id(id)).ok_or_else(|| no_zone(id))
    }
}

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    let input = &call.input;
    match call.operation.as_str() {
        "ChangeResourceRecordSets" => batch::change(world, input),
        "GetChange" => batch::get_change(world, input),
        "ListResourceRecordSets" => list::record_sets(world, input),
        "ListResourceRecordSetProtections" => list::protections(world, input),
        "CreateResourceRecordSetProtections" => protection::create(world, input),
        "DeleteResourceRecordSetProtections" => protection::delete(world, input),
        "ListHostedZones" => list::zones(world, input),
        "ListHostedZonesByName" => list::zones_by_name(world, input),
        "GetHostedZone" => list::zone(world, input),
        "CreateHealthCheck" => health::create(world, input),
        "UpdateHealthCheck" => health::update(world, input),
        "GetHealthCheck" => health::get(world, input),
        "ListHealthChecks" => health::list(world, input),
        "GetHealthCheckStatus" => health::status(world, input),
        "DeleteHealthCheck" => health::delete(world, input),
        other => Err(ApiError::unsupported(format!("route53 {other}"))),
    }
}

/// Five requests a second for the whole account, whatever they ask.
pub fn throttle(world: &mut World) -> Result<(), ApiError> {
    let limit = usize::try_from(world.settings.route53_requests_per_second).unwrap_or(usize::MAX);
    if limit == 0 {
        return Ok(());
    }
    let now_ms = world.now_ms;
    let recent = &mut world.route53.recent;
    while recent.front().is_some_and(|at| at + 1000 <= now_ms) {
        recent.pop_front();
    }
    if recent.len() >= limit {
        return Err(ApiError::bad("Throttling", "Rate exceeded"));
    }
    recent.push_back(now_ms);
    Ok(())
}

/// An id without the `/hostedzone/` or `/change/` that answers put before it.
pub fn bare_id(id: &str) -> &str {
    id.rsplit('/').next().unwrap_or(id)
}

pub fn no_zone(id: &str) -> ApiError {
    ApiError::new(404, "NoSuchHostedZone", format!("No hosted zone found with ID: {}", bare_id(id)))
}
