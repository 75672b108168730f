use super::super::ExpressionContext;
use super::super::parse::Parser;
use super::super::path::Path;
use super::super::token::Token;
use super::{Condition, Operand};
use crate::dynamodb::value::Value;
use crate::error::ApiError;

const COMPARISONS: [&str; 6] = ["=", "<>", "<", "<=", ">", ">="];

pub fn read(text: &str, parameter: &'static str, context: &mut ExpressionContext) -> Result<Condition, ApiError> {
    let mut parser = Parser::new(text, parameter, context)?;
    let condition = parse_or(&mut parser)?;
    parser.end()?;
    Ok(condition)
}

fn parse_or(parser: &mut Parser<'_>) -> Result<Condition, ApiError> {
    let mut left = parse_and(parser)?;
    while parser.take_word("OR") {
        left = Condition::Or(Box::new(left), Box::new(parse_and(parser)?));
    }
    Ok(left)
}

fn parse_and(parser: &mut Parser<'_>) -> Result<Condition, ApiError> {
    let mut left = parse_unary(parser)?;
    while parser.take_word("AND") {
        left = Condition::And(Box::new(left), Box::new(parse_unary(parser)?));
    }
    Ok(left)
}

fn parse_unary(parser: &mut Parser<'_>) -> Result<Condition, ApiError> {
    if parser.take_word("NOT") {
        return Ok(Condition::Not(Box::new(parser.nested(parse_unary)?)));
    }
    if parser.take("(") {
        let inner = parser.nested(parse_or)?;
        parser.expect(")")?;
        return Ok(inner);
    }
    match parser.function() {
        Some(name) if name == "size" => {
            let size = Operand::Size(path_argument(parser)?);
            comparison(parser, size)
        }
        Some(name) => function(parser, &name),
        None => {
            let left = operand(parser)?;
            comparison(parser, left)
        }
    }
}

fn function(parser: &mut Parser<'_>, name: &str) -> Result<Condition, ApiError> {
    match name {
        "attribute_exists" => Ok(Condition::Exists(path_argument(parser)?)),
        "attribute_not_exists" => Ok(Condition::NotExists(path_argument(parser)?)),
        "attribute_type" => {
            let path = parser.path()?;
            parser.expect(",")?;
            let kind = parser.placeholder()?;
            parser.expect(")")?;
            match kind {
                Some(Value::Text(kind)) => Ok(Condition::Type(path, kind)),
                _ => Err(parser
                    .error("Incorrect operand type for operator or function; operator or function: attribute_type")),
            }
        }
        "begins_with" | "contains" => {
            let left = operand(parser)?;
            parser.expect(",")?;
            let right = operand(parser)?;
            parser.expect(")")?;
            Ok(if name == "contains" { Condition::Contains(left, right) } else { Condition::BeginsWith(left, right) })
        }
        other => Err(parser.error(format!("Invalid function name; function: {other}"))),
    }
}

fn path_argument(parser: &mut Parser<'_>) -> Result<Path, ApiError> {
    let path = parser.path()?;
    parser.expect(")")?;
    Ok(path)
}

fn comparison(parser: &mut Parser<'_>, left: Operand) -> Result<Condition, ApiError> {
    if parser.take_word("BETWEEN") {
        let low = operand(parser)?;
        if !parser.take_word("AND") {
            return Err(parser.syntax());
        }
        return Ok(Condition::Between(left, low, operand(parser)?));
    }
    if parser.take_word("IN") {
        parser.expect("(")?;
        let mut candidates = vec![operand(parser)?];
        while parser.take(",") {
            candidates.push(operand(parser)?);
        }
        parser.expect(")")?;
        return Ok(Condition::In(left, candidates));
    }
    let operator = match parser.pop() {
        Some(Token::Sign(operator)) if COMPARISONS.contains(&operator) => operator,
        _ => return Err(parser.syntax()),
    };
    let right = operand(parser)?;
    if !matches!(operator, "=" | "<>") {
        for side in [&left, &right] {
            check_ordered(parser, operator, side)?;
        }
    }
    Ok(Condition::Compare(left, operator, right))
}

fn check_ordered(parser: &Parser<'_>, operator: &str, side: &Operand) -> Result<(), ApiError> {
    match side {
        Operand::Value(value) if !matches!(value, Value::Text(_) | Value::Number(_) | Value::Bytes(_)) => {
            let kind = value.kind();
            Err(parser.error(format!(
                "Incorrect operand type for operator or function; operator or function: {operator}, operand type: {kind}"
            )))
        }
        Operand::Value(_) | Operand::Path(_) | Operand::Size(_) => Ok(()),
    }
}

fn operand(parser: &mut Parser<'_>) -> Result<Operand, ApiError> {
    if let Some(value) = parser.placeholder()? {
        return Ok(Operand::Value(value));
    }
    match parser.function() {
        Some(name) if name == "size" => Ok(Operand::Size(path_argument(parser)?)),
        Some(other) => Err(parser.error(format!("The function is not allowed to be used this way; function: {other}"))),
        None => parser.path().map(Operand::Path),
    }
}
