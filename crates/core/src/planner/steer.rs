//! Which action moves a name, and the setup of names that the agents' answers to Route 53's health checks move.

use std::collections::{BTreeMap, BTreeSet};

use super::{Builder, PlanError, RETRY, step_id, unfit};
use crate::fleet::Service;
use crate::ids::{RegionId, StepId};
use crate::manifest::{Manifest, RecordSet, Steer, TrafficRecord};
use crate::plan::{Action, Reversibility, Step};
use crate::steer::{failover_sets, is_private, url};

/// In US cents a month, as the pricing page of Route 53 had them in September 2026: a basic check, and one feature (an interval
/// of 10 s). Of an endpoint in AWS, and of any other.
const CHECK_CENTS: [usize; 2] = [50 + 100, 75 + 200];
/// $2.50 an hour, in the same month.
const ARC_CLUSTER: &str = "$1,825";

/// Names whose records a failover changes; health checks move the others.
pub(super) fn changed(manifest: &Manifest) -> impl Iterator<Item = &TrafficRecord> {
    manifest.traffic.iter().filter(|record| match record.steer {
        Steer::Route53Records | Steer::Rfc2136 | Steer::MeshDns => true,
        Steer::Route53Health => false,
    })
}

pub(super) fn check(of: &TrafficRecord, sets: Vec<RecordSet>) -> Action {
    let (zone, record) = (of.zone_id.clone(), of.record.clone());
    match of.steer {
        Steer::Route53Records => Action::Route53Check { zone_id: zone, record, sets },
        Steer::Route53Health => Action::SteerCheck { zone_id: zone, record, sets },
        Steer::Rfc2136 => Action::DnsCheck { zone, record, sets },
        Steer::MeshDns => Action::MeshDnsCheck { zone, record, sets },
    }
}

pub(super) fn replace(of: &TrafficRecord, sets: Vec<RecordSet>) -> Action {
    let (zone, record) = (of.zone_id.clone(), of.record.clone());
    match of.steer {
        Steer::Route53Records => Action::Route53Replace { zone_id: zone, record, sets },
        Steer::Route53Health => Action::SteerMove { zone_id: zone, record, sets },
        Steer::Rfc2136 => Action::DnsReplace { zone, record, sets },
        Steer::MeshDns => Action::MeshDnsAnswer { zone, record, sets },
    }
}

/// The one-time setup action for a name that is [`changed`], and its title.
pub(super) fn begin(service: &Service, of: &TrafficRecord) -> Result<(Action, String), PlanError> {
    let (zone, record) = (of.zone_id.clone(), of.record.clone());
    let title = format!("create the fencing token of {record} and adopt its records");
    Ok(match of.steer {
        Steer::Route53Records | Steer::Route53Health => (Action::Route53CreateToken { zone_id: zone, record }, title),
        Steer::Rfc2136 => (Action::DnsCreateToken { zone, record }, title),
        Steer::MeshDns => {
            let sets = service.answers_now(of).map_err(|reason| PlanError::Unfit { reason })?;
            (replace(of, sets), format!("see the name servers of {zone} answer {record}"))
        }
    })
}

/// The steps that create health checks and failover sets. Existing ones are left as they are.
pub(super) fn set_up(service: &Service) -> Result<Vec<Step>, PlanError> {
    let manifest = &service.manifest;
    let mut steps = Vec::new();
    // Names that share an endpoint share its health check, which is what costs.
    let mut checks: BTreeMap<(&RegionId, &String), StepId> = BTreeMap::new();
    for record in manifest.traffic.iter().filter(|record| record.steer == Steer::Route53Health) {
        let mut checked_by = BTreeMap::new();
        for (region, endpoint) in &record.health_endpoints {
            let own = |sets: &Vec<RecordSet>| sets.iter().all(|set| set.health_check_id.is_some());
            if record.active.get(region).is_some_and(own) {
                continue;
            }
            let id = match checks.get(&(region, endpoint)) {
                Some(known) => known.clone(),
                None => {
                    let nth = checks.keys().filter(|(known, _)| *known == region).count();
                    let id = if nth == 0 { region.to_string() } else { format!("{region}-{}", nth + 1) };
                    let id = StepId::new(format!("health-check-{id}")).map_err(unfit)?;
                    steps.push(health_check(service, region, endpoint, id.clone()));
                    checks.insert((region, endpoint), id.clone());
                    id
                }
            };
            checked_by.insert(region.to_string(), id);
        }
        let after: BTreeSet<StepId> = checked_by.values().cloned().collect();
        let action = Action::Route53SetUp {
            zone_id: record.zone_id.clone(),
            record: record.record.clone(),
            sets: failover_sets(manifest, record),
            checked_by,
        };
        steps.push(Step {
            id: step_id(action.name(), &record.name)?,
            title: format!("let health checks decide what {} answers", record.record),
            region: service.active.clone(),
            action,
            after,
            timeout: manifest.policy.traffic_timeout,
            retry: RETRY,
            reversibility: Reversibility::NothingToUndo,
            undo: None,
        });
    }
    Ok(steps)
}

fn health_check(service: &Service, about: &RegionId, endpoint: &str, id: StepId) -> Step {
    let passes = *about == service.active;
    let seen = if passes { "pass" } else { "fail with 503, as it must while traffic goes elsewhere" };
    let url = url(endpoint, &service.manifest.service, about);
    let verb = if is_private(&url) { "find" } else { "create" };
    Step {
        id,
        title: format!("{verb} the health check of {about} and see it {seen}"),
        region: service.active.clone(),
        action: Action::Route53HealthCheck { about: about.clone(), url, passes },
        after: BTreeSet::new(),
        timeout: service.manifest.policy.traffic_timeout,
        retry: RETRY,
        reversibility: Reversibility::NothingToUndo,
        undo: None,
    }
}

/// What a person should know of the health checks of a setup.
pub(super) fn warnings(steps: &[Step]) -> Vec<String> {
    let urls = steps.iter().filter_map(|step| {
        let Action::Route53HealthCheck { url, .. } = &step.action else { return None };
        Some(url)
    });
    let (private, public): (Vec<&String>, Vec<&String>) = urls.partition(|url| is_private(url));
    let by_hand = (!private.is_empty()).then(|| {
        "the mesh does not create health checks of private addresses. Create them first: `meshctl traffic private-checks FILE` \
         prints the commands"
            .to_owned()
    });
    price(public.len()).into_iter().chain(by_hand).collect()
}

/// The cost of this many public health checks.
fn price(checks: usize) -> Option<String> {
    let [inside, outside] = CHECK_CENTS.map(|each| format!("${}.{:02}", each * checks / 100, each * checks % 100));
    (checks > 0).then(|| {
        format!(
            "{checks} health checks cost {inside} a month if the agents' endpoints are in AWS, else {outside}; a cluster of ARC \
             costs {ARC_CLUSTER} (public prices of September 2026)"
        )
    })
}

impl Builder<'_> {
    /// Its title, and what is looked at.
    pub(super) fn look_at_steered(&self, record: &TrafficRecord) -> (String, Action) {
        let action = check(record, failover_sets(self.manifest, record));
        (format!("look whether agents of {} can move {}", self.to, record.record), action)
    }

    pub(super) fn steer(&mut self, record: &TrafficRecord, after: &BTreeSet<StepId>) -> Result<StepId, PlanError> {
        let action = replace(record, self.answers(record, self.to)?);
        let undo = replace(record, self.answers(record, self.from)?);
        Ok(self.push(
            step_id(action.name(), &record.name)?,
            format!("answer health checks so that {} leads to {}", record.record, self.to),
            self.to.clone(),
            action,
            after.clone(),
            self.manifest.policy.traffic_timeout,
            RETRY,
            Some(undo),
        ))
    }
}

#[cfg(test)]
mod tests;
