//! Record sets that Route 53 would refuse, or that would leave a name without an answer (invariant NeverEmpty).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr};

use super::RoutingMechanism;
use crate::dns::{RecordData, RecordKind, RecordSet, Routing, RoutingPolicy, TrafficRecord};
use crate::problems::{ITEMS_MAX, Problems, RECORD_SETS_MAX, check_regions, check_text, is_host};
use crate::{ServiceContext, WriterMode};

pub(super) fn check(context: &ServiceContext<'_>, record: &TrafficRecord, path: &str, problems: &mut Problems) {
    check_text(&record.zone_id, &format!("{path}.zone-id"), problems);
    problems.require(
        !record.zone_id.contains('/'),
        &format!("{path}.zone-id"),
        "contains a '/'",
        "write the id alone, without /hostedzone/",
    );
    // Route 53 answers a wildcard for every name below it that has no record of its own.
    problems.require(
        is_host(record.record.strip_prefix("*.").unwrap_or(&record.record)),
        &format!("{path}.record"),
        format!("{:?} is not a fully qualified name", record.record),
        "lower case, at least two labels, without the final dot; a wildcard begins with `*.`",
    );
    let field_path = format!("{path}.{}", if record.tracks_writer { "writer" } else { "active" });
    if record.tracks_writer {
        problems.require(
            context.writer == WriterMode::Single && record.routing == Routing::Route53Records,
            &field_path,
            "only a service with a single writer has such a name",
            "only a service with `writer: single` has one, and its name is moved by `routing: route53-records`",
        );
    }
    check_regions(context, record.active.keys(), &field_path, problems);
    for region in context.regions.keys().filter(|region| !record.active.contains_key(region)) {
        problems.add(
            &field_path,
            format!("has no records for {region}"),
            "specify the records to publish while each region is active",
        );
    }
    for (region, sets) in &record.active {
        check_record_sets(sets, &format!("{field_path}.{region}"), problems);
    }
    check_variants(context, record, path, problems);
    record.routing.provider().check(context, record, path, problems);
    problems.require(
        record.health_endpoints.is_empty() || record.routing.mechanism() == RoutingMechanism::HealthChecks,
        &format!("{path}.health-endpoints"),
        "they are used only with `routing: route53-health`",
        "write `routing: route53-health` beside them, or leave them out",
    );
}

fn check_variants(context: &ServiceContext<'_>, record: &TrafficRecord, path: &str, problems: &mut Problems) {
    problems.require(
        record.variants.len() <= ITEMS_MAX,
        &format!("{path}.variants"),
        format!("{} variants", record.variants.len()),
        format!("at most {ITEMS_MAX}"),
    );
    for (name, variant) in &record.variants {
        let field_path = format!("{path}.variants.{name}");
        let is_free = !context.regions.keys().any(|region| region.as_str() == name);
        problems.require(
            is_free,
            &field_path,
            "has the name of a region",
            "`active` specifies a region's records: choose another name",
        );
        let is_valid = name.len() <= 32 && mesh_model::ids::StepId::new(name.as_str()).is_ok();
        problems.require(
            is_valid,
            &field_path,
            format!("{name:?} is not a valid name"),
            "1 to 32 of a-z, 0-9, '-', '.', '_'",
        );
        check_regions(context, [&variant.region].into_iter(), &format!("{field_path}.region"), problems);
        let others = context.traffic.iter().filter_map(|other| other.variants.get(name));
        let is_same_region = others.into_iter().all(|other| other.region == variant.region);
        problems.require(
            is_same_region,
            &format!("{field_path}.region"),
            "differs between the DNS names",
            "a variant serves in one region",
        );
        check_record_sets(&variant.answers, &format!("{field_path}.answers"), problems);
    }
}

fn check_record_sets(sets: &[RecordSet], path: &str, problems: &mut Problems) {
    problems.require(
        (1..=RECORD_SETS_MAX).contains(&sets.len()),
        path,
        format!("{} record sets", sets.len()),
        format!("1 to {RECORD_SETS_MAX}: an empty answer is never published"),
    );
    let has_cname = sets.iter().any(|set| set.kind == RecordKind::Cname);
    problems.require(
        !has_cname || sets.iter().all(|set| set.kind == RecordKind::Cname),
        path,
        "a CNAME beside other types",
        "a name with a CNAME has nothing else (RFC 1034, 3.6.2)",
    );
    let mut keys = BTreeSet::new();
    let mut by_kind: BTreeMap<RecordKind, Vec<&RecordSet>> = BTreeMap::new();
    for (i, set) in sets.iter().enumerate() {
        let field_path = format!("{path}[{i}]");
        problems.require(
            keys.insert((set.kind, set.set_identifier.clone())),
            &field_path,
            "same type and set identifier as another",
            "give each its own set-identifier",
        );
        let simple = set.routing == RoutingPolicy::Simple;
        problems.require(
            simple == set.set_identifier.is_none(),
            &field_path,
            "weighted and failover sets have a set-identifier, simple ones none",
            "add or drop set-identifier, weight or failover",
        );
        problems.require(
            !set.lacks_health_check(),
            &field_path,
            "a primary failover set that is not an alias and has no health check: Route 53 refuses it",
            "name its health-check-id (aws route53 create-health-check), or use weighted sets",
        );
        check_record_data(set, &field_path, problems);
        by_kind.entry(set.kind).or_default().push(set);
    }
    for sets in by_kind.values() {
        check_routing(sets, path, problems);
    }
}

fn check_routing(sets: &[&RecordSet], path: &str, problems: &mut Problems) {
    let family = |routing: RoutingPolicy| match routing {
        RoutingPolicy::Simple => 0,
        RoutingPolicy::Weighted(_) => 1,
        RoutingPolicy::FailoverPrimary | RoutingPolicy::FailoverSecondary => 2,
    };
    let families: BTreeSet<u8> = sets.iter().map(|set| family(set.routing)).collect();
    problems.require(
        families.len() == 1,
        path,
        "simple, weighted and failover sets are mixed",
        "Route 53 allows one routing policy for a name and type",
    );
    let weights: Vec<u8> = sets
        .iter()
        .filter_map(|set| match set.routing {
            RoutingPolicy::Weighted(weight) => Some(weight),
            RoutingPolicy::Simple | RoutingPolicy::FailoverPrimary | RoutingPolicy::FailoverSecondary => None,
        })
        .collect();
    problems.require(
        weights.is_empty() || weights.iter().any(|weight| *weight > 0),
        path,
        "all weights are zero",
        "Route 53 would then weight them equally: leave at least one above zero",
    );
    for role in [RoutingPolicy::FailoverPrimary, RoutingPolicy::FailoverSecondary] {
        let count = sets.iter().filter(|set| set.routing == role).count();
        problems.require(count <= 1, path, "two failover sets with the same role", "one primary, one secondary");
    }
}

fn check_record_data(set: &RecordSet, path: &str, problems: &mut Problems) {
    match &set.data {
        RecordData::Values { ttl_seconds, values } => {
            problems.require(
                *ttl_seconds <= 86_400,
                &format!("{path}.ttl"),
                "more than a day",
                "use 60s or less, so that traffic moves quickly",
            );
            problems.require(
                (1..=ITEMS_MAX).contains(&values.len()),
                &format!("{path}.values"),
                format!("{} values", values.len()),
                "1 to 16",
            );
            for value in values {
                let is_valid = match set.kind {
                    RecordKind::A => value.parse::<Ipv4Addr>().is_ok(),
                    RecordKind::Aaaa => value.parse::<Ipv6Addr>().is_ok(),
                    RecordKind::Cname => is_host(value.trim_end_matches('.')) && values.len() == 1,
                };
                problems.require(
                    is_valid,
                    &format!("{path}.values"),
                    format!("{value:?} is not a value of type {}", set.kind.as_str()),
                    "an address for A and AAAA, one host name for CNAME",
                );
            }
        }
        RecordData::Alias { zone_id, dns_name, .. } => {
            check_text(zone_id, &format!("{path}.alias.zone-id"), problems);
            problems.require(
                is_host(&dns_name.trim_end_matches('.').to_ascii_lowercase()),
                &format!("{path}.alias.dns-name"),
                format!("{dns_name:?} is not a valid name"),
                "the DNS name of the load balancer, as the console shows it",
            );
            problems.require(
                set.kind != RecordKind::Cname,
                path,
                "an alias of type CNAME",
                "a load balancer's alias has type A or AAAA",
            );
        }
    }
}
