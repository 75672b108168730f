//! Which of several standbys takes over.

use std::collections::BTreeMap;
use std::time::Duration;

use super::harness::{EU, Harness, down};
use crate::controller::evaluation::{Conclusion, evaluate, recommended};
use crate::controller::readiness::{NotReadyCause, ReadinessBlocker, ReadinessChecks, StandbyReadiness};
use crate::fixtures::{EAST, HASH, WEST, region, service};
use crate::health::Evidence;
use crate::manifest::{AutomaticMode, Standby};
use crate::model::ids::{RegionId, RunId};
use crate::planner::plan_switchover;
use crate::state::Command;
use crate::state::run::{Run, RunCause, RunState};

/// Europe is the closer copy.
fn harness() -> Harness {
    Harness::outage().with_europe(Duration::from_millis(100))
}

fn standby(harness: &mut Harness, name: &str, rank: Option<u32>, shares_fate_with: &[&str]) {
    let shares_fate_with = shares_fate_with.iter().map(|other| region(other)).collect();
    harness.shop().manifest.standbys.insert(region(name), Standby { rank, shares_fate_with });
}

fn target(harness: &Harness, evidence: &Evidence) -> Option<RegionId> {
    match evaluate(&harness.cluster, &service("shop"), &harness.region_health, evidence).conclusion {
        Conclusion::Failover { to, .. } => Some(to),
        Conclusion::NoAction { .. } | Conclusion::Blocked { .. } | Conclusion::Notify { .. } => None,
    }
}

#[test]
fn readiness_outranks_rank_and_rank_outranks_expected_loss() {
    let mut harness = harness();
    assert_eq!(target(&harness, &harness.evidence()), Some(region(EU)), "without ranks the closer copy");
    standby(&mut harness, WEST, Some(1), &[]);
    assert_eq!(target(&harness, &harness.evidence()), Some(region(WEST)), "one with a rank comes before one without");
    standby(&mut harness, EU, Some(2), &[]);
    assert_eq!(target(&harness, &harness.evidence()), Some(region(WEST)));
    harness.region_health.insert(region(WEST), down());
    assert_eq!(target(&harness, &harness.evidence()), Some(region(EU)));
}

#[test]
fn the_command_for_people_does_not_name_a_region_that_is_down() {
    let mut harness = harness();
    harness.shop().manifest.policy.automatic = AutomaticMode::Off;
    harness.region_health.insert(region(EU), down());
    let target_region = harness.due().into_iter().find_map(|command| match command {
        Command::RecordFailoverNeeded { service: id, to, .. } if id == service("shop") => Some(to),
        _ => None,
    });
    assert_eq!(target_region, Some(region(WEST)));
}

#[test]
fn a_region_that_shares_fate_with_the_active_one_is_never_chosen() {
    for (declaring, peer) in [(WEST, EAST), (EAST, WEST)] {
        let mut harness = harness();
        standby(&mut harness, WEST, Some(1), &[]);
        standby(&mut harness, declaring, Some(1), &[peer]);
        assert_eq!(target(&harness, &harness.evidence()), Some(region(EU)), "{declaring} names {peer}");
        harness.region_health.insert(region(EU), down());
        assert_eq!(target(&harness, &harness.evidence()), None, "nor if it is the last one");
        assert!(harness.rule("target").1.contains("shares-fate-with"), "{:?}", harness.rule("target"));
    }
}

/// After a move from A to C, the replica in B keeps replicating from A.
#[test]
fn a_region_that_replicates_from_another_instance_is_tried_last() {
    let mut harness = harness();
    standby(&mut harness, WEST, Some(1), &[]);
    let text = "it replicates from another instance".to_owned();
    let checks = |active: &str| ReadinessChecks {
        version: harness.cluster.services[&service("shop")].version,
        active: region(active),
        regions: BTreeMap::from([
            (
                region(WEST),
                StandbyReadiness::NotReady(ReadinessBlocker { cause: NotReadyCause::Replica, text: text.clone() }),
            ),
            (region(EU), StandbyReadiness::Ready),
        ]),
    };
    let mut evidence = harness.evidence();
    evidence.readiness_checks.insert(service("shop"), checks(EAST));
    assert_eq!(target(&harness, &evidence), Some(region(EU)));
    evidence.readiness_checks.insert(service("shop"), checks(EU));
    assert_eq!(target(&harness, &evidence), Some(region(WEST)), "what was seen before a move says nothing now");
}

#[test]
fn a_person_who_names_no_region_gets_a_standby_that_is_ready_or_the_reasons() {
    let mut harness = Harness::outage().with_europe(Duration::ZERO);
    let recommend = |harness: &Harness| {
        recommended(&harness.cluster, &harness.cluster.services[&service("shop")], &harness.evidence())
    };
    let reasons = recommend(&harness).expect_err("nothing was measured in either region");
    assert!(reasons.contains(WEST) && reasons.contains(EU) && reasons.contains("--to"), "{reasons}");
    harness.shop().manifest.regions.remove(&region(EU));
    assert_eq!(recommend(&harness), Ok(region(WEST)), "the only one needs no choice");
}

#[test]
fn a_person_who_repeats_a_failover_without_a_region_does_not_send_the_service_back() {
    let mut harness = Harness::outage();
    harness.shop().active = region(WEST);
    let reason = recommended(&harness.cluster, &harness.cluster.services[&service("shop")], &harness.evidence());
    let reason = reason.expect_err("it has moved");
    assert!(reason.contains("already moved to us-west-2") && reason.contains("--to"), "{reason}");
}

#[test]
fn a_stuck_switchover_out_of_the_target_blocks_only_the_services_that_depend_on_it() {
    for (to, state, is_dependency, is_blocked) in [
        (EU, RunState::Running, false, true),
        (EU, RunState::RollingBack, false, false),
        (EAST, RunState::Running, false, false),
        (EAST, RunState::RollingBack, true, true),
    ] {
        let mut harness = harness().with_services(&["db"]);
        harness.region_health.remove(&region(EU));
        harness.shop().manifest.depends_on.extend(is_dependency.then(|| service("db")));
        let (id, other) = (RunId::new("db-g1").expect("a name"), harness.service_mut("db"));
        other.active = region(WEST);
        let plan = plan_switchover(other, &region(to)).expect("a plan");
        other.current_run = Some(id.clone());
        let run = Run::new(id.clone(), &plan, HASH, "ann", &RunCause::Manual, harness.now);
        harness.cluster.runs.insert(id, Run { state: state.clone(), ..run });
        assert_eq!(harness.fails_over(), !is_blocked, "to {to}, {state:?}: {:?}", harness.evaluate().conclusion);
    }
}
