//! The options of `psql`.

use crate::aws::Suggestion;
use crate::finding::{Finding, Rule};
use crate::runbook::{Runbook, Step};
use crate::session::Value;

/// The options of `psql --help`, version 15.
const WITH_VALUE: &str = "command dbname field-separator file host log-file output port pset record-separator set \
    table-attr username variable";
const SWITCHES: &str = "csv echo-all echo-errors echo-hidden echo-queries expanded field-separator-zero help html list \
    no-align no-password no-psqlrc no-readline password quiet record-separator-zero single-line single-step \
    single-transaction tuples-only version";
const SHORT_WITH_VALUE: &str = "FLPRTUcdfhopv";
const SHORT_SWITCHES: &str = "01?AEHSVWXabelnqstwxz";
/// Options of other clients, and what `psql` has for them.
const OTHER_CLIENT_OPTIONS: [(&str, &str); 9] = [
    ("-u", "--username NAME"),
    ("-D", "--dbname NAME"),
    ("--database", "--dbname NAME"),
    ("--hostname", "--host HOST"),
    ("--execute", "--command SQL"),
    ("--query", "--command SQL"),
    ("--sslmode", "the variable `PGSSLMODE`, or `sslmode=…` in the connection string"),
    ("--timeout", "the variable `PGCONNECT_TIMEOUT`, or `connect_timeout=…` in the connection string"),
    ("--connect-timeout", "the variable `PGCONNECT_TIMEOUT`, or `connect_timeout=…` in the connection string"),
];
const PASSWORD: &str = "the password in `~/.pgpass`, or in the variable `PGPASSWORD`";

/// The problem, and the advice.
type UsageError = (String, String);

pub fn options(runbook: &Runbook<'_>) -> Vec<Finding> {
    let describe = |step: &Step| {
        let (problem, suggestion) = validate(step.arguments_of("psql")?).err()?;
        Some(step.finding(Rule::PsqlOption, problem, "psql refuses the command; nothing is done", suggestion))
    };
    runbook.steps.iter().filter_map(describe).collect()
}

fn validate(words: &[Value]) -> Result<(), UsageError> {
    let mut words = words.iter().take_while(|word| !word.is("--"));
    while let Some(word) = words.next() {
        let text = word.raw();
        let takes_next = match text.strip_prefix("--") {
            Some(option) => long(option)?,
            None => text.strip_prefix('-').map_or(Ok(false), short)?,
        };
        let value = if takes_next { words.next().and_then(Value::literal) } else { None };
        // `-p` is the password of the MySQL client. Capitals are a placeholder.
        let is_no_port =
            |port: &&str| port.contains(|character: char| character.is_ascii_lowercase()) && *port != "port";
        if text == "-p" && value.filter(is_no_port).is_some() {
            return Err(("`-p` is the port, and its value is not a number".to_owned(), PASSWORD.to_owned()));
        }
    }
    Ok(())
}

/// Does it take the next word as its value? A name may be cut short.
fn long(option: &str) -> Result<bool, UsageError> {
    let (name, has_value) = option.split_once('=').map_or((option, false), |(name, _)| (name, true));
    let matches_prefix = |names: &str| names.split(' ').any(|candidate| candidate.starts_with(name));
    if matches_prefix(WITH_VALUE) || !crate::session::is_literal(name) {
        Ok(!has_value)
    } else if !matches_prefix(SWITCHES) {
        Err(unknown(&format!("--{name}")))
    } else if has_value && name != "help" {
        let suggestion = if name == "password" { PASSWORD.to_owned() } else { format!("--{name}") };
        Err((format!("`--{name}` of `psql` takes no value"), suggestion))
    } else {
        Ok(false)
    }
}

/// The same for joined letters: `-tAc`.
fn short(letters: &str) -> Result<bool, UsageError> {
    let mut rest = letters.chars().skip_while(|character| SHORT_SWITCHES.contains(*character));
    match rest.next() {
        Some(character) if SHORT_WITH_VALUE.contains(character) => Ok(rest.next().is_none()),
        Some(character) if character.is_ascii_alphanumeric() => Err(unknown(&format!("-{character}"))),
        Some(_) | None => Ok(false),
    }
}

fn unknown(option: &str) -> UsageError {
    let names: Vec<&str> = WITH_VALUE.split(' ').chain(SWITCHES.split(' ')).collect();
    let foreign = OTHER_CLIENT_OPTIONS.iter().find(|(name, _)| *name == option);
    let suggestion = match (foreign, Suggestion::for_name(option.trim_start_matches('-'), &names)) {
        (Some((_, suggestion)), _) => (*suggestion).to_owned(),
        (None, Suggestion::Typo(name)) => format!("--{name}"),
        (None, Suggestion::Similar(_)) => "one of the options that `psql --help` lists".to_owned(),
    };
    (format!("`psql` has no option `{option}`"), suggestion)
}
