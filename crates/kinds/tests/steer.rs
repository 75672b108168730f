//! What every way to change a name keeps to, each against the server itself: the double of Route 53, BIND, Knot DNS and PowerDNS.
//!
//! `route53-health` and `mesh-dns` send no change and have no token, so only the rules about reading back apply to them here. Their
//! servers are the agents: `tests/suite/tests/all/names.rs` moves such names.

#![allow(clippy::panic, clippy::indexing_slicing, reason = "what fails here fails a test")]

mod contract;
mod stand;

use mesh_core::kinds::dns::DnsStep;
use mesh_core::model::ids::RegionId;
use mesh_core::plan::job::{CallResult, Observation};
use mesh_core::plan::{Action, ResourceStep};
use mesh_provider_api::Provider;
use mesh_support::name_server::Kind;

use stand::Stand;

macro_rules! keeps_to_the_contract {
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

keeps_to_the_contract! {
    route53: Stand::route53();
    bind: Stand::updated(Kind::Bind);
    knot: Stand::updated(Kind::Knot);
    powerdns: Stand::updated(Kind::PowerDns);
}

#[tokio::test]
async fn a_wrong_key_is_found_before_anything_is_fenced() {
    for kind in [Kind::Bind, Kind::Knot, Kind::PowerDns] {
        let Some(stand) = Stand::updated(kind).await else { continue };
        stand.set_up().await;
        stand.write_key("hmac-sha256:mesh:YW5vdGhlciBzZWNyZXQ=");
        contract::assert_blocked(&stand.look(&[stand::a(5, "192.0.2.2")]).await, "key mesh");
    }
}

#[tokio::test]
async fn a_server_that_does_not_answer_is_not_taken_for_a_refusal() {
    let Some(stand) = Stand::updated(Kind::Bind).await else { return };
    let stand = stand.without_server();
    let seen = stand.look(&[stand::a(5, "192.0.2.2")]).await;
    assert!(matches!(seen, Observation::Unreadable { .. }), "{seen:?}");
    for job in stand.moves(&[stand::a(5, "192.0.2.2")]) {
        let seen = stand.observe(&job).await;
        assert!(matches!(seen, Observation::Unreadable { .. }), "{}: {seen:?}", job.step);
    }
    let seen = stand.resolved(&[stand::a(5, "192.0.2.2")]).await;
    assert!(matches!(&seen, Observation::Pending { note } if note.starts_with("no resolver answers")), "{seen:?}");
}

#[tokio::test]
async fn no_way_to_steer_is_done_while_a_name_server_gives_the_old_answer() {
    let Some(stand) = Stand::updated(Kind::Bind).await else { return };
    stand.set_up().await;
    for job in stand.moves(&[stand::a(5, "192.0.2.2")]) {
        let seen = stand.observe(&job).await;
        assert!(matches!(seen, Observation::Ready { .. } | Observation::Pending { .. }), "{}: {seen:?}", job.step);
    }
}

#[tokio::test]
async fn a_health_check_of_a_private_address_is_used_if_it_is_there_and_never_created() {
    let Some(stand) = Stand::route53().await else { return };
    let check_of = |address: &str| {
        let about = RegionId::new("us-east-1").expect("a region");
        let url = format!("http://{address}:9184/v1/traffic/maip/us-east-1");
        stand::job("6.1", Action::Resource(ResourceStep::Dns(DnsStep::Route53HealthCheck { about, url, passes: true })))
    };
    contract::assert_blocked(&stand.observe(&check_of("10.1.0.10")).await, "meshctl generate health-checks");
    // In place of the operator's `aws` commands.
    let created = stand.providers.call(&check_of("127.0.0.1"), "{}").await;
    assert!(matches!(created, CallResult::Accepted { .. }), "{created:?}");
    stand.point_checks_at("10.1.0.10");
    let seen = stand.observe(&check_of("10.1.0.10")).await;
    assert!(
        matches!(&seen, Observation::Pending { note } if note.contains("10.1.0.10")),
        "its checkers are waited for: {seen:?}"
    );
}
