//! The health checks of a program, as a supervisor and a load balancer ask them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mesh_runtime::monitor::probe::{self, ProbeKind};
use mesh_runtime::monitor::{HealthSource, MetricsConfig, Monitor};

#[derive(Default)]
struct Program(AtomicBool);

impl HealthSource for Program {
    fn check_liveness(&self) {}

    fn ready(&self) -> Result<(), String> {
        if self.0.load(Ordering::Relaxed) { Ok(()) } else { Err("no session with a leader".to_owned()) }
    }
}

#[tokio::test]
async fn a_program_is_live_before_it_is_ready_and_reports_the_reason() {
    let port = std::net::TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).expect("a free port");
    let monitor = Monitor::start(&MetricsConfig { listen: Some(port) }).await.expect("bound");
    let address = port.to_string();
    assert_eq!(probe::query(&address, ProbeKind::Liveness).await, Ok("ok: starting".to_owned()));
    assert_eq!(probe::query(&address, ProbeKind::Readiness).await, Err("starting".to_owned()));
    let program = Arc::new(Program::default());
    monitor.register(Arc::<Program>::clone(&program));
    assert_eq!(probe::query(&address, ProbeKind::Liveness).await, Ok("ok".to_owned()));
    assert_eq!(probe::query(&address, ProbeKind::Readiness).await, Err("no session with a leader".to_owned()));
    program.0.store(true, Ordering::Relaxed);
    assert_eq!(probe::query(&address, ProbeKind::Readiness).await, Ok("ready".to_owned()));
    drop(monitor);
    assert!(probe::query(&address, ProbeKind::Liveness).await.is_err(), "nobody listens");
}
