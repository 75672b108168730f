//! A plan as a graph: a numbered dot for each step, to the right of the steps that it waits for.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};
use mesh_core::model::ids::StepId;
use mesh_core::plan::Step;
use mesh_core::state::run::Run;

use crate::mark::{self, Mark};
use crate::run::StepView;

/// A larger plan is only listed: its dots could not be read on a phone.
const STEPS_MAX: usize = 48;
/// The distances between dots, in the units of the drawing.
const COLUMN: usize = 36;
const ROW: usize = 26;
/// A short plan is drawn as wide as this many columns, so that its dots are not huge.
const COLUMNS_MIN: usize = 10;

struct Dot<'p> {
    column: usize,
    row: usize,
    /// Every step that comes before it, directly or not.
    before: BTreeSet<&'p StepId>,
}

impl Dot<'_> {
    const fn point(&self) -> (usize, usize) {
        (self.column * COLUMN + COLUMN / 2, self.row * ROW + ROW / 2)
    }
}

pub(super) fn flow(run: &Run) -> Markup {
    let steps = &run.plan.steps;
    if !(2..=STEPS_MAX).contains(&steps.len()) {
        return html! {};
    }
    let dots = dots(steps);
    let columns = dots.values().map(|dot| dot.column + 1).fold(COLUMNS_MIN, usize::max);
    let rows = dots.values().map(|dot| dot.row + 1).fold(1, usize::max);
    html! {
        // The list of steps says the same in words.
        svg.flow viewBox={ "0 0 " (columns * COLUMN) " " (rows * ROW) } aria-hidden="true" {
            path d=(steps.iter().map(|step| lines_to(step, &dots)).collect::<String>()) {}
            @for (number, step) in (1..).zip(steps) {
                @if let Some((x, y)) = dots.get(&step.id).map(Dot::point) {
                    @let work = StepView::current(run, step).map(|step| step.work);
                    @let (mark, word) = work.map_or((Mark::Later, "waits"), |work| mark::of_work(&work.state));
                    g class=(mark.class()) {
                        title { (step.title) ": " (word) }
                        circle cx=(x) cy=(y) r="10" {}
                        text x=(x) y=(y + 4) { (number) }
                    }
                }
            }
        }
    }
}

/// A plan lists each step after those that it waits for.
fn dots(steps: &[Step]) -> BTreeMap<&StepId, Dot<'_>> {
    let mut dots: BTreeMap<&StepId, Dot<'_>> = BTreeMap::new();
    for step in steps {
        let earlier = || step.after.iter().filter_map(|id| dots.get(id));
        let column = earlier().map(|dot| dot.column + 1).max().unwrap_or(0);
        let before = earlier().flat_map(|dot| dot.before.iter().copied()).chain(&step.after).collect();
        let row = dots.values().filter(|dot| dot.column == column).count();
        dots.insert(&step.id, Dot { column, row, before });
    }
    dots
}

/// The lines from the steps that `step` waits for, without those that other lines imply.
fn lines_to(step: &Step, dots: &BTreeMap<&StepId, Dot<'_>>) -> String {
    let Some((x, y)) = dots.get(&step.id).map(Dot::point) else { return String::new() };
    let is_implied =
        |id: &StepId| step.after.iter().filter_map(|other| dots.get(other)).any(|dot| dot.before.contains(id));
    let direct = step.after.iter().filter(|id| !is_implied(id)).filter_map(|id| dots.get(id));
    let line = |(from_x, from_y): (usize, usize)| {
        let bend = x - COLUMN / 2;
        format!("M{from_x} {from_y}H{}C{bend} {from_y} {bend} {y} {x} {y}", x - COLUMN)
    };
    direct.map(Dot::point).map(line).collect()
}
