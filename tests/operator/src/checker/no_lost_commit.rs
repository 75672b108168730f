//! RpoGate with synchronous replication: the standby that the mesh names has every write, and must confirm the next.

use super::{Round, Violation, Violations};
use crate::setup::{ORDERS, region_of};

pub fn record_round(round: &Round<'_>, violations: &mut Violations) {
    let Some(service) = round.enabled_service(ORDERS) else { return };
    let Some(standby) = service.synchronous_standby.as_ref().map(region_of) else { return };
    let [primary, replica] = [region_of(&service.active), standby].map(|region| &round.world.regions[region].database);
    let is_protected = primary.waits_for == Some(standby) && (primary.writes - replica.writes).is_empty();
    if primary.accepts_writes() && replica.exists && !is_protected {
        violations.insert(Violation::new("RpoGate", "a commit can succeed without the synchronous standby"));
    }
}
