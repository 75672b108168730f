//! The binary itself: bad configurations and SIGTERM.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use mesh_core::auth::Role;

use crate::support::pki::Mesh;

/// Lines of log that a start may write.
const LINES_MAX: usize = 1000;
/// File descriptors of an agent that a flood would use up.
const DESCRIPTORS: usize = 400;

/// For a word of the process; a loaded machine is slow.
const PATIENCE: Duration = Duration::from_secs(60);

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
    let tls = mesh.issue(Role::Agent, "us-east-1", "use1-a");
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
fn a_bad_configuration_is_refused_with_its_place() {
    let mesh = Mesh::new();
    let (code, _) = check(&write_config(&mesh, ""));
    assert_eq!(code, Some(0), "the good one is usable");
    let (code, said) = check(&write_config(&mesh, "colour = \"blue\""));
    assert_eq!(code, Some(78), "{said}");
    assert!(said.contains("agent.toml:6:1") && said.contains("colour"), "{said}");
    let (code, said) = check(&write_config(&mesh, "[programs.aws]\nallow = [\"lambda *\"]"));
    assert_eq!(code, Some(78), "{said}");
    assert!(said.contains("agent.toml:7:") && said.contains("could match a subcommand"), "{said}");
    assert!(!mesh.path().join("data").exists(), "nothing was started");
}

#[test]
fn sigterm_drains_and_ends_well() {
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
        let nothing = tempfile::tempdir().expect("a directory");
        let mut command = mesh_agent(&config);
        command.env_clear().env("SSL_CERT_FILE", "/dev/null").env("SSL_CERT_DIR", nothing.path());
        let mut process = Process(command.spawn().expect("it starts"));
        let mut lines =
            BufReader::new(process.0.stderr.take().expect("piped")).lines().take(LINES_MAX).map_while(Result::ok);
        let line = lines.find(|line| line.contains("AWS Health events cannot be read")).expect("the call fails");
        assert_eq!(line.contains("this host has no CA certificates: install ca-certificates"), is_named, "{line}");
    }
}

#[test]
fn under_systemd_it_says_when_it_serves_and_feeds_the_watchdog_without_a_leader() {
    let mesh = Mesh::new();
    let socket = mesh.path().join("notify");
    let systemd = UnixDatagram::bind(&socket).expect("a socket");
    systemd.set_read_timeout(Some(PATIENCE)).expect("a bound");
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
fn an_agent_that_no_coordinator_takes_says_so_once() {
    let (mesh, coordinator) = (Mesh::new(), TcpListener::bind("127.0.0.1:0").expect("a port"));
    let config = write_config(&mesh, "");
    let text = std::fs::read_to_string(&config).expect("readable");
    let address = coordinator.local_addr().expect("an address").to_string();
    std::fs::write(&config, text.replacen("127.0.0.1:1", &address, 1)).expect("writable");
    let mut process = Process(mesh_agent(&config).spawn().expect("it starts"));
    for _ in 0..8 {
        drop(coordinator.accept().expect("it tries again"));
    }
    let (mut said, mut log) = (process.0.stderr.take().expect("piped"), String::new());
    drop(process);
    said.read_to_string(&mut log).expect("text");
    // A connection that is closed at once has several names.
    let lines = log.lines().filter(|line| line.contains("no session")).count();
    assert!((1..=3).contains(&lines), "{log}");
}

/// What the lease endpoint answers to one request.
fn ask(address: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.write_all(b"GET /v1/lease/maip HTTP/1.1\r\nHost: mesh\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

#[test]
fn silent_connections_do_not_keep_the_lease_endpoint_from_answering() {
    let mesh = Mesh::new();
    let config = write_config(&mesh, "[lease]\nlisten = \"127.0.0.1:0\"");
    let limited = format!("ulimit -n {DESCRIPTORS}; exec \"$0\" --config \"$1\"");
    let mut command = Command::new("sh");
    command.args(["-c", &limited, env!("CARGO_BIN_EXE_mesh-agent")]).arg(config);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut process = Process(command.spawn().expect("it starts"));
    let mut lines = BufReader::new(process.0.stderr.take().expect("piped")).lines();
    let listens = |line: String| {
        let from = line.find("127.0.0.1:").filter(|_| line.contains("the lease endpoint listens"))?;
        line[from..].split('"').next().map(str::to_owned)
    };
    let address = lines.by_ref().take(LINES_MAX).map_while(Result::ok).find_map(listens).expect("it says where");
    // What it logs later is read too: the pipe must not fill.
    let log = std::thread::spawn(move || lines.map_while(Result::ok).count());

    // Each batch more than it has room for; two are as many as this process may have open.
    for _ in 0..5 {
        let silent: Vec<TcpStream> =
            (0..DESCRIPTORS).map(|_| TcpStream::connect(&address).expect("it listens")).collect();
        for _ in 0..10 {
            let answer = ask(&address).expect("an answer");
            assert!(answer.starts_with("HTTP/1.1 404"), "it knows of no service: {answer}");
        }
        drop(silent);
    }
    drop(process);
    log.join().expect("no panic");
}
