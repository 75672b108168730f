//! A client for the REST API of one Patroni cluster (Patroni, "Patroni REST API").

use std::net::SocketAddr;
use std::time::Duration;

use futures::future::select_ok;
use mesh_core::kinds::postgres::PostgresInstance;
use mesh_core::plan::job::CallResult;
use mesh_providers::dns::Resolver;
use mesh_providers::probe_error::chain;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Certificate, Client, Method, RequestBuilder};
use serde::de::DeserializeOwned;
use serde_json::Value;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// A cluster's configuration has a few kilobytes.
const BODY_BYTES_MAX: usize = 1024 * 1024;

pub(super) struct PatroniApi {
    client: Client,
    members: Vec<PostgresInstance>,
    scheme: &'static str,
    port: u16,
    /// `USER:PASSWORD`
    auth: Option<String>,
}

struct AgentResolver(Resolver);

impl Resolve for AgentResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let resolver = self.0.clone();
        Box::pin(async move {
            let addresses = resolver.addresses(name.as_str()).await.map_err(String::from)?;
            Ok(Box::new(addresses.into_iter().map(|address| SocketAddr::new(address, 0))) as Addrs)
        })
    }
}

impl PatroniApi {
    pub(super) fn new(
        members: Vec<PostgresInstance>,
        port: u16,
        auth: Option<Vec<u8>>,
        ca_certificates: Option<Vec<u8>>,
        resolver: Resolver,
    ) -> Result<Self, String> {
        let scheme = if ca_certificates.is_some() { "https" } else { "http" };
        let roots =
            Certificate::from_pem_bundle(&ca_certificates.unwrap_or_default()).map_err(|error| chain(&error))?;
        let client = Client::builder()
            .tls_certs_only(roots)
            .dns_resolver(AgentResolver(resolver))
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .retry(reqwest::retry::never())
            .timeout(REQUEST_TIMEOUT)
            .build();
        let auth = auth.map(|auth| String::from_utf8_lossy(auth.trim_ascii()).into_owned());
        Ok(Self { client: client.map_err(|error| chain(&error))?, members, scheme, port, auth })
    }

    /// The member that has the leader lock, as the primary or as the standby leader.
    pub(super) async fn leader(&self) -> Result<PostgresInstance, String> {
        let leader = self.get::<Value>("/leader").await;
        leader.map(|(member, _)| member).map_err(|reason| format!("no member is Patroni's leader ({reason})"))
    }

    /// The first successful response of any member.
    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<(PostgresInstance, T), String> {
        let mut requests = Vec::new();
        for member in &self.members {
            requests.push(Box::pin(async move { Ok((member.clone(), self.get_from(member, path).await?)) }));
        }
        select_ok(requests).await.map(|(first, _)| first)
    }

    pub(super) async fn get_from<T: DeserializeOwned>(
        &self,
        member: &PostgresInstance,
        path: &str,
    ) -> Result<T, String> {
        let response = self.request(Method::GET, member, path).send().await;
        let mut response = response.and_then(reqwest::Response::error_for_status).map_err(|error| chain(&error))?;
        let mut body = Vec::new();
        while body.len() <= BODY_BYTES_MAX
            && let Some(chunk) = response.chunk().await.map_err(|error| chain(&error))?
        {
            body.extend_from_slice(&chunk);
        }
        serde_json::from_slice(&body).map_err(|error| format!("cannot parse Patroni's {path}: {error}"))
    }

    /// Merges `change` into the cluster's configuration. Only this member acts at once; others need up to `loop_wait`.
    pub(super) async fn patch(&self, member: &PostgresInstance, change: &Value) -> Result<(), CallResult> {
        let mut request = self.request(Method::PATCH, member, "/config").json(change);
        if let Some((user, password)) = self.auth.as_deref().and_then(|auth| auth.split_once(':')) {
            request = request.basic_auth(user, Some(password));
        }
        let Err(error) = request.send().await.and_then(reqwest::Response::error_for_status) else { return Ok(()) };
        let reason = chain(&error);
        Err(match error.status().map(|status| status.as_u16()) {
            Some(400..=408) => CallResult::Rejected { reason },
            None if error.is_connect() => CallResult::NotApplied { reason },
            Some(_) | None => CallResult::Unknown { reason },
        })
    }

    fn request(&self, method: Method, PostgresInstance { host, .. }: &PostgresInstance, path: &str) -> RequestBuilder {
        let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
        self.client.request(method, format!("{}://{host}:{}{path}", self.scheme, self.port))
    }
}
