//! The types of a manifest that kinds use, too.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum WriterMode {
    /// At most one region may write: a promoted database.
    Single,
    /// All regions write: stateless, or a DynamoDB global table.
    Multi,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RegionRole {
    /// Active when the service is adopted. Exactly one.
    Primary,
    /// May become active.
    Standby,
}

/// 1 to 100, written `80%`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(with = "String", extend("x-type" = "percent", "pattern" = "^(100|[1-9][0-9]?)%$"))]
pub struct Percent(pub u32);

impl Percent {
    pub const fn all() -> Self {
        Self(100)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Risk {
    /// Route 53 answers the PRIMARY record set while no agent of the active standby region answers its health check.
    Route53HealthFailOpen,
    /// Routing controls of ARC have no fencing token.
    LateArcCall,
    /// Some resolvers may answer a name from a zone that the mesh does not change.
    OtherDnsZone,
    /// PostgreSQL reports success without its standby if the wait is cancelled, or `synchronous_commit` is lowered.
    /// With `on-standby-loss: continue`, it also does so beside an unreachable standby that somebody has promoted.
    UnconfirmedCommits,
}

impl Risk {
    pub const ALL: &[Self] =
        &[Self::Route53HealthFailOpen, Self::LateArcCall, Self::OtherDnsZone, Self::UnconfirmedCommits];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Route53HealthFailOpen => "route53-health-fail-open",
            Self::LateArcCall => "late-arc-call",
            Self::OtherDnsZone => "other-dns-zone",
            Self::UnconfirmedCommits => "unconfirmed-commits",
        }
    }

    /// The end of a message that refuses something because of this risk.
    pub fn acceptance_hint(self) -> String {
        format!("accept the risk with `accepted-risks: [{}]` in the manifest", self.name())
    }
}
