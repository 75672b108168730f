//! Coordinators with real gRPC and TLS on loopback, and those who talk to them.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mesh_coordinator::node::{Node, Timing};
use mesh_coordinator::peers::Peers;
use mesh_coordinator::pki::IssuingFiles;
use mesh_coordinator::replicated::Replicated;
use mesh_coordinator::serve;
use mesh_core::auth::{AccessRole, Identity};
use mesh_core::state::Command;
use mesh_proto::v1;
use mesh_proto::v1::agent_session_client::AgentSessionClient;
use mesh_proto::v1::operator_client::OperatorClient;
use mesh_runtime::grpc;
use mesh_runtime::pki::{Authority, write_pair};
use mesh_runtime::shutdown::Shutdown;
use mesh_runtime::tls::{Identities, TlsFiles};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use v1::from_agent::Message as AgentMessage;
use v1::to_agent::Message as CoordinatorMessage;

use super::fake::FakeCluster;
use crate::fixture::{EAST, apply_shop, enable_shop, region};

/// Longest wait for anything: far above what a loaded machine needs.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
pub const MESH: &str = "test";
/// Longer than any test, so that only the readiness tests run readiness checks.
const READINESS_INTERVAL: Duration = Duration::from_secs(24 * 3600);

pub struct Harness {
    pub shared: Arc<FakeCluster>,
    pub nodes: Vec<RunningNode>,
    authority: Authority,
    dir: TempDir,
}

pub struct RunningNode {
    pub node: Arc<Node>,
    pub address: String,
    _shutdown: Shutdown,
    _tasks: JoinSet<()>,
}

impl Harness {
    /// `nodes` coordinators, the first of which leads, and the fixture's service.
    pub async fn start(nodes: u64) -> Self {
        Self::start_with_silence(nodes, WAIT_TIMEOUT).await
    }

    /// Like [`Harness::start`]; an agent's intents are lost after `agent_silence` without a message.
    pub async fn start_with_silence(nodes: u64, agent_silence: Duration) -> Self {
        Self::start_with(nodes, Timing { agent_silence, readiness_interval: READINESS_INTERVAL }).await
    }

    pub async fn start_with(nodes: u64, timing: Timing) -> Self {
        let authority = Authority::create(MESH).expect("a CA");
        let dir = tempfile::tempdir().expect("a directory");
        let mut harness = Self { shared: FakeCluster::new(), nodes: Vec::new(), authority, dir };
        let issuing = IssuingFiles { certificate: harness.path("issuing.pem"), key: harness.path("issuing.key") };
        harness.authority.save(&issuing.certificate, &issuing.key).expect("written");
        std::fs::write(harness.path("ca.pem"), harness.authority.certificate_pem()).expect("written");
        harness.shared.apply(&Command::NameMesh { mesh: MESH.to_owned() });
        harness.shared.apply(&apply_shop());
        harness.shared.apply(&enable_shop());
        for id in 1..=nodes {
            // The first can renew certificates, the others cannot.
            let running = harness.start_node(id, (id == 1).then(|| issuing.clone()), timing).await;
            harness.nodes.push(running);
        }
        harness.shared.elect(1);
        harness
    }

    async fn start_node(&self, id: u64, issuing: Option<IssuingFiles>, timing: Timing) -> RunningNode {
        let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        let identities = self.identities(AccessRole::Coordinator, EAST, &format!("c{id}"));
        let shutdown = Shutdown::manual(Duration::ZERO);
        let replica: Arc<dyn Replicated> = self.shared.join(id, &address);
        let node = Arc::new(Node {
            mesh: MESH.to_owned(),
            id,
            region: region(EAST),
            replica,
            sessions: Default::default(),
            signals: Default::default(),
            evaluations: Default::default(),
            pongs: Default::default(),
            sign_ins: Default::default(),
            peers: Peers::new(Arc::clone(&identities)),
            timing,
            draining: shutdown.token(),
        });
        let routes = serve::routes(&node, None, issuing).await.expect("routes");
        let mut tasks = serve::tasks(&node);
        let serving = shutdown.clone();
        tasks.spawn(async move { grpc::serve(listener, identities, routes, serving).await.expect("served") });
        RunningNode { node, address, _shutdown: shutdown, _tasks: tasks }
    }

    pub fn identities(&self, role: AccessRole, region_name: &str, name: &str) -> Arc<Identities> {
        let identity = Identity { mesh: MESH.to_owned(), region: region(region_name), role, name: name.to_owned() };
        let issued = self.authority.issue(&identity, &["127.0.0.1".to_owned()], Duration::from_secs(3600));
        let issued = issued.expect("issued");
        let files = TlsFiles {
            certificate: self.path(&format!("{role}-{name}-{region_name}.pem")),
            key: self.path(&format!("{role}-{name}-{region_name}.key")),
            authorities: self.path("ca.pem"),
        };
        write_pair(&files.certificate, &files.key, &issued.chain_pem, &issued.key_pem).expect("written");
        Identities::load(&files, MESH).expect("loaded")
    }

    /// A channel to node `id`.
    pub fn channel(&self, id: usize, role: AccessRole, name: &str) -> Channel {
        self.channel_from(id, role, EAST, name)
    }

    pub fn channel_from(&self, id: usize, role: AccessRole, region_name: &str, name: &str) -> Channel {
        grpc::connect(&self.nodes[id - 1].address, &self.identities(role, region_name, name)).expect("an address")
    }

    pub fn operator(&self, id: usize, role: AccessRole, name: &str) -> OperatorClient<Channel> {
        OperatorClient::new(self.channel(id, role, name)).max_encoding_message_size(usize::MAX)
    }

    /// A session that has sent nothing yet.
    pub async fn connect(&self, id: usize, region_name: &str, name: &str) -> FakeAgent {
        let channel = self.channel_from(id, AccessRole::Agent, region_name, name);
        let (sender, messages) = mpsc::channel(64);
        let inbound = AgentSessionClient::new(channel).open(ReceiverStream::new(messages)).await.expect("opened");
        FakeAgent { sender, inbound: inbound.into_inner() }
    }

    /// A session that was welcomed.
    pub async fn agent(&self, id: usize, region_name: &str, name: &str) -> FakeAgent {
        let mut agent = self.connect(id, region_name, name).await;
        agent.hello(region_name, name).await;
        agent
            .receive_until("a welcome", |message| matches!(message, CoordinatorMessage::Welcome(_)).then_some(()))
            .await;
        agent
    }

    /// Waits until node `id` refuses the certificate, and returns the refusal.
    pub async fn wait_until_refused(&self, id: usize, role: AccessRole, name: &str) -> Status {
        let channel = self.channel(id, role, name);
        let refused = async {
            loop {
                let mut health = HealthClient::new(channel.clone());
                match health.check(HealthCheckRequest::default()).await {
                    Err(status) if status.code() == Code::PermissionDenied => return status,
                    Ok(_) | Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
                }
            }
        };
        tokio::time::timeout(WAIT_TIMEOUT, refused).await.unwrap_or_else(|_| panic!("{name} is never refused"))
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }
}

pub struct FakeAgent {
    sender: mpsc::Sender<v1::FromAgent>,
    inbound: Streaming<v1::ToAgent>,
}

impl FakeAgent {
    pub async fn hello(&self, region_name: &str, name: &str) {
        let (agent, region) = (name.to_owned(), region_name.to_owned());
        self.send(AgentMessage::Hello(v1::Hello {
            agent,
            region,
            version: "test".to_owned(),
            unfinished: Vec::new(),
            ..Default::default()
        }))
        .await;
    }

    pub async fn send(&self, message: AgentMessage) {
        // Sending fails on an ended session; the test checks what the agent receives then.
        let _ = self.sender.send(v1::FromAgent { message: Some(message) }).await;
    }

    /// The next message: `None` at the stream's end.
    pub async fn next(&mut self) -> Result<Option<CoordinatorMessage>, Status> {
        let next = tokio::time::timeout(WAIT_TIMEOUT, self.inbound.message()).await.expect("a message or the end");
        next.map(|message| message.and_then(|message| message.message))
    }

    /// Reads on until `pick` takes a message.
    pub async fn receive_until<T>(
        &mut self,
        description: &str,
        mut pick: impl FnMut(CoordinatorMessage) -> Option<T>,
    ) -> T {
        loop {
            match self.next().await {
                Ok(Some(message)) => {
                    if let Some(picked) = pick(message) {
                        return picked;
                    }
                }
                Ok(None) => panic!("the session ended before {description}"),
                Err(status) => panic!("{status} instead of {description}"),
            }
        }
    }

    pub async fn offer(&mut self) -> v1::Job {
        self.receive_until("an offer", |message| match message {
            CoordinatorMessage::Offer(job) => Some(job),
            _ => None,
        })
        .await
    }

    pub async fn pong(&mut self) -> v1::Pong {
        self.receive_until("a pong", |message| match message {
            CoordinatorMessage::Pong(pong) => Some(pong),
            _ => None,
        })
        .await
    }

    pub async fn acknowledgement(&mut self) -> v1::OutcomeAck {
        self.receive_until("an acknowledgement", |message| match message {
            CoordinatorMessage::OutcomeAck(ack) => Some(ack),
            _ => None,
        })
        .await
    }

    /// The status that the session ends with.
    pub async fn final_status(&mut self) -> Status {
        loop {
            match self.next().await {
                Ok(Some(_)) => {}
                Ok(None) => return Status::ok("the stream ended"),
                Err(status) => return status,
            }
        }
    }
}
