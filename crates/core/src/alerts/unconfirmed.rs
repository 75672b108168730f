//! A service that no region may write until a person names the writer.

use super::{Item, Kind, Remedy};
use crate::manifest::WriterMode;
use crate::model::ids::RegionId;
use crate::model::time::Timestamp;
use crate::state::{NewerHeard, Service};

pub(super) fn item(service: &Service, now: Timestamp) -> Option<Item> {
    let leased = service.manifest.fence.is_leased();
    if !service.unconfirmed {
        return unheard(service, now);
    }
    if !leased && service.newer.is_none() {
        return None;
    }
    let id = &service.manifest.service;
    let says = |region: &RegionId| {
        Remedy::new(format!("If it is {region}"), format!("meshctl service enable {id} --writer {region}"))
    };
    let reason = reason(service.newer.as_ref());
    let find = match service.manifest.writer {
        WriterMode::Single => "Find out which region's database accepts writes now.",
        WriterMode::Multi => "Find out which region its clients are led to now.",
    };
    let (text, remedies) = if service.is_named() {
        let writer = &service.active;
        let text = format!(
            "{writer} was named as the writer of {id}. It may write when every old lease of the other regions has \
             ended: one to two minutes, if all agents answer. Retire agents that are gone for good with `meshctl \
             admin cluster retire-agent`."
        );
        let look = Remedy::new("See which agents do not answer", "meshctl status");
        (text, vec![look])
    } else {
        let text = match leased {
            true => format!("No region may write {id}: {reason}. {find}"),
            false => format!("The mesh changes nothing for {id}: {reason}. {find}"),
        };
        (text, service.manifest.regions.keys().map(says).collect())
    };
    Some(Item {
        kind: Kind::Unconfirmed,
        service: id.clone(),
        subject: service.newer.as_ref().map(|newer| newer.generation.to_string()).unwrap_or_default(),
        to: service.active.clone(),
        since: now,
        text,
        remedies,
    })
}

fn unheard(service: &Service, now: Timestamp) -> Option<Item> {
    let unheard = service.unheard.as_ref().filter(|unheard| !unheard.ruled_out)?;
    let (id, active) = (&service.manifest.service, &service.active);
    Some(Item {
        kind: Kind::Unconfirmed,
        service: id.clone(),
        subject: "unheard".to_owned(),
        to: active.clone(),
        since: now,
        text: format!(
            "{active} may not write {id}: {}. This ends when they reach the coordinators.",
            unheard.in_words()
        ),
        remedies: vec![Remedy::new("If nobody has moved it", format!("meshctl service enable {id} --writer {active}"))],
    })
}

fn reason(newer: Option<&NewerHeard>) -> String {
    match newer {
        None => "the mesh was restored from a backup, and the service may have moved since".to_owned(),
        Some(NewerHeard { agent, generation, known }) => format!(
            "agent {agent} has seen generation {generation} of it, but the newest that this mesh knows is {known}. \
             Somebody else has changed the service: two people with an emergency plan, the mesh from before a \
             restore, or another mesh with the same agents"
        ),
    }
}
