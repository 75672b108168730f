//! A self-managed PostgreSQL primary and its streaming replicas.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use mesh_model::ids::RegionId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::problems::{Problems, check_regions, check_text};
use crate::writer::{DatabaseProperties, WriterResult};
use crate::{Permissions, ResourceKind, ServiceContext};

mod patroni;
mod pgbouncer;
mod step;
mod synchronous;
mod writer;

pub use patroni::Patroni;
pub use pgbouncer::{PgBouncer, PoolAction};
pub use step::PostgresStep;
pub use synchronous::{StandbyLoss, Synchronous};

/// PostgreSQL cuts longer names.
const NAME_MAX: usize = 63;
const PATH_MAX: usize = 255;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct Postgresql {
    /// The server in every region of the service.
    pub instances: BTreeMap<RegionId, PostgresInstance>,
    /// The PgBouncer processes that follow the writer. A switchover pauses them, so that no transaction fails.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pgbouncers: Vec<PgBouncer>,
    /// A standby confirms every commit, so that a failover loses none and needs no approvals. Requires `rpo: 0s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub synchronous: Option<Synchronous>,
}

/// How an agent of its region reaches the server of one region.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct PostgresInstance {
    /// Host name or address that agents connect to.
    pub host: String,
    /// Its port.
    #[schemars(range(min = 1, max = 65_535), extend("default" = 5432))]
    pub port: u16,
    /// The database that the mesh connects to, and stores its fence record in.
    #[schemars(extend("default" = "postgres"))]
    pub database: String,
    /// A superuser dedicated to the mesh. A fence does not terminate the mesh's sessions.
    pub user: String,
    /// File with its password, in the agents' `credentials_dir`.
    pub password_file: Option<String>,
    /// Encrypt and verify. Required if a password is sent to another host.
    #[serde(rename = "tls", default, serialize_with = "Tls::wrap", deserialize_with = "Tls::ca_file")]
    #[schemars(with = "Option<Tls>")]
    pub ca_file: Option<String>,
    /// Its data directory on its host. The `demote` fence and `meshctl service reprotect` need it.
    pub data_directory: Option<String>,
    /// How its writes are stopped. Default: `demote` with `data-directory` or `patroni`, otherwise `connection-limit`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence: Option<FenceMethod>,
    /// The region is a Patroni cluster, and `host` is one of its members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub patroni: Option<Box<Patroni>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FenceMethod {
    /// Restart it as a standby. This stops every writer, and does not affect replicas.
    Demote,
    /// Refuse new sessions, by SQL alone. This does not stop superusers or subscriptions, and also locks replicas.
    ConnectionLimit,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
struct Tls {
    /// CA certificates (PEM) for the server's certificate: a file in the agents' `credentials_dir`.
    ca_file: String,
}

impl Tls {
    fn wrap<S: serde::Serializer>(ca_file: &Option<String>, to: S) -> Result<S::Ok, S::Error> {
        ca_file.clone().map(|ca_file| Self { ca_file }).serialize(to)
    }

    fn ca_file<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
        Ok(Option::<Self>::deserialize(from)?.map(|tls| tls.ca_file))
    }
}

impl PostgresInstance {
    /// Its name in logs, reasons and the list of outstanding calls.
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    /// Its name in plans. A step on a Patroni cluster finds the leader when it runs.
    pub fn label(&self) -> String {
        match self.patroni {
            Some(_) => format!("the Patroni cluster of {}", self.address()),
            None => self.address(),
        }
    }

    /// Whether an agent or Patroni can restart it as a standby.
    pub const fn can_rejoin(&self) -> bool {
        self.data_directory.is_some() || self.patroni.is_some()
    }

    /// Whether its fence is [`FenceMethod::Demote`].
    pub fn demotes(&self) -> bool {
        self.fence.map_or(self.can_rejoin(), |fence| fence == FenceMethod::Demote)
    }

    /// Each server of the region on its own: the members of a Patroni cluster, or this server.
    pub fn members(&self) -> Vec<Self> {
        let others = self.patroni.iter().flat_map(|patroni| &patroni.other_members);
        let member = |host: &String| Self { host: host.clone(), patroni: None, ..self.clone() };
        [&self.host].into_iter().chain(others).map(member).collect()
    }
}

impl ResourceKind for Postgresql {
    type Step = PostgresStep;
    const KEY: &'static str = "postgresql";
    const DOC: &'static str = "A PostgreSQL primary and its streaming replicas.";
    const LAG_SOURCE: Option<&'static str> = Some("replayed WAL");
    /// A replica is queried directly and reports its current lag. The age of the last answer counts as loss.
    const LAG_INTERVAL: Duration = Duration::from_secs(1);
    const NOUN: &'static str = "PostgreSQL server";
    const DATABASE: Option<DatabaseProperties> = Some(DatabaseProperties {
        fence_drops_packets: false,
        database_fence: true,
        rebuilds_in_place: true,
        counts_rows: true,
        slow_promotion: None,
    });

    fn names(&self) -> BTreeMap<&RegionId, String> {
        self.instances.iter().map(|(region, instance)| (region, instance.address())).collect()
    }

    /// A server is fenced as a whole, whichever database the manifest connects to.
    fn unique_ids(&self) -> Vec<(&RegionId, String)> {
        let host = |instance: &PostgresInstance| instance.host.trim_end_matches('.').to_ascii_lowercase();
        let servers = self
            .instances
            .iter()
            .flat_map(|(region, instance)| instance.members().into_iter().map(move |member| (region, member)));
        // A pause affects all databases of a PgBouncer.
        let pools = self.pgbouncers.iter().map(|pool| (&pool.region, pool.console()));
        servers.chain(pools).map(|(region, server)| (region, format!("{}:{}", host(&server), server.port))).collect()
    }

    fn writer<'m>(&'m self, name: &'m str, from: &'m RegionId, to: &'m RegionId) -> Option<WriterResult<'m>> {
        Some(writer::build(self, name, from, to))
    }

    fn check(&self, context: &ServiceContext<'_>, path: &str, problems: &mut Problems) {
        check_instances(context, &self.instances, &format!("{path}.instances"), problems);
        synchronous::check(self, context, &format!("{path}.synchronous"), problems);
        pgbouncer::check(self, context, &format!("{path}.pgbouncers"), problems);
    }

    fn permissions(&self, _: &RegionId) -> Permissions {
        Permissions::default()
    }
}

fn check_instances(
    context: &ServiceContext<'_>,
    instances: &BTreeMap<RegionId, PostgresInstance>,
    path: &str,
    problems: &mut Problems,
) {
    check_regions(context, instances.keys(), path, problems);
    for region in context.regions.keys().filter(|region| !instances.contains_key(region)) {
        problems.add(
            path,
            format!("no server in {region}"),
            "name the primary or streaming replica of every region of the service",
        );
    }
    for (region, instance) in instances {
        check_instance(instance, &format!("{path}.{region}"), problems);
    }
    let mut addresses: Vec<String> =
        instances.values().flat_map(PostgresInstance::members).map(|member| member.address()).collect();
    let count = addresses.len();
    addresses.sort_unstable();
    addresses.dedup();
    problems.require(
        addresses.len() == count,
        path,
        "two regions name the same server",
        "a primary and its replica are two servers",
    );
}

fn check_instance(instance: &PostgresInstance, path: &str, problems: &mut Problems) {
    check_text(&instance.host, &format!("{path}.host"), problems);
    problems.require(instance.port > 0, &format!("{path}.port"), "zero", "1 to 65535; PostgreSQL's own is 5432");
    for (key, name) in [("database", &instance.database), ("user", &instance.user)] {
        check_text(name, &format!("{path}.{key}"), problems);
        problems.require(name.len() <= NAME_MAX, &format!("{path}.{key}"), "too long", "at most 63 bytes");
    }
    for (key, name) in [("password-file", &instance.password_file), ("tls.ca-file", &instance.ca_file)] {
        problems.require(
            name.as_deref().is_none_or(is_file_name),
            &format!("{path}.{key}"),
            format!("{:?} is not a file name", name.as_deref().unwrap_or_default()),
            "use the file name alone: agents read it from the directory set in their configuration",
        );
    }
    problems.require(
        instance.password_file.is_none()
            || instance.ca_file.is_some()
            || instance.members().iter().all(|member| is_loopback(&member.host)),
        &format!("{path}.tls"),
        "a password would be sent over an unverified connection",
        "specify the CA certificates under `tls: {ca-file: …}`",
    );
    problems.require(
        instance.data_directory.as_deref().is_none_or(is_plain_path),
        &format!("{path}.data-directory"),
        "is not a plain absolute path",
        "like /var/lib/postgresql/15/main, without `..`",
    );
    problems.require(
        !instance.demotes() || instance.can_rejoin(),
        &format!("{path}.fence"),
        "`demote` restarts the server, which needs its data directory",
        "add `data-directory`, and run an agent on the server's host",
    );
    if let Some(patroni) = &instance.patroni {
        patroni.check(instance, path, problems);
    }
}

pub fn is_file_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    (1..=NAME_MAX).contains(&name.len()) && name.chars().all(is_allowed) && !name.starts_with('.')
}

pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

fn is_plain_path(path: &str) -> bool {
    path.len() <= PATH_MAX
        && path.len() > 1
        && path.starts_with('/')
        && !path.contains(char::is_control)
        && path.split('/').skip(1).all(|part| !part.is_empty() && part != "." && part != "..")
}
