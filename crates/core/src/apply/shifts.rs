//! What a shift of traffic leaves behind.

use crate::fleet::Service;
use crate::manifest::WriterMode;
use crate::shift::Shares;

impl Service {
    /// A shift is done. All clients in the active region are no shift; all in another region of a service that writes
    /// everywhere make that one the active region.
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
