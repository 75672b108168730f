//! The rules of the replicated state, one test each. [`random_walk`] checks them with random commands.

use std::time::Duration;

use crate::apply::{CALL_LIFETIME, writers};
use crate::auth;
use crate::controller::engine;
use crate::fixtures::{EAST, HASH, WEST, agent, at, cluster, region, service, start, view};
use crate::kinds::dns::DnsStep;
use crate::kinds::rds::RdsStep;
use crate::model::ids::{Generation, KeyId, RunId};
use crate::model::time::Timestamp;
use crate::plan::{Action, Direction, ResourceStep, Step};
use crate::state::run::{Approval, ExecutionState, Outcome, OutcomeResult, RequiredAction, Run, RunState};
use crate::state::{AuthorityState, ClusterState, Command, RefusalCode, Reply};

mod approvals;
mod automatic;
mod aws_events;
mod aws_storm;
mod canonical_state;
mod channels;
mod clients;
mod content;
mod continuity;
mod deferred_fence;
mod dns_preflight;
mod drift;
mod drills;
mod freeze_override;
mod history;
mod identities;
mod journals;
mod leases;
mod lost_writes;
mod migrations;
mod notifications;
mod outages;
mod plans;
mod postgres;
mod preemption;
mod probes;
mod procedures;
mod random_walk;
mod removal;
mod replicas;
mod reprotect;
mod rollouts;
mod schedule;
mod second_writer;
mod shifts;
mod switchover;
mod synchronous;
mod targets;
mod workflows;

pub fn outcome(result: OutcomeResult) -> Outcome {
    Outcome {
        result,
        detail: "as told".to_owned(),
        read_back: "{}".to_owned(),
        before: "{}".to_owned(),
        calls: 1,
        provider_wait: Duration::ZERO,
    }
}

/// The outcome of a job that works. A fence that is read again needs no call.
fn done(job: &crate::plan::job::Job) -> Outcome {
    let is_fenced = job.action.role() == crate::plan::StepRole::Fence && job.evidence.contains_key(&job.step);
    Outcome { calls: u32::from(!is_fenced), ..outcome(OutcomeResult::Done) }
}

fn run_id() -> RunId {
    RunId::new("shop-g1").expect("a valid name")
}

fn run(cluster: &ClusterState) -> &Run {
    &cluster.runs[&run_id()]
}

fn assert_accepted(cluster: &mut ClusterState, now: Timestamp, command: &Command) -> Reply {
    let reply = cluster.apply(now, command).reply;
    assert!(!matches!(reply, Reply::Refused(_)), "{command:?} was refused: {reply:?}");
    reply
}

fn assert_refused(cluster: &mut ClusterState, now: Timestamp, command: &Command) -> RefusalCode {
    let before = cluster.clone();
    let Reply::Refused(refusal) = cluster.apply(now, command).reply else { panic!("{command:?} was accepted") };
    cluster.now = before.now;
    assert_eq!(*cluster, before, "a refused command changes nothing but the time");
    refusal.code
}

/// Lets leader and agents work, one second a round, until nothing is left to do; `answer` plays the agents.
fn run_until_idle(
    cluster: &mut ClusterState,
    from: u64,
    absent_regions: &[&str],
    respond: &mut dyn FnMut(&ClusterState, &engine::LeaderView, &crate::plan::job::Job) -> Option<Outcome>,
) -> u64 {
    for second in from..from + 4000 {
        let view = view(cluster, at(second), absent_regions);
        let commands = engine::next(cluster, &view);
        for command in &commands {
            cluster.apply(at(second), command);
        }
        let open: Vec<_> = cluster
            .runs
            .values()
            .flat_map(|run| {
                run.open_intents().map(|(step, direction, intent)| {
                    (run.id.clone(), step.id.clone(), direction, intent.seq, intent.agent.clone())
                })
            })
            .collect();
        let mut answered = false;
        for (run, step, direction, seq, agent) in open {
            if !view.agents.contains_key(&agent) {
                continue;
            }
            let job = engine::job(cluster, &run, &step, direction, at(second)).expect("an open intent has a job");
            if let Some(outcome) = respond(cluster, &view, &job) {
                answered = true;
                assert_accepted(cluster, at(second), &Command::FinishIntent { run, step, direction, seq, outcome });
            }
        }
        if commands.is_empty() && !answered && engine::next_wakeup(cluster, &view).is_none() {
            canonical_state::check(cluster);
            return second;
        }
    }
    panic!("it never came to rest")
}

fn all_done(_: &ClusterState, _: &engine::LeaderView, _: &crate::plan::job::Job) -> Option<Outcome> {
    Some(outcome(OutcomeResult::Done))
}

fn enroll(cluster: &mut ClusterState) {
    for (i, (key, owner)) in [("k1", "ann"), ("k2", "bob"), ("k3", "ann")].into_iter().enumerate() {
        let key = KeyId::new(key).expect("a valid name");
        let public_key = vec![u8::try_from(i).expect("small"); 32];
        let approvals = if i < 2 {
            Vec::new()
        } else {
            let hex = hex::encode(&public_key);
            let subject = auth::enroll_subject(&key, owner, &hex);
            vec![approval("k1", &subject, 9_999), approval("k2", &subject, 9_999)]
        };
        let by = "admin".to_owned();
        assert_accepted(
            cluster,
            at(0),
            &Command::EnrollKey { key, owner: owner.to_owned(), public_key, approvals, by },
        );
    }
}

fn approval(key: &str, subject: &str, until: u64) -> Approval {
    Approval {
        key: KeyId::new(key).expect("a valid name"),
        subject: subject.to_owned(),
        expires_at: at(until),
        signature: vec![0; 64],
        at: at(0),
    }
}

fn approve(key: &str) -> Command {
    let subject = auth::loss_subject(&run_id(), &HASH, &crate::plan::PredictedLoss::Unknown);
    Command::Approve { run: run_id(), approval: approval(key, &subject, 9_999), by: "x".to_owned() }
}

#[test]
fn a_failover_fences_promotes_moves_traffic_verifies_and_notifies_in_this_order() {
    let mut cluster = cluster();
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let mut order = Vec::new();
    run_until_idle(&mut cluster, 2, &[], &mut |_, _, job| {
        order.push(job.action.name());
        Some(outcome(OutcomeResult::Done))
    });
    let position = |name: &str| order.iter().position(|action| *action == name).expect("every step was carried out");
    let chain = [
        "rds-check-replica",
        "rds-fence",
        "rds-reboot",
        "rds-await-caught-up",
        "rds-promote",
        "route53-replace",
        "http-verify",
        "sns-notify",
    ];
    assert!(chain.windows(2).all(|pair| position(pair[0]) < position(pair[1])), "wrong order: {order:?}");
    assert_eq!(run(&cluster).state, RunState::Done);
    let service = &cluster.services[&service("shop")];
    assert_eq!((service.active.as_str(), &service.current_run), (WEST, &None));
    assert_eq!(writers(&service.authority), vec![&region(WEST)]);
    assert!(matches!(service.authority[&region(EAST)].state, AuthorityState::Fenced { .. }));
}

#[test]
fn the_same_command_twice_is_the_same_run() {
    let mut cluster = cluster();
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let reply = assert_accepted(&mut cluster, at(2), &start_command);
    assert_eq!(reply, Reply::RunStarted { run: run_id(), existing: true });
    assert_eq!(cluster.runs.len(), 1);
}

#[test]
fn a_plan_made_before_something_changed_is_refused() {
    let mut cluster = cluster();
    let stale = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &stale);
    run_until_idle(&mut cluster, 2, &[], &mut all_done);
    let code = assert_refused(&mut cluster, at(900), &stale);
    assert_eq!(code, RefusalCode::Precondition, "the target is active already");
    let failback = start(&cluster, EAST);
    let Command::StartRun { mut plan, plan_hash, by, cause, loss, safety, approvals, .. } = failback else {
        panic!("a start")
    };
    plan.generation = Generation(9);
    let code = assert_refused(
        &mut cluster,
        at(901),
        &Command::StartRun { plan, plan_hash, by, cause, loss, safety, approvals, parent: None },
    );
    assert_eq!(code, RefusalCode::Conflict);
}

#[test]
fn a_region_that_cannot_be_fenced_waits_for_two_different_people() {
    let mut cluster = cluster();
    enroll(&mut cluster);
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let now = run_until_idle(&mut cluster, 2, &[EAST], &mut all_done);
    assert!(
        matches!(&run(&cluster).state, RunState::Blocked { need: RequiredAction::LossApproval { region }, .. } if region.as_str() == EAST)
    );
    assert_accepted(&mut cluster, at(now + 1), &approve("k1"));
    assert_accepted(&mut cluster, at(now + 1), &approve("k3"));
    run_until_idle(&mut cluster, now + 2, &[EAST], &mut all_done);
    assert!(matches!(run(&cluster).state, RunState::Blocked { .. }), "two keys of one person are one person");
    assert_eq!(writers(&cluster.services[&service("shop")].authority), vec![&region(EAST)]);
    assert_accepted(&mut cluster, at(now + 3), &approve("k2"));
    run_until_idle(&mut cluster, now + 4, &[EAST], &mut all_done);
    assert_eq!(run(&cluster).state, RunState::Done);
    let authority = &cluster.services[&service("shop")].authority[&region(EAST)];
    assert!(matches!(&authority.state, AuthorityState::AssumedFenced { keys, .. } if keys.len() == 2));
}

#[test]
fn an_approval_that_has_expired_or_is_for_another_plan_does_not_count() {
    let mut cluster = cluster();
    enroll(&mut cluster);
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let subject = auth::loss_subject(&run_id(), &HASH, &crate::plan::PredictedLoss::Unknown);
    let late = Command::Approve { run: run_id(), approval: approval("k1", &subject, 5), by: "x".to_owned() };
    assert_eq!(assert_refused(&mut cluster, at(6), &late), RefusalCode::NeedsApproval);
    let other =
        auth::loss_subject(&run_id(), &crate::model::ids::Hash32([1; 32]), &crate::plan::PredictedLoss::Unknown);
    let wrong = Command::Approve { run: run_id(), approval: approval("k1", &other, 99), by: "x".to_owned() };
    assert_eq!(assert_refused(&mut cluster, at(6), &wrong), RefusalCode::Invalid);
    let unknown = Command::Approve { run: run_id(), approval: approval("k9", &subject, 99), by: "x".to_owned() };
    assert_eq!(assert_refused(&mut cluster, at(6), &unknown), RefusalCode::NeedsApproval);
}

#[test]
fn an_abort_before_the_promotion_restores_the_old_region_at_a_higher_generation() {
    let mut cluster = cluster();
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    run_until_idle(&mut cluster, 2, &[], &mut |_, _, job| match job.action {
        Action::Resource(ResourceStep::Rds(RdsStep::AwaitCaughtUp { .. })) => {
            Some(outcome(OutcomeResult::Refused { retry: false }))
        }
        _ => Some(outcome(OutcomeResult::Done)),
    });
    assert!(matches!(run(&cluster).state, RunState::Blocked { .. }));
    let by = "operator".to_owned();
    assert_accepted(&mut cluster, at(600), &Command::Abort { run: run_id(), by, reason: "lag".to_owned() });
    let mut undone = Vec::new();
    run_until_idle(&mut cluster, 601, &[], &mut |_, _, job| {
        undone.push((job.action.name(), job.token.generation));
        Some(outcome(OutcomeResult::Done))
    });
    assert_eq!(undone, vec![("rds-check-replica", Generation(2)), ("rds-unfence", Generation(2))]);
    assert_eq!(run(&cluster).state, RunState::Compensated);
    let service = &cluster.services[&service("shop")];
    assert_eq!((service.active.as_str(), service.generation), (EAST, Generation(2)));
    assert_eq!(writers(&service.authority), vec![&region(EAST)]);
}

#[test]
fn an_abort_after_the_promotion_may_have_been_sent_is_refused() {
    for result in [OutcomeResult::Unknown, OutcomeResult::Done] {
        let mut cluster = cluster();
        let start_command = start(&cluster, WEST);
        assert_accepted(&mut cluster, at(1), &start_command);
        let mut promotions = 0;
        run_until_idle(&mut cluster, 2, &[], &mut |_, _, job| match job.action {
            Action::Resource(ResourceStep::Rds(RdsStep::Promote { .. })) if promotions == 0 => {
                promotions += 1;
                Some(outcome(result))
            }
            // What follows the promotion is refused permanently, so that the run is blocked there.
            Action::Resource(ResourceStep::Rds(RdsStep::Promote { .. }))
            | Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { .. }))
            | Action::Resource(ResourceStep::Rds(RdsStep::SetBackupRetention { .. })) => {
                Some(outcome(OutcomeResult::Refused { retry: false }))
            }
            _ => Some(outcome(OutcomeResult::Done)),
        });
        assert_eq!(promotions, 1);
        assert!(matches!(run(&cluster).state, RunState::Blocked { .. }));
        let abort = Command::Abort { run: run_id(), by: "operator".to_owned(), reason: "fear".to_owned() };
        assert_eq!(assert_refused(&mut cluster, at(9_000), &abort), RefusalCode::Precondition, "after {result:?}");
    }
}

#[test]
fn a_lost_executor_is_replaced_by_another_agent_of_its_region_that_observes_first() {
    let mut cluster = cluster();
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let mut promoters = Vec::new();
    run_until_idle(&mut cluster, 2, &[], &mut |_, view, job| {
        let Action::Resource(ResourceStep::Rds(RdsStep::Promote { .. })) = job.action else {
            return Some(outcome(OutcomeResult::Done));
        };
        promoters.push((view.now, job.maybe_sent_since, job.key.clone()));
        let first = job.maybe_sent_since.is_none();
        Some(outcome(if first { OutcomeResult::Unknown } else { OutcomeResult::Done }))
    });
    assert_eq!(run(&cluster).state, RunState::Done);
    assert!(promoters[0].1.is_none() && promoters[1].1.is_some());
    assert_eq!(promoters[0].2, promoters[1].2, "all attempts share the idempotency key");
    let step = run(&cluster)
        .plan
        .steps
        .iter()
        .find(|step| matches!(step.action, Action::Resource(ResourceStep::Rds(RdsStep::Promote { .. }))));
    let intents = &run(&cluster).steps[&step.expect("a promotion").id].forward.intents;
    assert_ne!(intents[0].agent, intents[1].agent);
}

#[test]
fn an_agent_that_becomes_unreachable_leaves_an_unknown_outcome() {
    let mut cluster = cluster();
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    for command in engine::next(&cluster, &view(&cluster, at(2), &[])) {
        assert_accepted(&mut cluster, at(2), &command);
    }
    assert!(run(&cluster).open_intents().count() > 0);
    assert!(engine::next(&cluster, &view(&cluster, at(3), &[WEST])).is_empty(), "not before the silence has lasted");
    for command in engine::next(&cluster, &view(&cluster, at(8), &[WEST])) {
        assert_accepted(&mut cluster, at(8), &command);
    }
    let (_, step) = run(&cluster).step(&run(&cluster).plan.steps[0].id).expect("the first step");
    assert_eq!(step.forward.intents[0].outcome.as_ref().map(|o| o.result), Some(OutcomeResult::Unknown));
}

#[test]
fn last_seen_times_from_an_earlier_term_time_out_no_agent() {
    let mut cluster = cluster();
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(101), &start_command);
    for command in engine::next(&cluster, &view(&cluster, at(102), &[])) {
        assert_accepted(&mut cluster, at(102), &command);
    }
    // It led until 10, and again from 103 on. The agents are still reconnecting from the interim leader.
    let commands_at = |now| {
        let mut view = view(&cluster, at(now), &[]);
        view.agents.values_mut().for_each(|agent| agent.last_seen = at(10));
        view.leader_since = at(103);
        engine::next(&cluster, &view)
    };
    assert_eq!(commands_at(104), Vec::new(), "another leader may have let them call a moment ago");
    assert_eq!(commands_at(108), Vec::new());
    let finished = commands_at(109);
    assert_eq!(finished.len(), run(&cluster).open_intents().count(), "they have run out since");
    assert!(finished.iter().all(|command| matches!(command, Command::FinishIntent { .. })));
}

#[test]
fn the_agents_report_replaces_the_unknown_that_a_leader_assumed() {
    let mut cluster = cluster();
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    for command in engine::next(&cluster, &view(&cluster, at(2), &[])) {
        assert_accepted(&mut cluster, at(2), &command);
    }
    let (step, seq) = {
        let (step, _, intent) = run(&cluster).open_intents().next().expect("an open intent");
        (step.id.clone(), intent.seq)
    };
    let finish_command = |result| Command::FinishIntent {
        run: run_id(),
        step: step.clone(),
        direction: Direction::Forward,
        seq,
        outcome: outcome(result),
    };
    assert_accepted(&mut cluster, at(3), &finish_command(OutcomeResult::Unknown));
    assert_accepted(&mut cluster, at(4), &finish_command(OutcomeResult::Done));
    assert_eq!(run(&cluster).steps[&step].forward.state, ExecutionState::Done);
    assert_accepted(&mut cluster, at(5), &finish_command(OutcomeResult::Refused { retry: false }));
    assert_eq!(run(&cluster).steps[&step].forward.state, ExecutionState::Done, "a repeated report changes nothing");
}

#[test]
fn a_paused_run_opens_no_intent() {
    let mut cluster = cluster();
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    assert_accepted(&mut cluster, at(2), &Command::Pause { run: run_id(), by: "ann".to_owned() });
    assert!(engine::next(&cluster, &view(&cluster, at(3), &[])).is_empty());
    let step = run(&cluster).plan.steps[0].id.clone();
    let open = Command::OpenIntent { run: run_id(), step, direction: Direction::Forward, agent: agent("west-a") };
    assert_eq!(assert_refused(&mut cluster, at(3), &open), RefusalCode::Precondition);
    assert_accepted(&mut cluster, at(4), &Command::Resume { run: run_id(), by: "ann".to_owned() });
    assert_accepted(&mut cluster, at(5), &open);
}

#[test]
fn an_intent_for_a_step_that_is_not_due_is_refused() {
    let mut cluster = cluster();
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let promote = run(&cluster)
        .plan
        .steps
        .iter()
        .find(|s| matches!(s.action, Action::Resource(ResourceStep::Rds(RdsStep::Promote { .. }))));
    let step = promote.expect("a promotion").id.clone();
    let open = Command::OpenIntent { run: run_id(), step, direction: Direction::Forward, agent: agent("west-a") };
    assert_eq!(assert_refused(&mut cluster, at(2), &open), RefusalCode::Precondition);
    let grant = Command::Grant { run: run_id(), step: "grant".parse().expect("a name") };
    assert_eq!(assert_refused(&mut cluster, at(2), &grant), RefusalCode::Precondition);
    let first = run(&cluster).plan.steps[0].id.clone();
    let foreign =
        Command::OpenIntent { run: run_id(), step: first, direction: Direction::Forward, agent: agent("east-a") };
    assert_eq!(assert_refused(&mut cluster, at(2), &foreign), RefusalCode::Invalid, "an agent of another region");
}

#[test]
fn an_undo_waits_until_an_outstanding_call_of_the_older_generation_can_no_longer_arrive() {
    let mut cluster = cluster();
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    // The fence is unknown, then its agents are gone.
    let now = run_until_idle(&mut cluster, 2, &[], &mut |_, _, job| match (&job.action, job.maybe_sent_since) {
        (Action::Resource(ResourceStep::Rds(RdsStep::SetSecurityGroups { .. })), None) => {
            Some(outcome(OutcomeResult::Unknown))
        }
        (Action::Resource(ResourceStep::Rds(RdsStep::SetSecurityGroups { .. })), Some(_)) => {
            Some(outcome(OutcomeResult::Refused { retry: false }))
        }
        _ => Some(outcome(OutcomeResult::Done)),
    });
    let by = "operator".to_owned();
    assert_accepted(&mut cluster, at(now + 1), &Command::Abort { run: run_id(), by, reason: "no".to_owned() });
    let mut undone_at = None;
    run_until_idle(&mut cluster, now + 2, &[], &mut |_, view, _| {
        undone_at.get_or_insert(view.now);
        Some(outcome(OutcomeResult::Done))
    });
    let unknown_at = run(&cluster).steps.values().find_map(|s| s.forward.intents.first()?.finished_at);
    let waited = undone_at.expect("it was undone").since(unknown_at.expect("the fence was closed as unknown"));
    assert!(waited >= CALL_LIFETIME, "undone after {waited:?}");
    assert_eq!(run(&cluster).state, RunState::Compensated);
}

#[test]
fn with_two_keys_enrolled_a_third_and_a_change_of_membership_need_both() {
    let mut cluster = cluster();
    enroll(&mut cluster);
    let key = KeyId::new("k4").expect("a valid name");
    let enroll = Command::EnrollKey {
        key,
        owner: "eve".to_owned(),
        public_key: vec![9; 32],
        approvals: Vec::new(),
        by: "admin".to_owned(),
    };
    assert_eq!(assert_refused(&mut cluster, at(1), &enroll), RefusalCode::NeedsApproval);
    let subject = auth::membership_subject("remove 3");
    let change = |keys: &[&str]| Command::RecordMembership {
        text: "remove 3".to_owned(),
        approvals: keys.iter().map(|key| approval(key, &subject, 99)).collect(),
        by: "admin".to_owned(),
    };
    assert_eq!(assert_refused(&mut cluster, at(1), &change(&["k1"])), RefusalCode::NeedsApproval);
    assert_eq!(assert_refused(&mut cluster, at(1), &change(&["k1", "k3"])), RefusalCode::NeedsApproval, "one owner");
    assert_accepted(&mut cluster, at(1), &change(&["k1", "k2"]));
}

#[test]
fn time_never_runs_backwards() {
    let mut cluster = cluster();
    cluster.apply(at(100), &Command::NameMesh { mesh: "other".to_owned() });
    cluster.apply(at(50), &Command::NameMesh { mesh: "other".to_owned() });
    assert_eq!(cluster.now, at(100));
}

#[test]
fn a_grant_needs_the_proof_whatever_order_the_plan_has() {
    let mut cluster = cluster();
    let Command::StartRun { mut plan, plan_hash, by, cause, loss, safety, approvals, .. } = start(&cluster, WEST)
    else {
        panic!("a start")
    };
    for step in &mut plan.steps {
        if step.action == Action::Grant {
            step.after.clear();
        }
    }
    assert_accepted(
        &mut cluster,
        at(1),
        &Command::StartRun { plan, plan_hash, by, cause, loss, safety, approvals, parent: None },
    );
    let grant = Command::Grant { run: run_id(), step: "grant".parse().expect("a name") };
    assert_eq!(assert_refused(&mut cluster, at(2), &grant), RefusalCode::Precondition);
    assert_eq!(writers(&cluster.services[&service("shop")].authority), vec![&region(EAST)]);
}

/// Starts and passes the target's preflight checks.
fn pass_preflight(cluster: &mut ClusterState, second: u64) {
    for command in engine::next(cluster, &view(cluster, at(second), &[])) {
        assert_accepted(cluster, at(second), &command);
    }
    let preflights: Vec<_> =
        run(cluster).open_intents().map(|(step, direction, intent)| (step.id.clone(), direction, intent.seq)).collect();
    assert!(!preflights.is_empty());
    for (step, direction, seq) in preflights {
        let outcome = outcome(OutcomeResult::Done);
        assert_accepted(
            cluster,
            at(second + 1),
            &Command::FinishIntent { run: run_id(), step, direction, seq, outcome },
        );
    }
}

fn fence(cluster: &ClusterState) -> Step {
    run(cluster).plan.steps.iter().find(|step| step.action.mutates()).expect("the fence comes first").clone()
}

#[test]
fn no_mutation_is_begun_on_a_resource_where_an_older_call_may_still_arrive() {
    let mut cluster = cluster();
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let resource = "rds/us-east-1/shop-prod-postgres".to_owned();
    let call = crate::state::OpenCall { resource, generation: Generation(0), until: at(100) };
    cluster.services.get_mut(&service("shop")).expect("there").open_calls.push(call);
    pass_preflight(&mut cluster, 2);
    let open = |step, agent_name| Command::OpenIntent {
        run: run_id(),
        step,
        direction: Direction::Forward,
        agent: agent(agent_name),
    };
    let fence = fence(&cluster).id;
    assert!(engine::next(&cluster, &view(&cluster, at(99), &[])).is_empty(), "the leader waits it out");
    assert_eq!(assert_refused(&mut cluster, at(99), &open(fence.clone(), "east-a")), RefusalCode::Precondition);
    assert_accepted(&mut cluster, at(100), &open(fence, "east-a"));
}

#[test]
fn a_step_that_waited_for_an_older_call_has_its_full_timeout() {
    let mut cluster = cluster();
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let resource = "rds/us-east-1/shop-prod-postgres".to_owned();
    let call = crate::state::OpenCall { resource, generation: Generation(0), until: at(1000) };
    cluster.services.get_mut(&service("shop")).expect("there").open_calls.push(call);
    pass_preflight(&mut cluster, 2);
    // An operator command restarts the timeout, also of the waiting step.
    assert_accepted(&mut cluster, at(50), &Command::Pause { run: run_id(), by: "ann".to_owned() });
    assert_accepted(&mut cluster, at(60), &Command::Resume { run: run_id(), by: "ann".to_owned() });
    for command in engine::next(&cluster, &view(&cluster, at(1000), &[])) {
        assert_accepted(&mut cluster, at(1000), &command);
    }
    let fence = fence(&cluster);
    let job = engine::job(&cluster, &run_id(), &fence.id, Direction::Forward, at(1000)).expect("it is open");
    assert_eq!(job.time_left, fence.timeout);
}

#[test]
fn an_abort_does_not_wait_for_a_check_in_flight() {
    let mut cluster = cluster();
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let now = run_until_catch_up(&mut cluster);
    assert_accepted(
        &mut cluster,
        at(now),
        &Command::Abort { run: run_id(), by: "ann".to_owned(), reason: "lag".to_owned() },
    );
    let commands = engine::next(&cluster, &view(&cluster, at(now), &[]));
    assert!(
        matches!(commands.as_slice(), [Command::Recheck { direction: Direction::Undo, .. }]),
        "the undo begins at once: {commands:?}"
    );
}

/// Runs until the catch-up step has an open intent.
fn run_until_catch_up(cluster: &mut ClusterState) -> u64 {
    for second in 2..100 {
        for command in engine::next(cluster, &view(cluster, at(second), &[])) {
            assert_accepted(cluster, at(second), &command);
        }
        let open: Vec<_> =
            run(cluster).open_intents().map(|(s, d, i)| (s.id.clone(), d, i.seq, s.action.clone())).collect();
        for (step, direction, seq, action) in open {
            if matches!(action, Action::Resource(ResourceStep::Rds(RdsStep::AwaitCaughtUp { .. }))) {
                return second;
            }
            let outcome = outcome(OutcomeResult::Done);
            assert_accepted(
                cluster,
                at(second),
                &Command::FinishIntent { run: run_id(), step, direction, seq, outcome },
            );
        }
    }
    panic!("the gate was never reached")
}
