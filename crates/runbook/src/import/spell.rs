//! The words of a command as a step of a manifest writes them: split as a POSIX shell splits them, and never given to one.

use std::collections::BTreeMap;

use crate::session::{Gap, Piece, Value};

/// Letters that need no quotes.
const PLAIN: &str = "-_./:=,@%+";
/// What people write where the reader puts in something of their own.
const YOURS: [&str; 4] = ["/path/to/", "YOUR_", "your-", "your_"];

/// Which variable holds what a call prints.
pub type Saved = BTreeMap<usize, String>;

/// `None`: a part of it is worked out by the shell, which no step has.
pub fn word(value: &Value, saved: &Saved) -> Option<String> {
    // The agent's host has no such file: its text is what counts.
    if let Some(name) = value.raw().strip_prefix("file://").filter(|name| !name.is_empty()) {
        return match &value.file {
            Some(content) => word(content, saved),
            None => Some(quoted(&blank(&format!("content of {}", name.replace('\u{fffc}', ""))))),
        };
    }
    let mut out = String::new();
    let mut text = String::new();
    for piece in value.pieces() {
        match piece {
            Piece::Text(known) => text.push_str(known),
            Piece::Gap(Gap::Blank(what)) => text.push_str(&blank(what)),
            Piece::Gap(Gap::Output(call)) => {
                out.push_str(&behind(&out, &text));
                text.clear();
                out.push('$');
                out.push_str(saved.get(call)?);
            }
            Piece::Gap(Gap::Shell) => return None,
        }
    }
    if out.is_empty() {
        return Some(quoted(&open(&on_one_line(&text))));
    }
    out.push_str(&behind(&out, &text));
    Some(out)
}

pub fn words(values: &[Value], saved: &Saved) -> Option<Vec<String>> {
    let mut words: Vec<String> = values.iter().map(|value| word(value, saved)).collect::<Option<_>>()?;
    // A command that is nothing but a blank needs no quotes of a shell.
    if let [one] = words.as_mut_slice()
        && one.starts_with("'<")
    {
        *one = one.trim_matches('\'').to_owned();
    }
    Some(words)
}

/// A blank for a person to fill in.
pub fn blank(what: &str) -> String {
    let what: String = what.chars().filter(|letter| !matches!(letter, '<' | '>' | '"' | '\'')).collect();
    format!("<{}>", what.trim())
}

pub fn quoted(text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || PLAIN.contains(letter);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else if text.contains('\'') && !text.contains(['"', '$', '`', '\\']) {
        format!("\"{text}\"")
    } else {
        format!("'{}'", text.replace('\'', "'\\''"))
    }
}

/// The next part of a word. Behind a variable, letters must not be taken for a part of its name.
fn behind(before: &str, text: &str) -> String {
    let text = on_one_line(text);
    let follows = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    match text.as_str() {
        "" => String::new(),
        text if !before.is_empty() && text.starts_with(follows) => format!("'{}'", text.replace('\'', "'\\''")),
        text => quoted(text),
    }
}

/// JSON over several lines.
fn on_one_line(text: &str) -> String {
    if !text.contains('\n') {
        return text.to_owned();
    }
    let last = text.split('\n').count() - 1;
    let mut joined = String::new();
    for (number, line) in text.split('\n').enumerate() {
        // At its ends the text may continue within quotation marks.
        let line = if number == 0 { line } else { line.trim_start() };
        let line = if number == last { line } else { line.trim_end() };
        let is_tight =
            joined.is_empty() || joined.ends_with(['{', '[']) || line.starts_with(['}', ']']) || line.is_empty();
        joined.push_str(if is_tight { "" } else { " " });
        joined.push_str(line);
    }
    joined
}

/// What is only an example becomes a blank.
fn open(text: &str) -> String {
    let is_example = text.starts_with('[') && text.ends_with(']') && !text.contains([':', ',', '{', '"']);
    if is_example || YOURS.iter().any(|mark| text.starts_with(mark)) {
        return blank(text.trim_matches(['[', ']', '/']));
    }
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_is_quoted_where_a_shell_would_take_it_apart() {
        for (given, written) in [
            ("us-west-2", "us-west-2"),
            ("", "''"),
            ("a b", "'a b'"),
            ("Zones[?Name=='a.'].Id", "\"Zones[?Name=='a.'].Id\""),
            ("{\"a\": \"it's\"}", "'{\"a\": \"it'\\''s\"}'"),
        ] {
            assert_eq!(quoted(given), written);
        }
    }

    #[test]
    fn what_an_earlier_call_printed_is_its_variable_and_what_a_person_knows_is_a_blank() {
        let mut value = Value::default();
        value.push("{\n  \"Value\": \"");
        value.push_unknown(Gap::Output(3));
        value.push("\",\n  \"Zone\": \"");
        value.push_unknown(Gap::Blank("ZONE".to_owned()));
        value.push("\"\n}");
        let saved = Saved::from([(3, "URL".to_owned())]);
        assert_eq!(word(&value, &saved).as_deref(), Some("'{\"Value\": \"'$URL'\", \"Zone\": \"<ZONE>\"}'"));
        assert_eq!(word(&value, &Saved::new()), None);
        let mut value = Value::default();
        value.push("backup-");
        value.push_unknown(Gap::Output(3));
        value.push("x");
        assert_eq!(word(&value, &saved).as_deref(), Some("backup-$URL'x'"));
        value.push_unknown(Gap::Shell);
        assert_eq!(word(&value, &saved), None);
    }
}
