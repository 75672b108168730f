//! The configuration of the providers.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use mesh_core::model::ids::RegionId;
use serde::Deserialize;

use crate::allow::Pattern;

pub mod validate;

/// One AWS call, connection included. RDS and Route 53 answer within one or two seconds when they are healthy.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// RDS publishes ReplicaLag once a minute.
pub const CLOUDWATCH_PERIOD_S: u32 = 60;

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProvidersConfig {
    /// Region of this process: RDS, CloudWatch and SNS are called only there.
    pub region: RegionId,
    #[serde(default)]
    pub aws: AwsConfig,
    /// For probes and verification; empty: the system's.
    #[serde(default)]
    pub nameservers: Vec<SocketAddr>,
    /// Queried for a zone's token when a change id was lost; empty: the zone's own, from GetHostedZone.
    #[serde(default)]
    pub route53_nameservers: Vec<SocketAddr>,
    /// By the zone's name.
    #[serde(default)]
    pub zones: BTreeMap<String, ZoneConfig>,
    /// The name servers of zones that agents answer, by the zone's name.
    #[serde(default)]
    pub name_servers: BTreeMap<String, BTreeMap<String, SocketAddr>>,
    /// The directory of the files that manifests name: passwords, tokens, CA certificates.
    #[serde(default)]
    pub credentials_dir: Option<PathBuf>,
    #[serde(default)]
    pub postgresql: PostgresConfig,
    /// By name.
    #[serde(default)]
    pub hooks: BTreeMap<String, HookConfig>,
    /// Whether this agent answers the health checks of Route 53.
    #[serde(default)]
    pub serves_health_checks: bool,
    /// By name.
    #[serde(default)]
    pub programs: BTreeMap<String, ProgramConfig>,
    /// With `None` a program may outlive this process, and runs in the root directory.
    #[serde(skip)]
    pub supervisor: Option<Supervisor>,
}

/// How an agent starts the programs of steps.
#[derive(Clone, Debug)]
pub struct Supervisor {
    /// Starts a program so that it ends with this process: `FILE run-program PROGRAM ARGUMENTS`.
    pub executable: PathBuf,
    /// Is created empty and read-only, so that a name which an `allow` pattern leaves open is never that of a file.
    pub working_directory: PathBuf,
}

/// The server of a zone with `routing: rfc2136`: `[dns.zones."ZONE"]` of the agent's configuration.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ZoneConfig {
    /// Where the zone's primary server is reached. The first that accepts a connection is used.
    pub servers: Vec<SocketAddr>,
    /// A file in `credentials_dir` with `ALGORITHM:NAME:SECRET`.
    pub key_file: String,
}

/// The agent's `[aws]` table. Without it the standard AWS environment applies.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AwsConfig {
    /// One endpoint for all services: the double, moto.
    pub endpoint_url: Option<String>,
    /// Set both the key id and the secret, or neither.
    pub access_key_id: Option<String>,
    /// Default: the standard AWS credential chain.
    pub secret_access_key: Option<String>,
    /// The role that is assumed only for calls to Route 53, if the zones are in another account.
    pub route53_role_arn: Option<String>,
    /// Bound on one call; set from `[timing]`.
    #[serde(skip)]
    pub call_timeout: Duration,
    /// Period of the requested ReplicaLag statistics.
    pub cloudwatch_period_s: u32,
}

impl Default for AwsConfig {
    fn default() -> Self {
        Self {
            endpoint_url: None,
            access_key_id: None,
            secret_access_key: None,
            route53_role_arn: None,
            call_timeout: CALL_TIMEOUT,
            cloudwatch_period_s: CLOUDWATCH_PERIOD_S,
        }
    }
}

impl fmt::Debug for AwsConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AwsConfig")
            .field("endpoint_url", &self.endpoint_url)
            .field("access_key_id", &self.access_key_id)
            .field("secret_access_key", &self.secret_access_key.as_ref().map(|_| "(hidden)"))
            .field("route53_role_arn", &self.route53_role_arn)
            .field("call_timeout", &self.call_timeout)
            .field("cloudwatch_period_s", &self.cloudwatch_period_s)
            .finish()
    }
}

/// The providers could not be set up: the configuration has to change.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error("[aws] names only one of access_key_id and secret_access_key: give both, or none for the standard chain")]
    IncompleteCredentials,
    #[error("[aws] cloudwatch_period_s is {0}: it must be 1, 5, 10, 20, 30 or a multiple of 60, up to 3600")]
    InvalidPeriod(u32),
}

impl AwsConfig {
    pub fn check(&self) -> Result<(), SetupError> {
        if self.access_key_id.is_some() != self.secret_access_key.is_some() {
            return Err(SetupError::IncompleteCredentials);
        }
        match self.cloudwatch_period_s {
            1 | 5 | 10 | 20 | 30 => Ok(()),
            period if period > 0 && period % 60 == 0 && period <= 3600 => Ok(()),
            period => Err(SetupError::InvalidPeriod(period)),
        }
    }
}

/// One `[programs.NAME]` table of the agent's configuration.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProgramConfig {
    /// The executable. Without it, the name is looked up in the standard directories.
    #[serde(default)]
    pub path: Option<PathBuf>,
    /// The command lines that it may get.
    #[serde(default)]
    pub allow: Vec<Pattern>,
    /// In place of `allow`: a manifest may give it any arguments.
    #[serde(default)]
    pub allow_any_arguments: bool,
    /// `wildcard-can-select-server-or-program` permits `*` in `allow`.
    #[serde(default)]
    pub accepted_risks: Vec<ProgramRisk>,
    /// Further variables of its environment.
    #[serde(default)]
    pub environment: BTreeMap<String, String>,
}

/// A use of a program that is refused unless the configuration accepts its risk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProgramRisk {
    /// A `*` in `allow`. The agent cannot check what the name that a manifest puts there means to the program.
    WildcardCanSelectServerOrProgram,
}

/// The agent's `[aws_events]` table.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AwsEventsConfig {
    /// Name of the SQS queue in the agent's region.
    pub queue: String,
    /// Name of the DynamoDB table that is kept for other consumers.
    #[serde(default)]
    pub table: Option<String>,
}

/// The agent's `[postgresql]` table.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PostgresConfig {
    /// The directory of pg_ctl, pg_rewind and PostgreSQL's other programs.
    pub bin_dir: Option<PathBuf>,
    /// The data directories on this host whose servers may be restarted and rebuilt.
    pub data_directories: Vec<PathBuf>,
    /// The systemd unit of each data directory. Without one, pg_ctl starts the server, which an agent under systemd refuses.
    pub units: BTreeMap<PathBuf, String>,
    /// The PgBouncer configuration files on this host that may be rewritten.
    pub pgbouncer_files: Vec<PathBuf>,
}

/// One `[hooks.NAME]` table of the agent's configuration. Each command is a program, by its whole path, and its arguments.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HookConfig {
    /// Fences the region. Exit code 0 means success.
    pub fence: Vec<String>,
    /// Unfences the region.
    pub unfence: Vec<String>,
    /// A read-only command. Exit code 0 means fenced, 1 means unfenced, and any other code means unknown.
    pub check: Vec<String>,
    /// The timeout of each command, in milliseconds.
    #[serde(default = "timeout_default")]
    pub timeout: u64,
}

const fn timeout_default() -> u64 {
    5_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_half_of_a_credential_is_refused() {
        let half = AwsConfig { access_key_id: Some("AKIA".to_owned()), ..AwsConfig::default() };
        assert!(matches!(half.check(), Err(SetupError::IncompleteCredentials)));
        assert!(AwsConfig::default().check().is_ok());
    }

    #[test]
    fn a_secret_is_never_shown() {
        let config = AwsConfig { secret_access_key: Some("hunter2".to_owned()), ..AwsConfig::default() };
        assert!(!format!("{config:?}").contains("hunter2"));
    }

    #[test]
    fn only_periods_that_cloudwatch_knows_are_accepted() {
        for (period, accepted) in [(0, false), (1, true), (7, false), (60, true), (90, false), (120, true)] {
            let config = AwsConfig { cloudwatch_period_s: period, ..AwsConfig::default() };
            assert_eq!(config.check().is_ok(), accepted, "period {period}");
        }
    }
}
