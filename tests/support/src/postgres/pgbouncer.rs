//! A real PgBouncer in transaction mode.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use super::binaries;
use super::server::{APP, Daemon, MESH, ServerLocation, connect};

const DIRECTORY: &str = "/usr/sbin";

pub struct Bouncer {
    pub address: SocketAddr,
    pub config_file: PathBuf,
    _process: Daemon,
}

impl Bouncer {
    pub fn is_installed() -> bool {
        Path::new(DIRECTORY).join("pgbouncer").exists()
    }

    /// Its database `postgres` leads to `server`. Nobody needs a password, and the mesh's user is an admin.
    pub async fn start(directory: &Path, location: &ServerLocation, server: SocketAddr) -> io::Result<Self> {
        let ServerLocation { host, port, namespace } = location;
        let config_file = directory.join(format!("pgbouncer-{host}-{port}.ini"));
        let users = config_file.with_extension("users");
        fs::write(&users, format!("\"{APP}\" \"\"\n\"{MESH}\" \"\"\n"))?;
        let config = format!(
            "[databases]\npostgres = host={} port={}\n[pgbouncer]\nlisten_addr = {host}\nlisten_port = {port}\nunix_socket_dir =\n\
             auth_type = trust\nauth_file = {}\nadmin_users = {MESH}\npool_mode = transaction\ndefault_pool_size = 6\n\
             server_login_retry = 0\nlog_connections = 0\nlog_disconnections = 0\n",
            server.ip(),
            server.port(),
            users.display()
        );
        fs::write(&config_file, config)?;
        let mut command = binaries::program(Path::new(DIRECTORY), "pgbouncer", true, namespace.as_deref());
        let process = Daemon::start(command.arg(&config_file), &config_file.with_extension("log"))?;
        let address = SocketAddr::from((*host, *port));
        for _ in 0..3000 {
            if connect(address, APP).await.is_ok() {
                return Ok(Self { address, config_file, _process: process });
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Err(io::Error::other(fs::read_to_string(config_file.with_extension("log"))?))
    }

    pub async fn connect(&self) -> io::Result<tokio_postgres::Client> {
        connect(self.address, APP).await
    }
}
