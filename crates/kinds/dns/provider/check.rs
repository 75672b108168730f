//! Checks whether Route 53 would accept this change, using the rules by which it refuses batches. This runs before
//! anything is fenced (invariant PreflightComplete).

use std::collections::BTreeSet;

use mesh_core::manifest::{RecordData, RecordKind, RecordSet};
use mesh_core::model::aws::elb;
use mesh_core::model::ids::Token;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::ResourceObservation;
use mesh_provider_api::records::{is_same_name, normalize_name, token_name};
use serde::{Deserialize, Serialize};

use super::batch::ensure_not_empty;
use super::decide::parse_token;
use super::targets::load_balancer;
use super::zone::{LoadBalancerLookup, MissingReferences, RecordListing, ZoneInfo};
use super::zone_issue::ZoneIssue;

#[derive(Default)]
pub(crate) struct NameState {
    pub zone_id: String,
    pub zone: ZoneInfo,
    pub listing: RecordListing,
    pub missing: MissingReferences,
    pub other_zones: Vec<ZoneIssue>,
}

/// The part of the check's read-back that the step that changes the records uses.
#[derive(Serialize, Deserialize)]
pub(super) struct PreflightOutput {
    zone: String,
    /// A person has accepted that the name has no token; the change creates one.
    pub without_token: bool,
    /// Types of the name's other records, which stay as they are.
    others: BTreeSet<String>,
    /// Load balancers whose existence could not be checked.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    unverified_load_balancers: BTreeSet<String>,
    /// See [`mesh_core::plan::job::WARNINGS`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<Problem>,
}

/// Each record that keeps pointing to the old region, with a remedy.
pub(crate) fn service_binding_warnings(listing: &RecordListing) -> impl Iterator<Item = (String, &'static str)> {
    listing.bindings.iter().map(|(kind, name)| {
        let text = format!(
            "has an {kind} record, too, at {name}: clients follow its target and address hints, and a failover \
             does not change it"
        );
        (
            text,
            "remove `ipv4hint` and `ipv6hint` from it and set its target to the DNS name itself, so that clients use \
         the A record",
        )
    })
}

/// `retried` means that a person saw this step refused and retried it.
pub(crate) fn observe(
    own_token: Token,
    record: &str,
    desired: &[RecordSet],
    state: &NameState,
    retried: bool,
) -> ResourceObservation {
    let NameState { zone_id, zone, listing, missing, other_zones } = state;
    if let Some(note) = lock_problem(zone) {
        return ResourceObservation::Pending { note: note.to_string() };
    }
    let mut reasons = refusals(record, desired, zone, listing, missing);
    let mut warnings: Vec<Problem> =
        service_binding_warnings(listing).map(|(text, hint)| Problem::new(format!("{record} {text}"), hint)).collect();
    for issue in other_zones {
        let (text, hint) = issue.describe(zone_id);
        match issue {
            ZoneIssue::AnsweredFrom { has_token: false, .. } => {
                reasons.push(Problem::new(format!("{record} {text}"), hint))
            }
            // A step has no access to the manifest. A token in that zone suggests that another `traffic` entry manages
            // it.
            ZoneIssue::AnsweredFrom { has_token: true, .. } => {
                warnings.push(Problem::new(
                    format!("{record} {text}"),
                    format!("unless another entry under `traffic` has that zone, {hint}"),
                ));
            }
            ZoneIssue::AlsoIn { has_token: true, .. } => {}
            ZoneIssue::AlsoIn { has_token: false, .. }
            | ZoneIssue::Ambiguous { .. }
            | ZoneIssue::NotVisible
            | ZoneIssue::Truncated(_)
            | ZoneIssue::Unreadable(_) => warnings.push(Problem::new(format!("{record} {text}"), hint)),
        }
    }
    let mut without_token = false;
    match parse_token(record, &listing.tokens) {
        Ok(Some((_, token))) if token.generation > own_token.generation => {
            return ResourceObservation::Superseded { current: format!("token {token} at {record}") };
        }
        Ok(Some(_)) => {}
        Ok(None) if retried => without_token = true,
        Ok(None) => reasons.push(Problem::new(
            format!("{record} has no fencing token, so late changes cannot be refused"),
            "create it with `meshctl traffic init` before a run, or with `meshctl run retry` in a blocked run",
        )),
        Err(reason) => reasons.push(reason),
    }
    if !reasons.is_empty() {
        return ResourceObservation::blocked(reasons.iter().map(Problem::to_string).collect::<Vec<_>>().join("; "));
    }
    let unverified_load_balancers = missing.failed_lookups().map(|(name, _)| name.to_owned()).collect();
    warnings.extend(unknown_record_protection(record, missing));
    let others = listing.other_types.clone();
    let preflight_output =
        PreflightOutput { zone: zone.name.clone(), without_token, others, unverified_load_balancers, warnings };
    match serde_json::to_string(&preflight_output) {
        Ok(read_back) => ResourceObservation::Satisfied { read_back },
        Err(error) => ResourceObservation::blocked(format!("the result of the check cannot be encoded: {error}")),
    }
}

pub(super) fn unknown_record_protection(record: &str, missing: &MissingReferences) -> Option<Problem> {
    missing.protected.is_none().then(|| {
        Problem::new(
            format!("it is not known whether Route 53 protects {record} from changes"),
            "if this persists, allow route53:ListResourceRecordSetProtections to the agents' role (deploy/iam \
             has the policy)",
        )
    })
}

fn lock_problem(zone: &ZoneInfo) -> Option<Problem> {
    zone.is_locked.then(|| {
        Problem::new(
            format!(
                "zone {} accepts no changes while Route 53 enables or disables its accelerated recovery",
                zone.name
            ),
            "wait until that has finished",
        )
    })
}

/// Why the zone would refuse the desired record sets of `record`; empty if no reason is known. These are the rules of
/// the preflight check, which `doctor` reports, too.
pub(super) fn refusals(
    record: &str,
    desired: &[RecordSet],
    zone: &ZoneInfo,
    listing: &RecordListing,
    missing: &MissingReferences,
) -> Vec<Problem> {
    let mut reasons: Vec<Problem> = lock_problem(zone).into_iter().collect();
    if let Some(owner) = &zone.owner {
        reasons.push(
            format!("zone {} was created by {owner}, and Route 53 allows only that service to change it", zone.name)
                .into(),
        );
    }
    if !is_within(record, &zone.name) {
        reasons.push(Problem::new(format!("{record} is not in zone {}", zone.name), "correct `zone-id`"));
    }
    if !listing.unsupported.is_empty() {
        reasons.push(Problem::new(
            format!("{record} has record sets that no manifest can restore ({})", listing.unsupported.join(", ")),
            "remove or convert them",
        ));
    }
    reasons.extend(ensure_not_empty(desired).err().map(Problem::from));
    if desired.iter().any(|set| set.kind == RecordKind::Cname) {
        if is_same_name(record, &zone.name) {
            reasons.push(Problem::new(
                format!("{record} is the zone apex, which cannot have a CNAME"),
                "use an alias, or addresses",
            ));
        }
        if !listing.other_types.is_empty() {
            let others = listing.other_types.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
            reasons.push(Problem::new(
                format!("{record} has {others} records, which cannot coexist with a CNAME"),
                "use an alias, or addresses",
            ));
        }
    }
    reasons.extend(desired.iter().filter_map(|set| set_problem(set, missing)));
    reasons.extend(desired.iter().filter_map(alias_zone_problem));
    let kinds: BTreeSet<&str> = listing.sets.iter().chain(desired).map(|set| set.kind.as_str()).collect();
    let is_changed = |(name, kind): &&(String, String)| match is_same_name(name, record) {
        true => kinds.contains(kind.as_str()),
        false => is_same_name(name, &token_name(record)) && kind == "TXT",
    };
    reasons.extend(missing.protected.iter().flatten().filter(is_changed).map(|(name, kind)| {
        Problem::new(
            format!("the {kind} records of {name} are protected, and Route 53 refuses every change of them"),
            "delete the protection (aws route53 delete-resource-record-set-protections)",
        )
    }));
    reasons
}

fn set_problem(set: &RecordSet, missing: &MissingReferences) -> Option<Problem> {
    if set.lacks_health_check() {
        return Some(Problem::new(
            "the primary failover set is not an alias and has no health check",
            "name its `health-check-id`",
        ));
    }
    if let Some(check) = set.health_check_id.as_ref().filter(|check| missing.health_checks.contains(*check)) {
        return Some(Problem::new(format!("there is no health check {check}"), "correct `health-check-id`"));
    }
    if let Some(name) =
        load_balancer(set).filter(|name| missing.load_balancers.get(name) == Some(&LoadBalancerLookup::NotFound))
    {
        return Some(Problem::new(format!("there is no load balancer {name}"), "create it, or correct the name"));
    }
    let RecordData::Alias { dns_name, .. } = &set.data else { return None };
    if missing.alias_targets.contains(&normalize_name(dns_name)) {
        return Some(
            format!("the alias points at {dns_name}, which has no {} record in its zone", set.kind.as_str()).into(),
        );
    }
    None
}

fn alias_zone_problem(set: &RecordSet) -> Option<Problem> {
    let RecordData::Alias { zone_id, dns_name, .. } = &set.data else { return None };
    let expected_zone = elb::zone_of(dns_name).filter(|zone| zone != zone_id)?;
    let zone_region =
        elb::region_of_zone(zone_id).map(|zone_region| format!(", which is that of {zone_region}")).unwrap_or_default();
    let alias = elb::region_of(dns_name).map(|region| format!(" of {region}")).unwrap_or_default();
    Some(Problem::new(
        format!("the alias names zone {zone_id}{zone_region}, and {dns_name} is in zone {expected_zone}"),
        format!("write `zone-id: {expected_zone}` for the alias{alias}"),
    ))
}

pub(crate) fn is_within(record: &str, zone: &str) -> bool {
    let (record, zone) = (normalize_name(record), normalize_name(zone));
    record == zone || record.strip_suffix(&zone).is_some_and(|prefix| prefix.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use mesh_core::manifest::RoutingPolicy;

    use super::*;

    fn zone() -> ZoneInfo {
        ZoneInfo { name: "example.com".to_owned(), ..ZoneInfo::default() }
    }

    fn set(kind: RecordKind, routing: RoutingPolicy, value: &str) -> RecordSet {
        RecordSet {
            kind,
            set_identifier: None,
            routing,
            health_check_id: None,
            data: RecordData::Values { ttl_seconds: 60, values: vec![value.to_owned()] },
        }
    }

    fn alias(zone_id: &str, dns_name: &str) -> RecordSet {
        let data = RecordData::Alias {
            zone_id: zone_id.to_owned(),
            dns_name: dns_name.to_owned(),
            evaluate_target_health: true,
        };
        RecordSet { data, ..set(RecordKind::A, RoutingPolicy::Simple, "") }
    }

    #[track_caller]
    fn assert_refused(record: &str, desired: RecordSet, zone: &ZoneInfo, listing: &RecordListing, fragment: &str) {
        let missing = MissingReferences {
            health_checks: ["gone".to_owned()].into(),
            alias_targets: ["old.example.com".to_owned()].into(),
            load_balancers: [
                ("gone-1.us-west-2.elb.amazonaws.com".to_owned(), LoadBalancerLookup::NotFound),
                (
                    "shop-1.us-west-2.elb.amazonaws.com".to_owned(),
                    LoadBalancerLookup::Unknown("no resolver answered".to_owned()),
                ),
            ]
            .into(),
            protected: Some([("api.example.com".to_owned(), "AAAA".to_owned())].into()),
        };
        let reasons = refusals(record, &[desired], zone, listing, &missing);
        assert!(
            reasons.iter().any(|reason| reason.to_string().contains(fragment)),
            "{fragment:?} is not among {reasons:?}"
        );
    }

    #[test]
    fn the_preflight_check_finds_every_reason_for_route_53_to_refuse_a_batch() {
        let (plain, cname) =
            (RecordListing::default(), || set(RecordKind::Cname, RoutingPolicy::Simple, "east.example.net"));
        let others = RecordListing { other_types: ["TXT".to_owned()].into(), ..RecordListing::default() };
        assert_refused("example.com", cname(), &zone(), &plain, "cannot have a CNAME");
        assert_refused("api.example.com", cname(), &zone(), &others, "cannot coexist with a CNAME");
        assert_refused("api.example.net", cname(), &zone(), &plain, "is not in zone");
        assert_refused("api.notexample.com", cname(), &zone(), &plain, "is not in zone");
        let primary = set(RecordKind::A, RoutingPolicy::FailoverPrimary, "192.0.2.1");
        assert_refused("api.example.com", primary.clone(), &zone(), &plain, "no health check");
        let checked = RecordSet { health_check_id: Some("gone".to_owned()), ..primary };
        assert_refused("api.example.com", checked, &zone(), &plain, "there is no health check gone");
        assert_refused("api.example.com", alias("Z0", "old.example.com."), &zone(), &plain, "has no A record");
        let gone = alias("Z1H1FL5HABSF5", "gone-1.us-west-2.elb.amazonaws.com.");
        assert_refused("api.example.com", gone, &zone(), &plain, "there is no load balancer gone-1");
        let wrong_zone = alias("Z35SXDOTRQ7X7K", "shop-1.us-west-2.elb.amazonaws.com");
        assert_refused("api.example.com", wrong_zone, &zone(), &plain, "write `zone-id: Z1H1FL5HABSF5`");
        let protected = set(RecordKind::Aaaa, RoutingPolicy::Simple, "2001:db8::1");
        assert_refused("api.example.com", protected, &zone(), &plain, "are protected");
        let managed = ZoneInfo { owner: Some("servicediscovery.amazonaws.com".to_owned()), ..zone() };
        assert_refused(
            "api.example.com",
            alias("Z0", "x.example.com"),
            &managed,
            &plain,
            "allows only that service to change it",
        );
        let locked = ZoneInfo { is_locked: true, ..zone() };
        assert_refused(
            "api.example.com",
            set(RecordKind::A, RoutingPolicy::Simple, "192.0.2.1"),
            &locked,
            &plain,
            "accepts no changes",
        );
    }

    #[test]
    fn a_temporarily_locked_zone_is_awaited_before_anything_is_fenced() {
        let state = NameState { zone: ZoneInfo { is_locked: true, ..zone() }, ..NameState::default() };
        let desired = [set(RecordKind::A, RoutingPolicy::Simple, "192.0.2.1")];
        let ResourceObservation::Pending { note } =
            observe(Token::default(), "api.example.com", &desired, &state, false)
        else {
            panic!("it is over soon")
        };
        assert!(note.contains("accelerated recovery"), "{note}");
    }

    #[test]
    fn a_change_that_route_53_accepts_is_not_refused() {
        let desired = [alias("Z1H1FL5HABSF5", "shop-1.us-west-2.elb.amazonaws.com")];
        let others = RecordListing { other_types: ["TXT".to_owned()].into(), ..RecordListing::default() };
        let name = "shop-1.us-west-2.elb.amazonaws.com".to_owned();
        let unknown = MissingReferences {
            load_balancers: [(name, LoadBalancerLookup::Unknown(String::new()))].into(),
            ..MissingReferences::default()
        };
        for missing in [MissingReferences::default(), unknown] {
            assert_eq!(refusals("*.example.com", &desired, &zone(), &others, &missing), Vec::<Problem>::new());
        }
    }
}
