//! While this node leads: notifies people before the CA that issues the mesh's certificates expires, and when a
//! coordinator or an agent has not renewed its certificate.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mesh_core::alerts::AlertKind;
use mesh_core::apply::certificate_due;
use mesh_core::model::ids::AgentId;
use mesh_core::model::time::Timestamp;
use mesh_core::state::{ClusterState, Command};
use tokio::time::sleep;
use tracing::info;

use crate::node::Node;

/// A one-hour certificate is overdue for the last ten minutes before it expires.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// A coordinator that has not answered for this long may be locked out.
const UNREACHABLE_AFTER_MS: u64 = 5_000;

/// When each program's certificate expires, keyed by a name such as `agent use1-a`.
pub type OverdueCertificates = BTreeMap<String, Timestamp>;

/// Runs until it is dropped: while the node leads a term that a quorum has confirmed.
pub async fn run(node: Arc<Node>) {
    let mut monitor = CertificateMonitor::default();
    loop {
        let (authority, now) = (node.peers.authority_expiry(), node.now());
        let (overdue, silent) = (overdue(&node, now), unreachable_programs(&node));
        if let Some(command) =
            node.replica.with_cluster(|cluster| monitor.next(cluster, authority, &overdue, &silent, now))
        {
            let (result, overdue) = (node.replica.propose(command).await, overdue.len());
            info!(%authority, overdue, ?result, "committing a notification of certificate expiry or renewal");
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The results of this term's earlier checks. One check proves nothing: a program that has just started renews seconds
/// later, and a new leader has seen nobody yet.
#[derive(Default)]
pub struct CertificateMonitor {
    previous: Option<OverdueCertificates>,
    /// If an earlier leader reported overdue programs: those that this leader has not seen yet. The state does not
    /// record which programs were overdue, so each of them may be locked out. `None` before the first check.
    unseen: Option<BTreeSet<String>>,
}

impl CertificateMonitor {
    /// Records one check, and returns the command that is due.
    pub fn next(
        &mut self,
        cluster: &ClusterState,
        authority: Timestamp,
        overdue: &OverdueCertificates,
        silent: &BTreeSet<String>,
        now: Timestamp,
    ) -> Option<Command> {
        let inherited = || if has_overdue_alert(cluster) { silent.clone() } else { BTreeSet::new() };
        let unseen = self.unseen.get_or_insert_with(inherited);
        // As of the previous check: a program that has just connected may not have reported its certificate yet.
        let has_seen_all = unseen.is_empty();
        unseen.retain(|program| silent.contains(program));
        let command = certificate_due(cluster, authority, &self.record(overdue.clone(), silent)?, now)?;
        let is_all_clear = matches!(command, Command::RecordCertificateExpiry { until: None, .. });
        (has_seen_all || !is_all_clear).then_some(command)
    }

    /// The programs that two checks in a row found overdue. `None`: it is too early to conclude that there are none. A
    /// program that falls silent stays overdue, since its certificate may have expired.
    fn record(&mut self, mut overdue: OverdueCertificates, silent: &BTreeSet<String>) -> Option<OverdueCertificates> {
        let previous = self.previous.take();
        let kept = previous.iter().flatten().filter(|(program, _)| silent.contains(*program));
        overdue.extend(kept.map(|(program, until)| (program.clone(), *until)));
        self.previous = Some(overdue.clone());
        let previous = previous?;
        let is_clear = previous.is_empty() && overdue.is_empty();
        overdue.retain(|program, _| previous.contains_key(program));
        (is_clear || !overdue.is_empty()).then_some(overdue)
    }
}

/// Whether an alert about overdue programs is open. An alert about the CA has no subject.
fn has_overdue_alert(cluster: &ClusterState) -> bool {
    let mut alerts = cluster.services.values().filter_map(|service| service.alerts.get(&AlertKind::Certificate));
    alerts.any(|alert| alert.resolved_at.is_none() && !alert.subject.is_empty())
}

/// The programs of the mesh that have no contact with the leader.
fn unreachable_programs(node: &Node) -> BTreeSet<String> {
    let members = node.replica.membership().members.into_iter().filter(|member| member.id != node.id);
    let members = members.filter(|member| member.last_seen_ms_ago.is_none_or(|ago| ago > UNREACHABLE_AFTER_MS));
    let agents: Vec<AgentId> = node.replica.with_cluster(|cluster| cluster.agents.keys().cloned().collect());
    let agents =
        agents.iter().filter(|agent| node.sessions.for_agent(agent).is_none()).map(|agent| format!("agent {agent}"));
    members.map(|member| format!("coordinator {}", member.id)).chain(agents).collect()
}

/// The programs that reported an overdue renewal, and when each certificate expires.
pub fn overdue(node: &Node, now: Timestamp) -> OverdueCertificates {
    let members = node.replica.membership().members.into_iter();
    let others =
        members.filter_map(|member| Some((member.id, Timestamp::from_millis(member.overdue_certificate_until?))));
    let own = node.peers.overdue_expiry(now).map(|until| (node.id, until));
    let coordinators = others.chain(own).map(|(id, until)| (format!("coordinator {id}"), until));
    let sessions = node.sessions.live().into_iter();
    let agents = sessions
        .filter_map(|session| session.overdue_expiry().map(|until| (format!("agent {}", session.agent), until)));
    coordinators.chain(agents).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const AGENT: &str = "agent use1-a";

    fn one_overdue() -> OverdueCertificates {
        OverdueCertificates::from([(AGENT.to_owned(), Timestamp::from_millis(7_000))])
    }

    #[test]
    fn a_program_that_renews_soon_after_its_start_pages_nobody() {
        let (mut monitor, nobody) = (CertificateMonitor::default(), BTreeSet::new());
        assert_eq!(monitor.record(OverdueCertificates::new(), &nobody), None, "a new leader has heard nobody yet");
        assert_eq!(monitor.record(one_overdue(), &nobody), None);
        assert_eq!(monitor.record(OverdueCertificates::new(), &nobody), None);
        assert_eq!(monitor.record(OverdueCertificates::new(), &nobody), Some(OverdueCertificates::new()));
    }

    #[test]
    fn a_locked_out_program_stays_overdue_until_it_reconnects() {
        let (mut monitor, nobody, silent) =
            (CertificateMonitor::default(), BTreeSet::new(), BTreeSet::from([AGENT.to_owned()]));
        monitor.record(one_overdue(), &nobody);
        assert_eq!(monitor.record(one_overdue(), &nobody), Some(one_overdue()));
        for _ in 0..3 {
            assert_eq!(monitor.record(OverdueCertificates::new(), &silent), Some(one_overdue()));
        }
        monitor.record(OverdueCertificates::new(), &nobody);
        assert_eq!(monitor.record(OverdueCertificates::new(), &nobody), Some(OverdueCertificates::new()));
    }
}
