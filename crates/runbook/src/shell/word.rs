//! Letters and words: quotes, substitutions, line continuations.

use super::parser::Parser;
use super::{ParseError, Word, WordPart};

/// The longest `<what to fill in>`.
const PLACEHOLDER_MAX: usize = 60;

impl Parser<'_> {
    /// The next word, if the next character begins one.
    pub(super) fn word(&mut self) -> Result<Option<Word>, ParseError> {
        let start = self.offset;
        let mut parts = Vec::new();
        while let Some(character) = self.peek() {
            match character {
                ' ' | '\t' | '\n' | ';' | '&' | '|' | '(' | ')' => break,
                '<' | '>' => match self.angle()? {
                    Some(part) => parts.push(part),
                    None => break,
                },
                '\'' => {
                    let offset = self.offset + 1;
                    let text = self.enclosed('\'')?;
                    parts.push(WordPart::Text { text, is_quoted: true, offset });
                }
                '"' => {
                    self.bump();
                    self.expandable(Some('"'), &mut parts)?;
                }
                '$' | '`' => self.expansion(false, &mut parts)?,
                '\\' if self.is_line_continuation() => {
                    self.skip_line_continuation();
                }
                '\\' => {
                    let offset = self.offset;
                    self.bump();
                    push_char(&mut parts, self.bump().unwrap_or('\\'), true, offset);
                }
                plain => {
                    let offset = self.offset;
                    self.bump();
                    push_char(&mut parts, plain, false, offset);
                }
            }
        }
        Ok((self.offset > start && !parts.is_empty()).then_some(Word { start, parts }))
    }

    /// The content of double quotes (up to `end`) or of a here-document (up to the end of the text).
    pub(super) fn expandable(&mut self, end: Option<char>, parts: &mut Vec<WordPart>) -> Result<(), ParseError> {
        let start = self.offset;
        parts.push(WordPart::Text { text: String::new(), is_quoted: true, offset: start });
        while let Some(character) = self.peek() {
            let offset = self.offset;
            match character {
                _ if Some(character) == end => {
                    self.bump();
                    return Ok(());
                }
                '$' | '`' => self.expansion(true, parts)?,
                '\\' => {
                    self.bump();
                    match self.bump() {
                        Some('\n') => {}
                        Some(escaped @ ('$' | '`' | '"' | '\\')) => push_char(parts, escaped, true, offset),
                        other => {
                            push_char(parts, '\\', true, offset);
                            other.into_iter().for_each(|other| push_char(parts, other, true, offset));
                        }
                    }
                }
                plain => {
                    self.bump();
                    push_char(parts, plain, true, offset);
                }
            }
        }
        if end.is_none() {
            Ok(())
        } else {
            Err(ParseError { offset: start.saturating_sub(1), reason: "this quote is never closed" })
        }
    }

    /// The text up to the next such quote.
    fn enclosed(&mut self, quote: char) -> Result<String, ParseError> {
        let start = self.offset;
        self.bump();
        let mut text = String::new();
        while let Some(character) = self.bump() {
            if character == quote {
                return Ok(text);
            }
            text.push(character);
        }
        Err(ParseError { offset: start, reason: "this quote is never closed" })
    }

    /// At `<` or `>`: `<(…)` and `<what to fill in>` belong to a word, a redirection does not.
    fn angle(&mut self) -> Result<Option<WordPart>, ParseError> {
        if self.rest().starts_with("<(") || self.rest().starts_with(">(") {
            self.bump();
            return self.parenthesized(false).map(Some);
        }
        let Some(length) = placeholder(self.rest()) else { return Ok(None) };
        self.offset += length;
        Ok(Some(WordPart::Unknown))
    }

    /// At `$` or a backquote.
    fn expansion(&mut self, is_quoted: bool, parts: &mut Vec<WordPart>) -> Result<(), ParseError> {
        let offset = self.offset;
        if self.peek() == Some('`') {
            let length = self.rest().get(1..).and_then(|rest| rest.find('`'));
            let end = offset + 1 + length.ok_or(ParseError { offset, reason: "this backquote is never closed" })?;
            let script = self.sub_parser(offset + 1, end)?.script(&[])?;
            self.offset = end + 1;
            parts.push(WordPart::CommandSubstitution { script, is_quoted });
            return Ok(());
        }
        self.bump();
        match self.peek() {
            Some('(') if self.rest().starts_with("((") => {
                let start = self.offset + 2;
                self.arithmetic()?;
                let inner = self.text.get(start..self.offset.saturating_sub(2)).unwrap_or_default();
                parts.push(WordPart::Arithmetic(inner.to_owned()));
            }
            Some('(') => parts.push(self.parenthesized(is_quoted)?),
            Some('{') => parts.push(self.braced(is_quoted)?),
            Some('\'') if !is_quoted => {
                let text = self.enclosed('\'')?;
                parts.push(WordPart::Text { text, is_quoted: true, offset });
            }
            Some(character) if character.is_ascii_alphabetic() || character == '_' => {
                let name = self.name();
                parts.push(WordPart::Variable { name, default: None, is_quoted });
            }
            Some(special @ ('0'..='9' | '@' | '*' | '?' | '#' | '$' | '!' | '-')) => {
                self.bump();
                parts.push(WordPart::Variable { name: special.to_string(), default: None, is_quoted });
            }
            _ => push_char(parts, '$', is_quoted, offset),
        }
        Ok(())
    }

    /// At `(`: the commands up to its `)`.
    fn parenthesized(&mut self, is_quoted: bool) -> Result<WordPart, ParseError> {
        let offset = self.offset;
        self.bump();
        let script = self.script(&[")"])?;
        if self.bump() == Some(')') {
            return Ok(WordPart::CommandSubstitution { script, is_quoted });
        }
        Err(ParseError { offset, reason: "this parenthesis is never closed" })
    }

    /// At `((`: goes past its `))`.
    pub(super) fn arithmetic(&mut self) -> Result<(), ParseError> {
        let offset = self.offset;
        let mut depth = 0_usize;
        while let Some(character) = self.bump() {
            match character {
                '(' => depth += 1,
                ')' => depth = depth.saturating_sub(1),
                _ => {}
            }
            if depth == 0 {
                return Ok(());
            }
        }
        Err(ParseError { offset, reason: "this parenthesis is never closed" })
    }

    /// At the `{` of `${…}`.
    fn braced(&mut self, is_quoted: bool) -> Result<WordPart, ParseError> {
        let offset = self.offset;
        let mut depth = 0_usize;
        while let Some(character) = self.bump() {
            match character {
                '{' => depth += 1,
                '}' => depth = depth.saturating_sub(1),
                _ => {}
            }
            if depth == 0 {
                let inner = self.text.get(offset + 1..self.offset.saturating_sub(1)).unwrap_or_default();
                return Ok(parameter(inner, is_quoted));
            }
        }
        Err(ParseError { offset, reason: "this brace is never closed" })
    }

    /// Letters, digits and `_`.
    pub(super) fn name(&mut self) -> String {
        let length = name_length(self.rest());
        let name = self.rest().get(..length).unwrap_or_default().to_owned();
        self.offset += length;
        name
    }
}

pub(super) fn name_length(text: &str) -> usize {
    text.find(|character: char| !character.is_ascii_alphanumeric() && character != '_').unwrap_or(text.len())
}

fn parameter(inner: &str, is_quoted: bool) -> WordPart {
    let (name, rest) = inner.split_at_checked(name_length(inner)).unwrap_or((inner, ""));
    let default = rest.strip_prefix(":-").or_else(|| rest.strip_prefix('-'));
    match default {
        _ if name.is_empty() => WordPart::Unknown,
        _ if rest.is_empty() => WordPart::Variable { name: name.to_owned(), default: None, is_quoted },
        Some(default) if !default.contains(['$', '`', '\'', '"']) => {
            WordPart::Variable { name: name.to_owned(), default: Some(default.to_owned()), is_quoted }
        }
        // `${name:?message}` ends the script if the variable is empty.
        _ if rest.starts_with(":?") => WordPart::Variable { name: name.to_owned(), default: None, is_quoted },
        // An array: none, one or many words.
        _ if rest.starts_with("[@]") || rest.starts_with("[*]") => {
            WordPart::Variable { name: "*".to_owned(), default: None, is_quoted }
        }
        _ => WordPart::Unknown,
    }
}

/// Length of the `<what to fill in>` that the text begins with.
pub(super) fn placeholder(text: &str) -> Option<usize> {
    let inner = text.strip_prefix('<')?;
    let length = inner.char_indices().take(PLACEHOLDER_MAX).find(|(_, character)| *character == '>')?.0;
    let inner = inner.get(..length)?;
    let is_text = |character: char| character.is_alphanumeric() || " _-.:/|".contains(character);
    let is_name = inner.starts_with(char::is_alphabetic) && inner.chars().all(is_text) && !inner.ends_with(' ');
    is_name.then_some(length + 2)
}

/// Adds a character to the text that the last part is, or to a new one.
fn push_char(parts: &mut Vec<WordPart>, character: char, quoted: bool, offset: usize) {
    if let Some(WordPart::Text { text, is_quoted, .. }) = parts.last_mut()
        && *is_quoted == quoted
    {
        text.push(character);
        return;
    }
    parts.push(WordPart::Text { text: character.to_string(), is_quoted: quoted, offset });
}
