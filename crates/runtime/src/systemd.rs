//! A program under systemd (`Type=notify`, sd_notify(3)): it reports when it serves, and feeds the watchdog for as long
//! as its main loops make progress. Without systemd all of this does nothing.
//!
//! A loop calls [`heartbeat`] in each round, and [`mark_idle`] when it becomes idle. If a loop stalls, the watchdog is
//! no longer fed, and systemd restarts the program. No loop waits for a leader or a provider between two beats, so an
//! outage restarts nothing.

use std::collections::BTreeMap;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

use crate::blocking;
use crate::monitor::HealthSource;

/// Where systemd listens.
const SOCKET: &str = "NOTIFY_SOCKET";
const WATCHDOG_MICROS: &str = "WATCHDOG_USEC";
const WATCHDOG_PID: &str = "WATCHDOG_PID";
/// Rounds last seconds at most. A round that lasts this long is considered stuck.
const ROUND_MAX: Duration = Duration::from_secs(30);
/// The same limit as the health check's: a program that cannot answer within this time counts as broken.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(5);
/// The watchdog is notified this many times per timeout, so that one lost message does not end the program.
const PINGS_PER_TIMEOUT: u32 = 3;

/// The loops of this process, and when each began its last round.
static LOOPS: Mutex<BTreeMap<&'static str, Instant>> = Mutex::new(BTreeMap::new());

/// The loop of this name begins another round.
pub fn heartbeat(name: &'static str) {
    loops().insert(name, Instant::now());
}

/// Marks the loop as idle, so that the watchdog does not expect beats from it.
pub fn mark_idle(name: &'static str) {
    loops().remove(name);
}

/// A loop that has been stuck for longer than any round takes.
fn stuck_loop() -> Option<&'static str> {
    loops().iter().find(|(_, started_at)| started_at.elapsed() > ROUND_MAX).map(|(name, _)| *name)
}

fn loops() -> MutexGuard<'static, BTreeMap<&'static str, Instant>> {
    LOOPS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The supervisor, if there is one.
#[derive(Debug)]
pub struct Systemd {
    socket: Option<(UnixDatagram, SocketAddr)>,
    watchdog: Option<Duration>,
}

impl Systemd {
    pub fn from_environment() -> io::Result<Self> {
        let text = |name| std::env::var(name).ok();
        let socket = match std::env::var_os(SOCKET) {
            None => None,
            Some(name) => {
                let name = name.into_string().map_err(|_| io::Error::other(format!("{SOCKET} is not text")))?;
                let address = match name.strip_prefix('@') {
                    Some(abstract_name) => SocketAddr::from_abstract_name(abstract_name)?,
                    None => SocketAddr::from_pathname(PathBuf::from(&name))?,
                };
                Some((UnixDatagram::unbound()?, address))
            }
        };
        // A parent's variables may be inherited.
        let is_own_pid = text(WATCHDOG_PID).is_none_or(|pid| pid == std::process::id().to_string());
        let micros = text(WATCHDOG_MICROS)
            .and_then(|micros| micros.parse::<u64>().ok())
            .filter(|micros| *micros > 0 && is_own_pid);
        Ok(Self { socket, watchdog: micros.map(Duration::from_micros) })
    }

    pub fn notify(&self, state: &str) -> io::Result<()> {
        let Some((socket, address)) = &self.socket else { return Ok(()) };
        socket.send_to_addr(state.as_bytes(), address).map(drop)
    }

    /// The program serves. From here on the watchdog is fed while it works; the future never ends.
    pub async fn serve(self, program: Arc<dyn HealthSource>) {
        self.notify_or_warn("READY=1");
        let Some(interval) = self.watchdog.map(|longest| longest / PINGS_PER_TIMEOUT) else {
            return std::future::pending().await;
        };
        loop {
            let liveness = {
                let program = Arc::clone(&program);
                timeout(LIVENESS_TIMEOUT, blocking::run(move || program.check_liveness())).await
            };
            match (stuck_loop(), liveness) {
                (None, Ok(Ok(()))) => self.notify_or_warn("WATCHDOG=1"),
                (Some(name), _) => {
                    tracing::error!(
                        name,
                        "this loop is stuck: the watchdog is not fed, and systemd restarts the program"
                    );
                }
                (None, _) => tracing::error!("the state cannot be read: the watchdog is not fed"),
            }
            sleep(interval).await;
        }
    }

    /// Sends a state to systemd. A failure is only logged; systemd then acts as if no message was sent.
    pub fn notify_or_warn(&self, state: &str) {
        if let Err(error) = self.notify(state) {
            tracing::warn!(%error, state, "systemd cannot be notified");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Healthy;

    impl HealthSource for Healthy {
        fn check_liveness(&self) {}

        fn ready(&self) -> Result<(), String> {
            Ok(())
        }
    }

    fn backdate(name: &'static str, by: Duration) {
        let started_at = Instant::now().checked_sub(by).expect("the machine runs for longer");
        loops().insert(name, started_at);
    }

    #[tokio::test]
    async fn the_watchdog_is_notified_until_a_loop_stalls() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("notify");
        let receiver = tokio::net::UnixDatagram::bind(&path).expect("a socket");
        let address = SocketAddr::from_pathname(&path).expect("a path");
        let socket = Some((UnixDatagram::unbound().expect("a socket"), address));
        let systemd = Systemd { socket, watchdog: Some(Duration::from_millis(30)) };
        heartbeat("driver");
        let serving = tokio::spawn(systemd.serve(Arc::new(Healthy)));
        let mut state = [0; 64];
        for expected in ["READY=1", "WATCHDOG=1", "WATCHDOG=1"] {
            let length = receiver.recv(&mut state).await.expect("it says something");
            assert_eq!(state.get(..length), Some(expected.as_bytes()));
        }
        backdate("driver", ROUND_MAX + Duration::from_secs(1));
        assert_eq!(stuck_loop(), Some("driver"));
        mark_idle("driver");
        assert_eq!(stuck_loop(), None, "it waits for something that may never come");
        serving.abort();
    }
}
