//! Code shared by all scenarios: the directory, shutdown, a report that is always printed, and running `meshctl`.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use meshctl::commands::Context;
use meshctl::exit::Exit;
use meshctl::failure::{CommandResult, Failure};
use meshctl::output::Output;
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};

use crate::child::Programs;
use crate::deployment::Deployment;
use crate::writers::Writers;

/// Writes that must be accepted before anything happens, so that "lost" and "twice" can be seen.
const WARM_UP_WRITES: usize = 100;
const WARM_UP_TIMEOUT: Duration = Duration::from_secs(60);
pub const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// What a scenario found out.
pub trait ScenarioReport: Serialize {
    fn fail(&mut self, reason: String);

    /// Records a failure message for every violated guarantee. Returns true if there is none.
    fn finalize(&mut self) -> bool;

    fn report(&self) -> String;
}

/// SIGINT or SIGTERM.
pub async fn shutdown_signal() {
    let (Ok(mut interrupt), Ok(mut terminate)) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
    else {
        return std::future::pending().await;
    };
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
}

pub async fn run_scenario<V: ScenarioReport>(
    context: &Context,
    mut report: V,
    execute: impl AsyncFnOnce(&Output, &Path, Programs, &mut V) -> Result<(), Failure>,
) -> CommandResult {
    let programs = Programs::find()?;
    let dir = tempfile::Builder::new().prefix("mesh-demo-").tempdir();
    let dir = dir.map_err(|error| Failure::failed(format!("cannot make a directory for the demo: {error}")))?;
    let output = &context.output;
    let result = tokio::select! {
        result = execute(output, dir.path(), programs, &mut report) => result,
        () = shutdown_signal() => {
            output.note("interrupted; stopping all processes of the demo");
            return Ok(Exit::Interrupted);
        }
    };
    if let Err(failure) = result {
        report.fail(failure.to_string());
    }
    let passed = report.finalize();
    output.emit(&report, || report.report())?;
    if passed {
        return Ok(Exit::Ok);
    }
    let kept = dir.keep();
    output.note(&format!("logs and files of all processes are kept in {}", kept.display()));
    Ok(Exit::Failed)
}

pub async fn warm_up(writers: &Writers, region: &str) -> Result<(), Failure> {
    let deadline = Instant::now() + WARM_UP_TIMEOUT;
    while writers.accepted_in(region) < WARM_UP_WRITES {
        if Instant::now() >= deadline {
            let accepted = writers.accepted_in(region);
            return Err(Failure::failed(format!(
                "the database in {region} accepted only {accepted} writes during the warm-up"
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// The real command, as an operator gives it, with its own live progress.
pub async fn run_meshctl(
    output: &Output,
    deployment: &Deployment,
    args: &[&str],
    time_limit: Duration,
) -> Result<(), Failure> {
    let mut command = deployment.programs.meshctl(&deployment.layout.profile_of("operator"));
    command.args(args).stdout(Stdio::from(std::io::stderr()));
    if !output.style.color {
        command.env("NO_COLOR", "1");
    }
    let fail = |reason: String| Failure::failed(format!("meshctl {} {reason}", args.join(" ")));
    let mut child = command.spawn().map_err(|error| fail(format!("cannot be run: {error}")))?;
    let result = tokio::time::timeout(time_limit, child.wait()).await;
    let status = result
        .map_err(|_| fail(format!("did not end within {} s", time_limit.as_secs())))?
        .map_err(|error| fail(format!("was lost: {error}")))?;
    if status.success() { Ok(()) } else { Err(fail(format!("exited with {status}"))) }
}

/// The last lines of a report.
pub fn format_summary(failures: &[String]) -> String {
    if failures.is_empty() {
        return "\nAll checks passed.\n".to_owned();
    }
    let lines: String = failures.iter().map(|failure| format!("  - {failure}\n")).collect();
    format!("\nSome checks FAILED:\n{lines}")
}
