//! Coordinators whose state differed from that of the others: people are notified once.
//!
//! The condition concerns the whole mesh, but channels belong to services. So an episode is attached to each service
//! that has a channel which no earlier service has, and every channel gets one notification.

use std::collections::{BTreeMap, BTreeSet};

use super::{Change, Outcome, conflict};
use crate::alerts::Kind;
use crate::alerts::notification::{self, Episode};
use crate::model::ids::{ServiceId, StepId};
use crate::model::time::Timestamp;
use crate::state::{Command, Entity, Fleet, Reply, alert};

/// What the leader proposes when `differing` are the coordinators whose state differs, or did a moment ago.
pub fn replicas_due(fleet: &Fleet, differing: &BTreeSet<u64>, unclear: bool, now: Timestamp) -> Option<Command> {
    let due = match differing.is_empty() {
        true => !open(fleet, Kind::Replica).is_empty(),
        false => !is_known(fleet, differing, now) && !carriers(fleet, Kind::Replica).is_empty(),
    };
    due.then(|| Command::NoteReplicas { differing: differing.clone(), unclear })
}

impl Fleet {
    pub(super) fn note_replicas(&mut self, differing: &BTreeSet<u64>, unclear: bool) -> Outcome {
        let now = self.now;
        if differing.is_empty() {
            let ended = open(self, Kind::Replica);
            if ended.is_empty() {
                return Err(conflict("there is no open notice about differing coordinators"));
            }
            for id in &ended {
                let service = self.services.get_mut(id);
                if let Some(episode) = service.and_then(|service| service.episodes.get_mut(&Kind::Replica)) {
                    episode.ended = Some(now);
                }
            }
            return changed(ended, "the coordinators hold the same state".to_owned());
        }
        if is_known(self, differing, now) {
            return Err(conflict(format!("people were notified of {} already", subject(differing))));
        }
        let text = text(&self.mesh, differing, unclear);
        let carriers = carriers(self, Kind::Replica);
        for (id, steps) in &carriers {
            let Some(service) = self.services.get_mut(id) else { continue };
            let (to, manifest) = (service.active.clone(), &service.manifest);
            let mut episode = Episode::new(Kind::Replica, now, &subject(differing), &to, &text, manifest);
            episode.told.retain(|step, _| steps.contains(step));
            notification::begin(service, Kind::Replica, episode);
        }
        changed(carriers.into_keys().collect(), text)
    }
}

/// The services that carry the notification, each with the notices that send it.
pub(super) fn carriers(fleet: &Fleet, kind: Kind) -> BTreeMap<ServiceId, BTreeSet<StepId>> {
    let mut carriers: BTreeMap<ServiceId, BTreeSet<StepId>> = BTreeMap::new();
    for (manifest, notice) in alert::channels(fleet.services.values().map(|service| &service.manifest), kind) {
        carriers.entry(manifest.service.clone()).or_default().extend(notice.step());
    }
    carriers
}

/// The services with an open episode of this kind.
pub(super) fn open(fleet: &Fleet, kind: Kind) -> Vec<ServiceId> {
    let is_open = |episode: &Episode| episode.ended.is_none();
    let services = fleet.services.iter();
    services.filter(|(_, one)| one.episodes.get(&kind).is_some_and(is_open)).map(|(id, _)| id.clone()).collect()
}

/// Whether a lasting episode already covers all of `differing`.
fn is_known(fleet: &Fleet, differing: &BTreeSet<u64>, now: Timestamp) -> bool {
    fleet.services.values().filter_map(|service| service.episodes.get(&Kind::Replica)).any(|episode| {
        let known: BTreeSet<u64> = episode.subject.split(", ").filter_map(|id| id.parse().ok()).collect();
        episode.lasts(now) && differing.is_subset(&known)
    })
}

fn subject(nodes: &BTreeSet<u64>) -> String {
    nodes.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}

fn text(mesh: &str, nodes: &BTreeSet<u64>, unclear: bool) -> String {
    let who = subject(nodes);
    match unclear {
        false => format!(
            "Coordinator {who} of mesh {mesh} held a different state from the majority. It stopped, and takes the state of the \
             majority when it starts again. Check that it is back, keep its log, and report this: it is a defect of the mesh."
        ),
        true => format!(
            "Coordinator {who} of mesh {mesh} holds a different state from its leader, and no majority holds the same one. Start \
             the coordinators that are down. Until a majority agrees, do not trust what the mesh shows or plans."
        ),
    }
}

pub(super) fn changed(services: Vec<ServiceId>, text: String) -> Outcome {
    Ok(Change { reply: Reply::Ok, touched: services.into_iter().map(Entity::Service).collect(), text })
}
