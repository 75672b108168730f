//! Computes the answer to a DNS query, without I/O: the records of a name, or why there are none (RFC 1034, RFC 2308).

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
use std::net::IpAddr;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::rdata::{A, AAAA, CNAME, NS, SOA, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use mesh_core::controller::routing::WriterRegion;
use mesh_core::manifest::{RecordData, RecordKind, RecordSet, RoutingPolicy};
use mesh_provider_api::records::{ZoneNameServers, fingerprint};

/// For the records of the zone itself, which change only with the configuration.
const ZONE_TTL_S: u32 = 300;
/// For the marker record and negative answers, so that a briefly missing name is queried again soon.
const SHORT_TTL_S: u32 = 5;
/// No secondary server asks for the zone, so nobody compares its serial. Each agent has the same.
const SERIAL: u32 = 1;
const REFRESH_S: i32 = 3_600;
const RETRY_S: i32 = 600;
const EXPIRE_S: i32 = 86_400;

/// A name and its records as the coordinators have committed them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServedName {
    pub zone: String,
    pub record: String,
    pub sets: Vec<RecordSet>,
    pub writer: Option<WriterRegion>,
}

#[derive(Clone, Debug)]
pub struct ZoneTable {
    zones: BTreeMap<String, Zone>,
    /// By name, in lower case and without the final dot.
    names: BTreeMap<String, NameEntry>,
    /// Zones, names, and all above them: a name exists if there is one below it (RFC 8020).
    existing: BTreeSet<String>,
    /// A leader has reported all names since the start. Until then, a name that is not here may exist.
    is_complete: bool,
}

#[derive(Clone, Debug)]
struct Zone {
    soa: Record,
    servers: Vec<(Name, IpAddr)>,
}

#[derive(Clone, Debug)]
struct NameEntry {
    served: ServedName,
    marker: String,
    choices: Vec<WeightedSet>,
}

/// Several record sets of one type. Each query gets one of them, by weight.
#[derive(Clone, Debug)]
struct WeightedSet {
    kind: RecordType,
    weight: u32,
    ttl: u32,
    data: Vec<RData>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct DnsReply {
    pub code: ResponseCode,
    pub is_authoritative: bool,
    pub answers: Vec<Record>,
    pub authority: Vec<Record>,
}

impl ZoneTable {
    pub fn new(zones: &ZoneNameServers) -> Self {
        let zone = |(zone, servers): (&String, &BTreeMap<String, std::net::SocketAddr>)| {
            let servers: Vec<(Name, IpAddr)> =
                servers.iter().filter_map(|(name, at)| Some((fqdn(name)?, at.ip()))).collect();
            let (origin, (primary, _)) = (fqdn(zone)?, servers.first()?);
            let contact = origin.prepend_label("hostmaster").ok()?;
            let data = SOA::new(primary.clone(), contact, SERIAL, REFRESH_S, RETRY_S, EXPIRE_S, SHORT_TTL_S);
            Some((
                zone.to_ascii_lowercase(),
                Zone { soa: Record::from_rdata(origin, SHORT_TTL_S, RData::SOA(data)), servers },
            ))
        };
        let zones: BTreeMap<String, Zone> = zones.0.iter().filter_map(zone).collect();
        Self { existing: existing(zones.keys()), zones, names: BTreeMap::new(), is_complete: false }
    }

    /// Replaces all names with those that a leader reports. A name reported without records keeps its old ones, since
    /// the writing region of its service is unknown.
    pub fn replace(&mut self, reported: Vec<ServedName>) -> Result<(), String> {
        let mut names = BTreeMap::new();
        for served in reported {
            let name = served.record.to_ascii_lowercase();
            let answers = match self.names.remove(&name) {
                Some(previous) if served.sets.is_empty() => previous,
                _ => NameEntry::new(served)?,
            };
            names.insert(name, answers);
        }
        self.existing = existing(names.keys().chain(self.zones.keys()));
        self.names = names;
        self.is_complete = true;
        Ok(())
    }

    /// Loads the names that an earlier process stored. A leader may have reported other names since.
    pub fn restore(&mut self, stored: Vec<ServedName>) -> Result<(), String> {
        self.replace(stored)?;
        self.is_complete = false;
        Ok(())
    }

    pub const fn is_complete(&self) -> bool {
        self.is_complete
    }

    pub fn served(&self) -> Vec<&ServedName> {
        self.names.values().map(|answers| &answers.served).collect()
    }

    /// `sample` is a random number that chooses among weighted record sets. `may_route_to` returns whether clients may be
    /// directed to a writer, as far as this agent knows.
    pub fn reply(
        &self,
        name: &Name,
        kind: RecordType,
        sample: u32,
        may_route_to: &dyn Fn(&WriterRegion) -> bool,
    ) -> DnsReply {
        let mut query_name = name.to_ascii();
        query_name.truncate(query_name.trim_end_matches('.').len());
        query_name.make_ascii_lowercase();
        let Some((origin, zone)) = self.zone_of(&query_name) else { return DnsReply::refused() };
        // Zone transfers are refused.
        if matches!(kind, RecordType::AXFR | RecordType::IXFR) {
            return DnsReply::refused();
        }
        let record = |ttl, data| Record::from_rdata(name.clone(), ttl, data);
        if query_name == *origin {
            #[expect(clippy::wildcard_enum_match_arm, reason = "DNS has dozens of record types")]
            match kind {
                RecordType::SOA | RecordType::ANY => return DnsReply::positive(vec![zone.soa.clone()]),
                RecordType::NS => {
                    let servers =
                        zone.servers.iter().map(|(server, _)| record(ZONE_TTL_S, RData::NS(NS(server.clone()))));
                    return DnsReply::positive(servers.collect());
                }
                _ => {}
            }
        }
        let is_unknown = |answers: &NameEntry| {
            answers.choices.is_empty() || answers.served.writer.as_ref().is_some_and(|writer| !may_route_to(writer))
        };
        let reply_for = |answers: &NameEntry| {
            if is_unknown(answers) {
                return DnsReply::server_failure();
            }
            let records = answers
                .choose(kind, sample)
                .map(|choice| choice.data.iter().map(|data| record(choice.ttl, data.clone())).collect::<Vec<Record>>());
            records.map_or_else(|| DnsReply::negative(zone, ResponseCode::NoError), DnsReply::positive)
        };
        if let Some(answers) = self.names.get(&query_name) {
            return reply_for(answers);
        }
        // A wildcard must not shadow marker records or name servers: no DNS change completes without them.
        if let Some(answers) = query_name.strip_prefix("_mesh.").and_then(|owner| self.names.get(owner)) {
            #[expect(clippy::wildcard_enum_match_arm, reason = "DNS has dozens of record types")]
            return match kind {
                _ if is_unknown(answers) => DnsReply::server_failure(),
                RecordType::TXT | RecordType::ANY => {
                    DnsReply::positive(vec![record(SHORT_TTL_S, RData::TXT(TXT::new(vec![answers.marker.clone()])))])
                }
                _ => DnsReply::negative(zone, ResponseCode::NoError),
            };
        }
        let server = zone.servers.iter().find(|(server, _)| server.eq_ignore_root(name));
        if let Some((_, ip)) = server {
            return match (ip, kind) {
                (IpAddr::V4(ip), RecordType::A | RecordType::ANY) => {
                    DnsReply::positive(vec![record(ZONE_TTL_S, RData::A(A(*ip)))])
                }
                (IpAddr::V6(ip), RecordType::AAAA | RecordType::ANY) => {
                    DnsReply::positive(vec![record(ZONE_TTL_S, RData::AAAA(AAAA(*ip)))])
                }
                _ => DnsReply::negative(zone, ResponseCode::NoError),
            };
        }
        let missing = |code| if self.is_complete { DnsReply::negative(zone, code) } else { DnsReply::server_failure() };
        if self.existing.contains(&query_name) {
            return missing(ResponseCode::NoError);
        }
        self.wildcard(&query_name).map_or_else(|| missing(ResponseCode::NXDomain), reply_for)
    }

    /// The innermost zone of a name.
    fn zone_of(&self, name: &str) -> Option<(&String, &Zone)> {
        ancestors(name).find_map(|at| self.zones.get_key_value(at))
    }

    /// For a name that does not exist: the wildcard below the nearest name that does (RFC 4592).
    fn wildcard(&self, name: &str) -> Option<&NameEntry> {
        let nearest = ancestors(name).find(|at| self.existing.contains(*at))?;
        self.names.get(&format!("*.{nearest}"))
    }
}

impl NameEntry {
    fn new(served: ServedName) -> Result<Self, String> {
        let choices = served.sets.iter().map(WeightedSet::new).collect::<Result<_, _>>();
        let choices = choices.map_err(|reason| format!("{}: {reason}", served.record))?;
        Ok(Self { marker: fingerprint(&served.sets), served, choices })
    }

    fn choose(&self, kind: RecordType, sample: u32) -> Option<&WeightedSet> {
        let of_type = |kind| self.choices.iter().filter(move |choice| choice.kind == kind);
        #[expect(clippy::wildcard_enum_match_arm, reason = "DNS has dozens of record types")]
        let kind = match kind {
            // An alias is the answer to any query.
            _ if of_type(RecordType::CNAME).next().is_some() => RecordType::CNAME,
            // Records of one type are enough (RFC 8482, 4.1).
            RecordType::ANY => self.choices.first()?.kind,
            kind => kind,
        };
        let total = of_type(kind).map(|choice| choice.weight).sum::<u32>();
        let mut remaining = sample.checked_rem(total)?;
        of_type(kind).find(|choice| match remaining.checked_sub(choice.weight) {
            Some(rest) => {
                remaining = rest;
                false
            }
            None => true,
        })
    }
}

impl WeightedSet {
    fn new(set: &RecordSet) -> Result<Self, String> {
        let RecordData::Values { ttl_seconds, values } = &set.data else {
            return Err("an alias record, which only Route 53 supports".to_owned());
        };
        let weight = match set.routing {
            RoutingPolicy::Weighted(weight) => u32::from(weight),
            RoutingPolicy::Simple | RoutingPolicy::FailoverPrimary | RoutingPolicy::FailoverSecondary => 1,
        };
        let kind = match set.kind {
            RecordKind::A => RecordType::A,
            RecordKind::Aaaa => RecordType::AAAA,
            RecordKind::Cname => RecordType::CNAME,
        };
        let data =
            values.iter().map(|value| data(set.kind, value).ok_or_else(|| format!("{value:?} is not a valid {kind}")));
        Ok(Self { kind, weight, ttl: *ttl_seconds, data: data.collect::<Result<_, _>>()? })
    }
}

impl DnsReply {
    fn positive(answers: Vec<Record>) -> Self {
        Self { code: ResponseCode::NoError, is_authoritative: true, answers, authority: Vec::new() }
    }

    /// A negative answer. The SOA specifies how long it may be cached.
    fn negative(zone: &Zone, code: ResponseCode) -> Self {
        Self { code, is_authoritative: true, answers: Vec::new(), authority: vec![zone.soa.clone()] }
    }

    /// Makes resolvers query another name server. A negative answer would end their search.
    pub fn server_failure() -> Self {
        Self::error(ResponseCode::ServFail)
    }

    pub fn refused() -> Self {
        Self::error(ResponseCode::Refused)
    }

    pub const fn error(code: ResponseCode) -> Self {
        Self { code, is_authoritative: false, answers: Vec::new(), authority: Vec::new() }
    }
}

fn data(kind: RecordKind, value: &str) -> Option<RData> {
    Some(match kind {
        RecordKind::A => RData::A(A(value.parse().ok()?)),
        RecordKind::Aaaa => RData::AAAA(AAAA(value.parse().ok()?)),
        RecordKind::Cname => RData::CNAME(CNAME(fqdn(value)?)),
    })
}

/// The name, and each one above it.
fn ancestors(name: &str) -> impl Iterator<Item = &str> {
    successors(Some(name), |at| at.split_once('.').map(|(_, above)| above))
}

fn existing<'a>(names: impl Iterator<Item = &'a String>) -> BTreeSet<String> {
    names.flat_map(|name| ancestors(name)).map(str::to_owned).collect()
}

fn fqdn(name: &str) -> Option<Name> {
    let mut name = Name::from_ascii(name).ok()?;
    name.set_fqdn(true);
    Some(name)
}
