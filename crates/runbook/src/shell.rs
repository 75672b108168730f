//! A shell script as a runbook writes it: commands in their order, with what is quoted, substituted and redirected.
//!
//! Read by hand-written code: of the shell parsers for Rust, one is under the GPL, one brings twenty crates and ends the process at
//! some inputs, and the word splitters know neither redirections nor line numbers. What this one does not understand it refuses.

mod parser;
mod word;

pub use parser::parse;

/// A part that was not understood: nothing after it in the same script was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParseError {
    /// Byte in the script.
    pub offset: usize,
    pub reason: &'static str,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Script {
    /// Byte in the text: right after `then`, or after the pattern of a `case`.
    pub start: usize,
    pub items: Vec<Item>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    pub node: Node,
    /// Does `&&` or `||` follow? Then the exit code decides.
    pub is_checked: bool,
    /// Does `||` follow?
    pub has_fallback: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Node {
    Command(Command),
    Pipeline(Vec<Node>),
    Compound(Compound),
    Function { name: String, body: Script },
}

/// `if`, a loop, `case`, a group or a subshell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compound {
    pub parts: Vec<(BlockRole, Script)>,
    pub redirects: Vec<Redirect>,
    /// Variable and words of a `for`.
    pub for_each: Option<(String, Vec<Word>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockRole {
    /// Its exit code decides.
    Condition,
    /// Of `while`, `until` and `for`.
    Loop,
    /// One of the branches of `if` or `case`.
    Branch,
    Group,
    /// What it sets ends with it.
    Subshell,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Command {
    /// Bytes in the script.
    pub start: usize,
    pub end: usize,
    pub assignments: Vec<(String, Word)>,
    pub words: Vec<Word>,
    pub redirects: Vec<Redirect>,
    /// Where a backslash is followed by a space, so that the line is not continued.
    pub broken_at: Option<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redirect {
    pub kind: RedirectKind,
    pub target: Word,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RedirectKind {
    Read,
    /// To a file, from its beginning or at its end.
    Write,
    /// Another descriptor: `2>&1`.
    Duplicate,
    /// The target is the text itself.
    HereDocument,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Word {
    pub start: usize,
    pub parts: Vec<WordPart>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WordPart {
    Text {
        text: String,
        is_quoted: bool,
        /// Of its first character.
        offset: usize,
    },
    Variable {
        name: String,
        /// Of `${name:-default}`.
        default: Option<String>,
        is_quoted: bool,
    },
    /// The output of `$(…)`.
    CommandSubstitution { script: Script, is_quoted: bool },
    /// The content of `$((…))`.
    Arithmetic(String),
    /// `<what a person fills in>`, or something that only the shell can work out.
    Unknown,
}

/// Can a variable have this name?
pub fn is_name(text: &str) -> bool {
    !text.is_empty() && word::name_length(text) == text.len()
}

impl Word {
    /// Its text, if it is nothing but unquoted characters: only such a word can be a keyword.
    pub fn keyword(&self) -> Option<&str> {
        match self.parts.as_slice() {
            [WordPart::Text { text, is_quoted: false, .. }] => Some(text),
            _ => None,
        }
    }
}
