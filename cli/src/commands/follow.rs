//! Following runs until each has ended or needs a person. A lost coordinator is replaced by another one.

use std::time::{Duration, Instant};

use futures::future::join_all;
use mesh_core::controller::engine::gives_back;
use mesh_core::model::ids::RunId;
use mesh_core::plan::{PlanKind, Role, Step};
use mesh_core::state::run::{Need, Run, RunState};

use crate::exit::Exit;
use crate::failure::Failure;
use crate::mesh::Mesh;
use crate::output::Output;
use crate::pace::{Pace, drilled_as};

mod screen;

use screen::Screen;

/// Elapsed times are shown in seconds.
const REDRAW_EVERY: Duration = Duration::from_secs(1);
/// Watching ends if no coordinator answers for this long. The run continues.
const SILENCE_MAX: Duration = Duration::from_secs(300);
/// Maximum number of earlier runs from which the usual durations of steps are computed.
const FORMER_MAX: usize = 8;
const RUNS_LOOKED_AT: u32 = 50;
/// A failover whose target cannot take over continues with another standby within this time, if one is ready.
const GOES_ON_WITHIN: Duration = Duration::from_secs(3);
const RECONNECT_MIN: Duration = Duration::from_millis(200);
const RECONNECT_MAX: Duration = Duration::from_secs(3);

/// How watching ended.
pub enum Followed {
    /// Each run as it was last seen.
    Settled(Vec<Run>),
    /// Ctrl-C.
    Interrupted,
}

/// Whether the run cannot progress without a person. A held switchover can: it reopens its old region.
pub fn is_settled(run: &Run) -> bool {
    let held = matches!(run.state, RunState::Held { .. });
    run.state.is_terminal() || (held && gives_back::due(run, run.started_at).is_none())
}

/// Could the mesh continue with another standby without a person? The run does not show whether one is ready.
pub fn may_change_target(run: &Run) -> bool {
    let RunState::Held { need: Need::Decision { step }, .. } = &run.state else { return false };
    let is_about_target = |step: &Step| {
        step.region == run.plan.to && matches!(step.action.role(), Role::LookAtTarget | Role::Look | Role::Capacity)
    };
    run.plan.kind == PlanKind::Failover && run.unwind.is_none() && run.plan.step(step).is_some_and(is_about_target)
}

/// The exit code for a set of runs: all done, else whether one waits for a person.
pub fn exit_of(runs: &[Run]) -> Exit {
    if runs.iter().all(|run| run.state == RunState::Done || run.has_moved()) {
        Exit::Ok
    } else if runs.iter().any(|run| matches!(run.state, RunState::Held { .. })) {
        Exit::Held
    } else {
        Exit::Failed
    }
}

pub async fn follow(mesh: &Mesh, output: &Output, runs: &[RunId]) -> Result<Followed, Failure> {
    follow_until(mesh, output, runs, is_settled).await
}

/// Does not wait for clients: the next wave of services, or a script, continues when the service has moved.
pub async fn follow_move(mesh: &Mesh, output: &Output, runs: &[RunId]) -> Result<Followed, Failure> {
    follow_until(mesh, output, runs, |run| is_settled(run) || run.has_moved()).await
}

/// Follows the runs of a workflow in turn, until one needs a person or the workflow is settled or `is_over`. Returns the
/// last of those runs, if any, and then the workflow.
pub async fn follow_workflow(
    mesh: &Mesh,
    output: &Output,
    id: &RunId,
    is_over: fn(&Run) -> bool,
) -> Result<Followed, Failure> {
    let runs = async {
        let (mut followed, mut last, mut announced) = (0, None, None);
        loop {
            let seen = mesh.see(id).await?;
            let next = seen.run.started_runs().nth(followed).cloned();
            if let Some(next) = next {
                followed += 1;
                output.note(&format!("{} is run {followed} of {id}", output.paint.bold(next.as_str())));
                let Followed::Settled(mut runs) = follow_move(mesh, output, &[next]).await? else {
                    return Ok(Followed::Interrupted);
                };
                last = runs.pop();
            } else if is_settled(&seen.run) || is_over(&seen.run) || exit_of(last.as_slice()) == Exit::Held {
                return Ok(Followed::Settled(last.into_iter().chain([seen.run]).collect()));
            } else {
                if let Some(wait) = seen.waits.first().filter(|wait| announced.as_ref() != Some(&wait.step)) {
                    output.note(&format!("{id}: {}", wait.reason));
                    announced = Some(wait.step.clone());
                }
                tokio::time::sleep(REDRAW_EVERY).await;
            }
        }
    };
    tokio::select! {
        biased;
        followed = runs => followed,
        _ = tokio::signal::ctrl_c() => {
            output.note(&come_back(std::slice::from_ref(id)));
            Ok(Followed::Interrupted)
        }
    }
}

async fn follow_until(
    mesh: &Mesh,
    output: &Output,
    runs: &[RunId],
    is_over: fn(&Run) -> bool,
) -> Result<Followed, Failure> {
    let screen = Screen::new(output, runs.len() > 1);
    let all = join_all(runs.iter().map(|run| follow_one(mesh, output, &screen, run, is_over)));
    let followed = tokio::select! {
        settled = all => Followed::Settled(settled.into_iter().collect::<Result<_, _>>()?),
        () = redraw(&screen) => Followed::Interrupted,
        () = learn(mesh, &screen, runs) => Followed::Interrupted,
        _ = tokio::signal::ctrl_c() => Followed::Interrupted,
    };
    screen.end();
    if matches!(followed, Followed::Interrupted) {
        output.note(&come_back(runs));
    }
    Ok(followed)
}

/// Never ends.
async fn redraw(screen: &Screen<'_>) {
    let mut seconds = tokio::time::interval(REDRAW_EVERY);
    loop {
        seconds.tick().await;
        if !screen.redraws() {
            return std::future::pending().await;
        }
        screen.tick();
    }
}

/// Reads earlier runs in the background, for estimates that are optional. Never returns.
async fn learn(mesh: &Mesh, screen: &Screen<'_>, runs: &[RunId]) {
    if screen.redraws() {
        for run in runs {
            if let Ok(pace) = pace_of(mesh, run).await {
                screen.learn(run, pace);
            }
        }
    }
    std::future::pending().await
}

pub async fn pace_of(mesh: &Mesh, run: &RunId) -> Result<Pace, Failure> {
    let plan = mesh.run(run).await?.plan;
    let known = mesh.runs_without_workflows(&plan.service, RUNS_LOOKED_AT).await?;
    let kinds: Vec<String> = drilled_as(plan.kind).iter().map(ToString::to_string).chain([plan.what()]).collect();
    let done = known.iter().filter(|known| {
        known.state == RunState::Done.name() && kinds.contains(&known.kind) && known.to == plan.to.as_str()
    });
    let mut former = Vec::new();
    for line in done.take(FORMER_MAX) {
        let id: RunId = line.run.parse().map_err(Failure::answer)?;
        former.push(mesh.run(&id).await?);
    }
    Ok(Pace::of(&former))
}

pub fn come_back(runs: &[RunId]) -> String {
    let commands: Vec<String> = runs.iter().map(|run| format!("  meshctl run watch {run}")).collect();
    format!("\nNo longer watching; the run continues. To watch it again:\n{}", commands.join("\n"))
}

async fn follow_one(
    mesh: &Mesh,
    output: &Output,
    screen: &Screen<'_>,
    id: &RunId,
    is_over: fn(&Run) -> bool,
) -> Result<Run, Failure> {
    let mut heard = Instant::now();
    let mut pause = RECONNECT_MIN;
    // The run, and the deadline until which it may still continue.
    let mut held: Option<(Run, tokio::time::Instant)> = None;
    loop {
        let lost = match mesh.watch(id).await {
            Ok(mut stream) => loop {
                let next = match &held {
                    Some((run, until)) => match tokio::time::timeout_at(*until, stream.next()).await {
                        Ok(next) => next,
                        Err(_) => return Ok(run.clone()),
                    },
                    None => stream.next().await,
                };
                match next {
                    Ok(Some(seen)) => {
                        (heard, pause) = (Instant::now(), RECONNECT_MIN);
                        let run = seen.run.clone();
                        screen.show(seen);
                        if !is_over(&run) {
                            held = None;
                        } else if may_change_target(&run) {
                            let until = held.map(|(_, until)| until);
                            let until = until.unwrap_or_else(|| tokio::time::Instant::now() + GOES_ON_WITHIN);
                            held = Some((run, until));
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
        if let Some(failure) = lost {
            give_up(&failure, heard, id)?;
            screen.note(&format!("  {}", output.paint.dim("connection lost; asking another coordinator …")));
        }
        if let Some((run, _)) = held.as_ref().filter(|(_, until)| *until <= tokio::time::Instant::now()) {
            return Ok(run.clone());
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(RECONNECT_MAX);
    }
}

/// Fails on an error that every coordinator would repeat, or after too long a silence.
fn give_up(failure: &Failure, heard: Instant, run: &RunId) -> Result<(), Failure> {
    let passing = matches!(failure.exit, Exit::Unreachable | Exit::Failed);
    if passing && heard.elapsed() < SILENCE_MAX {
        return Ok(());
    }
    let failure = failure.clone();
    if passing {
        return Err(
            failure.hint(format!("the run continues automatically when it can; `meshctl run watch {run}` shows it"))
        );
    }
    Err(failure)
}
