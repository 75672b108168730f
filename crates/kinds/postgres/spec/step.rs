//! The steps on a PostgreSQL server: their parameters, roles and wording.

use std::time::Duration;

use mesh_model::ids::RegionId;
use mesh_model::role::StepRole;
use mesh_model::step_output::StepOutput;
use serde::{Deserialize, Serialize};

use crate::postgres::{PgBouncer, PoolAction, PostgresInstance};
use crate::{FencePurpose, ResourceStep, StepProperties, StepSpec};

/// A statement sent to PostgreSQL carries a deadline on the server's own clock, two seconds after its session began,
/// and does nothing after it. The remainder allows for a clock that is being slewed.
const CALL_LIFETIME: Duration = Duration::from_secs(5);
/// Patroni's API has no deadline. The mesh assumes that a request within one region arrives in this time, or never.
const PATRONI_CALL_LIFETIME: Duration = Duration::from_secs(30);
/// The wait before a repeat for PostgreSQL. Its reads never lag writes, but a sent statement may need a moment to run.
const SETTLE_TIME: Duration = Duration::from_millis(250);
/// The server answers from its catalog, and has no quota of calls.
const FENCE_READ_INTERVAL: Duration = Duration::from_millis(500);

/// What one step does to one server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type")]
pub enum PostgresStep {
    /// Checks that the target can take over: it is in recovery and a replica of `source` (or, with `promoted_ok`,
    /// promoted already). Also records its position.
    #[serde(rename = "postgres-check-replica")]
    CheckReplica {
        instance: PostgresInstance,
        source: PostgresInstance,
        promoted_ok: bool,
        /// The other standbys, which may have received more.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        peers: Vec<PostgresInstance>,
    },
    /// Checks that an agent or Patroni can restart the server as a standby.
    #[serde(rename = "postgres-check-host")]
    CheckHost { instance: PostgresInstance },
    /// Writes the dirty buffers, so that the shutdown is short.
    #[serde(rename = "postgres-checkpoint")]
    Checkpoint { instance: PostgresInstance },
    #[serde(rename = "pgbouncer")]
    Pool { pool: PgBouncer, action: PoolAction },
    /// Stops its writes by the instance's fence method. With `replica_ok`, a server that has become a replica counts as
    /// fenced.
    #[serde(rename = "postgres-fence")]
    Fence { instance: PostgresInstance, replica_ok: bool },
    /// Restores exactly the settings that the fence recorded before it changed them.
    #[serde(rename = "postgres-unfence")]
    Unfence { instance: PostgresInstance },
    /// Waits until the replica has replayed the last WAL of the fenced primary.
    #[serde(rename = "postgres-await-caught-up")]
    AwaitCaughtUp { instance: PostgresInstance },
    /// Waits until the replica streams from `source` and is at most `lag_max` behind it.
    #[serde(rename = "postgres-await-lag")]
    AwaitLag { instance: PostgresInstance, source: PostgresInstance, lag_max: Duration },
    /// Calls pg_promote on the timeline that the check saw, and waits until the server is writable on a newer one.
    #[serde(rename = "postgres-promote")]
    Promote {
        instance: PostgresInstance,
        /// The regions whose servers will rejoin. A replication slot keeps the WAL for each.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        standbys: Vec<RegionId>,
    },
    /// Makes a former primary a replica of `source`, by pg_rewind or a base backup, on its own host. If it has writes that
    /// `source` lacks, a copy of its data directory is kept.
    #[serde(rename = "postgres-rejoin")]
    Rejoin { instance: PostgresInstance, source: PostgresInstance },
    /// Gives the standby the application name of its region.
    #[serde(rename = "postgres-name-standby")]
    NameStandby { instance: PostgresInstance },
    /// Makes commits wait for `standby`, the server of `region`, and proves that it has every confirmed commit.
    #[serde(rename = "postgres-require-standby")]
    RequireStandby {
        instance: PostgresInstance,
        standby: PostgresInstance,
        region: RegionId,
        peers: Vec<PostgresInstance>,
    },
    /// Lets commits succeed without a standby, including those that wait now. Both steps are refused if one of `peers`,
    /// the other servers, accepts writes.
    #[serde(rename = "postgres-release-commits")]
    ReleaseCommits { instance: PostgresInstance, peers: Vec<PostgresInstance> },
    /// Waits until no client is at `source`, and `percent` of the sessions that its fence ended belong to applications that are
    /// connected to `instance` now.
    #[serde(rename = "postgres-clients")]
    Clients { instance: PostgresInstance, source: PostgresInstance, percent: u32 },
}

impl PostgresStep {
    // Names of the steps whose read-backs later steps need.
    pub const CHECK_REPLICA: &str = "postgres-check-replica";
    pub const CHECK_HOST: &str = "postgres-check-host";
    pub const FENCE: &str = "postgres-fence";
    /// A rejoin keeps a diverged data directory under its path, this suffix and the source's timeline.
    pub const RETAINED_SUFFIX: &str = ".before-rejoin-t";

    /// The server that it acts on. `None` for a step on a pool.
    pub const fn instance(&self) -> Option<&PostgresInstance> {
        match self {
            Self::Pool { .. } => None,
            Self::CheckReplica { instance, .. }
            | Self::Fence { instance, .. }
            | Self::Unfence { instance }
            | Self::AwaitCaughtUp { instance }
            | Self::AwaitLag { instance, .. }
            | Self::Promote { instance, .. }
            | Self::Rejoin { instance, .. }
            | Self::CheckHost { instance }
            | Self::Checkpoint { instance }
            | Self::NameStandby { instance }
            | Self::RequireStandby { instance, .. }
            | Self::ReleaseCommits { instance, .. }
            | Self::Clients { instance, .. } => Some(instance),
        }
    }
}

impl StepSpec for PostgresStep {
    fn name(&self) -> &'static str {
        match self {
            Self::CheckReplica { .. } => Self::CHECK_REPLICA,
            Self::CheckHost { .. } => Self::CHECK_HOST,
            Self::Checkpoint { .. } => "postgres-checkpoint",
            Self::NameStandby { .. } => "postgres-name-standby",
            Self::RequireStandby { .. } => "postgres-require-standby",
            Self::ReleaseCommits { .. } => "postgres-release-commits",
            Self::Pool { action, .. } => action.name(),
            Self::Fence { .. } => Self::FENCE,
            Self::Unfence { .. } => "postgres-unfence",
            Self::AwaitCaughtUp { .. } => "postgres-await-caught-up",
            Self::AwaitLag { .. } => "postgres-await-lag",
            Self::Promote { .. } => "postgres-promote",
            Self::Rejoin { .. } => "postgres-rejoin",
            Self::Clients { .. } => "postgres-clients",
        }
    }

    fn role(&self) -> StepRole {
        match self {
            Self::CheckReplica { .. } => StepRole::TargetPreflight,
            Self::CheckHost { .. } => StepRole::Preflight,
            Self::Checkpoint { .. }
            | Self::NameStandby { .. }
            | Self::RequireStandby { .. }
            | Self::ReleaseCommits { .. } => StepRole::Reconfigure,
            Self::Pool { action, .. } => action.role(),
            Self::Fence { .. } => StepRole::Fence,
            Self::Unfence { .. } => StepRole::Unfence,
            Self::AwaitCaughtUp { .. } => StepRole::CatchUp,
            Self::AwaitLag { .. } => StepRole::AwaitLag,
            Self::Promote { .. } => StepRole::Promote,
            Self::Rejoin { .. } => StepRole::Rebuild,
            Self::Clients { .. } => StepRole::Drain,
        }
    }

    fn details(&self, duration: fn(Duration) -> String) -> String {
        match self {
            Self::CheckReplica { instance, source, .. } => format!(
                "check that {} is a replica of {} that can be promoted; changes nothing",
                instance.label(),
                source.label()
            ),
            Self::CheckHost { instance } => {
                format!("check that {} can be restarted and rebuilt; changes nothing", instance.label())
            }
            Self::Checkpoint { instance } => format!("{}: CHECKPOINT", instance.label()),
            Self::NameStandby { instance } => {
                format!("{}: set application_name in primary_conninfo", instance.label())
            }
            Self::RequireStandby { instance, standby, .. } => {
                format!("{}: set synchronous_standby_names to the name of {}", instance.label(), standby.label())
            }
            Self::ReleaseCommits { instance, .. } => format!("{}: empty synchronous_standby_names", instance.label()),
            Self::Pool { pool, action } => action.title(pool),
            Self::Fence { instance, .. } if instance.demotes() => {
                format!("{}: restart as a standby without a primary; open sessions end", instance.label())
            }
            Self::Unfence { instance } if instance.demotes() => {
                format!("{}: make it the primary again", instance.label())
            }
            Self::Fence { instance, .. } => format!(
                "{}: connection limit 0 on every database, new transactions read-only, open sessions ended",
                instance.label()
            ),
            Self::Unfence { instance } => {
                format!("{}: restore the limits and settings that the fence recorded", instance.label())
            }
            Self::AwaitCaughtUp { instance } => {
                format!("wait until {} has replayed the last WAL of the fenced primary", instance.label())
            }
            Self::AwaitLag { instance, source, lag_max } => {
                format!("wait until {} is at most {} behind {}", instance.label(), duration(*lag_max), source.label())
            }
            Self::Clients { instance, source, percent } => format!(
                "wait until {percent} % of the sessions of {} belong to applications that are connected to {}",
                source.label(),
                instance.label()
            ),
            Self::Promote { instance, .. } => {
                format!("promote {} to a newer timeline and admit sessions there", instance.label())
            }
            Self::Rejoin { instance, source } => format!(
                "make {} a replica of {}, by pg_rewind or else by a base backup; diverged data is copied first",
                instance.label(),
                source.label()
            ),
        }
    }

    fn precondition(&self) -> &'static str {
        match self {
            Self::CheckReplica { .. } | Self::CheckHost { .. } | Self::Checkpoint { .. } => "none",
            Self::Pool { .. } => "the admin console answers",
            Self::NameStandby { .. } => "the server is a streaming replica",
            Self::RequireStandby { .. } => {
                "exactly one standby has that name, and no setting lowers synchronous_commit"
            }
            Self::ReleaseCommits { .. } => "the server is a primary, and no newer change was applied",
            Self::Fence { .. } | Self::Unfence { .. } => {
                "the server is a primary, and no newer fence or unfence was applied"
            }
            Self::AwaitCaughtUp { .. } => "the fence's read-back names the last WAL of the primary",
            Self::AwaitLag { .. } => "the server is in recovery",
            Self::Promote { .. } => {
                "the server is in recovery on the timeline that the preflight check recorded, or was promoted \
                 from it"
            }
            Self::Rejoin { .. } => {
                "the agent runs on the server's host and may rebuild the data directory; the source is a primary of the \
                 same cluster on a newer timeline"
            }
            Self::Clients { .. } => "none",
        }
    }

    fn read_back(&self) -> &'static str {
        match self {
            Self::CheckReplica { .. } => "in recovery, with its timeline, its lag and whether it streams",
            Self::CheckHost { .. } => "the data directory, programs and service unit, or Patroni's members",
            Self::Checkpoint { .. } => "the checkpoint has ended",
            Self::NameStandby { .. } => "it streams under that name",
            Self::RequireStandby { .. } => "a probe commit was seen waiting, and the standby has all earlier WAL",
            Self::ReleaseCommits { .. } => "a probe commit succeeds",
            Self::Pool { .. } => "SHOW DATABASES and SHOW SERVERS",
            Self::Fence { instance, .. } if instance.demotes() => "in recovery; the last WAL position is recorded",
            Self::Fence { .. } => {
                "no database accepts sessions, none is open, a write is refused; the last WAL position is \
                 recorded"
            }
            Self::Unfence { .. } => "the previous limits and settings are in effect",
            Self::AwaitCaughtUp { .. } => "the replayed WAL reaches the fenced primary's last",
            Self::AwaitLag { .. } => "in recovery, with a lag that is small enough",
            Self::Promote { .. } => "out of recovery, on a newer timeline, sessions admitted, writable",
            Self::Rejoin { .. } => "streaming, and a new commit of the source is replayed",
            Self::Clients { .. } => "pg_stat_activity of both servers",
        }
    }

    fn properties(&self) -> StepProperties {
        let has_patroni = self.instance().is_some_and(|instance| instance.patroni.is_some());
        let needs_host = match self {
            Self::CheckHost { .. } => !has_patroni,
            Self::Fence { instance, .. } | Self::Unfence { instance } => instance.demotes() && !has_patroni,
            Self::Pool { action, .. } => matches!(action, PoolAction::Check { .. } | PoolAction::Repoint { .. }),
            Self::Rejoin { .. } => true,
            Self::CheckReplica { .. }
            | Self::Checkpoint { .. }
            | Self::NameStandby { .. }
            | Self::RequireStandby { .. }
            | Self::ReleaseCommits { .. }
            | Self::AwaitCaughtUp { .. }
            | Self::AwaitLag { .. }
            | Self::Promote { .. }
            | Self::Clients { .. } => false,
        };
        StepProperties {
            call_lifetime: if has_patroni { PATRONI_CALL_LIFETIME } else { CALL_LIFETIME },
            needs_host,
            changes_pool: matches!(self, Self::Pool { .. }) && self.role() != StepRole::Preflight,
            settle_time: SETTLE_TIME,
            fence_read_interval: FENCE_READ_INTERVAL,
            partial_fence_stops_clients: true,
            database_fence: true,
            reports_log_position: matches!(self, Self::Fence { .. }),
            rebuild_awaits_replication: matches!(self, Self::Rejoin { .. }),
            restarts_server: matches!(self, Self::Rejoin { .. })
                || matches!(self, Self::Fence { instance, .. } | Self::Unfence { instance } if instance.demotes()),
            ..StepProperties::DEFAULT
        }
    }

    fn resource(&self, region: &RegionId) -> String {
        if let Self::Pool { pool, .. } = self {
            return format!("pgbouncer/{region}/{}:{}", pool.host, pool.port);
        }
        format!("postgres/{region}/{}", self.instance().map(PostgresInstance::address).unwrap_or_default())
    }

    fn fence_for(&self, _: FencePurpose) -> Option<ResourceStep> {
        let Self::Fence { instance, .. } = self else { return None };
        Some(Self::Fence { instance: instance.clone(), replica_ok: true }.into())
    }

    /// WAL that only other standbys have was never confirmed.
    fn for_synchronous_target(&self) -> Option<ResourceStep> {
        let Self::CheckReplica { instance, source, promoted_ok, .. } = self.clone() else { return None };
        Some(Self::CheckReplica { instance, source, promoted_ok, peers: Vec::new() }.into())
    }

    fn replication_problem(&self, output: &StepOutput) -> Option<String> {
        let Self::CheckReplica { source, .. } = self else { return None };
        output.standalone.then(|| format!("it is not a replica, and no longer receives writes from {}", source.label()))
    }
}
