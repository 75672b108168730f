//! A server with one name, and an agent's providers that may change it.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use mesh_core::kinds::dns::DnsStep;
use mesh_core::manifest::{RecordData, RecordKind, RecordSet, Routing};
use mesh_core::model::ids::{RegionId, RunId, ServiceId, StepId};
use mesh_core::plan::job::{Job, Observation};
use mesh_core::plan::{Action, Direction, ResourceStep, Retry};
use mesh_double::{Running, WorldFile};
use mesh_provider_api::Provider;
use mesh_provider_api::config::{AwsConfig, ProvidersConfig, ZoneConfig};
use mesh_providers::dns::Resolver;
use mesh_support::name_server::{KEY, Kind, NameServer, RECORD, ZONE};
use serde_json::Value;
use tempfile::TempDir;

use crate::Providers;

const POLLS_MAX: usize = 1000;
const POLL: Duration = Duration::from_millis(20);

/// Ends with the stand.
enum Server {
    Route53 { double: Running },
    Updated { _server: NameServer },
    Gone,
}

pub struct Stand {
    pub providers: Arc<Providers>,
    server: Server,
    at: SocketAddr,
    zone: String,
    record: String,
    credentials: TempDir,
}

impl Stand {
    pub async fn route53() -> Option<Self> {
        let mut world: WorldFile = serde_json::from_str(include_str!("../../../../tests/double/worlds/maip.json"))
            .expect("the shipped world is well formed");
        world.settings.lost_reply_ms = 20;
        let double = Running::start(&world, IpAddr::V4(Ipv4Addr::LOCALHOST)).await.expect("the double starts");
        let aws = AwsConfig {
            endpoint_url: Some(double.addresses.aws.clone()),
            access_key_id: Some("AKIAMESHUSW2A".to_owned()),
            secret_access_key: Some("secret-of-usw2-a".to_owned()),
            ..AwsConfig::default()
        };
        let (at, record) = (double.addresses.dns, "api.maip.example.com");
        Some(Self::new(Server::Route53 { double }, at, ("ZMAIP0000000000", record), aws).await)
    }

    /// `None` where the server is not installed.
    pub async fn updated(kind: Kind) -> Option<Self> {
        let server = NameServer::start(kind).await?;
        let at = server.address;
        Some(Self::new(Server::Updated { _server: server }, at, (ZONE, RECORD), AwsConfig::default()).await)
    }

    async fn new(server: Server, at: SocketAddr, (zone, record): (&str, &str), aws: AwsConfig) -> Self {
        let credentials = tempfile::tempdir().expect("a directory");
        let config = ProvidersConfig {
            region: region(),
            aws,
            nameservers: vec![at],
            route53_nameservers: vec![at],
            credentials_dir: Some(credentials.path().to_owned()),
            postgresql: Default::default(),
            hooks: Default::default(),
            answers_checks: false,
            programs: Default::default(),
            supervisor: None,
            zones: [(ZONE.to_owned(), ZoneConfig { servers: vec![at], key_file: "key".to_owned() })].into(),
            name_servers: [(ZONE.to_owned(), [("ns1".to_owned(), at)].into())].into(),
        };
        let providers = Providers::new(config).await.expect("the configuration is right");
        let stand = Self { providers, server, at, zone: zone.to_owned(), record: record.to_owned(), credentials };
        stand.write_key(KEY);
        stand
    }

    pub fn write_key(&self, key: &str) {
        std::fs::write(self.credentials.path().join("key"), format!("{key}\n")).expect("a file");
    }

    /// Each health check asks this address from now on. The double creates no private checks, as the mesh's SDK does not.
    pub fn point_checks_at(&self, address: &str) {
        let Server::Route53 { double } = &self.server else { panic!("only Route 53 has health checks") };
        double.double.world(|world| {
            world.route53.health_checks.values_mut().for_each(|check| check.ip = Some(address.to_owned()));
        });
    }

    pub fn without_server(self) -> Self {
        Self { server: Server::Gone, ..self }
    }

    /// What a client is answered.
    pub async fn answers(&self) -> Vec<String> {
        let found = Resolver::new(vec![self.at]).addresses(&self.record).await;
        found.map(|found| found.iter().map(ToString::to_string).collect()).unwrap_or_default()
    }

    /// As `meshctl traffic init` does.
    pub async fn set_up(&self) {
        let (zone, record) = (self.zone.clone(), self.record.clone());
        let action = match self.server {
            Server::Route53 { .. } => {
                Action::Resource(ResourceStep::Dns(DnsStep::Route53CreateToken { zone_id: zone, record }))
            }
            Server::Updated { .. } | Server::Gone => {
                Action::Resource(ResourceStep::Dns(DnsStep::DnsCreateToken { zone, record }))
            }
        };
        self.carry_out(&job("6.1", action)).await;
    }

    pub async fn look(&self, wanted: &[RecordSet]) -> Observation {
        let (zone, record, sets) = (self.zone.clone(), self.record.clone(), wanted.to_vec());
        let action = match self.server {
            Server::Route53 { .. } => {
                Action::Resource(ResourceStep::Dns(DnsStep::Route53Check { zone_id: zone, record, sets }))
            }
            Server::Updated { .. } | Server::Gone => {
                Action::Resource(ResourceStep::Dns(DnsStep::DnsCheck { zone, record, sets }))
            }
        };
        self.observe(&job("7.1", action)).await
    }

    pub fn replace(&self, token: &str, wanted: &[RecordSet]) -> Job {
        let (zone, record, sets) = (self.zone.clone(), self.record.clone(), wanted.to_vec());
        let action = match self.server {
            Server::Route53 { .. } => {
                Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { zone_id: zone, record, sets }))
            }
            Server::Updated { .. } | Server::Gone => {
                Action::Resource(ResourceStep::Dns(DnsStep::DnsReplace { zone, record, sets }))
            }
        };
        job(token, action)
    }

    /// The step that moves the name, for each way to steer that needs no AWS: `rfc2136`, `route53-health` and `mesh-dns`.
    pub fn moves(&self, wanted: &[RecordSet]) -> [Job; 3] {
        let (zone, record, sets) = (self.zone.clone(), self.record.clone(), wanted.to_vec());
        let steered = Action::Resource(ResourceStep::Dns(DnsStep::SteerMove {
            zone_id: zone.clone(),
            record: record.clone(),
            sets: sets.clone(),
        }));
        [
            self.replace("7.1", wanted),
            job("7.1", steered),
            job("7.1", Action::Resource(ResourceStep::Dns(DnsStep::MeshDnsAnswer { zone, record, sets }))),
        ]
    }

    /// The server is the agent's resolver, too.
    pub async fn resolved(&self, wanted: &[RecordSet]) -> Observation {
        let names = [(self.record.clone(), wanted.to_vec())].into();
        self.observe(&job("7.1", Action::ResolversAnswer { names })).await
    }

    pub async fn observe(&self, job: &Job) -> Observation {
        self.providers.observe(job, None).await
    }

    pub async fn ready(&self, job: &Job) -> String {
        match self.observe(job).await {
            Observation::Ready { before } => before,
            other => panic!("it cannot be called: {other:?}"),
        }
    }

    /// Observes until it is satisfied, calling whenever it can be called; what was read back.
    pub async fn carry_out(&self, job: &Job) -> Value {
        let mut last = None;
        for _ in 0..POLLS_MAX {
            match self.observe(job).await {
                Observation::Satisfied { read_back } => return serde_json::from_str(&read_back).expect("JSON"),
                Observation::Ready { before } => last = Some(format!("{:?}", self.providers.call(job, &before).await)),
                other => last = Some(format!("{other:?}")),
            }
            tokio::time::sleep(POLL).await;
        }
        panic!("never satisfied: {last:?}");
    }
}

fn region() -> RegionId {
    RegionId::new("us-west-2").expect("a region")
}

pub fn job(token: &str, action: Action) -> Job {
    Job {
        service: ServiceId::new("maip").expect("a name"),
        run: RunId::new("maip-g7").expect("a name"),
        step: StepId::new(format!("{}-api", action.name())).expect("a name"),
        direction: Direction::Forward,
        token: token.parse().expect("a token"),
        key: format!("maip-g7/{token}"),
        region: region(),
        action,
        time_left: Duration::from_secs(60),
        retry: Retry { attempts_max: 8, backoff_min: POLL, backoff_max: POLL },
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
        routing: Routing::Simple,
        health_check_id: None,
        data: RecordData::Values { ttl_seconds, values: vec![value.to_owned()] },
    }
}
