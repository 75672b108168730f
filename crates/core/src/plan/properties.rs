//! Properties of actions that do not follow from their role alone.

use std::time::Duration;

use super::{Action, PROGRAM_LIFETIME, ResourceStep, Role, System};
use crate::kinds::dns::{Mechanism, RecordStep};
use crate::kinds::{FenceUse, StepProperties};

impl Action {
    pub const fn as_resource(&self) -> Option<&ResourceStep> {
        if let Self::Resource(step) = self { Some(step) } else { None }
    }

    pub fn properties(&self) -> StepProperties {
        if self.system() == System::Program {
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
    pub fn provider_checked(&self) -> bool {
        self.properties().provider_checked
    }

    /// Whether observing this fence shows if its database accepts writes.
    pub fn shows_writer(&self) -> bool {
        self.as_resource().is_some_and(|step| step.role() == Role::Fence && !step.properties().completes_fence)
    }

    /// Whether this check shows if the target's database is still a replica.
    pub fn checks_replica(&self) -> bool {
        self.role() == Role::LookAtTarget && !self.properties().managed_handover
    }

    /// Whether it acts on data that every region writes.
    pub fn is_of_multi_writer(&self) -> bool {
        self.properties().multi_writer
    }

    /// Whether it checks the target's copy of the data.
    pub fn looks_at_replica(&self) -> bool {
        matches!((self.role(), self.is_of_multi_writer()), (Role::LookAtTarget, _) | (Role::Look, true))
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
    pub fn looks_at_name(&self) -> bool {
        self.role() == Role::Look && self.record().is_some()
    }

    /// The DNS name that it moves by this mechanism.
    pub fn moves_by(&self, mechanism: Mechanism) -> Option<RecordStep<'_>> {
        self.record().filter(|name| self.mutates() && name.steer.mechanism() == mechanism)
    }

    /// The DNS name whose record sets it replaces.
    pub fn published(&self) -> Option<RecordStep<'_>> {
        self.record().filter(|name| self.mutates() && name.steer.changes_records())
    }

    /// Adapts a fence to a use outside a move.
    pub(crate) fn adapt_fence(&mut self, usage: FenceUse) {
        if let Some(adapted) = self.as_resource().and_then(|step| step.fence_for(usage)) {
            *self = adapted.into();
        }
    }
}
