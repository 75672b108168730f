//! The value of a word, as far as the document determines it.

use std::collections::BTreeSet;

/// Stands for a part that is not known.
const UNKNOWN_MARKER: char = '\u{fffc}';
/// Mutually referencing variables can grow exponentially. Longer values count as unknown.
const LENGTH_MAX: usize = 50_000;
/// An unquoted variable with more characters is not taken apart.
const SPLIT_MAX: usize = 500;
const EXCERPT_MAX: usize = 40;
/// What people write where the reader puts in something of their own.
const PLACEHOLDERS: [&str; 7] = ["YOUR_", "YOUR-", "your-", "your_", "...", "xxx", "XXX"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Value {
    text: String,
    /// The calls whose output is in it.
    pub source_calls: BTreeSet<usize>,
    /// It may be no word, one or several.
    pub may_expand: bool,
    /// Unquoted, and with `*` or `?`: the names of the files that match.
    pub is_glob: bool,
    /// The content of the file that `file://` names, if the document writes it.
    pub file: Option<Box<Value>>,
}

impl Value {
    pub fn unknown(source_calls: BTreeSet<usize>) -> Self {
        Self { text: UNKNOWN_MARKER.to_string(), source_calls, ..Self::default() }
    }

    pub fn push(&mut self, text: &str) {
        if self.text.len() + text.len() > LENGTH_MAX {
            return self.push_unknown();
        }
        self.text.push_str(text);
    }

    pub fn push_unknown(&mut self) {
        if !self.text.ends_with(UNKNOWN_MARKER) {
            self.text.push(UNKNOWN_MARKER);
        }
    }

    pub fn push_value(&mut self, other: &Self) {
        self.push(&other.text);
        self.source_calls.extend(other.source_calls.iter().copied());
    }

    /// The text, if nothing of it is for the shell, AWS or the reader to fill in.
    pub fn literal(&self) -> Option<&str> {
        is_literal(&self.text).then_some(&self.text)
    }

    /// The text, with a mark for each part that is not known.
    pub fn raw(&self) -> &str {
        &self.text
    }

    /// The text up to the first part that is not known.
    pub fn literal_prefix(&self) -> &str {
        self.text.split(UNKNOWN_MARKER).next().unwrap_or_default()
    }

    /// The text, with `…` for what is not known.
    pub fn display(&self) -> String {
        self.text.replace(UNKNOWN_MARKER, "…")
    }

    pub fn is(&self, text: &str) -> bool {
        self.text == text
    }

    /// The text itself, or that of the file that it names. `None`: the document does not show the file.
    pub fn content(&self) -> Option<&str> {
        let names_file = self.text.starts_with("file://") || self.text.starts_with("fileb://");
        self.file.as_deref().map(Self::raw).or((!names_file).then_some(&self.text))
    }

    /// The same with only this part of the text.
    pub fn with_text(&self, part: &str) -> Self {
        Self { text: part.to_owned(), ..self.clone() }
    }

    /// The beginning of its first line, to be recognized by.
    pub fn truncated(&self) -> String {
        let text = self.display();
        let start: String = text.lines().next().unwrap_or_default().chars().take(EXCERPT_MAX).collect();
        if start.len() < text.len() { format!("{start}…") } else { start }
    }

    /// The words that the shell makes of it where it is not quoted.
    pub fn split(self) -> Vec<Self> {
        if self.text.len() > SPLIT_MAX {
            return vec![Self { may_expand: true, ..Self::unknown(self.source_calls) }];
        }
        if !self.text.contains(char::is_whitespace) {
            return vec![self];
        }
        self.text.split_whitespace().map(|part| self.with_text(part)).collect()
    }
}

/// Is there nothing in it for the shell, AWS or the reader to fill in?
pub fn is_literal(text: &str) -> bool {
    let is_blank = text.starts_with(['[', '{']) && text.ends_with([']', '}']) && !text.contains([':', ',']);
    let has_angles = text.find('<').is_some_and(|at| text.get(at..).is_some_and(|rest| rest.contains('>')));
    !text.contains(UNKNOWN_MARKER)
        && !is_blank
        && !has_angles
        && !PLACEHOLDERS.iter().any(|marker| text.contains(marker))
}
