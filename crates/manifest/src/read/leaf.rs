//! Scalars by kind, and the words for what is wrong with them.

use std::str::FromStr;

use mesh_core::manifest::{Decimal, Predicate, Window};
use mesh_core::model::ids::Name;
use mesh_core::model::time::parse_duration;
use serde_json::{Value, json};

use crate::scalar::{Type, type_of};
use crate::schema::{Kind, Scalar, Schema};
use crate::suggest::nearest;

/// What is wrong, and what to do.
type Refusal = (String, String);

/// Reads a scalar of a kind, or says what is wrong and what to do.
pub(super) fn scalar(schema: Schema, text: &str, plain: bool) -> Result<Value, Refusal> {
    if is_blank(text) {
        let hint = format!("put {} there; the comment beside it says which", described(schema));
        return Err((format!("{text} is not filled in yet"), hint));
    }
    let given = type_of(text, plain);
    let wrong = || wrong_type(schema, text, given);
    let Kind::Scalar(kind) = schema.kind() else { return Err(wrong()) };
    match (kind, given) {
        (Scalar::String, Type::Text) => Ok(text.into()),
        (Scalar::Name, Type::Text) => name(text),
        (Scalar::Integer, Type::Number) => {
            let (min, max) = schema.range();
            let message = || format!("{text} stands here, {} is needed", described(schema));
            integer(text, min, max).ok_or_else(|| (message(), format!("a whole number, {min} to {max}")))
        }
        (Scalar::Percent, Type::Text) => {
            text.strip_suffix('%').and_then(|text| integer(text, 1, 100)).ok_or_else(wrong)
        }
        (Scalar::Number, Type::Number) => match text.parse::<Decimal>() {
            Ok(value) => Ok(json!(value)),
            Err(error) => Err((format!("{text} {error}"), "like 0.05".to_owned())),
        },
        (Scalar::Boolean, Type::Boolean) => Ok(text.eq_ignore_ascii_case("true").into()),
        (Scalar::Duration | Scalar::Seconds, Type::Text) => {
            let value = parse_duration(text).ok_or_else(wrong)?;
            if kind == Scalar::Seconds && value.subsec_millis() != 0 {
                return Err((format!("{text} is not a whole number of seconds"), "like 60s".to_owned()));
            }
            Ok(json!(value))
        }
        (Scalar::Window, Type::Text) => well_formed::<Window>(text, "a window", Window::HINT),
        (Scalar::Rule, Type::Text) => well_formed::<Predicate>(text, "a rule", Predicate::HINT),
        (Scalar::Word, _) => {
            let word = if given == Type::Boolean && text.eq_ignore_ascii_case("false") { "off" } else { text };
            if schema.words().contains(&word) { Ok(word.into()) } else { Err(refused_word(schema, text)) }
        }
        _ => Err(wrong()),
    }
}

fn wrong_type(schema: Schema, text: &str, given: Type) -> Refusal {
    let given = if given == Type::Nothing { "nothing".to_owned() } else { format!("{} ({text:?})", given.name()) };
    let wanted = if let Kind::Scalar(scalar) = schema.kind() { Some(scalar) } else { None };
    let hint = match (wanted, type_of(text, true)) {
        (Some(Scalar::String | Scalar::Name), Type::Number | Type::Boolean) => format!("write \"{text}\""),
        (Some(Scalar::Integer | Scalar::Number), Type::Number) | (Some(Scalar::Boolean), Type::Boolean) => {
            "drop the quotes".to_owned()
        }
        (Some(Scalar::Percent), Type::Number) => format!("write {text}%"),
        (Some(Scalar::Duration | Scalar::Seconds), Type::Number) => {
            format!("say the unit: {text}s, {text}m or {text}ms")
        }
        (None, Type::Nothing) => "drop the key, or say what stands there".to_owned(),
        _ => format!("like {}", example(schema)),
    };
    (format!("{given} stands here, {} is needed", described(schema)), hint)
}

/// A placeholder of a draft, like `<the closed security group of us-east-1>`. No AWS value has this form.
fn is_blank(text: &str) -> bool {
    text.len() > 2 && text.starts_with('<') && text.ends_with('>')
}

fn name(text: &str) -> Result<Value, Refusal> {
    match Name::new(text) {
        Ok(_) => Ok(text.into()),
        Err(error) => {
            Err((format!("{:?} is not a valid name: it {}", error.given, error.rule), "like maip-api".to_owned()))
        }
    }
}

/// The core parses it again. It is parsed here only to report the position of an error.
fn well_formed<T: FromStr>(text: &str, what: &str, hint: &str) -> Result<Value, Refusal> {
    match text.parse::<T>() {
        Ok(_) => Ok(text.into()),
        Err(_) => Err((format!("{:?} is not {what}", text.chars().take(128).collect::<String>()), hint.to_owned())),
    }
}

fn integer(text: &str, min: u64, max: u64) -> Option<Value> {
    let decimal = text.bytes().all(|b| b.is_ascii_digit());
    let value: u64 = text.parse().ok().filter(|value| decimal && (min..=max).contains(value))?;
    Some(value.into())
}

fn refused_word(schema: Schema, text: &str) -> Refusal {
    let words = schema.words();
    let shown: String = text.chars().take(64).collect();
    if let Some(why) = schema.why_refused(text) {
        return (format!("`{text}` is not carried out yet"), why.to_owned());
    }
    let hint = match nearest(text, words.iter().copied()) {
        Some(near) if words.len() > 1 => format!("did you mean `{near}`?"),
        _ => format!("write {}", quoted(&words)),
    };
    (format!("{shown:?} is none of {}", quoted(&words)), hint)
}

pub(super) fn quoted(words: &[&str]) -> String {
    words.iter().map(|word| format!("`{word}`")).collect::<Vec<_>>().join(", ")
}

pub(crate) fn described(schema: Schema) -> String {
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
        Kind::Scalar(Scalar::Word) => format!("one of {}", quoted(&schema.words())),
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
        Kind::Scalar(Scalar::Word) => schema.words().first().copied().unwrap_or(""),
        Kind::List(of) => return format!("[{}]", example(of)),
        Kind::Regions(of) => return format!("{{us-east-1: {}}}", example(of)),
        Kind::Names(of) => return format!("{{api: {}}}", example(of)),
        Kind::Record => {
            return schema.keys().first().map_or(String::new(), |first| format!("{{{first}: …}}"));
        }
    }
    .to_owned()
}
