//! A scripted coordinator that welcomes, redirects, responds or hangs, over real mTLS.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use mesh_core::auth::AccessRole;
use mesh_proto::v1;
use mesh_proto::v1::agent_session_server::{AgentSession, AgentSessionServer};
use mesh_runtime::grpc;
use mesh_runtime::shutdown::Shutdown;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};
use v1::from_agent::Message as Inbound;
use v1::to_agent::Message as Outbound;

use super::pki::Mesh;

/// A bound on waiting, not a measure: a loaded machine is slow.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub enum RaftRole {
    Leader {
        term: u64,
    },
    Follower {
        leader: Option<String>,
    },
    /// Accepts sessions that request forwarding to this leader, as if it were reachable.
    Forwarding {
        leader: String,
        term: u64,
    },
}

/// The messages received in one session.
#[derive(Clone, Debug, Default)]
pub struct SessionLog {
    pub hello: v1::Hello,
    pub pings: u64,
    pub outcomes: Vec<v1::OutcomeReport>,
    pub halted: Vec<String>,
    pub checks: Vec<v1::CheckReport>,
    pub signals: Vec<v1::Signal>,
}

pub struct FakeState {
    pub role: RaftRole,
    pub answers_pings: bool,
    pub acknowledges: bool,
    pub paused: Vec<String>,
    pub sessions: Vec<SessionLog>,
    outbound: Option<mpsc::Sender<Result<v1::ToAgent, Status>>>,
}

#[derive(Clone)]
struct FakeService {
    state: Arc<Mutex<FakeState>>,
    changed: watch::Sender<()>,
}

pub struct Coordinator {
    fake: FakeService,
    pub address: String,
    server: JoinHandle<()>,
}

impl Drop for Coordinator {
    fn drop(&mut self) {
        self.server.abort();
    }
}

impl Coordinator {
    pub async fn start(mesh: &Mesh, name: &str, role: RaftRole) -> Self {
        let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).await.expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        let state = FakeState {
            role,
            answers_pings: true,
            acknowledges: true,
            paused: Vec::new(),
            sessions: Vec::new(),
            outbound: None,
        };
        let fake = FakeService { state: Arc::new(Mutex::new(state)), changed: watch::Sender::new(()) };
        let identities = mesh.identities(AccessRole::Coordinator, "us-east-1", name);
        let routes = Routes::new(AgentSessionServer::new(fake.clone()));
        let server = tokio::spawn(async move {
            let shutdown = Shutdown::manual(Duration::ZERO);
            grpc::serve(listener, identities, routes, shutdown).await.expect("serves");
        });
        Self { fake, address, server }
    }

    pub fn state(&self) -> MutexGuard<'_, FakeState> {
        self.fake.state()
    }

    pub fn send(&self, message: Outbound) {
        let outbound = self.state().outbound.clone().expect("a session is open");
        outbound.try_send(Ok(v1::ToAgent { message: Some(message) })).expect("the agent reads");
    }

    /// Ends the present session.
    pub fn disconnect(&self) {
        self.state().outbound = None;
    }

    pub async fn wait_for<T>(&self, description: &str, mut find: impl FnMut(&FakeState) -> Option<T>) -> T {
        let mut changed = self.fake.changed.subscribe();
        let result = async {
            loop {
                if let Some(result) = find(&self.state()) {
                    return result;
                }
                changed.changed().await.expect("the fake lives");
            }
        };
        tokio::time::timeout(TIMEOUT, result).await.unwrap_or_else(|_| panic!("never came: {description}"))
    }

    /// The session with this number, once it has pinged.
    pub async fn session(&self, number: usize) -> SessionLog {
        let description = format!("session {number}");
        self.wait_for(&description, |state| state.sessions.get(number).filter(|session| session.pings > 0).cloned())
            .await
    }
}

impl FakeService {
    fn state(&self) -> MutexGuard<'_, FakeState> {
        self.state.lock().expect("no test panics while it holds this")
    }

    fn handle_message(&self, number: usize, message: Inbound) {
        let mut state = self.state();
        let (answers, acknowledges, paused) = (state.answers_pings, state.acknowledges, state.paused.clone());
        let response = match &message {
            Inbound::Ping(ping) if answers => Some(Outbound::Pong(v1::Pong {
                nonce: ping.nonce,
                paused_runs: paused,
                leases: Vec::new(),
                routing: Vec::new(),
                served: None,
                orders_ruled_out: true,
            })),
            Inbound::Outcome(report) if acknowledges => {
                Some(Outbound::OutcomeAck(v1::OutcomeAck { service: report.service.clone(), intent: report.intent }))
            }
            _ => None,
        };
        if let (Some(response), Some(outbound)) = (response, &state.outbound) {
            let _ = outbound.try_send(Ok(v1::ToAgent { message: Some(response) }));
        }
        let session = &mut state.sessions[number];
        match message {
            Inbound::Hello(hello) => session.hello = hello,
            Inbound::Ping(_) => session.pings += 1,
            Inbound::Signals(signals) => session.signals.extend(signals.signals),
            Inbound::Outcome(report) => session.outcomes.push(report),
            Inbound::HaltAck(ack) => session.halted.push(ack.run),
            Inbound::Check(report) => session.checks.push(report),
            Inbound::Diagnostics(_) | Inbound::LeaseStatuses(_) | Inbound::Stalls(_) | Inbound::AwsEvent(_) => {}
        }
        drop(state);
        self.changed.send_replace(());
    }

    async fn serve_session(
        self,
        mut inbound: Streaming<v1::FromAgent>,
        outbound: mpsc::Sender<Result<v1::ToAgent, Status>>,
    ) {
        let role = self.state().role.clone();
        let (first, hello) = match role {
            RaftRole::Leader { term } => (welcome(term, false), v1::Hello::default()),
            RaftRole::Follower { leader } => (not_leader(leader), v1::Hello::default()),
            RaftRole::Forwarding { leader, term } => match hello(&mut inbound).await {
                hello if hello.forward_to.as_ref() == Some(&leader) => (welcome(term, true), hello),
                _ => (not_leader(Some(leader)), v1::Hello::default()),
            },
        };
        let welcomed = matches!(first, Outbound::Welcome(_));
        let _ = outbound.try_send(Ok(v1::ToAgent { message: Some(first) }));
        if !welcomed {
            return;
        }
        let number = {
            let mut state = self.state();
            state.outbound = Some(outbound);
            state.sessions.push(SessionLog { hello, ..SessionLog::default() });
            state.sessions.len() - 1
        };
        while let Ok(Some(message)) = inbound.message().await {
            if let Some(message) = message.message {
                self.handle_message(number, message);
            }
        }
    }
}

fn welcome(term: u64, forwarded: bool) -> Outbound {
    Outbound::Welcome(v1::Welcome { term, leader: 1, version: "test".to_owned(), forwarded, ..Default::default() })
}

fn not_leader(leader: Option<String>) -> Outbound {
    Outbound::NotLeader(v1::NotLeader { leader, ..Default::default() })
}

async fn hello(inbound: &mut Streaming<v1::FromAgent>) -> v1::Hello {
    match inbound.message().await.ok().flatten().and_then(|first| first.message) {
        Some(Inbound::Hello(hello)) => hello,
        _ => v1::Hello::default(),
    }
}

#[tonic::async_trait]
impl AgentSession for FakeService {
    type OpenStream = ReceiverStream<Result<v1::ToAgent, Status>>;

    async fn open(&self, request: Request<Streaming<v1::FromAgent>>) -> Result<Response<Self::OpenStream>, Status> {
        let (outbound, messages) = mpsc::channel(64);
        tokio::spawn(self.clone().serve_session(request.into_inner(), outbound));
        Ok(Response::new(ReceiverStream::new(messages)))
    }
}
