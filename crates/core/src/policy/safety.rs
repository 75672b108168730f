//! The safety rules of a service and of the mesh, evaluated.

use std::collections::BTreeMap;

use crate::health::Evidence;
use crate::health::loss::{Onset, expected_for_resource, samples};
use crate::health::signal::Reading;
use crate::manifest::RuleScope;
use crate::manifest::safety::{Predicate, SafetyRule};
use crate::model::ids::{RegionId, ServiceId, StepId};
use crate::model::text::format_duration;
use crate::plan::{Plan, STEP_KINDS, Step};
use crate::state::evaluation::RuleState;
use crate::state::evaluation::record::RuleRecord;
use crate::state::health::{HealthStatus, RegionHealth};
use crate::state::run::{ExecutionState, Run};
use crate::state::{ClusterState, Service};

/// How long a count of items is trusted. Even an agent's slowest count is repeated within this time.
pub const ITEM_COUNT_AGE_MAX: std::time::Duration = std::time::Duration::from_secs(600);

/// The rules that runs of the service must obey: its own, and the mesh-wide rules of any manifest.
pub fn rules_of<'f>(cluster: &'f ClusterState, service: &'f Service) -> Vec<&'f SafetyRule> {
    let own = service.manifest.safety.iter();
    let others = cluster.services.values().filter(|other| other.manifest.service != service.manifest.service);
    let mesh_rules = others
        .flat_map(|other| &other.manifest.safety)
        .filter(|rule| rule.scope == RuleScope::Mesh && applies_to(rule, service));
    own.chain(mesh_rules).collect()
}

/// A rule of the mesh about a resource binds the services that have one of this name.
fn applies_to(rule: &SafetyRule, service: &Service) -> bool {
    rule.rule.resource().is_none_or(|name| service.manifest.resources.iter().any(|resource| resource.name == name))
}

/// Evaluates every rule that needs measurements, for a move to `to`.
pub fn evaluate(
    cluster: &ClusterState,
    service: &Service,
    to: &RegionId,
    onset: Onset,
    region_health: &BTreeMap<RegionId, RegionHealth>,
    evidence: &Evidence,
) -> Vec<RuleRecord> {
    let data_rules = rules_of(cluster, service).into_iter().filter(|rule| rule.rule.needs_measurements());
    data_rules
        .map(|rule| {
            let (state, text) = evaluate_rule(service, to, onset, region_health, evidence, &rule.rule);
            RuleRecord { rule: rule.name.clone(), state, text: format!("{}: {text}", rule.rule) }
        })
        .collect()
}

fn evaluate_rule(
    service: &Service,
    to: &RegionId,
    onset: Onset,
    region_health: &BTreeMap<RegionId, RegionHealth>,
    evidence: &Evidence,
    rule: &Predicate,
) -> (RuleState, String) {
    match rule {
        Predicate::RegionsOn { min_regions } => regions_on(service, region_health, *min_regions),
        Predicate::Lag { resource, below } => {
            let loss = expected_for_resource(resource, to, onset, &samples(service, evidence, onset));
            match loss.total() {
                Some(total) if total < *below => (RuleState::Passed, loss.describe()),
                Some(_) => {
                    (RuleState::Blocking, format!("{}, {} is allowed", loss.describe(), format_duration(*below)))
                }
                None => (RuleState::Missing, loss.describe()),
            }
        }
        Predicate::ItemsEqual { .. } => items_equal(service, to, evidence, rule),
        Predicate::After { .. } => (RuleState::NotApplicable, "a rule about the order of steps".to_owned()),
    }
}

fn regions_on(
    service: &Service,
    region_health: &BTreeMap<RegionId, RegionHealth>,
    at_least: u32,
) -> (RuleState, String) {
    let healthy = |region: &&RegionId| {
        region_health.get(*region).is_some_and(|candidate| candidate.health == HealthStatus::Healthy)
    };
    let healthy_regions: Vec<&str> = service
        .manifest
        .regions
        .keys()
        .filter(|region| **region != service.active)
        .filter(healthy)
        .map(RegionId::as_str)
        .collect();
    let enough = u32::try_from(healthy_regions.len()).unwrap_or(u32::MAX) >= at_least;
    let text = format!("{} healthy without {}: {}", healthy_regions.len(), service.active, healthy_regions.join(", "));
    (if enough { RuleState::Passed } else { RuleState::Blocking }, text)
}

/// Evaluates `items-equal`. An agent of the target counts both sides and reports them under the rule's subject. A lost
/// region cannot be counted, so the last count is used, with its age.
fn items_equal(service: &Service, to: &RegionId, evidence: &Evidence, rule: &Predicate) -> (RuleState, String) {
    let subject = rule.count_subject().unwrap_or_default();
    let table = rule.resource().unwrap_or_default();
    let observations = evidence.for_service(&service.manifest.service);
    let observations = || {
        observations
            .iter()
            .filter(|observation| observation.signal.region == *to && observation.signal.subject == subject)
    };
    let counts = observations().filter_map(|observation| {
        if let Reading::Items { from, source_count, target_count } = &observation.signal.reading
            && *from == service.active
        {
            Some((observation.observed_at, &observation.signal.observer, *source_count, *target_count))
        } else {
            None
        }
    });
    let fresh = counts.filter(|(at, ..)| evidence.now.since(*at) <= ITEM_COUNT_AGE_MAX);
    if let Some((at, observer, source_count, target_count)) = fresh.max_by_key(|(at, ..)| *at) {
        let state = if source_count == target_count { RuleState::Passed } else { RuleState::Blocking };
        let age = format_duration(evidence.now.since(at));
        return (
            state,
            format!(
                "{source_count} items in {}, {target_count} in {to}, counted {age} ago by {observer}",
                service.active
            ),
        );
    }
    let detail = observations().find_map(|observation| {
        if let Reading::Unknown { reason } = &observation.signal.reading {
            Some(format!("{}: {reason}", observation.signal.observer))
        } else {
            None
        }
    });
    let detail = detail.map(|detail| format!(" ({detail})")).unwrap_or_default();
    (
        RuleState::Missing,
        format!(
            "{table} was not counted in both regions within the last {}{detail}",
            format_duration(ITEM_COUNT_AGE_MAX)
        ),
    )
}

/// The ordering rules that this plan cannot obey, because the blocked step precedes the step that it waits for.
pub fn conflicting_rules<'f>(
    cluster: &'f ClusterState,
    service: &'f Service,
    plan: &Plan,
) -> Vec<(&'f SafetyRule, String)> {
    let mut conflicts = Vec::new();
    for rule in rules_of(cluster, service) {
        let Predicate::After { step, before } = &rule.rule else { continue };
        let prerequisites: Vec<&Step> = plan.steps.iter().filter(|candidate| is_of_kind(candidate, before)).collect();
        let gated = plan.steps.iter().filter(|candidate| is_of_kind(candidate, step));
        for (gated, prerequisite) in
            gated.flat_map(|gated| prerequisites.iter().map(move |prerequisite| (gated, *prerequisite)))
        {
            if waits_for(plan, prerequisite, &gated.id) {
                let text = format!("in this plan {} waits for {}, which the rule blocks", prerequisite.id, gated.id);
                conflicts.push((rule, text));
            }
        }
    }
    conflicts
}

fn waits_for(plan: &Plan, step: &Step, id: &StepId) -> bool {
    let mut before = step.after.clone();
    // Each step is listed after all of its predecessors.
    for candidate in plan.steps.iter().rev() {
        if before.contains(&candidate.id) {
            before.extend(candidate.after.iter().cloned());
        }
    }
    before.contains(id)
}

/// The rule that blocks a step of the run now, with what it waits for.
pub fn gate<'f>(cluster: &'f ClusterState, run: &'f Run, step: &Step) -> Option<(&'f SafetyRule, &'f Step)> {
    let service: &ServiceId = &run.plan.service;
    let rules = rules_of(cluster, cluster.services.get(service)?);
    rules.into_iter().find_map(|rule| {
        let Predicate::After { step: gated, before } = &rule.rule else { return None };
        if !is_of_kind(step, gated) || run.overrides.contains(&rule.name) {
            return None;
        }
        let is_pending = |prerequisite: &&Step| {
            is_of_kind(prerequisite, before)
                && !matches!(
                    run.steps.get(&prerequisite.id).map(|work| &work.forward.state),
                    Some(ExecutionState::Done | ExecutionState::Skipped { .. })
                )
        };
        run.plan.steps.iter().find(is_pending).map(|prerequisite| (rule, prerequisite))
    })
}

/// Is the step of this kind, or of this id?
pub fn is_of_kind(step: &Step, kind: &str) -> bool {
    match STEP_KINDS.iter().any(|(name, _)| *name == kind) {
        true => step.action.role().kind() == Some(kind),
        false => step.id.as_str() == kind,
    }
}
