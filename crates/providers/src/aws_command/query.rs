//! JMESPath, the language of `--query`.

use serde_json::Value;

use super::Failed;

#[derive(Clone, Debug)]
pub(super) struct Query(String);

impl Query {
    /// Validates an expression. It is compiled again on use, because a compiled expression cannot be sent between
    /// threads.
    pub(super) fn compile(expression: &str) -> Result<Self, Failed> {
        let quoted = with_quotes(expression);
        match jmespath::compile(&quoted) {
            Ok(_) => Ok(Self(quoted)),
            Err(error) => Err(Failed::Usage(format!("Bad value for --query {expression}: {error}"))),
        }
    }

    pub(super) fn search(&self, value: &Value) -> Result<Value, Failed> {
        search(&self.0, value).map_err(|error| Failed::Usage(format!("--query {}: {error}", self.0)))
    }
}

pub(super) fn search(expression: &str, value: &Value) -> Result<Value, String> {
    let found = jmespath::compile(expression).and_then(|compiled| compiled.search(value));
    let found = found.map_err(|error| error.to_string())?;
    serde_json::to_value(&*found).map_err(|error| error.to_string())
}

/// Texts in backticks get the quotes that the standard wants: ``[?State==`available`]`` is an older form, which the AWS command
/// line still accepts and many runbooks contain.
fn with_quotes(expression: &str) -> String {
    let mut out = String::with_capacity(expression.len());
    let mut rest = expression;
    while let Some(start) = rest.find(['`', '\'', '"']) {
        let (before, quoted) = rest.split_at(start);
        let Some(end) = end_of_quoted(quoted) else { break };
        let (quoted, after) = quoted.split_at(end);
        out.push_str(before);
        let literal = quoted.strip_prefix('`').and_then(|literal| literal.strip_suffix('`'));
        match literal.filter(|literal| serde_json::from_str::<Value>(&literal.replace("\\`", "`")).is_err()) {
            Some(text) => out.push_str(&format!("`\"{}\"`", text.trim_start())),
            None => out.push_str(quoted),
        }
        rest = after;
    }
    out.push_str(rest);
    out
}

/// The text begins with a quote. Returns the position after the closing quote.
fn end_of_quoted(text: &str) -> Option<usize> {
    let mut letters = text.char_indices();
    let (_, quote) = letters.next()?;
    let mut is_escaped = false;
    letters.find_map(|(at, letter)| {
        let closes = letter == quote && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        closes.then_some(at + letter.len_utf8())
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn texts_in_backticks_need_no_quotes() {
        let value = json!({ "Volumes": [
            { "Id": "a", "State": "available", "Size": 8 },
            { "Id": "b", "State": "in use", "Size": 9 },
            { "Id": "`", "State": "x", "Size": 1 },
        ] });
        for (expression, expected) in [
            ("Volumes[?State==`available`].Id", json!(["a"])),
            ("Volumes[?State==`in use`].Id", json!(["b"])),
            ("Volumes[?State==`\"available\"`].Id", json!(["a"])),
            ("Volumes[?State=='available' || Size==`9`].Id", json!(["a", "b"])),
            ("Volumes[?Id=='`'].State", json!(["x"])),
            ("Volumes[0].\"State\"", json!("available")),
        ] {
            let query = Query::compile(expression).expect(expression);
            assert_eq!(query.search(&value), Ok(expected), "{expression}");
        }
        assert!(Query::compile("Volumes[?State==`available]").is_err());
    }
}
