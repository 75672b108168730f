//! Checks whether Route 53 would accept this change, using the rules by which it refuses batches. This runs before
//! anything is fenced (invariant PreflightComplete).

use std::collections::BTreeSet;

use mesh_core::manifest::{RecordData, RecordKind, RecordSet};
use mesh_core::model::aws::elb;
use mesh_core::model::ids::Token;
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::Observation;
use mesh_provider_api::records::{is_same_name, normal_name, token_name};
use serde::{Deserialize, Serialize};

use super::batch::refuse_empty;
use super::decide::the_token;
use super::remark::Remark;
use super::targets::load_balancer;
use super::zone::{Listing, Missing, Target, ZoneSeen};

#[derive(Default)]
pub(crate) struct Seen {
    pub zone_id: String,
    pub zone: ZoneSeen,
    pub listing: Listing,
    pub missing: Missing,
    pub other_zones: Vec<Remark>,
}

/// The part of the check's read-back that the step that changes the records uses.
#[derive(Serialize, Deserialize)]
pub(super) struct Looked {
    zone: String,
    /// A person has accepted that the name has no token; the change creates one.
    pub without_token: bool,
    /// Types of the name's other records, which stay as they are.
    others: BTreeSet<String>,
    /// Load balancers whose existence could not be checked.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    not_looked_up: BTreeSet<String>,
    /// See [`mesh_core::plan::job::WARNINGS`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<Problem>,
}

/// Each record that keeps pointing to the old region, with a remedy.
pub(crate) fn beside_the_address(listing: &Listing) -> impl Iterator<Item = (String, &'static str)> {
    listing.bindings.iter().map(|(kind, name)| {
        let text = format!(
            "has an {kind} record, too, at {name}: clients follow its target and address hints, and a failover leaves it as it is"
        );
        (text, "take `ipv4hint` and `ipv6hint` out of it and let the name itself be its target: then the A record decides")
    })
}

/// `retried` means that a person saw this step refused and retried it.
pub(crate) fn observe(ours: Token, record: &str, wanted: &[RecordSet], seen: &Seen, retried: bool) -> Observation {
    let Seen { zone_id, zone, listing, missing, other_zones } = seen;
    if let Some(note) = locked(zone) {
        return Observation::Pending { note: note.to_string() };
    }
    let mut reasons = refusals(record, wanted, zone, listing, missing);
    let mut warnings: Vec<Problem> =
        beside_the_address(listing).map(|(text, remedy)| Problem::new(format!("{record} {text}"), remedy)).collect();
    for remark in other_zones {
        let (text, remedy) = remark.words(zone_id);
        match remark {
            Remark::AnsweredFrom { has_token: false, .. } => {
                reasons.push(Problem::new(format!("{record} {text}"), remedy))
            }
            // A step does not see the manifest. A token there says that another entry under `traffic` may move the name.
            Remark::AnsweredFrom { has_token: true, .. } => {
                warnings.push(Problem::new(
                    format!("{record} {text}"),
                    format!("unless another entry under `traffic` has that zone, {remedy}"),
                ));
            }
            Remark::AlsoIn { has_token: true, .. } => {}
            Remark::AlsoIn { has_token: false, .. }
            | Remark::Undecided { .. }
            | Remark::NotShown
            | Remark::Cut(_)
            | Remark::Unread(_) => warnings.push(Problem::new(format!("{record} {text}"), remedy)),
        }
    }
    let mut without_token = false;
    match the_token(record, &listing.tokens) {
        Ok(Some((_, token))) if token.generation > ours.generation => {
            return Observation::Superseded { found: format!("token {token} at {record}") };
        }
        Ok(Some(_)) => {}
        Ok(None) if retried => without_token = true,
        Ok(None) => reasons.push(Problem::new(
            format!("{record} has no fencing token, so late changes cannot be refused"),
            "before a run `meshctl traffic init` creates it, in a held run `meshctl run retry` does",
        )),
        Err(reason) => reasons.push(reason),
    }
    if !reasons.is_empty() {
        return Observation::blocked(reasons.iter().map(Problem::to_string).collect::<Vec<_>>().join("; "));
    }
    let not_looked_up = missing.unknown().map(|(name, _)| name.to_owned()).collect();
    warnings.extend(unknown_protection(record, missing));
    let others = listing.others.clone();
    let looked = Looked { zone: zone.name.clone(), without_token, others, not_looked_up, warnings };
    match serde_json::to_string(&looked) {
        Ok(read_back) => Observation::Satisfied { read_back },
        Err(error) => Observation::blocked(format!("the result of the check cannot be encoded: {error}")),
    }
}

pub(super) fn unknown_protection(record: &str, missing: &Missing) -> Option<Problem> {
    missing.protected.is_none().then(|| {
        Problem::new(
            format!("it is not known whether Route 53 protects {record} from changes"),
            "if this stays so, allow route53:ListResourceRecordSetProtections to the agents' role (deploy/iam has the \
             policy)",
        )
    })
}

fn locked(zone: &ZoneSeen) -> Option<Problem> {
    zone.is_locked.then(|| {
        Problem::new(
            format!("zone {} takes no changes while Route 53 switches its accelerated recovery on or off", zone.name),
            "wait until that is over",
        )
    })
}

/// Why the zone would refuse to make `wanted` the answers of `record`; empty if no reason is known. These are the rules of the
/// preflight check, which `doctor` reports, too.
pub(super) fn refusals(
    record: &str,
    wanted: &[RecordSet],
    zone: &ZoneSeen,
    listing: &Listing,
    missing: &Missing,
) -> Vec<Problem> {
    let mut reasons: Vec<Problem> = locked(zone).into_iter().collect();
    if let Some(owner) = &zone.owner {
        reasons.push(format!("zone {} was made by {owner}, and Route 53 lets nobody else change it", zone.name).into());
    }
    if !is_within(record, &zone.name) {
        reasons.push(Problem::new(format!("{record} does not lie in zone {}", zone.name), "correct `zone-id`"));
    }
    if !listing.foreign.is_empty() {
        reasons.push(Problem::new(
            format!("{record} has record sets that no manifest can restore ({})", listing.foreign.join(", ")),
            "remove or convert them",
        ));
    }
    reasons.extend(refuse_empty(wanted).err().map(Problem::from));
    if wanted.iter().any(|set| set.kind == RecordKind::Cname) {
        if is_same_name(record, &zone.name) {
            reasons.push(Problem::new(
                format!("{record} is the zone's own name, which can have no CNAME"),
                "use an alias, or addresses",
            ));
        }
        if !listing.others.is_empty() {
            let others = listing.others.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
            reasons.push(Problem::new(
                format!("{record} has {others} records, beside which there can be no CNAME"),
                "use an alias, or addresses",
            ));
        }
    }
    reasons.extend(wanted.iter().filter_map(|set| refused_set(set, missing)));
    reasons.extend(wanted.iter().filter_map(in_wrong_zone));
    let kinds: BTreeSet<&str> = listing.sets.iter().chain(wanted).map(|set| set.kind.as_str()).collect();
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

fn refused_set(set: &RecordSet, missing: &Missing) -> Option<Problem> {
    if set.lacks_health_check() {
        return Some(Problem::new(
            "the primary failover set is no alias and has no health check",
            "name its `health-check-id`",
        ));
    }
    if let Some(check) = set.health_check_id.as_ref().filter(|check| missing.health_checks.contains(*check)) {
        return Some(Problem::new(format!("there is no health check {check}"), "correct `health-check-id`"));
    }
    if let Some(name) = load_balancer(set).filter(|name| missing.load_balancers.get(name) == Some(&Target::Gone)) {
        return Some(Problem::new(format!("there is no load balancer {name}"), "create it, or correct the name"));
    }
    let RecordData::Alias { dns_name, .. } = &set.data else { return None };
    if missing.alias_targets.contains(&normal_name(dns_name)) {
        return Some(
            format!("the alias points at {dns_name}, which has no {} record in its zone", set.kind.as_str()).into(),
        );
    }
    None
}

fn in_wrong_zone(set: &RecordSet) -> Option<Problem> {
    let RecordData::Alias { zone_id, dns_name, .. } = &set.data else { return None };
    let theirs = elb::zone_of(dns_name).filter(|zone| zone != zone_id)?;
    let of = elb::region_of_zone(zone_id).map(|of| format!(", which is that of {of}")).unwrap_or_default();
    let alias = elb::region_of(dns_name).map(|region| format!(" of {region}")).unwrap_or_default();
    Some(Problem::new(
        format!("the alias names zone {zone_id}{of}, and {dns_name} is in zone {theirs}"),
        format!("write `zone-id: {theirs}` for the alias{alias}"),
    ))
}

pub(crate) fn is_within(record: &str, zone: &str) -> bool {
    let (record, zone) = (normal_name(record), normal_name(zone));
    record == zone || record.strip_suffix(&zone).is_some_and(|front| front.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use mesh_core::manifest::Routing;

    use super::*;

    fn zone() -> ZoneSeen {
        ZoneSeen { name: "example.com".to_owned(), ..ZoneSeen::default() }
    }

    fn set(kind: RecordKind, routing: Routing, value: &str) -> RecordSet {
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
        RecordSet { data, ..set(RecordKind::A, Routing::Simple, "") }
    }

    #[track_caller]
    fn refused(record: &str, wanted: RecordSet, zone: &ZoneSeen, listing: &Listing, words: &str) {
        let missing = Missing {
            health_checks: ["gone".to_owned()].into(),
            alias_targets: ["old.example.com".to_owned()].into(),
            load_balancers: [
                ("gone-1.us-west-2.elb.amazonaws.com".to_owned(), Target::Gone),
                ("shop-1.us-west-2.elb.amazonaws.com".to_owned(), Target::Unknown("no resolver answered".to_owned())),
            ]
            .into(),
            protected: Some([("api.example.com".to_owned(), "AAAA".to_owned())].into()),
        };
        let reasons = refusals(record, &[wanted], zone, listing, &missing);
        assert!(reasons.iter().any(|reason| reason.to_string().contains(words)), "{words:?} is not among {reasons:?}");
    }

    #[test]
    fn whatever_route_53_refuses_a_batch_for_is_known_before() {
        let (plain, cname) = (Listing::default(), || set(RecordKind::Cname, Routing::Simple, "east.example.net"));
        let others = Listing { others: ["TXT".to_owned()].into(), ..Listing::default() };
        refused("example.com", cname(), &zone(), &plain, "can have no CNAME");
        refused("api.example.com", cname(), &zone(), &others, "beside which there can be no CNAME");
        refused("api.example.net", cname(), &zone(), &plain, "does not lie in zone");
        refused("api.notexample.com", cname(), &zone(), &plain, "does not lie in zone");
        let primary = set(RecordKind::A, Routing::FailoverPrimary, "192.0.2.1");
        refused("api.example.com", primary.clone(), &zone(), &plain, "no health check");
        let checked = RecordSet { health_check_id: Some("gone".to_owned()), ..primary };
        refused("api.example.com", checked, &zone(), &plain, "there is no health check gone");
        refused("api.example.com", alias("Z0", "old.example.com."), &zone(), &plain, "has no A record");
        let gone = alias("Z1H1FL5HABSF5", "gone-1.us-west-2.elb.amazonaws.com.");
        refused("api.example.com", gone, &zone(), &plain, "there is no load balancer gone-1");
        let elsewhere = alias("Z35SXDOTRQ7X7K", "shop-1.us-west-2.elb.amazonaws.com");
        refused("api.example.com", elsewhere, &zone(), &plain, "write `zone-id: Z1H1FL5HABSF5`");
        let protected = set(RecordKind::Aaaa, Routing::Simple, "2001:db8::1");
        refused("api.example.com", protected, &zone(), &plain, "are protected");
        let managed = ZoneSeen { owner: Some("servicediscovery.amazonaws.com".to_owned()), ..zone() };
        refused("api.example.com", alias("Z0", "x.example.com"), &managed, &plain, "lets nobody else change it");
        let locked = ZoneSeen { is_locked: true, ..zone() };
        refused(
            "api.example.com",
            set(RecordKind::A, Routing::Simple, "192.0.2.1"),
            &locked,
            &plain,
            "takes no changes",
        );
    }

    #[test]
    fn a_zone_that_is_locked_for_a_while_is_waited_for_before_anything_is_closed() {
        let seen = Seen { zone: ZoneSeen { is_locked: true, ..zone() }, ..Seen::default() };
        let wanted = [set(RecordKind::A, Routing::Simple, "192.0.2.1")];
        let Observation::Pending { note } = observe(Token::default(), "api.example.com", &wanted, &seen, false) else {
            panic!("it is over soon")
        };
        assert!(note.contains("accelerated recovery"), "{note}");
    }

    #[test]
    fn what_route_53_takes_is_not_refused() {
        let wanted = [alias("Z1H1FL5HABSF5", "shop-1.us-west-2.elb.amazonaws.com")];
        let others = Listing { others: ["TXT".to_owned()].into(), ..Listing::default() };
        let name = "shop-1.us-west-2.elb.amazonaws.com".to_owned();
        let unknown = Missing { load_balancers: [(name, Target::Unknown(String::new()))].into(), ..Missing::default() };
        for missing in [Missing::default(), unknown] {
            assert_eq!(refusals("*.example.com", &wanted, &zone(), &others, &missing), Vec::<Problem>::new());
        }
    }
}
