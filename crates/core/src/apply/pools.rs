//! The alert about connection pools that a run has left paused, or pointed at another server than the writer.
//!
//! Agents do not read pools between runs. So the alert's subject lists the regions, until a later run has set their pools
//! or a person acknowledges it.

use std::collections::BTreeSet;

use super::run_control::may_have_had_effect;
use crate::alerts::notification;
use crate::model::ids::RegionId;
use crate::model::time::Timestamp;
use crate::plan::Step;
use crate::policy::progress::one_way_step_taken;
use crate::state::Service;
use crate::state::alert::{Alert, AlertKind};
use crate::state::run::{ExecutionState, Run, RunState, StepExecution};

#[derive(Clone, Copy, PartialEq, Eq)]
enum PoolState {
    Unchanged,
    Confirmed,
    Stale,
}

impl Service {
    pub(super) fn record_pools_after(&mut self, run: &Run, now: Timestamp) {
        let regions_in = |state: PoolState| -> BTreeSet<String> {
            let regions = self.manifest.regions.keys();
            regions.filter(|region| pool_state(run, region) == state).map(ToString::to_string).collect()
        };
        let (mut stale, confirmed) = (regions_in(PoolState::Stale), regions_in(PoolState::Confirmed));
        let is_new = !stale.is_empty();
        let open = self.alerts.get_mut(&AlertKind::StalePool).filter(|alert| alert.resolved_at.is_none());
        if let Some(alert) = &open {
            stale.extend(alert.subjects().filter(|region| !confirmed.contains(*region)).map(str::to_owned));
        }
        let subject = Alert::subject_of(&stale);
        let text = format!(
            "A connection pool in {subject} may be paused, or lead to another server than the writer: a run ended \
             without completing its steps. Its clients may be unable to write."
        );
        match open {
            _ if is_new => {
                let alert = Alert::new(AlertKind::StalePool, now, &subject, &self.active, &text, &self.manifest);
                notification::raise(self, AlertKind::StalePool, alert);
            }
            Some(alert) if stale.is_empty() => alert.resolved_at = Some(now),
            Some(alert) => (alert.subject, alert.text) = (subject, text),
            None => {}
        }
    }
}

/// How a run that has ended leaves the pools of the region.
fn pool_state(run: &Run, region: &RegionId) -> PoolState {
    let is_pool_step = |step: &&Step| step.region == *region && step.action.properties().changes_pool;
    let steps = run.plan.steps.iter().filter(is_pool_step);
    let mut steps: Vec<_> = steps.filter_map(|step| Some((step, run.steps.get(&step.id)?))).collect();
    if steps.is_empty() {
        return PoolState::Unchanged;
    }
    let is_done = |work: &StepExecution| work.state == ExecutionState::Done;
    let has_begun = steps.iter().any(|(step, work)| may_have_had_effect(step, &work.forward));
    // A repair has no undo.
    let is_irreversible = if run.plan.kind.moves() { one_way_step_taken(run).is_some() } else { has_begun };
    if is_irreversible || run.state == RunState::Done {
        let is_complete = steps.iter().all(|(_, work)| is_done(&work.forward));
        return if is_complete { PoolState::Confirmed } else { PoolState::Stale };
    }
    steps.retain(|(step, work)| step.undo.is_some() && !work.undo.as_ref().is_some_and(is_done));
    if steps.iter().any(|(step, work)| work.undo.is_some() || may_have_had_effect(step, &work.forward)) {
        PoolState::Stale
    } else if steps.is_empty() && run.plan.kind.moves() {
        PoolState::Confirmed
    } else {
        PoolState::Unchanged
    }
}
