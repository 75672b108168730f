//! Route 53 hosted zones: the record sets of one name, its token, and batches of changes.

use std::collections::BTreeSet;
use std::error::Error;
use std::time::Duration;

use aws_config::sts::AssumeRoleProvider;
use aws_config::{Region, SdkConfig};
use aws_credential_types::provider::SharedCredentialsProvider;
use aws_sdk_route53::Client;
use aws_sdk_route53::operation::change_resource_record_sets::ChangeResourceRecordSetsError as ChangeError;
use aws_sdk_route53::types::{AcceleratedRecoveryStatus as Recovery, ChangeStatus, ResourceRecordSet, RrType};
use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use aws_smithy_runtime_api::client::result::SdkError;
use aws_smithy_types::error::metadata::ProvideErrorMetadata;
use mesh_core::manifest::{RecordData, RecordSet};
use mesh_core::model::aws::partition;
use mesh_core::model::ids::RegionId;
use mesh_core::plan::job::CallResult;
use mesh_provider_api::config::AwsConfig;
use mesh_provider_api::records::{is_same_name, normal_name, token_name};
use mesh_providers::aws::error::{Codes, ReadError, call_failure, is_throttled};
use mesh_providers::aws::lists::Listed;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::dns::provider::zone::{BY_SERVICE, Change, Listing, Missing, TxtSet, ZoneSeen};

mod convert;
pub(crate) mod health;
mod lists;
mod protections;

pub(crate) const CODES: Codes = Codes {
    not_found: &["NoSuchHealthCheck", "NoSuchHostedZone"],
    not_now: &["PriorRequestNotComplete"],
    is_stale: |code, message| code == "InvalidChangeBatch" && is_stale(message),
    ..Codes::NONE
};

/// Route 53's maximum page size.
const PAGE: i32 = 300;
/// Route 53 allows 100 sets per name and type. The relevant types, and the sets listed between them, fit in this many
/// pages.
const PAGES_MAX: usize = 5;

/// Maximum length shown of an error body that the SDK could not parse.
const MESSAGE_MAX: usize = 1000;

/// Route 53 allows an account five requests per second. Reads use a token bucket that holds [`LOOKS_SAVED`] tokens and
/// gains one per this interval. So at most four reads fall into any second, which leaves room for a change.
const LOOK_EVERY: Duration = Duration::from_millis(350);
const LOOKS_SAVED: u32 = 2;

/// The pauses before each retry of a throttled read.
const THROTTLED_PAUSES: [Duration; 3] =
    [Duration::from_millis(300), Duration::from_millis(700), Duration::from_millis(1500)];

/// As CloudTrail shows it.
const SESSION_NAME: &str = "mesh-agent";

pub(crate) struct Route53 {
    client: Client,
    /// When the token bucket was, or will be, empty.
    spent_until: Mutex<Instant>,
}

impl Route53 {
    /// `config` must come from [`for_route53`].
    pub(crate) fn new(config: &SdkConfig) -> Self {
        let client = Client::new(config);
        let empty_at = Instant::now().checked_sub(LOOK_EVERY * LOOKS_SAVED).unwrap_or_else(Instant::now);
        Self { client, spent_until: Mutex::new(empty_at) }
    }

    /// Waits until a read may be sent. Later callers queue behind this one.
    async fn pace(&self) {
        let mut spent_until = self.spent_until.lock().await;
        let now = Instant::now();
        let (paid, wait) = pay(*spent_until, now);
        *spent_until = paid;
        tokio::time::sleep(wait).await;
    }

    /// Sends a read, and retries if it is throttled: the account's other programs share the five requests per second.
    async fn read<T, E, F>(&self, operation: &str, send: impl Fn() -> F) -> Result<T, ReadError>
    where
        F: Future<Output = Result<T, SdkError<E, HttpResponse>>>,
        E: ProvideErrorMetadata + Error + 'static,
    {
        for pause in THROTTLED_PAUSES {
            self.pace().await;
            match send().await {
                Err(error) if is_throttled(&error) => tokio::time::sleep(pause).await,
                answer => return answer.map_err(|error| ReadError::of(&CODES, operation, &error)),
            }
        }
        self.pace().await;
        send().await.map_err(|error| ReadError::of(&CODES, operation, &error))
    }

    /// All record sets of `record` that can carry an answer, and its token.
    pub(crate) async fn list(&self, zone_id: &str, record: &str) -> Result<Listing, ReadError> {
        let token = token_name(record);
        let mut listing = Listing::default();
        let mut from = Start { name: record.to_owned(), kind: None, identifier: None };
        for _ in 0..PAGES_MAX {
            let (sets, next) = self.page(zone_id, from).await?;
            for set in &sets {
                take(&mut listing, set, record, &token);
            }
            let Some(next) = next else {
                return Ok(listing);
            };
            // Sets of one name are listed together, so a page that begins with another name has no more sets of ours.
            if is_same_name(&next.name, record) {
                from = next;
                continue;
            }
            if listing.tokens.is_empty() {
                let at_token = Start { name: token.clone(), kind: Some(RrType::Txt), identifier: None };
                let (sets, _) = self.page(zone_id, at_token).await?;
                for set in sets.iter().filter(|set| is_same_name(set.name(), &token)) {
                    take(&mut listing, set, record, &token);
                }
            }
            return Ok(listing);
        }
        Err(ReadError::Unreadable(format!("{record} has more record sets than {PAGES_MAX} pages hold")))
    }

    async fn page(&self, zone_id: &str, from: Start) -> Result<(Vec<ResourceRecordSet>, Option<Start>), ReadError> {
        let request = self
            .client
            .list_resource_record_sets()
            .hosted_zone_id(zone_id)
            .start_record_name(from.name)
            .set_start_record_type(from.kind)
            .set_start_record_identifier(from.identifier)
            .max_items(PAGE);
        let output = self.read("route53:ListResourceRecordSets", || request.clone().send()).await?;
        let next = output.next_record_name.filter(|_| output.is_truncated).map(|name| Start {
            name,
            kind: output.next_record_type,
            identifier: output.next_record_identifier,
        });
        Ok((output.resource_record_sets, next))
    }

    /// Applies `changes` atomically. The result's reference is the change id.
    pub(crate) async fn change(&self, zone_id: &str, changes: &[Change<'_>], comment: &str) -> CallResult {
        let batch = match convert::batch(changes, comment) {
            Ok(batch) => batch,
            Err(error) => return CallResult::Rejected { reason: format!("the batch cannot be written: {error}") },
        };
        let sent = self.client.change_resource_record_sets().hosted_zone_id(zone_id).change_batch(batch).send().await;
        let operation = "route53:ChangeResourceRecordSets";
        match sent {
            Ok(output) => match output.change_info() {
                Some(info) => CallResult::Accepted { reference: info.id().to_owned() },
                None => CallResult::Unknown { reason: format!("{operation}: the answer names no change") },
            },
            Err(error) => match invalid_batch(&error) {
                Some(why) => {
                    let reason = format!("{operation}: InvalidChangeBatch: {why}");
                    match is_stale(&reason) {
                        true => CallResult::NotApplied { reason },
                        false => CallResult::Rejected { reason },
                    }
                }
                None => call_failure(&CODES, operation, &error),
            },
        }
    }

    /// Do all name servers of Route 53 have the change?
    pub(crate) async fn is_in_sync(&self, change_id: &str) -> Result<bool, ReadError> {
        let id = change_id.trim_start_matches("/change/");
        let output = self.read("route53:GetChange", || self.client.get_change().id(id).send()).await?;
        Ok(output.change_info().is_some_and(|info| *info.status() == ChangeStatus::Insync))
    }

    pub(crate) async fn zone(&self, zone_id: &str) -> Result<ZoneSeen, ReadError> {
        let output = self.read("route53:GetHostedZone", || self.client.get_hosted_zone().id(zone_id).send()).await?;
        let zone = output.hosted_zone();
        Ok(ZoneSeen {
            name: zone.map(|zone| normal_name(zone.name())).unwrap_or_default(),
            is_private: zone.and_then(|zone| zone.config()).is_some_and(|config| config.private_zone()),
            name_servers: output
                .delegation_set()
                .map(|set| set.name_servers().iter().map(|server| normal_name(server)).collect())
                .unwrap_or_default(),
            vpc_regions: output
                .vpcs()
                .iter()
                .filter_map(|vpc| vpc.vpc_region())
                .map(|region| region.as_str().to_owned())
                .collect(),
            owner: zone.and_then(|zone| zone.linked_service()?.service_principal()).map(str::to_owned),
            is_locked: matches!(
                zone.and_then(|zone| zone.features()?.accelerated_recovery_status()),
                Some(Recovery::EnablingHostedZoneLocked | Recovery::DisablingHostedZoneLocked)
            ),
        })
    }

    /// Finds what these sets of `record` refer to that does not exist, and which records of the name are protected.
    pub(crate) async fn missing(&self, zone_id: &str, record: &str, sets: &[RecordSet]) -> Result<Missing, ReadError> {
        let mut missing = Missing { protected: self.protected(zone_id, record).await, ..Missing::default() };
        let checks: BTreeSet<&String> = sets.iter().filter_map(|set| set.health_check_id.as_ref()).collect();
        for check in checks {
            let ask = || self.client.get_health_check().health_check_id(check).send();
            match self.read("route53:GetHealthCheck", ask).await {
                Ok(_) => {}
                Err(ReadError::NotFound(_)) => drop(missing.health_checks.insert(check.clone())),
                Err(error) => return Err(error),
            }
        }
        for set in sets {
            let RecordData::Alias { zone_id: target_zone, dns_name, .. } = &set.data else { continue };
            if target_zone == zone_id && !self.list(zone_id, dns_name).await?.sets.iter().any(|it| it.kind == set.kind)
            {
                missing.alias_targets.insert(normal_name(dns_name));
            }
        }
        Ok(missing)
    }

    /// Lists the record sets beside and below a name. Values are included only for sets of type TXT.
    pub(crate) async fn neighbours(
        &self,
        zone_id: &str,
        record: &str,
        pages_max: usize,
    ) -> Result<Listed<Neighbour>, ReadError> {
        let parent = record.split_once('.').map_or(record, |(_, parent)| parent).to_owned();
        let is_below = |name: &str| normal_name(name).ends_with(&format!(".{}", normal_name(&parent)));
        let mut found = Vec::new();
        let mut from = Start { name: parent.clone(), kind: None, identifier: None };
        for _ in 0..pages_max {
            let (sets, next) = self.page(zone_id, from).await?;
            found.extend(sets.iter().filter(|set| is_below(set.name())).map(|set| {
                Neighbour {
                    name: normal_name(set.name()),
                    texts: (*set.r#type() == RrType::Txt)
                        .then(|| set.resource_records().iter().map(|value| value.value().to_owned()).collect()),
                }
            }));
            match next {
                Some(next) if is_below(&next.name) || is_same_name(&next.name, &parent) => from = next,
                Some(_) | None => return Ok(Listed { items: found, more: false }),
            }
        }
        Ok(Listed { items: found, more: true })
    }

    /// Names of the zone's own name servers; empty for a private zone.
    pub(crate) async fn name_servers(&self, zone_id: &str) -> Result<Vec<String>, ReadError> {
        let output = self.read("route53:GetHostedZone", || self.client.get_hosted_zone().id(zone_id).send()).await?;
        Ok(output.delegation_set().map(|set| set.name_servers().to_vec()).unwrap_or_default())
    }
}

/// A record set near another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Neighbour {
    pub name: String,
    pub texts: Option<Vec<String>>,
}

/// Takes one token from the bucket. Returns the new time at which the bucket is empty, and how long to wait.
fn pay(spent_until: Instant, now: Instant) -> (Instant, Duration) {
    let full = now.checked_sub(LOOK_EVERY * LOOKS_SAVED).unwrap_or(spent_until);
    let paid = spent_until.max(full) + LOOK_EVERY;
    (paid, paid.saturating_duration_since(now))
}

/// Whether Route 53 refused a batch because the records changed after the batch was built.
fn is_stale(message: &str) -> bool {
    ["but it was not found", "do not match the current values", "but it already exists"]
        .iter()
        .any(|words| message.contains(words))
}

/// Why Route 53 refused a batch as a whole. It says so in an `ErrorResponse` like its other errors, or in an
/// `InvalidChangeBatch` of its own, which the SDK does not read.
fn invalid_batch(error: &SdkError<ChangeError, HttpResponse>) -> Option<String> {
    if let Some(ChangeError::InvalidChangeBatch(invalid)) = error.as_service_error() {
        let mut messages = invalid.messages().to_vec();
        messages.extend(invalid.message().map(str::to_owned));
        return Some(messages.join("; "));
    }
    let response = error.raw_response().filter(|response| response.status().is_client_error())?;
    let body = std::str::from_utf8(response.body().bytes()?).ok()?;
    let inner = body.split_once("<InvalidChangeBatch")?.1.split_once('>')?.1;
    Some(inner.chars().take(MESSAGE_MAX).collect())
}

struct Start {
    name: String,
    kind: Option<RrType>,
    identifier: Option<String>,
}

fn take(listing: &mut Listing, set: &ResourceRecordSet, record: &str, token: &str) {
    if leads_elsewhere(set, record) {
        listing.bindings.insert((set.r#type().as_str().to_owned(), normal_name(set.name())));
    }
    if is_same_name(set.name(), token) && *set.r#type() == RrType::Txt {
        listing.tokens.push(TxtSet {
            ttl_seconds: set.ttl().and_then(|ttl| u32::try_from(ttl).ok()).unwrap_or_default(),
            values: set.resource_records().iter().map(|value| value.value().to_owned()).collect(),
            is_simple: set.set_identifier().is_none(),
        });
    } else if is_same_name(set.name(), record) {
        match convert::record_set(set) {
            Some(Ok(known)) => listing.sets.push(known),
            Some(Err(why)) => listing.foreign.push(why),
            None => drop(listing.others.insert(set.r#type().as_str().to_owned())),
        }
    }
}

/// Whether `set` is an HTTPS or SVCB record for `record` with a target or an address of its own. RFC 9460 puts those
/// for other ports and schemes below the name, at `_8443._https.NAME`.
fn leads_elsewhere(set: &ResourceRecordSet, record: &str) -> bool {
    if !BY_SERVICE.contains(&set.r#type().as_str()) {
        return false;
    }
    let name = normal_name(set.name());
    let base: Vec<&str> = name.split('.').skip_while(|label| label.starts_with('_')).collect();
    let has_own = |value: &str| {
        let mut words = value.split_ascii_whitespace().skip(1);
        let is_other = words.next().is_some_and(|target| target != "." && !is_same_name(target, record));
        is_other || words.any(|word| word.starts_with("ipv4hint=") || word.starts_with("ipv6hint="))
    };
    is_same_name(&base.join("."), record)
        && (set.alias_target().is_some() || set.resource_records().iter().any(|value| has_own(value.value())))
}

/// Route 53 has one endpoint for each partition, and requests to it are signed for one region. The zones may be another
/// account's: then its role is assumed, for these calls only.
pub async fn for_route53(config: &SdkConfig, region: &RegionId, aws: &AwsConfig) -> SdkConfig {
    let signed_for = Region::from_static(partition::of_region(region.as_str()).global_region);
    let builder = config.to_builder().region(signed_for);
    let Some(role) = &aws.route53_role_arn else { return builder.build() };
    let provider = AssumeRoleProvider::builder(role).session_name(SESSION_NAME).configure(config).build().await;
    builder.credentials_provider(SharedCredentialsProvider::new(provider)).build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn never_more_than_four_looks_fall_into_a_second_and_two_may_follow_at_once() {
        let start = Instant::now() + Duration::from_secs(60);
        let mut spent_until = start;
        let mut sent = Vec::new();
        // Asked for without end; then after a rest.
        for (asked_at, looks) in [(Duration::ZERO, 12), (Duration::from_secs(30), 12)] {
            let mut now = start + asked_at;
            for _ in 0..looks {
                let (paid, wait) = pay(spent_until, now);
                (spent_until, now) = (paid, now + wait);
                sent.push(now);
            }
        }
        for first in &sent {
            let within = sent.iter().filter(|at| **at >= *first && at.duration_since(*first) < Duration::from_secs(1));
            assert!(within.count() <= 4);
        }
        let rested = start + Duration::from_secs(30);
        assert_eq!(sent.iter().filter(|at| **at == rested).count(), 2, "the purse holds two");
    }
}
