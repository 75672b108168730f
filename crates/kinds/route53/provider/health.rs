//! Health checks that probe agents, and the failover record sets that depend on them.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use mesh_core::kinds::dns::DnsStep;
use mesh_core::kinds::route53::is_private;
use mesh_core::manifest::{RecordSet, RoutingPolicy, TrafficRecord};
use mesh_core::model::problem::Problem;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::plan::{Action, ResourceStep};
use mesh_provider_api::records::normalize_set;
use mesh_providers::aws::error::ReadError;
use mesh_providers::clock::unix_now;
use serde::Deserialize;
use serde_json::json;
use sha2::{Digest, Sha256};

use super::Route53Provider;
use super::client::health::HealthCheckTarget;
use crate::dns::provider::zone::RecordListing;

/// Route 53 counts a health check as healthy while more than this share of its checkers do (Developer Guide, "How Amazon
/// Route 53 determines whether a health check is healthy").
const HEALTHY_PERCENT: usize = 18;
const SUCCESS_PREFIX: &str = "Success";
/// The HTTP status with which an agent reports that traffic does not go to its region.
const REFUSED_STATUS: &str = "503";
/// Bytes of the hash in a caller reference, which has at most 64 characters.
const HASH_BYTES: usize = 16;

/// The status of an endpoint, as the health checkers report it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CheckerStatus {
    /// No health checker has sent a request yet.
    NoData,
    Pass,
    /// The agents respond with 503.
    Refused,
    /// No agent answers. Holds Route 53's description of the failure.
    Fail(String),
}

pub(crate) fn checker_status(reports: &[String]) -> CheckerStatus {
    let passed = reports.iter().filter(|report| report.starts_with(SUCCESS_PREFIX)).count();
    let Some(failure) =
        reports.iter().find(|report| !report.starts_with(SUCCESS_PREFIX) && !report.contains(REFUSED_STATUS))
    else {
        return match passed * 100 > reports.len() * HEALTHY_PERCENT {
            _ if reports.is_empty() => CheckerStatus::NoData,
            true => CheckerStatus::Pass,
            false => CheckerStatus::Refused,
        };
    };
    if passed * 100 > reports.len() * HEALTHY_PERCENT {
        CheckerStatus::Pass
    } else {
        CheckerStatus::Fail(failure.clone())
    }
}

/// The id of each region's health check.
pub(crate) fn checks_by_region(listing: &RecordListing) -> BTreeMap<String, String> {
    listing.sets.iter().filter_map(|set| set.set_identifier.clone().zip(set.health_check_id.clone())).collect()
}

/// Describes [`CheckerStatus::Fail`], which is a problem whichever region is active.
pub(crate) fn unreachable_agents(check: &str, reason: &str) -> Problem {
    Problem::new(
        format!("{check} gets no answer from an agent, so traffic could not be routed there: {reason}"),
        "open the agents' port for Route 53's health checkers (docs/guides/dns.md), and check that the agents run",
    )
}

#[derive(Deserialize)]
struct HealthCheckOutput {
    id: String,
    /// When its checkers were first observed to receive the agents' 503.
    refused_at: Option<Timestamp>,
}

/// A new health check counts as healthy until each checker has received 3 failures in a row, 10 s apart.
const TIME_TO_UNHEALTHY: Duration = Duration::from_secs(40);

/// Converts a setup to the job that replaces a name's record sets, with the health check ids filled in. Returns `Err`
/// while a health check is missing. A person requested the setup, so a missing fencing token is created.
pub(crate) fn as_replace(job: &Job, now: Timestamp) -> Result<Job, ResourceObservation> {
    let Action::Resource(ResourceStep::Dns(DnsStep::Route53SetUp { zone_id, record, sets, health_check_steps })) =
        &job.action
    else {
        return Err(ResourceObservation::blocked(format!("{} does not set up a DNS name", job.action.name())));
    };
    let mut sets = sets.clone();
    for set in sets.iter_mut().filter(|set| set.health_check_id.is_none()) {
        let step = set.set_identifier.as_ref().and_then(|identifier| health_check_steps.get(identifier));
        let created = step.and_then(|step| serde_json::from_str::<HealthCheckOutput>(job.evidence.get(step)?).ok());
        let Some(HealthCheckOutput { id, refused_at }) = created else {
            let note = format!("{record} waits until its health checks exist");
            return Err(ResourceObservation::Pending { note });
        };
        // A PRIMARY that still counts as healthy would lead clients to a region that does not serve.
        let is_new = refused_at.is_some_and(|at| now.since(at) < TIME_TO_UNHEALTHY);
        if set.routing == RoutingPolicy::FailoverPrimary && is_new {
            let note = format!("{record} waits until health check {id} has turned unhealthy");
            return Err(ResourceObservation::Pending { note });
        }
        set.health_check_id = Some(id);
    }
    let action = Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace {
        zone_id: zone_id.clone(),
        record: record.clone(),
        sets,
    }));
    Ok(Job { action, retried_by_person: true, ..job.clone() })
}

/// Like [`failover_set_mismatch`], for when only the records of each region are known, and not which is the primary.
pub(crate) fn setup_problem(traffic: &TrafficRecord, listing: &RecordListing) -> Option<String> {
    let desired: Vec<&RecordSet> = traffic.active.values().flatten().collect();
    failover_set_mismatch(&traffic.record, &desired, listing)
}

/// If the record sets are not those of a setup, returns why health checks cannot route the DNS name. `desired` contains
/// each region's sets; a set without a role matches either role.
pub(crate) fn failover_set_mismatch(record: &str, desired: &[&RecordSet], listing: &RecordListing) -> Option<String> {
    let has_role = |set: &RecordSet| {
        matches!(set.routing, RoutingPolicy::FailoverPrimary | RoutingPolicy::FailoverSecondary)
            && set.health_check_id.is_some()
    };
    let exists = |desired: &&&RecordSet| {
        let desired = normalize_set(desired);
        let same = |set: &RecordSet| {
            let check_matches = desired.health_check_id.is_none() || desired.health_check_id == set.health_check_id;
            let role_matches = desired.routing == RoutingPolicy::Simple || desired.routing == set.routing;
            let is_configured = check_matches && role_matches && has_role(set);
            is_configured && set.kind == desired.kind && normalize_set(set).data == desired.data
        };
        listing.sets.iter().any(same)
    };
    let missing = desired.iter().filter(|set| !exists(set)).count();
    let surplus = listing.sets.len().saturating_sub(desired.len() - missing) + listing.unsupported.len();
    if missing == 0 && surplus == 0 {
        return None;
    }
    let mut text = format!("{record} is not routed by health checks");
    if missing > 0 {
        // Writing to a `String` cannot fail.
        let _ = write!(text, ": {missing} of {} failover sets are missing or changed", desired.len());
    }
    Some(text)
}

impl Route53Provider {
    /// `accepted`: the id of the health check that this intent created.
    pub(crate) async fn observe_health_check(
        &self,
        url: &str,
        passes: bool,
        accepted: Option<&str>,
    ) -> ResourceObservation {
        let Some(target) = HealthCheckTarget::parse(url) else {
            return ResourceObservation::blocked(format!("{url} is not http://host:port/path"));
        };
        let observe = async {
            let existing = match accepted {
                Some(id) => Some(id.to_owned()),
                None => self.route53().find_health_check(&target).await?,
            };
            let Some(id) = existing else {
                if is_private(url) {
                    let reason = format!(
                        "no health check probes {url}, and the mesh creates none for a private address; `meshctl \
                         generate health-checks FILE` prints the commands that do"
                    );
                    return Ok(ResourceObservation::blocked(reason));
                }
                let before = json!({ "note": format!("a health check of {url} is created") });
                return Ok(ResourceObservation::Ready { before: before.to_string() });
            };
            Ok::<_, ReadError>(observe_convergence(
                &id,
                url,
                passes,
                &self.route53().health_status(&id).await?,
                unix_now(),
            ))
        };
        observe.await.unwrap_or_else(ResourceObservation::from)
    }

    pub(crate) async fn create_health_check(&self, job: &Job, url: &str) -> CallResult {
        let Some(target) = HealthCheckTarget::parse(url) else {
            return CallResult::Rejected { reason: format!("{url} is not http://host:port/path") };
        };
        // The caller reference is the same for every attempt of this run. It differs between runs, because Route 53
        // refuses the reference of a deleted health check.
        let hash = Sha256::digest(format!("{} {url}", job.key).as_bytes());
        let reference = format!("mesh-{}", hex::encode(hash.split_at(HASH_BYTES).0));
        self.route53().create_health_check(&reference, &target).await
    }
}

/// Waits until a health check reflects the agents' answer. Records must not use it earlier, because a new health check
/// counts as healthy whatever its endpoint answers.
fn observe_convergence(id: &str, url: &str, passes: bool, reports: &[String], now: Timestamp) -> ResourceObservation {
    let pending = |note: String| ResourceObservation::Pending { note };
    match (checker_status(reports), passes) {
        (CheckerStatus::Pass, true) | (CheckerStatus::Refused, false) => {
            let status = if passes { "passes" } else { "gets the agents' 503" };
            let refused_at = (!passes).then_some(now);
            let read_back = json!({ "id": id, "refused_at": refused_at, "note": format!("{id} {status}") });
            ResourceObservation::Satisfied { read_back: read_back.to_string() }
        }
        (CheckerStatus::NoData, _) => pending(format!("no health checker has probed {url} yet")),
        (CheckerStatus::Pass, false) => pending(format!("health check {id} still counts {url} as healthy")),
        (CheckerStatus::Refused, true) => pending(format!("the agents answer 503 at {url}, and traffic goes there")),
        (CheckerStatus::Fail(reason), _) => pending(format!(
            "Route 53 gets no answer from an agent at {url}: {reason}. Open the port for its health checkers, \
             and set `[traffic] listen` of the agents"
        )),
    }
}

#[cfg(test)]
mod tests;
