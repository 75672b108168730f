//! One function for each kind of mistake. Each receives the whole runbook, so that it can check earlier and later
//! steps.

mod clusters;
mod commands;
mod databases;
mod gateway;
mod inputs;
mod metrics;
mod order;
mod outage;
mod psql;
mod tables;
mod terraform;
mod traffic;
mod web;

use crate::finding::Finding;
use crate::runbook::Runbook;

type Check = fn(&Runbook<'_>) -> Vec<Finding>;

const CHECKS: [Check; 36] = [
    commands::usage_errors,
    commands::broken_lines,
    commands::typographic_marks,
    commands::several_files,
    commands::region_not_exported,
    traffic::alias_zones,
    traffic::record_sets,
    traffic::second_failover_records,
    inputs::outputs_as_inputs,
    outage::disabled_health_checks,
    outage::switchovers,
    outage::lost_regions,
    psql::options,
    traffic::changes_not_awaited,
    traffic::late_ttls,
    order::promotions_without_fence,
    order::traffic_before_promotion,
    order::traffic_before_capacity,
    databases::waits_too_early,
    databases::replica_sources,
    clusters::kubectl_regions,
    clusters::names_and_selectors,
    clusters::scale_all,
    clusters::pods_before_nodes,
    gateway::http_apis,
    gateway::throttles,
    metrics::joined_statistics,
    metrics::empty_metrics,
    tables::stale_counts,
    tables::lag_regions,
    tables::legacy_global_tables,
    tables::secrets_in_tmp,
    terraform::options,
    terraform::unchecked_workspaces,
    terraform::same_states,
    web::curls,
];

pub fn all(runbook: &Runbook<'_>) -> Vec<Finding> {
    CHECKS.iter().flat_map(|check| check(runbook)).collect()
}
