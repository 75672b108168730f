//! `fence_reopened_postgresql`, `fence_reopened_rds`: after a failover an outsider reopens the fence of the former primary,
//! while a client tries to write to it. The time until its last acknowledged write. For RDS it counts from the first
//! write, and leaves out the time in which the AWS double worked on the instance.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use mesh_demo::child::{Processes, Programs};
use mesh_demo::critical_path::union_ms;
use mesh_demo::deployment::{Deployment, ProgressLog};
use mesh_demo::double::DoubleClient;
use mesh_demo::shop::{NEW, OLD, SERVICE};
use mesh_demo::writers::Writers;
use mesh_runtime::clock::unix_now;
use mesh_suite::ExternalClient;
use mesh_suite::orders::FenceMethod;
use mesh_suite::random_operator::Testbed;
use meshctl::output::Output;

use crate::bench_env::BenchEnv;
use crate::report;

const POSTGRESQL_GOAL_MS: f64 = 2_000.0;
const RDS_GOAL_MS: f64 = 30_000.0;
/// A fence that is closed later counts as never closed.
const POSTGRESQL_REFENCE_TIMEOUT: Duration = Duration::from_secs(20);
const RDS_REFENCE_TIMEOUT: Duration = Duration::from_secs(90);
/// Without a write for so long, the database is fenced.
const QUIET_PERIOD: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Run n waits n times this long first, so that the runs meet different moments between two checks of the fence.
const POSTGRESQL_OFFSET: Duration = Duration::from_millis(370);
const RDS_OFFSET: Duration = Duration::from_millis(3_700);
const INSTANCE: &str = "shop-prod-postgres";
const OPEN_GROUP: &str = "sg-open-us-east-1";

type Times = Vec<Option<f64>>;

pub fn run(env: &BenchEnv, runs: u32) -> anyhow::Result<()> {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build();
    if let Some(reason) = Testbed::skip_reason() {
        eprintln!("bench: fence_reopened_postgresql is skipped: {reason}");
    } else {
        let builds = env.builds().map(|programs| runtime()?.block_on(postgresql(programs, runs)));
        report::time_to_event(
            "fence_reopened_postgresql",
            POSTGRESQL_GOAL_MS,
            &builds.collect::<anyhow::Result<Vec<_>>>()?,
        );
    }
    let builds = env.builds().map(|programs| runtime()?.block_on(rds(env, programs, runs)));
    report::time_to_event("fence_reopened_rds", RDS_GOAL_MS, &builds.collect::<anyhow::Result<Vec<_>>>()?);
    Ok(())
}

async fn postgresql(programs: &Programs, runs: u32) -> anyhow::Result<Times> {
    let mut testbed = Testbed::start(programs, false, FenceMethod::Demote, POSTGRESQL_REFENCE_TIMEOUT)
        .await
        .map_err(anyhow::Error::msg)?;
    testbed.perform_all("meshctl failover orders --to STANDBY; wait").await.map_err(anyhow::Error::msg)?;
    let mut times = Vec::new();
    // A fence that stays open cannot be reopened.
    while times.len() < runs as usize && !times.contains(&None) {
        tokio::time::sleep(POSTGRESQL_OFFSET * u32::try_from(times.len())?).await;
        testbed.perform_all("reopen-fence standby; wait").await.map_err(anyhow::Error::msg)?;
        let history = testbed.history();
        let opened = history.external_unfences.last().context("the fence was reopened")?.from;
        let last_write = history.application(0).iter().rfind(|attempt| attempt.row().is_some());
        let unfenced_for = last_write.context("no client wrote a row")?.completed_at.saturating_sub(opened);
        times.push((unfenced_for < POSTGRESQL_REFENCE_TIMEOUT).then_some(unfenced_for.as_secs_f64() * 1e3));
    }
    Ok(times)
}

async fn rds(env: &BenchEnv, programs: &Programs, runs: u32) -> anyhow::Result<Times> {
    let (dir, output) = (env.dir()?, Output::new(true));
    let progress = ProgressLog { output: &output, started_at: Instant::now() };
    let deployment =
        Deployment::start(dir.path(), programs.clone(), || Processes::attached(programs), &progress).await?;
    let failover = ["failover", SERVICE, "--to", NEW, "--yes"];
    let exit = programs.meshctl(&deployment.layout.profile()).args(failover).output().await?;
    ensure!(exit.status.success(), "meshctl failover: {}", String::from_utf8_lossy(&exit.stderr));
    let database = deployment.world.database(&deployment.ready, OLD).context("the old region has a database")?;
    let writers = Writers::start(&[(OLD.to_owned(), database)]);
    let outsider = ExternalClient::at(deployment.ready.aws.clone()).await;
    let double = DoubleClient::new(&deployment.ready.aws).map_err(anyhow::Error::msg)?;
    let mut times = Vec::new();
    while times.len() < runs as usize && !times.contains(&None) {
        tokio::time::sleep(RDS_OFFSET * u32::try_from(times.len())?).await;
        let opened_ms = unix_now().as_millis();
        outsider.security_groups(OLD, INSTANCE, OPEN_GROUP).await;
        times.push(if is_fenced_again(&writers).await {
            Some(unfenced_ms(&double, opened_ms).await? as f64)
        } else {
            None
        });
    }
    Ok(times)
}

async fn is_fenced_again(writers: &Writers) -> bool {
    let (started_at, mut last_write, mut count) = (Instant::now(), Instant::now(), writers.accepted_in(OLD));
    while last_write.elapsed() < QUIET_PERIOD && started_at.elapsed() < RDS_REFENCE_TIMEOUT {
        tokio::time::sleep(POLL_INTERVAL).await;
        if writers.accepted_in(OLD) > count {
            (last_write, count) = (Instant::now(), writers.accepted_in(OLD));
        }
    }
    last_write.elapsed() >= QUIET_PERIOD
}

async fn unfenced_ms(double: &DoubleClient, opened_ms: u64) -> anyhow::Result<u64> {
    let spans = double.write_spans().await.map_err(anyhow::Error::msg)?;
    let spans = || spans.iter().filter(|span| span.region == OLD && span.to_ms >= opened_ms);
    let from = spans().map(|span| span.from_ms.max(opened_ms)).min().context("the reopened instance took no write")?;
    let until = spans().map(|span| span.to_ms).max().unwrap_or(from);
    let activities = double.activities().await.map_err(anyhow::Error::msg)?;
    let own = activities.iter().filter(|activity| activity.resource.split('/').any(|part| part == INSTANCE));
    let busy = own.map(|activity| (activity.started_ms.max(from), activity.ended_ms.unwrap_or(until).min(until)));
    Ok((until - from).saturating_sub(union_ms(busy.collect())))
}
