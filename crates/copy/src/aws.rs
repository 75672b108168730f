//! Calls to AWS with the user's own credentials and AWS's standard settings.
//!
//! The SDK sends each request once, and [`Aws::tried`] retries it. The SDK's own retries do not report whether an
//! earlier attempt may have taken effect, and its retry quota would end a long copy after a burst of throttling.

mod attempt;
pub(crate) mod dynamodb;
pub mod error;
#[cfg(test)]
mod fake;
pub(crate) mod s3;
pub(crate) mod secrets;
pub(crate) mod streams;

use std::error::Error;
use std::time::{Duration, Instant};

use aws_config::identity::IdentityCache;
use aws_config::retry::RetryConfig;
use aws_config::stalled_stream_protection::StalledStreamProtectionConfig;
use aws_config::timeout::TimeoutConfig;
use aws_config::{BehaviorVersion, Region, SdkConfig};
use aws_credential_types::Credentials;
use aws_credential_types::provider::SharedCredentialsProvider;
use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use aws_smithy_runtime_api::client::result::SdkError;
use aws_smithy_types::DateTime;
use aws_smithy_types::error::metadata::ProvideErrorMetadata;
use mesh_core::model::ids::RegionId;
use rand::Rng as _;
use tokio::time::sleep;

pub(crate) use attempt::Observer;
pub use error::CallError;

const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// Between regions and under load a response takes a second or two.
const RESPONSE_WITHIN: Duration = Duration::from_secs(30);
/// With the pauses below that is five minutes: long enough for a broken network, short enough for a person who waits
/// for the error.
const ATTEMPTS_MAX: u32 = 18;
const IMPATIENT_ATTEMPTS_MAX: u32 = 5;
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A request that got no answer, or whose sender was killed, arrives within this time or never.
pub(crate) const SETTLED_AFTER: Duration = Duration::from_secs(2);
/// Credentials are refreshed up to this long before they expire: the local clock may be behind.
const CREDENTIALS_MARGIN: Duration = Duration::from_secs(300);

/// The client of an SDK for one region. Make every client with this: [`Aws::tried`] relies on the [`Observer`].
macro_rules! client {
    ($sdk:ident, $aws:expr, $region:expr $(, $setting:ident($value:expr))*) => {{
        let config = $sdk::config::Builder::from($aws.config()).region(aws_config::Region::new($region.to_string()));
        $sdk::Client::from_conf(config.interceptor($crate::aws::Observer)$(.$setting($value))*.build())
    }};
}
pub(crate) use client;

/// The account, as this process calls it.
#[derive(Clone)]
pub(crate) struct Aws {
    config: SdkConfig,
    attempts_max: u32,
}

/// How a call ended, after all its attempts.
pub(crate) struct Tried<T> {
    pub result: Result<T, CallError>,
    /// An attempt before the last one may have taken effect.
    pub is_doubtful: bool,
    /// The service's own time in the last response, in whole seconds.
    pub date_ms: Option<u64>,
}

impl Aws {
    /// From the standard chain: environment, profile, container, instance.
    pub async fn load(region: &RegionId) -> Result<Self, CallError> {
        // Without CA certificates the SDK fails every handshake, or panics if it has debug assertions.
        if rustls_native_certs::load_native_certs().certs.is_empty() {
            return Err(CallError::NoAuthorities);
        }
        let loader = aws_config::defaults(BehaviorVersion::latest()).region(Region::new(region.to_string()));
        Ok(Self::new(loader.load().await))
    }

    /// The credential providers in `config` keep the SDK's own retries and timeouts.
    fn new(config: SdkConfig) -> Self {
        let credentials = IdentityCache::lazy().buffer_time(CREDENTIALS_MARGIN).load_timeout(RESPONSE_WITHIN);
        let config = config
            .into_builder()
            .retry_config(RetryConfig::disabled())
            .timeout_config(TimeoutConfig::builder().connect_timeout(CONNECT_WITHIN).build())
            .identity_cache(credentials.build())
            // S3 sends only a space now and then while it copies a large object.
            .stalled_stream_protection(StalledStreamProtectionConfig::disabled())
            // A laptop that sleeps during a request would measure a false skew, and AWS would reject the next signature.
            .disable_clock_skew_correction(true);
        Self { config: config.build(), attempts_max: ATTEMPTS_MAX }
    }

    /// For somebody who waits for the answer.
    pub fn impatient(&self) -> Self {
        Self { attempts_max: IMPATIENT_ATTEMPTS_MAX, ..self.clone() }
    }

    pub fn with(&self, credentials: Credentials) -> Self {
        let config = self.config.to_builder().credentials_provider(SharedCredentialsProvider::new(credentials));
        Self { config: config.build(), attempts_max: self.attempts_max }
    }

    pub fn config(&self) -> &SdkConfig {
        &self.config
    }

    /// [`Self::tried`] with the usual timeout.
    pub async fn call<T, E, F>(&self, action: &'static str, send: impl Fn() -> F) -> Result<T, CallError>
    where
        F: Future<Output = Result<T, SdkError<E, HttpResponse>>>,
        E: ProvideErrorMetadata + Error + 'static,
    {
        self.tried(action, RESPONSE_WITHIN, send).await.result
    }

    /// Retries transient errors with growing pauses, so `send` must read, or write on a condition. `action` is the
    /// permission that it needs, as IAM names it, and `within` the timeout of each attempt.
    ///
    /// No attempt takes effect after this returns: a late insert would restore an item that was deleted meanwhile.
    pub async fn tried<T, E, F>(&self, action: &'static str, within: Duration, send: impl Fn() -> F) -> Tried<T>
    where
        F: Future<Output = Result<T, SdkError<E, HttpResponse>>>,
        E: ProvideErrorMetadata + Error + 'static,
    {
        let (mut is_doubtful, mut attempts, mut unanswered) = (false, 0, None::<Instant>);
        let (result, date_ms) = loop {
            attempts += 1;
            // The futures of the SDK have many kilobytes.
            let error = match attempt::run(action, within, Box::pin(send())).await {
                (Err(error), _) if error.may_pass() && attempts < self.attempts_max => error,
                last => break last,
            };
            is_doubtful |= error.may_have_happened();
            if matches!(error, CallError::Unanswered { .. }) {
                unanswered = Some(Instant::now());
            }
            sleep(pause(attempts)).await;
        };
        if let Some(since) = unanswered {
            sleep(SETTLED_AFTER.saturating_sub(since.elapsed())).await;
        }
        Tried { result, is_doubtful, date_ms }
    }
}

/// Each pause doubles, and is randomly shortened by up to half, so that requests that failed together do not retry
/// together.
pub(crate) fn pause(attempt: u32) -> Duration {
    let whole = PAUSE_MIN.saturating_mul(1 << attempt.min(16)).min(PAUSE_MAX);
    whole.mul_f64(rand::rng().random_range(0.5..1.0))
}

/// `None` for a time before 1970.
fn unix_ms(time: &DateTime) -> Option<u64> {
    u64::try_from(time.to_millis().ok()?).ok()
}
