//! Rules of the table actions, as tables over plain values.

use std::time::Duration;

use mesh_core::model::ids::RegionId;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::ResourceObservation;
use mesh_providers::aws::cloudwatch::{LagPoint, LagReading};

use super::client::Table;
use super::{lag, replica};
use crate::tests::test_jobs;

fn region(name: &str) -> RegionId {
    RegionId::new(name).expect("a region")
}

fn table(status: &str, replicas: &[(&str, &str)]) -> Table {
    let replicas = replicas.iter().map(|(region, status)| ((*region).to_owned(), (*status).to_owned())).collect();
    Table { status: status.to_owned(), replicas, is_strongly_consistent: false }
}

#[test]
fn a_replica_serves_when_it_is_active_and_shares_a_global_table_with_the_source_region() {
    for (description, expected) in [
        (table("ACTIVE", &[("us-east-1", "ACTIVE")]), "satisfied"),
        (table("UPDATING", &[("us-east-1", "ACTIVE"), ("us-west-2", "ACTIVE")]), "satisfied"),
        (table("ACTIVE", &[("us-east-1", "REGION_DISABLED")]), "satisfied"),
        (table("ACTIVE", &[("us-east-1", "INACCESSIBLE_ENCRYPTION_CREDENTIALS")]), "blocked"),
        (table("ACTIVE", &[("us-east-1", "REPLICATION_NOT_AUTHORIZED")]), "blocked"),
        (table("CREATING", &[("us-east-1", "ACTIVE")]), "pending"),
        (table("ACTIVE", &[("us-east-1", "ACTIVE"), ("us-west-2", "CREATING")]), "pending"),
        (table("ACTIVE", &[("us-east-1", "CREATING")]), "pending"),
        (table("ACTIVE", &[]), "blocked"),
        (table("ACTIVE", &[("eu-west-1", "ACTIVE")]), "blocked"),
        (table("ACTIVE", &[("us-east-1", "DELETING")]), "blocked"),
        (table("INACCESSIBLE_ENCRYPTION_CREDENTIALS", &[("us-east-1", "ACTIVE")]), "blocked"),
        (table("ARCHIVED", &[("us-east-1", "ACTIVE")]), "blocked"),
    ] {
        let observation = replica::observe(&description, "orders", &region("us-west-2"), &region("us-east-1"));
        assert_eq!(test_jobs::kind(&observation), expected, "{description:?}: {observation:?}");
    }
}

#[test]
fn the_read_back_names_every_replica_this_regions_own_too() {
    let description = table("ACTIVE", &[("us-east-1", "ACTIVE")]);
    let ResourceObservation::Satisfied { read_back } =
        replica::observe(&description, "orders", &region("us-west-2"), &region("us-east-1"))
    else {
        panic!("it serves");
    };
    assert_eq!(read_back, r#"{"replicas":{"us-east-1":"ACTIVE","us-west-2":"ACTIVE"},"status":"ACTIVE"}"#);
}

#[test]
fn the_newest_latency_decides_and_a_dead_region_has_none_to_wait_for() {
    let point = |at, ms| LagPoint { at: Timestamp::from_millis(at), lag: Duration::from_millis(ms) };
    let measured = |points: &[LagPoint]| LagReading::Measured(points.to_vec());
    for (latency, expected, fragment) in [
        (measured(&[point(1, 9000), point(2, 800)]), "satisfied", r#"{"at_ms":2,"lag_ms":800}"#),
        (measured(&[point(1, 1000)]), "satisfied", r#""lag_ms":1000"#),
        (measured(&[point(1, 800), point(2, 9000)]), "pending", "9000 ms behind"),
        (measured(&[]), "satisfied", r#""lag_ms":null"#),
        (LagReading::Unreachable("connect timeout".to_owned()), "satisfied", "connect timeout"),
    ] {
        let observation = lag::observe(&latency, &region("us-east-1"), Duration::from_secs(1));
        assert_eq!(test_jobs::kind(&observation), expected, "{latency:?}: {observation:?}");
        assert!(format!("{observation:?}").replace("\\\"", "\"").contains(fragment), "{fragment} in {observation:?}");
    }
}
