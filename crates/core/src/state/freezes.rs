//! Freezes and pauses, which halt runs and block new ones.

use crate::model::ids::ServiceId;
use crate::model::time::Timestamp;
use crate::plan::Direction;
use crate::state::run::{Run, RunCause};
use crate::state::{ClusterState, Freeze};

impl ClusterState {
    /// The longest-lasting freeze that applies to the service at `now`.
    pub fn active_freeze(&self, service: &ServiceId, now: Timestamp) -> Option<&Freeze> {
        self.freezes(service).filter(|freeze| freeze.until > now).max_by_key(|freeze| freeze.until)
    }

    /// The end of the last freeze that applies or applied to the run.
    pub fn freeze_end(&self, run: &Run) -> Option<Timestamp> {
        self.freezes_of(run).map(|freeze| freeze.until).max()
    }

    /// The freezes that apply to the run. A run that was requested despite a freeze is halted only by later ones.
    fn freezes_of(&self, run: &Run) -> impl Iterator<Item = &Freeze> {
        let overrides_freeze = matches!(run.cause, RunCause::OverrideFreeze { .. });
        let started = run.started_at;
        self.freezes(&run.plan.service).filter(move |freeze| !overrides_freeze || freeze.at > started)
    }

    fn freezes(&self, service: &ServiceId) -> impl Iterator<Item = &Freeze> {
        let own = self.services.get(service).and_then(|service| service.freeze.as_ref());
        own.into_iter().chain(&self.freeze)
    }

    /// Why no mutating call of the run may be sent now: it is paused, or its service is frozen (invariant HumanWins).
    ///
    /// What fences a region that may still accept writes is never halted (invariant FenceOnReturn).
    pub fn halt_reason(&self, run: &Run, now: Timestamp) -> Option<String> {
        if run.retries_forever(Direction::Forward) && run.rollback.is_none() {
            return None;
        }
        if let Some(pause) = &run.paused {
            return Some(format!("run {} is paused by {}", run.id, pause.by));
        }
        let service = &run.plan.service;
        if let Some(newer) = self.services.get(service).and_then(|service| service.newer_generation.as_ref()) {
            return Some(format!(
                "agent {} has seen generation {} of {service}, but this mesh knows only {}: designate the \
                 current writer with `meshctl service enable {service} --writer REGION`",
                newer.agent, newer.generation, newer.local_generation
            ));
        }
        let freezes = self.freezes_of(run).filter(|freeze| freeze.until > now);
        Some(self.describe_freeze(&run.plan.service, freezes.max_by_key(|freeze| freeze.until)?))
    }
}
