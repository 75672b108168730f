//! The leader measures the expected loss once more before it commits that an unfenced region is fenced (invariant
//! RpoGate).
//!
//! That commit gives up the region's last writes without approval if the run's loss is within the objective. The run's
//! figure can be hours old by then, if the run was paused or blocked while its region kept writing. So the proof is
//! proposed only while the loss is still within the objective. Otherwise the greater loss is committed first, and the
//! proof then blocks the run for a two-person data-loss approval.

use std::collections::BTreeMap;
use std::time::Duration;

use super::next::may_lose_without_approval;
use crate::controller::leases::due::LeaseCommands;
use crate::health::loss::{Onset, expected, onset, samples};
use crate::health::{self, Evidence, LEADER_WARMUP};
use crate::manifest::LossPolicy;
use crate::model::ids::{RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::plan::{PLAN_TOLERANCE, PredictedLoss};
use crate::state::health::{HealthStatus, RegionHealth};
use crate::state::run::{Run, RunCause};
use crate::state::{ClusterState, Command, Service};

/// A new leader waits up to this long for measurements before it asks people. Agents find it within [`LEADER_WARMUP`].
const MEASUREMENT_WAIT_MAX: Duration = LEADER_WARMUP.saturating_mul(2);
/// A measurement that arrives does not wake the leader's driver.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

enum LossCheck {
    WithinRpo,
    NotMeasuredYet,
    ExceedsRpo(PredictedLoss),
}

/// The services about which [`check`] needs evidence.
pub fn services(cluster: &ClusterState, due: &LeaseCommands) -> Vec<ServiceId> {
    let runs = due.commands.iter().filter_map(|command| run_losing_writes(cluster, command));
    runs.map(|(_, run)| run.plan.service.clone()).collect()
}

/// Removes from `due` each proof that would give up more than the objective, and adds the greater loss in its place.
pub fn check(cluster: &ClusterState, evidence: &Evidence, due: &mut LeaseCommands) {
    check_with(cluster, evidence, due, |service| health::assess(service, evidence));
}

pub(crate) fn check_with(
    cluster: &ClusterState,
    evidence: &Evidence,
    due: &mut LeaseCommands,
    assess: impl Fn(&Service) -> BTreeMap<RegionId, RegionHealth>,
) {
    for command in std::mem::take(&mut due.commands) {
        let Some((service, run)) = run_losing_writes(cluster, &command) else {
            due.commands.push(command);
            continue;
        };
        match check_loss(service, run, assess(service).get(&run.plan.from), evidence) {
            LossCheck::WithinRpo => due.commands.push(command),
            LossCheck::NotMeasuredYet => {
                due.recheck_in = Some(due.recheck_in.map_or(RECHECK_INTERVAL, |delay| delay.min(RECHECK_INTERVAL)))
            }
            LossCheck::ExceedsRpo(loss) => due.commands.push(Command::RecordLoss { run: run.id.clone(), loss }),
        }
    }
}

/// The run whose last writes this command gives up because of the run's expected loss.
fn run_losing_writes<'f>(cluster: &'f ClusterState, command: &Command) -> Option<(&'f Service, &'f Run)> {
    let Command::ProveFenced { run, .. } = command else { return None };
    let run = cluster.runs.get(run).filter(|run| may_lose_without_approval(run, cluster.now))?;
    let service = cluster.services.get(&run.plan.service)?;
    let manifest = &service.manifest;
    (manifest.policy.loss == LossPolicy::Block && run.loss.is_within(manifest.objectives.rpo)).then_some((service, run))
}

fn check_loss(service: &Service, run: &Run, from: Option<&RegionHealth>, evidence: &Evidence) -> LossCheck {
    let now = evidence.now;
    // A region that is not seen down may still accept writes.
    let down = from.filter(|from| from.health == HealthStatus::Down);
    let onset = down.map_or(Onset::now(now), |down| onset(service, down, now));
    let measured = expected(service, &run.plan.to, onset, &samples(service, evidence, onset));
    let has_health = from.is_some_and(|from| from.health != HealthStatus::Unknown);
    let is_measured = has_health && measured != PredictedLoss::Unknown;
    if !is_measured && was_down(run, from, now) {
        return LossCheck::WithinRpo;
    }
    let loss = match measured {
        // The run's own measurement is the last one, and has grown older.
        PredictedLoss::Unknown => run.loss.after(onset.at.since(run.loss.counted_until().unwrap_or(run.started_at))),
        PredictedLoss::Nothing | PredictedLoss::Lag { .. } => measured,
    };
    if loss.is_within(service.manifest.objectives.rpo) {
        LossCheck::WithinRpo
    } else if !is_measured && now.since(evidence.leader_since) < MEASUREMENT_WAIT_MAX {
        LossCheck::NotMeasuredYet
    } else {
        LossCheck::ExceedsRpo(loss)
    }
}

/// Has the region been down since before the run's loss was committed? Then that loss has not grown. An automatic run started
/// because its region was down; a leader that does not see the region healthy trusts that as long as it trusts a plan's loss.
fn was_down(run: &Run, from: Option<&RegionHealth>, now: Timestamp) -> bool {
    let just_decided = matches!(run.cause, RunCause::Automatic { .. }) && now.since(run.started_at) <= PLAN_TOLERANCE;
    match from.map(|from| (from.health, from.since)) {
        Some((HealthStatus::Healthy, _)) => false,
        Some((HealthStatus::Down, since)) => just_decided || since.is_some_and(|since| since <= run.started_at),
        Some((HealthStatus::Suspect | HealthStatus::Unknown, _)) | None => just_decided,
    }
}
