//! The team's own commands. A manifest defines them, and they run only if the agent's configuration allows them.
//!
//! An observation depends on three questions: does the check report that it is done, can an earlier run still be in
//! progress, and may the command be run twice? Without an answer a person decides.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::DirBuilder;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use mesh_core::model::command_line;
use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::plan::{PROGRAM_LIFETIME, Program};
use mesh_provider_api::allow;
use mesh_provider_api::config::validate::WILDCARD_RISK;
use mesh_provider_api::config::{AwsConfig, ProgramConfig, ProvidersConfig, Supervisor};
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::sync::Semaphore;

use crate::process::{self, PATH, ProcessError, ProcessOutput, describe_exit};

/// A check is one observation, which the agent abandons after a minute.
const CHECK_TIMEOUT: Duration = Duration::from_secs(50);
/// Maximum number of concurrent checks for preflight drills and diagnostics. They check all steps at once, and one AWS
/// CLI process takes 60 MB.
const CONCURRENT_CHECKS_MAX: usize = 2;
/// Maximum size of the output that is kept as evidence.
const EVIDENCE_MAX: usize = 4 * 1024;
/// Maximum size of the output that a later step can use.
const SAVED_MAX: usize = 1024;
/// The variables that a program inherits from the agent, besides `AWS_…` and [`PROXIES`].
const INHERITED: [&str; 3] = ["HOME", "SSL_CERT_FILE", "SSL_CERT_DIR"];
/// A program gets each in upper and in lower case: curl, for one, ignores `HTTP_PROXY`.
const PROXIES: [&str; 4] = ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY"];

type Environment = BTreeMap<String, OsString>;

pub(crate) struct Programs {
    programs: BTreeMap<String, ProgramConfig>,
    environment: Environment,
    supervisor: Option<Supervisor>,
    /// Limits the checks that no run waits for. Their jobs are recognized by having no mesh time.
    check_permits: Semaphore,
}

/// The result of a check command.
enum CheckResult {
    Done(String),
    /// It answered, and it is not done.
    NotDone(String),
    /// The check failed. Before the command has run, this counts as "not done"; afterwards it proves nothing.
    Failed(String),
}

/// Whether AWS's tools may send a request again, as they do after a timeout.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Retries {
    Allowed,
    Off,
}

impl Programs {
    pub(crate) fn new(config: &ProvidersConfig) -> Self {
        Self {
            programs: config.programs.clone(),
            environment: environment(std::env::vars_os(), &config.region, &config.aws),
            supervisor: config.supervisor.clone(),
            check_permits: Semaphore::new(CONCURRENT_CHECKS_MAX),
        }
    }

    pub(crate) async fn observe(&self, job: &Job, program: &Program, accepted: Option<&str>) -> ResourceObservation {
        if let Some(reason) = [&program.run, &program.check].into_iter().find_map(|argv| self.refusal(argv)) {
            return ResourceObservation::blocked(reason);
        }
        let check = match expand(&program.check, job, program) {
            Ok(check) => check,
            Err(reason) => {
                return ResourceObservation::Ready { before: json!({ "note": format!("needs {reason}") }).to_string() };
            }
        };
        if check.is_empty() {
            return self.without_check(job, program, accepted);
        }
        if let Some(reason) = self.refusal_of_expanded(&check) {
            return ResourceObservation::blocked(reason);
        }
        // The checks of a run are not limited.
        let _permit = if job.mesh_time.is_none() { self.check_permits.acquire().await.ok() } else { None };
        let result = match self.run(&check, job, Retries::Allowed, CHECK_TIMEOUT, EVIDENCE_MAX).await {
            Ok(output) => check_result(program, &output),
            Err(failed) => CheckResult::Failed(format!("the check {failed}")),
        };
        if program.is_undo {
            observe_undo(job, program, accepted, result)
        } else {
            observe_forward(job, program, accepted, result)
        }
    }

    fn without_check(&self, job: &Job, program: &Program, accepted: Option<&str>) -> ResourceObservation {
        match accepted {
            Some(output) => ResourceObservation::Satisfied { read_back: output.to_owned() },
            None if job.maybe_sent_since.is_some() && !program.repeatable => {
                unknown_outcome(job, "and it has no `check`")
            }
            None => ResourceObservation::Ready { before: "{}".to_owned() },
        }
    }

    pub(crate) async fn call(&self, job: &Job, program: &Program) -> CallResult {
        // Require the check too. Without it the command could never be seen to be done, and would run again and again.
        let argv = match expand(&program.check, job, program).and_then(|_| expand(&program.run, job, program)) {
            Ok(argv) => argv,
            Err(reason) => return CallResult::Rejected { reason: format!("needs {reason}") },
        };
        if let Some(reason) = self.refusal_of_expanded(&argv) {
            return CallResult::Rejected { reason: reason.to_string() };
        }
        let capture_max = if program.saves_output { SAVED_MAX + 1 } else { 0 };
        // A failed command may have done part of its work. Only a repeatable command is retried without a person.
        let failed = |reason: String| match program.repeatable {
            true => CallResult::NotApplied { reason },
            false => CallResult::Rejected { reason: format!("{reason} (it may have taken effect)") },
        };
        let retries = if program.repeatable { Retries::Allowed } else { Retries::Off };
        let name = argv.first().cloned().unwrap_or_default();
        match self.run(&argv, job, retries, job.time_left, capture_max).await {
            Ok(output) if output.code() != Some(0) => {
                failed(format!("{name} {}{}", describe_exit(output.code()), output.stderr))
            }
            Ok(output) if program.saves_output && output.stdout.text().len() > SAVED_MAX => {
                let bytes = output.stdout.bytes;
                let reason = format!("{name} printed {bytes} bytes, and at most {SAVED_MAX} can be saved: use --query");
                CallResult::Rejected { reason }
            }
            Ok(output) if program.saves_output => {
                CallResult::Accepted { reference: json!({ "output": output.stdout.text() }).to_string() }
            }
            Ok(_) => CallResult::Accepted { reference: json!({ "exit_code": 0 }).to_string() },
            Err(ProcessError::NotStarted(reason)) => CallResult::Rejected { reason },
            Err(failed) => CallResult::Unknown { reason: format!("{name} {failed}") },
        }
    }

    fn refusal(&self, templates: &[String]) -> Option<Problem> {
        refusal(&self.programs, templates)
    }

    /// A saved output is input from outside, so the command is checked again as the program will get it.
    fn refusal_of_expanded(&self, argv: &[String]) -> Option<Problem> {
        self.refusal(&argv.iter().map(|word| allow::literal(word)).collect::<Vec<_>>())
    }

    async fn run(
        &self,
        argv: &[String],
        job: &Job,
        retries: Retries,
        time_limit: Duration,
        capture_max: usize,
    ) -> Result<ProcessOutput, ProcessError> {
        let Some((name, arguments)) = argv.split_first() else {
            return Err(ProcessError::NotStarted("there is no command".to_owned()));
        };
        let program = self
            .programs
            .get(name)
            .ok_or_else(|| ProcessError::NotStarted(format!("this agent does not allow {name}")))?;
        let path = executable(name, program).map_err(|refusal| ProcessError::NotStarted(refusal.to_string()))?;
        let mut command = self.command(&path)?;
        command.args(arguments).env_clear().envs(&self.environment).envs(&program.environment);
        if retries == Retries::Off {
            command.env("AWS_MAX_ATTEMPTS", "1");
        }
        process::set_job_environment(&mut command, job);
        process::run(command, time_limit, capture_max).await
    }

    fn command(&self, path: &Path) -> Result<Command, ProcessError> {
        let Some(Supervisor { executable, working_directory }) = &self.supervisor else {
            let mut command = Command::new(path);
            command.stdin(Stdio::null()).current_dir("/");
            return Ok(command);
        };
        let created = DirBuilder::new().recursive(true).mode(0o500).create(working_directory);
        created.map_err(|error| ProcessError::NotStarted(format!("{}: {error}", working_directory.display())))?;
        let mut command = Command::new(executable);
        command.arg("run-program").arg("--").arg(path).stdin(Stdio::piped()).current_dir(working_directory);
        Ok(command)
    }
}

/// The environment that makes a program reach AWS as the agent does, and never prompt. `inherited` is that of the agent.
fn environment(
    inherited: impl Iterator<Item = (OsString, OsString)>,
    region: &RegionId,
    aws: &AwsConfig,
) -> Environment {
    let mut variables: Environment =
        inherited.filter_map(|(name, value)| Some((name.into_string().ok()?, value))).collect();
    variables.retain(|name, _| {
        let is_proxy = PROXIES.iter().any(|proxy| proxy.eq_ignore_ascii_case(name));
        is_proxy || name.starts_with("AWS_") || INHERITED.contains(&name.as_str())
    });
    for upper in PROXIES {
        let names = [upper.to_owned(), upper.to_ascii_lowercase()];
        let Some(value) = names.iter().find_map(|name| variables.get(name)).cloned() else { continue };
        variables.extend(names.map(|name| (name, value.clone())));
    }
    let mut fixed = vec![
        ("PATH", PATH),
        ("LANG", "C.UTF-8"),
        ("AWS_REGION", region.as_str()),
        ("AWS_DEFAULT_REGION", region.as_str()),
        ("AWS_PAGER", ""),
        ("AWS_CLI_AUTO_PROMPT", "off"),
        ("TF_IN_AUTOMATION", "1"),
        ("TF_INPUT", "0"),
    ];
    // The agent's `[aws]` table wins over its environment, so the variables that would override it are removed.
    if let (Some(id), Some(secret)) = (&aws.access_key_id, &aws.secret_access_key) {
        for name in ["AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN", "AWS_PROFILE", "AWS_DEFAULT_PROFILE"] {
            variables.remove(name);
        }
        fixed.extend([("AWS_ACCESS_KEY_ID", id.as_str()), ("AWS_SECRET_ACCESS_KEY", secret.as_str())]);
    }
    if let Some(url) = &aws.endpoint_url {
        variables.retain(|name, _| !name.contains("ENDPOINT_URL"));
        fixed.push(("AWS_ENDPOINT_URL", url));
    }
    variables.extend(fixed.into_iter().map(|(name, value)| (name.to_owned(), value.into())));
    variables
}

/// Why this agent does not run the command, whose words are templates of [`command_line`].
pub(crate) fn refusal(programs: &BTreeMap<String, ProgramConfig>, templates: &[String]) -> Option<Problem> {
    let (name, arguments) = templates.split_first()?;
    let has_output = arguments.iter().any(|template| command_line::substitute(template, |_| None).is_err());
    let risk = if has_output { format!(". A `*` also needs `{WILDCARD_RISK}`") } else { String::new() };
    let Some(program) = programs.get(name) else {
        let pattern = allow::suggest(arguments);
        return Some(Problem::new(
            format!("this agent does not allow {name}"),
            format!("add `[programs.{name}]` with `allow = [{pattern:?}]` to its configuration and restart it{risk}"),
        ));
    };
    if !program.allow_any_arguments && !program.allow.iter().any(|pattern| pattern.allows(arguments)) {
        let pattern = allow::suggest(arguments);
        return Some(Problem::new(
            format!("this agent does not allow `{}`", command_line::join(templates)),
            format!("add {pattern:?} to `allow` in `[programs.{name}]` of its configuration and restart it{risk}"),
        ));
    }
    executable(name, program).err()
}

fn executable(name: &str, program: &ProgramConfig) -> Result<PathBuf, Problem> {
    let is_executable =
        |path: &PathBuf| path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0);
    let resolved = match &program.path {
        Some(path) => Some(path.clone()).filter(is_executable),
        None => std::env::split_paths(PATH).map(|directory| directory.join(name)).find(is_executable),
    };
    resolved.ok_or_else(|| {
        let location =
            program.path.as_ref().map_or_else(|| format!("in {PATH}"), |path| format!("at {}", path.display()));
        Problem::new(
            format!("{name} is not installed on this agent's host: there is no executable {location}"),
            format!("install it (docs/guides/steps.md#install-the-programs), or set `path` in `[programs.{name}]`"),
        )
    })
}

/// Substitutes the saved outputs of earlier steps. The error names the output that is missing.
fn expand(templates: &[String], job: &Job, program: &Program) -> Result<Vec<String>, String> {
    let saved = |name: &str| {
        let evidence = job.evidence.get(program.inputs.get(name)?)?;
        let evidence: Value = serde_json::from_str(evidence).ok()?;
        Some(evidence.get("output")?.as_str()?.to_owned())
    };
    let expanded = templates.iter().map(|word| {
        command_line::substitute(word, saved).map_err(|name| match program.inputs.get(&name) {
            Some(step) => format!("the output of {step} as {name}"),
            None => format!("an output {name}, which no step saves"),
        })
    });
    expanded.collect()
}

fn check_result(program: &Program, output: &ProcessOutput) -> CheckResult {
    let stdout = output.stdout.text();
    match (&program.expect, output.code()) {
        (Some(expected), Some(0)) if stdout == expected.trim() => CheckResult::Done(stdout),
        (Some(expected), Some(0)) => {
            CheckResult::NotDone(format!("the check prints {:?}, not {expected:?}", truncate(&stdout, 80)))
        }
        (None, Some(0)) => CheckResult::Done(stdout),
        (_, code) => CheckResult::Failed(format!("the check {}{}", describe_exit(code), output.stderr)),
    }
}

fn truncate(text: &str, bytes_max: usize) -> &str {
    text.get(..text.floor_char_boundary(bytes_max)).unwrap_or(text)
}

fn satisfied(stdout: &str) -> ResourceObservation {
    ResourceObservation::Satisfied { read_back: json!({ "output": stdout }).to_string() }
}

fn ready(detail: &str) -> ResourceObservation {
    ResourceObservation::Ready { before: json!({ "note": detail }).to_string() }
}

fn observe_forward(job: &Job, program: &Program, accepted: Option<&str>, result: CheckResult) -> ResourceObservation {
    match result {
        CheckResult::Done(stdout) => satisfied(&stdout),
        // The step only waits, or its command succeeded and the effect takes time.
        CheckResult::NotDone(detail) | CheckResult::Failed(detail) if program.run.is_empty() || accepted.is_some() => {
            ResourceObservation::Pending { note: detail }
        }
        CheckResult::NotDone(detail) | CheckResult::Failed(detail)
            if job.maybe_sent_since.is_none() || program.repeatable =>
        {
            ready(&detail)
        }
        // A server can still be working on the request of a command that has ended.
        CheckResult::NotDone(detail) | CheckResult::Failed(detail) => unknown_outcome(job, &detail),
    }
}

/// An undo runs at least once, because an effect that is "not done" now may still arrive.
fn observe_undo(job: &Job, program: &Program, accepted: Option<&str>, result: CheckResult) -> ResourceObservation {
    match (result, accepted) {
        (CheckResult::Done(detail), Some(_)) => {
            ResourceObservation::Pending { note: format!("the check still passes: {}", truncate(&detail, 80)) }
        }
        (CheckResult::NotDone(detail) | CheckResult::Failed(detail), Some(_)) => satisfied(&detail),
        (CheckResult::Done(detail) | CheckResult::NotDone(detail) | CheckResult::Failed(detail), None)
            if job.maybe_sent_since.is_none() || program.repeatable =>
        {
            ready(&detail)
        }
        (CheckResult::NotDone(detail), None) => satisfied(&detail),
        (CheckResult::Done(detail) | CheckResult::Failed(detail), None) => unknown_outcome(job, &detail),
    }
}

/// Whether a command that a lost agent had started has certainly ended.
fn earlier_has_ended(job: &Job) -> bool {
    let since = job.maybe_sent_since.zip(job.mesh_time);
    since.is_some_and(|(lost, now)| now >= lost.plus(PROGRAM_LIFETIME))
}

fn unknown_outcome(job: &Job, detail: &str) -> ResourceObservation {
    if earlier_has_ended(job) {
        let reason = format!(
            "an earlier attempt may have run this command, {detail}: check what it did, then `meshctl run retry {}` \
             runs it again",
            job.run
        );
        return ResourceObservation::Ambiguous { reason };
    }
    ResourceObservation::Pending { note: "an agent that was lost may still be running this command".to_owned() }
}

#[cfg(test)]
// `tests/whole` has this file in another place of its tree.
#[path = "program/tests.rs"]
mod tests;
