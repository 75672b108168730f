//! The status of the whole mesh in one line.

use std::collections::BTreeMap;

use mesh_proto::v1;

use super::View;
use crate::mark::Mark;

/// A coordinator that lives has answered a heartbeat within this time.
const HEARD_WITHIN_MS: u64 = 5_000;

pub type Marks<'v> = BTreeMap<&'v str, Mark>;

pub fn marks(view: &View) -> Marks<'_> {
    view.service_views().map(|it| (it.id.as_str(), it.mark())).collect()
}

/// The answer to "is everything all right?", also of `meshctl top`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Headline {
    pub mark: Mark,
    pub text: String,
    pub notes: Vec<String>,
    /// Agents and coordinators that are not as they should be.
    pub unhealthy: usize,
}

impl Headline {
    pub fn new(view: &View, is_confirmed: bool, marks: &Marks<'_>) -> Self {
        let of = |wanted: Mark| marks.iter().filter(|(_, mark)| **mark == wanted).map(|(id, _)| *id).collect();
        let (bad, busy): (Vec<&str>, Vec<&str>) = (of(Mark::Bad), of(Mark::Busy));
        let (watched, unknown): (Vec<&str>, Vec<&str>) = (of(Mark::Watch), of(Mark::Unknown));
        let gone = view.agents.iter().filter(|agent| !agent.connected).count();
        let silent = view.membership.members.iter().filter(|member| is_silent(member)).count();
        let differing = view.membership.members.iter().filter(|member| member.state_differs).count();
        let unhealthy = gone + silent + differing;
        let (mark, text) = match (bad.as_slice(), busy.as_slice()) {
            ([one], _) => (Mark::Bad, format!("{one} needs you")),
            ([_, _, ..], _) => (Mark::Bad, format!("{} services need you", bad.len())),
            _ if view.services.is_empty() => (Mark::Unknown, "No service is watched yet".to_owned()),
            // Without a quorum no run goes on, whatever this coordinator last heard.
            _ if !is_confirmed => (Mark::Unknown, "Not known whether all is well".to_owned()),
            ([], [one]) => (Mark::Busy, format!("The mesh is working on {one}")),
            ([], [_, _, ..]) => (Mark::Busy, format!("The mesh is working on {} services", busy.len())),
            ([], []) if !unknown.is_empty() => (Mark::Unknown, "Not known whether all is well".to_owned()),
            ([], []) if watched.is_empty() && unhealthy == 0 => (Mark::Good, "Everything is all right".to_owned()),
            ([], []) => (Mark::Watch, "No service needs you".to_owned()),
        };
        let count = |count: usize, one: &str, many: &str| match count {
            0 => None,
            1 => Some(format!("1 {one}")),
            count => Some(format!("{count} {many}")),
        };
        let notes = [
            count(marks.len(), "service", "services"),
            count(watched.len(), "has a region that is not healthy", "have a region that is not healthy"),
            count(unknown.len(), "is not judged", "are not judged"),
            count(gone, "agent is not connected", "agents are not connected"),
            count(silent, "coordinator does not answer", "coordinators do not answer"),
            count(differing, "coordinator holds a different state", "coordinators hold a different state"),
        ];
        Self { mark, text, notes: notes.into_iter().flatten().collect(), unhealthy }
    }
}

/// Whether a member has missed its heartbeats. Only the leader has this information.
pub fn is_silent(member: &v1::Member) -> bool {
    member.last_heard_ms_ago.is_some_and(|ms| ms > HEARD_WITHIN_MS)
}
