//! `mesh-sim run SEED`, `mesh-sim swarm --seeds N`, `mesh-sim noise --episodes N`, `mesh-sim rows`.

#![allow(clippy::print_stdout, reason = "its output is its purpose")]

use std::process::ExitCode;
use std::time::{Duration, Instant};

use mesh_core::diagnostics::preset::Preset;
use mesh_sim::failure_modes::FAILURE_MODES;
use mesh_sim::minimise::minimise;
use mesh_sim::noise::{EPISODES, Noise};
use mesh_sim::plant::{BUGS, Bug};
use mesh_sim::planted;
use mesh_sim::report::{self, Swarm, Timing};
use mesh_sim::swarm::TestCase;
use mesh_sim::{MILLI, SECOND};

/// Worlds allocate all the time, each in one thread.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "mesh-sim run SEED [--minutes M] [--lifecycle] | \
                     swarm --seeds N [--from SEED] [--minutes M] [--lifecycle] [--threads N] [--planted SEEDS] | \
                     noise --episodes N [--from SEED] [--fastest] | rows [--seeds N] | planted [BUG] [--seeds N] | control [BUG] [--from SEED] [--seeds N] | \
                     episodes --from SEED [--fastest] | explain SEED [--minutes M] [--lifecycle]";
const MINUTES: u64 = 30;
/// Entries of the log that explain a violation.
const EXPLAIN_ENTRIES: usize = 45;
/// Seeds whose faults are minimised.
const MINIMISED_MAX: usize = 3;

/// Options with a number.
const NUMERIC_OPTIONS: [&str; 6] = ["--seeds", "--from", "--minutes", "--threads", "--planted", "--episodes"];

/// Options without one. `--lifecycle`: seeds have long-term lifecycle activity. `--fastest`: as with that profile.
const FLAGS: [&str; 3] = ["--verbose", "--lifecycle", "--fastest"];

/// An option that is not known, or has no number where it wants one.
fn usage_error(args: &[String]) -> Option<String> {
    let options = (0..).zip(args).filter(|(_, arg)| arg.starts_with("--") && !FLAGS.contains(&arg.as_str()));
    let validate = |(at, option): (usize, &String)| {
        if !NUMERIC_OPTIONS.contains(&option.as_str()) {
            return Some(format!("there is no option {option}"));
        }
        let value = args.get(at + 1).map_or("", String::as_str);
        let number = value.parse::<u64>().ok().filter(|number| *number > 0 || option == "--planted");
        number.is_none().then(|| format!("{option} needs a number above 0, not `{value}`"))
    };
    options.filter_map(validate).next()
}

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if let Some(usage_error) = usage_error(&args) {
        eprintln!("mesh-sim: {usage_error}");
        return ExitCode::from(2);
    }
    let number = |name: &str, default: u64| {
        let at = args.iter().position(|arg| arg == name);
        at.and_then(|at| args.get(at + 1)).and_then(|value| value.parse().ok()).unwrap_or(default)
    };
    let lifecycle = args.iter().any(|arg| arg == "--lifecycle");
    match args.first().map(String::as_str) {
        Some("run") => {
            let Some(seed) = args.get(1).and_then(|seed| seed.parse().ok()) else { return usage() };
            run(seed, number("--minutes", MINUTES), lifecycle)
        }
        Some("swarm") => {
            let (from, seeds) = (number("--from", 1), number("--seeds", 100));
            let cores = std::thread::available_parallelism().map_or(1, usize::from);
            let threads = usize::try_from(number("--threads", cores as u64)).unwrap_or(1);
            swarm(from, seeds, number("--minutes", MINUTES), lifecycle, number("--planted", 0), threads)
        }
        Some("noise") => {
            let planted_bug = args.iter().find_map(|arg| BUGS.iter().copied().find(|bug| *arg == format!("{bug:?}")));
            noise(preset(&args), number("--from", 1), number("--episodes", 20_000), planted_bug)
        }
        Some("episodes") => episodes(preset(&args), number("--from", 1)),
        Some("explain") => {
            let Some(seed) = args.get(1).and_then(|seed| seed.parse().ok()) else { return usage() };
            explain(seed, number("--minutes", MINUTES), lifecycle)
        }
        Some("planted") => planted(&args, number("--seeds", 200), number("--minutes", MINUTES)),
        Some("control") => control(&args, number("--from", 1), number("--seeds", 10), number("--minutes", MINUTES)),
        Some("rows") => run_failure_modes(number("--seeds", 1)),
        _ => usage(),
    }
}

const fn option(preset: Preset) -> &'static str {
    match preset {
        Preset::Standard => "",
        Preset::Fastest => " --fastest",
    }
}

/// Whose times the worlds of noise have.
fn preset(args: &[String]) -> Preset {
    if args.iter().any(|arg| arg == "--fastest") { Preset::Fastest } else { Preset::Standard }
}

fn usage() -> ExitCode {
    eprintln!("mesh-sim needs one of these commands; a seed is a number:");
    eprintln!("{USAGE}");
    ExitCode::from(2)
}

fn passed(passed: bool) -> ExitCode {
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run(seed: u64, minutes: u64, lifecycle: bool) -> ExitCode {
    let mut swarm = Swarm { lifecycle, ..Swarm::default() };
    let trace = swarm.simulate(seed, minutes, None);
    println!("faults {:#?}", swarm.faults);
    println!("decisions {:#?}", swarm.decisions);
    println!("sometimes {:#?}", swarm.sometimes);
    for (_, rule, text) in &swarm.violating {
        println!("{rule}: {text}");
        println!("{}", minimal_faults(seed, minutes, lifecycle, rule));
    }
    for line in &swarm.report {
        println!("{line}");
    }
    println!("trace {trace}");
    passed(swarm.violating.is_empty())
}

/// The faults without which it would not have happened.
fn minimal_faults(seed: u64, minutes: u64, lifecycle: bool, rule: &str) -> String {
    let case = TestCase::from_seed(seed, minutes, lifecycle, None);
    let faults = minimise(&case, None, rule);
    let lines = faults.iter().map(|scheduled| format!("  {}", scheduled.summary()));
    let head = format!("  {} of its {} faults are needed:", faults.len(), case.faults.len());
    [head].into_iter().chain(lines).collect::<Vec<_>>().join("\n")
}

/// What was committed before the first violation of a seed, who led, and which faults were going on.
fn explain(seed: u64, minutes: u64, lifecycle: bool) -> ExitCode {
    let case = TestCase::from_seed(seed, minutes, lifecycle, None);
    let mut world = case.world(None);
    let mut at = 0;
    while at < case.config.duration && world.checker.violations.is_empty() {
        at += SECOND / 50;
        world.run(at);
    }
    println!("{:?}", case.config);
    for entry in world.checker.committed.iter().rev().take(EXPLAIN_ENTRIES).rev() {
        let text: String = format!("{:?}", entry.command).chars().take(600).collect();
        println!("{} term {} {text}", entry.at.as_millis() % 100_000_000, entry.term);
    }
    for (index, node) in world.nodes.iter().enumerate() {
        let (log, role) = (node.log.len(), node.role);
        println!("node {index}: alive {} {role:?} term {} log {log} applied {}", node.alive, node.term, node.applied);
    }
    for (agent, state) in world.agents.iter().enumerate() {
        println!("agent {agent}: alive {} {:?} {:?}", state.alive, state.holder.record(), world.lease_of(agent));
    }
    for planned in world.faults.iter().filter(|scheduled| scheduled.from < at && scheduled.until + 20 * SECOND > at) {
        let text: String = format!("{:?}", planned.fault).chars().take(120).collect();
        println!("{:>9} {:>9} {text}", planned.from / MILLI, planned.until / MILLI);
    }
    for violation in &world.checker.violations {
        println!("at {} ms, {}: {}", violation.at / MILLI, violation.rule, violation.text);
    }
    passed(world.checker.violations.is_empty())
}

/// The command that replays a seed with full output.
fn repro_command(seed: u64, minutes: u64, lifecycle: bool) -> String {
    let minutes = if minutes == MINUTES { String::new() } else { format!(" --minutes {minutes}") };
    let lifecycle = if lifecycle { " --lifecycle" } else { "" };
    format!("mesh-sim run {seed}{minutes}{lifecycle}")
}

fn swarm(from: u64, seeds: u64, minutes: u64, lifecycle: bool, planted: u64, threads: usize) -> ExitCode {
    let (started_at, cpu_time_before) = (Instant::now(), cpu_time());
    let swarm = Swarm::simulate_seeds(from, seeds, minutes, lifecycle, threads);
    let wall = started_at.elapsed();
    let cpu_time = cpu_time().zip(cpu_time_before).map(|(after, before)| after.saturating_sub(before));
    let timing = Timing { wall, cpu_time: cpu_time.unwrap_or(wall * u32::try_from(threads).unwrap_or(1)), threads };
    for (index, (seed, rule, text)) in swarm.violating.iter().take(20).enumerate() {
        eprintln!("{rule}: {text}\n  again: {}", repro_command(*seed, minutes, lifecycle));
        if index < MINIMISED_MAX {
            eprintln!("{}", minimal_faults(*seed, minutes, lifecycle, rule));
        }
    }
    if swarm.unknown > 0 {
        let kinds: Vec<String> = swarm.unknown_for.iter().map(|(kind, seeds)| format!("{kind} in {seeds}")).collect();
        eprintln!(
            "{} of {seeds} seeds are inconclusive, because a fault never fired: {}",
            swarm.unknown,
            kinds.join(", ")
        );
    }
    let planted = if planted > 0 { report::planted(planted, minutes) } else { Default::default() };
    println!("{}", swarm.json(timing, &planted));
    passed(swarm.violating.is_empty() && planted.values().all(Option::is_some))
}

/// What this process has had of all cores, as proc(5) reports it: in hundredths of a second.
fn cpu_time() -> Option<Duration> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    let fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    let ticks: u64 = fields.map(|field| field.parse::<u64>().unwrap_or_default()).sum();
    Some(Duration::from_millis(ticks * 10))
}

fn noise(preset: Preset, from: u64, episodes: u64, planted_bug: Option<Bug>) -> ExitCode {
    let (mut noise, started_at, mut seed) = (Noise { preset, ..Noise::default() }, Instant::now(), from);
    while noise.episodes < episodes {
        noise.simulate(seed, planted_bug);
        seed += 1;
        if noise.worlds.is_multiple_of(2_000) {
            eprintln!("{} episodes of {episodes} in {:?}, {} a world", noise.episodes, started_at.elapsed(), EPISODES);
        }
    }
    for seed in noise.false_failovers.iter().take(20) {
        eprintln!("a false failover: mesh-sim episodes --from {seed}{}", option(noise.preset));
    }
    for (seed, violation) in noise.violations.iter().take(20) {
        eprintln!("{}: {} (seed {seed}, at {} s)", violation.rule, violation.text, violation.at / SECOND);
    }
    println!("{}", report::false_failovers(&noise, started_at.elapsed()));
    passed(noise.failovers == 0 && noise.violations.is_empty())
}

fn planted(args: &[String], seeds: u64, minutes: u64) -> ExitCode {
    let mut all = true;
    for bug in BUGS.iter().filter(|bug| is_selected(args, **bug)) {
        let finding = planted::find(*bug, seeds, minutes);
        all &= finding.is_some();
        let text = finding.map_or("not found".to_owned(), |finding| {
            format!(
                "found by seed {}, {}: {}",
                finding.seed,
                finding.rule,
                finding.text.chars().take(100).collect::<String>()
            )
        });
        println!("{:<24} {:<20} {text}", format!("{bug:?}"), bug.rule());
    }
    passed(all)
}

/// All, unless some are named.
fn is_selected(args: &[String], bug: Bug) -> bool {
    let named = |arg: &String| arg.starts_with(|first: char| first.is_ascii_uppercase());
    args.contains(&format!("{bug:?}")) || bug.is_excused().is_none() && !args.iter().any(named)
}

/// Seeds that are biased for a bug, without it.
fn control(args: &[String], from: u64, seeds: u64, minutes: u64) -> ExitCode {
    let mut clean = true;
    for bug in BUGS.iter().filter(|bug| is_selected(args, **bug)) {
        for (seed, violation, report) in planted::control(*bug, from, seeds, minutes) {
            clean = false;
            println!("{bug:?} seed {seed} at {} ms {}: {}", violation.at / MILLI, violation.rule, violation.text);
            println!("  again: mesh-sim control {bug:?} --from {seed} --seeds 1 --verbose");
            for line in report.iter().filter(|_| args.iter().any(|arg| arg == "--verbose")) {
                println!("    {line}");
            }
        }
    }
    passed(clean)
}

fn run_failure_modes(seeds: u64) -> ExitCode {
    let mut good = true;
    for mode in FAILURE_MODES {
        for seed in 1..=seeds {
            let leader = mode.leader.unwrap_or(usize::try_from(seed % 3).unwrap_or_default());
            let result = mode.simulate(seed, leader, 50 * MILLI, None);
            let mismatches = mode.mismatches(&result, leader);
            good &= mismatches.is_empty();
            println!(
                "{:<58} {:?} {} failovers, first write after {:?} ms, trace {} {}",
                mode.name,
                result.health,
                result.failovers,
                result.first_write.map(|at| at / MILLI),
                result.trace,
                mismatches.join("; ")
            );
        }
    }
    passed(good)
}

/// What one world of noise was made of, and what its leader saw when it moved the service.
fn episodes(preset: Preset, seed: u64) -> ExitCode {
    let (mut world, _) = mesh_sim::noise::build(seed, preset);
    let duration = world.config.duration;
    println!("{:?}", world.config);
    let mut at = 0;
    while at < duration && world.counts.failovers == 0 {
        at += SECOND / 10;
        world.run(at);
    }
    println!("{} failovers, at {} ms, active led by {:?}", world.counts.failovers, at / MILLI, world.leader());
    for planned in &world.faults {
        if planned.from < at && planned.until + 30 * SECOND > at.saturating_sub(60 * SECOND) {
            println!("{:>9} {:>9} {:?}", planned.from / MILLI, planned.until / MILLI, planned.fault);
        }
    }
    let runs = world.checker.cluster.runs.values();
    for run in runs {
        println!("{:#?}", run.cause);
    }
    passed(world.counts.failovers == 0)
}
