//! From an answer to JSON as the AWS command line prints it.

use std::fmt;

use aws_smithy_runtime_api::http::StatusCode;
use aws_smithy_types::error::ErrorMetadata;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

use super::table::{Kind, Member, Operation, Place, Protocol, Service};
use super::xml::Element;
use super::{time, xml};

/// The parts of an HTTP response that are decoded.
pub(super) struct Reply {
    pub status: StatusCode,
    /// Their names in lower case.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

/// Prints only the status, so that secrets do not reach the log.
impl fmt::Debug for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reply").field("status", &self.status).finish_non_exhaustive()
    }
}

impl Reply {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
    }

    fn text(&self) -> Result<&str, String> {
        std::str::from_utf8(&self.body).map_err(|error| format!("the answer is not text: {error}"))
    }

    fn json(&self) -> Result<Value, String> {
        if self.body.is_empty() {
            return Ok(Value::Object(Map::new()));
        }
        serde_json::from_slice(&self.body).map_err(|error| format!("the answer is not JSON: {error}"))
    }
}

pub(super) fn answer(service: &Service, operation: &Operation, reply: &Reply) -> Result<Value, String> {
    let kind = operation.output.map_or(Kind::Any, Kind::Structure);
    match service.protocol {
        Protocol::Json(_) => reply.json().map(|body| from_json(service, kind, body)),
        Protocol::Query | Protocol::Ec2 => {
            let Some(output) = operation.output else { return Ok(Value::Object(Map::new())) };
            let root = xml::parse(reply.text()?)?;
            let result = root.child(&format!("{}Result", operation.name)).unwrap_or(&root);
            Ok(Value::Object(from_children(service, output, result)))
        }
        Protocol::RestJson | Protocol::RestXml => rest(service, operation, reply),
    }
}

/// Members that have their place in the headers, and the body.
fn rest(service: &Service, operation: &Operation, reply: &Reply) -> Result<Value, String> {
    let members: Vec<Member> = operation.output.map(|number| service.members(number).collect()).unwrap_or_default();
    let is_xml = service.protocol == Protocol::RestXml;
    let payload = members.iter().find(|member| member.place == Place::Payload);
    let mut found = match (payload, operation.output) {
        (Some(Member { name, kind: Kind::Blob, .. }), _) => one(name, Value::from(STANDARD.encode(&reply.body))),
        (Some(Member { name, kind: Kind::Text, .. }), _) => one(name, Value::from(reply.text()?)),
        (Some(_), _) if reply.body.is_empty() => Map::new(),
        (Some(member), _) if is_xml => one(member.name, from_xml(service, member.kind, &[&xml::parse(reply.text()?)?])),
        (Some(member), _) => one(member.name, from_json(service, member.kind, reply.json()?)),
        (None, Some(output)) if is_xml && !reply.body.is_empty() => {
            let root = xml::parse(reply.text()?)?;
            // S3 answers a request for a bucket's location with only that member, which is empty for us-east-1.
            match members.iter().find(|member| root.name == member.wire && root.children.is_empty()) {
                Some(member) if root.text.trim().is_empty() => one(member.name, Value::Null),
                Some(member) => one(member.name, scalar(member.kind, &root.text)),
                None => from_children(service, output, &root),
            }
        }
        (None, _) if is_xml => Map::new(),
        (None, output) => match from_json(service, output.map_or(Kind::Any, Kind::Structure), reply.json()?) {
            Value::Object(found) => found,
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => {
                return Err("the answer is not an object".to_owned());
            }
        },
    };
    for member in &members {
        let value = match member.place {
            Place::Status => Some(Value::from(reply.status.as_u16())),
            Place::Header => reply.header(&member.wire).map(|text| scalar(member.kind, text)),
            Place::Headers => {
                let mine = reply.headers.iter().filter_map(|(name, value)| {
                    Some((
                        name.strip_prefix(&*member.wire.to_ascii_lowercase())?.to_owned(),
                        Value::from(value.as_str()),
                    ))
                });
                Some(Value::Object(mine.collect()))
            }
            Place::Body | Place::Payload | Place::Path | Place::Query => None,
        };
        found.extend(value.map(|value| (member.name.to_owned(), value)));
    }
    Ok(Value::Object(found))
}

fn one(name: &str, value: Value) -> Map<String, Value> {
    Map::from_iter([(name.to_owned(), value)])
}

/// Converts a JSON value by the table. Members that the table does not know stay unchanged.
fn from_json(service: &Service, kind: Kind, value: Value) -> Value {
    match value {
        Value::Object(given) => {
            let each = given.into_iter().filter(|(_, value)| !value.is_null()).map(|(name, value)| {
                let (name, kind) = named(service, kind, name);
                (name, from_json(service, kind, value))
            });
            Value::Object(each.collect())
        }
        Value::Array(items) => {
            let kind = if let Kind::List { of, .. } = kind { Kind::read(of) } else { Kind::Any };
            Value::Array(items.into_iter().map(|item| from_json(service, kind, item)).collect())
        }
        Value::Number(_) | Value::String(_) if matches!(kind, Kind::Iso8601 | Kind::Rfc822 | Kind::Seconds) => {
            time::shown(&value)
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => value,
    }
}

/// The name and the kind of what is called `name` on the wire, in a value of `kind`.
fn named(service: &Service, kind: Kind, name: String) -> (String, Kind) {
    if let Kind::Map { of, .. } = kind {
        return (name, Kind::read(of));
    }
    let Kind::Structure(number) = kind else { return (name, Kind::Any) };
    match service.member_on_the_wire(number, &name) {
        Some(member) => (member.name.to_owned(), member.kind),
        None => (name, Kind::Any),
    }
}

fn from_children(service: &Service, structure: usize, parent: &Element) -> Map<String, Value> {
    let each = service.members(structure).filter_map(|member| {
        let elements: Vec<&Element> = parent.children.iter().filter(|child| child.name == member.wire).collect();
        let is_there = member.place == Place::Body && !elements.is_empty();
        is_there.then(|| (member.name.to_owned(), from_xml(service, member.kind, &elements)))
    });
    each.collect()
}

/// `elements`: those of one name. Only a flat list has several.
fn from_xml(service: &Service, kind: Kind, elements: &[&Element]) -> Value {
    if let Kind::List { of, flat: true, .. } = kind {
        return Value::Array(elements.iter().map(|item| from_xml(service, Kind::read(of), &[item])).collect());
    }
    let Some(element) = elements.first() else { return Value::Null };
    match kind {
        Kind::Structure(number) => Value::Object(from_children(service, number, element)),
        Kind::List { of, .. } => {
            Value::Array(element.children.iter().map(|item| from_xml(service, Kind::read(of), &[item])).collect())
        }
        Kind::Map { of, .. } => {
            let entries = element.children.iter().filter_map(|entry| match entry.children.as_slice() {
                [key, value] => Some((key.text.clone(), from_xml(service, Kind::read(of), &[value]))),
                _ => None,
            });
            Value::Object(entries.collect())
        }
        Kind::Text
        | Kind::Integer
        | Kind::Number
        | Kind::Boolean
        | Kind::Blob
        | Kind::Any
        | Kind::Token
        | Kind::Seconds
        | Kind::Iso8601
        | Kind::Rfc822 => scalar(kind, &element.text),
    }
}

/// Parses a value that arrived as text. It stays text if it cannot be parsed as `kind`.
fn scalar(kind: Kind, text: &str) -> Value {
    let number = match kind {
        Kind::Integer => text.trim().parse::<i64>().ok().map(Value::from),
        Kind::Number => text.trim().parse::<f64>().ok().map(Value::from),
        Kind::Boolean => Some(Value::from(text.trim().eq_ignore_ascii_case("true"))),
        Kind::Seconds | Kind::Iso8601 | Kind::Rfc822 => Some(time::shown(&Value::from(text))),
        Kind::List { of, .. } => {
            Some(Value::Array(text.split(',').map(|item| scalar(Kind::read(of), item.trim())).collect()))
        }
        Kind::Text | Kind::Blob | Kind::Any | Kind::Token | Kind::Structure(_) | Kind::Map { .. } => None,
    };
    number.unwrap_or_else(|| Value::from(text))
}

/// The error's code and message. `None`: it is no error.
pub(super) fn refusal(protocol: Protocol, reply: &Reply) -> Option<ErrorMetadata> {
    let is_error = !reply.status.is_success();
    match protocol {
        Protocol::Json(_) | Protocol::RestJson => is_error.then(|| json_error(reply)),
        Protocol::Query | Protocol::Ec2 => is_error.then(|| xml_error(reply)),
        // S3 sends some success statuses before it knows the result, so the body may still be an error.
        Protocol::RestXml if !is_error => {
            let is_one =
                reply.text().ok().and_then(|text| xml::parse(text).ok()).is_some_and(|root| root.name == "Error");
            is_one.then(|| xml_error(reply))
        }
        Protocol::RestXml => Some(xml_error(reply)),
    }
}

fn json_error(reply: &Reply) -> ErrorMetadata {
    let body = reply.json().unwrap_or_default();
    let text = |names: &[&str]| names.iter().find_map(|name| body.get(name)?.as_str());
    // Services that used another protocol before still send their error's old code.
    let former = reply.header("x-amzn-query-error").and_then(|error| error.split(';').next());
    let code = former.filter(|code| !code.is_empty()).or_else(|| {
        let code = reply.header("x-amzn-errortype").or_else(|| text(&["__type", "code", "Code"]))?;
        code.split(':').next()?.rsplit('#').next()
    });
    described(code, text(&["message", "Message", "errorMessage"]))
}

fn xml_error(reply: &Reply) -> ErrorMetadata {
    let Some(root) = reply.text().ok().and_then(|text| xml::parse(text).ok()) else {
        return described(None, None);
    };
    let within = root.child("Errors").unwrap_or(&root);
    let error = within.child("Error").unwrap_or(within);
    if error.text_of("Code").is_some() {
        return described(error.text_of("Code"), error.text_of("Message"));
    }
    // This is how Route 53 refuses a batch: the root element is the error's name.
    let Some(messages) = root.child("Messages") else { return described(None, None) };
    let messages: Vec<&str> = messages.children.iter().map(|message| message.text.trim()).collect();
    described(Some(&root.name), Some(&messages.join("; ")))
}

fn described(code: Option<&str>, message: Option<&str>) -> ErrorMetadata {
    let mut error = ErrorMetadata::builder();
    if let Some(code) = code {
        error = error.code(code);
    }
    if let Some(message) = message.filter(|message| !message.is_empty()) {
        error = error.message(message);
    }
    error.build()
}

#[cfg(test)]
mod tests;
