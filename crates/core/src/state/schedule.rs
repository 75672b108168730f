//! The summary of a service's scheduled move, and the TTLs of its DNS names.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::manifest::RecordData;
use crate::model::ids::{RegionId, RunId};
use crate::model::time::Timestamp;
use crate::plan::PlanKind;
use crate::state::Service;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduledMove {
    /// The run of the workflow.
    pub run: RunId,
    pub to: RegionId,
    pub at: Timestamp,
    /// The SPIFFE id of the person who scheduled it. The run is started in that name.
    pub by: String,
    /// Why it did not start. It stays until people schedule another one, cancel this one, or move the service.
    pub missed: Option<String>,
}

/// How long resolvers may cache the answers for a service's DNS names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TtlState {
    /// At most `policy.ttl-before-move`, regardless of the TTLs in the manifest's records.
    pub short: bool,
    /// No run has written the DNS names since that changed.
    pub unwritten: bool,
}

impl Service {
    /// The workflow that no summary shows: a failback without a time, or a scheduled move that has started.
    pub fn pending_move(&self) -> Option<&RunId> {
        let summarized = [
            self.rollout.as_ref().map(|rollout| &rollout.run),
            self.drills.last().map(|drill| &drill.run),
            self.scheduled.as_ref().map(|scheduled| &scheduled.run),
        ];
        self.workflows.iter().find(|run| !summarized.contains(&Some(*run)))
    }

    /// Whether this workflow is blocked before its scheduled switchover has started.
    pub(crate) fn has_missed(&self, run: &RunId) -> bool {
        self.scheduled.as_ref().is_some_and(|scheduled| scheduled.run == *run && scheduled.missed.is_some())
    }

    /// The service with the TTLs that its DNS names are published with now.
    pub fn with_effective_ttls(&self) -> Cow<'_, Self> {
        let Some(max_ttl) = self.manifest.policy.ttl_before_move.filter(|_| self.ttls.short) else {
            return Cow::Borrowed(self);
        };
        let mut service = self.clone();
        let names = service.manifest.traffic.iter_mut().filter(|record| record.routing.changes_records());
        let sets = names.flat_map(|record| {
            record.active.values_mut().chain(record.variants.values_mut().map(|variant| &mut variant.answers)).flatten()
        });
        for set in sets {
            if let RecordData::Values { ttl_seconds, .. } = &mut set.data {
                *ttl_seconds = (*ttl_seconds).min(u32::try_from(max_ttl.as_secs()).unwrap_or(u32::MAX));
            }
        }
        Cow::Owned(service)
    }

    /// A run of this kind writes the DNS names, as they are to be published.
    pub(crate) fn record_dns_written(&mut self, kind: PlanKind) {
        self.ttls.unwritten &= match kind {
            PlanKind::Failover | PlanKind::Switchover | PlanKind::TrafficRepair | PlanKind::Shift => false,
            PlanKind::TrafficSetup
            | PlanKind::Rejoin
            | PlanKind::Replication
            | PlanKind::Reprotect
            | PlanKind::Fence
            | PlanKind::Procedure => true,
        };
    }
}
