//! The status of the whole mesh in one line.

use std::collections::BTreeMap;

use mesh_proto::v1;

use super::MeshStatus;
use crate::indicator::Indicator;

/// A coordinator that lives has answered a heartbeat within this time.
const HEARTBEAT_TIMEOUT_MS: u64 = 5_000;

pub type ServiceIndicators<'v> = BTreeMap<&'v str, Indicator>;

pub fn indicators(view: &MeshStatus) -> ServiceIndicators<'_> {
    view.service_views().map(|service| (service.id.as_str(), service.indicator())).collect()
}

/// The overall health, for the web page and `meshctl top`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Headline {
    pub indicator: Indicator,
    pub text: String,
    pub notes: Vec<String>,
    /// The number of unhealthy agents and coordinators.
    pub unhealthy: usize,
}

impl Headline {
    pub fn new(view: &MeshStatus, is_confirmed: bool, indicators: &ServiceIndicators<'_>) -> Self {
        let services_with = |filter: Indicator| {
            indicators.iter().filter(|(_, indicator)| **indicator == filter).map(|(id, _)| *id).collect()
        };
        let (critical, in_progress): (Vec<&str>, Vec<&str>) =
            (services_with(Indicator::Critical), services_with(Indicator::InProgress));
        let (warning, unknown): (Vec<&str>, Vec<&str>) =
            (services_with(Indicator::Warning), services_with(Indicator::Unknown));
        let disconnected = view.agents.iter().filter(|agent| !agent.connected).count();
        let unresponsive = view.membership.members.iter().filter(|member| is_unresponsive(member)).count();
        let diverged = view.membership.members.iter().filter(|member| member.state_diverged).count();
        let unhealthy = disconnected + unresponsive + diverged;
        let (indicator, text) = match (critical.as_slice(), in_progress.as_slice()) {
            ([singular], _) => (Indicator::Critical, format!("{singular} requires action")),
            ([_, _, ..], _) => (Indicator::Critical, format!("{} services require action", critical.len())),
            _ if view.services.is_empty() => (Indicator::Unknown, "No service is monitored yet".to_owned()),
            // Without a quorum no run progresses, regardless of this coordinator's last state.
            _ if !is_confirmed => (Indicator::Unknown, "Health is unknown".to_owned()),
            ([], [singular]) => (Indicator::InProgress, format!("A run is in progress for {singular}")),
            ([], [_, _, ..]) => {
                (Indicator::InProgress, format!("Runs are in progress for {} services", in_progress.len()))
            }
            ([], []) if !unknown.is_empty() => (Indicator::Unknown, "Health is unknown".to_owned()),
            ([], []) if warning.is_empty() && unhealthy == 0 => (Indicator::Ok, "Everything is healthy".to_owned()),
            ([], []) => (Indicator::Warning, "No service requires action".to_owned()),
        };
        let count = |count: usize, singular: &str, plural: &str| match count {
            0 => None,
            1 => Some(format!("1 {singular}")),
            count => Some(format!("{count} {plural}")),
        };
        let notes = [
            count(indicators.len(), "service", "services"),
            count(warning.len(), "has a region that is not healthy", "have a region that is not healthy"),
            count(unknown.len(), "is not evaluated", "are not evaluated"),
            count(disconnected, "agent is not connected", "agents are not connected"),
            count(unresponsive, "coordinator does not answer", "coordinators do not answer"),
            count(diverged, "coordinator has a different state", "coordinators have a different state"),
        ];
        Self { indicator, text, notes: notes.into_iter().flatten().collect(), unhealthy }
    }
}

/// Whether a member has missed its heartbeats. Only the leader has this information.
pub fn is_unresponsive(member: &v1::Member) -> bool {
    member.last_seen_ms_ago.is_some_and(|ms| ms > HEARTBEAT_TIMEOUT_MS)
}
