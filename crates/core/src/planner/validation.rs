//! The rules of a manifest that need no position in a file. All problems are reported, not only the first.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::kinds::ResourceKind;
use crate::manifest::clients::{Clients, DrainPolicy};
use crate::manifest::problems::{check_regions, is_host};
use crate::manifest::{Channel, Manifest, Notification, Receiver, RegionRole, Resource, Verification, WriterMode};
use crate::model::ids::RegionId;
use crate::plan::clients::CLIENTS;

pub use crate::manifest::problems::{
    ITEMS_MAX, Problem, Problems, RECORD_SETS_MAX, REGIONS_MAX, SERVICE_NAME_MAX, SOURCE_BYTES_MAX, TEXT_MAX,
};

mod automatic;
mod custom;
mod fence;
mod infrastructure;
mod migration;
mod probe;
mod rollouts;
mod synchronous;

/// All problems, in the order of the manifest; none if it may be applied.
pub fn check(manifest: &Manifest) -> Vec<Problem> {
    let mut problems = Problems::default();
    check_service(manifest, &mut problems);
    automatic::check_drills(manifest, &mut problems);
    for (i, check) in manifest.checks.iter().enumerate() {
        probe::check_health_check(manifest, check, &format!("checks[{i}]"), &mut problems);
    }
    for (i, resource) in manifest.resources.iter().enumerate() {
        check_resource(manifest, resource, &format!("resources[{i}]"), &mut problems);
    }
    for (i, record) in manifest.traffic.iter().enumerate() {
        record.check(&manifest.context(), &format!("traffic[{i}]"), &mut problems);
    }
    for (i, spec) in manifest.rollouts.iter().enumerate() {
        rollouts::check_rollout(manifest, spec, &format!("rollouts[{i}]"), &mut problems);
    }
    for (i, verification) in manifest.verify.iter().enumerate() {
        check_verification(verification, &format!("verify[{i}]"), &mut problems);
    }
    for (i, notification) in manifest.notifications.iter().enumerate() {
        check_notification(manifest, notification, &format!("notifications[{i}]"), &mut problems);
    }
    check_policy(manifest, &mut problems);
    check_clients(manifest, &mut problems);
    fence::check_fence(manifest, &mut problems);
    synchronous::check_synchronous(manifest, &mut problems);
    automatic::check_automatic(manifest, &mut problems);
    automatic::check_safety(manifest, &mut problems);
    custom::check_custom(manifest, &mut problems);
    migration::check_migration(manifest, &mut problems);
    infrastructure::check_infrastructure(manifest, &mut problems);
    if problems.0.is_empty()
        && let Some(reason) = super::pools::size_error(manifest)
    {
        problems.add("resources", reason, "each PgBouncer adds four steps: name fewer, or split the service");
    }
    problems.0
}

fn check_service(manifest: &Manifest, problems: &mut Problems) {
    problems.require(
        manifest.service.as_str().len() <= SERVICE_NAME_MAX,
        "service",
        format!("the name has more than {SERVICE_NAME_MAX} characters"),
        "choose a shorter one: runs are named after it",
    );
    problems.require(manifest.description.len() <= TEXT_MAX, "description", "too long", "at most 1024 bytes");
    let primaries = manifest.regions.values().filter(|role| **role == RegionRole::Primary).count();
    problems.require(
        primaries == 1,
        "regions",
        format!("{primaries} regions are primary"),
        "exactly one region is `primary`, the one that serves now",
    );
    problems.require(
        (2..=REGIONS_MAX).contains(&manifest.regions.len()),
        "regions",
        format!("{} regions", manifest.regions.len()),
        format!("a service that can fail over has 2 to {REGIONS_MAX} regions"),
    );
    for (region, standby) in &manifest.standbys {
        let path = format!("standbys.{region}");
        let is_known = |region: &RegionId| manifest.regions.contains_key(region);
        problems.require(is_known(region), &path, "the service has no such region", "name it under `regions`, too");
        for other in standby.shares_fate_with.iter().filter(|other| *other == region || !is_known(other)) {
            problems.add(
                format!("{path}.shares-fate-with"),
                format!("{other} is not another region of the service"),
                "name regions of `regions` that may be lost together with this one",
            );
        }
    }
    problems.require(
        !manifest.depends_on.contains(&manifest.service),
        "depends-on",
        "the service depends on itself",
        "name the services that must have moved before it",
    );
    problems.require(
        manifest.depends_on.len() <= ITEMS_MAX,
        "depends-on",
        "too many",
        format!("at most {ITEMS_MAX} services"),
    );
    problems.require(!manifest.objectives.rto.is_zero(), "objectives.rto", "zero", "set the longest acceptable outage");
    problems.require(
        manifest.objectives.max_time_without_standby != Some(Duration::ZERO),
        "objectives.max-time-without-standby",
        "zero",
        "leave it out, or give a time like `4h`",
    );
    let databases = manifest.promoted().count();
    match manifest.writer {
        WriterMode::Single => problems.require(
            databases > 0 || manifest.fence.is_leased(),
            "writer",
            "a single-writer service needs a database or a fence: without them there is nothing to promote or to \
             unfence",
            "name its `rds`, `aurora` or `postgresql` under resources, or its `fence`, or set `writer: multi`",
        ),
        WriterMode::Multi => problems.require(
            databases == 0,
            "writer",
            "the resources have one primary and its replicas, but `writer` declares that all regions write",
            "set `writer: single`",
        ),
    }
    check_names(manifest, problems);
}

fn check_names(manifest: &Manifest, problems: &mut Problems) {
    let lists: [(&str, Vec<&str>); 7] = [
        ("checks", manifest.checks.iter().map(|item| item.name.as_str()).collect()),
        ("resources", manifest.resources.iter().map(|item| item.name.as_str()).collect()),
        ("traffic", manifest.traffic.iter().map(|item| item.name.as_str()).collect()),
        ("verify", manifest.verify.iter().map(|item| item.name.as_str()).collect()),
        ("notifications", manifest.notifications.iter().map(|item| item.name.as_str()).collect()),
        ("rollouts", manifest.rollouts.iter().map(|item| item.name.as_str()).collect()),
        ("steps", manifest.steps.iter().map(|item| item.name.as_str()).collect()),
    ];
    for (i, resource) in manifest.resources.iter().enumerate() {
        problems.require(
            manifest.checks.iter().all(|check| check.name != resource.name),
            &format!("resources[{i}].name"),
            format!("{:?} is also the name of a check", resource.name),
            "give each its own name: reports of agents are identified by it",
        );
    }
    for (list, names) in lists {
        problems.require(
            names.len() <= ITEMS_MAX,
            list,
            format!("{} entries", names.len()),
            format!("at most {ITEMS_MAX}"),
        );
        let mut seen = BTreeSet::new();
        for (i, name) in names.into_iter().enumerate() {
            let path = format!("{list}[{i}].name");
            // Steps are named after them.
            let is_valid = name.len() <= 32 && crate::model::ids::StepId::new(name).is_ok();
            problems.require(
                is_valid,
                &path,
                format!("{name:?} is not a valid name"),
                "1 to 32 of a-z, 0-9, '-', '.', '_'",
            );
            problems.require(
                seen.insert(name),
                &path,
                format!("{name:?} is listed twice in {list}"),
                "give each its own name",
            );
        }
    }
}

fn check_resource(manifest: &Manifest, resource: &Resource, path: &str, problems: &mut Problems) {
    resource.kind.check(&manifest.context(), &format!("{path}.{}", resource.kind.key()), problems);
}

fn check_verification(verification: &Verification, path: &str, problems: &mut Problems) {
    check_url(&verification.url.replace("{region}", "r"), &format!("{path}.url"), problems);
    check_status(verification.expect_status, &format!("{path}.expect-status"), problems);
    check_body(verification.body_contains.as_deref(), &format!("{path}.body-contains"), problems);
    problems.require(
        (1..=20).contains(&verification.consecutive),
        &format!("{path}.consecutive"),
        "out of range",
        "1 to 20 passes in a row",
    );
}

fn check_notification(manifest: &Manifest, notification: &Notification, path: &str, problems: &mut Problems) {
    if let Some(every) = notification.repeat {
        let at = format!("{path}.repeat");
        let is_valid = every >= REPEAT_MIN && every <= REPEAT_MAX;
        problems.require(is_valid, &at, "out of range", "1m to 24h");
        let escalates = notification.receiver().is_some_and(Receiver::supports_dedup_key);
        let hint = "remove it: PagerDuty and Opsgenie remind people by their own escalation policy";
        problems.require(!escalates, &at, "notifications to this receiver are not repeated", hint);
    }
    match &notification.channel {
        Channel::Sns(topics) => check_topics(manifest, topics, &format!("{path}.sns"), problems),
        Channel::Receiver(Receiver::Webhook { secret, .. }) => {
            check_secret(secret, &format!("{path}.webhook.secret-file"), problems);
        }
        Channel::Receiver(Receiver::Email { from, to, server }) => {
            let at = format!("{path}.email");
            check_secret(server, &format!("{at}.server-file"), problems);
            problems.require(
                is_address(from),
                &format!("{at}.from"),
                format!("{from:?} is not an address"),
                ADDRESS_HINT,
            );
            let has_recipients = !to.is_empty() && to.len() <= ITEMS_MAX;
            problems.require(
                has_recipients,
                &format!("{at}.to"),
                format!("{} addresses", to.len()),
                format!("1 to {ITEMS_MAX}"),
            );
            for (i, address) in to.iter().enumerate() {
                let at = format!("{at}.to[{i}]");
                problems.require(is_address(address), &at, format!("{address:?} is not an address"), ADDRESS_HINT);
            }
        }
    }
}

/// The shortest interval between reminders. People mute a receiver that gets them more often.
const REPEAT_MIN: Duration = Duration::from_secs(60);
const REPEAT_MAX: Duration = Duration::from_secs(24 * 3600);
const ADDRESS_HINT: &str = "like oncall@example.com, without a name";

/// A loose check that leaves the rest to mail servers. It rejects text that cannot be an address or could add a header.
fn is_address(text: &str) -> bool {
    let allowed = |c: char| c.is_ascii_graphic() && !"<>()[],;:\\\"".contains(c);
    let parts = text.split_once('@').filter(|(user, host)| !user.is_empty() && !host.is_empty() && !host.contains('@'));
    parts.is_some() && text.len() <= 254 && text.chars().all(allowed)
}

/// A secret must never appear here. A URL in this field was pasted by mistake.
fn check_secret(file: &str, path: &str, problems: &mut Problems) {
    let is_valid = !file.is_empty() && file.len() <= 128 && !file.starts_with('.') && !file.contains(['/', '\0', ':']);
    // It is not quoted: it may be the secret itself.
    let hint = "the name of a file in the agents' `credentials_dir`, which holds the URL or the key";
    problems.require(is_valid, path, "is not a file name", hint);
}

fn check_topics(manifest: &Manifest, topics: &BTreeMap<RegionId, String>, at: &str, problems: &mut Problems) {
    check_regions(&manifest.context(), topics.keys(), at, problems);
    for region in manifest.regions.keys().filter(|region| !topics.contains_key(region)) {
        problems.add(
            at,
            format!("no topic in {region}"),
            "a notification is sent from the target region, so each needs one",
        );
    }
    for (region, arn) in topics {
        let parts: Vec<&str> = arn.split(':').collect();
        let is_valid = matches!(parts.as_slice(), ["arn", partition, "sns", arn_region, account, name]
            if partition.starts_with("aws") && *arn_region == region.as_str() && !account.is_empty() && !name.is_empty());
        problems.require(
            is_valid && arn.len() <= 256,
            &format!("{at}.{region}"),
            format!("{arn:?} is not a topic in {region}"),
            format!("arn:aws:sns:{region}:ACCOUNT:NAME"),
        );
    }
}

fn check_policy(manifest: &Manifest, problems: &mut Problems) {
    let policy = &manifest.policy;
    for (key, value) in [
        ("fence-timeout", policy.fence_timeout),
        ("catch-up-timeout", policy.catch_up_timeout),
        ("promote-timeout", policy.promote_timeout),
        ("scale-timeout", policy.scale_timeout),
        ("gate-timeout", policy.gate_timeout),
        ("traffic-timeout", policy.traffic_timeout),
        ("verify-timeout", policy.verify_timeout),
        ("notification-timeout", policy.notification_timeout),
    ] {
        let is_valid = value >= Duration::from_secs(1) && value <= Duration::from_secs(6 * 3600);
        problems.require(is_valid, &format!("policy.{key}"), "out of range", "1s to 6h");
    }
    let is_valid_ttl = |ttl: Duration| ttl.subsec_nanos() == 0 && (1..=300).contains(&ttl.as_secs());
    problems.require(
        policy.ttl_before_move.is_none_or(is_valid_ttl),
        "policy.ttl-before-move",
        "out of range",
        "1s to 5m",
    );
}

fn check_clients(manifest: &Manifest, problems: &mut Problems) {
    let Clients { kinds, drain } = &manifest.clients;
    let distinct: BTreeSet<&String> = kinds.iter().collect();
    problems.require(distinct.len() == kinds.len(), "clients", "a kind is listed twice", "name each once");
    for (i, kind) in kinds.iter().enumerate() {
        problems.require(
            CLIENTS.iter().any(|client| client.name == kind),
            &format!("clients[{i}]"),
            format!("{kind:?} is not one of the measured kinds of client"),
            "docs/guides/clients.md lists them; leave others out",
        );
    }
    let Some(DrainPolicy { percent, timeout }) = drain else { return };
    problems.require((1..=100).contains(percent), "policy.drain-threshold", "out of range", "1% to 100%");
    let is_valid = (Duration::from_secs(60)..=Duration::from_secs(3600)).contains(timeout);
    problems.require(is_valid, "policy.drain-timeout", "out of range", "1m to 1h");
}

fn check_url(url: &str, path: &str, problems: &mut Problems) {
    let rest = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
    let is_valid = rest.is_some_and(|rest| !rest.is_empty() && !rest.starts_with(['/', ':', '?']))
        && url.len() <= TEXT_MAX
        && !url.contains(char::is_whitespace)
        && !url.contains('@');
    problems.require(
        is_valid,
        path,
        format!("{url:?} is not a URL"),
        "http:// or https://, a host, no user name, no spaces",
    );
}

fn check_status(status: u16, path: &str, problems: &mut Problems) {
    problems.require((100..=599).contains(&status), path, format!("{status} is not an HTTP status"), "100 to 599");
}

fn check_body(body: Option<&str>, path: &str, problems: &mut Problems) {
    problems.require(
        body.is_none_or(|text| !text.is_empty() && text.len() <= TEXT_MAX),
        path,
        "empty or too long",
        "leave it out to accept any body",
    );
}
