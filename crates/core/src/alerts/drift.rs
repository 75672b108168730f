//! A fence or a DNS name that differs from the committed state.

use super::{Kind, Remedy};
use crate::model::ids::ServiceId;
use crate::state::alert::{DriftPhase, Episode};

pub(super) fn remedies(kind: Kind, service: &ServiceId, episode: &Episode) -> Vec<Remedy> {
    if episode.is_in(DriftPhase::Corrected) {
        let lost = Remedy::new("See which writes may be lost", "meshctl run resolve");
        let done = Remedy::new("Resolve this alert when you know the cause", format!("meshctl alert ack {service}"));
        return if kind == Kind::SecondWriter { vec![lost, done] } else { vec![done] };
    }
    let subject = if kind == Kind::DnsDrift { "name" } else { "fence" };
    vec![Remedy::new(format!("See the state of each {subject}"), format!("meshctl status {service}"))]
}
