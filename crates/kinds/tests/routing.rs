//! The contract of every routing method, tested against the Route 53 double, BIND, Knot DNS and PowerDNS.
//!
//! `route53-health` and `mesh-dns` send no change and have no token, so only the rules about reading back apply to them here. Their
//! servers are the agents: `tests/suite/tests/all/dns_routing.rs` moves such names.

#![allow(clippy::panic, clippy::indexing_slicing, reason = "what fails here fails a test")]

mod contract;
mod harness;

use mesh_core::kinds::dns::DnsStep;
use mesh_core::model::ids::RegionId;
use mesh_core::plan::job::{CallResult, ResourceObservation};
use mesh_core::plan::{Action, ResourceStep};
use mesh_provider_api::Provider;
use mesh_support::name_server::Kind;

use harness::Harness;

macro_rules! contract_tests {
    ($($server:ident: $start:expr;)*) => {$(
        mod $server {
            use super::*;

            #[tokio::test]
            async fn a_name_is_moved_only_with_its_token() {
                if let Some(stand) = $start.await {
                    contract::a_name_is_moved_only_with_its_token(&stand).await;
                }
            }

            #[tokio::test]
            async fn a_late_change_of_an_older_generation_is_refused_by_the_server() {
                if let Some(stand) = $start.await {
                    contract::a_late_change_of_an_older_generation_is_refused_by_the_server(&stand).await;
                }
            }

            #[tokio::test]
            async fn a_change_whose_reply_was_lost_is_seen_and_not_made_twice() {
                if let Some(stand) = $start.await {
                    contract::a_change_whose_reply_was_lost_is_seen_and_not_made_twice(&stand).await;
                }
            }

            #[tokio::test]
            async fn type_and_ttl_change_with_the_answer() {
                if let Some(stand) = $start.await {
                    contract::type_and_ttl_change_with_the_answer(&stand).await;
                }
            }

            #[tokio::test]
            async fn resolvers_have_followed_only_when_they_answer_the_new_records() {
                if let Some(stand) = $start.await {
                    contract::resolvers_have_followed_only_when_they_answer_the_new_records(&stand).await;
                }
            }
        }
    )*};
}

contract_tests! {
    route53: Harness::route53();
    bind: Harness::rfc2136(Kind::Bind);
    knot: Harness::rfc2136(Kind::Knot);
    powerdns: Harness::rfc2136(Kind::PowerDns);
}

#[tokio::test]
async fn a_wrong_key_is_found_before_anything_is_fenced() {
    for kind in [Kind::Bind, Kind::Knot, Kind::PowerDns] {
        let Some(harness) = Harness::rfc2136(kind).await else { continue };
        harness.set_up().await;
        harness.write_key("hmac-sha256:mesh:YW5vdGhlciBzZWNyZXQ=");
        contract::assert_blocked(&harness.preflight(&[harness::a(5, "192.0.2.2")]).await, "key mesh");
    }
}

#[tokio::test]
async fn a_server_that_does_not_answer_is_not_taken_for_a_refusal() {
    let Some(harness) = Harness::rfc2136(Kind::Bind).await else { return };
    let harness = harness.without_server();
    let observation = harness.preflight(&[harness::a(5, "192.0.2.2")]).await;
    assert!(matches!(observation, ResourceObservation::Unreadable { .. }), "{observation:?}");
    for job in harness.move_jobs(&[harness::a(5, "192.0.2.2")]) {
        let observation = harness.observe(&job).await;
        assert!(matches!(observation, ResourceObservation::Unreadable { .. }), "{}: {observation:?}", job.step);
    }
    let observation = harness.observe_resolvers(&[harness::a(5, "192.0.2.2")]).await;
    assert!(
        matches!(&observation, ResourceObservation::Pending { note } if note.starts_with("no resolver answers")),
        "{observation:?}"
    );
}

#[tokio::test]
async fn no_routing_method_is_done_while_a_name_server_gives_the_old_answer() {
    let Some(harness) = Harness::rfc2136(Kind::Bind).await else { return };
    harness.set_up().await;
    for job in harness.move_jobs(&[harness::a(5, "192.0.2.2")]) {
        let observation = harness.observe(&job).await;
        assert!(
            matches!(observation, ResourceObservation::Ready { .. } | ResourceObservation::Pending { .. }),
            "{}: {observation:?}",
            job.step
        );
    }
}

#[tokio::test]
async fn a_health_check_of_a_private_address_is_used_if_it_is_there_and_never_created() {
    let Some(harness) = Harness::route53().await else { return };
    let check_of = |address: &str| {
        let region = RegionId::new("us-east-1").expect("a region");
        let url = format!("http://{address}:9184/v1/traffic/shop/us-east-1");
        harness::job(
            "6.1",
            Action::Resource(ResourceStep::Dns(DnsStep::Route53HealthCheck { region, url, passes: true })),
        )
    };
    contract::assert_blocked(&harness.observe(&check_of("10.1.0.10")).await, "meshctl generate health-checks");
    // In place of the operator's `aws` commands.
    let created = harness.providers.call(&check_of("127.0.0.1"), "{}").await;
    assert!(matches!(created, CallResult::Accepted { .. }), "{created:?}");
    harness.point_checks_at("10.1.0.10");
    let observation = harness.observe(&check_of("10.1.0.10")).await;
    assert!(
        matches!(&observation, ResourceObservation::Pending { note } if note.contains("10.1.0.10")),
        "its checkers are waited for: {observation:?}"
    );
}
