//! NeverEmpty: no change batch leaves a DNS name without records, and each writes the records of its plan.

use std::collections::BTreeMap;

use mesh_core::kinds::dns::DnsStep;
use mesh_core::manifest::RoutingPolicy;
use mesh_core::plan::job::Job;
use mesh_core::plan::{Action, ResourceStep};

use crate::Micros;
use crate::world::World;

/// When somebody else last edited each name.
#[derive(Default)]
pub struct ExternalEdits {
    pub edited_at: BTreeMap<String, Micros>,
}

impl World {
    pub fn check_never_empty(&mut self, name: &str, job: Option<&Job>) {
        let sets = &self.zone.names[name].sets;
        let answering = sets.iter().filter(|set| set.routing != RoutingPolicy::Weighted(0)).count();
        let missing = job.and_then(|job| match &job.action {
            Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { sets: expected, .. })) => {
                expected.iter().find(|set| !sets.contains(set)).cloned()
            }
            _ => None,
        });
        self.record_coverage("a name was moved");
        if answering == 0 {
            self.record_violation("NeverEmpty", format!("{name} answers nothing"));
        } else if let Some(set) = missing {
            self.record_violation("NeverEmpty", format!("{name} lacks {set:?}"));
        }
    }
}
