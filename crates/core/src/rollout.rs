//! A rollout: shifts of traffic one after the other, each kept for a soak time while gates are checked.
//!
//! The current stage and its start are replicated, in the mesh's time, so a soak of a week outlives every coordinator.
//! Each change of traffic is a run of its own: between two of them a failover finds nothing in its way. [`due`] is what the
//! leader proposes; the commit checks it again.

use crate::detect::{Evidence, SETTLE};
use crate::fleet::{Command, Fleet, Service};
use crate::ids::Hash32;
use crate::plan::Plan;
use crate::planner::plan_shift;
use crate::run::{BY_MESH, Cause};
use crate::verdict::Sees;

pub mod gate;

use gate::Verdict;

pub use crate::fleet::rollout::{Order, Phase, Rollout};
pub use crate::manifest::rollouts::{RolloutSpec, Stage};

/// What the leader proposes for every rollout now. `hash` names a plan, as in the log.
pub fn due(fleet: &Fleet, evidence: &Evidence, hash: &dyn Fn(&Plan) -> Hash32) -> Vec<Command> {
    let going = fleet.services.values().filter_map(|service| Some((service, service.rolling()?)));
    going.filter_map(|(service, (rollout, spec))| next(fleet, service, rollout, spec, evidence, hash)).collect()
}

fn next(
    fleet: &Fleet,
    service: &Service,
    rollout: &Rollout,
    spec: &RolloutSpec,
    evidence: &Evidence,
    hash: &dyn Fn(&Plan) -> Hash32,
) -> Option<Command> {
    let id = &service.manifest.service;
    if !service.armed || rollout.paused.is_some() || fleet.frozen(id, evidence.now).is_some() {
        return None;
    }
    let order = |order: Order, text: String| {
        Some(Command::Rollout { service: id.clone(), order, by: BY_MESH.to_owned(), text })
    };
    // A new leader has to hear its agents first: the one that it hears before the others may be the one that is wrong.
    if rollout.phase != Phase::RollingBack && evidence.now.since(evidence.led_since) < SETTLE {
        return None;
    }
    if rollout.phase != Phase::RollingBack
        && let Verdict::Fails(why) = gate::ask_any(service, spec, &spec.rollback, evidence)
    {
        return order(Order::RollBack, why);
    }
    match (rollout.phase, gate::ask_all(service, spec, &spec.gates, evidence)) {
        (Phase::Shifting | Phase::RollingBack, _) => shift(fleet, service, rollout, spec, hash),
        (Phase::Soaking | Phase::Unknown, Verdict::Fails(why)) => order(Order::GatesFail, why),
        (Phase::Soaking, Verdict::Unknown(why)) => order(Order::GatesUnknown, why),
        (Phase::Failing | Phase::Unknown, Verdict::Passes) => order(Order::GatesPass, String::new()),
        (Phase::Soaking, Verdict::Passes) => {
            let is_over = rollout.soak_left(spec, evidence.now).is_some_and(|left| left.is_zero());
            if is_over { order(Order::Next, String::new()) } else { None }
        }
        (Phase::Failing, Verdict::Fails(_) | Verdict::Unknown(_))
        | (Phase::Unknown, Verdict::Unknown(_))
        | (Phase::Done | Phase::RolledBack | Phase::Ended, _) => None,
    }
}

/// The run that sets the wanted shares, unless it is already in progress.
fn shift(
    fleet: &Fleet,
    service: &Service,
    rollout: &Rollout,
    spec: &RolloutSpec,
    hash: &dyn Fn(&Plan) -> Hash32,
) -> Option<Command> {
    let wanted = rollout.wanted(spec)?;
    let current = service.current_run.as_ref().and_then(|run| fleet.runs.get(run));
    let in_the_way = |run: &crate::run::Run| run.plan.shares == wanted || !service.rolls_back_over(run);
    if current.is_some_and(in_the_way) {
        return None;
    }
    let plan = plan_shift(service, &wanted).ok()?;
    Some(Command::StartRun {
        plan_hash: hash(&plan),
        plan: Box::new(plan),
        by: BY_MESH.to_owned(),
        cause: Cause::Asked,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
    })
}

/// Describes a failing check for people.
fn reason_of(sees: &Sees) -> &str {
    match sees {
        Sees::Passing => "",
        Sees::Failing { reason, .. } | Sees::Unknown { reason } => reason,
    }
}
