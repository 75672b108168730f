//! `region_loss`: a region with the primary of a real PostgreSQL pair is cut off from the others, at once and permanently.
//! How long until the mesh calls it down, has committed its decision, and the other region takes the first write.
//! The safety margin is the time from the lost region's last write to the grant, and to that first write: the smallest of all runs.
//!
//! Each run has a mesh of its own: three coordinators, six agents, two servers, two proxies, in network namespaces joined by
//! a network with these round trips. Several run side by side, since a run is waiting. An application in each region writes
//! through its region's proxy, with a time-out of 2 s a write, which no write of this bench comes near: none leaves its region.

use std::sync::mpsc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use mesh_core::diagnostics::preset::Preset;
use mesh_core::lease::plus_drift;
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::state::run::Run;
use mesh_demo::child::Programs;
use mesh_runtime::clock::unix_now;
use mesh_suite::orders::{OrdersConfig, OrdersHarness, PRIMARY, REGIONS, STANDBY, Timing};
use mesh_support::postgres::{Pair, RowIds};
use meshctl::render::why;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::bare_postgres;
use crate::bench_env::BenchEnv;
use crate::report;
use crate::rtt::Rtt;
use crate::stats::{percentile, rounded};

/// Without a write by then the service counts as not recovered. Several times the slowest goal.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
const RUN_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Of a mesh that did not come up, on a busy machine; not of a run that began.
const START_ATTEMPTS_MAX: u32 = 3;
const GOAL_MS: [(Leader, f64); 2] = [(Leader::Elsewhere, 8_000.0), (Leader::Lost, 12_000.0)];
/// With `--preset fastest`: for the slowest of all runs.
const FASTEST_GOAL_MS: [(Leader, f64); 2] = [(Leader::Elsewhere, 5_000.0), (Leader::Lost, 6_000.0)];
/// With `--preset fastest` and the leader elsewhere: for the median.
const FASTEST_MEDIAN_GOAL_MS: f64 = 4_000.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Leader {
    /// In one of the two other regions, in turns.
    Elsewhere,
    /// In the lost region.
    Lost,
}

#[derive(Clone, Debug, clap::Args)]
pub struct RegionLossOptions {
    /// Of each round trip and place of the leader.
    #[arg(long, default_value_t = 30)]
    runs: u32,
    /// Milliseconds: `60` between all regions, or `60/100/150`: first and second, first and third, second and third.
    #[arg(long, value_delimiter = ',', default_value = "60,100,150")]
    rtt: Vec<Rtt>,
    #[arg(long, value_delimiter = ',', default_value = "elsewhere,lost")]
    leader: Vec<Leader>,
    /// Meshes at a time.
    #[arg(long, default_value_t = 4)]
    side_by_side: usize,
    /// `fastest`: the manifest names this preset, and what follows does not count but for `reaction-ms`.
    #[arg(long, value_enum, default_value_t = TimingPreset::Custom)]
    preset: TimingPreset,
    #[arg(long, default_value_t = 3000)]
    sustained_ms: u64,
    #[arg(long, default_value_t = 5000)]
    lease_ms: u64,
    #[arg(long, default_value_t = 1000)]
    margin_ms: u64,
    #[arg(long, default_value_t = 1000)]
    reaction_ms: u64,
    /// Every run as a line on stderr.
    #[arg(long)]
    each: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum TimingPreset {
    Custom,
    Fastest,
}

impl RegionLossOptions {
    fn name(&self) -> &'static str {
        if self.preset == TimingPreset::Fastest { "region_loss_fastest" } else { "region_loss" }
    }

    fn timing(&self) -> Timing {
        let ms = Duration::from_millis;
        if self.preset == TimingPreset::Fastest {
            return Timing { reaction: ms(self.reaction_ms), ..Timing::fastest() };
        }
        Timing {
            preset: Preset::Standard,
            sustained: ms(self.sustained_ms),
            lease: ms(self.lease_ms),
            margin: ms(self.margin_ms),
            reaction: ms(self.reaction_ms),
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Trial {
    rtt: Rtt,
    leader: Leader,
    nth: u32,
    is_baseline: bool,
}

/// Milliseconds since the cut.
#[derive(Clone, Debug, Default)]
struct Measurement {
    elected: Option<f64>,
    detected: Option<f64>,
    decision: Option<f64>,
    fenced: Option<f64>,
    granted: Option<f64>,
    first_write: Option<f64>,
    /// The last write in the lost region.
    last_write: Option<f64>,
    two_writers: bool,
    /// Acknowledged before the cut, and not in the new primary.
    lost_rows: usize,
    timeline: Vec<String>,
}

type TrialResult = (Trial, Result<Measurement, String>);

pub fn run(env: &BenchEnv, options: &RegionLossOptions) -> anyhow::Result<()> {
    if let Some(reason) = OrdersHarness::skip_reason() {
        eprintln!("bench: region_loss is skipped: {reason}");
        return Ok(());
    }
    let promotion = bare_postgres::promotion(5)?;
    let results = run_trials(env, options)?;
    for rtt in &options.rtt {
        for leader in &options.leader {
            let [own, baseline] = [false, true].map(|is_baseline| {
                let expected = (*rtt, *leader, is_baseline);
                let of = results.iter().filter(|(trial, _)| (trial.rtt, trial.leader, trial.is_baseline) == expected);
                of.map(|(_, measurement)| measurement).collect::<Vec<_>>()
            });
            print_report(options, (*rtt, *leader), promotion, &own);
            if env.baseline.is_some() {
                let first_writes = |all: &[&Result<Measurement, String>]| {
                    all.iter().filter_map(|measurement| measurement.as_ref().ok()?.first_write).collect::<Vec<f64>>()
                };
                let leader = format!("{leader:?}").to_lowercase();
                let details = json!({ "rtt_ms": rtt.to_string(), "leader": leader, "runs": options.runs });
                report::compare_with_baseline(options.name(), &first_writes(&own), &first_writes(&baseline), details);
            }
        }
    }
    Ok(())
}

/// Every trial once, several at a time.
fn run_trials(env: &BenchEnv, options: &RegionLossOptions) -> anyhow::Result<Vec<TrialResult>> {
    let mut trials = Vec::new();
    for nth in 0..options.runs {
        for rtt in &options.rtt {
            for leader in &options.leader {
                let builds = [false, true].into_iter().take(env.builds().count());
                trials.extend(builds.map(|is_baseline| Trial { rtt: *rtt, leader: *leader, nth, is_baseline }));
            }
        }
    }
    let count = trials.len();
    trials.reverse();
    let queue = Arc::new(Mutex::new(trials));
    let (sender, results) = mpsc::channel();
    let mut threads = Vec::new();
    for _ in 0..options.side_by_side.max(1) {
        let (queue, sender) = (Arc::clone(&queue), sender.clone());
        let (own, baseline, timing) = (env.programs.clone(), env.baseline.clone(), options.timing());
        let thread = std::thread::Builder::new().name("mesh".to_owned());
        threads.push(thread.spawn(move || {
            let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).pop();
            while let Some(trial) = next() {
                let programs = baseline.as_ref().filter(|_| trial.is_baseline).unwrap_or(&own);
                if sender.send((trial, run_trial(programs, timing, trial))).is_err() {
                    return;
                }
            }
        })?);
    }
    drop(sender);
    let mut done = Vec::new();
    for (trial, measurement) in results {
        done.push((trial, measurement));
        let (_, measurement) = done.last().context("it was just pushed")?;
        if options.each {
            eprintln!("{}", trial_json(trial, measurement));
        }
        eprintln!("bench: region_loss {} of {count}", done.len());
    }
    for thread in threads {
        if thread.join().is_err() {
            bail!("a thread of region_loss has panicked");
        }
    }
    Ok(done)
}

/// `Err`: the mesh did not come up, so nothing was measured.
fn run_trial(programs: &Programs, timing: Timing, trial: Trial) -> Result<Measurement, String> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())?;
    let setting = OrdersConfig {
        round_trips: trial.rtt.round_trips(),
        automatic: "full",
        timing,
        fsync: true,
        proxied: true,
        ..OrdersConfig::default()
    };
    runtime.block_on(async {
        let mut last = String::new();
        for _ in 0..START_ATTEMPTS_MAX {
            match ready(programs, &setting, trial).await {
                Ok(orders) => return Ok(isolate_primary(&orders).await),
                Err(reason) => last = reason,
            }
        }
        Err(last)
    })
}

async fn ready(programs: &Programs, setting: &OrdersConfig, trial: Trial) -> Result<OrdersHarness, String> {
    let orders = OrdersHarness::start(programs, setting).await?;
    let [_, standby, witness] = REGIONS;
    let leader_region = match trial.leader {
        Leader::Lost => PRIMARY,
        Leader::Elsewhere if trial.nth.is_multiple_of(2) => standby,
        Leader::Elsewhere => witness,
    };
    orders.move_leader_to(leader_region).await?;
    orders.until_healthy().await?;
    // Not in step with the probes' turns.
    tokio::time::sleep(Duration::from_millis(1_000 + u64::from(trial.nth % 10) * 100)).await;
    match orders.leading_region().await {
        Some(region) if region == leader_region => Ok(orders),
        other => Err(format!("{leader_region} was to lead, and {other:?} does")),
    }
}

async fn isolate_primary(orders: &OrdersHarness) -> Measurement {
    let acknowledged = orders.application(PRIMARY).writer.acknowledged();
    let (cut, cut_at) = (Instant::now(), unix_now());
    orders.isolate(PRIMARY);
    let target = orders.application(STANDBY);
    while target.first().is_none() && cut.elapsed() < RECOVERY_TIMEOUT {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let since = |at: Instant| at.saturating_duration_since(cut).as_secs_f64() * 1e3;
    let mut measurement = Measurement { first_write: target.first().map(since), ..Measurement::default() };
    // What the old region may still do would show by now.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let last = orders.application(PRIMARY).last();
    measurement.last_write = last.map(since);
    measurement.two_writers = target.first().zip(last).is_some_and(|(first, last)| last >= first);
    let replicated = if measurement.first_write.is_some() {
        Pair::stored_ids(&orders.pair.replica).await
    } else {
        RowIds::default()
    };
    measurement.lost_rows = acknowledged.0.difference(&replicated.0).count();
    measurement.elected = elected(orders, cut_at);
    if let Some(run) = orders.newest_run().await {
        match orders.until_settled(&run, RUN_TIMEOUT).await {
            Ok(run) => record_run(&mut measurement, &run, cut_at),
            Err(reason) => measurement.timeline.push(reason),
        }
    } else {
        measurement
            .timeline
            .push(orders.ctl(&["why", mesh_suite::orders::SERVICE]).await.unwrap_or_else(|reason| reason));
    }
    measurement
}

fn record_run(measurement: &mut Measurement, run: &Run, cut: Timestamp) {
    let since = |at: Timestamp| duration_millis(at.since(cut)) as f64;
    measurement.detected = why::cause(run).map(|evaluation| since(evaluation.at));
    measurement.decision = Some(since(run.started_at));
    let event_time =
        |text: &str| run.timeline.iter().find(|entry| entry.text.contains(text)).map(|entry| since(entry.at));
    measurement.fenced = event_time("its lease ended");
    measurement.granted = event_time("has write authority at generation");
    measurement.timeline = run.timeline.iter().map(|entry| format!("{:.0} {}", since(entry.at), entry.text)).collect();
}

/// The first "leading" in the logs of the two regions that are left.
fn elected(orders: &OrdersHarness, cut: Timestamp) -> Option<f64> {
    let others = REGIONS.iter().filter(|region| **region != PRIMARY);
    let times = others.flat_map(|region| {
        let logs = orders.logs(region);
        let lines: Vec<Value> = logs.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        lines.into_iter().filter(is_leading).filter_map(|line| at(&line)).collect::<Vec<_>>()
    });
    times.map(|at| at - cut.as_millis() as f64).filter(|ms| *ms > 0.0).min_by(f64::total_cmp)
}

fn is_leading(line: &Value) -> bool {
    line["message"].as_str() == Some("leading")
}

/// Milliseconds since 1970; RFC 3339, as the logs have it.
fn at(line: &Value) -> Option<f64> {
    let time = OffsetDateTime::parse(line["timestamp"].as_str()?, &Rfc3339).ok()?;
    Some(time.unix_timestamp_nanos() as f64 / 1e6)
}

fn trial_json(trial: Trial, measurement: &Result<Measurement, String>) -> Value {
    let leader = format!("{:?}", trial.leader).to_lowercase();
    match measurement {
        Ok(measurement) => json!({
            "rtt": trial.rtt.to_string(), "leader": leader, "elected": measurement.elected, "health": measurement.detected,
            "decision": measurement.decision, "closed": measurement.fenced, "granted": measurement.granted, "first_write": measurement.first_write,
            "last_write": measurement.last_write, "two_writers": measurement.two_writers, "lost_rows": measurement.lost_rows,
            "baseline": trial.is_baseline, "timeline": measurement.timeline,
        }),
        Err(reason) => json!({ "rtt": trial.rtt.to_string(), "leader": leader, "not_raised": reason }),
    }
}

fn print_report(
    options: &RegionLossOptions,
    (rtt, leader): (Rtt, Leader),
    promotion: f64,
    results: &[&Result<Measurement, String>],
) {
    let measurement: Vec<&Measurement> = results.iter().filter_map(|result| result.as_ref().ok()).collect();
    let recovered: Vec<&&Measurement> =
        measurement.iter().filter(|measurement| measurement.first_write.is_some()).collect();
    let all = |of: fn(&Measurement) -> Option<f64>| {
        recovered.iter().filter_map(|measurement| of(measurement)).collect::<Vec<f64>>()
    };
    let percentiles = |values: &[f64]| json!({ "p50": rounded(percentile(values, 50), 0), "p99": rounded(percentile(values, 99), 0) });
    let timing = options.timing();
    let lease_wait = plus_drift(timing.lease) + timing.margin + plus_drift(timing.reaction);
    let wait = timing.sustained.max(lease_wait).as_secs_f64() * 1e3;
    // A commit takes a round trip to the nearest other coordinator that is left, and there is one.
    let lower_bound = wait + 2.0 * rtt.between_survivors() + promotion;
    let first = all(|measurement| measurement.first_write);
    let overheads: Vec<f64> = first.iter().map(|first| first - lower_bound).collect();
    let fastest = timing.preset == Preset::Fastest;
    let goals = if fastest { FASTEST_GOAL_MS } else { GOAL_MS };
    let goal = goals.iter().find(|(of, _)| *of == leader).map_or(f64::NAN, |(_, goal)| *goal);
    let elections = all(|measurement| measurement.elected);
    let after_election: Vec<f64> = recovered
        .iter()
        .filter_map(|measurement| Some(measurement.first_write? - measurement.elected? - lower_bound))
        .collect();
    let margin = json!({
        "to_grant": smallest(&all(|measurement| Some(measurement.granted? - measurement.last_write?))),
        "to_first_write": smallest(&all(|measurement| Some(measurement.first_write? - measurement.last_write?))),
    });
    let details = json!({
        "safety_margin_ms": margin, "slowest": rounded(percentile(&first, 100), 0),
        "median_goal_ms": (fastest && leader == Leader::Elsewhere).then_some(FASTEST_MEDIAN_GOAL_MS),
        "rtt_ms": rtt.to_string(), "leader": format!("{leader:?}").to_lowercase(), "runs": measurement.len(),
        "not_recovered": measurement.len() - recovered.len(), "not_raised": results.len() - measurement.len(),
        "two_writers": measurement.iter().filter(|measurement| measurement.two_writers).count(),
        "first_write": percentiles(&first), "health": percentiles(&all(|measurement| measurement.detected)),
        "decision": percentiles(&all(|measurement| measurement.decision)), "closed": percentiles(&all(|measurement| measurement.fenced)),
        "granted": percentiles(&all(|measurement| measurement.granted)), "elected": percentiles(&elections),
        "writes_end": percentiles(&all(|measurement| measurement.last_write)), "overhead": percentiles(&overheads),
        "overhead_after_election": percentiles(&after_election), "lost_rows": percentiles(&all(|measurement| Some(measurement.lost_rows as f64))),
        "goal_ms": goal, "beyond_goal": first.iter().filter(|first| **first > goal).count() + (measurement.len() - recovered.len()),
        "terms": { "preset": timing.preset.name(), "sustained_ms": duration_millis(timing.sustained),
            "lease_ms": duration_millis(timing.lease), "margin_ms": duration_millis(timing.margin),
            "reaction_ms": duration_millis(timing.reaction) },
        "side_by_side": options.side_by_side, "promotion_alone_ms": rounded(promotion, 0),
        "all": first.iter().map(|first| rounded(*first, 0)).collect::<Vec<_>>(),
    });
    let peer =
        "floor: the longer of detection window and lease wait, two commits' round trips, PostgreSQL's own promotion";
    report::line(options.name(), "ms", percentile(&first, 50), peer, Some(lower_bound), details);
}

fn smallest(values: &[f64]) -> f64 {
    rounded(percentile(values, 0), 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_timestamp_parses_to_unix_milliseconds() {
        let line = json!({ "timestamp": "2024-02-29T12:34:56.789Z" });
        assert_eq!(at(&line).map(f64::round), Some(1_709_210_096_789.0));
    }
}
