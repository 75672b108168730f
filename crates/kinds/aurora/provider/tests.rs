//! Rules of the steps, as tables over what AWS shows.

use mesh_core::model::resource_id::ResourceId;
use mesh_core::plan::job::Observation;

use super::*;
use crate::tests::test_jobs::kind;

fn member(region: &str, name: &str, writes: bool, synchronization: &str) -> Member {
    let arn = format!("arn:aws:rds:{region}:123456789012:cluster:{name}");
    let id = ResourceId::of_arn(&arn).expect("an ARN");
    Member { arn, id, writes, synchronization: Some(synchronization.to_owned()) }
}

/// `writer` of the two regions, and how the old region's cluster stands to it.
fn global(writer: &str, old: &str, moving: Option<&str>) -> GlobalCluster {
    GlobalCluster {
        name: "shop".to_owned(),
        status: "available".to_owned(),
        engine_version: "16.4".to_owned(),
        members: vec![
            member("us-east-1", "shop-east", writer == "east", old),
            member("us-west-2", "shop-west", writer == "west", "connected"),
            member("eu-west-1", "shop-europe", writer == "europe", "connected"),
        ],
        moving: moving.map(str::to_owned),
    }
}

fn params(step: Step) -> StepParams<Aurora, Step> {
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
fn the_old_region_is_closed_by_a_switchover_or_once_aws_has_made_its_cluster_a_replica() {
    for (global, accepted, expected) in [
        (global("east", "connected", None), false, "ready"),
        (global("east", "connected", None), true, "pending"),
        (global("east", "connected", Some("switching-over")), false, "pending"),
        (global("west", "pending-resync", None), true, "satisfied"),
        // A failover says at once that it writes no more, and cannot know it.
        (global("west", "pending-resync", None), false, "pending"),
        (global("west", "connected", None), false, "satisfied"),
        (global("europe", "connected", None), false, "satisfied"),
    ] {
        let clusters = Clusters::for_step(&params(Step::HandOver), &global);
        assert_eq!(kind(&handed_over(&clusters, accepted)), expected, "{global:?} {accepted}");
    }
    let mut alone = global("west", "connected", None);
    alone.members.remove(0);
    let seen = handed_over(&Clusters::for_step(&params(Step::HandOver), &alone), false);
    assert_eq!(kind(&seen), "blocked", "a cluster that was taken out writes by itself");
}

/// Until a switchover ends, AWS shows the old writer as the writer.
#[test]
fn a_switchover_that_is_under_way_is_taken_back_when_it_has_ended() {
    for (global, expected) in [
        (global("east", "connected", Some("pending")), "pending"),
        (global("west", "connected", None), "ready"),
        (global("east", "connected", None), "satisfied"),
    ] {
        let clusters = Clusters::for_step(&params(Step::HandBack), &global);
        assert_eq!(kind(&moved(&clusters, clusters.source, false)), expected, "{global:?}");
    }
}

#[test]
fn a_run_does_not_wait_for_a_writer_that_went_to_another_region() {
    for (writer, expected) in [("east", "pending"), ("west", "satisfied"), ("europe", "blocked")] {
        let global = global(writer, "connected", None);
        assert_eq!(kind(&arrived(&Clusters::for_step(&params(Step::AwaitHandedOver), &global))), expected, "{writer}");
    }
}

#[test]
fn a_writer_that_is_being_backed_up_serves() {
    for (status, moving, expected) in [
        ("available", None, "satisfied"),
        ("backing-up", None, "satisfied"),
        ("modifying", Some("failing-over"), "pending"),
        ("failing-over", None, "pending"),
    ] {
        let global = global("west", "connected", moving);
        let clusters = Clusters::for_step(&params(Step::Promote), &global);
        assert_eq!(kind(&serving(&clusters, &db(status, 1))), expected, "{status} {moving:?}");
    }
}

#[test]
fn a_switchover_is_asked_for_in_the_region_of_the_writer_and_names_the_target_by_its_arn() {
    let global = global("east", "connected", None);
    let Observation::Ready { before } = handed_over(&Clusters::for_step(&params(Step::HandOver), &global), false)
    else {
        panic!("it can be called")
    };
    let Move { to, writer_region } = serde_json::from_str(&before).expect("its own words");
    assert_eq!((to.as_str(), writer_region.as_str()), (global.members[1].arn.as_str(), "us-east-1"));
}

#[test]
fn nothing_is_closed_for_a_target_that_could_not_take_over() {
    let of = |writer: &str, db: &DbCluster| {
        let global = global(writer, "connected", None);
        kind(&check(&Clusters::for_step(&params(Step::Check), &global), db))
    };
    assert_eq!(of("east", &db("available", 1)), "satisfied");
    assert_eq!(of("west", &db("available", 1)), "satisfied", "somebody switched over already");
    assert_eq!(of("europe", &db("available", 1)), "blocked", "the service is not where its writer is");
    assert_eq!(of("east", &db("available", 0)), "blocked", "no instance");
    assert_eq!(of("east", &db("upgrading", 1)), "pending");
    let mut without = global("east", "connected", None);
    without.members.remove(1);
    let seen = check(&Clusters::for_step(&params(Step::Check), &without), &db("available", 1));
    assert!(
        matches!(seen, Observation::Blocked { reason } if reason.to_string().contains("not a member of the global cluster shop"))
    );
}

#[test]
fn a_switchover_begins_only_when_little_is_left_to_copy() {
    let at = Timestamp::from_millis(7);
    assert_eq!(kind(&near(Some((Duration::from_millis(80), at)))), "satisfied");
    assert_eq!(kind(&near(Some((Duration::from_secs(90), at)))), "pending");
    assert_eq!(kind(&near(None)), "pending", "no lag was published: nobody knows");
}
