//! `reprotect_overhead`: the wall time of `meshctl service reprotect` on the AWS double, minus the time in which RDS itself worked on the
//! run's critical path. The demo's service switches over before each run, there and back in turns.
//!
//! `report`: the wall time of `meshctl run show -o html` for each of these switchovers.

use std::time::Instant;

use anyhow::{Context, ensure};
use mesh_core::kinds::rds::RdsStep;
use mesh_core::model::ids::{RunId, ServiceId};
use mesh_core::plan::{Action, PlanKind, ResourceStep, Step};
use mesh_core::state::run::Run;
use mesh_demo::child::Processes;
use mesh_demo::critical_path::provider_time_ms;
use mesh_demo::deployment::{Deployment, ProgressLog};
use mesh_demo::double::{Activity, DoubleClient};
use mesh_demo::shop::{NEW, OLD, SERVICE};
use meshctl::mesh::Mesh;
use meshctl::output::Output;
use serde_json::{Value, json};

use crate::bench_env::BenchEnv;
use crate::report;
use crate::stats::{median, rounded};

const GOAL_MS: f64 = 1_000.0;
const REPORT_GOAL_MS: f64 = 1_000.0;

pub async fn run(env: &BenchEnv, runs: usize) -> anyhow::Result<()> {
    let dir = env.dir()?;
    let output = Output::new(true);
    let progress = ProgressLog { output: &output, started_at: Instant::now() };
    let deployment =
        Deployment::start(dir.path(), env.programs.clone(), || Processes::attached(&env.programs), &progress).await?;
    let (mut overheads, mut provider_times, mut reports) = (Vec::new(), Vec::new(), Vec::new());
    for to in [NEW, OLD].into_iter().cycle().take(runs) {
        meshctl(&deployment, &["switchover", SERVICE, "--to", to, "--yes"]).await?;
        reports.push(report_ms(&deployment).await?);
        let started_at = Instant::now();
        meshctl(&deployment, &["service", "reprotect", SERVICE, "--yes"]).await?;
        let wall = started_at.elapsed().as_secs_f64() * 1e3;
        let provider_time = provider_ms(&deployment).await? as f64;
        overheads.push(wall - provider_time);
        provider_times.push(provider_time);
    }
    let details = json!({
        "runs": runs, "goal_ms": GOAL_MS, "beyond_goal": overheads.iter().filter(|ms| **ms > GOAL_MS).count(),
        "all": overheads.iter().map(|ms| rounded(*ms, 0)).collect::<Vec<_>>(),
    });
    let peer = "the provider's own time in the same runs";
    report::line("reprotect_overhead", "ms", median(overheads), peer, Some(median(provider_times)), details);
    let all: Vec<f64> = reports.iter().map(|ms| rounded(*ms, 0)).collect();
    report::line(
        "report",
        "ms",
        median(reports),
        "the goal",
        Some(REPORT_GOAL_MS),
        json!({ "runs": runs, "all": all }),
    );
    Ok(())
}

async fn meshctl(deployment: &Deployment, args: &[&str]) -> anyhow::Result<()> {
    let output = deployment.programs.meshctl(&deployment.layout.profile()).args(args).output().await?;
    ensure!(output.status.success(), "meshctl {}: {}", args.join(" "), String::from_utf8_lossy(&output.stderr));
    Ok(())
}

async fn newest_run(deployment: &Deployment) -> anyhow::Result<Run> {
    let mesh = Mesh::open(&meshctl::profile::load(Some(&deployment.layout.profile()))?)?;
    let runs = mesh.runs(Some(&ServiceId::new(SERVICE)?), 1).await?;
    Ok(mesh.run(&RunId::new(&*runs.first().context("the service has no run")?.run)?).await?)
}

/// From the start of the command to its end, for the newest run.
async fn report_ms(deployment: &Deployment) -> anyhow::Result<f64> {
    let run = newest_run(deployment).await?;
    let started_at = Instant::now();
    meshctl(deployment, &["run", "show", run.id.as_str(), "-o", "html"]).await?;
    Ok(started_at.elapsed().as_secs_f64() * 1e3)
}

/// The provider's own time in the newest run, which is a `reprotect`.
async fn provider_ms(deployment: &Deployment) -> anyhow::Result<u64> {
    let run = newest_run(deployment).await?;
    ensure!(run.plan.kind == PlanKind::Reprotect, "the newest run, {}, is no protect", run.id);
    let double = DoubleClient::new(&deployment.ready.aws).map_err(anyhow::Error::msg)?;
    let mut activities = double.activities().await.map_err(anyhow::Error::msg)?;
    activities.extend(run.plan.steps.iter().filter_map(|step| first_lag(&run, step)));
    Ok(provider_time_ms(&run, &activities))
}

/// RDS publishes a replica's lag once a period. The wait until the data point that ended the step is the provider's time too.
fn first_lag(run: &Run, step: &Step) -> Option<Activity> {
    let Action::Resource(ResourceStep::Rds(RdsStep::AwaitLag { instance, .. })) = &step.action else { return None };
    let work = &run.steps.get(&step.id)?.forward;
    let read_back: Value = serde_json::from_str(&work.intents.last()?.outcome.as_ref()?.read_back).ok()?;
    Some(Activity {
        resource: instance.clone(),
        operation: "first lag".to_owned(),
        started_ms: work.started_at?.as_millis(),
        ended_ms: Some(read_back.get("measured_at_ms")?.as_u64()?),
    })
}
