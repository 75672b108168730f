//! The look at the service's names, while Route 53 does not answer.

use crate::controller::engine;
use crate::fixtures::{EAST, WEST, at, fleet, start, view};
use crate::model::ids::StepId;
use crate::state::run::{Need, OutcomeResult, RunState, Stall, StallKind, WorkState};
use crate::state::{Command, Fleet};

use super::{accepted, outcome, run, run_id};

/// The looks at the target end well, but for the one at the names.
fn looked_but_at_names() -> Fleet {
    let mut fleet = fleet();
    let begin = start(&fleet, WEST);
    accepted(&mut fleet, at(1), &begin);
    for command in engine::next(&fleet, &view(&fleet, at(2), &[])) {
        accepted(&mut fleet, at(2), &command);
    }
    let open = run(&fleet).open_intents().map(|(step, direction, intent)| (step.id.clone(), direction, intent.seq));
    for (step, direction, seq) in open.collect::<Vec<_>>() {
        let run = run_id();
        let command = match step.as_str() {
            "route53-check-api" => {
                let (kind, reason) = (StallKind::Unanswered, "no answer within 5 s".to_owned());
                let stall = Some(Stall { kind, reason, since: at(2) });
                Command::NoteStall { run, step, direction, seq, stall }
            }
            _ => Command::CloseIntent { run, step, direction, seq, outcome: outcome(OutcomeResult::Done) },
        };
        accepted(&mut fleet, at(3), &command);
    }
    fleet
}

#[test]
fn a_region_that_is_lost_with_route_53_is_left_without_a_look_at_its_names() {
    let mut fleet = looked_but_at_names();
    let seen = view(&fleet, at(10), &[EAST]);
    let due = engine::next(&fleet, &seen);
    assert!(matches!(due.as_slice(), [Command::FailStep { .. }]), "{due:?}");
    accepted(&mut fleet, at(10), &due[0]);
    let look = &run(&fleet).steps[&StepId::new("route53-check-api").expect("a name")].forward.state;
    assert!(matches!(look, WorkState::Skipped { reason } if reason.contains("us-east-1 does not answer")), "{look:?}");
    let fence = engine::next(&fleet, &view(&fleet, at(17), &[EAST]));
    assert!(
        matches!(fence.as_slice(), [Command::FailStep { step, .. }] if step.as_str() == "rds-fence-database"),
        "{fence:?}"
    );
}

#[test]
fn nothing_is_fenced_while_route_53_does_not_answer_and_the_old_region_does() {
    let mut fleet = looked_but_at_names();
    for second in 10..62 {
        assert_eq!(engine::next(&fleet, &view(&fleet, at(second), &[])), [], "second {second}");
    }
    let lately = engine::View { led_since: at(9), ..view(&fleet, at(10), &[EAST]) };
    assert_eq!(engine::next(&fleet, &lately), [], "a new leader has not listened for long");
    let wakeup = engine::next_wakeup(&fleet, &lately).expect("it will have");
    let lately = engine::View { now: wakeup, ..lately };
    assert!(matches!(engine::next(&fleet, &lately).as_slice(), [Command::FailStep { .. }]));
    let outcome = outcome(OutcomeResult::Refused { retry: false });
    let (step, direction, seq) = {
        let (step, direction, intent) = run(&fleet).open_intents().next().expect("the look");
        (step.id.clone(), direction, intent.seq)
    };
    accepted(&mut fleet, at(62), &Command::CloseIntent { run: run_id(), step, direction, seq, outcome });
    assert!(matches!(run(&fleet).state, RunState::Held { need: Need::Decision { .. }, .. }), "{:?}", run(&fleet).state);
}
