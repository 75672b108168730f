//! Coordinators whose state differed from that of the others: people are notified once.
//!
//! The condition concerns the whole mesh, but receivers belong to services. So an alert is attached to each service
//! that has a receiver which no earlier service has, and every receiver gets one notification.

use std::collections::{BTreeMap, BTreeSet};

use super::{ApplyResult, StateChange, conflict};
use crate::alerts::AlertKind;
use crate::alerts::notification::{self, Alert};
use crate::model::ids::{ServiceId, StepId};
use crate::model::time::Timestamp;
use crate::state::{ClusterState, Command, Entity, Reply, alert};

/// The command that the leader proposes for the coordinators whose state diverges, or did a moment ago.
pub fn divergence_due(
    cluster: &ClusterState,
    diverged: &BTreeSet<u64>,
    no_majority: bool,
    now: Timestamp,
) -> Option<Command> {
    let due = match diverged.is_empty() {
        true => !services_with_open_alert(cluster, AlertKind::StateDivergence).is_empty(),
        false => {
            !is_recorded(cluster, diverged, now) && !notifying_services(cluster, AlertKind::StateDivergence).is_empty()
        }
    };
    due.then(|| Command::RecordDivergence { diverged: diverged.clone(), no_majority })
}

impl ClusterState {
    pub(super) fn record_divergence(&mut self, diverged: &BTreeSet<u64>, no_majority: bool) -> ApplyResult {
        let now = self.now;
        if diverged.is_empty() {
            let ended = services_with_open_alert(self, AlertKind::StateDivergence);
            if ended.is_empty() {
                return Err(conflict("there is no open alert about diverged coordinators"));
            }
            for id in &ended {
                let service = self.services.get_mut(id);
                if let Some(alert) = service.and_then(|service| service.alerts.get_mut(&AlertKind::StateDivergence)) {
                    alert.resolved_at = Some(now);
                }
            }
            return changed(ended, "the coordinators have the same state".to_owned());
        }
        if is_recorded(self, diverged, now) {
            return Err(conflict(format!("people were notified of {} already", subject(diverged))));
        }
        let text = text(&self.mesh, diverged, no_majority);
        let notifying_services = notifying_services(self, AlertKind::StateDivergence);
        for (id, steps) in &notifying_services {
            let Some(service) = self.services.get_mut(id) else { continue };
            let (to, manifest) = (service.active.clone(), &service.manifest);
            let mut alert = Alert::new(AlertKind::StateDivergence, now, &subject(diverged), &to, &text, manifest);
            alert.deliveries.retain(|step, _| steps.contains(step));
            notification::raise(service, AlertKind::StateDivergence, alert);
        }
        changed(notifying_services.into_keys().collect(), text)
    }
}

/// The services that carry the alert, each with its deliveries.
pub(super) fn notifying_services(cluster: &ClusterState, kind: AlertKind) -> BTreeMap<ServiceId, BTreeSet<StepId>> {
    let mut notifying_services: BTreeMap<ServiceId, BTreeSet<StepId>> = BTreeMap::new();
    for (manifest, notification) in alert::channels(cluster.services.values().map(|service| &service.manifest), kind) {
        notifying_services.entry(manifest.service.clone()).or_default().extend(notification.step());
    }
    notifying_services
}

/// The services with an open alert of this kind.
pub(super) fn services_with_open_alert(cluster: &ClusterState, kind: AlertKind) -> Vec<ServiceId> {
    let is_open = |alert: &Alert| alert.resolved_at.is_none();
    let services = cluster.services.iter();
    services.filter(|(_, service)| service.alerts.get(&kind).is_some_and(is_open)).map(|(id, _)| id.clone()).collect()
}

/// Whether an active alert already covers all of `diverged`.
fn is_recorded(cluster: &ClusterState, diverged: &BTreeSet<u64>, now: Timestamp) -> bool {
    cluster.services.values().filter_map(|service| service.alerts.get(&AlertKind::StateDivergence)).any(|alert| {
        let existing: BTreeSet<u64> = alert.subject.split(", ").filter_map(|id| id.parse().ok()).collect();
        alert.is_active_or_recent(now) && diverged.is_subset(&existing)
    })
}

fn subject(nodes: &BTreeSet<u64>) -> String {
    nodes.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}

fn text(mesh: &str, nodes: &BTreeSet<u64>, no_majority: bool) -> String {
    let node_list = subject(nodes);
    match no_majority {
        false => format!(
            "Coordinator {node_list} of mesh {mesh} had a different state from the majority. It stopped, and \
             takes the state of the majority when it starts again. Check that it is back, keep its log, and \
             report this: it is a defect of the mesh."
        ),
        true => format!(
            "Coordinator {node_list} of mesh {mesh} has a different state from its leader, and no majority has \
             the same one. Start the coordinators that are down. Until a majority agrees, do not trust what the \
             mesh shows or plans."
        ),
    }
}

pub(super) fn changed(services: Vec<ServiceId>, text: String) -> ApplyResult {
    Ok(StateChange { reply: Reply::Ok, touched: services.into_iter().map(Entity::Service).collect(), text })
}
