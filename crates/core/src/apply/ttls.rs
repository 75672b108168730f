//! The TTLs of a service's names around a scheduled switchover.

use super::notices::changed;
use super::{Outcome, conflict, not_found};
use crate::model::ids::ServiceId;
use crate::state::Fleet;
use crate::state::schedule::Ttls;

impl Fleet {
    pub(super) fn set_ttls(&mut self, id: &ServiceId, short: bool) -> Outcome {
        let service = self.services.get_mut(id).ok_or_else(|| not_found(format!("no service {id}")))?;
        if service.ttls.short == short {
            return Err(conflict(format!("the TTLs of {id} already have these values")));
        }
        service.ttls = Ttls { short, unwritten: true };
        let why = if short { "are lowered before a planned move" } else { "are those of its manifest again" };
        Ok(changed(id, format!("the TTLs of {id} {why}")))
    }
}
