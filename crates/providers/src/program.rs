//! The team's own commands. A manifest defines them, and they run only if the agent's configuration allows them.
//!
//! An observation depends on three questions: does the check say that it is done, can an earlier run still be in
//! progress, and may the command be run twice? Without an answer a person decides.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use mesh_core::execute::{CallResult, Job, Observation};
use mesh_core::ids::RegionId;
use mesh_core::plan::{PROGRAM_LIFETIME, Program};
use mesh_core::words;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::sync::Semaphore;

pub use crate::config::ProgramConfig;
use crate::config::{AwsConfig, ProvidersConfig};
use crate::process::{self, Ended, Failed, PATH, exit};

/// Programs of one agent, patterns of one program, and its variables.
const PROGRAMS_MAX: usize = 32;
const PATTERNS_MAX: usize = 64;
/// A check is one observation, which the agent abandons after a minute.
const CHECK_MAX: Duration = Duration::from_secs(50);
/// Maximum number of concurrent checks for rehearsals and surveys. They check all steps at once, and one AWS command
/// line takes 60 MB.
const CHECKS_AT_ONCE: usize = 2;
/// Maximum size of the output that is kept as evidence.
const EVIDENCE_MAX: usize = 4 * 1024;
/// Maximum size of the output that a later step can use.
const SAVED_MAX: usize = 1024;
/// The standard AWS variables from which the agent gets credentials if its configuration sets no keys.
const CREDENTIALS: &[&str] = &[
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_PROFILE",
    "AWS_CONFIG_FILE",
    "AWS_SHARED_CREDENTIALS_FILE",
    "AWS_ROLE_ARN",
    "AWS_ROLE_SESSION_NAME",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    "AWS_EC2_METADATA_SERVICE_ENDPOINT",
    "AWS_CA_BUNDLE",
    "HOME",
];
/// The variables that name the host's CA certificates.
const AUTHORITIES: &[&str] = &["SSL_CERT_FILE", "SSL_CERT_DIR"];

/// Validates the programs' configuration, and returns the first problem.
pub fn fault(programs: &BTreeMap<String, ProgramConfig>) -> Option<String> {
    if programs.len() > PROGRAMS_MAX {
        return Some(format!("at most {PROGRAMS_MAX} programs"));
    }
    programs.iter().find_map(|(name, program)| {
        if program.path.as_ref().is_some_and(|path| !path.is_absolute()) {
            return Some(format!("{name}: path must be the absolute path of a program"));
        }
        if program.allow.len() > PATTERNS_MAX || program.environment.len() > PATTERNS_MAX {
            return Some(format!("{name}: at most {PATTERNS_MAX} patterns and variables"));
        }
        if program.allow.iter().any(|pattern| pattern.trim().is_empty()) {
            return Some(format!("{name}: an empty pattern allows nothing: leave it out"));
        }
        let own = program.environment.keys().find(|name| name.starts_with("MESH_") || name.contains('='));
        own.map(|variable| format!("{name}: {variable} cannot be set here"))
    })
}

pub(crate) struct Programs {
    programs: BTreeMap<String, ProgramConfig>,
    region: RegionId,
    aws: AwsConfig,
    supervisor: Option<PathBuf>,
    /// Limits the checks that no run waits for. Their jobs are recognized by having no mesh time.
    turns: Semaphore,
}

/// The result of a check command.
enum Answer {
    Done(String),
    /// It answered, and it is not done.
    NotDone(String),
    /// The check failed. Before the command has run, this counts as "not done"; afterwards it proves nothing.
    Failed(String),
}

impl Programs {
    pub(crate) fn new(config: &ProvidersConfig) -> Self {
        Self {
            programs: config.programs.clone(),
            region: config.region.clone(),
            aws: config.aws.clone(),
            supervisor: config.supervisor.clone(),
            turns: Semaphore::new(CHECKS_AT_ONCE),
        }
    }

    pub(crate) async fn observe(&self, job: &Job, program: &Program, accepted: Option<&str>) -> Observation {
        if let Some(reason) = [&program.run, &program.check].into_iter().find_map(|words| self.refusal(words)) {
            return Observation::Blocked { reason };
        }
        let check = match filled(&program.check, job, program) {
            Ok(check) => check,
            Err(reason) => {
                return Observation::Ready { before: json!({ "note": format!("needs {reason}") }).to_string() };
            }
        };
        if check.is_empty() {
            return self.without_check(job, program, accepted);
        }
        // The checks of a run are not limited.
        let _turn = if job.mesh_time.is_none() { self.turns.acquire().await.ok() } else { None };
        let answer = match self.run(&check, job, CHECK_MAX, EVIDENCE_MAX).await {
            Ok(ended) => answer(program, &ended),
            Err(failed) => Answer::Failed(format!("the check {failed}")),
        };
        if program.undoes { taken_back(job, program, accepted, answer) } else { done(job, program, accepted, answer) }
    }

    fn without_check(&self, job: &Job, program: &Program, accepted: Option<&str>) -> Observation {
        match accepted {
            Some(output) => Observation::Satisfied { read_back: output.to_owned() },
            None if job.maybe_sent_since.is_some() && !program.repeatable => in_doubt(job, "and it has no `check`"),
            None => Observation::Ready { before: "{}".to_owned() },
        }
    }

    pub(crate) async fn call(&self, job: &Job, program: &Program) -> CallResult {
        // Require the check too. Without it the command could never be seen to be done, and would run again and again.
        let words = match filled(&program.check, job, program).and_then(|_| filled(&program.run, job, program)) {
            Ok(words) => words,
            Err(reason) => return CallResult::Rejected { reason: format!("needs {reason}") },
        };
        if let Some(reason) = self.refusal(&program.run) {
            return CallResult::Rejected { reason };
        }
        let keep = if program.saves { SAVED_MAX + 1 } else { 0 };
        // A failed command may have done part of its work. Only a repeatable command is retried without a person.
        let failed = |reason: String| match program.repeatable {
            true => CallResult::NotApplied { reason },
            false => CallResult::Rejected { reason },
        };
        let name = words.first().cloned().unwrap_or_default();
        match self.run(&words, job, job.time_left, keep).await {
            Ok(ended) if ended.code() != Some(0) => failed(format!("{name} {}{}", exit(ended.code()), ended.said)),
            Ok(ended) if program.saves && ended.printed.text().len() > SAVED_MAX => {
                let printed = ended.printed.bytes;
                let reason =
                    format!("{name} printed {printed} bytes, and at most {SAVED_MAX} can be saved: use --query");
                CallResult::Rejected { reason }
            }
            Ok(ended) if program.saves => {
                CallResult::Accepted { reference: json!({ "output": ended.printed.text() }).to_string() }
            }
            Ok(_) => CallResult::Accepted { reference: json!({ "exit_code": 0 }).to_string() },
            Err(Failed::NotStarted(reason)) => CallResult::Rejected { reason },
            Err(failed) => CallResult::Unknown { reason: format!("{name} {failed}") },
        }
    }

    fn refusal(&self, words: &[String]) -> Option<String> {
        refusal(&self.programs, words)
    }

    async fn run(&self, words: &[String], job: &Job, within: Duration, keep: usize) -> Result<Ended, Failed> {
        let Some((name, arguments)) = words.split_first() else {
            return Err(Failed::NotStarted("there is no command".to_owned()));
        };
        let program =
            self.programs.get(name).ok_or_else(|| Failed::NotStarted(format!("this agent does not allow {name}")))?;
        let path = executable(name, program).ok_or_else(|| Failed::NotStarted(format!("{name} is not installed")))?;
        let mut command = match &self.supervisor {
            Some(supervisor) => {
                let mut command = Command::new(supervisor);
                command.arg("run-program").arg("--").arg(path).stdin(Stdio::piped());
                command
            }
            None => {
                let mut command = Command::new(path);
                command.stdin(Stdio::null());
                command
            }
        };
        command.env_clear().envs(self.environment()).current_dir("/");
        command.args(arguments);
        process::describe(&mut command, job);
        command.envs(&program.environment);
        process::run(command, within, keep).await
    }

    /// The environment that makes AWS tools use this agent's credentials and never prompt.
    fn environment(&self) -> Vec<(&'static str, OsString)> {
        let region = OsString::from(self.region.as_str());
        let mut variables: Vec<(&str, OsString)> = vec![
            ("PATH", PATH.into()),
            ("LANG", "C.UTF-8".into()),
            ("AWS_REGION", region.clone()),
            ("AWS_DEFAULT_REGION", region),
            ("AWS_PAGER", OsString::new()),
            ("AWS_CLI_AUTO_PROMPT", "off".into()),
            ("TF_IN_AUTOMATION", "1".into()),
            ("TF_INPUT", "0".into()),
        ];
        variables
            .extend(CREDENTIALS.iter().chain(AUTHORITIES).filter_map(|name| Some((*name, std::env::var_os(name)?))));
        if let (Some(id), Some(secret)) = (&self.aws.access_key_id, &self.aws.secret_access_key) {
            // Remove variables of another identity, which would override these credentials.
            variables.retain(|(name, _)| !name.starts_with("AWS_SESSION") && *name != "AWS_PROFILE");
            variables.extend([("AWS_ACCESS_KEY_ID", id.into()), ("AWS_SECRET_ACCESS_KEY", secret.into())]);
        }
        variables.extend(self.aws.endpoint_url.as_ref().map(|url| ("AWS_ENDPOINT_URL", url.into())));
        variables
    }
}

fn executable(name: &str, program: &ProgramConfig) -> Option<PathBuf> {
    match &program.path {
        Some(path) => path.is_file().then(|| path.clone()),
        None => std::env::split_paths(PATH).map(|directory| directory.join(name)).find(|path| path.is_file()),
    }
}

/// Why this agent does not run the command, with what would allow it.
pub(crate) fn refusal(programs: &BTreeMap<String, ProgramConfig>, words: &[String]) -> Option<String> {
    let (name, arguments) = words.split_first()?;
    let shown = words::join(words);
    let Some(program) = programs.get(name) else {
        return Some(format!(
            "this agent does not allow {name}; to allow it, add `[programs.{name}]` to its configuration and restart it \
             (the step runs `{shown}`)"
        ));
    };
    let allowed = program.allow.is_empty() || program.allow.iter().any(|pattern| allows(pattern, arguments));
    (!allowed).then(|| {
        let known = program.allow.iter().map(|pattern| format!("{pattern:?}")).collect::<Vec<_>>().join(", ");
        let pattern = suggested(name, arguments);
        format!(
            "this agent does not allow `{shown}`; to allow it, add {pattern:?} to `allow` in `[programs.{name}]` of its \
             configuration and restart it (allowed now: {known})"
        )
    })
}

/// A pattern that allows these arguments. For some programs it must not end in `*`: a further argument could name
/// another server, and send credentials there.
fn suggested(name: &str, arguments: &[String]) -> String {
    if !matches!(name, "curl" | "kubectl" | "psql") {
        return arguments.iter().take(2).map(String::as_str).chain(["*"]).collect::<Vec<_>>().join(" ");
    }
    // A pattern has no quotes, so `*` takes the place of spaces within a word.
    let each = arguments.iter().map(|word| word.replace(char::is_whitespace, "*"));
    each.collect::<Vec<_>>().join(" ")
}

/// Substitutes the saved outputs of earlier steps. The error names the output that is missing.
fn filled(given: &[String], job: &Job, program: &Program) -> Result<Vec<String>, String> {
    let saved = |name: &str| {
        let evidence = job.evidence.get(program.inputs.get(name)?)?;
        let evidence: Value = serde_json::from_str(evidence).ok()?;
        Some(evidence.get("output")?.as_str()?.to_owned())
    };
    let each = given.iter().map(|word| {
        words::fill(word, saved).map_err(|name| match program.inputs.get(&name) {
            Some(step) => format!("the output of {step} as {name}"),
            None => format!("an output {name}, which no step saves"),
        })
    });
    each.collect()
}

/// Word by word, so that no argument can pass for two.
fn allows(pattern: &str, arguments: &[String]) -> bool {
    let patterns: Vec<&str> = pattern.split_whitespace().collect();
    let (patterns, open) = match patterns.split_last() {
        Some((&"*", before)) => (before, true),
        _ => (patterns.as_slice(), false),
    };
    let fits = arguments.len() == patterns.len() || (open && arguments.len() > patterns.len());
    fits && patterns.iter().zip(arguments).all(|(pattern, argument)| matches(pattern, argument))
}

/// `*` stands for any text. Takes linear time: the earliest match of each literal part leaves the most for the others.
fn matches(pattern: &str, text: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == text };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let between = text.strip_prefix(first).and_then(|text| text.strip_suffix(last));
    between.and_then(|text| middle.split('*').try_fold(text, |text, part| Some(text.split_once(part)?.1))).is_some()
}

fn answer(program: &Program, ended: &Ended) -> Answer {
    let printed = ended.printed.text();
    match (&program.expect, ended.code()) {
        (Some(expected), Some(0)) if printed == expected.trim() => Answer::Done(printed),
        (Some(expected), Some(0)) => {
            Answer::NotDone(format!("the check prints {:?}, not {expected:?}", clipped(&printed, 80)))
        }
        (None, Some(0)) => Answer::Done(printed),
        (_, code) => Answer::Failed(format!("the check {}{}", exit(code), ended.said)),
    }
}

fn clipped(text: &str, most: usize) -> &str {
    text.get(..text.floor_char_boundary(most)).unwrap_or(text)
}

fn satisfied(printed: &str) -> Observation {
    Observation::Satisfied { read_back: json!({ "output": printed }).to_string() }
}

fn ready(shown: &str) -> Observation {
    Observation::Ready { before: json!({ "note": shown }).to_string() }
}

fn done(job: &Job, program: &Program, accepted: Option<&str>, answer: Answer) -> Observation {
    match answer {
        Answer::Done(printed) => satisfied(&printed),
        // The step only waits, or its command succeeded and the effect takes time.
        Answer::NotDone(shown) | Answer::Failed(shown) if program.run.is_empty() || accepted.is_some() => {
            Observation::Pending { note: shown }
        }
        Answer::NotDone(shown) | Answer::Failed(shown) if job.maybe_sent_since.is_none() || program.repeatable => {
            ready(&shown)
        }
        // A server can still be working on the request of a command that has ended.
        Answer::NotDone(shown) | Answer::Failed(shown) => in_doubt(job, &shown),
    }
}

/// An undo runs at least once, because an effect that is "not done" now may still arrive.
fn taken_back(job: &Job, program: &Program, accepted: Option<&str>, answer: Answer) -> Observation {
    match (answer, accepted) {
        (Answer::Done(shown), Some(_)) => {
            Observation::Pending { note: format!("the check still passes: {}", clipped(&shown, 80)) }
        }
        (Answer::NotDone(shown) | Answer::Failed(shown), Some(_)) => satisfied(&shown),
        (Answer::Done(shown) | Answer::NotDone(shown) | Answer::Failed(shown), None)
            if job.maybe_sent_since.is_none() || program.repeatable =>
        {
            ready(&shown)
        }
        (Answer::NotDone(shown), None) => satisfied(&shown),
        (Answer::Done(shown) | Answer::Failed(shown), None) => in_doubt(job, &shown),
    }
}

/// Whether a command that a lost agent had started has certainly ended.
fn earlier_has_ended(job: &Job) -> bool {
    let since = job.maybe_sent_since.zip(job.mesh_time);
    since.is_some_and(|(lost, now)| now >= lost.plus(PROGRAM_LIFETIME))
}

fn in_doubt(job: &Job, why: &str) -> Observation {
    if earlier_has_ended(job) {
        let reason = format!(
            "an earlier attempt may have run this command, {why}: check what it did, then `meshctl retry {}` runs it again",
            job.run
        );
        return Observation::Ambiguous { reason };
    }
    Observation::Pending { note: "an agent that was lost may still be running this command".to_owned() }
}

#[cfg(test)]
// `tests/whole` has this file in another place of its tree.
#[path = "program/tests.rs"]
mod tests;
