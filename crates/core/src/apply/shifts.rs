//! Records the result of a traffic shift.

use crate::manifest::WriterMode;
use crate::plan::shift::Shares;
use crate::state::Service;

impl Service {
    /// Records a finished shift. If all clients go to the active region, the shares are cleared. If all go to another
    /// region of a `multi` service, that region becomes the active one.
    pub(super) fn take_shares(&mut self, shares: Shares) {
        let region = shares.sole().and_then(|name| self.manifest.regions.keys().find(|region| region.as_str() == name));
        match region.cloned() {
            Some(region) if region == self.active => self.shares = Shares::default(),
            Some(region) if self.manifest.writer == WriterMode::Multi => {
                self.active = region;
                self.shares = Shares::default();
            }
            Some(_) | None => self.shares = shares,
        }
    }
}
