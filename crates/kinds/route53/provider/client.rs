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
use mesh_provider_api::records::{is_same_name, normalize_name, token_name};
use mesh_providers::aws::error::{ErrorCodes, ReadError, call_failure, is_throttled};
use mesh_providers::aws::lists::Listing;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::dns::provider::zone::{
    MissingReferences, RecordChange, RecordListing, SERVICE_BINDING_TYPES, TxtSet, ZoneInfo,
};

mod convert;
pub(crate) mod health;
mod lists;
mod protections;

pub(crate) const ERROR_CODES: ErrorCodes = ErrorCodes {
    not_found: &["NoSuchHealthCheck", "NoSuchHostedZone"],
    transient: &["PriorRequestNotComplete"],
    is_stale: |code, message| code == "InvalidChangeBatch" && is_stale(message),
    ..ErrorCodes::NONE
};

/// Route 53's maximum page size.
const PAGE_SIZE: i32 = 300;
/// Route 53 allows 100 sets per name and type. The relevant types, and the sets listed between them, fit in this many
/// pages.
const PAGES_MAX: usize = 5;

/// Maximum length shown of an error body that the SDK could not parse.
const MESSAGE_MAX: usize = 1000;

/// Route 53 allows an account five requests per second. Reads use a token bucket that holds [`READ_BURST`] tokens and
/// gains one per this interval. So at most four reads fall into any second, which leaves room for a change.
const READ_INTERVAL: Duration = Duration::from_millis(350);
const READ_BURST: u32 = 2;

/// The pauses before each retry of a throttled read.
const THROTTLE_BACKOFFS: [Duration; 3] =
    [Duration::from_millis(300), Duration::from_millis(700), Duration::from_millis(1500)];

/// As CloudTrail shows it.
const SESSION_NAME: &str = "mesh-agent";

pub(crate) struct Route53Client {
    client: Client,
    /// When the token bucket was, or will be, empty.
    empty_at: Mutex<Instant>,
}

impl Route53Client {
    /// `config` must come from [`for_route53`].
    pub(crate) fn new(config: &SdkConfig) -> Self {
        let client = Client::new(config);
        let empty_at = Instant::now().checked_sub(READ_INTERVAL * READ_BURST).unwrap_or_else(Instant::now);
        Self { client, empty_at: Mutex::new(empty_at) }
    }

    /// Waits until a read may be sent. Later callers queue behind this one.
    async fn rate_limit(&self) {
        let mut empty_at = self.empty_at.lock().await;
        let now = Instant::now();
        let (next_empty_at, wait) = take_token(*empty_at, now);
        *empty_at = next_empty_at;
        tokio::time::sleep(wait).await;
    }

    /// Sends a read, and retries if it is throttled: the account's other programs share the five requests per second.
    async fn read<T, E, F>(&self, operation: &str, send: impl Fn() -> F) -> Result<T, ReadError>
    where
        F: Future<Output = Result<T, SdkError<E, HttpResponse>>>,
        E: ProvideErrorMetadata + Error + 'static,
    {
        for pause in THROTTLE_BACKOFFS {
            self.rate_limit().await;
            match send().await {
                Err(error) if is_throttled(&error) => tokio::time::sleep(pause).await,
                result => return result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, operation, &error)),
            }
        }
        self.rate_limit().await;
        send().await.map_err(|error| ReadError::from_sdk(&ERROR_CODES, operation, &error))
    }

    /// All record sets of `record` that can carry an answer, and its token.
    pub(crate) async fn list(&self, zone_id: &str, record: &str) -> Result<RecordListing, ReadError> {
        let token = token_name(record);
        let mut listing = RecordListing::default();
        let mut from = PageCursor { name: record.to_owned(), kind: None, identifier: None };
        for _ in 0..PAGES_MAX {
            let (sets, next) = self.page(zone_id, from).await?;
            for set in &sets {
                add_to_listing(&mut listing, set, record, &token);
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
                let at_token = PageCursor { name: token.clone(), kind: Some(RrType::Txt), identifier: None };
                let (sets, _) = self.page(zone_id, at_token).await?;
                for set in sets.iter().filter(|set| is_same_name(set.name(), &token)) {
                    add_to_listing(&mut listing, set, record, &token);
                }
            }
            return Ok(listing);
        }
        Err(ReadError::Unreadable(format!("{record} has more than {PAGES_MAX} pages of record sets")))
    }

    async fn page(
        &self,
        zone_id: &str,
        from: PageCursor,
    ) -> Result<(Vec<ResourceRecordSet>, Option<PageCursor>), ReadError> {
        let request = self
            .client
            .list_resource_record_sets()
            .hosted_zone_id(zone_id)
            .start_record_name(from.name)
            .set_start_record_type(from.kind)
            .set_start_record_identifier(from.identifier)
            .max_items(PAGE_SIZE);
        let output = self.read("route53:ListResourceRecordSets", || request.clone().send()).await?;
        let next = output.next_record_name.filter(|_| output.is_truncated).map(|name| PageCursor {
            name,
            kind: output.next_record_type,
            identifier: output.next_record_identifier,
        });
        Ok((output.resource_record_sets, next))
    }

    /// Applies `changes` atomically. The result's reference is the change id.
    pub(crate) async fn change(&self, zone_id: &str, changes: &[RecordChange<'_>], comment: &str) -> CallResult {
        let batch = match convert::batch(changes, comment) {
            Ok(batch) => batch,
            Err(error) => return CallResult::Rejected { reason: format!("cannot build the change batch: {error}") },
        };
        let result = self.client.change_resource_record_sets().hosted_zone_id(zone_id).change_batch(batch).send().await;
        let operation = "route53:ChangeResourceRecordSets";
        match result {
            Ok(output) => match output.change_info() {
                Some(info) => CallResult::Accepted { reference: info.id().to_owned() },
                None => CallResult::Unknown { reason: format!("{operation}: the response contains no change id") },
            },
            Err(error) => match invalid_batch(&error) {
                Some(details) => {
                    let reason = format!("{operation}: InvalidChangeBatch: {details}");
                    match is_stale(&reason) {
                        true => CallResult::NotApplied { reason },
                        false => CallResult::Rejected { reason },
                    }
                }
                None => call_failure(&ERROR_CODES, operation, &error),
            },
        }
    }

    /// Do all name servers of Route 53 have the change?
    pub(crate) async fn is_in_sync(&self, change_id: &str) -> Result<bool, ReadError> {
        let id = change_id.trim_start_matches("/change/");
        let output = self.read("route53:GetChange", || self.client.get_change().id(id).send()).await?;
        Ok(output.change_info().is_some_and(|info| *info.status() == ChangeStatus::Insync))
    }

    pub(crate) async fn zone(&self, zone_id: &str) -> Result<ZoneInfo, ReadError> {
        let output = self.read("route53:GetHostedZone", || self.client.get_hosted_zone().id(zone_id).send()).await?;
        let zone = output.hosted_zone();
        Ok(ZoneInfo {
            name: zone.map(|zone| normalize_name(zone.name())).unwrap_or_default(),
            is_private: zone.and_then(|zone| zone.config()).is_some_and(|config| config.private_zone()),
            name_servers: output
                .delegation_set()
                .map(|set| set.name_servers().iter().map(|server| normalize_name(server)).collect())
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
    pub(crate) async fn missing_references(
        &self,
        zone_id: &str,
        record: &str,
        sets: &[RecordSet],
    ) -> Result<MissingReferences, ReadError> {
        let mut missing = MissingReferences {
            protected: self.protected_records(zone_id, record).await,
            ..MissingReferences::default()
        };
        let checks: BTreeSet<&String> = sets.iter().filter_map(|set| set.health_check_id.as_ref()).collect();
        for check in checks {
            let send = || self.client.get_health_check().health_check_id(check).send();
            match self.read("route53:GetHealthCheck", send).await {
                Ok(_) => {}
                Err(ReadError::NotFound(_)) => drop(missing.health_checks.insert(check.clone())),
                Err(error) => return Err(error),
            }
        }
        for set in sets {
            let RecordData::Alias { zone_id: target_zone, dns_name, .. } = &set.data else { continue };
            if target_zone == zone_id && !self.list(zone_id, dns_name).await?.sets.iter().any(|it| it.kind == set.kind)
            {
                missing.alias_targets.insert(normalize_name(dns_name));
            }
        }
        Ok(missing)
    }

    /// Lists the record sets beside and below a name. Values are included only for sets of type TXT.
    pub(crate) async fn nearby_records(
        &self,
        zone_id: &str,
        record: &str,
        pages_max: usize,
    ) -> Result<Listing<NearbyRecord>, ReadError> {
        let parent = record.split_once('.').map_or(record, |(_, parent)| parent).to_owned();
        let is_below = |name: &str| normalize_name(name).ends_with(&format!(".{}", normalize_name(&parent)));
        let mut items = Vec::new();
        let mut from = PageCursor { name: parent.clone(), kind: None, identifier: None };
        for _ in 0..pages_max {
            let (sets, next) = self.page(zone_id, from).await?;
            items.extend(sets.iter().filter(|set| is_below(set.name())).map(|set| {
                NearbyRecord {
                    name: normalize_name(set.name()),
                    texts: (*set.r#type() == RrType::Txt)
                        .then(|| set.resource_records().iter().map(|value| value.value().to_owned()).collect()),
                }
            }));
            match next {
                Some(next) if is_below(&next.name) || is_same_name(&next.name, &parent) => from = next,
                Some(_) | None => return Ok(Listing { items, truncated: false }),
            }
        }
        Ok(Listing { items, truncated: true })
    }

    /// Names of the zone's own name servers; empty for a private zone.
    pub(crate) async fn name_servers(&self, zone_id: &str) -> Result<Vec<String>, ReadError> {
        let output = self.read("route53:GetHostedZone", || self.client.get_hosted_zone().id(zone_id).send()).await?;
        Ok(output.delegation_set().map(|set| set.name_servers().to_vec()).unwrap_or_default())
    }
}

/// A record set near another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NearbyRecord {
    pub name: String,
    pub texts: Option<Vec<String>>,
}

/// Takes one token from the bucket. Returns the new time at which the bucket is empty, and how long to wait.
fn take_token(empty_at: Instant, now: Instant) -> (Instant, Duration) {
    let full = now.checked_sub(READ_INTERVAL * READ_BURST).unwrap_or(empty_at);
    let next_empty_at = empty_at.max(full) + READ_INTERVAL;
    (next_empty_at, next_empty_at.saturating_duration_since(now))
}

/// Whether Route 53 refused a batch because the records changed after the batch was built.
fn is_stale(message: &str) -> bool {
    ["but it was not found", "do not match the current values", "but it already exists"]
        .iter()
        .any(|fragment| message.contains(fragment))
}

/// Why Route 53 refused a batch as a whole. It reports this in an `ErrorResponse` like its other errors, or in a
/// separate `InvalidChangeBatch`, which the SDK does not parse.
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

struct PageCursor {
    name: String,
    kind: Option<RrType>,
    identifier: Option<String>,
}

fn add_to_listing(listing: &mut RecordListing, set: &ResourceRecordSet, record: &str, token: &str) {
    if is_overriding_binding(set, record) {
        listing.bindings.insert((set.r#type().as_str().to_owned(), normalize_name(set.name())));
    }
    if is_same_name(set.name(), token) && *set.r#type() == RrType::Txt {
        listing.tokens.push(TxtSet {
            ttl_seconds: set.ttl().and_then(|ttl| u32::try_from(ttl).ok()).unwrap_or_default(),
            values: set.resource_records().iter().map(|value| value.value().to_owned()).collect(),
            is_simple: set.set_identifier().is_none(),
        });
    } else if is_same_name(set.name(), record) {
        match convert::record_set(set) {
            Some(Ok(converted)) => listing.sets.push(converted),
            Some(Err(reason)) => listing.unsupported.push(reason),
            None => drop(listing.other_types.insert(set.r#type().as_str().to_owned())),
        }
    }
}

/// Whether `set` is an HTTPS or SVCB record for `record` with a target or an address of its own. RFC 9460 puts those
/// for other ports and schemes below the name, at `_8443._https.NAME`.
fn is_overriding_binding(set: &ResourceRecordSet, record: &str) -> bool {
    if !SERVICE_BINDING_TYPES.contains(&set.r#type().as_str()) {
        return false;
    }
    let name = normalize_name(set.name());
    let base: Vec<&str> = name.split('.').skip_while(|label| label.starts_with('_')).collect();
    let has_own = |value: &str| {
        let mut fields = value.split_ascii_whitespace().skip(1);
        let is_other = fields.next().is_some_and(|target| target != "." && !is_same_name(target, record));
        is_other || fields.any(|field| field.starts_with("ipv4hint=") || field.starts_with("ipv6hint="))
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
    fn reads_are_limited_to_four_per_second_with_a_burst_of_two() {
        let start = Instant::now() + Duration::from_secs(60);
        let mut empty_at = start;
        let mut send_times = Vec::new();
        // Back-to-back reads, then reads after an idle period.
        for (offset, reads) in [(Duration::ZERO, 12), (Duration::from_secs(30), 12)] {
            let mut now = start + offset;
            for _ in 0..reads {
                let (next_empty_at, wait) = take_token(empty_at, now);
                (empty_at, now) = (next_empty_at, now + wait);
                send_times.push(now);
            }
        }
        for first in &send_times {
            let within =
                send_times.iter().filter(|at| **at >= *first && at.duration_since(*first) < Duration::from_secs(1));
            assert!(within.count() <= 4);
        }
        let after_idle = start + Duration::from_secs(30);
        assert_eq!(send_times.iter().filter(|at| **at == after_idle).count(), 2, "the purse holds two");
    }
}
