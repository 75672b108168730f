//! A real Patroni cluster with its own etcd.

use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use tempfile::TempDir;

use super::binaries::{self, bin_dir};
use super::server::{APP, Daemon, MESH, PASSWORD, Server, ServerLocation, chown_to_postgres};

const ETCD: &str = "/usr/bin/etcd";

pub struct PatroniRegion {
    // Dropped in this order.
    patronis: Vec<Daemon>,
    pub members: Vec<Server>,
    _etcd: Daemon,
    pub directory: TempDir,
    /// The API's user is the mesh's, with the same password.
    pub api_port: u16,
}

/// `tests/install.sh` puts it where the server's user can read it.
fn patroni_bin() -> Option<PathBuf> {
    Some(PathBuf::from(std::env::var_os("MESH_PATRONI_BIN")?)).filter(|bin| bin.join("patroni").exists())
}

impl PatroniRegion {
    pub fn is_installed() -> bool {
        patroni_bin().is_some() && bin_dir().is_some() && Path::new(ETCD).exists()
    }

    /// Two members: a primary cluster, or a standby cluster of `source`.
    pub async fn start(name: &str, source: Option<&Self>) -> io::Result<Self> {
        let bin_dir = bin_dir().ok_or(io::ErrorKind::NotFound)?;
        let directory = tempfile::Builder::new().prefix("mesh-patroni-").tempdir()?;
        fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o755))?;
        chown_to_postgres(directory.path())?;
        let (etcd, store) = start_etcd(directory.path())?;
        let first = ServerLocation::local()?;
        let api_port = TcpListener::bind((first.host, 0))?.local_addr()?.port();
        let locations = [first.clone(), ServerLocation { port: first.port, ..ServerLocation::local()? }];
        let member = |(nth, location)| Server::new(&bin_dir, directory.path().join(format!("{name}{nth}")), location);
        let members = locations.iter().enumerate().map(member).collect();
        let mut region = Self { patronis: Vec::new(), members, _etcd: etcd, directory, api_port };
        for member in &region.members {
            fs::write(member.data.with_extension("yaml"), config(name, member, api_port, &store, source))?;
        }
        region.resume().await?;
        if source.is_none() {
            let schema = format!(
                "CREATE ROLE {APP} LOGIN; CREATE TABLE ledger (id bigint PRIMARY KEY); ALTER TABLE ledger OWNER TO {APP}"
            );
            region.primary().await.sql(&schema).await?;
        }
        Ok(region)
    }

    /// Starts Patroni on all members, and waits until their servers answer.
    pub async fn resume(&mut self) -> io::Result<()> {
        for member in &self.members {
            let mut command = binaries::program(&patroni_bin().ok_or(io::ErrorKind::NotFound)?, "patroni", true, None);
            command.arg(member.data.with_extension("yaml")).env("HOME", self.directory.path());
            self.patronis.push(Daemon::start(&mut command, &member.data.with_extension("log"))?);
        }
        for member in &self.members {
            member.until("SELECT 1", "1").await;
        }
        Ok(())
    }

    /// All hosts are lost.
    pub fn kill(&mut self) {
        self.patronis.clear();
        self.members.iter_mut().for_each(Server::kill);
    }

    /// Waits until one member is out of recovery.
    pub async fn primary(&self) -> &Server {
        let mut members = self.members.iter().cycle().take(1200);
        loop {
            let member = members.next().expect("a member becomes the primary within two minutes");
            if member.value("SELECT pg_is_in_recovery()").await.is_ok_and(|is_standby| is_standby == "f") {
                return member;
            }
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    }
}

impl Drop for PatroniRegion {
    fn drop(&mut self) {
        for member in self.members.iter().filter(|_| std::thread::panicking()) {
            let log = fs::read_to_string(member.data.with_extension("log")).unwrap_or_default();
            let tail = log.lines().skip(log.lines().count().saturating_sub(30));
            eprintln!("{}:\n{}", member.data.display(), tail.collect::<Vec<_>>().join("\n"));
        }
    }
}

fn start_etcd(directory: &Path) -> io::Result<(Daemon, String)> {
    let address = || ServerLocation::local().map(|location| format!("{}:{}", location.host, location.port));
    let (client, peer) = (address()?, address()?);
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", ETCD, "--unsafe-no-fsync", "--data-dir"]).arg(directory.join("etcd"));
    command.args(["listen-client-urls", "advertise-client-urls"].map(|flag| format!("--{flag}=http://{client}")));
    command.args(
        ["listen-peer-urls", "initial-advertise-peer-urls", "initial-cluster=default"]
            .map(|flag| format!("--{flag}=http://{peer}")),
    );
    Ok((Daemon::start(&mut command, &directory.join("etcd.log"))?, client))
}

fn config(scope: &str, member: &Server, api_port: u16, store: &str, source: Option<&PatroniRegion>) -> String {
    let (host, port, data, bin_dir) = (member.host, member.port, member.data.display(), member.bin_dir.display());
    let name = member.data.file_name().unwrap_or_default().display();
    let standby = match source.map(|source| source.members.as_slice()) {
        Some([a, b]) => format!(
            "standby_cluster: {{ host: '{},{}', port: {}, create_replica_methods: [basebackup] }}",
            a.host, b.host, a.port
        ),
        Some(_) | None => String::new(),
    };
    format!(
        "scope: {scope}
name: {name}
restapi: {{ listen: '{host}:{api_port}', connect_address: '{host}:{api_port}', authentication: {{ username: {MESH}, password: {PASSWORD} }} }}
etcd3: {{ host: '{store}' }}
watchdog: {{ mode: 'off' }}
bootstrap:
  dcs:
    loop_wait: 1
    postgresql: {{ use_pg_rewind: true }}
    {standby}
  initdb: [no-sync, no-locale, {{ encoding: UTF8 }}]
postgresql:
  listen: {host}:{port}
  connect_address: {host}:{port}
  data_dir: {data}
  bin_dir: {bin_dir}
  pgpass: {data}.pgpass
  basebackup: [no-sync, {{ checkpoint: fast }}]
  authentication: {{ superuser: {{ username: {MESH} }}, replication: {{ username: replicator }} }}
  pg_hba: [host all all 127.0.0.0/8 trust, host replication all 127.0.0.0/8 trust]
  parameters: {{ fsync: 'off', shared_buffers: 16MB, unix_socket_directories: '', wal_retrieve_retry_interval: 500ms }}
"
    )
}
