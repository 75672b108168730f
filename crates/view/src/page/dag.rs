//! A plan as a graph: a numbered dot for each step, to the right of the steps that it waits for.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};
use mesh_core::model::ids::StepId;
use mesh_core::plan::Step;
use mesh_core::state::run::Run;

use crate::indicator::{self, Indicator};
use crate::run::StepView;

/// A larger plan is only listed: its dots could not be read on a phone.
const STEPS_MAX: usize = 48;
/// The distances between dots, in the units of the drawing.
const COLUMN_WIDTH: usize = 36;
const ROW_HEIGHT: usize = 26;
/// A short plan is drawn as wide as this many columns, so that its dots are not huge.
const COLUMNS_MIN: usize = 10;

struct Node<'p> {
    column: usize,
    row: usize,
    /// Every step that comes before it, directly or not.
    ancestors: BTreeSet<&'p StepId>,
}

impl Node<'_> {
    const fn point(&self) -> (usize, usize) {
        (self.column * COLUMN_WIDTH + COLUMN_WIDTH / 2, self.row * ROW_HEIGHT + ROW_HEIGHT / 2)
    }
}

pub(super) fn render_dag(run: &Run) -> Markup {
    let steps = &run.plan.steps;
    if !(2..=STEPS_MAX).contains(&steps.len()) {
        return html! {};
    }
    let nodes = layout(steps);
    let columns = nodes.values().map(|node| node.column + 1).fold(COLUMNS_MIN, usize::max);
    let rows = nodes.values().map(|node| node.row + 1).fold(1, usize::max);
    html! {
        // The list of steps has the same information as text.
        svg.flow viewBox={ "0 0 " (columns * COLUMN_WIDTH) " " (rows * ROW_HEIGHT) } aria-hidden="true" {
            path d=(steps.iter().map(|step| edges_to(step, &nodes)).collect::<String>()) {}
            @for (number, step) in (1..).zip(steps) {
                @if let Some((x, y)) = nodes.get(&step.id).map(Node::point) {
                    @let execution = StepView::current(run, step).map(|step| step.execution);
                    @let (indicator, label) = execution.map_or((Indicator::Pending, "waits"), |execution| indicator::for_step(&execution.state));
                    g class=(indicator.class()) {
                        title { (step.title) ": " (label) }
                        circle cx=(x) cy=(y) r="10" {}
                        text x=(x) y=(y + 4) { (number) }
                    }
                }
            }
        }
    }
}

/// A plan lists each step after those that it waits for.
fn layout(steps: &[Step]) -> BTreeMap<&StepId, Node<'_>> {
    let mut nodes: BTreeMap<&StepId, Node<'_>> = BTreeMap::new();
    for step in steps {
        let predecessors = || step.after.iter().filter_map(|id| nodes.get(id));
        let column = predecessors().map(|node| node.column + 1).max().unwrap_or(0);
        let ancestors = predecessors().flat_map(|node| node.ancestors.iter().copied()).chain(&step.after).collect();
        let row = nodes.values().filter(|node| node.column == column).count();
        nodes.insert(&step.id, Node { column, row, ancestors });
    }
    nodes
}

/// The lines from the steps that `step` waits for, without those that other lines imply.
fn edges_to(step: &Step, nodes: &BTreeMap<&StepId, Node<'_>>) -> String {
    let Some((x, y)) = nodes.get(&step.id).map(Node::point) else { return String::new() };
    let is_implied =
        |id: &StepId| step.after.iter().filter_map(|other| nodes.get(other)).any(|node| node.ancestors.contains(id));
    let direct = step.after.iter().filter(|id| !is_implied(id)).filter_map(|id| nodes.get(id));
    let line = |(from_x, from_y): (usize, usize)| {
        let bend = x - COLUMN_WIDTH / 2;
        format!("M{from_x} {from_y}H{}C{bend} {from_y} {bend} {y} {x} {y}", x - COLUMN_WIDTH)
    };
    direct.map(Node::point).map(line).collect()
}
