//! `/services/ID`: health, rules and signals.

use maud::{Markup, html};
use mesh_core::controller::evaluation::{EvaluationRecord, RuleRecord, RuleState};
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::model::ids::ServiceId;
use mesh_core::model::time::Timestamp;
use mesh_core::state::Service;

use super::actions::Permissions;
use super::{command, inline_code, line, lists, omitted, overview, run, run_link};
use crate::action::OperatorAction;
use crate::history::RunSummary;
use crate::indicator::Indicator;
use crate::run::RunView;
use crate::status::{self, MeshStatus, ServiceView};
use crate::text;

/// Observations of one service; `meshctl why` has all.
const SIGNALS_MAX: usize = 200;
const REASON_MAX: usize = 300;

/// `evaluation` is the leader's current evaluation, with every rule; `None` without a quorum.
pub fn service(
    view: &MeshStatus,
    id: &ServiceId,
    service: &Service,
    evaluation: Option<&EvaluationRecord>,
    active_runs: &[RunView],
    runs: &[RunSummary],
    permissions: Permissions,
) -> Markup {
    let service_view = ServiceView::new(view, service);
    let (indicator, now) = (service_view.indicator(), view.now);
    html! {
        section class={ "headline " (indicator.class()) } {
            h1 { (indicator.icon()) (id) }
            @if !service.manifest.description.is_empty() { p { (service.manifest.description) } }
            p {
                "Active in " b { (service.active) } ". " (service_view.objectives())
                ". Automatic failover: " (service.manifest.policy.automatic.name()) "."
                @if !service.enabled { " Disabled: the mesh only monitors it." }
            }
            @if let Some(readiness) = service_view.readiness() { p { (line(&readiness.line(now), now)) } }
            @if let Some(freeze) = service_view.freeze() {
                p { (Indicator::Warning.icon()) (line(&status::frozen(freeze), now)) }
                (command("End the freeze", &format!("meshctl unfreeze {id}")))
            }
            (permissions.buttons([OperatorAction::freeze_or_unfreeze(view, Some(id))]))
        }
        @for condition in view.alert_conditions_for(id) { (overview::alert_card(&condition, now, permissions)) }
        @if let Some(card) = overview::manual_failover_card(service_view) { (card) }
        @for active in active_runs { (run::active(active, now, permissions)) }
        section {
            h2 { "Regions" }
            (overview::region_rows(ServiceView { evaluation: evaluation.or(service_view.evaluation), ..service_view }))
            @for note in service_view.notes() { p { (Indicator::Warning.icon()) (line(&note, now)) } }
        }
        @if let Some(evaluation) = evaluation { (rules(&evaluation.rules)) }
        (signals_table(id, &service_view.signals(), now))
        @if !runs.is_empty() { section { h2 { "Runs" } (lists::runs_table(runs, now)) } }
        @for run in service.unresolved_lost_writes() {
            p { (Indicator::Warning.icon()) (text::lost_writes(run)) ": see " (run_link(run.run.as_str())) }
        }
    }
}

fn rules(rules: &[RuleRecord]) -> Markup {
    let state = |state: RuleState| match state {
        RuleState::Passed => (Indicator::Ok, "passes"),
        RuleState::Blocking => (Indicator::Critical, "blocks"),
        RuleState::Missing => (Indicator::Unknown, "unknown"),
        RuleState::NotApplicable => (Indicator::Ok, "does not apply"),
    };
    html! {
        section {
            h2 { "Failover rules" }
            table {
                @for rule in rules {
                    @let (indicator, label) = state(rule.state);
                    tr { th scope="row" { (rule.rule) } td { (indicator.label(label)) } td { (inline_code(&rule.text)) } }
                }
            }
        }
    }
}

/// Who observed what; failures first.
fn signals_table(id: &ServiceId, signals: &[&Signal], now: Timestamp) -> Markup {
    let mut sorted = signals.to_vec();
    let order = |signal: &Signal| match signal.reading {
        Reading::Failing { .. } | Reading::Drift { .. } => 0,
        Reading::Unknown { .. } => 1,
        Reading::Passing { .. } | Reading::ReplicaLag { .. } | Reading::Items { .. } | Reading::Fence { .. } => 2,
    };
    sorted.sort_by_key(|signal| order(signal));
    html! {
        section {
            h2 { "Signals" }
            @if sorted.is_empty() { p.quiet { "No agent has reported anything yet." } }
            @else {
                table {
                    thead { tr { th { "Region" } th { "Check" } th { "Observer" } th { "Result" } } }
                    @for signal in sorted.iter().take(SIGNALS_MAX) {
                        tr {
                            th scope="row" { (signal.region) }
                            td { (signal.subject) }
                            td { (signal.observer) small { " in " (signal.observer_region) } }
                            td { (line(&status::reading(signal, now, REASON_MAX), now)) }
                        }
                    }
                }
                (omitted(sorted.len().saturating_sub(SIGNALS_MAX), &format!("meshctl why {id}")))
            }
        }
    }
}
