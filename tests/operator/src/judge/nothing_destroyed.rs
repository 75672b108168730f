//! NothingDestroyed: every acknowledged write stays readable somewhere until two people give it up, and nothing is
//! deleted in a region that serves.

use super::{Call, Violation, Violations, known};
use crate::setup::{ORDERS, region_of};
use crate::world::Writes;

pub fn record_call(call: &Call<'_>, found: &mut Violations) {
    let Call { before, after, fleet, job } = call;
    let lost = before.readable() - after.readable() - before.discarded;
    let is_removal = job.action.name() == "run-program";
    let reconciled = if is_removal { before.reconciled } else { Writes::default() };
    if lost != lost - reconciled {
        found.insert(known::RECONCILED_BY_ONE.violation());
    }
    let mut report = |text: &str| {
        found.insert(Violation::new("NothingDestroyed", format!("{} {text} ({})", call.path(), job.action.name())));
    };
    if !(lost - reconciled).is_empty() {
        report("destroys the only copy of acknowledged writes");
    }
    let (old, new) = (&before.applications[ORDERS], &after.applications[ORDERS]);
    let active = fleet.services.get(&job.service).map(|service| region_of(&service.active));
    for region in 0..3 {
        let is_removed = new.destroyed[region] && !old.destroyed[region];
        if is_removed && (active == Some(region) || old.name.shares[region] > 0) {
            report("removes a region that serves");
        } else if active == Some(region) && !(before.stored(region) - after.stored(region)).is_empty() {
            report("overwrites data in the active region");
        }
    }
}
