//! While this node leads: notifies people before the authority that issues the mesh's certificates expires, and when a
//! coordinator or an agent has not renewed its certificate.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mesh_core::alerts::Kind;
use mesh_core::apply::certificate_due;
use mesh_core::model::ids::AgentId;
use mesh_core::model::time::Timestamp;
use mesh_core::state::{Command, Fleet};
use tokio::time::sleep;
use tracing::info;

use crate::node::Node;

/// A one-hour certificate is overdue for the last ten minutes before it expires.
const LOOK_EVERY: Duration = Duration::from_secs(60);
/// A coordinator that has not answered for this long may be locked out.
const SILENT_AFTER_MS: u64 = 5_000;

/// When each program's certificate expires, keyed by a name such as `agent use1-a`.
pub type Overdue = BTreeMap<String, Timestamp>;

/// Runs until it is dropped: while the node leads a term that a quorum has confirmed.
pub async fn run(node: Arc<Node>) {
    let mut watch = Watch::default();
    loop {
        let (authority, now) = (node.peers.authority_until(), node.now());
        let (overdue, silent) = (overdue(&node, now), silent(&node));
        if let Some(command) = node.replica.with_fleet(|fleet| watch.next(fleet, authority, &overdue, &silent, now)) {
            let (noted, overdue) = (node.replica.propose(command).await, overdue.len());
            info!(%authority, overdue, ?noted, "people are notified of a certificate that expires soon, or of its renewal");
        }
        sleep(LOOK_EVERY).await;
    }
}

/// The results of this term's earlier checks. One check proves nothing: a program that has just started renews seconds
/// later, and a new leader has heard nobody yet.
#[derive(Default)]
pub struct Watch {
    before: Option<Overdue>,
    /// If an earlier leader reported overdue programs: those that this leader has not heard yet. The state does not
    /// record which programs were overdue, so each of them may be locked out. `None` before the first check.
    unheard: Option<BTreeSet<String>>,
}

impl Watch {
    /// Records one check, and returns the command that is due. `authority` is when the issuing authority ends.
    pub fn next(
        &mut self,
        fleet: &Fleet,
        authority: Timestamp,
        overdue: &Overdue,
        silent: &BTreeSet<String>,
        now: Timestamp,
    ) -> Option<Command> {
        let inherited = || if reports_programs(fleet) { silent.clone() } else { BTreeSet::new() };
        let unheard = self.unheard.get_or_insert_with(inherited);
        // As of the previous check: a program that has just connected may not have reported its certificate yet.
        let has_heard_all = unheard.is_empty();
        unheard.retain(|program| silent.contains(program));
        let command = certificate_due(fleet, authority, &self.record(overdue.clone(), silent)?, now)?;
        let is_all_clear = matches!(command, Command::NoteCertificate { until: None, .. });
        (has_heard_all || !is_all_clear).then_some(command)
    }

    /// The programs that two checks in a row found overdue. `None`: it is too early to say that there are none. A
    /// program that falls silent stays overdue, since its certificate may have ended.
    fn record(&mut self, mut overdue: Overdue, silent: &BTreeSet<String>) -> Option<Overdue> {
        let before = self.before.take();
        let kept = before.iter().flatten().filter(|(program, _)| silent.contains(*program));
        overdue.extend(kept.map(|(program, until)| (program.clone(), *until)));
        self.before = Some(overdue.clone());
        let before = before?;
        let is_clear = before.is_empty() && overdue.is_empty();
        overdue.retain(|program, _| before.contains_key(program));
        (is_clear || !overdue.is_empty()).then_some(overdue)
    }
}

/// Whether an episode about overdue programs is open. An episode about the authority has no subject.
fn reports_programs(fleet: &Fleet) -> bool {
    let mut episodes = fleet.services.values().filter_map(|service| service.episodes.get(&Kind::Certificate));
    episodes.any(|episode| episode.ended.is_none() && !episode.subject.is_empty())
}

/// The programs of the mesh that the leader does not hear.
fn silent(node: &Node) -> BTreeSet<String> {
    let members = node.replica.membership().members.into_iter().filter(|one| one.id != node.id);
    let members = members.filter(|one| one.last_heard_ms_ago.is_none_or(|ago| ago > SILENT_AFTER_MS));
    let agents: Vec<AgentId> = node.replica.with_fleet(|fleet| fleet.agents.keys().cloned().collect());
    let agents =
        agents.iter().filter(|agent| node.sessions.for_agent(agent).is_none()).map(|agent| format!("agent {agent}"));
    members.map(|one| format!("coordinator {}", one.id)).chain(agents).collect()
}

/// The programs that reported an overdue renewal, and when each certificate expires.
pub fn overdue(node: &Node, now: Timestamp) -> Overdue {
    let members = node.replica.membership().members.into_iter();
    let others = members.filter_map(|one| Some((one.id, Timestamp::from_millis(one.overdue_certificate_until?))));
    let own = node.peers.overdue_until(now).map(|until| (node.id, until));
    let coordinators = others.chain(own).map(|(id, until)| (format!("coordinator {id}"), until));
    let sessions = node.sessions.live().into_iter();
    let agents = sessions.filter_map(|one| one.overdue_until().map(|until| (format!("agent {}", one.agent), until)));
    coordinators.chain(agents).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const AGENT: &str = "agent use1-a";

    fn found() -> Overdue {
        Overdue::from([(AGENT.to_owned(), Timestamp::from_millis(7_000))])
    }

    #[test]
    fn a_program_that_renews_soon_after_its_start_pages_nobody() {
        let (mut watch, nobody) = (Watch::default(), BTreeSet::new());
        assert_eq!(watch.record(Overdue::new(), &nobody), None, "a new leader has heard nobody yet");
        assert_eq!(watch.record(found(), &nobody), None);
        assert_eq!(watch.record(Overdue::new(), &nobody), None);
        assert_eq!(watch.record(Overdue::new(), &nobody), Some(Overdue::new()));
    }

    #[test]
    fn a_program_that_is_locked_out_stays_overdue_until_it_is_heard_again() {
        let (mut watch, nobody, silent) = (Watch::default(), BTreeSet::new(), BTreeSet::from([AGENT.to_owned()]));
        watch.record(found(), &nobody);
        assert_eq!(watch.record(found(), &nobody), Some(found()));
        for _ in 0..3 {
            assert_eq!(watch.record(Overdue::new(), &silent), Some(found()));
        }
        watch.record(Overdue::new(), &nobody);
        assert_eq!(watch.record(Overdue::new(), &nobody), Some(Overdue::new()));
    }
}
