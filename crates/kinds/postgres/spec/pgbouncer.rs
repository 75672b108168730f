//! A PgBouncer process in front of the writer: its settings and its steps.

use std::time::Duration;

use mesh_model::ids::RegionId;
use mesh_model::role::StepRole;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{PostgresInstance, PostgresStep, Postgresql, Tls, check_instance, is_file_name, is_plain_path};
use crate::problems::{ITEMS_MAX, Problems};
use crate::writer::PoolSteps;
use crate::{ServiceContext, StepDraft, WriterMode};

/// Each one adds four steps to a switchover.
const POOLS_MAX: usize = 8;
/// A step's time beyond `drain-timeout`. It lets a second agent take over from one that has died.
const STEP_TIMEOUT: Duration = Duration::from_secs(45);
/// PgBouncer's clients fail after `query_wait_timeout`, 120 s by default.
const DRAIN_TIMEOUT_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct PgBouncer {
    /// The region whose agents control it. One of them must run on its host.
    pub region: RegionId,
    /// An address that reaches only this process.
    pub host: String,
    /// Its port.
    #[schemars(range(min = 1, max = 65_535), extend("default" = 6432))]
    pub port: u16,
    /// One of its `admin_users`.
    pub user: String,
    /// File with that user's password, in the agents' `credentials_dir`.
    pub password_file: Option<String>,
    /// Encrypt and verify. Required if a password is sent to another host.
    #[serde(rename = "tls", default, serialize_with = "Tls::wrap", deserialize_with = "Tls::ca_file")]
    #[schemars(with = "Option<Tls>")]
    pub ca_file: Option<String>,
    /// The entries of its `[databases]` section that follow the writer.
    pub databases: Vec<String>,
    /// The file with these entries. The mesh rewrites their `host` and `port`.
    pub config_file: String,
    /// How long a switchover waits for open transactions before it ends them. All other clients wait meanwhile.
    #[serde(default = "drain_timeout_default")]
    pub drain_timeout: Duration,
}

const fn drain_timeout_default() -> Duration {
    Duration::from_secs(5)
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "kebab-case")]
pub enum PoolAction {
    /// Checks that it leads to this server, and that a pause would fail no client.
    Check {
        host: String,
        port: u16,
    },
    Pause,
    /// With `kill`, its connections are closed first, and it needs a resume afterwards.
    Repoint {
        host: String,
        port: u16,
        kill: bool,
    },
    Resume,
}

impl PgBouncer {
    /// The name of PgBouncer's virtual database for commands.
    pub const CONSOLE: &str = "pgbouncer";

    pub fn console(&self) -> PostgresInstance {
        PostgresInstance {
            host: self.host.clone(),
            port: self.port,
            database: Self::CONSOLE.to_owned(),
            user: self.user.clone(),
            password_file: self.password_file.clone(),
            ca_file: self.ca_file.clone(),
            data_directory: None,
            fence: None,
            patroni: None,
        }
    }

    pub(super) fn steps(&self, name: String, old: &PostgresInstance, new: &PostgresInstance) -> PoolSteps {
        let step = |action| PostgresStep::Pool { pool: self.clone(), action }.into();
        let draft = |action: PoolAction, undo: Option<PoolAction>| StepDraft {
            title: action.title(self),
            action: step(action),
            undo: undo.map(step),
        };
        let repoint = |to: &PostgresInstance, kill| PoolAction::Repoint { host: to.host.clone(), port: to.port, kill };
        PoolSteps {
            name,
            region: self.region.clone(),
            timeout: STEP_TIMEOUT.saturating_add(self.drain_timeout),
            check: draft(PoolAction::Check { host: old.host.clone(), port: old.port }, None),
            pause: draft(PoolAction::Pause, Some(PoolAction::Resume)),
            repoint: draft(repoint(new, false), Some(repoint(old, false))),
            force_repoint: draft(repoint(new, true), Some(repoint(old, false))),
            repair: draft(repoint(old, true), None),
            resume: draft(PoolAction::Resume, None),
        }
    }
}

impl PoolAction {
    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Check { .. } => "pgbouncer-check",
            Self::Pause => "pgbouncer-pause",
            Self::Repoint { .. } => "pgbouncer-repoint",
            Self::Resume => "pgbouncer-resume",
        }
    }

    pub(super) const fn role(&self) -> StepRole {
        match self {
            Self::Check { .. } => StepRole::Preflight,
            Self::Pause => StepRole::Quiesce,
            Self::Repoint { .. } | Self::Resume => StepRole::Reconfigure,
        }
    }

    pub(super) fn title(&self, pool: &PgBouncer) -> String {
        let name = format!("PgBouncer {}:{}", pool.host, pool.port);
        match self {
            Self::Check { .. } => format!("check that {name} can be paused and repointed"),
            Self::Pause => format!("pause all databases of {name}; open transactions get {:?}", pool.drain_timeout),
            Self::Repoint { host, port, .. } => format!("point {name} at {host}:{port}"),
            Self::Resume => format!("resume {name}"),
        }
    }
}

pub(super) fn check(resource: &Postgresql, context: &ServiceContext<'_>, path: &str, problems: &mut Problems) {
    let pools = &resource.pgbouncers;
    problems.require(pools.len() <= POOLS_MAX, path, "too many", format!("at most {POOLS_MAX}"));
    problems.require(
        pools.is_empty() || context.writer == WriterMode::Single,
        path,
        "there is no single writer to follow",
        "set `writer: single`",
    );
    problems.require(
        pools.is_empty() || resource.instances.values().all(|instance| instance.members().len() == 1),
        path,
        "the mesh would point PgBouncer at one member, and Patroni can move the leader to another",
        "omit `pgbouncers`, and route by Patroni's `/primary` endpoint",
    );
    for (i, pool) in pools.iter().enumerate() {
        let path = format!("{path}[{i}]");
        check_instance(&pool.console(), &path, problems);
        let is_same =
            |other: &PgBouncer| (&other.region, &other.host, other.port) == (&pool.region, &pool.host, pool.port);
        problems.require(!pools.iter().take(i).any(is_same), &path, "it is listed twice", "name each process once");
        let mut require = |condition, key: &str, message: &str, hint: &str| {
            problems.require(condition, &format!("{path}.{key}"), message, hint)
        };
        require(
            context.regions.contains_key(&pool.region),
            "region",
            "is not a region of the service",
            "name one of `regions`",
        );
        require(
            is_plain_path(&pool.config_file),
            "config-file",
            "is not a plain absolute path",
            "like /etc/pgbouncer/databases.ini",
        );
        require(pool.drain_timeout <= DRAIN_TIMEOUT_MAX, "drain-timeout", "out of range", "at most 60s");
        require(
            (1..=ITEMS_MAX).contains(&pool.databases.len()) && pool.databases.iter().all(|name| is_file_name(name)),
            "databases",
            "is empty, too long, or has an unsupported name",
            "1 to 16 names of letters, digits, '.', '-' and '_'; the fallback entry `*` is not supported",
        );
    }
}
