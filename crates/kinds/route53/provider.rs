//! The records of a public name, moved by one batch that carries a fencing token.
//!
//! `TXT _mesh.<name>` holds `generation.intent` of the last mutation. A batch deletes exactly what was observed, token
//! first; Route 53 refuses the whole batch if any of that no longer exists. So a delayed call changes nothing.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use aws_config::SdkConfig;
use mesh_core::diagnostics::{DiagnoseParams, Diagnostic};
use mesh_core::health::signal::DnsDrift;
use mesh_core::kinds::dns::DnsStep;
use mesh_core::manifest::{RecordSet, Routing, TrafficRecord};
use mesh_core::model::ids::{RegionId, Token};
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::plan::{Action, ResourceStep};
use mesh_provider_api::config::ProvidersConfig;
use mesh_providers::aws::error::ReadError;
use mesh_providers::clock::unix_now;
use mesh_providers::diagnostics::{DiagnosticContext, Discovery};
use mesh_providers::dns::Resolver;
use mesh_providers::kind::{ProviderContext, ResourceProvider, no_call};
use serde_json::json;

use crate::dns::provider::batch::{self, RecordDiff};
use crate::dns::provider::decide::{self, Decision};
use crate::dns::provider::zone::RecordListing;
use crate::dns::provider::{ObservedRecords, check, drift, may_adopt, targets};
use client::{Route53Client, for_route53};
use poller::{ChangePoller, PollAction};
use sync::SyncStatus;
use zones::ZoneCache;

pub(crate) mod client;
mod diagnose;
mod discover;
mod health;
mod health_routing;
mod owners;
mod poller;
mod sampling;
mod sync;
mod zones;

/// The action that checks a name before it is changed.
const PREFLIGHT_STEP: &str = "route53-check";

/// How long a failover waits to learn which other zones answer for a name.
const OTHER_ZONES_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of pages searched for the owner of a name that was changed back. A run may need the same five
/// requests per second.
const OWNER_PAGES_MAX: usize = 2;
/// Half of the time limit of a name's probe.
const OWNER_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Route53Provider {
    route53: Route53Client,
    /// If not empty, these name servers are queried instead of the zone's own.
    name_servers: Vec<SocketAddr>,
    resolver: Resolver,
    poller: ChangePoller,
    zones: ZoneCache,
    serves_health_checks: bool,
}

#[async_trait]
impl ResourceProvider for Route53Provider {
    type Resource = TrafficRecord;
    type Step = DnsStep;

    async fn new(ProviderContext { config, aws, resolver }: &ProviderContext) -> Self {
        Self::connect(config, &aws.config, resolver.clone()).await
    }

    async fn observe(
        &self,
        job: &Job,
        step: &Self::Step,
        accepted: Option<&str>,
    ) -> Result<ResourceObservation, ReadError> {
        Ok(match step {
            DnsStep::Route53Check { .. } => self.check(job).await,
            DnsStep::Route53Replace { .. } | DnsStep::Route53CreateToken { .. } => {
                self.observe_change(job, accepted).await?
            }
            DnsStep::Route53HealthCheck { url, passes, .. } => self.observe_health_check(url, *passes, accepted).await,
            DnsStep::Route53SetUp { .. } => match health::as_replace(job, unix_now()) {
                Ok(job) => self.observe_change(&job, accepted).await?,
                Err(observation) => observation,
            },
            DnsStep::HealthRoutingCheck { zone_id, record, sets } => {
                self.check_health_routing(job, zone_id, record, sets).await
            }
            DnsStep::HealthRoutingSwitch { record, sets, .. } => self.observe_health_routing(record, sets).await,
            DnsStep::DnsCheck { .. }
            | DnsStep::DnsReplace { .. }
            | DnsStep::DnsCreateToken { .. }
            | DnsStep::MeshDnsCheck { .. }
            | DnsStep::MeshDnsAnswer { .. } => {
                ResourceObservation::blocked(format!("{} is not a Route 53 action", job.action.name()))
            }
        })
    }

    async fn call(&self, job: &Job, step: &Self::Step, before: &str) -> CallResult {
        match step {
            DnsStep::Route53Replace { .. } | DnsStep::Route53CreateToken { .. } => self.change(job, before).await,
            DnsStep::Route53HealthCheck { url, .. } => self.create_health_check(job, url).await,
            DnsStep::Route53SetUp { .. } => match health::as_replace(job, unix_now()) {
                Ok(job) => self.change(&job, before).await,
                Err(_) => CallResult::Rejected { reason: "a health check of the record does not exist".to_owned() },
            },
            DnsStep::Route53Check { .. }
            | DnsStep::HealthRoutingCheck { .. }
            | DnsStep::HealthRoutingSwitch { .. }
            | DnsStep::DnsCheck { .. }
            | DnsStep::DnsReplace { .. }
            | DnsStep::DnsCreateToken { .. }
            | DnsStep::MeshDnsCheck { .. }
            | DnsStep::MeshDnsAnswer { .. } => no_call(job),
        }
    }

    async fn diagnose(&self, context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic> {
        diagnose::run(context, request).await
    }

    async fn discover(&self, discovery: &Discovery<'_>) {
        let zones = discover::zones(discovery.context, discovery.include_dns, discovery.service).await;
        discovery.inventory().zones = zones;
    }

    async fn drift(&self, traffic: &TrafficRecord, active: &RegionId) -> Result<Option<DnsDrift>, ReadError> {
        self.detect_drift(traffic, active).await
    }
}

impl Route53Provider {
    async fn connect(config: &ProvidersConfig, aws: &SdkConfig, resolver: Resolver) -> Self {
        Self {
            route53: Route53Client::new(&for_route53(aws, &config.region, &config.aws).await),
            name_servers: config.route53_nameservers.clone(),
            resolver,
            poller: ChangePoller::default(),
            zones: ZoneCache::default(),
            serves_health_checks: config.serves_health_checks,
        }
    }

    const fn route53(&self) -> &Route53Client {
        &self.route53
    }

    pub(crate) async fn check(&self, job: &Job) -> ResourceObservation {
        let Action::Resource(ResourceStep::Dns(DnsStep::Route53Check { zone_id, record, sets })) = &job.action else {
            return ResourceObservation::blocked(format!("{} is not a check of a DNS name", job.action.name()));
        };
        match self.inspect(zone_id, record, sets, OTHER_ZONES_TIMEOUT).await {
            Ok(state) => check::observe(job.token, record, sets, &state, job.retried_by_person),
            Err(error) => error.into(),
        }
    }

    /// The reads of the preflight check, which `doctor` makes, too.
    async fn inspect(
        &self,
        zone_id: &str,
        record: &str,
        sets: &[RecordSet],
        other_zones_timeout: Duration,
    ) -> Result<check::NameState, ReadError> {
        let read = async {
            let (zone, listing) = tokio::join!(self.route53.zone(zone_id), self.route53.list(zone_id, record));
            // An unresponsive control plane gets no further requests.
            let (zone, listing) = (zone?, listing?);
            let name = zones::ManagedName { zone_id, zone: &zone, record, listing: &listing };
            let deadline = tokio::time::Instant::now() + other_zones_timeout;
            let (missing, other_zones) = tokio::join!(
                self.route53.missing_references(zone_id, record, sets),
                self.zones.find_conflicts(&self.route53, &self.resolver, &name, deadline),
            );
            Ok::<_, ReadError>(check::NameState {
                zone_id: zone_id.to_owned(),
                zone,
                listing,
                missing: missing?,
                other_zones,
            })
        };
        let (state, load_balancers) = tokio::join!(read, targets::unconfirmed_load_balancers(&self.resolver, sets));
        let mut state = state?;
        state.missing.load_balancers = load_balancers;
        Ok(state)
    }

    pub(crate) async fn detect_drift(
        &self,
        traffic: &TrafficRecord,
        active: &RegionId,
    ) -> Result<Option<DnsDrift>, ReadError> {
        let listing = self.route53.list(&traffic.zone_id, &traffic.record).await?;
        let drift = match traffic.routing {
            Routing::Route53Records | Routing::Rfc2136 | Routing::MeshDns => {
                drift::detect_drift(traffic, active, &listing)
            }
            Routing::Route53Health => match health::setup_problem(traffic, &listing) {
                Some(reason) => Some(reason.into()),
                None => return self.answer_drift(traffic, active).await.map_err(ReadError::Unreadable),
            },
        };
        let Some(drift) = drift else { return Ok(None) };
        // The record has drifted whether or not the cause can be read.
        let neighbours = self.route53.nearby_records(&traffic.zone_id, &traffic.record, OWNER_PAGES_MAX);
        let neighbours = tokio::time::timeout(OWNER_LOOKUP_TIMEOUT, neighbours).await.ok().and_then(Result::ok);
        let owners = neighbours.map(|state| owners::owners(&traffic.record, &state.items)).unwrap_or_default();
        Ok(Some(drift::with_cause(drift, &owners)))
    }

    async fn observe_change(&self, job: &Job, accepted: Option<&str>) -> Result<ResourceObservation, ReadError> {
        let (zone_id, record) = match zone_and_record(job) {
            Ok(target) => target,
            Err(reason) => return Ok(ResourceObservation::blocked(reason)),
        };
        let listing = match accepted {
            Some(id) => self.list_once_in_sync(zone_id, record, job.token, id).await?,
            None => Some(self.route53.list(zone_id, record).await?),
        };
        let Some(listing) = listing else {
            return Ok(ResourceObservation::Pending {
                note: format!("{} is PENDING", accepted.unwrap_or("the change")),
            });
        };
        let decision = if let Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { sets, .. })) = &job.action {
            decide::replace(job.token, record, sets, &listing, may_adopt(job, PREFLIGHT_STEP))
        } else {
            decide::create_token(record, &listing)
        };
        let token = match decision {
            Decision::Immediate(observation) => return Ok(observation),
            Decision::AwaitSync { token } => token,
        };
        let sync_status = match accepted {
            // An INSYNC change id is proof only for that change, and that change wrote our token.
            Some(id) if token == job.token => SyncStatus::InSync { proof: format!("{id} INSYNC") },
            _ => self.sync_status(zone_id, record, token).await?,
        };
        Ok(match sync_status {
            SyncStatus::InSync { proof } => {
                let samples = self.sample_answers(zone_id, record, &listing.sets).await;
                let mut read_back = json!({ "token": token.to_string(), "sets": listing.sets, "in_sync": proof });
                if let Some((samples, read_back)) = samples.zip(read_back.as_object_mut()) {
                    read_back.insert("answered".to_owned(), json!(samples));
                }
                ResourceObservation::Satisfied { read_back: read_back.to_string() }
            }
            SyncStatus::Pending { note } => ResourceObservation::Pending { note },
            SyncStatus::Unknown { reason } => ResourceObservation::blocked(reason),
        })
    }

    /// Lists the records once the change is in sync. Route 53 limits requests, so it is polled slowly until its name
    /// servers return the token, and immediately when they do.
    async fn list_once_in_sync(
        &self,
        zone_id: &str,
        record: &str,
        token: Token,
        id: &str,
    ) -> Result<Option<RecordListing>, ReadError> {
        let is_visible = match self.poller.needs_dns_query(id) {
            true => self.is_token_visible(zone_id, record, token).await,
            false => None,
        };
        match self.poller.next_action(id, is_visible, Instant::now()) {
            PollAction::Wait => Ok(None),
            PollAction::Poll => match self.route53.is_in_sync(id).await? {
                true => self.route53.list(zone_id, record).await.map(Some),
                false => Ok(None),
            },
            PollAction::PollAndList => {
                let (in_sync, listing) = tokio::join!(self.route53.is_in_sync(id), self.route53.list(zone_id, record));
                Ok(if in_sync? { Some(listing?) } else { None })
            }
        }
    }

    async fn change(&self, job: &Job, before: &str) -> CallResult {
        let (zone_id, record) = match zone_and_record(job) {
            Ok(target) => target,
            Err(reason) => return CallResult::Rejected { reason },
        };
        let comment = format!("mesh {} {}", job.token, job.key);
        let Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { sets: desired, .. })) = &job.action else {
            return self.route53.change(zone_id, &batch::create_token(record, job.token), &comment).await;
        };
        if let Err(reason) = batch::ensure_not_empty(desired) {
            return CallResult::Rejected { reason };
        }
        let observed = serde_json::from_str::<ObservedRecords>(before).ok();
        let Some(ObservedRecords { token, sets }) =
            observed.filter(|state| state.token.is_some() || may_adopt(job, PREFLIGHT_STEP))
        else {
            return CallResult::Rejected { reason: "the call was given no observed token and record sets".to_owned() };
        };
        let difference = RecordDiff::between(&sets, desired);
        let changes = batch::replace(record, job.token, token.as_ref(), &difference);
        self.route53.change(zone_id, &changes, &comment).await
    }
}

fn zone_and_record(job: &Job) -> Result<(&str, &str), String> {
    let Action::Resource(ResourceStep::Dns(
        DnsStep::Route53Replace { zone_id, record, .. } | DnsStep::Route53CreateToken { zone_id, record },
    )) = &job.action
    else {
        return Err(format!("{} is not a Route 53 action", job.action.name()));
    };
    Ok((zone_id, record))
}
