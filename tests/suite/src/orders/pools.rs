//! A PgBouncer in each region of the service, and clients that never retry a transaction.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use mesh_support::postgres::{APP, Bouncer, MESH, Pair, Server};
use mesh_wan::Wan;
use tokio::task::JoinSet;
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};

use super::{OPERATOR, OrdersConfig, POLL_INTERVAL, PRIMARY, STANDBY, UP_TIMEOUT, create_wan, location, start_pair};

const POOL_PORT: u16 = 6433;
const WRITE_INTERVAL: Duration = Duration::from_millis(50);
const TRANSACTIONS_PER_CONNECTION: usize = 4;
/// Above the rows of the harness's applications.
static NEXT_ROW: AtomicU64 = AtomicU64::new(10_000_000_000);

/// They run on the caller's runtime until they are dropped.
pub struct PoolClients {
    logs: Vec<Arc<Mutex<ClientLog>>>,
    _tasks: JoinSet<()>,
}

#[derive(Debug, Default)]
pub struct PoolReport {
    /// The error of each failed login or transaction.
    pub failures: Vec<String>,
    /// Acknowledged rows that the writer lacks, since the clients started.
    pub lost_rows: usize,
    /// The longest transaction, including its login.
    pub longest_wait: Duration,
}

#[derive(Default)]
struct ClientLog {
    acknowledged: Vec<u64>,
    failures: Vec<String>,
    longest_wait: Duration,
}

impl PoolClients {
    /// Spreads the clients over the pools, and waits until each has committed.
    pub async fn start(pools: &[Bouncer], count: usize) -> Result<Self, String> {
        let (mut logs, mut tasks) = (Vec::new(), JoinSet::new());
        for (nth, pool) in pools.iter().cycle().take(count).enumerate() {
            let log = Arc::new(Mutex::new(ClientLog::default()));
            tasks.spawn(write(pool.address, nth, Arc::clone(&log)));
            logs.push(log);
        }
        let clients = Self { logs, _tasks: tasks };
        clients.until_each_commits().await?;
        clients.logs.iter().for_each(|log| lock(log).longest_wait = Duration::ZERO);
        Ok(clients)
    }

    /// Waits until each client has committed a transaction that began after this call.
    pub async fn until_each_commits(&self) -> Result<(), String> {
        let deadline = Instant::now() + UP_TIMEOUT;
        let counts: Vec<usize> = self.logs.iter().map(|log| lock(log).acknowledged.len()).collect();
        for (log, before) in self.logs.iter().zip(counts) {
            while lock(log).acknowledged.len() < before + 2 {
                if Instant::now() > deadline {
                    return Err(format!("a client commits nothing; its last error: {:?}", lock(log).failures.last()));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Waits until each client commits again. Failures and waits count from the previous report.
    pub async fn take_report(&self, writer: &Server) -> Result<PoolReport, String> {
        self.until_each_commits().await?;
        let (mut report, mut acknowledged) = (PoolReport::default(), Vec::new());
        for log in &self.logs {
            let mut log = lock(log);
            acknowledged.extend_from_slice(&log.acknowledged);
            report.failures.append(&mut log.failures);
            report.longest_wait = report.longest_wait.max(std::mem::take(&mut log.longest_wait));
        }
        let stored = Pair::stored_ids(writer).await;
        report.lost_rows = acknowledged.into_iter().filter(|row| !stored.0.contains(row)).count();
        // Reading a large table delays the clients on this thread, which is not a wait of the next move.
        self.until_each_commits().await?;
        self.logs.iter().for_each(|log| lock(log).longest_wait = Duration::ZERO);
        Ok(report)
    }
}

/// Runs a command on the pool's admin console, and returns the number of rows.
pub async fn console(pool: &Bouncer, command: &str) -> io::Result<usize> {
    let session = connect(pool.address, MESH, "pgbouncer").await?;
    let messages = session.simple_query(command).await.map_err(io::Error::other)?;
    Ok(messages.iter().filter(|message| matches!(message, SimpleQueryMessage::Row(_))).count())
}

/// One switchover on the harness's network, servers and pools, without a mesh. Needs a runtime of one thread.
pub async fn manual_switchover(config: &OrdersConfig, client_count: usize) -> Result<PoolReport, String> {
    let wan = create_wan(config.round_trips)?;
    let _namespace_guard = wan.namespace(OPERATOR).enter().map_err(|error| error.to_string())?;
    let mut pair = start_pair(&wan, config).await?;
    let pools = start(&wan, &pair).await?;
    let clients = PoolClients::start(&pools, client_count).await?;
    move_manually(&mut pair, &pools).await.map_err(|error| format!("{error:?}"))?;
    clients.take_report(&pair.replica).await
}

pub(super) async fn start(wan: &Wan, pair: &Pair) -> Result<Vec<Bouncer>, String> {
    let mut pools = Vec::new();
    for region in [PRIMARY, STANDBY] {
        let location = location(wan, region, POOL_PORT);
        let pool = Bouncer::start(pair.directory.path(), &location, pair.primary.address()).await;
        pools.push(pool.map_err(|error| format!("PgBouncer in {region}: {error}"))?);
    }
    Ok(pools)
}

/// The resource's `pgbouncers`. With the longest `drain-timeout`, a busy machine ends no transaction.
pub(super) fn manifest_lines(pools: &[Bouncer]) -> String {
    let mut lines = String::from(if pools.is_empty() { "" } else { "      pgbouncers:\n" });
    for (pool, region) in pools.iter().zip([PRIMARY, STANDBY]) {
        let (host, file) = (pool.address.ip(), pool.config_file.display());
        lines.push_str(&format!(
            "        - {{ region: {region}, host: {host}, port: {POOL_PORT}, user: {MESH}, databases: [postgres], \
             config-file: {file}, drain-timeout: 60s }}\n"
        ));
    }
    lines
}

async fn move_manually(pair: &mut Pair, pools: &[Bouncer]) -> io::Result<()> {
    let [old, new] = [&pair.primary, &pair.replica].map(|server| format!("host={} ", server.host));
    for pool in pools {
        std::fs::write(&pool.config_file, std::fs::read_to_string(&pool.config_file)?.replace(&old, &new))?;
    }
    // The mesh also runs a checkpoint before the pause.
    pair.primary.sql("CHECKPOINT").await?;
    tokio::try_join!(console(&pools[0], "PAUSE"), console(&pools[1], "PAUSE"))?;
    pair.primary.stop();
    pair.replica.sql("SELECT pg_promote(true)").await?;
    for command in ["RELOAD", "RESUME"] {
        tokio::try_join!(console(&pools[0], command), console(&pools[1], command))?;
    }
    Ok(())
}

/// Clients with different values of `turn` reconnect at different moments.
async fn write(pool: SocketAddr, mut turn: usize, log: Arc<Mutex<ClientLog>>) {
    let mut session = None;
    loop {
        turn += 1;
        let (row, started_at) = (NEXT_ROW.fetch_add(1, Ordering::Relaxed), Instant::now());
        match commit(pool, session.take(), row).await {
            Ok(client) => {
                lock(&log).acknowledged.push(row);
                session = (!turn.is_multiple_of(TRANSACTIONS_PER_CONNECTION)).then_some(client);
            }
            Err(error) => lock(&log).failures.push(format!("{pool}: {error:?}")),
        }
        let longest_wait = lock(&log).longest_wait.max(started_at.elapsed());
        lock(&log).longest_wait = longest_wait;
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
}

async fn commit(pool: SocketAddr, session: Option<Client>, row: u64) -> io::Result<Client> {
    let client = match session {
        Some(client) => client,
        None => connect(pool, APP, "postgres").await?,
    };
    client.batch_execute(&format!("BEGIN; INSERT INTO ledger VALUES ({row})")).await.map_err(io::Error::other)?;
    client.batch_execute("COMMIT").await.map_err(io::Error::other)?;
    Ok(client)
}

async fn connect(pool: SocketAddr, user: &str, database: &str) -> io::Result<Client> {
    let stream = tokio::net::TcpStream::connect(pool).await?;
    stream.set_nodelay(true)?;
    let connected = Config::new().user(user).dbname(database).connect_raw(stream, NoTls).await;
    let (client, connection) = connected.map_err(io::Error::other)?;
    tokio::spawn(connection);
    Ok(client)
}

fn lock(log: &Mutex<ClientLog>) -> MutexGuard<'_, ClientLog> {
    log.lock().unwrap_or_else(PoisonError::into_inner)
}
