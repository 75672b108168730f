//! Many seeds, each in a process of its own: some counters of the libraries are the process's, and a trace must not
//! depend on what ran before. Each hundredth seed runs twice, and its traces must be the same.

use std::collections::BTreeMap;
use std::io::Read;
use std::process::{Command, ExitCode, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::faults::{KINDS, LIFECYCLE_KINDS};
use crate::planted::PlantedBug;

const RERUN_EVERY: u64 = 100;
/// Fewer seeds than this need not have every kind of fault.
const ALL_KINDS_FROM: u64 = 100;
/// Situations that must occur in some seed; otherwise they were not tested.
const REQUIRED_EVENTS: [&str; 18] = [
    "leader-cut",
    "session forwarded",
    "run done",
    "run compensated",
    "rejoin begun",
    "answer lost",
    "call late",
    "promoted",
    "unknown intent",
    "came back to an open call",
    "lease expired while unreachable",
    "automatic start",
    "moved automatically",
    "a coordinator was replaced",
    "a removal was refused",
    "a wrong clock leads",
    "the cluster version was raised",
    "divergence was detected",
];
/// One takes a few seconds: one that takes so long on a busy machine does not end.
const SEED_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Default)]
struct Summary {
    seeds: u64,
    reruns: u64,
    simulated_ms: u64,
    counts: BTreeMap<String, u64>,
    failed: BTreeMap<u64, Vec<String>>,
}

pub fn run(from: u64, seeds: u64, jobs: usize, planted: PlantedBug, first: bool) -> ExitCode {
    let (next, summary, started) = (AtomicU64::new(from), Mutex::new(Summary::default()), Instant::now());
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= from + seeds || stop.load(Ordering::Relaxed) {
                        return;
                    }
                    let result = run_seed(seed, planted);
                    let rerun = seed.is_multiple_of(RERUN_EVERY).then(|| run_seed(seed, planted));
                    let mut summary = summary.lock().expect("no panic");
                    summary.add(seed, &result, rerun.as_ref());
                    stop.store(first && !summary.failed.is_empty(), Ordering::Relaxed);
                }
            });
        }
    });
    let mut summary = summary.into_inner().expect("no panic");
    let required = KINDS.into_iter().chain(LIFECYCLE_KINDS).map(|kind| kind.name()).chain(REQUIRED_EVENTS);
    for missing in
        required.filter(|required| summary.seeds >= ALL_KINDS_FROM && !summary.counts.contains_key(*required))
    {
        summary.failed.entry(0).or_default().push(format!("no seed had: {missing}"));
    }
    for (seed, reasons) in &summary.failed {
        reasons.iter().for_each(|reason| eprintln!("seed {seed}: {reason}"));
        if *seed > 0 {
            let planted = planted.name();
            eprintln!("  again: (cd tests/whole && cargo run --locked -- run {seed} --verbose --planted {planted})");
        }
    }
    let seconds = started.elapsed().as_secs_f64();
    println!(
        "{}",
        json!({
            "seeds": summary.seeds,
            "failed": summary.failed.keys().collect::<Vec<_>>(),
            "same_trace_twice": summary.reruns,
            "simulated_seconds": summary.simulated_ms / 1000,
            "seconds": (seconds * 10.0).round() / 10.0,
            "counts": summary.counts,
        })
    );
    if summary.failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// What a process made of a seed.
fn run_seed(seed: u64, planted: PlantedBug) -> Result<Value, String> {
    let describe = |error: std::io::Error| error.to_string();
    let mut command = Command::new(std::env::current_exe().map_err(describe)?);
    command.args(["run", &seed.to_string(), "--json", "--planted", &planted.name()]);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(describe)?;
    // Its output is read while it runs: a full pipe would stop it.
    let drain = |pipe: Option<Box<dyn Read + Send>>| {
        thread::spawn(move || {
            let mut output = Vec::new();
            pipe.map(|mut pipe| pipe.read_to_end(&mut output)).transpose().map(|_| output)
        })
    };
    let stdout = drain(child.stdout.take().map(|pipe| Box::new(pipe) as Box<dyn Read + Send>));
    let stderr = drain(child.stderr.take().map(|pipe| Box::new(pipe) as Box<dyn Read + Send>));
    let started = Instant::now();
    let in_time = loop {
        match child.try_wait().map_err(describe)? {
            Some(_) => break true,
            None if started.elapsed() >= SEED_TIMEOUT => break false,
            None => thread::sleep(POLL_INTERVAL),
        }
    };
    if !in_time {
        child.kill().and_then(|()| child.wait()).map_err(describe)?;
    }
    let output =
        |pipe: thread::JoinHandle<std::io::Result<Vec<u8>>>| pipe.join().ok().and_then(Result::ok).unwrap_or_default();
    let (stdout, stderr) = (output(stdout), output(stderr));
    if !in_time {
        return Err(format!("it did not end within {} s", SEED_TIMEOUT.as_secs()));
    }
    serde_json::from_slice(&stdout).map_err(|_| format!("no report: {}", String::from_utf8_lossy(&stderr).trim_end()))
}

impl Summary {
    fn add(&mut self, seed: u64, result: &Result<Value, String>, rerun: Option<&Result<Value, String>>) {
        self.seeds += 1;
        let mut reasons = Vec::new();
        match result {
            Err(error) => reasons.push(error.clone()),
            Ok(report) => {
                let violations = report["violations"].as_array().into_iter().flatten();
                reasons.extend(violations.filter_map(Value::as_str).map(str::to_owned));
                self.simulated_ms += report["simulated_ms"].as_u64().unwrap_or_default();
                for (label, count) in report["counts"].as_object().into_iter().flatten() {
                    *self.counts.entry(label.clone()).or_default() += count.as_u64().unwrap_or_default();
                }
            }
        }
        if let Some(rerun) = rerun {
            self.reruns += 1;
            let trace = |report: &Result<Value, String>| report.as_ref().ok().map(|report| report["trace"].clone());
            if trace(result) != trace(rerun) {
                reasons.push(format!("it ran twice, with the traces {:?} and {:?}", trace(result), trace(rerun)));
            }
        }
        if !reasons.is_empty() {
            self.failed.insert(seed, reasons);
        }
    }
}
