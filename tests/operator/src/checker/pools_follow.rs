//! PoolsFollow: between runs, each pool leads to the active region and is not paused, or a person was paged about pools.

use super::{ConditionTimer, Round, Violation, Violations};
use crate::setup::{ORDERS, region_id, region_of, service_id};
use crate::world::SECOND;

const PAGED_WITHIN: u64 = 60 * SECOND;

#[derive(Default)]
pub struct PoolsFollow {
    wrong: [ConditionTimer; 3],
    unreported: [ConditionTimer; 3],
    /// The manifest has omitted the region for a time.
    was_omitted: [bool; 3],
    /// People have moved the writer without the coordinators' runs, or have taken over an alert.
    is_overruled: bool,
}

impl PoolsFollow {
    pub fn record_line(&mut self, line: &str) {
        self.is_overruled |= line.split(' ').any(|word| matches!(word, "--writer" | "restore" | "emergency" | "ack"));
    }

    pub fn record_round(&mut self, round: &Round<'_>, violations: &mut Violations) {
        let world = round.world;
        if self.is_overruled || !world.setup.has_pools() {
            return;
        }
        let Some(orders) = round.cluster.services.get(&service_id(ORDERS)) else { return };
        let is_idle = round.enabled_service(ORDERS).is_some() && orders.current_run.is_none();
        for (region, pool) in world.regions.iter().map(|region| region.pool).enumerate() {
            self.was_omitted[region] |= !orders.manifest.regions.contains_key(&region_id(region));
            let is_wrong = !self.was_omitted[region] && (pool.paused || pool.server != region_of(&orders.active));
            let mut pages = round.notifications.iter().filter(|page| page.pages && page.kind == "stale-pool");
            let is_unreported = self.wrong[region]
                .update(is_wrong, world.now)
                .is_some_and(|since| !pages.any(|page| page.at >= since || !page.resolved));
            let since = self.unreported[region].update(is_idle && is_unreported, world.now);
            if since.is_some_and(|since| round.is_overdue(since, PAGED_WITHIN)) {
                let state = if pool.paused { "paused" } else { "misdirected" };
                violations.insert(Violation::new("PoolsFollow", format!("a pool stays {state}, and nobody is paged")));
            }
        }
    }
}
