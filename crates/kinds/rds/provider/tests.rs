//! Rules of the database actions, as tables over plain values.

use std::collections::BTreeSet;
use std::time::Duration;

use mesh_core::model::resource_id::ResourceId;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::ResourceObservation;
use mesh_providers::aws::cloudwatch::LagPoint;

use super::client::{Event, Instance, ReplicationStatus};
use super::source_cache::SourceCache;
use super::{FenceOutput, RebootOutput, caught_up, check_replica, promote, reboot, retention, security_groups};

const FENCED_AT: u64 = 1_700_000_010_000;

fn at(millis: u64) -> Timestamp {
    Timestamp::from_millis(millis)
}

fn id(region: &str, instance: &str) -> ResourceId {
    ResourceId::from_arn(&format!("arn:aws:rds:{region}:111122223333:db:{instance}")).expect("an ARN")
}

fn instance(status: &str) -> Instance {
    Instance {
        id: id("us-west-2", "replica"),
        resource_id: "db-REPLICA".to_owned(),
        engine: "postgres".to_owned(),
        db_cluster: None,
        status: status.to_owned(),
        security_groups: [("sg-closed".to_owned(), "active".to_owned())].into(),
        source: None,
        replication: Vec::new(),
        backup_retention_days: 7,
        backup_retention_pending: false,
        observed_at: at(FENCED_AT + 60_000),
    }
}

fn replica(status: &str) -> Instance {
    Instance { source: Some("arn:aws:rds:us-east-1:111122223333:db:primary".to_owned()), ..instance(status) }
}

fn groups(ids: &[&str]) -> BTreeSet<String> {
    ids.iter().map(|id| (*id).to_owned()).collect()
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
fn a_fence_is_done_when_only_the_fence_group_is_active_on_an_available_instance() {
    let state = |group: &str, state: &str, status: &str| Instance {
        security_groups: [(group.to_owned(), state.to_owned())].into(),
        ..instance(status)
    };
    for (current, expected) in [
        (state("sg-closed", "active", "available"), "satisfied"),
        (state("sg-closed", "active", "modifying"), "pending"),
        (state("sg-closed", "adding", "available"), "pending"),
        (state("sg-open", "active", "available"), "ready"),
        (state("sg-open", "active", "rebooting"), "pending"),
        (state("sg-open", "removing", "available"), "pending"),
        (state("sg-open", "active", "stopped"), "blocked"),
        (state("sg-open", "active", "incompatible-network"), "blocked"),
    ] {
        assert_eq!(
            kind(&security_groups::observe(&current, &groups(&["sg-closed"]), None, false)),
            expected,
            "{current:?}"
        );
    }
    let mut two = instance("available");
    two.security_groups.insert("sg-open".to_owned(), "active".to_owned());
    assert_eq!(kind(&security_groups::observe(&two, &groups(&["sg-closed"]), None, false)), "ready");
}

#[test]
fn an_accepted_call_is_waited_for_and_not_repeated() {
    let unfenced = instance("available");
    assert_eq!(kind(&security_groups::observe(&unfenced, &groups(&["sg-x"]), None, true)), "pending");
    assert_eq!(kind(&promote::observe(&replica("available"), &[], true)), "pending");
    assert_eq!(kind(&retention::observe(&unfenced, 14, true)), "pending");
    assert_eq!(kind(&reboot::observe(&unfenced, &[], &fence(), true)), "pending");
}

#[test]
fn the_fences_read_back_carries_groups_the_providers_time_and_the_events_of_restarts_until_then() {
    let listed = [event(FENCED_AT + 60_100, "DB instance restarted"), event(FENCED_AT + 60_200, "Backing up")];
    for (known_events, times) in [(None, None), (Some(&listed[..]), Some(vec![at(FENCED_AT + 60_100)]))] {
        let observed = security_groups::observe(&instance("available"), &groups(&["sg-closed"]), known_events, false);
        let ResourceObservation::Satisfied { read_back } = observed else { panic!("the fence holds") };
        let fenced: FenceOutput = serde_json::from_str(&read_back).expect("the reboot reads it");
        let expected = FenceOutput { provider_time_ms: at(FENCED_AT + 60_000), known_events_ms: times, ..fence() };
        assert_eq!(fenced, expected);
    }
}

/// The output of an agent that did not list events.
fn fence() -> FenceOutput {
    FenceOutput {
        security_groups: groups(&["sg-closed"]),
        provider_time_ms: at(FENCED_AT),
        known_events_ms: None,
        replica_of: None,
    }
}

fn event(millis: u64, message: &str) -> Event {
    Event { at: at(millis), message: message.to_owned() }
}

#[test]
fn a_restart_of_the_fences_own_second_or_before_never_counts_and_a_later_one_always_does() {
    let restarted = "DB instance restarted";
    for (events, expected) in [
        (vec![], "ready"),
        (vec![event(FENCED_AT - 1, restarted)], "ready"),
        (vec![event(FENCED_AT + 999, restarted)], "ready"),
        (vec![event(FENCED_AT + 1000, restarted)], "satisfied"),
        (vec![event(FENCED_AT + 5000, "DB instance shutdown")], "ready"),
        (vec![event(FENCED_AT + 500, "DB instance shutdown"), event(FENCED_AT + 2000, restarted)], "ready"),
        (vec![event(FENCED_AT + 1500, "DB instance shutdown"), event(FENCED_AT + 2000, restarted)], "satisfied"),
    ] {
        let observed = reboot::observe(&instance("available"), &events, &fence(), false);
        assert_eq!(kind(&observed), expected, "{events:?}");
    }
    let later = vec![event(FENCED_AT + 2000, restarted)];
    assert_eq!(kind(&reboot::observe(&instance("rebooting"), &later, &fence(), false)), "pending");
}

#[test]
fn a_restart_of_the_fences_own_second_counts_when_it_was_not_listed_right_after_the_fence() {
    let (down, up) = ("DB instance shutdown", "DB instance restarted");
    let known_events = |times: &[u64]| FenceOutput {
        known_events_ms: Some(times.iter().map(|time| at(FENCED_AT + time)).collect()),
        ..fence()
    };
    for (events, listed, expected) in [
        (vec![event(FENCED_AT + 500, down), event(FENCED_AT + 2000, up)], vec![], "satisfied"),
        (vec![event(FENCED_AT + 500, down), event(FENCED_AT + 700, up)], vec![], "satisfied"),
        // It was down already when the fence was seen.
        (vec![event(FENCED_AT + 500, down), event(FENCED_AT + 2000, up)], vec![500], "ready"),
        (vec![event(FENCED_AT + 500, down), event(FENCED_AT + 700, up)], vec![500, 700], "ready"),
        // One before the fence does not hide ours.
        (
            vec![
                event(FENCED_AT + 100, down),
                event(FENCED_AT + 200, up),
                event(FENCED_AT + 500, down),
                event(FENCED_AT + 2000, up),
            ],
            vec![100, 200],
            "satisfied",
        ),
        // Listed late, but of an earlier second.
        (vec![event(FENCED_AT - 200, down), event(FENCED_AT + 300, up)], vec![], "ready"),
        // It is unknown whether the shutdown came before or after the observation.
        (vec![event(FENCED_AT + 300, up)], vec![], "ready"),
        (vec![event(FENCED_AT + 1000, up)], vec![], "satisfied"),
    ] {
        let observed = reboot::observe(&instance("available"), &events, &known_events(&listed), false);
        assert_eq!(kind(&observed), expected, "{events:?} known {listed:?}");
    }
}

#[test]
fn the_reboot_waits_for_the_next_second_only_if_no_events_were_listed() {
    let early = Instance { observed_at: at(FENCED_AT), ..instance("available") };
    assert_eq!(kind(&reboot::observe(&early, &[], &fence(), false)), "pending");
    let with_events = FenceOutput { known_events_ms: Some(Vec::new()), ..fence() };
    assert_eq!(kind(&reboot::observe(&early, &[], &with_events, false)), "ready");
}

#[test]
fn a_replica_is_not_fenced_unless_it_was_promoted() {
    assert_eq!(security_groups::skip_if_replica(&instance("available")), None, "a primary is fenced");
    assert_eq!(security_groups::skip_if_replica(&replica("modifying")).as_ref().map(kind), Some("pending"));
    let Some(ResourceObservation::Satisfied { read_back }) = security_groups::skip_if_replica(&replica("available"))
    else {
        panic!("a replica accepts no writes")
    };
    let fence: FenceOutput = serde_json::from_str(&read_back).expect("the reboot reads it");
    assert_eq!(kind(&reboot::observe(&replica("available"), &[], &fence, false)), "satisfied", "it is not restarted");
    assert_eq!(kind(&reboot::observe(&instance("available"), &[], &fence, false)), "blocked");
}

#[test]
fn an_externally_lifted_fence_blocks_the_reboot() {
    let mut lifted = instance("available");
    lifted.security_groups = [("sg-open".to_owned(), "active".to_owned())].into();
    let later = vec![event(FENCED_AT + 2000, "DB instance restarted")];
    assert_eq!(kind(&reboot::observe(&lifted, &later, &fence(), false)), "blocked");
}

#[test]
fn a_promotion_is_done_when_the_instance_serves_without_a_source() {
    for (current, expected) in [
        (instance("available"), "satisfied"),
        (instance("modifying"), "pending"),
        (instance("backing-up"), "satisfied"),
        (replica("backing-up"), "pending"),
        (instance("modify-failed"), "blocked"),
        (replica("available"), "ready"),
        (replica("modifying"), "pending"),
        (replica("failed"), "blocked"),
    ] {
        assert_eq!(kind(&promote::observe(&current, &[], false)), expected, "{current:?}");
    }
}

#[test]
fn only_the_effective_backup_retention_counts() {
    let pending = Instance { backup_retention_pending: true, ..instance("available") };
    for (current, days, expected) in [
        (instance("available"), 7, "satisfied"),
        (instance("available"), 14, "ready"),
        (instance("modifying"), 14, "pending"),
        (replica("available"), 7, "pending"),
        (pending, 7, "pending"),
    ] {
        assert_eq!(kind(&retention::observe(&current, days, false)), expected, "{current:?}");
    }
}

#[test]
fn a_replica_has_caught_up_when_its_lag_reaches_back_to_after_the_restart() {
    let rebooted = RebootOutput { restarted_at_ms: at(FENCED_AT + 2500), provider_time_ms: at(FENCED_AT + 2000) };
    let point = |millis: u64, lag_ms: u64| LagPoint { at: at(millis), lag: Duration::from_millis(lag_ms) };
    for (lag, expected) in [
        (vec![], "pending"),
        (vec![point(FENCED_AT + 2499, 0)], "pending"),
        (vec![point(FENCED_AT + 2500, 0)], "satisfied"),
        (vec![point(FENCED_AT + 60_000, 59_000)], "pending"),
        (vec![point(FENCED_AT + 60_000, 57_500)], "satisfied"),
    ] {
        assert_eq!(kind(&caught_up::observe(&replica("available"), &lag, Some(&rebooted))), expected, "{lag:?}");
    }
    assert_eq!(kind(&caught_up::observe(&replica("available"), &[], None)), "pending");
    let promoted = caught_up::observe(&instance("available"), &[], None);
    assert!(
        matches!(&promoted, ResourceObservation::Satisfied { read_back } if read_back.contains("it lacks")),
        "{promoted:?}"
    );
}

#[test]
fn broken_replication_is_given_the_time_to_reconnect_after_the_reboot_and_then_never_catches_up() {
    let restarted = |ago_ms: u64| {
        let at = at(FENCED_AT + 60_000 - ago_ms);
        Some(RebootOutput { restarted_at_ms: at, provider_time_ms: at })
    };
    for (status, normal, rebooted, expected) in [
        ("replicating", true, None, "pending"),
        ("error", false, None, "blocked"),
        ("error", false, restarted(59_999), "pending"),
        ("error", false, restarted(60_000), "blocked"),
        ("terminated", true, restarted(1000), "blocked"),
    ] {
        let replication = vec![ReplicationStatus { status: status.to_owned(), normal, message: String::new() }];
        let current = Instance { replication, ..replica("available") };
        assert_eq!(kind(&caught_up::observe(&current, &[], rebooted.as_ref())), expected, "{status} {rebooted:?}");
    }
}

fn unfenced(current: Instance) -> Instance {
    Instance { security_groups: [("sg-open".to_owned(), "active".to_owned())].into(), ..current }
}

#[test]
fn a_target_can_take_over_only_as_a_serving_unfenced_replica_of_the_old_primary() {
    let aurora = |current: Instance| Instance { engine: "aurora-postgresql".to_owned(), ..current };
    let member = |current: Instance| Instance { db_cluster: Some("orders".to_owned()), ..current };
    for (current, source, expected) in [
        (unfenced(replica("available")), "primary", "satisfied"),
        (unfenced(replica("storage-optimization")), "primary", "satisfied"),
        (unfenced(replica("available")), "PRIMARY", "satisfied"),
        (unfenced(replica("available")), "other", "blocked"),
        (replica("available"), "primary", "blocked"),
        (unfenced(replica("modifying")), "primary", "pending"),
        (unfenced(replica("failed")), "primary", "blocked"),
        (aurora(unfenced(replica("available"))), "primary", "blocked"),
        (member(unfenced(replica("available"))), "primary", "blocked"),
    ] {
        let source = id("us-east-1", source);
        let observation = check_replica::observe(&current, &source, "sg-closed", true, None);
        assert_eq!(kind(&observation), expected, "{current:?} of {source}: {observation:?}");
    }
}

#[test]
fn a_closed_group_that_is_being_removed_is_no_fence() {
    for (state, expected) in [("adding", "blocked"), ("active", "blocked"), ("removing", "satisfied")] {
        let mut current = unfenced(replica("available"));
        current.security_groups.insert("sg-closed".to_owned(), state.to_owned());
        let observation = check_replica::observe(&current, &id("us-east-1", "primary"), "sg-closed", false, None);
        assert_eq!(kind(&observation), expected, "{state}: {observation:?}");
    }
}

#[test]
fn a_standalone_target_counts_only_if_it_was_seen_to_replicate_from_the_old_primary() {
    let desired = id("us-east-1", "primary");
    for (standalone_ok, former, expected) in [
        (true, Some(desired.clone()), "satisfied"),
        (true, Some(id("us-east-1", "other")), "blocked"),
        (true, Some(id("eu-central-1", "primary")), "blocked"),
        (true, None, "blocked"),
        // It had write authority, and has the data of that time.
        (false, Some(desired.clone()), "blocked"),
    ] {
        let current = unfenced(instance("available"));
        let observation = check_replica::observe(&current, &desired, "sg-closed", standalone_ok, former.as_ref());
        assert_eq!(kind(&observation), expected, "{former:?}: {observation:?}");
        assert_eq!(
            crate::tests::test_jobs::reports_standalone(&observation),
            standalone_ok,
            "clients may write there: {observation:?}"
        );
    }
}

#[test]
fn the_last_source_of_a_replica_is_remembered_for_that_instance_alone() {
    let sources = SourceCache::default();
    assert_eq!(sources.source_of(&instance("available")), None, "it was never seen");
    sources.record(&replica("available"));
    sources.record(&instance("available"));
    assert_eq!(sources.source_of(&instance("available")), Some(id("us-east-1", "primary")));
    let same_name = Instance { resource_id: "db-OTHER".to_owned(), ..instance("available") };
    assert_eq!(sources.source_of(&same_name), None);
    sources.record(&same_name);
    assert_eq!(sources.source_of(&instance("available")), None);
}

#[test]
fn a_replica_of_a_primary_with_the_same_name_elsewhere_is_never_promoted() {
    let desired = id("us-east-1", "orders");
    for (source, expected) in [
        ("arn:aws:rds:us-east-1:111122223333:db:orders", "satisfied"),
        ("arn:aws:rds:eu-central-1:111122223333:db:orders", "blocked"),
        ("arn:aws:rds:us-east-1:444455556666:db:orders", "blocked"),
        ("arn:aws:rds:us-east-1:111122223333:cluster:orders", "blocked"),
        // A source in the replica's own region has no ARN.
        ("orders", "blocked"),
    ] {
        let current = unfenced(Instance { source: Some(source.to_owned()), ..instance("available") });
        let observation = check_replica::observe(&current, &desired, "sg-closed", false, None);
        assert_eq!(kind(&observation), expected, "{source}: {observation:?}");
    }
}

#[test]
fn a_replica_whose_replication_broke_can_be_promoted_and_is_reported() {
    let source = id("us-east-1", "orders");
    let output = |normal| {
        let replication = ReplicationStatus { status: "error".to_owned(), normal, message: "no slot".to_owned() };
        let from = Some("arn:aws:rds:us-east-1:111122223333:db:orders".to_owned());
        let current = unfenced(Instance { source: from, replication: vec![replication], ..instance("available") });
        match check_replica::observe(&current, &source, "sg-closed", false, None) {
            ResourceObservation::Satisfied { read_back } => read_back,
            other => panic!("{other:?}"),
        }
    };
    assert!(output(false).contains(r#""replication_broken":"error: no slot""#), "{}", output(false));
    assert!(!output(true).contains("replication_broken"), "{}", output(true));
}

#[test]
fn an_instance_whose_storage_is_optimized_for_a_day_is_fenced_rebooted_and_promoted() {
    let busy = |current: Instance| Instance { status: "storage-optimization".to_owned(), ..current };
    let unfenced = busy(unfenced(instance("available")));
    assert_eq!(kind(&security_groups::observe(&unfenced, &groups(&["sg-closed"]), None, false)), "ready");
    assert_eq!(kind(&reboot::observe(&busy(instance("available")), &[], &fence(), false)), "ready");
    assert_eq!(kind(&promote::observe(&busy(replica("available")), &[], false)), "ready");
    assert_eq!(kind(&promote::observe(&busy(instance("available")), &[], true)), "satisfied");
}
