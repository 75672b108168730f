//! Names in zones that are not in Route 53: the zone's own server (BIND, Knot DNS, PowerDNS) takes one update (RFC 2136) that is
//! signed with a key (TSIG, RFC 8945).
//!
//! An update's prerequisites are the observed records, the fencing token first. The
//! server refuses it whole when any of that has changed, so an update that arrives late changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{RData, Record, RecordType};
use mesh_core::diagnostics::{Examination, Finding};
use mesh_core::health::signal::NameDrift;
use mesh_core::kinds::dns::DnsStep;
use mesh_core::manifest::{RecordData, RecordKind, RecordSet, Routing, Steer, TrafficRecord};
use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{CallResult, Job, Observation};
use mesh_core::plan::{Action, ResourceStep};
use mesh_provider_api::config::ZoneConfig;
use mesh_provider_api::config::validate::UPDATE_SERVERS_MAX;
use mesh_provider_api::permit;
use mesh_provider_api::records::token_name;
use mesh_providers::aws::error::ReadError;
use mesh_providers::dns::answer;
use mesh_providers::kind::{Context, Kind};
use mesh_providers::probe::files::Files;
use mesh_providers::survey::Scene;
use serde_json::json;

use crate::dns::provider::batch::{self, Difference};
use crate::dns::provider::decide::{self, Decision};
use crate::dns::provider::zone::{BY_SERVICE, Listing, Missing, TxtSet, ZoneSeen};
use crate::dns::provider::{Before, adopts, astray, check};
use link::{Link, Sent};

mod diagnose;
mod key;
mod link;
mod update;

/// Record types that direct browsers besides the address, and types that cannot coexist with a CNAME.
const OTHERS: [RecordType; 4] = [RecordType::HTTPS, RecordType::SVCB, RecordType::TXT, RecordType::MX];

/// Why a zone could not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A person has to change the configuration, here or at the server.
    Refused(Problem),
    Silent(String),
}

impl Fault {
    pub(crate) fn reason(self) -> String {
        match self {
            Self::Refused(problem) => problem.to_string(),
            Self::Silent(reason) => reason,
        }
    }
}

impl From<Fault> for Observation {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Refused(reason) => Self::Blocked { reason },
            Fault::Silent(reason) => Self::Unreadable { reason },
        }
    }
}

pub(crate) struct Zones {
    zones: BTreeMap<String, ZoneConfig>,
    files: Files,
    timeout: Duration,
}

#[async_trait]
impl Kind for Zones {
    type Resource = TrafficRecord;
    type Step = DnsStep;

    const CALLS_AWS: bool = false;

    async fn new(Context { config, .. }: &Context) -> Self {
        Self {
            zones: config.zones.clone(),
            files: Files { dir: config.credentials_dir.clone() },
            timeout: config.aws.call_timeout,
        }
    }

    async fn observe(&self, job: &Job, _: &Self::Step, _: Option<&str>) -> Result<Observation, ReadError> {
        Ok(self.look(job).await.unwrap_or_else(Observation::from))
    }

    async fn call(&self, job: &Job, _: &Self::Step, before: &str) -> CallResult {
        let (zone, record) = match place(job) {
            Ok(place) => place,
            Err(reason) => return CallResult::Rejected { reason },
        };
        let seen = serde_json::from_str::<Before>(before).ok();
        let changes = match (&job.action, &seen) {
            (Action::Resource(ResourceStep::Dns(DnsStep::DnsCreateToken { .. })), _) => {
                batch::create_token(record, job.token)
            }
            (
                Action::Resource(ResourceStep::Dns(DnsStep::DnsReplace { sets: wanted, .. })),
                Some(Before { token, sets }),
            ) if token.is_some() || adopts(job, "dns-check") => {
                if let Err(reason) = batch::refuse_empty(wanted) {
                    return CallResult::Rejected { reason };
                }
                batch::replace(record, job.token, token.as_ref(), &Difference::between(sets, wanted))
            }
            _ => return CallResult::Rejected { reason: "the call was given no observed token and records".to_owned() },
        };
        let message = match update::changing(zone, &changes) {
            Ok(message) => message,
            Err(reason) => return CallResult::Rejected { reason },
        };
        let mut link = match self.link(zone).await {
            Ok(link) => link,
            Err(Fault::Refused(problem)) => return CallResult::Rejected { reason: problem.to_string() },
            Err(Fault::Silent(reason)) => return CallResult::NotApplied { reason },
        };
        if !permit::holds() {
            return CallResult::NotApplied { reason: permit::PermissionEnded.to_string() };
        }
        match link.send(message).await {
            Sent::Answered(ResponseCode::NoError, _) => {
                CallResult::Accepted { reference: format!("NOERROR from {}", link.server) }
            }
            Sent::Answered(code, reason) if is_prerequisite(code) => {
                CallResult::NotApplied { reason: format!("{reason}: {record} has changed since it was read") }
            }
            Sent::Answered(ResponseCode::ServFail, reason) => CallResult::Unknown { reason: reason.to_string() },
            Sent::Lost(reason) => CallResult::Unknown { reason },
            Sent::Answered(_, reason) => CallResult::Rejected { reason: reason.to_string() },
            Sent::Unsent(reason) => CallResult::NotApplied { reason },
        }
    }

    async fn diagnose(&self, scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
        let mut findings = Vec::new();
        for traffic in &examination.manifest.traffic {
            if traffic.steer == Steer::Rfc2136 {
                findings.extend(diagnose::look(self, scene, traffic, examination).await);
            }
        }
        findings
    }

    async fn drift(&self, traffic: &TrafficRecord, active: &RegionId) -> Result<Option<NameDrift>, ReadError> {
        self.astray(traffic, active).await.map_err(|fault| ReadError::Unreadable(fault.reason()))
    }
}

impl Zones {
    async fn look(&self, job: &Job) -> Result<Observation, Fault> {
        let (zone, record) = place(job).map_err(|reason| Fault::Refused(reason.into()))?;
        let mut link = self.link(zone).await?;
        if let Action::Resource(ResourceStep::Dns(DnsStep::DnsCheck { sets, .. })) = &job.action {
            let seen = inspect(&mut link, zone, record).await?;
            let observation = check::observe(job.token, record, sets, &seen, job.retried_by_person);
            if matches!(observation, Observation::Satisfied { .. }) {
                try_update(&mut link, zone, record, &seen.listing).await?;
            }
            return Ok(observation);
        }
        let listing = listing(&mut link, record).await?;
        let decision = if let Action::Resource(ResourceStep::Dns(DnsStep::DnsReplace { sets, .. })) = &job.action {
            decide::replace(job.token, record, sets, &listing, adopts(job, "dns-check"))
        } else {
            decide::create_token(record, &listing)
        };
        Ok(match decision {
            Decision::Now(observation) => observation,
            // This server serves an accepted update immediately.
            Decision::OnceInSync { token } => {
                let server = link.server.to_string();
                let read_back = json!({ "token": token.to_string(), "sets": listing.sets, "answered_by": server });
                Observation::Satisfied { read_back: read_back.to_string() }
            }
        })
    }

    /// Describes the mismatch, if the name does not answer what the manifest says for the active region.
    pub(crate) async fn astray(&self, traffic: &TrafficRecord, active: &RegionId) -> Result<Option<NameDrift>, Fault> {
        let mut link = self.link(&traffic.zone_id).await?;
        Ok(astray::astray(traffic, active, &listing(&mut link, &traffic.record).await?))
    }

    /// Lists the name's records, and checks that the server accepts an update that changes nothing.
    pub(crate) async fn survey(&self, traffic: &TrafficRecord) -> Result<check::Seen, Fault> {
        let (zone, record) = (&traffic.zone_id, &traffic.record);
        let mut link = self.link(zone).await?;
        let seen = inspect(&mut link, zone, record).await?;
        try_update(&mut link, zone, record, &seen.listing).await?;
        Ok(seen)
    }

    async fn link(&self, zone: &str) -> Result<Link, Fault> {
        let Some(config) = self.zones.get(zone) else {
            return Err(Fault::Refused(Problem::new(
                format!("this agent's configuration has no server for zone {zone}"),
                format!("add [dns.zones.\"{zone}\"] with `servers` and `key_file`, and restart it"),
            )));
        };
        let bytes =
            self.files.read(&config.key_file).await.map_err(|trouble| Fault::Refused(trouble.to_string().into()))?;
        let signer = key::read(&bytes).map_err(|why| Fault::Refused(why.context(&config.key_file)))?;
        let servers = config.servers.iter().copied().take(UPDATE_SERVERS_MAX);
        Link::to(servers, signer, self.timeout).await.map_err(|why| Fault::Silent(format!("zone {zone}: {why}")))
    }
}

fn place(job: &Job) -> Result<(&str, &str), String> {
    let Action::Resource(ResourceStep::Dns(
        DnsStep::DnsCheck { zone, record, .. }
        | DnsStep::DnsReplace { zone, record, .. }
        | DnsStep::DnsCreateToken { zone, record },
    )) = &job.action
    else {
        return Err(format!("{} changes no name of a zone", job.action.name()));
    };
    Ok((zone, record))
}

const fn is_prerequisite(code: ResponseCode) -> bool {
    matches!(code, ResponseCode::NXRRSet | ResponseCode::YXRRSet | ResponseCode::NXDomain | ResponseCode::YXDomain)
}

/// The reads of the preflight check, which `doctor` makes, too.
async fn inspect(link: &mut Link, zone: &str, record: &str) -> Result<check::Seen, Fault> {
    let mut listing = listing(link, record).await?;
    listing.others = others(link, record).await?;
    Ok(plain_zone(zone, record, listing))
}

fn plain_zone(zone: &str, record: &str, listing: Listing) -> check::Seen {
    // Only their types are known here.
    let by_service = listing.others.iter().filter(|kind| BY_SERVICE.contains(&kind.as_str()));
    let bindings = by_service.map(|kind| (kind.clone(), record.to_owned())).collect();
    check::Seen {
        zone: ZoneSeen { name: zone.to_owned(), ..ZoneSeen::default() },
        listing: Listing { bindings, ..listing },
        // Only Route 53 has protections.
        missing: Missing { protected: Some(BTreeSet::new()), ..Missing::default() },
        ..check::Seen::default()
    }
}

/// Sends an update that adds the existing records again. It changes nothing, but is refused whenever a real update
/// would be.
async fn try_update(link: &mut Link, zone: &str, record: &str, listing: &Listing) -> Result<(), Fault> {
    let message = update::repeating(zone, record, listing).map_err(|reason| Fault::Refused(reason.into()))?;
    match link.send(message).await {
        Sent::Answered(ResponseCode::NoError, _) => Ok(()),
        Sent::Answered(code, reason) if is_prerequisite(code) || code == ResponseCode::ServFail => {
            Err(Fault::Silent(reason.to_string()))
        }
        Sent::Answered(_, reason) => Err(Fault::Refused(reason)),
        Sent::Unsent(reason) | Sent::Lost(reason) => Err(Fault::Silent(reason)),
    }
}

/// The token is read before and after the records, so that they belong together.
async fn listing(link: &mut Link, record: &str) -> Result<Listing, Fault> {
    let tokens = token(link, record).await?;
    let mut found: BTreeMap<RecordKind, (u32, Vec<String>)> = BTreeMap::new();
    // A CNAME is returned for a query of any type.
    let questions: [(RecordType, &[RecordType]); 2] =
        [(RecordType::A, &[RecordType::A, RecordType::CNAME]), (RecordType::AAAA, &[RecordType::AAAA])];
    for (asked, kinds) in questions {
        for of in link.ask(record, asked).await?.iter().filter(|of| kinds.contains(&of.record_type())) {
            if let Some((kind, value)) = value(of) {
                found.entry(kind).or_insert_with(|| (of.ttl, Vec::new())).1.push(value);
            }
        }
    }
    if token(link, record).await? != tokens {
        return Err(Fault::Silent(format!("{record} was changed while it was read")));
    }
    let set = |(kind, (ttl_seconds, values))| RecordSet {
        kind,
        set_identifier: None,
        routing: Routing::Simple,
        health_check_id: None,
        data: RecordData::Values { ttl_seconds, values },
    };
    Ok(Listing { tokens, sets: found.into_iter().map(set).collect(), ..Listing::default() })
}

async fn token(link: &mut Link, record: &str) -> Result<Vec<TxtSet>, Fault> {
    let found = link.ask(&token_name(record), RecordType::TXT).await?;
    let texts = found.iter().filter_map(|of| {
        if let RData::TXT(txt) = &of.data { Some(format!("\"{}\"", answer::joined(&txt.txt_data))) } else { None }
    });
    let values: Vec<String> = texts.collect();
    let ttl_seconds = found.first().map_or(0, |of| of.ttl);
    Ok(if values.is_empty() { Vec::new() } else { vec![TxtSet { ttl_seconds, values, is_simple: true }] })
}

fn value(of: &Record) -> Option<(RecordKind, String)> {
    #[expect(clippy::wildcard_enum_match_arm, reason = "DNS has dozens of record types")]
    match &of.data {
        RData::A(a) => Some((RecordKind::A, a.0.to_string())),
        RData::AAAA(aaaa) => Some((RecordKind::Aaaa, aaaa.0.to_string())),
        RData::CNAME(name) => Some((RecordKind::Cname, name.0.to_ascii().trim_end_matches('.').to_owned())),
        _ => None,
    }
}

async fn others(link: &mut Link, record: &str) -> Result<BTreeSet<String>, Fault> {
    let mut others = BTreeSet::new();
    for kind in OTHERS {
        if link.ask(record, kind).await?.iter().any(|of| of.record_type() == kind) {
            others.insert(kind.to_string());
        }
    }
    Ok(others)
}

#[cfg(test)]
mod tests {
    use mesh_core::plan::ResourceStep;

    use super::*;
    use crate::tests::test_jobs;

    #[test]
    fn a_look_at_another_server_s_zone_says_nothing_of_route_53() {
        let sets = vec![RecordSet {
            kind: RecordKind::A,
            set_identifier: None,
            routing: Routing::Simple,
            health_check_id: None,
            data: RecordData::Values { ttl_seconds: 60, values: vec!["192.0.2.1".to_owned()] },
        }];
        let (zone, record) = ("example.com", "api.example.com");
        let action = Action::Resource(ResourceStep::Dns(DnsStep::DnsCheck {
            zone: zone.to_owned(),
            record: record.to_owned(),
            sets: sets.clone(),
        }));
        // A person has seen that there is no token.
        let job = Job { retried_by_person: true, ..test_jobs::job("dns-check-api", action) };
        let seen = check::observe(
            job.token,
            record,
            &sets,
            &plain_zone(zone, record, Listing::default()),
            job.retried_by_person,
        );
        let Observation::Satisfied { read_back } = &seen else { panic!("it can be moved: {seen:?}") };
        assert!(!read_back.contains("Route 53"), "{read_back}");
    }
}
