//! The HTTP client of all SDK clients. It receives each request after signing, and checks the permission to send it
//! then.

use std::sync::LazyLock;

use aws_smithy_http_client::tls::{self, TlsContext, TrustStore};
use aws_smithy_http_client::{Builder, ConnectorBuilder, proxy};
use aws_smithy_runtime_api::client::connector_metadata::ConnectorMetadata;
use aws_smithy_runtime_api::client::http::{
    HttpClient, HttpConnector, HttpConnectorFuture, HttpConnectorSettings, SharedHttpClient, SharedHttpConnector,
};
use aws_smithy_runtime_api::client::orchestrator::HttpRequest;
use aws_smithy_runtime_api::client::result::ConnectorError;
use aws_smithy_runtime_api::client::runtime_components::RuntimeComponents;
use mesh_provider_api::permit::{self, PermitExpired};
use rustls::RootCertStore;
use tracing::{Instrument, Span};

/// Whether the host has CA certificates. The SDK reads them once, too.
static HAS_CA_CERTIFICATES: LazyLock<bool> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    rustls_native_certs::load_native_certs().certs.into_iter().any(|certificate| roots.add(certificate).is_ok())
});

/// The request was not sent. This is no evidence about AWS.
#[derive(Debug, thiserror::Error)]
#[error("this host has no CA certificates: install ca-certificates or set SSL_CERT_FILE, then restart the agent")]
pub(super) struct NoCaCertificates;

#[derive(Debug)]
struct PermitChecked<T>(T);

/// The SDK's default client, wrapped in the permission check.
pub(super) fn client() -> impl HttpClient + 'static {
    PermitChecked(Builder::new().build_with_connector_fn(|settings, components| {
        let mut connector =
            ConnectorBuilder::default().tls_provider(tls::Provider::Rustls(tls::rustls_provider::CryptoMode::AwsLc));
        // A debug build of the SDK panics if it looks for the host's certificates and finds none.
        let trusted = TrustStore::empty().with_native_roots(*HAS_CA_CERTIFICATES);
        if let Ok(context) = TlsContext::builder().with_trust_store(trusted).build() {
            connector = connector.tls_context(context);
        }
        connector.set_connector_settings(settings.cloned());
        connector.set_sleep_impl(components.and_then(RuntimeComponents::sleep_impl));
        connector.set_proxy_config(Some(proxy::ProxyConfig::from_env()));
        connector.build()
    }))
}

impl HttpClient for PermitChecked<SharedHttpClient> {
    fn http_connector(&self, settings: &HttpConnectorSettings, components: &RuntimeComponents) -> SharedHttpConnector {
        SharedHttpConnector::new(PermitChecked(self.0.http_connector(settings, components)))
    }

    fn connector_metadata(&self) -> Option<ConnectorMetadata> {
        self.0.connector_metadata()
    }
}

/// Each request of a run is a span of its trace. Others, such as those of probes, get no span.
fn traced(connector: &SharedHttpConnector, request: HttpRequest) -> HttpConnectorFuture {
    if Span::current().is_disabled() {
        return connector.call(request);
    }
    let (host, path) = host_and_path(request.uri());
    let span = tracing::info_span!("aws", host, path, operation = operation(&request), status = tracing::field::Empty);
    let response = connector.call(request);
    let recorded = async move {
        let response = response.await;
        if let Ok(response) = &response {
            Span::current().record("status", response.status().as_u16());
        }
        response
    };
    HttpConnectorFuture::new(recorded.instrument(span))
}

/// The path tells the REST calls of one service apart. The query is left out: it can hold a signature.
fn host_and_path(uri: &str) -> (&str, &str) {
    let uri = uri.split_once('?').map_or(uri, |(before, _)| before);
    let uri = uri.split_once("://").map_or(uri, |(_, after)| after);
    uri.find('/').map_or((uri, "/"), |at| uri.split_at(at))
}

/// `DynamoDB_20120810.PutItem`, `PromoteReadReplica`, or the method of a REST call.
fn operation(request: &HttpRequest) -> String {
    if let Some(target) = request.headers().get("x-amz-target") {
        return target.to_owned();
    }
    // Smithy RPC v2, which CloudWatch uses.
    if let Some((_, name)) = host_and_path(request.uri()).1.rsplit_once("/operation/") {
        return name.to_owned();
    }
    let body = request.body().bytes().unwrap_or_default();
    let action = body.split(|byte| *byte == b'&').find_map(|pair| pair.strip_prefix(b"Action="));
    let action = action.and_then(|action| std::str::from_utf8(action).ok());
    action.unwrap_or_else(|| request.method()).to_owned()
}

impl HttpConnector for PermitChecked<SharedHttpConnector> {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        if !*HAS_CA_CERTIFICATES && request.uri().starts_with("https://") {
            return HttpConnectorFuture::ready(Err(ConnectorError::other(NoCaCertificates.into(), None)));
        }
        match permit::is_valid() {
            true => traced(&self.0, request),
            false => HttpConnectorFuture::ready(Err(ConnectorError::other(PermitExpired.into(), None))),
        }
    }
}

#[cfg(test)]
mod tests {
    use aws_smithy_types::body::SdkBody;

    use super::*;

    #[test]
    fn a_request_is_named_by_its_operation() {
        let query = HttpRequest::new(SdkBody::from("Action=PromoteReadReplica&Version=2014-10-31"));
        assert_eq!(operation(&query), "PromoteReadReplica");
        let mut json = HttpRequest::new(SdkBody::from("{}"));
        json.headers_mut().insert("x-amz-target", "DynamoDB_20120810.PutItem");
        assert_eq!(operation(&json), "DynamoDB_20120810.PutItem");
        let cbor = HttpRequest::get("https://host/service/GraniteServiceVersion20100801/operation/ListMetrics");
        assert_eq!(operation(&cbor.expect("a URI")), "ListMetrics");
        assert_eq!(operation(&HttpRequest::new(SdkBody::empty())), "GET");
    }
}
