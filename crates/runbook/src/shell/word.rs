//! Letters and words: quotes, substitutions, line continuations.

use super::reader::Reader;
use super::{Part, Unread, Word};

/// The longest `<what to fill in>`.
const PLACEHOLDER_MAX: usize = 60;

impl Reader<'_> {
    /// The next word, if the next letter begins one.
    pub(super) fn word(&mut self) -> Result<Option<Word>, Unread> {
        let start = self.at;
        let mut parts = Vec::new();
        while let Some(letter) = self.peek() {
            match letter {
                ' ' | '\t' | '\n' | ';' | '&' | '|' | '(' | ')' => break,
                '<' | '>' => match self.angle()? {
                    Some(part) => parts.push(part),
                    None => break,
                },
                '\'' => {
                    let at = self.at + 1;
                    let text = self.enclosed('\'')?;
                    parts.push(Part::Text { text, is_quoted: true, at });
                }
                '"' => {
                    self.bump();
                    self.expandable(Some('"'), &mut parts)?;
                }
                '$' | '`' => self.expansion(false, &mut parts)?,
                '\\' if self.ends_line() => {
                    self.goes_on();
                }
                '\\' => {
                    let at = self.at;
                    self.bump();
                    text(&mut parts, self.bump().unwrap_or('\\'), true, at);
                }
                plain => {
                    let at = self.at;
                    self.bump();
                    text(&mut parts, plain, false, at);
                }
            }
        }
        Ok((self.at > start && !parts.is_empty()).then_some(Word { start, parts }))
    }

    /// What stands in double quotes (up to `end`) or in a here-document (up to the end of the text).
    pub(super) fn expandable(&mut self, end: Option<char>, parts: &mut Vec<Part>) -> Result<(), Unread> {
        let start = self.at;
        parts.push(Part::Text { text: String::new(), is_quoted: true, at: start });
        while let Some(letter) = self.peek() {
            let at = self.at;
            match letter {
                _ if Some(letter) == end => {
                    self.bump();
                    return Ok(());
                }
                '$' | '`' => self.expansion(true, parts)?,
                '\\' => {
                    self.bump();
                    match self.bump() {
                        Some('\n') => {}
                        Some(escaped @ ('$' | '`' | '"' | '\\')) => text(parts, escaped, true, at),
                        other => {
                            text(parts, '\\', true, at);
                            other.into_iter().for_each(|other| text(parts, other, true, at));
                        }
                    }
                }
                plain => {
                    self.bump();
                    text(parts, plain, true, at);
                }
            }
        }
        if end.is_none() {
            Ok(())
        } else {
            Err(Unread { at: start.saturating_sub(1), why: "this quote is never closed" })
        }
    }

    /// The text up to the next such quote.
    fn enclosed(&mut self, quote: char) -> Result<String, Unread> {
        let start = self.at;
        self.bump();
        let mut text = String::new();
        while let Some(letter) = self.bump() {
            if letter == quote {
                return Ok(text);
            }
            text.push(letter);
        }
        Err(Unread { at: start, why: "this quote is never closed" })
    }

    /// At `<` or `>`: `<(…)` and `<what to fill in>` belong to a word, a redirection does not.
    fn angle(&mut self) -> Result<Option<Part>, Unread> {
        if self.rest().starts_with("<(") || self.rest().starts_with(">(") {
            self.bump();
            return self.parenthesized(false).map(Some);
        }
        let Some(length) = placeholder(self.rest()) else { return Ok(None) };
        self.at += length;
        Ok(Some(Part::Unknown))
    }

    /// At `$` or a backquote.
    fn expansion(&mut self, is_quoted: bool, parts: &mut Vec<Part>) -> Result<(), Unread> {
        let at = self.at;
        if self.peek() == Some('`') {
            let length = self.rest().get(1..).and_then(|rest| rest.find('`'));
            let end = at + 1 + length.ok_or(Unread { at, why: "this backquote is never closed" })?;
            let script = self.within(at + 1, end)?.script(&[])?;
            self.at = end + 1;
            parts.push(Part::Output { script, is_quoted });
            return Ok(());
        }
        self.bump();
        match self.peek() {
            Some('(') if self.rest().starts_with("((") => {
                let start = self.at + 2;
                self.arithmetic()?;
                let inner = self.text.get(start..self.at.saturating_sub(2)).unwrap_or_default();
                parts.push(Part::Sum(inner.to_owned()));
            }
            Some('(') => parts.push(self.parenthesized(is_quoted)?),
            Some('{') => parts.push(self.braced(is_quoted)?),
            Some('\'') if !is_quoted => {
                let text = self.enclosed('\'')?;
                parts.push(Part::Text { text, is_quoted: true, at });
            }
            Some(letter) if letter.is_ascii_alphabetic() || letter == '_' => {
                let name = self.name();
                parts.push(Part::Variable { name, default: None, is_quoted });
            }
            Some(special @ ('0'..='9' | '@' | '*' | '?' | '#' | '$' | '!' | '-')) => {
                self.bump();
                parts.push(Part::Variable { name: special.to_string(), default: None, is_quoted });
            }
            _ => text(parts, '$', is_quoted, at),
        }
        Ok(())
    }

    /// At `(`: the commands up to its `)`.
    fn parenthesized(&mut self, is_quoted: bool) -> Result<Part, Unread> {
        let at = self.at;
        self.bump();
        let script = self.script(&[")"])?;
        if self.bump() == Some(')') {
            return Ok(Part::Output { script, is_quoted });
        }
        Err(Unread { at, why: "this parenthesis is never closed" })
    }

    /// At `((`: goes past its `))`.
    pub(super) fn arithmetic(&mut self) -> Result<(), Unread> {
        let at = self.at;
        let mut open = 0_usize;
        while let Some(letter) = self.bump() {
            match letter {
                '(' => open += 1,
                ')' => open = open.saturating_sub(1),
                _ => {}
            }
            if open == 0 {
                return Ok(());
            }
        }
        Err(Unread { at, why: "this parenthesis is never closed" })
    }

    /// At the `{` of `${…}`.
    fn braced(&mut self, is_quoted: bool) -> Result<Part, Unread> {
        let at = self.at;
        let mut open = 0_usize;
        while let Some(letter) = self.bump() {
            match letter {
                '{' => open += 1,
                '}' => open = open.saturating_sub(1),
                _ => {}
            }
            if open == 0 {
                let inner = self.text.get(at + 1..self.at.saturating_sub(1)).unwrap_or_default();
                return Ok(parameter(inner, is_quoted));
            }
        }
        Err(Unread { at, why: "this brace is never closed" })
    }

    /// Letters, digits and `_`.
    pub(super) fn name(&mut self) -> String {
        let length = name_length(self.rest());
        let name = self.rest().get(..length).unwrap_or_default().to_owned();
        self.at += length;
        name
    }
}

pub(super) fn name_length(text: &str) -> usize {
    text.find(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_').unwrap_or(text.len())
}

fn parameter(inner: &str, is_quoted: bool) -> Part {
    let (name, rest) = inner.split_at_checked(name_length(inner)).unwrap_or((inner, ""));
    let default = rest.strip_prefix(":-").or_else(|| rest.strip_prefix('-'));
    match default {
        _ if name.is_empty() => Part::Unknown,
        _ if rest.is_empty() => Part::Variable { name: name.to_owned(), default: None, is_quoted },
        Some(default) if !default.contains(['$', '`', '\'', '"']) => {
            Part::Variable { name: name.to_owned(), default: Some(default.to_owned()), is_quoted }
        }
        // `${name:?message}` ends the script if the variable is empty.
        _ if rest.starts_with(":?") => Part::Variable { name: name.to_owned(), default: None, is_quoted },
        // An array: none, one or many words.
        _ if rest.starts_with("[@]") || rest.starts_with("[*]") => {
            Part::Variable { name: "*".to_owned(), default: None, is_quoted }
        }
        _ => Part::Unknown,
    }
}

/// Length of the `<what to fill in>` that the text begins with.
pub(super) fn placeholder(text: &str) -> Option<usize> {
    let inner = text.strip_prefix('<')?;
    let length = inner.char_indices().take(PLACEHOLDER_MAX).find(|(_, letter)| *letter == '>')?.0;
    let inner = inner.get(..length)?;
    let is_text = |letter: char| letter.is_alphanumeric() || " _-.:/|".contains(letter);
    let is_name = inner.starts_with(char::is_alphabetic) && inner.chars().all(is_text) && !inner.ends_with(' ');
    is_name.then_some(length + 2)
}

/// Adds a letter to the text that the last part is, or to a new one.
fn text(parts: &mut Vec<Part>, letter: char, quoted: bool, at: usize) {
    if let Some(Part::Text { text, is_quoted, .. }) = parts.last_mut()
        && *is_quoted == quoted
    {
        text.push(letter);
        return;
    }
    parts.push(Part::Text { text: letter.to_string(), is_quoted: quoted, at });
}
