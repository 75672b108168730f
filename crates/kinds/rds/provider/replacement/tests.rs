//! Every state in which a region can be found, as tables over plain values.

use std::collections::BTreeSet;

use mesh_core::kinds::rds::FormerInstance;
use mesh_core::model::ids::RegionId;
use mesh_core::model::resource_id::ResourceId;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::ResourceObservation;

use super::{IdentifierState, PreflightOutput, check, check_same_instance, create, parameter_group, rename};
use crate::rds::provider::client::{Instance, InstanceSettings};

fn former() -> FormerInstance {
    FormerInstance {
        instance: "shop".to_owned(),
        retained_name: "shop-retained-g1".to_owned(),
        fence_security_group: "sg-closed".to_owned(),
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
        id: ResourceId::from_arn(&format!("arn:aws:rds:us-east-1:1:db:{name}")).expect("an ARN"),
        resource_id: format!("db-{name}"),
        engine: "postgres".to_owned(),
        db_cluster: None,
        status: "available".to_owned(),
        security_groups: [(group.to_owned(), "active".to_owned())].into(),
        source: source.map(|name| format!("arn:aws:rds:us-west-2:1:db:{name}")),
        replication: Vec::new(),
        backup_retention_days: 7,
        backup_retention_pending: false,
        observed_at: Timestamp::from_millis(1),
    }
}

fn kind(observation: &ResourceObservation) -> &'static str {
    match observation {
        ResourceObservation::Satisfied { .. } => "satisfied",
        ResourceObservation::Ready { .. } => "ready",
        ResourceObservation::Pending { .. } => "pending",
        ResourceObservation::Blocked { .. }
        | ResourceObservation::Denied { .. }
        | ResourceObservation::Standalone { .. } => "blocked",
        ResourceObservation::Superseded { .. } => "superseded",
        ResourceObservation::Ambiguous { .. } => "ambiguous",
        ResourceObservation::OtherHost { .. } => "other host",
        ResourceObservation::Unreadable { .. } => "unreadable",
    }
}

#[test]
fn each_step_resumes_from_the_current_state() {
    let fenced = || Some(instance("shop", "sg-closed", None));
    let unfenced = || Some(instance("shop", "sg-open", None));
    let replicating = || Some(instance("shop", "sg-open", Some("shop-west")));
    let stale = || Some(instance("shop", "sg-open", Some("shop-west-retained-g3")));
    let foreign =
        |source: &str| Some(Instance { source: Some(source.to_owned()), ..instance("shop", "sg-closed", None) });
    let renamed = || Some(instance("shop-retained-g1", "sg-closed", None));
    for (case, current, retained, expected) in [
        ("a closed primary", fenced(), None, ["satisfied", "ready", "blocked"]),
        ("an open primary", unfenced(), None, ["blocked", "blocked", "blocked"]),
        ("a replica of the renamed instance in the source's region", stale(), None, ["satisfied", "ready", "blocked"]),
        ("another team's replica", foreign("arn:aws:rds:us-west-2:1:db:orders"), None, ["blocked"; 3]),
        ("another account's replica", foreign("arn:aws:rds:us-west-2:2:db:shop-west"), None, ["blocked"; 3]),
        ("a free name", None, renamed(), ["satisfied", "satisfied", "ready"]),
        ("a replica", replicating(), renamed(), ["satisfied", "satisfied", "satisfied"]),
        ("a replica that a person made", replicating(), None, ["satisfied", "satisfied", "satisfied"]),
        ("two instances and no replica", fenced(), renamed(), ["blocked", "blocked", "blocked"]),
        ("nothing", None, None, ["blocked", "blocked", "blocked"]),
    ] {
        let state = IdentifierState::from_instances(&former(), current.as_ref(), retained.as_ref());
        let observed =
            [check(&former(), &state, None), rename(&former(), &state, false), create(&former(), &state, false)];
        assert_eq!(observed.each_ref().map(kind), expected, "{case}: {observed:?}");
    }
}

#[test]
fn an_instance_that_got_the_name_after_the_preflight_check_is_not_renamed() {
    let observed = instance("shop", "sg-closed", None);
    let ResourceObservation::Satisfied { read_back } = check(&former(), &IdentifierState::Former(&observed), None)
    else {
        panic!("a fenced primary can be renamed")
    };
    let preflight_output: PreflightOutput = serde_json::from_str(&read_back).expect("the next step reads it");
    assert_eq!(check_same_instance(&IdentifierState::Former(&observed), Some(preflight_output.clone())), None);
    let other = Instance { resource_id: "db-OTHER".to_owned(), ..observed };
    assert_eq!(
        check_same_instance(&IdentifierState::Former(&other), Some(preflight_output)).as_ref().map(kind),
        Some("blocked")
    );
}

#[test]
fn a_parameter_group_is_set_and_then_needs_a_reboot_unless_the_engine_is_newer() {
    let settings = |group: &str, state: &str, version: &str| InstanceSettings {
        parameter_group: Some((group.to_owned(), state.to_owned())),
        engine_version: version.to_owned(),
        ..InstanceSettings::default()
    };
    let observed = instance("shop", "sg-open", Some("shop-west"));
    let retained = settings("own", "in-sync", "15.8");
    for (current, expected) in [
        (settings("default.postgres15", "in-sync", "15.8"), "ready"),
        (settings("own", "pending-reboot", "15.8"), "ready"),
        (settings("own", "applying", "15.8"), "pending"),
        (settings("own", "in-sync", "15.8"), "satisfied"),
        (settings("default.postgres16", "in-sync", "16.1"), "satisfied"),
    ] {
        assert_eq!(kind(&parameter_group(&observed, &current, Some(&retained), None)), expected, "{current:?}");
    }
}
