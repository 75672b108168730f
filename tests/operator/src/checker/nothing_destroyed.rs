//! NothingDestroyed: every acknowledged write stays readable somewhere until two people give it up, and nothing is
//! deleted in a region that serves.

use super::{Call, Violation, Violations};
use crate::setup::{ORDERS, region_of};

pub fn record_call(call: &Call<'_>, violations: &mut Violations) {
    let Call { before, after, cluster, job } = call;
    let violation =
        |text: &str| Violation::new("NothingDestroyed", format!("{} {text} ({})", call.path(), job.action.name()));
    let lost = before.readable() - after.readable() - before.discarded;
    if !lost.is_empty() {
        violations.insert(violation("destroys the only copy of acknowledged writes"));
    }
    let (old, new) = (&before.applications[ORDERS], &after.applications[ORDERS]);
    let active = cluster.services.get(&job.service).map(|service| region_of(&service.active));
    for region in 0..3 {
        let (is_active, has_clients) = (active == Some(region), old.name.shares[region] > 0);
        let is_removed = new.destroyed[region] && !old.destroyed[region];
        if is_removed && (is_active || has_clients) {
            violations.insert(violation("removes a region that serves"));
        } else if is_active && !(before.stored(region) - after.stored(region)).is_empty() {
            violations.insert(violation("overwrites data in the active region"));
        }
    }
}
