//! A rollout: shifts of traffic one after the other, each kept for a soak time while gates are checked.
//!
//! The current stage and its [`crate::state::soak`] time are replicated, so a soak of a week outlives every coordinator.
//! Each change of traffic is a run of its own: between two of them a failover finds nothing in its way. [`due`] is what the
//! leader proposes; the commit checks it again.

use crate::health::{Evidence, SETTLE};
use crate::model::ids::Hash32;
use crate::model::time::Timestamp;
use crate::plan::Plan;
use crate::planner::plan_shift;
use crate::state::health::Sees;
use crate::state::run::{BY_MESH, Cause};
use crate::state::soak::GateResult;
use crate::state::{Command, Fleet, Service};

pub(crate) mod blocked;
pub mod gate;

use gate::Verdict;

pub use crate::manifest::rollouts::{RolloutSpec, Stage};
pub use crate::state::rollout::{Order, Phase, Rollout};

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
    let may_act = service.armed && rollout.paused.is_none() && fleet.frozen(id, evidence.now).is_none();
    let order = |order: Order, text: String| {
        Some(Command::Rollout { service: id.clone(), order, by: BY_MESH.to_owned(), text })
    };
    // A new leader has to hear its agents first: the one that it hears before the others may be the one that is wrong.
    if rollout.phase != Phase::RollingBack && evidence.now.since(evidence.led_since) < SETTLE {
        return None;
    }
    if may_act
        && rollout.phase != Phase::RollingBack
        && let Verdict::Fails(why) = gate::ask_any(service, spec, &spec.rollback, evidence)
    {
        return order(Order::RollBack, why);
    }
    match rollout.phase {
        Phase::Shifting | Phase::RollingBack if may_act => shift(fleet, service, rollout, spec, hash),
        Phase::Soaking | Phase::Failing | Phase::Unknown => {
            soak(service, rollout, spec, may_act, evidence).and_then(|(due, text)| order(due, text))
        }
        Phase::Shifting | Phase::RollingBack | Phase::Done | Phase::RolledBack | Phase::Ended => None,
    }
}

/// The order that records the result of the gates, or that ends the soak time.
fn soak(
    service: &Service,
    rollout: &Rollout,
    spec: &RolloutSpec,
    may_act: bool,
    evidence: &Evidence,
) -> Option<(Order, String)> {
    let (required, now) = (rollout.soak_time(spec)?, evidence.now);
    // Without gates there is nothing that a leader could have missed.
    let observed_since = if spec.gates.is_empty() { Timestamp::default() } else { gate::observed_since(evidence) };
    let verdict = gate::ask_all(service, spec, &spec.gates, evidence);
    if may_act && verdict == Verdict::Passes && rollout.soak.is_complete(required, observed_since, now) {
        return Some((Order::Next, String::new()));
    }
    let result = verdict.result();
    let (changes_phase, text) = match verdict {
        Verdict::Passes => (rollout.phase != Phase::Soaking, String::new()),
        Verdict::Fails(why) => (rollout.phase != Phase::Failing, why),
        Verdict::Unknown(why) => (rollout.phase == Phase::Soaking, why),
    };
    let order = match rollout.soak.due(result, required, observed_since, now).or(changes_phase.then_some(result))? {
        GateResult::Passing => Order::GatesPass,
        GateResult::Failing => Order::GatesFail,
        GateResult::Unknown => Order::GatesUnknown,
        GateResult::Unobserved => Order::GatesUnobserved,
    };
    Some((order, text))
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
    let in_the_way = |run: &crate::state::run::Run| run.plan.shares == wanted || !service.rolls_back_over(run);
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
