//! The configuration file. Every refusal names file, line, column and reason, before a port is bound.

use std::fs;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mesh_core::agent::gate::PERMIT_FOR;
use mesh_core::model::ids::RegionId;
use mesh_runtime::config::{self, ConfigError};
use mesh_runtime::monitor::MetricsConfig;
use mesh_runtime::telemetry::LogConfig;
use mesh_runtime::tls::TlsFiles;
use serde::Deserialize;

use crate::consensus::{ConsensusConfig, NodeInfo, SNAPSHOT_EVERY_DEFAULT};
use crate::store::{StoreOptions, snapshot};
use crate::web::WebConfig;

/// With a lower value snapshots keep the disk busy; with a higher one a restart replays a long log.
const SNAPSHOT_EVERY_RANGE: RangeInclusive<u64> = 100..=1_000_000;
/// In milliseconds. One second is for tests; with more than a day a lost replica would be detected too late.
const READINESS_INTERVAL_RANGE: RangeInclusive<u64> = 1_000..=86_400_000;
const SNAPSHOTS_KEPT_RANGE: RangeInclusive<usize> = snapshot::KEPT..=16;
/// Coordinators of one mesh: 3 or 5, and 7 only while one set replaces another.
const INITIAL_MEMBERS_MAX: usize = 7;

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The mesh's name. Must match the certificate.
    pub mesh: String,
    /// Unique id. Never reuse it after a disk loss.
    pub node_id: u64,
    /// This coordinator's region.
    pub region: RegionId,
    /// The gRPC listen address.
    pub listen: SocketAddr,
    /// The `host:port` that others connect to.
    pub advertise: String,
    /// Directory for the log, snapshots and history.
    pub data_dir: PathBuf,
    #[serde(default)]
    pub bootstrap: Vec<InitialMemberConfig>,
    pub tls: TlsConfig,
    #[serde(default)]
    pub log: LogConfig,
    #[serde(default)]
    pub metrics: MetricsConfig,
    /// The web page and its JSON API. They are not served if this is absent.
    pub web: Option<WebConfig>,
    #[serde(default)]
    pub timing: TimingConfig,
    #[serde(default)]
    pub storage: StorageConfig,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InitialMemberConfig {
    /// An initial member's `node_id`. All initial members list the same set.
    pub id: u64,
    /// Its `advertise` address.
    pub address: String,
    /// Its region.
    pub region: RegionId,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsConfig {
    /// Leaf and chain, PEM. Renewal rewrites it.
    pub certificate: PathBuf,
    /// Private key, PEM.
    pub key: PathBuf,
    /// Trusted root CAs, PEM.
    pub authorities: PathBuf,
    /// The certificate and key that sign renewals. Set both or neither.
    pub issuing_certificate: Option<PathBuf>,
    /// The key of `issuing_certificate`.
    pub issuing_key: Option<PathBuf>,
}

/// Milliseconds.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TimingConfig {
    /// Raft heartbeat interval. All timings are in milliseconds. Default: 300.
    pub heartbeat: u64,
    /// Shortest election timeout. Default: 1000.
    pub election_min: u64,
    /// Longest election timeout. Default: 1500.
    pub election_max: u64,
    /// Time without a message after which an agent's steps are reassigned. Default: 6000.
    pub agent_silence: u64,
    /// Maximum time between two checks of whether a service's standby could take over.
    pub readiness_interval: u64,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct StorageConfig {
    /// Entries of the log between two snapshots.
    pub snapshot_every: u64,
    /// Snapshot files that are kept, the newest first.
    pub snapshots_kept: usize,
}

impl Default for StorageConfig {
    fn default() -> Self {
        Self { snapshot_every: SNAPSHOT_EVERY_DEFAULT, snapshots_kept: snapshot::KEPT }
    }
}

impl Default for TimingConfig {
    fn default() -> Self {
        // Heartbeat and election allow for 150 ms round trips. An agent's permission ends 5 s after its last answered
        // ping, and clocks drift. Standbys are checked every few minutes, which costs a few reads.
        Self {
            heartbeat: 300,
            election_min: 1000,
            election_max: 1500,
            agent_silence: 6_000,
            readiness_interval: 300_000,
        }
    }
}

impl Config {
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let config: Self = config::load(path)?;
        match config.first_violation() {
            None => Ok(config),
            Some((key, reason)) => {
                let text = fs::read_to_string(path).unwrap_or_default();
                Err(config::error_at_key(path, &text, key, &reason))
            }
        }
    }

    /// Checks the rules that the types cannot express. Returns the key and the reason of the first violation.
    fn first_violation(&self) -> Option<(&'static str, String)> {
        let refuse = |key, reason: &str| Some((key, reason.to_owned()));
        let timing = &self.timing;
        if let Err(error) = RegionId::new(self.mesh.as_str()) {
            return refuse("mesh", error.rule);
        }
        if self.node_id == 0 {
            return refuse("node_id", "must be at least 1");
        }
        if !is_host_and_port(&self.advertise) {
            return refuse("advertise", "must be HOST:PORT that the others can dial, with a port above 0");
        }
        if self.bootstrap.len() > INITIAL_MEMBERS_MAX {
            return Some(("id", format!("[[bootstrap]] lists more than {INITIAL_MEMBERS_MAX} coordinators")));
        }
        if let Some(member) = self.bootstrap.iter().find(|member| !is_host_and_port(&member.address)) {
            return Some(("address", format!("[[bootstrap]] {}: must be HOST:PORT", member.id)));
        }
        if let Some(reason) = self.bootstrap_problem() {
            return Some(("id", reason));
        }
        if self.tls.issuing_certificate.is_some() != self.tls.issuing_key.is_some() {
            let key = if self.tls.issuing_key.is_some() { "issuing_key" } else { "issuing_certificate" };
            return refuse(key, "issuing_certificate and issuing_key must be set together");
        }
        if let Some(web) = &self.web {
            if web.certificate.is_some() != web.key.is_some() {
                return refuse("[web]", "certificate and key of [web] must be set together");
            }
            if web.url.as_ref().is_some_and(|url| !url.starts_with("https://")) {
                return refuse("url", "must begin with https://");
            }
        }
        if timing.heartbeat == 0 || timing.election_min < 2 * timing.heartbeat {
            return refuse("election_min", "must be at least twice the heartbeat, and the heartbeat above 0");
        }
        if timing.election_max <= timing.election_min {
            return refuse("election_max", "must be above election_min");
        }
        if Duration::from_millis(timing.agent_silence) <= PERMIT_FOR {
            return refuse("agent_silence", "must be above 5000 ms: a silent agent may still act for up to 5 s");
        }
        if !READINESS_INTERVAL_RANGE.contains(&timing.readiness_interval) {
            return refuse(
                "readiness_interval",
                "must be 1000 to 86400000 ms: it is the interval between checks of whether a standby could take over",
            );
        }
        if !SNAPSHOT_EVERY_RANGE.contains(&self.storage.snapshot_every) {
            let (min, max) = (SNAPSHOT_EVERY_RANGE.start(), SNAPSHOT_EVERY_RANGE.end());
            return Some(("snapshot_every", format!("must be {min} to {max} entries")));
        }
        if !SNAPSHOTS_KEPT_RANGE.contains(&self.storage.snapshots_kept) {
            let (min, max) = (SNAPSHOTS_KEPT_RANGE.start(), SNAPSHOTS_KEPT_RANGE.end());
            return Some(("snapshots_kept", format!("must be {min} to {max}: one snapshot may be damaged")));
        }
        None
    }

    fn bootstrap_problem(&self) -> Option<String> {
        let mut ids = std::collections::BTreeSet::new();
        if let Some(duplicate) = self.bootstrap.iter().find(|member| !ids.insert(member.id)) {
            return Some(format!("[[bootstrap]] lists id {} twice", duplicate.id));
        }
        if let Some(zero) = self.bootstrap.iter().find(|member| member.id == 0) {
            return Some(format!("[[bootstrap]] {}: an id must be at least 1", zero.address));
        }
        let own = self.bootstrap.iter().find(|member| member.id == self.node_id)?;
        if own.address != self.advertise {
            return Some(format!(
                "[[bootstrap]] gives this node the address {}, but advertise is {}",
                own.address, self.advertise
            ));
        }
        (own.region != self.region)
            .then(|| format!("[[bootstrap]] puts this node in {}, but region is {}", own.region, self.region))
    }

    pub fn tls_files(&self) -> TlsFiles {
        TlsFiles {
            certificate: self.tls.certificate.clone(),
            key: self.tls.key.clone(),
            authorities: self.tls.authorities.clone(),
        }
    }

    pub fn consensus(&self) -> ConsensusConfig {
        let member = |member: &InitialMemberConfig| NodeInfo {
            id: member.id,
            address: member.address.clone(),
            region: member.region.to_string(),
        };
        ConsensusConfig {
            mesh: self.mesh.clone(),
            node_id: self.node_id,
            region: self.region.to_string(),
            advertise: self.advertise.clone(),
            data_dir: self.data_dir.clone(),
            bootstrap: self.bootstrap.iter().map(member).collect(),
            heartbeat: Duration::from_millis(self.timing.heartbeat),
            election_min: Duration::from_millis(self.timing.election_min),
            election_max: Duration::from_millis(self.timing.election_max),
            snapshot_every: self.storage.snapshot_every,
            store: StoreOptions { snapshots_kept: self.storage.snapshots_kept, ..StoreOptions::default() },
        }
    }
}

fn is_host_and_port(address: &str) -> bool {
    address.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok_and(|p| p > 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = r#"mesh = "demo"
node_id = 1
region = "us-east-1"
listen = "127.0.0.1:7001"
advertise = "127.0.0.1:7001"
data_dir = "/var/lib/mesh/coordinator"
[[bootstrap]]
id = 1
address = "127.0.0.1:7001"
region = "us-east-1"
[tls]
certificate = "coordinator.pem"
key = "coordinator.key"
authorities = "ca.pem"
[timing]
heartbeat = 300
"#;

    fn load(text: &str) -> Result<Config, String> {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("coordinator.toml");
        fs::write(&path, text).expect("written");
        Config::load(&path).map_err(|error| error.to_string())
    }

    #[test]
    fn a_valid_file_is_loaded_with_defaults() {
        let config = load(GOOD).expect("a configuration");
        assert_eq!(config.timing.election_min, 1000);
        assert_eq!(config.consensus().bootstrap.len(), 1);
    }

    #[test]
    fn a_broken_rule_is_reported_at_its_line() {
        for (good, bad, at, word) in [
            ("node_id = 1", "node_id = 0", ":2:", "at least 1"),
            ("node_id = 1", "node_idd = 1", ":2:", "unknown field"),
            ("us-east-1\"\nlisten", "US\"\nlisten", ":3:", "a-z"),
            ("127.0.0.1:7001\"\nadvertise", "nowhere\"\nadvertise", ":4:", "socket address"),
            ("advertise = \"127.0.0.1:7001\"", "advertise = \"127.0.0.1:0\"", ":5:", "HOST:PORT"),
            ("heartbeat = 300", "heartbeat = 600", ":1:1", "twice the heartbeat"),
            ("heartbeat = 300", "agent_silence = 5000", ":16:", "above 5000"),
            ("heartbeat = 300", "readiness_interval = 10", ":16:", "1000 to"),
            ("[timing]\n", "[storage]\nsnapshot_every = 5\n[timing]\n", ":16:", "100 to"),
            ("[timing]\n", "[storage]\nsnapshots_kept = 1\n[timing]\n", ":16:", "2 to"),
            ("[timing]\n", "[web]\nlisten = \"0.0.0.0:7443\"\nurl = \"http://c1\"\n[timing]\n", ":17:", "https://"),
            ("[timing]\n", "[web]\nlisten = \"0.0.0.0:7443\"\nkey = \"k\"\n[timing]\n", ":1:1", "must be set together"),
            ("key = \"coordinator.key\"", "key = \"c\"\nissuing_key = \"i\"", ":14:", "must be set together"),
        ] {
            let error = load(&GOOD.replace(good, bad)).expect_err(bad);
            assert!(error.contains("coordinator.toml") && error.contains(at) && error.contains(word), "{error}");
        }
    }

    #[test]
    fn a_bootstrap_list_that_contradicts_the_node_is_refused() {
        let error = load(&GOOD.replace("address = \"127.0.0.1:7001\"", "address = \"127.0.0.1:7002\""));
        assert!(error.expect_err("refused").contains("advertise is"));
    }
}
