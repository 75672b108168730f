//! The agent's configuration file.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mesh_core::model::ids::{AgentId, RegionId};
use mesh_provider_api::config::{
    AwsConfig, AwsEventsConfig, HookConfig, PostgresConfig, ProgramConfig, ProvidersConfig, ZoneConfig, validate,
};
use mesh_runtime::client::COORDINATORS_MAX;
use mesh_runtime::config::{self, ConfigError};
use mesh_runtime::monitor::MetricsConfig;
use mesh_runtime::telemetry::LogConfig;
use mesh_runtime::tls::TlsFiles;
use serde::Deserialize;

/// Bounds on `[timing] call_timeout`: below, healthy calls would become unknown; above, a fence waits for a dead region.
const CALL_TIMEOUT_MS: std::ops::RangeInclusive<u64> = 100..=60_000;

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AgentConfig {
    /// The mesh's name. Must match the certificate.
    pub mesh: String,
    /// This agent's unique name.
    pub agent: AgentId,
    /// This agent's region.
    pub region: RegionId,
    /// `host:port` of each.
    pub coordinators: Vec<String>,
    /// Directory for the journal. Must survive restarts.
    pub data_dir: PathBuf,
    pub tls: TlsFiles,
    #[serde(default)]
    pub aws: AwsConfig,
    #[serde(default)]
    pub dns: DnsConfig,
    /// The directory with the files that manifests name: passwords, tokens, CA certificates.
    #[serde(default)]
    pub credentials_dir: Option<PathBuf>,
    #[serde(default)]
    pub postgresql: PostgresConfig,
    #[serde(default)]
    pub log: LogConfig,
    #[serde(default)]
    pub metrics: MetricsConfig,
    #[serde(default)]
    pub timing: TimingConfig,
    #[serde(default)]
    pub lease: LeaseConfig,
    #[serde(default)]
    pub traffic: TrafficConfig,
    #[serde(default)]
    pub name_server: NameServerConfig,
    /// The queue of AWS Health events of this region.
    #[serde(default)]
    pub aws_events: Option<AwsEventsConfig>,
    /// The operator's own commands that manifests may name.
    #[serde(default)]
    pub hooks: BTreeMap<String, HookConfig>,
    /// Programs that manifests may run on this host; none by default.
    #[serde(default)]
    pub programs: BTreeMap<String, ProgramConfig>,
}

/// The agent's listeners for leases. A listener without an address is not started.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LeaseConfig {
    /// The lease endpoint: HTTP, for proxies and load balancers of this region.
    pub listen: Option<SocketAddr>,
    /// Promises to agents of other regions: gRPC with mutual TLS.
    pub promise_listen: Option<SocketAddr>,
    /// The `host:port` at which other agents reach the promise listener, if it differs from the listen address.
    pub promise_advertise: Option<String>,
}

/// The endpoint for DNS names that are routed by health checks (`route53-health`).
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TrafficConfig {
    /// The HTTP address at which Route 53's health checkers ask whether traffic goes to this agent's region.
    pub listen: Option<SocketAddr>,
}

/// The name server inside this agent (`mesh-dns` routing).
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NameServerConfig {
    /// The address for UDP and TCP. If `None`, the agent answers no DNS queries.
    pub listen: Option<SocketAddr>,
    /// By the zone's name: its name servers, each with the address at which its agent answers. The same in every agent.
    pub zones: BTreeMap<String, BTreeMap<String, SocketAddr>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DnsConfig {
    /// Resolvers for probes and verification. Default: the system's.
    pub nameservers: Vec<SocketAddr>,
    /// Authoritative servers of the hosted zones. Default: each zone's NS records.
    pub route53_nameservers: Vec<SocketAddr>,
    /// The servers that this agent updates for `rfc2136` routing, by zone name.
    pub zones: BTreeMap<String, ZoneConfig>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TimingConfig {
    /// One AWS call, in milliseconds.
    pub call_timeout: u64,
}

impl Default for TimingConfig {
    fn default() -> Self {
        Self { call_timeout: 5000 }
    }
}

impl AgentConfig {
    /// Reads and checks the file. Every error names file, line, column and reason.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let read = |source| ConfigError::Read { path: path.to_owned(), source };
        let parsed: Self = config::load(path)?;
        let text = std::fs::read_to_string(path).map_err(read)?;
        match parsed.validation_error() {
            Some((key, reason)) => Err(config::error_at_key(path, &text, key, &reason)),
            None => Ok(parsed),
        }
    }

    pub const fn call_timeout(&self) -> Duration {
        Duration::from_millis(self.timing.call_timeout)
    }

    pub fn providers(&self) -> ProvidersConfig {
        ProvidersConfig {
            region: self.region.clone(),
            aws: AwsConfig { call_timeout: self.call_timeout(), ..self.aws.clone() },
            nameservers: self.dns.nameservers.clone(),
            route53_nameservers: self.dns.route53_nameservers.clone(),
            zones: self.dns.zones.clone(),
            name_servers: self.name_server.zones.clone(),
            credentials_dir: self.credentials_dir.clone(),
            postgresql: self.postgresql.clone(),
            hooks: self.hooks.clone(),
            serves_health_checks: self.traffic.listen.is_some(),
            programs: self.programs.clone(),
            supervisor: None,
        }
    }

    /// Returns the key that breaks a rule which its type cannot express.
    fn validation_error(&self) -> Option<(&'static str, String)> {
        if self.coordinators.is_empty() || self.coordinators.len() > COORDINATORS_MAX {
            return Some(("coordinators", format!("must name 1 to {COORDINATORS_MAX} coordinators")));
        }
        let has_port = |address: &&String| {
            address.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
        };
        if let Some(invalid) = self.coordinators.iter().find(|address| !has_port(address)) {
            return Some(("coordinators", format!("{invalid:?} must be host:port")));
        }
        if !CALL_TIMEOUT_MS.contains(&self.timing.call_timeout) {
            let (min, max) = CALL_TIMEOUT_MS.into_inner();
            return Some(("call_timeout", format!("must be {min} to {max} milliseconds")));
        }
        if let Some(reason) = validate::hooks(&self.hooks) {
            return Some(("hooks", reason));
        }
        let zones = validate::zones(&self.dns.zones).or_else(|| validate::name_servers(&self.name_server.zones));
        if let Some(reason) = zones {
            return Some(("zones", reason));
        }
        if let Some(reason) = validate::programs(&self.programs) {
            return Some(("programs", reason));
        }
        if self.aws.access_key_id.is_some() != self.aws.secret_access_key.is_some() {
            let key = if self.aws.access_key_id.is_some() { "access_key_id" } else { "secret_access_key" };
            return Some((key, "access_key_id and secret_access_key must be set together".to_owned()));
        }
        validate::postgresql(&self.postgresql)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = r#"mesh = "demo"
agent = "use1-a"
region = "us-east-1"
coordinators = ["127.0.0.1:7001"]
data_dir = "/nowhere"
[tls]
certificate = "c"
key = "k"
authorities = "a"
[aws]
endpoint_url = "http://127.0.0.1:4566"
access_key_id = "a"
secret_access_key = "s"
[dns]
nameservers = ["127.0.0.1:5353"]
zones."int.example.com" = { servers = ["127.0.0.1:5300"], key_file = "int.tsig" }
[log]
level = "info"
[timing]
call_timeout = 5000
[postgresql]
bin_dir = "/bin"
data_directories = ["/pg"]
units = { "/pg" = "postgresql@15-main" }
"#;

    fn load(text: &str) -> Result<AgentConfig, String> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), text).expect("writable");
        AgentConfig::load(file.path())
            .map_err(|error| error.to_string().replace(&file.path().display().to_string(), "agent.toml"))
    }

    #[test]
    fn the_documented_file_is_accepted() {
        let config = load(GOOD).expect("as documented");
        assert_eq!(config.call_timeout(), Duration::from_secs(5));
        assert_eq!(config.providers().nameservers.len(), 1);
    }

    #[test]
    fn an_error_names_file_line_and_column() {
        for (from, to, location) in [
            ("region = \"us-east-1\"", "region = \"US\"", "agent.toml:3:"),
            ("data_dir", "datadir", "agent.toml:5:1"),
            ("\"127.0.0.1:7001\"", "\"127.0.0.1\"", "agent.toml:4:1"),
            ("[\"127.0.0.1:7001\"]", "[]", "agent.toml:4:1"),
            ("call_timeout = 5000", "call_timeout = 5", "agent.toml:20:1"),
            ("secret_access_key = \"s\"\n", "", "agent.toml:12:1"),
            ("/bin", "bin", "agent.toml:22:1"),
            ("bin_dir", "# bin_dir", "agent.toml:23:1"),
            ("[\"/pg\"]", "[]", "agent.toml:24:1"),
            ("15-main", "*", "agent.toml:24:1"),
        ] {
            let error = load(&GOOD.replace(from, to)).expect_err(to);
            assert!(error.starts_with(location), "{to}: {error}");
        }
    }
}
