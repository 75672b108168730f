//! After an outage of the coordinators, the old region gets no lease until an emergency order is ruled out.

use std::time::Duration;

use super::{accepted, enroll, refused};
use crate::controller::leases::Ledger;
use crate::controller::leases::continuity::{Continuity, Limits};
use crate::fixtures::{EAST, WEST, agent, at, fleet, region, service};
use crate::lease::Ack;
use crate::manifest::Fence;
use crate::model::ids::Generation;
use crate::state::{Command, Fleet, RefusalCode};

const LIMITS: Limits = Limits { outage: Duration::from_secs(30), agent_silence: Duration::from_secs(6) };
const ALL: [&str; 4] = ["east-a", "east-b", "west-a", "west-b"];

/// A leader that was just elected, in a mesh where two people can give an order.
struct Leader {
    fleet: Fleet,
    ledger: Ledger,
    continuity: Continuity,
    second: u64,
}

impl Leader {
    fn elected() -> Self {
        let mut fleet = fleet();
        enroll(&mut fleet);
        let leased = fleet.services.get_mut(&service("maip")).expect("it was applied");
        leased.manifest.fence.fences = vec![Fence::LeaseEndpoint { reaction: Duration::from_secs(5) }];
        Self { fleet, ledger: Ledger::default(), continuity: Continuity::default(), second: 0 }
    }

    fn report(&mut self, name: &str, floor: u64, writes: Option<Generation>, ruled_out_ago: Option<u64>) {
        let now = Duration::from_secs(self.second);
        let ack =
            Ack { floor: Generation(floor), promise_left: Duration::ZERO, free_for: Duration::MAX, writes, asks: 0 };
        self.ledger.acknowledged(&service("maip"), &agent(name), ack, now);
        self.continuity.note_report(&agent(name), ruled_out_ago.map(Duration::from_secs), LIMITS, now);
    }

    /// These agents ping for so many seconds. Returns whether the east may get a lease then.
    fn play(&mut self, seconds: u64, names: &[&str]) -> bool {
        for _ in 0..seconds {
            self.second += 1;
            names.iter().for_each(|name| self.report(name, 0, None, None));
            let now = Duration::from_secs(self.second);
            self.continuity.update(&self.fleet, &self.ledger, LIMITS, now);
            for command in self.continuity.due(&self.fleet, LIMITS, now) {
                accepted(&mut self.fleet, at(self.second), &command);
            }
        }
        self.continuity.permits_lease(&service("maip"), &region(EAST))
    }

    fn needs_a_person(&self) -> Vec<String> {
        crate::alerts::items(&self.fleet, at(self.second)).into_iter().map(|item| item.text).collect()
    }
}

#[test]
fn the_old_region_waits_for_every_agent_that_could_have_carried_out_an_order_and_people_are_asked() {
    let mut leader = Leader::elected();
    assert!(!leader.play(3, &ALL[..3]));
    assert!(leader.needs_a_person().is_empty(), "agents get the time to reconnect");
    assert!(!leader.play(600, &ALL[..3]), "time proves nothing");
    assert!(matches!(&leader.needs_a_person()[..], [text] if text.contains("have not reported since: west-b.")));
    assert!(!leader.continuity.has_ruled_out_all(), "or the next leader would not wait");
    assert!(leader.continuity.permits_lease(&service("maip"), &region(WEST)), "it would be the order's own target");
    assert!(leader.play(1, &ALL) && leader.needs_a_person().is_empty());
    assert!(leader.play(600, &ALL[..2]), "while this leader answers, no order begins");
}

#[test]
fn a_leader_that_regains_its_quorum_in_the_same_term_waits_too() {
    let mut leader = Leader::elected();
    assert!(leader.play(5, &ALL));
    leader.report("east-b", 0, Some(Generation(0)), None);
    leader.second += 40;
    assert!(!leader.play(10, &ALL[..1]), "reports from before the outage do not count");
}

#[test]
fn an_agent_that_knows_a_newer_generation_rules_nothing_out() {
    let mut leader = Leader::elected();
    leader.report("west-b", 1_000, None, None);
    assert!(!leader.play(1, &ALL[..3]));
}

#[test]
fn nothing_waits_if_no_order_can_have_been_given() {
    let mut short = Leader::elected();
    short.report("east-a", 0, None, Some(3));
    assert!(short.play(100, &ALL[..1]), "an ordinary election");
    let mut long = Leader::elected();
    long.report("east-a", 0, None, Some(30));
    assert!(!long.play(1, &ALL[..1]));

    let mut held = Leader::elected();
    let granted = held.fleet.services[&service("maip")].authority[&region(EAST)].generation;
    held.report("east-b", granted.0, Some(granted), None);
    assert!(held.play(100, &ALL[..1]), "the east has kept its right through the outage");

    let mut alone = Leader::elected();
    alone.fleet.keys.retain(|_, key| key.owner == "ann");
    assert!(alone.play(1, &ALL[..1]), "one person cannot sign an order");
}

#[test]
fn a_person_ends_the_wait_only_for_the_active_region() {
    let mut leader = Leader::elected();
    assert!(!leader.play(10, &ALL[..2]));
    let arm = |writer: Option<&str>| Command::SetArmed {
        service: service("maip"),
        armed: true,
        writer: writer.map(region),
        by: "ann".to_owned(),
    };
    assert_eq!(refused(&mut leader.fleet, at(10), &arm(Some(WEST))), RefusalCode::Precondition);
    accepted(&mut leader.fleet, at(10), &arm(None));
    assert!(!leader.play(1, &ALL[..2]), "arming alone confirms nothing");
    accepted(&mut leader.fleet, at(11), &arm(Some(EAST)));
    assert!(leader.play(1, &ALL[..2]));
    assert_eq!(leader.fleet.services[&service("maip")].unheard, None, "it does not cover the next outage");
}
