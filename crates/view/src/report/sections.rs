//! The report as a document, in two lengths that share their sections.

use mesh_core::alerts::held;
use mesh_core::plan::Direction;
use mesh_core::state::run::{Run, RunState, WorkState};

use super::figures::in_brackets;
use super::{Objective, Report, outage, summary};
use crate::document::Span::{Code, Quote, State, Strong, Time};
use crate::document::{Block, Entry, Line, section, spans};
use crate::run::{StepView, all_steps, elapsed, steps, took, way};
use crate::{mark, status, text};

/// Longest evidence of one step on a terminal and in a file. The JSON has all of it.
const READ_BACK_LEN_MAX: usize = 120;
const EVIDENCE_LEN_MAX: usize = 2_000;

impl Report {
    pub fn title(&self) -> String {
        format!("{} of {}: {}", self.run.plan.what(), self.run.plan.service, self.run.id)
    }

    /// For the operator at a terminal.
    pub fn brief(&self) -> Vec<Block> {
        let objective = in_brackets(self.protected_again());
        let standby = self.standby.map(|it| format!("Standby: {}{objective}", it.describe(self.at)));
        let lead = [summary(self)].into_iter().chain(standby).map(|text| Block::Paragraph(text.into())).collect();
        [lead, details(&self.run), self.omitted(), self.follow_up(), status::alerts(&self.open, self.at), self.audit()]
            .concat()
    }

    /// For a post-mortem, which is read later and by other people.
    pub fn full(&self) -> Vec<Block> {
        let run = &self.run;
        let mut bars: Vec<_> = all_steps(run).filter_map(|step| step.bar(self.at)).collect();
        bars.sort_by_key(|bar| bar.offset);
        let decisions = self.decisions().into_iter().map(|it| {
            let reason = (!it.reason.is_empty()).then(|| spans![": ", Quote(it.reason)]);
            spans![Time(it.at), " ", Quote(it.who), " ", it.what, reason]
        });
        let mut open: Vec<Entry> = self.open.iter().map(|item| status::alert(item, self.at)).collect();
        let lost = self.left_behind.iter().filter(|left| left.reconciled.is_none());
        open.extend(lost.map(|left| Entry::from(spans![text::left_behind(left)])));
        if open.is_empty() {
            open.push(spans!["Nothing."].into());
        }
        let record = self.head.as_ref().map(|head| {
            format!(
                ", at record {} of its audit chain. The command proves that no earlier record has changed",
                head.index
            )
        });
        [
            vec![Block::Paragraph(summary(self).into()), self.figures()],
            section("Run", facts(run)),
            vec![Block::Heading("What took how long".into()), Block::Chart { total: elapsed(run, self.at), bars }],
            section("Who decided what", decisions),
            section(format!("Still open on {}", text::minute(self.at)), open),
            self.follow_up(),
            section("Evidence of each step", all_steps(run).filter_map(evidence)),
            timeline(run),
            self.omitted(),
            self.audit(),
            vec![Block::Paragraph(spans![
                "Made on ",
                Time(self.at),
                " for mesh ",
                Quote(self.mesh.clone()),
                record,
                "."
            ])],
        ]
        .concat()
    }

    fn figures(&self) -> Block {
        let (run, mut rows) = (&self.run, Vec::new());
        let mut row = |name: &str, value, objective: Option<Objective>| {
            rows.push(vec![Strong(name.to_owned()).into(), Quote(value).into(), objective.map(Objective::span).into()]);
        };
        if let Some(outage) = outage(run) {
            let start = if outage.seen { "" } else { ", counted from the start of the run" };
            let end = if outage.shown { "" } else { "; a step that would have shown its end was left out" };
            row("Outage", outage.describe(self.until()) + start + end, self.rto());
        }
        if run.plan.kind.moves() {
            let expected = || format!("expected: {}", text::loss(&run.loss));
            row("Loss", run.measured.as_ref().map_or_else(expected, text::measured), self.rpo());
        }
        if let Some(standby) = self.standby {
            row("Standby", standby.describe(self.at), self.protected_again());
        }
        row("Run", text::duration(elapsed(run, self.at)), None);
        Block::Table { head: &["", "", "Objective"], rows, spare: 0 }
    }

    fn omitted(&self) -> Vec<Block> {
        let missing = format!("{} of the oldest attempts and lines are missing here. See ", self.left_out);
        let note = Block::Paragraph(spans![missing, Code("meshctl admin audit export".to_owned())]);
        if self.left_out > 0 { vec![note] } else { Vec::new() }
    }

    /// Warnings and lost writes.
    fn follow_up(&self) -> Vec<Block> {
        let mut blocks = section("Warnings", self.warnings().iter().map(|it| spans![Quote(text::printable(it))]));
        if let Some(left) = &self.left_behind {
            blocks.push(Block::Heading("Left behind".into()));
            blocks.extend(text::left_behind_in_full(left).lines().map(|it| Block::Paragraph(Quote(it.into()).into())));
        }
        blocks
    }

    fn audit(&self) -> Vec<Block> {
        let lines = self
            .head
            .iter()
            .flat_map(|it| [it.hash.to_string(), format!("meshctl admin audit verify --head {}", it.hash)]);
        section("Audit head", lines.map(|line| spans![Code(line)]))
    }
}

/// The part of the brief report that depends only on the run.
pub fn details(run: &Run) -> Vec<Block> {
    let what = format!("  {} of {}: {}", run.plan.what(), run.plan.service, way(&run.plan));
    let head = &["step", "region", "state", "began", "took", "provider", "calls", "agents"];
    let read_back = steps(run, Direction::Forward).filter(|it| !it.read_back().is_empty());
    let read_back = read_back.map(|it| spans![it.name(), "  ", Code(text::clip(it.read_back(), READ_BACK_LEN_MAX))]);
    [
        section(spans![Strong(run.id.to_string()), what], facts(run)),
        vec![Block::Heading("Steps".into()), Block::Table { head, rows: all_steps(run).map(row).collect(), spare: 3 }],
        section("Read back", read_back),
        timeline(run),
    ]
    .concat()
}

pub fn timeline(run: &Run) -> Vec<Block> {
    let lines = run.timeline.iter().map(|entry| {
        let step = entry.step.as_ref().map(|step| format!("{step}: "));
        let offset = text::offset(entry.at.since(run.started_at));
        spans![Time(entry.at), format!(" {offset:>10}  "), step, Quote(entry.text.clone())]
    });
    section("Timeline", lines)
}

fn facts(run: &Run) -> Vec<Entry> {
    let labelled = |label, line| Entry { label: Some(label), line, remedies: Vec::new() };
    let fact = |label, value: String| labelled(label, Quote(value).into());
    let after = took(run).map(|took| format!(" after {}", text::duration(took)));
    let mut facts = vec![labelled("state", spans![State(mark::of_run(&run.state), run.state.name().into()), after])];
    if let RunState::Held { reason, .. } = &run.state {
        let remedies = held(run, run.started_at).map(|item| item.remedies).unwrap_or_default();
        facts.push(Entry { remedies, ..fact("held because", reason.clone()) });
    }
    if let RunState::Refused { reason } = &run.state {
        facts.push(fact("refused because", reason.clone()));
    }
    let (predicted, later) = (text::loss(&run.plan.loss), text::loss(&run.loss));
    facts.push(fact("asked by", format!("{} at {}", text::person(&run.requested_by), text::time(run.started_at))));
    facts.push(fact("plan", format!("{}, generation {}", run.plan_hash.short(), run.generation())));
    facts.push(fact("predicted loss", predicted.clone()));
    facts.extend((later != predicted).then(|| fact("later estimate", later)));
    facts.extend(run.measured.iter().map(|it| fact("measured loss", text::measured(it))));
    facts.extend(run.former_targets.iter().map(|(region, why)| fact("former target", format!("{region}: {why}"))));
    facts.extend(run.overrides.iter().map(|rule| fact("set aside", format!("safety rule {rule}, by two people"))));
    facts.extend(run.unwind.iter().map(|it| fact("aborted by", format!("{}: {}", text::person(&it.by), it.reason))));
    for it in &run.approvals {
        facts.push(fact("approved", format!("{} at {}: {}", it.key, text::time(it.at), it.subject)));
    }
    facts
}

fn row(view: StepView<'_>) -> Vec<Line> {
    let outcomes = || view.work.intents.iter().filter_map(|intent| intent.outcome.as_ref());
    let mut agents: Vec<&str> = view.work.intents.iter().map(|intent| intent.agent.as_str()).collect();
    agents.dedup();
    vec![
        view.name().into(),
        view.step.region.as_str().into(),
        view.work.state.name().into(),
        view.offset().map_or_else(|| "-".to_owned(), text::offset).into(),
        view.took().map_or_else(|| "-".to_owned(), text::duration).into(),
        text::duration(outcomes().map(|outcome| outcome.provider_wait).sum()).into(),
        outcomes().map(|outcome| outcome.calls).fold(0, u32::saturating_add).to_string().into(),
        agents.join(" ").into(),
    ]
}

/// The state of a step that has started, and the provider's last response.
fn evidence(view: StepView<'_>) -> Option<Line> {
    let response = view.outcome().map(|it| if it.read_back.is_empty() { &*it.detail } else { &*it.read_back });
    let parts = [Some(view.work.state.name()), view.reason(), response.filter(|it| !it.is_empty())];
    let evidence = text::clip(&parts.into_iter().flatten().collect::<Vec<_>>().join(": "), EVIDENCE_LEN_MAX);
    let line = spans![Strong(view.name()), " ", Quote(view.step.title.clone()), ": ", Code(evidence)];
    (view.work.state != WorkState::Waiting).then_some(line)
}
