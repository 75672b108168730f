//! An optional HTTP listener for monitoring a program: `/metrics` in Prometheus' text format, `/healthz`, `/readyz`.
//!
//! The two checks answer different questions. `/healthz`: does the process work? A supervisor may restart it if not.
//! `/readyz`: can it do its part now? That depends on others (a leader, a quorum), so a restart never fixes it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use prometheus::{Registry, TextEncoder};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::{blocking, telemetry};

pub use crate::telemetry::MetricsConfig;

pub mod probe;

/// A program that cannot report its health within this time counts as broken.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Requests that are worked on at a time. Each takes a thread; the others wait.
const REQUESTS_MAX: usize = 4;

/// The program, as the checks see it.
pub trait HealthSource: Send + Sync + 'static {
    /// Accesses the resources that the program cannot work without, and hangs if one of them hangs.
    fn check_liveness(&self);

    /// Can it do its part now? The error is the reason why not.
    fn ready(&self) -> Result<(), String>;
}

/// The listener of one program. It serves until this is dropped.
pub struct Monitor {
    shared: Option<Arc<Shared>>,
    _serving: Option<AbortOnDropHandle<()>>,
}

struct Shared {
    registry: Registry,
    program: OnceLock<Arc<dyn HealthSource>>,
    requests: Semaphore,
}

impl Monitor {
    /// Binds and answers. Until [`Monitor::register`] the program counts as starting: alive, and not ready.
    pub async fn start(config: &MetricsConfig) -> std::io::Result<Self> {
        let Some(address) = config.listen else { return Ok(Self { shared: None, _serving: None }) };
        let listener = TcpListener::bind(address).await?;
        tracing::info!(address = %listener.local_addr()?, "metrics and health checks listen");
        let (registry, requests) = (telemetry::registry(), Semaphore::new(REQUESTS_MAX));
        let shared = Arc::new(Shared { registry, program: OnceLock::new(), requests });
        let serving = tokio::spawn(serve(listener, Arc::clone(&shared)));
        Ok(Self { shared: Some(shared), _serving: Some(AbortOnDropHandle::new(serving)) })
    }

    /// Marks the program as started. From now on `program` answers the checks.
    pub fn register(&self, program: Arc<dyn HealthSource>) {
        if let Some(shared) = &self.shared {
            let _ = shared.program.set(program);
        }
    }
}

async fn serve(listener: TcpListener, shared: Arc<Shared>) {
    let routes =
        Router::new().route("/metrics", get(metrics)).route("/healthz", get(alive)).route("/readyz", get(ready));
    if let Err(error) = axum::serve(listener, routes.with_state(shared)).await {
        tracing::error!(
            error = &error as &dyn std::error::Error,
            "the listener for metrics and health checks has stopped"
        );
    }
}

async fn metrics(State(shared): State<Arc<Shared>>) -> Response {
    let registry = shared.registry.clone();
    let text = run_with_timeout(&shared, move || TextEncoder::new().encode_to_string(&registry.gather())).await;
    match text {
        Ok(Ok(text)) => ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response(),
        Ok(Err(error)) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
        Err(reason) => unavailable(&reason),
    }
}

async fn alive(State(shared): State<Arc<Shared>>) -> Response {
    let Some(program) = shared.program.get().map(Arc::clone) else { return "ok: starting\n".into_response() };
    match run_with_timeout(&shared, move || program.check_liveness()).await {
        Ok(()) => "ok\n".into_response(),
        Err(reason) => unavailable(&reason),
    }
}

async fn ready(State(shared): State<Arc<Shared>>) -> Response {
    let Some(program) = shared.program.get().map(Arc::clone) else { return unavailable("starting") };
    match run_with_timeout(&shared, move || program.ready()).await.and_then(|ready| ready) {
        Ok(()) => "ready\n".into_response(),
        Err(reason) => unavailable(&reason),
    }
}

fn unavailable(reason: &str) -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response()
}

/// Asks the program on a blocking thread, because it may have to wait for a lock.
async fn run_with_timeout<T: Send + 'static>(
    shared: &Shared,
    check: impl FnOnce() -> T + Send + 'static,
) -> Result<T, String> {
    let call = async {
        let _permit = shared.requests.acquire().await;
        blocking::run(check).await
    };
    match timeout(RESPONSE_TIMEOUT, call).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("the program has not answered within {} s", RESPONSE_TIMEOUT.as_secs())),
    }
}
