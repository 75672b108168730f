//! The report of a run: what took how long, what was read back, what was lost, who decided.

use std::time::Duration;

use mesh_core::plan::{Action, DnsStep, PlanKind, Step};
use mesh_core::state::LeftBehind;
use mesh_core::state::run::{Intent, Run, RunState, Work, WorkState};

use crate::output::Paint;
use crate::render::progress::need_text;
use crate::render::table::Table;
use crate::render::{attention, plan, text};
use mesh_view::report::{self, AuditHead, Compliance, Report};

pub mod html;
pub mod json;
pub mod markdown;

/// Widest evidence shown; `--json` has all of it.
const READ_BACK_LEN_MAX: usize = 120;

/// The report as a terminal shows it.
pub fn whole(report: &Report, paint: Paint) -> String {
    let mut out = format!("{}\n", report::summary(report));
    if let Some((value, objective)) = standby(report) {
        let objective = if objective.is_empty() { objective } else { format!(" ({objective})") };
        out.push_str(&format!("Standby: {value}{objective}\n"));
    }
    out.push_str(&format!("\n{}", render(&report.run, paint)));
    let warnings: String = report.warnings().iter().map(|warning| format!("  {}\n", printable(warning))).collect();
    if !warnings.is_empty() {
        out.push_str(&format!("\nWarnings\n{warnings}"));
    }
    if let Some(left) = &report.left_behind {
        out.push_str(&format!("\nLeft behind\n{}", text::left_behind_in_full(left)));
    }
    if !report.open.is_empty() {
        out.push_str(&format!("\n{}", attention::section(&report.open, report.at, paint)));
    }
    if let Some(head) = &report.head {
        out.push_str(&format!("\nAudit head\n  {}\n  {}\n", head.hash, verify(head)));
    }
    out
}

/// The command that proves that nothing was changed since.
fn verify(head: &AuditHead) -> String {
    format!("meshctl audit verify --head {}", head.hash)
}

fn against(name: &str, limit: Duration, against: Compliance) -> String {
    format!("{name} {}: {}", text::duration(limit), against.name())
}

/// How long the service had no standby after its move, and the objective.
fn standby(report: &Report) -> Option<(String, String)> {
    let standby = report.standby.as_ref()?;
    let limit = report.objectives.as_ref().and_then(|it| it.protected_again);
    let objective = limit.map(|limit| against("protected-again", limit, standby.against(limit, report.at)));
    Some((standby.describe(report.at), objective.unwrap_or_default()))
}

/// Name, value, and the objective with whether it was met.
fn figures(report: &Report) -> Vec<(&'static str, String, String)> {
    let run = &report.run;
    let objectives = report.objectives.as_ref();
    let mut rows = vec![("State", run.state.name().to_owned(), String::new())];
    if let Some(outage) = report::outage(run) {
        let rto = objectives.map(|it| against("RTO", it.rto, outage.against(it.rto, report.until())));
        let unseen = if outage.seen { "" } else { ", counted from the start of the run" };
        let unshown = if outage.shown { "" } else { "; a step that would have shown its end was left out" };
        rows.push(("Outage", outage.describe(report.until()) + unseen + unshown, rto.unwrap_or_default()));
    }
    if run.plan.kind.moves() {
        let rpo = objectives.map(|it| against("RPO", it.rpo, report::loss_against(run, it.rpo)));
        let loss = run.measured.as_ref().map_or_else(|| format!("expected: {}", text::loss(&run.loss)), text::measured);
        rows.push(("Loss", loss, rpo.unwrap_or_default()));
    }
    rows.extend(standby(report).map(|(value, objective)| ("Standby", value, objective)));
    rows.push(("Run", text::duration(report.until().since(run.started_at)), String::new()));
    rows.push(("Plan", format!("{}, generation {}", run.plan_hash.short(), run.generation()), String::new()));
    rows
}

/// Each step that was begun, with its title and what the provider showed last.
fn evidence(run: &Run) -> Vec<(String, &str, String)> {
    let shown = |step: &Step| {
        let work = &run.steps.get(&step.id)?.forward;
        let outcome = work.intents.last().and_then(|intent| intent.outcome.as_ref());
        let shown = outcome.map(|it| if it.read_back.is_empty() { &it.detail } else { &it.read_back });
        let parts = std::iter::once(report::state_of(work)).chain(shown.filter(|it| !it.is_empty()).cloned());
        let parts: Vec<String> = parts.collect();
        (work.state != WorkState::Waiting).then(|| parts.join(": "))
    };
    let steps = run.plan.steps.iter();
    steps.filter_map(|step| Some((step.id.to_string(), step.title.as_str(), shown(step)?))).collect()
}

/// The label for the bar of a step that is not simply done.
fn unusual(work: &Work) -> Option<&'static str> {
    match work.state {
        WorkState::Done => None,
        WorkState::Waiting | WorkState::Open | WorkState::Backoff { .. } => Some("going on"),
        WorkState::Skipped { .. } => Some("skipped"),
        WorkState::Failed { .. } => Some("failed"),
    }
}

fn unreconciled(report: &Report) -> impl Iterator<Item = &LeftBehind> {
    report.left_behind.iter().filter(|left| left.reconciled.is_none())
}

fn left_out(report: &Report) -> Option<String> {
    (report.left_out > 0).then(|| {
        format!(
            "{} of the oldest attempts and lines are missing here: `meshctl audit export` has them.",
            report.left_out
        )
    })
}

/// Makes one line without invisible characters or characters that change the text direction.
fn printable(text: &str) -> String {
    let turns = |char: char| {
        let marks = matches!(char, '\u{61c}' | '\u{200b}'..='\u{200f}');
        marks || matches!(char, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    let spaced = text.chars().map(|char| if char.is_control() || turns(char) { ' ' } else { char });
    spaced.collect::<String>().trim().to_owned()
}

pub fn render(run: &Run, paint: Paint) -> String {
    let mut out = heading(run, paint);
    out.push_str(&steps(run, paint));
    out.push_str(&read_back(run));
    out.push('\n');
    out.push_str(&timeline(run));
    out
}

pub fn timeline(run: &Run) -> String {
    let mut out = "Timeline\n".to_owned();
    for entry in &run.timeline {
        let step = entry.step.as_ref().map(|step| format!("{step}: ")).unwrap_or_default();
        let offset = text::offset(entry.at.since(run.started_at));
        out.push_str(&format!("  {} {offset:>10}  {step}{}\n", text::time(entry.at), entry.text));
    }
    out
}

fn heading(run: &Run, paint: Paint) -> String {
    let state = match &run.state {
        RunState::Done => paint.green("done"),
        RunState::Running | RunState::Unwinding => run.state.name().to_owned(),
        RunState::Held { .. } | RunState::Compensated => paint.yellow(run.state.name()),
        RunState::Refused { .. } => paint.red("refused"),
    };
    let took = run.ended_at.map(|end| format!(" after {}", text::duration(end.since(run.started_at))));
    let mut out = format!(
        "{}  {} of {}: {}\n",
        paint.bold(run.id.as_str()),
        run.plan.what(),
        run.plan.service,
        plan::way(&run.plan)
    );
    out.push_str(&format!("  state           {state}{}\n", took.unwrap_or_default()));
    if let RunState::Held { reason, need } = &run.state {
        out.push_str(&format!("  held because    {reason}\n{}\n", need_text(run, need)));
    }
    if let RunState::Refused { reason } = &run.state {
        out.push_str(&format!("  refused because {reason}\n"));
    }
    out.push_str(&format!("  asked by        {} at {}\n", text::person(&run.requested_by), text::time(run.started_at)));
    out.push_str(&format!("  plan            {}, generation {}\n", run.plan_hash.short(), run.generation()));
    out.push_str(&format!("  predicted loss  {}\n", text::loss(&run.plan.loss)));
    if text::loss(&run.loss) != text::loss(&run.plan.loss) {
        out.push_str(&format!("  later estimate  {}\n", text::loss(&run.loss)));
    }
    if let Some(measured) = &run.measured {
        out.push_str(&format!("  measured loss   {}\n", text::measured(measured)));
    }
    for (region, reason) in &run.former_targets {
        out.push_str(&format!("  former target   {region}: {reason}\n"));
    }
    for rule in &run.overrides {
        out.push_str(&format!("  set aside       safety rule {rule}, by two people\n"));
    }
    if let Some(unwind) = &run.unwind {
        out.push_str(&format!("  aborted by      {}: {}\n", text::person(&unwind.by), unwind.reason));
    }
    for approval in &run.approvals {
        out.push_str(&format!(
            "  approved        {} at {}: {}\n",
            approval.key,
            text::time(approval.at),
            approval.subject
        ));
    }
    out
}

fn steps(run: &Run, paint: Paint) -> String {
    let mut table = Table::new(&["step", "region", "state", "began", "took", "provider", "calls", "agents"]).spare(3);
    for step in &run.plan.steps {
        let Some(done) = run.steps.get(&step.id) else { continue };
        table.row(row(run, step.id.as_str(), step.region.as_str(), &done.forward));
        if let Some(undo) = &done.undo {
            table.row(row(run, &format!("undo {}", step.id), step.region.as_str(), undo));
        }
    }
    format!("\nSteps\n{}", table.render("  ", paint.width))
}

fn row(run: &Run, name: &str, region: &str, work: &Work) -> Vec<String> {
    let outcomes = || work.intents.iter().filter_map(|intent| intent.outcome.as_ref());
    let began = work.started_at.map(|at| text::offset(at.since(run.started_at)));
    let took = work.ended_at.zip(work.started_at).map(|(end, start)| text::duration(end.since(start)));
    let mut agents: Vec<&str> = work.intents.iter().map(|intent| intent.agent.as_str()).collect();
    agents.dedup();
    let calls: u32 = outcomes().map(|outcome| outcome.calls).fold(0, u32::saturating_add);
    vec![
        name.to_owned(),
        region.to_owned(),
        work.state.name().to_owned(),
        began.unwrap_or_else(|| "-".to_owned()),
        took.unwrap_or_else(|| "-".to_owned()),
        text::duration(outcomes().map(|outcome| outcome.provider_wait).sum()),
        calls.to_string(),
        agents.join(" "),
    ]
}

fn read_back(run: &Run) -> String {
    let of = |work: &Work| -> Option<String> {
        let outcome = work.intents.last().and_then(|intent: &Intent| intent.outcome.as_ref())?;
        (!outcome.read_back.is_empty()).then(|| text::clip(&outcome.read_back, READ_BACK_LEN_MAX))
    };
    let lines: Vec<String> = run
        .plan
        .steps
        .iter()
        .filter_map(|step| Some(format!("  {}  {}\n", step.id, of(&run.steps.get(&step.id)?.forward)?)))
        .collect();
    if lines.is_empty() { String::new() } else { format!("\nRead back\n{}", lines.concat()) }
}

/// For each name of a shift: how many answers of the zone's name servers led to each target.
fn answered(run: &Run) -> Vec<String> {
    let of = |step: &Step| {
        let Action::Dns(DnsStep::Route53Replace { record, .. }) = &step.action else { return None };
        let outcome = run.steps.get(&step.id)?.forward.intents.last()?.outcome.as_ref()?;
        let read_back: serde_json::Value = serde_json::from_str(&outcome.read_back).ok()?;
        let counts: Vec<(&String, u64)> = read_back
            .get("answered")?
            .as_object()?
            .iter()
            .filter_map(|(id, count)| Some((id, count.as_u64()?)))
            .collect();
        let all: u64 = counts.iter().map(|(_, count)| count).sum();
        let parts: Vec<String> = counts.iter().map(|(id, count)| format!("{id} {count}")).collect();
        let none = counts.iter().filter(|(_, count)| *count == 0 && all > 0);
        let none = none.map(|(id, _)| format!(". Route 53 sees {id} unhealthy, or its weight is very small"));
        Some(format!("\n  {record}: of {all} answers, {}{}", parts.join(", "), none.collect::<String>()))
    };
    if run.plan.kind == PlanKind::Shift { run.plan.steps.iter().filter_map(of).collect() } else { Vec::new() }
}

/// After a move that promoted a database, the region that was left cannot take over until it follows the new writer.
fn offer_to_protect(run: &Run) -> Option<String> {
    let moved = run.plan.kind.moves() && (run.state == RunState::Done || run.has_moved());
    let promoted = run.plan.steps.iter().any(|step| step.action.is_promotion());
    let (service, left) = (&run.plan.service, &run.plan.from);
    (moved && promoted).then(|| {
        format!("\n  next: `meshctl protect {service}` makes {left} a standby again, once it is reachable and closed")
    })
}

/// One line, where the whole report is, and what is left to do.
pub fn summary(run: &Run) -> String {
    let took = run.ended_at.map(|end| format!(" in {}", text::duration(end.since(run.started_at)))).unwrap_or_default();
    let (state, clients) = match run.has_moved() {
        true => ("moved", format!("\n  clients are still on their way: `meshctl watch {}` shows them", run.id)),
        false => (run.state.name(), String::new()),
    };
    format!(
        "{}: {} {} {state}{took}   (meshctl report {}){}{clients}{}",
        run.plan.service,
        run.plan.what(),
        plan::way(&run.plan),
        run.id,
        answered(run).concat(),
        offer_to_protect(run).unwrap_or_default()
    )
}
