//! After an outage of the coordinators, the old region gets no lease until an emergency order is ruled out.

use std::time::Duration;

use super::{assert_accepted, assert_refused, enroll};
use crate::controller::leases::LeaseTable;
use crate::controller::leases::continuity::{ContinuityLimits, ContinuityTracker};
use crate::fixtures::{EAST, WEST, agent, at, cluster, region, service};
use crate::lease::LeaseAck;
use crate::manifest::Fence;
use crate::model::ids::Generation;
use crate::state::{ClusterState, Command, RefusalCode};

const LIMITS: ContinuityLimits =
    ContinuityLimits { outage: Duration::from_secs(30), agent_timeout: Duration::from_secs(6) };
const ALL: [&str; 4] = ["east-a", "east-b", "west-a", "west-b"];

/// A leader that was just elected, in a mesh where two people can give an order.
struct Leader {
    cluster: ClusterState,
    lease_table: LeaseTable,
    continuity: ContinuityTracker,
    second: u64,
}

impl Leader {
    fn elected() -> Self {
        let mut cluster = cluster();
        enroll(&mut cluster);
        let leased = cluster.services.get_mut(&service("shop")).expect("it was applied");
        leased.manifest.fence.fences = vec![Fence::LeaseEndpoint { reaction: Duration::from_secs(5) }];
        Self { cluster, lease_table: LeaseTable::default(), continuity: ContinuityTracker::default(), second: 0 }
    }

    fn report(&mut self, name: &str, min_generation: u64, writes: Option<Generation>, ruled_out_ago: Option<u64>) {
        let now = Duration::from_secs(self.second);
        let ack = LeaseAck {
            min_generation: Generation(min_generation),
            promise_remaining: Duration::ZERO,
            promise_expired_for: Duration::MAX,
            writes,
            peers_version: 0,
        };
        self.lease_table.record_ack(&service("shop"), &agent(name), ack, now);
        self.continuity.record_report(&agent(name), ruled_out_ago.map(Duration::from_secs), LIMITS, now);
    }

    /// These agents ping for so many seconds. Returns whether the east may get a lease then.
    fn advance(&mut self, seconds: u64, names: &[&str]) -> bool {
        for _ in 0..seconds {
            self.second += 1;
            names.iter().for_each(|name| self.report(name, 0, None, None));
            let now = Duration::from_secs(self.second);
            self.continuity.update(&self.cluster, &self.lease_table, LIMITS, now);
            for command in self.continuity.due(&self.cluster, LIMITS, now) {
                assert_accepted(&mut self.cluster, at(self.second), &command);
            }
        }
        self.continuity.permits_lease(&service("shop"), &region(EAST))
    }

    fn alert_texts(&self) -> Vec<String> {
        crate::alerts::conditions(&self.cluster, at(self.second)).into_iter().map(|condition| condition.text).collect()
    }
}

#[test]
fn the_old_region_waits_for_every_agent_that_could_have_run_an_emergency_failover_and_people_are_alerted() {
    let mut leader = Leader::elected();
    assert!(!leader.advance(3, &ALL[..3]));
    assert!(leader.alert_texts().is_empty(), "agents get the time to reconnect");
    assert!(!leader.advance(600, &ALL[..3]), "time proves nothing");
    assert!(matches!(&leader.alert_texts()[..], [text] if text.contains("have not reported since: west-b.")));
    assert!(!leader.continuity.has_ruled_out_all(), "or the next leader would not wait");
    assert!(leader.continuity.permits_lease(&service("shop"), &region(WEST)), "it would be the order's own target");
    assert!(leader.advance(1, &ALL) && leader.alert_texts().is_empty());
    assert!(leader.advance(600, &ALL[..2]), "while this leader answers, no order begins");
}

#[test]
fn a_leader_that_regains_its_quorum_in_the_same_term_waits_too() {
    let mut leader = Leader::elected();
    assert!(leader.advance(5, &ALL));
    leader.report("east-b", 0, Some(Generation(0)), None);
    leader.second += 40;
    assert!(!leader.advance(10, &ALL[..1]), "reports from before the outage do not count");
}

#[test]
fn an_agent_that_knows_a_newer_generation_rules_nothing_out() {
    let mut leader = Leader::elected();
    leader.report("west-b", 1_000, None, None);
    assert!(!leader.advance(1, &ALL[..3]));
}

#[test]
fn nothing_waits_if_no_emergency_failover_was_possible() {
    let mut short = Leader::elected();
    short.report("east-a", 0, None, Some(3));
    assert!(short.advance(100, &ALL[..1]), "an ordinary election");
    let mut long = Leader::elected();
    long.report("east-a", 0, None, Some(30));
    assert!(!long.advance(1, &ALL[..1]));

    let mut extended = Leader::elected();
    let granted = extended.cluster.services[&service("shop")].authority[&region(EAST)].generation;
    extended.report("east-b", granted.0, Some(granted), None);
    assert!(extended.advance(100, &ALL[..1]), "the east has kept its right through the outage");

    let mut single_owner = Leader::elected();
    single_owner.cluster.keys.retain(|_, key| key.owner == "ann");
    assert!(single_owner.advance(1, &ALL[..1]), "one person cannot sign an order");
}

#[test]
fn a_person_ends_the_wait_only_for_the_active_region() {
    let mut leader = Leader::elected();
    assert!(!leader.advance(10, &ALL[..2]));
    let set_enabled = |writer: Option<&str>| Command::SetEnabled {
        service: service("shop"),
        enabled: true,
        writer: writer.map(region),
        by: "ann".to_owned(),
    };
    assert_eq!(assert_refused(&mut leader.cluster, at(10), &set_enabled(Some(WEST))), RefusalCode::Precondition);
    assert_accepted(&mut leader.cluster, at(10), &set_enabled(None));
    assert!(!leader.advance(1, &ALL[..2]), "arming alone confirms nothing");
    assert_accepted(&mut leader.cluster, at(11), &set_enabled(Some(EAST)));
    assert!(leader.advance(1, &ALL[..2]));
    assert_eq!(leader.cluster.services[&service("shop")].missing_reports, None, "it does not cover the next outage");
}
