//! Which events of AWS Health may explain what was seen of a service.

use std::time::Duration;

use crate::model::time::Timestamp;
use crate::state::Service;
use crate::state::aws_event::AwsEvent;

/// How long an event that AWS has not closed counts as an explanation.
const RELEVANT_FOR: Duration = Duration::from_secs(24 * 3600);
/// An event explains an observation only if AWS reported it at most this much later.
const REPORT_DELAY_MAX: Duration = Duration::from_secs(2 * 3600);

/// The known events that may explain what was observed of the service at `then`.
pub fn relevant_events<'e>(events: &[&'e AwsEvent], service: &Service, observed_at: Timestamp) -> Vec<&'e AwsEvent> {
    let relevant = events.iter().copied().filter(|event| event.is_relevant(service, observed_at));
    relevant.filter(|event| !events.iter().any(|other| event.is_superseded_by(other, observed_at))).collect()
}

impl AwsEvent {
    /// Whether the event may explain what was observed of the service at that time.
    pub fn is_relevant(&self, service: &Service, observed_at: Timestamp) -> bool {
        // AWS often reports an event only after others have noticed it.
        let is_active = self.details.status != "closed"
            && observed_at.since(self.at) < RELEVANT_FOR
            && self.at.since(observed_at) < REPORT_DELAY_MAX;
        is_active && self.details.category == "issue" && self.details.affects(&service.manifest)
    }

    /// Had AWS reported the same event again by `then`? Only its newest report says whether it is closed.
    fn is_superseded_by(&self, other: &Self, observed_at: Timestamp) -> bool {
        !self.details.arn.is_empty()
            && self.details.arn == other.details.arn
            && self.at < other.at
            && other.at <= observed_at
    }
}
