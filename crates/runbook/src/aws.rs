//! Parses a command as the AWS CLI does.

mod similar;
mod table;

use std::collections::BTreeMap;

use crate::session::Value;
pub use similar::Suggestion;
use table::{CommandLookup, OptionKind, OptionSpec};

/// Global options that take a value. The CLI removes them before it parses the other arguments.
const GLOBAL_OPTIONS: [&str; 11] = [
    "ca-bundle",
    "cli-binary-format",
    "cli-connect-timeout",
    "cli-error-format",
    "cli-read-timeout",
    "color",
    "endpoint-url",
    "output",
    "profile",
    "query",
    "region",
];
/// Global options that take no value.
const SWITCHES: [&str; 9] = [
    "cli-auto-prompt",
    "debug",
    "help",
    "no-cli-auto-prompt",
    "no-cli-pager",
    "no-paginate",
    "no-sign-request",
    "no-verify-ssl",
    "version",
];
/// Each command has these.
const COMMON_OPTIONS: [(&str, OptionKind); 3] = [
    ("cli-input-json", OptionKind::One),
    ("cli-input-yaml", OptionKind::One),
    ("generate-cli-skeleton", OptionKind::Optional),
];
/// With one of these the other options may be in a file, or no request is sent.
const SKIPS_REQUIRED_CHECK: [&str; 4] = ["cli-input-json", "cli-input-yaml", "generate-cli-skeleton", "help"];

/// A command of the AWS command line.
#[derive(Debug, Default)]
pub struct AwsCommand {
    pub service: String,
    /// `promote-read-replica`; with a space: `wait db-instance-available`.
    pub command: String,
    /// Without their dashes, each under its full name.
    pub options: BTreeMap<String, Vec<Value>>,
    pub errors: Vec<UsageError>,
    /// The service is not in the table, so its commands are not checked.
    pub is_unchecked: bool,
    /// Some word may expand to several, including options.
    may_expand: bool,
}

/// An error that the CLI reports before it calls AWS.
#[derive(Debug, PartialEq, Eq)]
pub enum UsageError {
    UnknownCommand {
        suggestion: Suggestion,
    },
    UnknownOption {
        name: String,
        suggestion: Suggestion,
    },
    MissingOptions {
        names: Vec<&'static str>,
    },
    MissingValue {
        name: String,
    },
    SwitchValue {
        name: String,
        value: String,
        /// The switch that means the opposite.
        opposite: Option<String>,
    },
    StrayArgument {
        word: String,
    },
    /// Version 2 of the command line takes the value for base64, which it is not.
    NotBase64 {
        name: &'static str,
    },
}

impl AwsCommand {
    /// `None`: another program, or a service that only the shell knows.
    pub fn parse(words: &[Value]) -> Option<Self> {
        let program = words.first()?.literal()?;
        let (words, is_partial) = match program.rsplit('/').next()? {
            "aws" => (words, false),
            // It appends its input to the arguments.
            "xargs" => (words.get(words.iter().position(|word| word.is("aws"))?..)?, true),
            _ => return None,
        };
        let mut parser = Parser { aws: Self { may_expand: is_partial, ..Self::default() }, positionals: Vec::new() };
        let words = parser.without_globals(words.get(1..)?);
        let (service, rest) = words.split_first()?;
        parser.aws.service = service.literal()?.to_owned();
        match rest.split_first().map(|(command, rest)| (command.literal(), rest)) {
            Some((Some(command), rest)) => parser.command(command.to_owned(), rest),
            Some((None, _)) | None => parser.aws.is_unchecked = true,
        }
        Some(parser.aws)
    }

    /// Is it this command?
    pub fn is(&self, service: &str, command: &str) -> bool {
        self.service == service && self.command == command
    }

    /// Whether this is the name of a positional argument.
    pub fn is_positional(&self, name: &str) -> bool {
        match table::find(&self.service, &self.command) {
            CommandLookup::Options(spec) => spec.iter().any(|spec| spec.is_positional && spec.name == name),
            CommandLookup::NameOnly | CommandLookup::UnknownCommand { .. } | CommandLookup::UnknownService => false,
        }
    }

    pub fn option(&self, name: &str) -> Option<&Value> {
        self.options.get(name)?.first()
    }

    /// The text of an option, if all of it is known.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.option(name)?.literal()
    }

    /// Is the switch on, as an option or in `--cli-input-json`? `None`: the document does not show it.
    pub fn switch(&self, name: &str) -> Option<bool> {
        if self.options.contains_key(name) || self.options.contains_key(&format!("no-{name}")) {
            return Some(self.options.contains_key(name));
        }
        let Some(input) = self.option("cli-input-json") else {
            return (!self.may_expand && !self.options.contains_key("cli-input-yaml")).then_some(false);
        };
        let input: serde_json::Map<_, _> = serde_json::from_str(input.content()?).ok()?;
        let member = input.iter().find(|(key, _)| key.eq_ignore_ascii_case(&name.replace('-', "")));
        member.map_or(Some(false), |(_, value)| value.as_bool())
    }

    pub fn number(&self, name: &str) -> Option<i64> {
        self.text(name)?.parse().ok()
    }
}

struct Parser {
    aws: AwsCommand,
    positionals: Vec<Value>,
}

impl Parser {
    /// Removes the global options, at any position.
    fn without_globals(&mut self, mut words: &[Value]) -> Vec<Value> {
        let mut others = Vec::new();
        while let [word, rest @ ..] = words {
            words = rest;
            let option = word.raw().strip_prefix("--").unwrap_or_default();
            let (name, value) = option.split_once('=').map_or((option, None), |(name, value)| (name, Some(value)));
            if SWITCHES.contains(&name) {
                self.aws.options.insert(name.to_owned(), Vec::new());
                let error = |value| UsageError::SwitchValue { name: name.to_owned(), value, opposite: None };
                self.aws.errors.extend(value.map(|value| error(word.with_text(value).truncated())));
            } else if !GLOBAL_OPTIONS.contains(&name) {
                others.push(word.clone());
            } else if let Some(value) = value {
                self.aws.options.insert(name.to_owned(), vec![word.with_text(value)]);
            } else if let [value, rest @ ..] = rest {
                self.aws.options.insert(name.to_owned(), vec![value.clone()]);
                words = rest;
            } else {
                self.aws.errors.push(UsageError::MissingValue { name: name.to_owned() });
            }
        }
        others
    }

    fn command(&mut self, command: String, mut rest: &[Value]) {
        self.aws.command = command;
        if self.aws.command == "help" {
            return self.aws.is_unchecked = true;
        }
        if table::has_subcommands(&self.aws.service, &self.aws.command)
            && let [word, others @ ..] = rest
            && let Some(subcommand) = word.literal().filter(|word| !word.starts_with('-'))
        {
            self.aws.command = format!("{} {subcommand}", self.aws.command);
            rest = others;
        }
        if rest.iter().any(|word| word.is("help")) {
            return self.aws.is_unchecked = true;
        }
        // A synopsis, such as `--engine-family { MYSQL | POSTGRESQL }`.
        self.aws.may_expand |= rest.iter().any(|word| word.is("{") || word.is("["));
        match table::find(&self.aws.service, &self.aws.command) {
            CommandLookup::Options(specs) => {
                self.options(&specs, rest);
                self.validate(&specs);
            }
            CommandLookup::NameOnly | CommandLookup::UnknownService => {
                self.aws.is_unchecked = true;
                self.options(&[], rest);
                self.aws.errors.clear();
            }
            CommandLookup::UnknownCommand { suggestion } => {
                self.aws.errors.push(UsageError::UnknownCommand { suggestion })
            }
        }
    }

    fn options(&mut self, specs: &[OptionSpec], mut rest: &[Value]) {
        while let [word, others @ ..] = rest {
            rest = others;
            let Some(option) = word.raw().strip_prefix("--").filter(|option| !option.is_empty()) else {
                self.aws.may_expand |= word.may_expand || word.is("...") || word.is("…");
                self.positionals.push(word.clone());
                continue;
            };
            let (actual, value) = option.split_once('=').map_or((option, None), |(name, value)| (name, Some(value)));
            let Some((name, kind)) = full_name(actual, specs) else {
                if !option.contains('\u{fffc}') {
                    let names = specs.iter().filter(|spec| !spec.is_positional).map(|spec| spec.name);
                    let suggestion =
                        Suggestion::for_name(actual, &names.chain(["profile", "region"]).collect::<Vec<_>>());
                    self.aws.errors.push(UsageError::UnknownOption { name: actual.to_owned(), suggestion });
                }
                // Its value, if it has one, is not a mistake of its own.
                let count = others.iter().take_while(|word| !is_option(word)).count();
                let values = others.get(..count).unwrap_or_default().to_vec();
                self.aws.options.insert(actual.to_owned(), values);
                rest = others.get(count..).unwrap_or_default();
                continue;
            };
            if kind == OptionKind::Switch {
                let next = others.first().filter(|next| value.is_none() && parse_bool(next.raw()).is_some());
                rest = others.get(usize::from(next.is_some())..).unwrap_or_default();
                self.switch(name, value.map(|value| word.with_text(value)).or(next.cloned()), specs);
                continue;
            }
            let mut values = Vec::new();
            if let Some(value) = value {
                values.push(word.with_text(value));
            } else {
                let values_max = if kind == OptionKind::Many { usize::MAX } else { 1 };
                values.extend(others.iter().take(values_max).take_while(|word| !is_option(word)).cloned());
                rest = others.get(values.len()..).unwrap_or_default();
                if values.is_empty() && matches!(kind, OptionKind::One | OptionKind::Binary | OptionKind::Many) {
                    self.aws.errors.push(UsageError::MissingValue { name: name.clone() });
                }
            }
            self.aws.options.insert(name, values);
        }
    }

    /// With a value it is refused, and counts as what the value means, so that one mistake is one finding.
    fn switch(&mut self, name: String, value: Option<Value>, specs: &[OptionSpec]) {
        let opposite = name.strip_prefix("no-").map_or_else(|| format!("no-{name}"), str::to_owned);
        let is_off = value.as_ref().is_some_and(|value| parse_bool(value.raw()) == Some(false));
        self.aws.options.insert(if is_off { opposite.clone() } else { name.clone() }, Vec::new());
        if let Some(value) = value {
            let exists = specs.iter().any(|spec| spec.is_negatable && [&*name, &*opposite].contains(&spec.name));
            let opposite = exists.then_some(opposite);
            self.aws.errors.push(UsageError::SwitchValue { name, value: value.truncated(), opposite });
        }
    }

    /// Checks for missing and surplus arguments.
    fn validate(&mut self, specs: &[OptionSpec]) {
        let positionals: Vec<&OptionSpec> = specs.iter().filter(|spec| spec.is_positional).collect();
        let takes_any = positionals.iter().any(|positional| positional.kind == OptionKind::Many);
        if !takes_any && !self.aws.may_expand {
            let stray = self.positionals.get(positionals.len()..).unwrap_or_default();
            self.aws.errors.extend(stray.iter().map(|word| UsageError::StrayArgument { word: word.truncated() }));
        }
        let skips_required = SKIPS_REQUIRED_CHECK.iter().any(|name| self.aws.options.contains_key(*name));
        if !self.aws.may_expand && !skips_required {
            let has = |name: &str| self.aws.options.contains_key(name);
            let is_present =
                |spec: &&OptionSpec| has(spec.name) || (spec.is_negatable && has(&format!("no-{}", spec.name)));
            let mut missing: Vec<&'static str> =
                specs.iter().filter(|spec| spec.is_required && !is_present(spec)).map(|spec| spec.name).collect();
            let needed = positionals
                .iter()
                .filter(|positional| positional.kind != OptionKind::Optional)
                .skip(self.positionals.len());
            missing.extend(needed.map(|positional| positional.name));
            if !missing.is_empty() {
                self.aws.errors.push(UsageError::MissingOptions { names: missing });
            }
        }
        let format = self.aws.option("cli-binary-format").is_some();
        for spec in specs.iter().filter(|spec| spec.kind == OptionKind::Binary && !format) {
            let value = self.aws.option(spec.name).map(Value::literal_prefix).unwrap_or_default();
            // Letters that base64 does not have.
            if value.starts_with(['{', '[', '"']) {
                self.aws.errors.push(UsageError::NotBase64 { name: spec.name });
            }
        }
    }
}

/// The option that is meant: its name may be cut short, as long as no other begins the same.
fn full_name(actual: &str, specs: &[OptionSpec]) -> Option<(String, OptionKind)> {
    if let Some(exact) = specs.iter().find(|spec| !spec.is_positional && spec.name == actual) {
        return Some((exact.name.to_owned(), exact.kind));
    }
    if let Some(positive) = actual.strip_prefix("no-")
        && specs.iter().any(|spec| spec.name == positive && spec.is_negatable)
    {
        return Some((actual.to_owned(), OptionKind::Switch));
    }
    if let Some((name, kind)) = COMMON_OPTIONS.iter().find(|(name, _)| *name == actual) {
        return Some(((*name).to_owned(), *kind));
    }
    let mut candidates = specs.iter().filter(|spec| !spec.is_positional && spec.name.starts_with(actual));
    let first = candidates.next()?;
    candidates.next().is_none().then(|| (first.name.to_owned(), first.kind))
}

/// What a person means by a value for a switch.
pub fn parse_bool(value: &str) -> Option<bool> {
    match value.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" => Some(true),
        "false" | "no" | "off" => Some(false),
        _ => None,
    }
}

/// Does the command line take this word for an option, not for a value?
fn is_option(word: &Value) -> bool {
    let text = word.raw();
    let after = text.strip_prefix('-').unwrap_or_default();
    !after.is_empty() && after.parse::<f64>().is_err() && !text.contains(' ')
}
