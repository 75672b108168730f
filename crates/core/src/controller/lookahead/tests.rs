use std::time::Duration;

use super::*;
use crate::fixtures::{EAST, WEST, agent, at, cluster, start, view};
use crate::model::ids::RunId;
use crate::plan::Direction;
use crate::state::run::{Outcome, OutcomeResult, RunState};

fn names(commands: &[Command]) -> Vec<String> {
    let name = |command: &Command| match command {
        Command::OpenIntent { step, .. } => step.to_string(),
        Command::Grant { .. } => "grant".to_owned(),
        other => format!("{other:?}"),
    };
    commands.iter().map(name).collect()
}

fn never(_: &ClusterState, _: &Command) -> bool {
    false
}

fn outcome(result: OutcomeResult) -> Outcome {
    Outcome {
        result,
        detail: "as told".to_owned(),
        read_back: "{}".to_owned(),
        before: String::new(),
        calls: 1,
        provider_wait: Duration::ZERO,
    }
}

/// The end of the run's first open intent.
fn finish_intent(cluster: &ClusterState, result: OutcomeResult) -> Option<Command> {
    let run = cluster.runs.values().next()?;
    let (step, direction, intent) = run.open_intents().next()?;
    let (step, seq) = (step.id.clone(), intent.seq);
    Some(Command::FinishIntent { run: run.id.clone(), step, direction, seq, outcome: outcome(result) })
}

#[test]
fn a_whole_run_is_predicted_command_by_command() {
    let mut cluster = cluster();
    let mut command = start(&cluster, WEST);
    let mut rounds = 0;
    loop {
        rounds += 1;
        assert!(rounds <= STEPS_MAX, "every round ends a step");
        let leader_view = view(&cluster, at(rounds as u64), &[]);
        let predicted = due_after(&cluster, &leader_view, &[], &command, never);
        for command in std::iter::once(&command).chain(&predicted) {
            let reply = cluster.apply(leader_view.now, command).reply;
            assert!(!matches!(reply, Reply::Refused(_)), "{command:?}: {reply:?}");
        }
        let due: Vec<Command> = next(&cluster, &leader_view);
        assert_eq!(names(&due), Vec::<String>::new(), "nothing is left for the ordinary round");
        match finish_intent(&cluster, OutcomeResult::Done) {
            Some(finish_intent) => command = finish_intent,
            None => break,
        }
    }
    assert!(cluster.runs.values().all(|run| run.state == RunState::Done));
}

#[test]
fn steps_that_wait_for_the_grant_are_predicted_after_it() {
    let mut cluster = cluster();
    let mut command = start(&cluster, WEST);
    for second in 1..100 {
        let leader_view = view(&cluster, at(second), &[]);
        let predicted = due_after(&cluster, &leader_view, &[], &command, never);
        let step_names = names(&predicted);
        if let Some(grant) = step_names.iter().position(|name| name == "grant") {
            assert_eq!(step_names.get(grant + 1).map(String::as_str), Some("rds-promote-database"));
            return;
        }
        for command in std::iter::once(&command).chain(&predicted) {
            cluster.apply(leader_view.now, command);
        }
        command = finish_intent(&cluster, OutcomeResult::Done).expect("the run goes on until the grant");
    }
    panic!("nothing was granted");
}

#[test]
fn nothing_is_predicted_after_an_unsuccessful_step() {
    let mut cluster = cluster();
    let (begin, leader_view) = (start(&cluster, WEST), view(&cluster, at(1), &[]));
    let opened = due_after(&cluster, &leader_view, &[], &begin, never);
    for command in std::iter::once(&begin).chain(&opened) {
        cluster.apply(leader_view.now, command);
    }
    for result in
        [OutcomeResult::Unknown, OutcomeResult::Refused { retry: true }, OutcomeResult::Refused { retry: false }]
    {
        let finish_intent = finish_intent(&cluster, result).expect("a step is open");
        assert_eq!(
            names(&due_after(&cluster, &leader_view, &[], &finish_intent, never)),
            Vec::<String>::new(),
            "{result:?}"
        );
    }
}

#[test]
fn a_blocked_command_and_its_successors_are_not_predicted() {
    let cluster = cluster();
    let (begin, leader_view) = (start(&cluster, WEST), view(&cluster, at(1), &[]));
    let first =
        due_after(&cluster, &leader_view, &[], &begin, never).first().cloned().expect("the first step becomes due");
    let predicted = due_after(&cluster, &leader_view, &[], &begin, |state: &ClusterState, command: &Command| {
        assert!(!state.runs.is_empty(), "it is asked of the state in which the command would be applied");
        opens_same(command, &first)
    });
    assert!(!predicted.iter().any(|command| opens_same(command, &first)), "{predicted:?}");
}

#[test]
fn in_flight_outcomes_are_predicted_together() {
    let mut cluster = cluster();
    let mut command = start(&cluster, WEST);
    for second in 1..100 {
        let leader_view = view(&cluster, at(second), &[]);
        let predicted = due_after(&cluster, &leader_view, &[], &command, never);
        for command in std::iter::once(&command).chain(&predicted) {
            cluster.apply(leader_view.now, command);
        }
        let run = cluster.runs.values().next().expect("it was started");
        let finish_commands: Vec<Command> = run
            .open_intents()
            .map(|(step, direction, intent)| Command::FinishIntent {
                run: run.id.clone(),
                step: step.id.clone(),
                direction,
                seq: intent.seq,
                outcome: outcome(OutcomeResult::Done),
            })
            .collect();
        if let [first, second] = finish_commands.as_slice() {
            let mut in_flight = vec![first.clone()];
            in_flight.extend(due_after(&cluster, &leader_view, &[], first, never));
            let followups = due_after(&cluster, &leader_view, &in_flight, second, never);
            for command in in_flight.iter().chain([second]).chain(&followups) {
                let reply = cluster.apply(leader_view.now, command).reply;
                assert!(!matches!(reply, Reply::Refused(_)), "{command:?}: {reply:?}");
            }
            assert_eq!(
                names(&next(&cluster, &leader_view)),
                Vec::<String>::new(),
                "nothing is left for the ordinary round"
            );
            let again = due_after(&cluster, &leader_view, &in_flight, second, never);
            assert_eq!(names(&again), Vec::<String>::new(), "what was applied meanwhile is not opened again");
            return;
        }
        command = finish_intent(&cluster, OutcomeResult::Done).expect("two steps are open at once before the end");
    }
    panic!("no two steps were open at once");
}

#[test]
fn nothing_is_predicted_for_a_paused_run_or_a_region_without_agents() {
    let mut cluster = cluster();
    let begin = start(&cluster, WEST);
    assert_eq!(
        names(&due_after(&cluster, &view(&cluster, at(1), &[EAST, WEST]), &[], &begin, never)),
        Vec::<String>::new()
    );
    let leader_view = view(&cluster, at(1), &[]);
    let opened = due_after(&cluster, &leader_view, &[], &begin, never);
    for command in std::iter::once(&begin).chain(&opened) {
        cluster.apply(leader_view.now, command);
    }
    let run = cluster.runs.keys().next().cloned().expect("it was started");
    while cluster.runs[&run].open_intents().count() > 1 {
        let finish_intent = finish_intent(&cluster, OutcomeResult::Done).expect("several are open");
        cluster.apply(leader_view.now, &finish_intent);
    }
    let finish_intent = finish_intent(&cluster, OutcomeResult::Done).expect("the last look is open");
    assert!(!due_after(&cluster, &leader_view, &[], &finish_intent, never).is_empty());
    cluster.apply(leader_view.now, &Command::Pause { run, by: "ann".to_owned() });
    assert_eq!(names(&due_after(&cluster, &leader_view, &[], &finish_intent, never)), Vec::<String>::new());
}

#[test]
fn commands_that_were_already_due_are_left_to_the_regular_round() {
    let mut cluster = cluster();
    let (begin, leader_view) = (start(&cluster, WEST), view(&cluster, at(1), &[]));
    cluster.apply(leader_view.now, &begin);
    let due: Vec<Command> = next(&cluster, &leader_view);
    let first = due.first().expect("the first step is due").clone();
    cluster.apply(leader_view.now, &first);
    let others = next(&cluster, &leader_view);
    let finish_intent = finish_intent(&cluster, OutcomeResult::Done).expect("the first step is open");
    let predicted = due_after(&cluster, &leader_view, &[], &finish_intent, never);
    assert!(predicted.iter().all(|command| !others.iter().any(|other| opens_same(other, command))), "{predicted:?}");
}

#[test]
fn steps_that_become_due_together_are_shared_among_a_regions_agents() {
    let mut cluster = cluster();
    let mut command = start(&cluster, WEST);
    let mut shared = 0;
    for second in 1..100 {
        let leader_view = view(&cluster, at(second), &[]);
        let predicted = due_after(&cluster, &leader_view, &[], &command, never);
        let count_assigned = |to: &str| {
            let is_assigned = |command: &&Command| matches!(command, Command::OpenIntent { agent: assignee, .. } if *assignee == agent(to));
            predicted.iter().filter(is_assigned).count()
        };
        let (a, b) = (count_assigned("west-a"), count_assigned("west-b"));
        assert!(a.abs_diff(b) <= 1, "{predicted:?}");
        shared += usize::from(a > 0 && b > 0);
        for command in std::iter::once(&command).chain(&predicted) {
            cluster.apply(leader_view.now, command);
        }
        match finish_intent(&cluster, OutcomeResult::Done) {
            Some(finish_intent) => command = finish_intent,
            None => break,
        }
    }
    assert!(shared > 0, "retention and traffic become due by the same promotion");
}

#[test]
fn other_commands_are_followed_by_nothing() {
    let cluster = cluster();
    let leader_view = view(&cluster, at(1), &[]);
    let run = RunId::new("shop-g1").expect("a name");
    assert!(
        due_after(&cluster, &leader_view, &[], &Command::Resume { run: run.clone(), by: "ann".to_owned() }, never)
            .is_empty()
    );
    let outcome = outcome(OutcomeResult::Done);
    let unknown = Command::FinishIntent {
        run,
        step: "rds-promote-database".parse().expect("a name"),
        direction: Direction::Forward,
        seq: crate::model::ids::IntentSeq(1),
        outcome,
    };
    assert!(due_after(&cluster, &leader_view, &[], &unknown, never).is_empty());
}
