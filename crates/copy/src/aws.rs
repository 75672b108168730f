//! Calls to AWS with the person's own credentials, signed and sent by a small client.
//!
//! An SDK would turn every item into a tree of values and back. Here items stay the JSON text that they came as, which keeps
//! memory small and leaves them as they were.

pub(crate) mod dynamodb;
pub mod error;
pub(crate) mod s3;
pub(crate) mod secrets;
pub(crate) mod streams;
pub(crate) mod xml;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use aws_config::{BehaviorVersion, Region};
use aws_credential_types::Credentials;
use aws_credential_types::provider::{ProvideCredentials as _, SharedCredentialsProvider};
use aws_sigv4::http_request::{
    PayloadChecksumKind, PercentEncodingMode, SignableBody, SignableRequest, SigningSettings, UriPathNormalizationMode,
    sign,
};
use aws_sigv4::sign::v4;
use aws_smithy_types::DateTime;
use aws_smithy_types::date_time::Format;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use mesh_core::facts::partition;
use mesh_core::ids::RegionId;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rand::Rng as _;
use rustls::crypto::aws_lc_rs;
use rustls::{ClientConfig, RootCertStore};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

pub use error::CallError;

const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// Between regions and under load an answer takes a second or two.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// DynamoDB answers with 16 MB at most.
const BODY_MAX: usize = 32 * 1024 * 1024;
/// With the pauses below that is five minutes: long enough for a broken network, short enough for a person who waits
/// for the error.
const ATTEMPTS_MAX: u32 = 18;
const IMPATIENT_ATTEMPTS_MAX: u32 = 5;
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A request that got no answer, or whose sender was killed, arrives within this time or never.
pub(crate) const SETTLED_AFTER: Duration = Duration::from_secs(2);
/// Credentials are refreshed at this interval, and this long before they expire.
const CREDENTIALS_KEPT: Duration = Duration::from_secs(300);
const AGENT: &str = concat!("meshctl/", env!("CARGO_PKG_VERSION"));

type Http = Client<HttpsConnector<HttpConnector>, Full<Bytes>>;

/// The account, as this process calls it.
#[derive(Clone)]
pub(crate) struct Aws(Arc<Inner>);

struct Inner {
    http: Http,
    provider: SharedCredentialsProvider,
    kept: Mutex<Option<(Instant, Credentials)>>,
    /// One endpoint for all services, as `AWS_ENDPOINT_URL` names it.
    endpoint: Option<String>,
    attempts_max: u32,
}

/// One service in one region.
#[derive(Clone)]
pub(crate) struct Service {
    aws: Aws,
    region: RegionId,
    signs_as: &'static str,
    /// Scheme and authority.
    base: String,
}

/// A request before it is signed. It may be sent again: every call here reads, or writes on a condition.
#[derive(Clone, Debug)]
pub(crate) struct Outgoing {
    /// The permission that it needs, as IAM names it.
    pub action: &'static str,
    pub method: &'static str,
    /// Path and query, encoded.
    pub target: String,
    pub headers: Vec<(Cow<'static, str>, String)>,
    pub body: Bytes,
    pub within: Duration,
}

#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Aws {
    /// From the standard chain: environment, profile, container, instance.
    pub async fn load(region: &RegionId) -> Result<Self, CallError> {
        // First: a debug build of the SDK panics on a host without CA certificates.
        let tls = HttpsConnectorBuilder::new().with_tls_config(tls()?);
        let config =
            aws_config::defaults(BehaviorVersion::latest()).region(Region::new(region.to_string())).load().await;
        let none = || CallError::Credentials("none are configured".to_owned());
        let provider = config.credentials_provider().ok_or_else(none)?;
        let endpoint = config.endpoint_url().map(|url| url.trim_end_matches('/').to_owned());
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(CONNECT_WITHIN));
        let connector = tls.https_or_http().enable_http1().wrap_connector(connector);
        let http = Client::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).build(connector);
        Ok(Self(Arc::new(Inner { http, provider, kept: Mutex::default(), endpoint, attempts_max: ATTEMPTS_MAX })))
    }

    /// For somebody who waits for the answer.
    pub fn impatient(&self) -> Self {
        self.again(self.0.provider.clone(), IMPATIENT_ATTEMPTS_MAX)
    }

    pub fn with(&self, credentials: Credentials) -> Self {
        self.again(SharedCredentialsProvider::new(credentials), self.0.attempts_max)
    }

    fn again(&self, provider: SharedCredentialsProvider, attempts_max: u32) -> Self {
        let (http, endpoint) = (self.0.http.clone(), self.0.endpoint.clone());
        Self(Arc::new(Inner { http, provider, kept: Mutex::default(), endpoint, attempts_max }))
    }

    /// `host`: the first part of the service's name in AWS's domain.
    pub fn service(&self, host: &str, signs_as: &'static str, region: &RegionId) -> Service {
        let own = || format!("https://{host}.{region}.{}", partition::of_region(region.as_str()).dns_suffix);
        let base = self.0.endpoint.clone().unwrap_or_else(own);
        Service { aws: self.clone(), region: region.clone(), signs_as, base }
    }

    pub fn has_own_endpoint(&self) -> bool {
        self.0.endpoint.is_some()
    }

    async fn credentials(&self) -> Result<Credentials, CallError> {
        let mut kept = self.0.kept.lock().await;
        if let Some((since, credentials)) = kept.as_ref()
            && since.elapsed() < CREDENTIALS_KEPT
            && credentials.expiry().is_none_or(|end| end > SystemTime::now() + CREDENTIALS_KEPT)
        {
            return Ok(credentials.clone());
        }
        let found = self.0.provider.provide_credentials().await;
        let credentials = found.map_err(|error| CallError::Credentials(chain(&error)))?;
        *kept = Some((Instant::now(), credentials.clone()));
        Ok(credentials)
    }
}

impl Outgoing {
    /// A call of a service whose paths name its operations.
    pub fn rest(action: &'static str, target: &str, body: Bytes) -> Self {
        let headers = vec![(Cow::Borrowed("content-type"), "application/json".to_owned())];
        Self { action, method: "POST", target: target.to_owned(), headers, body, within: ANSWER_WITHIN }
    }

    /// A call of a service that speaks AWS's query protocol.
    pub fn form(action: &'static str, fields: &[(&str, &str)]) -> Self {
        let encoded = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
        let fields = fields.iter().map(|(name, value)| format!("{name}={}", encoded(value)));
        let body = Bytes::from(fields.collect::<Vec<_>>().join("&"));
        let headers = vec![(Cow::Borrowed("content-type"), "application/x-www-form-urlencoded".to_owned())];
        Self { action, method: "POST", target: "/".to_owned(), headers, body, within: ANSWER_WITHIN }
    }

    /// A call of a service that speaks JSON. `target` is the value of its header `X-Amz-Target`.
    pub fn json(action: &'static str, version: &str, target: &str, body: Bytes) -> Self {
        let headers = vec![
            (Cow::Borrowed("content-type"), format!("application/x-amz-json-{version}")),
            (Cow::Borrowed("x-amz-target"), target.to_owned()),
        ];
        Self { action, method: "POST", target: "/".to_owned(), headers, body, within: ANSWER_WITHIN }
    }
}

impl Answer {
    /// The service's own time, in whole seconds.
    pub fn date_ms(&self) -> Option<u64> {
        let date = self.headers.get(header::DATE)?.to_str().ok()?;
        u64::try_from(DateTime::from_str(date, Format::HttpDate).ok()?.to_millis().ok()?).ok()
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).and_then(|value| value.to_str().ok())
    }
}

impl Service {
    /// The same service under another host, which S3 has for each bucket.
    pub fn at(&self, base: String) -> Self {
        Self { base, ..self.clone() }
    }

    pub fn region(&self) -> &RegionId {
        &self.region
    }

    pub async fn call(&self, outgoing: &Outgoing) -> Result<Answer, CallError> {
        self.tried(outgoing).await.0
    }

    /// Retries transient errors with growing pauses, and reports whether an earlier attempt may have taken effect. No
    /// attempt takes effect after this returns: a late insert would restore an item that was deleted meanwhile.
    pub async fn tried(&self, outgoing: &Outgoing) -> (Result<Answer, CallError>, bool) {
        let (mut is_doubtful, mut attempt, mut unanswered) = (false, 0, None::<Instant>);
        let answered = loop {
            attempt += 1;
            let error = match self.once(outgoing).await {
                Ok(answer) => match error::refusal(outgoing.action, &answer) {
                    None => break Ok(answer),
                    Some(refusal) => refusal,
                },
                Err(error) => error,
            };
            if attempt >= self.aws.0.attempts_max || !error.may_pass() {
                break Err(error);
            }
            is_doubtful |= error.may_have_happened();
            if matches!(error, CallError::Unanswered { .. }) {
                unanswered = Some(Instant::now());
            }
            if error.is_expired() {
                *self.aws.0.kept.lock().await = None;
            }
            sleep(pause(attempt)).await;
        };
        if let Some(since) = unanswered {
            sleep(SETTLED_AFTER.saturating_sub(since.elapsed())).await;
        }
        (answered, is_doubtful)
    }

    async fn once(&self, outgoing: &Outgoing) -> Result<Answer, CallError> {
        let credentials = self.aws.credentials().await?;
        let request = self.signed(outgoing, credentials).map_err(|reason| CallError::Unreadable {
            action: outgoing.action,
            reason: format!("the request cannot be made: {reason}"),
        })?;
        let unanswered = |reason: String| CallError::Unanswered { action: outgoing.action, reason };
        let exchange = async {
            let response = self.aws.0.http.request(request).await.map_err(|error| chain(&error))?;
            let (head, body) = response.into_parts();
            let body = Limited::new(body, BODY_MAX).collect().await.map_err(|error| error.to_string())?;
            Ok(Answer { status: head.status, headers: head.headers, body: body.to_bytes() })
        };
        match timeout(outgoing.within, exchange).await {
            Ok(answered) => answered.map_err(unanswered),
            Err(_) => Err(unanswered(format!("timed out after {} s", outgoing.within.as_secs()))),
        }
    }

    fn signed(&self, outgoing: &Outgoing, credentials: Credentials) -> Result<Request<Full<Bytes>>, String> {
        let mut settings = SigningSettings::default();
        if self.signs_as == "s3" {
            settings.percent_encoding_mode = PercentEncodingMode::Single;
            settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
            settings.uri_path_normalization_mode = UriPathNormalizationMode::Disabled;
        }
        let identity = credentials.into();
        let params = v4::SigningParams::builder()
            .identity(&identity)
            .region(self.region.as_str())
            .name(self.signs_as)
            .time(SystemTime::now())
            .settings(settings)
            .build()
            .map_err(|error| error.to_string())?
            .into();
        let url = format!("{}{}", self.base, outgoing.target);
        let host = self.base.split_once("://").map_or(self.base.as_str(), |(_, host)| host);
        let headers = outgoing.headers.iter().map(|(name, value)| (name.as_ref(), value.as_str()));
        let headers: Vec<(&str, &str)> = headers.chain([("host", host)]).collect();
        let body = SignableBody::Bytes(&outgoing.body);
        let signable = SignableRequest::new(outgoing.method, &url, headers.iter().copied(), body);
        let signed = sign(signable.map_err(|error| error.to_string())?, &params).map_err(|error| error.to_string())?;
        let request = Request::builder().method(outgoing.method).uri(&url).header(header::USER_AGENT, AGENT);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let mut request = request.body(Full::new(outgoing.body.clone())).map_err(|error| error.to_string())?;
        // Hyper leaves it out where there is no body, and S3 wants it with every PUT.
        if outgoing.body.is_empty() && ["PUT", "POST"].contains(&outgoing.method) {
            request.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        signed.into_parts().0.apply_to_request_http1x(&mut request);
        Ok(request)
    }
}

/// Uses the system's CA certificates.
fn tls() -> Result<ClientConfig, CallError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        return Err(CallError::NoAuthorities);
    }
    Ok(ClientConfig::builder_with_provider(aws_lc_rs::default_provider().into())
        .with_safe_default_protocol_versions()
        .expect("the provider has suites for both versions of TLS")
        .with_root_certificates(roots)
        .with_no_client_auth())
}

/// Each pause doubles, and is randomly shortened by up to half, so that requests that failed together do not retry
/// together.
pub(crate) fn pause(attempt: u32) -> Duration {
    let whole = PAUSE_MIN.saturating_mul(1 << attempt.min(16)).min(PAUSE_MAX);
    whole.mul_f64(rand::rng().random_range(0.5..1.0))
}

/// An error with its causes.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}
