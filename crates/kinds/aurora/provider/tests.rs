//! Rules of the steps, as tables over what AWS shows.

use mesh_core::model::resource_id::ResourceId;
use mesh_core::plan::job::ResourceObservation;

use super::*;
use crate::tests::test_jobs::kind;

fn member(region: &str, name: &str, is_writer: bool, synchronization: &str) -> GlobalClusterMember {
    let arn = format!("arn:aws:rds:{region}:123456789012:cluster:{name}");
    let id = ResourceId::from_arn(&arn).expect("an ARN");
    GlobalClusterMember { arn, id, is_writer, synchronization: Some(synchronization.to_owned()) }
}

/// A global cluster with the given writer, and the given synchronization status of the old region's cluster.
fn global(writer: &str, old: &str, failover_status: Option<&str>) -> GlobalCluster {
    GlobalCluster {
        name: "shop".to_owned(),
        status: "available".to_owned(),
        engine_version: "16.4".to_owned(),
        members: vec![
            member("us-east-1", "shop-east", writer == "east", old),
            member("us-west-2", "shop-west", writer == "west", "connected"),
            member("eu-west-1", "shop-europe", writer == "europe", "connected"),
        ],
        failover_status: failover_status.map(str::to_owned),
    }
}

fn params(step: AuroraStep) -> StepParams<Aurora, AuroraStep> {
    let region = |name: &str| RegionId::new(name).expect("a region");
    let clusters =
        [(region("us-east-1"), "Shop-East".to_owned()), (region("us-west-2"), "shop-west".to_owned())].into();
    let resource = Aurora { global_cluster: "shop".to_owned(), clusters };
    StepParams::new(resource, step, &region("us-east-1"), &region("us-west-2"))
}

fn db(status: &str, instances: usize) -> DbCluster {
    DbCluster { status: status.to_owned(), engine_version: "16.4".to_owned(), instances }
}

#[test]
fn the_old_region_is_fenced_by_a_switchover_or_once_its_cluster_is_a_replica() {
    for (global, accepted, expected) in [
        (global("east", "connected", None), false, "ready"),
        (global("east", "connected", None), true, "pending"),
        (global("east", "connected", Some("switching-over")), false, "pending"),
        (global("west", "pending-resync", None), true, "satisfied"),
        // During a failover, AWS immediately reports the old cluster as a reader, without having verified it.
        (global("west", "pending-resync", None), false, "pending"),
        (global("west", "connected", None), false, "satisfied"),
        (global("europe", "connected", None), false, "satisfied"),
    ] {
        let clusters = StepMembers::for_step(&params(AuroraStep::Switchover), &global);
        assert_eq!(kind(&observe_switchover(&clusters, accepted)), expected, "{global:?} {accepted}");
    }
    let mut detached = global("west", "connected", None);
    detached.members.remove(0);
    let observation = observe_switchover(&StepMembers::for_step(&params(AuroraStep::Switchover), &detached), false);
    assert_eq!(kind(&observation), "blocked", "a cluster that was taken out writes automatically");
}

/// Until a switchover ends, AWS shows the old writer as the writer.
#[test]
fn a_switchover_in_progress_is_rolled_back_after_it_ends() {
    for (global, expected) in [
        (global("east", "connected", Some("pending")), "pending"),
        (global("west", "connected", None), "ready"),
        (global("east", "connected", None), "satisfied"),
    ] {
        let clusters = StepMembers::for_step(&params(AuroraStep::SwitchBack), &global);
        assert_eq!(kind(&observe_writer_change(&clusters, clusters.source, false)), expected, "{global:?}");
    }
}

#[test]
fn a_run_does_not_wait_for_a_writer_that_went_to_another_region() {
    for (writer, expected) in [("east", "pending"), ("west", "satisfied"), ("europe", "blocked")] {
        let global = global(writer, "connected", None);
        assert_eq!(
            kind(&observe_new_writer(&StepMembers::for_step(&params(AuroraStep::AwaitWriter), &global))),
            expected,
            "{writer}"
        );
    }
}

#[test]
fn a_writer_that_is_being_backed_up_serves() {
    for (status, failover_status, expected) in [
        ("available", None, "satisfied"),
        ("backing-up", None, "satisfied"),
        ("modifying", Some("failing-over"), "pending"),
        ("failing-over", None, "pending"),
    ] {
        let global = global("west", "connected", failover_status);
        let clusters = StepMembers::for_step(&params(AuroraStep::Promote), &global);
        assert_eq!(kind(&observe_availability(&clusters, &db(status, 1))), expected, "{status} {failover_status:?}");
    }
}

#[test]
fn a_switchover_is_requested_in_the_writers_region_with_the_targets_arn() {
    let global = global("east", "connected", None);
    let ResourceObservation::Ready { before } =
        observe_switchover(&StepMembers::for_step(&params(AuroraStep::Switchover), &global), false)
    else {
        panic!("it can be called")
    };
    let WriterChange { to, writer_region } = serde_json::from_str(&before).expect("its own words");
    assert_eq!((to.as_str(), writer_region.as_str()), (global.members[1].arn.as_str(), "us-east-1"));
}

#[test]
fn nothing_is_fenced_for_a_target_that_could_not_take_over() {
    let outcome = |writer: &str, db: &DbCluster| {
        let global = global(writer, "connected", None);
        kind(&check(&StepMembers::for_step(&params(AuroraStep::Check), &global), db))
    };
    assert_eq!(outcome("east", &db("available", 1)), "satisfied");
    assert_eq!(outcome("west", &db("available", 1)), "satisfied", "somebody switched over already");
    assert_eq!(outcome("europe", &db("available", 1)), "blocked", "the service is not where its writer is");
    assert_eq!(outcome("east", &db("available", 0)), "blocked", "no instance");
    assert_eq!(outcome("east", &db("upgrading", 1)), "pending");
    let mut without_target = global("east", "connected", None);
    without_target.members.remove(1);
    let observation = check(&StepMembers::for_step(&params(AuroraStep::Check), &without_target), &db("available", 1));
    assert!(
        matches!(observation, ResourceObservation::Blocked { reason } if reason.to_string().contains("not a member of the global cluster shop"))
    );
}

#[test]
fn a_switchover_begins_only_when_the_lag_is_low() {
    let at = Timestamp::from_millis(7);
    assert_eq!(kind(&observe_lag(Some((Duration::from_millis(80), at)))), "satisfied");
    assert_eq!(kind(&observe_lag(Some((Duration::from_secs(90), at)))), "pending");
    assert_eq!(kind(&observe_lag(None)), "pending", "no lag was published: nobody knows");
}
