//! Requests to the Kubernetes API of EKS clusters.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderValue, Request};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Bytes;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_timeout::TimeoutConnector;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use mesh_core::execute::CallResult;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use url::form_urlencoded::Serializer;

use super::failure::Failure;
use super::model::{Kind, List};
use crate::aws::bearer::Bearer;
use crate::aws::eks::{Eks, Endpoint};
use crate::aws::error::ReadError;
use crate::trouble::chain;

/// Clusters whose connection is kept.
const CLUSTERS_MAX: usize = 16;
/// A cluster's endpoint hardly ever changes; after this long EKS is asked again.
const ENDPOINT_KEPT: Duration = Duration::from_secs(60);
const CONNECT_MAX: Duration = Duration::from_secs(2);
const PAGE: &str = "100";
const PAGES_MAX: usize = 5;
/// A page of a hundred objects with managed fields stays well below this.
const ANSWER_BYTES_MAX: usize = 8 << 20;

type Client = hyper_util::client::legacy::Client<TimeoutConnector<HttpsConnector<HttpConnector>>, Full<Bytes>>;

pub(crate) struct Api {
    eks: Eks,
    bearer: Bearer,
    call_timeout: Duration,
    kept: Mutex<BTreeMap<String, Kept>>,
}

#[derive(Clone)]
struct Kept {
    client: Client,
    endpoint: Endpoint,
    since: Instant,
}

impl Api {
    pub(crate) fn new(eks: Eks, bearer: Bearer, call_timeout: Duration) -> Self {
        Self { eks, bearer, call_timeout, kept: Mutex::default() }
    }

    /// All objects of a kind in a namespace, from up to [`PAGES_MAX`] pages. `selectors` are parameters of the query.
    pub(super) async fn list<K: Kind>(
        &self,
        cluster: &str,
        namespace: &str,
        selectors: &[(&str, &str)],
    ) -> Result<Vec<K>, ReadError> {
        let what = format!("kubernetes: list {} of {cluster}/{namespace}", K::PLURAL);
        let (mut found, mut next) = (Vec::new(), String::new());
        for _ in 0..PAGES_MAX {
            let query = Serializer::new(String::new())
                .extend_pairs(selectors)
                .append_pair("limit", PAGE)
                .extend_pairs((!next.is_empty()).then_some(("continue", &next)))
                .finish();
            let page = self.page(cluster, &format!("{}?{query}", K::path(namespace)), &what).await?;
            found.extend(page.items);
            next = page.metadata.r#continue;
            if next.is_empty() {
                return Ok(found);
            }
        }
        Err(ReadError::Unreadable(format!("{what}: more than {}", found.len())))
    }

    /// `what` begins the message of an error.
    pub(super) async fn page<K: Kind>(&self, cluster: &str, path: &str, what: &str) -> Result<List<K>, ReadError> {
        let answer = self.get(cluster, path, "application/json", what).await?;
        serde_json::from_slice(&answer).map_err(|error| ReadError::Unreadable(format!("{what}: {error}")))
    }

    /// Reads any object or list. `path` may have a query.
    pub(crate) async fn read(&self, cluster: &str, path: &str, accept: &str) -> Result<Value, ReadError> {
        let what = format!("{cluster}: get {}", path.split_once('?').map_or(path, |(path, _)| path));
        let answer = self.get(cluster, path, accept, &what).await?;
        serde_json::from_slice(&answer).map_err(|error| ReadError::Unreadable(format!("{what}: {error}")))
    }

    /// Sends one merge patch for the object at `path`, as kubectl would.
    pub(crate) async fn merge(&self, cluster: &str, path: &str, patch: &Value) -> CallResult {
        match self.patch(cluster, path, "kubectl", patch, &format!("{cluster}: patch {path}")).await {
            Ok(()) => CallResult::Accepted { reference: path.to_owned() },
            Err(result) => result,
        }
    }

    /// Sends one merge patch. Kubernetes records `manager` as the owner of the changed fields.
    pub(super) async fn patch(
        &self,
        cluster: &str,
        path: &str,
        manager: &str,
        patch: &Value,
        what: &str,
    ) -> Result<(), CallResult> {
        let request = Request::patch(format!("{path}?fieldManager={manager}"))
            .header(CONTENT_TYPE, "application/merge-patch+json")
            .body(Full::from(patch.to_string()))
            .map_err(|error| CallResult::Rejected { reason: format!("{what}: {error}") })?;
        match self.send(cluster, request).await {
            Ok(answer) => answer.map(drop).map_err(|failure| failure.call_result(what)),
            Err(error) => Err(CallResult::NotApplied { reason: format!("{what}: {}", error.reason()) }),
        }
    }

    async fn get(&self, cluster: &str, path: &str, accept: &str, what: &str) -> Result<Bytes, ReadError> {
        let request = Request::get(path).header(ACCEPT, accept).body(Full::default());
        let request = request.map_err(|error| ReadError::Unreadable(format!("{what}: {error}")))?;
        self.send(cluster, request).await?.map_err(|failure| failure.read_error(what))
    }

    /// The outer error means that the request could not be attempted; the inner error, that the attempt failed.
    async fn send(
        &self,
        cluster: &str,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Result<Bytes, Failure>, ReadError> {
        let Kept { client, endpoint, since: _ } = self.client(cluster).await?;
        match format!("{}{}", endpoint.url.trim_end_matches('/'), request.uri()).parse() {
            Ok(uri) => *request.uri_mut() = uri,
            Err(error) => return Ok(Err(Failure::Malformed(format!("{}: {error}", endpoint.url)))),
        }
        let token = self.bearer.token(cluster, SystemTime::now()).await?;
        let mut value = HeaderValue::from_str(&format!("Bearer {token}"))
            .map_err(|error| ReadError::Unreadable(format!("the token for {cluster}: {error}")))?;
        value.set_sensitive(true);
        request.headers_mut().insert(AUTHORIZATION, value);
        if !crate::permit::holds() {
            return Ok(Err(Failure::NeverSent(crate::permit::PermissionEnded.to_string())));
        }
        let exchange = tokio::time::timeout(self.call_timeout, exchange(&client, request));
        let answer =
            exchange.await.unwrap_or_else(|_| Err(Failure::Lost(format!("no answer within {:?}", self.call_timeout))));
        if matches!(answer, Err(Failure::NeverSent(_))) {
            // The endpoint may have changed.
            self.kept().remove(cluster);
        }
        Ok(answer)
    }

    async fn client(&self, cluster: &str) -> Result<Kept, ReadError> {
        let known = self.kept().get(cluster).cloned();
        if let Some(kept) = known.as_ref().filter(|kept| kept.since.elapsed() < ENDPOINT_KEPT) {
            return Ok(kept.clone());
        }
        let endpoint = match (self.eks.endpoint(cluster).await, &known) {
            (Ok(endpoint), _) => endpoint,
            // EKS being down does not make its clusters unreachable.
            (Err(ReadError::Unreadable(_)), Some(kept)) => return Ok(kept.clone()),
            (Err(error), _) => return Err(error),
        };
        let client = match known.filter(|kept| kept.endpoint == endpoint) {
            Some(kept) => kept.client,
            None => self.connect(cluster, &endpoint)?,
        };
        let mut kept = self.kept();
        if kept.len() >= CLUSTERS_MAX && !kept.contains_key(cluster) {
            kept.clear();
        }
        let fresh = Kept { client, endpoint, since: Instant::now() };
        kept.insert(cluster.to_owned(), fresh.clone());
        Ok(fresh)
    }

    /// The client never repeats a request that it has begun to send. That is the executor's decision, after a check.
    fn connect(&self, cluster: &str, endpoint: &Endpoint) -> Result<Client, ReadError> {
        let tls = trusting(&endpoint.authority)
            .map_err(|error| ReadError::Unreadable(format!("{cluster}: its authority: {}", chain(&error))))?;
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let connector =
            HttpsConnectorBuilder::new().with_tls_config(tls).https_only().enable_http1().wrap_connector(tcp);
        // The limit covers the TLS handshake too, so a server that hangs in it certainly got no request.
        let mut connector = TimeoutConnector::new(connector);
        connector.set_connect_timeout(Some((self.call_timeout / 2).min(CONNECT_MAX)));
        Ok(hyper_util::client::legacy::Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .build(connector))
    }

    fn kept(&self) -> std::sync::MutexGuard<'_, BTreeMap<String, Kept>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug, thiserror::Error)]
enum AuthorityError {
    #[error("it is not base64")]
    Base64(#[from] base64::DecodeError),
    #[error("it is not PEM")]
    Pem(#[from] rustls::pki_types::pem::Error),
    #[error("TLS cannot use it")]
    Tls(#[from] rustls::Error),
}

/// Trusts only the cluster's own authority. `authority` is PEM in base64, as EKS returns it.
fn trusting(authority: &str) -> Result<ClientConfig, AuthorityError> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(&STANDARD.decode(authority)?) {
        roots.add(certificate?)?;
    }
    let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    Ok(builder.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth())
}

async fn exchange(client: &Client, request: Request<Full<Bytes>>) -> Result<Bytes, Failure> {
    let (head, body) = client.request(request).await.map_err(|error| Failure::unanswered(&error))?.into_parts();
    let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await.map(|body| body.to_bytes());
    if !head.status.is_success() {
        return Err(Failure::answered(head.status.as_u16(), &body.unwrap_or_default()));
    }
    body.map_err(|error| match error.is::<LengthLimitError>() {
        true => Failure::Lost(format!("the answer is longer than {ANSWER_BYTES_MAX} bytes")),
        false => Failure::Lost(chain(error.as_ref())),
    })
}
