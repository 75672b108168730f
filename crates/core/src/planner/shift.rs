//! A shift: first adds capacity where traffic will arrive, then changes the records.

use std::collections::BTreeSet;

use super::{Builder, PlanError, RETRY_NOTIFICATION, finish, invalid, kinds, step_id};
use crate::kinds::StepDraft;
use crate::kinds::dns;
use crate::manifest::{Severity, StandbyServes, TrafficRecord, WriterMode};
use crate::model::ids::{RegionId, StepId};
use crate::plan::shift::{self, Shares};
use crate::plan::{Action, Plan, PlanKind, PredictedLoss, Step};
use crate::state::{Service, shares};

pub fn plan_shift(service: &Service, shares: &Shares) -> Result<Plan, PlanError> {
    let service = &*service.with_effective_ttls();
    let (manifest, active) = (&service.manifest, &service.active);
    if manifest.shared_names().next().is_none() {
        return Err(PlanError::NoTraffic { service: manifest.service.clone() });
    }
    shift::check(manifest, active, shares).map_err(invalid)?;
    // During a shift or a rollback, the real shares may be anywhere between the old and the new ones.
    if *shares == service.current_shares() && service.current_run.is_none() && !service.is_rolling_back() {
        return Err(invalid(format!("the traffic of {} goes to {shares} already: nothing to do", manifest.service)));
    }
    let gaining = shares::gaining_destinations(service, shares);
    let to = target(service, &gaining)?;
    let mut builder = Builder { manifest, from: active, to, target_is_new: false, steps: Vec::new() };
    let mut ready = BTreeSet::new();
    if !gaining.is_empty() {
        ready.extend(builder.preflight_weights(shares)?);
    }
    if to != active {
        ready.extend(builder.preflight_resources()?);
        ready = builder.prepare_target(&ready)?;
    }
    let moved = builder.replace_weights(service, shares, &ready)?;
    builder.notify_of_shares(shares, &moved)?;
    let warnings = warnings(service, shares, &gaining, to);
    let mut plan = finish(service, PlanKind::Shift, to, builder.steps, warnings, PredictedLoss::Nothing)?;
    plan.shares = shares.clone();
    Ok(plan)
}

/// The region that gains traffic and so needs capacity. The active region if no other gains.
fn target<'s>(service: &'s Service, gaining: &[&str]) -> Result<&'s RegionId, PlanError> {
    let regions = gaining.iter().filter_map(|name| service.manifest.region_of(name));
    let regions: BTreeSet<&RegionId> = regions.filter(|region| **region != service.active).collect();
    let mut regions = regions.into_iter();
    match (regions.next(), regions.next()) {
        (Some(first), Some(second)) => Err(PlanError::Invalid {
            reason: format!(
                "{first} and {second} would both get more traffic, but capacity is added in one region at a time: \
                 shift to one of them first"
            ),
        }),
        (Some(only), None) => Ok(only),
        (None, _) => Ok(&service.active),
    }
}

/// Makes each undo restore the current answers of its name, which differ from the manifest after a shift.
pub(super) fn undo_to_shares(service: &Service, steps: &mut [Step]) -> Result<(), PlanError> {
    if service.shares.is_empty() {
        return Ok(());
    }
    for undo in steps.iter_mut().filter_map(|step| step.undo.as_mut()) {
        let Some(step) = undo.replaced_record() else { continue };
        let name = service.manifest.traffic.iter().find(|name| name.record == step.record && name.zone_id == step.zone);
        if let Some(name) = name.filter(|name| {
            name.routing.provider().weights_unsupported_reason(&service.manifest.service, name).is_none()
        }) {
            *undo = dns::replace(name, service.current_answers(name).map_err(invalid)?).into();
        }
    }
    Ok(())
}

/// The warning that a move ends the current shift.
pub(super) fn override_warning(service: &Service) -> Option<String> {
    (!service.shares.is_empty()).then(|| {
        format!(
            "traffic is shifted now ({}): this ends the shift, and no weight of it stays in the records",
            service.shares
        )
    })
}

impl Builder<'_> {
    fn preflight_weights(&mut self, shares: &Shares) -> Result<BTreeSet<StepId>, PlanError> {
        let manifest = self.manifest;
        let preflight = |record: &TrafficRecord| {
            let action = dns::preflight_step(record, shift::answers(manifest, record, shares)?);
            Ok(StepDraft::new(format!("check that {} can be routed to {shares}", record.record), action))
        };
        self.add_dns_steps(manifest.shared_names(), preflight, &BTreeSet::new(), self.dns_preflight_timeout())
    }

    fn replace_weights(
        &mut self,
        service: &Service,
        shares: &Shares,
        after: &BTreeSet<StepId>,
    ) -> Result<BTreeSet<StepId>, PlanError> {
        let manifest = self.manifest;
        let replace = |record: &TrafficRecord| {
            let action = dns::replace(record, shift::answers(manifest, record, shares)?);
            let undo = Some(dns::replace(record, service.current_answers(record)?));
            Ok(StepDraft { title: format!("route {} to {shares}", record.record), action, undo })
        };
        self.add_dns_steps(manifest.shared_names(), replace, after, manifest.policy.traffic_timeout)
    }

    fn notify_of_shares(&mut self, shares: &Shares, after: &BTreeSet<StepId>) -> Result<(), PlanError> {
        let (manifest, to) = (self.manifest, self.to);
        for notification in &manifest.notifications {
            let topics = notification.topics().filter(|_| notification.severity == Severity::Info);
            let Some(topic_arn) = topics.and_then(|topics| topics.get(to)).cloned() else { continue };
            let service = &manifest.service;
            let action = Action::SnsNotify {
                topic_arn,
                subject: format!("{service}: traffic was shifted"),
                message: format!("The traffic of {service} goes to {shares} now."),
                possible_repeat: false,
            };
            self.push(
                step_id(action.name(), &notification.name)?,
                format!("notify {}", notification.name),
                to.clone(),
                action,
                after.clone(),
                manifest.policy.notification_timeout,
                RETRY_NOTIFICATION,
                None,
            );
        }
        Ok(())
    }
}

fn warnings(service: &Service, shares: &Shares, gaining: &[&str], to: &RegionId) -> Vec<String> {
    let (manifest, active) = (&service.manifest, &service.active);
    let mut warnings = Vec::new();
    if shares.sole_destination().is_none() {
        let sets = manifest.shared_names().filter_map(|record| shift::answers(manifest, record, shares).ok());
        warnings.extend(dns::weight_warnings(&sets.flatten().collect::<Vec<_>>()));
    }
    let standby = shares.weights().keys().filter_map(|name| manifest.region_of(name)).find(|region| *region != active);
    if let (Some(region), WriterMode::Single) = (standby, manifest.writer) {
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
