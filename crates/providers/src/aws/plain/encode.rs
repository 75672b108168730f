//! From an operation and its input to a request, as the service's protocol has it.

use std::fmt;

use aws_smithy_types::date_time::Format;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};

use super::table::{Kind, Member, Operation, Place, Protocol, Service};
use super::time;

mod form;
mod xml;

/// Everything but RFC 3986's unreserved characters, as signatures want it.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
const ENCODED_PATH: &AsciiSet = &ENCODED.remove(b'/');

/// Services that once spoke [`Protocol::Query`]. With `x-amzn-query-mode` their errors also carry the codes of that time, which
/// the AWS command line prints.
const FORMERLY_QUERY: [&str; 2] = ["cloudwatch", "sqs"];

#[derive(Default)]
pub(super) struct Request {
    pub method: &'static str,
    /// With the query.
    pub path: String,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

/// Prints only the method and the path, so that secrets do not reach the log.
impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Request").field("method", &self.method).field("path", &self.path).finish_non_exhaustive()
    }
}

/// `token` is the idempotency token to use if the input has none.
pub(super) fn request(service: &Service, operation: &Operation, input: &Value, token: &str) -> Result<Request, String> {
    let input = complete(service, operation, input, token).map_err(|error| format!("{}: {error}", operation.name))?;
    let mut request = match service.protocol {
        Protocol::Json(version) => {
            let mut headers = vec![
                header("content-type", format!("application/x-amz-json-{version}")),
                header("x-amz-target", format!("{}.{}", service.target, operation.name)),
            ];
            if FORMERLY_QUERY.contains(&service.name) {
                headers.push(header("x-amzn-query-mode", "true".to_owned()));
            }
            let body = Value::Object(json_members(service, operation.input, &input)?).to_string().into_bytes();
            Request { headers, body, ..Request::default() }
        }
        Protocol::Query | Protocol::Ec2 => Request {
            headers: vec![header("content-type", "application/x-www-form-urlencoded; charset=utf-8".to_owned())],
            body: form::write(service, operation, &input)?.into_bytes(),
            ..Request::default()
        },
        Protocol::RestJson | Protocol::RestXml => rest(service, operation, &input)?,
    };
    request.method = operation.method;
    if request.path.is_empty() {
        "/".clone_into(&mut request.path);
    }
    if operation.checksum {
        let sum = STANDARD.encode(Sha256::digest(&request.body));
        request.headers.extend([header("x-amz-sdk-checksum-algorithm", "SHA256".to_owned())]);
        request.headers.extend([header("x-amz-checksum-sha256", sum)]);
    }
    Ok(request)
}

fn header(name: &str, value: String) -> (String, String) {
    (name.to_owned(), value)
}

/// The input, with a token where one belongs and is not given.
fn complete(
    service: &Service,
    operation: &Operation,
    input: &Value,
    token: &str,
) -> Result<Map<String, Value>, String> {
    let mut given = match input {
        Value::Null => Map::new(),
        Value::Object(given) => given.clone(),
        Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => {
            return Err("the input is not an object".to_owned());
        }
    };
    given.retain(|_, value| !value.is_null());
    let members: Vec<Member> = operation.input.map(|number| service.members(number).collect()).unwrap_or_default();
    if let Some(unknown) = given.keys().find(|name| !members.iter().any(|member| member.name == **name)) {
        return Err(format!("it takes no {unknown}"));
    }
    for member in members {
        if given.contains_key(member.name) {
            continue;
        }
        if member.kind == Kind::Token {
            given.insert(member.name.to_owned(), Value::from(token));
        } else if member.required {
            return Err(format!("{} is missing", member.name));
        }
    }
    Ok(given)
}

/// The given members in the model's order, which some services require. An unknown member is an error.
fn given<'a>(
    service: &Service,
    structure: usize,
    given: &'a Map<String, Value>,
) -> Result<Vec<(Member, &'a Value)>, String> {
    let known: Vec<Member> = service.members(structure).collect();
    if let Some(unknown) = given.keys().find(|name| !known.iter().any(|member| member.name == **name)) {
        return Err(format!("there is no member {unknown}"));
    }
    let values = known.into_iter().filter_map(|member| given.get(member.name).map(|value| (member, value)));
    Ok(values.filter(|(_, value)| !value.is_null()).collect())
}

fn json_members(
    service: &Service,
    structure: Option<usize>,
    members: &Map<String, Value>,
) -> Result<Map<String, Value>, String> {
    let Some(structure) = structure else { return Ok(Map::new()) };
    let each = given(service, structure, members)?.into_iter();
    each.map(|(member, value)| Ok((member.wire.into_owned(), json(service, member.kind, value)?))).collect()
}

fn json(service: &Service, kind: Kind, value: &Value) -> Result<Value, String> {
    match (kind, value) {
        (Kind::Structure(number), Value::Object(given)) => {
            json_members(service, Some(number), given).map(Value::Object)
        }
        (Kind::List { of, .. }, Value::Array(items)) => {
            items.iter().map(|item| json(service, Kind::read(of), item)).collect::<Result<_, _>>().map(Value::Array)
        }
        (Kind::Map { of, .. }, Value::Object(entries)) => {
            let each = entries.iter().map(|(key, value)| Ok((key.clone(), json(service, Kind::read(of), value)?)));
            each.collect::<Result<_, String>>().map(Value::Object)
        }
        (Kind::Structure(_) | Kind::Map { .. }, _) => Err(format!("{value} is not an object")),
        (Kind::List { .. }, _) => Err(format!("{value} is not a list")),
        (Kind::Seconds, _) => time::read(value).map(time::seconds).ok_or_else(|| format!("{value} is not a time")),
        (Kind::Iso8601 | Kind::Rfc822, _) => text(kind, value).map(Value::String),
        (Kind::Text | Kind::Integer | Kind::Number | Kind::Boolean | Kind::Blob | Kind::Any | Kind::Token, _) => {
            Ok(value.clone())
        }
    }
}

/// Formats a value for a place that takes only text.
fn text(kind: Kind, value: &Value) -> Result<String, String> {
    let format = match kind {
        Kind::Seconds => Format::EpochSeconds,
        Kind::Iso8601 => Format::DateTime,
        Kind::Rfc822 => Format::HttpDate,
        Kind::Text
        | Kind::Integer
        | Kind::Number
        | Kind::Boolean
        | Kind::Blob
        | Kind::Any
        | Kind::Token
        | Kind::Structure(_)
        | Kind::List { .. }
        | Kind::Map { .. } => {
            return match value {
                Value::String(text) => Ok(text.clone()),
                Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
                Value::Null | Value::Array(_) | Value::Object(_) => Err(format!("expected text, found {value}")),
            };
        }
    };
    let time = time::read(value).ok_or_else(|| format!("{value} is not a time"))?;
    time.fmt(format).map_err(|error| format!("{value}: {error}"))
}

/// The parts of the input in the path, the query and the headers; the rest is the body.
fn rest(service: &Service, operation: &Operation, input: &Map<String, Value>) -> Result<Request, String> {
    let mut request = Request { path: operation.path.to_owned(), ..Request::default() };
    let mut query = Vec::new();
    let (mut body, mut payload) = (Map::new(), None);
    for (member, value) in given(service, operation.input.unwrap_or_default(), input)? {
        match member.place {
            Place::Path => fill(service, &mut request.path, &member.wire, &text(member.kind, value)?),
            Place::Query => pairs(&mut query, &member, value)?,
            Place::Header => request.headers.push((member.wire.into_owned(), listed(member.kind, value)?)),
            Place::Headers => {
                for (key, value) in value.as_object().into_iter().flatten() {
                    request.headers.push((format!("{}{key}", member.wire), text(Kind::Text, value)?));
                }
            }
            Place::Payload => payload = Some((member, value)),
            Place::Body | Place::Status => {
                body.insert(member.name.to_owned(), value.clone());
            }
        }
    }
    if !query.is_empty() {
        let mark = if request.path.contains('?') { '&' } else { '?' };
        request.path = format!("{}{mark}{}", request.path, query.join("&"));
    }
    let kind = match (payload, service.protocol) {
        (Some((Member { kind: Kind::Blob, .. }, value)), _) => {
            let bytes = STANDARD.decode(value.as_str().unwrap_or_default());
            request.body = bytes.map_err(|error| format!("the body is not base64: {error}"))?;
            "application/octet-stream"
        }
        (Some((Member { kind: Kind::Text, .. }, value)), _) => {
            request.body = text(Kind::Text, value)?.into_bytes();
            "application/octet-stream"
        }
        (Some((member, value)), Protocol::RestXml) => {
            request.body = xml::write(service, &member.wire, member.kind, value)?.into_bytes();
            "application/xml"
        }
        (Some((member, value)), _) => {
            request.body = json(service, member.kind, value)?.to_string().into_bytes();
            "application/json"
        }
        (None, Protocol::RestXml) if body.is_empty() => "",
        (None, Protocol::RestXml) => {
            let kind = operation.input.map_or(Kind::Any, Kind::Structure);
            let root = operation.root.unwrap_or(operation.name);
            request.body = xml::write(service, root, kind, &Value::Object(body))?.into_bytes();
            "application/xml"
        }
        (None, _) if !has_body(service, operation) => "",
        (None, _) => {
            request.body = Value::Object(json_members(service, operation.input, &body)?).to_string().into_bytes();
            "application/json"
        }
    };
    if !kind.is_empty() && !request.headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("content-type")) {
        request.headers.push(header("content-type", kind.to_owned()));
    }
    Ok(request)
}

fn has_body(service: &Service, operation: &Operation) -> bool {
    operation.input.is_some_and(|input| service.members(input).any(|member| member.place == Place::Body))
}

/// `{NAME+}` keeps its slashes.
fn fill(service: &Service, path: &mut String, name: &str, value: &str) {
    // Route 53 gives ids with their kind, `/hostedzone/Z1`, and takes them without.
    let value = if service.name == "route53" { value.rsplit('/').next().unwrap_or(value) } else { value };
    *path = path.replace(&format!("{{{name}}}"), &utf8_percent_encode(value, ENCODED).to_string());
    *path = path.replace(&format!("{{{name}+}}"), &utf8_percent_encode(value, ENCODED_PATH).to_string());
}

fn pairs(query: &mut Vec<String>, member: &Member, value: &Value) -> Result<(), String> {
    let mut add = |name: &str, text: &str| {
        let pair = [name, text].map(|part| utf8_percent_encode(part, ENCODED).to_string());
        query.push(pair.join("="));
    };
    match (member.kind, value) {
        (Kind::List { of, .. }, Value::Array(items)) => {
            for item in items {
                add(&member.wire, &text(Kind::read(of), item)?);
            }
        }
        (Kind::Map { .. }, Value::Object(entries)) => {
            for (key, value) in entries {
                add(key, &text(Kind::Text, value)?);
            }
        }
        (kind, value) => add(&member.wire, &text(kind, value)?),
    }
    Ok(())
}

/// Lists in headers are separated by commas.
fn listed(kind: Kind, value: &Value) -> Result<String, String> {
    match (kind, value) {
        (Kind::List { of, .. }, Value::Array(items)) => {
            let items: Result<Vec<_>, _> = items.iter().map(|item| text(Kind::read(of), item)).collect();
            items.map(|items| items.join(","))
        }
        (kind, value) => text(kind, value),
    }
}

#[cfg(test)]
mod tests;
