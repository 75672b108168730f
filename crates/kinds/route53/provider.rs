//! The records of a public name, moved by one batch that carries a fencing token.
//!
//! `TXT _mesh.<name>` holds `generation.intent` of the last mutation. A batch deletes exactly what was observed, token
//! first; Route 53 refuses the whole batch if any of that no longer exists. So a delayed call changes nothing.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use aws_config::SdkConfig;
use mesh_core::diagnostics::{Examination, Finding};
use mesh_core::health::signal::NameDrift;
use mesh_core::kinds::dns::DnsStep;
use mesh_core::manifest::{RecordSet, Steer, TrafficRecord};
use mesh_core::model::ids::{RegionId, Token};
use mesh_core::plan::job::{CallResult, Job, Observation};
use mesh_core::plan::{Action, ResourceStep};
use mesh_provider_api::config::ProvidersConfig;
use mesh_providers::aws::error::ReadError;
use mesh_providers::clock::unix_now;
use mesh_providers::dns::Resolver;
use mesh_providers::kind::{Context, Kind, no_call};
use mesh_providers::survey::{Discovery, Scene};
use serde_json::json;

use crate::dns::provider::batch::{self, Difference};
use crate::dns::provider::decide::{self, Decision};
use crate::dns::provider::zone::Listing;
use crate::dns::provider::{Before, adopts, astray, check, targets};
use client::{Route53, for_route53};
use sync::InSync;
use watch::{Turn, Watches};
use zones::Zones;

pub(crate) mod client;
mod diagnose;
mod discover;
mod drawn;
mod health;
mod owners;
mod steer;
mod sync;
mod watch;
mod zones;

/// The action that checks a name before it is changed.
const LOOK: &str = "route53-check";

/// How long a failover waits to learn which other zones answer for a name.
const OTHER_ZONES_WITHIN: Duration = Duration::from_secs(3);
/// Maximum number of pages searched for the owner of a name that was changed back. A run may need the same five
/// requests per second.
const OWNER_PAGES_MAX: usize = 2;
/// Half of the time limit of a name's probe.
const OWNER_WITHIN: Duration = Duration::from_secs(5);

pub(crate) struct Records {
    route53: Route53,
    /// If not empty, these name servers are queried instead of the zone's own.
    name_servers: Vec<SocketAddr>,
    resolver: Resolver,
    watches: Watches,
    zones: Zones,
    answers_checks: bool,
}

#[async_trait]
impl Kind for Records {
    type Resource = TrafficRecord;
    type Step = DnsStep;

    async fn new(Context { config, aws, resolver }: &Context) -> Self {
        Self::connect(config, &aws.config, resolver.clone()).await
    }

    async fn observe(&self, job: &Job, step: &Self::Step, accepted: Option<&str>) -> Result<Observation, ReadError> {
        Ok(match step {
            DnsStep::Route53Check { .. } => self.check(job).await,
            DnsStep::Route53Replace { .. } | DnsStep::Route53CreateToken { .. } => self.look(job, accepted).await?,
            DnsStep::Route53HealthCheck { url, passes, .. } => self.observe_health_check(url, *passes, accepted).await,
            DnsStep::Route53SetUp { .. } => match health::as_replace(job, unix_now()) {
                Ok(job) => self.look(&job, accepted).await?,
                Err(observation) => observation,
            },
            DnsStep::SteerCheck { zone_id, record, sets } => self.look_at_steered(zone_id, record, sets).await,
            DnsStep::SteerMove { record, sets, .. } => self.observe_steered(record, sets).await,
            DnsStep::DnsCheck { .. }
            | DnsStep::DnsReplace { .. }
            | DnsStep::DnsCreateToken { .. }
            | DnsStep::MeshDnsCheck { .. }
            | DnsStep::MeshDnsAnswer { .. } => {
                Observation::blocked(format!("{} is not a Route 53 action", job.action.name()))
            }
        })
    }

    async fn call(&self, job: &Job, step: &Self::Step, before: &str) -> CallResult {
        match step {
            DnsStep::Route53Replace { .. } | DnsStep::Route53CreateToken { .. } => self.change(job, before).await,
            DnsStep::Route53HealthCheck { url, .. } => self.create_health_check(job, url).await,
            DnsStep::Route53SetUp { .. } => match health::as_replace(job, unix_now()) {
                Ok(job) => self.change(&job, before).await,
                Err(_) => CallResult::Rejected { reason: "a health check of the name is not there".to_owned() },
            },
            DnsStep::Route53Check { .. }
            | DnsStep::SteerCheck { .. }
            | DnsStep::SteerMove { .. }
            | DnsStep::DnsCheck { .. }
            | DnsStep::DnsReplace { .. }
            | DnsStep::DnsCreateToken { .. }
            | DnsStep::MeshDnsCheck { .. }
            | DnsStep::MeshDnsAnswer { .. } => no_call(job),
        }
    }

    async fn diagnose(&self, scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
        diagnose::look(scene, examination).await
    }

    async fn discover(&self, discovery: &Discovery<'_>) {
        let zones = discover::zones(discovery.scene, discovery.names, discovery.service).await;
        discovery.inventory().zones = zones;
    }

    async fn drift(&self, traffic: &TrafficRecord, active: &RegionId) -> Result<Option<NameDrift>, ReadError> {
        self.astray(traffic, active).await
    }
}

impl Records {
    async fn connect(config: &ProvidersConfig, aws: &SdkConfig, resolver: Resolver) -> Self {
        Self {
            route53: Route53::new(&for_route53(aws, &config.region, &config.aws).await),
            name_servers: config.route53_nameservers.clone(),
            resolver,
            watches: Watches::default(),
            zones: Zones::default(),
            answers_checks: config.answers_checks,
        }
    }

    const fn route53(&self) -> &Route53 {
        &self.route53
    }

    pub(crate) async fn check(&self, job: &Job) -> Observation {
        let Action::Resource(ResourceStep::Dns(DnsStep::Route53Check { zone_id, record, sets })) = &job.action else {
            return Observation::blocked(format!("{} is not a check of a name", job.action.name()));
        };
        match self.inspect(zone_id, record, sets, OTHER_ZONES_WITHIN).await {
            Ok(seen) => check::observe(job.token, record, sets, &seen, job.retried_by_person),
            Err(error) => error.into(),
        }
    }

    /// The reads of the preflight check, which `doctor` makes, too.
    async fn inspect(
        &self,
        zone_id: &str,
        record: &str,
        sets: &[RecordSet],
        other_zones_within: Duration,
    ) -> Result<check::Seen, ReadError> {
        let read = async {
            let (zone, listing) = tokio::join!(self.route53.zone(zone_id), self.route53.list(zone_id, record));
            // A control plane that does not answer is not asked again.
            let (zone, listing) = (zone?, listing?);
            let name = zones::Name { zone_id, zone: &zone, record, listing: &listing };
            let deadline = tokio::time::Instant::now() + other_zones_within;
            let (missing, other_zones) = tokio::join!(
                self.route53.missing(zone_id, record, sets),
                self.zones.look(&self.route53, &self.resolver, &name, deadline),
            );
            Ok::<_, ReadError>(check::Seen {
                zone_id: zone_id.to_owned(),
                zone,
                listing,
                missing: missing?,
                other_zones,
            })
        };
        let (seen, load_balancers) = tokio::join!(read, targets::doubtful(&self.resolver, sets));
        let mut seen = seen?;
        seen.missing.load_balancers = load_balancers;
        Ok(seen)
    }

    pub(crate) async fn astray(
        &self,
        traffic: &TrafficRecord,
        active: &RegionId,
    ) -> Result<Option<NameDrift>, ReadError> {
        let listing = self.route53.list(&traffic.zone_id, &traffic.record).await?;
        let found = match traffic.steer {
            Steer::Route53Records | Steer::Rfc2136 | Steer::MeshDns => astray::astray(traffic, active, &listing),
            Steer::Route53Health => match health::not_set_up(traffic, &listing) {
                Some(reason) => Some(reason.into()),
                None => return self.answer_drift(traffic, active).await.map_err(ReadError::Unreadable),
            },
        };
        let Some(found) = found else { return Ok(None) };
        // The name is wrong whether or not the cause can be read.
        let neighbours = self.route53.neighbours(&traffic.zone_id, &traffic.record, OWNER_PAGES_MAX);
        let neighbours = tokio::time::timeout(OWNER_WITHIN, neighbours).await.ok().and_then(Result::ok);
        let owners = neighbours.map(|seen| owners::owners(&traffic.record, &seen.items)).unwrap_or_default();
        Ok(Some(astray::with_cause(found, &owners)))
    }

    async fn look(&self, job: &Job, accepted: Option<&str>) -> Result<Observation, ReadError> {
        let (zone_id, record) = match place(job) {
            Ok(place) => place,
            Err(reason) => return Ok(Observation::blocked(reason)),
        };
        let listing = match accepted {
            Some(id) => self.list_once_in_sync(zone_id, record, job.token, id).await?,
            None => Some(self.route53.list(zone_id, record).await?),
        };
        let Some(listing) = listing else {
            return Ok(Observation::Pending { note: format!("{} is PENDING", accepted.unwrap_or("the change")) });
        };
        let decision = if let Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { sets, .. })) = &job.action {
            decide::replace(job.token, record, sets, &listing, adopts(job, LOOK))
        } else {
            decide::create_token(record, &listing)
        };
        let token = match decision {
            Decision::Now(observation) => return Ok(observation),
            Decision::OnceInSync { token } => token,
        };
        let shown = match accepted {
            // An INSYNC change id is proof only for that change, and that change wrote our token.
            Some(id) if token == job.token => InSync::Yes { proof: format!("{id} INSYNC") },
            _ => self.shown_by_all(zone_id, record, token).await?,
        };
        Ok(match shown {
            InSync::Yes { proof } => {
                let drawn = self.drawn(zone_id, record, &listing.sets).await;
                let mut read_back = json!({ "token": token.to_string(), "sets": listing.sets, "in_sync": proof });
                if let Some((drawn, read_back)) = drawn.zip(read_back.as_object_mut()) {
                    read_back.insert("answered".to_owned(), json!(drawn));
                }
                Observation::Satisfied { read_back: read_back.to_string() }
            }
            InSync::NotYet { note } => Observation::Pending { note },
            InSync::CannotKnow { reason } => Observation::blocked(reason),
        })
    }

    /// Lists the records once the change is in sync. Route 53 limits requests, so it is polled slowly until its name
    /// servers show the token, and asked at once when they do.
    async fn list_once_in_sync(
        &self,
        zone_id: &str,
        record: &str,
        token: Token,
        id: &str,
    ) -> Result<Option<Listing>, ReadError> {
        let shown = match self.watches.wants_a_sight(id) {
            true => self.shown_by_one(zone_id, record, token).await,
            false => None,
        };
        match self.watches.turn(id, shown, Instant::now()) {
            Turn::Wait => Ok(None),
            Turn::Ask => match self.route53.is_in_sync(id).await? {
                true => self.route53.list(zone_id, record).await.map(Some),
                false => Ok(None),
            },
            Turn::AskAndList => {
                let (in_sync, listing) = tokio::join!(self.route53.is_in_sync(id), self.route53.list(zone_id, record));
                Ok(if in_sync? { Some(listing?) } else { None })
            }
        }
    }

    async fn change(&self, job: &Job, before: &str) -> CallResult {
        let (zone_id, record) = match place(job) {
            Ok(place) => place,
            Err(reason) => return CallResult::Rejected { reason },
        };
        let comment = format!("mesh {} {}", job.token, job.key);
        let Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { sets: wanted, .. })) = &job.action else {
            return self.route53.change(zone_id, &batch::create_token(record, job.token), &comment).await;
        };
        if let Err(reason) = batch::refuse_empty(wanted) {
            return CallResult::Rejected { reason };
        }
        let observed = serde_json::from_str::<Before>(before).ok();
        let Some(Before { token, sets }) = observed.filter(|seen| seen.token.is_some() || adopts(job, LOOK)) else {
            return CallResult::Rejected { reason: "the call was given no observed token and record sets".to_owned() };
        };
        let difference = Difference::between(&sets, wanted);
        let changes = batch::replace(record, job.token, token.as_ref(), &difference);
        self.route53.change(zone_id, &changes, &comment).await
    }
}

fn place(job: &Job) -> Result<(&str, &str), String> {
    let Action::Resource(ResourceStep::Dns(
        DnsStep::Route53Replace { zone_id, record, .. } | DnsStep::Route53CreateToken { zone_id, record },
    )) = &job.action
    else {
        return Err(format!("{} is not a Route 53 action", job.action.name()));
    };
    Ok((zone_id, record))
}
