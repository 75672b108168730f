//! The TTLs of a service's DNS names around a scheduled switchover.

use super::notifications::changed;
use super::{ApplyResult, conflict, not_found};
use crate::model::ids::ServiceId;
use crate::state::ClusterState;
use crate::state::schedule::TtlState;

impl ClusterState {
    pub(super) fn set_ttls(&mut self, id: &ServiceId, short: bool) -> ApplyResult {
        let service = self.services.get_mut(id).ok_or_else(|| not_found(format!("no service {id}")))?;
        if service.ttls.short == short {
            return Err(conflict(format!("the TTLs of {id} already have these values")));
        }
        service.ttls = TtlState { short, unwritten: true };
        let reason = if short { "are lowered before a planned move" } else { "are those of its manifest again" };
        Ok(changed(id, format!("the TTLs of {id} {reason}")))
    }
}
