//! Chooses the next standby when the target of a failover fails before it has write authority.

use std::time::Duration;

use super::{Judgement, target};
use crate::controller::readiness::looks;
use crate::health::Evidence;
use crate::health::loss::{Onset, onset, samples};
use crate::model::ids::{Generation, Hash32, RegionId, StepId};
use crate::model::time::Timestamp;
use crate::plan::{Action, Plan, Role};
use crate::planner;
use crate::policy::progress::standby::{bears, has_next_standby, targets};
use crate::policy::safety;
use crate::state::evaluation::record::clip;
use crate::state::health::Verdict;
use crate::state::readiness::Cause;
use crate::state::run::{Need, Run, RunState};
use crate::state::{Command, Fleet, Service};

/// A target whose agents are silent for this long is given up, and the run cannot come back to it. An agent restarts, or finds a new
/// leader, within this time; the grant is held back for longer.
const SILENCE_MAX: Duration = Duration::from_secs(15);

pub(super) fn due(
    fleet: &Fleet,
    judgement: &Judgement,
    evidence: &Evidence,
    hash: &dyn Fn(&Plan) -> Hash32,
) -> Option<Command> {
    let service = fleet.services.get(&judgement.service)?;
    let run = fleet.runs.get(service.current_run.as_ref()?).filter(|run| has_next_standby(service, run))?;
    if fleet.halted(run, evidence.now).is_some() {
        return None;
    }
    let reason = failure(service, run, judgement, evidence)?;
    let verdicts = &judgement.regions;
    let is_down = |region: &RegionId| verdicts.get(region).is_some_and(|seen| seen.verdict == Verdict::Down);
    let is_suspect = |region: &RegionId| {
        let mut lost = service.manifest.regions.keys().filter(|other| is_down(other));
        lost.any(|other| service.manifest.share_fate(region, other))
    };
    let active = verdicts.get(&service.active);
    let onset = active.map_or(Onset::now(evidence.now), |active| onset(service, active, evidence.now));
    let lag = samples(service, evidence, onset);
    let others = targets(service)
        .filter(|region| **region != run.plan.to && !run.former_targets.contains_key(*region) && !is_suspect(region));
    let to = target::choose(fleet, service, onset, verdicts, evidence, &lag, others)?;
    // The run cannot return to its current target, which may recover soon. The new target's lag is checked below.
    let is_hopeless = target::looked_unfit(service, &to, evidence).is_some_and(|obstacle| obstacle.cause != Cause::Lag);
    if is_hopeless || !target::unfit(fleet, service, &to, verdicts, evidence).is_empty() {
        return None;
    }
    // A plan names its run, by the generation after the service's.
    let before = Generation(run.plan.generation.0.saturating_sub(1));
    let begun_from = Service { generation: before, ..service.clone() };
    let mut plan = planner::plan_failover(&begun_from, &to, &planner::Evidence { onset, lag }).ok()?;
    look_before_the_grant(&mut plan);
    bears(service, run, &plan.loss).then(|| Command::ChangeTarget {
        run: run.id.clone(),
        plan_hash: hash(&plan),
        plan: Box::new(plan),
        safety: safety::evaluate(fleet, service, &to, onset, verdicts, evidence),
        reason: clip(&reason),
    })
}

/// Makes the grant wait for the checks. In a new run the fence waits for them, but here it may be done already.
fn look_before_the_grant(plan: &mut Plan) {
    let looks: Vec<StepId> = looks(plan).map(|look| look.id.clone()).collect();
    for grant in plan.steps.iter_mut().filter(|step| step.action == Action::Grant) {
        grant.after.extend(looks.iter().cloned());
    }
}

/// How long this leader has not heard any agent of the region.
fn silence(region: &RegionId, evidence: &Evidence) -> Duration {
    let heard = evidence.observers.values().filter(|observer| observer.region == *region);
    let last = heard.filter_map(|observer| observer.heard_at).max().unwrap_or_default();
    evidence.now.since(last.max(evidence.led_since))
}

/// Why the target cannot take over, if it cannot.
fn failure(service: &Service, run: &Run, judgement: &Judgement, evidence: &Evidence) -> Option<String> {
    let to = &run.plan.to;
    let sustained = service.manifest.policy.sustained;
    // An idle standby may not answer, and a person may have chosen it knowing that.
    let was_known = |since: Timestamp| run.cause.mode().is_none() && since.plus(sustained) <= run.started_at;
    let down = judgement.regions.get(to).filter(|seen| seen.verdict == Verdict::Down);
    if down.is_some_and(|seen| !seen.since.is_some_and(was_known)) {
        return Some(format!("{to} is down"));
    }
    if silence(to, evidence) >= SILENCE_MAX {
        return Some(format!("no agent of {to} answers"));
    }
    let RunState::Held { reason, need: Need::Decision { step } } = &run.state else { return None };
    let step = run.plan.step(step).filter(|step| step.region == *to)?;
    // Other failures, such as that of a user-defined command, may happen in any other target as well.
    let is_about_target = match step.action.role() {
        Role::LookAtTarget | Role::Capacity => true,
        Role::Look => !step.action.looks_at_name(),
        Role::Fence
        | Role::StopRequests
        | Role::CatchUp
        | Role::AwaitLag
        | Role::Grant
        | Role::Promote
        | Role::Admit
        | Role::Rebuild
        | Role::Traffic
        | Role::Verify
        | Role::Clients
        | Role::Notify
        | Role::Custom
        | Role::CustomCheck
        | Role::Pause => false,
    };
    is_about_target.then(|| format!("{} failed: {reason}", step.id))
}
