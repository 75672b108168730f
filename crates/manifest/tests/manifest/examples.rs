//! Every example is a complete, valid manifest, and the schema and the reader agree on it.

use std::time::Duration;

use crate::support::{example, examples, schema_problems, yaml_to_json};
use mesh_core::controller::drill::DrillKind;
use mesh_core::kinds::ResourceSpec;
use mesh_core::kinds::rds::Rds;
use mesh_core::manifest::{Policy, Probe, RecordData, ReprotectPolicy, RoutingPolicy, WriterMode};
use mesh_core::plan::clients::DrainPolicy;
use mesh_manifest::{json_schema, parse};

#[test]
fn every_example_is_accepted() {
    let all = examples();
    assert!(all.len() >= 2, "examples/ holds manifests");
    for (name, text) in all {
        if let Err(diagnostics) = parse(&text, &name) {
            let rendered: Vec<String> = diagnostics.iter().map(ToString::to_string).collect();
            panic!("{name} must be accepted:\n{}", rendered.join("\n"));
        }
    }
}

#[test]
fn the_schema_accepts_every_example() {
    let schema = json_schema();
    for (name, text) in examples() {
        let problems = schema_problems(&schema, &yaml_to_json(&text), "");
        assert!(problems.is_empty(), "{name}: {problems:?}");
    }
}

#[test]
fn a_wildcard_record_is_a_name_like_any_other() {
    let with =
        |record: &str| example("shop.yaml").replace("record: api.shop.example.com", &format!("record: \"{record}\""));
    let manifest = parse(&with("*.shop.example.com"), "shop.yaml").expect("it is accepted");
    assert_eq!(manifest.traffic[0].record, "*.shop.example.com");
    let refused = parse(&with("api.*.example.com"), "shop.yaml").expect_err("Route 53 has no such name");
    assert!(
        refused.iter().any(|diagnostic| diagnostic.to_string().contains("a wildcard begins with `*.`")),
        "{refused:?}"
    );
}

#[test]
fn the_runbook_service_is_read_as_it_is_written() {
    let manifest = parse(&example("shop.yaml"), "shop.yaml").expect("it is accepted");
    assert_eq!(manifest.service.as_str(), "shop");
    assert_eq!(manifest.writer, WriterMode::Single);
    assert_eq!(manifest.primary().expect("one is primary").as_str(), "us-east-1");
    assert_eq!(manifest.objectives.rto, Duration::from_secs(900));
    assert_eq!(manifest.objectives.rpo, Duration::from_secs(30));
    let api = manifest.checks.first().expect("a check");
    assert_eq!((api.failure_threshold, api.success_threshold, api.critical), (3, 2, true));
    assert_eq!((api.interval, api.timeout), (Duration::from_secs(10), Duration::from_secs(2)));
    let Probe::Http { urls, expect_status: 200, body_contains: Some(body), .. } = &api.probe else {
        panic!("an HTTP check: {api:?}")
    };
    assert_eq!((urls.len(), body.as_str()), (2, "UP"));
    assert!(matches!(&manifest.checks[1].probe, Probe::Tcp { addresses } if addresses.len() == 2));
    let (name, &Rds { ref instances, backup_retention_days: days }) =
        manifest.resources_of(Rds::of).next().expect("a database");
    assert_eq!((name, days), ("database", 7));
    let replica = instances.iter().find(|(region, _)| region.as_str() == "us-west-2").expect("a replica").1;
    assert_eq!(replica.instance, "shop-prod-postgres-replica");
    let kinds: Vec<&ResourceSpec> = manifest.resource_specs().skip(1).map(|(_, spec)| spec).collect();
    assert!(matches!(kinds[0], ResourceSpec::DynamodbGlobalTable(table) if table.regions.len() == 2));
    assert!(matches!(kinds[1], ResourceSpec::Eks(eks)
        if eks.clusters.values().all(|c| c.group().is_some_and(|(_, n)| (n.min, n.max, n.desired, c.replicas) == (4, 20, 8, 4)))));
    assert!(matches!(kinds[2], ResourceSpec::Msk(msk) if msk.clusters.len() == 2));
    for sets in manifest.traffic[0].active.values() {
        assert!(matches!(&sets[0].data, RecordData::Alias { evaluate_target_health: true, .. }));
        assert_eq!(sets[0].routing, RoutingPolicy::Simple);
    }
    assert_eq!(manifest.verify[0].body_contains.as_deref(), Some(r#""region":"{region}""#));
    assert_eq!(manifest.notifications[0].topics().map(std::collections::BTreeMap::len), Some(2));
    assert_eq!(manifest.policy.catch_up_timeout, Duration::from_secs(600));
}

#[test]
fn standbys_have_a_rank_and_the_writer_a_name() {
    let manifest = parse(&example("three-regions.yaml"), "three-regions.yaml").expect("it is accepted");
    let region = |name: &str| mesh_core::model::ids::RegionId::new(name).expect("a region");
    let (uae, europe, bahrain) = (region("me-central-1"), region("eu-central-1"), region("me-south-1"));
    assert!(manifest.rank(&europe) < manifest.rank(&bahrain) && manifest.rank(&bahrain) < manifest.rank(&uae));
    assert!(manifest.share_fate(&uae, &bahrain) && !manifest.share_fate(&uae, &europe));
    let writer = &manifest.traffic[0];
    assert!(writer.tracks_writer && !manifest.traffic[1].tracks_writer);
    assert!(matches!(&writer.active[&europe][0].data, RecordData::Values { ttl_seconds: 5, values }
        if values[0].starts_with("shop-postgres-eu.")));
    let (_, Rds { instances, .. }) = manifest.resources_of(Rds::of).next().expect("a database");
    assert_eq!(instances[&europe].placement.subnet_group.as_deref(), Some("shop-private"));
    let text = example("three-regions.yaml").replace("shares-fate-with: [me-central-1]", "shares-fate-with: [mars]");
    let refused = parse(&text, "").expect_err("no such region");
    assert!(
        refused.iter().any(|diagnostic| diagnostic.to_string().contains("mars is not another region")),
        "{refused:?}"
    );
}

#[test]
fn omitted_keys_have_the_defaults_of_the_core() {
    let manifest = parse(&example("minimal.yaml"), "minimal.yaml").expect("it is accepted");
    assert_eq!(manifest.policy, Policy::default());
    assert_eq!(manifest.objectives.rpo, Duration::ZERO);
    let weights: Vec<RoutingPolicy> = manifest.traffic[0].active.values().flatten().map(|set| set.routing).collect();
    assert_eq!(weights, [0, 100, 100, 0].map(RoutingPolicy::Weighted));
    let with_policy = example("minimal.yaml") + "policy: {}\n";
    assert_eq!(parse(&with_policy, "").expect("an empty policy").policy, Policy::default());
}

#[test]
fn off_may_be_a_string_or_a_yaml_1_1_boolean() {
    for off in ["off", "\"off\"", "'off'", "false", "False"] {
        let text = example("minimal.yaml") + &format!("policy: {{ automatic: {off} }}\n");
        assert!(parse(&text, "").is_ok(), "{off} means off");
    }
}

#[test]
fn every_routing_and_record_type_can_be_written() {
    let text = example("minimal.yaml").split("traffic:").next().expect("a head").to_owned()
        + r#"
traffic:
  - name: www
    zone-id: Z1
    record: www.example.com
    active:
      eu-west-1:
        - {type: A, ttl: 30s, values: [192.0.2.1, 192.0.2.2], set-identifier: a, failover: primary, health-check-id: hc-1}
        - {type: A, ttl: 1m30s, values: [192.0.2.3], set-identifier: b, failover: secondary}
        - {type: AAAA, ttl: 30s, values: ["2001:db8::1"]}
      eu-central-1:
        - {type: A, ttl: 30s, values: [192.0.2.1]}
"#;
    let manifest = parse(&text, "").expect("it is accepted");
    let sets: Vec<_> = manifest.traffic[0].active.values().flatten().collect();
    let routing: Vec<RoutingPolicy> = sets.iter().map(|set| set.routing).collect();
    assert_eq!(
        routing,
        [
            RoutingPolicy::Simple,
            RoutingPolicy::FailoverPrimary,
            RoutingPolicy::FailoverSecondary,
            RoutingPolicy::Simple
        ]
    );
    assert_eq!(sets[1].health_check_id.as_deref(), Some("hc-1"));
    assert!(matches!(sets[2].data, RecordData::Values { ttl_seconds: 90, .. }));
}

#[test]
fn every_key_of_the_policy_and_the_objectives_reaches_the_manifest() {
    let text = example("minimal.yaml").replace("rto: 2m, rpo: 0s", "rto: 11s, rpo: 12s, max-time-without-standby: 4h")
        + "policy: {fence-timeout: 1s, catch-up-timeout: 2s, promote-timeout: 3s, traffic-timeout: 4s, \
           verify-timeout: 5s, notification-timeout: 6s, drain-threshold: 98%, drain-timeout: 7m, reprotect: automatic, ttl-before-move: 20s}\n";
    let manifest = parse(&text, "").expect("it is accepted");
    let policy = manifest.policy;
    let actual = [
        policy.fence_timeout,
        policy.catch_up_timeout,
        policy.promote_timeout,
        policy.traffic_timeout,
        policy.verify_timeout,
        policy.notification_timeout,
    ];
    assert_eq!(actual.map(|timeout| timeout.as_secs()), [1, 2, 3, 4, 5, 6]);
    assert_eq!((manifest.objectives.rto.as_secs(), manifest.objectives.rpo.as_secs()), (11, 12));
    assert_eq!((policy.reprotect, policy.ttl_before_move), (ReprotectPolicy::Automatic, Some(Duration::from_secs(20))));
    assert_eq!(manifest.clients.drain, Some(DrainPolicy { percent: 98, timeout: Duration::from_secs(420) }));
    assert_eq!(manifest.objectives.max_time_without_standby, Some(Duration::from_secs(4 * 3600)));
}

#[test]
fn a_preset_fills_omitted_keys_and_needs_an_automatic_failover() {
    let check = |name: &str, more: &str| format!("{{name: {name}, tcp: {{addresses: {{eu-west-1: \"a:1\"}}}}{more}}}");
    let checks = format!("checks: [{}, {}]\n", check("a", ", interval: 7s"), check("b", ""));
    let with = |more: &str| parse(&(example("minimal.yaml") + "preset: fastest\n" + &checks + more), "");
    let manifest = with("policy: {automatic: full}\n").expect("it is accepted");
    let times: Vec<Duration> = manifest.checks.iter().flat_map(|check| [check.interval, check.timeout]).collect();
    assert_eq!(times, [7_000, 500, 500, 500].map(Duration::from_millis));
    assert_eq!(manifest.policy.sustained, Duration::from_secs(2));
    let own = with("policy: {automatic: full, sustained: 5s}\n").expect("it is accepted");
    assert_eq!(own.policy.sustained, Duration::from_secs(5));
    let refused = with("policy: {loss: accept}\n").expect_err("nothing would ever move");
    assert_eq!(refused.iter().map(|diagnostic| diagnostic.path.as_str()).collect::<Vec<_>>(), ["preset"]);
}

#[test]
fn drills_need_a_time_between_them_and_may_have_a_window() {
    let with = |drills: &str| parse(&(example("minimal.yaml") + "drills: " + drills + "\n"), "");
    let all = with("{every: 30d, window: sun 03:00-05:00, kind: switchover, required-within: 90d}").expect("accepted");
    let drills = all.drills.expect("they are there");
    assert_eq!((drills.kind, drills.every), (DrillKind::Switchover, Duration::from_secs(30 * 86_400)));
    assert_eq!(drills.window.map(|window| window.to_string()).as_deref(), Some("sun 03:00-05:00"));
    assert_eq!(drills.required_within, Some(Duration::from_secs(90 * 86_400)));
    let least = with("{every: 7d}").expect("accepted").drills.expect("they are there");
    assert_eq!((least.kind, least.window), (DrillKind::Preflight, None));
    let duration = with("{every: 7d, duration: 10m}").expect("accepted").drills.and_then(|drills| drills.duration);
    assert_eq!(duration, Some(Duration::from_secs(600)));
    for bad in [
        "{window: sun 03:00-05:00}",
        "{every: 1h}",
        "{every: 30d, required-within: 7d}",
        "{every: 30d, window: sunday}",
    ] {
        assert!(with(bad).is_err(), "{bad}");
    }
}
