//! Which of several standbys takes over.

use std::collections::BTreeMap;
use std::time::Duration;

use super::stand::{EU, Stand, down};
use crate::controller::evaluation::{Conclusion, judge, recommended};
use crate::controller::readiness::{Cause, Fitness, Looks, Obstacle};
use crate::fixtures::{EAST, WEST, region, service};
use crate::health::Evidence;
use crate::manifest::{AutomaticMode, Standby};
use crate::model::ids::RegionId;
use crate::state::Command;

/// Europe is the closer copy.
fn stand() -> Stand {
    Stand::outage().and_europe(Duration::from_millis(100))
}

fn standby(stand: &mut Stand, name: &str, rank: Option<u32>, shares_fate_with: &[&str]) {
    let shares_fate_with = shares_fate_with.iter().map(|other| region(other)).collect();
    stand.maip().manifest.standbys.insert(region(name), Standby { rank, shares_fate_with });
}

fn target(stand: &Stand, evidence: &Evidence) -> Option<RegionId> {
    match judge(&stand.fleet, &service("maip"), &stand.verdicts, evidence).conclusion {
        Conclusion::Act { to, .. } => Some(to),
        Conclusion::Nothing { .. } | Conclusion::Blocked { .. } | Conclusion::Notify { .. } => None,
    }
}

#[test]
fn the_rank_decides_before_the_expected_loss_and_a_fit_region_before_the_rank() {
    let mut stand = stand();
    assert_eq!(target(&stand, &stand.evidence()), Some(region(EU)), "without ranks the closer copy");
    standby(&mut stand, WEST, Some(1), &[]);
    assert_eq!(target(&stand, &stand.evidence()), Some(region(WEST)), "one with a rank comes before one without");
    standby(&mut stand, EU, Some(2), &[]);
    assert_eq!(target(&stand, &stand.evidence()), Some(region(WEST)));
    stand.verdicts.insert(region(WEST), down());
    assert_eq!(target(&stand, &stand.evidence()), Some(region(EU)));
}

#[test]
fn the_command_for_people_does_not_name_a_region_that_is_down() {
    let mut stand = stand();
    stand.maip().manifest.policy.automatic = AutomaticMode::Off;
    stand.verdicts.insert(region(EU), down());
    let noted = stand.due().into_iter().find_map(|command| match command {
        Command::NoteAutomatic { service: of, to, .. } if of == service("maip") => Some(to),
        _ => None,
    });
    assert_eq!(noted, Some(region(WEST)));
}

#[test]
fn a_region_that_may_be_lost_with_the_active_one_is_never_chosen_whichever_of_them_says_so() {
    for (of, with) in [(WEST, EAST), (EAST, WEST)] {
        let mut stand = stand();
        standby(&mut stand, WEST, Some(1), &[]);
        standby(&mut stand, of, Some(1), &[with]);
        assert_eq!(target(&stand, &stand.evidence()), Some(region(EU)), "{of} names {with}");
        stand.verdicts.insert(region(EU), down());
        assert_eq!(target(&stand, &stand.evidence()), None, "nor if it is the last one");
        assert!(stand.rule("target").1.contains("shares-fate-with"), "{:?}", stand.rule("target"));
    }
}

/// After a move from A to C, the replica in B goes on following A.
#[test]
fn a_region_whose_replica_follows_another_instance_is_tried_last() {
    let mut stand = stand();
    standby(&mut stand, WEST, Some(1), &[]);
    let text = "it replicates from another instance".to_owned();
    let looks = |active: &str| Looks {
        version: stand.fleet.services[&service("maip")].version,
        active: region(active),
        regions: BTreeMap::from([
            (region(WEST), Fitness::Unfit(Obstacle { cause: Cause::Replica, text: text.clone() })),
            (region(EU), Fitness::Fit),
        ]),
    };
    let mut evidence = stand.evidence();
    evidence.looks.insert(service("maip"), looks(EAST));
    assert_eq!(target(&stand, &evidence), Some(region(EU)));
    evidence.looks.insert(service("maip"), looks(EU));
    assert_eq!(target(&stand, &evidence), Some(region(WEST)), "what was seen before a move says nothing now");
}

#[test]
fn a_person_who_names_no_region_gets_a_standby_that_is_ready_or_the_reasons() {
    let mut stand = Stand::outage().and_europe(Duration::ZERO);
    let of = |stand: &Stand| recommended(&stand.fleet, &stand.fleet.services[&service("maip")], &stand.evidence());
    let reasons = of(&stand).expect_err("nothing was measured in either region");
    assert!(reasons.contains(WEST) && reasons.contains(EU) && reasons.contains("--to"), "{reasons}");
    stand.maip().manifest.regions.remove(&region(EU));
    assert_eq!(of(&stand), Ok(region(WEST)), "the only one needs no choice");
}

#[test]
fn a_person_who_repeats_a_failover_without_a_region_does_not_send_the_service_back() {
    let mut stand = Stand::outage();
    stand.maip().active = region(WEST);
    let reason = recommended(&stand.fleet, &stand.fleet.services[&service("maip")], &stand.evidence());
    let reason = reason.expect_err("it has moved");
    assert!(reason.contains("already moved to us-west-2") && reason.contains("--to"), "{reason}");
}
