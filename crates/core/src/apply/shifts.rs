//! Records the result of a traffic shift.

use crate::manifest::WriterMode;
use crate::model::ids::RegionId;
use crate::plan::StepRole;
use crate::plan::shift::Shares;
use crate::state::Service;

impl Service {
    /// Records a finished shift. If all clients go to the active region, the shares are cleared. If all go to another
    /// region of a `multi` service, that region becomes the active one, unless a resource stays behind.
    pub(super) fn set_shares(&mut self, shares: Shares) {
        let region = shares
            .sole_destination()
            .and_then(|name| self.manifest.regions.keys().find(|region| region.as_str() == name));
        match region.cloned() {
            Some(region) if region == self.active => self.shares = Shares::default(),
            Some(region) if self.manifest.writer == WriterMode::Multi && !self.needs_move_to(&region) => {
                self.active = region;
                self.shares = Shares::default();
            }
            Some(_) | None => self.shares = shares,
        }
    }

    /// Whether a resource works only in the active region, like the primary of a cache. A shift does not move it, so the
    /// loss of that region must still cause a failover.
    fn needs_move_to(&self, region: &RegionId) -> bool {
        let mut steps = self.manifest.resource_specs().flat_map(|(_, spec)| spec.templates(&self.active, region));
        steps.any(|step| step.info().role == StepRole::Unfence && step.has_target_object())
    }
}
