//! Denied certificates, and the certificate names of the coordinators.
//!
//! Only Raft changes the membership. The state records the certificate names of the members, so that the certificate of
//! a removed coordinator is refused as well. [`coordinators_due`] is called repeatedly, so if a leader fails between
//! the removal and the denial, the next leader completes it.

use std::collections::{BTreeMap, BTreeSet};

use super::{Change, Outcome, conflict, invalid, precondition};
use crate::auth::Role;
use crate::auth::denied::{Denial, Holder};
use crate::state::{Command, Entity, Fleet, Reply};

/// The most names that administrators may deny. Retired agents and removed coordinators are denied in addition.
pub const DENIED_MAX: usize = 10_000;
/// The longest reason, in characters.
const REASON_MAX: usize = 256;
/// The most certificate names of one coordinator. It has one, and gets another only if a new certificate is issued.
const NAMES_MAX: usize = 8;

impl Fleet {
    pub(super) fn deny_identity(&mut self, holder: &Holder, reason: &str, by: &str) -> Outcome {
        if reason.trim().is_empty() || reason.chars().count() > REASON_MAX {
            return Err(invalid(format!("a reason has 1 to {REASON_MAX} characters")));
        }
        let of_coordinator = holder.role.is_none_or(|role| role == Role::Coordinator);
        if let Some(id) = self.member_named(&holder.name).filter(|_| of_coordinator) {
            return Err(precondition(format!(
                "{} is coordinator {id}: `meshctl admin cluster remove {id}` ends its vote and refuses its certificate",
                holder.name
            )));
        }
        if self.denied.contains_key(holder) {
            let text = format!("the certificates of {holder} are refused already");
            return Ok(Change { reply: Reply::Ok, touched: Vec::new(), text });
        }
        if self.denied.len() >= DENIED_MAX {
            return Err(precondition(format!("a mesh denies at most {DENIED_MAX} names")));
        }
        let denied = self.deny(holder.clone(), reason.to_owned(), by);
        let text = format!("the certificates of {holder} are refused: {reason}");
        Ok(Change { reply: Reply::Ok, touched: vec![denied], text })
    }

    pub(super) fn note_coordinator(&mut self, id: u64, name: &str) -> Outcome {
        let known = self.coordinators.entry(id).or_default();
        if known.len() >= NAMES_MAX && !known.contains(name) {
            return Err(precondition(format!("coordinator {id} has had {NAMES_MAX} certificates of different names")));
        }
        known.insert(name.to_owned());
        let text = format!("coordinator {id} has a certificate named {name}");
        Ok(Change { reply: Reply::Ok, touched: Vec::new(), text })
    }

    pub(super) fn retire_coordinator(&mut self, id: u64, by: &str) -> Outcome {
        let Some(names) = self.coordinators.remove(&id) else {
            return Err(conflict(format!("no certificate of coordinator {id} is known")));
        };
        // A host that lost its disk rejoins under a new id, with its old certificate.
        let left: Vec<String> = names.into_iter().filter(|name| self.member_named(name).is_none()).collect();
        let reason = format!("coordinator {id} was removed from the mesh");
        let mut touched = Vec::new();
        for name in &left {
            touched.push(self.deny(Holder::of_role(Role::Coordinator, name), reason.clone(), by));
        }
        let text = match left.as_slice() {
            [] => format!("coordinator {id} was removed; another coordinator has the same certificate"),
            names => format!("coordinator {id} was removed: the certificate of {} is refused", names.join(" and ")),
        };
        Ok(Change { reply: Reply::Ok, touched, text })
    }

    pub(super) fn deny(&mut self, holder: Holder, reason: String, by: &str) -> Entity {
        let denial = Denial { reason, by: by.to_owned(), at: self.now };
        self.denied.entry(holder.clone()).or_insert(denial);
        Entity::Denied(holder)
    }

    fn member_named(&self, name: &str) -> Option<u64> {
        self.coordinators.iter().find(|(_, names)| names.contains(name)).map(|(id, _)| *id)
    }
}

/// The commands that bring the recorded coordinators up to date, given the current members and their certificate names
/// where known. No coordinator is retired while a member's name is unknown, since they may share a certificate.
pub fn coordinators_due(fleet: &Fleet, members: &BTreeMap<u64, Option<String>>, by: &str) -> Vec<Command> {
    if members.is_empty() {
        return Vec::new();
    }
    let known = |id: &u64, name: &String| fleet.coordinators.get(id).is_some_and(|names| names.contains(name));
    let news = members.iter().filter_map(|(id, name)| {
        let name = name.as_ref().filter(|name| !known(id, name))?;
        Some(Command::NoteCoordinator { id: *id, name: name.clone() })
    });
    let news: Vec<Command> = news.collect();
    let unknown = members.iter().any(|(id, name)| name.is_none() && !fleet.coordinators.contains_key(id));
    if !news.is_empty() || unknown {
        return news;
    }
    let gone: BTreeSet<u64> = fleet.coordinators.keys().filter(|id| !members.contains_key(id)).copied().collect();
    gone.into_iter().map(|id| Command::RetireCoordinator { id, by: by.to_owned() }).collect()
}
