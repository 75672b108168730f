use mesh_core::diagnostics::{
    Diagnostic, DiscoveredCluster, DiscoveredDatabase, DiscoveredResource, NodeGroup, ResourceListing, Zone, ZoneName,
};
use mesh_core::kinds::ResourceSpec;
use mesh_core::kinds::dynamodb::DynamodbGlobalTable;
use mesh_core::kinds::ecs::{Ecs, EcsService};
use mesh_core::kinds::eks::EksCluster;
use mesh_core::kinds::msk::Msk;
use mesh_core::manifest::{RecordData, RecordKind, RecordSet, RoutingPolicy};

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
        routing: RoutingPolicy::Simple,
        health_check_id: None,
        data: RecordData::Alias {
            zone_id: zone_id.to_owned(),
            dns_name: dns_name.to_owned(),
            evaluate_target_health: true,
        },
    }
}

fn name(record: &str, sets: Vec<RecordSet>) -> ZoneName {
    ZoneName { record: record.to_owned(), sets, unsupported: Vec::new() }
}

fn database(instance: &str, region: &str, source: Option<&str>) -> DiscoveredDatabase {
    DiscoveredDatabase {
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

fn cluster(name: &str, group: &str, desired: u32, replicas: u32) -> DiscoveredCluster {
    let group = NodeGroup { name: group.to_owned(), status: "ACTIVE".to_owned(), min: 1, max: 20, desired };
    let deployments = BTreeMap::from([("api".to_owned(), replicas), ("worker".to_owned(), replicas * 2)]);
    DiscoveredCluster {
        name: name.to_owned(),
        status: "ACTIVE".to_owned(),
        node_groups: ResourceListing::complete(vec![group]),
        namespaces: ResourceListing::complete(BTreeMap::from([("shop-services".to_owned(), deployments)])),
    }
}

/// A table, and a service and a Kafka cluster whose names begin with `prefix`.
fn discovered_resources(
    region_name: &str,
    prefix: &str,
    tasks: u32,
) -> BTreeMap<String, ResourceListing<Vec<DiscoveredResource>>> {
    let table = "shop-prod-merchant-analytics".to_owned();
    let regions = [EAST, WEST, "eu-west-1"].map(region).into();
    let service = EcsService { cluster: prefix.to_owned(), service: "shop-reports".to_owned(), tasks };
    let kafka = format!("{prefix}-kafka");
    let entries = [
        (table.clone(), ResourceSpec::DynamodbGlobalTable(DynamodbGlobalTable { table, regions })),
        (
            format!("{prefix}/shop-reports"),
            ResourceSpec::Ecs(Ecs { services: [(region(region_name), service)].into() }),
        ),
        (kafka.clone(), ResourceSpec::Msk(Msk { clusters: [(region(region_name), kafka)].into() })),
    ];
    entries
        .map(|(name, spec)| {
            (
                spec.key().to_owned(),
                ResourceListing::complete(vec![DiscoveredResource { name, keys: spec.to_fields() }]),
            )
        })
        .into()
}

/// The world of the runbook.
fn shop() -> BTreeMap<RegionId, Inventory> {
    let topics = |region: &str| {
        ResourceListing::complete(vec![format!("arn:aws:sns:{region}:123456789012:shop-prod-alerts.fifo")])
    };
    let east = Inventory {
        account: "123456789012".to_owned(),
        databases: ResourceListing::complete(vec![database("shop-prod-postgres", EAST, None)]),
        clusters: ResourceListing::complete(vec![cluster("shop-prod-eks-cluster", "shop-prod-nodegroup", 8, 4)]),
        topics: topics(EAST),
        zones: ResourceListing::complete(vec![Zone {
            id: "ZMAIP0000000000".to_owned(),
            name: "shop.example.com".to_owned(),
            private: false,
            names: ResourceListing::complete(vec![name(
                "api.shop.example.com",
                vec![alias("Z35SXDOTRQ7X7K", "shop-prod-alb.us-east-1.elb.amazonaws.com.")],
            )]),
        }]),
        resources: discovered_resources(EAST, "shop-prod", 3),
        gaps: Vec::new(),
    };
    let source = "arn:aws:rds:us-east-1:123456789012:db:shop-prod-postgres";
    let west = Inventory {
        account: "123456789012".to_owned(),
        databases: ResourceListing::complete(vec![database("shop-prod-postgres-replica", WEST, Some(source))]),
        clusters: ResourceListing::complete(vec![cluster("shop-prod-dr-eks-cluster", "shop-prod-dr-nodegroup", 1, 1)]),
        topics: topics(WEST),
        zones: ResourceListing::partial(Vec::new(), Diagnostic::ok("route53", "one agent reads it")),
        resources: discovered_resources(WEST, "shop-prod-dr", 1),
        gaps: Vec::new(),
    };
    BTreeMap::from([(region(EAST), east), (region(WEST), west), (region("eu-central-1"), empty_inventory())])
}

/// A region in which discovery found nothing.
fn empty_inventory() -> Inventory {
    Inventory {
        account: "123456789012".to_owned(),
        databases: ResourceListing::complete(Vec::new()),
        clusters: ResourceListing::complete(Vec::new()),
        topics: ResourceListing::complete(Vec::new()),
        zones: ResourceListing::partial(Vec::new(), Diagnostic::ok("route53", "one agent reads it")),
        resources: BTreeMap::new(),
        gaps: Vec::new(),
    }
}

fn draft_for(inventories: &BTreeMap<RegionId, Inventory>, service: &str) -> Draft {
    let service = ServiceId::new(service).expect("a service");
    let regions = infer_regions(&service, inventories).expect("a place");
    draft(&DraftInput { service: &service, explicit: &BTreeSet::new(), inventories, regions: &regions })
}

/// Line numbers of the placeholders, in the draft and as `validate` reports them.
fn placeholder_lines(yaml: &str) -> (Vec<usize>, Vec<usize>) {
    let placeholders = |line: &str| !line.trim_start().starts_with('#') && line.contains("\"<");
    let marked = yaml.lines().zip(1..).filter(|(line, _)| placeholders(line)).map(|(_, number)| number).collect();
    let mut entries: Vec<usize> = match mesh_manifest::parse(yaml, "draft.yaml") {
        Ok(_) => Vec::new(),
        Err(diagnostics) => diagnostics.iter().map(|diagnostic| diagnostic.line).collect(),
    };
    entries.dedup();
    (marked, entries)
}

fn fill_placeholders(yaml: &str) -> String {
    yaml.replace("\"<fence security group in us-east-1>\"", "sg-closed-us-east-1")
        .replace("\"<fence security group in us-west-2>\"", "sg-closed-us-west-2")
        .replace("\"<DNS name of the load balancer in us-west-2>\"", "shop-prod-dr-alb.us-west-2.elb.amazonaws.com")
}

#[test]
fn validate_reports_exactly_the_unfilled_placeholders() {
    let draft = draft_for(&shop(), "shop");
    let (placeholders, diagnosed) = placeholder_lines(&draft.yaml);
    assert_eq!(placeholders, diagnosed, "{}", draft.yaml);
    assert_eq!(draft.placeholders, 3, "{}", draft.yaml);
    let yaml = fill_placeholders(&draft.yaml);
    let manifest = mesh_manifest::parse(&yaml, "draft.yaml").unwrap_or_else(|entries| {
        panic!("{}\n{yaml}", entries.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))
    });
    assert_eq!(manifest.resources.len(), 5, "{yaml}");
    assert_eq!(manifest.traffic[0].record, "api.shop.example.com");
    assert_eq!(manifest.notifications.len(), 1);
}

fn clusters(manifest: &mesh_core::manifest::Manifest) -> &BTreeMap<mesh_core::model::ids::RegionId, EksCluster> {
    let Some((_, ResourceSpec::Eks(eks))) = manifest.resource_specs().find(|(_, declared)| declared.key() == "eks")
    else {
        panic!("no clusters")
    };
    &eks.clusters
}

#[test]
fn the_standby_is_sized_like_the_primary() {
    let yaml = fill_placeholders(&draft_for(&shop(), "shop").yaml);
    let manifest = mesh_manifest::parse(&yaml, "draft.yaml").expect("a manifest");
    let standby = clusters(&manifest).get(&region(WEST)).expect("a standby");
    assert_eq!(
        (standby.nodes.as_ref().map(|nodes| nodes.desired), standby.namespace.as_str()),
        (Some(8), "shop-services")
    );
    assert_eq!(standby.deployments, BTreeMap::from([("api".to_owned(), 4), ("worker".to_owned(), 8)]));
}

#[test]
fn a_deployment_with_zero_replicas_is_not_scaled_up() {
    let mut inventories = shop();
    for inventory in inventories.values_mut() {
        for cluster in inventory.clusters.items_mut() {
            let deployments = BTreeMap::from([("api".to_owned(), 4), ("api-template".to_owned(), 0)]);
            cluster.namespaces = ResourceListing::complete(BTreeMap::from([("shop-services".to_owned(), deployments)]));
        }
    }
    let yaml = draft_for(&inventories, "shop").yaml;
    assert!(yaml.contains("deployments: { api: 4, api-template: 0 }"), "{yaml}");
}

#[test]
fn every_placeholder_has_an_explanatory_comment() {
    let yaml = draft_for(&shop(), "shop").yaml;
    let lines: Vec<&str> = yaml.lines().collect();
    for (index, line) in lines.iter().enumerate().filter(|(_, line)| line.contains("\"<")) {
        let before = &lines[index.saturating_sub(6)..index];
        assert!(before.iter().any(|line| line.trim_start().starts_with('#')), "{line}");
    }
}

#[test]
fn an_unreachable_cluster_gets_a_namespace_placeholder() {
    let mut inventories = shop();
    for inventory in inventories.values_mut() {
        let gap = || Diagnostic::unknown("eks", "no answer", "ask again");
        let clusters = inventory.clusters.items_mut().iter_mut();
        clusters.for_each(|cluster| cluster.namespaces = ResourceListing::partial(BTreeMap::new(), gap()));
    }
    let draft = draft_for(&inventories, "shop");
    let (placeholders, diagnosed) = placeholder_lines(&draft.yaml);
    assert_eq!(placeholders, diagnosed, "{}", draft.yaml);
    assert!(draft.yaml.contains("<namespace of the deployments>"));
}

#[test]
fn ambiguous_topics_are_listed_beside_a_placeholder() {
    let mut inventories = shop();
    for (region, inventory) in &mut inventories {
        inventory.topics.items_mut().push(format!("arn:aws:sns:{region}:123456789012:shop-prod-audit"));
    }
    let draft = draft_for(&inventories, "shop");
    let unwrapped: Vec<&str> = draft.yaml.split_whitespace().filter(|word| *word != "#").collect();
    assert!(unwrapped.join(" ").contains("Found: shop-prod-alerts.fifo, shop-prod-audit"), "{}", draft.yaml);
    assert_eq!(placeholder_lines(&draft.yaml).0, placeholder_lines(&draft.yaml).1);
}

#[test]
fn a_service_without_a_database_is_multi_writer() {
    let mut inventories = shop();
    inventories.values_mut().for_each(|inventory| inventory.databases.items_mut().clear());
    let draft = draft_for(&inventories, "shop");
    let manifest = mesh_manifest::parse(&fill_placeholders(&draft.yaml), "draft.yaml").expect("a manifest");
    assert_eq!(manifest.writer, mesh_core::manifest::WriterMode::Multi);
}

#[test]
fn weighted_sets_of_both_regions_change_their_weights() {
    let mut inventories = shop();
    let set = |identifier: &str, weight, zone, target| RecordSet {
        set_identifier: Some(identifier.to_owned()),
        routing: RoutingPolicy::Weighted(weight),
        ..alias(zone, target)
    };
    let sets = vec![
        set("east", 100, "Z35SXDOTRQ7X7K", "shop-prod-alb.us-east-1.elb.amazonaws.com"),
        set("west", 0, "Z1H1FL5HABSF5", "shop-prod-dr-alb.us-west-2.elb.amazonaws.com"),
    ];
    inventories.get_mut(&region(EAST)).expect("it is there").zones.items_mut()[0].names.items_mut()[0].sets = sets;
    let draft = draft_for(&inventories, "shop");
    assert_eq!(draft.placeholders, 2, "{}", draft.yaml);
    let manifest = mesh_manifest::parse(&fill_placeholders(&draft.yaml), "draft.yaml").expect("a manifest");
    let west = &manifest.traffic[0].active[&region(WEST)];
    assert_eq!(
        west.iter().map(|set| set.routing).collect::<Vec<_>>(),
        [RoutingPolicy::Weighted(0), RoutingPolicy::Weighted(100)]
    );
}

#[test]
fn a_name_that_points_at_the_standby_gives_its_target() {
    let mut inventories = shop();
    let other =
        name("dr.shop.example.com", vec![alias("Z1H1FL5HABSF5", "shop-prod-dr-alb.us-west-2.elb.amazonaws.com")]);
    inventories.get_mut(&region(EAST)).expect("it is there").zones.items_mut()[0].names.items_mut().push(other);
    let draft = draft_for(&inventories, "shop");
    assert_eq!(draft.placeholders, 2, "{}", draft.yaml);
    assert!(draft.yaml.contains("Taken from dr.shop.example.com"));
}

#[test]
fn two_region_pairs_are_ambiguous() {
    let mut inventories = shop();
    let source = "arn:aws:rds:us-west-2:123456789012:db:shop-prod-postgres-replica";
    let third = database("shop-postgres-euc1", "eu-central-1", Some(source));
    inventories.get_mut(&region("eu-central-1")).expect("it is there").databases.items_mut().push(third);
    let service = ServiceId::new("shop").expect("a service");
    assert!(matches!(infer_regions(&service, &inventories), Err(RegionInferenceError::Ambiguous(_))));
    assert_eq!(infer_regions(&service, &BTreeMap::new()), Err(RegionInferenceError::NotFound));
}

#[test]
fn discovery_gaps_are_listed_in_the_draft() {
    let mut inventories = shop();
    let gap = Diagnostic::unknown("us-west-2 msk", "no answer", "ask again");
    inventories.get_mut(&region(WEST)).expect("it is there").gaps.push(gap);
    assert!(draft_for(&inventories, "shop").yaml.contains("# - us-west-2 msk: no answer (ask again)"));
}

/// All of a draft's words, however its comments are wrapped.
fn unwrapped(yaml: &str) -> String {
    yaml.split_whitespace().filter(|word| *word != "#").collect::<Vec<_>>().join(" ")
}

fn databases<'a>(
    inventories: &'a mut BTreeMap<RegionId, Inventory>,
    region_name: &str,
) -> &'a mut ResourceListing<Vec<DiscoveredDatabase>> {
    &mut inventories.get_mut(&region(region_name)).expect("it is there").databases
}

#[test]
fn unreadable_databases_make_the_writer_a_placeholder() {
    for region_name in [EAST, WEST] {
        let mut inventories = shop();
        let denied =
            Diagnostic::problem(format!("{region_name} rds"), "rds:DescribeDBInstances: AccessDenied", "allow it");
        *databases(&mut inventories, region_name) = ResourceListing::partial(Vec::new(), denied);
        let draft = draft_for(&inventories, "shop");
        assert!(draft.yaml.contains("writer: \"<single or multi>\""), "{}", draft.yaml);
        assert!(unwrapped(&draft.yaml).contains("not every database could be read"), "{}", draft.yaml);
        assert_eq!(placeholder_lines(&draft.yaml).0, placeholder_lines(&draft.yaml).1);
    }
}

#[test]
fn an_unpromotable_database_is_listed_and_makes_the_writer_a_placeholder() {
    let mut inventories = shop();
    for region_name in [EAST, WEST] {
        for database in databases(&mut inventories, region_name).items_mut() {
            database.engine = "aurora-postgresql".to_owned();
            database.source = None;
        }
    }
    let aurora = draft_for(&inventories, "shop").yaml;
    assert!(aurora.contains("writer: \"<single or multi>\"") && aurora.contains("aurora-postgresql"), "{aurora}");
    let mut inventories = shop();
    databases(&mut inventories, WEST).items_mut().clear();
    let without_replica = draft_for(&inventories, "shop").yaml;
    assert!(without_replica.contains("writer: \"<single or multi>\""), "{without_replica}");
    assert!(
        unwrapped(&without_replica).contains("shop-prod-postgres has no replica in us-west-2"),
        "{without_replica}"
    );
}

#[test]
fn resources_named_after_another_service_are_omitted() {
    let draft = draft_for(&shop(), "checkout");
    assert!(!draft.yaml.contains("resources:\n"), "{}", draft.yaml);
    assert!(draft.yaml.contains("writer: \"<single or multi>\""), "{}", draft.yaml);
    assert!(draft.yaml.contains("traffic: \"<"), "{}", draft.yaml);
    let text = unwrapped(&draft.yaml);
    for other in
        ["rds shop-prod-postgres", "dynamodb-global-table shop-prod-merchant-analytics", "eks shop-prod-eks-cluster"]
    {
        assert!(text.contains(other), "{other} is listed: {}", draft.yaml);
    }
    assert!(text.contains("--resource NAME"));
    assert_eq!(placeholder_lines(&draft.yaml).0, placeholder_lines(&draft.yaml).1);
}

#[test]
fn an_explicit_resource_belongs_to_the_service() {
    let (service, inventories) = (ServiceId::new("checkout").expect("a service"), shop());
    let (explicit, regions) =
        (BTreeSet::from(["shop-prod-postgres".to_owned()]), infer_regions(&service, &inventories).expect("a place"));
    let draft =
        draft(&DraftInput { service: &service, explicit: &explicit, inventories: &inventories, regions: &regions });
    assert!(draft.yaml.contains("writer: single"), "{}", draft.yaml);
    assert!(draft.yaml.contains("instance: shop-prod-postgres-replica"), "{}", draft.yaml);
}

/// A primary in the east with its replica in the west.
fn add_pair(inventories: &mut BTreeMap<RegionId, Inventory>, instance: &str, tags: &[(&str, &str)]) {
    let tags: BTreeMap<String, String> =
        tags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    let source = format!("arn:aws:rds:us-east-1:123456789012:db:{instance}");
    let tagged = |region, source| DiscoveredDatabase { tags: tags.clone(), ..database(instance, region, source) };
    databases(inventories, EAST).items_mut().push(tagged(EAST, None));
    databases(inventories, WEST).items_mut().push(tagged(WEST, Some(&source)));
}

#[test]
fn a_draft_never_contains_a_database_that_may_be_another_service_s() {
    for (instance, tags) in [
        ("shop-admin-db", &[][..]),
        ("billing-shop", &[]),
        ("ledger", &[("team", "shop")]),
        ("ledger", &[("app", "shop"), ("service", "ledger")]),
    ] {
        let mut inventories = shop();
        add_pair(&mut inventories, instance, tags);
        let draft = draft_for(&inventories, "shop");
        assert!(!draft.yaml.contains(&format!("instance: {instance}")), "{}", draft.yaml);
        assert!(draft.yaml.contains("instance: shop-prod-postgres\n"), "its own is there: {}", draft.yaml);
        assert!(unwrapped(&draft.yaml).contains(&format!("{instance} may belong to shop")), "{}", draft.yaml);
        assert!(draft.yaml.contains("writer: \"<single or multi>\""), "a person decides first: {}", draft.yaml);
        assert_eq!(placeholder_lines(&draft.yaml).0, placeholder_lines(&draft.yaml).1, "{}", draft.yaml);
    }
}

#[test]
fn the_owner_tag_takes_precedence_over_other_tags() {
    let mut inventories = shop();
    add_pair(&mut inventories, "shop-db", &[("service", "billing"), ("read-by", "shop"), ("a", "shop")]);
    let draft = draft_for(&inventories, "shop");
    assert!(!draft.yaml.contains("instance: shop-db\n"), "{}", draft.yaml);
    assert!(draft.yaml.contains("writer: single"), "{}", draft.yaml);
    assert!(unwrapped(&draft.yaml).contains("rds shop-db"), "it is listed: {}", draft.yaml);
}

#[test]
fn an_unreadable_resource_kind_gets_a_placeholder() {
    type Deny = fn(&mut Inventory, Diagnostic);
    let kinds: [(&str, Deny); 4] = [
        ("a DynamoDB table", |target, gap| {
            drop(target.resources.insert("dynamodb-global-table".to_owned(), ResourceListing::partial(Vec::new(), gap)))
        }),
        ("an EKS cluster", |target, gap| target.clusters = ResourceListing::partial(Vec::new(), gap)),
        ("an ECS service", |target, gap| {
            drop(target.resources.insert("ecs".to_owned(), ResourceListing::partial(Vec::new(), gap)))
        }),
        ("an MSK cluster", |target, gap| {
            drop(target.resources.insert("msk".to_owned(), ResourceListing::partial(Vec::new(), gap)))
        }),
    ];
    for (description, deny) in kinds {
        let mut inventories = shop();
        let denied = Diagnostic::problem("us-east-1", "AccessDenied", "allow it");
        deny(inventories.get_mut(&region(EAST)).expect("it is there"), denied);
        let draft = draft_for(&inventories, "shop");
        assert!(draft.yaml.contains(&format!("- \"<{description}, if the service has any>\"")), "{}", draft.yaml);
        assert_eq!(placeholder_lines(&draft.yaml).0, placeholder_lines(&draft.yaml).1, "{}", draft.yaml);
    }
    let mut inventories = shop();
    for inventory in inventories.values_mut() {
        *inventory =
            Inventory { account: inventory.account.clone(), zones: inventory.zones.clone(), ..Inventory::default() };
    }
    let service = ServiceId::new("shop").expect("a service");
    let regions = RegionPair { primary: region(EAST), standby: region(WEST) };
    let draft = draft(&DraftInput {
        service: &service,
        explicit: &BTreeSet::new(),
        inventories: &inventories,
        regions: &regions,
    });
    assert!(draft.yaml.contains("resources: \"<"), "{}", draft.yaml);
    assert_eq!(placeholder_lines(&draft.yaml).0, placeholder_lines(&draft.yaml).1, "{}", draft.yaml);
}

#[test]
fn a_name_that_leads_to_another_application_is_listed_and_not_moved() {
    let mut inventories = shop();
    let names = &mut inventories.get_mut(&region(EAST)).expect("it is there").zones.items_mut()[0].names;
    for (record, balancer) in [
        ("billing.shop.example.com", "billing-7.us-east-1.elb.amazonaws.com"),
        ("shop-admin.example.com", "prod-9.us-east-1.elb.amazonaws.com"),
    ] {
        names.items_mut().push(name(record, vec![alias("Z35SXDOTRQ7X7K", balancer)]));
    }
    let draft = draft_for(&inventories, "shop");
    assert!(draft.yaml.contains("record: api.shop.example.com"), "{}", draft.yaml);
    assert!(!draft.yaml.contains("record: billing") && !draft.yaml.contains("record: shop-admin"), "{}", draft.yaml);
    let text = unwrapped(&draft.yaml);
    assert!(text.contains("may be another service's: billing.shop.example.com, shop-admin.example.com"), "{text}");
}

#[test]
fn a_replica_whose_source_is_in_another_account_is_ignored() {
    let mut inventories = shop();
    let other_account_arn = "arn:aws:rds:us-east-1:999999999999:db:shop-prod-postgres";
    databases(&mut inventories, WEST).items_mut()[0].source = Some(other_account_arn.to_owned());
    let draft = draft_for(&inventories, "shop");
    assert!(!draft.yaml.contains("shop-prod-postgres-replica"), "{}", draft.yaml);
}

#[test]
fn another_application_s_load_balancer_is_never_the_standby_s() {
    for (ours, theirs) in [
        ("dualstack.shop-prod-alb-1.us-east-1.elb.amazonaws.com", "dualstack.billing-7.us-west-2.elb.amazonaws.com"),
        ("prod-1.us-east-1.elb.amazonaws.com", "prod-7.us-west-2.elb.amazonaws.com"),
    ] {
        let mut inventories = shop();
        let names = &mut inventories.get_mut(&region(EAST)).expect("it is there").zones.items_mut()[0].names;
        names.items_mut()[0].sets = vec![alias("Z35SXDOTRQ7X7K", ours)];
        names.items_mut().push(name("billing.shop-group.example", vec![alias("Z1H1FL5HABSF5", theirs)]));
        names.items_mut()[1].record = "billing.example.com".to_owned();
        let draft = draft_for(&inventories, "shop");
        assert!(draft.yaml.contains("<DNS name of the load balancer in us-west-2>"), "{}", draft.yaml);
    }
}

#[test]
fn a_service_without_dns_records_gets_a_placeholder_with_the_reason() {
    let zones = |edit: &dyn Fn(&mut ResourceListing<Vec<Zone>>)| {
        let mut inventories = shop();
        edit(&mut inventories.get_mut(&region(EAST)).expect("it is there").zones);
        let draft = draft_for(&inventories, "shop");
        assert!(draft.yaml.contains("traffic: \"<the service's records>\""), "{}", draft.yaml);
        assert_eq!(placeholder_lines(&draft.yaml).0, placeholder_lines(&draft.yaml).1, "{}", draft.yaml);
        unwrapped(&draft.yaml)
    };
    assert!(zones(&|zones| zones.items_mut().clear()).contains("this AWS account has no hosted zone"));
    let truncated = || Diagnostic::warning("route53", "there are more than the 40 that were read", "");
    let text = zones(&|zones| *zones = ResourceListing::partial(Vec::new(), truncated()));
    assert!(text.contains("not all of Route 53 could be read (route53 there are more than the 40"), "{text}");
    let text = zones(&|zones| zones.items_mut()[0].names = ResourceListing::partial(Vec::new(), truncated()));
    assert!(text.contains("not all of Route 53 could be read"), "{text}");
}

#[test]
fn a_record_that_also_exists_in_a_private_zone_is_reported() {
    let mut inventories = shop();
    let zones = inventories.get_mut(&region(EAST)).expect("it is there").zones.items_mut();
    zones.push(Zone { id: "ZPRIVATE".to_owned(), private: true, ..zones[0].clone() });
    let text = unwrapped(&draft_for(&inventories, "shop").yaml);
    assert!(text.contains("api.shop.example.com exists in the private zone ZPRIVATE, too"), "{text}");
}

#[test]
fn a_failover_pair_that_route_53_would_refuse_is_completed_by_a_person() {
    let mut inventories = shop();
    let set = |identifier: &str, routing, target: &str| RecordSet {
        kind: RecordKind::Cname,
        set_identifier: Some(identifier.to_owned()),
        routing,
        health_check_id: (routing == RoutingPolicy::FailoverPrimary).then(|| "hc-1".to_owned()),
        data: RecordData::Values { ttl_seconds: 60, values: vec![target.to_owned()] },
    };
    let sets = vec![
        set("one", RoutingPolicy::FailoverPrimary, "shop-prod-alb.us-east-1.elb.amazonaws.com"),
        set("two", RoutingPolicy::FailoverSecondary, "shop-prod-dr-alb.us-west-2.elb.amazonaws.com"),
    ];
    inventories.get_mut(&region(EAST)).expect("it is there").zones.items_mut()[0].names.items_mut()[0].sets = sets;
    let draft = draft_for(&inventories, "shop");
    assert!(draft.yaml.contains("health-check-id: \"<id of a health check>\""), "{}", draft.yaml);
    assert_eq!(placeholder_lines(&draft.yaml).0, placeholder_lines(&draft.yaml).1, "{}", draft.yaml);
}

#[test]
fn a_name_of_the_database_follows_the_writer() {
    let mut inventories = shop();
    let to_database = RecordSet {
        kind: RecordKind::Cname,
        data: RecordData::Values {
            ttl_seconds: 60,
            values: vec!["shop-prod-postgres.us-east-1.rds.amazonaws.com.".to_owned()],
        },
        ..alias("Z1", "x")
    };
    let names = &mut inventories.get_mut(&region(EAST)).expect("it is there").zones.items_mut()[0].names;
    names.items_mut().push(name("db.shop.example.com", vec![to_database]));
    let yaml = fill_placeholders(&draft_for(&inventories, "shop").yaml);
    let manifest = mesh_manifest::parse(&yaml, "draft.yaml").expect("a manifest");
    let writer = manifest.traffic.iter().find(|record| record.tracks_writer).expect("the name of the database");
    assert_eq!(writer.record, "db.shop.example.com");
    let replica = vec!["shop-prod-postgres-replica.us-west-2.rds.amazonaws.com".to_owned()];
    assert_eq!(writer.active[&region(WEST)][0].data, RecordData::Values { ttl_seconds: 5, values: replica });
}

#[test]
fn swapped_regions_are_detected() {
    let (service, inventories) = (ServiceId::new("shop").expect("a service"), shop());
    let regions = |primary, standby| RegionPair { primary: region(primary), standby: region(standby) };
    assert!(is_swapped(&service, &regions(WEST, EAST), &inventories));
    assert!(!is_swapped(&service, &regions(EAST, WEST), &inventories));
}

#[test]
fn a_cluster_without_a_managed_node_group_has_no_placeholder_for_one() {
    let mut inventories = shop();
    for inventory in inventories.values_mut() {
        inventory
            .clusters
            .items_mut()
            .iter_mut()
            .for_each(|cluster| cluster.node_groups = ResourceListing::complete(Vec::new()));
    }
    let yaml = fill_placeholders(&draft_for(&inventories, "shop").yaml);
    let manifest = mesh_manifest::parse(&yaml, "draft.yaml").expect("a manifest");
    assert!(clusters(&manifest).values().all(|cluster| cluster.nodes.is_none()), "{yaml}");
}

#[test]
fn an_aurora_global_database_is_one_entry_that_covers_its_instances() {
    use mesh_core::kinds::aurora::Aurora;
    use mesh_core::kinds::auto_scaling::AutoScaling;
    use mesh_core::manifest::Percent;

    let mut inventories = shop();
    let clusters = [(region(EAST), "shop-east".to_owned()), (region(WEST), "shop-west".to_owned())].into();
    let keys = Aurora { global_cluster: "prod-global".to_owned(), clusters }.to_fields();
    for (region_name, name) in [(EAST, "shop-east"), (WEST, "shop-west")] {
        let inventory = inventories.get_mut(&region(region_name)).expect("it is there");
        let instance = DiscoveredDatabase {
            engine: "aurora-postgresql".to_owned(),
            db_cluster: Some(name.to_owned()),
            ..database(&format!("{name}-1"), region_name, None)
        };
        inventory.databases = ResourceListing::complete(vec![instance]);
        let global = DiscoveredResource { name: "prod-global".to_owned(), keys: keys.clone() };
        let groups = BTreeMap::from([(region(region_name), format!("shop-web-{region_name}"))]);
        let group = AutoScaling { groups, min_capacity: 7, percent: Percent(100) }.to_fields();
        let group = DiscoveredResource { name: format!("shop-web-{region_name}"), keys: group };
        let entries = [("aurora", global), ("auto-scaling", group)];
        inventory.resources =
            entries.map(|(kind, discovered)| (kind.to_owned(), ResourceListing::complete(vec![discovered]))).into();
    }
    let yaml = fill_placeholders(&draft_for(&inventories, "shop").yaml);
    assert!(yaml.contains("writer: single"), "{yaml}");
    let manifest = mesh_manifest::parse(&yaml, "draft.yaml").unwrap_or_else(|entries| panic!("{entries:?}\n{yaml}"));
    let declared: Vec<&str> = manifest.resource_specs().map(|(_, declared)| declared.key()).collect();
    assert_eq!(declared, ["eks", "aurora", "auto-scaling"], "{yaml}");
}

#[test]
fn the_standby_gets_the_tasks_of_the_primary_and_a_table_names_the_two_regions() {
    let yaml = fill_placeholders(&draft_for(&shop(), "shop").yaml);
    let manifest = mesh_manifest::parse(&yaml, "draft.yaml").unwrap_or_else(|entries| panic!("{entries:?}\n{yaml}"));
    let entries: Vec<(&str, &ResourceSpec)> = manifest.resource_specs().collect();
    let [
        (_, ResourceSpec::Rds(_)),
        ("prod-merchant-analytics", ResourceSpec::DynamodbGlobalTable(table)),
        ("cluster", _),
        ("reports", ResourceSpec::Ecs(ecs)),
        ("kafka", _),
    ] = entries.as_slice()
    else {
        panic!("{yaml}")
    };
    assert_eq!(table.regions, [EAST, WEST].map(region).into());
    let standby = &ecs.services[&region(WEST)];
    assert_eq!((standby.cluster.as_str(), standby.tasks), ("shop-prod-dr", 3));
}
