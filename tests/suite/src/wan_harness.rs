//! The mesh in regions that are far apart: every coordinator, the agents of every region, and the double are in network
//! namespaces of their own, joined by a network that delays, loses and cuts.
//!
//! | site | parties |
//! |---|---|
//! | `REGION/coordinator`, `REGION/agents` | one each, of the same name |
//! | `aws` | `aws`: the double's endpoint; `dns`: its name server; `REGION/workload`: that region's application and databases |
//! | `operator` | the test itself, and `meshctl`; nothing delays or cuts it |
//!
//! The double is near everybody: its own regions are cut off with `Harness::region`.

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use mesh_demo::child::{Processes, Programs};
use mesh_demo::configs::Layout;
use mesh_demo::deployment::{self, Deployment, ProgressLog};
use mesh_demo::double::DoubleEndpoints;
use mesh_demo::region_loss;
use mesh_demo::shop::{self, ManifestOptions, SERVICE, World};
use mesh_wan::{Counters, NamespaceGuard, Site, Wan};
use meshctl::output::Output;

use crate::Harness;
use crate::clocks::Clocks;
use crate::external_client::{NEW_ALB, OLD_ALB};
use crate::harness::{LONG_TIMEOUT, POLL_INTERVAL};

/// Not where the control plane of Route 53 is, without which no record can be changed.
pub const PRIMARY: &str = region_loss::LOST;
pub const STANDBY: &str = shop::NEW;
pub const WITNESS: &str = shop::WITNESS;
pub const REGIONS: [&str; 3] = [PRIMARY, STANDBY, WITNESS];
/// Round trips between the first and the second region, the first and the third, the second and the third.
pub const WAN_ROUND_TRIPS: [Duration; 3] =
    [Duration::from_millis(60), Duration::from_millis(100), Duration::from_millis(150)];
const OPERATOR: &str = "operator";
pub const AWS: &str = "aws";
pub const DNS: &str = "dns";
const AWS_IP: Ipv4Addr = Ipv4Addr::new(10, 77, 9, 1);
const DNS_IP: Ipv4Addr = Ipv4Addr::new(10, 77, 9, 2);
const COORDINATOR_PORT: u16 = 7001;
/// Of a region's first agent; the next ones follow.
const LEASE_PORT: u16 = 8200;
/// From the port of the lease endpoint to that of promises.
const PROMISE_PORT_OFFSET: u16 = 100;
/// Of loss and jitter.
const SEED: u64 = 4;

/// What of a region has links of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Component {
    Coordinator,
    Agents,
    Workload,
}

pub const COMPONENTS: [Component; 3] = [Component::Coordinator, Component::Agents, Component::Workload];

/// Sender and receiver.
pub type Direction = (String, String);

/// A mesh whose processes are far apart.
pub struct WanHarness {
    // Dropped in this order.
    pub harness: Harness,
    _namespace_guard: NamespaceGuard,
    pub wan: Wan,
}

/// Of a region's part; the witness has no workload.
pub fn host_name(region: &str, component: Component) -> String {
    let component = match component {
        Component::Coordinator => "coordinator",
        Component::Agents => "agents",
        Component::Workload => "workload",
    };
    format!("{region}/{component}")
}

fn hosts(region: &str) -> Vec<(Component, String)> {
    COMPONENTS
        .iter()
        .filter(|component| address(region, **component).is_some())
        .map(|component| (*component, host_name(region, *component)))
        .collect()
}

fn address(region: &str, component: Component) -> Option<Ipv4Addr> {
    let nth = REGIONS.iter().position(|item| *item == region)?;
    let host = match component {
        Component::Coordinator => 1,
        Component::Agents => 2,
        Component::Workload if nth == 2 => return None,
        Component::Workload => 3,
    };
    Some(Ipv4Addr::new(10, 77, u8::try_from(nth + 1).ok()?, host))
}

fn sites() -> Vec<Site> {
    let site = |name: &str, hosts: Vec<(String, Ipv4Addr)>| Site { name: name.to_owned(), hosts };
    let mut sites = vec![site(OPERATOR, vec![(OPERATOR.to_owned(), Ipv4Addr::new(10, 77, 0, 1))])];
    let mut double = vec![(AWS.to_owned(), AWS_IP), (DNS.to_owned(), DNS_IP)];
    for region in REGIONS {
        for (component, name) in hosts(region) {
            let Some(address) = address(region, component) else { continue };
            match component {
                Component::Workload => double.push((name, address)),
                Component::Coordinator | Component::Agents => sites.push(site(&name, vec![(name.clone(), address)])),
            }
        }
    }
    sites.push(site(AWS, double));
    sites
}

/// Every direction between these two regions, from the one to the other.
pub fn directions(from: &str, to: &str) -> Vec<Direction> {
    let pairs = hosts(from)
        .into_iter()
        .flat_map(|(_, first)| hosts(to).into_iter().map(move |(_, other)| (first.clone(), other)));
    // Workloads are in one site: nothing between them passes the network.
    pairs.filter(|(first, other)| !(first.ends_with("/workload") && other.ends_with("/workload"))).collect()
}

/// Both directions of each.
pub fn bidirectional(directions: Vec<Direction>) -> Vec<Direction> {
    directions.into_iter().flat_map(|(from, to)| [(from.clone(), to.clone()), (to, from)]).collect()
}

/// Everything between a region and the other regions.
pub fn region_links(region: &str) -> Vec<Direction> {
    bidirectional(outbound_links(region))
}

/// Whatever leaves the region.
pub fn outbound_links(region: &str) -> Vec<Direction> {
    REGIONS.iter().filter(|other| **other != region).flat_map(|other| directions(region, other)).collect()
}

/// Whatever comes to the region.
pub fn inbound_links(region: &str) -> Vec<Direction> {
    outbound_links(region).into_iter().map(|(from, to)| (to, from)).collect()
}

/// Between all coordinators.
pub fn coordinator_links() -> Vec<Direction> {
    let all = REGIONS.map(|region| host_name(region, Component::Coordinator));
    let pairs = all.iter().flat_map(|first| all.iter().map(move |other| (first.clone(), other.clone())));
    pairs.filter(|(first, other)| first != other).collect()
}

/// Between the agents of these regions and a party that is in none: the name server, the API of AWS.
pub fn agent_links(regions: &[&str], other: &str) -> Vec<Direction> {
    bidirectional(regions.iter().map(|region| (host_name(region, Component::Agents), other.to_owned())).collect())
}

/// Everything between one part of a region and all other parts, those of its own region, too.
pub fn component_links(region: &str, component: Component) -> Vec<Direction> {
    let own = host_name(region, component);
    let others = REGIONS.iter().flat_map(|region| hosts(region)).map(|(_, name)| name);
    let others = others.filter(|other| *other != own && !(own.ends_with("/workload") && other.ends_with("/workload")));
    bidirectional(others.map(|other| (own.clone(), other)).collect())
}

impl WanHarness {
    /// A mesh with the demo's service. Reports a skip and returns `None` if such a network is not permitted.
    pub async fn start(
        round_trips: [Duration; 3],
        manifest_options: impl FnOnce(&DoubleEndpoints) -> ManifestOptions,
    ) -> Option<Self> {
        Self::start_with(round_trips, Clocks::System, manifest_options).await
    }

    pub async fn start_with(
        round_trips: [Duration; 3],
        clocks: Clocks,
        manifest_options: impl FnOnce(&DoubleEndpoints) -> ManifestOptions,
    ) -> Option<Self> {
        if let Some(reason) = mesh_wan::skip_reason() {
            eprintln!("SKIPPED: regions far apart need network namespaces and TUN devices: {reason}");
            return None;
        }
        let wan = Wan::create(&sites(), SEED).unwrap_or_else(|explanation| panic!("{explanation}"));
        set_latencies(&wan, round_trips);
        let inside = wan.namespace(OPERATOR).enter().expect("the namespace lives as long as the network");
        let mut harness = start(&wan, clocks).await;
        let result = deployment::bootstrap(&harness.deployment.layout, &mut harness.deployment.mesh).await;
        result.unwrap_or_else(|failure| panic!("{failure}"));
        harness.leader().await;
        start_agents(&wan, clocks, &mut harness);
        harness.until_all_connected().await;
        let output = Output::new(true);
        let (progress, manifest_options) =
            (ProgressLog { output: &output, started_at: Instant::now() }, manifest_options(&harness.deployment.ready));
        harness
            .deployment
            .register_service(&progress, &manifest_options)
            .await
            .unwrap_or_else(|failure| panic!("{failure}"));
        Some(Self { harness, _namespace_guard: inside, wan })
    }

    /// Over the links in these directions.
    pub fn sum(&self, directions: &[Direction], of: impl Fn(Counters) -> u64) -> u64 {
        directions.iter().map(|(from, to)| of(self.wan.counters(from, to))).sum()
    }

    /// Where the region's coordinator can be asked.
    pub fn coordinator(&self, region: &str) -> String {
        let ip = address(region, Component::Coordinator).unwrap_or_else(|| panic!("no coordinator in {region}"));
        SocketAddr::from((ip, COORDINATOR_PORT)).to_string()
    }

    /// Every process of a region, by name.
    pub fn processes(&self, region: &str) -> Vec<String> {
        let nth = REGIONS.iter().position(|item| *item == region).map_or(0, |nth| nth + 1);
        let agents = self.harness.deployment.world.agent_keys(region).map(|caller| format!("agent-{}", caller.name));
        std::iter::once(format!("coordinator-{nth}")).chain(agents).collect()
    }

    /// Service, region and address of each database, for witnesses.
    pub fn databases(&self) -> Vec<(String, String, String)> {
        let deployment = &self.harness.deployment;
        let of = |region: &str| {
            Some((SERVICE.to_owned(), region.to_owned(), deployment.world.database(&deployment.ready, region)?))
        };
        REGIONS.iter().filter_map(|region| of(region)).collect()
    }

    /// The region of the coordinator that leads.
    pub async fn leading_region(&self) -> &'static str {
        let leader = self.harness.leader().await;
        let nth: usize = leader.trim_start_matches("coordinator-").parse().expect("a coordinator's number");
        REGIONS[nth - 1]
    }
}

fn set_latencies(wan: &Wan, [near, middle, far]: [Duration; 3]) {
    let [a, b, c] = REGIONS;
    for (first, other, time) in [(a, b, near), (a, c, middle), (b, c, far)] {
        for (from, to) in bidirectional(directions(first, other)) {
            wan.set(&from, &to, |link| link.delay = time / 2);
        }
    }
}

/// The double and the coordinators.
async fn start(wan: &Wan, clocks: Clocks) -> Harness {
    let dir = tempfile::Builder::new().prefix("mesh-wide-").tempdir().expect("a temporary directory");
    let programs = Programs::next_to(&crate::binaries().join("meshctl")).expect("the programs are built");
    let world_file = region_loss::world();
    let world = World::parse(&world_file).expect("the demo's world");
    let layout = Layout::create(dir.path()).expect("directories");
    layout.write(&layout.world(), &world_file).expect("a world");
    let mut double = Processes::attached(&programs);
    let mut args: Vec<OsString> = vec!["--world".into(), layout.world().into(), "--ready-file".into()];
    args.extend([layout.ready().into(), "--bind-ip".into(), AWS_IP.to_string().into()]);
    args.extend(["--dns-ip".into(), DNS_IP.to_string().into()]);
    for region in REGIONS {
        if let Some(address) = address(region, Component::Workload) {
            args.extend(["--workload-ip".into(), format!("{region}={address}").into()]);
        }
    }
    spawn((wan, AWS), &mut double, "double", (programs.double.clone(), args), &layout.log("double"));
    let ready = until_ready(&layout).await;
    let coordinators: Vec<SocketAddr> = addresses().collect();
    let files = layout.coordinators(&coordinators, &world).expect("configurations");
    layout.profiles(&coordinators).expect("profiles");
    let mut mesh = Processes::attached(&programs);
    for ((name, config), region) in files.iter().zip(REGIONS) {
        let site = host_name(region, Component::Coordinator);
        let command = clocks.wrap(&layout.dir, name, &programs.coordinator, config_args(config));
        spawn((wan, &site), &mut mesh, name, command, &layout.log(name));
    }
    let (leases, health_endpoints) = Default::default();
    Harness::from_deployment(
        dir,
        Deployment { layout, programs, double, mesh, world, ready, leases, health_endpoints, health_routing: false },
    )
}

fn start_agents(wan: &Wan, clocks: Clocks, harness: &mut Harness) {
    let coordinators: Vec<SocketAddr> = addresses().collect();
    let deployment = &mut harness.deployment;
    let agents: Vec<(&str, String, SocketAddr)> = REGIONS
        .into_iter()
        .flat_map(|region| {
            let ip = address(region, Component::Agents).unwrap_or_else(|| panic!("no agents in {region}"));
            let names = deployment.world.agent_keys(region).map(|caller| caller.name.clone());
            names.zip(LEASE_PORT..).map(move |(name, port)| (region, name, SocketAddr::from((ip, port))))
        })
        .collect();
    for (region, _, lease) in &agents {
        let url = format!("http://{lease}/v1/lease/{SERVICE}");
        deployment.leases.entry((*region).to_owned()).or_default().push(url);
    }
    let leases = agents.iter().map(|(_, name, lease)| (name.clone(), *lease)).collect();
    let files =
        deployment.layout.agents(&coordinators, &deployment.world, &deployment.ready, &leases).expect("configurations");
    for (agent, config) in &files {
        let (region, _, lease) = agents.iter().find(|(_, name, _)| name == agent).expect("each has a region");
        let promises = SocketAddr::new(lease.ip(), lease.port() + PROMISE_PORT_OFFSET);
        enable_promises(config, *lease, promises);
        let (name, site) = (format!("agent-{agent}"), host_name(region, Component::Agents));
        let log = deployment.layout.log(&name);
        let command = clocks.wrap(&deployment.layout.dir, &name, &deployment.programs.agent, config_args(config));
        spawn((wan, &site), &mut deployment.mesh, &name, command, &log);
    }
}

/// The demo's agents serve only the lease endpoint: on one machine they need no lease extension.
pub(crate) fn enable_promises(config: &Path, lease: SocketAddr, promises: SocketAddr) {
    let text = std::fs::read_to_string(config).expect("its configuration");
    let own = format!("listen = \"{lease}\"");
    assert!(text.contains(&own), "{text}");
    let both = format!("{own}\npromise_listen = \"{promises}\"");
    std::fs::write(config, text.replace(&own, &both)).expect("its configuration");
}

fn addresses() -> impl Iterator<Item = SocketAddr> {
    let all = REGIONS.iter().filter_map(|region| address(region, Component::Coordinator));
    all.map(|ip| SocketAddr::from((ip, COORDINATOR_PORT)))
}

/// Program and arguments, at a site.
fn spawn(
    (wan, site): (&Wan, &str),
    processes: &mut Processes,
    name: &str,
    (program, args): (PathBuf, Vec<OsString>),
    log: &Path,
) {
    let (program, args) = wan.namespace(site).wrap(&program, &args);
    processes.start(name, &program, &args, log).unwrap_or_else(|failure| panic!("{failure}"));
}

fn config_args(config: &Path) -> Vec<OsString> {
    vec!["--config".into(), config.into()]
}

async fn until_ready(layout: &Layout) -> DoubleEndpoints {
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        if let Some(ready) = DoubleEndpoints::read(&layout.ready()) {
            return ready;
        }
        assert!(Instant::now() < deadline, "the double did not become ready");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// As [`policy`], and by name: of each probe, the agent's name server is asked first.
pub fn policy_by_name(ready: &DoubleEndpoints, policy: &str) -> ManifestOptions {
    let names = [(PRIMARY, OLD_ALB.1.replace(shop::OLD, PRIMARY)), (STANDBY, NEW_ALB.1.to_owned())];
    let port = shop::app_port(ready).unwrap_or_else(|| panic!("the double runs no applications"));
    let probe_addresses =
        names.into_iter().map(|(region, name)| (region.to_owned(), format!("{name}:{port}"))).collect();
    ManifestOptions { probe_addresses: Some(probe_addresses), policy: policy.to_owned() }
}

/// Applications are asked over HTTP, with this policy.
pub fn policy(ready: &DoubleEndpoints, policy: &str) -> ManifestOptions {
    ManifestOptions { probe_addresses: Some(ready.apps.clone()), policy: policy.to_owned() }
}

/// Leases whose endpoint the writers ask, and a service that moves automatically after so long a failure.
pub fn lease_policy(mode: &str, sustained: Duration) -> String {
    format!(
        "fence:\n  - lease-endpoint: {{ reaction: 3s }}\nlease: {{ length: 5s, margin: 2s }}\npolicy:\n  \
         automatic: {mode}\n  sustained: {}s\n  cooldown: 10m\n",
        sustained.as_secs()
    )
}
