//! Converts an option's arguments to a value of its type, and writes an answer to a file.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

use super::Failed;
use super::arguments::Files;
use super::shorthand;
use crate::aws::plain::table::{Kind, Service};

/// Maximum size of a file that is used as a parameter.
const FILE_MAX: u64 = 16 * 1024 * 1024;

/// How bytes are written in an argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Binary {
    Base64,
    Raw,
}

/// The value of an option. Lists take several words, everything else one.
pub(super) fn given(
    service: &Service,
    kind: Kind,
    words: &[&str],
    files: Files,
    binary: Binary,
) -> Result<Value, String> {
    let Some(first) = words.first() else { return Err("expected a value".to_owned()) };
    if files == Files::Unread && (first.starts_with("file://") || first.starts_with("fileb://")) {
        return Ok(Value::Null);
    }
    let read: Vec<String> = words.iter().map(|word| text(word)).collect::<Result<_, _>>()?;
    match (kind, read.as_slice()) {
        (Kind::List { .. }, [one]) if one.trim_start().starts_with('[') => json(one),
        (Kind::List { of, .. }, items) => {
            items.iter().map(|item| one(service, Kind::read(of), item)).collect::<Result<_, _>>().map(Value::Array)
        }
        (Kind::Blob, [_]) if first.starts_with("fileb://") => {
            Ok(Value::from(STANDARD.encode(bytes(first.trim_start_matches("fileb://"))?)))
        }
        (Kind::Blob, [one]) if binary == Binary::Raw => Ok(Value::from(STANDARD.encode(one))),
        (Kind::Blob, [one]) => match STANDARD.decode(one) {
            Ok(_) => Ok(Value::from(one.as_str())),
            Err(_) => Err("it must be base64; `--cli-binary-format raw-in-base64-out` takes it as it is".to_owned()),
        },
        (kind, [only]) => one(service, kind, only),
        (_, _) => Err("expected one value".to_owned()),
    }
}

/// JSON, the short way to write it, or a plain value.
fn one(service: &Service, kind: Kind, word: &str) -> Result<Value, String> {
    match kind {
        Kind::Structure(_) | Kind::List { .. } | Kind::Map { .. } if word.trim_start().starts_with(['{', '[']) => {
            json(word)
        }
        Kind::Structure(_) | Kind::List { .. } | Kind::Map { .. } => typed(service, kind, shorthand::parse(word)?),
        Kind::Any => json(word),
        Kind::Text
        | Kind::Integer
        | Kind::Number
        | Kind::Boolean
        | Kind::Blob
        | Kind::Token
        | Kind::Seconds
        | Kind::Iso8601
        | Kind::Rfc822 => typed(service, kind, Value::from(word)),
    }
}

fn json(text: &str) -> Result<Value, String> {
    serde_json::from_str(text).map_err(|error| format!("this is not JSON: {error}"))
}

/// Converts the strings of the shorthand syntax to the types that the model declares.
fn typed(service: &Service, kind: Kind, value: Value) -> Result<Value, String> {
    match (kind, value) {
        (Kind::Structure(number), Value::Object(given)) => {
            let each = given.into_iter().map(|(name, value)| {
                let member = service.members(number).find(|member| member.name == name);
                let known = || service.members(number).map(|member| member.name).collect::<Vec<_>>().join(", ");
                let member = member.ok_or_else(|| format!("unknown key {name}; known are {}", known()))?;
                Ok((name, typed(service, member.kind, value)?))
            });
            each.collect::<Result<Map<_, _>, String>>().map(Value::Object)
        }
        (Kind::Map { of, .. }, Value::Object(given)) => {
            let each = given.into_iter().map(|(key, value)| Ok((key, typed(service, Kind::read(of), value)?)));
            each.collect::<Result<Map<_, _>, String>>().map(Value::Object)
        }
        (Kind::List { of, .. }, Value::Array(items)) => {
            let each = items.into_iter().map(|item| typed(service, Kind::read(of), item));
            each.collect::<Result<_, _>>().map(Value::Array)
        }
        // `Values=a` is a list of one.
        (Kind::List { of, .. }, value) => Ok(Value::Array(vec![typed(service, Kind::read(of), value)?])),
        (Kind::Integer, Value::String(text)) => {
            text.parse::<i64>().map(Value::from).map_err(|_| format!("{text} is not a whole number"))
        }
        (Kind::Number, Value::String(text)) => {
            text.parse::<f64>().map(Value::from).map_err(|_| format!("{text} is not a number"))
        }
        (Kind::Boolean, Value::String(text)) => Ok(Value::from(text.eq_ignore_ascii_case("true"))),
        (_, value @ Value::String(_)) => Ok(value),
        (_, value) => Err(format!("expected a single value, found {value}")),
    }
}

/// The value of an argument: the file's text for `file://`, otherwise the argument itself.
fn text(word: &str) -> Result<String, String> {
    match word.strip_prefix("file://") {
        Some(path) => String::from_utf8(bytes(path)?).map_err(|_| format!("{path} is not text")),
        None => Ok(word.to_owned()),
    }
}

fn bytes(path: &str) -> Result<Vec<u8>, String> {
    let failed = |error: std::io::Error| format!("{path} cannot be read: {error}");
    if std::fs::metadata(path).map_err(failed)?.len() > FILE_MAX {
        return Err(format!("{path} is larger than {} MiB", FILE_MAX >> 20));
    }
    std::fs::read(path).map_err(failed)
}

/// Writes this member of the answer into the file, and takes it out.
pub(super) fn save(answer: &mut Value, member: &str, file: &str) -> Result<(), Failed> {
    let content = answer.as_object_mut().and_then(|answer| answer.remove(member));
    let content = content.as_ref().and_then(Value::as_str).map(|text| STANDARD.decode(text));
    let content = content.transpose().map_err(|error| Failed::Other(format!("{member}: {error}")))?;
    std::fs::write(file, content.unwrap_or_default()).map_err(|error| Failed::Other(format!("{file}: {error}")))
}
