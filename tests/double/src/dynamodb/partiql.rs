//! `INSERT INTO "table" VALUE {'name': ?, …}`, up to 25 in a call, each for itself. Other statements are not modelled.

use super::capacity::{self, CapacityKind};
use super::value::{Item, Value};
use super::write::{Action, unconditional};
use super::{check_supported, invalid};
use crate::error::ApiError;
use crate::wire::Node;
use crate::world::World;

const STATEMENTS_MAX: usize = 25;
const STATEMENT_LENGTH_MAX: usize = 8192;

pub fn batch(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["Statements", "ReturnConsumedCapacity"])?;
    let statements = input.list("Statements");
    if statements.is_empty() || statements.len() > STATEMENTS_MAX {
        return Err(invalid(format!(
            "1 validation error detected: Value at 'statements' failed to satisfy constraint: Member must have length less than or equal to {STATEMENTS_MAX}, greater than or equal to 1"
        )));
    }
    let (mut responses, mut consumed) = (Vec::new(), Vec::new());
    for statement in statements {
        let response = match insert(world, region, statement) {
            Ok((table, units)) => {
                consumed.extend(capacity::render(input, &table, units)?);
                Node::map().with("TableName", table)
            }
            Err(error) if error.code == "UnsupportedByDouble" => return Err(error),
            Err(error) => {
                let error = Node::map().with("Code", code(&error.code)).with("Message", error.message);
                Node::map().with("Error", error)
            }
        };
        responses.push(response);
    }
    let output = Node::map().with("Responses", Node::List("member", responses));
    Ok(match consumed.is_empty() {
        true => output,
        false => output.with("ConsumedCapacity", Node::List("member", consumed)),
    })
}

/// What an error is called beside a statement.
fn code(name: &str) -> &'static str {
    match name {
        "ProvisionedThroughputExceededException" => "ProvisionedThroughputExceeded",
        "ResourceNotFoundException" => "ResourceNotFound",
        "DuplicateItemException" => "DuplicateItem",
        _ => "ValidationError",
    }
}

fn insert(world: &mut World, region: &str, input: &Node) -> Result<(String, f64), ApiError> {
    check_supported(input, &["Statement", "Parameters"])?;
    let text = input.required("Statement")?;
    if text.chars().count() > STATEMENT_LENGTH_MAX {
        return Err(invalid("Statement must have length less than or equal to 8192"));
    }
    let (table, names) = parse(&text)?;
    let parameters = input.list("Parameters");
    if parameters.len() != names.len() {
        return Err(invalid("Number of parameters in request and statement don't match."));
    }
    let mut item = Item::new();
    for (name, value) in names.into_iter().zip(parameters) {
        if item.insert(name, Value::parse(value)?).is_some() {
            return Err(invalid("Statement has an attribute twice"));
        }
    }
    let write = unconditional(world, region, &table, Action::Put(item), &Node::Null)?;
    capacity::admit(world, &write.table, CapacityKind::Write)?;
    let effect = write.check(world)?;
    if effect.before.is_some() {
        return Err(ApiError::bad("DuplicateItemException", "Duplicate primary key exists in table"));
    }
    write.commit(world, &effect)?;
    Ok((table, capacity::write_units(None, effect.after.as_ref())))
}

/// The table and the names of the attributes.
fn parse(text: &str) -> Result<(String, Vec<String>), ApiError> {
    let invalid_value = || invalid("Statement wasn't well formed, can't be processed: Unexpected token");
    let mut rest = text;
    for word in ["INSERT", "INTO"] {
        rest = keyword(rest, word).ok_or_else(|| ApiError::unsupported(format!("the statement {text}")))?;
    }
    let (table, after) = quoted(rest, '"').ok_or_else(invalid_value)?;
    let after = keyword(after, "VALUE").ok_or_else(invalid_value)?;
    let mut rest = after.trim_start().strip_prefix('{').ok_or_else(invalid_value)?;
    let mut names = Vec::new();
    loop {
        let (name, after) = quoted(rest, '\'').ok_or_else(invalid_value)?;
        let after = after.trim_start().strip_prefix(':').ok_or_else(invalid_value)?.trim_start();
        let after = after.strip_prefix('?').ok_or_else(|| ApiError::unsupported("values in statements"))?.trim_start();
        names.push(name);
        match after.strip_prefix(',') {
            Some(more) => rest = more,
            None => {
                let end = after.strip_prefix('}').ok_or_else(invalid_value)?;
                return if end.trim().is_empty() { Ok((table, names)) } else { Err(invalid_value()) };
            }
        }
    }
}

fn keyword<'a>(text: &'a str, word: &str) -> Option<&'a str> {
    let text = text.trim_start();
    let (first, rest) = text.split_at_checked(word.len())?;
    first.eq_ignore_ascii_case(word).then_some(rest)
}

/// A text between quotes, in which a doubled quote is one; and what follows.
fn quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let mut rest = text.trim_start().strip_prefix(quote)?;
    let mut unquoted = String::new();
    loop {
        let (part, after) = rest.split_once(quote)?;
        unquoted.push_str(part);
        match after.strip_prefix(quote) {
            Some(more) => {
                unquoted.push(quote);
                rest = more;
            }
            None => return Some((unquoted, after)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_names_its_table_and_its_attributes() {
        let (table, names) = parse(r#"insert into "or""ders" value {'pk': ?, 'it''s' : ? } "#).expect("well formed");
        assert_eq!((table.as_str(), names), ("or\"ders", vec!["pk".to_owned(), "it's".to_owned()]));
        assert_eq!(parse(r#"INSERT INTO "t" VALUE {'a': ?"#).expect_err("no end").code, "ValidationException");
        assert_eq!(parse(r#"DELETE FROM "t""#).expect_err("no insert").code, "UnsupportedByDouble");
    }
}
