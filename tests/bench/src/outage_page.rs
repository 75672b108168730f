//! `outage_page`: both servers of a real PostgreSQL pair are stopped. From the last acknowledged write until a webhook
//! receives a page. Each run has a mesh of its own, since a problem that returns is not paged again.

use std::time::Duration;

use mesh_demo::child::Programs;
use mesh_suite::orders::FenceMethod;
use mesh_suite::random_operator::Testbed;

use crate::bench_env::BenchEnv;
use crate::report;

/// The testbed's `sustained` of 3 s, and 5 s.
const GOAL_MS: f64 = 8_000.0;
/// A later page counts as never.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);

pub fn run(env: &BenchEnv, runs: u32) -> anyhow::Result<()> {
    if let Some(reason) = Testbed::skip_reason() {
        eprintln!("bench: outage_page is skipped: {reason}");
        return Ok(());
    }
    let mut builds = vec![Vec::new(); env.builds().count()];
    for _ in 0..runs {
        for (programs, times) in env.builds().zip(&mut builds) {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            times.push(runtime.block_on(run_trial(programs)).map_err(anyhow::Error::msg)?);
        }
    }
    report::time_to_event("outage_page", GOAL_MS, &builds);
    Ok(())
}

async fn run_trial(programs: &Programs) -> Result<Option<f64>, String> {
    let mut testbed = Testbed::start(programs, false, FenceMethod::Demote, PAGE_TIMEOUT).await?;
    testbed.perform_all("stop-database standby; stop-database active; wait").await?;
    let history = testbed.history();
    let last_write = history.application(0).iter().rfind(|attempt| attempt.row().is_some());
    let last_write = last_write.ok_or("no client wrote a row")?.completed_at;
    let page = history.pages().map(|(at, _)| at).find(|at| *at > last_write);
    Ok(page.map(|at| (at - last_write).as_secs_f64() * 1e3))
}
