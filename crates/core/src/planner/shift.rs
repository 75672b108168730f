//! A change of shares: capacity where traffic will arrive, then the records.

use std::collections::BTreeSet;

use super::{Builder, PlanError, RETRY, RETRY_NOTICE, finish, kinds, steer, step_id};
use crate::fleet::{Service, shares};
use crate::ids::{RegionId, StepId};
use crate::manifest::{Manifest, RecordData, RecordSet, Severity, StandbyServes, TrafficRecord, WriterMode};
use crate::plan::{Action, Plan, PlanKind, PredictedLoss, Step};
use crate::shift::{self, Shares};

pub fn plan_shift(service: &Service, shares: &Shares) -> Result<Plan, PlanError> {
    let service = &*service.published();
    let (manifest, active) = (&service.manifest, &service.active);
    let unfit = |reason: String| PlanError::Unfit { reason };
    if manifest.shared_names().next().is_none() {
        return Err(PlanError::NoTraffic { service: manifest.service.clone() });
    }
    shift::check(manifest, active, shares).map_err(unfit)?;
    // While a shift is going, traffic may be anywhere between.
    if *shares == service.shares_now() && service.current_run.is_none() {
        return Err(unfit(format!("the traffic of {} goes to {shares} already: nothing to do", manifest.service)));
    }
    let gaining = shares::gaining(service, shares);
    let to = target(service, &gaining)?;
    let mut builder = Builder { manifest, from: active, to, target_is_new: false, steps: Vec::new() };
    let mut ready = BTreeSet::new();
    if !gaining.is_empty() {
        ready.extend(builder.look_at_mixture(shares)?);
    }
    if to != active {
        ready.extend(builder.look_at_resources()?);
        ready = builder.make_room(&ready)?;
    }
    let moved = builder.replace_mixture(service, shares, &ready)?;
    builder.notify_of_shares(shares, &moved)?;
    let warnings = warnings(service, shares, &gaining, to);
    let mut plan = finish(service, PlanKind::Shift, to, builder.steps, warnings, PredictedLoss::Nothing)?;
    plan.shares = shares.clone();
    Ok(plan)
}

/// The region that gains traffic, whose capacity is looked at; the active one if no other does.
fn target<'s>(service: &'s Service, gaining: &[&str]) -> Result<&'s RegionId, PlanError> {
    let regions = gaining.iter().filter_map(|name| service.manifest.region_of(name));
    let regions: BTreeSet<&RegionId> = regions.filter(|region| **region != service.active).collect();
    let mut regions = regions.into_iter();
    match (regions.next(), regions.next()) {
        (Some(first), Some(second)) => Err(PlanError::Unfit {
            reason: format!(
                "{first} and {second} would both get more traffic, but capacity is added in one region at a time: \
                 shift to one of them first"
            ),
        }),
        (Some(only), None) => Ok(only),
        (None, _) => Ok(&service.active),
    }
}

/// Undoing a step brings back what the names answer now: the shares of a shift, if there is one.
pub(super) fn undo_to_shares(service: &Service, steps: &mut [Step]) -> Result<(), PlanError> {
    if service.shares.is_empty() {
        return Ok(());
    }
    for step in steps {
        let Some(Action::Route53Replace { record, sets, zone_id: zone } | Action::MeshDnsAnswer { record, sets, zone }) =
            &mut step.undo
        else {
            continue;
        };
        let named = |traffic: &&TrafficRecord| traffic.record == *record && traffic.zone_id == *zone;
        if let Some(traffic) = service.manifest.traffic.iter().find(named) {
            *sets = service.answers_now(traffic).map_err(|reason| PlanError::Unfit { reason })?;
        }
    }
    Ok(())
}

/// A move of the whole service ends what was shifted, and says so.
pub(super) fn overridden(service: &Service) -> Option<String> {
    (!service.shares.is_empty()).then(|| {
        format!(
            "traffic is shifted now ({}): this ends the shift, and no weight of it stays in the records",
            service.shares
        )
    })
}

impl Builder<'_> {
    fn look_at_mixture(&mut self, shares: &Shares) -> Result<BTreeSet<StepId>, PlanError> {
        let manifest = self.manifest;
        let mut looks = BTreeSet::new();
        for record in manifest.shared_names() {
            let action = steer::check(record, mixture(manifest, record, shares)?);
            looks.insert(self.push(
                step_id(action.name(), &record.name)?,
                format!("look whether {} can be answered with {shares}", record.record),
                self.to.clone(),
                action,
                BTreeSet::new(),
                manifest.policy.gate_timeout.min(super::NAMES_LOOK_TIMEOUT),
                RETRY,
                None,
            ));
        }
        Ok(looks)
    }

    fn replace_mixture(
        &mut self,
        service: &Service,
        shares: &Shares,
        after: &BTreeSet<StepId>,
    ) -> Result<BTreeSet<StepId>, PlanError> {
        let manifest = self.manifest;
        let mut moved = BTreeSet::new();
        for record in manifest.shared_names() {
            let action = steer::replace(record, mixture(manifest, record, shares)?);
            let undo =
                steer::replace(record, service.answers_now(record).map_err(|reason| PlanError::Unfit { reason })?);
            moved.insert(self.push(
                step_id(action.name(), &record.name)?,
                format!("answer {} with {shares}", record.record),
                self.to.clone(),
                action,
                after.clone(),
                manifest.policy.traffic_timeout,
                RETRY,
                Some(undo),
            ));
        }
        Ok(moved)
    }

    fn notify_of_shares(&mut self, shares: &Shares, after: &BTreeSet<StepId>) -> Result<(), PlanError> {
        let (manifest, to) = (self.manifest, self.to);
        for notice in &manifest.notices {
            let topics = notice.topics().filter(|_| notice.severity == Severity::Info);
            let Some(topic_arn) = topics.and_then(|topics| topics.get(to)).cloned() else { continue };
            let service = &manifest.service;
            let action = Action::SnsNotify {
                topic_arn,
                subject: format!("{service}: traffic was shifted"),
                message: format!("The traffic of {service} goes to {shares} now."),
            };
            self.push(
                step_id(action.name(), &notice.name)?,
                format!("tell {}", notice.name),
                to.clone(),
                action,
                after.clone(),
                manifest.policy.notice_timeout,
                RETRY_NOTICE,
                None,
            );
        }
        Ok(())
    }
}

fn mixture(manifest: &Manifest, record: &TrafficRecord, shares: &Shares) -> Result<Vec<RecordSet>, PlanError> {
    shift::answers(manifest, record, shares).map_err(|reason| PlanError::Unfit { reason })
}

fn warnings(service: &Service, shares: &Shares, gaining: &[&str], to: &RegionId) -> Vec<String> {
    let (manifest, active) = (&service.manifest, &service.active);
    let mut warnings = Vec::new();
    let sets = || manifest.shared_names().filter_map(|record| shift::answers(manifest, record, shares).ok()).flatten();
    if shares.sole().is_none() {
        let ttl = sets().filter_map(|set| match set.data {
            RecordData::Values { ttl_seconds, .. } => Some(ttl_seconds),
            RecordData::Alias { .. } => None,
        });
        // Route 53 answers an alias of a load balancer with a TTL of 60 s.
        let ttl = ttl.max().unwrap_or(60);
        warnings.push(format!(
            "each resolver sends all its clients to one region for {ttl} s: with few resolvers, a weight of 10 % can \
             mean none or all of the clients"
        ));
        let evaluated = |set: RecordSet| {
            let by_target = matches!(set.data, RecordData::Alias { evaluate_target_health: true, .. });
            by_target || set.health_check_id.is_some()
        };
        if sets().any(evaluated) {
            warnings.push(
                "Route 53 leaves out a destination that it sees unhealthy: the others then get all traffic, whatever their \
                 weight"
                    .to_owned(),
            );
        }
    }
    let away = shares.weights().keys().filter_map(|name| manifest.region_of(name)).find(|region| *region != active);
    if let (Some(region), WriterMode::Single) = (away, manifest.writer) {
        warnings.push(match manifest.standby_serves {
            StandbyServes::Everything => {
                format!("{active} continues to write: the application in {region} reaches its database from there")
            }
            StandbyServes::Reads | StandbyServes::Nothing => {
                format!("{region} cannot write: requests that write fail there (`standby-serves: reads`)")
            }
        });
    }
    if to != active {
        warnings.extend(manifest.resources.iter().filter_map(|resource| kinds::warning(resource, to)));
    }
    let variants = gaining.iter().filter(|name| manifest.regions.keys().all(|region| region.as_str() != **name));
    warnings.extend(variants.map(|name| format!("nothing is scaled for {name}: make sure that it can take its share")));
    warnings
}
