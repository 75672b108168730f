//! `/`: overall health, alerts with their start and remediation, runs in progress, and regions.

use maud::{Markup, html};
use mesh_core::alerts::{AlertCondition, AlertKind, Remediation};
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::model::time::Timestamp;

use super::actions::Permissions;
use super::{Freshness, age, command, format_time, inline_code, line, lists, map, omitted, run, service_link};
use crate::action::OperatorAction;
use crate::history::RunSummary;
use crate::indicator::Indicator;
use crate::run::RunView;
use crate::status::{self, Headline, MeshStatus, RegionView, ServiceIndicators, ServiceView, indicators};

/// Services that are shown with their regions and observers. The others are names in their region.
const DETAILED_MAX: usize = 12;
/// Names in one region: a thousand of them are 50 kB.
const NAMES_MAX: usize = 1000;
/// A region with more names than this gets the whole width.
const NAMES_IN_A_COLUMN: usize = 60;
/// Maximum number of alerts shown in full.
const ALERTS_MAX: usize = 20;
/// Observers that see a check fail, of one service.
const OBSERVERS_MAX: usize = 6;
/// Longest reason of one observer.
const REASON_MAX: usize = 160;

/// The data that the page shows besides the status.
#[derive(Debug, Default)]
pub struct Activity {
    /// The runs in progress.
    pub active_runs: Vec<RunView>,
    /// The newest runs.
    pub runs: Vec<RunSummary>,
    pub permissions: Permissions,
}

pub fn overview(view: &MeshStatus, freshness: &Freshness, activity: &Activity) -> Markup {
    let indicators = indicators(view);
    html! {
        (headline(view, *freshness == Freshness::Confirmed, &indicators, activity.permissions))
        // A wall screen shows the parts of the board side by side.
        div.board {
            (alerts_section(view, activity.permissions))
            @if !activity.active_runs.is_empty() { div { @for active in &activity.active_runs { (run::active(active, view.now, activity.permissions)) } } }
            div { (map::map(view, &activity.active_runs)) (service_cards(view)) }
        }
        (regions(view, &indicators))
        @if !activity.runs.is_empty() {
            section { h2 { "Latest runs" } (lists::runs_table(&activity.runs, view.now)) }
        }
    }
}

fn headline(
    view: &MeshStatus,
    is_confirmed: bool,
    indicators: &ServiceIndicators<'_>,
    permissions: Permissions,
) -> Markup {
    let Headline { indicator, text, notes, unhealthy } = Headline::new(view, is_confirmed, indicators);
    let has_no_alerts = !indicators.values().any(|indicator| *indicator == Indicator::Critical);
    html! {
        section class={ "headline " (indicator.class()) } {
            h1 { (indicator.icon()) (text) }
            p { (notes.join(". ")) "." }
            @if view.services.is_empty() { (command("Add one", "meshctl apply -f SERVICE.yaml")) }
            // Services with alerts have their own commands below.
            @if unhealthy > 0 && is_confirmed && has_no_alerts {
                (command("Diagnose agents and coordinators", "meshctl doctor"))
            }
            @if let Some(freeze) = view.active_freeze(None) {
                p {
                    (Indicator::Warning.icon()) b { "Every service" } " is " (line(&status::frozen(freeze), view.now))
                    ". The mesh changes nothing until then."
                }
                (command("End the freeze", "meshctl unfreeze"))
            }
            (permissions.buttons([OperatorAction::freeze_or_unfreeze(view, None)]))
        }
    }
}

fn alerts_section(view: &MeshStatus, permissions: Permissions) -> Markup {
    let down: Vec<Markup> = view.service_views().filter_map(manual_failover_card).collect();
    // Outages are listed before a standby that is not ready or a drill that is due.
    let (urgent, later): (Vec<&AlertCondition>, Vec<&AlertCondition>) =
        view.alert_conditions.iter().partition(|condition| condition.kind <= AlertKind::Down);
    let render_cards = |conditions: Vec<&AlertCondition>| {
        conditions.into_iter().map(|condition| alert_card(condition, view.now, permissions)).collect::<Vec<_>>()
    };
    let all = [render_cards(urgent), down, render_cards(later)].concat();
    if all.is_empty() {
        return html! {};
    }
    html! {
        section {
            h2 { "What to do" }
            @for entry in all.iter().take(ALERTS_MAX) { (entry) }
            (omitted(all.len().saturating_sub(ALERTS_MAX), "meshctl status"))
        }
    }
}

/// A service that is down and that nothing moves automatically, until the mesh has an item for it.
pub(super) fn manual_failover_card(service_view: ServiceView<'_>) -> Option<Markup> {
    let ServiceView { view, id, service, .. } = service_view;
    let is_outage_alert = |condition: &AlertCondition| {
        condition.service == *id && matches!(condition.kind, AlertKind::Down | AlertKind::Outage)
    };
    if view.alert_conditions.iter().any(is_outage_alert) {
        return None;
    }
    let ((problem, remediations), now) = (service_view.manual_failover()?, view.now);
    let since = service_view.health(&service.active).and_then(|health| health.since);
    Some(html! {
        article.need {
            h3 {
                (Indicator::Critical.icon()) (service_link(id.as_str()))
                @if let Some(since) = since { small { " since " (format_time(since, now)) " (" (age(since, now)) ")" } }
            }
            p { (problem) "." }
            @for remediation in &remediations { (command(&remediation.description, &remediation.command)) }
        }
    })
}

/// The problem, when it began, and the commands that help.
pub(super) fn alert_card(condition: &AlertCondition, now: Timestamp, permissions: Permissions) -> Markup {
    html! {
        article.need {
            h3 {
                (Indicator::Critical.icon()) (service_link(condition.service.as_str()))
                small { " since " (format_time(condition.since, now)) " (" (age(condition.since, now)) ")" }
            }
            p { (inline_code(&condition.text)) }
            (permissions.buttons(condition.remediations.iter().filter_map(approval)))
            @for remediation in &condition.remediations { (command(&remediation.description, &remediation.command)) }
        }
    }
}

/// The approval that a remedy asks for. Skipping a step is left to `meshctl`.
fn approval(remediation: &Remediation) -> Option<OperatorAction> {
    match remediation.command.split(' ').collect::<Vec<_>>().as_slice() {
        ["meshctl", "run", "approve", run] => Some(OperatorAction::Approve(run.parse().ok()?, None)),
        ["meshctl", "run", "approve", run, "--step", step] => {
            Some(OperatorAction::Approve(run.parse().ok()?, Some(step.parse().ok()?)))
        }
        _ => None,
    }
}

/// All services if they are few, else those with problems.
fn service_cards(view: &MeshStatus) -> Markup {
    let all = view.services.len() <= DETAILED_MAX;
    let visible = view.service_views().map(|service_view| (service_view, service_view.indicator()));
    let mut visible: Vec<_> = visible.filter(|(_, indicator)| all || *indicator < Indicator::Unknown).collect();
    visible.sort_by_key(|(_, indicator)| *indicator);
    if visible.is_empty() {
        return html! {};
    }
    let overflow = visible.len().saturating_sub(DETAILED_MAX);
    html! {
        section {
            h2 { @if all { "Services" } @else { "Services with problems" } }
            div.cards { @for (service_view, indicator) in visible.iter().take(DETAILED_MAX) { (card(*service_view, *indicator)) } }
            (omitted(overflow, "meshctl status"))
        }
    }
}

fn card(service_view: ServiceView<'_>, indicator: Indicator) -> Markup {
    let ServiceView { view, id, service, evaluation } = service_view;
    // While a run moves the service, the reason why no other run starts is irrelevant.
    let conclusion =
        evaluation.filter(|_| service.current_run.is_none()).and_then(|record| status::conclusion(&record.conclusion));
    html! {
        article class=[(indicator < Indicator::Unknown).then_some("wide")] {
            h3 { (indicator.icon()) (service_link(id.as_str())) @if !service.enabled { small { " disabled" } } }
            (region_rows(service_view))
            @if let Some(conclusion) = conclusion { p { b { "Automatic failover: " } (line(&conclusion, view.now)) } }
            (failing_signals(&view.signals_for(id), view.now))
        }
    }
}

/// A line for each region: its health, and the observers' votes.
pub(super) fn region_rows(service_view: ServiceView<'_>) -> Markup {
    let (service, now) = (service_view.service, service_view.view.now);
    html! {
        table.regions {
            @for region in service.manifest.regions.keys() {
                tr {
                    th scope="row" { (region) }
                    td { @if *region == service.active { b { "active" } } @else { "standby" } }
                    td {
                        @match service_view.health(region) {
                            Some(health) => (line(&status::health(health, now), now)),
                            None => (Indicator::Unknown.label("not evaluated")),
                        }
                    }
                }
            }
        }
    }
}

/// The failing signals, with their observers.
fn failing_signals(signals: &[&Signal], now: Timestamp) -> Markup {
    let failures: Vec<_> = signals.iter().filter(|signal| matches!(signal.reading, Reading::Failing { .. })).collect();
    if failures.is_empty() {
        return html! {};
    }
    html! {
        details {
            summary { (failures.len()) @if failures.len() == 1 { " observation fails" } @else { " observations fail" } }
            ul.seen {
                @for signal in failures.iter().take(OBSERVERS_MAX) {
                    li {
                        b { (signal.observer) } " sees " (signal.subject) " of " (signal.region) " "
                        (line(&status::reading(signal, now, REASON_MAX), now))
                    }
                }
                @if failures.len() > OBSERVERS_MAX { li { "and " (failures.len() - OBSERVERS_MAX) " more" } }
            }
        }
    }
}

/// Every region with its agents, its coordinators, and the services that are active there.
fn regions(view: &MeshStatus, indicators: &ServiceIndicators<'_>) -> Markup {
    html! {
        section {
            h2 { "Regions" }
            div.cards { @for (name, region) in RegionView::all(view) { (region_card(name, &region, indicators)) } }
        }
    }
}

fn region_card(name: &str, region: &RegionView<'_>, indicators: &ServiceIndicators<'_>) -> Markup {
    let mut services: Vec<_> = region.active.iter().filter_map(|id| indicators.get_key_value(id)).collect();
    services.sort_by_key(|(_, indicator)| **indicator);
    let agents = if region.agents_missing == 0 { Indicator::Ok } else { Indicator::Warning };
    let connected = region.agents - region.agents_missing;
    html! {
        article class=[(services.len() > NAMES_IN_A_COLUMN).then_some("wide")] {
            h3 { (name) }
            p {
                @if region.agents > 0 { (agents.label(&format!("{connected} of {} agents connected", region.agents))) }
                @else { (Indicator::Warning.label("no agent")) }
                @for coordinator in &region.coordinators { ", " (coordinator) }
            }
            @if services.is_empty() { p.quiet { "No service is active here." } }
            @else {
                ul.names {
                    @for (id, indicator) in services.iter().take(NAMES_MAX) {
                        li { @if **indicator != Indicator::Ok { (indicator.icon()) } (service_link(id)) }
                    }
                }
                (omitted(services.len().saturating_sub(NAMES_MAX), "meshctl status"))
            }
            @if region.standby_count > 0 {
                p.quiet { "Standby for " (region.standby_count) @if region.standby_count == 1 { " service" } @else { " services" } "." }
            }
        }
    }
}
