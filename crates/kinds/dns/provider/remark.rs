//! Findings about other zones that may answer for a name.

use mesh_core::diagnostics::Zone;
use mesh_providers::aws::error::ReadError;

const COMPARE: &str = "compare `dig +short NS` of the zone's name with `aws route53 get-hosted-zone --id ZONE`, and write the \
                       zone that is delegated to as `zone-id`";
#[derive(Clone, Debug)]
pub(crate) enum Remark {
    /// Resolvers are led to the name servers of this other zone. `has_token`: the mesh may move the name there, too.
    AnsweredFrom {
        zone: Zone,
        has_token: bool,
    },
    /// Other public zones cover the name, and DNS does not show which one is asked.
    Undecided {
        zones: Vec<Zone>,
    },
    /// Resolvers show neither the zone's token nor, before there is one, its name servers.
    NotShown,
    /// The name has records in this zone, too, and one of the two zones is private.
    AlsoIn {
        zone: Zone,
        has_token: bool,
    },
    /// The account has more zones than the given number that was read.
    Cut(usize),
    Unread(ReadError),
}

impl Remark {
    /// Describes the remark for the name in zone `own`. Returns the finding and a remedy.
    pub(crate) fn words(&self, own: &str) -> (String, String) {
        let named = |zone: &Zone| format!("{} ({})", zone.id, zone.name);
        let by_hand = || "look for other zones of this name: aws route53 list-hosted-zones-by-name".to_owned();
        match self {
            Self::AnsweredFrom { zone, .. } => (
                format!(
                    "is not answered from zone {own}, but from another: {}. A change in zone {own} reaches no client",
                    named(zone)
                ),
                format!("write `zone-id: {}`", zone.id),
            ),
            Self::Undecided { zones } => (
                format!(
                    "lies in several public zones, and it is not known which one resolvers ask: {own}, {}",
                    zones.iter().map(named).collect::<Vec<_>>().join(", ")
                ),
                COMPARE.to_owned(),
            ),
            Self::NotShown => (
                format!(
                    "is in zone {own}, and resolvers do not show what is in that zone: it is new, or they ask another zone"
                ),
                format!("ask again in 15 minutes, and if nothing has changed, {COMPARE}"),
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
            Self::Cut(read) => {
                (format!("may be in other zones, too: the account has more than the {read} that were read"), by_hand())
            }
            Self::Unread(error) => (format!("may be in other zones, too: {}", error.clone().reason()), by_hand()),
        }
    }
}
