//! Drills: how one starts and ends. The stages in between are derived from the service's runs ([`crate::controller::drill`]).

use super::{Change, Outcome, conflict, invalid, not_found, precondition};
use crate::alerts::drills::unnoted;
use crate::controller::drill::{self, DRILLS_KEPT, Drill, Kind, Stage, WITHIN_MAX};
use crate::health;
use crate::model::ids::{RegionId, ServiceId};
use crate::model::text::{quoted, words};
use crate::model::time::Timestamp;
use crate::state::soak::GateResult;
use crate::state::{Entity, Fleet, Refusal, Reply, Service};

impl Fleet {
    pub(super) fn start_drill(
        &mut self,
        id: &ServiceId,
        kind: Kind,
        to: &RegionId,
        until: Timestamp,
        by: &str,
    ) -> Outcome {
        let now = self.now;
        let service = self.services.get(id).ok_or_else(|| no_service(id))?;
        // The request may be a repeat of one whose reply was lost.
        if service.drill().is_some_and(|drill| (drill.kind, &drill.away) == (kind, to)) {
            let text = format!("the same drill of {id} is already in progress");
            return Ok(Change { reply: Reply::Ok, touched: Vec::new(), text });
        }
        if !service.manifest.regions.contains_key(to) {
            return Err(invalid(format!("{id} has no region {to}")));
        }
        if service.active == *to {
            return Err(precondition(format!("{id} is active in {to}: a drill moves it to another region and back")));
        }
        if until <= now || until.since(now) > WITHIN_MAX {
            return Err(invalid("a drill must start within the next 24 hours"));
        }
        if let Some(freeze) = self.frozen(id, now) {
            return Err(precondition(format!("{id} is frozen until {}: {}", freeze.until, quoted(&freeze.reason))));
        }
        check_is_quiet(service)?;
        if kind == Kind::Switchover && health::decisive(&service.manifest, to).is_empty() {
            return Err(precondition(format!(
                "no check of {id} covers {to}, so a drill could not show that it works there: add one under `checks`, \
                 or run `meshctl drill {id} --rehearse`"
            )));
        }
        let drill = Drill::new(kind, &service.active, to, by, now, until);
        let text = format!("drill of {id} ({}) from {} to {to}", kind.name(), drill.home);
        if let Some(service) = self.services.get_mut(id) {
            forget_oldest(service);
            service.drills.push(drill);
        }
        Ok(changed(id, text))
    }

    pub(super) fn end_drill(&mut self, id: &ServiceId, result: drill::Outcome, reason: &str) -> Outcome {
        let now = self.now;
        let service = self.services.get_mut(id).ok_or_else(|| no_service(id))?;
        let Some(drill) = service.drill() else {
            return Err(precondition(format!("no drill of {id} is in progress: see `meshctl drills {id}`")));
        };
        if result == drill::Outcome::Passed && drill.kind != Kind::Rehearse {
            return Err(invalid("a drill that moves the service can pass only by completing its runs"));
        }
        service.end_drill(result, quoted(reason), now);
        Ok(changed(id, format!("the drill of {id} {}: {reason}", result.name())))
    }

    pub(super) fn record_drill_checks(&mut self, id: &ServiceId, result: GateResult) -> Outcome {
        let now = self.now;
        let service = self.services.get_mut(id).ok_or_else(|| no_service(id))?;
        let required = drill::stay_time(&service.manifest);
        let Some(drill) = service.drill_mut().filter(|drill| drill.stage == Stage::Stay) else {
            return Err(conflict(format!("no drill of {id} stays in another region")));
        };
        drill.soak.record(result, required, now);
        if result == GateResult::Passing && drill.soak.left(required, now).is_zero() {
            (drill.stage, drill.since) = (Stage::Home, now);
            return Ok(changed(id, format!("the drill of {id}: the checks have passed for {}", words(required))));
        }
        Ok(changed(id, format!("the drill of {id}: {}", result.consequence())))
    }

    pub(super) fn note_overdue_drill(&mut self, id: &ServiceId) -> Outcome {
        if !unnoted(self, self.now).contains(id) {
            return Err(conflict(format!("no drill of {id} is overdue, or people were notified already")));
        }
        // The episode is derived from the state, which is evaluated again after this change.
        Ok(changed(id, format!("a drill of {id} is overdue")))
    }
}

/// A drill starts only while nothing else is in progress for the service.
fn check_is_quiet(service: &Service) -> Result<(), Refusal> {
    let id = &service.manifest.service;
    if service.unconfirmed || !service.armed {
        return Err(precondition(format!(
            "{id} is not armed, so the mesh only observes it: check `meshctl doctor {id}`, then run `meshctl arm {id}`"
        )));
    }
    if let Some(drill) = service.drill() {
        return Err(conflict(format!(
            "a drill of {id} has been running since {}: `meshctl drills {id}`",
            drill.started_at
        )));
    }
    let closing = service.closing.values().map(|closing| &closing.run);
    if let Some(run) = service.current_run.iter().chain(&service.procedure).chain(closing).next() {
        return Err(conflict(format!("run {run} of {id} has not ended: `meshctl watch {run}`")));
    }
    if service.rolling().is_some() {
        return Err(conflict(format!("a rollout of {id} has not ended: see `meshctl rollout status {id}`")));
    }
    if let Some(scheduled) = service.scheduled.as_ref().filter(|scheduled| scheduled.missed.is_none()) {
        return Err(conflict(format!("a switchover of {id} is scheduled for {}", scheduled.at)));
    }
    Ok(())
}

/// Drops the oldest drill, with two exceptions: the last one that passed, which may allow automatic failover, and the
/// last one that the manifest requires, from which the next is scheduled.
fn forget_oldest(service: &mut Service) {
    let (passed, wanted) = (service.drilled_at(), service.last_wanted_drill().map(|drill| drill.started_at));
    let is_needed = |drill: &Drill| passed.is_some() && drill.passed() == passed || Some(drill.started_at) == wanted;
    let forgotten = service.drills.iter().position(|drill| !is_needed(drill));
    if let Some(at) = forgotten.filter(|_| service.drills.len() >= DRILLS_KEPT) {
        service.drills.remove(at);
    }
}

fn no_service(id: &ServiceId) -> Refusal {
    not_found(format!("no service {id}: see `meshctl status`"))
}

fn changed(id: &ServiceId, text: String) -> Change {
    Change { reply: Reply::Ok, touched: vec![Entity::Service(id.clone())], text }
}
