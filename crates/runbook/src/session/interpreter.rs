//! Interprets the scripts in order.

use std::collections::BTreeMap;

use super::{Branch, Call, CallContext, Session, Value, Variable};
use crate::document::Block;
use crate::shell::{
    self, BlockRole, Command, Compound, Node, ParseError, Redirect, RedirectKind, Script, Word, WordPart,
};

/// The limit on commands. No real runbook has more, but recursive functions can produce any number.
const STEPS_MAX: usize = 5_000;
const DEPTH_MAX: usize = 8;
/// Functions that pass on `"$@"` several times multiply their arguments.
const ARGUMENTS_MAX: usize = 200;
/// Programs that run the command in their arguments.
const WRAPPERS: [&str; 5] = ["builtin", "command", "exec", "nohup", "time"];
/// They set variables.
const DECLARATIONS: [&str; 5] = ["declare", "export", "local", "readonly", "typeset"];

#[derive(Default)]
pub(super) struct Interpreter {
    pub session: Session,
    variables: BTreeMap<String, Variable>,
    functions: BTreeMap<String, Function>,
    /// What the document writes into files, by their names.
    files: BTreeMap<String, Value>,
    exits_on_error: bool,
    steps: usize,
    depth: usize,
    /// How many `if` and `case` there have been. Loops and groups are counted, too.
    conditionals: usize,
    branches: Vec<Branch>,
    frames: Vec<Frame>,
}

/// A function that is running.
struct Frame {
    name: String,
    /// The first and the last line of its call.
    lines: Option<(usize, usize)>,
    /// `None`: not known.
    arguments: Option<Vec<Value>>,
}

#[derive(Clone)]
struct Function {
    body: Script,
    source_map: SourceMap,
    is_called: bool,
}

/// A script's position in the document.
#[derive(Clone, Default)]
struct SourceMap {
    /// The document's line of each of the script's lines.
    lines: Vec<usize>,
    /// The byte at which each of the script's lines begins.
    starts: Vec<usize>,
}

impl SourceMap {
    fn line(&self, at: usize) -> usize {
        let number = self.starts.partition_point(|start| *start <= at).saturating_sub(1);
        self.lines.get(number).or(self.lines.last()).copied().unwrap_or(1)
    }

    /// The source map of a script that is a word of this one.
    fn nested(&self, at: usize, text: &str) -> Self {
        let starts = line_starts(text);
        let first = self.line(at);
        Self { lines: (first..first + starts.len()).collect(), starts }
    }
}

fn line_starts(text: &str) -> Vec<usize> {
    std::iter::once(0).chain(text.match_indices('\n').map(|(at, _)| at + 1)).collect()
}

impl Interpreter {
    pub fn block(&mut self, block: &Block, script: &Script) {
        let source_map = SourceMap { lines: block.lines.clone(), starts: line_starts(&block.text) };
        self.script(script, &source_map, CallContext::default());
    }

    /// Functions that were never called are checked, too.
    pub fn finish(mut self) -> Session {
        self.exits_on_error = false;
        // Callers are usually defined after the functions that they call.
        let mut functions: Vec<(String, Function)> = self.functions.clone().into_iter().collect();
        functions.sort_by_key(|(_, function)| std::cmp::Reverse(function.source_map.line(function.body.start)));
        for (name, function) in functions {
            if self.functions.get(&name).is_some_and(|function| !function.is_called) {
                self.frames.push(Frame { name, lines: None, arguments: None });
                self.script(
                    &function.body,
                    &function.source_map,
                    CallContext { is_uncalled: true, ..CallContext::default() },
                );
                self.frames.pop();
            }
        }
        if self.steps > STEPS_MAX {
            self.session.unparsed.push((1, "the document has more commands than can be checked"));
        }
        self.session
    }

    fn script(&mut self, script: &Script, source_map: &SourceMap, context: CallContext) {
        for item in &script.items {
            let (is_condition, has_fallback) =
                (context.is_condition || item.is_checked, context.has_fallback || item.has_fallback);
            self.node(&item.node, source_map, CallContext { is_condition, has_fallback, ..context });
        }
    }

    fn node(&mut self, node: &Node, source_map: &SourceMap, context: CallContext) {
        match node {
            Node::Command(command) => self.command(command, source_map, context),
            Node::Pipeline(nodes) => self.pipeline(nodes, source_map, context),
            Node::Compound(compound) => self.compound(compound, source_map, context),
            Node::Function { name, body } => {
                let function = Function { body: body.clone(), source_map: source_map.clone(), is_called: false };
                self.functions.insert(name.clone(), function);
            }
        }
    }

    fn pipeline(&mut self, nodes: &[Node], source_map: &SourceMap, context: CallContext) {
        let mut before = None;
        for (number, node) in nodes.iter().enumerate() {
            // The exit code of a pipeline is that of its last command.
            let is_last = number + 1 == nodes.len();
            self.node(
                node,
                source_map,
                CallContext { is_condition: context.is_condition && is_last, is_piped: !is_last, ..context },
            );
            let Some(last) = self.session.calls.len().checked_sub(1) else { continue };
            if let Some(call) = self.session.calls.get_mut(last).filter(|_| before != Some(last)) {
                call.reads_from = before;
            }
            before = Some(last);
        }
    }

    fn compound(&mut self, compound: &Compound, source_map: &SourceMap, context: CallContext) {
        if let Some((name, words)) = &compound.for_each {
            let line = source_map.line(words.first().map_or(0, |word| word.start));
            let mut values: Vec<Value> = words.iter().flat_map(|word| self.words(word, source_map)).collect();
            let value = if values.len() == 1 { values.pop() } else { None };
            let from = || values.iter().flat_map(|value| value.source_calls.iter().copied()).collect();
            self.set(name, value.unwrap_or_else(|| Value::unknown(from())), line, false);
        }
        self.conditionals += 1;
        let conditional = self.conditionals;
        for (index, (role, script)) in compound.parts.iter().enumerate() {
            let context = match role {
                BlockRole::Condition => CallContext { is_condition: true, has_fallback: true, ..context },
                BlockRole::Loop => CallContext { is_in_loop: true, is_condition: false, ..context },
                BlockRole::Branch => CallContext { is_condition: false, ..context },
                BlockRole::Group | BlockRole::Subshell => context,
            };
            let before = (*role == BlockRole::Subshell).then(|| self.variables.clone());
            let outer = self.branches.len();
            if *role == BlockRole::Branch {
                self.branches.push(Branch {
                    conditional,
                    index,
                    line: source_map.line(script.start),
                    exits: exits(script),
                });
            }
            self.script(script, source_map, context);
            self.branches.truncate(outer);
            if let Some(before) = before {
                self.variables = before;
            }
        }
        for redirect in &compound.redirects {
            self.words(&redirect.target, source_map);
        }
    }

    fn command(&mut self, command: &Command, source_map: &SourceMap, context: CallContext) {
        self.steps += 1;
        if self.steps > STEPS_MAX {
            return;
        }
        let line = source_map.line(command.start);
        // Assignments before a command apply to that command alone.
        let name = command.words.first().and_then(Word::keyword).unwrap_or_default();
        let is_prefixed = name == "env" || (!command.assignments.is_empty() && !command.words.is_empty());
        let before = is_prefixed.then(|| self.variables.clone());
        for (name, word) in &command.assignments {
            let value = self.value(word, source_map);
            self.set(name, value, line, before.is_some());
        }
        if command.words.is_empty() {
            return;
        }
        if DECLARATIONS.contains(&name) {
            self.declare(command, source_map, name == "export");
        } else {
            self.run(command, source_map, context);
        }
        if let Some(before) = before {
            self.variables = before;
        }
    }

    fn run(&mut self, command: &Command, source_map: &SourceMap, context: CallContext) {
        let words: Vec<Value> = command.words.iter().flat_map(|word| self.words(word, source_map)).collect();
        // `run aws …` with `run() { "$@"; }`: the command is written where the function is called.
        let caller =
            self.frames.last().and_then(|frame| frame.lines).filter(|_| command.words.iter().any(is_arguments));
        let (line, last_line) =
            caller.unwrap_or((source_map.line(command.start), source_map.line(command.end.saturating_sub(1))));
        if words.first().is_some_and(|word| word.is("env")) {
            for (word, (name, value)) in
                words.iter().skip(1).map_while(|word| Some((word, word.raw().split_once('=')?)))
            {
                self.set(name, word.with_text(value), line, true);
            }
        }
        let words = without_wrappers(words);
        let (writes, input) = self.redirects(&command.redirects, &words, source_map);
        let name = words.first().map(Value::display).unwrap_or_default();
        match name.as_str() {
            "set" if words.iter().any(|word| word.literal_prefix().starts_with("-e")) => self.exits_on_error = true,
            "unset" => words.iter().for_each(|word| drop(self.variables.remove(word.raw()))),
            "bash" | "sh" | "watch" | "eval" => self.nested_script(command, source_map, context),
            "shift" => self.shift(words.get(1).map_or(Some(1), |count| count.literal()?.parse().ok())),
            // `aws() { command aws "$@"; }` calls the program.
            _ if self.functions.contains_key(&name)
                && command.words.first().and_then(Word::keyword) != Some("command") =>
            {
                return self.call(name, words, (line, last_line), context);
            }
            _ => {}
        }
        let region = ["AWS_REGION", "AWS_DEFAULT_REGION"].iter().find_map(|name| self.variables.get(*name)).cloned();
        self.session.calls.push(Call {
            line,
            last_line,
            call_site: self.frames.iter().find_map(|frame| frame.lines).map_or(line, |(first, _)| first),
            section: 0,
            branches: self.branches.clone(),
            functions: self.frames.iter().map(|frame| frame.name.clone()).collect(),
            has_kubeconfig: self.variables.contains_key("KUBECONFIG"),
            input,
            words,
            writes,
            region,
            reads_from: None,
            context: CallContext { exits_on_error: self.exits_on_error, ..context },
            broken_line: command.broken_at.map(|at| source_map.line(at)),
        });
    }

    fn set(&mut self, name: &str, value: Value, line: usize, is_exported: bool) {
        let is_exported = is_exported || self.variables.get(name).is_some_and(|setting| setting.is_exported);
        let since = self.session.calls.len();
        self.variables.insert(name.to_owned(), Variable { value, line, since, is_exported });
    }

    /// `export NAME=value NAME`.
    fn declare(&mut self, command: &Command, source_map: &SourceMap, exports: bool) {
        for word in command.words.iter().skip(1) {
            let mut word = word.clone();
            let line = source_map.line(word.start);
            let Some(WordPart::Text { text, is_quoted: false, .. }) = word.parts.first_mut() else { continue };
            if let Some((name, rest)) = text.split_once('=') {
                let (name, rest) = (name.to_owned(), rest.to_owned());
                *text = rest;
                let value = self.value(&word, source_map);
                self.set(&name, value, line, exports);
            } else if let Some(setting) = self.variables.get_mut(text.as_str()) {
                setting.is_exported |= exports;
            }
        }
    }

    fn call(&mut self, name: String, words: Vec<Value>, lines: (usize, usize), context: CallContext) {
        let Some(function) = self.functions.get_mut(&name) else { return };
        function.is_called = true;
        let Function { body, source_map, .. } = function.clone();
        if self.depth >= DEPTH_MAX {
            return;
        }
        let is_known = words.len() <= ARGUMENTS_MAX;
        let arguments = is_known.then(|| words.into_iter().skip(1).collect());
        self.depth += 1;
        self.frames.push(Frame { name, lines: Some(lines), arguments });
        self.script(&body, &source_map, context);
        self.frames.pop();
        self.depth -= 1;
    }

    fn shift(&mut self, count: Option<usize>) {
        let Some(frame) = self.frames.last_mut() else { return };
        frame.arguments = frame.arguments.take().zip(count).and_then(|(all, count)| Some(all.get(count..)?.to_vec()));
    }

    fn arguments(&self) -> Option<&[Value]> {
        self.frames.last()?.arguments.as_deref()
    }

    /// A variable, or an argument of the running function.
    fn lookup(&self, name: &str) -> Option<&Value> {
        match name.parse::<usize>() {
            Ok(number) => self.arguments()?.get(number.checked_sub(1)?),
            Err(_) => self.variables.get(name).map(|setting| &setting.value),
        }
    }

    /// A script that is a word of another program: `watch 'aws …'`, `bash -c '…'`.
    fn nested_script(&mut self, command: &Command, source_map: &SourceMap, context: CallContext) {
        let script = command.words.iter().skip(1).find_map(|word| match word.parts.as_slice() {
            [WordPart::Text { text, is_quoted: true, offset }] if text.contains(' ') => Some((text, *offset)),
            _ => None,
        });
        let Some((text, at)) = script.filter(|_| self.depth < DEPTH_MAX) else { return };
        let source_map = source_map.nested(at, text);
        match shell::parse(text) {
            Ok(script) => {
                self.depth += 1;
                self.script(&script, &source_map, context);
                self.depth -= 1;
            }
            Err(ParseError { offset, reason }) => self.session.unparsed.push((source_map.line(offset), reason)),
        }
    }

    /// The files that are written, and the here-document. If the document has the text of a file, it is remembered.
    fn redirects(
        &mut self,
        redirects: &[Redirect],
        words: &[Value],
        source_map: &SourceMap,
    ) -> (Vec<Value>, Option<Value>) {
        let name = words.first().map(Value::raw).unwrap_or_default();
        let mut writes = Vec::new();
        let mut text = if matches!(name, "echo" | "printf") { words.last().cloned() } else { None };
        for redirect in redirects {
            let value = self.value(&redirect.target, source_map);
            match redirect.kind {
                RedirectKind::Write => writes.push(value),
                RedirectKind::HereDocument => text = Some(value),
                RedirectKind::Read | RedirectKind::Duplicate => {}
            }
        }
        if name == "tee" {
            writes.extend(words.iter().skip(1).filter(|word| !word.literal_prefix().starts_with('-')).cloned());
        }
        for file in writes.iter().filter_map(Value::literal) {
            let file = file.trim_start_matches("./");
            match text.as_ref().filter(|_| matches!(name, "cat" | "echo" | "printf" | "tee")) {
                Some(text) => drop(self.files.insert(file.to_owned(), text.clone())),
                None => drop(self.files.remove(file)),
            }
        }
        (writes, text)
    }

    /// `100 - share`: two numbers or variables, and what is done with them.
    fn arithmetic(&self, text: &str) -> Option<i64> {
        let number = |word: &str| {
            let name = word.trim_start_matches('$');
            word.parse::<i64>().ok().or_else(|| self.lookup(name)?.literal()?.parse().ok())
        };
        let words: Vec<&str> = text.split_whitespace().collect();
        let [left, operator, right] = words.as_slice() else { return None };
        let (left, right) = (number(left)?, number(right)?);
        match *operator {
            "+" => left.checked_add(right),
            "-" => left.checked_sub(right),
            "*" => left.checked_mul(right),
            "/" => left.checked_div(right),
            _ => None,
        }
    }

    /// The words that one word becomes.
    fn words(&mut self, word: &Word, source_map: &SourceMap) -> Vec<Value> {
        if let Some(arguments) = self.arguments().filter(|_| is_arguments(word)) {
            return arguments.to_vec();
        }
        let value = self.value(word, source_map);
        // Text around a variable is mostly quoted, and its spaces belong to the word.
        let is_split = matches!(word.parts.as_slice(), [WordPart::Variable { is_quoted: false, .. }]);
        if is_split { value.split() } else { vec![value] }
    }

    fn value(&mut self, word: &Word, source_map: &SourceMap) -> Value {
        let mut value = Value::default();
        for part in &word.parts {
            self.part(part, source_map, &mut value);
        }
        // Only a word that is nothing but a variable can be several options.
        value.may_expand &= non_empty_parts(word).count() == 1;
        if let Some(name) = value.raw().strip_prefix("file://") {
            value.file = self.files.get(name.trim_start_matches("./")).cloned().map(Box::new);
        }
        value
    }

    fn part(&mut self, part: &WordPart, source_map: &SourceMap, value: &mut Value) {
        match part {
            WordPart::Text { text, is_quoted, .. } => {
                value.is_glob |= !is_quoted && text.contains(['*', '?']);
                value.push(text);
            }
            WordPart::Variable { name, default, is_quoted } => match (self.lookup(name), default) {
                (Some(resolved), _) => {
                    value.push_value(resolved);
                    value.may_expand |= !is_quoted && resolved.literal().is_none();
                }
                (None, Some(default)) => value.push(default),
                (None, None) => {
                    value.push_unknown();
                    value.may_expand |= !is_quoted || matches!(name.as_str(), "@" | "*");
                }
            },
            WordPart::CommandSubstitution { script, is_quoted } => {
                let is_uncalled = self.frames.first().is_some_and(|frame| frame.lines.is_none());
                let (first, before) = (self.session.calls.len(), self.variables.clone());
                self.script(
                    script,
                    source_map,
                    CallContext { is_captured: true, is_uncalled, ..CallContext::default() },
                );
                self.variables = before;
                value.source_calls.extend(first..self.session.calls.len());
                value.push_unknown();
                value.may_expand |= !is_quoted;
            }
            WordPart::Arithmetic(text) => match self.arithmetic(text) {
                Some(number) => value.push(&number.to_string()),
                None => value.push_unknown(),
            },
            WordPart::Unknown => value.push_unknown(),
        }
    }
}

/// The parts of a word, without the empty text that a double quote begins with.
fn non_empty_parts(word: &Word) -> impl Iterator<Item = &WordPart> {
    word.parts.iter().filter(|part| !matches!(part, WordPart::Text { text, .. } if text.is_empty()))
}

/// Is it `"$@"`?
fn is_arguments(word: &Word) -> bool {
    matches!(non_empty_parts(word).collect::<Vec<_>>().as_slice(), [WordPart::Variable { name, .. }] if name == "@")
}

fn exits(script: &Script) -> bool {
    let Some(Node::Command(last)) = script.items.last().map(|item| &item.node) else { return false };
    last.words.first().and_then(Word::keyword) == Some("exit")
}

/// Leaves out `sudo -u NAME`, `env NAME=value`, `timeout 10`, `aws-vault exec NAME --`.
fn without_wrappers(mut words: Vec<Value>) -> Vec<Value> {
    loop {
        let name = words.first().map(Value::display).unwrap_or_default();
        let arguments = || words.iter().skip(1);
        let count = match name.as_str() {
            "timeout" => 2 + arguments().take_while(|word| word.literal_prefix().starts_with('-')).count(),
            "sudo" => {
                let is_sudo_option = |(before, word): &(&Value, &Value)| {
                    word.raw().starts_with('-') || (before.raw().starts_with('-') && before.raw().ends_with('u'))
                };
                1 + words.iter().zip(arguments()).take_while(is_sudo_option).count()
            }
            "env" => 1 + arguments().take_while(|word| word.literal_prefix().contains('=')).count(),
            "aws-vault" => words.iter().position(|word| word.is("--")).map_or(0, |at| at + 1),
            other => usize::from(WRAPPERS.contains(&other)),
        };
        if count == 0 || count >= words.len() {
            return words;
        }
        words.drain(..count);
    }
}
