//! Goes through the scripts of a document in their order, as a shell would if a person pasted them: with variables,
//! functions and files that an earlier block has set. Nothing is executed; what only AWS or the person knows stays
//! unknown.

mod interpreter;
mod value;

pub use value::{Value, is_literal};

use crate::document::Document;
use crate::shell::{self, ParseError};

/// A command in the document.
#[derive(Clone, Debug, Default)]
pub struct Call {
    /// Lines of the document, from 1.
    pub line: usize,
    pub last_line: usize,
    /// Where the procedure reaches it: its own line, or that of the outermost call of its function.
    pub call_site: usize,
    /// The section of `call_site`.
    pub section: usize,
    /// The branches and the functions that it is in, outermost first.
    pub branches: Vec<Branch>,
    pub functions: Vec<String>,
    pub words: Vec<Value>,
    /// The files that its output goes to.
    pub writes: Vec<Value>,
    /// `AWS_REGION`, or `AWS_DEFAULT_REGION`, as this command sees it.
    pub region: Option<Variable>,
    /// Is `KUBECONFIG` set?
    pub has_kubeconfig: bool,
    /// The text of its here-document.
    pub input: Option<Value>,
    /// The call whose output it reads.
    pub reads_from: Option<usize>,
    pub context: CallContext,
    /// The line of a backslash with a space after it.
    pub broken_line: Option<usize>,
}

/// A branch of an `if` or a `case`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Branch {
    /// The number of its `if` or `case`.
    pub conditional: usize,
    pub index: usize,
    /// The line of its condition or its pattern.
    pub line: usize,
    /// It ends the script.
    pub exits: bool,
}

impl Call {
    /// Can one run of the script reach this call, and then the other one?
    pub fn can_precede(&self, later: &Self) -> bool {
        let excludes = |own: &Branch| {
            let other = later.branches.iter().find(|other| other.conditional == own.conditional);
            other.map_or(own.exits, |other| other.index != own.index)
        };
        let is_same_run = match (self.context.is_uncalled, later.context.is_uncalled) {
            (true, true) => self.functions.first() == later.functions.first(),
            (left, other) => left == other,
        };
        is_same_run && !self.branches.iter().any(excludes)
    }
}

/// A variable, and since when it has its value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Variable {
    pub value: Value,
    pub line: usize,
    /// The number of calls before the assignment.
    pub since: usize,
    /// Do programs see it?
    pub is_exported: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct CallContext {
    /// Its exit code decides what comes next: in `if`, `while` or `until`, or before `&&` or `||`.
    pub is_condition: bool,
    /// The script handles its failure: it is a condition, or `||` follows.
    pub has_fallback: bool,
    /// `set -e` was given: the script ends if this command fails.
    pub exits_on_error: bool,
    pub is_in_loop: bool,
    /// Its output goes into a word or a variable.
    pub is_captured: bool,
    /// Its output goes to another command.
    pub is_piped: bool,
    /// In a function that the document never calls: nobody knows when it runs.
    pub is_uncalled: bool,
}

#[derive(Debug, Default)]
pub struct Session {
    pub calls: Vec<Call>,
    /// Lines of what was not understood, with the reason.
    pub unparsed: Vec<(usize, &'static str)>,
}

pub fn interpret(document: &Document<'_>) -> Session {
    let mut interpreter = interpreter::Interpreter::default();
    for block in &document.blocks {
        if let Some(at) = block.text.find(" ^\n") {
            interpreter
                .session
                .unparsed
                .push((block.line(at), "these lines are written for the command prompt of Windows"));
            continue;
        }
        match shell::parse(&block.text) {
            Ok(script) => interpreter.block(block, &script),
            // Other programs would have caused no findings.
            Err(ParseError { offset, reason }) if block.has_checked_program() => {
                interpreter.session.unparsed.push((block.line(offset), reason))
            }
            Err(ParseError { .. }) => {}
        }
    }
    let mut session = interpreter.finish();
    session.calls.iter_mut().for_each(|call| call.section = document.outline.section_at(call.call_site));
    session
}
