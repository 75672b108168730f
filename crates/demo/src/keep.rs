//! `mesh-demo up` and the commands for what it leaves running: a mesh to play with, and disasters to give it.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use meshctl::commands::Context;
use meshctl::exit::Exit;
use meshctl::failure::{Failure, Outcome};
use meshctl::mesh::Mesh;
use meshctl::output::Output;
use meshctl::render::status::{View, render};
use rustix::process::Signal;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStderr, Command};

use crate::args::{Kill, Partition, Revive, Up};
use crate::child::signal_group;
use crate::configs::{APPROVERS, Layout};
use crate::control::{self, Request, State};
use crate::host::Raised;

/// An earlier demo in the directory, whose files may be removed.
const MARKS: [&str; 2] = ["world.json", "pki"];
const ENDS_WITHIN: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(50);

/// Where a demo is if nobody says otherwise.
fn default_place() -> Option<PathBuf> {
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let state = state.or_else(|| std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".local/state")));
    state.map(|state| state.join("mesh-demo"))
}

fn place(given: Option<&Path>) -> Result<PathBuf, Failure> {
    match given {
        Some(dir) => std::path::absolute(dir).map_err(|error| Failure::file(dir, "find", &error)),
        None => default_place().ok_or_else(|| Failure::usage("HOME is not set: give --dir")),
    }
}

/// A command for this demo, as it has to be typed.
pub fn command(dir: &Path, what: &str) -> String {
    if default_place().is_some_and(|default| default == dir) {
        return format!("mesh-demo {what}");
    }
    format!("mesh-demo {what} --dir {}", quoted(&dir.display().to_string()))
}

/// As a shell takes it for one word.
fn quoted(word: &str) -> String {
    let plain = |letter: char| letter.is_ascii_alphanumeric() || "/._-+:@%".contains(letter);
    if word.chars().all(plain) { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

fn none_runs(dir: &Path) -> Failure {
    Failure::refused(format!("no demo runs in {}", dir.display())).hint(format!("`{}` starts one", command(dir, "up")))
}

/// Asks the running demo; the hints of a refusal are for its directory.
async fn ask(dir: &Path, request: Request) -> Result<State, Failure> {
    let answer = control::ask(dir, &request).await?.ok_or_else(|| none_runs(dir))?;
    Ok(answer?)
}

pub async fn up(context: &Context, up: &Up) -> Outcome {
    let dir = place(up.place.dir.as_deref())?;
    if control::ask(&dir, &Request::State).await?.is_some() {
        let [status, down] = ["status", "down"].map(|what| command(&dir, what));
        return Err(Failure::refused(format!("a demo runs in {} already", dir.display()))
            .hint(format!("`{status}` shows it, `{down}` stops it")));
    }
    make_room(&dir)?;
    let mut host = start(&dir, up.empty)?;
    let raised = tokio::select! {
        raised = follow(&context.output, &mut host) => raised?,
        () = crate::stage::asked_to_stop() => {
            end(&mut host).await;
            return Ok(Exit::Interrupted);
        }
    };
    let layout = Layout { dir };
    match raised {
        Raised::Up { processes, aws, dns } => {
            let profile = layout.profile();
            let value =
                json!({ "dir": layout.dir, "profile": profile, "processes": processes, "aws": aws, "dns": dns });
            context.output.either(&value, || how_to_play(&layout))?;
            Ok(Exit::Ok)
        }
        Raised::Failed { message, details, hint } => {
            let hint = hint.unwrap_or_else(|| format!("logs are in {}", layout.logs().display()));
            Err(Failure::failed(message).details(details).hint(hint))
        }
    }
}

/// Removes what an earlier demo left; refuses a directory that holds something else.
fn make_room(dir: &Path) -> Result<(), Failure> {
    let filled = std::fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some());
    if filled && !MARKS.iter().all(|mark| dir.join(mark).exists()) {
        return Err(Failure::usage(format!("{} holds files that do not belong to a demo", dir.display()))
            .hint("give --dir with an empty or new directory"));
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

/// Passes on what the host says until it is up, or cannot come up.
async fn follow(output: &Output, host: &mut Child) -> Result<Raised, Failure> {
    let (stdout, stderr) = (host.stdout.take(), host.stderr.take());
    let mut result = String::new();
    let read = async {
        if let Some(stdout) = stdout {
            let _ = BufReader::new(stdout).read_line(&mut result).await;
        }
    };
    let mut said = Vec::new();
    tokio::select! {
        // What was said before the result comes before it.
        biased;
        () = pass_on(output, stderr, &mut said) => {}
        () = read => {}
    }
    serde_json::from_str(&result).map_err(|_| Failure::failed("the demo ended before it was up").details(said))
}

/// Never ends: whether the host has ended shows in its result.
async fn pass_on(output: &Output, stderr: Option<ChildStderr>, said: &mut Vec<String>) {
    let Some(stderr) = stderr else { return std::future::pending().await };
    let mut lines = BufReader::new(stderr).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        output.note(&line);
        said.push(line);
    }
    std::future::pending().await
}

async fn end(host: &mut Child) {
    if let Some(pid) = host.id() {
        signal_group(pid, Signal::TERM);
    }
    // One that does not end is killed with its children.
    if tokio::time::timeout(ENDS_WITHIN, host.wait()).await.is_err() {
        let _ = host.kill().await;
    }
}

fn how_to_play(layout: &Layout) -> String {
    let command = |what: &str| command(&layout.dir, what);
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

pub async fn down(context: &Context, dir: Option<&Path>) -> Outcome {
    let dir = place(dir)?;
    let stopped = match control::ask(&dir, &Request::End).await? {
        Some(answer) => answer.map_err(Failure::from)?.processes.len(),
        None => 0,
    };
    let deadline = Instant::now() + ENDS_WITHIN;
    while stopped > 0 && control::ask(&dir, &Request::State).await?.is_some() && Instant::now() < deadline {
        tokio::time::sleep(POLL).await;
    }
    let value = json!({ "dir": dir, "stopped": stopped });
    context.output.either(&value, || match stopped {
        0 => format!("No demo runs in {}.", dir.display()),
        _ => format!("The demo has ended. Its files and logs stay in {}.", dir.display()),
    })?;
    Ok(Exit::Ok)
}

pub async fn status(context: &Context, dir: Option<&Path>) -> Outcome {
    let dir = place(dir)?;
    let Some(state) = control::ask(&dir, &Request::State).await? else {
        let value = json!({ "dir": dir, "running": 0 });
        context.output.either(&value, || format!("{}; `{}` starts one", none_runs(&dir), command(&dir, "up")))?;
        return Ok(Exit::Failed);
    };
    let state = state.map_err(Failure::from)?;
    let layout = Layout { dir };
    let view = View::of(Mesh::open(&meshctl::profile::load(Some(&layout.profile()))?)?.status(false).await?)?;
    let running = state.processes.values().filter(|runs| **runs).count();
    let value = json!({
        "dir": layout.dir, "running": running, "dead": state.dead, "parted": state.parted, "mesh": view.json(),
    });
    context.output.either(&value, || {
        format!("{}\n{}\n{}", disasters(&state), render(&view, context.output.paint), how_to_play(&layout))
    })?;
    Ok(Exit::Ok)
}

/// What has been done to the demo, a line each.
fn disasters(state: &State) -> String {
    let ended: Vec<&str> = state.processes.iter().filter(|(_, runs)| !**runs).map(|(name, _)| name.as_str()).collect();
    let dead = state.dead.iter().map(|region| format!("Dead: {region}.\n"));
    let parted = state.parted.iter().map(|(one, other)| format!("Parted: {one} and {other}.\n"));
    let ended = (!ended.is_empty()).then(|| format!("Not running: {}.\n", ended.join(", ")));
    dead.chain(parted).chain(ended).collect()
}

pub async fn kill(context: &Context, Kill { region, aws_only, refuse, place: given }: Kill) -> Outcome {
    let dir = place(given.dir.as_deref())?;
    let state = ask(&dir, Request::Kill { region: region.clone(), aws_only, refuse }).await?;
    context.output.either(&state, || {
        let whom = if aws_only { "; its coordinator and agents live on" } else { ", and so are its coordinator and agents" };
        let how = if refuse { "refuses every connection" } else { "answers nobody" };
        format!(
            "{region} is dead: its applications, databases and AWS APIs are gone{whom}.\nIt {how}.\n\n  meshctl status\n  {}",
            command(&dir, &format!("revive {region}"))
        )
    })?;
    Ok(Exit::Ok)
}

pub async fn revive(context: &Context, Revive { region, place: given }: Revive) -> Outcome {
    let dir = place(given.dir.as_deref())?;
    let state = ask(&dir, Request::Revive { region: region.clone() }).await?;
    context.output.either(&state, || {
        format!(
            "{region} is back. Its databases are as they were, as those of RDS would be:\na former primary accepts writes \
             again until something fences it."
        )
    })?;
    Ok(Exit::Ok)
}

pub async fn partition(context: &Context, Partition { one, other, place: given }: Partition) -> Outcome {
    let dir = place(given.dir.as_deref())?;
    let state = ask(&dir, Request::Partition { one: one.clone(), other: other.clone() }).await?;
    context.output.either(&state, || {
        format!("Nothing passes between {one} and {other}. Both live.\n\n  meshctl status\n  {}", command(&dir, "heal"))
    })?;
    Ok(Exit::Ok)
}

pub async fn heal(context: &Context, dir: Option<&Path>) -> Outcome {
    let dir = place(dir)?;
    let state = ask(&dir, Request::Heal).await?;
    context.output.either(&state, || {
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
        let default = default_place().expect("tests have a HOME");
        assert_eq!(command(&default, "down"), "mesh-demo down");
        let text = how_to_play(&Layout { dir: PathBuf::from("/tmp/x") });
        let demo = text.lines().filter(|line| line.contains("mesh-demo"));
        assert!(demo.clone().count() >= 3 && demo.clone().all(|line| line.ends_with("--dir /tmp/x")), "{text}");
    }

    #[test]
    fn a_directory_with_other_files_is_not_emptied() {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join("thesis.txt"), "years of work").expect("a file");
        assert!(make_room(dir.path()).is_err() && dir.path().join("thesis.txt").exists());
    }
}
