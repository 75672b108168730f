//! DNS names: the `traffic` list of a manifest. A name's [`Routing`] selects the [`DnsProvider`] that moves it.

use std::collections::{BTreeMap, BTreeSet};

use mesh_model::ids::{NameError, RegionId, ServiceId, StepId};

use crate::problems::Problems;
use crate::terraform::TerraformResource;
use crate::{Permissions, ResourceKind, ResourceStep, ServiceContext, StepDraft, mesh_dns, rfc2136, route53};

mod check;
pub(crate) mod plain;
mod record;
mod step;

pub use record::{RecordData, RecordKind, RecordSet, Routing, RoutingPolicy, TrafficRecord, Variant};
pub use step::DnsStep;

/// The planner's interface to a system that serves a DNS name.
pub trait DnsProvider {
    /// The provider's name in messages.
    fn display_name(&self) -> &'static str;

    fn mechanism(&self) -> RoutingMechanism;

    /// Validates a `traffic` entry against the provider's own rules.
    fn check(&self, context: &ServiceContext<'_>, name: &TrafficRecord, path: &str, problems: &mut Problems);

    /// The step that checks whether the name could get these record sets.
    fn preflight_step(&self, zone: String, record: String, sets: Vec<RecordSet>) -> ResourceStep;

    /// The step after which the name is answered with these record sets.
    fn publish(&self, zone: String, record: String, sets: Vec<RecordSet>) -> ResourceStep;

    /// The step that creates the name's fencing token. `None`: it needs no token.
    fn create_token(&self, zone: String, record: String) -> Option<ResourceStep>;

    /// Why the name's traffic cannot be divided among regions, and what to do. `None`: it can.
    fn weights_unsupported_reason(&self, service: &ServiceId, name: &TrafficRecord) -> Option<String>;

    /// The record sets that the name has while `region` is active.
    fn record_sets(
        &self,
        _: &ServiceContext<'_>,
        name: &TrafficRecord,
        region: &RegionId,
    ) -> Result<Vec<RecordSet>, String> {
        answers(name, region)
    }

    /// The one-time setup of all its names, if fencing tokens are not enough.
    fn set_up(&self, _: &ServiceContext<'_>, _active: &RegionId) -> Result<DnsSetup, NameError> {
        Ok(DnsSetup::default())
    }

    /// Whether a switchover may move the name before the fence. Agents that answer health checks or queries expect it to
    /// move after the promotion.
    fn may_move_first(&self) -> bool {
        false
    }

    /// The warning of a move away from this region.
    fn warning(&self, _from: &RegionId) -> Option<String> {
        None
    }

    /// What the agents of every region need for the name. These ARNs have no account.
    fn permissions(&self, _: &TrafficRecord) -> Permissions {
        Permissions::default()
    }

    /// See [`ResourceKind::terraform`].
    fn terraform(&self, _: &TrafficRecord) -> Vec<TerraformResource> {
        Vec::new()
    }

    /// The IAM condition key that limits those changes, and its allowed values.
    fn iam_condition(&self, _: &TrafficRecord) -> Option<(&'static str, Vec<String>)> {
        None
    }
}

/// How a provider changes the answer for a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoutingMechanism {
    /// A call changes the records in a zone.
    ZoneUpdate,
    /// The records stay. Agents answer the provider's health checks from the committed state.
    HealthChecks,
    /// Agents answer the queries from the committed state.
    AgentAnswers,
}

/// The name and the record sets that a step checks or publishes.
#[derive(Clone, Copy, Debug)]
pub struct RecordStep<'a> {
    pub routing: Routing,
    pub zone: &'a str,
    pub record: &'a str,
    pub sets: &'a [RecordSet],
}

#[derive(Default)]
pub struct DnsSetup {
    /// Each step with its id, and the steps that it waits for.
    pub steps: Vec<(StepId, StepDraft, BTreeSet<StepId>)>,
    pub warnings: Vec<String>,
}

impl Routing {
    pub fn provider(self) -> &'static dyn DnsProvider {
        match self {
            Self::Route53Records => &route53::RecordRouting,
            Self::Route53Health => &route53::HealthCheckRouting,
            Self::Rfc2136 => &rfc2136::Rfc2136,
            Self::MeshDns => &mesh_dns::MeshDns,
        }
    }

    pub fn mechanism(self) -> RoutingMechanism {
        self.provider().mechanism()
    }

    /// Whether a move changes the name's records. If not, the name keeps those of its setup.
    pub fn changes_records(self) -> bool {
        match self.mechanism() {
            RoutingMechanism::ZoneUpdate | RoutingMechanism::AgentAnswers => true,
            RoutingMechanism::HealthChecks => false,
        }
    }

    /// Whether the name has records in a zone, which others can change.
    pub fn is_editable(self) -> bool {
        match self.mechanism() {
            RoutingMechanism::ZoneUpdate | RoutingMechanism::HealthChecks => true,
            RoutingMechanism::AgentAnswers => false,
        }
    }
}

impl ResourceKind for TrafficRecord {
    type Step = DnsStep;
    const KEY: &'static str = "dns";

    fn names(&self) -> BTreeMap<&RegionId, String> {
        self.active.keys().map(|region| (region, self.record.clone())).collect()
    }

    fn check(&self, context: &ServiceContext<'_>, path: &str, problems: &mut Problems) {
        check::check(context, self, path, problems);
    }

    fn terraform(&self) -> Vec<TerraformResource> {
        self.routing.provider().terraform(self)
    }

    fn permissions(&self, _: &RegionId) -> Permissions {
        self.routing.provider().permissions(self)
    }
}

/// The step that checks whether the name can be moved to `to`.
pub fn preflight(context: &ServiceContext<'_>, name: &TrafficRecord, to: &RegionId) -> Result<StepDraft, String> {
    let title = match name.routing.changes_records() {
        true => format!("check that {} can be pointed at {to}", name.record),
        false => format!("check that agents of {to} can reroute {}", name.record),
    };
    Ok(StepDraft::new(title, preflight_step(name, name.routing.provider().record_sets(context, name, to)?)))
}

/// The step that moves the name.
pub fn route_to(name: &TrafficRecord, from: &RegionId, to: &RegionId) -> Result<StepDraft, String> {
    let title = match name.routing.changes_records() {
        true => format!("point {} at {to}", name.record),
        false => format!("answer health checks so that {} routes to {to}", name.record),
    };
    Ok(StepDraft { title, action: replace(name, answers(name, to)?), undo: Some(replace(name, answers(name, from)?)) })
}

/// The record sets of the name while `region` is active.
pub fn answers(name: &TrafficRecord, region: &RegionId) -> Result<Vec<RecordSet>, String> {
    name.active.get(region).cloned().ok_or_else(|| format!("{} has no record sets for {region}", name.record))
}

/// The step that checks whether the name could get these record sets.
pub fn preflight_step(name: &TrafficRecord, sets: Vec<RecordSet>) -> ResourceStep {
    name.routing.provider().preflight_step(name.zone_id.clone(), name.record.clone(), sets)
}

pub fn replace(name: &TrafficRecord, sets: Vec<RecordSet>) -> ResourceStep {
    name.routing.provider().publish(name.zone_id.clone(), name.record.clone(), sets)
}

/// The setup of a name whose records a move changes. `current` gives its answers, for a name without a fencing token.
pub fn adopt(
    name: &TrafficRecord,
    current: impl FnOnce() -> Result<Vec<RecordSet>, String>,
) -> Result<StepDraft, String> {
    let TrafficRecord { zone_id: zone, record, .. } = name;
    Ok(match name.routing.provider().create_token(zone.clone(), record.clone()) {
        Some(step) => StepDraft::new(format!("create the fencing token of {record} and adopt its records"), step),
        None => {
            StepDraft::new(format!("check that the name servers of {zone} serve {record}"), replace(name, current()?))
        }
    })
}

/// The providers of these names, each once.
pub fn providers(names: &[TrafficRecord]) -> impl Iterator<Item = &'static dyn DnsProvider> {
    let mut used = Vec::new();
    for name in names {
        if !used.contains(&name.routing) {
            used.push(name.routing);
        }
    }
    used.into_iter().map(Routing::provider)
}

/// The warnings of a shift that divides traffic with these record sets.
pub fn weight_warnings(sets: &[RecordSet]) -> Vec<String> {
    let ttl = sets.iter().filter_map(|set| match set.data {
        RecordData::Values { ttl_seconds, .. } => Some(ttl_seconds),
        RecordData::Alias { .. } => None,
    });
    // Route 53 answers an alias of a load balancer with a TTL of 60 s.
    let ttl = ttl.max().unwrap_or(60);
    let mut warnings = vec![format!(
        "each resolver sends all its clients to one region for {ttl} s: with few resolvers, a weight of 10 % can \
         mean none or all of the clients"
    )];
    let evaluates_target_health =
        |set: &RecordSet| matches!(set.data, RecordData::Alias { evaluate_target_health: true, .. });
    if sets.iter().any(|set| evaluates_target_health(set) || set.health_check_id.is_some()) {
        warnings.push(
            "Route 53 omits a destination that it considers unhealthy: the others then get all traffic, whatever \
             their weight"
                .to_owned(),
        );
    }
    warnings
}
