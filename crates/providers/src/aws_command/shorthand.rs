//! The AWS command line's short way to write a structure: `Name=tag:Name,Values=a,b`, with `[…]` and `{…}` inside.

use serde_json::{Map, Value};

const DEPTH_MAX: usize = 16;

pub(super) fn parse(text: &str) -> Result<Value, String> {
    let mut parser = Parser { rest: text, depth: 0 };
    let mut found = Map::new();
    loop {
        let (key, value) = parser.pair(Parser::values)?;
        if found.insert(key.to_owned(), value).is_some() {
            return Err(format!("{key} appears twice: separate structures with a space"));
        }
        if parser.rest.is_empty() {
            return Ok(Value::Object(found));
        }
        parser.expect(',')?;
    }
}

struct Parser<'a> {
    rest: &'a str,
    depth: usize,
}

/// Where a word ends that has no quotes.
#[derive(Clone, Copy)]
enum End {
    /// The first value after a `=` ends at a comma or a bracket. It may contain `=` itself.
    First,
    /// A further value also ends at a `=`, in which case it is the next key.
    Further,
}

impl<'a> Parser<'a> {
    fn pair(&mut self, value: fn(&mut Self) -> Result<Value, String>) -> Result<(&'a str, Value), String> {
        let is_key = |c: char| c.is_ascii_alphanumeric() || "-_.#/:".contains(c);
        let end = self.rest.find(|c| !is_key(c)).unwrap_or(self.rest.len());
        let (key, rest) = self.rest.split_at(end);
        self.rest = rest;
        self.expect('=')?;
        Ok((key, value(self)?))
    }

    fn expect(&mut self, wanted: char) -> Result<(), String> {
        let rest = self.rest.trim_start();
        let Some(rest) = rest.strip_prefix(wanted) else {
            let found = rest.chars().next().map_or_else(|| "the end".to_owned(), |c| format!("`{c}`"));
            return Err(format!("expected `{wanted}`, found {found}"));
        };
        self.rest = rest.trim_start();
        Ok(())
    }

    /// `a`, `a,b`, `[…]` or `{…}`.
    fn values(&mut self) -> Result<Value, String> {
        if self.rest.starts_with(['[', '{']) {
            return self.nested();
        }
        let mut items = vec![Value::from(self.word(End::First)?)];
        loop {
            let before = self.rest;
            let Some(rest) = self.rest.trim_start().strip_prefix(',') else { break };
            self.rest = rest.trim_start();
            let item = self.word(End::Further)?;
            // `a,b=c`: b is a key.
            if self.rest.starts_with('=') || self.rest.starts_with("@=") {
                self.rest = before;
                break;
            }
            items.push(Value::from(item));
        }
        Ok(if items.len() == 1 { items.remove(0) } else { Value::Array(items) })
    }

    /// A list, a structure or one value.
    fn nested(&mut self) -> Result<Value, String> {
        if self.depth >= DEPTH_MAX {
            return Err("it is nested too deeply".to_owned());
        }
        self.depth += 1;
        let value = if self.rest.starts_with('[') {
            let mut items = Vec::new();
            self.enclosed('[', ']', |parser| {
                items.push(parser.nested()?);
                Ok(())
            })?;
            Value::Array(items)
        } else if self.rest.starts_with('{') {
            let mut found = Map::new();
            self.enclosed('{', '}', |parser| {
                let (key, value) = parser.pair(Self::nested)?;
                found.insert(key.to_owned(), value);
                Ok(())
            })?;
            Value::Object(found)
        } else {
            Value::from(self.word(End::First)?)
        };
        self.depth -= 1;
        Ok(value)
    }

    fn enclosed(
        &mut self,
        open: char,
        close: char,
        mut each: impl FnMut(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        self.expect(open)?;
        while !self.rest.starts_with(close) {
            each(self)?;
            self.rest = self.rest.trim_start();
            if !self.rest.starts_with(close) {
                self.expect(',')?;
            }
        }
        self.expect(close)
    }

    fn word(&mut self, end: End) -> Result<String, String> {
        if let Some(quote) = self.rest.chars().next().filter(|c| ['\'', '"'].contains(c)) {
            return self.quoted(quote);
        }
        let is_end = |c: char| match end {
            End::First => [',', ']', '}'].contains(&c),
            End::Further => [',', '='].contains(&c),
        };
        let mut word = String::new();
        let mut letters = self.rest.char_indices().peekable();
        let mut length = self.rest.len();
        while let Some((at, letter)) = letters.next() {
            if letter == '\\' && letters.next_if(|(_, next)| *next == ',').is_some() {
                word.push(',');
            } else if is_end(letter) {
                length = at;
                break;
            } else {
                word.push(letter);
            }
        }
        self.rest = self.rest.get(length..).unwrap_or_default();
        Ok(word.trim_end().to_owned())
    }

    fn quoted(&mut self, quote: char) -> Result<String, String> {
        let mut word = String::new();
        let mut letters = self.rest.char_indices().skip(1).peekable();
        while let Some((at, letter)) = letters.next() {
            if letter == '\\' && letters.peek().is_some_and(|(_, next)| [quote, '\\'].contains(next)) {
                word.extend(letters.next().map(|(_, escaped)| escaped));
            } else if letter == quote {
                self.rest = self.rest.get(at + quote.len_utf8()..).unwrap_or_default();
                return Ok(word);
            } else {
                word.push(letter);
            }
        }
        Err(format!("a {quote} is not closed"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn structures_are_written_short() {
        for (text, expected) in [
            ("Name=a", json!({ "Name": "a" })),
            ("Name=tag:Name,Values=a,b", json!({ "Name": "tag:Name", "Values": ["a", "b"] })),
            ("minSize=1,maxSize=2", json!({ "minSize": "1", "maxSize": "2" })),
            ("Values=a,b,Name=c", json!({ "Values": ["a", "b"], "Name": "c" })),
            ("A=x=y,B=z", json!({ "A": "x=y", "B": "z" })),
            ("A=a\\,b", json!({ "A": "a,b" })),
            ("A='b, c',D=\"e \\\" f\"", json!({ "A": "b, c", "D": "e \" f" })),
            ("A=[b,c],D={E=f,G=[h]}", json!({ "A": ["b", "c"], "D": { "E": "f", "G": ["h"] } })),
            ("A=[{B=c},{B=d}]", json!({ "A": [{ "B": "c" }, { "B": "d" }] })),
            ("A=,B=c", json!({ "A": "", "B": "c" })),
        ] {
            assert_eq!(parse(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn what_is_no_structure_is_refused() {
        let deep = format!("A={}", "[".repeat(100));
        for text in ["a", "A=b,A=c", "A=[b", "A=b]", "A='b", "A={B}", deep.as_str()] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
