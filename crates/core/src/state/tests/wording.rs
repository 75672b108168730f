//! Invariant ReplicaAgreement: two versions may word a sentence differently, and must hold the same facts.

use crate::fixtures::{EAST, WEST, at, fleet, start};
use crate::plan::PlanKind;
use crate::state::{Command, Fleet};

use super::{accepted, all_done, approve, enroll, play, run_id};

/// [`play`] calls it: no state that any test reaches has a sentence of `apply` among its facts.
pub fn check(fleet: &Fleet) {
    let composed = composed(fleet);
    assert!(composed.is_empty(), "`apply` composed these sentences, and they enter the state hash: {composed:?}");
}

/// Sentences among the facts that came in no command. The plan of a closing run is the only one that `apply` makes.
fn composed(fleet: &Fleet) -> Vec<String> {
    let planned = fleet.runs.values().filter(|run| run.plan.kind != PlanKind::Fence);
    let mut given: Vec<String> = planned.flat_map(|run| sentences(&format!("{:?}", (&run.plan, &run.cause)))).collect();
    given.extend(fleet.runs.values().flat_map(|run| &run.approvals).map(|approval| approval.subject.clone()));
    for service in fleet.services.values() {
        given.extend(sentences(&format!("{:?}", (&service.manifest, &service.source, &service.freeze))));
    }
    let runs = fleet.runs.values().map(|run| format!("{:?}", run.facts()));
    let services = fleet.services.values().map(|service| format!("{:?}", service.facts()));
    runs.chain(services).flat_map(|facts| sentences(&facts)).filter(|text| !given.contains(text)).collect()
}

/// The quoted strings of a `Debug` output that have a space in them, but for the JSON that providers answered.
fn sentences(debug: &str) -> Vec<String> {
    let plain = debug.replace("\\\\", "").replace("\\\"", "");
    plain
        .split('"')
        .skip(1)
        .step_by(2)
        .filter(|text| text.contains(' ') && !text.starts_with('{'))
        .map(str::to_owned)
        .collect()
}

#[test]
fn no_sentence_that_apply_composes_is_among_the_facts() {
    let mut fleet = fleet();
    enroll(&mut fleet);
    let begin = start(&fleet, WEST);
    accepted(&mut fleet, at(1), &begin);
    let now = play(&mut fleet, 2, &[EAST], &mut all_done);
    accepted(&mut fleet, at(now + 1), &approve("k1"));
    accepted(&mut fleet, at(now + 1), &approve("k2"));
    let mut not_promoted = |_: &Fleet, _: &crate::controller::engine::View, job: &crate::plan::job::Job| {
        let refuse = job.action.name() == "rds-promote";
        let result = crate::state::run::OutcomeResult::Refused { retry: false };
        Some(super::outcome(if refuse { result } else { crate::state::run::OutcomeResult::Done }))
    };
    let now = play(&mut fleet, now + 2, &[], &mut not_promoted);
    let abort = Command::Abort { run: run_id(), by: "ann".to_owned(), reason: "x".to_owned() };
    accepted(&mut fleet, at(now + 1), &abort);
    play(&mut fleet, now + 2, &[], &mut all_done);
    let opened = fleet.runs.values().rfind(|run| run.plan.kind == PlanKind::Fence).expect("the region was closed");
    assert!(opened.unwind.is_some(), "it is opened again, for a reason that `apply` composed");
    assert!(!sentences(&format!("{opened:?}")).is_empty(), "the test sees sentences where there are some");
}
