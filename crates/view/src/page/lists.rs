//! `/runs`, `/notices` and `/audit`.

use maud::{Markup, html};
use mesh_core::model::time::Timestamp;
use mesh_proto::v1::AuditRecord;

use super::{clock, command, person, run_link, service_link};
use crate::history::RunLine;
use crate::mark::Mark;
use crate::notifications::{Line, State};
use crate::text;

/// The newest notices; `meshctl alert list` lists all.
const NOTICES_MAX: usize = 200;
/// Longest text of one record.
const TEXT_MAX: usize = 600;

pub fn runs(runs: &[RunLine], now: Timestamp) -> Markup {
    html! {
        section {
            h1 { "Runs" }
            @if runs.is_empty() { p.quiet { "No run yet." } } @else { (runs_table(runs, now)) }
        }
    }
}

pub(super) fn runs_table(runs: &[RunLine], now: Timestamp) -> Markup {
    html! {
        table.runs {
            thead { tr { th { "Run" } th { "What" } th { "State" } th { "Started" } th { "Took" } } }
            @for run in runs {
                @let (mark, word) = state(run);
                tr {
                    th scope="row" { (run_link(&run.run)) }
                    td { (run.kind) " " (run.from) @if run.from != run.to { " → " (run.to) } }
                    td { (mark.word(word)) @if run.paused { " (paused)" } }
                    td { (clock(run.started_at, now)) }
                    td { @if let Some(ended) = run.ended_at { (text::duration(ended.since(run.started_at))) } @else { "–" } }
                }
            }
        }
    }
}

fn state(run: &RunLine) -> (Mark, &str) {
    match run.state.as_str() {
        "done" => (Mark::Good, "done"),
        "held" => (Mark::Bad, "HELD"),
        "running" | "unwinding" => (Mark::Busy, &run.state),
        other => (Mark::Watch, other),
    }
}

pub fn notices(lines: &[Line], now: Timestamp) -> Markup {
    let mark = |state: State| match state {
        State::Sent => Mark::Good,
        State::Waiting => Mark::Busy,
        State::Partly | State::Unknown => Mark::Watch,
        State::NotSent => Mark::Bad,
    };
    html! {
        section {
            h1 { "Notices" }
            @if lines.is_empty() {
                p.quiet { "Nobody was notified of anything yet." }
                (command("Try every channel", "meshctl alert test SERVICE"))
            } @else {
                table {
                    thead { tr { th { "When" } th { "Service" } th { "Notice" } th { "Channel" } th { "Result" } } }
                    @for line in lines.iter().take(NOTICES_MAX) {
                        tr {
                            td { (clock(line.at, now)) }
                            th scope="row" { (service_link(line.service.as_str())) }
                            td { (line.subject) }
                            td { (line.channel) }
                            td { (mark(line.state).word(line.state.shown())) " " small { (line.detail) } }
                        }
                    }
                }
                (super::left_out(lines.len().saturating_sub(NOTICES_MAX), "meshctl alert list"))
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
                        td { (clock(Timestamp::from_millis(record.at), now)) }
                        td { (person(&record.actor)) }
                        td {
                            b { (record.kind) } " "
                            @if record.refused { (Mark::Watch.word("refused")) " " }
                            (text::clip(&record.text, TEXT_MAX))
                        }
                    }
                }
            }
            @if let Some(older) = older { p { a href={ "/audit?before=" (older) } { "Older records" } } }
            (command("Verify the whole chain", "meshctl admin audit verify"))
        }
    }
}
