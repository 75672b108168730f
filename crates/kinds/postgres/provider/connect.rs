//! Sessions with a server: one that stays open for observations, and a new one for each call.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use mesh_core::kinds::postgres::{PgBouncer, PostgresInstance};
use mesh_core::model::ids::Token;
use mesh_core::model::problem::Problem;
use mesh_providers::dns::Resolver;
use mesh_providers::probe_error::{ProbeError, chain};
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio_postgres::config::SslMode;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};

use super::auth_guard::{AuthGuard, InsecureAuthError};
use super::patroni_api::PatroniApi;
use super::tls::Connector;

/// A healthy server accepts a session within a few round trips.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the leader of a Patroni cluster is used before it is looked up again.
const LEADER_MAX_AGE: Duration = Duration::from_secs(2);
/// A password is one line.
const FILE_BYTES_MAX: u64 = 256 * 1024;
/// Maximum number of servers with an open session; more than any manifest has.
const SESSIONS_MAX: usize = 256;
/// Options for every session. Statements time out at the server too, and functions of other schemas cannot replace
/// PostgreSQL's own. Commits do not wait for a standby, which may be lost. The isolation level is set because a replica
/// refuses every query of a session whose default is `serializable`.
const OPTIONS: &str = "-c statement_timeout=4000 -c lock_timeout=2000 -c idle_in_transaction_session_timeout=5000 \
                       -c search_path=pg_catalog -c synchronous_commit=local \
                       -c default_transaction_isolation=read\\ committed";
/// The name of sessions that only observe.
pub(super) const OBSERVER_SESSION_NAME: &str = "mesh-observe";
/// Prefix of the name of sessions that change something; the intent's token follows.
pub(super) const CALL_SESSION_PREFIX: &str = "mesh-call";

/// The server's state is unknown: no session could be opened, or the session broke.
#[derive(Debug)]
pub(super) struct ConnectError(pub ProbeError);

impl ConnectError {
    pub(super) fn text(self) -> String {
        self.0.into()
    }

    pub(super) fn target(reason: impl Into<String>) -> Self {
        Self(ProbeError::Target(reason.into()))
    }
}

impl From<ConnectError> for String {
    fn from(error: ConnectError) -> Self {
        error.text()
    }
}

/// Why a statement failed.
#[derive(Debug)]
pub(super) enum StatementError {
    /// The server refused it and did nothing.
    Refused { code: String, message: String },
    /// The session broke, so the statement may or may not have run.
    ConnectionLost(String),
}

impl StatementError {
    pub(super) fn text(self) -> String {
        match self {
            Self::Refused { code, message } => format!("{message} (SQLSTATE {code})"),
            Self::ConnectionLost(reason) => reason,
        }
    }
}

impl From<StatementError> for ConnectError {
    fn from(error: StatementError) -> Self {
        Self::target(error.text())
    }
}

pub(super) struct Session {
    client: Client,
    driver: JoinHandle<()>,
}

impl Drop for Session {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Session {
    /// Runs statements without parameters in one round trip. Returns the first column of each row, as text.
    pub(super) async fn run(&self, statements: &str) -> Result<Vec<Option<String>>, StatementError> {
        let messages = self.client.simple_query(statements).await.map_err(classify_error)?;
        let mut rows = Vec::new();
        for message in messages {
            if let SimpleQueryMessage::Row(row) = message {
                rows.push(row.get(0).map(str::to_owned));
            }
        }
        Ok(rows)
    }

    /// Runs a statement and returns its first value, which is empty if there is none.
    pub(super) async fn value(&self, statement: &str) -> Result<String, ConnectError> {
        Ok(self.run(statement).await?.into_iter().flatten().next().unwrap_or_default())
    }

    /// Runs a statement and returns each row by column names.
    pub(super) async fn table(&self, statement: &str) -> Result<Vec<BTreeMap<String, String>>, ConnectError> {
        let messages = self.client.simple_query(statement).await.map_err(classify_error)?;
        let named = |message| {
            let SimpleQueryMessage::Row(row) = message else { return None };
            let cells = row.columns().iter().enumerate();
            Some(
                cells
                    .filter_map(|(i, column)| Some((column.name().to_owned(), row.try_get(i).ok()??.to_owned())))
                    .collect(),
            )
        };
        Ok(messages.into_iter().filter_map(named).collect())
    }

    /// Runs a statement and parses its single value as JSON.
    pub(super) async fn json<T: DeserializeOwned>(&self, statement: &str) -> Result<T, ConnectError> {
        let rows = self.run(statement).await?;
        let text = rows.into_iter().flatten().next().ok_or_else(|| ConnectError::target("an empty response"))?;
        let malformed = |error| ConnectError::target(format!("cannot parse the response: {error}"));
        serde_json::from_str(&text).map_err(malformed)
    }
}

/// An SQL string constant.
pub(super) fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', r"\\").replace('\'', "''"))
}

fn classify_error(error: tokio_postgres::Error) -> StatementError {
    match error.as_db_error() {
        // These errors end the session. Its open transaction is rolled back, but a COMMIT may have succeeded.
        Some(refused) if *refused.code() == SqlState::ADMIN_SHUTDOWN || *refused.code() == SqlState::CRASH_SHUTDOWN => {
            StatementError::ConnectionLost(refused.message().to_owned())
        }
        Some(refused) => {
            StatementError::Refused { code: refused.code().code().to_owned(), message: refused.message().to_owned() }
        }
        None => StatementError::ConnectionLost(chain(&error)),
    }
}

#[derive(Clone)]
pub(super) struct SessionPool {
    credentials_dir: Option<PathBuf>,
    resolver: Resolver,
    open: Arc<Mutex<BTreeMap<PostgresInstance, Arc<Session>>>>,
    /// The last known leader of each Patroni cluster with several members, and when it was looked up.
    leaders: Arc<Mutex<BTreeMap<PostgresInstance, (PostgresInstance, Instant)>>>,
}

impl SessionPool {
    pub(super) fn new(credentials_dir: Option<PathBuf>, resolver: Resolver) -> Self {
        Self { credentials_dir, resolver, open: Arc::default(), leaders: Arc::default() }
    }

    /// Returns the session for observations, and opens it if necessary.
    pub(super) async fn open(&self, instance: &PostgresInstance) -> Result<Arc<Session>, ConnectError> {
        let instance = &self.server(instance).await?;
        if let Some(session) = self.cached(instance) {
            return Ok(session);
        }
        let session = Arc::new(self.connect(instance, OBSERVER_SESSION_NAME).await?);
        let mut pool = self.pool();
        pool.retain(|_, session| !session.client.is_closed());
        if pool.len() < SESSIONS_MAX {
            pool.insert(instance.clone(), Arc::clone(&session));
        }
        Ok(session)
    }

    /// Like `open`, but connecting continues if the caller stops waiting, so that the next caller finds the session.
    pub(super) async fn open_detached(&self, instance: &PostgresInstance) -> Result<Arc<Session>, ConnectError> {
        let (sessions, instance) = (self.clone(), instance.clone());
        let opening = tokio::spawn(async move { sessions.open(&instance).await });
        opening.await.unwrap_or_else(|error| Err(ConnectError(ProbeError::prober(error.to_string()))))
    }

    pub(super) fn cached(&self, instance: &PostgresInstance) -> Option<Arc<Session>> {
        self.pool().get(&self.known_server(instance)).filter(|session| !session.client.is_closed()).cloned()
    }

    /// Drops the session after a missing answer, so that the next observation uses a new connection.
    pub(super) fn evict(&self, instance: &PostgresInstance) {
        self.pool().remove(&self.known_server(instance));
    }

    /// A session of its own, for one call.
    pub(super) async fn call(&self, instance: &PostgresInstance, token: Token) -> Result<Session, ConnectError> {
        self.connect(instance, &format!("{CALL_SESSION_PREFIX} {}.{}", token.generation.0, token.intent.0)).await
    }

    pub(super) async fn connect(&self, instance: &PostgresInstance, name: &str) -> Result<Session, ConnectError> {
        let instance = &self.server(instance).await?;
        let location = instance.address();
        tokio::time::timeout(CONNECT_TIMEOUT, self.dial(instance, name))
            .await
            .unwrap_or_else(|_| {
                Err(ProbeError::Target(format!("no session within {} ms", CONNECT_TIMEOUT.as_millis())))
            })
            .map_err(|error| ConnectError(with_address(&location, error)))
    }

    /// The server that sessions connect to. An outdated leader is replaced in the background, so that no probe waits.
    pub(super) async fn server(&self, instance: &PostgresInstance) -> Result<PostgresInstance, ConnectError> {
        if let Some((leader, looked_up_at)) = self.leaders().get_mut(instance) {
            if looked_up_at.elapsed() > LEADER_MAX_AGE {
                *looked_up_at = Instant::now();
                let (sessions, instance) = (self.clone(), instance.clone());
                tokio::spawn(async move { sessions.find_leader(&instance).await });
            }
            return Ok(leader.clone());
        }
        self.find_leader(instance).await
    }

    /// Asks Patroni now. An instance with one server is its own leader.
    pub(super) async fn find_leader(&self, instance: &PostgresInstance) -> Result<PostgresInstance, ConnectError> {
        if instance.patroni.as_ref().is_none_or(|patroni| patroni.other_members.is_empty()) {
            return Ok(instance.clone());
        }
        let leader = self.patroni(instance).await?.leader().await.map_err(ConnectError::target)?;
        let mut leaders = self.leaders();
        if leaders.len() >= SESSIONS_MAX {
            leaders.clear();
        }
        leaders.insert(instance.clone(), (leader.clone(), Instant::now()));
        Ok(leader)
    }

    pub(super) async fn patroni(&self, instance: &PostgresInstance) -> Result<PatroniApi, ConnectError> {
        let build = async {
            let settings = instance.patroni.as_ref().ok_or("the manifest names no Patroni for this server")?;
            let auth = self.optional_credential(settings.auth_file.as_deref()).await?;
            let ca_certificates = self.optional_credential(settings.ca_file.as_deref()).await?;
            PatroniApi::new(instance.members(), settings.port, auth, ca_certificates, self.resolver.clone())
        };
        build.await.map_err(|reason: String| ConnectError(ProbeError::prober(reason)))
    }

    fn known_server(&self, instance: &PostgresInstance) -> PostgresInstance {
        self.leaders().get(instance).map_or(instance, |(leader, _)| leader).clone()
    }

    fn leaders(&self) -> std::sync::MutexGuard<'_, BTreeMap<PostgresInstance, (PostgresInstance, Instant)>> {
        self.leaders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn dial(&self, instance: &PostgresInstance, name: &str) -> Result<Session, ProbeError> {
        let mut config = Config::new();
        config.user(&instance.user).dbname(&instance.database).application_name(name);
        if instance.database != PgBouncer::CONSOLE {
            config.options(OPTIONS);
        }
        if let Some(file) = &instance.password_file {
            let password = self.credential(file).await.map_err(ProbeError::prober)?;
            config.password(password.trim_ascii_end());
        }
        let tls = match &instance.ca_file {
            Some(file) => {
                let ca_certificates = self.credential(file).await.map_err(ProbeError::prober)?;
                let invalid = |reason| ProbeError::prober(format!("{file}: {reason}"));
                Some(Connector::new(&ca_certificates, &instance.host).map_err(invalid)?)
            }
            None => None,
        };
        let stream = self.connect_tcp(instance).await?;
        match tls {
            Some(tls) => {
                let config = config.ssl_mode(SslMode::Require);
                let (client, connection) =
                    config.connect_raw(stream, tls).await.map_err(|error| login_error(&error))?;
                Ok(Session { client, driver: tokio::spawn(async { drop(connection.await) }) })
            }
            None => {
                let config = config.ssl_mode(SslMode::Disable);
                let (client, connection) =
                    config.connect_raw(AuthGuard::new(stream), NoTls).await.map_err(|error| login_error(&error))?;
                Ok(Session { client, driver: tokio::spawn(async { drop(connection.await) }) })
            }
        }
    }

    async fn connect_tcp(&self, instance: &PostgresInstance) -> Result<TcpStream, ProbeError> {
        let mut last = ProbeError::Target(format!("{} has no address", instance.host));
        for ip in self.resolver.addresses(&instance.host).await? {
            match TcpStream::connect((ip, instance.port)).await {
                Ok(stream) => {
                    // Without TCP_NODELAY a small statement waits until the previous one is acknowledged.
                    stream.set_nodelay(true).map_err(|error| ProbeError::prober(error.to_string()))?;
                    return Ok(stream);
                }
                Err(error) => last = ProbeError::io("connecting", (ip, instance.port).into(), &error),
            }
        }
        Err(last)
    }

    /// Reads a credentials file. The manifest gives its name, and the agent's configuration its directory.
    pub(super) async fn credential(&self, name: &str) -> Result<Vec<u8>, String> {
        let directory = self
            .credentials_dir
            .as_deref()
            .ok_or("the manifest names a file of credentials and this agent has no `credentials_dir`")?;
        read_bounded(&directory.join(validate_file_name(name)?)).await
    }

    pub(super) async fn optional_credential(&self, name: Option<&str>) -> Result<Option<Vec<u8>>, String> {
        let Some(name) = name else { return Ok(None) };
        self.credential(name).await.map(Some)
    }

    fn pool(&self) -> std::sync::MutexGuard<'_, BTreeMap<PostgresInstance, Arc<Session>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A refused or withheld password counts as this agent's problem, because the server is healthy.
fn login_error(error: &tokio_postgres::Error) -> ProbeError {
    match error.code() {
        None if InsecureAuthError::is_cause_of(error) => {
            ProbeError::Prober(Problem::new(chain(error), InsecureAuthError::HINT))
        }
        Some(code) if *code == SqlState::INVALID_PASSWORD || *code == SqlState::INVALID_AUTHORIZATION_SPECIFICATION => {
            ProbeError::prober(chain(error))
        }
        // PgBouncer reports every refusal with this code, and refuses the session's options.
        Some(code) if *code == SqlState::PROTOCOL_VIOLATION => ProbeError::Prober(Problem::new(
            chain(error),
            "this seems to be a connection pool: `instances` must name the servers, and `pgbouncers` an admin user",
        )),
        Some(_) | None => ProbeError::Target(chain(error)),
    }
}

fn with_address(location: &str, error: ProbeError) -> ProbeError {
    match error {
        ProbeError::Target(reason) => ProbeError::Target(format!("{location}: {reason}")),
        ProbeError::Unhealthy(reason) => ProbeError::Unhealthy(format!("{location}: {reason}")),
        ProbeError::Prober(reason) => ProbeError::Prober(reason.context(location)),
    }
}

/// Refuses anything but a plain file name. The manifest's check does too, but this is where a path would do harm.
fn validate_file_name(name: &str) -> Result<&str, String> {
    if name.is_empty() || name.starts_with('.') || name.contains(['/', '\\', '\0']) {
        return Err(format!("{name:?} is not a file name"));
    }
    Ok(name)
}

async fn read_bounded(path: &Path) -> Result<Vec<u8>, String> {
    let location = path.display();
    let metadata = tokio::fs::metadata(path).await.map_err(|error| format!("{location}: {error}"))?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(format!("{location} is not a file of at most {FILE_BYTES_MAX} bytes"));
    }
    tokio::fs::read(path).await.map_err(|error| format!("{location}: {error}"))
}
