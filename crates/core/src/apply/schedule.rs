//! Switchovers that people schedule.

use super::{Change, Outcome, conflict, invalid, not_found, precondition};
use crate::controller::schedule::{AHEAD_MAX, Scheduled, Ttls};
use crate::model::ids::{RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::state::{Entity, Fleet, Reply, Service};

/// Longest reason that is kept.
const REASON_MAX: usize = 500;

impl Fleet {
    pub(super) fn schedule(&mut self, id: &ServiceId, to: &RegionId, at: Timestamp, by: &str) -> Outcome {
        let now = self.now;
        let service = self.scheduling(id)?;
        if !service.manifest.regions.contains_key(to) {
            return Err(invalid(format!("{id} has no region {to}")));
        }
        if service.active == *to {
            return Err(precondition(format!("{id} is active in {to} already: nothing to do")));
        }
        if !service.armed {
            return Err(precondition(format!(
                "{id} is not armed, so the mesh only observes it: check `meshctl doctor {id}`, then run `meshctl arm \
                 {id}`"
            )));
        }
        if at <= now {
            return Err(invalid(format!("{at} is in the past: it is {now} now")));
        }
        if at.since(now) > AHEAD_MAX {
            return Err(invalid("a switchover can be scheduled at most 30 days ahead"));
        }
        service.scheduled = Some(Scheduled { to: to.clone(), at, by: by.to_owned(), missed: None });
        Ok(changed(id, format!("switchover of {id} to {to} scheduled for {at}")))
    }

    pub(super) fn unschedule(&mut self, id: &ServiceId) -> Outcome {
        let service = self.scheduling(id)?;
        let Some(scheduled) = service.scheduled.take() else {
            return Err(precondition(format!("no switchover of {id} is scheduled")));
        };
        Ok(changed(
            id,
            format!("the switchover of {id} to {}, scheduled for {}, is cancelled", scheduled.to, scheduled.at),
        ))
    }

    pub(super) fn miss_schedule(&mut self, id: &ServiceId, at: Timestamp, reason: &str) -> Outcome {
        let now = self.now;
        let service = self.scheduling(id)?;
        let Some(scheduled) = service.scheduled.as_mut().filter(|it| it.at == at && it.missed.is_none()) else {
            return Err(conflict(format!("no switchover of {id} is scheduled for {at}")));
        };
        if !scheduled.is_over(now) {
            return Err(conflict(format!("the switchover of {id} can still start")));
        }
        scheduled.missed = Some(reason.chars().take(REASON_MAX).collect());
        Ok(changed(id, format!("the switchover of {id}, scheduled for {at}, did not start: {reason}")))
    }

    pub(super) fn set_ttls(&mut self, id: &ServiceId, short: bool) -> Outcome {
        let service = self.scheduling(id)?;
        if service.ttls.short == short {
            return Err(conflict(format!("the TTLs of {id} already have these values")));
        }
        service.ttls = Ttls { short, unwritten: true };
        let why = if short { "are lowered before a planned move" } else { "are those of its manifest again" };
        Ok(changed(id, format!("the TTLs of {id} {why}")))
    }

    fn scheduling(&mut self, id: &ServiceId) -> Result<&mut Service, crate::state::Refusal> {
        self.services.get_mut(id).ok_or_else(|| not_found(format!("no service {id}: see `meshctl status`")))
    }
}

fn changed(id: &ServiceId, text: String) -> Change {
    Change { reply: Reply::Ok, touched: vec![Entity::Service(id.clone())], text }
}
