//! A run: its steps as a graph over time, what it waits for, what it needs, and how long it will still take.

use maud::{Markup, html};
use mesh_core::model::time::{Timestamp, countdown};
use mesh_core::state::run::Run;

use super::act::Rights;
use super::flow::flow;
use super::{clock, command, overview, person, run_link, sentence, service_link, words};
use crate::mark::{self, Mark};
use crate::pace::Left;
use crate::run::{Progress, RunView, StepView, elapsed, reason, took, wait_reasons};
use crate::text;

/// Width of the graph, in its own units.
const GRAPH_WIDTH: usize = 1000;
/// The minimum width of a bar, so that a step that took no time is still visible.
const BAR_MIN: usize = 6;
/// Longest reason of one step.
const REASON_MAX: usize = 400;
/// The newest lines of a timeline; `meshctl run show` has all.
const TIMELINE_MAX: usize = 300;

/// On the first page and on that of its service: what the run does now.
pub fn going(going: &RunView, now: Timestamp, rights: Rights) -> Markup {
    html! {
        section.going {
            h2 { (mark::of_run(&going.run.state).sign()) (what(&going.run)) small { " " (run_link(going.run.id.as_str())) } }
            (progress(going, now))
            (rights.run_buttons(&going.run))
            (graph(&going.run, now))
            p.more { a href={ "/runs/" (going.run.id) } { "All " (going.run.plan.steps.len()) " steps" } }
        }
    }
}

/// `/runs/RUN`.
pub fn page(seen: &RunView, now: Timestamp, rights: Rights) -> Markup {
    let run = &seen.run;
    let mark = mark::of_run(&run.state);
    html! {
        section class={ "headline " (mark.class()) } {
            h1 { (mark.sign()) (run.id) ": " (run.state.name()) }
            p {
                (what(run)) ", of " (service_link(run.plan.service.as_str())) ". Started " (clock(run.started_at, now)) " by "
                (person(&run.requested_by)) "."
                @if let Some(took) = took(run) { " Took " (text::duration(took)) "." }
            }
            @if let Some(reason) = reason(&run.state) { p { (words(reason)) } }
            (rights.run_buttons(run))
        }
        @for item in &seen.attention { (overview::need(item, now, Rights::default())) }
        section { h2 { "Steps" } (progress(seen, now)) (graph(run, now)) }
        section {
            h2 { "Data" }
            @match &run.measured {
                Some(measured) => { p { "Lost: " (text::measured(measured)) "." } },
                None => { p { "Expected loss: " (text::loss(&run.loss)) "." } },
            }
        }
        section {
            h2 { "Timeline" }
            ol.timeline {
                @for entry in run.timeline.iter().rev().take(TIMELINE_MAX) {
                    li {
                        time { (clock(entry.at, now)) } " "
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

fn what(run: &Run) -> String {
    let plan = &run.plan;
    match &plan.procedure {
        Some(procedure) => format!("Procedure {procedure} in {}", plan.to),
        None if plan.from == plan.to => format!("{} in {}", sentence(&plan.kind.to_string()), plan.to),
        None => format!("{} from {} to {}", sentence(&plan.kind.to_string()), plan.from, plan.to),
    }
}

fn progress(seen: &RunView, now: Timestamp) -> Markup {
    let run = &seen.run;
    let count = Progress::of(run);
    html! {
        p.progress {
            progress max=(count.total) value=(count.settled) {}
            " " b { (count) }
            @if run.ended_at.is_none() { ", " (countdown(now.since(run.started_at))) " so far" }
            @match &seen.left {
                Some(Left::Usually(left)) => {
                    ", " b { "about " (countdown(*left)) " left" } small { " (by earlier runs)" }
                },
                Some(Left::AtMost(limit)) => {
                    ", at most " (countdown(*limit)) " left"
                    small { " (the steps' time limits: no earlier run had all of them)" }
                },
                None => {},
            }
            @if let Some(pause) = &run.paused { ". " b { "Paused" } " by " (person(&pause.by)) }
        }
        @if run.paused.is_some() { (command("Go on", &format!("meshctl run resume {}", run.id))) }
        @for sentence in wait_reasons(run, &seen.waits, now) { p.wait { (Mark::Watch.sign()) (words(&sentence)) } }
    }
}

/// The order of the steps as a drawing. Then a row for each step, and the time that it took as a bar below its name.
fn graph(run: &Run, now: Timestamp) -> Markup {
    html! {
        (flow(run))
        ol.steps {
            @for (number, step) in (1..).zip(&run.plan.steps) {
                @if let Some(step) = StepView::current(run, step) { (row(run, number, step, now)) }
            }
        }
    }
}

fn row(run: &Run, number: usize, view: StepView<'_>, now: Timestamp) -> Markup {
    let (step, work, bar) = (view.step, view.work, view.bar(now));
    let (mark, word) = mark::of_work(&work.state);
    let agent = work.intents.last().map(|intent| &intent.agent);
    html! {
        li class=(mark.class()) {
            span.state { (mark.word(word)) }
            span.title { (number) ". " (sentence(&step.title)) small { " " (step.region) @if let Some(agent) = agent { ", " (agent) } } }
            span.took { @if let Some(bar) = &bar { (text::duration(bar.length)) } }
            @if let Some(bar) = &bar {
                @let (from, width) = bar.extent(elapsed(run, now), GRAPH_WIDTH, BAR_MIN);
                svg viewBox={ "0 0 " (GRAPH_WIDTH) " 4" } preserveAspectRatio="none" aria-hidden="true" {
                    rect x=(from) y="0" width=(width) height="4" {}
                }
            }
            @if let Some(reason) = view.reason() { p { (words(&text::clip(reason, REASON_MAX))) } }
        }
    }
}
