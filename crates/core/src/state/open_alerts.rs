//! A service's open alerts.

use crate::model::ids::Generation;
use crate::state::Service;
use crate::state::alert::{Alert, AlertKind};

impl Service {
    pub fn open_alert(&self, kind: AlertKind) -> Option<&Alert> {
        self.alerts.get(&kind).filter(|alert| alert.resolved_at.is_none())
    }

    /// Whether an open alert reports that clients fail.
    pub fn has_outage(&self) -> bool {
        AlertKind::REGION_DOWN.into_iter().chain([AlertKind::Outage]).any(|kind| self.open_alert(kind).is_some())
    }

    /// Whether the mesh sends the service's clients anywhere. Its DNS names stay as they are if it is disabled.
    pub(crate) fn is_managed(&self) -> bool {
        self.enabled || self.generation > Generation::default()
    }
}
