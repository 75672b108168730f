//! The programs that are built into the agent, so that its host needs none of them: `aws`, `curl`, `kubectl` and `psql`.
//!
//! Each supports the options that runbooks use, with the output and the exit codes of the original. Everything else is
//! refused by [`refusal`] when a step is checked. docs/steps.md lists what is supported. The agent starts itself to run
//! such a command, so the rules for all programs apply: `allow`, the timeout, and the bounds on output.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;

use mesh_core::words;

use crate::aws_command::{self, MAY_HAVE_RUN};
use crate::config::{CREDENTIALS_DIR, NAMESERVERS};
use crate::dns::Resolver;
use crate::probe::files::{Files, is_file_name};

mod curl;
mod kubectl;
mod options;
mod psql;

type Environment = BTreeMap<String, String>;

/// Why a command ended without success.
#[derive(Debug)]
struct Failed {
    exit_code: u8,
    /// For standard error; it may be empty.
    message: String,
}

/// Why the built-in program `name` cannot run these arguments. They may have `${NAME}` for the output of an earlier
/// step. `environment` is that of `[programs.NAME]`.
pub(crate) fn refusal(name: &str, arguments: &[String], environment: &Environment) -> Option<String> {
    // The outputs are not known yet. The command is refused only if no number, name or header would make it valid.
    let mut refusals = ["0", "a", "a: a"].into_iter().map(|output| refusal_with(output, name, arguments, environment));
    let first = refusals.next()??;
    refusals.all(|refusal| refusal.is_some()).then_some(first)
}

fn refusal_with(output: &str, name: &str, arguments: &[String], environment: &Environment) -> Option<String> {
    let filled: Result<Vec<_>, _> =
        arguments.iter().map(|word| words::fill(word, |_| Some(output.to_owned()))).collect();
    let filled = filled.ok()?;
    let (reads, wrong): (fn(&str) -> bool, _) = match name {
        "curl" => (curl::reads_variable, curl::Command::read(&filled).err()),
        "kubectl" => (kubectl::reads_variable, kubectl::Command::read(&filled, environment).err()),
        "psql" => (psql::reads_variable, psql::Command::read(&filled, environment).err()),
        _ => return aws_command::refusal(arguments),
    };
    // A proxy or a kubeconfig that is silently ignored would send the command somewhere else.
    let ignored = environment.keys().find(|variable| !reads(variable));
    let reason = ignored.map(|variable| format!("the variable {variable} is not supported")).or(wrong)?;
    Some(format!(
        "the agent's own {name}: {reason}; change the step (docs/steps.md), or install {name} and set `path` in \
         `[programs.{name}]`"
    ))
}

/// Runs `curl` and returns its exit code.
pub async fn curl(arguments: &[String]) -> u8 {
    finish(curl::run(arguments, &environment()).await)
}

/// Runs `kubectl` and returns its exit code.
pub async fn kubectl(arguments: &[String]) -> u8 {
    finish(kubectl::run(arguments, &environment()).await)
}

/// Runs `psql` and returns its exit code.
pub async fn psql(arguments: &[String]) -> u8 {
    finish(psql::run(arguments, &environment()).await)
}

fn environment() -> Environment {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

fn finish(result: Result<(), Failed>) -> u8 {
    // A write error only means that the reader has closed the pipe.
    let _ = std::io::stdout().flush();
    let Err(Failed { exit_code, message }) = result else { return 0 };
    if !message.is_empty() {
        eprintln!("{message}");
    }
    exit_code
}

fn print(output: impl AsRef<[u8]>) {
    // A write error only means that the reader has closed the pipe.
    let _ = std::io::stdout().write_all(output.as_ref());
}

/// The files that a command may read. The agent's key and other files of the host are not among them.
fn files(environment: &Environment) -> Files {
    Files { dir: environment.get(CREDENTIALS_DIR).map(PathBuf::from) }
}

fn file_name(given: &str) -> Result<String, String> {
    if is_file_name(given) {
        Ok(given.to_owned())
    } else {
        Err(format!("{given:?} is not the name of a file in the agent's `credentials_dir`"))
    }
}

fn resolver(environment: &Environment) -> Resolver {
    let listed = environment.get(NAMESERVERS).into_iter().flat_map(|list| list.split(','));
    Resolver::new(listed.filter_map(|address| address.parse().ok()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_of_an_earlier_step_may_be_a_domain_or_a_header() {
        let refused = |words: &[&str]| {
            refusal("curl", &words.iter().map(ToString::to_string).collect::<Vec<_>>(), &Environment::new())
        };
        assert_eq!(refused(&["-f", "https://api.${DOMAIN}/health"]), None);
        assert_eq!(refused(&["-H", "${HEADER}", "https://example.com/"]), None);
        assert!(refused(&["--ftp-pasv", "https://api.${DOMAIN}/"]).is_some());
    }
}
