//! The binary itself: bad configurations and SIGTERM.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use mesh_core::auth::AccessRole;

use crate::support::pki::Mesh;

/// Lines of log that a start may write.
const LINES_MAX: usize = 1000;
/// File descriptors of an agent that a flood would use up.
const DESCRIPTORS: usize = 400;

/// Timeout for output from the process; a loaded machine is slow.
const TIMEOUT: Duration = Duration::from_secs(60);

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn mesh_agent(config: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mesh-agent"));
    command.arg("--config").arg(config).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn write_config(mesh: &Mesh, extra: &str) -> std::path::PathBuf {
    let tls = mesh.issue(AccessRole::Agent, "us-east-1", "use1-a");
    let (path, data) = (mesh.path().join("agent.toml"), mesh.path().join("data"));
    let text = format!(
        "mesh = \"demo\"\nagent = \"use1-a\"\nregion = \"us-east-1\"\ncoordinators = [\"127.0.0.1:1\"]\n\
         data_dir = {data:?}\n{extra}\n[tls]\ncertificate = {:?}\nkey = {:?}\nauthorities = {:?}\n\
         [aws]\nendpoint_url = \"http://127.0.0.1:1\"\naccess_key_id = \"a\"\nsecret_access_key = \"s\"\n",
        tls.certificate, tls.key, tls.authorities
    );
    std::fs::write(&path, text).expect("writable");
    path
}

fn check(config: &Path) -> (Option<i32>, String) {
    let Output { status, stderr, .. } = mesh_agent(config).arg("--check-config").output().expect("it starts");
    (status.code(), String::from_utf8_lossy(&stderr).into_owned())
}

#[test]
fn a_bad_configuration_is_refused_with_its_location() {
    let mesh = Mesh::new();
    let (code, _) = check(&write_config(&mesh, ""));
    assert_eq!(code, Some(0), "the good one is usable");
    let (code, stderr) = check(&write_config(&mesh, "colour = \"blue\""));
    assert_eq!(code, Some(78), "{stderr}");
    assert!(stderr.contains("agent.toml:6:1") && stderr.contains("colour"), "{stderr}");
    let (code, stderr) = check(&write_config(&mesh, "[programs.aws]\nallow = [\"lambda *\"]"));
    assert_eq!(code, Some(78), "{stderr}");
    assert!(stderr.contains("agent.toml:7:") && stderr.contains("could match a subcommand"), "{stderr}");
    assert!(!mesh.path().join("data").exists(), "nothing was started");
}

#[test]
fn sigterm_drains_and_exits_successfully() {
    let mesh = Mesh::new();
    let mut process = Process(mesh_agent(&write_config(&mesh, "")).spawn().expect("it starts"));
    // The pipe stays open to the end: the process writes there until then.
    let mut lines = BufReader::new(process.0.stderr.take().expect("piped")).lines();
    let started = lines.by_ref().take(LINES_MAX).map_while(Result::ok).any(|line| line.contains("agent started"));
    assert!(started, "it says when it has started");
    let pid = rustix::process::Pid::from_child(&process.0);
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).expect("it runs");
    assert_eq!(process.0.wait().expect("it ends").code(), Some(0));
}

#[test]
fn an_agent_names_missing_ca_certificates_only_when_a_call_needs_them() {
    for (scheme, is_named) in [("https", true), ("http", false)] {
        let mesh = Mesh::new();
        let config = write_config(&mesh, "[aws_events]\nqueue = \"events\"");
        let text = std::fs::read_to_string(&config).expect("readable");
        std::fs::write(&config, text.replace("http://", &format!("{scheme}://"))).expect("writable");
        let empty_dir = tempfile::tempdir().expect("a directory");
        let mut command = mesh_agent(&config);
        command.env_clear().env("SSL_CERT_FILE", "/dev/null").env("SSL_CERT_DIR", empty_dir.path());
        let mut process = Process(command.spawn().expect("it starts"));
        let mut lines =
            BufReader::new(process.0.stderr.take().expect("piped")).lines().take(LINES_MAX).map_while(Result::ok);
        let line = lines.find(|line| line.contains("AWS Health events cannot be read")).expect("the call fails");
        assert_eq!(line.contains("this host has no CA certificates: install ca-certificates"), is_named, "{line}");
    }
}

#[test]
fn under_systemd_it_reports_readiness_and_feeds_the_watchdog_without_a_leader() {
    let mesh = Mesh::new();
    let socket = mesh.path().join("notify");
    let systemd = UnixDatagram::bind(&socket).expect("a socket");
    systemd.set_read_timeout(Some(TIMEOUT)).expect("a bound");
    let mut command = mesh_agent(&write_config(&mesh, ""));
    command.env("NOTIFY_SOCKET", &socket).env("WATCHDOG_USEC", "150000").stderr(Stdio::null());
    let _process = Process(command.spawn().expect("it starts"));
    let mut state = [0; 64];
    for expected in ["READY=1", "WATCHDOG=1", "WATCHDOG=1", "WATCHDOG=1"] {
        let length = systemd.recv(&mut state).expect("it says something");
        assert_eq!(String::from_utf8_lossy(&state[..length]), expected);
    }
}

/// It tries again every second or two, for as long as the coordinators have no quorum.
#[test]
fn an_agent_that_no_coordinator_accepts_logs_that_once() {
    let (mesh, coordinator) = (Mesh::new(), TcpListener::bind("127.0.0.1:0").expect("a port"));
    let config = write_config(&mesh, "");
    let text = std::fs::read_to_string(&config).expect("readable");
    let address = coordinator.local_addr().expect("an address").to_string();
    std::fs::write(&config, text.replacen("127.0.0.1:1", &address, 1)).expect("writable");
    let mut process = Process(mesh_agent(&config).spawn().expect("it starts"));
    for _ in 0..8 {
        drop(coordinator.accept().expect("it tries again"));
    }
    let (mut stderr, mut log) = (process.0.stderr.take().expect("piped"), String::new());
    drop(process);
    stderr.read_to_string(&mut log).expect("text");
    // A connection that is closed at once can produce several different errors.
    let lines = log.lines().filter(|line| line.contains("no session")).count();
    assert!((1..=3).contains(&lines), "{log}");
}

/// What the lease endpoint answers to one request.
fn get_lease(address: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.write_all(b"GET /v1/lease/shop HTTP/1.1\r\nHost: mesh\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

#[test]
fn idle_connections_do_not_block_the_lease_endpoint() {
    let mesh = Mesh::new();
    let config = write_config(&mesh, "[lease]\nlisten = \"127.0.0.1:0\"");
    let limited = format!("ulimit -n {DESCRIPTORS}; exec \"$0\" --config \"$1\"");
    let mut command = Command::new("sh");
    command.args(["-c", &limited, env!("CARGO_BIN_EXE_mesh-agent")]).arg(config);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut process = Process(command.spawn().expect("it starts"));
    let mut lines = BufReader::new(process.0.stderr.take().expect("piped")).lines();
    let listen_address = |line: String| {
        let from = line.find("127.0.0.1:").filter(|_| line.contains("the lease endpoint listens"))?;
        line[from..].split('"').next().map(str::to_owned)
    };
    let address = lines.by_ref().take(LINES_MAX).map_while(Result::ok).find_map(listen_address).expect("it says where");
    // What it logs later is read too: the pipe must not fill.
    let log = std::thread::spawn(move || lines.map_while(Result::ok).count());

    // Each batch exceeds the connection limit; two batches reach this process's descriptor limit.
    for _ in 0..5 {
        let idle: Vec<TcpStream> =
            (0..DESCRIPTORS).map(|_| TcpStream::connect(&address).expect("it listens")).collect();
        for _ in 0..10 {
            let response = get_lease(&address).expect("an answer");
            assert!(response.starts_with("HTTP/1.1 404"), "it knows of no service: {response}");
        }
        drop(idle);
    }
    drop(process);
    log.join().expect("no panic");
}
