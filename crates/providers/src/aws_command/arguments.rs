//! Parses the arguments of a command line.

use serde_json::{Map, Value};

use super::Failed;
use super::pages::Pages;
use super::print::Output;
use super::query::Query;
use super::value::{Binary, given};
use super::wait::Waiter;
use crate::aws::plain;
use crate::aws::plain::table::{Kind, Member, Operation, Place, Service, is_same};

/// May `file://` be read? An earlier step may write the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Files {
    Read,
    Unread,
}

#[derive(Debug)]
pub(super) struct Command {
    pub service: Service,
    pub operation: Operation,
    pub input: Value,
    /// The operation is polled until this waiter's condition holds.
    pub waiter: Option<Waiter>,
    /// All pages are read, as one answer.
    pub pages: Option<Pages>,
    /// The file for this member of the answer.
    pub saves_to: Option<(String, &'static str)>,
    pub region: Option<String>,
    pub endpoint: Option<String>,
    pub query: Option<Query>,
    pub output: Output,
}

/// Global options of the AWS command line: those that take a value, and below those that do not.
const WITH_VALUE: [&str; 10] = [
    "region",
    "output",
    "query",
    "endpoint-url",
    "cli-binary-format",
    "page-size",
    "max-items",
    "cli-read-timeout",
    "cli-connect-timeout",
    "color",
];
const WITHOUT_VALUE: [&str; 3] = ["no-paginate", "no-cli-pager", "no-cli-auto-prompt"];

/// The words after the program's name, as they are taken one by one.
struct Words<'a> {
    rest: &'a [String],
    common: Vec<(&'static str, &'a str)>,
}

impl<'a> Words<'a> {
    fn take(&mut self) -> Option<&'a str> {
        let (first, rest) = self.rest.split_first()?;
        self.rest = rest;
        Some(first)
    }

    /// Returns the next option without its dashes, with any value after `=`, or the next positional argument.
    fn next_word(&mut self) -> Result<Option<Word<'a>>, Failed> {
        while let Some(word) = self.take() {
            let Some(option) = word.strip_prefix("--") else { return Ok(Some(Word::Place(word))) };
            let (name, value) = option.split_once('=').map_or((option, None), |(name, value)| (name, Some(value)));
            if let Some(known) = WITHOUT_VALUE.into_iter().find(|known| *known == name) {
                self.common.push((known, ""));
            } else if let Some(known) = WITH_VALUE.into_iter().find(|known| *known == name) {
                let value = value.or_else(|| self.take());
                self.common.push((known, value.ok_or_else(|| usage(format!("--{name}: expected one argument")))?));
            } else {
                return Ok(Some(Word::Named(name, value)));
            }
        }
        Ok(None)
    }

    /// Takes the words up to the next option.
    fn values(&mut self) -> Vec<&'a str> {
        let end = self.rest.iter().position(|word| word.starts_with("--")).unwrap_or(self.rest.len());
        let (values, rest) = self.rest.split_at(end);
        self.rest = rest;
        values.iter().map(String::as_str).collect()
    }

    fn common(&self, name: &str) -> Option<&'a str> {
        self.common.iter().rev().find(|(known, _)| *known == name).map(|(_, value)| *value)
    }
}

enum Word<'a> {
    Place(&'a str),
    Named(&'a str, Option<&'a str>),
}

fn usage(reason: String) -> Failed {
    Failed::Usage(format!("aws: {reason}"))
}

impl Command {
    pub(super) fn read(arguments: &[String], files: Files) -> Result<Self, Failed> {
        let mut words = Words { rest: arguments, common: Vec::new() };
        let service = place(&mut words, "a service")?;
        let service =
            Service::find(service).ok_or_else(|| usage(format!("the agent's own `aws` has no service {service}")))?;
        let name = place(&mut words, "an operation")?;
        let waiter = if name == "wait" {
            let name = place(&mut words, "what is waited for")?;
            let waiter = Waiter::find(&service, name);
            Some(waiter.ok_or_else(|| usage(format!("{} has no `wait {name}`", service.name)))?)
        } else {
            None
        };
        let asked = waiter.as_ref().map_or(name, |waiter| waiter.operation);
        let operation = service.operation(asked);
        let operation =
            operation.ok_or_else(|| usage(format!("the agent's own `aws {}` has no {name}", service.name)))?;
        let members: Vec<Member> = operation.input.map(|input| service.members(input).collect()).unwrap_or_default();
        let (input, places) = input(&mut words, &service, &members, files)?;
        let saves_to = saved(&service, &operation, &places)?;
        let pages = if waiter.is_none() { pages(&words, &service, &operation, &input)? } else { None };
        let output = words.common("output").map_or_else(Output::configured, Output::named);
        // Input from a file that does not exist yet is checked later, when the file is read.
        if files == Files::Read || !input.values().any(Value::is_null) {
            plain::check(&service, &operation, &Value::Object(input.clone())).map_err(usage)?;
        }
        Ok(Self {
            input: Value::Object(input),
            waiter,
            pages,
            saves_to,
            region: words.common("region").map(str::to_owned),
            endpoint: words.common("endpoint-url").map(str::to_owned),
            query: words.common("query").map(Query::compile).transpose()?,
            output: output?,
            service,
            operation,
        })
    }
}

fn place<'a>(words: &mut Words<'a>, what: &str) -> Result<&'a str, Failed> {
    match words.next_word()? {
        Some(Word::Place(word)) => Ok(word),
        Some(Word::Named(name, _)) => Err(usage(format!("--{name} is not supported before {what}"))),
        None => Err(usage(format!("{what} is missing"))),
    }
}

/// The operation's input, and the words that belong to no option.
fn input<'a>(
    words: &mut Words<'a>,
    service: &Service,
    members: &[Member],
    files: Files,
) -> Result<(Map<String, Value>, Vec<&'a str>), Failed> {
    let (mut input, mut places) = (Map::new(), Vec::new());
    let mut blobs = Vec::new();
    while let Some(word) = words.next_word()? {
        let (name, value) = match word {
            Word::Place(word) => {
                places.push(word);
                continue;
            }
            Word::Named(name, value) => (name, value),
        };
        let named = |wanted: &str| members.iter().find(|member| is_same(member.option.unwrap_or(member.name), wanted));
        if let Some(member) = named(name).filter(|member| member.kind != Kind::Boolean) {
            let values = match (value, member.kind) {
                (Some(value), _) => vec![value],
                (None, Kind::List { .. }) => words.values(),
                (None, _) => words.take().into_iter().collect(),
            };
            if member.kind == Kind::Blob {
                // The option that sets the encoding of blobs may come later on the command line.
                blobs.push((member.name, values));
                continue;
            }
            let value = given(service, member.kind, &values, files, Binary::Base64);
            input.insert(member.name.to_owned(), value.map_err(|reason| usage(format!("--{name}: {reason}")))?);
        } else if let Some(member) = named(name) {
            input.insert(member.name.to_owned(), Value::from(value.is_none_or(|value| value != "false")));
        } else if let Some(member) = name.strip_prefix("no-").and_then(named).filter(|one| one.kind == Kind::Boolean) {
            input.insert(member.name.to_owned(), Value::from(false));
        } else {
            return Err(usage(format!("the agent's own `aws {}` has no option --{name} here", service.name)));
        }
    }
    let binary = match words.common("cli-binary-format") {
        None | Some("base64") => Binary::Base64,
        Some("raw-in-base64-out") => Binary::Raw,
        Some(other) => return Err(usage(format!("--cli-binary-format {other} is not known"))),
    };
    for (name, values) in blobs {
        let value = given(service, Kind::Blob, &values, files, binary);
        input.insert(name.to_owned(), value.map_err(|reason| usage(format!("{name}: {reason}")))?);
    }
    Ok((input, places))
}

/// The output file, which an operation that returns a blob requires.
fn saved(service: &Service, operation: &Operation, places: &[&str]) -> Result<Option<(String, &'static str)>, Failed> {
    let mut members = operation.output.into_iter().flat_map(|output| service.members(output));
    let file = members.find(|member| member.place == Place::Payload && member.kind == Kind::Blob);
    match (file, places) {
        (Some(member), [file]) => Ok(Some(((*file).to_owned(), member.name))),
        (Some(_), _) => Err(usage("a file for the output is missing".to_owned())),
        (None, []) => Ok(None),
        (None, [first, ..]) => Err(usage(format!("unknown argument {first}"))),
    }
}

/// The pagination to apply. As in the AWS command line, there is no pagination if the input has its own paging
/// parameters.
fn pages(
    words: &Words<'_>,
    service: &Service,
    operation: &Operation,
    input: &Map<String, Value>,
) -> Result<Option<Pages>, Failed> {
    let number = |name: &str| {
        let value = words.common(name).map(|value| value.parse::<usize>());
        value.transpose().map_err(|_| usage(format!("--{name} must be a number")))
    };
    let (size, items) = (number("page-size")?, number("max-items")?);
    let pages = Pages::find(service, operation.name, size, items).filter(|pages| !pages.are_asked_for(input));
    Ok(pages.filter(|_| words.common("no-paginate").is_none()))
}

#[cfg(test)]
mod tests;
