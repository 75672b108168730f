//! Situations of public reports, on the real programs: what AWS would refuse later, and what others do to the same records.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::time::{Duration, Instant};

use aws_sdk_route53::types::RrType;
use mesh_core::state::run::{RequiredAction, RunState};
use mesh_runtime::identity::Subject;
use mesh_runtime::pki::{inspect, write_pair};
use mesh_suite::external_client::{NEW_ALB, OLD_ALB, set};
use mesh_suite::harness::{LONG_TIMEOUT, describe};
use mesh_suite::{CommandOutput, ExternalClient, Harness};

const RECORD: &str = "api.shop.example.com";
const OLD: &str = "us-east-1";
const NEW: &str = "us-west-2";

/// A command's whole output, without line wrapping.
fn words(output: &CommandOutput) -> String {
    output.stdout.split_whitespace().chain(output.stderr.split_whitespace()).collect::<Vec<_>>().join(" ")
}

/// On a slow machine an advisory check can time out, so the command is repeated.
async fn until_output_contains(harness: &Harness, command: &[&str], expected: &str) -> CommandOutput {
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let output = harness.ctl(command).await;
        if words(&output).contains(expected) {
            return output;
        }
        assert!(Instant::now() < deadline, "{expected:?} has to be there: {output:?}");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Polls `meshctl status` until it reports it, or not any more.
async fn until_status(harness: &Harness, words: &str, is_expected: bool) {
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let status = harness.ctl(&["status", "shop"]).await.stdout;
        // However it is wrapped, and without the notifications of the past.
        let lines = status.lines().filter(|line| !line.trim_start().starts_with("notified:"));
        let text = lines.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ");
        if text.contains(words) == is_expected {
            return;
        }
        assert!(Instant::now() < deadline, "{words:?} has to be there: {is_expected}\n{status}");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

#[tokio::test]
async fn a_standby_s_load_balancer_that_is_gone_stops_the_run_before_the_fence() {
    let harness = Harness::start().await;
    let good = std::fs::read_to_string(harness.deployment.layout.manifest()).expect("the rig's manifest");
    let path = harness.path("gone.yaml");
    std::fs::write(&path, good.replace(NEW_ALB.1, "gone-1.us-west-2.elb.amazonaws.com")).expect("a manifest");
    harness.ctl(&["apply", "-f", &path.display().to_string(), "--yes"]).await.expect(0);
    let dry = harness.ctl(&["failover", "--to", NEW, "--dry-run"]).await.expect(3);
    assert!(dry.stdout.contains("there is no load balancer gone-1"), "a preflight drill finds it: {}", dry.stdout);
    let run = harness.begin_failover().await;
    let blocked = harness.until_settled(&run).await;
    let is_preflight = |step: &str| step.starts_with("route53-check");
    assert!(
        matches!(&blocked.state, RunState::Blocked { need: RequiredAction::Decision { step }, .. } if is_preflight(step.as_str())),
        "{}",
        describe(&blocked)
    );
    assert_eq!(
        harness.applied_mutations().await.get(&("ModifyDBInstance".to_owned(), OLD.to_owned())),
        None,
        "nothing is closed"
    );
}

#[tokio::test]
async fn status_reports_that_somebody_changed_a_moved_name_back_and_the_command_fixes_it() {
    let harness = Harness::start().await;
    let run = harness.begin_failover().await;
    let done = harness.until_settled(&run).await;
    assert_eq!(done.state, RunState::Done, "{}", describe(&done));
    let external = ExternalClient::new(&harness).await;
    let mark = "\"heritage=external-dns,external-dns/owner=use1\"";
    external.upsert(set(&format!("a-{RECORD}"), RrType::Txt).values(60, &[mark]).build()).await;
    external.upsert(set(RECORD, RrType::A).alias(OLD_ALB, true).build()).await;
    let cause = format!(
        "{RECORD} points to {OLD}, but {NEW} is active. A DNS controller (external-dns/owner=use1) owns the record"
    );
    let output = until_output_contains(&harness, &["status", "shop"], &cause).await;
    assert!(words(&output).contains(": meshctl traffic repair shop"), "{output:?}");
    harness.ctl(&["traffic", "repair", "shop", "--yes"]).await.expect(0);
    until_status(&harness, "meshctl traffic repair", false).await;
    assert_eq!(harness.records(RECORD).await[0]["alias"]["zone"], NEW_ALB.0);
}

#[tokio::test]
async fn of_two_zones_with_one_name_the_delegated_one_is_identified_before_there_is_a_token() {
    let mut world: serde_json::Value = serde_json::from_str(mesh_demo::shop::WORLD).expect("the double's world");
    let mut twin = world["hosted_zones"][0].clone();
    twin["id"] = "ZELDER000000000".into();
    world["hosted_zones"].as_array_mut().expect("zones").push(twin);
    let harness = Harness::start_in(&world.to_string()).await;
    let good = std::fs::read_to_string(harness.deployment.layout.manifest()).expect("the rig's manifest");
    let path = harness.path("twin.yaml");
    std::fs::write(&path, good.replace("ZMAIP0000000000", "ZELDER000000000")).expect("a manifest");
    let output = harness.ctl(&["doctor", "-f", &path.display().to_string()]).await.expect(1).stdout;
    let text = output.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(text.contains("is not answered from zone ZELDER000000000, but from another"), "{output}");

    harness.ctl(&["apply", "-f", &path.display().to_string(), "--yes"]).await.expect(0);
    harness.ctl(&["traffic", "init", "shop", "--yes"]).await.expect(0);
    ExternalClient::new(&harness).await.remove_token(&harness, RECORD).await;
    let refusal = "BLOCKED: api.shop.example.com is not answered from zone ZELDER000000000";
    until_output_contains(&harness, &["failover", "--to", NEW, "--dry-run"], refusal).await.expect(3);
}

#[tokio::test]
async fn the_dry_run_and_the_report_name_what_a_failover_leaves_at_the_old_region() {
    let mut world: serde_json::Value = serde_json::from_str(mesh_demo::shop::WORLD).expect("the double's world");
    let mut private = world["hosted_zones"][0].clone();
    (private["id"], private["private"]) = ("ZPRIVATE".into(), true.into());
    world["hosted_zones"].as_array_mut().expect("zones").push(private);
    let svcb = serde_json::json!({ "name": RECORD, "type": "SVCB", "ttl": 60, "values": ["1 . ipv4hint=192.0.2.1"] });
    world["hosted_zones"][0]["records"].as_array_mut().expect("records").push(svcb);
    let harness = Harness::start_in(&world.to_string()).await;
    for command in [&["doctor", "shop"][..], &["failover", "--to", NEW, "--dry-run"]] {
        let output = until_output_contains(&harness, command, "exists in the private zone ZPRIVATE, too").await;
        assert!(words(&output).contains("has an SVCB record"), "{output:?}");
    }
    harness.ctl(&["service", "disable", "shop", "--yes"]).await.expect(0);
    let refused = words(&harness.ctl(&["service", "enable", "shop", "--yes"]).await.expect(3));
    assert!(refused.contains("`accepted-risks: [other-dns-zone]`"), "{refused}");
    let stored = std::fs::read_to_string(harness.deployment.layout.manifest()).expect("the rig's manifest");
    harness.register_service("shop", &format!("{stored}\naccepted-risks: [other-dns-zone]\n")).await;
    let accepted =
        words(&until_output_contains(&harness, &["doctor", "shop"], "exists in the private zone ZPRIVATE, too").await);
    assert!(!accepted.contains("accepted-risks"), "{accepted}");
    let run = harness.begin_failover().await;
    assert_eq!(harness.until_settled(&run).await.state, RunState::Done);
    for format in [&[][..], &["-o", "md"], &["-o", "html"]] {
        let report = words(&harness.ctl(&[&["run", "show", run.as_str()], format].concat()).await.expect(0));
        assert!(report.contains(&format!("route53-check-api: {RECORD} has an SVCB record")), "{report}");
        assert!(report.contains("private zone ZPRIVATE") || report.contains("may be in other zones"), "{report}");
    }
}

#[tokio::test]
async fn a_dry_run_during_one_s_own_run_does_not_take_that_run_for_a_newer_one() {
    let harness = Harness::start().await;
    // The run stays at the change of the name, which has its token already.
    harness.post("settings", &serde_json::json!({ "route53_insync_ms": 3_600_000 })).await;
    let changes = async || {
        let applied = harness.applied_mutations().await;
        applied
            .iter()
            .filter(|((operation, _), _)| operation == "ChangeResourceRecordSets")
            .map(|(_, n)| n)
            .sum::<usize>()
    };
    let (before, deadline) = (changes().await, Instant::now() + LONG_TIMEOUT);
    harness.begin_failover().await;
    while changes().await == before {
        assert!(Instant::now() < deadline, "the name was not changed");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let output =
        until_output_contains(&harness, &["failover", "--to", NEW, "--dry-run"], "Nothing would block this failover")
            .await;
    assert!(!words(&output).contains("newer"), "{output:?}");
}

#[tokio::test]
async fn every_command_reports_that_no_name_moves_for_a_single_service_without_traffic() {
    let harness = Harness::start().await;
    let whole = std::fs::read_to_string(harness.deployment.layout.manifest()).expect("the rig's manifest");
    let mut is_kept = true;
    let kept = whole.lines().filter(|line| {
        if line.starts_with(char::is_alphabetic) {
            is_kept = !["traffic:", "verify:", "checks:"].iter().any(|key| line.starts_with(key));
        }
        is_kept
    });
    let path = harness.path("nameless.yaml").display().to_string();
    std::fs::write(&path, kept.collect::<Vec<_>>().join("\n")).expect("a manifest");

    let doctor =
        words(&until_output_contains(&harness, &["doctor", "-f", &path], "the manifest names no DNS record").await);
    assert!(
        doctor.contains("checks: the manifest has none") && doctor.contains("verify: the manifest has none"),
        "{doctor}"
    );
    harness.ctl(&["apply", "-f", &path, "--yes"]).await.expect(0);
    harness.ctl(&["service", "disable", "shop", "--yes"]).await.expect(0);
    let enabled = words(&harness.ctl(&["service", "enable", "shop", "--yes", "--force"]).await.expect(0));
    assert!(enabled.contains("the manifest names no DNS record") && !enabled.contains("traffic init"), "{enabled}");
    let plan = words(&harness.ctl(&["failover", "--show-plan", "--to", NEW]).await.expect(0));
    assert!(plan.contains(&format!("no DNS name is changed: clients continue to use {OLD}")), "{plan}");
    let run = harness.begin_failover().await;
    assert_eq!(harness.until_settled(&run).await.state, RunState::Done);
    let notifications = harness.get("queues/shop-prod-oncall.fifo").await.to_string();
    assert!(
        notifications.contains(&format!("Its database writes in {NEW} now. No DNS name was changed.")),
        "{notifications}"
    );
}

#[tokio::test]
async fn a_topic_that_is_gone_leaves_a_moved_service_where_it_is() {
    let harness = Harness::start().await;
    let good = std::fs::read_to_string(harness.deployment.layout.manifest()).expect("the rig's manifest");
    let path = harness.path("mute.yaml");
    std::fs::write(
        &path,
        good.replace(&format!("{NEW}:123456789012:shop-prod-alerts"), &format!("{NEW}:123456789012:gone")),
    )
    .expect("a manifest");
    harness.ctl(&["apply", "-f", &path.display().to_string(), "--yes"]).await.expect(0);
    let run = harness.begin_failover().await;
    let done = harness.until_settled(&run).await;
    assert_eq!(done.state, RunState::Done, "{}", describe(&done));
    let report = harness.ctl(&["run", "show", run.as_str()]).await.expect(0).stdout;
    assert!(report.contains("nobody may have been notified"), "{report}");
}

#[tokio::test]
async fn a_name_that_is_an_alias_in_one_region_and_a_cname_in_the_other_moves_both_ways() {
    const NAME: &str = "www.shop.example.com";
    let harness = Harness::start().await;
    ExternalClient::new(&harness).await.upsert(set(NAME, RrType::A).alias(OLD_ALB, true).build()).await;
    let manifest = format!(
        "apiVersion: mesh/v1\nservice: www\nwriter: multi\nregions: {{ {OLD}: primary, {NEW}: standby }}\n\
         objectives: {{ rto: 2m, rpo: 0s }}\ntraffic:\n  - name: www\n    zone-id: ZMAIP0000000000\n    record: {NAME}\n    \
         active:\n      {OLD}: [{{ type: A, alias: {{ zone-id: {}, dns-name: {}, evaluate-target-health: true }} }}]\n      \
         {NEW}: [{{ type: CNAME, ttl: 60s, values: [{}] }}]\n",
        OLD_ALB.0, OLD_ALB.1, NEW_ALB.1
    );
    harness.register_service("www", &manifest).await;
    harness.ctl(&["traffic", "init", "--service", "www", "--yes"]).await.expect(0);
    for (to, kind) in [(NEW, "CNAME"), (OLD, "A")] {
        harness.ctl(&["failover", "www", "--to", to, "--yes"]).await.expect(0);
        let records = harness.records(NAME).await;
        let kinds: Vec<&str> = records.iter().filter_map(|set| set["kind"].as_str()).collect();
        assert_eq!(kinds, [kind], "{to}: {records:?}");
    }
}

#[tokio::test]
async fn a_protected_record_is_found_before_anything_is_fenced() {
    let mut world: serde_json::Value = serde_json::from_str(mesh_demo::shop::WORLD).expect("the double's world");
    world["hosted_zones"][0]["protected"] = serde_json::json!([[RECORD, "A"]]);
    let harness = Harness::start_in(&world.to_string()).await;
    let dry = harness.ctl(&["failover", "--to", NEW, "--dry-run"]).await.expect(3);
    assert!(dry.stdout.contains(&format!("the A records of {RECORD} are protected")), "{}", dry.stdout);
}

#[tokio::test]
async fn the_names_of_a_service_are_found_among_many_zones() {
    let mut world: serde_json::Value = serde_json::from_str(mesh_demo::shop::WORLD).expect("the double's world");
    let zones = world["hosted_zones"].as_array_mut().expect("zones");
    // Each has a record, so each would have to be read; Route 53 lists them by id, the service's last.
    let others = (0..40).map(|n| {
        let zone = format!("a{n}.example");
        let record =
            serde_json::json!({ "name": format!("www.{zone}"), "type": "A", "ttl": 60, "values": ["192.0.2.1"] });
        serde_json::json!({ "id": format!("ZA{n:012}"), "name": zone, "records": [record] })
    });
    zones.extend(others.collect::<Vec<_>>());
    let records = zones[0]["records"].as_array_mut().expect("records");
    let mut wildcard = records[0].clone();
    wildcard["name"] = "*.shop.example.com".into();
    records.push(wildcard);
    let harness = Harness::start_in(&world.to_string()).await;
    let draft = harness.ctl(&["import", "--service", "shop"]).await.expect(0).stdout;
    assert!(draft.contains(&format!("record: {RECORD}")), "{draft}");
    assert!(draft.contains("record: \"*.shop.example.com\"") && !draft.contains("://*"), "{draft}");
}

#[tokio::test]
async fn a_failover_without_route_53_s_control_plane_warns_that_no_client_follows() {
    let mut harness = Harness::start().await;
    harness.region(OLD, "down").await;
    ["agent-use1-a", "agent-use1-b"].iter().for_each(|agent| harness.kill(agent));
    let run = harness.begin_failover().await;
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        // Without `--yes` and a terminal nothing is signed.
        let output = harness.ctl_as("ann", &["run", "approve", run.as_str()]).await;
        let text = output.stderr.split_whitespace().collect::<Vec<_>>().join(" ");
        if text.contains(&format!("{RECORD} cannot be changed now: clients stay at {OLD} until DNS can be changed")) {
            break;
        }
        assert!(Instant::now() < deadline, "{output:?}");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    let applied = harness.applied_mutations().await;
    assert_eq!(applied.get(&("PromoteReadReplica".to_owned(), NEW.to_owned())), None, "nothing is promoted yet");
}

/// Replaces every certificate of the mesh, but for the root's, by one that ended long ago.
fn expire_all_certificates(harness: &Harness, programs: &[(String, &str)]) {
    let dir = &harness.deployment.layout.dir;
    let text = |path: std::path::PathBuf| std::fs::read_to_string(path).expect("it is there");
    let result = |params: &mut rcgen::CertificateParams| {
        params.not_before = rcgen::date_time_ymd(2024, 1, 1);
        params.not_after = rcgen::date_time_ymd(2025, 1, 1);
        params.distinguished_name = rcgen::DistinguishedName::new();
    };
    let uri = |name: String| rcgen::SanType::URI(name.as_str().try_into().expect("ASCII"));
    let root_key = rcgen::KeyPair::from_pem(&text(dir.join("pki/ca.key"))).expect("a key");
    let root = rcgen::Issuer::from_ca_cert_pem(&text(dir.join("pki/ca.pem")), root_key).expect("the root");
    let key = rcgen::KeyPair::generate().expect("a key");
    let mut params = rcgen::CertificateParams::default();
    result(&mut params);
    params.distinguished_name.push(rcgen::DnType::CommonName, "mesh demo issuing");
    params.subject_alt_names = vec![uri("spiffe://demo".to_owned())];
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Constrained(0));
    params.key_usages = vec![rcgen::KeyUsagePurpose::KeyCertSign];
    let chain = params.signed_by(&key, &root).expect("signed").pem();
    write_pair(&dir.join("pki/issuing.pem"), &dir.join("pki/issuing.key"), &chain, &key.serialize_pem())
        .expect("written");
    let issuing = rcgen::Issuer::from_ca_cert_pem(&chain, key).expect("an authority");
    let files = programs.iter().map(|(program, stem)| dir.join(program).join(stem));
    for file in files.chain([dir.join("people/admin")]) {
        let certificate = file.with_extension("pem");
        let Subject { identity, names, .. } = inspect(&text(certificate.clone())).expect("a certificate");
        let mut params = rcgen::CertificateParams::new(names).expect("names");
        result(&mut params);
        params.subject_alt_names.push(uri(identity.to_string()));
        let key = rcgen::KeyPair::generate().expect("a key");
        let leaf = params.signed_by(&key, &issuing).expect("signed").pem();
        let chain = format!("{leaf}{chain}");
        write_pair(&certificate, &file.with_extension("key"), &chain, &key.serialize_pem()).expect("written");
    }
}

/// "If it has already expired" of docs/admin/certificates.md.
#[tokio::test]
async fn a_mesh_whose_certificates_have_all_expired_is_recovered_by_the_documented_commands() {
    let mut harness = Harness::start().await;
    let names: Vec<String> = harness.deployment.mesh.all.iter().map(|process| process.name.clone()).collect();
    let stem = |name: &String| ["coordinator", "agent"].into_iter().find(|stem| name.starts_with(&format!("{stem}-")));
    let programs: Vec<(String, &str)> =
        names.into_iter().filter_map(|name| Some((name.clone(), stem(&name)?))).collect();
    assert_eq!(programs.len(), 9, "{programs:?}");
    programs.iter().for_each(|(program, _)| harness.kill(program));
    expire_all_certificates(&harness, &programs);
    programs.iter().for_each(|(program, _)| harness.restart(program));

    let pki = harness.deployment.layout.dir.join("pki").display().to_string();
    let issue = async |role: &str, region: &str, name: &str, out: &std::path::Path| {
        let out = out.display().to_string();
        let words =
            ["admin", "pki", "issue", "--dir", &pki, "--role", role, "--region", region, "--name", name, "--out", &out];
        harness.ctl(&words).await
    };
    let people = harness.deployment.layout.dir.join("people");
    let status = harness.ctl(&["--timeout", "3", "status"]).await;
    assert!(status.code != 0 && status.stderr.contains("meshctl admin pki issue"), "{status:?}");
    let refused = issue("admin", "eu-central-1", "admin", &people).await;
    assert!(refused.code != 0 && refused.stderr.contains("meshctl admin pki renew --dir"), "{refused:?}");

    // Coordinators renew their own with the new pair; agents have nobody whom they could ask.
    harness.ctl(&["admin", "pki", "renew", "--dir", &pki]).await.expect(0);
    issue("admin", "eu-central-1", "admin", &people).await.expect(0);
    for (program, stem) in programs.iter().filter(|(_, stem)| *stem == "agent") {
        let config_dir = harness.deployment.layout.dir.join(program);
        let old = std::fs::read_to_string(config_dir.join("agent.pem")).expect("its certificate");
        let identity = inspect(&old).expect("a certificate").identity;
        issue("agent", identity.region.as_str(), &identity.name, &config_dir).await.expect(0);
        for kind in ["key", "pem"] {
            let new = config_dir.join(&identity.name).with_extension(kind);
            std::fs::rename(new, config_dir.join(stem).with_extension(kind)).expect("where its configuration names it");
        }
    }
    harness.until_all_connected().await;
    let run = harness.begin_failover().await;
    let run = harness.until_settled(&run).await;
    harness.assert_failover(&run).await;
}
