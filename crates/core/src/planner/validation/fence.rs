//! Rules of the `fence` list and of the leases' terms.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::{ITEMS_MAX, Problems};
use crate::kinds::ResourceKind;
use crate::kinds::api_gateway::ApiGateway;
use crate::lease::{DRIFT_PERCENT, LEASE_MAX};
use crate::manifest::problems::FENCE_NAME_MAX;
use crate::manifest::{Fence, Fencing, Manifest, WriterMode};
use crate::model::ids::StepId;

/// A shorter lease would end at every lost packet; a longer one would delay the successor of a dead region.
const LENGTH: RangeInclusive<Duration> = Duration::from_secs(2)..=LEASE_MAX;
const MARGIN: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(30);
/// A check interval, the killing of sessions and the longest request, together.
const REACTION: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(600);

pub(super) fn check_fence(manifest: &Manifest, problems: &mut Problems) {
    let fencing = &manifest.fence;
    if fencing.fences.is_empty() {
        problems.require(
            *fencing == Fencing::default(),
            "lease",
            "`lease` has no effect without a `fence`",
            "add a fence that takes effect when a lease expires, `lease-endpoint` or `watchdog`, or remove \
             `lease`",
        );
        return;
    }
    problems.require(
        manifest.writer == WriterMode::Single,
        "fence",
        "a service that is written in every region needs no fence",
        "set `writer: single`, or omit `fence`",
    );
    problems.require(fencing.fences.len() <= ITEMS_MAX, "fence", "too many", format!("at most {ITEMS_MAX}"));
    check_range(problems, "lease.length", fencing.length, &LENGTH);
    check_range(problems, "lease.margin", fencing.margin, &MARGIN);
    for (i, fence) in fencing.fences.iter().enumerate() {
        let path = format!("fence[{i}]");
        problems.require(
            !fencing.fences.iter().take(i).any(|earlier| earlier == fence),
            &path,
            "it is listed twice",
            "name each fence once",
        );
        match fence {
            Fence::LeaseEndpoint { reaction } => {
                check_range(problems, &format!("{path}.lease-endpoint.reaction"), *reaction, &REACTION);
            }
            Fence::Watchdog { reaction } => {
                check_range(problems, &format!("{path}.watchdog.reaction"), *reaction, &REACTION)
            }
            Fence::PostgresqlReadOnly => problems.require(
                manifest.databases().any(|database| database.database_fence),
                &format!("{path}.database"),
                "no `postgresql` resource could be made read-only",
                "name the server under resources",
            ),
            Fence::Hook { name } => problems.require(
                StepId::new(name.as_str()).is_ok() && name.len() <= FENCE_NAME_MAX,
                &format!("{path}.hook"),
                format!("{name:?} is not a valid hook name"),
                format!("a-z, 0-9, '-', '.' and '_', at most {FENCE_NAME_MAX}: as the agents' configuration has it"),
            ),
            Fence::ApiGatewayThrottle { name, stages } => {
                check_throttle(manifest, ApiGateway { name, stages }, &path, problems)
            }
            Fence::Unfenced => {}
        }
    }
}

fn check_range(problems: &mut Problems, path: &str, value: Duration, bounds: &RangeInclusive<Duration>) {
    let (min, max) = (bounds.start(), bounds.end());
    problems.require(
        bounds.contains(&value),
        path,
        format!("{value:?} is out of bounds"),
        format!("from {min:?} to {max:?}; a lease is waited out for its length, {DRIFT_PERCENT} % and the margin"),
    );
}

fn check_throttle(manifest: &Manifest, throttle: ApiGateway<'_>, path: &str, problems: &mut Problems) {
    let name = throttle.name;
    let path = format!("{path}.api-gateway-throttle");
    let databases = manifest.promoted().count();
    problems.require(
        databases > 0 || manifest.fence.is_leased(),
        &path,
        "a throttle is not enough: API Gateway applies it on a best-effort basis, and requests may still get through",
        "add a fence that stops all writes in the region: `lease-endpoint`, `watchdog` or `hook`, or a database",
    );
    let is_duplicate = manifest.fence.throttled().filter(|(other, _)| *other == name).count() > 1;
    problems.require(
        !is_duplicate,
        &format!("{path}.name"),
        format!("{name:?} is the name of another throttle"),
        "choose another",
    );
    throttle.check(&manifest.context(), &path, problems);
}
