//! Runs Terraform so that it can be killed at any moment; running the same command again continues the work.

use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use mesh_runtime::clock::unix_now;
use mesh_view::text;
use tokio::io::{AsyncReadExt as _, copy, sink};
use tokio::process::{ChildStderr, Command};

use crate::args::terraform::PlanArgs;
use crate::failure::Failure;
use lock::StateLock;
use plan::{Action, Plan};
use session::{Session, create_private_dir, private_file_options};

pub mod blocks;
mod lock;
pub mod plan;
pub mod rules;
mod session;
#[cfg(test)]
mod tests;

/// How long Terraform waits for someone else's lock.
const LOCK_TIMEOUT: &str = "-lock-timeout=60s";
/// The exit code of `plan -detailed-exitcode` if there are changes.
const EXIT_CHANGES: i32 = 2;
const STDERR_BYTES_MAX: u64 = 64 * 1024;
const LINES_MAX: usize = 20;

pub struct Terraform {
    pub program: PathBuf,
    pub directory: PathBuf,
    pub workspace: Option<String>,
    /// Its data, plans and old states.
    pub state_dir: PathBuf,
    /// Does a person see what it prints?
    pub show_output: bool,
}

/// The changes that `apply` is allowed to make.
#[derive(Clone, Copy)]
pub struct AllowedChanges {
    pub delete: bool,
    pub destroy: bool,
}

pub struct ApplyResult {
    pub resources: usize,
    /// The state before it, if there was one.
    pub state: Option<PathBuf>,
}

struct ProcessOutput {
    /// The exit code; `None` if Terraform was killed.
    code: Option<i32>,
    stderr: String,
}

impl Terraform {
    /// Applies the configuration. `confirm` gets the number of changed resources. `check` runs before it, and again
    /// after it, since a service can move while a person decides. Returns `None` if nothing differs.
    pub async fn apply(
        &self,
        plan_args: &PlanArgs,
        allowed: AllowedChanges,
        check: impl AsyncFn(&Plan) -> Result<(), Failure>,
        confirm: impl AsyncFnOnce(usize) -> Result<(), Failure>,
    ) -> Result<Option<ApplyResult>, Failure> {
        create_private_dir(&self.state_dir)?;
        let mut session = Session::acquire(&self.state_dir).await?;
        let applied = self.apply_in_session(&mut session, plan_args, allowed, check, confirm).await;
        session.release().await;
        applied
    }

    async fn apply_in_session(
        &self,
        session: &mut Session,
        plan_args: &PlanArgs,
        allowed: AllowedChanges,
        check: impl AsyncFn(&Plan) -> Result<(), Failure>,
        confirm: impl AsyncFnOnce(usize) -> Result<(), Failure>,
    ) -> Result<Option<ApplyResult>, Failure> {
        self.initialize(session).await?;
        let file = self.state_dir.join("plan");
        let mut plan = argv(&["plan", "-no-color", "-input=false", "-detailed-exitcode", LOCK_TIMEOUT]);
        plan.push(option("-out=", &file));
        plan.extend(allowed.destroy.then(|| OsString::from("-destroy")));
        plan.extend(options(plan_args));
        let output = self.run_locking(session, &plan).await?;
        match output.code {
            Some(0) => return Ok(None),
            Some(EXIT_CHANGES) => {}
            _ => return Err(output.failure("plan")),
        }
        let planned = self.read_plan(&file).await?;
        check(&planned).await?;
        let with_action = |action| planned.resources.iter().filter(move |resource| resource.has(action));
        let deleted: Vec<String> = with_action(Action::Delete).map(|resource| resource.address.clone()).collect();
        if !deleted.is_empty() && !allowed.delete && !allowed.destroy {
            let sample = deleted.iter().take(LINES_MAX).cloned().collect();
            return Err(Failure::refused(format!("the plan deletes or replaces {} resources", deleted.len()))
                .details(sample)
                .hint("check the list, then allow it with --delete"));
        }
        let resources = planned.resources.len() - with_action(Action::NoOp).count();
        confirm(resources).await?;
        let state = self.back_up_state().await?;
        check(&planned).await?;
        let mut apply = argv(&["apply", "-no-color", "-input=false", LOCK_TIMEOUT]);
        apply.push(file.clone().into());
        let output = self.run_locking(session, &apply).await?;
        let _ = std::fs::remove_file(&file);
        output.require_success("apply")?;
        Ok(Some(ApplyResult { resources, state }))
    }

    pub async fn has_changes(&self, plan_args: &PlanArgs) -> Result<bool, Failure> {
        self.ensure_initialized().await?;
        let mut plan = argv(&["plan", "-no-color", "-input=false", "-detailed-exitcode", "-lock=false"]);
        plan.extend(options(plan_args));
        let output = self.run(&plan, self.stdout()).await?;
        match output.code {
            Some(0) => Ok(false),
            Some(EXIT_CHANGES) => Ok(true),
            _ => Err(output.failure("plan")),
        }
    }

    /// Prints it as Terraform does.
    pub async fn output(&self, name: &str, json: bool) -> Result<(), Failure> {
        self.ensure_initialized().await?;
        let format_flag = if json { "-json" } else { "-raw" };
        self.run(&argv(&["output", "-no-color", format_flag, name]), Stdio::inherit()).await?.require_success("output")
    }

    pub async fn unlock(&self, lock: &str) -> Result<(), Failure> {
        self.ensure_initialized().await?;
        self.remove_lock(lock).await
    }

    async fn remove_lock(&self, lock: &str) -> Result<(), Failure> {
        self.run(&argv(&["force-unlock", "-force", lock]), self.stdout()).await?.require_success("force-unlock")
    }

    /// Initializes Terraform for read-only commands, unless `apply` has already done that here.
    async fn ensure_initialized(&self) -> Result<(), Failure> {
        if self.state_dir.join("data").is_dir() {
            return Ok(());
        }
        create_private_dir(&self.state_dir)?;
        let mut session = Session::acquire(&self.state_dir).await?;
        let ready = self.initialize(&mut session).await;
        session.release().await;
        ready
    }

    async fn initialize(&self, session: &mut Session) -> Result<(), Failure> {
        self.run(&argv(&["init", "-no-color", "-input=false"]), self.stdout()).await?.require_success("init")?;
        let Some(workspace) = &self.workspace else { return Ok(()) };
        let select = argv(&["workspace", "select", "-no-color", "-or-create", workspace]);
        self.run_locking(session, &select).await?.require_success("workspace select")
    }

    /// The state as it is before a change.
    async fn back_up_state(&self) -> Result<Option<PathBuf>, Failure> {
        let name = text::time(unix_now()).replace([' ', ':'], "-");
        let path = self.state_dir.join(format!("{name}.tfstate"));
        self.run(&argv(&["state", "pull"]), redirect_to(&path)?).await?.require_success("state pull")?;
        let text = std::fs::metadata(&path).map_err(|error| Failure::file(&path, "read", &error))?;
        // For a new workspace Terraform prints an empty line.
        if text.len() > 1 {
            return Ok(Some(path));
        }
        let _ = std::fs::remove_file(&path);
        Ok(None)
    }

    async fn read_plan(&self, plan: &Path) -> Result<Plan, Failure> {
        let path = self.state_dir.join("plan.json");
        let mut show = argv(&["show", "-json"]);
        show.push(plan.into());
        self.run(&show, redirect_to(&path)?).await?.require_success("show")?;
        let file = File::open(&path).map_err(|error| Failure::file(&path, "read", &error))?;
        let planned = Plan::parse(file);
        let _ = std::fs::remove_file(&path);
        planned.map_err(|error| Failure::failed(format!("cannot read the output of `terraform show -json`: {error}")))
    }

    /// A command that locks the state. A lock that an earlier attempt has left is removed.
    async fn run_locking(&self, session: &mut Session, arguments: &[OsString]) -> Result<ProcessOutput, Failure> {
        let mut output = self.run(arguments, self.stdout()).await?;
        if let Some(lock) = StateLock::parse(&output.stderr).filter(|_| output.code == Some(1)) {
            if !session.owns_stale_lock(&lock) {
                return Err(self.lock_error(&lock));
            }
            self.remove_lock(&lock.id).await?;
            output = self.run(arguments, self.stdout()).await?;
        }
        session.record_exit(output.code.is_some());
        Ok(output)
    }

    fn lock_error(&self, lock: &StateLock) -> Failure {
        let workspace = self.workspace.as_ref().map(|name| format!(" --workspace {name}")).unwrap_or_default();
        Failure::refused(format!("{} holds a lock on the state since {}", lock.owner, lock.created)).hint(format!(
            "if that Terraform no longer runs: meshctl tools terraform unlock -C {}{workspace} {}",
            self.directory.display(),
            lock.id
        ))
    }

    fn stdout(&self) -> Stdio {
        if self.show_output { Stdio::inherit() } else { Stdio::null() }
    }

    async fn run(&self, arguments: &[OsString], stdout: Stdio) -> Result<ProcessOutput, Failure> {
        let mut command = Command::new(&self.program);
        command.args(arguments).current_dir(&self.directory).stdin(Stdio::null()).stdout(stdout).stderr(Stdio::piped());
        // Use a separate data directory, so that someone working in the directory cannot switch the workspace.
        command.env("TF_DATA_DIR", self.state_dir.join("data")).env("TF_INPUT", "0").env("TF_IN_AUTOMATION", "1");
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
        let stderr_reader = read_stderr(child.stderr.take());
        let output = async {
            loop {
                tokio::select! {
                    status = child.wait() => break status,
                    // Terraform gets the signal, too, and ends when it has written the state.
                    Ok(()) = tokio::signal::ctrl_c() => {}
                }
            }
        };
        let (status, stderr) = tokio::join!(output, stderr_reader);
        let status = status.map_err(|error| Failure::failed(format!("{program} was lost: {error}")))?;
        Ok(ProcessOutput { code: status.code(), stderr })
    }
}

impl ProcessOutput {
    fn require_success(&self, subcommand: &str) -> Result<(), Failure> {
        if self.code == Some(0) { Ok(()) } else { Err(self.failure(subcommand)) }
    }

    fn failure(&self, subcommand: &str) -> Failure {
        let status = self.code.map_or_else(|| "was killed".to_owned(), |code| format!("ended with exit code {code}"));
        let lines = self.stderr.lines().map(|line| line.trim_matches(is_border)).filter(|line| !line.is_empty());
        // Warnings come first.
        let mut lines = lines.skip_while(|line| !line.starts_with("Error:")).take(LINES_MAX).map(str::to_owned);
        let first = lines.next().map(|line| format!(": {line}")).unwrap_or_default();
        Failure::failed(format!("terraform {subcommand} {status}{first}")).details(lines.collect())
    }
}

/// Terraform draws a frame around its error messages.
fn is_border(letter: char) -> bool {
    letter.is_whitespace() || matches!(letter, '╷' | '│' | '╵')
}

async fn read_stderr(pipe: Option<ChildStderr>) -> String {
    let Some(mut pipe) = pipe else { return String::new() };
    let mut stderr = Vec::new();
    let _ = (&mut pipe).take(STDERR_BYTES_MAX).read_to_end(&mut stderr).await;
    // Keep reading, because a full pipe would block Terraform.
    let _ = copy(&mut pipe, &mut sink()).await;
    String::from_utf8_lossy(&stderr).into_owned()
}

fn redirect_to(path: &Path) -> Result<Stdio, Failure> {
    let file =
        private_file_options().truncate(true).open(path).map_err(|error| Failure::file(path, "write", &error))?;
    Ok(file.into())
}

fn argv(arguments: &[&str]) -> Vec<OsString> {
    arguments.iter().map(OsString::from).collect()
}

fn option(name: &str, value: &Path) -> OsString {
    let mut option = OsString::from(name);
    option.push(value);
    option
}

fn options(plan_args: &PlanArgs) -> impl Iterator<Item = OsString> {
    let targets = plan_args.target.iter().map(|address| OsString::from(format!("-target={address}")));
    targets.chain(plan_args.var.iter().map(|value| OsString::from(format!("-var={value}"))))
}
