//! `footprint_*`: the demo's mesh at rest, its service applied and its probes running, beside etcd at rest.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use mesh_demo::child::Processes;
use mesh_demo::configs::Layout;
use mesh_demo::deployment::{Deployment, ProgressLog};
use meshctl::output::Output;
use serde_json::json;

use crate::bench_env::BenchEnv;
use crate::etcd::{Etcd, Security};
use crate::procfs::{anonymous_mb, cpu_seconds, rss_mb, threads};
use crate::report;
use crate::stats::{median, rounded};

/// Start-up is over: manifests are applied, first probes made.
const SETTLE_TIME: Duration = Duration::from_secs(10);
const AGENT_MB_GOAL: f64 = 12.0;
const COORDINATOR_MB_GOAL: f64 = 25.0;

#[derive(Debug)]
struct Footprint {
    rss_mb: f64,
    rss_mb_all: Vec<f64>,
    anonymous_mb: f64,
    cpu_percent: f64,
    threads: usize,
    binary_mb: f64,
}

pub async fn run(env: &BenchEnv, window: Duration) -> anyhow::Result<()> {
    let dir = env.dir()?;
    let output = Output::new(true);
    let progress = ProgressLog { output: &output, started_at: Instant::now() };
    let programs = env.programs.clone();
    let deployment = Deployment::start(dir.path(), programs, || Processes::attached(&env.programs), &progress).await?;
    let layout = Layout { dir: dir.path().to_owned() };
    let etcd = match env.etcd {
        Some(_) => Some(Etcd::start(env, &layout, Security::MutualTls, None).await.context("etcd")?),
        None => None,
    };
    tokio::time::sleep(SETTLE_TIME).await;
    let pids_of = |prefix: &str| -> Vec<u32> {
        deployment.mesh.all.iter().filter(|process| process.name.starts_with(prefix)).map(|p| p.pid()).collect()
    };
    let (coordinators, agents) = (pids_of("coordinator-"), pids_of("agent-"));
    let etcds = etcd.as_ref().map(Etcd::pids).unwrap_or_default();
    let all: Vec<u32> = coordinators.iter().chain(&agents).chain(&etcds).copied().collect();
    let before = all.iter().map(|pid| cpu_seconds(*pid)).collect::<anyhow::Result<Vec<_>>>()?;
    tokio::time::sleep(window).await;
    let mut cpu_percent = std::collections::BTreeMap::new();
    for (pid, before) in all.iter().zip(before) {
        cpu_percent.insert(*pid, (cpu_seconds(*pid)? - before) / window.as_secs_f64() * 100.0);
    }
    let measure = |pids: &[u32], program: &Path| -> anyhow::Result<Footprint> {
        let rss = pids.iter().map(|pid| rss_mb(*pid)).collect::<anyhow::Result<Vec<_>>>()?;
        let anonymous = pids.iter().map(|pid| anonymous_mb(*pid)).collect::<anyhow::Result<Vec<_>>>()?;
        Ok(Footprint {
            rss_mb: rss.iter().copied().fold(0.0, f64::max),
            rss_mb_all: rss.iter().map(|mb| rounded(*mb, 1)).collect(),
            anonymous_mb: anonymous.into_iter().fold(0.0, f64::max),
            cpu_percent: median(pids.iter().filter_map(|pid| cpu_percent.get(pid).copied())),
            threads: pids.first().map_or(Ok(0), |pid| threads(*pid))?,
            binary_mb: std::fs::metadata(program)?.len() as f64 / (1024.0 * 1024.0),
        })
    };
    let coordinator = measure(&coordinators, &env.programs.coordinator)?;
    let agent = measure(&agents, &env.programs.agent)?;
    let peer = match &env.etcd {
        Some(program) => Some(measure(&etcds, program)?),
        None => None,
    };
    let name = match peer {
        Some(_) => format!("{} at rest", env.etcd_version()),
        None => "skipped: etcd is not installed (apt-get install etcd-server)".to_owned(),
    };
    let detail = |own: &Footprint, goal: f64| {
        json!({
            "goal": goal, "all": own.rss_mb_all, "idle_cpu_percent": rounded(own.cpu_percent, 2),
            "threads": own.threads, "binary_mb": rounded(own.binary_mb, 1), "window_s": window.as_secs(),
            "anonymous_mb": rounded(own.anonymous_mb, 1),
            "peer_anonymous_mb": peer.as_ref().map(|peer| rounded(peer.anonymous_mb, 1)),
            "skipped": u32::from(peer.is_none()),
            "peer_idle_cpu_percent": peer.as_ref().map(|peer| rounded(peer.cpu_percent, 2)),
            "peer_binary_mb": peer.as_ref().map(|peer| rounded(peer.binary_mb, 1)),
        })
    };
    let peer_rss = peer.as_ref().map(|peer| peer.rss_mb);
    let details = detail(&coordinator, COORDINATOR_MB_GOAL);
    report::line("footprint_coordinator", "MB RSS", coordinator.rss_mb, &name, peer_rss, details);
    let details = detail(&agent, AGENT_MB_GOAL);
    report::line("footprint_agent", "MB RSS", agent.rss_mb, &name, peer_rss, details);
    Ok(())
}
