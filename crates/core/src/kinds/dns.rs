//! DNS names: the `traffic` list of a manifest. A name's [`Steer`] decides which steps move it.

use super::writer::Draft;
use super::{Arn, Change, Permissions};
use crate::manifest::{Manifest, RecordData, RecordSet, Steer, TrafficRecord};
use crate::model::aws::partition;
use crate::model::ids::RegionId;
use crate::plan::Action;

mod check;
mod setup;
mod step;

pub(crate) use check::check;
pub(crate) use setup::{adopt, set_up, setup_warnings};
pub use setup::{failover_sets, is_private, url};
pub use step::DnsStep;

/// The IAM statement that allows changes of records. It is limited to [`changed_names`].
pub const MOVE_RECORDS: &str = "MoveRecordsAndTheirTokens";

/// The step that checks whether the name can be moved to `to`.
pub(crate) fn look(manifest: &Manifest, name: &TrafficRecord, to: &RegionId) -> Result<Draft, String> {
    let (title, sets) = match has_changing_records(name) {
        true => (format!("look whether {} can be pointed at {to}", name.record), answers(name, to)?),
        false => (format!("look whether agents of {to} can move {}", name.record), failover_sets(manifest, name)),
    };
    Ok(Draft::new(title, would_accept(name, sets)))
}

/// The step that moves the name.
pub(crate) fn point(name: &TrafficRecord, from: &RegionId, to: &RegionId) -> Result<Draft, String> {
    let title = match has_changing_records(name) {
        true => format!("point {} at {to}", name.record),
        false => format!("answer health checks so that {} leads to {to}", name.record),
    };
    Ok(Draft { title, action: replace(name, answers(name, to)?), undo: Some(replace(name, answers(name, from)?)) })
}

/// The record sets of the name while `region` is active.
pub(crate) fn answers(name: &TrafficRecord, region: &RegionId) -> Result<Vec<RecordSet>, String> {
    name.active.get(region).cloned().ok_or_else(|| format!("{} has no record sets for {region}", name.record))
}

/// The action that checks whether the name could get these record sets.
pub(crate) fn would_accept(name: &TrafficRecord, sets: Vec<RecordSet>) -> Action {
    let (zone, record) = (name.zone_id.clone(), name.record.clone());
    Action::Dns(match name.steer {
        Steer::Route53Records => DnsStep::Route53Check { zone_id: zone, record, sets },
        Steer::Route53Health => DnsStep::SteerCheck { zone_id: zone, record, sets },
        Steer::Rfc2136 => DnsStep::DnsCheck { zone, record, sets },
        Steer::MeshDns => DnsStep::MeshDnsCheck { zone, record, sets },
    })
}

pub(crate) fn replace(name: &TrafficRecord, sets: Vec<RecordSet>) -> Action {
    let (zone, record) = (name.zone_id.clone(), name.record.clone());
    Action::Dns(match name.steer {
        Steer::Route53Records => DnsStep::Route53Replace { zone_id: zone, record, sets },
        Steer::Route53Health => DnsStep::SteerMove { zone_id: zone, record, sets },
        Steer::Rfc2136 => DnsStep::DnsReplace { zone, record, sets },
        Steer::MeshDns => DnsStep::MeshDnsAnswer { zone, record, sets },
    })
}

/// The name of the manifest and the record sets of an action that can publish shares of traffic.
pub(crate) fn shiftable<'a, 'm>(
    manifest: &'m Manifest,
    action: &'a mut Action,
) -> Option<(&'m TrafficRecord, &'a mut Vec<RecordSet>)> {
    let Action::Dns(
        DnsStep::Route53Replace { record, sets, zone_id: zone } | DnsStep::MeshDnsAnswer { record, sets, zone },
    ) = action
    else {
        return None;
    };
    Some((manifest.traffic.iter().find(|name| name.record == *record && name.zone_id == *zone)?, sets))
}

/// Whether a move changes the name's records. If not, health checks move it.
pub(crate) const fn has_changing_records(name: &TrafficRecord) -> bool {
    match name.steer {
        Steer::Route53Records | Steer::Rfc2136 | Steer::MeshDns => true,
        Steer::Route53Health => false,
    }
}

/// Whether a switchover may move the name before the fence. Agents that answer health checks or queries expect it to
/// move after the promotion.
pub(crate) fn may_move_first(name: &TrafficRecord) -> bool {
    name.steer == Steer::Route53Records
}

/// The warning of a move away from `from`.
pub(crate) fn warning(manifest: &Manifest, from: &RegionId) -> Option<String> {
    manifest.traffic.iter().any(|name| name.steer == Steer::Route53Records).then(|| {
        let control = partition::of_region(from.as_str()).global_region;
        let lost = if from.as_str() == control { ", the region this plan leaves" } else { "" };
        format!(
            "changing Route 53 records needs the Route 53 control plane in {control}{lost}: while it is down, the \
             traffic steps wait"
        )
    })
}

/// The warnings of a shift that divides traffic with these record sets.
pub(crate) fn weight_warnings(sets: &[RecordSet]) -> Vec<String> {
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
    let by_target = |set: &RecordSet| matches!(set.data, RecordData::Alias { evaluate_target_health: true, .. });
    if sets.iter().any(|set| by_target(set) || set.health_check_id.is_some()) {
        warnings.push(
            "Route 53 leaves out a destination that it sees unhealthy: the others then get all traffic, whatever their \
             weight"
                .to_owned(),
        );
    }
    warnings
}

/// What the agents of every region need for a name. The ARN of a zone has no account.
pub fn permissions(name: &TrafficRecord) -> Vec<Permissions> {
    let zone = Arn { service: "route53", region: String::new(), rest: format!("hostedzone/{}", name.zone_id) };
    let records = Permissions {
        // `meshctl doctor` looks for the table of a DNS controller that would revert the records.
        looks: &["dynamodb:DescribeTable"],
        looks_elsewhere: &[
            "route53:GetChange",
            "route53:GetHealthCheck",
            "route53:GetHostedZone",
            "route53:ListHostedZones",
            "route53:ListResourceRecordSetProtections",
            "route53:ListResourceRecordSets",
        ],
        changes: vec![Change {
            name: MOVE_RECORDS,
            actions: &["route53:ChangeResourceRecordSets"],
            resources: vec![zone],
        }],
    };
    let looks_elsewhere = &["route53:CreateHealthCheck", "route53:GetHealthCheckStatus", "route53:ListHealthChecks"];
    match name.steer {
        Steer::Route53Records => vec![records],
        Steer::Route53Health => vec![records, Permissions { looks_elsewhere, ..Permissions::default() }],
        // These name servers are not AWS services.
        Steer::Rfc2136 | Steer::MeshDns => Vec::new(),
    }
}

/// The names whose records the steps change: the name itself, and its fencing token.
pub fn changed_names(name: &TrafficRecord) -> [String; 2] {
    [name.record.clone(), format!("_mesh.{}", name.record)]
}

#[cfg(test)]
mod tests;
