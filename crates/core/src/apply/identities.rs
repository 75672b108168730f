//! Denied certificates, and the certificate names of the coordinators.
//!
//! Only Raft changes the membership. The state records the certificate names of the members, so that the certificate of
//! a removed coordinator is refused as well. [`coordinators_due`] is called repeatedly, so if a leader fails between
//! the removal and the denial, the next leader completes it.

use std::collections::{BTreeMap, BTreeSet};

use super::{ApplyResult, StateChange, conflict, invalid, precondition};
use crate::auth::AccessRole;
use crate::auth::denied::{Denial, Principal};
use crate::state::{ClusterState, Command, Entity, Reply};

/// The most names that administrators may deny. Retired agents and removed coordinators are denied in addition.
pub const DENIED_MAX: usize = 10_000;
/// The longest reason, in characters.
const REASON_MAX: usize = 256;
/// The most certificate names of one coordinator. It has one, and gets another only if a new certificate is issued.
const NAMES_MAX: usize = 8;

impl ClusterState {
    pub(super) fn deny_identity(&mut self, principal: &Principal, reason: &str, by: &str) -> ApplyResult {
        if reason.trim().is_empty() || reason.chars().count() > REASON_MAX {
            return Err(invalid(format!("a reason has 1 to {REASON_MAX} characters")));
        }
        let matches_coordinator = principal.role.is_none_or(|role| role == AccessRole::Coordinator);
        if let Some(id) = self.member_named(&principal.name).filter(|_| matches_coordinator) {
            return Err(precondition(format!(
                "{} is coordinator {id}: `meshctl admin cluster remove {id}` ends its vote and refuses its certificate",
                principal.name
            )));
        }
        if self.denied.contains_key(principal) {
            let text = format!("the certificates of {principal} are refused already");
            return Ok(StateChange { reply: Reply::Ok, touched: Vec::new(), text });
        }
        if self.denied.len() >= DENIED_MAX {
            return Err(precondition(format!("a mesh denies at most {DENIED_MAX} names")));
        }
        let denied = self.deny(principal.clone(), reason.to_owned(), by);
        let text = format!("the certificates of {principal} are refused: {reason}");
        Ok(StateChange { reply: Reply::Ok, touched: vec![denied], text })
    }

    pub(super) fn record_coordinator(&mut self, id: u64, name: &str) -> ApplyResult {
        let names = self.coordinators.entry(id).or_default();
        if names.len() >= NAMES_MAX && !names.contains(name) {
            return Err(precondition(format!("coordinator {id} has had {NAMES_MAX} certificates of different names")));
        }
        names.insert(name.to_owned());
        let text = format!("coordinator {id} has a certificate named {name}");
        Ok(StateChange { reply: Reply::Ok, touched: Vec::new(), text })
    }

    pub(super) fn retire_coordinator(&mut self, id: u64, by: &str) -> ApplyResult {
        let Some(names) = self.coordinators.remove(&id) else {
            return Err(conflict(format!("no certificate of coordinator {id} is known")));
        };
        // A host that lost its disk rejoins under a new id, with its old certificate.
        let unused: Vec<String> = names.into_iter().filter(|name| self.member_named(name).is_none()).collect();
        let reason = format!("coordinator {id} was removed from the mesh");
        let mut touched = Vec::new();
        for name in &unused {
            touched.push(self.deny(Principal::with_role(AccessRole::Coordinator, name), reason.clone(), by));
        }
        let text = match unused.as_slice() {
            [] => format!("coordinator {id} was removed; another coordinator has the same certificate"),
            names => format!("coordinator {id} was removed: the certificate of {} is refused", names.join(" and ")),
        };
        Ok(StateChange { reply: Reply::Ok, touched, text })
    }

    pub(super) fn deny(&mut self, principal: Principal, reason: String, by: &str) -> Entity {
        let denial = Denial { reason, by: by.to_owned(), at: self.now };
        self.denied.entry(principal.clone()).or_insert(denial);
        Entity::Denied(principal)
    }

    fn member_named(&self, name: &str) -> Option<u64> {
        self.coordinators.iter().find(|(_, names)| names.contains(name)).map(|(id, _)| *id)
    }
}

/// The commands that bring the recorded coordinators up to date, given the current members and their certificate names
/// where known. No coordinator is retired while a member's name is unknown, since they may share a certificate.
pub fn coordinators_due(cluster: &ClusterState, members: &BTreeMap<u64, Option<String>>, by: &str) -> Vec<Command> {
    if members.is_empty() {
        return Vec::new();
    }
    let is_recorded = |id: &u64, name: &String| cluster.coordinators.get(id).is_some_and(|names| names.contains(name));
    let updates = members.iter().filter_map(|(id, name)| {
        let name = name.as_ref().filter(|name| !is_recorded(id, name))?;
        Some(Command::RecordCoordinator { id: *id, name: name.clone() })
    });
    let updates: Vec<Command> = updates.collect();
    let unknown = members.iter().any(|(id, name)| name.is_none() && !cluster.coordinators.contains_key(id));
    if !updates.is_empty() || unknown {
        return updates;
    }
    let removed: BTreeSet<u64> = cluster.coordinators.keys().filter(|id| !members.contains_key(id)).copied().collect();
    removed.into_iter().map(|id| Command::RetireCoordinator { id, by: by.to_owned() }).collect()
}
