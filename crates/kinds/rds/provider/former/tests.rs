//! Every state in which a region can be found, as tables over plain values.

use std::collections::BTreeSet;

use mesh_core::kinds::rds::FormerInstance;
use mesh_core::model::ids::RegionId;
use mesh_core::model::resource_id::ResourceId;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::Observation;

use super::{Looked, Place, check, create, exchanged, parameter_group, set_aside};
use crate::rds::provider::client::{Instance, Settings};

fn former() -> FormerInstance {
    FormerInstance {
        instance: "shop".to_owned(),
        aside: "shop-left-at-g1".to_owned(),
        closed_security_group: "sg-closed".to_owned(),
        security_groups: BTreeSet::from(["sg-open".to_owned()]),
        source_instance: "shop-west".to_owned(),
        source_region: RegionId::new("us-west-2").expect("a region"),
        instances: [("us-east-1", "shop"), ("us-west-2", "shop-west")]
            .map(|(region, name)| (RegionId::new(region).expect("a region"), name.to_owned()))
            .into(),
        placement: Default::default(),
    }
}

fn instance(name: &str, group: &str, source: Option<&str>) -> Instance {
    Instance {
        id: ResourceId::of_arn(&format!("arn:aws:rds:us-east-1:1:db:{name}")).expect("an ARN"),
        resource_id: format!("db-{name}"),
        engine: "postgres".to_owned(),
        db_cluster: None,
        status: "available".to_owned(),
        security_groups: [(group.to_owned(), "active".to_owned())].into(),
        source: source.map(|name| format!("arn:aws:rds:us-west-2:1:db:{name}")),
        replication: Vec::new(),
        backup_retention_days: 7,
        backup_retention_pending: false,
        seen_at: Timestamp::from_millis(1),
    }
}

fn kind(observation: &Observation) -> &'static str {
    match observation {
        Observation::Satisfied { .. } => "satisfied",
        Observation::Ready { .. } => "ready",
        Observation::Pending { .. } => "pending",
        Observation::Blocked { .. } | Observation::Denied { .. } | Observation::WritesAlone { .. } => "blocked",
        Observation::Superseded { .. } => "superseded",
        Observation::Ambiguous { .. } => "ambiguous",
        Observation::Unreadable { .. } => "unreadable",
    }
}

#[test]
fn each_step_goes_on_from_what_stands_there() {
    let closed = || Some(instance("shop", "sg-closed", None));
    let open = || Some(instance("shop", "sg-open", None));
    let follows = || Some(instance("shop", "sg-open", Some("shop-west")));
    let stale = || Some(instance("shop", "sg-open", Some("shop-west-left-at-g3")));
    let foreign =
        |source: &str| Some(Instance { source: Some(source.to_owned()), ..instance("shop", "sg-closed", None) });
    let aside = || Some(instance("shop-left-at-g1", "sg-closed", None));
    for (what, here, kept, expected) in [
        ("a closed primary", closed(), None, ["satisfied", "ready", "blocked"]),
        ("an open primary", open(), None, ["blocked", "blocked", "blocked"]),
        ("a replica of what was set aside in the source's region", stale(), None, ["satisfied", "ready", "blocked"]),
        ("another team's replica", foreign("arn:aws:rds:us-west-2:1:db:orders"), None, ["blocked"; 3]),
        ("another account's replica", foreign("arn:aws:rds:us-west-2:2:db:shop-west"), None, ["blocked"; 3]),
        ("a free name", None, aside(), ["satisfied", "satisfied", "ready"]),
        ("a replica", follows(), aside(), ["satisfied", "satisfied", "satisfied"]),
        ("a replica that a person made", follows(), None, ["satisfied", "satisfied", "satisfied"]),
        ("two instances and no replica", closed(), aside(), ["blocked", "blocked", "blocked"]),
        ("nothing", None, None, ["blocked", "blocked", "blocked"]),
    ] {
        let place = Place::from_instances(&former(), here.as_ref(), kept.as_ref());
        let seen =
            [check(&former(), &place, None), set_aside(&former(), &place, false), create(&former(), &place, false)];
        assert_eq!(seen.each_ref().map(kind), expected, "{what}: {seen:?}");
    }
}

#[test]
fn an_instance_that_got_the_name_since_the_look_is_not_renamed() {
    let seen = instance("shop", "sg-closed", None);
    let Observation::Satisfied { read_back } = check(&former(), &Place::Former(&seen), None) else {
        panic!("a closed primary can be set aside")
    };
    let looked: Looked = serde_json::from_str(&read_back).expect("the next step reads it");
    assert_eq!(exchanged(&Place::Former(&seen), Some(looked.clone())), None);
    let other = Instance { resource_id: "db-OTHER".to_owned(), ..seen };
    assert_eq!(exchanged(&Place::Former(&other), Some(looked)).as_ref().map(kind), Some("blocked"));
}

#[test]
fn a_parameter_group_is_set_and_then_needs_a_reboot_unless_the_engine_is_newer() {
    let settings = |group: &str, state: &str, version: &str| Settings {
        parameter_group: Some((group.to_owned(), state.to_owned())),
        engine_version: version.to_owned(),
        ..Settings::default()
    };
    let found = instance("shop", "sg-open", Some("shop-west"));
    let kept = settings("own", "in-sync", "15.8");
    for (here, expected) in [
        (settings("default.postgres15", "in-sync", "15.8"), "ready"),
        (settings("own", "pending-reboot", "15.8"), "ready"),
        (settings("own", "applying", "15.8"), "pending"),
        (settings("own", "in-sync", "15.8"), "satisfied"),
        (settings("default.postgres16", "in-sync", "16.1"), "satisfied"),
    ] {
        assert_eq!(kind(&parameter_group(&found, &here, Some(&kept), None)), expected, "{here:?}");
    }
}
