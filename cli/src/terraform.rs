//! Runs Terraform so that it can be killed at any moment; running the same command again continues the work.

use std::ffi::OsString;
use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use mesh_runtime::clock::unix_now;
use mesh_view::text;
use serde::Deserialize;
use tokio::io::{AsyncReadExt as _, copy, sink};
use tokio::process::{ChildStderr, Command};

use crate::args::terraform::Part;
use crate::failure::Failure;
use lock::Lock;
use turn::{Turn, make_private, private};

mod lock;
mod turn;

/// How long Terraform waits for someone else's lock.
const LOCK_TIMEOUT: &str = "-lock-timeout=60s";
/// The exit code of `plan -detailed-exitcode` if there are changes.
const DIFFERS: i32 = 2;
const SAID_MAX: u64 = 64 * 1024;
const LINES_MAX: usize = 20;

pub struct Terraform {
    pub program: PathBuf,
    pub directory: PathBuf,
    pub workspace: Option<String>,
    /// Its data, plans and old states.
    pub home: PathBuf,
    /// Does a person see what it prints?
    pub shows: bool,
}

/// The changes that `apply` is allowed to make.
#[derive(Clone, Copy)]
pub struct Allowed {
    pub delete: bool,
    pub destroy: bool,
}

pub struct Applied {
    pub resources: usize,
    /// The state before it, if there was one.
    pub state: Option<PathBuf>,
}

struct Ended {
    /// The exit code; `None` if Terraform was killed.
    code: Option<i32>,
    said: String,
}

/// A plan as `show -json` prints it.
#[derive(Deserialize)]
struct Planned {
    #[serde(default)]
    resource_changes: Vec<Changing>,
}

#[derive(Deserialize)]
struct Changing {
    address: String,
    change: Change,
}

#[derive(Deserialize)]
struct Change {
    actions: Vec<String>,
}

impl Terraform {
    /// Applies the configuration. `confirm` gets the number of changed resources. Returns `None` if nothing differs.
    pub async fn apply(
        &self,
        part: &Part,
        allowed: Allowed,
        confirm: impl AsyncFnOnce(usize) -> Result<(), Failure>,
    ) -> Result<Option<Applied>, Failure> {
        make_private(&self.home)?;
        let mut turn = Turn::wait(&self.home).await?;
        let applied = self.apply_in(&mut turn, part, allowed, confirm).await;
        turn.end().await;
        applied
    }

    async fn apply_in(
        &self,
        turn: &mut Turn,
        part: &Part,
        allowed: Allowed,
        confirm: impl AsyncFnOnce(usize) -> Result<(), Failure>,
    ) -> Result<Option<Applied>, Failure> {
        self.prepare(turn).await?;
        let file = self.home.join("plan");
        let mut plan = words(&["plan", "-no-color", "-input=false", "-detailed-exitcode", LOCK_TIMEOUT]);
        plan.push(option("-out=", &file));
        plan.extend(allowed.destroy.then(|| OsString::from("-destroy")));
        plan.extend(options(part));
        let ended = self.changing(turn, &plan).await?;
        match ended.code {
            Some(0) => return Ok(None),
            Some(DIFFERS) => {}
            _ => return Err(ended.failure("plan")),
        }
        let planned = self.read(&file).await?.resource_changes;
        let doing = |action: &'static str| {
            planned.iter().filter(move |resource| resource.change.actions.iter().any(|own| own == action))
        };
        let deleted: Vec<String> = doing("delete").map(|resource| resource.address.clone()).collect();
        if !deleted.is_empty() && !allowed.delete && !allowed.destroy {
            let some = deleted.iter().take(LINES_MAX).cloned().collect();
            return Err(Failure::refused(format!("the plan deletes or replaces {} resources", deleted.len()))
                .details(some)
                .hint("check the list, then allow it with --delete"));
        }
        let resources = planned.len() - doing("no-op").chain(doing("read")).count();
        confirm(resources).await?;
        let state = self.keep_state().await?;
        let mut apply = words(&["apply", "-no-color", "-input=false", LOCK_TIMEOUT]);
        apply.push(file.clone().into());
        let ended = self.changing(turn, &apply).await?;
        let _ = std::fs::remove_file(&file);
        ended.well("apply")?;
        Ok(Some(Applied { resources, state }))
    }

    pub async fn differs(&self, part: &Part) -> Result<bool, Failure> {
        self.be_ready().await?;
        let mut plan = words(&["plan", "-no-color", "-input=false", "-detailed-exitcode", "-lock=false"]);
        plan.extend(options(part));
        let ended = self.run(&plan, self.shown()).await?;
        match ended.code {
            Some(0) => Ok(false),
            Some(DIFFERS) => Ok(true),
            _ => Err(ended.failure("plan")),
        }
    }

    /// Prints it as Terraform does.
    pub async fn output(&self, name: &str, json: bool) -> Result<(), Failure> {
        self.be_ready().await?;
        let form = if json { "-json" } else { "-raw" };
        self.run(&words(&["output", "-no-color", form, name]), Stdio::inherit()).await?.well("output")
    }

    pub async fn unlock(&self, lock: &str) -> Result<(), Failure> {
        self.be_ready().await?;
        self.remove_lock(lock).await
    }

    async fn remove_lock(&self, lock: &str) -> Result<(), Failure> {
        self.run(&words(&["force-unlock", "-force", lock]), self.shown()).await?.well("force-unlock")
    }

    /// Initializes Terraform for read-only commands, unless `apply` has already done that here.
    async fn be_ready(&self) -> Result<(), Failure> {
        if self.home.join("data").is_dir() {
            return Ok(());
        }
        make_private(&self.home)?;
        let mut turn = Turn::wait(&self.home).await?;
        let ready = self.prepare(&mut turn).await;
        turn.end().await;
        ready
    }

    async fn prepare(&self, turn: &mut Turn) -> Result<(), Failure> {
        self.run(&words(&["init", "-no-color", "-input=false"]), self.shown()).await?.well("init")?;
        let Some(workspace) = &self.workspace else { return Ok(()) };
        let select = words(&["workspace", "select", "-no-color", "-or-create", workspace]);
        self.changing(turn, &select).await?.well("workspace select")
    }

    /// The state as it is before a change.
    async fn keep_state(&self) -> Result<Option<PathBuf>, Failure> {
        let name = text::time(unix_now()).replace([' ', ':'], "-");
        let path = self.home.join(format!("{name}.tfstate"));
        self.run(&words(&["state", "pull"]), into(&path)?).await?.well("state pull")?;
        let text = std::fs::metadata(&path).map_err(|error| Failure::file(&path, "read", &error))?;
        // For a new workspace Terraform prints an empty line.
        if text.len() > 1 {
            return Ok(Some(path));
        }
        let _ = std::fs::remove_file(&path);
        Ok(None)
    }

    async fn read(&self, plan: &Path) -> Result<Planned, Failure> {
        let path = self.home.join("plan.json");
        let mut show = words(&["show", "-json"]);
        show.push(plan.into());
        self.run(&show, into(&path)?).await?.well("show")?;
        let file = File::open(&path).map_err(|error| Failure::file(&path, "read", &error))?;
        let planned = serde_json::from_reader(BufReader::new(file));
        let _ = std::fs::remove_file(&path);
        planned.map_err(|error| Failure::failed(format!("cannot read the output of `terraform show -json`: {error}")))
    }

    /// A command that locks the state. A lock that an earlier attempt has left is removed.
    async fn changing(&self, turn: &mut Turn, arguments: &[OsString]) -> Result<Ended, Failure> {
        let mut ended = self.run(arguments, self.shown()).await?;
        if let Some(lock) = Lock::read(&ended.said).filter(|_| ended.code == Some(1)) {
            if !turn.has_left(&lock) {
                return Err(self.locked(&lock));
            }
            self.remove_lock(&lock.id).await?;
            ended = self.run(arguments, self.shown()).await?;
        }
        turn.note_end(ended.code.is_some());
        Ok(ended)
    }

    fn locked(&self, lock: &Lock) -> Failure {
        let workspace = self.workspace.as_ref().map(|name| format!(" --workspace {name}")).unwrap_or_default();
        Failure::refused(format!("{} holds a lock on the state since {}", lock.who, lock.created)).hint(format!(
            "if that Terraform no longer runs: meshctl tools terraform unlock -C {}{workspace} {}",
            self.directory.display(),
            lock.id
        ))
    }

    fn shown(&self) -> Stdio {
        if self.shows { Stdio::inherit() } else { Stdio::null() }
    }

    async fn run(&self, arguments: &[OsString], stdout: Stdio) -> Result<Ended, Failure> {
        let mut command = Command::new(&self.program);
        command.args(arguments).current_dir(&self.directory).stdin(Stdio::null()).stdout(stdout).stderr(Stdio::piped());
        // Use a separate data directory, so that someone working in the directory cannot switch the workspace.
        command.env("TF_DATA_DIR", self.home.join("data")).env("TF_INPUT", "0").env("TF_IN_AUTOMATION", "1");
        if let Some(workspace) = &self.workspace {
            // These two refuse the variable, or a workspace that does not exist yet.
            match arguments.first().is_some_and(|first| first == "init" || first == "workspace") {
                true => command.env_remove("TF_WORKSPACE"),
                false => command.env("TF_WORKSPACE", workspace),
            };
        }
        let program = self.program.display();
        let mut child =
            command.spawn().map_err(|error| Failure::usage(format!("{program} cannot be started: {error}")))?;
        let heard = heard(child.stderr.take());
        let ended = async {
            loop {
                tokio::select! {
                    status = child.wait() => break status,
                    // Terraform gets the signal, too, and ends when it has written the state.
                    Ok(()) = tokio::signal::ctrl_c() => {}
                }
            }
        };
        let (status, said) = tokio::join!(ended, heard);
        let status = status.map_err(|error| Failure::failed(format!("{program} was lost: {error}")))?;
        Ok(Ended { code: status.code(), said })
    }
}

impl Ended {
    fn well(&self, what: &str) -> Result<(), Failure> {
        if self.code == Some(0) { Ok(()) } else { Err(self.failure(what)) }
    }

    fn failure(&self, what: &str) -> Failure {
        let how = self.code.map_or_else(|| "was killed".to_owned(), |code| format!("ended with exit code {code}"));
        let lines = self.said.lines().map(|line| line.trim_matches(is_frame)).filter(|line| !line.is_empty());
        // Warnings come first.
        let mut lines = lines.skip_while(|line| !line.starts_with("Error:")).take(LINES_MAX).map(str::to_owned);
        let first = lines.next().map(|line| format!(": {line}")).unwrap_or_default();
        Failure::failed(format!("terraform {what} {how}{first}")).details(lines.collect())
    }
}

/// Terraform draws a frame around its error messages.
fn is_frame(letter: char) -> bool {
    letter.is_whitespace() || matches!(letter, '╷' | '│' | '╵')
}

async fn heard(pipe: Option<ChildStderr>) -> String {
    let Some(mut pipe) = pipe else { return String::new() };
    let mut said = Vec::new();
    let _ = (&mut pipe).take(SAID_MAX).read_to_end(&mut said).await;
    // Keep reading, because a full pipe would block Terraform.
    let _ = copy(&mut pipe, &mut sink()).await;
    String::from_utf8_lossy(&said).into_owned()
}

fn into(path: &Path) -> Result<Stdio, Failure> {
    let file = private().truncate(true).open(path).map_err(|error| Failure::file(path, "write", &error))?;
    Ok(file.into())
}

fn words(of: &[&str]) -> Vec<OsString> {
    of.iter().map(OsString::from).collect()
}

fn option(name: &str, value: &Path) -> OsString {
    let mut option = OsString::from(name);
    option.push(value);
    option
}

fn options(part: &Part) -> impl Iterator<Item = OsString> {
    let targets = part.target.iter().map(|address| OsString::from(format!("-target={address}")));
    targets.chain(part.var.iter().map(|value| OsString::from(format!("-var={value}"))))
}
