//! A run: its steps as a graph over time, what it waits for, what it needs, and how long it will still take.

use maud::{Markup, html};
use mesh_core::model::time::{Timestamp, countdown};
use mesh_core::state::run::Run;

use super::actions::Permissions;
use super::dag::render_dag;
use super::{capitalize, command, format_time, inline_code, overview, person, run_link, service_link};
use crate::indicator::{self, Indicator};
use crate::run::{RunProgress, RunView, StepView, duration, elapsed, reason, wait_reasons};
use crate::text;
use crate::timings::RemainingTime;

/// Width of the graph, in its own units.
const GRAPH_WIDTH: usize = 1000;
/// The minimum width of a bar, so that a step that took no time is still visible.
const BAR_MIN: usize = 6;
/// Longest reason of one step.
const REASON_MAX: usize = 400;
/// The newest lines of a timeline; `meshctl run show` has all.
const TIMELINE_MAX: usize = 300;

/// On the first page and on that of its service: what the run does now.
pub fn active(active: &RunView, now: Timestamp, permissions: Permissions) -> Markup {
    html! {
        section.going {
            h2 { (indicator::for_run(&active.run.state).icon()) (describe(&active.run)) small { " " (run_link(active.run.id.as_str())) } }
            (progress(active, now))
            (permissions.run_buttons(&active.run))
            (graph(&active.run, now))
            p.more { a href={ "/runs/" (active.run.id) } { "All " (active.run.plan.steps.len()) " steps" } }
        }
    }
}

/// `/runs/RUN`.
pub fn page(view: &RunView, now: Timestamp, permissions: Permissions) -> Markup {
    let run = &view.run;
    let indicator = indicator::for_run(&run.state);
    html! {
        section class={ "headline " (indicator.class()) } {
            h1 { (indicator.icon()) (run.id) ": " (run.state.name()) }
            p {
                (describe(run)) ", of " (service_link(run.plan.service.as_str())) ". Started " (format_time(run.started_at, now)) " by "
                (person(&run.requested_by)) "."
                @if let Some(took) = duration(run) { " Took " (text::duration(took)) "." }
            }
            @if let Some(reason) = reason(&run.state) { p { (inline_code(reason)) } }
            (permissions.run_buttons(run))
        }
        @for condition in &view.alert_conditions { (overview::alert_card(condition, now, Permissions::default())) }
        section { h2 { "Steps" } (progress(view, now)) (graph(run, now)) }
        section {
            h2 { "Data" }
            @match &run.measured_loss {
                Some(measured) => { p { "Lost: " (text::measured_loss(measured)) "." } },
                None => { p { "Expected loss: " (text::loss(&run.loss)) "." } },
            }
        }
        section {
            h2 { "Timeline" }
            ol.timeline {
                @for entry in run.timeline.iter().rev().take(TIMELINE_MAX) {
                    li {
                        time { (format_time(entry.at, now)) } " "
                        span.offset { (text::offset(entry.at.since(run.started_at))) } " "
                        @if let Some(step) = &entry.step { code { (step) } ": " }
                        (entry.text)
                    }
                }
            }
            (command("See the evidence that started it", &format!("meshctl why {}", run.id)))
        }
    }
}

fn describe(run: &Run) -> String {
    let plan = &run.plan;
    match &plan.procedure {
        Some(procedure) => format!("Procedure {procedure} in {}", plan.to),
        None if plan.from == plan.to => format!("{} in {}", capitalize(&plan.kind.to_string()), plan.to),
        None => format!("{} from {} to {}", capitalize(&plan.kind.to_string()), plan.from, plan.to),
    }
}

fn progress(view: &RunView, now: Timestamp) -> Markup {
    let run = &view.run;
    let count = RunProgress::new(run);
    html! {
        p.progress {
            progress max=(count.total) value=(count.settled) {}
            " " b { (count) }
            @if run.ended_at.is_none() { ", " (countdown(now.since(run.started_at))) " so far" }
            @match &view.remaining {
                Some(RemainingTime::Typical(remaining)) => {
                    ", " b { "about " (countdown(*remaining)) " left" } small { " (by earlier runs)" }
                },
                Some(RemainingTime::AtMost(limit)) => {
                    ", at most " (countdown(*limit)) " left"
                    small { " (the steps' time limits: no earlier run had all of them)" }
                },
                None => {},
            }
            @if let Some(pause) = &run.paused { ". " b { "Paused" } " by " (person(&pause.by)) }
        }
        @if run.paused.is_some() { (command("Resume the run", &format!("meshctl run resume {}", run.id))) }
        @for sentence in wait_reasons(run, &view.waits, now) { p.wait { (Indicator::Warning.icon()) (inline_code(&sentence)) } }
    }
}

/// The order of the steps as a drawing. Then a row for each step, and the time that it took as a bar below its name.
fn graph(run: &Run, now: Timestamp) -> Markup {
    html! {
        (render_dag(run))
        ol.steps {
            @for (number, step) in (1..).zip(&run.plan.steps) {
                @if let Some(step) = StepView::current(run, step) { (row(run, number, step, now)) }
            }
        }
    }
}

fn row(run: &Run, number: usize, view: StepView<'_>, now: Timestamp) -> Markup {
    let (step, execution, bar) = (view.step, view.execution, view.bar(now));
    let (indicator, label) = indicator::for_step(&execution.state);
    let agent = execution.intents.last().map(|intent| &intent.agent);
    html! {
        li class=(indicator.class()) {
            span.state { (indicator.label(label)) }
            span.title { (number) ". " (capitalize(&step.title)) small { " " (step.region) @if let Some(agent) = agent { ", " (agent) } } }
            span.took { @if let Some(bar) = &bar { (text::duration(bar.length)) } }
            @if let Some(bar) = &bar {
                @let (from, width) = bar.extent(elapsed(run, now), GRAPH_WIDTH, BAR_MIN);
                svg viewBox={ "0 0 " (GRAPH_WIDTH) " 4" } preserveAspectRatio="none" aria-hidden="true" {
                    rect x=(from) y="0" width=(width) height="4" {}
                }
            }
            @if let Some(reason) = view.reason() { p { (inline_code(&text::truncate(reason, REASON_MAX))) } }
        }
    }
}
