//! OneEffectPerKey: however often a call is sent, its key has one effect.

use std::collections::BTreeMap;

use crate::world::World;

#[derive(Default)]
pub struct EffectCounts {
    /// Promotions that began, batches that were applied, messages that were delivered.
    effects: BTreeMap<String, u32>,
    /// Calls that arrived.
    arrived: BTreeMap<String, u32>,
}

impl World {
    pub fn record_arrival(&mut self, key: &str) {
        let arrived = self.checker.effect_counts.arrived.entry(key.to_owned()).or_default();
        *arrived += 1;
        if *arrived == 2 {
            self.record_coverage("a call arrived twice");
        }
    }

    pub fn check_single_effect(&mut self, key: &str, description: &str) {
        let effects = self.checker.effect_counts.effects.entry(key.to_owned()).or_default();
        *effects += 1;
        if *effects > 1 {
            let text = format!("{description} for {key}, {effects} times");
            self.record_violation("OneEffectPerKey", text);
        }
    }

    /// The key of the effect, without what is of one attempt.
    pub fn check_notification(&mut self, key: &str) {
        self.record_coverage("a notification was delivered");
        self.check_single_effect(key, "a notification was delivered");
    }

    /// What somebody else undid may have to be done again.
    pub fn reset_dns_effects(&mut self) {
        self.checker.effect_counts.effects.retain(|key, _| !key.contains("route53"));
    }
}
