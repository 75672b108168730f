//! One server.

use std::fs::File;
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal};
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};

use super::binaries;

/// The superuser that stands for the mesh.
pub const MESH: &str = "mesh";
/// A role without privileges that writes, as an application does.
pub const APP: &str = "app";
/// Of both.
pub const PASSWORD: &str = "a password for tests";

const READY_TIMEOUT: Duration = Duration::from_secs(60);
const END_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Where a server listens.
#[derive(Clone, Debug)]
pub struct ServerLocation {
    pub host: Ipv4Addr,
    pub port: u16,
    /// The network namespace in which that address is.
    pub namespace: Option<PathBuf>,
}

impl ServerLocation {
    /// An address of its own on this machine, so that no other test takes its port between two starts.
    pub fn local() -> io::Result<Self> {
        let host = unique_address();
        let port = TcpListener::bind((host, 0))?.local_addr()?.port();
        Ok(Self { host, port, namespace: None })
    }
}

pub struct Server {
    pub bin_dir: PathBuf,
    pub data: PathBuf,
    pub host: Ipv4Addr,
    pub port: u16,
    /// More arguments for the next start.
    pub options: Vec<String>,
    namespace: Option<PathBuf>,
    child: Option<Child>,
}

fn unique_address() -> Ipv4Addr {
    static NEXT: AtomicU16 = AtomicU16::new(1);
    let [high, low] = NEXT.fetch_add(1, Ordering::Relaxed).to_be_bytes();
    let process = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, 64 | (process[2] & 63), process[3], low.wrapping_add(high).clamp(1, 254))
}

impl Server {
    pub(super) fn new(bin_dir: &Path, data: PathBuf, location: &ServerLocation) -> Self {
        let ServerLocation { host, port, namespace } = location.clone();
        Self { bin_dir: bin_dir.to_owned(), data, host, port, options: Vec::new(), namespace, child: None }
    }

    pub fn address(&self) -> SocketAddr {
        (self.host, self.port).into()
    }

    /// Appends to its own configuration.
    pub fn configure(&self, lines: &str) -> io::Result<()> {
        let mut file = File::options().append(true).open(self.data.join("postgresql.conf"))?;
        writeln!(file, "{lines}")
    }

    pub(super) fn configure_address(&self) -> io::Result<()> {
        self.configure(&format!(
            "listen_addresses = '{}'\nport = {}\nunix_socket_directories = ''",
            self.host, self.port
        ))
    }

    pub fn run(&self, program: &str, arguments: &[&str]) -> io::Result<()> {
        let output = binaries::program(&self.bin_dir, program, true, self.namespace.as_deref())
            .args(arguments)
            .env("PGPASSWORD", PASSWORD)
            .stdin(Stdio::null())
            .output()?;
        if output.status.success() {
            return Ok(());
        }
        Err(io::Error::other(format!("{program}: {}", String::from_utf8_lossy(&output.stderr))))
    }

    /// Starts it and waits until it answers.
    pub async fn start(&mut self) -> io::Result<()> {
        let log = File::options().create(true).append(true).open(self.log())?;
        let child = binaries::program(&self.bin_dir, "postgres", true, self.namespace.as_deref())
            .arg("-D")
            .arg(&self.data)
            .args(&self.options)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;
        self.child = Some(child);
        let started = Instant::now();
        while started.elapsed() < READY_TIMEOUT {
            if let Ok(client) = self.connect(MESH).await {
                drop(client);
                return Ok(());
            }
            if let Some(Some(status)) = self.child.as_mut().map(Child::try_wait).transpose()? {
                let output = std::fs::read_to_string(self.log()).unwrap_or_default();
                return Err(io::Error::other(format!("postgres ended with {status}: {output}")));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let output = std::fs::read_to_string(self.log()).unwrap_or_default();
        Err(io::Error::other(format!("postgres does not answer: {output}")))
    }

    /// A server on a copy of any data directory, in `scratch`. It replays the directory's own WAL, and follows nobody.
    pub async fn start_on_copy(bin_dir: &Path, data: &Path, scratch: &Path) -> io::Result<Self> {
        let mut server = Self::new(bin_dir, scratch.join("copy"), &ServerLocation::local()?);
        chown_to_postgres(scratch)?;
        // Owners and modes are kept: a copy that PostgreSQL's user cannot start is of no use.
        let copied = std::process::Command::new("cp").arg("-a").arg(data).arg(&server.data).output()?;
        if !copied.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&copied.stderr).into_owned()));
        }
        for name in ["postmaster.pid", "standby.signal"] {
            let _ = std::fs::remove_file(server.data.join(name));
        }
        server.configure_address()?;
        server.start().await?;
        Ok(server)
    }

    fn log(&self) -> PathBuf {
        self.data.with_extension("log")
    }

    pub async fn connect(&self, user: &str) -> io::Result<Client> {
        connect(self.address(), user).await
    }

    /// As the mesh's superuser; the rows, as text.
    pub async fn sql(&self, statements: &str) -> io::Result<Vec<Vec<Option<String>>>> {
        rows(&self.connect(MESH).await?, statements).await
    }

    /// The first value of the first row.
    pub async fn value(&self, statement: &str) -> io::Result<String> {
        let rows = self.sql(statement).await?;
        Ok(rows.into_iter().flatten().flatten().next().unwrap_or_default())
    }

    /// Waits until the query returns this value, and fails the test after a minute.
    pub async fn until(&self, query: &str, expected: &str) {
        let started = Instant::now();
        loop {
            let actual = self.value(query).await;
            if actual.as_deref().is_ok_and(|actual| actual == expected) {
                return;
            }
            assert!(started.elapsed() < READY_TIMEOUT, "{query}: {actual:?}, not {expected}");
            tokio::time::sleep(POLL_INTERVAL * 5).await;
        }
    }

    /// ALTER SYSTEM, and waits until the value is in effect.
    pub async fn set(&self, name: &str, value: &str) {
        self.sql(&format!("ALTER SYSTEM SET {name} = $${value}$$")).await.expect("it is set");
        self.sql("SELECT pg_reload_conf()").await.expect("it reloads");
        self.until(&format!("SHOW {name}"), value).await;
    }

    /// SIGKILL: as if the machine was lost. Waits until the process is gone.
    pub fn kill(&mut self) {
        self.terminate(Signal::KILL);
    }

    /// A fast shutdown: sessions are ended, a last checkpoint is sent to the replica.
    pub fn stop(&mut self) {
        self.terminate(Signal::INT);
    }

    /// Neither answers nor breaks connections until [`Server::thaw`]: as a stopped machine.
    pub fn freeze(&self) {
        self.signal(Signal::STOP);
    }

    pub fn thaw(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        if let Some(pid) = self.postmaster() {
            let _ = rustix::process::kill_process(pid, signal);
        }
    }

    fn terminate(&mut self, signal: Signal) {
        self.signal(signal);
        let started = Instant::now();
        while self.has_processes() && started.elapsed() < END_TIMEOUT {
            std::thread::sleep(POLL_INTERVAL);
        }
        self.signal(Signal::KILL);
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
        // Until init has reaped a server that an agent started, its pid file would prevent the next start.
        if !self.has_processes() {
            let _ = std::fs::remove_file(self.data.join("postmaster.pid"));
        }
    }

    /// An agent may have restarted the server. The pid file may be stale, so the process must run in the directory.
    fn postmaster(&self) -> Option<Pid> {
        let pid_file = std::fs::read_to_string(self.data.join("postmaster.pid")).ok()?;
        let number = pid_file.lines().next()?.trim();
        Pid::from_raw(number.parse().ok()?).filter(|_| self.is_own_process(&Path::new("/proc").join(number)))
    }

    fn has_processes(&self) -> bool {
        std::fs::read_dir("/proc").into_iter().flatten().flatten().any(|entry| self.is_own_process(&entry.path()))
    }

    fn is_own_process(&self, process: &Path) -> bool {
        let names_directory = |command: Vec<u8>| {
            command.split(|byte| *byte == 0).any(|word| word == self.data.as_os_str().as_encoded_bytes())
        };
        match std::fs::read_link(process.join("cwd")) {
            Ok(directory) => directory == self.data,
            // Containers often lack the capability to read the links of another user.
            Err(_) => std::fs::read(process.join("cmdline")).is_ok_and(names_directory),
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.thaw();
        // SIGQUIT: at once, without a checkpoint; its children end too.
        self.terminate(Signal::QUIT);
    }
}

/// A child process that is killed when it is dropped.
pub(super) struct Daemon(Child);

impl Daemon {
    pub(super) fn start(command: &mut std::process::Command, log: &Path) -> io::Result<Self> {
        let log = File::options().create(true).append(true).open(log)?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn().map(Self)
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(super) async fn connect(at: SocketAddr, user: &str) -> io::Result<Client> {
    let mut config = Config::new();
    config.user(user).password(PASSWORD).dbname("postgres").application_name("a test");
    let stream = tokio::net::TcpStream::connect(at).await?;
    stream.set_nodelay(true)?;
    let (client, connection) = config.connect_raw(stream, NoTls).await.map_err(io::Error::other)?;
    tokio::spawn(connection);
    Ok(client)
}

pub(super) async fn rows(client: &Client, statements: &str) -> io::Result<Vec<Vec<Option<String>>>> {
    let mut rows = Vec::new();
    for message in client.simple_query(statements).await.map_err(io::Error::other)? {
        if let SimpleQueryMessage::Row(row) = message {
            rows.push((0..row.len()).map(|column| row.get(column).map(str::to_owned)).collect());
        }
    }
    Ok(rows)
}

/// Hands a directory to the user that PostgreSQL runs as.
pub(super) fn chown_to_postgres(path: &Path) -> io::Result<()> {
    match binaries::other_user() {
        Some((user, group)) => chown(path, Some(user), Some(group)),
        None => Ok(()),
    }
}
