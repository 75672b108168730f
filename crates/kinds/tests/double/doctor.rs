//! Surveys of a whole service, as `doctor` and `import` ask for them.

use std::net::SocketAddr;

use mesh_core::diagnostics::{Answer, Depth, Examination, Finding, Level, Question};
use mesh_provider_api::Surveys;
use mesh_provider_api::config::ProvidersConfig;
use mesh_providers::Surveyor;
use serde_json::json;

use super::names::add_record;
use super::rig::{Rig, config, region};
use crate::Providers;

const MAIP: &str = include_str!("../../../../examples/maip.yaml");
const KEY: (&str, &str) = ("AKIAMESHUSW2A", "secret-of-usw2-a");

#[tokio::test]
async fn every_kind_of_a_healthy_service_is_diagnosed() {
    let findings = examine(&Rig::start(|_| ()).await, KEY, MAIP).await;
    assert_eq!(obstacles(&findings), [""; 0]);
    for kind in ["rds maip", "dynamodb", "eks maip", "kubernetes", "msk maip", "route53 api", "sns maip"] {
        assert!(findings.iter().any(|it| it.level == Level::Ok && it.subject.contains(kind)), "{kind}: {findings:#?}");
    }
}

#[tokio::test]
async fn a_rule_of_the_preflight_check_is_reported_once_with_its_hint() {
    let findings = examine(&Rig::start(|_| ()).await, KEY, &MAIP.replace("Z1H1FL5HABSF5", "Z35SXDOTRQ7X7K")).await;
    let hint = "write `zone-id: Z1H1FL5HABSF5` for the alias of us-west-2";
    assert!(matches!(obstacles(&findings).as_slice(), [one] if one.ends_with(hint)), "{findings:#?}");
}

#[tokio::test]
async fn a_token_that_would_hold_a_failover_is_a_problem() {
    let rig = Rig::start(|file| add_record(file, "_mesh.api.maip.example.com", "TXT", "\"hello\"")).await;
    let found = obstacles(&examine(&rig, KEY, MAIP).await);
    assert!(matches!(found.as_slice(), [one] if one.contains("is not one token")), "{found:#?}");
}

#[tokio::test]
async fn an_unreadable_zone_does_not_hide_the_findings_about_its_records() {
    let rig = Rig::start(|file| add_record(file, "_mesh.api.maip.example.com", "TXT", "\"hello\"")).await;
    rig.fault(json!({
        "service": "route53", "operation": "GetHostedZone", "kind": "error", "code": "AccessDenied", "status": 403, "count": 0
    }));
    let found = obstacles(&examine(&rig, KEY, MAIP).await);
    for text in ["route53:GetHostedZone", "is not one token"] {
        assert!(found.iter().any(|one| one.contains(text)), "{text}: {found:#?}");
    }
}

#[tokio::test]
async fn every_region_must_reach_the_name_servers_of_a_name_that_follows_health_checks() {
    let rig = Rig::start(|_| ()).await;
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").expect("a port");
    let yaml =
        include_str!("../../../../examples/health-checks.yaml").replace("www.example.com", "api.maip.example.com");
    let question = Question::Examine(Box::new(Examination { names: false, ..examination(&yaml) }));
    for (server, is_reported) in [(rig.double.addresses.dns, false), (silent.local_addr().expect("bound"), true)] {
        let Answer::Findings(findings) = survey_with(&rig, KEY, server, &question).await else { panic!("no findings") };
        assert_eq!(
            obstacles(&findings).iter().any(|one| one.contains(" name servers: ")),
            is_reported,
            "{findings:#?}"
        );
    }
}

#[tokio::test]
async fn only_a_service_that_uses_aws_needs_credentials() {
    let (rig, unknown) = (Rig::start(|_| ()).await, ("AKIANOBODY", "none"));
    let postgres = include_str!("../../../../examples/postgres.yaml");
    let findings = examine(&rig, unknown, postgres).await;
    assert_eq!(obstacles(&findings), [""; 0]);
    assert!(findings.iter().any(|finding| finding.subject.contains("postgresql")), "the survey goes on: {findings:#?}");
    let found = obstacles(&examine(&rig, unknown, MAIP).await);
    assert!(matches!(found.as_slice(), [one] if one.contains("agent usw2-a")), "{found:#?}");
}

#[tokio::test]
async fn every_kind_adds_to_the_inventory() {
    let question = Question::Discover { names: true, service: "maip".to_owned() };
    let Answer::Inventory(found) = survey(&Rig::start(|_| ()).await, KEY, question).await else {
        panic!("no inventory")
    };
    assert!(found.all_gaps().is_empty() && !found.account.is_empty(), "{found:#?}");
    let lengths = [
        found.databases.seen().len(),
        found.clusters.seen().len(),
        found.topics.seen().len(),
        found.zones.seen().len(),
    ];
    assert!(!lengths.contains(&0) && !found.declared["msk"].seen().is_empty(), "{found:#?}");
}

async fn survey(rig: &Rig, key: (&str, &str), question: Question) -> Answer {
    survey_with(rig, key, rig.double.addresses.dns, &question).await
}

async fn survey_with(rig: &Rig, key: (&str, &str), name_server: SocketAddr, question: &Question) -> Answer {
    let nameservers = vec![rig.double.addresses.dns];
    let config = ProvidersConfig { nameservers, route53_nameservers: vec![name_server], ..config(&rig.double, key) };
    let providers = Providers::new(config.clone()).await.expect("the configuration is right");
    Surveyor::new("usw2-a".to_owned(), config, providers).survey(question).await.expect("an answer")
}

fn examination(yaml: &str) -> Examination {
    // The double's names for what the example only sketches.
    let yaml = yaml
        .replace("Z0123456789MAIPEXAMPLE", "ZMAIP0000000000")
        .replace("sg-0b1b2c3d4e5f60001", "sg-open-us-west-2")
        .replace(":maip-oncall", ":maip-prod-alerts.fifo");
    let manifest = mesh_manifest::parse(&yaml, "service.yaml").expect("a manifest");
    Examination { manifest, active: region("us-east-1"), depth: Depth::Region, names: true, armed: false, probe: false }
}

async fn examine(rig: &Rig, key: (&str, &str), yaml: &str) -> Vec<Finding> {
    let Answer::Findings(findings) = survey(rig, key, Question::Examine(Box::new(examination(yaml)))).await else {
        panic!("no findings")
    };
    findings
}

fn obstacles(findings: &[Finding]) -> Vec<String> {
    let obstacles = findings.iter().filter(|finding| finding.level.stands_in_the_way());
    obstacles.map(|Finding { subject, text, mend, .. }| format!("{subject}: {text}: {mend}")).collect()
}
