//! The measurements of a failover and their checks. Pure arithmetic on what clients and the double recorded.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesh_core::model::time::duration_millis;
use serde::Serialize;

use crate::checklist::ChecklistItem;
use crate::double::Effect;
use crate::writers::AcceptedWrite;

/// The one JSON object of a scenario. A number that could not be observed is null.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FailoverReport {
    pub scenario: String,
    pub passed: bool,
    /// From the command to the first write accepted in the new region.
    pub first_write_ms: Option<u64>,
    /// From the last write accepted in the old region to the first one in the new.
    pub outage_ms: Option<u64>,
    /// From the command to its end.
    pub run_ms: Option<u64>,
    /// The provider's own time in it, along the steps that its end waited for.
    pub provider_ms: Option<u64>,
    pub overhead_ms: Option<u64>,
    /// Mutations applied more often than once.
    pub duplicate_effects: Option<usize>,
    /// Regions that accepted writes at the same time.
    pub writers_max: Option<u32>,
    pub notifications: Option<usize>,
    /// Accepted by the old region, missing in the new.
    pub lost_writes: Option<usize>,
    pub accepted_before: usize,
    pub accepted_after: usize,
    /// The region that answers the public DNS name.
    pub api_region: Option<String>,
    /// From nothing to a mesh with a service.
    pub up_ms: Option<u64>,
    /// The boxes of the runbook, in its order.
    pub checklist: Vec<ChecklistItem>,
    pub failures: Vec<String>,
}

impl FailoverReport {
    pub fn new(scenario: &str) -> Self {
        Self {
            scenario: scenario.to_owned(),
            passed: false,
            first_write_ms: None,
            outage_ms: None,
            run_ms: None,
            provider_ms: None,
            overhead_ms: None,
            duplicate_effects: None,
            writers_max: None,
            notifications: None,
            lost_writes: None,
            accepted_before: 0,
            accepted_after: 0,
            api_region: None,
            up_ms: None,
            checklist: Vec::new(),
            failures: Vec::new(),
        }
    }

    /// Computes the write metrics. `command` is the time of the failover request.
    pub fn check_writes(&mut self, accepted: &[AcceptedWrite], old: &str, new: &str, command: Duration) {
        let first = first_in(accepted, new);
        self.accepted_before = accepted.iter().filter(|write| write.region == old).count();
        self.accepted_after = accepted.iter().filter(|write| write.region == new).count();
        self.first_write_ms = first.map(|first| duration_millis(first.saturating_sub(command)));
        let last = accepted.iter().filter(|write| write.region == old).map(|write| write.at).max();
        self.outage_ms = first.zip(last).map(|(first, last)| duration_millis(first.saturating_sub(last)));
        self.writers_max = writers_max(accepted, old, new);
    }

    /// Records a failure message for every violated guarantee.
    pub fn finalize_for(&mut self, new: &str) {
        self.overhead_ms =
            self.run_ms.zip(self.provider_ms).map(|(run, provider_time)| run.saturating_sub(provider_time));
        let mut failures = Vec::new();
        let mut expect = |passes: bool, description: String| {
            if !passes {
                failures.push(description);
            }
        };
        let format_count =
            |number: Option<usize>| number.map_or("not observed".to_owned(), |number| number.to_string());
        expect(self.accepted_before > 0, "no client write was accepted before the failover".to_owned());
        expect(self.first_write_ms.is_some(), format!("no client write was accepted in {new}"));
        expect(self.run_ms.is_some(), "the duration of the run was not observed".to_owned());
        expect(self.provider_ms.is_some(), "the provider's own time was not observed".to_owned());
        expect(
            self.writers_max == Some(1),
            format!("writers_max is {}, not 1", self.writers_max.map_or("not observed".to_owned(), |n| n.to_string())),
        );
        expect(
            self.duplicate_effects == Some(0),
            format!("effects_twice is {}, not 0", format_count(self.duplicate_effects)),
        );
        expect(self.notifications == Some(1), format!("notifications is {}, not 1", format_count(self.notifications)));
        expect(self.lost_writes == Some(0), format!("lost_writes is {}, not 0", format_count(self.lost_writes)));
        expect(
            self.api_region.as_deref() == Some(new),
            format!("the public DNS name resolves to {}, not {new}", self.api_region.as_deref().unwrap_or("nobody")),
        );
        expect(!self.checklist.is_empty(), "the runbook's checklist was not evaluated".to_owned());
        for item in self.checklist.iter().filter(|item| !item.passed) {
            expect(false, format!("checklist: {}: {}", item.step, item.evidence));
        }
        self.failures.extend(failures);
        self.passed = self.failures.is_empty();
    }
}

pub fn first_in(accepted: &[AcceptedWrite], region: &str) -> Option<Duration> {
    accepted.iter().filter(|write| write.region == region).map(|write| write.at).min()
}

/// 2 if the old region accepted a write after the new one had accepted its first, else 1. Nothing without any write.
pub fn writers_max(accepted: &[AcceptedWrite], old: &str, new: &str) -> Option<u32> {
    if accepted.is_empty() {
        return None;
    }
    let overlap = first_in(accepted, new)
        .is_some_and(|first| accepted.iter().any(|write| write.region == old && write.at > first));
    Some(if overlap { 2 } else { 1 })
}

/// Writes that `region` accepted and the survivor does not have.
pub fn lost_writes(accepted: &[AcceptedWrite], region: &str, survivor: &BTreeSet<String>) -> usize {
    accepted.iter().filter(|write| write.region == region && !survivor.contains(&write.id)).count()
}

/// How often a mutation was applied that had been applied before with the same operation, resource and parameters.
pub fn duplicate_effects(effects: &[Effect]) -> usize {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for effect in effects.iter().filter(|effect| effect.mutating && effect.outcome == "applied") {
        let key = format!(
            "{}\n{}\n{}\n{}\n{}",
            effect.service, effect.region, effect.operation, effect.resource, effect.parameters
        );
        *counts.entry(key).or_default() += 1;
    }
    counts.values().map(|count| count.saturating_sub(1)).sum()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn write(region: &str, id: &str, at: u64) -> AcceptedWrite {
        AcceptedWrite { region: region.to_owned(), id: id.to_owned(), at: Duration::from_millis(at) }
    }

    fn effect(operation: &str, parameters: Value, outcome: &str, mutating: bool) -> Effect {
        Effect {
            service: "rds".to_owned(),
            region: "us-west-2".to_owned(),
            operation: operation.to_owned(),
            resource: "db".to_owned(),
            parameters,
            outcome: outcome.to_owned(),
            mutating,
        }
    }

    use serde_json::Value;

    #[test]
    fn two_writers_are_seen_only_when_the_old_region_accepts_after_the_new_one() {
        let one_writer = [write("old", "a", 1), write("old", "b", 5), write("new", "c", 6)];
        assert_eq!(writers_max(&one_writer, "old", "new"), Some(1));
        let two_writers = [write("old", "a", 1), write("new", "c", 6), write("old", "b", 7)];
        assert_eq!(writers_max(&two_writers, "old", "new"), Some(2));
        assert_eq!(writers_max(&[write("old", "a", 1)], "old", "new"), Some(1));
        assert_eq!(writers_max(&[], "old", "new"), None);
    }

    #[test]
    fn a_write_is_lost_if_the_old_region_accepted_it_and_the_new_one_does_not_have_it() {
        let accepted = [write("old", "a", 1), write("old", "b", 2), write("new", "c", 3)];
        let survivor = BTreeSet::from(["a".to_owned()]);
        assert_eq!(lost_writes(&accepted, "old", &survivor), 1);
    }

    #[test]
    fn an_effect_is_doubled_only_if_it_was_applied_twice_with_the_same_parameters() {
        let promote = || effect("PromoteReadReplica", json!({ "id": "db" }), "applied", true);
        let refused = effect("PromoteReadReplica", json!({ "id": "db" }), "refused", true);
        let other = effect("PromoteReadReplica", json!({ "id": "db2" }), "applied", true);
        let read = || effect("DescribeDBInstances", json!({}), "applied", false);
        assert_eq!(duplicate_effects(&[promote(), refused, other, read(), read()]), 0);
        assert_eq!(duplicate_effects(&[promote(), promote(), promote()]), 2);
    }

    #[test]
    fn a_report_passes_only_if_everything_was_observed_and_right() {
        let mut good = FailoverReport::new("failover");
        good.check_writes(&[write("old", "a", 100), write("new", "b", 400)], "old", "new", Duration::from_millis(150));
        assert_eq!((good.first_write_ms, good.outage_ms, good.writers_max), (Some(250), Some(300), Some(1)));
        (good.run_ms, good.provider_ms, good.duplicate_effects) = (Some(900), Some(700), Some(0));
        (good.notifications, good.lost_writes, good.api_region) = (Some(1), Some(0), Some("new".to_owned()));
        let item = |passed| ChecklistItem { step: "Update Route 53", evidence: "asked".to_owned(), passed };
        good.checklist = vec![item(true)];
        let mut open = FailoverReport { checklist: vec![item(true), item(false)], ..good.clone() };
        let mut unchecked = FailoverReport { checklist: Vec::new(), ..good.clone() };
        let mut unobserved = FailoverReport { notifications: None, ..good.clone() };
        let mut twice = FailoverReport { notifications: Some(2), ..good.clone() };
        let mut lost = FailoverReport { lost_writes: Some(1), ..good.clone() };
        good.finalize_for("new");
        assert!(good.passed, "{:?}", good.failures);
        assert_eq!(good.overhead_ms, Some(200));
        for bad in [&mut unobserved, &mut twice, &mut lost, &mut open, &mut unchecked] {
            bad.finalize_for("new");
            assert!(!bad.passed);
            assert_eq!(bad.failures.len(), 1, "{:?}", bad.failures);
        }
    }
}
