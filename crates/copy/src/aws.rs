//! Calls to AWS with the user's own credentials and AWS's standard settings.
//!
//! The SDK sends each request once, and [`Aws::call_with_retries`] retries it. The SDK's own retries do not report whether an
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

pub(crate) use attempt::AttemptInterceptor;
pub use error::CallError;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Between regions and under load a response takes a second or two.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// With the pauses below that is five minutes: long enough for a broken network, short enough for a person who waits
/// for the error.
const ATTEMPTS_MAX: u32 = 18;
const INTERACTIVE_ATTEMPTS_MAX: u32 = 5;
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// A request that got no response, or whose sender was killed, arrives within this time or never.
pub(crate) const IN_FLIGHT_LIFETIME: Duration = Duration::from_secs(2);
/// Credentials are refreshed up to this long before they expire: the local clock may be behind.
const CREDENTIALS_MARGIN: Duration = Duration::from_secs(300);

/// The client of an SDK for one region. Make every client with this: [`Aws::call_with_retries`] relies on the [`AttemptInterceptor`].
macro_rules! client {
    ($sdk:ident, $aws:expr, $region:expr $(, $setting:ident($value:expr))*) => {{
        let config = $sdk::config::Builder::from($aws.config()).region(aws_config::Region::new($region.to_string()));
        $sdk::Client::from_conf(config.interceptor($crate::aws::AttemptInterceptor)$(.$setting($value))*.build())
    }};
}
pub(crate) use client;

/// This process's access to the AWS account.
#[derive(Clone)]
pub(crate) struct Aws {
    config: SdkConfig,
    attempts_max: u32,
}

/// How a call ended, after all its attempts.
pub(crate) struct CallOutcome<T> {
    pub result: Result<T, CallError>,
    /// An attempt before the last one may have taken effect.
    pub may_have_applied: bool,
    /// The service's own time in the last response, in whole seconds.
    pub date_ms: Option<u64>,
}

impl Aws {
    /// From the standard chain: environment, profile, container, instance.
    pub async fn load(region: &RegionId) -> Result<Self, CallError> {
        // Without CA certificates the SDK fails every handshake, or panics if it has debug assertions.
        if rustls_native_certs::load_native_certs().certs.is_empty() {
            return Err(CallError::NoCaCertificates);
        }
        let loader = aws_config::defaults(BehaviorVersion::latest()).region(Region::new(region.to_string()));
        Ok(Self::new(loader.load().await))
    }

    /// The credential providers in `config` keep the SDK's own retries and timeouts.
    fn new(config: SdkConfig) -> Self {
        let credentials = IdentityCache::lazy().buffer_time(CREDENTIALS_MARGIN).load_timeout(RESPONSE_TIMEOUT);
        let config = config
            .into_builder()
            .retry_config(RetryConfig::disabled())
            .timeout_config(TimeoutConfig::builder().connect_timeout(CONNECT_TIMEOUT).build())
            .identity_cache(credentials.build())
            // S3 sends only a space now and then while it copies a large object.
            .stalled_stream_protection(StalledStreamProtectionConfig::disabled())
            // A laptop that sleeps during a request would measure a false skew, and AWS would reject the next signature.
            .disable_clock_skew_correction(true);
        Self { config: config.build(), attempts_max: ATTEMPTS_MAX }
    }

    /// For interactive commands, where a user waits for the result.
    pub fn interactive(&self) -> Self {
        Self { attempts_max: INTERACTIVE_ATTEMPTS_MAX, ..self.clone() }
    }

    pub fn with_credentials(&self, credentials: Credentials) -> Self {
        let config = self.config.to_builder().credentials_provider(SharedCredentialsProvider::new(credentials));
        Self { config: config.build(), attempts_max: self.attempts_max }
    }

    pub fn config(&self) -> &SdkConfig {
        &self.config
    }

    /// [`Self::call_with_retries`] with the usual timeout.
    pub async fn call<T, E, F>(&self, action: &'static str, send: impl Fn() -> F) -> Result<T, CallError>
    where
        F: Future<Output = Result<T, SdkError<E, HttpResponse>>>,
        E: ProvideErrorMetadata + Error + 'static,
    {
        self.call_with_retries(action, RESPONSE_TIMEOUT, send).await.result
    }

    /// Retries transient errors with growing pauses, so `send` must read, or write on a condition. `action` is the
    /// permission that it needs, as IAM names it, and `within` the timeout of each attempt.
    ///
    /// No attempt takes effect after this returns: a late insert would restore an item that was deleted meanwhile.
    pub async fn call_with_retries<T, E, F>(
        &self,
        action: &'static str,
        time_limit: Duration,
        send: impl Fn() -> F,
    ) -> CallOutcome<T>
    where
        F: Future<Output = Result<T, SdkError<E, HttpResponse>>>,
        E: ProvideErrorMetadata + Error + 'static,
    {
        let (mut may_have_applied, mut attempts, mut unanswered) = (false, 0, None::<Instant>);
        let (result, date_ms) = loop {
            attempts += 1;
            // The futures of the SDK have many kilobytes.
            let error = match attempt::run(action, time_limit, Box::pin(send())).await {
                (Err(error), _) if error.is_retryable() && attempts < self.attempts_max => error,
                last => break last,
            };
            may_have_applied |= error.may_have_applied();
            if matches!(error, CallError::Unanswered { .. }) {
                unanswered = Some(Instant::now());
            }
            sleep(backoff(attempts)).await;
        };
        if let Some(since) = unanswered {
            sleep(IN_FLIGHT_LIFETIME.saturating_sub(since.elapsed())).await;
        }
        CallOutcome { result, may_have_applied, date_ms }
    }
}

/// Each pause doubles, and is randomly shortened by up to half, so that requests that failed together do not retry
/// together.
pub(crate) fn backoff(attempt: u32) -> Duration {
    let ceiling = BACKOFF_MIN.saturating_mul(1 << attempt.min(16)).min(BACKOFF_MAX);
    ceiling.mul_f64(rand::rng().random_range(0.5..1.0))
}

/// `None` for a time before 1970.
fn unix_ms(time: &DateTime) -> Option<u64> {
    u64::try_from(time.to_millis().ok()?).ok()
}
