//! The coordinators' web page and JSON API over real HTTPS, as a browser asks them.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::time::{Duration, Instant};

use mesh_suite::Harness;
use mesh_suite::harness::LONG_TIMEOUT;
use reqwest::header::{CONTENT_SECURITY_POLICY, COOKIE, LOCATION, SET_COOKIE};
use reqwest::{Certificate, Client, ClientBuilder, Identity, Response, StatusCode, redirect};
use serde_json::Value;

mod actions;

/// A browser that trusts the mesh's CA, and follows no redirects.
fn browser(harness: &Harness) -> ClientBuilder {
    let profile = meshctl::profile::load(Some(&harness.deployment.layout.profile())).expect("the profile was written");
    let authorities = std::fs::read(&profile.tls.authorities).expect("the authority's certificate");
    let authorities = Certificate::from_pem(&authorities).expect("a certificate");
    Client::builder().tls_certs_only([authorities]).redirect(redirect::Policy::none())
}

/// With the client certificate of these two files.
fn with_certificate(harness: &Harness, certificate: &std::path::Path, key: &std::path::Path) -> Client {
    let mut pem = std::fs::read(certificate).expect("a certificate");
    pem.extend(std::fs::read(key).expect("a key"));
    browser(harness).identity(Identity::from_pem(&pem).expect("a pair")).build().expect("a browser")
}

async fn json(response: Response) -> Value {
    response.json().await.expect("JSON")
}

/// A signed-in browser.
struct BrowserSession {
    client: Client,
    base: String,
    cookie: String,
}

impl BrowserSession {
    async fn get(&self, path: &str) -> Response {
        let request = self.client.get(format!("{}{path}", self.base)).header(COOKIE, &self.cookie);
        request.send().await.unwrap_or_else(|error| panic!("{path}: {error:?}"))
    }

    async fn page(&self, path: &str) -> String {
        let response = self.get(path).await;
        assert_eq!(response.status(), StatusCode::OK, "{path}");
        let policy = response.headers()[CONTENT_SECURITY_POLICY].to_str().expect("text").to_owned();
        assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
        response.text().await.expect("text")
    }

    async fn value(&self, path: &str) -> Value {
        let response = self.get(path).await;
        assert_eq!(response.status(), StatusCode::OK, "{path}");
        assert_eq!(response.headers()["mesh-quorum"], "yes", "{path}");
        json(response).await
    }
}

/// Follows a link of `meshctl ui`, which works once.
async fn sign_in(harness: &Harness) -> BrowserSession {
    let client = browser(harness).build().expect("a browser");
    let link = harness.ctl_as("operator", &["--json", "ui"]).await.expect(0).json()["url"]
        .as_str()
        .expect("a link")
        .to_owned();
    let (base, token) = link.split_once("/enter/").expect("a token");
    let request = client.get(&link).send().await.expect("an answer");
    assert!(request.text().await.expect("text").contains("operator"), "the page names the signed-in user");
    let enter = || client.post(format!("{base}/enter")).form(&[("token", token)]).send();
    let entered = enter().await.expect("an answer");
    assert_eq!(
        (entered.status(), &entered.headers()[LOCATION]),
        (StatusCode::SEE_OTHER, &"/".parse().expect("a header"))
    );
    let cookie = entered.headers()[SET_COOKIE].to_str().expect("text").to_owned();
    for part in ["; Secure", "; HttpOnly", "; SameSite=Lax"] {
        assert!(cookie.contains(part), "{cookie}");
    }
    assert_eq!(enter().await.expect("an answer").status(), StatusCode::UNAUTHORIZED, "the link is used up");
    let cookie = cookie.split(';').next().expect("a cookie").to_owned();
    BrowserSession { client, base: base.to_owned(), cookie }
}

/// Who is not signed in learns how, and nothing else.
async fn assert_sign_in_required(harness: &Harness, base: &str) {
    let stranger = browser(harness).build().expect("a browser");
    let page = stranger.get(format!("{base}/")).send().await.expect("an answer");
    assert_eq!(page.status(), StatusCode::UNAUTHORIZED);
    let text = page.text().await.expect("text");
    assert!(text.contains("meshctl ui") && !text.contains("shop"), "{text}");
    let api =
        stranger.get(format!("{base}/api/status")).header(COOKIE, "__Host-mesh-1=00").send().await.expect("an answer");
    assert_eq!(api.status(), StatusCode::UNAUTHORIZED);
    assert!(json(api).await["error"].is_string());
}

async fn assert_same_as_meshctl(harness: &Harness, session: &BrowserSession) {
    let history = harness.ctl(&["--json", "run", "list"]).await.expect(0).json();
    assert_eq!(session.value("/api/runs").await, history);
    let run = history[0]["run"].as_str().expect("the traffic record was set up by a run").to_owned();
    let reason = harness.ctl(&["--json", "why", &run]).await.expect(0).json();
    assert_eq!(session.value(&format!("/api/runs/{run}")).await, reason);
    assert_eq!(
        session.value("/api/notifications").await,
        harness.ctl(&["--json", "alert", "list"]).await.expect(0).json()
    );
    // These change from one moment to the next: they have the same members.
    for (path, command) in [
        ("/api/status", vec!["status"]),
        ("/api/services/shop", vec!["status", "shop"]),
        ("/api/services/shop/evaluation", vec!["why", "shop"]),
    ] {
        let members = |value: &Value| value.as_object().expect("an object").keys().cloned().collect::<Vec<_>>();
        let output = harness.ctl(&[&["--json"], command.as_slice()].concat()).await.expect(0).json();
        assert_eq!(members(&session.value(path).await), members(&output), "{path}");
    }
    let audit = session.value("/api/audit?limit=5").await;
    assert_eq!(audit.as_array().map(Vec::len), Some(5), "{audit}");
    assert_eq!(session.get("/api/services/nothing").await.status(), StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn a_link_opens_the_page_once_and_without_a_quorum_it_shows_stale_state() {
    let mut harness = Harness::start().await;
    let session = sign_in(&harness).await;
    assert_sign_in_required(&harness, &session.base).await;
    assert_same_as_meshctl(&harness, &session).await;
    for (path, output) in [("/", "Regions"), ("/services/shop", "Signals"), ("/runs", "Runs"), ("/audit", "start-run")]
    {
        let page = session.page(path).await;
        assert!(page.contains(output) && page.contains("operator (viewer)"), "{path}: {page}");
    }
    assert!(session.page("/notifications").await.contains("Notifications"));

    let page = session.page("/").await;
    let answers = (1..=3).find(|node| page.contains(&format!("from coordinator {node} in"))).expect("its name");
    for other in (1..=3).filter(|node| *node != answers) {
        harness.kill(&format!("coordinator-{other}"));
    }
    let deadline = Instant::now() + LONG_TIMEOUT;
    while !session.page("/").await.contains("No quorum") {
        assert!(Instant::now() < deadline, "the loss of quorum is never reported");
    }
    let page = session.page("/").await;
    assert!(page.contains("shop") && page.contains("The signals are from <b>"), "{page}");
    let status = session.get("/api/status").await;
    assert_eq!(
        (&status.headers()["mesh-quorum"], status.headers().contains_key("mesh-seen-at")),
        (&"no".parse().expect("a header"), true)
    );
    let status = json(status).await;
    assert!(status["stale"] == true && status["services"][0]["service"] == "shop", "{status}");
    assert!(session.page("/runs").await.contains("traffic"));
}

#[tokio::test]
async fn a_link_comes_from_a_coordinator_that_serves_the_page_though_others_do_not() {
    let mut harness = Harness::start_empty().await;
    for name in ["coordinator-1", "coordinator-2"] {
        let path = harness.path(name).join("coordinator.toml");
        let config = std::fs::read_to_string(&path).expect("its configuration");
        let (before, table) = config.split_once("[web]\n").expect("it has the table");
        let after = table.find("\n[").and_then(|next| table.get(next..)).unwrap_or_default();
        std::fs::write(&path, format!("{before}{after}")).expect("written");
        harness.kill(name);
        harness.restart(name);
        harness.until_all_connected().await;
    }
    harness.ctl(&["ui"]).await.expect(0);
}

#[tokio::test]
async fn a_session_ends_when_its_person_is_denied() {
    let harness = Harness::start_empty().await;
    let session = sign_in(&harness).await;
    assert_eq!(session.get("/api/status").await.status(), StatusCode::OK);
    harness.ctl(&["admin", "pki", "revoke", "operator", "--reason", "laptop stolen", "--yes"]).await.expect(0);
    let deadline = Instant::now() + LONG_TIMEOUT;
    while session.get("/api/status").await.status() != StatusCode::FORBIDDEN {
        assert!(Instant::now() < deadline, "the session goes on");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn a_client_certificate_of_a_person_opens_the_page_and_one_of_a_program_does_not() {
    let harness = Harness::start_empty().await;
    let link = harness.ctl(&["--json", "ui"]).await.expect(0).json()["url"].as_str().expect("a link").to_owned();
    let status = format!("{}/api/status", link.split_once("/enter/").expect("a token").0);
    let profile =
        meshctl::profile::load(Some(&harness.deployment.layout.profile_of("ann"))).expect("the profile was written");
    let ann = with_certificate(&harness, &profile.tls.certificate, &profile.tls.key);
    assert_eq!(ann.get(&status).send().await.expect("an answer").status(), StatusCode::OK);
    let config_dir = harness.path("agent-usw2-a");
    let agent = with_certificate(&harness, &config_dir.join("agent.pem"), &config_dir.join("agent.key"));
    let refused = agent.get(&status).send().await.expect("an answer");
    assert_eq!(refused.status(), StatusCode::FORBIDDEN);
    assert!(json(refused).await["error"].as_str().expect("a reason").contains("for people"));
}
