//! The demo's directory: certificates, keys, configuration files, profiles.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mesh_core::auth::{AccessRole, Identity};
use mesh_core::model::ids::RegionId;
use mesh_runtime::pki::Authority;
use meshctl::commands::pki::{CertificateFiles, init, issue, load_authority};
use meshctl::failure::Failure;
use serde_json::{Value, json};

use crate::double::DoubleEndpoints;
use crate::shop::{REGIONS, World};

pub const MESH: &str = "demo";
/// People of the demo who hold approval keys.
pub const APPROVERS: [&str; 2] = ["ann", "bob"];
/// Everyone's certificate lives as long as a demo may be left running.
const LIFETIME: Duration = Duration::from_secs(30 * 24 * 60 * 60);
/// Programs get a short one, so that a long demo renews it as a real mesh does.
const PROGRAM_LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);

/// The paths of the demo's files.
#[derive(Clone, Debug)]
pub struct Layout {
    pub dir: PathBuf,
}

impl Layout {
    pub fn create(dir: &Path) -> Result<Self, Failure> {
        let layout = Self { dir: dir.to_owned() };
        for part in [layout.logs(), layout.pki(), layout.keys()] {
            std::fs::create_dir_all(&part).map_err(|error| Failure::file(&part, "create", &error))?;
        }
        Ok(layout)
    }

    pub fn logs(&self) -> PathBuf {
        self.dir.join("logs")
    }

    pub fn log(&self, name: &str) -> PathBuf {
        self.logs().join(format!("{name}.log"))
    }

    fn pki(&self) -> PathBuf {
        self.dir.join("pki")
    }

    pub fn keys(&self) -> PathBuf {
        self.dir.join("keys")
    }

    pub fn key(&self, person: &str) -> PathBuf {
        self.keys().join(format!("{person}.key"))
    }

    pub fn world(&self) -> PathBuf {
        self.dir.join("world.json")
    }

    pub fn ready(&self) -> PathBuf {
        self.dir.join("double.json")
    }

    pub fn manifest(&self) -> PathBuf {
        self.dir.join("shop.yaml")
    }

    /// A test can write the coordinators' `[timing]` here, as JSON, before the mesh starts. A demo has the defaults.
    pub fn timing(dir: &Path) -> PathBuf {
        dir.join("timing.json")
    }

    fn read_timing(&self) -> Result<Option<Value>, Failure> {
        let path = Self::timing(&self.dir);
        if !path.exists() {
            return Ok(None);
        }
        let text = std::fs::read_to_string(&path).map_err(|error| Failure::file(&path, "read", &error))?;
        let timing = serde_json::from_str(&text);
        timing.map(Some).map_err(|error| Failure::failed(format!("{}: {error}", path.display())))
    }

    /// Profile of the admin.
    pub fn profile(&self) -> PathBuf {
        self.profile_of("profile")
    }

    /// `operator`, `ann`, `bob`.
    pub fn profile_of(&self, person: &str) -> PathBuf {
        self.dir.join(format!("{person}.toml"))
    }

    pub fn write(&self, path: &Path, text: &str) -> Result<(), Failure> {
        std::fs::write(path, text).map_err(|error| Failure::file(path, "write", &error))
    }

    fn write_toml(&self, path: &Path, value: &Value) -> Result<(), Failure> {
        let text = toml::to_string(value).map_err(|error| Failure::failed(format!("{}: {error}", path.display())))?;
        self.write(path, &text)
    }

    fn tls(&self, tls_files: &CertificateFiles) -> Value {
        json!({ "certificate": tls_files.certificate, "key": tls_files.key, "authorities": self.pki().join("ca.pem") })
    }

    /// The mesh's CA, created once.
    pub fn authority(&self) -> Result<Authority, Failure> {
        if !self.pki().join("ca.pem").exists() {
            init(&self.pki(), MESH)?;
        }
        load_authority(&self.pki())
    }

    /// Configurations of the three coordinators; returns name and file of each.
    pub fn coordinators(&self, addresses: &[SocketAddr], world: &World) -> Result<Vec<(String, PathBuf)>, Failure> {
        self.coordinators_behind_relays(addresses, addresses, world)
    }

    /// The same, each listening elsewhere than where the others reach it.
    pub fn coordinators_behind_relays(
        &self,
        addresses: &[SocketAddr],
        listening: &[SocketAddr],
        world: &World,
    ) -> Result<Vec<(String, PathBuf)>, Failure> {
        let authority = self.authority()?;
        let initial_members: Vec<Value> = addresses
            .iter()
            .zip(world.regions())
            .zip(1u64..)
            .map(|((address, region), id)| json!({ "id": id, "address": address.to_string(), "region": region }))
            .collect();
        let mut files = Vec::new();
        for (((address, listen), region), id) in addresses.iter().zip(listening).zip(world.regions()).zip(1u64..) {
            let name = format!("coordinator-{id}");
            let config_dir = self.dir.join(&name);
            let data = config_dir.join("data");
            if data.exists() {
                std::fs::remove_dir_all(&data).map_err(|error| Failure::file(&data, "remove", &error))?;
            }
            let identity = identity(region, AccessRole::Coordinator, &name)?;
            let tls_files = issue(
                &authority,
                &identity,
                &[address.ip().to_string()],
                PROGRAM_LIFETIME,
                &config_dir,
                "coordinator",
            )?;
            let mut tls = self.tls(&tls_files);
            if let Value::Object(tls) = &mut tls {
                tls.insert("issuing_certificate".to_owned(), json!(self.pki().join("issuing.pem")));
                tls.insert("issuing_key".to_owned(), json!(self.pki().join("issuing.key")));
            }
            let mut config = json!({
                "mesh": MESH,
                "node_id": id,
                "region": region,
                "listen": listen.to_string(),
                "advertise": address.to_string(),
                "data_dir": data,
                "bootstrap": initial_members,
                "tls": tls,
                "log": { "level": "info" },
                // Any free port: `meshctl ui` names it.
                "web": {
                    "listen": SocketAddr::new(address.ip(), 0).to_string(),
                    // The demo's keys approve nothing outside the demo.
                    "accepted_risks": ["coordinator-can-use-browser-keys"],
                },
            });
            if let Some((timing, config)) = self.read_timing()?.zip(config.as_object_mut()) {
                config.insert("timing".to_owned(), timing);
            }
            let path = config_dir.join("coordinator.toml");
            self.write_toml(&path, &config)?;
            files.push((name, path));
        }
        Ok(files)
    }

    /// Configurations of two agents a region, with where each serves its lease endpoint; returns name and file of each.
    pub fn agents(
        &self,
        coordinators: &[SocketAddr],
        world: &World,
        ready: &DoubleEndpoints,
        leases: &BTreeMap<String, SocketAddr>,
    ) -> Result<Vec<(String, PathBuf)>, Failure> {
        let authority = self.authority()?;
        let addresses: Vec<String> = coordinators.iter().map(SocketAddr::to_string).collect();
        let mut files = Vec::new();
        for region in world.regions() {
            for key in world.agent_keys(region) {
                let name = &key.name;
                let config_dir = self.dir.join(format!("agent-{name}"));
                let identity = identity(region, AccessRole::Agent, name)?;
                let tls_files = issue(&authority, &identity, &[], PROGRAM_LIFETIME, &config_dir, "agent")?;
                let mut config = json!({
                    "mesh": MESH,
                    "agent": name,
                    "region": region,
                    "coordinators": addresses,
                    "data_dir": config_dir.join("data"),
                    "tls": self.tls(&tls_files),
                    "aws": {
                        "endpoint_url": ready.aws, "access_key_id": key.id, "secret_access_key": key.secret,
                        // The double publishes a lag every second; AWS every minute.
                        "cloudwatch_period_s": 1,
                    },
                    "dns": { "nameservers": [ready.dns], "route53_nameservers": [ready.dns] },
                    "log": { "level": "info" },
                });
                if let Some((listen, config)) = leases.get(name).zip(config.as_object_mut()) {
                    config.insert("lease".to_owned(), json!({ "listen": listen.to_string() }));
                }
                let path = config_dir.join("agent.toml");
                self.write_toml(&path, &config)?;
                files.push((name.clone(), path));
            }
        }
        Ok(files)
    }

    /// Profiles of the admin, an operator and the two approvers.
    pub fn profiles(&self, coordinators: &[SocketAddr]) -> Result<(), Failure> {
        let authority = self.authority()?;
        let addresses: Vec<String> = coordinators.iter().map(SocketAddr::to_string).collect();
        let people = [("profile", "admin", AccessRole::Admin), ("operator", "operator", AccessRole::Operator)];
        let approvers = APPROVERS.map(|person| (person, person, AccessRole::Approver));
        for (file, person, role) in people.into_iter().chain(approvers) {
            let config_dir = self.dir.join("people");
            let tls_files =
                issue(&authority, &identity(REGIONS[2], role, person)?, &[], LIFETIME, &config_dir, person)?;
            let mut profile = json!({ "mesh": MESH, "coordinators": addresses, "tls": self.tls(&tls_files) });
            if let (AccessRole::Approver, Some(profile)) = (role, profile.as_object_mut()) {
                profile.insert("approval_key".to_owned(), json!(self.key(person)));
            }
            self.write_toml(&self.profile_of(file), &profile)?;
        }
        Ok(())
    }
}

fn identity(region: &str, role: AccessRole, name: &str) -> Result<Identity, Failure> {
    let region = RegionId::new(region).map_err(|error| Failure::failed(error.to_string()))?;
    Ok(Identity { mesh: MESH.to_owned(), region, role, name: name.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_written_profile_is_one_that_meshctl_reads() {
        let dir = tempfile::tempdir().expect("a directory");
        let layout = Layout::create(dir.path()).expect("a layout");
        let addresses: Vec<SocketAddr> = ["127.0.0.1:7001".parse().expect("an address")].to_vec();
        layout.profiles(&addresses).expect("written");
        for person in ["profile", "operator", "ann", "bob"] {
            let profile = meshctl::profile::load(Some(&layout.profile_of(person))).expect("a profile");
            assert_eq!((profile.mesh.as_str(), profile.coordinators.len()), (MESH, 1));
            assert!(profile.tls.certificate.exists() && profile.tls.authorities.exists());
        }
    }
}
