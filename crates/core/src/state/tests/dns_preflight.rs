//! The DNS preflight check while Route 53 does not respond.

use crate::controller::engine;
use crate::fixtures::{EAST, WEST, at, cluster, start, view};
use crate::model::ids::StepId;
use crate::state::run::{ExecutionState, OutcomeResult, RequiredAction, RunState, Stall, StallKind};
use crate::state::{ClusterState, Command};

use super::{assert_accepted, outcome, run, run_id};

/// All preflight checks of the target pass, except the DNS check.
fn with_stalled_dns_preflight() -> ClusterState {
    let mut cluster = cluster();
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    for command in engine::next(&cluster, &view(&cluster, at(2), &[])) {
        assert_accepted(&mut cluster, at(2), &command);
    }
    let open = run(&cluster).open_intents().map(|(step, direction, intent)| (step.id.clone(), direction, intent.seq));
    for (step, direction, seq) in open.collect::<Vec<_>>() {
        let run = run_id();
        let command = match step.as_str() {
            "route53-check-api" => {
                let (kind, reason) = (StallKind::Unanswered, "no answer within 5 s".to_owned());
                let stall = Some(Stall { kind, reason, since: at(2) });
                Command::RecordStall { run, step, direction, seq, stall }
            }
            _ => Command::FinishIntent { run, step, direction, seq, outcome: outcome(OutcomeResult::Done) },
        };
        assert_accepted(&mut cluster, at(3), &command);
    }
    cluster
}

#[test]
fn a_region_that_is_lost_with_route_53_is_failed_over_without_the_dns_preflight() {
    let mut cluster = with_stalled_dns_preflight();
    let leader_view = view(&cluster, at(10), &[EAST]);
    let due = engine::next(&cluster, &leader_view);
    assert!(matches!(due.as_slice(), [Command::FailStep { .. }]), "{due:?}");
    assert_accepted(&mut cluster, at(10), &due[0]);
    let preflight = &run(&cluster).steps[&StepId::new("route53-check-api").expect("a name")].forward.state;
    assert!(
        matches!(preflight, ExecutionState::Skipped { reason } if reason.contains("us-east-1 does not answer")),
        "{preflight:?}"
    );
    let fence = engine::next(&cluster, &view(&cluster, at(17), &[EAST]));
    assert!(
        matches!(fence.as_slice(), [Command::FailStep { step, .. }] if step.as_str() == "rds-fence-database"),
        "{fence:?}"
    );
}

#[test]
fn nothing_is_fenced_while_route_53_does_not_answer_and_the_old_region_does() {
    let mut cluster = with_stalled_dns_preflight();
    for second in 10..62 {
        assert_eq!(engine::next(&cluster, &view(&cluster, at(second), &[])), [], "second {second}");
    }
    let new_leader = engine::LeaderView { leader_since: at(9), ..view(&cluster, at(10), &[EAST]) };
    assert_eq!(engine::next(&cluster, &new_leader), [], "a new leader has not listened for long");
    let wakeup = engine::next_wakeup(&cluster, &new_leader).expect("it will have");
    let new_leader = engine::LeaderView { now: wakeup, ..new_leader };
    assert!(matches!(engine::next(&cluster, &new_leader).as_slice(), [Command::FailStep { .. }]));
    let outcome = outcome(OutcomeResult::Refused { retry: false });
    let (step, direction, seq) = {
        let (step, direction, intent) = run(&cluster).open_intents().next().expect("the look");
        (step.id.clone(), direction, intent.seq)
    };
    assert_accepted(&mut cluster, at(62), &Command::FinishIntent { run: run_id(), step, direction, seq, outcome });
    assert!(
        matches!(run(&cluster).state, RunState::Blocked { need: RequiredAction::Decision { .. }, .. }),
        "{:?}",
        run(&cluster).state
    );
}
