//! The walk through one script after the other.

use std::collections::BTreeMap;

use super::{Call, Place, Session, Setting, Value};
use crate::document::Block;
use crate::shell::{self, Command, Compound, Node, Part, Redirect, RedirectKind, Role, Script, Unread, Word};

/// The limit on commands. No real runbook has more, but recursive functions can produce any number.
const STEPS_MAX: usize = 5_000;
const DEPTH_MAX: usize = 8;
/// They run the command that stands behind them.
const BEFORE: [&str; 6] = ["builtin", "command", "exec", "nohup", "sudo", "time"];
/// They set variables.
const DECLARING: [&str; 5] = ["declare", "export", "local", "readonly", "typeset"];

#[derive(Default)]
pub(super) struct Walk {
    pub session: Session,
    variables: BTreeMap<String, Setting>,
    functions: BTreeMap<String, Function>,
    /// What the document writes into files, by their names.
    files: BTreeMap<String, Value>,
    stops_at_errors: bool,
    steps: usize,
    depth: usize,
}

#[derive(Clone)]
struct Function {
    body: Script,
    spot: Spot,
    is_called: bool,
}

/// Where a script stands in the document.
#[derive(Clone, Default)]
struct Spot {
    /// The document's line of each of the script's lines.
    lines: Vec<usize>,
    /// The byte at which each of the script's lines begins.
    starts: Vec<usize>,
    section: usize,
}

impl Spot {
    fn line(&self, at: usize) -> usize {
        let number = self.starts.partition_point(|start| *start <= at).saturating_sub(1);
        self.lines.get(number).or(self.lines.last()).copied().unwrap_or(1)
    }

    /// The spot of a script that is a word of this one.
    fn within(&self, at: usize, text: &str) -> Self {
        let starts = line_starts(text);
        let first = self.line(at);
        Self { lines: (first..first + starts.len()).collect(), starts, section: self.section }
    }
}

fn line_starts(text: &str) -> Vec<usize> {
    std::iter::once(0).chain(text.match_indices('\n').map(|(at, _)| at + 1)).collect()
}

impl Walk {
    pub fn block(&mut self, block: &Block, script: &Script) {
        let spot = Spot { lines: block.lines.clone(), starts: line_starts(&block.text), section: block.section };
        self.script(script, &spot, Place::default());
    }

    /// Functions that were never called are checked, too.
    pub fn end(mut self) -> Session {
        self.stops_at_errors = false;
        for function in std::mem::take(&mut self.functions).into_values().filter(|function| !function.is_called) {
            self.variables.retain(|name, _| !name.starts_with(|letter: char| letter.is_ascii_digit()));
            self.script(&function.body, &function.spot, Place { is_detached: true, ..Place::default() });
        }
        if self.steps > STEPS_MAX {
            self.session.unread.push((1, "the document has more commands than can be checked"));
        }
        self.session
    }

    fn script(&mut self, script: &Script, spot: &Spot, place: Place) {
        for item in &script.items {
            self.node(&item.node, spot, Place { decides: place.decides || item.is_checked, ..place });
        }
    }

    fn node(&mut self, node: &Node, spot: &Spot, place: Place) {
        match node {
            Node::Command(command) => self.command(command, spot, place),
            Node::Pipeline(nodes) => self.pipeline(nodes, spot, place),
            Node::Compound(compound) => self.compound(compound, spot, place),
            Node::Function { name, body } => {
                let function = Function { body: body.clone(), spot: spot.clone(), is_called: false };
                self.functions.insert(name.clone(), function);
            }
        }
    }

    fn pipeline(&mut self, nodes: &[Node], spot: &Spot, place: Place) {
        let mut before = None;
        for (number, node) in nodes.iter().enumerate() {
            // The exit code of a pipeline is that of its last command.
            let is_last = number + 1 == nodes.len();
            self.node(node, spot, Place { decides: place.decides && is_last, is_piped: !is_last, ..place });
            let Some(last) = self.session.calls.len().checked_sub(1) else { continue };
            if let Some(call) = self.session.calls.get_mut(last).filter(|_| before != Some(last)) {
                call.reads_from = before;
            }
            before = Some(last);
        }
    }

    fn compound(&mut self, compound: &Compound, spot: &Spot, place: Place) {
        if let Some((name, words)) = &compound.each {
            let line = spot.line(words.first().map_or(0, |word| word.start));
            let mut values: Vec<Value> = words.iter().flat_map(|word| self.words(word, spot)).collect();
            let value = if values.len() == 1 { values.pop() } else { None };
            let from = || values.iter().flat_map(|value| value.from.iter().copied()).collect();
            self.set(name, value.unwrap_or_else(|| Value::unknown(from())), line, false);
        }
        for (role, script) in &compound.parts {
            let place = match role {
                Role::Condition => Place { decides: true, ..place },
                Role::Loop => Place { is_in_loop: true, decides: false, ..place },
                Role::Branch => Place { decides: false, ..place },
                Role::Group | Role::Subshell => place,
            };
            let before = (*role == Role::Subshell).then(|| self.variables.clone());
            self.script(script, spot, place);
            if let Some(before) = before {
                self.variables = before;
            }
        }
        for redirect in &compound.redirects {
            self.words(&redirect.target, spot);
        }
    }

    fn command(&mut self, command: &Command, spot: &Spot, place: Place) {
        self.steps += 1;
        if self.steps > STEPS_MAX {
            return;
        }
        let line = spot.line(command.start);
        // What stands before a command is set for that command alone.
        let before = (!command.assignments.is_empty() && !command.words.is_empty()).then(|| self.variables.clone());
        for (name, word) in &command.assignments {
            let value = self.value(word, spot);
            self.set(name, value, line, before.is_some());
        }
        if command.words.is_empty() {
            return;
        }
        let name = command.words.first().and_then(Word::keyword).unwrap_or_default();
        if DECLARING.contains(&name) {
            self.declare(command, spot, name == "export");
        } else {
            self.run(command, spot, place);
        }
        if let Some(before) = before {
            self.variables = before;
        }
    }

    fn run(&mut self, command: &Command, spot: &Spot, place: Place) {
        let words = command.words.iter().flat_map(|word| self.words(word, spot)).collect();
        let words = without_wrappers(words);
        let writes = self.redirects(&command.redirects, &words, spot);
        let name = words.first().map(Value::shown).unwrap_or_default();
        match name.as_str() {
            "set" if words.iter().any(|word| word.beginning().starts_with("-e")) => self.stops_at_errors = true,
            "unset" => words.iter().for_each(|word| drop(self.variables.remove(word.raw()))),
            "bash" | "sh" | "watch" | "eval" => self.inner(command, spot, place),
            _ if self.functions.contains_key(&name) => return self.call(&name, &words, place),
            _ => {}
        }
        let region = ["AWS_REGION", "AWS_DEFAULT_REGION"].iter().find_map(|name| self.variables.get(*name)).cloned();
        self.session.calls.push(Call {
            line: spot.line(command.start),
            last_line: spot.line(command.end.saturating_sub(1)),
            section: spot.section,
            words,
            writes,
            region,
            reads_from: None,
            place: Place { stops: self.stops_at_errors, ..place },
            broken_line: command.broken_at.map(|at| spot.line(at)),
        });
    }

    fn set(&mut self, name: &str, value: Value, line: usize, is_exported: bool) {
        let is_exported = is_exported || self.variables.get(name).is_some_and(|setting| setting.is_exported);
        let since = self.session.calls.len();
        self.variables.insert(name.to_owned(), Setting { value, line, since, is_exported });
    }

    /// `export NAME=value NAME`.
    fn declare(&mut self, command: &Command, spot: &Spot, exports: bool) {
        for word in command.words.iter().skip(1) {
            let mut word = word.clone();
            let line = spot.line(word.start);
            let Some(Part::Text { text, is_quoted: false, .. }) = word.parts.first_mut() else { continue };
            if let Some((name, rest)) = text.split_once('=') {
                let (name, rest) = (name.to_owned(), rest.to_owned());
                *text = rest;
                let value = self.value(&word, spot);
                self.set(&name, value, line, exports);
            } else if let Some(setting) = self.variables.get_mut(text.as_str()) {
                setting.is_exported |= exports;
            }
        }
    }

    fn call(&mut self, name: &str, words: &[Value], place: Place) {
        let Some(function) = self.functions.get_mut(name) else { return };
        function.is_called = true;
        let Function { body, spot, .. } = function.clone();
        if self.depth >= DEPTH_MAX {
            return;
        }
        self.depth += 1;
        for (number, word) in words.iter().enumerate().skip(1) {
            self.set(&number.to_string(), word.clone(), 0, false);
        }
        self.script(&body, &spot, place);
        self.depth -= 1;
    }

    /// A script that is a word of another program: `watch 'aws …'`, `bash -c '…'`.
    fn inner(&mut self, command: &Command, spot: &Spot, place: Place) {
        let script = command.words.iter().skip(1).find_map(|word| match word.parts.as_slice() {
            [Part::Text { text, is_quoted: true, at }] if text.contains(' ') => Some((text, *at)),
            _ => None,
        });
        let Some((text, at)) = script.filter(|_| self.depth < DEPTH_MAX) else { return };
        let spot = spot.within(at, text);
        match shell::read(text) {
            Ok(script) => {
                self.depth += 1;
                self.script(&script, &spot, place);
                self.depth -= 1;
            }
            Err(Unread { at, why }) => self.session.unread.push((spot.line(at), why)),
        }
    }

    /// The files that are written. If the document has their text, it is remembered.
    fn redirects(&mut self, redirects: &[Redirect], words: &[Value], spot: &Spot) -> Vec<Value> {
        let name = words.first().map(Value::raw).unwrap_or_default();
        let mut writes = Vec::new();
        let mut text = if matches!(name, "echo" | "printf") { words.last().cloned() } else { None };
        for redirect in redirects {
            let value = self.value(&redirect.target, spot);
            match redirect.kind {
                RedirectKind::Write => writes.push(value),
                RedirectKind::Here => text = Some(value),
                RedirectKind::Read | RedirectKind::Copy => {}
            }
        }
        if name == "tee" {
            writes.extend(words.iter().skip(1).filter(|word| !word.beginning().starts_with('-')).cloned());
        }
        for file in writes.iter().filter_map(Value::known) {
            let file = file.trim_start_matches("./");
            match text.as_ref().filter(|_| matches!(name, "cat" | "echo" | "printf" | "tee")) {
                Some(text) => drop(self.files.insert(file.to_owned(), text.clone())),
                None => drop(self.files.remove(file)),
            }
        }
        writes
    }

    /// `100 - share`: two numbers or variables, and what is done with them.
    fn sum(&self, text: &str) -> Option<i64> {
        let number = |word: &str| {
            let name = word.trim_start_matches('$');
            word.parse::<i64>().ok().or_else(|| self.variables.get(name)?.value.known()?.parse().ok())
        };
        let words: Vec<&str> = text.split_whitespace().collect();
        let [one, operator, other] = words.as_slice() else { return None };
        let (one, other) = (number(one)?, number(other)?);
        match *operator {
            "+" => one.checked_add(other),
            "-" => one.checked_sub(other),
            "*" => one.checked_mul(other),
            "/" => one.checked_div(other),
            _ => None,
        }
    }

    /// The words that one word becomes.
    fn words(&mut self, word: &Word, spot: &Spot) -> Vec<Value> {
        let value = self.value(word, spot);
        // Text around a variable is mostly quoted, and its spaces belong to the word.
        let is_split = matches!(word.parts.as_slice(), [Part::Variable { is_quoted: false, .. }]);
        if is_split { value.split() } else { vec![value] }
    }

    fn value(&mut self, word: &Word, spot: &Spot) -> Value {
        let mut value = Value::default();
        for part in &word.parts {
            self.part(part, spot, &mut value);
        }
        // Only a word that is nothing but a variable can be several options.
        value.is_open &= word.parts.len() == 1;
        if let Some(name) = value.raw().strip_prefix("file://") {
            value.file = self.files.get(name.trim_start_matches("./")).cloned().map(Box::new);
        }
        value
    }

    fn part(&mut self, part: &Part, spot: &Spot, value: &mut Value) {
        match part {
            Part::Text { text, is_quoted, .. } => {
                value.is_pattern |= !is_quoted && text.contains(['*', '?']);
                value.push(text);
            }
            Part::Variable { name, default, is_quoted } => match (self.variables.get(name), default) {
                (Some(setting), _) => {
                    value.push_value(&setting.value);
                    value.is_open |= !is_quoted && setting.value.known().is_none();
                }
                (None, Some(default)) => value.push(default),
                (None, None) => {
                    value.push_unknown();
                    value.is_open |= !is_quoted || name == "@";
                }
            },
            Part::Output { script, is_quoted } => {
                let (first, before) = (self.session.calls.len(), self.variables.clone());
                self.script(script, spot, Place { is_captured: true, ..Place::default() });
                self.variables = before;
                value.from.extend(first..self.session.calls.len());
                value.push_unknown();
                value.is_open |= !is_quoted;
            }
            Part::Sum(text) => match self.sum(text) {
                Some(number) => value.push(&number.to_string()),
                None => value.push_unknown(),
            },
            Part::Unknown => value.push_unknown(),
        }
    }
}

/// Leaves out `sudo`, `env NAME=value`, `timeout 10`, `aws-vault exec NAME --`.
fn without_wrappers(mut words: Vec<Value>) -> Vec<Value> {
    loop {
        let name = words.first().map(Value::shown).unwrap_or_default();
        let arguments = || words.iter().skip(1);
        let count = match name.as_str() {
            "timeout" => 2 + arguments().take_while(|word| word.beginning().starts_with('-')).count(),
            "env" => 1 + arguments().take_while(|word| word.beginning().contains('=')).count(),
            "aws-vault" => words.iter().position(|word| word.is("--")).map_or(0, |at| at + 1),
            other => usize::from(BEFORE.contains(&other)),
        };
        if count == 0 || count >= words.len() {
            return words;
        }
        words.drain(..count);
    }
}
