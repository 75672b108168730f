//! Finds what else answers for a name or writes its records: other zones, other record types, other controllers.

use mesh_core::diagnostics::{Diagnostic, Zone};
use mesh_core::manifest::{Manifest, Risk, TrafficRecord};
use mesh_provider_api::records::is_same_name;
use mesh_providers::aws::error::ReadError;
use mesh_providers::aws::lists::Listing;
use mesh_providers::diagnostics::{DiagnosticContext, read_failure, with_timeout};

use crate::dns::provider::zone_issue::ZoneIssue;
use crate::dynamodb::provider::client::DynamodbClient;
use crate::route53::provider::client::{NearbyRecord, Route53Client};
use crate::route53::provider::owners::owners;

/// Pages of a name's neighbours: 3000 sets, in about four seconds.
const NEIGHBOUR_PAGES_MAX: usize = 10;

pub(super) async fn check_controllers(
    route53: &Route53Client,
    subject: &str,
    traffic: &TrafficRecord,
) -> Result<Vec<Diagnostic>, ReadError> {
    let neighbours = route53.nearby_records(&traffic.zone_id, &traffic.record, NEIGHBOUR_PAGES_MAX).await?;
    Ok(evaluate_owners(subject, &traffic.record, &neighbours))
}

fn evaluate_owners(subject: &str, record: &str, neighbours: &Listing<NearbyRecord>) -> Vec<Diagnostic> {
    let owners = owners(record, &neighbours.items);
    if owners.is_empty() && neighbours.truncated {
        let text = format!(
            "it is not known whether a DNS controller owns the name: its zone has more than the {} record sets that were read",
            neighbours.items.len()
        );
        let hint = "check for a TXT record with `heritage=external-dns` and a similar name: aws route53 \
         list-resource-record-sets";
        return vec![Diagnostic::warning(subject, text, hint)];
    }
    owners.iter().map(|owner| controller_warning(subject, owner)).collect()
}

/// external-dns with `--registry=dynamodb` marks nothing in the zone. Its table has this name, unless somebody chose another.
const REGISTRY: &str = "external-dns";

pub(super) async fn check_registry(context: &DiagnosticContext<'_>) -> Option<Diagnostic> {
    let subject = format!("{} dynamodb {REGISTRY}", context.region);
    match with_timeout(&subject, DynamodbClient::new(&context.aws).table(REGISTRY)).await {
        Ok(read) => evaluate_registry(&subject, read.map(drop)),
        Err(diagnostic) => Some(diagnostic),
    }
}

fn evaluate_registry(subject: &str, read: Result<(), ReadError>) -> Option<Diagnostic> {
    match read {
        Ok(()) => Some(Diagnostic::warning(
            subject,
            "is the registry of a DNS controller, which marks nothing in the zone: it may own names of this service, and would then \
             undo a failover within minutes",
            format!(
                "list them: aws dynamodb scan --table-name {REGISTRY}; exclude them from the controller \
                 (annotate the Ingress or Service with external-dns.alpha.kubernetes.io/controller: none)"
            ),
        )),
        Err(ReadError::NotFound(_)) => None,
        // Most accounts have no such table, so a denied request is only a warning.
        Err(ReadError::Denied { reason, .. }) => Some(Diagnostic::warning(
            subject,
            format!("it is not known whether a DNS controller keeps its registry there: {reason}"),
            "allow dynamodb:DescribeTable to the agents' role (deploy/iam has the policy)",
        )),
        Err(error) => Some(read_failure(subject, error)),
    }
}

fn controller_warning(subject: &str, owner: &str) -> Diagnostic {
    let text = format!(
        "is owned by a DNS controller ({owner}), which restores its own records: it would undo a failover within \
         minutes"
    );
    let hint = "exclude the record from the controller (external-dns: annotate the Ingress or Service with \
     external-dns.alpha.kubernetes.io/controller: none, or use --policy=create-only), then delete its TXT record";
    Diagnostic::warning(subject, text, hint)
}

/// `None` for a zone in which the manifest moves the name, too.
pub(super) fn check_other_zone(
    subject: &str,
    manifest: &Manifest,
    traffic: &TrafficRecord,
    issue: &ZoneIssue,
) -> Option<Diagnostic> {
    let is_managed = |zone: &Zone| {
        manifest.traffic.iter().any(|other| other.zone_id == zone.id && is_same_name(&other.record, &traffic.record))
    };
    let (text, hint) = issue.describe(&traffic.zone_id);
    Some(match issue {
        ZoneIssue::AnsweredFrom { zone, .. } | ZoneIssue::AlsoIn { zone, .. } if is_managed(zone) => return None,
        ZoneIssue::AnsweredFrom { .. } => Diagnostic::problem(subject, text, hint),
        ZoneIssue::Unreadable(error) => read_failure(subject, error.clone()),
        ZoneIssue::Ambiguous { .. } | ZoneIssue::NotVisible | ZoneIssue::AlsoIn { .. }
            if !manifest.accepts(Risk::OtherDnsZone) =>
        {
            // An unconfirmed conflict does not stop a failover, so it prevents enabling the service instead.
            let hint = format!("{hint}; or {}", Risk::OtherDnsZone.acceptance_hint());
            match matches!(issue, ZoneIssue::AlsoIn { .. }) {
                true => Diagnostic::problem(subject, text, hint),
                false => Diagnostic::unknown(subject, text, hint),
            }
        }
        ZoneIssue::Ambiguous { .. } | ZoneIssue::NotVisible | ZoneIssue::AlsoIn { .. } | ZoneIssue::Truncated(_) => {
            Diagnostic::warning(subject, text, hint)
        }
    })
}

#[cfg(test)]
mod tests {
    use mesh_core::diagnostics::DiagnosticLevel;

    use super::*;

    #[test]
    fn neighbours_that_were_not_all_read_never_prove_that_no_controller_owns_the_name() {
        let evaluate = |truncated| evaluate_owners("x", "api.example.com", &Listing { items: Vec::new(), truncated });
        assert!(matches!(evaluate(true).as_slice(), [diagnostic] if diagnostic.text.contains("not known")));
        assert!(evaluate(false).is_empty());
    }

    #[test]
    fn a_dns_controller_with_a_dynamodb_registry_is_reported() {
        assert!(evaluate_registry("x", Ok(())).is_some_and(|diagnostic| diagnostic.level == DiagnosticLevel::Warning));
        assert_eq!(evaluate_registry("x", Err(ReadError::NotFound(String::new()))), None);
        let denied = evaluate_registry("x", Err(ReadError::denied("dynamodb:DescribeTable", "AccessDenied")));
        assert!(
            denied.is_some_and(|diagnostic| diagnostic.level == DiagnosticLevel::Warning),
            "denied is not absent, and no problem either"
        );
    }
}
