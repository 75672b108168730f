//! What the AWS command line makes of the words of a command.

mod table;

use std::collections::BTreeMap;

use crate::session::Value;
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
}

/// What the command line refuses before it asks AWS.
#[derive(Debug, PartialEq, Eq)]
pub enum Mistake {
    NoCommand {
        near: Option<&'static str>,
    },
    NoOption {
        name: String,
        near: Option<&'static str>,
    },
    Missing {
        names: Vec<&'static str>,
    },
    NoValue {
        name: String,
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
        let mut reading = Reading { is_open: is_partial, ..Reading::default() };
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

    pub fn number(&self, name: &str) -> Option<i64> {
        self.text(name)?.parse().ok()
    }
}

#[derive(Default)]
struct Reading {
    aws: Aws,
    /// Some word may stand for several, options among them.
    is_open: bool,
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
        self.is_open |= rest.iter().any(|word| word.is("{") || word.is("["));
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
            Known::Nothing { near } => self.aws.mistakes.push(Mistake::NoCommand { near }),
        }
    }

    fn options(&mut self, named: &[Named], mut rest: &[Value]) {
        while let [word, others @ ..] = rest {
            rest = others;
            let Some(option) = word.raw().strip_prefix("--").filter(|option| !option.is_empty()) else {
                self.is_open |= word.is_open || word.is("...") || word.is("…");
                self.places.push(word.clone());
                continue;
            };
            let (given, value) = option.split_once('=').map_or((option, None), |(name, value)| (name, Some(value)));
            let Some((name, kind)) = full_name(given, named) else {
                if !option.contains('\u{fffc}') {
                    let near = near(given, named.iter().filter(|named| !named.is_place).map(|named| named.name));
                    self.aws.mistakes.push(Mistake::NoOption { name: given.to_owned(), near });
                }
                // Its value, if it has one, is not a mistake of its own.
                let count = others.iter().take_while(|word| !is_option(word)).count();
                let values = others.get(..count).unwrap_or_default().to_vec();
                self.aws.options.insert(given.to_owned(), values);
                rest = others.get(count..).unwrap_or_default();
                continue;
            };
            let mut values = Vec::new();
            if let Some(value) = value {
                values.push(word.cut(value));
            } else {
                let most = match kind {
                    Kind::Switch => 0,
                    Kind::One | Kind::Binary | Kind::Optional => 1,
                    Kind::Many => usize::MAX,
                };
                values.extend(others.iter().take(most).take_while(|word| !is_option(word)).cloned());
                rest = others.get(values.len()..).unwrap_or_default();
                if values.is_empty() && matches!(kind, Kind::One | Kind::Binary | Kind::Many) {
                    self.aws.mistakes.push(Mistake::NoValue { name: name.clone() });
                }
            }
            self.aws.options.insert(name, values);
        }
    }

    /// What is missing, and what is too much.
    fn judge(&mut self, named: &[Named]) {
        let places: Vec<&Named> = named.iter().filter(|named| named.is_place).collect();
        let takes_any = places.iter().any(|place| place.kind == Kind::Many);
        if !takes_any && !self.is_open {
            let stray = self.places.get(places.len()..).unwrap_or_default();
            self.aws.mistakes.extend(stray.iter().map(|word| Mistake::Stray { word: word.clipped() }));
        }
        let is_elsewhere = ELSEWHERE.iter().any(|name| self.aws.options.contains_key(*name));
        if !self.is_open && !is_elsewhere {
            let given = |named: &&Named| self.aws.options.contains_key(named.name);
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
        && named.iter().any(|named| named.name == positive && named.kind == Kind::Switch)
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

/// Does the command line take this word for an option, not for a value?
fn is_option(word: &Value) -> bool {
    let text = word.raw();
    let after = text.strip_prefix('-').unwrap_or_default();
    !after.is_empty() && after.parse::<f64>().is_err() && !text.contains(' ')
}

/// The name that was probably meant: at most two letters are wrong.
fn near(given: &str, names: impl Iterator<Item = &'static str>) -> Option<&'static str> {
    let bare = given.replace('-', "");
    let distances = names.map(|name| (distance(&bare, &name.replace('-', "")), name));
    distances.filter(|(distance, _)| *distance <= 2).min().map(|(_, name)| name)
}

/// How many letters must be changed, added or removed.
fn distance(one: &str, other: &str) -> usize {
    if one.len().abs_diff(other.len()) > 2 {
        return usize::MAX;
    }
    let mut row: Vec<usize> = (0..=other.len()).collect();
    for (line, letter) in one.bytes().enumerate() {
        let mut before = line;
        let mut last = line + 1;
        for (cell, against) in row.iter_mut().skip(1).zip(other.bytes()) {
            let new = (before + usize::from(letter != against)).min(last + 1).min(*cell + 1);
            before = *cell;
            *cell = new;
            last = new;
        }
        if let Some(first) = row.first_mut() {
            *first = line + 1;
        }
    }
    row.last().copied().unwrap_or_default()
}
