//! Invariant ReplicaAgreement: two versions may word a sentence differently, and must hold the same facts.

use crate::fixtures::{EAST, WEST, at, cluster, start};
use crate::plan::PlanKind;
use crate::state::{ClusterState, Command};

use super::{all_done, approve, assert_accepted, enroll, run_id, run_until_idle};

/// [`play`] calls it: no state that any test reaches has a sentence of `apply` among its facts.
pub fn check(cluster: &ClusterState) {
    let composed = composed(cluster);
    assert!(composed.is_empty(), "`apply` composed these sentences, and they enter the state hash: {composed:?}");
}

/// Sentences among the facts that came in no command. The plan of a fence run is the only one that `apply` makes.
fn composed(cluster: &ClusterState) -> Vec<String> {
    let planned = cluster.runs.values().filter(|run| run.plan.kind != PlanKind::Fence);
    let mut inputs: Vec<String> =
        planned.flat_map(|run| sentences(&format!("{:?}", (&run.plan, &run.cause)))).collect();
    inputs.extend(cluster.runs.values().flat_map(|run| &run.approvals).map(|approval| approval.subject.clone()));
    for service in cluster.services.values() {
        inputs.extend(sentences(&format!("{:?}", (&service.manifest, &service.source, &service.freeze))));
    }
    let runs = cluster.runs.values().map(|run| format!("{:?}", run.canonical()));
    let services = cluster.services.values().map(|service| format!("{:?}", service.canonical()));
    runs.chain(services).flat_map(|canonical| sentences(&canonical)).filter(|text| !inputs.contains(text)).collect()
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
fn no_sentence_that_apply_composes_is_in_the_canonical_state() {
    let mut cluster = cluster();
    enroll(&mut cluster);
    let begin = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &begin);
    let now = run_until_idle(&mut cluster, 2, &[EAST], &mut all_done);
    assert_accepted(&mut cluster, at(now + 1), &approve("k1"));
    assert_accepted(&mut cluster, at(now + 1), &approve("k2"));
    let mut not_promoted =
        |_: &ClusterState, _: &crate::controller::engine::LeaderView, job: &crate::plan::job::Job| {
            let refuse = job.action.name() == "rds-promote";
            let result = crate::state::run::OutcomeResult::Refused { retry: false };
            Some(super::outcome(if refuse { result } else { crate::state::run::OutcomeResult::Done }))
        };
    let now = run_until_idle(&mut cluster, now + 2, &[], &mut not_promoted);
    let abort = Command::Abort { run: run_id(), by: "ann".to_owned(), reason: "x".to_owned() };
    assert_accepted(&mut cluster, at(now + 1), &abort);
    run_until_idle(&mut cluster, now + 2, &[], &mut all_done);
    let fence_run = cluster.runs.values().rfind(|run| run.plan.kind == PlanKind::Fence).expect("the region was closed");
    assert!(fence_run.rollback.is_some(), "it is opened again, for a reason that `apply` composed");
    assert!(!sentences(&format!("{fence_run:?}")).is_empty(), "the test sees sentences where there are some");
}
