use std::sync::{Arc, Mutex};

use mesh_core::manifest::{MissingData, Threshold};
use mesh_provider_api::Probes;
use mesh_provider_api::probe::{ProbeRequest, ProbeResult, PrometheusProbe};

use super::harness::{
    LONG_TIMEOUT, Reply, SHORT_TIMEOUT, Server, assert_failed, assert_passed, assert_unknown, providers, region,
    unused_address,
};

const LOW: &str = r#"{"status":"success","data":{"resultType":"vector","result":[{"metric":{},"value":[1,"0.01"]}]}}"#;
const HIGH: &str = r#"{"status":"success","data":{"resultType":"vector","result":[{"metric":{},"value":[1,"0.5"]}]}}"#;
const EMPTY: &str = r#"{"status":"success","data":{"resultType":"vector","result":[]}}"#;

fn probe(url: String) -> PrometheusProbe {
    PrometheusProbe {
        url,
        query: r#"errors{region="{region}"}"#.to_owned(),
        threshold: Threshold { above: Some("0.05".parse().expect("a number")), below: None },
        missing: MissingData::Unknown,
        ca_file: None,
        token_file: None,
    }
}

async fn probe_result(probe: PrometheusProbe) -> ProbeResult {
    super::harness::run_probe(ProbeRequest::Prometheus(probe), LONG_TIMEOUT).await
}

#[tokio::test]
async fn a_value_is_compared_with_the_threshold() {
    let server = Server::start(|head| match head.split(' ').nth(1) {
        Some("/low/api/v1/query?query=errors%7Bregion%3D%22us-west-2%22%7D") => Reply::Text(200, "", LOW),
        Some(path) if path.starts_with("/high/") => Reply::Text(200, "", HIGH),
        Some(path) if path.starts_with("/empty/") => Reply::Text(200, "", EMPTY),
        _ => Reply::Text(400, "", r#"{"status":"error","error":"parse error"}"#),
    })
    .await;
    assert_passed(probe_result(probe(server.url("/low/"))).await);
    assert_failed(probe_result(probe(server.url("/high"))).await, "0.5 is above 0.05");
    assert_unknown(probe_result(probe(server.url("/empty"))).await, "no value now");
    assert_passed(probe_result(PrometheusProbe { missing: MissingData::Passing, ..probe(server.url("/empty")) }).await);
    assert_unknown(probe_result(probe(server.url("/wrong"))).await, "status 400");
}

#[tokio::test]
async fn an_unresponsive_prometheus_is_unknown() {
    assert_unknown(probe_result(probe(format!("http://{}", unused_address().await))).await, "refused the connection");
    let silent = Server::start(|_| Reply::Hang).await;
    let probe = ProbeRequest::Prometheus(probe(silent.url("")));
    assert_unknown(super::harness::run_probe(probe, SHORT_TIMEOUT).await, "gave no answer within 300 ms");
}

#[tokio::test]
async fn a_token_is_sent_from_the_agents_directory() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("token"), "s3cret\n").expect("written");
    let received = Arc::new(Mutex::new(String::new()));
    let recorder = Arc::clone(&received);
    let server = Server::start(move |head| {
        head.clone_into(&mut recorder.lock().expect("no panic"));
        Reply::Text(200, "", LOW)
    })
    .await;
    let prober = providers(Vec::new(), Some(dir.path())).await;
    let run_probe = async |file: &str| {
        let probe = PrometheusProbe { token_file: Some(file.to_owned()), ..probe(server.url("")) };
        Probes::probe(prober.as_ref(), &ProbeRequest::Prometheus(probe), &region(), LONG_TIMEOUT).await
    };
    assert_passed(run_probe("token").await);
    assert!(received.lock().expect("no panic").contains("authorization: Bearer s3cret\r\n"));
    assert_unknown(run_probe("gone").await, "gone");
    assert_eq!(server.request_count(), 1, "nothing is asked without the token that it needs");
}
