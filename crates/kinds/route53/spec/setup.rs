//! The one-time setup of a name: the health checks and failover sets that let agents move it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use mesh_model::ids::{NameError, RegionId, ServiceId, StepId};

use crate::dns::{DnsSetup, DnsStep, RecordSet, Routing, RoutingPolicy, TrafficRecord};
use crate::{RegionRole, ResourceStep, ServiceContext, StepDraft};

/// In US cents a month, as the pricing page of Route 53 had them in September 2026: a basic check, and one feature (an interval
/// of 10 s). Of an endpoint in AWS, and of any other.
const CHECK_CENTS: [usize; 2] = [50 + 100, 75 + 200];
/// $2.50 an hour, in the same month.
const ARC_CLUSTER_MONTHLY_PRICE: &str = "$1,825";

/// The steps that create health checks and failover sets. Existing ones are left as they are.
pub(super) fn set_up(context: &ServiceContext<'_>, active: &RegionId) -> Result<DnsSetup, NameError> {
    let mut steps = Vec::new();
    // Each health check costs money, so names that share an endpoint share its check.
    let mut checks: BTreeMap<(&RegionId, &String), StepId> = BTreeMap::new();
    for record in context.traffic.iter().filter(|record| record.routing == Routing::Route53Health) {
        let mut health_check_steps = BTreeMap::new();
        for (region, endpoint) in &record.health_endpoints {
            let has_own_check = |sets: &Vec<RecordSet>| sets.iter().all(|set| set.health_check_id.is_some());
            if record.active.get(region).is_some_and(has_own_check) {
                continue;
            }
            let id = match checks.get(&(region, endpoint)) {
                Some(existing) => existing.clone(),
                None => {
                    let nth = checks.keys().filter(|(existing, _)| *existing == region).count();
                    let id = if nth == 0 { region.to_string() } else { format!("{region}-{}", nth + 1) };
                    let id = StepId::new(format!("health-check-{id}"))?;
                    let draft = health_check(region, url(endpoint, context.service, region), region == active);
                    steps.push((id.clone(), draft, BTreeSet::new()));
                    checks.insert((region, endpoint), id.clone());
                    id
                }
            };
            health_check_steps.insert(region.to_string(), id);
        }
        let after: BTreeSet<StepId> = health_check_steps.values().cloned().collect();
        let action = ResourceStep::Dns(DnsStep::Route53SetUp {
            zone_id: record.zone_id.clone(),
            record: record.record.clone(),
            sets: failover_sets(context, record),
            health_check_steps,
        });
        let id = StepId::new(format!("{}-{}", action.name(), record.name))?;
        steps.push((id, StepDraft::new(format!("route {} by health checks", record.record), action), after));
    }
    let urls = checks.keys().map(|(region, endpoint)| url(endpoint, context.service, region));
    Ok(DnsSetup { steps, warnings: warnings(urls) })
}

fn health_check(region: &RegionId, url: String, passes: bool) -> StepDraft {
    let expectation = if passes { "pass" } else { "fail with 503, as it must while traffic goes elsewhere" };
    let verb = if is_private(&url) { "find" } else { "create" };
    let title = format!("{verb} the health check of {region} and wait for it to {expectation}");
    StepDraft::new(title, ResourceStep::Dns(DnsStep::Route53HealthCheck { region: region.clone(), url, passes }))
}

/// Warnings about the health checks of a setup plan.
fn warnings(urls: impl Iterator<Item = String>) -> Vec<String> {
    let (private, public): (Vec<String>, Vec<String>) = urls.partition(|url| is_private(url));
    let manual_hint = (!private.is_empty()).then(|| {
        "the mesh does not create health checks of private addresses. Create them first: \
         `meshctl generate health-checks FILE` prints the commands"
            .to_owned()
    });
    price(public.len()).into_iter().chain(manual_hint).collect()
}

/// The cost of this many public health checks.
fn price(checks: usize) -> Option<String> {
    let [inside, outside] = CHECK_CENTS.map(|cents| format!("${}.{:02}", cents * checks / 100, cents * checks % 100));
    (checks > 0).then(|| {
        format!(
            "{checks} health checks cost {inside} a month if the agents' endpoints are in AWS, else {outside}; a cluster of ARC \
             costs {ARC_CLUSTER_MONTHLY_PRICE} (public prices of September 2026)"
        )
    })
}

/// Whether this [`url`] has an address that only a health check inside a VPC can reach.
pub fn is_private(url: &str) -> bool {
    let endpoint = url.strip_prefix("http://").and_then(|rest| rest.split('/').next());
    match endpoint.and_then(|endpoint| endpoint.parse().ok()) {
        // VPCs also use the shared range of RFC 6598, which public health checks refuse.
        Some(SocketAddr::V4(address)) => {
            address.ip().is_private() || matches!(address.ip().octets(), [100, 64..=127, ..])
        }
        Some(SocketAddr::V6(address)) => address.ip().is_unique_local(),
        None => false,
    }
}

/// The URL at which Route 53 checks the agents of `region`.
pub fn url(endpoint: &str, service: &ServiceId, region: &RegionId) -> String {
    format!("http://{endpoint}/v1/traffic/{service}/{region}")
}

/// The record sets of a name that follows health checks: one for each region and type, and a move changes none.
/// They name a health check only if the manifest does.
pub fn failover_sets(context: &ServiceContext<'_>, record: &TrafficRecord) -> Vec<RecordSet> {
    let region_sets = |(region, sets): (&RegionId, &Vec<RecordSet>)| {
        let is_primary = context.regions.get(region) == Some(&RegionRole::Primary);
        let routing = if is_primary { RoutingPolicy::FailoverPrimary } else { RoutingPolicy::FailoverSecondary };
        let set_identifier = Some(region.to_string());
        let with_role =
            move |set: &RecordSet| RecordSet { set_identifier: set_identifier.clone(), routing, ..set.clone() };
        sets.iter().map(with_role).collect::<Vec<_>>()
    };
    record.active.iter().flat_map(region_sets).collect()
}
