//! Which events of AWS Health may explain what was seen of a service.

use std::time::Duration;

use crate::model::time::Timestamp;
use crate::state::Service;
use crate::state::aws_event::AwsEvent;

/// How long an event that AWS has not closed counts as an explanation.
const EXPLAINS: Duration = Duration::from_secs(24 * 3600);
/// An event explains an observation only if AWS reported it at most this much later.
const SAID_WITHIN: Duration = Duration::from_secs(2 * 3600);

/// The known events that may explain what was observed of the service at `then`.
pub fn explaining<'e>(events: &[&'e AwsEvent], service: &Service, then: Timestamp) -> Vec<&'e AwsEvent> {
    let explain = events.iter().copied().filter(|event| event.explains(service, then));
    explain.filter(|event| !events.iter().any(|other| event.is_outdated(other, then))).collect()
}

impl AwsEvent {
    /// Whether the event may explain what was observed of the service at that time.
    pub fn explains(&self, service: &Service, then: Timestamp) -> bool {
        // AWS often reports an event only after others have noticed it.
        let lasts =
            self.facts.status != "closed" && then.since(self.at) < EXPLAINS && self.at.since(then) < SAID_WITHIN;
        lasts && self.facts.category == "issue" && self.facts.concerns(&service.manifest)
    }

    /// Had AWS reported the same event again by `then`? Only its newest report says whether it is closed.
    fn is_outdated(&self, by: &Self, then: Timestamp) -> bool {
        !self.facts.arn.is_empty() && self.facts.arn == by.facts.arn && self.at < by.at && by.at <= then
    }
}
