//! Real name servers with one zone that takes updates signed with a key.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tempfile::TempDir;
use tokio::net::UdpSocket;
use tokio::process::{Child, Command};
use tokio::time::timeout;

pub const ZONE: &str = "int.example.com";
/// As agents read it.
pub const KEY: &str = "hmac-sha256:mesh:a2V5LW9mLXRlc3RzLWtleS1vZi10ZXN0cy1rZXktb2Y=";
/// What stands in it as base64.
pub const SECRET: &[u8] = b"key-of-tests-key-of-tests-key-of";
/// Its address is 192.0.2.1, with a TTL of 5 s.
pub const RECORD: &str = "api.int.example.com";

/// A port that was free may be taken before the server has it.
const ATTEMPTS: usize = 5;
const POLLS: usize = 400;
const POLL_INTERVAL: Duration = Duration::from_millis(25);
const SEARCH_DIRS: [&str; 3] = ["/usr/sbin", "/usr/bin", "/usr/local/sbin"];
const PDNS_SCHEMA: &str = "/usr/share/doc/pdns-backend-sqlite3/schema.sqlite3.sql";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Bind,
    Knot,
    PowerDns,
}

pub struct NameServer {
    pub address: SocketAddr,
    pub directory: TempDir,
    process: Child,
}

impl NameServer {
    /// `None` where it is not installed: the test is skipped, and reports it.
    pub async fn start(kind: Kind) -> Option<Self> {
        Self::start_at(kind, Ipv4Addr::LOCALHOST).await
    }

    pub async fn start_at(kind: Kind, host: Ipv4Addr) -> Option<Self> {
        let (name, package) = kind.program_and_packages();
        let Some(server) = kind.server() else {
            eprintln!("SKIPPED: it needs {name} (Debian: {package})");
            return None;
        };
        let mut started = None;
        for _ in 0..ATTEMPTS {
            let directory = tempfile::tempdir().expect("a directory");
            let port = TcpListener::bind((host, 0)).and_then(|free| free.local_addr()).expect("a port").port();
            let arguments = kind.configure(directory.path(), host, port).await;
            let log = std::fs::File::create(directory.path().join("log")).expect("a file");
            let process = Command::new("setpriv")
                .args(["--pdeathsig", "KILL", "--"])
                .arg(&server)
                .args(arguments)
                .stdout(log.try_clone().expect("a file"))
                .stderr(log)
                .stdin(Stdio::null())
                .kill_on_drop(true)
                .spawn()
                .expect("it starts");
            let address = SocketAddr::from((host, port));
            let mut server = Self { address, directory, process };
            if server.responds().await {
                started = Some(server);
                break;
            }
        }
        assert!(started.is_some(), "{name} never answered");
        started
    }

    /// `None` once it has ended.
    pub fn pid(&self) -> Option<u32> {
        self.process.id()
    }

    /// Changes the address of [`RECORD`] as an administrator of Knot DNS does, without the key.
    pub async fn set_manually(&self, address: Ipv4Addr) {
        let (socket, address) = (self.directory.path().join("knot.sock").display().to_string(), address.to_string());
        let commands: [&[&str]; 4] = [
            &["zone-begin", ZONE],
            &["zone-unset", ZONE, "api", "A"],
            &["zone-set", ZONE, "api", "5", "A", &address],
            &["zone-commit", ZONE],
        ];
        for command in commands {
            run("knotc", &[&["--socket", &socket], command].concat()).await;
        }
    }

    async fn responds(&mut self) -> bool {
        for _ in 0..POLLS {
            if self.process.try_wait().is_ok_and(|result| result.is_some()) {
                return false;
            }
            if matches!(timeout(POLL_INTERVAL, has_zone(self.address)).await, Ok(Ok(true))) {
                return true;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        false
    }
}

impl Kind {
    pub fn is_installed(self) -> bool {
        self.server().is_some()
    }

    fn program_and_packages(self) -> (&'static str, &'static str) {
        match self {
            Self::Bind => ("named", "bind9"),
            Self::Knot => ("knotd", "knot"),
            Self::PowerDns => ("pdns_server", "pdns-server, pdns-backend-sqlite3, sqlite3"),
        }
    }

    fn server(self) -> Option<PathBuf> {
        let is_complete = self != Self::PowerDns || Path::new(PDNS_SCHEMA).exists() && program("sqlite3").is_some();
        program(self.program_and_packages().0).filter(|_| is_complete)
    }

    /// Writes the configuration, and reports how the server is started with it.
    async fn configure(self, directory: &Path, host: Ipv4Addr, port: u16) -> Vec<String> {
        let here = directory.display();
        let write = |name: &str, text: String| std::fs::write(directory.join(name), text).expect("a file");
        let zone = format!(
            "@ 300 IN SOA ns.{ZONE}. admin.{ZONE}. 1 3600 600 86400 5\n@ 300 IN NS ns.{ZONE}.\nns 300 IN A 127.0.0.1\n\
             api 5 IN A 192.0.2.1\n"
        );
        write("zone", zone);
        let secret = KEY.rsplit(':').next().unwrap_or_default();
        match self {
            Self::Bind => {
                write(
                    "named.conf",
                    format!(
                        "options {{ directory \"{here}\"; listen-on port {port} {{ {host}; }}; listen-on-v6 {{ none; }}; \
                         pid-file none; lock-file none; session-keyfile none; recursion no; dnssec-validation no; \
                         allow-transfer {{ none; }}; }};\ncontrols {{ }};\n\
                         key mesh {{ algorithm hmac-sha256; secret \"{secret}\"; }};\n\
                         zone \"{ZONE}\" {{ type primary; file \"zone\"; \
                         update-policy {{ grant mesh subdomain {ZONE}. A AAAA CNAME TXT; }}; }};\n"
                    ),
                );
                vec!["-g".to_owned(), "-c".to_owned(), format!("{here}/named.conf")]
            }
            Self::Knot => {
                write(
                    "knot.conf",
                    format!(
                        "server:\n  listen: {host}@{port}\n  rundir: {here}\ndatabase:\n  storage: {here}\n\
                         key:\n  - id: mesh\n    algorithm: hmac-sha256\n    secret: {secret}\n\
                         acl:\n  - id: mesh\n    key: mesh\n    action: update\n\
                         zone:\n  - domain: {ZONE}\n    storage: {here}\n    file: zone\n    acl: mesh\n"
                    ),
                );
                vec!["-c".to_owned(), format!("{here}/knot.conf")]
            }
            Self::PowerDns => {
                write(
                    "pdns.conf",
                    format!(
                        "launch=gsqlite3\ngsqlite3-database={here}/db\nlocal-address={host}\nlocal-port={port}\n\
                         socket-dir={here}\ndnsupdate=yes\nallow-dnsupdate-from=127.0.0.0/8\nsecurity-poll-suffix=\n"
                    ),
                );
                let (database, config) = (format!("{here}/db"), format!("--config-dir={here}"));
                let schema = format!(".read {PDNS_SCHEMA}");
                run("sqlite3", &[&database, &schema]).await;
                run("pdnsutil", &[&config, "load-zone", ZONE, &format!("{here}/zone")]).await;
                run("pdnsutil", &[&config, "import-tsig-key", "mesh", "hmac-sha256", secret]).await;
                run("pdnsutil", &[&config, "set-meta", ZONE, "TSIG-ALLOW-DNSUPDATE", "mesh"]).await;
                vec![config, "--daemon=no".to_owned(), "--guardian=no".to_owned()]
            }
        }
    }
}

async fn run(name: &str, arguments: &[&str]) {
    let program = program(name).expect("it is installed");
    let result = Command::new(program).args(arguments).output().await.expect("it runs");
    assert!(result.status.success(), "{name} {arguments:?}: {}", String::from_utf8_lossy(&result.stderr));
}

fn program(name: &str) -> Option<PathBuf> {
    SEARCH_DIRS.iter().map(|dir| Path::new(dir).join(name)).find(|path| path.exists())
}

/// Asks for the zone's SOA, and sees whether there is an answer.
async fn has_zone(server: SocketAddr) -> std::io::Result<bool> {
    let mut question = vec![0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in ZONE.split('.') {
        question.push(u8::try_from(label.len()).unwrap_or_default());
        question.extend(label.as_bytes());
    }
    question.extend([0, 0, 6, 0, 1]);
    let socket = UdpSocket::bind((server.ip(), 0)).await?;
    socket.connect(server).await?;
    socket.send(&question).await?;
    let mut response = [0u8; 512];
    socket.recv(&mut response).await?;
    // RFC 1035, section 4.1.1: the response code, and how many answers.
    let [_, _, _, code, _, _, _, responds, ..] = response;
    Ok(code & 15 == 0 && responds > 0)
}
