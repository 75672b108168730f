//! Calls to whichever coordinator answers.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::backoff::Backoff;
use crate::clock::Deadline;
use crate::connect_error::{ConnectError, connect_error};
use crate::grpc;
use crate::tls::Identities;

mod reachability;

pub use reachability::REACHABILITY_TIMEOUT;

/// Coordinators of one mesh.
pub const COORDINATORS_MAX: usize = 16;

/// tonic's message for a connection that ended during a call.
const TRANSPORT_ERROR: &str = "transport error";
const ROUND_PAUSE_MIN: Duration = Duration::from_millis(100);
const ROUND_PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long the reachable coordinators get to find a leader when most cannot be reached from here. It outlasts two
/// elections of 1.5 s; without a majority no election succeeds.
const MINORITY_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallLimits {
    /// The time limit for one coordinator's answer.
    pub per_try: Duration,
    /// The time limit for all attempts together, long enough for a new leader to be elected.
    pub total: Duration,
}

impl Default for CallLimits {
    fn default() -> Self {
        Self { per_try: Duration::from_secs(5), total: Duration::from_secs(15) }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempt {
    pub address: String,
    pub message: String,
    /// Set if no connection could be made.
    pub connect: Option<ConnectError>,
    /// Whether the error came from the coordinator itself.
    pub responded: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// A coordinator answered with a refusal that another would repeat.
    #[error("{}", .status.message())]
    Refused { address: String, status: Status },
    /// No coordinator could answer in time. `attempts` holds the last answer of each.
    #[error("no coordinator could answer within {} ms: {}", .within.as_millis(), format_attempts(.attempts))]
    Unavailable { within: Duration, attempts: Vec<Attempt> },
}

impl CallError {
    /// Advice for a person, if no connection could be made.
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            Self::Refused { .. } => None,
            Self::Unavailable { attempts, .. } => {
                attempts.iter().find_map(|attempt| attempt.connect.as_ref()?.hint().into())
            }
        }
    }

    pub fn code(&self) -> Code {
        match self {
            Self::Refused { status, .. } => status.code(),
            Self::Unavailable { .. } => Code::Unavailable,
        }
    }
}

impl From<CallError> for Status {
    fn from(err: CallError) -> Self {
        match err {
            CallError::Refused { status, .. } => status,
            unavailable @ CallError::Unavailable { .. } => Self::unavailable(unavailable.to_string()),
        }
    }
}

/// A mesh, reached through any of its coordinators. Cheap to clone; clones share connections.
#[derive(Clone, Debug)]
pub struct MeshClient {
    inner: Arc<Inner>,
    limits: CallLimits,
    fails_fast: bool,
}

#[derive(Debug)]
struct Inner {
    targets: Vec<(String, Channel)>,
    /// The index of the coordinator that answered last.
    preferred: AtomicUsize,
    identities: Arc<Identities>,
    /// Has any coordinator accepted a connection? Known only if the client fails fast.
    reached: AtomicBool,
}

impl MeshClient {
    pub fn new(addresses: &[String], identities: &Arc<Identities>) -> Result<Self, ConnectError> {
        let targets = addresses.iter().take(COORDINATORS_MAX);
        let targets = targets.map(|address| Ok((address.clone(), grpc::connect(address, identities)?)));
        let inner = Inner {
            targets: targets.collect::<Result<_, _>>()?,
            preferred: AtomicUsize::new(0),
            identities: Arc::clone(identities),
            reached: AtomicBool::new(false),
        };
        Ok(Self { inner: Arc::new(inner), limits: CallLimits::default(), fails_fast: false })
    }

    /// For a person who waits: the first call goes to the coordinator that is reached first. It fails within
    /// [`REACHABILITY_TIMEOUT`] if none can be reached, and within 4 s if most cannot and the others have no leader.
    #[must_use]
    pub fn fail_fast(mut self) -> Self {
        self.fails_fast = true;
        self
    }

    #[must_use]
    pub fn with_limits(mut self, limits: CallLimits) -> Self {
        self.limits = limits;
        self
    }

    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        self.inner.targets.iter().map(|(address, _)| address.as_str())
    }

    /// Calls begin with the coordinator at `address`, if it is one of ours.
    pub fn prefer(&self, address: &str) {
        if let Some(index) = self.inner.targets.iter().position(|(ours, _)| ours == address) {
            self.inner.preferred.store(index, Ordering::Relaxed);
        }
    }

    /// Calls one coordinator after another until one answers, beginning with the one that did so last.
    ///
    /// The next is tried when a coordinator cannot be reached, returns `UNAVAILABLE`, loses the connection or lets the
    /// time run out. So a call may arrive more than once: every call of the mesh is safe to repeat. For a streaming
    /// call the limits end with the response headers.
    pub async fn call<T, F, Fut>(&self, call: F) -> Result<T, CallError>
    where
        F: Fn(Channel) -> Fut,
        Fut: Future<Output = Result<T, Status>>,
    {
        if self.fails_fast && !self.inner.reached.load(Ordering::Relaxed) {
            self.select_nearest().await?;
        }
        let deadline = Deadline::after(self.limits.total);
        let mut backoff = Backoff::seeded_by_os(ROUND_PAUSE_MIN, ROUND_PAUSE_MAX);
        let mut last_round = Vec::new();
        let waited = |deadline: Deadline| deadline.remaining() + MINORITY_TIMEOUT <= self.limits.total;
        while !deadline.is_expired() {
            match self.round(&call, deadline, &mut last_round).await {
                Round::Succeeded(response) => return Ok(response),
                Round::Refused(refused) => return Err(refused),
                Round::PermanentFailure => break,
                Round::Unavailable
                    if self.fails_fast && self.is_quorum_unreachable(&last_round) && waited(deadline) =>
                {
                    break;
                }
                Round::Unavailable => {
                    tokio::time::sleep(backoff.next_delay().min(deadline.remaining())).await;
                }
            }
        }
        let within = self.limits.total.saturating_sub(deadline.remaining());
        Err(CallError::Unavailable { within, attempts: last_round })
    }

    async fn select_nearest(&self) -> Result<(), CallError> {
        let addresses: Vec<&str> = self.addresses().collect();
        let nearest = reachability::nearest(&addresses, &self.inner.identities).await;
        let index = nearest.map_err(|attempts| CallError::Unavailable { within: REACHABILITY_TIMEOUT, attempts })?;
        self.inner.preferred.store(index, Ordering::Relaxed);
        self.inner.reached.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Half of the coordinators or more accepted no connection.
    fn is_quorum_unreachable(&self, attempts: &[Attempt]) -> bool {
        let unreachable = attempts.iter().filter(|attempt| attempt.connect.is_some()).count();
        unreachable * 2 >= self.inner.targets.len()
    }

    async fn round<T, F, Fut>(&self, call: &F, deadline: Deadline, attempts: &mut Vec<Attempt>) -> Round<T>
    where
        F: Fn(Channel) -> Fut,
        Fut: Future<Output = Result<T, Status>>,
    {
        let first = self.inner.preferred.load(Ordering::Relaxed);
        let count = self.inner.targets.len();
        let mut all_permanent = true;
        for (index, (address, channel)) in self.inner.targets.iter().enumerate().cycle().skip(first).take(count) {
            let limit = self.limits.per_try.min(deadline.remaining());
            if limit.is_zero() {
                return Round::Unavailable;
            }
            let (status, responded) = match tokio::time::timeout(limit, call(channel.clone())).await {
                Ok(Ok(response)) => {
                    self.inner.preferred.store(index, Ordering::Relaxed);
                    return Round::Succeeded(response);
                }
                Ok(Err(status)) => {
                    let responded = std::error::Error::source(&status).is_none();
                    (status, responded)
                }
                Err(_) => (Status::unavailable(format!("no answer within {} ms", limit.as_millis())), false),
            };
            if !is_retryable(&status) {
                self.inner.preferred.store(index, Ordering::Relaxed);
                return Round::Refused(CallError::Refused { address: address.clone(), status });
            }
            let connect = connect_error(&status).cloned();
            all_permanent &= connect.as_ref().is_some_and(ConnectError::is_permanent);
            record_attempt(
                attempts,
                Attempt { address: address.clone(), message: status.message().to_owned(), connect, responded },
            );
        }
        if all_permanent { Round::PermanentFailure } else { Round::Unavailable }
    }
}

enum Round<T> {
    Succeeded(T),
    Refused(CallError),
    Unavailable,
    /// Each coordinator failed in a way that waiting does not fix.
    PermanentFailure,
}

/// The latest answer of each coordinator is kept.
fn record_attempt(attempts: &mut Vec<Attempt>, attempt: Attempt) {
    match attempts.iter_mut().find(|existing| existing.address == attempt.address) {
        Some(existing) => *existing = attempt,
        None => attempts.push(attempt),
    }
}

/// Whether the call failed because this coordinator was unreachable or unable to answer, so that another may succeed.
pub fn is_retryable(status: &Status) -> bool {
    // A transport error is the status's source when the call or its answer got lost on the way.
    let is_transport_error =
        std::error::Error::source(status).is_some_and(|source| source.is::<tonic::transport::Error>());
    // If a call is lost beyond a forwarding coordinator, only its code and message arrive here.
    let is_upstream_transport_error = status.code() == Code::Unknown && status.message() == TRANSPORT_ERROR;
    status.code() == Code::Unavailable || is_transport_error || is_upstream_transport_error
}

fn format_attempts(attempts: &[Attempt]) -> String {
    if attempts.is_empty() {
        return "no addresses are configured".to_owned();
    }
    let lines = attempts.iter().map(|Attempt { address, message, .. }| {
        if message.starts_with(address) { message.clone() } else { format!("{address}: {message}") }
    });
    lines.collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upstream_transport_error_is_retried_and_a_refusal_is_not() {
        assert!(is_retryable(&Status::unknown(TRANSPORT_ERROR)));
        assert!(is_retryable(&Status::unavailable("an election is going on")));
        for refused in [Status::unknown("something else"), Status::invalid_argument(TRANSPORT_ERROR)] {
            assert!(!is_retryable(&refused), "{refused}");
        }
    }
}
