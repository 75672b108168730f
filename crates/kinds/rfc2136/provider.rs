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
use mesh_core::diagnostics::{DiagnoseParams, Diagnostic};
use mesh_core::health::signal::DnsDrift;
use mesh_core::kinds::dns::DnsStep;
use mesh_core::manifest::{RecordData, RecordKind, RecordSet, Routing, RoutingPolicy, TrafficRecord};
use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::plan::{Action, ResourceStep};
use mesh_provider_api::config::ZoneConfig;
use mesh_provider_api::config::validate::UPDATE_SERVERS_MAX;
use mesh_provider_api::permit;
use mesh_provider_api::records::token_name;
use mesh_providers::aws::error::ReadError;
use mesh_providers::diagnostics::DiagnosticContext;
use mesh_providers::dns::answer;
use mesh_providers::kind::{ProviderContext, ResourceProvider};
use mesh_providers::probe::files::CredentialFiles;
use serde_json::json;

use crate::dns::provider::batch::{self, RecordDiff};
use crate::dns::provider::decide::{self, Decision};
use crate::dns::provider::zone::{MissingReferences, RecordListing, SERVICE_BINDING_TYPES, TxtSet, ZoneInfo};
use crate::dns::provider::{ObservedRecords, check, drift, may_adopt};
use connection::{Connection, SendResult};

mod connection;
mod diagnose;
mod key;
mod update;

/// Record types that direct browsers besides the address, and types that cannot coexist with a CNAME.
const OTHER_RECORD_TYPES: [RecordType; 4] = [RecordType::HTTPS, RecordType::SVCB, RecordType::TXT, RecordType::MX];

/// Why a zone could not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ZoneError {
    /// A person has to change the configuration, here or at the server.
    Refused(Problem),
    Unavailable(String),
}

impl ZoneError {
    pub(crate) fn reason(self) -> String {
        match self {
            Self::Refused(problem) => problem.to_string(),
            Self::Unavailable(reason) => reason,
        }
    }
}

impl From<ZoneError> for ResourceObservation {
    fn from(error: ZoneError) -> Self {
        match error {
            ZoneError::Refused(reason) => Self::Blocked { reason },
            ZoneError::Unavailable(reason) => Self::Unreadable { reason },
        }
    }
}

pub(crate) struct Rfc2136Provider {
    zones: BTreeMap<String, ZoneConfig>,
    files: CredentialFiles,
    timeout: Duration,
}

#[async_trait]
impl ResourceProvider for Rfc2136Provider {
    type Resource = TrafficRecord;
    type Step = DnsStep;

    const CALLS_AWS: bool = false;

    async fn new(ProviderContext { config, .. }: &ProviderContext) -> Self {
        Self {
            zones: config.zones.clone(),
            files: CredentialFiles { dir: config.credentials_dir.clone() },
            timeout: config.aws.call_timeout,
        }
    }

    async fn observe(&self, job: &Job, _: &Self::Step, _: Option<&str>) -> Result<ResourceObservation, ReadError> {
        Ok(self.observe_step(job).await.unwrap_or_else(ResourceObservation::from))
    }

    async fn call(&self, job: &Job, _: &Self::Step, before: &str) -> CallResult {
        let (zone, record) = match zone_and_record(job) {
            Ok(target) => target,
            Err(reason) => return CallResult::Rejected { reason },
        };
        let state = serde_json::from_str::<ObservedRecords>(before).ok();
        let changes = match (&job.action, &state) {
            (Action::Resource(ResourceStep::Dns(DnsStep::DnsCreateToken { .. })), _) => {
                batch::create_token(record, job.token)
            }
            (
                Action::Resource(ResourceStep::Dns(DnsStep::DnsReplace { sets: desired, .. })),
                Some(ObservedRecords { token, sets }),
            ) if token.is_some() || may_adopt(job, "dns-check") => {
                if let Err(reason) = batch::ensure_not_empty(desired) {
                    return CallResult::Rejected { reason };
                }
                batch::replace(record, job.token, token.as_ref(), &RecordDiff::between(sets, desired))
            }
            _ => return CallResult::Rejected { reason: "the call was given no observed token and records".to_owned() },
        };
        let message = match update::from_changes(zone, &changes) {
            Ok(message) => message,
            Err(reason) => return CallResult::Rejected { reason },
        };
        let mut connection = match self.connect(zone).await {
            Ok(connection) => connection,
            Err(ZoneError::Refused(problem)) => return CallResult::Rejected { reason: problem.to_string() },
            Err(ZoneError::Unavailable(reason)) => return CallResult::NotApplied { reason },
        };
        if !permit::is_valid() {
            return CallResult::NotApplied { reason: permit::PermitExpired.to_string() };
        }
        match connection.send(message).await {
            SendResult::Answered(ResponseCode::NoError, _) => {
                CallResult::Accepted { reference: format!("NOERROR from {}", connection.server) }
            }
            SendResult::Answered(code, reason) if is_prerequisite_failure(code) => {
                CallResult::NotApplied { reason: format!("{reason}: {record} has changed since it was read") }
            }
            SendResult::Answered(ResponseCode::ServFail, reason) => CallResult::Unknown { reason: reason.to_string() },
            SendResult::NoResponse(reason) => CallResult::Unknown { reason },
            SendResult::Answered(_, reason) => CallResult::Rejected { reason: reason.to_string() },
            SendResult::NotSent(reason) => CallResult::NotApplied { reason },
        }
    }

    async fn diagnose(&self, context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic> {
        let mut diagnostics = Vec::new();
        for traffic in &request.manifest.traffic {
            if traffic.routing == Routing::Rfc2136 {
                diagnostics.extend(diagnose::run(self, context, traffic, request).await);
            }
        }
        diagnostics
    }

    async fn drift(&self, traffic: &TrafficRecord, active: &RegionId) -> Result<Option<DnsDrift>, ReadError> {
        self.detect_drift(traffic, active).await.map_err(|error| ReadError::Unreadable(error.reason()))
    }
}

impl Rfc2136Provider {
    async fn observe_step(&self, job: &Job) -> Result<ResourceObservation, ZoneError> {
        let (zone, record) = zone_and_record(job).map_err(|reason| ZoneError::Refused(reason.into()))?;
        let mut connection = self.connect(zone).await?;
        if let Action::Resource(ResourceStep::Dns(DnsStep::DnsCheck { sets, .. })) = &job.action {
            let state = inspect(&mut connection, zone, record).await?;
            let observation = check::observe(job.token, record, sets, &state, job.retried_by_person);
            if matches!(observation, ResourceObservation::Satisfied { .. }) {
                try_update(&mut connection, zone, record, &state.listing).await?;
            }
            return Ok(observation);
        }
        let listing = read_listing(&mut connection, record).await?;
        let decision = if let Action::Resource(ResourceStep::Dns(DnsStep::DnsReplace { sets, .. })) = &job.action {
            decide::replace(job.token, record, sets, &listing, may_adopt(job, "dns-check"))
        } else {
            decide::create_token(record, &listing)
        };
        Ok(match decision {
            Decision::Immediate(observation) => observation,
            // This server serves an accepted update immediately.
            Decision::AwaitSync { token } => {
                let server = connection.server.to_string();
                let read_back = json!({ "token": token.to_string(), "sets": listing.sets, "answered_by": server });
                ResourceObservation::Satisfied { read_back: read_back.to_string() }
            }
        })
    }

    /// Describes the drift, if the records do not match the manifest for the active region.
    pub(crate) async fn detect_drift(
        &self,
        traffic: &TrafficRecord,
        active: &RegionId,
    ) -> Result<Option<DnsDrift>, ZoneError> {
        let mut connection = self.connect(&traffic.zone_id).await?;
        Ok(drift::detect_drift(traffic, active, &read_listing(&mut connection, &traffic.record).await?))
    }

    /// Lists the name's records, and checks that the server accepts an update that changes nothing.
    pub(crate) async fn inspect_and_try_update(&self, traffic: &TrafficRecord) -> Result<check::NameState, ZoneError> {
        let (zone, record) = (&traffic.zone_id, &traffic.record);
        let mut connection = self.connect(zone).await?;
        let state = inspect(&mut connection, zone, record).await?;
        try_update(&mut connection, zone, record, &state.listing).await?;
        Ok(state)
    }

    async fn connect(&self, zone: &str) -> Result<Connection, ZoneError> {
        let Some(config) = self.zones.get(zone) else {
            return Err(ZoneError::Refused(Problem::new(
                format!("this agent's configuration has no server for zone {zone}"),
                format!("add [dns.zones.\"{zone}\"] with `servers` and `key_file`, and restart it"),
            )));
        };
        let bytes =
            self.files.read(&config.key_file).await.map_err(|error| ZoneError::Refused(error.to_string().into()))?;
        let signer = key::parse(&bytes).map_err(|reason| ZoneError::Refused(reason.context(&config.key_file)))?;
        let servers = config.servers.iter().copied().take(UPDATE_SERVERS_MAX);
        Connection::open(servers, signer, self.timeout)
            .await
            .map_err(|reason| ZoneError::Unavailable(format!("zone {zone}: {reason}")))
    }
}

fn zone_and_record(job: &Job) -> Result<(&str, &str), String> {
    let Action::Resource(ResourceStep::Dns(
        DnsStep::DnsCheck { zone, record, .. }
        | DnsStep::DnsReplace { zone, record, .. }
        | DnsStep::DnsCreateToken { zone, record },
    )) = &job.action
    else {
        return Err(format!("{} is not an rfc2136 step", job.action.name()));
    };
    Ok((zone, record))
}

const fn is_prerequisite_failure(code: ResponseCode) -> bool {
    matches!(code, ResponseCode::NXRRSet | ResponseCode::YXRRSet | ResponseCode::NXDomain | ResponseCode::YXDomain)
}

/// The reads of the preflight check, which `doctor` makes, too.
async fn inspect(connection: &mut Connection, zone: &str, record: &str) -> Result<check::NameState, ZoneError> {
    let mut listing = read_listing(connection, record).await?;
    listing.other_types = read_other_types(connection, record).await?;
    Ok(name_state(zone, record, listing))
}

fn name_state(zone: &str, record: &str, listing: RecordListing) -> check::NameState {
    // Only their types are known here.
    let binding_types = listing.other_types.iter().filter(|kind| SERVICE_BINDING_TYPES.contains(&kind.as_str()));
    let bindings = binding_types.map(|kind| (kind.clone(), record.to_owned())).collect();
    check::NameState {
        zone: ZoneInfo { name: zone.to_owned(), ..ZoneInfo::default() },
        listing: RecordListing { bindings, ..listing },
        // Only Route 53 has protections.
        missing: MissingReferences { protected: Some(BTreeSet::new()), ..MissingReferences::default() },
        ..check::NameState::default()
    }
}

/// Sends an update that adds the existing records again. It changes nothing, but is refused whenever a real update
/// would be.
async fn try_update(
    connection: &mut Connection,
    zone: &str,
    record: &str,
    listing: &RecordListing,
) -> Result<(), ZoneError> {
    let message = update::no_op(zone, record, listing).map_err(|reason| ZoneError::Refused(reason.into()))?;
    match connection.send(message).await {
        SendResult::Answered(ResponseCode::NoError, _) => Ok(()),
        SendResult::Answered(code, reason) if is_prerequisite_failure(code) || code == ResponseCode::ServFail => {
            Err(ZoneError::Unavailable(reason.to_string()))
        }
        SendResult::Answered(_, reason) => Err(ZoneError::Refused(reason)),
        SendResult::NotSent(reason) | SendResult::NoResponse(reason) => Err(ZoneError::Unavailable(reason)),
    }
}

/// The token is read before and after the records, so that they belong together.
async fn read_listing(connection: &mut Connection, record: &str) -> Result<RecordListing, ZoneError> {
    let tokens = read_token(connection, record).await?;
    let mut records: BTreeMap<RecordKind, (u32, Vec<String>)> = BTreeMap::new();
    // A CNAME is returned for a query of any type.
    let queries: [(RecordType, &[RecordType]); 2] =
        [(RecordType::A, &[RecordType::A, RecordType::CNAME]), (RecordType::AAAA, &[RecordType::AAAA])];
    for (query_type, kinds) in queries {
        for entry in
            connection.query(record, query_type).await?.iter().filter(|entry| kinds.contains(&entry.record_type()))
        {
            if let Some((kind, value)) = value(entry) {
                records.entry(kind).or_insert_with(|| (entry.ttl, Vec::new())).1.push(value);
            }
        }
    }
    if read_token(connection, record).await? != tokens {
        return Err(ZoneError::Unavailable(format!("{record} was changed while it was read")));
    }
    let set = |(kind, (ttl_seconds, values))| RecordSet {
        kind,
        set_identifier: None,
        routing: RoutingPolicy::Simple,
        health_check_id: None,
        data: RecordData::Values { ttl_seconds, values },
    };
    Ok(RecordListing { tokens, sets: records.into_iter().map(set).collect(), ..RecordListing::default() })
}

async fn read_token(connection: &mut Connection, record: &str) -> Result<Vec<TxtSet>, ZoneError> {
    let records = connection.query(&token_name(record), RecordType::TXT).await?;
    let texts = records.iter().filter_map(|entry| {
        if let RData::TXT(txt) = &entry.data { Some(format!("\"{}\"", answer::joined(&txt.txt_data))) } else { None }
    });
    let values: Vec<String> = texts.collect();
    let ttl_seconds = records.first().map_or(0, |entry| entry.ttl);
    Ok(if values.is_empty() { Vec::new() } else { vec![TxtSet { ttl_seconds, values, is_simple: true }] })
}

fn value(entry: &Record) -> Option<(RecordKind, String)> {
    #[expect(clippy::wildcard_enum_match_arm, reason = "DNS has dozens of record types")]
    match &entry.data {
        RData::A(a) => Some((RecordKind::A, a.0.to_string())),
        RData::AAAA(aaaa) => Some((RecordKind::Aaaa, aaaa.0.to_string())),
        RData::CNAME(name) => Some((RecordKind::Cname, name.0.to_ascii().trim_end_matches('.').to_owned())),
        _ => None,
    }
}

async fn read_other_types(connection: &mut Connection, record: &str) -> Result<BTreeSet<String>, ZoneError> {
    let mut others = BTreeSet::new();
    for kind in OTHER_RECORD_TYPES {
        if connection.query(record, kind).await?.iter().any(|entry| entry.record_type() == kind) {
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
    fn the_preflight_output_does_not_mention_route_53() {
        let sets = vec![RecordSet {
            kind: RecordKind::A,
            set_identifier: None,
            routing: RoutingPolicy::Simple,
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
        let state = check::observe(
            job.token,
            record,
            &sets,
            &name_state(zone, record, RecordListing::default()),
            job.retried_by_person,
        );
        let ResourceObservation::Satisfied { read_back } = &state else { panic!("it can be moved: {state:?}") };
        assert!(!read_back.contains("Route 53"), "{read_back}");
    }
}
