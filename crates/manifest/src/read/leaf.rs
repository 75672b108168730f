//! Scalars by kind, and the words for what is wrong with them.

use std::str::FromStr;

use mesh_core::manifest::{Decimal, Predicate, Window};
use mesh_core::model::ids::Name;
use mesh_core::model::time::parse_duration;
use serde_json::{Value, json};

use crate::scalar::{YamlType, type_of};
use crate::schema::{Kind, Scalar, Schema};
use crate::suggest::{nearest, replacement};

/// What is wrong, and what to do.
type Refusal = (String, String);

/// Reads a scalar of a kind, or reports what is wrong and what to do.
pub(super) fn scalar(schema: Schema, text: &str, plain: bool) -> Result<Value, Refusal> {
    if is_placeholder(text) {
        let hint = format!("replace it with {}; see the comment beside it", describe(schema));
        return Err((format!("{text} is not filled in yet"), hint));
    }
    let actual = type_of(text, plain);
    let type_error = || wrong_type(schema, text, actual);
    let Kind::Scalar(kind) = schema.kind() else { return Err(type_error()) };
    match (kind, actual) {
        (Scalar::String, YamlType::Text) => Ok(text.into()),
        (Scalar::Name, YamlType::Text) => name(text),
        (Scalar::Integer, YamlType::Number) => {
            let (min, max) = schema.range();
            let message = || format!("found {text}, expected {}", describe(schema));
            integer(text, min, max).ok_or_else(|| (message(), format!("a whole number, {min} to {max}")))
        }
        (Scalar::Percent, YamlType::Text) => {
            text.strip_suffix('%').and_then(|text| integer(text, 1, 100)).ok_or_else(type_error)
        }
        (Scalar::Number, YamlType::Number) => match text.parse::<Decimal>() {
            Ok(value) => Ok(json!(value)),
            Err(error) => Err((format!("{text} {error}"), "like 0.05".to_owned())),
        },
        (Scalar::Boolean, YamlType::Boolean) => Ok(text.eq_ignore_ascii_case("true").into()),
        (Scalar::Duration | Scalar::Seconds, YamlType::Text) => {
            let value = parse_duration(text).ok_or_else(type_error)?;
            if kind == Scalar::Seconds && value.subsec_millis() != 0 {
                return Err((format!("{text} is not a whole number of seconds"), "like 60s".to_owned()));
            }
            Ok(json!(value))
        }
        (Scalar::Window, YamlType::Text) => well_formed::<Window>(text, "a window", Window::HINT),
        (Scalar::Rule, YamlType::Text) => well_formed::<Predicate>(text, "a rule", Predicate::HINT),
        (Scalar::Enum, _) => {
            let variant = if actual == YamlType::Boolean && text.eq_ignore_ascii_case("false") { "off" } else { text };
            if schema.variants().contains(&variant) { Ok(variant.into()) } else { Err(invalid_variant(schema, text)) }
        }
        _ => Err(type_error()),
    }
}

fn wrong_type(schema: Schema, text: &str, actual: YamlType) -> Refusal {
    let actual = if actual == YamlType::Null { "nothing".to_owned() } else { format!("{} ({text:?})", actual.name()) };
    let expected = if let Kind::Scalar(scalar) = schema.kind() { Some(scalar) } else { None };
    let hint = match (expected, type_of(text, true)) {
        (Some(Scalar::String | Scalar::Name), YamlType::Number | YamlType::Boolean) => format!("write \"{text}\""),
        (Some(Scalar::Integer | Scalar::Number), YamlType::Number) | (Some(Scalar::Boolean), YamlType::Boolean) => {
            "drop the quotes".to_owned()
        }
        (Some(Scalar::Percent), YamlType::Number) => format!("write {text}%"),
        (Some(Scalar::Duration | Scalar::Seconds), YamlType::Number) => {
            format!("add a unit: {text}s, {text}m or {text}ms")
        }
        (None, YamlType::Null) => "remove the key, or give it a value".to_owned(),
        _ => format!("like {}", example(schema)),
    };
    (format!("found {actual}, expected {}", describe(schema)), hint)
}

/// A placeholder of a draft, like `<the closed security group of us-east-1>`. No AWS value has this form.
fn is_placeholder(text: &str) -> bool {
    text.len() > 2 && text.starts_with('<') && text.ends_with('>')
}

fn name(text: &str) -> Result<Value, Refusal> {
    match Name::new(text) {
        Ok(_) => Ok(text.into()),
        Err(error) => {
            Err((format!("{:?} is not a valid name: it {}", error.input, error.rule), "like shop-api".to_owned()))
        }
    }
}

/// The core parses it again. It is parsed here only to report the position of an error.
fn well_formed<T: FromStr>(text: &str, description: &str, hint: &str) -> Result<Value, Refusal> {
    match text.parse::<T>() {
        Ok(_) => Ok(text.into()),
        Err(_) => {
            Err((format!("{:?} is not {description}", text.chars().take(128).collect::<String>()), hint.to_owned()))
        }
    }
}

fn integer(text: &str, min: u64, max: u64) -> Option<Value> {
    let decimal = text.bytes().all(|b| b.is_ascii_digit());
    let value: u64 = text.parse().ok().filter(|value| decimal && (min..=max).contains(value))?;
    Some(value.into())
}

fn invalid_variant(schema: Schema, text: &str) -> Refusal {
    let variants = schema.variants();
    let rendered: String = text.chars().take(64).collect();
    if let Some(reason) = schema.refusal_reason(text) {
        return (format!("`{text}` is not supported yet"), reason.to_owned());
    }
    let hint = match replacement(text, variants.iter().copied()).or_else(|| nearest(text, variants.iter().copied())) {
        Some(suggestion) if variants.len() > 1 => format!("did you mean `{suggestion}`?"),
        _ => format!("write {}", quoted(&variants)),
    };
    (format!("{rendered:?} is none of {}", quoted(&variants)), hint)
}

pub(super) fn quoted(variants: &[&str]) -> String {
    variants.iter().map(|variant| format!("`{variant}`")).collect::<Vec<_>>().join(", ")
}

pub(crate) fn describe(schema: Schema) -> String {
    let (min, max) = schema.range();
    match schema.kind() {
        Kind::Scalar(Scalar::String) => "a text".to_owned(),
        Kind::Scalar(Scalar::Name) => "a name".to_owned(),
        Kind::Scalar(Scalar::Integer) => format!("a whole number from {min} to {max}"),
        Kind::Scalar(Scalar::Percent) => "a share from 1% to 100%".to_owned(),
        Kind::Scalar(Scalar::Number) => "a number".to_owned(),
        Kind::Scalar(Scalar::Boolean) => "true or false".to_owned(),
        Kind::Scalar(Scalar::Duration) => "a duration".to_owned(),
        Kind::Scalar(Scalar::Seconds) => "a duration in whole seconds".to_owned(),
        Kind::Scalar(Scalar::Window) => "a span of the week".to_owned(),
        Kind::Scalar(Scalar::Rule) => "a rule".to_owned(),
        Kind::Scalar(Scalar::Enum) => format!("one of {}", quoted(&schema.variants())),
        Kind::List(_) => "a list".to_owned(),
        Kind::Regions(_) => "a map by region".to_owned(),
        Kind::Names(_) => "a map by name".to_owned(),
        Kind::Record => {
            format!("a map with {}", quoted(&schema.keys()))
        }
    }
}

pub(crate) fn example(schema: Schema) -> String {
    let (min, max) = schema.range();
    match schema.kind() {
        Kind::Scalar(Scalar::String) => "\"a text\"",
        Kind::Scalar(Scalar::Name) => "my-name",
        Kind::Scalar(Scalar::Integer) => return 3.clamp(min, max).to_string(),
        Kind::Scalar(Scalar::Percent) => "99%",
        Kind::Scalar(Scalar::Number) => "0.05",
        Kind::Scalar(Scalar::Boolean) => "true",
        Kind::Scalar(Scalar::Duration) => "30s",
        Kind::Scalar(Scalar::Seconds) => "60s",
        Kind::Scalar(Scalar::Window) => "mon-fri 08:00-18:00",
        Kind::Scalar(Scalar::Rule) => "lag(database) < 5s",
        Kind::Scalar(Scalar::Enum) => schema.variants().first().copied().unwrap_or(""),
        Kind::List(of) => return format!("[{}]", example(of)),
        Kind::Regions(of) => return format!("{{us-east-1: {}}}", example(of)),
        Kind::Names(of) => return format!("{{api: {}}}", example(of)),
        Kind::Record => {
            return schema.keys().first().map_or(String::new(), |first| format!("{{{first}: …}}"));
        }
    }
    .to_owned()
}
