//! Findings about other zones that may answer for a name.

use mesh_core::diagnostics::Zone;
use mesh_providers::aws::error::ReadError;

const DELEGATION_HINT: &str = "compare `dig +short NS` of the zone's name with `aws route53 get-hosted-zone --id ZONE`, and write the \
                       zone that is delegated to as `zone-id`";
#[derive(Clone, Debug)]
pub(crate) enum ZoneIssue {
    /// The DNS name is delegated to this other zone. `has_token`: the mesh may manage the record there, too.
    AnsweredFrom {
        zone: Zone,
        has_token: bool,
    },
    /// Other public zones cover the name, and DNS does not show which one resolvers query.
    Ambiguous {
        zones: Vec<Zone>,
    },
    /// Resolvers show neither the zone's token nor, before there is one, its name servers.
    NotVisible,
    /// The name has records in this zone, too, and one of the two zones is private.
    AlsoIn {
        zone: Zone,
        has_token: bool,
    },
    /// The account has more zones than the given number that was read.
    Truncated(usize),
    Unreadable(ReadError),
}

impl ZoneIssue {
    /// Describes the issue for the record in `own_zone`. Returns the finding and a remediation.
    pub(crate) fn describe(&self, own_zone: &str) -> (String, String) {
        let label = |zone: &Zone| format!("{} ({})", zone.id, zone.name);
        let manual_hint = || "check for other zones with this name: aws route53 list-hosted-zones-by-name".to_owned();
        match self {
            Self::AnsweredFrom { zone, .. } => (
                format!(
                    "is not answered from zone {own_zone}, but from another: {}. A change in zone {own_zone} reaches no client",
                    label(zone)
                ),
                format!("write `zone-id: {}`", zone.id),
            ),
            Self::Ambiguous { zones } => (
                format!(
                    "is in several public zones, and it is not known which one resolvers query: {own_zone}, {}",
                    zones.iter().map(label).collect::<Vec<_>>().join(", ")
                ),
                DELEGATION_HINT.to_owned(),
            ),
            Self::NotVisible => (
                format!(
                    "is in zone {own_zone}, but resolvers do not return that zone's records: it is new, or they \
                     query another zone"
                ),
                format!("check again in 15 minutes, and if nothing has changed, {DELEGATION_HINT}"),
            ),
            Self::AlsoIn { zone, .. } => (
                match zone.private {
                    true => format!(
                        "exists in the private zone {}, too, which answers inside its VPCs: a failover leaves that as it is",
                        zone.id
                    ),
                    false => format!(
                        "exists in the public zone {}, too, which answers outside the VPCs: a failover leaves that as it is",
                        zone.id
                    ),
                },
                format!("add an entry under `traffic` with `zone-id: {}`, if anything there uses the name", zone.id),
            ),
            Self::Truncated(count) => (
                format!("may be in other zones, too: the account has more than the {count} that were read"),
                manual_hint(),
            ),
            Self::Unreadable(error) => {
                (format!("may be in other zones, too: {}", error.clone().reason()), manual_hint())
            }
        }
    }
}
