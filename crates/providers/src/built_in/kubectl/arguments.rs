//! The supported commands and options of `kubectl`.

use std::time::Duration;

use super::jsonpath::Template;
use super::state::Awaited;
use crate::built_in::Environment;
use crate::built_in::options::{Given, Known};

/// The variable that names the cluster of commands without `--context`.
const CLUSTER: &str = "EKS_CLUSTER";
/// The default of `kubectl wait`.
const WAIT: Duration = Duration::from_secs(30);

const OPTIONS: &[Known] = &[
    ("all", None, false),
    ("context", None, true),
    ("field-selector", None, true),
    ("for", None, true),
    ("namespace", Some('n'), true),
    ("no-headers", None, false),
    ("output", Some('o'), true),
    ("replicas", None, true),
    ("selector", Some('l'), true),
    ("timeout", None, true),
    ("watch=false", None, false),
];
/// The options that every command has.
const COMMON: [&str; 3] = ["context", "namespace", "selector"];

/// Secrets and config maps are deliberately absent: what a check prints is kept in the log.
const KINDS: [Kind; 14] = [
    Kind::new("batch/v1", "cronjobs", "cronjob", "cj"),
    Kind::new("apps/v1", "daemonsets", "daemonset", "ds"),
    Kind::new("apps/v1", "deployments", "deployment", "deploy"),
    Kind::new("v1", "events", "event", "ev"),
    Kind::new("autoscaling/v2", "horizontalpodautoscalers", "horizontalpodautoscaler", "hpa"),
    Kind::new("networking.k8s.io/v1", "ingresses", "ingress", "ing"),
    Kind::new("batch/v1", "jobs", "job", "job"),
    Kind::new("v1", "namespaces", "namespace", "ns"),
    Kind::new("v1", "nodes", "node", "no"),
    Kind::new("v1", "persistentvolumeclaims", "persistentvolumeclaim", "pvc"),
    Kind::new("v1", "pods", "pod", "po"),
    Kind::new("apps/v1", "replicasets", "replicaset", "rs"),
    Kind::new("v1", "services", "service", "svc"),
    Kind::new("apps/v1", "statefulsets", "statefulset", "sts"),
];

pub(in crate::built_in) struct Command {
    pub(super) cluster: String,
    pub(super) verb: Verb,
    pub(super) kind: Kind,
    namespace: String,
    /// Empty: all objects that the selectors match.
    pub(super) names: Vec<String>,
    pub(super) labels: String,
    pub(super) fields: String,
}

pub(super) enum Verb {
    Get(Output),
    Wait { awaited: Awaited, timeout: Duration },
    RolloutStatus { timeout: Option<Duration>, watches: bool },
    Restart,
    Scale { replicas: u32 },
}

pub(super) enum Output {
    Table { has_header: bool },
    Names,
    JsonPath(Template),
}

#[derive(Clone, Copy)]
pub(super) struct Kind {
    api_version: &'static str,
    pub plural: &'static str,
    singular: &'static str,
    short: &'static str,
}

pub(in crate::built_in) fn reads_variable(name: &str) -> bool {
    name == CLUSTER || name.starts_with("AWS_") || name.starts_with("SSL_CERT_")
}

impl Command {
    pub(in crate::built_in) fn read(arguments: &[String], environment: &Environment) -> Result<Self, String> {
        let mut given = Given::read(arguments, OPTIONS)?;
        // kubectl also accepts `-n=shop`.
        given.options.iter_mut().for_each(|(_, value)| *value = value.trim_start_matches('=').to_owned());
        let words: Vec<&str> = given.words.iter().map(String::as_str).collect();
        let (verb, objects) = verb(&words, &given)?;
        let (kind, names) = selection(objects)?;
        check_selection(&verb, kind, !names.is_empty(), &given)?;
        let cluster = given.last("context").or(environment.get(CLUSTER).map(String::as_str));
        let cluster =
            cluster.ok_or_else(|| format!("it needs the name of an EKS cluster in --context or {CLUSTER}"))?;
        Ok(Self {
            cluster: name(cluster).map_err(|_| format!("{cluster:?} is not the name of an EKS cluster"))?,
            verb,
            kind,
            namespace: name(given.last("namespace").unwrap_or("default"))?,
            names,
            labels: given.last("selector").unwrap_or_default().to_owned(),
            fields: given.last("field-selector").unwrap_or_default().to_owned(),
        })
    }

    /// The URL path of the objects' list.
    pub(super) fn path(&self) -> String {
        let Kind { api_version, plural, .. } = self.kind;
        let root = if api_version.contains('/') { "apis" } else { "api" };
        match plural {
            "namespaces" | "nodes" => format!("/{root}/{api_version}/{plural}"),
            _ => format!("/{root}/{api_version}/namespaces/{}/{plural}", self.namespace),
        }
    }
}

impl Kind {
    const fn new(api_version: &'static str, plural: &'static str, singular: &'static str, short: &'static str) -> Self {
        Self { api_version, plural, singular, short }
    }

    fn find(word: &str) -> Result<Self, String> {
        let lower = word.to_lowercase();
        let (name, group) = lower.split_once('.').map_or((lower.as_str(), None), |(name, group)| (name, Some(group)));
        let fits = |kind: &Self| {
            [kind.plural, kind.singular, kind.short].contains(&name) && (group.is_none() || group == kind.group())
        };
        KINDS.into_iter().find(fits).ok_or_else(|| format!("the resource type {word:?} is not supported"))
    }

    fn group(self) -> Option<&'static str> {
        self.api_version.split_once('/').map(|(group, _)| group)
    }

    /// Such as `deployment.apps`.
    pub(super) fn qualified(self) -> String {
        self.group().map_or_else(|| self.singular.to_owned(), |group| format!("{}.{group}", self.singular))
    }
}

/// Returns the verb and the words after it.
fn verb<'a>(words: &'a [&'a str], given: &Given) -> Result<(Verb, &'a [&'a str]), String> {
    let timeout = given.last("timeout").map(duration).transpose()?;
    let (verb, rest, options): (_, _, &[&str]) = match words {
        ["get", rest @ ..] => (Verb::Get(output(given)?), rest, &["field-selector", "no-headers", "output"]),
        ["wait", rest @ ..] => {
            let conditions: Vec<&str> = given.all("for").collect();
            let [condition] = conditions.as_slice() else { return Err("wait needs one --for".to_owned()) };
            let verb = Verb::Wait { awaited: Awaited::read(condition)?, timeout: timeout.unwrap_or(WAIT) };
            (verb, rest, &["all", "field-selector", "for", "timeout"])
        }
        ["rollout", "status", rest @ ..] => {
            let timeout = timeout.filter(|timeout| !timeout.is_zero());
            (Verb::RolloutStatus { timeout, watches: !given.has("watch=false") }, rest, &["timeout", "watch=false"])
        }
        ["rollout", "restart", rest @ ..] => (Verb::Restart, rest, &[]),
        ["scale", rest @ ..] => {
            let replicas = given.last("replicas").and_then(|number| number.parse().ok());
            (
                Verb::Scale { replicas: replicas.ok_or("scale needs a number in --replicas")? },
                rest,
                &["all", "replicas"],
            )
        }
        _ => return Err("it supports only get, wait, scale, rollout status and rollout restart".to_owned()),
    };
    match given.options.iter().find(|(option, _)| !COMMON.contains(option) && !options.contains(option)) {
        Some((option, _)) => Err(format!("the option --{option} is not supported for this command")),
        None => Ok((verb, rest)),
    }
}

fn output(given: &Given) -> Result<Output, String> {
    match given.last("output") {
        None => Ok(Output::Table { has_header: !given.has("no-headers") }),
        Some("name") => Ok(Output::Names),
        Some(other) => {
            let template = other.strip_prefix("jsonpath=").ok_or("--output supports only name and jsonpath=…")?;
            Template::read(template).map(Output::JsonPath)
        }
    }
}

/// Reads `TYPE NAME…` or `TYPE/NAME…`.
fn selection(words: &[&str]) -> Result<(Kind, Vec<String>), String> {
    let (first, rest) = words.split_first().ok_or("it needs a resource type")?;
    let Some((kind, _)) = first.split_once('/') else {
        return Ok((Kind::find(first)?, rest.iter().copied().map(name).collect::<Result<_, _>>()?));
    };
    let kind = Kind::find(kind)?;
    let names = words.iter().map(|word| match word.split_once('/') {
        Some((other, named)) if Kind::find(other)?.plural == kind.plural => name(named),
        Some(_) | None => Err("all objects of a command must have the same type".to_owned()),
    });
    Ok((kind, names.collect::<Result<_, _>>()?))
}

fn check_selection(verb: &Verb, kind: Kind, has_names: bool, given: &Given) -> Result<(), String> {
    // An empty selector, such as an empty saved output, must not select every object.
    let has_selector =
        ["selector", "field-selector"].iter().any(|name| given.last(name).is_some_and(|s| !s.is_empty()));
    let selects = has_selector || given.has("all");
    let (kinds, needs_objects): (&[&str], _) = match verb {
        Verb::Get(_) => (&[], false),
        Verb::Wait { .. } => (&[], true),
        Verb::RolloutStatus { .. } => (&["deployments"], false),
        Verb::Restart => (&["daemonsets", "deployments", "statefulsets"], given.has("selector")),
        Verb::Scale { .. } => (&["deployments", "statefulsets"], true),
    };
    if !kinds.is_empty() && !kinds.contains(&kind.plural) {
        return Err(format!("this command supports only {}", kinds.join(", ")));
    }
    match (has_names, selects) {
        (true, true) => Err("names cannot be combined with --all or a selector".to_owned()),
        (false, false) if needs_objects => Err("it needs a name, a selector or --all".to_owned()),
        _ => Ok(()),
    }
}

/// A name becomes part of a URL path, so it must not lead to another resource.
fn name(word: &str) -> Result<String, String> {
    let is_name = word.starts_with(|letter: char| letter.is_ascii_alphanumeric())
        && word.chars().all(|letter| letter.is_ascii_alphanumeric() || "-._".contains(letter));
    if is_name { Ok(word.to_owned()) } else { Err(format!("{word:?} is not a valid name")) }
}

/// Reads a duration as Go writes it, such as `90s` or `1h30m`.
fn duration(text: &str) -> Result<Duration, String> {
    const UNITS: [(&str, u64); 4] = [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000)];
    let wrong = || format!("--timeout={text} is not a duration such as 90s or 5m");
    let (mut total, mut rest) = (Duration::ZERO, text);
    while text != "0" && !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|letter: char| !letter.is_ascii_digit()).ok_or_else(wrong)?);
        let unit = UNITS.iter().find_map(|(unit, millis)| Some((*millis, after.strip_prefix(unit)?)));
        let (millis, after) = unit.ok_or_else(wrong)?;
        let number: u32 = number.parse().map_err(|_| wrong())?;
        total = total.saturating_add(Duration::from_millis(u64::from(number) * millis));
        rest = after;
    }
    Ok(total)
}
