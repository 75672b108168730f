//! The rules for health checks.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Problems, TEXT_MAX, check_body, check_status, check_url, is_host};
use crate::kinds::postgres::{Postgresql, is_file_name, is_loopback};
use crate::kinds::{ResourceSpec, keys_with_status};
use crate::manifest::problems::{check_regions, check_text};
use crate::manifest::{Check, Manifest, Metric, Probe, Threshold};
use crate::model::ids::RegionId;

/// CloudWatch accepts no more dimensions (AWS, "Dimension").
const DIMENSIONS_MAX: usize = 30;
const DATAPOINTS_MAX: u32 = 10;
/// The shortest interval: a negligible load for a service, and long enough for several round trips.
const INTERVAL_MIN: Duration = Duration::from_millis(500);

pub(super) fn check_health_check(manifest: &Manifest, check: &Check, path: &str, problems: &mut Problems) {
    check_times(check, path, problems);
    let at = format!("{path}.{}", check.probe.kind());
    match &check.probe {
        Probe::Http { urls, expect_status, body_contains, latency_max, ca_file, host, server_name } => {
            check_urls(manifest, urls, &format!("{at}.urls"), problems);
            check_status(*expect_status, &format!("{at}.expect-status"), problems);
            check_body(body_contains.as_deref(), &format!("{at}.body-contains"), problems);
            check_latency(check, *latency_max, &at, problems);
            check_file(ca_file.as_deref(), &format!("{at}.ca-file"), problems);
            check_host(host.as_deref(), &format!("{at}.host"), problems);
            check_host(server_name.as_deref(), &format!("{at}.server-name"), problems);
        }
        Probe::Tcp { addresses } => {
            let at = format!("{at}.addresses");
            check_regions(&manifest.context(), addresses.keys(), &at, problems);
            check_addresses(addresses, &at, problems);
        }
        Probe::Grpc { targets, service, latency_max, ca_file, server_name } => {
            check_urls(manifest, targets, &format!("{at}.targets"), problems);
            if !service.is_empty() {
                check_text(service, &format!("{at}.service"), problems);
            }
            check_latency(check, *latency_max, &at, problems);
            check_file(ca_file.as_deref(), &format!("{at}.ca-file"), problems);
            check_host(server_name.as_deref(), &format!("{at}.server-name"), problems);
        }
        Probe::Dns { names, servers, record: _, answer } => {
            check_names(manifest, names, servers, &at, problems);
            check_body(answer.as_deref(), &format!("{at}.answer"), problems);
        }
        Probe::Postgresql { resource, role: _, lag_max, lag_bytes_max: _ } => {
            let is_expected_kind = |kind: &ResourceSpec| Postgresql::of(kind).is_some();
            check_resource_ref(
                manifest,
                resource,
                is_expected_kind,
                "`postgresql`",
                &format!("{at}.resource"),
                problems,
            );
            problems.require(
                lag_max.is_none_or(|lag| !lag.is_zero()),
                &format!("{at}.lag-max"),
                "zero",
                "every replica has some lag",
            );
        }
        Probe::AwsStatus { resource } => {
            let kinds = alternatives(&keys_with_status());
            check_resource_ref(
                manifest,
                resource,
                ResourceSpec::has_status,
                &kinds,
                &format!("{at}.resource"),
                problems,
            );
        }
        Probe::Cloudwatch { metrics, statistic, period, datapoints, threshold, missing: _ } => {
            check_regions(&manifest.context(), metrics.keys(), &format!("{at}.metrics"), problems);
            for (region, metric) in metrics {
                check_metric(metric, &format!("{at}.metrics.{region}"), problems);
            }
            check_statistics(statistic, *period, *datapoints, &at, problems);
            check_threshold(*threshold, &at, problems);
        }
        Probe::Alarm { alarms } => {
            check_regions(&manifest.context(), alarms.keys(), &format!("{at}.alarms"), problems);
            for (region, alarm) in alarms {
                check_label(&alarm.alarm, &format!("{at}.alarms.{region}.alarm"), problems);
            }
        }
        Probe::Prometheus { urls, query, threshold, missing: _, ca_file, token_file } => {
            check_urls(manifest, urls, &format!("{at}.urls"), problems);
            problems.require(
                !query.trim().is_empty() && query.len() <= TEXT_MAX,
                &format!("{at}.query"),
                "empty or too long",
                format!("a PromQL expression of at most {TEXT_MAX} bytes"),
            );
            check_threshold(*threshold, &at, problems);
            check_file(ca_file.as_deref(), &format!("{at}.ca-file"), problems);
            let at = format!("{at}.token-file");
            check_file(token_file.as_deref(), &at, problems);
            problems.require(
                token_file.is_none() || urls.values().all(|url| is_secure(url)),
                &at,
                "the token would be sent over a connection that nobody verified",
                "use https://",
            );
        }
    }
}

fn check_times(check: &Check, path: &str, problems: &mut Problems) {
    problems.require(
        check.interval >= INTERVAL_MIN && check.interval <= Duration::from_secs(3600),
        &format!("{path}.interval"),
        "out of range",
        "500ms to 1h",
    );
    problems.require(
        !check.timeout.is_zero() && check.timeout <= check.interval,
        &format!("{path}.timeout"),
        "longer than the interval, or zero",
        "a probe must end before the next begins",
    );
    for (key, value) in [("failure-threshold", check.failure_threshold), ("success-threshold", check.success_threshold)]
    {
        problems.require(
            (1..=100).contains(&value),
            &format!("{path}.{key}"),
            "out of range",
            "1 to 100 probes in a row",
        );
    }
}

fn check_latency(check: &Check, latency_max: Option<Duration>, path: &str, problems: &mut Problems) {
    problems.require(
        latency_max.is_none_or(|max| !max.is_zero() && max <= check.timeout),
        &format!("{path}.latency-max"),
        "longer than the timeout, or zero",
        "the probe does not wait beyond the timeout",
    );
}

fn check_host(host: Option<&str>, path: &str, problems: &mut Problems) {
    problems.require(
        host.is_none_or(is_host),
        path,
        format!("{:?} is not a host name", host.unwrap_or_default()),
        "a name alone, in lower case, as the certificate has it: shop.example.com",
    );
}

fn check_urls(manifest: &Manifest, urls: &BTreeMap<RegionId, String>, path: &str, problems: &mut Problems) {
    check_regions(&manifest.context(), urls.keys(), path, problems);
    for (region, url) in urls {
        check_url(url, &format!("{path}.{region}"), problems);
    }
}

fn check_addresses(addresses: &BTreeMap<RegionId, String>, path: &str, problems: &mut Problems) {
    for (region, address) in addresses {
        let is_valid = address.rsplit_once(':').is_some_and(|(host, port)| {
            !host.is_empty() && host.len() <= 255 && port.parse::<u16>().is_ok_and(|port| port > 0)
        });
        problems.require(
            is_valid,
            &format!("{path}.{region}"),
            format!("{address:?} is not an address"),
            "write HOST:PORT",
        );
    }
}

fn check_names(
    manifest: &Manifest,
    names: &BTreeMap<RegionId, String>,
    servers: &BTreeMap<RegionId, String>,
    path: &str,
    problems: &mut Problems,
) {
    check_regions(&manifest.context(), names.keys(), &format!("{path}.names"), problems);
    for (region, name) in names {
        problems.require(
            is_host(name),
            &format!("{path}.names.{region}"),
            format!("{name:?} is not a fully qualified name"),
            "lower case, at least two labels, without the final dot",
        );
    }
    let at = format!("{path}.servers");
    check_addresses(servers, &at, problems);
    for region in servers.keys().filter(|region| !names.contains_key(region)) {
        problems.add(
            format!("{at}.{region}"),
            format!("{region} has no DNS name to query"),
            "name it under names, too, or drop the server",
        );
    }
}

fn check_resource_ref(
    manifest: &Manifest,
    resource: &str,
    is_expected_kind: impl Fn(&ResourceSpec) -> bool,
    kinds: &str,
    path: &str,
    problems: &mut Problems,
) {
    let named = manifest.resources.iter().find(|candidate| candidate.name == resource);
    problems.require(
        named.is_some_and(|candidate| is_expected_kind(&candidate.kind)),
        path,
        format!("{resource:?} is not a resource of the kind {kinds}"),
        "give the name of one that is listed under resources",
    );
}

fn check_metric(metric: &Metric, path: &str, problems: &mut Problems) {
    check_label(&metric.namespace, &format!("{path}.namespace"), problems);
    check_label(&metric.metric, &format!("{path}.metric"), problems);
    if let Some(divisor) = &metric.divided_by {
        check_label(divisor, &format!("{path}.divided-by"), problems);
    }
    let at = format!("{path}.dimensions");
    problems.require(
        metric.dimensions.len() <= DIMENSIONS_MAX,
        &at,
        format!("{} dimensions", metric.dimensions.len()),
        format!("at most {DIMENSIONS_MAX}"),
    );
    for (name, value) in &metric.dimensions {
        check_label(name, &at, problems);
        problems.require(
            is_label(value),
            &at,
            format!("{name:?} has no value, or one that is too long"),
            "write NAME=VALUE, like LoadBalancer=app/shop/0123456789abcdef",
        );
    }
}

fn check_statistics(statistic: &str, period: Duration, datapoints: u32, path: &str, problems: &mut Problems) {
    let percentile = || {
        let rank = statistic.strip_prefix('p')?;
        let digits = rank.len() <= 8 && rank.bytes().all(|b| b.is_ascii_digit() || b == b'.');
        rank.parse::<f64>().ok().filter(|rank| digits && (0.0..=100.0).contains(rank))
    };
    problems.require(
        matches!(statistic, "Average" | "Sum" | "Maximum" | "Minimum" | "SampleCount") || percentile().is_some(),
        &format!("{path}.statistic"),
        format!("{statistic:?} is not a statistic"),
        "Average, Sum, Maximum, Minimum, SampleCount, or a percentile like p99",
    );
    let seconds = period.as_secs();
    problems.require(
        period.subsec_nanos() == 0
            && (matches!(seconds, 1 | 5 | 10 | 20 | 30)
                || (seconds > 0 && seconds.is_multiple_of(60) && seconds <= 3600)),
        &format!("{path}.period"),
        "not a CloudWatch period",
        "1s, 5s, 10s, 20s, 30s, or whole minutes up to 1h",
    );
    problems.require(
        (1..=DATAPOINTS_MAX).contains(&datapoints),
        &format!("{path}.datapoints"),
        "out of range",
        format!("1 to {DATAPOINTS_MAX}"),
    );
}

fn check_threshold(threshold: Threshold, path: &str, problems: &mut Problems) {
    let Threshold { above, below } = threshold;
    problems.require(above.is_some() || below.is_some(), path, "no value fails", "add `above: 5`, or `below: 5`");
    if let (Some(above), Some(below)) = (above, below) {
        problems.require(
            below <= above,
            &format!("{path}.below"),
            "every value fails",
            "values from `below` to `above` pass: put them in order",
        );
    }
}

/// Accepts only a plain file name. The files that manifests name are in one directory, so that a manifest cannot name
/// the agent's keys.
fn check_file(name: Option<&str>, path: &str, problems: &mut Problems) {
    problems.require(
        name.is_none_or(is_file_name),
        path,
        format!("{:?} is not a file name", name.unwrap_or_default()),
        "the file name alone: agents read it from their `credentials_dir`",
    );
}

fn is_secure(url: &str) -> bool {
    let host = url.strip_prefix("http://").and_then(|rest| rest.split(['/', ':', '?']).next());
    host.is_none_or(is_loopback)
}

fn check_label(text: &str, path: &str, problems: &mut Problems) {
    problems.require(
        is_label(text),
        path,
        format!("{text:?} is empty, too long or has control characters"),
        "1 to 255 characters",
    );
}

fn is_label(text: &str) -> bool {
    !text.trim().is_empty() && text.len() <= 255 && !text.contains(char::is_control)
}

/// Lists keys for a message, with "or" before the last.
fn alternatives(keys: &[&str]) -> String {
    match keys {
        [] => String::new(),
        [only] => format!("`{only}`"),
        [first @ .., last] => format!("`{}` or `{last}`", first.join("`, `")),
    }
}
