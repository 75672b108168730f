//! Properties of actions that do not follow from their role alone.

use std::time::Duration;

use super::{Action, PROGRAM_LIFETIME, ResourceStep, StepRole, TargetSystem};
use crate::kinds::dns::{RecordStep, RoutingMechanism};
use crate::kinds::{FencePurpose, StepProperties};

impl Action {
    pub const fn as_resource(&self) -> Option<&ResourceStep> {
        if let Self::Resource(step) = self { Some(step) } else { None }
    }

    pub fn properties(&self) -> StepProperties {
        if self.system() == TargetSystem::Program {
            return StepProperties { call_lifetime: PROGRAM_LIFETIME, ..StepProperties::DEFAULT };
        }
        self.as_resource().map_or(StepProperties::DEFAULT, |step| step.properties())
    }

    /// How long a sent call may still arrive.
    pub fn call_lifetime(&self) -> Duration {
        self.properties().call_lifetime
    }

    /// Whether a new run may begin while a call of this action can still arrive.
    pub fn is_harmless_when_late(&self) -> bool {
        !self.mutates() || self.properties().harmless_when_late
    }

    /// Whether the provider itself refuses the call if a newer change exists. Otherwise an outstanding call must expire
    /// before the next one on the same resource.
    pub fn is_provider_checked(&self) -> bool {
        self.properties().provider_checked
    }

    /// Whether observing this fence shows if its database accepts writes.
    pub fn detects_writer(&self) -> bool {
        self.as_resource().is_some_and(|step| step.role() == StepRole::Fence && !step.properties().completes_fence)
    }

    /// Whether this check shows if the target's database is still a replica.
    pub fn checks_replica(&self) -> bool {
        self.role() == StepRole::TargetPreflight && !self.properties().managed_switchover
    }

    /// Whether one call fences the writer and promotes another database. Its undo is the reverse call.
    pub fn transfers_writer(&self) -> bool {
        self.role() == StepRole::Fence && self.properties().managed_switchover
    }

    /// Whether it acts on data that every region writes.
    pub fn is_multi_writer(&self) -> bool {
        self.properties().multi_writer
    }

    /// Whether it checks the target's copy of the data.
    pub fn is_replica_preflight(&self) -> bool {
        matches!((self.role(), self.is_multi_writer()), (StepRole::TargetPreflight, _) | (StepRole::Preflight, true))
    }

    /// The name of the snapshot that it makes.
    pub fn snapshot(&self) -> Option<&str> {
        self.as_resource()?.snapshot()
    }

    /// The DNS name that it checks or moves.
    pub fn record(&self) -> Option<RecordStep<'_>> {
        self.as_resource()?.record()
    }

    /// Whether it checks that a name can be moved.
    pub fn is_dns_preflight(&self) -> bool {
        self.role() == StepRole::Preflight && self.record().is_some()
    }

    /// The DNS name that it moves by this mechanism.
    pub fn record_routed_by(&self, mechanism: RoutingMechanism) -> Option<RecordStep<'_>> {
        self.record().filter(|name| self.mutates() && name.routing.mechanism() == mechanism)
    }

    /// The DNS name whose record sets it replaces.
    pub fn replaced_record(&self) -> Option<RecordStep<'_>> {
        self.record().filter(|name| self.mutates() && name.routing.changes_records())
    }

    /// Adapts a fence to a use outside a move.
    pub(crate) fn adapt_fence(&mut self, usage: FencePurpose) {
        if let Some(adapted) = self.as_resource().and_then(|step| step.fence_for(usage)) {
            *self = adapted.into();
        }
    }
}
