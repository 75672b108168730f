//! Runs that are blocked, or will be soon: the message, and the commands that the mesh would accept now.

use std::time::Duration;

use super::wait::approvals;
use super::{AlertCondition, AlertKind, Remediation};
use crate::controller::engine::switchover_rollback;
use crate::manifest::steps::ApprovalPrompt;
use crate::model::ids::StepId;
use crate::model::text::excerpt;
use crate::model::time::{Timestamp, countdown};
use crate::plan::{Direction, Plan, PlanKind, Step};
use crate::policy::migration;
use crate::policy::progress::approvals::loss_approvals_missing;
use crate::policy::progress::fence::unanswered_fence;
use crate::policy::progress::{can_abort, can_be_skipped, current_stall, one_way_step_taken, pending_prompts};
use crate::state::run::{ExecutionState, RequiredAction, Run, RunState, Stall};
use crate::state::{ClusterState, Service};

/// Pods, nodes and records need some time in every failover.
const STALL_GRACE_PERIOD: Duration = Duration::from_secs(60);
/// The most pending approvals of a run whose commands are shown. `status` of a migration shows all.
const APPROVAL_COMMANDS_MAX: usize = 3;

pub(super) fn condition(
    cluster: &ClusterState,
    service: &Service,
    run: &Run,
    now: Timestamp,
) -> Option<AlertCondition> {
    if switchover_rollback::due(run, now).is_some() && cluster.halt_reason(run, now).is_none() {
        return None;
    }
    // A planned step, such as a cutover, is no way out of an outage.
    let has_outage = service.alerts.get(&AlertKind::Outage).is_some_and(|outage| outage.resolved_at.is_none());
    if has_outage && run.only_awaits_approval() {
        return None;
    }
    if let Some(condition) =
        migration_region_mismatch(service, run, now).filter(|_| cluster.moving_run(service).is_none())
    {
        return Some(condition);
    }
    if run.state != RunState::Running {
        return blocked_run(run, now);
    }
    let Some((step, stall)) = unanswered_fence(run).filter(|_| loss_approvals_missing(run, now) > 0) else {
        return stalled_after_promotion(run, now);
    };
    let text = upcoming_approval_message(cluster, service, run, step, stall, now);
    Some(run_condition(
        run,
        AlertKind::LossApproval,
        run.id.to_string(),
        text,
        vec![approve_loss(run), abort(run)],
        now,
    ))
}

/// A blocked migration whose service is not in the region that it expects. Neither a retry nor an approval would help.
pub fn migration_region_mismatch(service: &Service, run: &Run, now: Timestamp) -> Option<AlertCondition> {
    let RunState::Blocked { need: RequiredAction::Decision { step } | RequiredAction::Approval { step, .. }, .. } =
        &run.state
    else {
        return None;
    };
    let (id, name, active) = (&run.id, &run.plan.service, &service.active);
    let expected = migration::expected_region(run, active)?;
    let text = format!("{id} is blocked: {active} serves {name} now, but the migration expects it in {expected}.");
    let switchover_command = format!("meshctl switchover {name} --to {expected}");
    let end = match migration::has_cut_over(run) && !migration::is_final(run) {
        true => Remediation::new(
            "Or roll the migration back",
            format!("meshctl migrate rollback {name} --reason \"moved\""),
        ),
        false => Remediation::new(
            "Or end the migration, and remove nothing",
            format!("meshctl run abort {id} --reason \"moved\""),
        ),
    };
    let remediations =
        vec![Remediation::new(format!("Move {name} to {expected}, then retry the migration"), switchover_command), end];
    Some(run_condition(run, AlertKind::Decision, format!("{id}/{step}"), text, remediations, now))
}

/// The service writes in its new region, but its clients cannot reach it yet.
fn stalled_after_promotion(run: &Run, now: Timestamp) -> Option<AlertCondition> {
    let is_done = |step: &Step| run.steps.get(&step.id).is_some_and(|work| work.forward.state == ExecutionState::Done);
    run.plan.steps.iter().find(|step| step.action.is_promotion() && is_done(step))?;
    let is_stalled =
        |step: &&Step| current_stall(run, &step.id).is_some_and(|stall| now.since(stall.since) >= STALL_GRACE_PERIOD);
    // Nothing waits for clients that stay in the old region, so nobody decides about them.
    let needs_decision = |step: &&Step| !run.plan.is_post_move(step) && can_be_skipped(run, &step.id);
    let step = run.plan.steps.iter().filter(needs_decision).find(is_stalled)?;
    let text = format!(
        "{} waits for {} ({}). {} already writes in {}, but the steps after this one cannot start.",
        run.id,
        step.id,
        excerpt(&current_stall(run, &step.id)?.reason),
        run.plan.service,
        run.plan.to
    );
    let skip = format!("meshctl run approve {} --skip {}", run.id, step.id);
    let remediations = vec![
        Remediation::new("See what it waits for", format!("meshctl run show {}", run.id)),
        Remediation::new("Or continue without this step (two people run the command)", skip),
    ];
    Some(run_condition(run, AlertKind::Decision, format!("{}/{}", run.id, step.id), text, remediations, now))
}

/// The condition for a blocked run, or `None` if the run is not blocked.
pub fn blocked_run(run: &Run, now: Timestamp) -> Option<AlertCondition> {
    let RunState::Blocked { reason, need } = &run.state else { return None };
    let (id, service, to) = (&run.id, &run.plan.service, &run.plan.to);
    Some(match need {
        RequiredAction::LossApproval { region } => {
            let text = format!(
                "{id} is blocked: {region} is not proven fenced ({}). {service} does not move to {to} until two \
                 people accept that {region} may still accept writes, and that its last writes may be lost.",
                excerpt(reason),
            );
            run_condition(
                run,
                AlertKind::LossApproval,
                id.to_string(),
                text,
                vec![approve_loss(run), retry(run), abort(run)],
                now,
            )
        }
        RequiredAction::Approval { step, .. } if run.plan.kind == PlanKind::Procedure => {
            let pending: Vec<(&StepId, &ApprovalPrompt)> = pending_prompts(run).collect();
            let texts = pending.iter().map(|(_, question)| match question.by.is_empty() {
                true => excerpt(&question.text),
                false => format!("{} ({})", excerpt(&question.text), question.describe_approvers()),
            });
            let text = format!("{id} needs an approval before it continues: {}", texts.collect::<Vec<_>>().join("; "));
            let mut remediations: Vec<Remediation> =
                pending.iter().take(APPROVAL_COMMANDS_MAX).map(|(step, _)| approve_step(run, step, &pending)).collect();
            remediations.push(match run.plan.is_migration() {
                true => Remediation::new(
                    "Or roll back",
                    format!("meshctl migrate rollback {service} --reason \"not approved\""),
                ),
                false => Remediation::new("Or abort it", format!("meshctl run abort {id} --reason \"not approved\"")),
            });
            run_condition(run, AlertKind::Approval, format!("{id}/{step}"), text, remediations, now)
        }
        RequiredAction::Approval { step, people } => {
            let approve =
                if *people == 1 { "one person approves".to_owned() } else { format!("{people} people approve") };
            let text = format!(
                "{id} is blocked before {step}, which cannot be undone. {service} does not move to {to} until \
                 {approve}. Expected loss: {}.",
                run.loss.describe()
            );
            let approve = Remediation::new("Approve it", format!("meshctl run approve {id}"));
            run_condition(run, AlertKind::Approval, format!("{id}/{step}"), text, vec![approve, abort(run)], now)
        }
        RequiredAction::Discard { step, region, .. } => {
            let text =
                format!("{id} is blocked before step {step}: {}. The number of writes is unknown.", excerpt(reason));
            let description =
                format!("Copy what you need from {region}, then discard the rest (two people run the command)");
            let end = format!("meshctl run abort {id} --reason \"keep the data of {region}\"");
            let remediations = vec![
                Remediation::new(description, format!("meshctl run approve {id}")),
                Remediation::new(format!("Or keep {region} as it is"), end),
            ];
            run_condition(run, AlertKind::Approval, format!("{id}/{step}"), text, remediations, now)
        }
        RequiredAction::Decision { step } if is_second_writer(run, step) => second_writer(run, step, reason, now),
        RequiredAction::Decision { step } => {
            let text = match run.plan.kind {
                PlanKind::Procedure => format!("{id} is blocked at step {step}: {}.", excerpt(reason)),
                _ if is_promotion(run, step) => format!(
                    "{id} is blocked: step {step} failed ({}). {} is fenced, and {to} may accept writes already, \
                     so no other region can take over. The run continues when {to} works again.",
                    excerpt(reason),
                    run.plan.from
                ),
                PlanKind::Failover
                | PlanKind::Switchover
                | PlanKind::TrafficSetup
                | PlanKind::TrafficRepair
                | PlanKind::Replication
                | PlanKind::Shift
                | PlanKind::Rejoin
                | PlanKind::Reprotect
                | PlanKind::Fence => format!(
                    "{id} is blocked: step {step} failed ({}). Nothing more is done for {service} until a person \
                     decides.",
                    excerpt(reason),
                ),
            };
            run_condition(run, AlertKind::Decision, format!("{id}/{step}"), text, decision_remediations(run, step), now)
        }
    })
}

/// Whether the old region stays fenced because the target accepts writes, or may.
fn is_second_writer(run: &Run, step: &StepId) -> bool {
    match run.direction() {
        Direction::Undo => run.plan.step(step).is_some_and(|step| step.is_recheck(Direction::Undo)),
        Direction::Forward => {
            run.plan.kind == PlanKind::Switchover
                && one_way_step_taken(run).is_none()
                && switchover_rollback::has_other_writer(run)
        }
    }
}

fn second_writer(run: &Run, step: &StepId, reason: &str, now: Timestamp) -> AlertCondition {
    let (id, service, from) = (&run.id, &run.plan.service, &run.plan.from);
    let target = run.plan.step(step).map_or(&run.plan.to, |step| &step.region);
    let mut remediations = Vec::new();
    let text = if run.rollback.is_some() && can_be_skipped(run, step) {
        remediations.push(Remediation::new(format!("Check {target} again"), format!("meshctl run retry {id}")));
        let description =
            format!("Or, if you know that {target} accepts no writes, unfence {from} (two people run the command)");
        remediations.push(Remediation::new(description, format!("meshctl run approve {id} --skip {step}")));
        format!(
            "{id} is blocked: it is not known whether the database in {target} is still a replica ({}). {from} \
             stays fenced, so {service} accepts no writes.",
            excerpt(reason)
        )
    } else {
        remediations.push(Remediation::new(
            format!("Move {service} to {target}"),
            format!("meshctl failover {service} --to {target}"),
        ));
        let next = if run.rollback.is_some() {
            format!("meshctl run retry {id}")
        } else {
            format!("meshctl run abort {id} --reason \"stay in {from}\"")
        };
        remediations.push(Remediation::new(
            format!("Or save the writes of {target}, stop its database, and return to {from}"),
            next,
        ));
        format!(
            "{id} is blocked: somebody has promoted the database in {target} ({}). {from} stays fenced, or both \
             would accept writes.",
            excerpt(reason)
        )
    };
    run_condition(run, AlertKind::Decision, format!("{id}/{step}"), text, remediations, now)
}

/// The command with which a person approves.
fn approve_step(run: &Run, step: &StepId, pending: &[(&StepId, &ApprovalPrompt)]) -> Remediation {
    let description = match step.as_str() {
        migration::CUTOVER if run.plan.is_migration() => format!("Move {} to {}", run.plan.service, run.plan.to),
        migration::FINISH if run.plan.is_migration() => format!("Approve the removal of {}", run.plan.from),
        _ if pending.len() > 1 => format!("Approve {step} with your enrolled key"),
        _ => "Approve it with your enrolled key".to_owned(),
    };
    Remediation::new(description, migration::approval_command(run, step))
}

fn is_promotion(run: &Run, step: &StepId) -> bool {
    one_way_step_taken(run).is_some() && run.plan.step(step).is_some_and(|step| step.action.is_promotion())
}

fn run_condition(
    run: &Run,
    kind: AlertKind,
    subject: String,
    text: String,
    remediations: Vec<Remediation>,
    now: Timestamp,
) -> AlertCondition {
    let (service, to) = (run.plan.service.clone(), run.plan.to.clone());
    AlertCondition { kind, service, subject, to, since: now, text, remediations }
}

/// The run still tries to fence the old region. The approval of two people would end the wait.
fn upcoming_approval_message(
    cluster: &ClusterState,
    service: &Service,
    run: &Run,
    step: &Step,
    stall: &Stall,
    now: Timestamp,
) -> String {
    let until = crate::controller::engine::deadline(cluster, service, run, step, Direction::Forward);
    let remaining = until.since(now);
    let when = if remaining > Duration::ZERO { format!("In {}", countdown(remaining)) } else { "Now".to_owned() };
    format!(
        "{} does not answer ({}), so it cannot be proven fenced. {when} {} will need {}. If they are signed now, \
         the run continues at once.",
        step.region,
        excerpt(&stall.reason),
        run.id,
        approvals(loss_approvals_missing(run, now))
    )
}

fn approve_loss(run: &Run) -> Remediation {
    Remediation::new("Accept this (two people run the command)", format!("meshctl run approve {}", run.id))
}

fn retry(run: &Run) -> Remediation {
    Remediation::new(format!("Try again to fence {}", run.plan.from), format!("meshctl run retry {}", run.id))
}

fn abort(run: &Run) -> Remediation {
    let command = format!("meshctl run abort {} --reason \"{} stays in {}\"", run.id, run.plan.service, run.plan.from);
    Remediation::new("Roll back", command)
}

fn decision_remediations(run: &Run, step: &StepId) -> Vec<Remediation> {
    let mut remediations = vec![
        Remediation::new("See what failed", format!("meshctl run show {}", run.id)),
        Remediation::new("Fix the cause, then try again", format!("meshctl run retry {}", run.id)),
    ];
    if run.rollback.is_none() && can_be_skipped(run, step) {
        let command = format!("meshctl run approve {} --skip {step}", run.id);
        remediations.push(Remediation::new("Or continue without this step (two people run the command)", command));
    }
    if run.rollback.is_some() && run.plan.kind.moves() {
        let Plan { service, from, to, .. } = &run.plan;
        let description = format!("Or, if {from} is lost, move {service} without it");
        remediations.push(Remediation::new(description, format!("meshctl failover {service} --to {to}")));
    }
    if can_abort(run) {
        let (description, reason) = match run.rollback {
            Some(_) => ("Or end the run and leave the rest as it is", format!("{step} cannot be undone")),
            None => ("Or end the run", format!("{step} failed")),
        };
        remediations.push(Remediation::new(description, format!("meshctl run abort {} --reason \"{reason}\"", run.id)));
    }
    remediations
}
