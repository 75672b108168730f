//! The report as a document, in two lengths that share their sections.

use mesh_core::alerts::blocked_run;
use mesh_core::plan::Direction;
use mesh_core::state::run::{ExecutionState, Run, RunState};

use super::objectives::in_brackets;
use super::{Objective, RunReport, outage, summary};
use crate::document::Span::{Code, Quote, State, Strong, Time};
use crate::document::{Block, Line, ListItem, section, spans};
use crate::run::{StepView, all_steps, duration, elapsed, route, steps};
use crate::{indicator, status, text};

/// Longest evidence of one step on a terminal and in a file. The JSON has all of it.
const READ_BACK_LEN_MAX: usize = 120;
const EVIDENCE_LEN_MAX: usize = 2_000;

impl RunReport {
    pub fn title(&self) -> String {
        format!("{} of {}: {}", self.run.plan.label(), self.run.plan.service, self.run.id)
    }

    /// For the operator at a terminal.
    pub fn brief(&self) -> Vec<Block> {
        let objective = in_brackets(self.max_time_without_standby());
        let standby = self.standby.map(|gap| format!("Standby: {}{objective}", gap.describe(self.at)));
        let lead = [summary(self)].into_iter().chain(standby).map(|text| Block::Paragraph(text.into())).collect();
        [
            lead,
            details(&self.run),
            self.omission_note(),
            self.follow_up(),
            status::alerts(&self.open_alerts, self.at),
            self.audit(),
        ]
        .concat()
    }

    /// For a post-mortem, which is read later and by other people.
    pub fn full(&self) -> Vec<Block> {
        let run = &self.run;
        let mut bars: Vec<_> = all_steps(run).filter_map(|step| step.bar(self.at)).collect();
        bars.sort_by_key(|bar| bar.offset);
        let decisions = self.decisions().into_iter().map(|decision| {
            let reason = (!decision.reason.is_empty()).then(|| spans![": ", Quote(decision.reason)]);
            spans![Time(decision.at), " ", Quote(decision.actor), " ", decision.action, reason]
        });
        let mut open: Vec<ListItem> =
            self.open_alerts.iter().map(|condition| status::alert(condition, self.at)).collect();
        let lost = self.lost_writes.iter().filter(|writes| writes.resolution.is_none());
        open.extend(lost.map(|writes| ListItem::from(spans![text::lost_writes(writes)])));
        if open.is_empty() {
            open.push(spans!["Nothing."].into());
        }
        let record = self.audit_head.as_ref().map(|head| {
            format!(
                ", at record {} of its audit chain. The command proves that no earlier record has changed",
                head.index
            )
        });
        [
            vec![Block::Paragraph(summary(self).into()), self.objectives_table()],
            section("Run", fields(run)),
            vec![Block::Heading("Step durations".into()), Block::Chart { total: elapsed(run, self.at), bars }],
            section("Decisions", decisions),
            section(format!("Still open on {}", text::minute(self.at)), open),
            self.follow_up(),
            section("Evidence of each step", all_steps(run).filter_map(evidence)),
            timeline(run),
            self.omission_note(),
            self.audit(),
            vec![Block::Paragraph(spans![
                "Generated on ",
                Time(self.at),
                " for mesh ",
                Quote(self.mesh.clone()),
                record,
                "."
            ])],
        ]
        .concat()
    }

    fn objectives_table(&self) -> Block {
        let (run, mut rows) = (&self.run, Vec::new());
        let mut row = |name: &str, value, objective: Option<Objective>| {
            rows.push(vec![Strong(name.to_owned()).into(), Quote(value).into(), objective.map(Objective::span).into()]);
        };
        if let Some(outage) = outage(run) {
            let start = if outage.start_observed { "" } else { ", counted from the start of the run" };
            let end = if outage.end_verified { "" } else { "; a step that would have shown its end was skipped" };
            row("Outage", outage.describe(self.end_time()) + start + end, self.rto());
        }
        if run.plan.kind.moves() {
            let expected = || format!("expected: {}", text::loss(&run.loss));
            row("Loss", run.measured_loss.as_ref().map_or_else(expected, text::measured_loss), self.rpo());
        }
        if let Some(standby) = self.standby {
            row("Standby", standby.describe(self.at), self.max_time_without_standby());
        }
        row("Run", text::duration(elapsed(run, self.at)), None);
        Block::Table { header: &["", "", "Objective"], rows, optional_columns: 0 }
    }

    fn omission_note(&self) -> Vec<Block> {
        let missing = format!("{} of the oldest attempts and lines are missing here. See ", self.omitted);
        let note = Block::Paragraph(spans![missing, Code("meshctl admin audit export".to_owned())]);
        if self.omitted > 0 { vec![note] } else { Vec::new() }
    }

    /// Warnings and lost writes.
    fn follow_up(&self) -> Vec<Block> {
        let mut blocks =
            section("Warnings", self.warnings().iter().map(|warning| spans![Quote(text::printable(warning))]));
        if let Some(writes) = &self.lost_writes {
            blocks.push(Block::Heading("Lost writes".into()));
            blocks.extend(
                text::lost_writes_details(writes).lines().map(|line| Block::Paragraph(Quote(line.into()).into())),
            );
        }
        blocks
    }

    fn audit(&self) -> Vec<Block> {
        let lines = self
            .audit_head
            .iter()
            .flat_map(|entry| [entry.hash.to_string(), format!("meshctl admin audit verify --head {}", entry.hash)]);
        section("Audit head", lines.map(|line| spans![Code(line)]))
    }
}

/// The part of the brief report that depends only on the run.
pub fn details(run: &Run) -> Vec<Block> {
    let description = format!("  {} of {}: {}", run.plan.label(), run.plan.service, route(&run.plan));
    let header = &["step", "region", "state", "began", "took", "provider", "calls", "agents"];
    let read_back = steps(run, Direction::Forward).filter(|view| !view.read_back().is_empty());
    let read_back =
        read_back.map(|view| spans![view.name(), "  ", Code(text::truncate(view.read_back(), READ_BACK_LEN_MAX))]);
    [
        section(spans![Strong(run.id.to_string()), description], fields(run)),
        vec![
            Block::Heading("Steps".into()),
            Block::Table { header, rows: all_steps(run).map(row).collect(), optional_columns: 3 },
        ],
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

fn fields(run: &Run) -> Vec<ListItem> {
    let labelled = |label, line| ListItem { label: Some(label), line, remediations: Vec::new() };
    let field = |label, value: String| labelled(label, Quote(value).into());
    let after = duration(run).map(|took| format!(" after {}", text::duration(took)));
    let mut fields =
        vec![labelled("state", spans![State(indicator::for_run(&run.state), run.state.name().into()), after])];
    if let RunState::Blocked { reason, .. } = &run.state {
        let remediations = blocked_run(run, run.started_at).map(|condition| condition.remediations).unwrap_or_default();
        fields.push(ListItem { remediations, ..field("blocked because", reason.clone()) });
    }
    if let RunState::Refused { reason } = &run.state {
        fields.push(field("refused because", reason.clone()));
    }
    let (predicted, later) = (text::loss(&run.plan.loss), text::loss(&run.loss));
    fields
        .push(field("requested by", format!("{} at {}", text::person(&run.requested_by), text::time(run.started_at))));
    fields.push(field("plan", format!("{}, generation {}", run.plan_hash.short(), run.generation())));
    fields.push(field("predicted loss", predicted.clone()));
    fields.extend((later != predicted).then(|| field("later estimate", later)));
    fields.extend(run.measured_loss.iter().map(|entry| field("measured loss", text::measured_loss(entry))));
    fields
        .extend(run.former_targets.iter().map(|(region, cause)| field("former target", format!("{region}: {cause}"))));
    fields.extend(run.overrides.iter().map(|rule| field("overridden", format!("safety rule {rule}, by two people"))));
    fields.extend(
        run.rollback.iter().map(|entry| field("aborted by", format!("{}: {}", text::person(&entry.by), entry.reason))),
    );
    for entry in &run.approvals {
        fields.push(field("approved", format!("{} at {}: {}", entry.key, text::time(entry.at), entry.subject)));
    }
    fields
}

fn row(view: StepView<'_>) -> Vec<Line> {
    let outcomes = || view.execution.intents.iter().filter_map(|intent| intent.outcome.as_ref());
    let mut agents: Vec<&str> = view.execution.intents.iter().map(|intent| intent.agent.as_str()).collect();
    agents.dedup();
    vec![
        view.name().into(),
        view.step.region.as_str().into(),
        view.execution.state.name().into(),
        view.offset().map_or_else(|| "-".to_owned(), text::offset).into(),
        view.duration().map_or_else(|| "-".to_owned(), text::duration).into(),
        text::duration(outcomes().map(|outcome| outcome.provider_wait).sum()).into(),
        outcomes().map(|outcome| outcome.calls).fold(0, u32::saturating_add).to_string().into(),
        agents.join(" ").into(),
    ]
}

/// The state of a step that has started, and the provider's last response.
fn evidence(view: StepView<'_>) -> Option<Line> {
    let response =
        view.outcome().map(|outcome| if outcome.read_back.is_empty() { &*outcome.detail } else { &*outcome.read_back });
    let parts = [Some(view.execution.state.name()), view.reason(), response.filter(|outcome| !outcome.is_empty())];
    let evidence = text::truncate(&parts.into_iter().flatten().collect::<Vec<_>>().join(": "), EVIDENCE_LEN_MAX);
    let line = spans![Strong(view.name()), " ", Quote(view.step.title.clone()), ": ", Code(evidence)];
    (view.execution.state != ExecutionState::Waiting).then_some(line)
}
