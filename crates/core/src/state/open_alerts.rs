//! A service's open alerts.

use crate::model::ids::Generation;
use crate::state::Service;
use crate::state::alert::{Episode, Kind};

impl Service {
    pub fn open_alert(&self, kind: Kind) -> Option<&Episode> {
        self.episodes.get(&kind).filter(|episode| episode.ended.is_none())
    }

    /// Whether an open alert reports that clients fail.
    pub fn has_outage(&self) -> bool {
        Kind::OF_VERDICT.into_iter().chain([Kind::Outage]).any(|kind| self.open_alert(kind).is_some())
    }

    /// Whether the mesh sends the service's clients anywhere. Its names stay as they are if it is disarmed.
    pub(crate) fn is_managed(&self) -> bool {
        self.armed || self.generation > Generation::default()
    }
}
