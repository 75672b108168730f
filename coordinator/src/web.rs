//! The web page of this coordinator and its JSON API, over HTTPS.
//!
//! A client with a certificate of the mesh, or with a session ([`sign_in`]), sees what a viewer may see. [`read`] asks
//! the leader as `meshctl` does, and shows this node's own state if there is no leader. The API is read-only.
//! [`actions`] has the only requests that change the mesh.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};

use anyhow::Context;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use mesh_core::auth::{AccessRole, Identity};
use mesh_runtime::https::{self, ClientIdentity};
use mesh_runtime::tls::Identities;
use mesh_runtime::tls::browser::{BrowserTls, CertificateFiles};
use mesh_view::page;
use serde::Deserialize;
use tokio::net::TcpListener;

use crate::node::Node;
use crate::sign_in::{self, Principal};

mod actions;
mod api;
mod csrf;
mod pages;
mod read;

use csrf::CsrfGuard;
use read::StatusReader;

/// Longest body of a request. The longest form has a reason of 1,024 bytes.
const BODY_BYTES_MAX: usize = 16 * 1024;

/// The `[web]` table of the configuration file.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WebConfig {
    /// The HTTPS listen address.
    pub listen: SocketAddr,
    /// How browsers reach it: `https://HOST:PORT`. Without it, the host of `advertise` and the port of `listen`.
    pub url: Option<String>,
    /// A certificate that browsers trust; set it together with its key. Without it the coordinator presents its own.
    pub certificate: Option<PathBuf>,
    /// The key of `certificate`.
    pub key: Option<PathBuf>,
    /// `coordinator-can-use-browser-keys` enables approval keys in browsers.
    #[serde(default)]
    pub accepted_risks: Vec<WebRisk>,
}

/// A feature of the page that is off unless the configuration accepts its risk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WebRisk {
    /// The script that uses a browser's approval key comes from the coordinator, so an attacker who controls the
    /// coordinator or its address can have the key sign any text.
    CoordinatorCanUseBrowserKeys,
}

/// Whether the page makes approval keys and signs with them.
#[derive(Clone, Copy)]
struct BrowserKeys(bool);

impl WebConfig {
    fn pair(&self) -> Option<CertificateFiles> {
        Some(CertificateFiles { certificate: self.certificate.clone()?, key: self.key.clone()? })
    }

    fn url(&self, advertise: &str, port: u16) -> String {
        let host = advertise.rsplit_once(':').map_or(advertise, |(host, _)| host);
        self.url.as_ref().map_or_else(|| format!("https://{host}:{port}"), |url| url.trim_end_matches('/').to_owned())
    }
}

/// The listener, bound and not serving yet.
pub struct WebListener {
    listener: TcpListener,
    tls: Arc<BrowserTls>,
    url: String,
    forms: Arc<CsrfGuard>,
    browser_keys: BrowserKeys,
}

/// The files that the table names, or an error that names one that cannot be used.
pub fn load(config: &WebConfig, identities: &Identities) -> anyhow::Result<BrowserTls> {
    BrowserTls::load(identities, config.pair().as_ref()).context("[web]")
}

/// Binds the listener early, so that startup fails if the address is in use.
pub async fn bind(config: &WebConfig, advertise: &str, identities: &Identities) -> anyhow::Result<WebListener> {
    let tls = load(config, identities)?;
    let listener = TcpListener::bind(config.listen).await;
    let listener = listener.with_context(|| format!("binding {} of [web]", config.listen))?;
    let url = config.url(advertise, listener.local_addr()?.port());
    tracing::info!(%url, "the web page listens");
    let browser_keys = BrowserKeys(config.accepted_risks.contains(&WebRisk::CoordinatorCanUseBrowserKeys));
    Ok(WebListener { listener, tls: Arc::new(tls), forms: Arc::new(CsrfGuard::new(url.clone())?), url, browser_keys })
}

/// Serves until the node drains.
pub async fn serve(bound: WebListener, node: Arc<Node>) {
    node.sign_ins.enable(bound.url);
    let reader = Arc::new(StatusReader::new(Arc::clone(&node)));
    let stop = node.draining.clone();
    let routes = routes(Arc::clone(&reader), bound.forms).layer(Extension(bound.browser_keys));
    tokio::select! {
        () = https::serve(bound.listener, bound.tls, routes, stop.clone()) => {}
        () = reader.run_refresh_loop() => {}
    }
    stop.cancelled().await;
}

/// The person who views the page, with the role that they have on it.
#[derive(Clone, Debug)]
struct Viewer(Identity);

fn routes(reader: Arc<StatusReader>, forms: Arc<CsrfGuard>) -> Router {
    let signed_in = Router::new()
        .route("/", get(pages::overview))
        .route("/services/{service}", get(pages::service))
        .route("/runs", get(pages::runs))
        .route("/runs/{run}", get(pages::run))
        .route("/notifications", get(pages::notifications))
        .route("/audit", get(pages::audit))
        .route("/act/{verb}", get(actions::show_form).post(actions::confirm))
        .route("/key", get(actions::key))
        .route("/api/status", get(api::status))
        .route("/api/services/{service}", get(api::service))
        .route("/api/services/{service}/evaluation", get(api::get_evaluation))
        .route("/api/runs", get(api::runs))
        .route("/api/runs/{run}", get(api::run))
        .route("/api/notifications", get(api::notifications))
        .route("/api/audit", get(api::audit))
        .fallback(pages::not_found)
        .layer(middleware::from_fn_with_state(Arc::clone(&reader), authenticate));
    let open = Router::new()
        .route("/enter/{token}", get(pages::sign_in_form))
        .route("/enter", post(pages::redeem_link))
        .route("/leave", post(pages::sign_out));
    open.merge(signed_in)
        .layer(middleware::from_fn(reject_cross_origin))
        .layer(Extension(forms))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(middleware::map_response(add_security_headers))
        .with_state(reader)
}

/// Refuses a form that another site has sent, so that it cannot sign a browser in or out either.
async fn reject_cross_origin(Extension(forms): Extension<Arc<CsrfGuard>>, request: Request, next: Next) -> Response {
    let headers = request.headers();
    if request.method() == Method::POST && headers.contains_key(header::ORIGIN) && !forms.is_own_origin(headers) {
        return (StatusCode::FORBIDDEN, "Nothing was changed: the request came from another site.").into_response();
    }
    next.run(request).await
}

/// Admits people who are signed in and not denied.
async fn authenticate(
    State(reader): State<Arc<StatusReader>>,
    Extension(ClientIdentity(certified)): Extension<ClientIdentity>,
    mut request: Request,
    next: Next,
) -> Response {
    let node = reader.node();
    let signed_in = || node.sign_ins.authenticate(&sign_in::cookies(request.headers(), node.id));
    let certified = certified.map(|person| Principal { role: person.role, person });
    let Some(Principal { person, role }) = certified.or_else(signed_in) else {
        let reason = "You are not signed in, or your session has ended.";
        return pages::refuse(node, request.uri().path(), StatusCode::UNAUTHORIZED, reason);
    };
    if matches!(person.role, AccessRole::Agent | AccessRole::Coordinator) {
        let reason = format!("The certificate is of a program ({person}). This page is for people.");
        return pages::refuse(node, request.uri().path(), StatusCode::FORBIDDEN, &reason);
    }
    if let Some(reason) = node.peers.denials().refusal(&person) {
        return pages::refuse(node, request.uri().path(), StatusCode::FORBIDDEN, &reason);
    }
    request.extensions_mut().insert(Viewer(Identity { role, ..person }));
    next.run(request).await
}

static CONTENT_SECURITY_POLICY: LazyLock<HeaderValue> = LazyLock::new(|| {
    HeaderValue::from_str(&page::content_security_policy()).expect("a policy is ASCII without line breaks")
});

/// Adds the security headers that every response has.
async fn add_security_headers(mut response: Response) -> Response {
    const FIXED: [(HeaderName, HeaderValue); 6] = [
        (header::CACHE_CONTROL, HeaderValue::from_static("no-store")),
        (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
        // With `no-referrer`, a browser sends `Origin: null` with the page's own forms.
        (header::REFERRER_POLICY, HeaderValue::from_static("same-origin")),
        (HeaderName::from_static("cross-origin-opener-policy"), HeaderValue::from_static("same-origin")),
        (header::X_FRAME_OPTIONS, HeaderValue::from_static("DENY")),
        (HeaderName::from_static("cross-origin-resource-policy"), HeaderValue::from_static("same-origin")),
    ];
    let headers = response.headers_mut();
    headers.extend(FIXED);
    headers.insert(header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY.clone());
    response
}

#[cfg(test)]
mod tests {
    use mesh_core::auth::is_allowed;

    use super::*;

    #[test]
    fn a_link_defaults_to_the_advertised_host() {
        let config = |url: Option<&str>| WebConfig {
            listen: "0.0.0.0:0".parse().expect("an address"),
            url: url.map(str::to_owned),
            certificate: None,
            key: None,
            accepted_risks: Vec::new(),
        };
        assert_eq!(config(None).url("c1.example.com:7001", 7443), "https://c1.example.com:7443");
        assert_eq!(config(None).url("[::1]:7001", 7443), "https://[::1]:7443");
        assert_eq!(config(Some("https://mesh.example.com/")).url("c1:7001", 7443), "https://mesh.example.com");
    }

    #[test]
    fn the_page_makes_only_calls_that_a_viewer_may_make() {
        for call in ["GetStatus", "GetRun", "ListRuns", "GetEvaluation", "ExportAudit", "ListKeys"] {
            assert!(is_allowed(AccessRole::Viewer, &format!("/mesh.v1.Operator/{call}")), "{call}");
        }
    }
}
