//! Records when a service becomes unprotected, and when it is protected again.

use super::notices::changed;
use super::{Outcome, conflict, precondition};
use crate::alerts::Kind;
use crate::alerts::notification::{self, Episode};
use crate::controller::readiness::{Cause, is_overdue};
use crate::model::ids::{RegionId, ServiceId};
use crate::model::text::words;
use crate::model::time::Timestamp;
use crate::plan::PlanKind;
use crate::state::readiness::RECHECK;
use crate::state::run::{Run, RunState};
use crate::state::{Fleet, Service};

impl Fleet {
    /// People are notified when the service becomes unprotected, and again when that has lasted longer than the
    /// manifest allows. A changed reason updates `status` without a notification.
    pub(super) fn note_unprotected(
        &mut self,
        id: &ServiceId,
        to: &RegionId,
        since: Timestamp,
        cause: Cause,
        reason: &str,
    ) -> Outcome {
        let now = self.now;
        let service = self.noting(id)?;
        if !service.armed {
            return Err(precondition(format!("{id} is not armed: no failover of it can be started")));
        }
        let known = open(service, Kind::Unprotected);
        let is_same = known.is_some_and(|episode| episode.is_about(cause.name()));
        let since = known.map_or(since.min(now), |episode| episode.at);
        let is_overdue = is_overdue(service, since, now);
        if is_same && (!is_overdue || open(service, Kind::Overdue).is_some()) {
            return Err(conflict(format!("{id} is already recorded as not protected")));
        }
        if known.is_none() {
            // The "protected again" notice has not been sent yet, and is no longer true.
            if service.episodes.get(&Kind::ProtectedAgain).is_some_and(Episode::is_unheard) {
                service.episodes.remove(&Kind::ProtectedAgain);
            }
        }
        let text = format!("NOT PROTECTED since {since}: no standby of {id} could take over now. {reason}.");
        note(service, Kind::Unprotected, since, (to, cause), &text);
        if is_overdue {
            let text = format!("{text} This has lasted for longer than `objectives.protected-again` allows.");
            note(service, Kind::Overdue, now, (to, cause), &text);
        }
        Ok(changed(id, text))
    }
}

impl Service {
    /// A run that has made a standby makes the recorded obstacle obsolete. Only a check can show that the service is
    /// protected, so the alerts stay open at their receivers until then.
    pub(super) fn protection_sees_end(&mut self, run: &Run) {
        if run.state != RunState::Done || !matches!(run.plan.kind, PlanKind::Protect | PlanKind::Rejoin) {
            return;
        }
        let text = format!("run {} has made {} a standby, and no check has confirmed it yet", run.id, run.plan.to);
        let alerts = self.episodes.iter_mut().filter(|(kind, _)| matches!(kind, Kind::Unprotected | Kind::Overdue));
        for (_, alert) in alerts.filter(|(_, alert)| alert.ended.is_none()) {
            (alert.subject, alert.text) = (RECHECK.to_owned(), text.clone());
        }
    }
}

fn open(service: &Service, kind: Kind) -> Option<&Episode> {
    service.episodes.get(&kind).filter(|episode| episode.ended.is_none())
}

/// Starts the episode, or updates the open one.
fn note(service: &mut Service, kind: Kind, at: Timestamp, (to, cause): (&RegionId, Cause), text: &str) {
    let mut episode = Episode::new(kind, at, cause.name(), to, text, &service.manifest);
    if let Some(known) = open(service, kind) {
        (episode.at, episode.told, episode.refused) = (known.at, known.told.clone(), known.refused.clone());
        episode.in_doubt = known.in_doubt.clone();
        episode.acknowledged = known.acknowledged.clone();
    }
    notification::begin(service, kind, episode);
}

/// The service is protected again. If people were notified that it was not, they are notified of this, too.
pub(super) fn protected_again(service: &mut Service, now: Timestamp) -> String {
    if let Some(overdue) = service.episodes.get_mut(&Kind::Overdue).filter(|episode| episode.ended.is_none()) {
        overdue.ended = Some(now);
    }
    let id = &service.manifest.service;
    let Some(over) = service.episodes.get(&Kind::Unprotected) else { return format!("{id} is protected again") };
    let lasted = words(now.since(over.at));
    let text = format!("{id} is protected again: a standby could take over now. None could for {lasted}.");
    if !over.is_unheard() {
        let mut again = Episode::new(Kind::ProtectedAgain, now, "", &over.to, &text, &service.manifest);
        again.ended = Some(now);
        notification::begin(service, Kind::ProtectedAgain, again);
    }
    text
}
