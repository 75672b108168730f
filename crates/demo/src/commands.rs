//! `mesh-demo up` and the commands for what it leaves running: a local mesh, and fault injection.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use meshctl::commands::Context;
use meshctl::exit::Exit;
use meshctl::failure::{CommandResult, Failure};
use meshctl::mesh::Mesh;
use meshctl::output::Output;
use meshctl::render::status::{MeshStatus, render};
use rustix::process::Signal;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStderr, Command};

use crate::args::{Kill, Partition, Revive, Up};
use crate::child::signal_group;
use crate::configs::{APPROVERS, Layout};
use crate::control::{self, DemoState, Request};
use crate::host::StartupResult;

/// An earlier demo in the directory, whose files may be removed.
const MARKER_FILES: [&str; 2] = ["world.json", "pki"];
const END_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The default directory of a demo.
fn default_dir() -> Option<PathBuf> {
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let state = state.or_else(|| std::env::var_os("HOME").map(|home_dir| PathBuf::from(home_dir).join(".local/state")));
    state.map(|state| state.join("mesh-demo"))
}

fn resolve_dir(dir_arg: Option<&Path>) -> Result<PathBuf, Failure> {
    match dir_arg {
        Some(dir) => std::path::absolute(dir).map_err(|error| Failure::file(dir, "find", &error)),
        None => default_dir().ok_or_else(|| Failure::usage("HOME is not set: pass --dir")),
    }
}

/// A command for this demo, as it has to be typed.
pub fn command(dir: &Path, subcommand: &str) -> String {
    if default_dir().is_some_and(|default| default == dir) {
        return format!("mesh-demo {subcommand}");
    }
    format!("mesh-demo {subcommand} --dir {}", quoted(&dir.display().to_string()))
}

/// Quotes a word for the shell.
fn quoted(word: &str) -> String {
    let plain = |letter: char| letter.is_ascii_alphanumeric() || "/._-+:@%".contains(letter);
    if word.chars().all(plain) { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

fn not_running_error(dir: &Path) -> Failure {
    Failure::refused(format!("no demo runs in {}", dir.display())).hint(format!("`{}` starts one", command(dir, "up")))
}

/// Sends a request to the running demo. Error hints refer to its directory.
async fn send(dir: &Path, request: Request) -> Result<DemoState, Failure> {
    let response = control::send(dir, &request).await?.ok_or_else(|| not_running_error(dir))?;
    Ok(response?)
}

pub async fn up(context: &Context, up: &Up) -> CommandResult {
    let dir = resolve_dir(up.dir_args.dir.as_deref())?;
    if control::send(&dir, &Request::State).await?.is_some() {
        let [status, down] = ["status", "down"].map(|subcommand| command(&dir, subcommand));
        return Err(Failure::refused(format!("a demo runs in {} already", dir.display()))
            .hint(format!("`{status}` shows it, `{down}` stops it")));
    }
    prepare_dir(&dir)?;
    let mut host = start(&dir, up.empty)?;
    let startup = tokio::select! {
        startup = wait_for_startup(&context.output, &mut host) => startup?,
        () = crate::runner::shutdown_signal() => {
            terminate(&mut host).await;
            return Ok(Exit::Interrupted);
        }
    };
    let layout = Layout { dir };
    match startup {
        StartupResult::Up { processes, aws, dns } => {
            let profile = layout.profile();
            let value =
                json!({ "dir": layout.dir, "profile": profile, "processes": processes, "aws": aws, "dns": dns });
            context.output.emit(&value, || usage_text(&layout))?;
            Ok(Exit::Ok)
        }
        StartupResult::Failed { message, details, hint } => {
            let hint = hint.unwrap_or_else(|| format!("logs are in {}", layout.logs().display()));
            Err(Failure::failed(message).details(details).hint(hint))
        }
    }
}

/// Removes what an earlier demo left; refuses a directory that holds something else.
fn prepare_dir(dir: &Path) -> Result<(), Failure> {
    let filled = std::fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some());
    if filled && !MARKER_FILES.iter().all(|mark| dir.join(mark).exists()) {
        return Err(Failure::usage(format!("{} contains files that do not belong to a demo", dir.display()))
            .hint("pass --dir with an empty or new directory"));
    }
    if filled {
        std::fs::remove_dir_all(dir).map_err(|error| Failure::file(dir, "remove", &error))?;
    }
    std::fs::create_dir_all(dir).map_err(|error| Failure::file(dir, "create", &error))
}

/// In a process group of its own: it outlives this command, and its terminal.
fn start(dir: &Path, empty: bool) -> Result<Child, Failure> {
    let fail = |error: std::io::Error| Failure::failed(format!("cannot start the demo: {error}"));
    let own = std::env::current_exe().map_err(fail)?;
    let mut command = Command::new(own);
    command.arg("host").arg("--dir").arg(dir).args(empty.then_some("--empty")).env("NO_COLOR", "1").process_group(0);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(fail)
}

/// Forwards the host's output until its startup has succeeded or failed.
async fn wait_for_startup(output: &Output, host: &mut Child) -> Result<StartupResult, Failure> {
    let (stdout, stderr) = (host.stdout.take(), host.stderr.take());
    let mut result = String::new();
    let read = async {
        if let Some(stdout) = stdout {
            let _ = BufReader::new(stdout).read_line(&mut result).await;
        }
    };
    let mut stderr_lines = Vec::new();
    tokio::select! {
        // Print earlier output before the result.
        biased;
        () = forward_stderr(output, stderr, &mut stderr_lines) => {}
        () = read => {}
    }
    serde_json::from_str(&result).map_err(|_| Failure::failed("the demo exited during startup").details(stderr_lines))
}

/// Never ends: whether the host has ended shows in its result.
async fn forward_stderr(output: &Output, stderr: Option<ChildStderr>, stderr_lines: &mut Vec<String>) {
    let Some(stderr) = stderr else { return std::future::pending().await };
    let mut lines = BufReader::new(stderr).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        output.note(&line);
        stderr_lines.push(line);
    }
    std::future::pending().await
}

async fn terminate(host: &mut Child) {
    if let Some(pid) = host.id() {
        signal_group(pid, Signal::TERM);
    }
    // One that does not end is killed with its children.
    if tokio::time::timeout(END_TIMEOUT, host.wait()).await.is_err() {
        let _ = host.kill().await;
    }
}

fn usage_text(layout: &Layout) -> String {
    let command = |subcommand: &str| command(&layout.dir, subcommand);
    let approve = |person: &str| {
        format!("MESH_PROFILE={} meshctl run approve RUN", quoted(&layout.profile_of(person).display().to_string()))
    };
    format!(
        "The mesh runs. To use it:\n  export MESH_PROFILE={}\n  meshctl status\n  meshctl ui\n  {}\n  meshctl failover --to \
         us-west-2\n  {}\n  {}\nTo approve a run as two people:\n  {}\n  {}\nFiles and logs: {}",
        quoted(&layout.profile().display().to_string()),
        command("kill us-east-1"),
        command("revive us-east-1"),
        command("down"),
        approve(APPROVERS[0]),
        approve(APPROVERS[1]),
        layout.dir.display()
    )
}

pub async fn down(context: &Context, dir: Option<&Path>) -> CommandResult {
    let dir = resolve_dir(dir)?;
    let stopped = match control::send(&dir, &Request::Shutdown).await? {
        Some(response) => response.map_err(Failure::from)?.processes.len(),
        None => 0,
    };
    let deadline = Instant::now() + END_TIMEOUT;
    while stopped > 0 && control::send(&dir, &Request::State).await?.is_some() && Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let value = json!({ "dir": dir, "stopped": stopped });
    context.output.emit(&value, || match stopped {
        0 => format!("No demo runs in {}.", dir.display()),
        _ => format!("The demo has ended. Its files and logs stay in {}.", dir.display()),
    })?;
    Ok(Exit::Ok)
}

pub async fn status(context: &Context, dir: Option<&Path>) -> CommandResult {
    let dir = resolve_dir(dir)?;
    let Some(state) = control::send(&dir, &Request::State).await? else {
        let value = json!({ "dir": dir, "running": 0 });
        context.output.emit(&value, || format!("{}; `{}` starts one", not_running_error(&dir), command(&dir, "up")))?;
        return Ok(Exit::Failed);
    };
    let state = state.map_err(Failure::from)?;
    let layout = Layout { dir };
    let view =
        MeshStatus::from_proto(Mesh::open(&meshctl::profile::load(Some(&layout.profile()))?)?.status(false).await?)?;
    let running = state.processes.values().filter(|runs| **runs).count();
    let value = json!({
        "dir": layout.dir, "running": running, "dead": state.dead, "partitioned": state.partitioned, "mesh": view.json(),
    });
    context.output.emit(&value, || {
        format!("{}\n{}\n{}", describe_faults(&state), render(&view, context.output.style), usage_text(&layout))
    })?;
    Ok(Exit::Ok)
}

/// What has been done to the demo, a line each.
fn describe_faults(state: &DemoState) -> String {
    let result: Vec<&str> = state.processes.iter().filter(|(_, runs)| !**runs).map(|(name, _)| name.as_str()).collect();
    let dead = state.dead.iter().map(|region| format!("Dead: {region}.\n"));
    let partitioned = state.partitioned.iter().map(|(first, second)| format!("Partitioned: {first} and {second}.\n"));
    let result = (!result.is_empty()).then(|| format!("Not running: {}.\n", result.join(", ")));
    dead.chain(partitioned).chain(result).collect()
}

pub async fn kill(context: &Context, Kill { region, aws_only, refuse, dir_args: dir_arg }: Kill) -> CommandResult {
    let dir = resolve_dir(dir_arg.dir.as_deref())?;
    let state = send(&dir, Request::Kill { region: region.clone(), aws_only, refuse }).await?;
    context.output.emit(&state, || {
        let scope = if aws_only { "; its coordinator and agents keep running" } else { ", and so are its coordinator and agents" };
        let behavior = if refuse { "refuses every connection" } else { "drops every packet" };
        format!(
            "{region} is dead: its applications, databases and AWS APIs are gone{scope}.\nIt {behavior}.\n\n  meshctl status\n  {}",
            command(&dir, &format!("revive {region}"))
        )
    })?;
    Ok(Exit::Ok)
}

pub async fn revive(context: &Context, Revive { region, dir_args: dir_arg }: Revive) -> CommandResult {
    let dir = resolve_dir(dir_arg.dir.as_deref())?;
    let state = send(&dir, Request::Revive { region: region.clone() }).await?;
    context.output.emit(&state, || {
        format!(
            "{region} is back. Its databases are as they were, as those of RDS would be:\na former primary accepts writes \
             again until something fences it."
        )
    })?;
    Ok(Exit::Ok)
}

pub async fn partition(context: &Context, Partition { first, second, dir_args: dir_arg }: Partition) -> CommandResult {
    let dir = resolve_dir(dir_arg.dir.as_deref())?;
    let state = send(&dir, Request::Partition { first: first.clone(), second: second.clone() }).await?;
    context.output.emit(&state, || {
        format!(
            "{first} and {second} are partitioned. Both keep running.\n\n  meshctl status\n  {}",
            command(&dir, "heal")
        )
    })?;
    Ok(Exit::Ok)
}

pub async fn heal(context: &Context, dir: Option<&Path>) -> CommandResult {
    let dir = resolve_dir(dir)?;
    let state = send(&dir, Request::Heal).await?;
    context.output.emit(&state, || {
        let dead: Vec<&str> = state.dead.iter().map(String::as_str).collect();
        let still = if dead.is_empty() { String::new() } else { format!(" Still dead: {}.", dead.join(", ")) };
        format!("All regions reach each other again.{still}")
    })?;
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_command_names_the_directory_unless_it_is_the_default() {
        let elsewhere = Path::new("/tmp/another demo");
        assert_eq!(command(elsewhere, "down"), "mesh-demo down --dir '/tmp/another demo'");
        assert_eq!(command(Path::new("/tmp/x"), "kill us-east-1"), "mesh-demo kill us-east-1 --dir /tmp/x");
        let default = default_dir().expect("tests have a HOME");
        assert_eq!(command(&default, "down"), "mesh-demo down");
        let text = usage_text(&Layout { dir: PathBuf::from("/tmp/x") });
        let demo = text.lines().filter(|line| line.contains("mesh-demo"));
        assert!(demo.clone().count() >= 3 && demo.clone().all(|line| line.ends_with("--dir /tmp/x")), "{text}");
    }

    #[test]
    fn a_directory_with_other_files_is_not_emptied() {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join("thesis.txt"), "years of work").expect("a file");
        assert!(prepare_dir(dir.path()).is_err() && dir.path().join("thesis.txt").exists());
    }
}
