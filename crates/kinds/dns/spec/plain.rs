//! DNS servers other than Route 53 serve plain records only: no alias, weight, failover role or health check.

use crate::ServiceContext;
use crate::dns::{RecordData, RecordKind, RecordSet, RoutingPolicy, TrafficRecord};
use crate::problems::{Problems, is_host};

pub fn check(context: &ServiceContext<'_>, record: &TrafficRecord, path: &str, problems: &mut Problems) {
    let zone = record.zone_id.as_str();
    let is_zone = is_host(zone);
    problems.require(
        is_zone,
        &format!("{path}.zone-id"),
        format!("{zone:?} is not the name of a zone"),
        "with `routing: rfc2136` and `mesh-dns`, write the name of the zone: lower case, without the final dot",
    );
    let is_apex = record.record == zone;
    let is_within = is_apex || record.record.strip_suffix(zone).is_some_and(|prefix| prefix.ends_with('.'));
    problems.require(
        !is_zone || is_within,
        &format!("{path}.record"),
        format!("{} is not in zone {zone}", record.record),
        "correct `zone-id` or `record`",
    );
    problems.require(
        record.variants.is_empty()
            || record.routing.provider().weights_unsupported_reason(context.service, record).is_none(),
        &format!("{path}.variants"),
        "variants of a name that does not support weights",
        "traffic can be shifted with `routing: route53-records` and `mesh-dns`",
    );
    let active = record.active.iter().map(|(region, sets)| (format!("{path}.active.{region}"), sets));
    let variants =
        record.variants.iter().map(|(name, variant)| (format!("{path}.variants.{name}.answers"), &variant.answers));
    for (field_path, sets) in active.chain(variants) {
        for (i, set) in sets.iter().enumerate() {
            let field_path = format!("{field_path}[{i}]");
            problems.require(
                is_plain(set),
                &field_path,
                "an alias, weight, failover role or health check, which only Route 53 supports",
                "write `type`, `ttl` and `values` alone",
            );
            problems.require(
                !is_apex || set.kind != RecordKind::Cname,
                &field_path,
                format!("a CNAME for {zone}, the zone apex, which cannot have one"),
                "write its addresses (A, AAAA)",
            );
        }
    }
}

fn is_plain(set: &RecordSet) -> bool {
    set.routing == RoutingPolicy::Simple
        && set.health_check_id.is_none()
        && matches!(set.data, RecordData::Values { .. })
}
