use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::kinds::api_gateway::ApiStage;
use mesh_core::lease::{LEASE_DEFAULT, MARGIN_DEFAULT};
use mesh_core::manifest::Fence;
use mesh_core::model::ids::{Name, RegionId};
use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::IgnoredAny;

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) enum FenceKeys {
    /// Dead-man fence: a proxy in front of the writer polls an agent of its region, and closes sessions when the region
    /// may not write.
    LeaseEndpoint(DeadMan),
    /// Dead-man fence: a unit on the writer's own host stops the writer when the region may not write.
    Watchdog(DeadMan),
    /// An agent of the region runs the fence step of a postgresql resource.
    Database(#[schemars(with = "String", extend("enum" = ["postgresql-read-only"]))] IgnoredAny),
    /// An agent fences its region with the command of this name in its own configuration.
    Hook(#[schemars(with = "Name")] String),
    /// An agent of the region blocks all requests to an HTTP API. That proves nothing, so it needs another fence beside
    /// it.
    ApiGatewayThrottle {
        /// Its name: 1 to 40 of a-z, 0-9, '-', '.', '_'. Steps of a plan are named after it.
        #[schemars(with = "Name")]
        name: String,
        /// http: an HTTP API. Other kinds need a hook.
        #[serde(rename = "kind")]
        #[schemars(extend("enum" = ["http"], "default" = "http", "x-refused" = {
            "rest": "a REST API (apigateway, not apigatewayv2) is not throttled by the mesh: use a `hook` of your own",
            "websocket": "the connections of a WebSocket API outlast a throttle: use a `hook` of your own"
        }))]
        _kind: String,
        /// The stage in each region.
        stages: BTreeMap<RegionId, ApiStage>,
    },
    /// accepted: a failover proceeds even if the old region cannot be fenced, so two regions may accept writes.
    Unfenced(#[schemars(with = "String", extend("enum" = ["accepted"]))] IgnoredAny),
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct DeadMan {
    /// Longest time from the expiry of the write lease to the end of the last write: check interval, session kill,
    /// request.
    reaction: Duration,
}

#[derive(Deserialize, JsonSchema)]
#[serde(default)]
pub(super) struct LeaseKeys {
    /// How long a region may write after its agents' last contact with the leader.
    pub length: Duration,
    /// Extra wait after a lease: longer than any pause that stops every clock of an agent's machine.
    pub margin: Duration,
}

impl Default for LeaseKeys {
    fn default() -> Self {
        Self { length: LEASE_DEFAULT, margin: MARGIN_DEFAULT }
    }
}

impl From<FenceKeys> for Fence {
    fn from(keys: FenceKeys) -> Self {
        match keys {
            FenceKeys::LeaseEndpoint(DeadMan { reaction }) => Self::LeaseEndpoint { reaction },
            FenceKeys::Watchdog(DeadMan { reaction }) => Self::Watchdog { reaction },
            FenceKeys::Database(IgnoredAny) => Self::PostgresqlReadOnly,
            FenceKeys::Hook(name) => Self::Hook { name },
            FenceKeys::ApiGatewayThrottle { name, stages, .. } => Self::ApiGatewayThrottle { name, stages },
            FenceKeys::Unfenced(IgnoredAny) => Self::Unfenced,
        }
    }
}
