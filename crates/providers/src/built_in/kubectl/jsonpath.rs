//! The part of kubectl's JSONPath that checks use: `{.a.b}`, `[0]`, `[*]`, `[?(@.type=="Ready")]` and `{"\n"}`.

use serde_json::Value;

/// Text with paths in braces.
pub(super) struct Template(Vec<Piece>);

enum Piece {
    Text(String),
    Path(Path),
}

pub(super) struct Path(Vec<Step>);

enum Step {
    Field(String),
    Index(usize),
    Each,
    /// The items whose field has this text.
    Filter(Path, String),
}

impl Template {
    pub(super) fn read(template: &str) -> Result<Self, String> {
        let (mut pieces, mut rest) = (Vec::new(), template);
        while let Some((before, after)) = rest.split_once('{') {
            let (inner, after) = after.split_once('}').ok_or_else(|| unsupported(after))?;
            pieces.push(Piece::Text(before.to_owned()));
            pieces.push(match serde_json::from_str::<String>(inner) {
                Ok(text) => Piece::Text(text),
                Err(_) => Piece::Path(Path::read(inner)?),
            });
            rest = after;
        }
        pieces.push(Piece::Text(rest.to_owned()));
        Ok(Self(pieces))
    }

    /// Like kubectl, it fails for an index beyond the end of an array: `.items[0]` of no pods must not pass as a check.
    pub(super) fn text(&self, object: &Value) -> Result<String, String> {
        let each = self.0.iter().map(|piece| match piece {
            Piece::Text(text) => Ok(text.clone()),
            Piece::Path(path) => {
                path.check_indexes(object)?;
                Ok(path.find(object).into_iter().map(shown).collect::<Vec<_>>().join(" "))
            }
        });
        each.collect()
    }
}

impl Path {
    pub(super) fn read(path: &str) -> Result<Self, String> {
        let (mut steps, mut rest) = (Vec::new(), path.trim().trim_start_matches('$'));
        while !rest.is_empty() || steps.is_empty() {
            let (step, after) = field(rest).or_else(|| bracket(rest)).ok_or_else(|| unsupported(path))?;
            steps.push(step);
            rest = after;
        }
        Ok(Self(steps))
    }

    fn check_indexes(&self, object: &Value) -> Result<(), String> {
        let mut found = vec![object];
        for step in &self.0 {
            let shortest = found.iter().filter_map(|value| value.as_array()).map(Vec::len).min();
            if let (Step::Index(at), Some(length)) = (step, shortest)
                && *at >= length
            {
                return Err(format!("array index out of bounds: index {at}, length {length}"));
            }
            found = found.into_iter().flat_map(|value| step.find(value)).collect();
        }
        Ok(())
    }

    /// A missing field matches nothing.
    pub(super) fn find<'a>(&self, object: &'a Value) -> Vec<&'a Value> {
        self.0.iter().fold(vec![object], |found, step| found.into_iter().flat_map(|value| step.find(value)).collect())
    }
}

impl Step {
    fn find<'a>(&self, value: &'a Value) -> Vec<&'a Value> {
        let items = value.as_array().into_iter().flatten();
        match self {
            Self::Field(name) => value.get(name).into_iter().collect(),
            Self::Index(at) => value.get(at).into_iter().collect(),
            Self::Each => items.collect(),
            Self::Filter(path, text) => {
                items.filter(|item| path.find(item).iter().any(|found| found.as_str() == Some(text))).collect()
            }
        }
    }
}

/// A string without its quotes, anything else as JSON.
pub(super) fn shown(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Reads `.name`, in which `\.` is a dot.
fn field(text: &str) -> Option<(Step, &str)> {
    let (mut name, mut rest) = (String::new(), text.strip_prefix('.')?);
    loop {
        let end = rest.find(|letter: char| !letter.is_alphanumeric() && !"-_/".contains(letter));
        let (part, after) = rest.split_at(end.unwrap_or(rest.len()));
        name.push_str(part);
        let Some(more) = after.strip_prefix("\\.") else {
            return (!name.is_empty()).then_some((Step::Field(name), after));
        };
        name.push('.');
        rest = more;
    }
}

fn bracket(text: &str) -> Option<(Step, &str)> {
    let (inner, after) = text.strip_prefix('[')?.split_once(']')?;
    let step = match inner.strip_prefix("?(@").and_then(|filter| filter.strip_suffix(')')) {
        Some(filter) => {
            let (path, value) = filter.split_once("==")?;
            let value = value.trim().strip_prefix(['"', '\''])?.strip_suffix(['"', '\''])?;
            if value.contains(['"', '\'', '\\']) {
                return None;
            }
            Step::Filter(Path::read(path).ok()?, value.to_owned())
        }
        None if inner == "*" => Step::Each,
        None => Step::Index(inner.parse().ok()?),
    };
    Some((step, after))
}

fn unsupported(path: &str) -> String {
    format!("the JSONPath {{{path}}} is not supported: use fields, [0], [*] and [?(@.field==\"text\")]")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_first_of_no_items_is_an_error_and_a_missing_field_is_empty() {
        let first = Template::read("{.items[0].metadata.name}").expect("it is supported");
        assert_eq!(first.text(&json!({ "items": [{ "metadata": { "name": "db-0" } }] })).as_deref(), Ok("db-0"));
        assert_eq!(first.text(&json!({ "items": [{}] })).as_deref(), Ok(""));
        let none = first.text(&json!({ "items": [] }));
        assert_eq!(none, Err("array index out of bounds: index 0, length 0".to_owned()));
    }
}
