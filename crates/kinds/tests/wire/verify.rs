//! HTTP verification and probes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use mesh_core::plan::Action;
use mesh_core::plan::job::{Job, ResourceObservation};
use mesh_provider_api::Provider;

use super::dns::DnsStub;
use super::jobs;
use super::stub::{Reply, Stub, providers_at};

fn verify(port: u16, consecutive: u32) -> Job {
    jobs::job(
        "http-verify-api",
        Action::HttpVerify {
            url: format!("http://api.example.com:{port}/actuator/health"),
            expect_status: 200,
            body_contains: Some("us-west-2".to_owned()),
            consecutive,
        },
    )
}

#[tokio::test]
async fn a_name_is_verified_through_the_configured_resolvers_the_required_number_of_times() {
    let stub = Stub::start(|_| Reply::Text(200, r#"{"region":"us-west-2"}"#.to_owned())).await;
    let dns = DnsStub::start("", false).await;
    let providers = providers_at(&stub.endpoint(), vec![dns.address]).await;
    let observed = providers.observe(&verify(stub.address.port(), 3), None).await;
    assert!(matches!(observed, ResourceObservation::Satisfied { .. }), "{observed:?}");
    assert_eq!(stub.requests().len(), 3);
}

#[tokio::test]
async fn one_wrong_answer_in_a_row_is_not_yet_verified() {
    let count = Arc::new(AtomicUsize::new(0));
    let stub = Stub::start(move |_| {
        let region = if count.fetch_add(1, Ordering::Relaxed) == 1 { "us-east-1" } else { "us-west-2" };
        Reply::Text(200, format!(r#"{{"region":"{region}"}}"#))
    })
    .await;
    let dns = DnsStub::start("", false).await;
    let providers = providers_at(&stub.endpoint(), vec![dns.address]).await;
    let ResourceObservation::Pending { note } = providers.observe(&verify(stub.address.port(), 3), None).await else {
        panic!("the second answer came from the old region");
    };
    assert!(note.contains("pass 2 of 3") && note.contains("us-east-1"), "{note}");
}
