//! Goes through the scripts of a document in their order, as a shell would if a person pasted them: with variables,
//! functions and files that an earlier block has set. Nothing is executed; what only AWS or the person knows stays
//! unknown.

mod value;
mod walk;

pub use value::{Value, is_known};

use crate::document::Document;
use crate::shell::{self, Unread};

/// A command that the document tells a person to give.
#[derive(Clone, Debug, Default)]
pub struct Call {
    /// Lines of the document, from 1.
    pub line: usize,
    pub last_line: usize,
    pub section: usize,
    pub words: Vec<Value>,
    /// The files that its output goes to.
    pub writes: Vec<Value>,
    /// `AWS_REGION`, or `AWS_DEFAULT_REGION`, as this command sees it.
    pub region: Option<Setting>,
    /// The call whose output it reads.
    pub reads_from: Option<usize>,
    pub place: Place,
    /// The line of a backslash with a space after it.
    pub broken_line: Option<usize>,
}

/// A variable, and since when it has its value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Setting {
    pub value: Value,
    pub line: usize,
    /// How many calls stood before it.
    pub since: usize,
    /// Do programs see it?
    pub is_exported: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Place {
    /// Its exit code decides what comes next: in `if`, `while` or `until`, or before `&&` or `||`.
    pub decides: bool,
    /// `set -e` was given: the script ends if this command fails.
    pub stops: bool,
    pub is_in_loop: bool,
    /// Its output goes into a word or a variable.
    pub is_captured: bool,
    /// Its output goes to another command.
    pub is_piped: bool,
    /// In a function that the document never calls: nobody knows when it runs.
    pub is_detached: bool,
}

#[derive(Debug, Default)]
pub struct Session {
    pub calls: Vec<Call>,
    /// Lines of what was not understood, with the reason.
    pub unread: Vec<(usize, &'static str)>,
}

pub fn follow(document: &Document<'_>) -> Session {
    let mut walk = walk::Walk::default();
    for block in &document.blocks {
        if let Some(at) = block.text.find(" ^\n") {
            walk.session.unread.push((block.line(at), "these lines are written for the command prompt of Windows"));
            continue;
        }
        match shell::read(&block.text) {
            Ok(script) => walk.block(block, &script),
            // Other programs would have caused no findings.
            Err(Unread { at, why }) if block.is_of_interest() => walk.session.unread.push((block.line(at), why)),
            Err(Unread { .. }) => {}
        }
    }
    walk.end()
}
