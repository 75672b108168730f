//! What clients do when a service moves, and how the manifest declares them.
//!
//! A DNS change does not move clients that are already connected. How long each kind of client takes was measured
//! against names with a TTL of 5 s, on Linux and with the client's own defaults (docs/guides/clients.md has the measurements
//! and how it was made).

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Serialize;

use crate::manifest::steps::CustomStep;
use crate::manifest::{Manifest, RecordData, TrafficRecord, WriterMode};
use crate::model::aws::elb;
use crate::model::ids::RegionId;

pub use crate::manifest::clients::{Clients, DRAIN_THRESHOLD_DEFAULT, DRAIN_TIMEOUT_DEFAULT, DrainPolicy};

/// A client that takes longer than this gets a warning, since people will suspect a fault.
pub const RECOVERY_WARNING_THRESHOLD: Duration = Duration::from_secs(60);
/// Route 53 answers an alias of a load balancer with this TTL.
const ALIAS_TTL: Duration = Duration::from_secs(60);
/// The TTL of the names in the measurements.
const MEASURED_TTL: Duration = Duration::from_secs(5);

/// One kind of client, as it was measured.
#[derive(Debug)]
pub struct ClientProfile {
    pub name: &'static str,
    pub measured: RecoveryMeasurements,
    /// The settings that make the client follow sooner.
    pub setting: &'static str,
}

/// Seconds until a client works with the new region. None: it never did, or not within three minutes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecoveryMeasurements {
    /// An HTTP or gRPC client, or a proxy.
    Web {
        /// The old region continues to serve, as after a planned move.
        planned: Option<u64>,
        /// The old address falls silent, as when a region is lost.
        blackholed: Option<u64>,
    },
    /// A PostgreSQL client.
    Database {
        /// The fence ends its sessions, and refuses new ones.
        refused: Option<u64>,
        /// The fence ends its sessions, and drops what it sends from then on.
        dropped: Option<u64>,
        /// The old address falls silent, and its sessions are never ended.
        blackholed: Option<u64>,
    },
}

const fn web(
    name: &'static str,
    planned: Option<u64>,
    blackholed: Option<u64>,
    setting: &'static str,
) -> ClientProfile {
    ClientProfile { name, measured: RecoveryMeasurements::Web { planned, blackholed }, setting }
}

const fn database(
    name: &'static str,
    [refused, dropped, blackholed]: [Option<u64>; 3],
    setting: &'static str,
) -> ClientProfile {
    ClientProfile { name, measured: RecoveryMeasurements::Database { refused, dropped, blackholed }, setting }
}

/// 938 s are `net.ipv4.tcp_retries2` = 15, 134 s are `net.ipv4.tcp_syn_retries` = 6: Linux's defaults. A pool with four
/// connections waits for one after the other.
pub const CLIENTS: &[ClientProfile] = &[
    web("aiohttp", None, Some(301), "`ClientTimeout(total=10, sock_connect=3)`"),
    web("apache-httpclient", None, Some(938), "connect and socket time-outs; `networkaddress.cache.ttl=5`"),
    web("apache-httpd", Some(27), Some(30), "`addressttl=5` of `ProxyPass`: without it requests go to both regions"),
    web("axios", None, Some(938), "`timeout: 10000`"),
    web("boto3", None, Some(60), "`Config(connect_timeout=3, read_timeout=10)`"),
    web("caddy", None, Some(30), "a restart after the move"),
    web("curl", None, Some(938), "`CURLOPT_CONNECTTIMEOUT`, `CURLOPT_TIMEOUT` and `CURLOPT_DNS_CACHE_TIMEOUT`"),
    web("envoy", Some(4), Some(15), "`dns_refresh_rate`, and the route's `timeout`"),
    web("erlang-httpc", None, Some(938), "`{timeout, 10000}` and `{connect_timeout, 3000}`"),
    web("go", None, Some(938), "`http.Client{Timeout: 10 * time.Second}`"),
    web(
        "grpc",
        None,
        Some(945),
        "`grpc.keepalive_time_ms` of the client, and `grpc.max_connection_age_ms` of the server",
    ),
    web("haproxy", None, None, "a `resolvers` section, or a reload after the move"),
    web("haproxy-resolvers", None, Some(30), "the end of its callers' connections; `timeout server`"),
    web("httpx", None, Some(6), "none is needed: its time-outs are 5 s"),
    web("jvm", None, Some(938), "`networkaddress.cache.ttl=5` in `java.security`, connect and request time-outs"),
    web("lighttpd", None, None, "a restart after the move: it resolves the name at startup"),
    web("nginx", None, None, "`resolver` and a variable in `proxy_pass`, or a reload after the move"),
    web("nginx-resolver", Some(1), Some(30), "`proxy_connect_timeout 3s` and `proxy_read_timeout`"),
    web("node-fetch", None, Some(301), "`headersTimeout` of undici's `Agent`"),
    web("node-http", None, Some(938), "`timeout` of the request"),
    web("okhttp", None, Some(10), "`networkaddress.cache.ttl=5` in `java.security`"),
    web("php-curl", None, Some(938), "`CURLOPT_TIMEOUT` and `CURLOPT_DNS_CACHE_TIMEOUT`, which PHP sets to 120 s"),
    web("prometheus", None, Some(10), "a restart after the move: until then it watches the old region"),
    web("requests", None, Some(938), "`timeout=(3, 10)` in each call"),
    web("reqwest", None, Some(31), "`connect_timeout` and `timeout` of the `ClientBuilder`"),
    web("ruby", None, Some(60), "`open_timeout` and `read_timeout`"),
    web("stunnel", None, None, "`delay = yes`, or a restart after the move"),
    web("tonic", None, Some(945), "`connect_timeout` and `http2_keep_alive_interval` of the `Endpoint`"),
    web("traefik", None, Some(30), "a restart after the move"),
    web("varnish", None, None, "a new VCL after the move: it resolves the name when it loads one"),
    database("asyncpg", [Some(1), Some(60), Some(4 * 938)], "`timeout=3` of the connection, and `command_timeout`"),
    database(
        "hikaricp",
        [Some(30), Some(20), Some(985)],
        "`networkaddress.cache.ttl=5`, and `socketTimeout` of the driver",
    ),
    database("node-postgres", [Some(1), Some(134), Some(940)], "`connectionTimeoutMillis: 3000` and `query_timeout`"),
    database(
        "pgbouncer",
        [Some(11), Some(45), Some(940)],
        "`dns_max_ttl = 5` and `tcp_user_timeout`; `RECONNECT` moves it at once",
    ),
    database("pgpool", [None, None, None], "`pcp_attach_node` after the move"),
    database("psycopg", [Some(1), Some(136), Some(940)], "`connect_timeout=3` and `tcp_user_timeout=10000`"),
    database("psycopg-pool", [Some(11), Some(130), Some(4 * 938)], "`connect_timeout=3` and `tcp_user_timeout=10000`"),
    database(
        "sqlalchemy",
        [Some(1), Some(134), Some(940)],
        "`pool_recycle=60`; `connect_timeout=3` and `tcp_user_timeout=10000` of the driver",
    ),
];

/// The names of [`CLIENTS`], in the same order.
#[allow(clippy::indexing_slicing, reason = "the compiler evaluates it")]
pub const NAMES: [&str; CLIENTS.len()] = {
    let mut names = [""; CLIENTS.len()];
    let mut at = 0;
    while at < names.len() {
        names[at] = CLIENTS[at].name;
        at += 1;
    }
    names
};

/// How soon a client works with the new region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum RecoveryTime {
    Within(Duration),
    /// Not until somebody ends its connections or restarts it.
    Never,
}

/// How a move affects the clients of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientForecast {
    pub client: &'static str,
    /// After a planned move, with the manifest's fence and TTL.
    pub planned: RecoveryTime,
    /// When the old region is lost.
    pub region_loss: RecoveryTime,
    pub setting: &'static str,
}

impl RecoveryTime {
    fn from_measured(measured: Option<u64>, extra_ttl: Duration) -> Self {
        measured.map_or(Self::Never, |seconds| Self::Within(Duration::from_secs(seconds).saturating_add(extra_ttl)))
    }

    pub fn is_fast(self) -> bool {
        matches!(self, Self::Within(time) if time <= RECOVERY_WARNING_THRESHOLD)
    }

    /// `up to 15 min 38 s`, or the given text for "never".
    pub fn describe(self, never: &str) -> String {
        match self {
            Self::Within(time) => format!("up to {}", format_duration(time)),
            Self::Never => never.to_owned(),
        }
    }
}

impl ClientForecast {
    /// Whether the interruption is too short to matter.
    pub fn is_acceptable(&self) -> bool {
        self.planned.is_fast() && self.region_loss.is_fast()
    }

    pub fn describe(&self) -> String {
        let planned = match self.planned {
            RecoveryTime::Within(time) => format!("after a planned move it needs up to {}", format_duration(time)),
            RecoveryTime::Never => {
                "after a planned move it stays in the old region until its connections end".to_owned()
            }
        };
        let region_loss = match self.region_loss {
            RecoveryTime::Within(time) => {
                format!("when the old region is lost it hangs for up to {}", format_duration(time))
            }
            RecoveryTime::Never => "when the old region is lost it fails until it is started again".to_owned(),
        };
        format!("{planned}; {region_loss}")
    }
}

/// How a move affects each kind of client that the manifest names.
pub fn forecast(manifest: &Manifest) -> Vec<ClientForecast> {
    let kinds = manifest.clients.kinds.iter();
    let profiles = kinds.filter_map(|name| CLIENTS.iter().find(|client| client.name == name));
    let extra_ttl = ttl(manifest).saturating_sub(MEASURED_TTL);
    let drops = drops_packets(manifest);
    let forecast_for = |client: &'static ClientProfile| {
        let (planned, region_loss) = match client.measured {
            RecoveryMeasurements::Web { planned, blackholed } => (
                RecoveryTime::from_measured(planned, extra_ttl),
                RecoveryTime::from_measured(blackholed, Duration::ZERO),
            ),
            RecoveryMeasurements::Database { dropped, blackholed, .. } if drops => (
                RecoveryTime::from_measured(dropped, Duration::ZERO),
                RecoveryTime::from_measured(blackholed, Duration::ZERO),
            ),
            RecoveryMeasurements::Database { refused, blackholed, .. } => (
                RecoveryTime::from_measured(refused, extra_ttl),
                RecoveryTime::from_measured(blackholed, Duration::ZERO),
            ),
        };
        ClientForecast { client: client.name, planned, region_loss, setting: client.setting }
    };
    profiles.map(forecast_for).collect()
}

/// Whether the fence of a database drops its clients' packets.
pub fn drops_packets(manifest: &Manifest) -> bool {
    manifest.writer == WriterMode::Single && manifest.databases().any(|database| database.fence_drops_packets)
}

/// How long resolvers may cache the answers for the service's DNS names.
pub fn ttl(manifest: &Manifest) -> Duration {
    longest_ttl(manifest.traffic.iter())
}

/// How long resolvers may cache the answers for these names.
pub fn longest_ttl<'a>(names: impl Iterator<Item = &'a TrafficRecord>) -> Duration {
    let sets = names.flat_map(|record| record.active.values().flatten());
    let ttl = sets.map(|set| match &set.data {
        RecordData::Values { ttl_seconds, .. } => Duration::from_secs(u64::from(*ttl_seconds)),
        RecordData::Alias { .. } => ALIAS_TTL,
    });
    ttl.max().unwrap_or_default()
}

/// Describes the clients that stay on the load balancers of `region` after a DNS change, and what moves them. The times
/// are AWS's defaults; the actual settings are not read.
pub fn persistent_connection_warnings(manifest: &Manifest, region: &RegionId) -> Vec<String> {
    let sets = manifest.traffic.iter().filter_map(|record| record.active.get(region)).flatten();
    let hosts = sets.flat_map(|set| match &set.data {
        RecordData::Alias { dns_name, .. } => std::slice::from_ref(dns_name),
        RecordData::Values { values, .. } => values.as_slice(),
    });
    let balancers = hosts.filter(|host| elb::region_of(host) == Some(region.as_str()));
    let balancers: BTreeSet<(bool, &str)> =
        balancers.filter_map(|host| Some((elb::metrics_of(host)?.is_network, elb::name_of(host)?))).collect();
    let is_drained = manifest.steps.iter().any(CustomStep::is_drain);
    let warnings = balancers.into_iter().filter(|(is_network, _)| !(*is_network && is_drained)).map(|(is_network, name)| match is_network {
        false => format!(
            "clients that stay connected to load balancer {name} use {region} for up to an hour after a planned move: set its \
             `client_keep_alive.seconds` (3600 unless it was changed) to 60 an hour before"
        ),
        true => format!(
            "connections to load balancer {name} stay in {region} until their clients end them: add a step with `after: \
             switchover` that drains it (docs/guides/clients.md). Its target group needs \
             `deregistration_delay.connection_termination.enabled=true` and a short `deregistration_delay.timeout_seconds` \
             (300 unless it was changed)"
        ),
    });
    warnings.collect()
}

/// `45 s`, `15 min 38 s`.
fn format_duration(time: Duration) -> String {
    let seconds = time.as_secs();
    match (seconds / 60, seconds % 60) {
        (0, rest) => format!("{rest} s"),
        (minutes, 0) => format!("{minutes} min"),
        (minutes, rest) => format!("{minutes} min {rest} s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::shop;
    use crate::manifest::clients::Clients;

    fn with_clients(kinds: &[&str]) -> Manifest {
        let kinds = kinds.iter().map(|name| (*name).to_owned()).collect();
        Manifest { clients: Clients { kinds, drain: None }, ..shop() }
    }

    fn planned(manifest: &Manifest) -> Vec<RecoveryTime> {
        forecast(manifest).into_iter().map(|entry| entry.planned).collect()
    }

    #[test]
    fn persistent_load_balancer_connections_get_a_warning_with_the_fix() {
        let mut manifest = shop();
        let east = crate::fixtures::region(crate::fixtures::EAST);
        assert_eq!(persistent_connection_warnings(&manifest, &east), Vec::<String>::new(), "whose region is not known");
        let mut warnings_for = |host: &str| {
            for set in manifest.traffic.iter_mut().filter_map(|record| record.active.get_mut(&east)).flatten() {
                let values = vec![host.to_owned()];
                set.data = RecordData::Values { ttl_seconds: 60, values };
            }
            persistent_connection_warnings(&manifest, &east).join("")
        };
        assert!(warnings_for("shop-12.us-east-1.elb.amazonaws.com").contains("`client_keep_alive.seconds`"));
        assert!(warnings_for("shop-12.elb.us-east-1.amazonaws.com").contains("connection_termination"));
        assert_eq!(warnings_for("shop-12.us-west-2.elb.amazonaws.com"), "", "that of another region");
    }

    #[test]
    fn each_kind_of_client_has_a_name_of_its_own() {
        let mut sorted = NAMES.to_vec();
        sorted.sort_unstable();
        sorted.dedup();
        assert_eq!(sorted.len(), NAMES.len());
    }

    #[test]
    fn a_fence_that_drops_packets_costs_database_clients_more_than_one_that_refuses() {
        let dropped = with_clients(&["psycopg"]);
        assert_eq!(planned(&dropped), [RecoveryTime::Within(Duration::from_secs(136))]);
        let refused = Manifest { resources: Vec::new(), ..with_clients(&["psycopg"]) };
        assert_eq!(planned(&refused), [RecoveryTime::Within(Duration::from_secs(56))], "1 s, and 55 s more of TTL");
    }

    #[test]
    fn clients_that_stay_connected_stay_in_the_old_region() {
        let forecasts = forecast(&with_clients(&["jvm", "envoy"]));
        assert_eq!(forecasts.iter().map(|entry| entry.planned.is_fast()).collect::<Vec<_>>(), [false, true]);
        assert!(!forecasts[0].is_acceptable() && forecasts[1].is_acceptable());
        assert_eq!(
            forecasts[0].describe(),
            "after a planned move it stays in the old region until its connections end; when the old region is lost it hangs \
             for up to 15 min 38 s"
        );
    }
}
