//! `/runs`, `/notifications` and `/audit`.

use maud::{Markup, html};
use mesh_core::model::time::Timestamp;
use mesh_proto::v1::AuditRecord;

use super::{command, format_time, person, run_link, service_link};
use crate::history::RunSummary;
use crate::indicator::Indicator;
use crate::notifications::{Delivery, DeliveryStatus};
use crate::text;

/// The newest notifications; `meshctl alert list` lists all.
const NOTIFICATIONS_MAX: usize = 200;
/// Longest text of one record.
const TEXT_MAX: usize = 600;

pub fn runs(runs: &[RunSummary], now: Timestamp) -> Markup {
    html! {
        section {
            h1 { "Runs" }
            @if runs.is_empty() { p.quiet { "No run yet." } } @else { (runs_table(runs, now)) }
        }
    }
}

pub(super) fn runs_table(runs: &[RunSummary], now: Timestamp) -> Markup {
    html! {
        table.runs {
            thead { tr { th { "Run" } th { "What" } th { "State" } th { "Started" } th { "Took" } } }
            @for run in runs {
                @let (indicator, label) = state(run);
                tr {
                    th scope="row" { (run_link(&run.run)) }
                    td { (run.kind) " " (run.from) @if run.from != run.to { " → " (run.to) } }
                    td { (indicator.label(label)) @if run.paused { " (paused)" } }
                    td { (format_time(run.started_at, now)) }
                    td { @if let Some(ended) = run.ended_at { (text::duration(ended.since(run.started_at))) } @else { "–" } }
                }
            }
        }
    }
}

fn state(run: &RunSummary) -> (Indicator, &str) {
    match run.state.as_str() {
        "done" => (Indicator::Ok, "done"),
        "blocked" => (Indicator::Critical, "BLOCKED"),
        "running" | "rolling-back" => (Indicator::InProgress, &run.state),
        other => (Indicator::Warning, other),
    }
}

pub fn notifications(deliveries: &[Delivery], now: Timestamp) -> Markup {
    let indicator = |state: DeliveryStatus| match state {
        DeliveryStatus::Sent => Indicator::Ok,
        DeliveryStatus::Waiting => Indicator::InProgress,
        DeliveryStatus::Partial | DeliveryStatus::Unknown => Indicator::Warning,
        DeliveryStatus::NotSent => Indicator::Critical,
    };
    html! {
        section {
            h1 { "Notifications" }
            @if deliveries.is_empty() {
                p.quiet { "No notifications yet." }
                (command("Test every receiver", "meshctl alert test SERVICE"))
            } @else {
                table {
                    thead { tr { th { "When" } th { "Service" } th { "Notification" } th { "Receiver" } th { "Result" } } }
                    @for delivery in deliveries.iter().take(NOTIFICATIONS_MAX) {
                        tr {
                            td { (format_time(delivery.at, now)) }
                            th scope="row" { (service_link(delivery.service.as_str())) }
                            td { (delivery.subject) }
                            td { (delivery.channel) }
                            td { (indicator(delivery.state).label(delivery.state.label())) " " small { (delivery.detail) } }
                        }
                    }
                }
                (super::omitted(deliveries.len().saturating_sub(NOTIFICATIONS_MAX), "meshctl alert list"))
            }
        }
    }
}

/// `records`: a page of them, newest first. `older`: where the page before begins.
pub fn audit(records: &[AuditRecord], older: Option<u64>, now: Timestamp) -> Markup {
    html! {
        section {
            h1 { "Audit" }
            p.quiet { "Every decision, approval, intent and outcome, newest first." }
            table.audit {
                thead { tr { th { "No." } th { "When" } th { "Who" } th { "What" } } }
                @for record in records {
                    tr {
                        td { (record.index) }
                        td { (format_time(Timestamp::from_millis(record.at), now)) }
                        td { (person(&record.actor)) }
                        td {
                            b { (record.kind) } " "
                            @if record.refused { (Indicator::Warning.label("refused")) " " }
                            (text::truncate(&record.text, TEXT_MAX))
                        }
                    }
                }
            }
            @if let Some(older) = older { p { a href={ "/audit?before=" (older) } { "Older records" } } }
            (command("Verify the whole chain", "meshctl admin audit verify"))
        }
    }
}
