//! `many_agents`: simulated agents' sessions over real gRPC, each with its own certificate and connection, into three
//! coordinators on this machine. Measures detection latency and the cost per agent, at growing numbers of agents.
//!
//! One service with one check in two regions. Each agent pings and reports both its signals once a second, at its own
//! offset. In a trial the check fails in the active region, every agent detects it at its next probe, and the leader
//! logs the health change when `status` can show it. The lower bound is the report that completes the quorum; the rest
//! is the coordinators' overhead.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use mesh_demo::configs::Layout;
use mesh_proto::v1;
use mesh_proto::v1::operator_client::OperatorClient;
use mesh_runtime::files;
use serde_json::{Value, json};

use crate::bench_env::BenchEnv;
use crate::mesh::Mesh;
use crate::procfs::{cpu_seconds, rss_mb};
use crate::report;
use crate::stats::{Round, median, rounded};

mod health_log;
mod session;
mod swarm;

use health_log::HealthLog;
use session::{CHECK, FAILING_REGION, HEALTHY_REGION, SERVICE, SUSTAINED, Scenario};
use swarm::Swarm;

/// Until then a leader counts all registered agents, and the load is not yet steady.
const SETTLE_TIME: Duration = Duration::from_secs(8);
const HEALTH_TIMEOUT: Duration = Duration::from_secs(60);
/// Alerts begin at different moments of the second.
const STAGGER: Duration = Duration::from_millis(1370);
/// How often the status and the evaluation are requested.
const REQUEST_SAMPLES: u32 = 5;
/// Each agent reports one signal per region.
const SIGNALS_PER_S: f64 = 2.0;
/// Of this process beside the connections.
const OTHER_FILES: u64 = 256;

/// What one size came to.
struct Measurement {
    agents: usize,
    certificates: Duration,
    joined: Duration,
    /// In milliseconds: of the coordinators together, and of this process.
    joining_cpu_ms: (f64, f64),
    retries: u64,
    lost: u64,
    /// Of the leader, then of the others.
    cpu_ms_per_s: Vec<f64>,
    rss_mb: Vec<f64>,
    simulator_cpu_ms_per_s: f64,
    total: Round,
    own: Round,
    pongs: Round,
    status_ms: f64,
    evaluation_ms: f64,
    load: f64,
}

pub async fn run(env: &BenchEnv, sizes: &[usize], trials: u32, window: Duration) -> anyhow::Result<()> {
    let agents_max = sizes.iter().max().context("no sizes")?;
    let required = u64::try_from(*agents_max)?.saturating_add(OTHER_FILES);
    let files = files::raise_open_file_limit(required);
    ensure!(
        files >= required,
        "{files} files may be open here, {required} are needed: raise the hard limit (ulimit -Hn)"
    );
    let mut smallest = None;
    for agents in sizes {
        let measurement = measure(env, *agents, trials, window).await.with_context(|| format!("{agents} agents"))?;
        print_report(&measurement, smallest.as_ref());
        smallest = smallest.or(Some(measurement));
    }
    Ok(())
}

async fn measure(env: &BenchEnv, agents: usize, trials: u32, window: Duration) -> anyhow::Result<Measurement> {
    let dir = env.dir()?;
    let mut mesh = Mesh::start(env, dir.path(), None).await?;
    let layout = Layout { dir: dir.path().to_owned() };
    let leader = mesh.wait_until_ready().await?;
    apply(&mesh, leader).await?;
    let scenario = Arc::new(Scenario::default());
    let started_at = Instant::now();
    let simulated_agents = Swarm::create_agents(&layout, agents)?;
    let certificates = started_at.elapsed();
    let (started_at, pids) = (Instant::now(), pids_leader_first(&mesh, leader));
    let (before, own_before) = (cpu_times(&pids)?, cpu_seconds(std::process::id())?);
    let swarm = Swarm::connect(simulated_agents, mesh.address(leader)?, &scenario).await?;
    let joined = started_at.elapsed();
    let joining: f64 = cpu_times(&pids)?.iter().zip(&before).map(|(after, before)| after - before).sum();
    let joining_cpu_ms = (joining * 1e3, (cpu_seconds(std::process::id())? - own_before) * 1e3);
    tokio::time::sleep(SETTLE_TIME).await;
    scenario.take_pongs();

    // It may have changed while they joined.
    let leader = mesh.leader().await?;

    let pids = pids_leader_first(&mesh, leader);
    let before = cpu_times(&pids)?;
    let own_before = cpu_seconds(std::process::id())?;
    tokio::time::sleep(window).await;
    let per_second = |before: f64, after: f64| (after - before) * 1e3 / window.as_secs_f64();
    let cpu_ms_per_s = before.iter().zip(cpu_times(&pids)?).map(|(before, after)| per_second(*before, after)).collect();
    let simulator_cpu_ms_per_s = per_second(own_before, cpu_seconds(std::process::id())?);
    let rss_mb = pids.iter().map(|pid| rss_mb(*pid)).collect::<anyhow::Result<_>>()?;
    let pongs = Round { latencies: scenario.take_pongs(), ..Round::default() };

    let log: PathBuf = layout.log(&Mesh::name(leader));
    let (mut total, mut own) = (Round::default(), Round::default());
    for nth in 0..trials {
        let (from_failure, from_quorum) = run_trial(&scenario, &log).await.with_context(|| format!("alert {nth}"))?;
        total.latencies.push(from_failure);
        own.latencies.push(from_quorum);
        tokio::time::sleep(STAGGER).await;
    }
    let mut client = OperatorClient::new(mesh.channel(leader)?);
    let (status_ms, evaluation_ms) = (status_latency_ms(&mut client).await?, evaluation_latency_ms(&mut client).await?);
    ensure!(mesh.leader().await? == leader, "the leader has changed");
    let (retries, lost) = swarm.shutdown();
    let load = std::fs::read_to_string("/proc/loadavg")?.split(' ').next().context("no load")?.parse()?;
    Ok(Measurement {
        agents,
        certificates,
        joined,
        joining_cpu_ms,
        retries,
        lost,
        cpu_ms_per_s,
        rss_mb,
        simulator_cpu_ms_per_s,
        total,
        own,
        pongs,
        status_ms,
        evaluation_ms,
        load,
    })
}

fn pids_leader_first(mesh: &Mesh, leader: u64) -> Vec<u32> {
    let name = Mesh::name(leader);
    let (first, others): (Vec<_>, Vec<_>) = mesh.processes.all.iter().partition(|process| process.name == name);
    first.into_iter().chain(others).map(|process| process.pid()).collect()
}

fn cpu_times(pids: &[u32]) -> anyhow::Result<Vec<f64>> {
    pids.iter().map(|pid| cpu_seconds(*pid)).collect()
}

async fn apply(mesh: &Mesh, leader: u64) -> anyhow::Result<()> {
    let source = format!(
        "apiVersion: mesh/v1\nservice: {SERVICE}\nwriter: multi\nobjectives: {{rto: 15m, rpo: 30s}}\n\
         regions: {{{FAILING_REGION}: primary, {HEALTHY_REGION}: standby}}\n\
         checks:\n  - name: {CHECK}\n    http:\n      urls: {{{FAILING_REGION}: http://a.example.com/, {HEALTHY_REGION}: http://b.example.com/}}\n\
         \x20   interval: 1s\n    timeout: 1s\npolicy: {{sustained: {}ms}}\n",
        SUSTAINED.as_millis()
    );
    let manifest = mesh_manifest::parse(&source, "bench")
        .map_err(|problems| anyhow::anyhow!("the bench's manifest: {problems:?}"))?;
    let manifest = Some(v1::Manifest::from(&manifest));
    let request = v1::ApplyManifestRequest { manifest, source, expected_version: 0 };
    OperatorClient::new(mesh.channel(leader)?).apply_manifest(request).await?;
    Ok(())
}

/// The time to the `down` status, from the failure and from the report that completed the quorum.
async fn run_trial(scenario: &Scenario, log: &std::path::Path) -> anyhow::Result<(Duration, Duration)> {
    let mut health_log = HealthLog::from_now(log)?;
    let failed = scenario.fail();
    let down = health_log.wait_for(FAILING_REGION, "down", HEALTH_TIMEOUT).await?;
    let quorum_at = scenario.quorum_at().context("the region was down before a quorum reported it")?;
    scenario.heal();
    health_log.wait_for(FAILING_REGION, "healthy", HEALTH_TIMEOUT).await?;
    // A log line has whole microseconds.
    Ok((down.saturating_sub(failed), down.saturating_sub(quorum_at)))
}

async fn status_latency_ms(client: &mut OperatorClient<tonic::transport::Channel>) -> anyhow::Result<f64> {
    let mut durations_ms = Vec::new();
    for _ in 0..REQUEST_SAMPLES {
        let started_at = Instant::now();
        let status = client.get_status(v1::GetStatusRequest { stale: false }).await?.into_inner();
        ensure!(!status.agents.is_empty(), "a status without agents");
        durations_ms.push(started_at.elapsed().as_secs_f64() * 1e3);
    }
    Ok(median(durations_ms))
}

async fn evaluation_latency_ms(client: &mut OperatorClient<tonic::transport::Channel>) -> anyhow::Result<f64> {
    let mut durations_ms = Vec::new();
    for _ in 0..REQUEST_SAMPLES {
        let started_at = Instant::now();
        client.get_evaluation(v1::GetEvaluationRequest { service: SERVICE.to_owned(), to: String::new() }).await?;
        durations_ms.push(started_at.elapsed().as_secs_f64() * 1e3);
    }
    Ok(median(durations_ms))
}

fn print_report(measurement: &Measurement, smallest: Option<&Measurement>) {
    let agents = measurement.agents as f64;
    let cpu: f64 = measurement.cpu_ms_per_s.iter().sum();
    let all = |values: &[f64]| -> Value { values.iter().map(|value| rounded(*value, 1)).collect::<Vec<_>>().into() };
    let details = json!({
        "agents": measurement.agents,
        "own_p50_ms": rounded(measurement.own.percentile(50), 1), "own_p99_ms": rounded(measurement.own.percentile(99), 1),
        "from_failure_p50_ms": rounded(measurement.total.percentile(50), 0),
        "from_failure_p99_ms": rounded(measurement.total.percentile(99), 0),
        "sustained_ms": SUSTAINED.as_millis(), "trials": measurement.own.latencies.len(),
        "cpu_ms_per_s_leader_first": all(&measurement.cpu_ms_per_s), "cpu_ms_per_s": rounded(cpu, 1),
        "cpu_ms_per_s_per_agent": rounded(cpu / agents, 4),
        "cpu_us_per_signal": rounded(cpu * 1e3 / (agents * SIGNALS_PER_S), 1),
        "more_cpu_us_per_more_signal": marginal_cost(smallest, measurement, |sample| sample.cpu_ms_per_s.iter().sum::<f64>() * 1e3 / SIGNALS_PER_S),
        "more_leader_kb_per_more_session": marginal_cost(smallest, measurement, |sample| sample.rss_mb.first().copied().unwrap_or_default() * 1e3),
        "rss_mb_leader_first": all(&measurement.rss_mb),
        "pong_p50_ms": rounded(measurement.pongs.percentile(50), 1), "pong_p99_ms": rounded(measurement.pongs.percentile(99), 1),
        "pongs": measurement.pongs.latencies.len(),
        "status_ms": rounded(measurement.status_ms, 1), "evaluation_ms": rounded(measurement.evaluation_ms, 1),
        "certificates_s": rounded(measurement.certificates.as_secs_f64(), 1),
        "joining_cpu_ms_per_agent": rounded(measurement.joining_cpu_ms.0 / agents, 2),
        "joining_simulator_cpu_ms_per_agent": rounded(measurement.joining_cpu_ms.1 / agents, 2),
        "joined_s": rounded(measurement.joined.as_secs_f64(), 1), "join_retries": measurement.retries,
        "sessions_lost": measurement.lost, "simulator_cpu_ms_per_s": rounded(measurement.simulator_cpu_ms_per_s, 1),
        "load": measurement.load,
    });
    let name = format!("many_agents_{}", measurement.agents);
    let peer = smallest.map(|smallest| smallest.own.percentile(50));
    report::line(&name, "ms", measurement.own.percentile(50), "the smallest size of the same run", peer, details);
}

/// By how much it grew for each agent more.
fn marginal_cost(
    smallest: Option<&Measurement>,
    measurement: &Measurement,
    metric: impl Fn(&Measurement) -> f64,
) -> Value {
    let Some(smallest) = smallest.filter(|smallest| smallest.agents < measurement.agents) else { return Value::Null };
    rounded((metric(measurement) - metric(smallest)) / (measurement.agents - smallest.agents) as f64, 1).into()
}
