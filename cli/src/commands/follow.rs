//! Following runs until each has ended or needs a person. A lost coordinator is replaced by another one.

use std::time::{Duration, Instant};

use futures::future::join_all;
use mesh_core::controller::engine::switchover_rollback;
use mesh_core::model::ids::RunId;
use mesh_core::plan::{PlanKind, Step, StepRole};
use mesh_core::state::run::{RequiredAction, Run, RunState};

use crate::exit::Exit;
use crate::failure::Failure;
use crate::mesh::Mesh;
use crate::output::Output;
use crate::timings::{StepTimings, comparable_kind};

mod screen;

use screen::ProgressDisplay;

/// Elapsed times are shown in seconds.
const REDRAW_INTERVAL: Duration = Duration::from_secs(1);
/// Watching ends if no coordinator answers for this long. The run continues.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum number of earlier runs from which the usual durations of steps are computed.
const PREVIOUS_RUNS_MAX: usize = 8;
const RUN_SEARCH_LIMIT: u32 = 50;
/// A failover whose target cannot take over continues with another standby within this time, if one is ready.
const RETARGET_TIMEOUT: Duration = Duration::from_secs(3);
const RECONNECT_MIN: Duration = Duration::from_millis(200);
const RECONNECT_MAX: Duration = Duration::from_secs(3);

/// How watching ended.
pub enum FollowResult {
    /// Each run as it was last seen.
    Settled(Vec<Run>),
    /// Ctrl-C.
    Interrupted,
}

/// Whether the run cannot progress without an operator. A blocked switchover can: it unfences its old region.
pub fn is_settled(run: &Run) -> bool {
    let blocked = matches!(run.state, RunState::Blocked { .. });
    run.state.is_terminal() || (blocked && switchover_rollback::due(run, run.started_at).is_none())
}

/// Could the mesh continue with another standby without a person? The run does not show whether one is ready.
pub fn may_change_target(run: &Run) -> bool {
    let RunState::Blocked { need: RequiredAction::Decision { step }, .. } = &run.state else { return false };
    let is_about_target = |step: &Step| {
        step.region == run.plan.to
            && matches!(step.action.role(), StepRole::TargetPreflight | StepRole::Preflight | StepRole::Capacity)
    };
    run.plan.kind == PlanKind::Failover && run.rollback.is_none() && run.plan.step(step).is_some_and(is_about_target)
}

/// The exit code for a set of runs: all done, else whether one waits for a person.
pub fn exit_code(runs: &[Run]) -> Exit {
    if runs.iter().all(|run| run.state == RunState::Done || run.has_moved()) {
        Exit::Ok
    } else if runs.iter().any(|run| matches!(run.state, RunState::Blocked { .. })) {
        Exit::Blocked
    } else {
        Exit::Failed
    }
}

pub async fn follow(mesh: &Mesh, output: &Output, runs: &[RunId]) -> Result<FollowResult, Failure> {
    follow_until(mesh, output, runs, is_settled).await
}

/// Does not wait for clients: the next wave of services, or a script, continues when the service has moved.
pub async fn follow_move(mesh: &Mesh, output: &Output, runs: &[RunId]) -> Result<FollowResult, Failure> {
    follow_until(mesh, output, runs, |run| is_settled(run) || run.has_moved()).await
}

/// Follows the runs of a workflow in turn, until one needs a person or the workflow is settled or `is_over`. Returns the
/// last of those runs, if any, and then the workflow.
pub async fn follow_workflow(
    mesh: &Mesh,
    output: &Output,
    id: &RunId,
    is_finished: fn(&Run) -> bool,
) -> Result<FollowResult, Failure> {
    let runs = async {
        let (mut child_count, mut last, mut announced) = (0, None, None);
        loop {
            let snapshot = mesh.run_snapshot(id).await?;
            let next = snapshot.run.started_runs().nth(child_count).cloned();
            if let Some(next) = next {
                child_count += 1;
                output.note(&format!("{} is run {child_count} of {id}", output.style.bold(next.as_str())));
                let FollowResult::Settled(mut runs) = follow_move(mesh, output, &[next]).await? else {
                    return Ok(FollowResult::Interrupted);
                };
                last = runs.pop();
            } else if is_settled(&snapshot.run)
                || is_finished(&snapshot.run)
                || exit_code(last.as_slice()) == Exit::Blocked
            {
                return Ok(FollowResult::Settled(last.into_iter().chain([snapshot.run]).collect()));
            } else {
                if let Some(wait) = snapshot.waits.first().filter(|wait| announced.as_ref() != Some(&wait.step)) {
                    output.note(&format!("{id}: {}", wait.reason));
                    announced = Some(wait.step.clone());
                }
                tokio::time::sleep(REDRAW_INTERVAL).await;
            }
        }
    };
    tokio::select! {
        biased;
        result = runs => result,
        _ = tokio::signal::ctrl_c() => {
            output.note(&reattach_hint(std::slice::from_ref(id)));
            Ok(FollowResult::Interrupted)
        }
    }
}

async fn follow_until(
    mesh: &Mesh,
    output: &Output,
    runs: &[RunId],
    is_finished: fn(&Run) -> bool,
) -> Result<FollowResult, Failure> {
    let screen = ProgressDisplay::new(output, runs.len() > 1);
    let all = join_all(runs.iter().map(|run| follow_one(mesh, output, &screen, run, is_finished)));
    let result = tokio::select! {
        settled = all => FollowResult::Settled(settled.into_iter().collect::<Result<_, _>>()?),
        () = redraw(&screen) => FollowResult::Interrupted,
        () = load_timings(mesh, &screen, runs) => FollowResult::Interrupted,
        _ = tokio::signal::ctrl_c() => FollowResult::Interrupted,
    };
    screen.end();
    if matches!(result, FollowResult::Interrupted) {
        output.note(&reattach_hint(runs));
    }
    Ok(result)
}

/// Never ends.
async fn redraw(screen: &ProgressDisplay<'_>) {
    let mut ticker = tokio::time::interval(REDRAW_INTERVAL);
    loop {
        ticker.tick().await;
        if !screen.is_interactive() {
            return std::future::pending().await;
        }
        screen.tick();
    }
}

/// Reads earlier runs in the background, for estimates that are optional. Never returns.
async fn load_timings(mesh: &Mesh, screen: &ProgressDisplay<'_>, runs: &[RunId]) {
    if screen.is_interactive() {
        for run in runs {
            if let Ok(timings) = fetch_timings(mesh, run).await {
                screen.set_timings(run, timings);
            }
        }
    }
    std::future::pending().await
}

pub async fn fetch_timings(mesh: &Mesh, run: &RunId) -> Result<StepTimings, Failure> {
    let plan = mesh.run(run).await?.plan;
    let history = mesh.runs_without_workflows(&plan.service, RUN_SEARCH_LIMIT).await?;
    let kinds: Vec<String> = comparable_kind(plan.kind).iter().map(ToString::to_string).chain([plan.label()]).collect();
    let done = history.iter().filter(|history| {
        history.state == RunState::Done.name() && kinds.contains(&history.kind) && history.to == plan.to.as_str()
    });
    let mut previous = Vec::new();
    for line in done.take(PREVIOUS_RUNS_MAX) {
        let id: RunId = line.run.parse().map_err(Failure::invalid_response)?;
        previous.push(mesh.run(&id).await?);
    }
    Ok(StepTimings::from_runs(&previous))
}

pub fn reattach_hint(runs: &[RunId]) -> String {
    let commands: Vec<String> = runs.iter().map(|run| format!("  meshctl run watch {run}")).collect();
    format!("\nNo longer watching; the run continues. To watch it again:\n{}", commands.join("\n"))
}

async fn follow_one(
    mesh: &Mesh,
    output: &Output,
    screen: &ProgressDisplay<'_>,
    id: &RunId,
    is_finished: fn(&Run) -> bool,
) -> Result<Run, Failure> {
    let mut last_seen = Instant::now();
    let mut backoff = RECONNECT_MIN;
    // The run, and the deadline until which it may still continue.
    let mut blocked: Option<(Run, tokio::time::Instant)> = None;
    loop {
        let disconnect = match mesh.watch(id).await {
            Ok(mut stream) => loop {
                let next = match &blocked {
                    Some((run, until)) => match tokio::time::timeout_at(*until, stream.next()).await {
                        Ok(next) => next,
                        Err(_) => return Ok(run.clone()),
                    },
                    None => stream.next().await,
                };
                match next {
                    Ok(Some(snapshot)) => {
                        (last_seen, backoff) = (Instant::now(), RECONNECT_MIN);
                        let run = snapshot.run.clone();
                        screen.show(snapshot);
                        if !is_finished(&run) {
                            blocked = None;
                        } else if may_change_target(&run) {
                            let until = blocked.map(|(_, until)| until);
                            let until = until.unwrap_or_else(|| tokio::time::Instant::now() + RETARGET_TIMEOUT);
                            blocked = Some((run, until));
                        } else {
                            return Ok(run);
                        }
                    }
                    Ok(None) => break None,
                    Err(failure) => break Some(failure),
                }
            },
            Err(failure) => Some(failure),
        };
        if let Some(failure) = disconnect {
            check_retryable(&failure, last_seen, id)?;
            screen.note(&format!("  {}", output.style.dim("connection lost; trying another coordinator …")));
        }
        if let Some((run, _)) = blocked.as_ref().filter(|(_, until)| *until <= tokio::time::Instant::now()) {
            return Ok(run.clone());
        }
        tokio::time::sleep(backoff).await;
        backoff = (backoff * 2).min(RECONNECT_MAX);
    }
}

/// Fails on an error that every coordinator would repeat, or after too long a silence.
fn check_retryable(failure: &Failure, last_seen: Instant, run: &RunId) -> Result<(), Failure> {
    let is_transient = matches!(failure.exit, Exit::Unreachable | Exit::Failed);
    if is_transient && last_seen.elapsed() < UNREACHABLE_TIMEOUT {
        return Ok(());
    }
    let failure = failure.clone();
    if is_transient {
        return Err(
            failure.hint(format!("the run continues automatically when it can; `meshctl run watch {run}` shows it"))
        );
    }
    Err(failure)
}
