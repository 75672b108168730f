//! A service with a PostgreSQL of its own, in regions far apart: all that a region has, coordinator, agents, server and a
//! proxy before the server, is in one network namespace, and in the two regions of the service an application of its own
//! writes without pause, through its region's proxy.
//!
//! The proxy is the fence: it asks its region's agents whether the region may write. Nothing here is a cloud's.
//!
//! Only the second agent of a region has `[postgresql]`, so the mesh must find the agent on the server's host.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Output;
use std::time::{Duration, Instant};

use mesh_core::model::ids::{RunId, ServiceId};
use mesh_core::state::run::Run;
use mesh_demo::child::{Processes, Programs};
use mesh_demo::configs::Layout;
use mesh_demo::deployment;
use mesh_demo::double::DoubleEndpoints;
use mesh_demo::region_loss::until_healthy;
use mesh_demo::shop::{self, World};
use mesh_proto::v1::change_membership_request::Change;
use mesh_runtime::client::CallLimits;
use mesh_support::postgres::{Bouncer, Pair, Server, ServerLocation, Settings, bin_dir, wrappers_in};
use mesh_wan::{NamespaceGuard, Site, Wan};
use meshctl::failure::Failure;
use meshctl::mesh::Mesh;

pub mod client;
pub mod config;
pub mod pools;

pub use client::OrdersApplication;
pub use config::{OrdersConfig, SERVICE, Timing};
pub use mesh_core::kinds::postgres::FenceMethod;

/// Serves first; it has the replica; it has a coordinator and agents alone.
pub const REGIONS: [&str; 3] = shop::REGIONS;
pub const PRIMARY: &str = shop::OLD;
pub const STANDBY: &str = shop::NEW;
const OPERATOR: &str = "operator";
const COORDINATOR_PORT: u16 = 7001;
/// Of a region's first agent; the next ones follow.
const LEASE_PORT: u16 = 8200;
const PROMISE_PORT_OFFSET: u16 = 100;
const SERVER_PORT: u16 = 5432;
pub const PROXY_PORT: u16 = 6432;
/// Of the test itself. No cut separates it from a region.
pub const OPERATOR_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);
const SEED: u64 = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const UP_TIMEOUT: Duration = Duration::from_secs(120);
/// A region that was cut off several times counts as flapping for 240 health checks.
const FLAPPING_TIMEOUT: Duration = Duration::from_secs(270);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);
const EXIT_REFUSED: i32 = 3;
const REFUSAL_RETRY_DELAY: Duration = Duration::from_secs(1);
const CALL_LIMITS: CallLimits = CallLimits { per_try: Duration::from_secs(2), total: Duration::from_secs(10) };
/// Longest request of an application: a part of the fence's reaction.
const STATEMENT_TIMEOUT: &str = "400ms";

/// Ends with everything in it.
pub struct OrdersHarness {
    // Dropped in this order.
    pub applications: [OrdersApplication; 2],
    pub processes: Processes,
    /// Of the first and the second region, if the service is pooled.
    pub pools: Vec<Bouncer>,
    pub pair: Pair,
    pub layout: Layout,
    pub programs: Programs,
    _directory: tempfile::TempDir,
    _namespace_guard: NamespaceGuard,
    pub wan: Wan,
}

fn address(region: &str) -> Ipv4Addr {
    let nth = REGIONS.iter().position(|item| *item == region).unwrap_or(REGIONS.len());
    Ipv4Addr::new(10, 77, u8::try_from(nth + 1).unwrap_or(u8::MAX), 1)
}

fn coordinators() -> Vec<SocketAddr> {
    REGIONS.iter().map(|region| SocketAddr::from((address(region), COORDINATOR_PORT))).collect()
}

fn create_wan(round_trips: [Duration; 3]) -> Result<Wan, String> {
    let site = |name: &str, address| Site { name: name.to_owned(), hosts: vec![(name.to_owned(), address)] };
    let mut sites = vec![site(OPERATOR, OPERATOR_ADDRESS)];
    sites.extend(REGIONS.iter().map(|region| site(region, address(region))));
    let wan = Wan::create(&sites, SEED)?;
    let [a, b, c] = REGIONS;
    for ((first, other), time) in [(a, b), (a, c), (b, c)].into_iter().zip(round_trips) {
        wan.round_trip(first, other, time);
    }
    Ok(wan)
}

impl OrdersHarness {
    /// Why it cannot be raised here, if it cannot.
    pub fn skip_reason() -> Option<String> {
        match (mesh_wan::skip_reason(), bin_dir()) {
            (Some(reason), _) => Some(format!("it needs network namespaces and TUN devices: {reason}")),
            (None, None) => Some("it needs PostgreSQL (Debian: postgresql)".to_owned()),
            (None, Some(_)) => None,
        }
    }

    /// The calling thread is in the operator's namespace until this is dropped, and must not be left by its tasks: use a
    /// runtime of one thread.
    pub async fn start(programs: &Programs, config: &OrdersConfig) -> Result<Self, String> {
        let wan = create_wan(config.round_trips)?;
        let inside = wan.namespace(OPERATOR).enter().map_err(|error| error.to_string())?;
        let pair = start_pair(&wan, config).await?;
        let pools = if config.pooled { pools::start(&wan, &pair).await? } else { Vec::new() };
        let directory = tempfile::Builder::new().prefix("mesh-orders-").tempdir().map_err(|error| error.to_string())?;
        let layout = Layout::create(directory.path()).map_err(failure_text)?;
        let mut processes = Processes::attached(programs);
        start_mesh(&wan, programs, &layout, &pair, &pools, &mut processes).map_err(failure_text)?;
        deployment::bootstrap(&layout, &mut processes).await.map_err(failure_text)?;
        let applications = [
            OrdersApplication::start(&wan, PRIMARY, ports(PRIMARY, config), 0).await?,
            OrdersApplication::start(&wan, STANDBY, ports(STANDBY, config), 1).await?,
        ];
        let mut orders = Self {
            applications,
            processes,
            pools,
            pair,
            layout,
            programs: programs.clone(),
            _directory: directory,
            _namespace_guard: inside,
            wan,
        };
        orders.register_service(config).await?;
        if config.pooled {
            for application in &mut orders.applications {
                application.writer.halt();
                application.proxy.halt();
            }
        }
        Ok(orders)
    }

    async fn register_service(&self, config: &OrdersConfig) -> Result<(), String> {
        let mesh = self.mesh();
        let deadline = Instant::now() + UP_TIMEOUT;
        let connected = |status: &mesh_proto::v1::GetStatusResponse| {
            status.agents.iter().filter(|agent| agent.connected).count() == REGIONS.len() * shop::AGENTS_PER_REGION
        };
        while !mesh.status(false).await.is_ok_and(|status| connected(&status)) {
            if Instant::now() > deadline {
                return Err(format!("the agents are not connected; logs: {}", self.log_tails()));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let path = self.layout.dir.join("orders.yaml");
        std::fs::write(&path, config.manifest(address(PRIMARY), address(STANDBY), &self.pair, &self.pools))
            .map_err(|error| error.to_string())?;
        self.ctl(&["apply", "-f", &path.display().to_string(), "--yes"]).await?;
        mesh.set_enabled(&service(), true).await.map_err(failure_text)?;
        self.until_healthy().await?;
        self.application(PRIMARY).writer.until(|written| written.len() > WARM_UP_WRITES).await;
        Ok(())
    }

    /// Every observer sees every region well.
    pub async fn until_healthy(&self) -> Result<(), String> {
        let deadline = Instant::now() + FLAPPING_TIMEOUT;
        loop {
            let healthy = until_healthy(&self.mesh(), &service()).await;
            if healthy.is_ok() || Instant::now() > deadline {
                return healthy.map_err(|failure| format!("{failure}; {}", self.log_tails()));
            }
        }
    }

    pub fn mesh(&self) -> Mesh {
        let profile = meshctl::profile::load(Some(&self.layout.profile())).expect("the profile was written");
        Mesh::open(&profile).expect("the profile is good").with_limits(CALL_LIMITS)
    }

    /// As the admin; what it printed, if it ended well.
    pub async fn ctl(&self, args: &[&str]) -> Result<String, String> {
        stdout_if_successful(args, &self.ctl_output(args).await?)
    }

    /// Repeats a refused command, which has changed nothing. A restart or a busy machine can fail a health check.
    pub async fn ctl_when_allowed(&self, args: &[&str]) -> Result<String, String> {
        let deadline = Instant::now() + UP_TIMEOUT;
        loop {
            let output = self.ctl_output(args).await?;
            if output.status.code() != Some(EXIT_REFUSED) || Instant::now() > deadline {
                return stdout_if_successful(args, &output);
            }
            tokio::time::sleep(REFUSAL_RETRY_DELAY).await;
        }
    }

    async fn ctl_output(&self, args: &[&str]) -> Result<Output, String> {
        let mut command = self.programs.meshctl(&self.layout.profile());
        command.args(args).env("NO_COLOR", "1");
        let command_line = format!("meshctl {}", args.join(" "));
        let result = tokio::time::timeout(COMMAND_TIMEOUT, command.output()).await;
        result.map_err(|_| format!("{command_line} did not end"))?.map_err(|error| format!("{command_line}: {error}"))
    }

    pub fn server(&self, region: &str) -> &Server {
        if region == PRIMARY { &self.pair.primary } else { &self.pair.replica }
    }

    pub fn application(&self, region: &str) -> &OrdersApplication {
        let [primary, standby] = &self.applications;
        if region == PRIMARY { primary } else { standby }
    }

    pub async fn leading_region(&self) -> Option<&'static str> {
        let leader = self.mesh().membership().await.ok()?.leader;
        REGIONS.get(usize::try_from(leader).ok()?.checked_sub(1)?).copied()
    }

    /// Makes the coordinator of this region lead.
    pub async fn move_leader_to(&self, region: &str) -> Result<(), String> {
        let node = (1..).zip(REGIONS).find(|(_, item)| *item == region).map_or(0, |(node, _)| node);
        let (mesh, deadline) = (self.mesh(), Instant::now() + UP_TIMEOUT);
        while self.leading_region().await != Some(region) {
            if Instant::now() > deadline {
                return Err(format!("the coordinator in {region} never led"));
            }
            let _ = mesh.change_membership(Change::TransferLeader(node), &[]).await;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Nothing passes between this region and the others any more.
    pub fn isolate(&self, region: &str) {
        REGIONS.iter().filter(|other| **other != region).for_each(|other| self.wan.partition(region, other));
    }

    /// Packets that were stopped at the region's borders.
    pub fn dropped_packets(&self, region: &str) -> u64 {
        let others = REGIONS.iter().filter(|other| **other != region);
        others.map(|other| self.wan.counters(region, other).cut + self.wan.counters(other, region).cut).sum()
    }

    /// Its newest run, once there is one.
    pub async fn newest_run(&self) -> Option<RunId> {
        let runs = self.mesh().runs(Some(&service()), 1).await.ok()?;
        runs.first().and_then(|run| RunId::new(&*run.run).ok())
    }

    /// The run with its cause, as soon as it has ended.
    pub async fn until_settled(&self, run: &RunId, time_limit: Duration) -> Result<Run, String> {
        let (mesh, deadline) = (self.mesh(), Instant::now() + time_limit);
        loop {
            let last = match mesh.explain_run(run).await {
                Ok((run, ..)) if run.state.is_terminal() => return Ok(run),
                Ok((run, ..)) => crate::harness::describe(&run),
                Err(failure) => failure.to_string(),
            };
            if Instant::now() > deadline {
                return Err(format!("{run} did not end: {last}"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// What its coordinator has logged.
    pub fn logs(&self, region: &str) -> String {
        let nth = (1..).zip(REGIONS).find(|(_, item)| *item == region).map_or(0, |(node, _)| node);
        std::fs::read_to_string(self.layout.log(&format!("coordinator-{nth}"))).unwrap_or_default()
    }

    pub fn log_tails(&self) -> String {
        self.processes.all.iter().map(|item| format!("\n{}:\n{}", item.name, item.tail().join("\n"))).collect()
    }
}

/// Written before anything is broken.
const WARM_UP_WRITES: usize = 50;

pub fn service() -> ServiceId {
    ServiceId::new(SERVICE).expect("a service's name")
}

fn stdout_if_successful(args: &[&str], output: &Output) -> Result<String, String> {
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    if output.status.success() {
        Ok(stdout.into_owned())
    } else {
        Err(format!("meshctl {}: {}: {stdout}{stderr}", args.join(" "), output.status))
    }
}

fn failure_text(failure: Failure) -> String {
    failure.to_string()
}

/// Of the region's proxy, server and lease endpoints.
fn ports(region: &str, config: &OrdersConfig) -> client::Ports {
    let ip = address(region);
    let endpoints = (LEASE_PORT..).take(shop::AGENTS_PER_REGION);
    client::Ports {
        target: SocketAddr::from((ip, if config.proxied { PROXY_PORT } else { SERVER_PORT })),
        proxy: SocketAddr::from((ip, PROXY_PORT)),
        server: SocketAddr::from((ip, SERVER_PORT)),
        endpoints: endpoints.map(|port| SocketAddr::from((ip, port))).collect(),
    }
}

fn location(wan: &Wan, region: &str, port: u16) -> ServerLocation {
    ServerLocation { host: address(region), port, namespace: Some(wan.namespace(region).link().to_owned()) }
}

async fn start_pair(wan: &Wan, config: &OrdersConfig) -> Result<Pair, String> {
    let bin_dir = bin_dir().ok_or("PostgreSQL is not installed")?;
    let locations = [PRIMARY, STANDBY].map(|region| location(wan, region, SERVER_PORT));
    let settings = Settings { fsync: config.fsync, trust: true, ..Settings::default() };
    let pair = Pair::start_at(&bin_dir, &settings, &locations).await;
    let pair = pair.map_err(|error| error.to_string())?;
    // On a busy machine the limit would fail transactions of the pools' clients.
    if !config.pooled {
        let limit = format!("ALTER ROLE {} SET statement_timeout = '{STATEMENT_TIMEOUT}'", mesh_support::postgres::APP);
        pair.primary.sql(&limit).await.map_err(|error| error.to_string())?;
    }
    Ok(pair)
}

fn start_mesh(
    wan: &Wan,
    programs: &Programs,
    layout: &Layout,
    pair: &Pair,
    pools: &[Bouncer],
    processes: &mut Processes,
) -> Result<(), Failure> {
    let world = World::read().map_err(Failure::failed)?;
    let files = layout.coordinators(&coordinators(), &world)?;
    layout.profiles(&coordinators())?;
    let mut start = |region: &str, name: &str, program: &Path, config: &Path| {
        let args: [OsString; 2] = ["--config".into(), config.into()];
        let (program, args) = wan.namespace(region).wrap(program, &args);
        processes.start(name, &program, &args, &layout.log(name))
    };
    for ((name, config), region) in files.iter().zip(REGIONS) {
        start(region, name, &programs.coordinator, config)?;
    }
    let agents: Vec<(&str, String, SocketAddr)> = REGIONS
        .into_iter()
        .flat_map(|region| {
            let names = world.agent_keys(region).map(|caller| caller.name.clone());
            names.zip(LEASE_PORT..).map(move |(name, port)| (region, name, SocketAddr::from((address(region), port))))
        })
        .collect();
    let leases = agents.iter().map(|(_, name, lease)| (name.clone(), *lease)).collect();
    for (agent, config) in &layout.agents(&coordinators(), &world, &unreachable_aws(), &leases)? {
        let Some((region, _, lease)) = agents.iter().find(|(_, name, _)| name == agent) else { continue };
        crate::wan_harness::enable_promises(
            config,
            *lease,
            SocketAddr::new(lease.ip(), lease.port() + PROMISE_PORT_OFFSET),
        );
        let server = [(PRIMARY, &pair.primary), (STANDBY, &pair.replica)].into_iter().find(|(at, _)| at == region);
        let is_on_host = lease.port() == LEASE_PORT + 1;
        if let Some((_, server)) = server
            && is_on_host
        {
            let failed = |error: std::io::Error| Failure::failed(error.to_string());
            let wrapper_dir = layout.dir.join(format!("rejoin-{agent}"));
            let bin = wrappers_in(&server.bin_dir, &wrapper_dir, Some(wan.namespace(region).link())).map_err(failed)?;
            let mut text = std::fs::read_to_string(config).map_err(failed)?;
            let data = server.data.display();
            text.push_str(&format!(
                "\n[postgresql]\nbin_dir = \"{}\"\ndata_directories = [\"{data}\"]\n",
                bin.display()
            ));
            if let Some(pool) = pools.iter().find(|pool| pool.address.ip() == lease.ip()) {
                text.push_str(&format!("pgbouncer_files = [\"{}\"]\n", pool.config_file.display()));
            }
            std::fs::write(config, text).map_err(failed)?;
        }
        start(region, &format!("agent-{agent}"), &programs.agent, config)?;
    }
    Ok(())
}

/// This service has nothing at AWS.
fn unreachable_aws() -> DoubleEndpoints {
    let nobody = SocketAddr::from((OPERATOR_ADDRESS, 9));
    DoubleEndpoints {
        aws: format!("http://{nobody}"),
        dns: nobody.to_string(),
        apps: BTreeMap::new(),
        databases: BTreeMap::new(),
    }
}
