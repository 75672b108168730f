//! The answer of `simulate`: for a person, and as JSON.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::diagnostics::preset;
use mesh_core::model::time::duration_millis;
use mesh_core::plan::clients::{RecoveryTime, forecast};
use mesh_sim::scenario::{Distribution, Scenario, SimulationInput, Summary, TrialResult};
use serde_json::{Value, json};

use super::table::Table;
use super::text;
use crate::doctor::as_json;
use crate::output::TextStyle;

const BARS: usize = 12;
const BAR_WIDTH: usize = 44;
/// Second faults that a person is shown; JSON has all.
const SECOND_FAULTS_MAX: usize = 14;
const TEXT_MAX: usize = 220;

pub struct SimulationReport<'a> {
    pub input: &'a SimulationInput,
    pub scenario: &'a Scenario,
    pub seed: u64,
    pub summary: &'a Summary,
    pub second_faults: Option<&'a SecondFaultSummary>,
}

/// Runs with a second fault, by what it was.
pub struct SecondFaultSummary {
    /// The latest time of the second fault after the first, in microseconds.
    pub within: u64,
    pub all: Summary,
    pub by_fault: BTreeMap<String, Summary>,
}

impl SecondFaultSummary {
    pub fn from_runs(within: u64, results: &[TrialResult]) -> Self {
        let mut by_fault: BTreeMap<&str, Vec<&TrialResult>> = BTreeMap::new();
        for run in results {
            if let Some((name, _)) = &run.second_fault {
                by_fault.entry(name).or_default().push(run);
            }
        }
        let by_fault = by_fault.into_iter().map(|(name, runs)| (name.to_owned(), Summary::from_runs(runs.into_iter())));
        Self { within, all: Summary::from_runs(results.iter()), by_fault: by_fault.collect() }
    }
}

impl SimulationReport<'_> {
    /// docs/guides/simulation.md has the shape.
    pub fn json(&self) -> Value {
        let objectives = &self.input.manifest.objectives;
        let assumptions = self.input.assumptions.all();
        let assumptions: BTreeMap<&str, String> =
            assumptions.into_iter().map(|(name, value, _)| (name, value)).collect();
        json!({
            "service": self.input.service(),
            "scenario": self.scenario.name,
            "what": self.scenario.description,
            "seed": self.seed,
            "automatic": self.input.manifest.policy.automatic,
            "objectives": { "rto_ms": duration_millis(objectives.rto), "rpo_ms": duration_millis(objectives.rpo) },
            "alone": self.summary.json(),
            "histogram_back": bars(&self.summary.recovery).iter().map(|bar| json!({
                "from_ms": bar.from / 1_000, "to_ms": bar.to.map(|to| to / 1_000), "runs": bar.runs,
            })).collect::<Vec<_>>(),
            "second": self.second_faults.map(|second_faults| json!({
                "within_ms": second_faults.within / 1_000,
                "all": second_faults.all.json(),
                "by": second_faults.by_fault.iter().map(|(name, summary)| (name.clone(), summary.json())).collect::<BTreeMap<_, _>>(),
            })),
            "clients": forecast(&self.input.manifest).iter().map(|client| json!({
                "client": client.client, "planned_ms": millis(client.planned), "lost_ms": millis(client.region_loss), "setting": client.setting,
            })).collect::<Vec<_>>(),
            "advice": preset::advice(&self.input.manifest).iter().map(as_json).collect::<Vec<_>>(),
            "assumed": assumptions,
            "not_simulated": self.input.not_simulated,
        })
    }
}

pub fn scenarios(all: &[Scenario], style: TextStyle) -> String {
    let mut table = Table::new(&["scenario", "what happens"]);
    all.iter().for_each(|scenario| table.row(vec![scenario.name.clone(), scenario.description.clone()]));
    let mut second = Table::new(&["only with --second", "what happens"]);
    let kinds = mesh_sim::scenario::second_fault::KINDS;
    kinds.iter().for_each(|(name, description)| second.row(vec![(*name).to_owned(), (*description).to_owned()]));
    format!("{}\n{}", table.render("", style.width), second.render("", style.width))
}

pub fn render(report: &SimulationReport<'_>, style: TextStyle) -> String {
    let SimulationReport { input, scenario, summary, .. } = report;
    let mut out = format!(
        "{}: {} ({})\n{} runs from seed {}, `automatic: {}`\n\n",
        input.service(),
        style.bold(&scenario.name),
        scenario.description,
        summary.runs,
        report.seed,
        input.manifest.policy.automatic.name()
    );
    out.push_str(&outcome(report, style));
    out.push_str(&times(summary, style));
    out.push_str(&histogram(&summary.recovery, style));
    out.push_str(&losses(report, style));
    out.push_str(&blockers(summary, style));
    out.push_str(&steps(summary, style));
    if let Some(second_faults) = report.second_faults {
        out.push_str(&second_fault_table(second_faults, style));
    }
    out.push_str(&clients(input, style));
    out.push_str(&advice(input));
    out.push_str(&assumptions(input));
    out
}

/// Advice on the cost of a failover that begins within seconds.
fn advice(input: &SimulationInput) -> String {
    let diagnostics = preset::advice(&input.manifest);
    let lines = diagnostics.iter().map(|diagnostic| match diagnostic.remediation.as_str() {
        "" => format!("  {}\n", diagnostic.text),
        remediation => format!("  {}\n      → {remediation}\n", diagnostic.text),
    });
    let lines: String = lines.collect();
    if lines.is_empty() { lines } else { format!("\nA failover within seconds\n{lines}") }
}

/// `None` if clients do not follow until their connections end or they are restarted.
fn millis(recovery: RecoveryTime) -> Option<u64> {
    match recovery {
        RecoveryTime::Within(time) => Some(duration_millis(time)),
        RecoveryTime::Never => None,
    }
}

/// When clients follow, which no run of the simulation shows.
fn clients(input: &SimulationInput, style: TextStyle) -> String {
    let mut table = Table::new(&["client", "after a planned move", "when the region is lost", "mitigation"]);
    for client in forecast(&input.manifest) {
        let planned = client.planned.describe("stays until its connections end");
        let lost = client.region_loss.describe("fails until it is started again");
        table.row(vec![client.client.to_owned(), planned, lost, client.setting.to_owned()]);
    }
    if table.is_empty() {
        String::new()
    } else {
        format!("\nClients, on top of that\n{}", table.render("  ", style.width))
    }
}

// How it ended.

fn outcome(report: &SimulationReport<'_>, style: TextStyle) -> String {
    let summary = report.summary;
    let to = summary.to.keys().cloned().collect::<Vec<_>>().join(", ");
    let mut out = String::new();
    let mut line = |runs: usize, text: &str| {
        if runs > 0 {
            out.push_str(&format!("{:>6}  {text}\n", percent(runs, summary.runs)));
        }
    };
    line(summary.done, &style.green(&format!("it moves to {to}, and every step is done")));
    line(summary.blocked, &style.yellow("a run starts, and is blocked until an operator acts"));
    line(summary.prevented, &style.yellow("the region counts as down, but a rule blocks the failover"));
    line(summary.no_action, "the mesh detects no reason to act");
    line(summary.no_leader, &style.red("no quorum is left: nothing can be decided"));
    line(summary.unfinished, &style.red("it had not ended after an hour and a half"));
    for (rule, tally) in &summary.violations {
        let runs = percent(tally.runs, summary.runs);
        out.push_str(&format!(
            "{runs:>6}  {} {rule} {}\n",
            style.red("BROKEN:"),
            text::truncate(&tally.text, TEXT_MAX)
        ));
    }
    let rto = report.input.manifest.objectives.rto;
    let met = summary.recovery.times().iter().filter(|recovery| Duration::from_micros(**recovery) <= rto).count();
    if summary.recovery.count() > 0 {
        let met = percent(met, summary.runs);
        out.push_str(&format!("{met:>6}  it recovers within the objective (`rto: {}`)\n", text::duration(rto)));
    }
    out
}

fn percent(runs: usize, total: usize) -> String {
    match runs * 1_000 / total.max(1) {
        1_000 => "100 %".to_owned(),
        0 if runs > 0 => "<0.1 %".to_owned(),
        tenths => format!("{}.{} %", tenths / 10, tenths % 10),
    }
}

// How long it took.

fn times(summary: &Summary, style: TextStyle) -> String {
    let mut table = Table::new(&["time since the fault", "runs", "p50", "p95", "p99", "longest"]);
    let rows = [
        ("outage detected", &summary.detected),
        ("decided", &summary.decided),
        ("the old region is fenced", &summary.granted),
        ("first write in the new one", &summary.first_write),
        ("traffic moved", &summary.traffic_moved),
        ("recovered: all of these", &summary.recovery),
        ("  with the leader elsewhere", &summary.recovery_leader_elsewhere),
        ("  with the leader lost too", &summary.recovery_leader_lost),
        ("every step done", &summary.ended),
    ];
    rows.iter()
        .filter(|(_, distribution)| distribution.count() > 0)
        .for_each(|(name, distribution)| table.row(row(name, distribution)));
    if table.is_empty() { String::new() } else { format!("\n{}", table.render("", style.width)) }
}

fn row(name: &str, distribution: &Distribution) -> Vec<String> {
    let at = |time: Option<u64>| time.map_or_else(|| "-".to_owned(), time_text);
    let cells =
        [distribution.percentile(50), distribution.percentile(95), distribution.percentile(99), distribution.longest()]
            .map(at);
    [name.to_owned(), distribution.count().to_string()].into_iter().chain(cells).collect()
}

fn time_text(micros: u64) -> String {
    text::duration(Duration::from_micros(micros))
}

struct Bar {
    from: u64,
    /// `None` for the last bar, which holds all longer times.
    to: Option<u64>,
    runs: usize,
}

/// Histogram bars up to the 99th percentile, and one bar for the rest.
fn bars(distribution: &Distribution) -> Vec<Bar> {
    let (Some(first), Some(last), Some(max)) =
        (distribution.times().first(), distribution.percentile(99), distribution.longest())
    else {
        return Vec::new();
    };
    let width = round_up((last - first).max(1) / BARS as u64 + 1);
    let start = first / width * width;
    let mut bars: Vec<Bar> = Vec::new();
    let mut from = start;
    while from <= last {
        let to = from + width;
        let runs = distribution.times().iter().filter(|time| (from..to).contains(*time)).count();
        bars.push(Bar { from, to: Some(to), runs });
        from = to;
    }
    let runs = distribution.times().iter().filter(|time| **time >= from).count();
    if max >= from {
        bars.push(Bar { from, to: None, runs });
    }
    bars
}

/// Rounds up to a readable width: 1, 2 or 5 times a power of ten milliseconds.
fn round_up(micros: u64) -> u64 {
    let mut unit = 1_000;
    loop {
        for factor in [1, 2, 5] {
            if unit * factor >= micros {
                return unit * factor;
            }
        }
        unit *= 10;
    }
}

fn histogram(distribution: &Distribution, style: TextStyle) -> String {
    let bars = bars(distribution);
    let max = bars.iter().map(|bar| bar.runs).max().unwrap_or_default();
    if max == 0 {
        return String::new();
    }
    let mut out = "\nRecovery time\n".to_owned();
    for bar in &bars {
        let label = match bar.to {
            Some(_) => time_text(bar.from),
            None => format!("> {}", time_text(bar.from)),
        };
        let filled = (bar.runs * BAR_WIDTH).div_ceil(max);
        out.push_str(&format!("{label:>13} {} {}\n", style.green(&"█".repeat(filled)), bar.runs));
    }
    out
}

// Losses.

fn losses(report: &SimulationReport<'_>, style: TextStyle) -> String {
    let summary = report.summary;
    if summary.lost.count() == 0 && summary.expected_loss.count() == 0 {
        return String::new();
    }
    let mut table = Table::new(&["lost, as time", "runs", "p50", "p95", "p99", "most"]);
    if summary.lost.count() > 0 {
        table.row(row("accepted there, missing here", &summary.lost));
    }
    if summary.expected_loss.count() > 0 {
        table.row(row("what the mesh expects to lose", &summary.expected_loss));
    }
    let rpo = report.input.manifest.objectives.rpo;
    let exceeded = summary.lost.times().iter().filter(|lost| Duration::from_micros(**lost) > rpo).count();
    let exceeded = match exceeded {
        0 => format!("`rpo: {}` is met in all of them", text::duration(rpo)),
        exceeded => style.yellow(&format!(
            "`rpo: {}` is exceeded in {exceeded} of {}",
            text::duration(rpo),
            summary.lost.count()
        )),
    };
    let exceeded = if summary.lost.count() > 0 { format!("{exceeded}\n") } else { String::new() };
    format!("\n{}{exceeded}", table.render("", style.width))
}

fn blockers(summary: &Summary, style: TextStyle) -> String {
    let mut out = String::new();
    if !summary.rules.is_empty() {
        out.push_str("\nRules that blocked the failover\n");
        for (rule, tally) in &summary.rules {
            let runs = percent(tally.runs, summary.runs);
            out.push_str(&format!("{runs:>6}  {}  {}\n", style.bold(rule), text::truncate(&tally.text, TEXT_MAX)));
        }
    }
    if !summary.blocked_on.is_empty() {
        out.push_str("\nBlocked runs wait for\n");
        for (step, tally) in &summary.blocked_on {
            let runs = percent(tally.runs, summary.runs);
            out.push_str(&format!("{runs:>6}  {}  {}\n", style.bold(step), text::truncate(&tally.text, TEXT_MAX)));
        }
    }
    out
}

fn steps(summary: &Summary, style: TextStyle) -> String {
    if summary.steps.is_empty() {
        return String::new();
    }
    let mut table = Table::new(&["step", "runs", "begins p50", "takes p50", "p95", "p99"]);
    for (name, started_at, took) in &summary.steps {
        let at = |time: Option<u64>| time.map_or_else(|| "-".to_owned(), time_text);
        let start = started_at
            .percentile(50)
            .map_or_else(|| "-".to_owned(), |started_at| format!("+{}", time_text(started_at)));
        let mut cells = vec![name.clone(), took.count().to_string(), start];
        cells.extend([took.percentile(50), took.percentile(95), took.percentile(99)].map(at));
        table.row(cells);
    }
    format!("\n{}", table.render("", style.width))
}

// A second fault.

fn second_fault_table(second_faults: &SecondFaultSummary, style: TextStyle) -> String {
    let mut table =
        Table::new(&["second", "runs", "moved", "recovery p50", "p95", "blocked", "not started", "no quorum"]);
    let mut worst: Vec<(&String, &Summary)> = second_faults.by_fault.iter().collect();
    worst.sort_by_key(|(name, summary)| {
        (summary.done * 1_000 / summary.runs.max(1), std::cmp::Reverse(summary.recovery.percentile(95)), *name)
    });
    for (name, summary) in worst.iter().take(SECOND_FAULTS_MAX) {
        table.row(second_fault_row(name, summary));
    }
    let omitted = worst.len().saturating_sub(SECOND_FAULTS_MAX);
    table.row(second_fault_row("all", &second_faults.all));
    let more = if omitted > 0 {
        format!("{omitted} others have the same or a better result: --json\n")
    } else {
        String::new()
    };
    let violations: String = second_faults
        .all
        .violations
        .iter()
        .map(|(rule, tally)| {
            format!(
                "{} {rule} in {} runs: {}\n",
                style.red("BROKEN:"),
                tally.runs,
                text::truncate(&tally.text, TEXT_MAX)
            )
        })
        .collect();
    let within = time_text(second_faults.within);
    format!("\nWith a second, permanent fault within {within}\n{}{more}{violations}", table.render("", style.width))
}

fn second_fault_row(name: &str, summary: &Summary) -> Vec<String> {
    let at = |percent| summary.recovery.percentile(percent).map_or_else(|| "-".to_owned(), time_text);
    let blocked = summary.blocked + summary.unfinished;
    vec![
        name.to_owned(),
        summary.runs.to_string(),
        percent(summary.done, summary.runs),
        at(50),
        at(95),
        blocked.to_string(),
        (summary.prevented + summary.no_action).to_string(),
        summary.no_leader.to_string(),
    ]
}

// Assumptions.

fn assumptions(input: &SimulationInput) -> String {
    let mut out = "\nAssumed (`--assume NAME=VALUE`): ".to_owned();
    let assumptions = input.assumptions.all();
    let assumptions: Vec<String> = assumptions.into_iter().map(|(name, value, _)| format!("{name} {value}")).collect();
    out.push_str(&assumptions.join(", "));
    out.push_str(
        "\nAlso assumed: enabled, not frozen, not in cooldown; any time of the week; two agents in each region; ",
    );
    let regions: Vec<&str> = input.regions.iter().map(|region| region.as_str()).collect();
    out.push_str(&format!("one coordinator in each of {}\n", regions.join(", ")));
    for omission in &input.not_simulated {
        out.push_str(&format!("not simulated: {omission}\n"));
    }
    out
}
