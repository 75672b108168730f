use std::collections::BTreeSet;
use std::time::Duration;

use mesh_provider_api::probe::{HttpProbe, ProbeRequest};

use super::harness::{
    LONG_TIMEOUT, Reply, SHORT_TIMEOUT, Server, assert_failed, assert_passed, assert_unknown, blackhole, get,
    run_probe, unused_address,
};

async fn probe_result(url: String) -> mesh_provider_api::probe::ProbeResult {
    run_probe(ProbeRequest::Http(get(url)), LONG_TIMEOUT).await
}

#[tokio::test]
async fn status_body_and_latency_must_match() {
    let server = Server::start(|head| match head.starts_with("GET /health?deep=1 ") {
        true => Reply::Text(200, "", "status: UP"),
        false => Reply::Text(503, "", "down"),
    })
    .await;
    let healthy = HttpProbe { body_contains: Some("UP".to_owned()), ..get(server.url("/health?deep=1")) };
    assert_passed(run_probe(ProbeRequest::Http(healthy.clone()), LONG_TIMEOUT).await);
    assert_failed(probe_result(server.url("/")).await, "status 503");
    let other = HttpProbe { body_contains: Some("READY".to_owned()), ..healthy.clone() };
    let reason = assert_failed(run_probe(ProbeRequest::Http(other), LONG_TIMEOUT).await, "does not contain \"READY\"");
    assert!(reason.contains("status: UP"), "{reason}");
    let late = HttpProbe { latency_max: Some(Duration::from_nanos(1)), ..healthy.clone() };
    assert_failed(run_probe(ProbeRequest::Http(late), LONG_TIMEOUT).await, "but only after");
    let expected = HttpProbe { expect_status: 503, ..get(server.url("/")) };
    assert_passed(run_probe(ProbeRequest::Http(expected), LONG_TIMEOUT).await);
    let slow = HttpProbe { latency_max: Some(LONG_TIMEOUT), ..healthy };
    assert_passed(run_probe(ProbeRequest::Http(slow), LONG_TIMEOUT).await);
}

#[tokio::test]
async fn each_failure_has_a_distinct_message() {
    let server = Server::start(|head| match head.split(' ').nth(1) {
        Some("/closed") => Reply::Close,
        Some("/silent") => Reply::Hang,
        Some("/garbage") => Reply::Garbage,
        Some("/cut") => Reply::Truncated,
        Some("/moved") => Reply::Text(302, "location: /\r\n", ""),
        _ => Reply::Text(500, "", ""),
    })
    .await;
    let truncated = HttpProbe { body_contains: Some("whole".to_owned()), ..get(server.url("/cut")) };
    let (hole, _listener, _waiting) = blackhole().await;
    let reasons = [
        assert_failed(probe_result(format!("http://{}/", unused_address().await)).await, "refused the connection"),
        assert_failed(probe_result(server.url("/closed")).await, "closed the connection before it answered"),
        assert_failed(probe_result(server.url("/garbage")).await, "does not speak HTTP"),
        assert_failed(probe_result(server.url("/moved")).await, "redirects are not followed"),
        assert_failed(probe_result(server.url("/")).await, "status 500"),
        assert_failed(run_probe(ProbeRequest::Http(truncated), LONG_TIMEOUT).await, "was interrupted"),
        assert_failed(
            run_probe(ProbeRequest::Http(get(server.url("/silent"))), SHORT_TIMEOUT).await,
            "gave no answer within 300 ms",
        ),
        assert_failed(
            run_probe(ProbeRequest::Http(get(format!("http://{hole}/"))), SHORT_TIMEOUT).await,
            "no connection to",
        ),
    ];
    let address = server.address.to_string();
    let texts: BTreeSet<String> = reasons.iter().map(|reason| reason.replace(&address, "it")).collect();
    assert_eq!(texts.len(), reasons.len(), "{texts:#?}");
}

#[tokio::test]
async fn a_redirect_is_not_followed() {
    let server = Server::start(|_| Reply::Text(301, "location: /elsewhere\r\n", "")).await;
    assert_failed(probe_result(server.url("/")).await, "status 301");
    assert_eq!(server.request_count(), 1);
}

#[tokio::test]
async fn an_endless_body_is_read_up_to_the_limit() {
    let server = Server::start(|_| Reply::Endless).await;
    let probe = HttpProbe { body_contains: Some("never".to_owned()), ..get(server.url("/")) };
    assert_failed(run_probe(ProbeRequest::Http(probe), LONG_TIMEOUT).await, "does not contain");
    assert_passed(probe_result(server.url("/")).await);
}

#[tokio::test]
async fn a_rate_limited_probe_is_unknown() {
    let server = Server::start(|_| Reply::Text(429, "retry-after: 1\r\n", "")).await;
    assert_unknown(probe_result(server.url("/")).await, "rate limited");
    let expected = HttpProbe { expect_status: 429, ..get(server.url("/")) };
    assert_passed(run_probe(ProbeRequest::Http(expected), LONG_TIMEOUT).await);
}

#[tokio::test]
async fn an_invalid_probe_is_unknown() {
    for url in ["not a url", "ftp://127.0.0.1/", "http://"] {
        assert_unknown(probe_result(url.to_owned()).await, "is not a URL");
    }
}

#[tokio::test]
async fn a_port_accepts_refuses_or_times_out() {
    let server = Server::start(|_| Reply::Hang).await;
    let tcp = |address: String| ProbeRequest::Tcp { address };
    assert_passed(run_probe(tcp(server.address.to_string()), LONG_TIMEOUT).await);
    assert_passed(run_probe(tcp(format!("localhost:{}", server.address.port())), LONG_TIMEOUT).await);
    assert_failed(run_probe(tcp(unused_address().await.to_string()), LONG_TIMEOUT).await, "refused the connection");
    let (hole, _listener, _waiting) = blackhole().await;
    assert_failed(run_probe(tcp(hole.to_string()), SHORT_TIMEOUT).await, "no connection to");
    assert_unknown(run_probe(tcp("no port".to_owned()), LONG_TIMEOUT).await, "is not host:port");
}
