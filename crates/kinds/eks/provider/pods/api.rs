//! Requests to the Kubernetes API of EKS clusters.
//!
//! `kube` builds and sends them. Its typed `Api` is not used, because that reads replies of any length, and each request
//! needs a fresh token and a check of the permission to send it.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use http::HeaderValue;
use http::header::AUTHORIZATION;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Bytes;
use kube::api::{ListParams, ObjectList, Patch, PatchParams};
use kube::config::Kubeconfig;
use kube::core::Request;
use kube::{Client, Config, Resource};
use mesh_core::plan::job::CallResult;
use mesh_providers::aws::error::ReadError;
use mesh_providers::probe_error::chain;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::failure::RequestError;
use crate::eks::provider::bearer::TokenSigner;
use crate::eks::provider::client::{EksClient, Endpoint};

/// Clusters whose connection is kept.
const CLUSTERS_MAX: usize = 16;
/// A cluster's endpoint rarely changes, so it is cached for this long.
const ENDPOINT_CACHE_TTL: Duration = Duration::from_secs(60);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const PAGE_SIZE: u32 = 100;
const PAGES_MAX: usize = 5;
/// A page of a hundred objects with managed fields stays well below this.
const RESPONSE_BYTES_MAX: usize = 8 << 20;

const FIELD_MANAGER: &str = "failover-mesh";

pub(crate) struct KubernetesClient {
    eks: EksClient,
    signer: TokenSigner,
    call_timeout: Duration,
    cache: Mutex<BTreeMap<String, CachedClient>>,
}

#[derive(Clone)]
struct CachedClient {
    client: Client,
    endpoint: Endpoint,
    cached_at: Instant,
}

impl KubernetesClient {
    pub(crate) fn new(eks: EksClient, signer: TokenSigner, call_timeout: Duration) -> Self {
        Self { eks, signer, call_timeout, cache: Mutex::default() }
    }

    /// The selected objects of a kind in a namespace, from up to [`PAGES_MAX`] pages.
    pub(super) async fn list<K: Resource<DynamicType = ()> + Clone + DeserializeOwned>(
        &self,
        cluster: &str,
        namespace: &str,
        selectors: ListParams,
    ) -> Result<Vec<K>, ReadError> {
        let operation = format!("kubernetes: list {} of {cluster}/{namespace}", K::plural(&()));
        let (mut items, mut params) = (Vec::new(), selectors.limit(PAGE_SIZE));
        for _ in 0..PAGES_MAX {
            let page = self.page(cluster, Some(namespace), &params, &operation).await?;
            items.extend(page.items);
            params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                return Ok(items);
            }
        }
        Err(ReadError::Unreadable(format!("{operation}: more than {}", items.len())))
    }

    /// Reads one page, of one namespace or of all.
    pub(super) async fn page<K: Resource<DynamicType = ()> + Clone + DeserializeOwned>(
        &self,
        cluster: &str,
        namespace: Option<&str>,
        params: &ListParams,
        operation: &str,
    ) -> Result<ObjectList<K>, ReadError> {
        let request = Request::new(K::url_path(&(), namespace)).list(params);
        let request = request.map_err(|error| ReadError::Unreadable(format!("{operation}: {error}")))?;
        let response = self.send(cluster, request).await?.map_err(|failure| failure.read_error(operation))?;
        serde_json::from_slice(&response).map_err(|error| ReadError::Unreadable(format!("{operation}: {error}")))
    }

    /// Sends one merge patch.
    pub(super) async fn patch<K: Resource<DynamicType = ()>>(
        &self,
        cluster: &str,
        namespace: &str,
        name: &str,
        patch: &Value,
        operation: &str,
    ) -> Result<(), CallResult> {
        let params = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
        let request = Request::new(K::url_path(&(), Some(namespace))).patch(name, &params, &Patch::Merge(patch));
        let request = request.map_err(|error| CallResult::Rejected { reason: format!("{operation}: {error}") })?;
        match self.send(cluster, request).await {
            Ok(response) => response.map(drop).map_err(|failure| failure.call_result(operation)),
            Err(error) => Err(CallResult::NotApplied { reason: format!("{operation}: {}", error.reason()) }),
        }
    }

    /// The outer error means that the request could not be attempted; the inner error, that the attempt failed.
    async fn send(
        &self,
        cluster: &str,
        mut request: http::Request<Vec<u8>>,
    ) -> Result<Result<Bytes, RequestError>, ReadError> {
        let client = self.client(cluster).await?;
        let token = self.signer.token(cluster, SystemTime::now()).await?;
        let mut value = HeaderValue::from_str(&format!("Bearer {token}"))
            .map_err(|error| ReadError::Unreadable(format!("the token for {cluster}: {error}")))?;
        value.set_sensitive(true);
        request.headers_mut().insert(AUTHORIZATION, value);
        if !mesh_provider_api::permit::is_valid() {
            return Ok(Err(RequestError::NeverSent(mesh_provider_api::permit::PermitExpired.to_string())));
        }
        let exchange = tokio::time::timeout(self.call_timeout, exchange(&client, request));
        let response = exchange
            .await
            .unwrap_or_else(|_| Err(RequestError::NoResponse(format!("no answer within {:?}", self.call_timeout))));
        if matches!(response, Err(RequestError::NeverSent(_))) {
            // The endpoint may have changed.
            self.cache().remove(cluster);
        }
        Ok(response)
    }

    async fn client(&self, cluster: &str) -> Result<Client, ReadError> {
        let cached = self.cache().get(cluster).cloned();
        if let Some(entry) = cached.as_ref().filter(|entry| entry.cached_at.elapsed() < ENDPOINT_CACHE_TTL) {
            return Ok(entry.client.clone());
        }
        let endpoint = match (self.eks.endpoint(cluster).await, &cached) {
            (Ok(endpoint), _) => endpoint,
            // EKS being down does not make its clusters unreachable.
            (Err(ReadError::Unreadable(_)), Some(entry)) => return Ok(entry.client.clone()),
            (Err(error), _) => return Err(error),
        };
        let client = match cached.filter(|entry| entry.endpoint == endpoint) {
            Some(entry) => entry.client,
            None => {
                let connected = connect(&endpoint, (self.call_timeout / 2).min(CONNECT_TIMEOUT));
                connected.map_err(|reason| ReadError::Unreadable(format!("kubernetes: {cluster}: {reason}")))?
            }
        };
        let mut cache = self.cache();
        if cache.len() >= CLUSTERS_MAX && !cache.contains_key(cluster) {
            cache.clear();
        }
        cache.insert(cluster.to_owned(), CachedClient { client: client.clone(), endpoint, cached_at: Instant::now() });
        Ok(client)
    }

    fn cache(&self) -> std::sync::MutexGuard<'_, BTreeMap<String, CachedClient>> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A client that trusts only the cluster's CA, and honours `HTTPS_PROXY` and `NO_PROXY`.
fn connect(endpoint: &Endpoint, connect_timeout: Duration) -> Result<Client, String> {
    let cluster = json!({ "server": endpoint.url, "certificate-authority-data": endpoint.certificate_authority });
    let kubeconfig = json!({
        "clusters": [{ "name": "eks", "cluster": cluster }],
        "contexts": [{ "name": "eks", "context": { "cluster": "eks" } }],
        "current-context": "eks",
    });
    let kubeconfig: Kubeconfig = serde_json::from_value(kubeconfig).map_err(|error| chain(&error))?;
    let mut config = Config::try_from(kubeconfig).map_err(|error| chain(&error))?;
    // Otherwise `kube` would send the token without TLS, or trust the system's CAs.
    if config.cluster_url.scheme_str() != Some("https") || config.root_cert.as_ref().is_none_or(Vec::is_empty) {
        return Err("EKS reports no HTTPS endpoint with a certificate authority".to_owned());
    }
    // `kube` would verify an HTTPS proxy against the cluster's CA, and its errors quote the URL with its password.
    if config.proxy_url.as_ref().is_some_and(|url| url.scheme_str() != Some("http")) {
        return Err("HTTPS_PROXY must begin with http:// for calls to Kubernetes".to_owned());
    }
    // Only the executor may repeat a request, after an observation.
    config.default_retry = false;
    // The limit covers the TLS handshake too, so a server that hangs in it certainly got no request.
    config.connect_timeout = Some(connect_timeout);
    Client::try_from(config).map_err(|error| chain(&error))
}

async fn exchange(client: &Client, request: http::Request<Vec<u8>>) -> Result<Bytes, RequestError> {
    let response = client.send(request.map(Into::into)).await.map_err(|error| RequestError::from_transport(&error))?;
    let (head, body) = response.into_parts();
    let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map(|body| body.to_bytes());
    if !head.status.is_success() {
        return Err(RequestError::from_response(head.status.as_u16(), &body.unwrap_or_default()));
    }
    body.map_err(|error| match error.is::<LengthLimitError>() {
        true => RequestError::NoResponse(format!("the response is longer than {RESPONSE_BYTES_MAX} bytes")),
        false => RequestError::NoResponse(chain(error.as_ref())),
    })
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    #[tokio::test]
    async fn a_token_is_sent_only_over_tls_with_the_authority_of_the_cluster() {
        let certificate = rcgen::generate_simple_self_signed(["eks".to_owned()]).expect("a certificate");
        let authority = STANDARD.encode(certificate.cert.pem());
        let connects = |url: &str, authority: &str| {
            connect(&Endpoint { url: url.to_owned(), certificate_authority: authority.to_owned() }, CONNECT_TIMEOUT)
                .is_ok()
        };
        assert!(connects("https://eks", &authority));
        assert!(!connects("http://eks", &authority));
        assert!(!connects("https://eks", ""));
    }
}
