//! The supported options of `curl`.

use std::time::Duration;

use http::{HeaderName, HeaderValue, Method};
use url::{Position, Url};

use crate::built_in::file_name;
use crate::built_in::options::{Given, Known};

const OPTIONS: &[Known] = &[
    ("cacert", None, true),
    ("connect-timeout", None, true),
    ("data", Some('d'), true),
    ("data-binary", None, true),
    ("data-raw", None, true),
    ("fail", Some('f'), false),
    ("fail-with-body", None, false),
    ("globoff", Some('g'), false),
    ("head", Some('I'), false),
    ("header", Some('H'), true),
    ("include", Some('i'), false),
    ("json", None, true),
    ("max-time", Some('m'), true),
    ("no-progress-meter", None, false),
    ("output", Some('o'), true),
    ("request", Some('X'), true),
    ("show-error", Some('S'), false),
    ("silent", Some('s'), false),
    ("url", None, true),
    ("user-agent", Some('A'), true),
    ("write-out", Some('w'), true),
];

pub(in crate::built_in) struct Command {
    pub(super) url: Url,
    pub(super) method: Method,
    pub(super) headers: Vec<Source>,
    pub(super) data: Vec<Source>,
    pub(super) is_json: bool,
    pub(super) ca_file: Option<String>,
    pub(super) max_time: Option<Duration>,
    pub(super) connect_timeout: Option<Duration>,
    pub(super) errors: Errors,
    pub(super) is_silent: bool,
    pub(super) shows_head: bool,
    /// `-o /dev/null`
    pub(super) discards: bool,
    pub(super) write_out: Vec<Part>,
}

pub(super) enum Source {
    Text(String),
    File { name: String, keeps_newlines: bool },
}

/// What a status of 400 or more does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Errors {
    Pass,
    Fail,
    FailWithBody,
}

/// A part of `--write-out`.
pub(super) enum Part {
    Text(String),
    Status,
    Time,
}

impl Command {
    pub(in crate::built_in) fn read(arguments: &[String]) -> Result<Self, String> {
        let given = Given::read(arguments, OPTIONS)?;
        if given.all("output").any(|file| file != "/dev/null") {
            return Err("--output supports only /dev/null".to_owned());
        }
        let data = data(&given)?;
        let errors = match (given.has("fail-with-body"), given.has("fail")) {
            (true, _) => Errors::FailWithBody,
            (false, true) => Errors::Fail,
            (false, false) => Errors::Pass,
        };
        Ok(Self {
            url: url(&given)?,
            method: method(&given, !data.is_empty())?,
            headers: headers(&given)?,
            data,
            is_json: given.has("json"),
            ca_file: given.last("cacert").map(file_name).transpose()?,
            max_time: seconds(&given, "max-time")?,
            connect_timeout: seconds(&given, "connect-timeout")?,
            errors,
            is_silent: given.has("silent") && !given.has("show-error"),
            shows_head: given.has("head") || given.has("include"),
            discards: given.has("output"),
            write_out: write_out(given.last("write-out").unwrap_or_default())?,
        })
    }
}

pub(super) fn header(line: &str) -> Result<(HeaderName, HeaderValue), String> {
    let parts = line.split_once(':');
    let parsed = parts.and_then(|(name, value)| Some((name.parse().ok()?, value.trim().parse().ok()?)));
    parsed.ok_or_else(|| "a header is not of the form `Name: value`".to_owned())
}

fn url(given: &Given) -> Result<Url, String> {
    let urls: Vec<&str> = given.words.iter().map(String::as_str).chain(given.all("url")).collect();
    let [text] = urls.as_slice() else { return Err(format!("it takes one URL, and the command has {}", urls.len())) };
    let has_scheme = text.split_once("://").is_some_and(|(scheme, _)| !scheme.contains(['/', '?']));
    let whole = if has_scheme { (*text).to_owned() } else { format!("http://{text}") };
    let url = Url::parse(&whole).map_err(|error| format!("the URL is not valid: {error}"))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err("only http and https are supported".to_owned());
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err("a password must not be in a manifest: use `-H @FILE`".to_owned());
    }
    // curl would send a request for each value of `{a,b}` or `[1-9]`.
    let has_pattern = text.contains('{') || url[Position::BeforePath..].contains('[');
    if has_pattern && !given.has("globoff") {
        return Err("patterns in a URL are not supported: to send `{` or `[`, add --globoff".to_owned());
    }
    Ok(url)
}

fn method(given: &Given, has_data: bool) -> Result<Method, String> {
    match (given.last("request"), given.has("head"), has_data) {
        (_, true, true) => Err("--head cannot send data".to_owned()),
        (Some(named), _, _) => named.parse().map_err(|_| format!("{named:?} is not an HTTP method")),
        (None, true, false) => Ok(Method::HEAD),
        (None, false, true) => Ok(Method::POST),
        (None, false, false) => Ok(Method::GET),
    }
}

fn headers(given: &Given) -> Result<Vec<Source>, String> {
    let agent = given.last("user-agent").map(|agent| format!("User-Agent: {agent}"));
    let each = given.all("header").chain(agent.as_deref()).map(|line| match line.strip_prefix('@') {
        Some(name) => Ok(Source::File { name: file_name(name)?, keeps_newlines: true }),
        None => header(line).map(|_| Source::Text(line.to_owned())),
    });
    each.collect()
}

fn data(given: &Given) -> Result<Vec<Source>, String> {
    let options = given.options.iter().filter(|(option, _)| option.starts_with("data") || *option == "json");
    let each = options.map(|(option, value)| match value.strip_prefix('@').filter(|_| *option != "data-raw") {
        Some(name) => Ok(Source::File { name: file_name(name)?, keeps_newlines: *option != "data" }),
        None => Ok(Source::Text(value.clone())),
    });
    each.collect()
}

/// Zero means no limit.
fn seconds(given: &Given, option: &str) -> Result<Option<Duration>, String> {
    let Some(text) = given.last(option) else { return Ok(None) };
    let limit = text.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let limit = limit.ok_or_else(|| format!("--{option} needs a number of seconds"))?;
    Ok(Some(limit).filter(|limit| !limit.is_zero()))
}

fn write_out(format: &str) -> Result<Vec<Part>, String> {
    const ESCAPES: [(&str, &str); 4] = [("\\n", "\n"), ("\\r", "\r"), ("\\t", "\t"), ("%%", "%")];
    if format.starts_with('@') {
        return Err("--write-out from a file is not supported".to_owned());
    }
    let (mut parts, mut rest) = (Vec::new(), format);
    while let Some(letter) = rest.chars().next() {
        let escaped = ESCAPES.iter().find_map(|(written, meant)| Some((*meant, rest.strip_prefix(written)?)));
        let variable = rest.strip_prefix("%{").and_then(|inner| inner.split_once('}'));
        let (part, after) = match (escaped, variable) {
            (Some((meant, after)), _) => (Part::Text(meant.to_owned()), after),
            (None, Some(("http_code" | "response_code", after))) => (Part::Status, after),
            (None, Some(("time_total", after))) => (Part::Time, after),
            (None, Some((name, _))) => {
                return Err(format!("--write-out supports %{{http_code}} and %{{time_total}}, not %{{{name}}}"));
            }
            (None, None) => (Part::Text(letter.to_string()), rest.strip_prefix(letter).unwrap_or_default()),
        };
        parts.push(part);
        rest = after;
    }
    Ok(parts)
}
