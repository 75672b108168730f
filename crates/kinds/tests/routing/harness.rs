//! A server with one name, and an agent's providers that may change it.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use mesh_core::kinds::dns::DnsStep;
use mesh_core::manifest::{RecordData, RecordKind, RecordSet, RoutingPolicy};
use mesh_core::model::ids::{RegionId, RunId, ServiceId, StepId};
use mesh_core::plan::job::{Job, ResourceObservation};
use mesh_core::plan::{Action, Direction, ResourceStep, RetryPolicy};
use mesh_double::{RunningDouble, WorldFile};
use mesh_provider_api::Provider;
use mesh_provider_api::config::{AwsConfig, ProvidersConfig, ZoneConfig};
use mesh_providers::dns::Resolver;
use mesh_support::name_server::{KEY, Kind, NameServer, RECORD, ZONE};
use serde_json::Value;
use tempfile::TempDir;

use crate::Providers;

const POLLS_MAX: usize = 1000;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Stops when the harness is dropped.
enum Server {
    Route53 { double: RunningDouble },
    Rfc2136 { _server: NameServer },
    Stopped,
}

pub struct Harness {
    pub providers: Arc<Providers>,
    server: Server,
    address: SocketAddr,
    zone: String,
    record: String,
    credentials: TempDir,
}

impl Harness {
    pub async fn route53() -> Option<Self> {
        let mut world: WorldFile = serde_json::from_str(include_str!("../../../../tests/double/worlds/shop.json"))
            .expect("the shipped world is well formed");
        world.settings.lost_reply_ms = 20;
        let double = RunningDouble::start(&world, IpAddr::V4(Ipv4Addr::LOCALHOST)).await.expect("the double starts");
        let aws = AwsConfig {
            endpoint_url: Some(double.addresses.aws.clone()),
            access_key_id: Some("AKIAMESHUSW2A".to_owned()),
            secret_access_key: Some("secret-of-usw2-a".to_owned()),
            ..AwsConfig::default()
        };
        let (address, record) = (double.addresses.dns, "api.shop.example.com");
        Some(Self::new(Server::Route53 { double }, address, ("ZMAIP0000000000", record), aws).await)
    }

    /// `None` where the server is not installed.
    pub async fn rfc2136(kind: Kind) -> Option<Self> {
        let server = NameServer::start(kind).await?;
        let address = server.address;
        Some(Self::new(Server::Rfc2136 { _server: server }, address, (ZONE, RECORD), AwsConfig::default()).await)
    }

    async fn new(server: Server, address: SocketAddr, (zone, record): (&str, &str), aws: AwsConfig) -> Self {
        let credentials = tempfile::tempdir().expect("a directory");
        let config = ProvidersConfig {
            region: region(),
            aws,
            nameservers: vec![address],
            route53_nameservers: vec![address],
            credentials_dir: Some(credentials.path().to_owned()),
            postgresql: Default::default(),
            hooks: Default::default(),
            serves_health_checks: false,
            programs: Default::default(),
            supervisor: None,
            zones: [(ZONE.to_owned(), ZoneConfig { servers: vec![address], key_file: "key".to_owned() })].into(),
            name_servers: [(ZONE.to_owned(), [("ns1".to_owned(), address)].into())].into(),
        };
        let providers = Providers::new(config).await.expect("the configuration is right");
        let harness =
            Self { providers, server, address, zone: zone.to_owned(), record: record.to_owned(), credentials };
        harness.write_key(KEY);
        harness
    }

    pub fn write_key(&self, key: &str) {
        std::fs::write(self.credentials.path().join("key"), format!("{key}\n")).expect("a file");
    }

    /// Points every health check at this address. Like the mesh's SDK, the double cannot create private checks.
    pub fn point_checks_at(&self, address: &str) {
        let Server::Route53 { double } = &self.server else { panic!("only Route 53 has health checks") };
        double.double.world(|world| {
            world.route53.health_checks.values_mut().for_each(|check| check.ip = Some(address.to_owned()));
        });
    }

    pub fn without_server(self) -> Self {
        Self { server: Server::Stopped, ..self }
    }

    /// The DNS answers that a client receives.
    pub async fn answers(&self) -> Vec<String> {
        let addresses = Resolver::new(vec![self.address]).addresses(&self.record).await;
        addresses.map(|addresses| addresses.iter().map(ToString::to_string).collect()).unwrap_or_default()
    }

    /// As `meshctl traffic init` does.
    pub async fn set_up(&self) {
        let (zone, record) = (self.zone.clone(), self.record.clone());
        let action = match self.server {
            Server::Route53 { .. } => {
                Action::Resource(ResourceStep::Dns(DnsStep::Route53CreateToken { zone_id: zone, record }))
            }
            Server::Rfc2136 { .. } | Server::Stopped => {
                Action::Resource(ResourceStep::Dns(DnsStep::DnsCreateToken { zone, record }))
            }
        };
        self.execute(&job("6.1", action)).await;
    }

    pub async fn preflight(&self, desired: &[RecordSet]) -> ResourceObservation {
        let (zone, record, sets) = (self.zone.clone(), self.record.clone(), desired.to_vec());
        let action = match self.server {
            Server::Route53 { .. } => {
                Action::Resource(ResourceStep::Dns(DnsStep::Route53Check { zone_id: zone, record, sets }))
            }
            Server::Rfc2136 { .. } | Server::Stopped => {
                Action::Resource(ResourceStep::Dns(DnsStep::DnsCheck { zone, record, sets }))
            }
        };
        self.observe(&job("7.1", action)).await
    }

    pub fn replace(&self, token: &str, desired: &[RecordSet]) -> Job {
        let (zone, record, sets) = (self.zone.clone(), self.record.clone(), desired.to_vec());
        let action = match self.server {
            Server::Route53 { .. } => {
                Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { zone_id: zone, record, sets }))
            }
            Server::Rfc2136 { .. } | Server::Stopped => {
                Action::Resource(ResourceStep::Dns(DnsStep::DnsReplace { zone, record, sets }))
            }
        };
        job(token, action)
    }

    /// The routing step of each method that needs no AWS: `rfc2136`, `route53-health` and `mesh-dns`.
    pub fn move_jobs(&self, desired: &[RecordSet]) -> [Job; 3] {
        let (zone, record, sets) = (self.zone.clone(), self.record.clone(), desired.to_vec());
        let health_routed = Action::Resource(ResourceStep::Dns(DnsStep::HealthRoutingSwitch {
            zone_id: zone.clone(),
            record: record.clone(),
            sets: sets.clone(),
        }));
        [
            self.replace("7.1", desired),
            job("7.1", health_routed),
            job("7.1", Action::Resource(ResourceStep::Dns(DnsStep::MeshDnsAnswer { zone, record, sets }))),
        ]
    }

    /// The server is the agent's resolver, too.
    pub async fn observe_resolvers(&self, desired: &[RecordSet]) -> ResourceObservation {
        let names = [(self.record.clone(), desired.to_vec())].into();
        self.observe(&job("7.1", Action::AwaitDnsPropagation { names })).await
    }

    pub async fn observe(&self, job: &Job) -> ResourceObservation {
        self.providers.observe(job, None).await
    }

    pub async fn call_params(&self, job: &Job) -> String {
        match self.observe(job).await {
            ResourceObservation::Ready { before } => before,
            other => panic!("it cannot be called: {other:?}"),
        }
    }

    /// Observes and calls until the step is satisfied. Returns the read-back.
    pub async fn execute(&self, job: &Job) -> Value {
        let mut last = None;
        for _ in 0..POLLS_MAX {
            match self.observe(job).await {
                ResourceObservation::Satisfied { read_back } => return serde_json::from_str(&read_back).expect("JSON"),
                ResourceObservation::Ready { before } => {
                    last = Some(format!("{:?}", self.providers.call(job, &before).await))
                }
                other => last = Some(format!("{other:?}")),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        panic!("never satisfied: {last:?}");
    }
}

fn region() -> RegionId {
    RegionId::new("us-west-2").expect("a region")
}

pub fn job(token: &str, action: Action) -> Job {
    Job {
        service: ServiceId::new("shop").expect("a name"),
        run: RunId::new("shop-g7").expect("a name"),
        step: StepId::new(format!("{}-api", action.name())).expect("a name"),
        direction: Direction::Forward,
        token: token.parse().expect("a token"),
        key: format!("shop-g7/{token}"),
        region: region(),
        action,
        time_left: Duration::from_secs(60),
        retry: RetryPolicy { attempts_max: 8, backoff_min: POLL_INTERVAL, backoff_max: POLL_INTERVAL },
        maybe_sent_since: None,
        mesh_time: None,
        retried_by_person: false,
        evidence: BTreeMap::new(),
    }
}

pub fn a(ttl_seconds: u32, value: &str) -> RecordSet {
    set(RecordKind::A, ttl_seconds, value)
}

pub fn cname(ttl_seconds: u32, target: &str) -> RecordSet {
    set(RecordKind::Cname, ttl_seconds, target)
}

fn set(kind: RecordKind, ttl_seconds: u32, value: &str) -> RecordSet {
    RecordSet {
        kind,
        set_identifier: None,
        routing: RoutingPolicy::Simple,
        health_check_id: None,
        data: RecordData::Values { ttl_seconds, values: vec![value.to_owned()] },
    }
}
