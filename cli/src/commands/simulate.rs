//! `simulate`: what would happen, from the manifest and the decision code alone.

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mesh_core::manifest::Manifest;
use mesh_sim::scenario::second_fault::{KINDS, SecondFault};
use mesh_sim::scenario::{Assumptions, Batch, Scenario, SimulationInput, Summary, TrialResult, catalog, play_all};
use serde_json::json;

use super::{Context, manifest};
use crate::args::simulate::ScenarioArgs;
use crate::exit::Exit;
use crate::failure::{CommandResult, Failure};
use crate::render::simulate::{SecondFaultSummary, SimulationReport, render};

/// A file of a few lines.
const ASSUMPTIONS_BYTES_MAX: u64 = 64 * 1024;
/// By default, one in this many runs is also simulated with a second fault.
const SECOND_FAULT_RATIO: u64 = 10;
/// The window for a second fault if no simulated run moved or detected anything.
const SECOND_FAULT_WINDOW: Duration = Duration::from_secs(60);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

pub fn simulate(context: &Context, args: &ScenarioArgs) -> CommandResult {
    let assumptions = load_assumptions(args)?;
    if args.print_assumptions {
        context.output.data(&to_toml(&assumptions));
        return Ok(Exit::Ok);
    }
    let (manifest, _) = manifest::load(args.manifest.path())?;
    let input = build_input(manifest, args, assumptions)?;
    if args.list_scenarios {
        return list(context, &input);
    }
    let scenario = find_scenario(&input, args.scenario.as_deref().unwrap_or_default())?;
    let second_fault = select_second_faults(&input, args, &scenario)?;
    let results = run_batch(args, &input, &scenario, None, args.runs, &format!("{} runs", args.runs));
    let summary = Summary::from_runs(results.iter());
    let second_faults =
        second_fault.map(|candidates| run_with_second_fault(args, &input, &scenario, &summary, candidates));
    let report = SimulationReport {
        input: &input,
        scenario: &scenario,
        seed: args.seed,
        summary: &summary,
        second_faults: second_faults.as_ref(),
    };
    context.output.emit(&report.json(), || render(&report, context.output.style))?;
    Ok(Exit::Ok)
}

fn build_input(
    manifest: Manifest,
    args: &ScenarioArgs,
    assumptions: Assumptions,
) -> Result<Arc<SimulationInput>, Failure> {
    let input = SimulationInput::new(manifest, args.automatic.map(Into::into), assumptions);
    Ok(Arc::new(input.map_err(|error| Failure::refused(format!("it cannot be simulated: {}", error.0)))?))
}

fn find_scenario(input: &SimulationInput, name: &str) -> Result<Scenario, Failure> {
    Scenario::find(input, name).map_err(|suggestions| {
        Failure::usage(format!(
            "there is no scenario {name:?} for {}; similar names: {}",
            input.service(),
            suggestions.join(", ")
        ))
        .hint("`meshctl simulate scenario -f FILE --list-scenarios` shows all")
    })
}

fn list(context: &Context, input: &SimulationInput) -> CommandResult {
    let all = Scenario::all(input);
    let single = KINDS.iter().map(|(name, description)| json!({ "name": name, "what": description }));
    let value = json!({
        "service": input.service(),
        "scenarios": all.iter().map(|scenario| json!({ "name": scenario.name, "what": scenario.description })).collect::<Vec<_>>(),
        "second_only": single.collect::<Vec<_>>(),
    });
    context.output.emit(&value, || crate::render::simulate::scenarios(&all, context.output.style))?;
    Ok(Exit::Ok)
}

// Assumptions.

fn load_assumptions(args: &ScenarioArgs) -> Result<Assumptions, Failure> {
    let mut assumptions = Assumptions::default();
    let mut set = |name: &str, value: &str| {
        let hint = "`meshctl simulate scenario -f FILE --print-assumptions` prints all names";
        assumptions.set(name, value).map_err(|invalid| Failure::usage(invalid).hint(hint))
    };
    if let Some(path) = &args.assumptions {
        for (name, value) in read(path)? {
            set(&name, &value)?;
        }
    }
    for input in &args.assume {
        let Some((name, value)) = input.split_once('=') else {
            return Err(Failure::usage(format!("--assume {input}: write NAME=VALUE, for instance round-trip=90ms")));
        };
        set(name.trim(), value.trim())?;
    }
    Ok(assumptions)
}

fn read(path: &Path) -> Result<BTreeMap<String, String>, Failure> {
    let to_failure = |error: std::io::Error| Failure::file(path, "read", &error);
    if std::fs::metadata(path).map_err(to_failure)?.len() > ASSUMPTIONS_BYTES_MAX {
        return Err(Failure::usage(format!("{} is larger than {ASSUMPTIONS_BYTES_MAX} bytes", path.display())));
    }
    let text = std::fs::read_to_string(path).map_err(to_failure)?;
    let invalid = |description: &str| {
        Failure::usage(format!("{} is not a list of `name = \"value\"`: {description}", path.display()))
    };
    let table: toml::Table = toml::from_str(&text).map_err(|error| invalid(error.message()))?;
    let values = table.into_iter().map(|(name, value)| {
        if let toml::Value::String(value) = value {
            Ok((name, value))
        } else {
            Err(invalid(&format!("{name} needs a value in quotes")))
        }
    });
    values.collect()
}

fn to_toml(assumptions: &Assumptions) -> String {
    let line = |(name, value, description): (&str, String, &str)| format!("# {description}\n{name} = \"{value}\"\n");
    assumptions.all().into_iter().map(line).collect()
}

// Simulation.

fn run_batch(
    args: &ScenarioArgs,
    input: &Arc<SimulationInput>,
    scenario: &Scenario,
    second_fault: Option<&SecondFault>,
    runs: u64,
    description: &str,
) -> Vec<TrialResult> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = args.threads.and_then(|threads| usize::try_from(threads).ok()).unwrap_or(cores);
    let runs = usize::try_from(runs).unwrap_or(usize::MAX);
    let progress = Progress::new(description.to_owned(), runs);
    let batch = Batch { input, scenario, second_fault, seed: args.seed, runs, threads };
    let results = play_all(&batch, &|completed| progress.update(completed));
    progress.finish();
    results
}

fn select_second_faults(
    input: &SimulationInput,
    args: &ScenarioArgs,
    scenario: &Scenario,
) -> Result<Option<(Vec<String>, u64)>, Failure> {
    let any = SecondFault::any(input, &scenario.name);
    match args.second.as_deref() {
        Some("none") => Ok(None),
        Some("any") => Ok(Some((any, args.runs))),
        None => Ok(Some((any, args.runs.div_ceil(SECOND_FAULT_RATIO)))),
        Some(name) if any.iter().any(|candidate| candidate == name) => Ok(Some((vec![name.to_owned()], args.runs))),
        Some(name) => {
            let suggestions = catalog::nearest(name, any.iter().map(String::as_str), 3).join(", ");
            Err(Failure::usage(format!(
                "nothing called {name:?} can be the second fault; similar names: {suggestions}"
            ))
            .hint("`any`, `none`, or a name from `meshctl simulate scenario -f FILE --list-scenarios`"))
        }
    }
}

/// Simulates a second fault, within the time by which most runs without one had finished.
fn run_with_second_fault(
    args: &ScenarioArgs,
    input: &Arc<SimulationInput>,
    scenario: &Scenario,
    baseline: &Summary,
    (candidates, runs): (Vec<String>, u64),
) -> SecondFaultSummary {
    let within = baseline.recovery.percentile(95).or(baseline.detected.percentile(95));
    let within = within.unwrap_or_else(|| u64::try_from(SECOND_FAULT_WINDOW.as_micros()).unwrap_or(u64::MAX));
    let second_fault = SecondFault { candidates, within };
    let results =
        run_batch(args, input, scenario, Some(&second_fault), runs, &format!("{runs} runs with a second fault"));
    SecondFaultSummary::from_runs(within, &results)
}

/// Progress on standard error: one line that is overwritten on a terminal, otherwise a new line periodically.
struct Progress {
    description: String,
    runs: usize,
    started_at: Instant,
    terminal: bool,
    last_report: std::sync::Mutex<Instant>,
}

impl Progress {
    fn new(description: String, runs: usize) -> Self {
        let now = Instant::now();
        Self {
            description,
            runs,
            started_at: now,
            terminal: std::io::stderr().is_terminal(),
            last_report: std::sync::Mutex::new(now),
        }
    }

    fn update(&self, completed: usize) {
        let mut last_report = self.last_report.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if !self.terminal && last_report.elapsed() < PROGRESS_INTERVAL {
            return;
        }
        *last_report = Instant::now();
        let percent = completed * 100 / self.runs.max(1);
        let line = format!("{}: {percent} %, {} s", self.description, self.started_at.elapsed().as_secs());
        let (before, after) = if self.terminal { ("\r", "\x1b[K") } else { ("", "\n") };
        let _ = write!(std::io::stderr(), "{before}{line}{after}");
    }

    fn finish(&self) {
        let took = self.started_at.elapsed();
        let before = if self.terminal { "\r\x1b[K" } else { "" };
        let _ = writeln!(
            std::io::stderr(),
            "{before}{} in {}.{} s",
            self.description,
            took.as_secs(),
            took.subsec_millis() / 100
        );
    }
}
