use mesh_core::diagnostics::{Cluster, Database, Finding, NodeGroup, Sight, Thing, Zone, ZoneName};
use mesh_core::kinds::ResourceSpec;
use mesh_core::kinds::dynamodb::DynamodbGlobalTable;
use mesh_core::kinds::ecs::{Ecs, EcsService};
use mesh_core::kinds::eks::EksCluster;
use mesh_core::kinds::msk::Msk;
use mesh_core::manifest::{RecordData, RecordKind, RecordSet, Routing};

use super::*;

const EAST: &str = "us-east-1";
const WEST: &str = "us-west-2";

fn region(name: &str) -> RegionId {
    RegionId::new(name).expect("a region")
}

fn alias(zone_id: &str, dns_name: &str) -> RecordSet {
    RecordSet {
        kind: RecordKind::A,
        set_identifier: None,
        routing: Routing::Simple,
        health_check_id: None,
        data: RecordData::Alias {
            zone_id: zone_id.to_owned(),
            dns_name: dns_name.to_owned(),
            evaluate_target_health: true,
        },
    }
}

fn name(record: &str, sets: Vec<RecordSet>) -> ZoneName {
    ZoneName { record: record.to_owned(), sets, foreign: Vec::new() }
}

fn database(instance: &str, region: &str, source: Option<&str>) -> Database {
    Database {
        instance: instance.to_owned(),
        arn: format!("arn:aws:rds:{region}:123456789012:db:{instance}"),
        engine: "postgres".to_owned(),
        db_cluster: None,
        tags: BTreeMap::new(),
        status: "available".to_owned(),
        source: source.map(str::to_owned),
        security_groups: vec![format!("sg-open-{region}")],
        endpoint: Some(format!("{instance}.{region}.rds.amazonaws.com:5432")),
        backup_retention_days: if source.is_none() { 7 } else { 0 },
    }
}

fn cluster(name: &str, group: &str, desired: u32, replicas: u32) -> Cluster {
    let group = NodeGroup { name: group.to_owned(), status: "ACTIVE".to_owned(), min: 1, max: 20, desired };
    let deployments = BTreeMap::from([("api".to_owned(), replicas), ("worker".to_owned(), replicas * 2)]);
    Cluster {
        name: name.to_owned(),
        status: "ACTIVE".to_owned(),
        node_groups: Sight::whole(vec![group]),
        namespaces: Sight::whole(BTreeMap::from([("maip-services".to_owned(), deployments)])),
    }
}

/// A table, and a service and a Kafka cluster whose names begin with `prefix`.
fn things(at: &str, prefix: &str, tasks: u32) -> BTreeMap<String, Sight<Vec<Thing>>> {
    let table = "maip-prod-merchant-analytics".to_owned();
    let regions = [EAST, WEST, "eu-west-1"].map(region).into();
    let service = EcsService { cluster: prefix.to_owned(), service: "maip-reports".to_owned(), tasks };
    let kafka = format!("{prefix}-kafka");
    let found = [
        (table.clone(), ResourceSpec::DynamodbGlobalTable(DynamodbGlobalTable { table, regions })),
        (format!("{prefix}/maip-reports"), ResourceSpec::Ecs(Ecs { services: [(region(at), service)].into() })),
        (kafka.clone(), ResourceSpec::Msk(Msk { clusters: [(region(at), kafka)].into() })),
    ];
    found.map(|(name, of)| (of.key().to_owned(), Sight::whole(vec![Thing { name, keys: of.write() }]))).into()
}

/// The world of the runbook.
fn maip() -> BTreeMap<RegionId, Inventory> {
    let topics = |region: &str| Sight::whole(vec![format!("arn:aws:sns:{region}:123456789012:maip-prod-alerts.fifo")]);
    let east = Inventory {
        account: "123456789012".to_owned(),
        databases: Sight::whole(vec![database("maip-prod-postgres", EAST, None)]),
        clusters: Sight::whole(vec![cluster("maip-prod-eks-cluster", "maip-prod-nodegroup", 8, 4)]),
        topics: topics(EAST),
        zones: Sight::whole(vec![Zone {
            id: "ZMAIP0000000000".to_owned(),
            name: "maip.example.com".to_owned(),
            private: false,
            names: Sight::whole(vec![name(
                "api.maip.example.com",
                vec![alias("Z35SXDOTRQ7X7K", "maip-prod-alb.us-east-1.elb.amazonaws.com.")],
            )]),
        }]),
        declared: things(EAST, "maip-prod", 3),
        gaps: Vec::new(),
    };
    let source = "arn:aws:rds:us-east-1:123456789012:db:maip-prod-postgres";
    let west = Inventory {
        account: "123456789012".to_owned(),
        databases: Sight::whole(vec![database("maip-prod-postgres-replica", WEST, Some(source))]),
        clusters: Sight::whole(vec![cluster("maip-prod-dr-eks-cluster", "maip-prod-dr-nodegroup", 1, 1)]),
        topics: topics(WEST),
        zones: Sight::partial(Vec::new(), Finding::ok("route53", "one agent reads it")),
        declared: things(WEST, "maip-prod-dr", 1),
        gaps: Vec::new(),
    };
    BTreeMap::from([(region(EAST), east), (region(WEST), west), (region("eu-central-1"), nothing())])
}

/// A region that was looked at and holds nothing.
fn nothing() -> Inventory {
    Inventory {
        account: "123456789012".to_owned(),
        databases: Sight::whole(Vec::new()),
        clusters: Sight::whole(Vec::new()),
        topics: Sight::whole(Vec::new()),
        zones: Sight::partial(Vec::new(), Finding::ok("route53", "one agent reads it")),
        declared: BTreeMap::new(),
        gaps: Vec::new(),
    }
}

fn drafted(inventories: &BTreeMap<RegionId, Inventory>, service: &str) -> Draft {
    let service = ServiceId::new(service).expect("a service");
    let place = place(&service, inventories).expect("a place");
    draft(&Seen { service: &service, named: &BTreeSet::new(), inventories, place: &place })
}

/// Line numbers of what is left open, as the draft shows them and as `validate` does.
fn open(yaml: &str) -> (Vec<usize>, Vec<usize>) {
    let blanks = |line: &str| !line.trim_start().starts_with('#') && line.contains("\"<");
    let shown = yaml.lines().zip(1..).filter(|(line, _)| blanks(line)).map(|(_, number)| number).collect();
    let mut found: Vec<usize> = match mesh_manifest::parse(yaml, "draft.yaml") {
        Ok(_) => Vec::new(),
        Err(diagnostics) => diagnostics.iter().map(|diagnostic| diagnostic.line).collect(),
    };
    found.dedup();
    (shown, found)
}

fn filled(yaml: &str) -> String {
    yaml.replace("\"<closed security group in us-east-1>\"", "sg-closed-us-east-1")
        .replace("\"<closed security group in us-west-2>\"", "sg-closed-us-west-2")
        .replace("\"<DNS name of the load balancer in us-west-2>\"", "maip-prod-dr-alb.us-west-2.elb.amazonaws.com")
}

#[test]
fn validate_points_at_exactly_the_blanks_and_at_nothing_once_they_are_filled() {
    let draft = drafted(&maip(), "maip");
    let (blanks, diagnosed) = open(&draft.yaml);
    assert_eq!(blanks, diagnosed, "{}", draft.yaml);
    assert_eq!(draft.blanks, 3, "{}", draft.yaml);
    let yaml = filled(&draft.yaml);
    let manifest = mesh_manifest::parse(&yaml, "draft.yaml").unwrap_or_else(|found| {
        panic!("{}\n{yaml}", found.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))
    });
    assert_eq!(manifest.resources.len(), 5, "{yaml}");
    assert_eq!(manifest.traffic[0].record, "api.maip.example.com");
    assert_eq!(manifest.notices.len(), 1);
}

fn clusters(manifest: &mesh_core::manifest::Manifest) -> &BTreeMap<mesh_core::model::ids::RegionId, EksCluster> {
    let Some((_, ResourceSpec::Eks(eks))) = manifest.declared().find(|(_, declared)| declared.key() == "eks") else {
        panic!("no clusters")
    };
    &eks.clusters
}

#[test]
fn the_standby_is_to_become_what_the_primary_is() {
    let yaml = filled(&drafted(&maip(), "maip").yaml);
    let manifest = mesh_manifest::parse(&yaml, "draft.yaml").expect("a manifest");
    let standby = clusters(&manifest).get(&region(WEST)).expect("a standby");
    assert_eq!(
        (standby.nodes.as_ref().map(|nodes| nodes.desired), standby.namespace.as_str()),
        (Some(8), "maip-services")
    );
    assert_eq!(standby.deployments, BTreeMap::from([("api".to_owned(), 4), ("worker".to_owned(), 8)]));
}

#[test]
fn a_deployment_that_another_stands_in_for_is_not_started() {
    let mut world = maip();
    for inventory in world.values_mut() {
        for cluster in inventory.clusters.seen_mut() {
            let deployments = BTreeMap::from([("api".to_owned(), 4), ("api-template".to_owned(), 0)]);
            cluster.namespaces = Sight::whole(BTreeMap::from([("maip-services".to_owned(), deployments)]));
        }
    }
    let yaml = drafted(&world, "maip").yaml;
    assert!(yaml.contains("deployments: { api: 4, api-template: 0 }"), "{yaml}");
}

#[test]
fn every_blank_has_a_comment_above_it_that_says_what_to_fill() {
    let yaml = drafted(&maip(), "maip").yaml;
    let lines: Vec<&str> = yaml.lines().collect();
    for (at, line) in lines.iter().enumerate().filter(|(_, line)| line.contains("\"<")) {
        let before = &lines[at.saturating_sub(6)..at];
        assert!(before.iter().any(|line| line.trim_start().starts_with('#')), "{line}");
    }
}

#[test]
fn a_cluster_that_could_not_be_asked_leaves_its_namespace_open() {
    let mut world = maip();
    for inventory in world.values_mut() {
        let gap = || Finding::unknown("eks", "no answer", "ask again");
        let clusters = inventory.clusters.seen_mut().iter_mut();
        clusters.for_each(|cluster| cluster.namespaces = Sight::partial(BTreeMap::new(), gap()));
    }
    let draft = drafted(&world, "maip");
    let (blanks, diagnosed) = open(&draft.yaml);
    assert_eq!(blanks, diagnosed, "{}", draft.yaml);
    assert!(draft.yaml.contains("<namespace of the deployments>"));
}

#[test]
fn topics_that_are_not_clear_are_listed_and_left_open() {
    let mut world = maip();
    for (region, inventory) in &mut world {
        inventory.topics.seen_mut().push(format!("arn:aws:sns:{region}:123456789012:maip-prod-audit"));
    }
    let draft = drafted(&world, "maip");
    let words: Vec<&str> = draft.yaml.split_whitespace().filter(|word| *word != "#").collect();
    assert!(words.join(" ").contains("Found: maip-prod-alerts.fifo, maip-prod-audit"), "{}", draft.yaml);
    assert_eq!(open(&draft.yaml).0, open(&draft.yaml).1);
}

#[test]
fn a_service_without_a_database_writes_everywhere() {
    let mut world = maip();
    world.values_mut().for_each(|inventory| inventory.databases.seen_mut().clear());
    let draft = drafted(&world, "maip");
    let manifest = mesh_manifest::parse(&filled(&draft.yaml), "draft.yaml").expect("a manifest");
    assert_eq!(manifest.writer, mesh_core::manifest::WriterMode::Multi);
}

#[test]
fn weighted_sets_of_both_regions_change_their_weights() {
    let mut world = maip();
    let set = |identifier: &str, weight, zone, target| RecordSet {
        set_identifier: Some(identifier.to_owned()),
        routing: Routing::Weighted(weight),
        ..alias(zone, target)
    };
    let sets = vec![
        set("east", 100, "Z35SXDOTRQ7X7K", "maip-prod-alb.us-east-1.elb.amazonaws.com"),
        set("west", 0, "Z1H1FL5HABSF5", "maip-prod-dr-alb.us-west-2.elb.amazonaws.com"),
    ];
    world.get_mut(&region(EAST)).expect("it is there").zones.seen_mut()[0].names.seen_mut()[0].sets = sets;
    let draft = drafted(&world, "maip");
    assert_eq!(draft.blanks, 2, "{}", draft.yaml);
    let manifest = mesh_manifest::parse(&filled(&draft.yaml), "draft.yaml").expect("a manifest");
    let west = &manifest.traffic[0].active[&region(WEST)];
    assert_eq!(west.iter().map(|set| set.routing).collect::<Vec<_>>(), [Routing::Weighted(0), Routing::Weighted(100)]);
}

#[test]
fn a_name_that_points_at_the_standby_gives_its_target() {
    let mut world = maip();
    let other =
        name("dr.maip.example.com", vec![alias("Z1H1FL5HABSF5", "maip-prod-dr-alb.us-west-2.elb.amazonaws.com")]);
    world.get_mut(&region(EAST)).expect("it is there").zones.seen_mut()[0].names.seen_mut().push(other);
    let draft = drafted(&world, "maip");
    assert_eq!(draft.blanks, 2, "{}", draft.yaml);
    assert!(draft.yaml.contains("Taken from dr.maip.example.com"));
}

#[test]
fn two_pairs_of_regions_are_a_person_s_choice() {
    let mut world = maip();
    let source = "arn:aws:rds:us-west-2:123456789012:db:maip-prod-postgres-replica";
    let third = database("maip-postgres-euc1", "eu-central-1", Some(source));
    world.get_mut(&region("eu-central-1")).expect("it is there").databases.seen_mut().push(third);
    let service = ServiceId::new("maip").expect("a service");
    assert!(matches!(place(&service, &world), Err(PlaceError::Several(_))));
    assert_eq!(place(&service, &BTreeMap::new()), Err(PlaceError::Nothing));
}

#[test]
fn what_was_not_seen_is_said_in_the_draft() {
    let mut world = maip();
    let gap = Finding::unknown("us-west-2 msk", "no answer", "ask again");
    world.get_mut(&region(WEST)).expect("it is there").gaps.push(gap);
    assert!(drafted(&world, "maip").yaml.contains("# - us-west-2 msk: no answer (ask again)"));
}

/// All of a draft's words, however its comments are wrapped.
fn words(yaml: &str) -> String {
    yaml.split_whitespace().filter(|word| *word != "#").collect::<Vec<_>>().join(" ")
}

fn databases<'a>(world: &'a mut BTreeMap<RegionId, Inventory>, at: &str) -> &'a mut Sight<Vec<Database>> {
    &mut world.get_mut(&region(at)).expect("it is there").databases
}

#[test]
fn databases_that_could_not_be_read_leave_the_writer_open() {
    for at in [EAST, WEST] {
        let mut world = maip();
        let denied = Finding::problem(format!("{at} rds"), "rds:DescribeDBInstances: AccessDenied", "allow it");
        *databases(&mut world, at) = Sight::partial(Vec::new(), denied);
        let draft = drafted(&world, "maip");
        assert!(draft.yaml.contains("writer: \"<single or multi>\""), "{}", draft.yaml);
        assert!(words(&draft.yaml).contains("not every database could be read"), "{}", draft.yaml);
        assert_eq!(open(&draft.yaml).0, open(&draft.yaml).1);
    }
}

#[test]
fn a_database_that_the_mesh_cannot_promote_leaves_the_writer_open_and_is_named() {
    let mut world = maip();
    for at in [EAST, WEST] {
        for database in databases(&mut world, at).seen_mut() {
            database.engine = "aurora-postgresql".to_owned();
            database.source = None;
        }
    }
    let aurora = drafted(&world, "maip").yaml;
    assert!(aurora.contains("writer: \"<single or multi>\"") && aurora.contains("aurora-postgresql"), "{aurora}");
    let mut world = maip();
    databases(&mut world, WEST).seen_mut().clear();
    let alone = drafted(&world, "maip").yaml;
    assert!(alone.contains("writer: \"<single or multi>\""), "{alone}");
    assert!(words(&alone).contains("maip-prod-postgres has no replica in us-west-2"), "{alone}");
}

#[test]
fn a_service_gets_no_resource_of_another_s_name() {
    let draft = drafted(&maip(), "checkout");
    assert!(!draft.yaml.contains("resources:\n"), "{}", draft.yaml);
    assert!(draft.yaml.contains("writer: \"<single or multi>\""), "{}", draft.yaml);
    assert!(draft.yaml.contains("traffic: \"<"), "{}", draft.yaml);
    let text = words(&draft.yaml);
    for other in
        ["rds maip-prod-postgres", "dynamodb-global-table maip-prod-merchant-analytics", "eks maip-prod-eks-cluster"]
    {
        assert!(text.contains(other), "{other} is listed: {}", draft.yaml);
    }
    assert!(text.contains("--resource NAME"));
    assert_eq!(open(&draft.yaml).0, open(&draft.yaml).1);
}

#[test]
fn what_a_person_names_is_the_service_s() {
    let (service, world) = (ServiceId::new("checkout").expect("a service"), maip());
    let (named, place) = (BTreeSet::from(["maip-prod-postgres".to_owned()]), place(&service, &world).expect("a place"));
    let draft = draft(&Seen { service: &service, named: &named, inventories: &world, place: &place });
    assert!(draft.yaml.contains("writer: single"), "{}", draft.yaml);
    assert!(draft.yaml.contains("instance: maip-prod-postgres-replica"), "{}", draft.yaml);
}

/// A primary in the east with its replica in the west.
fn add_pair(world: &mut BTreeMap<RegionId, Inventory>, instance: &str, tags: &[(&str, &str)]) {
    let tags: BTreeMap<String, String> =
        tags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    let source = format!("arn:aws:rds:us-east-1:123456789012:db:{instance}");
    let of = |region, source| Database { tags: tags.clone(), ..database(instance, region, source) };
    databases(world, EAST).seen_mut().push(of(EAST, None));
    databases(world, WEST).seen_mut().push(of(WEST, Some(&source)));
}

#[test]
fn a_draft_never_contains_a_database_that_may_be_another_service_s() {
    for (instance, tags) in [
        ("maip-admin-db", &[][..]),
        ("billing-maip", &[]),
        ("ledger", &[("team", "maip")]),
        ("ledger", &[("app", "maip"), ("service", "ledger")]),
    ] {
        let mut world = maip();
        add_pair(&mut world, instance, tags);
        let draft = drafted(&world, "maip");
        assert!(!draft.yaml.contains(&format!("instance: {instance}")), "{}", draft.yaml);
        assert!(draft.yaml.contains("instance: maip-prod-postgres\n"), "its own is there: {}", draft.yaml);
        assert!(words(&draft.yaml).contains(&format!("{instance} may belong to maip")), "{}", draft.yaml);
        assert!(draft.yaml.contains("writer: \"<single or multi>\""), "a person decides first: {}", draft.yaml);
        assert_eq!(open(&draft.yaml).0, open(&draft.yaml).1, "{}", draft.yaml);
    }
}

#[test]
fn the_owner_s_tag_keeps_a_database_out_of_the_draft_whatever_other_tags_say() {
    let mut world = maip();
    add_pair(&mut world, "maip-db", &[("service", "billing"), ("read-by", "maip"), ("a", "maip")]);
    let draft = drafted(&world, "maip");
    assert!(!draft.yaml.contains("instance: maip-db\n"), "{}", draft.yaml);
    assert!(draft.yaml.contains("writer: single"), "{}", draft.yaml);
    assert!(words(&draft.yaml).contains("rds maip-db"), "it is listed: {}", draft.yaml);
}

#[test]
fn what_could_not_be_read_is_a_blank_and_never_left_out() {
    type Deny = fn(&mut Inventory, Finding);
    let kinds: [(&str, Deny); 4] = [
        ("a DynamoDB table", |seen, gap| {
            drop(seen.declared.insert("dynamodb-global-table".to_owned(), Sight::partial(Vec::new(), gap)))
        }),
        ("an EKS cluster", |seen, gap| seen.clusters = Sight::partial(Vec::new(), gap)),
        ("an ECS service", |seen, gap| drop(seen.declared.insert("ecs".to_owned(), Sight::partial(Vec::new(), gap)))),
        ("an MSK cluster", |seen, gap| drop(seen.declared.insert("msk".to_owned(), Sight::partial(Vec::new(), gap)))),
    ];
    for (what, deny) in kinds {
        let mut world = maip();
        let denied = Finding::problem("us-east-1", "AccessDenied", "allow it");
        deny(world.get_mut(&region(EAST)).expect("it is there"), denied);
        let draft = drafted(&world, "maip");
        assert!(draft.yaml.contains(&format!("- \"<{what}, if the service has any>\"")), "{}", draft.yaml);
        assert_eq!(open(&draft.yaml).0, open(&draft.yaml).1, "{}", draft.yaml);
    }
    let mut world = maip();
    for inventory in world.values_mut() {
        *inventory =
            Inventory { account: inventory.account.clone(), zones: inventory.zones.clone(), ..Inventory::default() };
    }
    let service = ServiceId::new("maip").expect("a service");
    let place = Place { primary: region(EAST), standby: region(WEST) };
    let draft = draft(&Seen { service: &service, named: &BTreeSet::new(), inventories: &world, place: &place });
    assert!(draft.yaml.contains("resources: \"<"), "{}", draft.yaml);
    assert_eq!(open(&draft.yaml).0, open(&draft.yaml).1, "{}", draft.yaml);
}

#[test]
fn a_name_that_leads_to_another_application_is_listed_and_not_moved() {
    let mut world = maip();
    let names = &mut world.get_mut(&region(EAST)).expect("it is there").zones.seen_mut()[0].names;
    for (record, balancer) in [
        ("billing.maip.example.com", "billing-7.us-east-1.elb.amazonaws.com"),
        ("maip-admin.example.com", "prod-9.us-east-1.elb.amazonaws.com"),
    ] {
        names.seen_mut().push(name(record, vec![alias("Z35SXDOTRQ7X7K", balancer)]));
    }
    let draft = drafted(&world, "maip");
    assert!(draft.yaml.contains("record: api.maip.example.com"), "{}", draft.yaml);
    assert!(!draft.yaml.contains("record: billing") && !draft.yaml.contains("record: maip-admin"), "{}", draft.yaml);
    let text = words(&draft.yaml);
    assert!(text.contains("may be another service's: billing.maip.example.com, maip-admin.example.com"), "{text}");
}

#[test]
fn a_replica_of_the_same_name_in_another_account_is_nobody_s_here() {
    let mut world = maip();
    let stranger = "arn:aws:rds:us-east-1:999999999999:db:maip-prod-postgres";
    databases(&mut world, WEST).seen_mut()[0].source = Some(stranger.to_owned());
    let draft = drafted(&world, "maip");
    assert!(!draft.yaml.contains("maip-prod-postgres-replica"), "{}", draft.yaml);
}

#[test]
fn another_application_s_load_balancer_is_never_the_standby_s() {
    for (ours, theirs) in [
        ("dualstack.maip-prod-alb-1.us-east-1.elb.amazonaws.com", "dualstack.billing-7.us-west-2.elb.amazonaws.com"),
        ("prod-1.us-east-1.elb.amazonaws.com", "prod-7.us-west-2.elb.amazonaws.com"),
    ] {
        let mut world = maip();
        let names = &mut world.get_mut(&region(EAST)).expect("it is there").zones.seen_mut()[0].names;
        names.seen_mut()[0].sets = vec![alias("Z35SXDOTRQ7X7K", ours)];
        names.seen_mut().push(name("billing.maip-group.example", vec![alias("Z1H1FL5HABSF5", theirs)]));
        names.seen_mut()[1].record = "billing.example.com".to_owned();
        let draft = drafted(&world, "maip");
        assert!(draft.yaml.contains("<DNS name of the load balancer in us-west-2>"), "{}", draft.yaml);
    }
}

#[test]
fn a_service_without_names_is_a_question_that_says_what_was_not_read() {
    let zones = |edit: &dyn Fn(&mut Sight<Vec<Zone>>)| {
        let mut world = maip();
        edit(&mut world.get_mut(&region(EAST)).expect("it is there").zones);
        let draft = drafted(&world, "maip");
        assert!(draft.yaml.contains("traffic: \"<the service's records>\""), "{}", draft.yaml);
        assert_eq!(open(&draft.yaml).0, open(&draft.yaml).1, "{}", draft.yaml);
        words(&draft.yaml)
    };
    assert!(zones(&|zones| zones.seen_mut().clear()).contains("this AWS account has no hosted zone"));
    let cut = || Finding::warning("route53", "there are more than the 40 that were read", "");
    let text = zones(&|zones| *zones = Sight::partial(Vec::new(), cut()));
    assert!(text.contains("not all of Route 53 could be read (route53 there are more than the 40"), "{text}");
    let text = zones(&|zones| zones.seen_mut()[0].names = Sight::partial(Vec::new(), cut()));
    assert!(text.contains("not all of Route 53 could be read"), "{text}");
}

#[test]
fn a_name_that_a_private_zone_answers_too_is_told() {
    let mut world = maip();
    let zones = world.get_mut(&region(EAST)).expect("it is there").zones.seen_mut();
    zones.push(Zone { id: "ZPRIVATE".to_owned(), private: true, ..zones[0].clone() });
    let text = words(&drafted(&world, "maip").yaml);
    assert!(text.contains("api.maip.example.com exists in the private zone ZPRIVATE, too"), "{text}");
}

#[test]
fn a_failover_pair_that_route_53_would_refuse_is_completed_by_a_person() {
    let mut world = maip();
    let set = |identifier: &str, routing, target: &str| RecordSet {
        kind: RecordKind::Cname,
        set_identifier: Some(identifier.to_owned()),
        routing,
        health_check_id: (routing == Routing::FailoverPrimary).then(|| "hc-1".to_owned()),
        data: RecordData::Values { ttl_seconds: 60, values: vec![target.to_owned()] },
    };
    let sets = vec![
        set("one", Routing::FailoverPrimary, "maip-prod-alb.us-east-1.elb.amazonaws.com"),
        set("two", Routing::FailoverSecondary, "maip-prod-dr-alb.us-west-2.elb.amazonaws.com"),
    ];
    world.get_mut(&region(EAST)).expect("it is there").zones.seen_mut()[0].names.seen_mut()[0].sets = sets;
    let draft = drafted(&world, "maip");
    assert!(draft.yaml.contains("health-check-id: \"<id of a health check>\""), "{}", draft.yaml);
    assert_eq!(open(&draft.yaml).0, open(&draft.yaml).1, "{}", draft.yaml);
}

#[test]
fn a_name_of_the_database_follows_the_writer() {
    let mut world = maip();
    let to_database = RecordSet {
        kind: RecordKind::Cname,
        data: RecordData::Values {
            ttl_seconds: 60,
            values: vec!["maip-prod-postgres.us-east-1.rds.amazonaws.com.".to_owned()],
        },
        ..alias("Z1", "x")
    };
    let names = &mut world.get_mut(&region(EAST)).expect("it is there").zones.seen_mut()[0].names;
    names.seen_mut().push(name("db.maip.example.com", vec![to_database]));
    let yaml = filled(&drafted(&world, "maip").yaml);
    let manifest = mesh_manifest::parse(&yaml, "draft.yaml").expect("a manifest");
    let writer = manifest.traffic.iter().find(|record| record.follows_writer).expect("the name of the database");
    assert_eq!(writer.record, "db.maip.example.com");
    let replica = vec!["maip-prod-postgres-replica.us-west-2.rds.amazonaws.com".to_owned()];
    assert_eq!(writer.active[&region(WEST)][0].data, RecordData::Values { ttl_seconds: 5, values: replica });
}

#[test]
fn exchanged_regions_are_noticed() {
    let (service, world) = (ServiceId::new("maip").expect("a service"), maip());
    let place = |primary, standby| Place { primary: region(primary), standby: region(standby) };
    assert!(is_exchanged(&service, &place(WEST, EAST), &world));
    assert!(!is_exchanged(&service, &place(EAST, WEST), &world));
}

#[test]
fn a_cluster_without_a_managed_node_group_has_no_blank_for_one() {
    let mut world = maip();
    for inventory in world.values_mut() {
        inventory.clusters.seen_mut().iter_mut().for_each(|cluster| cluster.node_groups = Sight::whole(Vec::new()));
    }
    let yaml = filled(&drafted(&world, "maip").yaml);
    let manifest = mesh_manifest::parse(&yaml, "draft.yaml").expect("a manifest");
    assert!(clusters(&manifest).values().all(|cluster| cluster.nodes.is_none()), "{yaml}");
}

#[test]
fn an_aurora_global_database_is_one_entry_and_its_instances_leave_no_doubt() {
    use mesh_core::kinds::aurora::Aurora;
    use mesh_core::kinds::auto_scaling::AutoScaling;
    use mesh_core::manifest::Percent;

    let mut world = maip();
    let clusters = [(region(EAST), "maip-east".to_owned()), (region(WEST), "maip-west".to_owned())].into();
    let keys = Aurora { global_cluster: "prod-global".to_owned(), clusters }.write();
    for (at, name) in [(EAST, "maip-east"), (WEST, "maip-west")] {
        let inventory = world.get_mut(&region(at)).expect("it is there");
        let instance = Database {
            engine: "aurora-postgresql".to_owned(),
            db_cluster: Some(name.to_owned()),
            ..database(&format!("{name}-1"), at, None)
        };
        inventory.databases = Sight::whole(vec![instance]);
        let global = Thing { name: "prod-global".to_owned(), keys: keys.clone() };
        let groups = BTreeMap::from([(region(at), format!("maip-web-{at}"))]);
        let group = AutoScaling { groups, at_least: 7, percent: Percent(100) }.write();
        let group = Thing { name: format!("maip-web-{at}"), keys: group };
        let found = [("aurora", global), ("auto-scaling", group)];
        inventory.declared = found.map(|(kind, thing)| (kind.to_owned(), Sight::whole(vec![thing]))).into();
    }
    let yaml = filled(&drafted(&world, "maip").yaml);
    assert!(yaml.contains("writer: single"), "{yaml}");
    let manifest = mesh_manifest::parse(&yaml, "draft.yaml").unwrap_or_else(|found| panic!("{found:?}\n{yaml}"));
    let declared: Vec<&str> = manifest.declared().map(|(_, declared)| declared.key()).collect();
    assert_eq!(declared, ["eks", "aurora", "auto-scaling"], "{yaml}");
}

#[test]
fn the_standby_gets_the_tasks_of_the_primary_and_a_table_names_the_two_regions() {
    let yaml = filled(&drafted(&maip(), "maip").yaml);
    let manifest = mesh_manifest::parse(&yaml, "draft.yaml").unwrap_or_else(|found| panic!("{found:?}\n{yaml}"));
    let found: Vec<(&str, &ResourceSpec)> = manifest.declared().collect();
    let [
        (_, ResourceSpec::Rds(_)),
        ("prod-merchant-analytics", ResourceSpec::DynamodbGlobalTable(table)),
        ("cluster", _),
        ("reports", ResourceSpec::Ecs(ecs)),
        ("kafka", _),
    ] = found.as_slice()
    else {
        panic!("{yaml}")
    };
    assert_eq!(table.regions, [EAST, WEST].map(region).into());
    let standby = &ecs.services[&region(WEST)];
    assert_eq!((standby.cluster.as_str(), standby.tasks), ("maip-prod-dr", 3));
}
