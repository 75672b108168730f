//! `protect_overhead`: the wall time of `meshctl service reprotect` on the AWS double, minus the time in which RDS itself worked on the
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
use mesh_demo::double::{Activity, Double};
use mesh_demo::floor::floor_ms;
use mesh_demo::maip::{NEW, OLD, SERVICE};
use mesh_demo::stand::{Stand, Story};
use meshctl::mesh::Mesh;
use meshctl::output::Output;
use serde_json::{Value, json};

use crate::report;
use crate::site::Site;
use crate::stats::{median, rounded};

const GOAL_MS: f64 = 1_000.0;
const REPORT_GOAL_MS: f64 = 1_000.0;

pub async fn run(site: &Site, runs: usize) -> anyhow::Result<()> {
    let dir = site.dir()?;
    let output = Output::new(true);
    let story = Story { output: &output, began: Instant::now() };
    let stand =
        Stand::raise(dir.path(), site.programs.clone(), || Processes::tied_to_us(&site.programs), &story).await?;
    let (mut overheads, mut floors, mut reports) = (Vec::new(), Vec::new(), Vec::new());
    for to in [NEW, OLD].into_iter().cycle().take(runs) {
        meshctl(&stand, &["switchover", SERVICE, "--to", to, "--yes"]).await?;
        reports.push(report_ms(&stand).await?);
        let began = Instant::now();
        meshctl(&stand, &["service", "reprotect", SERVICE, "--yes"]).await?;
        let wall = began.elapsed().as_secs_f64() * 1e3;
        let floor = provider_ms(&stand).await? as f64;
        overheads.push(wall - floor);
        floors.push(floor);
    }
    let more = json!({
        "runs": runs, "goal_ms": GOAL_MS, "beyond_goal": overheads.iter().filter(|ms| **ms > GOAL_MS).count(),
        "all": overheads.iter().map(|ms| rounded(*ms, 0)).collect::<Vec<_>>(),
    });
    let peer = "the provider's own time in the same runs";
    report::line("protect_overhead", "ms", median(overheads), peer, Some(median(floors)), more);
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

async fn meshctl(stand: &Stand, args: &[&str]) -> anyhow::Result<()> {
    let ended = stand.programs.meshctl(&stand.layout.profile()).args(args).output().await?;
    ensure!(ended.status.success(), "meshctl {}: {}", args.join(" "), String::from_utf8_lossy(&ended.stderr));
    Ok(())
}

async fn newest_run(stand: &Stand) -> anyhow::Result<Run> {
    let mesh = Mesh::open(&meshctl::profile::load(Some(&stand.layout.profile()))?)?;
    let runs = mesh.runs(Some(&ServiceId::new(SERVICE)?), 1).await?;
    Ok(mesh.run(&RunId::new(&*runs.first().context("the service has no run")?.run)?).await?)
}

/// From the start of the command to its end, for the newest run.
async fn report_ms(stand: &Stand) -> anyhow::Result<f64> {
    let run = newest_run(stand).await?;
    let began = Instant::now();
    meshctl(stand, &["run", "show", run.id.as_str(), "-o", "html"]).await?;
    Ok(began.elapsed().as_secs_f64() * 1e3)
}

/// The provider's own time in the newest run, which is a `protect`.
async fn provider_ms(stand: &Stand) -> anyhow::Result<u64> {
    let run = newest_run(stand).await?;
    ensure!(run.plan.kind == PlanKind::Protect, "the newest run, {}, is no protect", run.id);
    let double = Double::new(&stand.ready.aws).map_err(anyhow::Error::msg)?;
    let mut activities = double.activities().await.map_err(anyhow::Error::msg)?;
    activities.extend(run.plan.steps.iter().filter_map(|step| first_lag(&run, step)));
    Ok(floor_ms(&run, &activities))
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
