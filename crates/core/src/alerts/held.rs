//! Runs that wait for people, or will soon: the sentence, and the commands that the mesh would accept now.

use std::time::Duration;

use super::wait::approvals;
use super::{Item, Kind, Remedy};
use crate::controller::engine::gives_back;
use crate::manifest::steps::Question;
use crate::model::ids::StepId;
use crate::model::text::quoted;
use crate::model::time::{Timestamp, countdown};
use crate::plan::{Direction, Plan, PlanKind, Step};
use crate::policy::migration;
use crate::policy::progress::consent::consents_missing;
use crate::policy::progress::fence::unanswered_fence;
use crate::policy::progress::{abort_is_accepted, can_be_skipped, one_way_step_taken, questions, stalled};
use crate::state::run::{Need, Run, RunState, Stall, WorkState};
use crate::state::{Fleet, Service};

/// Pods, nodes and records need some time in every failover.
const PATIENCE: Duration = Duration::from_secs(60);
/// The most concurrent questions of a run whose commands are shown. `status` of a migration shows all.
const ANSWERS_MAX: usize = 3;

pub(super) fn item(fleet: &Fleet, service: &Service, run: &Run, now: Timestamp) -> Option<Item> {
    if gives_back::due(run, now).is_some() && fleet.halted(run, now).is_none() {
        return None;
    }
    // A planned step, such as a cutover, is no way out of an outage.
    let has_outage = service.episodes.get(&Kind::Outage).is_some_and(|outage| outage.ended.is_none());
    if has_outage && run.only_asks() {
        return None;
    }
    if let Some(item) = displaced(service, run, now).filter(|_| fleet.moving(service).is_none()) {
        return Some(item);
    }
    if run.state != RunState::Running {
        return held(run, now);
    }
    let Some((step, stall)) = unanswered_fence(run).filter(|_| consents_missing(run, now) > 0) else {
        return half_moved(run, now);
    };
    let text = foreseen(fleet, service, run, step, stall, now);
    Some(about(run, Kind::Consent, run.id.to_string(), text, vec![accept(run), back(run)], now))
}

/// A held migration whose service is not in the region that it expects. Neither a retry nor an approval would help.
pub fn displaced(service: &Service, run: &Run, now: Timestamp) -> Option<Item> {
    let RunState::Held { need: Need::Decision { step } | Need::Approval { step, .. }, .. } = &run.state else {
        return None;
    };
    let (id, name, active) = (&run.id, &run.plan.service, &service.active);
    let expected = migration::expected_region(run, active)?;
    let text = format!("{id} is held: {active} serves {name} now, but the migration expects it in {expected}.");
    let back = format!("meshctl switchover {name} --to {expected}");
    let end = match migration::has_cut_over(run) && !migration::is_final(run) {
        true => {
            Remedy::new("Or roll the migration back", format!("meshctl migrate rollback {name} --reason \"moved\""))
        }
        false => Remedy::new(
            "Or end the migration, and remove nothing",
            format!("meshctl run abort {id} --reason \"moved\""),
        ),
    };
    let remedies = vec![Remedy::new(format!("Move {name} to {expected}, then retry the migration"), back), end];
    Some(about(run, Kind::Decision, format!("{id}/{step}"), text, remedies, now))
}

/// The service writes in its new region, but its clients cannot reach it yet.
fn half_moved(run: &Run, now: Timestamp) -> Option<Item> {
    let is_done = |step: &Step| run.steps.get(&step.id).is_some_and(|work| work.forward.state == WorkState::Done);
    run.plan.steps.iter().find(|step| step.action.is_promotion() && is_done(step))?;
    let waits = |step: &&Step| stalled(run, &step.id).is_some_and(|stall| now.since(stall.since) >= PATIENCE);
    // Nothing waits for clients that stay in the old region, so nobody decides about them.
    let decided = |step: &&Step| !run.plan.follows_move(step) && can_be_skipped(run, &step.id);
    let step = run.plan.steps.iter().filter(decided).find(waits)?;
    let text = format!(
        "{} waits for {} ({}). {} already writes in {}, but the steps after this one cannot start.",
        run.id,
        step.id,
        quoted(&stalled(run, &step.id)?.reason),
        run.plan.service,
        run.plan.to
    );
    let skip = format!("meshctl run approve {} --skip {}", run.id, step.id);
    let remedies = vec![
        Remedy::new("See what it waits for", format!("meshctl run show {}", run.id)),
        Remedy::new("Or continue without this step (two people run the command)", skip),
    ];
    Some(about(run, Kind::Decision, format!("{}/{}", run.id, step.id), text, remedies, now))
}

/// The item for a held run, or `None` if the run is not held.
pub fn held(run: &Run, now: Timestamp) -> Option<Item> {
    let RunState::Held { reason, need } = &run.state else { return None };
    let (id, service, to) = (&run.id, &run.plan.service, &run.plan.to);
    Some(match need {
        Need::Consent { region } => {
            let text = format!(
                "{id} is held: {region} is not proven closed ({}). {service} does not move to {to} until two people accept \
                 that {region} may still accept writes, and that its last writes may be lost.",
                quoted(reason),
            );
            about(run, Kind::Consent, id.to_string(), text, vec![accept(run), retry(run), back(run)], now)
        }
        Need::Approval { step, .. } if run.plan.kind == PlanKind::Procedure => {
            let asked: Vec<(&StepId, &Question)> = questions(run).collect();
            let texts = asked.iter().map(|(_, question)| match question.by.is_empty() {
                true => quoted(&question.text),
                false => format!("{} ({})", quoted(&question.text), question.whom()),
            });
            let text = format!("{id} needs an answer before it continues: {}", texts.collect::<Vec<_>>().join("; "));
            let mut remedies: Vec<Remedy> =
                asked.iter().take(ANSWERS_MAX).map(|(step, _)| answer(run, step, &asked)).collect();
            remedies.push(match run.plan.is_migration() {
                true => {
                    Remedy::new("Or go back", format!("meshctl migrate rollback {service} --reason \"not approved\""))
                }
                false => Remedy::new("Or end it", format!("meshctl run abort {id} --reason \"not approved\"")),
            });
            about(run, Kind::Approval, format!("{id}/{step}"), text, remedies, now)
        }
        Need::Approval { step, people } => {
            let approve =
                if *people == 1 { "one person approves".to_owned() } else { format!("{people} people approve") };
            let text = format!(
                "{id} is held before {step}, which cannot be undone. {service} does not move to {to} until {approve}. \
                 Expected loss: {}.",
                run.loss.in_words()
            );
            let approve = Remedy::new("Approve it", format!("meshctl run approve {id}"));
            about(run, Kind::Approval, format!("{id}/{step}"), text, vec![approve, back(run)], now)
        }
        Need::Discard { step, region, .. } => {
            let text = format!("{id} is held before step {step}: {}. Their number is not known.", quoted(reason));
            let does = format!("Copy what you need from {region}, then give up the rest (two people run the command)");
            let end = format!("meshctl run abort {id} --reason \"keep the data of {region}\"");
            let remedies = vec![
                Remedy::new(does, format!("meshctl run approve {id}")),
                Remedy::new(format!("Or keep {region} as it is"), end),
            ];
            about(run, Kind::Approval, format!("{id}/{step}"), text, remedies, now)
        }
        Need::Decision { step } if is_second_writer(run, step) => second_writer(run, step, reason, now),
        Need::Decision { step } => {
            let text = match run.plan.kind {
                PlanKind::Procedure => format!("{id} is held at step {step}: {}.", quoted(reason)),
                _ if is_promotion(run, step) => format!(
                    "{id} is held: step {step} failed ({}). {} is closed, and {to} may accept writes already, so no \
                     other region can take over. The run continues when {to} works again.",
                    quoted(reason),
                    run.plan.from
                ),
                PlanKind::Failover
                | PlanKind::Switchover
                | PlanKind::TrafficSetup
                | PlanKind::TrafficRepair
                | PlanKind::Shift
                | PlanKind::Rejoin
                | PlanKind::Protect
                | PlanKind::Fence => format!(
                    "{id} is held: step {step} failed ({}). Nothing more is done for {service} until a person decides.",
                    quoted(reason),
                ),
            };
            about(run, Kind::Decision, format!("{id}/{step}"), text, decide(run, step), now)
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
                && gives_back::has_other_writer(run)
        }
    }
}

fn second_writer(run: &Run, step: &StepId, reason: &str, now: Timestamp) -> Item {
    let (id, service, from) = (&run.id, &run.plan.service, &run.plan.from);
    let target = run.plan.step(step).map_or(&run.plan.to, |step| &step.region);
    let mut remedies = Vec::new();
    let text = if run.unwind.is_some() && can_be_skipped(run, step) {
        remedies.push(Remedy::new(format!("Read {target} again"), format!("meshctl run retry {id}")));
        let does =
            format!("Or, if you know that {target} accepts no writes, reopen {from} (two people run the command)");
        remedies.push(Remedy::new(does, format!("meshctl run approve {id} --skip {step}")));
        format!(
            "{id} is held: it is not known whether the database in {target} is still a replica ({}). {from} stays fenced, \
             so nobody can write {service}.",
            quoted(reason)
        )
    } else {
        remedies.push(Remedy::new(
            format!("Move {service} to {target}"),
            format!("meshctl failover {service} --to {target}"),
        ));
        let next = if run.unwind.is_some() {
            format!("meshctl run retry {id}")
        } else {
            format!("meshctl run abort {id} --reason \"stay in {from}\"")
        };
        remedies.push(Remedy::new(
            format!("Or save the writes of {target}, stop its database, and return to {from}"),
            next,
        ));
        format!(
            "{id} is held: somebody has promoted the database in {target} ({}). {from} stays fenced, or both would accept \
             writes.",
            quoted(reason)
        )
    };
    about(run, Kind::Decision, format!("{id}/{step}"), text, remedies, now)
}

/// The command with which a person approves.
fn answer(run: &Run, step: &StepId, asked: &[(&StepId, &Question)]) -> Remedy {
    let does = match step.as_str() {
        migration::CUTOVER if run.plan.is_migration() => format!("Move {} to {}", run.plan.service, run.plan.to),
        migration::FINISH if run.plan.is_migration() => format!("Approve the removal of {}", run.plan.from),
        _ if asked.len() > 1 => format!("Approve {step} with your enrolled key"),
        _ => "Approve it with your enrolled key".to_owned(),
    };
    Remedy::new(does, migration::answer(run, step))
}

fn is_promotion(run: &Run, step: &StepId) -> bool {
    one_way_step_taken(run).is_some() && run.plan.step(step).is_some_and(|step| step.action.is_promotion())
}

fn about(run: &Run, kind: Kind, subject: String, text: String, remedies: Vec<Remedy>, now: Timestamp) -> Item {
    let (service, to) = (run.plan.service.clone(), run.plan.to.clone());
    Item { kind, service, subject, to, since: now, text, remedies }
}

/// The run still tries to close the old region. The consent of two people would end the wait.
fn foreseen(fleet: &Fleet, service: &Service, run: &Run, step: &Step, stall: &Stall, now: Timestamp) -> String {
    let until = crate::controller::engine::deadline(fleet, service, run, step, Direction::Forward);
    let left = until.since(now);
    let when = if left > Duration::ZERO { format!("In {}", countdown(left)) } else { "Now".to_owned() };
    format!(
        "{} does not answer ({}), so it cannot be proven closed. {when} {} will need {}. If they are signed now, the \
         run continues at once.",
        step.region,
        quoted(&stall.reason),
        run.id,
        approvals(consents_missing(run, now))
    )
}

fn accept(run: &Run) -> Remedy {
    Remedy::new("Accept this (two people run the command)", format!("meshctl run approve {}", run.id))
}

fn retry(run: &Run) -> Remedy {
    Remedy::new(format!("Try again to close {}", run.plan.from), format!("meshctl run retry {}", run.id))
}

fn back(run: &Run) -> Remedy {
    let command = format!("meshctl run abort {} --reason \"{} stays in {}\"", run.id, run.plan.service, run.plan.from);
    Remedy::new("Go back", command)
}

fn decide(run: &Run, step: &StepId) -> Vec<Remedy> {
    let mut remedies = vec![
        Remedy::new("See what failed", format!("meshctl run show {}", run.id)),
        Remedy::new("Fix the cause, then try again", format!("meshctl run retry {}", run.id)),
    ];
    if run.unwind.is_none() && can_be_skipped(run, step) {
        let command = format!("meshctl run approve {} --skip {step}", run.id);
        remedies.push(Remedy::new("Or continue without this step (two people run the command)", command));
    }
    if run.unwind.is_some() && run.plan.kind.moves() {
        let Plan { service, from, to, .. } = &run.plan;
        let does = format!("Or, if {from} is lost, move {service} without it");
        remedies.push(Remedy::new(does, format!("meshctl failover {service} --to {to}")));
    }
    if abort_is_accepted(run) {
        let (does, reason) = match run.unwind {
            Some(_) => ("Or end the run and leave the rest as it is", format!("{step} cannot be undone")),
            None => ("Or end the run", format!("{step} failed")),
        };
        remedies.push(Remedy::new(does, format!("meshctl run abort {} --reason \"{reason}\"", run.id)));
    }
    remedies
}
