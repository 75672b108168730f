//! Which part of the requests each destination really gets. A resolver sends all its clients where one answer leads, so
//! with few of them it is far from what the weights specify.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::diagnostics::Diagnostic;
use crate::manifest::{Manifest, RecordData, RoutingPolicy, TrafficRecord};
use crate::model::aws::elb;
use crate::model::ids::RegionId;
use crate::plan::shift::{Shares, destination_answers};

/// With fewer requests, a share cannot be measured.
const REQUESTS_MIN: f64 = 100.0;
/// The tolerance, in percentage points: half of the smaller side, but at least the first value and at most the second.
const TOLERANCE_MIN: f64 = 5.0;
const TOLERANCE_MAX: f64 = 15.0;

/// What an agent is to count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeasureParams {
    pub manifest: Manifest,
    /// As they are set, none of them left out.
    pub shares: Shares,
}

/// Where clients of a name can be, whatever the shares are, and the load balancers that count them there: DNS names, with the
/// region whose CloudWatch has their metrics.
pub type Destinations = BTreeMap<String, BTreeMap<String, RegionId>>;

/// `Err` explains why the distribution of this name's clients cannot be measured.
pub fn destinations(manifest: &Manifest, record: &TrafficRecord) -> Result<Destinations, String> {
    let mut by_name = Destinations::new();
    let names = record.active.keys().map(RegionId::as_str).chain(record.variants.keys().map(String::as_str));
    for name in names {
        let balancers = balancers(manifest, record, name);
        if balancers.is_empty() {
            return Err(format!("{name} has no AWS load balancer that counts its requests"));
        }
        let duplicate = by_name.iter().find(|(_, other)| balancers.keys().any(|balancer| other.contains_key(balancer)));
        if let Some((other, _)) = duplicate {
            return Err(format!("{other} and {name} are behind the same load balancer"));
        }
        by_name.insert(name.to_owned(), balancers);
    }
    let all = || by_name.values().flat_map(BTreeMap::keys);
    let kinds: BTreeSet<bool> =
        all().filter_map(|name| elb::metrics_of(name)).map(|metrics| metrics.is_network).collect();
    if kinds.len() > 1 {
        return Err("some are behind Network Load Balancers, which count connections and no requests".to_owned());
    }
    Ok(by_name)
}

/// The load balancers that the destination's own records point to, except those that get no traffic.
fn balancers(manifest: &Manifest, record: &TrafficRecord, name: &str) -> BTreeMap<String, RegionId> {
    let sets = destination_answers(manifest, record, name).unwrap_or_default();
    let served = sets.iter().filter(|set| match set.routing {
        RoutingPolicy::Simple | RoutingPolicy::FailoverPrimary => true,
        RoutingPolicy::Weighted(weight) => weight > 0,
        RoutingPolicy::FailoverSecondary => false,
    });
    let hosts = served.flat_map(|set| match &set.data {
        RecordData::Alias { dns_name, .. } => std::slice::from_ref(dns_name),
        RecordData::Values { values, .. } => values.as_slice(),
    });
    hosts.filter_map(|host| Some((host.clone(), RegionId::new(elb::region_of(host)?).ok()?))).collect()
}

/// `request_counts`: requests of the same minutes at each destination.
pub fn evaluate(record: &str, shares: &Shares, request_counts: &BTreeMap<String, f64>) -> Diagnostic {
    let subject = format!("traffic {record}");
    // The sum of no values is -0.
    let total = request_counts.values().sum::<f64>().abs();
    if total < REQUESTS_MIN {
        let text = format!("not checked: {total:.0} requests in five minutes are too few to measure the shares");
        return Diagnostic::warning(subject, text, "check again when the service has more requests");
    }
    let mut deviates = false;
    let mut parts = Vec::new();
    for (name, requests) in request_counts {
        let weight = shares.weights().get(name).copied().unwrap_or_default();
        let desired = f64::from(weight) * 100.0 / f64::from(shares.total().max(1));
        let actual = requests * 100.0 / total;
        deviates |= (actual - desired).abs() > (desired.min(100.0 - desired) / 2.0).clamp(TOLERANCE_MIN, TOLERANCE_MAX);
        if weight > 0 || *requests > 0.0 {
            parts.push(format!("{name} gets {actual:.1} % ({} set)", shares.percent(name)));
        }
    }
    let text = format!("{}, of {total:.0} requests in five minutes", parts.join(", "));
    match (deviates, shares.sole_destination()) {
        (false, _) => Diagnostic::ok(subject, text),
        (true, None) => Diagnostic::warning(
            subject,
            text,
            "each resolver sends all its clients one way until its answer expires: lower the TTL, or set the weights by the \
             requests that arrive",
        ),
        (true, Some(_)) => Diagnostic::warning(
            subject,
            text,
            "clients that stay connected do not resolve the name again: docs/guides/clients.md explains how to move them",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnostics::DiagnosticLevel;
    use crate::fixtures::{EAST, WEST, shop};

    fn served(east: &str, west: &str) -> Manifest {
        let mut manifest = shop();
        for (region, sets) in manifest.traffic.iter_mut().flat_map(|record| &mut record.active) {
            for set in sets {
                let RecordData::Alias { dns_name, .. } = &mut set.data else { continue };
                *dns_name = if region.as_str() == EAST { east } else { west }.to_owned();
            }
        }
        manifest
    }

    const EAST_ALB: &str = "shop-1.us-east-1.elb.amazonaws.com";
    const WEST_ALB: &str = "shop-2.us-west-2.elb.amazonaws.com";

    #[test]
    fn each_destination_is_counted_at_its_own_load_balancers() {
        let manifest = served(EAST_ALB, WEST_ALB);
        let by_name = destinations(&manifest, &manifest.traffic[0]).expect("both have one");
        let west = by_name.get(WEST).and_then(|balancers| balancers.get(WEST_ALB)).map(RegionId::as_str);
        assert_eq!((by_name.len(), west), (2, Some(WEST)));
        for (manifest, reason) in [
            (served(EAST_ALB, "west.example.com"), "no AWS load balancer"),
            (served(EAST_ALB, EAST_ALB), "the same load balancer"),
            (served(EAST_ALB, "shop-2.elb.us-west-2.amazonaws.com"), "Network Load Balancers"),
        ] {
            let refused = destinations(&manifest, &manifest.traffic[0]).expect_err(reason);
            assert!(refused.contains(reason), "{refused}");
        }
    }

    #[test]
    fn a_share_that_the_resolvers_do_not_give_is_a_warning() {
        let evaluate_split = |east: u32, requests: [f64; 2]| {
            let request_counts = [EAST, WEST].map(str::to_owned).into_iter().zip(requests).collect();
            evaluate("api.shop.example.com", &Shares::split(EAST, east, WEST), &request_counts)
        };
        let one_sided = evaluate_split(90, [5_000.0, 0.0]);
        assert_eq!(one_sided.level, DiagnosticLevel::Warning);
        assert_eq!(
            one_sided.text,
            "us-east-1 gets 100.0 % (90 % set), us-west-2 gets 0.0 % (10 % set), of 5000 requests in five minutes"
        );
        assert_eq!(evaluate_split(90, [880.0, 120.0]).level, DiagnosticLevel::Ok);
        assert_eq!(evaluate_split(50, [700.0, 300.0]).level, DiagnosticLevel::Warning);
        let few = evaluate_split(90, [0.0, 99.0]);
        assert!(few.level == DiagnosticLevel::Warning && few.text.starts_with("not checked: 99 requests"), "{few:?}");
        let none = evaluate("api.shop.example.com", &Shares::all_to(EAST), &BTreeMap::new());
        assert!(none.text.starts_with("not checked: 0 requests"), "{none:?}");
        let lingering = evaluate_split(100, [900.0, 100.0]);
        assert!(
            lingering.level == DiagnosticLevel::Warning && lingering.remediation.contains("stay connected"),
            "{lingering:?}"
        );
    }
}
