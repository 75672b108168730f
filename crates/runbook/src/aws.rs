//! What the AWS command line makes of the words of a command.

mod similar;
mod table;

use std::collections::BTreeMap;

use crate::session::Value;
pub use similar::Meant;
use table::{Kind, Known, Named};

/// Options of the command line itself that take a value. It takes them out of the words before it looks at the others.
const GLOBAL: [&str; 11] = [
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
/// Those that take none.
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
const EVERYWHERE: [(&str, Kind); 3] =
    [("cli-input-json", Kind::One), ("cli-input-yaml", Kind::One), ("generate-cli-skeleton", Kind::Optional)];
/// With one of these the other options may stand in a file, or no request is sent.
const ELSEWHERE: [&str; 4] = ["cli-input-json", "cli-input-yaml", "generate-cli-skeleton", "help"];

/// A command of the AWS command line.
#[derive(Debug, Default)]
pub struct Aws {
    pub service: String,
    /// `promote-read-replica`; with a space: `wait db-instance-available`.
    pub command: String,
    /// Without their dashes, each under its full name.
    pub options: BTreeMap<String, Vec<Value>>,
    pub mistakes: Vec<Mistake>,
    /// The service is not in the table: nothing is said of its commands.
    pub is_unchecked: bool,
    /// Some word may stand for several, options among them.
    is_open: bool,
}

/// What the command line refuses before it asks AWS.
#[derive(Debug, PartialEq, Eq)]
pub enum Mistake {
    NoCommand {
        meant: Meant,
    },
    NoOption {
        name: String,
        meant: Meant,
    },
    Missing {
        names: Vec<&'static str>,
    },
    NoValue {
        name: String,
    },
    SwitchValue {
        name: String,
        value: String,
        /// The switch that means the opposite.
        opposite: Option<String>,
    },
    Stray {
        word: String,
    },
    /// Version 2 of the command line takes the value for base64, which it is not.
    NotBase64 {
        name: &'static str,
    },
}

impl Aws {
    /// `None`: another program, or a service that only the shell knows.
    pub fn read(words: &[Value]) -> Option<Self> {
        let program = words.first()?.known()?;
        let (words, is_partial) = match program.rsplit('/').next()? {
            "aws" => (words, false),
            // What it reads from its input comes behind the words.
            "xargs" => (words.get(words.iter().position(|word| word.is("aws"))?..)?, true),
            _ => return None,
        };
        let mut reading = Reading { aws: Self { is_open: is_partial, ..Self::default() }, places: Vec::new() };
        let words = reading.without_globals(words.get(1..)?);
        let (service, rest) = words.split_first()?;
        reading.aws.service = service.known()?.to_owned();
        match rest.split_first().map(|(command, rest)| (command.known(), rest)) {
            Some((Some(command), rest)) => reading.command(command.to_owned(), rest),
            Some((None, _)) | None => reading.aws.is_unchecked = true,
        }
        Some(reading.aws)
    }

    /// Is it this command?
    pub fn is(&self, service: &str, command: &str) -> bool {
        self.service == service && self.command == command
    }

    /// Is this the name of a value that is known by its place?
    pub fn is_place(&self, name: &str) -> bool {
        match table::find(&self.service, &self.command) {
            Known::Options(named) => named.iter().any(|named| named.is_place && named.name == name),
            Known::NameOnly | Known::Nothing { .. } | Known::NoService => false,
        }
    }

    pub fn option(&self, name: &str) -> Option<&Value> {
        self.options.get(name)?.first()
    }

    /// The text of an option, if all of it is known.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.option(name)?.known()
    }

    /// Is the switch on, as an option or in `--cli-input-json`? `None`: the document does not show it.
    pub fn switch(&self, name: &str) -> Option<bool> {
        if self.options.contains_key(name) || self.options.contains_key(&format!("no-{name}")) {
            return Some(self.options.contains_key(name));
        }
        let Some(input) = self.option("cli-input-json") else {
            return (!self.is_open && !self.options.contains_key("cli-input-yaml")).then_some(false);
        };
        let input: serde_json::Map<_, _> = serde_json::from_str(input.content()?).ok()?;
        let member = input.iter().find(|(key, _)| key.eq_ignore_ascii_case(&name.replace('-', "")));
        member.map_or(Some(false), |(_, value)| value.as_bool())
    }

    pub fn number(&self, name: &str) -> Option<i64> {
        self.text(name)?.parse().ok()
    }
}

struct Reading {
    aws: Aws,
    places: Vec<Value>,
}

impl Reading {
    /// Takes out the options of the command line itself, wherever they stand.
    fn without_globals(&mut self, mut words: &[Value]) -> Vec<Value> {
        let mut others = Vec::new();
        while let [word, rest @ ..] = words {
            words = rest;
            let option = word.raw().strip_prefix("--").unwrap_or_default();
            let (name, value) = option.split_once('=').map_or((option, None), |(name, value)| (name, Some(value)));
            if SWITCHES.contains(&name) {
                self.aws.options.insert(name.to_owned(), Vec::new());
                let mistake = |value| Mistake::SwitchValue { name: name.to_owned(), value, opposite: None };
                self.aws.mistakes.extend(value.map(|value| mistake(word.cut(value).clipped())));
            } else if !GLOBAL.contains(&name) {
                others.push(word.clone());
            } else if let Some(value) = value {
                self.aws.options.insert(name.to_owned(), vec![word.cut(value)]);
            } else if let [value, rest @ ..] = rest {
                self.aws.options.insert(name.to_owned(), vec![value.clone()]);
                words = rest;
            } else {
                self.aws.mistakes.push(Mistake::NoValue { name: name.to_owned() });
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
            && let Some(subcommand) = word.known().filter(|word| !word.starts_with('-'))
        {
            self.aws.command = format!("{} {subcommand}", self.aws.command);
            rest = others;
        }
        if rest.iter().any(|word| word.is("help")) {
            return self.aws.is_unchecked = true;
        }
        // A synopsis, such as `--engine-family { MYSQL | POSTGRESQL }`.
        self.aws.is_open |= rest.iter().any(|word| word.is("{") || word.is("["));
        match table::find(&self.aws.service, &self.aws.command) {
            Known::Options(named) => {
                self.options(&named, rest);
                self.judge(&named);
            }
            Known::NameOnly | Known::NoService => {
                self.aws.is_unchecked = true;
                self.options(&[], rest);
                self.aws.mistakes.clear();
            }
            Known::Nothing { meant } => self.aws.mistakes.push(Mistake::NoCommand { meant }),
        }
    }

    fn options(&mut self, named: &[Named], mut rest: &[Value]) {
        while let [word, others @ ..] = rest {
            rest = others;
            let Some(option) = word.raw().strip_prefix("--").filter(|option| !option.is_empty()) else {
                self.aws.is_open |= word.is_open || word.is("...") || word.is("…");
                self.places.push(word.clone());
                continue;
            };
            let (given, value) = option.split_once('=').map_or((option, None), |(name, value)| (name, Some(value)));
            let Some((name, kind)) = full_name(given, named) else {
                if !option.contains('\u{fffc}') {
                    let names = named.iter().filter(|named| !named.is_place).map(|named| named.name);
                    let meant = Meant::of(given, &names.chain(["profile", "region"]).collect::<Vec<_>>());
                    self.aws.mistakes.push(Mistake::NoOption { name: given.to_owned(), meant });
                }
                // Its value, if it has one, is not a mistake of its own.
                let count = others.iter().take_while(|word| !is_option(word)).count();
                let values = others.get(..count).unwrap_or_default().to_vec();
                self.aws.options.insert(given.to_owned(), values);
                rest = others.get(count..).unwrap_or_default();
                continue;
            };
            if kind == Kind::Switch {
                let next = others.first().filter(|next| value.is_none() && truth(next.raw()).is_some());
                rest = others.get(usize::from(next.is_some())..).unwrap_or_default();
                self.switch(name, value.map(|value| word.cut(value)).or(next.cloned()), named);
                continue;
            }
            let mut values = Vec::new();
            if let Some(value) = value {
                values.push(word.cut(value));
            } else {
                let most = if kind == Kind::Many { usize::MAX } else { 1 };
                values.extend(others.iter().take(most).take_while(|word| !is_option(word)).cloned());
                rest = others.get(values.len()..).unwrap_or_default();
                if values.is_empty() && matches!(kind, Kind::One | Kind::Binary | Kind::Many) {
                    self.aws.mistakes.push(Mistake::NoValue { name: name.clone() });
                }
            }
            self.aws.options.insert(name, values);
        }
    }

    /// With a value it is refused, and counts as what the value means, so that one mistake is one finding.
    fn switch(&mut self, name: String, value: Option<Value>, named: &[Named]) {
        let opposite = name.strip_prefix("no-").map_or_else(|| format!("no-{name}"), str::to_owned);
        let is_off = value.as_ref().is_some_and(|value| truth(value.raw()) == Some(false));
        self.aws.options.insert(if is_off { opposite.clone() } else { name.clone() }, Vec::new());
        if let Some(value) = value {
            let exists = named.iter().any(|named| named.is_negatable && [&*name, &*opposite].contains(&named.name));
            let opposite = exists.then_some(opposite);
            self.aws.mistakes.push(Mistake::SwitchValue { name, value: value.clipped(), opposite });
        }
    }

    /// What is missing, and what is too much.
    fn judge(&mut self, named: &[Named]) {
        let places: Vec<&Named> = named.iter().filter(|named| named.is_place).collect();
        let takes_any = places.iter().any(|place| place.kind == Kind::Many);
        if !takes_any && !self.aws.is_open {
            let stray = self.places.get(places.len()..).unwrap_or_default();
            self.aws.mistakes.extend(stray.iter().map(|word| Mistake::Stray { word: word.clipped() }));
        }
        let is_elsewhere = ELSEWHERE.iter().any(|name| self.aws.options.contains_key(*name));
        if !self.aws.is_open && !is_elsewhere {
            let has = |name: &str| self.aws.options.contains_key(name);
            let given = |named: &&Named| has(named.name) || (named.is_negatable && has(&format!("no-{}", named.name)));
            let mut missing: Vec<&'static str> =
                named.iter().filter(|named| named.is_required && !given(named)).map(|named| named.name).collect();
            let needed = places.iter().filter(|place| place.kind != Kind::Optional).skip(self.places.len());
            missing.extend(needed.map(|place| place.name));
            if !missing.is_empty() {
                self.aws.mistakes.push(Mistake::Missing { names: missing });
            }
        }
        let format = self.aws.option("cli-binary-format").is_some();
        for named in named.iter().filter(|named| named.kind == Kind::Binary && !format) {
            let value = self.aws.option(named.name).map(Value::beginning).unwrap_or_default();
            // Letters that base64 does not have.
            if value.starts_with(['{', '[', '"']) {
                self.aws.mistakes.push(Mistake::NotBase64 { name: named.name });
            }
        }
    }
}

/// The option that is meant: its name may be cut short, as long as no other begins the same.
fn full_name(given: &str, named: &[Named]) -> Option<(String, Kind)> {
    if let Some(exact) = named.iter().find(|named| !named.is_place && named.name == given) {
        return Some((exact.name.to_owned(), exact.kind));
    }
    if let Some(positive) = given.strip_prefix("no-")
        && named.iter().any(|named| named.name == positive && named.is_negatable)
    {
        return Some((given.to_owned(), Kind::Switch));
    }
    if let Some((name, kind)) = EVERYWHERE.iter().find(|(name, _)| *name == given) {
        return Some(((*name).to_owned(), *kind));
    }
    let mut begun = named.iter().filter(|named| !named.is_place && named.name.starts_with(given));
    let first = begun.next()?;
    begun.next().is_none().then(|| (first.name.to_owned(), first.kind))
}

/// What a person means by a value for a switch.
pub fn truth(value: &str) -> Option<bool> {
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
