//! The processes of the mesh as an administrator of their machines sees them: signals, logs, disks, new nodes.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Instant;

use mesh_demo::child::signal_group;
use meshctl::mesh::Mesh;
pub use rustix::process::Signal;
use serde_json::Value;

use crate::Harness;
use crate::ctl::meshctl;
use crate::harness::{LONG_TIMEOUT, POLL_INTERVAL};

impl Harness {
    pub fn signal(&self, name: &str, signal: Signal) {
        let process = self.deployment.mesh.all.iter().find(|process| process.name == name);
        signal_group(process.unwrap_or_else(|| panic!("no process {name}")).pid(), signal);
    }

    /// Has it been stopped by a signal?
    pub fn is_stopped(&self, name: &str) -> bool {
        let process = self.deployment.mesh.all.iter().find(|process| process.name == name);
        let pid = process.unwrap_or_else(|| panic!("no process {name}")).pid();
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        // The state follows the name, which is in parentheses and may hold any character.
        stat.rsplit_once(')').is_some_and(|(_, rest)| rest.trim_start().starts_with('T'))
    }

    pub fn log(&self, name: &str) -> String {
        let bytes = std::fs::read(self.deployment.layout.log(name)).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    pub async fn until_logged(&self, name: &str, words: &str) {
        let deadline = Instant::now() + LONG_TIMEOUT;
        while !self.log(name).contains(words) {
            assert!(Instant::now() < deadline, "{name} never logged {words:?}: {}", self.log(name));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub async fn until_exited(&mut self, name: &str) {
        let deadline = Instant::now() + LONG_TIMEOUT;
        loop {
            let process = self.deployment.mesh.all.iter_mut().find(|process| process.name == name);
            if process.unwrap_or_else(|| panic!("no process {name}")).has_exited() {
                return;
            }
            assert!(Instant::now() < deadline, "{name} still runs");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Where a coordinator keeps what it promised.
    pub fn data_dir(&self, coordinator: &str) -> PathBuf {
        self.deployment.layout.dir.join(coordinator).join("data")
    }

    /// Sets a further coordinator up as an administrator would, and starts it; nobody knows it yet. Returns its address.
    pub async fn start_coordinator(&mut self, id: u64, region: &str) -> String {
        let name = format!("coordinator-{id}");
        let address = mesh_demo::ports::free(1).unwrap_or_else(|failure| panic!("{failure}")).remove(0).to_string();
        let dir = self.deployment.layout.dir.join(&name);
        let pki = self.deployment.layout.dir.join("pki");
        let text = |path: &std::path::Path| path.display().to_string();
        let issue = [
            "admin",
            "pki",
            "issue",
            "--dir",
            &text(&pki),
            "--role",
            "coordinator",
            "--region",
            region,
            "--name",
            &name,
            "--san",
            "127.0.0.1",
            "--out",
            &text(&dir),
        ];
        meshctl(&self.deployment.layout.profile(), &issue).await.expect(0);
        let config = format!(
            "mesh = \"demo\"\nnode_id = {id}\nregion = \"{region}\"\nlisten = \"{address}\"\nadvertise = \"{address}\"\n\
             data_dir = \"{data}\"\n[tls]\ncertificate = \"{dir}/{name}.pem\"\nkey = \"{dir}/{name}.key\"\n\
             authorities = \"{pki}/ca.pem\"\n",
            data = text(&dir.join("data")),
            dir = text(&dir),
            pki = text(&pki),
        );
        let path = dir.join("coordinator.toml");
        std::fs::write(&path, config).expect("a configuration");
        let args = [OsString::from("--config"), path.into_os_string()];
        let program = self.deployment.programs.coordinator.clone();
        let log = self.deployment.layout.log(&name);
        self.deployment.mesh.start(&name, &program, &args, &log).unwrap_or_else(|failure| panic!("{failure}"));
        self.until_logged(&name, "coordinator runs").await;
        address
    }

    /// Files with the approvals of two people for a subject, as arguments of the command that needs them.
    pub async fn approvals(&self, subject: &str) -> Vec<String> {
        let mut args = Vec::new();
        for person in ["ann", "bob"] {
            let file =
                self.path(&format!("{person}-{}.approval", subject.replace([' ', ':'], "-"))).display().to_string();
            let key = self.deployment.layout.key(person).display().to_string();
            let sign = ["admin", "key", "sign", "--subject", subject, "--key", &key, "--file", &file, "--yes"];
            // A signature holds for exactly this, until it expires.
            if !std::path::Path::new(&file).exists() {
                self.ctl_as(person, &sign).await.expect(0);
            }
            args.extend(["--approval".to_owned(), file]);
        }
        args
    }

    /// A profile whose coordinators are these, in this order.
    pub fn profile_with(&self, name: &str, coordinators: &[String]) -> PathBuf {
        let text = std::fs::read_to_string(self.deployment.layout.profile()).expect("the profile");
        let list: Vec<String> = coordinators.iter().map(|address| format!("{address:?}")).collect();
        let line = format!("coordinators = [{}]", list.join(", "));
        let lines = text.lines().map(|old| if old.starts_with("coordinators") { line.as_str() } else { old });
        let path = self.deployment.layout.profile_of(name);
        std::fs::write(&path, lines.collect::<Vec<_>>().join("\n")).expect("a profile");
        path
    }

    /// Addresses of the members, by node id.
    pub async fn addresses(&self) -> Vec<(u64, String)> {
        let members = self.mesh().membership().await.unwrap_or_else(|failure| panic!("{failure}")).members;
        members.into_iter().map(|member| (member.id, member.address)).collect()
    }

    /// A mesh client that reaches one coordinator only.
    pub fn mesh_at(&self, address: &str) -> Mesh {
        let path = self.profile_with(&format!("at-{}", address.replace(':', "-")), &[address.to_owned()]);
        let profile = meshctl::profile::load(Some(&path)).expect("the profile was written");
        Mesh::open(&profile).expect("the profile is good")
    }

    /// Waits until all three coordinators have the same index and the same state.
    pub async fn until_replicas_agree(&self) {
        let addresses = self.addresses().await;
        let deadline = Instant::now() + LONG_TIMEOUT;
        let mut last = Vec::new();
        while Instant::now() < deadline {
            last.clear();
            for (id, address) in &addresses {
                let path = self.profile_with(&format!("only-{id}"), std::slice::from_ref(address));
                let output = meshctl(&path, &["--json", "status", "--stale"]).await;
                if output.code == 0 {
                    let output = output.json();
                    last.push((output["applied_index"].as_u64(), output["state_hash"].to_string()));
                }
            }
            if last.len() == addresses.len() && last.iter().all(|(index, _)| *index == last[0].0) {
                assert!(last.iter().all(|(_, hash)| *hash == last[0].1), "same index, other state: {last:?}");
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        panic!("the replicas never reached the same index: {last:?}");
    }

    /// Each coordinator's own word, without a quorum: applied index and state hash.
    pub async fn local_states(&self, addresses: &[(u64, String)]) -> Vec<(u64, String)> {
        let mut states = Vec::new();
        for (id, address) in addresses {
            let path = self.profile_with(&format!("only-{id}"), std::slice::from_ref(address));
            let output = meshctl(&path, &["--json", "status", "--stale"]).await.expect(0).json();
            assert_eq!(output["stale"], Value::Bool(true), "{output}");
            let hash = output["state_hash"].as_str().expect("a hash").to_owned();
            states.push((output["applied_index"].as_u64().expect("an index"), hash));
        }
        states
    }
}
