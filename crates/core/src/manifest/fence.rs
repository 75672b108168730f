//! The fences of a manifest: they stop a region from writing after it has lost its write authority.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::kinds::api_gateway::ApiStage;
use crate::lease::{LEASE_DEFAULT, LeaseTerms, MARGIN_DEFAULT};
use crate::model::ids::RegionId;

/// The `fence` list of a manifest and the terms of the leases. A service without fences has no leases: its old region
/// is fenced by the steps of a run, or by a two-person data-loss approval.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fencing {
    pub fences: Vec<Fence>,
    /// The length of a lease and of a promise.
    pub length: Duration,
    pub margin: Duration,
}

impl Default for Fencing {
    fn default() -> Self {
        Self { fences: Vec::new(), length: LEASE_DEFAULT, margin: MARGIN_DEFAULT }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "fence")]
pub enum Fence {
    /// Dead-man: a proxy or load balancer in front of the writer asks an agent of its own region whether the region may
    /// write, and cuts open sessions within `reaction` of the first negative or missing answer.
    LeaseEndpoint { reaction: Duration },
    /// Dead-man: a unit on the writer's own host that stops the writer within `reaction` of the lease's end.
    Watchdog { reaction: Duration },
    /// Active: the fence step of a `postgresql` resource.
    PostgresqlReadOnly,
    /// Active: an operation that the operator allowed the agents to run.
    Hook { name: String },
    /// Active, but not a proof: API Gateway documents its limits as best effort. It stops requests in addition to the
    /// fence that stops the region's writes.
    ApiGatewayThrottle { name: String, stages: BTreeMap<RegionId, ApiStage> },
    /// Explicitly no fence: a failover proceeds even if the old region cannot be fenced.
    Unfenced,
}

impl Fencing {
    /// Whether the service has leases.
    pub fn is_leased(&self) -> bool {
        self.fences.iter().any(Fence::requires_lease)
    }

    pub const fn terms(&self) -> LeaseTerms {
        LeaseTerms { length: self.length, margin: self.margin }
    }

    /// The time that the slowest dead-man fence needs, counted from the end of the write lease.
    pub fn dead_man_reaction(&self) -> Option<Duration> {
        self.fences.iter().filter_map(Fence::dead_man_reaction).max()
    }

    /// Whether the region is fenced without an agent once its leases have ended. This needs a dead-man fence, and no
    /// fence that depends on an agent.
    pub fn is_self_fencing(&self) -> bool {
        self.dead_man_reaction().is_some() && !self.fences.iter().any(Fence::needs_agent)
    }

    pub fn accepts_unfenced(&self) -> bool {
        self.fences.contains(&Fence::Unfenced)
    }

    pub fn hooks(&self) -> impl Iterator<Item = &str> {
        self.fences.iter().filter_map(|fence| match fence {
            Fence::Hook { name } => Some(name.as_str()),
            Fence::LeaseEndpoint { .. }
            | Fence::Watchdog { .. }
            | Fence::PostgresqlReadOnly
            | Fence::ApiGatewayThrottle { .. }
            | Fence::Unfenced => None,
        })
    }

    /// The stages that are throttled, by the name of their fence.
    pub fn throttled(&self) -> impl Iterator<Item = (&str, &BTreeMap<RegionId, ApiStage>)> {
        self.fences.iter().filter_map(|fence| match fence {
            Fence::ApiGatewayThrottle { name, stages } => Some((name.as_str(), stages)),
            Fence::LeaseEndpoint { .. }
            | Fence::Watchdog { .. }
            | Fence::PostgresqlReadOnly
            | Fence::Hook { .. }
            | Fence::Unfenced => None,
        })
    }
}

impl Fence {
    const fn dead_man_reaction(&self) -> Option<Duration> {
        match self {
            Self::LeaseEndpoint { reaction } | Self::Watchdog { reaction } => Some(*reaction),
            Self::PostgresqlReadOnly | Self::Hook { .. } | Self::ApiGatewayThrottle { .. } | Self::Unfenced => None,
        }
    }

    /// Whether only a step of a run can apply this fence.
    const fn needs_agent(&self) -> bool {
        match self {
            Self::PostgresqlReadOnly | Self::Hook { .. } => true,
            Self::LeaseEndpoint { .. } | Self::Watchdog { .. } | Self::ApiGatewayThrottle { .. } | Self::Unfenced => {
                false
            }
        }
    }

    /// Whether this fence counts in deciding that the region is fenced.
    const fn requires_lease(&self) -> bool {
        !matches!(self, Self::ApiGatewayThrottle { .. })
    }
}
