//! The leader measures the expected loss once more before it commits that an unfenced region is closed (invariant RpoGate).
//!
//! That commit gives up the region's last writes without approval if the run's loss is within the objective. The run's
//! figure can be hours old by then, if the run was paused or held while its region kept writing. So the proof is
//! proposed only while the loss is still within the objective. Otherwise the greater loss is committed first, and the
//! proof then holds the run for the consent of two people.

use std::collections::BTreeMap;
use std::time::Duration;

use super::next::may_lose_unasked;
use crate::controller::leases::due::Due;
use crate::health::loss::{Onset, expected, onset, samples};
use crate::health::{self, Evidence, SETTLE};
use crate::manifest::LossPolicy;
use crate::model::ids::{RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::plan::{PLAN_TOLERANCE, PredictedLoss};
use crate::state::health::{RegionVerdict, Verdict};
use crate::state::run::{Cause, Run};
use crate::state::{Command, Fleet, Service};

/// A new leader waits up to this long for measurements before it asks people. Agents find it within [`SETTLE`].
const PATIENCE: Duration = SETTLE.saturating_mul(2);
/// A measurement that arrives does not wake the leader's driver.
const LOOK_AGAIN: Duration = Duration::from_millis(250);

enum Look {
    Bearable,
    NotMeasuredYet,
    TooMuch(PredictedLoss),
}

/// The services about which [`check`] needs evidence.
pub fn services(fleet: &Fleet, due: &Due) -> Vec<ServiceId> {
    let runs = due.commands.iter().filter_map(|command| giving_up(fleet, command));
    runs.map(|(_, run)| run.plan.service.clone()).collect()
}

/// Removes from `due` each proof that would give up more than the objective, and adds the greater loss in its place.
pub fn check(fleet: &Fleet, evidence: &Evidence, due: &mut Due) {
    check_by(fleet, evidence, due, |service| health::assess(service, evidence));
}

pub(crate) fn check_by(
    fleet: &Fleet,
    evidence: &Evidence,
    due: &mut Due,
    assess: impl Fn(&Service) -> BTreeMap<RegionId, RegionVerdict>,
) {
    for command in std::mem::take(&mut due.commands) {
        let Some((service, run)) = giving_up(fleet, &command) else {
            due.commands.push(command);
            continue;
        };
        match look(service, run, assess(service).get(&run.plan.from), evidence) {
            Look::Bearable => due.commands.push(command),
            Look::NotMeasuredYet => due.again_in = Some(due.again_in.map_or(LOOK_AGAIN, |again| again.min(LOOK_AGAIN))),
            Look::TooMuch(loss) => due.commands.push(Command::NoteLoss { run: run.id.clone(), loss }),
        }
    }
}

/// The run whose last writes this command gives up because of the run's expected loss.
fn giving_up<'f>(fleet: &'f Fleet, command: &Command) -> Option<(&'f Service, &'f Run)> {
    let Command::ProveClosed { run, .. } = command else { return None };
    let run = fleet.runs.get(run).filter(|run| may_lose_unasked(run, fleet.now))?;
    let service = fleet.services.get(&run.plan.service)?;
    let manifest = &service.manifest;
    (manifest.policy.loss == LossPolicy::Block && run.loss.within(manifest.objectives.rpo)).then_some((service, run))
}

fn look(service: &Service, run: &Run, from: Option<&RegionVerdict>, evidence: &Evidence) -> Look {
    let now = evidence.now;
    // A region that is not seen down may still accept writes.
    let down = from.filter(|from| from.verdict == Verdict::Down);
    let onset = down.map_or(Onset::now(now), |down| onset(service, down, now));
    let measured = expected(&service.manifest, &run.plan.to, onset, &samples(service, evidence, onset));
    let is_seen = from.is_some_and(|from| from.verdict != Verdict::Unknown);
    let is_measured = is_seen && measured != PredictedLoss::Unknown;
    if !is_measured && was_down(run, from, now) {
        return Look::Bearable;
    }
    let loss = match measured {
        // The run's own measurement is the last one, and has grown older.
        PredictedLoss::Unknown => run.loss.after(onset.at.since(run.loss.counted_to().unwrap_or(run.started_at))),
        PredictedLoss::Nothing | PredictedLoss::Lag { .. } => measured,
    };
    if loss.within(service.manifest.objectives.rpo) {
        Look::Bearable
    } else if !is_measured && now.since(evidence.led_since) < PATIENCE {
        Look::NotMeasuredYet
    } else {
        Look::TooMuch(loss)
    }
}

/// Has the region been down since before the run's loss was committed? Then that loss has not grown. An automatic run started
/// because its region was down; a leader that does not see the region healthy trusts that as long as it trusts a plan's loss.
fn was_down(run: &Run, from: Option<&RegionVerdict>, now: Timestamp) -> bool {
    let just_decided = matches!(run.cause, Cause::Automatic { .. }) && now.since(run.started_at) <= PLAN_TOLERANCE;
    match from.map(|from| (from.verdict, from.since)) {
        Some((Verdict::Healthy, _)) => false,
        Some((Verdict::Down, since)) => just_decided || since.is_some_and(|since| since <= run.started_at),
        Some((Verdict::Suspect | Verdict::Unknown, _)) | None => just_decided,
    }
}
