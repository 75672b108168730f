//! Finds what else answers for a name or writes its records: other zones, other record types, other controllers.

use mesh_core::diagnostics::{Finding, Zone};
use mesh_core::manifest::{Manifest, Risk, TrafficRecord};
use mesh_provider_api::records::is_same_name;
use mesh_providers::aws::error::ReadError;
use mesh_providers::aws::lists::Listed;
use mesh_providers::survey::{Scene, bounded, failed};

use crate::dns::provider::remark::Remark;
use crate::dynamodb::provider::client::Dynamodb;
use crate::route53::provider::client::{Neighbour, Route53};
use crate::route53::provider::owners::owners;

/// Pages of a name's neighbours: 3000 sets, in about four seconds.
const NEIGHBOUR_PAGES_MAX: usize = 10;

pub(super) async fn controllers(
    route53: &Route53,
    subject: &str,
    traffic: &TrafficRecord,
) -> Result<Vec<Finding>, ReadError> {
    let neighbours = route53.neighbours(&traffic.zone_id, &traffic.record, NEIGHBOUR_PAGES_MAX).await?;
    Ok(judge_owners(subject, &traffic.record, &neighbours))
}

fn judge_owners(subject: &str, record: &str, neighbours: &Listed<Neighbour>) -> Vec<Finding> {
    let owners = owners(record, &neighbours.items);
    if owners.is_empty() && neighbours.more {
        let text = format!(
            "it is not known whether a DNS controller owns the name: its zone has more than the {} record sets that were read",
            neighbours.items.len()
        );
        let remedy = "look for a TXT record with `heritage=external-dns` and a similar name: aws route53 list-resource-record-sets";
        return vec![Finding::warning(subject, text, remedy)];
    }
    owners.iter().map(|owner| controlled(subject, owner)).collect()
}

/// external-dns with `--registry=dynamodb` marks nothing in the zone. Its table has this name, unless somebody chose another.
const REGISTRY: &str = "external-dns";

pub(super) async fn registry(scene: &Scene<'_>) -> Option<Finding> {
    let subject = format!("{} dynamodb {REGISTRY}", scene.region);
    match bounded(&subject, Dynamodb::new(&scene.aws).table(REGISTRY)).await {
        Ok(read) => registered(&subject, read.map(drop)),
        Err(finding) => Some(finding),
    }
}

fn registered(subject: &str, read: Result<(), ReadError>) -> Option<Finding> {
    match read {
        Ok(()) => Some(Finding::warning(
            subject,
            "is the registry of a DNS controller, which marks nothing in the zone: it may own names of this service, and would then \
             undo a failover within minutes",
            format!(
                "look for them: aws dynamodb scan --table-name {REGISTRY}; take them away from it (annotate the Ingress or Service with \
                 external-dns.alpha.kubernetes.io/controller: none)"
            ),
        )),
        Err(ReadError::NotFound(_)) => None,
        // Most accounts have no such table, so a denied request is only a warning.
        Err(ReadError::Denied { reason, .. }) => Some(Finding::warning(
            subject,
            format!("it is not known whether a DNS controller keeps its registry there: {reason}"),
            "allow dynamodb:DescribeTable to the agents' role (deploy/iam has the policy)",
        )),
        Err(error) => Some(failed(subject, error)),
    }
}

fn controlled(subject: &str, owner: &str) -> Finding {
    let text = format!(
        "is owned by a DNS controller ({owner}), which puts its own records back: it would undo a failover within minutes"
    );
    let remedy = "take the name away from it (external-dns: annotate the Ingress or Service with \
                external-dns.alpha.kubernetes.io/controller: none, or use --policy=create-only), then delete its TXT record";
    Finding::warning(subject, text, remedy)
}

/// `None` for a zone in which the manifest moves the name, too.
pub(super) fn other_zone(
    subject: &str,
    manifest: &Manifest,
    traffic: &TrafficRecord,
    remark: &Remark,
) -> Option<Finding> {
    let is_moved = |zone: &Zone| {
        manifest.traffic.iter().any(|other| other.zone_id == zone.id && is_same_name(&other.record, &traffic.record))
    };
    let (text, remedy) = remark.words(&traffic.zone_id);
    Some(match remark {
        Remark::AnsweredFrom { zone, .. } | Remark::AlsoIn { zone, .. } if is_moved(zone) => return None,
        Remark::AnsweredFrom { .. } => Finding::problem(subject, text, remedy),
        Remark::Unread(error) => failed(subject, error.clone()),
        Remark::Undecided { .. } | Remark::NotShown | Remark::AlsoIn { .. }
            if !manifest.accepts(Risk::OtherDnsZone) =>
        {
            // A failover does not stop for a doubt, so the doubt keeps the service from being armed.
            let remedy = format!("{remedy}; or {}", Risk::OtherDnsZone.how_to_accept());
            match matches!(remark, Remark::AlsoIn { .. }) {
                true => Finding::problem(subject, text, remedy),
                false => Finding::unknown(subject, text, remedy),
            }
        }
        Remark::Undecided { .. } | Remark::NotShown | Remark::AlsoIn { .. } | Remark::Cut(_) => {
            Finding::warning(subject, text, remedy)
        }
    })
}

#[cfg(test)]
mod tests {
    use mesh_core::diagnostics::Level;

    use super::*;

    #[test]
    fn neighbours_that_were_not_all_read_never_prove_that_no_controller_owns_the_name() {
        let found = |more| judge_owners("x", "api.example.com", &Listed { items: Vec::new(), more });
        assert!(matches!(found(true).as_slice(), [one] if one.text.contains("not known")));
        assert!(found(false).is_empty());
    }

    #[test]
    fn a_dns_controller_that_keeps_its_owners_elsewhere_is_named() {
        assert!(registered("x", Ok(())).is_some_and(|found| found.level == Level::Warning));
        assert_eq!(registered("x", Err(ReadError::NotFound(String::new()))), None);
        let denied = registered("x", Err(ReadError::denied("dynamodb:DescribeTable", "AccessDenied")));
        assert!(
            denied.is_some_and(|found| found.level == Level::Warning),
            "denied is not absent, and no problem either"
        );
    }
}
