//! A person may override a freeze to start a failover, and must give a reason. Later freezes and pauses still halt the
//! run (invariant HumanWins).

use super::{all_done, assert_accepted, assert_refused, run_until_idle};
use crate::controller::engine;
use crate::fixtures::{WEST, at, service, start, view};
use crate::model::ids::RunId;
use crate::state::run::{Run, RunCause, RunState};
use crate::state::{ClusterState, Command, RefusalCode, Reply};

const FOREVER: u64 = 1_000_000;

fn frozen(scope: Option<&str>) -> ClusterState {
    let mut cluster = crate::fixtures::cluster();
    assert_accepted(&mut cluster, at(10), &freeze(scope, FOREVER));
    cluster
}

fn freeze(scope: Option<&str>, until: u64) -> Command {
    let (by, reason) = ("ann".to_owned(), "a migration".to_owned());
    Command::Freeze { service: scope.map(service), until: at(until), by, reason }
}

fn start_with_override(cluster: &ClusterState, reason: &str) -> Command {
    match start(cluster, WEST) {
        Command::StartRun { plan, plan_hash, by, safety, approvals, .. } => {
            let cause = RunCause::OverrideFreeze { reason: reason.to_owned() };
            Command::StartRun { plan, plan_hash, by, cause, loss: None, safety, approvals, parent: None }
        }
        other => panic!("a start: {other:?}"),
    }
}

fn run(cluster: &ClusterState) -> &Run {
    &cluster.runs[&RunId::new("shop-g1").expect("a run")]
}

fn refusal(cluster: &mut ClusterState, second: u64, command: &Command) -> String {
    match cluster.apply(at(second), command).reply {
        Reply::Refused(refusal) => refusal.message,
        other => panic!("{command:?} was accepted: {other:?}"),
    }
}

#[test]
fn a_start_without_a_reason_is_refused_with_the_freeze_and_how_to_end_it() {
    for (scope, end) in [(None, "`meshctl unfreeze` ends it"), (Some("shop"), "`meshctl unfreeze shop` ends it")] {
        let mut cluster = frozen(scope);
        let start_command = start(&cluster, WEST);
        let message = refusal(&mut cluster, 11, &start_command);
        assert!(message.contains("shop") && message.contains("by ann: a migration"), "{message}");
        assert!(message.contains(end) && message.contains("--override-freeze"), "{message}");
        let start_command = start_with_override(&cluster, " ");
        assert_eq!(assert_refused(&mut cluster, at(11), &start_command), RefusalCode::Invalid);
    }
}

#[test]
fn a_failover_that_overrides_a_freeze_completes_and_records_the_reason() {
    for scope in [None, Some("shop")] {
        let mut cluster = frozen(scope);
        let start_command = start_with_override(&cluster, "the region burns");
        let audited = cluster.apply(at(11), &start_command).summary.text;
        assert!(audited.contains("despite the freeze: the region burns"), "{audited}");
        assert!(run(&cluster).timeline[0].text.contains("the region burns"), "{:?}", run(&cluster).timeline);
        assert_eq!(cluster.halt_reason(run(&cluster), at(12)), None);
        run_until_idle(&mut cluster, 12, &[], &mut all_done);
        assert_eq!(run(&cluster).state, RunState::Done);
    }
}

#[test]
fn a_later_freeze_halts_it_too() {
    for scope in [None, Some("shop")] {
        let mut cluster = frozen(None);
        let start_command = start_with_override(&cluster, "the region burns");
        assert_accepted(&mut cluster, at(11), &start_command);
        assert_accepted(&mut cluster, at(12), &freeze(scope, FOREVER));
        assert!(cluster.halt_reason(run(&cluster), at(13)).is_some_and(|reason| reason.contains("shop")));
        assert_eq!(engine::next(&cluster, &view(&cluster, at(13), &[])), Vec::new());
    }
}
