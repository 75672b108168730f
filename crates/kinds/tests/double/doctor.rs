//! Diagnostics and discovery of a whole service, as `doctor` and `import` request them.

use std::net::SocketAddr;

use mesh_core::diagnostics::{
    DiagnoseParams, Diagnostic, DiagnosticLevel, DiagnosticRequest, DiagnosticResponse, DiagnosticScope,
};
use mesh_provider_api::Diagnostics;
use mesh_provider_api::config::ProvidersConfig;
use mesh_providers::DiagnosticsRunner;
use serde_json::json;

use super::harness::{Harness, config, region};
use super::names::add_record;
use crate::Providers;

const SHOP: &str = include_str!("../../../../examples/shop.yaml");
const KEY: (&str, &str) = ("AKIAMESHUSW2A", "secret-of-usw2-a");

#[tokio::test]
async fn every_kind_of_a_healthy_service_is_diagnosed() {
    let diagnostics = diagnose(&Harness::start(|_| ()).await, KEY, SHOP).await;
    assert_eq!(blockers(&diagnostics), [""; 0]);
    for kind in ["rds shop", "dynamodb", "eks shop", "kubernetes", "msk shop", "route53 api", "sns shop"] {
        assert!(
            diagnostics
                .iter()
                .any(|diagnostic| diagnostic.level == DiagnosticLevel::Ok && diagnostic.subject.contains(kind)),
            "{kind}: {diagnostics:#?}"
        );
    }
}

#[tokio::test]
async fn a_rule_of_the_preflight_check_is_reported_once_with_its_hint() {
    let diagnostics =
        diagnose(&Harness::start(|_| ()).await, KEY, &SHOP.replace("Z1H1FL5HABSF5", "Z35SXDOTRQ7X7K")).await;
    let hint = "write `zone-id: Z1H1FL5HABSF5` for the alias of us-west-2";
    assert!(matches!(blockers(&diagnostics).as_slice(), [blocker] if blocker.ends_with(hint)), "{diagnostics:#?}");
}

#[tokio::test]
async fn a_token_that_would_block_a_failover_is_a_problem() {
    let harness = Harness::start(|file| add_record(file, "_mesh.api.shop.example.com", "TXT", "\"hello\"")).await;
    let actual = blockers(&diagnose(&harness, KEY, SHOP).await);
    assert!(
        matches!(actual.as_slice(), [blocker] if blocker.contains("is not a single GENERATION.INTENT token")),
        "{actual:#?}"
    );
}

#[tokio::test]
async fn an_unreadable_zone_does_not_hide_the_findings_about_its_records() {
    let harness = Harness::start(|file| add_record(file, "_mesh.api.shop.example.com", "TXT", "\"hello\"")).await;
    harness.fault(json!({
        "service": "route53", "operation": "GetHostedZone", "kind": "error", "code": "AccessDenied", "status": 403, "count": 0
    }));
    let actual = blockers(&diagnose(&harness, KEY, SHOP).await);
    for text in ["route53:GetHostedZone", "is not a single GENERATION.INTENT token"] {
        assert!(actual.iter().any(|blocker| blocker.contains(text)), "{text}: {actual:#?}");
    }
}

#[tokio::test]
async fn every_region_must_reach_the_name_servers_of_a_name_that_follows_health_checks() {
    let harness = Harness::start(|_| ()).await;
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").expect("a port");
    let yaml =
        include_str!("../../../../examples/health-checks.yaml").replace("www.example.com", "api.shop.example.com");
    let query = DiagnosticRequest::Diagnose(Box::new(DiagnoseParams { include_dns: false, ..request(&yaml) }));
    for (server, is_reported) in [(harness.double.addresses.dns, false), (silent.local_addr().expect("bound"), true)] {
        let DiagnosticResponse::Diagnostics(diagnostics) = inspect_with(&harness, KEY, server, &query).await else {
            panic!("no findings")
        };
        assert_eq!(
            blockers(&diagnostics).iter().any(|blocker| blocker.contains(" name servers: ")),
            is_reported,
            "{diagnostics:#?}"
        );
    }
}

#[tokio::test]
async fn only_a_service_that_uses_aws_needs_credentials() {
    let (harness, unknown) = (Harness::start(|_| ()).await, ("AKIANOBODY", "none"));
    let postgres = include_str!("../../../../examples/postgres.yaml");
    let diagnostics = diagnose(&harness, unknown, postgres).await;
    assert_eq!(blockers(&diagnostics), [""; 0]);
    assert!(
        diagnostics.iter().any(|diagnostic| diagnostic.subject.contains("postgresql")),
        "the diagnostics continue: {diagnostics:#?}"
    );
    let actual = blockers(&diagnose(&harness, unknown, SHOP).await);
    assert!(matches!(actual.as_slice(), [blocker] if blocker.contains("agent usw2-a")), "{actual:#?}");
}

#[tokio::test]
async fn every_kind_adds_to_the_inventory() {
    let query = DiagnosticRequest::Discover { include_dns: true, service: "shop".to_owned() };
    let DiagnosticResponse::Inventory(inventory) = inspect(&Harness::start(|_| ()).await, KEY, query).await else {
        panic!("no inventory")
    };
    assert!(inventory.all_gaps().is_empty() && !inventory.account.is_empty(), "{inventory:#?}");
    let lengths = [
        inventory.databases.items().len(),
        inventory.clusters.items().len(),
        inventory.topics.items().len(),
        inventory.zones.items().len(),
    ];
    assert!(!lengths.contains(&0) && !inventory.resources["msk"].items().is_empty(), "{inventory:#?}");
}

async fn inspect(harness: &Harness, key: (&str, &str), query: DiagnosticRequest) -> DiagnosticResponse {
    inspect_with(harness, key, harness.double.addresses.dns, &query).await
}

async fn inspect_with(
    harness: &Harness,
    key: (&str, &str),
    name_server: SocketAddr,
    query: &DiagnosticRequest,
) -> DiagnosticResponse {
    let nameservers = vec![harness.double.addresses.dns];
    let config =
        ProvidersConfig { nameservers, route53_nameservers: vec![name_server], ..config(&harness.double, key) };
    let providers = Providers::new(config.clone()).await.expect("the configuration is right");
    DiagnosticsRunner::new("usw2-a".to_owned(), config, providers).inspect(query).await.expect("an answer")
}

fn request(yaml: &str) -> DiagnoseParams {
    // The double's names for what the example only sketches.
    let yaml = yaml
        .replace("Z0123456789SHOPEXAMPLE", "ZMAIP0000000000")
        .replace("sg-0b1b2c3d4e5f60001", "sg-open-us-west-2")
        .replace(":shop-oncall", ":shop-prod-alerts.fifo");
    let manifest = mesh_manifest::parse(&yaml, "service.yaml").expect("a manifest");
    DiagnoseParams {
        manifest,
        active: region("us-east-1"),
        scope: DiagnosticScope::Region,
        include_dns: true,
        enabled: false,
        probe: false,
    }
}

async fn diagnose(harness: &Harness, key: (&str, &str), yaml: &str) -> Vec<Diagnostic> {
    let DiagnosticResponse::Diagnostics(diagnostics) =
        inspect(harness, key, DiagnosticRequest::Diagnose(Box::new(request(yaml)))).await
    else {
        panic!("no findings")
    };
    diagnostics
}

fn blockers(diagnostics: &[Diagnostic]) -> Vec<String> {
    let blockers = diagnostics.iter().filter(|diagnostic| diagnostic.level.is_blocking());
    blockers.map(|Diagnostic { subject, text, remediation, .. }| format!("{subject}: {text}: {remediation}")).collect()
}
