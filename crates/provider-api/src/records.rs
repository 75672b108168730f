//! The normal form of DNS names and record sets, which the DNS providers and the agent's name server share.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use mesh_core::manifest::{RecordData, RecordKind, RecordSet};
use sha2::{Digest, Sha256};

const FINGERPRINT_BYTES: usize = 8;
/// By the zone's name: its name servers, each with the address at which its agent answers.
#[derive(Clone, Debug, Default)]
pub struct ZoneNameServers(pub BTreeMap<String, BTreeMap<String, SocketAddr>>);

/// A hash of the records that does not depend on their order and spelling.
pub fn fingerprint(sets: &[RecordSet]) -> String {
    let mut sets: Vec<String> = sets.iter().map(|set| describe(&normalize_set(set))).collect();
    sets.sort_unstable();
    hex::encode(Sha256::digest(sets.join("\n")).split_at(FINGERPRINT_BYTES).0)
}

/// The name of the record that holds a name's fencing token.
pub fn token_name(record: &str) -> String {
    format!("_mesh.{}", record.trim_end_matches('.'))
}

/// Lower case, no final dot, and Route 53's octal escapes (`\052` for `*`) undone.
pub fn normalize_name(name: &str) -> String {
    unescape(name.trim_end_matches('.')).to_ascii_lowercase()
}

pub fn is_same_name(name: &str, other: &str) -> bool {
    normalize_name(name) == normalize_name(other)
}

/// Normalizes a set for comparison: one spelling for names and addresses, and sorted values.
pub fn normalize_set(set: &RecordSet) -> RecordSet {
    let data = match &set.data {
        RecordData::Values { ttl_seconds, values } => {
            let mut values: Vec<String> = values.iter().map(|value| normalize_value(set.kind, value)).collect();
            values.sort_unstable();
            RecordData::Values { ttl_seconds: *ttl_seconds, values }
        }
        RecordData::Alias { zone_id, dns_name, evaluate_target_health } => RecordData::Alias {
            zone_id: zone_id.trim_start_matches("/hostedzone/").to_owned(),
            dns_name: normalize_name(dns_name),
            evaluate_target_health: *evaluate_target_health,
        },
    };
    RecordSet { data, ..set.clone() }
}

fn normalize_value(kind: RecordKind, value: &str) -> String {
    let value = value.trim();
    match kind {
        RecordKind::A => value.parse::<Ipv4Addr>().map_or_else(|_| value.to_owned(), |ip| ip.to_string()),
        RecordKind::Aaaa => value.parse::<Ipv6Addr>().map_or_else(|_| value.to_owned(), |ip| ip.to_string()),
        RecordKind::Cname => normalize_name(value),
    }
}

fn unescape(name: &str) -> String {
    let mut plain = String::with_capacity(name.len());
    let mut rest = name;
    while let Some((before, after)) = rest.split_once('\\') {
        plain.push_str(before);
        let octal = after.get(..3).and_then(|digits| u8::from_str_radix(digits, 8).ok()).filter(u8::is_ascii);
        match octal {
            Some(byte) => {
                plain.push(char::from(byte));
                rest = after.get(3..).unwrap_or_default();
            }
            None => {
                plain.push('\\');
                rest = after;
            }
        }
    }
    plain.push_str(rest);
    plain
}

/// For people: `A weighted 10 "use1" alias x.elb.amazonaws.com`.
pub fn describe(set: &RecordSet) -> String {
    use mesh_core::manifest::RoutingPolicy;
    let routing = match set.routing {
        RoutingPolicy::Simple => String::new(),
        RoutingPolicy::Weighted(weight) => format!(" weight {weight}"),
        RoutingPolicy::FailoverPrimary => " failover primary".to_owned(),
        RoutingPolicy::FailoverSecondary => " failover secondary".to_owned(),
    };
    let identifier = set.set_identifier.as_ref().map(|id| format!(" {id:?}")).unwrap_or_default();
    let check = set.health_check_id.as_ref().map(|id| format!(" health check {id}")).unwrap_or_default();
    let data = match &set.data {
        RecordData::Values { ttl_seconds, values } => format!("{} TTL {ttl_seconds}", values.join(",")),
        RecordData::Alias { dns_name, evaluate_target_health, .. } => {
            format!("alias {dns_name} evaluate-target-health {evaluate_target_health}")
        }
    };
    format!("{}{routing}{identifier}{check} {data}", set.kind.as_str())
}

#[cfg(test)]
mod tests {
    use mesh_core::manifest::RoutingPolicy;

    use super::*;

    #[test]
    fn names_compare_without_case_final_dot_and_escapes() {
        for (name, other, same) in [
            ("api.example.com.", "API.example.com", true),
            ("\\052.example.com.", "*.example.com", true),
            ("a\\137b.example.com", "a_b.example.com", true),
            ("api.example.com", "api2.example.com", false),
            ("dualstack.lb.amazonaws.com.", "lb.amazonaws.com", false),
            ("odd\\", "odd\\", true),
            ("odd\\9", "odd\\9", true),
            ("odd\\é12", "odd\\é12", true),
        ] {
            assert_eq!(is_same_name(name, other), same, "{name} {other}");
        }
        assert_eq!(token_name("api.example.com."), "_mesh.api.example.com");
    }

    #[test]
    fn sets_compare_without_the_spelling_and_order_of_values() {
        let set = |kind, values: &[&str]| RecordSet {
            kind,
            set_identifier: None,
            routing: RoutingPolicy::Simple,
            health_check_id: None,
            data: RecordData::Values {
                ttl_seconds: 60,
                values: values.iter().map(|value| (*value).to_owned()).collect(),
            },
        };
        assert_eq!(
            normalize_set(&set(RecordKind::A, &["10.0.0.2", "10.0.0.1"])),
            normalize_set(&set(RecordKind::A, &["10.0.0.1", " 10.0.0.2"])),
        );
        assert_eq!(
            normalize_set(&set(RecordKind::Aaaa, &["2001:DB8:0::1"])),
            normalize_set(&set(RecordKind::Aaaa, &["2001:db8::1"])),
        );
        assert_eq!(
            normalize_set(&set(RecordKind::Cname, &["Lb.example.com."])),
            normalize_set(&set(RecordKind::Cname, &["lb.example.com"])),
        );
        assert_ne!(
            normalize_set(&set(RecordKind::A, &["10.0.0.1"])),
            normalize_set(&set(RecordKind::A, &["10.0.0.3"]))
        );
    }
}
