//! The alerts of invariant NoSilentOutage, and the notifications about traffic that moves.

use std::collections::BTreeSet;

use super::notices::changed;
use super::{Outcome, conflict, invalid};
use crate::alerts::drills::unnoted;
use crate::alerts::notification;
use crate::model::ids::{RegionId, RunId, ServiceId};
use crate::model::text::{quoted, words};
use crate::model::time::Timestamp;
use crate::plan::shift::Shares;
use crate::plan::{Plan, PlanKind};
use crate::state::alert::{Episode, Kind};
use crate::state::run::{BY_MESH, RunState};
use crate::state::{Fleet, Service};

impl Fleet {
    /// Opens an alert. People are notified again only of a subject that the current alert does not have.
    pub(super) fn raise_alert(
        &mut self,
        id: &ServiceId,
        kind: Kind,
        subjects: &BTreeSet<String>,
        to: &RegionId,
        text: &str,
    ) -> Outcome {
        let now = self.now;
        if !matches!(kind, Kind::Outage | Kind::Unobserved | Kind::RollbackBlocked) {
            return Err(invalid(format!("an alert of kind {} has a command of its own", kind.name())));
        }
        let service = self.noting(id)?;
        // The recovery notification has not been sent yet, and is no longer true.
        if service.episodes.get(&Kind::Recovered).is_some_and(Episode::is_unheard) {
            service.episodes.remove(&Kind::Recovered);
        }
        let subject = Episode::subject_of(subjects);
        let has_all = |known: &Episode| subjects.iter().all(|new| known.subjects().any(|old| old == new));
        match service.episodes.get_mut(&kind).filter(|known| known.lasts(now) && has_all(known)) {
            Some(known) => {
                (known.subject, known.to, known.text, known.ended) = (subject, to.clone(), text.to_owned(), None)
            }
            None => notification::begin(service, kind, Episode::new(kind, now, &subject, to, text, &service.manifest)),
        }
        Ok(changed(id, text.to_owned()))
    }

    pub(super) fn note_overdue_drill(&mut self, id: &ServiceId) -> Outcome {
        if !unnoted(self, self.now).contains(id) {
            return Err(conflict(format!("no drill of {id} is overdue, or people were notified already")));
        }
        // The episode is derived from the state, which is evaluated again after this change.
        Ok(changed(id, format!("a drill of {id} is overdue")))
    }

    /// Pages people if the mesh takes a share of the traffic back outside a rollout.
    pub(super) fn note_shift_began(&mut self, run: &RunId, plan: &Plan, by: &str) {
        let now = self.now;
        let Some(service) = self.services.get_mut(&plan.service) else { return };
        if plan.kind != PlanKind::Shift || by != BY_MESH || service.rolling().is_some() {
            return;
        }
        let dropped = service.shares.weights().keys().filter(|name| !plan.shares.weights().contains_key(*name));
        let text = format!(
            "The checks of {} fail, and the mesh shifts the traffic of {} to {} automatically: run {run}.",
            dropped.map(String::as_str).collect::<Vec<_>>().join(" and "),
            plan.service,
            plan.shares
        );
        service.note_traffic_reverted(&plan.shares, &text, true, now);
    }

    /// Reports a finished shift, and the rollback of a migration.
    pub(super) fn note_shift_or_migration_ended(&mut self, run: &RunId) {
        let now = self.now;
        let Some(run) = self.runs.get(run) else { return };
        let Some(service) = self.services.get_mut(&run.plan.service) else { return };
        let (Plan { service: id, to, shares, .. }, manifest) = (&run.plan, &service.manifest);
        let event = |kind, text: String| Episode::event(kind, now, run.id.as_str(), to, &text, manifest);
        let (kind, episode) = match (&run.state, &run.unwind) {
            (RunState::Done, _) if run.plan.kind == PlanKind::Shift => {
                let mut episode = event(Kind::Shifted, format!("The traffic of {id} goes to {shares} now."));
                // A step of the run publishes it there.
                episode.without_topics(manifest);
                (Kind::Shifted, episode)
            }
            (RunState::Compensated, Some(unwind)) if run.plan.is_migration() => {
                let (reason, active) = (quoted(&unwind.reason), &service.active);
                let text =
                    format!("The migration of {id} to {to} was rolled back: {reason}. {id} is active in {active}.");
                (Kind::RolledBack, event(Kind::RolledBack, text).for_every_receiver(manifest, false))
            }
            _ => return,
        };
        if !episode.told.is_empty() {
            notification::begin(service, kind, episode);
        }
    }
}

impl Service {
    /// Notifies every receiver that traffic goes back to `shares`. It is a page unless a person asked for it.
    pub(super) fn note_traffic_reverted(&mut self, shares: &Shares, text: &str, automatic: bool, now: Timestamp) {
        let to = shares.weights().keys().find_map(|name| self.manifest.region_of(name)).unwrap_or(&self.active);
        let episode = Episode::event(Kind::TrafficReverted, now, "", to, text, &self.manifest);
        let episode = episode.for_every_receiver(&self.manifest, automatic);
        notification::begin(self, Kind::TrafficReverted, episode);
    }

    /// The outage is over. If people were notified of it, they are notified of its end.
    pub(super) fn note_outage_over(&mut self, now: Timestamp) -> String {
        let (id, active) = (&self.manifest.service, &self.active);
        let alert = self.episodes.get(&Kind::Outage).filter(|_| self.is_managed() && !self.manifest.checks.is_empty());
        let Some(alert) = alert else { return format!("{id} is no longer monitored") };
        let lasted = words(now.since(alert.at));
        let text = format!("The checks of {id} pass in every region that serves, {lasted} after people were notified.");
        if !alert.is_unheard() {
            let episode = Episode::event(Kind::Recovered, now, "", active, &text, &self.manifest);
            notification::begin(self, Kind::Recovered, episode);
        }
        text
    }
}
