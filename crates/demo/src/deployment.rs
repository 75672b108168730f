//! Starts the mesh: the double, coordinators, agents, then the service. Each step has a timeout.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use mesh_core::model::ids::ServiceId;
use mesh_runtime::client::CallLimits;
use meshctl::failure::Failure;
use meshctl::mesh::Mesh;
use meshctl::output::Output;
use meshctl::render::text;

use crate::child::{Processes, Programs, tail};
use crate::configs::{APPROVERS, Layout};
use crate::dialer::DialerRegistry;
use crate::double::{DoubleClient, DoubleEndpoints};
use crate::network::Network;
use crate::ports;
use crate::shop::{self, ManifestOptions, World};

const READY_TIMEOUT: Duration = Duration::from_secs(60);
const LEADER_TIMEOUT: Duration = Duration::from_secs(60);
const AGENTS_TIMEOUT: Duration = Duration::from_secs(60);
const BOOTSTRAP_TIMEOUT: CallLimits = CallLimits { per_try: Duration::from_secs(15), total: LEADER_TIMEOUT };
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a command looks for a coordinator that can answer: the mesh has just started, and the machine may be busy.
const CONNECT_TIMEOUT_SECONDS: &str = "90";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Someone else may take a port between our picking it and the coordinator's binding it.
const PORT_TRIES: u32 = 3;
const COORDINATORS: usize = 3;
/// The columns of a default terminal. The first ones hold the time.
const COLUMNS: usize = 80;
const TIME_COLUMNS: usize = 9;
const CALL_LIMITS: CallLimits = CallLimits { per_try: Duration::from_secs(1), total: Duration::from_secs(2) };

/// A mesh that runs.
pub struct Deployment {
    pub layout: Layout,
    pub programs: Programs,
    pub double: Processes,
    pub mesh: Processes,
    pub world: World,
    pub ready: DoubleEndpoints,
    /// The lease endpoint URLs of each region.
    pub leases: BTreeMap<String, Vec<String>>,
    /// Of each region: where an agent answers the health checks of Route 53.
    pub health_endpoints: BTreeMap<String, String>,
    /// Health checks move the service's name, not changes of its records.
    pub health_routing: bool,
}

/// Prints each event with its time.
pub struct ProgressLog<'a> {
    pub output: &'a Output,
    pub started_at: Instant,
}

impl ProgressLog<'_> {
    pub fn log(&self, message: &str) {
        let at = text::offset(self.started_at.elapsed());
        let margin = format!("\n{:TIME_COLUMNS$} ", "");
        let lines = wrapped(message, COLUMNS.saturating_sub(TIME_COLUMNS).saturating_sub(1)).join(&margin);
        self.output.note(&format!("{} {lines}", self.output.style.dim(&format!("{at:>TIME_COLUMNS$}"))));
    }
}

/// Wraps text to the given width, unless a single word is longer.
fn wrapped(text: &str, columns: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.chars().count().saturating_add(word.chars().count()) < columns => {
                line.push(' ');
                line.push_str(word);
            }
            Some(_) | None => lines.push(word.to_owned()),
        }
    }
    lines
}

impl Deployment {
    /// `processes` makes the sets that own what is started.
    pub async fn start(
        dir: &Path,
        programs: Programs,
        processes: impl Fn() -> Processes,
        progress: &ProgressLog<'_>,
    ) -> Result<Self, Failure> {
        Self::start_in(shop::WORLD, dir, programs, processes, progress).await
    }

    /// In another world of the double, which holds the demo's own and more.
    pub async fn start_in(
        world_file: &str,
        dir: &Path,
        programs: Programs,
        processes: impl Fn() -> Processes,
        progress: &ProgressLog<'_>,
    ) -> Result<Self, Failure> {
        let mut deployment = Self::start_empty(world_file, dir, programs, processes, progress).await?;
        deployment.register_service(progress, &ManifestOptions::default()).await?;
        Ok(deployment)
    }

    /// A mesh that knows no service and no keys yet.
    pub async fn start_empty(
        world_file: &str,
        dir: &Path,
        programs: Programs,
        processes: impl Fn() -> Processes,
        progress: &ProgressLog<'_>,
    ) -> Result<Self, Failure> {
        Self::start_on(None, world_file, dir, programs, processes, progress).await
    }

    /// The same on a network that can be cut between any two regions, as the applications and the coordinators use it.
    pub async fn start_in_network(
        world_file: &str,
        dir: &Path,
        programs: Programs,
        processes: impl Fn() -> Processes,
        progress: &ProgressLog<'_>,
    ) -> Result<(Self, Network), Failure> {
        let regions = World::parse(world_file).map_err(Failure::failed)?.processes();
        let mut network = Network::new(&DialerRegistry::default(), &regions);
        let deployment = Self::start_on(Some(&mut network), world_file, dir, programs, processes, progress).await?;
        network.relay_apps(&deployment.ready.apps).await?;
        Ok((deployment, network))
    }

    async fn start_on(
        mut network: Option<&mut Network>,
        world_file: &str,
        dir: &Path,
        programs: Programs,
        processes: impl Fn() -> Processes,
        progress: &ProgressLog<'_>,
    ) -> Result<Self, Failure> {
        let layout = Layout::create(dir)?;
        let world = World::parse(world_file).map_err(Failure::failed)?;
        let mut double = processes();
        layout.write(&layout.world(), world_file)?;
        let ready = start_double(&layout, &programs, &mut double).await?;
        progress.log(&format!("the AWS double listens on {}, its DNS server on {}", ready.aws, ready.dns));
        let (mesh, leader) = start_coordinators(&layout, &programs, &world, &processes, network.as_deref_mut()).await?;
        progress.log(&format!("three coordinators elected node {leader} as their leader"));
        let mut deployment = Self {
            layout,
            programs,
            double,
            mesh,
            world,
            ready,
            leases: BTreeMap::new(),
            health_endpoints: BTreeMap::new(),
            health_routing: false,
        };
        deployment.start_agents(network.as_deref()).await?;
        progress.log("six agents are connected, two per region");
        Ok(deployment)
    }

    /// An address for each agent.
    fn lease_endpoints(&mut self) -> Result<BTreeMap<String, SocketAddr>, Failure> {
        let regions = self.world.regions().map(str::to_owned);
        let mut listening = BTreeMap::new();
        for region in regions {
            let agents: Vec<String> = self.world.agent_keys(&region).map(|key| key.name.clone()).collect();
            let addresses = ports::free(agents.len())?;
            let urls = addresses.iter().map(|address| format!("http://{address}/v1/lease/{}", shop::SERVICE));
            self.leases.insert(region, urls.collect());
            listening.extend(agents.into_iter().zip(addresses));
        }
        Ok(listening)
    }

    /// Enables the health endpoint of every agent. A region's health check queries its first agent.
    fn enable_health_endpoints(&mut self, agents: &[(String, PathBuf)]) -> Result<(), Failure> {
        for ((name, config), address) in agents.iter().zip(ports::free(agents.len())?) {
            let region = self
                .world
                .regions()
                .into_iter()
                .find(|region| self.world.agent_keys(region).any(|key| key.name == *name));
            if let Some(region) = region {
                self.health_endpoints.entry(region.to_owned()).or_insert_with(|| address.to_string());
            }
            let mut text = std::fs::read_to_string(config).map_err(|error| Failure::file(config, "read", &error))?;
            text.push_str(&format!("\n[traffic]\nlisten = \"{address}\"\n"));
            self.layout.write(config, &text)?;
        }
        Ok(())
    }

    async fn start_agents(&mut self, network: Option<&Network>) -> Result<(), Failure> {
        let addresses = meshctl::profile::load(Some(&self.layout.profile()))?.coordinators;
        let addresses = addresses.iter().filter_map(|address| address.parse().ok()).collect::<Vec<_>>();
        let listening = self.lease_endpoints()?;
        let agents = self.layout.agents(&addresses, &self.world, &self.ready, &listening)?;
        self.enable_health_endpoints(&agents)?;
        for (name, config) in &agents {
            let program = self.programs.agent.clone();
            self.mesh.start(
                &format!("agent-{name}"),
                &program,
                &config_args(config),
                &self.layout.log(&format!("agent-{name}")),
            )?;
            if let Some(network) = network {
                network.register_processes(&self.mesh);
            }
        }
        let client = Mesh::open(&meshctl::profile::load(Some(&self.layout.profile()))?)?.with_limits(CALL_LIMITS);
        let deadline = Instant::now() + AGENTS_TIMEOUT;
        let mut connected = 0;
        while Instant::now() < deadline {
            ensure_running(&mut self.mesh)?;
            if let Ok(status) = client.status(false).await {
                connected = status.agents.iter().filter(|agent| agent.connected).count();
                if connected >= agents.len() {
                    return Ok(());
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let seconds = AGENTS_TIMEOUT.as_secs();
        Err(Failure::failed(format!("{connected} of {} agents are connected after {seconds} s", agents.len())))
    }

    /// Applies the manifest, creates the fencing token, enrols two keys: with meshctl itself, as a person would.
    pub async fn register_service(
        &mut self,
        progress: &ProgressLog<'_>,
        manifest_options: &ManifestOptions,
    ) -> Result<(), Failure> {
        let path = self.write_manifest(manifest_options)?;
        let admin = self.layout.profile();
        self.meshctl(&admin, &["apply", "-f", &path.display().to_string(), "--yes"]).await?;
        self.enable(shop::SERVICE).await?;
        for person in APPROVERS {
            let key = self.layout.key(person).display().to_string();
            self.meshctl(&admin, &["admin", "key", "generate", "--name", person, "--owner", person, "--file", &key])
                .await?;
            self.meshctl(&admin, &["admin", "key", "enroll", &format!("{key}.pub"), "--yes"]).await?;
        }
        let [old, _] = self.world.database_regions();
        progress.log(&format!(
            "service {} is applied and enabled, active in {old}; approval keys of {} are enrolled",
            shop::SERVICE,
            APPROVERS.join(" and ")
        ));
        self.meshctl(&admin, &["traffic", "init", "--service", shop::SERVICE, "--yes"]).await?;
        progress.log(match self.health_routing {
            true => "the public DNS name is routed by two health checks, which query the agents of each region",
            false => "the DNS record has a fencing token, which rejects stale updates",
        });
        Ok(())
    }

    pub fn write_manifest(&self, manifest_options: &ManifestOptions) -> Result<PathBuf, Failure> {
        let yaml = shop::manifest_with(&self.world, &self.ready, manifest_options).map_err(Failure::failed)?;
        let yaml = if self.health_routing { shop::with_health_routing(&yaml, &self.health_endpoints) } else { yaml };
        let path = self.layout.manifest();
        self.layout.write(&path, &yaml)?;
        Ok(path)
    }

    async fn enable(&self, service: &str) -> Result<(), Failure> {
        let service = ServiceId::new(service).map_err(|error| Failure::failed(error.to_string()))?;
        let mesh = Mesh::open(&meshctl::profile::load(Some(&self.layout.profile()))?)?;
        mesh.with_limits(CallLimits { total: COMMAND_TIMEOUT, ..CallLimits::default() })
            .set_enabled(&service, true)
            .await
    }

    /// The region ends with everything in it: applications, databases, AWS, and the processes of the mesh.
    pub async fn kill_region(&mut self, double: &DoubleClient, region: &str) -> Result<(), Failure> {
        double.region(region, "down").await.map_err(Failure::failed)?;
        for name in self.processes_in(region) {
            self.mesh.kill(&name)?;
        }
        Ok(())
    }

    /// The region is back: databases resume as they were, and the processes of the mesh start again with their disks.
    pub async fn revive(&mut self, double: &DoubleClient, region: &str) -> Result<(), Failure> {
        double.region(region, "up").await.map_err(Failure::failed)?;
        for name in self.processes_in(region) {
            self.mesh.restart(&name)?;
        }
        Ok(())
    }

    pub fn processes_in(&self, region: &str) -> Vec<String> {
        let all = self.world.processes().into_iter();
        all.filter(|(_, process_region)| process_region == region).map(|(name, _)| name).collect()
    }

    /// Runs meshctl to completion. An error includes its output.
    async fn meshctl(&mut self, profile: &Path, args: &[&str]) -> Result<(), Failure> {
        let mut command = self.programs.meshctl(profile);
        command.args(["--timeout", CONNECT_TIMEOUT_SECONDS]).args(args).env("NO_COLOR", "1");
        let command_line = format!("meshctl {}", args.join(" "));
        let result = tokio::time::timeout(COMMAND_TIMEOUT, command.output()).await;
        let result = result.map_err(|_| Failure::failed(format!("{command_line} timed out")))?;
        let result = result.map_err(|error| Failure::failed(format!("{command_line}: {error}")))?;
        if result.status.success() {
            return Ok(());
        }
        ensure_running(&mut self.mesh)?;
        let stderr = String::from_utf8_lossy(&result.stderr).into_owned();
        Err(Failure::failed(format!("{command_line} exited with {}", result.status))
            .details(stderr.lines().map(str::to_owned).collect()))
    }
}

/// An error with the log of the first process that should run and does not.
pub fn ensure_running(processes: &mut Processes) -> Result<(), Failure> {
    match processes.first_exited() {
        None => Ok(()),
        Some(result) => {
            Err(Failure::failed(format!("{} exited; the last lines of its log:", result.name)).details(result.tail()))
        }
    }
}

fn config_args(config: &Path) -> Vec<OsString> {
    vec![OsString::from("--config"), config.as_os_str().to_owned()]
}

async fn start_double(
    layout: &Layout,
    programs: &Programs,
    processes: &mut Processes,
) -> Result<DoubleEndpoints, Failure> {
    let _ = std::fs::remove_file(layout.ready());
    let args =
        [OsString::from("--world"), layout.world().into(), OsString::from("--ready-file"), layout.ready().into()];
    processes.start("double", &programs.double, &args, &layout.log("double"))?;
    let deadline = Instant::now() + READY_TIMEOUT;
    while Instant::now() < deadline {
        if let Some(ready) = DoubleEndpoints::read(&layout.ready()) {
            return Ok(ready);
        }
        ensure_running(processes)?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(Failure::failed("the AWS double did not become ready").details(tail(&layout.log("double"))))
}

async fn start_coordinators(
    layout: &Layout,
    programs: &Programs,
    world: &World,
    processes: &impl Fn() -> Processes,
    mut network: Option<&mut Network>,
) -> Result<(Processes, u64), Failure> {
    let mut tried = 0;
    loop {
        tried += 1;
        let addresses = ports::free(COORDINATORS)?;
        let listening = match network.as_deref_mut() {
            Some(network) => behind_relays(network, world, &addresses).await?,
            None => addresses.clone(),
        };
        let files = layout.coordinators_behind_relays(&addresses, &listening, world)?;
        layout.profiles(&addresses)?;
        let mut started = processes();
        for (name, config) in &files {
            started.start(name, &programs.coordinator, &config_args(config), &layout.log(name))?;
            if let Some(network) = network.as_deref() {
                network.register_processes(&started);
            }
        }
        match wait_for_leader(layout, &mut started).await {
            Ok(leader) => return Ok((started, leader)),
            Err(failure) if tried < PORT_TRIES && port_was_taken(layout, &files) => {
                tracing::debug!(%failure, "another process took a reserved port");
                started.stop_all();
            }
            Err(failure) => return Err(failure),
        }
    }
}

/// A relay at each address; returns where the coordinators themselves have to listen.
async fn behind_relays(
    network: &mut Network,
    world: &World,
    addresses: &[SocketAddr],
) -> Result<Vec<SocketAddr>, Failure> {
    let listening = ports::free(addresses.len())?;
    for ((region, address), upstream) in world.regions().into_iter().zip(addresses).zip(&listening) {
        network.relay(region, *address, &upstream.to_string()).await?;
    }
    Ok(listening)
}

/// What `meshctl admin cluster init` does, as soon as all coordinators answer.
pub async fn bootstrap(layout: &Layout, started: &mut Processes) -> Result<(), Failure> {
    let mesh = Mesh::open(&meshctl::profile::load(Some(&layout.profile()))?)?.with_limits(BOOTSTRAP_TIMEOUT);
    let request = mesh.bootstrap();
    tokio::pin!(request);
    loop {
        tokio::select! {
            result = &mut request => return result.map(drop),
            () = tokio::time::sleep(POLL_INTERVAL) => ensure_running(started)?,
        }
    }
}

async fn wait_for_leader(layout: &Layout, started: &mut Processes) -> Result<u64, Failure> {
    bootstrap(layout, started).await?;
    let mesh = Mesh::open(&meshctl::profile::load(Some(&layout.profile()))?)?.with_limits(CALL_LIMITS);
    let deadline = Instant::now() + LEADER_TIMEOUT;
    let mut last = None;
    while Instant::now() < deadline {
        ensure_running(started)?;
        match mesh.status(false).await {
            Ok(status) => {
                if let Some(leader) =
                    status.membership.map(|membership| membership.leader).filter(|leader| *leader != 0)
                {
                    return Ok(leader);
                }
            }
            Err(failure) => last = Some(failure),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let reason = last.map(|failure| failure.to_string().lines().map(str::to_owned).collect()).unwrap_or_default();
    Err(Failure::failed(format!("no leader within {} s", LEADER_TIMEOUT.as_secs())).details(reason))
}

fn port_was_taken(layout: &Layout, files: &[(String, PathBuf)]) -> bool {
    files.iter().any(|(name, _)| {
        tail(&layout.log(name)).iter().any(|line| line.contains("in use") || line.contains("AddrInUse"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sentence_is_broken_between_words_and_no_word_is() {
        assert_eq!(wrapped("one two three", 7), ["one two", "three"]);
        assert_eq!(wrapped("a http://127.0.0.1:80/ b", 5), ["a", "http://127.0.0.1:80/", "b"]);
        assert!(wrapped("", 5).is_empty());
    }
}
